"""The dashboard stays current, asks with the server's consequences, and keeps a colleague's changes. The API behind that."""
import base64
import json
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.azure.cloud import Cloud
from support.azure.lake import Lake
from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.broker import ROOT, Broker, certificates
from support.nodes.cluster import Cluster
from support.nodes.ports import free_port
from support.servers.authority import Authority
from support.servers.databases import Ldap, Postgres
from support.servers.http_auth import HttpAuth
from support.servers.targets import KafkaServer
from support.waiting import eventually

PASSWORD = "change-me-1"
CONF = f'profile = secure\ndashboard.default_password = "{PASSWORD}"\n'


def admin(node):
    return Api(node).login("admin", PASSWORD)


def run_scenario(node, steps=None, **plan):
    plan.update(url=f"http://127.0.0.1:{node.api_port()}/", password=PASSWORD, authorization=admin(node).authorization,
                screenshots=os.environ.get("MAINSPRING_SCREENSHOTS"))
    command = ["node", ROOT / "tests/support/js/dashboard_operator.js", json.dumps(plan, default=str)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as script:
        try:
            while (line := script.stdout.readline()).startswith("do "):
                steps[line.split()[1]]()
                print(file=script.stdin, flush=True)
            _, failure = script.communicate(timeout=60)
        finally:
            script.terminate()
    assert script.returncode == 0, failure


def leave_backlog(b, api):
    """Three messages wait for the absent client historian."""
    assert api.post("/admit", {"name": "historian", "password": PASSWORD, "topic": "plant/#"}).status == 201
    subprocess.run(["mosquitto_sub", "-h", "127.0.0.1", "-p", str(b.port()), "-i", "historian", "-u", "historian", "-P", PASSWORD,
                    "-c", "-q", "1", "-t", "plant/#", "-E"], check=True, timeout=60)
    eventually(lambda: not api.get("/clients/historian").json["connected"])
    for _ in range(3):
        assert api.post("/publish", {"topic": "plant/t", "payload": "1", "qos": 1}).status == 200
    eventually(lambda: api.get("/clients/historian").json["mqueue_len"] == 3)


@pytest.mark.slow
@pytest.mark.feature
def test_an_operator_and_a_colleague_on_an_untouched_broker(tmp_path):
    authority = Authority(tmp_path, "plant")
    authority.issue("own")
    subprocess.run(["openssl", "pkcs12", "-export", "-in", "own.pem", "-inkey", "own.key", "-passout", "pass:", "-out", "own.pfx"],
                   cwd=authority.folder, check=True, timeout=60)
    with Broker(CONF + "log.audit.enable = true") as b, HttpAuth({"/": (401, None), "/in": (400, "no such machine")}) as web:
        api = admin(b)
        leave_backlog(b, api)
        assert api.post("/admit", {"name": "plc", "password": PASSWORD}).status == 201
        assert api.post("/authorization/sources", {"type": "built_in_database"}).status == 204
        run_scenario(b, scenario="single", web=web.url, mqtt=f"127.0.0.1:{b.port()}", pfx=authority.folder / "own.pfx")
        Api(b).login("guard", "Other-456")


@pytest.mark.slow
@pytest.mark.feature
def test_the_pages_follow_a_drain_and_a_stopped_node():
    cluster = Cluster(3, CONF, timeout_scale=1)
    with cluster as nodes:
        run_scenario(nodes[0], {"stop": nodes[2].stop, "start": lambda: cluster.start(nodes[2])},
                     scenario="cluster", nodes=[f"n{n}@127.0.0.1" for n in (1, 2, 3)])


@pytest.mark.slow
@pytest.mark.feature
def test_the_forms_of_kafka_postgresql_azure_and_ldap_reach_their_servers():
    anna = f"dn: uid=anna,{Ldap.base}\nobjectClass: inetOrgPerson\nuid: anna\ncn: anna\nsn: anna\nuserPassword: pw"
    with KafkaServer() as kafka, Postgres(["CREATE TABLE t (n integer)"]) as db, Cloud(isolated=False) as cloud, Ldap([anna]) as ldap, Broker(CONF) as b:
        lake = Lake.of(cloud)
        connectors = {
            "kafka_producer": {"Bootstrap hosts": kafka.address},
            "pgsql": {"Server": f"127.0.0.1:{db.port}", "Database": db.database, "Username": db.user, "Password": db.password},
            "azure_blob_storage": {"Account name": lake.account, "Account key": lake.key, "CA certificate": certificates().ca,
                                   "Endpoint": f"https://127.0.0.1:{lake.port}/{lake.account}"},
        }
        run_scenario(b, scenario="servers", connectors=connectors,
                     ldap={"Server": f"127.0.0.1:{ldap.port}", "Base DN": ldap.base, "Username": ldap.user, "Password": ldap.password})
        for password, is_admitted in (("pw", True), ("wrong", False)):
            with Client(b.port()) as client:
                assert (client.connect("anna", username="anna", password=password).code == 0) == is_admitted


def test_one_of_three_saves_on_three_nodes_wins_and_a_listener_needs_its_port_on_each():
    def rules_of(topic):
        return {"rules": [{"permission": "allow", "action": "all", "topic": topic}]}

    with Cluster(3, CONF) as nodes, ThreadPoolExecutor(3) as pool:
        apis = [admin(node) for node in nodes]
        assert apis[0].post("/authorization/sources", {"type": "built_in_database"}).status == 204
        assert apis[0].post("/authorization/roles/r", {"match": {"username": "u"}, **rules_of("t")}).status == 200
        users = "/authorization/sources/built_in_database/rules/users/u"
        assert apis[0].put(users, rules_of("t")).status == 204
        for turn, paths in enumerate(3 * [3 * [users], 3 * ["/authorization/roles/r"], ["/authorization/roles/r", "/authorization/settings"]]):
            requests = []
            for n, path in enumerate(paths):
                role = {"match": {"username": "u"}, **rules_of(f"{turn}/{n}")}
                body = {users: rules_of(f"{turn}/{n}"), "/authorization/settings": {"roles": {"r": role}}}.get(path, role)
                requests.append((apis[n], "PUT", path, body, {"If-Match": apis[n].get(path).headers["ETag"]}))
            statuses = [answer.status for answer in pool.map(lambda request: Api.request(*request), requests)]
            assert statuses.count(412) == len(paths) - 1 and min(statuses) < 300, (paths, statuses)
            assert apis[0].get(paths[0]).json["rules"][0]["topic"] == f"{turn}/{statuses.index(min(statuses))}"

        listener = {"type": "tcp", "name": "extra", "bind": f"127.0.0.1:{free_port()}"}
        assert "tcp:extra cannot listen" in apis[0].post("/listeners", listener).text
        assert apis[0].get("/listeners/tcp:extra").status == 404
        assert apis[0].post("/listeners", {**listener, "bind": "127.0.0.1:0"}).status == 200


def test_the_test_of_an_http_connector_sends_its_headers_and_reports_the_status():
    with HttpAuth({"/": lambda asked: (200 if asked[2].get("x-key") == "right" else 401, None)}) as web, Broker(CONF) as b:
        api = admin(b)
        for key, status in (("right", 200), ("wrong", 401)):
            connector = {"type": "http", "name": "c", "url": web.url, "headers": {"x-key": key, "x-client": "${clientid}"}}
            report = api.post("/connectors_probe", connector, report="true").json
            assert f"HTTP {status}" in report["checked"] and report["is_doubtful"] == (status == 401)
            assert "x-client" not in web.asked[-1][2]
            assert api.post("/connectors_probe", connector).status == 204


def test_the_explorer_keeps_the_recent_messages_of_the_selected_topic():
    with Broker() as b, Client(b.port()) as plc:
        api = Api(b).login()
        assert api.get("/topic_explorer", detail="a").json["data"] == []
        assert plc.connect("plc").code == 0
        for n in range(300):
            plc.publish("a", str(n))
            plc.publish("b", "other")
        plc.publish("a", "300", 1)
        rows = {row["topic"]: row for row in api.get("/topic_explorer", detail="a").json["data"]}
        assert [int(base64.b64decode(m["payload"])) for m in rows["a"]["recent"]] == list(range(45, 301))
        assert rows["a"]["count"] == 301 and "recent" not in rows["b"]


def test_the_refusal_of_a_validation_names_the_member():
    with Broker() as b, Client(b.port()) as plc:
        api = Api(b).login()
        source = {"properties": {"temp": {"type": "number"}}, "required": ["temp", "unit"]}
        assert api.post("/schema_registry", {"name": "s", "type": "json", "source": json.dumps(source)}).status == 201
        validation = {"name": "v", "topics": ["t"], "strategy": "all_pass", "failure_action": "drop", "checks": [{"type": "json", "schema": "s"}]}
        assert api.post("/schema_validations", validation).status == 201
        assert plc.connect("plc").code == 0
        for payload, member, keyword in (('{"temp": "hot", "unit": "C"}', "temp", "type"), ('{"temp": 1}', "unit", "required")):
            plc.publish("t", payload, 1)
            row, = api.get("/refusals", clientid="plc").json["data"]
            assert member in row["details"] and f"schema: {keyword}" in row["details"]


def test_if_match_refuses_a_change_of_what_the_caller_has_not_read():
    with Broker(CONF) as b:
        api = admin(b)
        assert api.post("/rules", {"id": "r", "sql": "SELECT * FROM t"}).status == 201
        for path, first, second in (("/configs/mqtt", {"max_inflight": 5}, {"max_inflight": 6}), ("/rules/r", {"description": "a"}, {"description": "b"})):
            condition = {"If-Match": api.get(path).headers["ETag"]}
            assert api.request("PUT", path, first, condition).status == 200
            assert api.request("PUT", path, second, condition).code == "PRECONDITION_FAILED"
            assert first.items() <= api.get(path).json.items()
            assert api.put(path, second).status == 200
        condition = {"If-Match": api.get("/rules/r").headers["ETag"]}
        assert api.delete("/rules/r").status == 204
        assert api.request("PUT", "/rules/r", {"sql": "SELECT * FROM t"}, condition).status == 412


def test_a_login_ignores_if_match():
    with Broker(CONF) as b:
        assert Api(b).request("POST", "/login", {"username": "admin", "password": PASSWORD}, {"If-Match": '"0"'}).status == 200


def test_the_tag_of_any_view_of_the_settings_guards_their_change():
    with Broker(CONF) as b:
        api = admin(b)
        for n, (path, accept) in enumerate((("/configs?key=mqtt", "text/plain"), ("/configs", "application/json"), ("/configs", "text/plain"))):
            condition = {"If-Match": api.request("GET", path, headers={"Accept": accept}).headers["ETag"]}
            assert api.request("PUT", "/configs", f"mqtt.max_inflight = {n + 1}", condition).status == 200, path
            assert api.request("PUT", "/configs", "mqtt.max_inflight = 9", condition).status == 412


def test_a_dry_run_names_the_consequences_and_changes_nothing():
    with Broker(CONF + "log.audit.enable = true") as b:
        api = admin(b)
        leave_backlog(b, api)
        assert api.post("/rules", {"id": "w", "sql": "SELECT count(*) AS n FROM t GROUP BY TumblingWindow(minute, 1)"}).status == 201
        assert api.post("/rules", {"id": "plain", "sql": "SELECT * FROM t"}).status == 201
        assert api.delete("/clients/historian", dry_run="true").json == {"consequences": ["Its session is deleted, with 3 waiting messages."]}
        assert "open windows" in api.delete("/rules/w", dry_run="true").text
        assert api.delete("/rules/plain", dry_run="true").json == {"consequences": []}
        assert api.get("/clients/historian").json["mqueue_len"] == 3 and len(api.get("/rules").json["data"]) == 2
        assert api.get("/audit", http_method="delete").json["data"] == []
        assert api.post("/clients/historian/unsubscribe", {"topic": "plant/#"}).status == 204
        eventually(lambda: api.get("/clients/historian").json["mqueue_len"] == 0)


@pytest.mark.parametrize("kind, count", [("stream", "now 3 of 3"), ("queue", "now up to 3 of 3")])
def test_a_shorter_retention_counts_the_messages_that_it_deletes(kind, count):
    with Broker(CONF + "streams.enable = true, mq.enable = true") as b:
        api, path = admin(b), f"/{kind}/s1"
        made = api.post(f"/{kind}s", {"name": "s1", "topic_filter": "t", "is_lastvalue": False, "data_retention_period": "2h"}).json

        def preview(retention):
            return api.put(f"{path}?dry_run=true", {**made, "data_retention_period": retention})

        for _ in range(3):
            assert api.post("/publish", {"topic": "t", "payload": "1", "qos": 1}).status < 300
        eventually(lambda: api.get(f"{path}/metrics").json["messages"] == 3)
        assert preview("3h").json == {"consequences": []}
        assert preview("1.5h").json == {"consequences": ["Older messages are deleted: now 0 of 3."]}
        eventually(lambda: count in preview("1s").text)
        assert preview("30").status == 400
        assert api.get(path).json == made and api.get(f"{path}/metrics").json["messages"] == 3


def test_a_dry_run_names_the_rules_of_a_table_and_the_sessions_of_a_role():
    with Broker(CONF) as b:
        api = admin(b)
        for name in ("assets", "assets2"):
            assert api.put(f"/lookup_tables/{name}", {"key": "id", "rows": [{"id": "a"}]}).status < 300
            assert api.post("/rules", {"id": f"with_{name}", "sql": f'SELECT * FROM "t" JOIN {name} ON {name}.id = clientid'}).status == 201
        assert api.delete("/lookup_tables/assets", dry_run="true").json["consequences"][1:] == ["The rule with_assets joins this table, and fails without it."]

        leave_backlog(b, api)
        path = "/authorization/roles/client_historian"
        role = api.get(path).json
        narrower = {**role, "rules": [{"permission": "allow", "action": "all", "topic": "other/#"}]}
        assert api.put(f"{path}?dry_run=true", role).json == {"consequences": []}
        assert "The session historian has 3 waiting messages." in api.put(f"{path}?dry_run=true", narrower).json["consequences"]
        assert api.get(path).json == role
        assert api.post("/admit", {"name": "unseen", "password": PASSWORD}).status == 201
        assert api.put("/authorization/roles/client_unseen?dry_run=true", narrower).json == {"consequences": []}


def test_the_audit_log_is_searched_by_a_part_of_the_operation():
    with Broker(CONF + "log.audit.enable = true") as b:
        api = admin(b)
        assert api.post("/rules", {"id": "r", "sql": "SELECT * FROM t"}).status == 201
        assert api.delete("/rules/r").status == 204
        assert api.post("/banned", {"as": "clientid", "who": "c"}).status == 200
        assert sorted(r["operation_id"] for r in api.get("/audit", like_operation_id="Rules").json["data"]) == ["/rules", "/rules/{id}"]
        assert len(api.get("/audit", operation_id="/rules").json["data"]) == 1


def test_the_refusal_of_a_wrong_key_fits_what_was_sent(tmp_path):
    authority = Authority(tmp_path, "plant")
    for name in ("own", "other"):
        authority.issue(name)
    chain, key = ((authority.folder / name).read_text() for name in ("own.pem", "other.key"))
    with Broker(CONF) as b:
        api = admin(b)

        def upload(**parts):
            body = "".join(f'--cut\r\nContent-Disposition: form-data; name="{name}"; filename="{name}"\r\n\r\n{text}\r\n' for name, text in parts.items())
            return api.request("POST", "/certs/global/name/plant", body + "--cut--\r\n", {"Content-Type": "multipart/form-data; boundary=cut"})

        assert "choose that certificate's key" in upload(chain=chain, key=key).text
        assert upload(chain=chain).status == 204
        assert "send them in one request" in upload(key=key).text


def test_values_that_cannot_work_are_refused():
    with Broker(CONF + "mq.enable = true") as b:
        api = admin(b)
        assert "at least 1s" in api.post("/queues", {"name": "q", "topic_filter": "t", "data_retention_period": "30"}).text
        assert "has passed" in api.post("/api_key", {"name": "k", "expired_at": "2020-01-01T00:00:00Z"}).text
        assert "no CONNECT fits, so every client is refused; give a larger size" in api.put("/configs/zones", {"small": {"mqtt": {"max_packet_size": 10}}}).text
        assert api.put("/configs/mqtt", {"max_packet_size": 100}).status == 200


def test_the_last_administrator_stays_and_resets_only_the_passwords_of_others():
    with Broker(CONF) as b:
        api = admin(b)
        assert api.put("/users/admin", {"role": "viewer"}).code == "NOT_ALLOWED"
        assert api.post("/users/admin/change_pwd", {"new_pwd": "Other-456"}).status == 400
        for name, role in (("kim", "administrator"), ("eve", "viewer")):
            assert api.post("/users", {"username": name, "password": PASSWORD, "role": role}).status == 200
        assert Api(b).login("eve", PASSWORD).post("/users/kim/change_pwd", {"new_pwd": "Other-456"}).status == 403
        assert api.put("/users/admin", {"role": "viewer"}).status == 200
        assert Api(b).login("kim", PASSWORD).put("/users/kim", {"scopes": ["audit"]}).code == "NOT_ALLOWED"


def test_a_grant_below_a_closing_denial_is_not_listed_and_a_repaired_role_stops_nothing():
    with Broker(CONF) as b, Client(b.port()) as plc:
        api = admin(b)

        def set_rules(*rules):
            listed = [{"permission": permission, "action": "all", "topic": topic} for permission, topic in rules]
            assert api.put("/authorization/settings", {"roles": {"client_plc": {"rules": listed}}}).status == 200

        assert api.post("/admit", {"name": "plc", "password": PASSWORD}).status == 201
        set_rules(("allow", "a"), ("deny", "#"), ("allow", "b"))
        assert api.get("/admit").json[0]["topics"] == ["a"]
        assert plc.connect("plc", username="plc", password=PASSWORD).code == 0
        plc.publish("b", "1", 1)
        eventually(lambda: "Access rule" in api.get("/diagnosis", clientid="plc").json["headline"])
        set_rules(("allow", "b"))
        for query in ({}, {"topic": "b"}):
            stage, = (stage for stage in api.get("/diagnosis", clientid="plc", wait=0, **query).json["stages"] if stage["title"] == "Access rule")
            assert stage["state"] == "passes"
        only_plain = {"match": {"username": "plc"}, "rules": [{"permission": "allow", "action": "publish", "topic": "b", "retain": False}]}
        assert api.put("/authorization/roles/client_plc", only_plain).status == 200
        assert "Access rule" in api.get("/diagnosis", clientid="plc").json["headline"]


def test_a_role_is_created_replaced_and_deleted_with_the_scope_access_control():
    with Broker(CONF) as b:
        assert admin(b).post("/users", {"username": "guard", "password": PASSWORD, "scopes": ["access_control"]}).status == 200
        api, path = Api(b).login("guard", PASSWORD), "/authorization/roles/a.b"
        role = {"match": {"username": "u", "clientid": "c"}, "rules": "{deny, all}."}
        assert [api.put(path, role).status, api.post(path, role).status, api.post(path, role).status] == [404, 200, 409]
        assert api.put(path, {**role, "match": {"username": "u"}}).json["match"] == {"username": "u"}
        assert api.put(path, {**role, "rules": "{deny"}).status == 400
        assert "On the loopback listener tcp:default" in api.delete(path, dry_run="true").text
        assert [api.delete(path).status, api.delete(path).status, api.get(path).status] == [204, 404, 404]
