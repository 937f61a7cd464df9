"""Every test of this folder runs inside the simulated cloud's network namespace.

A fixture with a wider scope than one test must enter it itself: `with cloud.inside():` or `cloud.keep(...)`.
"""
import pytest

from support.azure.cloud import Cloud
from support.azure.egress import KINDS, EgressProxy
from support.azure.event_hubs import EventHubs
from support.azure.services import start_key_vault, start_monitor, start_pagerduty


@pytest.fixture(scope="session")
def cloud():
    with Cloud() as started:
        yield started


@pytest.fixture(autouse=True)
def _inside_the_namespace(cloud):
    with cloud.inside():
        yield


@pytest.fixture(scope="session")
def vault(cloud):
    return start_key_vault(cloud)


@pytest.fixture(scope="session")
def proxies(cloud):
    """By kind. A test that stops a proxy starts its own."""
    return {kind: cloud.keep(lambda kind=kind: EgressProxy(kind)) for kind in KINDS}


@pytest.fixture(scope="session")
def hubs(cloud):
    with cloud.inside():
        return EventHubs(cloud)


@pytest.fixture(scope="session")
def monitor(cloud):
    return start_monitor(cloud)


@pytest.fixture(scope="session")
def pagerduty(cloud):
    return start_pagerduty(cloud)
