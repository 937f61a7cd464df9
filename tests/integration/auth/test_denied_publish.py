"""By default, a denied MQTT 3 publish of QoS 1 or 2 is not acknowledged. An alarm names the clients that this keeps out."""
import pytest

from support.mqtt.durable_steps import all_messages, come, payloads, subscribed
from support.mqtt.mqtt_raw import PUBACK, PUBREC, publish
from support.nodes.broker import SECURE, Broker
from support.nodes.ctl import ok
from support.nodes.federation_peers import client
from support.nodes.refusals import refused_publishers

NOT_AUTHORIZED = 0x87
RULES = '{deny, all, all, ["forbidden/#", "$SYS/#", "$SYSTEM/#"]}.\n{allow, all}.\n'


def guarded(conf=""):
    b = Broker(SECURE + "authorization.sources = [{ type = file, path = acl.conf }]\nlog.console.level = info\n" + conf)
    (b.folder / "acl.conf").write_text(RULES)
    return b


@pytest.mark.parametrize("qos", [1, 2])
def test_a_device_with_one_forbidden_topic_keeps_its_message_and_repeats_no_other(qos):
    with guarded() as b, client(b, "neighbour", "neighbour", version=4) as neighbour:
        subscribed(b, "historian", "plant/#", 1)
        with come(b, "plc", 4) as plc:
            plc.send_bytes(publish("plant/t", b"allowed", 1, 1, 4), publish("forbidden/t", b"kept", qos, 2, 4), publish("plant/t", b"later", 1, 3, 4))
            assert plc.expect(PUBACK).packet_id == 1    # it waited for the disk, and would otherwise come again at each connection
            assert plc.expect_close() == []
        neighbour.publish("neighbour", b"unharmed", 1)
        assert neighbour.message().payload == b"unharmed"
        assert "forbidden/t" in ok(b, "refusals") and "forbidden/t" in b.log_text()

        (b.folder / "acl.conf").write_text("{allow, all}.\n")
        ok(b, "conf", "reload")
        with client(b, "reader", "forbidden/t") as reader, come(b, "plc", 4) as plc:
            plc.publish("forbidden/t", b"kept", qos, packet_id=2, dup=True)
            plc.publish("plant/t", b"later", 1, packet_id=3, dup=True)
            assert reader.message().payload == b"kept"
        with come(b, "historian") as historian:
            assert payloads(all_messages(historian, 2)) == [b"allowed", b"later"]


def test_qos_0_subscribers_and_mqtt_5_stay_connected():
    with guarded() as b, client(b, "old", version=4) as old, client(b, "new") as new:
        old.publish("forbidden/t", b"", 0)
        assert old.subscribe("forbidden/t", 1).codes == [0x80]
        assert new.publish("forbidden/t", b"", 1).code == NOT_AUTHORIZED
        assert old.drain() == new.drain() == []


def test_a_node_that_starts_with_an_unusable_file_acknowledges_nothing():
    b = guarded()
    (b.folder / "acl.conf").write_text("{allow, all}\n")
    with b, come(b, "plc", 4) as plc:
        plc.send_bytes(publish("plant/t", b"kept", 1, 1, 4))
        assert plc.expect_close() == []


def test_ignore_acknowledges_it():
    with guarded("authorization.deny_action = ignore") as b, client(b, "old", version=4) as old:
        assert old.publish("forbidden/t", b"", 1).type == PUBACK


@pytest.mark.parametrize("qos, answer", [(1, PUBACK), (2, PUBREC)])
def test_a_denied_publish_below_sys_is_acknowledged_and_dropped(qos, answer):
    with guarded() as b, come(b, "bridge", 4) as bridge:
        assert bridge.publish("$SYS/broker/connection/bridge/state", b"1", qos, retain=True).type == answer
        assert bridge.publish("plant/t", b"reading", 1).type == PUBACK
        assert "$SYS/broker/connection" in ok(b, "refusals") and "$SYS/broker/connection" not in ok(b, "retainer", "topics")
        bridge.send_bytes(publish("$SYSTEM/t", b"kept", qos, 9, 4))
        assert bridge.expect_close() == []


def be_closed(b, name, packet, times=3, version=4):
    for _ in range(times):
        with come(b, name, version) as c:
            c.send_bytes(packet)
            c.expect_close()


LIMITS = """mqtt { max_packet_size = 1KB, max_topic_levels = 4, retain_available = false }
schema_validation.validations = [{ name = v, topics = ["checked"], strategy = all_pass, failure_action = disconnect
                                   checks = [{ type = sql, sql = "SELECT * WHERE payload.ok = true" }] }]
"""
# client ID: its version and its PUBLISH, and the topic and the reason in the alarm
REFUSED = {
    "denied": (4, publish("forbidden/t", b"", 1, 1, 4), "forbidden/t", "not_authorized"),
    "large": (4, publish("plant/image", bytes(2000), 1, 1, 4), "plant/image", "packet_too_large"),
    "deep": (4, publish("a/b/c/d/e", b"", 1, 1, 4), "a/b/c/d/e", "too_many_levels"),
    "retaining": (5, publish("plant/t", b"", 1, 1, 5, retain=True), "plant/t", "retain_not_supported"),
    "wildcard": (4, publish("plant/#", b"", 0, None, 4), "plant/#", "topic_name_invalid"),
    "latin-1": (4, publish(b"plant/\xe4", b"", 1, 1, 4), "plant/?", "malformed_packet"),
    "invalid": (4, publish("checked", b"{}", 1, 1, 4), "checked", "validation"),
}


def test_one_alarm_names_the_clients_that_are_closed_three_times_in_a_row_and_ends_by_itself():
    denied = REFUSED["denied"][1]
    with guarded(LIMITS) as b:
        be_closed(b, "twice", denied, 2)
        be_closed(b, "interrupted", denied, 2)
        come(b, "interrupted", 4).disconnect()
        be_closed(b, "interrupted", denied, 2)
        for name, (version, packet, _, _) in REFUSED.items():
            be_closed(b, name, packet, version=version)
        alarm = refused_publishers(b, naming="invalid")
        assert {row["clientid"]: (row["topic"], row["reason"]) for row in alarm["details"]["clients"]} == {
            name: case[2:] for name, case in REFUSED.items()}
        assert "client denied (from 127.0.0.1) to forbidden/t: not_authorized" in alarm["message"] and "and 4 more. Allow the topic" in alarm["message"]
        assert "ctl admitted set" in alarm["remedy"] and "forbidden/t" in ok(b, "alarms", "list")
        b.advance_clock(301)
        b.hurry_until(lambda: not refused_publishers(b))


def test_the_alarm_also_comes_where_every_denial_disconnects():
    with guarded("authorization.deny_action = disconnect") as b:
        be_closed(b, "bridge", publish("$SYS/state", b"", 1, 1, 5), version=5)
        assert "$SYS/state" in refused_publishers(b, naming="bridge")["message"]
