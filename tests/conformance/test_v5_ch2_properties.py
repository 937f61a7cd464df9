"""MQTT 5.0 section 2.2.2: which property may stand where, how often and with which value.

These rules carry no statement number of their own; what the server does about
a breach is [MQTT-4.13.1-1].
"""
import pytest

import support.mqtt.mqtt_raw as raw
from steps import MALFORMED, PROTOCOL_ERROR, assert_dropped, assert_refused

VALUES = {"byte": 1, "u16": 7, "u32": 7, "varint": 7, "string": "a", "binary": b"a", "pair": ("k", "v")}
IN_CONNECT = {"session_expiry_interval", "authentication_method", "authentication_data", "request_problem_information",
              "request_response_information", "receive_maximum", "topic_alias_maximum", "user_property",
              "maximum_packet_size"}
IN_PUBLISH = {"payload_format_indicator", "message_expiry_interval", "content_type", "response_topic",
              "correlation_data", "topic_alias", "user_property"}
IN_SUBSCRIBE = {"subscription_identifier", "user_property"}
IN_DISCONNECT = {"session_expiry_interval", "reason_string", "user_property", "server_reference"}
IN_WILL = {"will_delay_interval", "payload_format_indicator", "message_expiry_interval", "content_type",
           "response_topic", "correlation_data", "user_property"}


def value_of(name):
    return VALUES[raw.PROPERTIES[name][1]]


def foreign(legal):
    return pytest.mark.parametrize("name", sorted(set(raw.PROPERTIES) - legal))


def single(legal):
    return pytest.mark.parametrize("name", sorted(legal - {"user_property"}))


@foreign(IN_CONNECT)
def test_mqtt_4_13_1_1_a_property_not_for_connect_is_malformed(dial, client_id, name):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, properties={name: value_of(name)}))
    assert_refused(c, MALFORMED, PROTOCOL_ERROR)


@foreign(IN_WILL)
def test_mqtt_4_13_1_1_a_property_not_for_a_will_is_malformed(dial, client_id, topic, name):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, will=dict(topic=topic, properties={name: value_of(name)})))
    assert_refused(c, MALFORMED, PROTOCOL_ERROR)


@foreign(IN_PUBLISH)
def test_mqtt_4_13_1_1_a_property_not_for_publish_is_malformed(connect, topic, name):
    c = connect()
    c.send_bytes(raw.publish(topic, version=5, properties={name: value_of(name)}))
    assert_dropped(c, MALFORMED, PROTOCOL_ERROR)


@foreign(IN_SUBSCRIBE)
def test_mqtt_4_13_1_1_a_property_not_for_subscribe_is_malformed(connect, topic, name):
    c = connect()
    c.send_bytes(raw.subscribe(1, [(topic, 0)], 5, {name: value_of(name)}))
    assert_dropped(c, MALFORMED, PROTOCOL_ERROR)


@foreign({"user_property"})
def test_mqtt_4_13_1_1_a_property_not_for_unsubscribe_is_malformed(connect, topic, name):
    c = connect()
    c.send_bytes(raw.unsubscribe(1, [topic], 5, {name: value_of(name)}))
    assert_dropped(c, MALFORMED, PROTOCOL_ERROR)


@foreign(IN_DISCONNECT)
def test_mqtt_4_13_1_1_a_property_not_for_disconnect_is_malformed(connect, name):
    c = connect()
    c.send_bytes(raw.disconnect(0, {name: value_of(name)}))
    assert_dropped(c, MALFORMED, PROTOCOL_ERROR)


@pytest.mark.parametrize("kind", [raw.PUBACK, raw.PUBREC, raw.PUBREL, raw.PUBCOMP], ids=lambda k: raw.NAMES[k])
@pytest.mark.parametrize("name", ["topic_alias", "session_expiry_interval", "content_type"])
def test_mqtt_4_13_1_1_a_property_not_for_an_acknowledgement_is_malformed(connect, kind, name):
    c = connect()
    c.send_bytes(raw.ack(kind, 1, 0, {name: value_of(name)}))
    assert_dropped(c, MALFORMED, PROTOCOL_ERROR)


@single(IN_CONNECT)
def test_mqtt_4_13_1_1_a_property_twice_in_connect_is_a_protocol_error(dial, client_id, name):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, properties=[(name, value_of(name))] * 2))
    assert_refused(c, PROTOCOL_ERROR)


@single(IN_PUBLISH)
def test_mqtt_4_13_1_1_a_property_twice_in_publish_is_a_protocol_error(connect, topic, name):
    c = connect()
    c.send_bytes(raw.publish(topic, version=5, properties=[(name, value_of(name))] * 2))
    assert_dropped(c, PROTOCOL_ERROR)


def test_mqtt_4_13_1_1_a_subscription_identifier_twice_in_subscribe_is_a_protocol_error(connect, topic):
    c = connect()
    c.send_bytes(raw.subscribe(1, [(topic, 0)], 5, [("subscription_identifier", 1)] * 2))
    assert_dropped(c, PROTOCOL_ERROR)


def test_mqtt_4_13_1_1_a_reason_string_twice_in_disconnect_is_a_protocol_error(connect):
    c = connect()
    c.send_bytes(raw.disconnect(0, [("reason_string", "a")] * 2))
    assert_dropped(c, PROTOCOL_ERROR)


def test_mqtt_4_13_1_1_an_unknown_property_is_malformed(connect, topic):
    c = connect()
    c.send_bytes(raw.publish(topic, version=5, properties=b"\x7f\x00"))
    assert_dropped(c, MALFORMED)


def test_mqtt_4_13_1_1_a_property_length_past_the_packets_end_is_malformed(connect, topic):
    c = connect()
    c.send_bytes(raw.packet(0x30, raw.string(topic) + b"\x20\x01\x00"))
    assert_dropped(c, MALFORMED)


def test_mqtt_4_13_1_1_a_property_cut_by_its_lists_end_is_malformed(connect, topic):
    c = connect()
    c.send_bytes(raw.publish(topic, version=5, properties=b"\x02\x00\x00"))
    assert_dropped(c, MALFORMED)


@pytest.mark.parametrize("name,value", [("receive_maximum", 0), ("maximum_packet_size", 0),
                                        ("request_problem_information", 2), ("request_response_information", 2)])
def test_mqtt_4_13_1_1_a_value_out_of_range_in_connect_is_a_protocol_error(dial, client_id, name, value):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, properties={name: value}))
    assert_refused(c, PROTOCOL_ERROR, MALFORMED)


def test_mqtt_4_13_1_1_a_payload_format_indicator_of_two_is_an_error(connect, topic):
    c = connect()
    c.send_bytes(raw.publish(topic, version=5, properties={"payload_format_indicator": 2}))
    assert_dropped(c, PROTOCOL_ERROR, MALFORMED, 0x99)


def test_mqtt_4_13_1_1_a_subscription_identifier_of_zero_is_an_error(connect, topic):
    c = connect()
    c.send_bytes(raw.subscribe(1, [(topic, 0)], 5, {"subscription_identifier": 0}))
    assert_dropped(c, PROTOCOL_ERROR, 0xA1)


def test_mqtt_4_13_1_1_authentication_data_without_a_method_is_a_protocol_error(dial, client_id):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, properties={"authentication_data": b"x"}))
    assert_refused(c, PROTOCOL_ERROR)
