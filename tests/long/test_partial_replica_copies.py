"""With durable.replicas = 3, a backup or an export gives a cluster that behaves like the original."""
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.cluster import Cluster
from support.nodes.copies import check_pending_work, leave_pending_work
from support.nodes.ctl import ok, refused, run
from support.nodes.releases import THIS_LEVEL
from support.waiting import eventually

# Placement depends on random node ids, but gives no node more than 9/8 of its share. Of four nodes, none has all of 16 shards.
CONF = "durable.replicas = 3\ndurable.shards = 16"


def test_the_backup_of_three_nodes_is_restored(tmp_path):
    with Cluster(3, CONF) as nodes:
        assert Api(nodes[0]).login().put("/configs/mqtt", {"max_inflight": 11}).status == 200
        packet_ids = leave_pending_work(nodes[0], nodes[0].barrier)
        assert ok(nodes[2], "data", "backup", str(tmp_path / "backup")) == "ok\n"
    cluster = Cluster(3, CONF + "\ncluster.bootstrap_expect = 3", later=2)
    assert run("restore", tmp_path / "backup", "--data", cluster.nodes[0].data_dir).stdout == "ok\n"
    with cluster as nodes:
        assert Api(nodes[0]).login().get("/configs/mqtt").json["max_inflight"] == 11
        check_pending_work(nodes[0], packet_ids)


def lacks_shards(node):
    return "lacks=" in (node.data_dir / "store" / "cluster").read_text()


def test_a_node_that_lacks_shards_exports_all_of_them(tmp_path):
    archive = str(tmp_path / "archive")
    cluster = Cluster(4, CONF, later=1)
    with cluster as nodes:
        packet_ids = leave_pending_work(nodes[0], nodes[0].barrier)
        cluster.start(nodes[3])
        eventually(lambda: lacks_shards(nodes[3]))
        assert "`ctl data export`" in refused(nodes[3], "data", "backup", str(tmp_path / "backup"))
        assert "Not included" not in ok(nodes[3], "data", "export", archive)
    with Broker() as b:
        ok(b, "data", "import", archive)
        check_pending_work(b, packet_ids)


def test_a_cluster_imports_an_archive(tmp_path):
    archive = str(tmp_path / "archive")
    with Broker() as b:
        packet_ids = leave_pending_work(b, b.barrier)
        ok(b, "data", "export", archive)
    with Cluster(3, CONF) as nodes:
        eventually(lambda: all(f"cluster_feature_level level={THIS_LEVEL}" in node.log_text() for node in nodes))
        ok(nodes[0], "data", "import", archive)
        nodes[0].barrier()
        check_pending_work(nodes[1], packet_ids)
