"""The objects that the chart renders, including those whose controllers the test cluster lacks."""
import json

import pytest
import yaml

from kube.release import CHART, run

AKS = ("--values", CHART / "values-aks.yaml")
ISSUER = {"issuerRef": {"name": "plant"}}
EVERYTHING = {"metrics": {name: {"enabled": True} for name in ("serviceMonitor", "prometheusRule", "grafanaDashboard")},
              "autoscaling": {"enabled": True, "memoryPercent": 80, "connectionsPerPod": 1000000, "messagesPerSecondPerPod": 20000},
              "tls": {"server": ISSUER, "link": ISSUER, "deviceCA": ISSUER}, "backup": {"enabled": True}, "loadTest": {"enabled": True}}


def render(values, *arguments):
    """{(kind, name): object} of a release named m."""
    text = run("helm", "template", "m", CHART, *arguments, "--values", "-", stdin=json.dumps({"fullnameOverride": "m", **values}))
    return {(o["kind"], o["metadata"]["name"]): o for o in yaml.safe_load_all(text) if o}


@pytest.mark.parametrize("values", ({}, EVERYTHING), ids=("defaults", "everything"))
def test_helm_lint_accepts_the_chart(values):
    run("helm", "lint", CHART, "--values", "-", stdin=json.dumps(values))


def test_the_defaults_protect_the_cluster():
    objects = render({})
    pod = objects["StatefulSet", "m"]["spec"]["template"]["spec"]
    broker, = pod["containers"]
    assert [broker[f"{kind}Probe"]["httpGet"]["path"] for kind in ("startup", "liveness", "readiness")] == ["/livez", "/livez", "/readyz"]
    assert pod["securityContext"]["runAsUser"] == 1000 and broker["securityContext"]["readOnlyRootFilesystem"]
    assert "topology.kubernetes.io/zone" in [spread["topologyKey"] for spread in pod["topologySpreadConstraints"]]
    assert objects["PodDisruptionBudget", "m"]["spec"]["maxUnavailable"] == 1
    policy = objects["NetworkPolicy", "m"]["spec"]
    assert [rule["from"] for rule in policy["ingress"] if {"port": "link"} in rule["ports"]] == [[{"podSelector": policy["podSelector"]}]]


def test_monitoring_autoscaling_and_cert_manager():
    objects = render(EVERYTHING)
    monitor = objects["ServiceMonitor", "m"]["spec"]
    assert monitor["selector"]["matchLabels"].items() <= objects["Service", "m-headless"]["metadata"]["labels"].items()
    assert objects["PrometheusRule", "m"]["spec"] == yaml.safe_load((CHART / "files/alerts.yml").read_text())
    assert json.loads(objects["ConfigMap", "m-grafana"]["data"]["mainspring.json"])["panels"]

    statefulset = objects["StatefulSet", "m"]["spec"]
    assert "replicas" not in statefulset
    assert [metric["resource"]["name"] if "resource" in metric else metric["pods"]["target"]["averageValue"]
            for metric in objects["HorizontalPodAutoscaler", "m"]["spec"]["metrics"]] == ["cpu", "memory", "1000000", "20000"]

    mounted = {volume["secret"]["secretName"] for volume in statefulset["template"]["spec"]["volumes"] if "secret" in volume}
    assert mounted - {"m-admin"} == {objects["Certificate", f"m-{use}"]["spec"]["secretName"] for use in ("server", "link", "device-ca")}


def test_the_values_for_aks():
    objects = render({}, *AKS)
    service, statefulset = objects["Service", "m"]["spec"], objects["StatefulSet", "m"]["spec"]
    assert (service["type"], [port["port"] for port in service["ports"]]) == ("LoadBalancer", [8883])
    assert statefulset["volumeClaimTemplates"][0]["spec"]["storageClassName"] == "managed-csi-premium"
    assert statefulset["template"]["metadata"]["labels"]["azure.workload.identity/use"] == "true"
