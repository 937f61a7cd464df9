"""Signed bundles and updates, and how a gateway recovers from bad ones. docs/deploy/fleet.md"""
import re
import time

import pytest

from support.nodes.broker import binary
from support.nodes.ctl import ctl, ok, refused, run
from support.nodes.edge import Edge, mqtt
from support.nodes.federation_peers import send_all
from support.nodes.fleet import GATEWAY, Fleet, join
from support.nodes.ports import free_port
from support.nodes.releases import KEEP_ROLLBACK
from support.servers.gate import Gate
from support.waiting import eventually

SHORT_TRIAL = "federation.gateway.trial_period = 2s\n"    # only for trials that must fail
GOOD = "mqtt.max_topic_levels = 20\n"


def server_at(port):
    return f'federation.links.cloud.server = "127.0.0.1:{port}"\n'


def fleet_file(edge, name):
    return edge.data_dir / "fleet" / name


@pytest.mark.slow
def test_a_bundle_reaches_its_label_in_waves():
    with Fleet() as fleet:
        edges = [fleet.gateway(name, "", "--label", "ovens") for name in ("basel", "bern")]
        other = fleet.gateway("chur")
        rollout = fleet.roll_out(fleet.sign("bundle", GOOD, "--label", "ovens"), "--wave-size", 1)
        for name in ("basel", "bern"):
            fleet.await_stage(rollout, name, "done")
        assert all("max_topic_levels" in fleet_file(edge, "bundle.conf").read_text() for edge in edges)
        assert not fleet_file(other, "bundle.conf").exists()


@pytest.mark.slow
def test_a_bundle_that_cuts_the_link_is_rolled_back_and_halts_the_rollout():
    with Fleet() as fleet:
        edge, spared = fleet.gateway("basel", SHORT_TRIAL), fleet.gateway("bern", SHORT_TRIAL)
        rollout = fleet.roll_out(fleet.sign("bundle", server_at(free_port()), "--all"), "--wave-size", 1)
        fleet.await_stage(rollout, "basel", "rolled_back")
        eventually(lambda: fleet.rollout(rollout)["state"] == "halted")
        assert not fleet_file(spared, "bundle.state").exists()
        fleet.assert_data_flows(edge, "basel")


@pytest.mark.slow
def test_a_gateway_that_dies_in_a_trial_starts_with_the_last_good_settings():
    with Fleet() as fleet:
        edge = fleet.gateway("basel")
        fleet.roll_out(fleet.sign("bundle", server_at(free_port()), "--site", "basel"))
        state = fleet_file(edge, "bundle.state")
        eventually(lambda: state.exists() and '"trial"' in state.read_text())
        edge.kill9()
        edge.start()
        eventually(lambda: "federation_release_rolled_back" in edge.log_text())
        assert not fleet_file(edge, "bundle.conf").exists()
        fleet.assert_data_flows(edge, "basel")


@pytest.mark.slow
def test_a_bundle_is_tried_again_if_the_line_fails_in_its_trial():
    with Fleet() as fleet:
        edge, line = fleet.gateway("basel", SHORT_TRIAL), Gate(fleet.line.target)
        fleet.callback(line.close)
        fleet.line.target = free_port()    # the second trial cannot begin before the gateway has reconnected
        rollout = fleet.roll_out(fleet.sign("bundle", server_at(line.port), "--all"))
        eventually(lambda: "federation_release_rolled_back" in edge.log_text())
        edge.write_conf(edge.conf_file.read_text().replace(SHORT_TRIAL, ""))
        ok(edge, "conf", "reload")
        line.open()
        fleet.line.target = line.target
        fleet.await_stage(rollout, "basel", "done")


@pytest.mark.slow
def test_a_bundle_opens_and_closes_a_listener_only_with_consent():
    with Fleet() as fleet:
        edge = fleet.gateway("basel")
        opening = f'listeners.tcp.plant.bind = "127.0.0.1:{free_port()}"\n'
        row = fleet.await_stage(fleet.roll_out(fleet.sign("bundle", opening, "--all", "--version", 1)), "basel", "refused")
        assert "--opens tcp:plant" in row["reason"]
        fleet.await_stage(fleet.roll_out(fleet.sign("bundle", opening, "--all", "--version", 2, "--opens", "tcp:plant")), "basel", "done")
        row = fleet.await_stage(fleet.roll_out(fleet.sign("bundle", GOOD, "--all", "--version", 3)), "basel", "refused")
        assert "tcp:plant" in row["reason"]
        fleet.assert_data_flows(edge, "basel")


@pytest.mark.slow
def test_only_the_faults_that_a_bundle_adds_refuse_it():
    rule = "rule_engine.rules.{}.sql = \"SELECT schema_decode('none', payload) AS p FROM t\"\n"
    with Fleet() as fleet:
        fleet.gateway("basel", rule.format("old"))
        fleet.await_stage(fleet.roll_out(fleet.sign("bundle", GOOD, "--all", "--version", 1)), "basel", "done")
        row = fleet.await_stage(fleet.roll_out(fleet.sign("bundle", rule.format("new"), "--all", "--version", 2)), "basel", "refused")
        assert "rule_engine.rules.new" in row["reason"]


@pytest.mark.slow
def test_a_site_gets_no_older_bundle_and_none_for_another_site():
    with Fleet() as fleet:
        edge, other = fleet.gateway("basel"), "mqtt.max_topic_levels = 30\n"
        foreign = fleet.roll_out(fleet.sign("bundle", other, "--site", "bern", "--version", 9), "--wave-size", 0)
        fleet.await_stage(fleet.roll_out(fleet.sign_unchecked({"mqtt": {"max_topic_levels": 20}}, site="basel", version="5")), "basel", "done")    # no layer, as of 0.3.0
        assert "higher --version" in refused(fleet.cloud, "rollouts", "start", fleet.sign("bundle", other, "--site", "basel", "--version", 4))
        fleet.await_stage(fleet.roll_out(fleet.sign_unchecked({"mqtt": {"max_topic_levels": 30}}, version="3"), "--wave-size", 0), "basel", "superseded")
        assert fleet.rollout(foreign)["sites"] == []
        assert fleet.site("basel")["bundle"]["version"] == "5" and "30" not in fleet_file(edge, "bundle.conf").read_text()


@pytest.mark.slow
def test_a_site_that_was_away_beyond_its_certificate_renews_takes_the_newest_bundle_only_and_drains():
    with Fleet("federation.fleet.certificate_lifetime = 3s") as fleet:
        edge, reader = fleet.gateway("basel", "log.level = info\n"), mqtt(fleet.cloud.port(), "reader", "plant/basel/#")
        fleet.line.close()
        expired, sent = time.time() + 4, [b"%d" % i for i in range(20)]
        fleet.cloud.change("certificate_lifetime = 3s", "certificate_lifetime = 90d")
        send_all(mqtt(edge.port(), "device"), (("plant/basel/oven", payload) for payload in sent))
        edge.stop()
        rollouts = [fleet.roll_out(fleet.sign("bundle", f"mqtt.max_topic_levels = 2{v}\n", "--all", "--version", v)) for v in (1, 2)]
        eventually(lambda: time.time() > expired)
        fleet.line.open()
        edge.start()
        assert [reader.message().payload for _ in sent] == sent
        fleet.await_stage(rollouts[1], "basel", "done")
        assert re.findall(r"federation_release_on_trial kind=bundle version=(\d)", edge.log_text()) == ["2"]


@pytest.mark.slow
def test_a_download_that_a_power_cut_has_damaged_is_fetched_again():
    with Fleet() as fleet:
        edge = fleet.gateway("basel")
        fleet.await_stage(fleet.roll_out(fleet.sign("bundle", GOOD, "--all", "--version", 1)), "basel", "done")
        edge.stop()
        download, = fleet_file(edge, "files").glob("*/bundle")
        download.write_bytes(bytes(download.stat().st_size))
        rollout = fleet.roll_out(fleet.sign("bundle", GOOD, "--all", "--version", 2))
        edge.start()
        fleet.await_stage(rollout, "basel", "done")
        assert "federation_release_refused" not in edge.log_text()


@pytest.mark.parametrize("settings, complaint", [
    ("mqtt.max_inflight = lots", "mqtt.max_inflight"),
    ("mqtt.max_inflihgt = 20", "the nearest known one is mqtt.max_inflight"),
    ("", "write {}"),
    ("# nothing { yet }\n", "write {}"),
    ("{}", None),
    ("auth.allow_anonymous = false", "a bundle has the keys of mainspring.conf"),
    ('rule_engine.rules.r.sql = "SELEC 1"', "rule_engine.rules.r.sql"),
    ('actions.http.a { connector = local, parameters.path = "/${site}" }\nfederation.links.cloud.max_rate = 1MB\n'
     'rule_engine.rules { r { sql = "SELECT * FROM \\"plant/${site}/#\\"", actions = ["http:other"] }, old.enable = false }', None),
], ids=["value", "key", "no_bytes", "only_a_comment", "empty", "nanomq_key", "sql", "depends_on_the_gateway"])
def test_sign_refuses_what_no_gateway_would_accept(tmp_path, settings, complaint):
    (tmp_path / "bundle.conf").write_text(settings)
    run("sign", "key", tmp_path / "key")
    result = run("sign", "bundle", tmp_path / "bundle.conf", "--key", tmp_path / "key", "--all", "--out", tmp_path / "signed")
    assert (result.returncode, (tmp_path / "signed").exists()) == ((1, False) if complaint else (0, True)), result.stderr
    assert (complaint or "") in result.stderr


def test_sign_leads_to_the_secret_and_warns_of_a_bundle_that_lacks_it(tmp_path):
    key, secret, source = tmp_path / "key", tmp_path / "secret", tmp_path / "bundle.conf"
    for verb, file, hint in (("key", key, "sign secret"), ("secret", secret, "federation.fleet.bundle_secret")):
        created, again = run("sign", verb, file), run("sign", verb, file)
        assert hint in created.stderr and (again.stdout, again.stderr) == (created.stdout, "") and len(created.stdout.split()) == 1
    password = 'connectors.mqtt.mes { server = "127.0.0.1:1", password = t0ken }'
    for settings, options, warning in ((password, ("--no-secret",), "can read them with the public signing key"),
                                       (GOOD, ("--file", source, "--no-secret"), "are not protected"), (GOOD, (), ""), (password, ("--secret", secret), "")):
        source.write_text(settings)
        result = run("sign", "bundle", source, "--key", key, "--all", "--out", tmp_path / "signed", *options)
        assert result.returncode == 0 and warning in result.stderr and ("not protected" in result.stderr) == bool(warning), result.stderr
    assert b"t0ken" not in (tmp_path / "signed").read_bytes()
    refused = run("sign", "bundle", source, "--key", key, "--all", "--out", tmp_path / "open")
    assert refused.returncode == 1 and "--secret FILE" in refused.stderr and not (tmp_path / "open").exists()


@pytest.mark.slow
def test_an_update_is_refused_if_the_disk_has_no_room_for_it():
    with Fleet() as fleet:
        edge = Edge(GATEWAY + "federation.gateway.updates = install\n", options=("--set", "durable.disk_reserve=1000000GB"))
        assert join(edge, fleet.invite("basel")).returncode == 0
        fleet.enter_context(edge)
        fleet.await_connected("basel")
        update = fleet.sign("update", "#!/bin/sh\n", "--all", "--version", "99.0.0",
                            "--architecture", fleet.site("basel")["update"]["architecture"])
        assert "no room" in fleet.await_stage(fleet.roll_out(update), "basel", "refused")["reason"]
        assert not list(fleet_file(edge, "files").glob("*/*"))


def test_the_cloud_refuses_a_file_that_is_unsigned_or_signed_by_a_stranger():
    with Fleet() as fleet:
        stranger, plain = fleet.cloud.folder / "stranger.key", fleet.cloud.folder / "plain.conf"
        run("sign", "key", stranger)
        plain.write_text(GOOD)
        for file in (plain, fleet.sign("bundle", GOOD, "--all", key=stranger)):
            assert ctl(fleet.cloud, "rollouts", "start", file).returncode != 0


@pytest.mark.slow
def test_a_gateway_refuses_a_bundle_signed_by_a_key_that_only_the_cloud_trusts():
    with Fleet() as fleet:
        edge, stranger = fleet.gateway("basel"), fleet.cloud.folder / "stranger.key"
        fleet.cloud.change(fleet.public_key, run("sign", "key", stranger).stdout.split()[-1])
        signed = fleet.sign("bundle", GOOD, "--all", key=stranger)
        eventually(lambda: ctl(fleet.cloud, "rollouts", "start", signed).returncode == 0)
        eventually(lambda: fleet.site("basel")["bundle"].get("state") == "refused")
        assert not fleet_file(edge, "bundle.conf").exists()


@pytest.mark.slow
def test_an_update_that_does_not_start_is_rolled_back_and_a_good_one_is_kept_until_it_is_reverted():
    with Fleet() as fleet:
        edge = fleet.gateway("basel", "federation.gateway { updates = install, trial_period = 30s }\n")

        def update(version, start):
            program = f'#!/bin/sh\ncase "$*" in *start*) {start};; esac\nexec {binary()} "$@"\n'
            return fleet.roll_out(fleet.sign("update", program, "--all", "--version", version,
                                             "--architecture", fleet.site("basel")["update"]["architecture"]))

        fleet.await_stage(update("98.0.0", "exit 1"), "basel", "rolled_back")
        installed, good = fleet.site("basel")["update"]["version"], update("99.0.0", ":")
        fleet.await_stage(good, "basel", "done")
        assert "99.0.0" in fleet_file(edge, "update.state").read_text()
        ok(fleet.cloud, "rollouts", "revert", str(good))
        fleet.await_stage(good, "basel", "reverted")
        assert fleet.site("basel")["update"]["version"] == installed
        fleet.assert_data_flows(edge, "basel")


@pytest.mark.slow
def test_a_misspelt_key_halts_a_rollout_until_it_is_resumed_even_if_the_site_takes_another_bundle():
    with Fleet() as fleet:
        fleet.gateway("basel", "", "--label", "ovens")
        fleet.gateway("bern", "", "--label", "ovens")
        bad = fleet.roll_out(fleet.sign_unchecked({"mqtt": {"max_topic_levls": 20}}, label="ovens", version="1"))
        first = eventually(lambda: fleet.rollout(bad).get("halted_by"))
        second = "bern" if first == "basel" else "basel"
        assert "the nearest known one is mqtt.max_topic_levels" in fleet.await_stage(bad, first, "refused")["reason"]
        good = fleet.roll_out(fleet.sign("bundle", GOOD, "--site", first, "--version", 2))
        fleet.await_stage(good, first, "done")
        eventually(lambda: fleet.rollout(good)["state"] == "released")
        assert fleet.rollout(bad)["halted_by"] == first
        fleet.await_stage(bad, second, "pending")
        ok(fleet.cloud, "rollouts", "resume", str(bad))
        fleet.await_stage(bad, second, "refused")


@pytest.mark.slow
def test_a_bundle_brings_rules_access_rules_devices_and_a_setting_that_needs_a_restart():
    settings = r"""
        durable.on_write_error = stop
        rule_engine.rules.up { sql = "SELECT payload FROM \"raw/#\""
                               actions = [{ function = republish, args { topic = "plant/${site}/raw", payload = "${payload}", qos = 1 } }] }
        authorization.sources = [{ type = file, rules = "{deny, all, publish, [\"raw/denied\"]}. {allow, all}." }]
        devices.press { driver = modbus, topic = "local/press", tcp = "127.0.0.1:%d", tags.speed.address = 0 }"""
    with Fleet() as fleet:
        edge = fleet.gateway("basel", "log.level = info\nfederation.links.cloud.heartbeat = 2s\n")
        fleet.await_stage(fleet.roll_out(fleet.sign("bundle", settings % free_port(), "--all")), "basel", "unproven")
        assert "restarts=true" in edge.log_text()
        with mqtt(fleet.cloud.port(), "reader", "plant/basel/raw") as reader, mqtt(edge.port(), "plc") as plc:
            assert plc.publish("raw/denied", b"1", 1).code == 0x87
            plc.publish("raw/allowed", b"2", 1)
            assert reader.message().payload == b"2"
        eventually(lambda: "press" in str(fleet.api.get("/federation/sites/basel/devices").json))


@pytest.mark.slow
def test_the_old_program_can_read_what_an_update_has_acknowledged_in_its_trial():
    """A limit on the feature level stands for the old release. The update has no limit, and cannot reach the cloud."""
    with Fleet() as fleet:
        edge = fleet.gateway("basel", "federation.gateway.updates = install\nmainspring." + KEEP_ROLLBACK)
        old, new = edge.conf_file.read_text(), edge.folder / "new.conf"
        new.write_text(GATEWAY + server_at(free_port()))
        program = f'#!/bin/sh\ncase "$*" in *start*) cp {new} {edge.conf_file};; esac\nexec {binary()} "$@"\n'
        fleet.roll_out(fleet.sign("update", program, "--all", "--version", "99.0.0",
                                  "--architecture", fleet.site("basel")["update"]["architecture"]))
        eventually(lambda: edge.log_text().count(" is started") == 2)
        assert mqtt(edge.port(), "plc").publish("plant/basel/oven", b"in the trial", 1).code == 0
        edge.stop()
        edge.write_conf(old)
        reader = mqtt(fleet.cloud.port(), "reader", "plant/basel/#")
        edge.start()
        assert reader.message().payload == b"in the trial"
