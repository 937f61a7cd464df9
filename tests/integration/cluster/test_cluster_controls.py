"""The test controls on a cluster."""
from support.mqtt.mqtt_raw import Client
from support.nodes.cluster import Cluster


def test_after_a_barrier_every_node_has_what_any_node_acknowledged():
    with Cluster(3) as (one, two, three):
        assert [node.control("timeout-scale") for node in (one, two, three)] == ["10\n"] * 3
        with Client(one.port()) as publisher:
            publisher.connect("publisher")
            publisher.publish("state", b"on", 1, retain=True)
        one.barrier()
        for node in (two, three):
            with Client(node.port()) as reader:
                reader.connect("reader")
                reader.subscribe("state")
                assert reader.message().payload == b"on"
