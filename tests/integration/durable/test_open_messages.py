"""A message that a client leaves unacknowledged costs one slot of its window, and is kept."""
import pytest

from support.mqtt.mqtt_raw import PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, ack
from support.nodes.api import Api
from support.nodes.broker import Broker, not_in_static_file
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok
from support.nodes.edge import LOOPBACK, Edge
from support.nodes.featured import client
from support.nodes.login import metrics
from support.overload.site import DURABLE, publish_all
from support.waiting import eventually

PASSWORD = "Open-messages-1"
SECURE = f"profile = secure\nstreams.enable = true\nmq.enable = true\ndashboard.default_password = {PASSWORD}\n"
TOPIC = "plant/basel"
PAST_A_CURSOR, PAST_ALL_IDENTIFIERS = 1500, 67_000


def send(b, payload, qos=1):
    with client(b) as writer:
        assert writer.publish(TOPIC, payload, qos).code < 0x80


def leave_open(b, reader, payload, qos=1):
    send(b, payload, qos)
    m = reader.message(acknowledge=False)
    assert m.payload == payload
    return m


def pass_messages(b, reader, count):
    """The reader gets these and nothing else."""
    with client(b) as writer:
        for first in range(0, count, 500):
            payloads = [b"%d" % n for n in range(first, first + 500)]
            assert max(publish_all(writer, ((TOPIC, payload) for payload in payloads))) < 0x80
            for at in range(0, 500, 10):
                got = [reader.message(acknowledge=False) for _ in range(10)]
                assert [m.payload for m in got] == payloads[at:at + 10]
                reader.send_bytes(*(ack(PUBACK, m.packet_id) for m in got))


def assert_nothing_else(b, reader):
    send(b, b"marker")
    assert reader.message().payload == b"marker"
    assert reader.drain() == []
    b.barrier()


def crash(b):
    b.kill9()
    b.start()


def create(b, kind, **fields):
    answer = Api(b).login(password=PASSWORD).post(f"/{kind}", {"name": "jobs", "topic_filter": TOPIC, "is_lastvalue": False, **fields})
    assert answer.status == 200, answer.text


@pytest.mark.parametrize("topic_filter, session, conf", [
    (TOPIC, DURABLE, ""), (TOPIC, {"version": 4, "clean": False}, 'mqtt.mqueue_priorities = { "alarm" = 5 }'), ("$stream/jobs", DURABLE, "")],
    ids=["plain", "mqtt3-priorities", "stream"])
def test_a_durable_session_goes_on_and_keeps_them_through_a_crash(topic_filter, session, conf):
    with Broker(SECURE + conf) as b:
        create(b, "streams")
        with client(b, "reader", **session) as reader:
            reader.subscribe(topic_filter, 2)
            first, second, third = (leave_open(b, reader, b"open %d" % n, qos) for n, qos in enumerate((1, 2, 2)))
            reader.send_bytes(ack(PUBREC, third.packet_id))
            reader.expect(PUBREL)
            pass_messages(b, reader, PAST_A_CURSOR)
            assert_nothing_else(b, reader)
            crash(b)
        with client(b, "reader", **session) as reader:
            for m in first, second:
                again = reader.expect(PUBLISH)
                assert (again.payload, again.packet_id, again.qos, again.dup) == (m.payload, m.packet_id, m.qos, True)
            assert reader.expect(PUBREL).packet_id == third.packet_id
            reader.send_bytes(ack(PUBACK, first.packet_id), ack(PUBREC, second.packet_id), ack(PUBCOMP, third.packet_id))
            reader.send_bytes(ack(PUBCOMP, reader.expect(PUBREL).packet_id))
            assert_nothing_else(b, reader)
            crash(b)
        with client(b, "reader", **session) as reader:
            assert_nothing_else(b, reader)


@pytest.mark.parametrize("nodes", [1, pytest.param(3, marks=pytest.mark.slow)])
def test_large_open_messages_hold_up_neither_large_nor_small_ones(nodes):
    with Cluster(nodes, SECURE) if nodes > 1 else Broker(SECURE) as target:
        b = target[0] if nodes > 1 else target
        with client(b, "reader", **DURABLE) as reader:
            reader.subscribe(TOPIC, 2)
            first = leave_open(b, reader, b"a" * 1_047_700)
            send(b, b"b" * 600_000, 2)
            b.advance_clock(6)
            second = reader.message(acknowledge=False)
            pass_messages(b, reader, PAST_A_CURSOR)
            assert_nothing_else(b, reader)
            crash(b)
        with client(b, "reader", **DURABLE) as reader:
            for m in first, second:
                again = reader.message()
                assert (again.payload == m.payload, again.packet_id, again.qos, again.dup) == (True, m.packet_id, m.qos, True)
            assert_nothing_else(b, reader)


@pytest.mark.slow
def test_a_gateway_goes_on_when_the_same_message_fails_on_each_connection():
    with Edge(LOOPBACK) as b:
        for is_first in True, False:
            with client(b, "reader", **DURABLE) as reader:
                if is_first:
                    reader.subscribe(TOPIC, 1)
                    send(b, b"open")
                assert reader.message(acknowledge=False).payload == b"open"
                pass_messages(b, reader, PAST_A_CURSOR)
                reader.disconnect()


def test_a_large_window_holds_more_open_messages_than_a_cursor_records():
    with Broker(SECURE + "mqtt.max_inflight = 2000") as b, client(b, "reader", **DURABLE) as reader, client(b) as writer:
        reader.subscribe(TOPIC, 1)
        publish_all(writer, ((TOPIC, b"%d" % n) for n in range(1200)))
        for n in range(1200):
            if n == 1024:
                b.advance_clock(6)
            assert reader.message(acknowledge=n % 100 == 99).payload == b"%d" % n


@pytest.mark.slow
def test_a_clean_session_goes_on_past_all_packet_identifiers():
    with Broker(SECURE) as b, client(b) as reader:
        reader.subscribe(TOPIC, 1)
        leave_open(b, reader, b"open")
        pass_messages(b, reader, PAST_ALL_IDENTIFIERS)


@pytest.mark.slow
@pytest.mark.parametrize("topic_filter, nodes", [(f"$share/g/{TOPIC}", 1), ("$queue/jobs", 1), (f"$share/g/{TOPIC}", 3)], ids=["group", "queue", "cluster"])
def test_a_group_goes_on_and_keeps_it_through_a_crash(topic_filter, nodes, tmp_path):
    with Cluster(nodes, SECURE) if nodes > 1 else Broker(SECURE) as target:
        b = target[0] if nodes > 1 else target
        if topic_filter == "$queue/jobs":
            create(b, "queues", local_max_inflight=32)
        with client(b, "reader", **DURABLE) as reader:
            reader.subscribe(topic_filter, 1)
            leave_open(b, reader, b"open")
            pass_messages(b, reader, PAST_ALL_IDENTIFIERS if nodes == 1 else 34_000)
            assert_nothing_else(b, reader)
            ok(b, "data", "export", str(tmp_path / "archive"))
            crash(b)
        with client(b, "reader", **DURABLE) as reader:
            assert reader.message().payload == b"open"
            assert_nothing_else(b, reader)
            crash(b)
        with client(b, "reader", **DURABLE) as reader:
            assert_nothing_else(b, reader)
    if topic_filter.startswith("$share"):
        with Broker(SECURE) as b:
            ok(b, "data", "import", str(tmp_path / "archive"))
            with client(b, "reader", **DURABLE) as reader:
                assert reader.message().payload == b"open"
                assert_nothing_else(b, reader)


@pytest.mark.slow
def test_retention_counts_each_open_message_of_a_group_once():
    with Broker(SECURE) as b, client(b, "reader", keepalive=0, **DURABLE) as reader:
        reader.subscribe(f"$share/g/{TOPIC}", 1)
        for payload in b"first", b"second":
            leave_open(b, reader, payload)
            b.advance_clock(4 * 3600)
        pass_messages(b, reader, 34_000)
        assert_nothing_else(b, reader)
        for count, hours in (1, 17), (2, 4):
            b.advance_clock(hours * 3600)
            b.hurry_until(lambda: metrics(b)["durable.trimmed.retention"] == count)
            assert metrics(b)["delivery.lost"] == count


@pytest.mark.slow
def test_a_job_that_no_consumer_acknowledges_takes_one_slot_of_each():
    def collect():
        for name, reader in readers.items():
            got = reader.drain()
            reader.send_bytes(*(ack(PUBACK, m.packet_id) for m in got if m.payload != b"open"))
            holders.extend(name for m in got if m.payload == b"open")
            missing.difference_update(m.payload for m in got)
        return not missing

    with Broker(SECURE) as b, client(b, keepalive=0) as one, client(b, keepalive=0) as two, client(b, keepalive=0) as writer:
        create(b, "queues", local_max_inflight=32, ack_timeout="5s")
        readers, holders, missing = {"one": one, "two": two}, [], {b"open"}
        for reader in readers.values():
            reader.subscribe("$queue/jobs", 1)
        send(b, b"open")
        for _ in range(4):
            eventually(collect)
            b.advance_clock(6)
        missing.update(b"%d" % n for n in range(34_000))
        publish_all(writer, ((TOPIC, payload) for payload in missing))
        eventually(collect, seconds=300, pause=0)
        assert sorted(holders) == ["one", "two"]


def test_an_alarm_names_only_the_consumers_that_are_stuck():
    def named():
        names = [alarm["name"] for alarm in api.get("/alarms", activated="true").json["data"]]
        return {name.partition("/")[2] for name in names if name.startswith("consumer_stuck/")}

    def with_window(name, size):
        return client(b, name, keepalive=0, properties=[("receive_maximum", size)])

    not_in_static_file("preloaded libraries")    # its clock cannot be moved
    with Broker(SECURE + "mqtt.max_packet_size = 2MB") as b, with_window("stuck", 2) as stuck, with_window("slow", 1) as slow, with_window("roomy", 20) as roomy, \
            client(b, "large", keepalive=0, **DURABLE) as large:
        api = Api(b).login(password=PASSWORD)
        large.subscribe(TOPIC, 1)
        leave_open(b, large, bytes(1_100_000))    # too large to be moved out of its cursor's way
        pass_messages(b, large, 1000)
        for _ in range(23):
            send(b, b"last")
            large.message()
        for reader in stuck, slow, roomy:
            reader.subscribe(TOPIC, 1)
        for _ in range(10):
            send(b, b"job")
        for _ in range(4):
            slow.message()
            slow.inbox.extend(slow.drain())
            b.advance_clock(30)
        eventually(lambda: named() == {"stuck", "large"})
        stuck.message()
        large.disconnect()
        eventually(lambda: not named())
