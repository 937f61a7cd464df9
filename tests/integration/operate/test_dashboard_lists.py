"""The dashboard sorts clients, shows each node's free disk, pages through actions, and shows a large payload whole."""
import base64
import json
import re
import subprocess
import time

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.broker import ROOT, Broker

PASSWORD = "change-me-1"
SETTINGS = f'profile = secure\ndashboard.default_password = "{PASSWORD}"'
LIMIT = 256 * 1024


def test_the_explorer_keeps_a_large_payload_of_a_single_topic():
    with Broker(SETTINGS) as b, Client(b.port()) as client:
        api = Api(b).login("admin", PASSWORD)
        client.connect("oven", keepalive=0)
        for size in (LIMIT, LIMIT + 1):
            api.get("/topic_explorer", topic="large")
            client.publish("large", "x" * size, 1)
            [row] = api.get("/topic_explorer", topic="large", detail="large").json["data"]
            assert (row["payload_bytes"], len(base64.b64decode(row["payload"]))) == (size, LIMIT)


@pytest.mark.slow
def test_the_pages_in_chromium(tmp_path):
    actions = f'\nconnectors.disk_log.file.filepath = "{tmp_path}/log"\n' + "".join(f"actions.disk_log.a{i}.connector = file\n" for i in range(53))
    with Broker(SETTINGS + actions) as b, Client(b.port()) as client:
        client.connect("oven", keepalive=0)
        for name, queued in (("a", 1), ("b", 3), ("c", 2)):
            subprocess.run(["mosquitto_sub", "-h", "127.0.0.1", "-p", str(b.port()), "-i", name, "-c", "-q", "1", "-t", name, "-E"], check=True, timeout=60)
            for _ in range(queued):
                client.publish(name, "1", 1)
        with subprocess.Popen(["node", ROOT / "tests/support/js/dashboard_lists.js", f"http://127.0.0.1:{b.api_port()}", PASSWORD],
                              stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as walk:
            while walk.poll() is None:    # the script has its own time limit
                client.publish("large", "x " * 5000 + "the end", 1)
                time.sleep(0.5)
            assert walk.returncode == 0
            seen = json.load(walk.stdout)
    assert seen["errors"] == [] and re.fullmatch(r"[\d.,]+\s[MGT]B", seen["disk"])
