"""The recorded durations, and the order and the parts of a run that follow from them."""
import os
import re
import shutil
import subprocess
import sys

import pytest

import durations
from support.nodes.broker import ROOT

SUITE = """
import pytest

@pytest.fixture(scope="module")
def server(): pass

def test_short(): pass
def test_first_of_server(server): pass
@pytest.mark.xdist_group("group")
@pytest.mark.parametrize("case", [1, 2, 3])
def test_grouped(case): pass
def test_long(): pass
def test_second_of_server(server): pass
@pytest.mark.skip
def test_deselected(): pass
"""
TABLE = "tests/test_a.py 1.0\n test_long 20\n test_second_of_server 9\n test_deselected 99\n test_deleted 50\ntests/test_gone.py 3.0\n"
GROUP = ["test_grouped[1]", "test_grouped[2]", "test_grouped[3]"]
SERVER = ["test_first_of_server", "test_second_of_server"]


@pytest.fixture
def checkout(tmp_path):
    (tmp_path / "tests").mkdir()
    for name in ("durations.py", "durations_plugin.py"):
        shutil.copy(ROOT / "tests" / name, tmp_path / "tests")
    (tmp_path / "tests/test_a.py").write_text(SUITE)
    (tmp_path / "tests/durations.txt").write_text(TABLE)
    return tmp_path


def passed_in_order(checkout, *arguments):
    done = subprocess.run([sys.executable, "-m", "pytest", "-v", "-p", "xdist.plugin", "-p", "tests.durations_plugin", "--dist=loadgroup",
                           "-k", "not deselected", *arguments, "tests"], cwd=checkout, capture_output=True, text=True, timeout=120,
                          env=os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"})
    assert done.returncode == 0, done.stdout + done.stderr
    return [re.search(r"::([^@ ]+)", line)[1] for line in done.stdout.splitlines() if "PASSED" in line]


def test_the_longest_start_first_and_users_of_a_fixture_stay_together(checkout):
    assert passed_in_order(checkout, "-n1") == ["test_long", *SERVER, *GROUP, "test_short"]


@pytest.mark.parametrize("table, parts", [
    (TABLE, [["test_long"], ["test_short", SERVER[0], *GROUP, SERVER[1]]]),
    ("", [[*GROUP, "test_long"], ["test_short", *SERVER]]),
], ids=["stale", "empty"])
def test_each_test_runs_in_exactly_one_part(checkout, table, parts):
    (checkout / "tests/durations.txt").write_text(table)
    assert [passed_in_order(checkout, "-n0", f"--part={number}/2") for number in (1, 2)] == parts


def measure(checkout, *cases):
    (checkout / "died.xml").write_text("<testsuite>")
    (checkout / "stage.xml").write_text(f"<testsuite>{''.join(cases)}</testsuite>")
    return durations.read_results(checkout, checkout)


def case(name, seconds, classname="tests.test_a", body=""):
    return f'<testcase classname="{classname}" name="{name}" time="{seconds}">{body}</testcase>'


def test_an_update_keeps_tests_that_did_not_run_and_drops_deleted_ones(checkout):
    path = checkout / "tests/durations.txt"
    measured = measure(checkout, case("test_grouped[1]@group", 4), case("test_grouped[2]@group", 6), case("test_long", 4.9),
                       case("test_short", 0.1, "tests.test_a.TestClass"), case("test_deselected", 0, body="<skipped/>"),
                       case("unit_test", 80, "unit_test"), case("test_short", 80, "build.releases.old.tests.test_a"))
    path.write_text(durations.table_text(durations.updated(durations.read_table(path), measured, checkout)))
    assert path.read_text() == durations.HEAD + "tests/test_a.py 2.5\n test_deselected 99\n test_grouped 5\n test_second_of_server 9\n"
    table = durations.read_table(path)
    assert [durations.seconds_of(table, *test) for test in [("tests/test_a.py", "test_grouped"), ("tests/test_a.py", "test_new"),
                                                            ("tests/test_new.py", "test_grouped")]] == [5, 2.5, 2]


def test_the_ten_slowest_files_are_ranked_by_the_sum_of_their_tests(checkout):
    for number in range(12):
        (checkout / f"tests/test_{number}.py").touch()
    measured = measure(checkout, case("test_short", 6), case("test_long", 7), *(case("test_x", n, f"tests.test_{n}") for n in range(12)))
    assert durations.slowest_files(measured) == [(13, "tests/test_a.py"), *((n, f"tests/test_{n}.py") for n in range(11, 2, -1))]


def test_the_jobs_of_the_workflow_together_run_all_of_ci(tmp_path):
    shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
    (tmp_path / "dev").write_text('#!/bin/sh\necho "$@"\n')
    (tmp_path / "dev").chmod(0o755)

    def steps(*job):
        lines = subprocess.check_output(["bash", tmp_path / ".ci/run", *job], text=True, timeout=60).replace(" --user nobody", "").splitlines()
        return [step for line in lines for step in (line.split()[1:] if line.startswith("test-long") else [line])]

    workflow = (ROOT / ".github/workflows/ci.yml").read_text()
    assert "bash .ci/run ${{ matrix.job }}" in workflow
    divided = [step for job in re.search(r"job: \[(.*)\]", workflow)[1].split(", ") for step in steps(job)]
    whole = steps()
    whole.remove("test")
    assert sorted(divided) == sorted([*whole, "test --part 1/3", "test --part 2/3", "test --part 3/3"])


@pytest.mark.parametrize("status", (0, 1))
def test_the_lint_runs_beside_other_stages_and_its_verdict_counts(tmp_path, status):
    """The other stage reads a pipe that only the lint writes."""
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "ctest").write_text(f"#!/bin/sh\necho findings\necho running >pipe\nexit {status}\n")
    (tmp_path / "ctest").chmod(0o755)
    script = 'source "$1"; say() { :; }; PATH=$PWD:$PATH RESULTS=. failed=0; begin_lint; timeout 50 cat pipe; end_lint; echo "failed=$failed"'
    output = subprocess.check_output(["bash", "-euc", script, "dev", ROOT / "conf/deploy/dev/stages.sh"], cwd=tmp_path, text=True, timeout=60)
    assert output.split() == ["running", "findings", f"failed={status}"]
