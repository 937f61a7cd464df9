"""An action's full queue concerns only that action, and an MQTT 3 publisher that waits for it goes on working."""
import pytest

from support.mqtt.mqtt_raw import PINGRESP, PUBACK, PUBREC, publish
from support.nodes.data_path import DataPath, action, rule
from support.nodes.federation_peers import client
from support.nodes.ports import free_port
from support.waiting import eventually

pytestmark = pytest.mark.xdist_group("full-queues")

QUOTA_EXCEEDED = 0x97
FULL = {"default": "", "strict": "overflow = backpressure", "waiting": "", "flood": ""}


@pytest.fixture(scope="module")
def broker():
    """No action reaches its server. Those of FULL have a full queue, and `roomy` has room."""
    server = f'url = "http://127.0.0.1:{free_port()}"'
    conf = "".join(action("http", name, server, "", f"max_buffer_records = 1, {policy}") for name, policy in FULL.items())
    conf += action("http", "roomy", server, "") + rule("hot", 'SELECT * FROM "default/t" WHERE payload = \'hot\'', "http:roomy")
    conf += rule("picky", 'SELECT * FROM "picky" WHERE payload = \'wanted\'', "http:strict")
    with DataPath(conf) as b:
        b.publish("filler", *((name, "first") for name in FULL))
        eventually(lambda: {f"action_queue_full/http:{name}" for name in FULL} <= set(b.alarms()))
        yield b


def test_the_publisher_is_refused_only_if_nobody_else_gets_the_message(broker):
    with client(broker, "new") as new, client(broker, "old", version=4) as old, client(broker, "panel") as panel:
        new.subscribe("default/t", 1, no_local=True)
        assert new.publish("default/t", b"cold", 1).code == QUOTA_EXCEEDED
        assert new.publish("default/t", b"hot", 1).code < 0x80
        assert new.publish("default/state", b"retained", 1, retain=True).code < 0x80
        assert panel.subscribe("default/panel", 2).codes == [2]
        for publisher in (new, old):
            for qos in (0, 1, 2):
                publisher.publish("default/panel", b"%d" % qos, qos)
                assert panel.message().payload == b"%d" % qos
    assert [broker.metric("http:default", name) for name in ("queuing", "dropped.queue_full", "held_back")] == [1, 8, 1]
    assert broker.metric("http:roomy", "queuing") == 1


def test_backpressure_refuses_for_everybody_except_at_qos_0(broker):
    with client(broker, "plc") as plc, client(broker, "panel", "strict/t") as panel:
        assert plc.publish("strict/t", b"refused", 1).code == QUOTA_EXCEEDED
        plc.publish("strict/t", b"unacknowledged")
        assert panel.message().payload == b"unacknowledged"
        assert [plc.publish("picky", text, 1).code for text in (b"wanted", b"other")] == [QUOTA_EXCEEDED, 0x10]
    assert [broker.metric("http:strict", name) for name in ("queuing", "dropped.queue_full")] == [1, 1]


def test_a_waiting_mqtt_3_client_is_served_and_only_its_qos_0_passes(broker):
    with client(broker, "old", "commands", version=4) as old, client(broker, "panel", "local/#", qos=2) as panel:
        old.send_bytes(publish("waiting/t", b"1", 1, 1, 4), publish("local/a", b"waits", 1, 2, 4), publish("waiting/t", b"1", 1, 1, 4, dup=True),
                       publish("waiting/t", b"2", 2, 3, 4), publish("roomy/t", b"in order", 1, 4, 4), publish("local/b", b"passes", 0, None, 4))
        assert panel.message().payload == b"passes"
        panel.publish("commands", b"stop", 1)
        assert old.message().payload == b"stop" and old.drain() == []
        panel.subscribe("waiting/t", 1)    # now the message has a receiver
        broker.advance_clock(1)
        assert [(ack.type, ack.packet_id) for ack in (old.recv_packet() for _ in range(4))] == [(PUBACK, 1), (PUBACK, 2), (PUBREC, 3), (PUBACK, 4)]
        assert [panel.message().payload for _ in range(3)] == [b"1", b"waits", b"2"] and panel.drain() == []
    assert [broker.metric("http:waiting", name) for name in ("dropped.queue_full", "held_back")] == [2, 1]


def test_a_client_that_is_no_longer_read_keeps_its_connection(broker):
    sent = [b"%d" % i * 100000 for i in range(3)]
    with client(broker, "old", version=4, keepalive=2) as old:
        old.send_bytes(*(publish("flood/t", payload, 1, i + 1, 4) for i, payload in enumerate(sent)))
        old.expect(PINGRESP)
        broker.advance_clock(4)
        with client(broker, "panel", "flood/t") as panel:
            assert [panel.message().payload for _ in sent] == sent
        assert [old.wait_for(PUBACK).packet_id for _ in sent] == [1, 2, 3]
