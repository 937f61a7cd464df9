"""MQTT 5.0 sections 4.7 and 4.8: topic names, topic filters, shared subscriptions."""
import collections
import time

import pytest

import support.mqtt.mqtt_raw as raw
from steps import MALFORMED, PROTOCOL_ERROR, assert_dropped, heard, payloads
from support.waiting import eventually

KEEP = {"session_expiry_interval": 60}


def matches(connect, topic_filter, topic_name):
    c = connect()
    assert c.subscribe(topic_filter).codes == [0]
    c.publish(topic_name, b"?")
    return payloads([m for m in heard(c, c) if not m.topic.startswith("marker/")]) == [b"?"]


def refused_filter(c, topic_filter):
    c.send_bytes(raw.subscribe(1, [(topic_filter, 0)], 5))
    assert_dropped(c, 0x8F, PROTOCOL_ERROR, MALFORMED)


@pytest.mark.parametrize("name", ["sport/+", "sport/#", "+", "#", "/#", "a/+/b"])
def test_mqtt_4_7_0_1_wildcards_are_not_for_topic_names(connect, name):
    sub = connect()
    sub.subscribe("sport/#")
    c = connect()
    c.send_bytes(raw.publish(name, b"no", version=5))
    assert_dropped(c, 0x90)
    assert b"no" not in payloads(heard(sub, sub))


@pytest.mark.parametrize("topic_filter", ["#/a", "a/#/b", "a#", "a/b#", "#a", "##", "a/##"])
def test_mqtt_4_7_1_1_a_multi_level_wildcard_elsewhere_than_at_the_end_is_refused(connect, topic_filter):
    refused_filter(connect(), topic_filter)


@pytest.mark.parametrize("tail,yes", [
    ("", True), ("/a", True), ("/a/b/c", True), ("/", True), ("x", False)])
def test_mqtt_4_7_1_1_a_multi_level_wildcard_matches_parent_and_all_below(connect, topic, tail, yes):
    assert matches(connect, f"{topic}/#", topic + tail) is yes


@pytest.mark.parametrize("topic_filter", ["a+", "+a", "a/b+", "a/+b/c", "++", "a/++"])
def test_mqtt_4_7_1_2_a_single_level_wildcard_beside_other_characters_is_refused(connect, topic_filter):
    refused_filter(connect(), topic_filter)


@pytest.mark.parametrize("tail_filter,tail,yes", [
    ("/+", "/a", True), ("/+", "", False), ("/+", "/", True), ("/+", "/a/b", False), ("/+/b", "/a/b", True),
    ("/+/+", "/a/b", True), ("/+/+", "/a", False), ("/+/#", "/a", True), ("/+/#", "/a/b/c", True), ("/a/+", "//a", False),
    ("/+/a", "//a", True)])
def test_mqtt_4_7_1_2_a_single_level_wildcard_matches_exactly_one_level(connect, topic, tail_filter, tail, yes):
    assert matches(connect, topic + tail_filter, topic + tail) is yes


def test_mqtt_4_7_1_2_a_single_level_wildcard_may_come_first(connect, topic):
    assert matches(connect, "+/" + topic.partition("/")[2], topic)


@pytest.mark.parametrize("topic_filter", ["#", "+/{}", "+/#"])
def test_mqtt_4_7_2_1_a_leading_wildcard_does_not_match_a_dollar_topic(connect, topic, topic_filter):
    c = connect()
    c.subscribe(topic_filter.format(topic))
    c.subscribe(f"$T/{topic}")
    c.publish(f"$T/{topic}", b"once")
    got = [m for m in heard(c, c) if m.topic.startswith("$")]
    assert payloads(got) == [b"once"]


@pytest.mark.parametrize("topic_filter", ["$T/#", "$T/+/{}"])
def test_mqtt_4_7_2_1_a_wildcard_after_a_dollar_level_matches(connect, topic, topic_filter):
    tail = topic.partition("/")[2]
    assert matches(connect, topic_filter.format(tail), f"$T/{topic}")


def test_mqtt_4_7_2_1_retained_dollar_topics_are_not_sent_for_a_leading_wildcard(connect):
    c = connect()
    c.subscribe("#", qos=0)
    time.sleep(0.1)
    assert [m.topic for m in c.drain() if m.type == raw.PUBLISH and m.topic.startswith("$")] == []


def test_mqtt_4_7_3_1_an_empty_topic_filter_is_refused(connect):
    refused_filter(connect(), "")


def test_mqtt_4_7_3_1_one_character_is_enough(connect):
    assert matches(connect, "/", "/")


def test_mqtt_4_7_3_2_a_topic_name_with_a_null_character_ends_the_connection(connect):
    c = connect()
    c.send_bytes(raw.publish("a\0b", version=5))
    assert_dropped(c, MALFORMED, 0x90)


def test_mqtt_4_7_3_2_a_topic_filter_with_a_null_character_ends_the_connection(connect):
    refused_filter(connect(), "a\0b")


def test_mqtt_4_7_3_3_a_topic_name_of_65535_bytes_is_carried(connect, topic):
    name = topic + "/" + "x" * (65535 - len(topic) - 1)
    c = connect()
    c.subscribe(name)
    c.subscribe(f"{topic}/+")
    c.publish(name, b"long")
    assert {m.topic == name for m in heard(c, c)} == {True}


@pytest.mark.parametrize("subscribed,published", [
    ("{}/a", "{}/A"), ("{}/a", "{}/a/"), ("{}/a", "{}//a"), ("{}/a", "{}/a "), ("{}/é", "{}/e\u0301"), ("{}/a", "{}/\uff41"),
    ("/{}", "{}"), ("{}/.", "{}"), ("{}/a/../b", "{}/b"), ("{}/%61", "{}/a")])
def test_mqtt_4_7_3_4_nothing_is_normalized_when_matching(connect, topic, subscribed, published):
    assert not matches(connect, subscribed.format(topic), published.format(topic))
    assert matches(connect, subscribed.format(topic), subscribed.format(topic))


@pytest.mark.parametrize("topic_filter", ["$share//a", "$share/g", "$share/g/", "$share/"])
def test_mqtt_4_8_2_1_a_shared_filter_needs_a_share_name_and_a_filter(connect, topic_filter):
    refused_filter(connect(), topic_filter)


@pytest.mark.parametrize("topic_filter", ["$share/+/a", "$share/#/a", "$share/g+/a", "$share/g#/a"])
def test_mqtt_4_8_2_2_a_share_name_has_no_wildcards(connect, topic_filter):
    refused_filter(connect(), topic_filter)


def test_mqtt_4_8_2_1_each_message_goes_to_one_member_of_each_group(connect, topic):
    group_a, group_b = [connect() for _ in range(3)], [connect() for _ in range(2)]
    for name, group in (("a", group_a), ("b", group_b)):
        for c in group:
            assert c.subscribe(f"$share/{name}/{topic}", qos=1).codes == [1]
    pub = connect()
    sent = [str(i).encode() for i in range(30)]
    for text in sent:
        pub.publish(topic, text, qos=1)
    for group in (group_a, group_b):
        assert collections.Counter(p for c in group for p in payloads(heard(c, pub))) == collections.Counter(sent)


def test_mqtt_4_8_2_1_a_shared_subscription_takes_wildcards(connect, topic):
    c = connect()
    c.subscribe(f"$share/g/{topic}/+/x")
    c.publish(f"{topic}/a/x", b"1")
    c.publish(f"{topic}/a/y", b"2")
    assert [(m.topic, m.payload) for m in heard(c, c)] == [(f"{topic}/a/x", b"1")]


@pytest.mark.parametrize("granted", [0, 1, 2])
def test_mqtt_4_8_2_3_a_shared_delivery_respects_the_granted_qos(connect, topic, granted):
    c, pub = connect(), connect()
    assert c.subscribe(f"$share/g/{topic}", qos=granted).codes == [granted]
    for qos in (0, 1, 2):
        pub.publish(topic, b"1", qos=qos)
    assert [m.qos for m in heard(c, pub)] == [min(granted, qos) for qos in (0, 1, 2)]


def test_mqtt_4_8_2_4_a_qos_2_delivery_is_completed_with_the_same_member(connect, client_id, topic):
    chosen = connect(client_id, properties=KEEP)
    chosen.subscribe(f"$share/g/{topic}", qos=2)
    pub = connect()
    pub.publish(topic, b"1", qos=2)
    m = chosen.message(acknowledge=False)
    other = connect()
    other.subscribe(f"$share/g/{topic}", qos=2)
    chosen.close()
    assert heard(other, pub, settle=0.05) == []
    again = connect(client_id, clean=False, properties=KEEP).message()
    assert (again.packet_id, again.payload, again.dup) == (m.packet_id, b"1", True)


def test_mqtt_4_8_2_5_a_message_delivered_in_part_is_not_given_to_another_after_pubrec(connect, topic):
    chosen = connect()    # its session ends with the connection
    chosen.subscribe(f"$share/g/{topic}", qos=2)
    pub = connect()
    pub.publish(topic, b"1", qos=2)
    chosen.send_bytes(raw.ack(raw.PUBREC, chosen.message(acknowledge=False).packet_id))
    chosen.expect(raw.PUBREL)
    other = connect()
    other.subscribe(f"$share/g/{topic}", qos=2)
    chosen.close()
    assert heard(other, pub, settle=0.1) == []


@pytest.mark.parametrize("kind,qos", [(raw.PUBACK, 1), (raw.PUBREC, 2)], ids=["PUBACK", "PUBREC"])
def test_mqtt_4_8_2_6_a_message_one_member_refuses_is_given_to_no_other(connect, topic, kind, qos):
    members = [connect() for _ in range(2)]
    for c in members:
        c.subscribe(f"$share/g/{topic}", qos=2)
    pub = connect()
    pub.publish(topic, b"1", qos=qos)
    got = eventually(lambda: [(c, m) for c in members for m in c.drain()])
    assert len(got) == 1
    chosen, m = got[0]
    chosen.send_bytes(raw.ack(kind, m.packet_id, 0x80))
    assert chosen.is_open()
    for c in members:
        assert heard(c, pub, settle=0.05) == []


def test_mqtt_4_8_2_2_leaving_a_group_takes_the_whole_filter(connect, topic):
    c = connect()
    c.subscribe(f"$share/g/{topic}")
    assert c.unsubscribe(topic).codes == [0x11]
    assert c.unsubscribe(f"$share/h/{topic}").codes == [0x11]
    c.publish(topic, b"1")
    assert payloads(heard(c, c)) == [b"1"]
    assert c.unsubscribe(f"$share/g/{topic}").codes == [0]
    c.publish(topic, b"2")
    assert heard(c, c) == []


def test_mqtt_4_8_2_1_shared_and_own_subscriptions_are_apart(connect, topic):
    c = connect()
    c.subscribe(topic, properties={"subscription_identifier": 1})
    c.subscribe(f"$share/g/{topic}", properties={"subscription_identifier": 2})
    c.publish(topic)
    assert sorted(i for m in heard(c, c) for i in m.all("subscription_identifier")) == [1, 2]
