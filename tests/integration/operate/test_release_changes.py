"""`check` names each change between releases that concerns the given settings, and no other."""
import re

import pytest

from support.nodes.broker import SECURE, Broker, certificates
from support.nodes.ctl import run

HTTP = 'connectors.http.erp.url = "http://127.0.0.1:1"\nactions.http.erp.connector = erp\n'
BRIDGE = """connectors.mqtt.far { server = "127.0.0.1:1", proto_ver = v5 }
actions.mqtt.out { connector = far, parameters.topic = t }
sources.mqtt.in { connector = far, parameters { topic = t, no_local = true } }
"""
RULES = """rule_engine.rules.in { sql = "SELECT * FROM \\"$bridges/mqtt:in\\"", actions = [{ function = relay, args.origin = "mqtt:out" }] }
rule_engine.rules.answer { sql = "SELECT * FROM t", actions = ["mqtt:out", { function = republish, args.topic = u }] }
"""
CRL = 'crl_cache.files = ["plant.crl"]\n'
GATEWAY = "durable.small_footprint = true\n"
METER = "devices.meter { driver = modbus, topic = meter, tags.power.address = 40001 }\n"
SIGNING_KEY = "11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo="

# The key that is named: settings that the change concerns, and an addition after which it does not.
CHANGES = {
    "durable_sessions.overflow": (GATEWAY, "durable_sessions.overflow = reject_new"),
    "durable.sync_budget": (GATEWAY, "durable.sync_budget = 5"),
    "connectors.http.erp": (HTTP + "connectors.http.erp.enable = false", "connectors.http.erp.enable = true"),
    "connectors.mqtt.far": (BRIDGE, "sources.mqtt.in.parameters.no_local = false"),
    "rule_engine.rules.answer": (BRIDGE + RULES, "rule_engine.rules.in.actions = [{ function = relay }]"),
    "actions.pagerduty.duty": ("actions.pagerduty.duty.connector = duty", "actions.pagerduty.duty.parameters.severity = error"),
    "listeners.ssl.default.ssl_options.check_crl_files": (CRL + "listeners.ssl.default.ssl_options.verify = verify_peer",
                                                          "listeners.ssl.default.ssl_options.enable_crl_check = true"),
    "cluster.link.ssl_options.check_crl_files": (CRL + 'cluster.link.ssl_options.certfile = "CERTIFICATE"', "crl_cache.files = []"),
    "federation.accept.up": (HTTP + 'federation.accept.up = ["plant/#"]', "federation.accept.up = []"),
    "federation.fleet.signing_keys": (f'federation.fleet.signing_keys = ["{SIGNING_KEY}"]', "federation.fleet.signing_keys = []"),
    "mqtt.message_expiry_interval": ("zones.far.mqtt.message_expiry_interval = 1h", "zones.far.mqtt.message_expiry_interval = infinity"),
    "authentication": ('authentication = [{ mechanism = password_based, backend = http, url = "http://127.0.0.1:1" }]', "authentication = []"),
    "authorization.sources": ('authorization.sources = [{ type = http, url = "http://127.0.0.1:1" }]', "authorization.sources = []"),
    **{f"sources.{kind}.orders": (f"sources.{kind}.orders {{ connector = far, parameters.topic = orders }}",
                                  f"sources.{kind}.orders.parameters.offset_reset_policy = earliest")
       for kind in ("kafka_consumer", "azure_event_hub_consumer")},
    "devices.meter": (METER + 'devices.meter { tcp = "127.0.0.1:1", framing = rtu }', "devices.meter.framing = tcp"),
    "streams.auto_create": ("streams.enable = true", "streams.enable = false"),
    "mq.auto_create": ("mq.enable = true", "mq.enable = false"),
}


def check(b, text):
    file = b.folder / "checked.conf"
    file.write_text(b.conf_file.read_text() + text.replace("CERTIFICATE", str(certificates().server_cert)) + "\n")
    return run("check", "-c", file, "--data", b.data_dir).stdout


def named_keys(b, text):
    return set(re.findall(r"^notice.* (\S+): (?:since release|the next start raises)", check(b, text), re.M))


@pytest.fixture(scope="module")
def installed():
    with Broker(SECURE, listeners=("tcp", "ssl")) as b:
        yield b


@pytest.mark.parametrize("key", CHANGES)
def test_a_change_is_named_only_where_it_applies(installed, key):
    concerned, remedy = CHANGES[key]
    assert key in named_keys(installed, concerned)
    assert key not in named_keys(installed, f"{concerned}\n{remedy}")


@pytest.mark.parametrize("conf, words", [(CHANGES["federation.accept.up"][0], "the source $direct"),
                                         (CHANGES["federation.fleet.signing_keys"][0], "`unproven` instead of `done`"),
                                         (METER + 'devices.meter.rtu.device = "/dev/ttyS1"', "Modbus RTU")], ids=["direct", "unproven", "serial"])
def test_a_corrected_result_is_named(installed, conf, words):
    assert words in check(installed, conf) and words not in check(installed, "")


@pytest.mark.parametrize("value", ["true", "false"])
def test_a_two_way_bridge_with_a_clean_session_is_told_of_the_loss(installed, value):
    assert ("a restart loses" in check(installed, f"{BRIDGE}connectors.mqtt.far.clean_start = {value}")) == (value == "true")


def test_changed_defaults_are_named_only_for_the_store_of_an_earlier_release(installed):
    assert named_keys(installed, "") == set()
    with Broker(SECURE + "cluster.link.feature_level = 13\nmemory_guard.limit = 1GB") as old:
        defaults = {"authorization.no_match", "authorization.recheck_sessions"}
        assert named_keys(old, "") == defaults
        assert named_keys(old, "cluster.link.feature_level = 0") == defaults | {"cluster.link.feature_level"}


def test_a_two_way_bridge_without_clean_start_is_told_of_its_session(installed):
    assert "keeps the bridge's session" in check(installed, BRIDGE)
    assert "keeps the bridge's session" not in check(installed, BRIDGE + "connectors.mqtt.far.clean_start = false")


@pytest.mark.parametrize("value, is_named", [("no", True), ("False", True), ("false # off", True), ("false", False), ("yes", False)])
def test_a_flat_file_is_told_that_it_now_refuses_anonymous_clients(tmp_path, value, is_named):
    file = tmp_path / "nanomq.conf"
    file.write_text(f"url=nmq-tcp://127.0.0.1:1883\nallow_anonymous={value}\n")
    result = run("edge", "check", "--old_conf", file)
    assert result.returncode == 0 and ("since release 0.6.0, this value refuses" in result.stdout) == is_named
