"""The same scenarios with every client library over every transport."""

import pytest

from support.mqtt.clients import EVERY_WAY, KINDS, V5, V31, V311
from support.waiting import eventually
from support.nodes.api import Api

every_way = pytest.mark.parametrize(("kind", "transport"), EVERY_WAY, ids=[f"{k}-{t}" for k, t in EVERY_WAY])
every_version = pytest.mark.parametrize("version", (V31, V311, V5), ids=("v31", "v311", "v5"))


def assert_nothing_more(broker, sub, pub, topic):
    """The next message of `sub` is a marker that is published after all else has been handled."""
    broker.barrier()
    pub.publish(topic, "marker", qos=2)
    assert sub.message().payload == "marker"


@every_way
@every_version
@pytest.mark.tsan
def test_each_qos_arrives_once_and_in_order(broker, make, topic, kind, transport, version):
    sub = make(kind, broker, transport, version=version)
    assert sub.subscribe(topic, qos=2) == 2
    pub = make(kind, broker, transport, version=version)
    pub.publish(topic, "message 0", qos=0)
    # No acknowledgement orders it with what comes over another connection, as each message of mosquitto_pub does.
    got = sub.messages(1) if kind == "mosquitto" else []
    for qos in (1, 2):
        pub.publish(topic, f"message {qos}", qos=qos)
    got += sub.messages(3 - len(got))
    assert [(m.topic, m.payload, m.qos) for m in got] == [(topic, f"message {qos}", qos) for qos in (0, 1, 2)]
    assert_nothing_more(broker, sub, pub, topic)
    sub.disconnect()


@every_way
def test_qos_is_lowered_to_what_was_asked_for(broker, make, topic, kind, transport):
    sub = make(kind, broker, transport)
    assert sub.subscribe(topic, qos=1) == 1
    make(kind, broker, transport).publish(topic, "two becomes one", qos=2)
    assert sub.message().qos == 1


@every_way
def test_a_retained_message_waits_for_subscribers_until_it_is_deleted(broker, make, topic, kind, transport):
    pub = make(kind, broker, transport)
    pub.publish(topic, "last known", qos=1, retain=True)
    sub = make(kind, broker, transport)
    sub.subscribe(topic, qos=1)
    got = sub.message()
    assert (got.payload, got.retain, got.qos) == ("last known", True, 1)
    pub.publish(topic, "live", qos=1, retain=True)
    assert not sub.message().retain
    pub.publish(topic, "", qos=1, retain=True)
    late = make(kind, broker, transport)
    late.subscribe(topic, qos=1)
    assert_nothing_more(broker, late, pub, topic)


@every_way
def test_the_will_is_published_when_a_client_is_gone_without_goodbye(broker, make, topic, kind, transport):
    watcher = make(kind, broker, transport)
    watcher.subscribe(f"{topic}/will", qos=1)
    will = dict(topic=f"{topic}/will", payload="gone", qos=1)
    client = make(kind, broker, transport, will=will)
    client.subscribe(topic)
    client.drop()
    got = watcher.message()
    assert (got.payload, got.qos) == ("gone", 1)

    polite = make(kind, broker, transport, will=will, version=V311)
    polite.subscribe(topic)
    polite.disconnect()
    assert_nothing_more(broker, watcher, make(kind, broker, transport), f"{topic}/will")


@every_way
@pytest.mark.parametrize("version", (V311, V5), ids=("v311", "v5"))
@pytest.mark.tsan
def test_a_persistent_session_gets_what_it_missed(broker, make, topic, client_id, kind, transport, version):
    persistent = dict(version=version, client_id=client_id, clean=False, expiry=60)
    first = make(kind, broker, transport, **persistent)
    first.subscribe(topic, qos=2)
    assert first.session_present in (False, None)
    first.disconnect()

    pub = make(kind, broker, transport, version=version)
    for n in range(10):
        pub.publish(topic, str(n), qos=1 + n % 2)
    again = make(kind, broker, transport, **persistent)
    assert again.session_present in (True, None)
    if kind == "mosquitto":    # it connects when it subscribes
        again.subscribe(topic, qos=2)
    got = again.messages(10)    # some libraries hand QoS 2 over only at PUBREL, so each QoS has an order of its own
    for qos in (1, 2):
        assert [m.payload for m in got if m.qos == qos] == [str(n) for n in range(10) if 1 + n % 2 == qos]
    assert_nothing_more(broker, again, pub, topic)
    again.disconnect()
    make(kind, broker, transport, version=version, client_id=client_id).close()


@every_way
def test_a_shared_subscription_splits_the_messages(broker, make, topic, kind, transport):
    members = [make(kind, broker, transport) for _ in range(2)]
    for member in members:
        member.subscribe(f"$share/group/{topic}", qos=1)
    everything = make("paho-python", broker)
    everything.subscribe(topic, qos=1)
    pub = make("paho-python", broker)
    for n in range(40):
        pub.publish(topic, str(n), qos=1)
    assert len(everything.messages(40)) == 40
    assert eventually(lambda: sum(m.waiting() for m in members) == 40), [m.waiting() for m in members]
    shares = [{m.payload for m in member.messages(member.waiting())} for member in members]
    assert shares[0] | shares[1] == {str(n) for n in range(40)}
    assert not shares[0] & shares[1]
    assert all(shares), "one member got everything"


@every_way
@pytest.mark.tsan
def test_a_megabyte_passes_unchanged(broker, make, topic, kind, transport):
    payload = "".join(chr(33 + n % 90) for n in range(1_000_003))
    sub = make(kind, broker, transport)
    sub.subscribe(topic, qos=1)
    pub = make(kind, broker, transport)
    for qos in (0, 1):
        pub.publish(topic, payload, qos=qos)
        assert sub.message().payload == payload


@every_way
def test_user_properties_keep_their_order_and_expiry_counts_down(broker, make, topic, client_id, kind, transport):
    pairs = [("b", "1"), ("a", "2"), ("c", "3")]
    sub = make(kind, broker, transport, client_id=client_id, clean=False, expiry=60)
    sub.subscribe(topic, qos=1)
    pub = make(kind, broker, transport)
    pub.publish(topic, "now", qos=1, user_properties=pairs, expiry=100)
    got = sub.message()
    assert sorted(got.user_properties) == sorted(pairs)
    if kind != "mqtt.js":    # it hands them over as an object
        assert got.user_properties == pairs
    assert 50 <= got.expiry <= 100
    api = Api(broker).login()
    assert eventually(lambda: api.get(f"/clients/{client_id}").json["inflight_cnt"] == 0)    # Paho hands a message over before it
    sub.disconnect()                                                                         # acknowledges it, and returns from
    assert eventually(lambda: api.get(f"/clients/{client_id}").json.get("connected") is False)    # disconnect() before the broker knows

    pub.publish(topic, "short", qos=1, expiry=1)
    pub.publish(topic, "long", qos=1, expiry=100)
    broker.advance_clock(2.1)
    again = make(kind, broker, transport, client_id=client_id, clean=False, expiry=60)
    if kind == "mosquitto":
        again.subscribe(topic, qos=1)
    got = again.message()
    assert got.payload == "long"
    assert 50 <= got.expiry <= 98
    assert_nothing_more(broker, again, pub, topic)


@pytest.mark.parametrize(("kind", "transport"), [w for w in EVERY_WAY if w[0] != "mosquitto"],
                         ids=[f"{k}-{t}" for k, t in EVERY_WAY if k != "mosquitto"])
@pytest.mark.parametrize("version", (V311, V5), ids=("v311", "v5"))
def test_a_second_client_of_the_same_name_takes_the_session_over(broker, make, topic, client_id, kind, transport,
                                                                 version):
    how = dict(version=version, client_id=client_id, clean=False, expiry=60)
    first = make(kind, broker, transport, **how)
    first.subscribe(topic, qos=1)
    # The second is another library on another transport, so that it lands on any worker.
    other = "paho-c" if kind == "paho-python" else "paho-python"
    second = make("paho-c" if kind == "mqtt.js" else other, broker, "tcp", **how)
    code = first.ended()
    if version == V5 and kind != "paho-python":    # Paho Python 1.6 reports its own code, not the DISCONNECT's
        assert code == 0x8E
    first.close()
    assert second.session_present in (True, None)
    make("paho-python", broker).publish(topic, "to the second", qos=1)
    assert second.message().payload == "to the second"


@pytest.mark.parametrize("publisher", [k for k in KINDS])
@pytest.mark.parametrize("subscriber", [k for k in KINDS])
def test_libraries_understand_each_other(broker, make, topic, publisher, subscriber):
    sub = make(subscriber, broker, "ssl")
    sub.subscribe(f"{topic}/#", qos=2)
    make(publisher, broker, "tcp").publish(f"{topic}/ä/☂", "zwölf Boxkämpfer", qos=2, user_properties=[("k", "ü")])
    got = sub.message()
    assert (got.topic, got.payload, got.user_properties) == (f"{topic}/ä/☂", "zwölf Boxkämpfer", [("k", "ü")])
