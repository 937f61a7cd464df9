"""`mainspring ctl data backup` of a node that runs, and `mainspring restore` elsewhere."""
import contextlib
import os
import subprocess
import threading
import time

import pytest

from support.waiting import eventually
from support.nodes.api import Api
from support.nodes.broker import Broker, BrokerFailed, binary
from support.nodes.cluster import Cluster
from support.mqtt.mqtt_raw import PUBACK, Client, publish
from support.nodes.ctl import ctl, ok, refused
from support.nodes.releases import THIS_FORMAT

STAYS = [("session_expiry_interval", 3600)]
PATIENCE = 60.0


def connected(b, client_id, **how):
    c = Client(b.port(), timeout=PATIENCE)
    assert c.connect(client_id, **how).code == 0
    return c


def session(b, client_id):
    return connected(b, client_id, clean=False, properties=STAYS)


def restore(b, path):
    return subprocess.run([binary(), "restore", path, "--data", b.data_dir], capture_output=True, text=True,
                          stdin=subprocess.DEVNULL, timeout=60)


def restored(b, path):
    result = restore(b, path)
    assert (result.returncode, result.stdout) == (0, "ok\n"), (result.stdout, result.stderr)


@contextlib.contextmanager
def elsewhere(conf=""):
    """A broker of its own data folder that does not run yet."""
    b = Broker(conf)
    try:
        yield b
        b.stop()
    finally:
        b.__exit__(AssertionError)


class Load(threading.Thread):
    """Publishes 1, 2, 3 ... at QoS 1, some at a time; `acknowledged` is the last that was."""

    def __init__(self, b):
        super().__init__()
        self.client = connected(b, "load")
        self.acknowledged = 0
        self.end = threading.Event()
        self.failure = None

    def run(self):
        try:
            while not self.end.is_set():
                numbers = range(self.acknowledged + 1, self.acknowledged + 21)
                self.client.send_bytes(*(publish("load", b"%d" % n, 1, n % 65535 + 1, 5) for n in numbers))
                for n in numbers:
                    assert self.client.expect(PUBACK).packet_id == n % 65535 + 1
                    self.acknowledged = n
        except BaseException as failure:
            self.failure = failure

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.end.set()
        self.join(60)
        self.client.close()
        assert self.failure is None


@pytest.fixture
def node():
    with Broker("node.workers = 2") as b:
        with session(b, "sleeper") as s:
            assert s.subscribe("load", 1).codes == [1]
            s.disconnect()
        yield b


def everything(b):
    """The numbers that wait for the session, up to one that is published behind them."""
    last, numbers = -time.monotonic_ns(), []
    with session(b, "sleeper") as s:
        assert s.connack.session_present
        with connected(b, "last") as c:
            assert eventually(lambda: c.publish("load", b"%d" % last, 1).code == 0)
        while (number := int(s.message().payload)) != last:
            numbers.append(number)
    return [number for number in numbers if number > 0]    # an earlier one may have come twice


def test_a_backup_under_load_has_all_that_was_acknowledged_when_it_was_made(node, tmp_path):
    with connected(node, "keeper") as c:
        c.publish("kept", b"retained", 1, retain=True)
    with Load(node) as load:
        assert eventually(lambda: load.acknowledged > 200)
        before = load.acknowledged
        assert ok(node, "data", "backup", str(tmp_path / "first")) == "ok\n"
        after = load.acknowledged
        assert eventually(lambda: load.acknowledged > after + 100)
    with elsewhere() as b:
        restored(b, tmp_path / "first")
        b.start()
        numbers = everything(b)
        assert numbers == list(range(1, len(numbers) + 1))
        assert before <= len(numbers) <= after + 20
        with connected(b, "reader") as c:
            c.subscribe("kept")
            assert c.message().payload == b"retained"
        with connected(b, "pub") as c:    # and it goes on from there
            c.publish("load", b"%d" % (len(numbers) + 1), 1)
        assert everything(b)[-1] == len(numbers) + 1
    assert everything(node) == list(range(1, load.acknowledged + 1))    # the node itself is none the worse


@pytest.mark.slow
@pytest.mark.parametrize("encrypted", [False, True])
def test_a_backup_has_the_certificates_of_devices(tmp_path, encrypted):
    key = tmp_path / "key"
    key.write_text(os.urandom(32).hex())
    conf = f'durable.encryption {{ enable = true, key_file = "{key}" }}' if encrypted else ""
    pins, identity = {"line..1.server.der": b"pin"}, {"client.der": b"certificate", "client-key.pem": b"the private key"}
    with Broker(conf) as first:
        (first.data_dir / "devices/opcua").mkdir(parents=True)
        for name, content in (pins | identity | {"client.draft": b"half"}).items():
            (first.data_dir / "devices/opcua" / name).write_bytes(content)
        assert ("Not included: the OPC UA client's" in ok(first, "data", "backup", str(tmp_path / "copy"))) == encrypted
    assert (b"the private key" in (tmp_path / "copy/device-certificates").read_bytes()) != encrypted
    with elsewhere(conf) as b:
        folder = b.data_dir / "devices/opcua"
        folder.mkdir(parents=True)
        (folder / "line..1.server.der").write_bytes(b"other")
        restored(b, tmp_path / "copy")
        expected = pins | {"line..1.server.der.before-restore": b"other"} | ({} if encrypted else identity)
        assert {f.name: f.read_bytes() for f in folder.iterdir()} == expected
        assert encrypted or (folder / "client-key.pem").stat().st_mode & 0o777 == 0o600
        assert not (b.data_dir / "store/device-certificates").exists()
        b.start()


@pytest.mark.slow
def test_a_new_cluster_begins_with_the_backup_of_one_node_of_three(tmp_path):
    """Made under load, by a node that neither publisher nor session is connected to."""
    with Cluster(3, timeout_scale=1) as (one, two, three):
        with session(one, "sleeper") as s:
            assert s.subscribe("load", 1).codes == [1]
        with connected(two, "keeper") as c:
            c.publish("kept", b"retained", 1, retain=True)
        assert eventually(lambda: Api(two).login().post("/users", {"username": "joe", "password": "secret-123",
                                                                   "role": "viewer"}).status in (200, 400, 409))
        rule = {"id": "r", "sql": 'SELECT * FROM "t"', "actions": []}
        assert eventually(lambda: Api(two).login().post("/rules", rule).status in (201, 400))
        with Load(two) as load:
            assert eventually(lambda: load.acknowledged > 200)
            before = load.acknowledged
            assert eventually(lambda: ctl(three, "data", "backup", str(tmp_path / "backup")).stdout == "ok\n", PATIENCE)
            after = load.acknowledged
    cluster = Cluster(3, "cluster.bootstrap_expect = 3", later=2, timeout_scale=1)
    restored(cluster.nodes[0], tmp_path / "backup")
    with cluster as (one, two, three):
        cluster.start(two, three)
        numbers = everything(two)
        assert numbers == list(range(1, len(numbers) + 1)) and before <= len(numbers) <= after + 20
        with connected(three, "pub") as c:    # none of those that follow passes for one the session has had
            more = range(len(numbers) + 1, len(numbers) + 31)
            for n in more:
                c.publish("load", b"%d" % n, 1)
            c.subscribe("kept")
            assert c.message().payload == b"retained"
        assert everything(one)[-len(more):] == list(more)
        assert eventually(lambda: Api(two).login("joe", "secret-123").get("/rules/r").status == 200)


@pytest.mark.parametrize("encrypted", [False, True])
def test_a_restored_node_has_the_settings_of_the_original(tmp_path, encrypted):
    key = tmp_path / "key"
    key.write_text("5a" * 32)
    conf = f'durable.encryption {{ enable = true, key_file = "{key}" }}' if encrypted else ""
    with Broker(conf) as b:
        api = Api(b).login()
        assert api.post("/authentication", {"mechanism": "password_based", "backend": "built_in_database"}).status == 200
        assert api.post("/authentication/password_based:built_in_database/users",
                        {"user_id": "anna", "password": "right"}).status == 201
        assert api.post("/rules", {"id": "r", "sql": 'SELECT * FROM "t"', "actions": []}).status == 201
        ok(b, "data", "backup", str(tmp_path / "backup"))
    assert (tmp_path / "backup" / "cluster.hocon").exists() != encrypted
    with elsewhere(conf) as b:
        restored(b, tmp_path / "backup")
        b.start()
        for username, password, code in ((None, None, 0x86), ("anna", "wrong", 0x86), ("anna", "right", 0)):
            with Client(b.port()) as c:
                assert c.connect("c", username=username, password=password).code == code
        assert Api(b).login().get("/rules/r").status == 200


def test_files_that_do_not_change_are_hard_links(node, tmp_path):
    node.restart()    # what was in memory tables becomes files
    path = node.folder / "backup"    # the volume of the data
    ok(node, "data", "backup", str(path))
    assert [p for p in path.rglob("*.sst") if p.stat().st_nlink > 1]
    assert (path / "manifest").read_text().startswith(f"mainspring-backup {THIS_FORMAT}\n")


def test_a_backup_is_refused_with_its_reason(node, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    ok(node, "data", "backup", "one")
    assert "there is something at that path" in refused(node, "data", "backup", str(tmp_path / "one"))
    assert "Error: " in refused(node, "data", "backup", "/proc/none/of/that")
    assert "mkdir" in node.log_text() and not os.path.exists("/proc/none")


def test_errors_name_the_path_the_cause_and_the_next_step(node, tmp_path):
    for verb, path in (("backup", "/proc/none/b"), ("export", f"{tmp_path}/none/e")):
        assert f"{path}: its folder does not exist. Create the folder" in refused(node, "data", verb, path)
    folder, api = node.data_dir / "backup", Api(node).login()
    folder.touch()
    assert all(text in api.post("/data/export").json["message"] for text in (f"cannot export to {folder}/", "Not a directory", "Check the path"))
    folder.unlink()
    ok(node, "data", "backup", f"{folder}/whole/")
    (folder / "cut").write_text("{\n")
    for name, cause, advice in (("none", "no such file", "Check the name"), ("cut", "it is damaged", "line=1"), ("whole", "an export is a file", "mainspring restore")):
        answers = [refused(node, "data", "import", *more, str(folder / name)) for more in ([], ["--dry-run"])]
        answers += [api.post("/data/import", {"filename": name}, dry_run=dry_run).json["message"] for dry_run in ("false", "true")]
        assert all(f"cannot import {folder / name}: {cause}" in answer and advice in answer for answer in answers), answers


def test_there_is_a_store_without_durable_sessions(tmp_path):
    with Broker("durable_sessions.enable = false") as b:
        assert "Not included: sessions, retained" in ok(b, "data", "backup", str(tmp_path / "one"))
        b.stop()
        b.start()


@pytest.mark.slow
def test_a_restore_wants_a_node_that_is_stopped_and_has_no_store(node, tmp_path):
    path = tmp_path / "backup"
    ok(node, "data", "backup", str(path))
    assert (restore(node, path).returncode, restore(node, path).stdout) == (
        1, f"Error: cannot restore {path}: a node runs on the data folder. Stop it, or name another folder with --data.\n")
    node.stop()
    assert restore(node, path).stdout.startswith(f"Error: cannot restore {path}: the data folder has a store already. Move")
    node.start()
    with elsewhere() as b:
        assert restore(b, tmp_path / "nothing").stdout.startswith(f"Error: cannot restore {tmp_path}/nothing: there is no whole backup at that path. Name")
        assert subprocess.run([binary(), "restore"], capture_output=True, timeout=60).returncode == 2
        restored(b, path)


def test_a_damaged_backup_is_refused_and_leaves_nothing_behind(node, tmp_path):
    path = tmp_path / "backup"
    ok(node, "data", "backup", str(path))
    victim = max((p for p in path.rglob("*") if p.is_file() and p.name != "manifest"), key=lambda p: p.stat().st_size)
    bytes_ = bytearray(victim.read_bytes())
    bytes_[len(bytes_) // 2] ^= 1
    victim.unlink()    # not through a link into the store of the node
    victim.write_bytes(bytes_)
    with elsewhere() as b:
        result = restore(b, path)
        assert result.returncode == 1 and "damaged" in result.stdout
        assert victim.name in result.stdout + result.stderr
        b.start()
        with session(b, "sleeper") as s:
            assert not s.connack.session_present


def test_a_half_restored_store_is_not_opened(node):
    node.stop()
    os.mkdir(node.data_dir / "store" / "restore.part")
    with pytest.raises(BrokerFailed, match="a restore did not end"):
        node.start()
    node.process = None


def test_an_encrypted_store_comes_back_with_its_key_only(tmp_path):
    key = tmp_path / "key"
    key.write_text(os.urandom(32).hex())
    conf = f'durable.encryption {{ enable = true, key_file = "{key}" }}'
    with Broker(conf) as b:
        with session(b, "sleeper") as s:
            s.subscribe("load", 1)
        with connected(b, "pub") as c:
            c.publish("load", b"1", 1)
        ok(b, "data", "backup", str(tmp_path / "backup"))
    with elsewhere(conf) as b:
        restored(b, tmp_path / "backup")
        b.start()
        assert everything(b) == [1]
    with elsewhere() as b:
        restored(b, tmp_path / "backup")
        with pytest.raises(BrokerFailed, match="the store is encrypted"):
            b.start()
        b.process = None
