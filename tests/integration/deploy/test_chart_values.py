"""The chart's values, schema and templates agree. ./dev test-deploy kube installs the chart."""
import json
import os
import re
import subprocess

import jsonschema
import pytest
import yaml

from support.nodes.broker import ROOT

CHART = ROOT / "conf/deploy/helm/mainspring"
SCHEMA = json.loads((CHART / "values.schema.json").read_text())
VALUES = yaml.safe_load((CHART / "values.yaml").read_text())


@pytest.mark.parametrize("name", ("values.yaml", "values-aks.yaml"))
def test_the_values_fit_the_schema(name):
    jsonschema.validate(yaml.safe_load((CHART / name).read_text()), SCHEMA)


@pytest.mark.parametrize("values", ({"replicas": 3}, {"profile": "open"}, {"persistence": {"size": "ten"}},
                                    {"autoscaling": {"minReplicas": 1}}, {"tls": {"deviceCa": {}}}, {"export": {"keep": 0}}, {"backup": {"keep": 0}}))
def test_the_schema_refuses_mistakes(values):
    with pytest.raises(jsonschema.ValidationError):
        jsonschema.validate(values, SCHEMA)


def test_every_value_that_a_template_reads_has_a_default_and_a_schema():
    paths = {path for file in (CHART / "templates").iterdir() for path in re.findall(r"\.Values\.([\w.]+)", file.read_text())}
    assert {path.split(".")[0] for path in paths} == set(VALUES)
    for path in paths:
        value, schema = VALUES, SCHEMA
        for key in path.split("."):
            assert key in value and key in schema["properties"], path
            value, schema = value[key], schema["properties"][key]


def test_the_chart_ships_the_alert_rules_and_the_dashboard():
    assert yaml.safe_load((CHART / "files/alerts.yml").read_text())["groups"]
    assert json.loads((CHART / "files/dashboard.json").read_text())["panels"]
    assert [file for file in CHART.rglob("*") if file.is_symlink()] == []    # Flux leaves them out


@pytest.mark.parametrize("variables, host", [
    ({"EMQX_HOST": "given"}, "given"),
    ({"EMQX_NODE__NAME": "a@b"}, ""),
    ({"EMQX_CLUSTER__DISCOVERY_STRATEGY": "dns", "EMQX_CLUSTER__DNS__RECORD_TYPE": "srv", "EMQX_CLUSTER__DNS__NAME": "h.n"}, "POD.h.n"),
    ({"EMQX_CLUSTER__DISCOVERY_STRATEGY": "k8s", "EMQX_CLUSTER__K8S__ADDRESS_TYPE": "hostname"}, "POD.emqx.default.svc.cluster.local"),
])
def test_the_entry_point_derives_the_host_of_the_node(variables, host):
    printed = subprocess.check_output([ROOT / "conf/deploy/container/docker-entrypoint.sh", "sh", "-c", 'echo "${EMQX_HOST:-}"'],
                                      env={"PATH": os.environ["PATH"], **variables}, text=True)
    assert printed.strip() == host.replace("POD", os.uname().nodename)
