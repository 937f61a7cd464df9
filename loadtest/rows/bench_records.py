"""The rows "devices-record-..." of bench.py: the time from a PLC's trigger to the acknowledgement of its part."""
import random
import statistics
import subprocess
import sys
from functools import partial
from pathlib import Path

from brokers import DurableMainspring, Mainspring, RunFailed
from rows.bench_devices import GATEWAY
from table import Line, Options

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from support.devices import snap7  # noqa: E402
from support.devices.station import ModbusStation, OpcUaStation, PartStation, S7Station  # noqa: E402
from support.opcua.plc import has_driver  # noqa: E402
from support.waiting import eventually  # noqa: E402

PERIOD_MS, BEYOND_PERIOD_MS_MAX = 50, 20
STATIONS: dict[str, type[PartStation]] = {"Modbus": ModbusStation, "S7comm": S7Station, "OPC UA": OpcUaStation}


def ctl(broker: DurableMainspring, *words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([str(Mainspring.binary), "ctl", "--data", str(broker.folder / "data"), *words],
                          capture_output=True, text=True, timeout=60, check=False)


def make_part(plc: PartStation) -> None:
    count = len(plc.made()) + 1
    plc.make(1, pause_s=random.uniform(2, 3) * PERIOD_MS / 1000)    # so that the next trigger falls anywhere in a period
    eventually(lambda: len(plc.acknowledged()) == count, pause=PERIOD_MS / 1000)


def require_station(kind: type[PartStation]) -> None:
    if kind is OpcUaStation and not has_driver(Mainspring.binary):
        raise RunFailed("OPC UA is not in this build")
    if kind is S7Station and not snap7.library():
        raise RunFailed("Snap7 is not installed")


def row_record(protocol: str, options: Options) -> list[Line]:
    require_station(STATIONS[protocol])
    with STATIONS[protocol]() as plc:
        conf = GATEWAY + "streams.enable = true\n" + plc.device("press", "plant/press", f"period = {PERIOD_MS}ms")
        with DurableMainspring(None, "tcp", conf) as broker:
            eventually(lambda: ctl(broker, "streams", "create", "parts", "plant/+/records/#").returncode == 0)
            for _ in range(1 + options.of(500, 20)):
                make_part(plc)
    waits_ms = [1000 * wait_s for wait_s in plc.waits_s[1:]]    # the first includes the connection
    beyond_ms = statistics.quantiles(waits_ms, n=100, method="inclusive")[98] - PERIOD_MS
    work = f"{protocol}, polled every {PERIOD_MS} ms: trigger to acknowledgement"
    return [Line(f"{work}, median", f"{statistics.median(waits_ms):.1f} ms"),
            Line(f"{work}, p99 beyond the period", f"{beyond_ms:.1f} ms", f"{BEYOND_PERIOD_MS_MAX} ms", beyond_ms < BEYOND_PERIOD_MS_MAX)]


RUNS = {"devices-record-modbus": partial(row_record, "Modbus"),
        "devices-record-s7": partial(row_record, "S7comm"),
        "devices-record-opcua": partial(row_record, "OPC UA")}
