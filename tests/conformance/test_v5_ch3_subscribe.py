"""MQTT 5.0 sections 3.8 to 3.11: SUBSCRIBE, SUBACK, UNSUBSCRIBE, UNSUBACK."""
import pytest

import support.mqtt.mqtt_raw as raw
from steps import MALFORMED, PROTOCOL_ERROR, assert_dropped, heard, payloads, without_acks

KEEP = {"session_expiry_interval": 60}
SUBSCRIBE_CODES = {0, 1, 2, 0x80, 0x83, 0x87, 0x8F, 0x91, 0x97, 0x9E, 0xA1, 0xA2}
UNSUBSCRIBE_CODES = {0x00, 0x11, 0x80, 0x83, 0x87, 0x8F, 0x91}


@pytest.mark.parametrize("first_byte", [0x80, 0x81, 0x83, 0x86, 0x8A])
def test_mqtt_3_8_1_1_subscribe_with_other_flags_is_malformed(connect, topic, first_byte):
    c = connect()
    c.send_bytes(bytes([first_byte]) + raw.subscribe(1, [(topic, 0)], 5)[1:])
    assert_dropped(c, MALFORMED)


def test_mqtt_3_8_3_1_the_topic_filter_must_be_utf8(connect):
    c = connect()
    c.send_bytes(raw.subscribe(1, [(b"caf\xe9/#", 0)], 5))
    assert_dropped(c, MALFORMED, 0x8F)


def test_mqtt_3_8_3_2_a_subscribe_without_a_filter_ends_the_connection(connect):
    c = connect()
    c.send_bytes(raw.subscribe(1, [], 5))
    assert_dropped(c, PROTOCOL_ERROR, MALFORMED)


def test_mqtt_3_8_3_2_a_filter_without_options_is_malformed(connect, topic):
    c = connect()
    c.send_bytes(raw.packet(0x82, b"\x00\x01\x00" + raw.string(topic)))
    assert_dropped(c, MALFORMED)


@pytest.mark.parametrize("no_local,expected", [(True, [b"theirs"]), (False, [b"mine", b"theirs"])])
def test_mqtt_3_8_3_3_no_local_keeps_a_client_from_hearing_itself(connect, topic, no_local, expected):
    c, other = connect(), connect()
    c.subscribe(topic, no_local=no_local, qos=1)
    c.publish(topic, b"mine", qos=1)
    other.publish(topic, b"theirs", qos=1)
    assert payloads(heard(c, other)) == expected


def test_mqtt_3_8_3_4_no_local_on_a_shared_subscription_is_a_protocol_error(connect, topic):
    c = connect()
    c.send_bytes(raw.subscribe(1, [(f"$share/g/{topic}", 0x04)], 5))
    assert_dropped(c, PROTOCOL_ERROR)


@pytest.mark.parametrize("options", [0x40, 0x80, 0xC0, 0x41])
def test_mqtt_3_8_3_5_reserved_option_bits_make_subscribe_malformed(connect, topic, options):
    c = connect()
    c.send_bytes(raw.subscribe(1, [(topic, options)], 5))
    assert_dropped(c, MALFORMED)


@pytest.mark.parametrize("options", [0x03, 0x30], ids=["QoS 3", "Retain Handling 3"])
def test_mqtt_4_13_1_1_an_option_value_that_does_not_exist_ends_the_connection(connect, topic, options):
    c = connect()
    c.send_bytes(raw.subscribe(1, [(topic, options)], 5))
    assert_dropped(c, PROTOCOL_ERROR, MALFORMED)


def test_mqtt_3_8_4_1_subscribe_is_answered_by_suback(connect, topic):
    c = connect()
    c.send_bytes(raw.subscribe(1, [(topic, 0)], 5))
    assert c.recv_packet().type == raw.SUBACK


def test_mqtt_3_8_4_2_suback_has_the_packet_identifier_of_its_subscribe(connect, topic):
    c = connect()
    ids = [700, 1, 65535]
    c.send_bytes(*(raw.subscribe(i, [(topic, 0)], 5) for i in ids))
    assert [c.expect(raw.SUBACK).packet_id for _ in ids] == ids


def test_mqtt_3_8_4_3_subscribing_again_replaces_the_subscription(connect, topic):
    c = connect()
    c.subscribe(topic, qos=2, retain_as_published=True, properties={"subscription_identifier": 1})
    c.subscribe(topic, qos=0, properties={"subscription_identifier": 2})
    c.publish(topic, b"1", qos=2)
    got = heard(c, c)
    assert [(m.qos, m.all("subscription_identifier")) for m in got] == [(0, [2])]
    c.subscribe(topic, qos=1)
    c.publish(topic, b"2", qos=2)
    assert [(m.qos, m.all("subscription_identifier")) for m in heard(c, c)] == [(1, [])]


def test_mqtt_3_8_4_4_subscribing_again_sends_retained_messages_and_loses_none(connect, topic):
    c = connect()
    c.publish(topic, b"kept", qos=1, retain=True)
    c.subscribe(topic, qos=1)
    assert c.message().payload == b"kept"
    sent = [str(i).encode() for i in range(20)]
    chunks = []
    for i, text in enumerate(sent):
        chunks += [raw.publish(topic, text, 0, None, 5), raw.subscribe(100 + i, [(topic, i % 3)], 5)]
    c.send_bytes(*chunks)
    for _ in sent:
        c.wait_for(raw.SUBACK)
    got = payloads(heard(c, c, settle=0.1, awaited=2 * len(sent)))
    assert [p for p in got if p != b"kept"] == sent
    assert got.count(b"kept") == len(sent)
    c.publish(topic, b"", retain=True)


def test_mqtt_3_8_4_5_several_filters_are_handled_like_several_subscribes(connect, topic):
    c = connect()
    c.send_bytes(raw.subscribe(9, [(f"{topic}/a", 0), (f"{topic}/b", 1), (f"{topic}/a", 2)], 5,
                               {"subscription_identifier": 7}))
    assert c.expect(raw.SUBACK).codes == [0, 1, 2]
    for name in "ab":
        c.publish(f"{topic}/{name}", b"1", qos=2)
    got = {m.topic[-1]: (m.qos, m.get("subscription_identifier")) for m in heard(c, c)}
    assert got == {"a": (2, 7), "b": (1, 7)}    # the second filter for a replaced the first


@pytest.mark.parametrize("count", [1, 2, 200])
def test_mqtt_3_8_4_6_suback_has_a_reason_code_for_each_filter(connect, topic, count):
    c = connect()
    c.send_bytes(raw.subscribe(1, [(f"{topic}/{i}", 1) for i in range(count)], 5))
    assert len(c.expect(raw.SUBACK).codes) == count


@pytest.mark.parametrize("qos", [0, 1, 2])
def test_mqtt_3_8_4_7_the_reason_code_is_the_granted_qos(connect, topic, qos):
    assert connect().subscribe(topic, qos=qos).codes == [qos]


def test_mqtt_3_8_4_7_a_failed_subscription_says_so(broker_with, connect, topic):
    c = connect(to=broker_with("mqtt.wildcard_subscription = false"))
    assert c.connack.get("wildcard_subscription_available") == 0
    c.send_bytes(raw.subscribe(1, [(topic, 1), (f"{topic}/+", 1)], 5))
    assert c.expect(raw.SUBACK).codes == [1, 0xA2]
    c.publish(f"{topic}/a", b"not subscribed")
    assert heard(c, c) == []


@pytest.mark.parametrize("granted", [0, 1, 2])
@pytest.mark.parametrize("published", [0, 1, 2])
def test_mqtt_3_8_4_8_the_delivery_qos_is_the_lower_of_both(connect, topic, granted, published):
    c = connect()
    c.subscribe(topic, qos=granted)
    c.publish(topic, b"1", qos=published)
    assert [m.qos for m in heard(c, c)] == [min(granted, published)]


def test_mqtt_3_9_2_1_a_reason_string_never_makes_suback_too_large(connect):
    c = connect(properties={"maximum_packet_size": 16})
    assert len(c.subscribe("$share/g/a").raw) <= 16


def test_mqtt_3_9_2_2_a_user_property_never_makes_suback_too_large(connect, topic):
    c = connect(properties={"maximum_packet_size": 16})
    p = c.subscribe(topic, properties={"user_property": ("name", "a rather long value")})
    assert len(p.raw) <= 16 and p.all("user_property") == []


def test_mqtt_3_9_3_1_suback_codes_stand_in_the_order_of_the_filters(connect, topic):
    c = connect()
    wanted = [2, 0, 1, 1, 0, 2]
    c.send_bytes(raw.subscribe(1, [(f"{topic}/{i}", qos) for i, qos in enumerate(wanted)], 5))
    assert c.expect(raw.SUBACK).codes == wanted


@pytest.mark.parametrize("topic_filter", ["a", "+/+", "#", "$share/g/a", "$SYS/#", "/", "$queue/a", "$exclusive/a"])
def test_mqtt_3_9_3_2_suback_codes_are_of_the_table(connect, topic_filter):
    assert set(connect().subscribe(topic_filter).codes) <= SUBSCRIBE_CODES


@pytest.mark.parametrize("first_byte", [0xA0, 0xA1, 0xA3, 0xA6, 0xAA])
def test_mqtt_3_10_1_1_unsubscribe_with_other_flags_is_malformed(connect, topic, first_byte):
    c = connect()
    c.send_bytes(bytes([first_byte]) + raw.unsubscribe(1, [topic], 5)[1:])
    assert_dropped(c, MALFORMED)


def test_mqtt_3_10_3_1_the_topic_filter_to_remove_must_be_utf8(connect):
    c = connect()
    c.send_bytes(raw.unsubscribe(1, [b"\xff"], 5))
    assert_dropped(c, MALFORMED, 0x8F)


def test_mqtt_3_10_3_2_an_unsubscribe_without_a_filter_ends_the_connection(connect):
    c = connect()
    c.send_bytes(raw.unsubscribe(1, [], 5))
    assert_dropped(c, PROTOCOL_ERROR, MALFORMED)


def test_mqtt_3_10_4_1_only_the_very_same_filter_is_removed(connect, topic):
    c = connect()
    c.subscribe(f"{topic}/+")
    for other in (f"{topic}/a", f"{topic}/#", f"{topic}/+/", f"{topic}/+".upper()):
        assert c.unsubscribe(other).codes == [0x11]
    c.publish(f"{topic}/a", b"still")
    assert payloads(heard(c, c)) == [b"still"]
    assert c.unsubscribe(f"{topic}/+").codes == [0]
    c.publish(f"{topic}/a", b"no more")
    assert heard(c, c) == []


def test_mqtt_3_10_4_2_after_unsuback_no_new_message_is_queued(connect, topic):
    c = connect(properties={"receive_maximum": 1})
    c.subscribe(topic, qos=1)
    pub = connect()
    pub.publish(topic, b"before", qos=1)
    c.unsubscribe(topic)
    pub.publish(topic, b"after", qos=1)
    assert payloads(heard(c, pub)) == [b"before"]


@pytest.mark.parametrize("qos", [1, 2])
def test_mqtt_3_10_4_3_deliveries_under_way_are_completed(connect, client_id, topic, qos):
    c = connect(client_id, properties=KEEP)
    c.subscribe(topic, qos=2)
    connect().publish(topic, b"under way", qos=qos)
    m = without_acks(c, 1)[0]
    c.unsubscribe(topic)
    c.close()
    c = connect(client_id, clean=False, properties=KEEP)
    again = c.message()
    assert (again.packet_id, again.payload, again.dup) == (m.packet_id, b"under way", True)


def test_mqtt_3_10_4_4_unsubscribe_is_answered_by_unsuback(connect, topic):
    c = connect()
    c.subscribe(topic)
    c.send_bytes(raw.unsubscribe(5, [topic], 5))
    assert c.recv_packet().type == raw.UNSUBACK


def test_mqtt_3_10_4_5_unsuback_has_the_packet_identifier_even_if_nothing_was_removed(connect, topic):
    c = connect()
    c.send_bytes(raw.unsubscribe(4321, [topic], 5))
    p = c.expect(raw.UNSUBACK)
    assert (p.packet_id, p.codes) == (4321, [0x11])


def test_mqtt_3_10_4_6_several_filters_are_removed_with_one_unsuback(connect, topic):
    c = connect()
    for name in "abc":
        c.subscribe(f"{topic}/{name}")
    assert c.unsubscribe(f"{topic}/a", f"{topic}/c").codes == [0, 0]
    for name in "abc":
        c.publish(f"{topic}/{name}", name)
    assert payloads(heard(c, c)) == [b"b"]
    assert [p for p in c.drain() if p.type == raw.UNSUBACK] == []


def test_mqtt_3_11_2_1_a_reason_string_never_makes_unsuback_too_large(connect, topic):
    c = connect(properties={"maximum_packet_size": 16})
    assert len(c.unsubscribe(topic).raw) <= 16


def test_mqtt_3_11_2_2_a_user_property_never_makes_unsuback_too_large(connect, topic):
    c = connect(properties={"maximum_packet_size": 16})
    p = c.unsubscribe(topic, properties={"user_property": ("name", "a rather long value")})
    assert len(p.raw) <= 16 and p.all("user_property") == []


def test_mqtt_3_11_3_1_unsuback_codes_stand_in_the_order_of_the_filters(connect, topic):
    c = connect()
    c.subscribe(f"{topic}/a")
    c.subscribe(f"{topic}/c")
    assert c.unsubscribe(f"{topic}/a", f"{topic}/b", f"{topic}/c", f"{topic}/d").codes == [0, 0x11, 0, 0x11]


def test_mqtt_3_11_3_2_unsuback_codes_are_of_the_table(connect, topic):
    c = connect()
    c.subscribe(topic)
    codes = c.unsubscribe(topic, "never/subscribed", "$share/g/never").codes
    assert set(codes) <= UNSUBSCRIBE_CODES and len(codes) == 3
