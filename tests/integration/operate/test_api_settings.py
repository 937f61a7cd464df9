"""The REST API and `ctl` change the broker's settings: in force at once, kept over a restart, and no client notices."""
import hashlib
import json
import socket
import subprocess
import pytest

from concurrent.futures import ThreadPoolExecutor

from support.nodes.api import Api, basic, quoted
from support.nodes.broker import Broker, binary, certificates
from support.mqtt.mqtt_raw import Client

BUILT_IN = {"mechanism": "password_based", "backend": "built_in_database", "user_id_type": "username",
            "password_hash_algorithm": {"name": "sha256", "salt_position": "suffix"}}
JWT = {"mechanism": "jwt", "algorithm": "hmac-based", "secret": "s3cret-of-tokens", "from": "password"}
BUILT_IN_ID = "password_based:built_in_database"


def connected(b, client_id, port=None, **how):
    c = Client(port or b.port())
    assert c.connect(client_id, **how).code == 0
    return c


def code_of(b, port=None, **how):
    with Client(port or b.port()) as c:
        return c.connect("", **how).code


def put_text(api, hocon, **query):
    return api.request("PUT", "/configs", hocon, {"Content-Type": "text/plain"}, **query)


def ctl(b, *words):
    return subprocess.run([binary(), "ctl", "--data", b.data_dir, *map(str, words)], capture_output=True, text=True, timeout=60,
                          cwd=b.folder)


def cluster_file(b):
    return (b.data_dir / "configs" / "cluster.hocon").read_text()


# --- authenticators -----------------------------------------------------------


def test_a_chain_is_built_ordered_and_taken_down_under_its_clients():
    with Broker() as b, connected(b, "stays") as stays:
        api = Api(b).login()
        made = api.post("/authentication", BUILT_IN)
        assert made.status == 200 and made.json["id"] == BUILT_IN_ID and made.json["enable"] is True, made.text
        again = api.post("/authentication", BUILT_IN)
        assert (again.status, again.code) == (409, "ALREADY_EXISTS")
        path = "/authentication/" + quoted(BUILT_IN_ID)
        assert api.post(path + "/users", {"user_id": "joe", "password": "right"}).status == 201
        assert code_of(b, username="joe", password="right") == 0 and code_of(b, username="joe", password="wrong") != 0
        assert api.get(path + "/status").json["metrics"]["failed"] == 1
        assert api.post(path + "/metrics/reset").status == 204 and api.post("/authentication/jwt/metrics/reset").status == 404
        assert api.get(path + "/status").json["metrics"]["failed"] == 0

        token = api.post("/authentication", JWT)
        assert token.json["secret"] == "******" and "s3cret" not in api.get("/authentication").text
        assert api.put("/authentication/jwt", {**token.json, "from": "username"}).status == 204    # as it was shown
        assert "s3cret-of-tokens" in cluster_file(b) and api.get("/authentication/jwt").json["from"] == "username"

        def order():
            return [a["id"] for a in api.get("/authentication").json]

        assert order() == [BUILT_IN_ID, "jwt"]
        assert api.put("/authentication/jwt/position/front").status == 204 and order() == ["jwt", BUILT_IN_ID]
        assert api.put("/authentication/jwt/position/" + quoted("after:" + BUILT_IN_ID)).status == 204
        assert order() == [BUILT_IN_ID, "jwt"]
        assert api.put("/authentication/jwt/position/middle").status == 400
        assert api.put("/authentication/jwt/position/before:nobody").status == 404
        assert api.put("/authentication/order", [{"id": "jwt"}, {"id": BUILT_IN_ID}]).status == 204
        assert order() == ["jwt", BUILT_IN_ID]
        assert "jwt" in api.put("/authentication/order", [{"id": BUILT_IN_ID}]).json["message"]

        assert api.put("/authentication/settings", {"node_cache": {"cache_ttl": "7s"}}).status == 204
        assert api.get("/authentication/settings").json["node_cache"]["cache_ttl"] == "7s"
        assert stays.is_open()
        b.stop()
        b.start()
        api = Api(b).login()
        assert order() == ["jwt", BUILT_IN_ID]
        assert code_of(b, username="joe", password="right") == 0 and code_of(b, username="joe", password="wrong") != 0
        assert api.delete(path).status == 204 and api.delete(path).status == 404
        assert api.delete("/authentication/jwt").status == 204 and api.get("/authentication").json == []
        assert code_of(b) == 0    # nobody is asked for anything


def test_authenticators_that_cannot_work_are_refused():
    with Broker('authentication = [{ mechanism = cinfo, checks = [] }]') as b:
        api = Api(b).login()
        fixed = api.post("/authentication", BUILT_IN)    # the chain is the file's
        assert fixed.status == 400 and "configuration file" in fixed.json["message"]
    with Broker() as b:
        api = Api(b).login()
        for wrong, why in (({"mechanism": "jwt", "algorithm": "hmac-based"}, "secret"), ({"mechanism": "magic"}, "mechanism"),
                           ({"mechanism": "password_based"}, "backend"), ({**BUILT_IN, "user_id_type": 7}, "user_id_type"),
                           ({"mechanism": "scram", "backend": "http"}, "url"), ({**JWT, "secret": "******"}, "secret")):
            answer = api.post("/authentication", wrong)
            assert (answer.status, answer.code) == (400, "BAD_REQUEST") and why in answer.json["message"], answer.text
        assert api.get("/authentication").json == [] and code_of(b) == 0
        assert api.post("/authentication", BUILT_IN).status == 200
        other = api.put("/authentication/" + quoted(BUILT_IN_ID), JWT)
        assert other.status == 400 and "type is not allowed" in other.json["message"]


def test_users_come_from_a_file():
    with Broker() as b:
        api = Api(b).login()
        assert api.post("/authentication", BUILT_IN).status == 200
        path = "/authentication/" + quoted(BUILT_IN_ID)
        rows = [{"user_id": "joe", "password": "right"}, {"user_id": "eve", "password": "other", "is_superuser": True}, {"user_id": "nobody"}]
        counts = api.post(path + "/import_users", rows, type="plain")
        assert counts.json == {"total": 3, "success": 2, "override": 0, "skipped": 0, "failed": 1,
                               "errors": [{"line": 1, "reason": "element 3: password is missing or empty"}]}, counts.text
        hashed = hashlib.sha256(b"fromcsv" + b"salt").hexdigest()
        form = (f'--x\r\nContent-Disposition: form-data; name="filename"; filename="a.csv"\r\n\r\n'
                f"user_id,password_hash,salt,is_superuser\njoe,{hashed},salt,false\r\n--x--\r\n")
        counts = api.request("POST", path + "/import_users", form, {"Content-Type": "multipart/form-data; boundary=x"})
        assert (counts.json["total"], counts.json["override"]) == (1, 1), counts.text
        assert code_of(b, username="joe", password="fromcsv") == 0 and code_of(b, username="eve", password="other") == 0
        assert api.request("POST", path + "/import_users", "nonsense", {"Content-Type": "text/plain"}).status == 400
        assert api.post("/authentication/jwt/import_users", rows).status == 404
        assert not list(b.data_dir.glob("users-*"))


def test_a_listener_has_a_chain_of_its_own():
    with Broker('listeners.tcp.guarded.bind = "127.0.0.1:0"') as b:
        api = Api(b).login()
        guarded = b.port("tcp:guarded")
        path = "/listeners/tcp:guarded/authentication"
        assert api.get(path).json == [] and api.get("/listeners/tcp:nosuch/authentication").status == 404
        assert api.post(path, BUILT_IN).json["id"] == BUILT_IN_ID
        users = f"{path}/{quoted(BUILT_IN_ID)}/users"
        assert api.post(users, {"user_id": "joe", "password": "right"}).status == 201
        assert [u["user_id"] for u in api.get(users).json["data"]] == ["joe"]
        assert code_of(b, guarded) != 0 and code_of(b, guarded, username="joe", password="right") == 0
        assert code_of(b) == 0 and api.get("/authentication").json == []    # others are as they were
        assert api.delete(f"{path}/{quoted(BUILT_IN_ID)}").status == 204 and code_of(b, guarded) == 0


# --- access rules -------------------------------------------------------------


def allowed(c, topic):
    return c.subscribe(topic).codes[0] < 0x80


def test_sources_of_rules_are_added_changed_and_moved():
    with Broker() as b:
        api = Api(b).login()
        rules = '{deny, all, subscribe, ["secret/#"]}.\n{allow, all}.'
        with connected(b, "c") as c:
            assert allowed(c, "secret/a")
            made = api.post("/authorization/sources", {"type": "file", "enable": True, "rules": rules})
            assert made.status == 204, made.text
            assert not allowed(c, "secret/b") and allowed(c, "open")
            assert api.get("/authorization/sources/file").json == {"type": "file", "enable": True, "rules": rules}
            assert api.post("/authorization/sources", {"type": "file", "rules": rules}).code == "BAD_REQUEST"
            broken = api.put("/authorization/sources/file", {"type": "file", "rules": "{deny, all"})
            assert broken.status == 400 and "rules" in broken.json["message"]
            assert not allowed(c, "secret/c")    # the ones before hold
            assert api.put("/authorization/sources/file", {"type": "http"}).status == 400
            counts = api.get("/authorization/sources/file/status").json
            assert counts["status"] == "connected" and counts["metrics"]["deny"] >= 2

            assert api.post("/authorization/sources", {"type": "built_in_database"}).status == 204

            def order():
                return [s["type"] for s in api.get("/authorization/sources").json["sources"]]

            assert order() == ["built_in_database", "file"]    # a new one is asked first
            assert api.post("/authorization/sources/file/move", {"position": "front"}).status == 204
            assert order() == ["file", "built_in_database"]
            assert api.post("/authorization/sources/file/move", {"position": "after:http"}).status == 404
            assert api.put("/authorization/sources/order", [{"type": "built_in_database"}, {"type": "file"}]).status == 204
            assert order() == ["built_in_database", "file"]
            assert api.put("/authorization/settings", {"no_match": "deny", "deny_action": "ignore"}).json["no_match"] == "deny"
            assert api.delete("/authorization/cache").status == 204
            b.stop()
            b.start()
            api = Api(b).login()
            assert order() == ["built_in_database", "file"]
        rules = "/authorization/sources/built_in_database/rules"
        assert api.post(rules + "/all", {"rules": [{"topic": "open", "permission": "allow", "action": "all"}]}).status == 204
        assert api.delete(rules).status == 400    # in use
        assert api.put("/authorization/sources/built_in_database", {"type": "built_in_database", "enable": False}).status == 204
        assert api.delete(rules).status == 204 and api.get(rules + "/all").json["rules"] == []
        assert api.delete("/authorization/sources/file").status == 204
        assert api.get("/authorization/sources/file").status == api.delete("/authorization/sources/file").status == 404
        with connected(b, "c") as c:
            assert not allowed(c, "open")    # no_match


# --- listeners ----------------------------------------------------------------


def test_listeners_come_change_and_go_while_others_serve_on():
    with Broker("node.workers = 2") as b, connected(b, "elsewhere") as elsewhere:
        api = Api(b).login()
        made = api.post("/listeners", {"type": "tcp", "name": "demo", "bind": "127.0.0.1:0", "max_connections": 100})
        assert made.status == 200 and made.json["id"] == "tcp:demo" and made.json["status"]["running"], made.text
        port = int(made.json["bind"].rpartition(":")[2])
        assert api.post("/listeners", {"type": "tcp", "name": "demo", "bind": "127.0.0.1:0"}).code == "BAD_LISTENER_ID"
        with connected(b, "here", port) as here:
            sent = {**api.get("/listeners/tcp:demo").json, "max_connections": 50, "mountpoint": "m/"}
            changed = api.put("/listeners/tcp:demo", sent)
            assert (changed.json["max_connections"], changed.json["mountpoint"]) == (50, "m/"), changed.text
            assert b.port("tcp:demo") == port and here.is_open()

            with socket.create_server(("127.0.0.1", 0)) as taken:
                busy = api.put("/listeners/tcp:demo", {"type": "tcp", "bind": "127.0.0.1:%d" % taken.getsockname()[1]})
                assert busy.status == 400 and "cannot listen" in busy.json["message"]
                new = api.post("/listeners", {"type": "tcp", "name": "other", "bind": "127.0.0.1:%d" % taken.getsockname()[1]})
                assert new.status == 400 and api.get("/listeners/tcp:other").status == 404
            assert api.get("/listeners/tcp:demo").json["status"]["running"] and here.is_open()

            assert api.post("/listeners/tcp:demo/stop").status == 200 and here.is_open()
            assert api.put("/mqtt/delayed", {"max_delayed_messages": 7}).status == 200
            assert not api.get("/listeners/tcp:demo").json["status"]["running"]    # what was stopped stays so
            assert api.post("/listeners/tcp:demo/start").status == 200
            assert api.post("/listeners/tcp:demo/restart").status == 200
        with connected(b, "here", b.port("tcp:demo")) as here:
            assert api.post("/listeners/tcp:demo/restart").status == 200
            here.expect_close()    # its own clients, and no others
        b.stop()
        b.start()
        api = Api(b).login()
        with connected(b, "here", b.port("tcp:demo")) as here, connected(b, "elsewhere") as elsewhere:
            assert api.get("/listeners/tcp:demo").json["max_connections"] == 50
            assert api.delete("/listeners/tcp:demo").status == 204
            here.expect_close()
            assert elsewhere.is_open() and api.get("/listeners/tcp:demo").status == 404
        for wrong in ({"type": "udp", "name": "x"}, {"type": "tcp", "name": "a b"}, {"name": "x"},
                      {"type": "tcp", "name": "x", "bind": "nowhere"}, {"type": "tcp", "name": "x", "max_connections": "many"},
                      {"type": "ssl", "name": "x", "bind": "127.0.0.1:0", "ssl_options": {"certfile": "/nosuch.pem"}}):
            assert api.post("/listeners", wrong).status == 400, wrong
        certs = certificates()
        tls = api.post("/listeners", {"type": "ssl", "name": "tls", "bind": "127.0.0.1:0", "ssl_options": {
            "cacertfile": str(certs.ca), "certfile": str(certs.server_cert), "keyfile": str(certs.server_key)}})
        assert tls.json["status"]["running"], tls.text
        assert api.delete("/listeners/ws:default").status == 400    # the file turns it off: it is the file's


# --- rules --------------------------------------------------------------------


def test_rules_are_made_changed_and_removed_while_messages_flow():
    with Broker('rule_engine.rules.fixed { sql = "SELECT * FROM \\"f\\"", actions = [] }') as b, connected(b, "c") as c:
        api = Api(b).login()
        c.subscribe("out/#", qos=1)
        republish = {"function": "republish", "args": {"topic": "out/${topic}", "payload": "${payload}", "qos": 1}}
        made = api.post("/rules", {"id": "copy", "sql": 'SELECT * FROM "in/#"', "actions": [republish], "description": "copies"})
        assert made.status == 201 and made.json["from"] == ["in/#"] and made.json["enable"], made.text
        assert api.post("/rules", {"id": "copy", "sql": 'SELECT * FROM "in/#"', "actions": []}).status == 400
        c.publish("in/1", b"x", qos=1)
        assert c.message().topic == "out/in/1"
        metrics = api.get("/rules/copy/metrics").json
        assert metrics["metrics"]["matched"] == metrics["metrics"]["actions.success"] == 1
        assert api.put("/rules/copy/metrics/reset").status == 204
        assert api.get("/rules/copy/metrics").json["metrics"]["matched"] == 0

        off = api.put("/rules/copy", {"enable": False})
        assert off.status == 200 and not off.json["enable"] and off.json["sql"] == made.json["sql"], off.text
        assert off.json["created_at"] == made.json["created_at"] <= off.json["last_modified_at"]
        c.publish("in/2", b"x", qos=1)
        c.expect_nothing()
        on = api.put("/rules/copy", {**off.json, "enable": True, "sql": 'SELECT * FROM "in/+"'})
        assert on.json["from"] == ["in/+"], on.text
        c.publish("in/3", b"x", qos=1)
        assert c.message().topic == "out/in/3"

        unnamed = api.post("/rules", {"sql": 'SELECT * FROM "x"', "actions": [{"function": "console"}]}).json
        assert unnamed["id"].startswith("rule_") and [r["id"] for r in api.get("/rules", like_id="rule_").json["data"]] == [unnamed["id"]]
        assert [r["id"] for r in api.get("/rules", **{"from": "in/+"}).json["data"]] == ["copy"]
        for wrong, why in (({"sql": "SELECT nothing( FROM t"}, "copy"), ({"sql": 'SELECT * FROM "$events/nonsense"'}, "no such event"),
                           ({"actions": [{"function": "fly"}]}, "not built in")):
            refused = api.put("/rules/copy", wrong)
            assert refused.status == 400 and why in refused.json["message"], refused.text
        assert api.get("/rules/copy").json["from"] == ["in/+"]
        mine = api.delete("/rules/fixed")
        assert mine.status == 400 and "configuration file" in mine.json["message"]
        assert api.put("/rule_engine", {"ignore_sys_message": False}).json["ignore_sys_message"] is False
        b.stop()
        b.start()
        api = Api(b).login()
        assert {r["id"] for r in api.get("/rules").json["data"]} == {"fixed", "copy", unnamed["id"]}
        assert api.delete("/rules/copy").status == 204
        assert api.get("/rules/copy").status == api.delete("/rules/copy").status == 404 and api.put("/rules/copy", {}).status == 400


@pytest.mark.slow
def test_changes_at_the_same_time_do_not_undo_one_another():
    with Broker() as b:
        api = Api(b).login()
        names = [f"r{n}" for n in range(24)]
        with ThreadPoolExecutor(8) as pool:
            made = list(pool.map(lambda name: api.post("/rules", {"id": name, "sql": 'SELECT * FROM "t"', "actions": []}), names))
        assert [r.text for r in made if r.status != 201] == []
        b.kill9()    # what was answered is on disk
        b.start()
        assert sorted(r["id"] for r in Api(b).login().get("/rules").json["data"]) == sorted(names)


# --- settings by root, and as text ----------------------------------------------


def test_every_root_can_be_read_changed_and_reset():
    with Broker("mqtt.max_topic_levels = 7") as b:
        api = Api(b).login()
        for root in ("mqtt", "log", "dashboard", "broker", "sys_topics", "flapping_detect", "force_shutdown", "prometheus",
                     "zones", "global_zone", "retainer", "authorization", "api_key", "durable_sessions"):
            shown = api.get("/configs/" + root)
            assert shown.status == 200, root
            put = api.put("/configs/" + root, shown.json)    # as it was shown: nothing changes, no secret is lost
            assert put.status == 200 and put.json == shown.json, (root, put.text)
        zone = api.get("/configs/global_zone").json
        zone["mqtt"]["max_inflight"] = 11
        assert api.put("/configs/global_zone", zone).json["mqtt"]["max_inflight"] == 11
        assert api.get("/configs/mqtt").json["max_inflight"] == 11
        assert api.put("/configs/zones", {"plant": {"mqtt": {"max_inflight": 5}}}).json["plant"]["mqtt"]["max_inflight"] == 5
        assert api.post("/configs_reset/mqtt", conf_path="max_inflight").status == 200
        assert api.get("/configs/mqtt").json["max_inflight"] == 32
        assert api.post("/configs_reset/mqtt", conf_path="nosuch").code == "NO_DEFAULT_VALUE"
        assert (api.get("/configs/gateway").status, api.put("/configs/gateway", {}).status) == (501, 501)
        assert (api.get("/configs/ai").json, api.get("/configs/rewrite").json) == ({}, [])    # nothing is set there
        assert api.get("/configs/nosuch").status == 404 and api.get("/sso/ldap").status == 501
        assert api.get("/configs", key="mqtt").text.startswith("mqtt {")    # can be put back
        fixed = api.put("/configs/mqtt", {"max_topic_levels": 9})
        assert fixed.status == 400 and "configuration file" in fixed.json["message"]


def test_text_as_an_operator_of_kubernetes_puts_it():
    """emqx-operator sends all of its configuration again, read-only roots and what the mounted file has included."""
    with Broker("mqtt.max_topic_levels = 7") as b:
        api = Api(b).login()
        text = 'node.cookie = x\nmqtt { max_topic_levels = 7, max_inflight = 9 }\ndashboard.listeners.http.bind = "127.0.0.1:0"'
        assert put_text(api, text).status == 400
        assert put_text(api, text, mode="merge", ignore_readonly="true").status == 200
        assert api.get("/configs/mqtt").json["max_inflight"] == 9
        assert put_text(api, text.replace("= 7", "= 8"), mode="merge", ignore_readonly="true").status == 200
        assert api.get("/configs/mqtt").json["max_topic_levels"] == 7 and "setting_passed_over key=mqtt.max_topic_levels" in b.log_text()
        secret = b.folder / "private"
        secret.write_text("a key, no rules")
        for enable, status in (("true", 400), ("false", 200)):    # no way to read any file
            assert put_text(api, f'authorization.sources = [{{ type = file, enable = {enable}, path = "{secret}" }}]').status == status
            assert "a key" not in api.get("/authorization/sources").text
        assert (b.data_dir / "configs" / "cluster.hocon").stat().st_mode & 0o077 == 0
        unusable = put_text(api, 'authorization.sources = [{ type = file, enable = true, rules = "{deny" }]')
        assert unusable.status == 400 and "authorization.sources" in unusable.json["errors"]


def test_secrets_come_back_to_whom_they_belong():
    with Broker() as b:
        api = Api(b).login()
        one, two = ({"mechanism": "password_based", "backend": kind, "server": "127.0.0.1:1", "password": "pw-of-" + kind,
                     "database": "0", "username": "u", "query": "SELECT password_hash FROM t WHERE u = ${username}",
                     "cmd": "HMGET u:${username} password_hash"} for kind in ("redis", "postgresql"))
        assert put_text(api, json.dumps({"authentication": [one, two]})).status == 200
        shown = [{**a, "password": "******"} for a in (two, one)]    # in another order
        assert put_text(api, json.dumps({"authentication": shown})).status == 200
        assert cluster_file(b).index("pw-of-postgresql") < cluster_file(b).index("pw-of-redis")


# --- ctl ------------------------------------------------------------------------


@pytest.mark.slow
def test_ctl_loads_removes_and_says_where_settings_come_from():
    broker = Broker("mqtt.max_inflight = 20\nmqtt.max_topic_levels = 7")
    broker.env["EMQX_MQTT__MAX_INFLIGHT"] = "10"
    with broker as b:
        b.api_port()
        (b.folder / "more.hocon").write_text('mqtt { max_qos_allowed = 1, max_mqueue_len = 5 }\nretainer.max_payload_size = "2MB"')
        loaded = ctl(b, "conf", "load", "--merge", "more.hocon")
        assert (loaded.returncode, loaded.stdout) == (0, "load mqtt on cluster ok\nload retainer on cluster ok\n")
        assert "max_qos_allowed = 1\n" in ctl(b, "conf", "show", "mqtt").stdout
        assert ctl(b, "conf", "show", "mqtt").stdout.startswith("mqtt {\n")
        (b.folder / "more.hocon").write_text("mqtt.max_qos_allowed = 0")
        assert ctl(b, "conf", "load", "--replace", "more.hocon").returncode == 0
        assert ctl(b, "conf", "show", "mqtt.max_mqueue_len").stdout == "1000\n"
        assert ctl(b, "conf", "remove", "mqtt.max_qos_allowed").stdout == "ok\n"
        assert ctl(b, "conf", "show", "mqtt.max_qos_allowed").stdout == "2\n"
        (b.folder / "more.hocon").write_text("mqtt.max_inflight = 30")
        refused = ctl(b, "conf", "load", "more.hocon")
        assert refused.returncode == 1 and "environment EMQX_MQTT__MAX_INFLIGHT sets it, and wins" in refused.stdout
        assert ctl(b, "conf", "load", "nosuch.hocon").returncode == 1
        assert " mqtt,\n" in ctl(b, "conf", "show_keys").stdout
        assert ctl(b, "listeners", "enable", "tcp:default", "false").returncode == 1    # it has a line in the file
        (b.folder / "more.hocon").write_text('listeners.tcp.more.bind = "127.0.0.1:0"')
        assert ctl(b, "conf", "load", "more.hocon").returncode == 0 and b.port("tcp:more")
        assert ctl(b, "listeners", "enable", "tcp:more", "false").stdout == "Updated 'enable' to: 'false' successfully.\n"
        assert "tcp:more" not in (b.data_dir / "listeners").read_text()

        b.conf_file.write_text(b.conf_file.read_text().replace("levels = 7", "levels = 9") + "node.workers = 2\n")
        rows = {row["key"]: row for row in json.loads(ctl(b, "conf", "diff", "--json").stdout)["data"]}
        places = rows["mqtt.max_inflight"]["places"]
        assert [(p["value"], p["state"]) for p in places] == [("20", "shadowed"), ("10", "in force")]
        assert places[0]["where"].startswith(str(b.conf_file) + ":") and places[1]["where"] == "environment EMQX_MQTT__MAX_INFLIGHT"
        levels = rows["mqtt.max_topic_levels"]
        assert levels["value"] == "7" and [(p["value"], p["state"]) for p in levels["places"]] == [("9", "after a reload")]
        assert ctl(b, "conf", "reload", "--merge").stdout == "ok\nnode.workers takes effect after a restart of the node\n"
        text = ctl(b, "conf", "diff").stdout
        assert "mqtt.max_topic_levels" not in text and "node.workers = auto\n  after a restart : 2    " in text


# --- a script written for EMQX ----------------------------------------------------


def test_a_script_like_terraforms():
    """Each step as EMQX documents it, with what it answers; the last ones by the key that the first ones made."""
    with Broker() as b:
        api = Api(b).login()
        key = api.post("/api_key", {"name": "terraform", "desc": "", "enable": True, "expired_at": "infinity"}).json
        api = Api(b, basic(key["api_key"], key["api_secret"]))
        steps = [
            ("POST", "/authentication", BUILT_IN, 200),
            ("POST", "/authentication/password_based%3Abuilt_in_database/users",
             {"user_id": "device", "password": "secret", "is_superuser": False}, 201),
            ("POST", "/authorization/sources", {"type": "built_in_database", "enable": True}, 204),
            ("POST", "/authorization/sources/built_in_database/rules/users",
             [{"username": "device", "rules": [{"topic": "plant/#", "permission": "allow", "action": "all"}]}], 204),
            ("PUT", "/authorization/settings", {"no_match": "deny", "deny_action": "ignore",
                                                "cache": {"enable": True, "max_size": 32, "ttl": "1m"}}, 200),
            ("POST", "/rules", {"id": "hot", "name": "hot", "enable": True, "description": "",
                                "sql": 'SELECT payload.t AS t FROM "plant/+/state" WHERE t > 30',
                                "actions": [{"function": "republish", "args": {"topic": "plant/alarm", "payload": "${t}"}}]}, 201),
            ("PUT", "/configs/global_zone", {"mqtt": {"max_inflight": 64}}, 200),
        ]
        for method, path, body, status in steps:
            answer = api.request(method, path, body)
            assert answer.status == status, (method, path, answer.status, answer.text)
        assert code_of(b, username="device", password="wrong") != 0
        with connected(b, "press", username="device", password="secret") as c:
            c.subscribe("plant/alarm")
            c.publish("plant/press/state", b'{"t": 31}', qos=1)
            assert c.message().payload == b"31"
            row, = api.get("/clients", username="device").json["data"]
            assert (row["clientid"], row["inflight_max"]) == ("press", 64)
        for path in ("/rules/hot", "/authorization/sources/built_in_database", "/authentication/" + quoted(BUILT_IN_ID)):
            assert api.get(path).status == 200 and api.delete(path).status == 204 and api.get(path).status == 404, path


# --- who may ----------------------------------------------------------------------


def test_roles_hold_on_every_row():
    with Broker() as b:
        admin = Api(b).login()
        keys = {}
        for role in ("viewer", "publisher"):
            made = admin.post("/api_key", {"name": role, "role": role}).json
            keys[role] = Api(b, basic(made["api_key"], made["api_secret"]))
        asked = 0
        for path, methods in Api(b, base="").get("/api-docs/swagger.json").json["paths"].items():
            for method, row in methods.items():
                if row.get("security") == [] or path.startswith(("/prometheus/", "/publish")):
                    continue    # open to all, or to publishers
                url = path.replace("{", "").replace("}", "")
                body = None if method == "get" else {}
                assert keys["publisher"].request(method.upper(), url, body).status in (401, 403), (method, path)
                if method != "get":
                    assert keys["viewer"].request(method.upper(), url, body).status in (401, 403), (method, path)
                    asked += 1
        assert asked > 40
