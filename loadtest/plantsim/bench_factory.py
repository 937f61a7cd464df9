"""One plant on three nodes: the rows "factory-..." of bench.py. docs/internals/scaling.md takes its unit costs from them.

"factory-live" has the real profile. Each client has its own certificate, from which a role derives its topics, and a durable session.
Half of the clients are devices that publish; the other half subscribe to one device each, on another node. The links use mutual TLS too.
"factory-live-failover" kills one of those nodes, whose clients return to the other two.
"factory-stored" measures what offline sessions and their filters take on a core, and on a node without their shards.
"""
import bisect
import datetime
import json
import math
import os
import re
import resource
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from brokers import Mainspring, RunFailed, load
from rows.cluster import DURABLE, beside_the_disk, together
from rows.durable import KEPT, PAYLOAD, process_memory
from table import Line, Options

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from support.mqtt.mqtt_raw import SUBACK, Client, subscribe  # noqa: E402
from support.nodes.api import Api  # noqa: E402
from support.nodes.cluster import Cluster, Node  # noqa: E402
from support.nodes.cluster_steps import ctl  # noqa: E402
from support.nodes.link_certificate import link_certificate  # noqa: E402

PLANT = "renata/plant1"
HALLS, LINES = 3, 12
NODES = 3
MESSAGES_PER_S = 2500        # twice as many saturate two cores, and the latency is then that of the queue
CONNECTS_PER_S = 300         # handshakes take about 4 ms at both ends together
FAILOVER_MESSAGES_PER_S = 60     # light, so that the CPU time is that of the returning clients
FAILOVER_PROCESSES = 4 * NODES   # of the generator; a multiple of NODES gives each process the clients of one node
SESSIONS_PER_CLIENT = 5      # factory-stored, as the next two
FILTERS_PER_CLIENT = 50
SESSIONS_AT_ONCE = 2500
FILTERS_PER_PACKET = 500
PACKETS_AT_ONCE = 100
SETTINGS = ["durable.shards = 16", "durable.replicas = 3", "log.console.level = warning"]
LEVELS = ("location", "area", "line", "type")


def device_path(number: int) -> str:
    """area/line/device_type/device_id"""
    line = number % LINES
    return f"hall{line % HALLS + 1}/line{line + 1}/s7/plc{number}"


def size_of(o: Options) -> int:
    return o.clients or int(o.of(20000, 1000))


# ---- factory-live ----------------------------------------------------------------------------------------------------

@cache
def issue_certificates(certs: Path, pairs: int) -> Path:
    """Returns the file for --credentials. The certificates share one key, which changes nothing for the broker."""
    from cryptography import x509    # only this row needs the package
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.x509.oid import ExtendedKeyUsageOID

    folder = certs / f"plant-{pairs}"
    folder.mkdir()
    issuer = x509.load_pem_x509_certificate((certs / "ca.pem").read_bytes())
    issuer_key: Any = serialization.load_pem_private_key((certs / "ca.key").read_bytes(), None)
    key: Any = serialization.load_pem_private_key((certs / "client.key").read_bytes(), None).public_key()
    rows = ["role,username,clientid,certfile,keyfile"]
    for role, kind, stem in (("pub", "device", "plc"), ("sub", "panel", "panel")):
        for number in range(pairs):
            name, path = f"{stem}{number}", device_path(number)
            uri = f"urn:{PLANT}/{path}/{kind}".replace("/", ":")
            certificate = (x509.CertificateBuilder().issuer_name(issuer.subject).public_key(key).serial_number(len(rows))
                           .subject_name(x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)]))
                           .not_valid_before(issuer.not_valid_before).not_valid_after(issuer.not_valid_before + datetime.timedelta(days=1))
                           .add_extension(x509.SubjectAlternativeName([x509.UniformResourceIdentifier(uri)]), False)
                           .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH]), False)
                           .sign(issuer_key, hashes.SHA256()))
            (folder / f"{name}.pem").write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
            rows.append(f"{role},{path},{name},{folder}/{name}.pem,{certs}/client.key")
    (folder / "clients.csv").write_text("\n".join(rows) + "\n")
    return folder / "clients.csv"


def access_settings(certs: Path) -> list[str]:
    """As "One topic tree per client" in docs/secure/logins.md."""
    names = (*LEVELS, "device")
    attributes = [{"set_as_attr": name, "expression": f"nth({place}, tokens(nth(1, cert_san.uri), ':'))"}
                  for place, name in enumerate(names, 3)]
    own_topics = "renata/" + "".join(f"${{client_attrs.{name}}}/" for name in names) + "#"
    roles = {kind: {"match": {"cert_san": f"urn:renata:*:{kind}"}, "rules": [{"permission": "allow", "action": action, "topic": own_topics}]}
             for kind, action in (("device", "publish"), ("panel", "subscribe"))}
    return ["listeners.tcp.default.enable = false", "mqtt.peer_cert_as_clientid = cn", f"mqtt.client_attrs_init = {json.dumps(attributes)}",
            "authorization { no_match = deny, sources = [] }", f"authorization.roles = {json.dumps(roles)}",
            'listeners.ssl.default { enable = true, bind = "127.0.0.1:0", enable_authn = false }',
            f'listeners.ssl.default.ssl_options {{ cacertfile = "{certs}/ca.pem", certfile = "{certs}/server.pem"',
            f'keyfile = "{certs}/server.key", verify = verify_peer, fail_if_no_peer_cert = true }}']


def worker_settings(clients_per_node: float) -> list[str]:
    """More workers than cores only where the descriptor limit demands them."""
    tables = math.ceil(clients_per_node / (0.85 * resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
    return ["node.private_fd_tables = true", f"node.workers = {tables}"] if tables > 1 else []


class Sampler(threading.Thread):
    """Twice a second: CPU seconds by kind of thread, and bytes sent over the links, each summed over the nodes."""

    def __init__(self, nodes: list[Any]) -> None:
        super().__init__(daemon=True)
        self.nodes, self.apis = nodes, [Api(node).login() for node in nodes]
        self.samples: list[dict[str, float]] = []
        self.ended = threading.Event()

    def take(self) -> None:
        sample: Any = Counter()
        for node, api in zip(self.nodes, self.apis):
            sample["link_bytes"] += api.get(f"/nodes/{node_name(node)}/metrics").json["cluster.links.bytes.sent"]
        sample["time_s"] = time.monotonic()
        for task in (task for node in self.nodes for task in Path(f"/proc/{node.pid}/task").iterdir()):
            try:
                kind, seconds = re.sub(r"[-\d\s]", "", (task / "comm").read_text()), int((task / "schedstat").read_text().split()[0]) / 1e9
            except OSError:    # the thread has ended
                continue
            sample[kind] += seconds
            sample["cpu_s"] += seconds
        self.samples.append(sample)

    def run(self) -> None:
        self.take()
        while not self.ended.wait(0.5):
            self.take()
        self.take()

    def interpolate(self, figure: str, by: str, at: float) -> float:
        after = min(max(bisect.bisect(self.samples, at, key=lambda sample: sample[by]), 1), len(self.samples) - 1)
        a, b = self.samples[after - 1], self.samples[after]
        return a[figure] + (b[figure] - a[figure]) * (at - a[by]) / max(b[by] - a[by], 1e-9)

    def change(self, figure: str, points: dict[str, Any], start: str, end: str) -> float:
        """The generator's times have their own origin. Both know the nodes' CPU time, which rises steeply under load."""
        anchor = points["measure_start"]
        origin = self.interpolate("time_s", "cpu_s", anchor["broker_cpu_s"]) - anchor["time_s"]
        return (self.interpolate(figure, "time_s", origin + points[end]["time_s"])
                - self.interpolate(figure, "time_s", origin + points[start]["time_s"]))


def node_name(node: Any) -> str:
    return f"n{node.cluster.index(node) + 1}@127.0.0.1"


def live_lines(result: dict[str, Any], sampler: Sampler, clients: int) -> list[Line]:
    points, messages = result["points"], result["measured_received"]

    def change(figure: str, start: str, end: str) -> float:
        return float(points[end][figure] - points[start][figure])

    def threads(start: str, end: str, count: int) -> str:
        workers = sampler.change("worker", points, start, end)
        busiest = max(sampler.change(kind, points, start, end) for kind in ("consensus", "state", "storage", "links"))
        return (f"{change('broker_cpu_s', start, end) / count * 1e6:,.0f} us; {workers / count * 1e6:,.0f} us; "
                f"{busiest / NODES / count * 1e6:,.1f} us")

    traffic = ("measure_start", "measure_end")
    parts = "CPU of all nodes; of their workers; of a replica's busiest other thread"
    return [
        Line(f"{clients:,} clients connect: {parts}", threads("before", "connected", clients)),
        Line("process memory per client, on all nodes together: idle / after the traffic",
             " / ".join(f"{change('broker_anon_bytes', 'before', point) / clients:,.0f}" for point in ("rested", "drained")) + " B"),
        Line("kernel memory per socket (half of the slab growth, which has both ends)", f"{change('kernel_bytes', 'before', 'rested') / clients / 2:,.0f} B"),
        Line("one ping from each client: CPU of the workers", f"{sampler.change('worker', points, 'subscribed', 'rested') / clients * 1e6:.0f} us"),
        Line(f"QoS 1, {PAYLOAD} B, {messages / result['measured_s']:,.0f}/s: {parts}", threads(*traffic, messages)),
        Line("the same: disk writes per replica; bytes on the links, per replica",
             f"{change('broker_written_bytes', *traffic) / NODES / messages:,.0f} B; {sampler.change('link_bytes', points, *traffic) / NODES / messages:,.0f} B"),
        Line("the same: PUBACK p50, p99", f"{result['ack_us']['p50'] / 1e3:.1f}, {result['ack_us']['p99'] / 1e3:.1f} ms"),
    ]


@contextmanager
def live_plant(o: Options, pairs: int, serving: int = NODES) -> Iterator[tuple[list[Any], SimpleNamespace, list[str]]]:
    """The nodes, and the target and first words for load(). The first `serving` nodes are measured, and have room for all clients."""
    os.environ["MAINSPRING_BIN"] = Mainspring.binary
    disk = getattr(o.disk, "folder")
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        command = ["scenario", "p2p", "--pubs", str(pairs), "--subs", str(pairs), "--credentials", str(issue_certificates(o.certs, pairs)),
                   "-t", f"{PLANT}/%u/temperature", "--sub-topic", f"{PLANT}/%u/#", "-q", "1", "-s", str(PAYLOAD), *KEPT, "--drain", "60"]
        conf = [*SETTINGS, *access_settings(o.certs), *worker_settings(2 * pairs / serving), link_certificate(folder, ["127.0.0.1"]),
                "mqtt.idle_timeout = 15s",    # the default, which Cluster raises
                *Mainspring.more_settings]
        with Cluster(NODES, "\n".join(conf), make=lambda _, text: Node(text, disk=disk), timeout_scale=1) as nodes:
            target = SimpleNamespace(folder=folder, kind="tls", certs=o.certs, port=",".join(str(node.port("ssl:default")) for node in nodes),
                                     process=SimpleNamespace(pid=",".join(str(node.pid) for node in nodes[:serving])))
            yield nodes, target, command


def live(o: Options) -> list[Line]:
    pairs = size_of(o) // 2
    keepalive_s = o.of("30", "10")    # the rest lasts as long, and so has one ping of each client
    with live_plant(o, pairs) as (nodes, target, command):
        command += ["-I", str(1000 * pairs / MESSAGES_PER_S), "-R", str(CONNECTS_PER_S), "-k", keepalive_s, "--rest", keepalive_s,
                    "--warmup", "2", "--duration", o.of("10", "4")]
        sampler = Sampler(nodes)
        sampler.start()
        try:
            result = load(target, command, 300 + 10 * pairs / CONNECTS_PER_S)
        finally:
            sampler.ended.set()
            sampler.join()
    return live_lines(result, sampler, 2 * pairs)


# ---- factory-live-failover -------------------------------------------------------------------------------------------

def run_failover(o: Options, clients: int) -> dict[str, Any]:
    """Kills the last node after three seconds of traffic. A lost message or session, or another lost connection, raises RunFailed."""
    pairs = clients // 2
    with ThreadPoolExecutor(1) as pool, live_plant(o, pairs, NODES - 1) as (nodes, target, command):
        command += ["--failover", "--processes", str(FAILOVER_PROCESSES), "-I", str(1000 * pairs / FAILOVER_MESSAGES_PER_S),
                    "-R", "100000", "-k", "30", "--warmup", "1", "--duration", "300"]
        api, metrics = Api(nodes[-1]).login(), f"/nodes/{node_name(nodes[-1])}/metrics"
        running: Future[dict[str, Any]] = pool.submit(load, target, command, 400 + 10 * pairs / CONNECTS_PER_S)
        while not running.done() and api.get(metrics).json["packets.publish.received"] < 3 * FAILOVER_MESSAGES_PER_S / NODES:
            time.sleep(0.25)
        nodes[-1].kill9()
        return running.result()


def bare_handshake_us(o: Options) -> float:
    """The load of the row "handshake"."""
    count = o.of(1000, 300)
    with Mainspring(o.certs, "mtls") as broker:
        return float(load(broker, ["conn", "-c", str(count), "-R", "100000", "-V", "4", "--duration", "0.2"])["broker_cpu_connect_s"] * 1e6 / count)


def failover_lines(result: dict[str, Any]) -> tuple[float, list[Line]]:
    """The CPU time for each client that returned, in microseconds, and the lines of one size."""
    counters, stayed = result["counters"], result["stayed_us"]
    seconds, cpu_s = (result["points"]["failed_over"][key] - result["points"]["measure_end"][key] for key in ("time_s", "broker_cpu_s"))
    steady_cpu_s = seconds * result["broker_cpu_s"] / result["measured_s"]
    cpu_us, steady_us = (total * 1e6 / counters["reconnected"] for total in (cpu_s, steady_cpu_s))
    return cpu_us, [
        Line(f"{counters['reconnected']:,} of {counters['connected']:,} clients lose their node: until all have their session; failed attempts; slowest message",
             f"{seconds:.1f} s; {counters['retried']:,}; {result['latency_us']['max'] / 1e6:.1f} s"),
        Line("the same: CPU of both nodes for each; of that, the steady traffic at its earlier cost", f"{cpu_us:,.0f}; {steady_us:,.0f} us", cost=cpu_us),
        Line("the same: delivery between clients that stayed, p50, p99; disconnected; messages lost",
             f"{stayed['p50'] / 1e3:,.0f}, {stayed['p99'] / 1e3:,.0f} ms of {stayed['count']:,}; {counters['disconnected']}; "
             f"{result['lost']} of {result['expected']:,}", "none disconnected or lost", counters["disconnected"] == result["lost"] == 0),
    ]


def failover(o: Options) -> list[Line]:
    clients = o.clients or int(o.of(30000, 600))
    small_us, small_lines = failover_lines(run_failover(o, max(clients // 10, 2 * NODES)))
    large_us, large_lines = failover_lines(run_failover(o, clients))
    bare_us = bare_handshake_us(o)
    references = (("a tenth of the clients", small_us), ("a bare handshake", bare_us))
    return small_lines + large_lines + [
        Line(f"CPU for each client that returns, against {name}", f"{large_us / us:.2f} × {us:,.0f} us", "≤ 1.3 ×", large_us <= 1.3 * us)
        for name, us in references]


# ---- factory-stored --------------------------------------------------------------------------------------------------

def leave_sessions(cores: list[Any], numbers: range) -> None:
    credentials = cores[0].folder / "clients.csv"
    for first in range(0, len(numbers), SESSIONS_AT_ONCE):
        some = numbers[first:first + SESSIONS_AT_ONCE]
        credentials.write_text("username,clientid\n" + "".join(f"{device_path(number)},plc{number}\n" for number in some))
        load(together(cores), ["sub", "-c", str(len(some)), "--credentials", str(credentials), "-t", f"{PLANT}/%u/cmd", "-q", "1",
                               "-R", "10000", "--duration", "0.1", *KEPT], 120)


def leave_filters(core: Any, numbers: range) -> None:
    """A SUBACK waits until all nodes know the filters, so many clients subscribe at once."""
    packets = [numbers[first:first + FILTERS_PER_PACKET] for first in range(0, len(numbers), FILTERS_PER_PACKET)]
    for first in range(0, len(packets), PACKETS_AT_ONCE):
        with ExitStack() as stack:
            clients = []
            for some in packets[first:first + PACKETS_AT_ONCE]:
                client = stack.enter_context(Client(core.port(), timeout=120))
                client.connect(f"holder{some[0]}", **DURABLE)
                client.send_bytes(subscribe(1, [(f"{PLANT}/{device_path(number)}/cmd", 1) for number in some], client.version))
                clients.append(client)
            if any(set(client.wait_for(SUBACK).codes) != {1} for client in clients):
                raise RunFailed("a subscription was refused")


def memory_when_loaded(nodes: list[Any], filters: int) -> float:
    """Of the average node, once each counts all filters and the allocator has returned what the start needed."""
    deadline = time.monotonic() + 600
    for node in nodes:
        while not re.search(rf"^topics\.count *: *{filters}$", ctl(node, "broker", "stats"), re.M):
            if time.monotonic() > deadline:
                raise RunFailed(f"a node does not count {filters:,} filters")
            time.sleep(0.5)
    time.sleep(12)
    return float(sum(process_memory(node.pid) for node in nodes)) / len(nodes)


def restart(cluster: Any, nodes: list[Any]) -> None:
    list(cluster.threads.map(lambda node: node.stop(), nodes))
    cluster.start(*nodes)


def state_bytes(core: Any) -> int:
    return sum(file.stat().st_size for file in (core.data_dir / "store" / "state").glob("*.sst"))


def stored(o: Options) -> list[Line]:
    """Sessions are measured between half and all of them, which leaves out what does not grow with them. Each figure follows a restart."""
    os.environ["MAINSPRING_BIN"] = Mainspring.binary
    half, disk = SESSIONS_PER_CLIENT * size_of(o) // 2, getattr(o.disk, "folder")
    filters = FILTERS_PER_CLIENT * size_of(o)
    cluster = Cluster(NODES + 1, "\n".join(SETTINGS + Mainspring.more_settings), later=1, timeout_scale=1,
                      make=lambda number, text: Node(text + "\nnode.role = replicant" * (number == NODES), disk=disk))
    with cluster as (*cores, replicant):
        sizes = []
        for first in (0, half):
            leave_sessions(cores, range(first, first + half))
            restart(cluster, cores)
            sizes.append((memory_when_loaded(cores, first + half), state_bytes(cores[0])))
        cluster.start(replicant)
        before = memory_when_loaded([replicant], 2 * half)
        replicant.stop()
        leave_filters(cores[0], range(2 * half, filters))
        cluster.start(replicant)
        per_filter = (memory_when_loaded([replicant], filters) - before) / (filters - 2 * half)
    memory, on_disk = ((after - earlier) / half for earlier, after in zip(*sizes))
    return [Line(f"{2 * half:,} offline sessions with one filter each, on a replica: memory / disk", f"{memory:,.0f} / {on_disk:,.0f} B"),
            Line(f"{filters:,} filters, on a node without their shards: process memory each", f"{per_filter:.1f} B", "≤ 16 B", per_filter <= 16)]


RUNS = {"factory-live": beside_the_disk(live), "factory-live-failover": beside_the_disk(failover), "factory-stored": beside_the_disk(stored)}
