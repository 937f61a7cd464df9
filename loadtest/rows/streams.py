"""What streams cost: the rows "streams-..." of bench.py."""
import statistics
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from rows.admin import Node, Operator
from brokers import RunFailed, load
from rows.durable import PAYLOAD, Plain, cpu_seconds, publish, wait_until_at_rest
from table import Line

# Each of them matches plant/line1/cell/N/torque.
OVERLAPPING = ("plant/#", "plant/line1/#", "plant/+/cell/#", "plant/line1/cell/#", "plant/line1/+/+/torque", "+/line1/#",
               "plant/line1/cell/+/+", "plant/+/+/+/torque", "plant/line1/cell/+/torque", "plant/line1/+/#")
TOPIC = "plant/line1/cell/%i/torque"


class StreamNode(Node):
    settings = ["streams.enable = true"]


def create(broker: StreamNode, filters: Sequence[str]) -> None:
    operator = Operator(broker.api_port())
    for i, topic_filter in enumerate(filters):
        operator.ask("create", "POST", "/streams", {"name": f"s{i}", "topic_filter": topic_filter, "is_lastvalue": False})


def written_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/io").read_text().partition("write_bytes:")[2].split()[0])


def cost(o: Any, filters: Sequence[str], messages: int) -> tuple[float, int]:
    """CPU seconds and bytes written, including the checkpoints that follow."""
    with StreamNode(None, "tcp", disk=o.disk.folder) as broker:
        pid = broker.process.pid
        create(broker, filters)
        cpu, written = cpu_seconds(pid), written_bytes(pid)
        publish(broker, 100, TOPIC, messages, PAYLOAD, 32)
        wait_until_at_rest(pid, o.of(20, 1))
        return cpu_seconds(pid) - cpu, written_bytes(pid) - written


def overlap(o: Any) -> list[Line]:
    messages = o.of(2000000, 20000)
    one, ten = cost(o, OVERLAPPING[:1], messages), cost(o, OVERLAPPING, messages)
    ratios = [b / max(a, 1e-9) for a, b in zip(one, ten)]
    return [Line(f"{messages:,} messages into ten overlapping streams / into one: {what}", f"{ratio:.2f}", "≤ 1.3", ratio <= 1.3)
            for what, ratio in zip(("CPU", "bytes written"), ratios)]


def find_ms(broker: StreamNode, stream: str, unix_us: int) -> float:
    """From SUBSCRIBE to SUBACK, which follows the search."""
    topic = f"$stream/{stream}@{unix_us}".encode()
    with Plain(broker.port) as client:
        client.connect(f"seeker-{unix_us}")
        answer, ms = client.call(0x82, b"\x00\x01\x00" + len(topic).to_bytes(2, "big") + topic + b"\x01")
    if answer[0] != 0x90 or answer[-1] != 1:
        raise RunFailed(f"{topic.decode()} was refused")
    return float(ms)


def read(o: Any) -> list[Line]:
    messages = o.of(10000000, 20000)
    with StreamNode(None, "tcp", disk=o.disk.folder) as broker:
        create(broker, OVERLAPPING[1:2])
        began = time.time()
        publish(broker, 100, TOPIC, messages, PAYLOAD, 32, 900)
        took = time.time() - began
        slowest = max(find_ms(broker, "s0", int((began + took * i / 10) * 1e6)) for i in range(1, 10))
        r = load(broker, ["sub", "-c", "1", "-t", "$stream/s0@earliest", "-q", "0", "-V", "5", "-L", str(messages), "--duration", "280"], 300)
    if r["counters"]["received"] != messages:
        raise RunFailed(f"of {messages} messages {r['counters']['received']} came")
    rate = messages / r["receiving_s"]
    return [Line(f"reading a stream of {messages:,} messages from the start, at QoS 0", f"{rate:,.0f}/s", "≥ 400,000/s", rate >= 400000),
            Line("finding a time among them, slowest of nine", f"{slowest:.1f} ms", "≤ 50 ms", slowest <= 50)]


def query_ms(operator: Operator, start_ms: int, end_ms: int, expected: int) -> float:
    """For one topic of a hundred, over all pages; the median of five."""
    path = f"/stream/s0/messages?topic={TOPIC.replace('%i', '7')}&start={start_ms}&end={end_ms}&limit=1000"
    took: list[float] = []
    for _ in range(5):
        began, found, cursor = time.monotonic(), 0, ""
        while cursor is not None:
            page = operator.ask("query", "GET", f"{path}&cursor={cursor}" if cursor else path)
            found, cursor = found + len(page["data"]), page["meta"].get("cursor")
        took.append((time.monotonic() - began) * 1000)
        if found != expected:
            raise RunFailed(f"the query found {found} of {expected} messages")
    return statistics.median(took)


def query(o: Any) -> list[Line]:
    """The same range is read while it is a third of the stream, and when the stream is much larger."""
    in_range, later = o.of(100000, 2000), o.of(10000000, 20000)

    def fill(messages: int) -> int:
        publish(broker, 100, TOPIC, messages, PAYLOAD, 32, 900)
        wait_until_at_rest(broker.process.pid, o.of(20, 1))
        return int(time.time() * 1000)

    with StreamNode(None, "tcp", disk=o.disk.folder) as broker:
        create(broker, OVERLAPPING[1:2])
        start_ms, end_ms, double_ms = fill(in_range), fill(in_range), fill(in_range)
        small = query_ms(Operator(broker.api_port()), start_ms, end_ms, in_range // 100)
        fill(later)
        operator = Operator(broker.api_port())
        large = query_ms(operator, start_ms, end_ms, in_range // 100)
        double = query_ms(operator, start_ms, double_ms, in_range // 50)
    return [Line(f"querying one topic in a time range of {in_range:,} messages, in a stream of {3 * in_range + later:,}", f"{large:.0f} ms", "≤ 500 ms", large <= 500),
            Line(f"the same / in a stream of {3 * in_range:,}", f"{large / small:.2f}", "≤ 1.5", large <= 1.5 * small),
            Line("twice the range / that range", f"{double / large:.2f}", "≤ 2.5", double <= 2.5 * large)]


RUNS = {"streams-overlap": overlap, "streams-read": read, "streams-query": query}
