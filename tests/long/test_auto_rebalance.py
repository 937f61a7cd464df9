"""With cluster.auto_rebalance, clients move to a node that joins, without a command."""
import collections
import itertools
import json
import struct
import time

from support.faults.power_cut import preload
from support.mqtt.mqtt_raw import Client
from support.nodes.broker import binary, shim
from support.nodes.cluster import Cluster
from support.nodes.cluster_steps import PATIENCE, ctl
from support.nodes.ctl import ok
from support.nodes.lifecycle import pod, start, wait_until_ready
from support.waiting import eventually

ON = "cluster.auto_rebalance { enable = true, wait = 1s, duration = 1h }"    # one client a second on each node
STARTS_ALONE = "\ncluster.bootstrap_wait = 1s"


class Fleet:
    """Clients that connect again at once, each time to the next of `targets`. A refusal fails the test."""

    def __init__(self, count, targets):
        self.targets, self.disconnections = itertools.cycle(targets), collections.Counter()
        self.clients = {name: self.connect(name) for name in (f"device-{number}" for number in range(count))}

    def connect(self, name):
        node = next(self.targets)
        client = Client(node.port(), timeout=PATIENCE)
        assert client.connect(name, keepalive=0).code == 0
        return node, client

    def count_on(self, node):
        for name, (_, client) in self.clients.items():
            if not client.is_open():
                self.disconnections[name] += 1
                self.clients[name] = self.connect(name)
        return sum(there is node for there, _ in self.clients.values())

    def stays_for_three_rounds(self, node):
        """The broker disconnects clients once a second."""
        self.count_on(node)
        before = self.disconnections.copy()
        time.sleep(3)
        self.count_on(node)
        return self.disconnections == before


def is_rebalancing(node):
    return "disabled" not in ctl(node, "rebalance", "node-status")


def switch_on(*nodes):
    for node in nodes:
        node.conf_file.write_text(node.conf_file.read_text() + "\ncluster.auto_rebalance.enable = true\n")
        ok(node, "conf", "reload")


def test_clients_move_until_the_nodes_are_even():
    cluster = Cluster(3, ON, later=1, make=pod)
    with cluster as (one, two, three):
        wait_until_ready(one, two)
        fleet = Fleet(18, (one, two))
        fleet.targets = itertools.cycle([three])    # like a load balancer that picks the node with the fewest clients
        start(cluster, three)
        eventually(lambda: fleet.count_on(three) >= 5, PATIENCE)
        eventually(lambda: not is_rebalancing(one) and not is_rebalancing(two))
        assert fleet.stays_for_three_rounds(three)
        assert min(fleet.count_on(one), fleet.count_on(two)) >= 5 and max(fleet.disconnections.values()) == 1


def test_behind_a_round_robin_balancer_only_the_excess_is_disconnected():
    """Three nodes grow to five, restart one after the other, and shrink to three. `-s` shows the disconnections."""
    def balance_over(*some):
        fleet.targets = itertools.cycle(some)

    def settle(what):
        """Returns the disconnections since the last call, once the new nodes have invited clients and all orders have ended."""
        def count(node, event):
            return node.log_text()[logged.get(node, 0):].count(event)

        def has_ended():
            fleet.count_on(None)
            return any(count(n, "rebalance_stopped") for n in nodes) and not any(map(is_rebalancing, nodes))

        logged = {node: len(node.log_text()) for node in nodes}
        eventually(has_ended, PATIENCE)
        eventually(lambda: fleet.stays_for_three_rounds(None), PATIENCE)
        total = fleet.disconnections.total()
        print(f"{what}: {total} disconnections; clients on the nodes: {[fleet.count_on(node) for node in nodes]}")
        fleet.disconnections.clear()
        return total

    def stop(node):
        """Its own clients reconnect to the others."""
        own = fleet.count_on(node)
        balance_over(*(other for other in serving if other is not node))
        node.stop()
        eventually(lambda: fleet.count_on(node) == 0)
        assert fleet.disconnections.total() == own
        print(f"a node stops with {own} clients")
        fleet.disconnections.clear()

    cluster = Cluster(5, "cluster.auto_rebalance { enable = true, wait = 4s, duration = 30s }, sysmon.os.cpu_check_interval = disabled",
                      later=2, make=pod)
    with cluster as nodes:
        nodes = list(nodes)
        serving = nodes[:3]
        wait_until_ready(*serving)
        fleet = Fleet(210, serving)
        start(cluster, *nodes[3:])
        serving = list(nodes)
        balance_over(*serving)
        assert 0 < settle("three to five") <= 3 * (70 - 42) + 9    # the average drops while disconnected clients are away
        assert min(map(fleet.count_on, nodes)) >= 10

        for node in nodes:
            stop(node)
            start(cluster, node)
            balance_over(*serving)
            excess = sum(max(fleet.count_on(other) - 42, 0) for other in nodes)
            assert settle("a node returns") <= excess + 8

        for node in nodes[:2:-1]:
            stop(node)
            serving.remove(node)
        assert fleet.stays_for_three_rounds(None)


def test_a_client_that_comes_back_to_its_node_is_neither_refused_nor_disconnected_again():
    cluster = Cluster(2, ON + STARTS_ALONE, later=1, make=pod)
    with cluster as (one, two):
        fleet = Fleet(6, [one])
        start(cluster, two)
        eventually(lambda: fleet.count_on(one) and fleet.disconnections, PATIENCE)
        eventually(lambda: fleet.count_on(one) and not is_rebalancing(one), PATIENCE)
        assert fleet.stays_for_three_rounds(one) and max(fleet.disconnections.values()) == 1


def test_it_is_off_by_default_and_an_operator_can_stop_it():
    cluster = Cluster(2, "cluster.auto_rebalance { wait = 1s, duration = 1h }" + STARTS_ALONE, later=1, make=pod)
    with cluster as (one, two):
        fleet = Fleet(100, [one])
        start(cluster, two)
        assert fleet.stays_for_three_rounds(one) and not fleet.disconnections

        switch_on(one, two)
        eventually(lambda: fleet.count_on(one) and fleet.disconnections, PATIENCE)
        assert is_rebalancing(one)
        ctl(one, "rebalance", "stop")
        assert not is_rebalancing(one) and fleet.stays_for_three_rounds(one) and len(fleet.disconnections) < 100


def test_no_client_is_moved_while_a_third_node_is_unhealthy():
    def set_clock(seconds):
        with open(sick.env["CLOCK_STEP_FILE"], "r+b") as f:    # in place: it is mapped
            f.write(struct.pack("=q", seconds * 10**9))

    def faults():
        return [row["faults"] for row in json.loads(ctl(one, "cluster", "nodes", "--json"))["data"]]

    cluster = Cluster(3, "cluster.auto_rebalance { wait = 1s, duration = 1h }", make=pod)
    one, two, sick = cluster.nodes
    sick.env.update(LD_PRELOAD=preload(shim("clock_step"), binary()), CLOCK_STEP_FILE=str(sick.folder / "clock"))
    (sick.folder / "clock").write_bytes(bytes(8))
    with cluster:
        wait_until_ready(one, two, sick)
        fleet = Fleet(30, [one])
        set_clock(86400)
        eventually(lambda: "clock" in faults()[2], PATIENCE)
        switch_on(one, two)
        eventually(lambda: "waiting_health_check" in ctl(one, "rebalance", "node-status"), PATIENCE)
        assert fleet.stays_for_three_rounds(one) and not fleet.disconnections

        set_clock(0)
        eventually(lambda: fleet.count_on(one) and fleet.disconnections, PATIENCE)
