"""One node's small or full volume never deletes what the cluster has acknowledged."""
import os

from support.faults.volume import small_volume
from support.mqtt.durable_steps import all_messages, come, numbered, payloads, send, subscribed
from support.nodes.cluster import Cluster, Node
from support.nodes.login import metrics
from support.waiting import eventually

QUOTA_EXCEEDED = 0x97


def test_a_small_volume_that_fills_up_on_one_of_three_nodes_deletes_nothing():
    def publish_through_first(start):
        for topic in range(20):
            send(nodes[0], f"t/{topic}/x", numbered(5, start + 5 * topic))
        for _ in range(5):    # limits are applied once a second
            nodes[0].advance_clock(1)

    with small_volume(256) as volume, Cluster(3, make=lambda i, conf: Node(conf, disk=volume if i == 2 else None)) as nodes:
        subscribed(nodes[0], "reader", "t/#", 1)
        publish_through_first(0)

        with open(volume / "neighbour", "wb") as filler:    # leaves less than the reserve of 64 MiB
            while (space := os.statvfs(volume)).f_bavail * space.f_frsize > 48 << 20:
                filler.write(bytes(4 << 20))
        eventually(lambda: "disk_reserve_reached" in nodes[2].log_text())
        with come(nodes[2], "refused", clean=True, properties=()) as w:
            assert w.publish("t/0/x", b"refused", 1).code == QUOTA_EXCEEDED
        publish_through_first(100)

        assert [metrics(node)["durable.trimmed.quota"] for node in nodes] == [0, 0, 0]
        with come(nodes[2], "reader") as c:
            assert sorted(payloads(all_messages(c, 200)), key=int) == numbered(200)
