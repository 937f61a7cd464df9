"""Node-RED, from tests/support/node-red, with one flow. It serves no HTTP, and contacts nothing but the flow's broker."""
import json
import os
import subprocess
from pathlib import Path

from support.nodes.broker import ROOT, _die_with_parent

PROGRAM = ROOT / "tests/support/node-red/node_modules/node-red/red.js"
SETTINGS = {
    "flowFile": "flows.json", "credentialSecret": False,
    "uiHost": "127.0.0.1", "uiPort": 0, "httpAdminRoot": False, "httpNodeRoot": False,
    "telemetry": {"enabled": False, "updateNotification": False},
    "externalModules": {"autoInstall": False, "palette": {"allowInstall": False}, "modules": {"allowInstall": False}},
    "editorTheme": {"palette": {"catalogues": []}},
    "nodesIncludes": ["10-mqtt.js"],    # the others would double the time of a start
}


class NodeRed:
    """Publishes to `answers` what it receives on `requests`. Every other field of its nodes has the editor's default."""

    def __init__(self, folder: Path, port: int, login: dict[str, str], requests: str, answers: str) -> None:
        assert PROGRAM.exists(), "Node-RED is not installed: npm ci in tests/support/node-red"
        flow = [{"id": "tab", "type": "tab"},
                {"id": "broker", "type": "mqtt-broker", "broker": "127.0.0.1", "port": port, "clientid": "", "autoConnect": True,
                 "protocolVersion": 4, "keepalive": 60, "cleansession": True, "autoUnsubscribe": True},
                {"id": "in", "z": "tab", "type": "mqtt in", "broker": "broker", "topic": requests, "qos": "2", "datatype": "auto-detect",
                 "nl": False, "rap": True, "rh": 0, "inputs": 0, "wires": [["out"]]},
                {"id": "out", "z": "tab", "type": "mqtt out", "broker": "broker", "topic": answers, "qos": "", "retain": "", "wires": []}]
        (folder / "flows.json").write_text(json.dumps(flow))
        (folder / "flows_cred.json").write_text(json.dumps({"broker": {"user": login["username"], "password": login["password"]}}))
        (folder / "settings.js").write_text(f"module.exports = {json.dumps(SETTINGS)}\n")
        self._folder = folder

    def __enter__(self) -> "NodeRed":
        self._process = subprocess.Popen(["node", PROGRAM, "--no-telemetry", "--userDir", self._folder, "--settings", self._folder / "settings.js"],
                                         env=os.environ | {"HOME": str(self._folder)}, stdin=subprocess.DEVNULL, preexec_fn=_die_with_parent)
        return self

    def __exit__(self, *_: object) -> None:
        self._process.terminate()
        try:
            self._process.wait(60)
        finally:
            self._process.kill()
