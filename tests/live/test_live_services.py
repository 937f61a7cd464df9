"""Entra ID, Key Vault, Event Hubs, Azure Monitor and PagerDuty. A test whose variables are not set fails before it connects."""
import os
import uuid

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.data_path import DataPath, action, rule


def variable(name):
    return os.environ.get(f"MAINSPRING_LIVE_{name}") or pytest.fail(f"MAINSPRING_LIVE_{name} is not set", pytrace=False)


def identity():
    return (f'entra {{ method = client_secret, tenant_id = "{variable("TENANT_ID")}", client_id = "{variable("CLIENT_ID")}", '
            f'client_secret = "{variable("CLIENT_SECRET")}" }}')


def test_key_vault():
    """A node starts only if it can read its secrets."""
    conf = f'azure_key_vault {{ {identity()} }}\nedge.rest.password = "{variable("KEY_VAULT_REFERENCE")}"'
    assert variable("KEY_VAULT_REFERENCE").startswith("azurekv://")
    with DataPath(conf) as b:
        assert not [name for name in b.alarms() if name.startswith("key_vault")]


def test_event_hubs():
    connector, hub, mark = f'bootstrap_hosts = "{variable("EVENT_HUBS_HOST")}", {identity()}', variable("EVENT_HUB"), uuid.uuid4().hex
    conf = action("azure_event_hub_producer", "out", connector, f'topic = "{hub}", message.value = "${{payload}}"')
    conf += f"""connectors.azure_event_hub_consumer.back {{ {connector} }}
sources.azure_event_hub_consumer.back {{ connector = back, parameters {{ topic = "{hub}", group_id = "live-{mark}" }} }}
""" + rule("back", f"""SELECT value FROM "$bridges/azure_event_hub_consumer:back" WHERE value = '{mark}'""",
           {"function": "republish", "args": {"topic": "back", "payload": "${value}"}})
    with DataPath(conf) as b, Client(b.port(), timeout=120) as c:
        assert c.connect("reader", keepalive=0).code == 0
        c.subscribe("back")
        b.await_connected("azure_event_hub_consumer:back", "sources")
        b.publish("device", ("out/x", mark))
        assert c.message().payload == mark.encode()


def test_azure_monitor():
    parameters = f'dcr_immutable_id = "{variable("MONITOR_DCR")}", stream = "{variable("MONITOR_STREAM")}"'
    with DataPath(action("azure_monitor_logs", "out", f'endpoint = "{variable("MONITOR_ENDPOINT")}", {identity()}', parameters)) as b:
        b.publish("device", ("out/x", "live test"))
        assert b.drained("azure_monitor_logs:out") == [] and b.metric("azure_monitor_logs:out", "success") == 1


def test_pagerduty():
    parameters = f'event_action = "${{payload}}", dedup_key = "live-{uuid.uuid4().hex}", summary = "Mainspring live test", severity = info'
    with DataPath(action("pagerduty", "out", f'integration_key = "{variable("PAGERDUTY_KEY")}"', parameters)) as b:
        b.publish("device", ("out/x", "trigger"), ("out/x", "resolve"))
        assert b.drained("pagerduty:out") == [] and b.metric("pagerduty:out", "success") == 2
