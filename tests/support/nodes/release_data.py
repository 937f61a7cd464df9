"""The data in the fixtures of tests/long/releases/: how it is made, and what must be found in it."""
import json

from support.mqtt.durable_steps import come, numbered
from support.mqtt.mqtt_raw import PUBCOMP, PUBREC, PUBREL, Client, ack
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.cluster import Cluster
from support.nodes.copies import messages_until_marker, until_marker
from support.nodes.federation_peers import linking
from support.waiting import eventually

LOGIN = {"username": "anna", "password": "secret-123"}
FOREVER = [("session_expiry_interval", 0xFFFFFFFF)]
PADDING = "x" * 600    # a Raft group with less than 4 KB of log is not checkpointed
LARGE = bytes(600_000)    # stored in parts
PROPERTIES = [("user_property", ("line", "7")), ("content_type", "text/plain")]
USERS = "/authentication/password_based:built_in_database/users"


def configuration(target_url):
    return f"""
        durable.shards = 2
        mqtt.session_owner = username    # the sessions have owners in the fixtures from 0.8.0 on
        durable_sessions.message_retention_period = infinity
        connectors.http.target.url = "{target_url}"
        actions.http.queued {{ connector = target, resource_opts {{ request_ttl = infinity, inflight_window = 1 }} }}
        rule_engine.rules.all {{ sql = "SELECT payload, '{PADDING}' AS padding FROM \\"plant/#\\"", actions = ["http:queued"] }}"""


def single(target_url):
    return Broker(configuration(target_url) + '\nnode.name = "old@127.0.0.1"')


def gateway(authority, port):
    topics = 'up = [{ topic = "plant/bern/#" }]'
    return Broker("durable.shards = 2\nlog.console.level = info" + linking(authority, "bern", f"127.0.0.1:{port}", topics))


def cluster(target_url, addresses=None):
    return Cluster(3, configuration(target_url), addresses=addresses, timeout_scale=1, joined=False)


def session(b, name, **how):
    return come(b, name, properties=FOREVER, **LOGIN, **how)


def publish_all(b, topic, payloads, qos=1, **how):
    with come(b, "writer", clean=True, properties=(), **LOGIN) as c:
        for payload in payloads:
            assert c.publish(topic, payload, qos, **how).code < 0x80


def write_first_part(b):
    """A checkpoint follows, so this part lies in the state database."""
    api = Api(b).login()
    assert api.post("/authentication", {"mechanism": "password_based", "backend": "built_in_database"}).status == 200
    assert api.post(USERS, {"user_id": LOGIN["username"], "password": LOGIN["password"]}).status == 201
    assert api.post("/banned", {"as": "clientid", "who": "stolen", "until": "2099-01-01T00:00:00Z"}).status == 200
    for name, topic_filter, qos in (("reader", "plant/#", 1), ("member", "$share/g/job", 2), ("large", "large", 1),
                                    ("watcher", "later/#", 1), ("halfway", "half", 2)):
        with session(b, name) as c:
            assert c.subscribe(topic_filter, qos).codes == [qos]
            c.disconnect()
    publish_all(b, "plant/a", numbered(10), properties=PROPERTIES)
    publish_all(b, "job", numbered(3), 2)
    publish_all(b, "large", [LARGE])
    publish_all(b, "kept/first", [b"first"], retain=True)
    for n in range(10):
        publish_all(b, f"padding/{n}", [PADDING * 8], retain=True)
        assert api.post("/banned", {"as": "clientid", "who": f"padding-{n}", "reason": PADDING[:200] * 3}).status == 200


def write_second_part(b):
    """The node is killed after this, so this part lies in the log alone."""
    publish_all(b, "plant/a", numbered(10, 10), properties=PROPERTIES)
    publish_all(b, "job", numbered(3, 3), 2)
    publish_all(b, "kept/second", [b"second"], retain=True)
    publish_all(b, "$delayed/3600/later/delayed", [b"delayed"])
    session(b, "device", will={"topic": "later/will", "payload": b"will", "qos": 1,
                               "properties": [("will_delay_interval", 3600)]}).close()
    publish_all(b, "half", [b"released", b"sent"], 2)
    with session(b, "halfway") as c:
        assert [c.message(acknowledge=False).packet_id for _ in range(2)] == [1, 2]
        c.send_bytes(ack(PUBREC, 1))
        c.wait_for(PUBREL)
        c.disconnect()


def backlog(b, name, topic, qos=1):
    publish_all(b, topic, [b"marker"], qos)
    with session(b, name, present=True) as c:
        return until_marker(c)


def check_what_every_copy_has(b):
    eventually(lambda: Api(b).login().get(USERS).status == 200)
    for name, how, code in (("c", {}, 0x86), ("stolen", LOGIN, 0x8A)):
        with Client(b.port()) as c:
            assert c.connect(name, **how).code == code
    messages = backlog(b, "reader", "plant/a")
    assert [(m.payload, sorted(m.properties)) for m in messages] == [(n, sorted(PROPERTIES)) for n in numbered(20)]
    assert [m.payload for m in backlog(b, "large", "large")] == [LARGE]
    with session(b, "member", present=True) as c:
        assert sorted(c.message().payload for _ in range(6)) == numbered(6)
        publish_all(b, "job", [b"marker"], 2)
        assert messages_until_marker(c) == []
    with come(b, "late", clean=True, properties=(), **LOGIN) as c:
        c.subscribe("kept/+")
        assert sorted(c.message().payload for _ in range(2)) == [b"first", b"second"]


def check_what_only_a_store_has(b, target):
    with session(b, "halfway", present=True) as c:
        assert c.expect(PUBREL).packet_id == 1
        c.send_bytes(ack(PUBCOMP, 1))
        sent = c.message()
        assert (sent.packet_id, sent.payload, sent.dup) == (2, b"sent", True)
    with session(b, "watcher", present=True) as c:    # both became due long ago
        assert sorted(c.message().payload for _ in range(2)) == [b"delayed", b"will"]
        publish_all(b, "later/will", [b"marker"])
        assert messages_until_marker(c) == []
    eventually(lambda: len(target.requests) >= 20)
    assert [json.loads(request[3])["payload"] for request in target.requests[:20]] == [str(n) for n in range(20)]
