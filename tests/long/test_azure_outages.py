"""Azure's slow cases: a consumer group needs seconds for each rebalance, and a silent vault a whole timeout."""
import pytest

from support.azure.cloud import Cloud, secret_of
from support.azure.egress import EgressProxy
from support.azure.event_hubs import EventHubs
from support.azure.services import key_vault_conf, start_key_vault
from support.nodes.data_path import DataPath, rule
from support.servers.targets import HttpServer
from support.waiting import eventually

SOURCE = "azure_event_hub_consumer:orders"


@pytest.fixture(scope="module")
def cloud():
    with Cloud() as started, started.inside():
        yield started


def test_the_consumer_loses_nothing_to_an_expired_token_a_revoked_secret_a_proxy_outage_or_kill_9(cloud):
    hubs = EventHubs(cloud)
    hubs.create("orders")
    with EgressProxy("http") as proxy, HttpServer() as server:
        conf = f"""
connectors.azure_event_hub_consumer.orders {{ {hubs.connector(cloud.identity("orders"))}, proxy = "{proxy.url}" }}
sources.azure_event_hub_consumer.orders {{ connector = orders, parameters {{ topic = orders, offset_reset_policy = earliest }} }}
connectors.http.out.url = "{server.url}"
actions.http.out {{ connector = out, parameters.body = "${{value}}" }}
""" + rule("orders", f'SELECT value FROM "$bridges/{SOURCE}"', "http:out")

        def await_orders(*orders):
            eventually(lambda: list(dict.fromkeys(request[3].decode() for request in server.requests)) == list(orders))

        with DataPath(conf) as b:
            hubs.write("orders", "1")
            await_orders("1")
            cloud.entra.expireTokens("orders")
            hubs.write("orders", "2")
            await_orders("1", "2")
            cloud.entra.setApp("orders", {"secret": "the-next-secret"})
            cloud.entra.expireTokens("orders")
            eventually(lambda: "AADSTS7000215" in b.status(SOURCE, "sources")[1])
            proxy.stop()
            b.change(secret_of("orders"), "the-next-secret")
            hubs.write("orders", "3")
            eventually(lambda: f"proxy 127.0.0.1:{proxy.port}" in b.status(SOURCE, "sources")[1])
            b.kill9()
            proxy.start()
            b.start()
            await_orders("1", "2", "3")


def test_a_start_waits_only_once_for_a_silent_vault(cloud):
    vault = start_key_vault(cloud)
    names = [f"secret-{n}" for n in range(6)]
    conf = key_vault_conf(vault, cloud.identity("silent"), "timeout = 2s")
    for name in names:
        vault.setSecret(name, "value")
        conf += f'connectors.mqtt.{name} {{ server = "127.0.0.1:1", password = "azurekv://plant/{name}" }}\n'
    vault.inject({"path": "/plant/", "hang": "before"})
    with DataPath(conf) as b:
        assert all(f"azurekv://plant/{name}: Timeout was reached" in b.log_text() for name in names)
        b.advance_clock(10)
        eventually(lambda: all("refused" in b.status(f"mqtt:{name}", "connectors")[1] for name in names))
