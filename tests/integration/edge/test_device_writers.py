"""Rules, API keys, dashboard users and ctl as the writers of a device."""
import json
import os
import subprocess
from contextlib import contextmanager

import pytest

from support.nodes.api import Api, basic
from support.nodes.broker import ROOT, Broker
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok, refused
from support.nodes.devices import USERS, Watcher, command, login
from support.nodes.edge import Edge, mqtt
from support.nodes.federation_peers import Site, accepting, client
from support.servers.authority import Authority
from support.servers.modbus import Relay, mbpoll, tcp_server
from support.waiting import eventually

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("device_writers")]

ARTICLE, FORCE, DEPTH, VALID, BIG = range(5)
RECIPES = {"key": "article", "rows": [{"article": 7, "force": 120, "depth": 35}, {"article": 8, "force": 150, "depth": 900},
                                      {"article": 9, "force": 90, "depth": 20}, {"article": 10, "force": 90}]}
RECIPE_7, RECIPE_9 = ([(VALID, 0), (FORCE, force), (DEPTH, depth), (VALID, 1)] for force, depth in ((120, 35), (90, 20)))
LOAD = 'SELECT r.force AS force, r.depth AS depth FROM "plant/press/article" JOIN recipes AS r ON r.article = payload.value'
RECIPE = '[{ tag = valid, value = 0 }, { tag = force, value = "${force}" }, { tag = depth, value = "${depth}" }, { tag = valid, value = 1 }]'


class Plc:
    def __init__(self, relay):
        self.relay, self.taken = relay, 0

    def select(self, article):
        mbpoll(self.relay.target, ARTICLE, write=[article])

    def take_writes(self):
        """Address and value of the writes since the last call."""
        writes = self.relay.writes()[self.taken:]
        self.taken += len(writes)
        return [(request.address, request.count) for request in writes]


@pytest.fixture(scope="module")
def port():
    with tcp_server([0] * 8) as port:
        yield port


@pytest.fixture
def plc(port):
    mbpoll(port, 0, write=[0] * 8)
    with Relay(port) as relay:
        yield Plc(relay)


def device(plc, *writers):
    return f"""devices.press {{
      driver = modbus, topic = "plant/press", tcp = "127.0.0.1:{plc.relay.port}", timeout = 30s, period = 50ms, writers = {json.dumps(writers)}
      tags.article {{ address = {ARTICLE}, heartbeat = 200ms }}
      tags.force {{ address = {FORCE}, writable = true, max = 200 }}
      tags.depth {{ address = {DEPTH}, writable = true, max = 50 }}
      tags.valid {{ address = {VALID}, writable = true }}
      tags.big {{ address = {BIG}, type = u64, writable = true }}
    }}\n"""


def rule(name, sql, writes='[{ tag = force, value = "${force}" }]', expiry="1m"):
    return f'rule_engine.rules.{name} {{ sql = """{sql} """, actions = [{{ function = command, device = press, writes = {writes}, expiry = {expiry} }}] }}\n'


def online(broker):
    api = Api(broker).login()
    eventually(lambda: api.get("/devices/press").json.get("bad_tags") == 0 and all("value" in tag for tag in api.get("/devices/press").json["tags"]))
    return api


@contextmanager
def counted(api, name, outcome):
    """Waits until the block has caused one more success or failure of the rule's action."""
    def count():
        return api.get(f"/rules/{name}/metrics").json["metrics"][f"actions.{outcome}"]

    before = count()
    yield
    eventually(lambda: count() == before + 1)


def last_failure(api, name):
    def failures():
        return api.get(f"/rules/{name}/metrics").json["node_metrics"][0]["failures"]

    eventually(failures)
    return failures()[0]["reason"]


def alarm_of(api, name):
    return "".join(a["message"] for a in api.get("/alarms").json["data"] if a["name"] == f"rule_failing/{name}")


def kill_during_recipe(plc, broker):
    """The device takes the force of article 7, and the broker ends without the answer."""
    plc.relay.mutes = lambda request: request.function > 4 and request.address == FORCE
    plc.select(7)
    eventually(lambda: len(plc.relay.writes()) == plc.taken + 2)
    broker.kill9()


def await_heartbeat(broker, article):
    with login(broker, "watcher", "plant/press/article") as c:
        Watcher(c).until("plant/press/article", value=article, repeat=True)


def test_a_rule_writes_each_new_value_once_and_no_repeat(plc):
    with Broker(USERS + device(plc, "rule:recipe", "ctl:local") + rule("recipe", LOAD, RECIPE)) as b:
        api = online(b)
        assert api.put("/lookup_tables/recipes", RECIPES).status == 204
        for article, outcome, writes, reason in [(8, "failed", [], "out_of_range: depth: "), (10, "failed", [], "${depth} has no value"), (7, "success", RECIPE_7, "")]:
            with counted(api, "recipe", outcome):
                plc.select(article)
            assert plc.take_writes() == writes and last_failure(api, "recipe").startswith(reason)
            eventually(lambda reason=reason: reason in alarm_of(api, "recipe"))

        b.restart()
        api = online(b)
        await_heartbeat(b, 7)
        assert "result=ok" in ok(b, "devices", "write", "press", "force=125") and plc.take_writes() == [(FORCE, 125)]

        plc.select(1)    # it has no recipe, so 7 is a new value again
        await_heartbeat(b, 1)
        ok(b, "devices", "write", "press", "force=126")
        b.stop()
        plc.select(7)
        b.start()
        eventually(lambda: len(plc.relay.writes()) == plc.taken + 5)
        assert plc.take_writes() == [(FORCE, 126), *RECIPE_7]


def test_a_recipe_that_a_crash_interrupts_raises_the_alarm(plc):
    with Broker(USERS + device(plc, "rule:recipe") + rule("recipe", LOAD, RECIPE)) as b:
        assert online(b).put("/lookup_tables/recipes", RECIPES).status == 204
        kill_during_recipe(plc, b)
        b.start()
        api = online(b)
        assert "unknown: the broker ended" in eventually(lambda: alarm_of(api, "recipe"))
        await_heartbeat(b, 7)
        assert plc.take_writes() == RECIPE_7[:2]


def test_a_recipe_that_a_failover_interrupts_raises_the_alarm(plc):
    conf = USERS + "durable.shards = 1, node.workers = 1\n" + device(plc, "rule:recipe") + rule("recipe", LOAD, RECIPE)
    with Cluster(3, conf, timeout_scale=1) as nodes:
        api = online(nodes[0])
        owner = nodes[int(api.get("/devices/press").json["node"][1]) - 1]
        assert Api(owner).login().put("/lookup_tables/recipes", RECIPES).status == 204
        other = next(node for node in nodes if node is not owner)
        api = Api(other).login()
        kill_during_recipe(plc, owner)
        await_heartbeat(other, 7)
        assert "unknown: the device's owner changed" in eventually(lambda: alarm_of(api, "recipe"))
        assert plc.take_writes() == RECIPE_7[:2]


def test_publishers_loops_and_old_messages(plc):
    rules = {"direct": 'SELECT payload.v AS force FROM "ask/direct", "ask/passed"', "slow": """SELECT first(jq('.v', payload)) AS force FROM "ask/slow" """,
             "stranger": 'SELECT 1 AS force FROM "ask/stranger"', "loop": 'SELECT payload.value + 1 AS force FROM "plant/press/force" WHERE payload.value >= 100',
             "history": 'SELECT lag(payload.value) OVER (PARTITION BY topic) AS force FROM "plant/press/article", "ask/history" WHERE payload.value = 5'}
    conf = USERS.replace("link:cloud", "rule:direct") + "node.workers = 2\n" + "".join(rule(name, sql) for name, sql in rules.items())
    conf += rule("answer", 'SELECT 1 AS force FROM "plant/press/cmd_resp"')
    conf += rule("late", 'SELECT 1 AS force FROM "ask/late"', expiry="0s")
    conf += 'rule_engine.rules.pass { sql = "SELECT payload FROM \\"ask/pass\\"", actions = [{ function = republish, args.topic = "ask/passed" }] }\n'
    with Broker(conf + device(plc, "scada", "rule:late", "rule:answer", *(f"rule:{name}" for name in rules if name != "stranger"))) as b:
        api = online(b)
        scada, guest, unproved = login(b, "scada"), login(b, "guest", username="guest"), mqtt(b.port("tcp:open"), "unproved", username="scada")
        for n, (topic, name) in enumerate([("direct", "direct"), ("pass", "direct"), ("slow", "slow")]):
            with counted(api, name, "success"):
                scada.publish(f"ask/{topic}", b'{"v":%d}' % n, 1)
            for stranger in guest, unproved:
                with counted(api, name, "failed"):
                    stranger.publish(f"ask/{topic}", b'{"v":50}', 1)
            assert plc.take_writes() == [(FORCE, n)] and last_failure(api, name).startswith("denied: ")
        audited = [r for r in api.get("/audit", limit=100).json["data"] if "command" in r][-2:]
        assert [(r["from"], r["source"], r["command"]["publisher"], r["command"]["result"]) for r in audited] == [
            ("rule", "rule:direct", "guest", "denied"), ("rule", "rule:direct", "scada", "ok")]

        with counted(api, "direct", "failed"):
            api.post("/publish", {"topic": "ask/direct", "payload": '{"v":50}'})
        for topic, how, reason in [("direct", {"dup": True}, "the client has sent the message again"), ("stranger", {}, "denied: "), ("late", {}, "expired: ")]:
            with counted(api, topic, "failed"):
                scada.publish(f"ask/{topic}", b'{"v":50}', 1, **how)
            assert last_failure(api, topic).startswith(reason)
        pretender = login(b, "pretender", "plant/press/cmd_resp", username="rule:direct")
        pretender.publish("plant/press/cmd", command("p", "force", 50), 1)
        assert Watcher(pretender).until("plant/press/cmd_resp", id="p")["result"] == "denied" and plc.take_writes() == []

        scada.publish("ask/history", b'{"value":33}', 1)
        assert "takes only the readings" in last_failure(api, "history")
        with counted(api, "history", "success"):
            plc.select(5)
        await_heartbeat(b, 5)
        assert plc.take_writes() == [(FORCE, 0)]

        mbpoll(plc.relay.target, FORCE, write=[100])
        eventually(lambda: any(a["name"] == "rule_failing/loop" and "a loop was stopped" in a["message"] for a in api.get("/alarms").json["data"]))
        assert plc.take_writes() == [(FORCE, 101)] and "not an answer" in last_failure(api, "answer")


def test_the_backlog_of_a_link_writes_nothing(plc, tmp_path):
    authority = Authority(tmp_path, "sites")
    conf = device(plc, "rule:ask", "link:cloud") + rule("ask", 'SELECT payload.v AS force FROM "plant/basel/ask"')
    with Broker(accepting(authority)) as cloud, Site(authority, "basel", cloud, 'down = [{ topic = "plant/basel/ask" }]', conf) as site:
        site.connect()
        site.cut()
        client(cloud, "mes").publish("plant/basel/ask", b'{"v":1}', 1)
        for broker in cloud, site.broker:
            broker.advance_clock(61)
        api = online(site.broker)
        site.connect()
        with counted(api, "ask", "success"):
            client(cloud, "mes").publish("plant/basel/ask", b'{"v":2}', 1)
        assert plc.take_writes() == [(FORCE, 2)] and last_failure(api, "ask").startswith("expired: ")


def test_rest_ctl_and_the_page_write_under_their_own_names(plc):
    with Broker(device(plc, "dashboard:admin", "api_key:mes", "ctl:local")) as b:
        api = online(b)
        keys = {name: api.post("/api_key", {"name": name}).json for name in ("mes", "admin")}
        mes, other = (Api(b, basic(key["api_key"], key["api_secret"])) for key in keys.values())
        for _ in range(2):
            assert mes.post("/devices/press/commands", {"id": "a", "tag": "force", "value": 5}).json == {"id": "a", "result": "ok"}
        assert other.post("/devices/press/commands", {"tag": "force", "value": 6}).json["result"] == "denied"
        assert mes.post("/devices/press/commands", {"tag": "force", "value": 6, "exp": 1}).json["result"] == "expired"
        assert mes.post("/devices/oven/commands", {"tag": "force", "value": 6}).status == 404
        assert "result=out_of_range, written=0, tag=depth" in refused(b, "devices", "write", "press", "force=7", "depth=-1")
        assert "the value is a text" in refused(b, "devices", "write", "press", "force=1,5")
        assert mes.post("/devices/press/commands", {}).json["reason"] == "a write needs a tag"
        assert "TAG=VALUE" in refused(b, "devices", "write", "press", "force=7", "depth")
        assert plc.take_writes() == [(FORCE, 5)]
        assert "result=ok" in ok(b, "devices", "write", "press", f"big={2**64 - 1}")
        assert mbpoll(plc.relay.target, BIG, "-t", "4:hex", "-c", 4) == ["0xFFFF"] * 4

        api.put("/lookup_tables/recipes", RECIPES)
        seen = json.loads(subprocess.check_output(["node", ROOT / "tests/support/js/dashboard_device_write.js", f"http://127.0.0.1:{b.api_port()}/",
                                                   os.environ.get("MAINSPRING_SCREENSHOTS", "")], stdin=subprocess.DEVNULL, timeout=500))
        assert seen["findings"] == [] and sorted(seen["compared"][1]) == ["depth 0 35", "force 5 120", "valid 0 0", "valid 0 1"]
        assert [text.split(":")[0] for text in seen["results"]] == ["out_of_range Confirmed", "ok Confirmed", "ok Confirmed"]
        assert mbpoll(plc.relay.target, FORCE, "-t", "4:hex", "-c", 7) == ["0x0078", "0x0023", "0x0001", "0xFFFF", "0xFFFF", "0xFFFF", "0xFFFE"]
        assert {(r["from"], r["source"]) for r in api.get("/audit", limit=100).json["data"] if "command" in r} == {
            ("rest_api", "api_key:mes"), ("rest_api", "api_key:admin"), ("cli", "ctl:local"), ("dashboard", "dashboard:admin")}


def test_a_gateway_with_nanomq_conf(plc):
    conf = device(plc, "rule:copy", "ctl:local") + rule("copy", 'SELECT payload.value AS force FROM "plant/press/article" WHERE payload.value > 0')
    plc.select(3)
    with Edge(f'listeners.tcp.bind = "127.0.0.1:0"\nlog {{ to = [console] }}\nmainspring {{ {conf} }}') as edge:
        eventually(plc.relay.writes)
        ok(edge, "devices", "write", "press", "depth=4")
        assert plc.take_writes() == [(FORCE, 3), (DEPTH, 4)]


def test_every_node_gets_the_result_and_a_failover_keeps_the_tuning(plc):
    conf = USERS + "durable.shards = 1, node.workers = 1\n" + device(plc, "rule:recipe", "rule:ask", "scada", "dashboard:admin")
    with Cluster(3, conf + rule("recipe", LOAD, RECIPE) + rule("ask", 'SELECT payload.v AS force FROM "ask"'), timeout_scale=1) as nodes:
        api = online(nodes[0])
        assert api.put("/lookup_tables/recipes", RECIPES).status == 204
        with counted(api, "recipe", "success"):
            plc.select(7)
        assert plc.take_writes() == RECIPE_7
        owner = nodes[int(api.get("/devices/press").json["node"][1]) - 1]
        other = next(node for node in nodes if node is not owner)
        api = Api(other).login()
        answer = api.post("/devices/press/commands", {"writes": [{"tag": "force", "value": 1}, {"tag": "depth", "value": 99}]}).json
        assert (answer["result"], answer["written"], answer["tag"]) == ("out_of_range", 0, "depth") and answer["reason"]
        with counted(api, "ask", "success"):
            login(other, "scada").publish("ask", b'{"v":125}', 1)

        owner.kill9()
        await_heartbeat(other, 7)
        assert api.post("/devices/press/commands", {"tag": "depth", "value": 36}).json["result"] == "ok"
        assert plc.take_writes() == [(FORCE, 125), (DEPTH, 36)]
        plc.select(9)
        eventually(lambda: len(plc.relay.writes()) == plc.taken + 4)
        assert plc.take_writes() == RECIPE_9
