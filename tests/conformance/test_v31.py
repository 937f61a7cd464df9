"""MQTT 3.1, which has no numbered statements: the protocol name MQIsdp, version 3, and what 3.1.1 changed."""
import pytest

import support.mqtt.mqtt_raw as raw
from steps import assert_closed_silently, heard, payloads

V = 3


def test_mqtt31_connects_with_its_own_name_and_version(dial, client_id):
    assert dial(V).connect(client_id).raw == b"\x20\x02\x00\x00"


@pytest.mark.parametrize("clean", [True, False])
def test_mqtt31_an_empty_client_id_is_return_code_2(dial, clean):
    c = dial(V)
    c.send_bytes(raw.connect("", V, clean=clean))
    assert c.expect(raw.CONNACK).raw == b"\x20\x02\x00\x02"
    assert c.expect_close() == []


@pytest.mark.parametrize("name,level", [("MQTT", 3), ("MQIsdp", 4), ("MQIsdp", 5)])
def test_mqtt31_name_and_version_belong_together(dial, client_id, name, level):
    c = dial(V)
    c.send_bytes(raw.connect(client_id, V, protocol_name=name, level=level))
    assert all(p.type == raw.CONNACK and p.code != 0 for p in c.expect_close())


@pytest.mark.parametrize("qos", [0, 1, 2])
def test_mqtt31_messages_pass_at_every_qos(connect, topic, qos):
    c = connect(version=V)
    assert c.subscribe(topic, qos=qos).codes == [qos]
    c.publish(topic, b"1", qos=qos)
    assert [(m.payload, m.qos) for m in heard(c, c)] == [(b"1", qos)]


def test_mqtt31_a_session_is_kept_without_clean_session(connect, client_id, topic):
    c = connect(client_id, V, clean=False)
    c.subscribe(topic, qos=1)
    c.disconnect()
    connect(version=V).publish(topic, b"1", qos=1)
    assert connect(client_id, V, clean=False).message().payload == b"1"
    connect(client_id, V)


def test_mqtt31_the_will_is_published(connect, topic):
    sub = connect(version=V)
    sub.subscribe(topic)
    connect(version=V, will=dict(topic=topic, payload=b"will")).close()
    assert sub.message().payload == b"will"


@pytest.mark.parametrize("publisher,subscriber", [(3, 5), (5, 3), (4, 5), (5, 4), (3, 4)])
def test_mqtt31_versions_exchange_messages(connect, topic, publisher, subscriber):
    pub, sub = connect(version=publisher), connect(version=subscriber)
    sub.subscribe(topic, qos=2)
    for qos in (0, 1, 2):
        how = {"properties": {"content_type": "x", "message_expiry_interval": 60}} if publisher == 5 else {}
        pub.publish(topic, str(qos), qos=qos, **how)
    assert payloads(heard(sub, pub)) == [b"0", b"1", b"2"]


def test_mqtt31_a_malformed_packet_closes_the_connection(connect):
    c = connect(version=V)
    c.send_bytes(b"\x36\x00")
    assert_closed_silently(c)
