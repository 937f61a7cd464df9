"""The servers of the connector tests. Each starts once, when the first test needs it."""
import pytest


@pytest.fixture(scope="session")
def targets():
    from support.servers.contract_targets import Targets    # it imports client libraries that ./dev test quick does not install

    with Targets() as started:
        yield started
