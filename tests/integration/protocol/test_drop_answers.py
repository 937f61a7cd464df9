"""What a publisher is told for each drop reason and protocol version. MQTT 3 gets an acknowledgement only where guarantees.md says so."""
import json
import re
from contextlib import ExitStack

import pytest

from support.mqtt.mqtt_raw import PUBACK, PUBREC, publish
from support.nodes.broker import ROOT, Broker
from support.nodes.data_path import action
from support.nodes.federation_peers import Site, accepting, await_backlog, client
from support.nodes.ports import free_port
from support.servers.authority import Authority
from support.servers.grpc_server import GrpcServer, exhook
from support.waiting import eventually

SMALL = "node.workers = 1\ndurable.shards = 1\n"
IN_MEMORY = "durable_sessions.enable = false\n"
WAITS, CLOSED, ACKNOWLEDGED = "waits", "closed", 0
VALIDATION = 'schema_validation.validations = [{ name = v, topics = "a/#", checks = [{ sql = "SELECT * WHERE payload.t > 0" }] }]'
TRANSFORMATION = """message_transformation.transformations = [{ name = t, topics = "a/#", payload_decoder.type = json, payload_encoder.type = json
                    operations = [{ key = payload.a, value = "1" }] }]"""


def start(stack, conf):
    return stack.enter_context(Broker(SMALL + conf))


def filled(conf, topic="a/b", payload=b"m", **how):
    """Publishes until the broker refuses. The client stays, because a quota lasts only as long as a connection."""
    def prepare(stack, _):
        b = start(stack, conf)
        filler = stack.enter_context(client(b, "filler"))
        eventually(lambda: filler.publish(topic.format(filler.next_id()), payload, 1, **how).code == 0x97, pause=0.01)
        return b
    return prepare


def with_provider(stack, _):
    return start(stack, exhook(stack.enter_context(GrpcServer(["message.publish"])).settings()))


def with_full_link(stack, folder):
    authority = Authority(folder, "sites")
    b = stack.enter_context(Site(authority, "a", start(stack, accepting(authority)), 'up = [{ topic = "#" }], queues.normal.max_bytes = 1KB')).broker
    stack.enter_context(client(b, "filler")).publish("plant/a/t", bytes(2000), 1)
    await_backlog(b, 1)
    return b


def row(reason, mqtt_3, mqtt_5, setup, **message):
    return reason, mqtt_3, mqtt_5, setup, {"topic": "a/b", "payload": b"{}", "qos": 1, **message}


# The reason, what MQTT 3.1 and 3.1.1 get, what MQTT 5 gets, the settings or a function that starts the broker, and the message.
ROWS = [
    # a passing shortage
    row("quota_exceeded", WAITS, 0x97, filled('mqtt.limiter.messages_rate = "1/1h"')),
    row("quota_exceeded", WAITS, 0x97, filled('quotas.q { by = listener, messages_rate = "1/1h" }')),
    row("max_delayed_messages", WAITS, 0x97, filled("delayed.max_delayed_messages = 1", "$delayed/999/a"), topic="$delayed/999/a"),
    row("disk_reserve", WAITS, 0x97, filled('durable.disk_reserve = "1000000GB"', retain=True), retain=True),
    row("disk_reserve", WAITS, 0x97, filled('durable.disk_reserve = "1000000GB"', "$delayed/999/a"), topic="$delayed/999/a"),
    row("state_memory", WAITS, 0x97, filled(IN_MEMORY + "memory_guard.limit = 128MB", "a/{}", bytes(1_000_000), retain=True),
        payload=bytes(1_000_000), retain=True),
    row("action_queue_full", WAITS, 0x97, filled(action("http", "a", f'url = "http://127.0.0.1:{free_port()}"', "", "max_buffer_records = 1"))),
    row("link_queue_full", WAITS, 0x97, with_full_link, topic="plant/a/t", payload=bytes(2000)),
    row("exhook_failed", CLOSED, 0x83, with_provider, topic="in/a", payload=b"error"),
    # a message that the broker can never take
    row("receive_maximum_exceeded", CLOSED, CLOSED, "mqtt.max_awaiting_rel = 1", qos=2, after=8),
    row("qos_not_supported", CLOSED, CLOSED, "mqtt.max_qos_allowed = 0"),
    row("retain_not_supported", CLOSED, CLOSED, "mqtt.retain_available = false", retain=True),
    row("topic_too_long", CLOSED, 0x90, 'listeners.tcp.default.mountpoint = "plant/"', topic="a" * 65535),
    row("too_many_levels", CLOSED, CLOSED, "mqtt.max_topic_levels = 1"),
    row("too_many_levels", CLOSED, 0x90, 'mqtt.max_topic_levels = 2\nrewrite = [{ action = publish, source_topic = "a/b", re = "a", dest_topic = "x/y/z" }]'),
    row("malformed", CLOSED, 0x90, "", topic="$delayed/soon/a"),
    row("packet_too_large", CLOSED, CLOSED, "mqtt.max_packet_size = 1KB", payload=bytes(2000)),
    row("packet_identifier_inuse", None, 0x91, "", qos=2, after=9),    # in MQTT 3, it is a repetition and no drop
    # the operator has asked for the drop
    row("not_authorized", ACKNOWLEDGED, 0x87, "authorization { sources = [], no_match = deny }"),
    row("not_authorized", CLOSED, CLOSED, "authorization { sources = [], no_match = deny, deny_action = disconnect }"),
    row("reserved_topic", ACKNOWLEDGED, 0x83, "a2a_registry.enable = true", topic="$a2a/v1/discovery/o/u/a"),
    row("topic_policy", ACKNOWLEDGED, 0x90, "topic_policy.min_levels = 3"),
    row("retain_policy", ACKNOWLEDGED, 0x90, 'topic_policy.retain = [{ topic = "#", action = refuse }]', retain=True),
    row("qos_policy", ACKNOWLEDGED, 0x90, 'topic_policy.qos = [{ topic = "#", min = 2, action = refuse }]'),
    row("validation_failed", ACKNOWLEDGED, 0x83, VALIDATION),
    row("transformation_failed", ACKNOWLEDGED, 0x83, TRANSFORMATION, payload=b"no JSON"),
    row("exhook", ACKNOWLEDGED, 0x10, with_provider, topic="in/a", payload=b"block"),
    row("stop_publish_clear_msg", ACKNOWLEDGED, 0x10, "retainer.stop_publish_clear_msg = true", payload=b"", retain=True),
    row("no_subscribers", ACKNOWLEDGED, 0x10, ""),
]
UNLISTED = {"no_subscribers", "stop_publish_clear_msg"}    # in `ctl refusals`
AFTER_THE_ANSWER = {"access_withdrawn", "link_expired"}    # these drop a stored message


def test_every_drop_reason_has_a_decision():
    reasons = set(re.findall(r'\[DROPPED_\w+\] = \{ "(\w+)"', (ROOT / "broker/core/routing/drop.c").read_text()))
    assert {r[0] for r in ROWS} | AFTER_THE_ANSWER == reasons
    section = (ROOT / "docs/evaluate/guarantees.md").read_text().partition("## Drops that you ask for")[2].partition("\n## ")[0]
    assert set(re.findall(r"`(\w+)`", section)) & reasons == {r[0] for r in ROWS if r[1] == ACKNOWLEDGED}


def is_refused(b, name):
    return json.loads(b._ask_locally(f"GET /api/v5/refusals?clientid={name}".encode())[1])["data"]


@pytest.mark.parametrize("reason, mqtt_3, mqtt_5, setup, message", ROWS, ids=[r[0] for r in ROWS])
def test_the_answer_to_a_dropped_message(tmp_path, reason, mqtt_3, mqtt_5, setup, message):
    message = dict(message)
    after = message.pop("after", None)    # the identifier of an unreleased message
    with ExitStack() as stack:
        b = setup(stack, tmp_path) if callable(setup) else start(stack, setup)
        for version, expected in (3, mqtt_3), (4, mqtt_3), (5, mqtt_5):
            if expected is None:
                continue
            name = f"plc{version}"
            plc = stack.enter_context(client(b, name, version=version))
            if after:
                plc.publish(**message, packet_id=after, finish=False)
            plc.send_bytes(publish(**message, packet_id=9, version=version))
            if reason not in UNLISTED:
                eventually(lambda: is_refused(b, name))
            if expected == WAITS:
                b.barrier()
                assert not plc.has_packet() and (len(message["payload"]) > 100_000 or plc.drain() == [])
                plc.expect_nothing(0.05)
            elif expected == CLOSED:
                assert not {PUBACK, PUBREC} & {packet.type for packet in plc.expect_close()}
            else:
                assert (plc.expect(PUBACK if message["qos"] == 1 else PUBREC).code or 0) == expected
        assert reason in UNLISTED or f"reason={reason}" in b.log_text().replace("delay_invalid", "malformed")
