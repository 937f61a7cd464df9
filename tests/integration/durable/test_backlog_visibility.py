"""An operator sees each backlog's size and age, and is told when one is lost with its session."""
import json
import re

import pytest

from support.mqtt.durable_steps import numbered, send, subscribed
from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.ctl import ok
from support.waiting import eventually


def series(api, name):
    return {label: float(value) for label, value in
            re.findall(rf'(?m)^emqx_durable_filter_backlog_{name}{{.*filter="(.*)"}} (.*)$', api.get("/prometheus/stats").text)}


def test_metrics_and_ctl_have_the_size_and_age_of_each_backlog():
    with Broker("durable.shards = 1\nnode.workers = 1") as b:
        api, counts = Api(b).login(), {f"line/{i}": i + 1 for i in range(8)}
        for topic, count in counts.items():
            subscribed(b, topic, topic, 1)
            send(b, topic, numbered(count))
        b.advance_clock(20)
        eventually(lambda: series(api, "messages") == counts)
        assert series(api, "bytes").keys() == counts.keys() and min(series(api, "age_seconds").values()) >= 20
        rows = json.loads(ok(b, "data", "backlogs", "--json"))["data"]
        assert {row["filter"]: row["messages"] for row in rows} == counts and all(row["age_s"] >= 20 for row in rows)


def test_a_backlog_says_that_several_offline_sessions_hold_it():
    def largest():
        return next(iter(json.loads(ok(b, "data", "backlogs", "--json"))["data"]), {})

    with Broker("durable.shards = 1\nnode.workers = 1") as b:
        for name in ("first", "second", "third"):
            subscribed(b, name, "bulk", 1)
        send(b, "bulk", [b"x" * 100_000])
        eventually(lambda: "clientid" in largest())
        assert largest()["other_offline_clients"] == 2


@pytest.mark.parametrize("is_durable", ["true", "false"])
def test_a_session_that_expires_with_messages_raises_an_alarm(is_durable):
    with Broker(f"durable_sessions.enable = {is_durable}\nmqtt.session_expiry_interval = 10s\nnode.workers = 1") as b:
        api = Api(b).login()
        for name, topic in (("historian", "t"), ("idle", "quiet"), ("kicked", "t")):
            with Client(b.port(), version=4) as c:
                c.connect(name, clean=False)
                c.subscribe(topic, qos=1)
                c.disconnect()
        send(b, "t", numbered(5))
        ok(b, "clients", "kick", "kicked")
        b.advance_clock(12)
        alarm = eventually(lambda: next((row for row in api.get("/alarms", activated="true").json["data"]
                                         if row["name"] == "session_expired"), None))
        assert alarm["details"].items() >= {"sessions": 1, "messages": 5, "clientid": "historian"}.items()
