"""A cluster reads each device on one node at a time, and moves it when that node fails."""
import json
import re
import threading
import time
from collections import Counter
from contextlib import contextmanager
from pathlib import Path

import pytest

from support.devices import thingspro
from support.devices.shared_plc import SharedPlc
from support.faults.partition import SplittableCluster
from support.nodes.api import Api
from support.nodes.cluster import Cluster, Node
from support.nodes.cluster_steps import DURABLE, ctl, order
from support.nodes.devices import USERS, Watcher, command, driver_pids, login
from support.nodes.edge import NanomqFile
from support.opcua.cable import Cable
from support.opcua.plc import Plc, require_driver
from support.servers.modbus import serial_cable, server
from support.waiting import eventually

ONLINE = {"state": "online"}


def number_of(conf):
    return int(re.search(r'"n(\d)@', conf)[1]) - 1


@contextmanager
def line(devices_of):
    """devices_of(plc, node) gives the devices of one node."""
    with SharedPlc() as plc, SplittableCluster(3, USERS, lambda conf: Node(f"{conf}\n{devices_of(plc, number_of(conf))}")) as cluster:
        yield plc, cluster


def watch(node, topic="plant/#", **how):
    return Watcher(login(node, f"watcher-{time.monotonic_ns()}", topic, keepalive=0, **how))


def retained(node, topic):
    watcher = watch(node, topic)
    with watcher.client:
        return watcher.next(topic)


def everything(watcher, node, topic):
    """The messages of that topic that the watcher has not taken yet."""
    with login(node, "marker") as client:
        client.publish("plant/end", b"{}", qos=1)
    watcher.next("plant/end")
    return watcher.waiting[topic]


def owns(node):
    log = node.log_text()
    return log.rfind("device_taken_over") > log.rfind("device_handed_over")


def make_leader(nodes, number):
    """Of the tables and all shards. The other nodes still serve their clients."""
    def leads_all():
        rows = json.loads(ctl(nodes[number], "cluster", "nodes", "--json"))["data"]
        return [row["leads"] for row in rows if row["node"] == f"n{number + 1}@127.0.0.1"] == [5]

    for node in nodes[number - 1], nodes[number - 2]:
        order(node, "rebalance", "start", "--evacuation", "--wait-health-check", "600", until=r"started\n")
    eventually(leads_all)


def has_ended(pid):
    """The stopped broker cannot reap it."""
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"


def sockets_to(port):
    """Also closed ones from which the kernel would still send."""
    rows = [row.split() for row in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return [row for row in rows if row[2] == f"0100007F:{port:04X}" and row[3] != "06"]    # not TIME_WAIT


def test_devices_spread_and_a_planned_stop_hands_them_over():
    units = range(1, 7)
    with line(lambda plc, node: "".join(plc.device(node, unit) for unit in units)) as (plc, cluster):
        def spread():
            first = len(plc.seen)
            eventually(lambda: {seen.request.unit for seen in plc.seen[first:]} == set(units))
            return sorted(Counter({seen.request.unit: seen.node for seen in plc.seen[first:]}.values()).values())

        eventually(lambda: spread() == [2, 2, 2])
        before = {unit: plc.readers(unit) for unit in units}
        leaving = before[1][-1]
        other = cluster.nodes[leaving - 1]
        watcher = watch(other)
        watcher.until("plant/d1/speed", value=1)

        cluster.nodes[leaving].stop()
        assert watcher.until("plant/d1/speed", gap=True)["quality"] == "good"
        eventually(lambda: spread() == [3, 3])
        assert all(state == ONLINE for state in everything(watcher, other, "plant/d1/state"))
        assert "device_handed_over device=d1" in cluster.nodes[leaving].log_text()
        assert not any("device_lease_expired" in node.log_text() for node in cluster.nodes)
        for unit in units:    # the other devices stay where they are
            assert len(plc.readers(unit)) == len(before[unit]) + (before[unit][-1] == leaving)

        cluster.start(cluster.nodes[leaving])
        eventually(lambda: spread() == [2, 2, 2])


@pytest.mark.parametrize("fault", [pytest.param("dies", marks=pytest.mark.slow), "is cut off", pytest.param("leads and is cut off", marks=pytest.mark.slow)])
def test_another_node_reads_when_the_owner(fault):
    """An owner that is cut off loses the PLC too, before it notices the cut. That takes a second, or two if it leads the tables."""
    with line(lambda plc, node: plc.device(node, 1)) as (plc, cluster):
        def disconnect_old_owner(node, _):
            if node == old:
                raise ConnectionResetError

        old = plc.reader(1)
        other = cluster.nodes[old - 1]
        watcher = watch(other, **DURABLE)    # so that it also gets what reaches the log late
        watcher.until("plant/d1/speed", value=1)
        if fault == "leads and is cut off":
            make_leader(cluster.nodes, old)

        if fault == "dies":
            cluster.nodes[old].kill9()
        else:
            cluster.isolate(cluster.nodes[old])
            plc.set_speed(2)
            plc.reader(1), plc.reader(1)    # it has read that value, and publishes it into the void
            plc.is_cut = disconnect_old_owner
        eventually(lambda: plc.readers(1)[-1] != old)
        assert watcher.until("plant/d1/speed", gap=True)["quality"] == "good"
        plc.set_speed(3)
        watcher.until("plant/d1/speed", value=3)

        if fault == "dies":
            cluster.start(cluster.nodes[old])
        else:
            assert "device_lease_ended device=d1" in cluster.nodes[old].log_text()
            cluster.heal()
        watcher.until("plant/d1/speed", value=3, repeat=True)    # it is back
        for node in cluster.nodes:
            assert eventually(lambda node=node: retained(node, "plant/d1/speed")["value"] == 3)
        assert [state for state in everything(watcher, other, "plant/d1/state") if state != ONLINE] == []
        assert len(plc.readers(1)) == 2


def test_the_driver_of_a_hung_owner_ends_with_the_lease_and_drops_its_queued_write():
    with line(lambda plc, node: plc.device(node, 1, "timeout = 10m")) as (plc, cluster):
        old = plc.reader(1)
        owner, other = cluster.nodes[old], cluster.nodes[old - 1]
        watcher = watch(other)
        watcher.until("plant/d1/speed", value=1)
        is_busy, answers = threading.Event(), threading.Event()
        plc.is_cut = lambda node, request: node == old and (is_busy.set() or not answers.wait(120))
        assert is_busy.wait(60)
        with login(owner, "scada") as scada:
            scada.publish("plant/d1/cmd", command("late", "speed", 9), qos=1)
        owner.barrier()
        (driver,) = driver_pids(owner)

        owner.stand_still()
        try:
            assert watcher.until("plant/d1/speed", gap=True)["quality"] == "good"
            assert has_ended(driver) and not sockets_to(plc.relays[old].port)
            answers.set()
        finally:
            owner.go_on()
        watcher.until("plant/d1/speed", repeat=True)
        assert all(state == ONLINE for state in everything(watcher, other, "plant/d1/state"))
        assert not plc.relays[old].writes() and len(plc.readers(1)) == 2


def moves(nodes):
    return sum(node.log_text().count("device_taken_over") for node in nodes)


@pytest.mark.slow
def test_a_device_goes_to_the_node_that_reaches_it_and_rests_when_none_does():
    with line(lambda plc, node: plc.device(node, 1, "timeout = 500ms")) as (plc, cluster):
        first = plc.reader(1)
        reaching = (first + 1) % 3
        others = [node for node in cluster.nodes if node is not cluster.nodes[reaching]]
        watcher = watch(cluster.nodes[0])
        watcher.until("plant/d1/speed", value=1)

        plc.is_cut = lambda node, request: node != reaching
        watcher.until("plant/d1/state", state="offline")
        watcher.until("plant/d1/state", state="online")
        assert owns(cluster.nodes[reaching]) and moves(cluster.nodes) == 2
        eventually(lambda: not any(map(driver_pids, others)))

        plc.is_cut = lambda node, request: True
        watcher.until("plant/d1/state", state="offline")
        eventually(lambda: all(map(driver_pids, others)))
        eventually(lambda: not any(map(driver_pids, others)))    # their probes pause
        plc.is_cut = lambda node, request: False
        watcher.until("plant/d1/state", state="online")
        assert moves(cluster.nodes) == 2


def test_an_offline_device_keeps_its_owner_and_its_alarm_until_a_probe_is_answered():
    def alarmed():
        return [(alarm["node"], alarm["activate_at"]) for alarm in api.get("/alarms").json["data"] if alarm["name"] == "device_offline/d1"]

    with line(lambda plc, node: plc.device(node, 1, "timeout = 10m")) as (plc, cluster):
        def fail_first_and_delay_others(node, _):
            if node == first:
                raise ConnectionResetError
            return not answers.wait(120)

        first, answers = plc.reader(1), threading.Event()
        api, watcher = Api(cluster.nodes[first]).login(), watch(cluster.nodes[first])
        watcher.until("plant/d1/speed", value=1)
        plc.is_cut = fail_first_and_delay_others
        try:
            raised = eventually(alarmed)
            eventually(lambda: set(plc.readers(1)) == {0, 1, 2})
            assert alarmed() == raised and moves(cluster.nodes) == 1
        finally:
            answers.set()
        watcher.until("plant/d1/state", state="offline")
        watcher.until("plant/d1/state", state="online")
        assert not owns(cluster.nodes[first]) and moves(cluster.nodes) == 2
        eventually(lambda: not alarmed())


@pytest.mark.slow
def test_an_outage_for_all_nodes_loses_no_value_that_an_opc_ua_server_has_queued():
    require_driver()
    with Plc() as plc, Cable([plc.port]) as cable:
        plc.add("Line.count", "Int32", 0)
        device = plc.device("press", "plant/press", {"count": "Line.count"}, "period = 50ms", cable.port)
        with Cluster(3, USERS + device, timeout_scale=1) as nodes:
            watcher = watch(nodes[0])
            watcher.until("plant/press/count", value=0)
            cable.cut()
            watcher.until("plant/press/state", state="offline")
            plc.setAll("Line.count", list(range(1, 21)), 1700000000000)
            attempts = cable.attempts
            eventually(lambda: cable.attempts >= attempts + 15)    # five of each node, which takes longer than 5 s
            cable.restore()
            readings = [watcher.until("plant/press/count", value=value) for value in range(1, 21)]
            assert not any("gap" in reading for reading in readings) and moves(nodes) == 1


def test_nodes_needs_whole_node_names():
    with line(lambda plc, node: plc.device(node, 1, 'nodes = ["n1@127.0.0.1"]')) as (plc, cluster):
        cluster.nodes[0].change('nodes = ["n1@127.0.0.1"]', "nodes = [n1]")
        eventually(lambda: '"n1" is not a whole node.name' in cluster.nodes[0].log_text())
        assert plc.reader(1) == 0


@pytest.mark.slow
def test_a_serial_bus_has_one_owner_among_its_nodes():
    def device(path, unit):
        return (f'devices.d{unit} {{ driver = modbus, topic = "plant/d{unit}", unit_id = {unit}, tags.speed.address = 0\n'
                f'rtu {{ device = "{path}", parity = none }}, nodes = ["n2@127.0.0.1", "n3@127.0.0.1"] }}\n')

    def states():
        return [retained(nodes[0], f"plant/d{unit}/state") for unit in range(1, 5)]

    with serial_cable() as (ours, theirs), server(theirs, [1]):
        cluster = Cluster(3, USERS + "".join(device(ours, unit) for unit in range(1, 5)), timeout_scale=1)
        with cluster as nodes:
            for _ in range(2):
                eventually(lambda: states() == [ONLINE] * 4 and sum(bool(driver_pids(node)) for node in nodes if node.running) == 1)
                (owner,) = [node for node in nodes if node.running and driver_pids(node)]
                assert owner is not nodes[0]
                owner.stop()
                cluster.start(owner)


def test_the_settings_change_while_the_cluster_runs():
    def on_all(before, after):
        for node in nodes:
            node.change(before, after)

    with line(lambda plc, node: plc.device(node, 1, 'nodes = ["n1@127.0.0.1"]')) as (plc, cluster):
        nodes = cluster.nodes
        watcher = watch(nodes[2])
        watcher.until("plant/d1/speed", value=1)
        assert plc.readers(1) == [0]

        on_all('nodes = ["n1@127.0.0.1"]', 'nodes = ["n2@127.0.0.1"]')
        eventually(lambda: plc.readers(1) == [0, 1])
        watcher.until("plant/d1/speed", quality="good", gap=True)
        nodes[1].stop()
        watcher.until("plant/d1/state", state="offline", reason="no_node")
        watcher.until("plant/d1/speed", quality="bad", reason="no_node")
        cluster.start(nodes[1])
        watcher.until("plant/d1/speed", quality="good", gap=True)
        watcher.until("plant/d1/state", state="online")

        # A standby's change publishes nothing, and the owner's keeps the connection.
        connections = plc.relays[1].connections
        on_all("tags.speed {", "tags.rate {")
        watcher.until("plant/d1/rate", value=1)
        assert [r["reason"] for r in everything(watcher, nodes[2], "plant/d1/speed") if r["quality"] == "bad" and "repeat" not in r] == ["removed"]
        assert plc.relays[1].connections == connections and plc.readers(1) == [0, 1]

        # Only the REST API of one node knows this device.
        api = Api(nodes[0]).login()
        assert api.put("/configs", plc.device(0, 2), mode="merge").status == 200
        watcher.until("plant/d2/state", state="online")
        eventually(lambda: all("d2" in ctl(node, "conf", "show", "devices") for node in nodes))
        assert api.post("/configs_reset/devices", conf_path="d2").status == 200
        watcher.until("plant/d2/state", state="offline", reason="removed")
        assert retained(nodes[1], "plant/d2/state") == {"state": "offline", "reason": "removed"}


@pytest.mark.slow
def test_a_node_whose_settings_lack_the_device_does_not_own_it(tmp_path):
    (tmp_path / "tags1.csv").write_text("name,address\nlevel,1\n")
    with line(lambda plc, node: plc.device(node, 1, f'tags_file = "{tmp_path}/tags{node}.csv"') if node < 2 else "") as (plc, cluster):
        watcher = watch(cluster.nodes[2])
        watcher.until("plant/d1/level", value=0)
        cluster.nodes[1].stop()
        watcher.until("plant/d1/state", state="offline", reason="stopped")
        assert plc.readers(1) == [1]


@pytest.mark.slow
def test_a_thingspro_device_follows_its_gateway():
    device = 'devices.moxa { driver = thingspro, topic = "plant/moxa", source_topic = "moxa/up", retain = true, heartbeat = 1s\n' \
             'tags.speed.address = "press/speed" }'
    with Cluster(3, USERS + device, timeout_scale=1) as nodes:
        watcher = watch(nodes[0])
        for value, node in enumerate(nodes):
            with login(node, "moxa") as gateway:
                gateway.publish("moxa/up", thingspro.message([thingspro.sample("press", "speed", value, time.time_ns() // 1000)]), qos=1)
            assert "repeat" not in watcher.until("plant/moxa/speed", value=value)
            eventually(lambda node=node: owns(node))
            assert eventually(lambda node=node, value=value: retained(node, "plant/moxa/speed")["value"] == value)
        watcher = watch(nodes[0])
        assert [watcher.next("plant/moxa/speed")["value"] for _ in range(4)] == [2] * 4    # only the last node sends heartbeats


class Gateway(NanomqFile, Node):
    pass


@pytest.mark.slow
def test_three_gateways_with_a_nanomq_conf_form_a_cluster():
    """MAINSPRING_BIN may name the static file."""
    def gateway(number, conf):
        return Gateway(f'listeners.tcp.bind = "127.0.0.1:0"\nmainspring {{\n{conf}\n{USERS}\n{plc.device(number, 1)}}}\n')

    with SharedPlc() as plc, Cluster(3, make=gateway, timeout_scale=1) as nodes:
        old = plc.reader(1)
        watcher = watch(nodes[old - 1])
        watcher.until("plant/d1/speed", value=1)
        nodes[old].kill9()
        assert watcher.until("plant/d1/speed", gap=True)["quality"] == "good"
        nodes[old - 1].kill9(), nodes[old - 2].kill9()
