"""Scopes limit users and API keys, and cannot be widened by their holder."""
import hashlib
import json
import re

import pytest

from support.emqx import archives
from support.nodes.api import Api, basic
from support.nodes.broker import Broker
from support.nodes.ctl import ok
from support.nodes.releases import LAST_LEVEL
from support.servers.oidc import totp
from support.waiting import eventually

PASSWORD = "Secret-123"


@pytest.fixture(scope="module")
def node():
    with Broker("prometheus.enable_basic_auth = true") as b:
        yield b


def new_key(node, name, **fields):
    made = Api(node).login().post("/api_key", {"name": name, **fields}).json
    return Api(node, basic(made["api_key"], made["api_secret"]))


def test_a_key_reaches_only_its_scopes(node):
    admin, key = Api(node).login(), new_key(node, "watcher", scopes=["monitoring"])
    assert [key.get(path).status for path in ("/stats", "/prometheus/stats", "/prometheus", "/clients", "//configs/")] == [200, 200, 403, 403, 403]
    assert key.put("/api_key/watcher", {"scopes": "unset"}).status == 401
    ok(node, "api_keys", "enable", "watcher")    # a change that does not name the scopes keeps them
    assert key.get("/whoami").json["scopes"] == ["monitoring"]
    assert (key.get("/cluster/feature_level").status, key.get("/whoami").json["feature_level"]) == (403, LAST_LEVEL + 1)
    assert admin.put("/api_key/watcher", {"scopes": ["connections"]}).json["scopes"] == ["connections"]
    assert (key.get("/stats").status, key.get("/clients").status) == (403, 200)
    for wrong in (["monitor"], ["system", "audit"], ["user_management"], "all", [5], {}):
        assert admin.put("/api_key/watcher", {"scopes": wrong}).status == 400, wrong
    assert admin.put("/api_key/watcher", {"role": "publisher"}).status == 400
    assert admin.put("/api_key/watcher", {"scopes": [s["name"] for s in admin.get("/api_key_scopes").json["scopes"]]}).json["scopes"] == "unset"


@pytest.mark.slow
def test_a_key_without_scopes_reaches_no_route(node):
    key, reached = new_key(node, "nothing", scopes=[]), set()
    for path, methods in key.get("/api-docs/swagger.json").json["paths"].items():
        for method, operation in methods.items():
            if operation.get("security") != [] and key.request(method.upper(), re.sub(r"\{\w+\}", "x", path), {}).status not in (401, 403):
                reached.add(path)
    assert reached == {"/whoami", "/settings_schema", "/configs_locked", "/configs_parse", "/health"} and key.get("/health").json == {}


@pytest.mark.slow
def test_a_scope_does_not_lead_to_the_files_of_the_node(node, tmp_path):
    key, secret = new_key(node, "integrator", scopes=["data_integration", "access_control"]), tmp_path / "secret"
    secret.write_text("s3cret")
    connector = {"type": "mqtt", "name": "out", "server": "127.0.0.1:1", "enable": False}
    for path, body in (("/connectors", {**connector, "password": f"file://{secret}"}),
                       ("/connectors_probe", {**connector, "ssl": {"keyfile": str(secret)}}),
                       ("/connectors", {"type": "disk_log", "name": "keys", "filepath": str(secret)}),
                       ("/authorization/sources", {"type": "file", "path": str(secret)}),
                       ("/authentication", {"mechanism": "password_based", "backend": "built_in_database", "bootstrap_file": str(secret)})):
        answer = key.post(path, body)
        assert answer.status == 403 and "scope system" in answer.text, body
    assert Api(node).login().post("/connectors", {**connector, "ssl": {"keyfile": str(secret)}}).status == 201
    assert key.put("/connectors/mqtt:out", {**key.get("/connectors/mqtt:out").json, "description": "edited"}).status == 200
    assert (key.get("/listeners/tcp:default/authentication").status, key.get("/listeners/tcp:default").status) == (200, 403)


@pytest.mark.slow
def test_a_user_with_scopes_keeps_the_own_account_and_no_other(node):
    admin = Api(node).login()
    assert admin.post("/users", {"username": "v", "password": PASSWORD, "role": "viewer", "scopes": ["user_management"]}).status == 400
    assert admin.post("/users", {"username": "ops", "password": PASSWORD, "scopes": ["connections"]}).json["scopes"] == ["connections"]
    assert admin.put("/users/admin", {"scopes": ["connections"]}).code == "NOT_ALLOWED"
    ops = Api(node).login("ops", PASSWORD)
    assert [ops.delete("/banned").status, ops.put("/users/ops", {"scopes": "unset"}).status, ops.post("/api_key", {"name": "k"}).status,
            ops.post("/users/admin/change_pwd", {"old_pwd": "public", "new_pwd": PASSWORD}).status,
            ops.post("/users/admin/mfa", {"mechanism": "totp"}).status] == [204, 403, 403, 403, 403]
    assert ops.post("/users/ops/change_pwd", {"old_pwd": PASSWORD, "new_pwd": "Other-456"}).status == 204
    assert Api(node).login("ops", "Other-456").get("/stats").status == 403


@pytest.mark.slow
def test_a_key_file_limits_a_key_to_the_scopes_that_it_may_have(tmp_path):
    (tmp_path / "keys").write_text("k:s:administrator:monitoring,system,typo\nn:s:ns:tenant::viewer\n")
    with Broker(f'api_key.bootstrap_file = "{tmp_path}/keys"') as b:
        assert Api(b, basic("k", "s")).get("/whoami").json["scopes"] == ["monitoring"]
        assert Api(b, basic("n", "s")).get("/stats").status == 401


@pytest.mark.slow
def test_second_factors_sso_users_and_their_settings_are_imported(tmp_path):
    hashed, secret = b"ab12" + hashlib.sha256(b"ab12" + PASSWORD.encode()).digest(), b"GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ"
    archive = archives.write(
        tmp_path / "a", 'dashboard { sso.oidc { enable = false, issuer = "https://localhost:1", clientid = c }, cors = true }', version="6.1.0",
        emqx_admin=[(b"two", hashed, b"", b"administrator", {"scopes": [b"audit"], "mfa_state": {"mechanism": "totp", "secret": secret, "first_verify_ts": 1}}),
                    (b"odd", hashed, b"", b"administrator", {"mfa_state": {"mechanism": "sms"}}),
                    (("oidc", b"anna"), b"", b"", b"administrator", {})])
    with Broker() as b:
        report = json.loads(ok(b, "data", "import", archive, "--json"))
        assert {example for note in report["left_out"].values() for example in note["examples"]} == {"dashboard", "dashboard user odd"}
        login = {"username": "two", "password": PASSWORD}
        assert Api(b).post("/login", login).json["message"] == {"mechanism": "totp", "error": "missing_mfa_token"}
        login["mfa_token"] = totp(secret.decode())
        assert Api(b, "Bearer " + Api(b).post("/login", login).json["token"]).get("/clients").status == 403
        ok(b, "data", "import", archive)
        assert Api(b).post("/login", login).status == 401
        admin = Api(b).login()
        assert [u["role"] for u in admin.get("/users").json if u["backend"] == "oidc"] == ["administrator"]
        assert admin.get("/sso/oidc").json["clientid"] == "c" and not admin.get("/configs/dashboard").json["cors"]
        ok(b, "data", "export", str(tmp_path / "export"))
    with Broker() as fresh:    # a backup has all of it, too
        ok(fresh, "data", "import", str(tmp_path / "export"))
        admin = Api(fresh).login()
        users = {u["username"]: u for u in admin.get("/users").json}
        assert (users["anna"]["backend"], users["two"]["scopes"], users["two"]["mfa"]) == ("oidc", ["audit"], "totp")
        eventually(lambda: admin.get("/sso/oidc").json.get("clientid") == "c")
