"""PROXY protocol v1 and v2: whose address the broker believes it talks to."""
import ipaddress
import json
import ssl
import struct

import pytest

from support.nodes.broker import Broker, certificates
from support.mqtt.mqtt_raw import Client, Silence
from support.mqtt.mqtt_raw import connect as connect_bytes
from support.mqtt.ws_raw import BINARY, WebSocket, frame

V2_SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n"
SOURCES = ("198.51.100.7", "2001:db8::7")


def v1(source, port=4711):
    family, target = ("TCP6", "::1") if ":" in source else ("TCP4", "127.0.0.1")
    return f"PROXY {family} {source} {target} {port} 1883\r\n".encode()


def v2(source, port=4711, *, command=1, extra=b""):
    packed = ipaddress.ip_address(source).packed
    target = ipaddress.ip_address("::1" if ":" in source else "127.0.0.1").packed
    body = packed + target + struct.pack(">HH", port, 1883) + extra
    family = 0x21 if ":" in source else 0x11
    return V2_SIGNATURE + bytes([0x20 | command, family]) + struct.pack(">H", len(body)) + body


@pytest.fixture(scope="module")
def proxied():
    """A broker behind a proxy on all four listeners, and a plain listener beside for the watcher."""
    conf = "".join(f"listeners.{kind}.default.proxy_protocol = true\n"
                   f'listeners.{kind}.default.proxy_protocol_timeout = "1m"\n' for kind in ("tcp", "ssl", "ws", "wss"))
    conf += """
mqtt.idle_timeout = 10m
zones.hasty.mqtt.idle_timeout = 1s
listeners.tcp {
  plain.bind = "127.0.0.1:0"
  hasty { bind = "127.0.0.1:0", zone = hasty }
  strict { bind = "127.0.0.1:0", proxy_protocol = true, proxy_protocol_timeout = 1s }
}
"""
    with Broker(conf, listeners=("tcp", "ssl", "ws", "wss")) as b:
        yield b


@pytest.fixture
def peer_of(proxied, raw, client_id):
    """peer_of(client_id) -> (address, port) in the client's connected event."""
    watcher = raw(proxied.port("tcp:plain"))
    watcher.connect(client_id + "w")
    watcher.subscribe("$SYS/brokers/+/clients/+/connected")

    def wait(name):
        while True:
            m = watcher.message()
            if m.topic.split("/")[-2] == name:
                event = json.loads(m.payload)
                return event["ipaddress"], event.get("sockport")

    return wait


@pytest.mark.parametrize("source", SOURCES)
@pytest.mark.parametrize("header", (v1, v2), ids=("v1", "v2"))
def test_the_address_is_the_proxys_word(proxied, peer_of, client_id, header, source):
    with Client(proxied.port()) as c:
        c.send_bytes(header(source))
        assert c.connect(client_id).code == 0
        assert peer_of(client_id)[0] == source


@pytest.mark.parametrize("header", (v1, v2), ids=("v1", "v2"))
def test_before_a_tls_handshake(proxied, peer_of, client_id, header):
    with Client(proxied.port("ssl:default")) as c:
        c.send_bytes(header(SOURCES[0]))
        c.sock = ssl.create_default_context(cafile=certificates().ca).wrap_socket(c.sock, server_hostname="localhost")
        assert c.connect(client_id).code == 0
        assert peer_of(client_id)[0] == SOURCES[0]


@pytest.mark.parametrize("header", (v1, v2), ids=("v1", "v2"))
def test_before_a_websocket_upgrade(proxied, peer_of, client_id, header):
    class Behind(WebSocket):
        """The header goes out before the upgrade request."""
        def __init__(self, port):
            import socket
            original = socket.create_connection

            def announced(*args, **kwargs):
                sock = original(*args, **kwargs)
                sock.sendall(header(SOURCES[0]))
                return sock

            socket.create_connection = announced
            try:
                super().__init__(port)
            finally:
                socket.create_connection = original

    with Behind(proxied.port("ws:default")) as ws:
        assert ws.status == 101
        ws.send(frame(BINARY, connect_bytes(client_id, 5)))
        assert peer_of(client_id)[0] == SOURCES[0]


def test_header_and_connect_in_one_segment(proxied, peer_of, client_id):
    with Client(proxied.port()) as c:
        c.send_bytes(v2(SOURCES[0]), connect_bytes(client_id, 5))
        assert peer_of(client_id)[0] == SOURCES[0]


@pytest.mark.parametrize("header", (v1, v2), ids=("v1", "v2"))
def test_a_header_a_byte_a_segment(proxied, peer_of, client_id, header):
    with Client(proxied.port()) as c:
        for byte in header(SOURCES[0]):
            c.send_bytes(bytes([byte]))
        assert c.connect(client_id).code == 0
        assert peer_of(client_id)[0] == SOURCES[0]


def test_v2_extensions_are_skipped(proxied, peer_of, client_id):
    with Client(proxied.port()) as c:
        c.send_bytes(v2(SOURCES[0], extra=b"\x04\x00\x03abc" + b"\x05\x00\x08uniqueid"))
        assert c.connect(client_id).code == 0
        assert peer_of(client_id)[0] == SOURCES[0]


@pytest.mark.parametrize("header", (b"PROXY UNKNOWN\r\n", v2(SOURCES[0], command=0)), ids=("v1-unknown", "v2-local"))
def test_a_proxys_own_check_keeps_the_sockets_address(proxied, peer_of, client_id, header):
    with Client(proxied.port()) as c:
        c.send_bytes(header)
        assert c.connect(client_id).code == 0
        assert peer_of(client_id)[0] == "127.0.0.1"


@pytest.mark.parametrize("junk", (
    b"PROXY TCP4 not-an-address 127.0.0.1 1 2\r\n",
    b"PROXY TCP4 198.51.100.7 127.0.0.1 99999 1883\r\n",
    b"PROXY " + b"x" * 200,
    V2_SIGNATURE + b"\x31\x11\x00\x0c" + bytes(12),
    V2_SIGNATURE + b"\x21\x11\x00\x04" + bytes(4),
    connect_bytes("no header", 5),
), ids=("address", "port", "no-end", "version-3", "too-short", "no-header"))
def test_a_wrong_header_closes_the_connection(proxied, junk):
    with Client(proxied.port()) as c:
        c.send_bytes(junk)
        assert c.expect_close() == []


def test_a_header_that_does_not_come_in_time_closes_the_connection(proxied):
    with Client(proxied.port("tcp:strict")) as c:
        assert c.expect_close() == []    # CONNECT may take ten minutes


def test_a_listener_that_does_not_expect_a_header_takes_it_for_mqtt(proxied):
    with Client(proxied.port("tcp:hasty")) as c:
        c.send_bytes(v1(SOURCES[0]))
        try:
            assert c.expect_close() == []
        except Silence:
            pytest.fail("the connection stays open")
