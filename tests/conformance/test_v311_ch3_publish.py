"""MQTT 3.1.1 sections 3.3 to 3.14: everything after the CONNACK."""
import pytest

import support.mqtt.mqtt_raw as raw
from steps import assert_closed_silently, heard, payloads, retained, without_acks

V = 4


@pytest.fixture
def clear(connect, topic):
    yield
    c = connect(version=V)
    for name in (topic, f"{topic}/a", f"{topic}/b"):
        c.publish(name, b"", retain=True)


def closes(connect, packet):
    c = connect(version=V)
    c.send_bytes(packet)
    assert_closed_silently(c)


@pytest.mark.parametrize("qos", [1, 2])
def test_mqtt311_3_3_1_1_a_redelivery_has_dup_1(connect, client_id, topic, qos):
    c = connect(client_id, V, clean=False)
    c.subscribe(topic, qos=2)
    c.publish(topic, b"1", qos=qos)
    first = c.message(acknowledge=False)
    c.close()
    again = connect(client_id, V, clean=False).message()
    assert (first.dup, again.dup, again.packet_id) == (False, True, first.packet_id)
    connect(client_id, V)


def test_mqtt311_3_3_1_2_dup_is_0_at_qos_0(connect, topic):
    c = connect(version=V)
    c.subscribe(topic, qos=0)
    c.publish(topic, b"1", qos=1, dup=True)
    assert c.wait_for(raw.PUBLISH).raw[0] == 0x30


@pytest.mark.parametrize("qos", [1, 2])
def test_mqtt311_3_3_1_3_the_publishers_dup_is_not_passed_on(connect, topic, qos):
    sub = connect(version=V)
    sub.subscribe(topic, qos=2)
    connect(version=V).publish(topic, b"1", qos=qos, dup=True)
    assert sub.message().dup is False


def test_mqtt311_3_3_1_4_qos_3_closes_the_connection(connect, topic):
    closes(connect, raw.publish(topic, b"", 3, 1))


@pytest.mark.parametrize("qos", [0, 1, 2])
def test_mqtt311_3_3_1_5_a_retained_message_is_stored_with_its_qos(connect, topic, clear, qos):
    pub = connect(version=V)
    pub.publish(topic, b"kept", qos=qos, retain=True)
    assert pub.is_open()
    c = connect(version=V)
    c.subscribe(topic, qos=2)
    m = c.message()
    assert (m.payload, m.qos, m.retain) == (b"kept", qos, True)


def test_mqtt311_3_3_1_6_a_new_subscription_gets_the_last_retained_message_of_each_topic(connect, topic, clear):
    c = connect(version=V)
    for name, text in (("a", b"old"), ("a", b"A"), ("b", b"B")):
        c.publish(f"{topic}/{name}", text, qos=1, retain=True)
    assert retained(connect, f"{topic}/+", 2, V) == [b"A", b"B"]


def test_mqtt311_3_3_1_7_a_qos_0_retained_message_replaces_the_one_before(connect, topic, clear):
    c = connect(version=V)
    c.publish(topic, b"old", qos=2, retain=True)
    c.publish(topic, b"new", qos=0, retain=True)
    assert c.is_open()
    assert b"old" not in retained(connect, topic, 0, V)


def test_mqtt311_3_3_1_8_a_message_sent_for_a_new_subscription_has_retain_1(connect, topic, clear):
    c = connect(version=V)
    c.publish(topic, b"kept", qos=1, retain=True)
    c.subscribe(topic)
    assert c.message().retain is True


def test_mqtt311_3_3_1_9_a_message_for_an_established_subscription_has_retain_0(connect, topic, clear):
    c = connect(version=V)
    c.subscribe(topic)
    c.publish(topic, b"kept", retain=True)
    assert c.message().retain is False


def test_mqtt311_3_3_1_10_a_retained_message_without_payload_removes_and_is_delivered(connect, topic, clear):
    c = connect(version=V)
    c.subscribe(topic)
    c.publish(topic, b"kept", qos=1, retain=True)
    c.publish(topic, b"", qos=1, retain=True)
    assert [(m.payload, m.retain) for m in heard(c, c)] == [(b"kept", False), (b"", False)]
    assert retained(connect, topic, 0, V) == []


def test_mqtt311_3_3_1_11_a_retained_message_without_payload_is_not_stored(connect, topic):
    connect(version=V).publish(topic, b"", qos=1, retain=True)
    assert retained(connect, topic, 0, V) == []


def test_mqtt311_3_3_1_12_a_message_without_retain_leaves_the_retained_one_alone(connect, topic, clear):
    c = connect(version=V)
    c.publish(topic, b"kept", qos=1, retain=True)
    c.publish(topic, b"passing", qos=1)
    c.publish(topic, b"", qos=1)
    assert retained(connect, topic, 1, V) == [b"kept"]


def test_mqtt311_3_3_2_1_the_topic_name_must_be_there_and_utf8(connect):
    closes(connect, raw.publish(b"caf\xe9"))
    closes(connect, raw.packet(0x30, b"\x00\x09abc"))


@pytest.mark.parametrize("name", ["a/+", "a/#", "+", "#"])
def test_mqtt311_3_3_2_2_a_topic_name_with_a_wildcard_closes_the_connection(connect, name):
    closes(connect, raw.publish(name))


def test_mqtt311_3_3_2_3_a_delivery_carries_the_topic_name_not_the_filter(connect, topic):
    c = connect(version=V)
    c.subscribe(f"{topic}/+/#")
    for tail in ("a", "a/b", "", "/x"):
        c.publish(f"{topic}/{tail}" if tail else topic)
    assert [m.topic for m in heard(c, c)] == [f"{topic}/a", f"{topic}/a/b", f"{topic}//x"]


def test_mqtt311_3_3_4_1_the_qos_decides_the_answer(connect, topic):
    c = connect(version=V)
    c.send_bytes(raw.publish(topic), raw.publish(topic, b"", 1, 1), raw.publish(topic, b"", 2, 2))
    assert [p.raw for p in c.drain()] == [b"\x40\x02\x00\x01", b"\x50\x02\x00\x02"]


def test_mqtt311_3_3_5_1_overlapping_subscriptions_deliver_at_the_highest_qos(connect, topic):
    c = connect(version=V)
    c.subscribe(f"{topic}/+", qos=0)
    c.subscribe(f"{topic}/#", qos=2)
    c.subscribe(f"{topic}/a", qos=1)
    for qos in (0, 1, 2):
        c.publish(f"{topic}/a", b"1", qos=qos)
        assert max(m.qos for m in heard(c, c)) == qos


@pytest.mark.parametrize("flags", [0x60, 0x61, 0x63, 0x66])
def test_mqtt311_3_6_1_1_pubrel_with_other_flags_closes_the_connection(connect, topic, flags):
    c = connect(version=V)
    c.publish(topic, qos=2, packet_id=5, finish=False)
    c.send_bytes(bytes([flags]) + b"\x02\x00\x05")
    assert_closed_silently(c)


@pytest.mark.parametrize("first_byte", [0x80, 0x81, 0x83, 0x86])
def test_mqtt311_3_8_1_1_subscribe_with_other_flags_closes_the_connection(connect, topic, first_byte):
    closes(connect, bytes([first_byte]) + raw.subscribe(1, [(topic, 0)])[1:])


def test_mqtt311_3_8_3_1_the_topic_filter_must_be_utf8(connect):
    closes(connect, raw.subscribe(1, [(b"\xff/#", 0)]))


def test_mqtt311_3_8_3_2_a_server_without_wildcards_rejects_them(broker_with, connect, topic):
    c = connect(version=V, to=broker_with("mqtt.wildcard_subscription = false"))
    c.send_bytes(raw.subscribe(1, [(f"{topic}/#", 1), (topic, 1), ("+", 0)]))
    assert c.expect(raw.SUBACK).codes == [0x80, 1, 0x80]


def test_mqtt311_3_8_3_3_a_subscribe_without_a_filter_closes_the_connection(connect):
    closes(connect, raw.subscribe(1, []))


@pytest.mark.parametrize("options", [0x03, 0x04, 0x08, 0x10, 0x40, 0x80, 0xFF])
def test_mqtt311_3_8_3_4_reserved_bits_beside_the_qos_close_the_connection(connect, topic, options):
    closes(connect, raw.subscribe(1, [(topic, options)]))


def test_mqtt311_3_8_4_1_subscribe_is_answered_by_suback(connect, topic):
    c = connect(version=V)
    c.send_bytes(raw.subscribe(1, [(topic, 0)]))
    assert c.recv_packet().raw == b"\x90\x03\x00\x01\x00"


def test_mqtt311_3_8_4_2_suback_has_the_packet_identifier_of_its_subscribe(connect, topic):
    c = connect(version=V)
    ids = [65535, 2, 300]
    c.send_bytes(*(raw.subscribe(i, [(topic, 0)]) for i in ids))
    assert [c.expect(raw.SUBACK).packet_id for _ in ids] == ids


def test_mqtt311_3_8_4_3_subscribing_again_replaces_and_sends_retained_messages(connect, topic, clear):
    c = connect(version=V)
    c.publish(topic, b"kept", qos=2, retain=True)
    c.subscribe(topic, qos=2)
    assert c.message().qos == 2
    c.subscribe(topic, qos=1)
    assert (lambda m: (m.payload, m.qos, m.retain))(c.message()) == (b"kept", 1, True)
    c.publish(topic, b"new", qos=2)
    assert [(m.payload, m.qos) for m in heard(c, c)] == [(b"new", 1)]


def test_mqtt311_3_8_4_4_several_filters_are_handled_like_several_subscribes(connect, topic):
    c = connect(version=V)
    c.send_bytes(raw.subscribe(3, [(f"{topic}/a", 0), (f"{topic}/b", 2), (f"{topic}/a", 1)]))
    assert c.expect(raw.SUBACK).raw == b"\x90\x05\x00\x03\x00\x02\x01"
    c.publish(f"{topic}/a", b"1", qos=2)
    assert [m.qos for m in heard(c, c)] == [1]


@pytest.mark.parametrize("count", [1, 5, 130])
def test_mqtt311_3_8_4_5_suback_has_a_return_code_for_each_filter(connect, topic, count):
    c = connect(version=V)
    wanted = [i % 3 for i in range(count)]
    c.send_bytes(raw.subscribe(1, [(f"{topic}/{i}", qos) for i, qos in enumerate(wanted)]))
    assert c.expect(raw.SUBACK).codes == wanted


@pytest.mark.parametrize("granted", [0, 1, 2])
def test_mqtt311_3_8_4_6_the_delivery_qos_is_the_lower_of_both(connect, topic, granted):
    c = connect(version=V)
    c.subscribe(topic, qos=granted)
    for qos in (0, 1, 2):
        c.publish(topic, b"1", qos=qos)
    assert [m.qos for m in heard(c, c)] == [min(granted, qos) for qos in (0, 1, 2)]


def test_mqtt311_3_9_3_1_return_codes_stand_in_the_order_of_the_filters(connect, topic):
    c = connect(version=V)
    c.send_bytes(raw.subscribe(1, [(f"{topic}/z", 2), (f"{topic}/a", 0), (f"{topic}/m", 1)]))
    assert c.expect(raw.SUBACK).codes == [2, 0, 1]


@pytest.mark.parametrize("topic_filter", ["a", "#", "+/+", "$SYS/#", "$share/g/a", "$exclusive/a", "$queue/a"])
def test_mqtt311_3_9_3_2_only_0_1_2_and_0x80_are_return_codes(connect, topic_filter):
    assert set(connect(version=V).subscribe(topic_filter).codes) <= {0, 1, 2, 0x80}


@pytest.mark.parametrize("first_byte", [0xA0, 0xA1, 0xA3, 0xA6])
def test_mqtt311_3_10_1_1_unsubscribe_with_other_flags_closes_the_connection(connect, topic, first_byte):
    closes(connect, bytes([first_byte]) + raw.unsubscribe(1, [topic])[1:])


def test_mqtt311_3_10_3_1_the_topic_filter_to_remove_must_be_utf8(connect):
    closes(connect, raw.unsubscribe(1, [b"\xff"]))


def test_mqtt311_3_10_3_2_an_unsubscribe_without_a_filter_closes_the_connection(connect):
    closes(connect, raw.unsubscribe(1, []))


def test_mqtt311_3_10_4_1_only_the_very_same_filter_is_removed(connect, topic):
    c = connect(version=V)
    c.subscribe(f"{topic}/+")
    c.unsubscribe(f"{topic}/a", f"{topic}/#", f"{topic}/+/")
    c.publish(f"{topic}/a", b"still")
    assert payloads(heard(c, c)) == [b"still"]
    c.unsubscribe(f"{topic}/+")
    c.publish(f"{topic}/a", b"no more")
    assert heard(c, c) == []


def test_mqtt311_3_10_4_2_after_unsuback_no_new_message_is_queued(connect, topic):
    c, pub = connect(version=V), connect(version=V)
    c.subscribe(topic, qos=1)
    pub.publish(topic, b"before", qos=1)
    c.unsubscribe(topic)
    pub.publish(topic, b"after", qos=1)
    assert payloads(heard(c, pub)) == [b"before"]


@pytest.mark.parametrize("qos", [1, 2])
def test_mqtt311_3_10_4_3_deliveries_under_way_are_completed(connect, client_id, topic, qos):
    c = connect(client_id, V, clean=False)
    c.subscribe(topic, qos=2)
    connect(version=V).publish(topic, b"under way", qos=qos)
    m = without_acks(c, 1)[0]
    c.unsubscribe(topic)
    c.close()
    again = connect(client_id, V, clean=False).message()
    assert (again.packet_id, again.payload) == (m.packet_id, b"under way")
    connect(client_id, V)


def test_mqtt311_3_10_4_4_unsubscribe_is_answered_by_unsuback(connect, topic):
    c = connect(version=V)
    c.subscribe(topic)
    c.send_bytes(raw.unsubscribe(0x0102, [topic]))
    assert c.recv_packet().raw == b"\xb0\x02\x01\x02"


def test_mqtt311_3_10_4_5_unsuback_comes_even_if_nothing_was_removed(connect, topic):
    c = connect(version=V)
    c.send_bytes(raw.unsubscribe(77, [topic]))
    assert c.recv_packet().raw == b"\xb0\x02\x00\x4d"


def test_mqtt311_3_10_4_6_several_filters_are_removed_with_one_unsuback(connect, topic):
    c = connect(version=V)
    for name in "abc":
        c.subscribe(f"{topic}/{name}")
    c.send_bytes(raw.unsubscribe(9, [f"{topic}/a", f"{topic}/none", f"{topic}/c"]))
    assert [p.raw for p in c.drain()] == [b"\xb0\x02\x00\x09"]
    for name in "abc":
        c.publish(f"{topic}/{name}", name)
    assert payloads(heard(c, c)) == [b"b"]


def test_mqtt311_3_12_4_1_pingreq_is_answered_by_pingresp(connect):
    c = connect(version=V)
    c.send_bytes(b"\xc0\x00" * 2)
    assert [c.recv_packet().raw for _ in range(2)] == [b"\xd0\x00"] * 2


@pytest.mark.parametrize("first_byte", [0xE1, 0xE2, 0xE8])
def test_mqtt311_3_14_1_1_disconnect_with_other_flags_is_not_a_disconnect(connect, topic, first_byte):
    sub = connect(version=V)
    sub.subscribe(topic)
    c = connect(version=V, will=dict(topic=topic, payload=b"will"))
    c.send_bytes(bytes([first_byte]) + b"\x00")
    assert_closed_silently(c)
    assert sub.message().payload == b"will"


def test_mqtt311_3_14_4_2_nothing_after_disconnect_is_processed(connect, topic):
    sub = connect(version=V)
    sub.subscribe(topic)
    c = connect(version=V)
    c.send_bytes(raw.publish(topic, b"before"), raw.disconnect(), raw.publish(topic, b"after"))
    assert_closed_silently(c)
    assert payloads(heard(sub, sub, settle=0.05, awaited=1)) == [b"before"]


def test_mqtt311_3_14_4_3_disconnect_discards_the_will(connect, topic):
    sub = connect(version=V)
    sub.subscribe(topic)
    c = connect(version=V, will=dict(topic=topic, payload=b"will"))
    c.send_bytes(b"\xe0\x00")
    assert_closed_silently(c)
    assert heard(sub, sub, settle=0.05) == []
