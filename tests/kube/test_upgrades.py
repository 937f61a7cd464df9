"""Upgrades that must stop early, upgrades of fields that Kubernetes cannot change, and the upgrade from the released chart."""
from datetime import datetime

from kube.load import ServiceClients, assert_64_durable_clients_connect
from kube.release import CHART, OPEN_TO_ALL, PATIENCE, SMALL, Release, chart_of, image_values, is_ready
from support.waiting import eventually

RELEASED = "2ccc243a5"    # 0.8.0
STATEFULSET_CONTROLLER = "system:serviceaccount:kube-system:statefulset-controller"
WRONG_KIND = {"mqtt.max_inflight": "lots"}
WRONG_PATH = {"listeners.ssl.default.ssl_options": {"verify": "verify_peer", "cacertfile": "/a/wrong/path"}}
WRONG_ACCESS_RULES = {"authorization": {"sources": [{"type": "file", "path": "/a/wrong/acl.conf"}]}}


def await_failed_check(release, pod, named):
    eventually(lambda: named in release.namespace.kubectl("logs", pod, "-c", "check", check=False), PATIENCE, pause=1)


def restart_broker(release, ordinal):
    """The container starts again within its pod, and mounts its settings anew."""
    name = f"{release.name}-{ordinal}"
    before = release.pod_ids()[name]
    release.namespace.kubectl("exec", name, "--", "sh", "-c", "kill 1")
    eventually(lambda: release.pod_ids()[name] != before, PATIENCE, pause=1)
    eventually(lambda: is_ready(release.namespace.get("pods", name)), PATIENCE, pause=1)


def test_a_bad_setting_is_refused_before_a_pod_stops(namespace):
    release = Release(namespace, "m", config=OPEN_TO_ALL, resources=SMALL, replicaCount=1)
    before = release.pod_ids()
    for wrong, named in ((WRONG_KIND, "max_inflight"), (WRONG_PATH, "/a/wrong/path"), (WRONG_ACCESS_RULES, "/a/wrong/acl.conf")):
        assert named in release.helm_upgrade("--wait", config={**OPEN_TO_ALL, **wrong}, fails=True)
    assert "max_inflight" in release.helm_upgrade(extraEnv=[{"name": "EMQX_MQTT__MAX_INFLIGHT", "value": "lots"}], fails=True)
    assert "cannot change" in release.helm_upgrade(persistence={"storageClassName": "other"}, fails=True)
    release.upgrade()
    assert release.pod_ids() == before
    release.upgrade(checkConfig=False, config={**OPEN_TO_ALL, **WRONG_ACCESS_RULES})


def test_without_hooks_a_bad_setting_stops_at_the_first_pod_and_the_others_keep_theirs(namespace):
    def ready():
        return [pod["metadata"]["name"] for pod in release.pods() if is_ready(pod)]

    release = Release(namespace, "m", config={**OPEN_TO_ALL, "mqtt.max_inflight": 77}, resources=SMALL)
    before = release.pod_ids()
    for wrong, named in ((WRONG_ACCESS_RULES, "/a/wrong/acl.conf"), (WRONG_KIND, "max_inflight")):
        release.helm_upgrade("--no-hooks", config={**OPEN_TO_ALL, **wrong})
        await_failed_check(release, "m-2", named)
    eventually(lambda: "cluster_node_unhealthy/emqx@m-2." in release.ctl("alarms", "list"), PATIENCE, pause=1)
    assert ready() == ["m-0", "m-1"] and all(release.pod_ids()[name] == before[name] for name in ready())

    namespace.kubectl("delete", "pod", "m-0")
    eventually(lambda: ready() == ["m-0", "m-1"], PATIENCE, pause=1)
    namespace.kubectl("delete", "pod", "m-1")
    for ordinal in range(3):
        eventually(lambda pod=f"m-{ordinal}": "77" in namespace.kubectl("exec", pod, "--", "emqx", "ctl", "conf", "show", "mqtt.max_inflight",
                                                                        check=False), PATIENCE, pause=1)
    assert_64_durable_clients_connect(release.address)

    release.roll_back(1)
    in_use, = (v["configMap"]["name"] for v in release.pods()[0]["spec"]["volumes"] if v["name"] == "config")
    namespace.kubectl("delete", "configmap", "-l", "app.kubernetes.io/instance=m,app.kubernetes.io/component=config",
                      "--field-selector", f"metadata.name!={in_use}")
    release.upgrade()
    assert namespace.kubectl("get", "configmap", "-l", "app.kubernetes.io/component=config", "-o", "name").split() == [f"configmap/{in_use}"]


def test_no_rollout_starts_while_a_pod_is_down_and_an_upgrade_still_repairs_that_pod(namespace):
    def await_ready_pods(count):
        eventually(lambda: namespace.get("statefulsets", "m")["status"].get("readyReplicas") == count, PATIENCE, pause=1)

    def assert_the_others_still_serve():
        assert all(release.pod_ids()[name] == before[name] for name in ("m-1", "m-2"))
        assert_64_durable_clients_connect(release.address)

    release = Release(namespace, "m", config=OPEN_TO_ALL, resources=SMALL, podAnnotations={"revision": "1"})
    release.upgrade(podAnnotations={"revision": "2"})
    before = release.pod_ids()
    namespace.kubectl("set", "image", "pod/m-0", "mainspring=localhost/missing:1")
    await_ready_pods(2)

    change = {"podAnnotations": {"revision": "3"}}
    assert "2 of 3 pods are ready" in release.helm_upgrade(**change, fails=True)
    assert "can lose the quorum" in namespace.kubectl("rollout", "restart", "statefulset", "m", fails=True)
    assert "can lose the quorum" in namespace.helm("rollback", "m", 1, fails=True)
    release.helm_upgrade(internalService={"enabled": True})    # it restarts no pod
    release.helm_upgrade(**change, updateStrategy="OnDelete")
    assert "2 of 3 pods are ready" in release.helm_upgrade(**change, fails=True)
    assert_the_others_still_serve()

    namespace.kubectl("delete", "pod", "m-0")
    await_ready_pods(3)
    assert namespace.get("pods", "m-0")["metadata"]["annotations"]["revision"] == "3"
    assert_the_others_still_serve()
    release.upgrade(**change)
    assert "restarted" in namespace.kubectl("rollout", "restart", "statefulset", "m")


def test_a_rollout_waits_for_a_pod_that_fails_meanwhile(namespace):
    def ready():
        return [pod["metadata"]["name"] for pod in release.pods() if is_ready(pod)]

    def refusals():
        return sum(event.get("count", 1) for event in namespace.get("events")["items"]
                   if event["reason"] == "FailedDelete" and "m-1" in event["message"] and "the rollout waits" in event["message"])

    def controller_deletes(pod, **how):
        return namespace.kubectl("delete", "pod", pod, "--dry-run=server", "--as", STATEFULSET_CONTROLLER, **how)

    # The policy must also work after an earlier release has been removed.
    Release(namespace, "m", resources=SMALL, replicaCount=0).uninstall()
    release = Release(namespace, "m", config=OPEN_TO_ALL, resources=SMALL, minReadySeconds=15)
    before = release.pod_ids()
    release.helm_upgrade(podAnnotations={"revision": "2"})
    eventually(lambda: release.pod_ids().get("m-2", before["m-2"]) != before["m-2"], PATIENCE, pause=0.2)
    namespace.kubectl("set", "image", "pod/m-0", "mainspring=localhost/missing:1")
    eventually(lambda: refusals() >= 5 or release.pod_ids().get("m-1") != before["m-1"], PATIENCE, pause=1)
    assert release.pod_ids().get("m-1") == before["m-1"] and ready() == ["m-1", "m-2"]
    assert_64_durable_clients_connect(release.address)

    assert "the rollout waits" in controller_deletes("m-1", fails=True)
    controller_deletes("m-0")
    namespace.kubectl("delete", "pod", "m-1", "--dry-run=server")

    namespace.kubectl("delete", "pod", "m-0")
    release.await_ready()
    assert [pod["metadata"]["annotations"]["revision"] for pod in release.pods()] == ["2"] * 3

    release.scale(4)
    namespace.kubectl("set", "image", "pod/m-0", "mainspring=localhost/missing:1")
    eventually(lambda: namespace.get("statefulsets", "m")["status"]["readyReplicas"] == 3, PATIENCE, pause=1)
    namespace.kubectl("scale", "statefulset", "m", "--replicas", 3)
    eventually(lambda: "m-3" not in release.pod_ids(), PATIENCE, pause=1)
    namespace.helm("uninstall", "m")
    eventually(lambda: not release.pod_ids(), PATIENCE, pause=1)


def test_min_ready_seconds_pauses_a_rolling_update(namespace):
    def moment(text):
        return datetime.strptime(text, "%Y-%m-%dT%H:%M:%SZ")

    release = Release(namespace, "m", resources=SMALL, replicaCount=2)
    release.upgrade(minReadySeconds=20, podAnnotations={"update": "1"})
    second, first = release.pods()
    ready, = (moment(c["lastTransitionTime"]) for c in first["status"]["conditions"] if c["type"] == "Ready")
    assert (moment(second["metadata"]["creationTimestamp"]) - ready).total_seconds() >= 20


def test_a_larger_size_expands_the_claims_and_restarts_no_pod(namespace):
    def sizes():
        return [claim["spec"]["resources"]["requests"]["storage"] for claim in namespace.get("persistentvolumeclaims")["items"]]

    def template_size():
        return namespace.get("statefulsets", "m")["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"]

    release = Release(namespace, "m", resources=SMALL, replicaCount=1, persistence={"size": "1.5Gi"})
    before = release.pod_ids()
    release.upgrade(persistence={"size": "2Gi"})
    assert sizes() == ["2Gi"]
    release.roll_back(1)
    release.upgrade()
    assert (sizes(), template_size()) == (["2Gi"], "1536Mi")

    namespace.kubectl("delete", "statefulset", "m", "--cascade=orphan")
    release.upgrade(persistence={"size": "2Gi"})
    assert template_size() == "2Gi" and release.pod_ids() == before


def test_a_release_of_the_previous_chart_is_upgraded_with_its_values(namespace, request, tmp_path):
    release = Release(namespace, "m", chart=chart_of(RELEASED, tmp_path), config=OPEN_TO_ALL, resources=SMALL,
                      image=image_values(request.config.getoption("--released-image") or namespace.image))
    secrets = [release.secret(suffix) for suffix in ("admin", "link-tls", "server-tls")]
    release.chart, release.values["image"] = CHART, image_values(namespace.image)

    release.helm_upgrade("--no-hooks", "--reuse-values", config={**OPEN_TO_ALL, **WRONG_KIND})
    await_failed_check(release, "m-2", "max_inflight")
    restart_broker(release, 0)
    release.roll_back(1)

    with ServiceClients(tmp_path, release.address) as clients:
        clients.subscribe(None)
        release.values["image"] = image_values(namespace.image)
        clients.during(release.helm_upgrade, "--reuse-values", "--wait")
        clients.during(release.upgrade, backup={"enabled": True})
        clients.assert_nothing_lost()
    assert secrets == [release.secret(suffix) for suffix in ("admin", "link-tls", "server-tls")]
    assert list(namespace.get("configmaps", "m")["data"]) == ["bootstrap.conf", "feature-level"]
    release.assert_login_works(secrets[2]["ca.crt"].decode())
