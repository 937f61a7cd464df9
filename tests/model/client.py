"""One connection of a correct MQTT client. It writes the record, and checks the rules that concern single packets."""
import socket
import struct

from model.history import Publish, Subscribe
from model.record import NEVER, Delivery, Violation
from support.mqtt import mqtt_raw as mqtt

FORWARDED = [("content_type", "text/plain"), ("correlation_data", b"\0\xff"), ("payload_format_indicator", 1),
             ("response_topic", "answers"), ("user_property", ("k", "2")), ("user_property", ("k", "1"))]


def payload_of(message):
    return b"" if message.step.empty else b"%d" % message.number + b"." * message.step.padding


def properties_of(step):
    return (FORWARDED if step.properties else []) + ([("message_expiry_interval", step.expiry)] if step.expiry else [])


class SessionState:
    """What a client keeps between connections (4.1), by packet identifier."""

    def __init__(self):
        self.unacknowledged = {}    # own operations
        self.released = []    # own QoS 2 messages, in the order of their PUBREL
        self.unreleased = {}    # the payloads of the broker's QoS 2 messages


class Client(mqtt.Client):
    def __init__(self, player, connection, old_state):
        super().__init__(player.target.port(connection.node), connection.step.version)
        self.player, self.connection = player, connection
        self.state, self.old_state = SessionState(), old_state
        self.output, self.pings, self.aliases = [], [], []
        self.withholds, self.withheld = set(), []
        self.inflight = set()    # the broker's packet identifiers that count against Receive Maximum

    def fileno(self):
        return self.sock.fileno()

    def require(self, condition, rule, detail):
        if not condition:
            raise Violation(rule, f"client {self.connection.step.client}: {detail}")

    def topic(self, name):
        target = self.player.target
        root = target.wildcard_root if "+" in name or "#" in name else target.root
        return f"{root}{self.player.prefix}/{name}"

    def is_idle(self):
        """True if the broker has answered all that it can."""
        blocked = any(packet.type == mqtt.PUBREC for packet, _ in self.withheld)
        return self.connection.end < NEVER and not self.pings and (blocked or not self.state.unacknowledged)

    # Sending

    def flush(self):
        if self.output:
            self.send_bytes(*self.output)
            self.output.clear()

    def reset(self):
        self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.close()

    def send_connect(self, will):
        step = self.connection.step
        properties = {"session_expiry_interval": step.expiry, "receive_maximum": step.receive_maximum}
        will = will and dict(topic=self.topic(will.step.topic), payload=payload_of(will), qos=will.step.qos, retain=will.step.retain,
                             properties=properties_of(will.step) + [("will_delay_interval", will.step.delay)])
        self.output.append(mqtt.connect(f"{self.player.prefix}c{step.client}", self.version, clean=step.clean, will=will,
                                        properties={name: value for name, value in properties.items() if value}))

    def send_publish(self, message):
        step, properties = message.step, properties_of(message.step)
        topic = (f"$delayed/{step.delay}/" if step.delay else "") + self.topic(step.topic)
        if step.alias and topic in self.aliases:
            properties.append(("topic_alias", self.aliases.index(topic) + 1))
            topic = ""
        elif step.alias:
            self.aliases.append(topic)
            properties.append(("topic_alias", len(self.aliases)))
        if step.qos:
            self.state.unacknowledged[message.number] = message
        self.output.append(mqtt.publish(topic, payload_of(message), step.qos, message.number if step.qos else None, self.version,
                                        retain=step.retain, dup=message.repeats > 0, properties=properties))

    def send_request(self, request):
        step, number = request.step, request.number
        topic_filter = ("$share/g/" if step.shared else "") + self.topic(step.filter)
        self.state.unacknowledged[number] = request
        if isinstance(step, Subscribe):
            options = step.qos | step.no_local << 2 | step.retain_as_published << 3 | step.retain_handling << 4
            self.output.append(mqtt.subscribe(number, [(topic_filter, options)], self.version, {"subscription_identifier": number}))
        else:
            self.output.append(mqtt.unsubscribe(number, [topic_filter], self.version))

    def send_ping(self):
        self.pings.append(self.player.now())
        self.output.append(mqtt.PINGREQ_BYTES)

    def resume(self, old):
        """[MQTT-4.4.0-1]"""
        self.state.unreleased, self.state.released = old.unreleased, old.released
        for number in old.released:
            self.state.unacknowledged[number] = old.unacknowledged.pop(number)
            self.output.append(mqtt.ack(mqtt.PUBREL, number))
        for operation in old.unacknowledged.values():
            if isinstance(operation.step, Publish):
                operation.repeats += 1
                self.send_publish(operation)

    def answer(self, packet, delivery=None):
        if mqtt.NAMES[packet.type] in self.withholds:
            self.withheld.append((packet, delivery))
            return
        if delivery:
            delivery.answered = self.player.now()
        if packet.type == mqtt.PUBREC:
            kind = mqtt.PUBREL
            self.state.released.append(packet.packet_id)
        elif packet.type == mqtt.PUBREL:
            kind = mqtt.PUBCOMP
            self.state.unreleased.pop(packet.packet_id, None)
        elif packet.qos == 2:
            kind = mqtt.PUBREC
            self.state.unreleased[packet.packet_id] = packet.payload
        else:
            kind = mqtt.PUBACK
        if kind in (mqtt.PUBACK, mqtt.PUBCOMP):
            self.inflight.discard(packet.packet_id)
        self.output.append(mqtt.ack(kind, packet.packet_id))

    def stop_withholding(self):
        self.withholds.clear()
        while self.withheld:
            self.answer(*self.withheld.pop(0))

    # Receiving

    def read(self):
        """Call when the socket is readable. A client ignores what arrives on a connection that it has given up."""
        try:
            data = self.sock.recv(1 << 18)
        except ConnectionError:
            data = b""
        if not data:
            self.require(self.connection.how, "closed", "the broker closed the connection")
            self.connection.closed = self.player.now()
            self.close()
        elif not self.connection.how:
            self._buffer += data
            while self._whole_packet():
                self.on_packet(self.recv_packet())

    def on_packet(self, packet):
        if packet.type == mqtt.PINGRESP:
            self.connection.confirmed = self.pings.pop(0)
            return
        self.player.trace_packet(self.connection, packet)
        self.require(packet.type != mqtt.DISCONNECT, "closed", packet)
        self.require((packet.type == mqtt.CONNACK) == (self.connection.end == NEVER), "protocol", f"{packet} is out of place")
        if packet.type == mqtt.CONNACK:
            self.on_connack(packet)
        elif packet.type == mqtt.PUBLISH:
            self.on_publish(packet)
        elif packet.type == mqtt.PUBREL:
            self.answer(packet)
        else:
            self.on_acknowledgement(packet)

    def on_connack(self, packet):
        connection, previous = self.connection, self.connection.previous
        self.require(packet.code == 0, "refused", packet)
        present = packet.session_present
        if self.version == 3:    # MQTT 3.1 has no such flag
            present = previous and not previous.step.clean and not connection.step.clean
        self.require(previous or not present, "session", "a new client has a session")
        connection.end, connection.session = self.player.now(), previous.session if present else connection
        if present:
            self.resume(self.old_state)

    def on_acknowledgement(self, packet):
        operation = self.state.unacknowledged.get(packet.packet_id)
        self.require(operation, "protocol", f"{packet} acknowledges nothing")
        was_released = packet.type == mqtt.PUBCOMP and packet.code == 0x92 and operation.connection is not self.connection
        self.require(was_released or max([packet.code or 0, *packet.codes]) < 0x80, "refused", packet)
        if packet.type == mqtt.PUBREC:
            self.answer(packet)
            return
        if packet.type == mqtt.SUBACK:
            self.require(packet.codes == [operation.step.qos], "refused", packet)
        if packet.type == mqtt.PUBCOMP:
            self.state.released.remove(packet.packet_id)
        self.state.unacknowledged.pop(packet.packet_id).end = self.player.now()

    def on_publish(self, packet):
        if packet.qos:
            self.require(packet.packet_id not in self.inflight, "protocol", f"packet identifier {packet.packet_id} is in use")
            self.inflight.add(packet.packet_id)
            self.require(len(self.inflight) <= (self.connection.step.receive_maximum or 65535), "window", "Receive Maximum is exceeded")
        delivery = None
        if packet.qos == 2 and packet.packet_id in self.state.unreleased:
            self.require(self.state.unreleased[packet.packet_id] == packet.payload, "protocol",
                         f"packet identifier {packet.packet_id} was not released")
        elif packet.payload:    # a deletion has no number, so the model sees only its effect
            delivery = Delivery(self.connection, self.identify(packet), self.player.now(), packet.qos, packet.retain, packet.dup,
                                packet.all("subscription_identifier"))
            self.player.record.deliveries.append(delivery)
        if packet.qos:
            self.answer(packet, delivery)
        elif delivery:
            delivery.answered = delivery.at

    def identify(self, packet):
        """Returns the number of the message, which must have arrived unchanged (3.3.2.3)."""
        message = self.player.payloads.get(packet.payload)
        self.require(message and packet.topic == self.topic(message.step.topic), "changed", f"nobody sent {packet}")
        if self.version == 5:
            forwarded = sorted((p for p in packet.properties if p[0] in dict(FORWARDED)), key=lambda p: p[0])
            self.require(forwarded == (FORWARDED if message.step.properties else []), "changed",
                         f"message {message.number} has the properties {forwarded}")
            left, sent = packet.get("message_expiry_interval", self.player.target.absent_expiry), message.step.expiry
            is_right = not sent if left is None else sent - (self.player.now() - message.begin) - 2 <= left <= sent
            self.require(is_right, "changed", f"message {message.number} expires in {left} s")
        return message.number
