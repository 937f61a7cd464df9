"""A link's or a site's full queue concerns only its own receiver, and the operator hears of it in time."""
import json
import os
import random

import pytest

from support.faults.volume import small_volume
from support.mqtt.mqtt_raw import PUBACK, publish
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.cluster import Cluster, Node
from support.nodes.data_path import action
from support.nodes.federation_peers import Site, accepting, await_backlog, await_log, client, gap_counts, retained, send_all
from support.nodes.login import metrics
from support.nodes.plant_and_cloud import federation_of
from support.nodes.ports import free_port
from support.servers.authority import Authority
from support.waiting import eventually

pytestmark = pytest.mark.xdist_group("federation-full-queues")

QUOTA_EXCEEDED = 0x97
SMALL = "log.console.level = info\nnode.workers = 1\ndurable.shards = 2\n"
UP = 'up = [{ topic = "plant/%s/#" }]\n'
READINGS = [b"%01000d" % i for i in range(30)]


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("sites"), "sites")


@pytest.fixture(scope="module")
def cloud(authority):
    with Broker(accepting(authority) + SMALL) as broker:
        yield broker


def alarms(api):
    return {row["name"]: row for row in api.get("/alarms", activated="true").json["data"]}


def receive(reader, count):
    """The payloads and the gaps that account for so many messages."""
    got = []
    while len(payloads := [m.payload for m in got if not m.topic.endswith("/gap")]) + sum(gap_counts(got).values()) < count:
        got.append(reader.message())
    return payloads, gap_counts(got)


@pytest.mark.parametrize("version", [4, 5])
def test_the_plant_goes_on_and_the_cloud_gets_a_gap(authority, cloud, version):
    name = f"plant{version}"
    with Site(authority, name, cloud, UP % name + "queues.normal.max_bytes = 10KB") as site:
        api, reader = Api(site.broker).login(), client(cloud, "", f"plant/{name}/t")
        reader.subscribe(f"$SYS/sites/{name}/gap", 1)
        site.connect()
        site.cut()
        eventually(lambda: retained(site.broker, "$SYS/links/cloud/status"))    # the empty queue has been sampled by then
        panel, plc = client(site.broker, "panel", f"plant/{name}/t"), client(site.broker, "plc", version=version)
        plc.publish(f"plant/{name}/state", b"old", 1, retain=True)
        send_all(plc, ((f"plant/{name}/t", payload) for payload in READINGS[:6]))
        filling = eventually(lambda: alarms(api).get("federation_queue_filling/cloud"))
        assert filling["details"]["seconds_left"] >= 0 and "% full and will be full in about" in filling["message"]

        send_all(plc, ((f"plant/{name}/t", payload) for payload in READINGS[6:10]))
        await_backlog(site.broker, 11)
        eventually(lambda: "federation_queue_full/cloud" in alarms(api))
        assert max(send_all(plc, ((f"plant/{name}/t", payload) for payload in READINGS[10:]))) < 0x80
        assert [panel.message().payload for _ in READINGS] == READINGS
        plc.publish(f"plant/{name}/state", b"new", 1, retain=True)
        assert client(site.broker, "").publish(f"plant/{name}/unread", b"x", 1).code == QUOTA_EXCEEDED
        eventually(lambda: "federation_dropping/cloud" in alarms(api))

        site.connect()
        kept, gaps = receive(reader, len(READINGS) + 1)
        assert kept == READINGS[:10] and gaps == {"queue_full": 21}
        assert metrics(site.broker)["delivery.dropped.queue_full"] == 21 and federation_of(site.broker)["links"][0]["up"]["rejected"] == 1
        eventually(lambda: retained(cloud, f"plant/{name}/state") == {f"plant/{name}/state": b"new"})
        eventually(lambda: not any(alarm.startswith("federation_queue") for alarm in alarms(api)))
        at_cloud = Api(cloud).login()
        eventually(lambda: f"federation_dropping/{name}" in alarms(at_cloud))


def test_reject_new_refuses_but_qos_0_and_a_waiting_client_go_on(authority, cloud):
    with Site(authority, "strict", cloud, UP % "strict" + "queues.normal { max_bytes = 1KB, overflow = reject_new }") as site:
        reader, panel = client(cloud, "", "plant/strict/t"), client(site.broker, "panel", "plant/strict/t")
        new, old = client(site.broker, "new"), client(site.broker, "old", version=4)
        assert new.publish("plant/strict/t", bytes(2000), 1).code == 0
        await_backlog(site.broker, 1)
        assert new.publish("plant/strict/t", b"refused", 1).code == QUOTA_EXCEEDED
        old.send_bytes(publish("plant/strict/t", b"waits", 1, 1, 4), publish("plant/strict/t", b"unacknowledged", 0, None, 4))
        assert [panel.message().payload for _ in range(2)] == [bytes(2000), b"unacknowledged"] and old.drain() == []
        site.connect()
        old.expect(PUBACK)
        assert panel.message().payload == b"waits" and [reader.message().payload for _ in range(2)] == [bytes(2000), b"waits"]


def test_drop_oldest_is_counted_and_alarmed_during_the_outage(authority, cloud):
    with Site(authority, "ring", cloud, UP % "ring" + "queues.normal { max_bytes = 10KB, overflow = drop_oldest }") as site:
        api = Api(site.broker).login()
        send_all(client(site.broker, "plc"), (("plant/ring/t", payload) for payload in READINGS))
        eventually(lambda: "federation_dropping/cloud" in alarms(api))
        eventually(lambda: metrics(site.broker)["delivery.dropped.queue_full"] + federation_of(site.broker)["links"][0]["up"]["backlog_messages"] == 30)


def test_at_the_disk_reserve_local_subscribers_are_served(authority, cloud):
    conf = "durable.disk_reserve = 1000000GB\n" + action("http", "plant", f'url = "http://127.0.0.1:{free_port()}"', "")
    with Site(authority, "low", cloud, UP % "low", conf) as site:
        api, panel = Api(site.broker).login(), client(site.broker, "panel", "plant/low/t")
        eventually(lambda: "disk_reserve" in alarms(api))
        site.broker.advance_clock(1)    # the queues look at the disk once a second
        for version in (4, 5):
            with client(site.broker, "plc", version=version) as plc:
                for qos, retain in ((0, False), (0, True), (1, False), (2, False)):
                    plc.publish("plant/low/t", b"%d" % qos, qos, retain=retain)
                    assert panel.message().payload == b"%d" % qos
        assert client(site.broker, "").publish("plant/low/unread", b"x", 1).code == QUOTA_EXCEEDED
        assert api.get("/actions/http:plant/metrics").json["metrics"]["dropped.queue_full"] == 8
        reader = client(cloud, "", "$SYS/sites/low/gap")
        site.connect()
        assert receive(reader, 8) == ([], {"queue_full": 8})


FULL_DISK = "durable.disk_reserve = 1000000GB"


def test_a_cloud_at_its_disk_reserve_leaves_messages_at_the_site_instead_of_dropping_records(authority):
    conf = accepting(authority) + SMALL + FULL_DISK + "\n" + action("http", "plant", f'url = "http://127.0.0.1:{free_port()}"', "")
    with Broker(conf) as full, Site(authority, "patient", full, UP % "patient") as site:
        api, watcher = Api(full).login(), client(full, "watcher", "plant/patient/t")

        def records():
            return api.get("/actions/http:plant/metrics").json["metrics"]

        eventually(lambda: "disk_reserve" in alarms(api))
        plc = client(site.broker, "plc")
        for qos in (0, 1, 2):
            plc.publish("plant/patient/t", b"%d" % qos, qos)
        site.connect()
        eventually(lambda: "federation_backlog_held" in full.log_text() or records()["dropped.queue_full"])
        full.change(FULL_DISK, "durable.disk_reserve = 1MB")
        assert [watcher.message().payload for _ in range(3)] == [b"0", b"1", b"2"]
        assert records()["dropped.queue_full"] == 0
        eventually(lambda: records()["queuing"] == 3)


def test_a_site_leaves_a_node_that_is_at_its_disk_reserve(authority):
    def make(i, text):
        return Node(text + accepting(authority) + "node.workers = 1\n" + (FULL_DISK if i == 0 else ""))

    with Cluster(3, make=make) as nodes, Site(authority, "moving", nodes[0], UP % "moving" + "heartbeat = 1s") as site:
        historian = client(nodes[1], "historian", "plant/moving/t", durable=True)
        eventually(lambda: "disk_reserve_reached" in nodes[0].log_text())
        client(site.broker, "plc").publish("plant/moving/t", b"kept", 1)
        site.connect()
        await_log(site.broker, "refused: the node is below its disk reserve")
        site.gate.target = nodes[1].port("ssl:sites")
        assert historian.message().payload == b"kept"


def test_a_backlog_takes_the_free_disk_and_leaves_room_for_sessions(authority, cloud):
    """The two databases reserve and release 16 MiB at a time in the background, so the free space stays 64 MiB from both limits."""
    conf = SMALL + "durable.disk_reserve = 256MB\n"    # its headroom is 128 MiB, of which a backlog may use 16 MiB
    with small_volume(576) as volume, Site(authority, "disk", cloud, UP % "disk", make=lambda link: Broker(conf + link, disk=volume)) as site:
        api, plc, noise = Api(site.broker).login(), client(site.broker, "plc"), random.Random(1)

        def limit():
            return federation_of(site.broker)["links"][0]["up"]["priorities"]["normal"]["max_bytes"]

        eventually(lambda: 96 << 20 < limit() <= 192 << 20)
        assert max(send_all(plc, (("plant/disk/t", noise.randbytes(100000)) for _ in range(180)))) < 0x80
        await_backlog(site.broker, 180)
        with open(volume / "neighbour", "wb") as filler:
            space = os.statvfs(volume)
            os.posix_fallocate(filler.fileno(), 0, space.f_bavail * space.f_frsize - (320 << 20))
        assert "no more room on the disk" in eventually(lambda: alarms(api).get("federation_queue_full/cloud"))["message"]
        assert plc.publish("plant/disk/t", b"refused", 1).code == QUOTA_EXCEEDED
        panel = client(site.broker, "panel", "plant/disk/t", durable=True)
        assert plc.publish("plant/disk/t", b"stored", 1, retain=True).code == 0 and panel.message().payload == b"stored"
        assert "disk_reserve" not in alarms(api)


def test_a_site_that_is_away_does_not_stop_a_topic_on_three_nodes(authority):
    accept = 'federation.accept { down = ["all/#"], sites = [here, gone], queues.normal.max_bytes = 10KB }\nnode.workers = 1'
    with Cluster(3, make=lambda _, text: Node(text + accepting(authority, accept))) as nodes, \
            Site(authority, "here", nodes[0], 'down = [{ topic = "all/both" }]') as here, \
            Site(authority, "gone", nodes[1], 'down = [{ topic = "all/#" }]') as gone:
        apis = [Api(node).login() for node in nodes]
        here.connect()
        gone.connect()
        eventually(lambda: all(len(federation_of(node)["sites"]) == 2 for node in nodes))
        gone.cut()
        machine, mes = client(here.broker, "machine", "all/both"), client(nodes[2], "mes")
        mes.publish("all/alone", bytes(20000), 1)
        eventually(lambda: all(client(node, "").publish("all/alone", b"x", 1).code == QUOTA_EXCEEDED for node in nodes))
        for node, version in ((nodes[0], 5), (nodes[2], 4)):
            assert not client(node, "", version=version).publish("all/both", b"%d" % version, 1).code
            assert machine.message().payload == b"%d" % version
        panel = client(nodes[0], "panel", "all/alone")
        eventually(lambda: mes.publish("all/alone", b"for the panel", 1).code == 0)
        assert panel.message().payload == b"for the panel"
        eventually(lambda: {"federation_queue_full/gone", "federation_dropping/gone"} <= set(alarms(apis[1])))
        assert "federation_dropping/here" not in alarms(apis[1])

        def states(node):
            return {topic: json.loads(payload)["state"] for topic, payload in retained(node, "$SYS/sites/+/status").items()}

        nodes[2].restart()
        eventually(lambda: all(states(node) == {"$SYS/sites/here/status": "connected", "$SYS/sites/gone/status": "disconnected"} for node in nodes))
        reader = client(gone.broker, "", "$SYS/links/cloud/gap")
        gone.connect()
        assert receive(reader, 3) == ([], {"queue_full": 3})
