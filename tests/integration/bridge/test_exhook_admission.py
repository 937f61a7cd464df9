"""The topic policy and the withdrawal of access also hold with an ExHook server."""
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.federation_peers import client
from support.servers.grpc_server import GrpcServer, exhook
from support.waiting import eventually


def test_rest_reports_what_the_policy_refuses_after_the_server():
    policy = 'topic_policy.qos = [{ topic = "in/cmd", min = 2, action = refuse }]'
    with GrpcServer(["message.publish"]) as server, Broker(exhook(server.settings()) + policy) as b:
        api = Api(b).login()
        for topic, payload, qos in (("in/cmd", "x", 0), ("in/a", "move in/cmd", 1)):
            answer = api.post("/publish", {"topic": topic, "payload": payload, "qos": qos})
            assert (answer.status, answer.json) == (400, {"reason_code": 0x90, "message": "qos_policy"})


def test_subscriptions_that_only_a_removed_server_has_granted_end():
    with GrpcServer(["client.authorize"]) as server:
        servers = exhook(server.settings())
        with Broker(servers + "authorization { sources = [], no_match = deny, recheck_sessions = true }") as b, client(b, "c", "t"):
            api = Api(b).login()
            b.change(servers, "")
            eventually(lambda: [row.get("suspended") for row in api.get("/clients/c/subscriptions").json] == [True])
