"""The disk keeps what somebody is owed, and lets go of the rest."""
import json
import re
import shlex
from contextlib import contextmanager

import pytest

from support.faults.volume import leave_free, small_volume
from support.mqtt.durable_steps import all_messages, come, crash, payloads
from support.mqtt.mqtt_raw import PUBACK, PUBLISH, ack
from support.nodes.broker import SECURE, Broker
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok
from support.nodes.federation_peers import send_all
from support.nodes.login import metrics
from support.waiting import eventually

SMALL = SECURE + "node.workers = 2\ndurable.shards = 2\nstreams.enable = true\n"
DAY, KIB = 86400, 1024
MONTH = [("session_expiry_interval", 30 * DAY)]
NO_SUBSCRIBERS = 0x10
TOPIC, FILTER = "plant/a/x", "plant/#"
THREE = pytest.param(3, marks=pytest.mark.slow)


@contextmanager
def brokers(size, conf=""):
    """Yields the first node, the last node, and what moves the clocks of all."""
    target = Cluster(size, SMALL + conf) if size > 1 else Broker(SMALL + conf)
    with target as nodes:
        yield (nodes[0], nodes[-1], target) if size > 1 else (target, target, target)


def get(b, path):
    return json.loads(b._ask_locally(b"GET /api/v5" + path.encode())[1])


def alarms(b):
    return {row["name"]: row["details"] for row in get(b, "/alarms?activated=true")["data"]}


def backlogs(b):
    return json.loads(ok(b, "data", "backlogs", "--json"))["data"]


def holds_little(b):
    """Up to 256 KiB that nobody is owed may stay in an index."""
    rows = backlogs(b)
    return rows and sum(row["bytes"] for row in rows) < 512 * KIB


def session(b, name, window=100, **how):
    return come(b, name, properties=[*MONTH, ("receive_maximum", window)], keepalive=0, **how)


def burst(b, texts, topic=TOPIC):
    with come(b, "writer", clean=True, properties=()) as writer:
        return set(send_all(writer, [(topic, text) for text in texts]))


def bulk(count=200):
    return [(b"%d" % number).ljust(10 * KIB) for number in range(count)]


def take(reader, count):
    return [reader.message().payload for _ in range(count)]


def unsubscribe_and_leave(b, owed):
    with session(b, "gone", window=1) as gone:
        gone.subscribe(FILTER, 1)
        assert burst(b, owed) == {0}
        assert gone.unsubscribe(FILTER).codes == [0]
        gone.disconnect()


def rest_of(b, name, count):
    with session(b, name, present=True) as reader:
        return payloads(all_messages(reader, count))


# UNSUBSCRIBE

@pytest.mark.parametrize("size", [1, THREE])
def test_an_unsubscribed_filter_stores_nothing_new_and_is_no_subscriber(size):
    owed = [b"owed %d" % number for number in range(20)]
    with brokers(size, "durable_sessions.max_queue_len = 200") as (b, last, clocks):
        unsubscribe_and_leave(b, owed)
        if size > 1:    # a cluster waits five seconds for other subscribers
            eventually(lambda: burst(b, [b"early"]) == {NO_SUBSCRIBERS}, pause=1)
        else:
            burst(b, [b"at once"] * 500)    # if they were stored, they would push out what is owed
            crash(b)
        assert burst(b, [b"later"] * 500) == {NO_SUBSCRIBERS}
        with session(last, "new") as new:
            new.subscribe(FILTER, 1)
            assert burst(b, [b"for the new one"]) == {0}
            assert take(new, 1) == [b"for the new one"]
        assert rest_of(b, "gone", 20) == owed


@pytest.mark.parametrize("size", [1, THREE])
def test_a_group_ends_soon_after_its_last_unsubscribe_and_the_member_keeps_its_open_message(size):
    with brokers(size) as (b, last, _):
        with session(last, "member") as member:
            member.subscribe(f"$share/g/{FILTER}", 1)
            assert burst(b, [b"acknowledged late", b"open"]) == {0}
            first, _ = member.wait_for(PUBLISH), member.wait_for(PUBLISH)
            assert member.unsubscribe(f"$share/g/{FILTER}").codes == [0]
            member.send_bytes(ack(PUBACK, first.packet_id))
            member.disconnect()
        eventually(lambda: burst(last, [b"later"]) == {NO_SUBSCRIBERS}, 50, pause=1)    # the search for filters without readers takes 60 s
        if size == 1:
            b.barrier()
            crash(b)
        assert rest_of(b, "member", 1) == [b"open"]


@pytest.mark.parametrize("size", [1, THREE])
def test_an_unsubscribed_session_does_not_hold_what_another_one_has_read(size):
    owed = [b"owed %d" % number for number in range(20)]
    with brokers(size) as (b, last, clocks), session(last, "healthy") as healthy:
        healthy.subscribe(FILTER, 1)
        unsubscribe_and_leave(b, owed)
        burst(b, bulk())
        assert take(healthy, 220) == owed + bulk()
        eventually(lambda: any(row["messages"] < 220 for row in backlogs(b)) and holds_little(b))
        with session(b, "gone", window=1, present=True) as gone:
            gone.subscribe(FILTER, 1)
            burst(b, [b"again"])
            assert payloads(all_messages(gone, 21)) == [*owed, b"again"]
        assert take(healthy, 1) == [b"again"]
        assert metrics(b)["delivery.dropped"] == 0


# Open messages

@pytest.mark.parametrize("topic_filter, size", [
    (f"$share/g/{FILTER}", 1), ("$queue/jobs", 1), pytest.param("$queue/jobs", 3, marks=pytest.mark.slow)], ids=["group", "queue", "cluster"])
def test_an_open_message_holds_only_itself_and_is_named(topic_filter, size):
    with brokers(size) as (b, last, clocks):
        if topic_filter == "$queue/jobs":
            ok(b, "mq", "create", "jobs", FILTER, '{"ack_timeout": "infinity"}')
        with session(b, "worker") as worker:
            worker.subscribe(topic_filter, 1)
            burst(b, [b"open", *bulk()])
            assert worker.message(acknowledge=False).payload == b"open"
            assert take(worker, 200) == bulk()
            eventually(lambda: [row["messages"] for row in backlogs(b)] == [1] and holds_little(b))
            if size == 1:
                assert "message_unacknowledged" not in alarms(b)
                b.advance_clock(600)
                assert b.hurry_until(lambda: alarms(b).get("message_unacknowledged")) == {
                    "receiver": topic_filter.replace("$queue/", "queue "), "topic": TOPIC}
                b.restart()
        assert set(rest_of(b, "worker", 1)) == {b"open"}
        eventually(lambda: not backlogs(b) and "message_unacknowledged" not in alarms(b))


def test_a_stuck_member_of_a_hashed_group_holds_only_its_share():
    with Broker(SMALL + "mqtt.shared_subscription_strategy = hash_topic") as b, session(b, "stuck", window=1) as stuck, \
            session(b, "healthy") as healthy:
        for member in stuck, healthy:
            member.subscribe(f"$share/g/{FILTER}", 1)
        topics = [f"plant/a/{number}" for number in range(40)]
        for topic in topics:
            burst(b, [b"probe"], topic)
        of_healthy = [m.topic for m in all_messages(healthy, 1)]
        of_stuck = [m.topic for m in all_messages(stuck, 1)]
        share = [b"%d" % number for number in range(1500)]    # more than a member's part of memory
        for first in range(0, 1500, 300):
            burst(b, share[first:first + 300], of_stuck[0])
            burst(b, [bytes(4 * KIB)] * 400, of_healthy[0])
            take(healthy, 400)
        b.hurry_until(lambda: any(row["messages"] == 1500 for row in backlogs(b)) and holds_little(b))
        assert take(stuck, 1500) == share
        b.hurry_until(lambda: not backlogs(b))


# Streams

def pass_minutes_until(clocks, check):
    eventually(lambda: check() or clocks.advance_clock(60), pause=1)


def stream_length(b, name):
    return get(b, f"/stream/{name}/metrics")["messages"]


@pytest.mark.parametrize("size", [1, THREE])
def test_a_stream_without_a_written_retention_waits_for_its_durable_readers(size):
    with brokers(size) as (b, last, clocks):
        assert "7 d, and longer while a durable reader has not read it" in ok(b, "streams", "create", "parts", FILTER)
        assert "7 d, whether or not it was read" in ok(b, "streams", "create", "week", FILTER, '{"data_retention_period": "7d"}')
        assert "365 d" in ok(b, "streams", "create", "year", FILTER, '{"data_retention_period": "365d"}')
        with session(last, "reader") as reader:
            reader.subscribe("$stream/parts", 1)
            reader.subscribe("$stream/week", 1)
            burst(b, [b"read"])
            assert payloads(all_messages(reader, 2)) == [b"read"] * 2
            reader.disconnect()
        burst(b, [b"1", b"2", b"3"])
        b.barrier()
        if size == 1:
            b.restart()
        clocks.advance_clock(8 * DAY)
        pass_minutes_until(clocks, lambda: [stream_length(b, name) for name in ("parts", "week", "year")] == [3, 0, 4])
        assert rest_of(b, "reader", 3) == [b"1", b"2", b"3"]
        pass_minutes_until(clocks, lambda: stream_length(b, "parts") == 0)


def test_on_a_short_disk_a_stream_keeps_only_its_week_and_reports_the_loss():
    with small_volume(256) as disk, Broker(SMALL + "durable.disk_reserve = 32MB", disk=disk) as b:
        ok(b, "streams", "create", "parts", FILTER)
        with session(b, "reader") as reader:
            reader.subscribe("$stream/parts", 1)
            reader.disconnect()
        burst(b, [b"old"] * 3)
        b.advance_clock(8 * DAY)
        burst(b, [b"young"])
        neighbour = leave_free(disk, 40)
        b.hurry_until(lambda: "stream_truncated/parts" in alarms(b))
        neighbour.unlink()
        assert rest_of(b, "reader", 1) == [b"young"]


# Who holds the disk

ACTION = """
connectors.http.mes { url = "http://127.0.0.1:1" }
actions.http.mes { connector = mes, parameters { method = post, path = "/" } }
rule_engine.rules.all { sql = "SELECT * FROM \\"plant/#\\"", actions = ["http:mes"] }
rule_engine.rules.broken { sql = "SELECT json_decode(payload) AS v FROM \\"other\\"", actions = [{ function = console }] }
"""


def test_ctl_names_each_holder_with_a_command_that_frees_it():
    def listed():
        lines = ok(b, "data", "backlogs").splitlines()
        return {re.sub(r" (bytes|messages)=.*", "", holder): command.strip().removeprefix("freed by: ") for holder, command in zip(lines[::2], lines[1::2])}

    with Broker(SMALL + ACTION) as b:
        ok(b, "streams", "create", "history", FILTER)
        ok(b, "mq", "create", "jobs", FILTER)
        with session(b, "Ann's laptop") as laptop:
            laptop.subscribe(FILTER, 1)
            laptop.disconnect()
        burst(b, bulk(20))
        burst(b, [b"later"], "$delayed/3600/other")
        burst(b, [b"no JSON"], "other")
        of_ctl = {"stream history": "ctl streams delete history", "queue jobs": "ctl mq delete jobs",
                  FILTER: "ctl clients kick 'Ann'\\''s laptop'", "dead letters of rule:broken": "ctl actions delete-dead-letters rule:broken"}
        of_rest = {"action http:mes": "repairing its target, or DELETE /api/v5/actions/http:mes",
                   "delayed messages": "DELETE /api/v5/mqtt/delayed/messages/TOPIC"}
        b.hurry_until(lambda: listed() == of_ctl | of_rest)
        for command in of_ctl.values():
            ok(b, *shlex.split(command)[1:])
        b.hurry_until(lambda: listed() == of_rest)
