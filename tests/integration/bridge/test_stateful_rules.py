"""A rule with a window gives one exact result across restarts, reloads, nodes and link outages, or says that it does not."""
import json
import time

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.broker import Broker
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok
from support.nodes.data_path import DataPath, action
from support.nodes.federation_peers import Site, accepting, await_log, client, send_all
from support.nodes.ports import free_port
from support.servers.authority import Authority
from support.waiting import eventually

HOUR_MS = 3600 * 1000
COUNT = 'SELECT count(*) AS n, avg(payload.v) AS a FROM "plant/#" TIMESTAMP BY payload.ts GROUP BY TumblingWindow(hour, 1)'
PREVIOUS = 'SELECT lag(payload.v) OVER () AS previous FROM "plant/#"'


def republishing(sql, name="kpi"):
    return (f'log.console.level = info\nrule_engine.rules.{name} {{ sql = """{sql} """\n'
            f'actions = [{{ function = republish, args {{ topic = "out/{name}", payload = "${{.}}", qos = 1 }} }}] }}\n')


def past_hour():
    """Its windows close when a later reading arrives."""
    return (int(time.time()) // 3600 - 5) * HOUR_MS


def send(broker, values, ts, topic="plant/basel/a"):
    with client(broker, "") as c:
        assert all(code < 0x80 for code in send_all(c, [(topic, json.dumps({"v": v, "ts": ts})) for v in values]))


def result(reader):
    return json.loads(reader.message().payload)


@pytest.mark.parametrize("conf", ["", pytest.param("durable_sessions.enable = false\n", marks=pytest.mark.slow)])
def test_a_window_outlives_a_restart_a_reload_and_a_kill(conf):
    hour = past_hour()
    with DataPath(conf + republishing(COUNT)) as b:
        send(b, [1] * 70, hour)
        b.restart()
        send(b, [1] * 18, hour)
        b.change("count(*) AS n", "count(*)  AS n")
        send(b, [1] * 9, hour)
        b.kill9()
        b.start()
        with client(b, "reader", "out/#") as reader:
            send(b, [0, "n/a", 2], hour)
            send(b, [5], hour + 2 * HOUR_MS)
            assert result(reader) == {"n": 100, "a": pytest.approx(1)}


@pytest.mark.slow
def test_a_result_says_what_it_lacks():
    hour = past_hour()
    sql = 'SELECT count(*) AS n FROM "plant/#" TIMESTAMP BY payload.ts GROUP BY payload.v, TumblingWindow(hour, 1)'
    with DataPath(republishing(sql) + "rule_engine.max_window_memory = 64KB\n") as b, client(b, "reader", "out/#") as reader:
        send(b, range(400), hour)
        eventually(lambda: "rule_dropping/kpi" in b.alarms())
        send(b, [0], hour + 2 * HOUR_MS)
        b.change("64KB", "1MB")
        send(b, [0], hour + 2 * HOUR_MS)
        assert result(reader) == {"n": 1, "incomplete": ["memory_full"], "incomplete_topics": ["plant/basel/a"]}
        await_log(b, "rule_result_incomplete rule=kpi reason=memory_full")

        b.change("payload.v, Tumbling", "Tumbling")
        eventually(lambda: "payload.v, Tumbling" not in b.api.get("/rules/kpi").json["sql"])
        send(b, [0, 0, 0], hour + 3 * HOUR_MS)
        send(b, [0], hour + 5 * HOUR_MS)
        assert next(r for r in iter(lambda: result(reader), None) if r["n"] == 3)["incomplete"] == ["rule_changed"]


@pytest.mark.slow
@pytest.mark.feature
def test_a_rule_that_leaves_the_settings_keeps_its_state_until_the_disk_is_short():
    def rename(old, new):
        b.write_conf(b.conf_file.read_text().replace(f"rules.{old} ", f"rules.{new} "))
        ok(b, "conf", "reload")

    def wait_hours(hours):
        for seconds in (1, 1, 1, 1, hours * 3600, 1, 1):
            b.advance_clock(seconds)

    def previous_of(value):
        with client(b, "reader", "out/kpi") as reader:
            send(b, [value], 0)
            return result(reader)["previous"]

    with Broker("profile = secure\n" + republishing(PREVIOUS)) as b:
        assert previous_of(1) is None
        rename("kpi", "kip")
        wait_hours(2)
        rename("kip", "kpi")
        assert previous_of(2) == 1
        wait_hours(72)
        assert "rule_state_deleted" not in b.log_text()
        b.change("profile = secure", "profile = secure, durable.disk_reserve = 1000000GB")
        b.hurry_until(lambda: "rule_state_deleted rule=kip" in b.log_text())


def test_deleting_a_rule_on_any_node_discards_its_state_at_once():
    rule = {"id": "kpi", "sql": PREVIOUS, "actions": [{"function": "republish", "args": {"topic": "out", "payload": "${.}"}}]}
    with Cluster(3, "profile = secure\nlog.console.level = info\n") as nodes, client(nodes[0], "reader", "out") as reader:
        for count, node in enumerate(nodes, 1):
            assert b" 201 " in node._ask_locally(b"POST /api/v5/rules", json.dumps(rule).encode())[0]
            send(node, [count], 0)
            assert result(reader) == {"previous": None}
            assert b" 204 " in node._ask_locally(b"DELETE /api/v5/rules/kpi")[0]
            eventually(lambda: sum(n.log_text().count("rule_state_deleted") for n in nodes) == count)


def test_a_disabled_rule_keeps_its_state_and_marks_the_pause():
    sql = 'SELECT count(*) AS n FROM "plant/#" WHERE payload.v > 0 GROUP BY SessionWindow(second, 20)'
    with DataPath(republishing(sql) + "rule_engine.rules.kpi.enable = true\n" + republishing(
            'SELECT lag(payload.v) OVER () AS previous FROM "plant/#"', "lag")) as b:
        with client(b, "reader", "out/lag") as reader:
            send(b, [1, 2], 0)
            assert [result(reader), result(reader)] == [{"previous": None}, {"previous": 1}]
        b.change("kpi.enable = true", "kpi.enable = false")
        eventually(lambda: not b.api.get("/rules/kpi").json["enable"])
        b.change("kpi.enable = false", "kpi.enable = true")
        eventually(lambda: b.api.get("/rules/kpi").json["enable"])
        with client(b, "reader", "out/kpi") as reader:
            b.advance_clock(21)
            assert result(reader) == {"n": 2, "incomplete": ["rule_stopped"]}


@pytest.mark.slow
def test_a_window_says_that_a_lookup_table_was_missing():
    sql = 'SELECT count(*) AS n FROM "plant/#" JOIN assets a ON a.id = payload.v GROUP BY SessionWindow(second, 20)'
    with DataPath(republishing(sql)) as b, client(b, "reader", "out/#") as reader:
        send(b, [1], 0)
        assert b.api.put("/lookup_tables/assets", {"key": "id", "rows": [{"id": 1}]}).status == 204
        send(b, [1], 0)
        b.advance_clock(21)
        assert result(reader) == {"n": 1, "incomplete": ["table_missing"]}


@pytest.mark.slow
def test_a_full_action_stalls_a_rule_and_its_full_queue_marks_only_the_windows_that_lack_input():
    """The rule reads events, because a full action refuses publishers."""
    hour = past_hour()
    sql = ('SELECT count(*) AS n, window.start AS at, strlen(last_value(clientid)) AS size FROM "$events/client_connected" '
           "TIMESTAMP BY int(username) WHERE is_not_null(username) GROUP BY TumblingWindow(hour, 1)")
    full = action("http", "full", f'url = "http://127.0.0.1:{free_port()}"', 'path = "/"', "overflow = backpressure, max_buffer_bytes = 1KB")
    conf = full + republishing(sql).replace("actions = [", 'actions = ["http:full", ') + "rule_engine.max_input_backlog = 64KB\n"
    with DataPath(conf) as b, client(b, "reader", "out/#") as reader:
        def connect(hours, size=1):
            with Client(b.port()) as c:
                return c.connect("x" * size, username=str(hour + int(hours * HOUR_MS))).code == 0

        eventually(lambda: reader.publish("full/a", "x" * 2000, qos=1).code == 0x97)
        assert connect(0.1) and connect(1.1)
        b.hurry_until(lambda: "room in the queue of one of its actions" in b.alarms().get("rule_stalled/kpi", ""), 20)
        eventually(lambda: connect(2.5, 20_000) and "rule_input_full rule=kpi" in b.log_text())
        b.change("overflow = backpressure", "overflow = drop_new")
        eventually(lambda: "rule_stalled/kpi" not in b.alarms())
        b.change("64KB", "64MB")
        eventually(lambda: connect(3.1) and b.api.get("/rules/kpi/metrics").json["metrics"]["passed"] == 3)
        assert [((r["at"] - hour) / HOUR_MS, r.get("incomplete")) for r in (result(reader) for _ in range(3))] == [
            (0, None), (1, None), (2, ["queue_full"])]


@pytest.mark.slow
def test_the_rule_test_finds_names_without_a_value():
    window = "TumblingWindow(second, 10)"
    with DataPath() as b:
        for sql, answer in ((f'SELECT count(*) AS n FROM "a" GROUP BY lien, {window}', "no column lien"),
                            (f'SELECT avg(v) AS n FROM "a" GROUP BY {window}', "write payload.v"),
                            (f'SELECT avg(payload.v) AS a FROM "a" WHERE a > 1 GROUP BY {window}', "HAVING"),
                            (f'SELECT window.stop AS e FROM "a" GROUP BY {window}', "start, end and complete"),
                            (f'SELECT count(*) AS n FROM "a" TIMESTAMP BY payload.us GROUP BY {window}', "Unix milliseconds"),
                            (f'SELECT STDEV(payload.v) AS spread FROM "a" GROUP BY clientid, {window}', '"spread"')):
            context = {"topic": "a", "payload": '{"v": 1, "us": 1790000040000000}'}
            assert answer in b.api.post("/rule_test", {"sql": sql, "context": context}).text


def replay(b, rule, **times):
    started = b.api.post("/stream/plant/replays", {"rule": rule, "from": "earliest", **times})
    assert started.status == 200, started.text
    return lambda: b.api.get(f"/stream_replays/{started.json['id']}").json


@pytest.mark.slow
def test_a_replay_has_a_state_of_its_own():
    hour = past_hour() - HOUR_MS
    with DataPath("streams.enable = true\n") as b, client(b, "reader", "out/#") as reader:
        def add_rule(name, sql):
            republish = {"function": "republish", "args": {"topic": "out/x", "payload": "${.}", "qos": 1}}
            assert b.api.post("/rules", {"id": name, "sql": sql, "actions": [republish]}).status == 201

        def replayed(rule, **times):
            progress = replay(b, rule, **times)
            eventually(lambda: progress()["status"] == "done")
            reader.publish("out/end", "null", qos=0)
            return list(iter(lambda: result(reader), None))

        assert b.api.post("/streams", {"name": "plant", "topic_filter": "plant/#", "is_lastvalue": False}).status == 200
        send(b, [1] * 700, hour)
        send(b, [5], hour + HOUR_MS)
        send(b, [4] * 350, hour + 1, "plant/graz/backlog")
        send(b, [7], hour + 3 * HOUR_MS)
        add_rule("kpi", COUNT)
        add_rule("jq", COUNT.replace("avg(payload.v)", "avg(first(jq('.v', payload)))").replace("plant/#", "none"))
        add_rule("step", 'SELECT payload.v - lag(payload.v) OVER () AS step FROM "plant/basel/#" WHERE step > 0')
        add_rule("when", 'SELECT timestamp - publish_received_at AS delay FROM "plant/basel/#" WHERE payload.v = 5')
        assert replayed("when") == [{"delay": 0}]
        assert "may wait" in b.api.post("/stream/plant/replays", {"rule": "jq", "from": "earliest"}).text
        assert replayed("step") == [{"step": 4}, {"step": 2}]
        send(b, [9, 9], hour + 4 * HOUR_MS + 10_000, "plant/live")
        assert replayed("kpi") == [{"n": 1050, "a": pytest.approx(2)}, {"n": 1, "a": 5}, {"n": 1, "a": 7},
                                   {"n": 2, "a": 9, "incomplete": ["not_replayed"]}]
        send(b, [0], hour + 5 * HOUR_MS + 10_000, "plant/live")
        assert result(reader) == {"n": 2, "a": 9}


@pytest.mark.slow
def test_a_replay_that_exceeds_the_memory_goes_on_after_a_restart():
    hour, count = past_hour(), 3000
    sql = 'SELECT count(*) AS n, window.start AS at FROM "plant/#" TIMESTAMP BY payload.ts GROUP BY TumblingWindow(second, 1)'
    full = action("http", "full", f'url = "http://127.0.0.1:{free_port()}"', 'path = "/"', "overflow = backpressure, max_buffer_bytes = 1KB")
    conf = full + republishing(sql).replace("actions = [", 'enable = false, actions = ["http:full", ')
    with DataPath(conf + "streams.enable = true\nrule_engine.max_window_memory = 64KB\n") as b:
        client(b, "reader", "out/#", durable=True).disconnect()
        assert b.api.post("/streams", {"name": "plant", "topic_filter": "plant/#", "is_lastvalue": False}).status == 200
        with client(b, "plc") as plc:
            send_all(plc, [("plant/a", json.dumps({"ts": hour + 500 * i})) for i in range(count)])
        b.change("enable = false", "enable = true")
        eventually(lambda: b.api.get("/rules/kpi").json["enable"])
        progress = replay(b, "kpi")
        eventually(lambda: {"waits_for", "finished_at"} & progress().keys())    # the action's queue is measured once a second
        b.stop()
        b.write_conf(b.conf_file.read_text().replace("overflow = backpressure", "overflow = drop_new"))
        b.start()
        with client(b, "reader", durable=True) as reader:
            assert [(r["at"], r["n"]) for r in (result(reader) for _ in range(count // 2))] == [(hour + 1000 * i, 2) for i in range(count // 2)]
        eventually(lambda: progress()["status"] == "done")
        assert progress()["read"] == count


@pytest.mark.slow
def test_three_nodes_give_one_result_although_the_owner_is_killed():
    hour = past_hour()
    with Cluster(3, republishing(COUNT), timeout_scale=1) as nodes:
        for node, (count, value) in zip(nodes, ((60, 10), (30, 20), (10, 90))):
            send(node, [value] * count, hour)
        for node in nodes:    # one of them is the owner
            node.kill9()
            node.start()
        with client(nodes[0], "reader", "out/#", durable=True) as reader:
            send(nodes[1], [5], hour + HOUR_MS)
            send(nodes[2], [7], hour + 3 * HOUR_MS)
            assert [result(reader), result(reader)] == [{"n": 100, "a": pytest.approx(21)}, {"n": 1, "a": 5}]


@pytest.mark.slow
def test_a_backlog_counts_in_its_own_windows_and_a_missing_site_is_named(tmp_path):
    window = "GROUP BY TumblingWindow(second, 1) WITH LateArrival(second, 3)"
    sql = 'SELECT count(payload.v) AS n, window.start AS at FROM "plant/#" '
    conf = (republishing(f"{sql} TIMESTAMP BY payload.ts {window}", "event") + republishing(sql + window, "arrival") +
            republishing(f"{sql} {window}, SiteWait(second, 0)", "hasty"))
    authority = Authority(tmp_path, "sites")
    with Broker(accepting(authority) + conf) as cloud, Site(authority, "basel", cloud, 'up = [{ topic = "plant/basel/#" }], heartbeat = 1s') as site:
        site.connect()
        with client(cloud, "reader", "out/event") as event, client(cloud, "other", "out/arrival") as arrival, \
                client(cloud, "third", "out/hasty") as hasty:
            send(site.broker, [None], int(time.time() * 1000))
            assert result(event)["n"] == 0
            site.cut()
            first = int(time.time()) * 1000
            for second in (0, 1):
                send(site.broker, [1] * 50, first + second * 1000)
            while True:    # until local readings have long passed the backlog
                send(cloud, [None], int(time.time() * 1000), "plant/local")
                if (latest := result(hasty))["at"] > first + 2000:
                    break
            assert latest["incomplete"] == ["site_missing"]
            site.connect()
            for reader in (event, arrival):
                rows = []
                while sum(row["n"] for row in rows) < 100:
                    rows.append(result(reader))
                assert all("incomplete" not in row and (row["n"] == 0 or row["at"] <= latest["at"]) for row in rows)
                assert reader is arrival or [(r["at"], r["n"]) for r in rows if r["n"]] == [(first, 50), (first + 1000, 50)]


@pytest.mark.slow
def test_an_offline_site_delays_only_its_own_keys(tmp_path):
    sql = 'SELECT payload.v AS v, count(*) AS n FROM "plant/#" GROUP BY payload.v, TumblingWindow(second, 1)'
    authority = Authority(tmp_path, "sites")
    with Broker(accepting(authority) + republishing(sql)) as cloud, client(cloud, "reader", "out/#") as reader, \
            Site(authority, "basel", cloud, 'up = [{ topic = "plant/basel/#" }], heartbeat = 1s') as basel, \
            Site(authority, "graz", cloud, 'up = [{ topic = "plant/graz/#" }], heartbeat = 1s') as graz:
        for site in (basel, graz):
            site.connect()
        send(basel.broker, ["press"], 0)
        assert result(reader) == {"v": "press", "n": 1}
        basel.cut()
        send(cloud, ["press"], 0, "plant/local")    # its key waits for Basel
        send(cloud, ["meter"], 0, "plant/local")
        assert result(reader) == {"v": "meter", "n": 1}
        send(graz.broker, ["oven"], 0, "plant/graz/a")
        assert result(reader) == {"v": "oven", "n": 1}
        basel.connect()
        assert result(reader) == {"v": "press", "n": 1}


CURVES = ('SELECT collect(payload.v, 5) AS curve FROM "plant/#" TIMESTAMP BY payload.ts '
          'GROUP BY TumblingWindow(hour, 1) WITH LateArrival(minute, 1)')


def test_a_curve_outlives_a_restart_and_a_kill_and_says_that_it_is_full():
    hour = past_hour()
    with DataPath(republishing(CURVES)) as b:
        send(b, [3, 4], hour + 1)
        b.restart()
        send(b, [1, 2], hour)
        send(b, [5, 6], hour + 2)
        b.kill9()
        b.start()
        with client(b, "reader", "out/#") as reader:
            send(b, [7], hour + 2 * HOUR_MS)
            assert result(reader) == {"curve": [1, 2, 3, 4, 5], "incomplete": ["collect_full"]}


@pytest.mark.slow
def test_a_curve_of_three_nodes_outlives_its_owner():
    hour = past_hour()
    with Cluster(3, republishing(CURVES), timeout_scale=1) as nodes:
        for value, node in enumerate(nodes):    # one of them is the owner
            send(node, [value], hour + 10 - value)
            node.kill9()
            node.start()
        with client(nodes[0], "reader", "out/#", durable=True) as reader:
            send(nodes[1], [7], hour + 2 * HOUR_MS)
            assert result(reader) == {"curve": [2, 1, 0]}
