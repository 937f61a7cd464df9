"""No Local on an MQTT connector with generated client IDs: each message arrives once on each side, on one node and on three."""
from types import SimpleNamespace

import pytest

from support.nodes.api import Api
from support.nodes.cluster import Cluster
from support.nodes.data_path import DataPath, rule
from support.nodes.edge import mqtt
from support.servers.mqtt_peers import Upstream
from support.waiting import eventually

PARAMETERS = {"topic": "${topic}", "payload": "${payload}", "qos": "${qos}"}
SECURE = "profile = secure, dashboard.default_password = public\n"


def inbound(up, settings):
    return (f'connectors.mqtt.old {{ server = "127.0.0.1:{up.port}", {settings} }}\n'
            'sources.mqtt.old { connector = old, parameters { topic = "plant/#", qos = 2, no_local = true } }\n' +
            rule("from_old", 'SELECT * FROM "$bridges/mqtt:old"', {"function": "relay", "args": {"origin": "mqtt:old"}}) +
            rule("to_old", 'SELECT * FROM "plant/#"', "mqtt:old"))


def outbound(options=""):
    parameters = ", ".join(f'{key} = "{value}"' for key, value in PARAMETERS.items())
    return f"actions.mqtt.old {{ connector = old, parameters {{ {parameters} }}, resource_opts {{ {options} }} }}\n"


def assert_each_arrives_once(up, nodes):
    """An echo would come before the other broker's next message. Returns what that broker has got from the nodes."""
    crossed = []
    with mqtt(up.port, "there", "plant/#") as there, mqtt(nodes[0].port(), "here", "plant/#") as here:
        for n, node in enumerate(nodes * 2):
            with mqtt(node.port(), f"device-{n}") as device:
                device.publish("plant/command", f"out {n}", qos=2)
            crossed.append(there.message())
            assert here.message().payload == crossed[-1].payload == b"out %d" % n
            there.publish("plant/value", f"in {n}", qos=2)
            assert here.message().payload == there.message().payload == b"in %d" % n
    return crossed


@pytest.mark.parametrize("settings", ["proto_ver = v5", "bridge_mode = true"])
def test_one_node(settings):
    with Upstream() as up, DataPath(inbound(up, settings) + outbound()) as b:
        b.await_connected("mqtt:old", "sources")
        assert not any(m.properties for m in assert_each_arrives_once(up, [b]))


def test_an_action_that_is_added_later_joins_the_session_of_the_source():
    with Upstream() as up, DataPath(inbound(up, "proto_ver = v5, clean_start = false")) as b:
        b.await_connected("mqtt:old", "sources")
        b.await_connected("mqtt:old", "connectors")
        client_ids = set(up.logins())
        assert b.api.post("/actions", {"type": "mqtt", "name": "old", "connector": "old", "parameters": PARAMETERS}).status == 201
        b.await_connected("mqtt:old")
        assert set(up.logins()) == client_ids
        assert_each_arrives_once(up, [b])


def await_bridge(up, nodes):
    eventually(lambda: any(name.startswith("old:") for name in up.subscribers()))
    for node in nodes:
        api = Api(node).login()
        eventually(lambda: api.get("/sources/mqtt:old").json["status"] == "connected")


def cluster_conf(up, options=""):
    return "durable.shards = 1\n" + inbound(up, "proto_ver = v5, clean_start = false") + outbound(options)


def test_three_nodes_have_one_session_which_moves_when_its_node_stops():
    with Upstream("log_type all") as up, Cluster(3, cluster_conf(up)) as nodes:
        await_bridge(up, nodes)
        assert_each_arrives_once(up, list(nodes))
        rows = Api(nodes[0]).login().get("/sources/mqtt:old/metrics").json["node_metrics"]
        name = max(rows, key=lambda row: row["metrics"]["received"])["node"]
        owner, *others = sorted(nodes, key=lambda node: f'"{name}"' not in node.conf_file.read_text())
        with mqtt(up.port, "plc") as plc, mqtt(others[0].port(), "historian", "plant/#") as historian:
            owner.stop()
            plc.publish("plant/value", "meanwhile", qos=2)
            assert historian.message().payload == b"meanwhile"
        assert_each_arrives_once(up, others)
        bridge = [name for name in up.subscribers() if name.startswith("old:")]
        assert len(bridge) > 1 and len(set(bridge)) == 1


def test_what_other_nodes_send_from_their_own_queues_does_not_return():
    with Upstream("log_type all") as up, Cluster(3, cluster_conf(up, "replicated = false")) as nodes:
        await_bridge(up, nodes)
        assert any(m.get("user_property") for m in assert_each_arrives_once(up, list(nodes)))


def test_the_session_that_a_node_had_by_itself_is_emptied_and_removed():
    """As after an upgrade from a release in which every node subscribed."""
    with Upstream() as up, mqtt(up.port, "plc", keepalive=0) as plc:
        former = [f"old:n{n}@127.0.0.1:source" for n in (1, 2)]
        for n, client_id in enumerate(former):
            mqtt(up.port, client_id, "plant/#", clean=False, properties=[("session_expiry_interval", 600)]).disconnect()
            plc.publish(f"plant/{n}", "waited", qos=1)
        retaining = rule("from_old", 'SELECT *, true AS retain FROM "$bridges/mqtt:old"', {"function": "relay", "args": {"origin": "mqtt:old"}})
        with Cluster(2, cluster_conf(up) + retaining) as nodes:
            eventually(lambda: all("mqtt_former_session_removed" in node.log_text() for node in nodes))
            with mqtt(nodes[0].port(), "historian", "plant/#") as historian:
                assert {historian.message().topic for _ in former} == {"plant/0", "plant/1"}
        for client_id in former:
            with mqtt(up.port, client_id, clean=False) as probe:
                assert not probe.connack.session_present


def republishing(source, target, payload="${payload}"):
    return SECURE + rule("derive", f'SELECT * FROM "{source}"',
                                       {"function": "republish", "args": {"topic": target, "payload": payload, "qos": 1}})


@pytest.mark.parametrize("settings", ["proto_ver = v5", "bridge_mode = true"])
def test_what_a_rule_republishes_crosses_the_bridge_that_brought_its_cause(settings):
    with Upstream() as up, DataPath(inbound(up, settings) + outbound() + republishing("plant/press", "plant/alarm", "hot")) as b:
        b.await_connected("mqtt:old", "sources")
        with mqtt(up.port, "panel", "plant/#") as panel, mqtt(up.port, "press") as press:
            for _ in range(25):
                press.publish("plant/press", "300", qos=1)
                assert [panel.message().payload for _ in range(2)] == [b"300", b"hot"]


def test_equal_answers_to_a_burst_of_equal_messages_all_cross():
    with Upstream() as up, DataPath(inbound(up, "proto_ver = v5") + outbound() + republishing("plant/press", "plant/answer")) as b:
        b.await_connected("mqtt:old", "sources")
        with mqtt(up.port, "press", keepalive=0) as press:
            for _ in range(900):
                press.publish("plant/press", "1", qos=1)
        eventually(lambda: b.api.get("/rules/derive/metrics").json["metrics"]["actions.success"] == 900)
        eventually(lambda: b.api.get("/actions/mqtt:old/metrics").json["metrics"]["success"] == 900)


@pytest.mark.slow
def test_messages_that_circle_between_the_rules_of_two_brokers_are_ended():
    """Each failure ends one message. On a slow machine, the last few may circle below the limit."""
    with DataPath(republishing("plant/b", "plant/a")) as other:
        up = SimpleNamespace(port=other.port())
        with DataPath(inbound(up, "proto_ver = v5") + outbound() + republishing("plant/a", "plant/b")) as b, mqtt(up.port, "plc", keepalive=0) as plc:
            b.await_connected("mqtt:old", "sources")
            for _ in range(50):
                plc.publish("plant/a", "1", qos=1)
            eventually(lambda: b.api.get("/rules/to_old/metrics").json["metrics"]["actions.failed"] >= 40, 300)
            eventually(lambda: "may form a loop" in b.log_text())
