"""A full action, link or disk takes no reading, state, command or answer from the plant. Only a record of a part waits."""
import json

import pytest

from support.devices.station import ModbusStation
from support.mqtt.durable_steps import all_messages, come, subscribed
from support.nodes.api import Api
from support.nodes.broker import SECURE, is_static
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok
from support.nodes.data_path import DataPath, action
from support.nodes.devices import Watcher, command
from support.nodes.federation_peers import accepting, client, linking
from support.nodes.ports import free_port
from support.servers.authority import Authority
from support.waiting import eventually

QUOTA_EXCEEDED = 0x97
PRESS, READING = "plant/press", "plant/press/temperature"
SMALL = "node.workers = 1, durable.shards = 1\n"
USERS = """authentication = [{ mechanism = password_based, backend = static, users = [{ username = scada, password = pw }] }]
authorization { no_match = allow, sources = [] }
"""
SCADA = {"username": "scada", "password": "pw"}


def press(plc):
    return plc.device("press", PRESS, "timeout = 60s, writers = [scada]")


def dead_action(options=""):
    return action("http", "plant", f'url = "http://127.0.0.1:{free_port()}"', "", options)


def alarms(broker):
    return {alarm["name"]: alarm["message"] for alarm in Api(broker).login().get("/alarms", activated="true").json["data"]}


def assert_the_plant_works(plc, hmi):
    watcher = Watcher(hmi)
    for value in (21, 22, 23):
        plc.set(temperature=value)
        watcher.until(READING, value=value)
    assert hmi.publish(f"{PRESS}/cmd", command("one", "setpoint", 70), 1).code == 0
    assert watcher.next(f"{PRESS}/cmd_resp") == {"id": "one", "result": "ok"}
    eventually(lambda: plc.writes() == [70])


@pytest.mark.parametrize("version", [4, 5])
def test_a_full_action_drops_its_own_copies_and_a_part_waits(version):
    full = dead_action("max_buffer_records = 1, overflow = backpressure")
    with ModbusStation() as plc, DataPath(SMALL + USERS + full + press(plc)) as b, \
            client(b, "hmi", "plant/#", durable=True, version=version, **SCADA) as hmi:
        eventually(lambda: "action_queue_full/http:plant" in b.alarms())
        plc.make(1)
        assert_the_plant_works(plc, hmi)
        assert b.metric("http:plant", "queuing") == 1 and b.metric("http:plant", "dropped.queue_full") >= 5
        b.hurry_until(lambda: {"action_dropping/http:plant", "device_record_waiting/press"} <= set(b.alarms()))
        assert plc.acknowledged() == []
        b.change("max_buffer_records = 1,", "max_buffer_records = 1000,")
        eventually(lambda: plc.acknowledged() == plc.made())


def test_at_the_disk_reserve_connected_clients_go_on_and_an_offline_session_gets_the_latest_value_with_a_gap():
    def set_reserve(size):
        assert b.api.put("/configs/durable", {"disk_reserve": size, "disk_reserve_percent": 0}).status == 200
        eventually(lambda: ("disk_reserve" in b.alarms()) == (size != "1MB"))

    idle = action("http", "idle", f'url = "http://127.0.0.1:{free_port()}"', "")
    with ModbusStation() as plc, DataPath(SMALL + USERS + idle + press(plc)) as b, \
            client(b, "hmi", "plant/#", durable=True, **SCADA) as hmi:
        b.default_login = SCADA
        subscribed(b, "historian", READING, 1)
        plc.set(temperature=20)
        Watcher(hmi).until(READING, value=20)
        set_reserve("1000000GB")
        assert_the_plant_works(plc, hmi)
        assert hmi.publish("plant/note", b"its sender keeps it", 1).code == QUOTA_EXCEEDED
        b.advance_clock(2)
        assert "disk_reserve" in eventually(lambda: b.alarms().get("messages_lost"))
        assert "action_queue_full/http:idle" not in b.alarms()
        set_reserve("1MB")
        with come(b, "historian") as historian:
            readings = [json.loads(m.payload) for m in all_messages(historian, lambda got: got and b'"value":23' in got[-1].payload)]
    assert [(r["value"], r.get("gap", False)) for r in readings if r["value"] > 20][0] == (23, True)


@pytest.mark.parametrize("fleet, code", [("", 0), ("federation.fleet.standby = cloud\n", QUOTA_EXCEEDED)], ids=["gateways", "cloud"])
def test_a_cluster_that_reads_devices_isolates_its_full_link_unless_it_leads_to_a_standby(tmp_path, fleet, code):
    code = 0 if is_static() else code    # the static file is always a gateway
    authority = Authority(tmp_path, "sites")
    link = accepting(authority) + linking(authority, "line", f"127.0.0.1:{free_port()}",
                                          'up = [{ topic = "plant/#" }], queues.normal.max_bytes = 4KB')
    with ModbusStation() as plc, Cluster(1, SECURE + SMALL + USERS + "streams.enable = true\n" + link + fleet + press(plc)) as (node,), \
            client(node, "hmi", "plant/#", **SCADA) as hmi, client(node, "filler", **SCADA) as filler:
        ok(node, "streams", "create", "parts", "plant/+/records/#")
        eventually(lambda: filler.publish("plant/filler", json.dumps("x" * 3000), 1) and "federation_queue_full/cloud" in alarms(node))
        assert filler.publish("plant/filler", b"0", 1).code == code
        assert_the_plant_works(plc, hmi)
        plc.make(2)
        eventually(lambda: len(plc.acknowledged()) == 2)
        assert "federation_message_dropped peer=cloud" in node.log_text()
