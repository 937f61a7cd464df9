"""What needs no OPC UA server: wrong settings, and the recipe of the library without a source."""
import hashlib
import os
import shutil
import subprocess

from support.nodes import ctl
from support.nodes.broker import ROOT, certificates
from support.opcua.plc import has_driver, require_driver

ENDPOINT = 'endpoint = "opc.tcp://127.0.0.1:1"'


def check(folder, devices):
    """What `mainspring check` says of devices with these settings."""
    conf = folder / "mainspring.conf"
    conf.write_text("".join(f'devices.d{i} {{ driver = opcua, topic = "plant/d{i}", {keys} }}\n' for i, keys in enumerate(devices)))
    done = ctl.run("check", "-c", conf, "--data", folder)
    return done.stdout + done.stderr


def test_wrong_settings_are_named(tmp_path):
    require_driver()
    certs = certificates()
    (tmp_path / "reversed.pem").write_text(certs.ca.read_text() + certs.client_cert.read_text())
    cases = {'endpoint = "192.0.2.10:4840"': "expected opc.tcp://HOST:PORT",
             f"{ENDPOINT}, security_mode = none": "only go together",
             f'{ENDPOINT}, security_policy = None, server_certfile = "{certs.client_cert}"': "this file would not be used",
             f'{ENDPOINT}, security_policy = None, cacertfile = "{certs.ca}"': "this file would not be used",
             f'{ENDPOINT}, time_zone = "Europe/Bern"': "expected a zone of the system's tzdata",
             f"{ENDPOINT}, password = x": "a password needs a username",
             f'{ENDPOINT}, certfile = "{certs.client_cert}"': "certfile and keyfile are needed together",
             f'{ENDPOINT}, certfile = "{certs.client_cert}", keyfile = "{certs.server_key}"': "does not belong to the private key",
             f'{ENDPOINT}, certfile = "{certs.client_cert}", keyfile = "{certs.client_key}"': "has no URI",
             f'{ENDPOINT}, certfile = "{tmp_path}/reversed.pem", keyfile = "{certs.client_key}"': "has no URI",    # its leaf is found
             f'{ENDPOINT}, server_certfile = "{tmp_path}/none.pem"': "none.pem cannot be read",
             f'{ENDPOINT}, cacertfile = "{certs.client_key}"': "has no certificate in PEM or DER",
             f'{ENDPOINT}, tags.a.address = "DB1.DBD0"': "expected an OPC UA node ID",
             f'{ENDPOINT}, tags.a.address = "ns=urn:a;i=1"': "a URI needs nsu="}
    lines = check(tmp_path, cases).splitlines()
    for i, expected in enumerate(cases.values()):
        assert any(f"devices.d{i}" in line and expected in line for line in lines), (expected, lines)


def test_a_password_for_an_unchecked_server_gets_a_warning(tmp_path):
    require_driver()
    login = f"{ENDPOINT}, username = edge, password = x"
    said = check(tmp_path, [f"{login}, security_policy = None", login, f"{ENDPOINT}, security_policy = None",
                            f'{login}, security_policy = None, server_certfile = "{certificates().client_cert}"'])
    [line] = [line for line in said.splitlines() if "devices.d" in line]
    assert "warning" in line and "devices.d0.security_policy" in line and "gets the password" in line


def test_a_build_says_whether_it_has_the_driver(tmp_path):
    assert ("OPC UA is not in this build" in check(tmp_path, [ENDPOINT])) != has_driver()


def test_a_source_with_another_checksum_is_not_built(tmp_path):
    """The mirror is a folder. Status 3 lets ./dev go on without OPC UA."""
    script, mirror = tmp_path / "conf/deploy/open62541/build.sh", tmp_path / "mirror"
    for folder in (script.parent, mirror / "dists/test/main/source", mirror / "pool/main/o/open62541", tmp_path / "lists/partial"):
        folder.mkdir(parents=True)
    shutil.copy(ROOT / "conf/deploy/open62541/build.sh", script)
    shutil.copy(ROOT / "conf/deploy/hardening.cmake", script.parent.parent)
    shutil.copy(ROOT / "conf/deploy/debian-download.sh", script.parents[1])
    index = b"Package: open62541\n"
    (mirror / "dists/test/main/source/Sources").write_bytes(index)
    (mirror / "dists/test/Release").write_text("Label: Debian\nSuite: test\nComponents: main\nDate: Thu, 01 Jan 2015 00:00:00 UTC\nSHA256:\n"
                                               f" {hashlib.sha256(index).hexdigest()} {len(index)} main/source/Sources\n")
    (mirror / "pool/main/o/open62541/open62541_1.4.18.orig.tar.gz").write_text("another file")
    (tmp_path / "sources.list").write_text(f"deb-src [trusted=yes] copy:{mirror} test main\n")
    (tmp_path / "apt.conf").write_text(f'Dir::Etc::SourceList "{tmp_path}/sources.list"; Dir::Etc::SourceParts "/dev/null";\n'
                                       f'Dir::Etc::Parts "/dev/null"; Dir::State::Lists "{tmp_path}/lists"; Dir::State::Status "/dev/null";\n'
                                       f'Dir::Cache "{tmp_path}";\n')
    done = subprocess.run([script], env=os.environ | {"APT_CONFIG": str(tmp_path / "apt.conf"), "LC_ALL": "C"}, capture_output=True, text=True,
                          timeout=120)
    assert (done.returncode, "Hash Sum mismatch" in done.stderr) == (3, True), done.stderr
    assert not list(tmp_path.glob("build/open62541/*/done"))
