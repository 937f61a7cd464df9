"""./dev chaos: a cluster of real processes under faults chosen by a seed, and what the ledgers of its clients say of it.

    chaos.py [--minutes M] [--seed S] [--nodes 3|5] [--only KIND,...] [--folder DIR]

Each node is a host of its own (support/network.py), whose links are cut, slowed down and made to lose; its disk fills up and
forgets what was not synced, its clock jumps (preloaded shims). Clients go from node to node with their sessions and publish at
QoS 0, 1 and 2 all the while; members of shared groups come and go (members.py); a setting is written and read everywhere.
Afterwards the faults are over, what was promised has to come, and two verdicts are given: of ledgers (ledger.py), and of the
setting (register.py).

A run is cut into rounds of a few minutes with a cluster and a seed of their own, the next seed being one higher: what is found
is found again from a short start, as far as instants can be led. Where there are no namespaces to be had, faults of links are
left out, and it says so.
"""
import argparse
import collections
import errno
import http.client
import os
import random
import shutil
import signal
import statistics
import struct
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from support.faults import faults  # noqa: E402
from support.mqtt import ledger  # noqa: E402
from support.faults import register  # noqa: E402
from support.faults.crash import PowerCutBroker, shim  # noqa: E402
from support.mqtt.ledger import WRITERS, Writer  # noqa: E402
from support.mqtt.members import Members, held_back  # noqa: E402
from support.mqtt.roaming import NOT_NOW, Roaming  # noqa: E402
from support.faults import network  # noqa: E402
from support.nodes.api import Api  # noqa: E402
from support.nodes.broker import BrokerFailed, binary  # noqa: E402
from support.nodes.cluster import Cluster  # noqa: E402

ROUND_S = 240
RATE = 100          # messages a second of each writer
PORT = 4370
PATIENCE = 60.0    # seconds until a cluster that is whole again must take messages
UNAVAILABLE = (*NOT_NOW, 0x97)    # of a CONNACK, MQTT 3 and 5: another node, or later
WINDOW = 32
CONF = f"""
mqtt.max_inflight = {WINDOW}
durable.disk_reserve = 0B
durable.disk_reserve_percent = 0
"""


# --- nodes -------------------------------------------------------------------


class Node(PowerCutBroker):
    """One whose disk and clock are the run's. It comes up when a majority has, and may wait for one when it stops."""

    start_timeout, stop_timeout = 120.0, 60.0

    def __init__(self, number, conf, *, host, seed):
        super().__init__(seed, conf, fail=f"write,/log/,1,{errno.ENOSPC},0")
        self.host, self.name = host, f"n{number + 1}@127.0.0.1"
        self.clock = self.folder / "clock"
        self.set_clock(0)
        self.env["LD_PRELOAD"] += f":{shim('clock_step')}"
        self.env["CLOCK_STEP_FILE"] = str(self.clock)

    def set_clock(self, seconds):
        if not self.clock.exists():
            self.clock.write_bytes(bytes(8))
        with open(self.clock, "r+b") as f:    # in place: it is mapped
            f.write(struct.pack("=q", int(seconds * 1e9)))

    def start(self):
        with self.host or nullcontext():
            return super().start()

    def forget(self):
        """An empty volume."""
        shutil.rmtree(self.data_dir)
        self.data_dir.mkdir()

    def address(self):
        """None: it takes no clients now."""
        try:
            return self.port() if self.running else None
        except (OSError, AttributeError, BrokerFailed):    # it is just being killed, on another thread
            return None

    def kill9(self):
        process, self.process = self.process, None    # first: it does not end by itself
        if process is not None:
            process.kill()
            process.wait()

    def crashed(self):
        """By itself, and not because its disk was full."""
        process = self.process
        return process is not None and process.poll() is not None and not self.failing_now.exists()


def certificate(folder, addresses):
    """One for all nodes, its own authority, and made yesterday: clocks go back, too."""
    (folder / "yesterday").write_bytes(struct.pack("=q", -86400 * 10**9))
    names = "subjectAltName=" + ",".join(f"IP:{address}" for address in addresses)
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout",
                    folder / "node.key", "-out", folder / "node.pem", "-subj", "/CN=node", "-days", "30", "-addext", names],
                   check=True, capture_output=True, timeout=60,
                   env={**os.environ, "LD_PRELOAD": str(shim("clock_step")), "CLOCK_STEP_FILE": str(folder / "yesterday")})
    return "\n".join([f'cluster.link.ssl_options {{ enable = true, cacertfile = "{folder}/node.pem"',
                      f'certfile = "{folder}/node.pem", keyfile = "{folder}/node.key" }}'])


# --- clients -----------------------------------------------------------------


class Flow:
    """How long after a fault each writer has an acknowledgement again, for something it sent after it."""

    def __init__(self, writers):
        self.began = time.monotonic()
        self.open = {w: (len(w.promised), collections.Counter(w.numbers)) for w in writers}
        self.took = []

    def look(self):
        for w, (seen, numbers) in list(self.open.items()):
            if any(number > numbers[topic, qos] for _, topic, qos, number in w.promised[seen:]):
                self.took.append(time.monotonic() - self.began)
                del self.open[w]

    def __str__(self):
        return "acknowledged again after " + ", ".join(f"{t:.2f}" for t in self.took) + " s" + " and not yet" * bool(self.open)


class Crowd(Roaming):
    """Clients that do not wait for ever: who has no answer for a while goes elsewhere, and leaves the old connection open."""

    def __init__(self, folder, seed, rate):
        super().__init__(folder, seed, writers=())
        self.rate = rate
        self.writers = [Writer(folder, *w, rng=self.rng, levels=(1, 2, 0)) for w in WRITERS]
        self.members = Members(folder, self.rng)
        self.readers += self.members.all
        self.clients += [*self.members.all, *self.writers]
        self.flows, self.next_load = [], 0.0
        self.waits = dict.fromkeys(self.clients, (0, 0.0, 0.0))    # what it had heard, since when, how long it waits
        for c in self.clients:
            c.tries_again_after = UNAVAILABLE

    def serve(self, nodes):
        now = time.monotonic()
        for c in self.clients:
            heard, since, patience = self.waits[c]
            if c.heard != heard or not self._wants_answer(c):
                self.waits[c] = c.heard, now, self.rng.uniform(1, 6)
            elif now - since > patience:
                c.peer = None
            if not c.connected and not self.members.is_away(c, now):
                self._connect(c, self.rng.choice(nodes))

    @staticmethod
    def _wants_answer(c):
        return c.connected and (not c.in_session or bool(getattr(c, "out", None)) or getattr(c, "is_waiting", False))

    def _connect(self, c, node):
        port = node.address()
        if port is None:
            return
        with node.host or nullcontext():
            c.connect(self.loop, port)
        self.waits[c] = c.heard, time.monotonic(), self.rng.uniform(1, 6)

    def turn(self):
        super().turn()
        for flow in self.flows:
            flow.look()

    def work(self):
        """Load, evenly."""
        now = time.monotonic()
        if now >= self.next_load:
            self.next_load = now + 0.05
            self.load(int(self.rate * 0.05))
        self.members.move(now)


class Setting:
    """Threads that write and read mqtt.max_awaiting_rel on any node."""

    FIRST = 100_000

    def __init__(self, nodes, seed, threads=3):
        self.nodes, self.history = nodes, []
        self.numbers = iter(range(self.FIRST, 1 << 31))
        self.lock, self.ending = threading.Lock(), threading.Event()
        self.threads = [threading.Thread(target=self._run, args=(random.Random(seed + n),)) for n in range(threads)]
        for t in self.threads:
            t.start()

    def _run(self, rng):
        tokens = {}
        while not self.ending.wait(rng.uniform(0, 0.4)):
            node = rng.choice(self.nodes)
            if node.address() is None:
                continue
            with node.host or nullcontext():
                try:
                    self._operate(node, rng, tokens)
                except (OSError, AttributeError, AssertionError, ValueError, http.client.HTTPException):    # no login, half an answer
                    tokens.pop((node, node.boots), None)

    def _operate(self, node, rng, tokens):
        key = node, node.boots
        if key not in tokens:
            tokens[key] = Api(node, timeout=5).login()
        if rng.random() < 0.4:
            answer = self._write(node, tokens[key])
        else:
            answer = self._read(node, tokens[key], newest=rng.random() < 0.5)
        if answer.status == 401:
            del tokens[key]

    def _write(self, node, api):
        with self.lock:
            o = register.Operation("write", next(self.numbers), time.monotonic(), where=node.name)
            self.history.append(o)
        answer = api.put("/configs/mqtt", {"max_awaiting_rel": o.value})
        if answer.status == 200:
            o.ended = time.monotonic()
        return answer

    def _read(self, node, api, newest):
        began = time.monotonic()
        if newest:
            with self.lock:
                other = next(self.numbers)
            answer = api.put("/mqtt/delayed", {"max_delayed_messages": other})
            if answer.status != 200:
                return answer
        answer = api.get("/configs/mqtt")
        value = answer.json["max_awaiting_rel"] if answer.status == 200 else 0
        if value >= self.FIRST:
            with self.lock:
                self.history.append(register.Operation("read", value, began, time.monotonic(), node.name, newest))
        return answer

    def end(self):
        self.ending.set()
        for t in self.threads:
            t.join()
        return register.judge(self.history)


# --- a round -----------------------------------------------------------------


class Round:
    def __init__(self, count, seed, folder, *, shards=4, conf="", rate=RATE, replicants=0):
        """The last of the nodes are the replicants."""
        self.seed, self.folder, self.groups, self.rate = seed, Path(folder), shards + 1, rate
        self.network = network.Network(count) if network.possible(2) else None
        hosts = self.network.hosts if self.network else [None] * count
        addresses = [f"{host.address}:{PORT}" for host in hosts] if self.network else None
        tls = certificate(self.folder, [host.address for host in hosts]) if self.network else ""
        roles = ["core"] * (count - replicants) + ["replicant"] * replicants
        self.cluster = Cluster(count, f"{CONF}\n{tls}\n{conf}", addresses=addresses, later=replicants,
                               make=lambda number, text: Node(number, f"{text}\nnode.role = {roles[number]}",
                                                              host=hosts[number], seed=seed + number), timeout_scale=1)
        self.nodes = self.cluster.first = self.cluster.nodes
        self.strikers = ThreadPoolExecutor(2)
        self.struck, self.took = collections.Counter(), collections.defaultdict(list)
        self.wrong = []

    def __enter__(self):
        try:
            self.cluster.__enter__()
        except BaseException:
            self._close()
            raise
        return self

    def __exit__(self, *error):
        try:
            for node in self.nodes:    # one that stands still would not stop
                if node.running:
                    node.process.send_signal(signal.SIGCONT)
                if error[0]:
                    node.kill9()
            self.cluster.__exit__(*error)
        finally:
            self._close()

    def _close(self):
        self.strikers.shutdown()
        if self.network:
            self.network.close()

    def ctl(self, node, *words):
        return subprocess.run([binary(), "ctl", "--data", node.data_dir, *words], capture_output=True, text=True,
                              timeout=60).stdout

    def run(self, plan, say=lambda text: None):
        """Returns the verdict of the ledgers; what else went wrong is in self.wrong."""
        setting = Setting(self.nodes, self.seed)
        self.history = setting.history
        try:
            with Crowd(self.folder, self.seed, self.rate) as crowd:
                crowd.subscribe(self.nodes)
                for strikes, quiet_s in plan:
                    flow = self._strike(crowd, strikes, quiet_s)
                    say(f"{' & '.join(map(str, strikes))}: {flow}")
                    if self.wrong:
                        break
                self._finish(crowd)
                say(f"faults are over, {crowd.missing()} to come")
        finally:
            self.wrong += setting.end()
        return ledger.judge(self.folder)

    def _finish(self, crowd):
        """No new load, and everything promised arrives; or nothing does any more."""
        crowd.load(0)
        crowd.members.all_come()    # nobody is still connected where it does not listen any more
        self._wait(crowd, lambda: not crowd.members.are_there())
        crowd.members.one_of_each_leaves()
        self._wait(crowd, lambda: held_back(crowd.owed(), WINDOW) or any(w.out for w in crowd.writers))
        for topic_filter, qos, messages in held_back(crowd.owed(), WINDOW):
            self.wrong.append(f"{topic_filter}: a member that is away keeps {len(messages)} messages of QoS {qos}, "
                              f"such as {messages[0]}")
        crowd.members.all_come()
        self._wait(crowd, crowd.missing)
        until = time.monotonic() + 2    # what comes twice
        while time.monotonic() < until:
            crowd.turn()

    def _wait(self, crowd, what_lacks):
        """Until nothing does, or nothing comes any more."""
        came, since = -1, time.monotonic()
        while time.monotonic() - since < PATIENCE and what_lacks():
            until = time.monotonic() + 0.5
            while time.monotonic() < until:
                crowd.serve(self.nodes)
                crowd.turn()
            for m in crowd.members.all:
                m.ask()
            now_there = sum(len(s.taken) for r in crowd.readers for s in r.subscriptions)
            if now_there != came:
                came, since = now_there, time.monotonic()

    def _strike(self, crowd, strikes, quiet_s):
        """One or two faults from their beginning to their end, and some quiet; returns the flow of acknowledgements."""
        self.begun = 0
        running = [self.strikers.submit(self._suffer, fault) for fault in strikes]
        while self.begun < len(strikes) and not all(r.done() for r in running):
            self._turn(crowd)
        flow = Flow(crowd.writers)
        crowd.flows = [flow]
        while not all(r.done() for r in running):
            self._turn(crowd)
        for fault, r in zip(strikes, running):
            self.struck[fault.kind] += 1
            if r.exception():
                self.wrong.append(f"{fault}: {r.exception()}")
        until = time.monotonic() + quiet_s
        while time.monotonic() < until or flow.open and time.monotonic() < until + PATIENCE:
            self._turn(crowd)
        if flow.open:
            self.wrong.append(f"{' & '.join(map(str, strikes))}: no acknowledgement {PATIENCE:.0f} s after its end for "
                              + ", ".join(w.client_id for w in flow.open))
        for fault in strikes if len(strikes) == 1 else ():
            self.took[fault.kind].append(flow)
        return flow

    def _suffer(self, fault):
        steps = faults.KINDS[fault.kind](self, fault, *(self.nodes[n] for n in fault.nodes))
        next(steps)
        self.begun += 1
        time.sleep(fault.seconds)
        next(steps, None)

    def _turn(self, crowd):
        crowd.serve(self.nodes)
        crowd.work()
        crowd.turn()
        for node in self.nodes:
            if node.crashed():
                self.wrong.append(str(node._failed(f"{node.name} ended by itself, with status {node.process.returncode}")))
                node.process = None


# --- the command -------------------------------------------------------------


def report(total, struck, took, wrong):
    print("faults: " + ", ".join(f"{kind} {n}" for kind, n in sorted(struck.items())) + f"; {sum(struck.values())} in all")
    print("acknowledged again after a fault that came alone, first and last of the writers, median and longest in seconds:")
    for kind, flows in sorted(took.items()):
        first, last = [f.took[0] for f in flows if f.took], [f.took[-1] for f in flows if not f.open]
        if first and last:
            print(f"  {kind:18} first {statistics.median(first):6.2f} {max(first):6.2f}   "
                  f"last {statistics.median(last):6.2f} {max(last):6.2f}   of {len(flows)}")
    print("messages: " + " ".join(f"{name}={n}" for name, n in total.items()))
    print(f"violations: {len(wrong)}")
    for what in wrong:
        print(f"  {what}")


SLICE_SEED = 20261223
SLICE_KINDS = ["kill -9", "stop", "cut", "cut one way", "blackhole", "lossy"]    # the others need much time on a slow machine


def run_slice(folder, seconds):
    """What the test suites run: a fixed seed, and 20 messages a second of each writer."""
    plan = faults.plan(SLICE_SEED, 3, seconds, network=network.possible(2), only=SLICE_KINDS)
    with Round(3, SLICE_SEED, folder, rate=20) as r:
        verdict = r.run(plan)
        assert verdict.clean and not r.wrong, f"{r.wrong} {verdict}"
        assert sum(r.struck.values()) == sum(len(strikes) for strikes, _ in plan)


def main():
    options = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    options.add_argument("--minutes", type=float, default=5)
    options.add_argument("--seed", type=int, default=random.randrange(1 << 31))
    options.add_argument("--nodes", type=int, default=3, choices=(3, 5))
    options.add_argument("--replicants", type=int, default=0, help="of the nodes, where there are five")
    options.add_argument("--replicas", type=int, default=0, choices=(0, 3), help="durable.replicas")
    options.add_argument("--only", help="kinds of faults, with commas: " + ", ".join(faults.KINDS))
    options.add_argument("--folder", help="where the ledgers stay")
    o = options.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    network.become_root()
    if not network.possible(2):
        print("no network namespaces here: all nodes are on loopback, and no fault strikes their links")
    root = Path(o.folder or tempfile.mkdtemp(prefix="mainspring-chaos-"))
    total, struck, took, wrong = collections.Counter(), collections.Counter(), collections.defaultdict(list), []
    started, seed = time.monotonic(), o.seed
    print(f"seed {seed}, {o.nodes} nodes, ledgers in {root}", flush=True)
    try:
        while (left := o.minutes * 60 - (time.monotonic() - started)) > 0 and not wrong:
            folder = root / str(seed)
            folder.mkdir(parents=True)
            try:
                wrong += one_round(o, seed, min(left, ROUND_S), folder, total, struck, took)
            except BrokerFailed as e:    # at the start or at the end, without a fault
                wrong.append(str(e))
            seed += 1
    except KeyboardInterrupt:
        print("stopped")
    report(total, struck, took, wrong)
    if wrong:
        print(f"FAILED, seed {seed - 1}; ledgers and logs in {root}")
        return 1
    if not o.folder:
        shutil.rmtree(root)
    return 0


def one_round(o, seed, seconds, folder, total, struck, took):
    plan = faults.plan(seed, o.nodes, seconds, network=network.possible(2), only=o.only and o.only.split(","))
    print(f"round of seed {seed}, {len(plan)} times:")
    for strikes, quiet_s in plan:
        print(f"  {' & '.join(map(str, strikes))}, then {quiet_s:.1f} s of quiet")
    with Round(o.nodes, seed, folder, replicants=o.replicants, conf=f"durable.replicas = {o.replicas}") as r:
        try:
            verdict = r.run(plan, lambda text: print(f"  {time.strftime('%H:%M:%S')} {text}", flush=True))
        except (AssertionError, KeyError) as e:    # a client was told what it must not be told
            r.wrong.append(f"a client: {e!r}\n{traceback.format_exc()}")
            verdict = ledger.judge(folder)
        r.wrong += [f"{kind}: {n} times, such as {e}" for kind, n in verdict.faults.items() for e in verdict.examples[kind]]
        if r.wrong:
            for node in r.nodes:
                shutil.copy(node.log_file, folder / f"{node.name}.log")
    total.update({k: getattr(verdict, k) for k in ("offered", "promised", "owed", "taken", "again", "resent")})
    total.update(settings=len(r.history))
    struck.update(r.struck)
    for kind, flows in r.took.items():
        took[kind] += flows
    print(f"  {verdict}", flush=True)
    return r.wrong


if __name__ == "__main__":
    sys.exit(main())
