"""A cluster of gateways as one site, and two sites with the same device. docs/deploy/redundant-line.md"""
from __future__ import annotations

import time

from support.faults.partition import SplittableCluster
from support.nodes.cluster import Node
from support.nodes.cluster_steps import publish_all, take
from support.nodes.ctl import ask, ok
from support.nodes.edge import LOOPBACK, NanomqFile, mqtt
from support.nodes.fleet import SMALL, Fleet, join
from support.nodes.plant_and_cloud import federation_of
from support.nodes.ports import free_port
from support.waiting import eventually


class GatewayNode(NanomqFile, Node):
    def __init__(self, conf: str) -> None:
        super().__init__(f"{LOOPBACK}mainspring {{\n{conf}\n{SMALL}\n}}\n")


def enrol(fleet: Fleet, node: Node) -> None:
    joined = join(node, fleet.invite("basel"))
    assert joined.returncode == 0 and "takes no bundle or update" in joined.stdout, joined.stdout + joined.stderr
    fleet.await_connected("basel")


def link_node(nodes: list[Node]) -> Node:
    def find() -> Node | None:
        links = federation_of(next(node for node in nodes if node.running))["links"]
        return next((node for number, node in enumerate(nodes, 1) for link in links
                     if node.running and link["state"] == "connected" and link["node"].startswith(f"n{number}@")), None)

    return eventually(find)


def test_one_join_enrols_all_nodes_and_the_link_survives_a_renewal_and_the_loss_of_its_node() -> None:
    with Fleet(SMALL) as fleet, SplittableCluster(3, make=GatewayNode) as plant:
        absent = plant.nodes[2]
        absent.stop()
        enrol(fleet, plant.nodes[0])
        reader = mqtt(fleet.cloud.port(), "reader", "plant/basel/#")
        plant.start(absent)
        for number, node in enumerate(reversed(plant.nodes)):
            publish_all(node, "plant/basel/oven", [number])
        take(reader, range(3))

        first_key = fleet.site("basel")["key"]
        ok(fleet.cloud, "sites", "renew", "basel")
        eventually(lambda: fleet.site("basel")["key"] != first_key)
        lost = link_node(plant.nodes)
        fleet.line.freeze()
        publish_all(lost, "plant/basel/oven", range(3, 20))
        lost.stand_still()
        fleet.line.thaw()
        publish_all(next(node for node in plant.nodes if node is not lost), "plant/basel/oven", [20])
        take(reader, range(3, 21))
        assert fleet.site("basel")["duplicates_refused"] == 0    # it has not waited for the old connection's timeout
        lost.kill9()

        for_site = ask(fleet.cloud, "rollouts", "start", fleet.sign("bundle", "{}", "--site", "basel"))
        assert for_site.returncode != 0 and "site basel is a cluster" in for_site.stdout + for_site.stderr
        fleet.gateway("bern")
        for_all = fleet.roll_out(fleet.sign("bundle", "mqtt.max_inflight = 7", "--all"))
        assert "is a cluster" in fleet.await_stage(for_all, "basel", "unavailable")["reason"]
        fleet.await_stage(for_all, "bern", "done")


def test_complete_until_does_not_pass_what_the_others_acknowledge_while_the_link_s_node_is_away() -> None:
    with Fleet(SMALL) as fleet, SplittableCluster(3, fleet.own_link("basel", "4s"), make=GatewayNode) as plant:
        enrol(fleet, plant.nodes[0])
        away = link_node(plant.nodes)
        other = next(node for node in plant.nodes if node is not away)
        fleet.line.target = free_port()    # the others cannot take the link over
        away.stand_still()
        try:
            plant.isolate(away)
            publish_all(other, "plant/basel/oven", [1])
            acknowledged_ms = time.time() * 1000
            time.sleep(4)    # its next heartbeat is due, and would prove a time after the acknowledgement
        finally:
            away.go_on()
        eventually(lambda: fleet.site("basel")["state"] != "connected")
        assert fleet.site("basel")["complete_until_ms"] < acknowledged_ms
        reader = mqtt(fleet.cloud.port(), "reader", "plant/basel/#")
        fleet.cloud_started()
        eventually(lambda: fleet.site("basel")["complete_until_ms"] > acknowledged_ms)
        assert reader.message().payload == b"1"
