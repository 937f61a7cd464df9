"""Who gives way on a disk that fills: an export before any backlog, and a backlog only if that frees room."""
import json
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.faults.volume import leave_free, small_volume
from support.mqtt.durable_steps import all_messages, come, numbered, payloads, send
from support.nodes.api import Api
from support.nodes.broker import SECURE, Broker
from support.nodes.cluster import Cluster
from support.nodes.ctl import ctl, ok
from support.nodes.federation_peers import send_all
from support.nodes.login import metrics
from support.waiting import eventually

DAY = 86400
MONTH = [("session_expiry_interval", 30 * DAY)]
SMALL = SECURE + "node.workers = 1\ndurable.shards = 1\nstreams.enable = true\nmq.enable = true\n"
SMALL_DISK = SMALL + "durable.disk_reserve = 32MB\n"    # old backlogs give way below 64 MiB, and exports below 72 MiB
ROOMY, SHORT = "durable.disk_reserve = 1MB", "durable.disk_reserve = 1000000GB"


def alarms(b):
    return {row["name"] for row in json.loads(b._ask_locally(b"GET /api/v5/alarms?activated=true")[1])["data"]}


def leave(b, name, topic_filter):
    with come(b, name, properties=MONTH) as c:
        assert c.subscribe(topic_filter, 1).codes == [1]
        c.disconnect()


def subscribe_once(b, topic_filter):
    with come(b, "visitor", clean=True, properties=()) as c:
        assert c.subscribe(topic_filter, 1).codes == [1]
        c.disconnect()


def fetch(b, name, count):
    with come(b, name, properties=MONTH, present=True) as c:
        return payloads(all_messages(c, count))


def publish(b, topic, texts):
    with come(b, "writer", clean=True, properties=()) as writer:
        assert set(send_all(writer, [(topic, text) for text in texts])) == {0}


def pass_two_days(b):
    for step in 2 * DAY, 1, 1, 1, 1, 1, 1:
        b.advance_clock(step)


def large(count):
    return [text.ljust(100_000) for text in numbered(count)]


# Exports

def test_an_export_is_refused_before_the_disk_is_short():
    with small_volume(256) as disk, Broker(SMALL_DISK, disk=disk) as b:
        leave(b, "laptop", "t")
        publish(b, "t", large(150))    # 19 MiB in an export
        b.restart()    # a checkpoint
        pass_two_days(b)
        leave_free(disk, 78)
        refused = ctl(b, "data", "export", str(disk / "export"))
        assert refused.returncode != 0 and "choose another volume" in refused.stdout and not (disk / "export").exists()
        assert fetch(b, "laptop", 150) == large(150) and metrics(b)["durable.trimmed.quota"] == 0


def test_an_export_has_a_shared_message_once(tmp_path):
    archive, sent = tmp_path / "archive", large(5)
    with Broker(SMALL) as b:
        for name, topic_filter in ("a", "plant/#"), ("b", "plant/#"), ("c", "+/t"), ("member", "$share/g/plant/t"):
            leave(b, name, topic_filter)
        subscribe_once(b, "$queue/jobs/plant/t")
        publish(b, "plant/t", sent)
        ok(b, "data", "export", archive)
    assert archive.stat().st_size < 700_000
    with Broker(SMALL) as b:
        lacking = tmp_path / "lacking"
        lacking.write_text(archive.read_text().replace('"payload_id":"3"', '"payload_id":"30"'))
        assert "no earlier line has the payload_id" in ctl(b, "data", "import", str(lacking)).stdout
        ok(b, "data", "import", archive)
        for name in "a", "b", "c", "member":
            assert fetch(b, name, 5) == sent
        with come(b, "worker", properties=()) as worker:
            worker.subscribe("$queue/jobs", 1)
            assert [worker.message().payload for _ in sent] == sent


def test_an_export_lists_what_limits_dropped_meanwhile():
    def publish_until_stopped():
        while not stops.is_set():
            publish(b, "t", numbered(50))

    stops = threading.Event()
    with Broker(SMALL + "durable_sessions.max_queue_len = 10") as b, ThreadPoolExecutor() as pool:
        api = Api(b).login()
        leave(b, "laptop", "t")
        publisher = pool.submit(publish_until_stopped)
        try:
            [omitted] = eventually(lambda: api.post("/data/export").json["omitted"])
        finally:
            stops.set()
        publisher.result()
        assert omitted["kind"] == "dropped_meanwhile" and 0 < omitted["count"] <= metrics(b)["durable.trimmed.queue_full"]
        b.barrier()
        assert api.post("/data/export").json["omitted"] == []


# Backlogs

@pytest.mark.parametrize("overflow", ["auto", "isolate"])
def test_only_messages_that_free_room_are_dropped(overflow):
    with Broker(SMALL + f"durable_sessions.overflow = {overflow}\n" + ROOMY) as b:
        leave(b, "shares", "plant/#")
        leave(b, "alone", "other")
        publish(b, "plant/t", large(2))
        assert Api(b).login().post("/streams", {"name": "all", "topic_filter": "plant/+"}).status == 200
        publish(b, "plant/t", large(10))
        publish(b, "other", numbered(1))
        pass_two_days(b)
        b.change(ROOMY, SHORT)
        b.hurry_until(lambda: metrics(b)["durable.trimmed.quota"] >= 3)
        for _ in range(5):
            b.advance_clock(4)
        b.change(SHORT, ROOMY)
        b.hurry_until(lambda: "disk_reserve" not in alarms(b))
        assert fetch(b, "shares", 10) == large(10) and fetch(b, "alone", 0) == []


@pytest.mark.parametrize("size", [1, 3])
def test_what_a_subscription_created_and_nobody_reads_gives_way(size):
    def count(kind, name):
        return Api(first).login().get(f"/{kind}/{name}/metrics").json["messages"]

    with Cluster(size, SMALL + ROOMY) if size > 1 else Broker(SMALL + ROOMY) as started:
        nodes = started if size > 1 else [started]
        first, api = nodes[0], Api(nodes[0]).login()
        assert api.post("/queues", {"name": "created", "topic_filter": "created"}).status == 200
        for text in "$queue/forgotten/forgotten", "$stream/unread/unread", "$queue/edited/edited":
            subscribe_once(first, text)
        assert api.put("/queue/edited", {"max_redeliveries": 5}).status == 200
        for topic in "created", "forgotten", "unread", "edited":
            publish(first, topic, numbered(3))
        first.restart()
        pass_two_days(first)
        send(first, "forgotten", [b"young"])
        nodes[-1].change(ROOMY, SHORT)
        eventually(lambda: {"queue_dropping/forgotten", "stream_truncated/unread", "disk_dropping"} <= alarms(nodes[-1]))
        nodes[-1].change(SHORT, ROOMY)
        eventually(lambda: "disk_reserve" not in alarms(nodes[-1]))
        assert [count("queue", name) for name in ("created", "edited", "forgotten")] == [3, 3, 1]
        assert count("stream", "unread") == 0


def test_a_reader_or_a_written_retention_keeps_what_a_subscription_created():
    with Broker(SMALL + "mq.auto_create.regular.data_retention_period = 30d\n" + ROOMY) as b:
        for text in "$queue/written/written", "$stream/read/read", "$stream/unread/unread":
            subscribe_once(b, text)
        for topic in "written", "read", "unread":
            publish(b, topic, numbered(3))
        pass_two_days(b)
        with come(b, "reader", properties=(), keepalive=0) as reader:
            reader.subscribe("$stream/read", 1)
            send(b, "read", [b"live"])
            assert reader.message().payload == b"live"
            b.change(ROOMY, SHORT)
            b.hurry_until(lambda: "stream_truncated/unread" in alarms(b))
            for _ in range(3):
                b.advance_clock(4)
            assert (metrics(b)["streams.dropped.quota"], metrics(b)["mq.dropped"]) == (3, 0)
