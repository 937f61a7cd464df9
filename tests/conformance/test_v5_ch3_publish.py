"""MQTT 5.0 section 3.3: PUBLISH."""
import time

import pytest

import support.mqtt.mqtt_raw as raw
from steps import MALFORMED, PROTOCOL_ERROR, assert_dropped, heard, payloads, retained, without_acks

KEEP = {"session_expiry_interval": 60}


@pytest.fixture
def clear(connect, topic):
    """Nothing stays retained under the test's topic."""
    yield
    c = connect()
    for name in (topic, f"{topic}/a", f"{topic}/b"):
        c.publish(name, b"", retain=True)


@pytest.mark.parametrize("qos", [1, 2])
def test_mqtt_3_3_1_1_a_redelivery_has_dup_1(connect, client_id, topic, qos):
    c = connect(client_id, properties=KEEP)
    c.subscribe(topic, qos=2)
    c.publish(topic, b"once more", qos=qos)
    first = c.message(acknowledge=False)
    c.close()
    again = connect(client_id, clean=False, properties=KEEP).message()
    assert (first.dup, again.dup) == (False, True)
    assert (again.packet_id, again.payload, again.qos) == (first.packet_id, b"once more", qos)


def test_mqtt_3_3_1_2_dup_is_0_at_qos_0(connect, topic):
    c = connect()
    c.subscribe(topic, qos=0)
    c.publish(topic, b"1", qos=1, dup=True)
    m = c.wait_for(raw.PUBLISH)
    assert (m.qos, m.dup) == (0, False)


@pytest.mark.parametrize("qos", [1, 2])
def test_mqtt_3_3_1_3_the_publishers_dup_is_not_passed_on(connect, topic, qos):
    sub = connect()
    sub.subscribe(topic, qos=2)
    connect().publish(topic, b"1", qos=qos, dup=True)
    m = sub.message()
    assert (m.qos, m.dup) == (qos, False)


def test_mqtt_3_3_1_4_qos_3_is_malformed(connect, topic):
    c = connect()
    c.send_bytes(raw.publish(topic, b"", 3, 1, 5))
    assert_dropped(c, MALFORMED)


def test_mqtt_3_3_1_5_a_retained_message_replaces_the_one_before(connect, topic, clear):
    c = connect()
    for text in (b"old", b"new"):
        c.publish(topic, text, qos=1, retain=True)
        assert retained(connect, topic, 1) == [text]


def test_mqtt_3_3_1_6_a_retained_message_without_payload_removes_and_is_delivered(connect, topic, clear):
    sub = connect()
    sub.subscribe(topic)
    c = connect()
    c.publish(topic, b"kept", qos=1, retain=True)
    c.publish(topic, b"", qos=1, retain=True)
    assert payloads(heard(sub, c)) == [b"kept", b""]
    assert retained(connect, topic, 0) == []


def test_mqtt_3_3_1_7_a_retained_message_without_payload_is_not_stored(connect, topic):
    connect().publish(topic, b"", qos=1, retain=True)
    assert retained(connect, topic, 0) == []


def test_mqtt_3_3_1_8_a_message_without_retain_leaves_the_retained_one_alone(connect, topic, clear):
    c = connect()
    c.publish(topic, b"kept", qos=1, retain=True)
    c.publish(topic, b"passing", qos=1)
    c.publish(topic, b"", qos=1)
    assert retained(connect, topic, 1) == [b"kept"]
    c.publish(f"{topic}/a", b"passing", qos=1)
    assert retained(connect, f"{topic}/a", 0) == []


def test_mqtt_3_3_1_9_retain_handling_0_sends_retained_messages_at_every_subscribe(connect, topic, clear):
    c = connect()
    c.publish(f"{topic}/a", b"A", qos=1, retain=True)
    c.publish(f"{topic}/b", b"B", qos=1, retain=True)
    for _ in range(2):
        c.subscribe(f"{topic}/+", qos=1, retain_handling=0)
        got = heard(c, c, settle=0.05, awaited=2)
        assert sorted(payloads(got)) == [b"A", b"B"] and all(m.retain for m in got)


def test_mqtt_3_3_1_10_retain_handling_1_sends_them_to_a_new_subscription_only(connect, topic, clear):
    c = connect()
    c.publish(topic, b"kept", qos=1, retain=True)
    for expected in ([b"kept"], []):
        c.subscribe(topic, qos=1, retain_handling=1)
        assert payloads(heard(c, c, settle=0.05, awaited=len(expected))) == expected
    c.unsubscribe(topic)
    c.subscribe(topic, qos=1, retain_handling=1)
    assert payloads(heard(c, c, settle=0.05, awaited=1)) == [b"kept"]


def test_mqtt_3_3_1_11_retain_handling_2_sends_none(connect, topic, clear):
    c = connect()
    c.publish(topic, b"kept", qos=1, retain=True)
    for _ in range(2):
        c.subscribe(topic, qos=1, retain_handling=2)
        assert heard(c, c, settle=0.05) == []


@pytest.mark.parametrize("retain", [False, True])
def test_mqtt_3_3_1_12_without_retain_as_published_retain_is_0(connect, topic, clear, retain):
    c = connect()
    c.subscribe(topic, retain_as_published=False)
    c.publish(topic, b"1", retain=retain)
    assert c.message().retain is False


@pytest.mark.parametrize("retain", [False, True])
def test_mqtt_3_3_1_13_with_retain_as_published_retain_is_the_publishers(connect, topic, clear, retain):
    c = connect()
    c.subscribe(topic, retain_as_published=True)
    c.publish(topic, b"1", retain=retain)
    assert c.message().retain is retain


def test_mqtt_3_3_2_1_the_topic_name_must_be_utf8(connect):
    c = connect()
    c.send_bytes(raw.publish(b"caf\xe9", version=5))
    assert_dropped(c, MALFORMED, 0x90)


def test_mqtt_3_3_2_1_a_publish_that_ends_inside_its_topic_name_is_malformed(connect):
    c = connect()
    c.send_bytes(raw.packet(0x30, b"\x00\x10abc"))
    assert_dropped(c, MALFORMED)


@pytest.mark.parametrize("name", ["a/+", "a/#", "+", "#", "a+b", "a#"])
def test_mqtt_3_3_2_2_a_topic_name_with_a_wildcard_ends_the_connection(connect, name):
    c = connect()
    c.send_bytes(raw.publish(name, version=5))
    assert_dropped(c, 0x90)


@pytest.mark.parametrize("topic_filter", ["{}/a/b", "{}/+/b", "{}/#", "{}/a/+", "{}/a/b/#", "+/+/a/b"])
def test_mqtt_3_3_2_3_a_delivery_carries_the_topic_name_not_the_filter(connect, topic, topic_filter):
    c = connect()
    c.subscribe(topic_filter.format(topic))
    c.publish(f"{topic}/a/b", b"1")
    c.publish(f"{topic}/x", b"2")
    got = [(m.topic, m.payload) for m in heard(c, c) if m.topic.startswith(topic)]
    assert got[0] == (f"{topic}/a/b", b"1")
    assert got[1:] == ([(f"{topic}/x", b"2")] if topic_filter == "{}/#" else [])


@pytest.mark.parametrize("indicator", [0, 1, None])
def test_mqtt_3_3_2_4_the_payload_format_indicator_is_passed_on(connect, topic, indicator):
    c = connect()
    c.subscribe(topic)
    c.publish(topic, b"1", properties={} if indicator is None else {"payload_format_indicator": indicator})
    assert c.message().get("payload_format_indicator") == indicator


def test_mqtt_3_3_2_5_an_expired_message_is_not_delivered(connect, client_id, topic):
    c = connect(client_id, properties=KEEP)
    c.subscribe(topic, qos=1)
    c.disconnect()
    pub = connect()
    pub.publish(topic, b"short", qos=1, properties={"message_expiry_interval": 1})
    pub.publish(topic, b"long", qos=1, properties={"message_expiry_interval": 100})
    pub.publish(topic, b"for ever", qos=1)
    time.sleep(1.3)
    c = connect(client_id, clean=False, properties=KEEP)
    assert payloads(heard(c, c)) == [b"long", b"for ever"]


def test_mqtt_3_3_2_5_an_expired_retained_message_is_not_delivered(connect, topic, clear):
    for name, expiry in (("a", 1), ("b", 100)):
        connect().publish(f"{topic}/{name}", name, qos=1, retain=True, properties={"message_expiry_interval": expiry})
    time.sleep(1.3)
    assert retained(connect, f"{topic}/+", 1) == [b"b"]


def test_mqtt_3_3_2_6_the_expiry_passed_on_is_what_remains(connect, client_id, topic, clear):
    c = connect(client_id, properties=KEEP)
    c.subscribe(topic, qos=1)
    c.disconnect()
    connect().publish(topic, b"1", qos=1, retain=True, properties={"message_expiry_interval": 100})
    time.sleep(1.2)
    queued = connect(client_id, clean=False, properties=KEEP).message()
    late = connect()
    late.subscribe(topic)
    for m in (queued, late.message()):
        assert 50 <= m.get("message_expiry_interval") <= 99


def test_mqtt_3_3_2_6_an_expiry_is_passed_on_unchanged_at_once(connect, topic):
    c = connect()
    c.subscribe(topic)
    c.publish(topic, b"1", properties={"message_expiry_interval": 1000})
    c.publish(topic, b"2")
    assert c.message().get("message_expiry_interval") in range(990, 1001)    # a second may just have passed
    assert c.message().get("message_expiry_interval") is None


def test_mqtt_3_3_2_7_an_alias_does_not_outlive_its_connection(connect, client_id, topic):
    c = connect(client_id, properties=KEEP)
    c.publish(topic, properties={"topic_alias": 3})
    c.publish("", properties={"topic_alias": 3})
    assert c.is_open()
    c.disconnect()
    c = connect(client_id, clean=False, properties=KEEP)
    c.send_bytes(raw.publish("", version=5, properties={"topic_alias": 3}))
    assert_dropped(c, PROTOCOL_ERROR)


def test_mqtt_3_3_2_8_an_alias_of_zero_ends_the_connection(connect, topic):
    c = connect()
    c.send_bytes(raw.publish(topic, version=5, properties={"topic_alias": 0}))
    assert_dropped(c, 0x94)


def test_mqtt_3_3_2_9_an_alias_above_the_announced_maximum_ends_the_connection(broker_with, connect, topic):
    c = connect(to=broker_with("mqtt.max_topic_alias = 5"))
    c.send_bytes(raw.publish(topic, version=5, properties={"topic_alias": 65535}))
    assert_dropped(c, 0x94)


def test_mqtt_3_3_2_11_no_alias_above_the_clients_maximum_is_sent(connect, topic):
    c = connect(properties={"topic_alias_maximum": 1})
    c.subscribe(f"{topic}/#")
    for i in range(5):
        c.publish(f"{topic}/{i % 2}")
    for m in heard(c, c):
        assert m.get("topic_alias") in (None, 1)


def test_mqtt_3_3_2_12_every_alias_up_to_the_maximum_is_accepted(connect, topic):
    c = connect()
    c.subscribe(f"{topic}/#")
    maximum = c.connack.get("topic_alias_maximum")
    assert maximum
    used = sorted({1, 2, maximum // 2, maximum})
    for alias in used:
        c.publish(f"{topic}/{alias}", properties={"topic_alias": alias})
    for alias in used:
        c.publish("", b"again", properties={"topic_alias": alias})
    assert [m.topic for m in heard(c, c)] == [f"{topic}/{alias}" for alias in used] * 2


def test_mqtt_3_3_2_12_an_alias_may_be_given_a_new_topic(connect, topic):
    c = connect()
    c.subscribe(f"{topic}/#")
    for name in ("a", "b"):
        c.publish(f"{topic}/{name}", properties={"topic_alias": 1})
        c.publish("", properties={"topic_alias": 1})
    assert [m.topic[-1] for m in heard(c, c)] == ["a", "a", "b", "b"]


def test_mqtt_3_3_2_7_an_alias_belongs_to_the_connection_that_set_it(connect, topic):
    a, b = connect(), connect()
    a.subscribe(f"{topic}/#")
    a.publish(f"{topic}/a", properties={"topic_alias": 1})
    b.publish(f"{topic}/b", properties={"topic_alias": 1})
    a.publish("", b"A", properties={"topic_alias": 1})
    assert sorted(m.topic[-1] for m in heard(a, a, awaited=3)) == ["a", "a", "b"]


def test_mqtt_3_3_2_13_the_response_topic_must_be_utf8(connect, topic):
    c = connect()
    c.send_bytes(raw.publish(topic, version=5, properties={"response_topic": b"\xc0\x80"}))
    assert_dropped(c, MALFORMED)


@pytest.mark.parametrize("response", ["a/+", "#"])
def test_mqtt_3_3_2_14_a_response_topic_with_a_wildcard_ends_the_connection(connect, topic, response):
    c = connect()
    c.send_bytes(raw.publish(topic, version=5, properties={"response_topic": response}))
    assert_dropped(c, PROTOCOL_ERROR, 0x90)


def test_mqtt_3_3_2_15_the_response_topic_is_passed_on(connect, topic):
    c = connect()
    c.subscribe(topic)
    c.publish(topic, properties={"response_topic": "reply/ü/ here"})
    assert c.message().get("response_topic") == "reply/ü/ here"


def test_mqtt_3_3_2_16_the_correlation_data_is_passed_on(connect, topic):
    c = connect()
    c.subscribe(topic)
    data = bytes(range(256))
    c.publish(topic, properties={"correlation_data": data})
    assert c.message().get("correlation_data") == data


def test_mqtt_3_3_2_17_user_properties_are_passed_on(connect, topic):
    c = connect()
    c.subscribe(topic)
    c.publish(topic, properties=[("user_property", ("ключ", "значение")), ("user_property", ("", ""))])
    assert c.message().all("user_property") == [("ключ", "значение"), ("", "")]


def test_mqtt_3_3_2_18_user_properties_keep_their_order(connect, client_id, topic, clear):
    pairs = [(str(i * 7 % 10), str(i)) for i in range(30)]
    away = connect(client_id, properties=KEEP)
    away.subscribe(topic, qos=1)
    away.disconnect()
    c = connect()
    c.subscribe(topic)
    c.publish(topic, b"1", qos=1, retain=True, properties=[("user_property", p) for p in pairs])
    late = connect()
    late.subscribe(topic)
    back = connect(client_id, clean=False, properties=KEEP)
    for m in (c.message(), late.message(), back.message()):    # at once, retained, queued
        assert m.all("user_property") == pairs


def test_mqtt_3_3_2_19_the_content_type_must_be_utf8(connect, topic):
    c = connect()
    c.send_bytes(raw.publish(topic, version=5, properties={"content_type": b"text/\xfe"}))
    assert_dropped(c, MALFORMED)


def test_mqtt_3_3_2_20_the_content_type_is_passed_on(connect, topic):
    c = connect()
    c.subscribe(topic)
    c.publish(topic, properties={"content_type": "application/ünusual; q=1"})
    assert c.message().get("content_type") == "application/ünusual; q=1"


def test_mqtt_3_3_4_1_the_qos_decides_the_answer(connect, topic):
    c = connect()
    c.send_bytes(raw.publish(topic, b"", 0, None, 5), raw.publish(topic, b"", 1, 1, 5), raw.publish(topic, b"", 2, 2, 5))
    assert [(p.type, p.packet_id) for p in c.drain()] == [(raw.PUBACK, 1), (raw.PUBREC, 2)]


def test_mqtt_3_3_4_2_overlapping_subscriptions_deliver_at_the_highest_qos(connect, topic):
    c = connect()
    c.subscribe(f"{topic}/#", qos=2)
    c.subscribe(f"{topic}/a", qos=0)
    c.subscribe(f"{topic}/+", qos=1)
    for qos in (0, 1, 2):
        c.publish(f"{topic}/a", str(qos), qos=qos)
        got = heard(c, c)
        assert set(payloads(got)) == {str(qos).encode()} and max(m.qos for m in got) == qos


def test_mqtt_3_3_4_3_every_matching_subscriptions_identifier_arrives(connect, topic):
    c = connect()
    c.subscribe(f"{topic}/#", properties={"subscription_identifier": 1})
    c.subscribe(f"{topic}/a", properties={"subscription_identifier": 268435455})
    c.subscribe(f"{topic}/+")
    c.publish(f"{topic}/a")
    c.publish(f"{topic}/a/b")
    got = [(m.topic, m.all("subscription_identifier")) for m in heard(c, c)]
    assert sorted(i for name, ids in got if name.endswith("a") for i in ids) == [1, 268435455]
    assert [ids for name, ids in got if name.endswith("b")] == [[1]]


def test_mqtt_3_3_4_5_each_copy_carries_its_own_subscriptions_identifier(connect, topic):
    c = connect()
    c.subscribe(f"{topic}/#", properties={"subscription_identifier": 11})
    c.subscribe(f"{topic}/a", properties={"subscription_identifier": 22})
    c.publish(f"{topic}/a")
    got = [m.all("subscription_identifier") for m in heard(c, c)]
    assert sorted(got) == [[11], [22]]


def test_mqtt_3_3_4_6_a_subscription_identifier_from_a_client_is_a_protocol_error(connect, topic):
    c = connect()
    c.send_bytes(raw.publish(topic, version=5, properties={"subscription_identifier": 1}))
    assert_dropped(c, PROTOCOL_ERROR)


def test_mqtt_3_3_4_7_more_than_receive_maximum_from_the_client_ends_the_connection(broker_with, connect, topic):
    c = connect(to=broker_with("mqtt.max_inflight = 4\nmqtt.max_awaiting_rel = 4"))
    assert c.connack.get("receive_maximum") == 4
    for packet_id in range(1, 5):
        assert c.publish(topic, qos=2, packet_id=packet_id, finish=False).code < 0x80
    c.send_bytes(raw.publish(topic, b"", 2, 5, 5))
    assert_dropped(c, 0x93)


@pytest.mark.parametrize("qos", [1, 2])
def test_mqtt_3_3_4_9_no_more_than_receive_maximum_are_in_flight_to_the_client(connect, topic, qos):
    c = connect(properties={"receive_maximum": 3})
    c.subscribe(topic, qos=2)
    pub = connect()
    for i in range(8):
        pub.publish(topic, str(i), qos=qos)
    got = without_acks(c, 3)
    assert c.drain() == []
    for i in range(3, 8):
        done = got.pop(0)
        if qos == 1:
            c.send_bytes(raw.ack(raw.PUBACK, done.packet_id))
        else:
            c.send_bytes(raw.ack(raw.PUBREC, done.packet_id))
            c.wait_for(raw.PUBREL)
            assert [p.type for p in c.drain()] == []    # PUBREC does not make room, PUBCOMP does
            c.send_bytes(raw.ack(raw.PUBCOMP, done.packet_id))
        got += without_acks(c, 1)
        assert got[-1].payload == str(i).encode()
        assert c.drain() == []


def test_mqtt_3_3_4_9_a_refusing_pubrec_makes_room(connect, topic):
    c = connect(properties={"receive_maximum": 1})
    c.subscribe(topic, qos=2)
    for i in range(2):
        c.publish(topic, str(i), qos=2)
    first = c.message(acknowledge=False)
    c.send_bytes(raw.ack(raw.PUBREC, first.packet_id, 0x80))
    assert c.message(acknowledge=False).payload == b"1"


def test_mqtt_3_3_4_10_a_full_window_delays_only_publish(connect, topic):
    c = connect(properties={"receive_maximum": 1})
    c.subscribe(topic, qos=1)
    for i in range(3):
        c.publish(topic, str(i), qos=1)    # each is acknowledged although the window is full
    assert len(c.drain()) == 1
    assert c.subscribe(f"{topic}/more").codes == [0]
    assert c.unsubscribe(f"{topic}/more").codes == [0]
    assert c.publish(topic, qos=2).code == 0


@pytest.mark.parametrize("qos", [0, 1, 2])
def test_mqtt_4_7_3_1_an_empty_topic_name_without_an_alias_ends_the_connection(connect, qos):
    c = connect()
    c.send_bytes(raw.publish("", b"", qos, 1 if qos else None, 5))
    assert_dropped(c, PROTOCOL_ERROR)
