"""Packets and upgrade requests as older devices and browsers send them, and what the log says of those that are refused."""
import ssl

import pytest

from support.mqtt.mqtt_raw import CONNACK, PUBACK, PUBCOMP, SUBACK, UNSUBACK, Client, connect, publish, subscribe
from support.mqtt.ws_raw import WebSocket
from support.nodes.api import Api
from support.nodes.broker import Broker, certificates

CONF = """
zones.lax.mqtt.strict_mode = false
listeners.tcp.lax { bind = "127.0.0.1:0", zone = lax }
listeners.ws.default.websocket.mqtt_path = "/mqtt/[...]"
listeners.wss.default.websocket.mqtt_path = "/:tenant/mqtt"
"""
PADDED_PUBLISH = bytes.fromhex("32 86 00 00 01 61 00 01 78")


@pytest.fixture(scope="module")
def node():
    with Broker(CONF, listeners=("tcp", "ws", "wss")) as b:
        yield b


@pytest.mark.parametrize(("version", "packet", "answer"), [
    (3, "6a 02 00 07", PUBCOMP), (3, "8a 06 00 07 00 01 74 00", SUBACK), (3, "aa 05 00 07 00 01 74", UNSUBACK),
    (3, PADDED_PUBLISH.hex(), PUBACK), (4, PADDED_PUBLISH.hex(), PUBACK)])
def test_strict_mode_takes_what_the_version_of_the_client_allows(node, version, packet, answer):
    with Client(node.port(), version) as c:
        assert c.connect("old").code == 0
        c.send_bytes(bytes.fromhex(packet))
        c.expect(answer)


def test_mqtt_3_1_may_announce_a_user_name_and_send_none(node):
    with Client(node.port(), 3) as c:
        assert c.connect("old", flags=0xC2).code == 0


@pytest.mark.parametrize(("version", "packet", "field"), [
    (4, publish("t", qos=1, packet_id=0), "Packet Identifier is 0"),
    (4, subscribe(0, [("t", 0)]), "Packet Identifier is 0"),
    (4, bytes.fromhex("6a 02 00 07"), "the flags of the Fixed Header are wrong"),
    (4, bytes.fromhex("80 06 00 07 00 01 74 00"), "the flags of the Fixed Header are wrong"),
    (4, publish("t\x01"), "Topic Name has a control character or a non-character"),
    (5, bytes.fromhex("32 87 00 00 01 61 00 01 00 78"), "Remaining Length is not in its shortest form"),
    (4, connect("p", password="pw"), "Password Flag is set without User Name Flag")], ids=lambda v: v if isinstance(v, str) else "")
def test_the_log_names_the_field_that_only_strict_mode_refuses(node, version, packet, field):
    opening = b"" if packet[0] == 0x10 else connect("p", version)
    with Client(node.port("tcp:lax"), version) as c:
        c.send_bytes(opening, packet)
        assert c.expect(CONNACK).code == 0 and c.is_open()
    node.advance_clock(60)    # past the rate limit of the log
    before = len(node.log_text())
    with Client(node.port(), version) as c:
        c.send_bytes(opening, packet)
        c.expect_close()
    assert f'field="{field}" hint="mqtt.strict_mode' in node.log_text()[before:]


@pytest.mark.parametrize("listener", ["tcp:default", "tcp:lax"])
@pytest.mark.parametrize("start", [b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", b"\x00", b"\x30\x7f"])
def test_a_wrong_first_byte_closes_at_once(node, listener, start):
    with Client(node.port(listener)) as c:
        c.send_bytes(start)
        assert c.expect_close(10) == []    # sooner than mqtt.idle_timeout


def test_connack_keeps_to_the_maximum_packet_size_of_the_client(node):
    for size, names in ((20, {"maximum_packet_size", "receive_maximum", "topic_alias_maximum"}),
                        (13, {"maximum_packet_size", "receive_maximum"})):
        with Client(node.port()) as c:
            connack = c.connect("small", properties={"maximum_packet_size": size})
            assert connack.code == 0 and len(connack.raw) <= size and {name for name, _ in connack.properties} == names
    with Client(node.port()) as there:
        there.connect("small")
        for size, codes in ((12, [0x83]), (4, [])):
            with Client(node.port()) as c:
                c.send_bytes(connect("small", 5, properties={"maximum_packet_size": size}))
                assert [p.code for p in c.expect_close()] == codes
        assert there.is_open()


@pytest.mark.parametrize(("listener", "path"), [("ws:default", "/mqtt"), ("wss:default", "/plant/mqtt")])
def test_large_headers_are_taken_and_too_large_ones_are_answered(node, listener, path):
    tls = ssl.create_default_context(cafile=certificates().ca) if listener.startswith("wss") else None
    for cookie_bytes, status in ((3000, 101), (40000, 431), (20000, 101)):
        with WebSocket(node.port(listener), path=path, tls=tls,
                       headers=[("Cookie", "c" * cookie_bytes), ("Authorization", "a" * 1500)]) as ws:
            assert ws.status == status


def test_a_path_may_be_a_pattern(node):
    tls = ssl.create_default_context(cafile=certificates().ca)
    for listener, path, status in (("ws", "/mqtt/org1/a", 101), ("ws", "/mqttx", 404), ("wss", "/a/mqtt/", 101),
                                   ("wss", "/mqtt", 404), ("wss", "/a/mqtt/b", 404)):
        with WebSocket(node.port(f"{listener}:default"), path=path, tls=tls if listener == "wss" else None) as ws:
            assert ws.status == status, path


def test_rest_paths_may_have_empty_segments(node):
    api = Api(node).login()
    assert [api.get(path).status for path in ("/clients/", "//clients", "/mqtt//retainer/messages/")] == [200] * 3
