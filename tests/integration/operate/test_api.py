"""The REST API over real HTTP: who may, what is answered, and what a hostile or slow client can do."""
import copy
import json
import re
import socket
import subprocess
import time
from pathlib import Path

import pytest

from support.waiting import eventually
from support.nodes.api import Api, basic, quoted
from support.nodes.apim import complaints
from support.nodes.broker import SECURE, Broker, binary, certificates
from support.mqtt.mqtt_raw import PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, Client, ack

KICKED = 0x98


@pytest.fixture(scope="module")
def node():
    certs = certificates()
    with Broker(f"""
node.workers = 2
dashboard.listeners.https.bind = "127.0.0.1:0"
dashboard.listeners.https.ssl_options {{ cacertfile = "{certs.ca}", certfile = "{certs.server_cert}", keyfile = "{certs.server_key}" }}
""") as b:
        yield b


@pytest.fixture(scope="module")
def api(node):
    return Api(node).login()


def connected(b, client_id, **how):
    c = Client(b.port())
    assert c.connect(client_id, **how).code == 0
    return c


# --- who asks -----------------------------------------------------------------


def test_login_token_and_logout(node):
    api = Api(node)
    assert (api.get("/clients").status, api.get("/clients").code) == (401, "AUTHORIZATION_HEADER_ERROR")
    assert api.get("/clients").headers["WWW-Authenticate"] == 'Basic Realm="emqx-dashboard"'
    wrong = api.post("/login", {"username": "admin", "password": "wrong"})
    assert (wrong.status, wrong.json) == (401, {"code": "BAD_USERNAME_OR_PWD", "message": "Auth failed"})
    api.login()
    assert api.get("/clients").status == 200
    assert api.post("/logout", {"username": "someone"}).status == 401
    assert api.post("/logout", {"username": "admin"}).status == 204
    assert (api.get("/clients").status, api.get("/clients").code) == (401, "BAD_TOKEN")


def test_a_name_is_locked_after_five_wrong_passwords(node):
    api = Api(node)
    codes = [api.post("/login", {"username": "mallory", "password": "x"}).code for _ in range(6)]
    assert codes == ["BAD_USERNAME_OR_PWD"] * 5 + ["LOGIN_LOCKED"]
    Api(node).login()    # others are not


def test_behind_a_proxy_a_name_is_locked_for_whom_that_one_saw():
    """Not for everybody who comes through it; and nobody makes up where he comes from."""
    with Broker("dashboard.listeners.http.behind_tls = true") as b:
        def login(password, *came_through):
            return Api(b).post("/login", {"username": "admin", "password": password}, headers={"X-Forwarded-For": ", ".join(came_through)})

        codes = [login("x", f"198.51.100.{i}", "203.0.113.7:4711").code for i in range(6)]
        assert codes == ["BAD_USERNAME_OR_PWD"] * 5 + ["LOGIN_LOCKED"]
        assert login("public", "203.0.113.7", "198.51.100.9").status == 200
        Api(b).login()    # without a word of a proxy
        assert "login_locked user=admin address=203.0.113.7" in b.log_text()


def test_users(api, node):
    user = {"username": "joe", "password": "secret-123", "role": "viewer", "description": "looks"}
    assert api.post("/users", {**user, "password": "short"}).status == 400
    assert api.post("/users", {**user, "username": "a b"}).status == 400
    made = api.post("/users", user)
    assert made.status == 200
    assert made.json == {"username": "joe", "role": "viewer", "description": "looks", "backend": "local", "mfa": "none", "scopes": "unset"}
    assert api.post("/users", user).code == "BAD_REQUEST"
    assert {u["username"] for u in api.get("/users").json} == {"admin", "joe"}
    joe = Api(node).login("joe", "secret-123")
    assert joe.get("/nodes").status == 200
    assert (joe.delete("/clients/x").status, joe.delete("/clients/x").code) == (403, "UNAUTHORIZED_ROLE")
    assert (api.get("/data/files/x").status, joe.get("/data/files/x").status) == (404, 403)    # archives have hashes of passwords
    assert api.post("/users/joe/change_pwd", {"old_pwd": "no", "new_pwd": "other-123"}).status == 400
    assert api.post("/users/joe/change_pwd", {"old_pwd": "secret-123", "new_pwd": "other-123"}).status == 204
    assert joe.get("/nodes").status == 401    # his logins ended with the password
    assert api.put("/users/joe", {"role": "administrator", "description": "acts"}).json["role"] == "administrator"
    assert api.delete("/users/admin").status == 400 and api.delete("/users/nobody").status == 404
    assert api.delete("/users/joe").status == 204


def test_api_keys(api, node):
    made = api.post("/api_key", {"name": "scripts", "desc": "for tests", "role": "viewer"}).json
    key = Api(node, basic(made["api_key"], made["api_secret"]))
    assert key.get("/nodes").status == 200 and key.post("/publish", {"topic": "a", "payload": ""}).status == 403
    assert (key.get("/users").status, key.get("/users").code) == (401, "API_KEY_NOT_ALLOW")
    assert Api(node, basic(made["api_key"], "x")).get("/nodes").code == "BAD_API_KEY_OR_SECRET"
    assert Api(node, "Basic %%%").get("/nodes").code == "AUTHORIZATION_HEADER_ERROR"
    assert "api_secret" not in api.get("/api_key/scripts").json and api.get("/api_key").json[0]["name"] == "scripts"
    for headers in ({"Origin": "http://elsewhere"}, {"Sec-Fetch-Site": "cross-site"}):    # a browser remembers keys
        assert key.request("POST", "/logout", "{}", headers).code == "FORBIDDEN"
    assert key.request("POST", "/logout", "{}").code != "FORBIDDEN"
    assert api.put("/api_key/scripts", {"role": "publisher"}).json["role"] == "publisher"
    assert key.get("/nodes").status == 403 and key.post("/publish", {"topic": "a", "payload": ""}).status == 202
    assert api.put("/api_key/scripts", {"enable": False}).status == 200 and key.get("/nodes").status == 401
    assert api.put("/api_key/scripts", {"expired_at": "2020-01-31T00:00:00Z"}).json["expired"]
    assert key.get("/nodes").status == 401
    assert api.put("/api_key/scripts", {"expired_at": "soon"}).status == 400
    assert api.delete("/api_key/scripts").status == 204 and api.get("/api_key/scripts").status == 404


def test_users_and_keys_come_back_and_a_first_password_is_written(tmp_path):
    keys = tmp_path / "keys"
    keys.write_text("boot:s3cret\nwatch:s3cret:viewer\nnonsense\n")
    with Broker(f'dashboard.default_password = ""\napi_key.bootstrap_file = "{keys}"') as b:
        b.api_port()
        file = b.data_dir / "initial_admin_password"
        password = file.read_text().strip()
        assert file.stat().st_mode & 0o777 == 0o600 and len(password) == 32
        api = Api(b).login(password=password)
        assert api.post("/users", {"username": "joe", "password": "secret-123"}).status == 200
        assert "line=3" in b.log_text() and password not in b.log_text()
        b.kill9()
        b.start()
        Api(b).login("joe", "secret-123")
        assert Api(b, basic("boot", "s3cret")).delete("/clients/x").status == 404
        assert Api(b, basic("watch", "s3cret")).delete("/clients/x").status == 403


def test_everything_but_the_public_rows_wants_a_login(api, node):
    stranger = Api(node)
    public = {"/login", "/status", "/load_rebalance/availability_check", "/sso/running", "/sso/login/{backend}", "/sso/oidc/callback",
              "/sso/token_exchange", "/sso/mfa/setup_info", "/sso/mfa/setup", "/sso/mfa/verify"}
    asked = 0
    for path, methods in Api(node, base="").get("/api-docs/swagger.json").json["paths"].items():
        for method in methods:
            answer = stranger.request(method.upper(), re.sub(r"\{\w+\}", "x", path), {})
            is_public = path in public or path.startswith("/prometheus/")    # scrapes: prometheus.enable_basic_auth is off
            assert (answer.status == 401) != is_public, (method, path, answer.status)
            asked += 1
    assert asked > 40


# --- the node -----------------------------------------------------------------


def test_status_in_both_places(node):
    for base in ("", "/api/v5"):
        answer = Api(node, base=base).get("/status")
        assert (answer.status, answer.text) == (200, "Node emqx@127.0.0.1 is started\nemqx is running")
    assert Api(node).get("/status", format="json").json["app_status"] == "running"
    assert Api(node).get("/load_rebalance/availability_check").json == {}


def test_stats_count_the_connections():
    with Broker(SECURE) as b:
        api = Api(b).login()
        assert api.get("/stats", aggregate="true").json["connections.count"] == 0
        with connected(b, "one"), connected(b, "two"):
            assert api.get("/stats", aggregate="true").json["connections.count"] == 2


def test_nodes_stats_and_metrics(api):
    row, = api.get("/nodes").json
    assert row["node_status"] == "running" and re.fullmatch(r"[\d.]+[BKMGT]", row["memory_used"])
    assert api.get("/nodes/" + quoted(row["node"])).json["version"] == row["version"]
    assert api.get("/nodes/other@host").status == 404
    assert api.get("/metrics").json[0]["node"] == row["node"] and "messages.received" in api.get("/metrics").json[0]
    assert api.get("/monitor_current").json["node_uptime"] > 0
    assert api.get("/cluster").json["nodes"] == [row["node"]]
    assert api.put("/cluster", {"description": "of the plant"}).json == api.get("/cluster").json
    assert api.get("/cluster").json["description"] == "of the plant"
    assert api.request("PUT", "/configs", "cluster.name = other", {"Content-Type": "text/plain"}).status == 400
    assert api.get("/node_eviction/status").json == {"status": "disabled"}
    assert api.put("/telemetry/status", {"enable": False}).json == api.get("/telemetry/status").json == {"enable": False}
    assert api.put("/telemetry/status", {"enable": True}).status == 501
    assert api.get("/cluster/topology").json == [{"core_node": row["node"], "replicant_nodes": []}]


def test_unknown_paths_methods_and_what_is_not_built(api):
    assert (api.get("/nosuch").status, api.get("/nosuch").code) == (404, "NOT_FOUND")
    assert api.request("GET", "/nosuch", headers={"Accept": "text/plain"}).text == "404 - NOT FOUND"
    assert "<h1>" in api.request("GET", "/nosuch", headers={"Accept": "text/html,*/*"}).text
    assert (api.put("/publish").status, api.put("/publish").code) == (405, "METHOD_NOT_ALLOWED")
    assert api.get("/plugins/x").json == {"code": "NOT_IMPLEMENTED", "message": "Plugins: not built yet"}
    assert api.post("/plugins/x/move", {}).status == 501 and api.get("/pluginsx").status == 404


def test_codes_of_errors_are_explained(api):
    sources = "".join(f.read_text() for f in (Path(__file__).parents[3] / "broker/admin").rglob("*.c"))
    sources = re.sub(r'getenv\("\w+"\)|variable = "\w+"', "", sources)
    known = {row["code"] for row in api.get("/error_codes").json}
    assert set(re.findall(r'"([A-Z]+(?:_[A-Z]+)+)"', sources)) | {"FORBIDDEN"} <= known
    assert api.get("/error_codes/NOT_FOUND").json["description"] and api.get("/error_codes/NO_SUCH").status == 404


# --- clients ------------------------------------------------------------------


def test_clients_are_listed_filtered_and_paged(api, node, client_id):
    clients = [connected(node, f"{client_id}-{n}", username=f"u{n % 2}", keepalive=333) for n in range(7)]
    seen = []
    for page in (1, 2, 3, 4):
        answer = api.get("/clients", like_clientid=client_id, limit=3, page=page).json
        assert answer["meta"] == {"page": page, "limit": 3, "count": 7, "hasnext": page < 3}
        seen += [row["clientid"] for row in answer["data"]]
    assert sorted(seen) == [f"{client_id}-{n}" for n in range(7)]

    def found(**query):
        return sorted(row["clientid"][-1] for row in api.get("/clients", like_clientid=client_id, **query).json["data"])

    assert found(username="u1") == ["1", "3", "5"]
    assert found(clientid=[client_id + "-2", client_id + "-4"]) == ["2", "4"]
    assert found(conn_state="disconnected") == [] and len(found(conn_state="connected", proto_ver=5)) == 7
    assert found(proto_ver=4) == [] and len(found(ip_address="127.0.0.1")) == 7 and found(ip_address="10.1.1.1") == []
    assert found(gte_connected_at=int(time.time() * 1000) + 60000) == []
    assert len(found(lte_created_at="2999-01-01T00:00:00+02:00")) == 7
    assert api.get("/clients", clientid=client_id + "-1", fields="clientid,keepalive").json["data"] == [
        {"clientid": client_id + "-1", "keepalive": 333}]
    assert api.get("/clients", limit=0).status == 400 and api.get("/clients", proto_ver="x").code == "BAD_REQUEST"
    assert api.get("/clients", node="other@host").code == "NODE_DOWN"
    for c in clients:
        c.close()


def test_a_client_is_shown_and_kicked(api, node, client_id):
    with connected(node, client_id + "/a b", properties=[("session_expiry_interval", 60)]) as c:
        path = "/clients/" + quoted(client_id + "/a b")
        row = api.get(path).json
        assert row["connected"] and row["username"] is None and row["listener"] == "tcp:default"
        assert (row["ip_address"], row["expiry_interval"], row["proto_ver"]) == ("127.0.0.1", 60, 5)
        assert api.delete(path).status == 204
        p, = c.expect_close()
        assert p.code == KICKED
    assert eventually(lambda: api.get(path).status == 404)
    assert (api.get(path).code, api.delete(path).code) == ("CLIENTID_NOT_FOUND", "CLIENTID_NOT_FOUND")
    several = [connected(node, f"{client_id}{n}") for n in range(3)]
    assert api.post("/clients/kickout/bulk", [c.client_id for c in several] + ["nobody"]).status == 204
    for c in several:
        assert c.expect_close()


def test_what_authorization_remembers_of_a_client():
    before = time.time()
    with Broker("authorization.sources = [{ type = built_in_database }]") as b, connected(b, "c") as c:
        api = Api(b).login()
        c.publish("a", b"", qos=1)
        c.subscribe("b")
        rows = api.get("/clients/c/authorization/cache").json
        assert [(r["access"], r["topic"], r["result"]) for r in rows] == [("publish", "a", "allow"), ("subscribe", "b", "allow")]
        assert all(int(before) <= int(r["updated_time"] / 1000) <= time.time() + 1 for r in rows)
        assert api.delete("/clients/c/authorization/cache").status == 204
        assert api.get("/clients/c/authorization/cache").json == []
        assert api.get("/clients/nobody/authorization/cache").status == 404

        rules = "/authorization/sources/built_in_database/rules/clients"
        assert api.post(rules, [{"clientid": "c", "rules": [{"topic": "a", "permission": "deny", "action": "publish"}]}]).status == 204
        why = api.post("/authorization/explain", {"clientid": "c", "action": "publish", "topic": "a"}).json
        assert why["result"] == "deny" and "built_in_database" in why["reason"]
        assert api.post("/authorization/explain", {"clientid": "c", "action": "publish", "topic": "b"}).json["result"] == "allow"
        assert api.post("/authorization/explain", {"clientid": "c", "action": "publish", "topic": "#"}).code == "BAD_REQUEST"


def test_subscriptions_on_behalf_of_a_client(api, node, client_id, topic):
    with connected(node, client_id) as c:
        path = f"/clients/{client_id}"
        row = api.post(path + "/subscribe", {"topic": topic + "/+", "qos": 1}).json
        assert (row["topic"], row["qos"], row["clientid"]) == (topic + "/+", 1, client_id)
        assert api.post(path + "/subscribe", {"topic": "a/#/b"}).status == 400
        bulk = api.post(path + "/subscribe/bulk", [{"topic": "$share/g/" + topic}, {"topic": topic + "/x", "qos": 2}])
        assert [r["qos"] for r in bulk.json] == [0, 2]
        assert {r["topic"] for r in api.get(path + "/subscriptions").json} == {
            topic + "/+", topic + "/x", "$share/g/" + topic}
        assert [r["clientid"] for r in api.get("/subscriptions", topic=topic + "/x", qos=2).json["data"]] == [client_id]
        assert len(api.get("/subscriptions", clientid=client_id, match_topic=topic + "/x").json["data"]) == 2
        assert len(api.get("/subscriptions", share_group="g", clientid=client_id).json["data"]) == 1
        assert api.get("/topics/" + quoted(topic + "/+")).json[0]["topic"] == topic + "/+"
        assert api.get("/topics", topic=topic).json["meta"]["count"] == 1
        assert api.post("/publish", {"topic": topic + "/y", "payload": "hi", "qos": 1}).status == 200
        assert c.wait_for(PUBLISH).payload == b"hi"
        assert api.post(path + "/unsubscribe", {"topic": topic + "/+"}).status == 204
        assert api.post(path + "/unsubscribe/bulk", [{"topic": "$share/g/" + topic}, {"topic": topic + "/x"}]).status == 204
        assert api.get(path + "/subscriptions").json == []
        assert api.get("/topics/" + quoted(topic + "/+")).code == "TOPIC_NOT_FOUND"
    assert api.post("/clients/nobody/subscribe", {"topic": "a"}).status == 404


def test_what_waits_for_a_client_is_listed_in_pieces():
    with Broker("durable_sessions.enable = false") as b:
        api = Api(b).login()
        with connected(b, "c", properties=[("session_expiry_interval", 60), ("receive_maximum", 2)]) as c:
            c.subscribe("t", qos=1)
            for n in range(7):
                assert api.post("/publish", {"topic": "t", "payload": f"m{n}", "qos": 1}).status == 200
            inflight = api.get("/clients/c/inflight_messages", payload="plain").json
            assert [m["payload"] for m in inflight["data"]] == ["m0", "m1"]
            assert inflight["meta"] == {"start": "0", "position": "end_of_data"}
            first = api.get("/clients/c/mqueue_messages", limit=3).json
            assert [m["payload"] for m in first["data"]] == ["bTI=", "bTM=", "bTQ="]
            rest = api.get("/clients/c/mqueue_messages", position=first["meta"]["position"], payload="none").json
            assert len(rest["data"]) == 2 and "payload" not in rest["data"][0]
            assert rest["meta"]["position"] == "end_of_data"
            assert api.put("/clients/c/keepalive", {"interval": 77}).json["keepalive"] == 77
            assert api.put("/clients/c/keepalive", {"interval": 70000}).status == 400
            assert api.get("/sessions_count", since=int(time.time()) - 100).text == "1"
        assert api.get("/clients/nobody/mqueue_messages").code == "CLIENTID_NOT_FOUND"
        assert eventually(lambda: api.get("/sessions_count", since=int(time.time()) + 100).text == "0")


# --- messages -----------------------------------------------------------------


def test_publish_answers_as_emqx_does(api, node, client_id, topic):
    with connected(node, client_id) as c:
        c.subscribe(topic, qos=1)
        sent = {"topic": topic, "payload": "aGk=", "payload_encoding": "base64", "qos": 1, "properties": {
            "user_properties": {"k": "v"}, "content_type": "text/plain", "message_expiry_interval": 60}}
        answer = api.post("/publish", sent)
        assert answer.status == 200 and re.fullmatch("[0-9A-F]{32}", answer.json["id"])
        p = c.wait_for(PUBLISH)
        assert p.payload == b"hi" and ("user_property", ("k", "v")) in p.properties
        nobody = api.post("/publish", {"topic": topic + "/nobody", "payload": ""})
        assert (nobody.status, nobody.json) == (202, {"reason_code": 16, "message": "no_matching_subscribers"})
        bad = api.post("/publish", {"topic": "a/#", "payload": ""})
        assert (bad.status, bad.json["reason_code"]) == (400, 144)
        many = api.post("/publish/bulk", [{"topic": topic, "payload": str(n)} for n in range(3)] +
                        [{"topic": topic + "/nobody", "payload": ""}])
        assert many.status == 202 and [("id" in r) for r in many.json] == [True] * 3 + [False]
        assert [c.wait_for(PUBLISH).payload for _ in range(3)] == [b"0", b"1", b"2"]
    for body, why in (({"payload": ""}, "topic"), ({"topic": "a", "payload": []}, "payload"),
                      ({"topic": "a", "payload": "", "colour": 1}, "no other fields"), ([], "object")):
        answer = api.post("/publish", body)
        assert (answer.status, answer.code) == (400, "BAD_REQUEST") and why in answer.json["message"]
    assert api.post("/publish", "{").code == "BAD_REQUEST"
    assert api.request("POST", "/publish", "x", {"Content-Type": "text/plain"}).code == "UNSUPPORTED_MEDIA_TYPE"


def test_retained_messages_whatever_their_slashes(api, topic):
    names = ["/" + topic, topic + "//b", topic + "/a"]
    for name in names:
        api.post("/publish", {"topic": name, "payload": "kept", "retain": True, "qos": 1})
    assert eventually(lambda: api.get("/mqtt/retainer/messages", topic=topic + "/#").json["meta"]["count"] == 2)
    for name in names:
        assert eventually(lambda: api.get("/mqtt/retainer/message/" + quoted(name)).status == 200)
        row = api.get("/mqtt/retainer/message/" + quoted(name)).json
        assert (row["topic"], row["payload"], row["qos"]) == (name, "a2VwdA==", 1)
        assert api.delete("/mqtt/retainer/message/" + quoted(name)).status == 204
        assert eventually(lambda: api.get("/mqtt/retainer/message/" + quoted(name)).status == 404)
        assert api.delete("/mqtt/retainer/message/" + quoted(name)).status == 404


def test_a_topic_is_the_rest_of_the_path_if_a_proxy_has_decoded_its_slashes(api, topic):
    names = [topic, f"/{topic}", f"{topic}/", f"{topic}//b", f"{topic}/a/b"]
    for name in names:
        api.post("/publish", {"topic": name, "payload": "kept", "retain": True, "qos": 1})
    for name in names:
        path = f"/mqtt/retainer/message/{name}"
        assert eventually(lambda path=path: api.get(path).json.get("topic")) == name
        assert api.delete(path).status == 204

    name = names[-1]
    api.post("/publish", {"topic": f"$delayed/900/{name}", "payload": "later", "qos": 1})
    assert api.delete(f"/mqtt/delayed/messages/{name}").status == 204
    assert api.delete("/mqtt/delayed/messages/x/" + "0" * 32).code == "INVALID_NODE"
    assert api.post("/mqtt/topic_metrics", {"topic": name}).status == 200
    assert api.get(f"/mqtt/topic_metrics/{name}").json["topic"] == name
    assert api.delete(f"/mqtt/topic_metrics/{name}").status == 204


def test_a_delayed_topic_of_two_levels_is_not_taken_for_a_node_and_an_id(api):
    def left():
        return sorted(row["topic"] for row in api.get("/mqtt/delayed/messages").json["data"] if "two-levels" in row["topic"])

    names = sorted(["two-levels/m", "two-levels//m", "/two-levels/m", "two-levels/m/", "two-levels/a b", "two-levels/" + "0" * 32])
    for name in names:
        assert api.post("/publish", {"topic": f"$delayed/900/{name}", "payload": "later", "qos": 1}).status == 200
    for n, name in enumerate(names, 1):
        assert api.delete("/mqtt/delayed/messages/" + name.replace(" ", "%20")).status == 204 and left() == names[n:]
    assert api.delete("/mqtt/delayed/messages/two-levels/m").code == "MESSAGE_ID_NOT_FOUND"


def test_delayed_messages_wait_in_order(api, topic):
    for seconds in (900, 300, 600):
        assert api.post("/publish", {"topic": f"$delayed/{seconds}/{topic}", "payload": "later", "qos": 1}).status == 200
    rows = [r for r in api.get("/mqtt/delayed/messages").json["data"] if r["topic"] == topic]
    assert [r["delayed_interval"] for r in rows] == [300, 600, 900] and 200 < rows[0]["delayed_remaining"] <= 300
    one = api.get(f"/mqtt/delayed/messages/{rows[0]['node']}/{rows[0]['msgid']}").json
    assert (one["payload"], one["topic"]) == ("bGF0ZXI=", topic)
    assert api.get(f"/mqtt/delayed/messages/{rows[0]['node']}/" + "0" * 32).code == "MESSAGE_ID_NOT_FOUND"
    assert api.get(f"/mqtt/delayed/messages/x/{rows[0]['msgid']}").code == "INVALID_NODE"

    def left():
        return [r["delayed_interval"] for r in api.get("/mqtt/delayed/messages").json["data"] if r["topic"] == topic]

    path = f"/mqtt/delayed/messages/{rows[1]['node']}/{rows[1]['msgid']}"
    assert api.delete(path).status == 204 and left() == [300, 900] and api.delete(path).code == "MESSAGE_ID_NOT_FOUND"
    assert api.delete(f"/mqtt/delayed/messages/{quoted(topic)}").status == 204 and left() == []


# --- listeners, settings, data --------------------------------------------------


def test_listeners(node, api):
    row, = api.get("/listeners", type="tcp").json
    assert (row["id"], row["status"]["running"], row["enable"]) == ("tcp:default", True, True)
    assert row["bind"].endswith(f":{node.port()}") and "tcp_options" in row
    assert api.post("/listeners/tcp:default/stop").status == 200
    assert not api.get("/listeners/tcp%3Adefault").json["status"]["running"]
    assert api.post("/listeners/tcp:default/start").status == 200 and api.post("/listeners/tcp:default/restart").status == 200
    assert api.get("/listeners/tcp:default").json["status"]["running"]
    assert api.get("/listeners/tcp:nosuch").code == api.post("/listeners/tcp:nosuch/start").code == "BAD_LISTENER_ID"


def test_settings_are_read_and_changed():
    with Broker("mqtt.max_topic_levels = 7") as b:
        api = Api(b).login()
        text = api.get("/configs")
        assert text.headers["Content-Type"] == "text/plain" and "max_topic_levels = 7" in text.text
        assert api.get("/configs/mqtt").json["max_packet_size"] == "1MB"
        assert api.get("/configs", key="mqtt.max_topic_levels").text == "7\n" and api.get("/configs/nosuch").status == 404
        assert api.get("/configs/dashboard").json["default_password"] == "******"

        def put(hocon, **query):
            return api.request("PUT", "/configs", hocon, {"Content-Type": "text/plain"}, **query)

        assert put('mqtt { max_inflight = 9, max_qos_allowed = 1 }').status == 200
        assert put("mqtt.max_inflight = 11").status == 200
        mqtt = api.get("/configs/mqtt").json
        assert (mqtt["max_inflight"], mqtt["max_qos_allowed"]) == (11, 1)
        assert put("mqtt.max_inflight = 12", mode="replace").status == 200
        mqtt = api.get("/configs/mqtt").json
        assert (mqtt["max_inflight"], mqtt["max_qos_allowed"]) == (12, 2)
        shadowed = put("mqtt.max_topic_levels = 8")
        assert shadowed.status == 400 and "configuration file" in str(shadowed.json["errors"]["mqtt"])
        assert put('api_key.bootstrap_file = "x"\nauthentication = [{mechanism = jwt, algorithm = hmac-based, secret = "s3-of-jwt"}]').status == 200
        assert put('log.console.level = debug, authentication = "******"').status == 200
        assert "s3-of-jwt" in (b.data_dir / "configs" / "cluster.hocon").read_text() and "s3-of-jwt" not in api.get("/configs").text
        assert put('dashboard.listeners.https.ssl_options.password = "******"').status == 400
        assert put("mqtt.max_inflight = many").status == put("node.name = x").status == put("{").status == 400
        assert api.get("/configs/mqtt").json["max_inflight"] == 12
        b.stop()
        b.start()
        assert Api(b).login().get("/configs/mqtt").json["max_inflight"] == 12


def test_features_have_their_settings():
    with Broker() as b:
        api = Api(b).login()
        for path, changed in (("/mqtt/retainer", {"max_payload_size": "2MB"}), ("/mqtt/delayed", {"max_delayed_messages": 5}), ("/tracing", {"max_traces": 5}),
                              ("/configs/flapping_detect", {"max_count": 9})):
            assert changed.items() <= api.put(path, changed).json.items()
            assert changed.items() <= api.get(path).json.items()
        rule = {"action": "publish", "source_topic": "a/#", "dest_topic": "b", "re": "^a/(.+)$"}
        assert api.get("/mqtt/topic_rewrite").json == [] == api.get("/mqtt/auto_subscribe").json
        assert api.put("/mqtt/topic_rewrite", [rule]).json == [rule]
        assert api.put("/mqtt/auto_subscribe", [{"topic": "welcome", "qos": 1}]).status == 200
        assert api.get("/mqtt/auto_subscribe").json[0]["topic"] == "welcome"
        with connected(b, "c"):
            assert eventually(lambda: [r["topic"] for r in api.get("/clients/c/subscriptions").json] == ["welcome"])
        assert api.put("/mqtt/delayed", {"nosuch": 5}).status == 400
        assert api.put("/configs/node", {"name": "x@y"}).status == 400


def test_who_is_banned_and_what_rules_say(api):
    assert api.get("/authorization/sources/built_in_database/rules/all").status == 404    # it is no source there
    with Broker("authorization.sources = [{type = built_in_database}]") as b:
        api = Api(b).login()
        ban = api.post("/banned", {"as": "clientid", "who": "bad/one", "reason": "noise", "until": "2999-01-01T00:00:00Z"})
        assert ban.status == 200 and ban.json["by"] == "mgmt_api" and ban.json["until"].startswith("2999-01-01T00:00:00")
        assert api.post("/banned", {"as": "peerhost_net", "who": "10.0.0.0/8"}).json["until"] == "infinity"
        assert api.post("/banned", {"as": "peerhost", "who": "nonsense"}).status == 400
        with Client(b.port()) as c:
            assert c.connect("bad/one").code == 0x8A
        assert [r["who"] for r in api.get("/banned", like_clientid="bad").json["data"]] == ["bad/one"]
        assert api.get("/banned").json["meta"]["count"] == 2
        assert api.delete("/banned/clientid/" + quoted("bad/one")).status == 204
        assert api.delete("/banned/clientid/" + quoted("bad/one")).status == 404
        with connected(b, "bad/one"):
            pass
        assert api.delete("/banned").status == 204 and api.get("/banned").json["data"] == []

        rules = "/authorization/sources/built_in_database/rules"
        deny = {"topic": "secret/#", "permission": "deny", "action": "subscribe"}
        assert api.post(rules + "/clients", [{"clientid": "c", "rules": [deny]}]).status == 204
        assert api.post(rules + "/clients", [{"clientid": "c", "rules": [deny]}]).code == "ALREADY_EXISTS"
        assert api.get(rules + "/clients/c").json["rules"][0]["topic"] == "secret/#"
        assert api.put(rules + "/clients/c", {"rules": [{**deny, "permission": "perhaps"}]}).status == 400
        assert api.post(rules + "/all", {"rules": [deny]}).status == 204 and len(api.get(rules + "/all").json["rules"]) == 1
        assert api.get(rules + "/clients", like_clientid="c").json["meta"]["count"] == 1
        assert api.get(rules + "/users").json["data"] == [] and api.get(rules + "/users/joe").status == 404
        assert api.delete(rules + "/clients/c").status == 204 and api.get(rules + "/clients/c").status == 404
        assert api.put("/authorization/settings", {"no_match": "deny"}).json["no_match"] == "deny"
        assert "sources" in api.get("/authorization/sources").json


STAY = [("session_expiry_interval", 3600)]


def fill(b):
    """A session that is owed messages of every kind, a retained message, a user and a setting."""
    with connected(b, "away", properties=STAY, clean=False) as c:
        c.subscribe("plant/+/state", qos=1)
        c.subscribe("$share/g/plant/shared", qos=2)
        c.subscribe("exact", qos=2, retain_as_published=True)
    api = Api(b).login()
    assert eventually(lambda: not api.get("/clients/away").json["connected"])
    for n in range(300):
        assert api.post("/publish/bulk", [{"topic": f"plant/{n}/state", "payload": str(n), "qos": 1},
                                          {"topic": "exact", "payload": f"x{n}", "qos": 2}]).status == 200
    api.post("/publish", {"topic": "kept/1", "payload": "k", "qos": 1, "retain": True,
                          "properties": {"user_properties": {"a": "b"}}})
    assert api.post("/users", {"username": "joe", "password": "secret-123"}).status == 200
    for levels in (70, 77):
        assert api.put("/configs/mqtt", {"max_topic_levels": levels}).status == 200
    assert eventually(lambda: api.get("/mqtt/retainer/message/kept%2F1").status == 200)
    return api


def check(b):
    api = Api(b).login("joe", "secret-123")
    assert eventually(lambda: api.get("/configs/mqtt").json["max_topic_levels"] == 77)
    assert eventually(lambda: api.get("/mqtt/retainer/message/kept%2F1").json.get("payload") == "aw==")
    assert {(r["topic"], r["qos"]) for r in api.get("/clients/away/subscriptions").json} == {
        ("plant/+/state", 1), ("$share/g/plant/shared", 2), ("exact", 2)}
    with Client(b.port()) as c:
        assert c.connect("away", clean=False, properties=STAY).session_present
        got = {"exact": [], "plant": []}
        while sum(map(len, got.values())) < 600:
            p = c.wait_for(PUBLISH)
            got[p.topic.split("/")[0]].append(p.payload)
            c.send_bytes(ack(PUBACK if p.qos == 1 else PUBREC, p.packet_id))
            if p.qos == 2:
                c.wait_for(PUBREL)
                c.send_bytes(ack(PUBCOMP, p.packet_id))
        assert got["exact"] == [b"x%d" % n for n in range(300)]
        assert sorted(got["plant"], key=int) == [b"%d" % n for n in range(300)]    # its topics lie in several shards
        c.expect_nothing()


@pytest.mark.slow
@pytest.mark.parametrize("durable", ["true", "false"])
def test_data_goes_to_another_node(durable, tmp_path):
    """By the command line one way, by the API the other."""
    conf = f"durable_sessions.enable = {durable}\nnode.workers = 2"
    with Broker(conf) as one, Broker(conf) as two:
        api = fill(one)
        file = api.post("/data/export").json
        assert Api(two).login().put("/configs/mqtt", {"max_inflight": 11}).status == 200
        assert [f["filename"] for f in api.get("/data/files").json["data"]] == [file["filename"]]
        archive = api.get("/data/files/" + file["filename"]).bytes
        assert len(archive) == file["size"] and b"secret-123" not in archive
        said = subprocess.run([binary(), "ctl", "--data", two.data_dir, "data", "import",
                               one.data_dir / "backup" / file["filename"]], capture_output=True, text=True, timeout=60)
        assert said.returncode == 0 and "sessions: 1, their messages: 600, sessions left alone: 0" in said.stdout, said.stdout
        if durable == "true":    # the import has ended, so it is on disk
            two.kill9()
            two.start()
        check(two)

        other = Api(two).login()
        boundary = "frontier"
        kind = {"Content-Type": f"multipart/form-data; boundary={boundary}"}
        unusable = re.sub(rb'\{"settings":.*', b'{"settings":"mqtt.max_awaiting_rel = many"}', archive)
        assert unusable != archive
        for spoilt in (archive[:-20], unusable):    # nothing of it is taken
            body = (f'--{boundary}\r\nContent-Disposition: form-data; name="filename"; filename="a.jsonl"\r\n\r\n'.encode() +
                    spoilt + f"\r\n--{boundary}--\r\n".encode())
            assert other.request("POST", "/data/files", body, kind).status == 204
            refused = other.post("/data/import", {"filename": "a.jsonl"})
            assert refused.status == 400, refused.text
        trial = two.data_dir / "configs" / "cluster.hocon.part"
        trial.mkdir()    # its settings cannot be tried: that is not the file's fault
        failed = other.post("/data/import", {"filename": "a.jsonl"})
        assert failed.status == 500 and "could not read or write" in failed.json["message"], failed.text
        trial.rmdir()
        assert other.put("/configs/mqtt", {"max_topic_levels": 71}).status == 200
        assert other.post("/data/import", {"filename": "../pid"}).status == 400
        assert other.delete("/data/files/a.jsonl").status == 204


# --- descriptions, figures ------------------------------------------------------


@pytest.mark.slow
def test_the_description_is_valid_openapi(node, tmp_path):
    answer = Api(node, base="").get("/api-docs/swagger.json")
    file = tmp_path / "swagger.json"
    file.write_bytes(answer.bytes)
    checked = subprocess.run(["node", str(Path(__file__).parents[2] / "support/js/openapi.js"), str(file)],
                             capture_output=True, text=True, timeout=120)
    assert checked.returncode == 0, checked.stdout + checked.stderr
    for path, methods in answer.json["paths"].items():
        for operation in methods.values():
            named = {p["name"] for p in operation["parameters"] if p["in"] == "path"}
            assert named == set(re.findall(r"\{(\w+)\}", path))
    schemas = answer.json["components"]["schemas"]    # else a generated client can neither set nor read a type's own fields
    assert schemas["new_part"]["additionalProperties"] and schemas["new_part"]["properties"]["parameters"]["additionalProperties"]
    assert "status" in schemas["part"]["required"]
    assert "url" in Api(node).login().get("/settings_schema").json["connectors"]["http"]["required"]


def test_azure_api_management_takes_the_description(node):
    description = Api(node, base="").get("/api-docs/swagger.json").json
    assert complaints(description) == []

    def spoilt(spoil):
        document = copy.deepcopy(description)
        spoil(document, document["paths"]["/clients/{clientid}"]["get"], document["components"]["schemas"]["client"])
        return "; ".join(complaints(document))

    # what it would refuse is found
    assert "is not supported" in spoilt(lambda d, get, client: d.update(openapi="3.2.0"))
    assert "x-own is not supported" in spoilt(lambda d, get, client: get.update({"x-own": 1}))
    assert "client refers to itself" in spoilt(lambda d, get, client: client["properties"].update(peer={"$ref": "#/components/schemas/client"}))
    assert "no schema of this document" in spoilt(lambda d, get, client: client["properties"].update(peer={"$ref": "other.json"}))
    assert "is the same as" in spoilt(lambda d, get, client: get.update(operationId="GET-Clients"))
    assert "1 to 80 characters" in spoilt(lambda d, get, client: get.update(operationId="x" * 81))
    assert "body is discarded" in spoilt(lambda d, get, client: get.update(requestBody={}))
    assert "schema is inline" in spoilt(lambda d, get, client: get["responses"]["200"]["content"]["application/json"].update(schema={}))
    assert "two parameters" in spoilt(lambda d, get, client: get["parameters"].append(
        {"name": "ClientId", "in": "query", "required": True, "schema": {}}))
    assert "not those of the path" in spoilt(lambda d, get, client: get["parameters"].clear())


def test_prometheus_reads_the_figures(node, client_id):
    with connected(node, client_id):
        answer = Api(node).get("/prometheus/stats")
        assert answer.headers["Content-Type"].startswith("text/plain; version=0.0.4")
        assert int(re.search(r"^emqx_live_connections_count (\d+)$", answer.text, re.M).group(1)) >= 1
    names = set(re.findall(r"^(emqx_\w+) ", answer.text, re.M))
    assert {"emqx_bytes_received", "emqx_packets_connect", "emqx_messages_dropped_expired", "emqx_vm_cpu_use",
            "emqx_cluster_nodes_running", "emqx_subscriptions_shared_count", "emqx_client_disconnected"} <= names
    checked = subprocess.run(["promtool", "check", "metrics"], input=answer.text, capture_output=True, text=True, timeout=60)
    # 3 is lint, which EMQX's names do not pass: counters without _total, gauges with _count, milliseconds
    complaints = [line for line in checked.stderr.splitlines()
                  if not re.search(r'"_total" suffix|"_count" suffix|abbreviated units', line)]
    assert checked.returncode in (0, 3) and not complaints, complaints


# --- HTTP -----------------------------------------------------------------------


def talk(port, data, seconds=60):
    with socket.create_connection(("127.0.0.1", port), timeout=seconds) as s:
        s.sendall(data)
        answer = b""
        try:
            while chunk := s.recv(65536):
                answer += chunk
        except ConnectionResetError:
            pass
        return answer


@pytest.mark.parametrize("data, status", [
    (b"nonsense\r\n\r\n", 400), (b"GET /status HTTP/3.0\r\n\r\n", 505), (b"BREW /pot HTTP/1.1\r\n\r\n", 501),
    (b"GET status HTTP/1.1\r\n\r\n", 400), (b"GET / HTTP/1.1\r\nA: " + b"x" * 20000, 431),
    (b"POST /x HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n", 400),
    (b"POST /x HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\nffffffff\r\n", 413), (b"GET /status HTTP/1.1\n\n", 400),
    (b"POST /x HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n", 400),
    (b"POST /x HTTP/1.1\r\nContent-Length: -1\r\n\r\n", 400),
    (b"POST /x HTTP/1.1\r\nContent-Length: 99999999999\r\n\r\n", 413),
    (b"GET /status HTTP/1.1\r\n" + b"A: b\r\n" * 101 + b"\r\n", 431),
    (b"GET /api/v5/clients/%zz HTTP/1.0\r\n\r\n", 401),
], ids=lambda v: repr(v[:24]) if isinstance(v, bytes) else str(v))
def test_hostile_requests_are_refused(node, data, status):
    assert talk(node.api_port(), data).startswith(b"HTTP/1.1 %d " % status)
    assert Api(node).get("/status").status == 200


def test_requests_behind_one_another_and_head(node):
    port = node.api_port()
    answer = talk(port, b"GET /status HTTP/1.1\r\n\r\n" * 5 + b"HEAD /status HTTP/1.1\r\nConnection: close\r\n\r\n")
    assert answer.count(b"HTTP/1.1 200 OK") == 6 and answer.count(b"emqx is running") == 5
    answer = talk(port, b"POST /api/v5/login HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 2\r\n"
                        b"Connection: close\r\n\r\n{}")
    assert answer.startswith(b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 400 ")


def test_silent_clients_do_not_keep_others_out(node):
    idle = [socket.create_connection(("127.0.0.1", node.api_port())) for _ in range(50)]
    for s in idle:
        s.send(b"GET /sta")
    assert Api(node).get("/status").status == 200
    for s in idle:
        s.close()


def test_curl_over_tls_and_over_the_socket(node):
    ca = str(certificates().ca)
    url = f"https://localhost:{node.api_port('https')}/api/v5"
    login = subprocess.run(["curl", "-sS", "--cacert", ca, url + "/login", "-H", "Content-Type: application/json", "-d",
                            '{"username": "admin", "password": "public"}'], capture_output=True, text=True, timeout=60)
    token = json.loads(login.stdout)["token"]
    nodes = subprocess.run(["curl", "-sS", "--cacert", ca, url + "/nodes", "-H", "Authorization: Bearer " + token],
                           capture_output=True, text=True, timeout=60)
    assert json.loads(nodes.stdout)[0]["node_status"] == "running"
    local = subprocess.run(["curl", "-sS", "--unix-socket", str(node.data_dir / "ctl.sock"), "http://node/api/v5/nodes"],
                           capture_output=True, text=True, timeout=60)
    assert json.loads(local.stdout)[0]["node_status"] == "running"
    assert Api(node).post("/ctl", ["status"]).status == 401
