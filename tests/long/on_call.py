"""The shipped alert path for brokers whose clocks move in steps.

Prometheus cannot follow such steps. So promtool evaluates the shipped rules over recorded scrapes, and a real Alertmanager with
the shipped configuration groups the alerts that have fired.
"""
import json
import re
import subprocess
import time
import urllib.request
from contextlib import contextmanager

from support.nodes.broker import ROOT, _die_with_parent
from support.nodes.ports import free_port
from support.waiting import eventually

PROMETHEUS = ROOT / "conf/deploy/prometheus"
SCRAPE_S = 15    # as in docs/operate/monitoring.md
GROUP_WAIT_S = 15    # of alertmanager.yml
RULES = (PROMETHEUS / "mainspring.rules.yml").read_text()
USED_METRICS = set(re.findall(r"emqx_\w+", RULES))


def fetch(port, path, body=None):
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", json.dumps(body).encode() if body else None,
                                     {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=60) as answer:
        return answer.read()


@contextmanager
def server(folder, *command):
    """Yields its port."""
    def is_ready():
        try:
            return fetch(port, "/-/ready")
        except OSError:
            return False

    port = free_port()
    with open(folder / f"{command[0]}.log", "ab") as log, subprocess.Popen(
            [*command, f"--web.listen-address=127.0.0.1:{port}"], cwd=folder, stdout=log, stderr=log, preexec_fn=_die_with_parent) as process:
        try:
            eventually(is_ready)
            yield port
        finally:
            process.kill()


def alertmanager(folder, pagerduty, ca_file, key):
    """With the shipped file. Only its key and PagerDuty's address differ."""
    pagerduty.setKey(key)
    (folder / "alertmanager.yml").write_text(
        f'global: {{ pagerduty_url: "{pagerduty.url}/v2/enqueue", http_config: {{ tls_config: {{ ca_file: "{ca_file}" }} }} }}\n'
        + (PROMETHEUS / "alertmanager.yml").read_text().replace("INTEGRATION_KEY", key))
    return server(folder, "prometheus-alertmanager", "--config.file=alertmanager.yml", f"--storage.path={key}", "--cluster.listen-address=")


class Scrapes:
    """What Prometheus would have stored, from its time 0 on."""

    def __init__(self, folder, pagerduty, ca_file, start_unix_s):
        self.folder, self.pagerduty, self.ca_file, self.start_unix_s, self.rounds = folder, pagerduty, ca_file, start_unix_s, []

    def scrape(self, nodes):
        samples = {}
        for number, node in enumerate(nodes):
            target = f'job="mainspring",instance="n{number + 1}"'
            samples[f"up{{{target}}}"] = int(node.running)
            for path in (b"stats", b"data_integration") if node.running else ():
                text = node._ask_locally(b"GET /api/v5/prometheus/" + path)[1].decode()
                for name, labels, value in re.findall(r"^(\w+)(?:\{(.*)\})? (\S+)$", text, re.M):
                    is_time = name.endswith(("_timestamp_seconds", "_expiry_at"))
                    if name in USED_METRICS and not name.endswith("_bucket"):
                        samples[f"{name}{{{target},{labels}}}"] = float(value) - (self.start_unix_s if is_time else 0)
        self.rounds.append(samples)

    def _values(self, series):
        def value(samples, before):
            if series in samples:
                return f"{samples[series]:.3f}"
            return "stale" if series in before else "_"

        return " ".join(map(value, self.rounds, [{}, *self.rounds]))

    def critical_alerts(self, until_s):
        """The labels of those that have fired. promtool prints the result of a query only where it is not the expected one."""
        query = {"expr": f'max_over_time(ALERTS{{alertstate="firing",severity="critical"}}[{until_s + 1}s])', "eval_time": f"{until_s}s", "exp_samples": []}
        inputs = [{"series": series, "values": self._values(series)} for series in set().union(*self.rounds)]
        (self.folder / "scrapes.yml").write_text(json.dumps({
            "rule_files": [str(PROMETHEUS / "mainspring.rules.yml")], "evaluation_interval": f"{SCRAPE_S}s",
            "tests": [{"interval": f"{SCRAPE_S}s", "input_series": inputs, "promql_expr_test": [query]}]}))
        done = subprocess.run(["promtool", "test", "rules", self.folder / "scrapes.yml"], capture_output=True, text=True, timeout=600)
        alerts = [dict(re.findall(r'(\w+)="(.*?)"', labels)) for labels in re.findall(r"\{(.*?)\}", (done.stdout + done.stderr).partition("got:")[2])]
        assert (done.returncode == 0) == (not alerts), done.stdout + done.stderr
        return alerts

    def pages(self, until_s=None):
        """For each page that Alertmanager has sent by then, what its alerts name. Without a time: all of them."""
        alerts = self.critical_alerts((len(self.rounds) - 1) * SCRAPE_S if until_s is None else until_s - GROUP_WAIT_S)
        if not alerts:
            return []
        with alertmanager(self.folder, self.pagerduty, self.ca_file, f"groups{time.monotonic_ns()}") as port:
            def groups():
                found = [group["alerts"] for group in json.loads(fetch(port, "/api/v2/alerts/groups?receiver=on-call"))]
                return sum(map(len, found)) == len(alerts) and found

            fetch(port, "/api/v2/alerts", [{"labels": labels} for labels in alerts])
            return sorted(" ".join(sorted({name_of(alert["labels"]) for alert in group})) for group in eventually(groups))


def name_of(labels):
    return next(labels[key] for key in ("alarm", "name", "kind", "listener_name", "alertname") if key in labels)
