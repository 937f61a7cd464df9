"""A message that goes into the log in parts keeps its place, also if its sender has no connection that could be paused."""
import pytest

from support.mqtt.durable_steps import all_messages, come, subscribed
from support.mqtt.mqtt_raw import publish
from support.nodes.api import Api
from support.nodes.cluster import Cluster
from support.nodes.data_path import DataPath
from support.nodes.federation_peers import client, retained

MESSAGES = [("recipe", "x" * size) for size in (900_000, 1, 2, 600_000, 3)] + [(f"apply{n}", "go") for n in range(6)]
EXPECTED = [(f"out/{kind}", len(text)) for kind, text in MESSAGES]
RULE = """rule_engine.rules.copy { sql = "SELECT clientid, nth(2, tokens(topic, '/')) AS kind, payload FROM \\"in/+\\""
    actions = [{ function = republish, args { topic = "out/${kind}", qos = 1, retain = true } }] }
rule_engine.rules.split { sql = "FOREACH payload DO item.kind AS kind, item.text AS payload FROM \\"all\\""
    actions = [{ function = republish, args { topic = "out/${kind}", qos = 1, retain = true } }] }
mqtt.max_packet_size = 10MB, retainer.max_payload_size = 10MB, durable.shards = 4, node.workers = 1
"""


def by_rest(b, messages):
    answer = Api(b).login().post("/publish/bulk", [{"topic": f"out/{kind}", "payload": text, "qos": 1, "retain": True} for kind, text in messages])
    assert answer.status == 200


def by_rule(b, messages):
    with client(b, "plc") as c:
        c.send_bytes(*(publish(f"in/{kind}", text.encode(), 1, n + 1, 5) for n, (kind, text) in enumerate(messages)))
        assert all((c.recv_packet().code or 0) < 0x80 for _ in messages)


def by_one_run_of_a_rule(b, messages):
    b.publish("plc", ("all", [{"kind": kind, "text": text} for kind, text in messages]))


@pytest.mark.parametrize("send", [by_rest, by_rule, by_one_run_of_a_rule])
def test_later_messages_of_its_topic_and_of_its_sender_wait_for_it(send):
    with DataPath(RULE) as b:
        subscribed(b, "oven", "out/#", 1)
        send(b, MESSAGES)
        b.kill9()
        b.start()
        with come(b, "oven") as oven:
            got = all_messages(oven, len(MESSAGES))
        assert [(m.topic, len(m.payload)) for m in got] == EXPECTED
        assert retained(b, "out/recipe") == {"out/recipe": b"xxx"}


@pytest.mark.slow
def test_the_order_holds_on_another_node_of_a_cluster():
    with Cluster(3, RULE) as nodes:
        subscribed(nodes[2], "oven", "out/#", 1)
        by_rest(nodes[0], MESSAGES)
        with come(nodes[1], "oven") as oven:
            assert [(m.topic, len(m.payload)) for m in all_messages(oven, len(MESSAGES))] == EXPECTED
