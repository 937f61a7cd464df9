"""Three nodes on slow disks, and the cost of a cluster that is far from saturation: the rows "cloud-..." of bench.py.

A preloaded library (tests/support/faults/slow_sync.c) makes every sync 5 ms longer, so latency shows how many syncs a message
waits for. Messages have 256 bytes, and their durable subscribers are on another node than their publishers.
"""
import json
import os
import statistics
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any, cast

import wakeups
from brokers import Mainspring, load
from rows.cluster import SETTINGS, beside_the_disk, together
from rows.durable import KEPT, PAYLOAD, Disk, cpu_us, leave_sessions
from sync_timer import SyncTimer
from table import Line, Options

from support.faults.wan import Wan
from support.nodes.broker import shim
from support.nodes.cluster import Cluster, Node
from support.nodes.cluster_steps import ctl
from support.nodes.ports import free_port


@dataclass(frozen=True)
class Site:
    """The disks and the network of the three nodes."""

    name: str
    sync_ms: int = 0
    rtt_s: float = 0
    limits: str = ""    # operations and bytes a second


LOCAL = Site("local disk")
SLOW = Site("5 ms syncs", sync_ms=5)
ZONES = Site("5 ms syncs, 1 ms between nodes", sync_ms=5, rtt_s=0.001)
SMALL = Site("5 ms syncs, 500 operations and 25 MB a second", sync_ms=5, limits="500 25000000")


@contextmanager
def cluster_at(o: Options, site: Site, syncs: SyncTimer | None = None, settings: str = "") -> Iterator[Cluster]:
    def make_node(number: int, conf: str) -> Node:
        if site.rtt_s:
            conf += f'\ncluster.link.bind = "127.0.0.1:{bound[number]}"\ncluster.link.advertise = "{addresses[number]}"'
        node = Node(conf, disk=cast(Disk, o.disk).folder)
        if site.sync_ms:
            (node.folder / "sync-delay").write_bytes(struct.pack("q", site.sync_ms))
            node.env |= {"LD_PRELOAD": str(shim("slow_sync")), "SLOW_SYNC_FILE": str(node.folder / "sync-delay")}
        if site.limits:
            node.env["SLOW_SYNC_LIMITS"] = site.limits
        if syncs:
            syncs.attach(node)
        return node

    os.environ["MAINSPRING_BIN"] = Mainspring.binary
    with ExitStack() as stack:
        ports = bound = [free_port() for _ in range(3)]
        if site.rtt_s:
            relays = [stack.enter_context(Wan([port])) for port in bound]
            for relay in relays:
                relay.shape(rtt_s=site.rtt_s)
            ports = [relay.port for relay in relays]
        addresses = [f"127.0.0.1:{port}" for port in ports]
        cluster = Cluster(3, "\n".join([*SETTINGS, *Mainspring.more_settings, settings]), make=make_node, addresses=addresses, timeout_scale=1)
        stack.enter_context(cluster)
        yield cluster


def pairs(count: int, qos: int, prefix: str, seconds: float, *pace: str) -> list[str]:
    """Each prefix has its own topics, so the sessions of an earlier run get nothing."""
    return ["scenario", "p2p", "--pubs", str(count), "--subs", str(count), "-q", str(qos), "-s", str(PAYLOAD), "-R", "2000",
            "--prefix", prefix, "--duration", str(seconds + 1), "--warmup", "1", *pace, *KEPT]


def paced(rate: int, qos: int, prefix: str, seconds: float) -> list[str]:
    count = min(100, rate // 10)
    return pairs(count, qos, prefix, seconds, "-I", str(1000 * count // rate))


def milliseconds(result: dict[str, Any], kind: str) -> tuple[float, float]:
    return result[kind]["p50"] / 1e3, result[kind]["p99"] / 1e3


def acknowledgement(site: Site, rate: int, limits_ms: tuple[float, float] | None, o: Options, is_spread: bool = False) -> list[Line]:
    """The default topics share their first two levels, and so one shard."""
    topics = ["-t", "spread/%i"] if is_spread else []
    syncs = SyncTimer()
    with cluster_at(o, site, syncs) as c:
        syncs.reset()
        p50, p99 = milliseconds(load(together(c.nodes), paced(rate, 1, "paced", o.duration_s(20, 5)) + topics), "ack_us")
        sync_ms = syncs.longest_ms()
    line = Line(f"{site.name}, QoS 1, {rate:,}/s {'over all shards' if is_spread else 'in one shard'}: PUBACK p50 / p99; longest real sync",
                f"{p50:.1f} / {p99:.1f} ms; {sync_ms:.1f} ms")
    if limits_ms:
        line.target, line.met = f"≤ {limits_ms[0]} / {limits_ms[1]} ms", p50 <= limits_ms[0] and p99 <= limits_ms[1]
    return [line]


def exactly_once(site: Site, o: Options) -> list[Line]:
    with cluster_at(o, site) as c:
        p50, p99 = milliseconds(load(together(c.nodes), paced(100, 2, "paced", o.duration_s(20, 5))), "latency_us")
    return [Line(f"{site.name}, QoS 2, 100/s: publish to delivery, p50 / p99", f"{p50:.1f} / {p99:.1f} ms")]


def closed_loop(site: Site, o: Options) -> list[Line]:
    with cluster_at(o, site) as c:
        r = load(together(c.nodes), pairs(100, 1, "window", o.duration_s(10, 3), "--window", "16"), 120)
    rate = r["measured_acked"] / r["measured_s"]
    return [Line(f"{site.name}, 100 pairs with 16 in flight each: rate; PUBACK p50; CPU per message",
                 f"{rate:,.0f}/s; {milliseconds(r, 'ack_us')[0]:.1f} ms; {cpu_us(r):.1f} us")]


def small_disk(is_backlog: bool, o: Options) -> list[Line]:
    """Long enough for checkpoints of every shard. With a backlog, each checkpoint also writes the messages."""
    seconds = o.of(120, 40)
    with cluster_at(o, SMALL) as c:
        nodes = together(c.nodes)
        if is_backlog:
            leave_sessions(nodes, 100, "backlog/%i")
            words = ["pub", "-c", "100", "-t", "backlog/%i", "-q", "1", "-s", str(PAYLOAD), "-R", "2000", "-I", "50",
                     "--duration", str(seconds + 1), "--warmup", "1"]
        else:
            words = paced(2000, 1, "paced", seconds)
        r = load(nodes, words, seconds + 60, whole=not is_backlog)
    p50, p99 = milliseconds(r, "ack_us")
    return [Line(f"{SMALL.name}, QoS 1, 2,000/s, subscribers {'offline' if is_backlog else 'online'}: PUBACK p50 / p99 / longest",
                 f"{p50:.1f} / {p99:.1f} / {r['ack_us']['max'] / 1e3:.0f} ms", "p99 ≤ 100 ms", p99 <= 100)]


def log_entries(node: Node) -> int:
    return max(int(row["applied"]) for row in json.loads(ctl(node, "cluster", "nodes", "--json"))["data"])


def rates_after(delay_s: float, c: Cluster, seconds: float) -> list[float | None]:
    """Wake-ups, log entries, syncs and socket writes per second, of a load that is steady after the delay."""
    pids = [node.pid for node in c.nodes]
    time.sleep(delay_s)
    entries, woken, began = log_entries(c.nodes[0]), wakeups.wakeups(pids), time.monotonic()
    calls = wakeups.events_per_second(pids, seconds, ["syscalls:sys_enter_fdatasync", "syscalls:sys_enter_sendto"])
    time.sleep(max(0, began + seconds - time.monotonic()))
    woken, entries = wakeups.wakeups(pids) - woken, log_entries(c.nodes[0]) - entries
    took = time.monotonic() - began
    return [woken / took, entries / took, *calls]


def quiet(rate: int, most_wakeups: int, o: Options) -> list[Line]:
    """The counts come from a run of their own, because counting system calls slows them down."""
    counted_s = max(2, o.duration_s(20, 5) // 4)
    with cluster_at(o, LOCAL) as c:
        r = load(together(c.nodes), paced(rate, 1, "paced", o.duration_s(20, 5)))
        counting = c.threads.submit(rates_after, 1, c, counted_s)
        load(together(c.nodes), paced(rate, 1, "counted", counted_s + 1))
        rates = counting.result()
    counts = ", ".join("needs perf" if per_s is None else f"{per_s / rate:.2f}" for per_s in rates)
    p50, p99 = milliseconds(r, "ack_us")
    return [Line(f"{LOCAL.name}, QoS 1, {rate:,}/s: CPU per message of all nodes; PUBACK p50 / p99",
                 f"{cpu_us(r):.0f} us; {p50:.2f} / {p99:.1f} ms"),
            Line("the same, per message: wake-ups, log entries, syncs, socket writes", counts,
                 f"≤ {most_wakeups} wake-ups", (rates[0] or 0) / rate <= most_wakeups)]


def many_shards(o: Options) -> list[Line]:
    """The two clusters take turns for three rounds. Each message has a log entry of its own, and the figures include all heartbeats."""
    def cpu_with(shards: int) -> float:
        with cluster_at(o, LOCAL, settings=f"durable.shards = {shards}") as c:
            return float(cpu_us(load(together(c.nodes), paced(100, 1, "paced", o.duration_s(8, 3)))))

    rounds = [(cpu_with(16), cpu_with(256)) for _ in range(3)]
    few, many = (statistics.median(figures) for figures in zip(*rounds))
    ratio = statistics.median(many / few for few, many in rounds)
    return [Line(f"{LOCAL.name}, QoS 1, 100/s: CPU per message of all nodes with 16 / 256 shards; ratio",
                 f"{few:.0f} / {many:.0f} us; {ratio:.2f}", "≤ 1.3", ratio <= 1.3)]


WORK: dict[str, Callable[[Options], list[Line]]] = {
    "slow-2000": partial(acknowledgement, SLOW, 2000, (11, 15)),
    "slow-spread": partial(acknowledgement, SLOW, 2000, (11, 15), is_spread=True),
    "slow-100": partial(acknowledgement, SLOW, 100, (7.8, 14)),
    "slow-qos2": partial(exactly_once, SLOW),
    "slow-window": partial(closed_loop, SLOW),
    "zones-2000": partial(acknowledgement, ZONES, 2000, None),
    "zones-100": partial(acknowledgement, ZONES, 100, None),
    "zones-qos2": partial(exactly_once, ZONES),
    "zones-window": partial(closed_loop, ZONES),
    "small-online": partial(small_disk, False),
    "small-offline": partial(small_disk, True),
    "quiet-100": partial(quiet, 100, 32),
    "quiet-2000": partial(quiet, 2000, 20),
    "quiet-shards": many_shards,
}
RUNS = {f"cloud-{name}": beside_the_disk(work) for name, work in WORK.items()}
