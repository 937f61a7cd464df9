"""With the SQL of the secure profile, a value reaches its target as it was published, or the failure is reported."""
import json
from urllib.parse import parse_qs

import pytest

from support.mqtt.mqtt_raw import PUBACK, PUBREC, Client, Closed, publish
from support.nodes.api import Api
from support.nodes.broker import SECURE, Broker
from support.nodes.cluster import Cluster
from support.nodes.data_path import DataPath, action, one_batch, rule
from support.servers.targets import HttpServer
from support.waiting import eventually

STANDARD = "rule_engine.sql_dialect = standard\n"


@pytest.fixture
def server():
    with HttpServer() as started:
        yield started


def http(server, name, parameters, options=""):
    return action("http", name, f'url = "{server.url}/{name}"', parameters, options)


def bodies(server, name):
    return [body for _, path, _, body, _ in server.requests if path == f"/{name}"]


def republish(name, sql, args):
    return f'rule_engine.rules.{name} {{ sql = """{sql} """, actions = [{{ function = republish, args {{ {args} }} }}] }}\n'


@pytest.mark.parametrize("conf, alerts", [(SECURE, [93.5]), ("", [None, False, [1], 93.5]),
                                          (SECURE + "rule_engine.sql_dialect = emqx", [None, False, [1], 93.5])])
def test_the_profile_or_one_setting_chooses_the_dialect(conf, alerts):
    contexts = [{"topic": "t", "payload": json.dumps({"t": t})} for t in (None, False, [1], 21, 93.5)]
    with Broker(conf) as b:
        answer = Api(b).login().post("/rule_test", {"sql": 'SELECT payload.t AS t FROM "t" WHERE t > 80', "contexts": contexts})
    assert [result["t"] for result in answer.json] == alerts


def test_jq_fails_only_where_it_would_round_an_integer():
    payload = '{"serial":340434161094042557,"t":1e300,"n":9007199254740992,"note":"\\"340434161094042557"}'
    with Broker(STANDARD) as b:
        api = Api(b).login()

        def result(program):
            return api.post("/rule_test", {"sql": f"SELECT jq('{program}', payload) AS r FROM t", "context": {"topic": "t", "payload": payload}})

        assert result(".t, .n, .note").json == {"r": [1e300, 2**53, '"340434161094042557']}
        for program in (".serial", ".serial % 10", "select(.serial == 340434161094042558) | .t"):
            assert "jq would round, such as 340434161094042557" in result(program).text


def test_a_batch_of_wide_records_has_every_value(targets):
    pg, columns, count = targets["pgsql"], [f"t{i}" for i in range(150)], 300
    pg.server.query(f"DROP TABLE IF EXISTS wide; CREATE TABLE wide ({', '.join(f'{column} int' for column in columns)})")
    sql = f"INSERT INTO wide VALUES ({', '.join(f'${{payload.{column}}}' for column in columns)})"
    with DataPath(action("pgsql", "wide", pg.connector("wide", pg.server.port, False), f'sql = "{sql}"', one_batch(count))) as b:
        b.publish("d", *[("wide", dict.fromkeys(columns, 7))] * count)
        assert b.drained("pgsql:wide") == []
    assert pg.server.query(f"SELECT count(*) FROM wide WHERE {' + '.join(columns)} = 7 * 150") == [[str(count)]]


def test_placeholders_share_one_parse_of_the_payload():
    conf = (republish("tags", 'FOREACH payload.tags AS t FROM "tags"', 'topic = "o/${payload.line}/${t.n}", payload = "${t.n}"') +
            republish("wave", 'SELECT * FROM "wave"', 'topic = "o/wave", payload = "' + "${payload.line}" * 20 + '"'))
    with DataPath(conf) as b, Client(b.port()) as sub:
        sub.connect("sub")
        sub.subscribe("o/#")
        b.publish("d", ("tags", {"line": "a", "tags": [{"n": n, "v": 1.5} for n in range(500)]}), ("wave", {"line": "b", "m": [0] * 33000}))
        assert [sub.message().topic for _ in range(500)] == [f"o/a/{n}" for n in range(500)]
        assert sub.message().payload == b"b" * 20


def test_a_missing_value_is_null_and_binary_bytes_are_not_replaced(server):
    conf = (STANDARD + http(server, "json", r'body = "{\"t\": ${payload.t}}"') + http(server, "whole", "") +
            http(server, "raw", 'body = "${payload}"') + http(server, "blank", 'body = "[${payload.t}]"', "undefined_vars_as_null = true"))
    with DataPath(conf) as b:
        b.publish("d", ("json", {}), ("json", '{"t": 21'), ("json", {"t": 22}), ("whole", b"\xff"), ("whole", "text"), ("raw", b"\xff"),
                  ("blank", {}))
        reasons = {name: [letter["reason"] for letter in b.drained(f"http:{name}")] for name in ("json", "whole", "raw", "blank")}
    assert reasons == {"json": ["the payload is not JSON"], "raw": [], "blank": [],
                       "whole": ["a value is not UTF-8; encode it in the rule, for instance with base64_encode()"]}
    assert [json.loads(body) for body in bodies(server, "json")] == [{"t": None}, {"t": 22}]
    assert [(record["payload"], record["username"]) for record in map(json.loads, bodies(server, "whole"))] == [("text", None)]
    assert (bodies(server, "raw"), bodies(server, "blank")) == ([b"\xff"], [b'[""]'])


TEXT = 'Guard door "A" \\ ouverte\r\n\u00e9+&ok=true'
JSON_TEMPLATE = r'"{\"text\": \"${payload}\", \"qos\": ${qos}}"'
FORM = 'headers.Content-Type = "application/x-www-form-urlencoded; charset=utf-8", body = '


def test_text_stays_text_in_json_templates_and_forms(server, tmp_path):
    conf = (STANDARD + http(server, "json", f"body = {JSON_TEMPLATE}") + http(server, "form", FORM + '"part=${payload}&ok=false"') +
            http(server, "whole", FORM + '"${payload}"') + action("disk_log", "file", f'filepath = "{tmp_path}/log"', f"template = {JSON_TEMPLATE}") +
            republish("again", 'SELECT * FROM "again"', f"topic = out, payload = {JSON_TEMPLATE}"))
    with DataPath(conf) as b, Client(b.port()) as sub:
        sub.connect("sub")
        sub.subscribe("out")
        b.publish("d", ("json", b"\xff"), *((topic, TEXT) for topic in ("json", "form", "whole", "file", "again")))
        letter, = b.drained("http:json")
        assert "not UTF-8" in letter["reason"] and [b.drained(name) for name in ("http:form", "http:whole", "disk_log:file")] == [[]] * 3
        documents = [*bodies(server, "json"), sub.message().payload, b"".join(path.read_bytes() for path in tmp_path.glob("log*"))]
    assert [json.loads(document) for document in documents] == [{"text": TEXT, "qos": 1}] * 3
    assert [parse_qs(body.decode()) for body in bodies(server, "form")] == [{"part": [TEXT], "ok": ["false"]}]
    assert bodies(server, "whole") == [TEXT.encode()]


def test_text_outside_quotes_becomes_one_json_value(server):
    values = {"OFF": "OFF", '1, "x": 2': '1, "x": 2', "": "", "12\0": "12\0", "93.5\n": 93.5, '{"a": [1]}': {"a": [1]}}
    conf = STANDARD + http(server, "bare", r'body = "{\"value\": ${payload}, \"ok\": true}"') + http(server, "part", 'body = "[${payload}000]"')
    with DataPath(conf) as b:
        b.publish("d", *(("bare", text) for text in values), ("part", "1,2"), ("part", "7"))
        assert b.drained("http:bare") == []
        assert ["part of a number" in letter["reason"] for letter in b.drained("http:part")] == [True]
    assert [json.loads(body) for body in bodies(server, "bare")] == [{"value": value, "ok": True} for value in values.values()]
    assert bodies(server, "part") == [b"[7000]"]


def test_the_emqx_dialect_escapes_nothing(server):
    with DataPath(http(server, "json", f"body = {JSON_TEMPLATE}") + http(server, "form", FORM + '"part=${payload}"')) as b:
        b.publish("d", ("json", TEXT), ("form", TEXT))
        assert b.drained("http:json") == b.drained("http:form") == []
    assert bodies(server, "json") + bodies(server, "form") == [f'{{"text": "{TEXT}", "qos": 1}}'.encode(), f"part={TEXT}".encode()]


@pytest.mark.parametrize("dialect, results", [("standard", [(b'{"t":1}', 0), (b'{"t":1}', 1)]), ("emqx", [(b"undefined", 0)] * 2)])
def test_republish_keeps_the_qos_and_sends_the_result(dialect, results):
    conf = f"rule_engine.sql_dialect = {dialect}\n" + republish("r", 'SELECT payload.t AS t FROM "in"', "topic = out")
    with Broker(conf) as b, Client(b.port()) as sub, Client(b.port()) as c:
        sub.connect("sub")
        sub.subscribe("out", qos=2)
        c.connect("c")
        for qos in (0, 1):
            c.publish("in", '{"t": 1}', qos=qos)
        assert [(m.payload, m.qos) for m in (sub.message(), sub.message())] == results


BATCH = {"line": "a", "shift": "late", "tags": [{"n": n, "v": 1.5} for n in range(300)]}
ITEMS = 'FOREACH payload.tags AS t FROM "t"'


def waiting_action(server, settings, sql=ITEMS):
    return (f'connectors.http.c {{ url = "{server.url}/tags", enable = false }}\nactions.http.a {{ connector = c, {settings} }}\n' +
            rule("r", sql, "http:a"))


def let_send(b):
    b.change('/tags", enable = false', '/tags"')
    return b.drained("http:a")


@pytest.mark.parametrize("sql, qos", [(ITEMS, 1), (ITEMS, 2), ('FOREACH payload.tags AS i DO i.v AS v, payload, i AS t FROM "t"', 1),
                                      ("FOREACH jq('.tags[]', payload) AS t FROM \"t\"", 1)])
def test_records_share_the_payload_and_an_edited_template_finds_all_of_it(server, sql, qos):
    with DataPath(waiting_action(server, 'parameters.body = "${payload.line} ${t.n}"', sql)) as b, Client(b.port()) as c:
        c.connect("d", clean=False, properties=[("session_expiry_interval", 60)])
        assert c.publish("t", json.dumps(BATCH), qos=qos).code < 0x80
        assert b.metric("http:a", "queuing") == 300 and b.metric("http:a", "queuing_bytes") < 200 * 300
        b.change("payload.line", "payload.shift")
        b.restart()
        assert let_send(b) == []
    assert bodies(server, "tags") == [b"late %d" % n for n in range(300)]


@pytest.mark.parametrize("image_bytes", [5000, 1_500_000])
def test_whole_results_dead_letters_and_fallbacks_have_the_shared_payload(server, image_bytes):
    """The third result has a payload of its own."""
    sql = 'FOREACH payload.tags AS t DO t, CASE WHEN t = 2 THEN \'own\' ELSE payload END AS payload, qos FROM "t"'
    payload = json.dumps({"tags": list(range(8)), "image": "x" * image_bytes})
    wanted = [{"t": t, "payload": "own" if t == 2 else payload, "qos": 1} for t in range(8)]
    server.answer = lambda request: 400 if json.loads(request[3])["t"] == 5 else 200
    conf = (waiting_action(server, "fallback_actions = [{ kind = reference, type = http, name = spare }]", sql) +
            http(server, "spare", "") + "mqtt.max_packet_size = 2MB")
    with DataPath(conf) as b:
        b.publish("d", ("t", payload))
        assert b.metric("http:a", "queuing_bytes") < 3 * len(payload)
        assert let_send(b) == []
        letter, = eventually(lambda: b.drained("http:spare"))
    assert [json.loads(body) for body in bodies(server, "tags")] == wanted
    assert [json.loads(body) for body in bodies(server, "spare")] == [letter["record"]] == [wanted[5]]


def test_a_replicated_queue_shares_the_payload(server):
    with Cluster(3, waiting_action(server, 'parameters.body = "${payload.line} ${t.n}"') + "mqtt.max_packet_size = 2MB") as nodes, \
            Client(nodes[1].port(), timeout=60) as c:
        c.connect("d")
        for batch in (BATCH, {"line": "b", "tags": BATCH["tags"][:20], "image": "x" * 1_200_000}):
            assert c.publish("t", json.dumps(batch), qos=1).code < 0x80
        api = Api(nodes[0]).login()
        assert api.get("/actions/http:a/metrics").json["metrics"]["queuing_bytes"] < 3_000_000
        for node in nodes:
            node.change('/tags", enable = false', '/tags"')
        eventually(lambda: len(server.requests) >= 320)
    assert set(bodies(server, "tags")) == {b"%s %d" % (line, n) for line, count in ((b"a", 300), (b"b", 20)) for n in range(count)}


def test_all_results_of_one_message_have_one_timestamp():
    sql = 'FOREACH payload.tags AS t DO timestamp, strlen(sha256(payload)) AS work FROM "t"'
    with DataPath(republish("r", sql, 'topic = out, payload = "${timestamp}"')) as b, Client(b.port()) as sub:
        sub.connect("sub")
        sub.subscribe("out")
        b.publish("d", ("t", json.dumps({"tags": list(range(100)), "image": "x" * 100_000})))    # hashing it takes milliseconds
        assert len({sub.message().payload for _ in range(100)}) == 1


def test_a_foreach_republishes_the_payload_with_each_item():
    payload = json.dumps({"tags": list(range(100)), "image": "x" * 100_000})
    with DataPath(republish("r", ITEMS, 'topic = out, payload = "${t} ${payload}"')) as b, Client(b.port()) as sub:
        sub.connect("sub")
        sub.subscribe("out")
        b.publish("d", ("t", payload))
        assert [sub.message().payload.decode() for _ in range(100)] == [f"{t} {payload}" for t in range(100)]


def test_a_message_whose_results_exceed_the_memory_limit_is_refused(server):
    conf = (f'memory_guard.limit = 256MB\nconnectors.http.c {{ url = "{server.url}", enable = false }}\nactions.http.a.connector = c\n' +
            republish("whole", 'FOREACH payload.tags AS t FROM "whole"', "topic = out") + rule("queued", ITEMS, "http:a"))
    large = json.dumps({"tags": list(range(200)), "image": "x" * 500_000})
    with DataPath(conf) as b, Client(b.port()) as new, Client(b.port(), 4) as old, Client(b.port()) as viewer:
        for name, client in (("new", new), ("old", old), ("viewer", viewer)):
            client.connect(name)
        viewer.subscribe("#")
        assert new.publish("whole", large, qos=1).code == 0x97
        with pytest.raises(Closed):
            old.publish("whole", large, qos=1)
        assert "reason=records_too_large rule=whole" in eventually(lambda: "records_too_large" in b.log_text() and b.log_text())

        new.publish("whole", large)    # QoS 0 cannot be refused
        assert viewer.message().topic == "whole"
        assert "quarter of the memory limit" in eventually(lambda: b.alarms().get("rule_failing/whole"))

        b.publish("d", ("t", large))
        assert viewer.message().topic == "t" and b.metric("http:a", "queuing") == 200


def test_a_message_that_a_rule_with_state_cannot_keep_is_refused():
    sql = 'FOREACH payload.tags AS t DO lag(t) OVER (PARTITION BY topic LIMIT DURATION(minute, 5)) AS before, payload.image AS image FROM "t"'
    with DataPath(STANDARD + republish("r", sql, "topic = out")) as b, Client(b.port()) as c, Client(b.port()) as sub:
        c.connect("c")
        sub.connect("sub")
        sub.subscribe("out")
        codes = [c.publish("t", json.dumps({"tags": list(tags), "image": "x" * 200_000}), qos=1).code for tags in (range(200), (7, 8))]
        assert codes[0] == 0x97 and codes[1] < 0x80
        assert [json.loads(sub.message().payload)["before"] for _ in range(2)] == [None, 7]


@pytest.mark.parametrize("qos", [1, 2])
@pytest.mark.parametrize("limit", ["max_buffer_records = 10", "max_buffer_bytes = 9500B"])
def test_a_burst_does_not_overshoot_the_limit_of_a_queue(server, limit, qos):
    with DataPath(waiting_action(server, f"resource_opts.{limit}", 'SELECT payload FROM "t"')) as b, Client(b.port()) as c:
        c.connect("d", clean=False, properties=[("session_expiry_interval", 60)])
        c.send_bytes(*(publish("t", bytes(1000), qos, i + 1, 5) for i in range(30)))
        codes = [c.wait_for(PUBACK if qos == 1 else PUBREC).code for _ in range(30)]
        assert (codes.count(0x97), b.metric("http:a", "queuing")) == (20, 10)
