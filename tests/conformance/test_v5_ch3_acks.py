"""MQTT 5.0 sections 3.4 to 3.7: PUBACK, PUBREC, PUBREL, PUBCOMP."""
import pytest

import support.mqtt.mqtt_raw as raw
from steps import MALFORMED, assert_dropped

PUBACK_CODES = {0x00, 0x10, 0x80, 0x83, 0x87, 0x90, 0x91, 0x97, 0x99}
RELEASE_CODES = {0x00, 0x92}
SMALL = 16    # bytes; room for an acknowledgement with a code, not for much of a text


def tight(connect):
    return connect(properties={"maximum_packet_size": SMALL, "request_problem_information": 1})


def test_mqtt_3_4_2_1_puback_carries_one_of_its_reason_codes(connect, topic):
    c = connect()
    nobody = c.publish(topic, qos=1)
    c.subscribe(topic)
    somebody = c.publish(topic, qos=1)
    assert {nobody.code, somebody.code} <= PUBACK_CODES
    assert somebody.code == 0x00


def test_mqtt_3_4_2_1_a_puback_with_a_reason_code_from_the_client_is_understood(connect, topic):
    c = connect(properties={"receive_maximum": 1})
    c.subscribe(topic, qos=1)
    for i in range(3):
        c.publish(topic, str(i), qos=1)
    for i, (code, properties) in enumerate([(0, None), (0x10, {}), (0x97, {"reason_string": "no"})]):
        m = c.message(acknowledge=False)
        assert m.payload == str(i).encode()
        c.send_bytes(raw.ack(raw.PUBACK, m.packet_id, code, properties))
    assert c.is_open()


def test_mqtt_3_4_2_2_a_reason_string_never_makes_puback_too_large(connect, topic):
    p = tight(connect).publish(topic, qos=1)
    assert len(p.raw) <= SMALL


def test_mqtt_3_4_2_3_a_user_property_never_makes_puback_too_large(connect, topic):
    p = tight(connect).publish(topic, qos=1, properties={"user_property": ("name", "some longer value")})
    assert len(p.raw) <= SMALL and p.all("user_property") == []


def test_mqtt_3_5_2_1_pubrec_carries_one_of_its_reason_codes(connect, topic):
    c = connect()
    nobody = c.publish(topic, qos=2)
    c.subscribe(topic)
    somebody = c.publish(topic, qos=2)
    assert {nobody.code, somebody.code} <= PUBACK_CODES
    assert somebody.code == 0x00


def test_mqtt_3_5_2_2_a_reason_string_never_makes_pubrec_too_large(connect, topic):
    p = tight(connect).publish(topic, qos=2)
    assert len(p.raw) <= SMALL


def test_mqtt_3_5_2_3_a_user_property_never_makes_pubrec_too_large(connect, topic):
    p = tight(connect).publish(topic, qos=2, properties={"user_property": ("name", "some longer value")})
    assert len(p.raw) <= SMALL and p.all("user_property") == []


@pytest.mark.parametrize("flags", [0x60, 0x61, 0x63, 0x66, 0x6A])
def test_mqtt_3_6_1_1_pubrel_with_other_flags_is_malformed(connect, topic, flags):
    c = connect()
    c.publish(topic, qos=2, packet_id=5, finish=False)
    c.send_bytes(bytes([flags]) + b"\x02\x00\x05")
    assert_dropped(c, MALFORMED)


def test_mqtt_3_6_1_1_pubrel_is_sent_with_flags_2(connect, topic):
    c = connect()
    c.subscribe(topic, qos=2)
    c.publish(topic, qos=2)
    m = c.message(acknowledge=False)
    c.send_bytes(raw.ack(raw.PUBREC, m.packet_id))
    assert c.expect(raw.PUBREL).raw[0] == 0x62


def test_mqtt_3_6_2_1_pubrel_for_an_unknown_pubrec_says_not_found(connect):
    c = connect()
    c.send_bytes(raw.ack(raw.PUBREC, 4711))
    p = c.expect(raw.PUBREL)
    assert (p.packet_id, p.code) == (4711, 0x92)


def test_mqtt_3_6_2_1_pubrel_carries_one_of_its_reason_codes(connect, topic):
    c = connect()
    c.subscribe(topic, qos=2)
    c.publish(topic, qos=2)
    c.send_bytes(raw.ack(raw.PUBREC, c.message(acknowledge=False).packet_id))
    assert c.expect(raw.PUBREL).code == 0x00


def test_mqtt_3_6_2_2_a_reason_string_never_makes_pubrel_too_large(connect):
    c = tight(connect)
    c.send_bytes(raw.ack(raw.PUBREC, 4711))
    assert len(c.expect(raw.PUBREL).raw) <= SMALL


def test_mqtt_3_6_2_3_a_user_property_never_makes_pubrel_too_large(connect):
    c = tight(connect)
    c.send_bytes(raw.ack(raw.PUBREC, 4711, 0, {"user_property": ("name", "some longer value")}))
    p = c.expect(raw.PUBREL)
    assert len(p.raw) <= SMALL and p.all("user_property") == []


def test_mqtt_3_7_2_1_pubcomp_for_an_unknown_pubrel_says_not_found(connect):
    c = connect()
    c.send_bytes(raw.ack(raw.PUBREL, 4711))
    p = c.expect(raw.PUBCOMP)
    assert (p.packet_id, p.code) == (4711, 0x92)


@pytest.mark.parametrize("code", [None, 0x00, 0x92])
def test_mqtt_3_7_2_1_pubcomp_carries_one_of_its_reason_codes(connect, topic, code):
    c = connect()
    c.publish(topic, qos=2, packet_id=3, finish=False)
    c.send_bytes(raw.ack(raw.PUBREL, 3, code))
    assert c.expect(raw.PUBCOMP).code in RELEASE_CODES


def test_mqtt_3_7_2_2_a_reason_string_never_makes_pubcomp_too_large(connect):
    c = tight(connect)
    c.send_bytes(raw.ack(raw.PUBREL, 4711))
    assert len(c.expect(raw.PUBCOMP).raw) <= SMALL


def test_mqtt_3_7_2_3_a_user_property_never_makes_pubcomp_too_large(connect):
    c = tight(connect)
    c.send_bytes(raw.ack(raw.PUBREL, 4711, 0, {"user_property": ("name", "some longer value")}))
    p = c.expect(raw.PUBCOMP)
    assert len(p.raw) <= SMALL and p.all("user_property") == []


@pytest.mark.parametrize("kind", [raw.PUBACK, raw.PUBREC, raw.PUBREL, raw.PUBCOMP], ids=lambda k: raw.NAMES[k])
def test_mqtt_4_13_1_1_an_acknowledgement_without_an_identifier_is_malformed(connect, kind):
    c = connect()
    c.send_bytes(bytes([kind << 4 | (2 if kind == raw.PUBREL else 0)]) + b"\x01\x00")
    assert_dropped(c, MALFORMED)
