"""The rows "devices-..." of bench.py: 500 Modbus devices and 6,250 OPC UA tags into a durable federation link, 50 writes, failovers, and a broker without devices.

CPU and memory are those of the edge broker and its driver together. Every register changes at every read, so every reading is published.
"""
import json
import os
import random
import selectors
import socket
import statistics
import struct
import sys
import tempfile
import threading
import time
from pathlib import Path
from typing import Any

from brokers import DurableMainspring, Mainspring, RunFailed
from rows.cluster import beside_the_disk
from table import Line, Options

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from support.faults.partition import SplittableCluster  # noqa: E402
from support.mqtt.mqtt_raw import Client, Silence, publish  # noqa: E402
from support.nodes.cluster import Node  # noqa: E402
from support.nodes.devices import USERS, command  # noqa: E402
from support.nodes.federation_peers import accepting, linking  # noqa: E402
from support.opcua.plc import Plc, has_driver  # noqa: E402
from support.servers.authority import Authority  # noqa: E402
from support.waiting import eventually  # noqa: E402

TAGS_EACH, WRITES = 30, 50
CORE_PERCENT_MAX, MEMORY_MB_MAX, WRITE_MS_MAX = 15, 40, 50
OPCUA_PERIOD_MS, OPCUA_PERCENT_MAX = 500, 10
FAILOVER_S_MAX = 10
GATEWAY = "durable.small_footprint = true\n"    # as with a nanomq.conf


class Devices:
    """Modbus TCP servers on one thread. A read gets the number of reads of its connection in every register, and a write its echo."""

    def __init__(self, count: int) -> None:
        self.listeners = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
        self.ports = [listener.getsockname()[1] for listener in self.listeners]
        self._selector = selectors.DefaultSelector()
        self._is_running = True
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> "Devices":
        for listener in self.listeners:
            self._selector.register(listener, selectors.EVENT_READ)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_running = False
        self._thread.join()
        for key in list(self._selector.get_map().values()):
            connection: Any = key.fileobj
            connection.close()
        self._selector.close()

    def _run(self) -> None:
        while self._is_running:
            for key, _ in self._selector.select(0.1):
                connection: Any = key.fileobj
                if key.data is None:
                    self._selector.register(connection.accept()[0], selectors.EVENT_READ, [0])
                    continue
                try:
                    self._answer(connection, key.data)
                except (OSError, struct.error):
                    self._selector.unregister(connection)
                    connection.close()

    @staticmethod
    def _answer(connection: socket.socket, reads: list[int]) -> None:
        request = connection.recv(12, socket.MSG_WAITALL)
        transaction, _, _, unit, function, _, count = struct.unpack(">3H2B2H", request)
        if function != 3:
            connection.sendall(request)
            return
        reads[0] += 1
        connection.sendall(struct.pack(">3H3B", transaction, 0, 3 + 2 * count, unit, 3, 2 * count) + struct.pack(">H", reads[0] % 65536) * count)


def children(pid: int) -> list[int]:
    return [int(child) for file in Path(f"/proc/{pid}/task").glob("*/children") for child in file.read_text().split()]


def cpu_seconds(pids: list[int]) -> float:
    ticks = sum(int(n) for pid in pids for n in Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13])
    return ticks / os.sysconf("SC_CLK_TCK")


def memory_mb(pids: list[int]) -> float:
    """PSS, because the processes share the program's pages."""
    lines = [line for pid in pids for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()]
    return sum(int(line.split()[1]) for line in lines if line.startswith("Pss:")) * 1024 / 1e6


def receive_cycles(subscriber: Any, messages: int) -> int:
    """Returns how many of them have a gap."""
    gaps = 0
    for _ in range(messages):
        readings = json.loads(subscriber.message().payload)["readings"]
        if len(readings) != TAGS_EACH or readings[0]["quality"] != "good":
            raise RunFailed(f"a cycle has {len(readings)} readings, the first {readings[0]}")
        gaps += "gap" in readings[0]
    return gaps


def row_modbus(options: Options) -> list[Line]:
    count, seconds = options.of(500, 20), options.duration_s(60, 3)
    folder = Path(tempfile.mkdtemp(dir=options.certs))
    authority = Authority(folder, "sites")
    (folder / "tags.csv").write_text("name,address\n" + "".join(f"tag{n},{n}\n" for n in range(TAGS_EACH)))
    with Devices(count) as devices, DurableMainspring(None, "tcp", accepting(authority)) as cloud, Client(cloud.port, 5, timeout=60) as subscriber:
        subscriber.connect("bench", keepalive=0)
        subscriber.subscribe("plant/north/+/data", qos=1)
        listeners = dict(line.split() for line in (cloud.folder / "data/listeners").read_text().splitlines())
        conf = linking(authority, "north", listeners["ssl:sites"], 'up = [{ topic = "plant/north/#" }]') + "".join(
            f'devices.d{n} {{ driver = modbus, topic = "plant/north/d{n}", tcp = "127.0.0.1:{port}", batch = true, tags_file = "{folder}/tags.csv" }}\n'
            for n, port in enumerate(devices.ports))
        with DurableMainspring(None, "tcp", GATEWAY + conf) as edge:
            receive_cycles(subscriber, 3 * count)
            pids = [edge.process.pid, *children(edge.process.pid)]
            before = cpu_seconds(pids)
            gaps = receive_cycles(subscriber, seconds * count)
            percent, memory = 100 * (cpu_seconds(pids) - before) / seconds, memory_mb(pids)
    work = f"{count} Modbus devices, {count * TAGS_EACH:,} tags a second"
    return [Line(f"{work}: CPU", f"{percent:.1f} % of a core", f"{CORE_PERCENT_MAX} %", percent <= CORE_PERCENT_MAX),
            Line(f"{work}: memory", f"{memory:.1f} MB", f"{MEMORY_MB_MAX} MB", memory <= MEMORY_MB_MAX),
            Line(f"{work}: cycles with a gap", str(gaps), "0", gaps == 0)]


def receive_until(subscriber: Any, last: dict[str, int], tags: int, count: int) -> None:
    """Until every tag has reached this count."""
    while len(last) < tags or min(last.values()) < count:
        for reading in json.loads(subscriber.message().payload)["readings"]:
            tag, value = reading["tag"], reading["value"]
            if reading.get("repeat"):
                continue
            if value is None or (tag in last and (value != last[tag] + 1 or reading.get("gap"))):
                raise RunFailed(f"{reading} follows {last.get(tag)}")
            last[tag] = value


def measure_opcua(plc: Any, names: list[str], edge_pid: int, subscriber: Any, cycles: int) -> list[Line]:
    last: dict[str, int] = {}
    receive_until(subscriber, last, len(names), 0)
    plc.startCounting("bench", names, OPCUA_PERIOD_MS)
    receive_until(subscriber, last, len(names), 2)
    pids = [edge_pid, *children(edge_pid)]
    began, cpu_before = time.monotonic(), cpu_seconds(pids)
    receive_until(subscriber, last, len(names), 2 + cycles)
    seconds = time.monotonic() - began
    # For the nominal rate, so that a server that falls behind does not flatter the figure.
    percent, memory = 100 * (cpu_seconds(pids) - cpu_before) / (cycles * OPCUA_PERIOD_MS / 1000), memory_mb(pids)
    work = f"{len(names):,} OPC UA tags, twice a second"
    return [Line(f"{work}: readings a second", f"{len(names) * cycles / seconds:,.0f}"),
            Line(f"{work}: CPU", f"{percent:.1f} % of a core", f"{OPCUA_PERCENT_MAX} %", percent <= OPCUA_PERCENT_MAX),
            Line(f"{work}: memory", f"{memory:.1f} MB", f"{MEMORY_MB_MAX} MB", memory <= MEMORY_MB_MAX)]


def row_opcua(options: Options) -> list[Line]:
    """node-opcua changes every tag twice a second, and a subscriber beyond the link checks that no value is missing."""
    if not has_driver(Mainspring.binary):
        raise RunFailed("OPC UA is not in this build")
    names = [f"Block{i // 250}.v{i}" for i in range(options.of(6250, 250))]
    with Plc() as plc:
        plc.addMany(names, "UInt32", 0)
        authority = Authority(plc.folder, "sites")
        device = plc.device("press", "plant/north/press", {name.partition(".")[2]: name for name in names}, f"period = {OPCUA_PERIOD_MS}ms, batch = true")
        with DurableMainspring(None, "tcp", accepting(authority)) as cloud, Client(cloud.port, 5, timeout=60) as subscriber:
            subscriber.connect("bench", keepalive=0)
            subscriber.subscribe("plant/north/press/data", qos=1)
            listeners = dict(line.split() for line in (cloud.folder / "data/listeners").read_text().splitlines())
            link = linking(authority, "north", listeners["ssl:sites"], 'up = [{ topic = "plant/north/#" }]')
            with DurableMainspring(None, "tcp", GATEWAY + link + device) as edge:
                try:
                    return measure_opcua(plc, names, edge.process.pid, subscriber, options.duration_s(30, 3) * 1000 // OPCUA_PERIOD_MS)
                except Silence as error:
                    raise RunFailed("the readings have stopped") from error


def row_write(options: Options) -> list[Line]:
    tags = "".join(f"tags.t{n} {{ address = {n}, writable = true }}\n" for n in range(WRITES))
    times = []
    with Devices(1) as devices, DurableMainspring(None, "tcp", GATEWAY + USERS + f"""
            devices.d {{ driver = modbus, topic = d, tcp = "127.0.0.1:{devices.ports[0]}", writers = [scada]\n{tags} }}""") as broker, \
            Client(broker.port, 5, timeout=60) as scada:
        scada.connect("scada", keepalive=0, username="scada", password="pw")
        scada.subscribe("d/cmd_resp", qos=0)
        for turn in range(options.of(50, 3)):
            packets = [publish("d/cmd", command(f"{turn}-{n}", f"t{n}", n), 0, version=5) for n in range(WRITES)]
            began = time.monotonic()
            scada.send_bytes(*packets)
            results = {json.loads(scada.message().payload)["result"] for _ in packets}
            times.append(1000 * (time.monotonic() - began))
            if results != {"ok"}:
                raise RunFailed(f"the results are {results}")
    median = statistics.median(times)
    return [Line(f"{WRITES} commands at once, until the last answer", f"{median:.1f} ms", f"{WRITE_MS_MAX} ms", median <= WRITE_MS_MAX)]


def time_failover(cluster: SplittableCluster, fault: str) -> float:
    """Seconds from the fault of the owner until a subscriber on another node has the next owner's first reading."""
    owner = eventually(lambda: [node for node in cluster.nodes if children(node.pid)])[0]
    begin, end = {"dies": (owner.kill9, lambda: cluster.start(owner)),
                  "hangs": (owner.stand_still, owner.go_on),
                  "is cut off": (lambda: cluster.isolate(owner), cluster.heal),
                  "is stopped": (owner.process.terminate, lambda: (owner.stop(), cluster.start(owner)))}[fault]
    with Client(cluster.nodes[cluster.nodes.index(owner) - 1].port(), 5, timeout=60) as subscriber:
        subscriber.connect("bench", keepalive=0)
        subscriber.subscribe("d/count", qos=1)
        for _ in range(random.randrange(20, 30)):    # so that the fault comes at any time between two renewals
            subscriber.message()
        began = time.monotonic()
        begin()
        while (reading := json.loads(subscriber.message().payload))["value"] != 1:    # the first read of a connection
            pass
        seconds = time.monotonic() - began
    end()
    if not reading.get("gap"):
        raise RunFailed(f"the first reading of the next owner has no gap: {reading}")
    eventually(lambda: sum(bool(children(node.pid)) for node in cluster.nodes) == 1)
    return seconds


def row_failover(options: Options) -> list[Line]:
    os.environ["MAINSPRING_BIN"] = Mainspring.binary
    lines, rounds = [], options.of(15, 1)
    disk: Any = options.disk
    with Devices(1) as devices:
        device = f'devices.d {{ driver = modbus, topic = d, tcp = "127.0.0.1:{devices.ports[0]}", period = 100ms, tags.count.address = 0 }}'
        with SplittableCluster(3, GATEWAY + device, lambda conf: Node(conf, disk=disk.folder)) as cluster:
            for fault in ("dies", "hangs", "is cut off", "is stopped"):
                times = [time_failover(cluster, fault) for _ in range(rounds)]
                lines.append(Line(f"the owner {fault}, until another node's reading: median, longest of {rounds}",
                                  f"{statistics.median(times):.1f}, {max(times):.1f} s", f"{FAILOVER_S_MAX} s", max(times) <= FAILOVER_S_MAX))
    return lines


def row_none(_: Options) -> list[Line]:
    """With --baseline, the threads and the memory stand beside those of an earlier release."""
    with DurableMainspring(None, "tcp") as broker:
        time.sleep(2)
        pid = broker.process.pid
        names = [task.read_text().strip() for task in Path(f"/proc/{pid}/task").glob("*/comm")]
        added = len(children(pid)) + sum(name.startswith("device") for name in names)
        return [Line("no devices: processes and threads for them", str(added), "0", added == 0),
                Line("no devices: the idle broker", f"{len(names)} threads, {memory_mb([pid]):.1f} MB")]


RUNS = {"devices-modbus": row_modbus, "devices-opcua": row_opcua, "devices-write": row_write, "devices-failover": beside_the_disk(row_failover),
        "devices-none": row_none}
