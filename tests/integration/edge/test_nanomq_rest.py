"""REST v4, $SYS client status, and NanoMQ's commands."""
import base64
import json
import os
import signal
import socket
import subprocess
import time

import pytest

from support.mqtt.mqtt_raw import DISCONNECT, Client
from support.nodes.broker import binary
from support.nodes.edge import FREE_DASHBOARD_PORT, LOOPBACK, REST, Edge, edge_command, mqtt
from support.servers.mqtt_peers import Upstream
from support.waiting import eventually


@pytest.fixture(scope="module")
def b():
    with Edge(LOOPBACK + REST) as broker:
        yield broker


def test_requests_are_authenticated_and_refused_with_nanomqs_codes(b):
    answers = [b.rest("GET", "/brokers", authorization=None), b.rest("GET", "/brokers", authorization="Basic YWRtaW46cHVibGlj"),
               b.rest("GET", "/nothing"), b.rest("DELETE", "/clients"), b.rest("GET", "/clients?color=red"),
               b.rest("POST", "/mqtt/publish", "{"), b.rest("POST", "/mqtt/publish", {"topic": "a/#", "payload": ""}),
               b.rest("POST", "/bridges/switch/none", {}), b.rest("POST", "/config_update", "mqtt {")]
    assert [(status, body["code"]) for status, body in answers] == [
        (401, 104), (401, 103), (404, 102), (405, 102), (400, 108), (400, 109), (200, 108), (404, 115), (400, 117)]
    assert b.conf_file.read_text() == LOOPBACK + REST
    assert "s3cret" not in json.dumps(b.rest("GET", "/configuration")[1])
    assert b.rest("GET", "/configuration/http_server")[1]["data"]["http_server"]["password"] == "******"


def test_no_route_shows_a_secret():
    url = "http://joe:hush-url@127.0.0.1:1/a?code=hush-query"
    with Edge(LOOPBACK + REST + f"""
            auth.http_auth.acl_req {{ url = "{url}", headers.x-functions-key = hush-header, params {{ secret = hush-param, t = "%t" }} }}
            webhook {{ url = "{url}", headers.x-key = hush-hook, events = [{{ event = on_message_publish }}] }}
            bridges.mqtt.x {{ server = "mqtt-tcp://127.0.0.1:1", username = u, password = hush-bridge }}""") as b:
        paths = [row["path"] for row in b.rest("GET", "")[1]["data"] if row["method"] == "GET" and not set(row["path"]) & set("*:")]
        seen = {path: repr(b.rest("GET", path)) for path in [*paths, "/bridges/x", "/configuration/auth_http"] if "prometheus" not in path}
        seen["log"] = b.log_text()
    assert len(seen) > 10 and "x-functions-key" in seen["/configuration/auth_http"]
    assert {where: text for where, text in seen.items() if "hush" in text or "s3cret" in text} == {}


def test_clients_subscriptions_metrics_and_publishing(b):
    with mqtt(b.port(), 'w"1', "$SYS/brokers/client_status/a/b") as watcher:
        with mqtt(b.port(), "a/b", "t/+", username="u", keepalive=77, will={"topic": "gone", "payload": b"bye"}) as c:
            online = json.loads(watcher.message().payload)
            assert online.pop("ts") > 1e12 and online == {
                "status": "online", "username": "u", "client_id": "a/b", "IPv4": "127.0.0.1", "proto_name": "MQTT", "keepalive": 77,
                "return_code": "0", "proto_ver": 5, "clean_start": 1}
            row = {"client_id": "a/b", "username": "u", "keepalive": 77, "conn_state": "connected", "clean_start": True,
                   "proto_name": "MQTT", "proto_ver": 5, "will_topic": "gone", "will_msg": "bye"}
            assert "will_topic" not in b.rest("GET", "/clients/w%221")[1]["data"][0]
            for path in ("/clients/a%2Fb", "/clients/username/u", "/clients?username=u&proto_ver=5"):
                assert b.rest("GET", path) == (200, {"code": 0, "data": [row]})
            assert b.rest("GET", "/subscriptions/a%2Fb")[1]["data"] == [{"clientid": "a/b", "topic": "t/+", "qos": 2}]
            assert {"topic": "+", "cld_cnt": 0, "clientid": ["a/b"]} in b.rest("GET", "/topic-tree")[1]["data"][2]
            assert b.rest("GET", "/nodes")[1]["data"][0]["connections"] == 2
            series = dict(line.split() for line in b.rest("GET", "/prometheus")[1].splitlines() if line[0] != "#")
            assert len(series) == 15 and series["nanomq_connections_count"] == "2"
            batch = [{"topics": "t/1,t/2", "payload": "AP8=", "decoding": "base64", "qos": 1, "properties": {"content_type": "x"}}, {"topic": "t/3"}]
            assert b.rest("POST", "/mqtt/publish_batch", batch)[1]["data"] == [
                {"topic": "t/1", "code": 0}, {"topic": "t/2", "code": 0}, {"topic": "t/3", "code": 108}]
            assert [(m.topic, m.payload, m.get("content_type")) for m in (c.message(), c.message())] == [
                ("t/1", b"\x00\xff", "x"), ("t/2", b"\x00\xff", "x")]
            c.disconnect()
        assert json.loads(watcher.message().payload).items() >= {"status": "offline", "client_id": "a/b", "reason_code": "0"}.items()


def test_a_client_id_with_wildcards_gets_a_valid_status_topic(b):
    with mqtt(b.port(), "watcher", "$SYS/brokers/client_status/wild/#") as watcher, mqtt(b.port(), "wild/+#"):
        status = watcher.message()
        assert (status.topic, json.loads(status.payload)["client_id"]) == ("$SYS/brokers/client_status/wild/__", "wild/+#")


def test_pub_and_sub(b):
    where = ("-h", "127.0.0.1", "-p", b.port(), "-V", 5)
    with mqtt(b.port(), "c", "cli") as c:
        assert edge_command("pub", *where, "-t", "cli", "-m", "hello", "-q", 2, "-r", "--user_property", "k=v").returncode == 0
        m = c.message()
        assert (m.payload, m.qos, m.retain, m.get("user_property")) == (b"hello", 2, True, ("k", "v"))
        assert edge_command("pub", *where, "-t", "cli", "-l", input="1\n2\n").returncode == 0
        assert [c.message().payload, c.message().payload] == [b"1", b"2"]
        assert edge_command("pub", *where, "-t", "cli", "-f", "-", "-q", 1, "-i", "same", "--count", 3, "-L", 2, input="many").returncode == 0
        assert [c.message().payload for _ in range(6)] == [b"many"] * 6
    assert edge_command("sub", *where, "-t", "cli", "-L", 1, "-C", 2, "--topic_alias_maximum", 5).stdout == "cli: hello\n" * 2
    assert edge_command("pub", *where, "-t", "cli", "-m", "x", "-q", 3).returncode == 2


def test_bridges_rules_and_settings_change_at_run_time():
    with Upstream() as up, mqtt(up.port, "there", "up/#") as there:
        server = f"mqtt-tcp://127.0.0.1:{up.port}"
        with Edge(LOOPBACK + REST + f'bridges.mqtt.x {{ server = "{server}", username = u, password = "hush" }}') as b, mqtt(b.port(), "here", "down") as here:
            node, = b.rest("GET", "/bridges/x")[1]["data"]["bridge"]["nodes"]
            assert (node["connector"]["server"], node["connector"]["password"]) == (server, "******")
            assert b.rest("PUT", "/bridges/x", {"x": {**node, "forwards": [{"local_topic": "#/a", "remote_topic": ""}]}})[0] == 400
            assert b.rest("PUT", "/bridges/x", {"x": {**node, "forwards": [{"local_topic": "a", "remote_topic": "up/a"}]}})[0] == 200
            assert b.rest("POST", "/mqtt/publish", {"topic": "a", "payload": "p", "qos": 1})[1] == {"code": 0}
            assert there.message().topic == "up/a"
            assert b.rest("POST", "/bridges/sub/x", {"data": {"subscription": [{"remote_topic": "cmd", "local_topic": "down", "qos": 1}]}})[0] == 200
            eventually(lambda: there.publish("cmd", "c", qos=1).code == 0)
            assert here.message().payload == b"c"
            assert b.rest("POST", "/bridges/switch/x", {"data": {"bridge_switch": False}})[0] == 200
            eventually(lambda: there.publish("cmd", "c", qos=1).code == 0x10)
            rule = {"rawsql": 'SELECT qos FROM "r"', "actions": [{"name": "repub", "params": {"address": server, "topic": "up/r"}}]}
            assert b.rest("POST", "/rules", rule)[1]["data"] == {"name": "repub", "rawsql": rule["rawsql"], "id": 1, "enabled": True}
            here.publish("r", qos=1)
            assert there.message().payload == b'{"qos":1}'
            assert "repub_1" not in [row["bridge name"] for row in b.rest("GET", "/metrics")[1]["metrics"]]
            assert b.rest("POST", "/rules", {**rule, "actions": [{"name": "sqlite"}]})[1]["code"] == 111
            assert b.rest("DELETE", "/rules/rule:1")[0] == 200 and b.rest("GET", "/rules")[1]["data"] == []
            assert b.rest("POST", "/reload", {"data": {"max_packet_size": 2}})[0] == 200
            assert b.rest("GET", "/reload")[1]["data"]["max_packet_size"] == 2
            assert b.rest("POST", "/config_update", LOOPBACK + REST)[0] == 200 and b.run("reload").returncode == 0
            assert b.rest("GET", "/reload")[1]["data"]["max_packet_size"] == 10240


@pytest.mark.slow
def test_tokens_and_the_systemd_watchdog(tmp_path):
    def openssl(*words, **how):
        return subprocess.run(["openssl", *words], cwd=tmp_path, capture_output=True, check=True, timeout=120, **how).stdout

    def bearer(**claims):
        signed = b".".join(base64.urlsafe_b64encode(json.dumps(part).encode()).rstrip(b"=") for part in ({"alg": "RS256"}, claims))
        return "Bearer " + (signed + b"." + base64.urlsafe_b64encode(openssl("dgst", "-sha256", "-sign", "key", input=signed)).rstrip(b"=")).decode()
    openssl("genrsa", "-out", "key", "2048")
    openssl("rsa", "-in", "key", "-pubout", "-out", "key.pub")
    b = Edge(LOOPBACK + REST + f'http_server {{ auth_type = jwt, jwt.public.keyfile = "{tmp_path}/key.pub" }}')
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("")
        systemd.settimeout(60)
        b.env.update(NOTIFY_SOCKET="@" + systemd.getsockname()[1:].decode(), WATCHDOG_USEC="30000000")
        with b:
            eventually(lambda: systemd.recv(100) == b"READY=1")
            assert systemd.recv(100) == b"WATCHDOG=1"
            later = time.time() + 3600
            tokens = [bearer(iss="key.pub", exp=later), bearer(iss="other", exp=later), bearer(iss="key.pub", exp=1), bearer(iss="key.pub", exp=later)[:-8]]
            assert [b.rest("GET", "/nodes", authorization=t)[1]["code"] for t in tokens] == [0, 103, 116, 103]


def test_start_restart_and_stop_under_the_name_nanomq(tmp_path):
    (tmp_path / "nanomq").symlink_to(binary())
    (tmp_path / "empty.conf").touch()
    pid_file = tmp_path / "pid"

    def nanomq(*words):
        return subprocess.run([tmp_path / "nanomq", *words], cwd=tmp_path, capture_output=True, text=True, timeout=120,
                              env={**os.environ, "NANOMQ_PID_FILE": str(pid_file), "NANOMQ_CONF_PATH": "empty.conf"})
    options = ("-d", "--url", "nmq-tcp://127.0.0.1:0", "--data", "data", *FREE_DASHBOARD_PORT)
    try:
        assert nanomq("start", *options).returncode == 0
        first = pid_file.read_text()
        assert nanomq("start", *options).returncode == 1
        assert nanomq("restart", *options).returncode == 0 and pid_file.read_text() != first
        assert nanomq("ctl", "status").returncode == 0
        assert nanomq("stop").returncode == 0 and not pid_file.exists()
    finally:
        if pid_file.exists():
            os.kill(int(pid_file.read_text()), signal.SIGKILL)
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as bystander:
        pid_file.write_text(str(bystander.pid))    # as a crash leaves it
        assert nanomq("stop").returncode == 1
    assert bystander.returncode == 0


def test_a_listed_user_disconnects_a_client_and_its_session_stays():
    def basic(login):
        return "Basic " + base64.b64encode(login.encode()).decode()

    persistent = {"clean": False, "properties": {"session_expiry_interval": 3600}}
    with Edge(LOOPBACK + 'http_server { ip_addr = "127.0.0.1", port = 0, users = [{ username = a, password = "hush-1" },'
              ' { username = b, password = "hush-2" }, { username = a, password = "hush-3" }] }') as b:
        assert [b.rest("GET", "/nodes", authorization=basic(login))[0] for login in ("a:hush-1", "b:hush-2", "a:hush-2", "a:hush-3", "admin:")] == [
            200, 200, 401, 401, 401]
        assert "hush" not in json.dumps(b.rest("GET", "/configuration", authorization=basic("a:hush-1")))
        with mqtt(b.port(), "line/1", "t", **persistent) as c:
            assert b.rest("DELETE", "/clients/line%2F1", authorization=basic("a:hush-1")) == (200, {"code": 0})
            assert c.expect(DISCONNECT).code == 0x98
        assert b.rest("DELETE", "/clients/nobody", authorization=basic("a:hush-1"))[1]["code"] == 112
        with Client(b.port()) as c:
            assert c.connect("line/1", **persistent).session_present
