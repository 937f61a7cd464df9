"""What an operator sees happen: alarms, traces, slow subscriptions, topic metrics, the audit log, events, the log."""
import contextlib
import io
import json
import re
import socket
import threading
import time
import zipfile

import pytest

from support.waiting import eventually
from support.nodes.api import Api, quoted
from support.nodes.broker import Broker
from support.mqtt.mqtt_raw import PUBACK, Client, ack, publish
from support.nodes.ctl import ctl, ok

CONF = """
node.workers = 2
listeners.tcp.default.tcp_options.send_timeout = 5m
log.console.level = debug
log.console.formatter = ecs
log.audit { enable = true, path = "${EMQX_DATA_DIR}/audit.log" }
conn_congestion { enable_alarm = true, min_alarm_sustain_duration = 0s }
slow_subs { enable = true, threshold = 100ms }
event_message { client_connected = true, client_disconnected = true, client_subscribed = true, client_unsubscribed = true
                message_delivered = true, message_acked = true, message_dropped = true }
rule_engine.rules.hot { sql = "SELECT payload.t AS t FROM \\"oven\\" WHERE t > 30", actions = [{ function = console }] }
"""
EVENTS = ("client_connected", "client_disconnected", "client_subscribed", "client_unsubscribed",
          "message_delivered", "message_acked", "message_dropped")


@pytest.fixture(scope="module")
def node():
    with Broker(CONF) as b:
        yield b


@pytest.fixture(scope="module")
def api(node):
    return Api(node).login()


def connected(b, client_id="", **how):
    c = Client(b.port())
    assert c.connect(client_id, **how).code == 0
    return c


# --- alarms -------------------------------------------------------------------


def names(api, **query):
    return [a["name"] for a in api.get("/alarms", **query).json["data"]]


def test_an_alarm_comes_goes_and_is_remembered():
    conf = "sysmon.os.sysmem_high_watermark = 0.01%\ndurable.disk_reserve = 1000000GB"
    with Broker(conf, listeners=("tcp", "ssl")) as b:
        api = Api(b).login()
        name = "high_system_memory_usage"
        awaited = {name, "disk_reserve", "certificate_expiry/ssl:default"}    # the tests' certificates last two days
        assert eventually(lambda: awaited <= set(names(api)))
        row = next(a for a in api.get("/alarms").json["data"] if a["name"] == name)
        assert re.fullmatch(r"[\d.]+% system memory usage", row["message"]) and row["details"]["usage"] > 0
        assert row["duration"] >= 0 and "deactivate_at" not in row
        assert f'emqx_alarms_active{{name="{name}"}} 1\n' in api.get("/prometheus/stats").text
        assert name in ok(b, "alarms", "list")
        with connected(b) as sub:
            sub.subscribe("$SYS/brokers/+/alarms/#")
            b.change("0.01%", "100%")
            told = {}
            while told.get("name") != name:    # the machine may be busy, which is an alarm, too
                m = sub.message(timeout=30)
                told = json.loads(m.payload)
            assert m.topic.endswith("/alarms/deactivate") and m.get("content_type") == "application/json"
            assert (told["name"], told["activated"]) == (name, False) and told["deactivate_at"] > told["activate_at"]
        assert name not in names(api) and name in names(api, activated="false")
        b.restart()
        api = Api(b).login()
        assert name in names(api, activated="false") and name in ok(b, "alarms", "history")
        assert api.post("/alarms/force_deactivate", {"name": "nothing"}).status == 404
        assert api.delete("/alarms").status == 204 and names(api, activated="false") == []


def test_a_database_that_is_gone_is_an_alarm():
    with Broker('authentication = [{ mechanism = password_based, backend = redis, server = "127.0.0.1:1", '
                'cmd = "HMGET u:${username} password_hash" }]') as b:
        with Client(b.port()) as c:
            assert c.connect("x", username="joe", password="x").code != 0
        api = Api(b).login()
        assert eventually(lambda: [n for n in names(api) if n.startswith("backend/")], 30)


def test_a_client_that_does_not_read_raises_an_alarm(node, api):
    name = "conn_congestion/lazy/unknown_user"
    lazy = connected(node, "lazy")
    lazy.subscribe("much")
    with connected(node) as pub:
        for _ in range(150):
            pub.publish("much", bytes(100_000))
        assert pub.is_open()
        assert eventually(lambda: name in names(api), 30)
    lazy.close()
    assert eventually(lambda: name not in names(api), 30)


# --- traces -------------------------------------------------------------------


def trace_text(api, name):
    text, position = "", 0
    while True:
        piece = api.get(f"/trace/{name}/log", position=position, bytes=1000).json
        if piece["meta"].get("hint") == "eof":
            return text
        text += piece["items"]
        position = piece["meta"]["position"]


def test_a_client_is_traced_packet_by_packet(node, api):
    made = api.post("/trace", {"name": "one", "type": "clientid", "clientid": "dev-1"})
    assert (made.status, made.json["status"], made.json["clientid"]) == (200, "running", "dev-1")
    with connected(node, "dev-1") as c, connected(node, "dev-2") as other:
        c.subscribe("t/#", qos=1)
        c.publish("t/ä", "naïve\n[MQTT] forged".encode(), qos=1)
        assert c.message().topic == "t/ä"
        other.publish("elsewhere", b"secret", qos=1)
    assert eventually(lambda: api.get("/clients/dev-1").status == 404, 30)
    text = trace_text(api, "one")
    assert "connection_closing" in text
    for said in ("packet: CONNECT", "packet: CONNACK", "packet: SUBSCRIBE", "packet: SUBACK", "mqtt_packet_received, packet: PUBLISH qos=1",
                 "mqtt_packet_sent, packet: PUBLISH qos=1", "packet: PUBACK", r"payload: naïve\x0a[MQTT] forged"):
        assert said in text, text
    assert "secret" not in text and all("dev-1@127.0.0.1:" in line for line in text.splitlines())
    archive = api.get("/trace/one/download")
    with zipfile.ZipFile(io.BytesIO(archive.bytes)) as z:
        assert z.testzip() is None and z.read(z.namelist()[0]).decode() == text
    assert api.get("/trace/one/log_detail").json[0]["size"] == len(text.encode())
    assert api.put("/trace/one/stop").json == {"name": "one", "enable": False}
    with connected(node, "dev-1"):
        pass
    assert trace_text(api, "one") == text and api.get("/trace").json[0]["status"] == "stopped"
    assert api.delete("/trace/one").status == 204 and api.get("/trace/one/log").status == 404


def test_topics_addresses_and_rules_are_traced(node, api):
    for row in ({"type": "topic", "topic": "oven/+", "formatter": "json", "payload_encode": "hex"},
                {"type": "ip_address", "ip_address": "127.0.0.1", "payload_encode": "hidden"},
                {"type": "ruleid", "ruleid": "hot"}):
        assert api.post("/trace", {"name": "by-" + row["type"], **row}).status == 200
    with connected(node, "cook") as c:
        c.subscribe("oven/1")
        c.publish("oven/1", b"hot", qos=1)
        c.message()
        c.publish("oven", b'{"t": 31}', qos=1)
        c.publish("oven", b'{"t": 29}', qos=1)
    lines = [json.loads(line) for line in trace_text(api, "by-topic").splitlines()]
    assert [(e["msg"], e["topic"]) for e in lines] == [("subscribe", "oven/1"), ("publish_to", "oven/1"), ("deliver_to", "oven/1")]
    assert lines[1]["payload"] == b"hot".hex() and lines[1]["meta"]["clientid"] == "cook"
    text = trace_text(api, "by-ip_address")
    assert "packet: PUBLISH" in text and "payload: ******" in text and '"t"' not in text
    text = trace_text(api, "by-ruleid")
    assert 'msg: sql_yielded_result, rule_id: hot, detail: {"t":31}' in text and "action_success" in text
    assert "sql_yielded_no_result" in text
    assert api.delete("/trace").status == 204 and api.get("/trace").json == []


def test_what_a_trace_must_be(api):
    good = {"name": "a-1", "type": "topic", "topic": "x"}
    for wrong in ({"name": "1a"}, {"name": "../a"}, {"topic": ""}, {"topic": "a/#/b"}, {"type": "ip_address", "ip_address": "here"},
                  {"end_at": "2020-01-01T00:00:00Z"}, {"start_at": "soon"}, {"type": "mood"}):
        assert api.post("/trace", {**good, **wrong}).status == 400, wrong
    later = api.post("/trace", {**good, "start_at": int(time.time()) + 1000})
    assert later.json["status"] == "waiting"
    assert api.post("/trace", {**good, "topic": "y"}).code == "ALREADY_EXISTS"
    assert api.post("/trace", {**good, "name": "b"}).code == "DUPLICATE_CONDITION"
    assert api.delete("/trace/a-1").status == 204 and api.delete("/trace/a-1").status == 404


def test_a_trace_is_bounded_and_outlives_a_restart(tmp_path):
    with Broker("trace { max_traces = 2, max_file_size = 4KB }") as b:
        api = Api(b).login()
        assert api.post("/trace", {"name": "small", "type": "clientid", "clientid": "x"}).status == 200
        file = tmp_path / "by-hand.log"
        assert "successfully" in ok(b, "trace", "start", "client", "y", str(file))
        assert api.post("/trace", {"name": "third", "type": "clientid", "clientid": "z"}).code == "EXCEED_LIMIT"
        assert str(file) in ok(b, "trace", "list") and "small: clientid=x, running" in ok(b, "traces", "list")
        for who in ("x", "y"):
            with connected(b, who) as c:
                for _ in range(50):
                    c.publish("t", bytes(100), qos=1)
        text = trace_text(api, "small")
        assert len(text) < 5000 and text.endswith("trace.max_file_size is reached\n")
        b.restart()
        api = Api(b).login()
        assert trace_text(api, "small") == text
        ok(b, "trace", "stop", "client", "y")
        assert "packet: PUBLISH" in file.read_text()
        assert ctl(b, "trace", "stop", "client", "y").returncode != 0
        ok(b, "traces", "delete", "small")
        assert ok(b, "traces", "list") == "Trace is empty\n"


# --- figures ------------------------------------------------------------------


def test_a_slow_subscription_is_listed(node, api):
    assert api.get("/slow_subscriptions/settings").json["threshold"] == "100ms"
    with connected(node, "snail") as slow, connected(node, "hare") as quick, connected(node) as pub:
        slow.subscribe("race", qos=1)
        quick.subscribe("race", qos=1)
        pub.publish("race", b"go", qos=1)
        quick.message()
        assert quick.is_open()    # its acknowledgement has arrived
        m = slow.message(acknowledge=False)
        time.sleep(0.3)
        slow.send_bytes(ack(PUBACK, m.packet_id))
        rows = lambda: [r for r in api.get("/slow_subscriptions").json["data"] if r["clientid"] == "snail"]
        assert eventually(rows, 30)
        assert rows()[0]["topic"] == "race" and rows()[0]["timespan"] >= 250
    assert api.delete("/slow_subscriptions").status == 204 and api.get("/slow_subscriptions").json["data"] == []


def test_topics_are_counted_apart(node, api):
    assert api.post("/mqtt/topic_metrics", {"topic": "a/b"}).status == 200
    assert api.post("/mqtt/topic_metrics", {"topic": "a/b"}).code == "BAD_TOPIC"
    assert api.post("/mqtt/topic_metrics", {"topic": "a/+"}).code == "BAD_TOPIC"
    one = "/mqtt/topic_metrics/" + quoted("a/b")
    with connected(node) as c:
        c.publish("a/b", b"nobody", qos=0)
        c.subscribe("a/#", qos=2)
        for qos in (0, 1, 2):
            c.publish("a/b", b"x", qos=qos)
            c.message()
        c.publish("a/c", b"x", qos=1)
        c.message()
        figures = lambda: api.get(one).json["metrics"]
        wanted = {"in": 4, "out": 3, "qos0.in": 2, "qos1.in": 1, "qos2.in": 1, "qos0.out": 1, "qos1.out": 1, "qos2.out": 1, "dropped": 1}
        assert {k: figures()[f"messages.{k}.count"] for k in wanted} == wanted
        assert eventually(lambda: c.publish("a/b", b"x", qos=1) and figures()["messages.in.rate"] > 0, 30)
    assert 'emqx_topic_metrics_messages_qos2_in{topic="a/b"} 1\n' in api.get("/prometheus/topic_metrics").text
    assert api.put("/mqtt/topic_metrics", {"action": "reset", "topic": "a/b"}).status == 200
    assert figures()["messages.in.count"] == 0 and "reset_time" in api.get(one).json
    assert [t["topic"] for t in api.get("/mqtt/topic_metrics").json] == ["a/b"]
    assert api.delete(one).status == 204 and api.delete(one).code == "TOPIC_NOT_FOUND"


# --- events -------------------------------------------------------------------


def test_events_are_messages(node):
    with connected(node, "witness") as w:
        w.subscribe("$events/#")
        w.subscribe("$event/client_connected")
        with connected(node, "actor", username="joe") as c:
            c.subscribe("stage", qos=1)
            c.publish("stage", b"line", qos=1)
            c.message()
            c.unsubscribe("stage")
            c.publish("stage", b"to nobody", qos=1)
        seen = {}
        while not ("message_dropped" in seen and "client_disconnected" in seen):
            m = w.message(timeout=30)
            body = json.loads(m.payload)
            if body.get("clientid") == "actor":
                seen.setdefault(m.topic.split("/")[1], []).append((m.topic.split("/")[0], body))
    assert set(seen) == set(EVENTS)
    assert {prefix for prefix, _ in seen["client_connected"]} == {"$events", "$event"}
    assert seen["client_connected"][0][1]["username"] == "joe"
    acked = seen["message_acked"][0][1]
    assert (acked["topic"], acked["payload"], acked["qos"], acked["from_clientid"], acked["from_username"]) == ("stage", "line", 1, "actor", "joe")
    assert seen["message_dropped"][0][1]["reason"] == "no_subscribers"


# --- who changed what ---------------------------------------------------------


def test_changes_are_recorded_without_their_secrets(node, api):
    user = {"username": "eve", "password": "pass-word-1", "role": "viewer"}
    assert api.post("/users", user).status == 200 and api.post("/users", user).status == 400
    assert Api(node).post("/login", {"username": "eve", "password": "guess-1"}).status == 401
    assert Api(node).request("PUT", "/configs", "a = 1", {"Content-Type": "text/plain"}).status == 401
    text = 'mqtt.max_qos_allowed = 7, authentication = [{ mechanism = password_based, backend = mysql, password = "hush-1" }]'
    assert api.request("PUT", "/configs", text, {"Content-Type": "text/plain"}).status == 400
    api.delete("/users/eve")
    ok(node, "clients", "list")
    rows = [r for r in api.get("/audit").json["data"] if r["operation_id"] != "status"]
    assert [r["operation_id"] for r in rows[:2]] == ["clients list", "/users/{username}"]
    assert rows[0]["from"] == "cli" and rows[1]["from"] == "dashboard" and rows[1]["source"] == "admin"
    assert rows[1]["http_request"]["bindings"] == {"username": "eve"}
    refused, = api.get("/audit", operation_id="/users", operation_result="failure").json["data"]
    assert refused["http_status_code"] == 400 and refused["http_request"]["body"]["password"] == "******"
    put = api.get("/audit", operation_id="/configs").json["data"][0]["http_request"]["body"]
    assert put["authentication"][0] == {"mechanism": "password_based", "backend": "mysql", "password": "******"}
    assert api.get("/audit", operation_id="/configs", http_status_code=401).json["data"][0]["http_request"]["body"] == "5 bytes"
    assert api.get("/audit", operation_type="login", http_status_code=401).json["data"][0]["source"] == "eve"
    assert api.get("/audit", gte_created_at=int(time.time() * 1000) + 100000).json["data"] == []
    assert not any(r["http_method"] == "get" for r in rows)
    file = (node.data_dir / "audit.log").read_text()
    assert len([json.loads(line) for line in file.splitlines()]) >= len(rows)
    assert not any(secret in file for secret in ("pass-word-1", "guess-1", "hush-1", "public"))
    for _ in range(40):    # strangers do not push out what was changed
        assert Api(node).delete("/users/nobody").status == 401
    assert 0 < len(api.get("/audit", operation_id="/users/{username}", http_status_code=401, limit=1000).json["data"]) < 40
    assert api.get("/metrics").json[0]["audit.left_out"] > 0


# --- the log ------------------------------------------------------------------


def log_lines(b):
    whole = b.log_text().rpartition("\n")[0]
    return [json.loads(line) for line in whole.splitlines() if line.startswith("{")]


def test_lines_speak_ecs_and_name_the_client(node):
    with connected(node, "ecs-1", username="joe"):
        pass
    found = lambda: [e for e in log_lines(node) if e.get("labels.clientid") == "ecs-1"]
    assert eventually(found, 30)
    line = found()[0]
    assert line["ecs.version"] and re.match(r"\d{4}-\d\d-\d\dT", line["@timestamp"]) and line["log.logger"] == "broker"
    assert (line["user.name"], line["client.ip"]) == ("joe", "127.0.0.1") and line["client.port"] > 0
    assert line["event.action"] == line["message"].split()[0]


def test_levels_change_while_the_node_runs():
    with Broker() as b:
        assert "id=console, level=warning" in ok(b, "log", "handlers", "list")
        ok(b, "log", "components", "broker", "debug")
        assert "broker debug" in ok(b, "log", "components")
        connected(b, "loud").close()
        assert eventually(lambda: 'connection_closing' in b.log_text() and 'clientid="loud"' in b.log_text(), 30)
        ok(b, "log", "components", "broker", "default")
        connected(b, "mute").close()
        assert ok(b, "log", "set-level", "info") == "info\n"
        assert Api(b).login().put("/configs/log", {"components": {"admin": "none"}}).status == 200
        assert "admin none" in ok(b, "log", "components") and "broker default" in ok(b, "log", "components")
        assert "mute" not in b.log_text()
        assert ctl(b, "log", "set-level", "loudest").returncode != 0


@contextlib.contextmanager
def syslog(path):
    """A daemon, as what it was told. It reads at once: nobody waits for one whose queue is full, and that takes eleven lines."""
    said = []
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as daemon:
        def read():
            while line := daemon.recv(8192):
                said.append(line.decode())

        daemon.bind(path)
        reader = threading.Thread(target=read)
        reader.start()
        try:
            yield said
        finally:
            daemon.sendto(b"", path)
            reader.join()


def test_lines_go_to_syslog_and_what_was_left_out_is_told(tmp_path):
    path = str(tmp_path / "dev-log")
    with syslog(path) as said:
        conf = f'log.syslog {{ enable = true, address = "{path}" }}\nlog.throttling.time_window = 1s'
        with Broker(conf + "\nauthorization { no_match = deny, sources = [] }") as b:
            with connected(b) as c:
                c.send_bytes(*[publish("t", b"x", version=5)] * 500)
                assert c.is_open()
            assert eventually(lambda: re.search("log_lines_left_out event=publish_refused|log_lines_suppressed", "".join(said))), said
            api = Api(b).login()
            assert eventually(lambda: "log_throttled" in names(api) + names(api, activated="false"), 30)
        assert all(re.match(r"<2[0-9]>\w{3} [ \d]\d [\d:]{8} mainspring\[\d+\]: \w", line) for line in said), said[0]
