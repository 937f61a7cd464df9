"""Reading a nanomq.conf: the report, errors with file and line, both forms, and convert."""
import json
import subprocess

import pytest

from support.faults.mounts import UNSHARE, need_mount_namespace
from support.nodes.broker import Broker, binary
from support.nodes.edge import LOOPBACK, Edge, edge_command, mqtt
from support.mqtt.mqtt_raw import Client

BRIDGE = 'bridges.mqtt.b {\n server = "mqtt-tcp://127.0.0.1:1"\n clientid = c\n %s\n}\n'


def check(folder, text, verb="check", env=None):
    (folder / "nanomq.conf").write_bytes(text if isinstance(text, bytes) else text.encode())
    return edge_command(verb, "--conf", "nanomq.conf", "--data", "data", cwd=folder, env=env)


def test_the_report_names_each_key_without_effect(tmp_path):
    lines = {
        "mqtt.allow_anonymous = false": "warning nanomq.conf:1 mqtt.allow_anonymous: is an unknown key, and is ignored: it looks like protection",
        "mqtt.retry_interval = 60": "warning nanomq.conf:2 mqtt.retry_interval: is ignored, as by NanoMQ, and the default applies",
        "http_server.enable = false": "warning nanomq.conf:3 http_server.enable: is ignored, as by NanoMQ: the REST API IS STARTED",
        'auth.password { a = "b" }': "warning nanomq.conf:4 auth.password: PROTECTS NOTHING",
        "auth.no_match = deny": "warning nanomq.conf:5 auth.no_match: PROTECTS NOTHING",
        'bridges.mqtt.q.server = "mqtt-quic://127.0.0.1:1"': "warning nanomq.conf:6 bridges.mqtt.q: QUIC is not supported",
        'bridges.mqtt.h { server = "mqtt-quic://127.0.0.1:1", hybrid_bridging = true, hybrid_servers = ["mqtt-tcp://127.0.0.1:2"] }':
            "bridges.mqtt.h.server: QUIC is not supported: the bridge uses mqtt://127.0.0.1:2",
        "rules.sqlite.path = x": "warning nanomq.conf:8 rules.sqlite: is not supported",
        "system.parallel = 4": "notice nanomq.conf:9 system.parallel: has no effect",
        "mqtt.max_packet_size = 1KB": "warning nanomq.conf:10 mqtt.max_packet_size: is enforced, unlike in NanoMQ",
        'webhook { url = "http://127.0.0.1:1", events = [{ event = on_message_publish, topic = "$SYS/brokers/connected" }] }':
            "warning nanomq.conf:11 webhook.events.1: posts nothing",
    }
    result = check(tmp_path, "\n".join([*lines, "auth.allow_anonymous = true", "http_server.password = s3cret"]))
    assert result.returncode == 0, result.stdout
    assert [expected for expected in lines.values() if expected not in result.stdout] == []


@pytest.mark.parametrize("text, error", [
    ("mqtt {\n a = 1\n", "nanomq.conf:1: this { is not closed"),
    ('\nlog.dir = "/tmp\n', "nanomq.conf:2: a string is not closed"),
    ("log.level =\nlog.dir = x", "nanomq.conf:1: a value is missing"),
    ('\nauth.acl = {include "absent"}', "nanomq.conf:2: cannot read absent"),
    ('a = {include "nanomq.conf"}', "includes are nested more than 10 deep"),
    ("a = " + "[" * 100, "nested too deeply"),
    ("mqtt {}".encode("utf-16"), "line 1 is not UTF-8 text; save the file as UTF-8"),
    ("mqtt {}\n# 网关".encode("gbk"), "line 2 is not UTF-8"),
    ('\nlisteners.tcp.bind = "1.2.3:99999"', "nanomq.conf:2 listeners.tcp.default.bind"),
    ('auth.acl.rules = [\n{ permit = allow, user = "typo" }]', "nanomq.conf:2 auth.acl.rules.1: is not a rule"),
    (BRIDGE % 'forwards = [{ local_topic = "a/#/b", remote_topic = "" }]', "nanomq.conf:4 bridges.mqtt.b.forwards.1.local_topic: is not a topic filter"),
    ("url=nmq-tcp://127.0.0.1:1\nlog.level=warn\nnonsense", "nanomq.conf:3"),
])
def test_a_broken_file_gets_file_line_and_cause(tmp_path, text, error):
    result = check(tmp_path, text)
    assert result.returncode == 1 and error in result.stdout, result.stdout + result.stderr


def test_a_bridge_s_own_cache_replaces_the_common_one(tmp_path):
    text = "bridges.mqtt.cache.disk_cache_size = 111\n" + BRIDGE
    assert "max_buffer_records = 111" in check(tmp_path, text % "", "convert").stdout
    own = check(tmp_path, text % "cache.disk_cache_size = 222, conn_properties.request_response_information = 1", "convert")
    assert "max_buffer_records = 222" in own.stdout and "request_response_information" in own.stdout and "unknown" not in own.stderr


def test_a_rule_in_triple_quotes_can_be_pasted(tmp_path):
    rule = 'mainspring.rule_engine.rules.r.sql = """SELECT count(*) AS n\nFROM "a/#" GROUP BY TumblingWindow(second, 1)"""\n'
    assert "TumblingWindow" in check(tmp_path, rule, "convert").stdout
    assert "nanomq.conf:3: a string in triple quotes is not closed" in check(tmp_path, rule + 'a = """b\n').stdout


def test_a_file_reads_the_same_however_it_was_saved(tmp_path):
    clean = BRIDGE % 'forwards = [\n{ local_topic = "a", remote_topic = "" }\n{ local_topic = "b", remote_topic = "c" } # °C\n]'
    expected = check(tmp_path, clean, "convert").stdout
    assert "b_forward_2" in expected
    for saved in ("\ufeff" + clean.replace("\n", "\r\n").rstrip(), clean.replace("\n", "\r").replace(" ", "\t"),
                  clean.replace("b {", "b = {").replace(" = ", "\u00a0=\u00a0").replace("clientid", "ClientID")):
        assert check(tmp_path, saved, "convert").stdout == expected


def test_a_data_folder_that_a_reboot_clears_is_a_warning(tmp_path):
    for folder, options, warning in (("/tmp/", (), "nanomq.conf:1 sqlite.mounted_file_path: /tmp/ may not outlive a reboot"),
                                     ("/var/tmp", ("--data", "/dev/shm/edge"), "--data: /dev/shm/edge may not outlive a reboot"),
                                     ("/tmp/", ("--data", "/var/tmp/mainspring-edge"), "0 warnings")):
        (tmp_path / "nanomq.conf").write_text(f'sqlite.mounted_file_path = "{folder}"')
        assert warning in edge_command("check", "--conf", "nanomq.conf", *options, cwd=tmp_path).stdout


@pytest.mark.parametrize("in_file, variable, warning", [("false", "true", "is ignored, as by NanoMQ"), ("true", "false", "applies because it is stricter")])
def test_a_variable_that_disagrees_with_the_file_never_opens_the_broker(tmp_path, in_file, variable, warning):
    result = check(tmp_path, f'auth {{ allow_anonymous = {in_file}, password {{ a = "b" }} }}', "convert", {"NANOMQ_ALLOW_ANONYMOUS": variable})
    assert 'backend = "static"' in result.stdout and "PROTECTS NOTHING" not in result.stderr
    assert "nanomq.conf:1 NANOMQ_ALLOW_ANONYMOUS" in result.stderr and warning in result.stderr


def test_the_old_form_ignores_a_line_of_the_new_one(tmp_path):
    (tmp_path / "old.conf").write_text('listeners.tcp.bind = "0.0.0.0:1883"\n')
    result = edge_command("check", "--old_conf", "old.conf", cwd=tmp_path)
    assert result.returncode == 0 and "warning old.conf:1 listeners.tcp.bind: is ignored, as by NanoMQ" in result.stdout


def test_a_container_s_command_starts_the_broker_and_gets_nanomq_s_line():
    class InContainer(Edge):
        def command(self):
            program, _, *words = super().command()
            return [program, "nanomq", *words]

    with InContainer(LOOPBACK) as b:
        assert "NanoMQ Broker is started successfully" in b.log_text()


def test_the_file_is_found_where_nanomq_s_image_has_it():
    need_mount_namespace()
    script = 'mount -t tmpfs none /usr/local && mkdir /usr/local/nanomq && echo "log.level = info" >/usr/local/nanomq/nanomq.conf && exec "$0" edge convert'
    done = subprocess.run([*UNSHARE, "sh", "-c", script, binary()], capture_output=True, text=True, timeout=60)
    assert 'level = "info"' in done.stdout, done.stderr


@pytest.mark.parametrize("value, host", [("true", "0.0.0.0"), ("false", "127.0.0.1")])
def test_without_a_file_only_allow_anonymous_opens_the_listener(value, host):
    converted = edge_command("convert", env={"NANOMQ_ALLOW_ANONYMOUS": value}).stdout
    assert f'"{host}:1883"' in converted and '"127.0.0.1:8081"' in converted


def test_the_environment_gives_what_the_file_leaves_open(tmp_path):
    converted = check(tmp_path, "log.level = info\n" + BRIDGE % 'forwards = [{ local_topic = "a", remote_topic = "${VIN}/a" }]', "convert",
                      {"NANOMQ_LOG_LEVEL": "error", "NANOMQ_VIN": "V7", "NANOMQ_HTTP_SERVER_PORT": "9"}).stdout
    assert 'level = "info"' in converted and "'V7/a'" in converted and '"cV7"' in converted
    assert 'enable = false\n    bind = "0.0.0.0:9"' in converted


FLAT = """url=nmq-tcp://127.0.0.1:0
allow_anonymous=false
auth.1.login=plc
auth.1.password=p#ss word
acl_nomatch=deny
acl.rule.1={"permit": "allow", "username": "plc", "topics": ["line/#"]}
"""


def test_the_flat_form_has_nanomq_s_values_with_any_line_end_and_with_comments(tmp_path):
    clean = FLAT + "msq_len=64\nqos_duration=7\n"
    expected = check(tmp_path, clean, "convert").stdout
    assert 'backend = "static"' in expected
    for saved in (clean.replace("\n", "\r"), clean.replace("\n", "\r\n"), clean.replace("=64", "=64 # messages").replace("=7", "=7\t#s"),
                  *(clean.replace("=false", "=" + word) for word in ("false # since the audit", "no", "False"))):
        assert check(tmp_path, saved, "convert").stdout == expected
    for word in ("Yes", "true # for the old panels", "on"):
        assert 'backend = "static"' not in check(tmp_path, clean.replace("=false", "=" + word), "convert").stdout
    kept = check(tmp_path, clean.replace("p#ss word", "1234 #5"), "convert")
    assert '"1234 #5"' in kept.stdout and "nanomq.conf:4 auth.1.password: includes the #" in kept.stderr


def obeys_the_flat_file(b):
    with Client(b.port()) as stranger:
        assert stranger.connect("x", username="plc", password="other").code == 0x86
    with mqtt(b.port(), "plc", "line/1", username="plc", password="p#ss word") as plc:
        assert plc.subscribe("other").codes == [0x87]


def test_a_statement_of_an_early_flat_file_belongs_to_the_target_before_it():
    with Broker("profile = secure") as target, mqtt(target.port(), "reader", "copy") as reader, Edge(f"""url=nmq-tcp://127.0.0.1:0
            rule_option=ON
            rule_option.repub=enable
            rule.repub.1.address=mqtt-tcp://127.0.0.1:{target.port()}
            rule.repub.1.topic=copy
            rule.event.publish.1.sql="SELECT topic, payload FROM "abc""
            rule_option.sqlite=enable
            rule.sqlite.1.table=broker
            rule.event.publish.1.sql="SELECT * FROM "other""
            """) as b, mqtt(b.port(), "sensor") as sensor:
        sensor.publish("other", b"no", 1)
        sensor.publish("abc", b"yes", 1)
        assert json.loads(reader.message().payload) == {"topic": "abc", "payload": "yes"}


def test_the_flat_form_starts_and_converts_to_a_file_that_behaves_the_same(tmp_path):
    with Edge(FLAT) as b:
        obeys_the_flat_file(b)
    with Broker(check(tmp_path, FLAT, "convert").stdout + 'dashboard.listeners.http.bind = "127.0.0.1:0"') as b:
        obeys_the_flat_file(b)
