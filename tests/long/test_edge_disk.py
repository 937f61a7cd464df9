"""An edge broker starts on a full disk, and goes on serving its local clients when the disk fails."""
import errno
import os
import signal
from contextlib import suppress

import pytest
from support.faults.crash import ShimBroker
from support.faults.volume import small_volume
from support.mqtt.durable_steps import all_messages, come, numbered, payloads, subscribed
from support.mqtt.mqtt_raw import PUBACK, PUBCOMP, PUBLISH, PUBREL, Closed, ack, publish
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.ctl import ok
from support.nodes.federation_peers import Site, accepting, await_log, client, send_all, until
from support.nodes.plant_and_cloud import federation_of
from support.servers.authority import Authority
from support.waiting import eventually

SMALL = "log.console.level = info\nnode.workers = 1\ndurable.shards = 1\n"
GATEWAY = "durable.small_footprint = true\n"
UP = 'up = [{ topic = "plant/%s/#" }]\n'
QUOTA_EXCEEDED = 0x97


@pytest.fixture(name="authority", scope="module")
def site_authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("sites"), "sites")


@pytest.fixture(name="cloud", scope="module")
def accepting_broker(authority):
    with Broker(accepting(authority) + "node.workers = 1\ndurable.shards = 1") as broker:
        yield broker


def fill(volume):
    with open(volume / "neighbour", "ab", buffering=0) as neighbour:
        with pytest.raises(OSError, match="No space left"):
            while True:
                neighbour.write(bytes(1 << 20))
    assert os.statvfs(volume).f_bavail == 0


def await_alarm(broker, name):
    eventually(lambda: name in ok(broker, "alarms", "list"))


def check_local_traffic(edge):
    for version in (4, 5):
        with client(edge, "", "local/t", version=version) as panel, client(edge, "", version=version) as plc:
            assert not plc.publish("local/t", b"local", 1).code and panel.message().payload == b"local"


@pytest.mark.parametrize("name, profile", [("gateway", GATEWAY), ("server", "")])
def test_it_starts_on_a_full_disk_and_drains(authority, cloud, name, profile):
    with small_volume(256) as volume, Site(authority, name, cloud, UP % name,
                                           make=lambda link: Broker(SMALL + profile + link, disk=volume)) as site:
        edge, sent = site.broker, [b"%d " % i + os.urandom(10000) for i in range(500)]
        with client(edge, "") as plc:
            assert max(send_all(plc, ((f"plant/{name}/t", payload) for payload in sent))) < 0x80
        edge.kill9()    # first, because a running broker frees its old log files in the background
        fill(volume)
        edge.start()
        await_alarm(edge, "disk_reserve")
        check_local_traffic(edge)
        edge.advance_clock(61)    # the link returns only after a checkpoint
        edge.barrier()
        with client(cloud, "", f"plant/{name}/#") as reader:
            site.connect()
            assert [reader.message().payload for _ in sent] == sent
        assert "spare_space_used" in edge.log_text() and "nothing more is stored" not in edge.log_text()
        (volume / "neighbour").unlink()
        edge.advance_clock(61)
        eventually(lambda: (edge.data_dir / "spare").stat().st_size == 16 << 20)


def publish_until_unacknowledged(plc, topic, size=0):
    acknowledged = []
    for payload in (b"%d " % i + bytes(size) for i in range(1000)):
        try:
            if (plc.publish(topic, payload, 1).code or 0) >= 0x80:
                return acknowledged
        except Closed:
            return acknowledged
        acknowledged.append(payload)
    raise AssertionError("everything was acknowledged")


def check_no_success_is_reported(edge, plc):
    edge.barrier()
    if plc.version == 5:
        assert plc.expect(PUBACK).code >= 0x80
    elif "publish_refused" in edge.log_text():    # a background write failed first, so the message waits for room
        assert plc.drain() == []
    else:
        assert plc.expect_close() == []


@pytest.mark.parametrize("call, version", [("write", 5), ("sync", 4)])
def test_after_an_io_error_it_serves_local_clients_and_loses_nothing_acknowledged(authority, cloud, call, version):
    name = f"eio-{call}"
    with Site(authority, name, cloud, UP % name,
              make=lambda link: ShimBroker(SMALL + link, fail=f"{call},/log/,1,{errno.EIO},0")) as site:
        edge, reader, pid = site.broker, client(cloud, "", f"plant/{name}/#"), site.broker.process.pid
        panel = client(edge, "", "local/stays", keepalive=0)
        site.connect()
        sensor, acknowledged = client(edge, "sensor", version=version), numbered(30)
        assert max(send_all(sensor, ((f"plant/{name}/t", payload) for payload in acknowledged[:15]))) < 0x80
        site.gate.freeze()    # the cloud cannot confirm the rest before the disk fails
        assert max(send_all(sensor, ((f"plant/{name}/t", payload) for payload in acknowledged[15:]))) < 0x80
        edge.begin_to_fail()
        sensor.send_bytes(publish(f"plant/{name}/t", b"in doubt", 1, sensor.next_id(), version))
        await_alarm(edge, "disk_failed")
        check_no_success_is_reported(edge, sensor)
        eventually(lambda: federation_of(edge)["links"][0]["state"] == "disconnected")
        site.gate.thaw()

        check_local_traffic(edge)
        with come(edge, "persistent") as persistent, client(edge, "") as plc:
            assert persistent.subscribe("local/stays", 1).codes == [1]
            plc.publish("local/stays", b"still", 0)
            assert panel.message().payload == persistent.message().payload == b"still"
            assert plc.publish(f"plant/{name}/t", b"refused", 1).code == QUOTA_EXCEEDED
        assert Api(edge).login().post("/banned", {"as": "clientid", "who": "intruder"}).status >= 500

        edge.advance_clock(61)
        assert "restarting" not in edge.log_text()
        edge.failing_now.unlink()
        edge.hurry_until(lambda: "restarting" in edge.log_text(), step=20)
        await_log(edge, " is started", 2)
        assert edge.process.pid == pid and "disk_failed" not in ok(edge, "alarms", "list")
        assert (client(edge, "").publish(f"plant/{name}/t", b"end", 1).code or 0) < 0x80
        got = payloads(until(reader, b"end"))
        assert got in (acknowledged, [*acknowledged, b"in doubt"])


def test_after_a_failed_checkpoint_it_serves_local_clients_and_stops_cleanly():
    with ShimBroker(SMALL + GATEWAY, fail=f"write,/state/,1,{errno.EIO},0") as edge:
        subscribed(edge, "reader", "plant/#", 1)
        edge.begin_to_fail()
        acknowledged = publish_until_unacknowledged(client(edge, "plc"), "plant/t", 100000)
        await_alarm(edge, "disk_failed")
        await_log(edge, "checkpoint_failed")
        check_local_traffic(edge)
        edge.stop()
        edge.fail("")
        edge.start()
        with come(edge, "reader", present=True) as reader:
            assert acknowledged and payloads(all_messages(reader, len(acknowledged)))[:len(acknowledged)] == acknowledged


def test_after_a_write_error_no_qos_2_step_is_answered_that_needs_the_disk():
    with ShimBroker(SMALL + "durable.on_write_error = continue", fail=f"write,/log/,1,{errno.EIO},0") as b:
        subscribed(b, "reader", "stored", 2)
        subscribed(b, "member", "$share/g/stored", 2)
        with come(b, "plc") as plc:
            assert plc.publish("stored", b"once", 2, packet_id=7, finish=False).code == 0
        b.restart()
        b.begin_to_fail()
        publish_until_unacknowledged(client(b, ""), "stored")
        await_alarm(b, "disk_failed")
        for name in ("reader", "member"):    # the next start would not know the packet identifier
            with come(b, name) as c, suppress(Closed):
                b.barrier()
                assert not [p for p in c.drain() if p.type == PUBLISH and p.qos == 2]
        with come(b, "plc") as plc, suppress(Closed):    # the next start has the receipt again
            plc.send_bytes(ack(PUBREL, 7))
            b.barrier()
            assert not [p for p in plc.drain() if p.type == PUBCOMP]

        b.stop()
        b.fail("")
        b.start()
        with come(b, "plc") as plc:
            plc.publish("stored", b"once", 2, packet_id=7, dup=True)
        for name in ("reader", "member"):
            with come(b, name) as c:
                assert payloads(all_messages(c, 1)).count(b"once") == 1


def test_an_alarm_comes_before_the_memory_for_unwritten_changes_is_used_up():
    with ShimBroker(SMALL + GATEWAY, fail=f"write,/log/,1,{errno.EIO},0") as edge:
        edge.begin_to_fail()
        come(edge, "first").disconnect()
        await_alarm(edge, "disk_failed")
        assert "disk_failed_memory" not in ok(edge, "alarms", "list")
        for i in range(150):
            come(edge, f"plc{i}", will={"topic": "gone", "payload": bytes(60000), "qos": 1}).disconnect()
        await_alarm(edge, "disk_failed_memory")
        check_local_traffic(edge)


def test_a_broker_with_a_link_can_be_told_to_stop_at_a_write_error(authority, cloud):
    with Site(authority, "strict", cloud, UP % "strict",
              make=lambda link: ShimBroker(SMALL + link + "durable.on_write_error = stop", fail=f"write,/log/,1,{errno.EIO},0")) as site:
        plc = client(site.broker, "plc")
        site.broker.begin_to_fail()
        with suppress(ConnectionError):
            publish_until_unacknowledged(plc, "plant/strict/t")
        assert site.broker.process.wait(60) == -signal.SIGABRT and not (site.broker.data_dir / "spare").exists()
        site.broker.kill9()
