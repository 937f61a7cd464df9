"""The last line of ./dev test: a skipped test fails the run unless it is listed with its reason."""
import subprocess
import sys

import pytest

from support.nodes.broker import ROOT


@pytest.mark.parametrize("module, reason, last_line, status", [
    ("test_dev_run", "no network namespaces here", "1 passed, 0 failed", 0),
    ("test_dev_run", "this machine is too slow", "1 passed, 1 failed", 1),
    ("test_tls", "no network namespaces here", "1 passed, 1 failed", 1),
])
def test_a_skip_needs_its_line_in_the_list(tmp_path, module, reason, last_line, status):
    (tmp_path / "stage.xml").write_text(f"""<testsuite><testcase classname="tests.{module}" name="test_one"/>
        <testcase classname="tests.{module}" name="test_two"><skipped message="{reason}"/></testcase></testsuite>""")
    done = subprocess.run([sys.executable, ROOT / "tests/count_results.py", tmp_path], capture_output=True, text=True)
    assert (done.stdout.splitlines()[-1], done.returncode) == (last_line, status)
