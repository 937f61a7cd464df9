"""What a run has observed. The checks read only this record and the clients' ledgers."""
import dataclasses
import json
import time
from collections import defaultdict
from dataclasses import dataclass, field
from pathlib import Path

LONGEST_TICK_S = 0.5


class Clock:
    """Seconds for which the test itself has run. A stall of the machine counts as one tick, so it exceeds no time limit."""

    def __init__(self):
        self.now, self._ticked = 0.0, time.monotonic()

    def tick(self):
        now = time.monotonic()
        self.now += min(now - self._ticked, LONGEST_TICK_S)
        self._ticked = now


@dataclass
class Sample:
    """One scrape of a broker."""
    at: float
    broker: str
    life: int = 1                                 # counts the broker's starts
    is_ready: bool = False
    alarms: list = field(default_factory=list)
    losses: dict = field(default_factory=dict)    # counters of lost messages that are above zero
    memory_bytes: int = 0
    disk_bytes: int = 0


@dataclass
class Probe:
    """A new durable client has tried to subscribe, publish and receive its message on one node."""
    began: float
    ended: float
    node: str
    problem: str = ""    # empty: it was served


@dataclass
class Login:
    """A client whose access was taken away has tried to connect to one node."""
    began: float
    node: str
    client: str
    is_admitted: bool


@dataclass
class Revocation:
    at: float         # when the product confirmed it
    limit_s: float    # for how long a node may still admit the client


@dataclass
class Strike:
    """A fault as it was carried out."""
    kind: str
    began: float
    ended: float
    alarms: list = field(default_factory=list)    # patterns of NAME@BROKER; if the fault is long, one of them must be raised


@dataclass
class Count:
    """One of the product's counters, and the value that the ledgers give."""
    name: str
    reported: float
    expected: float


@dataclass
class Claim:
    """A node has said that the lake has all that a site acknowledged before a time."""
    site: str
    until_ms: int
    round: int    # of completeness.py
    at_ms: int


@dataclass
class Record:
    folder: Path                                       # of the ledgers
    samples: list = field(default_factory=list)
    probes: list = field(default_factory=list)
    logins: list = field(default_factory=list)
    revocations: dict = field(default_factory=dict)    # by client
    trespasses: list = field(default_factory=list)     # the reason codes of publishes that the access rules forbid
    strikes: list = field(default_factory=list)
    setting_history: list = field(default_factory=list)    # of register.Operation
    progress: dict = field(default_factory=lambda: defaultdict(list))    # service: times at which it worked, or was not meant to
    announced_drops: dict = field(default_factory=dict)    # by "BROKER/LIFE", what a forgotten session lost on a full volume
    counts: list = field(default_factory=list)
    readings: dict = field(default_factory=dict)         # of the native drivers, by topic, as Line.series() gives them
    last_readings: dict = field(default_factory=dict)    # by topic, how far its device had come when the faults were over
    sensor_readings: list = field(default_factory=list)     # the input of silent_sensor.py: (topic, time, value)
    silences: list = field(default_factory=list)            # its results
    claims: list = field(default_factory=list)
    arrivals: list = field(default_factory=list)            # (site, Unix ms, round): by that round, the lake had all that was acknowledged by then
    complete_by_ms: dict = field(default_factory=dict)      # by site, the time that its claims have to reach in the end
    site_clock_steps: dict = field(default_factory=dict)    # by site, the Unix ms of its first one
    node_clock_steps: list = field(default_factory=list)    # (Unix ms, seconds)
    last_alarms: list = field(default_factory=list)    # what stayed active after all faults had ended
    steady_since: float = None                         # in a long run: from then on, the witnesses are not restarted
    witnesses: list = field(default_factory=list)
    held_back: list = field(default_factory=list)      # what absent members of shared groups kept from the others
    faults_ended: float = None
    is_complete: bool = False                          # everything has had its time to arrive
    problems: list = field(default_factory=list)       # what went wrong outside the checks, such as a crash

    def samples_of(self, broker):
        return [sample for sample in self.samples if sample.broker == broker]

    def save(self):
        members = {name: value for name, value in vars(self).items() if name != "folder"}
        (self.folder / "record.json").write_text(json.dumps(members, default=dataclasses.asdict))
