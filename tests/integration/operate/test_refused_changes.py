"""A change that adds an error is refused by every way in, and a request for a dry run never changes anything."""
import signal

import pytest

from support.mqtt.mqtt_raw import Client, publish
from support.nodes.api import Api
from support.nodes.broker import SECURE, Broker
from support.nodes.ctl import ctl, ok
from support.servers.targets import HttpServer
from support.waiting import eventually

RULE = '''rule_engine.rules.copy { sql = """SELECT payload FROM "p/#" """,
    actions = [{ function = republish, args { topic = copied, payload = "${payload}", qos = 1 } }] }
'''
ACL = '{deny, all, publish, ["secret/#"]}.\n{allow, all}.\n'


@pytest.fixture
def broker(tmp_path):
    (tmp_path / "acl.conf").write_text(ACL)
    with Broker(RULE + f'authorization.sources = [{{ type = file, path = "{tmp_path}/acl.conf" }}]\nmqtt.max_inflight = 10\n') as b:
        b.acl_file = tmp_path / "acl.conf"
        yield b


def alarms(b):
    return {alarm["name"]: alarm["message"] for alarm in Api(b).login().get("/alarms").json["data"]}


def assert_first_settings_are_in_force(b):
    assert ok(b, "conf", "show", "mqtt.max_inflight") == "10\n"
    with Client(b.port(), 5) as c:
        assert c.connect("c").code == 0
        c.subscribe("copied", 1)
        assert c.publish("secret/x", b"", 1).code == 0x87
        with Client(b.port(), 5) as p:
            assert p.connect("p").code == 0
            assert p.publish("p/1", b"kept", 1).code < 0x80
        assert c.message().payload == b"kept"


MISTAKES = {
    "sql": ("conf_file", "SELECT payload FROM", "SELECT payload, FROM", "rule_engine.rules.copy"),
    "action": ("conf_file", "actions = [", 'actions = ["http:mse", ', "http:mse"),
    "section": ("conf_file", "rule_engine.rules", "rule_engin.rules", "rule_engin"),
    "placeholder": ("conf_file", "mqtt.max_inflight", 'auto_subscribe.topics = [{ topic = "c/${client_id}" }]\nmqtt.max_inflight', "client_id"),
    "guard": ("conf_file", "mqtt.max_inflight", "username_quota.max_sessions_per_username = 1\nmqtt.max_inflight", "username_quota"),
    "acl syntax": ("acl_file", '"]}.', '"]}', "acl.conf"),
    "acl placeholder": ("acl_file", "secret/#", "secret/${clientId}", "clientId"),
}


@pytest.mark.parametrize("file, right, wrong, named", MISTAKES.values(), ids=MISTAKES)
def test_a_reload_that_adds_an_error_changes_nothing(broker, file, right, wrong, named):
    path = getattr(broker, file)
    broker.write_conf(broker.conf_file.read_text().replace("max_inflight = 10", "max_inflight = 77"))
    correct = path.read_text()
    path.write_text(correct.replace(right, wrong))

    broker.process.send_signal(signal.SIGHUP)
    assert named in eventually(lambda: alarms(broker).get("reload_failed"))
    result = ctl(broker, "conf", "reload")
    assert result.returncode == 1 and named in result.stdout + result.stderr
    assert_first_settings_are_in_force(broker)

    path.write_text(correct)
    assert ok(broker, "conf", "reload") == "ok\n"
    assert ok(broker, "conf", "show", "mqtt.max_inflight") == "77\n"
    assert set(alarms(broker)) <= {"high_cpu_usage", "high_system_memory_usage"}


def test_an_error_that_the_node_started_with_does_not_block_other_changes(tmp_path):
    (tmp_path / "acl.conf").write_text("{allow, all}")
    with Broker(f'authorization.sources = [{{ type = file, path = "{tmp_path}/acl.conf" }}]\nmqtt.max_inflight = 10\n'
                'auto_subscribe.topics = [{ topic = "c/${client_id}" }]\nof_another_release = 1\n') as b:
        b.write_conf(b.conf_file.read_text().replace("max_inflight = 10", "max_inflight = 77"))
        assert "Warning: an access rule source denies everything" in ok(b, "conf", "reload")
        assert ok(b, "conf", "show", "mqtt.max_inflight") == "77\n"


@pytest.mark.parametrize("version", [4, 5])
def test_a_node_that_starts_with_an_unusable_acl_file_acknowledges_nothing(tmp_path, version):
    (tmp_path / "acl.conf").write_text("{allow, all}")
    with Broker(SECURE + f'authorization.sources = [{{ type = file, path = "{tmp_path}/acl.conf" }}]\n') as b, Client(b.port(), version) as c:
        assert c.connect("c").code == 0
        if version == 5:
            assert c.publish("t", b"", 1).code == 0x87
        else:
            c.send_bytes(publish("t", b"", qos=1, packet_id=1, version=4))
            c.expect_close()


def test_rest_refuses_a_rule_whose_action_does_not_exist(broker):
    answer = Api(broker).login().post("/rules", {"id": "typo", "sql": 'SELECT * FROM "t"', "actions": ["http:mse"]})
    assert answer.status == 400 and "there is no action http:mse" in answer.text


def test_references_to_actions_are_checked_while_entries_come_and_go():
    def action(name, fallback=None):
        fallbacks = [{"kind": "reference", "type": "http", "name": fallback}] if fallback else []
        return api.post("/actions", {"type": "http", "name": name, "connector": "c", "fallback_actions": fallbacks})

    def rule(name, action_name):
        return api.post("/rules", {"id": name, "sql": 'SELECT * FROM "t"', "actions": [f"http:{action_name}"]})

    with Broker() as b, HttpServer() as server:
        api = Api(b).login()
        assert api.post("/connectors", {"type": "http", "name": "c", "url": f"http://127.0.0.1:{server.port}"}).status == 201
        answers = [action("a"), action("b"), action("c", "b"), action("d"), rule("ra", "a"), rule("rd", "d")]
        assert [answer.status for answer in answers] == [201] * 6
        assert api.get("/actions/http:d").json["rules"] == ["rd"]
        for answer, missing in ((rule("new", "x"), "x"), (action("new", "x"), "x"), (api.delete("/actions/http:b"), "b"),
                                (api.put("/rules/ra", {"sql": 'SELECT * FROM "t"', "actions": ["http:x"]}), "x"),
                                (api.put("/rules/rd", {"sql": 'SELECT * FROM "t"', "actions": ["http:x"]}), "x")):
            assert answer.status == 400 and f"there is no action http:{missing}" in answer.text


def test_rest_honours_or_refuses_a_dry_run(broker):
    api = Api(broker).login()
    for mode in ("merge", "replace"):
        assert api.put(f"/configs?mode={mode}&dry_run=true", "retainer.enable = false").status == 200
    assert api.put("/configs?dry_run=true", "mqtt.max_topic_levels = many").status == 400
    assert "consequences" in api.post("/banned?dry_run=true", {"as": "clientid", "who": "c"}).json
    assert "nothing was changed" in api.delete("/banned?dry_run=true").text
    for query in ("dryRun=1", "dry-run"):
        answer = api.post(f"/banned?{query}", {"as": "clientid", "who": "c"})
        assert answer.status == 400 and "nothing was changed" in answer.text, query
    assert api.post("/banned?mode=check", {"as": "clientid", "who": "c"}).status == 400
    assert api.put("/configs?dry-run=true", "retainer.enable = false").status == 400
    assert api.post("/banned", {"as": "clientid", "who": "c", "dry_run": True}).status == 400
    assert ok(broker, "conf", "show", "retainer.enable") == "true\n"
    assert_first_settings_are_in_force(broker)
    assert api.post("/banned?dry_run=false", {"as": "clientid", "who": "c"}).status == 200


def test_ctl_refuses_a_word_that_it_does_not_know(broker, tmp_path):
    broker.write_conf(broker.conf_file.read_text().replace("max_inflight = 10", "max_inflight = 77"))
    for words in ("conf reload --dry-run", "conf reload check", "pem_cache clean all --check", "pem_cache clean none",
                  "admins add anna Secret-1234 --check", "banned add clientid --dry-run", "retainer clean --all",
                  "authz cache-clean all now", "traces start t client c --check", f"trace start client c {tmp_path}/t.log later"):
        result = ctl(broker, *words.split())
        assert result.returncode == 1 and "nothing was changed" in result.stdout + result.stderr, words
    assert_first_settings_are_in_force(broker)
    ok(broker, "admins", "add", "anna", "--Secret-1234")
    assert ok(broker, "conf", "reload", "--merge") == "ok\n"
