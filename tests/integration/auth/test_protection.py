"""What keeps a broken or hostile device from hurting its neighbours."""
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.waiting import eventually
from support.nodes.login import metrics
from support.nodes.broker import Broker
from support.mqtt.mqtt_raw import DISCONNECT, Client, Closed, connect, publish
from support.mqtt.ws_raw import Stream
from support.nodes.bench_tool import run as bench, transport
from support.nodes.ctl import answers, ok, refused
from support.mqtt.tls_context import context

BAD_PACKETS = ("packets.malformed", "packets.protocol_error", "packets.too_large")
PATIENT = "listeners.tcp.default.tcp_options.send_timeout = 10m"    # with clients that do not read
BANNED, NOT_AUTHORIZED, SERVER_BUSY, QUOTA, BAD_TOPIC, NO_SUBSCRIBER = 0x8A, 0x87, 0x89, 0x97, 0x90, 0x10


def code(b, client_id, version=5, **how):
    """What a CONNECT is answered; the connection is gone afterwards."""
    with Client(b.port(), version) as c:
        return c.connect(client_id, **how).code


def client(b, client_id, version=5, **how):
    c = Client(b.port(), version)
    assert c.connect(client_id, **how).code == 0
    return c


# --- who does not go on ---------------------------------------------------------


@pytest.mark.parametrize("kind", ("tcp", "ws"))
def test_half_a_packet_does_not_hold_a_connection_for_ever(kind):
    """Keep alive is off: nothing else would end it. A whole packet, and silence, are good for ever."""
    with Broker("mqtt.packet_timeout = 1s", listeners=(kind,)) as b:
        open_ = Client if kind == "tcp" else Stream
        with open_(b.port(f"{kind}:default")) as slow, open_(b.port(f"{kind}:default")) as quiet:
            for name, c in (("slow", slow), ("quiet", quiet)):
                assert c.connect(name, keepalive=0).code == 0
            whole = publish("t", b"x" * 100, version=5)
            slow.send_bytes(whole + whole[:50])
            quiet.send_bytes(whole)
            assert slow.expect(DISCONNECT, timeout=30).code == 0x8D
            assert quiet.is_open()
            assert metrics(b)["connections.packet_timeout"] == 1


@pytest.mark.slow
def test_what_breaks_the_rules_is_counted_by_its_kind_and_logged(client_id):
    second_connect = connect(client_id, 5)
    with Broker("mqtt.max_packet_size = 1KB") as b, client(b, "neighbour") as neighbour:
        assert eventually(lambda: answers(b))
        for counter, bad, reason in (("packets.malformed", b"\x36\x00", 0x81), ("packets.malformed", b"\x82\x00", 0x81),
                                     ("packets.protocol_error", second_connect, 0x82),
                                     ("packets.too_large", publish("t", bytes(2000)), 0x95)):
            before = metrics(b)
            with client(b, client_id) as c:
                c.send_bytes(bad)
                assert c.expect(DISCONNECT).code == reason
            now = metrics(b)
            assert {name: now[name] - before[name] for name in BAD_PACKETS} == {name: int(name == counter) for name in BAD_PACKETS}
        assert "packet_refused" in b.log_text() and client_id in b.log_text()
        assert neighbour.is_open()


# --- who may not connect --------------------------------------------------------


@pytest.mark.slow
def test_a_ban_holds_for_whom_it_names():
    with Broker() as b:
        for as_, who, banned, free in (("clientid", "bad", dict(client_id="bad"), dict(client_id="bad2")),
                                       ("username", "eve", dict(client_id="a", username="eve"), dict(client_id="a")),
                                       ("clientid_re", "^x[0-9]", dict(client_id="x7"), dict(client_id="ax7")),
                                       ("username_re", "^ma", dict(client_id="a", username="max"), dict(client_id="a")),
                                       ("peerhost", "127.0.0.1", dict(client_id="a"), None),
                                       ("peerhost_net", "127.0.0.0/8", dict(client_id="a"), None)):
            ok(b, "banned", "add", as_, who)
            assert who in ok(b, "banned", "list")
            assert code(b, **banned) == BANNED
            assert free is None or code(b, **free) == 0
            ok(b, "banned", "delete", as_, who)
            assert code(b, **banned) == 0
        assert "No bans." in ok(b, "banned", "list")
        refused(b, "banned", "add", "peerhost", "nowhere")
        refused(b, "banned", "add", "clientid_re", "(")
        refused(b, "banned", "add", "clientid", "late", "-5")
        refused(b, "banned", "delete", "clientid", "bad")
        for seconds in (1, 4, 16):    # a busy machine may be later than the end of a short ban
            ok(b, "banned", "add", "clientid", "short", str(seconds))
            if refused_once := code(b, "short", version=4) == 5:
                break
        assert refused_once
        assert eventually(lambda: code(b, "short") == 0)


def test_bans_survive_a_restart_and_a_crash():
    with Broker() as b:
        ok(b, "banned", "add", "clientid", "bad")
        ok(b, "banned", "add", "username_re", "^ma")
        b.kill9()
        b.start()
        assert code(b, "bad") == BANNED and code(b, "a", username="max") == BANNED
        assert code(b, "good", username="eve") == 0
        ok(b, "banned", "delete", "clientid", "bad")
        b.restart()
        assert code(b, "bad") == 0 and code(b, "a", username="max") == BANNED


def test_bans_are_read_from_the_bootstrap_file():
    b = Broker("banned.bootstrap_file = \"${EMQX_ETC_DIR}/bans.csv\"")
    (b.folder / "bans.csv").write_text(
        'as,who,reason,at,until,by\nclientid,c1,"broken, sold",2021-10-25T21:53:47+08:00,2031-10-25T21:53:47+08:00,boot\n'
        "username,u1,,,,\nclientid,old,,,2001-01-01T00:00:00Z,\nnonsense\n")
    with b:
        assert code(b, "c1") == BANNED
        assert code(b, "c2", username="u1") == BANNED
        assert code(b, "old") == 0
        assert "line=5" in b.log_text()


def test_a_client_that_comes_and_goes_is_banned_for_a_while():
    with Broker("flapping_detect { enable = true, max_count = 4, ban_time = 2s }") as b:
        for _ in range(4):
            assert code(b, "flapper") == 0
        assert eventually(lambda: "flapping_detected" in b.log_text())
        assert eventually(lambda: code(b, "flapper") == BANNED)    # once the ban is stored
        assert code(b, "other") == 0
        assert eventually(lambda: code(b, "flapper") == 0)


def test_two_devices_with_one_client_id_are_found():
    with Broker("shared_clientid { max_count = 3, hold_off = 30s }") as b:
        kept = []
        for _ in range(4):
            kept.append(client(b, "clone"))
        assert eventually(lambda: "clientid_shared" in b.log_text())
        assert code(b, "clone") == SERVER_BUSY    # the last one keeps it
        kept[-1].disconnect()
        assert eventually(lambda: code(b, "clone") == 0)
        for c in kept:
            c.close()


def test_a_client_that_does_not_read_is_cut_off_when_too_much_waits_for_it():
    """A packet that is being received does not count, however large."""
    conf = "force_shutdown.max_heap_size = 1MB\nmqtt.max_packet_size = 20MB\n" + PATIENT
    with Broker(conf) as b, client(b, "reads") as reads, client(b, "sleeps") as sleeps:
        assert sleeps.publish("nobody", bytes(10_000_000), qos=1).code == NO_SUBSCRIBER
        reads.subscribe("t", qos=1)
        sleeps.subscribe("t", qos=1)
        with client(b, "pub") as pub:
            for _ in range(30):    # all within the window; the sockets' buffers hold some of them
                pub.publish("t", bytes(700_000), qos=1)
                assert len(reads.message(timeout=30).payload) == 700_000
        assert eventually(lambda: metrics(b)["connections.force_shutdown"] == 1)
        assert "reason=proc_heap_too_large" in b.log_text()
        assert reads.is_open()
        with pytest.raises(Closed):
            while True:
                sleeps.message(acknowledge=False, timeout=30)


@pytest.mark.slow
def test_a_client_whose_socket_is_full_for_too_long_is_cut_off():
    """The timeout is checked when more output is queued, so the window must not fill before it."""
    conf = "force_shutdown.enable = false\nlisteners.tcp.default.tcp_options.send_timeout = 1s\nmqtt.max_inflight = 1000"
    with Broker(conf) as b, client(b, "sleeps") as sleeps, client(b, "pub") as pub:
        sleeps.subscribe("t", qos=1)

        def is_cut_off():
            pub.publish("t", bytes(900_000), qos=1)
            return metrics(b)["connections.force_shutdown"] == 1

        assert eventually(is_cut_off)
        assert "reason=send_timeout" in b.log_text()


# --- logins ---------------------------------------------------------------------


def test_guessing_becomes_slow_and_nobody_else_notices():
    conf = """
    listeners.tcp.default.enable_authn = quick_deny_anonymous
    login_guard { enable = true, exempt = [], free_failures = 2, delay = 1s, max_delay = 2s }
    """
    with Broker(conf) as b:
        assert [code(b, "g") for _ in range(2)] == [NOT_AUTHORIZED] * 2
        before = time.monotonic()
        with Client(b.port()) as slow:
            slow.send_bytes(connect("g", 5))
            assert code(b, "good", username="joe") == 0
            assert slow.recv_packet().code == NOT_AUTHORIZED
        assert time.monotonic() - before >= 0.9


# --- limits of an address, a tenant, the node -------------------------------------


def test_one_address_has_so_many_connections_and_no_more():
    with Broker("listeners.tcp.default.max_connections_per_address = 3") as b:
        clients = [client(b, f"c{i}") for i in range(3)]
        with pytest.raises((Closed, ConnectionError)):
            code(b, "c4")
        clients.pop().disconnect()

        def one_more():
            try:
                clients.append(client(b, "c5"))
                return True
            except (Closed, ConnectionError):
                return False

        assert eventually(one_more)
        for c in clients:
            c.close()


def lets_in(b):
    try:
        return code(b, "c") == 0
    except (Closed, ConnectionError):
        return False


def test_one_address_connects_so_fast_and_no_faster():
    """Also the limit of handshakes: who is too fast is closed without having said a word."""
    conf = """
    mqtt.idle_timeout = 10m
    listeners.tcp.default.max_conn_rate_per_address = "3/1h"
    listeners.ssl.default { max_conn_rate_per_address = "3/1h", ssl_options.handshake_timeout = 10m }
    """
    with Broker(conf, listeners=("tcp", "ssl")) as b:
        for kind, tls in (("tcp", None), ("ssl", context())):
            for _ in range(3):
                with Client(b.port(f"{kind}:default"), tls=tls) as c:
                    assert c.connect("c").code == 0
            with socket.create_connection(("127.0.0.1", b.port(f"{kind}:default")), timeout=30) as silent:
                assert silent.recv(1) == b""
        assert metrics(b)["connections.refused.address"] == 2
        b.change('"3/1h"', '"300/1s"')
        assert eventually(lambda: lets_in(b))


def test_tenants_have_their_own_quota():
    conf = """
    mqtt.client_attrs_init = [{ expression = "nth(1, tokens(clientid, '-'))", set_as_attr = tenant }]
    quotas.tenant { by = client_attrs.tenant, max_connections = 2, messages_rate = "3/1h" }
    quotas.hall { by = zone, max_connections = 3 }
    zones.east.mqtt {}
    listeners.tcp.east { bind = "127.0.0.1:0", zone = east }
    """
    with Broker(conf) as b, client(b, "a-1") as a1, client(b, "a-2"):
        assert code(b, "a-3") == QUOTA
        with client(b, "b-1") as b1:
            assert [a1.publish("t", b"", 1).code for _ in range(4)] == [NO_SUBSCRIBER] * 3 + [QUOTA]
            assert b1.publish("t", b"", 1).code == NO_SUBSCRIBER
            assert code(b, "c-1") == QUOTA    # a1, a2 and b1 are all its zone may have
            with Client(b.port("tcp:east")) as c1:
                assert c1.connect("c-1").code == 0


def test_out_of_memory_the_worst_goes_and_nobody_new_comes():
    with Broker("force_shutdown.enable = false\nmemory_guard.limit = 10GB\n" + PATIENT) as b:
        with client(b, "idle") as idle, client(b, "lazy") as lazy, client(b, "busy") as busy:
            lazy.subscribe("t")
            for _ in range(200):    # more than its socket takes
                busy.send_bytes(publish("t", bytes(100000), 0, None, 5))
            b.conf_file.write_text(b.conf_file.read_text().replace("10GB", "1MB"))
            ok(b, "conf", "reload")
            assert eventually(lambda: "connection_shed" in b.log_text() and 'clientid="lazy"' in b.log_text())
            assert eventually(lambda: code(b, "new") == SERVER_BUSY)
            assert idle.is_open()


@pytest.mark.bulk
def test_five_hundred_devices_return_at_once_and_the_others_go_on(tmp_path):
    """With TLS, without any jitter; whoever was there keeps sending and receiving meanwhile."""
    conf = "mqtt.idle_timeout = 10m\nlisteners.ssl.default.ssl_options.handshake_timeout = 10m"
    with Broker(conf, listeners=("tcp", "ssl")) as b, client(b, "there") as there:
        there.subscribe("alarm", 1)
        with ThreadPoolExecutor(1) as storm:
            back = storm.submit(bench, tmp_path, "conn", "-c", 500, "-R", 100000, "--duration", 1, *transport(b, "ssl"))
            waits = []
            while not back.done():
                sent = time.monotonic()
                assert there.publish("alarm", b"!", 1).code == 0
                assert there.message(timeout=30).payload == b"!"
                waits.append(time.monotonic() - sent)
                time.sleep(0.01)
        assert back.result()["counters"]["connected"] == 500
        waits.sort()
        print(f"{len(waits)} alarms during the storm: p50 {waits[len(waits) // 2] * 1000:.1f} ms, "
              f"max {waits[-1] * 1000:.1f} ms")
        assert len(waits) > 3    # one or two, if they had to wait for all handshakes


# --- topics -----------------------------------------------------------------------

PLANT = """
listeners.tcp.default.topic_policy {
  min_levels = 3, max_levels = 4
  names = [renata, "press|oven", "*", "temperature|cmd|debug"]
  action = %s
  retain = [{ topic = "renata/+/+/cmd/#", action = strip }, { topic = "renata/+/+/debug/#", action = refuse }]
  qos = [{ topic = "renata/+/+/cmd", min = 2 }, { topic = "renata/+/+/debug", max = 0 }]
}
"""


def test_a_listener_refuses_topics_that_do_not_fit():
    with Broker(PLANT % "refuse") as b, client(b, "plc") as c:
        for topic, answer in (("renata/press/p1/temperature", 0), ("renata/oven/p1", 0), ("renata/press", BAD_TOPIC),
                              ("renata/press/p1/cmd/x", BAD_TOPIC), ("Renata/press/p1/cmd", BAD_TOPIC),
                              ("renata/presse/p1/cmd", BAD_TOPIC), ("renata/press/p1/speed", BAD_TOPIC)):
            assert c.publish(topic, b"", 1).code in ((answer, NO_SUBSCRIBER) if answer == 0 else (answer,)), topic
        b.change("action = refuse\n", "action = count\n")
        assert eventually(lambda: c.publish("elsewhere", b"", 1).code == NO_SUBSCRIBER)
        before = metrics(b)["topic_policy.violations"]
        assert c.publish("elsewhere", b"", 1).code == NO_SUBSCRIBER
        assert metrics(b)["topic_policy.violations"] == before + 1


def test_retain_and_qos_follow_the_topic():
    with Broker(PLANT % "tag") as b, client(b, "plc") as c, client(b, "watcher") as w:
        w.subscribe("#", 2, retain_as_published=True)
        assert c.publish("renata/press/p1/cmd", b"", 1, retain=True).code == 0
        m = w.message()
        assert (m.qos, m.retain, m.all("user_property")) == (2, False, [])
        assert c.publish("renata/press/p1/debug", b"", 2, retain=True).code == BAD_TOPIC
        assert c.publish("renata/press/p1/debug", b"", 2).code == 0
        assert w.message().qos == 0
        assert c.publish("elsewhere", b"", 1).code == 0
        assert w.message().all("user_property") == [("topic-policy", "violated")]
