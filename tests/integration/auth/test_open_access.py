"""Settings that admit more than they seem to stay visible, and the guides' gateways are closed."""
import json
import re
from pathlib import Path

import pytest

from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.ctl import ok, run
from support.nodes.edge import LOOPBACK, Edge, edge_command
from support.nodes.fleet import SMALL, Fleet
from support.nodes.login import code, may_publish
from support.waiting import eventually

ROOT = Path(__file__).parents[3]
PUBLIC = 'listeners.tcp.bind = "0.0.0.0:0"\n'
ADDRESSES = "mainspring.listeners.tcp.default.access_rules = [%s]"
ALARM, OPEN, NEVER = "federation_listener_open", "without a login, and the link carries", "deny never applies"


def check_edge(edge):
    checked = edge_command("check", "--conf", edge.conf_file, "--data", edge.data_dir)
    assert checked.returncode == 0
    return checked.stdout + checked.stderr


def test_the_cloud_shows_an_open_gateway_until_it_is_closed_or_meant():
    def cloud_shows_it():
        return f"federation_site_alarms/basel/{ALARM}" in fleet.api.get("/alarms", activated="true").text

    with Fleet() as fleet:
        edge = fleet.gateway("basel")
        for conf, has_warning, has_alarm in [
                (PUBLIC, True, True),
                (PUBLIC + "auth.allow_anonymous = true", True, False),
                (PUBLIC + "auth.allow_anonymous = false", True, True),    # any password is accepted
                (PUBLIC + "auth { allow_anonymous = false, password { plc7 = pw } }", False, False),
                (PUBLIC + ADDRESSES % '"allow 127.0.0.0/8", "allow ::1", "deny all", "allow all"', False, False),
                (PUBLIC + ADDRESSES % '"allow 127.0.0.1", "allow 192.0.2.0/24", "deny all"', True, True),
                (PUBLIC + ADDRESSES % '"allow 127.0.0.1/0", "deny all"', True, True),
                (PUBLIC + ADDRESSES % '"allow 127.0.0.1", "deny 192.0.2.0/24"', True, True),    # no match: allowed
                (PUBLIC, True, True),
                (LOOPBACK, False, False)]:
            edge.conf_file.write_text(conf)
            ok(edge, "conf", "reload")
            assert (OPEN in check_edge(edge), ALARM in ok(edge, "alarms", "list")) == (has_warning, has_alarm), conf
            eventually(lambda: cloud_shows_it() == has_alarm)
        edge.conf_file.write_text(PUBLIC)
        edge.restart()
        assert ALARM in ok(edge, "alarms", "list") and OPEN in run("ctl", "--data", edge.data_dir, "doctor").stdout


def test_a_gateway_that_awaits_its_bundles_is_open_only_once_it_admits_clients():
    with Fleet(SMALL) as fleet:
        original = fleet.gateway("basel", PUBLIC)
        fleet.await_stage(fleet.send("mqtt.max_topic_levels = 21", "--all", "--version", 1), "basel", "done")
        original.stop()
        spare = fleet.spare("basel", PUBLIC + "federation.links.cloud { reconnect_min = 20ms, reconnect_max = 200ms }")
        fleet.line.close()
        fleet.enter_context(spare)
        assert code(spare) != 0 and ALARM not in ok(spare, "alarms", "list")
        fleet.line.open()
        eventually(lambda: ALARM in ok(spare, "alarms", "list"))
        assert code(spare) == 0


def test_an_open_gateway_without_a_link_has_no_alarm():
    with Edge(PUBLIC) as edge:
        assert OPEN not in check_edge(edge) and ALARM not in ok(edge, "alarms", "list")


@pytest.mark.parametrize("page, user, own, foreign", [
    ("deploy/edge.md", "plc7", "plant/basel/plc7/speed", "plant/basel/press/speed"),
    ("deploy/fleet.md", "plc7", "plant/basel/plc7/speed", "plant/basel/press/cmd_resp"),
    ("start/plant-to-lake.md", "oven", "renata/basel/assembly/line1/s7/oven/t", "renata/basel/assembly/line1/s7/press/t"),
])
def test_the_gateway_of_a_guide_lets_no_user_forge_readings(page, user, own, foreign):
    with Edge(LOOPBACK + re.search(r"^auth \{$.*?^\}$", (ROOT / "docs" / page).read_text(), re.M | re.S)[0]) as edge:
        assert code(edge) != 0 and [may_publish(edge, topic, user, "change-me") for topic in (own, foreign)] == [True, False]
        assert "auth" not in check_edge(edge)


def doctor_says(b):
    return NEVER in run("ctl", "--data", b.data_dir, "doctor", *(() if b.running else ("-c", b.conf_file))).stdout


@pytest.mark.parametrize("rules, no_match, warns", [
    ("{deny, all, subscribe, [\"$SYS/#\"]}. {allow, all}.", "deny", True),
    ("{allow, {security_profile, legacy}}.", "deny", True),
    ("{allow, all, all, [\"#\"]}.", "deny", True),
    ("{allow, all}.", "allow", False),
    ("{deny, all}. {allow, all}.", "deny", False),
    ("{allow, {security_profile, hardened}}. {allow, all, publish, [\"#\"]}. {allow, {user, \"u\"}}. {allow, all, all, [{eq, \"#\"}]}.", "deny", False),
])
def test_check_warns_of_a_deny_that_never_applies(rules, no_match, warns):
    b = Broker(f"authorization {{ no_match = {no_match}, sources = [{{ type = file, rules = {json.dumps(rules)} }}] }}")
    checked = run("check", "-c", b.conf_file, "--data", b.data_dir)
    assert (checked.returncode, NEVER in checked.stdout + checked.stderr, doctor_says(b)) == (0, warns, warns)


def test_a_merge_that_keeps_the_shipped_rules_warns():
    b = Broker()
    (b.folder / "acl.conf").write_text((ROOT / "conf/acl.conf").read_text())
    (b.folder / "setup").write_text("authorization { no_match = deny, sources = [{ type = built_in_database }] }")
    with b:
        assert not doctor_says(b)
        assert re.search(rf"Warning: .*{NEVER}.*acl.conf:\d+: ", ok(b, "conf", "load", b.folder / "setup")) and doctor_says(b)
        assert NEVER not in ok(b, "conf", "load", "--replace", b.folder / "setup") and not doctor_says(b)
        everything = {"rules": [{"permission": "allow", "action": "all", "topic": "#"}]}
        assert Api(b).login().post("/authorization/sources/built_in_database/rules/all", everything).status == 204 and doctor_says(b)
