"""Another user takes a persistent session only if it may read its subscriptions."""
import json
import threading

import pytest

from support.mqtt.mqtt_raw import PUBACK, Client, connect, publish
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.cluster import Cluster, Node
from support.nodes.ctl import ok
from support.nodes.login import NOT_AUTHORIZED, metrics
from support.nodes.plant_access import ALLOW, CONF, DENY, expect_only_marker, login, prepared, send, set_rules, subscribed, take
from support.servers.http_auth import HttpAuth
from support.waiting import eventually


def refuse_vendor_and_admit_spare(home, other, kind):
    def refuse():
        for clean in (False, True):
            login(other, "c", "vendor", kind, code=NOT_AUTHORIZED, clean=clean).close()
        login(other, "c", "vendor", kind, version=4, code=5, clean=True).close()

    with subscribed(login(home, "c", kind=kind), "open", "plant/#") as c:
        refuse()
        send(home, "plant/a", range(5))
        take(c, 5, False)
        c.disconnect()
    home.barrier()
    refuse()
    with login(other, "c", "spare", kind) as renamed:
        assert take(renamed, 5) == list(range(5))
        renamed.unsubscribe("plant/#")
        with login(home, "c", "vendor", kind) as vendor:
            assert vendor.connack.session_present


@pytest.mark.parametrize("kind", ["durable", "memory"])
def test_on_one_node(kind):
    with prepared(Broker(CONF)) as b:
        refuse_vendor_and_admit_spare(b, b, kind)


@pytest.mark.slow
def test_on_another_node():
    with Cluster(3, CONF, make=lambda _, text: prepared(Node(text))) as (one, two, _):
        refuse_vendor_and_admit_spare(one, two, "durable")


@pytest.mark.parametrize("conf, kind", [("", "clean"), ("mqtt.session_owner = any", "durable")])
def test_sessions_that_anybody_may_take(conf, kind):
    with prepared(Broker(CONF + conf)) as b, subscribed(login(b, "c", kind=kind), "plant/#") as c, login(b, "c", "vendor", kind):
        assert c.expect_close()[-1].code == 0x8E


@pytest.mark.parametrize("kind", ["durable", "memory"])
def test_a_server_that_fails_denies_or_outlasts_the_client(kind):
    released = threading.Event()
    with HttpAuth({"/acl": (204, None)}) as server, \
            prepared(Broker(CONF + f'authorization.sources = [{{ type = http, url = "{server.url}/acl", request_timeout = 1m }}]')) as b:
        subscribed(login(b, "c", kind=kind), "plant/#").disconnect()
        send(b, "plant/a", [1])
        for answer, code in ((503, None), 0x88), ((200, {"result": "deny"}), NOT_AUTHORIZED):
            server.answers["/acl"] = answer
            login(b, "c", "vendor", kind, code=code, clean=True).close()
        server.answers["/acl"], asked = lambda _: (released.wait(60) and 200, {"result": "deny"}), len(server.asked)
        with Client(b.port()) as impatient:
            impatient.send_bytes(connect("c", username="vendor", password="pw"))
            eventually(lambda: len(server.asked) > asked)
        b.barrier()
        released.set()
        server.answers["/acl"] = (204, None)
        with login(b, "c", "spare", kind) as c:
            assert take(c, 1) == [1]


def test_a_session_in_the_memory_of_another_node():
    def refuse():
        for kind, clean in ("memory", False), ("memory", True), ("durable", False), ("clean", True):
            login(other, "c", "vendor", kind, code=NOT_AUTHORIZED, clean=clean).close()

    with Cluster(3, CONF + "cluster.link.feature_level = 14", make=lambda _, text: prepared(Node(text))) as (home, other, _):
        with subscribed(login(home, "c", kind="memory"), "open", "plant/#") as c:
            refuse()
            c.disconnect()
        send(home, "plant/a", [0])
        refuse()
        with login(home, "c", kind="memory") as c:
            assert take(c, 1) == [0]
            home.barrier()
            with login(other, "c", "spare", "memory"):
                assert c.expect_close()[-1].code == 0x8E
        with subscribed(login(home, "brief", kind="clean"), "plant/#"):
            login(other, "brief", "vendor", "memory").close()


@pytest.mark.slow
def test_an_unused_zone_makes_no_login_wait_for_another_node():
    """The failure detector is slower than the client's timeout, and the replicant has no vote."""
    def make(number, text):
        return prepared(Node(text + ("node.role = replicant" if number else "")))

    with Cluster(2, CONF.replace(", zone = memory", "") + "cluster.bootstrap_expect = auto\n", make=make, timeout_scale=30) as (core, replicant):
        login(core, "first", kind="clean").close()
        replicant.stand_still()
        try:
            login(core, "c", kind="clean").close()
        finally:
            replicant.go_on()


@pytest.mark.slow
def test_a_session_in_a_zone_that_only_an_http_authenticator_assigns():
    def admit(request):
        return 200, {"result": "allow"} | ({"zone_override": "memory"} if json.loads(request[3])["name"] == "scada" else {})

    with HttpAuth({"/": admit}) as http:
        conf = CONF.replace(", zone = memory", "") + f"""authentication = [{{ mechanism = password_based, backend = http, method = post,
            url = "{http.url}/", request_timeout = 1m, body.name = "${{username}}" }}]"""
        with Cluster(3, conf, make=lambda _, text: prepared(Node(text))) as (home, other, _), subscribed(login(home, "c"), "plant/#"):
            login(other, "c", "vendor", code=NOT_AUTHORIZED).close()


ANONYMOUS = 'listeners.tcp.anonymous { bind = "127.0.0.1:0", enable_authn = false }\n'


def anonymous(b, code=0):
    c = Client(b.port("tcp:anonymous"))
    assert c.connect("c", clean=False, keepalive=0, properties={"session_expiry_interval": 3600}).code == code
    return c


@pytest.mark.parametrize("kind", ["durable", "memory"])
def test_a_session_without_a_user_is_checked_and_its_client_is_not_locked_out(kind):
    zone = "listeners.tcp.anonymous.zone = memory" if kind == "memory" else ""
    with prepared(Broker(CONF + ANONYMOUS + zone)) as b:
        subscribed(anonymous(b), "plant/#").disconnect()
        send(b, "plant/a", [0])
        for clean in (False, True):
            login(b, "c", "vendor", kind, code=NOT_AUTHORIZED, clean=clean).close()
        with anonymous(b) as c:
            assert take(c, 1) == [0]
            set_rules('{deny, all, subscribe, ["plant/#"]}. ' + ALLOW, b)
            c.disconnect()
        send(b, "plant/a", [1])
        login(b, "c", "vendor", kind, code=NOT_AUTHORIZED).close()
        with anonymous(b) as c:
            set_rules(ALLOW, b)
            assert take(c, 1) == [1]


def test_a_session_without_a_user_in_the_memory_of_another_node():
    conf = CONF + ANONYMOUS + "listeners.tcp.anonymous.zone = memory\n"
    with Cluster(2, conf, make=lambda _, text: prepared(Node(text))) as (home, other), subscribed(anonymous(home), "plant/#") as c:
        login(other, "c", "vendor", "memory", code=NOT_AUTHORIZED).close()
        with anonymous(other):
            assert c.expect_close()[-1].code == 0x8E


def test_a_client_without_a_user_returns_after_a_server_has_narrowed_its_rights():
    with HttpAuth({"/acl": (204, None)}) as server, \
            prepared(Broker(CONF + ANONYMOUS + f'authorization.sources = [{{ type = http, url = "{server.url}/acl" }}]')) as b:
        subscribed(anonymous(b), "plant/#").disconnect()
        server.answers["/acl"] = (200, {"result": "deny"})
        anonymous(b).close()


@pytest.mark.parametrize("kind", ["durable", "memory"])
def test_an_imported_session_is_not_for_everybody(kind, tmp_path):
    archive = str(tmp_path / "export.tar.gz")
    with prepared(Broker(CONF)) as old:
        subscribed(login(old, "c", kind=kind), "plant/#", "open").disconnect()
        send(old, "plant/a", range(20))
        ok(old, "data", "export", archive)
    with prepared(Broker(CONF)) as b:
        ok(b, "data", "import", archive)
        for clean in (False, True):
            login(b, "c", "vendor", code=NOT_AUTHORIZED, clean=clean).close()
        with login(b, "c") as c:
            assert take(c, 20) == list(range(20))


@pytest.mark.parametrize("kind, is_connected, new_conf", [("durable", False, ""), ("memory", False, ""), ("memory", True, ""),
                                                          ("memory", False, "durable_sessions.enable = false")])
def test_the_last_user_gets_an_imported_session_although_it_has_lost_a_right(kind, is_connected, new_conf, tmp_path):
    archive = str(tmp_path / "export.tar.gz")
    with prepared(Broker(CONF)) as old:
        subscribed(login(old, "c", "spare", kind), "plant/#", "open").disconnect()
        with login(old, "c", kind=kind) as c:
            if not is_connected:
                c.disconnect()
                old.barrier()
            ok(old, "data", "export", archive)
    with prepared(Broker(CONF + new_conf), DENY) as b:
        ok(b, "data", "import", archive)
        with login(b, "c") as c:
            assert c.connack.session_present
            send(b, "plant/a", [0])
            expect_only_marker(b, c)


@pytest.mark.parametrize("kind", ["durable", "memory"])
def test_a_new_account_needs_no_right_that_the_former_one_has_lost(kind):
    with prepared(Broker(CONF)) as b:
        with subscribed(login(b, "c", kind=kind), "plant/#", "open") as c, subscribed(login(b, "only", kind=kind), "plant/#") as only:
            set_rules(DENY, b)
            c.disconnect(), only.disconnect()
        send(b, "plant/a", [0])
        with login(b, "c", "vendor", kind) as c:
            expect_only_marker(b, c)
        login(b, "only", "vendor", kind, code=NOT_AUTHORIZED).close()    # its backlog still waits for a correction


@pytest.mark.parametrize("kind", ["durable", "memory"])
@pytest.mark.parametrize("clean", [True, False])
def test_the_session_of_a_deleted_user_locks_nobody_out(clean, kind):
    with prepared(Broker(CONF)) as b:
        subscribed(login(b, "c", kind=kind), "plant/#").disconnect()
        send(b, "plant/a", [0])
        assert Api(b).login().delete("/authentication/password_based:built_in_database/users/scada").status == 204
        with subscribed(login(b, "c", "vendor", kind, clean=clean), "open") as c:
            expect_only_marker(b, c)


def test_the_memory_of_another_node_locks_no_rightful_client_out():
    conf = CONF + ANONYMOUS + "listeners.tcp.anonymous.zone = memory\n"
    with Cluster(2, conf, make=lambda _, text: prepared(Node(text))) as (home, other):
        subscribed(login(home, "deleted", kind="memory"), "plant/#").disconnect()
        subscribed(anonymous(home), "plant/#", "open").disconnect()
        send(home, "plant/a", [0])
        login(other, "deleted", "vendor", "memory", code=NOT_AUTHORIZED).close()
        assert Api(home).login().delete("/authentication/password_based:built_in_database/users/scada").status == 204
        login(other, "deleted", "vendor", "memory").close()
        set_rules('{deny, all, subscribe, ["plant/#"]}. ' + ALLOW, home, other)
        login(other, "c", "vendor", "memory", code=NOT_AUTHORIZED).close()
        anonymous(other).close()


@pytest.mark.parametrize("kind", ["durable", "memory"])
def test_a_session_outside_the_mountpoint_is_refused(kind):
    def at_tenant(client_id, user, code=0):
        c = Client(b.port("tcp:tenant"))
        assert c.connect(client_id, username=user, password="pw", clean=False, properties={"session_expiry_interval": 3600}).code == code
        return c

    zone = ", zone = memory" if kind == "memory" else ""
    with prepared(Broker(CONF + f'listeners.tcp.tenant {{ bind = "127.0.0.1:0", mountpoint = "tenant/"{zone} }}')) as b:
        subscribed(login(b, "outside", kind=kind), "open").disconnect()
        subscribed(at_tenant("inside", "scada"), "open").disconnect()
        at_tenant("outside", "spare", NOT_AUTHORIZED).close()
        with at_tenant("inside", "spare") as c:
            assert c.connack.session_present


@pytest.mark.parametrize("kind, is_restarted", [("memory", False), ("durable", False), ("durable", True)])
def test_the_session_of_a_deleted_user_stays_within_its_mountpoint(kind, is_restarted):
    def at(tenant, client_id, user, code=0, clean=False):
        c = Client(b.port(f"tcp:{tenant}"))
        assert c.connect(client_id, username=user, password="pw", clean=clean, properties={"session_expiry_interval": 3600}).code == code
        return c

    zone = ", zone = memory" if kind == "memory" else ""
    listeners = "".join(f'listeners.tcp.{tenant} {{ bind = "127.0.0.1:0", mountpoint = "{tenant}/"{zone} }}\n' for tenant in "ab")
    with prepared(Broker(CONF + listeners)) as b:
        for client_id in ("first", "second"):
            subscribed(at("a", client_id, "scada"), "plant/#").disconnect()
        send(b, "a/plant/x", [0])
        assert Api(b).login().delete("/authentication/password_based:built_in_database/users/scada").status == 204
        if is_restarted:
            b.restart()
        at("b", "first", "spare", NOT_AUTHORIZED).close()
        with at("b", "first", "spare", clean=True) as c:
            assert not c.connack.session_present
        with at("a", "second", "vendor") as c:    # who may not read plant/#
            assert c.connack.session_present


@pytest.mark.parametrize("count, outcome", [(20, "corrected"), (20, "ended"), (20, "expired"), (20, "unsubscribed"),
                                            (1200, "corrected")])    # beyond a cursor's reach
def test_an_imported_backlog_waits_while_its_subscription_is_denied(count, outcome, tmp_path):
    conf, archive = CONF + "durable_sessions.message_retention_period = 7d, mqtt.max_mqueue_len = infinity\n", str(tmp_path / "export.tar.gz")
    with prepared(Broker(conf)) as old:
        subscribed(login(old, "c"), "plant/#", "open").disconnect()
        send(old, "plant/a", [0])
        send(old, "open", [-2])
        with login(old, "", "root", "clean") as writer:
            for first in range(1, count, 19):
                numbers = range(first, min(first + 19, count))
                writer.send_bytes(*(publish("plant/a", str(n), 1, packet_id=n, version=5) for n in numbers))
                assert all(writer.expect(PUBACK).code == 0 for _ in numbers)
        ok(old, "data", "export", archive)
    with prepared(Broker(conf), DENY) as b:
        ok(b, "data", "import", archive)
        with login(b, "c") as c:
            assert take(c, 1) == [-2]
            expect_only_marker(b, c)
            c.disconnect()
        b.restart()
        with login(b, "c") as c:
            expect_only_marker(b, c)
            if outcome == "corrected":
                send(b, "plant/a", [count])
                set_rules(ALLOW, b)
                assert take(c, count + 1) == list(range(count + 1))
                return
            if outcome == "ended":
                ok(b, "subscriptions", "end-suspended", "--client", "c")
            elif outcome == "unsubscribed":
                c.unsubscribe("plant/#")
            else:
                b.advance_clock(24 * 3600 + 1)
            b.hurry_until(lambda: metrics(b).get("delivery.dropped.access_withdrawn") == count)
            assert metrics(b).get("delivery.lost", 0) == (count if outcome == "expired" else 0)
            expect_only_marker(b, c)


def test_a_client_without_a_user_returns_to_memory_after_its_rights_were_narrowed():
    with prepared(Broker(CONF + ANONYMOUS + "listeners.tcp.anonymous.zone = memory")) as b:
        subscribed(anonymous(b), "plant/#", "open").disconnect()
        set_rules('{deny, all, subscribe, ["plant/#"]}. ' + ALLOW, b)
        send(b, "plant/a", [0])
        with anonymous(b) as c:
            expect_only_marker(b, c)


@pytest.mark.parametrize("nodes", [1, 2])
def test_a_client_without_a_user_returns_to_a_subscription_whose_request_cannot_be_reconstructed(nodes):
    conf = CONF + ANONYMOUS + """listeners.tcp.anonymous.zone = memory
        mqtt.client_attrs_init = [{ expression = "clientid", set_as_attr = name }]
        rewrite = [{ action = subscribe, source_topic = "old/#", re = "^old/[^/]+/(.*)$", dest_topic = "plant/$1" }]\n"""
    rules = '{allow, all, subscribe, ["old/${clientid}/#"]}. {deny, all, subscribe, ["#"]}. '
    with Cluster(nodes, conf, make=lambda _, text: prepared(Node(text), rules)) as cluster:
        subscribed(anonymous(cluster[0]), "old/c/a").disconnect()
        anonymous(cluster[-1]).close()


def test_an_irreversible_rule_opens_no_imported_session_of_an_unknown_user(tmp_path):
    conf = CONF + ANONYMOUS + """cluster.link.feature_level = 15
        rewrite = [{ action = subscribe, source_topic = "old/#", re = "^old/[^/]+/(.*)$", dest_topic = "plant/$1" }]"""
    with prepared(Broker(conf)) as old:
        subscribed(anonymous(old), "plant/#").disconnect()
        old.restart()    # its row does not say whether it was rewritten
        ok(old, "data", "export", tmp_path / "export.jsonl")
    with prepared(Broker(conf), '{deny, all, subscribe, ["#"]}.') as b:
        ok(b, "data", "import", tmp_path / "export.jsonl")
        anonymous(b, NOT_AUTHORIZED).close()
