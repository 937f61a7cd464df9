"""A start says what keeps the clients of an EMQX or NanoMQ installation from working, and the command that it names removes that."""
import os
import re
import shlex
import shutil
import subprocess
from base64 import b64encode
from contextlib import contextmanager
from http.client import HTTPConnection
from pathlib import Path

import pytest

from support.faults import network
from support.mqtt.mqtt_raw import Client
from support.nodes.broker import Broker, binary, certificates
from support.nodes.ctl import ok
from support.nodes.edge import Edge
from support.nodes.stranger import unverified_tls
from support.waiting import eventually

ROOT = Path(__file__).parents[3]
IMAGE = {"MAINSPRING_IMAGE": "1"}
USERS = 'authentication = [{ mechanism = password_based, backend = static, users = [{ username = plc, password = pw }] }]\n'
LOGIN = {"username": "plc", "password": "pw"}
BRIDGE = 'bridges.mqtt.up { server = "mqtt-tcp://127.0.0.1:1", username = site, password = pw, forwards = [{ local_topic = "p/#", remote_topic = "" }] }\n'


def emqx(text="", stored=None, acl=None, env=None):
    b = Broker()
    b.conf_file.write_text(text)
    b.env.update(env or {})
    shutil.copy(ROOT / "conf/acl.conf", b.folder)
    if acl:
        (b.folder / "acl.conf").write_text(acl)
    if stored:
        (b.data_dir / "configs").mkdir()
        (b.data_dir / "configs/cluster.hocon").write_text(stored)
    return b


class Gateway(Edge):
    """`text` None: it has no file."""

    def __init__(self, text, env=None):
        super().__init__(text or "")
        self.env.update(env or {})
        self.where = ["--data", self.data_dir, *(("--conf", self.conf_file) if text else ())]

    def command(self):
        return [binary(), "edge", "start", *self.where]


def program(b, *words):
    return subprocess.run([binary(), *words], env={**os.environ, **b.env}, cwd=b.folder, capture_output=True, text=True, timeout=120)


def migrate(b, *words):
    return program(b, "migrate", "--from", "emqx", "-c", b.conf_file, "--data", b.data_dir, *words)


def check(b):
    return program(b, *(["edge", "check", *b.where] if isinstance(b, Gateway) else ["check", *b.command()[1:]])).stdout


def named_command(text):
    found = re.search(r"leaves open with these settings, run:\s+\S+ (migrate .*)", text)
    return found and shlex.split(found[1])


def variables_in(text):
    return dict(re.findall(r"^  ((?:MAINSPRING|NANOMQ)_\w+)=(.*)$", text, re.M))


class Site:
    """A broker on one host, and clients on another."""

    def __init__(self, b, net):
        self.b, (self.host, self.other) = b, net.hosts

    def summary(self):
        return eventually(lambda: re.search(r"^Listener .*", self.b.log_text(), re.M | re.S))[0]

    def follow_advice(self, names):
        """Returns what the command has printed."""
        command = named_command(self.summary())
        assert command[-2:] == ["--open", names] and command == named_command(check(self.b))
        done = program(self.b, *command)
        assert done.returncode == 0 and "legacy" not in done.stdout + self.b.conf_file.read_text(), done.stdout
        self.b.env.update(variables_in(done.stdout))
        self.b.stop()
        self.b.log_file.write_text("")
        with self.host:
            self.b.start()
        assert not re.search("migrate|No client|No rule|refuse|cannot be reached|is off|Only this", self.summary())
        return done.stdout

    def result(self, port=1883, tls=None, topic="plant/a", **login):
        with self.other:
            try:
                c = Client(port, host=self.host.address, tls=tls)
            except ConnectionRefusedError:
                return "closed"
        with c:
            if c.connect("device", **login).code != 0:
                return "refused"
            return "works" if c.subscribe(topic).codes == [0] else "denied"

    def api_status(self, path, key, port=18083):
        with self.other:
            connection = HTTPConnection(self.host.address, port, timeout=60)
            try:
                connection.request("GET", path, headers={"authorization": "Basic " + b64encode(key).decode()})
                return connection.getresponse().status
            except ConnectionRefusedError:
                return "closed"
            finally:
                connection.close()


@contextmanager
def started(b):
    if not network.possible(2):
        pytest.skip("no TUN devices in network namespaces here")
    with network.Network(2) as net:
        with net.hosts[0]:
            b.__enter__()
        try:
            yield Site(b, net)
        finally:
            b.__exit__(None)


@pytest.mark.parametrize("file", ["container/Dockerfile", "edge/Containerfile"])
def test_the_images_say_that_they_are_images(file):
    assert re.search(r"^ENV .*MAINSPRING_IMAGE=1", (ROOT / "conf/deploy" / file).read_text(), re.M)


def test_an_image_with_only_variables_gets_variables(tmp_path):
    (tmp_path / "keys").write_text("exporter:s3cret\n")
    b = emqx(env={**IMAGE, "EMQX_DASHBOARD__BOOTSTRAP_USERS_FILE": f'"{tmp_path}/keys"'})
    with started(b) as site:
        assert "No client can log in" in site.summary() and "cannot be reached from outside" in site.summary()
        assert (site.result(), site.api_status("/api/v5/nodes", b"exporter:s3cret")) == ("refused", "closed")
        said = site.follow_advice("anonymous,api")
        assert len(variables_in(said)) == said.count("# Opens ") == 3 and b.conf_file.read_text() == ""
        assert (site.result(), site.api_status("/api/v5/nodes", b"exporter:s3cret")) == ("works", 200)
        assert site.result(topic="$SYS/#") == "denied"
        ok(b, "admit", "plc7")
        assert site.result() == "refused"


def test_logins_without_rules_and_a_plain_api_get_lines_in_the_file():
    b = emqx("dashboard.listeners.http.bind = 18083", stored=USERS)
    with started(b) as site:
        assert "No rule allows anything" in site.summary() and "no rule allows anything" in check(b)
        assert (site.result(**LOGIN), site.api_status("/api/v5/nodes", b"a:b")) == ("denied", 404)
        assert not variables_in(site.follow_advice("topics,api"))
        assert (site.result(**LOGIN), site.result(), site.api_status("/api/v5/nodes", b"a:b")) == ("works", "refused", 401)
        written = b.conf_file.read_text()
        assert written.count("# Opens ") == 2
        assert migrate(b, "--open", "topics,api,anonymous").returncode == 0 and b.conf_file.read_text() == written


def test_certificates_open_only_the_listener_that_requires_them():
    c = certificates()
    tls = unverified_tls()
    tls.load_cert_chain(c.client_cert, c.client_key)
    with started(emqx(f'''listeners.ssl.plant {{ bind = 8885, ssl_options {{ certfile = "{c.server_cert}", keyfile = "{c.server_key}"
                          cacertfile = "{c.ca}", verify = verify_peer, fail_if_no_peer_cert = true }} }}
                          dashboard.listeners.http.bind = 0''', env=IMAGE)) as site:
        assert site.result(8885, tls) == "refused"
        site.follow_advice("certificates,topics")
        assert (site.result(8885, tls), site.result()) == ("works", "refused")


def test_a_named_listener_without_a_login_is_opened_beside_one_with_logins():
    with started(emqx(f"listeners.tcp.inner.bind = 1884\nlisteners.tcp.default {{ {USERS} }}", acl="{allow, all}.")) as site:
        assert "Listener tcp:inner refuses every client" in site.summary()
        assert "listeners.ws" not in site.follow_advice("anonymous").partition("Added to the file")[2]
        assert (site.result(1884), site.result()) == ("works", "refused")


@pytest.fixture
def folder_of():
    made = []
    yield lambda *arguments, **how: made.append(emqx(*arguments, **how)) or made[-1]
    for b in made:
        shutil.rmtree(b.folder)


def test_nothing_is_opened_without_being_named(folder_of):
    text = "dashboard.listeners.http.bind = 18083\n"
    b = folder_of(text)
    said = migrate(b).stdout
    assert all(f"`--open {name}`" in said for name in ("anonymous", "topics", "api")) and b.conf_file.read_text() == text
    wrong = migrate(b, "--open", "api,all")
    assert wrong.returncode == 2 and "unknown name" in wrong.stderr and b.conf_file.read_text() == text
    migrate(b, "--open", "api")
    assert re.findall(r"^  (\S+) = ", b.conf_file.read_text(), re.M) == ["dashboard.listeners.http.behind_tls"]


def test_the_report_says_what_each_name_has_opened(folder_of):
    b = folder_of()
    said = migrate(b, "--open", "anonymous,api,certificates").stdout
    assert "`--open topics`" not in said and "`--open certificates` changes nothing" in said
    assert re.findall(r"^  (\S+) = ", b.conf_file.read_text(), re.M) == [
        "edge.allow_anonymous", "dashboard.listeners.http.bind", "dashboard.listeners.http.behind_tls"]
    assert "`--open topics`" not in migrate(b).stdout


def test_no_command_opens_what_a_misspelt_key_in_auth_has_closed():
    b = Gateway('listeners.tcp.bind = "0.0.0.0:1883"\nauth { alow_anonymous = false, password { plc = pw } }\n')
    try:
        text = b.conf_file.read_text()
        assert "auth.alow_anonymous" in check(b) and not named_command(check(b))
        program(b, "migrate", "--from", "nanomq", *b.where, "--open", "anonymous,unknown-keys")
        assert b.conf_file.read_text() == text
    finally:
        shutil.rmtree(b.folder)


def test_a_file_in_which_the_lines_have_no_effect_stays_as_it_was(folder_of):
    text = "dashboard.listeners.http.bind = 18083"
    b = folder_of(text, env={"EMQX_DASHBOARD__LISTENERS__HTTP__BEHIND_TLS": "false"})
    assert variables_in(migrate(b, "--open", "api").stdout) == {"MAINSPRING_DASHBOARD__LISTENERS__HTTP__BEHIND_TLS": "true"}
    assert b.conf_file.read_text() == text


def test_a_listener_that_no_variable_can_name_gets_a_line(folder_of):
    said = migrate(folder_of(f"listeners.tcp.Inner.bind = 1884\nlisteners.tcp.default {{ {USERS} }}", env=IMAGE), "--open", "anonymous").stdout
    assert "listeners.tcp.Inner.enable_authn = false    # no variable" in said and not variables_in(said)


LOCAL_RULES = '{allow, {username, "dashboard"}, subscribe, ["$SYS/#"]}. {allow, {ipaddr, "127.0.0.1"}, all, ["#"]}. '


@pytest.mark.parametrize("text, acl, is_warned, is_offered", [
    ("", LOCAL_RULES + "{allow, {security_profile, legacy}}.", True, True),
    ("", '{allow, all, all, ["${username}/#"]}.', False, False),
    ("authorization.sources = [{ type = built_in_database }]", None, False, False),
    ("authorization.no_match = deny", None, True, False),
    ("profile = secure", None, True, False),
])
def test_topics_are_offered_only_if_no_rule_and_no_setting_decides(folder_of, text, acl, is_warned, is_offered):
    said = check(folder_of(USERS + text, acl=acl))
    assert ("no rule allows anything" in said, bool(named_command(said))) == (is_warned, is_offered), said


def test_a_folder_with_only_cluster_hocon_gets_a_report(folder_of):
    b = folder_of(stored="mqtt.max_inflight = 5")
    done = program(b, "migrate", "--from", "emqx", b.folder)
    assert done.returncode == 0 and "Works as it is:\n  mqtt" in done.stdout, done.stdout


@pytest.mark.parametrize("env", [{}, IMAGE], ids=["file", "image"])
def test_a_nanomq_conf_with_a_bridge_and_unknown_keys(env):
    text = 'listeners.tcp { bind = "0.0.0.0:1883", backlog = 9 }\nauth { no_match = allow }\n' + BRIDGE
    b = Gateway(text, env)
    with started(b) as site:
        assert "listeners.tcp.backlog" in site.summary() and site.result() == "refused"
        said = site.follow_advice("anonymous,unknown-keys")
        assert site.result() == "works"
        assert (len(variables_in(said)), b.conf_file.read_text() == text) == ((2, True) if env else (0, False))
        b.conf_file.write_text(b.conf_file.read_text() + "\nlisteners.only_from = plant\n")
        assert "every MQTT client is refused" in check(b)
        b.env.update(variables_in(program(b, *named_command(check(b))).stdout))
        assert check(b).splitlines()[-1].startswith("0 errors")


def test_a_nanomq_image_without_a_file():
    with started(Gateway(None, {**IMAGE, "NANOMQ_HTTP_SERVER_ENABLE": "true", "NANOMQ_HTTP_SERVER_PASSWORD": "pw"})) as site:
        assert site.result() == "closed"
        site.follow_advice("anonymous,api")
        eventually((site.b.data_dir / "rest_v4").exists)
        assert (site.result(), site.api_status("/api/v4/clients", b"admin:pw", 8081)) == ("works", 200)
