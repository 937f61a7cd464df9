"""With a gateway's default settings, a session that never returns stops neither the plant nor the uplink."""
import json
import os
import shutil

import pytest

from support.faults.volume import small_volume
from support.mqtt.durable_steps import come, subscribed
from support.nodes.broker import Broker, let_run
from support.nodes.ctl import ok
from support.nodes.edge import LOOPBACK, Edge
from support.nodes.federation_peers import Site, accepting, client
from support.servers.authority import Authority
from support.waiting import eventually

BODY = os.urandom(100_000)


def alarms(b):
    return {row["name"]: row["message"] for row in json.loads(b._ask_locally(b"GET /api/v5/alarms?activated=true")[1])["data"]}


def publish_megabytes(b, plc, topic, count, qos):
    """At 2 MB for each second of the broker's clock. Every megabyte is followed by an order, which must be accepted."""
    for i in range(count):
        for _ in range(10):
            answer = plc.publish(topic, BODY, qos)
            assert not qos or answer.code == 0
        assert plc.publish("plant/gw/order", b"%d" % i, 1).code == 0
        if i % 2 and b.has_test_controls:
            b.advance_clock(1)
        elif i % 2:
            let_run([b], 1)


def test_qos_0_is_shed_first_and_an_alarm_names_the_client():
    with small_volume(128) as volume, Edge(LOOPBACK, disk=volume) as b, client(b, "", keepalive=0) as plc:
        subscribed(b, "laptop", "#", 1)
        publish_megabytes(b, plc, "wave", 90, 0)
        assert "client laptop" in alarms(b)["offline_backlog"] and "disk_dropping" not in alarms(b)
        with come(b, "laptop") as laptop:
            orders = (m.payload for m in iter(laptop.message, None) if m.qos)
            assert [int(next(orders)) for _ in range(90)] == list(range(90))
            b.hurry_until(lambda: "offline_backlog" not in alarms(b))


def test_a_kick_gives_the_space_back_on_an_idle_gateway():
    with small_volume(128) as volume, Edge(LOOPBACK, disk=volume) as b, client(b, "", keepalive=0) as plc:
        subscribed(b, "laptop", "#", 1)
        publish_megabytes(b, plc, "wave", 36, 1)
        for _ in range(3):    # the last checkpoint is over
            b.advance_clock(10)
        assert "offline_backlog" in alarms(b)
        before = shutil.disk_usage(volume).free
        ok(b, "clients", "kick", "laptop")
        eventually(lambda: shutil.disk_usage(volume).free > before + 25e6 and not {"disk_filling", "offline_backlog"} & alarms(b).keys())


@pytest.mark.parametrize("rules, room_mb", [("", 200), ('rule_engine.rules.r.sql = "SELECT * FROM t"', 400)], ids=["plain", "rules"])
def test_a_gateway_warns_by_free_space_and_drops_only_near_the_reserve(rules, room_mb):
    """A larger reserve takes the place of other files, so that the volume needs little memory."""
    def leave_room(megabytes):
        b.write_conf(b.conf_file.read_text() + f"\ndurable.disk_reserve = {(shutil.disk_usage(volume).free >> 20) - megabytes}MB\n")
        ok(b, "conf", "reload")

    with small_volume(8192) as volume, Broker("profile = secure\ndurable.small_footprint = true\n" + rules, disk=volume) as b, \
            client(b, "", keepalive=0) as plc:
        b.advance_clock(2)
        assert "disk_low" not in alarms(b)
        leave_room(700)
        b.hurry_until(lambda: "disk_low" in alarms(b))
        subscribed(b, "laptop", "#", 1)
        publish_megabytes(b, plc, "wave", 40, 1)
        leave_room(room_mb)
        for _ in range(3):
            b.advance_clock(2)
        assert "disk_dropping" not in alarms(b)
        assert json.loads(ok(b, "data", "backlogs", "--json"))["data"][0]["messages"] == 440
        leave_room(20)
        b.hurry_until(lambda: "disk_dropping" in alarms(b))


def test_the_session_yields_before_the_backlog_of_the_uplink(tmp_path):
    authority = Authority(tmp_path, "sites")
    gateway = "log.console.level = info\nnode.workers = 1\ndurable.shards = 1\ndurable.small_footprint = true\n"
    with small_volume(128) as volume, Broker(accepting(authority)) as cloud, \
            Site(authority, "gw", cloud, 'up = [{ topic = "plant/gw/#" }]\n', make=lambda link: Broker(gateway + link, disk=volume)) as site, \
            client(site.broker, "", keepalive=0) as plc:
        subscribed(site.broker, "laptop", "#", 1)
        subscribed(site.broker, "press", "commands", 1)
        assert plc.publish("commands", b"stop", 1).code == 0
        publish_megabytes(site.broker, plc, "plant/gw/wave", 4, 1)
        publish_megabytes(site.broker, plc, "wave", 90, 1)
        assert "client laptop" in alarms(site.broker)["disk_dropping"]
        with client(cloud, "", "plant/gw/order") as reader, come(site.broker, "press") as press:
            site.connect()
            assert [int(reader.message().payload) for _ in range(94)] == [*range(4), *range(90)]
            assert press.message().payload == b"stop"
