"""An installation with one of each kind of stored item, its clients, and the ledger of what they are owed."""
import contextlib
import json

from support.mqtt.mqtt_raw import PUBACK, PUBLISH, Client, Closed, Silence, ack
from support.nodes.broker import BrokerFailed
from support.waiting import eventually

PASSWORD = "a-long-Password-1"
USERS = "/authentication/password_based:built_in_database/users"
RULES = "/authorization/sources/built_in_database/rules/users"
UNREACHABLE = (Closed, Silence, OSError, BrokerFailed)
BATCH = 4


def settings_for(sink):
    def role(name, action, *topics):
        return {"match": {"username": name}, "rules": [{"permission": "allow", "action": action, "topic": topic} for topic in topics]}

    return {
        "authentication": [{"mechanism": "password_based", "backend": "built_in_database"}],
        "authorization": {
            "no_match": "deny",
            "sources": [{"type": "built_in_database"}],
            "roles": {"plc": role("plc", "publish", "plant/#"), "readers": role("reader*", "subscribe", "plant/#")},
        },
        "listeners": {"tcp": {"default": {"max_connections": 100}}},
        "mqtt": {"session_expiry_interval": "7d"},
        "durable": {"keep_wills": True},
        "durable_sessions": {"message_retention_period": "7d"},
        "retainer": {"enable": True},
        "delayed": {"enable": True},
        "streams": {"enable": True},
        "mq": {"enable": True},
        "federation": {"repair": {"topic_filter": "plant/#"}},
        "connectors": {"http": {"erp": {"url": f"http://127.0.0.1:{sink.port}", "enable": True}}},
        "actions": {"http": {"erp": {"connector": "erp", "enable": True, "parameters": {"body": "${payload}"}}}},
        "rule_engine": {"rules": {"erp": {"sql": 'SELECT * FROM "plant/#"', "actions": ["http:erp"], "enable": True}}},
    }


def request(node, line, body=None):
    """(status, answer) of the REST API on the node's socket, which no setting closes."""
    method, path = line.split()
    head, text = node._ask_locally(f"{method} /api/v5{path}".encode(), b"" if body is None else json.dumps(body).encode())
    return int(head.split()[1]), json.loads(text) if text and b"json" in head else text.decode()


def must(node, line, body=None):
    status, answer = request(node, line, body)
    assert status < 300, (line, status, answer)
    return answer


def log_in(node, name, version=5, **how):
    """None: refused."""
    with contextlib.suppress(*UNREACHABLE), contextlib.ExitStack() as unless_admitted:
        client = unless_admitted.enter_context(Client(node.port(), version, timeout=10))
        if client.connect(name, username=name, password=PASSWORD, keepalive=0, **how).code == 0:
            unless_admitted.pop_all()
            return client
    return None


class Reader:
    """It subscribes only when it gets a new session, as an ordinary client does."""

    def __init__(self, name, topic_filter, *, version=5, is_durable=True, stays=False):
        self.name, self.topic_filter, self.version, self.is_durable, self.stays = name, topic_filter, version, is_durable, stays
        self.client = self.node = None
        self.received = []

    def connect(self, node):
        if self.client:
            return
        expiry = {"session_expiry_interval": 30 * 86400} if self.is_durable and self.version == 5 else ()
        self.client, self.node = log_in(node, self.name, self.version, clean=not self.is_durable, properties=expiry), node
        with self.connection():
            if self.client and not self.client.connack.session_present and self.client.subscribe(self.topic_filter, 1).codes != [1]:
                self.leave()

    @contextlib.contextmanager
    def connection(self):
        try:
            yield
        except UNREACHABLE:
            self.client.close()
            self.client = None

    def read(self):
        with self.connection():
            for packet in self.client.drain() if self.client else ():
                if packet.type == PUBLISH:
                    self.received.append(int(packet.payload))
                    if packet.qos:
                        self.client.send_bytes(ack(PUBACK, packet.packet_id))

    def leave(self):
        if self.client:
            self.client.disconnect()
        self.client = None

    def renew_shortened_session(self):
        """The Session Expiry Interval of a CONNACK holds for its connection, so the client takes its own session over."""
        self.read()
        if self.client and "session_expiry_interval" in dict(self.client.connack.properties):
            with self.client:
                self.client = None
                self.connect(self.node)

    def is_denied(self):
        words = ["acl", "explain", "--username", self.name, "subscribe", "plant/#"]
        return request(self.node, "POST /ctl", words)[1].splitlines()[-1] == "deny"


class Plant:
    def __init__(self, nodes, sink, rng):
        self.nodes, self.sink, self.rng = nodes, sink, rng
        self.sent = 0
        self.readers = [Reader("reader-away", "plant/#", version=4), Reader("reader-scada", "plant/#", stays=True),
                        Reader("reader-panel", "plant/#", is_durable=False, stays=True), Reader("historian", "plant/#"),
                        Reader("reader-group", "$share/mes/plant/#"), Reader("reader-jobs", "$queue/jobs")]
        node = nodes[0]
        for name in ["plc"] + [reader.name for reader in self.readers]:
            must(node, f"POST {USERS}", {"user_id": name, "password": PASSWORD})
        must(node, f"POST {RULES}", [{"username": "historian", "rules": [{"permission": "allow", "action": "subscribe", "topic": "plant/#"}]}])
        must(node, "POST /banned", {"as": "username", "who": "vendor", "until": "infinity"})
        must(node, "POST /queues", {"name": "jobs", "topic_filter": "plant/#", "is_lastvalue": False})
        must(node, "POST /streams", {"name": "history", "topic_filter": "plant/#", "is_lastvalue": False})
        for i in range(BATCH):
            must(node, "POST /publish", {"topic": f"recipes/{i}", "payload": "x" * 2000, "qos": 1, "retain": True})
            must(node, "POST /publish", {"topic": f"$delayed/4000000/service/{i}", "payload": "x", "qos": 1})
        node.hurry_until(lambda: request(node, "GET /stream/federation-repair")[0] == 200)
        node.barrier()
        for reader in self.readers:
            reader.connect(self.some_node())
            assert reader.client, reader.name

    def some_node(self):
        return self.rng.choice([node for node in self.nodes if node.running] or self.nodes)

    def publish(self):
        """Returns the numbers that were acknowledged for a subscriber."""
        acknowledged = []
        if client := log_in(self.some_node(), "plc"):
            with client, contextlib.suppress(*UNREACHABLE):
                for self.sent in range(self.sent + 1, self.sent + 1 + BATCH):
                    if client.publish("plant/press/force", str(self.sent), 1).code == 0:
                        acknowledged.append(self.sent)
        return acknowledged

    def build_backlogs(self):
        self.sink.status = lambda _: 503
        for reader in self.readers:
            if not reader.stays:
                reader.leave()
        numbers = self.publish()
        assert len(numbers) == BATCH
        self.nodes[0].barrier()
        return numbers

    def stored_items(self):
        lists = {USERS: "user_id", RULES: "username", "/banned": "who", "/mqtt/retainer/messages": "topic", "/mqtt/delayed/messages": "topic",
                 "/stream/history/messages": "payload", "/stream/federation-repair/messages": "payload"}
        answers = {path: request(self.nodes[0], f"GET {path}?limit=1000") for path in lists}
        return {(path, row[lists[path]]) for path, (status, answer) in answers.items() if status == 200 for row in answer["data"]
                if not row[lists[path]].startswith("$SYS")}

    def alarms(self):
        return {alarm["name"] for alarm in must(self.nodes[0], "GET /alarms?activated=true")["data"]}

    def resume(self):
        """Returns when a new message has reached every reader and the action's target."""
        self.sink.status = lambda _: 200
        markers, silent = set(), []

        def has_resumed():
            for reader in self.readers:
                reader.read()
                reader.connect(self.some_node())
            if not markers and all(reader.client for reader in self.readers):
                markers.update(self.publish()[-1:])
            silent[:] = [name for name, numbers in self.received().items() if not markers & set(numbers)]
            if silent == ["action"]:
                self.nodes[0].advance_clock(2)    # its back-off
            return not silent

        try:
            eventually(has_resumed, pause=0.1)
        except AssertionError as timeout:
            raise AssertionError(f"no flow to {silent}; alarms: {self.alarms()}") from timeout

    def received(self):
        """A wrong template changes what the action sends."""
        return {reader.name: reader.received for reader in self.readers} | {"action": [int(body) for body in self.sink.taken if body.isdigit()]}

    def close(self):
        for reader in self.readers:
            if reader.client:
                reader.client.close()
