"""The node sizes itself from what its container allows."""
import os

from support.faults.container import in_container
from support.nodes.api import Api
from support.nodes.broker import Broker

MIB = 1024 * 1024


def test_workers_follow_the_affinity_mask():
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(allowed)})    # the broker inherits it
    try:
        with Broker() as b:
            assert Api(b).login().get("/nodes").json[0]["process_used"] == 1
    finally:
        os.sched_setaffinity(0, allowed)


def test_workers_buffers_and_the_memory_guard_follow_the_limits():
    with in_container(Broker(), 16 * MIB, milli_cpus=500) as b:    # less than any process needs
        node = Api(b).login().get("/nodes").json[0]
        assert (node["process_used"], node["memory_total"]) == (1, "16.00M")
        options = max((b.data_dir / "store/log").glob("OPTIONS-*")).read_text()
        assert f"  write_buffer_size={MIB}\n" in options
