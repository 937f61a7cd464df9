"""mqtt.session_owner: who may resume or take over a session."""
import ssl
import subprocess

import pytest
from support.mqtt.durable_steps import KEPT, send
from support.mqtt.mqtt_raw import Client
from support.nodes.broker import Broker, certificates
from support.nodes.ctl import ok

NOT_AUTHORIZED = 0x87
MUTUAL = "node.workers = 2\nlisteners.ssl.default.ssl_options.verify = verify_peer\n"
SECURE = MUTUAL + "profile = secure\nauthorization.no_match = allow\n"


@pytest.fixture(name="tls", scope="module")
def client_contexts(tmp_path_factory):
    """By name. "renewed" has another key and the subject of "plc1"."""
    folder, ca, contexts = tmp_path_factory.mktemp("owners"), certificates().ca, {None: None}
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
