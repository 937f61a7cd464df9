"""WebSocket subscribers whose sockets are full."""
import random

import pytest

from support.mqtt.mqtt_raw import Client
from support.mqtt.tls_context import context
from support.mqtt.ws_raw import Stream
from support.nodes.broker import Broker
from support.nodes.login import metrics
from support.waiting import eventually

CONF = """
mqtt.max_inflight = 65535
force_shutdown.enable = false
listeners.ws.default.websocket.idle_timeout = infinity
listeners.wss.default.websocket.idle_timeout = infinity
listeners.ws.default.tcp_options { sndbuf = 16KB, send_timeout = 10m }
listeners.wss.default.tcp_options { sndbuf = 16KB, send_timeout = 10m }
"""


@pytest.fixture(scope="module")
def node():
    with Broker(CONF, listeners=("tcp", "ws", "wss")) as b:
        yield b


@pytest.fixture(params=("ws", "wss"))
def ends(request, node, topic):
    """A TCP publisher and a WebSocket subscriber of the topic."""
    tls = context() if request.param == "wss" else None
    with Client(node.port()) as publisher, Stream(node.port(f"{request.param}:default"), tls=tls) as subscriber:
        assert publisher.connect("", keepalive=0).code == subscriber.connect("", keepalive=0).code == 0
        subscriber.subscribe(topic, qos=1)
        yield publisher, subscriber


def test_a_late_reader_gets_every_byte_in_order(ends, topic):
    """The sizes lie around a TLS record and the largest frame."""
    publisher, subscriber = ends
    payloads = [random.Random(size).randbytes(size) for size in (1, 16_000, 16_380, 16_385, 65_535, 65_537, 300_000, 2)]
    for payload in payloads:
        publisher.publish(topic, payload, qos=1)
    assert [subscriber.message().payload for _ in payloads] == payloads


def test_send_timeout_applies_when_small_messages_fill_the_socket(node, ends, topic):
    publisher, _ = ends
    before = metrics(node)["connections.force_shutdown"]
    logged = node.log_text().count("reason=send_timeout")

    def is_cut_off():
        for _ in range(100):
            publisher.publish(topic, bytes(1500), qos=1)
        node.advance_clock(601)
        return metrics(node)["connections.force_shutdown"] > before

    assert eventually(is_cut_off)
    assert node.log_text().count("reason=send_timeout") > logged
