"""The log names the remedy when another protocol arrives at an MQTT port."""
import socket

import pytest

from support.mqtt.mqtt_raw import Client, connect
from support.nodes.broker import Broker

CASES = {
    "proxy-v1": (b"PROXY TCP4 192.0.2.1 192.0.2.2 50000 1883\r\n" + connect("plc7", 4), "set proxy_protocol = true"),
    "proxy-v2": (b"\r\n\r\n\0\r\nQUIT\n\x21\x11\x00\x0c" + bytes(12), "set proxy_protocol = true"),
    "tls": (b"\x16\x03\x01\x02\x00\x01", "connect to an ssl listener"),
    "http": (b"GET /mqtt HTTP/1.1\r\n\r\n", "connect WebSocket clients to a ws"),
}


@pytest.mark.parametrize("case", CASES)
def test_the_log_names_the_protocol_and_the_same_bytes_pass_as_a_payload(case):
    data, hint = CASES[case]
    with Broker("profile = secure") as b:
        with socket.create_connection(("127.0.0.1", b.port()), timeout=60) as s:
            s.sendall(data)
            assert s.recv(100) == b""
        with Client(b.port()) as client:
            assert client.connect("plc7").code == 0 and client.publish("a", data, 1).code < 0x80
        b.stop()
        [line] = [line for line in b.log_text().splitlines() if "packet_refused" in line]
        assert hint in line
