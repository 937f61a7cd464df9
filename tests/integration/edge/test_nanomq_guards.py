"""The guards of a nanomq.conf's listeners, and keys that may be guards."""
import ssl
import subprocess
from urllib.parse import parse_qsl

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.broker import certificates
from support.nodes.ctl import ok
from support.nodes.edge import LOOPBACK, Edge, edge_command, mqtt
from support.nodes.login import NOT_AUTHORIZED, code
from support.servers.http_auth import HttpAuth


def tls_listener(keys):
    c = certificates()
    return (f'listeners.ssl {{ bind = "127.0.0.1:0", certfile = "{c.server_cert}", keyfile = "{c.server_key}"\n'
            f' cacertfile = "{c.ca}", {keys} }}\n')


def tls_client(b, certificate):
    context = ssl.create_default_context(cafile=certificates().ca)
    context.maximum_version = ssl.TLSVersion.TLSv1_2    # a missing certificate then fails the handshake
    if certificate:
        context.load_cert_chain(certificate, certificates().client_key)
    return Client(b.port("ssl:default"), tls=context)


def certificate_without_common_name(folder):
    c, path = certificates(), folder / "nameless.pem"
    subprocess.run(["openssl", "req", "-x509", "-key", c.client_key, "-CA", c.ca, "-CAkey", c.ca.with_suffix(".key"), "-subj", "/O=Plant",
                    "-days", "1", "-out", path], check=True, capture_output=True, timeout=60)
    return path


def check(folder, text):
    (folder / "nanomq.conf").write_text(text)
    return edge_command("check", "--conf", "nanomq.conf", "--data", "data", cwd=folder)


def test_the_certificate_is_the_user_name_and_replaces_the_password(tmp_path):
    with Edge(LOOPBACK + tls_listener("verify_peer = true, peer_cert_as_username = cn") + """
            auth { allow_anonymous = false, password { scada = pw }, no_match = deny, acl.rules = [
                { permit = allow, username = scada, topics = ["cmd"] }, { permit = allow, username = test-client, topics = ["data"] }] }""") as b:
        with pytest.raises(OSError):
            tls_client(b, None)
        with tls_client(b, certificate_without_common_name(tmp_path)) as c:
            assert c.connect("nameless", username="scada", password="pw").code == NOT_AUTHORIZED
        for login in ({}, {"username": "scada", "password": "wrong"}):
            with tls_client(b, certificates().client_cert) as c:
                assert c.connect("plc", **login).code == 0
                assert [c.subscribe(topic).codes[0] for topic in ("data", "cmd")] == [0, NOT_AUTHORIZED]
        assert [code(b, "scada", "pw") == 0, code(b, "test-client", "pw") == 0] == [True, False]


def test_the_http_service_judges_the_certificate_s_name():
    asked, statuses = [], [403, 200]

    def login(request):
        asked.append(dict(parse_qsl(request[3].decode())))
        return statuses.pop(), None

    with HttpAuth({"/login": login}) as server, Edge(LOOPBACK + tls_listener("verify_peer = true, peer_cert_as_username = cn") + f"""
            auth.http_auth.auth_req {{ url = "{server.url}/login", params {{ u = "%u", p = "%P" }} }}""") as b:
        for is_admitted in (True, False):
            with tls_client(b, certificates().client_cert) as c:
                assert (c.connect("plc", username="scada", password="pw").code == 0) == is_admitted
    assert asked == [{"u": "test-client"}] * 2


def test_a_mount_point_keeps_lines_apart_and_rules_see_it():
    with Edge("""listeners.tcp { bind = "127.0.0.1:0", one { bind = "127.0.0.1:0", mount_point = line1 }
                                 two { bind = "127.0.0.1:0", mount_point = line2 } }
                 auth.acl.rules = [{ permit = deny, topics = ["line2/cmd"], action = publish }]""") as b, \
            mqtt(b.port(), "all", "#") as everything, mqtt(b.port("tcp:one"), "one", "#") as one, mqtt(b.port("tcp:two"), "two") as two:
        assert two.publish("cmd", b"", 1).code == NOT_AUTHORIZED
        assert two.publish("t", b"", 1).code == 0
        assert everything.message().topic == "line2/t"
        assert everything.publish("line1/marker", b"", 1).code == 0
        assert one.message().topic == "marker"


def test_an_unknown_key_closes_its_listener_until_it_is_removed():
    text = 'listeners.tcp { bind = "127.0.0.1:0", one { bind = "127.0.0.1:0"\n %s } }\n'
    with Edge(text % "allowed_hosts = []") as b:
        assert [code(b), code(b, listener="tcp:one")] == [0, NOT_AUTHORIZED]
        assert "missing_guard/listeners.tcp.one.allowed_hosts" in ok(b, "alarms", "list")
        b.conf_file.write_text(text % "")
        assert b.run("reload").returncode == 0 and code(b, listener="tcp:one") == 0
        b.conf_file.write_text(text % 'mount_point = "#"')
        assert b.run("reload").returncode == 1 and code(b, listener="tcp:one") == 0


def test_an_unknown_key_in_auth_closes_every_listener():
    with Edge(LOOPBACK + "auth { allow_anonymous = true, jwt.secret = s }") as b:
        assert code(b) == NOT_AUTHORIZED


@pytest.mark.parametrize("text, exit_code, line", [
    ("auth.alow_anonymous = false", 1, "nanomq.conf:2 auth.alow_anonymous: is an unknown key"),
    ("listeners.max_connections = 5", 1, "error nanomq.conf:2 listeners.max_connections: the node starts with an alarm and refuses every MQTT"),
    ('listeners.ws { bind = "127.0.0.1:0", origins = [a] }', 1, "listeners.ws.origins: the node starts with an alarm and refuses every client of"),
    ('listeners.tcp.mount_point = "$SYS"', 1, "nanomq.conf:2 listeners.tcp.mount_point: must be a topic"),
    ("peer_cert_as_username = cn", 1, "peer_cert_as_username: needs verify_peer = true"),
    ("verify_peer = true, peer_cert_as_username = san", 1, "peer_cert_as_username: must be disable, cn or dn"),
    ("verify_peer = true, peer_cert_as_username = dn", 0, "gives user names such as CN="),
    ("peer_cert_as_username = disable", 0, "0 warnings"),
    ('listeners.tcp.off { bind = "127.0.0.1:0", enable = false, new = 1 }', 0, "listeners.tcp.off.new: is an unknown key"),
    ("auth.cache { max_size = 32, ttl = 1m }", 0, "auth.cache.ttl: is ignored, as by NanoMQ"),
    ("log.colour = true", 0, "log.colour: is an unknown key, and is ignored"),
])
def test_check_fails_for_what_closes_a_listener(tmp_path, text, exit_code, line):
    result = check(tmp_path, LOOPBACK + (tls_listener(text) if "peer_cert" in text else text))
    assert result.returncode == exit_code and line in result.stdout, result.stdout
