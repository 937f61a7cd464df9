"""Federation with more than two brokers: a cluster at either end, and a ring."""
from contextlib import ExitStack

import pytest

from support.nodes.broker import Broker
from support.nodes.cluster import Cluster
from support.nodes.federation_peers import Site, accepting, await_log, client, linking, retained, send_all, until
from support.servers.authority import Authority
from support.servers.gate import Gate
from support.waiting import eventually


@pytest.fixture
def authority(tmp_path):
    return Authority(tmp_path, "sites")


def numbered(topic, first, count):
    return [(f"{topic}/{i % 5}", b"%d" % i) for i in range(first, first + count)]


def assert_arrives_in_order(reader, sent):
    got = [reader.message() for _ in sent]
    for topic in {topic for topic, _ in sent}:
        assert [m.payload for m in got if m.topic == topic] == [payload for name, payload in sent if name == topic]


def test_link_and_its_commands_survive_the_loss_of_their_node(authority):
    topics = """up = [{ topic = "plant/basel/live", on_demand = true }, { topic = "plant/basel/data/#" }]
                down = [{ topic = "plant/basel/cmd/#" }]"""
    with Cluster(3, accepting(authority) + "durable.shard_levels = 4", timeout_scale=1) as nodes:
        first, second, third = nodes
        with Site(authority, "basel", first, topics) as site:
            client(third, "historian", "plant/basel/data/#", durable=True).disconnect()
            client(site.broker, "machine", "plant/basel/cmd/#", durable=True).disconnect()
            site.connect()
            viewer, plc = client(third, "", "plant/basel/live", qos=0), client(site.broker, "plc")
            eventually(lambda: plc.publish("plant/basel/live", b"", 1) and viewer.drain())
            first.barrier()
            site.cut()
            data, commands = numbered("plant/basel/data", 0, 3000), numbered("plant/basel/cmd", 0, 40)
            assert max(send_all(plc, data) + send_all(client(first, ""), commands[:20]) + send_all(client(second, ""), commands[20:])) < 0x80
            watcher = client(first, "", "plant/basel/data/#", qos=0)
            site.connect()
            watcher.message()
            first.kill9()
            site.gate.target = second.port("ssl:sites")

            last = numbered("plant/basel/data", 3000, 5)
            send_all(plc, last)
            assert_arrives_in_order(client(third, "historian", durable=True), data + last)
            last = numbered("plant/basel/cmd", 40, 5)
            send_all(client(third, ""), last)
            assert_arrives_in_order(client(site.broker, "machine", durable=True), commands + last)


def test_cluster_feeds_a_standby_through_the_loss_of_the_linking_node(authority):
    with Broker(accepting(authority, 'federation.accept { up = ["#"], sites = [west] }')) as standby:
        link = linking(authority, "west", f"127.0.0.1:{standby.port('ssl:sites')}", 'up = [{ topic = "#" }]', link="standby")
        reader = client(standby, "historian", "data/#", durable=True)
        with Cluster(3, link, timeout_scale=1) as nodes:
            sent = numbered("data", 0, 300)
            for i, node in enumerate(nodes):
                assert max(send_all(client(node, ""), sent[100 * i:100 * i + 100], retain=True)) < 0x80

            def has_link(node):
                """An attempt that fails also logs federation_disconnected, so only the last event counts."""
                log = node.log_text()
                return log.rfind("federation_connected") > log.rfind("federation_disconnected")

            eventually(lambda: next(filter(has_link, nodes), None)).kill9()
            last = numbered("data", 300, 5)
            assert max(send_all(client(next(node for node in nodes if node.running), ""), last, retain=True)) < 0x80
            assert_arrives_in_order(reader, sent + last)
            assert retained(standby, "data/#") == dict(last)


@pytest.mark.parametrize("links", [[(0, 1), (1, 2), (2, 0), (0, 3), (1, 3), (2, 3)], [(0, 1), (1, 2), (2, 3), (3, 0)]], ids=["hub", "ring"])
def test_each_broker_gets_a_message_once(authority, links):
    accept = accepting(authority, 'federation.accept { up = ["#"], down = ["#"], sites = [b0, b1, b2, b3] }')
    gates = [Gate(None) for _ in range(4)]
    with ExitStack() as stack:
        brokers = [stack.enter_context(Broker(accept + "durable.shards = 1\nnode.workers = 1" + "".join(
            linking(authority, f"b{i}", f"127.0.0.1:{gates[to].port}", 'up = [{ topic = "#" }], down = [{ topic = "#" }]', link=f"to{to}")
            for source, to in links if source == i))) for i in range(4)]
        for gate, broker in zip(gates, brokers):
            gate.target = broker.port("ssl:sites")
            stack.enter_context(gate)
        for i, broker in enumerate(brokers):
            await_log(broker, "federation_connected", sum(i in link for link in links))
        readers = [client(broker, "", "t") for broker in brokers]
        for round_number in range(3):    # a copy that circled would show in the next round
            for i, source in enumerate(readers):
                text = b"%d from %d" % (round_number, i)
                source.publish("t", text, 1)
                assert [until(reader, text) for reader in readers] == [[]] * 4
