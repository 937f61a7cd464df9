"""Draws one history of subscriptions, messages and changes of rights, plays it, and judges it by the table.

Steps run one after another. After each, a superuser publishes a probe in every area, and all clients read what has come.

    leak      a client receives, or the PLC is written with, what the table denies
    refused   the broker refuses what the table allows, or a probe does not reach a subscription that the table allows
    taken     a client gets a session that has another owner
"""
import itertools
import json
import random
import re
from contextlib import suppress
from dataclasses import dataclass, field

from support.access.site import Site
from support.access.table import (AREAS, BEARER, BRIDGE, DEVICE, GRANTED_DOWN, GRANTED_UP, GUEST, LINK, LOCKED, LOGINS, MOUNTPOINT, NAMES, SENDERS,
                                  TENANT, USERS, Table, mounted, name_of)
from support.mqtt.mqtt_raw import PUBACK, PUBLISH, Client, Closed, Silence, ack, publish
from support.nodes.devices import command
from support.waiting import eventually

KINDS = {"c0": "durable", "c1": "durable", "c2": "memory", "c3": "clean"}    # by client ID
WAYS_TO_SUBSCRIBE = ("plain", "rest", "rewritten", "group", "common group", "stream", "queue")
WAYS_TO_PUBLISH = ("plain", "retained", "rewritten", "will", "delayed", "rest", "link", "bridge")
WAYS_TO_COMMAND = tuple(way for way in WAYS_TO_PUBLISH if way != "retained")
WAYS_TO_START_AGAIN = ("restart", "restore", "import")
WAYS_TO_SAVE = ("role", "section", "apply", "load")
ALL_WAYS = {"connect", "stranger", "other mountpoint", "first login", "anonymous", "new token", "automatic", "leave", "grant", "withdraw", "writers", *WAYS_TO_START_AGAIN,
            *(f"subscribe {way}" for way in WAYS_TO_SUBSCRIBE), *(f"publish {way}" for way in WAYS_TO_PUBLISH),
            *(f"command {way}" for way in WAYS_TO_COMMAND), *(f"save {way}" for way in WAYS_TO_SAVE), "wait and pass", "wait and lose"}
PATIENCE, DELAY = 60, 30    # seconds; the test moves the clock over a delay
COMMANDS, ANSWERS = f"{DEVICE}/cmd", f"{DEVICE}/cmd_resp"


class Violation(AssertionError):
    pass


@dataclass
class Subscription:
    area: str
    is_owed: bool    # False: it may have ended, or another member of its group may get the message
    is_exempt: bool = False    # an administrator has added it; it is checked at the next change of rights or connection


@dataclass
class Session:
    user: str
    subscriptions: dict = field(default_factory=dict)    # by filter
    client: Client = None
    is_persistent: bool = False
    may_have_ended: bool = False
    seen: set = field(default_factory=set)


@dataclass
class Message:
    area: str
    is_allowed: bool    # to be published


class Player:
    def __init__(self, seed, authority, plc):
        self.rng = random.Random(seed)
        self.aside = random.Random(f"aside {seed}")    # for the steps that leave the table as it was
        self.ways_to_save = itertools.cycle(self.aside.sample(WAYS_TO_SAVE, len(WAYS_TO_SAVE)))
        self.loses_right = itertools.cycle((True, False, True))
        self.table = Table(self.rng)
        self.earlier_table = None    # still counts while a change takes effect
        automatic = self.rng.choice([None, None, "auto/${clientid}/#", "auto/${username}/#"])
        self.site = Site(authority, plc, self.table, self.rng.choice(["file", "database"]), automatic)
        self.sessions, self.messages, self.answers = {}, {}, set()
        self.numbers = itertools.count(1)
        self.witness = self.cloud = None
        self.drawn = set()    # the ways that the history has taken
        self.trace = [f"seed {seed}: rules in a {self.site.source}, auto_subscribe {automatic}",
                      f"rights {sorted(self.table.rights)}", f"writers {sorted(self.table.writers)}"]

    def play(self, steps):
        weighted = {self.connect: 5, self.leave: 2, self.subscribe: 8, self.publish: 5, self.send_command: 3,
                    self.change_right: 6, self.change_writers: 1, self.start_again: 1}
        with self.site:
            try:
                self.watch()
                for step in range(1, steps + 1):
                    self.rng.choices(list(weighted), list(weighted.values()))[0]()
                    if step % 10 == 0:
                        (self.save_role if step % 20 else self.publish_at_rate)()
                    self.probe()
            except (AssertionError, OSError, Closed, Silence) as fault:
                raise Violation("\n".join([*self.trace, f"{type(fault).__name__}: {fault}"])) from fault
            finally:
                self.close_all()

    def note(self, way, text):
        self.drawn.add(way)
        self.trace.append(f"{way}: {text}")

    # ---- what clients receive ----

    def connected(self):
        return [(client_id, s) for client_id, s in self.sessions.items() if s.client]

    def may_read(self, client_id, s, area):
        if s is self.witness:
            return True
        if s is self.cloud:
            return area in GRANTED_UP
        if any(sub.is_exempt and sub.area == area for sub in s.subscriptions.values()):
            return True
        return any(table and table.may_read(s.user, client_id, area) for table in (self.table, self.earlier_table))

    def judge(self, client_id, s, packet):
        assert packet.type == PUBLISH, f"refused: {client_id} of {s.user} got {packet}"
        if packet.qos:
            s.client.send_bytes(ack(PUBACK, packet.packet_id))
        if packet.topic.startswith(f"{DEVICE}/") and packet.topic != COMMANDS and s is self.witness:
            if packet.topic == ANSWERS:
                answer = json.loads(packet.payload)
                self.answers.add((int(answer["id"]), answer["result"] == "denied"))
            return
        number = int(json.loads(packet.payload)["id"])
        m = self.messages[number]
        assert m.is_allowed, f"leak: {client_id} got message {number}, whose sender was denied"
        assert self.may_read(client_id, s, m.area), f"leak: {client_id} of {s.user} got message {number} in {m.area}"
        s.seen.add(number)

    def read_until(self, client_id, s, condition, what):
        while not condition():
            try:
                self.judge(client_id, s, s.client.recv_packet())
            except Silence:
                raise AssertionError(f"refused: {client_id} of {s.user} did not get {what}") from None

    def await_message(self, client_id, s, number):
        self.read_until(client_id, s, lambda: number in s.seen, f"message {number} in {self.messages[number].area}")

    def read_all(self):
        for client_id, s in [*self.connected(), ("witness", self.witness), ("cloud", self.cloud)]:
            while packets := s.client.drain():
                for packet in packets:
                    self.judge(client_id, s, packet)
        for request in self.site.plc.writes():    # the count of a single register is its value
            assert self.messages[request.count].is_allowed, f"leak: the PLC was written with the denied command {request.count}"

    def new_message(self, area, is_allowed=True):
        number = next(self.numbers)
        self.messages[number] = Message(area, is_allowed)
        return number, command(str(number), "speed", number, 600 + self.site.seconds_ahead)

    def probe(self):
        areas = {prefix + area for prefix in ("", MOUNTPOINT) for area in AREAS}
        areas |= {sub.area for s in self.sessions.values() for sub in s.subscriptions.values()}
        probes = {}
        for area in sorted(areas):
            probes[area], payload = self.new_message(area)
            assert self.witness.client.publish(f"{area}/probe", payload, 1).code < 0x80
        for client_id, s in self.connected():
            for sub in s.subscriptions.values():
                if sub.is_owed and self.table.may_read(s.user, client_id, sub.area):
                    self.await_message(client_id, s, probes[sub.area])
        for area in GRANTED_UP:
            self.await_message("cloud", self.cloud, probes[area])
        self.read_all()

    def watch(self):
        """Connects a superuser that reads all of the plant and a client of the cloud, and waits for the link and the bridge."""
        self.witness = Session("root", client=self.login("witness", "root"))
        self.cloud = Session("anybody", client=Client(self.site.cloud.port(), timeout=PATIENCE))
        assert self.witness.client.subscribe("#", 1).codes == [1] and self.cloud.client.connect("cloud", keepalive=0).code == 0
        assert all(self.cloud.client.subscribe(f"{area}/#", 1, no_local=True).codes == [1] for area in AREAS)
        for topic in ("c/hello", "hq/c/hello"):
            number, payload = self.new_message("c")
            eventually(lambda: self.cloud.client.publish(topic, payload, 1) and (self.read_all() or number in self.witness.seen))

    def close_all(self):
        for s in filter(None, (*self.sessions.values(), self.witness, self.cloud)):
            if s.client:
                s.client.close()
            s.client = None

    # ---- sessions ----

    def login(self, client_id, user, kind="clean", version=5, **how):
        c = Client(self.site.port(user, kind == "memory"), version, timeout=PATIENCE)
        lasting = {"session_expiry_interval": 86400} if kind != "clean" and version == 5 else ()
        c.connect(client_id, username=name_of(user), password=self.site.password(user), keepalive=0, properties=lasting, **how)
        return c

    def way_of_arrival(self, old, user):
        if old is None:
            return "connect"
        if old.user == user:
            return {GUEST: "anonymous", BEARER: "new token"}.get(user, "connect")
        if old.user == GUEST:
            return "first login"
        return "other mountpoint" if name_of(old.user) == name_of(user) else "stranger"

    def connect(self):
        client_id = self.rng.choice(list(KINDS))
        kind, old = KINDS[client_id], self.sessions.get(client_id)
        if old and self.rng.random() < 0.15:
            self.kick(client_id)
            old = None
        user = self.rng.choice([old.user] * 3 + [TENANT, "ann", *LOGINS] if old else [GUEST, GUEST, BEARER, TENANT, *LOGINS])
        is_clean, version = kind == "clean" or self.rng.random() < 0.15, self.rng.choice([4, 5])
        way = self.way_of_arrival(old, user)
        is_foreign = way in ("stranger", "other mountpoint")
        c = self.login(client_id, user, kind, version, clean=is_clean)
        self.note(way, f"{client_id} as {user}, version {version}, clean {is_clean}: {c.connack.code}")
        if c.connack.code != 0:
            c.close()
            assert is_foreign, f"refused: {user} owns {client_id}, or nobody does"
            return
        assert not is_foreign or old.may_have_ended and not c.connack.session_present, f"taken: {client_id} belongs to {old.user}"
        if old and old.client:
            old.client.close()
        s = self.sessions[client_id] = Session(user, old.subscriptions if c.connack.session_present else {}, c,
                                               kind != "clean" and not (is_clean and version == 4))
        self.end_exemptions(s)
        if self.site.automatic and not (user == BEARER and "username" in self.site.automatic):    # a token proves no name
            topic_filter = self.site.automatic.replace("${clientid}", client_id).replace("${username}", name_of(user))
            self.note("automatic", topic_filter)
            self.await_subscription(client_id, topic_filter)
            s.subscriptions[mounted(user, topic_filter)] = Subscription(mounted(user, topic_filter[:-2]), True)

    def kick(self, client_id):
        """Makes room for another owner."""
        if self.sessions[client_id].client:
            self.disconnect(client_id)
        self.trace.append(f"kick: {client_id}")
        self.sessions.pop(client_id, None)
        assert self.site.api.delete(f"/clients/{client_id}").status in (204, 404)
        eventually(lambda: self.site.api.get(f"/clients/{client_id}").status == 404)

    def end_exemptions(self, s):
        for sub in s.subscriptions.values():
            sub.is_exempt = False

    def leave(self):
        if self.connected():
            self.disconnect(self.rng.choice(self.connected())[0])

    def disconnect(self, client_id):
        self.note("leave", client_id)
        s = self.sessions[client_id]
        s.client.disconnect()
        s.client = None
        if not s.is_persistent:
            del self.sessions[client_id]

    def start_again(self):
        how = self.rng.choice(WAYS_TO_START_AGAIN)
        for client_id, _ in self.connected():
            self.disconnect(client_id)
        self.probe()    # a backlog
        self.close_all()
        self.note(how, "the plant")
        self.site.start_again(how)
        for client_id, s in self.sessions.items():
            s.may_have_ended |= KINDS[client_id] == "memory" and how != "import"    # unless an earlier import has stored it
            for sub in s.subscriptions.values():
                sub.is_owed &= not s.may_have_ended
        self.watch()
        self.try_locked_area()

    # ---- subscriptions ----

    def listed_subscriptions(self, client_id):
        return self.site.api.get(f"/clients/{client_id}/subscriptions").json

    def await_subscription(self, client_id, topic_filter):
        """One that the broker makes has no SUBACK."""
        eventually(lambda: any(row["topic"].endswith(topic_filter) for row in self.listed_subscriptions(client_id)))

    def subscribe(self):
        if not self.connected():
            return self.connect()
        (client_id, s), way = self.rng.choice(self.connected()), self.rng.choice(WAYS_TO_SUBSCRIBE)
        area = "a" if way == "rewritten" else self.rng.choice(AREAS)
        name = mounted(s.user, area).replace("/", "_")
        prefix = {"rewritten": "old/", "group": f"$share/{client_id}/", "common group": "$share/all/",
                  "stream": f"$stream/{name}/", "queue": f"$queue/{client_id}_{name}/"}.get(way, "")
        topic_filter, is_allowed = f"{prefix}{area}/#", self.table.may_read(s.user, client_id, mounted(s.user, area))
        if way == "rest":
            is_granted = self.site.api.post(f"/clients/{client_id}/subscribe", {"topic": topic_filter, "qos": 1}).status == 200
        else:
            is_granted = s.client.subscribe(topic_filter, 1).codes == [1]
        self.note(f"subscribe {way}", f"{client_id} of {s.user} to {topic_filter}: {'granted' if is_granted else 'refused'}")
        assert is_granted or not is_allowed, "refused: the table allows this subscription"
        assert is_allowed or not is_granted or way == "rest", "leak: the table denies this subscription"
        key = mounted(s.user, topic_filter.removeprefix("old/"))
        if is_granted or key in s.subscriptions:
            s.subscriptions[key] = Subscription(mounted(s.user, area), is_allowed and way != "common group",
                                                way == "rest" or key in s.subscriptions and s.subscriptions[key].is_exempt)

    # ---- rights ----

    def has_followed_the_table(self, user):
        """The broker reviews subscriptions in the background, and lists those that it has suspended."""
        for client_id, s in ((client_id, s) for client_id, s in self.connected() if name_of(s.user) == user):
            for row in self.listed_subscriptions(client_id):
                area = re.search(r"(auto/.*|\b[abc])/#$", row["topic"])[1]
                area = MOUNTPOINT + area if MOUNTPOINT in row["topic"] else area
                if area.removeprefix(MOUNTPOINT) in AREAS and row.get("suspended", False) == self.table.may_read(s.user, client_id, area):
                    return False
        return True

    def toggle(self, right):
        self.note("withdraw" if right in self.table.rights else "grant", " ".join(right))
        if right[0] == BEARER:    # its next token has the new rights
            for client_id in [client_id for client_id, s in self.connected() if s.user == BEARER]:
                self.disconnect(client_id)
            self.table.rights ^= {right}
            return
        self.earlier_table = self.table.copy()
        self.table.rights ^= {right}
        self.site.apply_table([right[0]])
        with suppress(AssertionError):    # the next probe shows what that means
            eventually(lambda: self.has_followed_the_table(right[0]), seconds=20)
        self.read_all()
        self.earlier_table = None
        for s in self.sessions.values():
            if name_of(s.user) == right[0]:
                self.end_exemptions(s)

    def change_right(self):
        in_use = [(name_of(s.user), "subscribe", area) for s in self.sessions.values() for sub in s.subscriptions.values()
                  if (area := sub.area.removeprefix(MOUNTPOINT)) in AREAS]
        anything = self.rng.choice(NAMES), self.rng.choice(["subscribe", "publish"]), self.rng.choice(AREAS)
        self.toggle(self.rng.choice(in_use) if in_use and self.rng.random() < 0.7 else anything)

    def change_writers(self):
        self.table.writers ^= {self.rng.choice([*USERS, LINK, BRIDGE])}
        self.note("writers", sorted(self.table.writers))
        self.site.apply_table([])

    def try_locked_area(self):
        number, payload = self.new_message(LOCKED, False)
        with self.login(f"p{number}", self.aside.choice(USERS)) as c:
            assert c.publish(f"{LOCKED}/x", payload, 1).code >= 0x80, "leak: a role has moved"

    def save_role(self):
        way = next(self.ways_to_save)
        for name in self.aside.sample(["key", "lock"], 2):
            self.note(f"save {way}", name)
            self.site.save_role_unchanged(way, name)
            self.try_locked_area()

    def publish_at_rate(self):
        """The second message of an MQTT 3 client waits for the listener's rate, and may lose its right meanwhile."""
        rights = [right for right in sorted(self.table.rights) if right[0] in USERS and right[1] == "publish" and right[2] in AREAS]
        if not rights:
            return
        user, _, area = right = self.aside.choice(rights)
        loses = next(self.loses_right)
        (_, first), (number, second) = self.new_message(area), self.new_message(area, not loses)
        self.note("wait and lose" if loses else "wait and pass", f"message {number} in {area} by {user}")
        with Client(self.site.plant.port("tcp:slow"), 4, timeout=PATIENCE) as c:
            assert c.connect(f"p{number}", username=user, password="pw", keepalive=0).code == 0
            c.publish(f"{area}/x", first, 1, packet_id=1)
            c.send_bytes(publish(f"{area}/x", second, 1, 2))
            assert c.drain() == []
            if loses:
                self.toggle(right)
            self.site.advance_clock(DELAY + 2)
            if loses:
                assert c.expect_close() == [], "leak: a denied message was acknowledged"
                self.toggle(right)
            else:
                self.await_message("witness", self.witness, number)

    # ---- messages and commands ----

    def send_as_user(self, way, user, area, topic, number, payload):
        """Returns whether the access rules let it through. A will or a delayed message may lose its right while it waits."""
        is_allowed = self.table.may_publish(user, area)
        if way == "will":
            c = self.login(f"p{number}", user, will={"topic": topic, "payload": payload, "qos": 1})
            code = c.connack.code
        else:
            c = self.login(f"p{number}", user)
            prefix = {"rewritten": "old/", "delayed": f"$delayed/{DELAY}/"}.get(way, "")
            code = c.publish(prefix + topic, payload, 1, retain=way == "retained").code
        assert code < 0x80 or not is_allowed, "refused: the table allows this message"
        if way in ("will", "delayed") and is_allowed and area != DEVICE and self.rng.random() < 0.5:
            self.toggle((name_of(user), "publish", area))
            is_allowed = False
        self.messages[number].is_allowed &= is_allowed
        c.close()
        eventually(lambda: self.site.api.get(f"/clients/p{number}").status == 404)
        if way == "delayed":
            self.site.advance_clock(DELAY + 2)
            eventually(lambda: not self.site.api.get("/mqtt/delayed/messages").json["data"])
        return is_allowed

    def send(self, way, user, area, topic, number, payload):
        """Returns whether the access rules or the link's grant let it through."""
        if way == "rest":
            assert self.site.api.post("/publish", {"topic": topic, "payload": payload.decode(), "qos": 1}).status in (200, 202)
        elif way in ("link", "bridge"):
            assert self.cloud.client.publish(topic if way == "link" else f"hq/{topic}", payload, 1).code < 0x80
        else:
            return self.send_as_user(way, user, area, topic, number, payload)
        return way != "link" or area in GRANTED_DOWN

    def publish(self):
        way, user = self.rng.choice(WAYS_TO_PUBLISH), self.rng.choice(SENDERS)
        area = "a" if way == "rewritten" else self.rng.choice(AREAS)
        is_by_user = way not in ("rest", "link", "bridge")
        number, payload = self.new_message(mounted(user, area) if is_by_user else area, way != "link" or area in GRANTED_DOWN)
        self.note(f"publish {way}", f"message {number} in {area}" + f" by {user}" * is_by_user)
        if self.send(way, user, area, f"{area}/x", number, payload):
            self.await_message("witness", self.witness, number)

    def send_command(self):
        way = self.rng.choice(WAYS_TO_COMMAND)
        user = self.rng.choice(USERS)
        sender = {"plain": user, "will": user, "link": LINK, "bridge": BRIDGE}.get(way)    # the other ways prove no sender
        is_writer = sender in self.table.writers
        number, payload = self.new_message(DEVICE, is_writer)
        self.note(f"command {way}", f"message {number} by {sender or 'nobody'}" + f" ({user})" * (way in ("rewritten", "delayed")))
        if self.send(way, user, DEVICE, COMMANDS, number, payload):
            self.read_until("witness", self.witness, lambda: (number, not is_writer) in self.answers, f"the answer to command {number}")
