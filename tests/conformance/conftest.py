"""Fixtures of the conformance tests.

One broker serves the whole session; tests stay apart by unique client
identifiers and topics. `broker_with(conf)` gives a broker of its own to a
configuration, again one per session. MAINSPRING_TEST_TARGET=host:port tests a
broker that is already running; what needs a special configuration is skipped.
"""
import os
import sys
import time
import uuid
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
sys.path.insert(0, str(Path(__file__).resolve().parent))
pytest.register_assert_rewrite("support.mqtt.mqtt_raw", "support.mqtt.ws_raw", "steps")

from support.nodes.broker import PROGRESS_SECONDS, Broker  # noqa: E402
from support.mqtt.mqtt_raw import Client  # noqa: E402


class Target:
    """A broker someone else runs."""
    running = True

    def __init__(self, address):
        self.host, _, port = address.rpartition(":")
        self.ports = {"tcp:default": int(port)}
        if ws := os.environ.get("MAINSPRING_TEST_TARGET_WS"):
            self.ports["ws:default"] = int(ws.rpartition(":")[2])

    def barrier(self):
        time.sleep(PROGRESS_SECONDS)

    def advance_clock(self, seconds):
        time.sleep(seconds + PROGRESS_SECONDS)

    def port(self, name="tcp:default"):
        if name not in self.ports:
            pytest.skip(f"the target has no listener {name}")
        return self.ports[name]


class Brokers:
    """The brokers of this session by configuration; one that died is started again for the next test."""

    def __init__(self):
        self.by_conf = {}

    def get(self, conf="", listeners=("tcp",)):
        if target := os.environ.get("MAINSPRING_TEST_TARGET"):
            if conf:
                pytest.skip("needs a configuration of its own")
            return Target(target)
        key = conf, listeners
        if key not in self.by_conf:
            self.by_conf[key] = Broker(conf, listeners=listeners).__enter__()
        return self.by_conf[key]

    def check(self):
        """The test that made a broker die is the one that fails."""
        for key, broker in list(self.by_conf.items()):
            if not broker.running:
                del self.by_conf[key]
                broker.__exit__(None, None, None)    # raises with the end of its log
                pytest.fail("the broker stopped by itself")

    def close(self):
        failed = None
        for broker in self.by_conf.values():
            try:
                broker.__exit__(None, None, None)
            except AssertionError as e:
                failed = e
        if failed:
            raise failed


@pytest.fixture(scope="session")
def _brokers():
    brokers = Brokers()
    yield brokers
    brokers.close()


@pytest.fixture
def broker(_brokers):
    yield _brokers.get()
    _brokers.check()


@pytest.fixture
def broker_with(_brokers):
    """broker_with("mqtt.strict_mode = false") -> Broker"""
    yield _brokers.get
    _brokers.check()


@pytest.fixture
def topic():
    """A topic name nobody else uses."""
    return f"conformance/{uuid.uuid4().hex[:12]}"


@pytest.fixture
def client_id():
    return f"conf{uuid.uuid4().hex[:12]}"


@pytest.fixture
def dial(broker):
    """dial(version) opens a connection on which nothing has been sent yet; all are closed after the test."""
    clients = []

    def open_connection(version=5, *, to=None):
        clients.append(Client((to or broker).port(), version))
        return clients[-1]

    yield open_connection
    for c in clients:
        c.close()


@pytest.fixture
def connect(dial):
    """connect(version=5, client_id=None, to=broker, **see mqtt_raw.connect) -> a Client that was accepted."""
    def connected(client_id=None, version=5, *, to=None, **how):
        c = dial(version, to=to)
        connack = c.connect(client_id or f"conf{uuid.uuid4().hex[:12]}", **how)
        assert connack.code == 0, connack
        return c

    return connected
