"""A backup or an export of a cluster has the backlog of its actions."""
from support.nodes.action_queues import MACHINES, Deliveries, action_settings, await_replication, node_figures, send, sender_of
from support.nodes.api import Api
from support.nodes.cluster import Cluster, Node
from support.nodes.cluster_steps import PATIENCE
from support.nodes.ctl import ok, run
from support.nodes.releases import THIS_LEVEL
from support.servers.gate import Gate
from support.servers.targets import HttpServer
from support.waiting import eventually

JOINS_LATER = "cluster.bootstrap_wait = 0s\n"


def test_the_backup_of_a_follower_restores_a_replicated_backlog(tmp_path):
    with HttpServer() as server, Gate(server.port) as gate:
        gate.close()
        with Cluster(2, action_settings(gate.port)) as nodes:
            await_replication(*nodes)
            send(nodes[0], range(10))
            sender = sender_of(nodes, 10 * len(MACHINES))
            assert ok(nodes[1 - nodes.index(sender)], "data", "backup", str(tmp_path / "backup")).startswith("ok\n")
            gate.open()
            Deliveries(server).await_all(range(10))
        gate.close()

        with HttpServer() as again, Gate(again.port) as gate:
            gate.close()
            cluster = Cluster(2, action_settings(gate.port) + JOINS_LATER, later=1)
            assert run("restore", tmp_path / "backup", "--data", cluster.nodes[0].data_dir).stdout == "ok\n"
            with cluster as (_, joiner):
                cluster.start(joiner)
                await_replication(joiner)
                send(joiner, range(10, 20))
                gate.open()
                Deliveries(again).await_all(range(20))
        identities = [{request[3]: request[2]["idempotency-key"] for request in target.requests} for target in (server, again)]
        assert identities[0].items() < identities[1].items() and Deliveries(again).identities_are_stable()


def test_a_node_without_a_replica_exports_the_queues_of_the_others(tmp_path):
    def make(number, conf):
        return Node(conf + ("\nnode.role = replicant" if number == 1 else ""))

    archive = str(tmp_path / "archive")
    with HttpServer() as server, Gate(server.port) as gate:
        gate.close()
        conf = f'connectors.http.a.url = "http://127.0.0.1:{gate.port}"\n'
        options = {"health_check_interval": "1s", "max_reconnect_interval": "1s"}
        cluster = Cluster(2, conf + JOINS_LATER, later=1, make=make)
        with cluster as (core, replicant):
            cluster.start(replicant)
            api = Api(core).login()
            for name, replicated in (("a", True), ("local", False)):
                action = {"type": "http", "name": name, "connector": "a", "resource_opts": {**options, "replicated": replicated},
                          "parameters": {"path": f"/{name}"}}
                assert api.post("/actions", action).status == 201
            sql = 'SELECT payload.machine AS machine, payload.seq AS seq FROM "plant"'
            assert api.post("/rules", {"id": "all", "sql": sql, "actions": ["http:a", "http:local"]}).status == 201
            await_replication(core, replicant)
            send(core, range(10))
            said = ok(replicant, "data", "export", archive)
            assert "action records: 60" in said and "Not included" not in said
            replicant.kill9()
            assert "Not included: 1 nodes' local action queues" in ok(core, "data", "export", str(tmp_path / "partial"))

        with Cluster(2, conf) as nodes:    # the actions come with the archive
            eventually(lambda: f"cluster_feature_level level={THIS_LEVEL}" in nodes[0].log_text(), PATIENCE)
            ok(nodes[0], "data", "import", archive)
            ok(nodes[0], "data", "import", archive)
            await_replication(*nodes)
            sender_of(nodes, 30)
            assert node_figures(nodes[0], "queuing_unreplicated") == {"n1": 0, "n2": 0}
            gate.open()
            Deliveries(server).await_all(range(10))
            eventually(lambda: {path: len({r[3] for r in server.requests if r[1] == path}) for path in ("/a", "/local")} ==
                       {"/a": 30, "/local": 30}, PATIENCE)
