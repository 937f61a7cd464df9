"""Writing back what was read changes nothing: neither what is shown, nor which keys are stored."""
import json
import re

import pytest

from support.nodes.api import Api
from support.nodes.broker import Broker, certificates
from support.nodes.cluster import Cluster, Node
from support.nodes.ctl import ok
from support.nodes.login import code, may_publish

SECURE = 'profile = secure\ndashboard.default_password = "first-Hour-1"\n'
SETTINGS = """
    authentication = [{ mechanism = password_based, backend = built_in_database }, { mechanism = jwt, algorithm = hmac-based, secret = s }]
    authorization.sources = [{ type = built_in_database }, { type = file }]
    listeners.tcp.x { bind = "127.0.0.1:0", zone = z, authentication = [{ mechanism = password_based, backend = built_in_database }] }
    authorization.roles.r { match.username = r, rules = [{ permission = allow, action = all, topic = r }] }
    listeners.tcp.gone = marked_for_deletion
    zones { default.mqtt.max_topic_levels = 9, z.mqtt.max_qos_allowed = 1 }
    cluster.description = plant
    streams.enable = true
    connectors.http.h { url = "http://127.0.0.1:1", enable = false, headers.authorization = secret }, actions.http.h.connector = h
    connectors.mqtt.m { server = "127.0.0.1:1", enable = false, password = secret }, sources.mqtt.m { connector = m, parameters.topic = t }
    rule_engine.rules.r { sql = "SELECT * FROM t", actions = [{ function = republish, args.topic = u }] }
    schema_registry.schemas.s { type = json, source = "{}" }
    schema_registry.external.e { type = confluent, url = "http://127.0.0.1:1", auth { mechanism = basic, username = u, password = secret } }
    schema_validation.validations = [{ name = v, topics = [v], strategy = all_pass, failure_action = drop, checks = [{ type = json, schema = s }] }]
    message_transformation.transformations = [{ name = t, topics = [v], failure_action = drop, operations = [{ key = topic, value = topic }] }]
    ai.providers = [{ name = p, type = openai, api_key = secret, base_url = "http://127.0.0.1:1" }]
    ai.completion_profiles = [{ name = c, type = openai, provider_name = p }]
    exhook.servers = [{ name = e, url = "http://127.0.0.1:1", enable = false }]
    dashboard.sso.oidc { enable = false, issuer = "http://127.0.0.1:1", clientid = c, secret = secret, dashboard_addr = "http://127.0.0.1:1" }
"""
DATABASE = "password_based:built_in_database"
RULES = "/authorization/sources/built_in_database/rules"
ALLOW = [{"permission": "allow", "action": "all", "topic": "t"}]
ITEMS = [
    ("POST", "/api_key", {"name": "k", "expired_at": "2099-01-01T00:00:00Z"}),
    ("POST", f"/listeners/tcp:x/authentication/{DATABASE}/users", {"user_id": "u", "password": "pw"}),
    ("POST", f"{RULES}/users", [{"username": "u", "rules": ALLOW}]),
    ("POST", f"{RULES}/clients", [{"clientid": "c", "rules": ALLOW}]),
    ("POST", "/streams", {"name": "s", "topic_filter": "s"}),
    ("POST", "/queues", {"name": "q", "topic_filter": "q"}),
    ("PUT", "/lookup_tables/l", {"key": "id", "rows": [{"id": "1", "value": 2}]}),
]
# The values of a path parameter, by the word before it. A new route with a parameter needs a row.
NAMES = {
    "api_key": ["k"], "sso": ["oidc"], "authorization/sources": ["file", "built_in_database"], "users": ["u"], "clients": ["c"],
    "listeners": ["tcp:x", "tcp:default", "ssl:default"], "stream": ["s"], "streams": ["s"], "queue": ["q"], "queues": ["q"], "rules": ["r"],
    "lookup_tables": ["l"], "rows": ["1"], "schema_registry": ["s"], "registry": ["e"], "admit": ["u"], "authentication": [DATABASE, "jwt"],
    "connectors": ["http:h", "mqtt:m"], "actions": ["http:h"], "sources": ["mqtt:m"], "providers": ["p"], "completion_profiles": ["c"],
    "bridges": ["webhook:h"], "exhooks": ["e"], "roles": ["r"],
}
PUT_TAKES_ONE_OF_THE_LIST = {"/schema_validations", "/message_transformations"}
PUT_TAKES_SOMETHING_ELSE = {"/mqtt/topic_metrics", "/federation/sites/{name}"}
# PUT refuses the other fields of these answers.
WRITABLE = {"/api_key/{name}": "desc enable expired_at role scopes", "/cluster": "description", "/authentication/{id}/users/{user_id}": "is_superuser",
            "/listeners/{listener_id}/authentication/{id}/users/{user_id}": "is_superuser"}


def paths_of(route, names):
    head, brace, rest = route.partition("/{")
    if not brace:
        return [route]
    values = names.get(head[1:]) or names[head.rsplit("/", 1)[1]]
    return [path for value in values for path in paths_of(f"{head}/{value}{rest.partition('}')[2]}", names)]


def body_of(route, answer):
    if route in WRITABLE:
        return {key: value for key, value in answer.items() if key in WRITABLE[route].split()}
    return answer[0] if route in PUT_TAKES_ONE_OF_THE_LIST else answer


def leaves(value, key=""):
    if isinstance(value, dict):
        return {leaf for name, item in value.items() for leaf in leaves(item, f"{key}.{name}")}
    return {f"{key} = {value}"}


def stored(b, api):
    file = b.data_dir / "configs/cluster.hocon"
    parsed = api.post("/configs_parse", file.read_text() if file.exists() else "mqtt {}")
    assert parsed.status == 200
    return leaves(parsed.json)


@pytest.mark.slow
@pytest.mark.feature
def test_every_answer_can_be_written_back():
    with Broker(SECURE + 'compat = "5.8"') as b:    # which also serves /bridges
        api = Api(b).login(password="first-Hour-1")
        (b.conf_file.parent / "acl.conf").write_text('{deny, all, all, ["a"]}.')
        for method, path, body in [("PUT", "/configs", SETTINGS), *ITEMS]:
            answer = api.request(method, path, body)
            assert answer.status < 300, (path, answer.text)
        ok(b, "admit", "u", "--password", "pw")
        table = Api(b, api.authorization, base="").get("/api-docs/swagger.json").json["paths"]
        routes = [route for route, methods in table.items() if {"get", "put"} <= set(methods) and route not in PUT_TAKES_SOMETHING_ELSE]
        names = NAMES | {"configs": ["global_zone", *api.get("/settings_schema").json["settings"]["properties"]]}
        faults, before = [], stored(b, api)
        assert len(routes) > 40
        for route in routes:
            found = [path for path in paths_of(route, names) if api.get(path).status == 200]
            faults += [] if found else [f"{route}: no example"]
            for path in found:
                shown = api.get(path)
                if path == "/configs":
                    answers = [api.put(path, shown.text, mode=mode, ignore_readonly="true") for mode in ("merge", "replace")]
                else:
                    answers = [api.request("PUT", path, json.dumps(body_of(route, shown.json)), {"Content-Type": "application/json"})]
                    faults += [f"{path} shows {leaf}" for leaf in leaves(api.get(path).json) ^ leaves(shown.json)]
                after = stored(b, api)
                faults += [f"{path}: {answer.text}" for answer in answers if answer.status >= 300]
                faults += [f"{path} stores {leaf}" for leaf in sorted(before ^ after)]
                before = after
        assert not faults, "\n".join(faults)
        assert code(b, "u", "pw") == code(b, "u", "pw", listener="tcp:x") == 0


@pytest.mark.parametrize("mode", ["merge", "replace"])
def test_an_edited_text_stores_only_the_edit(mode):
    with Broker(SECURE) as b:
        api = Api(b).login(password="first-Hour-1")
        text = re.sub(r"max_inflight = 32", "max_inflight = 9", api.get("/configs").text, count=1)
        assert api.put("/configs", text, mode=mode, ignore_readonly="true").status == 200
        assert stored(b, api) == {".mqtt.max_inflight = 9"}
        assert api.get("/configs/global_zone").json["mqtt"]["max_inflight"] == 9


def edit_listener(api, route, key, value):
    """Changes one boolean of the listener ssl:x, in what the route has shown."""
    if route == "text":
        text, count = re.subn(rf"(?s)(\bx \{{.*?\b{key} = )\w+", rf"\g<1>{json.dumps(value)}", api.get("/configs", key="listeners").text, count=1)
        assert count == 1
        return api.put("/configs", text, mode="merge")
    listener = api.get("/listeners/ssl:x").json if route == "whole" else {"ssl_options": {}}
    (listener if key == "enable_authn" else listener["ssl_options"])[key] = value
    return api.put("/listeners/ssl:x", listener)


@pytest.mark.parametrize("route", ["whole", "partial", "text"])
def test_an_edit_keeps_the_implied_half_of_a_certificate_check(route):
    certs = certificates()
    files = {"cacertfile": str(certs.ca), "certfile": str(certs.server_cert), "keyfile": str(certs.server_key)}
    cases = [({"verify": "verify_peer"}, "enable_authn", True, True), ({"fail_if_no_peer_cert": True}, "enable_authn", True, True),
             ({"fail_if_no_peer_cert": True}, "fail_if_no_peer_cert", False, False)]
    with Broker(SECURE) as b:
        api = Api(b).login(password="first-Hour-1")
        for written, key, value, is_required in cases:
            listener = {"id": "ssl:x", "bind": "127.0.0.1:0", "enable_authn": False, "ssl_options": files | written}
            assert api.post("/listeners", listener).status == 200
            assert edit_listener(api, route, key, value).status == 200
            now = api.get("/listeners/ssl:x").json
            assert (now | now["ssl_options"])[key] == value
            assert (now["ssl_options"]["verify"], now["ssl_options"]["fail_if_no_peer_cert"]) == ("verify_peer", is_required), written
            assert api.delete("/listeners/ssl:x").status == 204


def test_an_edited_answer_neither_copies_nor_revives_the_rule_file():
    with Broker(SECURE) as b:
        api, path = Api(b).login(password="first-Hour-1"), "/authorization/sources/file"
        (b.conf_file.parent / "acl.conf").write_text("{allow, all}.")
        for enable in (False, True):
            assert api.put(path, api.get(path).json | {"enable": enable}).status == 204
        (b.conf_file.parent / "acl.conf").write_text("{deny, all}.")
        ok(b, "conf", "reload")
        assert not may_publish(b, "t")
        assert api.delete(path).status == 204
        assert api.put("/configs/authorization", api.get("/configs/authorization").json | {"deny_action": "disconnect"}).status == 200
        assert may_publish(b, "t")


@pytest.mark.parametrize("is_one_down", [False, True])
def test_rules_that_not_every_file_has_reach_all_nodes(is_one_down):
    def make(_, conf):
        node = Node(conf)
        (node.folder / "acl.conf").write_text("{allow, all}.")
        return node

    with Cluster(3, SECURE, make=make) as nodes:
        api, path = Api(nodes[0]).login(password="first-Hour-1"), "/authorization/sources/file"
        before = stored(nodes[0], api)
        assert api.put(path, api.get(path).json).status == 204 and stored(nodes[0], api) == before
        for node in nodes[:2]:
            (node.folder / "acl.conf").write_text("{deny, all}.")
        if is_one_down:
            nodes[2].stop()
        assert api.put(path, api.get(path).json).status == 204
        if is_one_down:
            nodes[2].start()
        nodes[0].barrier()
        assert not any(may_publish(node, "t") for node in nodes)


def test_a_text_with_deny_and_no_exception_gives_a_new_loopback_listener_none():
    with Broker(SECURE + 'listeners.tcp.default.bind = "0.0.0.0:0"') as b:
        api = Api(b).login(password="first-Hour-1")
        text = ok(b, "conf", "show", "authorization")
        assert "loopback_exception" not in text
        assert api.put("/configs", text + '\nlisteners.tcp.proxy.bind = "127.0.0.1:0"', mode="merge").status == 200
        assert "loopback_exception" not in api.get("/authorization/settings").json
