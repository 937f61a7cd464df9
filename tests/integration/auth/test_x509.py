"""Certificates of clients: each wrong one is refused for its own reason, and one that is revoked or ends is worth nothing."""
import json
import re
import shutil
import signal
import ssl
import subprocess
import threading
from contextlib import contextmanager

import pytest

from support.waiting import eventually
from support.nodes.login import NOT_AUTHORIZED, UNAVAILABLE, ctl, metrics
from support.nodes.api import Api
from support.servers.authority import Authority, openssl
from support.nodes.broker import Broker, certificates
from support.nodes.cluster import Cluster
from support.servers.http_auth import HttpAuth
from support.mqtt.mqtt_raw import CONNACK, DISCONNECT, Client, connect
from support.mqtt.ws_raw import Stream

WAIT = 30.0
IN_HANDSHAKE = None    # refused there, as code() tells it


def listener(name, ca, more="", kind="ssl"):
    certs = certificates()
    return f"""
listeners.{kind}.{name} {{
  enable = true, bind = "127.0.0.1:0"
  ssl_options {{
    cacertfile = "{ca}", certfile = "{certs.server_cert}", keyfile = "{certs.server_key}"
    verify = verify_peer, fail_if_no_peer_cert = true, {more}
  }}
}}
"""


def code(b, tls, client_id="", name="ssl:default", version=5):
    """What CONNACK says; None: the handshake failed."""
    try:
        with (Stream if name.startswith("wss") else Client)(b.port(name), version, tls=tls) as c:
            return c.connect(client_id).code
    except (ssl.SSLError, OSError, AssertionError):
        return None


def since(b, before):
    """Certificates refused, and clients disconnected for theirs, by reason."""
    return {name[len("certificate."):]: n - before.get(name, 0) for name, n in metrics(b).items()
            if name.startswith("certificate.") and n != before.get(name, 0)}


# ---- the handshake ----

@pytest.fixture(scope="module")
def plant(tmp_path_factory):
    """A root, and two authorities below it: of the old devices, and of the new ones."""
    folder = tmp_path_factory.mktemp("plant")
    root = Authority(folder, "root")
    return {"root": root, "old": Authority(folder, "old", root), "new": Authority(folder, "new", root),
            "stranger": Authority(folder, "stranger")}


@pytest.fixture(scope="module")
def gate(plant):
    root, old, new = (plant[n].pem for n in ("root", "old", "new"))
    both = root.parent / "both.pem"
    both.write_text(old.read_text() + new.read_text())
    conf = (listener("default", root) + listener("default", root, kind="wss") + listener("shallow", root, "depth = 0") +
            listener("whole", old) + listener("partial", old, "partial_chain = true") +
            listener("change", both, "partial_chain = two_cacerts_from_cacertfile") +
            listener("usage", root, 'verify_peer_ext_key_usage = "clientAuth, codeSigning"'))
    with Broker(conf, listeners=()) as b:
        yield b


WRONG = (
    ("expired", "old", {"start": -7200, "end": -3600}),
    ("not_yet_valid", "old", {"start": 3600}),
    ("unknown_authority", "stranger", {}),
    ("wrong_usage", "old", {"extensions": "extendedKeyUsage=serverAuth\n"}),
)


@pytest.mark.parametrize("name", ("ssl:default", "wss:default"))
@pytest.mark.parametrize(("reason", "issuer", "how"), WRONG, ids=[w[0] for w in WRONG])
def test_each_wrong_certificate_is_refused_for_its_own_reason(plant, gate, reason, issuer, how, name):
    device = f"{reason}-{name.partition(':')[0]}"
    before = metrics(gate)
    assert code(gate, plant[issuer].client(device, **how), name=name) is None
    assert since(gate, before) == {f"refused.{reason}": 1}
    assert re.search(rf'certificate_refused reason={reason} listener={name} peer=127\.0\.0\.1:\d+ subject="CN={device}"',
                     gate.log_text())


def test_no_certificate_is_a_reason_of_its_own(gate):
    before = metrics(gate)
    for name in ("ssl:default", "wss:default"):
        assert code(gate, ssl.create_default_context(cafile=certificates().ca), name=name) is None
    gate.barrier()    # the worker counts after OpenSSL has sent the alert
    assert since(gate, before) == {"refused.missing": 2}


def test_depth_and_partial_chains_are_as_configured(plant, gate):
    """whole and partial trust only the authority in the middle."""
    tls, before = plant["old"].client("deep"), metrics(gate)
    assert code(gate, tls) == 0
    assert code(gate, tls, name="ssl:shallow") is None
    assert since(gate, before) == {"refused.chain_too_long": 1}
    assert code(gate, plant["root"].client("near"), name="ssl:shallow") == 0
    assert (code(gate, tls, name="ssl:whole"), code(gate, tls, name="ssl:partial")) == (None, 0)


def test_all_usages_that_are_wanted_must_be_there(plant, gate):
    before = metrics(gate)
    assert code(gate, plant["old"].client("one usage"), name="ssl:usage") is None
    assert since(gate, before) == {"refused.wrong_usage": 1}
    both = plant["old"].client("both usages", extensions="extendedKeyUsage=clientAuth,codeSigning\n")
    assert code(gate, both, name="ssl:usage") == 0


def test_two_authorities_are_good_during_a_change_and_one_after_it(plant, gate):
    old, new = plant["old"].client("of old"), plant["new"].client("of new")
    with Client(gate.port("ssl:change"), tls=old) as stays:
        assert stays.connect("stays").code == 0
        assert code(gate, new, name="ssl:change") == 0
        bundle = plant["root"].pem.parent / "both.pem"
        bundle.write_text(plant["new"].pem.read_text())
        gate.process.send_signal(signal.SIGHUP)
        assert eventually(lambda: code(gate, old, name="ssl:change") is None, WAIT)
        assert code(gate, new, name="ssl:change") == 0
        assert stays.is_open()


def test_a_certificate_is_good_for_its_own_device_only(plant):
    """Names of another device in it, and topics of another."""
    checks = [{"is_match": "str_neq(nth(1, cert_san.uri), concat(['urn:renata:hall:s7:', clientid]))", "result": "deny"},
              {"is_match": "true", "result": "allow"}]
    rules = '[{permission = allow, action = all, topic = "s7/${cert_common_name}/#"}, {permission = deny, action = all, topic = "#"}]'
    conf = (listener("default", plant["root"].pem) + f"authentication = {json.dumps([{'mechanism': 'cinfo', 'checks': checks}])}\n"
            f'authorization.roles.s7 {{ match {{ cert_san = "urn:renata:*:s7:*" }}, rules = {rules} }}')
    extensions = "extendedKeyUsage=clientAuth\nsubjectAltName=URI:urn:renata:hall:s7:{}\n"
    right = plant["old"].client("plc7", extensions=extensions.format("plc7"))
    wrong = plant["old"].client("plc8", extensions=extensions.format("plc7"))
    with Broker(conf, listeners=()) as b:
        assert code(b, wrong, "plc8") == NOT_AUTHORIZED
        assert metrics(b)["authentication.refused.check_denied"] == 1
        assert "connect_refused reason=check_denied" in b.log_text()
        with Client(b.port("ssl:default"), tls=right) as c:
            assert c.connect("plc7").code == 0
            assert c.publish("s7/plc7/temperature", "1", qos=1).code in (0, 0x10)
            assert c.publish("s7/plc8/temperature", "1", qos=1).code == NOT_AUTHORIZED
        assert metrics(b)["packets.publish.auth_error"] == 1


def test_what_a_certificate_says_can_be_used(plant):
    """As user name, and in expressions: names of each kind, who issued it, number and fingerprint."""
    tls = plant["old"].client("plc9", extensions="extendedKeyUsage=clientAuth\nsubjectAltName=URI:urn:renata:hall:s7:plc9\n")
    of = openssl("x509", "-in", "plc9.pem", "-noout", "-serial", "-fingerprint", "-sha256", cwd=plant["old"].folder).decode()
    serial, fingerprint = (line.partition("=")[2].replace(":", "") for line in of.splitlines())
    wanted = {"username": "urn:renata:hall:s7:plc9", "cert_common_name": "plc9", "cert_issuer": "CN=old", "cert_serial": serial,
              "cert_fingerprint": fingerprint.lower()}
    checks = [{"is_match": [f"str_eq({name}, '{value}')" for name, value in wanted.items()], "result": "allow"}]
    conf = listener("default", plant["root"].pem) + 'mqtt.username_override = "nth(1, cert_san.uri)"\n'
    with Broker(conf + f"authentication = {json.dumps([{'mechanism': 'cinfo', 'checks': checks}])}", listeners=()) as b:
        assert code(b, tls) == 0
        assert code(b, plant["old"].client("plc10")) == NOT_AUTHORIZED


# ---- an end while connected ----

def connect_before_the_end(b, ca):
    """A client whose certificate ends in a few seconds, and when; the machine may be too slow for the first."""
    for life in (3, 12, 48):
        tls = ca.client("short", end=life)
        try:
            c = Client(b.port("ssl:default"), tls=tls)
            if c.connect("short", keepalive=0).code == 0:
                return c, life
        except (ssl.SSLError, OSError, AssertionError):
            pass
    raise AssertionError("this machine takes a minute for a handshake")


@pytest.mark.slow
def test_a_device_is_disconnected_when_its_certificate_expires(plant):
    conf = listener("default", plant["root"].pem, "disconnect_after_expire = true")
    with Broker(conf, listeners=()) as b, Client(b.port("ssl:default"), tls=plant["old"].client("long")) as other:
        assert other.connect("long").code == 0
        c, life = connect_before_the_end(b, plant["old"])
        with c:
            assert c.expect(DISCONNECT, timeout=life + WAIT).code == NOT_AUTHORIZED
        assert other.is_open()
        assert metrics(b)["certificate.expired"] == 1
        assert "client_disconnected reason=certificate_expired" in b.log_text()


# ---- revocation ----

class Told:
    """An authority whose lists and answers are had from a server, which may be slow, wrong or away."""

    def __init__(self, folder):
        self.server = HttpAuth()
        self.go_on = threading.Event()
        self.go_on.set()
        self.lock = threading.Lock()
        self.ca = Authority(folder, "told")
        self.minutes = None
        self.server.answers = {"/list.crl": self.list, "/ocsp": self.answer}
        self.publish()

    def publish(self, seconds=86400):
        with self.lock:
            self.crl = self.ca.crl(seconds)

    def list(self, _):
        assert self.go_on.wait(WAIT)
        return (200, self.crl, "application/pkix-crl") if self.crl else (500, None)

    def answer(self, request):
        assert self.go_on.wait(WAIT)
        with self.lock:
            return (200, self.ca.ocsp(request[3], self.minutes), "application/ocsp-response")

    def client(self, name):
        return self.ca.client(name, extensions=f"extendedKeyUsage=clientAuth\ncrlDistributionPoints=URI:{self.server.url}/list.crl\n"
                                               f"authorityInfoAccess=OCSP;URI:{self.server.url}/ocsp\n")

    def revoke(self, name):
        with self.lock:
            self.ca.revoke(name)

    def asked(self, path):
        return sum(a[1] == path for a in self.server.asked)


@contextmanager
def told(folder):
    t = Told(folder)
    with t.server:
        try:
            yield t
        finally:
            t.go_on.set()


@pytest.mark.tsan
def test_a_device_on_the_list_its_certificate_names_is_refused(tmp_path):
    with told(tmp_path) as t:
        good, bad = t.client("good"), t.client("bad")
        t.revoke("bad")
        t.publish()
        conf = listener("default", t.ca.pem, "enable_crl_check = true") + listener("default", t.ca.pem, "enable_crl_check = true", "wss")
        with Broker(conf, listeners=()) as b:
            for name in ("ssl:default", "wss:default"):
                assert (code(b, good, name=name), code(b, bad, name=name)) == (0, IN_HANDSHAKE)
            bad.maximum_version = ssl.TLSVersion.TLSv1_2    # whose client hears the reason within the handshake
            with pytest.raises(ssl.SSLError, match="CERTIFICATE_REVOKED"):
                Client(b.port("ssl:default"), tls=bad)
            assert code(b, t.ca.client("tells of no list")) == UNAVAILABLE
            assert since(b, {}) == {"refused.revoked": 3, "refused.status_unknown": 1}
            assert 'certificate_refused reason=revoked listener=wss:default' in b.log_text()
            assert t.asked("/list.crl") == 1
            b.stop()    # the list is on disk now
            t.crl = None
            b.start()
            assert (code(b, good), code(b, bad)) == (0, IN_HANDSHAKE)


def test_who_comes_before_the_list_is_refused_when_it_is_there(tmp_path):
    """The handshake waits for nobody; CONNECT does."""
    with told(tmp_path) as t:
        bad = t.client("bad")
        t.revoke("bad")
        t.publish()
        with Broker(listener("default", t.ca.pem, "enable_crl_check = true"), listeners=()) as b:
            assert code(b, bad) == NOT_AUTHORIZED
            assert "connect_refused reason=certificate_revoked" in b.log_text()
            assert code(b, bad) == IN_HANDSHAKE
            assert since(b, {}) == {"refused.revoked": 2}


@pytest.mark.parametrize("kind", ("ssl", "wss"))
def test_who_waits_for_a_list_keeps_nobody_else_waiting(tmp_path, kind):
    with told(tmp_path) as t:
        tls = t.client("waits")
        t.go_on.clear()
        conf = listener("default", t.ca.pem, "enable_crl_check = true", kind) + "node.workers = 1\ncrl_cache.http_timeout = 1m"
        open_ = Client if kind == "ssl" else Stream
        with Broker(conf) as b, open_(b.port(f"{kind}:default"), tls=tls) as c, open_(b.port(f"{kind}:default"), tls=tls) as gone:
            for one in (c, gone):
                one.send_bytes(connect("", 5))
            assert eventually(lambda: t.asked("/list.crl"), WAIT)
            gone.close()
            for _ in range(5):
                with Client(b.port()) as other:
                    assert other.connect().code == 0
            assert not c.inbox
            t.go_on.set()
            assert c.expect(CONNACK, timeout=WAIT).code == 0


def lists_missing(b):
    return [a["name"] for a in Api(b).login().get("/alarms").json["data"] if a["name"].startswith("crl/")]


@pytest.mark.slow
def test_a_list_that_ends_without_another(tmp_path):
    """What becomes of clients then is a matter of settings; who was on it never comes in."""
    with told(tmp_path) as t:
        good, bad = t.client("good"), t.client("bad")
        t.revoke("bad")
        t.publish(seconds=2)
        conf = listener("default", t.ca.pem, "enable_crl_check = true") + "crl_cache { failure_threshold = 1d }"
        with Broker(conf, listeners=()) as b:
            def answers(to_good):
                return eventually(lambda: code(b, good) == to_good, WAIT) and code(b, bad) == IN_HANDSHAKE

            assert answers(0)
            t.crl = None
            fetched = t.asked("/list.crl")
            assert eventually(lambda: t.asked("/list.crl") > fetched, WAIT)    # by itself, when the list ended
            assert eventually(lambda: "crl_not_read" in b.log_text(), WAIT)
            assert eventually(lambda: lists_missing(b) == [f"crl/{t.server.url}/list.crl"], WAIT)
            assert answers(0)    # the old one will do for a day
            b.change("failure_threshold = 1d", "failure_threshold = 0s")
            assert answers(UNAVAILABLE)
            assert metrics(b)["certificate.refused.status_unknown"] > 0
            b.change("failure_threshold = 0s", "failure_threshold = 0s, when_unknown = allow")
            assert answers(0)
            b.change("when_unknown = allow", "when_unknown = refuse")
            assert answers(UNAVAILABLE)
            t.publish()    # the server is back
            ctl(b, "conf", "reload")
            assert answers(0)
            assert eventually(lambda: lists_missing(b) == [], WAIT)


def test_a_device_that_is_revoked_while_connected_is_disconnected(tmp_path):
    """On both transports, and nobody else."""
    with told(tmp_path) as t:
        good, bad = t.client("good"), t.client("bad")
        conf = "".join(listener("default", t.ca.pem, "enable_crl_check = true", kind) for kind in ("ssl", "wss"))
        with Broker(conf, listeners=()) as b:
            with Client(b.port("ssl:default"), tls=good) as stays, Client(b.port("ssl:default"), tls=bad) as goes, \
                    Stream(b.port("wss:default"), tls=bad) as goes_ws:
                for i, c in enumerate((stays, goes, goes_ws)):
                    assert c.connect(f"c{i}").code == 0
                t.revoke("bad")
                t.publish()
                ctl(b, "conf", "reload")    # lists are fetched again at once
                for c in (goes, goes_ws):
                    assert c.expect(DISCONNECT, timeout=WAIT).code == NOT_AUTHORIZED
                assert stays.is_open()
            assert since(b, {}) == {"revoked": 2}
            assert "client_disconnected reason=certificate_revoked" in b.log_text()


def with_leftovers(b, tls, name):
    """A connected client with a will and a delayed message on left/NAME, both due after 600 s."""
    c = Client(b.port("ssl:default"), tls=tls)
    will = {"topic": f"left/{name}", "payload": b"will", "qos": 1, "properties": {"will_delay_interval": 600}}
    assert c.connect(name, will=will, keepalive=0, properties={"session_expiry_interval": 3600}).code == 0
    assert c.publish(f"$delayed/600/left/{name}", "delayed", 1).code < 0x80
    return c


def leave(b, tls, name):
    with with_leftovers(b, tls, name) as c:
        c.disconnect(0x04)
    b.barrier()


def assert_only_good_leftovers_arrive(b, dropped):
    with Client(b.port()) as watcher:
        assert watcher.connect("watcher", keepalive=0).code == 0
        watcher.subscribe("left/#", 1)
        b.advance_clock(700)
        assert [watcher.message().topic for _ in range(2)] == ["left/good"] * 2
        eventually(lambda: metrics(b).get("messages.dropped.access_withdrawn") == dropped)


@pytest.mark.parametrize("on_disk", [pytest.param(True, marks=pytest.mark.slow), False])
def test_a_list_drops_the_wills_and_delayed_messages_of_revoked_clients(tmp_path, on_disk):
    with told(tmp_path) as t:
        good, bad = t.client("good"), t.client("bad")
        conf = f"durable.shards = 2, durable_sessions.enable = {json.dumps(on_disk)}"
        with Broker(listener("default", t.ca.pem, "enable_crl_check = true") + conf) as b:
            leave(b, good, "good")
            leave(b, bad, "offline")
            with with_leftovers(b, bad, "online") as c:
                t.revoke("bad")
                t.publish()
                ctl(b, "conf", "reload")
                assert c.expect(DISCONNECT, timeout=WAIT).code == NOT_AUTHORIZED
            b.barrier()
            assert metrics(b).get("messages.dropped.access_withdrawn") == 1    # the will of the connected client
            if on_disk:
                b.restart()
            assert_only_good_leftovers_arrive(b, dropped=3 if on_disk else 4)


@pytest.mark.slow
def test_a_responder_drops_the_will_and_delayed_messages_of_a_revoked_client(tmp_path):
    with told(tmp_path) as t, Broker(listener("default", t.ca.pem, "ocsp { check_clients = true, refresh_interval = 1s }")) as b:
        good, bad = t.client("good"), t.client("bad")
        leave(b, good, "good")
        with with_leftovers(b, bad, "bad") as c:
            t.revoke("bad")
            assert c.expect(DISCONNECT, timeout=WAIT).code == NOT_AUTHORIZED
        assert_only_good_leftovers_arrive(b, dropped=2)


@pytest.mark.parametrize("check", ["ocsp.check_clients = true", pytest.param("enable_crl_check = true", marks=pytest.mark.slow)])
def test_a_node_without_the_listener_asks_about_waiting_wills_and_delayed_messages(tmp_path, check):
    with told(tmp_path) as t, Broker((tls := listener("default", t.ca.pem, check)) + "durable.shards = 2") as b:
        leave(b, t.client("good"), "good")
        leave(b, t.client("bad"), "bad")
        b.stop()
        t.revoke("bad")
        t.publish()
        shutil.rmtree(b.data_dir / "crl", ignore_errors=True)
        b.conf_file.write_text(b.conf_file.read_text().replace(tls, ""))
        assert_only_good_leftovers_arrive(b.start(), dropped=2)


def send_delayed(b, tls, payload):
    """All have one topic and one client ID, so they are published in order."""
    with Client(b.port("ssl:default"), tls=tls) as c:
        assert c.connect("sender").code == 0
        assert c.publish("$delayed/600/left", payload, 1).code < 0x80


@contextmanager
def watching_when_due(b):
    with Client(b.port()) as watcher:
        assert watcher.connect("watcher", keepalive=0).code == 0
        watcher.subscribe("left", 1)
        b.advance_clock(610)
        yield watcher


@pytest.mark.parametrize("restarts", [pytest.param(True, marks=pytest.mark.slow), False])
def test_the_responder_is_asked_when_a_delayed_message_is_due(tmp_path, restarts):
    with told(tmp_path) as t, Broker(listener("default", t.ca.pem, "ocsp.check_clients = true") + "durable.shards = 2") as b:
        good = t.client("good")
        send_delayed(b, t.client("bad"), "bad")
        for n in range(20):
            send_delayed(b, good, str(n))
        t.revoke("bad")
        if restarts:
            b.restart()
            t.server.answers["/ocsp"] = (500, None)
        with watching_when_due(b) as watcher:
            if restarts:
                eventually(lambda: "delayed_postponed reason=certificate_status_unknown" in b.log_text())
                t.server.answers["/ocsp"] = t.answer
                b.advance_clock(10)
            assert [int(watcher.message().payload) for _ in range(20)] == list(range(20))


@pytest.mark.slow
def test_every_node_drops_the_delayed_messages_of_a_revoked_intermediate(tmp_path):
    """Only the first node sees the certificates. The topics spread over the shards, and so over their leaders."""
    with told(tmp_path) as t:
        middle = Authority(tmp_path, "middle", t.ca, f"authorityInfoAccess=OCSP;URI:{t.server.url}/ocsp\n")
        (t.ca.folder / "middle.pem").write_text(middle.pem.read_text())
        t.server.answers["/middle"] = lambda request: (200, middle.ocsp(request[3]), "application/ocsp-response")
        bad = middle.client("bad", extensions=f"extendedKeyUsage=clientAuth\nauthorityInfoAccess=OCSP;URI:{t.server.url}/middle\n")
        with Cluster(3, listener("default", t.ca.pem, "ocsp.check_clients = true")) as nodes, Client(nodes[1].port()) as watcher:
            nodes[0].barrier()
            for name, tls in (("bad", bad), ("good", t.client("good"))):
                with Client(nodes[0].port("ssl:default"), tls=tls) as c:
                    assert c.connect(name).code == 0
                    for n in range(12):
                        assert c.publish(f"$delayed/600/{n}/left", name, 1).code < 0x80
            t.revoke("middle")
            t.server.answers["/middle"] = (500, None)
            assert watcher.connect("watcher", keepalive=0, properties={"session_expiry_interval": 3600}).code == 0
            watcher.subscribe("+/left", 1)
            nodes[0].advance_clock(610)
            assert [watcher.message().payload for _ in range(12)] == [b"good"] * 12


def test_changed_rules_judge_wills_and_delayed_messages_by_the_certificate(tmp_path):
    ca, rules = Authority(tmp_path, "ca"), tmp_path / "acl.conf"
    rules.write_text("{allow, all}.")
    conf = f'durable.shards = 2, authorization {{ recheck_sessions = true, sources = [{{ type = file, path = "{rules}" }}] }}'
    with Broker(listener("default", ca.pem) + conf) as b:
        leave(b, ca.client("good"), "good")
        leave(b, ca.client("other"), "bad")
        rules.write_text('{allow, all, subscribe, all}. {allow, all, publish, ["left/${cert_common_name}"]}. {deny, all}.')
        b.restart()
        assert_only_good_leftovers_arrive(b, dropped=2)


def test_lists_may_be_files(tmp_path):
    ca = Authority(tmp_path, "offline")
    good, bad = ca.client("good"), ca.client("bad")
    lists = tmp_path / "lists.pem"
    ca.crl()
    lists.write_bytes((ca.folder / "crl.pem").read_bytes())
    conf = listener("default", ca.pem, "enable_crl_check = true") + f'crl_cache.files = ["{lists}"]'
    with Broker(conf, listeners=()) as b:
        with Client(b.port("ssl:default"), tls=bad) as c:
            assert c.connect("bad").code == 0
            ca.revoke("bad")
            ca.crl()
            lists.write_bytes((ca.folder / "crl.pem").read_bytes())
            assert c.expect(DISCONNECT, timeout=WAIT).code == NOT_AUTHORIZED    # nobody told the broker
        assert (code(b, good), code(b, bad)) == (0, IN_HANDSHAKE)


@pytest.mark.tsan
def test_a_resumed_session_is_no_way_round_the_list(tmp_path):
    ca = Authority(tmp_path, "offline")
    tls = ca.client("bad")
    tls.maximum_version = ssl.TLSVersion.TLSv1_2    # Python tells the session right after the handshake
    ca.crl()
    conf = listener("default", ca.pem, "enable_crl_check = true, session_tickets = stateless, reuse_sessions = true")
    with Broker(conf + f'crl_cache.files = ["{ca.folder}/crl.pem"]', listeners=()) as b:
        with Client(b.port("ssl:default"), tls=tls) as c:
            assert c.connect("before").code == 0
            session = c.sock.session
        ca.revoke("bad")
        ca.crl()
        ctl(b, "conf", "reload")
        with Client(b.port("ssl:default")) as c:
            c.sock = tls.wrap_socket(c.sock, server_hostname="localhost", session=session)
            assert c.connect("after").code == NOT_AUTHORIZED
            assert c.sock.session_reused


@pytest.mark.slow
def test_a_responder_is_asked_about_clients(tmp_path):
    with told(tmp_path) as t:
        good, bad = t.client("good"), t.client("bad")
        t.revoke("bad")
        conf = listener("default", t.ca.pem, "ocsp { check_clients = true, refresh_interval = 1s }")
        conf += listener("patient", t.ca.pem, f'ocsp {{ check_clients = true, client_responder_url = "{t.server.url}/ocsp" }}')
        with Broker(conf, listeners=()) as b:
            assert (code(b, good), code(b, bad)) == (0, NOT_AUTHORIZED)
            with Client(b.port("ssl:default"), tls=good) as c:
                assert c.connect("c").code == 0
                t.revoke("good")
                assert c.expect(DISCONNECT, timeout=WAIT).code == NOT_AUTHORIZED
            assert since(b, {}) == {"refused.revoked": 1, "revoked": 1}
            other = t.client("other")
            asked = t.asked("/ocsp")
            assert [code(b, other, name="ssl:patient") for _ in range(5)] == [0] * 5
            assert t.asked("/ocsp") == asked + 1    # remembered


@pytest.mark.slow
def test_a_responder_is_asked_about_authorities_as_well(tmp_path):
    """About the one in the middle the responder that it names, not the one of its clients."""
    with told(tmp_path) as t:
        middle = Authority(tmp_path, "middle", t.ca, f"authorityInfoAccess=OCSP;URI:{t.server.url}/ocsp\n")
        t.server.answers["/clients"] = lambda request: (200, middle.ocsp(request[3]), "application/ocsp-response")
        options = f'ocsp {{ check_clients = true, refresh_interval = 1s, client_responder_url = "{t.server.url}/clients" }}'
        with Broker(listener("default", t.ca.pem, options), listeners=()) as b:
            with Client(b.port("ssl:default"), tls=middle.client("device")) as c:
                assert c.connect("device").code == 0
                t.revoke("../middle/ca")
                assert c.expect(DISCONNECT, timeout=WAIT).code == NOT_AUTHORIZED
            assert "client_disconnected reason=certificate_revoked" in b.log_text()


def test_an_answer_of_somebody_else_counts_for_nothing(tmp_path):
    """Signed by another authority of the same name, and none at all."""
    with told(tmp_path) as t:
        (tmp_path / "liar").mkdir()
        liar = Authority(tmp_path / "liar", "told")
        (liar.folder / "index.txt").write_text((t.ca.folder / "index.txt").read_text())
        tls = t.client("device")
        t.crl = liar.crl()
        t.server.answers["/ocsp"] = (200, b"\x30\x03\x0a\x01\x06")    # unauthorized
        conf = listener("default", t.ca.pem, "enable_crl_check = true, ocsp.check_clients = true")
        with Broker(conf, listeners=()) as b:
            assert code(b, tls) == UNAVAILABLE
            assert "not signed by the certificate's issuer" in b.log_text()
            assert "ocsp_status_not_known" in b.log_text()


# ---- our own certificate ----

def test_clients_that_ask_are_told_that_our_certificate_is_good(tmp_path):
    """Also when it was chosen by the name they asked for, and another authority issued it."""
    with told(tmp_path) as t:
        ca, other = t.ca, Authority(tmp_path, "other")
        t.server.answers["/other"] = lambda request: (200, other.ocsp(request[3]), "application/ocsp-response")
        ca.issue("localhost", extensions="subjectAltName=DNS:localhost\n")
        ca.issue("plant", extensions="subjectAltName=DNS:plant.example\n")
        other.issue("office", extensions=f"subjectAltName=DNS:office.example\nauthorityInfoAccess=OCSP;URI:{t.server.url}/other\n")
        bundle = tmp_path / "office.pem"
        bundle.write_text((other.folder / "office.pem").read_text() + other.pem.read_text())
        named = json.dumps([{"certfile": f"{ca.folder}/plant.pem", "keyfile": f"{ca.folder}/plant.key"},
                            {"certfile": str(bundle), "keyfile": f"{other.folder}/office.key"}])
        stapling = f'ocsp {{ enable_ocsp_stapling = true, responder_url = "{t.server.url}/ocsp", issuer_pem = "{ca.pem}", refresh_interval = 1s }}'
        conf = "".join(f"""listeners.{kind}.default {{ enable = true, bind = "127.0.0.1:0", ssl_options {{ certfile = "{ca.folder}/localhost.pem",
            keyfile = "{ca.folder}/localhost.key", sni_certs = {named}, {stapling} }} }}\n""" for kind in ("ssl", "wss"))

        def told_by(b, kind, name="localhost"):
            command = ["openssl", "s_client", "-connect", f"127.0.0.1:{b.port(f'{kind}:default')}", "-CAfile", ca.pem, "-status", "-servername", name]
            return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60).stdout

        with Broker(conf, listeners=()) as b:
            for kind, name in (("ssl", "localhost"), ("wss", "localhost"), ("ssl", "plant.example"), ("ssl", "office.example")):
                assert eventually(lambda: "Cert Status: good" in told_by(b, kind, name), WAIT), told_by(b, kind, name)
            t.revoke("localhost")
            assert eventually(lambda: "Cert Status: revoked" in told_by(b, "ssl"), WAIT)
            assert eventually(lambda: "our certificate is revoked" in b.log_text(), WAIT)
