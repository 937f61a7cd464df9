"""`ctl data export` and `import`: an archive carries pending work, and counts what it cannot carry."""
import base64
import json
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.mqtt.durable_steps import KEPT, come, send, subscribed
from support.mqtt.mqtt_raw import SUBACK, Client, subscribe
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.copies import check_pending_work, leave_pending_work, messages_until_marker
from support.nodes.ctl import ok
from support.overload.site import publish_all

CONF = "node.workers = 2\nmqtt.session_owner = username\n"
LARGE = bytes(range(256)) * 3000


@pytest.mark.slow
def test_an_archive_carries_groups_delayed_messages_wills_and_packet_identifiers(tmp_path):
    archive = str(tmp_path / "archive")
    with Broker(CONF) as b:
        packet_ids = leave_pending_work(b, b.barrier)
        said = ok(b, "data", "export", archive)
    assert "messages of shared groups: 10, delayed messages: 1, pending wills: 1" in said and "Not included" not in said
    with Broker(CONF + "durable.shards = 3") as b:
        assert "messages of shared groups: 10, delayed messages: 1, pending wills: 1" in ok(b, "data", "import", archive)
        assert "messages of shared groups: 0, delayed messages: 0, pending wills: 0" in ok(b, "data", "import", archive)
        b.kill9()
        b.start()
        check_pending_work(b, packet_ids)


def test_an_archive_carries_owners_qos_0_and_large_payloads_and_counts_the_rest(tmp_path):
    archive = str(tmp_path / "archive")
    with Broker(CONF) as b:
        come(b, "owned", username="anna").disconnect()
        subscribed(b, "reader", "t", 1)
        b.barrier()
        with come(b, "connected", will={"topic": "w", "qos": 1}) as c:
            c.publish("t", b"at 0", 0)
            c.publish("$delayed/60/t", LARGE, 1)
            c.publish("nobody", b"unreleased", 2, finish=False)
            b.barrier()
            exported = ok(b, "data", "export", archive)
    with Broker(CONF) as b:
        for said in (exported, ok(b, "data", "import", archive)):
            assert "Not included: 1 wills of connected clients" in said and "Not included: 1 receipts of QoS 2" in said
        for username, code in (("bert", 0x87), ("anna", 0)):
            with Client(b.port()) as c:
                assert c.connect("owned", clean=False, properties=KEPT, username=username).code == code
        b.advance_clock(61)
        b.barrier()
        send(b, "t", [b"marker"])
        with come(b, "reader", present=True) as c:
            assert messages_until_marker(c) == [b"at 0", LARGE]


def test_a_long_backlog_is_exported_with_each_message_once(tmp_path):
    archive = str(tmp_path / "archive")
    with Broker() as b:
        subscribed(b, "reader", "t", 1)
        assert Api(b).login().post("/publish/bulk", [{"topic": "t", "payload": str(n), "qos": 1} for n in range(1100)]).status == 200
        ok(b, "data", "export", archive)
    with Broker() as b:
        ok(b, "data", "import", archive)
        with come(b, "reader", present=True) as c:
            assert [int(c.message().payload) for _ in range(1100)] == list(range(1100))


def test_sessions_that_are_read_together_keep_their_own_filters_and_messages(tmp_path):
    """Each is more than what is read ahead in one respect."""
    filters = {f"c{n}": [f"c{n}"] for n in range(50)} | {"wide": [f"wide/{n}" for n in range(400)]}
    sent = {topic: [topic.encode()] for topics in filters.values() for topic in topics}
    sent |= {"c1": [LARGE, b"behind"], "c2": [b"before", LARGE], "c3": [b"%1000d" % n for n in range(100)], "c4": []}
    with Broker("durable.shards = 1") as b:
        for name, topics in filters.items():
            with come(b, name) as c:
                c.send_bytes(subscribe(1, [(topic, 1) for topic in topics], 5))
                assert set(c.wait_for(SUBACK).codes) == {1}
                c.disconnect()
        with come(b, "writer", properties=()) as c:
            assert set(publish_all(c, [(topic, payload) for topic in sent for payload in sent[topic]])) == {0}
        ok(b, "data", "export", tmp_path / "archive")
    lines = [json.loads(line) for line in (tmp_path / "archive").open()]
    assert ({line["session"]["clientid"]: sorted(s["topic"] for s in line["session"]["subscriptions"]) for line in lines if "session" in line} ==
            {name: sorted(topics) for name, topics in filters.items()})
    exported, shared = {topic: [] for topic in sent}, {}
    for message in (line["message"] for line in lines if "message" in line):
        assert message["topic"] in filters[message["clientid"]]
        payload = shared[message["same_payload"]] if "same_payload" in message else message["payload"]
        shared[message.get("payload_id")] = payload
        exported[message["topic"]].append(base64.b64decode(payload))
    assert exported == sent


@pytest.mark.slow
@pytest.mark.feature
def test_a_will_that_falls_due_during_an_export_is_in_it(tmp_path):
    """Retained messages are exported before sessions. The wills fall due while the export is between the two."""
    def topics_in(archive):
        return {item["topic"] for line in archive.open() if '"topic":"gone/' in line for item in json.loads(line).values()}

    def leave_wills():
        while not stops.wait(0.02):
            topic = f"gone/{len(left)}"
            will = {"topic": topic, "payload": "x", "qos": 1, "retain": True, "properties": [("will_delay_interval", 1)]}
            come(b, topic, will=will).disconnect(0x04)
            left.append(topic)

    left, stops, exports = [], threading.Event(), {}
    with Broker() as b, ThreadPoolExecutor() as pool:
        for n in range(20):
            subscribed(b, f"reader{n}", "bulk", 1)
        assert Api(b).login().post("/publish/bulk", [{"topic": "bulk", "payload": "x", "qos": 1}] * 900).status == 200
        devices = pool.submit(leave_wills)
        try:
            while len(left) < 100 and not devices.done():
                archive = tmp_path / str(len(exports))
                exports[archive] = set(left)
                b.barrier()
                ok(b, "data", "export", archive)
        finally:
            stops.set()
        devices.result()
    for archive, promised in exports.items():
        assert promised - topics_in(archive) == set()


@pytest.mark.slow
@pytest.mark.feature
def test_a_delayed_message_that_falls_due_during_an_export_is_in_it(tmp_path):
    """Messages fall due once a second, and exports follow each other without a pause."""
    def publish_until_stopped(c):
        while not stops.wait(0.02):
            assert c.publish("$delayed/1/t", str(len(acknowledged)), 1).code < 0x80
            acknowledged.append(str(len(acknowledged)).encode())

    def payloads_for(reader, archive):
        items = [item for line in archive.open() if '"topic":"t"' in line for kind, item in json.loads(line).items() if kind in ("message", "delayed")]
        return {base64.b64decode(item["payload"]) for item in items if item.get("clientid", reader) == reader}

    acknowledged, stops, exports, readers = [], threading.Event(), {}, [f"reader{n}" for n in range(20)]
    with Broker() as b, come(b, "plc", keepalive=0) as plc, ThreadPoolExecutor() as pool:
        for name in readers:
            with come(b, name) as reader:
                for topic in ("t", "bulk"):
                    reader.subscribe(topic, 1)
        assert Api(b).login().post("/publish/bulk", [{"topic": "bulk", "payload": "x", "qos": 1}] * 900).status == 200
        publisher = pool.submit(publish_until_stopped, plc)
        try:
            while len(acknowledged) < 200 and not publisher.done():
                archive = tmp_path / str(len(exports))
                exports[archive] = set(acknowledged)
                ok(b, "data", "export", archive)
        finally:
            stops.set()
        publisher.result()
    for archive, promised in exports.items():
        for reader in readers[::5]:
            assert promised - payloads_for(reader, archive) == set()
