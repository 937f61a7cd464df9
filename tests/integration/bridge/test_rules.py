"""Rules: SQL over messages and events, and what becomes of the results."""
import json
import socket
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

from support.waiting import eventually
from support.nodes.ctl import ok
from support.mqtt import mqtt_raw
from support.nodes.api import Api
from support.nodes.broker import ROOT, Broker
from support.mqtt.mqtt_raw import Client
from support.servers.targets import HttpServer

REPUBLISH = "{ function = republish, args { topic = \"%s\", payload = \"%s\" } }"


def rule(name, sql, *actions):
    return f'rule_engine.rules.{name} {{ sql = \"\"\"{sql} \"\"\", actions = [{", ".join(actions)}] }}'


RULES = "\n".join([
    rule("hot", 'SELECT payload.t AS t, clientid, topic(2) AS dev FROM "plant/+/state" WHERE t > 30',
         REPUBLISH % ("alarm/${dev}", "${t} ${clientid} ${nothing}") + " { args.qos = 1 }"),
    rule("all", 'SELECT * FROM "full/#"',
         REPUBLISH % ("copy/${topic}", "${.}") + " { args.user_properties = \"${pub_props.User-Property}\" }"),
    rule("each", 'FOREACH payload.sensors AS s DO s.name AS n, s.v AS v INCASE s.v > 0 FROM "many"',
         REPUBLISH % ("one/${n}", "${v}")),
    rule("circle", 'SELECT * FROM "round/#"', REPUBLISH % ("round/again", "${payload}"), "{ function = console }"),
    rule("there", 'SELECT * FROM "ping"', REPUBLISH % ("pong", "")),
    rule("back", 'SELECT * FROM "pong"', REPUBLISH % ("ping", "")),
    rule("born", 'SELECT clientid, event, keepalive, proto_ver FROM "$events/client_connected", '
                 '"$events/client/connected" WHERE clientid = \'dev-1\'', REPUBLISH % ("events/${event}", "${.}")),
    rule("gone", 'SELECT * FROM "$events/client/disconnected"', REPUBLISH % ("events/gone/${clientid}", "${reason}")),
    rule("joined", 'SELECT * FROM "$events/session/subscribed"', REPUBLISH % ("events/joined", "${topic} ${qos}")),
    rule("broken", "SELECT nothing( FROM t"),
    rule("absent", 'SELECT * FROM "full/#"', '"http:elsewhere"'),
    rule("off", "this is never read") + " { enable = false }",
])


def started(conf=RULES, **how):
    return Broker(conf, **how)


def connected(b, client_id="", **how):
    c = Client(b.port())
    assert c.connect(client_id, **how).code == 0
    return c


def test_a_rule_selects_and_publishes_again():
    with started() as b, connected(b, "dev-7") as c, connected(b) as sub:
        sub.subscribe("alarm/#", qos=1)
        c.publish("plant/press/state", json.dumps({"t": 30}), qos=1)
        c.publish("plant/press/state", "no JSON", qos=1)    # fails, and disturbs nobody
        c.publish("plant/oven/state", json.dumps({"t": 31.5}), qos=1)
        m = sub.message()
        assert (m.topic, m.payload, m.qos) == ("alarm/oven", b"31.5 dev-7 undefined", 1)
        sub.expect_nothing()
        assert eventually(lambda: "rule_failed rule=hot reason=\"the payload is not JSON\"" in b.log_text())


def test_every_column_of_a_message():
    before = time.time()
    with started() as b, connected(b, "dev-7") as c, connected(b) as sub:
        sub.subscribe("copy/#")
        c.publish("full/x", "{\"a\":1}", qos=1, properties=[("user_property", ("k", "u")), ("user_property", ("k", "v")), ("content_type", "json")])
        m = sub.message()
        all_ = json.loads(m.payload)
        assert m.topic == "copy/full/x" and m.all("user_property") == [("k", "v")]
        assert (all_["clientid"], all_["payload"], all_["topic"], all_["qos"]) == ("dev-7", "{\"a\":1}", "full/x", 1)
        assert all_["flags"] == {"retain": False, "dup": False, "sys": False}
        assert all_["pub_props"]["Content-Type"] == "json"
        assert all_["pub_props"]["User-Property-Pairs"] == [{"key": "k", "value": "u"}, {"key": "k", "value": "v"}]
        assert all_["event"] == "message.publish" and all_["metadata"] == {"rule_id": "all"}
        assert before <= all_["timestamp"] / 1000 <= time.time() and len(all_["id"]) == 32
        assert all_["peerhost"] == "127.0.0.1" and all_["peername"].startswith("127.0.0.1:")
        api = Api(b).login()
        assert eventually(lambda: api.get("/rules/absent/metrics").json["metrics"]["actions.discarded"] == 1)


def test_foreach_publishes_one_message_for_each_item():
    with started() as b, connected(b) as c:
        c.subscribe("one/#")
        c.publish("many", json.dumps({"sensors": [{"name": "a", "v": 1}, {"name": "b", "v": 0}, {"name": "c", "v": 2}]}))
        assert [(m.topic, m.payload) for m in (c.message(), c.message())] == [("one/a", b"1"), ("one/c", b"2")]
        c.expect_nothing()


def test_rules_that_cause_themselves_stop():
    with started() as b, connected(b) as c:
        c.subscribe("round/#")
        c.publish("round/first", "x")
        got = sorted(c.message().topic for _ in range(2))
        assert got == ["round/again", "round/first"]
        c.subscribe("ping")
        c.subscribe("pong")
        c.publish("ping", "x")
        assert sorted(c.message().topic for _ in range(3)) == ["ping", "ping", "pong"]
        c.expect_nothing()


def test_events_of_clients_fire_once_under_both_names():
    with started() as b, connected(b) as sub:
        sub.subscribe("events/#")
        assert sub.message().payload == b"events/# 0"
        with connected(b, "dev-1", keepalive=77):
            m = sub.message()
            assert m.topic == "events/client.connected"
            assert json.loads(m.payload) == {"clientid": "dev-1", "event": "client.connected", "keepalive": 77, "proto_ver": 5}
        m = sub.message()
        assert m.topic == "events/gone/dev-1"
        sub.expect_nothing()


def test_rules_change_while_the_broker_runs():
    with started() as b, connected(b) as c:
        assert "rule_invalid rule=broken" in b.log_text() and "rule=off" not in b.log_text()
        c.subscribe("new/#")
        b.change("alarm/${dev}", "new/${dev}")
        assert eventually(lambda: b.log_text().count("rule_invalid rule=broken") == 2)

        def has_new_rules():    # those that are wrong are told before
            c.publish("plant/a/state", json.dumps({"t": 99}))
            return any(m.topic == "new/a" for m in c.drain())

        assert eventually(has_new_rules)


def test_rules_over_the_api():
    with started() as b, connected(b) as c:
        api = Api(b).login()
        rules = {r["id"]: r for r in api.get("/rules").json["data"]}
        assert rules["hot"]["from"] == ["plant/+/state"] and rules["absent"]["actions"] == ["http:elsewhere"]
        assert rules["absent"]["action_details"] == [{"type": "http", "name": "elsewhere", "status": "not_found"}]
        assert not rules["off"]["enable"] and api.get("/rules", enable="false").json["meta"]["count"] == 1
        assert api.get("/rules/none").status == 404
        assert api.post("/rules", {"id": "of-source", "sql": 'SELECT * FROM "$bridges/mqtt:press"', "actions": []}).status == 201

        def found(**query):
            return [r["id"] for r in api.get("/rules", **query).json["data"]]

        assert found(source="mqtt:press") == ["of-source"] and found(source="press") == []
        assert found(like_from="nt/+/st") == found(match_from="plant/#", like_id="hot") == ["hot"]
        assert found(match_from="plant/+", like_id="hot") == [] and found(action="http:elsewhere") == ["absent"]
        pages = [api.get("/rules", limit=2, page=n).json for n in range(1, 9)]
        assert sorted(r["id"] for page in pages for r in page["data"]) == sorted([*rules, "of-source"])
        assert all(page["meta"]["count"] == len(rules) + 1 for page in pages) and not pages[-1]["meta"]["hasnext"]
        for payload in ("{\"t\":31}", "{\"t\":1}", "none"):
            c.publish("plant/a/state", payload, qos=1)
        assert eventually(lambda: [api.get("/rules/hot/metrics").json["metrics"][k] for k in (
            "matched", "passed", "failed.no_result", "failed.exception", "actions.success")] == [3, 1, 1, 1, 1])
        node, = api.get("/rules/hot/metrics").json["node_metrics"]
        assert list(node) == ["node", "metrics", "failures", "drops", "mismatches"] and node["drops"] == []
        failure, = node["failures"]
        assert (failure["reason"], failure["count"]) == ("the payload is not JSON", 1)
        assert json.loads(failure["example"])["payload"] == "none" and failure["reason"] in ok(b, "rules", "show", "hot")

        def tried(sql, **context):
            return api.post("/rule_test", {"sql": sql, "context": context})

        assert tried("SELECT payload.a AS a FROM \"t\"", payload="{\"a\":5}").json == {"a": 5}
        assert tried("FOREACH payload AS i DO i + 1 AS n FROM \"t\"", payload="[1,2]").json == [{"n": 2}, {"n": 3}]
        assert (tried("SELECT * FROM \"t\" WHERE qos = 5").status, tried("SELECT * FROM \"t\" WHERE qos = 5").code) == (412, "NOT_MATCH")
        assert tried("SELECT (FROM \"t\"").status == 400

        schema = {"name": "reading", "type": "protobuf", "source": "message Reading { optional int32 t = 1; }", "description": ""}
        assert api.post("/schema_registry", schema).status == 201 and api.get("/schema_registry").json == [schema]
        sql = "SELECT schema_decode('reading', hexstr2bin('089601')) AS r FROM \"t\""
        assert tried(sql).json == {"r": {"t": 150}}
        wrong = api.put("/schema_registry/reading", {"type": "avro", "source": "no"})
        assert wrong.status == 400 and "it is not JSON" in wrong.text
        assert api.delete("/schema_registry/reading").status == 204 and tried(sql).status == 400


TOLD = {"$events/message_delivered": "clientid, from_clientid, topic, payload, qos", "$events/message/acked": "clientid, from_clientid, topic",
        "$events/message_dropped": "clientid, topic, reason", "$events/client_connack": "clientid, reason_code",
        "$events/client/ping": "clientid", "$events/client_check_authn_complete": "clientid, reason_code, is_superuser",
        "$events/auth/check_authz_complete": "clientid, topic, action, result"}


def test_events_that_are_told_while_something_else_happens():
    """What rules publish about deliveries is delivered, too, and does not come round again: neither from memory nor from the log,
    out of which "all" and "sub" have it."""
    rules = [rule(f"r{i}", f'SELECT event, {columns} FROM "{event}" WHERE clientid != \'all\' OR {"message" in event}',
                  REPUBLISH % ("told/${event}", "${.}")) for i, (event, columns) in enumerate(TOLD.items())]
    lasting = {"properties": [("session_expiry_interval", 60)]}
    with started("\n".join(rules)) as b, connected(b, "all", **lasting) as watcher:
        watcher.subscribe("told/#", qos=1)

        waiting = defaultdict(list)    # what is told of one event may overtake what is told of another

        def told(event):
            while not waiting[event]:
                m = watcher.message(timeout=30)
                waiting[m.topic[5:]].append({k: v for k, v in json.loads(m.payload).items() if k != "event"})
            return waiting[event].pop(0)

        with connected(b, "dev") as dev:
            assert told("client.check_authn_complete") == {"clientid": "dev", "reason_code": "success", "is_superuser": False}
            assert told("client.connack") == {"clientid": "dev", "reason_code": "success"}
            dev.publish("nobody/there", "x", qos=1)
            assert told("client.check_authz_complete") == {"clientid": "dev", "topic": "nobody/there", "action": "publish",
                                                           "result": "allow"}
            assert told("message.dropped") == {"clientid": "dev", "topic": "nobody/there", "reason": "no_subscribers"}
            dev.send_bytes(b"\xc0\x00")
            assert told("client.ping") == {"clientid": "dev"}
            with connected(b, "sub", **lasting) as sub:
                sub.subscribe("a/+", qos=1)
                dev.publish("a/b", "hello", qos=1)
                assert sub.message().payload == b"hello"
                assert told("message.delivered") == {"clientid": "sub", "from_clientid": "dev", "topic": "a/b", "payload": "hello", "qos": 1}
                assert told("message.acked") == {"clientid": "sub", "from_clientid": "dev", "topic": "a/b"}
                dev.publish("a/c", "again", qos=1)    # what was told meanwhile was delivered to "all", and nothing told of that
                assert told("message.delivered")["topic"] == "a/c"


# What EMQX has of each event, under its new and its old name, besides event, timestamp, node and metadata.
DELIVERY = "id from_clientid from_username clientid username payload peerhost peername topic qos flags pub_props publish_received_at"
CLIENT = "clientid username peername sockname proto_name proto_ver"
EVENTS = {
    "message.delivered": ("message/delivered", "message_delivered", DELIVERY),
    "message.acked": ("message/acked", "message_acked", DELIVERY + " puback_props"),
    "message.dropped": ("message/dropped", "message_dropped", "id reason clientid username payload peerhost peername topic qos flags pub_props "
                                                              "publish_received_at"),
    "delivery.dropped": ("message/delivery_dropped", "delivery_dropped", DELIVERY + " reason"),
    "client.connected": ("client/connected", "client_connected", CLIENT + " mountpoint keepalive clean_start receive_maximum expiry_interval is_bridge "
                                                                          "conn_props connected_at client_attrs"),
    "client.disconnected": ("client/disconnected", "client_disconnected", CLIENT + " reason disconn_props connected_at disconnected_at client_attrs"),
    "client.connack": ("client/connack", "client_connack", CLIENT + " reason_code clean_start keepalive expiry_interval connected_at conn_props"),
    "client.ping": ("client/ping", None, CLIENT + " clean_start keepalive expiry_interval conn_props"),
    "client.check_authn_complete": ("auth/check_authn_complete", "client_check_authn_complete",
                                    "clientid username peername reason_code is_anonymous is_superuser client_attrs"),
    "client.check_authz_complete": ("auth/check_authz_complete", "client_check_authz_complete",
                                    "clientid username peername peerhost topic action authz_source result client_attrs"),
    "session.subscribed": ("session/subscribed", "session_subscribed", "clientid username peerhost peername topic qos sub_props client_attrs"),
    "session.unsubscribed": ("session/unsubscribed", "session_unsubscribed", "clientid username peerhost peername topic qos unsub_props client_attrs"),
    "alarm.activated": ("sys/alarm_activated", "alarm_activated", "name details message activated_at"),
    "alarm.deactivated": ("sys/alarm_deactivated", "alarm_deactivated", "name details message activated_at deactivated_at"),
}
ALARM = "sysmon.os.sysmem_high_watermark = 0.01%"


def test_every_column_of_every_event():
    """Each event happens, and the rule that selects it by its old name keeps all of it."""
    rules = [rule(f"r{i}", f'SELECT * FROM "$events/{old or new}" WHERE clientid = \'dev\' OR activated_at > 0 OR reason = \'no_local\'',
                  REPUBLISH % ("cols/${event}", "${.}") + " { args.retain = true }") for i, (event, (new, old, _)) in enumerate(EVENTS.items())]
    with started("\n".join([ALARM, *rules])) as b:
        pair = [("user_property", ("k", "v"))]
        with connected(b, "dev", username="ada", keepalive=77, properties=[("receive_maximum", 5), *pair]) as c:
            c.subscribe("a/b", qos=1, properties=pair)
            c.publish("a/b", "hello", qos=1, properties=pair)
            m = c.message(acknowledge=False)
            c.send_bytes(mqtt_raw.ack(mqtt_raw.PUBACK, m.packet_id, 0, pair))
            c.publish("nobody/there", "x", qos=1)
            c.unsubscribe("a/b", properties=pair)
            assert c.is_open()
            c.disconnect(0, pair)
        found = {}
        with connected(b, "stored", properties=[("session_expiry_interval", 5)]) as c, connected(b, "watcher") as watcher:
            c.subscribe("a/b", qos=1, no_local=True)    # it gets its messages from the log
            c.publish("a/b", "own", qos=1)
            watcher.subscribe("cols/#")
            while len(found) < len(EVENTS):
                m = watcher.message(timeout=30)
                found[m.topic[5:]] = json.loads(m.payload)
                if m.topic == "cols/alarm.activated" and ALARM in b.conf_file.read_text():
                    b.change(ALARM, ALARM.replace("0.01%", "100%"))
        for event, (_, _, columns) in EVENTS.items():
            missing = {*columns.split(), "event", "timestamp", "node", "metadata"} - found[event].keys()
            assert not missing, (event, missing)
        props = {"User-Property": {"k": "v"}, "User-Property-Pairs": [{"key": "k", "value": "v"}]}
        assert found["message.acked"]["puback_props"] == found["session.subscribed"]["sub_props"] == found["session.unsubscribed"]["unsub_props"] == props
        assert found["client.disconnected"]["disconn_props"] == found["message.delivered"]["pub_props"] == props
        assert found["client.ping"]["conn_props"] == found["client.connected"]["conn_props"] == {"Receive-Maximum": 5, **props}
        values = {event: {k: found[event][k] for k in keys.split()} for event, keys in {
            "client.connected": "clientid username keepalive proto_ver expiry_interval is_bridge", "client.disconnected": "clientid reason",
            "session.subscribed": "topic qos username", "message.delivered": "clientid from_clientid from_username topic payload",
            "message.dropped": "topic reason clientid", "delivery.dropped": "payload reason",
            "client.check_authn_complete": "reason_code is_anonymous", "client.check_authz_complete": "authz_source result"}.items()}
        assert values == {
            "client.connected": {"clientid": "dev", "username": "ada", "keepalive": 77, "proto_ver": 5, "expiry_interval": 0, "is_bridge": False},
            "client.disconnected": {"clientid": "dev", "reason": "normal"},
            "session.subscribed": {"topic": "a/b", "qos": 1, "username": "ada"},
            "message.delivered": {"clientid": "dev", "from_clientid": "dev", "from_username": "ada", "topic": "a/b", "payload": "hello"},
            "message.dropped": {"topic": "nobody/there", "reason": "no_subscribers", "clientid": "dev"},
            "delivery.dropped": {"payload": "own", "reason": "no_local"},
            "client.check_authn_complete": {"reason_code": "success", "is_anonymous": False},
            "client.check_authz_complete": {"authz_source": "default", "result": "allow"}}


def test_rules_are_tried_and_traced():
    with started() as b, connected(b) as c:
        api = Api(b).login()
        events = {e["event"]: e for e in api.get("/rule_events").json}
        assert len(events) > 15 and "reason" in events["$events/client/disconnected"]["columns"]
        assert events["$events/message_publish"]["test_columns"]["clientid"][0] == "c_emqx"
        assert api.post("/trace", {"name": "hot", "type": "ruleid", "ruleid": "hot"}).status == 200
        c.subscribe("alarm/#")
        context = {"event_type": "message_publish", "topic": "plant/oven/state", "payload": "{\"t\":31}"}
        tried = api.post("/rules/hot/test", {"context": context})
        assert tried.json == {"t": 31, "clientid": "c_emqx", "dev": "oven"}
        assert api.post("/rules/hot/test", {"context": dict(context, topic="else")}).status == 412
        assert api.post("/rules/none/test", {"context": context}).status == 404
        c.expect_nothing()
        api.post("/rules/hot/test", {"context": context, "stop_action_after_template_rendering": False})
        assert c.message().payload == b"31 c_emqx undefined"
        assert eventually(lambda: "action_success" in api.get("/trace/hot/log").text and "sql_yielded_result" in api.get("/trace/hot/log").text)


def test_nobody_waits_for_a_program_of_jq_but_its_publisher():
    """Its connection is read meanwhile, others get their results, and those of one publisher come in order."""
    rules = [rule("long", "SELECT jq('def f: f; f', payload, 600000) AS r FROM \"long\"", REPUBLISH % ("out", "${r}")),
             rule("jq", "SELECT jq('[range(.)] | length', payload) AS r, payload FROM \"jq\"", REPUBLISH % ("out", "${r} ${payload}"))]
    with started("\n".join(rules)) as b, connected(b, "stuck") as stuck, connected(b, "dev") as c:
        stuck.send_bytes(mqtt_raw.publish("long", "1", 1, 7, 5))
        assert stuck.is_open() and not stuck.inbox    # a PINGRESP, and no PUBACK
        c.subscribe("out")
        sizes = [30000 - 3000 * i for i in range(10)]    # each is done sooner than the one before
        c.send_bytes(*(mqtt_raw.publish("jq", str(n), 1, i + 1, 5) for i, n in enumerate(sizes)))
        assert [c.wait_for(mqtt_raw.PUBLISH, 30).payload.decode() for _ in sizes] == [f"[{n}] {n}" for n in sizes]
        assert [c.wait_for(mqtt_raw.PUBACK, 30).packet_id for _ in sizes] == list(range(1, 11))
        assert stuck.is_open() and not stuck.inbox
        assert Api(b).login().get("/metrics").json[0]["rules.slow"] == 11


def test_schemas_of_a_registry():
    """As Confluent's answers: the schema is asked for once."""
    schema = json.dumps({"type": "record", "name": "r", "fields": [{"name": "t", "type": "int"}]})
    server = HttpServer()
    server.answer = lambda r: (200, json.dumps({"/subjects/s%2F1/versions": {"id": 7}, "/schemas/ids/7": {"schema": schema}}[r[1]]).encode())
    conf = (f'schema_registry.schemas.ours {{ type = avro, source = """{schema}""" }}\n'
            f'schema_registry.external.theirs {{ type = confluent, url = "{server.url}/", auth {{ username = ada, password = "s3cr3t/" }} }}')
    sql = ("SELECT schema_encode_and_tag('ours', 'theirs', payload, 's/1') AS raw, bin2hexstr(raw) AS hex, schema_decode_tagged('theirs', raw) AS back, "
           "avro_decode('theirs', avro_encode('theirs', payload, 7), 7) AS plain FROM \"t\"")
    with started("\n".join([conf, rule("r", sql, REPUBLISH % ("out", "${hex} ${back.t} ${plain.t}"))])) as b, connected(b) as c:
        api = Api(b).login()
        c.subscribe("out")
        assert api.post("/rule_test", {"sql": sql, "context": {"payload": "{\"t\":1}"}}).status == 400    # nobody answers there
        server.start()
        try:
            for _ in range(2):
                c.publish("t", "{\"t\":21}", qos=1)
                assert c.message(timeout=30).payload == b"00000000072A 21 21"
        finally:
            server.stop()
        assert [r[1] for r in server.requests] == ["/subjects/s%2F1/versions", "/schemas/ids/7"]
        assert server.requests[0][2]["authorization"].startswith("Basic ") and json.loads(server.requests[0][3]) == {"schema": schema}
        shown = api.get("/schema_registry_external").json["theirs"]
        assert (shown["url"], shown["auth"]["username"]) == (f"{server.url}/", "ada") and "s3cr3t" not in json.dumps(shown)
        more = {"name": "more", "type": "confluent", "url": "http://127.0.0.1:1"}
        assert api.post("/schema_registry_external", more).status == 201 and api.post("/schema_registry_external", more).status == 400
        assert api.put("/schema_registry_external/registry/more", dict(more, url="http://127.0.0.1:2")).json["url"] == "http://127.0.0.1:2"
        assert api.delete("/schema_registry_external/registry/more").status == 204
        assert api.get("/schema_registry_external/registry/more").status == 404


def test_models_are_asked():
    """As each kind of provider wants to be asked; one that fails fails the rule."""
    answers = {
        "openai": ("/chat/completions", {"choices": [{"message": {"role": "assistant", "content": "warm"}}]}),
        "openai_response": ("/responses", {"output": [{"type": "reasoning", "summary": []}, {"content": [{"type": "output_text", "text": "warm"}]}]}),
        "anthropic": ("/messages", {"content": [{"type": "text", "text": "warm"}]}),
        "gemini": ("/models/m%2F1:generateContent", {"candidates": [{"content": {"parts": [{"text": "warm"}]}}]})}
    paths = dict(answers.values())
    with HttpServer() as server:
        server.answer = lambda r: (200, json.dumps(paths[r[1]]).encode()) if b"silence" not in r[3] else 500
        providers = ", ".join(f'{{ name = {kind}, type = {kind}, api_key = s3cr3t, base_url = "{server.url}/", transport_options.recv_timeout = 30s }}'
                              for kind in answers)
        profiles = ", ".join(f'{{ name = {kind}, provider_name = {kind}, model = "m/1", system_prompt = "In a word." }}' for kind in answers)
        calls = ", ".join(f"ai_completion('{kind}', payload) AS {kind}" for kind in answers)
        conf = f"ai {{ providers = [{providers}], completion_profiles = [{profiles}] }}\n"
        with started(conf + rule("r", f'SELECT {calls} FROM "t"', REPUBLISH % ("out", "${.}"))) as b, connected(b) as c:
            c.subscribe("out")
            c.publish("t", "21 degrees", qos=1)
            assert json.loads(c.message(timeout=120).payload) == dict.fromkeys(answers, "warm")
            assert [r[1] for r in server.requests] == [path for path, _ in answers.values()]
            assert all(b"21 degrees" in r[3] and b"In a word." in r[3] and b"s3cr3t" not in r[3] for r in server.requests)
            assert [next(v for k, v in r[2].items() if "s3cr3t" in v) for r in server.requests] == ["Bearer s3cr3t"] * 2 + ["s3cr3t"] * 2
            tried = Api(b).login().post("/rule_test", {"sql": "SELECT ai_completion('openai', 'In Latin.', payload) AS a FROM \"t\"",
                                                       "context": {"payload": "silence"}})
            assert tried.status == 400 and "openai: HTTP 500" in tried.text and b"In Latin." in server.requests[-1][3]


def test_providers_and_profiles_over_the_api():
    with HttpServer() as server, started("") as b:
        server.answer = lambda r: (200, json.dumps({"data": [{"id": "small"}, {"id": "large"}], "choices": [{"message": {"content": "warm"}}]}).encode())
        api = Api(b).login()
        provider = {"name": "p", "type": "openai", "api_key": "s3cr3t", "base_url": server.url}
        profile = {"name": "warmth", "type": "openai", "provider_name": "p", "model": "small"}
        for wrong in (dict(provider, base_url="ftp://there"), dict(provider, base_url="http://{}"), dict(provider, name=""), {"foo": "bar"}):
            assert api.post("/ai/providers", wrong).status == 400
        assert api.post("/ai/completion_profiles", profile).code == "INVALID_COMPLETION_PROFILE"    # nobody has its model
        assert [api.post("/ai/providers", provider).status for _ in range(2)] == [204, 400]
        assert api.post("/ai/completion_profiles", dict(profile, type="gemini")).code == "INVALID_COMPLETION_PROFILE"
        assert [api.post("/ai/completion_profiles", profile).status for _ in range(2)] == [204, 400]

        shown = api.get("/ai/providers/p").json
        assert shown["api_key"] == "******" and api.get("/ai/providers").json == [shown] and shown["base_url"] == server.url
        assert api.put("/ai/providers/p", shown).status == 204    # the key stays
        assert api.put("/ai/providers/p", dict(shown, type="gemini")).code == api.delete("/ai/providers/p").code == "INVALID_CREDENTIAL"
        assert api.put("/ai/completion_profiles/warmth", dict(profile, model="large")).status == 204
        assert api.get("/ai/completion_profiles/warmth").json["model"] == api.get("/ai/completion_profiles").json[0]["model"] == "large"

        assert api.get("/ai/providers/p/models").json == ["small", "large"]
        assert api.post("/rule_test", {"sql": "SELECT ai_completion('warmth', payload) AS a FROM \"t\"", "context": {"payload": "21"}}).json == {"a": "warm"}
        assert [r[1] for r in server.requests] == ["/models", "/chat/completions"] and b"large" in server.requests[1][3]
        assert all(r[2]["authorization"] == "Bearer s3cr3t" for r in server.requests)

        assert [api.delete(f"/ai/{part}").status for part in ("completion_profiles/warmth", "providers/p", "providers/p")] == [204] * 3
        assert [api.get(f"/ai/providers{part}").status for part in ("", "/p", "/p/models")] == [200, 404, 404]
        assert api.put("/ai/completion_profiles/warmth", profile).status == 404


def test_a_node_stops_while_a_model_thinks():
    """For a rule, and for somebody who tries a statement; and while a server that is tried says nothing."""
    asked = threading.Semaphore(0)
    with HttpServer() as server, socket.create_server(("127.0.0.1", 0)) as mute, ThreadPoolExecutor() as somebody:
        server.answer = lambda r: asked.release() or threading.Event().wait(600) or 200
        mute.settimeout(60)
        conf = (f'ai {{ providers = [{{ name = a, base_url = "{server.url}", transport_options.recv_timeout = 1h }}], '
                'completion_profiles = [{ name = a, provider_name = a }] }\n')
        with started(conf + rule("r", "SELECT ai_completion('a', payload) AS a FROM \"t\"", REPUBLISH % ("out", "${a}"))) as b, connected(b) as c:
            c.publish("t", "x")
            api = Api(b).login()
            somebody.submit(api.post, "/rule_test", {"sql": "SELECT ai_completion('a', 'x') AS a FROM \"t\"", "context": {}})
            somebody.submit(api.post, "/connectors_probe", {"type": "http", "name": "a", "url": f"http://127.0.0.1:{mute.getsockname()[1]}",
                                                            "resource_opts": {"request_timeout": "1h"}})
            assert asked.acquire(timeout=60) and asked.acquire(timeout=60)
            with mute.accept()[0]:
                b.stop()


def test_programs_of_jq_end():
    """One that never does is ended by the system, and the next is answered by another process."""
    rules = [rule("jq", "SELECT jq('.a[]|.+1', payload, 60000) AS r FROM \"jq\"", REPUBLISH % ("out", "${r}")),
             rule("long", "SELECT jq('def f: f; f', payload) AS r FROM \"long\"", REPUBLISH % ("out", "${r}"))]
    with started("\n".join(["rule_engine.jq_function_default_timeout = 100ms", *rules])) as b, connected(b) as c:
        c.subscribe("out")
        for topic in ("jq", "long", "jq"):
            c.publish(topic, "{\"a\":[1,2]}", qos=1)
        assert [c.message().payload for _ in range(2)] == [b"[2,3]"] * 2
        assert eventually(lambda: "rule_failed rule=long reason=\"jq: the program took more than 100 ms" in b.log_text())
        api = Api(b).login()
        assert eventually(lambda: api.get("/metrics").json[0]["rules.jq_ended"] > 0)


def test_windows_as_their_page_shows_them():
    """The statements of docs/process/windows.md, with shorter windows."""
    page = (ROOT / "docs/process/windows.md").read_text()
    kpi, bearing = [part.split('"""')[1].split('"""')[0] for part in page.split("sql = ")[1:]]
    kpi = kpi.replace("minute, 15", "second, 1").replace("minute, 2", "second, 1")
    bearing = bearing.replace("second, 120, 10", "second, 5, 1").replace(">= 10", ">= 2")
    with started("\n".join([rule("kpi", kpi, REPUBLISH % ("kpi/${line}", "${.}")), rule("bearing", bearing, REPUBLISH % ("alarm", "${.}"))])) as b, \
            connected(b) as c:
        c.subscribe("kpi/+")
        c.subscribe("alarm")
        ts = int(time.time() + 6) * 1000    # a window to come
        for good in (True, False):
            c.publish("plant/press/piece", json.dumps({"ts": ts, "cycle_s": 12.5, "ok": good}), qos=1)
        for i in range(100):
            c.publish("plant/saw/bearing", json.dumps({"t": 20 + i}), qos=1)
        for _ in range(9):
            b.advance_clock(1)
        found = {}
        while len(found) < 2:
            m = c.message(timeout=30)
            found.setdefault(m.topic, json.loads(m.payload))
        assert found["alarm"]["machine"] == "saw" and found["alarm"]["degrees_a_minute"] > 0.5
        assert found["kpi/press"] == {"line": "press", "pieces": 2, "good": 1, "cycle_s": 12.5, "quality": 0.5, "from_ms": ts}
        c.publish("plant/press/piece", json.dumps({"ts": ts, "cycle_s": 12.5, "ok": True}))    # its window is closed
        api = Api(b).login()
        assert eventually(lambda: api.get("/rules/kpi/metrics").json["metrics"]["windows.dropped.late"] == 1)
        resent = json.loads(next(m for m in iter(c.message, None) if m.topic == "kpi/press").payload)
        assert resent == {**found["kpi/press"], "incomplete": ["late"], "incomplete_topics": ["plant/press/piece"], "resent": True}
        assert api.get("/rules/kpi/metrics").json["metrics"]["passed"] == 2
