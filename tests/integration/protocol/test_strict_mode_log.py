"""When only mqtt.strict_mode refuses a packet, the log names the field and the setting."""
import socket

import pytest

from support.mqtt.mqtt_raw import connect
from support.nodes.broker import Broker

HELLO = connect("device", 4)
CASES = {
    "Password Flag is set without User Name Flag": b"\x10\x10\x00\x04MQTT\x04\x42\x00\x00\x00\x01a\x00\x01p",
    "Client Identifier has a control character": connect("a\x01", 4),
    "Packet Identifier is 0": HELLO + b"\x32\x06\x00\x01a\x00\x00x",
    "Topic Name has a control character": HELLO + b"\x30\x04\x00\x01\x01x",
    "DUP is set at QoS 0": HELLO + b"\x38\x04\x00\x01ax",
    "the flags of the Fixed Header are wrong": HELLO + b"\x80\x06\x00\x01\x00\x01a\x00",
}


@pytest.fixture(scope="module")
def node():
    with Broker() as b:
        yield b


def logged_for(node, data):
    before = len(node.log_text())
    with socket.create_connection(("127.0.0.1", node.port()), timeout=60) as s:
        s.sendall(data)
        while s.recv(100):
            pass
    return node.log_text()[before:]


@pytest.mark.parametrize("field", CASES)
def test_the_log_names_the_field(node, field):
    text = logged_for(node, CASES[field])
    assert f'field="{field}' in text and "mqtt.strict_mode = false" in text


def test_a_packet_that_is_malformed_in_any_mode_does_not_blame_the_setting(node):
    text = logged_for(node, HELLO + b"\x30\x03\x00\x09a")
    assert "packet_refused" in text and "strict_mode" not in text
