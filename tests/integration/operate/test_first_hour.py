"""A new broker says how to go on, admits a first client in one step, and its errors name their cause."""
import json
import os
import re
import shlex
import shutil
import socket
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from support.faults.mounts import UNSHARE, need_mount_namespace
from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.broker import Broker, binary, certificates
from support.nodes.ctl import ctl, ok, refused, run
from support.nodes.ports import free_port
from support.servers.authority import Authority
from support.waiting import eventually

SECURE = 'profile = secure\ndashboard.default_password = "first-Hour-1"\nlog.audit.enable = true\nauthorization { sources = [], no_match = deny }\n'
QUIET = "listeners { ssl.default.enable = false, ws.default.enable = false, wss.default.enable = false }\ndashboard.listeners.http.bind = 0\n"
NOBODY = 65534


def publish_code(b, name, password, topic):
    with Client(b.port()) as c:
        return c.connect("any", username=name, password=password).code or c.publish(topic, "m", 1).code


def test_a_client_is_admitted_by_password():
    with Broker(SECURE + 'listeners.tcp.default.bind = "0.0.0.0:0"') as b:
        eventually(lambda: "admit NAME" in b.log_text())
        assert f"Listener tcp:default on 0.0.0.0:{b.port()} started." in b.log_text()
        assert f"Dashboard: http://127.0.0.1:{b.api_port()}" in b.log_text()
        password = re.search(r"shown only now: (\w+)", ok(b, "admit", "plc7")).group(1)
        assert publish_code(b, "plc7", password, "plant/plc7/t") < 0x80
        assert publish_code(b, "plc7", password, "plant/plc8/t") == 0x87
        assert publish_code(b, "plc7", "wrong", "plant/plc7/t") >= 0x80
        assert "admitted already" in refused(b, "admit", "plc7")
        assert "letters, digits" in refused(b, "admit", "plc*")
        assert "not a valid topic filter" in refused(b, "admit", "plc8", "--topic", "a/#/b")
        assert "each option once" in refused(b, "admit", "plc8", "--access", "all", "--access", "publish")
        assert "does not log clients in by certificate" in refused(b, "admit", "plc8", "--by", "certificate")
        scada = Api(b).login(password="first-Hour-1").post("/admit", {"name": "scada", "topic": "plant/#"}).json
        b.restart()
        assert publish_code(b, "scada", scada["password"], "plant/plc8/t") < 0x80
        assert publish_code(b, "plc7", password, "plant/plc7/t") < 0x80


@pytest.mark.parametrize("listener", ["tcp", "ssl"])
def test_the_command_that_admit_suggests_works(listener):
    with Broker(SECURE, listeners=(listener,)) as b:
        command = ok(b, "admit", "plc7").splitlines()[-1].replace("BROKER_NAME", "localhost").replace("BROKER_CA", str(certificates().ca))
        done = subprocess.run([*shlex.split(command), "-V", "5"], capture_output=True, text=True, timeout=60)
        assert (done.returncode, done.stderr) == (0, "")


def test_admitted_clients_are_listed_changed_and_removed():
    def password_of(*words):
        return re.search(r"shown only now: (\w+)", ok(b, *words)).group(1)

    def allowed(password, *topics):
        return [publish_code(b, name, password, topic) < 0x80 for topic in topics]

    name = "plc11.line1.example.com"
    with Broker(SECURE) as b:
        assert "given-1" not in ok(b, "admit", name, "--topic", "line/#", "--topic", "more/#", "--password", "given-1")
        assert allowed("given-1", "line/t", "more/t", f"plant/{name}/t") == [True, True, False]
        assert "mosquitto_sub" in ok(b, "admit", name.replace(".", "_"), "--access", "subscribe", "--topic", "line/#", "--password", "pw")
        with Client(b.port()) as reader:
            assert reader.connect("reader", username=name.replace(".", "_"), password="pw").code == 0
            assert reader.subscribe("line/#").codes == [0] and reader.publish("line/t", "m", 1).code == 0x87
        rows = json.loads(ok(b, "admitted", "list", "--json"))["data"]
        assert sorted((row["access"], row["topics"]) for row in rows) == [("all", ["line/#", "more/#"]), ("subscribe", ["line/#"])]

        password = password_of("admitted", "set", name, "--new-password")
        assert allowed("given-1", "line/t") + allowed(password, "line/t") == [False, True]
        ok(b, "admitted", "set", name, "--topic", "more/#")
        assert allowed(password, "line/t", "more/t") == [False, True]
        ok(b, "authn", "delete-user", "password_based:built_in_database", name)
        password = password_of("admit", name)
        assert allowed(password, "line/t", "more/t") == [False, True]

        ok(b, *re.search(r"`ctl (admitted remove .*?)`", refused(b, "admit", name)).group(1).split())
        assert allowed(password, "more/t") == [False] and name not in ok(b, "admitted", "list")
        gone = ctl(b, "admitted", "remove", name)
        assert (gone.returncode, gone.stdout) == (1, "Not Found.\n") and "admitted list" in gone.stderr
        assert "given-1" not in json.dumps(Api(b).login(password="first-Hour-1").get("/audit").json)


@pytest.mark.slow
def test_clients_are_admitted_by_certificate(tmp_path):
    authority, server, port = Authority(tmp_path, "plant"), certificates(), free_port()
    for name in ("plc7", "plc8"):
        authority.issue(name)

    def is_delivered(name, topic, *more):
        done = subprocess.run(["mosquitto_pub", "-V", "5", "-h", "localhost", "-p", str(port), "--cafile", server.ca, "-q", "1", "-m", "m",
                               "--cert", f"{authority.folder / name}.pem", "--key", f"{authority.folder / name}.key", "-t", topic, *more],
                              capture_output=True, text=True, timeout=60)
        return done.returncode == 0 and "Not authorized" not in done.stderr

    b = Broker(SECURE + f'listeners.ssl.default.bind = "127.0.0.1:{port}"')
    b.write_conf(b.conf_file.read_text().replace("listeners.ssl.default.enable = false", ""))
    with b:
        ok(b, "admit", "scada", "--topic", "plant/#")
        files = ("--client-ca", authority.pem, "--cert", server.server_cert, "--key", server.server_key)
        assert re.search("PEM.*--key", refused(b, "admit", "plc7", *files[:4]))
        assert re.match("Error: listeners.ssl.default: .*key", refused(b, "admit", "plc7", *files[:5], authority.folder / "plc7.key"))
        ok(b, "admit", "plc7", *files)
        assert is_delivered("plc7", "plant/plc7/t")
        assert not is_delivered("plc7", "plant/plc8/t", "-u", "scada")
        assert not is_delivered("plc8", "plant/plc8/t")
        assert "has a certificate already" in refused(b, "admit", "plc8", *files)
        ok(b, "admit", "plc8", "--by", "certificate")
        assert is_delivered("plc8", "plant/plc8/t")
        assert "admitted remove plc8" in refused(b, "admit", "plc8")
        key = Path(server.server_key).read_text().splitlines()[1]
        audit = json.dumps(Api(b).login(password="first-Hour-1").get("/audit").json)
        assert "admit" in audit and key not in audit and key not in b.log_text()

        explained = run("ctl", "--data", b.data_dir, "acl", "explain", "publish", "plant/plc7/t", "--cert", "plc7.pem", "--listener",
                        "ssl:default", cwd=authority.folder)
        assert "client_plc7" in explained.stdout


def test_a_failed_start_ends_with_its_cause(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        (tmp_path / "c.conf").write_text(QUIET + f'listeners.tcp.default.bind = "127.0.0.1:{taken.getsockname()[1]}"')
        last = run("-c", tmp_path / "c.conf", "--data", tmp_path / "data").stderr.splitlines()[-1]
    assert last.startswith("mainspring: cannot start: ") and "tcp:default" in last and "Address already in use" in last
    assert "change the listener's bind" in last


def first_of_two_nodes():
    own, other = (f"127.0.0.1:{free_port()}" for _ in range(2))
    return QUIET + f"""listeners.tcp.default.enable = false
        node.cookie = "a-secret-of-this-test-and-no-other"
        cluster {{ discovery_strategy = static, static.seeds = ["{own}", "{other}"], link.bind = "{own}" }}\n"""


def test_a_missing_link_certificate_ends_the_start_with_its_setting(tmp_path):
    (tmp_path / "c.conf").write_text(first_of_two_nodes() + 'cluster.link.ssl_options { cacertfile = "no.pem", certfile = "no.pem", keyfile = "no.pem" }')
    last = run("-c", tmp_path / "c.conf", "--data", tmp_path / "data").stderr.splitlines()[-1]
    assert "cannot start" in last and "No such file" in last and "correct the files in cluster.link.ssl_options" in last


def test_a_first_node_says_that_it_waits_for_the_others(tmp_path):
    (tmp_path / "c.conf").write_text(first_of_two_nodes())
    with open(tmp_path / "log", "w") as log, subprocess.Popen([binary(), "-c", "c.conf"], cwd=tmp_path, stdout=log, stderr=log) as node:
        try:
            eventually(lambda: "waiting for the other nodes: 1 of 2 connected; no answer" in (tmp_path / "log").read_text())
        finally:
            node.kill()
    other = re.search(r'"([^"]+)"\]', (tmp_path / "c.conf").read_text()).group(1)
    assert set(re.findall("no answer yet from (.*)", (tmp_path / "log").read_text())) == {other}


@pytest.mark.parametrize("name, text, is_advised", [("nanomq.conf", "log.level = warn", True), ("gateway.conf", 'listeners.tcp.bind = "127.0.0.1:0"', True),
                                                    ("gateway.conf", "log.level = warn", False)])
def test_a_nanomq_file_behind_c_is_answered_with_the_right_command(tmp_path, name, text, is_advised):
    (tmp_path / name).write_text(text)
    done = run("-c", tmp_path / name, "--data", tmp_path / "data")
    assert (done.returncode, "mainspring-edge start --conf" in done.stderr) == (1, is_advised)


@pytest.mark.parametrize("words", [("--conf", "absent.conf"), ("--data", "data", "--conf", "absent.conf"), ("nanomq", "--conf", "absent.conf")])
def test_options_of_the_edge_without_a_command_mean_start(tmp_path, words):
    done = subprocess.run(["mainspring-edge", *words], executable=binary(), cwd=tmp_path, capture_output=True, text=True, timeout=60)
    assert done.returncode == 1 and "cannot read absent.conf" in done.stderr and "the configuration cannot be used" in done.stderr


def test_ctl_and_restore_say_what_to_do(tmp_path):
    assert f"{tmp_path}/ctl.sock" in (said := run("ctl", "--data", tmp_path, "status").stderr) and "ctl --data DIR status" in said
    assert "--conn-evict-rate" in run("ctl", "drain", "--help").stdout
    (tmp_path / "export").write_text("{}\n")
    assert "ctl data import" in run("restore", tmp_path / "export", "--data", tmp_path / "data").stdout


def test_check_finds_a_node_certificate_for_another_address(tmp_path):
    authority = Authority(tmp_path, "nodes")
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=n",
                    "-addext", "subjectAltName=IP:127.0.0.9", "-keyout", "n.key", "-out", "n.pem"], cwd=tmp_path, check=True, capture_output=True)
    for address, is_found in (("127.0.0.1", True), ("127.0.0.9", False)):
        (tmp_path / "c.conf").write_text(QUIET + f"""
            node.name = "n@{address}"
            cluster {{ discovery_strategy = static, static.seeds = ["{address}:4370", "127.0.0.2:4370"], link.bind = "{address}:4370" }}
            cluster.link.ssl_options {{ cacertfile = "{authority.pem}", certfile = "{tmp_path}/n.pem", keyfile = "{tmp_path}/n.key" }}""")
        done = run("check", "-c", tmp_path / "c.conf", "--data", tmp_path / "data")
        assert ("cluster_certificate_names_other_node" in done.stdout + done.stderr, done.returncode != 0) == (is_found, is_found)


@pytest.mark.slow
def test_a_listener_over_rest_names_the_unusable_file():
    with Broker() as b:
        answer = Api(b).login().post("/listeners/ssl:new", {"bind": "127.0.0.1:0", "ssl_options": {"certfile": "/missing/cert.pem"}})
        assert answer.status == 400 and "/missing/cert.pem" in answer.text and "No such file" in answer.text


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_a_restore_by_root_keeps_the_owner_and_another_owner_is_named(tmp_path):
    with Broker() as b:
        assert ctl(b, "admit", "plc7").returncode == 0    # the backup then has settings
        assert ctl(b, "data", "backup", tmp_path / "backup").returncode == 0
    with tempfile.TemporaryDirectory() as folder:
        data, program = Path(folder) / "data", shutil.copy(binary(), folder)
        os.chmod(folder, 0o755)
        for existing in (data, data / "configs"):
            existing.mkdir()
            os.chown(existing, NOBODY, NOBODY)
        assert run("restore", tmp_path / "backup", "--data", data).stdout == "ok\n"
        assert (data / "configs/cluster.hocon").exists()
        assert {path.stat().st_uid for path in data.rglob("*")} == {NOBODY}
        os.chown(data / "store", 0, 0)
        (Path(folder) / "c.conf").write_text(QUIET + "listeners.tcp.default.enable = false")
        done = subprocess.run([program, "-c", "c.conf", "--data", data], cwd=folder, user=NOBODY, group=NOBODY, capture_output=True, text=True, timeout=60)
        assert f"path={data}/store owner=0 user={NOBODY}" in done.stderr.splitlines()[-1]
        data.chmod(0o700)
        for words in (["ping"], ["ctl", "status"]):
            done = subprocess.run([program, words[0], "--data", data, *words[1:]], cwd=folder, user=NOBODY - 1, capture_output=True, text=True, timeout=60)
            assert done.returncode == 1 and "sudo" in done.stdout + done.stderr


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_a_restore_by_root_keeps_the_owner_on_overlayfs_and_spares_mounted_files(tmp_path):
    """With layers on two file systems, files and directories have different device numbers."""
    need_mount_namespace()
    with Broker() as b:
        assert ctl(b, "data", "backup", tmp_path / "backup").returncode == 0
    script = f"""
        mkdir lower upper root
        mount -t tmpfs none lower
        mount -t tmpfs none upper
        mkdir upper/files upper/work
        mount -t overlay none -o lowerdir=lower,upperdir=upper/files,workdir=upper/work,xino=off root || exit 77
        install -d -o {NOBODY} root/data
        touch secret root/data/secret
        mount --bind secret root/data/secret
        "$0" restore backup --data root/data
        find root/data ! -uid {NOBODY}"""
    done = subprocess.run([*UNSHARE, "sh", "-ec", script, binary()], cwd=tmp_path, capture_output=True, text=True, timeout=120)
    if done.returncode == 77:
        pytest.skip("no overlayfs here")
    assert done.stdout == "ok\nroot/data/secret\n", done.stderr


def test_a_single_broker_answers_ping_only_when_it_serves():
    """The guides wait with `ping`, which succeeds as soon as the socket takes a connection."""
    def is_listening():
        with socket.socket(socket.AF_UNIX) as probe:
            return probe.connect_ex(str(b.data_dir / "ctl.sock")) == 0

    b = Broker('dashboard.default_password = ""')
    with ThreadPoolExecutor(1) as pool:
        files = pool.submit(lambda: eventually(is_listening, pause=0.001) and {file.name for file in b.data_dir.iterdir()})
        with b:
            assert {"listeners", "initial_admin_password"} <= files.result()


def test_a_change_of_an_admitted_client_names_its_waiting_messages():
    with Broker(SECURE) as b:
        ok(b, "admit", "plc7", "--password", "given-1")
        assert ctl(b, "admitted", "set", "plc7", "--topic", "plant/#").stderr == ""
        with Client(b.port()) as c:
            c.connect("oven", username="plc7", password="given-1", clean=False, properties=[("session_expiry_interval", 600)])
            c.subscribe("plant/a", 1)
            c.disconnect()
        assert publish_code(b, "plc7", "given-1", "plant/a") == 0
        assert ctl(b, "admitted", "set", "plc7", "--new-password").stderr == ""
        assert "The session oven has 1 waiting message." in ctl(b, "admitted", "set", "plc7", "--topic", "line/#").stderr
