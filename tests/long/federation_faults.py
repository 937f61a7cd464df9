"""./dev test-federation: an edge broker and three cloud nodes under faults chosen by a seed, judged by their clients' ledgers.

Devices publish at the edge, and clients in the cloud send commands, at QoS 1 and 2. Persistent subscribers on both sides take
the whole site, so a message that loops back counts as duplicated. A run is cut into rounds, each with new brokers and the next seed.
Rounds mostly wait, so several run at once.

Power cuts come from a preloaded library, which a static file cannot load. With --edge, the static file runs every life of the
edge except those that end in a power cut; the dynamically linked program runs those, on the same data.
"""
import argparse
import collections
import itertools
import multiprocessing
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from long import chaos  # noqa: E402
from support.faults import faults  # noqa: E402
from support.faults.crash import PowerCutBroker  # noqa: E402
from support.faults.wan import Wan  # noqa: E402
from support.mqtt import ledger  # noqa: E402
from support.nodes.broker import binary, certificates  # noqa: E402
from support.nodes.cluster import Cluster  # noqa: E402
from support.nodes.plant_and_cloud import SiteFile, cloud_conf, link_conf  # noqa: E402
from support.nodes.ports import free_port  # noqa: E402
from support.servers.authority import Authority  # noqa: E402

PATIENCE = 300.0    # only a hang may exceed it, not a busy machine
ROUND_FAULTS = 25
NOT_CARRIED_OUT = "node lost (not carried out)"
LINE = "renata/basel/hall1/line1/s7"
AT_EDGE = ("plc1", "plc2", "gateway", "machines", "local")
READERS = (
    ("historian", (("renata/basel/#", 2),), 5),
    ("alarms", (("renata/+/+/+/+/+/alarm", 2),), 4),
    ("machines", ((f"{LINE}/+/cmd", 2),), 4),
    ("local", (("renata/basel/#", 2),), 5),
)


def writers(topics):
    return (
        ("plc1", (f"{LINE}/plc1/process", f"{LINE}/plc1/alarm"), 4),
        ("plc2", (f"{LINE}/plc2/process", f"{LINE}/plc2/alarm"), 5),
        ("gateway", [f"{LINE}/gateway/tag{i}" for i in range(topics)], 5),
        ("scada", (f"{LINE}/plc1/cmd", f"{LINE}/plc2/cmd"), 5),
    )


class Edge(SiteFile, PowerCutBroker):
    host = None
    address, kill9, crashed = chaos.Node.address, chaos.Node.kill9, chaos.Node.crashed
    name = "edge"

    def __init__(self, link, seed, static, deaths):
        """deaths: for each life, whether it ends in a power cut."""
        super().__init__(link, seed)
        self.static, self.deaths = static, iter(deaths)

    def start(self):
        self.program = None if next(self.deaths, False) else self.static
        return super().start()


# --- faults ------------------------------------------------------------------


def link_cut(run, fault):
    run.wan.cut()
    yield
    run.wan.restore()


def link_blackholed(run, fault):
    run.wan.blackhole(forget=fault.size < 0.5)
    yield
    run.wan.restore()


def link_slow(run, fault):
    run.wan.shape(rtt_s=0.6 * fault.size, bits_per_s=1e6)
    yield
    run.wan.shape()


def node_lost(run, fault, node, *others):
    boots = node.boots
    yield from faults.replaced(run, fault, node, *others)
    if node.boots == boots:    # the cluster did not let it go, as right after another fault
        fault.kind = NOT_CARRIED_OUT


def of_edge(kind):
    return lambda run, fault: kind(run, fault, run.edge)


def of_cloud(kind):
    """Two times in three, the first node is the one that has the link."""
    def strike(run, fault):
        nodes = [run.nodes[n] for n in fault.nodes]
        if fault.size < 2 / 3:
            nodes.sort(key=lambda node: run.tls_ports[run.nodes.index(node)] != run.wan.target)
        return kind(run, fault, *nodes)
    return strike


# name: (part, weight, longest seconds, generator as in faults.py)
KINDS = {
    "link cut": ("link", 4, 3.0, link_cut),
    "link blackholed": ("link", 4, 5.0, link_blackholed),
    "link slow": ("link", 1, 2.0, link_slow),
    "edge kill -9": ("edge", 4, 0.5, of_edge(faults.kill)),
    "edge power cut": ("edge", 4, 0.5, of_edge(faults.power_cut)),
    "edge stop": ("edge", 1, 4.0, of_edge(faults.stop)),
    "node kill -9": ("cloud", 4, 2.0, of_cloud(faults.kill)),
    "node power cut": ("cloud", 3, 2.0, of_cloud(faults.power_cut)),
    "node stop": ("cloud", 1, 5.0, of_cloud(faults.stop)),
    "node lost": ("cloud", 1, 0.5, of_cloud(node_lost)),
    "cloud power cut": ("cloud", 1, 1.0, of_cloud(faults.power_cut_of_all)),
}


@dataclass
class Step:
    faults: list          # at the same time, each of another part
    awaits_all: bool      # until all that was promised has crossed the link; else only until something has
    quiet_s: float


def make_step(rng, names):
    return Step([faults.Fault(name, tuple(rng.sample(range(3), 3)), rng.uniform(0.1, KINDS[name][2]), rng.random()) for name in names],
                rng.random() < 0.3, rng.uniform(0, 0.5))


def plan(seed, count, only=None):
    rng, steps = random.Random(seed), []
    while count > 0:
        names = []
        for part in rng.sample(("link", "edge", "cloud"), min(count, rng.choice((1, 1, 2, 2, 3)))):
            if choices := [name for name in only or KINDS if KINDS[name][0] == part]:
                names += rng.choices(choices, [KINDS[name][1] for name in choices])
        if names:
            steps.append(make_step(rng, names))
            count -= len(names)
    return steps


# --- a round -----------------------------------------------------------------


class Clients(ledger.Field):
    """Each connects to its own side, and leaves a node that does not answer."""

    def __init__(self, folder, seed, rate, topics):
        super().__init__(folder, seed, readers=READERS, writers=writers(topics))
        self.rate, self.next_load = rate, 0.0
        self.waits = dict.fromkeys(self.clients, (0, 0.0, 0.0))
        for c in self.clients:
            c.tries_again_after = chaos.UNAVAILABLE

    _connect = chaos.Crowd._connect

    def serve(self, run):
        now = time.monotonic()
        for c in self.clients:
            heard, since, patience = self.waits[c]
            if c.heard != heard or not chaos.Crowd._wants_answer(c):
                self.waits[c] = c.heard, now, self.rng.uniform(3, 8)
            elif now - since > patience:
                c.peer = None
            if not c.connected:
                self._connect(c, run.edge if c.client_id in AT_EDGE else self.rng.choice(run.nodes))
        if now >= self.next_load:
            self.next_load = now + 0.05
            self.load(int(self.rate * 0.05))

    def crossings(self):
        """For each direction: a writer, and a subscription on the other side that takes all of its messages."""
        by_name = {c.client_id: c for c in self.clients}
        return [(by_name[w], by_name[r].subscriptions[0]) for w, r in (("gateway", "historian"), ("scada", "machines"))]


class Round:
    def __init__(self, seed, folder, steps, *, static=None, rate=100, topics=1000):
        self.seed, self.folder, self.steps, self.rate, self.topics = seed, Path(folder), steps, rate, topics
        self.authority = Authority(self.folder, "sites")
        self.tls_ports = [free_port() for _ in range(3)]
        self.cluster = Cluster(3, chaos.CONF, timeout_scale=1, make=lambda number, text: chaos.Node(
            number, text + cloud_conf(self.authority, self.tls_ports[number]), host=None, seed=seed + number))
        self.nodes, self.groups = self.cluster.nodes, 5
        self.wan = Wan(self.tls_ports)
        deaths = [f.kind == "edge power cut" for step in steps for f in step.faults if f.kind in ("edge power cut", "edge kill -9")]
        self.edge = Edge(link_conf(self.authority, self.wan.port), seed, static, deaths)
        self.struck, self.wrong = collections.Counter(), []

    def ctl(self, node, *words):
        return subprocess.run([binary(), "ctl", "--data", node.data_dir, *words], capture_output=True, text=True, timeout=PATIENCE).stdout

    def run(self, say=lambda text: None):
        """Returns the verdict. self.wrong has its faults, and whatever else went wrong; the logs are then kept."""
        with ExitStack() as stack:
            for part in (self.cluster, self.wan, self.edge):
                stack.enter_context(part)
            self.strikers = stack.enter_context(ThreadPoolExecutor(3))
            with Clients(self.folder, self.seed, 0, self.topics) as self.clients:
                try:
                    self._play(say)
                except (AssertionError, KeyError) as e:
                    self.wrong.append(f"{e!r}\n{traceback.format_exc()}")
            verdict = ledger.judge(self.folder)
            self.wrong += [f"{kind}: {n} times, such as {verdict.examples[kind][0]}" for kind, n in verdict.faults.items()]
            if self.wrong:
                self.strikers.shutdown()
                self._keep_evidence()
        return verdict

    def _keep_evidence(self):
        for broker in (self.edge, *self.nodes):
            shutil.copy(broker.log_file, self.folder / f"{broker.name}.log")
            if broker.running:
                (self.folder / f"{broker.name}.status").write_text(self.ctl(broker, "federation", "--json"))
            broker.kill9()

    def _play(self, say):
        clients = self.clients
        self._until(lambda: "Site(basel, state=connected" in self.ctl(self.nodes[0], "federation"), "the link did not come up")
        self._until(lambda: all(r.subscribed for r in clients.readers), "the subscribers were not served")
        clients.rate = self.rate
        self._await_crossing(everything=True)
        for step in self.steps:
            running = [self.strikers.submit(self._suffer, fault) for fault in step.faults]
            self._until(lambda: all(r.done() for r in running), "a fault did not end", 4 * PATIENCE)
            for r in running:
                r.result()
            self.struck.update(fault.kind for fault in step.faults)
            began = time.monotonic()
            say(" & ".join(f"{f.kind} {f.seconds:.1f}s" for f in step.faults))
            self._await_crossing(step.awaits_all)
            say(f"    {'drained' if step.awaits_all else 'flowing'} after {time.monotonic() - began:.1f} s")
            self._turn_for(step.quiet_s)
        self._await_crossing(everything=True)
        clients.rate = 0
        self._turn_for(0.2)
        self._until(lambda: self._turn_for(0.3) or not (any(w.out for w in clients.writers) or clients.missing()),
                    "promised messages did not arrive")

    def _await_crossing(self, everything):
        for writer, subscription in self.clients.crossings():
            promised = len(writer.promised)
            if everything:
                self._until(lambda: len(writer.promised) > promised and writer.promised[promised] in subscription.taken,
                            f"no new message of {writer.client_id} crossed the link")
            else:
                waiting = next((i for i in range(promised, 0, -1) if writer.promised[i - 1] in subscription.taken), 0)
                self._until(lambda: len(writer.promised) > waiting and writer.promised[waiting] in subscription.taken,
                            f"the backlog of {writer.client_id} does not drain")

    def _suffer(self, fault):
        steps = KINDS[fault.kind][3](self, fault)
        next(steps)
        time.sleep(fault.seconds)
        next(steps, None)

    def _turn_for(self, seconds):
        end = time.monotonic() + seconds
        self._until(lambda: time.monotonic() >= end, "")

    def _until(self, holds, complaint, patience=PATIENCE):
        deadline = time.monotonic() + patience
        while not holds():
            assert time.monotonic() < deadline, f"after {patience:.0f} s {complaint}"
            self.clients.serve(self)
            self.clients.turn()
            for broker in (self.edge, *self.nodes):
                assert not broker.crashed(), broker._failed(f"{broker.name} ended by itself")


def start_job():
    """Each job gets ports of its own from free_port(), and ends its brokers when it is terminated."""
    os.environ["PYTEST_XDIST_WORKER"] = f"gw{multiprocessing.current_process().name.rpartition('-')[2]}"
    faults.PATIENCE = PATIENCE
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))


def play_round(job):
    """Returns the faults by kind and the ledgers' totals, or None after a failure."""
    o, root, seed, count = job
    folder = root / str(seed)
    folder.mkdir(parents=True)
    r = Round(seed, folder, plan(seed, count, o.only), static=o.edge, rate=o.rate)
    verdict = r.run(lambda text: print(f"{time.strftime('%H:%M:%S')} seed {seed}: {text}", flush=True))
    print(f"seed {seed}: {verdict}", flush=True)
    if r.wrong or not verdict.clean:
        print("\n".join(r.wrong), f"FAILED with --seed {seed}; ledgers and logs are in {folder}", sep="\n", flush=True)
        return None
    del r.struck[NOT_CARRIED_OUT]
    return r.struck, {"promised": verdict.promised, "delivered": verdict.taken, "repeated_at_qos_1": verdict.again}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--faults", type=int, default=500)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--jobs", type=int, default=2, choices=range(1, 9), metavar="1..8", help="rounds at a time")
    parser.add_argument("--edge", type=lambda path: Path(path).resolve(), help="the static file")
    parser.add_argument("--rate", type=int, default=100, help="messages a second of each of the four publishers, at least 20")
    parser.add_argument("--only", type=lambda text: text.split(","), help="kinds of faults, with commas: " + ", ".join(KINDS))
    parser.add_argument("--folder", help="keep the ledgers here")
    o = parser.parse_args()
    if unknown := set(o.only or ()) - set(KINDS):
        parser.error(f"no such kind of fault: {', '.join(unknown)}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    root = Path(o.folder or tempfile.mkdtemp(prefix="mainspring-federation-"))
    struck, total = collections.Counter(), collections.Counter()
    seeds = itertools.count(o.seed)
    certificates()    # the jobs share them, and this process removes them
    with multiprocessing.get_context("fork").Pool(o.jobs, start_job) as pool:
        while (left := o.faults - sum(struck.values())) > 0:    # further rounds make up for faults that were not carried out
            jobs = [(o, root, next(seeds), min(ROUND_FAULTS, left - first)) for first in range(0, left, ROUND_FAULTS)]
            for result in pool.imap_unordered(play_round, jobs):
                if not result:
                    return 1
                struck += result[0]
                total.update(result[1])
    print(f"{sum(struck.values())} faults: " + ", ".join(f"{kind} {n}" for kind, n in sorted(struck.items())))
    print(", ".join(f"{name} {n}" for name, n in total.items()) + "; 0 lost, 0 doubled, 0 reordered")
    if not o.folder:
        shutil.rmtree(root)
    return 0


if __name__ == "__main__":
    sys.exit(main())
