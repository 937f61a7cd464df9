"""In the secure profile a full queue, its age or a size limit ends no acknowledged message."""
import pytest

from support.mqtt.durable_steps import numbered, payloads, send
from support.mqtt.mqtt_raw import publish
from support.nodes.api import Api
from support.nodes.broker import SECURE, Broker, is_static
from support.nodes.cluster import Cluster
from support.nodes.data_path import DataPath, action
from support.nodes.federation_peers import Site, accepting, client, linking, retained
from support.nodes.ports import free_port
from support.servers.authority import Authority
from support.waiting import eventually

QUOTA_EXCEEDED, IMPLEMENTATION_SPECIFIC = 0x97, 0x83
DAY = 86400
SMALL = "node.workers = 1, durable.shards = 1\n"


@pytest.mark.parametrize("conf, code", [("", QUOTA_EXCEEDED), ("durable.small_footprint = true", 0),
                                        ("actions.http.erp.resource_opts.overflow = isolate", 0)])
def test_a_full_action_queue_refuses_although_a_tool_watches_except_on_a_gateway(conf, code):
    code = 0 if is_static() else code    # the static file is always a gateway
    dead = action("http", "erp", f'url = "http://127.0.0.1:{free_port()}"', "", "max_buffer_records = 1")
    with DataPath(SECURE + SMALL + dead + conf) as b, client(b, "tool", "#"), client(b, "plc") as plc:
        assert plc.publish("erp/t", b"first", 1).code == 0
        eventually(lambda: "action_queue_full/http:erp" in b.alarms())
        assert [plc.publish(topic, b"second", 1).code for topic in ("erp/t", "other/t")] == [code, 0]
        assert b.metric("http:erp", "dropped.queue_full") == (code == 0)


@pytest.mark.slow
@pytest.mark.feature
def test_the_full_link_of_a_cluster_refuses_and_the_full_queue_of_a_site_does_not(tmp_path):
    authority, limit = Authority(tmp_path, "sites"), "queues.normal.max_bytes = 4KB"
    link = linking(authority, "region", f"127.0.0.1:{free_port()}", 'up = [{ topic = "up/#" }], ' + limit, "standby")
    with Cluster(1, SECURE + SMALL + accepting(authority) + f"federation.accept {{ {limit} }}" + link) as (cloud,), \
            Site(authority, "dead", cloud, 'down = [{ topic = "plant/dead/#" }]') as site:
        site.connect()
        site.cut()
        with client(cloud, "tool", "#", qos=0), client(cloud, "mes") as mes:
            eventually(lambda: mes.publish("up/t", bytes(3000), 1).code == QUOTA_EXCEEDED)
            codes = set()
            eventually(lambda: codes.add(mes.publish("plant/dead/t", bytes(3000), 1).code) or "federation_message_dropped" in cloud.log_text())
        assert codes == {0} and "federation_message_dropped peer=standby" not in cloud.log_text()


def test_queues_keep_every_job_and_last_values_stay():
    with Broker(SECURE + SMALL + "streams.enable = true") as b:
        api = Api(b).login()
        assert api.post("/queues", {"name": "posted", "topic_filter": "jobs"}).status == 200
        assert api.post("/streams", {"name": "newest", "topic_filter": "jobs", "is_lastvalue": True}).status == 200
        client(b, "", "$queue/subscribed/jobs").disconnect()
        send(b, "jobs", numbered(10))
        b.advance_clock(8 * DAY)
        b.advance_clock(5)
        for name, expected in (("$queue/posted", numbered(10)), ("$queue/subscribed", numbered(10)), ("$stream/newest@earliest", [b"9"])):
            with client(b, "", name) as reader:
                assert payloads(reader.message() for _ in expected) == expected


def test_a_large_retained_message_replaces_the_older_one():
    with Broker(SECURE + SMALL + "mqtt.max_packet_size = 10MB") as b:
        send(b, "recipe", [b"old", bytes(1_500_000)], retain=True)
        with client(b, "", "recipe") as reader:
            assert len(reader.message().payload) == 1_500_000


def test_a_retained_message_above_a_written_limit_is_refused():
    with Broker(SECURE + SMALL + "retainer.max_payload_size = 3B") as b, client(b, "new") as new, client(b, "old", version=4) as old:
        assert [new.publish("recipe", text, 1, retain=True).code for text in (b"old", b"newer")][1] == IMPLEMENTATION_SPECIFIC
        old.send_bytes(publish("recipe", b"newer", 1, 1, 4, retain=True))
        assert old.expect_close() == []
        assert Api(b).login().post("/publish", {"topic": "recipe", "payload": "newer", "qos": 1, "retain": True}).status >= 400
        assert retained(b, "recipe") == {"recipe": b"old"} and "setting=retainer.max_payload_size" in b.log_text()


def test_a_retained_message_that_a_site_has_acknowledged_replaces_the_older_one_above_the_limit(tmp_path):
    authority = Authority(tmp_path, "sites")
    with Broker(SECURE + SMALL + accepting(authority) + "retainer.max_payload_size = 3B") as cloud, \
            Site(authority, "gw", cloud, 'up = [{ topic = "plant/gw/#" }]') as site:
        site.connect()
        send(site.broker, "plant/gw/recipe", [b"old", b"newer"], retain=True)
        eventually(lambda: retained(cloud, "plant/gw/recipe") == {"plant/gw/recipe": b"newer"})
