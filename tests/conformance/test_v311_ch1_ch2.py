"""MQTT 3.1.1 chapters 1 and 2: strings, the fixed header, packet identifiers.

Over 3.1.1 the server has no way to say what is wrong: it closes.
"""
import pytest

import support.mqtt.mqtt_raw as raw
from steps import assert_closed_silently, heard, payloads, without_acks

V = 4


def closes(connect, packet):
    c = connect(version=V)
    c.send_bytes(packet)
    assert_closed_silently(c)


@pytest.mark.parametrize("text", [b"a\xed\xa0\x80", b"\xc0\xaf", b"\xe2\x82", b"\xff"], ids=lambda b: b.hex())
def test_mqtt311_1_5_3_1_ill_formed_utf8_closes_the_connection(connect, dial, text):
    closes(connect, raw.publish(text))
    closes(connect, raw.subscribe(1, [(text, 0)]))
    c = dial(V)
    c.send_bytes(raw.connect(text))
    assert_closed_silently(c)


def test_mqtt311_1_5_3_2_a_null_character_closes_the_connection(connect, dial):
    closes(connect, raw.publish("a\0b"))
    closes(connect, raw.subscribe(1, [("a\0b", 0)]))
    c = dial(V)
    c.send_bytes(raw.connect("a\0b"))
    assert_closed_silently(c)


def test_mqtt311_1_5_3_3_a_byte_order_mark_is_a_character_like_others(connect, topic):
    c = connect(version=V)
    c.subscribe("\ufeff" + topic)
    c.publish(topic, b"plain")
    c.publish("\ufeff" + topic, b"marked")
    assert [(m.topic, m.payload) for m in heard(c, c)] == [("\ufeff" + topic, b"marked")]


WRONG_FLAGS = {
    "PUBACK": b"\x41\x02\0\1", "PUBREC": b"\x52\x02\0\1", "PUBREL": b"\x60\x02\0\1", "PUBCOMP": b"\x74\x02\0\1",
    "SUBSCRIBE": b"\x80" + raw.subscribe(1, [("a", 0)])[1:], "UNSUBSCRIBE": b"\xa3" + raw.unsubscribe(1, ["a"])[1:],
    "PINGREQ": b"\xc1\0", "DISCONNECT": b"\xe8\0",
}


@pytest.mark.parametrize("packet", WRONG_FLAGS.values(), ids=WRONG_FLAGS.keys())
def test_mqtt311_2_2_2_2_invalid_flags_close_the_connection(connect, packet):
    closes(connect, packet)


def test_mqtt311_2_2_2_1_the_server_sends_reserved_flags_as_listed(connect, topic):
    c = connect(version=V)
    answers = [c.connack, c.subscribe(topic, qos=2)]
    answers += [c.publish(topic, qos=1), c.publish(topic, qos=2)]
    m = c.message()
    answers.append(c.unsubscribe(topic))
    c.send_bytes(raw.PINGREQ_BYTES)
    answers.append(c.wait_for(raw.PINGRESP))
    assert [p.raw[0] for p in answers] == [0x20, 0x90, 0x40, 0x50, 0xB0, 0xD0]
    assert m.raw[0] == 0x32


@pytest.mark.parametrize("packet", [b"\x00\x00", b"\xf0\x00", b"\x20\x02\x00\x00", b"\x90\x03\x00\x01\x00", b"\xd0\x00"],
                         ids=["0", "15", "CONNACK", "SUBACK", "PINGRESP"])
def test_mqtt311_4_8_0_1_a_packet_no_client_sends_closes_the_connection(connect, packet):
    closes(connect, packet)


@pytest.mark.parametrize("packet", [
    raw.publish("a", b"", 1, 0), raw.publish("a", b"", 2, 0), raw.subscribe(0, [("a", 0)]), raw.unsubscribe(0, ["a"]),
], ids=["PUBLISH QoS 1", "PUBLISH QoS 2", "SUBSCRIBE", "UNSUBSCRIBE"])
def test_mqtt311_2_3_1_1_a_packet_identifier_of_zero_closes_the_connection(connect, packet):
    closes(connect, packet)


def test_mqtt311_2_3_1_4_the_servers_identifiers_are_unused_and_kept_when_sent_again(connect, client_id, topic):
    c = connect(client_id, V, clean=False)
    c.subscribe(topic, qos=2)
    for i in range(10):
        c.publish(topic, str(i), qos=1 + i % 2)
    sent = {m.packet_id: m.payload for m in without_acks(c, 10)}
    assert len(sent) == 10 and 0 not in sent
    c.close()
    c = connect(client_id, V, clean=False)
    assert {m.packet_id: m.payload for m in without_acks(c, 10)} == sent
    connect(client_id, V, clean=True)


def test_mqtt311_2_3_1_5_a_qos_0_publish_has_no_packet_identifier(connect, topic):
    c = connect(version=V)
    c.subscribe(topic, qos=2)
    c.publish(topic, b"\x00\x01")
    assert c.message().raw == raw.publish(topic, b"\x00\x01")


@pytest.mark.parametrize("packet_id", [1, 0x7FFF, 65535])
def test_mqtt311_2_3_1_6_acknowledgements_repeat_the_identifier(connect, topic, packet_id):
    c = connect(version=V)
    assert c.publish(topic, qos=1, packet_id=packet_id).raw == b"\x40\x02" + raw.u16(packet_id)
    assert c.publish(topic, qos=2, packet_id=packet_id, finish=False).raw == b"\x50\x02" + raw.u16(packet_id)
    c.send_bytes(raw.ack(raw.PUBREL, packet_id))
    assert c.expect(raw.PUBCOMP).raw == b"\x70\x02" + raw.u16(packet_id)
    c.subscribe(topic, qos=2)
    c.publish(topic, qos=2)
    m = c.message(acknowledge=False)
    c.send_bytes(raw.ack(raw.PUBREC, m.packet_id))
    assert c.expect(raw.PUBREL).raw == b"\x62\x02" + raw.u16(m.packet_id)


@pytest.mark.parametrize("packet_id", [1, 65535])
def test_mqtt311_2_3_1_7_suback_and_unsuback_repeat_the_identifier(connect, topic, packet_id):
    c = connect(version=V)
    assert c.subscribe(topic, packet_id=packet_id).raw == b"\x90\x03" + raw.u16(packet_id) + b"\x00"
    c.send_bytes(raw.unsubscribe(packet_id, [topic]))
    assert c.expect(raw.UNSUBACK).raw == b"\xb0\x02" + raw.u16(packet_id)


def test_mqtt311_2_3_1_3_a_publish_sent_again_with_its_identifier_is_the_same_message(connect, client_id, topic):
    sub = connect(version=V)
    sub.subscribe(topic, qos=2)
    pub = connect(client_id, V, clean=False)
    pub.publish(topic, b"1", qos=2, packet_id=5, finish=False)
    pub.close()
    pub = connect(client_id, V, clean=False)
    pub.publish(topic, b"1", qos=2, packet_id=5, dup=True)
    assert payloads(heard(sub, pub)) == [b"1"]


@pytest.mark.parametrize("packet", [b"\x30\x80\x80\x80\x80\x01", b"\x82\x01\x00", b"\x32\x03\x00\x01a", b"\x30\x01\x00",
                                    b"\x40\x01\x00", b"\xc0\x01\x00", b"\xe0\x01\x00"], ids=lambda b: b.hex())
def test_mqtt311_4_8_0_1_a_malformed_packet_closes_the_connection(connect, packet):
    closes(connect, packet)
