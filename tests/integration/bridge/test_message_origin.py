"""Rules and lists name the sender of every kind of message, and pass long integers and NUL characters on unchanged."""
import base64
import json

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api, quoted
from support.nodes.broker import Broker
from support.servers.http_auth import HttpAuth
from support.waiting import eventually

ICCID = 89410123456789012345


def rule(name, sql, action=None):
    action = action or {"function": "republish", "args": {"topic": f"seen/{name}", "payload": "${.}", "qos": 0, "retain": False}}
    return f"rule_engine.rules.{name} = {json.dumps({'sql': sql, 'actions': [action]})}\n"


@pytest.fixture(scope="module")
def node():
    conf = (rule("status", 'SELECT clientid, username, peerhost FROM "status/#"') +
            rule("dropped", 'SELECT clientid FROM "$events/message_dropped" WHERE topic = \'nobody\'') +
            rule("copy", 'SELECT * FROM "original"', {"function": "republish", "args": {"topic": "status/copy"}}))
    with Broker(conf) as b:
        yield b, Api(b).login()


@pytest.fixture
def watcher(node):
    with Client(node[0].port()) as c:
        c.connect("watcher")
        c.subscribe("seen/#")
        yield c


def seen(watcher):
    return json.loads(watcher.message().payload)


@pytest.mark.parametrize(("qos", "delay"), [(0, 0), (1, 0), (0, 30), (1, 30)])
def test_a_will_has_its_client(node, watcher, qos, delay):
    name = f"w-{qos}-{delay}"
    with Client(node[0].port()) as c:
        c.connect(name, username="u1", properties={"session_expiry_interval": 10 * delay},
                  will={"topic": "status/x", "qos": qos, "properties": {"will_delay_interval": delay}})
    if delay:
        eventually(lambda: not node[1].get(f"/clients/{name}").json["connected"])
        node[0].barrier()
        node[0].advance_clock(delay + 2)
    row = seen(watcher)
    assert (row["clientid"], row["username"]) == (name, "u1") and (delay or row["peerhost"] == "127.0.0.1")


def test_messages_of_rest_rules_and_delays_have_a_sender(node, watcher):
    b, api = node
    api.post("/publish", {"topic": "status/rest", "payload": "x"})
    assert seen(watcher)["clientid"] == "http_api"
    with Client(b.port()) as c:
        c.connect("dev-1", username="alice")
        c.publish("original")
        assert seen(watcher)["clientid"] == "copy"
        c.publish("$delayed/30/status/later", qos=1)
    assert [(m["from_clientid"], m["from_username"]) for m in api.get("/mqtt/delayed/messages").json["data"]] == [("dev-1", "alice")]
    b.advance_clock(32)
    assert seen(watcher) == {"clientid": "dev-1", "username": "alice", "peerhost": "undefined"}


@pytest.mark.parametrize("qos", [0, 1])
def test_a_message_without_subscribers_is_reported_whoever_sent_it(node, watcher, qos):
    b, api = node
    api.post("/publish", {"topic": "nobody", "payload": "x", "qos": qos})
    assert seen(watcher) == {"clientid": "http_api"}
    with Client(b.port()) as old, Client(b.port()) as new:
        old.connect("twice", will={"topic": "nobody", "qos": qos})
        new.connect("twice")
        assert seen(watcher) == {"clientid": "twice"}


def test_lists_of_messages_name_the_sender():
    with Broker("retainer.msg_expiry_interval = 1d") as b:
        api = Api(b).login()
        with Client(b.port()) as slow, Client(b.port()) as c:
            slow.connect("slow")
            slow.subscribe("q", 1)
            c.connect("pp", username="uu")
            c.publish("q", "1", 1)
            api.post("/publish", {"topic": "q", "payload": "2", "qos": 1})
            slow.message(acknowledge=False), slow.message(acknowledge=False)
            assert [m["from_clientid"] for m in api.get("/clients/slow/inflight_messages").json["data"]] == ["pp", "http_api"]
            c.publish("r/t", "x", 1, retain=True)
        for _ in range(2):
            row = Api(b).login().get("/mqtt/retainer/message/" + quoted("r/t")).json
            assert (row["from_clientid"], row["from_username"]) == ("pp", "uu")
            b.restart()


@pytest.mark.parametrize(("expression", "expected"), [
    ("payload.x", ICCID), ("payload.huge", 10 ** 500), ("-payload.x", -ICCID), ("abs(-payload.x)", ICCID),
    ("99999999999999999999", 10 ** 20 - 1), ("-9223372036854775808 + 1", 1 - 2 ** 63), ("str(payload.x)", str(ICCID)),
    ("concat('#', payload.x)", f"#{ICCID}"), (f"int('{ICCID}')", ICCID), ("int('9007199254740993')", 2 ** 53 + 1),
    ("round(9007199254740993)", 2 ** 53 + 1), ("floor(payload.x)", ICCID), ("is_int(payload.x)", True),
    (f"payload.x = {ICCID}", True), (f"payload.x = {ICCID + 1}", False), (f"payload.x < '{ICCID + 1}'", True),
    ("-payload.x < -9223372036854775808", True), ("json_decode(json_encode(payload.x))", ICCID),
    ("term_decode(term_encode(-payload.x))", -ICCID), ("subbits(hexstr2bin('FFFFFFFFFFFFFFFF'), 64)", 2 ** 64 - 1),
    ("payload.x * 1.0", float(ICCID)), ("payload.text", "a\0b"),
    ("payload.x + 1", None), ("9223372036854775807 + 1", None), ("4294967296 * 4294967296", None),
    ("-9223372036854775807 - 2", None), ("payload.x div 2", None), ("mod(payload.x, 2)", None),
    ("-9223372036854775808 div -1", None), ("bitsl(1, 63)", None)], ids=lambda v: str(v)[:40])
def test_an_integer_keeps_its_digits_or_the_rule_fails(node, expression, expected):
    payload = json.dumps({"x": ICCID, "huge": 10 ** 500, "text": "a\0b"})
    answer = node[1].post("/rule_test", {"sql": f'SELECT {expression} AS r FROM "t"',
                                         "context": {"event_type": "message_publish", "topic": "t", "payload": payload}})
    if expected is None:
        assert answer.status == 400 and "integer overflow" in answer.text
    else:
        assert answer.json == {"r": expected} and type(answer.json["r"]) is type(expected)


def test_a_long_integer_passes_the_queue_of_an_action():
    with HttpAuth({"/": (204, None)}) as server:
        conf = (f'connectors.http.c.url = "{server.url}"\nactions.http.a {{ connector = c, parameters.path = "/" }}\n' +
                rule("sim", 'SELECT payload.iccid AS iccid FROM "sim"', "http:a"))
        with Broker(conf) as b, Client(b.port()) as c:
            c.connect()
            c.publish("sim", json.dumps({"iccid": ICCID}), 1)
            assert eventually(lambda: [a[3] for a in server.asked if a[3]]) == [b'{"iccid":%d}' % ICCID]


def test_rest_takes_a_nul_in_a_payload_and_in_no_name(node):
    api = node[1]
    assert api.post("/publish", {"topic": "nul", "payload": "a\0b", "retain": True, "qos": 1}).status in (200, 202)
    assert base64.b64decode(api.get("/mqtt/retainer/message/nul").json["payload"]) == b"a\0b"
    answer = api.post("/login", {"username": "admin", "password": "public\0junk"})
    assert answer.status == 400 and "password: a NUL character" in answer.text
