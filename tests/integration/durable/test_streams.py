"""Streams, queues and replay, on one node and on three (docs/process/streams.md)."""
import base64
import json
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from support.mqtt.mqtt_raw import DISCONNECT, PUBACK, PUBREC, PUBREL, PUBCOMP, SUBACK, Client, ack, publish, subscribe
from support.nodes.api import Api
from support.nodes.broker import Broker, binary
from support.nodes.cluster import Cluster
from support.nodes.login import metrics
from support.waiting import eventually

CONF = """
streams.enable = true
authorization { no_match = allow, recheck_sessions = true, sources = [{ type = built_in_database }] }
"""
KEPT = {"clean": False, "properties": [("session_expiry_interval", 600)]}
BY_PROPERTY = "message.headers.properties.User-Property.k"


class Site:
    """A node with its API, and clients that end with the test."""

    def __init__(self, node, stack):
        self.node, self.stack, self.api = node, stack, Api(node).login()

    def client(self, client_id="", version=5, listener="tcp:default", **how):
        c = self.stack.enter_context(Client(self.node.port(listener), version))
        assert c.connect(client_id, **how).code == 0
        return c

    def reader(self, topic_filter, offset=None, qos=1, client_id="", **how):
        c = self.client(client_id, **how)
        assert c.subscribe(topic_filter, qos, properties=[("user_property", ("stream-offset", offset))] if offset else ()).codes == [qos]
        return c

    def create(self, kind, name, topic_filter, is_lastvalue=False, **fields):
        answer = self.api.post(f"/{kind}s", {"name": name, "topic_filter": topic_filter, "is_lastvalue": is_lastvalue, **fields})
        assert answer.status == 200, answer.text
        return answer.json

    def figures(self, kind, name):
        return self.api.get(f"/{kind}/{name}/metrics").json

    def alarms(self):
        return {a["name"] for a in self.api.get("/alarms", activated="true").json["data"]}

    def ctl(self, *words):
        said = subprocess.run([binary(), "ctl", "--data", self.node.data_dir, *words], capture_output=True, text=True, timeout=60)
        assert said.returncode == 0, said
        return said.stdout


@pytest.fixture
def stack():
    with ExitStack() as s:
        yield s


@pytest.fixture(scope="module")
def shared():
    with Broker(CONF + 'listeners.tcp.tenant { bind = "127.0.0.1:0", mountpoint = "tenant/" }') as b:
        yield b


@pytest.fixture
def site(shared, stack):
    return Site(shared, stack)


def send(c, root, numbers, qos=1):
    """Pipelined, and to topics of several shards."""
    numbers = list(numbers)
    c.send_bytes(b"".join(publish(f"{root}/{n % 7}", str(n), qos, c.next_id() if qos else None, c.version) for n in numbers))
    for _ in numbers if qos else ():
        assert c.wait_for(PUBACK).code in (None, 0)


def take(c, count):
    return [int(c.message().payload) for _ in range(count)]


def pairs(m):
    return dict(m.all("user_property"))


def keyed(c, topic, key, payload):
    assert c.publish(topic, payload, 1, properties=[("user_property", ("k", key))]).code in (None, 0)


def test_a_stream_and_a_queue_keep_what_nobody_subscribed_to(site):
    site.create("stream", "whole", "whole/#")
    site.create("queue", "whole", "whole/#")
    send(site.client("plc"), "whole", range(20))
    reader = site.reader("$stream/whole", "earliest")
    first = reader.message()
    assert (first.topic, pairs(first)["key"]) == ("whole/0", "plc") and int(pairs(first)["ts"]) > 10 ** 15
    assert take(reader, 19) == list(range(1, 20))
    assert sorted(take(site.reader("$queue/whole"), 20)) == list(range(20))
    eventually(lambda: site.figures("queue", "whole")["messages"] == 0)


@pytest.mark.slow
def test_a_reader_begins_at_its_offset_with_any_protocol_version(site):
    site.create("stream", "times", "times/a/#")
    writer = site.client("w")
    send(writer, "times/a", range(10))
    stamps = [int(pairs(m)["ts"]) for m in map(lambda _, c=site.reader("$stream/times/times/a/#", "earliest"): c.message(), range(10))]
    assert stamps == sorted(set(stamps))
    latest, middle = site.reader("$stream/times"), site.reader("$stream/times", str(stamps[6] + 1))
    old = site.reader(f"$stream/times@{stamps[8]}", version=4)
    send(writer, "times/a", [10], qos=0)
    assert (take(latest, 1), take(middle, 4), take(old, 3)) == ([10], [7, 8, 9, 10], [8, 9, 10])
    assert latest.unsubscribe("$stream/times").codes == [0] and latest.unsubscribe("$stream/times").codes == [0x11]
    site.create("queue", "first", "first/#")    # with mq.enable = auto, $queue/ names queues only while one exists
    for wrong in ("$stream/times/other/#", "$stream/times@soon", "$stream/#", "$s/earliest"):
        assert latest.subscribe(wrong, 1).codes == [0x8F], wrong


@pytest.mark.slow
def test_subscriptions_create_last_value_collections_also_with_the_older_prefixes(site):
    site.create("queue", "on", "on")
    filters = ("$stream/auto/auto/#", "$s/earliest/auto/#", "$queue/auto/auto/#", "$q/auto/#")
    for f in filters:
        site.reader(f).disconnect()
    send(site.client("one"), "auto", range(30))    # its key moves from shard to shard
    send(site.client("two"), "auto", [100])
    for f in filters:
        assert sorted(take(site.reader(f, "earliest"), 2)) == [29, 100], f
    assert site.api.get("/message_streams/streams/auto%2F%23").json["name"] == "/auto/#"
    assert site.figures("stream", "auto")["messages"] == 2


@pytest.mark.slow
def test_a_durable_reader_passes_replaced_values_and_large_payloads(site):
    site.create("stream", "values", "values/a/#", True, key_expression=BY_PROPERTY)
    writer, large = site.client(), b"1" * 700_000
    keyed(writer, "values/a/x", "old", "1")
    keyed(writer, "values/a/x", "large", large + b"0")
    send(writer, "values/a", range(1500))    # all with the empty key
    keyed(writer, "values/a/x", "large", large)
    reader = site.reader("$stream/values", "earliest", client_id="values", **KEPT)
    assert [(pairs(m)["key"], m.payload) for m in (reader.message() for _ in range(3))] == [("old", b"1"), ("", b"1499"), ("large", large)]
    reader.disconnect()
    keyed(writer, "values/a/x", "old", "2")
    assert take(site.client("values", **KEPT), 1) == [2]


@pytest.mark.slow
def test_limits_and_retention_remove_the_oldest(site):
    site.create("stream", "short", "limits/a/#", limits={"max_shard_message_count": 5})
    site.create("queue", "short", "limits/a/#", limits={"max_shard_message_count": 5})
    site.create("stream", "brief", "limits/a/#", data_retention_period="1s")
    send(site.client(), "limits/a", range(20))
    assert take(site.reader("$stream/short", "earliest"), 5) == take(site.reader("$queue/short"), 5) == list(range(15, 20))
    assert site.figures("queue", "short")["dropped"] == 15 and "queue_dropping/short" in site.alarms()
    eventually(lambda: site.figures("stream", "brief")["messages"] == 0)


@pytest.mark.slow
def test_a_rejected_message_goes_to_another_consumer_and_then_to_the_dead_letters(site):
    site.create("queue", "jobs", "jobs/#", max_redeliveries=2, dispatch_strategy="round_robin", redispatch_interval="1ms")
    a, b, writer = site.reader("$queue/jobs"), site.reader("$queue/jobs", version=4), site.client()
    send(writer, "jobs/x", range(6), qos=0)
    assert (take(a, 3), take(b, 3)) == ([0, 2, 4], [1, 3, 5])
    send(writer, "jobs/x", [7])
    a.send_bytes(ack(PUBACK, a.message(False).packet_id, 0x80))
    assert b.message(False).payload == b"7"
    b.close()
    assert a.message(False).payload == b"7"
    a.close()    # the count outlives the last consumer
    eventually(lambda: (lambda f: (f["dead_letters"], f["messages"]))(site.figures("queue", "jobs")) == (1, 0))
    assert [base64.b64decode(m["payload"]) for m in site.api.get("/queue/jobs/dead_letters").json["data"]] == [b"7"]
    eventually(lambda: "queue_dead_letters/jobs" in site.alarms())
    assert "count=1" in site.ctl("mq", "retry", "jobs")
    assert take(site.reader("$queue/jobs"), 1) == [7] and site.figures("queue", "jobs")["dead_letters"] == 0


@pytest.mark.slow
@pytest.mark.parametrize("kind", ("stream", "queue"))
def test_a_subscription_goes_on_with_a_collection_that_is_created_again(site, kind):
    site.create(kind, "again", f"again/{kind}/#")
    reader, writer = site.reader(f"${kind}/again", client_id=f"again-{kind}", **KEPT), site.client()
    send(writer, f"again/{kind}", [1])
    assert take(reader, 1) == [1]
    assert site.api.delete(f"/{kind}/again").status == 204
    writer.publish(f"again/{kind}/x", "2", 1)
    site.create(kind, "again", f"again/{kind}/#")
    send(writer, f"again/{kind}", [3])
    assert take(reader, 1) == [3]


@pytest.mark.slow
def test_access_rules_judge_the_topics_of_the_collection(site):
    site.create("stream", "secret", "secret/#")
    site.create("queue", "secret", "secret/#")
    rules = [{"clientid": "guest", "rules": [{"permission": "deny", "action": "subscribe", "topic": "secret/#"}]}]
    assert site.api.post("/authorization/sources/built_in_database/rules/clients", rules).status == 204
    guest = site.client("guest")
    for f in ("$stream/secret", "$queue/secret", "$stream/new/secret/a", "$s/0/secret/#", "$q/secret/#", "$share/$queue.secret/secret/#"):
        assert guest.subscribe(f, 1).codes == [0x87], f
    assert site.api.get("/stream/new").status == 404


@pytest.mark.slow
@pytest.mark.parametrize("kind", ("stream", "queue"))
def test_a_mountpoint_confines_a_reader_and_withdrawn_access_ends_it(site, kind):
    site.create(kind, "outside", "outside/#")
    site.create(kind, "inside", f"tenant/{kind}/#")
    writer = site.client()
    send(writer, f"tenant/{kind}", [1])
    reader = site.reader(f"${kind}/inside", "earliest", client_id=f"tenant-{kind}", listener="tcp:tenant", **KEPT)
    assert reader.message().topic == f"{kind}/1"
    for wrong in (f"${kind}/outside", f"${kind}/outside/outside/#", f"${kind}/inside/tenant/{kind}/#"):
        assert reader.subscribe(wrong, 1).codes == [0x8F], wrong
    assert reader.subscribe("end", 1).codes == [1]
    reader.disconnect()
    rules = [{"clientid": f"tenant-{kind}", "rules": [{"permission": "deny", "action": "subscribe", "topic": f"{kind}/#"}]}]
    assert site.api.post("/authorization/sources/built_in_database/rules/clients", rules).status == 204
    send(writer, f"tenant/{kind}", [2])
    reader = site.client(f"tenant-{kind}", listener="tcp:tenant", **KEPT)
    site.node.barrier()
    writer.publish("tenant/end", "", 1)
    assert reader.message().topic == "end"
    assert reader.unsubscribe(f"${kind}/inside").codes == [0]


@pytest.mark.slow
def test_a_retried_dead_letter_does_not_replace_a_newer_value(site):
    site.create("queue", "orders", "orders/a/#", True, key_expression=BY_PROPERTY, max_redeliveries=0)
    consumer, writer = site.reader("$queue/orders"), site.client()
    for key, value in (("replaced", "1"), ("twice", "2"), ("twice", "3")):
        keyed(writer, "orders/a/x", key, value)
        consumer.send_bytes(ack(PUBACK, consumer.message(False).packet_id, 0x80))
        eventually(lambda: (lambda f: (f["dead_letters"], f["messages"]))(site.figures("queue", "orders")) == (int(value), 0))
    assert consumer.unsubscribe("$queue/orders").codes == [0]
    keyed(writer, "orders/a/x", "replaced", "4")
    assert site.api.post("/queue/orders/dead_letters/retry", {}).status == 200
    assert take(site.reader("$queue/orders"), 2) == [4, 3]


@pytest.mark.slow
def test_the_api_refuses_what_it_cannot_do(site):
    site.create("stream", "api", "api/#")
    for body, word in (({"name": "api"}, "exists"), ({"name": "-"}, "name"), ({"topic_filter": "a/#/b"}, "topic_filter"), ({"colour": 1}, "colour"),
                       ({"key_expression": "message.form"}, "message.form"), ({"data_retention_period": "soon"}, "data_retention_period"),
                       ({"is_lastvalue": False, "data_retention_period": "30d"}, "streams.regular_stream_retention_period"),
                       ({"topic_filter": "$stream/x"}, "topic_filter")):
        answer = site.api.post("/streams", {"name": "other", "topic_filter": "a", **body})
        assert answer.status == 400 and word in answer.text, answer.text
    assert site.api.put("/stream/api", {"is_lastvalue": True}).status == 400
    assert site.api.put("/stream/api", {"data_retention_period": "1h"}).json["data_retention_period"] == 3_600_000
    assert site.api.put("/streams/config", {"enable": False}).status == 400
    assert site.api.put("/streams/config", {"auto_create": {"regular": {}, "lastvalue": {}}}).status == 400
    assert site.api.put("/streams/config", site.api.get("/streams/config").json).status == 204


def add_rule(site, name, topics):
    action = {"function": "republish", "args": {"topic": f"out/{name}", "qos": 1, "payload": "${n} ${clientid}"}}
    rule = {"id": name, "sql": f'SELECT payload AS n, clientid FROM "{topics}"', "actions": [action]}
    assert site.api.post("/rules", rule).status == 201


@pytest.mark.slow
def test_a_replay_reaches_only_its_rule(site):
    site.create("stream", "past", "past/#")
    send(site.client("plc"), "past", range(700))
    add_rule(site, "fixed", "past/#")
    add_rule(site, "other", "past/#")
    watcher = site.reader("out/#")
    assert watcher.subscribe("past/#", 1).codes == [1]
    assert site.api.post("/stream/past/replays", {"rule": "none", "from": "earliest"}).status == 400
    started = json.loads(site.ctl("streams", "replay", "past", "fixed", "earliest", "--json"))
    assert [(m.topic, m.payload) for m in (watcher.message() for _ in range(700))] == [("out/fixed", b"%d plc" % n) for n in range(700)]
    eventually(lambda: site.api.get(f"/stream_replays/{started['id']}").json["status"] == "done")
    assert [site.api.get(f"/stream_replays/{started['id']}").json[k] for k in ("read", "matched", "total", "percent")] == [700, 700, 700, 100]
    site.client().publish("out/end", "", 1)
    assert watcher.message().topic == "out/end"


@pytest.mark.bulk
def test_the_dashboard_starts_a_replay_and_shows_its_progress(stack):
    site = Site(stack.enter_context(Broker(CONF)), stack)
    site.create("stream", "past", "past/#")
    send(site.client("plc"), "past", range(3))
    add_rule(site, "fixed", "past/#")
    script = Path(__file__).parents[2] / "support/js/dashboard_streams.js"
    seen = subprocess.check_output(["node", script, f"http://127.0.0.1:{site.node.api_port()}/", "past", "fixed"], stdin=subprocess.DEVNULL, timeout=500)
    assert json.loads(seen) == {"matched": "3", "errors": []}


@pytest.mark.slow
def test_queue_stays_a_shared_subscription_until_a_queue_exists(stack):
    site = Site(stack.enter_context(Broker()), stack)
    member = site.reader("$queue/f/tasks")
    site.client().publish("f/tasks", "1", 1)
    assert take(member, 1) == [1] and site.api.get("/streams").status == 503
    assert member.subscribe("$share/$queue.mine/#", 1).codes == [0x8F] and site.api.get("/queues").json["data"] == []
    site.create("queue", "f", "tasks")
    assert member.unsubscribe("$queue/f/tasks").codes == [0]


@pytest.mark.slow
def test_nothing_is_created_after_streams_are_turned_off(stack):
    site = Site(stack.enter_context(Broker(CONF)), stack)
    site.create("stream", "old", "t/#")
    site.node.change("streams.enable = true", "streams.enable = false")
    eventually(lambda: site.api.get("/streams/config").json["enable"] is False)
    assert site.api.post("/streams", {"name": "new", "topic_filter": "t/#"}).status == 503
    assert site.reader("$stream/old").subscribe("$stream/new/t/#", 1).codes == [0x8F]


@pytest.mark.slow
def test_at_the_disk_reserve_nothing_is_acknowledged_that_a_collection_misses(stack):
    room = "durable.disk_reserve = 1MB"
    site = Site(stack.enter_context(Broker(CONF + room)), stack)
    site.create("stream", "s", "s/#")
    site.create("queue", "q", "q/#")
    site.reader("$queue/q")
    site.reader("s/#")
    writer = site.client()
    site.node.change(room, "durable.disk_reserve = 1000000GB")
    eventually(lambda: writer.publish("probe", "x", 1, retain=True).code == 0x97)
    assert [writer.publish(topic, "1", 1).code for topic in ("s/x", "q/x")] == [0x97, 0x97]


@pytest.mark.slow
def test_the_quota_shortens_the_largest_stream(stack):
    site = Site(stack.enter_context(Broker(CONF + "durable.storage_quota = 1MB")), stack)
    site.create("stream", "large", "a/b")
    site.create("stream", "small", "c/#")
    writer = site.client()
    send(writer, "c", range(5))
    for _ in range(80):
        writer.publish("a/b", bytes(20_000), 1)
    eventually(lambda: site.figures("stream", "large")["bytes"] <= 1 << 20)
    left = site.figures("stream", "large")
    assert left["messages"] >= 30 and left["dropped"] == 80 - left["messages"] and "stream_truncated/large" in site.alarms()
    assert take(site.reader("$stream/small", "earliest"), 5) == list(range(5))


@pytest.mark.slow
def test_a_backup_has_messages_positions_and_dead_letters(stack, tmp_path):
    site = Site(stack.enter_context(Broker(CONF)), stack)
    site.create("stream", "s", "t/#")
    site.create("stream", "last", "t/#", True)
    site.create("queue", "q", "t/#", max_redeliveries=0)
    send(site.client("plc"), "t", [0])
    consumer, reader = site.reader("$queue/q"), site.reader("$stream/s", "earliest", client_id="r", **KEPT)
    consumer.send_bytes(ack(PUBACK, consumer.message(False).packet_id, 0x80))
    assert take(reader, 1) == [0] and consumer.unsubscribe("$queue/q").codes == [0]
    reader.disconnect()
    eventually(lambda: (lambda f: (f["dead_letters"], f["messages"]))(site.figures("queue", "q")) == (1, 0))
    send(site.client("plc"), "t", range(1, 20))
    site.ctl("data", "backup", str(tmp_path / "backup"))

    copy = Broker(CONF)
    subprocess.run([binary(), "restore", tmp_path / "backup", "--data", copy.data_dir], check=True, stdin=subprocess.DEVNULL, timeout=60)
    site = Site(stack.enter_context(copy), stack)
    assert take(site.client("r", **KEPT), 19) == sorted(take(site.reader("$queue/q"), 19)) == list(range(1, 20))
    assert take(site.reader("$stream/last", "earliest"), 1) == [19] and site.figures("queue", "q")["dead_letters"] == 1


@pytest.mark.slow
def test_positions_survive_a_kill_and_everything_an_export(stack):
    b = stack.enter_context(Broker(CONF))
    site = Site(b, stack)
    site.create("stream", "s", "t/#")
    site.create("queue", "q", "t/#")
    send(site.client("plc"), "t", range(50))
    site.client("exact").publish("t/x", "50", 2)
    reader = site.reader("$stream/s", "earliest", 2, "r", clean=False, properties=[("session_expiry_interval", 600), ("receive_maximum", 1)])
    assert take(reader, 50) == list(range(50))
    unreleased = reader.message(False)
    b.barrier()    # progress at QoS 1 is recorded once a second
    b.kill9()
    b.start()
    site = Site(b, stack)
    reader = site.client("r", **KEPT)
    again = reader.message(False)
    assert (again.packet_id, again.payload, pairs(again)) == (unreleased.packet_id, b"50", pairs(unreleased))
    reader.send_bytes(ack(PUBREC, again.packet_id))
    reader.send_bytes(ack(PUBCOMP, reader.wait_for(PUBREL).packet_id))
    send(site.client(), "t", [51])
    assert take(reader, 1) == [51]

    other = Site(stack.enter_context(Broker(CONF)), stack)
    archive = b.data_dir / "streams.jsonl"
    site.ctl("data", "export", str(archive))
    for _ in range(2):
        other.ctl("data", "import", str(archive))
    other = Site(other.node, stack)    # the import has replaced the dashboard's users
    assert other.api.get("/stream/s/messages").json == site.api.get("/stream/s/messages").json
    assert sorted(take(other.reader("$queue/q"), 52)) == list(range(52))


@pytest.mark.slow
def test_an_import_gives_retained_messages_neither_to_its_collections_nor_to_rules(stack):
    site = Site(stack.enter_context(Broker(CONF)), stack)
    site.create("stream", "s", "t/#")
    site.create("stream", "last", "t/#", True)
    site.create("queue", "q", "t/#")
    plc = site.client("plc")
    plc.publish("t/x", "1", 1, retain=True)
    plc.publish("t/x", "2", 1)
    archive = site.node.data_dir / "streams.jsonl"
    site.ctl("data", "export", str(archive))

    other = Site(stack.enter_context(Broker(CONF + 'rule_engine.rules.r.sql = """SELECT * FROM "t/#" """')), stack)
    for _ in range(2):
        other.ctl("data", "import", str(archive))
    other = Site(other.node, stack)
    assert [other.figures(*which)["messages"] for which in (("stream", "s"), ("queue", "q"))] == [2, 2]
    assert (take(other.reader("$stream/last", "earliest"), 1), take(other.reader("t/#"), 1)) == ([2], [1])
    assert other.api.get("/rules/r/metrics").json["metrics"]["matched"] == 0


@pytest.mark.slow
def test_readers_and_consumers_on_three_nodes_lose_nothing_to_a_kill(stack):
    cluster = stack.enter_context(Cluster(3, CONF + "durable.shards = 4", timeout_scale=1))
    one, two, three = (Site(node, stack) for node in cluster)
    one.create("stream", "s", "t/#")
    two.create("queue", "q", "t/#", max_redeliveries=0)
    three.create("stream", "last", "t/#", True)
    send(one.client("plc"), "t", range(40))
    reader = two.reader("$stream/s", "earliest", client_id="r", **KEPT)
    assert take(reader, 40) == list(range(40))
    assert take(three.reader("$stream/last", "earliest"), 1) == [39]
    reader.disconnect()
    consumer = three.reader("$queue/q")
    dead = consumer.message(False)
    consumer.send_bytes(ack(PUBACK, dead.packet_id, 0x83))
    got = set(take(consumer, 39))
    eventually(lambda: one.figures("queue", "q")["dead_letters"] == 1 and one.figures("queue", "q")["messages"] == 0)

    two.node.kill9()
    send(one.client("plc"), "t", range(40, 60))
    assert sorted(take(one.client("r", **KEPT), 20)) == list(range(40, 60))
    deadline = time.monotonic() + 60
    while len(got) < 59 and time.monotonic() < deadline:
        got.update(take(consumer, 1))
    assert got == set(range(60)) - {int(dead.payload)} and metrics(three.node)["mq.dead_letters"] == 1


@pytest.mark.parametrize("kind", ["stream", "queue"])
def test_a_subscription_creates_its_collection_in_the_secure_profile(kind):
    with Broker("profile = secure\nstreams.enable = true\nmq.enable = true") as b, Client(b.port()) as c:
        assert c.connect("worker").code == 0 and c.subscribe(f"${kind}/jobs/jobs/#", 1).codes == [1]
        assert c.publish("jobs/1", b"job", 1).code == 0
        assert c.message().payload == b"job"


def test_clients_that_subscribe_at_once_leave_the_operator_a_tenth_of_the_limit(stack):
    site = Site(stack.enter_context(Broker("mq { enable = true, max_queue_count = 20 }")), stack)
    clients = [site.client() for _ in range(30)]
    for names, granted in (["same"] * 30, 30), (range(30), 17):
        site.node.stand_still()
        for c, name in zip(clients, names):
            c.send_bytes(subscribe(1, [(f"$queue/{name}/jobs/{name}", 1)], 5))
        site.node.go_on()
        assert [c.expect(SUBACK).codes for c in clients].count([1]) == granted
    assert clients[0].subscribe("$queue/more/t", 1).codes == [0x97]
    for name in "a", "b":
        site.create("queue", name, name)
    assert site.api.post("/queues", {"name": "c", "topic_filter": "c"}).json["code"] == "MAX_QUEUE_COUNT_REACHED"


def test_clients_of_three_nodes_share_one_limit(stack):
    nodes = stack.enter_context(Cluster(3, "mq { enable = true, max_queue_count = 8 }\nstreams { enable = true, max_stream_count = 8 }"))
    sites = [Site(node, stack) for node in nodes]
    clients = [site.client() for site in sites * 6]

    def granted(kind, prefix):
        for node in nodes:
            node.barrier()
        for node in nodes:
            node.stand_still()
        for n, c in enumerate(clients):
            c.send_bytes(subscribe(1, [(f"${kind}/{prefix}{n}/jobs/{n}", 1)], 5))
        for node in nodes:
            node.go_on()
        return [f"{prefix}{n}" for n, c in enumerate(clients) if c.expect(SUBACK).codes == [1]]

    for kind in "queue", "stream":
        sites[0].create(kind, "first", "first")
        names = granted(kind, "a")
        assert len(names) == 6
        assert sites[0].api.delete(f"/{kind}/{names[0]}").status == 204
        assert len(granted(kind, "b")) == 1
        sites[0].create(kind, "last", "last")


def test_a_waiting_subscription_raises_an_alarm(stack):
    site = Site(stack.enter_context(Broker("mq { enable = true, auto_create.lastvalue = false }")), stack)
    site.reader("$queue/jobs/jobs/#", client_id="worker")
    site.node.hurry_until(lambda: "subscription_waiting" in site.alarms())
    assert "the queue jobs does not exist, but client worker" in site.api.get("/alarms", activated="true").text
    site.create("queue", "jobs", "jobs/#")
    site.node.hurry_until(lambda: "subscription_waiting" not in site.alarms())


@pytest.mark.parametrize("kind", ["stream", "queue"])
def test_a_subscription_waits_for_its_collection(stack, kind):
    site, name = Site(stack.enter_context(Broker(CONF)), stack), f"later_{kind}"
    site.create("queue", f"before_{name}", "first/#")
    rules = [{"clientid": f"denied_{kind}", "rules": [{"topic": f"{name}/#", "permission": "deny", "action": "subscribe"}]}]
    assert site.api.post("/authorization/sources/built_in_database/rules/clients", rules).status == 204
    denied, gone, reader = (site.reader(f"${kind}/{name}", client_id=f"{who}_{kind}") for who in ("denied", "gone", "reader"))
    assert gone.unsubscribe(f"${kind}/{name}").codes == [0]
    assert site.client("durable", **KEPT).subscribe(f"${kind}/{name}", 1).codes == [0x8F]
    site.create(kind, name, f"{name}/#")
    send(site.client(), f"{name}/x", range(20))
    assert take(reader, 20) == list(range(20))
    assert denied.expect(DISCONNECT).code == 0x87
    assert gone.subscribe("end", 0).codes == [0]
    gone.publish("end", "", 0)
    assert gone.message().topic == "end"


def test_each_connection_has_its_own_limit_of_waiting_subscriptions(stack):
    site = Site(stack.enter_context(Broker(CONF + "node.workers = 1")), stack)
    for _ in range(64):
        c = site.client()
        assert [c.subscribe(f"$stream/missing_{i}", 1).codes[0] for i in range(17)] == [1] * 16 + [0x97]
    eventually(lambda: "stream_not_found_and_waiting_limit_reached" in site.node.log_text())
    reader = site.reader("$stream/later")
    site.create("stream", "later", "t/#")
    send(site.client(), "t/x", [7])
    assert take(reader, 1) == [7]


def test_a_client_learns_nothing_of_names_that_it_may_not_use(stack):
    rules = '{allow, all, all, ["own/#", "$stream/named/#"]}. {deny, all}.'
    site = Site(stack.enter_context(Broker(
        "streams { enable = true, auto_create.lastvalue = false }, mq { enable = true, auto_create.lastvalue = false }\n"
        f"authorization.sources = [{{ type = file, rules = {json.dumps(rules)} }}]")), stack)
    for kind in "stream", "queue":
        site.create(kind, "there", "secret/#")
    passing, kept = site.client("passing"), site.client("kept", **KEPT)
    for kind in "stream", "queue":
        for c, topics, code in ((passing, "", 0x87), (passing, "/secret/#", 0x87), (passing, "/other", 0x87), (passing, "/own/#", 1),
                                (kept, "", 0x87), (kept, "/other", 0x87), (kept, "/own/#", 0x8F)):
            for topic in f"${kind}/there{topics}", f"${kind}/missing{topics}":
                explained = site.api.post("/authorization/explain", {"action": "subscribe", "topic": topic, "clientid": c.client_id}).json
                assert (c.subscribe(topic, 1).codes, explained["result"]) == ([code], "allow" if code == 1 else "deny"), topic
    by_name = site.reader("$stream/named", version=4)
    site.create("stream", "missing", "own/#")
    site.create("stream", "named", "own/#")
    send(site.client(), "own/x", [7])
    assert take(passing, 1) == take(by_name, 1) == [7]
