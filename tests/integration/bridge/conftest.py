"""The servers of the connector tests. Each starts once, when the first test needs it."""
import pytest

from support.servers.contract_targets import Targets


@pytest.fixture(scope="session")
def targets():
    with Targets() as started:
        yield started
