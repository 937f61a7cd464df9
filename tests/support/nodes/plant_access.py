"""A broker in the secure profile whose acl.conf a test changes, and its clients."""
from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.ctl import ok

CONF = """profile = secure
    dashboard.default_password = public
    node.workers = 2, durable.shards = 2, streams.enable = true, mq.enable = true
    authentication = [{ mechanism = password_based, backend = built_in_database, bootstrap_file = users.csv }]
    authorization.sources = [{ type = file, path = acl.conf }]
    authorization.no_match = deny
    zones.memory.durable_sessions.enable = false
    listeners.tcp.memory { bind = "127.0.0.1:0", zone = memory }
"""
ALLOW = '{deny, {user, "vendor"}, all, ["plant/#"]}. {allow, all}.\n'
DENY = '{deny, {user, "scada"}, all, ["plant/#"]}.\n' + ALLOW


def prepared(b, rules=ALLOW):
    users = "".join(f"{name},pw,{name == 'root'}\n" for name in ("root", "scada", "spare", "vendor"))
    (b.folder / "users.csv").write_text("user_id,password,is_superuser\n" + users)
    (b.folder / "acl.conf").write_text(rules)
    return b


def set_rules(rules, *nodes):
    for b in nodes:
        ok(prepared(b, rules), "conf", "reload")
    nodes[0].barrier()


def login(b, client_id, user="scada", kind="durable", version=5, code=0, **how):
    """kind: a session that is clean, persistent in memory, or durable."""
    c = Client(b.port("tcp:memory" if kind == "memory" else "tcp:default"), version)
    if kind != "clean":
        how = {"clean": False, "properties": {"session_expiry_interval": 30 * 86400}} | how
    assert c.connect(client_id, username=user, password="pw", keepalive=0, **how).code == code
    return c


def subscribed(c, *filters, qos=1):
    for topic_filter in filters:
        assert c.subscribe(topic_filter, qos).codes == [qos]
    return c


def send(b, topic, numbers, qos=1):
    with login(b, "", "root", "clean") as c:
        for n in numbers:
            assert c.publish(topic, str(n), qos).code < 0x80


def take(c, count, acknowledge=True):
    return [int(c.message(acknowledge).payload) for _ in range(count)]


def expect_only_marker(b, c):
    """The client has subscribed to `open`."""
    b.barrier()
    send(b, "open", [-1])
    assert take(c, 1) == [-1] and c.drain() == []


def alarms(b):
    return {row["name"]: row["message"] for row in Api(b).login().get("/alarms", activated="true").json["data"]}
