"""A month on call for three nodes and a gateway: untidy days page nobody, and each fault pages in time, once, and by name.

Both shipped paths watch: the PagerDuty action of the manual, and Prometheus's rules with Alertmanager.

Only the days pass in steps of the clocks, each followed by a wait until the plant has settled. The minutes around a fault pass in real time:
alarms count ticks while elections and reconnections take real time, so ticks that a test drives would race with them. Each fault has its own
plant, and the tests mostly sleep, so run them side by side.
"""
import time
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from long.on_call import SCRAPE_S, Scrapes
from long.unattended import DAY, Consumer, Plant
from support.azure import node_host
from support.azure.services import events_of, incidents_of, pagerduty_action
from support.faults.volume import leave_free, small_volume
from support.mqtt.mqtt_raw import Client
from support.nodes.broker import TIMER_SECONDS, let_run
from support.nodes.cluster import Node
from support.nodes.ctl import ok
from support.nodes.data_path import action
from support.servers.gate import Gate
from support.servers.targets import HttpSink
from support.waiting import eventually

PAGE_WITHIN_S = 120
DAYS_TO_EXPIRE = 8    # an MQTT 3 session lasts seven
# A step of a day can fall into a reconnection or a request. OnCall.pass_time() checks that these alarms end at once.
CAUSED_BY_A_STEP = {"federation_site_down/basel", "federation_link_down/cloud", "action_stalled/pagerduty:oncall", "action_stalled/http:plant"}
WIDE_ROLE = "{allow, all}.\n"
NARROW_ROLE = '{deny, {clientid, "reports"}, subscribe, ["plant/#"]}.\n' + WIDE_ROLE


class OnCall:
    def __init__(self, plant, pagerduty, volume, target):
        self.plant, self.pagerduty, self.volume, self.target = plant, pagerduty, volume, target
        self.scrapes, self.seconds, self.seen_events, self.excused_events = None, 0, 0, 0

    def watch(self, seconds):
        for _ in range(seconds // SCRAPE_S):
            time.sleep(SCRAPE_S)
            self.seconds += SCRAPE_S
            self.scrapes.scrape(self.plant.nodes)

    def wait_for(self, check):
        """Unlike Plant.wait_for(), it leaves the clocks alone."""
        try:
            eventually(check, seconds=180, pause=0.5)
        except AssertionError as error:
            raise AssertionError(f"day {self.plant.now_s // DAY}: {self.describe_alarms()}") from error

    def _sent_events(self):
        def is_sent(node):
            return self.plant.get("/actions/pagerduty:oncall/metrics", node)["metrics"]["queuing"] == 0

        eventually(lambda: all(is_sent(node) for node in self.plant.nodes if node.running))
        return events_of(self.pagerduty, "oncall")

    def critical_incidents(self):
        """Those that the action has opened since the last episode. One that is opened again counts again."""
        opened, is_open = [], set()
        for number, event in enumerate(self._sent_events()):
            key = event["dedup_key"]
            if event["event_action"] == "resolve":
                is_open.discard(key)
            elif key not in is_open:
                is_open.add(key)
                is_excused = number < self.excused_events and key.removeprefix("plant/") in CAUSED_BY_A_STEP
                if number >= self.seen_events and event["payload"]["severity"] == "critical" and not is_excused:
                    opened.append(key.removeprefix("plant/"))
        return sorted(opened)

    def describe_alarms(self):
        return "\n".join(f"{row['node']}: {row['name']}: {row['message']}" for row in self.plant.alarm_rows())

    @contextmanager
    def episode(self, incidents=(), pages=None):
        """Ends with exactly these critical incidents of the action, which are resolved, and these pages of Alertmanager."""
        self.expected = sorted(incidents), sorted(incidents if pages is None else pages)
        self.scrapes, self.seconds = Scrapes(self.plant.folder, self.pagerduty, self.plant.ca.pem, time.time() + self.plant.now_s), 0
        self.scrapes.scrape(self.plant.nodes)
        yield
        self.watch(PAGE_WITHIN_S)
        assert (self.critical_incidents(), self.scrapes.pages()) == self.expected, self.describe_alarms()
        eventually(lambda: not {f"plant/{name}" for name in incidents} & set(incidents_of(self.pagerduty, "oncall")))
        self.seen_events = len(self._sent_events())

    def expect_pages(self):
        """The fault has just begun, and lasts."""
        self.watch(PAGE_WITHIN_S)
        assert self.critical_incidents() == self.expected[0], self.describe_alarms()
        assert len(self.scrapes.pages(self.seconds)) == len(self.expected[1]), self.describe_alarms()

    def _has_settled(self):
        plant = self.plant
        return (all(plant.get("/cluster/quorum", node)["groups_with_too_few_voters"] == 0 for node in plant.nodes)
                and plant.get("/federation/sites/basel").get("state") == "connected" and not plant.alarms() & CAUSED_BY_A_STEP
                and not {f"plant/{name}" for name in CAUSED_BY_A_STEP} & set(incidents_of(self.pagerduty, "oncall")))

    def pass_time(self, seconds):
        """The step times all links out."""
        self.plant.jump(seconds)
        let_run(self.plant.brokers, TIMER_SECONDS)
        self.wait_for(self._has_settled)
        self.excused_events = len(self._sent_events())

    def pass_days(self, days):
        """The regular consumers keep up, so the steps lose nothing of theirs."""
        for _ in range(days):
            self.pass_time(DAY)
            self.work()

    def work(self):
        self.plant.produce()
        assert not any(consumer.catch_up() for consumer in self.plant.consumers)

    def set_roles(self, rules):
        (self.plant.folder / "acl.conf").write_text(rules)
        for node in self.plant.nodes:
            ok(node, "conf", "reload")

    @contextmanager
    def away(self, *nodes):
        """Their consumers come back when they run again."""
        consumers = [consumer for consumer in self.plant.consumers if consumer.broker in nodes]
        yield
        self.plant.cluster.start(*nodes)
        self.plant.line.target = self.plant.nodes[0].port("ssl:default")
        for consumer in consumers:
            consumer.client.close()
            assert consumer.connect()


@pytest.fixture
def on_call(tmp_path, monkeypatch):
    with small_volume(256) as volume, HttpSink() as historian, Gate(historian.port) as target, \
            Plant(tmp_path, lambda number, conf: Node(conf, disk=volume if number == 2 else None)) as plant:
        plant.ca.issue("pagerduty", end=365 * DAY, extensions="subjectAltName=IP:127.0.0.1\nextendedKeyUsage=serverAuth\n")
        monkeypatch.setattr(node_host, "certificates", lambda: SimpleNamespace(
            ca=plant.ca.pem, server_cert=plant.ca.folder / "pagerduty.pem", server_key=plant.ca.folder / "pagerduty.key"))
        pagerduty = plant.enter_context(node_host.NodeHost()).start("pagerduty.js")
        (tmp_path / "acl.conf").write_text(WIDE_ROLE)
        plant.renew("office", 90 * DAY)
        conf = (pagerduty_action(pagerduty, "oncall", 'alarms = ["*"]') + action("http", "plant", f'url = "http://127.0.0.1:{target.port}"', "") + f"""
            connectors.pagerduty.oncall.ssl.cacertfile = "{plant.ca.pem}"
            cluster.name = plant
            listeners.ssl.plant.ssl_options {{ certfile = "{tmp_path}/office", keyfile = "{tmp_path}/office" }}
            authorization.sources = [{{ type = file, path = "{tmp_path}/acl.conf" }}]\n""")
        for node in plant.nodes:
            node.write_conf(node.conf_file.read_text() + conf)
        plant.commission()
        yield OnCall(plant, pagerduty, volume, target)


# ---- ordinary days ----

def leave_for_good(consumer):
    consumer.connect()
    consumer.leave()


def apps_that_never_return(on_call):
    for version in 4, 5:
        leave_for_good(Consumer(f"app-{version}-{on_call.plant.now_s}", version, "plant/#", on_call.plant.nodes[1]))


def revoked_device(on_call):
    plant = on_call.plant
    tls = plant.ca.client("press", end=365 * DAY)
    tls.load_verify_locations(plant.ca.pem)
    with Client(plant.nodes[0].port("ssl:plant"), 4, tls=tls) as device:
        assert device.connect("press", clean=False, keepalive=0).code == 0 and device.subscribe("cmd/#", 1).codes == [1]
        plant.ca.revoke("press")
        plant.renew("crl")
        on_call.wait_for(lambda: not plant.get("/clients/press").get("connected"))


def narrowed_role(on_call):
    reports = Consumer("reports", 5, "plant/#", on_call.plant.nodes[0])
    reports.connect()
    on_call.plant.enter_context(reports.client)
    on_call.set_roles(NARROW_ROLE)


def scaled_down_group(on_call):
    for name, group in ("second-worker", "mes"), ("last-exporter", "export"):
        leave_for_good(Consumer(name, 5, f"$share/{group}/plant/#", on_call.plant.nodes[0]))


def rolling_restart(on_call):
    nodes = on_call.plant.nodes
    for node, following in zip(nodes, [*nodes[1:], nodes[0]]):
        ok(node, "cluster", "can-stop", "--wait")
        on_call.plant.line.target = following.port("ssl:default")    # as a load balancer does
        with on_call.away(node):
            node.stop()
            on_call.watch(SCRAPE_S)
        on_call.watch(SCRAPE_S)


def certificate_that_ends_soon(on_call):
    plant = on_call.plant
    plant.renew("office", plant.now_s + 2 * DAY)
    on_call.wait_for(lambda: "certificate_expiry/ssl:plant" in plant.alarms())


def ordinary_day(on_call, *events):
    with on_call.episode():
        for event in events:
            event(on_call)
        on_call.work()


def test_an_untidy_month_pages_nobody(on_call):
    plant = on_call.plant
    ordinary_day(on_call, apps_that_never_return, revoked_device, narrowed_role, scaled_down_group, certificate_that_ends_soon)
    plant.renew("office", 90 * DAY)
    on_call.wait_for(lambda: "certificate_expiry/ssl:plant" not in plant.alarms())
    while plant.now_s < 30 * DAY:
        apps_that_never_return(on_call)
        on_call.pass_days(DAYS_TO_EXPIRE)
    assert "session_expired" in plant.alarms()
    ordinary_day(on_call, rolling_restart)


# ---- faults ----

def dead_node(on_call):
    node = on_call.plant.nodes[2]
    with on_call.episode(["cluster_node_down/n3@127.0.0.1"], ["cluster_node_down"]), on_call.away(node):
        node.kill9()
        on_call.expect_pages()


def lost_majority(on_call):
    nodes = on_call.plant.nodes[1:]
    with on_call.episode(["cluster_no_quorum"]), on_call.away(*nodes):
        for node in nodes:
            node.kill9()
        on_call.expect_pages()


def full_disk(on_call):
    with on_call.episode(["disk_reserve"]):
        neighbour = leave_free(on_call.volume, 48)    # this also drops the old backlog of a forgotten session
        on_call.expect_pages()
        leave_free(on_call.volume, 16)
        on_call.wait_for(lambda: "cluster_node_down/n3@127.0.0.1" in on_call.plant.alarms())
        on_call.watch(PAGE_WITHIN_S)
        neighbour.unlink()


def dead_target(on_call):
    with on_call.episode(["connector:http:plant"]):
        on_call.target.close()
        on_call.work()
        on_call.expect_pages()
        eventually(lambda: on_call.plant.get("/actions/http:plant/metrics")["metrics"]["queuing"] == 1)
        on_call.target.open()


def expired_certificate(on_call):
    plant = on_call.plant
    certificate_that_ends_soon(on_call)
    on_call.pass_time(2 * DAY)
    with on_call.episode(["certificate_expiry/ssl:plant/expired"], ["plant"]):
        on_call.expect_pages()
        plant.renew("office", plant.now_s + 90 * DAY)


def expired_receivers(plant):
    return {loss["receiver"] for row in plant.alarm_rows() if row["name"] == "session_expired" for loss in row["details"]["losses"]}


def consumer_that_has_lost_messages(on_call):
    plant = on_call.plant
    consumers = [Consumer(name, 4, "plant/#", plant.nodes[0]) for name in ("archive", "billing")]
    for consumer in consumers:
        leave_for_good(consumer)
    on_call.pass_days(DAYS_TO_EXPIRE)
    on_call.wait_for(lambda: {consumer.name for consumer in consumers} <= expired_receivers(plant))
    with on_call.episode(["messages_lost"] * 2):
        for count, consumer in enumerate(consumers, 1):
            consumer.connect()
            plant.enter_context(consumer.client)
            on_call.expected = ["messages_lost"] * count, ["messages_lost"] * count
            on_call.expect_pages()
            assert consumer.name in str([event for event in events_of(on_call.pagerduty, "oncall") if event["dedup_key"] == "plant/messages_lost"][-1])
        ok(plant.nodes[0], "alarms", "deactivate", "messages_lost")


@pytest.mark.parametrize("fault", [dead_node, lost_majority, full_disk, dead_target, expired_certificate, consumer_that_has_lost_messages])
def test_a_fault_pages_once_and_in_time(on_call, fault):
    """What untidy days have left behind hides no fault, and a repaired fault does not page on later days."""
    apps_that_never_return(on_call)
    on_call.work()
    on_call.pass_time(DAYS_TO_EXPIRE * DAY)
    on_call.wait_for(lambda: expired_receivers(on_call.plant))
    fault(on_call)
    on_call.work()    # the consumers also acknowledge what a crash has made come again
    on_call.pass_days(4)
    ordinary_day(on_call)
