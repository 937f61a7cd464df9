"""Tokens, and an HTTP server that is asked: who is let in, what comes with it, and what happens when it fails."""
import base64
import hashlib
import hmac
import json
import re
import ssl
import subprocess
import threading
import time

import pytest

from support.waiting import eventually
from support.nodes.login import BAD_PASSWORD, BUSY, NOT_AUTHORIZED, UNAVAILABLE, chain, code, ctl, may_publish, metrics, refused
from support.nodes.api import Api
from support.nodes.broker import SECURE, Broker, certificates
from support.nodes.ctl import ok
from support.servers.http_auth import HttpAuth
from support.mqtt.mqtt_raw import CONNACK, DISCONNECT, Client, connect

SECRET = "a-secret-of-the-test"
BY_SITE = """
authorization { no_match = deny, sources = [{ type = file, rules = "{allow, all, publish, [\\"site/${client_attrs.site}\\"]}." }] }
"""


def url64(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def token(claims, secret=SECRET, header=None):
    text = url64(json.dumps(header or {"alg": "HS256"}).encode()) + "." + url64(json.dumps(claims).encode())
    return text + "." + url64(hmac.new(secret.encode(), text.encode(), hashlib.sha256).digest())


def jwt(**more):
    return {"mechanism": "jwt", "algorithm": "hmac-based", "secret": SECRET, **more}


@pytest.fixture(scope="module")
def with_jwt():
    with Broker(chain(jwt(verify_claims={"username": "${username}"})) + BY_SITE) as b:
        yield b


def test_a_token_is_a_password(with_jwt):
    b, now = with_jwt, time.time()
    cases = [
        (0, {"username": "u"}, {}),
        (0, {"username": "u", "exp": now + 3600, "nbf": now - 60, "iat": now - 60}, {}),
        (BAD_PASSWORD, {"username": "u", "exp": now - 1}, {}),
        (BAD_PASSWORD, {"username": "u", "exp": "tomorrow"}, {}),
        (BAD_PASSWORD, {"username": "u", "nbf": now + 3600}, {}),
        (BAD_PASSWORD, {"username": "other"}, {}),
        (BAD_PASSWORD, {}, {}),
        (BAD_PASSWORD, {"username": "u", "acl": [{"permission": "perhaps"}]}, {}),
        (NOT_AUTHORIZED, {"username": "u"}, {"secret": "another"}),
        (NOT_AUTHORIZED, {"username": "u"}, {"header": {"alg": "none"}}),
    ]
    before = metrics(b)
    for expected, claims, how in cases:
        assert code(b, "u", token(claims, **how)) == expected, (claims, how)
    assert code(b, "u", "no token") == NOT_AUTHORIZED
    assert code(b, "u") == NOT_AUTHORIZED
    assert refused(b, before) == {"token_expired": 2, "token_not_yet": 1, "token_claim": 2, "bad_acl": 1,
                                  "token_signature": 1, "token_malformed": 2, "token_missing": 1}
    assert SECRET not in b.log_text() and "eyJ" not in re.sub(r'clientid="\w+"', "", b.log_text())    # assigned IDs are random
    assert SECRET not in ctl(b, "conf", "show")


@pytest.mark.slow
def test_who_came_with_a_token_goes_when_it_expires(with_jwt):
    for life in (2, 8, 32):    # a busy machine may be later than the end of a short one
        with Client(with_jwt.port()) as c:
            let_in = c.connect("expiring", username="u", keepalive=0,
                               password=token({"username": "u", "exp": time.time() + life})).code == 0
            if let_in:
                assert c.expect(DISCONNECT, timeout=60).code == NOT_AUTHORIZED
                break
    assert let_in
    assert metrics(with_jwt)["authentication.expired"] >= 1


NEW_FORM, OLD_FORM = [{"permission": "allow", "action": "publish", "topic": "of/${clientid}"}], {"pub": ["of/${clientid}"]}


@pytest.mark.parametrize("claims, answers", [
    ({"acl": NEW_FORM}, (True, False, False, False)), ({"acl": OLD_FORM}, (True, False, False, False)),
    ({}, (False, False, False, False)), ({"client_attrs": {"site": "s1"}}, (False, False, True, False)),
    ({"is_superuser": True}, (True, True, True, True))], ids=("new form", "old form", "none", "attributes", "superuser"))
def test_a_token_says_what_its_client_may_do(with_jwt, claims, answers):
    with Client(with_jwt.port()) as c:
        assert c.connect("mine", username="u", password=token({"username": "u", **claims})).code == 0
        codes = (*(c.publish(t, b"", 1).code for t in ("of/mine", "of/other", "site/s1")), *c.subscribe("of/mine").codes)
        assert tuple(code != NOT_AUTHORIZED for code in codes) == answers


def rsa_key(folder, name):
    """A private key, and what a JWKS says of it."""
    path = folder / f"{name}.pem"
    subprocess.run(["openssl", "genrsa", "-out", path, "2048"], check=True, capture_output=True, timeout=60)
    out = subprocess.run(["openssl", "rsa", "-in", path, "-noout", "-modulus"], check=True, capture_output=True, timeout=60)
    modulus = bytes.fromhex(out.stdout.decode().strip().partition("=")[2])
    return path, {"kty": "RSA", "kid": name, "use": "sig", "n": url64(modulus), "e": "AQAB"}


def rsa_token(path, kid, claims):
    text = url64(json.dumps({"alg": "RS256", "kid": kid}).encode()) + "." + url64(json.dumps(claims).encode())
    signed = subprocess.run(["openssl", "dgst", "-sha256", "-sign", path], input=text.encode(), check=True,
                            capture_output=True, timeout=60)
    return text + "." + url64(signed.stdout)


OUR_CA = {"enable": True, "verify": "verify_peer", "cacertfile": str(certificates().ca)}


@pytest.mark.slow
def test_keys_behind_a_url_may_change(tmp_path):
    one, one_public = rsa_key(tmp_path, "one")
    two, two_public = rsa_key(tmp_path, "two")
    subprocess.run(["openssl", "rsa", "-in", one, "-pubout", "-out", tmp_path / "public.pem"], check=True, capture_output=True,
                   timeout=60)
    from_file = chain({"mechanism": "jwt", "algorithm": "public-key", "public_key": str(tmp_path / "public.pem")})
    in_a_file = f'\nlisteners.tcp.file {{ bind = "127.0.0.1:0", {from_file} }}'
    one, two = rsa_token(one, "one", {}), rsa_token(two, "two", {})
    with HttpAuth({"/keys": (200, {"keys": [one_public]})}, tls=True) as server:
        with Broker(chain({"mechanism": "jwt", "use_jwks": True, "endpoint": server.url + "/keys", "ssl": OUR_CA,
                           "refresh_interval": "1s"}) + in_a_file) as b:
            assert (code(b, "u", one, listener="tcp:file"), code(b, "u", two, listener="tcp:file")) == (0, NOT_AUTHORIZED)
            assert eventually(lambda: code(b, "u", one) == 0)    # a start does not wait for ever for the first keys
            assert code(b, "u", two) == NOT_AUTHORIZED
            server.answers["/keys"] = (200, {"keys": [two_public]})
            assert eventually(lambda: code(b, "u", two) == 0)
            assert code(b, "u", one) == NOT_AUTHORIZED
            server.answers["/keys"] = (500, None)    # the last good keys hold
            asked = len(server.asked)
            assert eventually(lambda: code(b, "u", two) == 0 and len(server.asked) > asked)
            assert code(b, "u", two) == 0


# ---- HTTP ----

def http(server, path="/auth", **more):
    return {"mechanism": "password_based", "backend": "http", "url": server.url + path, "request_timeout": "1m", **more}


NO_CACHE = "\nauthentication_settings.node_cache.enable = false"


def test_a_server_decides_in_emqx_words():
    later = int(time.time()) + 3600
    answers = {
        "allow": ((200, {"result": "allow"}), 0),
        "empty": ((204, None), 0),
        "more": ((200, {"result": "allow", "is_superuser": True, "client_attrs": {"site": "s1"}, "expire_at": later,
                        "acl": [{"permission": "allow", "action": "publish", "topic": "a"}]}), 0),
        "form": ((200, "result=allow&is_superuser=true", "application/x-www-form-urlencoded"), 0),
        "east": ((200, {"result": "allow", "client_attrs": {"site": "east"}}), 0),
        "deny": ((200, {"result": "deny"}), NOT_AUTHORIZED),
        "expired": ((200, {"result": "allow", "expire_at": 5}), NOT_AUTHORIZED),
        "ignore": ((200, {"result": "ignore"}), NOT_AUTHORIZED),
        "forbidden": ((403, None), NOT_AUTHORIZED),
        "text": ((200, "allow", "text/plain"), UNAVAILABLE),
        "broken": ((500, None), UNAVAILABLE),
    }
    with HttpAuth({"/auth": lambda asked: answers[json.loads(asked[3])["user"]][0]}) as server:
        authn = http(server, method="post", body={"user": "${username}", "pass": "${password}", "from": "${peerhost}"},
                     headers={"x-client": "${clientid}", "authorization": "Bearer of-the-test"})
        settings = "\nauthentication_settings.ignore_backend_failures = false\nmqtt { strict_mode = false, idle_timeout = 10m }"
        with Broker(chain(authn) + NO_CACHE + settings + BY_SITE) as b:
            for user, (_, expected) in answers.items():
                assert code(b, user, "geheim", client_id="c") == expected, user
            method, _, headers, body = server.asked[0]
            assert method == "POST" and headers["x-client"] == "c" and headers["content-type"] == "application/json"
            assert json.loads(body) == {"user": "allow", "pass": "geheim", "from": "127.0.0.1"}
            assert [may_publish(b, "site/east", user, "x") for user in ("allow", "east", "form")] == [False, True, True]
            assert [may_publish(b, "elsewhere", user, "x") for user in ("east", "form")] == [False, True]    # a super-user
            asked = len(server.asked)
            assert code(b, "allow", "x", client_id="evil\r\nx-admin: yes") == UNAVAILABLE    # no header of the client's making
            assert len(server.asked) == asked
            assert "geheim" not in b.log_text() and "of-the-test" not in ctl(b, "conf", "show")


def test_what_a_client_says_is_escaped_in_a_url():
    with HttpAuth({"/auth/u%2F%3Fadmin%3D1": (204, None)}) as server:
        authn = http(server, "/auth/${username}?fixed=1", method="get", body={"password": "${password}"})
        with Broker(chain(authn) + "\nmqtt.idle_timeout = 10m") as b:
            assert code(b, "u/?admin=1", "a&b=c") == 0
            assert server.asked[0][:2] == ("GET", "/auth/u%2F%3Fadmin%3D1?fixed=1&password=a%26b%3Dc")
            assert code(b, "u/?admin=1", "a&b=c") == 0    # remembered
            assert len(server.asked) == 1
            assert code(b, "..", "x") == NOT_AUTHORIZED    # no way to another place
            assert len(server.asked) == 1

            api = Api(b).login()
            known = api.get("/authentication/node_cache/status").json["metrics"]
            assert known["count"] == known["hits"]["value"] == 1 and known["memory"] > 0
            assert api.post("/authentication/node_cache/reset").status == 204
            assert code(b, "u/?admin=1", "a&b=c") == 0 and len(server.asked) == 2


def test_a_server_that_hangs_holds_up_nobody_else():
    with HttpAuth({"/auth": (204, None)}) as server:
        server.delay = 30
        authn = http(server, request_timeout="1s", pool_size=2, precondition="str_eq(username, 'remote')")
        conf = chain({"mechanism": "cinfo", "checks": [{"is_match": "str_eq(username, 'local')", "result": "allow"}]}, authn)
        with Broker(conf + "\nauthentication_settings.ignore_backend_failures = false") as b:
            waiting = [Client(b.port()) for _ in range(8)]
            for i, c in enumerate(waiting):
                c.send_bytes(connect(f"w{i}", 5, username="remote", password="x"))
            for _ in range(20):
                assert code(b, "local") == 0
            for c in waiting:
                assert c.expect(CONNACK, timeout=60).code == UNAVAILABLE
                c.close()
            assert refused(b) == {"backend_timeout": 8}


def test_only_so_many_wait_for_a_server():
    """One is asked about, two wait, and the others are told to come again: a flood of logins holds no memory."""
    go_on = threading.Event()
    with HttpAuth({"/auth": lambda _: (go_on.wait(60), (204, None))[1]}) as server:
        conf = chain(http(server, pool_size=1)) + "\nauthentication_settings.max_waiting = 2\nmqtt.idle_timeout = 10m"
        with Broker(conf) as b:
            clients = [Client(b.port()) for _ in range(5)]
            for i, c in enumerate(clients):
                c.send_bytes(connect(f"c{i}", 5, username=f"u{i}", password="x"))
            assert eventually(lambda: refused(b) == {"too_many_waiting": 2})
            go_on.set()
            assert sorted(c.expect(CONNACK, timeout=60).code for c in clients) == [0, 0, 0, BUSY, BUSY]
            for c in clients:
                c.close()


@pytest.mark.tsan
def test_an_answer_may_give_the_client_another_name_and_zone():
    """clientid_override and zone_override, as EMQX has them; what is no name, and no zone, is passed over."""
    answers = {"good": {"clientid_override": "press/7", "zone_override": "careful"},
               "bad": {"clientid_override": "x" * 70000, "zone_override": "nowhere"}}
    with HttpAuth({"/auth": lambda asked: (200, {"result": "allow", **answers[json.loads(asked[3])["u"]]})}) as server:
        conf = chain(http(server, method="post", body={"u": "${username}"})) + "\nmqtt.idle_timeout = 10m"
        conf += '\nzones.careful.mqtt.max_qos_allowed = 1\nlisteners.tcp.default.mountpoint = "of/${clientid}/"'
        with Broker(conf) as b, Client(b.port()) as c, Client(b.port()) as other, Client(b.port()) as plain:
            connack = c.connect("mine", username="good", password="x")
            assert connack.code == 0 and dict(connack.properties)["maximum_qos"] == 1
            assert other.connect("press/7", username="good", password="x").code == 0
            assert c.expect(DISCONNECT).code == 0x8E    # taken over: it is the same client
            other.subscribe("t")
            other.publish("t", "in its own place")
            assert other.message().payload == b"in its own place"
            connack = plain.connect("mine", username="bad", password="x")
            assert connack.code == 0 and "maximum_qos" not in dict(connack.properties)
            assert "clientid_not_overridden" in b.log_text() and "zone_not_overridden" in b.log_text()


def test_a_server_may_be_shown_the_clients_certificate():
    certs = certificates()
    body = {"pem": "${cert_pem}", "serial": "${cert_serial}", "issuer": "${cert_issuer}", "print": "${cert_fingerprint}"}
    with HttpAuth({"/auth": (204, None)}, tls=True) as server:
        asking = http(server, method="post", body=body)
        conf = chain(asking | {"ssl": OUR_CA}) + "\nmqtt.idle_timeout = 10m"
        conf += f'\nlisteners.tcp.strange {{ bind = "127.0.0.1:0", {chain(asking | {"ssl": OUR_CA | {"cacertfile": ""}})} }}'
        conf += "\nauthentication_settings.ignore_backend_failures = false"
        conf += "\nlisteners.ssl.default.ssl_options.verify = verify_peer"
        tls = ssl.create_default_context(cafile=certs.ca)
        tls.load_cert_chain(certs.client_cert, certs.client_key)
        with Broker(conf, listeners=("ssl",)) as b, Client(b.port("ssl:default"), tls=tls) as c:
            assert code(b, "u", "p", listener="tcp:strange") == UNAVAILABLE    # signed by nobody it knows
            assert c.connect("c", username="u", password="p").code == 0
        seen = json.loads(server.asked[0][3])
        of = subprocess.run(["openssl", "x509", "-in", certs.client_cert, "-noout", "-serial", "-fingerprint", "-sha256"],
                            capture_output=True, text=True, check=True, timeout=60).stdout
        serial, fingerprint = (line.partition("=")[2] for line in of.splitlines())
        assert seen == {"pem": certs.client_cert.read_text(), "serial": serial, "issuer": "CN=Test CA",
                        "print": fingerprint.replace(":", "").lower()}


def test_a_change_of_rules_asks_a_client_with_expired_rules_to_log_in_again():
    def log_in(lifetime_s):
        c = Client(b.port(), 5)
        password = token({"exp": int(time.time()) + lifetime_s, "acl": {"all": ["j/#"]}})
        assert c.connect("c", username="u", password=password, keepalive=0, clean=False, properties={"session_expiry_interval": 86400}).code == 0
        return c

    conf = SECURE + chain(jwt(disconnect_after_expire=False))
    with Broker(conf) as b:
        with log_in(600) as c:
            assert c.subscribe("j/#", 1).codes == [1]
            b.advance_clock(700)
            assert c.is_open()
            b.write_conf(conf + '\nauthorization.roles.other { match.username = x, rules = [{ permission = allow, action = all, topic = x }] }')
            ok(b, "conf", "reload")
            assert c.expect(DISCONNECT).code == 0x87
        with log_in(6000) as c:
            assert c.connack.session_present and "subscription_suspended" not in b.log_text()
