#!/usr/bin/python3
"""The figures of the federation link: `./dev bench --only federation [OPTIONS]`.

mainspring-plantsim fills the backlogs at full speed while the line is cut. The line is a proxy that delays and paces the byte
stream. A persistent subscriber is offline in the cloud, so the cluster stores every message. The control is a mosquitto
bridge with the same traffic on the same line.
"""
import argparse
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))

from brokers import MOSQUITTO, die_with_parent  # noqa: E402
from edge import connect, proc_field  # noqa: E402
from support.faults.wan import UP, Wan  # noqa: E402
from support.mqtt.mqtt_raw import PUBCOMP, PUBLISH, PUBREC, ack  # noqa: E402
from support.nodes.cluster import Cluster, Node  # noqa: E402
from support.nodes.edge import mqtt  # noqa: E402
from support.nodes.plant_and_cloud import ALARMS, Site, cloud_conf, link_conf  # noqa: E402
from support.nodes.plantsim import Plant  # noqa: E402
from support.nodes.ports import free_port  # noqa: E402
from support.servers.authority import Authority  # noqa: E402
from support.waiting import eventually  # noqa: E402
from table import Line, print_lines  # noqa: E402

PROCESS_DATA = ("--only", "process,loop,feature")
PROCESS_RATE = 464    # messages a second of those classes in plant M
QUEUES = "queues.normal.max_bytes = 16GB"
MBIT = 1e6
LONG_S = 3600


@dataclass
class Settings:
    folder: Path
    edge: Path | None
    nodes: int
    messages: int
    hour_s: int
    window_s: int
    sites: int
    noise: float

    def new_folder(self) -> Path:
        return Path(tempfile.mkdtemp(dir=self.folder))


@dataclass
class Cloud:
    port: int
    wan: Any
    authority: Any


@contextmanager
def cloud(s: Settings) -> Iterator[Cloud]:
    authority, ports = Authority(s.new_folder(), "sites"), [free_port() for _ in range(s.nodes)]
    with Cluster(s.nodes, timeout_scale=1, make=lambda i, text: Node(text + cloud_conf(authority, ports[i]), disk=s.folder)) as nodes:
        with Wan(ports) as wan:
            yield Cloud(nodes[0].port(), wan, authority)


def site(s: Settings, c: Cloud, name: str = "basel", more: str = "") -> Any:
    return Site(link_conf(c.authority, c.wan.port, name, f"{QUEUES}\n{more}"), program=s.edge, disk=s.folder)


def play(s: Settings, ledgers: Path, port: int, *words: object, consumer: int | None = None) -> dict[str, Any]:
    target = f"mqtt://127.0.0.1:{consumer}" if consumer else "none"
    with Plant(ledgers, port, "--fill", "--consumer", target, "--noise", s.noise, *words) as plant:
        return dict(plant.verdict())


def consume(s: Settings, ledgers: Path, edge_port: int, cloud_port: int, patience_s: int = 60) -> dict[str, int]:
    """The first call creates the consumer's session. A later one collects what the session is owed, and judges all runs."""
    return dict(play(s, ledgers, edge_port, "--only", "state", "--seconds", 1, "--patience", patience_s, consumer=cloud_port)["total"])


def fill_process_data(s: Settings, ledgers: Path, port: int, messages: int) -> int:
    """Returns their number, which is rounded up to whole seconds of the plant."""
    seconds = -(-messages // PROCESS_RATE)
    play(s, ledgers, port, "--size", "M", *PROCESS_DATA, "--seconds", seconds)
    return seconds * PROCESS_RATE


def backlog(edge: Any) -> int:
    return int(edge.link()["up"]["backlog_messages"])


def restore(wan: Any) -> float:
    """Returns when the first connection was made."""
    wan.restore()
    return float(eventually(lambda: wan.connected_at, pause=0.001))


def drain(edge: Any, wan: Any, count: int) -> tuple[float, float]:
    """Messages a second, and bytes on the wire per message. The edge's status lags by up to 1.5 s, which counts as drain time."""
    eventually(lambda: backlog(edge) >= count, pause=0.25)
    carried = wan.carried[UP]
    began = restore(wan)
    eventually(lambda: backlog(edge) == 0, LONG_S, pause=0.25)
    return count / (time.monotonic() - began), (wan.carried[UP] - carried) / count


def wire_rate(wan: Any, seconds: float) -> float:
    began, carried = time.monotonic(), wan.carried[UP]
    time.sleep(seconds)
    return float(wan.carried[UP] - carried) * 8 / (time.monotonic() - began)


def memory_line(edge: Any, when: str) -> Line:
    peak = proc_field(edge.pid, "status", "VmHWM") / 1024
    return Line(f"edge RSS, peak {when}", f"{peak:.1f} MiB", "<= 64 MiB", peak <= 64)


@contextmanager
def mosquitto(s: Settings, conf: str) -> Iterator[int]:
    folder, port = s.new_folder(), free_port()
    (folder / "mosquitto.conf").write_text(f"listener {port} 127.0.0.1\nallow_anonymous true\nset_tcp_nodelay true\n{conf}")
    with subprocess.Popen([str(MOSQUITTO), "-c", folder / "mosquitto.conf"], stderr=subprocess.DEVNULL, preexec_fn=die_with_parent) as p:
        try:
            connect(port, "probe").close()
            yield port
        finally:
            p.kill()


@contextmanager
def mosquitto_bridge(s: Settings, conf: str) -> Iterator[tuple[int, int, Any]]:
    """The edge's port, the cloud's port, and the line, whose bridge has connected."""
    with mosquitto(s, "max_queued_messages 0\n") as far, Wan([far]) as wan:
        bridge = f"connection cloud\naddress 127.0.0.1:{wan.port}\ntopic renata/# out 1\nrestart_timeout 1\nnotifications false\n"
        with mosquitto(s, conf + bridge) as near:
            eventually(lambda: wan.carried[UP])
            yield near, far, wan


def control_drain(s: Settings) -> tuple[float, float]:
    """As drain(), at 50 ms, and for a limited time. mosquitto_sub counts in the cloud."""
    with mosquitto_bridge(s, "max_queued_messages 0\n") as (near, far, wan):
        wan.cut()
        total = fill_process_data(s, s.new_folder() / "ledgers", near, s.messages)
        mqtt(far, "counter", "renata/#", version=4, clean=False).disconnect()
        wan.shape(rtt_s=0.05)
        carried, began = wan.carried[UP], restore(wan)
        count = subprocess.run(["mosquitto_sub", "-h", "127.0.0.1", "-p", str(far), "-c", "-i", "counter", "-t", "renata/#", "-F", "%q", "-C", str(total),
                                "-W", str(2 * s.window_s)], capture_output=True, check=False).stdout.count(b"\n")
        return count / (time.monotonic() - began), (wan.carried[UP] - carried) / count


def row_drain(s: Settings) -> list[Line]:
    control_rate, plain_bytes = control_drain(s)
    with cloud(s) as c, site(s, c) as edge:
        ledgers = s.new_folder() / "ledgers"
        consume(s, ledgers, edge.device_port, c.port)
        results = []
        for rtt_s in (0, 0.05):
            c.wan.cut()
            count = fill_process_data(s, ledgers, edge.device_port, s.messages)
            c.wan.shape(rtt_s)
            results.append(drain(edge, c.wan, count))
        memory = memory_line(edge, "over both drains")
        total = consume(s, ledgers, edge.device_port, c.port)
    (unshaped, wire_bytes), (delayed, _) = results
    wrong = {name: total[name] for name in ("lost", "doubled", "repeated", "reordered", "changed")}
    return [
        Line(f"drain of {s.messages:,} JSON messages, unshaped", f"{unshaped:,.0f}/s", ">= 50,000/s", unshaped >= 50000),
        Line("the same at 50 ms round trip", f"{delayed:,.0f}/s; mosquitto {control_rate:,.0f}/s; {delayed / control_rate:.0f} x", ">= 10 x",
             delayed >= 10 * control_rate),
        Line(f"bytes on the wire per message, noise {s.noise:g} % of range", f"{wire_bytes:.1f} with TLS; mosquitto {plain_bytes:.1f} without; "
             f"1/{plain_bytes / wire_bytes:.1f}", "<= 1/6", wire_bytes * 6 <= plain_bytes),
        Line(f"ledgers of {total['acked']:,} messages", ", ".join(f"{n} {name}" for name, n in wrong.items()), "0", not any(wrong.values())),
        memory,
    ]


def row_control(s: Settings) -> list[Line]:
    """The ledgers must find the loss of a bridge that is known to drop."""
    with mosquitto_bridge(s, "") as (near, far, wan):
        ledgers = s.new_folder() / "ledgers"
        consume(s, ledgers, near, far)
        wan.cut()
        fill_process_data(s, ledgers, near, 10 * PROCESS_RATE)
        restore(wan)
        total = consume(s, ledgers, near, far, patience_s=5)
    return [Line("control: mosquitto bridge with default limits, 10 s outage", f"{total['lost']:,} of {total['acked']:,} lost", "some", total["lost"] > 0)]


def row_line(s: Settings) -> list[Line]:
    with cloud(s) as c, site(s, c) as edge:
        eventually(lambda: edge.link()["state"] == "connected")
        c.wan.cut()
        mqtt(c.port, "archive", "renata/#", version=4, clean=False).disconnect()
        verdict = play(s, s.new_folder() / "ledgers", edge.device_port, "--size", "M", "--seconds", s.hour_s, "--flood", s.hour_s - 5)
        eventually(lambda: backlog(edge) >= verdict["total"]["acked"], pause=0.25)
        alarms, waiting = verdict["classes"]["alarm"]["acked"], edge.link()["up"]
        c.wan.shape(rtt_s=0.3, bits_per_s=MBIT)
        with mqtt(c.port, "alarms", ALARMS.format(site="basel"), version=4, clean=False) as subscriber:
            began = restore(c.wan)
            received: set[tuple[str, bytes]] = set()
            while len(received) < alarms:
                packet = subscriber.recv_packet()
                if packet.type == PUBLISH:
                    received.add((packet.topic, packet.payload))
                subscriber.send_bytes(ack(PUBREC if packet.type == PUBLISH else PUBCOMP, packet.packet_id))
            took = time.monotonic() - began
        share = wire_rate(c.wan, s.window_s) / MBIT
        memory = memory_line(edge, f"with a backlog of {waiting['backlog_bytes'] / 1e6:,.0f} MB")
        edge.stop()
        edge.conf_file.write_text(edge.conf_file.read_text().replace(QUEUES, f'{QUEUES}, max_rate = "32KB"'))
        c.wan.shape()
        edge.start()
        time.sleep(5)    # the limit's first burst
        limited = wire_rate(c.wan, 2 * s.window_s) / (32 * 1024 * 8)
    return [
        Line(f"{alarms} alarms behind {s.hour_s} s of plant M ({waiting['backlog_messages']:,} messages), 1 Mbit/s, 300 ms", f"{took:.2f} s", "<= 5 s", took <= 5),
        Line("drain at 1 Mbit/s and 300 ms round trip", f"{share:.0%} of the line", ">= 80 %", share >= 0.8),
        Line("max_rate = 32KB, on the wire", f"{limited:.1%} of the limit", "95 to 105 %", abs(limited - 1) <= 0.05),
        memory,
    ]


def local_p99_ms(port: int, goes_on: Callable[[], bool]) -> float:
    """From a QoS 1 publish to its delivery, 100 times a second, between two clients of the cloud."""
    times: list[float] = []
    with mqtt(port, "probe", "probe") as subscriber, mqtt(port, "prober") as publisher:
        while goes_on() or len(times) < 100:
            began = time.monotonic()
            publisher.publish("probe", b"x", 1)
            subscriber.message()
            times.append(time.monotonic() - began)
            time.sleep(max(0, 0.01 - times[-1]))
    return statistics.quantiles(times, n=100)[98] * 1000


def row_return(s: Settings) -> list[Line]:
    with cloud(s) as c, ExitStack() as stack, ThreadPoolExecutor(4) as pool:
        c.wan.cut()
        mqtt(c.port, "archive", "renata/#", version=4, clean=False).disconnect()
        edges = [stack.enter_context(site(s, c, f"site{i}")) for i in range(s.sites)]
        list(pool.map(lambda i: play(s, s.new_folder() / "ledgers", edges[i].device_port, "--site", f"site{i}", *PROCESS_DATA,
                                     "--seconds", s.hour_s / 6), range(s.sites)))
        until = time.monotonic() + s.window_s
        before = local_p99_ms(c.port, lambda: time.monotonic() < until)
        total = sum(map(backlog, edges))
        began = restore(c.wan)
        drained = pool.submit(lambda: [eventually(lambda: backlog(edge) == 0, LONG_S, pause=0.5) for edge in edges])
        during = local_p99_ms(c.port, lambda: not drained.done())
        drained.result()
        took = time.monotonic() - began
    return [
        Line(f"{s.sites} sites with {total:,} messages return at once", f"all drained in {took:.1f} s", "all drain", True),
        Line("p99 of the cloud's own clients meanwhile", f"{during:.1f} ms; before {before:.1f} ms", "<= 2 x", during <= 2 * before),
    ]


ROWS = {"drain": row_drain, "control": row_control, "line": row_line, "return": row_return}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--edge", type=lambda path: Path(path).resolve(), help="the static file; else the full program is the edge")
    parser.add_argument("--rows", default=",".join(ROWS))
    parser.add_argument("--nodes", type=int, default=3, help="of the cloud")
    parser.add_argument("--messages", type=int, help="of the drain row (2,000,000)")
    parser.add_argument("--sites", type=int, help="of the return row (200)")
    parser.add_argument("--noise", type=float, default=0.1, help="of process values, in percent of their range")
    parser.add_argument("--disk", default="build", help="where the brokers keep their data; about 10 GB")
    parser.add_argument("--quick", action="store_true", help="small backlogs: for finding mistakes, not for quoting")
    o = parser.parse_args()
    if unknown := set(o.rows.split(",")) - set(ROWS):
        parser.error(f"no such row: {', '.join(unknown)}")
    s = Settings(Path(tempfile.mkdtemp(prefix="federation-", dir=o.disk)).resolve(), o.edge, o.nodes, o.messages or (10000 if o.quick else 2000000),
                 30 if o.quick else 3600, 5 if o.quick else 30, o.sites or (5 if o.quick else 200), o.noise)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    try:
        for name in o.rows.split(","):
            print_lines(f"{name}; cloud nodes: {s.nodes}", ROWS[name](s))
            print(flush=True)
    finally:
        shutil.rmtree(s.folder, ignore_errors=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
