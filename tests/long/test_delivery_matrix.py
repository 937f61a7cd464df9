"""Every kind of sender meets every kind of receiver: who is owed a message, who gives way, and who is refused.

One case starts one set-up, and brings one receiver into one state. All senders then publish to it, and to another topic. A healthy
reader of each topic looks on. At last the receiver recovers. docs/operate/durability.md states the rules.
"""
import re

import pytest

from support.matrix.plant import SETUPS, VOLUME_MIB, Plant, Reader, connect, wait_until
from support.matrix.receivers import FULL_STATES, RECEIVERS, STATES
from support.matrix.senders import PASSES, REFUSED, SENDERS, WAITS
from support.nodes.broker import ROOT

# The rows that cover each kind in the source. Records of parts have their own rule, which test_records.py tests. The hooks without
# a row keep no messages for a receiver.
SENDER_KINDS = {"client": "mqtt3 mqtt5", "rest": "rest", "link": "link", "reading": "device", "command": "command", "rule": "rule",
                "source": "source", "will": "will", "broker": "delayed", "record": ""}
FILTER_KINDS = {"KIND_PLAIN": "session", "KIND_SHARED": "group hashed_group", "KIND_QUEUE": "queue", "KIND_STREAM": "stream"}
PUBLISH_HOOKS = {"bridge/bridge.c": "action", "bridge/edge_node/session.c": "edge_node", "bridge/federation/lanes/capture.c": "link site",
                 "broker/feature/retainer/retainer.c": "retained", "bridge/sparkplug.c": "",
                 "broker/feature/monitoring/otel_trace.c": ""}
FLOOD_MESSAGE_BYTES = 256 << 10


def names_in(path, pattern):
    return set(re.findall(pattern, (ROOT / path).read_text(), re.MULTILINE))


def test_every_kind_of_sender_and_receiver_has_its_row():
    sources = (path for folder in ("bridge", "broker") for path in (ROOT / folder).rglob("*.c"))
    assert {str(path.relative_to(ROOT)) for path in sources if "hook_add_message_published(" in path.read_text()} == set(PUBLISH_HOOKS)
    assert names_in("broker/core/routing/sender_kinds.def", r'^SENDER\(\w+, +"(\w+)"') == set(SENDER_KINDS)
    assert names_in("storage/shard/command.h", r"\bKIND_[A-Z]+\b") == set(FILTER_KINDS)
    assert set(" ".join(SENDER_KINDS.values()).split()) == set(SENDERS)
    assert set(" ".join((FILTER_KINDS | PUBLISH_HOOKS).values()).split()) == set(RECEIVERS)


def cases():
    """A single broker with a link is a gateway."""
    return [pytest.param(setup, receiver, state, id=f"{setup}-{receiver}-{state}")
            for setup in SETUPS for receiver in RECEIVERS for state in STATES if (setup, receiver) != ("broker", "link")]


def senders_of(setup, receiver):
    """Three brokers that read devices and have a link are three gateways."""
    left_out = ("device", "command") if (setup, receiver) == ("three_brokers", "link") else ()
    return {name: kind for name, kind in SENDERS.items() if name not in left_out}


class Case:
    def __init__(self, plant, senders, receiver, state):
        self.plant, self.state = plant, state
        self.receiver, self.senders = receiver(plant, state), plant.senders
        for name, kind in senders.items():
            self.senders[name] = kind(plant, name)
        plant.start()
        for sender in self.senders.values():
            sender.start()
        self.readers = {part: Reader(plant, plant.node(i), part).come(f"plant/{part}/+") for part, i in (("other", 1), ("line", -1))}
        self.receiver.start()
        self.sent = []    # by the senders, in order
        self.faults = []

    def expect(self, check, fault):
        """A case goes on after a fault, so that it reports all senders that fail."""
        try:
            wait_until(check, fault)
        except AssertionError as error:
            self.faults.append(str(error))

    def fate(self, message):
        """What happens to it until the receiver recovers."""
        if not self.receiver.refuses or message.sender in self.receiver.never_refuses:
            return PASSES
        fate = self.senders[message.sender].at_full_queue
        return PASSES if fate == REFUSED and message.part == "other" else fate

    def has_arrived(self, message):
        return message.number in self.readers[message.part].numbers

    def await_arrival(self, *messages):
        def missing():
            return [m for m in messages if not self.has_arrived(m)]

        wait_until(lambda: not missing(), lambda: f"the healthy readers lack {missing()}")

    def is_owed(self, message):
        receiver = self.receiver
        is_wanted = self.state != "unsubscribed" or receiver.keeps_without_reader or message is receiver.open_message
        return is_wanted and not message.is_refused and receiver.takes(message)

    def flood(self):
        """As many bytes as the volume has, which fit only if the disk gives up what nobody is owed."""
        def is_taken(message):
            self.plant.offer(flooder, [message])
            return not message.is_refused

        with connect(self.plant.node(0), "flooder") as flooder:
            for _ in range(0, VOLUME_MIB << 20, FLOOD_MESSAGE_BYTES):
                message = self.plant.new_message("flooder", "plant/line/flooder/0", FLOOD_MESSAGE_BYTES)
                wait_until(lambda: is_taken(message), lambda: f"the disk is full of what nobody is owed: {self.plant.backlogs()}")
                if message.number % 32 == 0 and self.is_owed(message):
                    wait_until(lambda: message.number in self.receiver.numbers(), "the open message holds up the others")
        wait_until(lambda: self.plant.backlog_bytes() < (VOLUME_MIB << 20) // 16, lambda: f"the disk holds {self.plant.backlogs()}")

    def send(self):
        for sender in self.senders.values():
            messages = sender.new_messages()
            self.sent += messages
            try:
                sender.send(messages, self.await_arrival)
            except AssertionError as error:
                self.faults.append(f"{sender.name}: {error}")
        self.faults += [f"{m} is {'refused' if m.is_refused else 'accepted'}" for m in self.sent
                        if m.is_refused != (self.fate(m) == REFUSED)]

    def check_healthy_readers(self, fates):
        """They have the messages with these fates, no others, and each sender's in order."""
        expected = [m for m in self.sent if self.fate(m) in fates]
        self.expect(lambda: all(map(self.has_arrived, expected)),
                    lambda: f"the healthy readers lack {[m for m in expected if not self.has_arrived(m)]}")
        self.faults += [f"{m} has arrived, although it {self.fate(m)}" for m in self.sent if m not in expected and self.has_arrived(m)]
        for part, reader in self.readers.items():
            self.check_order(f"the reader of plant/{part}", reader.numbers)

    def check_order(self, who, numbers):
        """A device repeats its reading after a gap."""
        for sender in {self.plant.ledger[n].sender for n in numbers}:
            own = [n for n in numbers if self.plant.ledger[n].sender == sender]
            if own != sorted(own if sender == "device" else set(own)):
                self.faults.append(f"{who} has got the messages of {sender} as {own}")

    def check_receiver(self):
        """It has what it is owed. Only a full receiver loses messages, and then reports each."""
        receiver = self.receiver
        owed = {n for n, m in self.plant.ledger.items() if self.is_owed(m)}

        def missing():
            return [self.plant.ledger[n] for n in sorted(owed - set(receiver.numbers()))]

        def allowed_losses():
            return receiver.reported_losses() if self.state in FULL_STATES else 0

        self.expect(lambda: len(missing()) <= allowed_losses(),
                    lambda: f"the receiver reports {receiver.reported_losses()} losses, and lacks {missing()}")
        if missing() and receiver.loss_alarms:
            self.expect(lambda: self.plant.alarms() & set(receiver.loss_alarms), lambda: f"no alarm for the loss: {self.plant.alarms()}")
        if unowed := set(receiver.numbers()) - owed:
            self.faults.append(f"the receiver has got {sorted(unowed)}, which it is not owed")
        self.check_order("the receiver", list(dict.fromkeys(receiver.numbers())))


@pytest.mark.parametrize("setup, receiver, state", cases())
def test_a_receiver_in_trouble_harms_only_itself(setup, receiver, state, tmp_path):
    with Plant(SETUPS[setup], tmp_path) as plant:
        case = Case(plant, senders_of(setup, receiver), RECEIVERS[receiver], state)
        receiver = case.receiver
        getattr(receiver, state)()
        if receiver.keeps_nothing_new():
            case.flood()

        case.send()
        case.check_healthy_readers({PASSES})

        if state == "short_disk":
            plant.make_room()
        receiver.recover()
        for sender in case.senders.values():
            sender.finish()
        case.check_healthy_readers({PASSES, WAITS})
        case.check_receiver()
        if not receiver.keeps_what_was_read:
            case.expect(lambda: plant.backlog_bytes() < 100_000, lambda: f"the disk still holds {plant.backlogs()}")
        case.faults += [f"{plant.ledger[n]} has arrived altered" for n in plant.altered]
        if case.faults:
            pytest.fail("\n".join(dict.fromkeys(case.faults)), pytrace=False)
