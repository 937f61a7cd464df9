"""mqtt.session_owner: who may resume or take over a session. The table of docs/secure/trust.md drives the first tests."""
import itertools
import re
import ssl
import subprocess

import pytest
from support.mqtt.durable_steps import KEPT, send
from support.mqtt.mqtt_raw import CONNACK, Client
from support.mqtt.mqtt_raw import connect as connect_packet
from support.nodes import plant_access
from support.nodes.broker import ROOT, Broker, certificates
from support.nodes.cluster import Cluster, Node
from support.nodes.ctl import ok
from support.servers.http_auth import HttpAuth
from support.servers.tokens import AUTHENTICATOR, token

NOT_AUTHORIZED, WITH_WILL = 0x87, 0x04
MUTUAL = "node.workers = 2\nlisteners.ssl.default.ssl_options.verify = verify_peer\n"
SECURE = MUTUAL + "profile = secure\nauthorization.no_match = allow\n"


@pytest.fixture(name="tls", scope="module")
def shared_contexts(tmp_path_factory):
    return client_contexts(tmp_path_factory.mktemp("owners"))


def client_contexts(folder):
    """By name. "renewed" has another key and the subject of "plc1"."""
    ca, contexts = certificates().ca, {None: None}
    for name, subject in (("plc1", "plc1"), ("renewed", "plc1"), ("plc2", "plc2")):
        key, cert = folder / f"{name}.key", folder / f"{name}.pem"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                        "-keyout", key, "-out", cert, "-subj", f"/CN={subject}", "-CA", ca, "-CAkey",
                        ca.with_name("ca.key")], check=True, capture_output=True, timeout=60)
        contexts[name] = ssl.create_default_context(cafile=ca)
        contexts[name].load_cert_chain(cert, key)
    return contexts


def connect(b, context, client_id, clean=False, properties=KEPT, **how):
    c = Client(b.port("ssl:default" if context else "tcp:default"), tls=context)
    c.connect(client_id, clean=clean, properties=properties, **how)
    return c


def documented_cases():
    """(last client, next client, whether that gets the session)"""
    table = re.search(r"^\| last client \|.*?\n\n", (ROOT / "docs/secure/trust.md").read_text(), re.M | re.S)[0]
    rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in table.strip().splitlines()[2:])
    return [(*pair, {"yes": True, "no": False}[gets]) for last, following, gets in rows
            for pair in itertools.product(last.split("; "), following.split("; "))]


def plant(b):
    """With a user for each case of a deleted one."""
    plant_access.prepared(b, '{deny, {user, "vendor"}, all, ["closed"]}. {allow, all}.')
    with (b.folder / "users.csv").open("a") as users:
        users.writelines(f"former{number},pw,false\n" for number in range(len(CASES)))
    return b


CASES = documented_cases()
PLANT = plant_access.CONF.replace(", zone = memory", "") + f"""
    listeners.ssl.devices {{ bind = "127.0.0.1:0", enable_authn = false
      ssl_options {{ verify = verify_peer, fail_if_no_peer_cert = true, cacertfile = "%(ca)s", certfile = "%(cert)s", keyfile = "%(key)s" }} }}
    listeners.tcp.anonymous {{ bind = "127.0.0.1:0", enable_authn = false }}
    listeners.tcp.a {{ bind = "127.0.0.1:0", mountpoint = "a/" }}
    listeners.tcp.b {{ bind = "127.0.0.1:0", mountpoint = "b/" }}
    listeners.tcp.tokens {{ bind = "127.0.0.1:0", authentication = [{{ {AUTHENTICATOR} }}] }}
    listeners.tcp.by_id {{ bind = "127.0.0.1:0"
      authentication = [{{ {AUTHENTICATOR}, verify_claims {{ id = "${{clientid}}", name = "${{username}}" }} }}] }}
"""


def plant_conf(more=""):
    files = certificates()
    return PLANT % {"ca": files.ca, "cert": files.server_cert, "key": files.server_key} + more


def arrive(b, tls, who, number, **how):
    """Returns the client, and its mountpoint."""
    client_id, narrower = f"c{number}", [{"permission": "deny", "action": "all", "topic": "closed"}]
    listener, name, password = {
        "a certificate": ("plc1", None, None),
        "a renewed certificate": ("renewed", None, None),
        "another certificate": ("plc2", None, None),
        **dict.fromkeys(("a user", "that user"), ("default", "scada", "pw")),
        "another user": ("default", "vendor", "pw"),
        "a deleted user": ("default", f"former{number}", "pw"),
        **dict.fromkeys(("a user with a mountpoint", "that user with a mountpoint"), ("a", "scada", "pw")),
        "that user with another mountpoint": ("b", "scada", "pw"),
        "a token": ("tokens", "scada", token(sub="scada")),
        "a narrower token with that `sub`": ("tokens", "other", token(sub="scada", acl=narrower)),
        "a token with another `sub`": ("tokens", "scada", token(sub="vendor")),
        "a proved client ID": ("by_id", "monday", token(id=client_id, name="monday")),
        "that ID under another user name": ("by_id", "tuesday", token(id=client_id, name="tuesday")),
        "anonymous": ("anonymous", None, None),
        **dict.fromkeys(("anonymous with a name", "anonymous with that name"), ("anonymous", "scada", None)),
    }[who]
    c = Client(b.port("ssl:devices" if listener in tls else f"tcp:{listener}"), tls=tls.get(listener))
    c.connect(client_id, username=name, password=password, keepalive=0, **{"clean": False, "properties": KEPT} | how)
    return c, f"{listener}/" if listener in ("a", "b") else ""


def leave_sessions(b, tls, cases, will=None):
    """Each has one message that every client may read, and one that some may not."""
    for number, (last, _, _) in cases:
        c, _ = arrive(b, tls, last, number, will=will)
        plant_access.subscribed(c, "closed", "open").disconnect(*[WITH_WILL] * bool(will))
    for topic, number in ("closed", 0), ("open", 1), ("a/closed", 0), ("a/open", 1):
        plant_access.send(b, topic, [number])


def delete_former_users(*nodes):
    for b in nodes:
        ok(plant_access.prepared(b, (b.folder / "acl.conf").read_text()), "conf", "reload")


def check_next_clients(b, tls, cases, has_backlog=True, home=None):
    for number, (last, following, gets) in cases:
        if not gets:
            for clean in False, True:
                with arrive(b, tls, following, number, clean=clean)[0] as c:
                    assert c.connack.code == NOT_AUTHORIZED, (last, following)
        c, mountpoint = arrive(b if gets else home or b, tls, following if gets else last, number)
        with c:
            assert c.connack.code == 0, (last, following)
            if gets and not has_backlog:
                continue
            is_narrower = gets and following in ("another user", "a narrower token with that `sub`")
            expected = [] if gets and mountpoint else [1] if is_narrower else [0, 1]
            assert c.connack.session_present and sorted(plant_access.take(c, len(expected))) == expected, (last, following)
            b.barrier()
            assert c.drain() == [], (last, following)


@pytest.mark.parametrize("where", ["memory", "durable", "restarted", "imported"])
def test_who_gets_a_session(tls, where, tmp_path):
    conf = plant_conf("durable_sessions.enable = false" * (where == "memory"))
    cases = [case for case in enumerate(CASES) if where != "imported" or case[1][0] != "a deleted user"]
    with plant(Broker(conf)) as b:
        leave_sessions(b, tls, cases)
        delete_former_users(b)
        if where != "imported":
            return check_next_clients(b.restart() if where == "restarted" else b, tls, cases)
        ok(b, "data", "export", tmp_path / "export.tar.gz")
    with plant(Broker(conf)) as b:
        ok(b, "data", "import", tmp_path / "export.tar.gz")
        check_next_clients(b, tls, cases)


@pytest.mark.parametrize("durable", [True, False])
def test_an_import_gives_each_kind_of_owner_its_pending_will(tls, durable, tmp_path):
    conf = plant_conf(f"durable_sessions.enable = {str(durable).lower()}\n")
    cases = [case for case in enumerate(CASES) if case[1][0] != "a deleted user"]
    with plant(Broker(conf)) as b:
        leave_sessions(b, tls, cases, {"topic": "gone", "qos": 1, "properties": [("will_delay_interval", 1800)]})
        b.barrier()
        ok(b, "data", "export", tmp_path / "export")
    with plant(Broker(conf)) as b:
        assert f"pending wills: {len(cases)}" in ok(b, "data", "import", tmp_path / "export")
        check_next_clients(b, tls, cases)


@pytest.mark.slow
@pytest.mark.parametrize("durable", [True, False])
def test_who_gets_a_session_on_another_node(tls, durable):
    with Cluster(2, plant_conf(f"durable_sessions.enable = {str(durable).lower()}\n"), make=lambda _, text: plant(Node(text))) as (home, other):
        leave_sessions(home, tls, list(enumerate(CASES)))
        delete_former_users(home, other)
        home.barrier()
        check_next_clients(other, tls, list(enumerate(CASES)), durable, home)


def test_who_may_end_the_connection_of_a_clean_session(tls):
    with plant(Broker(plant_conf())) as b:
        for number, (last, following, gets) in enumerate(CASES):
            if last != "a deleted user":
                with arrive(b, tls, last, number, clean=True, properties=())[0] as first, arrive(b, tls, following, number)[0] as second:
                    assert second.connack.code == (0 if gets else NOT_AUTHORIZED), (last, following)
                    assert first.expect_close()[-1].code == 0x8E if gets else first.is_open()


def check_owners_of_older_rows(tls, before, program):
    """With `any`, a row has a user name and no owner, like those of 0.7.0."""
    owners = ("a user", "a user with a mountpoint", "anonymous", "anonymous with a name", "a deleted user")
    cases = [(number, (last, following, gets)) for number, (last, following, gets) in enumerate(CASES)
             if gets or last in owners and following not in ("anonymous with that name", "that user with a mountpoint")]
    b = plant(Broker(plant_conf(before)))
    b.program = program
    with b:
        leave_sessions(b, tls, cases)
        delete_former_users(b)
        b.write_conf(b.conf_file.read_text().replace(before, ""))
        b.stop()
        b.program = None
        check_next_clients(b.start(), tls, cases)


def test_sessions_that_were_stored_without_owners_belong_to_their_users(tls):
    check_owners_of_older_rows(tls, "mqtt.session_owner = any\n", None)


def assert_others_are_refused(b, tls, client_id):
    for name in ("plc2", None):
        for clean in (False, True):
            with connect(b, tls[name], client_id, clean) as c:
                assert c.connack.code == NOT_AUTHORIZED


@pytest.mark.parametrize("durable", [True, False])
def test_a_session_belongs_to_its_certificate_subject_in_the_secure_profile(tls, durable):
    with Broker(SECURE + f"durable_sessions.enable = {str(durable).lower()}", listeners=("tcp", "ssl")) as b:
        with connect(b, tls["plc1"], "transient", True, ()) as c:
            assert_others_are_refused(b, tls, "transient")
            assert c.is_open()
        with connect(b, tls["plc1"], "line") as c:
            c.subscribe("orders", 1)
            assert_others_are_refused(b, tls, "line")
            c.disconnect()
        send(b, "orders", [b"secret"])
        if durable:
            b.restart()
        assert_others_are_refused(b, tls, "line")
        assert "connect_refused reason=session_owner_differs" in b.log_text()
        with connect(b, tls["renewed"], "line") as c:
            assert c.connack.session_present and c.message().payload == b"secret"
            c.disconnect()
        ok(b, "clients", "kick", "line")
        with connect(b, tls["plc2"], "line") as c:
            assert (c.connack.code, c.connack.session_present) == (0, False)


def test_a_session_without_an_owner_takes_the_next_one(tls):
    with Broker(MUTUAL, listeners=("tcp", "ssl")) as b:
        for name in ("plc1", "plc2"):    # the legacy profile admits anybody
            with connect(b, tls[name], "line") as c:
                assert c.connack.code == 0
        b.conf_file.write_text(b.conf_file.read_text() + "mqtt.session_owner = certificate\n")
        b.restart()
        with connect(b, tls["plc1"], "line") as c:
            assert c.connack.session_present
        assert_others_are_refused(b, tls, "line")


def test_a_session_can_belong_to_a_user_name():
    with Broker("mqtt.session_owner = username") as b:
        for username, code in (("anna", 0), ("bert", NOT_AUTHORIZED), (None, NOT_AUTHORIZED), ("anna", 0)):
            with connect(b, None, "line", username=username) as c:
                assert c.connack.code == code


@pytest.mark.parametrize("expiry, code", [((), 0), (KEPT, NOT_AUTHORIZED)], ids=["clean", "kept"])
def test_a_closed_connection_holds_its_client_id_only_if_its_session_stays(expiry, code):
    """The broker reads the second CONNECT before it reads the end of the first connection."""
    with Broker("mqtt.session_owner = username, node.workers = 1") as b, Client(b.port()) as second:
        with connect(b, None, "line", True, expiry, username="anna"):
            b.barrier()
            b.stand_still()
            second.send_bytes(connect_packet("line", second.version, username="bert"))
        b.go_on()
        assert second.expect(CONNACK).code == code


@pytest.mark.parametrize("sent, answer, code", [
    ("username clientid", {}, NOT_AUTHORIZED), ("username clientid", {"clientid_override": "line"}, 0), ("clientid", {}, 0)])
def test_a_login_server_proves_a_client_id_only_if_it_must_have_checked_it(sent, answer, code):
    body = ", ".join(f'{name} = "${{{name}}}"' for name in [*sent.split(), "password"])
    with HttpAuth({"/login": (200, {"result": "allow"} | answer)}) as server, Broker(SECURE + f"""authentication = [{{
            mechanism = password_based, backend = http, method = post, url = "{server.url}/login", body {{ {body} }} }}]""") as b:
        for username, expected in ("anna", (0, False)), ("bert", (code, code == 0)), ("anna", (0, True)):
            with connect(b, None, "line", username=username, password="pw") as c:
                assert (c.connack.code, c.connack.session_present) == expected
