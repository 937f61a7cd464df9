"""IoT Hub from a nanomq.conf. MAINSPRING_BIN may name the static edge binary."""
import pytest

from support.azure import iot
from support.nodes.edge import LOOPBACK, Edge, mqtt
from support.waiting import eventually

pytestmark = pytest.mark.xdist_group("iot")    # one process starts the simulators and passes the SDKs through them


def test_an_edge_broker_is_provisioned_and_sends_and_receives(cloud):
    hub = iot.iot_hub(cloud)
    hub.enrollGroup("edge-", iot.key_of("sites"))
    with Edge(LOOPBACK + f'''mainspring {{
        connectors.azure_iot_hub.site {{ {iot.by_dps(hub)}, device_id = edge-north, group_key = "{iot.key_of("sites")}" }}
        actions.azure_iot_hub.up {{ connector = site }}
        sources.azure_iot_hub.down {{ connector = site }}
        rule_engine.rules.up {{ sql = "SELECT topic, payload FROM \\"plant/#\\"", actions = ["azure_iot_hub:up"] }}
        rule_engine.rules.down {{ sql = "SELECT * FROM \\"$bridges/azure_iot_hub:down\\"", actions = [{{ function = relay }}] }}
    }}''') as edge, mqtt(edge.port(), "plc", "iothub/edge-north/messages") as plc:
        plc.publish("plant/press", "21.5", qos=1)
        assert iot.payloads(eventually(lambda: hub.messages("edge-north"))) == [b"21.5"]
        hub.sendToDevice("edge-north", "stop")
        assert plc.message().payload == b"stop"
