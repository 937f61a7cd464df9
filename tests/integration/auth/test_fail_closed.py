"""A guard that is configured and missing refuses everybody and raises an alarm. Secrets and default users come from files."""
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.login import NOT_AUTHORIZED, UNAVAILABLE, code, ctl, may_publish


def reload(b, before, after):
    b.conf_file.write_text(b.conf_file.read_text().replace(before, after))
    ctl(b, "conf", "reload")
    b.barrier()


def test_exhook_and_mfa_refuse_everybody_until_they_are_removed():
    with Broker('exhook.servers = [{ name = gate, url = "http://127.0.0.1:9", failed_action = deny }]\n'
                "dashboard.default_mfa = { mechanism = totp }") as b:
        assert code(b) == NOT_AUTHORIZED
        answer = Api(b).post("/login", {"username": "admin", "password": "public"})
        assert answer.status == 401 and "dashboard.default_mfa" in answer.text
        alarms = ctl(b, "alarms", "list")
        assert "missing_guard/exhook.servers.1" in alarms and "missing_guard/dashboard.default_mfa" in alarms

        reload(b, "{ mechanism = totp }", "none")
        reload(b, "name = gate", "enable = false")
        assert code(b) == 0
        assert [a for a in Api(b).login().get("/alarms").json["data"] if "guard" in a["name"]] == []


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
