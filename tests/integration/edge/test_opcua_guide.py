"""The guides that read an S7-1500 work as printed. They use fixed ports, so each has a network namespace of its own."""
import pytest

from support.nodes.guide import run_guide
from support.opcua.plc import PASSWORD, USERNAME, Plc, require_driver


@pytest.mark.slow
def test_opcua_guide(own_network, tmp_path):
    require_driver()
    with Plc() as plc:
        plc.add("Line.Speed", "Int16", 2950)
        run_guide("connect/opcua.md: Example", tmp_path, {"PORT": str(plc.port), "PLC_CERTIFICATE": str(plc.certfile), "PLC_PASSWORD": PASSWORD})


@pytest.mark.slow
def test_s7_1500_guide(own_network, tmp_path):
    require_driver()
    with Plc() as plc:
        plc.add("Line.Speed", "Int16", 2950)
        plc.add("Line.Motor", "Motor", {"Speed": 1.5, "Running": True, "Name": "M1"})
        run_guide("connect/s7-1500.md", tmp_path, {"PLC": f"127.0.0.1:{plc.port}", "PLC_PASSWORD": PASSWORD})


@pytest.mark.slow
def test_guide_to_replacing_a_gateway(own_network, tmp_path):
    require_driver()
    with Plc() as plc:
        run_guide("deploy/replace-gateway.md: A gateway that reads OPC UA", tmp_path,
                  {"PLC_URL": f"opc.tcp://127.0.0.1:{plc.port}", "PLC_CERTIFICATE": str(plc.certfile), "PLC_USER": USERNAME, "PLC_PASSWORD": PASSWORD})
    assert not (tmp_path / "work/spare/devices/opcua/client.der").exists()
