"""Rules with state, and their completeness, when a site is cut off for hours."""
import pytest

from support.nodes.completeness import ACTION, Cloud
from support.nodes.data_path import rule
from support.waiting import eventually

EVENT_TIME, MINUTES = "TIMESTAMP BY payload.ts", "TumblingWindow(minute, 1)"


def counting(name, clauses, more=""):
    return rule(name, f"""SELECT '{name}' AS name, count(*) AS n {more} FROM "plant/#" {clauses}""", ACTION)


def counts(cloud, name):
    return [(record["n"], *record.get("incomplete", ())) for record in cloud.records() if record["name"] == name]


def reasons(entry):
    return [gap["reasons"] for gap in entry["known_gaps"]]


def test_a_backlog_counts_in_its_own_windows_while_silence_and_a_written_limit_end_the_wait(tmp_path):
    def send_for_a_minute():
        cloud.skip(61 - cloud.now_ms() // 1000 % 60)
        cloud.publish("a", *[{"ts": cloud.now_ms()}] * 5)

    by_key = f"{EVENT_TIME} GROUP BY topic(2), {MINUTES}"
    waiting = {"event": by_key, "arrival": f"GROUP BY topic(2), {MINUTES}", "keyless": f"GROUP BY {MINUTES}"}
    conf = ("".join(counting(*each) for each in waiting.items()) + counting("written", f"{by_key} WITH SiteWait(minute, 15)") +
            counting("counter", f"{by_key} WITH KeyTimeout(second, 1)", ", increase(payload.ts) AS rise") +
            counting("silence", f"{by_key} HAVING n = 0 WITH KeyTimeout(minute, 1)"))
    with Cloud(tmp_path, conf) as cloud:
        send_for_a_minute()
        cloud.await_arrival()
        cloud.sites["a"].cut()
        for _ in range(3):
            send_for_a_minute()
        cloud.skip(7200)
        eventually(lambda: counts(cloud, "written") == [(5, "site_missing")] and counts(cloud, "silence") == [(0, "site_missing")])
        cloud.sites["a"].connect()
        entry = cloud.settle()
        for name in (*waiting, "counter"):
            assert counts(cloud, name) == [(5,)] * 4, name
        assert reasons(entry) == [["reading_dropped"]]    # by the two rules that have not waited


def let_the_owner_wait(cloud):
    """For two minutes or a few more. The owner appends that time to the rule's input before it raises the alarm."""
    def is_stalled():
        return any(alarm["name"] == "rule_stalled/r" for alarm in cloud.api.get("/alarms?activated=true").json["data"])

    eventually(lambda: is_stalled() or cloud.skip(120), pause=2)
    cloud.broker.barrier()


def test_silence_is_detected_on_time_although_the_owner_restarts(tmp_path):
    with Cloud(tmp_path, counting("r", f"{EVENT_TIME} GROUP BY topic(2), {MINUTES} HAVING n = 0 WITH KeyTimeout(minute, 1)")) as cloud:
        cloud.publish("a", {"ts": cloud.now_ms()})
        cloud.await_arrival()
        cloud.sites["a"].cut()
        let_the_owner_wait(cloud)
        for _ in range(2):
            cloud.restart()
            let_the_owner_wait(cloud)
        cloud.skip(905 - 3 * 120)
        assert eventually(lambda: counts(cloud, "r")) == [(0, "site_missing")]


@pytest.mark.parametrize("is_used_up", (False, pytest.param(True, marks=pytest.mark.slow)))
def test_a_backlog_keeps_its_windows_after_the_cloud_was_stopped_for_hours(tmp_path, is_used_up):
    """The downtime does not count as waiting, and a site whose wait is used up still gets time to reconnect."""
    conf = "rule_engine.max_site_wait = 15m\n" + counting("r", f"{EVENT_TIME} GROUP BY topic(2), {MINUTES} HAVING n > 0 WITH KeyTimeout(minute, 10)")
    with Cloud(tmp_path, conf) as cloud:
        cloud.skip(61 - cloud.now_ms() // 1000 % 60)
        cloud.publish("a", {"ts": cloud.now_ms()})
        cloud.await_arrival()
        cloud.sites["a"].cut()
        let_the_owner_wait(cloud)
        cloud.publish("a", *[{"ts": cloud.now_ms()}] * 5)
        cloud.publish("own", {"ts": cloud.now_ms()})
        cloud.restart("wait = 15m", "wait = 100s" if is_used_up else "wait = 15m", stopped_s=7200)
        if is_used_up:
            cloud.skip(31)
        else:
            let_the_owner_wait(cloud)
        assert eventually(lambda: counts(cloud, "r"), 60) == [(1,)]    # the cloud's own reading shows that the rule's time runs
        cloud.sites["a"].connect()
        assert reasons(cloud.settle()) == [] and counts(cloud, "r") == [(1,), (1,), (5,)]


def test_an_absent_site_delays_only_the_sources_that_share_a_key_with_it(tmp_path):
    with Cloud(tmp_path, counting("r", f"GROUP BY payload.key, {MINUTES}"), "abc") as cloud:
        cloud.skip(61 - cloud.now_ms() // 1000 % 60)
        end_ms = cloud.now_ms() + 60_000
        for site, key in (("a", "a"), ("a", "shared"), ("b", "b"), ("c", "shared"), ("own", "own")):
            cloud.publish(site, {"key": key})
        for site in "abc":
            cloud.await_arrival(site)
        cloud.sites["a"].cut()
        cloud.skip(180)
        assert reasons(cloud.settle("b")) == reasons(cloud.settle("$direct")) == []
        assert counts(cloud, "r") == [(1,), (1,)] and cloud.entry("c").get("complete_until_ms", 0) < end_ms
        cloud.skip(7200)
        cloud.settle("c")
        assert counts(cloud, "r")[2:] == [(2, "site_missing")] and cloud.entry("a").get("complete_until_ms", 0) < end_ms


@pytest.mark.slow
@pytest.mark.parametrize("senders", (("own", "a"), ("a", "own")))
def test_direct_publishers_are_not_complete_while_their_reading_waits_for_a_site(tmp_path, senders):
    with Cloud(tmp_path, counting("r", f"GROUP BY payload.key, {MINUTES}")) as cloud:
        cloud.settle()
        cloud.skip(61 - cloud.now_ms() // 1000 % 60)
        for sender in senders:
            cloud.publish(sender, {"key": 1})
            cloud.await_arrival()
        cloud.sites["a"].cut()
        end_ms = cloud.now_ms() + 60_000
        eventually(lambda: cloud.skip(1000) or cloud.entry("$direct").get("complete_until_ms", 0) > end_ms, 60, pause=1)
        assert counts(cloud, "r") == [(2, "site_missing")]


def test_a_clock_that_is_years_behind_loses_nothing_and_one_that_is_ahead_makes_a_gap(tmp_path):
    with Cloud(tmp_path, counting("r", f"{EVENT_TIME} GROUP BY payload.device, TumblingWindow(hour, 1), LateArrival(second, 0)")) as cloud:
        cloud.publish("a", {"device": 1, "ts": "2012-01-01T00:00:00Z"})
        cloud.await_arrival()
        assert reasons(cloud.settle()) == []
        before_ms = cloud.now_ms()
        cloud.publish("a", {"device": 2, "ts": before_ms + 3_600_000})
        [gap] = cloud.settle()["known_gaps"]
        assert gap["reasons"] == ["reading_dropped"] and gap["from_ms"] <= before_ms <= gap["to_ms"]


@pytest.mark.parametrize("sender, quiet", (("a", "$direct"), ("$direct", "a")))
def test_a_late_reading_is_a_gap_of_its_own_site_from_the_start_of_its_window(tmp_path, sender, quiet):
    def gap_start_after(time_ms):
        cloud.publish(sender, {"ts": time_ms})
        [gap] = cloud.settle(sender)["known_gaps"]
        assert gap["reasons"] == ["reading_dropped"]
        return gap["from_ms"]

    with Cloud(tmp_path, counting("r", f"{EVENT_TIME} GROUP BY topic(2), {MINUTES}, LateArrival(second, 0)")) as cloud:
        now_ms, day_ms = cloud.now_ms(), 86_400_000
        for site in (sender, quiet):
            cloud.publish(site, {"ts": now_ms})
        cloud.await_arrival()
        cloud.skip(120)
        cloud.settle(sender)
        assert gap_start_after(now_ms - 8 * day_ms) > now_ms
        assert gap_start_after(now_ms - 6 * day_ms) == now_ms - now_ms % 60_000 - 6 * day_ms
        assert reasons(cloud.settle(quiet)) == []


@pytest.mark.slow
def test_a_quiet_site_has_no_gap_after_the_cloud_was_stopped_for_hours(tmp_path):
    with Cloud(tmp_path, rule("r", 'SELECT * FROM "plant/#"', ACTION)) as cloud:
        cloud.publish("a", {})
        cloud.settle()
        cloud.restart(stopped_s=7200)
        assert reasons(cloud.settle()) == []
