"""docs/deploy/from-emqx.md under traffic: nothing that was acknowledged is missing, there or back.

The old broker is a second Mainspring. EMQX_UNDER_TEST="API_PORT MQTT_PORT KEY:SECRET" names a real EMQX on 127.0.0.1 instead. It must
accept anonymous clients, and serve nothing else: the test deletes sessions and switches rules. Run it without -n then.
"""
import base64
import os
import re
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

from support.mqtt.durable_steps import come
from support.mqtt.ledger import Field
from support.nodes.api import Api, basic
from support.nodes.broker import Broker, binary
from support.nodes.cluster import Cluster
from support.nodes.copies import messages_until_marker
from support.nodes.guide import TIMEOUT_S, blocks_of, run_guide
from support.servers.targets import HttpServer, Peer
from support.waiting import eventually

NEW = "mqtt.session_owner = certificate\nretainer.backend.storage_type = disc\ndurable_sessions.enable = true\n"
WRITERS = (("line1-oven", ("plant/1/oven",), 4), ("line2-press", ("plant/2/press",), 5))
READERS = (("historian", (("plant/#", 1),), 4), ("line1-panel", (("plant/2/+", 1),), 5),
           ("line1-worker", (("$share/g/plant/#", 1),), 5))
PUBLISH_INTERVAL_S = 0.2
REDIRECT = 'echo "$1 $2" > ~/asking && mv ~/asking ~/redirect\nwhile [ -e ~/redirect ]; do sleep 0.1; done\n'


@pytest.fixture
def old():
    if "EMQX_UNDER_TEST" in os.environ:
        api_port, mqtt_port, key = os.environ["EMQX_UNDER_TEST"].split()
        yield SimpleNamespace(api_port=lambda *_: int(api_port), port=lambda: int(mqtt_port), key=key)
        return
    with Broker() as b:
        b.key = "{api_key}:{api_secret}".format(**Api(b).login().post("/api_key", {"name": "move"}).json)
        yield b


def variables(old_port, new, home):
    return {"OLD_HOST": "127.0.0.1", "OLD_PORT": str(old_port), "BRIDGE_USER": "bridge", "BRIDGE_PASSWORD": "pw", "HOME": str(home),
            "NEW_API": f"http://127.0.0.1:{new.api_port()}", "DATA": str(new.data_dir)}


class Plant:
    """Clients with ledgers that publish all the time, and move when the guide asks for it. They never subscribe again."""

    def __init__(self, stack, home, old, nodes):
        self.home, self.brokers, self.next_publish = home, {"old": [old], "new": nodes}, 0
        self.apis = {name: Api(some[0], basic(*old.key.split(":"))) for name, some in self.brokers.items()}
        (home / "redirect.sh").write_text(REDIRECT)
        self.env = {**variables(old.port(), nodes[0], home), "OLD_API": f"http://127.0.0.1:{old.api_port()}", "API_KEY": old.key,
                    "REDIRECT": f"sh {home}/redirect.sh", "PAGE_SIZE": "3"}
        self.webhook = stack.enter_context(HttpServer())
        for path, body in (("/connectors/http:mes", {"type": "http", "name": "mes", "url": self.webhook.url}),
                           ("/actions/http:mes", {"type": "http", "name": "mes", "connector": "mes", "parameters": {"method": "post", "body": "${payload}"}}),
                           ("/rules/mes", {"id": "mes", "sql": 'SELECT payload FROM "plant/#"', "actions": ["http:mes"]})):
            assert self.apis["old"].post(path.rpartition("/")[0], body).status == 201
            stack.callback(self.apis["old"].delete, path)
        stack.callback(self.apis["old"].post, "/clients/kickout/bulk", [name for name, *_ in WRITERS + READERS])
        self.field = stack.enter_context(Field(home, 1, readers=READERS, writers=WRITERS))
        self.field.subscribe(old.port())

    def run_until(self, condition, what):
        def step():
            if time.monotonic() >= self.next_publish:
                self.next_publish = time.monotonic() + PUBLISH_INTERVAL_S
                self.field.load(1)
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
        for group in (self.field.writers, self.field.readers):
            for n, c in enumerate(moving):
                if c in group:
                    c.connect(self.field.loop, nodes[n % len(nodes)].port())
            self.publish_some()
        self.run_until(lambda: all(c.in_session for c in moving), "CONNACKs")

    def run_guide(self, name, group="."):
        request = self.home / "redirect"
        with ThreadPoolExecutor() as pool:
            shell = pool.submit(run_guide, name, Path(tempfile.mkdtemp(dir=self.home)), {**self.env, "GROUP": group})
            self.run_until(lambda: shell.done() or request.exists(), name)
            if request.exists():
                self.redirect(*request.read_text().split())
                request.unlink()
            self.run_until(shell.done, name)
            shell.result()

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
        plant.run_guide("deploy/from-emqx.md: Finish")
        plant.check_nothing_is_missing()
        assert plant.rules_run_on() == ["old"]


@pytest.mark.slow
def test_a_switch_at_once_and_its_way_back(tmp_path, old):
    with Broker(NEW) as new, prepared(tmp_path, old, [new]) as plant:
        plant.run_guide("deploy/from-emqx.md: Switch at once")
        plant.run_guide("deploy/from-emqx.md: Hand over the rules")
        plant.check_nothing_is_missing()
        assert plant.rules_run_on() == ["new"] and plant.apis["old"].get("/clients/historian").status == 404
        plant.retain("new", setpoint="60", recipe="")
        plant.run_guide("deploy/from-emqx.md: The way back")
        plant.await_retained("old", setpoint="60", recipe="")


@pytest.mark.slow
def test_a_gradual_move_to_three_nodes_and_its_way_back(tmp_path, old):
    with Cluster(3, NEW) as nodes, prepared(tmp_path, old, list(nodes)) as plant:
        for group in ("^line1-", "^historian"):
            plant.run_guide("deploy/from-emqx.md: Move gradually", group)
        plant.check_nothing_is_missing()
        plant.run_guide("deploy/from-emqx.md: The way back", "^(line1-|historian)")


@pytest.mark.slow
def test_the_way_back_stops_at_a_refused_subscription(tmp_path):
    (tmp_path / "keys").write_text("move:secret\n")
    conf = f'api_key.bootstrap_file = "{tmp_path}/keys"\n'
    script = blocks_of("deploy/from-emqx.md: Prepare")[0][0] + blocks_of("deploy/from-emqx.md: The way back")[0][0]
    with Broker(conf + "mqtt.wildcard_subscription = false") as old, Broker(conf) as new, come(new, "worker") as c:
        assert c.subscribe("$share/g/plant/#", 1).codes == [1]
        shell = subprocess.run(["bash", "-c", script], capture_output=True, text=True, timeout=TIMEOUT_S, env={
            **os.environ, **variables(old.port(), new, tmp_path), "OLD_API": f"http://127.0.0.1:{old.api_port()}", "API_KEY": "move:secret", "GROUP": "."})
        assert shell.returncode == 1 and "the session of worker could not be copied" in shell.stderr, shell.stderr
        come(old, "worker", present=False).close()


@pytest.fixture
def pair(tmp_path):
    """Two brokers without a bridge. run() has the guide's functions."""
    (tmp_path / "keys").write_text("move:secret\n")
    (tmp_path / "mainspring").symlink_to(os.path.abspath(binary()))
    conf = f'profile = secure, api_key.bootstrap_file = "{tmp_path}/keys"\n'
    with Broker(conf) as old, Broker(conf) as new:
        def run(commands):
            return subprocess.run(["bash", "-c", blocks_of("deploy/from-emqx.md: Prepare")[0][0] + commands], capture_output=True, text=True,
                                  timeout=TIMEOUT_S, env={**os.environ, **variables(old.port(), new, tmp_path), "API_KEY": "move:secret", "GROUP": ".",
                                                          "OLD_API": f"http://127.0.0.1:{old.api_port()}", "PATH": f"{tmp_path}:{os.environ['PATH']}"})

        yield old, new, run


@pytest.mark.slow
def test_a_session_that_was_left_behind_replays_nothing(pair):
    """`late` is off during the move, `cut` still looks connected to the old broker, and `off` never moves."""
    old, new, run = pair

    def create_sessions(guide):
        shell = run(blocks_of(f"deploy/from-emqx.md: {guide}")[0][0])
        assert shell.returncode == 0, shell.stderr

    def publish(payload, *brokers):
        for b in brokers:
            assert Api(b, basic("move", "secret")).post("/publish", {"topic": "cmd", "payload": payload, "qos": 1}).status < 300

    def collect(b, *names):
        publish("marker", b)
        with ExitStack() as stack:
            return [messages_until_marker(stack.enter_context(come(b, name, present=True))) for name in names]

    with come(old, "late") as late, come(old, "cut") as cut, come(old, "off") as off:
        for c in (late, cut, off):
            c.subscribe("cmd", 1)
        late.disconnect()
        off.disconnect()
        create_sessions("Switch at once")
        publish("first", old, new)
        assert collect(new, "late", "cut") == [[b"first"]] * 2
        create_sessions("The way back")
    publish("second", old, new)
    assert collect(old, "late", "cut", "off") == [[b"second"], [b"second"], [b"first", b"second"]]
    create_sessions("Switch at once")
    assert collect(new, "late", "cut", "off") == [[]] * 3


@pytest.mark.slow
def test_access_settings_from_variables_stop_the_preparation(pair):
    old, _, run = pair
    old.env["EMQX_AUTHORIZATION__SOURCES"] = "[{ type = built_in_database }]"
    old.restart()
    shell = run(blocks_of("deploy/from-emqx.md: Prepare")[1][0])
    assert shell.returncode == 1 and '< {"type":"built_in_database"}' in shell.stdout, shell.stdout + shell.stderr


@pytest.mark.slow
def test_a_queue_is_awaited_although_the_list_of_clients_shows_none(pair):
    old, _, run = pair
    outdated = """eval "true_$(declare -f pages)"; pages() { true_pages "$@" | jq '.data[].mqueue_len = 0'; }; sleep() { exit 7; }; await_queues old ."""
    with come(old, "slow") as slow, come(old, "plc") as plc:
        slow.subscribe("t", 1)
        assert run(outdated).returncode == 0
        for _ in range(400):
            plc.publish("t", b"unacknowledged", 1)
        old.barrier()
        assert run(outdated).returncode == 7


def test_the_bridge_carries_each_message_once_to_and_from_mosquitto(tmp_path):
    [commands] = [text for text, _ in blocks_of("deploy/from-emqx.md: Prepare") if "bridge.conf" in text]
    with Peer() as mosquitto, Broker(NEW + 'rule_engine.rules.own.sql = """SELECT * FROM "t" WHERE clientid != \'move_in\' """') as new:
        subprocess.run(["bash", "-ec", f'ctl() {{ "{os.path.abspath(binary())}" ctl --data "$DATA" "$@"; }}\n{commands}'], cwd=tmp_path, check=True, timeout=60,
                       env={**os.environ, **variables(mosquitto.port, new, tmp_path)})
        api, other = Api(new).login(), SimpleNamespace(port=lambda: mosquitto.port)
        eventually(lambda: api.get("/sources/mqtt:move_in").json["status"] == "connected")
        with come(new, "reader") as here, come(other, "reader") as there, come(new, "writer") as local, come(other, "writer") as remote:
            for c in (here, there):
                c.subscribe("t", 1)
            for writer, payload in ((local, b"command"), (remote, b"\xffreading"), (local, b"last")):
                for text in (payload, b"marker"):
                    writer.publish("t", text, 2)
                assert messages_until_marker(here) == messages_until_marker(there) == [payload]
        assert api.get("/rules/own/metrics").json["metrics"]["passed"] == 4
