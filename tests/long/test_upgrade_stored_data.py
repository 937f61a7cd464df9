"""This build opens what the last release stored, and that release opens only what this build stores at its level."""
import struct
import subprocess

import pytest
from integration.auth.test_session_owner import check_owners_of_older_rows, client_contexts
from support.faults.crash import shim
from support.nodes import release_data
from support.nodes.action_queues import Deliveries, action_settings, await_replication, send
from support.nodes.api import Api
from support.nodes.broker import SECURE, Broker
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok, refused
from support.nodes.federation_peers import Site, accepting, client, send_all, until
from support.nodes.plant_and_cloud import federation_of
from support.nodes.releases import (KEEP_ROLLBACK, LAST_FORMAT, THIS_FORMAT, check_store_is_refused_unchanged, forget_the_boot,
                                    previous_program, raise_level, store_format, use_last_release, use_this_build)
from support.servers.authority import Authority
from support.servers.gate import Gate
from support.servers.targets import HttpServer
from support.waiting import eventually

TWO_HOURS = 7200
LINK_TOPICS = 'up = [{ topic = "plant/bern/data" }], down = [{ topic = "plant/bern/cmd" }]'


def shift_clock(b, seconds):
    """From the next start on. The delayed message and the will of release_data are due after an hour."""
    (b.folder / "clock").write_bytes(struct.pack("=q", seconds * 10**9))
    b.env.update(LD_PRELOAD=str(shim("clock_step")), CLOCK_STEP_FILE=str(b.folder / "clock"))


def fill_and_kill(b):
    release_data.write_first_part(b)
    b.restart()
    release_data.write_second_part(b)
    ok(b, "data", "backup", str(b.folder / "backup"))
    ok(b, "data", "export", str(b.folder / "export.jsonl"))
    b.kill9()
    forget_the_boot(b.data_dir)


def test_a_release_refuses_a_newer_store_backup_and_export(tmp_path):
    with Broker() as b:
        ok(b, "data", "backup", str(tmp_path / "backup"))
        ok(b, "data", "export", str(tmp_path / "export.jsonl"))
        b.kill9()
        check_store_is_refused_unchanged(b, previous_program())
    old = Broker()
    old.program = previous_program()
    restore = subprocess.run([old.program, "restore", tmp_path / "backup", "--data", old.data_dir], capture_output=True, text=True,
                             timeout=60)
    assert restore.returncode == 1 and "backup_newer_format" in restore.stdout + restore.stderr
    with old:
        refused(old, "data", "import", str(tmp_path / "export.jsonl"))
        assert "a newer release wrote it" in old.log_text()


def test_a_single_node_at_the_level_of_a_release_can_be_rolled_back():
    with HttpServer() as target, Gate(target.port) as gate:
        gate.close()
        with Broker(release_data.configuration(f"http://127.0.0.1:{gate.port}") + "\n" + KEEP_ROLLBACK) as b:
            fill_and_kill(b)
            shift_clock(b, TWO_HOURS)
            b.program = previous_program()
            gate.open()
            b.start()
            release_data.check_what_only_a_store_has(b, target)
            release_data.check_what_every_copy_has(b)


def switch_all(cluster, program):
    for node in cluster.nodes:
        node.kill9()
        node.program = program
    cluster.start(*cluster.nodes)


def numbered_messages(topic, numbers):
    return [(topic, b"%d" % n) for n in numbers]


def queue_everywhere(nodes, site, numbers):
    """Records for an action, data for the cloud and commands for the site. None of them can be delivered."""
    await_replication(*nodes)
    send(nodes[0], numbers)
    for broker, topic in ((site.broker, "plant/bern/data"), (nodes[1], "plant/bern/cmd")):
        with client(broker, "writer") as c:
            assert max(send_all(c, numbered_messages(topic, numbers))) < 0x80


def check_link_delivers(sender, receiver, topic, numbers):
    with client(sender, "writer") as c:
        send_all(c, [(topic, b"last")])
    with client(receiver, "reader", durable=True) as reader:
        assert [(m.topic, m.payload) for m in until(reader, b"last")] == numbered_messages(topic, numbers)


@pytest.mark.parametrize("rolls_back", (False, True), ids=("upgrade", "rollback"))
def test_replicated_action_queues_and_federation_queues_of_a_release_survive(rolls_back, tmp_path):
    authority, old = Authority(tmp_path, "sites"), previous_program()
    level = KEEP_ROLLBACK if rolls_back else ""
    with HttpServer() as server, Gate(server.port) as gate:
        gate.close()
        cluster = Cluster(3, action_settings(gate.port) + accepting(authority), timeout_scale=1)
        for node in cluster.nodes:
            node.program = old
        with cluster as nodes:
            site = Site(authority, "bern", nodes[0], LINK_TOPICS, level)
            site.broker.program = old
            with site:
                client(nodes[0], "reader", "plant/bern/data", durable=True).disconnect()
                client(site.broker, "reader", "plant/bern/cmd", durable=True).disconnect()
                site.connect()
                eventually(lambda: all(federation_of(node)["sites"] for node in nodes))    # a node queues only for sites that it knows
                site.cut()
                queue_everywhere(nodes, site, range(20))
                for broker in (*nodes, site.broker):    # an orderly stop moves the queues from the log to the state
                    broker.stop()
                    cluster.start(broker)
                queue_everywhere(nodes, site, range(20, 40))

                site.broker.kill9()
                site.broker.program = None
                site.broker.start()
                switch_all(cluster, None)
                if not rolls_back:
                    raise_level(nodes)
                queue_everywhere(nodes, site, range(40, 60))
                brokers = (*nodes, site.broker)
                eventually(lambda: {store_format(b) for b in brokers} == {LAST_FORMAT if rolls_back else THIS_FORMAT})

                for broker in brokers:
                    broker.kill9()
                    if not rolls_back:
                        check_store_is_refused_unchanged(broker, old)
                site.broker.program = old if rolls_back else None
                site.broker.start()
                switch_all(cluster, site.broker.program)

                gate.open()
                Deliveries(server).await_all(range(60))
                site.gate.target = nodes[2].port("ssl:sites")
                site.connect()
                check_link_delivers(site.broker, nodes[0], "plant/bern/data", range(60))
                check_link_delivers(nodes[0], site.broker, "plant/bern/cmd", range(60))


def test_a_queue_of_the_last_release_keeps_its_jobs_unless_a_retention_was_asked_for():
    def create(name, **fields):
        assert Api(b).login().post("/queues", {"name": name, "topic_filter": "jobs", "is_lastvalue": False, **fields}).status == 200

    with use_last_release(Broker(SECURE + "durable.shards = 1")) as b:
        create("default")
        create("short", data_retention_period="2d")
        b.stop()
        use_this_build(b).start()
        create("week", data_retention_period="7d")
        b.restart()
        with client(b, "") as c:
            assert c.publish("jobs", b"job", 1).code == 0
        b.advance_clock(5)
        b.advance_clock(8 * 86400)
        api = Api(b).login()
        b.hurry_until(lambda: {"queue_dropping/short", "queue_dropping/week"} <= {a["name"] for a in api.get("/alarms").json["data"]})
        with client(b, "", "$queue/default") as worker:
            assert worker.message().payload == b"job"


@pytest.mark.parametrize("more", ["", ", mqtt.session_owner = any"], ids=["plain", "unrecorded"])
def test_sessions_of_level_16_keep_their_owners(tmp_path, more):
    check_owners_of_older_rows(client_contexts(tmp_path), f"cluster.link.feature_level = 16{more}\n", previous_program())
