"""An expired login, and a source that cannot answer now, are no denial."""
import time

import pytest

from support.mqtt.mqtt_raw import DISCONNECT, PUBACK, Closed, publish, subscribe
from support.nodes.broker import TIMER_SECONDS, Broker
from support.nodes.login import metrics
from support.nodes.plant_access import CONF, alarms, login, prepared, send, subscribed, take
from support.servers.http_auth import HttpAuth


def authorized_by(server):
    return prepared(Broker(CONF + f'authorization.sources = [{{ type = http, url = "{server.url}/", request_timeout = 1m }}]'))


def authenticated_by(server):
    return prepared(Broker(CONF + f'authentication = [{{ mechanism = password_based, backend = http, url = "{server.url}/" }}]'))


@pytest.mark.parametrize("status", [408, 429])
def test_nothing_is_acknowledged_or_cached(status):
    with HttpAuth({"/": (204, None)}) as server, authorized_by(server) as b:
        subscribed(login(b, "reader"), "plant/#").disconnect()
        send(b, "plant/a", [0])
        server.answers["/"] = (status, None)
        with login(b, "old", version=4) as old, login(b, "new") as new, login(b, "reader") as reader:
            old.send_bytes(publish("plant/a", "1", 1, packet_id=1, version=4))
            assert old.expect_close() == []
            assert new.publish("plant/a", "2", 1).code >= 0x80
            assert take(reader, 1) == [0]
            server.answers["/"] = (204, None)
            assert new.publish("plant/a", "3", 1).code == 0 and take(reader, 1) == [3]


def test_a_login_is_told_to_come_again():
    with HttpAuth({"/": (429, None)}) as server, authenticated_by(server) as b:
        login(b, "c", code=0x88).close()


@pytest.mark.parametrize("status, is_down", [(429, False), (503, True)])
def test_one_locked_account_does_not_report_the_server_as_down(status, is_down):
    with HttpAuth({"/": (status, None)}) as server, authenticated_by(server) as b:
        for _ in range(4):
            login(b, "c", code=0x88).close()
        b.advance_clock(2)
        assert any(name.startswith("backend/") for name in alarms(b)) == is_down


@pytest.mark.parametrize("version", [4, 5])
def test_a_subscribe_during_an_outage_closes_the_connection(version):
    with HttpAuth({"/": (204, None)}) as server, authorized_by(server) as b:
        for has_subscription in (False, True):
            with login(b, "c", version=version) as c:
                server.answers["/"] = (503, None)
                c.send_bytes(subscribe(1, [("plant/a", 1), ("plant/b", 1)], version=version))
                assert [(p.type, p.code) for p in c.expect_close()] == ([(DISCONNECT, 0x89)] if version == 5 else [])
            server.answers["/"] = (204, None)
            with subscribed(login(b, "c", version=version), "open") as c:
                assert c.connack.session_present == has_subscription
                server.answers["/"] = (403, None)
                assert c.subscribe("plant/c", 1).codes[0] >= 0x80 and c.is_open()
            server.answers["/"] = (204, None)


def test_no_message_is_acknowledged_and_dropped_when_a_login_expires():
    def grant(_):
        expiries.append(int(time.time()) + 30)
        return 200, {"result": "allow", "expire_at": expiries[0], "acl": [{"permission": "allow", "action": "all", "topic": "#"}]}

    expiries = []
    with HttpAuth({"/": grant}) as server, authenticated_by(server) as b, login(b, "c", kind="clean", version=4) as c:
        b.advance_clock(max(0, expiries[0] - time.time() - (3 if b.has_test_controls else 3 + TIMER_SECONDS)))
        acknowledged = 0
        with pytest.raises(Closed):
            for _ in range(3000):
                acknowledged += c.publish("plant/a", "x", 1).type == PUBACK
                time.sleep(0.01)    # the publisher's rate
        assert metrics(b).get("messages.publish", 0) == acknowledged
