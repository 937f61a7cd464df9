"""Core nodes with some of the shards only (durable.replicas = 3)."""
import json
import re

import pytest
from support.mqtt import roaming
from support.waiting import eventually
from support.nodes.api import Api
from support.nodes.cluster import Cluster
from support.nodes.cluster_steps import DURABLE, PATIENCE, ctl, publish_all, take
from support.nodes.cluster_group_scenarios import group_of_this_test  # noqa: F401
from support.nodes.cluster_group_scenarios import test_members_on_all_nodes_take_turns  # noqa: F401
from support.nodes.cluster_sessions import session_of
from support.nodes.lifecycle import pod, wait_until_ready
from support.nodes.releases import THIS_LEVEL
from support.mqtt.mqtt_raw import Client

pytestmark = pytest.mark.xdist_group("subset")    # one cluster for all of them
SHARDS = 8


def lacked(node):
    """Shards that it will not run after its next start."""
    return set(map(int, re.findall(r"^lacks=(\d+)$", (node.data_dir / "store" / "cluster").read_text(), re.M)))


def said(node, event):
    """Shards that its log has a line of."""
    return set(map(int, re.findall(rf"\b{event} .*?(?:shard|group)=(\d+)", node.log_text())))


def unserved(node):
    """What it was placed with while it ran, and does not serve yet; or has served since a start that came between."""
    return said(node, "cluster_replica_added") - said(node, "cluster_replica_serves")


def is_placed(nodes):
    return sum(SHARDS - len(lacked(n)) for n in nodes) == 3 * SHARDS


def given_up(nodes):
    """By each, when all have their share. At first three have everything, which is as many replicas."""
    assert eventually(lambda: is_placed(nodes) and all(map(lacked, nodes)), 2 * PATIENCE), [lacked(n) for n in nodes]
    return [lacked(n) for n in nodes]


@pytest.mark.slow
def test_shards_stay_while_no_sessions_are_kept():
    off = "durable_sessions.enable = false"
    cluster = Cluster(3, f"durable.shards = {SHARDS}\ndurable.replicas = 3\n{off}", timeout_scale=1)
    with cluster as nodes:
        for node in nodes:    # each has looked what it is to keep by then
            assert eventually(lambda: len(Api(node).login().get("/nodes").json) == len(nodes), PATIENCE)
        for node in nodes:
            node.stop()
            node.conf_file.write_text(node.conf_file.read_text().replace(off, ""))
        cluster.start(*nodes)
        with session_of(nodes[0], "reader", known=False) as reader:
            reader.subscribe("a/+", qos=1)
        publish_all(nodes[1], "a/b", range(10))
        with session_of(nodes[2], "reader") as reader:
            take(reader, range(10))


@pytest.fixture(name="cluster", scope="module")
def five_cores_with_three_replicas():
    cluster = Cluster(5, f"durable.shards = {SHARDS}\ndurable.replicas = 3\nmqtt.max_inflight = 32", make=pod, timeout_scale=1)
    with cluster as nodes:
        wait_until_ready(*nodes)
        given_up(nodes)
        yield cluster


def test_each_shard_is_on_three_of_five_nodes(cluster):
    assert eventually(lambda: is_placed(cluster.nodes), PATIENCE), [lacked(n) for n in cluster.nodes]
    assert all(lacked(n) for n in cluster.nodes)


def test_what_a_node_gave_up_leaves_its_disk(cluster):
    """The three that founded the cluster had all shards, and none has restarted."""
    assert eventually(lambda: sum(lacked(n) <= said(n, "shard_removed") for n in cluster.nodes) >= 3, PATIENCE), \
        [(lacked(n), said(n, "shard_removed")) for n in cluster.nodes]


def forwarded(node):
    return int(re.search(r"^messages\.forward *: *(\d+)", ctl(node, "broker", "metrics"), re.M)[1])


def test_a_filter_that_starts_with_a_wildcard_draws_only_what_it_matches(cluster, topic):
    here, there = cluster.nodes[:2]
    eventually(lambda: all(f"cluster_feature_level level={THIS_LEVEL}" in n.log_text() for n in (here, there)))
    with Client(here.port(), timeout=PATIENCE) as reader, Client(there.port(), timeout=PATIENCE) as publisher:
        reader.connect(f"{topic}-reader")
        publisher.connect(f"{topic}-publisher")
        reader.subscribe("+/+/alarm", qos=1)
        before = forwarded(there)
        eventually(lambda: publisher.publish("site/a/alarm", qos=1) and forwarded(there) > before)    # the route has arrived
        before = forwarded(there)
        for other in ("site/a/level", "site/alarm", "site/a/alarm/reset", "site"):
            publisher.publish(other, qos=1)
        publisher.publish("site/b/alarm", qos=1)
        while reader.message().topic != "site/b/alarm":
            pass
        assert forwarded(there) == before + 1


def retained_count(node):
    return int(re.search(r"^retained\.count *: *(\d+)", ctl(node, "broker", "stats"), re.M)[1])


def test_the_retained_limit_holds_although_no_node_has_all_shards(cluster, topic):
    nodes, limit = cluster.nodes, 10
    api = Api(nodes[0]).login()
    eventually(lambda: all(lacked(n) for n in nodes) and sum(bool(said(n, "shard_removed")) for n in nodes) >= 3)
    # A node with all shards also counts its own $SYS topics, which can fill this small limit, until it has asked for the shards' sum.
    eventually(lambda: not any(map(retained_count, nodes)))

    def publish(node, number, payload):
        with Client(node.port(), timeout=PATIENCE) as client:
            client.connect(f"{topic}-publisher")
            client.publish(f"{topic}/{number}", payload, qos=1, retain=True)

    def stored():
        return {row["topic"] for row in api.get("/mqtt/retainer/messages").json["data"] if row["topic"].startswith(topic)}

    assert api.put("/mqtt/retainer", {"backend": {"max_retained_messages": limit}}).status == 200
    nodes[0].barrier()
    for number in range(limit):
        publish(nodes[number % 5], number, b"first")
    eventually(lambda: all(retained_count(n) == limit for n in nodes))
    for number, node in enumerate(nodes):
        publish(node, limit + number, b"one too many")
    publish(nodes[1], 0, b"")
    nodes[0].barrier()
    assert stored() == {f"{topic}/{number}" for number in range(1, limit)}
    eventually(lambda: retained_count(nodes[2]) == limit - 1)
    publish(nodes[2], limit, b"room again")
    nodes[0].barrier()
    assert stored() == {f"{topic}/{number}" for number in range(1, limit + 1)}
    for number in range(1, limit + 1):    # later tests subscribe to #
        publish(nodes[0], number, b"")
    assert api.put("/mqtt/retainer", {"backend": {"max_retained_messages": 0}}).status == 200
    nodes[0].barrier()


def test_sessions_are_served_by_every_node(cluster, topic):
    who = [f"{topic}-{i}" for i in range(10)]
    for i, name in enumerate(who):
        with Client(cluster.nodes[i % 5].port(), timeout=PATIENCE) as reader:
            reader.connect(name, **DURABLE)
            reader.subscribe(name, qos=1)
    for i, name in enumerate(who):
        publish_all(cluster.nodes[(i + 1) % 5], name, range(3))
    for i, name in enumerate(who):
        reader = Client(cluster.nodes[(i + 2) % 5].port(), timeout=PATIENCE)
        assert reader.connect(name, **DURABLE).session_present
        take(reader, range(3))
        reader.disconnect()


def test_any_node_exports_what_all_of_them_have(cluster, topic, tmp_path):
    who = {f"{topic}-{i}" for i in range(10)}
    for i, name in enumerate(sorted(who)):
        with Client(cluster.nodes[i % 5].port(), timeout=PATIENCE) as reader:
            reader.connect(name, **DURABLE)
            reader.subscribe(name, qos=1)
        publish_all(cluster.nodes[0], name, range(3))
    assert eventually(lambda: "successfully exported" in ctl(cluster.nodes[1], "data", "export", str(tmp_path / "archive")), PATIENCE)
    lines = [json.loads(line) for line in (tmp_path / "archive").read_text().splitlines()]
    assert who <= {line["session"]["clientid"] for line in lines if "session" in line}
    told = {(line["message"]["clientid"], line["message"]["payload"]) for line in lines if "message" in line}
    assert {name: sum(name == owner for owner, _ in told) for name in who} == dict.fromkeys(who, 3)


def test_ledgers_agree_while_nodes_die(cluster, tmp_path):
    seed = 1
    verdict, dead = roaming.deaths(cluster, tmp_path, 3, seed, seconds=10, messages=60)
    assert verdict.clean and dead >= 1, f"seed {seed}, {dead} deaths: {verdict}"


def test_others_take_the_replicas_of_a_node_that_is_gone_for_good(cluster, topic, tmp_path):
    """Only one test follows: there are four nodes then. None of them starts again for that, and clients notice nothing."""
    *nodes, lost = cluster.nodes
    who = [f"{topic}-{i}" for i in range(12)]
    for name in who:
        with Client(nodes[0].port(), timeout=PATIENCE) as reader:
            reader.connect(name, **DURABLE)
            reader.subscribe(name, qos=1)
        publish_all(nodes[0], name, range(3))
    seed = 1
    started = {node: unserved(node) for node in nodes}
    with roaming.Roaming(tmp_path, seed) as field:
        for reader in field.readers:    # its session of the test before has what was published since
            with Client(nodes[0].port(), timeout=PATIENCE) as client:
                client.connect(reader.client_id)
        field.subscribe(nodes)
        field.load(20)
        lost.kill9()
        leaves = cluster.threads.submit(eventually, lambda: "successfully" in ctl(nodes[0], "cluster", "force-leave", "n5@127.0.0.1"), PATIENCE)
        roaming.load_while(field, nodes, leaves)
        assert leaves.result()
        roaming.load_until(field, nodes, lambda: (is_placed(nodes) and all(unserved(n) <= started[n] for n in nodes)
                                                  and all(w.promised for w in field.writers)), patience=2 * PATIENCE)
        field.finish(nodes)
    verdict = roaming.judge(tmp_path)
    assert verdict.clean, f"seed {seed}: {verdict}"
    assert any(said(n, "cluster_replica_serves") for n in nodes)
    for name in who:
        publish_all(nodes[1], name, range(3, 5))
    nodes[2].kill9()    # two of three are there, one of them perhaps a new one
    nodes[2].start()
    for i, name in enumerate(who):
        reader = Client(nodes[i % 4].port(), timeout=PATIENCE)
        assert reader.connect(name, **DURABLE).session_present
        take(reader, range(5))
        reader.disconnect()


@pytest.mark.slow
def test_one_that_is_left_alone_has_all_shards(cluster, topic):
    """The last test. Those that only lost nodes had begin anew."""
    one, *others = sorted(cluster.nodes[:4], key=lambda n: -len(lacked(n)))
    assert lacked(one)
    for node in others:
        node.kill9()
    assert eventually(lambda: "restarts and recovers" in ctl(one, "cluster", "recover", "--yes", "--lose-what-others-have"), PATIENCE)
    assert eventually(lambda: "cluster_recovered_alone" in one.log_text(), PATIENCE)
    for i in range(12):
        reader = session_of(one, f"{topic}-{i}", known=False)
        reader.subscribe(f"{topic}/{i}", qos=1)
        publish_all(one, f"{topic}/{i}", range(3))
        take(reader, range(3))
        reader.disconnect()
    assert not lacked(one)
