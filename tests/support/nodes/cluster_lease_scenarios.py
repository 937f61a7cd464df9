"""Lease scenarios that run on several cluster shapes."""
import time
from support.nodes.login import metrics
from support.mqtt.mqtt_raw import PUBACK, Client, publish

PATIENCE = 60.0    # a loaded machine elects slowly
DURABLE = {"clean": False, "properties": [("session_expiry_interval", 3600)]}


def connected(node, client_id, **how):
    client = Client(node.port(), timeout=PATIENCE)
    client.connect(client_id, keepalive=0, **how)    # it waits for long, and does not ping
    return client


def unsure(node):
    """Messages that went to the log because the node could not know."""
    return metrics(node)["durable.unsure"]


def wait_for_lease(node, client, topic):
    """Until a message that nobody wants is not taken to the log."""
    deadline = time.monotonic() + PATIENCE
    while True:
        before = unsure(node)
        client.publish(topic, b"nobody", qos=1)
        if unsure(node) == before:
            return
        assert time.monotonic() < deadline, "the node gets no lease"


def test_a_subscription_gets_what_any_node_acknowledges_after_its_suback(nodes, topic):
    publishers = [connected(node, f"{topic}-publisher{i}") for i, node in enumerate(nodes)]
    for i, node in enumerate(nodes):
        wait_for_lease(node, publishers[i], topic)
    subscriber = connected(nodes[0], f"{topic}-subscriber", **DURABLE)
    for number in range(12):
        subscriber.subscribe(f"{topic}/{number}/+" if number % 4 else f"+/{topic}/{number}", qos=1)
        for i, publisher in enumerate(publishers):
            publisher.send_bytes(publish(f"{topic}/{number}/{i}" if number % 4 else f"{i}/{topic}/{number}", b"", 1, 1, 5))
        for publisher in publishers:
            publisher.expect(PUBACK)
        heard = {subscriber.message(timeout=PATIENCE).topic for _ in publishers}
        assert len(heard) == len(publishers)
    subscriber.disconnect()


def test_lease_sigstop_node_resumes_p(nodes, topic):
    """A node that stood still does not acknowledge by what it knew."""
    sleeper = connected(nodes[-1], f"{topic}-publisher")
    subscriber = connected(nodes[0], f"{topic}-subscriber", **DURABLE)
    wait_for_lease(nodes[-1], sleeper, topic)
    nodes[-1].stand_still()
    try:
        subscriber.subscribe(topic, qos=1)
        sleeper.send_bytes(publish(topic, b"while it sleeps", 1, 7, 5))
    finally:
        nodes[-1].go_on()
    assert subscriber.message(timeout=PATIENCE).payload == b"while it sleeps"
    sleeper.expect(PUBACK)
    subscriber.disconnect()
