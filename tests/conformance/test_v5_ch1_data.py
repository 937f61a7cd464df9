"""MQTT 5.0 chapter 1: data representation."""
import pytest

import support.mqtt.mqtt_raw as raw
from steps import MALFORMED, assert_dropped, assert_refused, heard, payloads

ILL_FORMED = {
    "surrogate": b"a\xed\xa0\x80b",
    "overlong": b"a\xc0\xafb",
    "cut short": b"a\xe2\x82",
    "stray continuation": b"a\x80b",
    "no such byte": b"a\xffb",
    "above U+10FFFF": b"a\xf4\x90\x80\x80",
}
ill_formed = pytest.mark.parametrize("text", ILL_FORMED.values(), ids=ILL_FORMED.keys())


@ill_formed
def test_mqtt_1_5_4_1_ill_formed_utf8_in_a_client_id_is_refused(dial, text):
    c = dial()
    c.send_bytes(raw.connect(text, 5))
    assert_refused(c, MALFORMED)


@ill_formed
def test_mqtt_1_5_4_1_ill_formed_utf8_in_a_topic_name_ends_the_connection(connect, text):
    c = connect()
    c.send_bytes(raw.publish(text, version=5))
    assert_dropped(c, MALFORMED, 0x90)


@ill_formed
def test_mqtt_1_5_4_1_ill_formed_utf8_in_a_topic_filter_ends_the_connection(connect, text):
    c = connect()
    c.send_bytes(raw.subscribe(1, [(text, 0)], 5))
    assert_dropped(c, MALFORMED, 0x8F)


def test_mqtt_1_5_4_2_a_null_character_in_a_client_id_is_refused(dial):
    c = dial()
    c.send_bytes(raw.connect("nul\0l", 5))
    assert_refused(c, MALFORMED)


def test_mqtt_1_5_4_2_a_null_character_in_a_user_property_ends_the_connection(connect, topic):
    c = connect()
    c.send_bytes(raw.publish(topic, version=5, properties=[("user_property", ("a\0b", "c"))]))
    assert_dropped(c, MALFORMED)


def test_mqtt_1_5_4_3_a_byte_order_mark_is_a_character_like_others(connect, topic):
    c = connect()
    marked = "\ufeff" + topic
    c.subscribe(marked)
    c.subscribe(topic)
    c.publish(marked, b"marked")
    c.publish(topic, b"plain")
    got = heard(c, c)
    assert [(m.topic, m.payload) for m in got] == [(marked, b"marked"), (topic, b"plain")]


@pytest.mark.parametrize("remaining_length", [127, 128, 16383, 16384])
def test_mqtt_1_5_5_1_lengths_are_sent_in_the_fewest_bytes(connect, topic, remaining_length):
    c = connect()
    c.subscribe(topic)
    payload = b"x" * (remaining_length - 2 - len(topic) - 1)
    c.publish(topic, payload)
    assert c.message().raw == raw.packet(0x30, raw.string(topic) + b"\0" + payload)


def test_mqtt_1_5_5_1_a_remaining_length_of_five_bytes_ends_the_connection(connect):
    c = connect()
    c.send_bytes(b"\x30\x80\x80\x80\x80\x01")
    assert_dropped(c, MALFORMED)


@pytest.mark.parametrize("pair", [(b"a\xed\xa0\x80", b"v"), (b"k", b"\xff")], ids=["name", "value"])
def test_mqtt_1_5_7_1_both_strings_of_a_pair_must_be_utf8(connect, topic, pair):
    c = connect()
    c.send_bytes(raw.publish(topic, version=5, properties=[("user_property", pair)]))
    assert_dropped(c, MALFORMED)


def test_mqtt_1_5_4_1_utf8_of_every_length_is_carried(connect, topic):
    c = connect()
    name = f"{topic}/aß€😀/\U0010fffd"
    c.subscribe(name)
    c.publish(name, b"1")
    assert payloads(heard(c, c)) == [b"1"]
