"""`admit` reports the access that is in force, and the loopback exception is shown and can be ended."""
import json
from pathlib import Path

import pytest

from support.mqtt.mqtt_raw import DISCONNECT, Client
from support.nodes.api import Api
from support.nodes.broker import Broker, certificates
from support.nodes.cluster import Cluster, Node
from support.nodes.ctl import ok, refused, run
from support.nodes.login import code, may_publish, metrics
from support.nodes.ports import free_port
from support.nodes.releases import KEEP_ROLLBACK
from support.servers.authority import Authority

SECURE = 'profile = secure\ndashboard.default_password = "first-Hour-1"\n'
CLOSED = SECURE + "authorization.no_match = deny\n"
DATABASE = "authentication = [{ mechanism = password_based, backend = built_in_database, %s }]"


@pytest.mark.parametrize("conf, warning", [
    (DATABASE % "password_hash_algorithm { name = bcrypt, salt_rounds = 5 }", None),
    ("authorization.no_match = allow", "it may do more, such as publish to other/x: no rule matches: authorization.no_match = allow"),
    ('authorization.roles.readers { match.username = "*", rules = [{ permission = allow, action = subscribe, topic = "plant/#" }] }', "role readers"),
    ('authorization.roles.all { match.username = "*", rules = [{ permission = allow, action = publish, topic = "cmd/${username}/+" }] }', "publish to cmd/plc7/x"),
    ('authorization.roles.hmi { match.username = hmi, rules = [{ permission = allow, action = all, topic = "cmd/#" }] }', None),
    ('authorization.sources = [{ type = http, method = post, url = "http://127.0.0.1:PORT" }]', "a server in authorization.sources"),
    ('listeners.tcp.open { bind = "127.0.0.1:0", enable_authn = false }', "a client needs no credentials: listeners.tcp.open.enable_authn is false"),
])
def test_admit_warns_of_the_setting_that_gives_other_access(conf, warning):
    with Broker(CLOSED + conf.replace("PORT", str(free_port()))) as b:
        text = ok(b, "admit", "plc7")
        assert warning in text if warning else "Warning" not in text
        assert not any(count for name, count in metrics(b).items() if name.startswith(("authentication.success", "authentication.failure")))


SHIPPED_RULES = Path(__file__).parents[3] / "conf/acl.conf"
PACKAGED = f'listeners.tcp.default.bind = "0.0.0.0:0"\nauthorization.sources = [{{ type = file, path = "{SHIPPED_RULES}" }}]\n'


def rights_through_loopback(b, name):
    with Client(b.port()) as c:
        assert c.connect(name, username=name, password="pw").code == 0
        granted = [topic for topic in ("plant/oven/#", "$share/g/plant/oven/#", "#", "$SYS/#", "$events/#", "$event/#") if c.subscribe(topic).codes == [0]]
        return granted + [topic for topic in ("plant/oven/cmd", "plant/press/cmd") if c.publish(topic, b"", 1).code < 0x80]


def access_findings(b):
    return [row["found"] for row in json.loads(run("ctl", "--data", b.data_dir, "doctor", "--json").stdout) if row["check"] == "access"]


@pytest.mark.parametrize("conf", [PACKAGED, ""], ids=["acl.conf", "loopback listener"])
def test_admit_grants_what_it_prints_also_through_loopback(conf):
    with Broker(SECURE + conf) as b:
        assert "Warning" not in ok(b, "admit", "tablet", "--topic", "plant/oven/#", "--access", "subscribe", "--password", "pw")
        assert "Warning" not in ok(b, "admit", "oven", "--password", "pw") + ok(b, "admit", "dashboard", "--password", "pw")
        assert rights_through_loopback(b, "tablet") == ["plant/oven/#", "$share/g/plant/oven/#"]
        assert rights_through_loopback(b, "oven") == ["plant/oven/#", "$share/g/plant/oven/#", "plant/oven/cmd"]
        assert rights_through_loopback(b, "dashboard") == [] and access_findings(b) == []
        assert "reloaded" not in b.log_text().replace("[info] reloaded", "")


def test_admit_and_doctor_name_a_written_rule_for_loopback():
    rules = json.dumps('{allow, {ipaddr, "127.0.0.1"}, all, ["#"]}.')
    with Broker(SECURE + f'listeners.tcp.default.bind = "0.0.0.0:0", authorization.sources = [{{ type = file, rules = {rules} }}]') as b:
        assert "it may do more through 127.0.0.1" in ok(b, "admit", "oven", "--password", "pw")
        assert [found.rpartition(": ")[2] for found in access_findings(b)] == ["oven"]


def test_a_role_for_everybody_reaches_an_admitted_client():
    with Broker(SECURE + 'authorization.roles.everybody { match.listener = "tcp:default", rules = [{ permission = allow, action = subscribe, '
                         'topic = "plant/broadcast" }] }') as b, Client(b.port()) as c:
        ok(b, "admit", "press7", "--topic", "plant/press7/#", "--password", "pw")
        assert c.connect("press7", username="press7", password="pw").code == 0
        assert [c.subscribe(topic).codes[0] for topic in ("plant/broadcast", "plant/press8/#")] == [0, 0x87]


def test_deleting_a_role_or_disabling_the_authenticator_opens_nothing():
    with Broker(SECURE) as b:
        api, database = Api(b).login(password="first-Hour-1"), "/authentication/password_based:built_in_database"
        ok(b, "admit", "oven", "--password", "pw")
        assert api.post("/configs_reset/authorization", conf_path="roles.client_oven").status == 200
        assert rights_through_loopback(b, "oven") == []
        assert api.put(database, api.get(database).json | {"enable": False}).status in (200, 204)
        assert code(b) == code(b, "oven", "wrong") == 0x87


def test_a_limited_client_gets_only_the_dollar_topics_that_were_named():
    topics = ["$aws/own/t", "$aws/other/t", "$SETOPTS/keepalive-bulk", "$file/x"]
    with Broker(SECURE) as b, Client(b.port()) as c:
        ok(b, "admit", "plc7", "--topic", "plant/#", "--topic", "$aws/own/#", "--password", "pw")
        assert c.connect("plc7", username="plc7", password="pw").code == 0
        assert [c.publish(topic, b"[]", 1).code < 0x80 for topic in topics] == [True, False, False, False]
        assert [c.subscribe(topic).codes[0] for topic in topics] == [0, 0x87, 0x87, 0x87]
        assert [c.publish(f"$delayed/600/{topic}", b"", 1).code < 0x80 for topic in ("plant/t", "$aws/other/t")] == [True, False]
        assert c.subscribe("$share/g/$aws/other/t").codes == [0x87]


def test_explain_knows_the_loopback_exception_of_the_listener_that_it_assumes():
    def verdict(*words):
        return run("ctl", "--data", b.data_dir, "acl", "explain", "--username", "plc7", *words, "publish", "other").stdout.split()[-1]

    with Broker(SECURE) as b:
        assert may_publish(b, "other", "plc7", "pw")
        assert [verdict(), verdict("--ip", "127.0.0.1"), verdict("--ip", "192.0.2.7"), verdict("--cn", "plc7")] == ["allow", "allow", "deny", "deny"]
        ok(b, "admit", "plc7", "--password", "pw")
        assert not may_publish(b, "other", "plc7", "pw") and verdict() == "deny"


def test_a_new_password_for_a_deleted_login_names_the_way_on():
    with Broker(CLOSED) as b:
        ok(b, "admit", "plc7", "--topic", "line/#")
        ok(b, "authn", "delete-user", "password_based:built_in_database", "plc7")
        assert "`ctl admit plc7`" in refused(b, "admitted", "set", "plc7", "--new-password", "--topic", "other/#")
        assert "line/#" in ok(b, "admit", "plc7", "--password", "pw") and may_publish(b, "line/t", "plc7", "pw")


def test_a_limited_client_can_read_streams_and_queues_of_its_topics():
    with Broker(SECURE + PACKAGED + "streams.enable = true, mq.enable = true") as b, Client(b.port()) as c:
        ok(b, "admit", "reader", "--topic", "plant/#", "--password", "pw")
        assert c.connect("reader", username="reader", password="pw").code == 0
        assert [c.subscribe(f"${kind}/{topic[0]}/{topic}", 1).codes[0] for topic in ("plant/#", "other/#") for kind in ("stream", "queue")] == [1, 1, 0x87, 0x87]


@pytest.mark.parametrize("conf, was_open", [(SECURE, True), (PACKAGED, True), (SECURE + PACKAGED, False)], ids=["loopback", "legacy", "packaged"])
def test_the_first_admit_says_that_it_ends_anonymous_access(conf, was_open):
    with Broker(conf) as b:
        assert (code(b) == 0) == was_open
        assert ("ends anonymous access on tcp:default" in ok(b, "admit", "plc7")) == was_open and code(b) != 0
        assert "anonymous" not in ok(b, "admit", "plc8")


def test_check_offers_admit_while_no_client_can_log_in():
    b = Broker(SECURE + PACKAGED)
    checked = run("check", "-c", b.conf_file, "--data", b.data_dir)
    assert "`mainspring ctl admit NAME`" in checked.stdout + checked.stderr


def test_admit_finds_a_grant_in_the_built_in_database():
    with Broker(CLOSED + "authorization.sources = [{ type = built_in_database }]") as b:
        rules = [{"username": "plc7", "rules": [{"permission": "allow", "action": "subscribe", "topic": "recipes/secret"}]}]
        assert Api(b).login(password="first-Hour-1").post("/authorization/sources/built_in_database/rules/users", rules).status == 204
        assert "subscribe to recipes/secret" in ok(b, "admit", "plc7")


@pytest.mark.parametrize("conf, setting", [
    (DATABASE % "user_id_type = clientid", "user_id_type = clientid"),
    ("listeners.tcp.default.authentication = [{ mechanism = jwt, algorithm = hmac-based, secret = s }]", "listeners.tcp.default.authentication"),
])
def test_admit_refuses_a_login_that_cannot_work(conf, setting):
    with Broker(CLOSED + conf) as b:
        assert setting in refused(b, "admit", "plc7", "--password", "pw")
        assert "plc7" not in ok(b, "admitted", "list") and code(b, "plc7", "pw", "plc7") != 0


@pytest.mark.parametrize("path", ["/authorization/settings", "/configs/authorization"])
def test_saving_deny_ends_the_loopback_exception(path):
    with Broker(SECURE) as b:
        api = Api(b).login(password="first-Hour-1")
        assert api.put("/authorization/settings", {"deny_action": "ignore"}).json["loopback_exception"] == ["tcp:default"]
        assert may_publish(b, "other")
        assert api.put(path, {key: value for key, value in api.get(path).json.items() if key != "loopback_exception"}).json["no_match"] == "deny"
        assert "loopback_exception" not in api.get("/authorization/settings").json
        assert not may_publish(b, "other")


@pytest.mark.parametrize("level", ["", KEEP_ROLLBACK], ids=["newest", "held"])
def test_writing_back_keeps_the_loopback_exception(level):
    with Broker(SECURE + level) as b:
        api = Api(b).login(password="first-Hour-1")
        for size, path in enumerate(["/authorization/settings", "/configs/authorization"], 40):
            shown = api.get(path).json
            shown["cache"]["max_size"] = size
            assert api.put(path, shown).json == shown and may_publish(b, "t")
            assert api.put(path, shown | {"no_match": "allow"}).json["no_match"] == "allow"
            assert api.put(path, shown).json == shown and may_publish(b, "t")
        for mode in ("merge", "replace"):
            assert api.put("/configs", api.get("/configs").text, mode=mode, ignore_readonly="true").status == 200
            (b.folder / "shown").write_text(ok(b, "conf", "show", "authorization"))
            ok(b, "conf", "load", f"--{mode}", b.folder / "shown")
            assert may_publish(b, "t")
        assert "loopback_exception" not in (b.data_dir / "configs/cluster.hocon").read_text()
        assert api.put("/authorization/settings", {"loopback_exception": []}).status == 200 and not may_publish(b, "t")
        assert api.put(path, shown).status == 200 and not may_publish(b, "t")    # an old copy does not reopen access


def test_a_first_certificate_gets_its_own_listener_and_can_be_revoked(tmp_path):
    ca = Authority(tmp_path, "plant")
    with Broker(CLOSED, listeners=("tcp", "ssl")) as b:
        ok(b, "admit", "scada")
        assert "Give the clients' CA, in PEM" in refused(b, "admit", "plc7", "--by", "certificate")
        assert "port" in refused(b, "admit", "plc7", "--client-ca", ca.pem, "--port", str(b.port())) and "plc7" not in ok(b, "admitted", "list")
        assert "Warning" not in ok(b, "admit", "plc7", "--client-ca", ca.pem) + ok(b, "admitted", "set", "plc7", "--topic", "line/#")
        assert "further CA" in refused(b, "admit", "plc8", "--client-ca", ca.pem)
        api = Api(b).login(password="first-Hour-1")
        shown = api.get("/listeners/ssl:certificates").json    # saving it with enable_crl_check = false must not end the check
        assert api.put("/listeners/ssl:certificates", {**shown, "ssl_options": {**shown["ssl_options"], "handshake_timeout": "50s"}}).status == 200
        with Client(b.port("ssl:certificates"), tls=ca.client("plc7")) as c:
            assert c.connect("").code == 0 and [c.publish(topic, b"", 1).code < 0x80 for topic in ("line/t", "other")] == [True, False]
            ca.revoke("plc7")
            ca.crl()
            b.change("profile = secure", f'profile = secure, crl_cache.files = ["{ca.folder}/crl.pem"]')
            assert c.expect(DISCONNECT, timeout=30).code == 0x87


def test_a_certificate_on_a_loopback_listener_gets_only_its_rules(tmp_path):
    ca = Authority(tmp_path, "plant")
    with Broker(SECURE, listeners=("tcp", "ssl")) as b:
        ok(b, "admit", "plc7", "--client-ca", ca.pem)
        with Client(b.port("ssl:certificates"), tls=ca.client("plc7")) as c:
            assert c.connect("").code == 0 and [c.publish(topic, b"", 1).code < 0x80 for topic in ("plant/plc7/t", "other")] == [True, False]


def test_an_optional_certificate_is_a_warning():
    with Broker(CLOSED + "listeners.ssl.default { enable_authn = false, ssl_options { verify = verify_peer, fail_if_no_peer_cert = false } }", listeners=("ssl",)) as b:
        assert "set listeners.ssl.default.ssl_options.fail_if_no_peer_cert = true" in ok(b, "admit", "plc7", "--by", "certificate")
        checked = run("check", "-c", b.conf_file, "--data", b.data_dir)
        line, = (line for line in (checked.stdout + checked.stderr).splitlines() if "user name" in line)
        assert "warning" in line and "fail_if_no_peer_cert" in line


@pytest.mark.slow
@pytest.mark.parametrize("host, refusal", [("127.0.0.1", "this node's own address"), ("0.0.0.0", "cannot listen at")])
def test_admit_leaves_no_listener_that_a_node_cannot_open(tmp_path, host, refusal):
    with Cluster(2, f'listeners.ssl.default.bind = "{host}:0"', make=lambda _, conf: Node(conf, listeners=("tcp", "ssl"))) as nodes:
        assert refusal in refused(nodes[0], "admit", "plc7", "--client-ca", Authority(tmp_path, "plant").pem, "--port", str(free_port()))
        assert "ssl:certificates" not in ok(nodes[1], "listeners") and "plc7" not in ok(nodes[0], "admitted", "list")


@pytest.mark.slow
def test_admit_does_not_give_one_nodes_certificate_path_to_the_others(tmp_path):
    def node(number, conf):
        (tmp_path / f"{number}.pem").write_text(certificates().server_cert.read_text())
        return Node(f'{conf}\nlisteners.ssl.default {{ bind = "0.0.0.0:0", ssl_options.certfile = "{tmp_path}/{number}.pem" }}', listeners=("tcp", "ssl"))

    with Cluster(2, make=node) as nodes:
        assert "different paths" in refused(nodes[0], "admit", "plc7", "--client-ca", Authority(tmp_path, "plant").pem)
