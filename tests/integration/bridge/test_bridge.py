"""Actions and sources: what rules select arrives at real servers, whatever happens to them or to us on the way."""
import json
import re
import select
import socket
import threading
from collections import defaultdict

import pytest

from support.waiting import eventually
from support.nodes.api import Api
from support.nodes.broker import Broker, certificates
from support.servers.databases import Influx, MariaDB, Postgres, RedisCluster
from support.servers.kafka_front import KafkaFront
from support.mqtt.mqtt_raw import PUBACK, Client, publish
from support.servers.targets import HttpServer, KafkaServer, Peer, SyslogServer

TABLE = "CREATE TABLE plant (machine text, seq int NOT NULL, note text)"
FAST = "resource_opts { health_check_interval = 1s, request_timeout = 60s }"


def rule(name, sql, *actions):
    return f'rule_engine.rules.{name} {{ sql = """{sql} """, actions = [{", ".join(actions)}] }}'


def connected(b, client_id="", **how):
    c = Client(b.port(), timeout=30)
    assert c.connect(client_id, **how).code == 0
    return c


def tell(b, topic, *payloads):
    with connected(b) as c:
        for payload in payloads:
            assert not c.publish(topic, payload if isinstance(payload, str) else json.dumps(payload), qos=1).code & 0x80


def pgsql(db, name="plant", kind="pgsql"):
    return (f'connectors.{kind}.{name} {{ server = "127.0.0.1:{db.port}", database = {db.database}, username = {db.user}, '
            f'password = "{db.password}" }}\n'
            f'actions.{kind}.{name} {{ connector = {name}, {FAST}, '
            'parameters.sql = "INSERT INTO plant VALUES (${machine}, ${seq}, ${note})" }\n')


@pytest.fixture(scope="module")
def postgres():
    with Postgres([TABLE, "ALTER TABLE plant ADD arrival bigserial"]) as db:
        yield db


@pytest.fixture
def db(postgres):
    postgres.query("TRUNCATE plant")
    return postgres


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["pgsql", "timescale"])
def test_what_the_database_refuses_lies_aside_and_the_rest_arrives(db, kind):
    conf = pgsql(db, kind=kind) + rule("all", 'SELECT payload.machine AS machine, payload.seq AS seq, payload.note AS note FROM "plant"',
                            f'"{kind}:plant"')
    with Broker(conf) as b:
        tell(b, "plant", *({"machine": "press", "seq": seq, "note": "x' --"} for seq in (1, 2, "none", 4, None, 6)))
        assert eventually(lambda: len(db.query("SELECT 1 FROM plant")) == 4)
        assert db.query("SELECT machine, seq, note FROM plant ORDER BY seq") == [["press", str(seq), "x' --"] for seq in (1, 2, 4, 6)]
        api = Api(b).login()
        assert eventually(lambda: [f["record"]["seq"] for f in api.get(f"/actions/{kind}:plant/failed").json["data"]] == ["none", None])


@pytest.mark.slow
def test_a_batch_larger_than_mariadb_takes_at_once():
    with MariaDB([TABLE, "SET GLOBAL max_allowed_packet = 16384"]) as db:
        conf = (pgsql(db, kind="mysql").replace(FAST, "resource_opts { batch_size = 40, batch_time = 1h }") +
                rule("all", 'SELECT payload.machine AS machine, payload.seq AS seq, payload.note AS note FROM "plant"', '"mysql:plant"'))
        with Broker(conf) as b:
            tell(b, "plant", *({"machine": "press", "seq": seq, "note": "x" * 1000} for seq in range(40)))
            assert eventually(lambda: db.query("SELECT count(*) FROM plant") == [["40"]])
            assert Api(b).login().get("/actions/mysql:plant/metrics").json["metrics"]["retried"] == 0


def test_a_file_and_syslog(tmp_path):
    with SyslogServer() as syslog:
        conf = f"""
connectors.disk_log.a.filepath = "{tmp_path}/plant.log"
actions.disk_log.a {{ connector = a, parameters.template = "${{machine}} ${{seq}} ${{nothing}}" }}
connectors.syslog.a.server = "127.0.0.1:{syslog.port}"
actions.syslog.a {{ connector = a, parameters {{ facility = 16, severity = 4, msgid = "${{machine}}", message = "no ${{seq}}" }} }}
""" + rule("all", 'SELECT payload.machine AS machine, payload.seq AS seq, payload.note AS note FROM "plant"',
           '"disk_log:a"', '"syslog:a"')
        with Broker(conf) as b:
            tell(b, "plant", *({"machine": "press", "seq": seq} for seq in (1, "none", 3)))
            log = tmp_path / "plant.log"
            assert eventually(lambda: log.exists() and log.read_text().count("\n") == 3)
            assert log.read_text().splitlines()[0] == '"press" 1 null'
            assert eventually(lambda: len(syslog.frames) == 3)
            assert syslog.frames[0].startswith("<132>1 20") and syslog.frames[0].endswith(" mainspring - press - no 1")


def test_what_a_syslog_server_never_got_goes_again():
    with socket.socket() as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)    # room for a few records
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        listener.settimeout(60)
        conf = f"""
connectors.syslog.a.server = "127.0.0.1:{listener.getsockname()[1]}"
actions.syslog.a {{ connector = a, {FAST}, parameters.message = "record ${{seq}}." }}
""" + rule("all", 'SELECT payload.seq AS seq FROM "plant"', '"syslog:a"')
        with Broker(conf) as b:
            here = [listener.accept()[0] for _ in range(2)]    # the connector's, and the action's
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1_000_000)
            tell(b, "plant", *({"seq": seq, "x": "x" * 100} for seq in range(200)))
            select.select(here, [], [], 60)[0][0].close()    # unread
            got, server = b"", listener.accept()[0]
            server.settimeout(60)
            while b"record 199." not in got:
                got += server.recv(65536) or pytest.fail("it hung up")
            seqs = [int(seq) for seq in re.findall(rb"record (\d+)\.", got)]
            assert seqs == list(range(seqs[0], 200)) and seqs[0] < 100
            for s in (server, *here):
                s.close()


def test_a_redis_cluster_whose_keys_move():
    with RedisCluster() as cluster:
        servers = ", ".join(f'"127.0.0.1:{node.port}"' for node in cluster.nodes[:2])
        conf = f"""
connectors.redis.a.parameters {{ redis_type = cluster, servers = [{servers}] }}
actions.redis.a {{ connector = a, parameters.command_template = [RPUSH, "m:${{machine}}", "${{seq}}"] }}
""" + rule("all", 'SELECT payload.machine AS machine, payload.seq AS seq FROM "plant"', '"redis:a"')
        with Broker(conf) as b:
            machines = [f"press{i}" for i in range(8)]    # on all three
            tell(b, "plant", *({"machine": machine, "seq": seq} for seq in range(3) for machine in machines))
            for machine in machines:
                assert eventually(lambda: cluster.get("LRANGE", f"m:{machine}", "0", "-1") == ["0", "1", "2"])
            cluster.move("m:oven")
            tell(b, "plant", {"machine": "oven", "seq": 7})
            assert eventually(lambda: cluster.get("LRANGE", "m:oven", "0", "-1") == ["7"])


def test_http_with_tokens_that_end(tmp_path):
    """... for a secret that lies in a file, and a server that says more than anybody wants to hear: it has the record all the same."""
    tokens = []
    (tmp_path / "secret").write_text("a&b\n")

    def answer(request):
        if request[1] == "/token":
            assert request[3] == b"grant_type=client_credentials&client_id=plant&client_secret=a%26b&scope=write"
            tokens.append(f"t{len(tokens)}")
            return 200, json.dumps({"access_token": tokens[-1], "expires_in": 3600}).encode()
        mine = len(tokens) == (1 if b'"seq":1' in request[3] else 2)    # the first token is good for one record
        return (200, b"x" * 200_000) if mine and request[2].get("authorization") == f"Bearer {tokens[-1]}" else 401

    with HttpServer() as server:
        server.answer = answer
        conf = f"""
connectors.http.a {{ url = "{server.url}", oauth2 {{ endpoint_uri = "{server.url}/token", client_id = plant, client_secret = "file://{tmp_path}/secret", scope = write }} }}
actions.http.a {{ connector = a, {FAST} }}
""" + rule("all", 'SELECT payload.seq AS seq FROM "plant"', '"http:a"')
        with Broker(conf) as b:
            for seq in (1, 2, 3):
                tell(b, "plant", {"seq": seq})
                assert eventually(lambda: [json.loads(r[3])["seq"] for r in server.requests if r[1] == "/" and r[4] == 200] ==
                                  list(range(1, seq + 1)))
            assert tokens == ["t0", "t1"] and "a&b" not in b.log_text()


@pytest.mark.slow
def test_http_says_no_in_many_ways():
    """Refused for good, refused again and again, busy for a while: only the first two do not arrive."""
    with HttpServer() as server:
        seen = defaultdict(int)

        def answer(request):
            seq = json.loads(request[3])["seq"]
            seen[seq] += 1
            return {2: 422, 3: 404, 4: 503 if seen[seq] < 3 else 200}.get(seq, 200)

        server.answer = answer
        conf = f"""
connectors.http.a {{ url = "{server.url}/base", headers {{ x-plant = "${{machine}}" }} }}
actions.http.a {{ connector = a, {FAST}, parameters {{ path = "/${{machine}}?q=a b", method = put }}
                  fallback_actions = [{{ kind = reference, type = http, name = others }}] }}
actions.http.others {{ connector = a, {FAST}, parameters.path = "/refused"
                       fallback_actions = [{{ kind = republish, args {{ topic = "refused/${{machine}}", payload = "${{seq}}", qos = 1 }} }}] }}
""" + rule("all", 'SELECT payload.machine AS machine, payload.seq AS seq FROM "plant"', '"http:a"')
        with Broker(conf) as b, connected(b) as c:
            c.subscribe("refused/#", qos=1)
            tell(b, "plant", {"machine": "../x?y#", "seq": 1}, *({"machine": f"m{seq}", "seq": seq} for seq in range(2, 6)))
            assert {(m.topic, m.payload) for m in (c.message(timeout=60), c.message(timeout=60))} == {("refused/m2", b"2"), ("refused/m3", b"3")}
            assert eventually(lambda: sorted(json.loads(body)["seq"] for body in server.taken()) == [1, 4, 5])
            assert seen[3] >= 8 and seen[2] == 2 and seen[4] >= 3
            first = next(r for r in server.requests if b'"seq":1' in r[3])
            assert first[:2] == ("PUT", "/base/..%2Fx%3Fy%23?q=a%20b")
            assert first[2]["x-plant"] == "../x?y#" and first[2]["content-type"] == "application/json"
            assert len({r[2]["idempotency-key"] for r in server.requests if b'"seq":4' in r[3]}) == 1
            assert any(r[1] == "/base/refused" and b'"seq":2' in r[3] for r in server.requests)


def test_records_that_go_one_by_one_need_no_question_before_each():
    with HttpServer() as server:
        conf = f"""
connectors.http.a.url = "{server.url}"
actions.http.a {{ connector = a, resource_opts {{ inflight_window = 1, health_check_interval = 10m }} }}
""" + rule("all", 'SELECT payload.seq AS seq FROM "plant"', '"http:a"')
        with Broker(conf) as b:
            tell(b, "plant", *({"seq": seq} for seq in range(50)))
            assert eventually(lambda: len(server.taken()) == 50)
            assert server.checks < 50


def test_a_record_larger_than_an_entry_of_the_log():
    """In its place, on disk before the publisher is told; and aside when the server refuses it. So are two that are
    larger together. The path names no other host."""
    with HttpServer() as server:
        server.stop()
        server.answer = lambda request: 422 if request[3].startswith(b"no") else 200
        conf = f"""mqtt.max_packet_size = 10MB
connectors.http.a.url = "{server.url}"
actions.http.a {{ connector = a, {FAST}, parameters {{ path = "@127.0.0.1:1", body = "${{payload}}" }} }}
""" + rule("all", 'SELECT payload FROM "t"', '"http:a"') + "\n" + rule(
            "each", 'FOREACH payload.items AS item DO item AS payload FROM "pair"', '"http:a"')
        bodies = ["first", "x" * 3_000_000, "no" * 1_000_000, "y" * 1_000_000, "last"]
        pair = ["p" * 200_000, "q" * 900_000]
        with Broker(conf) as b:
            with connected(b) as c:
                for body in bodies:
                    assert not c.publish("t", body, qos=1).code & 0x80
                assert not c.publish("pair", json.dumps({"items": pair}), qos=1).code & 0x80
            b.kill9()
            b.start()
            server.start()
            assert eventually(lambda: server.taken() == [body.encode() for body in bodies + pair if body[:2] != "no"], 60)
            api = Api(b).login()
            assert eventually(lambda: api.get("/actions/http:a/metrics").json["metrics"]["failed_records"] == 1)


def test_influxdb_takes_points():
    with Influx() as db:
        db.query(f"CREATE DATABASE {db.database}")
        conf = f"""
connectors.influxdb.a {{ server = "127.0.0.1:{db.port}", parameters {{ influxdb_type = influxdb_api_v1, database = {db.database} }} }}
actions.influxdb.a {{ connector = a, parameters.write_syntax = "plant,machine=${{machine}},none=${{none}} t=${{t}},n=${{n}}i,note=\\"${{note}}\\" ${{at}}" }}
""" + rule("all", 'SELECT payload.m AS machine, payload.t AS t, payload.n AS n, payload.note AS note, payload.at AS at FROM "plant"',
           '"influxdb:a"')
        with Broker(conf) as b:
            tell(b, "plant", {"m": "press 1", "t": 1.5, "n": 2, "note": 'a "b"', "at": 1000}, {"m": "oven"},
                 {"m": "oven", "t": "hot", "n": 1, "at": 2000}, {"m": "oven", "t": 3, "at": 3000})
            api = Api(b).login()
            assert eventually(lambda: [f["record"].get("t") for f in api.get("/actions/influxdb:a/failed").json["data"]] == [None, "hot"])
            rows = [[1000, "press 1", 1.5, 2, 'a "b"'], [3000, "oven", 3, None, None]]
            assert eventually(lambda: [s["values"] for s in db.query('SELECT machine, t, n, note FROM plant', epoch="ms")] == [rows])


def test_elasticsearch_judges_each_document():
    """There is no such server in Debian: this one speaks as OpenSearch 3 does."""
    with HttpServer() as server:
        def answer(request):
            lines = [json.loads(line) for line in request[3].splitlines()]
            items = [{"index": {"status": 400 if doc["seq"] == 2 else 201, "error": {"reason": "mapper"}}} for doc in lines[1::2]]
            return 200, json.dumps({"errors": True, "items": items}).encode()

        server.answer = lambda request: answer(request) if request[1] == "/_bulk" else 200
        conf = f"""
connectors.elasticsearch.a {{ server = "127.0.0.1:{server.port}", authentication {{ username = u, password = "p@" }} }}
actions.elasticsearch.a {{ connector = a, parameters {{ index = "plant-${{machine}}" }} }}
""" + rule("all", 'SELECT payload.machine AS machine, payload.seq AS seq FROM "plant"', '"elasticsearch:a"')
        with Broker(conf) as b:
            tell(b, "plant", *({"machine": "press", "seq": seq} for seq in (1, 2, 3)))
            api = Api(b).login()
            assert eventually(lambda: [(f["record"]["seq"], f["reason"]) for f in api.get("/actions/elasticsearch:a/failed").json["data"]] ==
                              [(2, "status 400 mapper")])
            assert eventually(lambda: sum(r[3].count(b'"seq"') for r in server.requests) == 3)
            heads = [json.loads(line)["index"] for r in server.requests for line in r[3].splitlines()[::2]]
            assert {h["_index"] for h in heads} == {"plant-press"} and len({h["_id"] for h in heads}) == 3
            assert server.requests[0][2]["authorization"] == "Basic dTpwQA=="


def test_another_broker_gives_and_takes():
    with Peer() as peer, Client(peer.port, timeout=30) as there:
        assert there.connect("there").code == 0
        there.subscribe("from/#", qos=2)
        conf = f"""
connectors.mqtt.a {{ server = "127.0.0.1:{peer.port}", proto_ver = v5, clean_start = false }}
actions.mqtt.a {{ connector = a, {FAST}, parameters {{ topic = "from/${{topic}}", qos = "${{qos}}", payload = "${{payload}}" }} }}
sources.mqtt.a {{ connector = a, {FAST}, parameters {{ topic = "to/#", qos = 2 }} }}
""" + rule("out", 'SELECT * FROM "plant"', '"mqtt:a"') + "\n" + rule(
            "in", 'SELECT * FROM "$bridges/mqtt:a"',
            '{ function = republish, args { topic = "here/${topic}", payload = "${payload}", qos = 1, user_properties = "${pub_props.User-Property}" } }')
        with Broker(conf) as b, connected(b) as here:
            here.subscribe("here/#", qos=1)
            for qos in (0, 1, 2):
                here.publish("plant", f"q{qos}", qos=qos)
            got = [there.message() for _ in range(3)]
            assert [(m.topic, m.payload, m.qos) for m in got] == [("from/plant", b"q%d" % qos, qos) for qos in (0, 1, 2)]
            api = Api(b).login()
            assert eventually(lambda: api.get("/sources/mqtt:a").json["status"] == "connected")
            first = [("user_property", ("n", "first"))]
            assert eventually(lambda: there.publish("to/first", "x", qos=1, properties=first).code == 0)    # it has subscribed
            assert here.message().topic == "here/to/first"
            for qos in (0, 1, 2):
                there.publish("to/press", f"s{qos}", qos=qos, properties=[("user_property", ("n", str(qos)))])
            assert [(m.topic, m.payload, m.all("user_property")) for m in (here.message() for _ in range(3))] == [
                ("here/to/press", b"s%d" % qos, [("n", str(qos))]) for qos in (0, 1, 2)]


@pytest.mark.slow
def test_what_kafka_has_comes_to_the_rules_and_is_committed():
    with KafkaServer() as kafka:
        kafka.tell("topic orders 2")
        conf = f"""
connectors.kafka_consumer.a.bootstrap_hosts = "{kafka.address}"
sources.kafka_consumer.a {{ connector = a, parameters {{ topic = orders, offset_reset_policy = earliest }} }}
""" + rule("in", 'SELECT value, key, topic, ts_type FROM "$sources/kafka_consumer:a"',
           '{ function = republish, args { topic = "orders/${key}", payload = "${value} ${ts_type}", qos = 1 } }')
        with Broker(conf) as b, connected(b) as c:
            c.subscribe("orders/#", qos=1)
            for order in ("first", "second"):
                kafka.tell(f"write orders press {order} order")
                m = c.message(timeout=60)
                assert (m.topic, m.payload) == ("orders/press", f"{order} order create".encode())
            assert eventually(lambda: kafka.tell("committed emqx-kafka-consumer-a orders") == [2])


@pytest.mark.slow
def test_kafka_asks_who_we_are_over_tls():
    users = {"plant": "s=, \u00fc"}
    with KafkaServer() as kafka, KafkaFront(kafka.address, users) as front:
        kafka.tell("topic orders 2")

        def server(kind, name, mechanism, password=users["plant"]):
            return f"""connectors.{kind}.{name} {{ bootstrap_hosts = "{front.address}"
    authentication {{ mechanism = {mechanism}, username = plant, password = "{password}" }}
    ssl {{ enable = true, verify = verify_peer, cacertfile = "{certificates().ca}" }} }}
"""
        conf = (server("kafka_producer", "a", "scram_sha_512") + server("kafka_producer", "b", "scram_sha_256") +
                server("kafka_consumer", "a", "plain") + server("kafka_producer", "wrong", "scram_sha_256", "guessed") + """
actions.kafka_producer.a { connector = a, parameters { topic = orders, message { key = "${key}", value = "${payload}" }
    compression = gzip, kafka_ext_headers = [{ kafka_ext_header_key = machine, kafka_ext_header_value = "${key}" }] } }
sources.kafka_consumer.a { connector = a, parameters { topic = orders, offset_reset_policy = earliest } }
""" + rule("out", 'SELECT clientid AS key, payload FROM "plant"', '"kafka_producer:a"') + "\n" +
                rule("in", 'SELECT value, key FROM "$sources/kafka_consumer:a"',
                     '{ function = republish, args { topic = "orders/${key}", payload = "${value}", qos = 1 } }'))
        with Broker(conf) as b, connected(b, "press") as c:
            c.subscribe("orders/#", qos=1)
            c.publish("plant", "first", qos=1)
            m = c.message(timeout=60)
            assert (m.topic, m.payload) == ("orders/press", b"first")
            headers = kafka.read("orders")[0]["headers"]
            assert headers["machine"] == "press" and ":kafka_producer:a:" in headers["record-id"]
            api = Api(b).login()
            assert eventually(lambda: api.get("/connectors/kafka_producer:b").json["status"] == "connected")
            assert front.known == {("plant", mechanism) for mechanism in ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")}
            assert eventually(lambda: front.refused and api.get("/connectors/kafka_producer:wrong").json["status"] == "disconnected")


def test_several_connections_to_another_broker():
    """Each key keeps to one; static client identifiers are shared by who uses the connector."""
    with Peer() as peer, Client(peer.port, timeout=30) as there:
        assert there.connect("there").code == 0
        there.subscribe("from/#", qos=1)
        conf = f"""
connectors.mqtt.a {{ server = "127.0.0.1:{peer.port}", pool_size = 5, max_inflight = 2 }}
connectors.mqtt.b {{ server = "127.0.0.1:{peer.port}", static_clientids = [{{ node = "n@127.0.0.1", ids = [x1, x2, x3, x4] }}] }}
actions.mqtt.a {{ connector = a, parameters {{ topic = "from/a/${{machine}}", payload = "${{seq}}" }} }}
actions.mqtt.b {{ connector = b, parameters {{ topic = "from/b/${{machine}}", payload = "${{seq}}" }} }}
sources.mqtt.b {{ connector = b, parameters {{ topic = "$share/g/to/#", qos = 1 }} }}
node.name = "n@127.0.0.1"
""" + rule("out", 'SELECT clientid AS machine, payload AS seq FROM "plant"', '"mqtt:a"', '"mqtt:b"') + "\n" + rule(
            "in", 'SELECT payload FROM "$bridges/mqtt:b"', '{ function = republish, args { topic = "here", payload = "${payload}", qos = 1 } }')
        with Broker(conf) as b, connected(b) as here:
            here.subscribe("here", qos=1)
            machines = [connected(b, f"m{i}") for i in range(24)]
            for seq in range(5):
                for c in machines:
                    c.publish("plant", f"{seq}", qos=1)
            got = defaultdict(list)
            for _ in range(2 * 5 * len(machines)):
                m = there.message(timeout=60)
                got[m.topic].append(int(m.payload))
            assert got == {f"from/{name}/m{i}": list(range(5)) for name in "ab" for i in range(24)}
            own = {f"a:n@127.0.0.1{behind}" for behind in ("", ":2", ":3", ":4", ":5")}
            assert 3 <= len(peer.clients() & own)    # the action's: not each has a machine of its own
            for i in range(6):
                assert eventually(lambda: there.publish("to/press", f"{i}", qos=1).code == 0)    # it has subscribed
            assert eventually(lambda: {"x1", "x2", "x3", "x4"} <= peer.clients())
            assert sorted(here.message().payload for _ in range(6)) == [b"%d" % i for i in range(6)]
            for c in machines:
                c.close()


@pytest.mark.slow
def test_what_limits_drop_is_counted():
    """By age and by bytes, each policy; what nobody limited stays, however old."""
    actions = {"aged": "max_buffer_age = 1s", "late": "request_ttl = 1s", "kept": "overflow = drop_oldest",
               "newest": "max_buffer_bytes = 2000B, overflow = drop_oldest", "first": "max_buffer_bytes = 2000B, overflow = drop_new",
               "all": "max_buffer_bytes = 2000B"}
    with HttpServer() as server:
        server.stop()
        conf = f'connectors.http.a.url = "{server.url}"\n' + "".join(
            f'actions.http.{name} {{ connector = a, resource_opts {{ health_check_interval = 1s, {limit} }}, parameters.path = "/{name}" }}\n'
            for name, limit in actions.items())
        conf += rule("drop", 'SELECT payload FROM "plant"', *(f'"http:{name}"' for name in actions if name != "all")) + "\n"
        conf += rule("hold", 'SELECT payload FROM "hold"', '"http:all"')
        with Broker(conf) as b, connected(b) as c:
            api = Api(b).login()

            def figure(name, which):
                return api.get(f"/actions/http:{name}/metrics").json["metrics"][which]

            for seq in range(60):
                assert not c.publish("plant", f"{seq:0100}", qos=1).code & 0x80
            held = 0
            while not c.publish("hold", f"{held:0100}", qos=1).code & 0x80:
                held += 1
            assert 10 <= held < 60 and figure("all", "queuing") == held and figure("all", "held_back") == 1
            for name in ("aged", "late"):
                assert eventually(lambda: (figure(name, "dropped.expired"), figure(name, "queuing")) == (60, 0))
            assert eventually(lambda: figure("newest", "queuing_bytes") <= 2000)
            for name in ("newest", "first"):
                assert eventually(lambda: figure(name, "dropped.queue_full") == 60 - figure(name, "queuing") > 0)
            assert figure("kept", "queuing") == 60 and figure("kept", "dropped") == 0
            left = {name: figure(name, "queuing") for name in ("newest", "first", "kept")}
            server.start()
            seqs = {"newest": range(60 - left["newest"], 60), "first": range(left["first"]), "kept": range(60), "all": range(held)}
            for name, wanted in seqs.items():
                assert eventually(lambda: [int(json.loads(r[3])["payload"]) for r in server.requests if r[1] == f"/{name}"] == list(wanted))


def test_records_wait_for_others_but_not_for_ever():
    """... and go by number, bytes and time."""
    answers = threading.Semaphore(0)
    with HttpServer() as server:
        server.answer = lambda request: 200 if request[1] != "/few" or answers.acquire(timeout=60) else 500
        conf = f"""connectors.http.a.url = "{server.url}"
actions.http.three {{ connector = a, resource_opts {{ batch_size = 3, batch_time = 1h }}, parameters.path = "/three" }}
actions.http.soon {{ connector = a, resource_opts {{ batch_size = 100, batch_time = 300ms }}, parameters.path = "/soon" }}
actions.http.few {{ connector = a, resource_opts.batch_bytes = 500B, parameters.path = "/few" }}
""" + rule("all", 'SELECT payload FROM "plant"', '"http:three"', '"http:soon"') + "\n" + rule("few", 'SELECT payload FROM "few"', '"http:few"')
        with Broker(conf) as b:
            tell(b, "plant", "1", "2")
            assert eventually(lambda: sum(r[1] == "/soon" for r in server.requests) == 2)
            assert not any(r[1] == "/three" for r in server.requests)
            tell(b, "plant", "3")
            assert eventually(lambda: sum(r[1] == "/three" for r in server.requests) == 3)
            api = Api(b).login()
            tell(b, "few", *("x" * 180 for _ in range(6)))
            answers.release()    # the first had gone alone, or with the second
            assert eventually(lambda: api.get("/actions/http:few/metrics").json["metrics"]["inflight"] == 2)
            answers.release(6)
            assert eventually(lambda: sum(r[1] == "/few" for r in server.requests) == 6)


@pytest.mark.parametrize("policy", ["backpressure", "drop_new", "drop_oldest"])
def test_a_full_queue(policy):
    with HttpServer() as server:
        server.stop()
        conf = f"""
connectors.http.a.url = "{server.url}"
actions.http.a {{ connector = a, resource_opts {{ max_buffer_records = 10, overflow = {policy} }} }}
""" + rule("all", 'SELECT payload FROM "plant"', '"http:a"')
        with Broker(conf) as b, connected(b) as c:
            codes = []
            for seq in range(30):
                answer = c.publish("plant", f"{seq}", qos=1)
                codes.append(answer.code if answer.code else 0)
            assert not c.publish("elsewhere", "x", qos=1).code & 0x80    # what need not go there passes
            if policy == "backpressure":
                assert 0x97 in codes and codes.index(0x97) >= 10
                old = Client(b.port(), version=4, timeout=60)    # has no word for it: it waits
                assert old.connect("old").code == 0
                old.send_bytes(publish("plant", "1000", 1, 7, 4))
                old.expect_nothing()
            else:
                assert 0x97 not in codes
            if policy == "drop_oldest":
                api = Api(b).login()
                assert eventually(lambda: api.get("/actions/http:a/metrics").json["metrics"]["dropped.queue_full"] > 0)
            server.start()
            accepted = [seq for seq in range(30) if codes[seq] != 0x97]
            if policy == "backpressure":
                assert old.expect(PUBACK).packet_id == 7
                assert eventually(lambda: len(server.taken()) == len(accepted) + 1)
                assert [int(json.loads(body)["payload"]) for body in server.taken()] == [*accepted, 1000]
                old.close()
            else:
                last = 29 if policy == "drop_oldest" else 9
                assert eventually(lambda: any(json.loads(body)["payload"] == f"{last}" for body in server.taken()))
                assert 10 <= len(server.taken()) < 30


def test_nobody_waits_for_a_rule_that_is_gone():
    with HttpServer() as server:
        server.stop()
        conf = f"""connectors.http.a.url = "{server.url}"
actions.http.a {{ connector = a, resource_opts.max_buffer_records = 1 }}
"""
        with Broker(conf) as b, connected(b) as c, Client(b.port(), version=4, timeout=30) as old:
            api = Api(b).login()
            assert api.post("/rules", {"id": "all", "sql": 'SELECT payload FROM "plant"', "actions": ["http:a"]}).status == 201
            assert old.connect("old").code == 0
            assert eventually(lambda: c.publish("plant", "x", qos=1).code == 0x97)
            old.send_bytes(publish("plant", "x", 1, 7, 4))
            old.expect_nothing()
            assert api.delete("/rules/all").status == 204
            assert old.expect(PUBACK).packet_id == 7


def test_over_the_api():
    with HttpServer() as server, Broker() as b, connected(b) as c:
        api = Api(b).login()
        assert {"http", "mqtt", "kafka_producer", "pgsql"} <= {t["type"] for t in api.get("/connector_types").json}
        assert "mqtt" in api.get("/source_types").json and "http" not in api.get("/source_types").json

        connector = {"type": "http", "url": server.url, "headers": {"authorization": "secret"}}
        assert api.post("/connectors_probe", connector).status == 204
        server.stop()
        refused = api.post("/connectors_probe", connector)
        assert (refused.status, refused.code) == (400, "TEST_FAILED")
        server.start()
        made = api.post("/connectors", {**connector, "name": "a"})
        assert made.status == 201 and made.json["url"] == server.url and made.json["pool_size"] == 8, made.text
        assert api.post("/connectors", {**connector, "name": "a"}).code == "ALREADY_EXISTS"
        assert api.post("/connectors", {**connector, "name": "_a"}).status == 400
        action = {"type": "http", "name": "x", "connector": "a", "parameters": {"path": "/x"}}
        assert "no connector http:b" in api.post("/actions", {**action, "connector": "b"}).text
        assert api.post("/actions", action).json["parameters"]["method"] == "post"
        assert eventually(lambda: api.get("/actions/http:x").json["status"] == "connected")
        assert eventually(lambda: api.get("/connectors/http:a").json["status"] == "connected")
        assert api.get("/connectors/http:a").json["actions"] == ["x"] and api.delete("/connectors/http:a").status == 400

        assert api.post("/rules", {"id": "r", "sql": 'SELECT payload FROM "t"', "actions": ["http:x"]}).status == 201
        assert api.get("/actions_summary").json[0]["rules"] == ["r"] and api.delete("/actions/http:x").status == 400
        server.answer = lambda request: 422 if b"bad" in request[3] else 200
        for payload in ("good", "bad", "good"):
            c.publish("t", payload, qos=1)
        assert eventually(lambda: [api.get("/actions/http:x/metrics").json["metrics"][k] for k in (
            "matched", "success", "failed", "dropped.queue_full", "queuing")] == [3, 2, 1, 0, 0])
        figures = api.get("/prometheus/data_integration").text.splitlines()
        assert {'emqx_action_success{id="http:x"} 2', 'emqx_connector_status{id="http:a"} 1', 'emqx_rule_matched{id="r"} 3',
                'emqx_action_dropped_queue_full{id="http:x"} 0', "emqx_actions_count 1"} <= set(figures)
        failed = api.get("/actions/http:x/failed").json["data"]
        assert [(f["reason"], f["record"], f["attempts"]) for f in failed] == [("HTTP 422 ", {"payload": "bad"}, 1)]
        server.answer = None
        assert api.post("/actions/http:x/failed/retry").json == {"count": 1}
        assert eventually(lambda: len(server.taken()) == 3 and api.get("/actions/http:x/failed").json["data"] == [])

        assert api.put("/actions/http:x/enable/false").status == 204
        assert api.get("/actions/http:x").json["status_reason"] == "disabled"
        c.publish("t", "nobody takes it", qos=1)
        assert api.get("/actions/http:x/metrics").json["metrics"]["dropped.resource_stopped"] == 1
        changed = {k: v for k, v in api.get("/actions/http:x").json.items() if k not in ("type", "name")}
        changed["parameters"]["path"], changed["enable"] = "/y", True
        assert api.put("/actions/http:x", changed).json["parameters"]["path"] == "/y"
        assert api.post("/actions/http:x/start").status == 204
        c.publish("t", "last", qos=1)
        assert eventually(lambda: server.requests[-1][1] == "/y") and server.requests[-1][2]["authorization"] == "secret"
        assert api.delete("/actions/http:x", also_delete_dep_actions="true").status == 204
        assert api.get("/rules/r").json["actions"] == [] and api.delete("/connectors/http:a").status == 204


@pytest.mark.slow
def test_a_full_disk_holds_back_what_has_to_go_to_a_queue():
    conf = ('connectors.http.a.url = "http://127.0.0.1:1"\nactions.http.a { enable = true, connector = a }\n' +
            rule("all", 'SELECT payload FROM "t"', '"http:a"') + "\ndurable.disk_reserve = 1GB")
    with Broker(conf) as b, connected(b) as c:
        assert not c.publish("t", "x", qos=1).code & 0x80
        b.change("disk_reserve = 1GB", "disk_reserve = 1000000GB")
        assert eventually(lambda: c.publish("t", "x", qos=1).code == 0x97)
        assert not c.publish("elsewhere", "x", qos=1).code & 0x80
        b.change("enable = true, connector", "enable = false, connector")    # then nobody has to have it
        assert eventually(lambda: not c.publish("t", "x", qos=1).code & 0x80)
        b.change('["http:a"]', "[]")    # a rule must not name an action that does not exist
        b.change("actions.http.a", "actions.http.b")    # a slip
        assert eventually(lambda: "queue_without_action action=http:a waiting=" in b.log_text())
