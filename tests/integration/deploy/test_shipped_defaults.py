"""What a stranger gets from each shipped form with its defaults: from another network namespace, and through a proxy on loopback.

Each form runs the program under test with the files and variables that it ships, and on its real ports.
tests/packages/test_installed_defaults.py and tests/kube/test_install.py ask the same of the installed package, image and chart.
"""
import re
import shutil
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml

from support.faults import network
from support.nodes.broker import Broker, binary, certificates
from support.nodes.ctl import ok
from support.nodes.edge import Edge, edge_command
from support.nodes.fleet import Fleet
from support.nodes.stranger import API, MQTT, NOTHING, rights_of

ROOT = Path(__file__).parents[3]
DEPLOY = ROOT / "conf/deploy"
ANONYMOUS, PASSWORD = "auth.allow_anonymous = true", "http_server.password = public"
# The keys of NanoMQ's example file that concern access.
NANOMQ_EXAMPLE = f"""listeners.tcp.bind = "0.0.0.0:1883"
listeners.ws.bind = "0.0.0.0:8083/mqtt"
http_server {{ port = 8081, username = admin, auth_type = basic }}
{PASSWORD}
auth {{ no_match = allow, deny_action = ignore }}
{ANONYMOUS}
"""


def dev_run(_):
    b = Broker()
    b.conf_file.unlink()
    subprocess.run(["bash", "-ec", 'source conf/deploy/dev/run.sh; make_certificates "$1/certs"; make_config "$1/mainspring.conf" "$1/certs"',
                    "bash", b.folder], cwd=ROOT, check=True, timeout=120)
    return b


def package(_):
    b = Broker()
    shutil.copy(DEPLOY / "mainspring.conf", b.conf_file)
    shutil.copy(ROOT / "conf/acl.conf", b.folder)
    return b


def image(_, settings="", variables=None):
    """/opt/emqx is the broker's folder."""
    b = Broker()
    (b.folder / "etc").mkdir()
    shutil.copy(ROOT / "conf/acl.conf", b.folder / "etc")
    for file, text in ((b.conf_file, (DEPLOY / "container/mainspring.conf").read_text()), (b.folder / "etc/emqx.conf", settings)):
        file.write_text(text.replace("/opt/emqx", str(b.folder)))
    for line in re.findall(r"^ENV (.*)", (DEPLOY / "container/Dockerfile").read_text(), re.M):
        b.env.update(word.replace("/opt/emqx", str(b.folder)).split("=") for word in line.split())
    b.env.update(variables or {})
    return b


def compose(stack):
    file = re.search(r"^```yaml\n(.*?)^```", (ROOT / "docs/start/docker.md").read_text(), re.M | re.S)[1]
    return image(stack, variables=yaml.safe_load(file)["services"]["broker"]["environment"])


def chart_settings():
    """_config.tpl with the default values, under which only the profile's condition holds. Helm is not installed at this stage."""
    chart = DEPLOY / "helm/mainspring"
    profile = yaml.safe_load((chart / "values.yaml").read_text())["profile"]
    text = re.search(r'define "mainspring.config" -}}\n(.*?){{ if kindIs', (chart / "templates/_config.tpl").read_text(), re.S)[1]
    text = re.sub(r'{{- if eq .Values.profile "%s" }}(.*?){{- end }}' % profile, r"\1", text, flags=re.S)
    text = re.sub(r"{{- if .*?{{- end }}|{{- \$export.*?}}", "", text, flags=re.S)
    text = re.sub(r'{{ range list "ssl" "wss" }}(.*?){{- end }}', lambda m: "".join(m[1].replace("{{ . }}", kind) for kind in ("ssl", "wss")), text, flags=re.S)
    text = text.replace("{{ .Values.profile }}", profile).replace('{{ include "mainspring.headless" . | quote }}', "headless")
    assert "{{" not in text
    return text


def chart(stack):
    b = image(stack, chart_settings(), {"EMQX_CLUSTER__DISCOVERY_STRATEGY": "manual"})
    certs = certificates()
    mounted = {"secrets/admin/admin-password": "made-by-the-chart-1", "secrets/server/tls.crt": certs.server_cert.read_text(),
               "secrets/server/tls.key": certs.server_key.read_text(), "chart/bootstrap.conf": "", "run/zone.conf": ""}
    for name, text in mounted.items():
        (b.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (b.folder / name).write_text(text)
    return b


class Gateway(Edge):
    """`text` None: it has no file."""

    def __init__(self, text):
        super().__init__(text or "")
        self.where = ["--data", self.data_dir, *(("--conf", self.conf_file) if text else ())]

    def command(self):
        return [binary(), "edge", "start", *self.where]


def gateway(text, joins=False):
    def make(stack):
        edge = Gateway(text)
        if joins:
            edge_command("join", stack.enter_context(Fleet()).invite("basel"), *edge.where).check_returncode()
        return edge

    return make


UNWRITTEN = NANOMQ_EXAMPLE.replace(ANONYMOUS, "").replace(PASSWORD, "")
BRIDGE = 'bridges.mqtt.cloud { server = "mqtt-tcp://127.0.0.1:1", username = basel, password = pw, forwards = [{ local_topic = "p/#", remote_topic = "" }] }'
# Loopback replaces a login while no authenticator exists, and a TCP proxy's clients look like those of this machine.
PROXY = "the proxy's own line that forwards to 127.0.0.1"
TABLE = {
    # form: (how it is made, what another host gets, what the proxy's client gets, what the operator wrote for that)
    "dev run": (dev_run, NOTHING, MQTT, [PROXY]),
    "package": (package, NOTHING, NOTHING, []),
    "image": (image, NOTHING, NOTHING, []),
    "compose": (compose, NOTHING, NOTHING, []),
    "chart": (chart, NOTHING, NOTHING, []),
    "gateway without a file": (gateway(None), NOTHING, MQTT, [PROXY]),
    "gateway without a file, joined": (gateway(None, joins=True), NOTHING, MQTT, [PROXY]),
    "NanoMQ's example": (gateway(NANOMQ_EXAMPLE), MQTT | API, MQTT | API, [ANONYMOUS, PASSWORD]),
    "NanoMQ's example, joined": (gateway(NANOMQ_EXAMPLE, joins=True), MQTT | API, MQTT | API, [ANONYMOUS, PASSWORD]),
    "the example without these lines, no link": (gateway(UNWRITTEN), MQTT, MQTT, ['listeners.tcp.bind = "0.0.0.0:1883"']),
    "the example without these lines, with a bridge's password": (gateway(UNWRITTEN + BRIDGE), NOTHING, MQTT, [PROXY]),
    "the example without these lines, joined": (gateway(UNWRITTEN, joins=True), NOTHING, MQTT, [PROXY]),
    "the same with passwords": (gateway(UNWRITTEN + "auth.password.plc7 = s3cret", joins=True), NOTHING, NOTHING, []),
    "the same, where any password would do": (gateway(UNWRITTEN + "auth.allow_anonymous = false", joins=True), NOTHING, NOTHING, []),
}


@pytest.mark.parametrize("form", TABLE)
def test_a_stranger_gets_only_what_the_operator_wrote(form):
    make, direct, proxied, written = TABLE[form]
    if not network.possible(2):
        pytest.skip("no TUN devices in network namespaces here")
    assert bool(direct | proxied) == bool(written)
    with network.Network(2) as net, ExitStack() as stack:
        host, stranger = net.hosts
        with host:
            b = stack.enter_context(make(stack))
        assert (rights_of(stranger, b, host, False), rights_of(stranger, b, host, True)) == (direct, proxied)
        assert ("Only this machine can connect" in b.log_text()) == form.startswith("gateway without a file")
        if form == "dev run":
            ok(b, "admit", "plc7")
            assert rights_of(stranger, b, host, True) == NOTHING
