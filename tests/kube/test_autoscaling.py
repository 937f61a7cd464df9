"""The cluster's own autoscaler scales a release on each of the four targets, and clients follow to the new pods."""
import pytest

from kube.load import Fleet, ServiceClients
from kube.metrics_api import MetricsApi
from kube.release import OPEN_TO_ALL, PATIENCE, SMALL, Release
from support.waiting import eventually

FLEET = 100
FAR_ABOVE_THE_LOAD = {"cpuPercent": 100000, "memoryPercent": 1000, "connectionsPerPod": 100000, "messagesPerSecondPerPod": 100000}
AT_ONCE = {"stabilizationWindowSeconds": 0, "policies": [{"type": "Pods", "value": 2, "periodSeconds": 1}]}


def test_autoscaling(namespace, tmp_path):
    def targets(**changes):
        release.upgrade(autoscaling={"enabled": True, **FAR_ABOVE_THE_LOAD, **changes})

    def await_replicas(count, reason):
        eventually(lambda: release.replicas() == count, PATIENCE, pause=1)
        eventually(lambda: any(e["reason"] == "SuccessfulRescale" and e["message"].startswith(f"New size: {count};") and reason in e["message"]
                               for e in namespace.get("events")["items"]), pause=1)
        release.await_ready()

    def switch_on():
        before = release.pod_ids()
        targets()
        eventually(lambda: sum(bool(m["type"]) for m in namespace.get("horizontalpodautoscalers", "m")["status"].get("currentMetrics") or ()) == 4, PATIENCE, pause=1)
        targets()
        assert release.pod_ids() == before

    def scale_on_connections():
        fleet = Fleet(release.address, FLEET)
        fleet.reconnect()
        targets(connectionsPerPod=19, maxReplicas=6)
        await_replicas(6, "emqx_connections_count")
        eventually(lambda: fleet.reconnect() or sum(sorted(release.clients_of_pods())[:3]) >= 5, PATIENCE, pause=1)
        assert max(fleet.connections.values()) <= 3    # the first, and one for each new pod
        before = release.pod_ids()
        release.upgrade()
        release.roll_back(release.revision() - 1)
        assert release.pod_ids() == before
        fleet.close()
        targets(connectionsPerPod=19, behavior={"scaleDown": AT_ONCE})
        await_replicas(3, "below target")

    def scale_up(count, target, reason):
        """From then on, the autoscaler undoes every smaller number at once."""
        targets(maxReplicas=count, behavior={"scaleUp": AT_ONCE}, **{target: 1})
        await_replicas(count, reason)

    def assert_autoscaling_is_off():
        assert release.replicas() == 4 and not namespace.get("horizontalpodautoscalers")["items"]

    def roll_back_to_a_fixed_number():
        scale_up(4, "messagesPerSecondPerPod", "emqx_messages_received_per_second")
        scale_up(5, "cpuPercent", "cpu resource")
        release.roll_back(1)
        assert_autoscaling_is_off()

    def roll_back_to_the_switch_and_switch_off():
        scale_up(5, "memoryPercent", "memory resource")
        before = namespace.get("horizontalpodautoscalers", "m")["metadata"]["uid"]
        release.roll_back(2)    # only Helm had set the number of pods, so this revision has it
        assert release.replicas() == 4 and namespace.get("horizontalpodautoscalers", "m")["metadata"]["uid"] != before
        scale_up(5, "memoryPercent", "memory resource")
        release.upgrade(autoscaling={"enabled": False})
        assert_autoscaling_is_off()

    if namespace.kubectl("get", "apiservice", "v1beta1.metrics.k8s.io", "v1beta2.custom.metrics.k8s.io", "--ignore-not-found"):
        pytest.skip("this cluster has a metrics API of its own")
    release = Release(namespace, "m", profile="legacy", resources=SMALL, replicaCount=4,
                      config={**OPEN_TO_ALL, "cluster.auto_rebalance.wait": "10s"})
    with MetricsApi(release, tmp_path) as metrics, ServiceClients(tmp_path, release.address) as clients:
        metrics.start()
        clients.subscribe(None)
        for step in (switch_on, scale_on_connections, roll_back_to_a_fixed_number, roll_back_to_the_switch_and_switch_off):
            clients.during(step)
        clients.assert_nothing_lost()
