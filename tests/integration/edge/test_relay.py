"""Gateways behind a broker in a DMZ: the cloud knows of them what it would know over a direct link."""
import os
import shutil

import pytest

from support.nodes.completeness import ACTION, Clock, Cloud
from support.nodes.ctl import ok, refused
from support.nodes.data_path import rule
from support.nodes.federation_peers import HELLO, HandmadeSite, Site, accepting, await_log, client, frame, hello, number, retained
from support.nodes.plant_and_cloud import federation_of
from support.nodes.ports import free_port
from support.waiting import eventually

MINUTES = "TumblingWindow(minute, 1)"
MANAGED = "federation.gateway.link = cloud\n"
A, B = "dmz:a", "dmz:b"


class Plant(Cloud):
    """The site dmz, and gateways behind it. Each publishes below plant/NAME, with the name that it has in the cloud."""

    def __init__(self, folder, conf="", granted=(A, B)):
        grant = ", ".join(f'"plant/{name}/#"' for name in granted)
        super().__init__(folder, f"federation.accept {{ sites = [dmz], up = [{grant}], down = [{grant}] }}\n{conf}", sites="")

    def add(self, name, topics="", conf=""):
        """Connects a site to the one whose name its own begins with."""
        above, _, own = name.rpartition(":")
        accept = f'federation.accept {{ up = ["plant/{name}:${{site}}/#", "plant/{name}:${{site}}:c/#"], down = ["plant/{name}:${{site}}/#"] }}'
        topics = topics or f'up = [{{ topic = "plant/{name if above else "+"}/#" }}]'
        site = Site(self.authority, own, self.sites[above].broker if above else self.broker, topics + ", heartbeat = 1s", accepting(self.authority, accept) + conf)
        self.sites[name] = self.enter_context(site)
        site.connect()
        return site

    def site(self, name):
        return self.api.get(f"/federation/sites/{name}").json

    def listed(self):
        return [site["name"] for site in self.api.get("/federation/sites").json]

    def alarms(self):
        return [alarm["name"] for alarm in self.api.get("/alarms?activated=true").json["data"]]

    def counts(self, name):
        return [(record["site"], record["n"], *record.get("incomplete", ())) for record in self.records() if record["name"] == name]

    def await_relayed_times(self):
        for _ in range(4):    # heartbeats: the relay repeats the times, and then proves them
            self.await_arrival("dmz")

    def begin_a_minute(self):
        self.skip(61 - self.now_ms() // 1000 % 60)


def counting(name, more=""):
    return rule(name, f"""SELECT '{name}' AS name, topic(2) AS site, count(*) AS n FROM "plant/#" GROUP BY topic(2), {MINUTES} {more}""", ACTION)


def reasons(entry):
    return [gap["reasons"] for gap in entry["known_gaps"]]


def test_a_gateway_that_is_cut_off_keeps_its_time_and_its_windows_and_delays_no_neighbour(tmp_path):
    with Plant(tmp_path, counting("count") + counting("silence", "HAVING n = 0 WITH KeyTimeout(minute, 2)")) as plant:
        for name in ("dmz", A, B):
            plant.add(name)
        plant.begin_a_minute()
        for name in (A, B):
            plant.publish(name, {}, {})
            plant.await_arrival(name)
        plant.sites[A].cut()
        cut_ms = plant.now_ms()
        plant.publish(A, *[{}] * 8)
        plant.begin_a_minute()
        plant.publish(A, {})
        plant.publish(B, {})
        plant.begin_a_minute()
        plant.settle(B)
        assert plant.counts("count") == [(B, 2), (B, 1)] and plant.counts("silence") == []
        assert plant.rows()[A]["complete_until_ms"] < cut_ms and plant.site(A)["state"] == "disconnected"

        plant.sites[A].connect()
        assert reasons(plant.settle(A)) == []
        assert plant.counts("count")[2:] == [(A, 10), (A, 1)] and plant.counts("silence") == []


@pytest.mark.parametrize("is_last_time_known", [pytest.param(True, marks=pytest.mark.slow), False])
def test_the_windows_of_a_cut_off_gateway_stay_open_when_the_relays_clock_falls_behind(is_last_time_known, tmp_path):
    """As when the relay's machine is paused. The gateway's last time reaches the cloud before or after the pause."""
    with Plant(tmp_path, counting("count")) as plant:
        relay, gateway = plant.add("dmz"), plant.add(A)
        plant.begin_a_minute()
        plant.publish(A, {})
        plant.await_arrival(A)
        if not is_last_time_known:
            relay.cut()
            moment_ms = plant.now_ms()
            eventually(lambda: federation_of(relay.broker)["sites"][0]["complete_until_ms"] > moment_ms, pause=0.3)
        gateway.cut()
        cut_ms = plant.now_ms()
        plant.publish(A, {})
        if is_last_time_known:
            plant.await_relayed_times()
        plant.skip(120, [plant.broker])
        if not is_last_time_known:
            relay.connect()
        plant.await_relayed_times()
        assert plant.counts("count") == [] and plant.rows()[A]["complete_until_ms"] < cut_ms
        for site in plant.sites.values():
            site.broker.advance_clock(120)
        gateway.connect()
        assert reasons(plant.settle(A)) == [] and plant.counts("count") == [(A, 2)]


@pytest.mark.parametrize("lands_s", [-60, pytest.param(-2, marks=pytest.mark.slow)])
def test_the_windows_of_a_cut_off_gateway_stay_open_when_the_relays_clock_is_set_back(lands_s, tmp_path):
    """The clock lands before the gateway's last time, and then passes it again. After the long step, the relay connects anew."""
    with Plant(tmp_path, counting("count")) as plant:
        relay = plant.add("dmz")
        clock = Clock(tmp_path / "clock", relay.broker)
        clock.set(600)    # the certificates are not valid before today's true time
        relay.broker.restart()
        gateway = plant.add(A)
        plant.begin_a_minute()
        plant.publish(A, {})
        plant.await_arrival(A)
        gateway.cut()
        plant.publish(A, {})
        plant.skip(120)
        plant.await_relayed_times()
        last_ms = federation_of(relay.broker)["sites"][0]["complete_until_ms"]
        clock.set((last_ms - plant.now_ms()) // 1000 + lands_s)
        plant.await_relayed_times()
        if lands_s == -60:
            relay.cut()
            plant.skip(60)
            relay.connect()
            plant.await_relayed_times()
        assert plant.counts("count") == []
        gateway.connect()
        assert reasons(plant.settle(A)) == [] and plant.counts("count") == [(A, 2)]


def test_an_absent_gateway_keeps_its_time_when_the_clouds_clock_goes_back_less_far(tmp_path):
    plant = Plant(tmp_path)
    clock = Clock(tmp_path / "clock", plant.broker)
    clock.set(30)
    plant.ahead_s += 30
    with plant:
        plant.add("dmz")
        gateway = plant.add(A)
        plant.await_arrival(A)
        gateway.cut()
        plant.skip(120)
        plant.await_relayed_times()
        last_ms = plant.rows()[A]["complete_until_ms"]
        clock.set(0)
        plant.ahead_s -= 30
        eventually(lambda: plant.rows()["dmz"].get("complete_until_ms", 0) <= plant.now_ms(), pause=0.3)
        plant.await_relayed_times()
        assert plant.rows()[A].get("complete_until_ms") == last_ms


def test_a_gateways_time_catches_up_although_the_relays_clock_stays_behind(tmp_path):
    with Plant(tmp_path) as plant:
        for name in ("dmz", A):
            plant.add(name)
        plant.await_arrival(A)
        plant.skip(3600, [plant.broker])
        plant.await_arrival(A)
        assert plant.rows()[A]["complete_until_ms"] <= plant.now_ms()


def test_a_loss_on_either_hop_is_a_gap_and_marks_the_windows(tmp_path):
    def overflow(name):
        site = plant.sites[name]
        plant.begin_a_minute()
        plant.publish(A, {})
        plant.await_arrival(A)
        site.cut()
        eventually(lambda: plant.publish(A, *[{"padding": os.urandom(8000).hex()}] * 20) or "federation_dropping/cloud" in ok(site.broker, "alarms", "list"), pause=0.5)
        plant.begin_a_minute()
        site.connect()
        return plant.settle(A)

    limit = ", queues.normal { max_bytes = 200KB, overflow = drop_oldest }"
    with Plant(tmp_path, counting("count")) as plant:
        plant.add("dmz", 'up = [{ topic = "plant/#" }]')
        plant.add(A, f'up = [{{ topic = "plant/{A}/#" }}]' + limit)
        plant.add(B)
        assert reasons(overflow(A)) == [["queue_full"]] and reasons(plant.settle(B)) == []
        plant.sites["dmz"].broker.change("heartbeat = 1s", "heartbeat = 1s" + limit)
        plant.sites[A].broker.change(limit, "")
        plant.skip(60)
        plant.settle(A)
        assert reasons(overflow("dmz")) == [["queue_full"]] * 2 and reasons(plant.settle(B)) == [["queue_full"]]
        assert [marks for _, _, *marks in plant.counts("count")] == [["site_dropped"]] * 2


def test_a_repair_closes_the_gap_of_one_gateway(tmp_path):
    sql = 'SELECT payload.n AS n, 1 div payload.n AS checked FROM "plant/#"'
    with Plant(tmp_path, 'federation.repair.topic_filter = "plant/#"\n' + rule("r", sql, ACTION)) as plant:
        await_log(plant.broker, "repair_stream_ready")
        for name in ("dmz", A, B):
            plant.add(name)
        plant.publish(A, {"n": 0})
        plant.publish(B, {"n": 1})
        assert [reasons(plant.settle(name)) for name in (A, B, "dmz")] == [[["rule_failed"]], [], []]
        plant.broker.change("1 div", "1 +")
        plant.settle(A)
        ok(plant.broker, "federation", "repair", A, ACTION, "earliest")
        eventually(lambda: plant.entry(A).get("complete_from_ms") == 0 and reasons(plant.entry(A)) == [], pause=0.3)
        assert [record["n"] for record in plant.records()] == [1, 0]


def test_the_cloud_shows_a_gateways_devices_and_alarms_and_runs_only_commands_that_read(tmp_path):
    device = f'devices.press {{ driver = modbus, topic = "plant/{A}/press", tcp = "127.0.0.1:{free_port()}", tags.speed.address = 0 }}\n'
    with Plant(tmp_path) as plant:
        plant.add("dmz", conf=MANAGED)
        gateway = plant.add(A, conf=MANAGED + device + 'federation.gateway.allow_commands = ["clients kick"]')
        eventually(lambda: [(each["name"], bool(each["reason"])) for each in plant.api.get(f"/federation/sites/{A}/devices").json
                            if isinstance(each, dict)] == [("press", True)])
        assert plant.listed() == ["dmz", A] and plant.site(A)["via"] == "dmz"
        assert f"Site({A}, status=active, state=connected" in ok(plant.broker, "sites", "list")
        gateway.broker.hurry_until(lambda: "press" in ok(gateway.broker, "alarms", "list"), 10)
        eventually(lambda: any(name.startswith(f"federation_site_alarms/{A}/") and "press" in name for name in plant.alarms()))

        eventually(lambda: plant.site(A)["state"] == "connected")
        with client(gateway.broker, "oven"):
            assert "oven" in ok(plant.broker, "--site", A, "clients", "list")
            assert "Site(a," in ok(plant.broker, "--site", "dmz", "sites", "list")
            assert "only commands that read" in refused(plant.broker, "--site", A, "clients", "kick", "oven")
            assert "only commands that read" in refused(plant.broker, "--site", "dmz", "sites", "retire", "a")
        for action in ("suspend", "retire"):
            assert "the site is behind dmz" in refused(plant.broker, "sites", action, A)

        gateway.cut()
        eventually(lambda: f"federation_site_down/{A}" in plant.alarms() or plant.skip(31), pause=3)
        eventually(lambda: {"federation_site_down", "federation_site_alarms"} <= {alarm["name"].split("/")[0] for alarm in plant.site("dmz")["health"]["alarms"]})
        plant.await_arrival("dmz")
        assert not [name for name in plant.alarms() if name.startswith("federation_site_alarms/dmz/federation_site_")]
        ok(plant.sites["dmz"].broker, "sites", "retire", "a")
        eventually(lambda: plant.listed() == ["dmz"] and not any(A in name for name in plant.alarms()))


def test_a_relay_speaks_only_within_its_grant(tmp_path):
    """The gateway a is cut off. Its filter and that of the relay cover the topics of the cloud's own client, but the grant does not."""
    own = rule("own", f"""SELECT 'own' AS name, 'own' AS site, count(*) AS n FROM "plant/own/#" GROUP BY {MINUTES}""", ACTION)
    with Plant(tmp_path, own, granted=[A]) as plant:
        plant.add("dmz")
        plant.add(B)
        gateway = plant.add(A, 'up = [{ topic = "plant/#" }]')
        plant.await_arrival(A)
        assert plant.listed() == ["dmz", A]
        gateway.cut()
        plant.publish("own", {})
        plant.begin_a_minute()
        assert eventually(lambda: plant.counts("own")) == [("own", 1)]


def test_gateways_stay_listed_through_a_restart_and_a_lost_disk_of_the_relay_until_they_are_retired(tmp_path):
    with Plant(tmp_path, counting("count")) as plant:
        dmz, gateway = plant.add("dmz"), plant.add(A)
        until_ms = plant.settle(A)["complete_until_ms"]
        for site in (gateway, dmz):
            plant.settle("dmz")
            site.cut()
        plant.restart()
        assert plant.rows()[A]["complete_until_ms"] >= until_ms
        dmz.broker.stop()
        shutil.rmtree(dmz.broker.data_dir)
        dmz.broker.start()
        dmz.connect()
        plant.await_arrival("dmz")
        assert reasons(plant.rows()[A]) == [["new_incarnation"]]
        ok(plant.broker, "sites", "retire", A)
        assert plant.listed() == ["dmz"]


def test_the_state_of_a_gateway_is_unknown_while_its_relay_is_away(tmp_path):
    with Plant(tmp_path) as plant:
        dmz = plant.add("dmz")
        plant.add(A).broker.change("heartbeat = 1s", "heartbeat = 1m")
        eventually(lambda: plant.site(A).get("connects") == 2 and plant.site(A)["state"] == "connected")
        dmz.cut()
        eventually(lambda: plant.site("dmz")["state"] == "disconnected")
        assert plant.site(A)["state"] == "unknown"
        dmz.connect()
        eventually(lambda: plant.site(A)["state"] == "connected")


def test_times_cross_two_relays(tmp_path):
    deep = A + ":c"
    with Plant(tmp_path, counting("count"), granted=[deep]) as plant:
        plant.add("dmz")
        plant.add(A, 'up = [{ topic = "plant/#" }]')
        gateway = plant.add(deep)
        plant.begin_a_minute()
        plant.publish(deep, {})
        plant.await_arrival(deep)
        gateway.cut()
        cut_ms = plant.now_ms()
        plant.publish(deep, {})
        plant.begin_a_minute()
        plant.await_arrival(A)
        assert plant.rows()[deep]["complete_until_ms"] < cut_ms
        gateway.connect()
        assert reasons(plant.settle(deep)) == [] and plant.counts("count") == [(deep, 2)]


def test_a_retained_topic_that_both_ends_change_in_an_outage_ends_with_the_gateways_value(tmp_path):
    both = f'up = [{{ topic = "plant/{A}/#" }}], down = [{{ topic = "plant/{A}/#" }}]'
    topic = f"plant/{A}/mode"
    with Plant(tmp_path) as plant:
        dmz, gateway = plant.add("dmz", both), plant.add(A, both)
        plant.await_arrival(A)
        dmz.cut()
        for broker, value in ((gateway.broker, b"manual"), (plant.broker, b"automatic")):
            with client(broker, "") as writer:
                writer.publish(topic, value, 1, retain=True)
        dmz.connect()
        plant.await_arrival(A)
        eventually(lambda: [retained(broker, topic) for broker in (plant.broker, dmz.broker, gateway.broker)] == [{topic: b"manual"}] * 3)


def test_a_malformed_description_of_a_site_ends_the_link(tmp_path):
    relay, can_relay = 16, 1 | 128
    with Plant(tmp_path) as plant, HandmadeSite(plant.authority, "dmz", plant.broker) as dmz:
        dmz.send_frames(frame(HELLO, hello(1, ["plant/#"])[5:] + number(can_relay, 8)))
        dmz.next_frame(HELLO)
        dmz.send_frames(frame(relay, b"\0" + number(3, 4) + b"abc"))
        await_log(plant.broker, "malformed RELAY frame")
        assert plant.listed() == ["dmz"]
