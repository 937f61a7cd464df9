"""The .deb and the image beside the static file. `./dev test-deploy edge` runs these tests; they need root."""
import os
import re
import shutil
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from support.faults.network import Network
from support.nodes.broker import ROOT, binary
from support.nodes.ctl import ok
from support.nodes.federation_peers import client
from support.nodes.fleet import SMALL, Fleet
from support.nodes.systemd import booted
from support.servers.modbus import PYMODBUS, running, serial_cable
from support.waiting import eventually

# The flow meter of docs/connect/devices.md, which shows 12.5.
METER = PYMODBUS + "StartSerialServer(context=context_of(ir=Block(1, [0] * 13 + [0x4148])), framer=RTU, port=sys.argv[1], baudrate=19200)"


def run(*words, **how):
    done = subprocess.run([*map(str, words)], capture_output=True, text=True, timeout=900, stdin=subprocess.DEVNULL, **how)
    assert done.returncode == 0, f"{words}: {done.stdout[-2000:]}{done.stderr[-2000:]}"
    return done.stdout.strip()


@pytest.fixture(scope="module")
def debian(tmp_path_factory):
    """A system that has the package as /edge.deb. Tests boot copies of it."""
    root, (package,) = tmp_path_factory.mktemp("debian") / "root", binary().parent.glob("mainspring-edge_*.deb")
    run(ROOT / "conf/deploy/debian/make-root", root)
    run("chroot", root, "sh", "-ec", "apt-get -qq update; apt-get -qq install -y --no-install-recommends systemd")
    (root / "edge.deb").write_bytes(package.read_bytes())
    yield root
    shutil.rmtree(root)


@contextmanager
def machine_with_meter(debian, root):
    """Shares the test's network, and has the meter at /dev/ttyS1. Yields a function that runs a script in root's home folder."""
    run("cp", "-a", debian, root)
    with serial_cable() as (port, meter), running(sys.executable, "-c", METER, meter), booted(root, [f"--bind={port}:/dev/ttyS1"]) as enter:
        def shell(*lines):
            return run(*enter, "env", "--chdir=/root", "bash", "-ec", "\n".join(lines))

        try:
            yield shell
        finally:
            print(shell("journalctl -u 'mainspring*' -o cat -n 40"))
    shutil.rmtree(root)


def printed(page, pattern):
    found = re.findall(pattern, (ROOT / "docs" / page).read_text(), re.MULTILINE)
    assert found, f"{page} has no {pattern}"
    return found


def meter_settings():
    return printed("connect/devices.md", r"^devices\.flow \{\n(?:.*\n)*?\}\n")[0]


GIVE_PORT_TO_DIALOUT = "chown root:dialout /dev/ttyS1; chmod 660 /dev/ttyS1"    # as udev does


def test_the_guides_enrol_a_gateway_read_a_serial_device_and_restore_it_on_a_new_machine(debian, tmp_path):
    old, new = tmp_path / "old", tmp_path / "new"
    with Network(1) as network, network.hosts[0], Fleet(SMALL) as fleet:
        def await_reading():
            with client(fleet.cloud, "", "plant/flow/rate") as reader:
                shell("systemctl restart mainspring-edge")
                assert next(m for m in iter(reader.message, None) if b'"good"' in m.payload).payload.startswith(b'{"value":12.5,')

        with machine_with_meter(debian, old) as shell:
            (old / "etc/nanomq.conf").write_text('listeners.tcp.bind = "127.0.0.1:1883"\nmainspring.' + meter_settings())
            shell("dpkg -i /edge.deb", GIVE_PORT_TO_DIALOUT)
            shell(printed("deploy/fleet.md", r"^mainspring-edge join .*")[0].replace("$TOKEN", fleet.invite("flow")))
            shell(*printed("deploy/edge.md", r"`(systemctl enable --now .*?)`"))
            await_reading()
            shell("mainspring-edge pub -t recipe -m kept -q 1 -r")

            shell("rm -r /tmp/nanomq", "systemctl reload mainspring-edge")
            shell("mkdir /tmp/nanomq", "systemctl restart mainspring-edge", "systemctl reload mainspring-edge")    # as after root's start by hand
            shell(*printed("deploy/fleet.md", r"^gateway\$ (.*\btoday\b.*)"))
            kept = {name: (old / name).read_bytes() for name in ("etc/nanomq.conf", "root/backup.tar.gz")}

        with machine_with_meter(debian, new) as shell:
            shell("groupdel dialout", "dpkg -i /edge.deb", GIVE_PORT_TO_DIALOUT)
            for name, content in kept.items():
                (new / name).write_bytes(content)
            assert "ok\nRestored into /var/lib/mainspring-edge.\n" in shell("exec 2>&1", *printed("deploy/fleet.md", r"^new\$ (.*)"))
            assert shell("mainspring-edge sub -t recipe -L 1") == "recipe: kept"
            before = fleet.site("flow")["connects"]
            await_reading()
            assert fleet.site("flow")["connects"] > before and "flow, status=active" in ok(fleet.cloud, "sites", "list")


def test_the_unit_of_the_full_program_opens_a_serial_port(debian, tmp_path):
    """The static file stands in for that program."""
    root = tmp_path / "root"
    with Network(1) as network, network.hosts[0], machine_with_meter(debian, root) as shell:
        unit = (ROOT / "conf/deploy/mainspring.service").read_text().replace("@BIN@", "/usr/bin").replace("@SERIAL_GROUP@", "dialout")
        (root / "etc/systemd/system/mainspring.service").write_text(unit)
        shutil.copy(binary(), root / "usr/bin/mainspring")
        (root / "etc/mainspring").mkdir()
        (root / "etc/mainspring/mainspring.conf").write_text('node.data_dir = "/var/lib/mainspring"\n' + meter_settings())
        shell(GIVE_PORT_TO_DIALOUT, "systemctl daemon-reload", "systemctl start mainspring")
        eventually(lambda: "12.5" in shell("mainspring ctl devices list flow"), pause=0.5)


def test_the_service_runs_unprivileged_and_the_watchdog_restarts_a_hung_broker(debian, tmp_path):
    root = tmp_path / "root"
    run("cp", "-a", debian, root)
    (root / "etc/nanomq.conf").write_text('listeners.tcp.bind = "127.0.0.1:883"\n')
    with booted(root) as enter:
        def state(name):
            return run(*enter, "systemctl", "show", "--value", "-p", name, "mainspring-edge")

        def kept():
            return run(*enter, "mainspring-edge", "sub", "-p", 883, "-t", "t", "-L", 1)
        run(*enter, "dpkg", "-i", "/edge.deb")
        assert state("ActiveState") == "inactive"
        assert r"\-\-daemon" in run("zcat", root / "usr/share/man/man1/mainspring-edge.1.gz")
        assert run(*enter, "stat", "-c", "%U", "/var/lib/mainspring-edge") == "mainspring-edge"    # for a `join` before the first start
        run(*enter, "systemctl", "enable", "--now", "mainspring-edge")
        first = state("MainPID")
        assert run(*enter, "stat", "-c", "%U", f"/proc/{first}") == "mainspring-edge"
        run(*enter, "mainspring-edge", "pub", "-p", 883, "-t", "t", "-m", "kept", "-q", 1, "-r")
        run(*enter, "systemctl", "reload", "mainspring-edge")
        run(*enter, "mainspring-edge", "ctl", "status")
        fed = state("WatchdogTimestampMonotonic")
        eventually(lambda: state("WatchdogTimestampMonotonic") != fed)
        assert state("MainPID") == first

        run(*enter, "sh", "-c", f"kill -STOP {first}")
        eventually(lambda: state("NRestarts") == "1" and state("ActiveState") == "active", seconds=300, pause=1)
        assert "Watchdog timeout" in run(*enter, "journalctl", "-u", "mainspring-edge") and kept() == "t: kept"

        second = state("MainPID")
        run(*enter, "dpkg", "-i", "/edge.deb")
        assert state("MainPID") != second and kept() == "t: kept"
        run(*enter, "dpkg", "--purge", "mainspring-edge")
        assert state("ActiveState") == "inactive" and (root / "var/lib/mainspring-edge/store").is_dir()
        assert not os.path.lexists(root / "etc/systemd/system/multi-user.target.wants/mainspring-edge.service")


def test_the_image_builds_from_scratch_and_serves_without_a_configuration(tmp_path):
    buildah = ("buildah", "--root", tmp_path / "images", "--runroot", tmp_path / "run", "--storage-driver", "vfs")
    run(*buildah, "build", "--isolation", "chroot", "-f", ROOT / "conf/deploy/edge/Containerfile", "-t", "edge", binary().parent)
    user, folder, *command = run(*buildah, "inspect", "--type", "image", "--format", "{{with .OCIv1.Config}}{{.User}} {{.WorkingDir}}"
                                 "{{range .Entrypoint}} {{.}}{{end}}{{range .Cmd}} {{.}}{{end}}{{end}}", "edge").split()
    root = Path(run(*buildah, "mount", run(*buildah, "from", "--pull-never", "edge")))
    root.chmod(0o755)
    (root / "dev").mkdir(exist_ok=True)
    run("mknod", "-m", "444", root / "dev/urandom", "c", 1, 9)
    start = f'ip link set lo up && exec chroot --userspec={user} "$0" "$@"'
    with subprocess.Popen(["unshare", "--net", "sh", "-c", start, root, *command], env={**os.environ, "MAINSPRING_IMAGE": "1"},
                          stderr=(tmp_path / "stderr").open("w")) as broker:
        try:
            eventually((root / "tmp/nanomq/nanomq.pid").exists)
            eventually(lambda: "The image has no shell" in (tmp_path / "stderr").read_text())
            inside = ("nsenter", "--target", broker.pid, "--net", "chroot", f"--userspec={user}", root, "/usr/bin/nanomq")
            run(*inside, "pub", "-t", "t", "-m", "kept", "-q", 1, "-r")
            assert run(*inside, "sub", "-t", "t", "-L", 1) == "t: kept" and (root / folder[1:] / "store").is_dir()
        finally:
            broker.terminate()
    assert broker.returncode == 0
