"""Both ends of a federation link for tests: settings, a site behind a gate, and a site that sends frames by hand."""
import json
import struct
import time
import zlib
from contextlib import ExitStack

from support.mqtt.mqtt_raw import PUBLISH, Client, publish, varint
from support.nodes.broker import Broker, certificates
from support.nodes.plant_and_cloud import federation_of
from support.servers.gate import Gate
from support.waiting import eventually

HELLO, REFUSE, BATCH, ACK, HEARTBEAT, INTEREST = range(1, 7)
HIGH, NORMAL, LOW = range(3)
GRANT = 'federation.accept { up = ["plant/${site}/#"], down = ["plant/${site}/#"] }'


def accepting(authority, accept=GRANT):
    """Settings of a broker with the listeners ssl:sites and wss:sites, which verify the authority's certificates."""
    certs = certificates()
    return accept + "\nlog.console.level = info\n" + "".join(f"""
        listeners.{kind}.sites {{
          bind = "127.0.0.1:0"
          ssl_options {{ cacertfile = "{authority.pem}", certfile = "{certs.server_cert}", keyfile = "{certs.server_key}"
                        verify = verify_peer, fail_if_no_peer_cert = false }}
        }}\n""" for kind in ("ssl", "wss"))


def linking(authority, name, server, topics, link="cloud"):
    """Settings of a link; the site's certificate is issued if it is new."""
    if not (authority.folder / f"{name}.pem").exists():
        authority.issue(name)
    return f"""
        federation.links.{link} {{
          server = "{server}"
          ssl {{ enable = true, verify = verify_peer, cacertfile = "{certificates().ca}"
                certfile = "{authority.folder / name}.pem", keyfile = "{authority.folder / name}.key" }}
          reconnect_min = 20ms, reconnect_max = 100ms
          {topics}
        }}\n"""


def await_log(broker, text, times=1):
    eventually(lambda: broker.log_text().count(text) >= times)


def await_backlog(broker, messages):
    """Waits until a site has measured its queue with this many messages. Until then, its limit may overlook the newest ones."""
    eventually(lambda: federation_of(broker)["links"][0]["up"]["backlog_messages"] == messages)
    broker.barrier()


def client(broker, client_id, topic=None, *, durable=False, qos=1, version=5, **how):
    """Connected, and subscribed if a topic is given. A durable one resumes its session."""
    c = Client(broker.port(), version, timeout=60)
    assert c.connect(client_id, clean=not durable, properties={"session_expiry_interval": 86400} if durable else (), **how).code == 0
    if topic:
        assert c.subscribe(topic, qos=qos).codes == [qos]
    return c


def send_all(c, messages, **how):
    """Publishes (topic, payload) at QoS 1, twenty at a time, and returns the reason codes."""
    codes = []
    messages = list(messages)
    for start in range(0, len(messages), 20):
        some = messages[start:start + 20]
        c.send_bytes(*(publish(topic, payload, 1, c.next_id(), c.version, **how) for topic, payload in some))
        codes += [c.wait_for(4).code or 0 for _ in some]
    return codes


def until(c, last):
    """The messages that come before the one with this payload."""
    return list(iter(lambda: (lambda m: None if m.payload == last else m)(c.message()), None))


def retained(broker, topic_filter):
    """{topic: payload} as a new subscriber gets it."""
    with client(broker, "", topic_filter, qos=0) as c:
        broker.barrier()
        return {m.topic: m.payload for m in c.drain() if m.retain}


class Site(ExitStack):
    """A broker whose link passes through a gate. It starts with the gate closed."""

    def __init__(self, authority, name, cloud, topics, conf="", make=None):
        super().__init__()
        self.gate = Gate(cloud.port("ssl:sites"))
        link = linking(authority, name, f"127.0.0.1:{self.gate.port}", topics)
        self.broker = make(link) if make else Broker(f"log.console.level = info\nnode.workers = 1\ndurable.shards = 2\n{link}{conf}")

    def __enter__(self):
        self.callback(self.gate.close)
        self.enter_context(self.broker)
        return self

    def connect(self):
        before = self.broker.log_text().count("federation_connected")
        self.gate.open()
        await_log(self.broker, "federation_connected", before + 1)

    def cut(self):
        def failures():    # a link that has just timed out logs only its next attempt
            return sum(map(self.broker.log_text().count, ("federation_disconnected", "federation_connect_failed")))

        before = failures()
        self.gate.close()
        eventually(lambda: failures() > before)


def gap_counts(messages):
    """{reason: messages} of the gap events among them."""
    counts = {}
    for gap in (json.loads(m.payload) for m in messages if m.topic.endswith("/gap")):
        assert gap["last"] - gap["first"] + 1 == gap["count"]
        counts[gap["reason"]] = counts.get(gap["reason"], 0) + gap["count"]
    return counts


def number(n, width):
    return n.to_bytes(width, "little")


def frame(kind, body):
    return number(len(body) + 1, 4) + bytes([kind]) + body


def rules(filters):
    body = b"".join(bytes([NORMAL]) + number(len(f), 2) + f.encode() for f in filters)
    return number(len(body), 4) + body


def hello(incarnation, sends=(), wants=(), broker_id=0xED6E, release=b"0.8.0"):
    return frame(HELLO, struct.pack("<BQQQI", 1, broker_id, incarnation, 0, 600000) + number(1000, 6) + bytes(3 * 14) + bytes([len(release)]) +
                 release + rules(sends) + rules(wants))


def record(topic, payload, properties=b"", flags=1, now_ms=None):
    fields = (topic.encode(), b"device\0", properties, payload)
    return bytes([flags]) + number(now_ms or int(time.time() * 1000), 6) + b"".join(varint(len(f)) + f for f in fields)


def batch(first, records, lane=NORMAL, compressed=False, raw_length=None):
    return frame(BATCH, bytes([lane, compressed]) + number(first, 6) + number(1000, 6) + number(1, 6) +
                 number(raw_length or len(records), 4) + records)


class HandmadeSite(Client):
    def __init__(self, authority, name, broker):
        if not (authority.folder / f"{name}.pem").exists():
            authority.issue(name)
        super().__init__(broker.port("ssl:sites"), 5, timeout=60, tls=authority.context(name))
        self.stream, self.broker_id = b"", zlib.crc32(name.encode())
        self.code = self.connect(f"$federation/{name}").code

    def send_frames(self, *frames):
        data = b"".join(frames)
        for start in range(0, len(data), 100000):
            self.publish("$federation", data[start:start + 100000])

    def next_frame(self, kind):
        """The body of the next frame of this kind."""
        while True:
            while len(self.stream) < 4 + int.from_bytes(self.stream[:4], "little") or len(self.stream) < 4:
                self.stream += self.expect(PUBLISH).payload
            end = 4 + int.from_bytes(self.stream[:4], "little")
            found, body, self.stream = self.stream[4], self.stream[5:end], self.stream[end:]
            if found == kind:
                return body

    def greet(self, incarnation, sends=(), wants=()):
        """Returns the receiver's mark of the normal lane."""
        self.send_frames(hello(incarnation, sends, wants, self.broker_id))
        body = self.next_frame(HELLO)
        return int.from_bytes(body[49:55], "little") if body[17:25] == number(incarnation, 8) else 0

    def await_ack(self, seq):
        while int.from_bytes(self.next_frame(ACK)[6:12], "little") < seq:
            pass
