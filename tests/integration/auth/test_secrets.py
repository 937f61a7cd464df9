"""A secret that was written down for the broker, or shown to it by a client, is never seen again: not in its log, nor in traces,
errors, `ctl` or the REST API. One is planted in every place there is, and everything that can be read is searched for them."""
import json
import subprocess

import pytest

from support.waiting import eventually
from support.nodes.login import chain
from support.nodes.api import Api, basic, quoted
from support.nodes.broker import Broker, binary, certificates
from support.nodes.cluster import Cluster
from support.servers.http_auth import HttpAuth
from support.mqtt.mqtt_raw import Client
from support.nodes.ctl import ctl

NOBODY = "127.0.0.1:1"    # refuses every connection: what cannot be reached is logged
SEED = "planted"


class Plants:
    """Secrets, each with the name of its place."""

    def __init__(self):
        self.places = {}

    def __call__(self, place):
        secret = f"{SEED}{len(self.places):03}x"
        self.places[secret] = place
        return secret

    def found_in(self, text):
        return sorted({self.places.get(text[at:at + len(SEED) + 4], "?") for at in range(len(text)) if text.startswith(SEED, at)})


def authenticators(plant, url):
    server = {"server": NOBODY, "username": "u", "query_timeout": "1s", "ssl": {"enable": False, "password": plant("key of a client")}}
    headers = {"authorization": "Bearer " + plant("authorization"), "x-api-key": plant("x-api-key"), "cookie": plant("cookie")}
    http = {"method": "post", "url": url.replace("//", f"//joe:{plant('URL')}@") + "/auth", "headers": headers,
            "body": {"password": "${password}", "secret": plant("body")}}
    return [{"mechanism": "jwt", "algorithm": "hmac-based", "secret": plant("jwt")},
            {"mechanism": "password_based", "backend": "http", **http},
            {"mechanism": "password_based", "backend": "postgresql", "query": "SELECT 1", "password": plant("postgresql"), **server},
            {"mechanism": "password_based", "backend": "mysql", "query": "SELECT 1", "password": plant("mysql"), **server},
            {"mechanism": "password_based", "backend": "redis", "cmd": "HGET a b", "password": plant("redis"), **server},
            {"mechanism": "password_based", "backend": "ldap", "base_dn": "dc=a", "filter": "(uid=a)", "password": plant("ldap"),
             "method": {"type": "bind", "bind_password": plant("bind_password")}, **server},
            {"mechanism": "scram", "backend": "http", **http}]


def access_sources(plant, url):
    headers = {"authorization": plant("authorization of a source")}
    sources = [{"type": kind, "server": NOBODY, "username": "u", "password": plant(kind + " source"), "query": "SELECT 1",
                "cmd": "HGETALL a", "base_dn": "dc=a", "filter": "(uid=a)", "query_timeout": "1s"}
               for kind in ("postgresql", "mysql", "redis", "ldap")]
    return [*sources, {"type": "http", "method": "post", "url": url.replace("//", f"//joe:{plant('URL of a source')}@") + "/acl",
                       "headers": headers, "body": {"topic": "${topic}"}}]


def configuration(plant, url, folder):
    certs = certificates()
    key = folder / "locked.key"
    subprocess.run(["openssl", "pkey", "-in", certs.server_key, "-aes256", "-passout", "pass:" + plant("keyfile's password"), "-out", key],
                   check=True, capture_output=True, timeout=60)
    lock = next(secret for secret, place in plant.places.items() if place == "keyfile's password")
    text = key.read_text().replace("\n", "\\n")
    users, psk, keys = folder / "users.csv", folder / "psk", folder / "keys"
    users.write_text(f"user_id,password,is_superuser\nknown,{plant('bootstrap_file')},false\nbroken {plant('broken row')}\n")
    psk.write_text(f"device:{plant('psk')}\n")
    keys.write_text(f"script:{plant('api_key')}:administrator\n")
    own = {"mechanism": "password_based", "backend": "built_in_database", "bootstrap_file": str(users)}
    return f"""
log.console.level = debug
node.cookie = "{plant('node.cookie')}"
dashboard.default_password = "{plant('dashboard')}"
api_key.bootstrap_file = "{keys}"
psk_authentication {{ enable = true, init_file = "{psk}" }}
{chain(*authenticators(plant, url))}
authorization.sources = {json.dumps(access_sources(plant, url))}
listeners.tcp.own {{ bind = "127.0.0.1:0", {chain(own)} }}
listeners.tcp.open {{ bind = "127.0.0.1:0", enable_authn = false }}
listeners.ssl.pem {{ bind = "127.0.0.1:0", ssl_options {{ certfile = "{certs.server_cert}", keyfile = "{text}", password = "{lock}" }} }}
"""


def connector(plant, kind, settings):
    """With a secret wherever its settings have room for one."""
    known = {"url": f"http://joe:{plant(kind + ' URL')}@{NOBODY}", "password": plant(kind + " password"), "server": NOBODY,
             "bootstrap_hosts": NOBODY, "headers": {"authorization": plant(kind + " headers")},
             "authentication": {"mechanism": "plain", "username": "u", "password": plant(kind + " authentication")},
             "parameters": {"redis_type": "single", "server": NOBODY, "password": plant(kind + " parameters")},
             "ssl": {"enable": False, "password": plant(kind + " key")}}
    if kind == "influxdb":
        known["parameters"] = {"influxdb_type": "influxdb_api_v2", "bucket": "b", "org": "o", "token": plant("influxdb token")}
    return {"type": kind, "name": "nowhere", **{s["name"]: known[s["name"]] for s in settings if s["name"] in known}}


def everything(b, api, parts):
    """What can be read, by where."""
    seen = {"log": b.log_text()}
    sections = [["conf", "show", name] for name in ("authentication", "authorization", "connectors", "listeners")]
    for words in (*sections, ["conf", "show"], ["conf", "diff"], ["doctor"], ["alarms", "list"], ["clients", "list"]):
        answer = ctl(b, *words)
        seen[" ".join(["ctl", *words])] = answer.stdout + answer.stderr
    checked = subprocess.run([binary(), "check", "-c", b.conf_file], capture_output=True, text=True, timeout=60)
    seen["check"] = checked.stdout + checked.stderr
    paths = [path for path, ways in api.get("/api-docs/swagger.json").json["paths"].items() if "get" in ways and "{" not in path]
    assert len(paths) > 50
    for path in [*paths, *parts, "/listeners/ssl:pem", "/trace/all/log"]:
        seen[path] = api.get(path).text
    seen["audit.log"] = "".join(f.read_text() for f in b.data_dir.rglob("audit.log*"))
    return seen


@pytest.mark.slow
def test_secrets_are_never_seen_again(tmp_path):
    plant = Plants()
    with HttpAuth({"/auth": (500, None), "/acl": (500, None)}) as server:
        conf = configuration(plant, server.url, tmp_path) + f'log.audit {{ enable = true, path = "{tmp_path}/audit.log" }}'
        with Broker(conf, listeners=("tcp",)) as b:
            script = next(secret for secret, place in plant.places.items() if place == "api_key")
            api = Api(b, basic("script", script))
            assert api.post("/trace", {"name": "all", "type": "ip_address", "ip_address": "127.0.0.1"}).status == 200
            parts = ["/authentication/jwt", "/authentication/" + quoted("password_based:http"), "/authorization/sources/http"]

            for i, name in enumerate(("default", "own", "own", "open")):
                with Client(b.port("tcp:" + name)) as c:
                    if c.connect(f"c{i}", username="known", password=plant("CONNECT")).code == 0:
                        c.subscribe("t")
            token = ".".join(("eyJhbGciOiJIUzI1NiJ9", "eyJhIjoxfQ", plant("signature of a token")))
            with Client(b.port("tcp:open")) as stays:
                assert stays.connect("token", username=token, password=token).code == 0
                for kind in api.get("/connector_types").json:
                    made = connector(plant, kind["type"], kind["settings"])
                    answer = api.post("/connectors", made)
                    assert plant.found_in(answer.text) == [], answer.text
                    if answer.status == 201:
                        parts.append(f"/connectors/{made['type']}:{made['name']}")
                assert len(parts) > 8
                for wrong in ({"mechanism": "jwt", "secret": plant("refused"), "algorithm": "x"}, {"mechanism": 7, "secret": plant("beside a mistake")}):
                    answer = api.post("/authentication", wrong)
                    assert answer.status in (400, 409) and plant.found_in(answer.text) == [], answer.text
                assert api.post("/login", {"username": "admin", "password": plant("login")}).status == 401
                b.change(f'default_password = "{SEED}', f'default_password = "{SEED}x{SEED}')
                assert eventually(lambda: "reloaded changes=" in b.log_text(), 30)
                seen = everything(b, api, parts)
    seen["audit.log"] += "".join(f.read_text() for f in tmp_path.glob("audit.log*"))
    assert "token" in seen["/clients"] and "connectors" in seen["audit.log"] and "joe:******@" in seen["ctl conf show authentication"]
    assert json.loads(seen["/listeners/ssl:pem"])["ssl_options"]["keyfile"] == "******"
    assert {where: plant.found_in(text) for where, text in seen.items() if SEED in text} == {}


def test_a_typing_mistake_shows_no_password_to_a_viewer(tmp_path):
    plant = Plants()
    with Broker(f'log.audit {{ enable = true, path = "{tmp_path}/audit.log" }}') as b:
        for words in ("authn add-user joe", "admins add", "admin add joe", "admit plc7 --pasword", "admitted set plc7", "--site basel admins passwd"):
            assert ctl(b, *words.split(), plant(words)).returncode == 1
        assert ctl(b, "admins", "add", "anna", "Pw-" + plant("correct")).returncode == 0
        api = Api(b).login()
        assert api.post("/users", {"username": "joe", "pass": plant("pass")}).status == 400
        assert api.post("/connectors", {"type": "mqtt", "name": "m", "enable": False, "server": NOBODY, "passwort": plant("passwort")}).status == 201
        seen = "".join(api.get(path).text for path in ("/audit", "/connectors"))
    assert "anna" in seen and "add-user" in seen and "passwort" in seen
    assert plant.found_in(seen + (tmp_path / "audit.log").read_text()) == []


def test_the_name_of_a_device_or_tag_hides_nothing():
    device = 'driver = opcua, topic = a, endpoint = "opc.tcp://127.0.0.1:1", username = joe, password = planted, tags.headers.address = "i=7"'
    with Broker(f"devices.headers {{ {device} }}") as b:
        shown = Api(b).login().get("/configs/devices").json["headers"]
    assert (shown["topic"], shown["tags"]["headers"]["address"], shown["password"]) == ("a", "i=7", "******")


def planted(schema, plant, place):
    """A value for a section of /settings_schema with a secret in each field of that type, in each header and in each URL."""
    value = {}
    for name, field in schema.get("properties", {}).items():
        here, kind = f"{place}.{name}", field.get("x-kind")
        inner = field.get("x-fields") or field.get("items") or field.get("additionalProperties") or field
        if name == "proxy":
            value[name] = f"http://joe:{plant(here)}@{NOBODY}"
        elif kind == "secret":
            value[name] = plant(here)
        elif name == "headers":
            value[name] = {"x-functions-key": plant(here)}
        elif name in ("url", "endpoint", "base_url"):
            value[name] = f"http://{NOBODY}/f?code={plant(here)}"
        elif name == "path":
            value[name] = f"/f?code={plant(here)}"
        elif isinstance(inner, dict) and (below := planted(inner, plant, here)):
            value[name] = {"list": [below], "map": {"x": below}}.get(kind, below)
    return value


def readable(api):
    """The answers of all routes that can be read without a parameter, and of the changes of settings."""
    paths = [path for path, ways in api.get("/api-docs/swagger.json").json["paths"].items() if "get" in ways and "{" not in path]
    return {path: api.get(path, limit=1000).text for path in [*paths, *(f"/cluster/settings/{n}" for n in range(1, 6)), "/trace/all/log"]}


@pytest.mark.slow
def test_other_nodes_hide_a_secret_and_only_an_administrator_gets_an_export():
    plant = Plants()
    with Cluster(3, "log.audit.enable = true") as nodes:
        admin = Api(nodes[0]).login()
        function = {"url": f"http://{NOBODY}/f?code={plant('URL')}", "headers": {"x-functions-key": plant("header")}}
        assert admin.post("/connectors", {"type": "http", "name": "function", **function}).status == 201
        assert admin.post("/authentication", {"mechanism": "jwt", "algorithm": "hmac-based", "secret": plant("jwt")}).status == 200
        key = admin.post("/api_key", {"name": "viewer", "role": "viewer"}).json
        export = admin.post("/data/export").json
        nodes[0].barrier()
        viewer = Api(nodes[1], basic(key["api_key"], key["api_secret"]))
        eventually(lambda: "?code=******" in viewer.get("/connectors").text)
        seen = readable(viewer) | {f"log {n}": nodes[n].log_text() for n in range(3)}
        seen |= {" ".join(words): ctl(nodes[2], *words).stdout for words in (["conf", "show"], ["conf", "cluster_sync", "status"])}
        assert viewer.get("/data/files/" + export["filename"], node=export["node"]).status == viewer.post("/data/export").status == 403
    assert {where: plant.found_in(text) for where, text in seen.items() if SEED in text} == {}


def test_every_secret_of_the_schema_is_hidden_from_every_role(tmp_path):
    plant = Plants()
    old = {"created_at": "2020-01-31T00:00:00.000+00:00", "operation_id": "/connectors", "http_status_code": 201, "http_request": {"body": {"shared_access_key": plant("an old record")}}}
    (tmp_path / "audit.log").write_text(json.dumps(old) + "\n")
    with Broker(f'log.console.level = debug\nlog.audit {{ enable = true, path = "{tmp_path}/audit.log" }}') as b, Client(b.port()) as events:
        admin = Api(b).login()
        assert events.connect("events").code == 0 and events.subscribe("$SYS/brokers/+/alarms/#").codes == [0]
        assert admin.post("/trace", {"name": "all", "type": "topic", "topic": "#"}).status == 200
        schemas = admin.get("/settings_schema").json
        everywhere = planted(schemas["settings"], plant, "settings")
        for part in ("connectors", "actions", "sources"):
            everywhere[part] = {kind: {"x": {"enable": False, **planted(schema, plant, f"{part}.{kind}")}} for kind, schema in schemas[part].items()}
        assert len(plant.places) > 60 and "shared_access_key" in everywhere["connectors"].get("azure_iot_hub", {"x": ["shared_access_key"]})["x"]

        function = {"url": f"http://{NOBODY}/f?code={plant('URL')}", "headers": {"x-functions-key": plant("header")}}
        answers = [admin.post("/connectors", {"type": "http", "name": "function", **function}),
                   admin.post("/actions", {"type": "http", "name": "call", "connector": "function",
                                           "parameters": {"path": f"/?code={plant('path')}", "headers": {"x-key": plant("header of an action")}}})]
        answers.append(admin.put("/connectors/http:function", {key: answers[0].json[key] for key in function} | {"pool_size": 2}))
        assert [answer.status for answer in answers] == [201, 201, 200]
        assert function["url"] in (b.data_dir / "configs" / "cluster.hocon").read_text(), "what is sent back hidden keeps its value"
        for root, value in everywhere.items():
            answers.append(admin.request("PUT", "/configs", json.dumps({root: value, "unknown": 1}), {"Content-Type": "text/plain"}))
        for kind, named in everywhere["connectors"].items():
            answers.append(admin.post("/connectors", {"type": kind, "name": "x", **named["x"]}))
        jwk = {"kty": "RSA", "d": plant("JWK")}
        answers += [admin.put("/sso/oidc", {"backend": "oidc", "enable": True, "client_jwks": {"file": json.dumps(jwk)}}),
                    admin.post("/authentication", {"mechanism": "password_based", "backend": "redis", "password": [plant("list")]}),
                    admin.post("/connectors", {"type": "mqtt", "name": "odd", "password": {"a": plant("object")}})]
        b.write_conf(b.conf_file.read_text() + "".join(f"{part} = {json.dumps(everywhere[part])}\n" for part in ("connectors", "actions", "sources")))
        seen = {f"answer {n}": answer.text for n, answer in enumerate(answers)}
        for words in (["conf", "reload"], ["conf", "show"], ["conf", "diff"], ["doctor"], ["alarms", "list"]):
            result = ctl(b, *words)
            seen[" ".join(words)] = result.stdout + result.stderr
        viewer = admin.post("/api_key", {"name": "viewer", "role": "viewer"}).json
        for role, api in (("administrator", admin), ("viewer", Api(b, basic(viewer["api_key"], viewer["api_secret"])))):
            seen |= {f"{path} for {role}": text for path, text in readable(api).items()}
        seen |= {"log": b.log_text(), "events": repr([message.payload for message in events.drain()])}
    seen["audit.log"] = (tmp_path / "audit.log").read_text().partition("\n")[2]
    assert '"shared_access_key":"******"' in seen["/audit for viewer"] and "?code=******" in seen["/connectors for viewer"]
    assert "setting_changed key=connectors.http.function.pool_size " in seen["log"]
    assert {where: plant.found_in(text) for where, text in seen.items() if SEED in text} == {}
