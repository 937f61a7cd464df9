"""Logins, access rules and the action against a real MongoDB. test_connector_contract.py has what all actions share."""
import hashlib
import json
import re
import subprocess
from datetime import datetime
from pathlib import Path

import pytest
from bson import Decimal128, ObjectId

from support.emqx import archives
from support.mqtt.mqtt_raw import CONNACK, Client, connect
from support.nodes.api import Api
from support.nodes.broker import ROOT, Broker, certificates
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok, run
from support.nodes.data_path import DataPath, action, one_batch
from support.nodes.login import NOT_AUTHORIZED, UNAVAILABLE, chain, code, may_publish, metrics, refused
from support.servers.gate import Gate
from support.servers.mongodb import IS_INSTALLED, MongoDB, replica_set, sharded_cluster
from support.waiting import eventually

pytestmark = [pytest.mark.skipif(not IS_INSTALLED, reason="MongoDB is not installed"), pytest.mark.xdist_group("mongodb")]
BY_NAME = {"username": "${username}"}
STRICT = "mqtt.idle_timeout = 10m\nauthentication_settings { ignore_backend_failures = false, node_cache.enable = false }\n"
AWKWARD_NAME = 'a"b\\c$.{'


def user(name, password="pw", **more):
    return {"username": name, "salt": "pepper", "password_hash": hashlib.sha256(b"pepper" + password.encode()).hexdigest(), **more}


def fill(db):
    db.users.insert_many([user("joe"), user("root", is_superuser=True), user("left", revoked="2026"), user(AWKWARD_NAME),
                          {"username": "hashless", "password": user("")["password_hash"]}])
    db.others.insert_one({"login": "Ann", "level": 3, "active": True, "digest": user("")["password_hash"].encode(), "s": "pepper", "boss": 1.0, "id": "given"})
    db.acl.insert_many([{"username": "joe", **rule} for rule in (
        {"permission": "deny", "action": "publish", "topic": "t/secret", "qos": None},
        {"permission": "allow", "action": "publish", "topics": ["t/+", "data/#"], "qos": [0, 1], "retain": False},
        {"permission": "allow", "action": "all", "topic": "#", "ipaddr": {"not": "a network"}},
        {"permission": "allow", "action": "all", "topic": "#", "clientid_re": "^nobody$"},
        {"permission": "allow", "action": "subscribe", "topics": ["own/${clientid}"], "qos": 0},
        {"permission": "allow", "action": "publish", "topic": "past/the/limit"})])


def access(server, /, **more):
    return {"mongo_type": "single", "server": server.address, "database": server.database, "username": server.user, "password": server.password,
            "pool_size": 1, "query_timeout": "1m", "connect_timeout": "1m", "filter": BY_NAME, **more}


def authenticator(server, /, **more):
    return {"mechanism": "password_based", "backend": "mongodb", **access(server, **{"collection": "users", **more})}


def source(server, /, **more):
    return {"type": "mongodb", **access(server, collection="acl", **more)}


def listener(name, settings):
    return f'listeners.tcp.{name} {{ bind = "127.0.0.1:0", {chain(settings)} }}\n'


def connector(server, /, **parameters):
    return {"parameters": parameters or {"mongo_type": "single", "server": server.address}, "database": server.database,
            "username": server.user, "password": server.password}


def insertion(name, settings, parameters="", options="", select="*"):
    return action("mongodb", name, json.dumps(settings)[1:-1], f"collection = {name}, {parameters}".rstrip(", "), options, select)


def documents(collection):
    return list(collection.find({}, {"_id": False}))


@pytest.fixture(scope="module")
def server():
    with MongoDB() as started:
        fill(started.db)
        yield started


@pytest.fixture(scope="module")
def node(server):
    tls = {"enable": True, "verify": "verify_peer", "cacertfile": str(certificates().ca)}
    others = {"collection": "others", "password_hash_field": "digest", "salt_field": "s", "is_superuser_field": "boss", "clientid_override_field": "id",
              "filter": {"$and": [{"login": {"$regex": "^${username}$", "$options": "i"}}, {"level": {"$gte": 2.5}}], "active": True}}
    conf = STRICT + chain(authenticator(server, filter={**BY_NAME, "revoked": None})) + "\n"
    conf += f"authorization {{ no_match = deny, sources = [{json.dumps(source(server, limit=5))}] }}\n"
    for name, more in {"tls": {"ssl": tls}, "other-name": {"ssl": {**tls, "server_name_indication": "db.example"}}, "others": others,
                       "wrong-password": {"password": "wrong"}, "no-right": {"database": "closed", "filter": {"password": "${password}"}},
                       "no-set": {"mongo_type": "rs", "servers": [server.address], "replica_set_name": "plant"}}.items():
        conf += listener(name, authenticator(server, **more))
    with Broker(conf) as b:
        yield b


@pytest.mark.parametrize("on", ["tcp:default", "tcp:tls"])
def test_logins(node, on):
    before = metrics(node)
    assert [code(node, name, "pw", listener=on) for name in ("joe", AWKWARD_NAME, "nobody", "hashless")] == [0, 0, NOT_AUTHORIZED, NOT_AUTHORIZED]
    assert [code(node, "joe", password, "v4", on, version=4) for password in ("pw", "wrong")] == [0, 4]
    assert refused(node, before) == {"unknown_user": 1, "no_hash_stored": 1, "bad_password": 1}
    assert may_publish(node, "x", "root", "pw", on) and not may_publish(node, "x", "joe", "pw", on)
    assert "geheim" not in node.log_text() + ok(node, "conf", "show")
    assert not Path(f"/dev/shm/mongoc-{node.pid}").exists()


def test_null_in_a_filter_is_a_condition(node):
    assert (code(node, "left", "pw"), code(node, "left", "pw", listener="tcp:tls")) == (NOT_AUTHORIZED, 0)


def test_a_name_is_only_compared(node):
    for name in ('{"$ne": null}', '", "username": {"$gt": ""}, "x": "', "$username", "${username}"):
        assert code(node, name, "pw") == NOT_AUTHORIZED, name
    assert [code(node, name, "pw", listener="tcp:others") for name in ("aNN", ".*", "A.n", "x|Ann", "(", "\\E.*")] == [0] + [NOT_AUTHORIZED] * 5


def test_the_settings_name_the_fields(node):
    with Client(node.port("tcp:others")) as c:
        assert c.connect("own", username="Ann", password="pw").code == 0
        assert c.publish("x", b"", 1).code != NOT_AUTHORIZED
        assert Api(node).login().get("/clients/given").json["username"] == "Ann"


@pytest.mark.parametrize("on, reason", [("other-name", "TLS: hostname mismatch"), ("wrong-password", "check username, password and auth_source"),
                                        ("no-right", "its roles in the database closed"), ("no-set", "mongo_type or replica_set_name is wrong")])
def test_a_wrong_setting_refuses_logins_and_is_named(node, on, reason):
    node.advance_clock(60)    # the log repeats an event only so often
    assert code(node, "joe", "not-for-the-log", listener=f"tcp:{on}") == UNAVAILABLE
    assert reason in node.log_text() and "not-for-the-log" not in node.log_text()


@pytest.mark.parametrize("version", [4, 5])
def test_access_rules(node, version):
    before = metrics(node)
    with Client(node.port()) as reader, Client(node.port(), version) as joe:
        assert reader.connect(username="root", password="pw").code == joe.connect("c1", username="joe", password="pw").code == 0
        reader.subscribe("#", 0)
        for topic, qos, retain in (("t/secret", 1, False), ("t/qos", 2, False), ("t/kept", 1, True), ("past/the/limit", 1, False), ("t/a", 1, False)):
            joe.publish(topic, b"x", qos, retain=retain)
        assert reader.message().topic == "t/a"
        assert [joe.subscribe(topic, qos).codes[0] < 0x80 for topic, qos in (("own/c1", 0), ("own/c1", 1), ("own/c2", 0))] == [True, False, False]
    assert [metrics(node)[name] - before[name] for name in ("authorization.mongodb.allow", "authorization.mongodb.deny")] == [2, 1]
    assert "authorization_row_ignored" in node.log_text()


def test_rules_that_cannot_be_read_fail_closed_and_are_named(server):
    wrong = {"case": {"permission": "Deny"}, "action": {"action": "pubsub"}, "qos": {"qos": "any"}, "retain": {"retain": "no"}, "condition": {"ipaddr": "plant"},
             "other": {"ipaddr": "plant", "clientid_re": "^other$"}, "allow": {"permission": "Allow"}, "subscribe": {"action": "subscribe", "qos": 7}}
    ids = server.db.wrong.insert_many([
        *({"username": "oven", "permission": "deny", "action": "publish", "topics": [f"p/{name}"], **fields} for name, fields in wrong.items()),
        {"username": "oven", "password_hash": "not-for-the-log"}, {"username": "press", "permission": "deny", "action": "publish", "topic": {"a": 1}},
        *({"username": name, "permission": "allow", "action": "all", "topic": "p/#"} for name in ("oven", "press"))]).inserted_ids
    with Broker(f"authorization {{ no_match = deny, sources = [{json.dumps({**source(server), 'collection': 'wrong'})}] }}") as b:
        assert [name for name in wrong if may_publish(b, f"p/{name}", "oven", "pw")] == ["other", "allow", "subscribe"]
        assert not may_publish(b, "p/a", "press", "pw")
        assert re.search(f'row=1 id="{ids[0]}" permission="Deny" topic="p/case" .* effect=denies', b.log_text())
        assert "not-for-the-log" not in b.log_text()


@pytest.mark.parametrize("wrong, reason", [
    ({"filter": {"$where": "this.username == '${username}'"}}, "below $where"), ({"filter": {"$expr": {"$eq": ["$username", "${username}"]}}}, "below $expr"),
    ({"filter": {"a": {"${username}": 1}}}, "in the key"), ({"filter": "(uid=${username})"}, "should be an object"), ({"filter": {"a": "${usrname}"}}, "usrname"),
    ({"mongo_type": "rs", "servers": "127.0.0.1:1"}, "replica_set_name"), ({"mongo_type": "sharded", "server": ""}, "servers"), ({"mongo_type": "set"}, "mongo_type"),
    ({"server": "127.0.0.1/?tls=false"}, "HOST[:PORT]"), ({"collection": ""}, "collection"), ({"database": ""}, "database"),
    ({"topology": {"connect_timeout_ms": "soon"}}, "connect_timeout_ms")], ids=lambda value: value if isinstance(value, str) else "")
def test_settings_that_cannot_work_are_refused(server, broker, wrong, reason):
    answer = Api(broker).login().post("/authentication", authenticator(server, **wrong))
    assert answer.status == 400 and reason in answer.text, answer.text


def test_orderby_sorts_the_rules_and_check_warns_of_an_empty_filter(server):
    server.db.ordered.insert_many([{"username": "joe", "permission": permission, "action": "all", "topic": "t", "order": order}
                                   for permission, order in (("allow", 2), ("deny", 1))])
    for direction, is_allowed in (1, False), (-1, True):
        ordered = {**source(server, filter={**BY_NAME, "$orderby": {"order": direction}}), "collection": "ordered"}
        with Broker(f"authorization {{ no_match = deny, sources = [{json.dumps(ordered)}] }}") as b:
            assert may_publish(b, "t", "joe") == is_allowed
            b.write_conf(b.conf_file.read_text() + chain(authenticator(server, filter={})))
            assert "every name logs in with the password of the first document" in run("check", "-c", b.conf_file).stdout


def test_rows_deny_the_certificates_of_births_and_allow_nothing_by_an_unproved_name(server):
    server.db.births.insert_many([{"permission": "allow", "action": "all", "topics": ["$sparkplug/certificates/#"]},
                                  {"permission": "deny", "action": "all", "topics": ["spBv1.0/secret/#"]},
                                  {"permission": "allow", "action": "all", "topics": ["named"], "username_re": "^scada$"}])
    rows = {**source(server, filter={}), "collection": "births"}
    by_id = authenticator(server, filter={"username": "${clientid}"})
    with Broker(f"authorization {{ no_match = deny, require_proved_username = true, sources = [{json.dumps(rows)}] }}\n" + listener("by_id", by_id)) as b:
        for name, named in ("default", 0), ("by_id", 0x87):
            with Client(b.port("tcp:" + name)) as c:
                assert c.connect("joe", username="scada", password="pw").code == 0
                topics = ("$sparkplug/certificates/#", "$sparkplug/certificates/spBv1.0/public/#", "named")
                assert [c.subscribe(topic).codes[0] for topic in topics] == [0x87, 0, named]


def test_the_cache_keeps_collections_and_databases_apart(server):
    conf = STRICT + "authentication_settings.node_cache.enable = true\n" + chain(authenticator(server)) + "\n"
    with Broker(conf + listener("a", authenticator(server, collection="empty")) + listener("b", authenticator(server, database="closed"))) as b:
        assert [code(b, "joe", "pw", listener=f"tcp:{name}") for name in ("default", "a", "b")] == [0, NOT_AUTHORIZED, UNAVAILABLE]


def test_a_server_that_hangs_goes_and_comes_back(server):
    with Gate(server.port) as gate:
        conf = STRICT + listener("hasty", authenticator(server, server=f"127.0.0.1:{gate.port}", query_timeout="1s")) + chain(authenticator(server))
        with Broker(conf) as b:
            eventually(lambda: code(b, "joe", "pw", listener="tcp:hasty") == 0)
            gate.freeze()
            with Client(b.port("tcp:hasty"), 4) as old, Client(b.port("tcp:hasty")) as new:
                old.send_bytes(connect("old", 4, username="joe", password="pw"))
                new.send_bytes(connect("new", 5, username="joe", password="pw"))
                assert code(b, "joe", "pw") == 0
                assert (old.expect(CONNACK, timeout=60).code, new.expect(CONNACK, timeout=60).code) == (3, UNAVAILABLE)
            gate.close()
            api = Api(b).login()
            eventually(lambda: code(b, "joe", "pw", listener="tcp:hasty") == UNAVAILABLE and "backend/mongodb" in api.get("/alarms").text)
            gate.open()
            eventually(lambda: code(b, "joe", "pw", listener="tcp:hasty") == 0)
            server.fail_next("find", closeConnection=True)
            assert code(b, "joe", "pw") == 0


def test_the_action(server):
    db, login = server.db, connector(server)
    template = '''payload_template = """{"who": "id-${clientid}", "text": "${payload}", "value": ${payload}, "none": ${missing}, "at": ${at}}"""'''
    db.keyed.create_index("serial", unique=True)
    conf = (insertion("whole", login, select="""payload, json_decode('{"n": [1, 5000000000, 89410123456789012345, 1.5, null]}') AS x""") +
            insertion("shaped", login, template, select="clientid, payload, mongo_date(1355896877171) AS at") +
            insertion("keyed", login, 'payload_template = "${payload}"', one_batch(8)) +
            insertion("spread", login, 'collection = "in_${name}"', one_batch(4), "payload AS name") +
            insertion("again", login, options="max_reconnect_interval = 100ms", select="payload"))
    with DataPath(conf) as b:
        b.publish("press", ("whole/1", b"\xff\0"), ("shaped/1", '{"$date": 1}'), ("shaped/2", '1, "who": "other"'))
        assert b.drained("mongodb:whole") == b.drained("mongodb:shaped") == []
        assert documents(db.whole) == [{"payload": b"\xff\0", "x": {"n": [1, 5000000000, Decimal128("89410123456789012345"), 1.5, None]}}]
        same = {"who": "id-press", "none": None, "at": datetime(2012, 12, 19, 6, 1, 17, 171000)}
        assert documents(db.shaped) == [{**same, "text": '{"$date": 1}', "value": {"$date": 1}},
                                        {**same, "text": '1, "who": "other"', "value": '1, "who": "other"'}]
        ids = [document["_id"] for document in db.shaped.find()]
        assert ids == sorted(ids) and abs(ids[0].generation_time - ObjectId().generation_time).total_seconds() < 3600

        b.publish("press", *(("keyed/1", payload) for payload in (
            {"_id": 1, "serial": 1}, {"_id": 1, "serial": 2}, {"serial": "index: _id_ dup key"}, {"serial": "index: _id_ dup key"}, "[]", {"a\0": 1},
            '{"a":' * 101 + "1" + "}" * 101, {"serial": 3})))
        reasons = [letter["reason"] for letter in b.drained("mongodb:keyed")]
        assert all(word in reason for word, reason in zip(("E11000", "E11000", "no JSON object", "NUL", "100 levels"), reasons, strict=True)), reasons
        assert [document["serial"] for document in db.keyed.find()] == [1, "index: _id_ dup key", 3]

        b.publish("press", *(("spread/1", name) for name in ("a", "b", "$cmd", "a")))
        assert [letter["record"]["name"] for letter in b.drained("mongodb:spread")] == ["$cmd"]
        assert (documents(db.in_a), documents(db.in_b)) == ([{"name": "a"}] * 2, [{"name": "b"}])

        b.await_connected("mongodb:again")
        for number, failure in enumerate(({"writeConcernError": {"code": 64, "errmsg": "waiting for replication timed out"}}, {"errorCode": 10107},
                                          {"closeConnection": True}), 1):
            server.fail_next("insert", **failure)
            b.publish("press", ("again/1", str(number)))
            assert b.drained("mongodb:again") == [] and b.metric("mongodb:again", "retried") >= 1
        assert documents(db.again) == [{"payload": n} for n in "123"]

        wrong = b.api.post("/actions", {"type": "mongodb", "name": "w", "connector": "whole", "parameters": {"payload_template": '{"a": ${a}'}})
        assert wrong.status == 400 and "payload_template" in wrong.text


@pytest.mark.slow
def test_documents_above_the_size_of_one_command(server):
    with DataPath("mqtt.max_packet_size = 20MB\n" + insertion("big", connector(server), options="batch_size = 2, batch_time = 1s", select="payload")) as b:
        b.publish("press", *(("big/1", b"x" * (megabytes << 20)) for megabytes in (9, 9, 17, 1)))
        eventually(lambda: (b.metric("mongodb:big", "success"), b.metric("mongodb:big", "failed")) == (3, 1))
        assert [len(document["payload"]) >> 20 for document in server.db.big.find()] == [9, 9, 1]


def emqx_settings(server):
    """As EMQX writes them, with a bridge of version 5.3."""
    common = {"srv_record": False, "use_legacy_protocol": "auto", "ssl": {"enable": False}, "auth_source": "admin",
              "topology": {"connect_timeout_ms": "60s", "heartbeat_frequency_ms": "200s", "max_overflow": 0, "pool_size": 1}}
    return {"authentication": [authenticator(server, **common, w_mode="unsafe", filter={**BY_NAME, "revoked": None})],
            "authorization": {"no_match": "deny", "sources": [source(server, **common, limit=1000, skip=1)]},
            "connectors": {"mongodb": {"c": {**connector(server, mongo_type="single", server=server.address, w_mode="safe"), **common, "pool_size": 8}}},
            "actions": {"mongodb": {"a": {"connector": "c", "parameters": {"collection": "moved"}, "resource_opts": {"batch_size": 1, "batch_time": 0}}}},
            "bridges": {"mongodb_single": {"old": {**{k: v for k, v in connector(server).items() if k != "parameters"}, "mongo_type": "single",
                                                   "server": server.address, "collection": "bridged", "payload_template": '{"p": "${payload}"}'}}},
            "rule_engine": {"rules": {"r": {"sql": 'SELECT payload FROM "t/#"', "actions": ["mongodb:a", "mongodb_single:old"]}}}}


def test_check_has_no_complaint_about_the_settings_of_emqx(server, tmp_path):
    (tmp_path / "emqx.conf").write_text(json.dumps(emqx_settings(server)))
    said = run("check", "-c", tmp_path / "emqx.conf", cwd=tmp_path)
    assert said.returncode == 0 and not re.search("unknown|no effect", said.stdout, re.IGNORECASE), said.stdout


@pytest.mark.slow
def test_an_import_on_three_nodes_a_restart_and_a_backup(server, tmp_path):
    sent = []

    def works(b):
        assert code(b, "left", "pw") == NOT_AUTHORIZED
        with Client(b.port(), timeout=60) as joe:
            assert joe.connect(username="joe", password="pw").code == 0
            sent.append(str(len(sent)))
            assert [joe.publish(topic, sent[-1], 1).code == NOT_AUTHORIZED for topic in ("t/secret", "x")] == [False, True]    # skip = 1
        eventually(lambda: sorted(d["payload"] for d in server.db.moved.find()) == sorted(d["p"] for d in server.db.bridged.find()) == sent)

    with Cluster(3) as nodes:
        ok(nodes[0], "data", "import", archives.write(tmp_path / "emqx", json.dumps(emqx_settings(server))))
        for b in nodes:
            api = Api(b).login()
            eventually(lambda: api.get("/rules/r").status == 200)    # the import waits only for its own node
            works(b)
        api = Api(nodes[1]).login()
        for path in ("/authentication/password_based:mongodb", "/authorization/sources/mongodb"):
            shown = api.get(path).json
            assert shown["password"] == "******" and api.put(path, shown).status == 204
            status = api.get(f"{path}/status").json
            assert (status["status"], len(status["node_status"])) == ("connected", 3)
        nodes[2].restart()
        works(nodes[2])
        ok(nodes[0], "data", "export", str(tmp_path / "export"))
    with Broker() as fresh:
        ok(fresh, "data", "import", str(tmp_path / "export"))
        works(fresh)


def through(servers, **deployment):
    """A broker whose logins and whose action use these servers."""
    settings = {"servers": ",".join(s.address for s in servers), **deployment}
    login = authenticator(servers[0], **settings, server="", connect_timeout="8s")
    return (STRICT + "authorization.no_match = allow\n" + listener("db", login) + listener("secondary", {**login, "r_mode": "slave_ok"}) +
            insertion("data", {**connector(servers[0], **settings), "connect_timeout": "8s"}, options="max_reconnect_interval = 200ms", select="payload"))


@pytest.mark.slow
def test_a_replica_set_with_a_new_primary_and_members_that_hang_or_are_down():
    with replica_set(3) as (first, second, third):
        fill(first.db)
        with DataPath(through([second], mongo_type="rs", replica_set_name="plant")) as b:
            for name in ("db", "secondary"):
                eventually(lambda name=name: code(b, "joe", "pw", listener=f"tcp:{name}") == 0)
            b.publish("press", ("data/1", "1"))
            assert b.drained("mongodb:data") == []
            eventually(lambda: documents(second.db.data) == [{"payload": "1"}])
            second.client.admin.command("replSetStepUp")
            eventually(lambda: (first.role(), second.role()) == ("secondary", "primary"))
            third.freeze()
            second.db.users.insert_one(user("new"))
            b.publish("press", ("data/1", "2"))
            eventually(lambda: code(b, "new", "pw", listener="tcp:db") == 0)
            assert b.drained("mongodb:data") == [] and documents(second.db.data) == [{"payload": "1"}, {"payload": "2"}]

            first.freeze()
            b.publish("press", ("data/1", "3"))
            eventually(lambda: second.db.data.count_documents({}) == 3)
            assert b.metric("mongodb:data", "queuing") == 1    # no majority has it
            first.thaw()
            assert b.drained("mongodb:data") == [] and second.db.data.count_documents({}) == 3

            third.process.kill()    # the broker hears of it from the others, and cannot connect
            b.restart()
            eventually(lambda: code(b, "new", "pw", listener="tcp:db") == 0)


@pytest.mark.slow
def test_a_sharded_cluster():
    with sharded_cluster() as router:
        fill(router.db)
        router.client.admin.command("shardCollection", "mqtt.data", key={"payload": "hashed"})
        with DataPath(through([router], mongo_type="sharded")) as b:
            eventually(lambda: code(b, "joe", "pw", listener="tcp:db") == 0)
            b.await_connected("mongodb:data")
            b.publish("press", ("data/1", "1"))
            assert b.drained("mongodb:data") == [] and documents(router.db.data) == [{"payload": "1"}]


@pytest.mark.slow
def test_the_dashboard_forms(server):
    with DataPath("authorization.no_match = deny") as b:
        plan = {"url": f"http://127.0.0.1:{b.api_port()}/", "server": server.address, "user": server.user, "password": server.password}
        seen = json.loads(subprocess.check_output(["node", ROOT / "tests/support/js/dashboard_databases.js", json.dumps(plan)],
                                                  stdin=subprocess.DEVNULL, timeout=500))
        assert seen["findings"] == [] and seen["ldapFilter"] == "INPUT"
        assert "HOST[:PORT]." in seen["help"] and not any("redis" in text for text in seen["help"])
        assert "HOST[:PORT]; with several, separated by commas, the next is used when one fails." in seen["ldapHelp"]
        assert "Server" in seen["single"] and not {"Servers", "Replica set name"} & set(seen["single"])
        assert "Salt position" in seen["single"] and "redis" not in seen["text"]
        assert "Server" not in seen["rs"] and {"Servers", "Replica set name"} <= set(seen["rs"])
        assert (code(b, "nobody", "pw"), may_publish(b, "t/a", "joe", "pw"), may_publish(b, "t/secret", "joe", "pw")) == (NOT_AUTHORIZED, True, False)
        b.await_connected("mongodb:form")
        assert b.api.get("/actions/mongodb:form").json["parameters"]["collection"] == "typed"
