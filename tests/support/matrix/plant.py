"""The brokers of the delivery matrix, and the ledger of the numbered messages that pass through them."""
import base64
import contextlib
import json
import random
import re
import threading
import time
from dataclasses import dataclass

from support.faults.volume import leave_free, small_volume
from support.mqtt.mqtt_raw import PUBACK, PUBLISH, Client, Closed, Silence, ack, publish
from support.nodes.api import Api
from support.nodes.broker import SECURE, Broker
from support.nodes.cluster import Cluster, Node
from support.nodes.federation_peers import accepting, linking
from support.nodes.plant_and_cloud import federation_of
from support.servers.authority import Authority
from support.servers.gate import Gate
from support.waiting import eventually

PATIENCE = 90    # seconds; a refused record may delay others for a minute
VOLUME_MIB = 256
DAY = 86400
LARGE = 600_000    # a message above 512 KiB is stored in parts
NO_SUBSCRIBERS, QUOTA_EXCEEDED = 0x10, 0x97
COMMON = SECURE + """
    log.console.level = info, node.workers = 2, durable.shards = 2
    authorization { no_match = allow, sources = [] }
    listeners.tcp.default.enable_authn = false
"""
NOISE = base64.b64encode(random.Random(1).randbytes(LARGE))


@dataclass(frozen=True)
class Setup:
    nodes: int
    is_gateway: bool


SETUPS = {"broker": Setup(1, False), "gateway": Setup(1, True), "three_brokers": Setup(3, False), "three_gateways": Setup(3, True)}


@dataclass
class Message:
    number: int
    sender: str
    topic: str
    size: int
    is_refused: bool = False
    members: bytes = b""    # of its JSON payload, in place of noise

    @property
    def part(self):
        """It is "line" for the receiver's topics, and else "other"."""
        return self.topic.split("/")[1]

    @property
    def payload(self):
        """It begins like a device's reading."""
        return b'{"value":%d,%s}' % (self.number, self.members or b'"noise":"%s"' % NOISE[:self.size])

    def __repr__(self):
        return f"{self.number}:{self.topic}"


def wait_until(check, what):
    """`what` says what is wrong if the time runs out. It may be a function."""
    try:
        return eventually(check, PATIENCE)
    except AssertionError:
        raise AssertionError(what() if callable(what) else what) from None


def connect(broker, client_id, version=5, durable=False, listener="tcp:default", **how):
    client = Client(broker.port(listener), version, timeout=PATIENCE)
    expiry = {"session_expiry_interval": 30 * DAY} if durable else ()
    assert client.connect(client_id, clean=not durable, properties=expiry, keepalive=0, **how).code == 0
    return client


def ask(broker, *words):
    """The JSON answer of a `ctl` command."""
    return json.loads(broker._ask_locally(b"POST /api/v5/ctl", json.dumps([*words, "--json"]).encode())[1])


class Reader:
    """A durable client that acknowledges in the background, and notes the numbers that it gets."""

    def __init__(self, plant, broker, client_id):
        self.plant, self.broker, self.client_id = plant, broker, client_id
        self.numbers, self.client = [], None
        self.withheld = None    # the number that it does not acknowledge
        self._thread, self._is_reading = None, False
        plant.callback(self.leave)

    def come(self, *filters):
        self.client = connect(self.broker, self.client_id, durable=True)
        for topic_filter in filters:
            assert self.client.subscribe(topic_filter, 1).codes == [1]
        return self.resume()

    def resume(self):
        self._thread, self._is_reading = threading.Thread(target=self._read, daemon=True), True
        self._thread.start()
        return self

    def pause(self):
        """Returns the client, which the caller may use until resume()."""
        self._is_reading = False
        if self._thread:
            self._thread.join()
        return self.client

    def leave(self):
        if client := self.pause():
            client.disconnect()
        self.client = None

    def take(self, packet):
        """Returns whether the packet is to be acknowledged."""
        number = self.plant.number_of(packet.payload)
        self.numbers += [number] if number else []
        return not number or number != self.withheld

    def _read(self):
        with contextlib.suppress(Closed):
            while self._is_reading:
                with contextlib.suppress(Silence):
                    packet = self.client.recv_packet(0.1)
                    if packet.type == PUBLISH and self.take(packet) and packet.qos:
                        self.client.send_bytes(ack(PUBACK, packet.packet_id))


class Peer:
    """Another broker, federated with the plant through a gate: its cloud, or one of its sites. `topics` is the link's `up` or `down`."""

    def __init__(self, plant, name, is_cloud, topics):
        self.plant, self.name, self.is_cloud, self.topics = plant, name, is_cloud, topics
        self.gate = Gate(None)
        plant.callback(self.gate.close)
        plant.authority.issue("plant" if is_cloud else name, end=30 * DAY)
        if is_cloud:
            self.broker = plant.enter_context(Broker(COMMON + self._accepting(["plant"])))
            plant.conf += linking(plant.authority, "plant", f"127.0.0.1:{self.gate.port}", topics, name)
        else:
            plant.sites.append(name)
            self.broker = plant.enter_context(Broker(COMMON + linking(plant.authority, name, f"127.0.0.1:{self.gate.port}", topics)))
            plant.conf += self._accepting(plant.sites)

    def _accepting(self, sites):
        return accepting(self.plant.authority, f'federation.accept {{ up = ["plant/#"], down = ["plant/#"], sites = {json.dumps(sites)} }}')

    def _is_connected(self):
        return any(row["state"] == "connected" for row in federation_of(self.broker)["sites" if self.is_cloud else "links"])

    def connect(self):
        self.gate.target = (self.broker if self.is_cloud else self.plant.nodes[0]).port("ssl:sites")
        self.gate.open()
        wait_until(self._is_connected, f"{self.name} does not connect")

    def cut(self):
        self.gate.close()
        wait_until(lambda: not self._is_connected(), f"{self.name} stays connected")


class Plant(contextlib.ExitStack):
    """The brokers under test, each on a small volume. Senders and receivers add their settings to `conf` before start()."""

    def __init__(self, setup, folder):
        super().__init__()
        self.setup, self.authority = setup, Authority(folder, "sites")
        self.conf = COMMON + f"durable.small_footprint = {str(setup.is_gateway).lower()}\n"
        self.sites, self.nodes, self.volumes = [], [], []
        self.volume_mib, self.days_ahead = VOLUME_MIB, 0
        self.senders = {}    # by name
        self.ledger = {}    # number: Message
        self.altered = []    # the numbers of messages that arrived with another payload
        self.retains = False    # whether messages to the receiver are retained

    def start(self):
        self.volumes = [self.enter_context(small_volume(self.volume_mib)) for _ in range(self.setup.nodes)]
        if self.setup.nodes == 1:
            self.nodes = [self.enter_context(Broker(self.conf, disk=self.volumes[0]))]
        else:
            conf = self.conf + 'node.cookie = "the cookie of the delivery matrix"\n'
            self.nodes = self.enter_context(Cluster(3, conf, make=lambda i, text: Node(text, disk=self.volumes[i])))
        self.api = Api(self.nodes[0], timeout=PATIENCE).login()
        self.operators = [self.enter_context(connect(node, f"operator{i}")) for i, node in enumerate(self.nodes)]

    def prepare_short_disk(self):
        """The databases reserve and release 16 MiB at a time, so a short disk needs a wide headroom to stay short: here 128 MiB."""
        self.volume_mib = 576
        self.conf += "durable.disk_reserve = 256MB\n"

    def shorten_disk(self):
        """The receiver's backlog becomes large and a day old, and then other files take half of the headroom."""
        for _ in range(10):
            assert not any(m.is_refused for m in self.send_to_receiver(10, 250_000))
        self.nodes[0].advance_clock(1.1 * DAY)
        self.days_ahead = 1.1
        self.api.login()
        for volume in self.volumes:
            leave_free(volume, 320)

    def make_room(self):
        for volume in self.volumes:
            (volume / "neighbour").unlink()

    def now(self):
        return time.time() + self.days_ahead * DAY

    def node(self, index):
        return self.nodes[index % len(self.nodes)]

    def new_message(self, sender, topic, size=0):
        number = len(self.ledger) + 1
        self.ledger[number] = Message(number, sender, topic, size)
        return self.ledger[number]

    def number_of(self, payload):
        """None for what is no message of the ledger, such as a device's first reading."""
        found = re.match(rb'\{"value":(\d+),', payload)
        message = found and self.ledger.get(int(found[1]))
        if message and message.sender != "device" and payload != message.payload:
            self.altered.append(message.number)
        return message and message.number

    def offer(self, client, messages, prefix="", retain=False):
        """Publishes them together with MQTT 5, and notes which are refused."""
        by_id = {client.next_id(): m for m in messages}
        client.send_bytes(*(publish(prefix + m.topic, m.payload, 1, packet_id, 5, retain=retain and m.part == "line")
                            for packet_id, m in by_id.items()))
        for _ in messages:
            answer = client.wait_for(PUBACK)
            assert answer.code in (0, NO_SUBSCRIBERS, QUOTA_EXCEEDED), answer
            by_id[answer.packet_id].is_refused = answer.code == QUOTA_EXCEEDED

    def send_to_receiver(self, count=1, size=0, node=0, client=None):
        """Messages that no healthy reader gets. Retained ones each have a topic of their own."""
        client = client or self.operators[node]
        messages = [self.new_message(client.client_id, f"plant/line/{client.client_id}/{len(self.ledger) if self.retains else 0}", size)
                    for _ in range(count)]
        self.offer(client, messages, retain=self.retains)
        return messages

    def alarms(self):
        return {row["name"] for row in self.api.get("/alarms", activated="true").json["data"]}

    def metric(self, name):
        return sum(row[name] for row in self.api.get("/metrics").json)

    def backlog_bytes(self):
        return sum(row["bytes"] for row in self.backlogs())

    def backlogs(self):
        return [row for node in self.nodes for row in ask(node, "data", "backlogs")["data"]]
