"""Where the steps of `mainspring migrate` stop, and what they report. See support/nodes/move.py."""
import os
import re
import signal
import ssl
import subprocess
from contextlib import contextmanager
from functools import partial
from types import SimpleNamespace

import pytest

from support.mqtt.durable_steps import come
from support.nodes.broker import Broker, binary, certificates
from support.nodes.copies import messages_until_marker
from support.nodes.ctl import run
from support.nodes.move import api_of, migrate, new_settings, old_broker, variables
from support.emqx import archives
from support.servers.mqtt_peers import ScriptedServer
from support.servers.targets import HttpServer, Peer
from support.servers.tls_front import TlsFront


@contextmanager
def brokers(home, settings="", **env):
    with old_broker(home, **env) as old, Broker(new_settings(home) + settings) as new:
        yield old, new, partial(migrate, old, new)


def prepare(step, **env):
    step("import")
    step("bridge --lift-limits", **env)


def test_a_step_needs_the_one_before_it_and_a_dry_run_changes_nothing(tmp_path):
    with brokers(tmp_path) as (old, new, step), come(old, "plc/1 %", keepalive=0) as plc:
        plc.subscribe("cmd", 1)
        assert "The step `bridge` is not complete" in step("sessions --force", 1)
        step("import")
        assert "--lift-limits" in step("bridge", 1)
        assert "Would start the bridge" in step("bridge --lift-limits --dry-run")
        assert api_of(old).get("/configs/global_zone").json["mqtt"]["max_mqueue_len"] == 1000
        assert api_of(new).get("/connectors").json == api_of(old).get("/data/files").json["data"] == []
        step("bridge --lift-limits")
        assert "an address that has not moved" in migrate(new, new, "rules", 1)
        assert "Would copy 1 sessions" in step("sessions --dry-run")
        assert "Run the step `sessions`" in step("rules", 1)
        copied = step("sessions")
        assert "sessions: 1 added" in copied and " 0 added" not in copied
        assert "still connected to EMQX: 1" in step("settle", 1)
        with come(new, "plc/1 %", 4, present=True, keepalive=0) as moved:
            assert "Run the step `settle`" in step("finish", 1)
            step("settle")
            assert moved.sock.recv(1) == b""
        come(new, "plc/1 %", present=True).close()
        step("finish")
        assert "If you have run `finish`, stop that broker" in step("status")


@pytest.mark.slow
@pytest.mark.feature
def test_status_is_a_summary_with_details_on_request(tmp_path):
    with brokers(tmp_path) as (old, _, step):
        for count, hidden in ((10, ""), (12, "2 more lines")):
            for n in range(count):
                come(old, f"plc{n}").close()
            summary = step("status")
            assert summary.count("Not moved: ") == 10 and f"Sessions: {count} to copy" in summary
            assert hidden in summary and ("--details" in summary) == bool(hidden)
        assert step("status --details").count("Not moved: ") == 12


@pytest.mark.slow
@pytest.mark.feature
def test_the_bridge_can_be_removed_when_emqx_is_gone(tmp_path):
    with brokers(tmp_path) as (old, new, step):
        prepare(step)
        gone = SimpleNamespace(api_port=lambda port=old.api_port(): port, port=lambda port=old.port(): port)
        assert "STOP: EMQX refuses MIGRATE_API_KEY" in step("finish", 1, MIGRATE_API_KEY="move:wrong")
        assert "Would remove the bridge from Mainspring" in step("finish --force --dry-run", MIGRATE_API_KEY="move:wrong")
        old.stop()
        with come(new, "plc") as plc:
            plc.publish("t", "for EMQX", 1)
        assert "STOP: EMQX did not answer" in migrate(gone, new, "finish", 1)
        assert "STOP: The broker at MIGRATE_FROM has the bridge's rule" in migrate(new, new, "finish", 1)
        assert "Would remove the bridge" in migrate(gone, new, "finish --force --dry-run")
        assert api_of(new).get("/rules/move_out").status == 200
        migrate(gone, new, "finish --force", **{name: "" for name in variables(gone, new) if name.startswith("MIGRATE_")})
        assert api_of(new).get("/rules").json["data"] == api_of(new).get("/actions").json == api_of(new).get("/connectors").json == []


@pytest.mark.slow
@pytest.mark.feature
def test_the_line_that_lets_the_bridge_subscribe_is_named(tmp_path):
    rules = tmp_path / "acl.conf"
    rules.write_text('{deny, all, subscribe, [{eq, "#"}]}.\n{allow, all}.\n')
    sources = f'[{{ type = file, path = "{rules}" }}]'
    with brokers(tmp_path, f"authorization.sources = {sources}", EMQX_AUTHORIZATION__SOURCES=sources) as (old, new, step):
        refusal = step("bridge --lift-limits --timeout 5", 1)
        rules.write_text(re.search(r"acl.conf of both brokers: (.*)", refusal)[1] + "\n" + rules.read_text())
        assert "Accepted: The bridge is not connected" in step("finish --back --force --timeout 0")
        old.restart()
        new.restart()
        step("bridge --lift-limits --force")    # accepts that the first attempt's session is gone
        assert api_of(new).get("/sources/mqtt:move_in").json["status"] == "connected"


@pytest.mark.slow
@pytest.mark.feature
@pytest.mark.parametrize("key, rate", [("messages_rate", "10/s"), ("bytes_rate", "100KB/s")])
def test_a_rate_limit_on_the_listener_of_the_bridge_stops_the_move(tmp_path, key, rate):
    with brokers(tmp_path, **{f"EMQX_LISTENERS__TCP__DEFAULT__{key.upper()}": rate}) as (_, _, step):
        step("import")
        for words in ("bridge --lift-limits", "bridge"):
            assert re.search(f"STOP: EMQX limits the bridge to .* by {key} of the listener tcp:default", step(words, 1))


def test_bad_input_is_named(tmp_path):
    with Broker(new_settings(tmp_path)) as b:
        step = partial(migrate, b, b)
        assert "refuses MIGRATE_API_KEY" in step("import", 1, MIGRATE_API_KEY="move:wrong")
        assert "Set MIGRATE_USER" in step("import", 2, MIGRATE_USER="")
        assert "expected HOST:PORT" in step("bridge", 2, MIGRATE_MQTT="127.0.0.1")
        assert "MIGRATE_CACERT: cannot read" in step("bridge", 2, MIGRATE_CACERT=str(tmp_path / "missing"))
        assert "--clients: " in step("sessions --clients (", 2)
        assert "unknown option --clients" in step("finish --clients x", 2)


def test_access_settings_from_variables_stop_the_bridge(tmp_path):
    access = {"EMQX_AUTHORIZATION__SOURCES": "[{ type = built_in_database }]", "EMQX_AUTHORIZATION__NO_MATCH": "deny",
                 "EMQX_AUTHENTICATION": "[{ mechanism = password_based, backend = built_in_database }]"}
    with brokers(tmp_path, **access) as (old, new, step):
        for path, body in (("/authentication/password_based:built_in_database/users", {"user_id": "bridge", "password": "pw", "is_superuser": True}),
                           ("/authorization/sources/built_in_database/rules/users",
                            [{"username": "app", "rules": [{"permission": "deny", "action": "publish", "topic": "cmd"}]}])):
            assert api_of(old).post(path, body).status < 300
        step("import")
        refusal = step("bridge --lift-limits", 1)
        for name in ("authentication", "authorization.sources", "the login bridge", "the access rules of user app"):
            assert f"STOP: Access differs in {name}. " in refusal
        assert api_of(new).get("/connectors").json == []
        new.env.update(access)
        new.restart()
        prepare(step)


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 400])
def test_a_backlog_that_has_just_arrived_stops_the_move(tmp_path, count):
    with brokers(tmp_path) as (old, new, step), come(old, "slow", keepalive=0) as slow, come(old, "plc", keepalive=0) as plc:
        prepare(step)
        slow.subscribe("t", 1)
        for payload in [b"reading"] * count + [b"marker"]:
            plc.publish("t", payload, 1)
        step("sessions --clients plc")
        for words in ("status", "sessions", "sessions"):
            assert "STOP: Messages wait for slow on EMQX" in step(f"{words} --timeout 1", 1)
        come(new, "slow").close()
        assert "STOP: Messages wait for slow on EMQX" in step("settle --clients slow", 1)
        assert len(messages_until_marker(slow)) == count
        slow.publish("done", b"", 1)
        step("settle --clients slow")


@pytest.mark.slow
def test_the_way_back_stops_at_a_refused_subscription(tmp_path):
    with brokers(tmp_path, "mqtt.shared_subscription = true", EMQX_MQTT__SHARED_SUBSCRIPTION="false") as (old, new, step):
        prepare(step)
        with come(new, "worker") as worker:
            assert worker.subscribe("$share/g/plant/#", 1).codes == [1]
        assert "The session of worker could not be opened" in step("sessions --back", 1)
        come(old, "worker", present=False).close()


@pytest.mark.slow
def test_a_source_is_named_beforehand_and_handed_over_with_its_rule(tmp_path):
    with Peer() as erp, brokers(tmp_path) as (old, new, step):
        for path, body in (("/connectors", {"type": "mqtt", "name": "erp", "server": f"127.0.0.1:{erp.port}"}),
                           ("/sources", {"type": "mqtt", "name": "erp", "connector": "erp", "parameters": {"topic": "erp/#", "qos": 1}}),
                           ("/rules", {"id": "orders", "sql": 'SELECT * FROM "$bridges/mqtt:erp"',
                                       "actions": [{"function": "republish", "args": {"topic": "order", "payload": "${payload}", "qos": 1}}]})):
            assert api_of(old).post(path, body).status == 201
        prepare(step)
        assert "Acts differently: sources.mqtt.erp: erp/# is subscribed by every node" in step("status")
        for words in ("rules", "rules", "import"):
            step(words)
        assert [api_of(b).get("/sources/mqtt:erp").json["enable"] for b in (old, new)] == [False, True]
        with come(new, "mes") as mes, come(SimpleNamespace(port=lambda: erp.port), "erp") as sender:
            mes.subscribe("order", 1)
            for payload in (b"1", b"marker"):
                sender.publish("erp/order", payload, 1)
            assert messages_until_marker(mes) == [b"1"]


def test_the_report_names_what_acts_differently_across_the_bridge(tmp_path):
    (tmp_path / "emqx.conf").write_text('''
        rewrite = [{ action = all, source_topic = "m/#", re = "^m/(.+)$", dest_topic = "m/site1/$1" }]
        connectors.mqtt.erp.server = "127.0.0.1:1"
        sources.mqtt { each { connector = erp, parameters.topic = "erp/#" }, shared { connector = erp, parameters.topic = "$share/g/erp/#" } }
        rule_engine.rules {
          filters.sql = """SELECT payload FROM "t" WHERE username = 'app' """
          stores { sql = """SELECT * FROM "t" """, actions = [{ function = republish, args.topic = "by/${clientid}" }] }
          presence.sql = """SELECT * FROM "$events/client_connected" """
          plain { sql = """SELECT * FROM "t" WHERE payload.username = 'x' """, actions = [{ function = republish, args.topic = u }] }
        }''')
    lines = run("migrate", tmp_path, "--from", "emqx").stdout.splitlines()
    assert any("the sessions over" in line for line in lines)
    assert {line.split()[0] for line in lines if "during the move" in line or "by every node" in line} == {
        "rewrite.1:", "sources.mqtt.each:", *(f"rules.{name}:" for name in ("filters", "stores", "presence"))}


def test_the_report_names_the_rules_that_need_the_sql_of_emqx(tmp_path):
    (tmp_path / "emqx.conf").write_text('''rule_engine.rules {
          word.sql = """SELECT payload FROM "t" WHERE str(payload.x) != 'undefined' """
          negation.sql = """SELECT payload FROM "t" WHERE NOT (payload.x > 1) """
          fields.sql = """SELECT split(payload, ';') AS fields FROM "t" """
          absent.sql = """SELECT payload FROM "t" WHERE payload.x = null """
          qos { sql = """SELECT payload FROM "t" """, actions = [{ function = republish, args.topic = u }] }
          plain { sql = """SELECT * FROM "t" WHERE payload.x > 1 """, actions = [{ function = republish, args.topic = u }] }
        }''')
    lines = run("migrate", tmp_path, "--from", "emqx").stdout.splitlines()
    assert {line.split()[0] for line in lines if "sql_dialect" in line} == {
        f"rule_engine.rules.{name}:" for name in ("word", "negation", "fields", "absent", "qos")}


@pytest.mark.slow
def test_a_client_with_the_login_of_the_bridge_is_named(tmp_path):
    with brokers(tmp_path) as (old, _, step), come(old, "tool", username="bridge", keepalive=0):
        prepare(step)
        assert "The client tool logs in as MIGRATE_USER" in step("sessions", 1)


def test_the_bridge_carries_each_message_once_to_and_from_mosquitto(tmp_path):
    own = 'rule_engine.rules.own.sql = """SELECT * FROM "t" WHERE clientid != \'move_in\' """'
    with Peer() as mosquitto, brokers(tmp_path, own) as (_, new, step):
        prepare(step, MIGRATE_MQTT=f"127.0.0.1:{mosquitto.port}")
        api, other = api_of(new), SimpleNamespace(port=lambda: mosquitto.port)
        with come(new, "reader") as here, come(other, "reader") as there, come(new, "writer") as local, come(other, "writer") as remote:
            for c in (here, there):
                c.subscribe("t", 1)
            for writer, payload in ((local, b"command"), (remote, b"\xffreading"), (local, b"last")):
                for text in (payload, b"marker"):
                    writer.publish("t", text, 2)
                assert messages_until_marker(here) == messages_until_marker(there) == [payload]
        assert api.get("/rules/own/metrics").json["metrics"]["passed"] == 4


@pytest.mark.slow
def test_an_archive_replaces_the_export_by_api_key(tmp_path):
    archive = archives.write(tmp_path / "a", 'mqtt.max_inflight = 7\nrule_engine.rules.early.sql = "SELECT * FROM t"\n', emqx_app=[], emqx_admin=[])
    with brokers(tmp_path) as (_, new, step):
        step(f"import --archive {archive}")
        assert api_of(new).get("/configs/mqtt").json["max_inflight"] == 7 and api_of(new).get("/rules/early").status == 404
        assert "must be newer than the bridge" in step(f"bridge --lift-limits --archive {archive}", 1)


def test_a_move_and_its_way_back_use_tls(tmp_path, monkeypatch):
    """Like EMQX, the API offers HTTP/2 and does not serve it properly."""
    with brokers(tmp_path) as (old, new, plain), TlsFront(old.port(), ssl.CERT_NONE) as listener, \
            TlsFront(old.api_port(), ssl.CERT_NONE, ["h2", "http/1.1"]) as api:
        address = f"mqtts://127.0.0.1:{listener.port}"
        step = partial(plain, MIGRATE_FROM=f"https://127.0.0.1:{api.port}/api/v5/", MIGRATE_MQTT=address, MIGRATE_CACERT="ca.pem")
        monkeypatch.chdir(certificates().ca.parent)
        assert "MIGRATE_CACERT" in step("import", 1, MIGRATE_CACERT="")
        prepare(step)
        with come(new, "plc", 4) as plc:
            plc.subscribe("cmd", 1)
        assert "certificate" in plain("sessions --back", 1, MIGRATE_MQTT=address)
        assert "Next step: sessions --back" in step("status --back --timeout 60")
        assert "No client on Mainspring matches" in step("sessions --back --clients plx")
        step("sessions --back")
        with come(new, "scada") as scada:
            for payload in (b"start", b"marker"):
                scada.publish("cmd", payload, 1)
        with come(old, "plc", 4, present=True) as plc:
            assert messages_until_marker(plc) == [b"start"]


@pytest.mark.slow
def test_an_interrupt_leaves_no_copy_without_its_subscriptions(tmp_path):
    with brokers(tmp_path) as (old, new, step), ScriptedServer() as listener:
        prepare(step)
        with come(new, "plc") as plc:
            plc.subscribe("cmd", 1)
        env = {**os.environ, **variables(old, new), "MIGRATE_MQTT": f"127.0.0.1:{listener.port}"}
        with subprocess.Popen([binary(), "migrate", "sessions", "--back", "--data", new.data_dir], env=env) as process:
            copy = listener.accept()
            process.terminate()
            copy.sock.sendall(bytes([0x20, 3, 0, 0, 0]))
            assert b"cmd" in copy.read()[1]
            copy.close()
            assert process.wait(60) == -signal.SIGTERM


def test_the_conditions_of_access_rules_are_compared(tmp_path):
    sources = "[{ type = built_in_database }]"
    cases = {"qos": ({"qos": [0]}, {}), "retain": ({"retain": False}, {"retain": True}),
             "order": ({"qos": [1, 0]}, {"qos": [0, 1]}), "defaults": ({"qos": [0, 1, 2], "retain": "all"}, {})}
    with brokers(tmp_path, f"authorization.sources = {sources}", EMQX_AUTHORIZATION__SOURCES=sources) as (old, new, step):
        for side, broker in enumerate((old, new)):
            rows = [{"username": name, "rules": [{"permission": "allow", "action": "publish", "topic": "t", **pair[side]}]}
                    for name, pair in cases.items()]
            assert api_of(broker).post("/authorization/sources/built_in_database/rules/users", rows).status < 300
        status = step("status", 1)
        assert [name for name in cases if f"rules of user {name}." in status] == ["qos", "retain"]
        assert "EMQX: allow publish t (QoS 0). Mainspring: allow publish t." in status


@pytest.mark.slow
def test_zones_and_client_attributes_are_compared_and_the_limit_of_a_zone_is_found(tmp_path):
    settings = {"EMQX_ZONES__PLANT__MQTT__MAX_MQUEUE_LEN": "99999", "EMQX_LISTENERS__TCP__DEFAULT__ZONE": "plant",
                "EMQX_MQTT__CLIENT_ATTRS_INIT": "[{ expression = username, set_as_attr = line }]"}
    with brokers(tmp_path, **settings) as (_, new, step):
        refusal = step("bridge --lift-limits", 1)
        assert "STOP: Access differs in listeners.tcp.default. EMQX: zone plant." in refusal
        assert "STOP: Access differs in the client attribute line." in refusal
        new.env.update(settings)
        new.restart()
        refusal = step("bridge --lift-limits", 1)
        assert "Access differs" not in refusal and "Not compared: zones.plant" in refusal
        assert "STOP: EMQX queues only 99999 messages" in refusal
        step("finish --back")


@pytest.mark.slow
def test_rules_stay_on_emqx_while_their_action_does_not_work_on_mainspring(tmp_path):
    with HttpServer() as mes, brokers(tmp_path) as (old, _, step):
        prepare(step)
        for path, body in (("/connectors", {"type": "http", "name": "mes", "url": mes.url}),
                           ("/actions", {"type": "http", "name": "mes", "connector": "mes", "parameters": {"method": "post"}}),
                           ("/rules", {"id": "mes", "sql": 'SELECT * FROM "t"', "actions": ["http:mes"]})):
            assert api_of(old).post(path, body).status == 201
        assert "The action http:mes of rules/mes is missing on Mainspring" in step("rules", 1)
        assert api_of(old).get("/rules/mes").json["enable"]


@pytest.mark.slow
def test_a_backlog_of_20000_messages_outlasts_an_interruption_of_the_bridge(tmp_path):
    sent = [b"%d" % n for n in range(20000)]
    with brokers(tmp_path) as (old, new, step), come(old, "plc", keepalive=0) as plc:
        prepare(step)
        with come(new, "historian") as historian:
            historian.subscribe("t", 1)
        new.stop()
        for payload in [*sent, b"marker"]:
            plc.publish("t", payload, 1)
        new.start()
        with come(new, "historian", present=True, keepalive=0) as historian:
            assert messages_until_marker(historian) == sent
