"""The installed package works under systemd, in a fresh Debian: its guide, an upgrade, and the clients of other systems."""
import re
import shutil
import subprocess

import pytest

from support.nodes.broker import ROOT, binary
from support.nodes.guide import run_guide
from support.nodes.systemd import booted
from support.waiting import eventually

# The booted system has no network, so the package's dependencies are downloaded beforehand.
PREPARE = """
echo 127.0.0.1 localhost > /etc/hosts
export DEBIAN_FRONTEND=noninteractive
apt-get -qq update
apt-get -qq install -y --no-install-recommends systemd mosquitto-clients binutils
apt-get -qq install -y --download-only /root/mainspring_*.deb /root/mainspring-tools_*.deb
"""
AWAIT_BROKER = "until mainspring ping >&2; do sleep 0.2; done"
# Nothing listens on port 1. A client that reports the refusal has loaded its library and run within the limits of the unit.
ABSENT_SERVERS = """
connectors.mongodb.absent { database = plant, parameters { mongo_type = single, server = "127.0.0.1:1" } }
devices.absent { driver = opcua, topic = "plant/press", endpoint = "opc.tcp://127.0.0.1:1", tags.speed.address = "ns=3;i=1" }
exhook.servers = [{ name = absent, url = "http://127.0.0.1:1", failed_action = ignore }]
"""


@pytest.fixture(scope="module")
def enter(tmp_path_factory):
    """The words that run a command in /root of the booted system. It has the package there, and its next revision in next/."""
    root = tmp_path_factory.mktemp("system") / "root"
    try:
        subprocess.run([ROOT / "conf/deploy/debian/make-root", root], check=True, timeout=900)
        for folder, revision in (("root", "1"), ("root/next", "2")):
            subprocess.run([ROOT / "conf/deploy/debian/build-packages", binary().parent, root / folder, revision], check=True, timeout=900)
        subprocess.run(["chroot", root, "sh", "-ec", PREPARE], check=True, timeout=900)
        with booted(root) as words:
            yield *words, "env", "--chdir=/root", "DEBIAN_FRONTEND=noninteractive"
    finally:
        shutil.rmtree(root, ignore_errors=True)


@pytest.fixture
def shell(enter):
    """Runs a script in the booted system. Afterwards, the package and its data are removed."""
    def run(script, stdin=""):
        done = subprocess.run([*enter, "bash", "-ec", script], input=stdin, capture_output=True, text=True, timeout=300)
        assert done.returncode == 0, done.stdout[-2000:] + done.stderr[-2000:]
        return done.stdout

    yield run
    print(run("journalctl -u mainspring -o cat -n 40"))
    run("dpkg --purge mainspring-dbgsym mainspring-tools mainspring; systemctl reset-failed; rm -rf /var/lib/mainspring /var/lib/private/mainspring /etc/mainspring")
    assert run("systemctl is-active mainspring || true") == "inactive\n"


def test_installation_guide(enter, shell, tmp_path):
    run_guide("start/install.md: Install", tmp_path, enter=enter)


def test_first_client_guide(enter, shell, tmp_path):
    run_guide("start/first-client.md", tmp_path, enter=enter)


def test_an_upgrade_restarts_the_service_with_its_users_and_messages(shell):
    shell(f"apt-get -qq install -y ./mainspring_*.deb; {AWAIT_BROKER}")
    password = shell("mainspring ctl admit oven | sed -n 's/^Its password is shown only now: //p'").strip()
    login = f"-u oven -P '{password}' -q 1"
    shell(f"mosquitto_sub {login} -i reader -c -t plant/oven/heat -E; mosquitto_pub {login} -t plant/oven/heat -m kept")
    before = shell("systemctl show -P MainPID mainspring")

    shell(f"apt-get -qq install -y ./next/mainspring_*.deb; {AWAIT_BROKER}")
    assert shell("systemctl show -P MainPID mainspring") not in (before, "0\n")
    assert shell(f"mosquitto_sub {login} -i reader -c -t plant/oven/other -C 1 -W 60") == "kept\n"


def test_the_clients_of_mongodb_opc_ua_and_grpc_run_in_the_service(shell):
    shell(f"apt-get -qq install -y ./mainspring_*.deb; {AWAIT_BROKER}")
    shell("cat >>/etc/mainspring/mainspring.conf; mainspring check; systemctl reload mainspring", ABSENT_SERVERS)
    for kind, refusal in (("connectors", "127.0.0.1:1: Connection refused"), ("devices", "reason=no_answer"), ("exhook", "Connection refused")):
        eventually(lambda kind=kind, refusal=refusal: refusal in shell(f"mainspring ctl {kind} list"), pause=0.5)


def journal(shell, options=""):
    """What the service has logged since its last start."""
    return shell(f"journalctl --sync; journalctl -q -o cat {options} _SYSTEMD_INVOCATION_ID=$(systemctl show -P InvocationID mainspring)")


def test_a_new_installation_is_ready_at_once_and_warns_of_no_certificate(shell):
    assert shell("apt-get -qq install -y ./mainspring_*.deb >&2; mainspring ping") == "pong\n"
    assert all("no authenticator" in line for line in shell("mainspring check").splitlines() if line.startswith("warning"))
    assert "0 errors" in shell("mainspring check -c /usr/share/doc/mainspring/mainspring.conf")
    assert "Listener tcp:default" in journal(shell) and "cert" not in journal(shell, "-p warning")


def test_a_broken_file_fails_the_reload_and_the_restart(shell):
    shell(f"apt-get -qq install -y ./mainspring_*.deb; {AWAIT_BROKER}")
    line = int(shell("cd /etc/mainspring; echo 'mqtt.max_packet_size = 2 MB' >>mainspring.conf; wc -l <mainspring.conf"))
    assert shell("systemctl reload mainspring || echo failed; mainspring ping") == "failed\npong\n"
    assert "reload_failed" in shell("mainspring ctl alarms list")
    eventually(lambda: "reload_failed" in journal(shell, "-p err"))
    assert f"mainspring.conf:{line}" in journal(shell) and "Listener tcp:default" not in journal(shell, "-p warning")
    assert shell("systemctl restart mainspring || echo failed") == "failed\n"
    assert shell("sed -i 's/2 MB/2MB/' /etc/mainspring/mainspring.conf; systemctl restart mainspring; mainspring ping") == "pong\n"


def test_ctl_uses_the_files_of_root(shell):
    shell(f"apt-get -qq install -y ./mainspring_*.deb; {AWAIT_BROKER}")
    for limit, parent in enumerate(("/root", "/tmp", "/var/backups"), start=5):
        assert shell(f"""
            cd $(mktemp -d -p {parent}); chmod 755 .; umask 077
            exec 3>&1 >&2
            echo 'mqtt.max_inflight = {limit}' >x.conf
            mainspring ctl conf load x.conf
            mainspring ctl data export export
            mainspring ctl data import export
            mainspring ctl data backup backup
            mainspring restore backup --data restored
            mainspring ctl trace start ip_address 127.0.0.1 trace
            mosquitto_pub -h 127.0.0.1 -t t -n || true
            timeout 60 sh -c 'until grep CONNECT trace; do sleep 0.2; done'
            mainspring ctl trace stop ip_address 127.0.0.1
            exec >&3
            find . ! -user root
            find /var/lib/mainspring/ -name 'ctl-transfer-*'
            mainspring ctl conf show mqtt.max_inflight""") == f"{limit}\n"


def test_the_symbols_package_resolves_a_crash_and_the_service_comes_back(shell):
    shell(f"apt-get -qq install -y ./mainspring_*.deb; {AWAIT_BROKER}")
    pid = int(shell("systemctl show -P MainPID mainspring"))
    shell(f"kill -SEGV {pid}")
    eventually(lambda: shell("systemctl show -P NRestarts mainspring") == "1\n", pause=0.5)
    report = shell(f"{AWAIT_BROKER}; journalctl --sync; journalctl -u mainspring -o cat").partition("crashed with SIGSEGV")[2]
    addresses = re.findall(r"^ *at (0x[0-9a-f]+)$", report, re.MULTILINE)
    resolve = f"addr2line -pfi -e /usr/bin/mainspring {' '.join(addresses)}"
    assert addresses and "main.c" not in shell(resolve)
    assert re.search(r"^main at \S*broker/main\.c:\d+", shell(f"dpkg -i mainspring-dbgsym_*.deb; {resolve}"), re.MULTILINE)
