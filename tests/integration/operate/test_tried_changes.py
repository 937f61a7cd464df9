"""A change of the settings is tried before it is stored, and a dry run validates it and names what it breaks or opens."""
import socket

import pytest

from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.ctl import ctl
from support.nodes.ports import free_port
from support.waiting import eventually

PASSWORD = "change-me-1"
CONF = f'profile = secure\ndashboard.default_password = "{PASSWORD}"\n'
NO_START = "the node would not start again"


def admin(node):
    return Api(node).login("admin", PASSWORD)


def stored(node):
    path = node.data_dir / "configs/cluster.hocon"
    return path.read_text() if path.exists() else ""


def consequences(answer):
    assert answer.status == 200, answer.text
    return " ".join(answer.json["consequences"])


def write_key(path, digit):
    path.write_text(64 * digit)
    path.chmod(0o600)
    return path


@pytest.fixture(scope="module")
def node():
    with Broker(CONF) as b:
        yield b


@pytest.fixture(scope="module")
def api(node):
    return admin(node)


def test_no_way_in_stores_what_stops_the_next_start(tmp_path):
    key, file = write_key(tmp_path / "key", "1"), tmp_path / "change.conf"
    with Broker(CONF) as b, socket.create_server(("127.0.0.1", 0)) as other:
        api, taken, free = admin(b), f'"127.0.0.1:{other.getsockname()[1]}"', f'"127.0.0.1:{free_port()}"'
        main_file = b.conf_file.read_text()
        for text, cause in ((f'durable.encryption {{ enable = true, key_file = "{key}" }}', "made without encryption"),
                            (f'banned.bootstrap_file = "{tmp_path}/none.csv"', NO_START),
                            (f"listeners.tcp.extra.bind = {taken}", "Address already in use"),
                            (f"dashboard.listeners.probes.bind = {taken}", "Address already in use"),
                            (f"dashboard.listeners.probes.bind = {free}, listeners.tcp.extra.bind = {free}", "is taken by")):
            file.write_text(text)
            for answer in (api.put("/configs?mode=merge", text), api.put("/configs?dry_run=true", text)):
                assert answer.status == 400 and cause in answer.text, answer.text
            for verb in ("load", "plan", "apply"):
                result = ctl(b, "conf", verb, str(file))
                assert result.returncode != 0 and cause in result.stdout + result.stderr, (verb, text)
            b.conf_file.write_text(f"{main_file}\n{text}")
            assert cause in ctl(b, "conf", "reload").stdout, text
            b.conf_file.write_text(main_file)
        durable = api.get("/configs/durable").json
        durable["encryption"]["enable"] = True
        for query in ("", "?dry_run=true"):
            assert f"durable.encryption.enable: {NO_START}" in api.put(f"/configs/durable{query}", durable).text
        assert stored(b) == ""
        b.restart()


def test_an_encrypted_store_takes_a_new_key_only_with_the_previous_one(tmp_path):
    old, new = write_key(tmp_path / "old", "1"), write_key(tmp_path / "new", "2")
    b = Broker(CONF)
    (b.data_dir / "configs").mkdir(parents=True)
    (b.data_dir / "configs/cluster.hocon").write_text(f'durable.encryption {{ enable = true, key_file = "{old}" }}')
    with b:
        api = admin(b)
        assert "the store is encrypted" in api.put("/configs?mode=merge", "durable.encryption.enable = false").text
        assert "wrong master key" in api.put("/configs?mode=merge", f'durable.encryption.key_file = "{new}"').text
        assert api.put("/configs?mode=merge", f'durable.encryption {{ key_file = "{new}", previous_key_file = "{old}" }}').status == 200
        b.restart()
        new.unlink()  # an older fault
        assert admin(b).put("/configs?mode=merge", 'mqtt.max_topic_levels = 20, durable.encryption.previous_key_file = ""').status == 200


def test_a_dry_run_is_refused_as_the_real_call_is(node, api):
    before = stored(node)
    assert api.put("/lookup_tables/kept", {"key": "k", "rows": [{"k": "a"}]}).status == 204
    for method, path, body in (("POST", "/authorization/roles/junk", {"rules": "junk"}), ("PUT", "/authorization/roles/none", {}),
                               ("DELETE", "/rules/none", None), ("POST", "/rules", {"sql": "SELECT"}),
                               ("POST", "/lookup_tables/kept/import", "other\n1\n"), ("DELETE", "/lookup_tables/none", None),
                               ("DELETE", "/stream/none", None), ("DELETE", "/clients/none", None), ("DELETE", "/authentication/jwt", None),
                               ("POST", "/banned", {"as": "peerhost", "who": "no address"}),
                               ("POST", "/certs/global/name/b", {"chain": "junk"}), ("POST", "/federation/sites", {"name": "s"}),
                               ("POST", "/load_rebalance/none/evacuation/start", {})):
        tried, real = api.request(method, f"{path}?dry_run=true", body), api.request(method, path, body)
        assert tried.status == real.status >= 400 and tried.json["code"] == real.json["code"], (path, tried.text, real.text)
    assert "1 row" in consequences(api.post("/lookup_tables/kept/import?dry_run=true", "k\nb\n"))
    assert "1 row" in consequences(api.delete("/lookup_tables/kept?dry_run=true"))
    assert api.get("/lookup_tables/kept/rows/a").status == 200
    assert stored(node) == before


def test_a_dry_run_names_the_rules_that_break(node, api):
    sql = """SELECT schema_decode('reading', payload) AS {} FROM "t" """
    assert api.post("/schema_registry", {"name": "reading", "type": "json", "source": "{}"}).status == 201
    rule = {"sql": sql.format("speed"), "actions": [{"function": "republish", "args": {"topic": "out", "payload": "${speed}"}}]}
    assert api.post("/rules", {"id": "decode", **rule}).status == 201
    before = stored(node)
    assert consequences(api.delete("/schema_registry/reading?dry_run=true")) == 'Rule decode: there is no schema "reading".'
    assert "${speed}" in consequences(api.put("/rules/decode?dry_run=true", {**rule, "sql": sql.format("rpm")}))
    assert consequences(api.put("/rules/decode?dry_run=true", {**rule, "description": "harmless"})) == ""
    hook = {"name": "h", "url": f"http://127.0.0.1:{free_port()}"}
    assert "every client is refused" in consequences(api.post("/exhooks?dry_run=true", hook))
    assert stored(node) == before


def test_a_plan_names_the_logins_that_end_and_the_listeners_that_open(node, api, tmp_path):
    path = "/authentication/password_based:built_in_database"
    assert api.post("/admit", {"name": "plc", "password": PASSWORD}).status == 201
    changed = {**api.get(path).json, "user_id_type": "clientid"}
    assert "clients that log in by username are refused" in consequences(api.put(f"{path}?dry_run=true", changed))
    (tmp_path / "empty.conf").write_text("{}")
    plan = ctl(node, "conf", "plan", "--prune", str(tmp_path / "empty.conf")).stdout
    for sentence in ("tcp:default", "password_based:built_in_database no longer work", "can then connect without a login", "The role client_plc"):
        assert sentence in plan, plan
    assert "without a login" in consequences(api.delete(f"{path}?dry_run=true"))
    assert api.get(f"{path}/users/plc").status == 200


def test_a_tag_follows_the_secrets_and_not_the_state(node, api):
    def jwt(secret):
        return {"mechanism": "jwt", "algorithm": "hmac-based", "use_jwks": False, "secret": secret}

    port = free_port()
    assert api.post("/listeners", {"type": "tcp", "name": "tagged", "bind": f"127.0.0.1:{port}"}).status == 200
    assert api.post("/authentication", jwt(32 * "a")).status == 200
    listener, tag = api.get("/listeners/tcp:tagged"), {"If-Match": api.get("/authentication/jwt").headers["ETag"]}
    with socket.create_connection(("127.0.0.1", port)):
        assert eventually(lambda: api.get("/listeners/tcp:tagged").json != listener.json)
        assert api.get("/listeners/tcp:tagged").headers["ETag"] == listener.headers["ETag"]
    assert api.request("PUT", "/authentication/jwt", jwt(32 * "b"), tag).status == 204
    for query in ("", "?dry_run=true"):
        assert api.request("PUT", f"/authentication/jwt{query}", jwt(32 * "c"), tag).status == 412
    assert api.delete("/authentication/jwt").status == 204


def test_an_empty_filter_or_name_deletes_nothing(node, api):
    assert api.post("/publish", {"topic": "kept", "payload": "1", "qos": 1, "retain": True}).status in (200, 202)
    assert api.post("/trace", {"name": "kept", "type": "topic", "topic": "t"}).status == 200
    assert api.post("/banned", {"as": "clientid", "who": "kept"}).status == 200
    assert api.post("/rules", {"id": "kept", "sql": 'SELECT * FROM "t"'}).status == 201
    for words in (("retainer", "clean", ""), ("traces", "delete", ""), ("conf", "remove", "rule_engine.rules.")):
        assert ctl(node, *words).returncode != 0, words
    for answer in (api.delete("/trace/"), api.delete("/banned//"), api.delete("/subscriptions/suspended?topic="),
                   api.post("/configs_reset/mqtt?conf_path="), api.post("/configs_reset/rule_engine?conf_path=rules.")):
        assert answer.status == 400 and "is empty" in answer.text, answer.text
    for path in ("/mqtt/retainer/messages?topic=", "/mqtt/retainer/messages?topic=other", "/banned?clientid=other"):
        answer = api.delete(path)
        assert answer.status == 400 and "no such filter" in answer.text, path
    assert api.delete("/alarms?activated=false").status == 204
    for path in ("/mqtt/retainer/messages", "/trace", "/banned", "/rules"):
        assert "kept" in api.get(path).text, path
