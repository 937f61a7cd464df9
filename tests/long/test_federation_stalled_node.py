"""A durable QoS 2 publisher leaves a stalled node, or repeats itself on a new connection. Each command reaches the site once."""
from support.mqtt.mqtt_raw import PUBREC, publish
from support.nodes.cluster import Cluster
from support.nodes.federation_peers import Site, accepting, client, until
from support.servers.authority import Authority

TOPICS = [f"plant/basel/cmd/{i}" for i in range(8)]


def test_commands_are_not_doubled(tmp_path):
    authority = Authority(tmp_path, "sites")
    with Cluster(3, accepting(authority) + "durable.shard_levels = 4", timeout_scale=1) as (first, second, third):
        with Site(authority, "basel", first, 'down = [{ topic = "plant/basel/cmd/#" }]') as site:
            client(site.broker, "machine", "plant/basel/cmd/#", durable=True).disconnect()
            site.connect()
            first.barrier()
            stalled = client(third, "scada", durable=True)
            third.stand_still()
            stalled.send_bytes(*(publish(topic, b"stalled", 2, i + 1, 5) for i, topic in enumerate(TOPICS)))
            scada = client(second, "scada", durable=True)
            for i, topic in enumerate(TOPICS):
                scada.publish(topic, b"stalled", 2, packet_id=i + 1, dup=True)
            third.go_on()
            stalled.expect_close()
            for i, topic in enumerate(TOPICS):
                assert scada.publish(topic, b"repeated", 2, packet_id=i + 1, finish=False).type == PUBREC
            scada = client(second, "scada", durable=True)
            for i, topic in enumerate(TOPICS):
                scada.publish(topic, b"repeated", 2, packet_id=i + 1, dup=True)
            first.barrier()
            scada.publish(TOPICS[0], b"end", 1)
            arrived = until(client(site.broker, "machine", durable=True), b"end")
    assert sorted((m.topic, m.payload) for m in arrived) == sorted((t, p) for t in TOPICS for p in (b"stalled", b"repeated"))
