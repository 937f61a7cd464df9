"""A broker that is told nothing: what it reads, where it listens, what it leaves where."""
import os
import signal
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from support.waiting import eventually
from support.nodes.login import NOT_AUTHORIZED
from support.nodes.broker import SANITIZERS, _die_with_parent, binary
from support.mqtt.mqtt_raw import Client
from support.faults.mounts import UNSHARE, need_mount_namespace
from support.faults.network import Network, possible

# In a mount namespace of its own, where /etc is the folder named first.
WITH_ETC = [*UNSHARE, "sh", "-c",
            'mount --bind "$0" /etc && exec "$@"']


@contextmanager
def started(folder, conf=None):
    """Without an argument, in `folder`, on a host of its own. conf: what /etc/mainspring/mainspring.conf says, if it is there."""
    if not possible():
        pytest.skip("no network namespaces here")
    need_mount_namespace()
    etc = folder / "etc"
    (etc / "mainspring").mkdir(parents=True)
    if conf:
        (etc / "mainspring" / "mainspring.conf").write_text(conf)
    with Network(1) as network, network.hosts[0]:
        process = subprocess.Popen([*WITH_ETC, etc, binary()], cwd=folder, env={**os.environ, **SANITIZERS},
                                   stdin=subprocess.DEVNULL, preexec_fn=_die_with_parent)
        try:
            assert eventually((folder / "data" / "dashboard").exists)    # the last step of a start
            assert int((folder / "data" / "pid").read_text()) == process.pid
            yield dict(line.split() for line in (folder / "data" / "listeners").read_text().splitlines())
        finally:
            process.send_signal(signal.SIGTERM)
            process.wait(60)
    assert process.returncode == 0


def listening(port):
    """Sockets of this host: each worker has one."""
    lines = [line for kind in ("tcp", "tcp6") for line in Path(f"/proc/thread-self/net/{kind}").read_text().splitlines()[1:]]
    return sum(words[1].endswith(f":{port:04X}") and words[3] == "0A" for words in map(str.split, lines))


def connected(port):
    with Client(port) as c:
        return c.connect("somebody").code


def test_without_a_file_defaults_are_in_force(tmp_path):
    """Closed to others, whoever they are: TLS listeners have no certificate, and the secure profile wants credentials."""
    with started(tmp_path) as listeners:
        assert {name: address.rpartition(":")[2] for name, address in listeners.items()} == {
            "tcp:default": "1883", "ws:default": "8083"}
        assert connected(1883) == NOT_AUTHORIZED
        assert listening(1883) == os.cpu_count()
        status = subprocess.run([binary(), "ctl", "--data", "data", "status"], cwd=tmp_path, capture_output=True, text=True, timeout=60)
        assert status.stdout.startswith("Node 'emqx@127.0.0.1' ")


def test_the_installed_file_is_read_where_there_is_one(tmp_path):
    with started(tmp_path, 'listeners.tcp.default.bind = "127.0.0.1:1999"\nlisteners.ws.default.enable = false\n') as listeners:
        assert listeners == {"tcp:default": "127.0.0.1:1999"}
        assert connected(1999) == 0
