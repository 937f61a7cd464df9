"""Fixtures of the integration tests: brokers by configuration, and clients that are closed after the test.

One broker with all four listeners serves every test that asks for `broker`;
tests stay apart by unique client identifiers and topics. A test that changes,
stops or kills a broker makes its own with `Broker(...)`.
"""
import collections
import faulthandler
import gc
import signal
import sys
import threading
import uuid
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
pytest.register_assert_rewrite("support")

from support.faults import network  # noqa: E402
from support.mqtt import clients as clients_module  # noqa: E402
from support.nodes.broker import Broker, certificates  # noqa: E402
from support.mqtt.mqtt_raw import Client as RawClient  # noqa: E402

LONGEST = 600    # seconds a test may take


def shared_conf():
    """MQTT.js asks for the subprotocol mqttv3.1 when it speaks MQTT 3.1, which EMQX's defaults do not know. Paho C 1.3
    leaves what follows the first packet of a WebSocket frame until more arrives, so it has listeners of its own."""
    certs = certificates()
    lines = ['mqtt.max_packet_size = "2MB"']
    for kind in ("ws", "wss"):
        lines += [f'listeners.{kind}.default.websocket.supported_subprotocols = "mqtt, mqtt-v3, mqtt-v5, mqttv3.1"',
                  f'listeners.{kind}.single.bind = "127.0.0.1:0"',
                  f'listeners.{kind}.single.websocket.mqtt_piggyback = single']
    lines += [f'listeners.wss.single.ssl_options.{key} = "{path}"' for key, path in (
        ("cacertfile", certs.ca), ("certfile", certs.server_cert), ("keyfile", certs.server_key))]
    return "\n".join(lines)


def pytest_configure(config):
    config.addinivalue_line("markers", "tsan: also run against the ThreadSanitizer build by ./dev test-long")
    config.addinivalue_line("markers", "slow: takes many seconds; ./dev test-long and ./dev test AREA run it")
    config.addinivalue_line("markers", "bulk: slow because of its size; ./dev test-long and ./dev test AREA run it")
    config.addinivalue_line("markers", "feature: a slow test that CI runs; also set for each file whose tests are mostly slow")
    config.addinivalue_line("markers", "controls: tests the test controls themselves, which shipped builds lack")


# Fixtures that take long to make: database servers, many certificates. Whoever uses one runs in the process that has it.
DEAR = ("databases", "named", "targets")


def _group_of(item):
    marker = item.get_closest_marker("xdist_group")
    return marker and marker.args[0]


def _uses_module_fixture(item):
    return any(definitions[-1].scope == "module" for definitions in item._fixtureinfo.name2fixturedefs.values())


def _mark_features(items):
    """./dev test says little about a feature if two thirds of its file are slow, so CI runs those tests too."""
    with_fast_case = {(item.path, item.originalname) for item in items if not item.get_closest_marker("slow")}
    slow = [item for item in items if (item.path, item.originalname) not in with_fast_case]
    all_of, slow_of = (collections.Counter(path for path, _ in {(item.path, item.originalname) for item in some}) for some in (items, slow))
    for item in slow:
        if 3 * slow_of[item.path] >= 2 * all_of[item.path]:
            item.add_marker(pytest.mark.feature)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    """Tests that share a fixture run in one worker, so that it is set up once. A single file is still spread over all workers."""
    _mark_features(items)
    several_files = len({item.path for item in items}) > 1
    for item in items:
        for name in DEAR:
            if name in item.fixturenames:
                item.add_marker(pytest.mark.xdist_group(name))
        if several_files and not _group_of(item) and _uses_module_fixture(item):
            item.add_marker(pytest.mark.xdist_group(item.path.stem))


def pytest_collection_finish():
    gc.freeze()    # the garbage collector need not search thousands of collected tests again


def _give_up(*_):
    pytest.fail(f"not done after {LONGEST} s")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_call():
    """One that waits for ever fails, and keeps the results of all others."""
    if threading.current_thread() is not threading.main_thread():    # execnet may start a worker so; only the main thread gets signals
        faulthandler.dump_traceback_later(LONGEST, exit=True, file=sys.__stderr__)
        yield
        faulthandler.cancel_dump_traceback_later()
        return
    signal.signal(signal.SIGALRM, _give_up)
    signal.setitimer(signal.ITIMER_REAL, LONGEST, 60)    # again and again: it may hang on its way out, too
    yield
    signal.setitimer(signal.ITIMER_REAL, 0)


@pytest.fixture(scope="session")
def _shared():
    running = []
    yield running
    for broker in running:
        broker.__exit__(None, None, None)


@pytest.fixture
def broker(_shared):
    """The broker everybody shares; the test during which it dies fails, the next one gets a new one."""
    if not _shared:
        _shared.append(Broker(shared_conf(), listeners=("tcp", "ssl", "ws", "wss")).__enter__())
    yield _shared[0]
    if not _shared[0].running:
        _shared.pop().__exit__(None, None, None)    # raises with the end of its log
        pytest.fail("the broker stopped by itself")


@pytest.fixture
def own_network():
    """The test runs in a network namespace, where it can use fixed ports."""
    if not network.possible():
        pytest.skip("no network namespaces here")
    with network.Network(1) as hosts, hosts.hosts[0]:
        yield


@pytest.fixture
def topic():
    """A topic name nobody else uses."""
    return f"integration/{uuid.uuid4().hex[:12]}"


@pytest.fixture
def client_id():
    return f"int{uuid.uuid4().hex[:12]}"


@pytest.fixture
def make():
    """make("paho-c", broker, "wss", version=5, ...) -> a client that is connected; all are closed after the test."""
    made = []

    def new(kind, server, transport="tcp", **how):
        how.setdefault("client_id", f"int{uuid.uuid4().hex[:12]}")
        made.append(clients_module.KINDS[kind](server, transport, **how))
        return made[-1].connect()

    yield new
    for c in made:
        c.close()


@pytest.fixture
def raw():
    """raw(port, version=5, ...) -> a raw MQTT connection on which nothing has been sent yet; closed after the test."""
    made = []

    def new(port, version=5, **how):
        made.append(RawClient(port, version, **how))
        return made[-1]

    yield new
    for c in made:
        c.close()
