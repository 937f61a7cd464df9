"""Longer sequences of what an orchestrator does to a cluster, gated only on readiness."""
import json

import pytest

from support.faults.store_damage import flip_a_bit
from support.mqtt import roaming
from support.mqtt.ledger import judge
from support.nodes.broker import BrokerFailed
from support.nodes.cluster import Cluster
from support.nodes.cluster_steps import ctl
from support.nodes.ctl import ok, refused
from support.nodes.lifecycle import Backlog, lose_volume, members, pod, start, stop_together, wait_until_ready
from support.waiting import eventually


def restart_in_turn(nodes):
    for node in nodes:
        node.restart()
        wait_until_ready(node)


def test_scaling_down_and_up_and_a_rolling_restart_under_load(tmp_path):
    cluster = Cluster(5, roaming.CONF, make=pod, timeout_scale=1)

    def orchestrate():
        stop_together(cluster, *cluster.nodes[3:])
        restart_in_turn(cluster.nodes[:3])
        start(cluster, *cluster.nodes[3:])

    with cluster as nodes:
        wait_until_ready(*nodes)
        with roaming.Roaming(tmp_path, 17) as field:
            field.subscribe(nodes)
            roaming.load_while(field, nodes, cluster.threads.submit(orchestrate))
            field.finish(nodes)
        verdict = judge(tmp_path)
        assert verdict.clean, verdict
        assert not any("cluster_handover_incomplete" in node.log_text() for node in nodes)


def test_a_restart_copies_no_shard_and_nodes_stop_one_by_one():
    cluster = Cluster(5, "durable.replicas = 3\ndurable.shards = 8", make=pod, timeout_scale=1)

    def copies():
        return sum(node.log_text().count("cluster_replica_serves") for node in cluster.nodes)

    with cluster as nodes:
        wait_until_ready(*nodes)
        for node in nodes:    # a node that was ready among four may get another shard when the fifth joins
            eventually(lambda node=node: node.control("is-settled") != "0\n")
        backlog = Backlog(nodes[0])
        before = copies()
        restart_in_turn(nodes[:3])
        assert copies() == before
        nodes[4].stop()
        nodes[3].stop()
        restart_in_turn(nodes[:1])
        backlog.check(nodes[0])


def test_a_node_that_crashes_is_replaced_then_forgotten_and_rejoins():
    cluster = Cluster(4, "cluster.autoclean = 10m", make=pod, timeout_scale=1)
    with cluster as (one, two, three, four):
        wait_until_ready(*cluster.nodes)
        backlog = Backlog(one)
        four.kill9()
        eventually(lambda: any("cluster_node_absent name=n4" in node.log_text() for node in cluster.nodes))
        eventually(lambda: members(one)[4]["votes"] == 0)
        one.advance_clock(600)
        eventually(lambda: 4 not in members(one))
        start(cluster, four)
        three.kill9()
        backlog.check(four)
        one.kill9()
        two.kill9()    # it forgets the leaders of groups in which it does not vote, too
        eventually(lambda: json.loads(ctl(four, "cluster", "nodes", "--json"))["leaderless"] == 5)


def test_a_replicant_that_is_cut_off_is_removed_and_readmitted_while_it_runs():
    def make(number, conf):
        return pod(number, conf + ("\nnode.role = replicant" if number == 1 else ""))

    cluster = Cluster(2, "cluster.replace_after = 0s\ncluster.bootstrap_wait = 0s", later=1, make=make, timeout_scale=1)
    with cluster as (core, replicant):
        start(cluster, replicant)
        backlog = Backlog(replicant)
        replicant.stand_still()
        try:
            eventually(lambda: "to=removed" in core.log_text() and 2 not in members(core))
        finally:
            replicant.go_on()
        eventually(lambda: "cluster_node_readmitted name=n2" in core.log_text())
        wait_until_ready(replicant)
        backlog.check(replicant)


def test_every_volume_is_replaced_in_turn():
    cluster = Cluster(3, make=pod, timeout_scale=1)
    with cluster as nodes:
        wait_until_ready(*nodes)
        backlog = Backlog(nodes[0])
        for node in nodes:
            lose_volume(node)
            start(cluster, node)
        backlog.check(nodes[0])


def test_without_a_majority_nothing_is_repaired_or_removed_and_recover_works():
    cluster = Cluster(3, make=pod, timeout_scale=1)
    with cluster as (one, two, three):
        wait_until_ready(one, two, three)
        backlog = Backlog(one)
        one.barrier()
        lose_volume(two)
        three.kill9()
        eventually(lambda: json.loads(ctl(one, "cluster", "nodes", "--json"))["leaderless"] == 5)
        flip_a_bit(three)
        damaged = cluster.threads.submit(three.start)
        joining = cluster.threads.submit(two.start)

        answer = refused(one, "cluster", "force-leave", "n3@127.0.0.1")
        assert "no leader in shard 0, shard 1, shard 2, shard 3, metadata" in answer
        assert not members(one)[3]["leaves"]
        with pytest.raises(BrokerFailed, match="store_not_repaired"):
            damaged.result()
        three.kill9()
        assert not list(three.data_dir.glob("store.*"))

        eventually(lambda: "the cluster has no majority" in two.probe("/readyz")[1])
        assert "has recovered" in ok(one, "cluster", "recover", "--yes", "--lose-what-others-have")
        joining.result()
        wait_until_ready(one, two)
        backlog.check(two)
