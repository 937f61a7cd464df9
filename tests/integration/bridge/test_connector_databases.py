"""What is particular to PostgreSQL, MariaDB, Redis and InfluxDB as targets, against the real servers."""
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.mqtt.mqtt_raw import PUBACK, PUBREC, Client, publish
from support.nodes.data_path import DataPath, action, one_batch, rule
from support.servers.databases import RedisCluster, Sentinel
from support.waiting import eventually


def sql_action(target, name, sql, options="", more=""):
    return action(target.type, name, target.connector(name, target.server.port, False) + more, f'sql = """{sql} """', options)


def reasons(letters):
    return [letter["reason"] for letter in letters]


@pytest.mark.parametrize("prepared", [True, False])
def test_postgresql_stores_values_by_the_type_of_their_column(targets, prepared):
    pg, name = targets["pgsql"], f"typed_{int(prepared)}"
    pg.server.query(f"CREATE DOMAIN {name}_blob AS bytea; CREATE TABLE {name} (n serial, c char(8), b bit(4), d {name}_blob);"
                    f"CREATE TABLE {name}_a (n serial, i int[], t text[], j jsonb[]); CREATE TABLE {name}_s (n int)")
    more = f", disable_prepared_statements = {str(not prepared).lower()}"
    conf = (sql_action(pg, name, f"INSERT INTO {name} (c, b, d) VALUES (${{payload.c}}, ${{payload.b}}, ${{payload.c}})", one_batch(2), more) +
            sql_action(pg, f"{name}_a", f"INSERT INTO {name}_a (i, t, j) VALUES (${{payload.i}}, ${{payload.t}}, ${{payload.j}})", "", more) +
            sql_action(pg, f"{name}_s", f"INSERT INTO {name}_s VALUES (${{payload}}::int + (SELECT count(*) FROM {name}_s))", one_batch(2), more))
    with DataPath(conf) as b:
        b.publish("d", (name, {"c": "PRESS-02", "b": "1010"}), (name, {"c": "\\x41", "b": "0001"}), (f"{name}_s", "0"), (f"{name}_s", "0"),
                  (f"{name}_a", {"i": [[1, 2], [3, None]], "t": ['a,"b"', "NULL"], "j": [[1], "x"]}), (f"{name}_a", {"i": "{7}", "t": []}))
        assert [b.drained(f"pgsql:{name}{suffix}") for suffix in ("", "_a", "_s")] == [[], [], []]
    assert pg.server.query(f"SELECT trim(c), b, convert_from(d, 'UTF8') FROM {name} ORDER BY n") == [
        ["PRESS-02", "1010", "PRESS-02"], ["\\x41", "0001", "\\x41"]]
    assert pg.server.query(f"SELECT to_json(i), to_json(t), to_json(j) FROM {name}_a ORDER BY n") == [
        ["[[1,2],[3,null]]", '["a,\\"b\\"","NULL"]', '[[1],"x"]'], ["[7]", "[]", ""]]
    assert pg.server.query(f"SELECT n FROM {name}_s ORDER BY n") == [["0"], ["1"]]


def test_postgresql_refuses_single_records_and_follows_the_schema(targets):
    pg = targets["pgsql"]
    incompressible = pg.server.query("SELECT string_agg(md5(i::text), '') FROM generate_series(1, 400) i")[0][0]
    pg.server.query("CREATE TABLE limited (t text PRIMARY KEY); CREATE FUNCTION positive() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN "
                    "IF NEW.t LIKE '-%' THEN RAISE 'negative'; END IF; RETURN NEW; END $$; "
                    "CREATE TRIGGER positive BEFORE INSERT ON limited FOR EACH ROW EXECUTE FUNCTION positive();"
                    "CREATE TABLE altered (v real); CREATE TABLE parted (day int) PARTITION BY RANGE (day)")
    pg.server.query("CREATE DATABASE latin TEMPLATE template0 ENCODING LATIN1")
    conf = (sql_action(pg, "limited", "INSERT INTO limited VALUES (${payload}) ON CONFLICT (t) DO UPDATE SET t = excluded.t", one_batch(4)) +
            sql_action(pg, "altered", "INSERT INTO altered VALUES (${payload})") +
            sql_action(pg, "parted", "INSERT INTO parted VALUES (${payload})") +
            sql_action(pg, "latin", "SELECT 1 / (length(${payload}::text) = 1)::int", more=", database = latin"))
    with DataPath(conf) as b:
        b.publish("d", *(("limited", t) for t in (incompressible, "twice", "twice", "-1")), ("altered", "1.5"), ("latin", "\u00fc"),
                  ("parted", "1"), ("parted", "2"))
        too_long, raised = reasons(b.drained("pgsql:limited"))
        assert "index row" in too_long and "negative" in raised and pg.server.query("TABLE limited") == [["twice"]]
        assert b.drained("pgsql:altered") == [] and b.drained("pgsql:latin") == []
        pg.server.query("ALTER TABLE altered ALTER v TYPE numeric")
        b.publish("d", ("altered", "89410123456789012345"))
        assert b.drained("pgsql:altered") == []
        assert pg.server.query("SELECT v FROM altered ORDER BY v") == [["1.5"], ["89410123456789012345"]]
        eventually(lambda: b.metric("pgsql:parted", "retried") > 0)
        pg.server.query("CREATE TABLE part PARTITION OF parted DEFAULT")
        assert b.drained("pgsql:parted") == [] and pg.server.query("TABLE parted") == [["1"], ["2"]]


def test_postgresql_stores_other_keys_while_a_row_is_locked(targets):
    def rows():
        return pg.server.query("SELECT id, v FROM locked ORDER BY id")

    pg, holder = targets["pgsql"], "FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query LIKE '%UPDATE locked%'"
    pg.server.query("CREATE TABLE locked (id text PRIMARY KEY, v text); INSERT INTO locked VALUES ('free', '-'), ('held', '-')")
    sql = "UPDATE locked SET v = v || ${payload} WHERE id = ${clientid}"
    with DataPath(sql_action(pg, "locked", sql, one_batch(4))) as b, ThreadPoolExecutor(1) as other_program:
        other_program.submit(pg.server.query, "UPDATE locked SET v = '' WHERE id = 'held'; SELECT pg_sleep(600)")
        eventually(lambda: pg.server.query(f"SELECT count(*) {holder}") == [["1"]])
        try:
            b.publish("free", ("locked", "1"))
            b.publish("held", ("locked", "a"), ("locked", "b"))
            b.publish("free", ("locked", "2"))
            eventually(lambda: rows() == [["free", "-12"], ["held", "-"]])
            eventually(lambda: "lock timeout" in b.status("pgsql:locked")[1])
        finally:
            pg.server.query(f"SELECT pg_cancel_backend(pid) {holder}")
        assert b.drained("pgsql:locked") == []
    assert rows() == [["free", "-12"], ["held", "-ab"]]


def test_mariadb_procedures_booleans_and_values_that_do_not_fit(targets):
    my = targets["mysql"]
    my.as_root("CREATE TABLE readings (n serial, t double, ok boolean);; CREATE TABLE called (v text);; "
               "CREATE PROCEDURE p(v text) BEGIN INSERT INTO called VALUES (v); SELECT 1; SELECT 2; END")
    conf = (sql_action(my, "readings", "INSERT INTO readings (t, ok) VALUES (${payload.t}, ${payload.ok})", one_batch(3)) +
            sql_action(my, "called", "CALL p(${payload})", one_batch(2)))
    with DataPath(conf) as b:
        b.publish("d", ("readings", {"t": 21.5, "ok": True}), ("readings", {"t": "21.5C"}), ("readings", {"t": 3, "ok": False}),
                  ("called", "a"), ("called", "b"))
        assert [letter["record"]["payload"] for letter in b.drained("mysql:readings")] == ['{"t": "21.5C"}']
        assert b.drained("mysql:called") == []
    assert my.server.query("SELECT t, ok FROM readings ORDER BY n") == [["21.5", "1"], ["3", "0"]]
    assert my.server.query("SELECT v FROM called") == [["a"], ["b"]]


def test_mariadb_stores_other_keys_while_a_row_is_locked(targets):
    """A prepared XA transaction keeps its lock without a connection. The column `wait_s` shows the action's lock timeout."""
    def rows():
        return my.server.query("SELECT id, v, wait_s FROM locked ORDER BY id")

    my, letters = targets["mysql"], "abcdefghijklmno"
    my.as_root("CREATE TABLE locked (id char(4) PRIMARY KEY, v text, wait_s int);; INSERT INTO locked VALUES ('free', '', 0), ('held', '', 0);; "
               "XA START 'locked';; UPDATE locked SET v = '>' WHERE id = 'held';; XA END 'locked';; XA PREPARE 'locked'")
    sql = "UPDATE locked SET v = CONCAT(v, ${payload}), wait_s = @@innodb_lock_wait_timeout WHERE id = ${clientid}"
    with DataPath(sql_action(my, "locked", sql, one_batch(len(letters) + 2))) as b:
        b.publish("free", ("locked", "1"))
        b.publish("held", *(("locked", letter) for letter in letters))
        b.publish("free", ("locked", "2"))
        eventually(lambda: rows() == [["free", "12", "1"], ["held", "", "0"]])
        eventually(lambda: "Lock wait timeout" in b.status("mysql:locked")[1])
        my.as_root("XA COMMIT 'locked'")
        assert b.drained("mysql:locked") == []
    assert rows() == [["free", "12", "1"], ["held", ">" + letters, "1"]]


@pytest.mark.slow
def test_a_redis_cluster_with_scripts_a_migrating_slot_and_a_master_that_is_down():
    with RedisCluster() as cluster:
        server = f'parameters {{ redis_type = cluster, servers = ["127.0.0.1:{cluster.nodes[0].port}"] }}'
        conf = (action("redis", "script", server, '''command_template = [EVAL, "return redis.call('INCR', KEYS[1])", 1, "s:${payload}"]''') +
                action("redis", "third", server, 'command_template = [BITOP, NOT, "{${payload}}:not", "{${payload}}"]') +
                action("redis", "count", server, 'command_template = [INCR, "c:${payload}"]',
                       one_batch(30) + ", request_timeout = 2s"))
        keys = [str(i) for i in range(30)]
        with DataPath(conf) as b:
            slot = cluster.get("cluster", "keyslot", "s:0")[0]
            owner, other, _ = sorted(cluster.nodes, key=lambda node: "MOVED" in cluster.cli("-p", str(node.port), "exists", "s:0"))
            for node, state, peer in ((other, "importing", owner), (owner, "migrating", other)):
                cluster.cli("-p", str(node.port), "cluster", "setslot", slot, state, cluster.cli("-p", str(peer.port), "cluster", "myid").strip())
            b.publish("d", *((name, key) for name in ("script", "third") for key in keys))
            assert b.drained("redis:script") == [] and b.drained("redis:third") == []
            assert cluster.cli("-p", str(other.port), "cluster", "countkeysinslot", slot).strip() == "1"
            assert [cluster.get("GET", f"s:{key}") for key in keys] == [["1"]] * 30

            b.await_connected("redis:count")
            served = [key for key in keys if "MOVED" in cluster.cli("-p", str(cluster.nodes[2].port), "exists", f"c:{key}")]
            for node in cluster.nodes:
                cluster.cli("-p", str(node.port), "config", "set", "cluster-require-full-coverage", "no")
            cluster.nodes[2].stop()
            b.publish("d", *(("count", key) for key in keys))
            eventually(lambda: b.metric("redis:count", "success") == len(served))
            eventually(lambda: "action:redis:count" in b.alarms())
            cluster.nodes[2].start()
            assert b.drained("redis:count") == []
            assert [cluster.get("GET", f"c:{key}") for key in keys] == [["1"]] * 30


def test_redis_sentinels_with_a_password(targets):
    master = targets["redis"].server
    with Sentinel(master) as sentinel:
        server = (f'parameters {{ redis_type = sentinel, sentinel = plant, servers = ["127.0.0.1:{sentinel.port}"], '
                  f'database = {master.database}, password = "{master.password}" }}')
        conf = (action("redis", "known", server + ", parameters.sentinel_password = watching", 'command_template = [RPUSH, watched, "${payload}"]') +
                f"connectors.redis.stranger {{ {server} }}")
        with DataPath(conf) as b:
            b.publish("d", ("known", "x"))
            assert b.drained("redis:known") == [] and master.list("watched") == ["x"]
            eventually(lambda: "NOAUTH" in b.status("redis:stranger", "connectors")[1])


def influx_action(influx, name, syntax, precision="ms", select="*"):
    return action("influxdb", name, influx.connector(name, influx.server.port, False),
                  f'precision = {precision}, write_syntax = """{syntax} """', select=select)


def test_influxdb_converts_the_timestamp_to_each_precision(targets):
    influx = targets["influxdb"]
    nanoseconds = {"s": 10 ** 9, "ms": 10 ** 6, "us": 10 ** 3, "ns": 1}
    conf = "".join(influx_action(influx, f"at_{p}", f"at_{p},of=message v=1 ${{timestamp}}\n at_{p},of=payload v=2 ${{own}}", p,
                                 "1700000000123 AS timestamp, payload AS own") for p in nanoseconds)
    with DataPath(conf) as b:
        for p, unit in nanoseconds.items():
            b.publish("d", (f"at_{p}", str(1800000000 * 10 ** 9 // unit)))
            assert b.drained(f"influxdb:at_{p}") == []
            assert influx.server.query(f"SELECT v FROM at_{p}", epoch="ns")[0]["values"] == [
                [1700000000 * 10 ** 9 + (0 if p == "s" else 123 * 10 ** 6), 1], [1800000000 * 10 ** 9, 2]]


def default_influx_action(influx, name, syntax, select):
    return action("influxdb", name, influx.connector(name, influx.server.port, False), f'write_syntax = """{syntax} """', select=select)


@pytest.mark.parametrize("qos, time", [(1, ""), (1, "${timestamp}"), (2, "${publish_received_at}")])
def test_influxdb_keeps_each_message_of_a_burst_and_two_rules_make_one_point(targets, qos, time):
    influx, name, count = targets["influxdb"], f"burst_{len(time)}", 300
    times = "timestamp, publish_received_at"
    influx.server.query(f"DROP MEASUREMENT {name}")
    conf = (default_influx_action(influx, name, f"{name} a=${{a}},b=${{b}} {time}", f"int(payload) AS a, {times}") +
            rule("second", f'SELECT int(payload) AS b, {times} FROM "{name}"', f"influxdb:{name}") + "mqtt.max_awaiting_rel = 1000")
    with DataPath(conf) as b, Client(b.port()) as c:
        c.connect("d", clean=False, properties=[("session_expiry_interval", 60)])
        for first in range(0, count, 30):    # within the Receive Maximum
            c.send_bytes(*(publish(name, b"%d" % n, qos, n + 1, 5) for n in range(first, first + 30)))
            for n in range(first, first + 30):
                assert c.wait_for(PUBACK if qos == 1 else PUBREC).code < 0x80
            if qos == 2:
                c.send_bytes(*(bytes([0x62, 2]) + (n + 1).to_bytes(2, "big") for n in range(first, first + 30)))
        assert b.drained(f"influxdb:{name}") == []
    assert sorted(row[1:] for row in influx.server.query(f"SELECT a, b FROM {name}")[0]["values"]) == [[n, n] for n in range(count)]


def test_influxdb_keeps_each_row_of_a_foreach_and_the_meaning_of_a_users_time(targets):
    influx = targets["influxdb"]
    influx.server.query("DROP MEASUREMENT items")
    conf = (default_influx_action(influx, "items", "items v=${item}", "1 AS item") + rule("each", 'FOREACH payload DO item FROM "each"', "influxdb:items") +
            default_influx_action(influx, "own", "own ${payload}=1 ${timestamp}\n own,of=name ${payload}=1 ${at}",
                                  "payload, 1700000000123 AS timestamp, 5 AS at"))
    with DataPath(conf) as b:
        b.publish("d", ("each", list(range(200))), ("own", "a"), ("own", "b"))
        assert b.drained("influxdb:items") == b.drained("influxdb:own") == []
    assert sorted(v for _, v in influx.server.query("SELECT v FROM items")[0]["values"]) == list(range(200))
    assert influx.server.query("SELECT a, b FROM own", epoch="ns")[0]["values"] == [[5 * 10 ** 6, 1, 1], [1700000000123 * 10 ** 6, 1, 1]]


def test_influxdb_syntax_and_values_that_line_protocol_cannot_carry(targets):
    influx = targets["influxdb"]
    syntax = ("${payload.m},line=${payload.line},site=hall\\ 1 ${payload.k}_v=1,unit=celsius,id=id-${payload.k},on=true,"
              "n=${payload.n}i,f=${payload.f} ${payload.at}")
    good = {"m": "oven 1", "line": "a\\b, c=d", "k": "t", "n": 9007199254740993, "f": 21.1, "at": 1000}
    bad = [({"m": "#1 press"}, "begins with #"), ({"line": "line1\\"}, "backslash"), ({"line": "a\nb"}, "line break"),
           ({"n": "many"}, "not an integer"), ({"f": 9007199254740993}, "lose digits"),
           ({"f": 89410123456789012345}, "lose digits"), ({"n": 89410123456789012345}, "out of range"), ({"at": "noon"}, "the time")]
    with DataPath(influx_action(influx, "lines", syntax)) as b:
        b.publish("d", *(("lines", {**good, **change}) for change, _ in bad), ("lines", good))
        found = reasons(b.drained("influxdb:lines"))
    assert len(found) == len(bad) and all(words in reason for (_, words), reason in zip(bad, found)), found
    assert influx.server.query('SELECT line, site, t_v, unit, id, "on", n, f FROM "oven 1"', epoch="ms")[0]["values"] == [
        [1000, "a\\b, c=d", "hall 1", 1, "celsius", "id-t", True, 9007199254740993, 21.1]]
