"""How much a subscription reads of retained messages on disk, and the file that sorts them for a durable session."""
import os
import re
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from support.nodes.broker import SECURE, Broker
from support.nodes.ctl import ok
from support.nodes.featured import client
from support.overload.site import DURABLE, publish_all
from support.waiting import eventually

ON_DISK = SECURE + """
retainer.backend { storage_type = disc, ram_copies = false }
memory_guard.limit = 128MB
durable { shards = 2, disk_reserve = 1MB, disk_reserve_percent = 0 }
"""
BLOCK = bytes(4096)    # each message fills a block of RocksDB


def stored_order(topic):
    """durable_retained_order(), which the sessions of earlier releases have stored."""
    h = 0xcbf29ce484222325
    for byte in topic.encode():
        h = (h ^ byte) * 0x100000001b3 % 2**64
    for factor in 0xff51afd7ed558ccd, 0xc4ceb9fe1a85ec53:
        h = (h ^ h >> 33) * factor % 2**64
    return h ^ h >> 33


TOPICS = sorted((f"plant/line{n % 4}/m{n}/".ljust(200, "x") for n in range(1500)), key=stored_order)


def retain(b, topics, payload):
    with client(b) as writer:
        assert max(publish_all(writer, ((topic, payload) for topic in topics), retain=True)) < 0x80


def move_to_disk(b):
    b.stop()
    b.start()


def bytes_read(b):
    """By the threads that read for subscriptions, so compactions do not count."""
    total = 0
    for task in Path(f"/proc/{b.pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):
            if (task / "comm").read_text() == "backlog\n":
                total += int(re.search(r"rchar: (\d+)", (task / "io").read_text())[1])
    return total


def sort_files(b):
    found = []
    for descriptor in Path(f"/proc/{b.pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            if "/store/sort-" in os.readlink(descriptor):
                found.append(descriptor)
    return found


@contextmanager
def crowded(b):
    """Stalled subscribers share the memory for sorting, so that a pass takes only about 150 topics."""
    retain(b, (f"idle/{n}" for n in range(3)), b"x")
    with ExitStack() as stack:
        for n in range(64):
            idle = stack.enter_context(client(b, f"idle{n}", keepalive=0, properties={"session_expiry_interval": 600, "receive_maximum": 1}))
            idle.subscribe("idle/#", 1)
            idle.message(acknowledge=False)
        yield


def topics_of(reader, count):
    return [reader.message().topic for _ in range(count)]


@contextmanager
def reading_from_a_sort_file(b):
    """The reader has got the first 400 topics."""
    retain(b, TOPICS, bytes(300))
    with crowded(b), client(b, "reader", **DURABLE) as reader:
        reader.subscribe("plant/#", 1)
        assert topics_of(reader, 400) == TOPICS[:400]
        assert len(sort_files(b)) == 1
        yield reader


@pytest.mark.tsan
def test_a_durable_subscription_reads_each_message_about_three_times():
    with Broker(ON_DISK) as b:
        retain(b, TOPICS, BLOCK)
        move_to_disk(b)
        with crowded(b), client(b, "reader", **DURABLE) as reader:
            before = bytes_read(b)
            reader.subscribe("plant/#", 1)
            assert topics_of(reader, len(TOPICS)) == TOPICS
            assert 1 < (bytes_read(b) - before) / len(TOPICS) / len(BLOCK) < 6
            eventually(lambda: not sort_files(b))
            few = [topic for topic in TOPICS if "/line1/" in topic]
            reader.subscribe("plant/line1/#", 1)
            assert topics_of(reader, 300) == few[:300] and not sort_files(b)


def test_changes_after_the_sort_arrive():
    with Broker(ON_DISK) as b, reading_from_a_sort_file(b) as reader:
        changed, deleted = [*TOPICS[500::50], "plant/new"], TOPICS[501::50]
        retain(b, changed, b"new")
        retain(b, deleted, b"")
        owed = dict.fromkeys(TOPICS[400:], bytes(300)) | dict.fromkeys(changed, b"new") | dict.fromkeys(deleted, b"")
        got = {}
        while len(got) < len(owed):
            m = reader.message()
            got[m.topic] = m.payload
        assert got == owed


def test_a_session_resumes_in_the_middle_of_a_sort():
    with Broker(ON_DISK) as b, reading_from_a_sort_file(b) as reader:
        reader.disconnect()
        eventually(lambda: not sort_files(b))
        with client(b, "reader", **DURABLE) as again:
            assert topics_of(again, len(TOPICS) - 400) == TOPICS[400:]


def test_a_short_disk_takes_the_sort_file_from_a_stalled_subscriber():
    with Broker(ON_DISK) as b, reading_from_a_sort_file(b) as reader:
        b.change("disk_reserve = 1MB", "disk_reserve = 1000000GB")
        eventually(lambda: not sort_files(b))
        assert topics_of(reader, len(TOPICS) - 400) == TOPICS[400:]


def test_a_damaged_sort_file_loses_nothing():
    with Broker(ON_DISK) as b, reading_from_a_sort_file(b) as reader:
        with sort_files(b)[0].open("r+b") as file:
            file.write(bytes(100_000))
        assert topics_of(reader, len(TOPICS) - 400) == TOPICS[400:]
        eventually(lambda: "retained_sort_file_failed" in b.log_text())


def test_overlapping_table_files_do_not_multiply_the_reads():
    def cost_of(topic_filter):
        before = bytes_read(b)
        with client(b) as reader:
            reader.subscribe(topic_filter, 1)
            assert reader.message().topic == "a/b/c/d/m99/cmd"
        return bytes_read(b) - before

    with Broker(ON_DISK) as b:
        for tag in range(3):
            retain(b, ["a/b/c/d/m99/cmd", *(f"a/b/c/d/m{n}/data/{tag}" for n in range(300))], bytes(1000))
            move_to_disk(b)
        assert 0 < cost_of("a/b/c/d/+/cmd") < 1.3 * 900 * 1000
        assert cost_of("a/b/c/d/m99/cmd") < 1.3 * len(BLOCK)


@pytest.mark.parametrize("expiring, topic_bytes, scans", [(20, 10, False), pytest.param(20, 60_000, True, marks=pytest.mark.slow), (40, 10, True)],
                         ids=["few", "full-list", "many"])
def test_expired_messages_go_without_a_scan_if_they_are_few(expiring, topic_bytes, scans):
    def count():
        return int(re.search(r"retained\.count *: *(\d+)", ok(b, "broker", "stats"))[1])

    def expire_in(seconds, topics):
        with client(b) as writer:
            for topic in topics:
                writer.publish(topic, b"x", 1, retain=True, properties=[("message_expiry_interval", seconds)])

    with Broker(ON_DISK + "sys_topics.sys_msg_interval = disabled") as b:
        retain(b, TOPICS[:400], BLOCK)
        move_to_disk(b)
        b.barrier()
        others, before = count(), bytes_read(b)
        expire_in(600, ["renewed", *(f"a/{n}".ljust(topic_bytes, "x") for n in range(expiring))])
        expire_in(100_000, ["renewed"])
        b.advance_clock(700)
        b.hurry_until(lambda: count() == others + 1)
        if scans:
            eventually(lambda: bytes_read(b) - before > 200 * len(BLOCK))
        b.advance_clock(100_000)
        b.hurry_until(lambda: count() == others, step=600)
        assert scans or bytes_read(b) - before < 100 * len(BLOCK)
