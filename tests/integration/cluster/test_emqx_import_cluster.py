"""An archive of EMQX that one node imports holds on all nodes."""
from support.emqx import archives
from support.nodes.api import Api
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok
from support.waiting import eventually


def test_the_sample_holds_on_three_nodes():
    with Cluster(3) as nodes:
        assert "Data has been imported successfully." in ok(nodes[1], "data", "import", str(archives.SAMPLE))
        for node in nodes:
            node.barrier()
            api = Api(node).login()
            eventually(lambda: api.get("/rules/hot").status == 200)
            eventually(lambda: api.get("/mqtt/retainer/messages", topic="#").json["meta"]["count"] == 3)
            archives.check_sample(node)
