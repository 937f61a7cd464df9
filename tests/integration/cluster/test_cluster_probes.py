"""Probes, `ctl drain` and `ctl cluster leave` say what is true, from a node's first second to its last."""
import json
from contextlib import closing
from http.client import HTTPConnection

import pytest

from support.mqtt.mqtt_raw import CONNACK, DISCONNECT, Client, connect
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.cluster import Cluster
from support.nodes.cluster_steps import PATIENCE, ctl
from support.nodes.ctl import ok, refused, run
from support.nodes.lifecycle import Backlog, get, members, pod, start, wait_until_ready
from support.waiting import eventually

USE_ANOTHER_SERVER = 0x9C


def assert_alive_and_waiting(node, reason):
    eventually(lambda: reason in node.probe("/readyz")[1])
    assert node.probe("/readyz")[0] == 503
    assert node.probe("/livez") == (200, "ok\n")
    status, text = node.probe("/status")
    assert status == 503 and "is starting" in text and reason in text
    assert reason in json.loads(node.probe("/status?format=json")[1])["reason"]
    assert node.probe("/api/v5/nodes")[0] == 503
    assert run("ping", "--data", node.data_dir).stdout == "pong\n"
    assert run("pid", "--data", node.data_dir).stdout == f"{node.pid}\n"
    assert reason in ok(node, "status") and reason in ok(node, "cluster", "status")
    assert "the node is starting" in refused(node, "clients", "list")


@pytest.mark.slow
def test_a_node_is_alive_while_it_waits_and_stays_ready_without_a_quorum():
    cluster = Cluster(3, make=pod, timeout_scale=1)
    cluster.first = []
    with cluster as (one, two, three):
        starting = cluster.threads.submit(one.start)
        assert_alive_and_waiting(one, "1 connected, 3 expected; no answer from 127.0.0.1:")
        start(cluster, two, three)
        starting.result()
        wait_until_ready(one)

        assert "can stop" in ok(one, "cluster", "can-stop", "--wait")
        api = Api(one).login()
        assert api.get("/cluster/n9@127.0.0.1/can_stop").status == 404
        assert "no such node in the cluster. Its nodes are n1@127.0.0.1, n2@" in refused(one, "cluster", "can-stop", "n9@127.0.0.1")

        two.kill9()
        eventually(lambda: "would remain in shard 0" in api.get("/cluster/n3@127.0.0.1/can_stop").json["reason"])
        eventually(lambda: not members(three)[2]["running"])
        assert "cannot stop safely" in refused(three, "cluster", "can-stop")
        assert "First start or reconnect n2@127.0.0.1." in refused(one, "cluster", "can-stop")
        eventually(lambda: api.get("/cluster/n2@127.0.0.1/can_stop").json == {"node": "n2@127.0.0.1", "can_stop": True, "reason": ""})
        eventually(lambda: api.get("/cluster/quorum").json["groups_with_too_few_voters"] == 5)
        assert one.probe("/readyz")[0] == three.probe("/readyz")[0] == 200

        three.kill9()
        eventually(lambda: json.loads(ctl(one, "cluster", "nodes", "--json"))["leaderless"] == 5)
        assert one.probe("/livez")[0] == one.probe("/readyz")[0] == one.probe("/status")[0] == 200
        eventually(lambda: "not connected: n2@127.0.0.1, n3@127.0.0.1" in ok(one, "status"))
        assert "no quorum" in json.loads(ok(one, "status", "--json"))["problem"]
        assert "no quorum" in refused(one, "doctor")

        one.stop()
        starting = cluster.threads.submit(one.start)
        assert_alive_and_waiting(one, "no leader in metadata, shard 0, shard 1, shard 2, shard 3 (voters: ")
        eventually(lambda: "n3@127.0.0.1 [not connected]" in ok(one, "status"))
        eventually(lambda: {number: row["running"] for number, row in members(one).items()} == {1: True, 2: False, 3: False})
        assert ok(one, "log", "set-level", "info") == "info\n"
        start(cluster, two)
        starting.result()
        wait_until_ready(one)


def test_the_secure_profile_serves_probes_without_the_api():
    conf = """
        profile = secure
        dashboard.listeners.http.bind = "0.0.0.0:0"
        dashboard.listeners.probes.bind = "127.0.0.1:0"
    """
    with Broker(conf) as b:
        ports = [int(line.rpartition(":")[2]) for line in eventually((b.data_dir / "dashboard").read_text).splitlines()]
        assert len(ports) == 2
        eventually(lambda: "Probes: " in b.log_text())
        assert "it is the only node" in refused(b, "cluster", "can-stop", "--wait")
        for port in ports:
            assert [get(port, path)[0] for path in ("/livez", "/readyz", "/status", "/api/v5/status")] == [200] * 4
            for path in ("/", "/api/v5/nodes", "/api/v5/prometheus/stats", "/api-docs/swagger.json", "/status/../api/v5/nodes"):
                status, text = get(port, path)
                assert status == 404 and "serves only" in text and "dashboard.listeners.https" in text, path
            with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
                connection.request("POST", "/api/v5/login", '{"username": "admin"}')
                answer = connection.getresponse()
                assert answer.status == 404 and "serves only" in json.load(answer)["message"]
            assert f":{port} serves only /livez" in b.log_text()
        assert "The dashboard is off" in b.log_text() and "Dashboard: " not in b.log_text() and "Log in as admin" not in b.log_text()


@pytest.mark.slow
def test_drain_and_leave_return_when_they_are_done_and_a_restart_undoes_both():
    cluster = Cluster(4, make=pod, timeout_scale=1)
    with cluster as (one, two, _, four):
        wait_until_ready(*cluster.nodes)
        backlog = Backlog(one)
        client = Client(four.port(), timeout=PATIENCE)
        client.connect("evicted")

        assert "can be stopped" in ok(four, "drain")
        assert client.wait_for(DISCONNECT).code == USE_ANOTHER_SERVER
        assert four.probe("/readyz") == (503, "not ready: this node is draining\n") and four.probe("/livez")[0] == 200
        late = Client(four.port(), timeout=PATIENCE)
        late.send_bytes(connect("late", 5))
        assert late.wait_for(CONNACK).code == USE_ANOTHER_SERVER
        eventually(lambda: members(one)[4]["votes"] == members(one)[4]["leads"] == 0)
        four.restart()
        wait_until_ready(four)
        assert "disabled" in ok(four, "rebalance", "node-status")

        assert "--timeout" in refused(four, "cluster", "leave", "--timeout", "soon")
        staying = Client(four.port(), timeout=PATIENCE)
        assert staying.connect("staying").code == 0
        said = ok(four, "cluster", "leave", "--wait")
        assert "successfully" in said and "Stop it now" in said
        assert staying.wait_for(DISCONNECT).code == USE_ANOTHER_SERVER
        late = Client(four.port(), timeout=PATIENCE)
        late.send_bytes(connect("late", 5))
        assert late.wait_for(CONNACK).code == USE_ANOTHER_SERVER
        assert "has been removed from the cluster" in ok(four, "status")
        eventually(lambda: members(one)[4]["leaves"])
        assert "removed=true" in ok(one, "cluster", "nodes")
        assert "successfully" in ok(four, "cluster", "leave", "--wait"), "a removed node can wait again"
        assert four.probe("/readyz") == (503, "not ready: this node is not a member of the cluster\n")
        four.kill9()
        two.kill9()    # each group has a majority without both
        backlog.add(one)

        start(cluster, two, four)
        assert not members(four)[4]["leaves"]
        backlog.check(four)
