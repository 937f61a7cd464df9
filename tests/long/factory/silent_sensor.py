"""The cloud runs the job "A silent sensor" of docs/process/plant-figures.md on the polled devices. Its results go to the lake."""
import json
import re
from pathlib import Path

from long.factory.checks import silences
from support.devices.line import OVEN, TANK
from support.nodes.releases import THIS_LEVEL

GUIDE = Path(__file__).parents[3] / "docs/process/plant-figures.md"
RULE, RESULTS = "silent", "lines/cloud/silent"
SENSORS = (OVEN, TANK)    # a reading of these has the time at which its site took it
PATIENCE_S = 90
CHANGES = {    # the factory's topics, and limits below the length of most faults
    '"renata/+/+/+/s7/+/pressure/+"': ", ".join(f'"lines/+/{end}"' for end in SENSORS),
    "SessionWindow(second, 10)": f"SessionWindow(millisecond, {silences.SILENCE_MS})",
    "LateArrival(second, 30)": "LateArrival(second, 15)",
}


def statement():
    sql = GUIDE.read_text().partition("## A silent sensor")[2].split("```")[1].removeprefix("sql")
    assert all(old in sql for old in CHANGES), "the guide's statement has changed"
    return re.sub("|".join(map(re.escape, CHANGES)), lambda found: CHANGES[found[0]], sql)


def start(run):
    """Before the devices, and once the cluster stores the state of rules."""
    factory = run.factory
    if not factory.lines:
        return
    action = {"function": "republish", "args": {"topic": RESULTS, "payload": "${.}", "qos": 2}}
    for node in factory.nodes:
        run.retry(lambda: f"cluster_feature_level level={THIS_LEVEL}" in node.log_text(), f"{node.name} does not reach the feature level")
    run.retry(lambda: factory.request(factory.nodes[0], "POST", "/rules", {"id": RULE, "sql": statement(), "actions": [action]}),
              "the job cannot be created")
    for node in factory.nodes:
        run.retry(lambda: node.get(f"/rules/{RULE}"), f"{node.name} does not have the job")


def read_lake(run):
    rows = [(topic, json.loads(payload)) for topic, payload in run.factory.lake.read_readings() if topic.endswith((*SENSORS, RESULTS))]
    run.record.silences = [body for topic, body in rows if topic == RESULTS]
    run.record.sensor_readings = [(topic, body["ts"], body["value"]) for topic, body in rows if topic != RESULTS and body["quality"] == "good"]


def finish(run):
    """The devices are gone, so every sensor falls silent. Then the job goes too, so that the counters stand still."""
    factory, record = run.factory, run.record
    if not factory.lines:
        return
    record.site_clock_steps = {site.name: site.clock_steps[0][0] for site in factory.sites if site.clock_steps}
    record.node_clock_steps = [step for node in factory.machines for step in node.clock_steps]
    deadline, read_began = run.clock.now + PATIENCE_S, run.clock.now
    while read_began < deadline and (not record.sensor_readings or any(silences.violations(record))):
        run.sleep(10)
        read_began = run.clock.now
        read_lake(run)
    run.retry(lambda: factory.request(factory.nodes[0], "DELETE", f"/rules/{RULE}"), "the job cannot be deleted")
