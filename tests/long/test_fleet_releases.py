"""Bundles and updates between this build and the last release."""
import filecmp
import subprocess

import pytest

from support.nodes.broker import binary
from support.nodes.ctl import ok, refused
from support.nodes.edge import Edge
from support.nodes.fleet import GATEWAY, SECURE, Fleet, join, login_code, passwords
from support.nodes.releases import LAST_FORMAT, LAST_RELEASE, THIS_FORMAT, old_writer, previous_program, store_format
from support.waiting import eventually


@pytest.mark.parametrize("is_whole", [False, True], ids=["layers", "whole"])
def test_a_new_gateway_works_with_an_old_cloud_and_through_its_upgrade(is_whole):
    """A bundle that an earlier release has signed with --whole replaces all others."""
    signer, options = (old_writer(), ["--whole"]) if is_whole else (previous_program(), [])
    fleet = Fleet()
    fleet.cloud.program = previous_program()
    with fleet:
        edge, source, signed = fleet.gateway("basel", "", "--label", "ovens"), fleet.cloud.folder / "old.conf", fleet.cloud.folder / "old.bundle"

        def settings():
            return ok(edge, "conf", "show", "mqtt")

        eventually(lambda: login_code(edge, "first") == 0)
        fleet.assert_data_flows(edge, "basel")
        for version, text, target in ((1, "mqtt.max_inflight = 11", ("--site", "basel")), (2, "mqtt.max_topic_levels = 22", ("--label", "ovens"))):
            source.write_text(text)
            subprocess.run([signer, "sign", "bundle", source, "--key", fleet.key, "--out", signed, "--version", str(version), *options, *target],
                           check=True, capture_output=True, timeout=60)
            fleet.await_stage(fleet.roll_out(signed), "basel", "done")
        assert "max_topic_levels = 22" in settings() and ("max_inflight = 11" not in settings()) == is_whole

        fleet.cloud.stop()
        fleet.cloud.program = None
        fleet.cloud.start()
        fleet.cloud_started()
        fleet.await_stage(fleet.roll_out(fleet.sign("bundle", "mqtt.max_clientid_len = 201", "--site", "basel", "--version", 4)), "basel", "done")
        assert "max_topic_levels = 22" in settings() and "max_clientid_len = 201" in settings()
        fleet.assert_data_flows(edge, "basel")


def replace(fleet, edge, program=None):
    edge.stop()
    spare = fleet.enter_context(fleet.spare("basel", program=program))
    fleet.await_layers("basel")
    assert login_code(spare, "stranger") == 0x86 and login_code(spare, "plc", username="oven", password="s3cret") == 0
    return spare


def test_an_update_from_an_earlier_release_can_be_reverted_until_it_is_finished():
    def runs(program):
        fleet.assert_data_flows(edge, "basel")
        return filecmp.cmp(f"/proc/{edge.pid}/exe", program, shallow=False)

    with Fleet(SECURE) as fleet:
        edge = fleet.enter_context(fleet.spare("basel", "federation.gateway.updates = install\n", previous_program()))
        fleet.await_connected("basel")
        fleet.await_stage(fleet.send("mqtt.max_topic_levels = 20", "--all"), "basel", "done")
        rollout = fleet.update("basel", "98.0.0", binary())
        fleet.await_stage(rollout, "basel", "done")
        edge.restart()
        assert runs(binary()) and store_format(edge) == LAST_FORMAT
        fleet.await_stage(fleet.send("mqtt.max_inflight = 20", "--site", "basel"), "basel", "done")
        ok(fleet.cloud, "rollouts", "revert", str(rollout))
        eventually(lambda: fleet.rollout(rollout)["state"] == "reverted")
        assert runs(previous_program()) and fleet.rollout(rollout)["sites"][0]["version"] == LAST_RELEASE

        rollout = fleet.update("basel", "99.0.0", binary())
        assert fleet.await_stage(rollout, "basel", "done")["awaits_finish"]
        ok(fleet.cloud, "rollouts", "finish", str(rollout))
        eventually(lambda: store_format(edge) == THIS_FORMAT and (edge.data_dir / "listeners").exists())    # it restarts to raise the format
        assert "this update is finished" in refused(fleet.cloud, "rollouts", "revert", str(rollout))
        assert runs(binary()) and fleet.rollout(rollout)["state"] == "released"


def test_joining_an_earlier_cloud_leaves_a_plant_running():
    fleet = Fleet(SECURE)
    fleet.cloud.program = previous_program()
    with fleet, Edge(GATEWAY) as edge:
        rollout = fleet.send(passwords(oven="s3cret") + 'mqtt.max_topic_levels = "${site.n}"', "--all", "--closes", "clients")
        assert join(edge, fleet.invite("basel")).returncode == 0
        fleet.await_stage(rollout, "basel", "refused")
        assert login_code(edge, "plc") == 0
        ok(fleet.cloud, "sites", "set", "basel", "--var", "n=20")
        fleet.await_stage(rollout, "basel", "done")
        eventually(lambda: fleet.rollout(rollout)["state"] == "released")
        replace(fleet, replace(fleet, edge, previous_program()))


def test_a_gateway_below_the_last_releases_level_refuses_the_update_before_it_restarts():
    with Fleet(SECURE) as fleet:
        held = "federation.gateway.updates = install\nmainspring.cluster.link.feature_level = 16\n"
        edge = fleet.enter_context(fleet.spare("basel", held, previous_program()))
        fleet.await_connected("basel")
        edge.write_conf(edge.conf_file.read_text().replace("mainspring.cluster.link.feature_level = 16", ""))
        program = f'#!/bin/sh\ncp {binary()} "$0.real" && exec "$0.real" "$@"\n'    # it runs from the data folder, as a real update does
        signed = fleet.sign("update", program, "--all", "--version", "98.0.0", "--architecture", fleet.site("basel")["update"]["architecture"])
        assert "finish that update first" in fleet.await_stage(fleet.roll_out(signed), "basel", "refused")["reason"]
