"""A rule that feeds the action http:a with numbered records of several machines, and what arrives at its server."""
import json

from support.mqtt.mqtt_raw import PUBACK, Client, publish
from support.nodes.api import Api
from support.nodes.cluster_steps import PATIENCE
from support.waiting import eventually

MACHINES = ("press", "oven", "saw")


def action_settings(port, resource_opts=""):
    return f"""
connectors.http.a.url = "http://127.0.0.1:{port}"
actions.http.a {{ connector = a, resource_opts {{ health_check_interval = 1s, max_reconnect_interval = 1s, {resource_opts} }} }}
rule_engine.rules.all {{ sql = "SELECT payload.machine AS machine, payload.seq AS seq FROM \\"plant\\"", actions = ["http:a"] }}
"""


def await_replication(*nodes):
    """A node that has just started may not know yet that all others have replicated queues."""
    eventually(lambda: all("action=http:a replicated=true" in node.log_text() for node in nodes), PATIENCE)


def send(node, seqs):
    """Each machine publishes these numbers, and waits for all acknowledgements."""
    for machine in MACHINES:
        with Client(node.port(), timeout=PATIENCE) as c:
            assert c.connect(machine).code == 0
            for seq in seqs:
                c.send_bytes(publish("plant", json.dumps({"machine": machine, "seq": seq}), 1, seq + 1, 5))
            for _ in seqs:
                assert not c.wait_for(PUBACK, timeout=PATIENCE).code & 0x80


def node_figures(node, name):
    """One metric of the action, by node: {"n1": 0, ...}."""
    rows = Api(node).login().get("/actions/http:a/metrics").json["node_metrics"]
    return {row["node"].partition("@")[0]: row["metrics"][name] for row in rows}


def sender_of(nodes, waiting):
    """The node that reports all waiting records."""
    def find():
        figures = node_figures(next(node for node in nodes if node.running), "queuing")
        return sum(figures.values()) == waiting and next((name for name, count in figures.items() if count == waiting), None)
    return nodes[int(eventually(find, PATIENCE)[1:]) - 1]


class Deliveries:
    """What an HttpServer has accepted."""

    def __init__(self, server):
        self.server = server

    def _accepted(self):
        return [(r[2]["idempotency-key"], r[3]) for r in list(self.server.requests) if r[4] == 200]

    def sequence(self, machine):
        """In the order of first arrival."""
        records = (json.loads(body) for _, body in self._accepted())
        return list(dict.fromkeys(r.get("seq") if r.get("seq") != "undefined" else None for r in records if r["machine"] == machine))

    def await_all(self, seqs):
        eventually(lambda: all(len(self.sequence(machine)) >= len(seqs) for machine in MACHINES), PATIENCE)
        assert {machine: self.sequence(machine) for machine in MACHINES} == {machine: list(seqs) for machine in MACHINES}

    def nodes(self):
        return {identity.split(":")[0] for identity, _ in self._accepted()}

    def identities_are_stable(self):
        pairs = set(self._accepted())
        return len(pairs) == len({identity for identity, _ in pairs}) == len({body for _, body in pairs})

    def duplicates(self):
        accepted = self._accepted()
        return len(accepted) - len(set(accepted))
