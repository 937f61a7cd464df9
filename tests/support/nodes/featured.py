"""A broker for one test of a feature, its clients, and what $SYS says."""
import time
from contextlib import contextmanager

from support.nodes.broker import Broker
from support.mqtt.mqtt_raw import Client

# The test brokers run with profile = legacy, in which EMQX's 1000/s are in force.
BASE = """
retainer.max_publish_rate = infinity
retainer.delivery_rate = infinity
retainer.flow_control.batch_deliver_limiter = infinity
sys_topics.sys_msg_interval = 1s
"""
QUIET = 0.4    # seconds in which what should not come would have come


def started(conf="", **how):
    return Broker(BASE + conf, **how)


@contextmanager
def client(b, client_id="", version=5, listener="tcp:default", **how):
    with Client(b.port(listener), version) as c:
        assert c.connect(client_id, **how).code == 0
        yield c


def messages(c, n, timeout=30):
    return [c.message(timeout=timeout) for _ in range(n)]


def silent(c):
    c.expect_nothing(QUIET)


def sys_value(b, name):
    """The next value of a number under $SYS; its round comes every second."""
    with client(b, "watcher") as c:
        c.subscribe(f"$SYS/brokers/+/{name}")
        return int(c.message(timeout=30).payload)


def becomes(b, name, value):
    with client(b, "watcher") as c:
        c.subscribe(f"$SYS/brokers/+/{name}")
        end = time.monotonic() + 60
        seen = None
        while time.monotonic() < end and seen != value:
            seen = int(c.message(timeout=30).payload)
        return seen == value
