"""Counts the instructions and system calls of a broker for each message, with Valgrind's Callgrind.

The clients send a batch in one write and wait for all its answers, and the broker has one worker. So the batches do not depend on the
machine's speed. The counts cover all threads, but not the instructions of the kernel.
"""
import re
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from brokers import ROOT, RunFailed

sys.path.append(str(ROOT / "tests"))

from support.mqtt.durable_steps import subscribed  # noqa: E402
from support.mqtt.mqtt_raw import PUBACK, ack, publish  # noqa: E402
from support.nodes.broker import Broker  # noqa: E402
from support.nodes.federation_peers import client  # noqa: E402

SETTINGS = """node.workers = 1
durable.shards = 1
retainer.max_publish_rate = infinity
retainer.backend.storage_type = disc
"""
PAYLOAD = bytes(256)
BATCHES, WARM_UP_BATCHES = 100, 10
WINDOWS = 4    # of BATCHES each. Timed work falls into some of them and only adds, so the lowest counts are those of the messages.
OFFLINE_SESSIONS = 4
# Their costs depend on the run's duration, and are left out: ticks, surveys of the store, checkpoints and compactions.
PERIODIC_FUNCTIONS = ("worker_tick", "steward_tick", "group_tick", "open_look", "open_compare", "open_job", "rocksdb::DBImpl::BGWork*")
VDSO_FUNCTION = re.compile(r"_*(clock_gettime|gettimeofday|time|sched_getcpu)(_syscall)?\b")    # system calls only under Valgrind


@dataclass(frozen=True)
class Load:
    name: str
    title: str
    qos: int = 1
    batch: int = 16
    topic: Callable[[int], str] = lambda _: "online/value"
    is_delivered: bool = True
    is_persistent: bool = False
    is_retained: bool = False


LOADS = (
    Load("qos0", "QoS 0", qos=0),
    Load("qos1", "QoS 1"),
    Load("single", "QoS 1, one in flight", batch=1),
    Load("persistent", "QoS 1 to a persistent session", topic=lambda _: "persistent/value", is_persistent=True),
    Load("offline", "QoS 1 to offline sessions", topic=lambda n: f"offline/{n % OFFLINE_SESSIONS}", is_delivered=False),
    Load("retained", "a new retained message on disk", topic=lambda n: f"retained/{n % 100}/{n:08}", is_delivered=False, is_retained=True),
)


class CountedBroker(Broker):  # type: ignore[misc]
    def command(self) -> list[Any]:
        return ["valgrind", "--tool=callgrind", "--instr-atstart=no", "--collect-systime=yes",
                "--dump-instr=yes", "--compress-pos=no", "--compress-strings=no",
                *(f"--toggle-collect={name}" for name in PERIODIC_FUNCTIONS), "--collect-atstart=yes",
                f"--vgdb-prefix={self.folder}/vgdb", f"--callgrind-out-file={self.folder}/profile", *super().command()]

    def tell_callgrind(self, *words: str) -> None:
        done = subprocess.run(["vgdb", f"--vgdb-prefix={self.folder}/vgdb", f"--pid={self.pid}", *words],
                              capture_output=True, text=True, timeout=120)
        if done.returncode != 0:
            raise RunFailed(f"vgdb {' '.join(words)}: {done.stderr.strip()}")

    def take_profile(self) -> str:
        """Returns what Callgrind has counted since the last call."""
        self.tell_callgrind("dump")
        (path,) = self.folder.glob("profile.*")
        text: str = path.read_text()
        path.unlink()
        return text


def totals(profile: str) -> tuple[int, int]:
    """Instructions and system calls. A cost line has an address, a line and these two; after "calls=", it repeats the callee's costs.

    Callgrind also counts the system calls of PERIODIC_FUNCTIONS. So an address has at most as many calls as counted executions.
    """
    instructions = system_calls = 0
    for block in profile.split("\nfn=")[1:]:
        costs = re.findall(r"^(0x\w+) \d+ (\d+)(?: (\d+))?", re.sub(r"\ncalls=.*\n.*", "", block), re.MULTILINE)
        executions: Counter[str] = Counter()
        calls: Counter[str] = Counter()
        for address, executed, called in costs:
            executions[address] += int(executed)
            calls[address] += int(called or 0)
        instructions += executions.total()
        system_calls += 0 if VDSO_FUNCTION.match(block) else (calls & executions).total()
    if not instructions or not system_calls:
        raise RunFailed("Callgrind's profile has no counts")
    return instructions, system_calls


def send_batches(load: Load, publisher: Any, subscriber: Any, batches: range) -> None:
    for batch in batches:
        numbers = range(batch * load.batch, (batch + 1) * load.batch)
        publisher.send_bytes(*(publish(load.topic(n), PAYLOAD, load.qos, publisher.next_id() if load.qos else None, 5,
                                       retain=load.is_retained) for n in numbers))
        if load.qos and any(publisher.expect(PUBACK).code >= 0x80 for _ in numbers):
            raise RunFailed(f"{load.title}: the broker refused a message")
        received = [subscriber.message(acknowledge=False) for _ in numbers if load.is_delivered]
        if load.qos and received:
            subscriber.send_bytes(*(ack(PUBACK, message.packet_id) for message in received))


def profiles_of(broker: CountedBroker, load: Load) -> Iterator[str]:
    topic_filter = load.topic(0) if load.is_delivered else None
    with client(broker, "publisher") as publisher, client(broker, load.name, topic_filter, durable=load.is_persistent) as subscriber:
        send_batches(load, publisher, subscriber, range(WARM_UP_BATCHES))
        broker.take_profile()
        for first in range(WARM_UP_BATCHES, WARM_UP_BATCHES + WINDOWS * BATCHES, BATCHES):
            send_batches(load, publisher, subscriber, range(first, first + BATCHES))
            yield broker.take_profile()


def measure(program: str, disk: str, profiles: Path) -> Iterator[tuple[str, float, float]]:
    """Yields each load's title, and its instructions and system calls per message. Its profile goes into the folder `profiles`."""
    if not shutil.which("valgrind"):
        raise RunFailed("valgrind is not installed")
    profiles.mkdir(parents=True, exist_ok=True)
    broker: Any = CountedBroker(SETTINGS, disk=disk)
    broker.program = program
    with broker:
        for n in range(OFFLINE_SESSIONS):
            subscribed(broker, f"offline-{n}", f"offline/{n}", 1)
        broker.tell_callgrind("instrumentation", "on")
        for load in LOADS:
            windows = [(*totals(profile), profile) for profile in profiles_of(broker, load)]
            instructions, _, profile = min(windows)
            system_calls = min(calls for _, calls, _ in windows)
            (profiles / load.name).write_text(profile)
            messages = BATCHES * load.batch
            yield load.title, instructions / messages, system_calls / messages
