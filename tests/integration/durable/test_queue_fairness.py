"""A queue blames only the bad job, limits what a consumer holds, and keeps each publisher's order."""
import os
import struct
import time

import pytest

from support.faults.power_cut import preload
from support.mqtt.mqtt_raw import PUBACK, ack
from support.nodes.api import Api
from support.nodes.broker import SECURE, binary, shim
from support.nodes.cluster import Cluster
from support.nodes.data_path import DataPath
from support.nodes.federation_peers import client, send_all
from support.nodes.login import metrics
from support.waiting import eventually


@pytest.fixture
def b():
    with DataPath() as broker:
        yield broker


def fill(node, api, topics, **fields):
    answer = api.post("/queues", {"name": "jobs", "topic_filter": "a/#", "is_lastvalue": False, **fields})
    assert answer.status == 200, answer.text
    send(node, topics)


def send(node, topics):
    with client(node, "boss") as boss:
        assert max(send_all(boss, [(topic, str(i)) for i, topic in enumerate(topics)]), default=0) < 0x80


def finish(c, m, code=0):
    c.send_bytes(ack(PUBACK, m.packet_id, code) if code else ack(PUBACK, m.packet_id))


def crash_at_the_third_job(nodes, api):
    fill(nodes[0], api, ["a/x"] * 20, max_redeliveries=2)
    done = set()
    for attempt in range(12):
        with client(nodes[attempt % len(nodes)], "worker", "$queue/jobs") as worker:
            while len(done) < 19 and (m := worker.message(acknowledge=False)).payload != b"2":
                finish(worker, m)
                done.add(m.payload)
            worker.disconnect()
        if len(done) == 19:
            break
    assert len(done) == 19
    assert api.get("/queue/jobs/metrics").json["dead_letters"] <= 1


def test_only_the_job_that_crashes_its_worker_is_a_dead_letter(b):
    crash_at_the_third_job([b], b.api)


@pytest.mark.slow
def test_on_three_nodes_too():
    with Cluster(3) as nodes:
        crash_at_the_third_job(list(nodes), Api(nodes[0]).login())


@pytest.mark.slow
@pytest.mark.feature
def test_a_job_that_fails_again_while_it_is_moved_is_one_dead_letter(tmp_path):
    """Once a second, the dispatcher takes jobs back from other nodes that have no consumer. Slow syncs put that moment before the move."""
    (tmp_path / "sync-ms").write_bytes(bytes(8))
    cluster = Cluster(3, SECURE)
    for node in cluster.nodes:
        node.env.update(LD_PRELOAD=preload(shim("slow_sync"), binary()), SLOW_SYNC_FILE=str(tmp_path / "sync-ms"))
    with cluster as nodes, open(tmp_path / "sync-ms", "r+b", buffering=0) as delay:
        api = Api(nodes[0]).login()
        fill(nodes[0], api, [], max_redeliveries=0, local_max_inflight=1)
        nodes[0].barrier()
        for bad_jobs, first in enumerate(nodes[:2], 1):    # the dispatcher is not on both
            send(nodes[0], ["a/x"])
            with client(first, "", "$queue/jobs") as worker:
                worker.message(acknowledge=False)
                with client(nodes[2], "", "$queue/jobs") as second:
                    os.pwrite(delay.fileno(), struct.pack("q", 700), 0)
                    worker.close()
                    eventually(lambda: second.drain() or metrics(first)["mq.dead_letters"])
            os.pwrite(delay.fileno(), bytes(8), 0)
            eventually(lambda: api.get("/queue/jobs/metrics").json["messages"] == 0)
            nodes[0].barrier()
            assert api.get("/queue/jobs/metrics").json["dead_letters"] == bad_jobs


def test_the_pause_after_a_rejection_grows_and_other_jobs_pass(b):
    fill(b, b.api, ["a/x"], local_max_inflight=1, redispatch_interval="50ms")
    with client(b, "worker", "$queue/jobs") as worker:
        began = time.monotonic()
        for _ in range(4):
            finish(worker, worker.message(acknowledge=False), 0x80)
        last = worker.message(acknowledge=False)
        assert time.monotonic() - began > 0.7    # 50 + 100 + 200 + 400 ms
        assert b.api.put("/queue/jobs", {"local_max_inflight": 1, "redispatch_interval": "1h"}).status == 200
        finish(worker, last, 0x80)
        send(b, ["a/x/next"])
        assert worker.message().topic == "a/x/next"


def test_a_hung_worker_holds_few_jobs_and_not_for_ever(b):
    fill(b, b.api, ["a/x"] * 30, local_max_inflight=2)
    with client(b, "hung", "$queue/jobs", version=4, keepalive=0) as hung:
        held = {hung.message(acknowledge=False).payload for _ in range(2)}
        with client(b, "idle", "$queue/jobs", keepalive=0) as idle:
            assert not held & {idle.message().payload for _ in range(28)}
            b.barrier()
            b.advance_clock(61)
            assert {idle.message().payload for _ in range(2)} == held
    b.hurry_until(lambda: "queue_consumer_stalled/jobs" in b.alarms())


def test_one_publisher_keeps_its_order_across_shards(b):
    topics = [f"a/{i}" for i in range(300)]
    fill(b, b.api, topics)
    with client(b, "worker", "$queue/jobs") as worker:
        assert [worker.message().topic for _ in topics] == topics
        send(b, topics)
        assert [worker.message().topic for _ in topics] == topics


@pytest.mark.slow
def test_order_and_the_time_limit_hold_on_three_nodes():
    topics = [f"a/{i}" for i in range(100)]
    with Cluster(3) as nodes:
        api = Api(nodes[0]).login()
        fill(nodes[0], api, topics, local_max_inflight=2)
        with client(nodes[1], "worker", "$queue/jobs") as worker:
            assert [worker.message().topic for _ in topics] == topics
        eventually(lambda: api.get("/queue/jobs/metrics").json["messages"] == 0)
        with client(nodes[1], "hung", "$queue/jobs", keepalive=0) as hung:
            send(nodes[0], ["a/x"] * 2)
            held = {hung.message(acknowledge=False).payload for _ in range(2)}
            with client(nodes[2], "idle", "$queue/jobs", keepalive=0) as idle:
                assert api.put("/queue/jobs", {"local_max_inflight": 2, "ack_timeout": "2s"}).status == 200
                assert {idle.message().payload for _ in range(2)} == held


def test_a_consumer_gets_the_qos_that_it_was_granted(b):
    fill(b, b.api, ["a/x"] * 20)
    with client(b, "worker", "$queue/jobs", qos=0) as worker:
        assert {worker.message().qos for _ in range(20)} == {0}
    eventually(lambda: b.api.get("/queue/jobs/metrics").json["messages"] == 0)


def test_requests_that_emqx_refuses(b):
    for fields in ({"name": "/t/1"}, {"is_lastvalue": False, "key_expression": "message.topic"}, {"ack_timeout": "1ms"}):
        assert b.api.post("/queues", {"name": "q", "topic_filter": "t/1", **fields}).status == 400
    assert b.api.get("/queues", cursor="\x10\x13").status == 400


def test_a_worker_that_holds_all_its_jobs_beyond_the_timeout_is_named(b):
    fill(b, b.api, ["a/x"] * 2, local_max_inflight=2, ack_timeout="10m")
    with client(b, "hung", "$queue/jobs", keepalive=0) as hung:
        held = [hung.message(acknowledge=False) for _ in range(2)]
        for _ in range(2):
            b.advance_clock(70)
        assert "consumer_stuck/hung" not in b.alarms()
        b.advance_clock(600)
        b.hurry_until(lambda: "consumer_stuck/hung" in b.alarms())
        finish(hung, held[0], 0)
        b.hurry_until(lambda: "consumer_stuck/hung" not in b.alarms())
