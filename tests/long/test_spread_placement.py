"""New clusters with durable.replicas spread a plant over the shards. All other stores keep the placement by two levels."""
import json

from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.cluster import Cluster, Node
from support.nodes.cluster_sessions import session_of
from support.nodes.cluster_steps import PATIENCE, ctl, publish_all
from support.nodes.releases import THIS_FORMAT, store_format, use_old_writer, use_this_build
from support.waiting import eventually

REPLICATED = "durable.replicas = 3\ncluster.bootstrap_wait = 0s\n"    # one node of two does not wait for the other
LINES = [f"acme/plant1/hall{line % 2}/line{line}/s7/plc1/state" for line in range(4)]    # as many as there are shards
FILTERS = {"acme/plant1/#": LINES, "acme/plant1/+/line3/#": LINES[3:], LINES[1]: LINES[1:2]}


def is_spread(node):
    return "spread=1" in (node.data_dir / "store" / "node").read_text()


def subscribe_all(node):
    for number, topic_filter in enumerate(FILTERS):
        with session_of(node, f"reader{number}", known=False) as reader:
            reader.subscribe(topic_filter, qos=1)


def publish_to_lines(node, numbers):
    for topic in LINES:
        publish_all(node, topic, numbers)


def check_readers(node, numbers):
    """A message may come twice after a restart. The first copies are in order."""
    for number, topics in enumerate(FILTERS.values()):
        got = {topic: [] for topic in topics}
        with session_of(node, f"reader{number}") as reader:
            while any(len(payloads) < len(numbers) for payloads in got.values()):
                message = reader.message(timeout=PATIENCE)
                if int(message.payload) in numbers and int(message.payload) not in got[message.topic]:
                    got[message.topic].append(int(message.payload))
        assert got == dict.fromkeys(topics, list(numbers))


def busiest_percent(node, writer):
    """Of equal traffic to all lines, once a whole sample has seen it on each shard that takes some."""
    shares = []

    def has_settled():
        for topic in LINES * 5:
            assert writer.publish(topic, b"-1", qos=1).code < 0x80
        nodes = json.loads(ctl(node, "cluster", "nodes", "--json"))
        if nodes["stored_rate"] > 0:
            shares.append(nodes["busiest_shard_percent"])
        return shares and (shares[-1] < 50 if is_spread(node) else shares[-1] == 100)

    eventually(has_settled, PATIENCE)
    return shares[-1]


def test_a_new_cluster_spreads_a_plant_and_a_later_node_follows():
    def make(number, conf):
        return Node(conf + ("\nnode.role = replicant" if number == 3 else ""))

    cluster = Cluster(4, REPLICATED, later=1, make=make)
    with cluster as (*cores, late):
        subscribe_all(cores[0])
        with Client(cores[1].port(), timeout=PATIENCE) as client:
            client.connect("retainer")
            for topic in LINES:
                client.publish(topic, b"-1", qos=1, retain=True)
        cluster.start(late)
        assert all(is_spread(node) and store_format(node) == THIS_FORMAT for node in cluster.nodes)
        publish_to_lines(late, range(3))
        late.stop()
        cluster.start(late)
        publish_to_lines(late, range(3, 6))
        check_readers(cores[2], range(6))
        with Client(late.port(), timeout=PATIENCE) as client:
            client.connect("looker")
            for topic_filter, topics in FILTERS.items():
                client.subscribe(topic_filter)
                assert sorted(client.message().topic for _ in topics) == sorted(topics)
                client.unsubscribe(topic_filter)
            assert 25 <= busiest_percent(late, client) < 50
        assert "\nemqx_cluster_busiest_shard_percent" in Api(late).login().get("/prometheus/stats").text


def test_without_replicas_a_plant_is_one_shard_and_the_metric_says_so():
    with Cluster(1) as (node,), Client(node.port(), timeout=PATIENCE) as client:
        subscribe_all(node)
        client.connect("writer")
        assert not is_spread(node) and busiest_percent(node, client) == 100


def test_one_founder_that_cannot_spread_decides_for_all():
    with Cluster(2, REPLICATED, make=lambda number, conf: Node(conf + "\ndurable.shard_levels = 2" * number)) as nodes:
        assert not any(map(is_spread, nodes))


def test_a_spread_cluster_refuses_a_node_that_asks_for_two_levels():
    cluster = Cluster(2, REPLICATED, later=1, make=lambda number, conf: Node(conf + "\ndurable.shard_levels = 2" * number))
    with cluster as (founder, late):
        assert is_spread(founder)
        start = cluster.threads.submit(late.start)
        eventually(lambda: late.log_file.exists() and "durable.shard_levels differs: this cluster needs it unset" in late.log_text(), PATIENCE)
        late.kill9()
        assert start.exception() and not is_spread(late)

        founder.conf_file.write_text(founder.conf_file.read_text() + "\ndurable.shard_levels = 2\n")
        founder.restart()
        assert is_spread(founder) and "remove durable.shard_levels" in founder.log_text()


def test_a_new_node_keeps_the_placement_and_the_filters_of_an_earlier_release():
    """The new node has no shard, so it acknowledges by what the migrated node tells it."""
    def make(number, conf):
        node = Node(conf + ("\nnode.role = replicant" if number else ""))
        return node if number else use_old_writer(node, 11)    # that level has no spread placement

    cluster = Cluster(2, REPLICATED, later=1, make=make, timeout_scale=1)
    with cluster as (old, new):
        subscribe_all(old)
        old.stop()
        cluster.start(use_this_build(old))
        cluster.start(new)
        publish_to_lines(new, range(6))
        check_readers(old, range(6))
        assert not is_spread(old) and not is_spread(new)
