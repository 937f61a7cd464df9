"""Tombstones of retained messages: a restored cluster with several sites, and their limit."""
import random
import shutil

import pytest

from support.nodes.broker import Broker
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok, run
from support.nodes.federation_peers import Site, accepting, await_log, client, retained, send_all
from support.nodes.plant_and_cloud import federation_of
from support.servers.authority import Authority
from support.waiting import eventually

GRANT = 'federation.accept { up = ["all/#"], down = ["all/#"], sites = [%s] }'
DOWN = 'down = [{ topic = "all/#" }]'
BOTH = DOWN + ', up = [{ topic = "all/#", on_demand = true }]'


def put(broker, values):
    with client(broker, "") as c:
        assert max(send_all(c, values.items(), retain=True)) < 0x80


def await_state(brokers, values):
    eventually(lambda: all(retained(broker, "all/#") == values for broker in brokers))


def test_the_tombstone_of_one_site_reaches_a_restored_cluster_and_its_other_site(tmp_path):
    authority = Authority(tmp_path, "sites")
    cluster = Cluster(3, accepting(authority, GRANT % "basel, bern"))
    with cluster as nodes, Site(authority, "basel", nodes[0], BOTH) as basel, Site(authority, "bern", nodes[0], DOWN) as bern:
        everywhere = (*nodes, basel.broker, bern.broker)
        basel.connect()
        bern.connect()
        old = {"all/deleted": b"1", "all/again": b"1", "all/kept": b"1"}
        put(nodes[1], old)
        await_state(everywhere, old)
        ok(nodes[0], "data", "backup", str(tmp_path / "backup"))
        put(nodes[2], {"all/deleted": b"", "all/again": b""})
        await_state(everywhere, {"all/kept": b"1"})
        basel.cut()
        bern.cut()
        for node in nodes:
            node.kill9()
            shutil.rmtree(node.data_dir)
        assert run("restore", tmp_path / "backup", "--data", nodes[0].data_dir).returncode == 0
        cluster.start(nodes[0])
        put(nodes[0], {"all/again": b"2"})
        cluster.start(*nodes[1:])
        bern.gate.target, basel.gate.target = nodes[1].port("ssl:sites"), nodes[2].port("ssl:sites")
        bern.connect()
        await_state([bern.broker], {**old, "all/again": b"2"})
        basel.connect()
        await_state(everywhere, {"all/again": b"2", "all/kept": b"1"})


def crash_before_the_correction(cloud, site):
    """The site acknowledges the stale copies, and is killed while its scan still waits for the backlog behind them."""
    def backlog():
        return next(s for s in federation_of(cloud)["sites"] if s["name"] == "basel")["down"]["backlog_messages"]

    with client(cloud, "") as c:
        assert max(send_all(c, (("all/filler", random.randbytes(64_000)) for _ in range(200)))) < 0x80
    eventually(lambda: backlog() > 200)
    site.gate.delay = 0.2
    site.connect()
    eventually(lambda: backlog() < 200)
    site.broker.kill9()
    site.gate.close()
    site.gate.delay = 0
    assert retained(cloud, "all/deleted") == {"all/deleted": b"1"}
    site.broker.start()


@pytest.mark.parametrize("size, source, order, ram_copies", [
    (3, "backup", "stale first", "true"), (1, "image", "stale first", "true"), (1, "backup", "together", "true"),
    (1, "backup", "crash", "true"), (1, "backup", "stale first", "false")])
def test_a_site_that_missed_changes_does_not_undo_them_in_a_restored_cloud(tmp_path, size, source, order, ram_copies):
    authority = Authority(tmp_path, "sites")
    cluster, link = Cluster(size, accepting(authority, GRANT % "basel, bern")), DOWN + ', up = [{ topic = "all/#" }]'
    conf = f"retainer.backend.ram_copies = {ram_copies}"
    with cluster as nodes, Site(authority, "basel", nodes[0], link, conf) as basel, Site(authority, "bern", nodes[0], link) as bern:
        everywhere = (*nodes, basel.broker, bern.broker)
        basel.connect()
        bern.connect()
        put(nodes[0], {"all/old": b"1"})
        await_state(everywhere, {"all/old": b"1"})
        if source == "backup":
            ok(nodes[0], "data", "backup", str(tmp_path / "backup"))
        else:
            nodes[0].kill9()
            shutil.copytree(nodes[0].data_dir / "store", tmp_path / "image")
            cluster.start(nodes[0])
            basel.gate.target = bern.gate.target = nodes[0].port("ssl:sites")
        stale = {"all/old": b"1", "all/deleted": b"1", "all/replaced": b"1", "all/again": b"1", "all/kept": b"1"}
        put(nodes[0], stale)
        await_state(everywhere, stale)
        bern.cut()
        put(nodes[0], {"all/deleted": b"", "all/replaced": b"2", "all/again": b""})
        current = {"all/old": b"1", "all/replaced": b"2", "all/kept": b"1"}
        await_state([basel.broker], current)
        basel.cut()
        for node in nodes:
            node.kill9()
            shutil.rmtree(node.data_dir if source == "backup" else node.data_dir / "store")
        if source == "backup":
            assert run("restore", tmp_path / "backup", "--data", nodes[0].data_dir).returncode == 0
        else:
            (tmp_path / "image").rename(nodes[0].data_dir / "store")
        cluster.start(nodes[0])
        cluster.start(*nodes[1:])
        bern.gate.target, basel.gate.target = nodes[0].port("ssl:sites"), nodes[-1].port("ssl:sites")
        scans = bern.broker.log_text().count("federation_retained_scan_complete")
        bern.connect()
        if order != "together":
            await_state(nodes, stale)
            current["all/again"] = b"1"
            put(nodes[0], {"all/again": b"1"})
        if order == "crash":
            crash_before_the_correction(nodes[0], basel)
        basel.connect()
        await_log(bern.broker, "federation_retained_scan_complete", scans + 1)
        put(bern.broker, {"all/after the stale copies": b"1"})
        await_state(everywhere, {**current, "all/after the stale copies": b"1"})
        if order == "stale first":
            assert "federation_stale_copy_refused peer=cloud topic=" in basel.broker.log_text()


def test_the_oldest_tombstones_are_evicted(tmp_path):
    authority = Authority(tmp_path, "sites")
    with Broker(accepting(authority, GRANT % "basel")) as cloud, Site(authority, "basel", cloud, BOTH) as site:
        site.connect()
        old = {"all/oldest": b"1", "all/newest": b"1"}
        put(cloud, old)
        await_state([site.broker], old)
        ok(cloud, "data", "backup", str(tmp_path / "backup"))
        put(cloud, {"all/oldest": b""})
        await_state([site.broker], {"all/newest": b"1"})
        put(site.broker, {f"all/{i}": b"" for i in range(10_600)})
        put(cloud, {"all/newest": b""})
        await_state([site.broker], {})
        await_log(site.broker, "federation_tombstones_evicted")
        site.cut()
        cloud.stop()
        shutil.rmtree(cloud.data_dir)
        assert run("restore", tmp_path / "backup", "--data", cloud.data_dir).returncode == 0
        cloud.start()
        site.gate.target = cloud.port("ssl:sites")
        site.connect()
        await_state([cloud, site.broker], {"all/oldest": b"1"})
