"""The REST API, ctl and Prometheus answer as EMQX 5.8.9 does."""
import json
import socket

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.ctl import ok
from support.servers.targets import HttpServer
from support.waiting import eventually

DATABASE = {"mechanism": "password_based", "backend": "built_in_database"}
JSON = {"Accept": "application/json"}


@pytest.fixture(scope="module")
def b():
    with Broker('compat = "5.8"') as broker:
        yield broker


@pytest.fixture(scope="module")
def api(b):
    return Api(b).login()


def client(b, name, version=5):
    c = Client(b.port("tcp:default"), version)
    c.connect(name)
    return c


def hocon(api, text):
    return api.request("PUT", "/configs?mode=merge", text.encode(), {"Content-Type": "text/plain"})


@pytest.mark.parametrize("method, path, body, status, code", [
    ("POST", "/publish", {"topic": "a", "payload": "b", "qos": 3}, 400, "BAD_REQUEST"),
    ("POST", "/publish", {"payload": "b"}, 400, "BAD_REQUEST"),
    ("POST", "/connectors", {"type": "http", "name": "x"}, 400, "BAD_REQUEST"),
    ("GET", "/clients?conn_state=asleep", None, 400, "BAD_REQUEST"),
    ("POST", "/rules", {"sql": 'SELECT * FROM "t"', "actions": [5]}, 400, "BAD_REQUEST"),
    ("PUT", "/mqtt/topic_rewrite", [{"action": "all", "source_topic": "a/#", "dest_topic": "b/#", "re": "^a"}], 400, "BAD_REQUEST"),
    ("POST", "/data/export", {"root_keys": ["nosuch"]}, 400, "BAD_REQUEST"),
    ("POST", "/data/import", {"filename": "nosuch.tar.gz"}, 400, "BAD_REQUEST"),
    ("POST", "/rules/nosuch/test", {"context": {}}, 404, "RULE_NOT_FOUND"),
    ("GET", "/mqtt/delayed/messages/NODE/xyz", None, 400, "MESSAGE_ID_SCHEMA_ERROR"),
    ("GET", "/configs?node=no@where", None, 404, "NOT_FOUND"),
    ("DELETE", "/users/admin", None, 400, "NOT_ALLOWED"),
    ("POST", "/users", {"username": "admin", "password": "a-long-one-123"}, 400, "BAD_REQUEST"),
])
def test_refusals(api, method, path, body, status, code):
    answer = api.request(method, path.replace("NODE", api.get("/nodes").json[0]["node"]), body)
    assert (answer.status, answer.code) == (status, code), answer.text


@pytest.mark.parametrize("path", ["/clients/", "/rules/", "/nodes/", "/banned/", "/subscriptions/"])
def test_a_trailing_slash_is_ignored(api, path):
    assert api.get(path).status == 200


def test_features_that_do_not_exist_have_empty_lists(b, api):
    assert [api.get(path).json for path in ("/plugins", "/exhooks", "/gateways")] == [[], [], []]
    assert (ok(b, "plugins", "list"), ok(b, "gateway", "list")) == ("[]\n", "")
    assert [api.post("/plugins/install", {}).status, api.put("/gateways/coap", {}).status] == [501] * 2


def test_an_upload_that_is_no_archive_is_refused_and_not_kept(api):
    form = b'--x\r\nContent-Disposition: form-data; name="filename"; filename="notes.tar.gz"\r\n\r\nhello\r\n--x--\r\n'
    answer = api.request("POST", "/data/files", form, {"Content-Type": "multipart/form-data; boundary=x"})
    assert (answer.status, answer.code, api.get("/data/files/notes.tar.gz").status) == (400, "BAD_REQUEST", 404)


def test_values_are_coerced_and_a_refused_batch_publishes_nothing(b, api):
    with client(b, "coerced") as c:
        assert api.post("/clients/coerced/subscribe", {"topic": "q/#", "qos": "1"}).json["qos"] == 1
        assert api.post("/clients/coerced/subscribe", {"topic": "$share/g/x", "nl": 1}).status == 400
        refused = api.post("/publish/bulk", [{"topic": "q/1", "payload": "x"}, {"topic": "q/#", "payload": "y"}])
        assert (refused.status, refused.json) == (400, {"reason_code": 144, "message": "topic_name_invalid"})
        assert api.post("/publish", {"topic": "q/2", "payload": 5, "qos": "1", "retain": "false"}).status == 200
        m = c.message()
        assert (m.topic, m.payload, m.qos) == ("q/2", b"5", 1)
        row = api.get("/clients/coerced").json
        assert [row[k] for k in ("mountpoint", "auth_expire_at", "peersni")] == [None] * 3
        c.subscribe("$share/g/jobs/#")
        assert {r["topic"] for r in api.get("/topics").json["data"]} == {"q/#", "$share/g/jobs/#"}
        assert len(api.get("/topics", topic="$share/g/jobs/#").json["data"]) == 1


def test_a_second_ban_changes_nothing(api):
    first = api.post("/banned", {"as": "clientid", "who": "evil", "until": "2099-01-01T00:00:00Z"}).json
    assert "." not in first["until"] + first["at"]
    assert api.post("/banned", {"as": "clientid", "who": "evil"}).code == "ALREADY_EXISTS"
    assert api.get("/banned").json["data"] == [first]
    for until in (2208988800, "2208988800", "2208988800000"):
        assert api.post("/banned", {"as": "clientid", "who": "quoted", "until": until}).json["until"] == "2040-01-01T00:00:00+00:00"
        api.delete("/banned/clientid/quoted")


def test_logout_ends_one_token(b, api):
    other = Api(b).login()
    assert other.post("/logout", {"username": "admin"}).status == 204
    assert (other.get("/nodes").status, api.get("/nodes").status) == (401, 200)


def test_settings_as_text_and_their_errors(api):
    assert api.request("GET", "/configs?key=mqtt", headers={"Accept": "text/plain"}).text.startswith("mqtt {")
    assert api.request("GET", "/configs", headers={"Accept": "application/xml"}).code == "INVALID_ACCEPT"
    unknown = hocon(api, "mqtt.max_inflite = 5")
    assert unknown.status == 400 and "max_inflite" in unknown.text
    wrong = hocon(api, "log.console.level = erro1r").json["errors"]["log"]
    assert [wrong[k] for k in ("kind", "path", "value")] == ["validation_error", "log.console.level", "erro1r"]
    broken = hocon(api, "mqtt {").json["errors"]
    assert (broken["type"], broken["line"]) == ("parse_error", 1)
    assert hocon(api, "mqtt.await_rel_timeout = 160s").status == 200
    assert api.get("/configs/global_zone").json["mqtt"]["await_rel_timeout"] == "160s"
    assert hocon(api, "mqtt.await_rel_timeout = 300s, mqtt.session_expiry_interval = 24h").status == 200
    assert [api.get("/configs/global_zone").json["mqtt"][k] for k in ("await_rel_timeout", "session_expiry_interval")] == ["300s", "24h"]


def test_listeners(b, api):
    made = api.post("/listeners", {"type": "ws", "id": "ws:more", "bind": "127.0.0.1:0"}).json
    assert (made["running"], made["current_connections"], made["enable_authn"]) == (True, 0, True)
    assert all(isinstance(made["websocket"][k], str) for k in ("check_origins", "supported_subprotocols"))
    assert api.put("/listeners/ws:more", made).status == 200
    assert api.post("/listeners/ws:more/stop").status in (200, 204)
    assert [api.get("/listeners/ws:more").json[k] for k in ("running", "enable")] == [False, False]
    assert all("max_connections" in row["status"] for row in api.get("/listeners_status").json)
    assert all(line in ok(b, "listeners") for line in ("acceptors", "proxy_protocol", "shutdown_count"))


@pytest.mark.parametrize("path, name, sent, defaults", [
    ("/authentication", "password_based:built_in_database", DATABASE, "bootstrap_file bootstrap_type"),
    ("/authentication", "jwt", {"mechanism": "jwt", "use_jwks": False, "algorithm": "hmac-based", "secret": "s"},
     "from acl_claim_name disconnect_after_expire"),
    ("/authentication", "password_based:http",
     {"mechanism": "password_based", "backend": "http", "method": "post", "url": "URL", "body": {"password": "${password}"}},
     "ssl headers connect_timeout request_timeout enable_pipelining"),
    ("/authorization/sources", "http", {"type": "http", "method": "post", "url": "URL"},
     "ssl headers connect_timeout request_timeout enable_pipelining"),
    ("/authorization/sources", "built_in_database", {"type": "built_in_database"}, "max_rules"),
])
def test_defaults_are_filled_in_and_can_be_written_back(api, path, name, sent, defaults):
    with HttpServer() as server:
        assert api.post(path, {**sent, **({"url": server.url} if "url" in sent else {})}).status in (200, 204)
        try:
            shown = api.get(f"{path}/{name}").json
            assert set(defaults.split()) <= set(shown) and shown.get("body", {}) == sent.get("body", {})
            assert {"resource_metrics", "node_resource_metrics"} <= set(api.get(f"{path}/{name}/status").json)
            assert path == "/authentication" or api.get(f"{path}/{name}/status").json["metrics"]["ignore"] == 0
            assert api.put(f"{path}/{name}", shown).status in (200, 204)
            assert api.get(f"{path}/{name}").json == shown
        finally:
            api.delete(f"{path}/{name}")


def test_access_rules_show_qos_and_retain(api):
    api.post("/authorization/sources", {"type": "built_in_database"})
    assert api.post("/authorization/sources", {"type": "built_in_database"}).code == "BAD_REQUEST"
    path = "/authorization/sources/built_in_database/rules/all"
    assert api.post(path, {"rules": [{"topic": "a", "permission": "allow", "action": "all"}]}).status == 204
    assert [api.get(path).json["rules"][0][k] for k in ("qos", "retain")] == [[0, 1, 2], "all"]


def test_connectors_actions_and_rules(api):
    with HttpServer() as server, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        down = api.post("/connectors", {"type": "http", "name": "down", "url": f"http://127.0.0.1:{closed.getsockname()[1]}"})
        assert (down.status, down.json["status"]) == (201, "disconnected") and down.json["status_reason"]
        up = api.post("/connectors", {"type": "http", "name": "up", "url": server.url}).json
        assert up["status"] == "connected" and "pool_type" in up and "start_timeout" in up["resource_opts"]
        action = api.post("/actions", {"type": "http", "name": "post", "connector": "up", "parameters": {"path": "/"}}).json
        assert action["status"] == "connected" and "headers" in action["parameters"] and "error" in action
        assert {"query_mode", "worker_pool_size"} <= set(action["resource_opts"])
        republish = {"function": "republish", "args": {"topic": "o"}}
        rule = api.put("/rules/new", {"sql": 'SELECT * FROM "t"', "actions": ["http:post", republish]})
        assert rule.status == 200
        assert {"qos", "retain", "user_properties", "mqtt_properties", "direct_dispatch"} <= set(rule.json["actions"][1]["args"])
        assert api.get("/actions/http:post").json["rules"] == ["new"]
        used = api.delete("/actions/http:post").json
        assert isinstance(used["message"], str) and used["rules"] == ["new"]
        assert 'emqx_rule_enable{id="new"} 1' in api.get("/prometheus/data_integration").text
        assert api.put("/actions/http:post/enable/false").status == 204
        assert api.post("/actions/http:post/start").status == 400
        for path in ("/rules/new", "/actions/http:post", "/connectors/http:up", "/connectors/http:down"):
            assert api.delete(path).status == 204


def test_emqx_6_does_not_start_a_disabled_connector():
    with Broker('connectors.http.off { url = "http://127.0.0.1:1", enable = false }') as b:
        assert Api(b).login().post("/connectors/http:off/start").status == 400


def test_mqtt_actions_and_sources(b, api):
    made = api.post("/connectors", {"type": "mqtt", "name": "m", "server": f"127.0.0.1:{b.port('tcp:default')}"}).json
    assert made["status"] == "connected" and made["static_clientids"] == []
    out = api.post("/actions", {"type": "mqtt", "name": "out", "connector": "m", "parameters": {"topic": "o", "qos": 1, "retain": False}})
    assert (out.json["parameters"]["qos"], out.json["parameters"]["retain"]) == (1, False)
    assert api.post("/sources", {"type": "mqtt", "name": "in", "connector": "m", "parameters": {"topic": "i"}}).json["rules"] == []
    assert api.get("/sources/mqtt:in/metrics").json["metrics"]["received"] == 0
    for path in ("/sources/mqtt:in", "/actions/mqtt:out", "/connectors/mqtt:m"):
        assert api.delete(path).status == 204


def test_bridges_of_emqx_5(api):
    with HttpServer() as server:
        assert api.post("/bridges_probe", {"type": "webhook", "name": "old", "url": server.url + "/${topic}", "method": "post"}).status == 204
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            down = {"type": "mqtt", "name": "old", "server": f"127.0.0.1:{closed.getsockname()[1]}", "egress": {"remote": {"topic": "t"}}}
            assert api.post("/bridges_probe", down).code == "TEST_FAILED"
        made = api.post("/bridges", {"type": "webhook", "name": "old", "url": server.url + "/x", "method": "post"})
        assert made.status == 201, made.text
        assert [row["name"] for row in api.get("/bridges").json] == ["old"]
        assert api.get("/actions/http:old").status == 200
        assert api.delete("/bridges/webhook:old").status == 204
        assert api.get("/bridges").json == [] and api.get("/connectors/http:old").status == 404


def test_small_fields(api):
    assert api.get("/status", format="json").json["rel_vsn"]
    assert "subscriptions_ram" in api.get("/monitor_current").json
    assert set(api.post("/mqtt/topic_metrics", {"topic": "a/b"}).json) >= {"topic", "create_time", "metrics"}
    assert [row["topic"] for row in api.put("/mqtt/topic_metrics", {"action": "reset"}).json] == ["a/b"]
    assert all(set(event["title"]) == set(event["description"]) == {"en", "zh"} for event in api.get("/rule_events").json)


def test_an_export_has_only_what_was_selected(api):
    api.post("/rules", {"id": "gone", "sql": 'SELECT * FROM "t"'})
    name = api.post("/data/export", {"root_keys": ["mqtt"], "table_sets": ["banned"]}).json["filename"]
    api.delete("/rules/gone")
    assert api.post("/data/import", {"filename": name}).status == 204
    assert api.get("/rules/gone").status == 404


def test_prometheus(b, api):
    api.post("/authorization/sources", {"type": "file", "rules": "{allow, all}."})
    with client(b, "leaves") as c:
        c.disconnect()
    reason = 'emqx_client_disconnected_reason{listener_type="tcp",listener_name="default",reason="normal"}'
    eventually(lambda: reason in api.get("/prometheus/stats").text)
    assert all(name in api.get("/prometheus/stats").text for name in ("emqx_packets_publish_dropped", "emqx_conf_sync_txid"))
    auth = api.get("/prometheus/auth").text
    assert all(f'emqx_authz_{name}{{type="file"}} ' in auth for name in ("enable", "status", "rules_count"))
    assert 'emqx_authz_rules_count{type="file"} 0' not in auth
    unaggregated = api.get("/prometheus/stats", mode="all_nodes_unaggregated").text
    assert all(f"\nemqx_{name}_count " in unaggregated for name in ("topics", "retained", "cluster_sessions", "subscriptions_shared"))
    assert "packets.publish.dropped" in api.get("/metrics", aggregate="true").json
    for page in ("stats", "auth", "data_integration"):
        assert isinstance(json.loads(api.request("GET", f"/prometheus/{page}", headers=JSON).text), dict)


def test_ctl_lines(b, api):
    assert ok(b, "log", "primary-level").strip() in ("debug", "info", "notice", "warning")
    assert "packets.publish.dropped" in ok(b, "broker", "metrics")
    ok(b, "clients", "show", "none")
    api.post("/publish", {"topic": "kept", "payload": "x", "retain": True, "qos": 1})
    assert "kept" in ok(b, "retainer", "topics").splitlines()[1:]
    said = ok(b, "data", "export")
    assert any(row["filename"] in said for row in api.get("/data/files").json["data"])


def test_bridges_can_be_read_without_compat_and_missing_routes_are_named():
    with Broker('connectors.http.mes.url = "http://127.0.0.1:1", actions.http.mes { connector = mes, parameters.method = post }') as b:
        api = Api(b).login()
        assert [(row["type"], row["name"]) for row in api.get("/bridges").json] == [("webhook", "mes")]
        assert api.get("/bridges/webhook:mes/metrics").json["metrics"]["matched"] == 0
        assert api.delete("/bridges/webhook:mes").status == 501
        assert [api.get(path).status for path in ("/schemas/hotconf", "/schemas/actions", "/relup/status")] == [501] * 3


def test_a_check_of_settings_answers_as_a_merge_and_changes_nothing():
    with Broker() as b:
        api = Api(b).login()
        assert api.put("/configs", "mqtt.max_inflight = 7", mode="check").status == 200
        assert "mqtt.max_inflight" in api.put("/configs", "mqtt.max_inflight = many", mode="check").json["message"]
        assert api.get("/configs/mqtt").json["max_inflight"] == 32
