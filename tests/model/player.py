"""Plays one history against a target, through sockets only. Each play has its own topics and client identifiers."""
import contextlib
import itertools
import os
import select
import socket
import time
import uuid

from model.client import Client, payload_of
from model.history import SHORT, Connect, Publish, Settle
from model.record import NEVER, Connection, Operation, Record, Violation
from model.reference import Model
from support.mqtt import mqtt_raw as mqtt

TIMEOUT = float(os.environ.get("MODEL_TIMEOUT", 60))
POLL = 0.1    # waits are counted in these steps, so that a stall of the machine uses up only one
PAUSE, PAUSE_STEP = SHORT + 4, 0.5
SEND_WINDOW = 18    # below every target's Receive Maximum
GOODBYES = {"normal": mqtt.disconnect(), "with_will": mqtt.disconnect(0x04),
            "end_session": mqtt.disconnect(0, {"session_expiry_interval": 0})}


class Player:
    def __init__(self, target, steps, timeout=TIMEOUT):
        self.target, self.steps, self.timeout = target, steps, timeout
        self.prefix = "m" + uuid.uuid4().hex[:12]
        self.record, self.trace, self.violation = Record(target.is_cluster), [], None
        self.clients = []    # one for each connection
        self.latest = {}    # by client number
        self.payloads = {}
        self._numbers, self._began, self._now = itertools.count(1), time.monotonic(), 0

    def play(self):
        """Returns self, with `violation` set if the target broke a rule."""
        try:
            for step in [*self.target.adapt(self.steps), Settle()]:
                self.take_step(step)
        except Violation as violation:
            self.violation = violation
        finally:
            for client in self.clients:
                client.close()
        return self

    def now(self):
        """Rises strictly, also with a coarse clock."""
        self._now = max(time.monotonic() - self._began, self._now + 1e-9)
        return self._now

    def trace_packet(self, connection, packet):
        text = packet.raw[2:6].hex(" ")
        if packet.type == mqtt.PUBLISH:
            text = (f"{packet.payload[:8].rstrip(b'.').decode(errors='replace')} qos={packet.qos} id={packet.packet_id}"
                    f"{' retain' * packet.retain}{' dup' * packet.dup} for {packet.all('subscription_identifier')}")
        elif packet.packet_id:
            text = packet.packet_id
        self.trace.append(f"{self.now():8.4f}         client {connection.step.client} gets {mqtt.NAMES[packet.type]} {text}")

    def begin(self, operations, step, connection=None):
        operation = Operation(step, connection, next(self._numbers), self.now())
        operations.append(operation)
        self.trace.append(f"{operation.begin:8.4f} {operation.number:3} {step}")
        if isinstance(step, Publish):
            self.payloads[payload_of(operation)] = operation
        return operation

    def connected(self):
        return [client for client in self.latest.values() if not client.connection.how]

    def exchange(self, seconds):
        """Sends what waits and reads what comes. Returns False if nothing came."""
        open_clients, poll = {c.fileno(): c for c in self.clients if c.fileno() >= 0}, select.poll()
        for client in open_clients.values():
            client.flush()
            poll.register(client, select.POLLIN)
        ready = poll.poll(seconds * 1000)
        for descriptor, _ in ready:
            open_clients[descriptor].read()
        if len(self.trace) > 100_000:
            raise Violation("duplicate", "the broker does not stop sending")
        return bool(ready)

    def wait_until(self, condition):
        """Returns False after the timeout."""
        left = self.timeout
        self.exchange(0)
        while not condition():
            while not self.exchange(POLL):
                left -= POLL
                if left <= 0:
                    return False
        return True

    def expect(self, what, condition):
        if not self.wait_until(condition):
            raise Violation("unanswered", f"no {what} within {self.timeout} s")

    def await_connack(self, client):
        if client.connection.end == NEVER:
            self.expect("CONNACK", lambda: client.connection.end < NEVER)

    def give_up(self, client, how):
        self.await_connack(client)
        client.connection.closing, client.connection.how = self.now(), how

    def take_step(self, step):
        action = getattr(self, type(step).__name__.lower())
        client = self.latest.get(getattr(step, "client", None))
        for other in self.connected():
            if other is not client:
                other.flush()
        if not hasattr(step, "client"):
            action(step)
        elif isinstance(step, Connect) or client in self.connected():
            action(step, client)
            if getattr(step, "wait", False):
                self.expect(f"answer to {step}", self.latest[step.client].is_idle)

    # The steps

    def connect(self, step, old):
        if old in self.connected():
            self.give_up(old, "takeover")
            old.flush()
        connection = Connection(step, *self.target.place(step), self.begin([], step).begin, old and old.connection)
        self.record.connections.append(connection)
        self.latest[step.client] = client = Client(self, connection, old and old.state)
        self.clients.append(client)
        client.send_connect(step.will and self.begin(self.record.wills, step.will, connection))
        if old:
            old.connection.next = connection
            if old.state.unacknowledged:    # retransmissions come before new packets
                self.await_connack(client)

    def disconnect(self, step, client):
        self.give_up(client, step.how)
        self.begin([], step)
        client.output.append(GOODBYES.get(step.how, b""))
        client.flush()
        if step.how == "reset":
            client.reset()
            return
        if step.how == "fin":
            client.sock.shutdown(socket.SHUT_WR)
        self.expect("end of the connection", lambda: client.connection.closed < NEVER)

    def publish(self, step, client):
        if len(client.state.unacknowledged) >= SEND_WINDOW:
            client.stop_withholding()
            self.expect("acknowledgement", client.is_idle)
        client.send_publish(self.begin(self.record.publishes, step, client.connection))
        if step.wait and step.qos == 0:
            client.send_ping()

    def subscribe(self, step, client):
        client.send_request(self.begin(self.record.requests, step, client.connection))

    unsubscribe = subscribe

    def withhold(self, step, client):
        self.begin([], step)
        client.withholds.add(step.packet)

    def ping_all(self):
        for client in self.connected():
            client.send_ping()
        self.expect("acknowledgement", lambda: all(c.is_idle() and not c.state.unreleased for c in self.connected()))

    def settle(self, step):
        self.begin([], step)
        for client in self.connected():
            client.stop_withholding()
        self.ping_all()
        self.expect("end of a connection that was taken over", lambda: all(c.fileno() < 0 for c in self.clients if c.connection.how))
        Model(self.record).check()
        is_complete = self.wait_until(lambda: not any(Model(self.record).missing()))
        missing = [] if is_complete else list(Model(self.record).missing())
        self.ping_all()
        Model(self.record).check()
        if missing:
            raise Violation("missing", "; ".join(missing))
        if self.target.is_cluster:
            self.exchange_markers(step)

    @contextlib.contextmanager
    def probes(self):
        """A client outside the history on each node."""
        with contextlib.ExitStack() as stack:
            probes = [stack.enter_context(mqtt.Client(self.target.port(node), timeout=TIMEOUT)) for node in range(len(self.target.nodes))]
            for probe in probes:
                probe.connect()
            yield probes

    def exchange_markers(self, step):
        markers = self.begin(self.record.markers, step)
        topic, passed = f"markers/of-{self.prefix}/{markers.number}", set()
        with self.probes() as probes:
            for probe in probes:
                probe.subscribe(topic)
            for attempt in range(round(TIMEOUT / POLL)):
                for node, probe in enumerate(probes):
                    probe.publish(topic, str(node))
                passed |= {(marker.payload, probe) for probe in probes for marker in probe.drain()}
                if len(passed) == len(probes) ** 2:
                    markers.end = self.now()
                    return
                self.exchange(min(attempt / 100, POLL))
        raise Violation("missing", "no message passes between two of the nodes")

    def pause(self, step):
        """Counts only time in which every node answers."""
        pause = self.begin(self.record.pauses, step)
        with self.probes() as probes:
            for _ in range(round(PAUSE / PAUSE_STEP)):
                end = self.now() + PAUSE_STEP
                while self.now() < end:
                    self.exchange(POLL)
                for probe in probes:
                    probe.drain()
        pause.end = self.now()

    def restart(self, step):
        nodes = {node % len(self.target.nodes) for node in step.nodes}
        for client in self.connected():
            self.await_connack(client)
        for client in self.connected():
            if client.connection.node in nodes:
                self.give_up(client, "restart")
        restart = self.begin(self.record.restarts, step)
        self.target.restart(nodes, step.kill)
        restart.end = self.now()
