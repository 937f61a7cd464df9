"""MQTT 3.1.1 chapter 4: sessions, QoS, redelivery, order, topics."""
import pytest

import support.mqtt.mqtt_raw as raw
from steps import assert_closed_silently, heard, payloads, without_acks

V = 4


def closes(connect, packet):
    c = connect(version=V)
    c.send_bytes(packet)
    assert_closed_silently(c)


def matches(connect, topic_filter, topic_name):
    c = connect(version=V)
    assert c.subscribe(topic_filter).codes == [0]
    c.publish(topic_name, b"?")
    return payloads(m for m in heard(c, c) if m.topic == topic_name) == [b"?"]


def back(connect, client_id):
    c = connect(client_id, V, clean=False)
    assert c.connack.session_present
    return c


@pytest.fixture
def lasting(connect, client_id, topic):
    """A client whose session is kept, subscribed at QoS 2; discarded after the test."""
    c = connect(client_id, V, clean=False)
    c.subscribe(topic, qos=2)
    yield c
    connect(client_id, V)


def test_mqtt311_4_1_0_1_session_state_lasts_for_the_whole_session(connect, client_id, topic, lasting):
    lasting.publish(f"{topic}/other", qos=2, packet_id=9, finish=False)
    lasting.publish(topic, b"1", qos=2)
    m = lasting.message(acknowledge=False)
    lasting.close()
    c = back(connect, client_id)
    again = c.message()                          # outbound
    assert (again.packet_id, again.dup) == (m.packet_id, True)
    c.send_bytes(raw.ack(raw.PUBREL, 9))         # inbound
    assert c.expect(raw.PUBCOMP).packet_id == 9
    c.publish(topic, b"2")                       # the subscription
    assert c.message().payload == b"2"


def test_mqtt311_4_1_0_2_a_session_lasts_at_least_as_long_as_its_connection(connect, topic):
    c = connect(version=V)    # Clean Session 1
    c.subscribe(topic, qos=1)
    for i in range(3):
        c.publish(topic, str(i), qos=1)
        assert c.is_open()
    assert payloads(heard(c, c)) == [b"0", b"1", b"2"]


def test_mqtt311_4_3_1_1_qos_0_is_sent_once_with_dup_0(connect, client_id, topic, lasting):
    lasting.publish(topic, b"1")
    assert lasting.message().raw[0] == 0x30
    lasting.close()
    c = back(connect, client_id)
    assert heard(c, c) == []


def test_mqtt311_4_3_2_1_qos_1_is_unacknowledged_until_puback(connect, client_id, topic, lasting):
    for i in range(3):
        lasting.publish(topic, str(i), qos=1)
    sent = without_acks(lasting, 3)
    assert len({m.packet_id for m in sent}) == 3 and not any(m.dup for m in sent)
    lasting.send_bytes(raw.ack(raw.PUBACK, sent[1].packet_id))
    assert lasting.is_open()
    lasting.close()
    again = without_acks(back(connect, client_id), 2)
    assert [(m.payload, m.packet_id, m.dup) for m in again] == [(m.payload, m.packet_id, True) for m in (sent[0], sent[2])]


def test_mqtt311_4_3_2_2_puback_means_the_message_is_ours_and_frees_the_identifier(connect, client_id, topic, lasting):
    lasting.disconnect()
    pub = connect(version=V)
    for text, dup in ((b"1", False), (b"2", False), (b"2", True)):
        assert pub.publish(topic, text, qos=1, packet_id=8, dup=dup).packet_id == 8
    pub.close()
    c = back(connect, client_id)
    assert payloads(heard(c, c)) == [b"1", b"2", b"2"]


def test_mqtt311_4_3_3_1_qos_2_to_a_client_is_publish_then_pubrel(connect, client_id, topic, lasting):
    lasting.publish(topic, b"1", qos=2)
    m = lasting.message(acknowledge=False)
    assert (m.qos, m.dup) == (2, False)
    lasting.close()
    c = back(connect, client_id)    # unacknowledged until PUBREC
    again = c.message(acknowledge=False)
    assert (again.packet_id, again.dup) == (m.packet_id, True)
    c.send_bytes(raw.ack(raw.PUBREC, m.packet_id))
    assert c.expect(raw.PUBREL).packet_id == m.packet_id
    c.close()
    c = back(connect, client_id)    # then PUBREL is, and the PUBLISH is not sent again
    assert [(p.type, p.packet_id) for p in c.drain()] == [(raw.PUBREL, m.packet_id)]
    c.send_bytes(raw.ack(raw.PUBCOMP, m.packet_id))
    assert c.is_open()
    c.close()
    assert back(connect, client_id).drain() == []


def test_mqtt311_4_3_3_2_qos_2_from_a_client_is_delivered_exactly_once(connect, client_id, topic):
    sub = connect(version=V)
    sub.subscribe(topic, qos=2)
    pub = connect(client_id, V, clean=False)
    for dup in (False, True, True):
        assert pub.publish(topic, b"1", qos=2, packet_id=6, dup=dup, finish=False).packet_id == 6
    pub.close()
    pub = connect(client_id, V, clean=False)
    pub.publish(topic, b"1", qos=2, packet_id=6, dup=True)    # released here
    pub.publish(topic, b"2", qos=2, packet_id=6)              # the identifier is free again
    pub.send_bytes(raw.ack(raw.PUBREL, 6))
    assert pub.expect(raw.PUBCOMP).raw == b"\x70\x02\x00\x06"
    assert payloads(heard(sub, pub)) == [b"1", b"2"]
    connect(client_id, V)


def test_mqtt311_4_4_0_1_unacknowledged_packets_are_sent_again_with_their_identifiers(connect, client_id, topic, lasting):
    for i in range(4):
        lasting.publish(topic, str(i), qos=1 + i % 2)
    sent = without_acks(lasting, 4)
    lasting.send_bytes(raw.ack(raw.PUBREC, sent[1].packet_id))
    lasting.expect(raw.PUBREL)
    lasting.close()
    packets = back(connect, client_id).drain()
    assert [(p.packet_id, p.payload, p.dup) for p in packets if p.type == raw.PUBLISH] == \
        [(m.packet_id, m.payload, True) for m in (sent[0], sent[2], sent[3])]
    assert [p.packet_id for p in packets if p.type == raw.PUBREL] == [sent[1].packet_id]


def test_mqtt311_4_5_0_1_a_message_goes_to_every_session_that_matches(connect, client_id, topic, lasting):
    lasting.disconnect()
    here = [connect(version=v) for v in (3, 4, 5)]
    for c in here:
        c.subscribe(topic, qos=1)
    pub = connect(version=V)
    pub.publish(topic, b"all", qos=1)
    for c in here:
        assert payloads(heard(c, pub)) == [b"all"]
    assert back(connect, client_id).message().payload == b"all"


@pytest.mark.parametrize("qos", [0, 1])
def test_mqtt311_4_6_0_5_every_topic_is_ordered(connect, topic, qos):
    c, pub = connect(version=V), connect(version=V)
    c.subscribe(topic, qos=qos)
    sent = [str(i).encode() for i in range(150)]
    pub.send_bytes(*(raw.publish(topic, text, qos, i + 1 if qos else None) for i, text in enumerate(sent)))
    assert [c.message().payload for _ in sent] == sent


def test_mqtt311_4_6_0_6_queued_messages_keep_their_order(connect, client_id, topic, lasting):
    lasting.disconnect()
    pub = connect(version=V)
    sent = [str(i).encode() for i in range(80)]    # more than the in-flight window
    pub.send_bytes(*(raw.publish(topic, text, 1, i + 1) for i, text in enumerate(sent)))
    for _ in sent:
        pub.expect(raw.PUBACK)
    c = back(connect, client_id)
    assert [c.message().payload for _ in sent] == sent


@pytest.mark.parametrize("name", ["#", "a/#", "+/b"])
def test_mqtt311_4_7_1_1_wildcards_are_not_for_topic_names(connect, name):
    closes(connect, raw.publish(name))


@pytest.mark.parametrize("topic_filter", ["a#", "a/#/b", "#/a", "##"])
def test_mqtt311_4_7_1_2_a_multi_level_wildcard_elsewhere_than_at_the_end_is_refused(connect, topic_filter):
    closes(connect, raw.subscribe(1, [(topic_filter, 0)]))


@pytest.mark.parametrize("tail,yes", [("", True), ("/a", True), ("/a/b", True), ("x", False)])
def test_mqtt311_4_7_1_2_a_multi_level_wildcard_matches_parent_and_all_below(connect, topic, tail, yes):
    assert matches(connect, f"{topic}/#", topic + tail) is yes


@pytest.mark.parametrize("topic_filter", ["a+", "+a/b", "a/b+", "++"])
def test_mqtt311_4_7_1_3_a_single_level_wildcard_beside_other_characters_is_refused(connect, topic_filter):
    closes(connect, raw.subscribe(1, [(topic_filter, 0)]))


@pytest.mark.parametrize("tail_filter,tail,yes", [("/+", "/a", True), ("/+", "/", True), ("/+", "", False),
                                                  ("/+", "/a/b", False), ("/+/b", "/a/b", True), ("/+/+", "//", True)])
def test_mqtt311_4_7_1_3_a_single_level_wildcard_matches_exactly_one_level(connect, topic, tail_filter, tail, yes):
    assert matches(connect, topic + tail_filter, topic + tail) is yes


@pytest.mark.parametrize("topic_filter", ["#", "+/#", "+/{}"])
def test_mqtt311_4_7_2_1_a_leading_wildcard_does_not_match_a_dollar_topic(connect, topic, topic_filter):
    assert not matches(connect, topic_filter.format(topic), f"$T/{topic}")


def test_mqtt311_4_7_2_1_a_filter_that_names_the_dollar_level_matches(connect, topic):
    assert matches(connect, f"$T/{topic}/#", f"$T/{topic}")


def test_mqtt311_4_7_3_1_topic_names_and_filters_have_at_least_one_character(connect):
    closes(connect, raw.publish(""))
    closes(connect, raw.subscribe(1, [("", 0)]))


def test_mqtt311_4_7_3_2_a_null_character_in_a_topic_closes_the_connection(connect):
    closes(connect, raw.publish("a\0"))
    closes(connect, raw.unsubscribe(1, ["\0"]))


def test_mqtt311_4_7_3_3_a_topic_of_65535_bytes_is_carried(connect, topic):
    name = topic + "/" + "é" * ((65535 - len(topic) - 1) // 2)
    assert matches(connect, f"{topic}/+", name)


@pytest.mark.parametrize("subscribed,published", [("{}/a", "{}/A"), ("{}/a", "{}/a/"), ("{}/é", "{}/e\u0301"),
                                                  ("{}/a", "{}//a"), ("{}/a", "{}/a ")])
def test_mqtt311_4_7_3_4_nothing_is_normalized_when_matching(connect, topic, subscribed, published):
    assert not matches(connect, subscribed.format(topic), published.format(topic))
    assert matches(connect, published.format(topic), published.format(topic))


def test_mqtt311_4_8_0_1_one_clients_violation_touches_nobody_else(connect, topic):
    sub, bad = connect(version=V), connect(version=V)
    sub.subscribe(topic)
    bad.send_bytes(raw.publish(topic, b"good"), b"\x36\x00", raw.publish(topic, b"bad"))
    assert_closed_silently(bad)
    assert payloads(heard(sub, sub, settle=0.05, awaited=1)) == [b"good"]
