"""MQTT 5.0 sections 3.12 to 3.15: PINGREQ, DISCONNECT, AUTH."""

import pytest

import support.mqtt.mqtt_raw as raw
from steps import (MALFORMED, PROTOCOL_ERROR, assert_closed_silently, assert_dropped, heard, payloads,
                   session_present)
from support.waiting import eventually

KEEP = {"session_expiry_interval": 60}
SERVER_DISCONNECT_CODES = {0x00, 0x80, 0x81, 0x82, 0x83, 0x87, 0x89, 0x8B, 0x8D, 0x8E, 0x8F, 0x90, 0x93, 0x94, 0x95, 0x96,
                           0x97, 0x98, 0x99, 0x9A, 0x9B, 0x9C, 0x9D, 0x9E, 0x9F, 0xA0, 0xA1, 0xA2}
ERRORS = {
    "second CONNECT": raw.connect("x", 5), "QoS 3": raw.publish("a", b"", 3, 1, 5), "alias 0":
    raw.publish("a", b"", version=5, properties={"topic_alias": 0}), "bad filter": raw.subscribe(1, [("a/#/b", 0)], 5),
    "wildcard in a topic name": raw.publish("#", version=5), "packet type 0": b"\x00\x00",
}


def test_mqtt_3_12_4_1_pingreq_is_answered_by_pingresp(connect):
    c = connect()
    c.send_bytes(b"\xc0\x00" * 3)
    assert [c.recv_packet().raw for _ in range(3)] == [b"\xd0\x00"] * 3


def test_mqtt_4_13_1_1_a_pingreq_with_a_body_is_malformed(connect):
    c = connect()
    c.send_bytes(b"\xc0\x01\x00")
    assert_dropped(c, MALFORMED)


@pytest.mark.parametrize("packet", [raw.connect("x", 5, flags=0x03), raw.PINGREQ_BYTES,
                                    raw.connect("x", 5, properties={"receive_maximum": 0})])
def test_mqtt_3_14_0_1_no_disconnect_without_a_successful_connack(dial, packet):
    c = dial()
    c.send_bytes(packet)
    assert raw.DISCONNECT not in [p.type for p in c.expect_close()]


@pytest.mark.parametrize("first_byte", [0xE1, 0xE2, 0xE4, 0xE8])
def test_mqtt_3_14_1_1_disconnect_with_other_flags_is_malformed(connect, topic, first_byte):
    sub = connect()
    sub.subscribe(topic)
    c = connect(will=dict(topic=topic, payload=b"will"))
    c.send_bytes(bytes([first_byte]) + b"\x00")
    assert_dropped(c, MALFORMED)
    assert sub.message().payload == b"will"


@pytest.mark.parametrize("packet", ERRORS.values(), ids=ERRORS.keys())
def test_mqtt_3_14_2_1_the_servers_reason_code_is_of_the_table(connect, packet):
    c = connect()
    c.send_bytes(packet)
    for p in c.expect_close():
        assert p.type == raw.DISCONNECT and p.code in SERVER_DISCONNECT_CODES


@pytest.mark.parametrize("packet", ERRORS.values(), ids=ERRORS.keys())
def test_mqtt_3_14_2_2_the_server_sends_no_session_expiry_interval(connect, packet):
    c = connect(properties=KEEP)
    c.send_bytes(packet)
    for p in c.expect_close():
        assert p.type == raw.DISCONNECT and p.get("session_expiry_interval") is None


@pytest.mark.parametrize("packet", ERRORS.values(), ids=ERRORS.keys())
def test_mqtt_3_14_2_3_a_reason_string_never_makes_disconnect_too_large(connect, packet):
    c = connect(properties={"maximum_packet_size": 13})
    c.send_bytes(packet)
    for p in c.expect_close():
        assert len(p.raw) <= 13


def test_mqtt_3_14_2_4_a_user_property_never_makes_disconnect_too_large(connect, topic):
    c = connect(properties={"maximum_packet_size": 13})
    c.send_bytes(raw.publish(topic, version=5, properties=[("topic_alias", 0), ("user_property", ("some", "value"))]))
    for p in c.expect_close():
        assert len(p.raw) <= 13 and p.all("user_property") == []


def test_mqtt_3_14_4_1_after_its_disconnect_the_server_sends_nothing(connect, topic):
    c = connect()
    c.subscribe(topic)
    c.send_bytes(raw.publish("#", version=5), raw.publish(topic, b"late", version=5), raw.PINGREQ_BYTES)
    packets = c.expect_close()
    assert [p.type for p in packets] in ([raw.DISCONNECT], [])


def test_mqtt_3_14_4_2_after_its_disconnect_the_server_closes(connect):
    c = connect()
    c.send_bytes(raw.publish("#", version=5))
    assert [p.type for p in c.expect_close()] == [raw.DISCONNECT]    # by itself: nobody waits for the client


@pytest.mark.parametrize("disconnect", [raw.disconnect(), raw.disconnect(0), raw.disconnect(0, {})],
                         ids=["no code", "code", "code and properties"])
def test_mqtt_3_14_4_3_a_normal_disconnect_discards_the_will(connect, topic, disconnect):
    sub = connect()
    sub.subscribe(topic)
    c = connect(will=dict(topic=topic, payload=b"will"))
    c.send_bytes(disconnect)
    assert_closed_silently(c)
    assert heard(sub, sub, settle=0.05) == []


def test_mqtt_3_14_4_3_disconnect_with_will_message_keeps_the_will(connect, topic):
    sub = connect()
    sub.subscribe(topic)
    connect(will=dict(topic=topic, payload=b"will")).disconnect(0x04)
    assert payloads([sub.message()]) == [b"will"]


def test_mqtt_3_14_4_1_nothing_after_the_clients_disconnect_is_processed(connect, topic):
    sub = connect()
    sub.subscribe(topic)
    c = connect()
    c.send_bytes(raw.disconnect(), raw.publish(topic, b"late", version=5))
    assert_closed_silently(c)
    assert heard(sub, sub, settle=0.05) == []


def test_mqtt_3_1_2_23_disconnect_may_change_the_session_expiry(broker, connect, client_id):
    connect(client_id, properties={"session_expiry_interval": 1}).disconnect(0, {"session_expiry_interval": 100})
    broker.advance_clock(1.3)
    assert session_present(broker, client_id)
    connect(client_id, clean=False, properties=KEEP).disconnect(0, {"session_expiry_interval": 0})
    assert eventually(lambda: not session_present(broker, client_id, properties={}))


def test_mqtt_4_13_1_1_disconnect_may_not_revive_an_expiry_of_zero(connect):
    c = connect()
    c.send_bytes(raw.disconnect(0, {"session_expiry_interval": 10}))
    assert_dropped(c, PROTOCOL_ERROR)


@pytest.mark.parametrize("first_byte", [0xF1, 0xF2, 0xF8])
def test_mqtt_3_15_1_1_auth_with_other_flags_is_malformed(connect, first_byte):
    c = connect()
    c.send_bytes(bytes([first_byte]) + b"\x00")
    assert_dropped(c, MALFORMED)


@pytest.mark.parametrize("code", [0x00, 0x01, 0x17, 0x1A, 0x80, 0xFF])
def test_mqtt_3_15_2_1_auth_with_a_code_no_client_sends_ends_the_connection(connect, code):
    c = connect()
    c.send_bytes(raw.auth(code, {"authentication_method": "m"}))
    assert_dropped(c, PROTOCOL_ERROR, MALFORMED)
