"""A durable QoS 2 publisher leaves a stalled node, or repeats itself on a new connection. Each command reaches the site once."""
from support.mqtt.mqtt_raw import PUBREC, publish
from support.nodes.cluster import Cluster
from support.nodes.federation_peers import Site, accepting, await_log, client, until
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


def test_a_new_site_is_connected_when_all_nodes_queue_for_it_or_after_a_warning(tmp_path):
    authority = Authority(tmp_path, "sites")
    with Cluster(3, accepting(authority)) as nodes:
        publishers = [client(node, "") for node in nodes]
        with Site(authority, "basel", nodes[0], 'down = [{ topic = "plant/basel/cmd" }]') as site:
            machine = client(site.broker, "machine", "plant/basel/cmd")
            site.connect()
            assert [c.publish("plant/basel/cmd", b"go", 1).code for c in reversed(publishers)] == [0] * 3
            assert [machine.message().payload for _ in publishers] == [b"go"] * 3
            assert "federation_filters_unconfirmed" not in nodes[0].log_text()
        with Site(authority, "bern", nodes[0], 'down = [{ topic = "plant/bern/cmd" }]') as site:
            nodes[2].stand_still()
            try:
                site.gate.open()
                await_log(nodes[0], "federation_filters_unconfirmed site=bern")
            finally:
                nodes[2].go_on()
            await_log(site.broker, "federation_connected")
        assert "federation_connected site=bern" not in nodes[0].log_text().partition("federation_filters_unconfirmed")[0]
