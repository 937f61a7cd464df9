"""Members of shared groups, and who writes to them, by the book of MQTT and over any number of connections."""
import time

from support.mqtt.mqtt_raw import PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, Client, Closed, Silence, ack, publish
from support.nodes.broker import has_test_controls

KEPT = [("session_expiry_interval", 3600)]
GROUP = "$share/work/jobs/#"
QUIET = 0.8    # seconds without a message: there is none
PATIENCE = 60
WINDOW = 25     # below the broker's Receive Maximum
UNAVAILABLE = 0x88


def admitted(b, name, **how):
    """The connection, and its CONNACK. A node that cannot have the session now says so, and clients try again."""
    deadline = time.monotonic() + PATIENCE
    while True:
        client = Client(b.port(), 5, timeout=PATIENCE)
        answer = client.connect(name, **how)
        if answer.code != UNAVAILABLE or time.monotonic() > deadline:
            assert answer.code == 0
            return client, answer
        client.close()
        time.sleep(0.1)


class Member:
    """A client that remembers over its connections what the protocol asks it to: QoS 2 identifiers that are open."""

    def __init__(self, b, name, *, durable=True, qos=2, group=GROUP):
        self.b, self.name, self.durable, self.qos, self.group = b, name, durable, qos, group
        self.got, self.open, self.client = [], set(), None

    def come(self, b=None, *, clean=None, properties=()):
        """b: another node, from now on."""
        self.b = b or self.b
        clean = not self.durable if clean is None else clean
        if clean:
            self.open.clear()
        self.client, answer = admitted(self.b, self.name, clean=clean,
                                       properties=[*(KEPT if self.durable else ()), *properties])
        if not answer.session_present:
            assert self.client.subscribe(self.group, self.qos).codes == [self.qos]
        return self

    def leave(self):
        """Its connection ends; the broker sees it some time."""
        if self.client:
            self.client.close()
        self.client = None

    def say_goodbye(self):
        """The broker has seen it go: nothing is given to it any more."""
        self.client.disconnect()
        self.client = None

    def take(self, timeout):
        """Answers one packet; False when none came."""
        try:
            p = self.client.recv_packet(timeout)
        except (Silence, Closed):
            return False
        if p.type == PUBLISH:
            if p.qos < 2 or p.packet_id not in self.open:
                self.got.append(int(p.payload))
            if p.qos == 2:
                self.open.add(p.packet_id)
            if p.qos:
                self.client.send_bytes(ack(PUBACK if p.qos == 1 else PUBREC, p.packet_id))
        elif p.type == PUBREL:
            self.open.discard(p.packet_id)
            self.client.send_bytes(ack(PUBCOMP, p.packet_id))
        return True


def is_settled(members):
    """True if the members' single node has nothing more for them."""
    b = members[0].b
    if hasattr(b, "cluster") or not has_test_controls() or not b.running:
        return False
    b.barrier()
    for m in members:
        if m.client.is_open() and m.client.inbox:
            return False
    return True


def take_all(*members, count=None, numbers=()):
    """Until so many have come in all, and each of the numbers, and then nothing more: behind a barrier on a single node, else for a while."""
    deadline = time.monotonic() + 4 * PATIENCE
    last = time.monotonic()
    while time.monotonic() < deadline:
        if any([m.take(0.01 / len(members)) for m in members]):
            last = time.monotonic()
        enough = (count is None or sum(len(set(m.got)) for m in members) >= count) and set(numbers) <= set(all_of(*members))
        if enough and is_settled(members):
            return
        if time.monotonic() - last > (QUIET if enough else PATIENCE / 2):
            return


def send(b, numbers, qos, topic="jobs/a"):
    """Several on their way at once; each is acknowledged."""
    with Client(b.port(), 5, timeout=PATIENCE) as w:
        assert w.connect("writer", clean=True).code == 0
        for start in range(0, len(numbers), WINDOW):
            some = numbers[start:start + WINDOW]
            w.send_bytes(*(publish(topic, b"%d" % n, qos, i + 1, 5) for i, n in enumerate(some)))
            answers = [w.wait_for(PUBACK if qos == 1 else PUBREC) for _ in some]
            assert {p.code for p in answers} == {0}
            if qos == 2:
                w.send_bytes(*(ack(PUBREL, p.packet_id) for p in answers))
                for _ in some:
                    w.wait_for(PUBCOMP)


class Writer:
    """QoS 2 by the book: after a reconnect PUBLISH again with DUP, or PUBREL where PUBREC had come."""

    def __init__(self, b, topic="jobs/a"):
        self.b, self.topic = b, topic
        self.open, self.sent, self.client = {}, 0, None    # open: packet id -> (number, PUBREC has come)

    def come(self, b=None):
        self.b = b or self.b
        self.client, _ = admitted(self.b, "writer", clean=False, properties=KEPT)
        for i, (n, received) in self.open.items():
            self.client.send_bytes(ack(PUBREL, i) if received else publish(self.topic, b"%d" % n, 2, i, 5, dup=True))

    def write(self):
        """As much as the window has room for."""
        for i in range(1, WINDOW + 1):
            if i not in self.open:
                self.open[i] = (self.sent, False)
                self.client.send_bytes(publish(self.topic, b"%d" % self.sent, 2, i, 5))
                self.sent += 1

    def take(self, timeout):
        try:
            p = self.client.recv_packet(timeout)
        except (Silence, Closed):
            return False
        if p.type == PUBREC:
            assert p.code == 0
            self.open[p.packet_id] = (self.open[p.packet_id][0], True)
            self.client.send_bytes(ack(PUBREL, p.packet_id))
        elif p.type == PUBCOMP:
            self.open.pop(p.packet_id, None)
        return True


def judge(members, sent, *, may_repeat=()):
    """Every number once, but for those of QoS 1 that a change of the dispatcher repeats."""
    got = all_of(*members)
    lost, doubled = set(range(sent)) - set(got), {n for n in got if got.count(n) > 1} - set(may_repeat)
    assert not lost and not doubled, f"lost {sorted(lost)}, doubled {sorted(doubled)} of {sent}"


def all_of(*members):
    return sorted(n for m in members for n in m.got)


def answer_one(w):
    """Counts PUBRECs."""
    p = w.recv_packet(PATIENCE)
    if p.type == PUBREC:
        w.send_bytes(ack(PUBREL, p.packet_id))
    return p.type == PUBREC
