"""The limits of stored messages apply in a cluster that has a node of an earlier release."""
import pytest

from support.mqtt.durable_steps import come, send
from support.nodes.cluster import Cluster
from support.nodes.login import metrics
from support.nodes.releases import program_of
from support.waiting import eventually


@pytest.mark.parametrize("release, difference", [("0.4.0", ""), ("0.5.0", ""), ("0.5.0", "zones.extra.mqtt.max_inflight = 7")])
def test_retention_applies_beside_an_earlier_release(release, difference):
    cluster = Cluster(3, "profile = secure\ndurable_sessions.message_retention_period = 2s\n")
    cluster.nodes[2].program = program_of(release)
    for node in cluster.nodes[:2] if difference else ():
        node.write_conf(node.conf_file.read_text() + f"\n{difference}\ndurable.deletion_grace_period = 5s\n")
    with cluster as nodes:
        with come(nodes[0], "historian") as c:
            c.subscribe("plant/#", 1)
        for i in range(24):
            send(nodes[0], f"plant/{i}", [b"x"])
        eventually(lambda: metrics(nodes[0])["durable.trimmed.retention"] == 24, 60)
