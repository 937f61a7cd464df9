"""The CPU time that a broker takes to deliver to one durable session, live and at its return, by the number of its filters."""
import sys
import time
from collections.abc import Callable
from typing import Any

from brokers import ROOT

sys.path.append(str(ROOT / "tests"))

from support.mqtt.mqtt_raw import PUBACK, SUBACK, Client, ack, publish, subscribe  # noqa: E402

MESSAGES, BATCH = 19200, 32    # a batch fills the default window
PAYLOAD = bytes(256)


def cpu_us_per_message(broker: Any, work: Callable[[], None]) -> float:
    clock = ~broker.pid << 3 | 2    # as clock_getcpuclockid() makes it
    before = time.clock_gettime(clock)
    work()
    return (time.clock_gettime(clock) - before) * 1e6 / MESSAGES


def resume(broker: Any) -> Any:
    reader = Client(broker.port(), 5)
    reader.connect("reader", clean=False, properties={"session_expiry_interval": 3600})
    return reader


def send_batch(publisher: Any, first: int, filters: int) -> None:
    publisher.send_bytes(*(publish(f"device/{n % filters}/command", PAYLOAD, 1, publisher.next_id(), 5) for n in range(first, first + BATCH)))
    for _ in range(BATCH):
        publisher.expect(PUBACK)


def take_batch(reader: Any) -> None:
    reader.send_bytes(*[ack(PUBACK, reader.message(acknowledge=False).packet_id) for _ in range(BATCH)])


def measure(broker: Any, filters: int) -> tuple[float, float]:
    """Microseconds for each message: published and delivered live, and delivered at the session's return."""
    def deliver_live() -> None:
        for first in range(0, MESSAGES, BATCH):
            send_batch(publisher, first, filters)
            take_batch(reader)

    def come_back() -> None:
        with resume(broker) as returned:
            for _ in range(MESSAGES // BATCH):
                take_batch(returned)

    with resume(broker) as reader, Client(broker.port(), 5) as publisher:
        publisher.connect("publisher")
        reader.send_bytes(subscribe(1, [(f"device/{n}/command", 1) for n in range(filters)], 5))
        reader.expect(SUBACK)
        live = cpu_us_per_message(broker, deliver_live)
        reader.disconnect()
        for first in range(0, MESSAGES, BATCH):
            send_batch(publisher, first, filters)
        return live, cpu_us_per_message(broker, come_back)
