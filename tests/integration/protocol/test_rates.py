"""What a client, a zone or a listener may send and be sent; what a full queue drops."""
import json
import re
import time
from contextlib import ExitStack, suppress

import pytest

from support.waiting import eventually
from support.nodes.api import Api
from support.nodes.featured import becomes, client, messages, silent, started, sys_value
from support.nodes.login import metrics
from support.mqtt.mqtt_raw import PINGRESP, PUBACK, Client, Closed, connect, publish
from support.servers.http_auth import HttpAuth


# --- rates and quotas ---------------------------------------------------------------


def test_messages_over_the_rate_are_refused():
    with started('listeners.tcp.default.messages_rate = "3/1h"') as b, client(b) as c:
        assert [c.publish("a", b"x", qos=q).code for q in (1, 2, 1, 1, 2)] == [0x10, 0x10, 0x10, 0x97, 0x97]
        assert c.is_open()
        assert sys_value(b, "metrics/messages/dropped/quota_exceeded") == 2
        assert sys_value(b, "metrics/packets/publish/quota_exceeded") == 2


def test_bytes_over_the_rate_are_refused():
    with started('listeners.tcp.default.bytes_rate = "1KB/1h"') as b, client(b) as c:
        assert c.publish("a", bytes(900), qos=1).code == 0x10
        assert c.publish("a", bytes(900), qos=1).code == 0x97


def test_what_one_rate_refuses_the_other_does_not_charge():
    zone = """zones.z.mqtt.limiter { messages_rate = "3/1h", bytes_rate = "1KB/1h" }
              listeners.tcp.z { bind = "127.0.0.1:0", zone = z }"""
    own = """listeners.tcp.z { bind = "127.0.0.1:0", messages_rate = "3/1h", bytes_rate = "1KB/1h" }"""
    both = """zones.z.mqtt.limiter.bytes_rate = "1KB/1h"
              listeners.tcp.z { bind = "127.0.0.1:0", zone = z, messages_rate = "3/1h" }"""
    for conf in (zone, own, both):
        with started(conf) as b, client(b, listener="tcp:z") as c:
            assert c.publish("a", bytes(900), qos=1).code == 0x10
            assert [c.publish("a", bytes(900), qos=1).code for _ in range(5)] == [0x97] * 5, conf
            assert [c.publish("a", b"", qos=1).code for _ in range(3)] == [0x10, 0x10, 0x97], conf


def test_a_rate_is_for_each_client():
    with started('listeners.tcp.default.messages_rate = "1/1h"') as b, client(b) as c, client(b) as d:
        assert [c.publish("a", b"x", qos=1).code, c.publish("a", b"x", qos=1).code] == [0x10, 0x97]
        assert d.publish("a", b"x", qos=1).code == 0x10


def test_as_in_5_8_the_client_waits_instead():
    with started('compat = "5.8"\nlisteners.tcp.default.messages_rate = "10/1s"') as b, client(b) as c:
        began = time.monotonic()
        assert {c.publish("a", b"x", qos=1).code for _ in range(25)} == {0x10}
        assert time.monotonic() - began > 1.0


RATES = {"client": 'listeners.tcp.default.messages_rate = "20/s"', "bytes": 'listeners.tcp.default.bytes_rate = "140B/s"',
         "zone": 'mqtt.limiter.messages_rate = "20/s"', "tenant": 'quotas.q { by = listener, messages_rate = "20/s" }'}


@pytest.mark.parametrize("rate, qos", [("client", 1), ("bytes", 2), ("zone", 1), ("zone", 2), ("tenant", 1)])
def test_mqtt_3_waits_for_a_rate_and_loses_nothing(rate, qos):
    with started(RATES[rate]) as b, client(b) as sub, client(b, "plc", 4) as plc:
        sub.subscribe("a")
        began = time.monotonic()
        plc.send_bytes(*(publish("a", b"%02d" % n, qos, n) for n in range(1, 46)))
        assert [plc.recv_packet().packet_id for _ in range(45)] == list(range(1, 46))
        assert time.monotonic() - began > 1.0
        assert [int(m.payload) for m in messages(sub, 45)] == list(range(1, 46))
        assert sys_value(b, "metrics/messages/dropped/quota_exceeded") == 0


LIMITS = {'listeners.tcp.default.messages_rate = "2/1m"': "limit=messages_rate listener=tcp:default",
          'listeners.tcp.default.bytes_rate = "20B/1m"': "limit=bytes_rate listener=tcp:default",
          'mqtt.limiter.messages_rate = "2/1m"': "limit=mqtt.limiter", 'quotas.q { by = listener, messages_rate = "2/1m" }': "limit=quotas.q"}


def waiting(b):
    return int(re.search(r"^emqx_publishes_waiting\S* (\d+)", Api(b).login().get("/prometheus/stats").text, re.M)[1])


@pytest.mark.parametrize("conf", LIMITS)
def test_a_publisher_that_waits_is_still_read_and_keeps_its_order(conf):
    with started(conf) as b, client(b, keepalive=0) as press, client(b, "plc", 4, keepalive=0) as plc:
        press.subscribe("#")
        for topic in "one", "two":
            plc.publish(topic, b"x", 1)
        plc.send_bytes(publish("start", b"", 1, 7), publish("start", b"", 1, 7, dup=True))
        assert plc.drain() == [] and waiting(b) == 1
        diagnosis = json.loads(b._ask_locally(b"GET /api/v5/diagnosis?clientid=plc")[1])
        assert LIMITS[conf] in json.dumps(diagnosis) and "outcome=waits" in json.dumps(diagnosis)
        plc.send_bytes(publish("z", b"", 1, 8))    # small enough for the rate of bytes
        assert plc.drain() == [] and waiting(b) == 2
        b.advance_clock(61)
        assert [plc.expect(PUBACK).packet_id for _ in range(2)] == [7, 8]
        assert [m.topic for m in messages(press, 4)] == ["one", "two", "start", "z"]
        silent(press)
        assert waiting(b) == 0


@pytest.mark.parametrize("rate", ("zone", "tenant"))
def test_a_later_message_does_not_take_the_token_of_one_that_waits(rate):
    with started(RATES[rate]) as b, client(b) as press, client(b, "plc", 4) as plc:
        press.subscribe("#")
        for n in range(1, 41):
            plc.send_bytes(publish(f"cmd/{n}", b"", 1, n))
            if n > 20:
                b.advance_clock(0.03)
        assert [m.topic for m in messages(press, 40)] == [f"cmd/{n}" for n in range(1, 41)]


@pytest.mark.parametrize("rate, workers", [("zone", 1), ("zone", 2), ("tenant", 2)])
def test_waiting_publishers_take_turns_at_a_shared_rate(rate, workers):
    with started(f"{RATES[rate]}\nnode.workers = {workers}") as b, client(b) as sub, ExitStack() as stack:
        sub.subscribe("#")
        flood, *quiet = (stack.enter_context(client(b, f"plc{n}", 4)) for n in range(4))
        flood.send_bytes(*(publish("flood", b"", 1, n) for n in range(1, 601)))
        messages(sub, 21)
        for plc in quiet:
            plc.send_bytes(*(publish("quiet", b"", 1, n) for n in range(1, 6)))
        topics = []
        while topics.count("quiet") < 15:
            topics.append(sub.message(timeout=30).topic)
            assert topics.count("flood") < 150


def test_a_disconnect_behind_waiting_messages_prevents_the_will():
    with started('listeners.tcp.default.messages_rate = "1/1h"') as b, client(b) as watcher:
        watcher.subscribe("will")
        with client(b, "plc", 4, will={"topic": "will", "payload": b"gone"}) as plc:
            plc.send_bytes(*(publish("a", b"x", 1, n) for n in range(1, 6)))
            plc.disconnect()
        becomes(b, "metrics/messages/dropped/quota_exceeded", 4)
        silent(watcher)
        assert waiting(b) == 0


def test_a_message_of_another_topic_waits_behind_a_waiting_one_and_its_resend_arrives_once():
    with started("delayed.max_delayed_messages = 1") as b, client(b, keepalive=0) as press, client(b, "plc", 4, keepalive=0) as plc:
        press.subscribe("start")
        plc.publish("$delayed/999/a", b"", 1)
        plc.send_bytes(publish("$delayed/999/a", b"", 1, 7), publish("start", b"", 1, 8), publish("start", b"", 1, 8, dup=True))
        assert plc.drain() == []
        silent(press)
        b.advance_clock(1000)
        assert [m.topic for m in messages(press, 1)] == ["start"] and [plc.recv_packet().packet_id for _ in range(2)] == [7, 8]
        silent(press)


@pytest.mark.parametrize("says_goodbye", (True, False))
def test_as_in_5_8_qos_0_waits_and_outlasts_its_connection(says_goodbye):
    with started('compat = "5.8"\nlisteners.tcp.default.messages_rate = "5/100ms"') as b, client(b) as sub:
        sub.subscribe("a")
        with client(b) as pub:
            pub.send_bytes(*(publish("" if n else "a", b"%d" % n, 0, version=5, properties={"topic_alias": 1}) for n in range(20)))
            if says_goodbye:
                pub.disconnect()
        assert [int(m.payload) for m in messages(sub, 20)] == list(range(20))


def test_waiting_publishers_give_way_before_others_are_refused():
    with started('memory_guard.limit = 128MB\nmqtt.limiter.messages_rate = "1/1h"') as b, ExitStack() as stack:
        for n in range(160):
            plc = stack.enter_context(client(b, f"plc{n}", 4))
            with suppress(OSError, Closed):
                plc.send_bytes(publish("a", bytes(1_000_000), 1, 1))
        eventually(lambda: metrics(b)["connections.shed"] > 0)
        with client(b, "consumer") as consumer:
            assert consumer.is_open()


def test_mqtt_3_waits_for_its_rate_although_a_server_authorizes_each_message():
    with HttpAuth({"/acl": (200, {"result": "allow"})}) as server:
        acl = f'authorization {{ cache.enable = false, sources = [{{ type = http, method = post, url = "{server.url}/acl" }}] }}\n'
        with started(acl + 'listeners.tcp.default.messages_rate = "4/s"') as b, client(b, "plc", 4) as plc:
            began = time.monotonic()
            for _ in range(10):
                plc.publish("a", b"x", 1)
            assert time.monotonic() - began > 1.0


def test_new_connections_of_mqtt_3_do_not_get_past_a_zones_limit():
    with started('mqtt.limiter.messages_rate = "1/1h"') as b, client(b, "first", 4) as first, client(b, "second", 4) as second:
        first.publish("a", b"x", 1)
        second.send_bytes(publish("a", b"x", 1, 1), publish("a", b"dropped", 0))
        assert second.drain() == []
        assert sys_value(b, "metrics/messages/dropped/quota_exceeded") == 1


def test_a_zones_limit_is_shared_by_its_clients():
    conf = """zones.z.mqtt.limiter.messages_rate = "4/1h"
              listeners.tcp.z { bind = "127.0.0.1:0", zone = z }"""
    with started(conf) as b, client(b, listener="tcp:z") as c, client(b, listener="tcp:z") as d, client(b) as free:
        codes = [x.publish("a", b"x", qos=1).code for x in (c, d, c, d, c, d)]
        assert codes == [0x10] * 4 + [0x97] * 2
        assert free.publish("a", b"x", qos=1).code == 0x10


def test_subscribes_over_the_rate_are_refused():
    with started('listeners.tcp.default.subscribes_rate = "2/1h"') as b, client(b) as c:
        assert [c.subscribe(f"t/{n}").codes[0] for n in range(3)] == [0, 0, 0x97]


@pytest.mark.parametrize("rate", ('delivery_messages_rate = "10/1s"', 'delivery_bytes_rate = "20B/1s"'))
def test_delivery_rate_of_a_client_slows_and_loses_nothing(rate):
    with started(f"listeners.tcp.default.{rate}") as b, client(b) as sub, client(b) as pub:
        sub.subscribe("a", qos=1)
        began = time.monotonic()
        for n in range(25):
            pub.publish("a", b"%d" % n, qos=1)
        assert [m.payload for m in messages(sub, 25)] == [b"%d" % n for n in range(25)]
        assert time.monotonic() - began > 1.0


def test_max_connections_closes_the_next_and_takes_one_when_another_goes():
    with started("listeners.tcp.l { bind = \"127.0.0.1:0\", max_connections = 2 }") as b:
        with client(b, "1", listener="tcp:l"):
            with client(b, "2", listener="tcp:l"):
                with Client(b.port("tcp:l")) as c:
                    c.send_bytes(connect("3", 5))
                    assert c.expect_close() == []

            def gets_in():
                with Client(b.port("tcp:l")) as again:
                    try:
                        return again.connect("3").code == 0
                    except Closed:
                        return False

            assert eventually(gets_in)
        assert sys_value(b, "metrics/connections/refused/max_connections") >= 1


def test_max_conn_rate_lets_connections_wait():
    with started('listeners.tcp.l { bind = "127.0.0.1:0", max_conn_rate = "5/1s" }') as b:
        began = time.monotonic()
        for n in range(15):
            with Client(b.port("tcp:l"), timeout=30) as c:
                assert c.connect(f"c{n}").code == 0
        assert time.monotonic() - began > 1.0


def test_max_subscriptions():
    with started("mqtt.max_subscriptions = 2") as b, client(b) as c:
        assert [c.subscribe(f).codes[0] for f in ("a", "b", "c", "a")] == [0, 0, 0x97, 0]


# --- the queue of a session ------------------------------------------------------------------


def assert_queue_keeps(b, kept, published):
    """Publishes (topic, payload, qos) while the client is away; when it is back it gets these payloads."""
    stay = {"session_expiry_interval": 100}
    with client(b, "absent", properties=stay) as sub:
        sub.subscribe("#", qos=1)
        sub.disconnect()
    with client(b, "pub") as pub:
        for topic, payload, qos in published:
            pub.publish(topic, payload, qos=qos)
            if qos == 0:
                assert pub.is_open()
    with client(b, "absent", clean=False, properties=stay) as sub:
        assert [m.payload for m in messages(sub, len(kept))] == kept
        silent(sub)


def test_a_full_queue_drops_its_oldest():
    with started("durable_sessions.max_queue_len = 3") as b:
        assert_queue_keeps(b, [b"2", b"3", b"4"], [("a", b"%d" % n, 1) for n in range(5)])
        assert sys_value(b, "metrics/delivery/dropped/queue_full") == 2
        assert sys_value(b, "metrics/delivery/dropped") == 2


def test_a_full_queue_drops_its_oldest_qos_0_first():
    wanted = [("a", b"1", 1), ("a", b"zero", 0), ("a", b"2", 1), ("a", b"3", 1)]
    with started("mqtt.max_mqueue_len = 3\ndurable_sessions.enable = false") as b:    # the log has no QoS 0
        assert_queue_keeps(b, [b"1", b"2", b"3"], wanted)


def test_qos_0_is_not_queued_if_it_should_not_be():
    with started("mqtt.mqueue_store_qos0 = false") as b:
        assert_queue_keeps(b, [b"one"], [("a", b"zero", 0), ("a", b"one", 1)])
        assert sys_value(b, "metrics/delivery/dropped/qos0_msg") == 1


def test_higher_priorities_leave_first():
    wanted = [("low", b"l1", 1), ("high", b"h1", 1), ("other", b"o1", 1), ("high", b"h2", 1), ("low", b"l2", 1)]
    with started("mqtt.mqueue_priorities { high = 10, low = 2 }") as b:
        assert_queue_keeps(b, [b"h1", b"h2", b"l1", b"l2", b"o1"], wanted)


def test_the_default_priority_may_be_the_highest():
    wanted = [("low", b"l", 1), ("other", b"o", 1)]
    with started("mqtt.mqueue_priorities { low = 2 }\nmqtt.mqueue_default_priority = highest") as b:
        assert_queue_keeps(b, [b"o", b"l"], wanted)


def test_what_expired_in_the_queue_is_dropped_and_counted():
    stay = {"session_expiry_interval": 100}
    with started() as b, client(b, "pub") as pub:
        with client(b, "s", properties=stay) as sub:
            sub.subscribe("a", qos=1)
            sub.disconnect()
        pub.publish("a", b"x", qos=1, properties={"message_expiry_interval": 1})
        b.advance_clock(1.2)
        with client(b, "s", clean=False, properties=stay) as sub:
            silent(sub)
        assert sys_value(b, "metrics/delivery/dropped/expired") == 1


def test_no_local_is_counted():
    with started() as b, client(b) as c:
        c.subscribe("a", no_local=True)
        c.publish("a", b"x", qos=1)
        silent(c)
        assert sys_value(b, "metrics/delivery/dropped/no_local") == 1


def test_what_is_too_large_for_a_client_is_counted():
    with started() as b, client(b) as pub, client(b, properties={"maximum_packet_size": 100}) as sub:
        sub.subscribe("a")
        pub.publish("a", bytes(200), qos=1)
        silent(sub)
        assert sys_value(b, "metrics/delivery/dropped/too_large") == 1


def test_mqtt_3_gets_ping_responses_while_it_pays_for_a_large_message():
    with started('listeners.tcp.default.bytes_rate = "1KB/s"') as b, Client(b.port(), 4) as camera:
        camera.connect("camera", keepalive=4)
        camera.publish("picture", bytes(500_000), 1)
        camera.send_bytes(publish("picture", bytes(500_000), 1, 2))
        assert [camera.recv_packet().type for _ in range(2)] == [PINGRESP, PINGRESP]
