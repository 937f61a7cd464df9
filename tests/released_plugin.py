"""A pytest plugin for the tests of the last release on the new programs.

A test in released_failures.txt must fail, and with the message that stands there. Tests that await their own release's feature level
or store format get the new numbers, so that they keep all their other checks.
"""
import re
from pathlib import Path

import pytest

LIST = Path(__file__).with_name("released_failures.txt")
RELEASES = Path(__file__).parent / "support/nodes/releases.py"    # read as text, because `support` is the last release's package
BEFORE_LEVEL = r'THIS_LEVEL = |cluster_feature_level level=|The feature level is |level_file\.write_text\("'
BEFORE_FORMAT = r'THIS_FORMAT = |startswith\("mainspring-backup '


def allowed_failures():
    """{test: (reason, a part of its failure message)}"""
    rows = (line.split(" | ", 2) for line in LIST.read_text().splitlines() if line and not line.startswith("#"))
    return {test: (reason, message) for test, reason, message in rows}


def supply_newest_numbers(release):
    """Changes the unpacked copy of the release."""
    level, store_format = (int(re.search(rf"^{name} = (\d+)", RELEASES.read_text(), re.M)[1]) for name in ("THIS_LEVEL", "THIS_FORMAT"))
    for file in (*release.glob("tests/**/*.py"), release / "docs/operate/upgrade.md"):
        old = file.read_text()
        new = re.sub(rf"({BEFORE_LEVEL}){level - 1}\b", rf"\g<1>{level}", old)
        new = re.sub(rf"({BEFORE_FORMAT}){store_format - 1}\b", rf"\g<1>{store_format}", new)
        if new != old:
            file.write_text(new)


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config):
    for argument in early_config.known_args_namespace.file_or_dir[:1]:
        for folder in Path(argument).resolve().parents:
            if (folder / "unpacked").exists():
                supply_newest_numbers(folder)


def excuse_of(item):
    excuses, file = allowed_failures(), f"{item.path.parent.name}/{item.path.name}"
    return excuses.get(f"{file}::{item.name}") or excuses.get(f"{file}::{item.originalname}")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    report = (yield).get_result()
    reason, message = excuse_of(item) or (None, None)
    if reason and report.failed and message in failure_message(report):
        report.outcome, report.wasxfail = "skipped", reason
    elif reason and report.passed and report.when == "call":
        report.outcome, report.longrepr = "failed", f"this test passes, so {LIST.name} must not list it"


def failure_message(report):
    """Without the source lines of the traceback, which may contain any text."""
    crash = getattr(report.longrepr, "reprcrash", None)
    return crash.message if crash else str(report.longrepr)
