"""MQTT 5.0 chapter 2: the fixed header, packet identifiers, the property length."""
import pytest

import support.mqtt.mqtt_raw as raw
from steps import MALFORMED, PROTOCOL_ERROR, assert_dropped, assert_refused, without_acks

WRONG_FLAGS = {
    "PUBACK": b"\x41\x02\0\1", "PUBREC": b"\x52\x02\0\1", "PUBREL": b"\x60\x02\0\1", "PUBCOMP": b"\x74\x02\0\1",
    "SUBSCRIBE": b"\x80" + raw.subscribe(1, [("a", 0)], 5)[1:],
    "UNSUBSCRIBE": b"\xa3" + raw.unsubscribe(1, ["a"], 5)[1:],
    "PINGREQ": b"\xc1\0", "DISCONNECT": b"\xe8\0", "AUTH": b"\xf1\x02\x18\0",
}


@pytest.mark.parametrize("packet", WRONG_FLAGS.values(), ids=WRONG_FLAGS.keys())
def test_mqtt_2_1_3_1_reserved_flag_bits_have_one_legal_value(connect, packet):
    c = connect()
    c.send_bytes(packet)
    assert_dropped(c, MALFORMED)


def test_mqtt_2_1_3_1_reserved_flag_bits_of_connect_are_zero(dial, client_id):
    c = dial()
    c.send_bytes(b"\x11" + raw.connect(client_id, 5)[1:])
    packets = c.expect_close()
    assert not packets or [(p.type, p.code) for p in packets] == [(raw.CONNACK, MALFORMED)]


@pytest.mark.parametrize("first_byte", [0x00, 0x20, 0x90, 0xB0, 0xD0])
def test_mqtt_2_1_3_1_packet_types_a_client_does_not_send_end_the_connection(connect, first_byte):
    c = connect()
    c.send_bytes(bytes([first_byte]) + b"\x02\0\0")
    assert_dropped(c, MALFORMED, PROTOCOL_ERROR)


def test_mqtt_2_2_1_2_a_qos_0_publish_has_no_packet_identifier(connect, topic):
    c = connect()
    c.subscribe(topic, qos=2)
    c.publish(topic, b"\x01\x02")
    assert c.message().raw == raw.publish(topic, b"\x01\x02", version=5)


ZERO_ID = {
    "PUBLISH QoS 1": raw.publish("a", b"", 1, 0, 5),
    "PUBLISH QoS 2": raw.publish("a", b"", 2, 0, 5),
    "SUBSCRIBE": raw.subscribe(0, [("a", 0)], 5),
    "UNSUBSCRIBE": raw.unsubscribe(0, ["a"], 5),
}


@pytest.mark.parametrize("packet", ZERO_ID.values(), ids=ZERO_ID.keys())
def test_mqtt_2_2_1_3_a_packet_identifier_of_zero_ends_the_connection(connect, packet):
    c = connect()
    c.send_bytes(packet)
    assert_dropped(c, MALFORMED, PROTOCOL_ERROR)


def test_mqtt_2_2_1_4_the_server_gives_each_message_an_unused_nonzero_identifier(connect, topic):
    c = connect()
    c.subscribe(topic, qos=2)
    for i in range(20):
        c.publish(topic, str(i), qos=1 + i % 2)
    ids = [m.packet_id for m in without_acks(c, 20)]
    assert 0 not in ids and len(set(ids)) == 20


@pytest.mark.parametrize("packet_id", [1, 0x1234, 65535])
def test_mqtt_2_2_1_5_acknowledgements_repeat_the_identifier_of_the_publish(connect, topic, packet_id):
    c = connect()
    c.send_bytes(raw.publish(topic, b"", 1, packet_id, 5))
    assert c.expect(raw.PUBACK).packet_id == packet_id
    c.send_bytes(raw.publish(topic, b"", 2, packet_id, 5))
    assert c.expect(raw.PUBREC).packet_id == packet_id
    c.send_bytes(raw.ack(raw.PUBREL, packet_id))
    assert c.expect(raw.PUBCOMP).packet_id == packet_id


def test_mqtt_2_2_1_5_pubrel_repeats_the_identifier_of_the_servers_publish(connect, topic):
    c = connect()
    c.subscribe(topic, qos=2)
    c.publish(topic, b"", qos=2)
    m = c.message(acknowledge=False)
    c.send_bytes(raw.ack(raw.PUBREC, m.packet_id))
    assert c.expect(raw.PUBREL).packet_id == m.packet_id


@pytest.mark.parametrize("packet_id", [1, 0xABCD, 65535])
def test_mqtt_2_2_1_6_suback_and_unsuback_repeat_the_identifier(connect, topic, packet_id):
    c = connect()
    c.send_bytes(raw.subscribe(packet_id, [(topic, 0)], 5))
    assert c.expect(raw.SUBACK).packet_id == packet_id
    c.send_bytes(raw.unsubscribe(packet_id, [topic], 5))
    assert c.expect(raw.UNSUBACK).packet_id == packet_id


def test_mqtt_2_2_2_1_no_properties_are_sent_as_a_length_of_zero(connect, topic):
    c = connect()
    assert c.subscribe(topic, packet_id=7).raw == b"\x90\x04\x00\x07\x00\x00"
    c.publish(topic, b"p")
    assert c.message().raw == raw.packet(0x30, raw.string(topic) + b"\x00" + b"p")


def test_mqtt_2_2_2_1_a_connect_that_ends_before_its_property_length_is_malformed(dial):
    c = dial()
    c.send_bytes(raw.packet(0x10, raw.string("MQTT") + b"\x05\x02\x00\x3c"))
    assert_refused(c, MALFORMED)
