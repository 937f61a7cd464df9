"""Looks up a session in a cluster."""
from support.waiting import eventually
from support.nodes.broker import BrokerFailed
from support.mqtt.mqtt_raw import Client, Closed, Silence
from support.nodes.cluster_steps import DURABLE, PATIENCE


def session_of(node, client_id, known=True):
    """The client connects as soon as the node takes clients again, and finds its session, if it is `known`."""
    def connected():
        try:
            client = Client(node.port(), timeout=PATIENCE)
            welcome = client.connect(client_id, **DURABLE)
            return client if welcome.session_present or (not known and welcome.code == 0) else None
        except (OSError, BrokerFailed, Closed, Silence):
            return None

    client = eventually(connected, 2 * PATIENCE)
    assert client, "the node did not come back with the session"
    return client
