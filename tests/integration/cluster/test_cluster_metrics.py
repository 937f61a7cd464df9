"""Every node reports the metrics of the whole cluster, and long integers pass the replicated queue of an action."""
import re
import time
from datetime import datetime

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.cluster import Cluster
from support.servers.http_auth import HttpAuth
from support.waiting import eventually

pytestmark = pytest.mark.xdist_group("cluster_metrics")


@pytest.fixture(scope="module")
def server():
    with HttpAuth({"/": (204, None)}) as s:
        yield s


@pytest.fixture(scope="module")
def nodes(server):
    with Cluster(3, f"""topic_metrics = [{{ topic = counted }}]
connectors.http.c.url = "{server.url}"
actions.http.a {{ connector = c, parameters.path = "/" }}
rule_engine.rules.sim {{ sql = "SELECT payload.n AS n FROM sim", actions = ["http:a"] }}""") as cluster:
        cluster[0].barrier()
        yield cluster


def connected(node, client_id, **how):
    c = Client(node.port())
    assert c.connect(client_id, **how).code == 0
    return c


def test_a_retained_message_has_its_time_and_sender_on_every_node(nodes):
    before = time.time()
    with connected(nodes[0], "pp", username="uu") as c:
        c.publish("kept", "x", 1, retain=True)
    nodes[0].barrier()
    for node in nodes:
        row = Api(node).login().get("/mqtt/retainer/message/kept").json
        assert (row["from_clientid"], row["from_username"]) == ("pp", "uu")
        assert before - 1 <= datetime.fromisoformat(row["publish_at"]).timestamp() <= time.time() + 1


def test_topic_metrics_and_the_number_of_topics_are_those_of_the_cluster(nodes):
    api = Api(nodes[0]).login()
    with connected(nodes[2], "reader") as reader, connected(nodes[0], "writer") as writer, \
            connected(nodes[1], "durable", clean=False, properties={"session_expiry_interval": 60}) as durable:
        reader.subscribe("counted")
        reader.subscribe("$share/g/jobs")
        durable.subscribe("commands", 1)
        nodes[0].barrier()
        for _ in range(10):
            writer.publish("counted")
            reader.message()
        for metrics in (api.get("/mqtt/topic_metrics/counted").json["metrics"], api.get("/mqtt/topic_metrics").json[0]["metrics"]):
            assert (metrics["messages.in.count"], metrics["messages.out.count"]) == (10, 10)
        assert api.get("/monitor_current").json["topics"] == api.get("/stats", aggregate="true").json["topics.count"] == 3
        assert api.put("/mqtt/topic_metrics", {"action": "reset"}).status in (200, 204)
        assert api.get("/mqtt/topic_metrics/counted").json["metrics"]["messages.out.count"] == 0


def test_a_long_integer_keeps_its_digits(nodes, server):
    with connected(nodes[1], "modem") as c:
        c.publish("sim", '{"n":89410123456789012345}', 1)
    assert eventually(lambda: [a[3] for a in server.asked if a[3]])[0] == b'{"n":89410123456789012345}'


def test_prometheus_counts_the_nodes_that_run_and_those_that_do_not(nodes):
    api = Api(nodes[0]).login()

    def counts(mode):
        return re.findall(r"^emqx_cluster_nodes_(?:running|stopped) (\d+)", api.get("/prometheus/stats", mode=mode).text, re.M)

    assert counts("node") == counts("all_nodes_aggregated") == ["3", "0"]
    nodes[2].stop()
    eventually(lambda: counts("node") == ["2", "1"])
