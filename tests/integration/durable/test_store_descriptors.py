"""The store keeps to the file descriptors that clients leave it."""
import contextlib
import os
import socket

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.ctl import ok
from support.waiting import eventually

LIMIT = 1024


class WithFewDescriptors(Broker):
    def command(self):
        return ["prlimit", f"--nofile={LIMIT}", *super().command()]


def exhaust(crowd, b, port, event):
    """The kernel queues the connections that the node does not take."""
    for _ in range(LIMIT):
        s = crowd.enter_context(socket.socket())
        s.setblocking(False)
        s.connect_ex(("127.0.0.1", port))
    eventually(lambda: event in b.log_text())


@pytest.mark.parametrize("topic_filter, size, count", [("t", 250_000, 600), pytest.param("$share/g/t", 50_000, 3000, marks=pytest.mark.slow)])
def test_a_backlog_grows_while_clients_have_taken_all_descriptors(topic_filter, size, count):
    """With this memory limit, the store makes a file of each megabyte or two."""
    payload = os.urandom(size)
    with WithFewDescriptors("memory_guard.limit = 96MB, mqtt.idle_timeout = 1h, node.workers = 1") as b, Client(b.port(), timeout=60) as pub:
        with Client(b.port(), 4) as away:
            away.connect("away", clean=False)
            away.subscribe(topic_filter, qos=1)
        pub.connect("pub")
        with contextlib.ExitStack() as crowd:
            exhaust(crowd, b, b.port(), "listener_out_of_descriptors")
            exhaust(crowd, b, Api(b).port, "http_accept_failed")
            assert {pub.publish("t", payload, qos=1).code for _ in range(count)} == {0}
            ok(b, "status")
        assert "Too many open files" not in "".join(line for line in b.log_text().splitlines() if "listener_out_of" not in line and "http_accept" not in line)
