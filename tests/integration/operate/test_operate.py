"""What an operator runs beside the broker: the doctor, graphs over restarts, Prometheus and its alerts, installation."""
import http.server
import json
import os
import re
import shutil
import subprocess
import threading
import urllib.request
from pathlib import Path

import pytest

from support.waiting import eventually
from support.nodes.api import Api
from support.nodes.broker import Broker, _die_with_parent, binary, certificates
from support.mqtt.mqtt_raw import Client
from support.servers.targets import HttpServer

ROOT = Path(__file__).resolve().parents[3]
DEPLOY = ROOT / "conf/deploy"


def run(*args, timeout=120, **more):
    return subprocess.run([str(a) for a in args], capture_output=True, text=True, timeout=timeout, stdin=subprocess.DEVNULL, **more)


# --- the doctor -----------------------------------------------------------------


def examine(b, *options):
    result = run(binary(), "ctl", *options, "doctor", "--json", cwd=b.folder)
    findings = json.loads(result.stdout)
    assert result.returncode == any(f["status"] == "error" for f in findings), result.stdout
    assert all(f["found"] and (f["status"] == "ok") == (f["advice"] == "") for f in findings)
    return findings


def complaints(findings, check):
    return [f["found"] for f in findings if f["check"] == check and f["status"] != "ok"]


def test_the_doctor_finds_what_is_wrong(tmp_path):
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "20",
        "-subj", "/CN=soon", "-keyout", tmp_path / "soon.key", "-out", tmp_path / "soon.pem")
    certs = certificates()
    with Broker(f"""
mqtt.max_infligth = 7
node.process_limit = 5000
mqtt.max_awaiting_rel = 50
listeners.tcp.default.max_connections = 4000000000
listeners.ssl.default {{ enable = true, bind = "127.0.0.1:0" }}
listeners.ssl.default.ssl_options {{ certfile = "{tmp_path}/soon.pem", keyfile = "{tmp_path}/soon.key" }}
listeners.wss.mixed {{ enable = true, bind = "127.0.0.1:0" }}
listeners.wss.mixed.ssl_options {{ certfile = "{certs.server_cert}", keyfile = "{tmp_path}/soon.key" }}
listeners.ssl.none {{ enable = true, bind = "127.0.0.1:0" }}
listeners.ssl.none.ssl_options {{ certfile = "{tmp_path}/nothing.pem" }}
durable.disk_reserve = "1000000GB"
""") as b:
        b.env = {"EMQX_MQTT__MAX_AWAITING_REL": "60"}
        b.restart()
        b.api_port()
        eventually(lambda: "critical" in run(binary(), "ctl", "--data", b.data_dir, "alarms", "list", "--json").stdout)
        findings = examine(b, "--data", b.data_dir)
    assert "4000000000" in complaints(findings, "descriptors")[0]
    assert any("durable.disk_reserve" in c for c in complaints(findings, "disk"))
    certificates_ = "\n".join(complaints(findings, "certificates"))
    assert re.search(r"ssl:default: expires in (19|20) days", certificates_)
    assert "wss:mixed: the private key is not the certificate's" in certificates_ and "nothing.pem" in certificates_
    settings = "\n".join(complaints(findings, "configuration"))
    assert "max_infligth" in settings and "node.process_limit" in settings
    assert re.search(r"mqtt.max_awaiting_rel: \S+ has 50, in force is 60", settings)
    assert any("ssl:none" in c for c in complaints(findings, "ports"))
    assert {f["check"] for f in findings} == {"descriptors", "kernel", "ports", "disk", "clock", "certificates", "configuration", "alarms"}
    assert not (b.data_dir / "doctor.tmp").exists()


def test_the_doctor_comes_to_a_node_that_does_not_run():
    b = Broker()
    with Broker() as other:
        port = other.port()
        b.conf_file.write_text(b.conf_file.read_text() + f'listeners.tcp.default.bind = "127.0.0.1:{port}"\n')
        findings = examine(b, "-c", b.conf_file, "--data", b.data_dir)
    assert any(f"port {port}" in c for c in complaints(findings, "ports"))
    text = run(binary(), "ctl", "-c", b.conf_file, "--data", b.data_dir, "doctor", cwd=b.folder).stdout
    assert re.search(r"^ok +ports +tcp:default can have port", text, re.M) and " synced in " in text
    b._discard()


# --- graphs ----------------------------------------------------------------------


@pytest.mark.slow
def test_figures_of_before_a_restart_are_still_there():
    with Broker("dashboard.sample_interval = 1s") as b:
        api = Api(b).login()
        with Client(b.port()) as c:
            assert c.connect("c").code == 0
            for _ in range(20):
                c.publish("nobody/listens", b"x", qos=1)
            assert eventually(lambda: sum(s["received"] for s in api.get("/monitor").json) == 20)
            sample = eventually(lambda: next((s for s in api.get("/monitor", latest=60).json if s["live_connections"] == 1), None))
            assert sample["memory_bytes"] > 1000000
            assert eventually(lambda: api.get("/monitor_current").json["received_msg_rate"] == 0)
        before = api.get("/monitor").json
        node = api.get("/nodes").json[0]["node"]
        assert api.get(f"/monitor/nodes/{node}").json[:len(before)] == before
        assert api.get("/monitor/nodes/other@host").status == 404
        b.kill9()
        with open(b.data_dir / "monitor", "r+b") as file:    # a sample that was cut off by the power
            file.seek(16 + 8)
            file.write(b"\xff" * 8)
        b.start()
        api = Api(b).login()
        after = api.get("/monitor").json
        assert after[:len(before) - 1] == before[1:]
        times = [s["time_stamp"] for s in after]
        assert times == sorted(times)
        assert api.delete("/monitor").status == 204 and not any(sample in after for sample in api.get("/monitor").json)
        assert os.path.getsize(b.data_dir / "monitor") < 700_000


# --- Prometheus --------------------------------------------------------------------

# Panels of the dashboard that EMQX ships (apps/emqx_prometheus/grafana_template/EMQ.json), and what they read.
EMQX_PANELS = {
    "Clients": ["connections_count"],
    "Subscriptions": ["subscriptions_count"],
    "Topics": ["routes_count"],
    "Messages": ["messages_received", "messages_sent", "messages_retained", "messages_dropped"],
    "Throughput": ["bytes_received", "bytes_sent"],
    "Packets connect": ["packets_connect", "packets_connack_sent", "packets_disconnect_sent"],
    "Packets subscribe/unsubscribe": ["packets_subscribe_received", "packets_suback_sent", "packets_unsubscribe_received",
                                      "packets_unsuback_sent"],
    "Packets ping": ["packets_pingreq_received", "packets_pingresp_sent"],
    "Packets publish": ["packets_publish_received", "packets_publish_sent", "packets_puback_received", "packets_puback_sent",
                        "packets_pubrel_received", "packets_pubrel_sent", "packets_pubcomp_received", "packets_pubcomp_sent"],
}


def test_dashboards_and_alerts_ask_for_figures_there_are():
    hook = 'connectors.http.a { url = "%s" }, actions.http.a.connector = a\n'
    with HttpServer() as server, Broker(hook % server.url + 'rule_engine.rules.r.sql = "SELECT * FROM t"', listeners=("tcp", "ssl")) as b:
        with Client(b.port()) as c:
            assert c.connect("c", properties=[("session_expiry_interval", 60)]).code == 0
            c.subscribe("t", qos=1)    # acknowledged when it is on disk
            text = "".join(Api(b).get(f"/prometheus/{part}").text for part in ("stats", "auth", "data_integration"))
            labelled = Api(b).get("/prometheus/stats", mode="all_nodes_unaggregated").text
    names = set(re.findall(r"^(emqx_\w+)[ {]", text, re.M))
    names |= set(re.findall(r"^# TYPE (emqx_alarms_of_dead_targets|emqx_messages_lost_receiver) ", text, re.M))    # samples need an alarm
    for panel, wanted in EMQX_PANELS.items():
        assert {"emqx_" + w for w in wanted} <= names, panel
    for file in (DEPLOY / "grafana/mainspring.json", DEPLOY / "prometheus/mainspring.rules.yml"):
        asked = set(re.findall(r"emqx_\w+\b(?!\*)", re.sub(r"emqx_\w+_\*", "", file.read_text())))
        asked = {name for name in asked if not name.startswith("emqx_federation_")}    # test_federation_view.py has a site
        assert asked and asked <= names, (file.name, asked - names)
    assert json.loads((DEPLOY / "grafana/mainspring.json").read_text())["panels"]
    assert re.search(r'^emqx_listener_connections{listener="tcp:default"} 1$', text, re.M)
    assert re.search(r'^emqx_cert_expiry_at{listener_type="ssl",listener_name="default"} 1\d{9}$', text, re.M)
    assert re.search(r'^emqx_worker_connections{node="emqx@127.0.0.1",worker="0"} \d$', labelled, re.M)
    assert re.search(r'^emqx_durable_sync_seconds_bucket{le="\+Inf"} [1-9]', text, re.M)
    owners = dict(re.findall(r'^emqx_memory_bytes{owner="(\w+)"} (\d+)$', text, re.M))
    assert {"connections", "sessions", "retained", "store", "other"} <= set(owners)


def test_alert_rules_are_right():
    assert run("promtool", "check", "rules", DEPLOY / "prometheus/mainspring.rules.yml").returncode == 0
    done = run("promtool", "test", "rules", DEPLOY / "prometheus/mainspring.test.yml", timeout=400)    # 20 s of CPU, on busy cores
    assert done.returncode == 0, done.stdout + done.stderr


class Server:
    """A server that says in its log where it listens."""

    def __init__(self, folder, *command):
        self.log = folder / (Path(command[0]).name + ".log")
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen([str(c) for c in command], cwd=folder, stdout=log, stderr=log,
                                            stdin=subprocess.DEVNULL, preexec_fn=_die_with_parent)

    def port(self):
        found = eventually(lambda: re.search(r"Listening on.*address=127\.0\.0\.1:(\d+)", self.log.read_text()))
        assert found, self.log.read_text()
        return int(found.group(1))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("prometheus-alertmanager"), reason="no Alertmanager")
def test_an_alert_reaches_alertmanager(tmp_path):
    (tmp_path / "alertmanager.yml").write_text("route: { receiver: nobody }\nreceivers: [{ name: nobody }]\n")
    with Broker('durable.disk_reserve = "1000000GB"') as b, \
            Server(tmp_path, "prometheus-alertmanager", "--config.file=alertmanager.yml", "--storage.path=am",
                   "--web.listen-address=127.0.0.1:0", "--cluster.listen-address=") as manager:
        (tmp_path / "prometheus.yml").write_text(f"""
global: {{ scrape_interval: 1s, evaluation_interval: 1s }}
rule_files: ["{DEPLOY}/prometheus/mainspring.rules.yml"]
alerting: {{ alertmanagers: [{{ static_configs: [{{ targets: ["127.0.0.1:{manager.port()}"] }}] }}] }}
scrape_configs:
  - job_name: mainspring
    metrics_path: /api/v5/prometheus/stats
    static_configs: [{{ targets: ["127.0.0.1:{b.api_port()}"] }}]
""")
        with Server(tmp_path, "prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=tsdb",
                    "--web.listen-address=127.0.0.1:0"):
            def alerts():
                with urllib.request.urlopen(f"http://127.0.0.1:{manager.port()}/api/v2/alerts", timeout=60) as answer:
                    return {a["labels"]["alertname"] for a in json.load(answer)}
            assert eventually(lambda: "MainspringDiskFull" in alerts(), 180)


@pytest.mark.slow
def test_figures_are_pushed_as_soon_as_they_are_wanted():
    with HttpServer() as gateway, Broker() as b:
        api = Api(b).login()
        push = {"enable": True, "url": gateway.url + "/", "interval": "1s", "headers": {"x-token": "secret"}}
        assert api.put("/prometheus", {"push_gateway": push}).status == 200
        assert b.hurry_until(lambda: len(gateway.requests) >= 2)
        method, path, headers, text, _ = gateway.requests[0]
        assert (method, path, headers["x-token"]) == ("PUT", "/metrics/job/emqx/instance/emqx~127.0.0.1", "secret")
        assert b"emqx_live_connections_count 0" in text.splitlines()
        assert api.put("/prometheus", {"push_gateway": {**push, "method": "post", "job_name": "x"}}).status == 200
        assert b.hurry_until(lambda: gateway.requests[-1][:2] == ("POST", "/metrics/job/x"))
        gateway.answer = lambda request: 503
        assert eventually(lambda: api.get("/metrics").json[0]["prometheus.pushes.failed"] > 0)


# --- OpenTelemetry -------------------------------------------------------------------


class Collector:
    """Takes OTLP over HTTP as JSON, and refuses what is none. OpenTelemetry's own exporters for JavaScript
    (exporter-trace-otlp-http, exporter-metrics-otlp-http) were content with it."""

    def __init__(self):
        self.reports = []
        collector = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def body(self):
                if "Content-Length" in self.headers:
                    return self.rfile.read(int(self.headers["Content-Length"]))
                whole = b""
                while size := int(self.rfile.readline(), 16):
                    whole += self.rfile.read(size + 2)[:-2]
                return whole

            def do_POST(self):
                body = json.loads(self.body())
                ok = self.headers["Content-Type"] == "application/json" and self.path in ("/v1/traces", "/v1/metrics", "/v1/logs")
                collector.reports.append((self.path, self.headers.get("x-token"), body))
                self.send_response(200 if ok else 400)
                self.send_header("Content-Length", "2")
                self.end_headers()
                self.wfile.write(b"{}")

            def log_message(self, *_):
                pass

        class Server(http.server.ThreadingHTTPServer):
            request_queue_size = 64

        self.server = Server(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def spans(self):
        return [s for path, _, body in self.reports if path == "/v1/traces"
                for r in body["resourceSpans"] for scope in r["scopeSpans"] for s in scope["spans"]]

    def lines(self):
        return [line for path, _, body in self.reports if path == "/v1/logs"
                for r in body["resourceLogs"] for scope in r["scopeLogs"] for line in scope["logRecords"]]

    def metrics(self):
        return {m["name"]: m for path, _, body in self.reports if path == "/v1/metrics"
                for r in body["resourceMetrics"] for scope in r["scopeMetrics"] for m in scope["metrics"]}


def test_traces_lines_and_figures_reach_a_collector():
    collector = Collector()
    with Broker(f"""
opentelemetry.exporter {{ endpoint = "http://127.0.0.1:{collector.server.server_port}/", headers {{ x-token = secret }} }}
opentelemetry.metrics {{ enable = true, interval = 1s }}
opentelemetry.traces {{ enable = true, scheduled_delay = 200ms }}
opentelemetry.logs {{ enable = true, scheduled_delay = 200ms }}
""") as b, Client(b.port()) as reader, Client(b.port()) as writer:
        assert reader.connect("reader").code == 0 and writer.connect("writer").code == 0
        reader.subscribe("plant/#", qos=1)
        trace, parent = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"
        writer.publish("plant/a", b"1", qos=1, properties=[("user_property", ("before", "1")), ("user_property", (
            "traceparent", f"00-{trace}-{parent}-01"))])
        got = dict(reader.message().all("user_property"))
        version, same, ours, flags = got["traceparent"].split("-")
        assert (version, same, flags, got["before"]) == ("00", trace, "01", "1") and ours != parent
        for left_alone in (f"00-{trace}-{parent}-00", "00-none-of-it-01", f"00-{'0' * 32}-{parent}-01"):
            writer.publish("plant/b", b"2", properties=[("user_property", ("traceparent", left_alone))])
            assert dict(reader.message().all("user_property"))["traceparent"] == left_alone
        span, = eventually(collector.spans)
        assert (span["traceId"], span["spanId"], span["parentSpanId"]) == (trace, ours, parent)
        assert int(span["startTimeUnixNano"]) <= int(span["endTimeUnixNano"])
        told = {a["key"]: list(a["value"].values())[0] for a in span["attributes"]}
        assert told["messaging.client_id"] == "writer" and told["messaging.destination.name"] == "plant/a"
        received = lambda: collector.metrics().get("messages.received", {}).get("sum", {}).get("dataPoints", [{}])[0].get("asInt")
        assert eventually(lambda: received() == "4")
        sync = collector.metrics()["durable.sync"]["histogram"]["dataPoints"][0]
        assert len(sync["bucketCounts"]) == len(sync["explicitBounds"]) + 1
        assert sum(map(int, sync["bucketCounts"])) == int(sync["count"])
        with Client(b.port()) as bad:
            assert bad.connect("loud").code == 0
            bad.send_bytes(b"\xf0\x7f")    # AUTH of a client that has no such exchange, and longer than it is
            bad.send_bytes(b"x" * 127)
            line = eventually(lambda: next((n for n in collector.lines() if "packet_refused" in n["body"]["stringValue"]), None))
        assert line["severityText"] == "warning" and line["severityNumber"] == 13
        assert {"key": "messaging.client_id", "value": {"stringValue": "loud"}} in line["attributes"]
    assert collector.reports[0][1] == "secret"
    collector.server.shutdown()


# --- installation --------------------------------------------------------------------


def test_an_installation_has_everything_in_its_place(tmp_path):
    build = os.environ.get("MAINSPRING_BUILD") or binary().parent
    if not os.access(build, os.W_OK):
        pytest.skip("CMake writes to the build folder, which needs root")
    done = run("cmake", "--install", build, "--prefix", "/usr", env={**os.environ, "DESTDIR": str(tmp_path)})
    assert done.returncode == 0, done.stderr
    for file in ("usr/bin/mainspring", "usr/lib/systemd/system/mainspring.service", "etc/mainspring/mainspring.conf",
                 "etc/mainspring/acl.conf", "usr/share/man/man1/mainspring.1", "usr/share/mainspring/grafana/mainspring.json",
                 "usr/share/bash-completion/completions/emqx_ctl", "usr/share/doc/mainspring/docs/start/install.md",
                 "usr/bin/mainspring-bench"):
        assert (tmp_path / file).is_file(), file
    assert "ExecStart=/usr/bin/mainspring" in (tmp_path / "usr/lib/systemd/system/mainspring.service").read_text()
    for name, first in (("emqx", "Usage: mainspring foreground"), ("emqx_ctl", "Usage: mainspring ctl")):
        answer = run(tmp_path / "usr/bin" / name, "help")
        assert answer.returncode == 0 and answer.stdout.startswith(first)
    (tmp_path / "etc/mainspring/mainspring.conf").write_text("mine")
    assert run("cmake", "--install", build, "--prefix", "/usr", env={**os.environ, "DESTDIR": str(tmp_path)}).returncode == 0
    assert (tmp_path / "etc/mainspring/mainspring.conf").read_text() == "mine"


@pytest.mark.parametrize("typed, offered", [
    ("mainspring ", {"ctl", "check", "stop"}), ("mainspring ctl ", {"clients", "doctor", "--data"}),
    ("mainspring ctl --data /tmp clients ", {"list", "show", "kick", "--json"}), ("emqx_ctl banned a", {"add"}),
    ("emqx ctl listeners ", {"start", "stop", "restart"})])
def test_bash_completes_commands(typed, offered):
    words = typed.split(" ")
    done = run("bash", "-c", f"""source <({binary()} completion)
        COMP_WORDS=({' '.join(w or "''" for w in words)}); COMP_CWORD={len(words) - 1}; _mainspring; echo "${{COMPREPLY[@]}}" """)
    assert done.returncode == 0 and offered <= set(done.stdout.split()), done
    assert typed.endswith(" ") or set(done.stdout.split()) == offered


def test_the_man_page_has_every_command():
    page = run(binary(), "man").stdout
    usage = run(binary(), "ctl", "help").stdout
    assert page.startswith(".TH MAINSPRING 1")
    for line in usage.splitlines()[1:]:
        if not line.startswith(("-", " ")):
            words = re.match(r"(\w+(?: \w+)?)", line).group(1)
            assert f".B {words.split()[0]}" in page
    assert not re.search(r"^\.(?!TH|SH|TP|B|BR|br)", page, re.M)
