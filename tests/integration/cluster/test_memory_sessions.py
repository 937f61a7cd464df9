"""A cluster without durable sessions: owners, and the session that stays on a node which was cut off while its client moved."""
import json
from contextlib import ExitStack, contextmanager

import pytest

from support.mqtt.durable_steps import come
from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.broker import let_run
from support.nodes.cluster import Cluster, Node
from support.nodes.login import NOT_AUTHORIZED, ctl
from support.nodes.ports import free_port
from support.servers.gate import Gate
from support.waiting import eventually

pytestmark = pytest.mark.slow


@contextmanager
def gated_cluster():
    with ExitStack() as stack:
        gates = [stack.enter_context(Gate(free_port())) for _ in range(3)]

        def behind_gate(number, conf):
            return Node(f"""{conf}
                cluster.link.bind = "127.0.0.1:{gates[number].target}"
                cluster.link.advertise = "127.0.0.1:{gates[number].port}" """)

        with Cluster(3, "durable_sessions.enable = false, mqtt.session_owner = username", make=behind_gate,
                     addresses=[f"127.0.0.1:{gate.port}" for gate in gates]) as nodes:
            nodes[0].barrier()
            yield nodes, gates


def running(node):
    return sum(row["running"] for row in json.loads(ctl(node, "cluster", "nodes", "--json"))["data"])


@contextmanager
def partition(nodes, gates):
    for gate in gates:
        gate.close()
    yield
    for gate in gates:
        gate.open()
    eventually(lambda: all(running(node) == 3 for node in nodes))
    nodes[0].barrier()


def connack_code(node, client_id, username):
    with Client(node.port()) as c:
        return c.connect(client_id, username=username).code


def test_every_node_checks_the_owner():
    with gated_cluster() as ((one, two, three), _), come(one, "online", username="anna") as online:
        come(one, "offline", username="anna").disconnect()
        for client_id in ("online", "offline"):
            assert connack_code(two, client_id, "mallory") == connack_code(three, client_id, None) == NOT_AUTHORIZED
        assert online.publish("still/here", "", 1).code < 0x80
        come(one, "offline", username="anna", present=True).disconnect()
        ctl(two, "clients", "kick", "offline")
        one.barrier()
        assert connack_code(two, "offline", "mallory") == 0


def test_a_stale_receipt_does_not_drop_a_new_message():
    cases = [(version, *case) for version in (4, 5) for case in (("first", False), ("second", True), ("first", True))]
    with gated_cluster() as (nodes, gates), come(nodes[0], "reader") as reader, partition(nodes, gates):
        reader.subscribe("oven", 1)
        for n, (version, payload, dup) in enumerate(cases):
            is_repetition = (payload, dup) == ("first", True)
            with come(nodes[0], f"writer{n}", version) as c:
                c.publish("oven", "first", 2, packet_id=7, finish=False)
            assert reader.message().payload == b"first"
            if not is_repetition:
                come(nodes[1], f"writer{n}", version, present=False).disconnect()
            with come(nodes[0], f"writer{n}", version, present=True) as c:
                c.publish("oven", payload, 2, packet_id=7, dup=dup)
                c.publish("oven", "marker", 1)
            assert is_repetition or reader.message().payload == payload.encode()
            assert reader.message().payload == b"marker"


def test_after_a_partition_only_the_latest_session_of_an_owner_is_resumed():
    with gated_cluster() as (nodes, gates):
        one, two, _ = nodes
        with partition(nodes, gates):
            for client_id in ("moved", "returned", "contested"):
                come(one, client_id, username="anna").disconnect()
            let_run(nodes, 4)    # ages are whole seconds
            come(two, "moved", username="anna", present=False).disconnect()
            come(two, "returned", username="anna", present=False).disconnect()
            come(two, "contested", username="mallory", present=False).disconnect()
            come(one, "returned", username="anna", present=True).disconnect()
        come(one, "moved", username="anna", present=False).disconnect()
        come(one, "returned", username="anna", present=True).disconnect()
        come(one, "contested", username="anna", present=True).disconnect()


def test_a_connect_stops_waiting_for_nodes_whose_links_go_down():
    with gated_cluster() as (nodes, gates), come(nodes[0], "device") as old, Client(nodes[0].port()) as new:
        for gate in gates:
            gate.unbearable = b"device"    # the query ends the link
        assert new.connect("device", clean=False).session_present
        old.expect_close()


@pytest.mark.feature
def test_shards_that_do_not_run_are_not_without_a_leader():
    with Cluster(2, "durable_sessions.enable = false") as (one, _):
        api = Api(one).login()
        assert eventually(lambda: api.get("/cluster/quorum").json["quorum"])
        assert "emqx_cluster_groups_without_leader 0\n" in api.get("/prometheus/stats").text
