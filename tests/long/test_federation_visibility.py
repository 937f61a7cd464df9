"""What subscribers, rules and operators learn about a site: its status, its events and the reason for a refusal."""
import json

import pytest

from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.federation_peers import GRANT, Site, accepting, await_log, client, retained
from support.nodes.login import metrics
from support.nodes.plant_and_cloud import federation_of
from support.servers.authority import Authority
from support.waiting import eventually

pytestmark = pytest.mark.xdist_group("federation-visibility")

UP = 'up = [{ topic = "plant/%s/#" }]\n'


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("sites"), "sites")


@pytest.fixture(scope="module")
def cloud(authority):
    with Broker(accepting(authority, GRANT + "\nfederation.accept.sites = [basel, bern, chur]") + "node.workers = 1\ndurable.shards = 2") as broker:
        yield broker


def await_status(watcher, is_wanted):
    while not is_wanted(status := json.loads(watcher.message().payload)):
        pass
    return status


def test_the_status_follows_the_site_and_names_an_expired_certificate(authority, cloud):
    with Site(authority, "basel", cloud, UP % "basel") as site:
        watcher = client(cloud, "", "$SYS/sites/basel/status")
        site.connect()
        status = await_status(watcher, lambda s: s["connected"])
        assert (status["site"], status["state"], status["reason"]) == ("basel", "connected", "")
        eventually(lambda: b'"state":"connected"' in retained(site.broker, "$SYS/links/+/status").get("$SYS/links/cloud/status", b""))
        site.cut()
        assert await_status(watcher, lambda s: not s["connected"])["state"] == "disconnected"
        assert b'"connected":false' in retained(cloud, "$SYS/sites/basel/status")["$SYS/sites/basel/status"]

        authority.issue("basel", start=-7200, end=-3600)
        site.broker.restart()    # a running site keeps its working certificate
        site.gate.open()
        await_log(site.broker, "the site's certificate expired at 20")
        reason = await_status(watcher, lambda s: "certificate expired at 20" in s["reason"])["reason"]
        assert federation_of(cloud)["sites"][0]["reason"] == reason
        eventually(lambda: federation_of(site.broker)["links"][0]["reason"].startswith(reason))


def test_a_link_raises_the_events_of_a_receiver(authority, cloud):
    conf = """
        event_message.message_delivered = true
        rule_engine.rules.seen {
          sql = '''SELECT event, clientid, from_clientid, payload, reason FROM "$events/message_delivered", "$events/message_acked",
                   "$events/delivery_dropped" WHERE topic = 'plant/bern/t' '''
          actions = [{ function = republish, args { topic = seen, qos = 0, payload = "${event} ${clientid} ${from_clientid} ${payload}" } }]
        }""".replace("'''", '"' * 3)
    with Site(authority, "bern", cloud, UP % "bern", conf) as site:
        seen, events = client(site.broker, "", "seen", qos=0), client(site.broker, "", "$events/message_delivered", qos=0)
        plc = client(site.broker, "plc")
        plc.publish("plant/bern/t", b"late", 1, properties={"message_expiry_interval": 1})
        plc.publish("plant/bern/t", b"fresh", 1)
        site.broker.advance_clock(2)
        site.connect()
        assert [seen.message().payload for _ in range(3)] == [b"delivery.dropped cloud plc late", b"message.delivered cloud plc fresh",
                                                              b"message.acked cloud plc fresh"]
        event = await_status(events, lambda e: e["topic"] == "plant/bern/t")
        assert (event["clientid"], event["payload"]) == ("cloud", "fresh")
        assert metrics(site.broker)["delivery.dropped.expired"] == 1


def test_a_listed_site_that_has_never_connected_raises_the_alarm(cloud):
    api = Api(cloud).login()

    def messages():
        return [row["message"] for row in api.get("/alarms", activated="true").json["data"] if row["name"] == "federation_site_down/chur"]

    assert cloud.hurry_until(messages, step=5) == ["site chur is not connected: it has not connected yet"]
    assert json.loads(retained(cloud, "$SYS/sites/chur/status")["$SYS/sites/chur/status"])["connects"] == 0
