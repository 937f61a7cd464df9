"""Requests as EMQX sends them, text that stays text, and whose fault an HTTP status is."""
import base64
import email.utils
import json
import random
import ssl
import time

import pytest

from support.nodes.broker import certificates
from support.nodes.data_path import DataPath, action, rule
from support.servers.gate import Gate
from support.servers.targets import HttpServer
from support.waiting import eventually


@pytest.fixture
def server():
    with HttpServer() as started:
        yield started


def http(server, name, parameters="", base="", options="", more=""):
    return action("http", name, f'url = "{server.url}{base}"\n{more}', parameters, options)


def test_urls_headers_and_bodies(server):
    conf = (http(server, "events", base="/events/${clientid}") + http(server, "joined", 'path = "/${topic}?t=${topic}"', "/topics/") +
            http(server, "bare", 'path = "${payload}"', "/base") + http(server, "headers", 'path = "/h", headers.x-v = "${payload}"'))
    with DataPath(conf) as b:
        b.publish("dev1", ("events", b"\xbf\x01"), ("joined/1", ""), ("bare", "a b/c?d#e"), ("bare", "a/../../etc"), ("bare", ".."),
                  ("headers", ""), ("headers", b"a\0b"))
        letters = {name: [letter["reason"] for letter in b.drained(f"http:{name}")] for name in ("events", "joined", "bare", "headers")}
    assert letters == {"events": [], "joined": [], "bare": ["a value in the path is . or .."], "headers": ["a header contains NUL"]}
    requests = {path: (headers, body) for _, path, headers, body, _ in server.requests}
    assert set(requests) == {"/events/dev1", "/topics/joined/1?t=joined%2F1", "/base/a%20b/c%3Fd%23e", "/base/a%2F..%2F..%2Fetc", "/h"}
    assert json.loads(requests["/events/dev1"][1].decode())["payload"] == "\ufffd\x01"
    assert requests["/h"][0]["x-v"] == ""


def test_json_that_the_broker_writes_is_valid(server, tmp_path):
    server.answer = lambda request: (400, b"x" * 79 + "\u00fc".encode() * 100 + b"\xff")
    conf = (http(server, "cut") + "log.console { formatter = json, level = info }\n" +
            'rule_engine.rules.shown { sql = """SELECT payload FROM "cut" """, actions = [{ function = console }] }')
    with DataPath(conf) as b:
        b.publish("d", ("cut", b"\xff\xfe\0"))
        letter, = b.drained("http:cut")
        assert (letter["reason"], letter["record"]["payload"]) == ("HTTP 400 " + "x" * 79 + " ... " + "\u00fc" * 50 + "?", "\ufffd\ufffd\0")
        eventually(lambda: "action_record_refused" in b.log_text())
        lines = [json.loads(line.decode()) for line in b.log_file.read_bytes().splitlines() if line.startswith(b"{")]
        assert any("rule_console" in line["msg"] and "\ufffd\ufffd" in line["msg"] for line in lines)


@pytest.mark.slow
def test_a_server_that_rejects_everything_stalls_the_action_and_loses_nothing(server):
    statuses = {"/401": 401, "/404": 404, "/409": 409, "/308": 308}
    server.answer = lambda request: statuses.get(request[1], 200)
    server.headers = {"location": "/elsewhere?token=secret"}
    names = [f"s{status}" for status in statuses.values()]
    with DataPath("".join(http(server, name, f'path = "/{name[1:]}", body = "${{payload}}"') for name in names)) as b:
        for name in names:
            b.publish("a", (name, "a1"), (name, "a2"))
            b.publish("b", (name, "b1"))
        eventually(lambda: b.status("http:s401") == ("disconnected", "HTTP 401 "))
        for name, reason in (("s404", "HTTP 404 "), ("s409", "HTTP 409 "), ("s308", f"HTTP 308 redirects to {server.url}/elsewhere")):
            eventually(lambda: b.status(f"http:{name}") == ("disconnected", f"stalled: {reason}"))
            eventually(lambda: any(r[1] == f"/{name[1:]}" and r[3] == b"a2" for r in server.requests))    # it has tried a later record
        statuses.clear()
        b.api.post("/actions/http:s401/start")
        for name in names:
            assert b.drained(f"http:{name}") == []
            assert sorted(r[3] for r in server.requests if r[1] == f"/{name[1:]}" and r[4] == 200) == [b"a1", b"a2", b"b1"]
            b.await_connected(f"http:{name}")


@pytest.mark.slow
def test_other_keys_flow_past_a_device_whose_records_all_fail(server):
    """The rejected records fill more than one read of the queue. One more record closes the connection."""
    server.answer = lambda request: 404 if request[1] == "/odd" else 200
    with Gate(server.port) as gate:
        gate.unbearable = b"fatal"
        with DataPath(action("http", "flow", f'url = "http://127.0.0.1:{gate.port}"', 'path = "/${clientid}", body = "${payload}"')) as b:
            b.publish("odd", *(("flow", "x" * 30_000) for _ in range(40)))
            b.publish("worse", ("flow", "fatal"))
            b.publish("good", *(("flow", str(n)) for n in range(5)))
            letters = b.drained("http:flow")
            assert [letter["record"]["clientid"] for letter in letters] == ["odd"] * 40 + ["worse"]
    assert server.taken() == [b"%d" % n for n in range(5)]


def test_a_retry_after_in_the_past_means_now(server):
    answers = [200, 503]
    server.answer = lambda request: answers.pop()
    server.headers = {"retry-after": email.utils.formatdate(time.time() - 2, usegmt=True)}
    with DataPath(http(server, "late")) as b:
        b.publish("d", ("late", "x"))
        assert b.drained("http:late") == [] and answers == []


def test_a_proxys_login_page_is_no_delivery_to_influxdb_or_elasticsearch(server):
    server.answer, server.headers = lambda request: (200, b"<h1>Sign in</h1>"), {"content-type": "text/html"}
    address = f'server = "127.0.0.1:{server.port}"'
    with DataPath(action("elasticsearch", "es", address, "index = i") +
                  action("influxdb", "points", address + ", parameters { influxdb_type = influxdb_api_v1, database = d }",
                         'write_syntax = "m v=1"')) as b:
        b.publish("d", ("es", ""), ("points", ""))
        for name, cause in (("elasticsearch:es", "no status for the document"), ("influxdb:points", "a proxy shows a login page")):
            eventually(lambda: cause in b.status(name)[1])
            assert b.metric(name, "queuing") == 1


def test_a_token_server_that_takes_basic_authentication_only(server):
    def answer(request):
        if request[1] != "/token":
            return 200 if request[2]["authorization"] == "Bearer t" else 401
        known = request[2].get("authorization") == "Basic " + base64.b64encode(b"plant:a%26b").decode() and b"secret" not in request[3]
        return (200, b'{"access_token": "t"}') if known else 401

    server.answer = answer
    with DataPath(http(server, "basic", more=f'oauth2 {{ endpoint_uri = "{server.url}/token", client_id = plant, client_secret = "a&b" }}')) as b:
        b.publish("d", ("basic", "x"))
        assert b.drained("http:basic") == []


def test_a_token_server_has_tls_settings_of_its_own(server):
    certs, context = certificates(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certs.server_cert, certs.server_key)
    with HttpServer(context) as tokens:
        tokens.answer = lambda request: (200, b'{"access_token": "t"}')

        def oauth2(ca):
            return (f'oauth2 {{ endpoint_uri = "{tokens.url}/token", client_id = plant, client_secret = s, '
                    f'ssl {{ enable = true, verify = verify_peer, cacertfile = "{ca}" }} }}')

        with DataPath(http(server, "trusting", more=oauth2(certs.ca)) + http(server, "wary", more=oauth2(certs.client_cert))) as b:
            b.publish("d", ("trusting", "sent"), ("wary", "held"))
            assert b.drained("http:trusting") == []
            eventually(lambda: "certificate" in b.status("http:wary")[1])
    assert [headers["authorization"] for _, _, headers, _, _ in server.requests] == ["Bearer t"]


def test_local_topic_feeds_an_action_without_a_rule(server):
    with DataPath(f"""connectors.http.c.url = "{server.url}"
                      actions.http.a {{ connector = c, local_topic = "plant/#", parameters.body = "${{topic}}" }}""") as b:
        b.publish("d", ("office/1", ""), ("plant/1", ""))
        assert b.drained("http:a") == []
    assert server.taken() == [b"plant/1"]


def test_elasticsearch_gets_the_users_bytes_and_influxdb_3_its_own_path(server):
    server.answer = lambda request: (200, b'{"items": [{"index": {"status": 201}}]}')
    address = f'server = "127.0.0.1:{server.port}"'
    conf = (action("elasticsearch", "es", address, 'index = i, doc = "${payload}"') +
            action("influxdb", "v3", address + ", parameters { influxdb_type = influxdb_api_v3, database = plant, token = t }",
                   'write_syntax = "m v=1 5"'))
    with DataPath(conf) as b:
        b.publish("d", ("es", '{"t": 21.1,\r\n"n": 18446744073709551615, "z": "\\u0000"}'), ("es", "[1]"), ("v3", ""))
        assert [letter["reason"] for letter in b.drained("elasticsearch:es")] == ["the document is no JSON object"]
        assert b.drained("influxdb:v3") == []
    posts = {path: (headers, body) for method, path, headers, body, _ in server.requests if method == "POST"}
    assert posts["/_bulk"][1].split(b"\n")[1] == b'{"t": 21.1,  "n": 18446744073709551615, "z": "\\u0000"}'
    headers, body = posts["/api/v3/write_lp?db=plant&precision=nanosecond"]
    assert (headers["authorization"], body) == ("Bearer t", b"m v=1 5000000\n")


def test_influxdb_gets_the_same_time_again_after_a_restart(server):
    server.answer = lambda request: 503 if b"v=" in request[3] else 204
    with DataPath(action("influxdb", "again", f'server = "127.0.0.1:{server.port}", parameters.bucket = b', 'write_syntax = "m v=1"')) as b:
        before_ms = time.time_ns() // 10 ** 6
        b.publish("d", ("again", ""))
        eventually(lambda: any(request[3] for request in server.requests))
        b.kill9()
        server.answer = lambda request: 204
        assert b.start().drained("influxdb:again") == []
    first, *repeats = [request[3] for request in server.requests if request[3]]
    assert set(repeats) == {first} and before_ms * 10 ** 6 <= int(first.split()[2]) <= time.time_ns()


def test_two_actions_share_a_rotating_file(tmp_path):
    conf = f'connectors.disk_log.f {{ filepath = "{tmp_path}/log", max_file_size = 1KB, max_file_number = 2 }}\n' + "".join(
        f'actions.disk_log.{name} {{ connector = f, parameters.template = "${{payload}}" }}\n' +
        rule(name, f'SELECT payload FROM "{name}"', f"disk_log:{name}") for name in ("busy", "rare"))
    with DataPath(conf) as b:
        b.await_connected("disk_log:rare")
        for name, line in [("busy", "x" * 1100)] * 4 + [("rare", "ALARM")]:
            b.publish("d", (name, line))
            assert b.drained(f"disk_log:{name}") == []
    assert (tmp_path / "log").read_text() == '"ALARM"\n'


@pytest.mark.parametrize("files", [1, 3])
def test_lines_that_a_rotation_deletes_are_counted(tmp_path, files):
    conf = (f'connectors.disk_log.f {{ filepath = "{tmp_path}/log", max_file_size = 1KB, max_file_number = {files} }}\n'
            'actions.disk_log.f { connector = f, parameters.template = "${payload}" }\n')
    with DataPath(conf + rule("all", 'SELECT payload FROM "t"', "disk_log:f")) as b:
        for _ in range(10):
            b.publish("d", ("t", "x" * 600))
            assert b.drained("disk_log:f") == []
        kept = sum(path.read_text().count("\n") for path in tmp_path.glob("log*"))
        assert (kept, b.metric("disk_log:f", "rotated_away")) == (2 * files, 10 - 2 * files)


def test_settings_that_cannot_work_are_refused():
    wrong = [("pgsql", {}, {"sql": "INSERT INTO t VALUES ('dev-${clientid}')"}, "placeholder inside a quoted text"),
             ("mysql", {}, {"sql": "INSERT INTO t VALUES ('it\\'s ${clientid}')"}, "placeholder inside a quoted text"),
             ("influxdb", {}, {"write_syntax": "m v=1\nm"}, "write_syntax"),
             ("influxdb", {}, {"write_syntax": "m v=1", "precision": "m"}, "precision"),
             ("kafka_producer", {}, {"topic": "a:b"}, "topic"),
             ("kafka_producer", {"authentication": "msk_iam"}, None, "msk_iam is not supported"),
             ("kafka_consumer", {"authentication": {"mechanism": "oauth"}}, None, "oauth is not supported"),
             ("http", {"url": "http://${clientid}/"}, None, "placeholders in its path")]
    database = {"server": "127.0.0.1:1", "database": "d", "username": "u"}
    required = {"pgsql": database, "mysql": database, "http": {},
                "influxdb": {"server": "127.0.0.1:1", "parameters": {"influxdb_type": "influxdb_api_v1", "database": "d"}},
                "kafka_producer": {"bootstrap_hosts": "127.0.0.1:1"}, "kafka_consumer": {"bootstrap_hosts": "127.0.0.1:1"}}
    with DataPath() as b:
        for n, (kind, connector, parameters, words) in enumerate(wrong):
            answer = b.api.post("/connectors", {"type": kind, "name": f"c{n}", **required[kind], **(connector or {"enable": False})})
            if parameters:
                assert answer.status == 201, answer.text
                answer = b.api.post("/actions", {"type": kind, "name": f"a{n}", "connector": f"c{n}", "parameters": parameters})
            assert answer.status == 400 and words in answer.text, answer.text


def test_a_reload_applies_a_changed_secret_file(server, tmp_path):
    secret = tmp_path / "secret"
    secret.write_text("old\n")

    def answer(request):
        if request[1] != "/token":
            return 200
        given = dict(field.split("=") for field in request[3].decode().split("&"))["client_secret"]
        return 200, json.dumps({"access_token": f"for-{given}", "expires_in": 3600}).encode()

    def authorization_of_next_record():
        b.publish("c", ("a/1", "x"))
        assert b.drained("http:a") == []
        return [r for r in server.requests if r[1] != "/token"][-1][2]["authorization"]

    server.answer = answer
    oauth2 = f'oauth2 {{ endpoint_uri = "{server.url}/token", client_id = plant, client_secret = "file://{secret}" }}'
    with DataPath(http(server, "a", more=oauth2)) as b:
        assert authorization_of_next_record() == "Bearer for-old"
        secret.write_text("new\n")
        b.change("client_id = plant", "client_id = plant")    # only the secret's file differs
        eventually(lambda: "reloaded" in b.log_text())
        assert authorization_of_next_record() == "Bearer for-new"


def test_a_server_that_fails_half_of_all_requests_makes_no_dead_letter(server):
    dice, stored = random.Random(1), []

    def answer(request):
        is_unlucky = request[3] == b"0/1" and sum(r[3] == b"0/1" for r in server.requests) < 11
        if is_unlucky or dice.random() < 0.5:
            return 404
        stored.append(request[3].decode())
        return 200

    server.answer = answer
    with DataPath(http(server, "flaky", 'body = "${payload}"')) as b:
        for client in range(40):
            b.publish(f"c{client}", *(("flaky", f"{client}/{n}") for n in range(5)))
        b.hurry_until(lambda: b.metric("http:flaky", "queuing") == 0)
        assert b.drained("http:flaky") == []
    for client in range(40):
        assert [text for text in dict.fromkeys(stored) if text.startswith(f"{client}/")] == [f"{client}/{n}" for n in range(5)]
