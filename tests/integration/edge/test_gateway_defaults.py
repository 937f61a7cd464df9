"""A gateway runs the secure profile, and a nanomq.conf keeps its meaning. test_shipped_defaults.py has the clients of other hosts."""
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from support.mqtt.mqtt_raw import DISCONNECT, Client
from support.nodes.broker import binary, certificates
from support.nodes.ctl import ok
from support.nodes.edge import LOOPBACK, Edge, edge_command, mqtt
from support.nodes.fleet import Fleet, join
from support.nodes.login import code
from support.servers.http_auth import HttpAuth
from support.waiting import eventually

PUBLIC = 'listeners.tcp.bind = "0.0.0.0:0"\n'
PASSWORDS = "auth.password { plc7 = pw }\n"
DEVICE = 'mainspring.devices.d { driver = modbus, topic = "p/d", tcp = "127.0.0.1:1", tags.speed.address = 0 }\n'
BRIDGE = 'bridges.mqtt.cloud { server = "tls+mqtt-tcp://127.0.0.1:1", forwards = [{ local_topic = "p/#", remote_topic = "" }], %s }\n'
HOOK = 'webhook { url = "http://127.0.0.1:1/events", events = [{ event = on_message_publish }], headers { %s } }\n'
LINE = "auth.allow_anonymous = true"


def check(folder, text, **env):
    (folder / "nanomq.conf").write_text(text)
    return edge_command("check", "--conf", folder / "nanomq.conf", "--data", folder / "data", env=env)


@pytest.mark.parametrize("text, needs_line", [
    (PUBLIC, False),
    (PUBLIC + PASSWORDS, True),
    (PUBLIC + DEVICE, True),
    (PUBLIC + DEVICE + "auth.allow_anonymous = false\n", True),    # any password would do
    (PUBLIC + DEVICE + 'auth.allow_anonymous = "true"\n', True),    # NanoMQ ignores a string
    (LOOPBACK + PASSWORDS + 'listeners.ws.bind = "0.0.0.0:0"\n', True),
    (LOOPBACK + PASSWORDS + DEVICE, False),
    (PUBLIC + PASSWORDS + DEVICE + "auth.allow_anonymous = false\n", False),
    (PUBLIC + PASSWORDS + DEVICE + 'auth.http_auth.auth_req.url = "http://127.0.0.1:1"\n', False),
    (PUBLIC + DEVICE + "mainspring.listeners.tcp.default.enable_authn = false\n", False),
    (PUBLIC + BRIDGE % "username = basel", False),
    (PUBLIC + BRIDGE % "username = basel, password = pw", True),
    (PUBLIC + BRIDGE % 'ssl { certfile = "CERT", keyfile = "KEY" }', True),
    (LOOPBACK + BRIDGE % "username = basel, password = pw", False),
    (PUBLIC + HOOK % 'content-type = "application/json"', False),
    (PUBLIC + HOOK % 'authorization = "Bearer t"', True),
    (PUBLIC + 'mainspring.connectors.mqtt.m { server = "127.0.0.1:1", username = u, password = pw }\n', True),
    (PUBLIC + 'mainspring.connectors.mqtt.m { server = "127.0.0.1:1", username = u, password = pw, enable = false }\n', False),
    (PUBLIC + 'mainspring.connectors.mqtt.password { server = "127.0.0.1:1" }\n', False),
])
def test_check_fails_with_the_line_that_keeps_anonymous_clients(tmp_path, text, needs_line):
    text = text.replace("CERT", str(certificates().client_cert)).replace("KEY", str(certificates().client_key))
    checked = check(tmp_path, text)
    assert (checked.returncode, f"`{LINE}`" in checked.stdout) == (needs_line, needs_line), checked.stdout
    assert not needs_line or check(tmp_path, text + LINE).returncode == 0


def test_passwords_are_checked_unless_anonymous_access_is_written():
    with Edge(PUBLIC + PASSWORDS) as edge:
        assert [code(edge, "plc7", password) == 0 for password in ("pw", "wrong", None)] == [True, False, False]
        assert LINE in ok(edge, "alarms", "list")
        edge.conf_file.write_text(PUBLIC + PASSWORDS + LINE)
        ok(edge, "conf", "reload")
        assert code(edge) == 0 and LINE not in ok(edge, "alarms", "list")


def test_the_rest_api_has_no_built_in_password(tmp_path):
    server = 'http_server { ip_addr = "127.0.0.1", port = 0 }\n'
    checked = check(tmp_path, LOOPBACK + server)
    assert checked.returncode == 1 and "`http_server.password = " in checked.stdout
    assert check(tmp_path, LOOPBACK + server, NANOMQ_HTTP_SERVER_PASSWORD="s3cret").returncode == 0
    with Edge(LOOPBACK + server) as edge:
        assert [edge.rest("GET", "/brokers", authorization=f"Basic {text}")[0] for text in ("YWRtaW46cHVibGlj", "YWRtaW46")] == [401, 401]


def test_a_written_secure_profile_admits_no_anonymous_client():
    with Edge(PUBLIC + "mainspring.profile = secure") as edge:
        assert code(edge) == 0x87


def test_a_gateway_verifies_servers():
    with HttpAuth(tls=True) as server:
        connector = 'mainspring.connectors.http.%s { url = "' + server.url + '", ssl { enable = true, %s } }\n'
        with Edge(LOOPBACK + connector % ("unknown", "") + connector % ("known", f'cacertfile = "{certificates().ca}"')
                  + connector % ("unchecked", "verify = verify_none")) as edge:
            def states():
                return dict(re.findall(r"http:(\w+).*?status=(\w+)", ok(edge, "connectors", "list")))

            eventually(lambda: states() == {"unknown": "disconnected", "known": "connected", "unchecked": "connected"})


def test_a_user_does_not_get_the_backlog_of_another():
    with Edge(LOOPBACK + """auth { allow_anonymous = false, password { plc7 = pw, scada = pw }, no_match = deny
              acl.rules = [{ permit = allow, topics = ["own/${username}/#"] }] }""") as edge:
        persistent = {"password": "pw", "clean": False, "properties": {"session_expiry_interval": 3600}}
        mqtt(edge.port(), "scada", "own/scada/#", username="scada", **persistent).close()
        with mqtt(edge.port(), "writer", username="scada", password="pw") as writer, Client(edge.port()) as plc7:
            assert writer.publish("own/scada/t", b"kept", 1).code == 0
            assert plc7.connect("scada", username="plc7", **persistent).code >= 0x80
        with mqtt(edge.port(), "scada", username="scada", **persistent) as scada:
            assert scada.message().payload == b"kept"


def test_a_gateway_ends_a_removed_user_and_audits_the_command():
    users = "auth { allow_anonymous = false, password { %s } }"
    with Edge(LOOPBACK + users % "plc7 = pw, scada = pw") as edge:
        with mqtt(edge.port(), "plc7", "t", username="plc7", password="pw") as plc7, mqtt(edge.port(), "scada", "t", username="scada", password="pw") as scada:
            edge.conf_file.write_text(LOOPBACK + users % "scada = pw")
            ok(edge, "conf", "reload")
            assert plc7.expect(DISCONNECT).code == 0x87
            scada.publish("t", "still here")
            assert scada.message().payload == b"still here"
        eventually(lambda: "reload" in (edge.data_dir / "log/audit.log").read_text())


def test_admit_says_that_it_ends_the_anonymous_access_of_the_gateway_s_own_machine():
    with Edge(PUBLIC + BRIDGE % "username = basel, password = pw") as edge:
        assert code(edge) == 0
        assert re.search("ends anonymous access on tcp:default.* mainspring.listeners.TYPE.NAME.enable_authn", ok(edge, "admit", "plc7"))
        assert code(edge) != 0


def test_join_does_not_lock_out_a_running_plant_and_a_bundle_does_not_open_it():
    with Fleet() as fleet, Edge(PUBLIC) as edge:
        token = fleet.invite("basel")
        refused = join(edge, token)
        assert refused.returncode == 1 and f"`{LINE}`" in refused.stderr
        edge.conf_file.write_text(LOOPBACK)
        ok(edge, "conf", "reload")
        assert join(edge, token).returncode == 0
        for version, setting in enumerate(("edge.allow_anonymous = true", "listeners.tcp.default.enable_authn = false"), 1):
            rollout = fleet.send(setting, "--all", "--version", version)
            assert "--opens authentication" in fleet.await_stage(rollout, "basel", "refused")["reason"]


@pytest.mark.parametrize("text, installed_check, stops", [
    (PUBLIC + DEVICE, "true", True),
    (PUBLIC + DEVICE + LINE, "true", False),
    (PUBLIC + DEVICE, 'exec "$PROGRAM" edge "$@"', False),    # the upgrade adds no error
])
def test_the_package_stops_before_it_replaces_the_program(tmp_path, text, installed_check, stops):
    (tmp_path / "nanomq.conf").write_text(text)
    (tmp_path / "program").symlink_to(binary())
    (tmp_path / "mainspring-edge").write_text(f"#!/bin/sh\n{installed_check}\n")
    (tmp_path / "mainspring-edge").chmod(0o755)
    preinst = shutil.copy(Path(__file__).parents[3] / "conf/deploy/edge/preinst", tmp_path)
    env = {**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}", "PROGRAM": str(binary()), "NANOMQ_CONF_PATH": str(tmp_path / "nanomq.conf")}
    done = subprocess.run([preinst, "upgrade", "0.7.0"], cwd=tmp_path, env=env, capture_output=True, text=True, timeout=120)
    assert (done.returncode, f"`{LINE}`" in done.stderr, (tmp_path / "program").exists()) == (stops, stops, stops)


def test_dpkg_keeps_the_old_package_until_the_line_is_written(tmp_path):
    def install(version, **scripts):
        control = tmp_path / version / "DEBIAN"
        control.mkdir(parents=True, exist_ok=True)
        control.chmod(0o755)
        (control / "control").write_text(f"Package: gateway\nVersion: {version}\nArchitecture: all\nMaintainer: Mainspring\nDescription: test\n")
        (control.parent / "version").write_text(version)
        for name, text in scripts.items():
            (control / name).write_text(text)
            (control / name).chmod(0o755)
        subprocess.run(["dpkg-deb", "--build", control.parent], check=True, capture_output=True)
        env = {**os.environ, "PATH": f"{tmp_path}:/usr/sbin:/sbin:{os.environ['PATH']}", "NANOMQ_CONF_PATH": str(tmp_path / "nanomq.conf")}
        return subprocess.run(["dpkg", f"--root={root}", f"--log={tmp_path}/dpkg.log", "--force-not-root", "--force-script-chrootless",
                               "--install", f"{control.parent}.deb"], env=env, capture_output=True, text=True, timeout=120)

    root = tmp_path / "root"
    (root / "var/lib/dpkg").mkdir(parents=True)
    (tmp_path / "mainspring-edge").symlink_to(shutil.which("true"))
    new = {"preinst": (Path(__file__).parents[3] / "conf/deploy/edge/preinst").read_text(), "program": f'#!/bin/sh\nexec "{binary()}" "$@"\n'}
    assert install("0.7.0").returncode == 0
    (tmp_path / "nanomq.conf").write_text(PUBLIC + DEVICE)
    assert f"`{LINE}`" in install("0.8.0", **new).stderr and (root / "version").read_text() == "0.7.0"
    (tmp_path / "nanomq.conf").write_text(PUBLIC + DEVICE + LINE)
    assert install("0.8.0", **new).returncode == 0 and (root / "version").read_text() == "0.8.0"
