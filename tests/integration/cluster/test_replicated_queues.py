"""An action's queue in a cluster: its records and dead letters outlive any one node and its disk."""
import json
import threading
from contextlib import ExitStack

import pytest

from support.nodes.action_queues import MACHINES, Deliveries, action_settings, await_replication, node_figures, send, sender_of
from support.nodes.api import Api
from support.nodes.cluster import Cluster
from support.nodes.cluster_steps import PATIENCE
from support.mqtt.mqtt_raw import Client
from support.servers.gate import Gate
from support.servers.targets import HttpServer
from support.waiting import eventually

WINDOW = 8


def publish(node, payload):
    with Client(node.port(), timeout=PATIENCE) as c:
        assert c.connect("single").code == 0
        assert c.publish("plant", json.dumps(payload), qos=1).code < 0x80


def machines(server):
    return {json.loads(body)["machine"] for body in server.taken()}


def test_another_node_takes_over_in_the_middle_of_a_backlog():
    reached, resume = threading.Event(), threading.Event()

    with HttpServer() as server, Gate(server.port) as gate:
        def answer(request):
            if json.loads(request[3]) == {"machine": "oven", "seq": 20} and not reached.is_set():
                reached.set()
                resume.wait(PATIENCE)
            return 422 if b"bad" in request[3] else 200

        server.answer = answer
        with Cluster(3, action_settings(gate.port, f"inflight_window = {WINDOW}"), timeout_scale=1) as nodes:
            await_replication(*nodes)
            publish(nodes[0], {"machine": "bad"})
            assert eventually(lambda: sum(node_figures(nodes[0], "failed_records").values()) == 1, PATIENCE)
            gate.close()
            for turn, node in enumerate(nodes):    # every machine roams over all nodes
                send(node, range(turn * 15, turn * 15 + 15))
            sender = sender_of(nodes, 45 * len(MACHINES))
            assert set(node_figures(sender, "queuing_unreplicated").values()) == {0}

            gate.open()
            assert reached.wait(PATIENCE)
            sender.kill9()
            resume.set()
            first, second = (node for node in nodes if node is not sender)
            send(first, range(45, 50))
            got = Deliveries(server)
            got.await_all(range(50))
            assert got.nodes() == {"cluster"}
            assert got.identities_are_stable()

            api = Api(second).login()
            letter = eventually(lambda: api.get("/actions/http:a/failed").json["data"], PATIENCE)[0]
            assert letter["record"]["machine"] == "bad"
            server.answer = None
            assert api.post(f"/actions/http:a/failed/retry?id={letter['id']}").json == {"count": 1}
            assert eventually(lambda: got.sequence("bad") == [None], PATIENCE)
            assert eventually(lambda: api.get("/actions/http:a/failed").json["data"] == [], PATIENCE)
            assert got.duplicates() <= WINDOW * sum(node.log_text().count("action_queue_taken_over") for node in nodes)


@pytest.mark.slow
def test_large_records_fallbacks_limits_and_deletion():
    with HttpServer() as server, HttpServer() as spare, Gate(server.port) as gate:
        server.answer = lambda request: 422 if b"bad" in request[3] else 200
        conf = f"""
            mqtt.max_packet_size = 4MB
            connectors.http.a.url = "http://127.0.0.1:{gate.port}"
            connectors.http.b.url = "{spare.url}"
            actions.http.b.connector = b
        """
        action = {"type": "http", "name": "a", "connector": "a", "resource_opts": {"max_buffer_records": 6},
                  "fallback_actions": [{"kind": "reference", "type": "http", "name": "b"}]}
        rule = {"id": "all", "sql": 'SELECT payload.machine AS machine FROM "plant"', "actions": ["http:a"]}
        with Cluster(2, conf) as (one, two):
            api = Api(two).login()
            assert api.post("/actions", action).status == api.post("/rules", rule).status == 201
            eventually(lambda: Api(one).login().get("/rules/all").status == 200, PATIENCE)
            await_replication(one, two)
            one.barrier()
            for number, node in enumerate((one, two)):
                publish(node, {"machine": f"{number}" * 2_500_000})
                publish(node, {"machine": f"bad{number}"})
            assert eventually(lambda: machines(spare) == {"bad0", "bad1"}, PATIENCE)
            assert machines(server) == {"0" * 2_500_000, "1" * 2_500_000}
            assert sum(node_figures(one, "failed_records").values()) == 0
            assert eventually(lambda: sum(node_figures(one, "queuing").values()) == 0, PATIENCE)

            gate.close()
            send(one, range(2))
            assert eventually(lambda: "action_queue_full" in two.log_text(), PATIENCE)
            with Client(two.port(), timeout=PATIENCE) as c:    # the limit is that of the whole cluster
                assert c.connect("late").code == 0 and c.publish("plant", "{}", qos=1).code == 0x97

            assert api.delete("/rules/all").status == api.delete("/actions/http:a").status == 204
            assert api.post("/actions", action).status == 201
            assert eventually(lambda: node_figures(two, "queuing") == {"n1": 0, "n2": 0}, PATIENCE)


@pytest.mark.slow
def test_replication_is_switched_on_under_load_and_keeps_the_last_events_of_a_node_that_stops():
    with HttpServer() as server:
        conf = action_settings(server.port, "replicated = false") + """
            rule_engine.rules.gone { sql = "SELECT 'gone' AS machine, clientid AS seq FROM \\"$events/client_disconnected\\"",
                                     actions = ["http:a"] }
        """
        with Cluster(3, conf) as nodes:
            got = Deliveries(server)
            with Client(nodes[0].port(), timeout=PATIENCE) as c:
                assert c.connect("press").code == 0
                sent = []

                def publish_one():
                    assert c.publish("plant", json.dumps({"machine": "press", "seq": len(sent)}), qos=1).code < 0x80
                    sent.append(len(sent))
                    return got.nodes()

                eventually(publish_one, PATIENCE)
                for node in nodes:
                    node.change("replicated = false", "replicated = true")
                eventually(lambda: publish_one() == {"n1@127.0.0.1", "cluster"}, PATIENCE)
                nodes[0].stop()
            eventually(lambda: got.sequence("gone") == ["press"], PATIENCE)
            assert got.sequence("press") == sent


@pytest.mark.slow
def test_a_full_queue_concerns_only_its_action_on_every_node():
    with HttpServer() as server, Gate(server.port) as gate, Cluster(3, action_settings(gate.port, "max_buffer_records = 1")) as nodes:
        gate.close()
        await_replication(*nodes)
        publish(nodes[0], {"machine": "queued"})
        with Client(nodes[0].port(), timeout=PATIENCE) as panel, ExitStack() as stack:
            publishers = [stack.enter_context(Client(node.port(), timeout=PATIENCE)) for node in nodes]
            for number, c in enumerate((panel, *publishers)):
                assert c.connect(f"c{number}").code == 0
            for node, c in zip(nodes, publishers):
                eventually(lambda: "action_queue_full" in node.log_text(), PATIENCE)
                assert c.publish("plant", json.dumps({"machine": "refused"}), qos=1).code == 0x97
            panel.subscribe("plant", 1)
            nodes[0].barrier()
            for c in publishers:
                eventually(lambda: c.publish("plant", json.dumps({"machine": "dropped"}), qos=1).code == 0, PATIENCE)
                assert b"dropped" in panel.message().payload
        eventually(lambda: sum(node_figures(nodes[1], "dropped.queue_full").values()) == 3, PATIENCE)
        gate.open()
        eventually(lambda: sum(node_figures(nodes[1], "queuing").values()) == 0, PATIENCE)
        assert machines(server) == {"queued"}


@pytest.mark.slow
def test_every_node_has_the_history_of_the_whole_data_path():
    with HttpServer() as server, Cluster(3, action_settings(Gate(server.port).port)) as nodes:
        apis = [Api(node).login() for node in nodes]

        def history(api, part, field):
            return [sample[field] for sample in api.get(f"/monitor/parts/{part}").json]

        def rates_by_time():
            """What the nodes report of the times that all have. A last sample may still lack the part of another node."""
            reports = [{s["time_stamp"]: s["per_minute"] for s in api.get("/monitor/parts/rules/all").json[:-1]} for api in apis]
            return [{report[time] for report in reports} for time in set.intersection(*map(set, reports))]

        await_replication(*nodes)
        eventually(lambda: all(history(api, "rules/all", "per_minute") for api in apis), PATIENCE)
        send(nodes[0], range(5))
        for api in apis:
            eventually(lambda api=api: history(api, "actions/http:a", "backlog")[-1] == 15 and any(history(api, "rules/all", "per_minute")), PATIENCE, pause=1)
            assert max(history(api, "actions/http:a", "backlog")) == 15
        eventually(lambda: any(map(any, rates_by_time())), PATIENCE, pause=1)
        assert all(len(rates) == 1 for rates in rates_by_time())
