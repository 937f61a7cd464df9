"""Two operators on different nodes of a cluster see one state, long lists, parts, complete forms, and only what their rights allow."""
import json
import os
import subprocess

import pytest

from support.devices.station import ModbusStation
from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.broker import ROOT
from support.nodes.cluster import Cluster
from support.nodes.data_path import rule
from support.nodes.ports import free_port
from support.waiting import eventually

PASSWORD = "change-me-1"
SCOPES = ["connections", "data_integration", "access_control", "monitoring", "cluster_operations", "system"]
BUILT_IN = "/authorization/sources/built_in_database/rules/users"
CONF = (f'node.workers = 1\nconnectors.http.mes.url = "http://127.0.0.1:{free_port()}"\nactions.http.mes.connector = mes\n' +
        "authorization.sources = [{ type = built_in_database }]\n" + rule("mes", 'SELECT payload FROM "mes"', "http:mes") +
        rule("joins", 'SELECT m.most AS m FROM "joins" JOIN machines m ON m.id = payload.id') + rule("parse", 'SELECT payload.t AS t FROM "parse"') +
        "".join(rule(f"idle{n}", 'SELECT * FROM "idle"') for n in range(52)) +
        "".join(f'authorization.roles.line{n} {{ match.username = line{n}, rules = [{{ permission = allow, action = all, topic = "l/{n}" }}] }}\n' for n in range(55)))


def fill(nodes, api):
    for n, node in enumerate(nodes[:2]):
        with Client(node.port(), timeout=60) as c:
            c.connect(f"plc{n}")
            for i in range(30):
                c.publish("parse", f"{{ letter-{n}-{i}.", 1)
            c.publish("mes", "1", 1)
    eventually(lambda: api.get("/rules/parse/metrics").json["metrics"]["dead_letters"] == 60)
    rules = [{"username": f"user{n}", "rules": [{"permission": "deny", "action": "all", "topic": f"u/{n}/x"}]} for n in range(55)]
    assert api.post(BUILT_IN, rules).status == 204
    for name, more in [("viewer", {"role": "viewer"}), *((scope, {"scopes": [scope]}) for scope in SCOPES)]:
        assert api.post("/users", {"username": name, "password": PASSWORD, **more}).status == 200


@pytest.mark.slow
@pytest.mark.bulk
def test_two_operators_on_three_nodes():
    with ModbusStation() as plc, Cluster(3, CONF) as nodes:
        api = Api(nodes[0]).login()
        device = plc.device("press", "plant/press", "timeout = 60s, records.part.key = serial")
        assert api.request("PUT", "/configs", device, {"Content-Type": "text/plain"}, mode="merge").status == 200
        fill(nodes, api)
        plc.make(3)
        eventually(lambda: len(plc.acknowledged()) == 3)
        given = {"urls": [f"http://127.0.0.1:{node.api_port()}/" for node in nodes], "password": PASSWORD, "users": ["viewer", *SCOPES],
                 "folder": os.environ.get("MAINSPRING_SCREENSHOTS", "")}
        walk = subprocess.run(["node", ROOT / "tests/support/js/dashboard_two_operators.js", json.dumps(given)],
                              stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=500)
        assert walk.returncode == 0, walk.stderr
        assert json.loads(walk.stdout) == [], walk.stdout
