"""Tokens, key sets, login servers, directories and databases behave as their standards and EMQX expect."""
import base64
import hashlib
import hmac
import json
import time
from contextlib import ExitStack

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.broker import Broker, certificates
from support.nodes.login import BAD_PASSWORD, NOT_AUTHORIZED, UNAVAILABLE, chain, code, may_publish
from support.servers.authority import openssl
from support.servers.databases import Ldap, Postgres, Redis, RedisCluster, Sentinel
from support.servers.gate import Gate
from support.servers.http_auth import HttpAuth
from support.waiting import eventually

STRICT = ("authentication_settings { ignore_backend_failures = false, node_cache.enable = false }\n"
          "authorization { no_match = deny, sources = [] }\n")


def listeners(**authenticators):
    return "".join(f'listeners.tcp.{name} {{ bind = "127.0.0.1:0", {chain(a)} }}\n' for name, a in authenticators.items())


# ---- tokens ----

def url64(data):
    return base64.urlsafe_b64encode(data.encode() if isinstance(data, str) else data).rstrip(b"=").decode()


def token(claims, key="one"):
    text = url64(json.dumps({"alg": "HS256", "kid": key})) + "." + url64(json.dumps(claims))
    return text + "." + url64(hmac.new(key.encode(), text.encode(), hashlib.sha256).digest())


def key_set(*keys):
    return 200, {"keys": [{"kty": "oct", "kid": key, "k": url64(key)} for key in keys]}


def test_claims_have_the_forms_that_emqx_takes():
    now = int(time.time())
    cases = [(0, {"aud": ["account", "mqtt"]}), (BAD_PASSWORD, {"aud": ["account"]}), (BAD_PASSWORD, {"aud": []}),
             (BAD_PASSWORD, {"aud": "mqtt\0x"}), (0, {"iat": now + 3600}), (0, {"iat": "yesterday"}),
             (0, {"exp": str(now + 3600), "nbf": str(now - 60)}), (BAD_PASSWORD, {"exp": str(now - 60)}),
             (BAD_PASSWORD, {"nbf": str(now + 3600)}), (BAD_PASSWORD, {"exp": 0}), (BAD_PASSWORD, {"exp": None}),
             (0, {"exp": 10 ** 25}), (0, {"note": "a\0b", "a\0": "\ud800", "iccid": 89410123456789012345})]
    jwt = {"mechanism": "jwt", "algorithm": "hmac-based", "secret": "one", "verify_claims": {"aud": "mqtt"}}
    with Broker(STRICT + chain(jwt)) as b:
        assert [(code(b, "u", token({"aud": "mqtt"} | claims)), claims) for _, claims in cases] == cases
        for value, is_superuser in ((True, True), ("1", True), ("no", False), ("off", False), (-1, False)):
            assert may_publish(b, "t", "u", token({"aud": "mqtt", "is_superuser": value})) == is_superuser, value


def test_a_key_set_is_followed():
    with HttpAuth({"/old": (301, "/keys"), "/keys": key_set("one")}) as server, HttpAuth({"/": (302, server.url + "/keys")}, True) as tls:
        jwks = {"mechanism": "jwt", "use_jwks": True, "refresh_interval": "10m"}
        trusted = {"enable": True, "verify": "verify_peer", "cacertfile": str(certificates().ca)}
        with Broker(STRICT + chain(jwks | {"endpoint": server.url + "/old"}) + "\n" +
                    listeners(downgrade=jwks | {"endpoint": tls.url, "ssl": trusted})) as b:
            assert code(b, "u", token({})) == 0
            assert code(b, "u", token({}), listener="tcp:downgrade") == UNAVAILABLE

            server.answers["/keys"] = key_set("one", "two")
            assert code(b, "u", token({}, "two")) == 0    # the first token of a new key

            server.answers["/keys"] = key_set()
            b.advance_clock(601)
            eventually(lambda: "jwks_empty" in b.log_text())    # without a login
            eventually(lambda: code(b, "u", token({})) == NOT_AUTHORIZED)

            asked = len(server.asked)
            assert {code(b, "u", token({}, f"unknown-{i}")) for i in range(30)} == {NOT_AUTHORIZED}
            assert len(server.asked) - asked < 30


def test_keys_end_after_max_fail_count_intervals_without_a_download():
    with HttpAuth({"/keys": key_set("one")}) as server:
        jwks = {"mechanism": "jwt", "use_jwks": True, "refresh_interval": "10m", "endpoint": server.url + "/keys"}
        with Broker(STRICT + chain(jwks | {"max_fail_count": 2})) as b:
            eventually(lambda: code(b, "u", token({})) == 0)
            server.answers["/keys"] = (503, None)
            b.advance_clock(601)
            eventually(lambda: "jwks_not_read" in b.log_text())
            assert code(b, "u", token({})) == 0
            b.advance_clock(601)
            assert code(b, "u", token({})) == UNAVAILABLE


# ---- HTTP ----

def test_a_client_cannot_change_what_the_login_server_is_asked():
    allow = (200, {"result": "allow", "note": "a\0b", "iccid": 89410123456789012345}, "Application/JSON")
    with HttpAuth({"/auth/": allow, "/auth/u": allow, "/": allow, "/acl/t": allow, "/acl/": allow}) as server:
        http = {"mechanism": "password_based", "backend": "http", "url": server.url + "/auth/${username}",
                "headers": {"x-password": "${password}"}}
        source = json.dumps({"type": "http", "url": server.url + "/acl/${topic}"})
        with Broker(chain(http) + f"\nauthorization {{ no_match = allow, sources = [{source}] }}") as b:
            assert code(b, "..", "pw") == code(b, ".", "pw") == NOT_AUTHORIZED
            assert code(b, "u", "pw\0junk") == code(b, "u", "pw\r\nx: y") == UNAVAILABLE
            assert server.asked == []
            assert may_publish(b, "t", "u", "pw") and not may_publish(b, "..", "u", "pw")


# ---- LDAP ----

class Directory(Ldap):
    definitions = ("attributetype ( 1.3.6.1.4.1.11.2.53.2.2.3.1.2.3.1.3 NAME 'isEnabled' SYNTAX 1.3.6.1.4.1.1466.115.121.1.7 )\n"
                   "TLSVerifyClient demand\nmodulepath /usr/lib/ldap\nmoduleload retcode\n")
    overlays = "overlay retcode\nretcode-parent ou=codes,dc=test\nretcode-indir\n"    # an entry can say how operations on it fail


BUSY_AT_BIND = "objectClass: errAuxObject\nerrOp: bind\nerrCode: 51"


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    people = [f"dn: uid={u},{Ldap.base}\nobjectClass: inetOrgPerson\nobjectClass: extensibleObject\nuid: {u}\ncn: {u}\nsn: {u}\n"
              f"userPassword: pw\n{more}" for u, more in (("on", "isEnabled: TRUE\nemployeeType: TRUE"), ("off", "isEnabled: FALSE"),
                                                          ("plain", "employeeType: contractor"), ("busy", BUSY_AT_BIND))]
    folder, certs = tmp_path_factory.mktemp("directory"), certificates()
    openssl("pkey", "-in", certs.client_key, "-aes256", "-passout", "pass:secret", "-out", "client.key", cwd=folder)
    with ExitStack() as stack:
        db = stack.enter_context(Directory([p.strip() for p in people]))
        gate = stack.enter_context(Gate(db.port))
        gate.unbearable = b"ends the connection"
        ldap = {"mechanism": "password_based", "backend": "ldap", "server": f"127.0.0.1:{db.port}", "username": db.user,
                "password": db.password, "base_dn": db.base, "filter": "(uid=${username})", "query_timeout": "1m", "pool_size": 1}
        tls = {"enable": True, "verify": "verify_peer", "cacertfile": str(certs.ca), "certfile": str(certs.client_cert),
               "keyfile": str(folder / "client.key"), "password": "secret"}
        with_key = Broker(STRICT + listeners(tls=ldap | {"server": f"127.0.0.1:{db.tls_port}", "ssl": tls}))
        with_key.env["ASAN_OPTIONS"] = "detect_leaks=0"    # libldap 2.5 with GnuTLS never frees a client certificate
        yield with_key, stack.enter_context(Broker(STRICT + listeners(
            hash=ldap | {"method": {"type": "hash", "password_attribute": "userpassword", "is_superuser_attribute": "EMPLOYEETYPE"}},
            bind=ldap | {"method": {"type": "bind"}, "server": f"127.0.0.1:{gate.port}"})))


@pytest.mark.parametrize(("listener", "user", "password", "expected"), [
    ("hash", "on", "pw", 0), ("hash", "plain", "pw", 0), ("hash", "off", "pw", BAD_PASSWORD),
    ("hash", "on", "pw\0junk", BAD_PASSWORD), ("bind", "on", "pw", 0), ("bind", "on", "pw\0junk", BAD_PASSWORD),
    ("bind", "on", "\0", BAD_PASSWORD), ("bind", "on", "ends the connection", UNAVAILABLE),
    ("bind", "busy", "pw", UNAVAILABLE)], ids=repr)
def test_a_directory_decides(directory, listener, user, password, expected):
    assert code(directory[1], user, password, listener=f"tcp:{listener}") == expected


def test_the_client_key_for_a_directory_may_be_encrypted(directory):
    with directory[0] as b:
        assert code(b, "on", "pw", listener="tcp:tls") == 0


def test_only_a_true_attribute_makes_a_superuser(directory):
    assert [may_publish(directory[1], "t", user, "pw", "tcp:hash") for user in ("on", "plain")] == [True, False]


# ---- databases ----

def asks_postgresql(db, query):
    return STRICT + chain({
        "mechanism": "password_based", "backend": "postgresql", "server": f"127.0.0.1:{db.port}", "database": db.database,
        "username": db.user, "password": db.password, "query_timeout": "1m", "password_hash_algorithm": {"name": "plain"}, "query": query})


def test_postgresql_is_reached_over_tls_if_it_offers_that():
    db = Postgres(["SELECT 1"])
    with db, Broker(asks_postgresql(db, "SELECT ssl::text AS password_hash FROM pg_stat_ssl WHERE pid = pg_backend_pid()")) as b:
        assert code(b, "u", "true") == 0
        db.stop()
        db.command = lambda: [*Postgres.command(db), "--ssl=off"]
        db.start()
        eventually(lambda: code(b, "u", "false") == 0)


@pytest.mark.slow
def test_postgresql_is_not_asked_with_a_cut_password():
    with Postgres(["SELECT 1"]) as db, Broker(asks_postgresql(db, "SELECT 'pw' AS password_hash WHERE ${password} = 'pw'")) as b:
        assert (code(b, "u", "pw"), code(b, "u", "pw\0junk")) == (0, NOT_AUTHORIZED)


@pytest.mark.slow
def test_users_and_rules_may_be_in_a_redis_cluster():
    with RedisCluster() as db:
        redis = {"redis_type": "cluster", "servers": f"127.0.0.1:{db.nodes[0].port}", "pool_size": 1, "query_timeout": "1m"}
        users = redis | {"mechanism": "password_based", "backend": "redis", "cmd": "HMGET user:${username} password_hash",
                         "password_hash_algorithm": {"name": "plain"}}
        rules = json.dumps(redis | {"type": "redis", "cmd": "HGETALL acl:${username}"})
        with Broker(f"{STRICT}{chain(users)}\nauthorization.sources = [{rules}]") as b:
            for i in range(7):
                if i == 6:    # after the node has read the slots
                    db.move("user:u6")
                db.get("HSET", f"user:u{i}", "password_hash", "pw")
                db.get("HSET", f"acl:u{i}", "t", "publish")
                with Client(b.port()) as c:
                    assert c.connect(username=f"u{i}", password="pw").code == 0
                    assert [c.publish(t, qos=1).code == NOT_AUTHORIZED for t in ("t", "other")] == [False, True]


def test_sentinels_may_ask_for_a_password():
    with Redis([("HSET", "user:u", "password_hash", "pw")]) as db, Sentinel(db) as sentinel:
        redis = {"mechanism": "password_based", "backend": "redis", "redis_type": "sentinel", "sentinel": "plant",
                 "servers": f"127.0.0.1:{sentinel.port}", "database": db.database, "password": db.password, "query_timeout": "1m",
                 "cmd": "HMGET user:${username} password_hash", "password_hash_algorithm": {"name": "plain"}}
        with Broker(STRICT + listeners(known=redis | {"sentinel_password": "watching"}, stranger=redis)) as b:
            assert (code(b, "u", "pw", listener="tcp:known"), code(b, "u", "pw", listener="tcp:stranger")) == (0, UNAVAILABLE)
            assert "NOAUTH" in b.log_text()
