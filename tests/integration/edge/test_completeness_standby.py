"""What reaches a primary through its standby. test_completeness_ledger.py has the failovers and the gaps."""
import pytest

from support.nodes.broker import Broker
from support.nodes.completeness import ACTION, Cloud, await_backlog_at
from support.nodes.ctl import ok
from support.nodes.data_path import rule
from support.nodes.federation_peers import accepting, linking
from support.servers.gate import Gate
from support.waiting import eventually

SQL = 'SELECT payload.n AS n, %d AS version FROM "plant/+/t"'
REPAIR = 'federation.repair.topic_filter = "plant/#"\n'


class Regions(Cloud):
    def __init__(self, folder, conf, sites="a", link="standby"):
        super().__init__(folder, conf, sites)
        self.between = Gate(None)
        self.standby = Broker(f"{accepting(self.authority)}federation.fleet.primary = west\nnode.workers = 1\ndurable.shards = 1")
        topics = 'up = [{ topic = "#" }], down = [{ topic = "#" }], heartbeat = 1s'
        self.link = linking(self.authority, "west", f"127.0.0.1:{self.between.port}", topics, link) + f"federation.fleet.standby = {link}\n"
        self.broker.write_conf(self.broker.conf_file.read_text() + "\n" + self.link)

    def __enter__(self):
        self.between.target = self.enter_context(self.standby).port("ssl:sites")
        self.enter_context(self.between)
        return super().__enter__()

    def publish_through_standby(self, *payloads):
        site = self.sites["a"]
        self.await_arrival()
        self.move(site, self.standby)
        self.publish("a", *payloads)
        await_backlog_at(self.standby, "a")
        self.move(site, self.broker)

    @staticmethod
    def move(site, cloud):
        site.cut()
        site.gate.target = cloud.port("ssl:sites")
        site.connect()


@pytest.mark.slow
@pytest.mark.parametrize("link, name", [("standby", "standby"), ("a", "$standby")])
def test_a_changed_rule_is_repaired_for_what_came_through_the_standby(tmp_path, link, name):
    with Regions(tmp_path, REPAIR + rule("r", SQL % 1, ACTION), link=link) as cloud:
        eventually(lambda: "repair_stream_ready" in cloud.broker.log_text())
        began_ms = cloud.now_ms() + 1    # the broker rounds the start of the stream up to the next millisecond
        cloud.publish("a", {"n": 1})
        cloud.publish_through_standby({"n": 2})
        cloud.settle()
        cloud.broker.change(SQL % 1, SQL % 2)
        for source, repaired in (("a", {1}), (name, {1, 2})):
            assert cloud.settle(source)["complete_from_ms"] > began_ms
            ok(cloud.broker, "federation", "repair", source, ACTION, "earliest")
            eventually(lambda source=source: cloud.entry(source)["complete_from_ms"] <= began_ms, 60, pause=0.3)
            assert {record["n"] for record in cloud.records() if record["version"] == 2} == repaired


@pytest.mark.slow
def test_windows_and_times_go_on_without_the_standby_until_a_site_has_used_it(tmp_path):
    with Regions(tmp_path, rule("r", 'SELECT count(*) AS n FROM "plant/+/t" GROUP BY TumblingWindow(ss, 1)', ACTION)) as cloud:
        cloud.settle("standby")
        cloud.between.close()
        cloud.publish("a", {"n": 1})
        assert eventually(cloud.records)[0]["n"] == 1
        assert not cloud.settle("standby")["known_gaps"]

        left_ms = cloud.now_ms()
        cloud.publish_through_standby({"n": 2})
        returned_ms = cloud.now_ms()
        cloud.publish("a", {"n": 3})
        eventually(lambda: len(cloud.records()) == 2)
        cloud.restart()
        eventually(lambda: "a, state=connected" in ok(cloud.broker, "federation"), 90, pause=0.5)
        cloud.publish("a", {"n": 4})
        eventually(lambda: len(cloud.records()) == 3)
        assert all(cloud.rows()[source]["complete_until_ms"] < returned_ms for source in ("a", "standby"))

        cloud.restart(cloud.link, "")
        gap, = cloud.settle()["known_gaps"]
        assert gap["from_ms"] < returned_ms and left_ms < gap["to_ms"] and "standby" not in cloud.rows()


@pytest.mark.slow
def test_without_sites_the_time_of_an_unreachable_standby_stops_only_at_a_restart(tmp_path):
    with Regions(tmp_path, rule("r", SQL % 1, ACTION), sites="") as cloud:
        cloud.settle("standby")
        cloud.between.close()
        cloud.settle("standby")
        cloud.restart()
        restarted_ms = cloud.now_ms()
        cloud.publish("direct", {"n": 1})
        cloud.settle("$direct")
        assert cloud.rows()["standby"]["complete_until_ms"] < restarted_ms
        cloud.between.open()
        cloud.settle("standby")


@pytest.mark.slow
def test_a_standby_with_disabled_rules_is_quiet_and_its_repairs_replace_a_lost_primary(tmp_path):
    cloud, disabled = Regions(tmp_path, ""), "rule_engine.rules.r.enable = false\n"
    standby = cloud.standby
    standby.write_conf(f'{standby.conf_file.read_text()}\n{REPAIR}connectors.http.c.url = "{cloud.server.url}"\nactions.http.lake.connector = c\n'
                       + rule("r", SQL % 1, ACTION) + disabled)
    with cloud:
        eventually(lambda: "repair_stream_ready" in standby.log_text())
        cloud.publish("a", {"n": 1})
        cloud.await_arrival()
        await_backlog_at(standby, "west")
        cloud.broker.kill9()
        cloud.sites["a"].gate.target = standby.port("ssl:sites")
        cloud.publish("a", {"n": 2})
        await_backlog_at(standby, "a")
        assert "action_" not in ok(standby, "alarms", "list")
        standby.write_conf(standby.conf_file.read_text().replace(disabled, ""))
        ok(standby, "conf", "reload")
        for source, repaired in (("a", {2}), ("west", {1, 2})):
            ok(standby, "federation", "repair", source, ACTION, "earliest")
            eventually(lambda repaired=repaired: {record["n"] for record in cloud.records()} == repaired, 60, pause=0.3)
