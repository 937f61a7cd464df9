"""Actions share threads, none waits for the target of another, and a change of one leaves the others alone."""
import os
import re
import threading

from support.mqtt.durable_steps import send
from support.nodes.api import Api
from support.nodes.cluster import Cluster
from support.nodes.data_path import DataPath, action, rule
from support.servers.targets import HttpServer
from support.waiting import eventually

COUNT = 60


def actions(name, url):
    """They all get what is published to NAME."""
    names = [f"{name}{i}" for i in range(COUNT)]
    return (f'connectors.http.{name}.url = "{url}"\n' + rule(name, f'SELECT * FROM "{name}"', *(f"http:{n}" for n in names)) +
            "".join(f'actions.http.{n} {{ connector = {name}, parameters.body = "{n} ${{payload}}" }}\n' for n in names))


def threads(b):
    return len(os.listdir(f"/proc/{b.pid}/task"))


def test_actions_have_threads_only_while_they_wait_for_a_target():
    with DataPath() as b:
        without_actions = threads(b)
    absent, arrivals, may_answer = HttpServer(), [], threading.Event()
    with HttpServer() as slow, HttpServer() as healthy:
        slow.answer = lambda request: arrivals.append(request) or may_answer.wait(120) and 200
        with DataPath(actions("slow", slow.url) + actions("absent", absent.url) +
                      action("http", "healthy", f'url = "{healthy.url}"', 'body = "${payload}"')) as b:
            try:
                b.publish("plant", ("slow", "1"), ("absent", "1"))
                eventually(lambda: len(arrivals) == COUNT)
                b.publish("plant", *(("healthy", str(n)) for n in range(20)))
                eventually(lambda: healthy.taken() == [b"%d" % n for n in range(20)])
                assert slow.taken() == []
            finally:
                may_answer.set()
            eventually(lambda: sorted(slow.taken()) == sorted(b"slow%d 1" % i for i in range(COUNT)))
            eventually(lambda: threads(b) < without_actions + COUNT // 2)
            b.publish("plant", ("slow", "2"))
            eventually(lambda: len(slow.taken()) == 2 * COUNT)


def test_actions_that_change_one_by_one_are_the_same_on_each_node_and_after_a_restart():
    def settings(path):
        return {"connector": "plant", "parameters": {"path": path}, "resource_opts": {"replicated": False, "health_check_interval": "1h"}}

    def paths_of(node):
        before = len(server.requests)
        send(node, "t", [b"x"])
        eventually(lambda: len(server.requests) == before + 3)
        return sorted(request[1] for request in server.requests[before:])

    def actions_of(node):
        return [(a["name"], a["parameters"]["path"]) for a in Api(node).login().get("/actions").json]

    with HttpServer() as server, Cluster(3) as cluster:
        api = Api(cluster[0]).login()
        assert api.post("/connectors", {"type": "http", "name": "plant", "url": server.url}).status == 201
        for name in "abcd":
            assert api.post("/actions", {"type": "http", "name": name, **settings(f"/{name}")}).status == 201
        assert api.post("/rules", {"id": "r", "sql": 'SELECT * FROM "t"', "actions": ["http:a", "http:c", "http:d"]}).status == 201
        assert api.delete("/actions/http:b").status == 204
        assert api.put("/actions/http:a", settings("/changed")).status == 200
        assert api.put("/actions/http:c", {**settings("/c"), "connector": "none"}).status == 400
        assert api.put("/actions/http:c", {**settings("/c"), "parameters": {"method": "send"}}).status == 400
        logged = [key for key in re.findall(r"setting_changed key=(\S+)", cluster[0].log_text()) if not key.endswith("_at")]
        assert logged[-4:] == ["actions.http.d", "rule_engine.rules.r", "actions.http.b", "actions.http.a.parameters.path"]
        expected = actions_of(cluster[0])
        assert sorted(expected) == [("a", "/changed"), ("c", "/c"), ("d", "/d")]
        cluster[2].restart()
        for node in cluster:
            eventually(lambda: actions_of(node) == expected)
            assert paths_of(node) == ["/c", "/changed", "/d"]
