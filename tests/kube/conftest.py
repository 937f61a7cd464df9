"""Each test gets a namespace of its own in the cluster that --context names."""
import os
import sys
import uuid
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
pytest.register_assert_rewrite("kube", "support")

LONGEST = ("test_a_sequence_of_operations", "test_autoscaling", "test_scaling_at_once")
failed_tests = set()


def pytest_addoption(parser):
    parser.addoption("--context", help="the kubectl context; this machine must reach the addresses of its Services")
    parser.addoption("--image", default="localhost/mainspring:dev")
    parser.addoption("--released-image", help="an image of release 0.8.0, from which test_upgrades.py then upgrades")
    parser.addoption("--previous-image", default="localhost/mainspring:0.8.0", help="an image of release 0.8.0, for test_operations.py")
    parser.addoption("--seed", type=int, default=1, help="of the operations in test_sequence.py")
    parser.addoption("--rounds", type=int, default=1, help="how often test_sequence.py runs each operation")
    parser.addoption("--rate", type=int, default=20, help="messages a second of each publisher")
    parser.addoption("--emqx-chart", help="a copy of EMQX's chart, deploy/charts/emqx-enterprise; adds test_emqx_chart.py")


def pytest_configure(config):
    from kube.load import ServiceClients

    ServiceClients.rate = config.getoption("--rate")


def pytest_ignore_collect(collection_path, config):
    return True if collection_path.name == "test_emqx_chart.py" and not config.getoption("--emqx-chart") else None


def pytest_collection_modifyitems(items):
    """Each worker starts with one of the longest tests. The tests that it reserves meanwhile are those that only render the chart."""
    items.sort(key=lambda item: (not item.name.startswith(LONGEST), "namespace" in item.fixturenames))


def pytest_runtest_logreport(report):
    """A run is long, so each failure is shown at once. The teardown adds the logs of the pods."""
    if "PYTEST_XDIST_WORKER" in os.environ:
        return
    if report.failed:
        failed_tests.add(report.nodeid)
        print(f"\n{report.nodeid} failed after {report.duration:.0f} s:\n{report.longreprtext}", flush=True)
    if report.when == "teardown" and report.nodeid in failed_tests:
        print(report.capstdout, flush=True)


@pytest.fixture(scope="session")
def api(request):
    from kube.api_reader import ApiReader

    context = request.config.getoption("--context")
    assert context, "name a cluster with --context, or run ./dev test-deploy kube"
    with ApiReader(context) as reader:
        yield reader


@pytest.fixture
def namespace(request, api):
    from kube.release import Namespace

    made = Namespace(request.config.getoption("--context"), api, f"mainspring-test-{uuid.uuid4().hex[:6]}", request.config.getoption("--image"))
    made.kubectl("create", "namespace", made.name)
    yield made
    made.print_state()
    made.remove()
