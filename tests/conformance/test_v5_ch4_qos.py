"""MQTT 5.0 sections 4.1 to 4.6: session state, the QoS exchanges, redelivery, order."""
import time

import pytest

import support.mqtt.mqtt_raw as raw
from steps import heard, payloads, without_acks

KEEP = {"session_expiry_interval": 60}


def back(connect, client_id, **how):
    how.setdefault("properties", KEEP)
    c = connect(client_id, clean=False, **how)
    assert c.connack.session_present
    return c


def test_mqtt_4_1_0_1_session_state_lasts_while_the_connection_is_open(connect, topic):
    c = connect()    # Session Expiry Interval 0
    c.subscribe(topic, qos=2)
    c.publish(topic, b"1", qos=2)
    m = c.message(acknowledge=False)
    c.publish(f"{topic}/other", b"", qos=2, packet_id=9, finish=False)
    for _ in range(3):
        assert c.is_open()
    c.send_bytes(raw.ack(raw.PUBREC, m.packet_id))
    assert c.expect(raw.PUBREL).code == 0
    c.send_bytes(raw.ack(raw.PUBREL, 9))
    assert c.expect(raw.PUBCOMP).code == 0
    c.publish(topic, b"2")
    assert c.message().payload == b"2"


def test_mqtt_4_3_1_1_qos_0_is_sent_once_with_dup_0_and_never_again(connect, client_id, topic):
    c = connect(client_id, properties=KEEP)
    c.subscribe(topic, qos=0)
    c.publish(topic, b"1")
    m = c.message()
    assert (m.qos, m.dup, m.packet_id) == (0, False, None)
    c.close()
    c = back(connect, client_id)
    assert heard(c, c) == []


@pytest.mark.parametrize("qos", [1, 2])
def test_mqtt_4_3_2_1_every_new_message_gets_an_unused_identifier(connect, topic, qos):
    c = connect()
    c.subscribe(topic, qos=qos)
    for i in range(10):
        c.publish(topic, str(i), qos=qos)
    held = without_acks(c, 10)
    assert len({m.packet_id for m in held}) == 10
    done = held.pop(0)
    if qos == 1:
        c.send_bytes(raw.ack(raw.PUBACK, done.packet_id))
    else:
        c.send_bytes(raw.ack(raw.PUBREC, done.packet_id))
        c.wait_for(raw.PUBREL)
        c.send_bytes(raw.ack(raw.PUBCOMP, done.packet_id))
    for i in range(5):
        c.publish(topic, b"more", qos=qos)
    held += without_acks(c, 5)
    assert len({m.packet_id for m in held}) == 14


def test_mqtt_4_3_2_2_qos_1_is_first_sent_with_dup_0(connect, topic):
    c = connect()
    c.subscribe(topic, qos=1)
    c.publish(topic, b"1", qos=1)
    m = c.message()
    assert (m.qos, m.dup, m.raw[0]) == (1, False, 0x32) and m.packet_id


def test_mqtt_4_3_2_3_qos_1_stays_unacknowledged_until_puback(connect, client_id, topic):
    c = connect(client_id, properties=KEEP)
    c.subscribe(topic, qos=1)
    for text in (b"acked", b"not acked"):
        c.publish(topic, text, qos=1)
    first, second = without_acks(c, 2)
    c.send_bytes(raw.ack(raw.PUBACK, first.packet_id))
    assert c.is_open()
    for _ in range(2):    # as often as the client comes back
        c.close()
        c = back(connect, client_id)
        m = c.message(acknowledge=False)
        assert (m.payload, m.packet_id, m.dup) == (b"not acked", second.packet_id, True)
        assert c.drain() == []


def test_mqtt_4_3_2_4_puback_means_the_message_is_ours(connect, client_id, topic):
    away = connect(client_id, properties=KEEP)
    away.subscribe(topic, qos=1)
    away.disconnect()
    pub = connect()
    pub.send_bytes(raw.publish(topic, b"ours", 1, 0x4242, 5))
    assert pub.expect(raw.PUBACK).packet_id == 0x4242
    pub.close()
    assert back(connect, client_id).message().payload == b"ours"


def test_mqtt_4_3_2_5_after_puback_the_identifier_means_a_new_message(connect, topic):
    sub, pub = connect(), connect()
    sub.subscribe(topic, qos=1)
    for text, dup in ((b"1", False), (b"2", True), (b"2", True)):
        pub.publish(topic, text, qos=1, packet_id=7, dup=dup)
    assert payloads(heard(sub, pub)) == [b"1", b"2", b"2"]


def test_mqtt_4_3_3_1_every_new_qos_2_message_gets_an_unused_identifier(connect, topic):
    c = connect()
    c.subscribe(topic, qos=2)
    for i in range(4):
        c.publish(topic, str(i), qos=2)
    held = without_acks(c, 4)
    c.send_bytes(raw.ack(raw.PUBREC, held[0].packet_id))
    assert c.expect(raw.PUBREL).packet_id == held[0].packet_id
    c.publish(topic, b"4", qos=2)    # PUBCOMP is still missing: the identifier is in use
    assert c.message(acknowledge=False).packet_id not in [m.packet_id for m in held]


def test_mqtt_4_3_3_2_qos_2_is_first_sent_with_dup_0(connect, topic):
    c = connect()
    c.subscribe(topic, qos=2)
    c.publish(topic, b"1", qos=2)
    m = c.message()
    assert (m.qos, m.dup, m.raw[0]) == (2, False, 0x34) and m.packet_id


def test_mqtt_4_3_3_3_qos_2_stays_unacknowledged_until_pubrec(connect, client_id, topic):
    c = connect(client_id, properties=KEEP)
    c.subscribe(topic, qos=2)
    c.publish(topic, b"1", qos=2)
    m = c.message(acknowledge=False)
    for _ in range(2):
        c.close()
        c = back(connect, client_id)
        again = c.message(acknowledge=False)
        assert (again.payload, again.packet_id, again.dup, again.qos) == (b"1", m.packet_id, True, 2)


@pytest.mark.parametrize("code,released", [(None, True), (0x00, True), (0x10, True), (0x80, False), (0x97, False)])
def test_mqtt_4_3_3_4_a_good_pubrec_is_answered_by_pubrel(connect, topic, code, released):
    c = connect()
    c.subscribe(topic, qos=2)
    c.publish(topic, b"1", qos=2)
    m = c.message(acknowledge=False)
    c.send_bytes(raw.ack(raw.PUBREC, m.packet_id, code))
    assert [(p.type, p.packet_id) for p in c.drain()] == ([(raw.PUBREL, m.packet_id)] if released else [])


def test_mqtt_4_3_3_5_pubrel_stays_unacknowledged_until_pubcomp(connect, client_id, topic):
    c = connect(client_id, properties=KEEP)
    c.subscribe(topic, qos=2)
    c.publish(topic, b"1", qos=2)
    m = c.message(acknowledge=False)
    c.send_bytes(raw.ack(raw.PUBREC, m.packet_id))
    c.expect(raw.PUBREL)
    for _ in range(2):
        c.close()
        c = back(connect, client_id)
        assert c.expect(raw.PUBREL).packet_id == m.packet_id
    c.send_bytes(raw.ack(raw.PUBCOMP, m.packet_id))
    assert c.is_open()
    c.close()
    assert back(connect, client_id).drain() == []


def test_mqtt_4_3_3_6_after_pubrel_the_publish_is_not_sent_again(connect, client_id, topic):
    c = connect(client_id, properties=KEEP)
    c.subscribe(topic, qos=2)
    c.publish(topic, b"1", qos=2)
    c.send_bytes(raw.ack(raw.PUBREC, c.message(acknowledge=False).packet_id))
    c.expect(raw.PUBREL)
    c.close()
    assert [p.type for p in back(connect, client_id).drain()] == [raw.PUBREL]


def test_mqtt_4_3_3_7_a_message_once_sent_does_not_expire(broker, connect, client_id, topic):
    c = connect(client_id, properties=KEEP)
    c.subscribe(topic, qos=2)
    c.publish(topic, b"1", qos=2, properties={"message_expiry_interval": 20})
    m = c.message(acknowledge=False)
    c.close()
    broker.advance_clock(21)
    c = back(connect, client_id)
    again = c.message()    # the whole exchange completes
    assert (again.packet_id, again.payload) == (m.packet_id, b"1")


def test_mqtt_4_3_3_8_pubrec_means_the_message_is_ours(connect, client_id, topic):
    sub, pub = connect(), connect(client_id, properties=KEEP)
    sub.subscribe(topic, qos=2)
    pub.send_bytes(raw.publish(topic, b"ours", 2, 0x4242, 5))
    assert pub.expect(raw.PUBREC).packet_id == 0x4242
    pub.close()
    pub = back(connect, client_id)
    pub.send_bytes(raw.ack(raw.PUBREL, 0x4242))
    assert pub.expect(raw.PUBCOMP).packet_id == 0x4242
    assert payloads(heard(sub, pub)) == [b"ours"]


def test_mqtt_4_3_3_9_after_a_refusing_pubrec_the_identifier_means_a_new_message(broker_with, connect, topic):
    b = broker_with("mqtt.max_inflight = 4\nmqtt.max_awaiting_rel = 4")
    sub, pub = connect(to=b), connect(to=b)
    sub.subscribe(topic, qos=2)
    assert pub.publish(topic, b"1", qos=2, packet_id=3, finish=False).code < 0x80
    assert pub.publish(topic, b"other", qos=2, packet_id=3, finish=False).code == 0x91    # in use, and not a repetition
    pub.send_bytes(raw.ack(raw.PUBREL, 3))
    assert pub.expect(raw.PUBCOMP).code == 0
    assert pub.publish(topic, b"2", qos=2, packet_id=3).code == 0
    assert payloads(heard(sub, pub)) == [b"1", b"2"]


def test_mqtt_4_3_3_10_a_repeated_publish_is_acknowledged_and_delivered_once(connect, topic):
    sub, pub = connect(), connect()
    sub.subscribe(topic, qos=2)
    assert pub.publish(topic, b"1", qos=2, packet_id=3, finish=False).code == 0
    for _ in range(3):
        p = pub.publish(topic, b"1", qos=2, packet_id=3, dup=True, finish=False)
        assert (p.type, p.packet_id, p.code) == (raw.PUBREC, 3, 0)
    pub.send_bytes(raw.ack(raw.PUBREL, 3))
    assert pub.expect(raw.PUBCOMP).code == 0
    assert payloads(heard(sub, pub)) == [b"1"]


def test_mqtt_4_3_3_10_a_publish_repeated_on_a_new_connection_is_delivered_once(connect, client_id, topic):
    sub, pub = connect(), connect(client_id, properties=KEEP)
    sub.subscribe(topic, qos=2)
    pub.publish(topic, b"1", qos=2, packet_id=3, finish=False)
    pub.close()
    pub = back(connect, client_id)
    assert pub.publish(topic, b"1", qos=2, packet_id=3, dup=True).code == 0
    assert payloads(heard(sub, pub)) == [b"1"]


def test_mqtt_4_3_3_11_pubrel_is_answered_by_pubcomp(connect, topic):
    c = connect()
    for packet_id in (1, 0x8000):
        c.publish(topic, qos=2, packet_id=packet_id, finish=False)
        c.send_bytes(raw.ack(raw.PUBREL, packet_id))
        p = c.expect(raw.PUBCOMP)
        assert (p.packet_id, p.code) == (packet_id, 0)


def test_mqtt_4_3_3_12_after_pubcomp_the_identifier_means_a_new_message(connect, topic):
    sub, pub = connect(), connect()
    sub.subscribe(topic, qos=2)
    for text in (b"1", b"2", b"2"):
        pub.publish(topic, text, qos=2, packet_id=3)
    assert payloads(heard(sub, pub)) == [b"1", b"2", b"2"]


def test_mqtt_4_3_3_13_an_expired_messages_exchange_is_continued(connect, topic):
    c = connect()
    c.publish(topic, b"1", qos=2, packet_id=3, finish=False, properties={"message_expiry_interval": 1})
    time.sleep(1.2)
    assert c.publish(topic, b"1", qos=2, packet_id=3, dup=True, finish=False,
                     properties={"message_expiry_interval": 1}).code < 0x80
    c.send_bytes(raw.ack(raw.PUBREL, 3))
    p = c.expect(raw.PUBCOMP)
    assert (p.packet_id, p.code) == (3, 0)


def test_mqtt_4_4_0_1_unacknowledged_packets_are_sent_again_in_order(connect, client_id, topic):
    c = connect(client_id, properties=KEEP)
    c.subscribe(topic, qos=2)
    for i in range(6):
        c.publish(topic, str(i), qos=1 + i % 2)
    sent = without_acks(c, 6)
    c.send_bytes(raw.ack(raw.PUBREC, sent[1].packet_id))
    c.expect(raw.PUBREL)
    c.close()
    packets = back(connect, client_id).drain()
    assert [(p.payload, p.packet_id, p.dup) for p in packets if p.type == raw.PUBLISH] == \
        [(m.payload, m.packet_id, True) for m in sent if m is not sent[1]]
    assert [p.packet_id for p in packets if p.type == raw.PUBREL] == [sent[1].packet_id]


def test_mqtt_4_4_0_1_nothing_is_sent_again_on_the_same_connection(connect, topic):
    c = connect()
    c.subscribe(topic, qos=2)
    c.publish(topic, b"1", qos=1)
    c.publish(topic, b"2", qos=2)
    without_acks(c, 2)
    time.sleep(0.5)
    assert c.drain() == []


@pytest.mark.parametrize("kind,qos", [(raw.PUBACK, 1), (raw.PUBREC, 2)], ids=["PUBACK", "PUBREC"])
def test_mqtt_4_4_0_2_a_refused_message_is_not_sent_again(connect, client_id, topic, kind, qos):
    c = connect(client_id, properties=KEEP)
    c.subscribe(topic, qos=2)
    c.publish(topic, b"1", qos=qos)
    c.send_bytes(raw.ack(kind, c.message(acknowledge=False).packet_id, 0x83))
    assert c.is_open()
    c.close()
    assert back(connect, client_id).drain() == []


def test_mqtt_4_5_0_1_a_message_goes_to_every_session_that_matches(connect, topic):
    pub = connect()
    here = [connect() for _ in range(3)]
    for c, topic_filter in zip(here, (topic, f"{topic}/#", "conformance/+")):
        c.subscribe(topic_filter, qos=1)
    away = connect(f"away{topic[-8:]}", properties=KEEP)
    away.subscribe(topic, qos=1)
    away.disconnect()
    stranger = connect()
    stranger.subscribe(f"{topic}/x", qos=1)
    pub.publish(topic, b"all", qos=1)
    for c in here:
        assert payloads([m for m in heard(c, pub) if m.topic == topic]) == [b"all"]
    assert heard(stranger, pub) == []
    assert back(connect, away.client_id).message().payload == b"all"


@pytest.mark.parametrize("qos", [0, 1, 2])
def test_mqtt_4_6_0_5_messages_of_a_publisher_keep_their_order(connect, topic, qos):
    c, pub = connect(), connect()
    c.subscribe(topic, qos=qos)
    count = 200 if qos == 0 else 100
    sent = [str(i).encode() for i in range(count)]
    if qos == 2:
        for text in sent:
            pub.publish(topic, text, qos=2)
    else:
        pub.send_bytes(*(raw.publish(topic, t, qos, i + 1 if qos else None, 5) for i, t in enumerate(sent)))
    assert [c.message().payload for _ in sent] == sent


def test_mqtt_4_6_0_6_order_holds_across_wildcards_and_a_reconnect(connect, client_id, topic):
    c = connect(client_id, properties={**KEEP, "receive_maximum": 5})
    c.subscribe(f"{topic}/#", qos=1)
    pub = connect()
    sent = [str(i).encode() for i in range(60)]
    for text in sent[:40]:
        pub.publish(f"{topic}/t", text, qos=1)
    got = payloads([c.message() for _ in range(10)])
    assert c.is_open()
    c.close()
    for text in sent[40:]:
        pub.publish(f"{topic}/t", text, qos=1)
    c = back(connect, client_id, properties={**KEEP, "receive_maximum": 5})
    first_seen = []
    while not first_seen or first_seen[-1] != sent[-1]:
        m = c.message()
        if m.payload not in got and m.payload not in first_seen:
            first_seen.append(m.payload)
    assert got + first_seen == sent
