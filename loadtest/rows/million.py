"""A million connections on one node: the row "million" of bench.py.

Each client has one subscription: eight of ten filters are exact, one has + and one has #. The clients rest, then receive 20,000
messages a second, and then all lose their connection, reconnect and subscribe again. The run needs about 11 GB, most of it for the
two ends of each socket in the kernel. It changes no setting of the machine: the broker has a descriptor table for each worker, and
the load generator uses many processes and loopback addresses.
"""
import math
import resource
from pathlib import Path
from typing import Any

from brokers import Mainspring, RunFailed, load
from table import Line, Options

PUBLISHERS = 20
MESSAGES_PER_S = 20000
BYTES_PER_CONNECTION = 11000    # broker, load generator and both sockets
TABLE_FILL = 0.8                # clients get seven eighths, and the kernel does not spread them evenly over the workers


def check_memory(connections: int) -> None:
    available = int(Path("/proc/meminfo").read_text().partition("MemAvailable:")[2].split()[0]) * 1024
    needed = connections * BYTES_PER_CONNECTION
    if available < needed:
        raise RunFailed(f"{connections:,} connections need {needed / 1e9:.0f} GB of memory; {available / 1e9:.0f} GB are available")


def broker_settings(connections: int) -> str:
    """More workers than cores only where the descriptor limit demands them."""
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    settings = ["listeners.tcp.default.tcp_options.backlog = 4096", "log.console.level = warning"]
    if connections > limit * TABLE_FILL:
        settings += ["node.private_fd_tables = true", f"node.workers = {math.ceil(connections / (limit * TABLE_FILL))}"]
    return "\n".join(settings)


def lines_of(result: dict[str, Any], connections: int) -> list[Line]:
    def change(figure: str, start: str, end: str) -> float:
        return float(result["points"][end][figure] - result["points"][start][figure])

    def each(figure: str, start: str, end: str) -> float:
        return change(figure, start, end) / connections

    def rate_and_cpu(start: str, end: str) -> str:
        seconds = change("time_s", start, end)
        return f"{seconds:.0f} s, {connections / seconds:,.0f}/s; {each('broker_cpu_s', start, end) * 1e6:.0f} us"

    def p50_p99(name: str) -> str:
        return f"{result[name]['p50'] / 1e3:.2f}, {result[name]['p99'] / 1e3:.1f} ms"

    memory = [each("broker_anon_bytes", "before", point) for point in ("rested", "drained", "recovered")]
    idle_percent = 100 * change("broker_cpu_s", "subscribed", "rested") / change("time_s", "subscribed", "rested")
    received = result["measured_received"]
    return [
        Line(f"{connections:,} clients connect: time, rate; broker CPU each", rate_and_cpu("before", "connected")),
        Line("connect() to CONNACK: p50, p99", p50_p99("connect_us")),
        Line("each subscribes to one filter: time, rate; broker CPU each", rate_and_cpu("connected", "subscribed")),
        Line("process memory per connection: idle / after the traffic / after the storm",
             " / ".join(f"{size:,.0f}" for size in memory) + " B"),
        Line("kernel memory per socket (half of the slab growth, which has both ends)",
             f"{each('kernel_bytes', 'before', 'rested') / 2:,.0f} B"),
        Line("idle: broker CPU", f"{idle_percent:.1f} % of a core"),
        Line(f"QoS 1, 256 B, {received / result['measured_s']:,.0f}/s, each to another client: latency p50, p99; broker CPU each",
             f"{p50_p99('latency_us')}; {result['broker_cpu_s'] * 1e6 / max(received, 1):.0f} us"),
        Line("storm, until all have subscribed again: time, rate; broker CPU each", rate_and_cpu("drained", "recovered")),
    ]


def million(o: Options) -> list[Line]:
    connections = o.of(1000000, 40000)
    check_memory(connections)
    command = ["scenario", "filters", "--subs", str(connections), "--filters", str(connections), "--pubs", str(PUBLISHERS),
               "-I", str(1000 * PUBLISHERS / MESSAGES_PER_S), "-q", "1", "-s", "256", "-R", "25000", "-k", "600", "--prefix", "m",
               "--rest", o.of("5", "1"), "--warmup", o.of("2", "0.5"), "--duration", o.of("10", "2"), "--drain", "30",
               "--final-storm"]
    with Mainspring(o.certs, "tcp", broker_settings(connections)) as broker:
        return lines_of(load(broker, command, 1200), connections)


RUNS = {"million": million}
