"""Another user takes a persistent session only if it may read all of its subscriptions."""
import json
import threading

import pytest

from support.mqtt.mqtt_raw import Client, connect
from support.nodes.broker import Broker
from support.nodes.cluster import Cluster, Node
from support.nodes.login import NOT_AUTHORIZED
from support.nodes.plant_access import CONF, login, prepared, send, subscribed, take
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
