"""Every reason for a drop or refusal is caused for real, and found in its counter, in `ctl refusals` and in the diagnosis."""
import base64
import hmac
import json
import re
import socket
import ssl
import threading
import time
from contextlib import ExitStack, suppress

import pytest

from support.mqtt.mqtt_raw import CONNACK, Client, Closed, connect, publish
from support.nodes.api import Api
from support.nodes.broker import ROOT, Broker, certificates
from support.nodes.ctl import ctl
from support.nodes.data_path import DataPath, action, rule
from support.nodes.federation_peers import HandmadeSite, Site, accepting, await_backlog, batch, client, number, record, send_all
from support.nodes.login import chain, metrics
from support.nodes.ports import free_port
from support.nodes.refusals import assert_listed, assert_reported
from support.servers.authority import Authority
from support.servers.grpc_server import GrpcServer, exhook
from support.servers.http_auth import HttpAuth
from support.servers.targets import HttpServer
from support.waiting import eventually

SMALL = "node.workers = 1\ndurable.shards = 1\n"
IN_MEMORY = "durable_sessions.enable = false\n"
LISTENER = "listeners.tcp.default."


class World(ExitStack):
    """A case starts the broker `b`, and has it refuse the client plc, unless it sets another subject for the diagnosis."""

    subject = ("--client", "plc")

    def start(self, conf="", **how):
        self.b = self.enter_context(Broker(SMALL + conf, **how))
        return self.b

    def client(self, *arguments, **how):
        return self.enter_context(client(self.b, *arguments, **how))

    def try_login(self, name="plc", listener="tcp:default", tls=None, **how):
        with suppress(OSError, Closed):
            self.enter_context(Client(self.b.port(listener), tls=tls)).send_bytes(connect(name, 5, **how))

    def repeat_until_counted(self, step):
        eventually(lambda: (step(), metrics(self.b)[self.counter])[1])


# ---- messages that come in ----

def publishing(conf, topic="a/b", payload=b"{}", qos=1, packet_ids=(1,), **how):
    def cause(w):
        w.start(conf)
        w.client("plc").send_bytes(*(publish(topic, payload, qos, n, 5, **how) for n in packet_ids))
    return cause


def fill_retained_table(w):
    w.start("retainer.backend.max_retained_messages = 1")
    w.subject = ("--topic", "second")
    for topic in ("first", "second"):
        w.client("").publish(topic, b"m", 1, retain=True)


def ask_exhook(payload):
    return lambda w: publishing(exhook(w.enter_context(GrpcServer(["message.publish"])).settings()), "in/a", payload)(w)


def fill_action_queue(w):
    w.start(action("http", "a", f'url = "http://127.0.0.1:{free_port()}"', "", "max_buffer_records = 1"))
    plc = w.client("plc")
    w.repeat_until_counted(lambda: plc.publish("a/b", b"m", 1))


def reach_disk_reserve(w):
    w.start('durable.disk_reserve = "1000000GB"')
    plc = w.client("plc")
    w.repeat_until_counted(lambda: plc.publish("a/b", b"m", 1, retain=True))


def fill_state_memory(w):
    w.start(IN_MEMORY + "memory_guard.limit = 128MB")
    plc = w.client("plc")
    for n in range(70):
        plc.publish(f"a/{n}", bytes(1_000_000), 1, retain=True)


def never_release(w):
    w.start("mqtt.await_rel_timeout = 1s")
    w.client("plc", keepalive=0).publish("a/b", b"m", 2, finish=False)
    w.repeat_until_counted(lambda: w.b.advance_clock(6))


def ban(w, name):
    assert Api(w.b).login().post("/banned", {"as": "clientid", "who": name}).status == 200


def ban_before_delayed_message(w):
    w.start()
    w.client("plc").publish("$delayed/100/a/b", b"m", 1)
    ban(w, "plc")
    w.b.advance_clock(120)


def fill_link_queue(w):
    authority = Authority(w.folder, "sites")
    w.b = w.enter_context(Site(authority, "a", w.start(accepting(authority)), 'up = [{ topic = "#" }], queues.normal.max_bytes = 1KB')).broker
    plc = w.client("plc")
    plc.publish("plant/a/t", bytes(2000), 1)
    await_backlog(w.b, 1)
    plc.publish("plant/a/t", bytes(2000), 1)


def send_over_link(topic, has_expired=False):
    def cause(w):
        authority = Authority(w.folder, "sites")
        site = w.enter_context(HandmadeSite(authority, "a", w.start(accepting(authority))))
        sent = record(topic, b"m", flags=0x11 if has_expired else 1, now_ms=1)
        site.greet(1, ["#"])
        site.send_frames(batch(1, sent[:7] + (number(1, 6) if has_expired else b"") + sent[7:]))
        w.subject = ("--topic", topic)
    return cause


VALIDATION = 'schema_validation.validations = [{ name = v, topics = "a/#", checks = [{ sql = "SELECT * WHERE payload.t > 0" }] }]'
TRANSFORMATION = """message_transformation.transformations = [{ name = t, topics = "a/#", payload_decoder.type = json, payload_encoder.type = json
                    operations = [{ key = payload.a, value = "1" }] }]"""
# The reasons of drop.c, and what `ctl refusals` calls each if that differs.
INBOUND = {
    "not_authorized": publishing("authorization { sources = [], no_match = deny }"),
    "not_authorized outside_grant": send_over_link("plant/b/t"),
    "access_withdrawn": ban_before_delayed_message,
    "quota_exceeded": publishing('quotas.q { by = listener, messages_rate = "1/1h" }', packet_ids=(1, 2, 3)),
    "receive_maximum_exceeded": publishing("mqtt.max_awaiting_rel = 1", qos=2, packet_ids=(1, 2)),
    "packet_identifier_inuse": publishing("", qos=2, packet_ids=(1, 1)),
    "qos_not_supported": publishing("mqtt.max_qos_allowed = 0"),
    "retain_not_supported": publishing("mqtt.retain_available = false", retain=True),
    "topic_too_long": publishing(LISTENER + 'mountpoint = "plant/"', "a" * 65535),
    "too_many_levels": publishing("mqtt.max_topic_levels = 1"),
    "malformed file_transfer_needs_a_client_at_qos_1": publishing("file_transfer.enable = true", "$file/f/init", qos=2),
    "packet_too_large": publishing("mqtt.max_packet_size = 1KB", payload=bytes(2000)),
    "reserved_topic": publishing("a2a_registry.enable = true", "$a2a/v1/discovery/o/u/a"),
    "topic_policy": publishing("topic_policy.min_levels = 3"),
    "retain_policy": publishing('topic_policy.retain = [{ topic = "#", action = refuse }]', retain=True),
    "qos_policy": publishing('topic_policy.qos = [{ topic = "#", min = 2, action = refuse }]'),
    "validation_failed": publishing(VALIDATION),
    "transformation_failed": publishing(TRANSFORMATION, payload=b"no JSON"),
    "exhook": ask_exhook(b"block"),
    "exhook_failed": ask_exhook(b"error"),
    "max_delayed_messages": publishing(IN_MEMORY + "delayed.max_delayed_messages = 1", "$delayed/100/a", packet_ids=(1, 2)),
    "disk_reserve": reach_disk_reserve,
    "state_memory": fill_state_memory,
    "action_queue_full": fill_action_queue,
    "link_queue_full": fill_link_queue,
    "link_expired": send_over_link("plant/a/t", has_expired=True),
    "not_retained_too_large max_payload_size": publishing("retainer.max_payload_size = 1B", retain=True),
    "not_retained_table_full max_retained_messages": fill_retained_table,
    "not_retained_no_expiry allow_never_expire": publishing("retainer.allow_never_expire = false", retain=True),
    "not_retained_disabled": publishing("retainer.enable = false", retain=True),
    "not_retained_topic_policy": publishing('topic_policy.retain = [{ topic = "#", action = strip }]', retain=True),
}


# ---- messages that a subscriber misses ----

def while_offline(conf, seconds=0, count=2, payload=b"m", qos=1, clean=False, topic_filter="a/b", **how):
    def cause(w):
        w.start(conf)
        w.client("plc", topic_filter, durable=True).disconnect()
        sender = w.client("sender")
        for _ in range(count):
            sender.publish("a/b", payload, qos, **how)
        sender.disconnect()
        if seconds:
            w.b.advance_clock(seconds)
        if topic_filter != "a/b":
            w.subject = ("--topic", "a/b")
        if clean or IN_MEMORY in conf:
            w.client("plc", durable=not clean)
        w.repeat_until_counted(lambda: w.b.advance_clock(1))
    return cause


def exceed_packet_size_of_subscriber(w):
    plc = w.enter_context(Client(w.start().port()))
    plc.connect("plc", properties={"maximum_packet_size": 200})
    plc.subscribe("a/b")
    w.client("sender").publish("a/b", bytes(300), 1)


def ban_after_retained_message(w):
    w.start()
    w.client("plc").publish("a/b", b"m", 1, retain=True)
    ban(w, "plc")
    w.client("reader", "a/b")
    w.subject = ("--topic", "a/b")


# ---- logins ----

def logging_in(conf, **how):
    def cause(w):
        w.start(conf)
        w.try_login(**how)
    return cause


def as_second_client(conf):
    def cause(w):
        w.start(conf)
        w.client("first")
        w.try_login()
    return cause


def with_token(claims, key=b"secret"):
    def encode(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    signed = encode(b'{"alg":"HS256"}') + b"." + encode(json.dumps({"site": "a", **claims}).encode())
    return logging_in(JWT, username="plc", password=signed + b"." + encode(hmac.digest(key, signed, "sha256")))


def http_chain(url, timeout="60s"):
    return chain({"mechanism": "password_based", "backend": "http", "method": "post", "url": url + "/auth", "pool_size": 1,
                  "request_timeout": timeout, "body": {"username": "${username}"}})


def ask_server(answer=None, timeout="60s", logins=1):
    def cause(w):
        ended = threading.Event()
        server = w.enter_context(HttpAuth({"/auth": answer or (lambda _: (ended.wait(60), (204, None))[1])}))
        w.start(http_chain(server.url, timeout) + "\nauthentication_settings.max_waiting = 1")
        for i in range(logins):
            device = w.enter_context(Client(w.b.port()))
            device.send_bytes(connect(f"c{i}", 5, username="plc", password=f"p{i}"))
            w.callback(device.expect, CONNACK)    # a login that waits is answered too
        w.callback(ended.set)
    return cause


def with_password(password):
    def cause(w):
        assert Api(w.start()).login().post("/admit", {"name": "plc"}).status == 201
        w.try_login(username="plc", password=password)
    return cause


def log_in_while_banned(w):
    w.start()
    ban(w, "plc")
    w.try_login()


def exceed_memory(w):
    w.start("memory_guard.limit = 1MB")
    w.repeat_until_counted(lambda: (w.b.advance_clock(1), w.try_login()))


def with_certificate(make, options="", kind="ssl"):
    def cause(w):
        ca = Authority(w.folder, "plant")
        tls, crl = make(ca), ca.folder / "crl.pem"
        w.start(f"""listeners.{kind}.default.ssl_options {{ cacertfile = "{ca.pem}", verify = verify_peer, fail_if_no_peer_cert = true, {options} }}
                    crl_cache.files = {json.dumps([str(crl)] if crl.exists() else [])}""", listeners=(kind,))
        w.try_login(listener=f"{kind}:default", tls=tls)
    return cause


def no_certificate(_):
    return ssl.create_default_context(cafile=certificates().ca)


def revoked(ca):
    tls = ca.client("plc")
    ca.revoke("plc")
    ca.crl()
    return tls


JWT = chain({"mechanism": "jwt", "algorithm": "hmac-based", "secret": "secret", "use_jwks": False, "verify_claims": {"site": "a"}})
# Counters, and the reason if it is not the counter's last word.
OTHERS = {
    "messages.dropped.await_pubrel_timeout": never_release,
    "delivery.dropped.too_large": exceed_packet_size_of_subscriber,
    "delivery.dropped.qos0_msg": while_offline(IN_MEMORY + "mqtt.mqueue_store_qos0 = false", qos=0),
    "delivery.dropped.queue_full": while_offline(IN_MEMORY + "mqtt.max_mqueue_len = 1"),
    "delivery.dropped.expired": while_offline(IN_MEMORY, 5, properties={"message_expiry_interval": 1}),
    "delivery.dropped.retention": while_offline("durable_sessions.message_retention_period = 1m", 7200),
    "delivery.dropped.quota": while_offline("durable.storage_quota = 1MB", count=30, payload=bytes(100000)),
    "delivery.dropped.session_ended": while_offline("", clean=True),
    "delivery.dropped.no_member": while_offline("", clean=True, topic_filter="$share/g/a/b"),
    "delivery.dropped.access_withdrawn": ban_after_retained_message,
    "authentication.refused.no_credentials": logging_in(LISTENER + "enable_authn = quick_deny_anonymous"),
    "authentication.refused.unknown_user": logging_in(chain({"backend": "built_in_database"}), username="plc", password="p"),
    "authentication.refused.password_missing": with_password(None),
    "authentication.refused.bad_password": with_password("wrong"),
    "authentication.refused.token_missing": logging_in(JWT, username="plc"),
    "authentication.refused.token_malformed": logging_in(JWT, username="plc", password="text"),
    "authentication.refused.token_signature": with_token({}, b"other"),
    "authentication.refused.token_expired": with_token({"exp": 1000}),
    "authentication.refused.token_not_yet": with_token({"nbf": int(time.time()) + 86400}),
    "authentication.refused.token_claim": with_token({"site": "b"}),
    "authentication.refused.bad_acl": with_token({"acl": [{"permission": "perhaps"}]}),
    "authentication.refused.check_denied": logging_in(chain({"mechanism": "cinfo", "checks": [{"is_match": "str_eq(clientid, 'plc')", "result": "deny"}]})),
    "authentication.refused.server_denied": ask_server((200, {"result": "deny"})),
    "authentication.refused.backend_failed": lambda w: logging_in(http_chain(f"http://127.0.0.1:{free_port()}"), username="plc", password="p")(w),
    "authentication.refused.backend_timeout": ask_server(timeout="100ms"),
    "authentication.refused.too_many_waiting": ask_server(logins=4),
    "authentication.refused.not_configured": logging_in(chain({"mechanism": "jwt", "algorithm": "public-key", "public_key": "missing.pem"})),
    "connections.refused.max_connections": as_second_client(LISTENER + "max_connections = 1"),
    "connections.refused.access_rules": logging_in(LISTENER + 'access_rules = ["deny all"]'),
    "connections.refused.banned": log_in_while_banned,
    "connections.refused.address max_connections_per_address": as_second_client(LISTENER + "max_connections_per_address = 1"),
    "connections.refused.memory": exceed_memory,
    "connections.refused.quota": as_second_client("quotas.q { by = listener, max_connections = 1 }"),
    "connections.refused.proxy proxy_header_invalid": logging_in(LISTENER + "proxy_protocol = true"),
    "certificate.refused.missing peer did not return a certificate": with_certificate(no_certificate),
    "certificate.refused.expired": with_certificate(lambda ca: ca.client("plc", start=-7200, end=-3600)),
    "certificate.refused.not_yet_valid": with_certificate(lambda ca: ca.client("plc", start=3600)),
    "certificate.refused.unknown_authority": with_certificate(lambda ca: Authority(ca.folder, "other").client("plc")),
    "certificate.refused.wrong_usage": with_certificate(lambda ca: ca.client("plc", extensions="extendedKeyUsage=serverAuth\n")),
    "certificate.refused.chain_too_long": with_certificate(lambda ca: Authority(ca.folder, "line", ca).client("plc"), "depth = 0"),
    "certificate.refused.invalid": with_certificate(lambda ca: ca.client("plc", extensions="1.2.3.4=critical,ASN1:NULL\n")),
    "certificate.refused.revoked": with_certificate(revoked, "check_crl_files = true"),
    "certificate.refused.status_unknown certificate_status_unknown": with_certificate(lambda ca: ca.client("plc"), "enable_crl_check = true"),
}

# No receiver has asked for these messages, so they are counted, but are no refusals: (settings, subscription, its options).
UNWANTED = {
    "no_subscribers": ("", "other", 0),
    "stop_publish_clear_msg": ("retainer.stop_publish_clear_msg = true", "a/b", 0),
    "delivery.dropped.no_local": ("", "a/b", 4),
    "delivery.dropped.filter": ("mqtt.subscription_message_filter = enable", "a/b?line=1", 0),
}
# Only a bug causes this, so test_log_channel.c injects one, and finds the drop in the counter and in the table of refusals.
INJECTED = {"messages.dropped.log_refused"}

COUNTERS = dict(re.findall(r'^METRIC\((\w+),\s*"([^"]+)"', (ROOT / "broker/lib/base/metrics.def").read_text(), re.M))
DROP_TABLE = {("not_retained_" if prefix else "") + name: COUNTERS[symbol] for prefix, name, symbol in
              re.findall(r'= \{ (NOT_RETAINED )?"(\w+)",\s*METRIC_(\w+)', (ROOT / "broker/core/routing/drop.c").read_text())}
CASES = INBOUND | OTHERS


def test_every_reason_has_a_case():
    """A reason that needs a cluster, a database or a faulty disk calls assert_reported() in the test of that fault."""
    families = r"(messages|delivery|retained|delayed)\.dropped\.|(authentication|connections|certificate)\.refused\."
    reasons = set(DROP_TABLE) | {name for name in COUNTERS.values() if re.match(families, name)} - set(DROP_TABLE.values())
    elsewhere = {counter for folder in ("integration", "long") for file in (ROOT / "tests" / folder).rglob("test_*.py")
                 for counter in re.findall(r'assert_reported\([\w.]+, "([\w.]+)"', file.read_text())}
    code = "".join(file.read_text() for folder in ("auth", "bridge", "broker") for file in (ROOT / folder).rglob("*.[ch]"))
    never_counted = {name for symbol, name in COUNTERS.items() if name in reasons and name.endswith(".rate") and f"METRIC_{symbol}" not in code}
    assert {case.split()[0] for case in CASES} | elsewhere | set(UNWANTED) | never_counted | INJECTED == reasons


def test_no_refusal_is_only_logged():
    plain_call = re.compile(r'log_(limited|warn)\([^;"]*"((publish|subscribe|connect|connection|will|delayed|packet)_refused|messages?_dropped) ')
    assert [file for folder in ("auth", "bridge", "broker") for file in (ROOT / folder).rglob("*.c") if plain_call.search(file.read_text())] == []


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.replace(" ", "-"))
def test_a_reason_is_reported_everywhere(tmp_path, case):
    name, _, reason = case.partition(" ")
    with World() as w:
        w.folder, w.counter = tmp_path, DROP_TABLE.get(name, name)
        CASES[case](w)
        assert_reported(w.b, w.counter, reason or name.rpartition(".")[2], *w.subject)


@pytest.mark.parametrize("name", UNWANTED)
def test_a_message_that_nobody_wants_is_counted_but_is_no_refusal(name):
    conf, topic_filter, options = UNWANTED[name]
    with DataPath(SMALL + conf) as b, client(b, "plc") as plc:
        assert plc.subscribe(topic_filter, options).codes == [0]
        plc.publish("a/b", b"", 1, retain=name == "stop_publish_clear_msg")
        eventually(lambda: metrics(b)[DROP_TABLE.get(name, name)] > 0)
        assert b.api.get("/refusals").json["data"] == []
        assert ctl(b, "diagnose", "--topic", "a/b", "--wait", "0").returncode == 1


def test_a_secure_websocket_without_a_certificate_is_reported(tmp_path):
    with World() as w:
        w.folder = tmp_path
        with_certificate(no_certificate, kind="wss")(w)
        assert_reported(w.b, "certificate.refused.missing", "peer did not return a certificate", *w.subject)


def test_a_health_check_of_a_secure_websocket_is_no_refusal():
    with DataPath(SMALL, listeners=("wss",)) as b:
        with socket.create_connection(("127.0.0.1", b.port("wss:default")), timeout=60) as probe, suppress(ConnectionResetError):
            probe.shutdown(socket.SHUT_WR)
            while probe.recv(100):
                pass
        assert b.api.get("/refusals").json["data"] == []


def test_a_refused_login_is_reported_once_and_before_its_delayed_answer():
    with World() as w:
        b = w.start(LISTENER + "enable_authn = quick_deny_anonymous\n"
                    "login_guard { enable = true, exempt = [], free_failures = 0, delay = 1s, max_delay = 1m }")
        assert w.enter_context(Client(b.port())).connect("patient").code == 0x87
        b.change("delay = 1s", "delay = 1m")
        with Client(b.port()) as impatient:
            impatient.send_bytes(connect("plc", 5))
            eventually(lambda: metrics(b)["client.refused_late"] == 2)
        assert {row["clientid"]: row["count"] for row in assert_listed(b, "no_credentials", *w.subject)} == {"patient": 1, "plc": 1}
        assert metrics(b)["authentication.refused.no_credentials"] == 2


@pytest.mark.parametrize("reason, conf, topic_filter", [
    ("max_subscriptions", "mqtt.max_subscriptions = 1", "a/b"),
    ("wildcard_subscriptions_not_supported", "mqtt.wildcard_subscription = false", "a/#"),
    ("topic_filter_invalid", "mqtt.max_topic_levels = 2", "a/b/c"),
    ("exclusive_subscription", "", "$exclusive/taken"),
])
def test_a_refused_subscription_is_reported(reason, conf, topic_filter):
    with World() as w:
        w.start("mqtt.exclusive_subscription = true\n" + conf)
        w.client("holder", "$exclusive/taken")
        assert w.client("plc", "first").subscribe(topic_filter, 1).codes[0] >= 0x80
        assert [row["topic"] for row in assert_listed(w.b, reason, *w.subject)] == [topic_filter]


# ---- rules and actions ----

def selecting(sql):
    return f'rule_engine.rules.a.sql = """{sql} """\n'


def counting(keys=""):
    return selecting(f'SELECT count(*) AS n FROM "a/#" TIMESTAMP BY payload.ts GROUP BY {keys} TumblingWindow(hour, 1)')


def send_text(b):
    b.publish("plc", ("a/b", "#"))


def send_readings(*hours_ago):
    def send(b):
        now_ms = int(time.time() * 1000)
        with client(b, "plc") as plc:
            send_all(plc, [("a/b", json.dumps({"v": f"{i:01000}", "ts": now_ms - ago * 3600_000})) for i, ago in enumerate(hours_ago)])
    return send


def fill_rule_input(b):
    """The rule stalls behind its full action. It reads events, because a publisher would be refused."""
    for i in range(4):
        client(b, str(i) * 20_000).disconnect()


def connect_client(b):
    client(b, "plc").disconnect()


EVENTS = 'FROM "a/#", "$events/client_connected"'
QUEUE = "actions.http.a.resource_opts "
LONG_CHAIN = "".join(rule(f"r{i}", f'SELECT * FROM "step/{i}"', {"function": "republish", "args": {"topic": f"step/{i + 1}" if i < 7 else "a/b"}})
                     for i in range(8))
# Stage, reason, the target's HTTP status, settings, the counter of the rule or action, and the input.
LOSSES = [
    ("action", "refused_by_target", 400, "", "failed", send_text),
    ("action", "action_disabled", 200, "actions.http.a.enable = false", "dropped.resource_stopped", send_text),
    ("action", "action_not_found", 200, 'rule_engine.rules.a.actions = ["http:absent"]', "actions.discarded", send_text),
    ("action", "too_large", 200, selecting(f'SELECT [{"payload, " * 15} 0] AS copies FROM "a/#"') + "mqtt.max_packet_size = 32MB", "dropped.other",
     lambda b: b.publish("plc", ("a/b", bytes(23_000_000)))),
    ("action", "queue_full", 503, QUEUE + "{ max_buffer_records = 1, overflow = drop_oldest }", "dropped.queue_full", send_text),
    ("action", "queue_full", 503, QUEUE + "{ max_buffer_records = 1, overflow = drop_new }", "dropped.queue_full", send_text),
    ("action", "expired", 503, QUEUE + "{ max_buffer_age = 1s }", "dropped.expired", send_text),
    ("action", "no_room_for_events", 503, selecting(f"SELECT clientid {EVENTS}") + "durable.disk_reserve = 1000000GB", "dropped.queue_full",
     connect_client),
    ("rule", "sql_failed", 200, selecting('SELECT payload.t FROM "a/#"'), "failed.exception", send_text),
    ("rule", "not_run", 200, LONG_CHAIN, "failed.exception", lambda b: b.publish("plc", ("step/0", "m"))),
    ("rule", "action_failed", 200, 'rule_engine.rules.a.actions = [{ function = republish, args.topic = "${payload}" }]', "actions.failed", send_text),
    ("rule", "late", 200, counting(), "windows.dropped.late", send_readings(5, 2, 5)),
    ("rule", "window_full", 200, counting("payload.v,") + "rule_engine.max_window_memory = 64KB", "windows.dropped.full", send_readings(*[0] * 100)),
    ("rule", "queue_full", 503, selecting(f"SELECT lag(clientid) OVER (PARTITION BY node) AS previous {EVENTS}") +
     "rule_engine.max_input_backlog = 64KB\n" + QUEUE + "{ max_buffer_records = 1, overflow = backpressure }", "windows.dropped.full", fill_rule_input),
]


def test_every_loss_of_a_rule_or_action_has_a_case():
    reporters = {"action": ROOT / "bridge/queue/sink_loss.c", "rule": ROOT / "bridge/rules/rule_loss.c"}
    reasons = {(stage, reason) for stage, file in reporters.items() for reason in re.findall(r'(?:\.reason =|= \{) "(\w+)"', file.read_text())}
    assert {case[:2] for case in LOSSES} == reasons
    assert {file for file in (ROOT / "bridge").rglob("*.c") if re.search(r"REFUSAL_AT.(RULE|ACTION)", file.read_text())} == set(reporters.values())


@pytest.mark.parametrize("case", [pytest.param(case, id="-".join(case[:2]), marks=[pytest.mark.slow] if case[1] == "too_large" else [])
                                  for case in LOSSES])
def test_a_loss_in_a_rule_or_action_is_reported_everywhere(case):
    stage, reason, status, conf, counter, cause = case
    name, page = ("http:a", "actions/http:a") if stage == "action" else ("a", "rules/a")
    if reason == "action_not_found":
        name, page = "http:absent", "rules/a"
    with HttpServer() as server, DataPath(SMALL + action("http", "a", f'url = "{server.url}"', "") + "\n" + conf) as b:
        def is_counted():
            cause(b)
            return b.api.get(f"/{page}/metrics").json["metrics"][counter]

        server.answer = lambda _: status
        eventually(is_counted, pause=0.2)
        assert {(row["stage"], row["clientid"]) for row in assert_listed(b, reason, "--topic", "a/b")} == {(stage, name)}


def test_a_full_queue_and_a_refused_websocket_are_in_the_refusals():
    with DataPath(SMALL + "mq.enable = true", listeners=("tcp", "ws")) as b, Client(b.port("ws:default")) as browser:
        assert b.api.post("/queues", {"name": "jobs", "topic_filter": "a/#", "is_lastvalue": False, "limits": {"max_shard_message_count": 1}}).status < 300
        b.publish("plc", *[("a/b", "m")] * 20)
        browser.send_bytes(b"GET /wrong HTTP/1.1\r\nHost: localhost\r\n\r\n")
        eventually(lambda: {row["event"] for row in b.api.get("/refusals").json["data"]} == {"collection_messages_dropped", "connection_refused"})
