"""A wrong rule in the Azure deployment, its gap and its repair, by the manual's query and command. The demo and a test share it."""
import json
import time
from datetime import datetime, timezone

from support.azure.deployment import manual_block
from support.nodes import ctl
from support.nodes.edge import mqtt
from support.waiting import eventually

PATIENCE = 300
DIRECT = "$direct"
TOPIC = "renata/basel/hall7/line7/io/scale/weight"
RIGHT = "THEN float(r.value) END AS value,"
WRONG = f"THEN CASE WHEN topic = '{TOPIC}' THEN 100.0 / r.value ELSE float(r.value) END END AS value,"    # it fails on 0
VALUES = list(range(10))


def deploy(nodes, before, after):
    for node in nodes:
        node.write_conf(node.conf_file.read_text().replace(before, after))
        ctl.ok(node, "conf", "reload")


def play(azure, nodes, device_port, say=print, clock=time.time):
    """The day runs from midnight until the last wrong reading. Raises AssertionError unless it ends up whole. `clock` is the cloud's."""
    def values(table="measurements"):
        return [row["value"] for row in azure.query(f"SELECT value FROM {table} WHERE topic = '{TOPIC}' ORDER BY ts")]

    def repair():
        words = [*manual_block("Repair a table").split()[1:5], datetime.fromtimestamp(midnight, timezone.utc).isoformat()]
        say(f"ctl {' '.join(words)}")
        rows = len(values("measurements_stored"))
        ctl.ok(nodes[0], *words)
        eventually(lambda: len(values("measurements_stored")) >= rows + len(VALUES), PATIENCE, pause=3)

    midnight = clock() // 86400 * 86400
    say(f"A wrong rule is deployed, and a scale sends the weights {VALUES}.")
    deploy(nodes, RIGHT, WRONG)
    with mqtt(device_port, "scale") as scale:
        for value in VALUES:
            reading = {"value": value, "ts": time.time_ns() // 10**6 + value, "quality": "good"}
            assert scale.publish(TOPIC, json.dumps(reading), qos=2).code < 0x80
    end = clock()
    [gap] = eventually(lambda: azure.query("SELECT reasons FROM completeness_gaps WHERE action = 'azure_data_lake:measurements' LIMIT 1"), PATIENCE, pause=3)
    waits_for = azure.incomplete_sites(midnight, end)
    eventually(lambda: len(values()) == len(VALUES) - 1, PATIENCE, pause=3)
    say(f"The lake has {[round(value) for value in values()]}, and a gap with the reasons {gap['reasons']}. The nightly query waits for {waits_for}.")
    assert set(waits_for) - {DIRECT} == {"basel"}
    say("The rule is corrected, and the table is repaired twice.")
    deploy(nodes, WRONG, RIGHT)
    for _ in range(2):
        repair()
        assert values() == VALUES
    if DIRECT in waits_for:    # the change of the rule has begun a new period for the cloud's own publishers too
        ctl.ok(nodes[0], "federation", "repair", DIRECT, "azure_data_lake:measurements", "earliest")
    eventually(lambda: azure.incomplete_sites(midnight, end) == [], PATIENCE, pause=3)
    say(f"The lake has {[round(value) for value in values()]}. The nightly query gives no row: the day is whole.")
