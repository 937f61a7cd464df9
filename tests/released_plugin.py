"""A pytest plugin for the tests of the last release on the new programs: those in released_failures.txt may fail."""
import re
import sys
from pathlib import Path

import pytest

LIST = Path(__file__).with_name("released_failures.txt")
HELPER = "support.nodes.releases"
RELEASES = Path(__file__).parent / "support/nodes/releases.py"    # read as text, because `support` is the last release's package
NAMES_ITS_LEVEL = "test_rolling_upgrade.py"    # it raises a cluster to the last release's level, and so to that release's format


def allowed_failures():
    rows = (line for line in LIST.read_text().splitlines() if line and not line.startswith("#"))
    return dict(row.split(" | ") for row in rows)


def expect_newest_format(items):
    """Upgrade tests end by awaiting their own release's store format. With the new number, they keep all their other checks."""
    newest = int(re.search(r"^THIS_FORMAT = (\d+)", RELEASES.read_text(), re.M)[1])
    for module in {sys.modules[HELPER], *(item.module for item in items if item.path.name != NAMES_ITS_LEVEL)}:
        if hasattr(module, "THIS_FORMAT"):
            module.THIS_FORMAT = newest


def pytest_collection_modifyitems(items):
    if HELPER in sys.modules:
        expect_newest_format(items)
    reasons = allowed_failures()
    for item in items:
        for name in {item.name, item.originalname}:
            if reason := reasons.get(f"{item.path.parent.name}/{item.path.name}::{name}"):
                item.add_marker(pytest.mark.xfail(reason=reason))
