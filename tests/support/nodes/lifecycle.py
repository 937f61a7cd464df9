"""What an orchestrator does to the nodes of a cluster, and what it and the clients must find afterwards."""
import http.client
import json
import shutil

from support.mqtt.mqtt_raw import Client
from support.nodes.cluster import Node
from support.nodes.cluster_steps import DURABLE, PATIENCE, ctl, publish_all, take
from support.nodes.ports import free_port
from support.waiting import eventually


def get(port, path):
    """(status, text); status 0 if nothing listens."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()
    except ConnectionError:
        return 0, ""
    finally:
        connection.close()


def pod(_number, conf):
    """For Cluster(make=pod): a node whose HTTP port is known before it has started."""
    port = free_port()
    node = Node(f'{conf}\ndashboard.listeners.http.bind = "127.0.0.1:{port}"')
    node.probe = lambda path: get(port, path)
    return node


def wait_until_ready(*nodes):
    for node in nodes:
        eventually(lambda node=node: node.probe("/readyz")[0] == 200)


def start(cluster, *nodes):
    cluster.start(*nodes)
    wait_until_ready(*nodes)


def stop_together(cluster, *nodes):
    list(cluster.threads.map(lambda node: node.stop(), nodes))


def lose_volume(node):
    node.kill9()
    shutil.rmtree(node.data_dir)
    node.data_dir.mkdir()


def members(node):
    """The rows of `ctl cluster nodes`, by the node's number."""
    return {int(row["node"][1]): row for row in json.loads(ctl(node, "cluster", "nodes", "--json"))["data"]}


class Backlog:
    """Acknowledged messages that wait for a durable session, spread over all shards."""

    def __init__(self, node):
        self.count = 0
        with Client(node.port(), timeout=PATIENCE) as client:
            client.connect("backlog", **DURABLE)
            client.subscribe("backlog/#", qos=1)
        self.add(node)

    def add(self, node):
        for i in range(16):
            publish_all(node, f"backlog/{i}", [self.count])
            self.count += 1

    def check(self, node):
        """All of them arrive, and 64 new durable clients, of all shards, can connect."""
        self.add(node)
        with Client(node.port(), timeout=PATIENCE) as client:
            assert client.connect("backlog", **DURABLE).session_present
            take(client, range(self.count))
        for i in range(64):
            with Client(node.port(), timeout=PATIENCE) as client:
                assert client.connect(f"probe-{i}", **DURABLE).code == 0
