"""Access is judged when something takes effect: a publish that has waited, and a message whose subscription is gone."""
import json
import threading

import pytest

from support.mqtt.mqtt_raw import PUBACK, PUBLISH, PUBREL, ack, publish
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.ctl import ok
from support.nodes.login import NOT_AUTHORIZED, metrics
from support.nodes.plant_access import ALLOW, CONF, DENY, expect_only_marker, login, prepared, send, set_rules, subscribed, take
from support.servers.grpc_server import GrpcServer, exhook
from support.servers.http_auth import HttpAuth
from support.waiting import eventually

RATE = 'listeners.tcp.memory.messages_rate = "1/1h"\n'


def with_waiting(b, *topics):
    """An MQTT 3 client that has used up its rate, and has sent a message to each topic."""
    c = login(b, "writer", kind="memory", version=4)
    c.publish("other", "0", 1)
    c.send_bytes(*(publish(topic, str(n), 1, 10 + n) for n, topic in enumerate(topics, 1)))
    assert c.drain() == []
    return c


def asking(server):
    return f'''authorization.sources = [{{ type = file, path = acl.conf }},
        {{ type = http, url = "{server.url}/", request_timeout = 1m, body.topic = "${{topic}}", method = post }}]\n'''


def test_a_publish_that_waits_for_a_rate_is_checked_again_only_after_a_change():
    with prepared(Broker(CONF + RATE)) as b, subscribed(login(b, "plc", "root"), "plant/#", "open") as plc, \
            with_waiting(b, "plant/a", "open", "plant/a") as writer:
        checks = metrics(b)["client.authorize"]
        b.advance_clock(3601)
        assert take(plc, 1) == [1] and metrics(b)["client.authorize"] == checks
        set_rules(DENY, b)
        b.advance_clock(3601)
        assert take(plc, 1) == [2]
        assert [p.packet_id for p in writer.expect_close()] == [11, 12]
        b.advance_clock(3601)
        expect_only_marker(b, plc)


@pytest.mark.parametrize("result", ["allow", "deny"])
def test_a_server_is_asked_again_about_a_waiting_publish(result):
    with HttpAuth({"/": (204, None)}) as server, prepared(Broker(CONF + RATE + asking(server)), "") as b, \
            subscribed(login(b, "plc", "root"), "plant/#", "open") as plc, with_waiting(b, "plant/a") as writer:
        server.answers["/"] = (200, {"result": result})
        ok(b, "authz", "cache-clean", "all")
        b.advance_clock(3601)
        if result == "allow":
            assert writer.expect(PUBACK).packet_id == 11 and take(plc, 1) == [1]
        else:
            assert writer.expect_close() == []
        assert len(server.asked) == 3
        expect_only_marker(b, plc)


def test_an_answer_that_is_older_than_a_denial_lets_nothing_through():
    release = threading.Event()
    with HttpAuth({"/": lambda _: release.wait(30) and (204, None)}) as server:
        with prepared(Broker(CONF + asking(server).replace("file, path = acl.conf", "built_in_database"))) as b, login(b, "writer") as writer:
            writer.send_bytes(publish("plant/a", "1", 1, 1, 5))
            eventually(lambda: server.asked)
            denial = {"rules": [{"permission": "deny", "action": "all", "topic": "plant/#"}]}
            assert Api(b).login().put("/authorization/sources/built_in_database/rules/users/scada", denial).status == 204
            release.set()
            assert writer.expect(PUBACK).code == NOT_AUTHORIZED


def test_a_publish_that_loses_its_right_while_an_exhook_server_looks_at_it():
    with GrpcServer(["message.publish"]) as server, prepared(Broker(CONF + exhook(server.settings()))) as b, login(b, "writer") as writer:
        assert writer.publish("plant/a", "1", 1).code < 0x80
        checks = metrics(b)["client.authorize"]
        server.freeze()
        writer.send_bytes(publish("plant/a", "2", 1, 2, 5))
        eventually(lambda: metrics(b)["client.authorize"] > checks)
        ok(prepared(b, DENY), "conf", "reload")
        server.thaw()
        assert writer.expect(PUBACK).code == NOT_AUTHORIZED


def leave_orphans(b, kind, topic_filter, qos=1):
    """The client `c` leaves a filter and disconnects, with two messages in flight. Three more may be queued."""
    c = subscribed(login(b, "c", kind=kind, properties={"session_expiry_interval": 3600, "receive_maximum": 2}), topic_filter, qos=qos)
    send(b, "plant/a", range(5), qos)
    c.expect(PUBLISH), c.expect(PUBLISH)
    b.barrier()
    c.unsubscribe(topic_filter)
    c.disconnect()


@pytest.mark.parametrize("kind, topic_filter, qos, restarts", [
    ("memory", "plant/#", 1, False), ("memory", "$share/g/plant/#", 1, False), ("memory", "$share/g/plant/#", 2, False),
    ("durable", "$share/g/plant/#", 1, False), ("durable", "$share/g/plant/#", 2, False), ("durable", "$share/g/plant/#", 2, True)])
def test_the_next_owner_gets_no_denied_message_of_a_deleted_user(kind, topic_filter, qos, restarts):
    with prepared(Broker(CONF)) as b:
        leave_orphans(b, kind, topic_filter, qos)
        if restarts:
            b.restart()
        ok(b, "authn", "delete-user", "password_based:built_in_database", "scada")
        with login(b, "c", "vendor", kind) as c:
            assert c.connack.session_present
            b.barrier()
            assert [p for p in c.drain() if p.type != PUBREL] == []
            subscribed(c, "open")
            send(b, "open", [-1])
            assert int(c.wait_for(PUBLISH).payload) == -1


@pytest.mark.parametrize("kind", ["memory", "durable"])
def test_another_member_gets_what_a_former_one_may_no_longer_read(kind):
    with prepared(Broker(CONF)) as b, subscribed(login(b, "c", kind=kind), "$share/g/plant/#") as c:
        send(b, "plant/a", [0])
        c.expect(PUBLISH)
        with subscribed(login(b, "other", "spare", kind), "$share/g/plant/#") as other:
            c.unsubscribe("$share/g/plant/#")
            c.disconnect()
            set_rules(DENY, b)
            with login(b, "c", kind=kind) as again:
                assert take(other, 1) == [0] and again.drain() == []


def test_the_owner_gets_such_messages_until_they_are_denied():
    with prepared(Broker(CONF)) as b:
        leave_orphans(b, "memory", "plant/#")
        set_rules('{deny, all, all, ["other"]}. ' + ALLOW, b)
        with login(b, "c", kind="memory", properties={"session_expiry_interval": 3600, "receive_maximum": 2}) as c:
            sent = [c.expect(PUBLISH), c.expect(PUBLISH)]
            assert [int(p.payload) for p in sent] == [0, 1]
            set_rules(DENY, b)
            c.send_bytes(*(ack(PUBACK, p.packet_id) for p in sent))
            expect_only_marker(b, subscribed(c, "open"))
        assert metrics(b)["delivery.dropped.access_withdrawn"] == 3


def test_a_server_judges_such_messages_by_their_topics():
    def judge(request):
        return 200, {"result": "deny" if json.loads(request[3])["topic"] == "plant/secret" else "allow"}

    with HttpAuth({"/": judge}) as server, prepared(Broker(CONF + asking(server)), "") as b:
        with subscribed(login(b, "c", kind="memory", properties={"session_expiry_interval": 3600, "receive_maximum": 1}), "plant/#") as c:
            for n, topic in enumerate(["plant/secret", "plant/a", "plant/secret", "plant/b"]):
                send(b, topic, [n])
            b.barrier()
            c.expect(PUBLISH)
            c.unsubscribe("plant/#")
            c.disconnect()
        with login(b, "c", kind="memory") as c:
            assert take(c, 2) == [1, 3] and c.drain() == []
