"""The driver modbus with devices as plants have them: serial servers, damaged frames, pauses, missing functions and holes."""
import os
import threading
import tty

import pytest

from support.devices.modbus_quirks import QuirkyDevice
from support.nodes.ctl import run
from support.opcua.station import Station
from support.servers.modbus import tcp_server
from support.waiting import eventually

pytestmark = pytest.mark.xdist_group("modbus_devices")


@pytest.fixture(scope="module")
def station():
    with Station() as broker:
        yield broker


def device(where, addresses, settings=""):
    """where: a port, or the settings of a serial line. The tag of address n is tn."""
    line = f'tcp = "127.0.0.1:{where}"' if isinstance(where, int) else where
    tags = "\n".join(f"tags.t{n} {{ address = {n}, writable = true }}" for n in addresses)
    return lambda name, topic: (f'devices.{name} {{ driver = modbus, topic = "{topic}", {line}, period = 50ms, timeout = 10m\n'
                                f"writers = [scada]\n{tags}\n{settings} }}\n")


def reads_of_later_cycles(slave):
    first = len(slave.requests)
    eventually(lambda: len(slave.requests) > first + 20)
    return {(request.address, request.count) for request in slave.requests[first:]}


def test_pymodbus_is_read_and_written_with_rtu_frames_over_tcp(station):
    with tcp_server([5, 6, 7], "rtu") as port, station.reading(device(port, [0, 2], """framing = rtu, write_function = 16
            tags.coil { table = coil, address = 0, writable = true, write_function = 15 }""")) as plant:
        assert [plant.until(tag)["value"] for tag in ("t0", "t2", "coil")] == [5, 7, False]
        for tag, value in (("t2", 300), ("coil", True)):
            assert plant.command(tag, value)["result"] == "ok"
            plant.until(tag, value=value)


def test_a_string_with_one_character_in_each_register_is_bad(station):
    registers = {"low": [0x004D, 0x006F], "high": [0x4D00, 0x6F00], "short": [0x4D00, 0], "rest": [0x4D6F, 0x0078], "empty": [0, 0]}
    tags = "\n".join(f"tags.{name} {{ address = {2 * i}, type = string, length = 4 }}" for i, name in enumerate(registers))
    with tcp_server([word for words in registers.values() for word in words]) as port, station.reading(device(port, [], tags)) as plant:
        readings = [plant.until(name) for name in registers]
    assert [r.get("reason", r["value"]) for r in readings] == ["wide_string", "wide_string", "M", "Mo", ""]


def test_a_damaged_answer_is_read_again_without_waiting_for_the_timeout(station):
    ours, theirs = os.openpty()
    tty.setraw(theirs)
    line = f'rtu {{ device = "{os.ttyname(theirs)}", parity = none }}'
    with QuirkyDevice("rtu") as slave:
        threading.Thread(target=slave.serve_line, args=(ours,), daemon=True).start()
        for where, settings in ((line, ""), (slave.port, "framing = rtu")):
            with station.reading(device(where, [1, 2], settings)) as plant:
                plant.until("t1", quality="good")
                for value, damage in enumerate((lambda f: f[:-1] + bytes([f[-1] ^ 1]), lambda f: b"\x77" + f[1:], lambda f: f[:-1]), 100):
                    slave.damage += [damage, damage]
                    eventually(lambda: not slave.damage)
                    slave.written[1] = value
                    plant.until("t1", value=value)
                assert plant.seen["state"] == [{"state": "online"}] and {r["quality"] for r in plant.seen["t1"]} == {"good"}
                slave.damage += [lambda f: f[:-1] + bytes([f[-1] ^ 1])] * 100
                plant.until("state", state="offline")
                slave.damage.clear()
    os.close(theirs)
    os.close(ours)
    assert "wrong CRC" in station.log_text()


@pytest.mark.slow
def test_a_device_that_ignores_its_first_second_is_asked_again_on_the_same_connection(station):
    with QuirkyDevice(deaf_s=1) as slave, station.reading(device(slave.port, [1], "timeout = 5s")) as plant:
        plant.until("t1", value=1)
        assert slave.accepted == 1


@pytest.mark.parametrize("framing", ["tcp", "rtu"])
def test_requests_keep_the_pause(station, framing):
    with QuirkyDevice(framing) as slave, station.reading(device(slave.port, [1, 500], f"framing = {framing}, pause = 100ms")) as plant:
        plant.until("t500", value=500)
        assert plant.command("t1", 9)["result"] == "ok"
        plant.until("t1", value=9)
    assert min(request.idle_s for request in slave.requests[1:]) >= 0.1


def test_a_device_without_function_6_is_written_with_16(station):
    with QuirkyDevice(functions=(3, 16)) as slave, station.reading(device(slave.port, [1, 2], "tags.t2.write_function = 16")) as plant:
        plant.until("t1")
        assert [plant.command(tag, 77)["result"] for tag in ("t1", "t2")] == ["failed", "ok"]
        assert slave.written == {2: 77}


@pytest.mark.parametrize("settings, reads", [("", {(0, 119)}), ("max_hole = 0", {(n, 1) for n in range(0, 120, 2)})])
def test_one_request_reads_across_small_holes(station, settings, reads):
    with QuirkyDevice() as slave, station.reading(device(slave.port, range(0, 120, 2), settings)) as plant:
        assert [plant.until(f"t{n}")["value"] for n in range(0, 120, 2)] == list(range(0, 120, 2))
    assert {(request.address, request.count) for request in slave.requests} == reads


def test_a_hole_that_the_device_refuses_is_not_read_again(station):
    with QuirkyDevice(refused=[31]) as slave, station.reading(device(slave.port, range(0, 120, 2))) as plant:
        assert [plant.until(f"t{n}")["value"] for n in range(0, 120, 2)] == list(range(0, 120, 2))
        reads = reads_of_later_cycles(slave)
    assert len(reads) <= 7 and not any(address <= 31 < address + count for address, count in reads)


@pytest.mark.slow
def test_holes_that_the_device_ignores_are_not_read_again(station):
    with QuirkyDevice(ignored=[1, 3]) as slave, station.reading(device(slave.port, [0, 2, 4], "timeout = 3s")) as plant:
        assert [plant.until(f"t{n}")["value"] for n in (0, 2, 4)] == [0, 2, 4]
        assert reads_of_later_cycles(slave) == {(0, 1), (2, 1), (4, 1)}


def test_check_refuses_two_framings_at_one_address(tmp_path):
    (tmp_path / "f").write_text('devices.a { driver = modbus, topic = a, tcp = "127.0.0.1:1" }\n'
                                'devices.b { driver = modbus, topic = b, tcp = "127.0.0.1:1", framing = rtu, unit_id = 0 }')
    report = run("check", "-c", "f", cwd=tmp_path).stdout
    assert "b.framing: the device a uses this address" in report and "b.unit_id: must be a whole number from 1 to 247" in report
