"""MQTT 5.0 sections 4.9 to 4.13: flow control, enhanced authentication, errors."""
import time

import pytest

import support.mqtt.mqtt_raw as raw
from steps import (MALFORMED, PROTOCOL_ERROR, assert_dropped, assert_not_accepted, assert_refused, heard, payloads,
                   without_acks)

KEEP = {"session_expiry_interval": 60}


@pytest.mark.parametrize("maximum", [1, 2, 5, 20])
def test_mqtt_4_9_0_1_the_first_burst_is_at_least_one_and_at_most_receive_maximum(connect, topic, maximum):
    c = connect(properties={"receive_maximum": maximum})
    c.subscribe(topic, qos=1)
    for i in range(maximum + 5):
        c.publish(topic, str(i), qos=1)
    assert 1 <= len(c.drain()) <= maximum


def test_mqtt_4_9_0_2_an_acknowledgement_makes_room_for_one(connect, topic):
    c = connect(properties={"receive_maximum": 2})
    c.subscribe(topic, qos=2)
    for i in range(4):
        c.publish(topic, str(i), qos=1 + i % 2)
    one, two = without_acks(c, 2)
    assert c.drain() == []
    c.send_bytes(raw.ack(raw.PUBACK, one.packet_id))
    assert c.message(acknowledge=False).payload == b"2"
    c.send_bytes(raw.ack(raw.PUBACK, one.packet_id))    # unknown by now: makes no room
    assert c.drain() == []
    c.send_bytes(raw.ack(raw.PUBREC, two.packet_id))
    c.expect(raw.PUBREL)
    assert c.drain() == []
    c.send_bytes(raw.ack(raw.PUBCOMP, two.packet_id))
    assert c.message(acknowledge=False).payload == b"3"


def test_mqtt_4_9_0_2_the_window_starts_anew_on_each_connection(connect, client_id, topic):
    how = {"properties": {**KEEP, "receive_maximum": 2}}
    c = connect(client_id, **how)
    c.subscribe(topic, qos=1)
    for i in range(5):
        c.publish(topic, str(i), qos=1)
    without_acks(c, 2)
    c.close()
    c = connect(client_id, clean=False, **how)
    assert payloads(without_acks(c, 2)) == [b"0", b"1"]
    assert c.drain() == []


def test_mqtt_4_9_0_3_other_packets_are_answered_while_the_quota_is_zero(connect, topic):
    c = connect(properties={"receive_maximum": 1})
    c.subscribe(topic, qos=2)
    for i in range(3):
        c.publish(topic, str(i), qos=2)
    without_acks(c, 1)
    c.send_bytes(raw.PINGREQ_BYTES, raw.subscribe(100, [(f"{topic}/x", 0)], 5), raw.unsubscribe(101, [f"{topic}/x"], 5),
                 raw.publish(f"{topic}/y", b"", 1, 102, 5))
    assert [p.type for p in (c.recv_packet(), c.recv_packet(), c.recv_packet(), c.recv_packet())] == \
        [raw.PINGRESP, raw.SUBACK, raw.UNSUBACK, raw.PUBACK]


def test_mqtt_4_12_0_1_an_unknown_authentication_method_is_refused(dial, client_id):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, properties={"authentication_method": "X-NO-SUCH-METHOD",
                                                       "authentication_data": b"first"}))
    assert_refused(c, 0x8C)


def test_mqtt_4_12_0_4_nothing_is_processed_before_the_authentication_has_ended(dial, connect, topic):
    sub = connect()
    sub.subscribe(topic)
    c = dial()
    c.send_bytes(raw.connect("auth", 5, properties={"authentication_method": "X-NO-SUCH-METHOD"}),
                 raw.publish(topic, b"early", version=5))
    assert_not_accepted(c)
    assert heard(sub, sub, settle=0.05) == []


def test_mqtt_4_12_0_6_without_a_method_the_server_sends_none(connect):
    connack = connect().connack    # the first packet: no AUTH came before it
    assert connack.get("authentication_method") is None and connack.get("authentication_data") is None


@pytest.mark.parametrize("code", [0x18, 0x19])
def test_mqtt_4_12_0_7_auth_without_a_method_in_connect_ends_the_connection(connect, code):
    c = connect()
    c.send_bytes(raw.auth(code, {"authentication_method": "SCRAM-SHA-256"}))
    assert_dropped(c, PROTOCOL_ERROR)


def test_mqtt_4_12_0_7_an_empty_auth_ends_the_connection(connect):
    c = connect()
    c.send_bytes(b"\xf0\x00")
    assert_dropped(c, PROTOCOL_ERROR, MALFORMED)


@pytest.mark.parametrize("packet", [
    b"\x82\x00", b"\x82\x01\x00", b"\xa2\x02\x00\x01", b"\x30\x00", b"\x30\x01\x00", b"\x32\x04\x00\x01\x61\x00",
    b"\x40\x00", b"\x82\x06\x00\x01\x00\x00\x09\x61", b"\xe0\x02\x00\x05", b"\xf0\x02\x18\x09",
], ids=lambda b: b.hex())
def test_mqtt_4_13_1_1_a_packet_that_ends_early_is_malformed(connect, packet):
    c = connect()
    c.send_bytes(packet)
    assert_dropped(c, MALFORMED, PROTOCOL_ERROR)


def test_mqtt_4_13_1_1_one_clients_error_touches_nobody_else(connect, topic):
    sub, pub = connect(), connect()
    sub.subscribe(topic, qos=1)
    bad = [connect() for _ in range(5)]
    for c in bad:
        c.send_bytes(b"\x36\xff\xff\xff\xff\xff")
    pub.publish(topic, b"unharmed", qos=1)
    for c in bad:
        assert_dropped(c, MALFORMED)
    assert payloads(heard(sub, pub)) == [b"unharmed"]


def test_mqtt_4_13_1_1_nothing_after_a_malformed_packet_is_processed(connect, topic):
    sub, c = connect(), connect()
    sub.subscribe(topic)
    c.send_bytes(raw.publish(topic, b"good", version=5), b"\x36\x00", raw.publish(topic, b"bad", version=5))
    assert_dropped(c, MALFORMED)
    assert payloads(heard(sub, sub, settle=0.05, awaited=1)) == [b"good"]


@pytest.mark.parametrize("packet,kind", [
    (raw.connect("x", 5, flags=0x03), raw.CONNACK), (raw.connect("x", 5, will=dict(topic="#")), raw.CONNACK)])
def test_mqtt_4_13_2_1_after_a_refusing_connack_the_connection_is_closed(dial, packet, kind):
    c = dial()
    c.send_bytes(packet)
    for p in c.expect_close():
        assert p.type == kind and p.code >= 0x80


@pytest.mark.parametrize("code", [0x80, 0x81, 0x93, 0x98])
def test_mqtt_4_13_2_1_after_a_disconnect_with_an_error_the_connection_is_closed(connect, topic, code):
    sub = connect()
    sub.subscribe(topic)
    c = connect(will=dict(topic=topic, payload=b"will"))
    c.send_bytes(raw.disconnect(code))
    assert c.expect_close() == []
    assert sub.message().payload == b"will"


def test_mqtt_4_2_1_packets_may_be_split_and_joined_at_any_byte(dial, topic):
    c = dial()
    stream = raw.connect("", 5) + raw.subscribe(1, [(topic, 1)], 5) + b"".join(
        raw.publish(topic, bytes([65 + i]) * 200, 0, None, 5) for i in range(3)) + raw.PINGREQ_BYTES
    for i in range(0, len(stream), 7):
        c.send_bytes(stream[i:i + 7])
        if i % 70 == 0:
            time.sleep(0.002)
    c.expect(raw.CONNACK)
    c.expect(raw.SUBACK)
    assert payloads([c.wait_for(raw.PUBLISH) for _ in range(3)]) == [bytes([65 + i]) * 200 for i in range(3)]
    c.wait_for(raw.PINGRESP)
