"""The dashboard's rule list shows a rule that loses its records."""
import json
import subprocess

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.broker import ROOT, Broker

RULES = """
rule_engine.rules.good { sql = "SELECT * FROM \\"t\\" WHERE qos = 2", actions = [{ function = console }] }
rule_engine.rules.typo { sql = "SELECT * FROM \\"t\\"", actions = ["pgsql:hott"] }
"""


@pytest.mark.slow
def test_a_missing_action_marks_its_rule_and_discarded_records_have_a_column():
    with Broker(RULES) as b, Client(b.port()) as c:
        c.connect("press")
        for _ in range(3):
            c.publish("t", b"x", 1)
        b.barrier()
        rules = json.loads(subprocess.check_output(["node", ROOT / "tests/support/js/dashboard_rules.js",
                                                    f"http://127.0.0.1:{b.api_port()}/"], stdin=subprocess.DEVNULL, timeout=300))
    shown = {name: [row[column] for column in ("Status", "No result", "Discarded")] for name, row in rules.items()}
    assert shown == {"good": ["running", "3", "0"], "typo": ["failingrule typo names the action pgsql:hott, which does not exist", "0", "3"]}
