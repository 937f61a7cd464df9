"""IoT Hub allows one connection per identity, so one node of a cluster holds it for all actions and the source."""
import itertools
import re

from support.azure import iot
from support.azure.cloud import Cloud
from support.mqtt.mqtt_raw import Client, Silence
from support.nodes.cluster import Cluster
from support.nodes.cluster_steps import PATIENCE
from support.waiting import eventually

DEVICE = "clustered"
CALL_NUMBERS = itertools.count(1)
TELEMETRY = "".join(f'''actions.azure_iot_hub.{name} {{ connector = plant, parameters.device_id = {DEVICE} }}
rule_engine.rules.{name} {{ sql = "SELECT payload FROM \\"{name}\\"", actions = ["azure_iot_hub:{name}"] }}
''' for name in "abcd")


def send(nodes, hub, first):
    """Through every node and every action."""
    numbers = set()
    for turn, node in enumerate(nodes):
        with Client(node.port(), timeout=PATIENCE) as c:
            c.connect(f"plc-{first}-{turn}")
            for offset, name in enumerate("abcd"):
                numbers.add(number := first + 4 * turn + offset)
                assert c.publish(name, str(number), qos=1).code < 0x80
    eventually(lambda: numbers <= set(iot.first_arrivals(hub.messages(DEVICE))), PATIENCE)


def takeovers(nodes):
    return sum(node.log_text().count("action_queue_taken_over") for node in nodes)


def last_takeover(node):
    """Log lines begin with their time."""
    return max((line for line in node.log_text().splitlines() if "action_queue_taken_over" in line), default="")


def is_answered(client, hub):
    """A call fails if the shard's leader changes meanwhile, which may happen at any time."""
    before, logins = len(hub.responses(DEVICE)), len(hub.logins(DEVICE))
    number = next(CALL_NUMBERS)
    rid = hub.callMethod(DEVICE, "ping", number)
    try:
        while (call := client.message(timeout=5)).payload != b"%d" % number:
            continue    # an earlier call that came late
    except Silence:
        return False
    client.publish(call.get("response_topic"), "1", qos=1)
    eventually(lambda: hub.responses(DEVICE)[before:] or len(hub.logins(DEVICE)) > logins, PATIENCE)
    return {"rid": rid, "status": 200, "payload": "1"} in hub.responses(DEVICE)[before:]


def answer_on(node, hub):
    with Client(node.port(), timeout=PATIENCE) as c:
        c.connect("responder")
        c.subscribe(f"iothub/{DEVICE}/methods/#", qos=1)
        eventually(lambda: is_answered(c, hub), PATIENCE)
        c.disconnect()


def test_one_node_holds_the_identity_and_another_takes_it_over():
    with Cloud() as cloud, cloud.inside():
        hub = iot.iot_hub(cloud)
        with Cluster(3, iot.listing(hub, [DEVICE]) + iot.manual() + TELEMETRY) as nodes:
            send(nodes, hub, 0)
            assert len({shard for node in nodes for shard in re.findall(r"action_queue_changed .* shard=(\d+)", node.log_text())}) == 1
            moves = takeovers(nodes)
            answer_on(nodes[0], hub)
            logins = len(hub.logins(DEVICE))
            nodes[0].advance_clock(31)    # past any back-off of a node that wrongly wants the identity
            for node in nodes:
                answer_on(node, hub)
            assert len(hub.logins(DEVICE)) - logins <= 3 * (takeovers(nodes) - moves)

            holder = max(nodes, key=last_takeover)
            others = [node for node in nodes if node is not holder]
            holder.stop()
            hub.sendToDevice(DEVICE, "for the next holder")
            eventually(lambda: hub.unacknowledged(DEVICE) == 0, PATIENCE)
            send(others, hub, 100)
