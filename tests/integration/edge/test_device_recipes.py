"""Commands with several writes, with each driver that can write."""
import itertools
import json
from contextlib import ExitStack

import pytest

from support.devices import snap7
from support.devices.station import ModbusStation, OpcUaStation, S7Station
from support.nodes.broker import Broker
from support.nodes.devices import USERS, Watcher, command, login, recipe
from support.opcua.plc import address, require_driver
from support.servers.modbus import Relay, tcp_server
from support.waiting import eventually

pytestmark = pytest.mark.xdist_group("device_recipes")

SIZE = 130    # more than one request takes
CONF = USERS + "node.workers = 1\ndurable.shards = 1\nlog.audit.enable = true\n"
NUMBERS = itertools.count(1)


class Sender:
    def __init__(self, broker):
        self.broker, self.client = broker, login(broker, "scada", "plc/cmd_resp")
        self.watcher = Watcher(self.client)
        self.client.subscribe("plc/state", qos=1)
        self.watcher.until("plc/state", state="online")

    def post(self, payload):
        self.client.publish("plc/cmd", payload, 1)

    def answer(self):
        return {key: value for key, value in self.watcher.next("plc/cmd_resp").items() if key != "id"}

    def send(self, writes, command_id=None, **fields):
        self.post(recipe(command_id or f"r{next(NUMBERS)}", writes, **fields))
        return self.answer()


def open_station(driver, stack):
    """The PLC, and the settings of `locked`, a tag whose writes it refuses."""
    if driver == "modbus":
        return stack.enter_context(ModbusStation(recipe_size=SIZE)), "write_function = 16, tags.locked.address = 999"
    if driver == "s7":
        if not snap7.library():
            pytest.skip("Snap7 is not installed")
        return stack.enter_context(S7Station(recipe_size=SIZE)), 'tags.locked { address = "DB1.DBW998", type = UInt }'
    require_driver()
    plc = stack.enter_context(OpcUaStation(recipe_size=SIZE))
    plc.plc.add("Station.locked", "UInt16", 0, {"readOnly": True})
    return plc, f"tags.locked.address = {json.dumps(address('Station.locked'))}"


@pytest.fixture(scope="module", params=["modbus", "s7", pytest.param("opcua", marks=pytest.mark.slow)])
def line(request):
    with ExitStack() as stack:
        plc, locked = open_station(request.param, stack)
        settings = f"{locked}\nperiod = 1s, writers = [scada], tags.locked.writable = true, tags.p1.max = 60000"
        yield plc, Sender(stack.enter_context(Broker(CONF + plc.device("plc", "plc", settings))))


def take_writes(plc, sender):
    """Those since the last call, which writes a marker."""
    marker = next(NUMBERS)
    sender.post(command(f"m{marker}", "setpoint", marker))
    assert sender.answer() == {"result": "ok"}
    eventually(lambda: marker in plc.writes())
    before_marker = [(write.tag, write.value) for write in plc.all_writes()][-2::-1]
    return list(itertools.takewhile(lambda write: write[0] != "setpoint", before_marker))[::-1]


def test_recipes_are_written_whole_in_order_and_once(line):
    plc, sender = line
    for value in (1, 2):
        sender.post(recipe(f"whole{value}", plc.recipe(value)))
        sender.post(command(f"between{value}", "p5", 10 + value))
    assert [sender.answer() for _ in range(4)] == [{"result": "ok", "written": SIZE + 2}, {"result": "ok"}] * 2
    assert sender.send(plc.recipe(3), "whole1") == {"result": "ok", "written": SIZE + 2}
    scattered = [("p9", 1), ("p3", 2), ("p4", 3), ("p3", 4), ("p6", 5), ("valid", False), ("p7", 6), ("p8", 7)]
    assert sender.send(scattered) == {"result": "ok", "written": 8}
    assert take_writes(plc, sender) == [*plc.recipe(1), ("p5", 11), *plc.recipe(2), ("p5", 12), *scattered]

    audit = [json.loads(row).get("command") for file in sender.broker.folder.rglob("audit.log") for row in file.read_text().splitlines()]
    first = next(c for c in audit if c and c["id"] == "whole1")
    assert ([(write["tag"], write["value"]) for write in first["writes"]], first["written"]) == (plc.recipe(1), SIZE + 2)


def test_one_refused_value_writes_nothing(line):
    plc, sender = line
    of_the_broker = [("p1", 60001, "out_of_range"), ("serial", 1, "not_writable"), ("nothing", 1, "invalid")]
    of_the_driver = [("p3", 65536, "out_of_range"), ("p3", "text", "invalid"), ("p3", None, "invalid")]
    for n, (tag, value, result) in enumerate(of_the_broker + of_the_driver):
        writes = [("valid", False), ("p0", 1), (tag, value), ("valid", True)]
        assert [sender.send(writes, f"bad{n}") for _ in range(2)] == [{"result": result, "written": 0, "tag": tag}] * 2
    for writes, fields in ([], {}), ([("p0", 1)] * 1001, {}), ([("p0", 1)], {"tag": "p0"}), ([(5, 1)], {}):
        assert sender.send(writes, **fields) == {"result": "invalid", "written": 0}
    assert sender.send(plc.recipe(1), in_seconds=-1) == {"result": "expired", "written": 0}
    assert take_writes(plc, sender) == []


def test_a_failed_write_leaves_the_flag_clear(line):
    plc, sender = line
    answer = sender.send([("valid", False), ("p0", 7), ("locked", 1), ("valid", True)])
    assert answer == {"result": "not_writable" if isinstance(plc, OpcUaStation) else "failed", "written": 2, "tag": "locked"}
    assert sender.send([("locked", 1), ("p0", 8), ("p1", 8), ("valid", True)])["written"] == 0
    assert take_writes(plc, sender) == [("valid", False), ("p0", 7)]


def test_modbus_requests_and_a_crash():
    tags = "".join(f"tags.t{n} {{ address = {n}, writable = true, write_function = {16 if n < 998 else 6} }}\n" for n in range(1000))
    with tcp_server([0] * 1000) as port, Relay(port) as relay, Broker(
            CONF + f'devices.plc {{ driver = modbus, topic = plc, tcp = "127.0.0.1:{relay.port}", timeout = 60s, period = 1h, batch = true\n'
                   f"writers = [scada]\n{tags} }}") as broker:
        sender = Sender(broker)
        assert sender.send([(f"t{n}", n) for n in range(1000)]) == {"result": "ok", "written": 1000}
        assert [request[1:] for request in relay.writes()] == [
            (16, 0, 1), *((16, 1 + 123 * n, 123) for n in range(8)), (16, 985, 13), (6, 998, 998), (6, 999, 999)]

        relay.requests.clear()
        relay.mutes = lambda request: request[1:3] == (16, 1)
        writes = [(f"t{n}", 5) for n in range(4)]
        sender.post(recipe("cut", writes))
        eventually(lambda: len(relay.writes()) == 2)
        broker.kill9()
        broker.start()
        sender = Sender(broker)
        assert sender.send(writes, "cut") == {"result": "unknown", "written": None}
        assert [request[1:] for request in relay.writes()] == [(16, 0, 1), (16, 1, 2)]
