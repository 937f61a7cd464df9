"""Members of shared groups that keep ledgers (ledger.py): they stay away, go to other nodes, leave their group and join it again.

The messages of a group are owed to its members together: each to exactly one at QoS 2, to at least one at QoS 1. The first of each
group stays in it, so that it always has one. In the end one of each stays away, and is not waited for: it may have kept
what it was being sent at QoS 2, and nothing else.
"""
import collections

from support.mqtt.ledger import Reader, is_shared
from support.mqtt.mqtt_raw import SUBACK, UNSUBACK, subscribe, unsubscribe

MEMBERS = (
    ("steady", (("$share/work/plant/#", 2),), 5),
    ("fickle", (("$share/work/plant/#", 2),), 5),
    ("fickle4", (("$share/work/plant/#", 2),), 4),
    ("steady1", (("$share/once/plant/a/#", 1),), 4),
    ("fickle1", (("$share/once/plant/a/#", 1),), 5),
)
REFUSED = 0x80


class Member(Reader):
    """wants: to be in its group; is_in: as the broker said last, None while that is not known."""

    def __init__(self, folder, name, subscriptions, version):
        super().__init__(folder, name, subscriptions, version)
        self.wants, self.is_in, self.is_waiting = True, None, False

    def ask(self):
        """Again, if it was refused."""
        if not self.in_session or self.is_waiting or self.wants == self.is_in:
            return
        s, = self.subscriptions
        self.is_in, self.is_waiting = None, True
        self.send(subscribe(1, [(s.filter, s.qos)], self.version) if self.wants else unsubscribe(2, [s.filter], self.version))

    def on_session(self, present):
        if not present:
            self.on_their_way.clear()
        self.is_waiting = False
        self.ask()

    def on_packet(self, p):
        if p.type in (SUBACK, UNSUBACK):
            self._take_answer(p)
        else:
            super().on_packet(p)

    def _take_answer(self, p):
        self.is_waiting = False
        if any(code >= REFUSED for code in p.codes or ()):
            return
        s, = self.subscriptions
        self.is_in = p.type == SUBACK
        if not self.is_in:
            self.ledger.write("left", s.ident, s.filter)
        elif self.subscribed:
            self.ledger.write("joined", s.ident, s.filter)
        else:
            self.ledger.write("subscribed", s.ident, s.filter, s.qos)
            self.subscribed = True
        self.ask()


class Members:
    """All of them, led by a seed."""

    def __init__(self, folder, rng):
        self.rng, self.next_move = rng, 0.0
        self.all = [Member(folder, *m) for m in MEMBERS]
        self.back = dict.fromkeys(self.all, 0.0)    # who is away comes back then
        self.groups = collections.defaultdict(list)
        for m in self.all:
            self.groups[m.subscriptions[0].filter].append(m)

    def is_away(self, client, now):
        return now < self.back.get(client, 0.0)

    def move(self, now):
        """One of them does something, now and then."""
        if now < self.next_move:
            return
        self.next_move = now + self.rng.uniform(0.1, 1.5)
        for m in self.all:
            m.ask()
        m, what = self.rng.choice(self.all), self.rng.random()
        if what < 0.3:
            self._hang_up(m, now + self.rng.uniform(0, 8))
        elif what < 0.5:
            m.peer = None    # it comes elsewhere while it is still connected here
        elif m not in (group[0] for group in self.groups.values()):
            m.wants = not m.wants
            m.ask()

    def _hang_up(self, m, until):
        self.back[m] = until
        if m.connected:
            m.peer.close()

    def all_come(self):
        self.back = dict.fromkeys(self.all, 0.0)
        for m in self.all:
            m.wants = True

    def are_there(self):
        return all(m.in_session and m.is_in for m in self.all)

    def one_of_each_leaves(self):
        for group in self.groups.values():
            self._hang_up(self.rng.choice(group), float("inf"))


def held_back(owed, window):
    """What members that are away must not keep from the others; each may have so many QoS 2 messages that it was being sent."""
    groups = collections.defaultdict(list)
    for s, message in owed:
        if is_shared(s.filter):
            groups[s.filter, min(s.qos, message[2])].append(message)
    return [(topic_filter, qos, messages) for (topic_filter, qos), messages in groups.items()
            if qos < 2 or len(messages) > window]
