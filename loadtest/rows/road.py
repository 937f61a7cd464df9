"""Readings from gateways through three nodes into the lake and Event Hubs: the rows "road-..." of bench.py. METHODS.md has the method."""
import os
import random
import re
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from brokers import ROOT, Mainspring, RunFailed
from rows.bench_lake import EDGE_PROGRAM, status_mib
from table import Line, Options

sys.path.append(str(ROOT / "tests"))

from support.azure.cloud import Cloud  # noqa: E402
from support.azure.deployment import AZURE, Deployment, enrol  # noqa: E402
from support.faults.wan import Wan  # noqa: E402
from support.mqtt.mqtt_raw import PUBACK, publish  # noqa: E402
from support.nodes.api import Api  # noqa: E402
from support.nodes.cluster import Cluster, Node  # noqa: E402
from support.nodes.edge import mqtt  # noqa: E402
from support.nodes.link_certificate import link_certificate  # noqa: E402
from support.nodes.plant_and_cloud import Site  # noqa: E402
from support.nodes.ports import free_port  # noqa: E402
from support.waiting import eventually  # noqa: E402

NODES = 3
DEVICES = 56    # each is polled once a second, which gives the rate of plant M
TAGS = {"spindle_speed": "rpm", "motor_current": "A", "bearing_temp": "degC", "oil_temp": "degC", "inlet_pressure": "bar",
        "outlet_pressure": "bar", "coolant_flow": "l/min", "torque": "Nm", "power": "kW", "position": "mm"}
UNACKNOWLEDGED_MAX = 2000
FILE_SECONDS = 2
PATIENCE_S = 600
ACTIONS = ("azure_data_lake:messages", "azure_data_lake:measurements", "azure_event_hub_producer:measurements")
CHART = "durable.shards = 16\ndurable.replicas = 3\n"
# By the names of the threads. The other threads send the queues.
STAGES = {"link and rules": "worker", "replication": "consensus|links", "storage": "storage|state|rocksdb|checkpoint"}
SENDING = "files and events"
WRITERS = {"log": "storage", "tables": "checkpoint|rocksdb"}
REST_S = 2    # a Raft group writes a checkpoint after one second without entries
REST_BYTES = 500_000    # idle nodes write less than this to their tables in that time


@dataclass
class Driver:
    """Publishes at one gateway what its device drivers would, and keeps the site's ledger."""
    site: str
    client: Any
    polls: int = 0
    acknowledged: int = 0
    checksum: int = 0
    last_ms: dict[int, int] = field(default_factory=dict)
    noise: random.Random = field(default_factory=partial(random.Random, 1))

    def poll(self) -> None:
        device, packets = self.polls % DEVICES, []
        ts = self.last_ms[device] = max(time.time_ns() // 10**6, self.last_ms.get(device, 0) + 1)
        path = f"renata/{self.site}/hall{device % 3 + 1}/line{device % 12 + 1}/s7/plc{device}"
        for number, (tag, unit) in enumerate(TAGS.items()):
            hundredths = 10000 * number + 100 * device + self.noise.getrandbits(9)
            self.checksum += hundredths * (ts % 1000 + 1)
            reading = f'{{"value":{hundredths / 100},"unit":"{unit}","ts":{ts},"received":{ts + 2},"quality":"good"}}'
            packets.append(publish(f"{path}/{tag}", reading, 1, self.client.next_id()))
        self.client.send_bytes(b"".join(packets))
        self.polls += 1
        self.await_acknowledgements(UNACKNOWLEDGED_MAX)

    def await_acknowledgements(self, but: int = 0) -> None:
        while self.acknowledged + but < self.polls * len(TAGS):
            self.client.wait_for(PUBACK)
            self.acknowledged += 1


@dataclass
class Road:
    azure: Any
    wan: Any
    nodes: list[Any]
    api: Any
    gateways: list[Any]
    drivers: list[Driver]

    def readings(self) -> int:
        return sum(driver.acknowledged for driver in self.drivers)

    def feed(self, polls: int, seconds: float) -> None:
        """The sites take turns, evenly over that time."""
        began = time.monotonic()
        for number in range(polls):
            time.sleep(max(0, began + seconds * number / polls - time.monotonic()))
            self.drivers[number % len(self.drivers)].poll()
        for driver in self.drivers:
            driver.await_acknowledgements()

    def await_delivery(self) -> None:
        def has_sent_all(action: str) -> bool:
            metrics = self.api.get(f"/actions/{action}/metrics").json["metrics"]
            return bool(metrics["matched"] >= self.readings() and metrics["success"] + metrics["dropped"] >= self.readings())

        for action in ACTIONS:
            try:
                eventually(partial(has_sent_all, action), PATIENCE_S, pause=0.25)
            except AssertionError:
                raise RunFailed(f"{action} has not sent {self.readings():,} readings") from None

    def written(self, writer: str) -> int:
        return sum(int(io.partition("wchar:")[2].split()[0]) for node in self.nodes for name, io in thread_files(node.pid, "io")
                   if re.match(WRITERS[writer], name))

    def await_checkpoints(self) -> None:
        for _ in range(PATIENCE_S // REST_S):
            before = self.written("tables")
            time.sleep(REST_S)
            if self.written("tables") - before < REST_BYTES:
                return
        raise RunFailed("the nodes go on writing checkpoints without input")

    def usage(self) -> Counter[str]:
        """Nanoseconds of CPU time and bytes so far, summed over the nodes."""
        used = Counter(gateways=sum(ns for gateway in self.gateways for _, ns in thread_times(gateway.pid)),
                       log=self.written("log"), tables=self.written("tables"),
                       replicated=sum(node.get("cluster.links.bytes.sent", 0) for node in self.api.get("/metrics").json))
        for name, ns in (thread for node in self.nodes for thread in thread_times(node.pid)):
            used[next((stage for stage, names in STAGES.items() if re.match(names, name)), SENDING)] += ns
            used["cloud"] += ns
        return used


def thread_files(pid: int, file: str) -> Iterator[tuple[str, str]]:
    for task in Path(f"/proc/{pid}/task").iterdir():
        with suppress(OSError):    # the thread has ended
            yield (task / "comm").read_text(), (task / file).read_text()


def thread_times(pid: int) -> Iterator[tuple[str, int]]:
    return ((name, int(text.split()[0])) for name, text in thread_files(pid, "schedstat"))


def deployment_of(program: Path) -> Path:
    """An earlier release runs with its own settings. ./dev unpacks its source into COMMIT, beside the program mainspring-COMMIT."""
    own = program.with_name(program.name.removeprefix("mainspring-")) / AZURE.relative_to(ROOT)
    return Path(own if own.is_dir() else AZURE)


@contextmanager
def running_road(o: Options, sites: int, stopped_nodes: int) -> Iterator[Road]:
    os.environ["MAINSPRING_BIN"] = Mainspring.binary
    os.environ.setdefault("MAINSPRING_BUILD", str(ROOT / "build/release"))    # a baseline has no simulators
    with Cloud() as cloud, cloud.inside(), ExitStack() as stack:
        azure = Deployment(cloud, folder=deployment_of(Path(Mainspring.binary)), lakeFileSeconds=FILE_SECONDS)
        ports = [free_port() for _ in range(NODES)]
        wan = stack.enter_context(Wan(ports))

        def make_node(number: int, text: str) -> Any:
            return Node("\n".join([text, azure.settings(wan.port, ports[number]), *Mainspring.more_settings]), listeners=(), disk=getattr(o.disk, "folder"))

        nodes = stack.enter_context(Cluster(NODES, CHART + link_certificate(cloud.folder, ["127.0.0.1"]), make=make_node, timeout_scale=1))
        for node in nodes[NODES - stopped_nodes:]:
            node.stop()
        road = Road(azure, wan, nodes[:NODES - stopped_nodes], Api(nodes[0]).login(), [], [])
        for name in (f"site{number:02}" for number in range(sites)):
            gateway = Site("federation.links.cloud.reconnect_max = 1s", program=None if o.is_baseline else EDGE_PROGRAM, disk="/dev/shm")
            road.gateways.append(stack.enter_context(enrol(nodes[0], gateway, name)))
            road.drivers.append(Driver(name, stack.enter_context(mqtt(gateway.device_port, "driver", version=4))))
        road.feed(max(sites, DEVICES), 1)    # every connection is open before the measurement
        road.await_delivery()
        yield road


def measure(road: Road, work: Callable[[], None]) -> tuple[Counter[str], float]:
    """The usage with the checkpoints that follow, and the seconds until every action has sent everything."""
    before, began = road.usage(), time.monotonic()
    work()
    road.await_delivery()
    seconds = time.monotonic() - began
    road.await_checkpoints()
    return road.usage() - before, seconds


def cost_lines(what: str, used: Counter[str], readings: int) -> list[Line]:
    def us(stage: str) -> str:
        return f"{used[stage] / readings / 1000:.1f}"

    stages = [*STAGES, SENDING]
    return [Line(f"{what}: CPU per reading, all nodes / gateway", f"{us('cloud')} / {us('gateways')} us", cost=used["cloud"]),
            Line(f"the same: {' / '.join(stages)}", " / ".join(map(us, stages)) + " us"),
            Line("the same: bytes between the nodes / to the logs / to checkpoints and table files",
                 " / ".join(f"{used[kind] / readings:,.0f}" for kind in ("replicated", *WRITERS)) + " B")]


def check_ledgers(road: Road) -> None:
    """Each table has every acknowledged reading once, with its value and time. Event Hubs has as many events."""
    expected = [(driver.site, driver.acknowledged, driver.acknowledged, driver.checksum) for driver in road.drivers]
    for table, value, ts in (("measurements", "value", "epoch_ms(ts)"),
                             ("messages", "CAST(decode(payload)->>'value' AS DOUBLE)", "CAST(decode(payload)->>'ts' AS BIGINT)")):
        rows = road.azure.lake.readers.duckdb(f"""
            SELECT site, count(*) AS stored, count(DISTINCT (topic, {ts})) AS different, sum(round({value} * 100) * ({ts} % 1000 + 1)) AS checksum
            FROM read_parquet({road.azure.lake.download("plant", f"{table}/")}) GROUP BY site ORDER BY site""")
        if (found := [tuple(row.values()) for row in rows]) != expected:
            raise RunFailed(f"the table {table} differs from the ledgers: {sorted(set(found) ^ set(expected))[:4]}")
    if (events := road.azure.hubs.front.stored("measurements")) < road.readings():
        raise RunFailed(f"Event Hubs has {events:,} of {road.readings():,} readings")


def whole_road(sites: int, plants: int, o: Options, stopped_nodes: int = 0) -> list[Line]:
    """The sites together send as much as so many plants."""
    seconds, backlog = o.duration_s(20, 4), o.of(112_000, 28_000)
    rate = plants * DEVICES * len(TAGS)
    with running_road(o, sites, stopped_nodes) as road:
        live, _ = measure(road, partial(road.feed, plants * DEVICES * seconds, seconds))
        road.wan.cut()
        road.feed(backlog // len(TAGS), 0)
        drained, catch_up_s = measure(road, road.wan.restore)
        peaks = [status_mib(node.pid, "VmHWM:") for node in road.nodes]
        check_ledgers(road)
    return [*cost_lines(f"{sites} site{'s' * (sites > 1)}, {rate:,} readings/s", live, rate * seconds),
            *cost_lines(f"a backlog of {backlog:,}", drained, backlog),
            Line("the same: from the line's return until all is in the lake", f"{catch_up_s:.1f} s"),
            Line("peak memory of each node", " / ".join(f"{mib:.0f}" for mib in peaks) + " MiB")]


RUNS = {"road-one": partial(whole_road, 1, 1), "road-ten": partial(whole_road, 10, 10), "road-fifty": partial(whole_road, 50, 10),
        "road-large-site": partial(whole_road, 1, 10), "road-two-nodes": partial(whole_road, 10, 10, stopped_nodes=1)}
