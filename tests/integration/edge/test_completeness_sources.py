"""Which sources GET /federation/completeness covers, and which gaps it lists for them."""
from support.nodes.completeness import ACTION, Cloud
from support.nodes.ctl import ctl
from support.nodes.data_path import rule
from support.waiting import eventually

PLAIN = rule("r", 'SELECT 100 div payload.n AS value FROM "plant/#"', ACTION)
LEVEL_13 = "cluster.link.feature_level = 13\n"


def spans(entry):
    return [(gap["from_ms"], gap["to_ms"], gap["reasons"]) for gap in entry["known_gaps"]]


def test_a_retired_site_holds_back_no_window_and_no_time(tmp_path):
    with Cloud(tmp_path, rule("r", 'SELECT count(*) AS n FROM "plant/#" GROUP BY TumblingWindow(second, 1)', ACTION), "ab") as cloud:
        cloud.await_arrival("b")
        cloud.sites["b"].cut()
        assert cloud.api.delete("/federation/sites/b").status < 300
        cloud.publish("a", {})
        assert cloud.settle()["known_gaps"] == [] and list(cloud.rows()) == ["a"]
        assert [(record["n"], record.get("incomplete")) for record in eventually(cloud.records)] == [(1, None)]


def test_the_gaps_of_release_0_4_are_listed_at_every_level_and_a_kept_level_raises_an_alarm(tmp_path):
    def has_alarm():
        return "federation_completeness_withheld" in cloud.api.get("/alarms?activated=true").text

    with Cloud(tmp_path, PLAIN + LEVEL_13) as cloud:
        eventually(has_alarm)
        assert 'no "complete until"' in ctl(cloud.broker, "doctor").stdout
        now_ms = cloud.now_ms()
        before_the_site = {"from_ms": 1000, "to_ms": 2000, "behind": []}
        period = {"from_ms": now_ms - 60_000, "to_ms": now_ms, "behind": [{"site": "b", "from_ms": 5000}, {"site": "a", "from_ms": now_ms - 90_000}]}
        assert cloud.api.put("/rules/r", {"metadata": {"disabled_periods": [before_the_site, period, "text", {"to_ms": -1, "behind": [1]}]}}).status == 200
        assert spans(cloud.entry()) == [(now_ms - 90_000, now_ms, ["rule_disabled"])]
        cloud.restart(LEVEL_13, "")
        assert spans(cloud.settle()) == [(now_ms - 90_000, now_ms, ["rule_disabled"])] and not has_alarm()


def test_a_kept_level_raises_no_alarm_without_a_rule_for_an_action(tmp_path):
    with Cloud(tmp_path, LEVEL_13) as cloud:
        cloud.await_arrival()
        assert "complete until" not in ctl(cloud.broker, "doctor").stdout
