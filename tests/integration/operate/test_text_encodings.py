"""Every kind of text file is UTF-8. Another encoding is refused with its line, and what was stored stays."""
import os
import subprocess
from pathlib import Path

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.broker import Broker, binary
from support.nodes.ctl import ok, run
from support.waiting import eventually

LOOKUP = 'rule_engine.lookup_tables.t { file = "FILE", key = id }'
ACL = 'authorization.sources = [{ type = file, path = "FILE" }]', '% plant\n{deny, all, publish, ["zürich/#"]}.\n{allow, all}.\n'

# The setting that names the file, and a content with an accent in line 2.
KINDS = {
    "settings": ('include "FILE"', "mqtt.max_inflight = 7\n# für\n"),
    "acl": ACL,
    "users": ('authentication = [{ mechanism = password_based, backend = built_in_database, bootstrap_file = "FILE" }]',
              "user_id,password\njürg,pw\n"),
    "bans": ('banned.bootstrap_file = "FILE"', "as,who\nusername,jürg\n"),
    "api_keys": ('api_key.bootstrap_file = "FILE"', "ops:secret1\n# für\n"),
    "psk": ('psk_authentication { enable = true, init_file = "FILE" }', "a:one\njürg:two\n"),
    "lookup": (LOOKUP, "id,hall\n1,Süd\n"),
    "tags": ('devices.d { driver = modbus, tcp = "127.0.0.1:9", topic = p, tags_file = "FILE" }', "name,address,unit\nt,7,°C\n"),
}


def saved(folder, conf, content):
    (folder / "saved").write_bytes(content)
    return conf.replace("FILE", str(folder / "saved"))


def check(folder, conf, content):
    (folder / "main.conf").write_text(f"profile = legacy\n{saved(folder, conf, content)}\n")
    return run("check", "-c", "main.conf", cwd=folder)


@pytest.mark.parametrize("kind", KINDS)
def test_check_names_a_file_that_is_not_utf_8(tmp_path, kind):
    conf, text = KINDS[kind]
    for encoding, line in (("utf-8", 0), ("utf-8-sig", 0), ("cp1252", 2), ("utf-16", 1), ("utf-16-le", 1)):
        result = check(tmp_path, conf, text.replace("\n", "\r\n").encode(encoding))
        assert result.returncode == (1 if line else 0), (encoding, result.stdout)
        if line:
            told, = [row for row in result.stdout.splitlines() if "save the file as UTF-8" in row]
            assert "/saved" in told and (f"line {line} is not" in told or f"/saved:{line}" in told), told


def test_a_secret_may_be_any_bytes_but_not_utf_16(tmp_path):
    conf = 'authentication = [{ mechanism = jwt, algorithm = hmac-based, secret = "file://FILE" }]'
    assert check(tmp_path, conf, bytes(range(200, 232))).returncode == 0
    assert "save the file as UTF-8" in check(tmp_path, conf, "secret".encode("utf-16")).stdout


def test_check_names_a_stored_secret_in_utf_16_or_says_that_it_cannot_look(tmp_path):
    stored = saved(tmp_path, """authentication = [{ mechanism = jwt, algorithm = hmac-based, secret = "file://FILE" }]""", b"s" * 40)
    (tmp_path / "stored.conf").write_text(stored)
    with Broker() as b:
        ok(b, "conf", "load", str(tmp_path / "stored.conf"))
        saved(tmp_path, "", ("s" * 40).encode("utf-16"))
        words = "check", "-c", b.conf_file, "--data", b.data_dir
        result = run(*words)
        assert result.returncode == 1 and f"{tmp_path}/saved: line 1 is not UTF-8" in result.stdout
        unprivileged = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"] if os.geteuid() == 0 else []
        (b.data_dir / "configs").chmod(0)
        result = subprocess.run([*unprivileged, binary(), *words], capture_output=True, text=True, timeout=60)
        (b.data_dir / "configs").chmod(0o700)
        assert f"the settings stored in {b.data_dir} are not checked" in result.stdout


def test_the_check_of_the_chart_ignores_a_fault_in_the_stored_settings(tmp_path):
    for folder in "etc", "run", "data/configs":
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "etc/emqx.conf").write_text("profile = legacy\n")
    script = (Path(__file__).parents[3] / "conf/deploy/helm/mainspring/files/check.sh").read_text()
    for path, here in (("/tmp/check", tmp_path / "empty"), ("/opt/emqx", tmp_path), ("mainspring check", f"{binary()} check"),
                       ("/etc/mainspring/mainspring.conf", tmp_path / "run/emqx.conf")):
        script = script.replace(path, str(here))
    stored = 'authentication = [{ mechanism = jwt, algorithm = hmac-based, secret = "file://FILE" }]'
    (tmp_path / "data/configs/cluster.hocon").write_text(saved(tmp_path, stored, b"s" * 40))

    def passes(revision):
        result = subprocess.run(["sh", "-c", script, "check.sh", revision, "bundle"], capture_output=True, text=True, timeout=60)
        assert result.returncode == 0, result
        return "failed_the_check" not in (tmp_path / "run/emqx.conf").read_text()

    assert passes("1")
    (tmp_path / "saved").unlink()
    assert passes("2")
    (tmp_path / "etc/emqx.conf").write_text("mqtt.max_inflight = lots\n")
    assert not passes("3")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "cp1252"])
def test_a_deny_rule_with_an_accent_is_never_skipped(tmp_path, encoding):
    with Broker(saved(tmp_path, ACL[0], ACL[1].encode(encoding))) as b, Client(b.port(), 5) as c:
        assert c.connect("c").code == 0
        assert c.publish("zürich/x", b"", 1).code == 0x87


def test_a_stored_lookup_table_outlives_a_refused_file(tmp_path):
    def rows():
        return api.get("/lookup_tables/t/rows").json.get("data")

    with Broker(saved(tmp_path, LOOKUP, b"id,hall\n")) as b:
        api = Api(b).login()
        saved(tmp_path, LOOKUP, "id,hall\n1,Süd\n".encode())
        eventually(rows)    # a change of the file takes effect through the store
        saved(tmp_path, LOOKUP, "id,hall\n2,Süd\n".encode("cp1252"))
        api = Api(b.restart()).login()
        eventually(lambda: "line 2 is not UTF-8" in api.get("/alarms").text)
        assert rows() == [{"id": "1", "hall": "Süd"}]
