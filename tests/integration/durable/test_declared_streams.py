"""Streams and queues in the settings. docs/reference/streams.md"""
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.ctl import ask, ok
from support.nodes.edge import mqtt
from support.waiting import eventually

DAY_MS = 86_400_000
CONF = """
    streams.declared.line { topic_filter = "plant/#", data_retention_period = 3d }
    mq.declared.jobs { topic_filter = "jobs/#", max_redeliveries = 3 }
    streams.declared._parts.data_retention_period = 3650d
    devices.press {
      driver = modbus, topic = "press", tcp = "127.0.0.1:1", tags { count.address = 0, serial.address = 1 }
      records.part { trigger = count, tags = [serial] }
    }
"""


def test_they_get_the_first_message_follow_the_file_and_outlive_their_entry() -> None:
    with Broker(CONF) as broker:
        def edit(old: str, new: str) -> str:
            """What the reload objects to."""
            before = broker.conf_file.read_text()
            broker.conf_file.write_text(before.replace(old, new))
            result = ask(broker, "conf", "reload")
            if result.returncode != 0:
                broker.conf_file.write_text(before)
            return result.stdout + result.stderr if result.returncode != 0 else ""

        with mqtt(broker.port(), "sensor") as sensor:
            sensor.publish("plant/oven", b"180", qos=1)
        api = Api(broker).login()
        assert api.get("/stream/line/metrics").json["messages"] == 1
        assert api.get("/queue/jobs").json["max_redeliveries"] == 3
        eventually(lambda: api.get("/stream/_parts").json.get("data_retention_period") == 3650 * DAY_MS)

        assert edit("3d", "6d") == ""
        assert api.get("/stream/line").json["data_retention_period"] == 6 * DAY_MS
        for path in "/stream/line", "/stream/line?dry_run=true":
            assert "streams.declared" in api.put(path, {"data_retention_period": "1d"}).json["message"]
        assert "retention: unknown field" in edit("data_retention_period = 6d", "retention = 6d")
        assert "Give a unit" in edit("= 6d", "= 60")
        assert "at most streams.regular_stream_retention_period" in edit("= 6d", "= 8d")    # of the legacy profile

        assert edit("plant/#", "plant/+") == ""
        assert "topic_filter: cannot be changed" in ok(broker, "alarms", "list")
        assert api.get("/stream/line/metrics").json["messages"] == 1
        api.delete("/stream/line")
        eventually(lambda: api.get("/stream/line").json.get("topic_filter") == "plant/+")
        eventually(lambda: "collection_not_as_declared" not in ok(broker, "alarms", "list"))

        assert edit("mq.declared", "# mq.declared") == ""
        assert api.put("/queue/jobs", {"max_redeliveries": 4}).json["max_redeliveries"] == 4


def test_a_plan_warns_of_what_is_deleted() -> None:
    with Broker() as broker:
        def warnings(verb: str, text: str) -> list[str]:
            (broker.folder / "plant.conf").write_text(text)
            lines = ok(broker, "conf", verb, "--prune", broker.folder / "plant.conf").splitlines()
            return [line.removeprefix("Warning: ") for line in lines if line.startswith("Warning: The ")]

        expiry = "The stream %s deletes the messages that are older than its new retention."
        assert warnings("apply", CONF) == [expiry % "_parts"]
        assert warnings("plan", CONF.replace("3d", "4d").replace("3650d", "3651d")) == []
        assert warnings("plan", CONF.replace("3d", "2d").replace("3650d", "365d")) == [expiry % "line", expiry % "_parts"]
        assert warnings("plan", CONF.replace("max_redeliveries", "limits.max_shard_message_count")) == [
            "The queue jobs deletes the oldest messages beyond its new limits."]
        assert warnings("plan", CONF.replace("plant/#", "plant/+")) == [
            "The stream line keeps its topic filter until you delete it with its messages."]
        assert warnings("plan", CONF.partition("streams.declared._parts")[0]) == ["The device press is deleted, so it is no longer read."]
