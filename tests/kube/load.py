"""Ledger clients that reach a release through its Service, and a rule whose target is down until the end."""
import collections
import json
import socket
import time
from concurrent.futures import ThreadPoolExecutor

from kube.release import PATIENCE
from support.mqtt.ledger import judge
from support.mqtt.mqtt_raw import Client, Closed
from support.mqtt.roaming import Roaming
from support.servers.gate import Gate
from support.servers.targets import HttpServer
from support.waiting import eventually

USE_ANOTHER_SERVER = 0x9C
DURABLE = dict(clean=False, properties=[("session_expiry_interval", 600)])


class ServiceClients(Roaming):
    """longest_wait: the longest time in which a publisher had messages to send and got no acknowledgement."""

    rate: int    # conftest.py sets it from --rate

    def __init__(self, folder, address):
        super().__init__(folder, seed=1)
        self.loop.host, self.loop.connect_timeout = address, 0.5
        self.progress, self.longest_wait = {}, 0.0
        for c in self.clients:
            c.tries_again_after += (USE_ANOTHER_SERVER,)

    def some_port(self, _):
        return 1883

    def turn(self):
        time.sleep(0.02)    # the load is light, and a refused connection would otherwise be retried in a busy loop
        super().turn()
        now = time.monotonic()
        for w in self.writers:
            count, since = self.progress.get(w, (-1, now))
            self.longest_wait = max(self.longest_wait, now - since)
            if count != len(w.promised) or not (w.out or w.budget):
                self.progress[w] = len(w.promised), now

    def during(self, step, *arguments, **named):
        """Runs a step on another thread, while each publisher sends `rate` messages a second."""
        self.progress, self.longest_wait = {}, 0.0
        with ThreadPoolExecutor(1) as thread:
            work = thread.submit(step, *arguments, **named)
            due = time.monotonic()
            while not work.done():    # each wait of a step has a time limit
                if time.monotonic() >= due:
                    self.load(1)
                    due = max(due + 1 / self.rate, time.monotonic())
                self.serve(None)
                self.turn()
            return work.result()

    def leave_a_backlog(self):
        """The subscribers go offline, messages for them are acknowledged, and the publishers go offline too."""
        def is_acknowledged():
            self.serve(None, online=())
            return not any(w.budget or w.out for w in self.writers)

        def disconnect(clients):
            for c in clients:
                if c.connected:
                    c.peer.close()

        self.finish(None)
        disconnect(self.readers)
        self.load(50)
        self.run(is_acknowledged, "acknowledgements", PATIENCE)
        disconnect(self.writers)
        assert self.missing()

    def assert_nothing_lost(self):
        self.finish(None)
        verdict = judge(self.folder)
        assert verdict.clean and verdict.promised and not any(w.out for w in self.writers), verdict
        assert_64_durable_clients_connect(self.loop.host)


class Fleet:
    """Idle devices that connect again through the Service."""

    def __init__(self, address, size):
        self.address, self.size, self.clients, self.connections = address, size, {}, collections.Counter()

    def _connect(self, number):
        """The Service may still name a pod that is stopping."""
        try:
            client = Client(1883, host=self.address, timeout=60)
            if client.connect(f"idle-{number}", keepalive=0).code == 0:
                return client
            client.close()
        except (ConnectionError, Closed):
            pass
        return None

    def reconnect(self):
        """Returns how many had been disconnected."""
        left = [number for number, client in self.clients.items() if not client.is_open()]
        for number in left:
            self.clients.pop(number).close()
        for number in set(range(self.size)) - set(self.clients):
            self.clients[number] = eventually(lambda number=number: self._connect(number), pause=0.1)
            self.connections[number] += 1
        return len(left)

    def close(self):
        for client in self.clients.values():
            client.close()


def assert_64_durable_clients_connect(address):
    """So many client IDs reach every shard."""
    for number in range(64):
        with Client(1883, host=address, timeout=60) as c:
            assert c.connect(f"probe-{time.monotonic_ns()}-{number}", **DURABLE).code == 0
            c.disconnect(0, {"session_expiry_interval": 0})


def address_for_pods(namespace):
    """The address at which the cluster reaches this machine."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as route:    # sends nothing
        route.connect((namespace.nodes()[0]["status"]["addresses"][0]["address"], 1))
        return route.getsockname()[0]


class RuleTarget:
    """An HTTP server on this machine that pods reach only after open()."""

    def __init__(self, namespace):
        host = address_for_pods(namespace)
        self.server = HttpServer().__enter__()
        self.gate = Gate(self.server.port, host=host).__enter__()
        self.gate.close()
        self.config = f"""
            authorization {{ sources = [], no_match = allow }}    # the default rules deny "#" to other hosts
            connectors.http.target.url = "http://{host}:{self.gate.port}"
            actions.http.target {{ connector = target, resource_opts.health_check_interval = 1s }}
            rule_engine.rules.all {{ sql = "SELECT payload FROM \\"plant/#\\"", actions = ["http:target"] }}
        """

    def assert_all_arrive(self, clients):
        wanted = {" ".join(map(str, m)) for w in clients.writers for m in w.promised if m[1].startswith("plant/")}
        self.gate.open()

        def missing():
            return wanted - {json.loads(body)["payload"].rstrip(". ") for body in self.server.taken()}
        eventually(lambda: not missing(), PATIENCE, pause=1)
        assert {request[2]["idempotency-key"].split(":")[0] for request in self.server.requests} == {"cluster"}

    def close(self):
        self.gate.__exit__(None, None, None)
        self.server.__exit__(None, None, None)
