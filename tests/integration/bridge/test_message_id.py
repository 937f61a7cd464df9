"""A message has the same ID wherever it is shown."""
import json
import time

import pytest

from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.cluster import Cluster
from support.nodes.data_path import rule
from support.nodes.federation_peers import Site, accepting, client, send_all
from support.servers.authority import Authority

TOPIC = "plant/a/cmd"
SOURCES = f'"{TOPIC}", "$events/message_delivered", "$events/message_acked", "$events/message_dropped"'
RULES = rule("ids", f"SELECT id, event FROM {SOURCES} WHERE topic = '{TOPIC}'",
             {"function": "republish", "args": {"topic": "seen", "payload": "${.}", "qos": 0, "retain": False}})


def seen(watcher, count):
    return sorted((event["event"], event["id"]) for event in (json.loads(watcher.message().payload) for _ in range(count)))


def publish(broker, topic=TOPIC, **more):
    return Api(broker).login().post("/publish", {"topic": topic, "payload": "start", "qos": 1, **more}).json["id"]


@pytest.mark.parametrize("topic", (TOPIC, f"$delayed/1/{TOPIC}"))
def test_the_answer_the_rule_the_listings_and_the_events_agree_across_a_restart(topic):
    with Broker(RULES) as broker:
        client(broker, "plc", TOPIC, durable=True).disconnect()
        with client(broker, "", "seen") as watcher:
            given = publish(broker, topic, retain=True)
            assert seen(watcher, 1) == [("message.publish", given)]
        for _ in range(2):
            api = Api(broker).login()
            for path in ("/clients/plc/mqueue_messages", "/mqtt/retainer/messages"):
                assert [(row["msgid"], row["from_clientid"]) for row in api.get(path).json["data"] if row["topic"] == TOPIC] == [(given, "http_api")]
            broker.restart()
        with client(broker, "", "seen") as watcher, client(broker, "plc", durable=True) as plc:
            plc.message()
            assert seen(watcher, 2) == [("message.acked", given), ("message.delivered", given)]


def test_equal_messages_of_a_client_have_different_ids():
    with Broker(RULES) as broker, client(broker, "", "seen") as watcher, client(broker, "plc", version=4) as plc:
        send_all(plc, [(TOPIC, b"1")] * 20)
        ids = [one for _, one in seen(watcher, 40)]
        assert ids[:20] == ids[20:] and len(set(ids)) == 20    # dropped, and published


def test_equal_refused_messages_have_different_ids_that_begin_with_the_time():
    refusing = f"""schema_validation.validations = [{{ name = never, topics = "{TOPIC}", strategy = all_pass, failure_action = drop,
        checks = [{{ type = sql, sql = "SELECT * WHERE payload = 'valid'" }}] }}]\n"""
    with Broker(refusing + RULES) as broker, client(broker, "", "seen") as watcher, client(broker, "plc", version=4) as plc:
        before_s = int(time.time())
        send_all(plc, [(TOPIC, b"1")] * 20)
        ids = {one for _, one in seen(watcher, 20)}
        assert len(ids) == 20 and all(before_s <= int(one[:16], 16) / 1e6 <= time.time() for one in ids)


@pytest.mark.slow
@pytest.mark.parametrize("durable", (False, True))
@pytest.mark.feature
def test_another_node_delivers_it_under_the_same_id(durable):
    with Cluster(3, RULES) as nodes, client(nodes[1], "", "seen") as watcher, client(nodes[2], "plc", TOPIC, durable=durable) as plc:
        nodes[0].barrier()
        given = publish(nodes[0])
        plc.message()
        assert {one for _, one in seen(watcher, 3)} == {given}


def test_a_gateway_delivers_the_clouds_command_under_the_same_id(tmp_path):
    authority = Authority(tmp_path, "sites")
    with Broker(accepting(authority)) as cloud, Site(authority, "a", cloud, 'down = [{ topic = "plant/a/#" }]', RULES) as site, \
            client(site.broker, "", "seen") as watcher, client(site.broker, "plc", TOPIC) as plc:
        site.connect()
        for _ in range(5):
            given = publish(cloud)
            plc.message()
            assert {one for _, one in seen(watcher, 3)} == {given}
