"""A stream is read by topic, key and time range: in REST, ctl and the dashboard (docs/process/streams.md)."""
import base64
import csv
import io
import json
import re
import subprocess
import time

import pytest

from support.nodes.api import Api
from support.nodes.broker import ROOT, Broker
from support.nodes.cluster import Cluster
from support.nodes.ctl import ctl
from support.nodes.federation_peers import client, send_all
from support.nodes.login import metrics

CONF = "streams.enable = true\n"
SECOND_LEVEL = "nth(2, tokens(message.topic, '/'))"


@pytest.fixture
def broker():
    with Broker(CONF) as b:
        yield b


def create(node, name, is_lastvalue=False):
    api = Api(node).login()
    fields = {"name": name, "topic_filter": f"{name}/#", "is_lastvalue": is_lastvalue, "key_expression": SECOND_LEVEL}
    assert api.post("/streams", fields).status == 200
    return api


def send(node, messages):
    with client(node, "") as c:
        assert all(code < 0x80 for code in send_all(c, list(messages)))


def send_numbers(node, name, numbers):
    send(node, ((f"{name}/{n % 7}/t", str(n)) for n in numbers))


def pages(apis, name, **query):
    """Each page is asked of the next node."""
    for turn in range(1000):
        answer = apis[turn % len(apis)].get(f"/stream/{name}/messages", **query)
        assert answer.status == 200, answer.text
        yield answer.json
        if not answer.json["meta"]["hasnext"]:
            return
        query["cursor"] = answer.json["meta"]["cursor"]
    pytest.fail("the pages do not end")


def numbers(apis, name, **query):
    return [int(base64.b64decode(m["payload"])) for page in pages(apis, name, **query) for m in page["data"]]


def time_after(api, name):
    """A millisecond after all stored messages, and before any later one."""
    after_ms = max(m["ts"] for page in pages([api], name, limit=1000) for m in page["data"]) // 1000 + 1
    time.sleep(max(0, after_ms / 1000 + 0.03 - time.time()))
    return after_ms


def test_a_query_selects_by_topic_key_and_time_across_shards_and_a_restart():
    with Broker(CONF) as b:
        api = create(b, "s")
        send_numbers(b, "s", range(100))
        start = time_after(api, "s")
        send_numbers(b, "s", range(100, 200))
        end = time_after(api, "s")
        send_numbers(b, "s", range(200, 300))
        cursor = api.get("/stream/s/messages", limit=250).json["meta"]["cursor"]
        for _ in range(2):
            assert numbers([api], "s", start=start, end=end, limit=13) == list(range(100, 200))
            assert numbers([api], "s", start=start, end=end, key="3", limit=4) == list(range(101, 200, 7))
            assert numbers([api], "s", end=start, topic="s/3/+") == list(range(3, 100, 7))
            assert numbers([api], "s", topic="s/3/t", key="4") == numbers([api], "s", start=end, end=end) == []
            assert numbers([api], "s", cursor=cursor) == list(range(250, 300))
            b.restart()
            api = Api(b).login()


def test_a_short_page_reads_little_from_disk_and_a_subscriber_after_it_misses_nothing(broker):
    create(broker, "s")
    send(broker, (("s/a/t", str(n)) for n in range(300)))
    broker.restart()    # the messages are on disk only
    api = Api(broker).login()
    assert len(api.get("/stream/s/messages", limit=1).json["data"]) == 1
    assert 0 < metrics(broker)["durable.read"] <= 32
    with client(broker, "reader", "$stream/s@earliest") as reader:    # it begins with the query's cached read
        for n in range(300):
            assert int(reader.message().payload) == n
    assert numbers([api], "s", limit=1000) == numbers([api], "s", limit=96) == list(range(300))


def test_a_last_value_stream_is_paged_past_replaced_messages(broker):
    api = create(broker, "last", True)
    send_numbers(broker, "last", range(700))
    assert numbers([api], "last", limit=2) == list(range(693, 700))


def test_a_search_reads_only_its_range_and_a_long_one_continues_on_the_next_page(broker):
    api = create(broker, "long")
    send(broker, [("long/first", "1")])
    after_first = time_after(api, "long")
    send(broker, [("long/other", "0" * 900_000)] * 40)
    before_last = time_after(api, "long")
    send(broker, [("long/last", "2")])
    shapes = lambda **query: [(len(page["data"]), "truncated" in page) for page in pages([api], "long", **query)]
    assert shapes(key="last") == [(0, True), (1, False)]
    assert shapes(key="last", start=before_last) == shapes(key="first", end=after_first) == [(1, False)]
    sizes = [len(base64.b64decode(api.get("/stream/long/messages", key="other", limit=1, whole_payloads=whole).json["data"][0]["payload"]))
             for whole in ("false", "true")]
    assert sizes == [65536, 900_000]
    assert ctl(broker, "streams", "read", "long", "--key", "last").stdout.split()[1:] == ["long/last", "2"]
    second = api.get("/stream/long/messages", limit=1).json["meta"]["cursor"]
    assert ctl(broker, "streams", "read", "long", "--key", "first", "--cursor", second).stdout.startswith("No messages.\nThe stream reaches back to")


def test_a_wrong_query_names_its_parameter(broker):
    api = create(broker, "wrong")
    create(broker, "other")
    send_numbers(broker, "other", range(2))
    foreign = api.get("/stream/other/messages", limit=1).json["meta"]["cursor"]
    for name, value in ("topic", "a/#/b"), ("end", "noon"), ("end", "1"), ("cursor", "x"), ("cursor", foreign), ("limit", 10001):
        answer = api.get("/stream/wrong/messages", start=2, **{name: value})
        assert answer.status == 400 and answer.json["message"].startswith(f"{name}: "), answer.text


def test_ctl_prints_a_line_for_each_message_and_says_how_to_read_on(broker):
    create(broker, "c")
    send(broker, [("c/a&b", "one\n\x1b[2J"), ("c/x", "no"), ("c/a&b", b"\xff"), ("c/a&b", "")])
    words = ("streams", "read", "c", "--topic", "c/+", "--key", "a&b", "--start", "2020-01-01T00:00:00+01:00", "--limit", "2")
    *lines, more = ctl(broker, *words).stdout.splitlines()
    assert [line.split(" ", 1)[1] for line in lines] == ["c/a&b one??[2J", "c/a&b base64:/w=="]
    assert ctl(broker, *words, *more.split()[-2:]).stdout.split(" ", 1)[1] == "c/a&b \n"
    assert ctl(broker, "streams", "read", "c", "--end", "1").stdout.startswith("No messages.\nThe stream reaches back to")
    refused = ctl(broker, "streams", "read", "c", "--key")
    assert refused.returncode == 1 and "each with a value" in refused.stdout + refused.stderr


@pytest.mark.slow
def test_every_node_gives_all_acknowledged_messages_also_after_a_kill():
    with Cluster(3, CONF + "durable.shards = 4", timeout_scale=1) as nodes:
        create(nodes[0], "s")
        apis = [Api(node).login() for node in nodes]
        for n in range(30):
            send_numbers(nodes[n % 3], "s", [n])
            assert sorted(numbers([apis[(n + 1) % 3]], "s")) == list(range(n + 1))
        assert sorted(numbers(apis, "s", limit=4)) == list(range(30))
        nodes[0].kill9()
        send_numbers(nodes[1], "s", range(30, 60))
        assert numbers(apis[1:], "s", key="2", limit=2) == list(range(2, 60, 7))
        nodes[1].kill9()
        alone = apis[2].get("/stream/s/messages")
        assert alone.status == 503 and "no quorum" in alone.json["message"], alone.text


@pytest.mark.bulk
def test_the_dashboard_plots_a_curve_and_downloads_it_with_text_as_text(broker):
    create(broker, "curves")
    part = {"torque": [1.5, None, -3], "peak": 3, "note": '=1+1,"x"', "<i>n</i>": 1, "id": 2 ** 63 + 1, "steps": [{"a": 7}], "pad": "p" * 70000}
    send(broker, [("curves/4711", json.dumps(part)), ("curves/4712", '{"torque": [8, 9], "peak": 9}'),
                  ("curves/4713", '{"torque": [12.0047, 12.0034], "incomplete": ["late"]}'), ("curves/text", b"\xff")])
    seen = json.loads(subprocess.check_output(["node", ROOT / "tests/support/js/dashboard_stream_query.js", f"http://127.0.0.1:{broker.api_port()}/"],
                                              stdin=subprocess.DEVNULL, timeout=500))
    rows = list(csv.DictReader(io.StringIO(seen.pop("csv").removeprefix("\ufeff"))))
    assert re.fullmatch(r"curves/4713, key 4713, .*, incomplete: late", seen.pop("title"))
    assert (seen.pop("newest"), seen.pop("legend")) == ([12.0047, 12.0034], "payload.torque 12.0034peak 12.0047")
    assert seen == {"errors": [], "chosen": [8, 9], "peaks": [3, 9], "curve": [1.5, None, -3], "dots": [2, 0, 2], "rows": ["curves/4711"], "markup": 0,
                    "kept": "payload.peak", "choices": ["payload.torque", "payload.steps.a", "payload.peak", "payload.<i>n</i>", "payload.id"]}
    assert [(r["key"], r["position"], r["payload.torque"], r["payload.steps.a"]) for r in rows] == [
        ("4711", "1", "1.5", "7"), ("4711", "2", "", ""), ("4711", "3", "-3", "")]
    assert (rows[2]["payload.note"], rows[2]["payload.id"], rows[2]["payload.pad"]) == ("'" + part["note"], str(part["id"]), part["pad"])
