"""An offline session on disk is as visible as one of EMQX."""
import json

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.waiting import eventually

CONF = """
mqtt.max_mqueue_len = 2
mqtt.client_attrs_init = [{expression = "clientid", set_as_attr = name}]
rule_engine.rules.drops { sql = "SELECT reason FROM \\"$events/delivery_dropped\\""
                          actions = [{function = republish, args {topic = drops, payload = "${.}", qos = 0}}] }
"""


@pytest.fixture(scope="module")
def b():
    with Broker(CONF) as broker:
        yield broker


def connect(b, name):
    c = Client(b.port("tcp:default"), 4)
    c.connect(name, clean=False, keepalive=77)
    return c


def leave(b, name, topic):
    with connect(b, name) as c:
        c.subscribe(topic, 1)
        c.disconnect()
    eventually(lambda: not Api(b).login().get(f"/clients/{name}").json["connected"])
    b.barrier()


def publish(api, topic, payload):
    assert api.post("/publish", {"topic": topic, "payload": payload, "qos": 1}).status in (200, 202)


def test_its_queue_its_drops_and_its_last_connection(b):
    api = Api(b).login()
    leave(b, "off", "off/#")
    for n in range(5):
        publish(api, "off/a", str(n))
    b.barrier()
    expected = {"mqueue_len": 2, "mqueue_dropped": 3, "ip_address": "127.0.0.1", "keepalive": 77, "listener": "tcp:default",
                "client_attrs": {"name": "off"}, "enable_authn": True, "disconn_props": {}}
    for row in (api.get("/clients/off").json, api.get("/clients", ip_address="127.0.0.1", clientid="off").json["data"][0],
                api.get("/clients", gte_connected_at="2020-01-01T00:00:00Z", like_clientid="off").json["data"][0]):
        assert {k: row[k] for k in expected} == expected and row["port"] > 0 and row["connected_at"]
    assert api.get("/clients", ip_address="192.0.2.1").json["data"] == []
    assert [m["payload"] for m in api.get("/clients/off/mqueue_messages", payload="plain").json["data"]] == ["3", "4"]
    assert api.get("/clients/off/inflight_messages").json["data"] == []
    with Client(b.port("tcp:default")) as watcher:
        watcher.connect("watcher")
        watcher.subscribe("drops")
        with connect(b, "off") as c:
            assert [c.message().payload for _ in range(2)] == [b"3", b"4"]
        assert [json.loads(watcher.message().payload) for _ in range(3)] == [{"reason": "queue_full"}] * 3


def test_subscribing_on_its_behalf_survives_a_restart(b):
    api = Api(b).login()
    leave(b, "away", "old/#")
    assert api.post("/clients/away/subscribe", {"topic": "new/#", "qos": 1}).status == 200
    b.barrier()
    assert api.post("/clients/away/unsubscribe", {"topic": "old/#"}).status == 204
    assert api.post("/clients/away/subscribe", {"topic": "$share/g/x"}).status == 400
    b.barrier()
    assert [row["topic"] for row in api.get("/clients/away/subscriptions").json] == ["new/#"]
    assert api.get("/clients/away").json["ip_address"] == "127.0.0.1"
    publish(api, "old/a", "no")
    publish(api, "new/a", "yes")
    b.restart()
    with connect(b, "away") as c:
        assert c.message().payload == b"yes"
