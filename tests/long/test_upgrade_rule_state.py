"""The state that a rule has stored in the form of release 0.3.0 continues after the upgrade."""
import json
import time

from support.nodes.cluster import Cluster
from support.nodes.data_path import DataPath
from support.nodes.federation_peers import client, send_all
from support.nodes.releases import use_old_writer, use_this_build
from support.waiting import eventually

LEVEL_OF_0_3 = 12
HOUR_MS = 3600 * 1000
FROM = 'FROM "in/+" TIMESTAMP BY payload.ts'
RULES = {    # with the result for the readings 0 to 9, of which 0.3.0 sees the first five
    "window": (f"SELECT count(*) AS n, percentile(payload.v, 50) AS p, sum(CASE WHEN payload.v > 6 THEN 1 ELSE NULL END) AS high {FROM} "
               "GROUP BY topic, TumblingWindow(hour, 1)", {"n": 10, "p": 4.5, "high": 3}),
    "counter": (f"SELECT increase(payload.v, 65536) AS n, time_in_state(payload.v < 8) AS ms {FROM} "
                "GROUP BY topic(2), TumblingWindow(hour, 1) WITH KeyTimeout(minute, 10)", {"n": 9, "ms": 2_400_000}),
    "history": (f"SELECT lag(payload.v, 9) OVER (PARTITION BY topic) AS first {FROM} WHERE payload.v = 9", {"first": 0}),
    "join": ('SELECT a.payload.v AS a, b.payload.v AS b FROM "in/+" a TIMESTAMP BY a.payload.ts JOIN "in/+" b TIMESTAMP BY b.payload.ts '
             "ON a.topic(2) = b.topic(2) AND a.payload.v + 9 = b.payload.v AND DATEDIFF(second, a, b) BETWEEN 0 AND 3000", {"a": 0, "b": 9}),
}
CONF = "log.console.level = info\n" + "".join(
    f'rule_engine.rules.{name} {{ sql = """{sql} """, actions = [{{ function = republish, '
    f'args {{ topic = "out/{name}", payload = "${{.}}", qos = 1 }} }}] }}\n' for name, (sql, _) in RULES.items())
END = 36    # a reading that closes the hour


def send(node, hour_ms, values):
    with client(node, "plc") as plc:
        assert max(send_all(plc, [("in/a", json.dumps({"v": v, "ts": hour_ms + 300_000 * v})) for v in values])) < 0x80


def check_results(node):
    with client(node, "reader", durable=True) as reader:
        results = {m.topic: json.loads(m.payload) for m in (reader.message() for _ in RULES)}
    assert results == {f"out/{name}": result for name, (_, result) in RULES.items()}


def test_windows_counters_history_and_joins_continue():
    hour_ms = (int(time.time()) // 3600 - 5) * HOUR_MS
    b = DataPath(CONF)
    use_old_writer(b, LEVEL_OF_0_3)
    with b:
        client(b, "reader", "out/#", durable=True).disconnect()
        send(b, hour_ms, range(4))
        time.sleep(63)    # a rule stores its state each minute, and that release has no test controls
        send(b, hour_ms, [4])
        b.stop()
        use_this_build(b).start()
        for name in RULES:
            def metrics(name=name):
                return b.api.get(f"/rules/{name}/metrics").json["metrics"]

            eventually(lambda: metrics()["state.bytes"] > 0)
            assert metrics()["state.bytes"] < metrics()["state.max_bytes"] == 16 * 1024 * 1024
            assert f"rule_taken_over rule={name}" in b.log_text()
        send(b, hour_ms, [*range(5, 10), END])
        check_results(b)


def test_they_continue_in_a_cluster():
    hour_ms = (int(time.time()) // 3600 - 5) * HOUR_MS
    cluster = Cluster(3, CONF, timeout_scale=1)
    for node in cluster.nodes:
        use_old_writer(node, LEVEL_OF_0_3)
    with cluster as nodes:
        client(nodes[0], "reader", "out/#", durable=True).disconnect()
        send(nodes[0], hour_ms, range(3))
        for node in nodes:
            node.kill9()
            use_this_build(node)
        cluster.start(*nodes)
        send(nodes[1], hour_ms, [*range(3, 10), END])
        check_results(nodes[0])
