"""A trial judges what the change causes. docs/deploy/fleet.md"""
import itertools
import json
import ssl
from contextlib import ExitStack

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.ctl import ok
from support.nodes.edge import mqtt
from support.nodes.fleet import SMALL, Fleet, Readings, login_code, passwords
from support.servers.authority import Authority
from support.servers.gate import Gate
from support.servers.modbus import tcp_server
from support.servers.targets import HttpServer
from support.waiting import eventually

SHORT_TRIAL = "federation.gateway.trial_period = 12s\n"
numbers = itertools.count(1)


class Site(ExitStack):
    def __init__(self, fleet, conf=""):
        super().__init__()
        self.fleet, self.name = fleet, f"site{next(numbers)}"
        self.edge = fleet.gateway(self.name, conf)
        self.callback(self.edge.stop)

    def send(self, settings, *options):
        return self.fleet.send(settings, "--site", self.name, "--version", next(numbers), *options)

    def verdict(self, rollout):
        """The reason of a failure, or the findings; empty if the bundle is kept and works."""
        row = eventually(lambda: (row := self.fleet.rollout(rollout)["sites"][0])["stage"] in ("done", "unproven", "refused", "rolled_back") and row)
        return "" if row["stage"] == "done" else row["reason"] or "; ".join("{kind} {name} {detail}".format(**f) for f in row["findings"])

    def failure(self, settings, *options):
        return self.verdict(self.send(settings, *options))

    def client(self, *arguments, **how):
        return self.enter_context(mqtt(self.edge.port(), *arguments, **how))


@pytest.fixture(name="fleet", scope="module")
def shared_cloud():
    with Fleet(SMALL) as fleet:
        yield fleet


def allowing(*topics):
    rules = json.dumps(f"{{allow, all, all, {json.dumps(topics)}}}. {{deny, all}}.")
    return f"authorization.sources = [{{ type = file, rules = {rules} }}]\n"


def test_a_mistyped_password_fails_without_disturbing_the_plc_and_a_revocation_needs_consent(fleet):
    with Site(fleet, "log.level = debug\n") as site:
        assert not site.failure(passwords(oven="s3cret", meter="m3ter"))
        plc = site.client("plc", "echo", version=4, username="oven", password="s3cret")
        site.client("hourly", username="meter", password="m3ter").disconnect()
        reason = site.failure(passwords(oven="s3cert", meter="m3ter"))
        assert "the login of client plc as oven" in reason and reason.endswith("--closes user:oven")
        assert site.failure(passwords(oven="s3cret")).endswith("--closes user:meter")
        assert not site.failure(passwords(oven="s3cret"), "--closes", "user:meter")
        assert login_code(site.edge, "hourly", username="meter", password="m3ter") >= 0x80
        assert not site.failure(passwords(oven="s3cret", mill="m1ll"))
        plc.publish("echo", b"still here")
        assert plc.message().payload == b"still here"
        assert "s3cret" not in str(fleet.site(site.name)) + ok(fleet.cloud, "sites", "log", site.name)
    assert "s3cret" not in site.edge.log_text()
    assert not any(b"s3cret" in file.read_bytes() for file in site.edge.data_dir.rglob("*") if file.is_file())


def test_after_a_restart_the_password_of_an_absent_session_changes_only_with_consent(fleet):
    with Site(fleet, "federation.gateway.trial_period = 30s\n") as site:
        assert not site.failure(passwords(oven="s3cret"))
        site.client("plc", version=4, clean=False, username="oven", password="s3cret").disconnect()
        site.edge.restart()
        assert "plc as oven (it is away" in site.failure(passwords(oven="s3cert"))
        assert "plc as oven (it would be refused" in site.failure(passwords(ovne="s3cret"))
        assert not site.failure(passwords(mill="s3cret", oven="s3cret"))
        users = json.loads((site.edge.data_dir / "fleet/bundle.conf").read_text().split("\n", 1)[1])["authentication"][0]["users"]
        assert users[0]["password"] != users[1]["password"]
        assert not site.failure(passwords(oven="new"), "--closes", "user:oven")


def test_a_limit_must_have_room_for_the_clients_in_use(fleet):
    with Site(fleet) as site:
        site.client("oven")
        site.client("panel", "a").subscribe("b")
        for settings, cause in (("listeners.tcp.default.max_connections = 1", "max_connections has"),
                                ("listeners.tcp.default.max_connections_per_address = 1", "max_connections_per_address"),
                                ("quotas.hall { by = zone, max_connections = 1 }", "a quota"),
                                ("mqtt.max_subscriptions = 1", "max_subscriptions")):
            assert cause in site.failure(settings)
        assert not site.failure("listeners.tcp.default.max_connections = 2")


def test_access_rules_and_limits_are_compared_on_the_local_topics_and_subscriptions_in_use(fleet):
    with Site(fleet) as site:
        door, robot = site.client("door"), site.client("robot", "cell/+/open", version=4)
        site.client("panel", "hall/#", version=4, clean=False).disconnect()
        door.publish("cell/door/open", b"1", 1)
        assert robot.message().payload == b"1"
        assert set(site.failure(allowing("plant/#")).split()[-1].split(",")) == {"topic:cell/door/open", "topic:cell/+/open", "topic:hall/#"}
        assert "a limit of `mqtt`" in site.failure("mqtt.max_topic_levels = 2")
        assert not site.failure(allowing("cell/#"), "--closes", "topic:hall/#")
        door.publish("cell/door/open", b"0", 1)
        assert robot.message().payload == b"0"


def test_a_down_filter_must_keep_the_commands_that_are_awaited_or_have_come(fleet):
    down = 'federation.links.cloud.down = [{ topic = "cmd/${site}/%s/#" }]'
    with Site(fleet) as site, mqtt(fleet.cloud.port(), "mes") as mes:
        press = site.client("press", f"cmd/{site.name}/press/#")
        assert f"such as cmd/{site.name}/press/# (it has a subscriber" in site.failure(down % "pres")
        mes.publish(f"cmd/{site.name}/press/stop", b"now", 1)
        assert press.message().payload == b"now"
        assert f"such as cmd/{site.name}/press/stop" in site.failure(down % "press/start")
        assert not site.failure(down % "press")


def test_a_device_keeps_the_writers_that_send_it_commands(fleet):
    device = 'devices.press { driver = modbus, topic = press, tcp = "127.0.0.1:%d", writers = [%s], tags.speed { address = 0, writable = true } }'
    with tcp_server([7]) as port, Site(fleet) as site:
        assert not site.failure(passwords(scada="s3cret") + device % (port, "scada"))
        site.client("panel", username="scada", password="s3cret").publish("press/speed/set", b"{}", 1)
        assert "no longer in `writers`" in site.failure(passwords(scada="s3cret") + device % (port, "sacda"))


def test_a_password_that_the_gateways_own_file_overrides_is_reported(fleet):
    with Site(fleet, "auth { allow_anonymous = false, password { oven: old } }\n") as site:
        reason = site.failure(passwords(oven="new"))
        assert "setting authentication is overridden" in reason and "nanomq.conf" in reason
        assert not site.failure(passwords(oven="new"), "--opens", "overridden")
        assert login_code(site.edge, "plc", username="oven", password="old") == 0


@pytest.mark.slow
@pytest.mark.feature
def test_a_machine_that_pauses_or_is_switched_off_fails_nothing(fleet):
    device = 'mainspring.devices.press { driver = modbus, topic = press, tcp = "127.0.0.1:%d", tags.speed.address = 0 }\n'
    with tcp_server([7]) as plc, Gate(plc) as cable, Site(fleet, "federation.gateway.trial_period = 30s\n" + device % cable.port) as site:
        eventually(lambda: "online" in ok(site.edge, "devices", "list"))
        with Readings(site.edge, f"plant/{site.name}/oven") as readings:
            readings.await_more(60)
            rollout = site.send("log.console.level = info\nmqtt.max_topic_levels = 20")
            eventually(lambda: (site.edge.data_dir / "fleet/bundle.state").exists())
        cable.close()
        assert not site.verdict(rollout)


@pytest.mark.slow
def test_a_login_that_the_settings_do_not_decide_is_tried_by_a_new_connection(fleet):
    with HttpServer() as server, Site(fleet) as site:
        server.headers = {"content-type": "application/json"}
        server.answer = lambda request: (200, json.dumps({"result": request[1][1:]}).encode())
        settings = 'authentication = [{ mechanism = password_based, backend = http, method = post, url = "%s/%s" }]'
        assert not site.failure(passwords(oven="s3cret"))    # a first authenticator would disconnect the client before the trial does
        for answer, is_kept in ("deny", False), ("allow", True):
            plc = site.client("plc", version=4, username="oven", password="s3cret")
            rollout = site.send(settings % (server.url, answer))
            plc.expect_close()
            attempt = (site.edge.data_dir / "fleet/bundle.state").read_text()
            assert "oven" in attempt and "s3cret" not in attempt
            assert (login_code(site.edge, "plc", 4, username="oven", password="s3cret") == 0) == is_kept
            reason = site.verdict(rollout)
            assert not reason if is_kept else "the login of client plc as oven" in reason

        site.client("robot", "cell/#", username="robot", password="r0bot")
        rules = '\nauthorization.sources = [{ type = http, method = post, url = "%s/deny" }]' % server.url
        assert "the subscription cell/# of client robot" in site.failure(settings % (server.url, "allow") + rules)


def test_requiring_a_certificate_needs_no_consent_but_an_optional_one_does_not_excuse_anonymous_access(fleet, tmp_path):
    authority = Authority(tmp_path, "plant")
    authority.issue("gateway")
    listener = (f'listeners.ssl.plc {{ bind = "127.0.0.1:0", ssl_options {{ cacertfile = "{authority.pem}"\n'
                f'certfile = "{authority.folder}/gateway.pem", keyfile = "{authority.folder}/gateway.key" }} }}\n')
    verify = "listeners.ssl.plc.ssl_options { verify = verify_peer, fail_if_no_peer_cert = %s }\n"
    with Site(fleet) as site:
        assert not site.failure(listener, "--opens", "ssl:plc")
        opened = listener + verify % "false" + "edge.allow_anonymous = true\n" + passwords(oven="s3cret").replace(
            "authentication", "listeners.tcp.default.authentication", 1)
        assert "admits anonymous clients on ssl:plc" in site.failure(opened)
        assert not site.failure(listener + verify % "true")


@pytest.mark.slow
def test_a_client_that_new_tls_settings_keep_out_fails_the_trial(fleet, tmp_path):
    authority, context = Authority(tmp_path, "plant"), ssl.create_default_context()
    authority.issue("gateway")
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    listener = (f'listeners.ssl.plc {{ bind = "127.0.0.1:0", ssl_options {{ cacertfile = "{authority.pem}"\n'
                f'certfile = "{authority.folder}/gateway.pem", keyfile = "{authority.folder}/gateway.key" }} }}\n')
    with Site(fleet, SHORT_TRIAL) as site:
        assert not site.failure(listener, "--opens", "ssl:plc")
        assert site.enter_context(Client(site.edge.port("ssl:plc"), tls=context)).connect("plc").code == 0
        reason = site.failure(listener + "listeners.ssl.plc.ssl_options { verify = verify_peer, fail_if_no_peer_cert = true }")
        assert "has not come back" in reason and reason.endswith("--closes client:plc")


@pytest.mark.slow
@pytest.mark.feature
def test_messages_that_are_refused_or_renamed_fail_the_trial_and_a_mistyped_input_is_reported(fleet):
    rule = ('rule_engine.rules.copy { sql = "SELECT payload FROM \\"%s\\"", '
            'actions = [{ function = republish, args { topic = "plant/${site}/oven" } }] }\n')
    validation = ('schema_validation.validations = [{ name = never, topics = [raw], strategy = all_pass, failure_action = drop, '
                  'checks = [{ type = sql, sql = "SELECT * WHERE 1 = 2" }] }]')
    rewrite = 'rewrite = [{ action = publish, source_topic = raw, re = raw, dest_topic = cooked }]'
    with Site(fleet, "federation.gateway.trial_period = 20s\n") as site:
        assert not site.failure(rule % "raw")
        with Readings(site.edge, "raw") as readings:
            for settings, reason in ((rule % "raw" + rewrite, "raw from client sensor (topic_changed)"),
                                     (rule % "raw" + validation, "raw from client sensor (validation_failed)")):
                readings.await_more(30)
                assert reason in site.failure(settings)
            assert not site.failure(rule % "raw/#")
            assert site.failure(rule % "rwa") == f"rule copy no longer publishes plant/{site.name}/oven"


@pytest.mark.slow
def test_the_readings_of_a_device_are_renamed_or_removed_only_with_consent(fleet):
    with tcp_server([7, 8]) as plc, Site(fleet, SHORT_TRIAL) as site:
        def device(topic, *tags):
            listed = ", ".join(f"{tag}.address = {address}" for address, tag in enumerate(tags))
            return f'devices.press {{ driver = modbus, topic = "plant/${{site}}/{topic}", tcp = "127.0.0.1:{plc}", tags {{ {listed} }} }}'

        panel = site.client("panel", "plant/+/press/force")
        assert not site.failure(device("press", "speed", "force"))
        assert json.loads(panel.message().payload)["value"] == 8
        assert "its device publishes on other topics" in site.failure(device("pres", "speed", "force"))
        assert "press/force (tag_removed)" in site.failure(device("press", "speed"))
        assert not site.failure(device("pres", "speed"), "--closes", "readings")
