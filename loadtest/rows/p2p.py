"""Many persistent clients that each send little: the rows "p2p-..." of bench.py.

Each publisher sends 62 bytes a second at QoS 1 to its own subscriber. Mainspring has its default durability, on one node and on
three. mosquitto and each --peer keep the sessions in memory. floor.c shows what receiving, syncing and sending cost by themselves.
"""
import resource
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

from brokers import Broker, DurableMainspring, Mosquitto, RunFailed, bench_binary, free_port, load
from rows.cluster import beside_the_disk, cluster_of, together
from table import Line, Options

ONE, THREE = "one node", "three nodes"
FLOOR_OF = {ONE: "floor", THREE: "floor with three copies"}
ABOVE_FLOOR = 1.3    # the target, where the floor itself lies above the first one


@dataclass(frozen=True)
class Figures:
    cpu_us: float
    p50_ms: float
    p99_ms: float


@dataclass(frozen=True)
class Target:
    """A multiple of mosquitto's figure."""

    figure: str
    nodes: str
    factor: float


TARGETS = {
    8000: (Target("cpu_us", ONE, 1), Target("cpu_us", THREE, 2), Target("p99_ms", ONE, 10), Target("p99_ms", THREE, 20)),
    800: (Target("cpu_us", ONE, 2), Target("cpu_us", THREE, 7)),
}
FIGURES = {"cpu_us": ("CPU per message", "{:.0f} us"), "p50_ms": ("median latency", "{:.2f} ms"), "p99_ms": ("p99 of latency", "{:.1f} ms")}


class Floor(Broker):
    """`extra` is the number of copies."""

    def start(self) -> None:
        program = Path(bench_binary()).with_name("mainspring-floor")
        if not program.exists():
            raise RunFailed(f"no {program}; build it first: ./dev build")
        self.port = free_port()
        self.spawn(str(program), str(self.port), self.extra)
        self.wait_until(self.accepts, program.name)


@contextmanager
def three_nodes(o: Options) -> Iterator[Any]:
    with cluster_of(replace(o, peer=None)) as cluster:
        yield together(cluster.nodes)


def contenders(o: Options) -> dict[str, Callable[[], AbstractContextManager[Any]]]:
    disk = o.disk.folder    # type: ignore[attr-defined]
    return {"mosquitto": partial(Mosquitto, o.certs, "tcp"),
            **{peer.name: partial(peer, o.certs, "tcp", disk=disk) for peer in o.peers},    # type: ignore[attr-defined]
            FLOOR_OF[ONE]: partial(Floor, None, "tcp", "1", disk), ONE: partial(DurableMainspring, None, "tcp", disk=disk, durable=True),
            FLOOR_OF[THREE]: partial(Floor, None, "tcp", "3", disk), THREE: partial(three_nodes, o)}


def measure(broker: Any, pairs: int, seconds: int) -> Figures:
    result = load(broker, ["scenario", "p2p", "--pubs", str(pairs), "--subs", str(pairs), "-I", "1000", "-q", "1", "-s", "62", "-V", "4",
                           "-C", "false", "-R", "3000", "--duration", str(seconds + 2), "--warmup", "2"], 120)
    latency = result["latency_us"]
    return Figures(result["broker_cpu_s"] * 1e6 / result["measured_received"], latency["p50"] / 1e3, latency["p99"] / 1e3)


def line_of(pairs: int, figure: str, nodes: str, medians: dict[str, float]) -> Line:
    title, form = FIGURES[figure]
    others = [name for name in medians if name not in (ONE, THREE, *FLOOR_OF.values())] + [FLOOR_OF[nodes]]
    line = Line(f"{pairs:,} pairs, {nodes}: {title}", form.format(medians[nodes]),
                peer="; ".join(f"{name}: {form.format(medians[name])}" for name in others))
    for target in TARGETS.get(pairs, ()):
        if (target.figure, target.nodes) != (figure, nodes):
            continue
        limit, floor = target.factor * medians["mosquitto"], medians[FLOOR_OF[nodes]]
        line.target = f"≤ {target.factor:g} × mosquitto"
        if floor > limit:
            limit, line.target = ABOVE_FLOOR * floor, f"≤ {ABOVE_FLOOR} × floor, which exceeds {target.factor:g} × mosquitto"
        line.met = medians[nodes] <= limit
    return line


def compare(full_pairs: int, o: Options) -> list[Line]:
    """Medians of three rounds, in which the brokers take turns."""
    pairs = o.of(full_pairs, full_pairs // 40)
    hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    rounds: dict[str, list[Figures]] = {}
    for _ in range(o.of(3, 1)):
        for name, start in contenders(o).items():
            with start() as broker:
                rounds.setdefault(name, []).append(measure(broker, pairs, o.duration_s(8, 1)))
    return [line_of(pairs, figure, nodes, {name: median(getattr(each, figure) for each in all_rounds) for name, all_rounds in rounds.items()})
            for figure in FIGURES for nodes in (ONE, THREE)]


RUNS = {"p2p-8000": beside_the_disk(partial(compare, 8000)), "p2p-light": beside_the_disk(partial(compare, 800))}
