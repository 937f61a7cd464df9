"""A repair gives the messages that no connection publishes their first IDs."""
from support.nodes.completeness import ACTION, Cloud
from support.nodes.ctl import ok
from support.nodes.data_path import rule
from support.nodes.federation_peers import await_log, client, send_all
from support.waiting import eventually


def test_delayed_messages_and_wills_keep_their_distinct_ids(tmp_path):
    def await_records(count):
        eventually(lambda: len(cloud.records()) == count)
        return [(record["id"], record["topic"], record["publish_received_at"]) for record in cloud.records()]

    conf = rule("r", 'SELECT id, topic, publish_received_at FROM "plant/#"', ACTION) + 'federation.repair.topic_filter = "plant/#"\n'
    wills = ({"topic": "plant/will"}, {"topic": "$delayed/1/plant/delayed_will"}, {"topic": "plant/later_will", "properties": {"will_delay_interval": 1}})
    with Cloud(tmp_path, conf, sites="") as cloud:
        await_log(cloud.broker, "repair_stream_ready")
        with client(cloud.broker, "device") as device:
            assert max(send_all(device, [("$delayed/1/plant/t", "equal")] * 6)) < 0x80
        assert cloud.api.post("/publish", {"topic": "$delayed/1/plant/rest", "payload": "x", "qos": 1}).status < 300
        for n, will in enumerate(wills):
            client(cloud.broker, f"lost{n}", durable=True, will=will | {"qos": 1}).close()
        live = await_records(10)
        assert len({record[0] for record in live}) == 10
        ok(cloud.broker, "federation", "repair", "$direct", ACTION, "earliest")
        assert sorted(await_records(20)[10:]) == sorted(live)
