"""A data path that does not deliver raises an alarm, which ends with its cause."""
import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.data_path import DataPath, action, rule
from support.servers.gate import Gate
from support.servers.targets import HttpServer
from support.waiting import eventually


def data_path_alarms(b):
    return {name for name in b.alarms() if name.startswith(("action", "connector", "source", "rule"))}


@pytest.mark.slow
def test_an_outage_a_full_queue_drops_and_dead_letters():
    with HttpServer() as server:
        gate = Gate(server.port)
        server.answer = lambda request: 400 if request[3] == b"bad" else 200
        conf = action("http", "a", f'url = "http://127.0.0.1:{gate.port}"', 'body = "${payload}"', "max_buffer_records = 2, overflow = drop_new")
        with DataPath(conf) as b:
            down = {"connector:http:a", "action:http:a"}
            eventually(lambda: data_path_alarms(b) == down)
            assert b.alarms()["connector:http:a"].startswith("resource down: ")
            b.publish("d", ("a", "good"), ("a", "bad"))
            eventually(lambda: data_path_alarms(b) == down | {"action_queue_full/http:a"})
            b.advance_clock(62)
            eventually(lambda: data_path_alarms(b) == down | {"action_queue_full/http:a", "action_stalled/http:a"})
            b.advance_clock(600)
            b.publish("d", ("a", "too many"))
            eventually(lambda: {"action_queue_old/http:a", "action_dropping/http:a"} <= data_path_alarms(b))
            assert b.metric("http:a", "dropped.queue_full") == 1 and "the queue of http:a is full" in b.log_text()
            figures = b.api.get("/prometheus/stats").text.splitlines()
            assert {f'emqx_alarms_active{{name="{name}"}} 1' for name in ("connector:http:a", "action_stalled", "action_queue_old")} <= set(figures)

            with gate:
                b.advance_clock(302)
                for kind in ("connectors", "actions"):
                    b.api.post(f"/{kind}/http:a/start")
                eventually(lambda: data_path_alarms(b) == {"action_dead_letters/http:a"})
                b.api.delete("/actions/http:a/failed")
                eventually(lambda: data_path_alarms(b) == set())


def test_a_missing_action_and_settings_that_cannot_work(tmp_path):
    conf = rule("hot", 'SELECT * FROM "t"', "disk_log:hott") + f"""
connectors.disk_log.f.filepath = "{tmp_path}/log"
actions.disk_log.hot {{ connector = f, fallback_actions = [{{ kind = reference, type = disk_log, name = hott }}] }}
actions.disk_log.orphan.connector = nobody
"""
    with DataPath(conf) as b:
        eventually(lambda: data_path_alarms(b) == {"action_missing/hot/disk_log:hott", "action_missing/disk_log:hot/disk_log:hott",
                                                   "action:disk_log:orphan"})
        b.change("actions.disk_log.orphan.connector = nobody", "actions.disk_log.hott.connector = f")
        eventually(lambda: data_path_alarms(b) == set())


def test_a_rule_with_invalid_sql():
    with DataPath(rule("typo", 'SELEKT * FROM "t"')) as b:
        eventually(lambda: data_path_alarms(b) == {"rule_invalid/typo"})
        b.change("SELEKT", "SELECT")
        eventually(lambda: data_path_alarms(b) == set())


def test_a_drop_from_the_queue_of_a_durable_session_has_a_counter_and_an_event():
    conf = """durable_sessions.max_queue_len = 2
rule_engine.rules.dropped { sql = "SELECT payload, reason FROM \\"$events/delivery_dropped\\""
    actions = [{ function = republish, args { topic = dropped, payload = "${payload} ${reason}" } }] }"""
    with DataPath(conf) as b, Client(b.port(), timeout=60) as slow, Client(b.port(), timeout=60) as watcher:
        assert watcher.connect("watcher").code == 0
        watcher.subscribe("dropped")
        assert slow.connect("slow", properties=[("session_expiry_interval", 600), ("receive_maximum", 1)]).code == 0
        slow.subscribe("t", qos=1)
        b.publish("d", ("t", "0"))
        slow.message(acknowledge=False)
        b.publish("d", *(("t", str(n)) for n in range(1, 5)))
        assert [watcher.message().payload for _ in range(2)] == [b"1 queue_full", b"2 queue_full"]
        eventually(lambda: "emqx_delivery_dropped_queue_full 2" in b.api.get("/prometheus/stats").text.splitlines())
        assert "message_dropped reason=queue_full" in b.log_text()


def test_a_rule_that_fails_or_drops_input():
    conf = (rule("parse", 'SELECT payload.t AS t FROM "plc"') +
            rule("mean", 'SELECT avg(payload.t) AS t FROM "late" TIMESTAMP BY payload.ts GROUP BY TumblingWindow(second, 2)'))
    with DataPath(conf) as b:
        b.publish("plc", ("plc", b'{"t": 1}\0'), ("late", {"t": 1, "ts": 1100000000000}), ("late", {"t": 1, "ts": 1000000000000}))
        eventually(lambda: data_path_alarms(b) == {"rule_failing/parse", "action_dead_letters/rule:parse", "rule_dropping/mean"})
        assert b.alarms()["rule_failing/parse"].endswith("the payload is not JSON")
        assert 'emqx_alarms_active{name="rule_failing"} 1' in b.api.get("/prometheus/stats").text
        assert 'emqx_rule_failed_exception{id="parse"} 1' in b.api.get("/prometheus/data_integration").text

        b.change('FROM "plc" """', 'FROM "plc" """, enable = false')
        assert b.api.delete("/actions/rule:parse/failed").json == {"count": 1}
        eventually(lambda: data_path_alarms(b) == {"rule_dropping/mean"})
        metrics = b.api.get("/rules/parse/metrics").json["metrics"]
        assert (metrics["matched"], metrics["failed.exception"], metrics["actions.total"]) == (1, 1, 0)
        b.advance_clock(302)
        b.publish("plc", ("late", {"t": 1, "ts": 1100001000000}))
        eventually(lambda: data_path_alarms(b) == set())
