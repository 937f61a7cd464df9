"""Links between this build and the earlier releases, in both roles, and a queue of such a release that is sent after an upgrade."""
import time

import pytest

from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.completeness import ACTION, Cloud
from support.nodes.ctl import ok
from support.nodes.data_path import action, rule
from support.nodes.federation_peers import Site, accepting, client, gap_counts, send_all, until
from support.nodes.releases import program_of
from support.servers.authority import Authority
from support.waiting import eventually

SMALL = "log.console.level = info\nnode.workers = 1\ndurable.shards = 1\nmqtt.max_packet_size = 4MB\n"
TOPICS = 'up = [{ topic = "plant/basel/up", priority = %s }, { topic = "plant/basel/alarm", priority = high }], down = [{ topic = "plant/basel/down" }]'


def broker_of(program, conf):
    broker = Broker(SMALL + conf)
    broker.program = program
    return broker


def payloads(messages):
    return [m.payload for m in messages]


@pytest.mark.parametrize("old_end", ["site", "cloud"])
def test_the_releases_exchange_messages_and_a_large_one_becomes_a_gap(tmp_path, old_end):
    authority, programs = Authority(tmp_path, "sites"), {old_end: program_of("0.2.0")}
    with broker_of(programs.get("cloud"), accepting(authority)) as cloud, \
            Site(authority, "basel", cloud, TOPICS % "normal", make=lambda link: broker_of(programs.get("site"), link)) as site:
        site.connect()
        if old_end == "site":
            eventually(lambda: "management=unavailable" in ok(cloud, "sites", "list"))
        site.cut()
        for sender, receiver, topic in ((site.broker, cloud, "plant/basel/up"), (cloud, site.broker, "plant/basel/down")):
            reader = client(receiver, "", topic)
            reader.subscribe("$SYS/+/+/gap", 1)
            sent = [b"small", bytes(600000), b"end"]
            send_all(client(sender, "", version=4), ((topic, payload) for payload in (bytes(2000000), *sent)))
            site.connect()
            got = [reader.message() for _ in range(4)]
            assert [m.payload for m in got if m.topic == topic] == sent and gap_counts(got) == {"too_large": 1}
            site.cut()


@pytest.mark.parametrize("old_end", ["site", "cloud"])
def test_release_0_3_0_exchanges_small_and_large_messages(tmp_path, old_end):
    authority, programs = Authority(tmp_path, "sites"), {old_end: program_of("0.3.0")}
    with broker_of(programs.get("cloud"), accepting(authority)) as cloud, \
            Site(authority, "basel", cloud, TOPICS % "normal", make=lambda link: broker_of(programs.get("site"), link)) as site:
        site.connect()
        for sender, receiver, topic in ((site.broker, cloud, "plant/basel/up"), (cloud, site.broker, "plant/basel/down")):
            reader, sent = client(receiver, "", topic), [b"small", bytes(2000000)]
            send_all(client(sender, ""), ((topic, payload) for payload in (*sent, b"end")))
            assert payloads(until(reader, b"end")) == sent


@pytest.mark.parametrize("release", ["0.2.0", "0.3.0"])
def test_a_backlog_of_a_release_keeps_its_order_through_an_upgrade_with_new_priorities(tmp_path, release):
    authority, sent = Authority(tmp_path, "sites"), [b"%0200d" % i for i in range(310)]
    with broker_of(None, accepting(authority)) as cloud, \
            Site(authority, "basel", cloud, TOPICS % "low", make=lambda link: broker_of(program_of(release), link)) as site:
        edge, reader = site.broker, client(cloud, "", "plant/basel/up")
        site.connect()
        site.cut()
        send_all(client(edge, ""), (("plant/basel/up", payload) for payload in sent[:300]))
        edge.stop()
        edge.program = None
        edge.write_conf(edge.conf_file.read_text().replace("priority = low", "priority = high"))
        edge.start()
        send_all(client(edge, ""), (("plant/basel/up", payload) for payload in (*sent[300:], b"end")))
        site.connect()
        assert payloads(until(reader, b"end")) == sent


def test_what_release_0_4_did_not_deliver_is_not_called_complete_after_an_upgrade(tmp_path):
    def await_time(part):
        api, moment_ms = Api(cloud).login(), time.time() * 1000
        return eventually(lambda: [row for row in api.get("/federation/completeness").json if part(row).get("complete_until_ms", 0) > moment_ms], pause=0.2)[0]

    def restart(program, settings):
        cloud.stop()
        cloud.program = program
        cloud.write_conf(conf + settings)
        site.gate.target = cloud.start().port("ssl:sites")

    authority, old = Authority(tmp_path, "sites"), program_of("0.4.0")
    with broker_of(old, accepting(authority) + action("disk_log", "plant", f'filepath = "{tmp_path}/records"', 'template = "${.}"')) as cloud, \
            Site(authority, "basel", cloud, TOPICS % "normal" + ", heartbeat = 1s", make=lambda link: broker_of(old, link)) as site:
        conf, api = cloud.conf_file.read_text(), Api(cloud).login()
        site.connect()
        assert api.put("/rules/plant", {"enable": False}).status == 200
        send_all(client(site.broker, ""), [("plant/basel/up", b"missed")])
        missed_ms = time.time() * 1000
        await_time(lambda row: row)
        assert api.put("/rules/plant", {"enable": True}).status == 200
        restart(None, "cluster.link.feature_level = 13")
        assert "complete_until" not in await_time(lambda row: row)["actions"][0]
        restart(old, "")
        await_time(lambda row: row)
        restart(None, "")
        assert await_time(lambda row: row["actions"][0])["actions"][0]["complete_from_ms"] > missed_ms


@pytest.mark.parametrize("between", [None, "0.5.0"])
@pytest.mark.parametrize("stays_disabled", [False, True])
def test_the_gaps_that_release_0_4_stored_outlast_the_upgrade(tmp_path, between, stays_disabled):
    def enable(is_enabled):
        assert cloud.api.put("/rules/r", {"enable": is_enabled}).status == 200

    conf = rule("r", 'SELECT * FROM "plant/#"', ACTION) + "mqtt.max_packet_size = 100KB\n"
    with Cloud(tmp_path, conf, program=program_of("0.4.0")) as cloud:
        cloud.publish("a", "x" * 200_000)
        enable(False)
        before_ms = cloud.now_ms()
        cloud.publish("a", "missed")
        after_ms = cloud.now_ms()
        cloud.await_arrival()
        if not stays_disabled:
            enable(True)
        stored = cloud.entry()["known_gaps"]
        cloud.restart(program=between and program_of(between))
        enable(True)
        cloud.settle()
        cloud.restart()
        of_site, of_rule = gaps = cloud.settle()["known_gaps"]
        assert gaps[:len(stored)] == stored and of_site["reasons"] == ["too_large"]
        assert of_rule["reasons"] == ["rule_disabled"] and of_rule["from_ms"] < before_ms and after_ms < of_rule["to_ms"]
