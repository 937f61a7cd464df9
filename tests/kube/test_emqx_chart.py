"""EMQX's own chart (--emqx-chart FOLDER), with only the image and the profile changed."""
import json

import pytest

from kube.load import DURABLE, assert_64_durable_clients_connect
from support.mqtt.mqtt_raw import Client


@pytest.mark.parametrize("replicas", (1, 3))
def test_the_chart_of_emqx_starts_the_image(namespace, request, replicas):
    repository, _, tag = namespace.image.rpartition(":")
    values = {"fullnameOverride": "emqx", "replicaCount": replicas, "image": {"repository": repository, "tag": tag},
              "emqxConfig": {"EMQX_PROFILE": "legacy"}}
    namespace.releases.append("emqx")
    namespace.helm("install", "emqx", request.config.getoption("--emqx-chart"), "--values", "-", stdin=json.dumps(values))
    namespace.await_statefulset("emqx")

    status = namespace.kubectl("exec", "emqx-0", "--", "emqx", "ctl", "cluster", "status").partition("stopped_nodes")[0]
    assert all(f"emqx@emqx-{ordinal}.emqx-headless" in status for ordinal in range(replicas))
    addresses = [pod["status"]["podIP"] for pod in namespace.get("pods")["items"]]
    with Client(1883, host=addresses[0], timeout=60) as reader, Client(1883, host=addresses[-1], timeout=60) as writer:
        assert reader.connect("reader", **DURABLE).code == writer.connect("writer").code == 0
        assert reader.subscribe("plant/oven", 1).codes == [1]
        assert writer.publish("plant/oven", b"hot", 1).code == 0
        assert reader.message().payload == b"hot"
    assert_64_durable_clients_connect(addresses[0])
