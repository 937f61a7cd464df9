"""The rules that keep the test suite itself honest."""
import os
import re
import subprocess
import sys

import released_plugin
from support.nodes.broker import ROOT


def test_ci_runs_a_case_of_each_long_test_that_the_guarantees_cite():
    stages = (ROOT / "conf/deploy/dev/stages.sh").read_text()
    in_ci = re.search(r"test-long (.*)", (ROOT / ".ci/run").read_text())[1].replace("-", "_").split()
    commands = "".join(body for name, body in re.findall(r"^test_(\w+)\(\) \{(.*?)^\}", stages, re.M | re.S) if name in in_ci)
    cited = re.findall(r"tests/long/\w+\.py", (ROOT / "docs/evaluate/guarantees.md").read_text())
    assert cited and [file for file in cited if file not in commands] == []


def test_each_allowed_failure_has_one_of_the_two_reasons():
    assert [test for test, reason in released_plugin.allowed_failures().items() if not re.match("(corrected|internal): .", reason)] == []


def test_only_a_listed_test_of_the_last_release_may_fail(tmp_path):
    (tmp_path / "area").mkdir()
    (tmp_path / "area/test_old.py").write_text("def test_listed(): assert False\ndef test_other(): assert False\ndef test_good(): pass\n")
    (tmp_path / "released_failures.txt").write_text("area/test_old.py::test_listed | internal: a detail\n")
    (tmp_path / "released_plugin.py").write_text((ROOT / "tests/released_plugin.py").read_text())

    def counted(report):
        subprocess.run([sys.executable, "-m", "pytest", "-p", "released_plugin", f"--junitxml={report}/{report}.xml", "area"], cwd=tmp_path,
                       env={"PATH": os.environ["PATH"]}, capture_output=True, timeout=120)
        return subprocess.run([sys.executable, ROOT / "tests/count_results.py", tmp_path / report], capture_output=True, text=True,
                              timeout=120).stdout.splitlines()[-1]

    assert counted("released-area") == "1 passed, 1 failed"
    assert counted("integration") == "1 passed, 2 failed"
