"""Three processes on loopback are one broker for durable sessions: what was acknowledged survives any one of them."""
import contextlib
import time

import pytest

from support.mqtt import roaming
from support.waiting import eventually
from support.nodes.cluster import Cluster, Node
from support.mqtt.mqtt_raw import DISCONNECT, Client, Silence
from support.nodes.cluster_steps import DURABLE, PATIENCE, force_leave, has_no_vote, publish_all, removals, running, take, votes


@pytest.mark.slow
@pytest.mark.tsan
def test_acknowledged_messages_survive_the_death_of_each_node_in_turn(topic):
    with Cluster(3, timeout_scale=1) as (one, two, three):
        subscriber = Client(one.port(), timeout=PATIENCE)
        subscriber.connect("subscriber", **DURABLE)
        subscriber.subscribe(topic, qos=1)
        publish_all(two, topic, range(20))
        take(subscriber, range(20))

        three.kill9()
        publish_all(two, topic, range(20, 40))
        take(subscriber, range(20, 40))
        assert eventually(lambda: running(one) == 2), "the node that died is still said to run"

        three.start()    # it has what it missed when it takes clients
        subscriber.close()
        publish_all(three, topic, range(40, 60))

        one.kill9()      # where the session lived; every node leads some shards
        subscriber = Client(three.port(), timeout=PATIENCE)
        assert subscriber.connect("subscriber", **DURABLE).session_present
        take(subscriber, range(40, 60))
        publish_all(two, topic, range(60, 80))
        take(subscriber, range(60, 80))
        subscriber.disconnect()
        one.start()
        assert eventually(lambda: running(one) == 3), "the cluster is not whole again"


@pytest.mark.slow
def test_a_zone_with_most_of_the_nodes_may_be_lost(topic):
    """Five are founded together, three of them in one zone: each shard, and the tables, has one voter in each."""
    zones = ("east", "east", "east", "west", "north")
    cluster = Cluster(5, make=lambda number, conf: Node(f'{conf}\ncluster.availability_zone = "{zones[number]}"'), timeout_scale=1)
    with cluster as nodes:
        east, (west, north) = nodes[:3], nodes[3:]
        for node in nodes:
            assert eventually(lambda: running(node) == 5), "a node does not know all of them"

        def placed():
            has = votes(west)
            return has.get(4) == has.get(5) == 5 and sum(has.values()) == 15    # 4 shards and the tables

        def settled():    # within the zone of three, too: as long as a vote is to move, a step follows in a quarter of a second
            moves = [node.log_text().count("cluster_member_changes") for node in nodes]
            for _ in range(4):
                time.sleep(0.5)
                if not placed():
                    return False
            return moves == [node.log_text().count("cluster_member_changes") for node in nodes]
        assert eventually(settled, 2 * PATIENCE), votes(west)
        subscriber = Client(west.port(), timeout=PATIENCE)
        subscriber.connect("subscriber", **DURABLE)
        subscriber.subscribe(topic, qos=1)
        for node in east:
            node.kill9()
        publish_all(north, topic, range(20))
        take(subscriber, range(20))
        subscriber.disconnect()
        cluster.start(*east)


@pytest.mark.slow
def test_ledgers_agree_while_clients_roam_and_nodes_die(tmp_path):
    seed = 1
    cluster = Cluster(3, roaming.CONF, timeout_scale=1)
    with cluster:
        verdict, dead = roaming.deaths(cluster, tmp_path, 2, seed, seconds=8, messages=60)
    assert verdict.clean and dead >= 1, f"seed {seed}, {dead} deaths: {verdict}"


def kept(node, topic_filter):
    """How many retained messages a new subscriber gets."""
    with Client(node.port(), timeout=PATIENCE) as c:
        c.connect()
        c.subscribe(topic_filter, qos=0)
        count = 0
        with contextlib.suppress(Silence):
            while c.message(timeout=1):
                count += 1
        return count


@pytest.mark.slow
def test_a_node_joins_and_takes_the_place_of_one_that_leaves(topic):
    cluster = Cluster(4, "retainer.backend.storage_type = ram", later=1, timeout_scale=1)
    with cluster as (one, two, three, four):
        subscriber = Client(one.port(), timeout=PATIENCE)
        subscriber.connect("subscriber", **DURABLE)
        subscriber.subscribe(topic, qos=1)
        subscriber.disconnect()
        publish_all(two, topic, range(200))
        keeper = Client(two.port(), timeout=PATIENCE)
        keeper.connect("keeper")
        for i in range(300):
            keeper.publish(f"kept/{topic}/{i}", b"in memory", qos=1, retain=True)

        cluster.start(four)
        assert eventually(lambda: running(one) == 4), "the new node is not listed"
        assert eventually(lambda: kept(four, f"kept/{topic}/#") == 300), "retained messages do not reach the new node"
        force_leave(one, "n3@127.0.0.1")
        assert eventually(lambda: len(removals(cluster.nodes)) >= 5 and has_no_vote(3, (one, two, four)), 2 * PATIENCE), \
            "replicas are not removed"    # 4 shards and the tables
        three.kill9()
        assert eventually(lambda: running(one) == 3), "the node that left is still listed"

        one.kill9()    # two of the three that are left are a majority, and one of them is the new one
        subscriber = Client(four.port(), timeout=PATIENCE)
        assert subscriber.connect("subscriber", **DURABLE).session_present
        take(subscriber, range(200))
        publish_all(two, topic, range(200, 220))
        take(subscriber, range(200, 220))
        subscriber.disconnect()
        one.start()


def test_sessions_that_are_not_durable_hear_all_nodes(topic):
    with Cluster(3, "retainer.backend.ram_copies = false\nretainer.msg_expiry_interval = 1h", timeout_scale=1) as nodes:
        plain = [Client(node.port(), timeout=PATIENCE) for node in nodes]
        for i, client in enumerate(plain):
            client.connect(f"plain{i}")
            client.subscribe(f"{topic}/+", qos=2)
        publisher = Client(nodes[1].port(), timeout=PATIENCE)
        publisher.connect("publisher")

        def known():    # that somebody wants it follows its SUBACK
            publisher.publish(f"{topic}/known", b"", qos=1)
            return all(client.message(timeout=1) for client in plain)

        def once(question):
            try:
                return question()
            except Silence:
                return False

        assert eventually(lambda: once(known)), "a filter is not known on all nodes"
        for number in range(30):
            publisher.publish(f"{topic}/n", str(number).encode(), qos=number % 3)
        for client in plain:    # one worker to one worker: in order
            heard = []
            while len(heard) < 30:
                message = client.message(timeout=PATIENCE)
                heard += [int(message.payload)] if message.topic.endswith("/n") else []
            assert heard == list(range(30))

        members = [Client(node.port(), timeout=PATIENCE) for node in nodes]
        for i, client in enumerate(members):
            client.connect(f"member{i}")
            client.subscribe(f"$share/g/shared/{topic}", qos=1)
        time.sleep(0.2)
        for number in range(60):
            publisher.publish(f"shared/{topic}", str(number).encode())
        taken = []
        assert eventually(lambda: taken.extend(int(p.payload) for c in members for p in c.drain()) or len(taken) >= 60), \
            "a shared group has not got everything"
        assert sorted(taken) == list(range(60))

        publisher.publish(f"kept/{topic}", b"kept", qos=1, retain=True)
        for node in nodes:    # each finds it on its own disk
            assert eventually(lambda: kept(node, f"kept/{topic}") == 1), "a retained message is not on every node"

        again = Client(nodes[2].port(), timeout=PATIENCE)
        again.connect("plain0")    # the same identifier on another node
        plain[0].wait_for(DISCONNECT)
        assert again.is_open()


@pytest.mark.slow
def test_wills_survive_their_node_and_come_once(topic):
    with Cluster(3) as (one, two, three):
        watcher = Client(one.port(), timeout=PATIENCE)
        watcher.connect("watcher", keepalive=0)
        watcher.subscribe(f"{topic}/#", qos=1)
        clients = [Client(three.port(), timeout=PATIENCE) for _ in range(3)]
        for client, who, how in zip(clients, ("stays", "moves", "plain"), (DURABLE, DURABLE, {})):
            client.connect(who, will={"topic": f"{topic}/{who}", "payload": b"", "qos": 1}, **how)
        one.barrier()
        three.kill9()
        moved = Client(two.port(), timeout=PATIENCE)
        moved.connect("moves", keepalive=0, **DURABLE)    # its node went, it did not
        assert eventually(lambda: running(one) == running(two) == 2)
        due, heard = {"stays", "plain"}, []

        def all_came():
            one.advance_clock(55)    # the node has 5 s to come back, and then its clients have, times the timeout scale
            heard.extend(m.topic.rpartition("/")[2] for m in watcher.drain())
            return due <= set(heard)
        eventually(all_came)
        assert sorted(heard) == sorted(due)
        one.advance_clock(55)
        assert watcher.drain() == []
        assert moved.is_open()
        three.start()


@pytest.mark.slow
def test_a_connection_to_another_node_within_a_millisecond_ends_the_earlier_one():
    with Cluster(3) as nodes, contextlib.ExitStack() as stack:
        for number in range(200):
            old, new = (stack.enter_context(Client(nodes[(number + i) % 3].port(), 4, timeout=PATIENCE)) for i in range(2))
            assert old.connect(f"c{number}").code == 0 and new.connect(f"c{number}").code == 0
            old.expect_close()
            assert new.drain() == []
