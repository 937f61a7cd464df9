"""Access that an operator takes away is gone: bans, deleted authenticators and rules, stopped listeners."""
import json

import pytest

from support.mqtt.mqtt_raw import DISCONNECT, Client, publish
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.login import NOT_AUTHORIZED, chain, code
from support.servers.http_auth import HttpAuth

BANNED, ADMINISTRATIVE_ACTION = 0x8A, 0x98
DURABLE = {"clean": False, "properties": {"session_expiry_interval": 3600}}


@pytest.fixture(scope="module")
def node():
    with HttpAuth({"/auth": (200, {"result": "allow", "clientid_override": "renamed"})}) as server:
        renaming = chain({"mechanism": "password_based", "backend": "http", "url": server.url + "/auth"})
        with Broker(f'listeners.tcp.renaming {{ bind = "127.0.0.1:0", {renaming} }}') as b:
            yield b, Api(b).login()


@pytest.mark.parametrize(("kind", "who"), [("clientid", "d2"), ("username", "u2"), ("clientid_re", "^d[0-9]$"),
                                           ("username_re", "^u[0-9]$")])
def test_a_ban_disconnects_and_nothing_more_is_delivered(node, kind, who):
    b, api = node
    with Client(b.port()) as watcher, Client(b.port()) as device:
        watcher.connect("watcher")
        watcher.subscribe("t", 1)
        device.connect("d2", username="u2", will={"topic": "t", "payload": b"will", "qos": 1})
        assert api.post("/banned", {"as": kind, "who": who}).status == 200
        device.send_bytes(publish("t", "after the ban", version=5))
        assert [(p.type, p.code) for p in device.expect_close()] == [(DISCONNECT, ADMINISTRATIVE_ACTION)]
        assert code(b, "u2", client_id="d2") == BANNED
        b.barrier()
        watcher.publish("t", "marker", 1)
        assert watcher.message().payload == b"marker"
    assert api.delete("/banned").status == 204


@pytest.mark.parametrize(("kind", "who"), [("peerhost", "127.0.0.1"), ("peerhost_net", "127.0.0.0/8")])
def test_a_ban_of_an_address_disconnects(node, kind, who):
    b, api = node
    with Client(b.port()) as device:
        device.connect("by-address")
        assert api.post("/banned", {"as": kind, "who": who}).status == 200
        assert device.expect(DISCONNECT).code == ADMINISTRATIVE_ACTION
    assert api.delete("/banned").status == 204


@pytest.mark.parametrize("online", [True, False])
def test_a_ban_of_a_client_id_ends_its_session(node, online):
    b, api = node
    with Client(b.port()) as device:
        device.connect(f"kept-{online}", **DURABLE)
        if not online:
            device.disconnect()
        assert api.post("/banned", {"as": "clientid", "who": f"kept-{online}"}).status == 200
        assert api.delete("/banned").status == 204
    b.barrier()
    with Client(b.port()) as device:
        assert not device.connect(f"kept-{online}", **DURABLE).session_present


def test_a_ban_holds_for_the_client_id_that_the_login_gives(node):
    b, api = node
    assert code(b, "u", "p", "own", "tcp:renaming") == 0
    assert api.post("/banned", {"as": "clientid", "who": "renamed"}).status == 200
    assert code(b, "u", "p", "own", "tcp:renaming") == BANNED
    assert api.delete("/banned").status == 204


def test_users_and_rules_end_with_their_authenticator_or_source():
    chains = [("/authentication", {"mechanism": "password_based", "backend": "built_in_database"}),
              ("/authentication", {"mechanism": "scram", "backend": "built_in_database", "algorithm": "sha256"}),
              ("/listeners/tcp:default/authentication", {"mechanism": "password_based", "backend": "built_in_database"})]
    source, rules = {"type": "built_in_database"}, "/authorization/sources/built_in_database/rules/users"
    with Broker() as b:
        api = Api(b).login()
        users = b.folder / "users.json"
        users.write_text(json.dumps([{"user_id": "from-file", "password": "pw"}]))
        for path, settings in chains:
            one = f"{path}/{settings['mechanism']}:built_in_database"
            assert api.post(path, settings | {"bootstrap_file": str(users)}).status == 200
            assert api.post(one + "/users", {"user_id": "old", "password": "pw"}).status == 201
            for enable in (False, True):
                assert api.put(one, settings | {"enable": enable}).status == 204
            assert "old" in [u["user_id"] for u in api.get(one + "/users").json["data"]]
            assert api.delete(one).status == 204
            assert api.post(path, settings).status == 200
            assert api.get(one + "/users").json["data"] == []
        assert api.post("/authorization/sources", source).status == 204
        assert api.post(rules, [{"username": "old", "rules": [{"permission": "allow", "action": "all", "topic": "#"}]}]).status == 204
        assert api.delete("/authorization/sources/built_in_database").status == 204
        assert api.post("/authorization/sources", source).status == 204
        assert api.get(rules).json["data"] == []
        b.restart()
        assert code(b, "old", "pw") == code(b, "from-file", "pw") == NOT_AUTHORIZED


def test_a_stopped_listener_stays_stopped_after_a_restart():
    with Broker('listeners.tcp.x.bind = "127.0.0.1:0"') as b:
        assert Api(b).login().post("/listeners/tcp:x/stop").status == 200
        api = Api(b.restart()).login()
        assert api.get("/listeners/tcp:x").json["enable"] is False
        assert "tcp:x" not in (b.data_dir / "listeners").read_text()
        assert api.post("/listeners/tcp:x/start").status == 200
        assert api.get("/listeners/tcp:x").json["enable"] is True and code(b, listener="tcp:x") == 0
        assert api.post("/listeners/tcp:default/stop").status == 200    # the file has enable = true for this one
        assert "listener_state_not_stored listener=tcp:default" in b.log_text()


@pytest.mark.parametrize("strict", ["true", "false"])
def test_a_wildcard_in_a_rule_does_not_reach_topics_that_start_with_a_dollar(strict):
    rules = ('{allow, {user, "all"}, all, ["#", "+/y"]}. {deny, {user, "all"}, all, [{eq, "$SYS/#"}, "$x/y"]}. '
             '{deny, {user, "none"}, all, ["#"]}. {allow, all}.')
    with Broker(f"mqtt.exclusive_subscription = true\nauthorization {{ strict_filters = {strict}, "
                f"sources = [{{ type = file, rules = {json.dumps(rules)} }}] }}") as b, Client(b.port()) as everything:
        everything.connect("everything", username="all")
        assert [everything.subscribe(f).codes[0] for f in ("$SYS/#", "$x/y", "$share/g/a", "#")] == [NOT_AUTHORIZED] * 2 + [0] * 2
        assert everything.publish("$x/y", qos=1).code == NOT_AUTHORIZED
        with Client(b.port()) as nothing:
            nothing.connect("nothing", username="none", will={"topic": "$delayed/0/a"})
            assert [nothing.subscribe(f).codes[0] for f in ("$x/y", "$share/g/a", "$queue/a", "$exclusive/a")] == [0] + [NOT_AUTHORIZED] * 3
            assert nothing.publish("$delayed/0/a", qos=1).code == NOT_AUTHORIZED
        assert 'will_refused reason=not_authorized topic="$delayed/0/a"' in b.log_text()
