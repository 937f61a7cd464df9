"""Actions and connectors of several nodes: who has what waits for a server, and how the servers look from each."""
import json

import pytest

from support.waiting import eventually
from support.nodes.action_queues import MACHINES, send
from support.nodes.api import Api
from support.nodes.cluster import Cluster, Node
from support.servers.gate import Gate
from support.mqtt.mqtt_raw import Client
from support.servers.targets import HttpServer
from support.nodes.cluster_steps import PATIENCE, ctl, order

RECORDS = 100


@pytest.mark.slow
def test_a_node_that_goes_gives_its_queues_to_another():
    with HttpServer() as server, Gate(server.port) as gate, HttpServer() as only_one:
        server.answer = lambda request: 422 if b"bad" in request[3] else 200

        def make(number, conf):    # node 2 does not reach `split`
            return Node(conf + f'\nconnectors.http.split.url = "http://127.0.0.1:{1 if number else only_one.port}"')

        conf = f"""
connectors.http.a.url = "http://127.0.0.1:{gate.port}"
actions.http.a {{ connector = a, resource_opts {{ health_check_interval = 1s, replicated = false }} }}
rule_engine.rules.seen {{ sql = "SELECT from_clientid AS who FROM \\"$events/message_delivered\\" WHERE topic = 'seen'"
    actions = [{{ function = republish, args {{ topic = who, payload = "${{who}}", qos = 1 }} }}] }}
rule_engine.rules.all {{ sql = "SELECT payload.machine AS machine, payload.seq AS seq FROM \\"plant\\"", actions = ["http:a"] }}
"""
        with Cluster(2, conf, make=make) as (one, two):
            api = {node: Api(node).login() for node in (one, two)}

            def waits(node, figure="queuing"):
                rows = api[node].get("/actions/http:a/metrics").json["node_metrics"]
                return next(row["metrics"][figure] for row in rows if row["node"] == f"n{1 if node is one else 2}@127.0.0.1")

            def arrived(machine):
                records = [json.loads(body) for body in server.taken()]
                return list(dict.fromkeys(r["seq"] for r in records if r["machine"] == machine))

            assert eventually(lambda: api[two].get("/connectors/http:split").json["status"] == "inconsistent")
            assert eventually(lambda: {row["status"] for row in api[one].get("/connectors/http:split").json["node_status"]}
                              == {"connected", "disconnected"})
            for node in (one, two):
                assert eventually(lambda node=node: api[node].get("/connectors/http:split").json["status_reason"])
            assert eventually(lambda: "http:split enable=true status=inconsistent" in ctl(one, "connectors", "list"))

            with Client(one.port(), timeout=PATIENCE) as there, Client(two.port(), timeout=PATIENCE) as here:
                assert there.connect("press").code == here.connect("here").code == 0
                here.subscribe("seen", qos=1)
                here.subscribe("who", qos=1)
                assert eventually(lambda: there.publish("seen", "x", qos=1).code == 0)    # 0x10: its node has not heard of `here` yet
                assert here.message().payload == b"x" and here.message().payload == b"press"

            assert eventually(lambda: api[one].post("/nodes/n2@127.0.0.1/connectors/http:split/start").status == 204)
            assert api[one].post("/nodes/n2@127.0.0.1/connectors/http:other/start").status == 404

            with Client(one.port(), timeout=PATIENCE) as c:
                assert c.connect("bad").code == 0 and not c.publish("plant", '{"machine": "bad"}', qos=1).code & 0x80
            assert eventually(lambda: waits(one, "failed_records") == 1)
            gate.close()
            send(one, range(RECORDS))
            assert eventually(lambda: waits(one) == len(MACHINES) * RECORDS)
            order(one, "rebalance", "start", "--evacuation", "--wait-health-check", "0", until="started")
            assert eventually(lambda: (waits(one), waits(one, "failed_records")) == (0, 0)), one.log_text()[-2000:]
            assert eventually(lambda: waits(two) == waits(one, "handed_over") >= len(MACHINES) * RECORDS)

            def refused():    # from any node
                return [(f["record"]["machine"], f["node"]) for f in api[one].get("/actions/http:a/failed").json["data"]]

            assert eventually(lambda: refused() == [("bad", "n2@127.0.0.1")]), refused()
            assert eventually(lambda: "still to get: 0" in ctl(one, "rebalance", "node-status"))
            gate.open()
            assert eventually(lambda: api[one].post("/actions/http:a/start").status == 204)    # everywhere, whatever their back-offs say
            assert eventually(lambda: all(arrived(machine) == list(range(RECORDS)) for machine in MACHINES))
            assert {r[2]["idempotency-key"].split(":")[0] for r in server.requests if r[4] == 200} == {"n2@127.0.0.1"}

            order(one, "rebalance", "stop", until="stopped|already disabled")    # it sends by itself again
            send(one, range(RECORDS, RECORDS + 5))
            assert eventually(lambda: all(arrived(machine) == list(range(RECORDS + 5)) for machine in MACHINES))
            assert server.requests[-1][2]["idempotency-key"].startswith("n1@127.0.0.1")
            assert api[one].delete("/actions/http:a/failed").json == {"count": 1}
            assert api[two].get("/actions/http:a/failed").json["data"] == []

            gate.close()
            send(two, range(RECORDS + 5, RECORDS + 10))
            order(two, "cluster", "leave", until="successfully|there is no such node")
            assert eventually(lambda: "queues_are_empty" in two.log_text()), two.log_text()[-2000:]
            gate.open()
            assert eventually(lambda: all(arrived(machine) == list(range(RECORDS + 10)) for machine in MACHINES))
            assert server.requests[-1][2]["idempotency-key"].startswith("n1@127.0.0.1")
