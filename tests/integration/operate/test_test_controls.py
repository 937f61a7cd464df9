"""The controls that test builds offer: barrier, clock advance and timeout scale."""
from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.broker import Broker

DAY = 86400


def test_a_barrier_makes_the_progress_of_a_session_survive_a_kill():
    with Broker() as b:
        with Client(b.port()) as c:
            c.connect("reader", clean=False, properties=[("session_expiry_interval", DAY)])
            c.subscribe("t", qos=1)
            c.publish("t", b"first", 1)
            assert c.message().payload == b"first"
            b.barrier()
            b.kill9()
        b.start()
        with Client(b.port()) as c:
            assert c.connect("reader", clean=False, properties=[("session_expiry_interval", DAY)]).session_present
            c.publish("t", b"marker", 1)
            assert c.message().payload == b"marker"


def test_advancing_the_clock_ends_the_sessions_that_are_due_and_no_others():
    with Broker() as b:
        for name, expiry in (("day", DAY), ("week", 7 * DAY)):
            with Client(b.port()) as c:
                c.connect(name, clean=False, properties=[("session_expiry_interval", expiry)])
                c.disconnect()
        b.advance_clock(DAY + 2)
        assert [row["clientid"] for row in Api(b).login().get("/clients").json["data"]] == ["week"]
