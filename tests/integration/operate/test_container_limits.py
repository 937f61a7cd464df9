"""The node sizes itself from what its container allows."""
import os

from support.nodes.api import Api
from support.nodes.broker import Broker


def test_workers_follow_the_affinity_mask():
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(allowed)})    # the broker inherits it
    try:
        with Broker() as b:
            assert Api(b).login().get("/nodes").json[0]["process_used"] == 1
    finally:
        os.sched_setaffinity(0, allowed)
