"""GET /health and `ctl health`: one verdict for each part of the data path, which ends with its cause."""
import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.ctl import ok
from support.nodes.data_path import DataPath, action, rule
from support.nodes.ports import free_port
from support.waiting import eventually

PASSWORD = "change-me-1"


@pytest.fixture(scope="module")
def b():
    conf = (action("http", "down", f'url = "http://127.0.0.1:{free_port()}"', "") + rule("fine", 'SELECT * FROM "fine"') +
            rule("joins", 'SELECT m.limit AS l FROM "joins" JOIN machines m ON m.id = payload.id') +
            rule("decodes", "SELECT schema_decode('frame', payload) AS f FROM \"decodes\"") + rule("typo", 'SELECT * FROM "typo"', "http:dwon") +
            f'devices.press {{ driver = modbus, tcp = "127.0.0.1:{free_port()}", topic = "plant/press", tags.v.address = 1 }}\n')
    with DataPath(conf) as broker:
        yield broker


def verdict(b, kind, name):
    row = b.api.get("/health", kind=kind).json[kind].get(name)
    return row and (row["health"], row["state"], row.get("reason"))


def test_a_rule_is_good_only_if_its_results_can_arrive(b):
    eventually(lambda: verdict(b, "action", "http:down")[:2] == ("bad", "disconnected"))
    assert [verdict(b, "rule", name) for name in ("fine", "joins", "decodes", "typo", "down")] == [
        ("good", "running", None), ("bad", "failing", "there is no lookup table machines"), ("bad", "failing", "there is no schema frame"),
        ("bad", "failing", "rule typo names the action http:dwon, which does not exist"), ("warning", "running", "action http:down: disconnected")]
    assert "bad      rule joins: failing: there is no lookup table machines" in ok(b, "health").splitlines()
    assert b.api.put("/lookup_tables/machines", {"key": "id", "rows": [{"id": "a", "limit": 1}]}).status < 300
    assert verdict(b, "rule", "joins") == ("good", "running", None)
    eventually(lambda: verdict(b, "device", "press")[:2] == ("bad", "offline"))
    assert b.api.request("PUT", "/configs", "devices.saw { driver = modbus, tcp = \"127.0.0.1:1\", topic = saw, enable = false }",
                         {"Content-Type": "text/plain"}, mode="merge").status == 200
    eventually(lambda: verdict(b, "device", "saw") == ("off", "disabled", None))


def test_the_alarm_of_a_rule_ends_with_its_correction(b):
    assert b.api.post("/rules", {"id": "parse", "sql": 'SELECT payload.t AS t FROM "parse"'}).status == 201
    b.publish("plc", ("parse", "{"))
    eventually(lambda: "rule_failing/parse" in b.alarms() and verdict(b, "rule", "parse") == ("warning", "running", "it has dead letters"))
    assert b.api.put("/rules/parse", {"sql": 'SELECT payload FROM "parse"'}).status == 200
    assert b.api.post("/actions/rule:parse/failed/retry").json["count"] == 1
    eventually(lambda: verdict(b, "rule", "parse") == ("good", "running", None))


def test_a_refused_client_is_named_until_its_topic_is_allowed(b):
    role = {"match": {"clientid": "oven"}, "rules": [{"permission": "deny", "action": "all", "topic": "secret"}]}
    assert b.api.post("/authorization/roles/oven", role).status == 200
    with Client(b.port()) as c:
        c.connect("oven", username="baker", keepalive=0)
        assert all(c.publish("secret", "m", 1).code == 0x87 for _ in range(10))
        eventually(lambda: verdict(b, "client", "oven") == ("warning", "refused", "publish refused 10 times (not_authorized)"))
        assert [len(b.api.get("/refusals", username=name).json["data"]) for name in ("baker", "nobody")] == [1, 0]
        role["rules"][0]["permission"] = "allow"
        assert b.api.put("/authorization/roles/oven", role).status == 200
        assert verdict(b, "client", "oven") is None


def test_a_user_sees_only_the_kinds_of_its_scopes(b):
    assert b.api.post("/users", {"username": "ops", "password": PASSWORD, "role": "viewer", "scopes": ["cluster_operations"]}).status == 200
    assert set(Api(b).login("ops", PASSWORD).get("/health").json) == {"site", "link"}
    assert b.api.get("/health", kind="rules").status == 400


def test_a_new_password_ends_the_lock_of_a_user(b):
    def login(password):
        return Api(b).post("/login", {"username": "shift", "password": password}).status

    assert b.api.post("/users", {"username": "shift", "password": PASSWORD, "role": "viewer"}).status == 200
    assert [login("wrong") for _ in range(5)] + [login(PASSWORD)] == [401] * 6
    assert b.api.post("/users/shift/change_pwd", {"new_pwd": "change-me-2"}).status == 204
    assert login("change-me-2") == 200


def test_a_stopped_listener_is_bad_if_no_other_runs(b):
    assert b.api.post("/listeners", {"type": "tcp", "name": "second", "bind": "127.0.0.1:0"}).status == 200
    assert verdict(b, "listener", "tcp:second") == ("good", "running", None)
    assert b.api.post("/listeners/tcp:second/stop").status == 200
    assert verdict(b, "listener", "tcp:second") == ("off", "disabled", None)
    assert b.api.post("/listeners/tcp:default/stop").status == 200
    assert verdict(b, "listener", "tcp:second") == ("bad", "stopped", "no listener accepts clients")
    assert b.api.post("/listeners/tcp:default/start").status == 200
    assert verdict(b, "listener", "tcp:default") == ("good", "running", None)
