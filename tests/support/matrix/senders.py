"""The senders of the delivery matrix. Each publishes to plant/line/NAME, which the receiver gets, and to plant/other/NAME."""
import struct

from support.devices.tcp_server import TcpServer, receive_exactly
from support.matrix.plant import LARGE, QUOTA_EXCEEDED, Peer, connect, wait_until
from support.mqtt.mqtt_raw import PUBACK, publish

REFUSED, WAITS, PASSES = "is refused", "waits", "passes"


class Sender:
    at_full_queue = PASSES    # what happens to its message at a full receiver that refuses publishers
    largest = LARGE

    def __init__(self, plant, name):
        """Before the plant starts."""
        self.plant, self.name = plant, name

    def start(self):
        pass

    def new_messages(self):
        """A large message, and small ones that could overtake it."""
        sizes = (("line", self.largest), ("line", 0), ("other", 0), ("line", 0), ("other", 0))
        return [self.plant.new_message(self.name, f"plant/{part}/{self.name}", size) for part, size in sizes]

    def retains(self, message):
        return self.plant.retains and message.part == "line"

    def send(self, messages, await_arrival):
        """Returns without waiting for room. await_arrival(message) waits until its healthy reader has it."""
        raise NotImplementedError

    def finish(self):
        """The receiver has room again."""


class Mqtt5(Sender):
    at_full_queue = REFUSED
    prefix = ""

    def start(self):
        self.client = self.plant.enter_context(connect(self.plant.node(2), self.name))

    def send(self, messages, _):
        self.plant.offer(self.client, messages, self.prefix, self.plant.retains)


class Mqtt3(Sender):
    at_full_queue = WAITS

    def start(self):
        self.client, self.packet_ids = self.plant.enter_context(connect(self.plant.node(1), self.name, version=4)), []

    def send(self, messages, _):
        self.packet_ids = [m.number for m in messages]
        self.client.send_bytes(*(publish(m.topic, m.payload, 1, m.number, 4, retain=self.retains(m)) for m in messages))

    def finish(self):
        assert [self.client.wait_for(PUBACK).packet_id for _ in self.packet_ids] == self.packet_ids


class Rest(Sender):
    at_full_queue = REFUSED

    def send(self, messages, _):
        body = [{"topic": m.topic, "payload": m.payload.decode(), "qos": 1, "retain": self.retains(m)} for m in messages]
        for message, result in zip(messages, self.plant.api.post("/publish/bulk", body).json, strict=True):
            message.is_refused = result.get("reason_code") == QUOTA_EXCEEDED


class Rule(Mqtt5):
    at_full_queue = PASSES
    prefix = "input/"

    def __init__(self, plant, name):
        super().__init__(plant, name)
        for part in ("line", "other"):
            retain = str(plant.retains and part == "line").lower()
            plant.conf += f"""rule_engine.rules.to_{part} {{ sql = "SELECT payload FROM \\"input/plant/{part}/rule\\""
                actions = [{{ function = republish
                              args {{ topic = "plant/{part}/rule", payload = "${{payload}}", qos = 1, retain = {retain} }} }}] }}\n"""

    def send(self, messages, _):
        self.plant.offer(self.client, messages, self.prefix)


class Delayed(Mqtt5):
    at_full_queue = PASSES
    prefix = "$delayed/1/"


class Will(Sender):
    largest = 60_000

    def send(self, messages, await_arrival):
        for m in messages:
            will = {"topic": m.topic, "payload": m.payload, "qos": 1, "retain": self.retains(m)}
            connect(self.plant.node(1), self.name, will=will).close()
            await_arrival(m)


class Link(Sender):
    """From a gateway's cloud, or from a broker's site."""

    at_full_queue = WAITS

    def __init__(self, plant, name):
        super().__init__(plant, name)
        direction = "down" if plant.setup.is_gateway else "up"
        self.peer = Peer(plant, "feeder", plant.setup.is_gateway, f'{direction} = [{{ topic = "plant/+/link" }}]')

    def start(self):
        self.peer.connect()
        self.client = self.plant.enter_context(connect(self.peer.broker, self.name))

    def send(self, messages, _):
        self.plant.offer(self.client, messages, retain=self.plant.retains)


class Source(Sender):
    """It subscribes at the other end of the link. The idle action makes it half of a two-way bridge, which runs on one node."""

    def __init__(self, plant, name):
        super().__init__(plant, name)
        self.server = plant.senders["link"].peer.broker
        plant.conf += f"""connectors.mqtt.feeder {{ server = "127.0.0.1:{self.server.port()}", proto_ver = v5 }}
            actions.mqtt.feeder {{ connector = feeder, parameters.topic = unused }}
            sources.mqtt.feeder {{ connector = feeder, parameters {{ topic = "plant/+/source", no_local = true }} }}
            rule_engine.rules.from_source {{ sql = "SELECT * FROM \\"$bridges/mqtt:feeder\\"", actions = [{{ function = relay }}] }}\n"""

    def start(self):
        self.client = self.plant.enter_context(connect(self.server, self.name))
        wait_until(lambda: self.client.publish("plant/probe/source", b"", 1).code == 0, "the source does not subscribe")

    def send(self, messages, _):
        self.plant.offer(self.client, messages, retain=self.plant.retains)


class Device(Sender):
    """Two Modbus units with one register each, whose value is the number of a message. They only note what is written."""

    largest = 0
    UNITS = {"line": 1, "other": 2}
    WRITE_REGISTER = 6

    def __init__(self, plant, name):
        super().__init__(plant, name)
        self.values, self.written = dict.fromkeys(self.UNITS.values(), 0), []
        port = plant.enter_context(TcpServer(self._answer)).port
        for part, unit in self.UNITS.items():
            plant.conf += f"""devices.{part} {{ driver = modbus, tcp = "127.0.0.1:{port}", unit_id = {unit}, topic = "plant/{part}"
                period = 100ms, heartbeat = 24h, timeout = 30s, local = true, retain = {str(plant.retains and part == "line").lower()}
                writers = [scada], tags.device {{ address = 0, writable = true }} }}\n"""

    def _answer(self, connection):
        while request := receive_exactly(connection.recv, 12):
            if request[7] == self.WRITE_REGISTER:
                self.written.append(int.from_bytes(request[10:]))
                connection.sendall(request)
            else:
                connection.sendall(request[:4] + struct.pack(">H3BH", 5, request[6], 3, 2, self.values[request[6]]))

    def start(self):
        def states():
            return [row["state"] for row in self.plant.api.get("/devices").json]

        wait_until(lambda: states() == ["online"] * 2, lambda: f"the devices are {states()}")

    def send(self, messages, await_arrival):
        for m in messages:
            self.values[self.UNITS[m.part]] = m.number
            await_arrival(m)


class Command(Sender):
    """A client's commands to those devices."""

    def __init__(self, plant, name):
        super().__init__(plant, name)
        plant.conf += """authentication = [{ mechanism = password_based, backend = static, users = [{ username = scada, password = pw }] }]
            listeners.tcp.scada.bind = "127.0.0.1:0"\n"""

    def start(self):
        self.client = connect(self.plant.node(1), self.name, listener="tcp:scada", username="scada", password="pw")
        self.plant.enter_context(self.client)

    def new_messages(self):
        messages = [self.plant.new_message(self.name, f"plant/{part}/cmd") for part in ("line", "other", "line")]
        for m in messages:
            m.members = b'"id":"%d","tag":"device","exp":%d' % (m.number, (self.plant.now() + 600) * 1000)
        return messages

    def send(self, messages, _):
        self.plant.offer(self.client, messages)
        written = self.plant.senders["device"].written
        wait_until(lambda: sorted(written) == [m.number for m in messages], lambda: f"of {messages}, the PLC has got {written}")


SENDERS = {"mqtt3": Mqtt3, "mqtt5": Mqtt5, "rest": Rest, "rule": Rule, "link": Link, "source": Source, "delayed": Delayed,
           "will": Will, "device": Device, "command": Command}
