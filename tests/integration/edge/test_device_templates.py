"""Forty machines share a template in a nanomq.conf, and one of them rests. docs/connect/devices.md"""
import json

from support.devices.station import ModbusStation
from support.nodes.ctl import ask, ok
from support.nodes.edge import LOOPBACK, Edge, mqtt
from support.nodes.ports import free_port
from support.waiting import eventually


def devices_of(edge: Edge) -> dict[str, dict]:
    return {device["name"]: device for device in json.loads(ok(edge, "devices", "list", "--json"))}


def test_devices_follow_their_template_and_a_disabled_one_has_no_alarm() -> None:
    with ModbusStation() as plc:
        machines = "".join(f'devices.m{n} {{ template = press, topic = "plant/m{n}", tcp = "127.0.0.1:{plc.port}" }}\n' for n in range(39))
        with Edge(LOOPBACK + f"""mainspring {{
                device_templates.press {{ driver = modbus, retain = true, period = 10s, tags.speed {{ address = 3, unit = rpm }} }}
                {machines}devices.m1.tags.speed.unit = Hz
                devices.off {{ template = press, topic = "plant/off", tcp = "127.0.0.1:{free_port()}", enable = true }}\n}}\n""") as edge:
            def unit_of(name: str) -> str:
                with mqtt(edge.port(), "reader", f"plant/{name}/speed") as reader:
                    return json.loads(reader.message().payload)["unit"]

            assert (unit_of("m0"), unit_of("m1"), unit_of("m38")) == ("rpm", "Hz", "rpm")
            edge.change("unit = rpm", "unit = mm")
            eventually(lambda: (unit_of("m0"), unit_of("m1"), unit_of("m38")) == ("mm", "Hz", "mm"))

            eventually(lambda: "device_offline/off" in ok(edge, "alarms", "list"))
            edge.change("enable = true", "enable = false")
            eventually(lambda: devices_of(edge)["off"].get("reason") == "disabled")
            assert "device_offline" not in ok(edge, "alarms", "list")
            with mqtt(edge.port(), "reader", "plant/off/state") as reader:
                eventually(lambda: json.loads(reader.message().payload)["reason"] == "disabled")
            edge.change("enable = false", "enable = true")
            eventually(lambda: "device_offline/off" in ok(edge, "alarms", "list"))

            edge.conf_file.write_text(edge.conf_file.read_text().replace("m2 { template = press", "m2 { template = prss"))
            refused = ask(edge, "conf", "reload")
            assert refused.returncode != 0 and "device_templates has no section prss" in refused.stdout + refused.stderr
