"""docs/deploy/from-emqx.md under traffic: nothing that was acknowledged is missing, there or back. See support/nodes/move.py."""
import base64
import re
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import pytest

from support.emqx.releases import FORMS, KEY, SECRET, Release
from support.mqtt.durable_steps import come
from support.mqtt.ledger import Field
from support.nodes.api import Api, basic
from support.nodes.broker import Broker
from support.nodes.cluster import Cluster
from support.nodes.copies import messages_until_marker
from support.nodes.ctl import ok
from support.nodes.guide import TIMEOUT_S, run_guide
from support.nodes.move import api_of, migrate, new_settings, old_broker, variables
from support.servers.targets import HttpServer
from support.waiting import eventually

WRITERS = (("line1-oven", ("plant/1/oven",), 4), ("line2-press", ("plant/2/press",), 5))
READERS = (("historian", (("plant/#", 1),), 4), ("line1-panel", (("plant/2/+", 1),), 5),
           ("line1-worker", (("$share/g/plant/#", 1),), 5))
PUBLISH_INTERVAL_S = 0.2


class Plant:
    """Clients with ledgers that publish all the time, and reconnect to the same port. They never subscribe again."""

    def __init__(self, stack, home, old, nodes):
        self.home, self.brokers, self.next_publish = home, {"old": [old], "new": nodes}, 0
        self.pair = old, nodes[0]
        self.webhook = stack.enter_context(HttpServer())
        for path, body in (("/connectors/http:mes", {"type": "http", "name": "mes", "url": self.webhook.url}),
                           ("/actions/http:mes", {"type": "http", "name": "mes", "connector": "mes", "parameters": {"method": "post", "body": "${payload}"}}),
                           ("/rules/mes", {"id": "mes", "sql": 'SELECT payload FROM "plant/#"', "actions": ["http:mes"]})):
            assert self.apis["old"].post(path.rpartition("/")[0], body).status == 201
        self.field = stack.enter_context(Field(home, 1, readers=READERS, writers=WRITERS))
        self.field.subscribe(old.port())
        self.ports = dict.fromkeys(self.field.clients, old.port())

    @property
    def apis(self):
        return {name: api_of(some[0]) for name, some in self.brokers.items()}

    def reconnect(self):
        for c, port in self.ports.items():
            if not c.connected:
                c.connect(self.field.loop, port)

    def run_until(self, condition, what):
        def step():
            if time.monotonic() >= self.next_publish:
                self.next_publish = time.monotonic() + PUBLISH_INTERVAL_S
                self.field.load(1)
            self.reconnect()
            time.sleep(0.01)
            return condition()

        self.field.run(step, what, TIMEOUT_S)

    def publish_some(self):
        counts = {w: len(w.promised) for w in self.field.writers}
        self.run_until(lambda: all(len(w.promised) >= count + 2 for w, count in counts.items()), "acknowledgements")

    def redirect(self, broker, pattern):
        """All are cut off together, and the consumers come back after the devices have published."""
        moving, nodes = [c for c in self.field.clients if re.search(pattern, c.client_id)], self.brokers[broker]
        for c in moving:
            c.peer.close()
            del self.ports[c]
        for group in (self.field.writers, self.field.readers):
            for n, c in enumerate(moving):
                if c in group:
                    self.ports[c] = nodes[n % len(nodes)].port()
            self.publish_some()
        self.run_until(lambda: all(c.in_session for c in moving), "CONNACKs")

    def under_traffic(self, function, *args, **options):
        with ThreadPoolExecutor() as pool:
            call = pool.submit(function, *args, **options)
            self.run_until(call.done, str(args))
        self.publish_some()
        self.run_until(lambda: all(c.in_session for c in self.ports), "CONNACKs")
        return call.result()

    def migrate(self, words, code=0, **env):
        return self.under_traffic(migrate, *self.pair, words, code, **env)

    def run_guide(self, name, to=None, group=".", meanwhile=lambda: None):
        """The clients move after the first block."""
        def run(part):
            self.under_traffic(run_guide, name, Path(tempfile.mkdtemp(dir=self.home)), {**variables(*self.pair), "GROUP": group}, part=part)

        run(slice(1))
        if to:
            self.redirect(to, group)
            meanwhile()
            run(slice(1, None))

    def records(self):
        return [(w, topic, int(qos), int(n)) for w, topic, qos, n, *_ in (r[3].decode().split() for r in list(self.webhook.requests))]

    def check_nothing_is_missing(self):
        self.publish_some()
        self.field.load(0)
        self.field.run(lambda: not any(w.out for w in self.field.writers) and not self.field.missing(), "the consumers' messages")
        eventually(lambda: {m for w in self.field.writers for m in w.promised} <= set(self.records()))

    def retain(self, broker, **values):
        for topic, payload in values.items():
            assert self.apis[broker].post("/publish", {"topic": topic, "payload": payload, "qos": 1, "retain": True}).status < 300

    def await_retained(self, broker, **values):
        eventually(lambda: values == {
            topic: base64.b64decode(self.apis[broker].get("/mqtt/retainer/message/" + topic).json.get("payload", "")).decode() for topic in values})

    def rules_run_on(self):
        return [name for name, api in self.apis.items() if api.get("/rules/mes").json.get("enable")]


@contextmanager
def prepared(home, old, nodes):
    with ExitStack() as stack:
        plant = Plant(stack, home, old, nodes)
        plant.retain("old", setpoint="100", order="1", recipe="a")
        plant.run_guide("deploy/from-emqx.md: Prepare")
        limits = plant.apis["old"].get("/configs/global_zone").json
        assert (limits["mqtt"]["max_mqueue_len"], limits["force_shutdown"]["enable"]) == (100000, False)
        plant.retain("old", setpoint="80", order="")
        plant.await_retained("new", setpoint="80", order="", recipe="a")
        plant.check_nothing_is_missing()
        assert len(plant.records()) == len(set(plant.records()))
        yield plant
        plant.check_nothing_is_missing()


def commands_of(broker, name):
    """Connects a machine, which takes what waits for it."""
    with come(broker, name, present=True) as machine:
        assert api_of(broker).post("/publish", {"topic": f"cmd/{name}", "payload": "marker", "qos": 1}).status < 300
        commands = messages_until_marker(machine)
        machine.publish("done", b"", 1)    # the broker has read the acknowledgements before it
        return commands


@pytest.mark.slow
def test_a_switch_at_once_its_way_back_and_a_second_attempt(tmp_path):
    """`off` is switched off during each move. `cut` is cut silently, so the old broker keeps its connection and its will."""
    will = {"topic": "presence", "payload": b"offline", "qos": 1, "retain": True}
    with old_broker(tmp_path) as old, Broker(new_settings(tmp_path)) as new, prepared(tmp_path, old, [new]) as plant, ExitStack() as stack:
        connections = []

        def announce(broker):
            connections.append(stack.enter_context(come(broker, "cut", 4, will=will, keepalive=0)))
            connections[-1].publish("presence", b"online", 1, retain=True)

        def announce_again(broker):
            assert connections[-1].sock.recv(1) == b""
            announce(broker)
            plant.migrate("sessions --clients ^nobody")    # waits for the bridge
            for side in plant.brokers:
                plant.await_retained(side, presence="online")

        def command(broker):
            for n in range(30):
                assert api_of(broker).post("/publish", {"topic": "cmd/off", "payload": str(n), "qos": 1}).status < 300
            assert commands_of(broker, "off") == [b"%d" % n for n in range(30)]

        with come(old, "off") as off:
            off.subscribe("cmd/off", 1)
        announce(old)
        plant.run_guide("deploy/from-emqx.md: Switch at once", "new", meanwhile=lambda: announce(new))
        announce_again(new)
        plant.check_nothing_is_missing()
        assert plant.rules_run_on() == ["new"] and plant.apis["old"].get("/clients/historian").status == 404
        command(new)
        plant.retain("new", setpoint="60", recipe="")

        plant.run_guide("deploy/from-emqx.md: The way back", "old", meanwhile=lambda: announce(old))
        announce_again(old)
        plant.await_retained("old", setpoint="60", recipe="")
        assert plant.rules_run_on() == ["old"]
        command(old)
        with come(old, "off") as off:
            off.subscribe("added", 1)

        plant.run_guide("deploy/from-emqx.md: Switch at once", "new", meanwhile=lambda: announce(new))
        assert commands_of(new, "off") == []
        assert {row["topic"] for row in plant.apis["new"].get("/clients/off/subscriptions").json} == {"cmd/off", "added"}
        plant.check_nothing_is_missing()

        old.restart()
        plant.run_until(lambda: "source_session_lost/" in plant.apis["new"].get("/alarms").text, "the alarm")
        assert "source_session_lost" in plant.migrate("finish", 1)
        ok(new, "alarms", "deactivate", "source_session_lost/move_in")
        assert "You can go on. Next step: finish" in plant.migrate("status --timeout 60")
        for _ in range(2):
            plant.run_guide("deploy/from-emqx.md: Finish")
        assert plant.rules_run_on() == ["new"] and plant.apis["new"].get("/connectors/mqtt:move").status == 404


@pytest.mark.slow
def test_a_gradual_move_to_three_nodes_and_its_way_back(tmp_path):
    with old_broker(tmp_path) as old, Cluster(3, new_settings(tmp_path)) as nodes, prepared(tmp_path, old, list(nodes)) as plant:
        for group in ("^line1-", "^historian"):
            plant.run_guide("deploy/from-emqx.md: Move gradually", "new", group)
        plant.check_nothing_is_missing()
        with come(nodes[2], "remote", 4, keepalive=0) as remote:
            plant.migrate("settle --clients ^remote --no-reconnect")
            assert plant.apis["new"].get("/clients/remote").json["connected"]
            plant.migrate("settle --clients ^remote")
            assert remote.sock.recv(1) == b""
        assert re.findall(r"Not moved: (\S+)", plant.migrate("status --timeout 60")) == ["line2-press"]
        plant.run_guide("deploy/from-emqx.md: The way back", "old", "^(line1-|historian)")
        plant.migrate("finish --back")
        assert plant.rules_run_on() == ["old"]


@pytest.mark.slow
@pytest.mark.parametrize("version", FORMS)
def test_a_move_and_its_way_back_with_the_answers_of_each_release(tmp_path, version):
    """The operator follows the advice of each STOP that the release causes."""
    with old_broker(tmp_path) as old, Broker(new_settings(tmp_path)) as new, Release(version, api_of(old), tmp_path) as release, ExitStack() as stack:
        plant, form = Plant(stack, tmp_path, old, [new]), release.form
        step = partial(plant.migrate, MIGRATE_FROM=release.url)
        force = "" if form.lists_messages else " --force"
        plant.retain("old", recipe="a")
        if form.exports_logins:
            step("import")
        else:
            assert "STOP: The export lacks the API keys" in step("import", 1)
            step(f"import --archive {release.ctl_data_export()}")
        assert Api(new, basic(KEY, SECRET)).get("/rules").status == 200
        if form.retained_table != "full":
            assert "STOP: Retained messages such as recipe have not arrived" in step("bridge --lift-limits", 1)
            plant.retain("old", recipe="a")
        step("bridge --lift-limits")
        plant.await_retained("new", recipe="a")
        assert ("STOP: Which messages wait on EMQX is unknown" in step("status --timeout 60", 1 if force else 0)) == bool(force)
        for to, option in (("new", force), ("old", force + " --back"), ("new", force)):
            step("sessions" + option)
            plant.redirect(to, ".")
            step("rules" + option)
            step("settle" + option)
            plant.check_nothing_is_missing()
            assert plant.rules_run_on() == [to]
        step("finish" + force)
        plant.check_nothing_is_missing()
