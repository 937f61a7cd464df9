"""Back ends recover by themselves, and changes that leave a way in are reported."""
import hashlib
import json

import pytest

from support.mqtt.mqtt_raw import DISCONNECT, Client
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.ctl import ctl, ok, run
from support.nodes.login import code, may_publish
from support.nodes.ports import free_port
from support.servers.databases import Ldap, Postgres, Redis
from support.servers.http_auth import HttpAuth
from support.servers.mongodb import IS_INSTALLED, MongoDB
from support.waiting import eventually

PASSWORD = "a-long-Passw0rd"
SECURE = f"profile = secure\ndashboard.default_password = {PASSWORD}\n"
BANNED = 0x8A
PEOPLE = [f"dn: uid={u},{Ldap.base}\nobjectClass: inetOrgPerson\nuid: {u}\ncn: {u}\nsn: {u}\nuserPassword: pw" for u in ("anna", "ben")]


def authentication(backend, db, **more):
    return "authentication = " + json.dumps([{"mechanism": "password_based", "backend": backend, "server": f"127.0.0.1:{db.port}",
                                              "username": db.user, "password": db.password, "query_timeout": "1m", **more}]) + "\n"


def source_in(db, kind, **more):
    return {"type": kind, "server": f"127.0.0.1:{db.port}", "database": db.database, "password": db.password, "pool_size": 1, "query_timeout": "1m", **more}


def with_sources(directory, *sources):
    return Broker(SECURE + authentication("ldap", directory, base_dn=directory.base, filter="(uid=${username})", method={"type": "bind"})
                  + f"authorization {{ no_match = allow, sources = {json.dumps(sources)} }}")


@pytest.mark.slow
def test_publishing_goes_on_after_a_column_of_the_rules_is_widened():
    with Postgres(["CREATE TABLE acl (name TEXT, permission TEXT, action TEXT, topic VARCHAR(20))",
                   "INSERT INTO acl VALUES ('a', 'allow', 'all', 't'), ('b', 'allow', 'all', 't')"]) as db:
        source = source_in(db, "postgresql", username=db.user, query="SELECT permission, action, topic FROM acl WHERE name = ${clientid}")
        with Broker(SECURE + f"authorization {{ no_match = deny, sources = [{json.dumps(source)}] }}") as b:
            for client_id, width in ("a", 20), ("b", 200):
                db.query(f"ALTER TABLE acl ALTER COLUMN topic TYPE VARCHAR({width})")
                with Client(b.port()) as c:
                    assert c.connect(client_id).code == 0 and c.publish("t", "", 1).code < 0x80


def test_logins_go_on_after_a_column_changes_its_type():
    digest = hashlib.sha256(b"pw").hexdigest()
    with Postgres(["CREATE TABLE users (name TEXT, password_hash VARCHAR(100))", f"INSERT INTO users VALUES ('a', '{digest}'), ('b', '{digest}')"]) as db, \
            Broker(SECURE + authentication("postgresql", db, database=db.database, query="SELECT password_hash FROM users WHERE name = ${username}")) as b:
        assert code(b, "a", "pw") == 0
        db.query("ALTER TABLE users ALTER COLUMN password_hash TYPE text")
        assert code(b, "b", "pw") == 0


def test_the_alarm_of_a_back_end_outlasts_a_change_of_its_settings():
    source = {"type": "http", "method": "post", "url": f"http://127.0.0.1:{free_port()}/"}
    with Broker(SECURE) as b:
        api = Api(b).login("admin", PASSWORD)

        def alarms(activated):
            return [a["activate_at"] for a in api.get("/alarms", activated=activated).json["data"] if a["name"].startswith("backend/")]

        assert api.post("/authorization/sources", source).status == 204
        raised = b.hurry_until(lambda: alarms("true"), step=5)
        assert api.put("/authorization/sources/http", source | {"request_timeout": "7s"}).status == 204
        for _ in range(3):
            b.advance_clock(10)
        assert (alarms("true"), alarms("false")) == (raised, [])
        assert api.delete("/authorization/sources/http").status == 204
        eventually(lambda: not alarms("true"))


@pytest.mark.parametrize("written", ["anna", "aNNa "])
def test_another_spelling_of_an_ldap_name_passes_no_ban_or_deny_rule(written):
    rules = '{deny, {username, "an na"}, all, ["#"]}. ' * 8 + f'{{deny, {{username, "{written}"}}, all, ["file"]}}.' + """
        {deny, all, all, ["own/${username}"]}. {allow, all, all, ["home/${username}"]}. {deny, all, all, ["home/#"]}. {allow, all}."""
    with Ldap(PEOPLE) as db, Broker(SECURE + authentication("ldap", db, base_dn=db.base, filter="(uid=${username})", method={"type": "bind"}) + f"""
            authorization.sources = [{{ type = built_in_database }}, {{ type = file, rules = {json.dumps(rules)} }}]
            authorization.roles.limited {{ match.username = "{written}", rules = [{{ permission = deny, action = all, topic = role }}] }}""") as b:
        api, topics = Api(b).login("admin", PASSWORD), ["file", "stored", "role", "own/anna"]
        assert api.post("/authorization/sources/built_in_database/rules/users",
                        [{"username": written, "rules": [{"permission": "deny", "action": "all", "topic": "stored"}]}]).status == 204
        spellings = "anna", "Anna", " anna ", "\N{FULLWIDTH LATIN SMALL LETTER A}nna"
        for name in spellings:
            assert [topic for topic in [*topics, f"home/{name}"] if may_publish(b, topic, name, "pw")] == [f"home/{name}"]
        assert all(may_publish(b, topic, "Ben", "pw") for topic in topics)
        with Client(b.port()) as c:
            assert c.connect("connected", username="ANNA", password="pw").code == 0
            assert api.post("/banned", {"as": "username", "who": written}).status == 200
            c.expect(DISCONNECT)
        assert [code(b, name, "pw") for name in (*spellings, "Ben")] == [BANNED] * 4 + [0]


def test_another_spelling_passes_no_deny_rule_of_a_server():
    def decide(request):
        asked = json.loads(request[3])
        is_denied = any((asked[name], asked["topic"]) in (("anna", "http"), ("Ben", "as_sent")) for name in ("name", "ldap"))
        return 200, {"result": "deny" if is_denied else "allow"}

    rows = """('anna', 'deny', 'sql'), ('ben', 'allow', 'home/guest'), ('', 'deny', 'own/${username}'), ('', 'allow', 'home/${username}'),
              ('', 'deny', 'home/#'), ('', 'allow', 'sql')"""
    with Ldap(PEOPLE) as directory, HttpAuth({"/": decide}) as http, \
            Postgres(["CREATE TABLE acl (name TEXT, permission TEXT, topic TEXT, id SERIAL)", f"INSERT INTO acl VALUES {rows}"]) as sql, \
            Redis([("HSET", "acl:anna", "redis", json.dumps({"permission": "deny", "action": "all"}))]) as redis, with_sources(
                directory, {"type": "file", "precondition": "str_eq(username, 'anna')", "rules": '{deny, all, all, ["conditional"]}.'},
                source_in(sql, "postgresql", username=sql.user,
                          query="SELECT permission, 'all' AS action, topic FROM acl WHERE name IN (${username}, '') ORDER BY id"),
                source_in(redis, "redis", redis_type="single", cmd="HGETALL acl:${username}"),
                {"type": "http", "method": "post", "url": http.url + "/", "request_timeout": "1m",
                 "body": {"name": "${username}", "ldap": "${client_attrs.ldap_username}", "topic": "${topic}"}}) as b:
        assert "other spellings" not in b.log_text()
        topics = ["conditional", "sql", "own/anna", "redis", "http"]
        for name in "anna", "Anna":
            assert [t for t in (*topics, f"home/{name}", "open") if may_publish(b, t, name, "pw")] == [f"home/{name}", "open"], name
        assert [t for t in (*topics, "as_sent", "home/guest") if may_publish(b, t, "Ben", "pw")] == topics
        with Client(b.port(), 4) as c:
            assert c.connect("old", username="ANNA", password="pw").code == 0
            assert [c.subscribe(topic, 1).codes[0] for topic in ("sql", "http", "open")] == [0x80, 0x80, 1]
        assert {json.loads(request[3])["ldap"] for request in http.asked} == {"anna", "ben"}


def test_a_final_deny_row_for_everybody_leaves_the_rows_of_the_name_as_sent_in_force():
    rows = """('anna', 'deny', 'other'), ('Anna', 'allow', 'line'), ('Anna', 'allow', 'other'), ('Anna', 'deny', 'other/#'),
              ('ben', 'deny', '#'), ('', 'allow', 'canteen'), ('', 'deny', '#')"""
    with Ldap(PEOPLE) as directory, \
            Postgres(["CREATE TABLE acl (name TEXT, permission TEXT, topic TEXT, id SERIAL)", f"INSERT INTO acl VALUES {rows}"]) as sql, \
            with_sources(directory, source_in(
                sql, "postgresql", username=sql.user,
                query="SELECT permission, 'all' AS action, topic FROM acl WHERE name IN (${username}, '') ORDER BY id")) as b:
        for name, allowed in ("Anna", ["line", "canteen"]), ("anna", ["canteen"]), ("Ben", []):
            assert [t for t in ("line", "canteen", "other") if may_publish(b, t, name, "pw")] == allowed, name


def test_an_http_allow_list_needs_only_the_name_as_sent_and_gets_a_warning():
    def decide(request):
        return 200, {"result": "allow" if json.loads(request[3])["name"] == "Anna" else "deny"}

    with Ldap(PEOPLE) as directory, HttpAuth({"/": decide}) as http, with_sources(
            directory, {"type": "http", "method": "post", "url": http.url + "/", "request_timeout": "1m", "body": {"name": "${username}"}}) as b:
        assert may_publish(b, "t", "Anna", "pw") and not may_publish(b, "t", "Ben", "pw")
        assert "other spellings" in run("check", "-c", b.conf_file, "--data", b.data_dir).stdout
        eventually(lambda: "other spellings" in b.log_text())


@pytest.mark.slow
@pytest.mark.skipif(not IS_INSTALLED, reason="MongoDB is not installed")
def test_another_spelling_passes_no_deny_rule_in_mongodb():
    with Ldap(PEOPLE) as directory, MongoDB() as db:
        db.db.acl.insert_many([{"username": "anna", "permission": "deny", "action": "all", "topic": "named"},
                               {"username": "", "username_re": "^anna$", "permission": "deny", "action": "all", "topic": "pattern"}])
        with with_sources(directory, source_in(db, "mongodb", username=db.user, mongo_type="single", collection="acl", limit=9,
                                               filter={"$or": [{"username": "${username}"}, {"username": ""}]})) as b:
            assert [name for name in ("anna", "Anna", "Ben") for t in ("named", "pattern") if may_publish(b, t, name, "pw")] == ["Ben"] * 2


def test_an_edit_of_an_acl_file_that_the_api_has_replaced_is_reported():
    b = Broker(SECURE)
    acl, warning = b.folder / "acl.conf", "acl.conf has no effect"
    acl.write_text("{allow, all}.\n")
    with b:
        def save(rules):
            assert Api(b).login("admin", PASSWORD).put("/authorization/sources/file", {"type": "file", "rules": rules}).status == 204

        save('{allow, all, all, ["plant/#"]}.')
        acl.write_text("{deny, all}.\n")
        assert warning in run("check", "-c", b.conf_file, "--data", b.data_dir).stdout
        assert warning in ctl(b, "conf", "reload").stdout
        b.restart()
        assert warning in ok(b, "alarms", "list")
        save('{deny, all, all, ["#"]}.')
        assert warning not in ok(b, "conf", "reload")


def test_deleting_an_administrator_names_the_api_keys_that_remain():
    with Broker(SECURE) as b:
        ok(b, "admins", "add", "leaver", PASSWORD, "", "administrator")
        admin = Api(b).login("admin", PASSWORD)
        assert Api(b).login("leaver", PASSWORD).post("/api_key", {"name": "script"}).status == 200
        assert admin.post("/api_key", {"name": "monitor"}).status == admin.put("/api_key/script", {"desc": "edited"}).status == 200
        said = ok(b, "admins", "del", "leaver")
        assert "API key script" in said and "monitor" not in said
        assert {key["name"]: key["created_by"] for key in admin.get("/api_key").json} == {"script": "leaver", "monitor": "admin"}
        eventually(lambda: "api_key_outlives_its_creator name=script" in b.log_text())


def test_a_ban_of_a_name_outside_ldap_is_exact():
    with Broker(SECURE) as b:
        ok(b, "banned", "add", "username", "anna")
        assert [code(b, name, "pw") for name in ("anna", "Anna")] == [BANNED, 0]
