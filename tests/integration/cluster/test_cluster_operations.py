"""What operators do to a cluster while it works: send clients away, add nodes, exchange certificates and builds."""
import json
import random
import re
import shutil
import signal
import time

import pytest

from support.mqtt import roaming
from support.waiting import eventually
from support.mqtt.ledger import judge
from support.nodes.api import Api
from support.nodes.releases import LAST_LEVEL
from support.servers.authority import Authority
from support.nodes.cluster import Cluster, Node
from support.nodes.ports import free_port
from support.mqtt.mqtt_raw import CONNACK, DISCONNECT, PUBACK, PUBLISH, Client, Closed, ack, connect
from support.nodes.cluster_steps import DURABLE, PATIENCE, ctl, force_leave, has_no_vote, order, publish_all, removals, running, take
from support.nodes.cluster_sessions import session_of

USE_ANOTHER_SERVER = 0x9C
BLOCK = 256 * 1024    # of rows that a node fetches


def leads(node):
    """Groups that each node leads, by its name."""
    rows = json.loads(ctl(node, "cluster", "nodes", "--json") or '{"data": []}')["data"]
    return {row["node"]: row["leads"] for row in rows}


@pytest.mark.slow
def test_a_node_is_evacuated_at_a_rate_and_its_clients_go_on_elsewhere(topic):
    with Cluster(3) as (one, two, three):
        new, old = [], []
        for i in range(6):
            new.append(Client(one.port(), timeout=PATIENCE))
            assert new[-1].connect(f"new{i}", **DURABLE).code == 0
            old.append(Client(one.port(), version=4, timeout=PATIENCE))
            old[-1].connect(f"old{i}", clean=False)
        new[0].subscribe(topic, qos=1)
        assert eventually(lambda: leads(one).get("n1@127.0.0.1", 0) > 0), "node 1 leads nothing"

        begun = time.monotonic()
        options = ["--wait-health-check", "0", "--conn-evict-rate", "4", "--redirect-to", "n2:1883 n3:1883"]
        order(one, "rebalance", "start", "--evacuation", *options, until=r"Rebalance\(evacuation\) started\n|already_started")
        order(one, "rebalance", "start", "--evacuation", *options, until="already_started")
        for client in new:
            bye = client.wait_for(DISCONNECT, timeout=PATIENCE)
            assert (bye.code, bye.get("server_reference")) == (USE_ANOTHER_SERVER, "n2:1883 n3:1883")
        for client in old:
            client.expect_close(timeout=PATIENCE)
        assert time.monotonic() - begun > 1.5    # 12 at 4 in a second
        assert eventually(lambda: leads(two).get("n1@127.0.0.1") == 0), "the node that is evacuated still leads groups"
        assert eventually(lambda: "Rebalance state: prohibiting" in ctl(two, "rebalance", "node-status", "n1@127.0.0.1")), \
            "another node does not see that it is empty"
        assert Api(one).get("/load_rebalance/availability_check").status == 503
        assert Api(two).get("/load_rebalance/availability_check").status == 200

        late = Client(one.port(), timeout=PATIENCE)
        late.send_bytes(connect("late", 5))
        refused = late.wait_for(CONNACK)
        assert (refused.code, refused.get("server_reference")) == (USE_ANOTHER_SERVER, "n2:1883 n3:1883")
        small = Client(one.port(), timeout=PATIENCE)
        small.send_bytes(connect("small", 5, properties=[("maximum_packet_size", 20)]))
        refused = small.wait_for(CONNACK)
        assert (refused.code, refused.get("server_reference")) == (USE_ANOTHER_SERVER, None)
        moved = Client(two.port(), timeout=PATIENCE)
        assert moved.connect("new0", **DURABLE).session_present
        moved.publish(topic, b"there", qos=1)
        assert moved.message(timeout=PATIENCE).payload == b"there"

        order(one, "rebalance", "stop", until=r"Rebalance\(evacuation\) stopped\n|already disabled")
        assert eventually(lambda: running(one) == 3)    # it shares with those that it sees
        back = [Client(one.port(), timeout=PATIENCE) for _ in range(8)]
        for i, client in enumerate(back):
            assert client.connect(f"back{i}").code == 0
        order(one, "rebalance", "start", "--wait-health-check", "0", "--abs-conn-threshold", "2",
              until="Rebalance started\n|already_started")
        assert eventually(lambda: "Rebalance disabled" in ctl(one, "rebalance", "node-status")), "the nodes are not balanced"
        assert 0 < sum(client.is_open() for client in back) < 8    # who had more than the others has not sent all away


def images(node):
    """How often a log has been trimmed behind an image."""
    return int(next(line for line in ctl(node, "broker", "metrics").splitlines() if "cluster.images" in line).split(":")[1])


def fill(topic, size, *nodes):
    """A hundred numbered messages or more, until all these nodes have trimmed their logs; one that does not lead may need another
    message for that. Returns how many there were."""
    before = [images(node) for node in nodes]
    sent = 0

    def checkpointed():
        try:
            return eventually(lambda: all(images(node) > n for node, n in zip(nodes, before)), 3)
        except AssertionError:
            return False    # a follower learns of the last commit with the next message

    with Client(nodes[0].port(), timeout=PATIENCE) as publisher:
        publisher.connect("publisher")
        while sent < 100 or not checkpointed():
            assert sent < 120, "the logs are not trimmed"
            publisher.publish(topic, b"%d " % sent + random.Random(sent).randbytes(size), qos=1)
            sent += 1
    return sent


def test_the_client_of_a_node_that_stood_still_misses_nothing(topic):
    """The node gets rows in place of the log that it lacks, while its client is connected."""
    with Cluster(3, timeout_scale=1) as (one, two, three):
        subscriber = Client(three.port(), timeout=PATIENCE)
        subscriber.connect("subscriber", keepalive=0, **DURABLE)
        subscriber.subscribe(topic, qos=1)
        three.process.send_signal(signal.SIGSTOP)
        try:
            wanted = set(range(fill(topic, 5_000, one, two)))
        finally:
            three.process.send_signal(signal.SIGCONT)
        while wanted:
            try:
                message = subscriber.wait_for(PUBLISH, timeout=PATIENCE)
                subscriber.send_bytes(ack(PUBACK, message.packet_id))
                wanted.discard(int(message.payload.split()[0]))
            except Closed:    # its session counted as away meanwhile
                subscriber = session_of(three, "subscriber")
        subscriber.disconnect()


@pytest.mark.slow
def test_sessions_last_on_a_node_that_earlier_leaders_declared_lost():
    """A shard that still counted the node as lost would end its sessions one expiry interval after that time."""
    brief = {"clean": False, "keepalive": 0, "properties": [("session_expiry_interval", 2)]}
    with Cluster(3, timeout_scale=1) as nodes:
        one, two, three = nodes
        with Client(three.port(), timeout=PATIENCE) as witness, Client(one.port(), timeout=PATIENCE) as watcher:
            witness.connect("witness", keepalive=0, will={"topic": "gone", "qos": 0}, **DURABLE)
            watcher.connect("watcher", keepalive=0)
            watcher.subscribe("gone")
            one.barrier()
            three.stand_still()
            try:
                assert watcher.message(timeout=PATIENCE).topic == "gone"
                one.kill9()
                two.kill9()
            finally:
                three.go_on()
        one.start()
        two.start()
        eventually(lambda: all(running(node) == 3 for node in nodes))
        for _ in range(3):    # each leader's check runs once a second
            one.advance_clock(1)
        for number in range(8):
            with Client(three.port(), timeout=PATIENCE) as old, Client(one.port(), timeout=PATIENCE) as new:
                assert old.connect(f"reader{number}", **brief).code == 0
                assert new.connect(f"reader{number}", **brief).session_present


@pytest.mark.slow
def test_a_node_that_was_away_for_long_fetches_only_what_it_lacks(topic):
    """It has nine tenths of the rows."""
    with Cluster(3, timeout_scale=1) as (one, two, three):
        with Client(one.port(), timeout=PATIENCE) as archive:
            archive.connect("archive", **DURABLE)
            archive.subscribe(topic, qos=1)
        fill(topic, 20_000, one, two, three)

        def comes_back():
            three.kill9()
            fill(topic, 2_000, one, two)
            three.start()
            fetched = re.findall(r"snapshot_fetched group=\d+ blocks=(\d+) bytes=(\d+)", three.log_text())
            return any(int(blocks) > 4 and int(size) < int(blocks) * BLOCK / 2 for blocks, size in fetched)

        # Once is enough, unless an image was another shard's: then the log may do, or there is nothing to compare with.
        assert eventually(comes_back, 2 * PATIENCE), re.findall("snapshot_fetch.*", three.log_text())


@pytest.mark.slow
@pytest.mark.feature
def test_beside_a_large_store_only_a_long_absence_needs_a_snapshot():
    """Each node is away once, so the shard's leader is among them. Each also becomes able to lead again while another is away,
    as in a rolling restart. The kept log may have a quarter of the store."""
    def send(node, topic, count, size):
        with Client(node.port(), timeout=PATIENCE) as publisher:
            publisher.connect("publisher")
            for n in range(count):
                publisher.publish(topic, b"%d " % n + random.Random(n).randbytes(size), qos=1)

    def leads_both_groups(node):
        return leads(node)[f"n{nodes.index(node) + 1}@127.0.0.1"] == 2

    def fetches_after_absence(away, large_messages):
        writer, drained = (nodes[(nodes.index(away) + i) % 3] for i in (1, 2))
        before = away.log_text().count("snapshot_fetched")
        away.kill9()
        order(drained, "rebalance", "start", "--evacuation", "--wait-health-check", "0", until=r"started\n")
        eventually(lambda: leads_both_groups(writer))
        if large_messages:
            send(writer, "large", large_messages, 400_000)
            fill("large", 2_000, writer, drained)    # this checkpoint may have begun while the log still fitted; the next has not
        sent = fill("small", 2_000, writer, drained)
        order(drained, "rebalance", "stop", until=r"stopped\n|already disabled")
        cluster.start(away)
        with session_of(away, "small") as reader:
            assert [int(reader.message().payload.split()[0]) for _ in range(sent)] == list(range(sent))
            reader.disconnect()
        away.barrier()
        eventually(lambda: not leads_both_groups(writer))
        return away.log_text().count("snapshot_fetched") > before

    cluster = Cluster(3, "profile = secure\ndurable.shards = 1", timeout_scale=1)
    with cluster as nodes:
        for name in ("large", "small"):
            with Client(nodes[0].port(), timeout=PATIENCE) as reader:
                reader.connect(name, **DURABLE)
                reader.subscribe(name, qos=1)
        send(nodes[0], "large", 220, 400_000)
        fill("large", 2_000, *nodes)    # the budget follows the size of the store, which grows with a checkpoint
        nodes[0].advance_clock(1)
        assert not any(fetches_after_absence(node, 0) for node in nodes)
        assert fetches_after_absence(nodes[0], 130)


@pytest.mark.slow
def test_one_node_goes_on_when_the_majority_is_lost_and_others_join_it(topic):
    cluster = Cluster(3, timeout_scale=1)
    with cluster as (one, two, three):
        subscriber = Client(one.port(), timeout=PATIENCE)
        subscriber.connect("subscriber", **DURABLE)
        subscriber.subscribe(topic, qos=1)
        subscriber.disconnect()
        archive = Client(one.port(), timeout=PATIENCE)
        archive.connect("archive", **DURABLE)
        archive.subscribe(f"{topic}/large", qos=1)
        archive.disconnect()
        publish_all(one, topic, range(20))
        assert eventually(lambda: "3 of 3 nodes are connected" in ctl(one, "cluster", "recover")), \
            "it would leave a healthy cluster"
        api = Api(one).login()
        assert eventually(lambda: [row["core_node"] for row in api.get("/cluster/topology").json] == [f"n{i}@127.0.0.1" for i in (1, 2, 3)]), \
            "the topology lacks a node"
        two.kill9()
        three.kill9()

        assert eventually(lambda: "0 other nodes are connected" in ctl(one, "cluster", "recover", "--yes"))
        assert "Nothing was done" in ctl(one, "cluster", "recover", "--yes"), "it may be this node that is cut off"
        assert eventually(lambda: "restarts and recovers" in ctl(one, "cluster", "recover", "--yes", "--lose-what-others-have")), \
            "the node takes those that are lost for a majority"
        assert eventually(lambda: "cluster_recovered_alone" in one.log_text()), "the node did not recover"
        subscriber = session_of(one, "subscriber")
        take(subscriber, range(20))
        subscriber.disconnect()

        before = images(one)
        with Client(one.port(), timeout=PATIENCE) as publisher:
            publisher.connect("publisher")
            for _ in range(100):
                publisher.publish(f"{topic}/large", bytes(5000), qos=1)
        assert eventually(lambda: images(one) > before), "the log is not trimmed"
        shutil.rmtree(f"{two.data_dir}/store")    # its disk is a new one, and it is told that one node makes a cluster
        conf = two.conf_file.read_text()
        two.conf_file.write_text(conf.replace("bootstrap_expect = 3", "bootstrap_expect = 1\ncluster.bootstrap_wait = infinity"))
        cluster.start(two)
        assert "snapshot_fetched" in two.log_text()
        archive = session_of(two, "archive")
        for _ in range(100):
            assert len(archive.message(timeout=PATIENCE).payload) == 5000
        archive.disconnect()
        assert eventually(lambda: running(one) == 2), "a node with a new disk does not join"
        address = next(row["address"] for row in json.loads(ctl(one, "cluster", "nodes", "--json"))["data"] if row["self"])
        with Node(f"""
                node.name = "lone@127.0.0.1"
                cluster.link.bind = "127.0.0.1:{free_port()}"
                cluster.link.ssl_options.enable = false
                durable.shards = 4""") as lone:
            assert "nobody listens" in ctl(lone, "cluster", "join", f"127.0.0.1:{free_port()}")
            order(lone, "cluster", "join", address, until="restarts now")
            assert eventually(lambda: running(one) == 3), "a node that was told to does not join"
            publish_all(two, topic, range(20, 40))
            subscriber = session_of(lone, "subscriber")
            take(subscriber, range(20, 40))
            subscriber.disconnect()
            force_leave(one, "lone@127.0.0.1")


def node_certificate(authority, folder):
    """What links read, replaced at once; both sides of a link show it."""
    authority.issue("node", extensions="subjectAltName=IP:127.0.0.1\nextendedKeyUsage=serverAuth,clientAuth\n")
    for kind in ("pem", "key"):
        shutil.copy(authority.folder / f"node.{kind}", folder / f"fresh.{kind}")
        (folder / f"fresh.{kind}").replace(folder / f"node.{kind}")


def join_group(node):
    with Client(node.port(), timeout=PATIENCE) as client:
        client.connect("member", **DURABLE)
        return [client.subscribe(f, qos=1).codes[0] for f in ("$share/group/jobs", "rooms?room=A")]


def levels_reached(node):
    return [int(level) for level in re.findall(r"cluster_feature_level level=(\d+)", node.log_text())]


@pytest.mark.slow
def test_certificates_and_builds_are_exchanged_while_clients_go_on(tmp_path):
    """New certificates of a new authority; then one node after the other starts with a build that can do more."""
    first, second = Authority(tmp_path, "first"), Authority(tmp_path, "second")
    (tmp_path / "both.pem").write_text(first.pem.read_text() + second.pem.read_text())
    node_certificate(first, tmp_path)
    cluster = Cluster(3, roaming.CONF + f"""
        cluster.link.ssl_options {{
            enable = true, cacertfile = "{tmp_path}/both.pem", certfile = "{tmp_path}/node.pem", keyfile = "{tmp_path}/node.key"
        }}
        cluster.link.feature_level = {LAST_LEVEL}
        mqtt.subscription_message_filter = enable
        """, timeout_scale=1)
    ledgers = tmp_path / "ledgers"
    ledgers.mkdir()
    seed = 1
    with cluster as nodes:
        with roaming.Roaming(ledgers, seed) as field:
            field.subscribe(nodes)
            assert join_group(nodes[0]) == [1, 1]
            assert eventually(lambda: "certificate_expiry/cluster" in ctl(nodes[0], "alarms", "list")), "it lasts two days"
            node_certificate(second, tmp_path)
            roaming.load_until(field, nodes, lambda: all("cluster_certificates_read" in n.log_text() for n in nodes))
            logs = "".join(n.log_text() for n in nodes)
            assert "cluster_peer_lost" not in logs or 'reason="silent"' in logs    # this machine may have stood still
            for node in nodes:
                assert eventually(lambda: levels_reached(node) == [LAST_LEVEL])    # as long as one node cannot do more
                node.conf_file.write_text(node.conf_file.read_text().replace(f"feature_level = {LAST_LEVEL}", "feature_level = 0"))    # all it can
                roaming.load_while(field, nodes, cluster.threads.submit(node.restart))

            def newest_build():
                return max(row["feature"] for row in json.loads(ctl(nodes[0], "cluster", "nodes", "--json"))["data"])
            assert eventually(lambda: newest_build() > LAST_LEVEL)
            newest = newest_build()
            roaming.load_until(field, nodes, lambda: all(newest in levels_reached(n) for n in nodes))
            assert join_group(nodes[0]) == [1, 1]
            field.finish(nodes)
        verdict = judge(ledgers)
        assert verdict.clean, f"seed {seed}: {verdict}"


@pytest.mark.slow
def test_a_cluster_grows_from_one_node_to_five_and_shrinks_while_clients_go_on(tmp_path):
    """Each would be a cluster by itself: who comes later looks for one before."""
    def make(number, conf):
        return Node(f"{conf}\ncluster.bootstrap_expect = 1\ncluster.bootstrap_wait = {'infinity' if number else '0s'}")

    cluster = Cluster(5, roaming.CONF, make=make, timeout_scale=1)
    cluster.first = cluster.nodes[:1]
    seed = 1
    with cluster as nodes:
        nodes[0].restart()
        with roaming.Roaming(tmp_path, seed) as field:
            field.subscribe(nodes[:1])
            for there in (3, 5):
                roaming.load_while(field, nodes, cluster.threads.submit(cluster.start, *nodes[there - 2:there]))
                roaming.load_until(field, nodes, lambda: running(nodes[0]) == there, patience=2 * PATIENCE)
            for number in (5, 4):
                force_leave(nodes[0], f"n{number}@127.0.0.1")
                gone = 5 * (6 - number)    # 4 shards and the tables, of each that left
                staying = nodes[:number - 1]    # a removed node refuses clients
                roaming.load_until(field, staying, lambda: len(removals(nodes)) >= gone and has_no_vote(number, staying),
                                   patience=2 * PATIENCE)
                nodes[number - 1].kill9()
            field.finish(nodes[:3])
        assert eventually(lambda: running(nodes[0]) == 3)
        verdict = judge(tmp_path)
        assert verdict.clean, f"seed {seed}: {verdict}"
