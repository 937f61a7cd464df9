"""A client that moves between nodes, or whose node is cut off: its will, its QoS 0 messages and its owner."""
import pytest
from support.mqtt.availability import DEVICES, check_will_comes_first
from support.mqtt.durable_steps import KEPT, come, send, subscribed
from support.mqtt.mqtt_raw import Client
from support.nodes.cluster import Cluster

pytestmark = pytest.mark.xdist_group("cluster_takeover")
TRANSIENT = {"clean": True, "properties": ()}
NOT_AUTHORIZED, TAKEN_OVER = 0x87, 0x8E


@pytest.fixture(name="nodes", scope="module")
def three_nodes():
    with Cluster(3, "mqtt.session_owner = username") as nodes:
        nodes[0].barrier()
        yield nodes


@pytest.mark.parametrize("device", DEVICES)
def test_the_will_on_the_old_node_comes_first(nodes, device):
    check_will_comes_first(nodes, *device, rounds=7)


def test_a_client_that_disconnects_and_moves_leaves_no_will(nodes):
    with come(nodes[0], "watcher", **TRANSIENT) as watcher:
        watcher.subscribe("polite", 1)
        for n in range(6):
            come(nodes[n % 3], "polite", will={"topic": "polite", "qos": 1}, **TRANSIENT).disconnect()
        nodes[0].barrier()
        send(nodes[0], "polite", [b"marker"])
        assert watcher.message().payload == b"marker"


def test_a_stored_message_of_qos_0_does_not_come_again_on_the_next_node(nodes):
    subscribed(nodes[0], "once", "once", 1)
    nodes[0].barrier()
    with come(nodes[0], "writer", **TRANSIENT) as w:
        w.publish("once", b"x", 0)
        nodes[0].barrier()
    with come(nodes[0], "once") as first:
        assert first.message().payload == b"x"
        with come(nodes[1], "once") as second:
            send(nodes[1], "once", [b"marker"])
            assert second.message().payload == b"marker"
        assert first.expect_close()[-1].code == TAKEN_OVER


@pytest.mark.parametrize("how", [TRANSIENT, {"clean": False, "properties": KEPT}], ids=["transient", "durable"])
def test_another_owner_is_refused_on_every_node(nodes, how):
    name = f"owned-{how['clean']}"
    with come(nodes[0], name, username="anna", **how) as anna:
        for node in nodes:
            with Client(node.port()) as bert:
                assert bert.connect(name, username="bert", **how).code == NOT_AUTHORIZED
        assert anna.is_open()
        come(nodes[1], name, username="anna", **how).disconnect()
        assert anna.expect_close()[-1].code == TAKEN_OVER
    nodes[0].barrier()
    with Client(nodes[2].port()) as bert:    # only a session that is still there has an owner
        assert bert.connect(name, username="bert", **how).code == (0 if how["clean"] else NOT_AUTHORIZED)
