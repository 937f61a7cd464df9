"""What histories run against. Each target sets only addresses, names, certificates, and perhaps a memory limit and the log level; all other settings are the defaults."""
import os
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from model.history import Connect, Disconnect, Publish, Restart, Subscribe
from support.mqtt.mqtt_raw import Client
from support.nodes.broker import Broker, certificates
from support.nodes.cluster import Node
from support.nodes.edge import LOOPBACK, Edge
from support.nodes.plant_and_cloud import cloud_conf, federation_of
from support.nodes.ports import free_port
from support.overload.site import publish_all
from support.servers.authority import Authority
from support.servers.mqtt_peers import Upstream
from support.waiting import eventually


def with_default_profile(broker):
    broker.write_conf(broker.conf_file.read_text().replace("profile = legacy\n", ""))
    return broker


def gateway(conf=""):
    """The static file that $STATIC_FILE names, or else `mainspring edge`."""
    edge = Edge(LOOPBACK + conf)
    if os.environ.get("STATIC_FILE"):
        edge.program = Path(os.environ["STATIC_FILE"]).resolve()
    return edge


def change_message(step, change):
    """The step with change(message) in place of its message or will."""
    if isinstance(step, Connect) and step.will:
        return replace(step, will=change(step.will))
    return change(step) if isinstance(step, Publish) else step


class Target(ExitStack):
    is_cluster = False
    is_durable = obeys_receive_maximum = True
    orders_qos2 = True    # it passes a QoS 2 message on at once, and not at its PUBREL
    conf = ""
    root = wildcard_root = ""    # the first levels of every topic, and of every filter with a wildcard
    histories = 120    # on one set of brokers
    absent_expiry = None    # what a delivery without a Message Expiry Interval means

    def __enter__(self):
        try:
            self.threads = self.enter_context(ThreadPoolExecutor(3))    # a process dies with the thread that started it
            self.nodes = self.make_nodes()
            for node in self.nodes:
                self.push(node)
            self.start(self.nodes)
            self.callback(self.stop, self.nodes)
            self.prepare()
        except BaseException:
            self.close()
            raise
        return self

    def prepare(self):
        """Runs before the first history."""

    def verify(self):
        """Runs after the last history."""

    def start(self, nodes):
        list(self.threads.map(lambda node: node.start(), nodes))

    def stop(self, nodes, kill=False):
        list(self.threads.map(lambda node: node.kill9() if kill else node.stop(), nodes))

    def restart(self, numbers, kill):
        nodes = [self.nodes[number] for number in numbers]
        self.stop(nodes, kill)
        self.start(nodes)

    def port(self, node):
        return self.nodes[node].port()

    def logs(self):
        return "\n".join(f"node {number}: {line}" for number, node in enumerate(self.nodes) for line in node.log_text().splitlines()[-20:])

    def place(self, connect):
        """The node and the broker of a connection."""
        return connect.node % len(self.nodes), 0

    def adapt(self, steps):
        """The history without what this target does not offer."""
        return steps


class Single(Target):
    def make_nodes(self):
        return [with_default_profile(Broker(self.conf))]


class InMemory(Single):
    is_durable = False

    def make_nodes(self):
        return [with_default_profile(Broker(self.conf + "\ndurable_sessions.enable = false"))]


class Gateway(Target):
    def make_nodes(self):
        return [gateway(self.conf)]


class ThreeNodes(Target):
    is_cluster = True

    def make_nodes(self):
        addresses = [f'"127.0.0.1:{free_port()}"' for _ in range(3)]
        return [with_default_profile(Node(self.conf + f"""
            node.name = "n{number}@127.0.0.1"
            cluster {{ discovery_strategy = static, static.seeds = [{", ".join(addresses)}], bootstrap_expect = 3
                      link {{ bind = {address}, ssl_options.enable = false }} }}""")) for number, address in enumerate(addresses)]


LOW_LIMIT = "memory_guard.limit = 192MB\n"


class LargeStore(Target):
    """Retained messages that exceed the cache of a low memory limit. Filters with a wildcard have to search among them."""
    conf = LOW_LIMIT + "log.console.level = info\n"
    root, wildcard_root = "plant/", "+/"
    histories = 40

    def prepare(self):
        with Client(self.port(0), 5) as writer:
            writer.connect("ballast")
            tags = ((f"plant/m{n % 251:02x}/press/line{n % 7}/unit/data/tag{n}", bytes(10_000)) for n in range(11_000))
            assert max(publish_all(writer, tags, retain=True)) < 0x80
        self.verify()

    def verify(self):
        """Every node has crossed the threshold, and has stayed beyond it."""
        eventually(lambda: all("retained_served_from_disk" in node.log_text() for node in self.nodes))
        assert not any("retained_served_from_memory" in node.log_text() for node in self.nodes)


class LargeSingle(LargeStore, Single):
    pass


class LargeGateway(LargeStore, Gateway):
    conf = "mainspring { " + LOW_LIMIT + "}\nlog { to = [console], level = info }\n"


class LargeCluster(LargeStore, ThreeNodes):
    pass


class Linked(Target):
    """A gateway and a cloud that exchange all topics. Even clients use the gateway, and odd ones the cloud."""

    def make_nodes(self):
        authority, port = Authority(Path(self.enter_context(tempfile.TemporaryDirectory())), "sites"), free_port()
        authority.issue("basel")
        cloud = Broker(cloud_conf(authority, port) + 'federation.accept { sites = [basel], up = ["#"], down = ["#"] }')
        return [gateway(f"""
            federation.links.cloud {{
              server = "127.0.0.1:{port}", up = [{{ topic = "#" }}], down = [{{ topic = "#" }}]
              ssl {{ enable = true, verify = verify_peer, cacertfile = "{certificates().ca}"
                    certfile = "{authority.folder}/basel.pem", keyfile = "{authority.folder}/basel.key" }}
            }}"""), with_default_profile(cloud)]

    def start(self, nodes):
        """The cloud queues messages for a site only from its first connection on."""
        super().start(nodes)
        eventually(lambda: federation_of(self.nodes[0])["links"][0]["state"] == "connected")

    def place(self, connect):
        return connect.client % 2, connect.client % 2

    def adapt(self, steps):
        """Only one side retains each topic. A conflict ends with the gateway's subscribers getting its value a second time."""
        sides = {}

        def one_sided(message):
            side = message.client % 2
            return replace(message, retain=message.retain and sides.setdefault(message.topic, side) == side)

        return [change_message(step, one_sided) for step in steps]


class Mosquitto(Target):
    """An independent broker, which checks the model."""
    is_durable = obeys_receive_maximum = orders_qos2 = False
    absent_expiry = 0    # it leaves the property out in the last second

    def make_nodes(self):
        return [Upstream("allow_duplicate_messages true\nset_tcp_nodelay true\n" + self.conf)]    # one copy for each subscription, also with MQTT 3

    def port(self, node):
        return self.nodes[node].port

    def logs(self):
        return ""

    def adapt(self, steps):
        """Leaves out $delayed and restarts, and avoids the cases in which mosquitto 2.0 departs from the standard."""
        may_retain = not any(isinstance(s, Subscribe) and s.shared for s in steps)    # it sends retained messages to groups
        adapted, wills, options = [], {}, {}
        for step in steps:
            step = change_message(step, lambda message: replace(message, retain=message.retain and may_retain))
            if isinstance(step, Publish):
                step = replace(step, delay=0)
            elif isinstance(step, Restart):
                continue
            elif isinstance(step, Subscribe):    # it keeps these options when a subscription is replaced
                first = options.setdefault((step.client, step.filter, step.shared), step)
                step = replace(step, no_local=first.no_local, retain_as_published=first.retain_as_published)
            elif isinstance(step, Connect):
                if wills.get(step.client):    # it drops the will at a takeover
                    adapted.append(Disconnect(step.client, "fin"))
                wills[step.client] = step.will
                step = replace(step, receive_maximum=0)    # it exceeds Receive Maximum
            adapted.append(step)
        return adapted


TARGETS = {"mosquitto": Mosquitto, "single": Single, "cluster": ThreeNodes, "gateway": Gateway, "linked": Linked,
           "large-single": LargeSingle, "large-cluster": LargeCluster, "large-gateway": LargeGateway}
