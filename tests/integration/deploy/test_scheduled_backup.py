"""The scripts with which the chart saves and restores an export, and the restore of the action queues in it."""
import json
import os
import subprocess
import uuid
from pathlib import Path

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.broker import ROOT
from support.nodes.ctl import ok, refused
from support.nodes.data_path import DataPath, action
from support.servers.gate import Gate
from support.servers.targets import HttpServer
from support.waiting import eventually

WAITING = [b"first", b"\xff" * 1_500_000, *(b"%d" % n + b"." * 100_000 for n in range(6))]    # one in parts, and several pages


def run_script(b, name, *words, check=True):
    key = b.api.post("/api_key", {"name": f"k{uuid.uuid4().hex}", "role": "administrator"}).json
    return subprocess.run([ROOT / "conf/deploy/container" / name, f"http://127.0.0.1:{b.api_port()}", *words],
                          env={"PATH": os.environ["PATH"], "API_KEY": f"{key['api_key']}:{key['api_secret']}"},
                          capture_output=True, text=True, timeout=120, check=check)


def back_up(b, folder):
    return run_script(b, "mainspring-backup", folder, "1")


def test_the_pieces_of_an_upload_come_in_order_and_can_be_repeated(tmp_path):
    def send(offset, piece):
        body = b'--x\r\nContent-Disposition: form-data; name="file"; filename="e"\r\n\r\n' + piece + b"\r\n--x--\r\n"
        return b.api.request("POST", f"/data/files?from_byte={offset}", body, headers={"Content-Type": "multipart/form-data; boundary=x"})

    with DataPath("") as b:
        assert "has only 0 bytes of e" in send(11, b"second").json["message"]
        assert b.api.get("/data/files").json["data"] == []
        assert [send(*piece).status for piece in ((0, b'{"archive":'), (11, b"second try"), (11, b"second"), (18, b"gap"))] == [204, 204, 204, 400]
        assert b.api.get("/data/files/e").bytes == b'{"archive":second'

        (tmp_path / "notes").write_text("no export")
        done = run_script(b, "mainspring-upload", tmp_path / "notes", check=False)
        assert done.returncode != 0 and "The file is no export" in done.stderr
        done = run_script(b, "mainspring-upload", tmp_path / "absent", check=False)
        assert done.returncode == 1 and "absent is missing" in done.stderr


@pytest.mark.parametrize("failures, is_uploaded", [(6, True), (7, False)])
def test_an_upload_is_retried_for_longer_than_dns_caches_a_missing_name(tmp_path, failures, is_uploaded):
    """curl counts a failed lookup and a 503 alike. Retry-After shortens its six pauses from 63 s to 6 s."""
    (tmp_path / "export").write_text("{}")
    with HttpServer() as server:
        server.headers["Retry-After"] = "1"
        server.answer = lambda _: 503 if len(server.requests) < failures else 204
        done = subprocess.run([ROOT / "conf/deploy/container/mainspring-upload", server.url, tmp_path / "export"],
                              env={"PATH": os.environ["PATH"], "API_KEY": "key:secret"}, capture_output=True, timeout=120, check=False)
    assert (done.returncode == 0, len(server.requests)) == (is_uploaded, 7)


def test_a_backup_deletes_only_older_exports(tmp_path):
    folder, bystander = tmp_path / "my exports", tmp_path / "my"
    folder.mkdir()
    bystander.write_text("another file")
    (folder / "mainspring-export-2000").write_text("an older one")
    with DataPath("") as b:
        for keep in ("0", "abc"):
            done = run_script(b, "mainspring-backup", folder, keep, check=False)
            assert done.returncode == 2 and "KEEP: expected a number" in done.stderr
        saved = Path(back_up(b, folder).stdout.strip())
    assert list(folder.iterdir()) == [saved] and bystander.exists()


@pytest.mark.slow
def test_a_large_export_is_downloaded_and_uploaded_in_pieces(tmp_path):
    with DataPath("") as b, Client(b.port()) as c:
        c.connect("")
        for number in range(8):
            assert c.publish(f"recipe/{number}", os.urandom(900_000), 1, retain=True).code < 0x80
        name = b.api.post("/data/export").json["filename"]
        assert b.api.get(f"/data/files/{name}", from_byte=2, bytes=7).bytes == b"archive"
        assert b.api.get(f"/data/files/{name}", from_byte=1 << 35).bytes == b""
        saved = Path(back_up(b, tmp_path).stdout.strip())
    with DataPath("") as b:
        run_script(b, "mainspring-upload", saved)
        copy = b.data_dir / "backup" / saved.name
        assert saved.stat().st_size > 8 << 20 and copy.read_bytes() == saved.read_bytes()
        assert "retained messages: " in ok(b, "data", "import", str(copy))


@pytest.mark.slow
def test_a_backup_carries_waiting_records_and_dead_letters_once(tmp_path):
    folder = tmp_path / "claim"
    folder.mkdir()
    (folder / "mainspring-export-2000").write_text("an older one")
    with HttpServer() as server, Gate(server.port) as gate:
        conf = "mqtt.max_packet_size = 4MB\n" + action("http", "a", f'url = "http://127.0.0.1:{gate.port}"', 'body = "${payload}"')
        server.answer = lambda request: 422 if request[3] == b"bad" else 200
        with DataPath(conf) as old, Client(old.port()) as connected:
            old.publish("d", ("a", "delivered"), ("a", "bad"))
            letters = eventually(lambda: old.drained("http:a"))
            gate.close()
            old.publish("d", *(("a", payload) for payload in WAITING))
            assert connected.connect("c", properties=[("session_expiry_interval", 60)], will={"topic": "w", "qos": 1}).code == 0
            old.barrier()
            done = back_up(old, folder)
            assert old.api.get("/data/files").json["data"] == []
        [archive] = folder.iterdir()
        assert done.stdout == f"{archive}\n" and "not included: 1 wills of connected clients" in done.stderr

        with DataPath(conf) as new:
            lines = archive.read_text().splitlines()
            line = next(line for line in lines if line.startswith('{"action_record"'))
            for wrong in ([], [json.dumps({"action_record": {"action": "", "record": "AQ=="}})]):
                at = lines.index(line)
                (tmp_path / "damaged").write_text("\n".join(lines[:at] + wrong + lines[at + 1:]))
                refused(new, "data", "import", str(tmp_path / "damaged"))
            assert new.metric("http:a", "queuing") == 0

            for _ in range(2):
                assert "action records: 9" in ok(new, "data", "import", str(archive))
            new.kill9()
            gate.open()
            new.start()
            assert new.drained("http:a") == letters
    assert server.taken() == [b"delivered", *WAITING]
