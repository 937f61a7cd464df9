"""The sender of a replicated queue dies, or a node is evacuated, in the middle of an upload. Each record still ends in exactly one blob."""
import pytest

from support.azure.cloud import Cloud
from support.azure.lake import Lake, aggregated
from support.mqtt.mqtt_raw import Client
from support.nodes import ctl
from support.nodes.api import Api
from support.nodes.cluster import Cluster
from support.waiting import eventually

ACTION = "azure_data_lake:plant"


def publish(node, numbers):
    with Client(node.port(), timeout=60) as c:
        assert c.connect("device").code == 0
        for n in numbers:
            assert not c.publish("plant/x", f'{{"seq": {n}}}', qos=1).code & 0x80


def own_metric(node, name):
    rows = Api(node).login().get(f"/actions/{ACTION}/metrics").json["node_metrics"]
    return sum(row["metrics"][name] for row in rows if f'"{row["node"]}"' in node.conf_file.read_text())


@pytest.fixture(scope="module")
def cloud():
    with Cloud() as started:
        yield started


@pytest.fixture
def lake(cloud):
    with cloud.inside():
        yield Lake.of(cloud)


@pytest.mark.parametrize("hang", ["before", "after"])
def test_the_next_leader_finishes_the_planned_object(lake, hang):
    proxy = lake.fault_proxy()
    lake.azurite.createContainer(hang)
    conf = lake.action("plant", aggregated("", "max_records = 5") + f", container = {hang}", connector=lake.connector(port=proxy.port),
                       options="request_timeout = 1h")
    with Cluster(3, conf, timeout_scale=1) as nodes:
        eventually(lambda: all("replicated=true" in node.log_text() for node in nodes))
        proxy.inject({"method": "PUT", "hang": hang, "times": -1})
        publish(nodes[0], range(8))
        eventually(lambda: any(request["fault"] for request in proxy.requests()))
        sender = eventually(lambda: next((node for node in nodes if own_metric(node, "inflight") > 0), None))
        proxy.clearFaults()
        sender.kill9()
        survivor = next(node for node in nodes if node.running)
        publish(survivor, range(8, 15))
        eventually(lambda: len(lake.sequence(hang)) >= 15)
        assert [[record["seq"] for record in records] for records in lake.json_lines(hang)] == [
            list(range(at, at + 5)) for at in (0, 5, 10)]
        assert len({blob["name"].rsplit("-", 2)[0] for blob in lake.blobs(hang)}) == 1


def test_an_evacuated_node_finishes_the_planned_object_before_it_hands_over_its_own_queue(lake):
    proxy = lake.fault_proxy()
    conf = lake.action("plant", aggregated("", "max_records = 5") + ", container = evacuated", connector=lake.connector(port=proxy.port),
                       options="replicated = false, max_reconnect_interval = 500ms")
    lake.azurite.createContainer("evacuated")
    proxy.inject({"method": "PUT", "cut": "after", "times": -1}, {"method": "HEAD", "path": "/raw/", "skip": 2, "status": 503, "times": -1})
    with Cluster(2, conf) as (one, two):
        publish(one, range(8))
        eventually(lambda: lake.sequence("evacuated") == list(range(5)))
        ctl.ok(one, "rebalance", "start", "--evacuation", "--wait-health-check", "0")
        eventually(lambda: "queues_go_to_another_node" in one.log_text())
        proxy.clearFaults()
        eventually(lambda: own_metric(one, "queuing") == 0)
        assert own_metric(one, "handed_over") == 3
        publish(two, range(8, 10))
        eventually(lambda: own_metric(two, "queuing") == 0)
        assert sorted(lake.sequence("evacuated")) == list(range(10))
