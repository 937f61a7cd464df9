"""Plays a script on one target, and records all that each client receives."""
import os
import select
import tempfile
import time
from collections import namedtuple
from contextlib import ExitStack

from model.script import CLIENTS, PUBLISHERS, TOPICS, Connect, Leave, Move, Pause, Publish, Subscribe, Unsubscribe
from support.mqtt import mqtt_raw as mqtt
from support.nodes.ctl import ok

TIMEOUT = float(os.environ.get("MODEL_TIMEOUT", 60))

# `stretch` is the same for messages that were in flight together: from their publisher, or to a client that paused.
Received = namedtuple("Received", "number topic qos retain identifier stretch")


class Receiver:
    def __init__(self, name, version):
        self.name, self.version = name, version
        self.connection, self.paused_at = None, None
        self.received, self.unreleased, self.stretches = [], set(), {}
        self.marker = None

    def is_reading(self):
        return self.connection is not None and self.paused_at is None

    def handle(self, packet):
        if packet.type == mqtt.PUBREL:
            self.unreleased.discard(packet.packet_id)
            self.connection.send_bytes(mqtt.ack(mqtt.PUBCOMP, packet.packet_id))
            return
        assert packet.type == mqtt.PUBLISH, f"{self.name} got {packet}"
        if packet.topic.startswith("marker/"):
            self.marker = packet.payload
        elif packet.qos < 2 or packet.packet_id not in self.unreleased:
            number = int(packet.payload)
            self.received.append(Received(number, packet.topic.split("/", 1)[1], packet.qos, packet.retain,
                                          packet.get("subscription_identifier", 0), self.stretches.get(number)))
        if packet.qos == 2:
            self.unreleased.add(packet.packet_id)
        if packet.qos:
            self.connection.send_bytes(mqtt.ack(mqtt.PUBREC if packet.qos == 2 else mqtt.PUBACK, packet.packet_id))

    def read_until(self, is_done):
        """Also completes the open exchanges, and waits until the broker has read them."""
        while not is_done() or self.unreleased:
            self.handle(self.connection.recv_packet())
        while packets := self.connection.drain():
            for packet in packets:
                self.handle(packet)


class ScriptPlayer(ExitStack):
    """A marker message ends each step. Since a marker may pass others, a player that follows a `model` also waits for as many messages."""

    def __init__(self, target, name, model=None):
        super().__init__()
        self.target, self.name, self.model = target, name, model
        self.receivers = [Receiver(f"{name}c{client}", 4 if client == 1 else 5) for client in CLIENTS]
        self.answers, self.counts = [], []
        self.published = self.marked = 0
        self.publishers, self.published_at_qos0 = {}, set()

    def open(self, node, version):
        return self.enter_context(mqtt.Client(self.target.port(node % len(self.target.nodes)), version, timeout=TIMEOUT))

    def publisher(self, number):
        if number not in self.publishers:
            self.publishers[number] = self.open(number, 4)
            self.publishers[number].connect(f"{self.name}p{number}")
        return self.publishers[number]

    def connect(self, step):
        receiver = self.receivers[step.client]
        window = {"receive_maximum": step.receive_maximum} if step.receive_maximum and self.target.obeys_receive_maximum else {}
        if step.clean and receiver.version < 5:    # such a session would end with its connection
            self.open(step.node, receiver.version).connect(receiver.name)
        receiver.connection, receiver.paused_at = self.open(step.node, receiver.version), None
        answer = receiver.connection.connect(receiver.name, clean=step.clean and receiver.version == 5,
                                             properties={"session_expiry_interval": 3600} | window)
        self.answers.append((step, answer.code, answer.session_present))
        if not answer.session_present:
            receiver.connection.subscribe(f"marker/{receiver.name}", 1)

    def leave(self, step):
        receiver = self.receivers[step.client]
        if step.abruptly:
            receiver.connection.sock.shutdown(1)
            receiver.connection.expect_close()
        else:
            receiver.connection.disconnect()
        receiver.connection = None
        self.publisher(PUBLISHERS[0]).publish(f"marker/{receiver.name}", b"offline", 1)    # QoS 0 is stored from here on

    def pause(self, step):
        self.receivers[step.client].paused_at = len(self.counts) if step.on else None

    def subscribe(self, step):
        answer = self.receivers[step.client].connection.subscribe(f"{self.name}/{step.filter}", step.qos,
                                                                  properties={"subscription_identifier": len(self.counts) + 1})
        self.answers.append((step, answer.codes))

    def unsubscribe(self, step):
        self.answers.append((step, self.receivers[step.client].connection.unsubscribe(f"{self.name}/{step.filter}").codes))

    def publish(self, step):
        publisher, numbers = self.publisher(step.publisher), range(self.published + 1, self.published + 1 + len(step.messages))
        self.published = numbers[-1]
        self.published_at_qos0 |= {number for number, (_, qos, _) in zip(numbers, step.messages) if qos == 0}
        for receiver in self.receivers:
            is_paused = receiver.connection and receiver.paused_at is not None
            receiver.stretches |= dict.fromkeys(numbers, receiver.paused_at if is_paused else len(self.counts))
        messages = [(number, *message) for number, message in zip(numbers, step.messages)]
        for number, topic, qos, retain in messages:
            publisher.send_bytes(mqtt.publish(f"{self.name}/{topic}", b"%d" % number, qos, number if qos else None, retain=retain))
            if qos == 2 and not self.target.orders_qos2:
                self.release(publisher)
        for _, _, qos, _ in messages:
            if qos == 1:
                publisher.wait_for(mqtt.PUBACK)
            elif qos == 2 and self.target.orders_qos2:
                self.release(publisher)
        assert publisher.drain() == []

    @staticmethod
    def release(publisher):
        publisher.send_bytes(mqtt.ack(mqtt.PUBREL, publisher.wait_for(mqtt.PUBREC).packet_id))
        publisher.wait_for(mqtt.PUBCOMP)

    def move(self, step):
        while self.publishers:
            publisher = self.publishers.popitem()[1]
            for receiver in self.receivers:    # nothing else tells that its messages of QoS 0 are stored
                publisher.publish(f"marker/{receiver.name}", b"offline", 1)
            publisher.disconnect()
        if not self.target.is_durable:
            return
        if step.restart:
            self.target.restart(range(len(self.target.nodes)), kill=False)
            return
        with tempfile.TemporaryDirectory() as folder:
            ok(self.target.nodes[0], "data", "export", f"{folder}/export.jsonl")
            self.delete_sessions()
            ok(self.target.nodes[-1], "data", "import", f"{folder}/export.jsonl")

    def delete_sessions(self):
        for receiver in self.receivers:
            last = self.open(0, 5)
            last.connect(receiver.name)
            last.disconnect()

    def certain(self, messages):
        """In a cluster, QoS 0 is lost while a node has not heard of a subscription or a disconnection."""
        return [message for message in messages if message.qos > 0 or not self.target.is_cluster]

    def settle(self, step):
        expected = [0] * len(CLIENTS)
        if self.model:
            expected = [len(self.certain(r.received[:count])) for r, count in zip(self.model.receivers, self.model.counts[len(self.counts)])]
        self.marked += 1
        marker = b"%d" % self.marked
        for receiver, count in zip(self.receivers, expected):
            is_concerned = isinstance(step, Publish) or self.receivers[getattr(step, "client", 0)] is receiver
            if receiver.is_reading() and is_concerned:
                receiver.read_until(lambda: len(self.certain(receiver.received)) >= count)
                self.publisher(getattr(step, "publisher", PUBLISHERS[0])).publish(f"marker/{receiver.name}", marker, 1)
                receiver.read_until(lambda: receiver.marker == marker)
        self.counts.append([len(receiver.received) for receiver in self.receivers])

    def play(self, steps):
        actions = {Connect: self.connect, Leave: self.leave, Pause: self.pause, Subscribe: self.subscribe, Unsubscribe: self.unsubscribe,
                   Publish: self.publish, Move: self.move}
        for step in steps:
            actions[type(step)](step)
            self.settle(step)

    def play_group(self):
        """Three persistent members share bursts of all publishers. Returns (member, publisher, topic, number) in the order of receipt."""
        members = [Receiver(f"{self.name}m{number}", 5) for number in CLIENTS]
        for number, member in enumerate(members):
            member.connection = self.open(number, 5)
            member.connection.connect(member.name, properties={"session_expiry_interval": 3600})
            member.connection.subscribe(f"$share/g/{self.name}g/#", 1)
        sent = [(PUBLISHERS[number % len(PUBLISHERS)], TOPICS[number // 3 % len(TOPICS)]) for number in range(80)]
        for number, (publisher, topic) in enumerate(sent):
            self.publisher(publisher).send_bytes(mqtt.publish(f"{self.name}g/{topic}", b"%d" % number, 1, number + 1))
        deadline = time.monotonic() + TIMEOUT
        while sum(len(member.received) for member in members) < len(sent) and time.monotonic() < deadline:
            ready = select.select([member.connection.sock for member in members], [], [], 1)[0]
            for member in members:
                if member.connection.sock in ready or member.connection.has_packet():
                    member.read_until(lambda: True)
        for publisher, _ in sent:
            self.publisher(publisher).wait_for(mqtt.PUBACK)
        return [(number, *sent[message.number], message.number) for number, member in enumerate(members) for message in member.received]
