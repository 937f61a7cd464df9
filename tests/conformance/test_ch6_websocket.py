"""Chapter 6 of MQTT 5.0 and 3.1.1: WebSocket as the transport."""
import pytest

import support.mqtt.mqtt_raw as raw
from support.mqtt.ws_raw import BINARY, CONTINUATION, PING, TEXT, Stream, WebSocket, frame


@pytest.fixture
def ws_broker(broker_with):
    return broker_with(listeners=("tcp", "ws"))


@pytest.fixture
def ws_port(ws_broker):
    return ws_broker.port("ws:default")


@pytest.fixture
def stream(ws_port):
    """stream(version) -> an MQTT client over a WebSocket, on which nothing has been sent yet."""
    opened = []

    def open_stream(version=5):
        opened.append(Stream(ws_port, version))
        return opened[-1]

    yield open_stream
    for s in opened:
        s.close()


def ignores_frame_boundaries(c, topic):
    v = c.version
    packets = raw.connect("", v) + raw.subscribe(1, [(topic, 0)], v) + \
        raw.publish(topic, b"x" * 300, version=v) + raw.PINGREQ_BYTES
    for i in range(0, len(packets), 13):
        c.send_bytes(packets[i:i + 13])
    assert c.expect(raw.CONNACK).code == 0
    c.expect(raw.SUBACK)
    assert c.wait_for(raw.PUBLISH).payload == b"x" * 300
    c.wait_for(raw.PINGRESP)
    c.send_bytes(raw.PINGREQ_BYTES * 5)    # several in one frame
    for _ in range(5):
        c.expect(raw.PINGRESP)


def test_mqtt_6_0_0_1_a_text_frame_closes_the_connection(stream):
    c = stream(5)
    c.send_frames(frame(TEXT, raw.connect("text", 5)))
    assert c.expect_close() == []


def test_mqtt311_6_0_0_1_a_text_frame_closes_the_connection(stream):
    c = stream(4)
    assert c.connect("").code == 0
    c.send_frames(frame(TEXT, raw.PINGREQ_BYTES))
    assert c.expect_close() == []


def test_mqtt_6_0_0_1_the_server_sends_binary_frames(stream, topic):
    c = stream()
    c.send_bytes(raw.connect("", 5))
    assert c.ws.recv_frame()[0] == BINARY
    c.send_bytes(raw.subscribe(1, [(topic, 1)], 5))
    assert c.ws.recv_frame()[0] == BINARY
    c.send_bytes(raw.publish(topic, b"1", version=5))
    assert c.ws.recv_frame()[0] == BINARY


def test_mqtt_6_0_0_2_packets_need_not_match_frames(stream, topic):
    ignores_frame_boundaries(stream(5), topic)


def test_mqtt311_6_0_0_2_packets_need_not_match_frames(stream, topic):
    ignores_frame_boundaries(stream(4), topic)


def test_mqtt_6_0_0_2_a_message_may_be_fragmented_with_a_ping_between(stream):
    c = stream()
    packet = raw.connect("", 5)
    c.send_frames(frame(BINARY, packet[:9], fin=False), frame(PING, b"still there?"), frame(CONTINUATION, packet[9:]))
    assert c.expect(raw.CONNACK).code == 0


@pytest.mark.parametrize("payload_size", [100, 200, 65000, 70000])
def test_mqtt_6_0_0_2_large_messages_pass_in_both_directions(stream, topic, payload_size):
    c = stream()
    c.connect("")
    c.subscribe(topic)
    c.publish(topic, b"z" * payload_size)
    assert c.message().payload == b"z" * payload_size


@pytest.mark.parametrize("offered", [(), ("chat",)], ids=["none", "another"])
def test_mqtt_6_0_0_3_a_client_that_does_not_offer_mqtt_is_refused(ws_port, offered):
    with WebSocket(ws_port, protocols=offered) as ws:
        assert ws.status != 101


@pytest.mark.parametrize("offered", [("mqtt",), ("chat", "mqtt"), ("mqtt", "chat")])
def test_mqtt_6_0_0_4_the_subprotocol_returned_is_mqtt(ws_port, offered):
    with WebSocket(ws_port, protocols=offered) as ws:
        assert (ws.status, ws.header("sec-websocket-protocol")) == (101, "mqtt")


def test_mqtt311_6_0_0_4_the_subprotocol_returned_is_mqtt(stream):
    c = stream(4)
    assert c.ws.header("sec-websocket-protocol") == "mqtt"
    assert c.connect("").code == 0


def test_mqtt311_7_1_1_1_tcp_and_websocket_clients_exchange_messages(ws_broker, connect, stream, topic):
    over_tcp, over_ws = connect(version=4, to=ws_broker), stream(4)
    assert over_ws.connect("").code == 0
    for c in (over_tcp, over_ws):
        c.subscribe(topic, qos=1)
    over_ws.publish(topic, b"from ws", qos=1)
    over_tcp.publish(topic, b"from tcp", qos=1)
    for c in (over_tcp, over_ws):
        assert sorted(c.message().payload for _ in range(2)) == [b"from tcp", b"from ws"]
