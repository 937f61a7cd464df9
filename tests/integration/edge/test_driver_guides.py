"""The examples of the device drivers and of the tag import work as printed."""
import struct

import pytest

from support.devices import snap7
from support.devices.hart_ip import Gateway, HartIp, Instrument
from support.devices.quantumx import QuantumX, Signal
from support.nodes.guide import run_guide

METRES = 45    # HART's code of the unit


def test_s7comm_guide(own_network, tmp_path):
    if not snap7.library():
        pytest.skip("Snap7 is not installed")
    with snap7.Snap7({10: 100, "M": 16}) as cpu:
        cpu.write(10, 4, struct.pack(">f", 180.5))
        run_guide("connect/drivers.md: S7comm", tmp_path, {"PORT": str(cpu.port)})


def test_hart_ip_guide(own_network, tmp_path):
    level = Instrument(2, "LT-101")
    level.values["pv"] = (METRES, 4.25)
    with HartIp(Gateway(1, sub_devices=[level]), keys={"edge-basel": bytes(range(16))}) as gateway:
        run_guide("connect/drivers.md: HART-IP", tmp_path, {"PORT": str(gateway.port)})


def test_quantumx_guide(own_network, tmp_path):
    with QuantumX({"AnalogIn_Connector1.Signal1": Signal([4.0, 0, 0, 0, -4.0, 0, 0, 0])}) as daq:
        run_guide("connect/drivers.md: QuantumX", tmp_path, {"PORT": str(daq.port)})


def test_tag_import_guide(tmp_path):
    run_guide("connect/tag-import.md: Example", tmp_path)
