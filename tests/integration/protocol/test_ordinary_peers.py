"""Ordinary peers with their own default settings, against ours, with a login from `ctl admit`.

Each starts, exchanges messages, restarts, exchanges more and stops. A new default of the broker must not break them.
"""
import re

import paho.mqtt.client as paho
import pytest

from support.mqtt.clients import DEFAULTS
from support.mqtt.mqtt_raw import Client, Closed
from support.nodes.api import Api
from support.nodes.broker import ROOT, SECURE, Broker
from support.nodes.ctl import ok
from support.nodes.refusals import refused_publishers
from support.servers.mqtt_peers import Upstream
from support.servers.node_red import NodeRed
from support.waiting import eventually

LIVES = [[f"{life} {n}" for n in range(10)] for life in ("started", "restarted")]


def admit(b, name, *options):
    """It may use plant/NAME/#."""
    return {"username": name, "password": re.search(r"shown only now: (\S+)", ok(b, "admit", name, *options))[1]}


@pytest.fixture(name="b", scope="module")
def packaged_broker():
    with Broker(SECURE + f'authorization.sources = [{{ type = file, path = "{ROOT}/conf/acl.conf" }}]') as b:
        b.api, b.scada = Api(b).login(), admit(b, "scada", "--topic", "plant/#")
        yield b


def listen(port, topics, **login):
    c = Client(port, 4)
    assert c.connect("", keepalive=0, **login).code == 0
    assert all(c.subscribe(topic, 1).codes == [1] for topic in topics)
    return c


def await_subscriptions(b, name, counts):
    """Of each connection of that user."""
    eventually(lambda: [c["subscriptions_cnt"] for c in b.api.get("/clients", username=name, conn_state="connected").json["data"]] == counts)


def assert_arrival(receiver, topic, payloads):
    """QoS 1 may repeat a message, also one of the life before."""
    got = {}
    while len(got) < len(payloads):
        m = receiver.message()
        text = m.payload if isinstance(m.payload, str) else m.payload.decode()
        if m.topic == topic and text in payloads:
            got[text] = True
    assert list(got) == payloads


def assert_delivery(sender, receiver, topic, payloads):
    for payload in payloads:
        sender.publish(topic, payload, 1)
    assert_arrival(receiver, topic, payloads)


@pytest.mark.parametrize("version", ["mqttv31", "mqttv311", "mqttv50"])
def test_mosquitto_bridges(b, version):
    names, settings = {direction: f"{version}-{direction}" for direction in ("out", "in", "both")}, ""
    for direction, name in names.items():
        settings += (f"connection {name}\naddress 127.0.0.1:{b.port()}\nbridge_protocol_version {version}\nremote_username {name}\n"
                     f"remote_password {admit(b, name)['password']}\ntopic plant/{name}/# {direction} 1\n")
    with Upstream(settings) as mosquitto, listen(b.port(), ["plant/+/up"], **b.scada) as scada:
        for payloads in LIVES:
            if payloads is not LIVES[0]:
                mosquitto.start()
            with listen(mosquitto.port, ["plant/+/down"]) as device:
                for direction, name in names.items():
                    await_subscriptions(b, name, [direction != "out"])
                    if direction != "in":
                        assert_delivery(device, scada, f"plant/{name}/up", payloads)
                    if direction != "out":
                        assert_delivery(scada, device, f"plant/{name}/down", payloads)
            mosquitto.stop()
            for name in names.values():
                await_subscriptions(b, name, [])


@pytest.mark.parametrize("name", ["paho-python", "paho-c", "mqtt.js"])
def test_libraries(b, make, name):
    login = admit(b, name)
    with listen(b.port(), [f"plant/{name}/up"], **b.scada) as scada:
        for payloads in LIVES:
            peer = make(name, b, version=DEFAULTS, **login)
            assert peer.subscribe(f"plant/{name}/down", 1) == 1
            assert_delivery(peer, scada, f"plant/{name}/up", payloads)
            assert_delivery(scada, peer, f"plant/{name}/down", payloads)
            peer.disconnect()


def test_node_red(b, tmp_path):
    node_red = NodeRed(tmp_path, b.port(), admit(b, "node-red"), "plant/node-red/down", "plant/node-red/up")
    with listen(b.port(), ["plant/node-red/up"], **b.scada) as scada:
        for payloads in LIVES:
            with node_red:
                await_subscriptions(b, "node-red", [1])
                for payload in payloads:
                    scada.publish("plant/node-red/down", payload, 1)
                assert_arrival(scada, "plant/node-red/up", payloads)
            await_subscriptions(b, "node-red", [])


def test_paho_with_one_denied_message_raises_the_alarm_and_delivers_after_the_remedy(b):
    """It sends no client ID, so it has another one at each connection."""
    device = paho.Client()
    device.username_pw_set(**admit(b, "press"))
    with listen(b.port(), ["plant/press/up"], **b.scada) as scada:
        device.connect("127.0.0.1", b.port())
        device.publish("debug/x", "hello", 1)
        for payload in LIVES[0]:
            device.publish("plant/press/up", payload, 1)
        device.loop_start()
        try:
            assert "(user press, from 127.0.0.1) to debug/x: not_authorized" in refused_publishers(b, naming="press")["message"]
            ok(b, "admitted", "set", "press", "--topic", "plant/press/#", "--topic", "debug/x")
            assert_arrival(scada, "plant/press/up", LIVES[0])
        finally:
            device.disconnect()
            device.loop_stop()


# What a peer sends by itself at each connection, with MQTT 3.1.1: its will's topic, and its messages as (topic, QoS, retain).
UNASKED = {
    "home-assistant": ("homeassistant/status", [("homeassistant/status", 0, False)]),
    "tasmota": ("tele/tasmota_A1/LWT", [("tele/tasmota_A1/LWT", 0, True), ("tasmota/discovery/A1/config", 0, True)]),
    "esphome": ("node/status", [("node/status", 0, True), ("esphome/discover/node", 0, False), ("homeassistant/sensor/node/t/config", 0, True)]),
    "sparkplug-node": ("spBv1.0/g/NDEATH/n", [("spBv1.0/g/NBIRTH/n", 0, False)]),
    "sparkplug-host": ("spBv1.0/STATE/host", [("spBv1.0/STATE/host", 1, True)]),
    "shelly": ("shellyplus1-a1/online", [("shellyplus1-a1/online", 1, True), ("shellyplus1-a1/events/rpc", 1, False)]),
    "zigbee2mqtt": ("zigbee2mqtt/bridge/state", [("zigbee2mqtt/bridge/state", 1, True)]),
}


def delivers_a_reading(b, name, login):
    will, messages = UNASKED[name]
    with Client(b.port(), 4) as c, listen(b.port(), [f"plant/{name}/up"], **b.scada) as scada:
        assert c.connect(name, will={"topic": will, "payload": b"offline", "qos": 1, "retain": True}, **login).code == 0
        try:
            for topic, qos, retain in messages:
                c.publish(topic, b"online", qos, retain=retain)
        except Closed:
            return False
        assert_delivery(c, scada, f"plant/{name}/up", ["reading"])
        return True


def test_what_other_peers_send_unasked_works_or_raises_the_alarm(b):
    logins = {name: admit(b, name) for name in UNASKED}
    silent = [name for name in UNASKED if not any(delivers_a_reading(b, name, logins[name]) for _ in range(3))]
    assert silent == ["sparkplug-host", "shelly", "zigbee2mqtt"]
    for name in silent:
        topics = [topic for topic, _, _ in UNASKED[name][1]]
        assert (name, topics[0]) in [(row["clientid"], row["topic"]) for row in refused_publishers(b, naming=name)["details"]["clients"]]
        ok(b, "admitted", "set", name, *(word for topic in (f"plant/{name}/#", *topics) for word in ("--topic", topic)))
        assert delivers_a_reading(b, name, logins[name])
