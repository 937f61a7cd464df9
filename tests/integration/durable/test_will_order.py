"""The will of a connection that is taken over comes before anything that the new connection publishes."""
import pytest
from support.mqtt.availability import DEVICES, check_will_comes_first
from support.nodes.broker import Broker


@pytest.mark.parametrize("conf", ["node.workers = 1", "node.workers = 3", "node.workers = 3\ndurable.keep_wills = false"])
def test_the_old_will_is_routed_and_retained_first(conf):
    with Broker(conf) as b:
        for device in DEVICES:
            check_will_comes_first([b], *device, rounds=20)
