"""The rules that keep the test suite itself honest."""
import os
import re
import subprocess
import sys

import released_plugin
from support.nodes.broker import ROOT
from support.nodes.releases import LAST_LEVEL, THIS_LEVEL


def test_ci_runs_a_case_of_each_long_test_that_the_guarantees_cite():
    stages = (ROOT / "conf/deploy/dev/stages.sh").read_text()
    in_ci = " ".join(re.findall(r"^stages_\d=\((.*)\)", (ROOT / ".ci/run").read_text(), re.M)).replace("-", "_").split()
    commands = "".join(body for name, body in re.findall(r"^test_(\w+)\(\) \{(.*?)^\}", stages, re.M | re.S) if name in in_ci)
    cited = re.findall(r"tests/long/\w+\.py", (ROOT / "docs/evaluate/guarantees.md").read_text())
    assert cited and [file for file in cited if file not in commands] == []


def test_each_allowed_failure_has_a_known_kind_of_reason_and_a_message():
    assert [test for test, (reason, message) in released_plugin.allowed_failures().items()
            if not re.match("(corrected|accepted loss|internal): .", reason) or not message.strip()] == []


def test_the_code_names_only_the_newest_feature_level():
    """A release deletes the checks of the level before it. LINK_FEATURE_OLDEST only separates a starting node from a running one."""
    levels = dict(re.findall(r"^    (LINK_FEATURE\w*) = (\d+)", (ROOT / "cluster/link/links.h").read_text(), re.M))
    assert sorted(map(int, levels.values())) == [LAST_LEVEL, THIS_LEVEL, THIS_LEVEL] and int(levels["LINK_FEATURE_OLDEST"]) == LAST_LEVEL
    wrong = []
    for file in (file for folder in ("auth", "bridge", "broker", "cluster", "conf/settings", "storage") for file in (ROOT / folder).rglob("*.[ch]")):
        text = file.read_text()
        names = re.findall(r"LINK_FEATURE\w*", text) + re.findall(r"node_state_all_know\([^,()]+,\s*(\d+|[A-Z_]{2}\w*)\)", text)
        wrong += [f"{file.relative_to(ROOT)}: {name}" for name in names if name not in (*levels, "LINK_REPLICA_LEVEL")]
    assert wrong == []


def test_a_listed_test_of_the_last_release_must_fail_with_its_message(tmp_path):
    (tmp_path / "area").mkdir()
    (tmp_path / "area/test_old.py").write_text("def test_excused(): assert False, 'was 7'\n"
                                               "def test_otherwise(): assert False, 'crashed'    # was 7\n"
                                               "def test_passes(): pass\ndef test_unlisted(): assert False\ndef test_good(): pass\n")
    (tmp_path / "released_failures.txt").write_text("".join(f"area/test_old.py::test_{name} | internal: a detail | was 7\n"
                                                            for name in ("excused", "otherwise", "passes")))
    (tmp_path / "released_plugin.py").write_text((ROOT / "tests/released_plugin.py").read_text())

    def counted(report):
        subprocess.run([sys.executable, "-m", "pytest", "-p", "released_plugin", f"--junitxml={report}/{report}.xml", "area"], cwd=tmp_path,
                       env={"PATH": os.environ["PATH"]}, capture_output=True, timeout=120)
        return subprocess.run([sys.executable, ROOT / "tests/count_results.py", tmp_path / report], capture_output=True, text=True,
                              timeout=120).stdout.splitlines()[-1]

    assert counted("released-area") == "1 passed, 3 failed"
    assert counted("integration") == "1 passed, 4 failed"
