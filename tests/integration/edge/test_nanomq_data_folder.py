"""Every command of the edge finds the data folder as `start` does."""
import os
import signal
import subprocess
from contextlib import suppress

import pytest

from support.nodes.broker import binary
from support.nodes.edge import LOOPBACK, mqtt


class Gateway:
    """Its nanomq.conf is the default one, and its commands run in a home folder."""

    def __init__(self, folder):
        self.folder, self.conf, self.data, self.home = folder, folder / "nanomq.conf", folder / "mainspring", folder / "home"
        self.conf.write_text(f'{LOOPBACK}sqlite.mounted_file_path = "{folder}"\nmainspring.dashboard.listeners.http.bind = "127.0.0.1:0"\n')
        self.home.mkdir()
        (folder / "mainspring-edge").symlink_to(os.path.abspath(binary()))

    def run(self, *words, code=0, **env):
        done = subprocess.run([self.folder / "mainspring-edge", *words], cwd=self.home, capture_output=True, text=True, timeout=120,
                              env={**os.environ, "NANOMQ_PID_FILE": str(self.folder / "pid"), "NANOMQ_CONF_PATH": str(self.conf), **env})
        assert done.returncode == code, done.stdout + done.stderr
        return done

    def port(self):
        return int((self.data / "listeners").read_text().split()[1].rpartition(":")[2])

    def clean_tmp(self, pattern="pid*"):
        for file in self.folder.glob(pattern):
            file.unlink()


@pytest.fixture
def gateway(tmp_path):
    gateway = Gateway(tmp_path)
    yield gateway
    with suppress(ValueError):
        os.kill(int(subprocess.run([binary(), "pid", "--data", gateway.data], capture_output=True, timeout=60).stdout), signal.SIGKILL)


def test_restore_writes_where_start_reads_and_says_so(gateway):
    gateway.run("start", "-d")
    with mqtt(gateway.port(), "plc") as plc:
        plc.publish("recipe", b"kept", 1, retain=True)
    gateway.run("ctl", "data", "backup", "today")
    gateway.run("stop")
    elsewhere = {"NANOMQ_CONF_PATH": os.devnull}
    for number, (words, env) in enumerate([(("today", "--data", gateway.data), elsewhere), (("--conf", gateway.conf, "today"), elsewhere),
                                           (("today", "--deliver-commands"), {})]):
        gateway.data.rename(gateway.folder / f"lost{number}")
        done = gateway.run("restore", *words, **env)
        assert done.stdout == "ok\n" and f"Restored into {gateway.data}.\n" in done.stderr
    assert "unknown option --json" in gateway.run("restore", "today", "--json", code=2).stderr
    gateway.run("start", "-d")
    with mqtt(gateway.port(), "plc", "recipe") as plc:
        assert plc.message().payload == b"kept"
    assert not (gateway.home / "data").exists()


@pytest.mark.parametrize("removed", ["pid*", "pid.data"])
def test_commands_reach_the_broker_after_tmp_was_cleaned(gateway, removed):
    gateway.run("start", "-d")
    first = (gateway.folder / "pid").read_text()
    gateway.clean_tmp(removed)
    assert gateway.run("pid").stdout.strip() == first and gateway.run("ping").stdout == "pong\n"
    gateway.run("ctl", "status")
    gateway.run("ctl", "--conf", gateway.conf, "status", NANOMQ_CONF_PATH=os.devnull)
    gateway.run("reload")
    if removed == "pid*":
        gateway.run("reload", "--conf", gateway.conf)

    assert "NANOMQ_PID_FILE" in gateway.run("stop", code=1, NANOMQ_PID_FILE=str(gateway.folder / "of-another-gateway")).stderr
    gateway.run("restart", "-d")
    assert gateway.run("pid").stdout.strip() != first
    gateway.clean_tmp(removed)
    gateway.run("stop")
    assert f"no broker is running on {gateway.data};" in gateway.run("ctl", "status", code=1).stderr
