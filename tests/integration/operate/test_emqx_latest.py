"""Settings of EMQX 6.3.4 are read, have no effect, or are guards; and its data folder is noticed."""
import json
import shutil

import pytest

from support.nodes.api import Api
from support.nodes.broker import SECURE, Broker
from support.nodes.ctl import ok, run
from support.nodes.login import code
from support.servers.http_auth import HttpAuth

SAVED_BY_THE_DASHBOARD = """
authorization.ignore_backend_failures = per_security_profile
authentication_settings.ignore_backend_failures = per_security_profile
flapping_detect { by_clientid { max_count = 3 }, by_username = none, by_peerhost = none }
zones.calm.flapping_detect.by_clientid = none
banned.tarpit { delay = 0s, max = 1000 }
mqtt { hibernate_after = 5s, minor_gc_every = 4, max_connect_packet_size = 1MB, max_connect_user_properties = 100 }
node { trusted_certs = system_default, pinned_plugins = [], dirty_io_schedulers = auto }
dashboard.password_login = both
sysmon.session.total_payload_bytes_high_watermark = 0
connectors.http.c { enable = false, url = "https://127.0.0.1:1", ssl { enable = true, cacertfile = system_default } }
"""
LISTENER_DEFAULTS = {"tarpit": {"delay": "0s", "size": "auto"}, "allow_log_packet_data_from": "", "tcp_options": {"buffer_retention_strategy": "packet"}}


def check(folder, text):
    (folder / "main.conf").write_text(text)
    return run("check", "-c", folder / "main.conf", "--data", folder / "data")


def test_what_the_dashboard_saves_is_read():
    with Broker(SAVED_BY_THE_DASHBOARD + 'node.default_listener_address = loopback\nlisteners.tcp.port_only { enable = false, bind = 1884 }\n'
                'listeners.tcp.own { enable = false, bind = "127.0.0.2:1885" }', listeners=("tcp", "ssl")) as b:
        said = run("check", "-c", b.conf_file).stdout
        assert "0 errors" in said and "unknown key" not in said and "raises an alarm:" not in said, said
        api = Api(b).login()
        conf = api.request("GET", "/configs", headers={"Accept": "application/json"}).json
        assert [conf["flapping_detect"][k] for k in ("enable", "max_count")] == [True, 3]
        assert conf["zones"]["calm"]["flapping_detect"]["enable"] is False
        assert [conf["listeners"]["tcp"][name]["bind"] for name in ("port_only", "own")] == ["127.0.0.1:1884", "127.0.0.2:1885"]
        assert conf["authentication_settings"]["ignore_backend_failures"] is True    # the legacy profile
        for path, body in (("/authorization/settings", {"no_match": "allow", "ignore_backend_failures": "per_security_profile"}),
                           ("/listeners/ssl:default", {**LISTENER_DEFAULTS, "enable_authn": False})):
            answer = api.put(path, body)
            assert answer.status == 200, answer.text
        assert "missing_guard" not in ok(b, "alarms", "list")


@pytest.mark.parametrize("text, exit_code, line", [
    ("node.default_listener_address = broker.example", 1, "use 127.0.0.1"),
    ('node { name = "emqx@127.0.0.3", default_listener_address = nodename }', 0, "0 errors"),
    ("dashboard.password_login = scram_only", 1, "refuses every login with a password"),
    ('node.trusted_certs = "file:///ca.pem"', 1, "refuses to start any connector"),
    ('node.pinned_plugins = "my_auth-1.0.0"', 1, "refuses every MQTT client"),
    ("listeners.ssl.default.ssl_options.signature_algs = [eddsa_ed25519]", 1, "signature_algs: the node starts with an alarm"),
    ('authentication = [{ mechanism = password_based, backend = http, url = "https://127.0.0.1:1", ssl { enable = true, signature_algs = eddsa_ed25519 } }]',
     1, "signature_algs is not supported"),
    ("zones.z.flapping_detect.by_peerhost.max_count = 3", 0, "zones.z.flapping_detect.by_peerhost: raises an alarm"),
    ("mqtt.max_connect_user_properties = 5", 0, "max_connect_user_properties: raises an alarm"),
])
def test_a_restriction_that_is_missing_is_a_guard(tmp_path, text, exit_code, line):
    result = check(tmp_path, text)
    assert result.returncode == exit_code and line in result.stdout, result.stdout


def test_an_unknown_placeholder_of_an_http_login_is_sent_as_text():
    bodies = []

    def login(request):
        bodies.append(json.loads(request[3]))
        return 200, {"result": "allow"}

    with HttpAuth({"/login": login}) as server, Broker(f"""authentication = [{{ mechanism = password_based, backend = http, method = post
            url = "{server.url}/login", body {{ user = "${{username}}", protocol = "${{proto_name}}", cn = "${{cert_common_name}}" }} }}]""") as b:
        assert code(b, "u", "p") == 0
        assert bodies == [{"user": "u", "protocol": "${proto_name}", "cn": ""}]
        checked = run("check", "-c", b.conf_file)
        assert checked.returncode == 0 and "It is sent as text" in checked.stdout


def test_a_first_start_beside_mnesia_stops_and_names_both_ways():
    b = Broker("")
    try:
        (b.data_dir / "mnesia/emqx@127.0.0.1").mkdir(parents=True)
        for verb in ("check", "foreground"):
            done = run(verb, "-c", b.conf_file, "--data", b.data_dir)
            assert done.returncode == 1 and all(step in done.stdout + done.stderr for step in ("ctl data import", "IGNORE_MNESIA=true"))
        b.env["MAINSPRING_NODE__IGNORE_MNESIA"] = "true"
        with b:
            b.stop()
            del b.env["MAINSPRING_NODE__IGNORE_MNESIA"]
            b.start()
    finally:
        shutil.rmtree(b.folder, ignore_errors=True)


@pytest.mark.parametrize("name, key", [("users.csv", ', bootstrap_file = "${EMQX_ETC_DIR}/users.csv"'), ("auth-built-in-db-bootstrap.csv", "")])
def test_a_file_of_users_that_is_gone_fails_check_and_raises_an_alarm(name, key):
    with Broker(SECURE + f"authentication = [{{ mechanism = password_based, backend = built_in_database{key} }}]") as b:
        def is_reported():
            checked = run("check", "-c", b.conf_file, "--data", b.data_dir)
            return checked.returncode == 1 and "users_file_missing" in checked.stdout, "users_file_missing" in ok(b, "alarms", "list")

        users = b.conf_file.with_name(name)
        assert is_reported() == (False, False)    # it never existed
        users.write_text("user_id,password\na,pw\n")
        ok(b, "conf", "reload")
        b.stop()
        users.unlink()
        b.start()
        assert is_reported() == (True, True)
        users.write_text("user_id,password\na,pw\n")
        ok(b, "conf", "reload")
        assert is_reported() == (False, False) and code(b, "a", "pw") == 0
