"""The press of docs/connect/trace-a-part.md."""
from pathlib import Path

from support.devices.station import ModbusStation
from support.servers.modbus import Relay
from support.waiting import eventually

START_TIMEOUT_S = 180


def press_two_parts(plc: ModbusStation, relay: Relay, started: Path) -> None:
    """Each value stays until the driver has polled it."""
    def show(**values: int) -> None:
        plc.set(**values)
        polls = len(relay.requests)
        eventually(lambda: sum(request.count > 1 for request in relay.requests[polls:]) >= 3)

    eventually(started.exists, START_TIMEOUT_S)
    for count, steps in enumerate(([(85, 70), (245, 81), (475, 78), (555, 82), (525, 74)], [(95, 79), (515, 76)]), 1):
        show(serial=4710 + count)
        for torque, temperature in steps:
            show(torque=torque, temperature=temperature)
        plc.set(count=count)
        eventually(lambda: count in plc.writes("count_ack"))
        show(serial=0)
        show(torque=0)
