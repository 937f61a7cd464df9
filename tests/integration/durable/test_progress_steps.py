"""The progress of many sessions is committed in steps. None may be left out."""
import re
from contextlib import ExitStack

from support.mqtt.durable_steps import all_messages, come, crash, payloads
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.waiting import eventually

SESSIONS = 600    # three steps


def kept_bytes(b):
    return int(re.search(r"^emqx_durable_kept_bytes (\d+)", Api(b).get("/prometheus/stats").text, re.M)[1])


def test_all_of_many_sessions_commit_what_they_have_acknowledged():
    with Broker("node.workers = 1") as b, ExitStack() as stack:
        clients = [stack.enter_context(come(b, f"panel-{n}")) for n in range(SESSIONS)]
        for n, c in enumerate(clients):
            c.subscribe(f"panel/{n}", 1)
        with come(b, "planner", clean=True, properties=()) as planner:
            for n in range(SESSIONS):
                planner.publish(f"panel/{n}", b"early", 1)
        assert eventually(lambda: kept_bytes(b) > 0)
        assert {c.message().payload for c in clients} == {b"early"}
        assert eventually(lambda: kept_bytes(b) == 0)    # without the barrier, which commits all at once
        crash(b, *clients)
        for n in range(0, SESSIONS, 50):
            with come(b, f"panel-{n}", present=True) as c:
                assert payloads(all_messages(c)) == []
