"""A cluster of gateways takes signed bundles as one site. docs/deploy/fleet.md"""
from __future__ import annotations

import json
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from support.devices.station import ModbusStation
from support.faults.partition import SplittableCluster
from support.nodes.cluster import Cluster, Node
from support.nodes.ctl import ask, ok
from support.nodes.edge import mqtt
from support.nodes.fleet import SMALL, Fleet, GatewayNode, join, login_code, passwords
from support.nodes.plant_and_cloud import federation_of
from support.nodes.ports import free_port
from support.servers.modbus import Relay
from support.waiting import eventually

PLANT = SMALL + "\nfederation.gateway.trial_period = 30s\n"
LOGIN = {"username": "scada", "password": "secret"}


@contextmanager
def site(conf: str = "") -> Iterator[tuple[Fleet, Cluster]]:
    """Its leader changes only when a node stops."""
    plant = Cluster(3, PLANT + conf, make=lambda _, text: GatewayNode(text))
    with Fleet(SMALL) as fleet, plant:
        join(plant.nodes[0], fleet.invite("basel")).check_returncode()
        fleet.await_connected("basel")
        yield fleet, plant


def leader_first(nodes: list[Node]) -> list[Node]:
    def name() -> str | None:
        links = federation_of(next(node for node in nodes if node.running))["links"]
        return next((link["node"] for link in links if link["state"] == "connected"), None)

    leader = nodes[int(eventually(name)[1]) - 1]
    return [leader, *(node for node in nodes if node is not leader)]


def send_press(fleet: Fleet, port: int, limit: int, extra: str = "", *options: str) -> int:
    tags = fleet.cloud.folder / "tags.csv"
    tags.write_text(f"name,address,writable,max\nsetpoint,3,true,{limit}\n")
    return fleet.send(f"""devices.press {{ driver = modbus, topic = "plant/${{site}}/press", tcp = "127.0.0.1:{port}", writers = [scada]
                          tags_file = "${{bundle.tags.csv}}" }}\n{passwords(scada="secret")}{extra}""", "--site", "basel", "--file", tags, *options)


def set_speed(node: Node, value: int) -> str:
    """The result, once a node reads the press."""
    eventually(lambda: "state=online" in ok(node, "devices", "list"))
    with mqtt(node.port(), "", "plant/basel/press/cmd_resp", **LOGIN) as scada:
        command = {"id": str(time.monotonic_ns()), "tag": "setpoint", "value": value, "exp": int(time.time() + 120) * 1000}
        scada.publish("plant/basel/press/cmd", json.dumps(command).encode(), qos=1)
        return json.loads(scada.message().payload)["result"]


def bundle_of(node: Node) -> bytes:
    path = node.data_dir / "fleet/bundle.conf"
    return path.read_bytes() if path.exists() else b""


def await_same_bundle(nodes: list[Node]) -> None:
    eventually(lambda: len({bundle_of(node) for node in nodes}) == 1)


def inflight_of(node: Node) -> int:
    return int(ok(node, "conf", "show", "mqtt").partition("max_inflight = ")[2].split()[0])


@pytest.mark.slow
def test_a_majority_commits_a_bundle_with_the_consent_of_every_node_and_an_absent_node_gets_it_at_its_start() -> None:
    with ModbusStation() as plc, site() as (fleet, plant):
        leader, follower, absent = leader_first(plant.nodes)
        absent.stop()
        fleet.await_stage(send_press(fleet, plc.port, 3000), "basel", "done")
        assert [set_speed(follower, value) for value in (5000, 2000)] == ["out_of_range", "ok"]
        assert plc.writes() == [2000]

        plant.start(absent)
        assert login_code(absent, "stranger") != 0 and login_code(absent, "", **LOGIN) == 0
        assert bundle_of(absent) == bundle_of(leader) != b""

        with mqtt(follower.port(), "panel", **LOGIN):
            locks_out = fleet.send(passwords(other="secret"), "--site", "basel", "--closes", "device:press")
            reason = fleet.await_stage(locks_out, "basel", "rolled_back")["reason"]
        assert "--closes user:scada" in reason    # the leader has seen no such login
        assert [login_code(node, "", **LOGIN) for node in plant.nodes] == [0, 0, 0]


@pytest.mark.slow
def test_all_nodes_undo_a_failed_trial_and_a_revert_and_the_next_leader_knows_both() -> None:
    with ModbusStation() as plc, site() as (fleet, plant):
        fleet.await_stage(send_press(fleet, plc.port, 9000), "basel", "done")
        lower = send_press(fleet, plc.port, 3000)
        fleet.await_stage(lower, "basel", "done")
        assert set_speed(plant.nodes[0], 5000) == "out_of_range"
        ok(fleet.cloud, "rollouts", "revert", str(lower))
        fleet.await_stage(lower, "basel", "reverted")
        assert set_speed(plant.nodes[0], 5000) == "ok"

        restart = send_press(fleet, plc.port, 9000, "durable.replicas = 5")
        assert "durable.replicas needs a restart" in fleet.await_stage(restart, "basel", "refused")["reason"]

        wrong = send_press(fleet, free_port(), 9000, "mqtt.max_inflight = 7")
        eventually(lambda: all(inflight_of(node) == 7 for node in plant.nodes))
        assert "the device press was online" in fleet.await_stage(wrong, "basel", "rolled_back")["reason"]
        eventually(lambda: all(inflight_of(node) != 7 for node in plant.nodes))

        leader, *others = leader_first(plant.nodes)
        leader.stop()
        eventually(lambda: "the device press was online" in ok(others[0], "alarms", "list"))
        assert set_speed(others[0], 4000) == "ok" and plc.writes() == [5000, 4000]


@pytest.mark.slow
def test_a_bundle_has_a_template_a_disabled_device_and_a_stream() -> None:
    with ModbusStation() as plc, Relay(plc.port) as resting, site() as (fleet, plant):
        tags = fleet.cloud.folder / "tags.csv"
        tags.write_text("name,address\nserial,0\n")
        settings = f"""device_templates.press {{ driver = modbus, tags_file = "${{bundle.tags.csv}}" }}
            devices.a {{ template = press, topic = "plant/${{site}}/a", tcp = "127.0.0.1:{plc.port}" }}
            devices.b {{ template = press, topic = "plant/${{site}}/b", tcp = "127.0.0.1:{resting.port}", enable = false }}
            streams.declared.line {{ topic_filter = "plant/#", data_retention_period = 1d }}"""
        for days in (1, 2):
            rollout = fleet.send(settings.replace("1d", f"{days}d"), "--all", "--file", tags)
            fleet.await_stage(rollout, "basel", "done")
            eventually(lambda days=days: str(days * 86_400_000) in ask(plant.nodes[2], "streams", "show", "line", "--json").stdout)
        listed = ok(plant.nodes[1], "devices", "list")
        assert "state=online" in listed and "reason=disabled" in listed and resting.requests == []
        assert "device_" not in ok(plant.nodes[0], "alarms", "list") and fleet.site("basel")["health"]["devices_offline"] == 0


@pytest.mark.slow
def test_a_trial_whose_leader_is_cut_off_is_rolled_back_and_then_repeated_by_the_others() -> None:
    with Fleet(SMALL) as fleet, SplittableCluster(3, PLANT, make=GatewayNode) as plant:
        join(plant.nodes[0], fleet.invite("basel")).check_returncode()
        fleet.await_connected("basel")
        leader, *others = leader_first(plant.nodes)
        fleet.await_stage(fleet.send(passwords(scada="secret"), "--all"), "basel", "done")
        with mqtt(others[0].port(), "panel", **LOGIN):    # the trial disconnects it, and waits for its return
            rollout = fleet.send("mqtt { max_inflight = 7, strict_mode = true }", "--site", "basel")
            eventually(lambda: all(inflight_of(node) == 7 for node in plant.nodes))
            eventually(lambda: "panel" not in ok(others[0], "clients", "list"))
        plant.isolate(leader)
        assert "cut off" in fleet.await_stage(rollout, "basel", "rolled_back")["reason"]
        eventually(lambda: all(inflight_of(node) != 7 for node in others))

        with mqtt(others[0].port(), "panel", **LOGIN):
            eventually(lambda: "panel" not in ok(others[0], "clients", "list"), 120)
        with mqtt(others[1].port(), "panel", **LOGIN):
            fleet.await_stage(rollout, "basel", "done")
        plant.heal()
        await_same_bundle(plant.nodes)
        assert [inflight_of(node) for node in plant.nodes] == [7, 7, 7]


@pytest.mark.slow
def test_an_enrolled_cluster_takes_bundles_only_when_told_and_a_node_that_cannot_use_one_serves_nobody() -> None:
    off = "federation.gateway.cluster_bundles = false"
    with ModbusStation() as plc, site(off) as (fleet, plant):
        refused = ask(fleet.cloud, "rollouts", "start", fleet.sign("bundle", "{}", "--site", "basel"))
        assert refused.returncode != 0 and "set federation.gateway.cluster_bundles = true" in refused.stdout + refused.stderr
        for_all = fleet.send("mqtt.max_inflight = 7", "--all")
        fleet.await_stage(for_all, "basel", "unavailable")
        link = plant.nodes[0].data_dir / "fleet/link.conf"
        link.write_text(re.sub(r',\s*"cluster_bundles": true', "", link.read_text()))    # as release 0.8.0 has written it
        assert "takes bundles only while" in join(plant.nodes[0], fleet.invite("basel", "--replace")).stdout
        for node in plant.nodes:
            eventually(lambda node=node: "cluster_bundles" not in (node.data_dir / "fleet/link.conf").read_text())
            node.write_conf(node.conf_file.read_text().replace(off, ""))
            ok(node, "conf", "reload")
        fleet.await_connected("basel")
        fleet.await_stage(for_all, "basel", "unavailable")

        settings = plant.nodes[0].folder / "on.conf"
        settings.write_text("federation.gateway.cluster_bundles = true")
        ok(plant.nodes[0], "conf", "load", "--merge", str(settings))
        fleet.await_stage(for_all, "basel", "done")
        assert [inflight_of(node) for node in plant.nodes] == [7, 7, 7]

        leader, _, broken = leader_first(plant.nodes)
        broken.stop()
        fleet.await_stage(send_press(fleet, plc.port, 3000), "basel", "done")
        obstacle = broken.data_dir / "fleet/carried"
        obstacle.write_text("a file in the place of the folder")
        plant.start(broken)
        assert "federation_bundle_not_applied" in ok(broken, "alarms", "list") and login_code(broken, "stranger") != 0
        obstacle.unlink()
        await_same_bundle([leader, broken])
        eventually(lambda: login_code(broken, "", **LOGIN) == 0)
