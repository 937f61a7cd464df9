"""Three nodes and an enrolled gateway with the shipped defaults, whose clocks move together. test_400_days.py and test_month_on_call.py use them."""
import json
import re
import ssl
from contextlib import ExitStack

from support.mqtt.mqtt_raw import Client
from support.nodes.broker import SECURE, let_run, shim
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok
from support.nodes.edge import LOOPBACK, Edge, mqtt
from support.nodes.fleet import cloud_conf, join
from support.servers.authority import Authority
from support.servers.gate import Gate
from support.waiting import eventually

HOUR, DAY = 3600, 86400
LIFETIME_DAYS = {"listener": 90, "node": 365, "client": 190, "crl": 70}
MACHINE_ALARMS = {"high_cpu_usage", "high_system_memory_usage", "disk_filling"}    # other tests cause them
SURVEY_TICKS = 7    # an old backlog is reported after five


def own_alarms(names):
    return {name for name in names if name.rpartition("/")[2] not in MACHINE_ALARMS}


class Consumer:
    """A persistent subscriber. Its ledger, `owed`, has the acknowledged messages that it has not received."""

    def __init__(self, name, version, topic_filter, broker):
        self.name, self.version, self.topic_filter, self.broker = name, version, topic_filter, broker
        self.client, self.owed, self.received = None, [], set()

    def connect(self):
        """Returns whether the session was present."""
        self.client = Client(self.broker.port(), self.version, timeout=60)
        properties = [("session_expiry_interval", 0xFFFFFFFF)] if self.version == 5 else ()
        answer = self.client.connect(self.name, clean=False, keepalive=0, properties=properties)
        assert answer.code == 0
        if not answer.session_present:
            assert self.client.subscribe(self.topic_filter, 1).codes == [1]
        return answer.session_present

    def leave(self):
        self.client.disconnect()
        self.client.close()
        self.client = None

    def catch_up(self):
        """Reads up to the newest message, and returns those that were left out."""
        got = []
        while self.owed[-1] not in got:
            if (payload := self.client.message().payload) not in self.received:
                self.received.add(payload)
                got.append(payload)
        self.client.inbox.extend(self.client.drain())
        owed, self.owed = self.owed, []
        assert got == [payload for payload in owed if payload in got]
        return [payload for payload in owed if payload not in got]


class Plant(ExitStack):
    def __init__(self, folder, make=None):
        """make: as for Cluster."""
        super().__init__()
        self.folder, self.now_s, self.sent, self.ends_s = folder, 0, 0, {}
        self.sent_at_crash = 0
        self.ca, self.line = Authority(folder, "plant", days=3650), Gate(None)
        for what in LIFETIME_DAYS:
            self.renew(what)
        self.cluster = Cluster(3, SECURE + cloud_conf(self.line.port, f"""
            node.workers = 1
            crl_cache.files = ["{folder}/crl"]
            cluster.link.ssl_options {{ enable = true, {self._files("node")}, peer_name = nodes.example }}
            listeners.ssl.default {{ enable = true, bind = "127.0.0.1:0", ssl_options {{ {self._files("listener")} }} }}
            listeners.ssl.plant {{ bind = "127.0.0.1:0", ssl_options {{ {self._files("listener")}
                verify = verify_peer, fail_if_no_peer_cert = true, enable_crl_check = true }} }}"""), make=make, timeout_scale=1)
        self.nodes, self.gateway = self.cluster.nodes, Edge(LOOPBACK)
        self.brokers = [*self.nodes, self.gateway]
        for b in self.brokers:
            b.env |= {"LD_PRELOAD": str(shim("library_time")), "CLOCK_ADVANCE_FILE": str(b.clock_file),
                      "ASAN_OPTIONS": "verify_asan_link_order=0"}
        self.readers = [Consumer("historian", 5, "plant/#", self.nodes[0]), Consumer("scada", 4, "plant/#", self.nodes[1]),
                        Consumer("worker", 5, "$share/mes/plant/#", self.nodes[1])]
        self.plc = Consumer("plc", 4, "cmd/basel/#", self.gateway)
        self.consumers = [*self.readers, self.plc]

    def _files(self, what):
        return f'cacertfile = "{self.ca.pem}", certfile = "{self.folder / what}", keyfile = "{self.folder / what}"'

    def commission(self):
        self.enter_context(self.line)
        self.enter_context(self.cluster)
        self.line.target = self.nodes[0].port("ssl:default")
        joined = join(self.gateway, re.search(r"ms1_\S+", ok(self.nodes[0], "sites", "invite", "basel"))[0])
        assert joined.returncode == 0, joined.stdout + joined.stderr
        self.enter_context(self.gateway)
        eventually(lambda: self.get("/federation/sites/basel").get("state") == "connected" and self.site_certificate())
        for consumer in self.consumers:
            consumer.connect()

    def renew(self, what, end_s=None):
        """Replaces the file, as a PKI's agent does. Nobody reloads a broker."""
        self.ends_s[what] = end_s = end_s or self.now_s + LIFETIME_DAYS[what] * DAY
        if what == "crl":
            content = self.ca.crl(end_s)
        else:
            names = "IP:127.0.0.1,DNS:localhost" + (",DNS:nodes.example" if what == "node" else "")
            self.ca.issue(what, end=end_s, extensions=f"subjectAltName={names}\nextendedKeyUsage=serverAuth,clientAuth\n")
            content = b"".join((self.ca.folder / f"{what}.{kind}").read_bytes() for kind in ("pem", "key"))
        (self.folder / "new").write_bytes(content)
        (self.folder / "new").replace(self.folder / what)

    def site_certificate(self):
        """Its key, which the cloud records once a link runs with it. The next renewal is timed from that record."""
        return self.get("/federation/sites/basel")["key"]

    def get(self, path, broker=None):
        return json.loads((broker or self.nodes[0])._ask_locally(b"GET /api/v5" + path.encode())[1])

    def alarm_rows(self):
        return [row for b in (self.nodes[0], self.gateway) for row in self.get("/alarms?activated=true", b)["data"]]

    def alarms(self):
        return own_alarms(row["name"] for row in self.alarm_rows())

    def alarms_ever_raised(self):
        return own_alarms(name for b in self.brokers for name in re.findall(r'alarm_is_activated name="([^"]+)"', b.log_text()))

    def _move_clocks(self, seconds, control):
        self.now_s += seconds
        steps = [(b, b._add_clock_offset(seconds)) for b in self.brokers]
        for b, ms in steps:
            if b.running:
                b.control(control, ms)

    def _await_links(self):
        """A step of the clocks times the nodes' links out. They need real time to reconnect, which the ticks must not outrun."""
        if all(node.running for node in self.nodes):
            eventually(lambda: all(self.get("/cluster/quorum", node)["groups_with_too_few_voters"] == 0 for node in self.nodes))

    def tick(self, count=1):
        """Runs the timers of so many seconds."""
        for _ in range(count):
            self._await_links()
            self._move_clocks(1, "advance-clock")
            if not self.gateway.has_test_controls:
                let_run([b for b in self.brokers if b.running], 1)

    def jump(self, seconds):
        """Moves the clocks, and runs no timer."""
        self.nodes[0].barrier()
        self.gateway.barrier()
        self._move_clocks(seconds, "jump-clock")

    def pass_time(self, seconds):
        self.jump(seconds)
        self.tick(SURVEY_TICKS // 3 + 1 if self.gateway.has_test_controls else SURVEY_TICKS)    # the control runs three ticks

    def wait_for(self, check):
        try:
            eventually(lambda: check() or self.tick(), seconds=120)
        except AssertionError as error:
            raise AssertionError(f"day {self.now_s // DAY}: {[(row['name'], row['message']) for row in self.alarm_rows()]}") from error

    def switch_off_for(self, seconds):
        for b in self.brokers:
            b.kill9()
        self.sent_at_crash = self.sent
        self._move_clocks(seconds, "jump-clock")
        self.cluster.start(*self.nodes)
        self.line.target = self.nodes[0].port("ssl:default")
        self.gateway.start()

    def produce(self):
        """A reading goes up and has reached the cloud on return. A client with a certificate sends a command down."""
        self.sent += 1
        payload, tls = b"%d" % self.sent, ssl.create_default_context(cafile=self.ca.pem)
        tls.load_cert_chain(self.folder / "client")
        with Client(self.nodes[0].port("ssl:plant"), tls=tls, timeout=60) as office, mqtt(self.gateway.port(), "sensor") as sensor:
            assert office.connect("office").code == 0 and office.subscribe("plant/#", 1).codes == [1]
            assert sensor.publish("plant/basel/oven", payload, 1).code < 0x80
            # A session that is not durable can get the last readings before a crash again: simulated days pass in a moment.
            repeated = [int(earlier) for earlier in iter(lambda: office.message().payload, payload)]
            assert repeated == list(range(self.sent - len(repeated), self.sent))
            assert len(repeated) <= 1 or self.sent == self.sent_at_crash + 1
            assert office.publish("cmd/basel/oven", payload, 1).code < 0x80
        for consumer in self.consumers:
            consumer.owed.append(payload)
