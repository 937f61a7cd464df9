"""A cloud that enrols sites, and gateways that join it. docs/deploy/fleet.md"""
import base64
import hashlib
import itertools
import json
import re
import subprocess
import threading
import time
from contextlib import ExitStack

from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.broker import Broker, binary
from support.nodes.cluster import Cluster, Node
from support.nodes.ctl import ok, run
from support.nodes.edge import LOOPBACK, Edge, NanomqFile, edge_command, mqtt
from support.servers.gate import Gate
from support.waiting import eventually

SMALL = "node.workers = 1\ndurable.shards = 1"
SECURE = SMALL + "\nprofile = secure\ndashboard.default_password = public\n"
GATEWAY = LOOPBACK + "federation.gateway.trial_period = 60s\n"


def cloud_conf(port, extra=""):
    return f"""
        federation.fleet.server = "127.0.0.1:{port}"
        federation.accept {{ up = ["plant/${{site}}/#"], down = ["cmd/${{site}}/#"] }}
        {extra}"""


def cloud_of(nodes, conf=""):
    """A Broker or a Cluster that listens for sites."""
    if nodes == 1:
        return Broker(conf, listeners=("tcp", "ssl"))
    return Cluster(nodes, conf, make=lambda _, text: Node(text, listeners=("tcp", "ssl")))


class GatewayNode(NanomqFile, Node):
    """A node of a cluster that runs a nanomq.conf."""

    def __init__(self, conf):
        super().__init__(f"{LOOPBACK}mainspring {{\n{conf}\n}}\n")


class Fleet(ExitStack):
    """A cloud whose first node is behind a gate, which is the sites' line."""

    def __init__(self, extra="", nodes=1):
        super().__init__()
        self.line = Gate(None)
        self.cluster = cloud_of(nodes)
        self.nodes = self.cluster.nodes if nodes > 1 else [self.cluster]
        self.cloud = self.nodes[0]
        self.key = self.cloud.folder / "signing.key"
        self.public_key = run("sign", "key", self.key).stdout.split()[-1]
        for node in self.nodes:
            with node.conf_file.open("a") as conf:
                conf.write(cloud_conf(self.line.port, f'federation.fleet.signing_keys = ["{self.public_key}"]\n{extra}\n'))

    def __enter__(self):
        super().__enter__()
        self.enter_context(self.line)
        self.enter_context(self.cluster)
        self.cloud_started()
        return self

    def cloud_started(self):
        self.line.target = self.cloud.port("ssl:default")
        self.api = Api(self.cloud).login()

    def invite(self, name, *options):
        return re.search(r"ms1_\S+", ok(self.cloud, "sites", "invite", name, *options))[0]

    def gateway(self, name, conf="", *options):
        """A running gateway that is enrolled and connected."""
        edge = Edge(GATEWAY + conf)
        joined = join(edge, self.invite(name, *options))
        assert joined.returncode == 0, joined.stdout + joined.stderr
        self.enter_context(edge)
        self.await_connected(name)
        return edge

    def own_link(self, name, heartbeat):
        """The site's link for its own file, where it may stand before `join`."""
        return f"""federation.links.cloud {{ server = "127.0.0.1:{self.line.port}", enrolled = true, heartbeat = {heartbeat}, reconnect_max = 1s
            up = [{{ topic = "plant/{name}/#" }}] }}, federation.gateway.link = cloud\n"""

    def running_plant(self, name):
        """Like gateway(), but it has started before it joins."""
        edge = self.enter_context(Edge(GATEWAY))
        join(edge, self.invite(name)).check_returncode()
        self.await_connected(name)
        return edge

    def spare(self, name, conf="", program=None):
        """A gateway that has joined in the place of the site's present one, and has not been started."""
        edge = Edge(GATEWAY + conf)
        edge.program = program
        command = [program or binary(), "edge", "join", self.invite(name, "--replace"), "--conf", edge.conf_file, "--data", edge.data_dir]
        subprocess.run(command, check=True, capture_output=True, timeout=120)
        return edge

    def await_layers(self, name):
        """The site's { target: version }, once it has any and is trying nothing."""
        def layers():
            bundle = self.site(name)["bundle"]
            return bundle["state"] in ("", "refused", "rolled_back") and {layer["target"]: layer["version"] for layer in bundle["layers"]}

        return eventually(layers)

    def send(self, settings, *options):
        """Signs a bundle, and returns the identifier of its rollout, which has no waves."""
        return self.roll_out(self.sign("bundle", settings, *options), "--wave-size", 0)

    def update(self, name, version, program):
        """Like send(), for an update that runs `program` at all sites with the architecture of this one."""
        signed = self.sign("update", f'#!/bin/sh\nexec {program} "$@"\n', "--all", "--version", version,
                           "--architecture", self.site(name)["update"]["architecture"])
        return self.roll_out(signed, "--wave-size", 0)

    def site(self, name):
        return self.api.get(f"/federation/sites/{name}").json

    def await_connected(self, name):
        eventually(lambda: self.site(name).get("state") == "connected" and self.site(name).get("functions"))

    def sign(self, kind, content, *options, key=None):
        """The path of a signed file."""
        source, signed = self.cloud.folder / "source", self.cloud.folder / f"signed-{time.monotonic_ns()}"
        source.write_text(content)
        options += ("--no-secret",) if kind == "bundle" and "--secret" not in options else ()
        result = run("sign", kind, source, "--key", key or self.key, "--out", signed, *map(str, options))
        assert result.returncode == 0, result.stdout + result.stderr
        return signed

    def sign_unchecked(self, settings, **manifest):
        """The path of a bundle as the `sign` of another release might make it."""
        content, signed = json.dumps(settings), self.cloud.folder / f"signed-{time.monotonic_ns()}"
        manifest = json.dumps({"kind": "bundle", "size": len(content), "sha256": hashlib.sha256(content.encode()).hexdigest(), **manifest})
        signed.write_text("mainspring-release-1\n" + manifest)
        signature = subprocess.check_output(["openssl", "pkeyutl", "-sign", "-rawin", "-inkey", self.key, "-in", signed])
        signed.write_text(json.dumps({"manifest": manifest, "signature": base64.b64encode(signature).decode()}) + "\n" + content)
        return signed

    def roll_out(self, signed, *options):
        """The rollout's identifier."""
        before = self._rollouts()
        ok(self.cloud, "rollouts", "start", signed, *map(str, options))
        return (self._rollouts() - before).pop()

    def _rollouts(self):
        return {rollout["id"] for rollout in self.api.get("/federation/rollouts").json}

    def rollout(self, identifier):
        return self.api.get(f"/federation/rollouts/{identifier}").json

    def await_stage(self, identifier, name, stage):
        """The site's row of the rollout."""
        def row():
            return next(site for site in self.rollout(identifier)["sites"] if site["name"] == name)

        eventually(lambda: row()["stage"] == stage)
        return row()

    def assert_data_flows(self, edge, name):
        reader, device = mqtt(self.cloud.port(), "reader", f"plant/{name}/#"), mqtt(edge.port(), "device")
        device.publish(f"plant/{name}/oven", b"180", qos=1)
        assert reader.message().payload == b"180"
        reader.close()
        device.close()


def passwords(**users):
    listed = ", ".join(f'{{ username = {name}, password = "{password}" }}' for name, password in users.items())
    return f"authentication = [{{ mechanism = password_based, backend = static, users = [{listed}] }}]\n"


def login_code(edge, client_id, version=5, **credentials):
    with Client(edge.port(), version) as client:
        return client.connect(client_id, **credentials).code


def join(edge, token, *options, env=None):
    return edge_command("join", token, "--conf", edge.conf_file, "--data", edge.data_dir, *options, env={**edge.env, **(env or {})})


class Readings(threading.Thread):
    """A device that publishes numbered readings at QoS 1, twenty a second. `acknowledged` has those that the gateway has accepted."""

    def __init__(self, edge, topic):
        super().__init__()
        self.client, self.topic, self.acknowledged, self._ends = mqtt(edge.port(), "sensor"), topic, [], threading.Event()

    def run(self):
        for number in itertools.count():
            if self._ends.wait(0.05):
                return
            if self.client.publish(self.topic, b"%d" % number, 1).code < 0x80:
                self.acknowledged.append(b"%d" % number)

    def await_more(self, count):
        wanted = len(self.acknowledged) + count
        eventually(lambda: len(self.acknowledged) >= wanted)

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self._ends.set()
        self.join()
        self.client.close()
