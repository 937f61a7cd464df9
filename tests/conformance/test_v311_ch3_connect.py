"""MQTT 3.1.1 sections 3.1 and 3.2: CONNECT and CONNACK."""
import string
import time

import pytest

import support.mqtt.mqtt_raw as raw
from steps import (assert_closed_silently, assert_dropped, heard, payloads, retained, session_present,
                   without_acks)

V = 4


def refused(dial, packet, code):
    c = dial(V)
    c.send_bytes(packet)
    assert c.expect(raw.CONNACK).raw == b"\x20\x02\x00" + bytes([code])
    assert c.expect_close() == []


def closes(dial, packet):
    c = dial(V)
    c.send_bytes(packet)
    assert_closed_silently(c)


@pytest.mark.parametrize("packet", [raw.publish("a"), raw.subscribe(1, [("a", 0)]), raw.PINGREQ_BYTES, raw.disconnect(),
                                    raw.ack(raw.PUBREL, 1)],
                         ids=["PUBLISH", "SUBSCRIBE", "PINGREQ", "DISCONNECT", "PUBREL"])
def test_mqtt311_3_1_0_1_the_first_packet_must_be_connect(dial, packet):
    closes(dial, packet)


def test_mqtt311_3_1_0_2_a_second_connect_ends_the_connection(connect, client_id):
    c = connect(client_id, V)
    c.send_bytes(raw.connect(client_id))
    assert_dropped(c)


@pytest.mark.parametrize("name", ["mqtt", "MQTT ", "XXXX", "MQIsdp"])
def test_mqtt311_3_1_2_1_another_protocol_name_is_not_taken_for_this_protocol(dial, client_id, name):
    c = dial(V)
    c.send_bytes(raw.connect(client_id, protocol_name=name))
    assert all(p.type == raw.CONNACK and p.code != 0 for p in c.expect_close())


@pytest.mark.parametrize("level", [0, 1, 2, 6, 0x7F])
def test_mqtt311_3_1_2_2_an_unsupported_level_is_answered_by_return_code_1(dial, client_id, level):
    c = dial(V)
    c.send_bytes(raw.connect(client_id, level=level))
    p = c.expect(raw.CONNACK)
    assert p.ack_flags == 0 and p.code in (0x01, 0x84)    # 0x84 is what 5.0 says to a level above it
    assert c.expect_close() == []


def test_mqtt311_3_1_2_3_the_reserved_connect_flag_must_be_zero(dial, client_id):
    closes(dial, raw.connect(client_id, flags=0x03))


def test_mqtt311_3_1_2_4_clean_session_0_resumes_or_creates_the_session(connect, client_id, topic):
    c = connect(client_id, V, clean=False)
    assert not c.connack.session_present
    c.subscribe(topic, qos=1)
    c.disconnect()
    c = connect(client_id, V, clean=False)
    assert c.connack.session_present
    c.publish(topic, b"still subscribed", qos=1)
    assert c.wait_for(raw.PUBLISH).payload == b"still subscribed"


@pytest.mark.parametrize("qos", [1, 2])
def test_mqtt311_3_1_2_5_messages_are_stored_for_a_client_that_is_away(connect, client_id, topic, qos):
    c = connect(client_id, V, clean=False)
    c.subscribe(topic, qos=qos)
    c.disconnect()
    pub = connect(version=V)
    for i in range(10):
        pub.publish(topic, str(i), qos=qos)
    c = connect(client_id, V, clean=False)
    got = [c.message() for _ in range(10)]
    assert [(m.payload, m.qos) for m in got] == [(str(i).encode(), qos) for i in range(10)]


def test_mqtt311_3_1_2_6_clean_session_1_discards_the_session_before_and_after(connect, client_id, topic):
    c = connect(client_id, V, clean=False)
    c.subscribe(topic, qos=1)
    c.disconnect()
    c = connect(client_id, V, clean=True)
    assert not c.connack.session_present
    c.publish(topic, b"1", qos=1)
    assert heard(c, c) == []
    c.subscribe(topic, qos=1)
    c.disconnect()
    c = connect(client_id, V, clean=False)
    assert not c.connack.session_present
    c.publish(topic, b"2", qos=1)
    assert heard(c, c) == []


def test_mqtt311_3_1_2_7_retained_messages_survive_the_session(connect, topic):
    c = connect(version=V)
    c.publish(topic, b"kept", qos=1, retain=True)
    c.disconnect()
    assert retained(connect, topic, 1, V) == [b"kept"]
    connect(version=V).publish(topic, b"", retain=True)


def test_mqtt311_3_1_2_8_the_will_is_published_when_the_connection_breaks(connect, topic):
    sub = connect(version=V)
    sub.subscribe(topic)
    c = connect(version=V, will=dict(topic=topic, payload=b"will"))
    assert heard(sub, c) == []
    c.close()
    assert sub.message().payload == b"will"


def test_mqtt311_3_1_2_8_the_will_is_published_after_a_protocol_error(connect, topic):
    sub = connect(version=V)
    sub.subscribe(topic)
    c = connect(version=V, will=dict(topic=topic, payload=b"will"))
    c.send_bytes(b"\x36\x00")
    assert_dropped(c)
    assert sub.message().payload == b"will"


def test_mqtt311_3_1_2_9_will_fields_must_be_there_when_the_flag_is_set(dial):
    closes(dial, raw.connect("willess", flags=0x06))
    closes(dial, raw.packet(0x10, raw.connect("half", flags=0x06)[2:] + raw.string("topic")))


def test_mqtt311_3_1_2_10_a_published_will_is_gone(connect, client_id, topic):
    sub = connect(version=V)
    sub.subscribe(topic)
    connect(client_id, V, will=dict(topic=topic, payload=b"will"), clean=False).close()
    assert sub.message().payload == b"will"
    connect(client_id, V, clean=False).close()
    assert heard(sub, sub, settle=0.1) == []


def test_mqtt311_3_1_2_11_will_fields_must_be_absent_when_the_flag_is_not_set(dial, topic):
    closes(dial, raw.connect("flagless", will=dict(topic=topic), flags=0x02))


def test_mqtt311_3_1_2_12_without_will_flag_nothing_is_published(connect, topic):
    sub = connect(version=V)
    sub.subscribe("#")
    c = connect(version=V)
    c.publish(topic, b"last words")
    c.close()
    while (m := sub.message()).topic != topic:    # what is left of other tests
        pass
    got = [m, *heard(sub, sub, settle=0.1)]
    assert payloads(m for m in got if m.topic.startswith(topic)) == [b"last words"]


@pytest.mark.parametrize("qos", [1, 2])
def test_mqtt311_3_1_2_13_without_will_flag_will_qos_must_be_zero(dial, client_id, qos):
    closes(dial, raw.connect(client_id, flags=0x02 | qos << 3))


def test_mqtt311_3_1_2_14_will_qos_3_is_refused(dial, client_id, topic):
    closes(dial, raw.connect(client_id, will=dict(topic=topic, qos=3)))


@pytest.mark.parametrize("qos", [0, 1, 2])
def test_mqtt311_3_1_2_14_will_qos_is_0_1_or_2(connect, topic, qos):
    sub = connect(version=V)
    sub.subscribe(topic, qos=2)
    connect(version=V, will=dict(topic=topic, qos=qos)).close()
    assert sub.message().qos == qos


def test_mqtt311_3_1_2_15_without_will_flag_will_retain_must_be_zero(dial, client_id):
    closes(dial, raw.connect(client_id, flags=0x22))


@pytest.mark.parametrize("retain", [False, True])
def test_mqtt311_3_1_2_16_a_will_is_retained_only_with_will_retain(connect, topic, retain):
    sub = connect(version=V)
    sub.subscribe(topic)
    connect(version=V, will=dict(topic=topic, payload=b"will", retain=retain)).close()
    sub.message()
    assert retained(connect, topic, int(retain), V) == ([b"will"] if retain else [])
    connect(version=V).publish(topic, b"", retain=True)


def test_mqtt311_3_1_2_17_a_will_with_will_retain_is_retained(connect, topic):
    sub = connect(version=V)
    sub.subscribe(topic)
    connect(version=V, will=dict(topic=topic, payload=b"will", retain=True)).close()
    assert sub.message().retain is False
    assert retained(connect, topic, 1, V) == [b"will"]
    connect(version=V).publish(topic, b"", retain=True)


def test_mqtt311_3_1_2_18_a_user_name_without_its_flag_is_refused(dial, client_id):
    closes(dial, raw.connect(client_id, username="u", flags=0x02))


def test_mqtt311_3_1_2_19_the_user_name_flag_without_a_user_name_is_refused(dial, client_id):
    closes(dial, raw.connect(client_id, flags=0x82))


def test_mqtt311_3_1_2_20_a_password_without_its_flag_is_refused(dial, client_id):
    closes(dial, raw.connect(client_id, username="u", password=b"p", flags=0x82))


def test_mqtt311_3_1_2_21_the_password_flag_without_a_password_is_refused(dial, client_id):
    closes(dial, raw.connect(client_id, username="u", flags=0xC2))


def test_mqtt311_3_1_2_22_a_password_needs_a_user_name(dial, client_id):
    closes(dial, raw.connect(client_id, password=b"p"))


def test_mqtt311_3_1_2_24_silence_for_one_and_a_half_keep_alives_ends_the_connection(connect, topic):
    sub = connect(version=V)
    sub.subscribe(topic)
    start = time.monotonic()
    c = connect(version=V, keepalive=1, will=dict(topic=topic, payload=b"silent"))
    assert_dropped(c)
    assert time.monotonic() - start >= 1.5
    assert sub.message().payload == b"silent"


def test_mqtt311_3_1_3_1_the_payload_fields_stand_in_their_order(connect, topic):
    sub = connect(version=V)
    sub.subscribe(topic)
    connect(version=V, will=dict(topic=topic, payload=b"will"), username="user", password=b"\x00\xff").close()
    assert sub.message().payload == b"will"


def test_mqtt311_3_1_3_2_the_client_id_names_the_session(broker, connect, client_id):
    connect(client_id, V, clean=False).disconnect()
    assert session_present(broker, client_id, V)
    assert not session_present(broker, client_id + "x", V)
    for name in (client_id, client_id + "x"):
        connect(name, V)


def test_mqtt311_3_1_3_3_the_client_id_must_be_there(dial):
    closes(dial, raw.packet(0x10, raw.string("MQTT") + b"\x04\x02\x00\x3c"))


def test_mqtt311_3_1_3_4_the_client_id_must_be_utf8(dial):
    closes(dial, raw.connect(b"caf\xe9"))


@pytest.mark.parametrize("name", [string.digits + string.ascii_lowercase[:13], string.ascii_lowercase[3:],
                                  string.ascii_uppercase[:23], string.ascii_uppercase[3:], "z"])
def test_mqtt311_3_1_3_5_short_alphanumeric_client_ids_are_allowed(dial, name):
    assert dial(V).connect(name).code == 0


def test_mqtt311_3_1_3_6_clients_without_a_client_id_are_apart(connect, dial, topic):
    a, b = dial(V), dial(V)
    for c in (a, b):
        assert c.connect("").raw == b"\x20\x02\x00\x00"
    a.subscribe(topic)
    b.publish(topic, b"to a")
    assert a.message().payload == b"to a"
    assert b.is_open() and a.is_open()


def test_mqtt311_3_1_3_7_an_empty_client_id_goes_with_clean_session_1(dial):
    assert dial(V).connect("", clean=True).code == 0
    refused(dial, raw.connect("", clean=False), 2)


def test_mqtt311_3_1_3_8_an_empty_client_id_with_clean_session_0_is_return_code_2(dial):
    refused(dial, raw.connect("", clean=False), 2)


def test_mqtt311_3_1_3_9_a_client_id_that_is_not_allowed_is_return_code_2(broker_with, dial):
    b = broker_with("mqtt.max_clientid_len = 23")
    c = dial(V, to=b)
    c.send_bytes(raw.connect("x" * 24))
    assert c.expect(raw.CONNACK).raw == b"\x20\x02\x00\x02"
    assert c.expect_close() == []


def test_mqtt311_3_1_3_10_the_will_topic_must_be_utf8(dial, client_id):
    closes(dial, raw.connect(client_id, will=dict(topic=b"caf\xe9")))


def test_mqtt311_3_1_3_11_the_user_name_must_be_utf8(dial, client_id):
    closes(dial, raw.connect(client_id, username=b"caf\xe9"))


@pytest.mark.parametrize("keep", [0, 3, 6, 7, 8, 9, 10, 13])
def test_mqtt311_3_1_4_1_a_connect_that_ends_early_gets_no_connack(dial, keep):
    closes(dial, raw.packet(0x10, raw.connect("some-client-id")[2:2 + keep]))


def test_mqtt311_3_1_4_1_a_connect_with_bytes_after_its_end_gets_no_connack(dial):
    closes(dial, raw.packet(0x10, raw.connect("some-client-id")[2:] + b"\x00\x01x"))


@pytest.mark.parametrize("clean", [True, False])
def test_mqtt311_3_1_4_2_a_second_client_takes_the_place_of_the_first(connect, client_id, clean):
    first = connect(client_id, V)
    second = connect(client_id, V, clean=clean)
    assert first.expect_close() == []
    assert second.is_open()


def test_mqtt311_3_1_4_3_clean_session_is_processed_at_a_takeover(connect, client_id, topic):
    first = connect(client_id, V, clean=False)
    first.subscribe(topic, qos=1)
    second = connect(client_id, V, clean=False)
    assert second.connack.session_present
    second.publish(topic, b"1", qos=1)
    assert payloads(heard(second, second)) == [b"1"]
    third = connect(client_id, V, clean=True)
    assert not third.connack.session_present
    third.publish(topic, b"2", qos=1)
    assert heard(third, third) == []


def test_mqtt311_3_1_4_4_a_good_connect_is_answered_by_return_code_0(dial, client_id):
    assert dial(V).connect(client_id).raw == b"\x20\x02\x00\x00"


def test_mqtt311_3_1_4_5_nothing_after_a_refused_connect_is_processed(connect, dial, topic):
    sub = connect(version=V)
    sub.subscribe(topic)
    c = dial(V)
    c.send_bytes(raw.connect("", clean=False), raw.publish(topic, b"too late"))
    c.expect_close()
    assert heard(sub, sub, settle=0.05) == []


def test_mqtt311_3_2_0_1_the_servers_first_packet_is_connack(connect, client_id, topic):
    c = connect(client_id, V, clean=False)
    c.subscribe(topic, qos=1)
    c.disconnect()
    connect(version=V).publish(topic, b"waiting", qos=1)
    c = connect(client_id, V, clean=False)    # expects CONNACK first
    assert c.message().payload == b"waiting"


def test_mqtt311_3_2_2_1_clean_session_1_gives_session_present_0(connect, client_id):
    connect(client_id, V, clean=False).disconnect()
    assert connect(client_id, V, clean=True).connack.raw == b"\x20\x02\x00\x00"


def test_mqtt311_3_2_2_2_a_stored_session_gives_session_present_1(connect, client_id):
    connect(client_id, V, clean=False).disconnect()
    assert connect(client_id, V, clean=False).connack.raw == b"\x20\x02\x01\x00"


def test_mqtt311_3_2_2_3_no_stored_session_gives_session_present_0(connect, client_id):
    assert connect(client_id, V, clean=False).connack.raw == b"\x20\x02\x00\x00"


def test_mqtt311_3_2_2_4_a_refusal_has_session_present_0(dial):
    refused(dial, raw.connect("", clean=False), 2)


def test_mqtt311_3_2_2_5_a_refusal_closes_the_connection(dial):
    c = dial(V)
    c.send_bytes(raw.connect("", clean=False))
    assert c.expect(raw.CONNACK).code == 2
    assert c.expect_close() == []


def test_mqtt311_3_2_2_6_where_no_return_code_fits_there_is_no_connack(dial, client_id):
    closes(dial, raw.connect(client_id, flags=0x1E))    # Will QoS 3: none of the codes says so


def test_mqtt311_4_4_0_1_a_takeover_sends_unacknowledged_messages_to_the_new_connection(connect, client_id, topic):
    first = connect(client_id, V, clean=False)
    first.subscribe(topic, qos=1)
    pub = connect(version=V)
    for i in range(5):
        pub.publish(topic, str(i), qos=1)
    sent = without_acks(first, 5)
    second = connect(client_id, V, clean=False)
    assert [(m.packet_id, m.payload, m.dup) for m in without_acks(second, 5)] == \
        [(m.packet_id, m.payload, True) for m in sent]
    connect(client_id, V)
