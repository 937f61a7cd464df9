"""The guides to a cluster work as printed."""
import base64
import json
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.devices.press import press_two_parts
from support.devices.station import ModbusStation
from support.nodes.guide import TIMEOUT_S, blocks_of, missing_lines, run_guide
from support.servers.modbus import Relay
from support.waiting import eventually


@pytest.mark.slow
def test_three_nodes_guide(own_network, tmp_path):
    run_guide("deploy/three-nodes.md", tmp_path)


def press_during_the_change(plc, work):
    """Returns the serial numbers. It follows press_two_parts()."""
    eventually((work / "changing").exists, TIMEOUT_S)
    made = []
    while not (work / "changed").exists() and len(made) < 900:
        count = 3 + len(made)
        made.append(5000 + len(made))
        plc.set(serial=made[-1], count=count)
        eventually(lambda count=count: count in plc.writes("count_ack"))
        time.sleep(0.2)    # the cycle of the press
    (work / "last_serial").write_text(str(made[-1]))
    return made


def test_redundant_line_guide_with_the_parts_of_the_tracing_guide(own_network, tmp_path):
    """It runs pymodbus. The lake is away, so its rows stay in the action's queue; test_azure_guides.py delivers them."""
    (device, _), *rules, (streams, _), (find, shown), _ = blocks_of("connect/trace-a-part.md")
    cloud = "".join(text for text, _ in rules).replace("entra.method = workload_identity", 'endpoint = "http://127.0.0.1:1/a", account_key = "a2V5"')
    work = tmp_path / "work"
    with ModbusStation() as plc, Relay(plc.port) as relay, ThreadPoolExecutor(1) as program:
        pressing = program.submit(press_two_parts, plc, relay, work / "started")
        changing = program.submit(press_during_the_change, plc, work)
        run_guide("deploy/redundant-line.md", tmp_path, {
            "PLC": f"127.0.0.1:{relay.port}", "TRACE_DEVICE": device, "TRACE_RULES": cloud, "TRACE_STREAMS": streams, "TRACE_FIND": find})
        pressing.result()
        made = changing.result()
    parts = [json.loads(base64.b64decode(row["payload"])) for row in json.loads((work / "parts.json").read_text())["data"]]
    assert sorted({part["values"]["serial"] for part in parts}) == [4711, 4712, *made] and not any("missed" in part for part in parts)
    assert json.loads((work / "refused.json").read_text())["result"] == "out_of_range" and plc.writes() == [2800]
    assert (work / "returned.csv").read_text().endswith("0,3000\n")
    found = (work / "found.txt").read_text()
    assert missing_lines(shown, found) == [], found
    assert json.loads((work / "lake.json").read_text())["metrics"]["received"] >= 2
    assert "device_records_unreceived" not in (work / "alarms.json").read_text()


@pytest.mark.slow
def test_bootstrap_guide(own_network, tmp_path):
    run_guide("deploy/clustering.md: Bootstrap a cluster", tmp_path)
