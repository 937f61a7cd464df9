"""Nobody can be asked to repeat an event, so its records are dropped before they fill the volume."""
from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.waiting import eventually

CONF = """
connectors.http.a.url = "http://127.0.0.1:1"
actions.http.a.connector = a
rule_engine.rules.all { sql = "SELECT clientid FROM \\"$events/client_connected\\"", actions = ["http:a"] }
durable.disk_reserve_percent = 0
durable.disk_reserve = 1MB
"""


def test_event_records_are_dropped_and_counted_when_half_of_the_reserve_is_used():
    with Broker(CONF) as b:
        api = Api(b).login()

        def connect_and_count():
            with Client(b.port()) as c:
                assert c.connect("press").code == 0
            b.barrier()
            metrics = api.get("/actions/http:a/metrics").json["metrics"]
            return metrics["received"], metrics["dropped.queue_full"]

        assert connect_and_count() == (1, 0)
        b.change("disk_reserve = 1MB", "disk_reserve = 1000000GB")
        eventually(lambda: "action_queue_full/http:a" in b.log_text())
        assert connect_and_count() == (1, 1)
        eventually(lambda: "action_records_dropped action=http:a count=1 reason=no_room_for_events" in b.log_text())
