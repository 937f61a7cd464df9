"""The receivers of the delivery matrix. Each gets plant/line/#, and has a method that brings it into each state."""
import json
import re

from support.matrix.plant import NO_SUBSCRIBERS, Peer, Reader, connect, wait_until
from support.servers.targets import HttpSink

FILTER = "plant/line/#"
FULL_STATES = ("full", "short_disk")    # at a written limit, or without one
STATES = ("absent", "stuck", "unsubscribed", *FULL_STATES)


class Receiver:
    passes_open_message = False    # while it is stuck, it still gets later messages
    keeps_without_reader = False    # after UNSUBSCRIBE, it is still owed new messages
    keeps_what_was_read = False
    refuses = False    # in its state, senders that can keep their message are refused
    never_refuses = ()    # ... except these
    loss_alarms = ()    # one of these is raised when it loses a message

    def __init__(self, plant, state):
        """Before the plant starts."""
        self.plant, self.state = plant, state
        self.open_message = None    # what it is stuck on, or had not acknowledged when it unsubscribed
        if state == "short_disk":
            plant.prepare_short_disk()

    def takes(self, message):
        return message.part == "line"

    def keeps_nothing_new(self):
        """In its state, later messages do not wait for it."""
        if self.state == "stuck":
            return self.passes_open_message and not self.keeps_what_was_read
        return self.state == "unsubscribed" and not self.keeps_without_reader

    def numbers(self):
        """What it has got, in order."""
        return self.reader.numbers

    def reported_losses(self):
        return self.plant.metric("delivery.dropped")

    def fill_until_refused(self, size=10_000):
        for node in range(len(self.plant.nodes)):
            wait_until(lambda: self.plant.send_to_receiver(1, size, node)[0].is_refused, "the full receiver takes everything")

    def short_disk(self):
        self.absent()
        self.plant.shorten_disk()

    def await_counted(self, is_receiver):
        """It asks the node of the healthy reader, whose filter the other nodes know only roughly."""
        code = 0 if is_receiver else NO_SUBSCRIBERS
        wait_until(lambda: self.plant.operators[-1].publish("plant/line/probe/0", b"", 1).code == code,
                   lambda: f"the filter {'does not count' if is_receiver else 'still counts'} as a receiver: {self.plant.backlogs()}")
        if len(self.plant.nodes) > 1:
            self.plant.nodes[0].barrier()


class Session(Receiver):
    subscription = FILTER
    passes_open_message = True
    loss_alarms = ("messages_lost",)
    limit = "durable_sessions.max_queue_len = 100"

    def __init__(self, plant, state):
        super().__init__(plant, state)
        plant.conf += self.limit + "\n" if state == "full" else ""

    def start(self):
        self.reader = Reader(self.plant, self.plant.node(1), "receiver").come(self.subscription)

    def absent(self):
        self.reader.leave()

    def stuck(self):
        self.reader.withheld = len(self.plant.ledger) + 1
        [self.open_message] = self.plant.send_to_receiver()
        wait_until(lambda: self.open_message.number in self.reader.numbers, "the receiver gets nothing")
        self.reader.numbers.clear()    # it must come again

    def unsubscribed(self):
        self.stuck()
        assert self.reader.pause().unsubscribe(self.subscription).codes == [0]
        self.reader.leave()
        if not self.keeps_without_reader:
            self.await_counted(False)

    def full(self):
        self.absent()
        self.plant.send_to_receiver(150, 50_000)

    def short_disk(self):
        super().short_disk()
        wait_until(lambda: "disk_dropping" in self.plant.alarms(), lambda: f"the backlog does not give way: {self.plant.backlogs()}")

    def recover(self):
        self.reader.leave()
        self.reader.withheld = None
        self.reader.come(*[self.subscription] * (self.state == "unsubscribed" and self.keeps_without_reader))


class Group(Session):
    subscription = f"$share/receiver/{FILTER}"
    limit = "durable.storage_quota = 6MB"

    def full(self):
        super().full()
        wait_until(lambda: self.plant.metric("durable.trimmed.quota"), "the quota drops nothing")


class HashedGroup(Group):
    def __init__(self, plant, state):
        super().__init__(plant, state)
        plant.conf += "mqtt.shared_subscription_strategy = hash_topic\n"


class Queue(Session):
    subscription, kind, section = "$queue/receiver", "queue", "mq"
    keeps_without_reader = True
    loss_alarms = ("queue_dropping/receiver",)
    limit = ""

    def __init__(self, plant, state):
        super().__init__(plant, state)
        plant.conf += f"{self.section}.enable = true\n"

    def start(self):
        if self.state == "short_disk":    # only one that a subscription has created gives way
            self.subscription = f"{self.subscription}/{FILTER}"
            self.reader = Reader(self.plant, self.plant.node(1), "receiver").come(self.subscription)
            return
        limits = {"limits": {"max_shard_message_count": 100}} if self.state == "full" else {}
        answer = self.plant.api.post(f"/{self.kind}s", {"name": "receiver", "topic_filter": FILTER, **limits})
        assert answer.status < 300, answer.text
        super().start()

    def full(self):
        super().full()
        wait_until(lambda: self.figures()["messages"] <= 100, lambda: f"the limit drops nothing: {self.figures()}")

    def figures(self):
        return self.plant.api.get(f"/{self.kind}/receiver/metrics").json

    def reported_losses(self):
        return self.figures()["dropped"]


class Stream(Queue):
    subscription, kind, section = "$stream/receiver@earliest", "stream", "streams"
    keeps_what_was_read = True
    reported_losses = Receiver.reported_losses

    @property
    def loss_alarms(self):
        """A stream with a written limit is a window: a reader that falls behind only counts its loss."""
        return () if self.state == "full" else ("stream_truncated/receiver",)


class RetainedStore(Session):
    """The store is the receiver. It owes a new subscriber the last message of each topic."""

    keeps_without_reader = keeps_what_was_read = True
    loss_alarms = ()
    limit = "retainer.backend.max_retained_messages = 10"

    def __init__(self, plant, state):
        super().__init__(plant, state)
        plant.retains = True

    def takes(self, message):
        later = (m for m in self.plant.ledger.values() if m.number > message.number and not m.is_refused)
        return super().takes(message) and message.sender != "command" and all(m.topic != message.topic for m in later)

    def start(self):
        pass

    def absent(self):
        pass

    def stuck(self):
        super().start()
        super().stuck()

    def full(self):
        self.plant.operators[0].publish("plant/line/device", b"", 1, retain=True)    # the first reading
        wait_until(lambda: self.plant.send_to_receiver() and self.reported_losses(), "the full store takes everything")

    def short_disk(self):
        Receiver.short_disk(self)

    def recover(self):
        if self.open_message:
            super().recover()

    def numbers(self):
        listed = self.plant.api.get("/mqtt/retainer/messages", topic=FILTER, limit=1000).json["data"]
        with connect(self.plant.node(2), "newcomer") as newcomer:
            newcomer.subscribe(FILTER, 1)
            return sorted(filter(None, (self.plant.number_of(newcomer.message().payload) for _ in listed)))

    def reported_losses(self):
        return self.plant.metric("retained.dropped.table_full")


class Action(Receiver):
    passes_open_message = True
    action = "http:receiver"
    loss_alarms = (f"action_dropping/{action}",)

    def __init__(self, plant, state):
        super().__init__(plant, state)
        self.refuses = state in FULL_STATES and not plant.setup.is_gateway
        self.taken, self.is_down, self.refused_number = [], False, None
        self.target = plant.enter_context(HttpSink())
        self.target.status = self._answer
        plant.conf += f"""connectors.http.receiver.url = "http://127.0.0.1:{self.target.port}"
            actions.http.receiver {{ connector = receiver, parameters.body = "${{payload}}"
                resource_opts {{ max_reconnect_interval = 200ms, {"max_buffer_bytes = 100KB" * (state == "full")} }} }}\n"""

    def _answer(self, body):
        number = self.plant.number_of(body)
        self.target.taken.clear()
        if self.is_down or (number and number == self.refused_number):
            return 503 if self.is_down else 500
        self.taken += [number] if number else []
        return 200

    def start(self):
        answer = self.plant.api.post("/rules", {"id": "receiver", "sql": f'SELECT payload FROM "{FILTER}"', "actions": [self.action]})
        assert answer.status == 201, answer.text

    def absent(self):
        self.is_down = True

    def stuck(self):
        self.refused_number = len(self.plant.ledger) + 1
        [self.open_message] = self.plant.send_to_receiver()

    def unsubscribed(self):
        self.stuck()
        assert self.plant.api.delete("/rules/receiver").status == 204

    def full(self):
        self.absent()
        self.fill_until_refused()

    def short_disk(self):
        super().short_disk()
        self.fill_until_refused()

    def recover(self):
        self.is_down, self.refused_number = False, None

    def numbers(self):
        return self.taken

    def reported_losses(self):
        return self.plant.api.get(f"/actions/{self.action}/metrics").json["metrics"]["dropped"]


class GapReader(Reader):
    gaps = 0

    def take(self, packet):
        self.gaps += json.loads(packet.payload)["count"] if packet.topic.endswith("/gap") else 0
        return super().take(packet)


class Link(Receiver):
    """The plant's link to its cloud, where a durable client reads."""

    is_cloud, direction, gap_topic, queues = True, "up", "$SYS/sites/plant/gap", "federation.links.receiver.queues"
    loss_alarms = ("federation_dropping/receiver",)
    never_refuses = ("link",)    # that would stop the other link for all its topics

    def __init__(self, plant, state):
        super().__init__(plant, state)
        self.refuses = state in FULL_STATES and self.is_cloud and not plant.setup.is_gateway
        on_demand = str(state == "unsubscribed").lower()
        self.peer = Peer(plant, "receiver", self.is_cloud, f'{self.direction} = [{{ topic = "{FILTER}", on_demand = {on_demand} }}]')
        plant.conf += f"{self.queues}.normal.max_bytes = 100KB\n" * (state == "full")

    def start(self):
        self.reader = GapReader(self.plant, self.peer.broker, "receiver").come(FILTER, self.gap_topic)
        self.peer.connect()
        self.await_counted(True)

    def absent(self):
        self.peer.cut()

    def stuck(self):
        self.peer.gate.freeze()
        [self.open_message] = self.plant.send_to_receiver()

    def unsubscribed(self):
        assert self.reader.pause().unsubscribe(FILTER).codes == [0]
        self.await_counted(False)
        self.absent()

    def full(self):
        self.absent()
        self.fill_until_refused()

    def short_disk(self):
        super().short_disk()
        self.fill_until_refused()

    def recover(self):
        if self.state == "stuck":
            self.peer.gate.thaw()
            return
        if self.state == "unsubscribed":
            self.reader.client.subscribe(FILTER, 1)
            self.reader.resume()
        self.peer.connect()

    def reported_losses(self):
        return self.reader.gaps


class Site(Link):
    """The queue in which the plant keeps messages for one of its sites."""

    is_cloud, direction, gap_topic, queues = False, "down", "$SYS/links/cloud/gap", "federation.accept.queues"


def protobuf_fields(data):
    """(field number, value) of a message that has only varints and byte strings."""
    def varint():
        nonlocal data
        size = re.match(rb"[\x80-\xff]*.", data, re.DOTALL).end()
        digits, data = data[:size], data[size:]
        return sum((digit & 0x7F) << 7 * i for i, digit in enumerate(digits))

    while data:
        key, value = varint(), varint()
        if key & 7 == 2:
            value, data = data[:value], data[value:]
        yield key >> 3, value


class SparkplugHost(Reader):
    METRICS, INT_VALUE = 2, 10

    def take(self, packet):
        metrics = (dict(protobuf_fields(value)) for field, value in protobuf_fields(packet.payload) if field == self.METRICS)
        self.numbers += filter(None, (metric.get(self.INT_VALUE) for metric in metrics))
        return True


class EdgeNode(Receiver):
    """The Sparkplug edge node and its primary host. It takes only readings, and sends them at QoS 0."""

    action, data = "sparkplug:edge_node", "spBv1.0/plant/DDATA/line/+"
    loss_alarms = (f"action_dropping/{action}",)
    reported_losses = Action.reported_losses

    def __init__(self, plant, state):
        super().__init__(plant, state)
        limit = "resource_opts.max_buffer_records = 2" * (state == "full")
        plant.conf += f"sparkplug.edge_node {{ group = plant, node = line, primary_host = scada, {limit} }}\n"
        self.timestamp = 0

    def takes(self, message):
        return message.sender == "device"

    def _set_host_online(self, is_online):
        verb = "NBIRTH" if is_online else "NDEATH"
        self.timestamp += 1
        state = json.dumps({"online": is_online, "timestamp": self.timestamp})
        with connect(self.plant.node(0), "watcher") as watcher:
            watcher.subscribe(f"spBv1.0/plant/{verb}/line")
            self.reader.pause().publish("spBv1.0/STATE/scada", state, 1, retain=True)
            self.reader.resume()
            watcher.message()

    def start(self):
        self.reader = SparkplugHost(self.plant, self.plant.node(1), "receiver").come(self.data)
        self._set_host_online(True)

    def absent(self):
        self._set_host_online(False)

    full = absent

    def stuck(self):
        self.reader.pause()

    def unsubscribed(self):
        assert self.reader.pause().unsubscribe(self.data).codes == [0]

    def recover(self):
        if self.state in ("absent", "full", "short_disk"):
            self._set_host_online(True)
        else:
            self.reader.resume()


RECEIVERS = {"session": Session, "group": Group, "hashed_group": HashedGroup, "queue": Queue, "stream": Stream,
             "retained": RetainedStore, "action": Action, "link": Link, "site": Site, "edge_node": EdgeNode}
