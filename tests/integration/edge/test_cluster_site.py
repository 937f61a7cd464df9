"""A cluster of gateways as one site, and two sites with the same device. docs/deploy/redundant-line.md"""
from __future__ import annotations

import time

from support.faults.partition import SplittableCluster
from support.nodes.cluster import Node
from support.nodes.cluster_steps import publish_all, take
from support.nodes.ctl import ask, ok, talk
from support.nodes.edge import mqtt
from support.nodes.fleet import SMALL, Fleet, GatewayNode, join
from support.nodes.plant_and_cloud import federation_of
from support.nodes.ports import free_port
from support.waiting import eventually


def enrol(fleet: Fleet, node: Node) -> None:
    joined = join(node, fleet.invite("basel"))
    assert joined.returncode == 0 and "share the link and the site's bundles" in joined.stdout, joined.stdout + joined.stderr
    fleet.await_connected("basel")


def link_node(nodes: list[Node]) -> Node:
    def find() -> Node | None:
        links = federation_of(next(node for node in nodes if node.running))["links"]
        return next((node for number, node in enumerate(nodes, 1) for link in links
                     if node.running and link["state"] == "connected" and link["node"].startswith(f"n{number}@")), None)

    return eventually(find)


def alarms(fleet: Fleet, prefix: str) -> dict[str, str]:
    return {alarm["name"]: alarm["message"] for alarm in fleet.api.get("/alarms").json["data"] if alarm["name"].startswith(prefix)}


def unreachable_device(name: str, topic: str) -> str:
    return f'devices.{name} {{ driver = modbus, topic = "{topic}", tcp = "127.0.0.1:{free_port()}", tags.speed.address = 0 }}\n'


def test_one_join_enrols_all_nodes_and_the_link_survives_a_renewal_and_the_loss_of_its_node() -> None:
    with Fleet(SMALL) as fleet, SplittableCluster(3, SMALL, make=GatewayNode) as plant:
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
        lost, refusals = link_node(plant.nodes), fleet.site("basel")["duplicates_refused"]
        fleet.line.freeze()
        publish_all(lost, "plant/basel/oven", range(3, 20))
        lost.stand_still()
        fleet.line.thaw()
        publish_all(next(node for node in plant.nodes if node is not lost), "plant/basel/oven", [20])
        take(reader, range(3, 21))
        assert fleet.site("basel")["duplicates_refused"] == refusals    # it has not waited for the old connection's timeout
        lost.kill9()

        successor = link_node(plant.nodes)
        follower = next(node for node in plant.nodes if node not in (lost, successor))
        join(follower, fleet.invite("basel", "--replace")).check_returncode()
        publish_all(follower, "plant/basel/oven", [21])
        take(reader, [21])
        fleet.await_connected("basel")

        update = ("--version", "9.0.0", "--architecture", eventually(lambda: fleet.site("basel")["update"]["architecture"]))
        for_site = ask(fleet.cloud, "rollouts", "start", fleet.sign("update", "#!/bin/sh\n", "--site", "basel", *update))
        assert for_site.returncode != 0 and "site basel is a cluster, which takes no updates" in for_site.stdout + for_site.stderr
        for_all = fleet.roll_out(fleet.sign("update", "#!/bin/sh\n", "--all", *update))
        assert "is a cluster" in fleet.await_stage(for_all, "basel", "unavailable")["reason"]


def test_nodes_whose_files_have_a_mistake_get_the_link_and_keep_their_other_settings() -> None:
    with Fleet(SMALL) as fleet, SplittableCluster(3, SMALL + "\nmqtt.max_inflight = 7", make=GatewayNode) as plant:
        for node in plant.nodes:
            node.write_conf(node.conf_file.read_text().replace("max_inflight = 7", "max_inflight = 8, devices.press.driver = mudbus"))
        reader = mqtt(fleet.cloud.port(), "reader", "#")
        for options, topic in ((), "plant/basel/oven"), (("--replace", "--up", "energy/basel/#"), "energy/basel/oven"):
            join(plant.nodes[0], fleet.invite("basel", *options))
            for number, node in enumerate(plant.nodes):
                eventually(lambda node=node, topic=topic: topic.replace("oven", "#") in ok(node, "conf", "show", "federation"))
                publish_all(node, topic, [number])
            take(reader, range(3))
        assert "max_inflight = 7" in ok(plant.nodes[1], "conf", "show", "mqtt")
        assert "reload_failed" in ok(plant.nodes[1], "alarms", "list")

        last = link_node(plant.nodes)
        for node in plant.nodes:
            if node is not last:
                node.kill9()
        eventually(lambda: "no longer leads a majority" in federation_of(last)["links"][0]["reason"])
        last.kill9()


def test_complete_until_does_not_pass_what_the_others_acknowledge_while_the_link_s_node_is_away() -> None:
    with Fleet(SMALL) as fleet, SplittableCluster(3, fleet.own_link("basel", "4s") + SMALL, make=GatewayNode) as plant:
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
        for node in (away, other):    # only the cloud knows what has arrived
            assert talk(node, b"GET /api/v5/federation/completeness HTTP/1.1\r\n\r\n").endswith(b"\r\n\r\n[]")


def test_the_cloud_shows_the_devices_alarms_and_clients_of_all_nodes() -> None:
    devices = "".join(unreachable_device(f"press{n}", f"plant/basel/press{n}") for n in range(3))
    with Fleet(SMALL) as fleet, SplittableCluster(3, devices + fleet.own_link("basel", "1s") + SMALL, make=GatewayNode) as plant:
        clients = [mqtt(node.port(), f"client{number}", keepalive=0) for number, node in enumerate(plant.nodes)]
        enrol(fleet, plant.nodes[1])
        eventually(lambda: len(alarms(fleet, "federation_site_alarms/basel/device_offline/")) == 3, 90)
        assert fleet.site("basel")["health"]["clients"] == len(clients)
        eventually(lambda: [(device["topic"], device["state"]) for device in fleet.api.get("/federation/sites/basel/devices").json] == [
            (f"plant/basel/press{n}", "offline") for n in range(3)])


def test_two_sites_that_send_the_same_device_topic_raise_an_alarm_until_one_gives_it_up() -> None:
    devices = unreachable_device("press", "plant/line/press") + unreachable_device("oven", "local/oven")
    conf = f"mainspring {{\n{devices}federation.links.cloud.heartbeat = 1s\n}}\n"
    with Fleet(SMALL + '\nfederation.accept.up = ["plant/#"]') as fleet:
        fleet.gateway("basel", conf)
        bern = fleet.gateway("bern", conf)
        raised = eventually(lambda: len(found := alarms(fleet, "federation_duplicate_device/")) > 1 and found)
        assert raised == {
            "federation_duplicate_device/basel/press": "sites basel and bern both report a device with the topic plant/line/press",
            "federation_duplicate_device/bern/press": "sites bern and basel both report a device with the topic plant/line/press"}
        bern.change("plant/line/press", "plant/bern/press")
        eventually(lambda: not alarms(fleet, "federation_duplicate_device/"))
