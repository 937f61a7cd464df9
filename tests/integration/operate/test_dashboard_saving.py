"""The dashboard's one way to save: the server's consequences first, a deliberate choice after a conflict, an error at its field."""
import json
import os
import subprocess

import pytest

from support.nodes.api import Api
from support.nodes.broker import ROOT
from support.nodes.cluster import Cluster
from support.nodes.ports import free_port

PASSWORD = "change-me-1"


@pytest.mark.slow
@pytest.mark.feature
def test_two_operators_save_on_three_nodes():
    with Cluster(3, f'profile = secure\ndashboard.default_password = "{PASSWORD}"\n') as nodes:
        url, other = (f"http://127.0.0.1:{node.api_port()}/" for node in nodes[:2])
        plan = {"url": url, "other": other, "password": PASSWORD, "authorization": Api(nodes[1]).login("admin", PASSWORD).authorization,
                "silent": f"http://127.0.0.1:{free_port()}", "screenshots": os.environ.get("MAINSPRING_SCREENSHOTS")}
        script = subprocess.run(["node", ROOT / "tests/support/js/dashboard_saving.js", json.dumps(plan)],
                                stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=500, check=False)
        assert script.returncode == 0, script.stderr
