"""With the upstream broker away, kills and power cuts lose no message that the edge broker acknowledged.

EDGE_DEATHS sets their number. Power cuts come from a preloaded library, or for the static file from strace.
"""
import os
import random
import subprocess
import threading

from support.faults.crash import PowerCutBroker
from support.faults.traced_disk import Traced
from support.mqtt.mqtt_raw import PUBACK, Closed, publish
from support.nodes.broker import binary
from support.nodes.edge import LOOPBACK, Edge, NanomqFile, mqtt
from support.servers.mqtt_peers import Upstream

DEATHS = int(os.environ.get("EDGE_DEATHS", "5"))
WINDOW = 20


class EdgeOnFlash(NanomqFile, PowerCutBroker):
    pass


class StaticEdgeOnFlash(Traced, Edge):
    pass


def on_flash(text, honest=True):
    is_static = "INTERP" not in subprocess.check_output(["objdump", "-p", binary()], text=True)
    return StaticEdgeOnFlash(text, seed=1, honest=honest) if is_static else EdgeOnFlash(text, 1, honest=honest)


def publish_until_death(b, rng, ledger, first):
    """Notes each acknowledged number in the ledger, and returns the next unused one."""
    killer = threading.Timer(rng.uniform(0, 0.1), b.process.kill)
    with mqtt(b.port(), "plc", version=4) as plc:
        try:
            while True:
                base, first = first, first + WINDOW
                plc.send_bytes(*(publish("t", b"%d" % (base + i), 1, i + 1) for i in range(WINDOW)))
                for _ in range(WINDOW):
                    ledger.append(base + plc.expect(PUBACK).packet_id - 1)
                if killer.ident is None:
                    killer.start()
        except Closed:
            killer.join()
    b.kill9()
    return first


def survives(make_broker, after_death):
    rng, ledger, number = random.Random(1), [], 0
    with Upstream() as up:
        mqtt(up.port, "there", "t", version=4, clean=False).disconnect()
        up.stop()
        with make_broker(LOOPBACK + f'bridges.mqtt.up {{ server = "mqtt-tcp://127.0.0.1:{up.port}", backoff_max = 1s\n'
                                    'forwards = [{ local_topic = t, remote_topic = "" }] }') as b:
            for _ in range(DEATHS):
                number = publish_until_death(b, rng, ledger, number)
                after_death(b)
                b.start()
            with mqtt(up.start().port, "there", version=4, clean=False) as there:
                arrived = [int(there.message().payload)]
                while arrived[-1] < ledger[-1]:
                    arrived.append(int(there.message().payload))
    assert len(ledger) >= DEATHS * WINDOW and set(ledger) <= set(arrived) and arrived == sorted(arrived)


def test_kills():
    survives(Edge, lambda b: None)


def test_power_cuts():
    survives(on_flash, lambda b: b.died())


def test_a_disk_that_ignores_syncs_loses_an_acknowledged_session():
    """The control: the simulated power cut does remove data."""
    with on_flash(LOOPBACK, honest=False) as b:
        mqtt(b.port(), "reader", "t", version=4, clean=False).disconnect()
        b.kill9()
        b.died()
        assert not [path for path in (b.data_dir / "store").rglob("*") if path.is_file() and b"reader" in path.read_bytes()]
