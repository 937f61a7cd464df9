"""A guard that is configured and missing refuses everybody and raises an alarm. Secrets and default users come from files."""
import ssl

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.broker import Broker, certificates
from support.nodes.ctl import run
from support.nodes.login import NOT_AUTHORIZED, UNAVAILABLE, chain, code, ctl, may_publish


def reload(b, before, after):
    b.conf_file.write_text(b.conf_file.read_text().replace(before, after))
    ctl(b, "conf", "reload")
    b.barrier()


def test_an_access_plugin_refuses_everybody_until_it_is_disabled():
    with Broker('plugins.states = [{ name_vsn = "my_auth-1.0", enable = true }]') as b:
        assert code(b) == NOT_AUTHORIZED
        assert "missing_guard/plugins.states.1" in ctl(b, "alarms", "list")

        reload(b, '1.0", enable = true', '1.0", enable = false')
        assert code(b) == 0
        assert [a for a in Api(b).login().get("/alarms").json["data"] if "guard" in a["name"]] == []


def test_a_misspelt_tls_key_closes_only_a_listener_that_would_admit_everybody():
    def without_certificate():
        with Client(b.port("ssl:default"), tls=ssl.create_default_context(cafile=certificates().ca)) as c:
            return c.connect().code

    with Broker("listeners.ssl.default { enable_authn = false, ssl_options.verfy = verify_peer }", listeners=("tcp", "ssl")) as b:
        assert (without_certificate(), code(b)) == (NOT_AUTHORIZED, 0)
        assert "missing_guard/listeners.ssl.default.ssl_options.verfy" in ctl(b, "alarms", "list")
        assert run("check", "-c", b.conf_file).returncode == 1

        reload(b, ", ssl_options.verfy = verify_peer", "")
        assert without_certificate() == 0


def test_an_unusable_authenticator_or_source_refuses_and_raises_an_alarm():
    with Broker("""
listeners.tcp.ldap { bind = "127.0.0.1:0", authentication = [
  { backend = ldap, server = "127.0.0.1:9", filter = "(uid=x)", acl_rule_attribute = rules }] }
authorization.sources = [{ type = flie }]
connectors.http.c { url = "http://127.0.0.1:9", haeders {} }
node.process_limit = 7
""") as b:
        assert code(b, "u", "p", listener="tcp:ldap") == UNAVAILABLE
        assert not may_publish(b, "t")
        alarms = ctl(b, "alarms", "list")
        assert "authenticator_unavailable" in alarms and "acl_rule_attribute" in alarms and "authorization_unusable" in alarms
        warnings = [line for line in ctl(b, "conf", "reload").splitlines() if line.startswith("Warning: ")]
        assert any("acl_rule_attribute" in w for w in warnings) and any("flie" in w for w in warnings), warnings
        assert "setting_ignored key=connectors.http.c.haeders" in b.log_text()
        assert "node.process_limit: No effect" in b.log_text()


def test_secrets_and_default_users_are_read_from_files():
    b = Broker('dashboard.default_password = "file://admin.txt"\n'
               "authentication = [{ mechanism = password_based, backend = built_in_database }]")
    (b.folder / "admin.txt").write_text("Secret123\n")
    (b.folder / "auth-built-in-db-bootstrap.csv").write_text("user_id,password\nanna,pw4anna\n")
    with b:
        assert Api(b).post("/login", {"username": "admin", "password": "file://admin.txt"}).status == 401
        Api(b).login(password="Secret123")
        assert code(b, "anna", "pw4anna") == 0


@pytest.mark.slow
def test_guards_of_tenants_and_connectors():
    def with_certificate():
        tls = ssl.create_default_context(cafile=certificates().ca)
        tls.load_cert_chain(certificates().client_cert, certificates().client_key)
        with Client(b.port("ssl:default"), tls=tls) as c:
            return c.connect().code

    def assert_guard(key):
        checked = run("check", "-c", b.conf_file)
        assert checked.returncode == 1 and any(
            line.startswith("error") and key in line for line in (checked.stdout + checked.stderr).splitlines())
        assert f"missing_guard/{key}" in ctl(b, "alarms", "list")

    with Broker("""
listeners.ssl.default.ssl_options { verify = verify_peer, fail_if_no_peer_cert = true }
mqtt.client_attrs_init = [{ set_as_attr = tns, expression = username }]
multi_tenancy { allow_only_managed_namespaces = true, default_max_sessions = 10, deny_namespaces = [global] }
rule_engine.ssrf.enable = true
""", listeners=("tcp", "ssl")) as b:
        assert code(b) == NOT_AUTHORIZED
        for key in ("multi_tenancy.allow_only_managed_namespaces", "multi_tenancy.default_max_sessions",
                    "rule_engine.ssrf.enable"):
            assert_guard(key)
        answer = Api(b).login().post("/connectors", {"type": "http", "name": "c", "url": "http://127.0.0.1:9"})
        assert answer.status == 400 and "rule_engine.ssrf.enable" in answer.text

        reload(b, "namespaces = true", "namespaces = false")
        assert (code(b), code(b, "tenant"), with_certificate()) == (0, NOT_AUTHORIZED, 0)
        reload(b, "sessions = 10", "sessions = infinity")
        assert (code(b, "tenant"), code(b, "global")) == (0, NOT_AUTHORIZED)


def test_the_hardened_profile_of_emqx_is_not_run_as_legacy():
    b = Broker()
    b.env["EMQX_SECURITY_PROFILE"] = "hardened"
    with b:
        assert code(b) == NOT_AUTHORIZED and "missing_guard/profile" in ctl(b, "alarms", "list")


@pytest.mark.parametrize("action, answer", [("ignore", 0), ("deny", NOT_AUTHORIZED)])
def test_on_missing_jwt(action, answer):
    with Broker(chain({"mechanism": "jwt", "algorithm": "hmac-based", "secret": "s", "on_missing_jwt": action},
                      {"mechanism": "cinfo", "checks": [{"is_match": "str_eq(username, 'u')", "result": "allow"}]})) as b:
        assert code(b, "u") == answer and "missing_guard" not in ctl(b, "alarms", "list")


def test_the_limits_of_dashboard_logins_can_be_set():
    with Broker("dashboard { unsuccessful_login_max_attempts = 2, unsuccessful_login_lock_duration = 1h }") as b:
        def login(password):
            return Api(b).post("/login", {"username": "admin", "password": password}).status

        assert [login(password) for password in ("wrong", "wrong", "public")] == [401] * 3
