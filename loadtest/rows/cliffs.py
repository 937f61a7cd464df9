"""Jobs that must not cost more beside data that they do not touch: the rows "cliffs-..." of bench.py.

Each row grows its data through three sizes, the `admin` rows through two, and repeats its jobs at each. docs/internals/thresholds.md lists the sizes at which
the broker changes its method.
"""
import json
import os
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, cast
from urllib.parse import quote

from brokers import Broker, DurableMainspring, RunFailed, load
from rows.admin import Node, Operator
from rows.cluster import cluster_of, together
from rows.durable import KEPT, Disk, Plain, leave_sessions
from rows.streams import StreamNode
from rows.subscribing import ms_until_retained
from table import Line, Options

CHART_LIMIT = "memory_guard.limit = 384MB\n"    # what a pod of 512 MiB gets
AREA = "acme/site1/area1"


def limited_broker(o: Options, settings: str = "") -> Broker:
    return DurableMainspring(None, "tcp", CHART_LIMIT + settings, cast(Disk, o.disk).folder)


def cpu_us(broker: Broker) -> float:
    assert broker.process
    return sum(int(path.read_text().split()[0]) for path in Path(f"/proc/{broker.process.pid}/task").glob("*/schedstat")) / 1e3


def wait_until_idle(broker: Broker) -> None:
    """The checkpoints and compactions of earlier work must not count."""
    for _ in range(300):
        before = cpu_us(broker)
        time.sleep(1)
        if cpu_us(broker) - before < 20_000:
            return
    raise RunFailed("the broker stayed busy for five minutes without a load")


class Job:
    """The broker's CPU time for one job at each size."""

    def __init__(self, name: str, count: int) -> None:
        self.name, self.count = name, count
        self.costs_us: list[float] = []

    @contextmanager
    def measured(self, broker: Broker) -> Iterator[None]:
        wait_until_idle(broker)
        before = cpu_us(broker)
        yield
        self.costs_us.append((cpu_us(broker) - before) / self.count)

    def line(self, sizes: Sequence[int], unit: str, growth_max: float = 3) -> Line:
        return Line(f"{self.name}, with {' / '.join(f'{size:,}' for size in sizes)} {unit}: CPU",
                    " / ".join(f"{cost:,.0f}" for cost in self.costs_us) + " µs",
                    f"third ≤ {growth_max} × second", self.costs_us[2] <= growth_max * self.costs_us[1])


def increments(sizes: Sequence[int]) -> list[int]:
    return [size - before for before, size in zip([0, *sizes], sizes)]


def publish(broker: Broker, topic: str, count: int, size: int, *more: str) -> None:
    result = load(broker, ["pub", "-c", "10", "-t", topic, "-q", "1", "-s", str(size), "--window", "200", "-R", "5000", "-L", str(count),
                           "--duration", "1000", "--drain", "150", *more], 1200)
    if result["counters"]["acked"] < count:
        raise RunFailed(f"{result['counters']['acked']} of {count} messages were acknowledged in time")


def durable_clients(broker: Broker, name: str, count: int, topic_filter: str, messages: int = 0) -> None:
    """The clients subscribe, receive so many messages in all, and leave their sessions."""
    until = ["-L", str(messages), "--duration", "100", "--drain", "100"] if messages else ["--duration", "0.1"]
    result = load(broker, ["sub", "-c", str(count), "-t", topic_filter, "-q", "1", "--prefix", name, "-R", "5000", *until, *KEPT], 240)
    if result["counters"]["received"] < messages:
        raise RunFailed(f"{result['counters']['received']} of {messages} messages came")


def retained_packet(topic: str, expiry_s: int) -> bytes:
    body = len(topic).to_bytes(2, "big") + topic.encode() + b"\x00\x01\x05\x02" + expiry_s.to_bytes(4, "big") + b"low"
    assert len(body) < 128
    return bytes([0x33, len(body)]) + body


def retain(client: Plain, topics: Sequence[str], expiry_s: int) -> None:
    client.socket.sendall(b"".join(retained_packet(topic, expiry_s) for topic in topics))
    for _ in topics:
        kind, size = client.input.read(2)
        if kind != 0x40 or client.input.read(size)[2:3] >= b"\x80":
            raise RunFailed("a retained message was refused")


def expire_retained(broker: Broker) -> None:
    with Plain(broker.port) as client:
        client.connect("alarm")
        retain(client, [f"{AREA}/line1/m1/alarm/oil"], 1)
    time.sleep(3)


def retained(o: Options) -> list[Line]:
    """The cache ends between the first two sizes."""
    sizes, portion = (130_000, 200_000, o.of(1_600_000, 300_000)), 200_000
    job = Job("a client subscribes with + to one retained message", 50)
    small_branches = Job("the same over 2,000 machines with 1 / 2 / 3 other messages each", 20)
    durable = Job("a durable subscription gets one of all retained messages", 0)
    expired = Job("three seconds in which one retained message expires", 1)
    with limited_broker(o) as broker:
        publish(broker, f"{AREA}/line%i/m%i/cmd/speed", 10, 16, "-r", "--window", "1")
        publish(broker, "acme/site1/area2/line1/z/cmd/speed", 1, 16, "-r", "-c", "1")
        for step, count in enumerate(increments(sizes)):
            publish(broker, f"acme/site1/area2/line1/m%m/data/tag{step}", 2000, 1000, "-r", "-c", "1")
            for first in range(0, count, portion):
                publish(broker, f"{AREA}/line%i/m%m/data/tag{step}-{first}", min(portion, count - first), 1000, "-r", "-m", "x" * 1000)
            with job.measured(broker):
                ms_until_retained(broker, [f"{AREA}/+/m{1 + i % 10}/cmd/#" for i in range(job.count)], 1)
            with small_branches.measured(broker):
                ms_until_retained(broker, ["acme/site1/area2/line1/+/cmd/#"] * small_branches.count, 1)
            with expired.measured(broker):
                expire_retained(broker)
            durable.count = sizes[step]
            with durable.measured(broker):
                result = load(broker, ["sub", "-c", "1", "-t", f"{AREA}/+/+/data/#", "-q", "1", "-L", str(durable.count), "--duration", "600",
                                       "-V", "5", "-C", "false", "-x", "1"], 660)
            if result["counters"]["received"] < durable.count:
                raise RunFailed(f"{result['counters']['received']} of {durable.count} retained messages came")
    unit = "retained messages of 1 kB"
    return [job.line(sizes, unit), small_branches.line(sizes, unit), durable.line(sizes, unit, 1.5), expired.line(sizes, unit)]


def sweep(o: Options) -> list[Line]:
    """The list of expiring topics is full between the first two sizes."""
    sizes, batch = (12_000, 20_000, 200_000), 25
    job = Job("three seconds in which one retained message expires", 1)
    with limited_broker(o, "retainer.backend.ram_copies = false") as broker, Plain(broker.port) as client:
        client.connect("plant")
        for step, count in enumerate(increments(sizes)):
            for machine in range(count // batch):
                retain(client, [f"{AREA}/line{step}/m{machine}/data/tag{i}" for i in range(batch)], 86400)
            time.sleep(10)    # the least pause between two sweeps
            with job.measured(broker):
                expire_retained(broker)
    return [job.line(sizes, "others that expire later")]


def compaction(o: Options) -> list[Line]:
    """The load outruns RocksDB's compactions on most machines."""
    count, longest_s = o.of(1_300_000, 300_000), 0.0
    with limited_broker(o) as broker, Plain(broker.port) as client, ThreadPoolExecutor() as pool:
        client.connect("sensor")
        loading = pool.submit(publish, broker, f"{AREA}/line%i/m%m/data/tag", count, 1000, "-r", "-c", "100", "--window", "32")
        while not loading.done():
            began = time.monotonic()
            retain(client, [f"acme/site1/area2/line{i}/m1/data/tag" for i in range(16)], 86400)
            longest_s = max(longest_s, time.monotonic() - began)
            time.sleep(0.1)
        loading.result()
    return [Line(f"longest wait of a light publisher while 100 clients load {count:,} retained messages of 1 kB", f"{longest_s:.1f} s",
                 "≤ 3 s", longest_s <= 3)]


def backlog(o: Options) -> list[Line]:
    """A gateway's small checkpoints reach the threshold of 64 message files, between the first two sizes, with less data."""
    sizes = (100_000, 150_000, o.of(1_300_000, 400_000))
    machines, untracked = 1000, ("-m", "x" * 1000)
    stored = Job("a message is stored for another session and delivered", 20_000)
    resumed = Job("a session with the filter of an offline one gets one message", 200)
    machine_filter, other_filter = f"{AREA}/+/m%i/data/#", "acme/site1/area2/+/m1/data/#"
    with limited_broker(o, "durable.small_footprint = true") as broker:
        durable_clients(broker, "offline", machines, machine_filter)
        durable_clients(broker, "other", 1, other_filter)
        for step, count in enumerate(increments(sizes)):
            publish(broker, f"{AREA}/line%i/m%rand_{machines}/data/tag", count, 1000)
            durable_clients(broker, f"resumed{step}", resumed.count, machine_filter)
            publish(broker, f"{AREA}/line1/m%i/data/tag", resumed.count, 1000, "-c", str(resumed.count), "--window", "1", *untracked)
            with stored.measured(broker):
                for _ in range(10):    # each message file keeps a little for the offline sessions
                    publish(broker, f"{AREA}/line%i/m{machines}/data/tag", 10, 1000)
                    publish(broker, "acme/site1/area2/line%i/m1/data/tag", stored.count // 10, 1000, *untracked)
                    durable_clients(broker, "other", 1, other_filter, stored.count // 10)
            with resumed.measured(broker):
                durable_clients(broker, f"resumed{step}", resumed.count, machine_filter, resumed.count)
    return [job.line(sizes, "messages of 1 kB for offline sessions", 1.5) for job in (stored, resumed)]


def expire_sessions(broker: Broker, count: int) -> None:
    for first in range(0, count, 5000):
        load(broker, ["conn", "-c", str(min(5000, count - first)), "-x", "1", "-R", "10000", "--duration", "0.1"], 120)


def expiry(o: Options) -> list[Line]:
    """One shard stands for sixteen that have each had so many sessions."""
    sizes = (200, 2000, 20_000)
    job = Job("a second in which one session begins and one expires", 8)
    with limited_broker(o, "durable.shards = 1") as broker:
        for count in increments(sizes):
            expire_sessions(broker, count)
            time.sleep(10)    # the store writes its rows after a pause
            with job.measured(broker):
                for _ in range(job.count):
                    expire_sessions(broker, 1)
                    time.sleep(0.9)
    return [job.line(sizes, "sessions that have expired before")]


def access_rules(o: Options) -> list[Line]:
    """Each publisher has more topics than its cache of decisions holds."""
    sizes = (15, 17, 170)
    job = Job("a publish is authorized", 50_000)
    for count in sizes:
        with tempfile.NamedTemporaryFile("w") as rules:
            rules.writelines(f'{{deny, all, publish, ["{AREA}/+/locked{i}/data/#"]}}.\n' for i in range(count - 1))
            rules.write("{allow, all}.\n")
            rules.flush()
            with limited_broker(o, f'authorization.sources = [{{ type = file, path = "{rules.name}" }}]') as broker, job.measured(broker):
                publish(broker, f"{AREA}/line%i/m%rand_320/data/tag", job.count, 100)
    return [job.line(sizes, "access rules with + in the middle")]


@contextmanager
def last_value_stream(o: Options) -> Iterator[Broker]:
    """The stream's filter spans all shards, which must tell each other of new keys."""
    with StreamNode(None, "tcp", CHART_LIMIT, cast(Disk, o.disk).folder) as broker:
        Operator(broker.api_port()).ask("create", "POST", "/streams", {
            "name": "state", "topic_filter": "acme/+/area1/+/+/data/#", "is_lastvalue": True, "key_expression": "message.topic"})
        yield broker


def replaced_values(o: Options) -> list[Line]:
    sizes = (50_000, 100_000, 1_000_000)
    job = Job("a client reads the 11 values of a last-value stream", 50)
    with last_value_stream(o) as broker:
        publish(broker, f"{AREA}/line1/m1/data/constant", 1, 100, "-c", "1", "-m", "x")
        for step, count in enumerate(increments(sizes)):
            publish(broker, f"{AREA}/line%i/m1/data/tag", count, 100, "-m", "x" * 100)
            with job.measured(broker):
                durable_clients(broker, f"reader{step}", job.count, "$stream/state@earliest", 11 * job.count)
    return [job.line(sizes, "replaced values")]


def new_keys(o: Options) -> list[Line]:
    sizes = (1000, 10_000, 100_000)
    job = Job("a client adds a key to a last-value stream", 20)
    with last_value_stream(o) as broker:
        for step, count in enumerate(increments(sizes)):
            publish(broker, f"{AREA}/line%i/m%m/data/tag{step}", count, 100)
            with job.measured(broker), Plain(broker.port) as client:
                client.connect("publisher")
                for i in range(job.count):
                    topic = f"{AREA}/line1/m{i}/data/new{step}".encode()
                    client.call(0x32, len(topic).to_bytes(2, "big") + topic + b"\x00\x01\x00value")
                    time.sleep(0.1)    # or the shards would hear of several keys together
    return [job.line(sizes, "keys")]


def shared_groups(o: Options) -> list[Line]:
    sizes = (40, 400, 4000)
    job = Job("a message is stored for an offline session", 50_000)
    for count in sizes:
        with limited_broker(o) as broker:
            durable_clients(broker, "member", count, f"$share/g%i/{AREA}/+/all/cmd/#")
            durable_clients(broker, "offline", 1, f"{AREA}/+/+/data/#")
            with job.measured(broker):
                publish(broker, f"{AREA}/line%i/m%rand_320/data/tag", job.count, 100)
    return [job.line(sizes, "shared groups on one other filter", 2)]


def restart(broker: Broker) -> None:
    """An orderly stop writes a checkpoint."""
    assert broker.process and isinstance(broker, DurableMainspring)
    broker.process.terminate()
    broker.process.wait(60)
    broker.start()


def old_generation(o: Options) -> list[Line]:
    """Each size merges one of the oldest message files. Each checkpoint in between adds a run for each machine."""
    sizes, machines = (10_000, 20_000, 200_000), 10_000
    job = Job("a session ends, and the rest of its old message file is merged", 1)
    with limited_broker(o, "durable.shards = 1") as broker:
        with Plain(broker.port) as client:
            client.connect("offline")
            for first in range(0, machines, 500):
                client.subscribe([f"{AREA}/+/m{i:08}/data/#" for i in range(first, first + 500)])
        for step in range(len(sizes)):
            with Plain(broker.port) as client:
                client.connect(f"ending{step}")
                client.subscribe([f"{AREA}/+/m{step}/cmd/#"])
            publish(broker, f"{AREA}/line%i/m00000001/data/tag", 10, 100)
            publish(broker, f"{AREA}/line%i/m{step}/cmd/tag", 8000, 1000)
            restart(broker)
        for step, count in enumerate(increments(sizes)):
            for _ in range(count // machines):
                publish(broker, f"{AREA}/line1/m%m/data/tag", machines, 100, "-c", "1")
                restart(broker)
            with job.measured(broker), Plain(broker.port) as client:
                client.connect(f"ending{step}")
                publish(broker, f"{AREA}/line%i/m00000001/data/tag", 10, 20_000)    # enough for a checkpoint after a pause
                time.sleep(3)
    return [job.line(sizes, "runs of other sessions", 2)]


def short_absence(o: Options) -> list[Line]:
    """The first store is too small for leaders to keep their log."""
    sizes = (40, 100, o.of(1000, 300))
    job = Job("the other two nodes help one that has missed 9,000 small messages", 1)
    with cluster_of(o) as cluster:
        *others, away = cluster.nodes
        target = together(others)
        durable_clients(target, "archive", 1, f"{AREA}/+/+/data/#")
        for megabytes in increments(sizes):
            publish(target, f"{AREA}/line%i/m%i/data/wave", 10 * megabytes, 100_000, "--window", "4")
            wait_until_idle(away)
            away.kill9()
            publish(target, f"{AREA}/line%i/m%i/data/tag", 9000, 200, "--window", "1")
            time.sleep(3)    # a shard writes a checkpoint after a pause
            before = sum(map(cpu_us, others))
            cluster.start(away)
            wait_until_idle(away)
            job.costs_us.append(sum(map(cpu_us, others)) - before)
    return [job.line(sizes, "MB stored")]


class ManagedNode(Node):
    settings = []


@contextmanager
def managed_nodes(o: Options, count: int) -> Iterator[tuple[Any, Operator]]:
    """A single broker or a cluster, for load() and process_cpu_ms(), and an operator at its first node."""
    if count == 1:
        with ManagedNode(None, "tcp", "log.console.level = warning", cast(Disk, o.disk).folder) as broker:
            yield broker, Operator(broker.api_port())
    else:
        with cluster_of(o, count) as cluster:
            yield together(cluster.nodes), Operator(cluster.nodes[0].api_port())


def process_cpu_ms(target: Any) -> float:
    """Of all its nodes, with the threads that have ended. The clock's number is that of clock_getcpuclockid(3)."""
    return 1e3 * sum(time.clock_gettime(~int(pid) << 3 | 2) for pid in str(target.process.pid).split(","))


@contextmanager
def cpu_noted(target: Any, costs_ms: list[float]) -> Iterator[None]:
    before = process_cpu_ms(target)
    yield
    costs_ms.append(process_cpu_ms(target) - before)


def tenfold(work: str, size: int, nodes: int, costs_ms: Sequence[float]) -> Line:
    small, large = costs_ms
    return Line(f"{work.format(f'{size:,} / {10 * size:,}')}, {nodes} node{'s' * (nodes > 1)}: CPU",
                f"{small:,.0f} / {large:,.0f} ms = {large / small:.1f}", "≤ 12", large <= 12 * small)


def stored_sessions(o: Options) -> list[Line]:
    """Each session has a filter of its own and one message. The search finds one of them."""
    size, lines = o.of(3000, 300), []
    for nodes in 1, 3:
        exports: list[float] = []
        searches: list[float] = []
        with managed_nodes(o, nodes) as (target, operator):
            for first in range(0, 10 * size, size):
                numbers = ("-n", str(first))
                leave_sessions(target, size, f"{AREA}/+/m%i/cmd/#", *numbers)
                publish(target, f"{AREA}/line1/m%i/cmd/speed", size, 100, "-c", str(size), "--window", "1", "-m", "x" * 100, *numbers)
                if first not in (0, 9 * size):
                    continue
                time.sleep(3)    # the sessions leave the memory, and the shards write checkpoints
                operator.http.close()
                with cpu_noted(target, exports):
                    operator.ask("export", "POST", "/data/export")
                with cpu_noted(target, searches):
                    for i in range(1, 11):
                        if operator.ask("search", "GET", f"/subscriptions?topic={quote(f'{AREA}/+/m{i}/cmd/#')}")["meta"]["count"] != 1:
                            raise RunFailed("a search did not find its subscription")
        lines += [tenfold("an export of {} sessions", size, nodes, exports),
                  tenfold("ten searches by topic among {} subscriptions", size, nodes, searches)]
    return [*lines, Line(f"the export of {10 * size:,} sessions, 3 nodes: CPU", f"{exports[1] / 1e3:.1f} s", "≤ 5.2", exports[1] <= 5200)]


def provision(operator: Operator, count: int, port: int) -> None:
    operator.ask("connector", "POST", "/connectors", {"type": "http", "name": "plant", "url": f"http://127.0.0.1:{port}"})
    for i in range(count):
        operator.ask("action", "POST", "/actions", {"type": "http", "name": f"m{i}", "connector": "plant",
                                                    "parameters": {"path": f"/machines/{i}", "body": "${payload}"}})
        operator.ask("rule", "POST", "/rules", {"id": f"m{i}", "sql": f'SELECT * FROM "{AREA}/+/m{i}/data/#"', "actions": [f"http:m{i}"]})


def change_settings(operator: Operator, count: int) -> None:
    for levels in range(count):
        operator.ask("setting", "PUT", "/configs/global_zone", {"mqtt": {"max_topic_levels": 100 + levels}})


def change_action(operator: Operator, count: int) -> None:
    for i in range(count):
        operator.ask("action", "PUT", "/actions/http:m1", {"connector": "plant", "parameters": {"path": f"/changed/{i}"}})


class QuietHandler(BaseHTTPRequestHandler):
    def log_message(self, *_: Any) -> None:
        pass


def provisioning(o: Options) -> list[Line]:
    size, lines = o.of(100, 10), []
    jobs: dict[str, Callable[[Operator], object]] = {
        "ten changes of an action beside {} actions and rules": lambda operator: change_action(operator, 10),
        "five changes of another setting beside {} actions and rules": lambda operator: change_settings(operator, 5),
        "a list of {} actions": lambda operator: operator.ask("list", "GET", "/actions")}
    with ThreadingHTTPServer(("127.0.0.1", 0), QuietHandler) as server, ThreadPoolExecutor() as pool, ExitStack() as stack:
        server.socket.listen(1024)
        pool.submit(server.serve_forever)
        stack.callback(server.shutdown)
        for nodes in 1, 3:
            created: list[float] = []
            costs_ms: dict[str, list[float]] = {name: [] for name in jobs}
            threads = []
            for count in size, 10 * size:
                with managed_nodes(o, nodes) as (target, operator):
                    with cpu_noted(target, created):
                        provision(operator, count, server.server_port)
                    for name, job in jobs.items():
                        with cpu_noted(target, costs_ms[name]):
                            job(operator)
                    time.sleep(3)    # idle threads end
                    threads.append(max(len(os.listdir(f"/proc/{pid}/task")) for pid in str(target.process.pid).split(",")))
            lines += [tenfold("{} actions and rules are created by REST, one by one", size, nodes, created),
                      *(tenfold(name, size, nodes, costs) for name, costs in costs_ms.items()),
                      Line(f"threads of one of {nodes} nodes afterwards", f"{threads[0]:,} / {threads[1]:,}", "≤ 100", threads[1] <= 100)]
    return lines


def map_lookups(o: Options) -> list[Line]:
    size, costs_ms = o.of(2000, 200), cast(list[float], [])
    with managed_nodes(o, 1) as (target, operator):
        for count in size, 10 * size:
            test = {"sql": 'FOREACH map_keys(payload) AS k DO k INCASE map_get(k, payload) = 7 FROM "t"',
                    "context": {"event_type": "message_publish", "topic": "t", "payload": json.dumps({f"machine_{i:06}": i for i in range(count)})}}
            with cpu_noted(target, costs_ms):
                for _ in range(10):
                    if operator.ask("test", "POST", "/rule_test", test) != [{"k": "machine_000007"}]:
                        raise RunFailed("the rule did not find its key")
    return [tenfold("ten messages with a map_get for each of {} keys", size, 1, costs_ms)]


RUNS = {"cliffs-admin-sessions": stored_sessions, "cliffs-admin-rules": provisioning, "cliffs-admin-maps": map_lookups,
        "cliffs-access": access_rules, "cliffs-retained": retained, "cliffs-backlog": backlog, "cliffs-expiry": expiry,
        "cliffs-values": replaced_values, "cliffs-keys": new_keys, "cliffs-groups": shared_groups, "cliffs-merge": old_generation,
        "cliffs-absence": short_absence, "cliffs-sweep": sweep, "cliffs-compaction": compaction}
