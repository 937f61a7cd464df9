"""A message that a client leaves unacknowledged costs one slot of its window, and is kept."""
import random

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
PAST_A_GROUP = 34_000
MIB = 1 << 20
LARGE = SECURE + "mqtt.max_packet_size = 32MB\n"
MQTT3 = {"version": 4, "clean": False}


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


def assert_nothing_else(b, reader, may_repeat=None):
    send(b, b"marker")
    payload = reader.message().payload
    if payload == may_repeat:
        payload = reader.message().payload
    assert payload == b"marker"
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


def test_a_large_open_message_holds_up_only_its_own_subscription():
    with Broker(SECURE) as b, client(b, "reader", **DURABLE) as reader, client(b) as writer:
        reader.subscribe("files/#", 1)
        reader.subscribe("commands/press", 1)
        sent = [(f"files/{n}", bytes(700_000)) for n in range(3)] + [(f"files/{n}/done", b"") for n in range(6)]
        for topic, payload in (*sent, ("commands/press", b"stop")):
            assert writer.publish(topic, payload, 1).code == 0
        got = []
        while (m := reader.message(acknowledge=False)).topic != "commands/press":
            got.append(m)
        assert len(got) < 3    # the second follows when the first has been open for three seconds
        reader.send_bytes(*(ack(PUBACK, m.packet_id) for m in got))
        got += [reader.message() for _ in sent[len(got):]]
        assert [m.topic for m in got] == [topic for topic, _ in sent]


def slow_case(*values):
    return pytest.param(*values, marks=pytest.mark.slow)


def expect_again(reader, m, acknowledge):
    again = reader.message(acknowledge)
    assert (again.payload == m.payload, again.packet_id, again.qos, again.dup) == (True, m.packet_id, m.qos, True)
    assert again.properties == m.properties


@pytest.mark.parametrize("size, qos, session, topic_filter, nodes", [
    (MIB, 1, MQTT3, TOPIC, 1), slow_case(17 * MIB, 2, DURABLE, TOPIC, 1), slow_case(2 * MIB, 1, DURABLE, "$stream/jobs", 1), slow_case(4 * MIB, 2, DURABLE, TOPIC, 3)],
    ids=["mqtt3", "above-the-budget", "stream", "cluster"])
def test_an_open_message_that_exceeds_a_log_entry_is_passed_and_kept(size, qos, session, topic_filter, nodes, tmp_path):
    payload = random.Random(1).randbytes(size)
    with Cluster(nodes, LARGE) if nodes > 1 else Broker(LARGE) as target:
        b, other = (target[0], target[1]) if nodes > 1 else (target, target)
        if topic_filter != TOPIC:
            create(b, "streams")
        with client(b, "reader", **session) as reader, client(b) as writer:
            reader.subscribe(topic_filter, 2)
            writer.publish(TOPIC, payload, qos, properties=[("content_type", "image/png")])
            m = reader.message(acknowledge=False)
            assert m.payload == payload
            pass_messages(b, reader, PAST_A_CURSOR)
            assert_nothing_else(b, reader)
            crash(b)
        with client(other, "reader", **session) as reader:
            expect_again(reader, m, acknowledge=False)
            assert_nothing_else(other, reader)
            reader.disconnect()
        b.stop()
        b.start()
        ok(other, "data", "export", str(tmp_path / "archive"))
        with client(b, "reader", **session) as reader:
            expect_again(reader, m, acknowledge=True)
            assert_nothing_else(b, reader)
            crash(b)
        with client(b, "reader", **session) as reader:
            assert_nothing_else(b, reader)
    with Broker(LARGE) as b:
        ok(b, "data", "import", str(tmp_path / "archive"))
        with client(b, "reader", **session) as reader:
            assert reader.message().payload == payload


def test_an_import_keeps_large_messages_in_order(tmp_path):
    filters, sizes = (TOPIC, f"$share/g/{TOPIC}", "$stream/jobs", "$queue/jobs"), [1, 600_000, 2, 900_000, 3]
    with Broker(SECURE) as b:
        create(b, "streams")
        create(b, "queues")
        for n, topic_filter in enumerate(filters):
            with client(b, f"reader{n}", **DURABLE) as reader:
                reader.subscribe(topic_filter, 1)
                reader.disconnect()
        b.barrier()
        for size in sizes:
            send(b, bytes(size))
        ok(b, "data", "export", str(tmp_path / "archive"))
    with Broker(SECURE) as b:
        ok(b, "data", "import", str(tmp_path / "archive"))
        received = {}
        for n, topic_filter in enumerate(filters):
            with client(b, f"reader{n}", **DURABLE) as reader:
                received[topic_filter] = [len(reader.message().payload) for _ in sizes]
        assert received == dict.fromkeys(filters, sizes)


def reach_the_end_of_the_cursor(b, reader):
    pass_messages(b, reader, 1000)
    for _ in range(23):
        send(b, b"last")
        reader.message()


@pytest.mark.slow
@pytest.mark.parametrize("event", ["disconnect", "crash", "acknowledge"])
def test_the_copy_of_a_large_open_message_may_end_at_any_point(event):
    with Broker(LARGE) as b:
        with client(b, "reader", **DURABLE) as reader:
            reader.subscribe(TOPIC, 2)
            m = leave_open(b, reader, random.Random(2).randbytes(15 * MIB), 2)
            reach_the_end_of_the_cursor(b, reader)
            if event == "acknowledge":
                reader.inbox.append(m)
                reader.message()
            if event == "crash":
                crash(b)
            else:
                reader.disconnect()
        with client(b, "reader", **DURABLE) as reader:
            if event != "acknowledge":
                expect_again(reader, m, acknowledge=False)
            send(b, b"next")
            while (got := reader.message()).payload != b"next":
                assert event == "crash" and got.qos == 1
            assert_nothing_else(b, reader)
            crash(b)
        with client(b, "reader", **DURABLE) as reader:
            if event != "acknowledge":
                expect_again(reader, m, acknowledge=True)
            assert_nothing_else(b, reader)


@pytest.mark.slow
def test_a_consumer_that_acknowledges_nothing_holds_its_budget_and_one_more_message():
    with Broker(LARGE + "memory_guard.limit = 4GB") as b, client(b, "reader", keepalive=0, **DURABLE) as reader:
        reader.subscribe(TOPIC, 1)
        for n in range(4):
            send(b, bytes([n]) * 9 * MIB)
        held = [reader.message(acknowledge=False) for _ in range(3)]    # two are counted, against 16 MiB
        for _ in range(3):
            b.advance_clock(6)
            b.barrier()
        assert len(reader.drain()) == 0
        reader.send_bytes(ack(PUBACK, held[0].packet_id))
        assert reader.message().payload[0] == 3


@pytest.mark.slow
@pytest.mark.parametrize("topic_filter, session", [(TOPIC, {}), (f"$share/g/{TOPIC}", MQTT3), ("$queue/jobs", DURABLE), ("$queue/jobs", {})],
                         ids=["clean", "group", "queue", "queue-clean"])
def test_an_open_message_above_the_budget_stops_no_other_kind_of_consumer(topic_filter, session):
    with Broker(LARGE) as b, client(b, "reader", **session) as reader:
        create(b, "queues", local_max_inflight=32)
        reader.subscribe(topic_filter, 1)
        leave_open(b, reader, bytes(17 * MIB))
        leave_open(b, reader, bytes(2 * MIB))
        pass_messages(b, reader, PAST_A_CURSOR)


@pytest.mark.slow
def test_a_group_records_its_progress_past_a_large_open_message_of_qos_2():
    with Broker(SECURE) as b:
        with client(b, "reader", **DURABLE) as reader:
            reader.subscribe(f"$share/g/{TOPIC}", 2)
            m = leave_open(b, reader, bytes(600_000), 2)
            pass_messages(b, reader, PAST_ALL_IDENTIFIERS)
            assert_nothing_else(b, reader)
            crash(b)
        with client(b, "reader", **DURABLE) as reader:
            expect_again(reader, m, acknowledge=True)
            assert_nothing_else(b, reader)


@pytest.mark.slow
def test_a_large_message_that_is_still_on_its_way_is_no_straggler():
    not_in_static_file("preloaded libraries")
    patient = "listeners.tcp.default.tcp_options.send_timeout = 10m"
    with Broker(LARGE + patient) as b, client(b, "reader", keepalive=0, **DURABLE) as reader:
        reader.subscribe(TOPIC, 1)
        for n in range(2):
            send(b, bytes([n]) * 17 * MIB)
        eventually(lambda: metrics(b)["messages.sent"] > 0)
        for _ in range(4):
            b.advance_clock(2)
        assert Api(b).login(password=PASSWORD).get("/clients/reader").json["inflight_cnt"] == 1
        assert [reader.message().payload[0] for _ in range(2)] == [0, 1]


def leave_many_open(b, reader, count):
    payloads = [b"open %d" % n for n in range(count)]
    with client(b) as writer:
        publish_all(writer, ((TOPIC, payload) for payload in payloads))
    assert [reader.message(acknowledge=False).payload for _ in payloads] == payloads
    return payloads


@pytest.mark.slow
@pytest.mark.parametrize("topic_filter, session, count", [(f"$share/g/{TOPIC}", MQTT3, 1025), ("$queue/jobs", DURABLE, 2048)], ids=["group", "queue"])
def test_a_group_passes_any_number_of_open_messages(topic_filter, session, count, tmp_path):
    def expect_the_open_ones(b):
        with client(b, "reader", **session) as reader:
            assert [reader.message().payload for _ in payloads] == payloads
            assert_nothing_else(b, reader)

    with Broker(SECURE + "mqtt.max_inflight = 3000") as b:
        if topic_filter == "$queue/jobs":
            create(b, "queues", local_max_inflight=3000)
        with client(b, "reader", **session) as reader:
            reader.subscribe(topic_filter, 1)
            payloads = leave_many_open(b, reader, count)
            pass_messages(b, reader, PAST_A_GROUP)
            assert_nothing_else(b, reader)
            ok(b, "data", "export", str(tmp_path / "archive"))
            crash(b)
        expect_the_open_ones(b)
    if topic_filter.startswith("$share"):
        with Broker(SECURE) as b:
            ok(b, "data", "import", str(tmp_path / "archive"))
            expect_the_open_ones(b)


@pytest.mark.slow
def test_a_healthy_member_does_not_wait_for_the_messages_of_a_stuck_one():
    def receive_until_empty(reader, wanted):
        while wanted:
            payload = reader.message().payload
            (held if payload.startswith(b"open") else wanted).discard(payload)

    cluster = Cluster(3, SECURE + "mqtt.max_inflight = 2000")
    with cluster as nodes:
        with client(nodes[0], "stuck", keepalive=0, **DURABLE) as stuck, client(nodes[1], "healthy", keepalive=0, **DURABLE) as healthy, \
                client(nodes[2], keepalive=0) as writer:
            stuck.subscribe(f"$share/g/{TOPIC}", 1)
            held = set(leave_many_open(nodes[0], stuck, 2000))
            healthy.subscribe(f"$share/g/{TOPIC}", 1)
            later = {b"%d" % n for n in range(PAST_A_GROUP)}
            publish_all(writer, ((TOPIC, payload) for payload in later))
            receive_until_empty(healthy, later)
            assert len(held) > 1024
            held.remove(healthy.message().payload)    # they follow one by one
            for node in nodes:
                node.kill9()
        cluster.start(*nodes)
        with client(nodes[2], "healthy", **DURABLE) as healthy:
            receive_until_empty(healthy, held)


@pytest.mark.slow
@pytest.mark.parametrize("strategy", ["random", "round_robin"])
def test_a_straggler_goes_to_another_member_and_is_counted(strategy):
    def collect():
        for name, reader in readers.items():
            got = reader.drain()
            reader.send_bytes(*(ack(PUBACK, m.packet_id) for m in got if name == "healthy" or m.payload not in held))
            missing.difference_update(m.payload for m in got)
        return not missing

    with Broker(SECURE + f"mqtt {{ max_inflight = 200, shared_subscription_strategy = {strategy} }}") as b, \
            client(b, "holder", keepalive=0, **DURABLE) as holder, client(b, "healthy", keepalive=0, **DURABLE) as healthy:
        readers = {"holder": holder, "healthy": healthy}
        holder.subscribe(f"$share/g/{TOPIC}", 1)
        held = leave_many_open(b, holder, 8)
        healthy.subscribe(f"$share/g/{TOPIC}", 1)
        missing = {b"%d" % n for n in range(PAST_A_GROUP)}
        with client(b, keepalive=0) as writer:
            publish_all(writer, ((TOPIC, payload) for payload in missing))
        missing.update(held)
        eventually(collect, seconds=120, pause=0)
        assert metrics(b)["shared.redispatched"] == len(held)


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
            # A dispatcher that moves to the returned node can repeat a QoS 1 message whose PUBACK is not stored yet.
            assert_nothing_else(b, reader, may_repeat=b"open" if nodes > 1 else None)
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
    with Broker(SECURE + "durable_sessions.message_retention_period = 1d") as b, client(b, "reader", keepalive=0, **DURABLE) as reader:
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
    with Broker(LARGE) as b, with_window("stuck", 2) as stuck, with_window("slow", 1) as slow, with_window("roomy", 20) as roomy, \
            client(b, "large", keepalive=0, **DURABLE) as large:
        api = Api(b).login(password=PASSWORD)
        large.subscribe(TOPIC, 1)
        leave_open(b, large, bytes(16 * MIB))
        b.advance_clock(6)
        leave_open(b, large, bytes(16 * MIB))    # its window is full by bytes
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
