"""MQTT 5.0 section 3.1: CONNECT."""
import string
import time

import pytest

import support.mqtt.mqtt_raw as raw
from steps import (MALFORMED, PROTOCOL_ERROR, assert_closed_silently, assert_dropped, assert_not_accepted,
                   assert_refused, heard, payloads, retained, session_present)
from support.waiting import eventually

KEEP = {"session_expiry_interval": 60}


@pytest.mark.parametrize("packet", [
    raw.publish("a", version=5), raw.subscribe(1, [("a", 0)], 5), raw.PINGREQ_BYTES, raw.disconnect(),
    raw.ack(raw.PUBACK, 1), raw.auth(0x18, {"authentication_method": "m"}),
], ids=["PUBLISH", "SUBSCRIBE", "PINGREQ", "DISCONNECT", "PUBACK", "AUTH"])
def test_mqtt_3_1_0_1_the_first_packet_must_be_connect(dial, packet):
    c = dial()
    c.send_bytes(packet)
    assert_closed_silently(c)


def test_mqtt_3_1_0_2_a_second_connect_is_a_protocol_error(connect, client_id):
    c = connect(client_id)
    c.send_bytes(raw.connect(client_id, 5))
    assert_dropped(c, PROTOCOL_ERROR)


@pytest.mark.parametrize("name", ["mqtt", "MQT", "MQTTX", "", "HTTP"])
def test_mqtt_3_1_2_1_another_protocol_name_is_not_accepted(dial, client_id, name):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, protocol_name=name))
    assert_not_accepted(c)


@pytest.mark.parametrize("level", [0, 2, 6, 127])
def test_mqtt_3_1_2_2_another_protocol_version_is_not_accepted(dial, client_id, level):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, level=level))
    assert_not_accepted(c)


def test_mqtt_3_1_2_3_the_reserved_connect_flag_must_be_zero(dial, client_id):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, flags=0x03))
    assert_refused(c, MALFORMED)


def test_mqtt_3_1_2_4_clean_start_1_discards_the_session(connect, client_id, topic):
    c = connect(client_id, clean=True, properties=KEEP)
    c.subscribe(topic, qos=1)
    c.disconnect()
    c = connect(client_id, clean=True, properties=KEEP)
    assert not c.connack.session_present
    c.publish(topic, b"for the old session", qos=1)
    assert heard(c, c) == []


def test_mqtt_3_1_2_5_clean_start_0_resumes_the_session(connect, client_id, topic):
    c = connect(client_id, properties=KEEP)
    c.subscribe(topic, qos=1)
    c.disconnect()
    connect().publish(topic, b"meanwhile", qos=1)
    c = connect(client_id, clean=False, properties=KEEP)
    assert c.connack.session_present
    assert c.message().payload == b"meanwhile"


def test_mqtt_3_1_2_6_clean_start_0_without_a_session_creates_one(connect, client_id, topic):
    c = connect(client_id, clean=False, properties=KEEP)
    assert not c.connack.session_present
    c.subscribe(topic, qos=1)
    c.disconnect()
    assert connect(client_id, clean=False, properties=KEEP).connack.session_present


def test_mqtt_3_1_2_7_the_will_is_stored_until_it_is_needed(connect, topic):
    sub = connect()
    sub.subscribe(topic)
    dying = connect(will=dict(topic=topic, payload=b"gone"))
    assert heard(sub, dying) == []
    dying.close()
    assert sub.message().payload == b"gone"


def test_mqtt_3_1_2_8_the_will_waits_for_its_delay(connect, client_id, topic):
    sub = connect()
    sub.subscribe(topic)
    dying = connect(client_id, will=dict(topic=topic, payload=b"gone", properties={"will_delay_interval": 1}),
                    properties=KEEP)
    start = time.monotonic()
    dying.close()
    assert sub.message().payload == b"gone"
    assert time.monotonic() - start >= 1


def test_mqtt_3_1_2_8_the_end_of_the_session_ends_the_delay(connect, client_id, topic):
    sub = connect()
    sub.subscribe(topic)
    connect(client_id, will=dict(topic=topic, payload=b"gone", properties={"will_delay_interval": 600})).close()
    assert sub.message().payload == b"gone"


@pytest.mark.parametrize("code,published", [(0x00, False), (0x04, True)])
def test_mqtt_3_1_2_8_a_normal_disconnect_deletes_the_will(connect, topic, code, published):
    sub = connect()
    sub.subscribe(topic)
    dying = connect(will=dict(topic=topic, payload=b"gone"))
    dying.disconnect(code)
    assert payloads(heard(sub, connect(), settle=0.05, awaited=int(published))) == ([b"gone"] if published else [])


def test_mqtt_3_1_2_8_a_protocol_error_publishes_the_will(connect, topic):
    sub = connect()
    sub.subscribe(topic)
    dying = connect(will=dict(topic=topic, payload=b"gone"))
    dying.send_bytes(b"\x36\x00")
    dying.expect_close()
    assert sub.message().payload == b"gone"


def test_mqtt_3_1_2_9_will_flag_without_will_fields_is_refused(dial):
    c = dial()
    c.send_bytes(raw.connect("willess", 5, flags=0x06))
    assert_refused(c, MALFORMED)


def test_mqtt_3_1_2_9_the_will_uses_its_qos_and_properties(connect, topic):
    sub = connect()
    sub.subscribe(topic, qos=2)
    connect(will=dict(topic=topic, payload=b"w", qos=1, properties={
        "content_type": "text/plain", "response_topic": "r", "correlation_data": b"c",
        "payload_format_indicator": 1})).close()
    m = sub.message()
    assert (m.qos, m.payload, m.get("content_type"), m.get("response_topic"), m.get("correlation_data"),
            m.get("payload_format_indicator")) == (1, b"w", "text/plain", "r", b"c", 1)


def test_mqtt_3_1_2_10_a_published_will_is_gone(connect, client_id, topic):
    sub = connect()
    sub.subscribe(topic)
    connect(client_id, will=dict(topic=topic, payload=b"gone"), properties=KEEP).close()
    assert sub.message().payload == b"gone"
    connect(client_id, clean=False, properties=KEEP).close()
    assert heard(sub, connect(), settle=0.1) == []


@pytest.mark.parametrize("qos", [1, 2])
def test_mqtt_3_1_2_11_without_will_flag_will_qos_must_be_zero(dial, client_id, qos):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, flags=0x02 | qos << 3))
    assert_refused(c, MALFORMED)


@pytest.mark.parametrize("qos", [0, 1, 2])
def test_mqtt_3_1_2_12_will_qos_is_0_1_or_2(connect, topic, qos):
    sub = connect()
    sub.subscribe(topic, qos=2)
    connect(will=dict(topic=topic, payload=b"w", qos=qos)).close()
    assert sub.message().qos == qos


def test_mqtt_3_1_2_12_will_qos_3_is_refused(dial, client_id, topic):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, will=dict(topic=topic, qos=3)))
    assert_refused(c, MALFORMED)


def test_mqtt_3_1_2_13_without_will_flag_will_retain_must_be_zero(dial, client_id):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, flags=0x22))
    assert_refused(c, MALFORMED)


def test_mqtt_3_1_2_14_a_will_without_retain_is_not_retained(connect, topic):
    sub = connect()
    sub.subscribe(topic, retain_as_published=True)
    connect(will=dict(topic=topic, payload=b"w")).close()
    assert not sub.message().retain
    assert retained(connect, topic, 0) == []


def test_mqtt_3_1_2_15_a_will_with_retain_is_retained(connect, topic):
    sub = connect()
    sub.subscribe(topic, retain_as_published=True)
    connect(will=dict(topic=topic, payload=b"w", retain=True)).close()
    assert sub.message().retain
    assert retained(connect, topic, 1) == [b"w"]
    connect().publish(topic, b"", retain=True)


def test_mqtt_3_1_2_16_a_user_name_without_its_flag_is_refused(dial, client_id):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, username="u", flags=0x02))
    assert_refused(c, MALFORMED)


def test_mqtt_3_1_2_17_the_user_name_flag_without_a_user_name_is_refused(dial, client_id):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, flags=0x82))
    assert_refused(c, MALFORMED)


def test_mqtt_3_1_2_18_a_password_without_its_flag_is_refused(dial, client_id):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, username="u", password=b"p", flags=0x82))
    assert_refused(c, MALFORMED)


def test_mqtt_3_1_2_19_the_password_flag_without_a_password_is_refused(dial, client_id):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, username="u", flags=0xC2))
    assert_refused(c, MALFORMED)


def test_mqtt_3_1_2_22_silence_for_one_and_a_half_keep_alives_ends_the_connection(connect, topic):
    sub = connect()
    sub.subscribe(topic)
    start = time.monotonic()
    c = connect(keepalive=1, will=dict(topic=topic, payload=b"silent"))
    assert_dropped(c, 0x8D)
    assert time.monotonic() - start >= 1.5
    assert sub.message().payload == b"silent"    # as if the network had failed


def test_mqtt_3_1_2_22_any_packet_keeps_the_connection_alive(broker, connect, topic):
    c = connect(keepalive=20)
    for _ in range(7):    # longer than silence may last, and each pause far shorter
        broker.advance_clock(5)
        c.send_bytes(raw.publish(topic, version=5))
    assert c.is_open()


def test_mqtt_3_1_2_23_the_session_outlives_the_connection_while_its_expiry_lasts(connect, client_id, topic):
    c = connect(client_id, properties=KEEP)
    c.subscribe(topic, qos=2)
    c.close()
    pub = connect()
    for qos in (1, 2):
        pub.publish(topic, str(qos), qos=qos)
    c = connect(client_id, clean=False, properties=KEEP)
    assert c.connack.session_present
    assert [(m.payload, m.qos) for m in (c.message(), c.message())] == [(b"1", 1), (b"2", 2)]


def test_mqtt_3_1_2_24_no_packet_exceeds_the_clients_maximum(connect, topic):
    c = connect(properties={"maximum_packet_size": 100})
    c.subscribe(topic, qos=1)
    c.subscribe(f"{topic}/end")
    pub = connect()
    overhead = len(raw.publish(topic, b"", version=5))
    for size in (100 - overhead, 101 - overhead, 5000):
        pub.publish(topic, b"x" * size)
    pub.publish(f"{topic}/end", b"end")
    assert [len(c.message().raw) for _ in range(2)][0] == 100
    assert c.drain() == []


def test_mqtt_3_1_2_25_a_message_too_large_counts_as_delivered(connect, topic):
    c = connect(properties={"maximum_packet_size": 100, "receive_maximum": 1})
    c.subscribe(topic, qos=2)
    pub = connect()
    for qos in (1, 2):
        pub.publish(topic, b"x" * 200, qos=qos)
        pub.publish(topic, b"small", qos=qos)
    assert [c.message().payload for _ in range(2)] == [b"small", b"small"]


def test_mqtt_3_1_2_26_aliases_stay_within_the_clients_maximum(connect, topic):
    c = connect(properties={"topic_alias_maximum": 2})
    c.subscribe(f"{topic}/#")
    pub = connect()
    names = [f"{topic}/{i}" for i in (1, 2, 3, 4, 1, 2, 3, 4)]
    for name in names:
        pub.publish(name)
    aliases, got = {}, []
    for _ in names:
        m = c.message()
        alias = m.get("topic_alias")
        assert alias in (None, 1, 2)
        if alias and m.topic:
            aliases[alias] = m.topic
        got.append(m.topic or aliases[alias])
    assert got == names


@pytest.mark.parametrize("properties", [{}, {"topic_alias_maximum": 0}], ids=["absent", "zero"])
def test_mqtt_3_1_2_27_without_a_maximum_no_aliases_are_sent(connect, topic, properties):
    c = connect(properties=properties)
    c.subscribe(topic)
    for _ in range(3):
        c.publish(topic)
    for m in heard(c, c):
        assert m.topic == topic and m.get("topic_alias") is None


def test_mqtt_3_1_2_28_response_information_is_sent_only_when_asked_for(broker_with, connect):
    b = broker_with('mqtt.response_information = "replies/"')
    assert connect(to=b).connack.get("response_information") is None
    assert connect(to=b, properties={"request_response_information": 0}).connack.get("response_information") is None
    asked = connect(to=b, properties={"request_response_information": 1})
    assert asked.connack.get("response_information") == "replies/"


def test_mqtt_3_1_2_29_without_problem_information_acks_explain_nothing(connect, topic):
    c = connect(properties={"request_problem_information": 0})
    answers = [c.subscribe(topic), c.unsubscribe("never/subscribed"), c.publish(topic + "/x", qos=1),
               c.publish(topic + "/x", qos=2)]
    for kind, answer in ((raw.PUBREL, raw.PUBCOMP), (raw.PUBREC, raw.PUBREL)):
        c.send_bytes(raw.ack(kind, 4711))
        answers.append(c.expect(answer))
    for p in answers:
        assert p.get("reason_string") is None and p.all("user_property") == [], p


def test_mqtt_3_1_3_1_the_payload_fields_stand_in_their_order(connect, topic):
    sub = connect()
    sub.subscribe(topic)
    connect(will=dict(topic=topic, payload=b"will", properties={"content_type": "c"}), username="user",
            password=b"\x00\xffsecret").close()
    m = sub.message()
    assert (m.payload, m.get("content_type")) == (b"will", "c")


def test_mqtt_3_1_3_2_the_client_id_names_the_session(broker, connect, client_id):
    connect(client_id, properties=KEEP).disconnect()
    assert session_present(broker, client_id)
    assert not session_present(broker, client_id + "x", properties={})
    assert not session_present(broker, client_id.upper(), properties={})


def test_mqtt_3_1_3_3_a_connect_without_a_client_id_is_refused(dial):
    c = dial()
    c.send_bytes(raw.packet(0x10, raw.string("MQTT") + b"\x05\x02\x00\x3c\x00"))
    assert_refused(c, MALFORMED)


def test_mqtt_3_1_3_4_the_client_id_must_be_utf8(dial):
    c = dial()
    c.send_bytes(raw.connect(b"caf\xe9", 5))
    assert_refused(c, MALFORMED)


@pytest.mark.parametrize("name", [string.digits + string.ascii_lowercase[:13], string.ascii_lowercase[3:],
                                  string.ascii_uppercase[:23], string.ascii_uppercase[3:], "Q"])
def test_mqtt_3_1_3_5_short_alphanumeric_client_ids_are_allowed(dial, name):
    assert dial().connect(name).code == 0


@pytest.mark.parametrize("clean", [True, False])
def test_mqtt_3_1_3_6_an_empty_client_id_is_replaced_by_a_unique_one(dial, clean):
    ids = [dial().connect("", clean=clean).get("assigned_client_identifier") for _ in range(3)]
    assert all(ids) and len(set(ids)) == 3


def test_mqtt_3_1_3_7_the_assigned_client_id_works_like_a_chosen_one(dial, topic):
    c = dial()
    assigned = c.connect("", properties=KEEP).get("assigned_client_identifier")
    c.subscribe(topic, qos=1)
    c.disconnect()
    again = dial()
    assert again.connect(assigned, clean=False, properties=KEEP).session_present
    again.publish(topic, b"mine", qos=1)
    assert again.message().payload == b"mine"


def test_mqtt_3_1_3_8_a_client_id_that_is_not_allowed_is_refused(broker_with, dial):
    b = broker_with("mqtt.max_clientid_len = 23")
    assert dial(to=b).connect("x" * 23).code == 0
    c = dial(to=b)
    c.send_bytes(raw.connect("x" * 24, 5))
    assert_refused(c, 0x85)


def test_mqtt_3_1_3_9_coming_back_in_time_cancels_the_will(broker, connect, client_id, topic):
    sub = connect()
    sub.subscribe(topic)
    connect(client_id, will=dict(topic=topic, payload=b"gone", properties={"will_delay_interval": 20}), properties=KEEP).close()
    c = connect(client_id, clean=False, properties=KEEP)
    broker.advance_clock(22)
    assert c.is_open()
    assert heard(sub, c) == []


def test_mqtt_3_1_3_10_user_properties_of_the_will_keep_their_order(connect, topic):
    sub = connect()
    sub.subscribe(topic)
    pairs = [("z", "1"), ("a", "2"), ("z", "3"), ("", "")]
    connect(will=dict(topic=topic, properties=[("user_property", p) for p in pairs])).close()
    assert sub.message().all("user_property") == pairs


def test_mqtt_3_1_3_11_the_will_topic_must_be_utf8(dial, client_id):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, will=dict(topic=b"caf\xe9")))
    assert_refused(c, MALFORMED, 0x90)


def test_mqtt_3_1_3_12_the_user_name_must_be_utf8(dial, client_id):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, username=b"caf\xe9"))
    assert_refused(c, MALFORMED)


def test_mqtt_3_1_4_1_bytes_after_the_payload_are_refused(dial, client_id):
    c = dial()
    whole = raw.connect(client_id, 5)
    c.send_bytes(raw.packet(0x10, whole[2:] + b"\x00"))
    assert_refused(c, MALFORMED)


@pytest.mark.parametrize("keep", [0, 3, 6, 7, 9, 10, 12])
def test_mqtt_3_1_4_1_a_connect_that_ends_early_is_not_accepted(dial, client_id, keep):
    c = dial()
    c.send_bytes(raw.packet(0x10, raw.connect(client_id, 5)[2:2 + keep]))
    assert_not_accepted(c)


@pytest.mark.parametrize("will_topic", ["a/+", "a/#", ""])
def test_mqtt_3_1_4_2_a_will_for_an_impossible_topic_is_refused(dial, client_id, will_topic):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, will=dict(topic=will_topic)))
    assert_refused(c, 0x90, MALFORMED)


@pytest.mark.parametrize("clean", [True, False])
def test_mqtt_3_1_4_3_a_second_client_takes_the_place_of_the_first(connect, client_id, clean):
    first = connect(client_id)
    second = connect(client_id, clean=clean)
    packets = first.expect_close()
    assert [(p.type, p.code) for p in packets] == [(raw.DISCONNECT, 0x8E)]
    assert second.is_open()


def test_mqtt_3_1_4_4_clean_start_is_processed_at_a_takeover(connect, client_id, topic):
    first = connect(client_id, properties=KEEP)
    first.subscribe(topic)
    kept = connect(client_id, clean=False, properties=KEEP)
    assert kept.connack.session_present
    kept.publish(topic, b"1")
    assert kept.message().payload == b"1"
    cleaned = connect(client_id, clean=True, properties=KEEP)
    assert not cleaned.connack.session_present
    cleaned.publish(topic, b"2")
    assert heard(cleaned, cleaned) == []


def test_mqtt_3_1_4_5_a_good_connect_is_answered_by_success(dial, client_id):
    connack = dial().connect(client_id)
    assert connack.raw[0] == 0x20 and connack.code == 0x00


def test_mqtt_3_1_4_6_nothing_after_a_refused_connect_is_processed(connect, dial, topic):
    sub = connect()
    sub.subscribe(topic)
    c = dial()
    c.send_bytes(raw.connect("late", 5, flags=0x03), raw.publish(topic, b"too late", version=5))
    c.expect_close()
    assert heard(sub, sub, settle=0.1) == []


def test_mqtt_3_1_4_5_packets_may_follow_connect_at_once(dial, topic):
    c = dial()
    c.send_bytes(raw.connect("", 5), raw.subscribe(1, [(topic, 1)], 5), raw.publish(topic, b"early", 1, 2, 5))
    assert [c.expect(kind).type for kind in (raw.CONNACK, raw.SUBACK)] == [raw.CONNACK, raw.SUBACK]
    assert c.wait_for(raw.PUBLISH).payload == b"early"
    assert c.wait_for(raw.PUBACK).packet_id == 2


def test_mqtt_4_1_0_2_the_session_ends_when_its_expiry_has_passed(broker, connect, client_id):
    connect(client_id, properties={"session_expiry_interval": 100}).disconnect()
    assert session_present(broker, client_id, properties={"session_expiry_interval": 1})
    broker.advance_clock(1.6)
    assert not session_present(broker, client_id, properties={})


def test_mqtt_4_1_0_2_a_session_without_expiry_ends_with_its_connection(broker, connect, client_id):
    connect(client_id, clean=False).close()
    assert eventually(lambda: not session_present(broker, client_id, properties={}))
