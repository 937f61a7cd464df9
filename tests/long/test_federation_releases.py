"""Links between this build and the earlier releases, in both roles, and a queue of such a release that is sent after an upgrade."""
import time

import pytest

from integration.edge.test_relay import A, Plant, reasons
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.completeness import ACTION, Cloud, await_backlog_at
from support.nodes.data_path import action, rule
from support.nodes.federation_peers import REFUSE, HandmadeSite, Site, accepting, client, hello, send_all, until
from support.nodes.releases import old_writer, previous_program, use_old_writer, use_this_build
from support.servers.authority import Authority
from support.waiting import eventually

SMALL = "log.console.level = info\nnode.workers = 1\ndurable.shards = 1\nmqtt.max_packet_size = 4MB\n"
PLAIN = rule("r", 'SELECT 100 div payload.n AS value FROM "plant/#"', ACTION)
LEVEL_OF_0_4 = "cluster.link.feature_level = 13\n"
TOPICS = 'up = [{ topic = "plant/basel/up", priority = %s }, { topic = "plant/basel/alarm", priority = high }], down = [{ topic = "plant/basel/down" }]'


def broker_of(program, conf):
    broker = Broker(SMALL + conf)
    broker.program = program
    return broker


def payloads(messages):
    return [m.payload for m in messages]


@pytest.mark.parametrize("old_end", ["site", "cloud"])
def test_the_last_release_exchanges_small_and_large_messages(tmp_path, old_end):
    authority, programs = Authority(tmp_path, "sites"), {old_end: previous_program()}
    with broker_of(programs.get("cloud"), accepting(authority)) as cloud, \
            Site(authority, "basel", cloud, TOPICS % "normal", make=lambda link: broker_of(programs.get("site"), link)) as site:
        site.connect()
        for sender, receiver, topic in ((site.broker, cloud, "plant/basel/up"), (cloud, site.broker, "plant/basel/down")):
            reader, sent = client(receiver, "", topic), [b"small", bytes(2000000)]
            send_all(client(sender, ""), ((topic, payload) for payload in (*sent, b"end")))
            assert payloads(until(reader, b"end")) == sent


@pytest.mark.parametrize("level", [11, 12])
def test_a_backlog_of_a_release_keeps_its_order_through_an_upgrade_with_new_priorities(tmp_path, level):
    authority, sent = Authority(tmp_path, "sites"), [b"%0200d" % i for i in range(310)]
    with broker_of(previous_program(), accepting(authority)) as cloud, \
            Site(authority, "basel", cloud, TOPICS % "low", make=lambda link: use_old_writer(broker_of(None, link), level)) as site:
        edge, reader = site.broker, client(cloud, "", "plant/basel/up")
        site.connect()
        site.cut()
        send_all(client(edge, ""), (("plant/basel/up", payload) for payload in sent[:300]))
        edge.stop()
        use_this_build(edge)
        edge.write_conf(edge.conf_file.read_text().replace("priority = low", "priority = high"))
        edge.start()
        send_all(client(edge, ""), (("plant/basel/up", payload) for payload in (*sent[300:], b"end")))
        site.connect()
        assert payloads(until(reader, b"end")) == sent


def test_what_release_0_4_did_not_deliver_is_not_called_complete_after_an_upgrade(tmp_path):
    def await_time(part):
        api, moment_ms = Api(cloud).login(), time.time() * 1000
        return eventually(lambda: [row for row in api.get("/federation/completeness").json if part(row).get("complete_until_ms", 0) > moment_ms], pause=0.2)[0]

    def upgrade():
        cloud.stop()
        cloud.program = None
        cloud.write_conf(conf)
        site.gate.target = cloud.start().port("ssl:sites")

    authority, log = Authority(tmp_path, "sites"), action("disk_log", "plant", f'filepath = "{tmp_path}/records"', 'template = "${.}"')
    with broker_of(old_writer(), LEVEL_OF_0_4 + accepting(authority) + log) as cloud, \
            Site(authority, "basel", cloud, TOPICS % "normal" + ", heartbeat = 1s", make=lambda link: broker_of(previous_program(), link)) as site:
        conf, api = cloud.conf_file.read_text().replace(LEVEL_OF_0_4, ""), Api(cloud).login()
        site.connect()
        assert api.put("/rules/plant", {"enable": False}).status == 200
        send_all(client(site.broker, ""), [("plant/basel/up", b"missed")])
        missed_ms = time.time() * 1000
        await_time(lambda row: row)
        assert api.put("/rules/plant", {"enable": True}).status == 200
        upgrade()
        assert await_time(lambda row: row["actions"][0])["actions"][0]["complete_from_ms"] > missed_ms


def test_the_gaps_that_release_0_4_stored_with_a_rule_outlast_the_upgrade(tmp_path):
    with Cloud(tmp_path, PLAIN + LEVEL_OF_0_4, program=old_writer(), site_program=previous_program()) as cloud:
        now_ms = cloud.now_ms()
        before_the_site = {"from_ms": 1000, "to_ms": 2000, "behind": []}
        period = {"from_ms": now_ms - 60_000, "to_ms": now_ms, "behind": [{"site": "b", "from_ms": 5000}, {"site": "a", "from_ms": now_ms - 90_000}]}
        assert cloud.api.put("/rules/r", {"metadata": {"disabled_periods": [before_the_site, period, "text", {"to_ms": -1, "behind": [1]}]}}).status == 200
        cloud.await_arrival()
        cloud.restart(LEVEL_OF_0_4, "")
        assert [(gap["from_ms"], gap["to_ms"], gap["reasons"]) for gap in cloud.settle()["known_gaps"]] == [(now_ms - 90_000, now_ms, ["rule_disabled"])]


@pytest.mark.parametrize("earlier", ((0, 1), (0,)), ids=("with_records", "only_failures"))
def test_the_start_of_recording_direct_messages_is_stated_and_is_no_gap(tmp_path, earlier):
    level_14 = "cluster.link.feature_level = 14\n"
    with Cloud(tmp_path, PLAIN + level_14, sites="", program=old_writer()) as cloud:
        cloud.publish("own", *({"n": n} for n in earlier))
        after_ms = cloud.now_ms()
        cloud.restart(level_14, "", stopped_s=60)
        cloud.publish("own", {"n": 1})
        entry = cloud.settle("$direct")
        assert entry["known_gaps"] == [] and entry["complete_from_ms"] == 0 and after_ms < entry["recorded_from_ms"] < cloud.now_ms()


def test_a_site_before_the_last_release_is_refused_by_name(tmp_path):
    authority = Authority(tmp_path, "sites")
    with Broker(accepting(authority)) as cloud, HandmadeSite(authority, "basel", cloud) as site:
        site.send_frames(hello(1, release=b"0.7.0"))
        assert site.next_frame(REFUSE) == b"site basel runs release 0.7.0, and needs 0.8.0 or later"


def test_what_a_gateway_sent_before_the_cloud_was_upgraded_stays_with_the_relay(tmp_path):
    level = "cluster.link.feature_level = 16\n"    # at that level, the cloud lists no site behind a relay
    conf = level + 'federation.repair.topic_filter = "plant/#"\n' + rule("r", 'SELECT 1 div payload.n AS checked FROM "plant/#"', ACTION)
    plant = Plant(tmp_path, conf)
    plant.broker.program = previous_program()
    with plant:
        dmz, gateway = plant.add("dmz"), plant.add(A)
        failed_ms = plant.now_ms()
        plant.publish(A, {"n": 0})
        await_backlog_at(dmz.broker, "a")
        assert reasons(plant.settle("dmz")) == [["rule_failed"]] and plant.listed() == ["dmz"]
        plant.restart(level, "")
        gateway.gate.target = dmz.broker.port("ssl:sites")
        assert plant.api.post("/cluster/feature_level/raise", {}).status < 300
        from_ms = plant.settle(A)["complete_from_ms"]
        repair = plant.api.post(f"/federation/sites/{A}/repairs", {"action": ACTION, "from": "earliest"}).json
        eventually(lambda: plant.api.get(f"/stream_replays/{repair['id']}").json["status"] == "done", pause=0.3)
        assert failed_ms < from_ms == plant.settle(A)["complete_from_ms"]
