"""Lists, lookups, exports and bursts see a whole table, a page of limited bytes at a time."""
import base64
import json
import random

import pytest

from support.emqx import archives
from support.mqtt.mqtt_raw import SUBACK, Client, subscribe
from support.nodes.api import Api, quoted
from support.nodes.broker import SECURE, Broker
from support.nodes.cluster import Cluster
from support.nodes.ctl import ctl
from support.nodes.data_path import DataPath, action
from support.nodes.login import metrics
from support.overload.site import DURABLE, publish_all
from support.servers.targets import HttpSink
from support.waiting import eventually

DELAYED = "/mqtt/delayed/messages"
NOISE = random.Random(1).randbytes(900_000)


def connected(node, name, **how):
    client = Client(node.port(), timeout=120)
    assert client.connect(name, keepalive=0, **how).code == 0
    return client


def send(node, messages):
    with connected(node, "publisher") as client:
        assert max(publish_all(client, messages)) < 0x80


def test_a_delayed_message_behind_ten_thousand_others_is_counted_found_and_cancelled():
    with DataPath() as b:
        send(b, [("$delayed/3600/plant/l1/other", b"")] * 10_100 + [(f"$delayed/7200/plant/l1/{name}", b"go") for name in ("start", "stop")])
        assert b.api.get(DELAYED, limit=1).json["meta"]["count"] == 10_102
        start, stop = b.api.get(DELAYED, page=102).json["data"]
        assert base64.b64decode(b.api.get(f"{DELAYED}/{stop['node']}/{stop['msgid']}").json["payload"]) == b"go"
        assert b.api.delete(f"{DELAYED}/{quoted(start['topic'])}").status == 204
        assert b.api.delete(f"{DELAYED}/{quoted('plant/l1/other')}").status == 204
        assert [row["msgid"] for row in b.api.get(DELAYED).json["data"]] == [stop["msgid"]]
        assert [b.api.delete(f"{DELAYED}/{stop['node']}/{stop['msgid']}").status for _ in range(2)] == [204, 404]


def test_large_delayed_messages_are_listed_by_time_read_and_exported_whole():
    payloads = [b"%d" % i + NOISE * (i % 3) for i in range(6)]
    with DataPath("mqtt.max_packet_size = 4MB") as b:
        send(b, [(f"$delayed/{3600 * (i + 1)}/line{i % 4}/t", payloads[i]) for i in reversed(range(6))])
        rows = b.api.get(DELAYED).json["data"]
        assert [base64.b64decode(b.api.get(f"{DELAYED}/{row['node']}/{row['msgid']}").json["payload"]) for row in rows] == payloads
        file = b.api.get(f"/data/files/{b.api.post('/data/export', {}).json['filename']}").bytes
        assert [base64.b64decode(line["delayed"]["payload"]) for line in map(json.loads, file.splitlines()) if "delayed" in line] == payloads


def test_a_burst_of_delayed_messages_does_not_overflow_the_queue_of_a_subscriber():
    with DataPath() as b, connected(b, "reader") as reader:
        reader.subscribe("plant/l1/t", 1)
        send(b, (("$delayed/1/plant/l1/t", b"%d" % i) for i in range(2000)))
        eventually(lambda: b.api.get(DELAYED, limit=1).json["meta"]["count"] == 0)
        assert sorted(int(reader.message().payload) for _ in range(2000)) == list(range(2000))


@pytest.mark.slow
def test_a_download_passes_between_nodes_in_pieces():
    with Cluster(3) as nodes:
        (nodes[1].data_dir / "backup").mkdir(exist_ok=True)
        (nodes[1].data_dir / "backup" / "a large.jsonl").write_bytes(NOISE * 11)
        api = Api(nodes[0]).login()
        assert api.get("/data/files/a%20large.jsonl").bytes == NOISE * 11
        assert api.get("/data/files/a%20large.jsonl", from_byte=5, bytes=5_000_000).bytes == (NOISE * 11)[5:5_000_005]


def test_large_dead_letters_are_listed_in_pages_and_each_is_retried_once():
    payloads = [b"%02d" % i * 200_000 for i in range(14)]
    with HttpSink() as target, DataPath(action("http", "plant", f'url = "http://127.0.0.1:{target.port}"', 'body = "${payload}"', select="payload")) as b:
        target.status = lambda _: 400
        send(b, (("plant/t", payload) for payload in payloads))
        eventually(lambda: b.metric("http:plant", "failed_records") == 14)
        first = b.api.get("/actions/http:plant/failed").json
        rest = b.api.get("/actions/http:plant/failed", after=first["data"][-1]["id"]).json
        assert first["truncated"] and "truncated" not in rest
        assert sorted(row["record"]["payload"].encode() for row in first["data"] + rest["data"]) == payloads
        target.status = lambda _: 200
        assert b.api.post("/actions/http:plant/failed/retry").json == {"count": 14}
        assert b.drained("http:plant") == [] and set(target.taken) == set(payloads)


def test_the_queue_of_a_client_with_many_filters_is_listed_in_pages_of_limited_bytes():
    topics = [f"camera/{i:02d}" for i in range(50)]
    with DataPath() as b:
        with connected(b, "historian", **DURABLE) as historian:
            for topic in topics:
                historian.subscribe(topic, 1)
            historian.disconnect()
        send(b, ((topic, NOISE[:400_000]) for topic in topics))
        first = b.api.get("/clients/historian/mqueue_messages", payload="none").json
        rest = b.api.get("/clients/historian/mqueue_messages", payload="none", position=first["meta"]["position"]).json
        assert rest["data"] and rest["meta"]["position"] == "end_of_data"
        assert sorted(row["topic"] for row in first["data"] + rest["data"]) == topics


def test_the_pages_of_a_queue_fit_together_when_its_session_has_left_memory():
    topics = [f"camera/{i:02d}" for i in range(50)]
    with Broker(SECURE + "mqtt.max_inflight = 1") as b:
        def listed():
            return [row["topic"] for row in Api(b).login().get("/clients/historian/mqueue_messages").json["data"] if row["topic"] in topics]

        with connected(b, "historian", **DURABLE) as historian:
            for topic in ["window", *topics]:
                historian.subscribe(topic, 1)
            send(b, [("window", b"x")])
            historian.message(acknowledge=False)
            send(b, ((topic, b"x") for topic in topics))
            from_memory = listed()
        b.restart()
        assert listed() == from_memory and sorted(from_memory) == topics


def test_a_page_of_a_stream_ends_by_bytes():
    with DataPath("streams.enable = true") as b:
        assert b.api.post("/streams", {"name": "s", "topic_filter": "plant/t", "is_lastvalue": False}).status == 200
        send(b, [("plant/t", NOISE[:65_536])] * 130)
        page = b.api.get("/stream/s/messages", limit=1000).json
        assert page["truncated"] and len(page["data"]) == 128


def test_retained_messages_of_an_emqx_archive_may_span_its_pieces(tmp_path):
    payloads = {f"part/{i}": NOISE[i:i + 300_000] for i in range(9)}
    path = archives.write(tmp_path / "export.tar.gz", emqx_retainer_message=[archives.retained(t.encode(), p) for t, p in payloads.items()])
    with Broker() as b, connected(b, "reader") as reader:
        assert ctl(b, "data", "import", path).returncode == 0
        reader.subscribe("part/#", 1)
        assert {m.topic: m.payload for m in (reader.message() for _ in payloads)} == payloads


LONG_NAMES = [f"{n:02d}".ljust(60_000, "x") for n in range(40)]    # 2.4 MB; the smallest page has 2 MiB


def subscribe_to_long_names(client):
    for name in LONG_NAMES:
        client.send_bytes(subscribe(client.next_id(), [(name, 1)], 5))
        assert client.wait_for(SUBACK).codes == [1]


def read_pages(api, path, field, limit):
    pages = range(1, len(LONG_NAMES) // limit + 1)
    query = {"topic": "+"} if "retainer" in path else {}    # without $SYS
    return sorted(row[field] for page in pages for row in api.get(path, limit=limit, page=page, **query).json["data"])


@pytest.mark.slow
@pytest.mark.feature
def test_a_numbered_page_that_does_not_fit_is_refused_and_smaller_pages_have_every_row():
    lists = {"/subscriptions": "topic", "/topics": "topic", "/mqtt/retainer/messages": "topic", DELAYED: "topic", "/banned": "reason",
             "/lookup_tables/t/rows": "v"}
    with DataPath("memory_guard.limit = 1000MB\nretainer.backend { storage_type = disc, ram_copies = false }") as b:
        send(b, ((f"$delayed/3600/{name}", b"") for name in LONG_NAMES))
        with connected(b, "historian", **DURABLE) as historian:
            assert max(publish_all(historian, ((name, b"1") for name in LONG_NAMES), retain=True)) < 0x80
            subscribe_to_long_names(historian)
            historian.disconnect()
        for name in LONG_NAMES:
            assert b.api.post("/banned", {"as": "clientid", "who": name[:2], "reason": name}).status == 200
        assert b.api.put("/lookup_tables/t", {"key": "id", "rows": [{"id": name[:2], "v": name} for name in LONG_NAMES]}).status < 300
        b.barrier()
        for path, field in lists.items():
            assert read_pages(b.api, path, field, 40) == LONG_NAMES, path

        b.change("1000MB", "16MB")
        eventually(lambda: b.api.get("/banned").status == 400)
        for path, field in lists.items():
            refusal = b.api.get(path)
            assert refusal.status == 400 and "ask for fewer rows" in refusal.json["message"], path
            assert read_pages(b.api, path, field, 20) == LONG_NAMES, path
        assert "/subscriptions?clientid=" in b.api.get("/clients/historian/subscriptions").json["message"]


def test_a_page_with_a_cursor_ends_by_bytes():
    with DataPath("memory_guard.limit = 1000MB") as b:
        for name in LONG_NAMES:
            with connected(b, name[:2], username=name, **DURABLE) as client:
                client.disconnect()
        b.stop()
        b.write_conf(b.conf_file.read_text().replace("1000MB", "16MB"))
        b.start()
        api = Api(b).login()
        pages = [api.get("/clients_v2").json]
        while pages[-1]["meta"]["hasnext"]:
            pages.append(api.get("/clients_v2", cursor=pages[-1]["meta"]["cursor"]).json)
        assert len(pages) > 1 and sorted(row["username"] for page in pages for row in page["data"]) == LONG_NAMES


@pytest.mark.slow
@pytest.mark.feature
def test_a_page_passes_between_nodes_in_portions():
    with Cluster(2) as nodes, connected(nodes[1], "historian") as historian:
        subscribe_to_long_names(historian)
        assert read_pages(Api(nodes[0]).login(), "/subscriptions", "topic", 40) == LONG_NAMES


@pytest.mark.controls
def test_wills_that_are_due_together_do_not_wait_for_further_ticks():
    count = 300    # nine rounds
    with DataPath("durable.shards = 1") as b:
        for n in range(count):
            will = {"topic": f"wills/{n}", "payload": NOISE[:64_000], "qos": 1, "properties": [("will_delay_interval", 3600)]}
            connected(b, f"device{n}", will=will, **DURABLE).close()
        b.barrier()
        b.restart()
        with connected(b, "reader") as reader:
            reader.subscribe("wills/#", 1)
            b.advance_clock(3700)
            b.barrier()
            send(b, [("wills/end", b"")])
            assert sorted(iter(lambda: reader.message().topic, "wills/end")) == sorted(f"wills/{n}" for n in range(count))


@pytest.mark.slow
@pytest.mark.bulk
@pytest.mark.controls
def test_sessions_that_expire_together_do_not_wait_for_further_ticks():
    count = 4100    # five rounds
    with DataPath("durable.shards = 1") as b:
        for n in range(count):
            connected(b, f"device{n}", **DURABLE).close()
        b.barrier()
        b.restart()
        b.advance_clock(90_000)
        b.barrier()
        assert metrics(b)["session.terminated"] == count
