"""Replicated action queues while nodes come, go and are upgraded."""
from support.mqtt.mqtt_raw import Client
from support.nodes.action_queues import MACHINES, Deliveries, action_settings, await_replication, node_figures, send
from support.nodes.cluster import Cluster, Node
from support.nodes.cluster_steps import PATIENCE
from support.nodes.lifecycle import pod, start
from support.nodes.releases import use_old_writer, use_this_build
from support.servers.gate import Gate
from support.servers.targets import HttpServer
from support.waiting import eventually

JOINS_LATER = "cluster.bootstrap_wait = 0s\n"


def test_queues_of_0_1_0_drain_before_new_records_are_replicated():
    with HttpServer() as server, Gate(server.port) as gate:
        gate.close()
        cluster = Cluster(3, action_settings(gate.port), timeout_scale=1)
        for node in cluster.nodes:
            use_old_writer(node, 10)
        with cluster as nodes:
            send(nodes[0], range(40))
            for node in nodes:
                node.kill9()
                use_this_build(node)
            cluster.start(*nodes)
            await_replication(*nodes[1:])
            send(nodes[0], range(40, 50))
            assert node_figures(nodes[0], "queuing_unreplicated") == {"n1": 50 * len(MACHINES), "n2": 0, "n3": 0}

            gate.open()
            got = Deliveries(server)
            got.await_all(range(50))
            assert got.nodes() == {"n1@127.0.0.1"}
            await_replication(nodes[0])
            gate.close()
            send(nodes[0], range(50, 60))
            nodes[0].kill9()
            gate.open()
            got.await_all(range(60))
            assert got.identities_are_stable()


def test_a_backlog_moves_with_its_shard_when_every_first_node_is_replaced():
    with HttpServer() as server, Gate(server.port) as gate:
        gate.close()
        cluster = Cluster(6, action_settings(gate.port) + JOINS_LATER + "durable.replicas = 3", later=3, make=pod, timeout_scale=1)
        with cluster as nodes:
            await_replication(nodes[0])
            send(nodes[0], range(10))
            start(cluster, *nodes[3:])
            await_replication(*nodes)
            for turn, node in enumerate(nodes, 1):    # half of them have no replica of the queue
                send(node, range(10 * turn, 10 * turn + 10))
            for node in nodes[:3]:
                node.stop()
            gate.open()
            got = Deliveries(server)
            got.await_all(range(70))
            assert got.identities_are_stable()


def test_a_node_without_a_replica_obeys_the_limit_and_hears_of_room():
    def make(number, conf):
        return Node(conf + ("\nnode.role = replicant" if number == 1 else ""))

    with HttpServer() as server, Gate(server.port) as gate:
        gate.close()
        cluster = Cluster(2, action_settings(gate.port, "max_buffer_records = 6") + JOINS_LATER, later=1, make=make)
        with cluster as (_, replicant):
            cluster.start(replicant)
            await_replication(replicant)
            send(replicant, range(2))
            eventually(lambda: "action_queue_full" in replicant.log_text(), PATIENCE)
            with Client(replicant.port(), timeout=PATIENCE) as c:
                assert c.connect("late").code == 0 and c.publish("plant", '{"machine": "late"}', qos=1).code == 0x97
                gate.open()
                Deliveries(server).await_all(range(2))
                eventually(lambda: c.publish("plant", '{"machine": "late"}', qos=1).code < 0x80, PATIENCE)
