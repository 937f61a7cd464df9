"""The cache of retained messages follows the free memory, and subscriptions stay cheap without it."""
import itertools
import re
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from support.mqtt.mqtt_raw import SUBACK, subscribe
from support.nodes.api import Api
from support.nodes.broker import Broker, not_in_static_file
from support.nodes.cluster import Cluster
from support.nodes.featured import client
from support.overload.site import DURABLE, MIB, publish_all
from support.waiting import eventually

PASSWORD = "Retained-cache-1"
SECURE = f"dashboard.default_password = {PASSWORD}\nprofile = secure\nlog.console.level = info\nretainer.backend.storage_type = disc\n"
ON_DISK = SECURE + "retainer.backend.ram_copies = false\n"
LIMITED = SECURE + "memory_guard.limit = 128MB\n"
DROPPED, RESTORED = "retained_served_from_disk", "retained_served_from_memory"
PROGRAM = bytes(500_000)


def retain(b, messages):
    with client(b) as writer:
        assert max(publish_all(writer, messages, retain=True)) < 0x80


def programs(numbers, payload=PROGRAM):
    return ((f"programs/{n}", payload) for n in numbers)


def cached_bytes(b):
    return int(re.search(r'^emqx_memory_bytes{owner="retained"} (\d+)$', Api(b).login(password=PASSWORD).get("/prometheus/stats").text, re.M)[1])


def retained_under(b, level):
    with client(b) as reader:
        reader.subscribe(f"{level}/#", 1)
        reader.publish(f"{level}/end", b"live", 1)
        return {m.topic: m.payload for m in itertools.takewhile(lambda m: m.retain, iter(reader.message, None))}


def io_bytes(b, counter):
    return int(re.search(rf"^{counter}: (\d+)$", Path(f"/proc/{b.pid}/io").read_text(), re.M)[1])


def test_a_filter_does_not_read_the_large_messages_that_it_skips():
    def found(topic_filter, end):
        with client(b) as c:
            c.subscribe(topic_filter, 1)
            c.publish(end, b"live", 1)
            return sorted(m.topic for m in itertools.takewhile(lambda m: m.retain, iter(c.message, None)))

    not_in_static_file("preloaded libraries")
    large = bytes(100_000)
    with Broker(ON_DISK + "durable.shards = 1") as b:
        retain(b, [("/first", large), *programs(range(100), large), ("programs/3/cmd", large), ("programs/5/cmd", b"small")])
        b.stop()
        b.start()
        assert found("/#", "/end") == ["/first"]
        for _ in range(2):
            before = io_bytes(b, "rchar")
            assert found("+/+/cmd", "a/b/cmd") == ["programs/3/cmd", "programs/5/cmd"]
        assert io_bytes(b, "rchar") - before < 25 * len(large)

        def is_in_a_table():
            with suppress(FileNotFoundError):
                return any(b"after the last" in table.read_bytes() for table in b.data_dir.glob("**/state/[0-9]*.sst"))

        retain(b, [("programs/7/cmd", b"in a gap"), ("z/z/cmd", b"after the last"), ("programs/3/cmd", b""), *programs(range(30), large)])
        b.hurry_until(is_in_a_table, step=10)
        b.advance_clock(10)
        for _ in range(2):
            assert found("+/+/cmd", "a/b/cmd") == ["programs/5/cmd", "programs/7/cmd", "z/z/cmd"]


@pytest.mark.parametrize("conf", [SECURE, ON_DISK], ids=["cached", "on_disk"])
def test_downloads_store_a_copy_only_for_a_client_that_disconnects(conf):
    def resent(name):
        with client(b, name, **DURABLE) as c:
            m = c.message()
            return m.dup, m.retain, m.payload == PROGRAM

    with Broker(conf) as b, ExitStack() as stack:
        retain(b, programs(range(2)))
        readers = [stack.enter_context(client(b, f"machine{n}", **DURABLE)) for n in range(30)]
        before = io_bytes(b, "wchar")
        for n, reader in enumerate(readers):
            reader.subscribe(f"programs/{n % 2}", 1)
            assert reader.message(acknowledge=False).payload == PROGRAM
        b.barrier()
        assert io_bytes(b, "wchar") - before < 15 * len(PROGRAM)
        readers[1].disconnect()
        retain(b, programs([1], b"newer"))
        b.barrier()
        b.kill9()
        b.start()
        assert resent("machine0") == resent("machine1") == (True, True, True)
        with client(b, "machine3", **DURABLE) as c:
            assert c.message().payload == b"newer"


def test_a_filter_with_a_plus_costs_what_it_matches_on_disk():
    machines = [f"acme/basel/press/line{n % 2}/m{n}" for n in range(50)]

    def cost_of(pattern):
        before = b.cpu_seconds()
        for number, machine in enumerate(machines):
            with client(b) as c:
                c.subscribe(pattern.format(number), 1)
                c.publish(f"{machine}/cmd/stop", b"stop", 1)
                assert [c.message().payload for _ in range(2)] == [b"set point", b"stop"]
        return b.cpu_seconds() - before

    with Broker(ON_DISK) as b:
        patterns = "acme/basel/press/+/m{}/cmd/#", "+/basel/+/+/m{}/cmd/+"
        retain(b, ((f"{machine}/cmd/speed", b"set point") for machine in machines))
        alone = sum(map(cost_of, patterns))
        retain(b, ((f"{machine}/data/tag{tag}", bytes(1000)) for machine in machines for tag in range(400)))
        b.stop()
        b.start()
        assert sum(map(cost_of, patterns)) < 3 * alone + 0.3


@pytest.mark.parametrize("session, conf", [({}, ""), ({}, "retainer.msg_expiry_interval = 1d"), pytest.param(DURABLE, "", marks=pytest.mark.slow)],
                         ids=["clean", "expiring", "durable"])
def test_subscribers_share_a_message_from_disk(session, conf):
    with Broker(ON_DISK + "memory_guard.limit = 128MB\n" + conf) as b, ExitStack() as stack:
        retain(b, programs(range(2)))
        readers = []
        for number in range(150):
            reader = stack.enter_context(client(b, f"machine{number}", **session))
            reader.subscribe("programs/+", 1)
            assert [reader.message(acknowledge=False).payload for _ in range(2)] == [PROGRAM] * 2
            readers.append(reader)
        b.advance_clock(2)
        assert [reader.drain() for reader in readers] == [[]] * len(readers)


def test_the_cache_takes_free_memory_and_yields_it_to_other_state():
    with Broker(LIMITED) as b:
        retain(b, programs(range(45)))
        b.advance_clock(2)
        assert cached_bytes(b) > 45 * len(PROGRAM) and DROPPED not in b.log_text()
        with client(b) as c:
            for n in range(80):
                c.send_bytes(subscribe(1, [(f"{n}/{k}".ljust(60_000, "x"), 0) for k in range(10)], 5))
                assert set(c.wait_for(SUBACK).codes) == {0}
            eventually(lambda: cached_bytes(b) < MIB)
        assert DROPPED in b.log_text()


@pytest.mark.tsan
@pytest.mark.parametrize("count", [1, pytest.param(3, marks=pytest.mark.slow)])
def test_the_cache_comes_back_with_the_changes_made_meanwhile(count):
    not_in_static_file("preloaded libraries")    # its clock cannot be moved
    states, rounds = {f"state/{n}": b"first" for n in range(2000)}, itertools.count()
    with Cluster(count, LIMITED) if count > 1 else Broker(LIMITED) as target:
        b, other = (target[0], target[1]) if count > 1 else (target, target)

        def change_and_look():
            turn = next(rounds)
            changes = {f"state/{n}": b"%d" % turn if (n + turn) % 3 else b"" for n in range(turn % 20, 1000, 20)}
            retain(other if turn % 2 else b, changes.items())
            states.update(changes)
            return RESTORED in b.log_text()

        retain(b, [*states.items(), ("state/large", PROGRAM * 2), *programs(range(140))])
        states["state/large"] = PROGRAM * 2
        eventually(lambda: DROPPED in b.log_text() and cached_bytes(b) < MIB)
        retain(b, programs(range(10, 140), b""))
        b.change("128MB", "1GB")
        if count == 1:
            b.advance_clock(2)
            b.advance_clock(27)
        eventually(change_and_look, seconds=90, pause=0.01)
        b.barrier()
        assert cached_bytes(b) > 12 * len(PROGRAM)
        assert retained_under(b, "state") == {topic: payload for topic, payload in states.items() if payload}


def test_the_cache_stays_away_near_its_limit_and_returns_when_messages_shrink():
    not_in_static_file("preloaded libraries")
    with Broker(LIMITED) as b:
        retain(b, programs(range(140)))
        retain(b, programs(range(110, 140), b""))    # the rest would just fit
        for _ in range(3):
            b.advance_clock(3600)
        assert RESTORED not in b.log_text()
        retain(b, programs(range(110), b"small"))
        b.hurry_until(lambda: RESTORED in b.log_text(), step=1200)
        assert b.log_text().count(DROPPED) == 1
        assert retained_under(b, "programs") == dict(programs(range(110), b"small"))
