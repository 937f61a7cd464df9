#!/usr/bin/python3
"""Pairs this build with an earlier release on what users feel, and marks what got worse. It takes about five minutes.

The groups are local (response on a gateway), cluster, tail, cpu, sessions, counts, memory and flash. The last needs root, and is left
out without it.
The exit status is 1 if a row is worse or a run has failed. METHODS.md says how a row is judged.
"""
import argparse
import json
import math
import os
import signal
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import median
from threading import Event
from typing import Any

import counted
import session_cost
from brokers import ROOT, RunFailed, load
from rows import flash
from rows.cloud import milliseconds, paced
from rows.cluster import together
from rows.durable import KEPT
from rows.flash import running
from sync_timer import SyncTimer

sys.path.append(str(ROOT / "tests"))

from support.mqtt.durable_steps import subscribed  # noqa: E402
from support.mqtt.mqtt_raw import Closed, Silence, publish  # noqa: E402
from support.nodes.broker import Broker, certificates  # noqa: E402
from support.nodes.cluster import Cluster, Node  # noqa: E402
from support.nodes.devices import add_devices  # noqa: E402
from support.nodes.federation_peers import client  # noqa: E402
from support.servers.modbus import tcp_server  # noqa: E402

IN_MEMORY = "/dev/shm"    # so that the times show the broker's waits, and not the disk's
GATEWAY = flash.GATEWAY + "node.workers = 1\ndurable.shards = 1\n"
CYCLES, CYCLE_S = 7, 0.25
TAIL_RATE, TAIL_SECONDS = 1000, 2
CONNECTIONS = 7000    # clients get seven eighths of 8,192 descriptors; with fewer, the allocator's caches would decide
FLASH_SECONDS = 10
FLASH_CASES = ("qos0", "absent", "devices", "panel-devices", "qos1", "panel-qos1", "bridge-qos0", "bridge-qos1")


@dataclass(frozen=True)
class Unit:
    """A change counts if it exceeds both the factor and the amount."""
    name: str
    factor: float
    amount: float = 0


MS, CPU, MEMORY, WRITTEN = Unit("ms", 1.5, 1), Unit("us/msg", 1.1), Unit("B", 1.05, 64), Unit("B/msg", 1.2)
TAIL_MS, UNJUDGED_MS = Unit("ms", 2, 5), Unit("ms", 1, math.inf)
INSTRUCTIONS, SYSTEM_CALLS = Unit("/msg", 1.05), Unit("/msg", 1.1, 0.05)
Figures = Iterator[tuple[str, Unit, float]]


@dataclass(frozen=True)
class Build:
    name: str
    broker: str
    gateway: str


def median_ms(step: Callable[[], object], count: int = CYCLES, pause_s: float = CYCLE_S) -> float:
    times = []
    for _ in range(count):
        time.sleep(pause_s)
        began = time.perf_counter()
        step()
        times.append(time.perf_counter() - began)
    return median(times) * 1000


def control_loop_ms(gateway: Any, is_persistent: bool) -> float:
    with client(gateway, "sensor", "loop/command", durable=is_persistent) as sensor, \
            client(gateway, "controller", "loop/value", durable=is_persistent) as controller:
        def cycle() -> None:
            sensor.publish("loop/value", b"1", 1)
            controller.publish("loop/command", controller.message().payload, 1)
            sensor.message()

        return median_ms(cycle)


@contextmanager
def stored_traffic(gateway: Any) -> Iterator[None]:
    """About 100 QoS 1 messages a second, from a client that does not wait for their acknowledgements."""
    ended = Event()

    def send() -> None:
        with client(gateway, "machine") as machine:
            while not ended.wait(0.01):
                machine.send_bytes(publish("stored/machine", bytes(flash.PAYLOAD), 1, machine.next_id(), 5))

    with ThreadPoolExecutor(1) as thread:
        sending = thread.submit(send)
        try:
            yield
        finally:
            ended.set()
        sending.result()


def reading_ms(gateway: Any) -> float:
    """From the driver's time stamp, which is cut to whole milliseconds."""
    with tcp_server([7]) as port, client(gateway, "panel", "plc/level", durable=True) as panel:
        add_devices(gateway, f'devices.plc {{ driver = modbus, topic = plc, tcp = "127.0.0.1:{port}"\n'
                             "period = 250ms, tags.level { address = 0, heartbeat = 100ms } }")
        stamps = (float(json.loads(panel.message().payload)["received"]) for _ in range(CYCLES))
        return median(time.time() * 1000 - stamp for stamp in stamps)


def local_response(build: Build) -> Figures:
    with running(build.gateway, Broker(GATEWAY, disk=IN_MEMORY)) as gateway:
        yield "gateway: sensor to controller and back, clean sessions", MS, control_loop_ms(gateway, False)
        yield "gateway: the same with persistent sessions", MS, control_loop_ms(gateway, True)
        subscribed(gateway, "historian", "stored/#", 1)
        with stored_traffic(gateway), client(gateway, "plc") as plc:
            yield "gateway: the same beside 100 messages a second", MS, control_loop_ms(gateway, True)
            yield "gateway: PUBACK beside that load", MS, median_ms(lambda: plc.publish("stored/plc", b"1", 1))
        yield "gateway: Modbus reading to a connected persistent session", MS, reading_ms(gateway)


def three_nodes(build: Build) -> Figures:
    conf = "durable.shards = 16\nretainer.backend.storage_type = disc"
    with Cluster(3, conf, make=lambda _, text: running(build.broker, Node(text, disk=IN_MEMORY))) as nodes, \
            client(nodes[0], "plc") as plc, client(nodes[1], "panel") as panel:
        topics = [f"plant/{n}" for n in range(48)]
        for topic in topics:
            plc.publish(topic, b"state", 1, retain=True)
        subscribed(nodes[2], "historian", "plant/#", 1)
        to_publish, to_subscribe = iter(topics), iter(topics)
        yield "three nodes: PUBACK of a stored message", MS, median_ms(lambda: plc.publish(next(to_publish), b"1", 1), len(topics), 0.02)
        yield "three nodes: SUBSCRIBE to the first retained message", MS, \
            median_ms(lambda: (panel.subscribe(next(to_subscribe), 1), panel.message()), len(topics), 0.02)


def tail_of(title: str, nodes: list[Any], syncs: SyncTimer) -> Figures:
    syncs.reset()
    result = load(together(nodes), paced(TAIL_RATE, 1, "tail", TAIL_SECONDS))
    yield f"{title}: PUBACK p99", TAIL_MS, milliseconds(result, "ack_us")[1]
    yield f"{title}: delivery p99", TAIL_MS, milliseconds(result, "latency_us")[1]
    yield f"{title}: the longest sync meanwhile", UNJUDGED_MS, syncs.longest_ms()


def tails(folder: Path, build: Build) -> Figures:
    syncs = SyncTimer()
    with syncs.attach(running(build.broker, Broker(disk=folder))) as broker:
        yield from tail_of("one node on disk", [broker], syncs)
    with Cluster(3, "durable.shards = 16", make=lambda _, text: syncs.attach(running(build.broker, Node(text, disk=folder)))) as nodes:
        yield from tail_of("three nodes on disk", nodes, syncs)


def counts_per_message(build: Build) -> Figures:
    for title, instructions, system_calls in counted.measure(build.broker, IN_MEMORY, ROOT / "build/profiles" / build.name):
        yield f"instructions: {title}", INSTRUCTIONS, instructions
        yield f"system calls: {title}", SYSTEM_CALLS, system_calls


def cpu_per_message(build: Build) -> Figures:
    for what, options in ("QoS 0", ["-q", "0"]), ("QoS 1", ["-q", "1"]), ("QoS 1, persistent sessions", ["-q", "1", *KEPT]):
        with running(build.broker, Broker(disk=IN_MEMORY)) as broker:
            result = load(together([broker]), ["scenario", "p2p", "--pubs", "100", "--subs", "100", "-s", "256", "--window", "16",
                                               "-R", "2000", "--duration", "2", "--warmup", "0.5", *options])
        if not result["measured_received"]:
            raise RunFailed("nothing was received")
        yield f"CPU: 100→100 {what}", CPU, result["broker_cpu_s"] * 1e6 / result["measured_received"]


def cpu_of_sessions(build: Build) -> Figures:
    for filters in (1, 100, 5000):
        with running(build.broker, Broker(disk=IN_MEMORY)) as broker:
            live, at_return = session_cost.measure(broker, filters)
        yield f"CPU: a session with {filters:,} filters, live", CPU, live
        yield f"CPU: a session with {filters:,} filters, at its return", CPU, at_return


def memory_per_connection(build: Build) -> Figures:
    with running(build.broker, Broker(disk=IN_MEMORY)) as broker:
        time.sleep(3)    # as in bench.py: what the first periodic jobs allocate is no cost of a connection
        result = load(together([broker]), ["sub", "-c", str(CONNECTIONS), "-t", "memory/%i", "-q", "1", "-V", "4", "-R", "3000", "--duration", "3"])
    growth = result["points"]["measure_end"]["broker_anon_bytes"] - result["points"]["before"]["broker_anon_bytes"]
    yield "memory: a connection with one subscription", MEMORY, growth / CONNECTIONS


def flash_writes(folder: Path, build: Build) -> Figures:
    """Each case has a device of its own, so four can run at once."""
    cases = [flash.CASES[f"flash-{name}"] for name in FLASH_CASES]
    certificates()    # or each thread would make a CA of its own
    with ThreadPoolExecutor(4) as threads:
        written = threads.map(lambda case: flash.measure(case, build.broker, build.gateway, folder, FLASH_SECONDS), cases)
        for case, (each, _) in zip(cases, written):
            yield f"flash: {case.what}", WRITTEN, each


def exceeds(high: list[float], low: list[float], unit: Unit) -> bool:
    """Rounds that overlap are noise, however far apart their medians are."""
    return min(high) > max(low) and median(high) > max(median(low) * unit.factor, median(low) + unit.amount)


def verdict(this: list[float], previous: list[float], unit: Unit) -> str:
    if exceeds(this, previous, unit):
        return "WORSE"
    return "better" if exceeds(previous, this, unit) else ""


def cell(values: list[float]) -> str:
    digits = 2 if median(values) < 100 else 0
    spread = f" [{min(values):.{digits}f}–{max(values):.{digits}f}]" if len(values) > 1 else ""
    return f"{median(values):.{digits}f}{spread}"


def compare(group: Callable[[Build], Figures], builds: tuple[Build, Build], rounds: int, is_concurrent: bool) -> bool:
    """Prints the group's rows. The builds take turns in going first. True: none is worse."""
    rows: dict[tuple[str, Unit], tuple[list[float], list[float]]] = defaultdict(lambda: ([], []))
    for number in range(rounds):
        sides = number % 2, 1 - number % 2
        runs: list[Iterable[tuple[str, Unit, float]]] = [group(builds[side]) for side in sides]
        if is_concurrent:
            with ThreadPoolExecutor(2) as threads:
                runs = list(threads.map(list, runs))
        for side, figures in zip(sides, runs):
            for title, unit, value in figures:
                rows[title, unit][side].append(value)
    for (title, unit), (this, previous) in rows.items():
        print_row(title, unit.name, cell(this), cell(previous), verdict(this, previous, unit))
    return not any(exceeds(this, previous, unit) for (_, unit), (this, previous) in rows.items())


def print_row(*cells: str, fill: str = " ") -> None:
    print("| " + " | ".join(text.ljust(width, fill) for text, width in zip(cells, (58, 6, 22, 22, 6))) + " |", flush=True)


def program(path: str) -> str:
    if not os.path.isfile(path) or not os.access(path, os.X_OK):
        raise argparse.ArgumentTypeError(f"{path} is not a program")
    return os.path.abspath(path)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--this", type=program, default=str(ROOT / "build/release/mainspring"), help="this build [build/release/mainspring]")
    parser.add_argument("--previous", type=program, required=True, help="the release build of an earlier release")
    parser.add_argument("--this-edge", type=program, help="this static file [the release builds act as gateways]")
    parser.add_argument("--previous-edge", type=program, help="the earlier static file")
    parser.add_argument("--group", action="append", choices=["local", "cluster", "tail", "cpu", "sessions", "counts", "memory", "flash"],
                        help="only this group; repeatable")
    parser.add_argument("--rounds", type=int, choices=range(1, 100), default=3, metavar="N", help="of all groups but counts and flash [3]")
    parser.add_argument("--disk", type=Path, default=ROOT / "build", metavar="DIR", help="where the tail and flash rows keep their data [build]")
    args = parser.parse_args()
    if bool(args.this_edge) != bool(args.previous_edge):
        parser.error("give both --this-edge and --previous-edge, or neither")
    return args


def main() -> int:
    args = parse_arguments()
    os.environ["MAINSPRING_BIN"] = args.this
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))    # so that brokers are stopped
    builds = Build("this", args.this, args.this_edge or args.this), Build("previous", args.previous, args.previous_edge or args.previous)
    groups: dict[str, Callable[[Build], Figures]] = {
        "local": local_response, "cluster": three_nodes, "tail": partial(tails, args.disk.resolve()), "cpu": cpu_per_message,
        "sessions": cpu_of_sessions, "counts": counts_per_message, "memory": memory_per_connection,
        "flash": partial(flash_writes, args.disk.resolve())}
    began, is_fine = time.monotonic(), True
    print_row("", "", "this build", "previous", "")
    print_row(*[""] * 5, fill="-")
    for name in args.group or groups:
        if name == "flash" and not args.group and os.geteuid() != 0:
            print("not run: flash needs root")
            continue
        try:
            is_fine &= compare(groups[name], builds, 1 if name in ("counts", "flash") else args.rounds, name == "counts")
        except (RunFailed, AssertionError, Closed, Silence, OSError) as e:
            print(f"invalid: {name}: {e!r}")
            is_fine = False
    print(f"\nMedians [lowest–highest]; {time.monotonic() - began:.0f} s in all; load average {os.getloadavg()[0]:.1f}.")
    return 0 if is_fine else 1


if __name__ == "__main__":
    sys.exit(main())
