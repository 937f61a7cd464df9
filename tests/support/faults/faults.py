"""What happens to the nodes of chaos.py: kinds of faults, and a plan of them by seed.

Each kind is a function of the run and the nodes it strikes, and a generator: what stands before its `yield` begins the fault,
what follows ends it. Both run beside the clients, on threads of the cluster.
"""
import random
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

PATIENCE = 60.0
KINDS = {}


@dataclass
class Fault:
    kind: str
    nodes: tuple      # numbers from 0, the first is struck; links go from it to the others
    seconds: float    # until it is over
    size: float       # 0 to 1: how bad, where that can be said

    def __str__(self):
        return f"{self.kind} {'+'.join(f'n{n + 1}' for n in self.nodes)} {self.seconds:.1f}s"


def kind(name, *, weight=2, longest_s=6.0, network=False, reach=lambda count: 1):
    """reach: how many nodes are part of it."""
    def note(function):
        KINDS[name] = function
        function.weight, function.longest_s, function.network, function.reach = weight, longest_s, network, reach
        return function
    return note


def plan(seed, count, seconds, *, network=True, only=None):
    """Rounds of one or two faults at a time, and the quiet after each: [(faults, quiet_s)]. Two are never both of the network
    or both of the nodes, so that each can be told from the other."""
    rng, rounds, total = random.Random(seed), [], 0.0
    while total < seconds:
        faults = []
        for of_network in rng.choice(((False,), (True,), (False, True))):
            names = [n for n, f in KINDS.items() if f.network == of_network and (network or not f.network)
                     and (only is None or n in only)]
            if names:
                name = rng.choices(names, [KINDS[n].weight for n in names])[0]
                faults.append(Fault(name, tuple(rng.sample(range(count), KINDS[name].reach(count))),
                                    rng.uniform(0.3, KINDS[name].longest_s), rng.random()))
        if faults:
            rounds.append((faults, rng.uniform(0.5, 4.0)))
            total += max(f.seconds for f in faults) + rounds[-1][1]
    return rounds


# --- nodes -------------------------------------------------------------------


@kind("kill -9", weight=4)
def kill(run, fault, node, *_):
    node.kill9()
    yield
    run.cluster.start(node)


@kind("stop", weight=4, longest_s=8.0)
def stop(run, fault, node, *_):
    """It stands still, and does not know that it did."""
    node.process.send_signal(signal.SIGSTOP)
    yield
    node.process.send_signal(signal.SIGCONT)


@kind("power cut")
def power_cut(run, fault, node, *_):
    node.kill9()
    node.died()
    yield
    run.cluster.start(node)


@kind("power cut of all", weight=1, longest_s=2.0, reach=lambda count: count)
def power_cut_of_all(run, fault, *nodes):
    with ThreadPoolExecutor(len(nodes)) as killers:    # in one instant
        list(killers.map(lambda node: node.kill9(), nodes))
    for node in nodes:
        node.died()
    yield
    run.cluster.start(*nodes)


@kind("disk full")
def disk_full(run, fault, node, *_):
    """The next write to the log fails, and with it the process."""
    node.begin_to_fail()
    yield
    node.kill9()    # a write may have failed just now: it would be about to end
    node.failing_now.unlink()
    run.cluster.start(node)


@kind("clock step")
def clock_step(run, fault, node, *_):
    """Up to half an hour, forwards or back; and back again."""
    node.set_clock((1 if fault.size < 0.5 else -1) * 1800 * (2 * fault.size % 1) ** 3)
    yield
    node.set_clock(0)


@kind("leaders moved", weight=1, longest_s=4.0)
def leaders_moved(run, fault, node, *_):
    """Others lead what it led, and give it back; its clients stay, since load balancers are given an hour."""
    rebalance(run, node, "Rebalance type: evacuation", "start", "--evacuation", "--wait-health-check", "3600")
    yield
    rebalance(run, node, "Rebalance disabled", "stop")


def rebalance(run, node, until, *words):
    """Again while its status says something else: a fault of the network may keep the node from a majority."""
    deadline = time.monotonic() + PATIENCE
    while until not in run.ctl(node, "rebalance", "node-status"):
        answer = run.ctl(node, "rebalance", *words)
        assert time.monotonic() < deadline, answer


@kind("replaced", weight=1, longest_s=1.0, reach=lambda count: 2)
def replaced(run, fault, node, other, *_):
    """It leaves the cluster, and a node with an empty volume comes in its place."""
    known = {n: n.log_text().count("to=removed") for n in run.nodes}
    left = run.ctl(other, "cluster", "force-leave", node.name)
    deadline = time.monotonic() + PATIENCE
    while ("successfully" in left and time.monotonic() < deadline
           and sum(n.log_text().count("to=removed") - count for n, count in known.items()) < run.groups):
        time.sleep(0.1)
    yield
    if "successfully" in left:
        node.kill9()
        node.forget()
        run.cluster.start(node)


# --- links -------------------------------------------------------------------


def link_fault(name, *, there=None, back=None, reach=lambda count: count, **how):
    """The first node's links to the others of the fault: what it sends, and what comes back; by how bad the fault is."""
    def strike(run, fault, node, *others):
        links = [(node.host, other.host, there) for other in others] + [(other.host, node.host, back) for other in others]
        for sender, receiver, harm in links:
            if harm:
                run.network.link(sender, receiver, **harm(fault.size))
        yield
        for sender, receiver, _ in links:
            run.network.link(sender, receiver)
    kind(name, network=True, reach=reach, **how)(strike)


NOTHING = lambda size: {"drop": 1.0}    # noqa: E731
SLOW = lambda size: {"delay_s": 0.005 + 0.3 * size ** 2}    # noqa: E731
LOSSY = lambda size: {"drop": 0.01 + 0.3 * size}    # noqa: E731

link_fault("cut", there=NOTHING, back=NOTHING, reach=lambda count: 2, weight=3, longest_s=8.0)
link_fault("cut one way", there=NOTHING, reach=lambda count: 2, weight=3, longest_s=8.0)
link_fault("blackhole", there=NOTHING, back=NOTHING, weight=3, longest_s=10.0)
link_fault("deaf", back=NOTHING, weight=1, longest_s=8.0)
link_fault("mute", there=NOTHING, weight=1, longest_s=8.0)
link_fault("slow", there=SLOW, back=SLOW, longest_s=10.0)
link_fault("lossy", there=LOSSY, back=LOSSY, longest_s=10.0)
