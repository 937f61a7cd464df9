"""A cluster of three keeps a dead node as a member, and `can-stop` knows what only one node has."""
import shutil

from support.nodes.action_queues import action_settings, send
from support.nodes.broker import Broker
from support.nodes.cluster import Cluster, Node
from support.nodes.ctl import ctl, ok
from support.nodes.lifecycle import Backlog, members
from support.nodes.ports import free_port
from support.waiting import eventually

SECURE = "profile = secure\ndurable.shards = 1\nnode.workers = 1\n"


def test_after_a_weekend_the_dead_node_is_still_an_alarm_and_can_restore_the_majority():
    cluster = Cluster(3, SECURE, timeout_scale=1)
    with cluster as (one, two, three):
        backlog = Backlog(one)
        three.kill9()
        eventually(lambda: "cluster_node_absent name=n3" in one.log_text() + two.log_text())
        one.advance_clock(64 * 3600)
        eventually(lambda: "replaced=yes" in one.log_text() + two.log_text())
        one.hurry_until(lambda: "cluster_node_down/n3" in ok(one, "alarms", "list"))
        assert sorted(members(one)) == [1, 2, 3]
        two.kill9()
        cluster.start(three)
        backlog.add(one)


def test_a_node_with_the_only_copy_of_action_records_can_stop_after_a_drain():
    def make(number, conf):
        return Node(conf + ("\ncluster { bootstrap_expect = 1, bootstrap_wait = 0s }\n" if number == 0 else ""))

    settings = SECURE + action_settings(free_port())
    cluster = Cluster(3, settings, make=make, timeout_scale=1)
    cluster.first = cluster.nodes[:1]
    with Broker(settings) as single:
        send(single, range(10))
        single.stop()
        shutil.copytree(single.data_dir / "store", cluster.nodes[0].data_dir / "store")
    with cluster as (one, two, three):
        cluster.start(two, three)
        ok(two, "cluster", "can-stop", "--wait")
        for asked in one, two:
            eventually(lambda asked=asked: "cannot stop safely: 30 action records exist only on that node"
                       in ctl(asked, "cluster", "can-stop", "n1@127.0.0.1", "--timeout", "1").stdout)
        ok(one, "drain")
        assert ok(two, "cluster", "can-stop", "n1@127.0.0.1", "--wait") == "Node n1@127.0.0.1 can stop.\n"
