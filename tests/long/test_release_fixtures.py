"""The stored data of every release opens whole (releases/make_fixtures.py), and an old cluster migrates behind closed listeners."""
import http.client
import socket

import pytest
from support.mqtt.durable_steps import numbered, send
from support.mqtt.mqtt_raw import Client
from support.nodes import release_data
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.ctl import ctl, ok, run
from support.nodes.federation_peers import accepting, client, until
from support.nodes.ports import free_port
from support.nodes.releases import (FIXTURES, LAST_FORMAT, LAST_LEVEL, LAST_RELEASE, THIS_FORMAT, digests, forget_the_boot, previous_program,
                                    refusal, store_format, unpack, use_last_release, use_this_build)
from support.servers.authority import Authority
from support.servers.targets import HttpServer
from support.waiting import eventually

RELEASES = sorted(file.name.removesuffix(".tar.xz") for file in FIXTURES.glob("*.tar.xz"))


@pytest.fixture(name="target")
def http_target():
    with HttpServer() as target:
        yield target


def check_store(b, target):
    release_data.check_what_only_a_store_has(b, target)
    release_data.check_what_every_copy_has(b)


def old_cluster(release, how, target):
    cluster = release_data.cluster(target.url)
    for number, node in enumerate(cluster.nodes):
        unpack(release, f"cluster-{how}/{number}", node.data_dir)
    cluster.first = []    # the test starts them
    return cluster


def test_each_release_has_a_small_fixture():
    assert [f"0.{minor}.0" for minor in range(1, int(LAST_RELEASE.split(".")[1]) + 1)] == RELEASES
    assert sum(file.stat().st_size for file in FIXTURES.glob("*.tar.xz")) < 10_000_000


@pytest.mark.parametrize("how", ["killed", "stopped"])
@pytest.mark.parametrize("release", RELEASES)
def test_the_store_of_a_single_broker_opens(release, how, target):
    b = release_data.single(target.url)
    unpack(release, how, b.data_dir)
    with b:
        assert store_format(b) == THIS_FORMAT
        check_store(b, target)


@pytest.mark.parametrize("release", RELEASES)
def test_a_backup_is_restored(release, target, tmp_path):
    b = release_data.single(target.url)
    unpack(release, "backup", tmp_path)
    assert run("restore", tmp_path, "--data", b.data_dir).stdout == "ok\n"
    forget_the_boot(b.data_dir)
    with b:
        check_store(b, target)


@pytest.mark.parametrize("release", RELEASES)
def test_an_export_is_imported(release, target, tmp_path):
    unpack(release, "export", tmp_path)
    with release_data.single(target.url) as b:
        ok(b, "data", "import", str(tmp_path / "export.jsonl"))
        release_data.check_what_every_copy_has(b)


@pytest.mark.parametrize("release", RELEASES[RELEASES.index("0.8.0"):])
def test_an_export_has_the_pending_will_of_a_session_with_an_owner(release, target, tmp_path):
    unpack(release, "export", tmp_path)
    with release_data.single(target.url) as b:
        assert "pending wills: 1" in ok(b, "data", "import", str(tmp_path / "export.jsonl"))
        eventually(lambda: Api(b).login().post(release_data.USERS, {"user_id": "other", "password": "secret-456"}).status == 201)
        with Client(b.port()) as c:
            assert c.connect("device", clean=False, username="other", password="secret-456").code == 0x87
        b.advance_clock(3600)
        with release_data.session(b, "watcher", present=True) as c:
            assert sorted(c.message().payload for _ in range(2)) == [b"delayed", b"will"]


@pytest.mark.parametrize("release", [release for release in RELEASES if release != "0.1.0"])
def test_a_gateway_delivers_its_backlog(release, tmp_path):
    authority = Authority(tmp_path, "sites")
    with Broker(accepting(authority)) as cloud, client(cloud, "reader", "plant/bern/data") as reader:
        gateway = release_data.gateway(authority, cloud.port("ssl:sites"))
        unpack(release, "gateway", gateway.data_dir)
        with gateway:
            send(gateway, "plant/bern/data", [b"last"])
            assert [m.payload for m in until(reader, b"last")] == numbered(40)


@pytest.mark.parametrize("how", ["killed", "stopped"])
@pytest.mark.parametrize("release", RELEASES)
def test_a_cluster_rises_to_the_level_of_the_last_release(release, how, target):
    cluster = old_cluster(release, how, target)
    with cluster as nodes:
        cluster.start(*nodes)
        assert [store_format(node) for node in nodes] == [LAST_FORMAT] * 3
        check_store(nodes[0], target)


def start_without_third(cluster):
    """Returns the starts of the first two nodes, which wait for the third."""
    starts = [cluster.threads.submit(node.start) for node in cluster.nodes[:2]]
    for node in cluster.nodes[:2]:
        eventually(lambda node=node: "node n3@127.0.0.1 is not connected" in node.log_text())
    return starts


def probe(port, path):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    connection.request("GET", path)
    answer = connection.getresponse()
    return answer.status, answer.read().decode()


def test_a_migration_waits_for_a_missing_node_until_it_is_removed(target):
    cluster, mqtt_port, probe_port = old_cluster("0.7.0", "stopped", target), free_port(), free_port()
    first = cluster.nodes[0]
    first.write_conf(first.conf_file.read_text() + f'listeners.tcp.default.bind = "127.0.0.1:{mqtt_port}"\ndashboard.listeners.probes.bind = "127.0.0.1:{probe_port}"\n')
    with cluster:
        starts = start_without_third(cluster)
        assert probe(probe_port, "/livez")[0] == 200
        status, text = probe(probe_port, "/readyz")
        assert status == 503 and "n3@127.0.0.1" in text
        assert "n3@127.0.0.1" in ctl(first, "status").stdout
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("127.0.0.1", mqtt_port), 60)
        assert store_format(first) == LAST_FORMAT - 1 and target.requests == []

        ok(first, "cluster", "force-leave", "n3@127.0.0.1")
        for start in starts:
            start.result()
        eventually(lambda: probe(probe_port, "/readyz")[0] == 200)
        check_store(first, target)


def test_a_migration_outlasts_a_stop_and_a_kill(target):
    cluster = old_cluster("0.1.0", "killed", target)
    with cluster as nodes:
        starts = start_without_third(cluster)
        for node, start in zip(nodes, starts, strict=False):
            node.process.terminate()
            assert "ended with status 0 while starting" in str(start.exception())
        starts = [cluster.threads.submit(node.start) for node in nodes]
        eventually(lambda: any("store_format_raised" in node.log_text() for node in nodes), pause=0.001)
        for node in nodes:
            node.process.kill()
        for node, start in zip(nodes, starts, strict=True):
            start.exception()    # it may have been quicker than the kill
            node.kill9()
        cluster.start(*nodes)
        check_store(nodes[0], target)


def left_at_the_older_level(target, tmp_path):
    """As the chart leaves a cluster that it has upgraded from 0.7.0 with featureLevel: 0."""
    cluster = old_cluster("0.7.0", "stopped", target)
    (tmp_path / "feature-level").write_text("0")
    for node in cluster.nodes:
        use_last_release(node).env["MAINSPRING_RAISE_LEVEL_FILE"] = str(tmp_path / "feature-level")
    return cluster


def check_output(node):
    return run("check", "-c", node.conf_file, "--data", node.data_dir).stdout


def test_a_rolling_upgrade_raises_a_cluster_that_the_last_release_has_left_at_an_older_level(target, tmp_path):
    def write(*through):
        for node in through:
            sent.append(b"%d" % len(sent))
            release_data.publish_all(node, "during", sent[-1:], 2)

    cluster, sent = left_at_the_older_level(target, tmp_path), []
    with cluster as nodes:
        cluster.start(*nodes)
        with release_data.session(nodes[0], "sleeper") as c:
            c.subscribe("during", 2)
            c.disconnect()
        assert [store_format(node) for node in nodes] == [LAST_FORMAT - 1] * 3
        assert f"the cluster is below level {LAST_LEVEL}" in check_output(nodes[2])
        for node, use in (*((node, use_this_build) for node in reversed(nodes)), (nodes[0], use_last_release)):
            node.stop()
            write(*(other for other in nodes if other is not node))
            cluster.start(use(node))
            write(*nodes)
            eventually(lambda: [store_format(node) for node in nodes] == [LAST_FORMAT] * 3)
            ok(node, "cluster", "can-stop", "--wait")
        assert [m.payload for m in release_data.backlog(nodes[1], "sleeper", "during", 2)] == sent
        check_store(nodes[1], target)


def test_the_old_nodes_serve_while_the_first_upgraded_node_waits_for_a_missing_one(target, tmp_path):
    cluster = left_at_the_older_level(target, tmp_path)
    with cluster as (new, old, missing):
        cluster.start(new, old, missing)
        missing.stop()
        new.stop()
        start = cluster.threads.submit(use_this_build(new).start)
        eventually(lambda: "node n3@127.0.0.1 is not connected" in ctl(new, "status").stdout)
        check_store(old, target)    # the waiting node completes its majority
        assert store_format(new) == LAST_FORMAT - 1
        cluster.start(missing)
        start.result()
        eventually(lambda: [store_format(node) for node in cluster.nodes] == [LAST_FORMAT] * 3)
        assert release_data.backlog(new, "reader", "plant/a") == []


def test_a_cluster_of_one_node_at_the_older_level_starts(target, tmp_path):
    cluster = left_at_the_older_level(target, tmp_path)
    with cluster as (last, *others):
        cluster.start(*cluster.nodes)
        for node in others:
            ok(node, "cluster", "leave", "--wait")
            node.stop()
        last.stop()
        assert store_format(last) == LAST_FORMAT - 1
        use_this_build(last).start()
        assert store_format(last) == LAST_FORMAT
        check_store(last, target)


def test_a_single_broker_that_is_held_at_the_older_level_starts_without_the_setting(target):
    held, b = f"\ncluster.link.feature_level = {LAST_LEVEL - 1}\n", release_data.single(target.url)
    unpack("0.7.0", "stopped", b.data_dir)
    b.write_conf(b.conf_file.read_text() + held)
    b.program = previous_program()
    with b:
        b.stop()
        b.program, before = None, digests(b.data_dir / "store")
        assert "remove the setting" in check_output(b) and "remove the setting" in refusal(b)
        assert digests(b.data_dir / "store") == before
        b.write_conf(b.conf_file.read_text().replace(held, "\n"))
        b.start()
        check_store(b, target)


def test_nodes_that_are_held_below_the_oldest_level_are_refused_until_they_drop_the_setting(target):
    cluster = old_cluster("0.7.0", "stopped", target)
    with cluster as nodes:
        cluster.start(*(use_last_release(node, LAST_LEVEL - 1) for node in nodes))
        nodes[0].stop()
        start = cluster.threads.submit(use_this_build(nodes[0]).start)
        eventually(lambda: "too old for the other: upgrade it, or remove its cluster.link.feature_level" in nodes[0].log_text())
        nodes[0].process.terminate()
        assert start.exception() and store_format(nodes[0]) == LAST_FORMAT - 1
        for node in nodes:    # the steps of the upgrade guide
            if node.running:
                node.stop()
            cluster.start(use_last_release(node))
        eventually(lambda: [store_format(node) for node in nodes] == [LAST_FORMAT] * 3)
        nodes[0].stop()
        cluster.start(use_this_build(nodes[0]))
        check_store(nodes[0], target)
