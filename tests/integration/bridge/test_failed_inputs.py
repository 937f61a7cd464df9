"""A rule that fails keeps its input as a dead letter, which the corrected rule can take again."""
import json

import pytest

from support.faults.volume import small_volume
from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok
from support.nodes.data_path import DataPath, rule
from support.servers.targets import HttpServer
from support.waiting import eventually


def http_action(server, name):
    return (f'connectors.http.{name} {{ url = "{server.url}" }}\n'
            f'actions.http.{name} {{ connector = {name}, parameters {{ path = "/{name}", body = "${{.}}" }} }}\n')


def republishing(name, sql, *arguments):
    actions = ", ".join(f"{{ function = republish, args {{ qos = 1, {args} }} }}" for args in arguments)
    return f'rule_engine.rules.{name} {{ sql = """{sql} """, actions = [{actions}] }}\n'


def letters(api, name):
    return api.get(f"/actions/rule:{name}/failed").json["data"]


def retry(api, name, **query):
    return api.post(f"/actions/rule:{name}/failed/retry", **query)


def correct(api, name, sql):
    assert api.put(f"/rules/{name}", {"sql": sql}).status == 200


def counts(api, name):
    metrics = api.get(f"/rules/{name}/metrics").json["metrics"]
    return metrics["dead_letters"], metrics["dead_letters.dropped"]


def bodies(server, path):
    return [json.loads(request[3]) for request in server.requests if request[1] == path]


def subscriber(b, topic):
    client = Client(b.port())
    assert client.connect("reader").code == 0
    client.subscribe(topic, qos=1)
    return client


@pytest.mark.parametrize("wrong, right", [("payload.t * 1.8", "bin2hexstr(payload)"),
                                          ("first(jq('.t - 32', payload))", "first(jq('.', json_encode(bin2hexstr(payload))))")],
                         ids=["on the worker", "on a thread"])
def test_acknowledged_inputs_survive_a_kill_and_reach_only_the_corrected_rule(wrong, right):
    bad = [b'{"t": "n/a"}', b'{"t": 1', b'{"t": "\xb0C"}\0']
    with HttpServer() as server:
        conf = http_action(server, "a") + http_action(server, "b") + rule("other", 'SELECT topic FROM "oven/#"', "http:b")
        with DataPath(conf) as b:
            assert b.api.post("/rules", {"id": "f", "sql": f'SELECT {wrong} AS v FROM "oven/#"', "actions": ["http:a"]}).status == 201
            b.publish("plc", *((f"oven/{n}", payload) for n, payload in enumerate(bad)))
            b.drained("http:b")
            b.kill9()
            b.start()
            kept = letters(b.api, "f")
            assert [(row["record"]["input"]["topic"], row["attempts"]) for row in kept] == [(f"oven/{n}", 1) for n in range(3)]
            eventually(lambda: "action_dead_letters/rule:f" in b.alarms())
            assert b.api.get("/orphaned_queues").json["data"] == []

            answer = retry(b.api, "f", id=kept[0]["id"])
            assert answer.status == 409 and "0 succeeded, 1 failed again" in answer.json["message"]
            assert retry(b.api, "f", id=kept[0]["id"]).json == {"count": 0}
            again = letters(b.api, "f")[-1]
            assert (again["attempts"], again["first_at"], again["record"]) == (2, kept[0]["first_at"], kept[0]["record"])

            correct(b.api, "f", f'SELECT {right} AS v, clientid FROM "oven/#"')
            assert retry(b.api, "f").json == {"count": 3}
            assert b.drained("http:a") == [] and counts(b.api, "f") == (0, 0)
            assert bodies(server, "/a") == [{"v": bad[n].hex().upper(), "clientid": "plc"} for n in (1, 2, 0)]
            assert b.api.get("/rules/other/metrics").json["metrics"]["matched"] == 0
            eventually(lambda: "action_dead_letters/rule:f" not in b.alarms())


def test_a_retry_runs_only_the_action_that_failed_and_feeds_later_rules():
    conf = (republishing("f", 'SELECT payload FROM "in"', 'topic = "out/raw", payload = "${payload}"',
                         'topic = "out/json", payload = "${.}", retain = true') +
            republishing("later", 'SELECT payload FROM "out/json"', 'topic = "out/later", payload = "seen"'))
    with DataPath("rule_engine.sql_dialect = standard\n" + conf) as b, subscriber(b, "out/#") as reader:
        b.publish("plc", ("in", b"\xb0C"))
        assert reader.message().topic == "out/raw"
        assert [row["record"]["action"] for row in letters(b.api, "f")] == [2]
        b.write_conf(b.conf_file.read_text().replace('payload FROM "in"', 'base64_encode(payload) AS payload FROM "in"'))
        ok(b, "conf", "reload")
        assert json.loads(ok(b, "actions", "dead-letters", "rule:f"))["data"][0]["record"]["input"]["topic"] == "in"
        eventually(lambda: "`ctl actions retry rule:f`" in b.api.get("/alarms").text)
        assert json.loads(ok(b, "actions", "retry", "rule:f")) == {"count": 1}
        b.publish("plc", ("out/end", "end"))
        got = sorted((m.topic, m.payload) for m in (reader.message() for _ in range(3)))
        assert got == [("out/end", b"end"), ("out/json", b'{"payload":"sEM="}'), ("out/later", b"seen")]
        assert b.api.get("/mqtt/retainer/message/out%2Fjson").status == 404    # it may be older than the retained value


def test_letters_stay_while_the_rule_cannot_take_them_and_outlive_the_rule():
    with DataPath() as b, subscriber(b, "out") as reader:
        action = {"function": "republish", "args": {"topic": "out", "payload": "${topic}", "qos": 1}}
        assert b.api.post("/rules", {"id": "f", "sql": 'SELECT payload.t AS t FROM "a", "b"', "actions": [action]}).status == 201
        b.publish("plc", ("a", "{"), ("b", "{"), ("b", b"{" * 1_000_000))
        assert counts(b.api, "f") == (2, 1)    # one does not fit into an entry of the log

        correct(b.api, "f", 'SELECT count(*) AS n FROM "a" GROUP BY TumblingWindow(second, 2)')
        answer = retry(b.api, "f")
        assert answer.status == 409 and "window" in answer.json["message"]
        assert b.api.put("/rules/f", {"sql": 'SELECT topic FROM "b"', "enable": False}).status == 200
        assert "disabled" in retry(b.api, "f").json["message"]
        assert "leaves 2 dead letters" in b.api.delete("/rules/f", dry_run="true").text

        assert b.api.put("/rules/f", {"enable": True}).status == 200
        assert retry(b.api, "f").json == {"count": 1, "skipped": 1}
        assert reader.message().payload == b"b"    # the rule no longer selects the other topic
        assert "1 skipped" in retry(b.api, "f").json["message"]
        assert b.api.delete("/rules/f").status == 204
        b.restart()
        assert len(letters(b.api, "f")) == 1 and "does not exist" in retry(b.api, "f").json["message"]
        assert b.api.post("/rules", {"id": "f", "sql": 'SELECT topic FROM "a"', "actions": []}).status == 201
        assert retry(b.api, "f").json == {"count": 1} and letters(b.api, "f") == []
        assert b.api.delete("/rules/f").status == 204 and b.api.get("/actions/rule:f/failed").status == 404


def test_a_retry_passes_pages_of_skipped_letters_and_repeats_a_whole_foreach():
    with DataPath() as b, subscriber(b, "out") as reader:
        action = {"function": "republish", "args": {"topic": "out", "payload": "${r}", "qos": 1}}
        assert b.api.post("/rules", {"id": "f", "sql": 'FOREACH payload.a AS e DO 10 div e AS r FROM "a", "b"', "actions": [action]}).status == 201
        b.publish("plc", *[("a", "{")] * 120, ("b", "{"), ("b", '{"a": [1, 0, 2]}'))
        correct(b.api, "f", 'FOREACH payload.a AS e DO e AS r FROM "b"')
        assert retry(b.api, "f").json == {"count": 1, "failed": 1, "skipped": 120}
        assert [reader.message().payload for _ in range(5)] == [b"10", b"5", b"1", b"0", b"2"]
        assert json.loads(ok(b, "actions", "delete-dead-letters", "rule:f")) == {"count": 121}


def test_a_rule_that_always_fails_refuses_nobody_and_keeps_to_a_tenth_of_the_volume():
    mib, size, total = 256, 100_000, 400
    conf = rule("all", 'SELECT payload.t AS t FROM "flood/#"') + rule("rare", 'SELECT payload.t AS t FROM "rare"')
    with small_volume(mib) as volume, DataPath(conf, disk=volume) as b:
        b.publish("plc", ("rare", "{"), *((f"flood/{n}", b"{" * size) for n in range(total)), ("rare", "{"))
        eventually(lambda: sum(counts(b.api, "all")) == total and counts(b.api, "all")[0] * size < mib * 2**20 // 10 * 7 // 8)
        assert counts(b.api, "all")[0] > 0 and counts(b.api, "rare") == (2, 0)
        assert letters(b.api, "all")[0]["record"]["input"]["topic"] != "flood/0"
        eventually(lambda: "action_dropping/rule:all" in b.alarms())
        assert not [name for name in b.alarms() if name.startswith("disk")]


def test_any_node_lists_and_retries_the_letters_of_all():
    with HttpServer() as server, Cluster(3, http_action(server, "a")) as nodes:
        api = Api(nodes[0]).login()
        assert api.post("/rules", {"id": "f", "sql": 'SELECT payload.t AS v FROM "in"', "actions": ["http:a"]}).status == 201
        for n in (1, 2):
            with Client(nodes[n].port()) as c:
                assert c.connect("plc").code == 0 and c.publish("in", f"bad {n}", qos=1).code < 0x80
        assert len({row["node"] for row in letters(api, "f")}) == 2 and counts(api, "f") == (2, 0)
        assert "2 failed again" in retry(api, "f").json["message"]
        assert api.delete("/rules/f").status == 204 and len(letters(api, "f")) == 2
        assert api.post("/rules", {"id": "f", "sql": 'SELECT payload AS v FROM "in"', "actions": ["http:a"]}).status == 201
        assert retry(api, "f").json == {"count": 2} and letters(api, "f") == []
        eventually(lambda: {body["v"] for body in bodies(server, "/a")} == {"bad 1", "bad 2"})
