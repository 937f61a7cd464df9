"""`ctl conf plan` and `conf apply`, and what the audit log says of a changed setting."""
import json
import socket

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.broker import SECURE, Broker
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok, refused
from support.waiting import eventually

FIRST = """mqtt.max_inflight = 64
connectors.http.mes { url = "http://127.0.0.1:1", enable = false, pool_size = 3, headers.authorization = "Bearer first-secret" }
rule_engine.rules.hot { sql = "SELECT * FROM \\"oven/#\\"", description = ovens }
"""
SECOND = FIRST.replace("pool_size = 3, ", "").replace("first-secret", "second-secret").replace("64", "65")
BY_HAND = {"id": "by_hand", "sql": 'SELECT * FROM "t"'}


def written(b, text):
    (b.folder / "plant.conf").write_text(text)
    return b.folder / "plant.conf"


def rules(api):
    return sorted(rule["id"] for rule in api.get("/rules").json["data"])


def changes(api):
    """(way in, author, key, old value, new value), the oldest first."""
    return [(record["from"], record["source"], change["key"], change["from"], change["to"])
            for record in reversed(api.get("/audit").json["data"]) for change in record.get("changes", ())]


def test_a_plan_changes_nothing_and_says_what_apply_then_does():
    with Broker(SECURE) as b:
        api = Api(b).login()
        plan = ok(b, "conf", "plan", written(b, FIRST))
        assert sorted(line.split(" = ")[0] for line in plan.splitlines()) == [
            "+ connectors.http.mes", "+ rule_engine.rules.hot", "~ mqtt.max_inflight: 32 -> 64"]
        assert "secret" not in plan and rules(api) == [] and changes(api) == []
        assert ok(b, "conf", "apply", written(b, FIRST)) == plan and rules(api) == ["hot"]
        assert ok(b, "conf", "plan", written(b, FIRST)) == "No changes.\n"

        assert api.post("/rules", BY_HAND).status == 201
        plan = ok(b, "conf", "plan", written(b, SECOND))
        changed, _, unnamed = plan.partition("Stored, but not in the file. These stay in force unless you add --prune:\n")
        assert sorted(changed.splitlines()) == ["- connectors.http.mes.pool_size = 3", "~ connectors.http.mes.headers.authorization: ****** -> ******",
                                                "~ mqtt.max_inflight: 64 -> 65"]
        assert [line.split()[0] for line in unnamed.splitlines()] == ["rule_engine.rules.by_hand"]
        assert ok(b, "conf", "apply", written(b, SECOND)) == plan and rules(api) == ["by_hand", "hot"]

        removed, = json.loads(ok(b, "conf", "plan", "--prune", written(b, SECOND), "--json"))["changes"]
        assert (removed["key"], removed["to"]) == ("rule_engine.rules.by_hand", None)
        assert ok(b, "conf", "apply", written(b, SECOND), "--prune").startswith("- rule_engine.rules.by_hand = ")
        assert rules(Api(b.restart()).login()) == ["hot"]


def test_admitted_clients_stay_until_they_are_pruned():
    tokens = 'authentication = [{ mechanism = jwt, algorithm = hmac-based, secret = "of-the-plant" }]'
    with Broker(SECURE) as b:
        assert Api(b).login().post("/admit", {"name": "plc7", "password": "given-1"}).status == 201
        for words, code in ((), 0), (("--prune",), 0x87):
            answer = ok(b, "conf", "apply", *words, written(b, tokens))
            assert "built_in_database" in answer and "authorization.roles.client_plc7" in answer and "of-the-plant" not in answer
            assert "{...}" not in answer
            with Client(b.port()) as c:
                assert c.connect("plc7", username="plc7", password="given-1").code == code


@pytest.mark.parametrize("line, cause", [
    ("mqtt.max_inflihgt = 5", "unknown key"), ("mqtt.max_qos_allowed = lots", "max_qos_allowed"), ("mqtt {", "plant.conf:4"),
    ("profile = legacy", "the configuration file sets it"), ('rule_engine.rules.cold.sql = "SELEKT"', "rule_engine.rules.cold")])
def test_a_file_with_an_error_changes_nothing(line, cause):
    with Broker(SECURE) as b:
        for verb in "plan", "apply":
            assert cause in refused(b, "conf", verb, written(b, FIRST + line))
        assert "--dry-run" in refused(b, "conf", "apply", "--dry-run", written(b, FIRST))
        assert ok(b, "conf", "show", "mqtt.max_inflight") == "32\n"


def test_a_taken_port_and_an_empty_file_are_refused():
    with Broker(SECURE) as b, socket.create_server(("127.0.0.1", 0)) as other:
        ok(b, "conf", "apply", written(b, FIRST))
        for verb in "plan", "apply":
            assert "in use" in refused(b, "conf", verb, written(b, f'listeners.tcp.busy.bind = "127.0.0.1:{other.getsockname()[1]}"'))
            for nothing in "", " \r\n":
                assert "is empty" in refused(b, "conf", verb, "--prune", written(b, nothing))
        assert rules(Api(b).login()) == ["hot"]
        ok(b, "conf", "apply", "--prune", written(b, "{}"))
        assert rules(Api(b).login()) == []


def test_a_file_includes_its_neighbours():
    with Broker(SECURE) as b:
        (b.folder / "git").mkdir()
        (b.folder / "git/limits.conf").write_text("mqtt.max_inflight = 64")
        (b.folder / "git/plant.conf").write_text('include "limits.conf"')
        assert ok(b, "conf", "apply", b.folder / "git/plant.conf") == "~ mqtt.max_inflight: 32 -> 64\n"


def test_the_audit_log_has_each_changed_key_by_every_way_in():
    with Broker(SECURE + "mqtt.max_topic_levels = 10\n") as b:
        api = Api(b).login()
        ok(b, "conf", "apply", written(b, FIRST))
        before = len(changes(api))
        assert api.put("/configs/global_zone", {"mqtt": {"max_inflight": 70}}).status == 200
        ok(b, "conf", "load", written(b, 'connectors.http.mes.headers.authorization = "Bearer second-secret"'))
        b.write_conf(b.conf_file.read_text().replace("levels = 10", "levels = 11"))
        ok(b, "conf", "reload")
        b.change("levels = 11", "levels = 12")
        eventually(lambda: changes(api)[-1][0] == "signal")
        assert changes(api)[before:] == [
            ("dashboard", "admin", "mqtt.max_inflight", "64", "70"),
            ("cli", "ctl", "connectors.http.mes.headers.authorization", "******", "******"),
            ("cli", "ctl", "mqtt.max_topic_levels", "10", "11"),
            ("signal", "", "mqtt.max_topic_levels", "11", "12")]
        ok(b, "conf", "load", written(b, "log.audit.enable = false"))
        log = "".join(file.read_text() for file in b.restart().folder.rglob("audit.log*"))
        assert '"key":"log.audit.enable"' in log and "-secret" not in log


def test_a_file_is_one_change_of_the_whole_cluster():
    with Cluster(3, SECURE) as (one, two, three):
        api = Api(three).login()
        ok(one, "conf", "apply", written(one, FIRST))
        eventually(lambda: sorted(way for way, _, key, *_ in changes(api) if key == "mqtt.max_inflight") == ["cli", "cluster", "cluster"])
        assert ok(two, "conf", "plan", written(two, FIRST)) == "No changes.\n"
        assert len([record for record in api.get("/audit").json["data"] if "changes" in record]) == 3
