"""MQTT 5.0 section 3.2: CONNACK and the limits it announces."""
import time

import pytest

import support.mqtt.mqtt_raw as raw
from steps import assert_dropped, assert_refused, heard, payloads

KEEP = {"session_expiry_interval": 60}
CONNECT_CODES = {0x00, *range(0x80, 0x8B), 0x8C, 0x90, 0x95, 0x97, 0x99, 0x9A, 0x9B, 0x9C, 0x9D, 0x9F}


def test_mqtt_3_2_0_1_connack_comes_before_queued_messages(connect, client_id, topic):
    c = connect(client_id, properties=KEEP)
    c.subscribe(topic, qos=1)
    c.disconnect()
    pub = connect()
    for i in range(5):
        pub.publish(topic, str(i), qos=1)
    back = connect(client_id, clean=False, properties=KEEP)    # expects CONNACK as the first packet
    assert [back.message().payload for _ in range(5)] == [b"0", b"1", b"2", b"3", b"4"]


def test_mqtt_3_2_0_2_there_is_one_connack_on_a_connection(connect, client_id):
    c = connect(client_id)
    c.send_bytes(raw.connect(client_id, 5))
    assert raw.CONNACK not in [p.type for p in c.expect_close()]


@pytest.mark.parametrize("again", [False, True], ids=["new session", "resumed session"])
def test_mqtt_3_2_2_1_reserved_acknowledge_flags_are_zero(connect, client_id, again):
    c = connect(client_id, clean=False, properties=KEEP)
    if again:
        c.disconnect()
        c = connect(client_id, clean=False, properties=KEEP)
    assert c.connack.ack_flags == (1 if again else 0)


def test_mqtt_3_2_2_2_clean_start_gives_session_present_0(connect, client_id):
    connect(client_id, properties=KEEP).disconnect()
    connack = connect(client_id, clean=True).connack
    assert (connack.session_present, connack.code) == (False, 0)


def test_mqtt_3_2_2_3_session_present_says_whether_there_was_a_session(connect, client_id):
    first = connect(client_id, clean=False, properties=KEEP)
    assert not first.connack.session_present
    first.disconnect()
    assert connect(client_id, clean=False, properties=KEEP).connack.session_present


def test_mqtt_3_2_2_6_a_refusal_has_session_present_0(connect, dial, client_id):
    connect(client_id, properties=KEEP).disconnect()
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, clean=False, will=dict(topic="a/#")))
    packets = c.expect_close()
    assert all(p.type == raw.CONNACK and p.code and p.ack_flags == 0 for p in packets)


def test_mqtt_3_2_2_7_a_refusal_closes_the_connection(dial, client_id):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, properties={"authentication_method": "no such method"}))
    assert_refused(c, 0x8C)


@pytest.mark.parametrize("packet", [
    raw.connect("codes", 5), raw.connect("codes", 5, flags=0x03), raw.connect("codes", 5, will=dict(topic="#")),
    raw.connect("codes", 5, properties={"receive_maximum": 0}),
    raw.connect("codes", 5, properties={"authentication_method": "x"}), raw.connect(b"\xff", 5),
])
def test_mqtt_3_2_2_8_the_reason_code_is_one_of_the_table(dial, packet):
    c = dial()
    c.send_bytes(packet)
    try:
        assert c.expect(raw.CONNACK).code in CONNECT_CODES
    except raw.Closed:
        pass    # a server may also refuse without a word


@pytest.fixture
def qos_1_only(broker_with):
    return broker_with("mqtt.max_qos_allowed = 1")


def test_mqtt_3_2_2_9_a_server_without_qos_2_says_so(qos_1_only, connect):
    assert connect(to=qos_1_only).connack.get("maximum_qos") == 1


def test_mqtt_3_2_2_9_maximum_qos_is_absent_when_all_are_supported(connect):
    assert connect().connack.get("maximum_qos") is None


def test_mqtt_3_2_2_10_a_server_without_qos_2_still_accepts_subscriptions_at_qos_2(qos_1_only, connect, topic):
    c = connect(to=qos_1_only)
    assert [c.subscribe(f"{topic}/{qos}", qos=qos).codes for qos in (0, 1, 2)] == [[0], [1], [1]]


def test_mqtt_3_2_2_11_a_publish_above_the_maximum_qos_ends_the_connection(qos_1_only, connect, topic):
    c = connect(to=qos_1_only)
    c.send_bytes(raw.publish(topic, b"", 2, 1, 5))
    assert_dropped(c, 0x9B)


def test_mqtt_3_2_2_12_a_will_above_the_maximum_qos_is_refused(qos_1_only, dial, topic):
    c = dial(to=qos_1_only)
    c.send_bytes(raw.connect("willful", 5, will=dict(topic=topic, qos=2)))
    assert_refused(c, 0x9B)


@pytest.fixture
def no_retain(broker_with):
    return broker_with("mqtt.retain_available = false")


def test_mqtt_3_2_2_13_a_retained_will_is_refused_where_retain_is_not_available(no_retain, dial, topic):
    c = dial(to=no_retain)
    c.send_bytes(raw.connect("willful", 5, will=dict(topic=topic, retain=True)))
    assert_refused(c, 0x9A)


def test_mqtt_3_2_2_14_a_retained_publish_ends_the_connection_where_retain_is_not_available(no_retain, connect, topic):
    c = connect(to=no_retain)
    assert c.connack.get("retain_available") == 0
    c.send_bytes(raw.publish(topic, b"", version=5, retain=True))
    assert_dropped(c, 0x9A)


def test_mqtt_3_2_2_15_a_packet_above_the_servers_maximum_ends_the_connection(broker_with, connect, topic):
    b = broker_with("mqtt.max_packet_size = 1KB")
    c = connect(to=b)
    assert c.connack.get("maximum_packet_size") == 1024
    c.publish(topic, b"x" * 900)
    assert c.is_open()
    c.send_bytes(raw.publish(topic, b"x" * 1100, version=5))
    assert_dropped(c, 0x95)


def test_mqtt_3_2_2_15_a_connect_above_the_servers_maximum_is_refused(broker_with, dial):
    c = dial(to=broker_with("mqtt.max_packet_size = 1KB"))
    c.send_bytes(raw.connect("big", 5, will=dict(topic="t", payload=b"x" * 2000)))
    assert_refused(c, 0x95)


def test_mqtt_3_2_2_16_an_assigned_client_id_is_new(dial, connect, client_id):
    connect(client_id)
    ids = {dial().connect("").get("assigned_client_identifier") for _ in range(10)}
    assert len(ids) == 10 and None not in ids and client_id not in ids


def test_mqtt_3_2_2_16_a_chosen_client_id_is_not_answered_by_an_assigned_one(connect, client_id):
    assert connect(client_id).connack.get("assigned_client_identifier") is None


def test_mqtt_3_2_2_17_an_alias_above_the_servers_maximum_ends_the_connection(broker_with, connect, topic):
    b = broker_with("mqtt.max_topic_alias = 5")
    c = connect(to=b)
    assert c.connack.get("topic_alias_maximum") == 5
    c.publish(topic, properties={"topic_alias": 5})
    assert c.is_open()
    c.send_bytes(raw.publish(topic, version=5, properties={"topic_alias": 6}))
    assert_dropped(c, 0x94)


def test_mqtt_3_2_2_18_a_server_without_aliases_takes_none(broker_with, connect, topic):
    c = connect(to=broker_with("mqtt.max_topic_alias = 0"))
    assert not c.connack.get("topic_alias_maximum", 0)
    c.send_bytes(raw.publish(topic, version=5, properties={"topic_alias": 1}))
    assert_dropped(c, 0x94)


@pytest.mark.parametrize("maximum", [8, 16, 24])
def test_mqtt_3_2_2_19_a_reason_string_never_makes_connack_too_large(dial, client_id, maximum):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, will=dict(topic="a/#"), properties={"maximum_packet_size": maximum}))
    for p in c.expect_close():
        assert len(p.raw) <= maximum, p


@pytest.mark.parametrize("maximum", [8, 16, 24])
def test_mqtt_3_2_2_20_a_user_property_never_makes_connack_too_large(dial, client_id, maximum):
    c = dial()
    c.send_bytes(raw.connect(client_id, 5, properties={"maximum_packet_size": maximum,
                                                       "authentication_method": "none of ours"}))
    for p in c.expect_close():
        assert len(p.raw) <= maximum and p.all("user_property") == [], p


def test_mqtt_3_2_2_21_the_server_keep_alive_replaces_the_clients(broker_with, connect):
    c = connect(to=broker_with("mqtt.server_keepalive = 1"), keepalive=600)
    assert c.connack.get("server_keep_alive") == 1
    assert_dropped(c, 0x8D)


def test_mqtt_3_2_2_22_without_server_keep_alive_the_clients_counts(connect):
    start = time.monotonic()
    short, endless = connect(keepalive=1), connect(keepalive=0)
    assert short.connack.get("server_keep_alive") is None
    assert_dropped(short, 0x8D)
    assert time.monotonic() - start >= 1.5
    assert endless.is_open()


def test_mqtt_3_2_2_3_a_resumed_session_keeps_its_subscriptions_and_messages(connect, client_id, topic):
    c = connect(client_id, properties=KEEP)
    c.subscribe(topic, qos=2, properties={"subscription_identifier": 9})
    c.disconnect()
    connect().publish(topic, b"1", qos=2)
    c = connect(client_id, clean=False, properties=KEEP)
    m = c.message()
    assert (m.payload, m.qos, m.get("subscription_identifier")) == (b"1", 2, 9)
    c.publish(topic, b"2")
    assert payloads(heard(c, c)) == [b"2"]
