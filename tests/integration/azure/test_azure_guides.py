"""The first example of each page on an Azure connector delivers the record that the page shows."""
import base64
import gzip
import json
import re
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.azure import iot
from support.azure.lake import Lake
from support.devices.press import press_two_parts
from support.devices.station import ModbusStation
from support.nodes.broker import not_in_static_file
from support.nodes.guide import blocks_of, missing_lines, run_guide
from support.servers.modbus import Relay

pytestmark = pytest.mark.slow


@pytest.fixture
def name():
    """Of a hub, device or container. The simulators are shared with other tests."""
    return f"guide-{uuid.uuid4().hex[:12]}"


def assert_shown(folder, record):
    """The guide's fixture has saved the page's `json` block."""
    assert missing_lines((folder / "work/shown.json").read_text().splitlines(), record) == [], record


@pytest.mark.xdist_group("azure_services")
def test_event_hubs_guide(cloud, hubs, name, tmp_path):
    not_in_static_file("Kafka")
    hubs.create(name)
    run_guide("azure/event-hubs.md: Event Hubs", tmp_path, {"HUB": name, "SIMULATOR": hubs.connector(cloud.identity(name, "workload_identity"))})
    [event] = hubs.read(name)
    assert_shown(tmp_path, event["payload"])


@pytest.mark.xdist_group("azure_services")
def test_failover_guide(cloud, hubs, name, tmp_path):
    not_in_static_file("Kafka")
    hubs.create(name)
    run_guide("azure/failover.md: What the broker does", tmp_path, {
        "HUB": name, "SIMULATOR": hubs.connector(cloud.identity(name, "workload_identity")),
        "SECOND_NAMESPACE": f"localhost:{hubs.port}", "EXAMPLE": blocks_of("azure/event-hubs.md: Event Hubs")[0][0]})
    [event] = hubs.read(name)
    assert_shown(tmp_path, event["payload"])


@pytest.mark.xdist_group("iot")
def test_iot_hub_guide(cloud, name, tmp_path):
    hub = iot.iot_hub(cloud)
    hub.setIdentity(name, {"key": iot.key_of(name)})
    run_guide("azure/iot-hub.md: Send to IoT Hub as one device", tmp_path, {
        "SIMULATOR": iot.endpoint(hub), "CONNECTION_STRING": f"HostName={iot.HOSTNAME};DeviceId={name};SharedAccessKey={iot.key_of(name)}"})
    [message] = iot.payloads(hub.messages(name))
    assert_shown(tmp_path, message.decode())


@pytest.mark.xdist_group("lake")
def test_lake_guide(cloud, name, tmp_path):
    lake = Lake.of(cloud)
    lake.azurite.createContainer(name)
    run_guide("azure/lake.md: JSON Lines", tmp_path, {"CONTAINER": name, "SIMULATOR": lake.connector(cloud.identity(name, "workload_identity"))})
    [path] = [blob["name"] for blob in lake.blobs(name)]
    assert re.fullmatch(r"raw/dt=[\d-]+/hh=\d\d/events/[^/]+\.jsonl\.gz", path)
    assert_shown(tmp_path, gzip.decompress(lake.read(name, path)).decode())


@pytest.mark.xdist_group("lake")
def test_trace_a_part_guide(cloud, name, tmp_path):
    """It runs pymodbus."""
    lake, work = Lake.of(cloud), tmp_path / "work"
    lake.azurite.createContainer(name)
    with ModbusStation() as plc, Relay(plc.port) as relay, ThreadPoolExecutor(1) as program:
        pressing = program.submit(press_two_parts, plc, relay, work / "started")
        run_guide("connect/trace-a-part.md", tmp_path, {
            "PLC": f"127.0.0.1:{relay.port}", "CONTAINER": name, "SIMULATOR": lake.connector(cloud.identity(name, "workload_identity"))})
        pressing.result()
    assert len((work / "alarms.txt").read_text().splitlines()) == 2
    [curve] = json.loads((work / "dashboard.json").read_text())["data"]
    assert json.loads(base64.b64decode(curve["payload"]))["torque"] == [8.5, 24.5, 47.5, 55.5, 52.5]
    assert_shown(tmp_path, "".join(gzip.decompress(lake.read(name, blob["name"])).decode() for blob in lake.blobs(name)))
