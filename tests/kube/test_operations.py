"""The upgrade from the previous release, a rolling change and the recovery from lost volumes, as docs/deploy/kubernetes.md describes them."""
import json
import re
import time

from kube.load import ServiceClients
from kube.release import CHART, OPEN_TO_ALL, PATIENCE, SMALL, Release, chart_of, image_values
from support.waiting import eventually

PREVIOUS = "2ccc243a5"    # 0.8.0
VERSION = re.search(r"^appVersion: (\S+)", (CHART / "Chart.yaml").read_text(), re.M)[1]
DIFFERENCE_ALARM_S = 140    # cluster_nodes_differ needs two minutes, and the nodes compare every 10 s
ALARMS_OF_THE_HOST = {"high_cpu_usage", "high_system_memory_usage"}


def versions_and_levels(release):
    return re.findall(r"version=(\S+) .*feature_level=(\d+)", release.ctl("conf", "cluster_sync", "status"))


def alarms_so_far(release):
    return {alarm["name"] for listing in ("list", "history")
            for alarm in json.loads(release.ctl("alarms", listing, "--json"))["data"]} - ALARMS_OF_THE_HOST


def test_an_upgrade_can_be_rolled_back_until_the_chart_value_raises_the_level(namespace, request, tmp_path):
    release = Release(namespace, "m", chart=chart_of(PREVIOUS, tmp_path), config=OPEN_TO_ALL, resources=SMALL,
                      image=image_values(request.config.getoption("--previous-image")))
    release.chart = CHART

    def upgrade():
        release.upgrade(image=image_values(namespace.image))

    def raise_level():
        before = release.pod_ids()
        release.upgrade(featureLevel=18)
        namespace.refresh_mounted_secrets()
        eventually(lambda: {level for _, level in versions_and_levels(release)} == {"18"}, PATIENCE, pause=2)
        assert release.pod_ids() == before

    with ServiceClients(tmp_path, release.address) as clients:
        clients.subscribe(None)
        for step, expected in ((upgrade, (VERSION, "17")), (lambda: release.roll_back(1), ("0.8.0", "17")),
                               (upgrade, (VERSION, "17")), (raise_level, (VERSION, "18"))):
            clients.during(step)
            clients.assert_nothing_lost()
            assert versions_and_levels(release) == [expected] * 3


def test_a_slow_rolling_change_raises_no_alarm(namespace, tmp_path):
    release = Release(namespace, "m", config=OPEN_TO_ALL, resources=SMALL)
    before = alarms_so_far(release)

    def update_pods_from(ordinal):
        namespace.kubectl("patch", "statefulset", "m", "-p", json.dumps({"spec": {"updateStrategy": {"rollingUpdate": {"partition": ordinal}}}}))

    def update_pod(ordinal):
        def is_done():
            status = namespace.get("statefulsets", "m")["status"]
            return (status.get("updatedReplicas"), status.get("readyReplicas")) == (3 - ordinal, 3)
        update_pods_from(ordinal)
        eventually(is_done, PATIENCE, pause=1)

    update_pods_from(3)
    release.helm_upgrade(config={**OPEN_TO_ALL, "mqtt.max_inflight": 77})
    with ServiceClients(tmp_path, release.address) as clients:
        clients.subscribe(None)
        for ordinal, pause_s in ((2, DIFFERENCE_ALARM_S), (1, 0), (0, 0)):
            clients.during(update_pod, ordinal)
            clients.during(time.sleep, pause_s)    # an image has no clock control
            assert ["77" in release.ctl("conf", "show", "mqtt.max_inflight", ordinal=n) for n in range(3)] == [n >= ordinal for n in range(3)]
            assert alarms_so_far(release) <= before
        clients.assert_nothing_lost()


def test_the_runbook_recovers_from_two_lost_volumes(namespace, tmp_path):
    """The survivor has every acknowledged message, because the publishers pause while the volumes are lost."""
    release = Release(namespace, "m", config=OPEN_TO_ALL, resources=SMALL)

    def recover():
        for pod in ("m-0", "m-1"):
            eventually(lambda pod=pod: "is starting" in namespace.kubectl("exec", pod, "--", "emqx", "ctl", "status", check=False),
                       PATIENCE, pause=2)
        release.ctl("cluster", "recover", "--yes", "--lose-what-others-have", ordinal=2)
        release.await_ready()

    with ServiceClients(tmp_path, release.address) as clients:
        clients.subscribe(None)
        clients.leave_a_backlog()
        namespace.kubectl("delete", "pvc", "data-m-0", "data-m-1", "--wait=false")
        namespace.kubectl("delete", "pod", "m-0", "m-1", "--grace-period", 1)
        clients.during(recover)
        clients.assert_nothing_lost()
        assert len(json.loads(release.ctl("cluster", "status", "--json"))["running_nodes"]) == 3

        clients.leave_a_backlog()
        clients.during(release.replace_volume, 2)    # now only the two new volumes have the data
        clients.assert_nothing_lost()
