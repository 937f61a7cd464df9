"""A record for each part: the handshakes with PLCs that count their parts and the broker's writes."""
import json
import os
import shutil
import struct
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from support.devices import snap7
from support.devices.station import FIRST_SERIAL, ModbusStation, OpcUaStation, PartStation, S7Station, torque_of
from support.nodes.api import Api
from support.nodes.broker import Broker, shim
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok, run
from support.nodes.devices import driver_pids
from support.nodes.edge import NanomqFile
from support.nodes.federation_peers import client, linking
from support.nodes.releases import KEEP_ROLLBACK
from support.opcua.plc import Plc, address, require_driver
from support.opcua.station import Station
from support.servers.authority import Authority
from support.servers.modbus import Relay, Request, mbpoll, tcp_server
from support.waiting import eventually

pytestmark = pytest.mark.xdist_group("records")
STREAMS = "streams.enable = true\n"
TOPIC = "plant/press/records/part"
PATIENT = "timeout = 60s"
KEYED = f"{PATIENT}\nrecords.part.key = serial"


class Gateway(NanomqFile, Broker):
    pass


@pytest.fixture(scope="module")
def gateway() -> Iterator[Station]:
    with Station(STREAMS) as broker:
        ok(broker, "streams", "create", "parts", "plant/+/records/#")
        yield broker


@contextmanager
def reading(gateway: Station, plc: PartStation, settings: str = "", port: int | None = None) -> Iterator[Any]:
    with gateway.reading(lambda name, topic: plc.device(name, topic, f"{PATIENT}\n{settings}", port)) as device:
        device.until("state", state="online")
        yield device


def stored(broker: Broker, topic: str = "plant/press") -> list[dict[str, Any]]:
    lines = ok(broker, "streams", "read", "parts", "--topic", f"{topic}/records/part").splitlines()
    return [json.loads(line.split(" ", 2)[2]) for line in lines if "/records/" in line]


def await_parts(plc: PartStation, count: int) -> None:
    eventually(lambda: len(plc.acknowledged()) == count)


def counted(broker: Broker, name: str) -> int:
    return int(Api(broker).login().get("/metrics", aggregate="true").json[f"devices.records.{name}"])


def alarm_of(broker: Broker) -> str:
    alarms = Api(broker).login().get("/alarms", activated="true").json["data"]
    return "".join(alarm["message"] for alarm in alarms if alarm["name"].startswith("device_record_waiting/"))


def assert_one_record_for_each_part(gateway: Station, plc: PartStation) -> None:
    with reading(gateway, plc) as device:
        plc.make(6)
        await_parts(plc, 6)
        expected = {"counter": [1, 2, 3, 4, 5, 6], "level": [1, 0] * 6, "self": [1] * 6, "reset": [0] * 6}[plc.handshake]
        # The broker may clear an acknowledgement just as the PLC does.
        eventually(lambda: [value for value in plc.writes(plc.acknowledge) if value or plc.handshake != "self"] == expected)
    records = stored(gateway, device.topic)
    assert [r["values"] for r in records] == [{"serial": n, "torque": torque_of(n), "temperature": 0} for n in plc.made()]
    assert [r["trigger"] for r in records] == (expected if plc.handshake == "counter" else [True] * 6)
    assert len({r["id"] for r in records}) == 6
    # Only a counter shows that no part was missed before the start.
    assert list(records[0]) == ["id", "trigger", "values", "units", "quality", "ts"] + ["gap"] * (plc.handshake != "counter")
    assert (records[0]["units"], records[0]["quality"]) == ({"torque": "Nm"}, "good")


@pytest.mark.parametrize("handshake", ["counter", "level", "self", "reset"])
def test_modbus_gives_one_record_for_each_part(gateway: Station, handshake: str) -> None:
    with ModbusStation(handshake) as plc:
        assert_one_record_for_each_part(gateway, plc)


@pytest.mark.parametrize("handshake", ["counter", "level"])
def test_s7comm_gives_one_record_for_each_part(gateway: Station, handshake: str) -> None:
    if not snap7.library():
        pytest.skip("Snap7 is not installed")
    with S7Station(handshake) as plc:
        assert_one_record_for_each_part(gateway, plc)


@pytest.mark.slow
def test_opc_ua_gives_one_record_for_each_part(gateway: Station) -> None:
    require_driver()
    with Plc() as server:
        for handshake in ("counter", "level", "self", "reset"):
            with OpcUaStation(handshake, server, handshake) as plc:
                assert_one_record_for_each_part(gateway, plc)
        server.add("Curve.force", "Float", [1.5, 2.5])
        curve = f"tags.force.address = {json.dumps(address('Curve.force'))}, tags.whole.address = {json.dumps(address('Curve'))}"
        with OpcUaStation("counter", server) as plc, reading(gateway, plc, f"{curve}, records.part.tags = [force, whole]") as device:
            plc.make(1)
            assert device.until("part")["values"] == {"force": [1.5, 2.5], "whole": {"force": [1.5, 2.5]}}
        with OpcUaStation("counter", server, "silent") as plc, reading(gateway, plc) as device:    # a part does not wait for the subscription
            device.until("count_ack", value=0)
            sessions = server.state()["requests"]["CreateSession"]
            server.silenceSubscriptions()
            plc.make(1)
            await_parts(plc, 1)
            assert server.state()["requests"]["CreateSession"] == sessions


def test_a_bad_value_marks_the_record_and_the_line_goes_on(gateway: Station) -> None:
    before = counted(gateway, "marked")
    with ModbusStation() as plc, reading(gateway, plc, "tags.temperature.address = 900") as device:
        plc.make(1)
        await_parts(plc, 1)
    [record] = stored(gateway, device.topic)
    assert record["values"] == {"serial": FIRST_SERIAL, "torque": torque_of(FIRST_SERIAL), "temperature": None}
    assert (record["quality"], record["reasons"], counted(gateway, "marked")) == ("bad", {"temperature": "illegal_address"}, before + 1)


def is_read_of_values(request: Request) -> bool:
    """A poll also reads the registers after them."""
    return request.function == 3 and request.address + request.count <= 3


@pytest.mark.parametrize("exception", [4, 6, 11])
def test_a_value_is_read_again_after_an_exception(gateway: Station, exception: int) -> None:
    """The torque is refused until it is the only tag of a request, or once if the PLC is busy."""
    refused: list[Request] = []

    def refuse(request: Request) -> int:
        is_over = refused and (exception == 6 or refused[-1].count == 1)
        if is_over or not is_read_of_values(request) or not request.address <= 1 < request.address + request.count:
            return 0
        refused.append(request)
        return exception

    with ModbusStation() as plc, Relay(plc.port) as relay, reading(gateway, plc, port=relay.port) as device:
        device.until("torque", quality="good")
        relay.refuses = refuse
        plc.make(1)
        await_parts(plc, 1)
    [record] = stored(gateway, device.topic)
    assert refused and (record["quality"], record["values"]["torque"]) == ("good", torque_of(FIRST_SERIAL))


def test_a_value_is_read_again_although_the_poll_that_found_its_trigger_was_refused_too(gateway: Station) -> None:
    """A poll reads the coils, and then the registers. The PLC is busy for those from the trigger until the record's first read."""
    def refuse(request: Request) -> int:
        if request.function == 1 and not triggered:
            triggered.append(request)
            plc.set(serial=1, done=1)
            eventually(lambda: mbpoll(plc.port, 0, "-t", 0) == ["1"])
        if request.function != 3 or not triggered or any(map(is_read_of_values, refused)):
            return 0
        refused.append(request)
        return 6

    triggered: list[Request] = []
    refused: list[Request] = []
    with ModbusStation("level") as plc, Relay(plc.port) as relay, reading(gateway, plc, port=relay.port) as device:
        device.until("serial", quality="good")
        relay.refuses = refuse
        record = device.until("part")
    assert is_read_of_values(refused[-1]) and (record["quality"], record["values"]["serial"]) == ("good", 1)


@pytest.mark.parametrize("acknowledge", ["count_ack", '""'])
def test_a_record_that_the_next_part_overtakes_is_read_again_or_uncertain(gateway: Station, acknowledge: str) -> None:
    def overtake(request: Request) -> bool:
        if is_read_of_values(request) and not overtaken:
            overtaken.append(request)
            plc.set(serial=2, count=2)
            eventually(lambda: mbpoll(plc.port, 4) == ["2"])
        return False

    overtaken: list[Request] = []
    with ModbusStation() as plc, Relay(plc.port) as relay, \
            reading(gateway, plc, f"records.part.acknowledge = {acknowledge}", relay.port) as device:
        device.until("count", value=0)
        relay.drops = overtake
        plc.set(serial=1, count=1)
        device.until("part", trigger=2)
    records = [(r["trigger"], r["values"]["serial"], r["quality"], r.get("reason")) for r in device.seen["part"]]
    assert records == [(1, 2, "uncertain", "trigger_changed")] * (acknowledge == '""') + [(2, 2, "good", None)]


def test_a_counter_shows_missed_parts_also_after_a_restart_and_a_step_back_is_uncertain() -> None:
    def offer(count: int) -> None:
        plc.set(serial=count, count=count)
        eventually(lambda: plc.writes("count_ack")[-1:] == [count])

    with ModbusStation() as plc, Broker(STREAMS + plc.device("press", "plant/press", PATIENT)) as broker:
        ok(broker, "streams", "create", "parts", "plant/+/records/#")
        offer(1)
        offer(4)
        broker.kill9()
        plc.set(count=8)
        broker.start()
        for count in 8, 0, 1:
            offer(count)
        marks = [(r["trigger"], r["quality"], *(r.get(name) for name in ("reason", "missed", "gap"))) for r in stored(broker)]
        assert marks == [(1, "good", None, None, None), (4, "good", None, 2, None), (8, "good", None, 3, None),
                         (0, "uncertain", "counter_stepped_back", None, True), (1, "good", None, None, None)]
        assert [counted(broker, name) for name in ("stored", "uncertain", "missed")] == [3, 1, 3]

        offer(2)
        broker.kill9()
        plc.set(count=5, count_ack=4)    # it has given up two parts, so nothing shows any longer that part 2 was acknowledged
        broker.start()
        offer(5)
        assert [stored(broker)[-1].get(name) for name in ("trigger", "missed", "gap")] == [5, 2, True]


@pytest.mark.parametrize("settings", [PATIENT, KEYED], ids=["values", "key"])
def test_the_part_that_follows_one_given_up_in_an_outage_has_another_id(gateway: Station, settings: str) -> None:
    def cut_at_acknowledgement(request: Request) -> bool:
        if request.function > 4 and request.count and not writes and len(plc.writes("done_ack")) == 2:
            writes.append(request)
        if writes and not is_repaired:
            raise ConnectionResetError
        return False

    writes: list[Request] = []
    is_repaired = False
    with ModbusStation("level") as plc, Relay(plc.port) as relay, reading(gateway, plc, settings, relay.port) as device:
        relay.drops = cut_at_acknowledgement
        plc.make(2)
        device.until("state", state="offline")
        plc.set(serial=FIRST_SERIAL + 2)
        eventually(lambda: mbpoll(plc.port, 0) == [str(FIRST_SERIAL + 2)])
        is_repaired = True
        await_parts(plc, 2)
    records = stored(gateway, device.topic)
    assert [r["values"]["serial"] - FIRST_SERIAL for r in records] == [0, 1, 2]
    assert len({r["id"] for r in records}) == 3 and records[2]["gap"]


@pytest.mark.parametrize("timeout, delay_s", [("60s", 0), pytest.param("4s", 0.6, marks=pytest.mark.slow)])
def test_1000_adjacent_registers_take_at_most_12_requests(timeout: str, delay_s: float) -> None:
    """Only the handshake's tags are polled often. With the delay, the whole read takes longer than `timeout`."""
    def of_record() -> list[Request]:
        return [request for request in relay.requests[first:] if request.count != 3]    # not the polls of the handshake

    tags = "\n".join(f"tags.v{n}.address = {n}" for n in range(1000))
    with tcp_server([*range(1000), 0, 0, 0]) as port, Relay(port) as relay, Broker(STREAMS + f"""
            devices.press {{ driver = modbus, topic = "plant/press", tcp = "127.0.0.1:{relay.port}", period = 1h, timeout = {timeout}, batch = true
              {tags}
              tags {{ count {{ address = 1000, period = 1s }}, count_ack {{ address = 1001, period = 1s, writable = true }}
                      other {{ address = 1002, period = 1s }} }}
              records.part {{ trigger = count, acknowledge = count_ack, tags = [{", ".join(f"v{n}" for n in range(1000))}] }} }}""") as broker:
        ok(broker, "streams", "create", "parts", "plant/+/records/#")
        eventually(lambda: sum(request.count == 3 for request in relay.requests) >= 3)
        first, relay.delay = len(relay.requests), delay_s
        mbpoll(port, 1000, write=[1])
        eventually(relay.writes)
        requests = of_record()
        [record] = stored(broker)
    assert record["values"] == {f"v{n}": n for n in range(1000)} and record["quality"] == "good"
    assert requests.index(relay.writes()[0]) < 12


def test_a_register_can_be_a_rising_trigger(gateway: Station) -> None:
    with ModbusStation() as plc, reading(gateway, plc, "records.part.edge = rising") as device:
        for step, value in enumerate((5, 0, 5, 0), 1):
            plc.set(count=value)
            eventually(lambda: len(plc.writes("count_ack")) == step)
        assert plc.writes("count_ack") == [1, 0, 1, 0]
    first, second = stored(gateway, device.topic)
    assert first["values"] == second["values"] and first["id"] != second["id"]


def test_without_acknowledge_each_edge_is_a_record_and_nothing_is_written(gateway: Station) -> None:
    with ModbusStation() as plc:
        plc.set(count=7)
        with reading(gateway, plc, 'records.part.acknowledge = ""') as device:
            device.until("count", value=7)
            for count in (8, 9):
                plc.set(serial=count, count=count)
                assert device.until("part")["values"]["serial"] == count
        assert device.seen["part"][0]["gap"] and plc.writes("count_ack") == []


def test_the_acknowledgement_obeys_writable_and_the_limits() -> None:
    with ModbusStation() as plc, Broker(STREAMS + plc.device("press", "plant/press", f"{PATIENT}\ntags.count_ack.writable = false")) as broker:
        ok(broker, "streams", "create", "parts", "plant/+/records/#")
        with client(broker, "panel", "plant/press/count") as panel:
            plc.make(2)
            while json.loads(panel.message().payload)["value"] != 1:
                pass
        assert "lacks writable" in ok(broker, "devices", "list", "press") and plc.writes("count_ack") == []
        broker.change("count_ack.writable = false", "count_ack.max = 1")
        assert "between its tag's min and max" in eventually(lambda: alarm_of(broker))
        assert plc.writes("count_ack") == [1]
        broker.change("count_ack.max = 1", "count_ack.max = 2")
        await_parts(plc, 2)
        assert len({(r["id"], r["trigger"]) for r in stored(broker)}) == 2


def test_nothing_is_acknowledged_while_the_disk_hangs(tmp_path: Path) -> None:
    delay = tmp_path / "delay"
    delay.write_bytes(bytes(8))
    with ModbusStation() as plc:
        broker = Broker(STREAMS + plc.device("press", "plant/press", PATIENT))
        broker.env = {"LD_PRELOAD": str(shim("slow_sync")), "SLOW_SYNC_FILE": str(delay)}
        with broker, client(broker, "live", TOPIC, qos=0) as live, delay.open("r+b", buffering=0) as file:
            ok(broker, "streams", "create", "parts", "plant/+/records/#")
            plc.make(1)
            await_parts(plc, 1)
            os.pwrite(file.fileno(), struct.pack("q", 600_000), 0)
            try:
                plc.make(1)
                assert [json.loads(live.message().payload)["trigger"] for _ in range(2)] == [1, 2]
                eventually(lambda: "the disk or the device is slow" in ok(broker, "alarms", "list"))
                assert plc.writes("count_ack") == [1]
            finally:
                os.pwrite(file.fileno(), bytes(8), 0)
            await_parts(plc, 2)


def test_below_level_18_a_part_waits_until_something_stores_its_record() -> None:
    """A connected subscriber does not, and neither does the input of a window, a last-value stream or a rule that leaves it out."""
    window = """rule_engine.rules.count { sql = "SELECT count(*) AS n FROM 'plant/#' GROUP BY TumblingWindow(hour, 1)", actions = [{ function = console }] }"""
    rejects = f"""connectors.http.mes.url = "http://127.0.0.1:1"
        actions.http.mes {{ connector = mes, parameters {{ path = "/rejects", method = post }} }}
        rule_engine.rules.rejects {{ sql = "SELECT payload FROM '{TOPIC}' WHERE payload.quality = 'bad'", actions = ["http:mes"] }}"""
    with ModbusStation() as plc, Broker("\n".join((KEEP_ROLLBACK, STREAMS, window, rejects, plc.device("press", "plant/press", PATIENT)))) as broker, \
            client(broker, "live", TOPIC) as live:
        ok(broker, "streams", "create", "latest", "plant/#", '{"is_lastvalue": true, "key_expression": "message.topic"}')
        plc.make(1)
        first, second = (json.loads(live.message().payload) for _ in range(2))
        alarm = eventually(lambda: alarm_of(broker))
        assert f"{TOPIC}: no regular stream or queue, durable session or link" in alarm and "check the rule's WHERE" in alarm
        assert plc.writes("count_ack") == []
        ok(broker, "streams", "create", "parts", "plant/+/records/#")
        await_parts(plc, 1)
        assert {r["id"] for r in stored(broker)} == {first["id"]} == {second["id"]}
        eventually(lambda: not alarm_of(broker))
        ok(broker, "streams", "delete", "parts")
        client(broker, "mes", TOPIC, durable=True).close()
        plc.make(1)
        await_parts(plc, 2)


@pytest.mark.parametrize("receiver", ["link", "action"])
def test_a_receiver_that_is_away_stores_the_record(receiver: str, tmp_path: Path) -> None:
    conf = {"link": linking(Authority(tmp_path, "sites"), "north", "127.0.0.1:1", 'up = [{ topic = "plant/#" }]'),
            "action": f"""connectors.http.mes.url = "http://127.0.0.1:1"
                actions.http.mes {{ connector = mes, parameters {{ path = "/parts", method = post }} }}
                rule_engine.rules.mes {{ sql = "SELECT payload FROM '{TOPIC}'", actions = ["http:mes"] }}"""}[receiver]
    with ModbusStation() as plc, Broker(conf + "\n" + plc.device("press", "plant/press", PATIENT)):
        plc.make(2)
        await_parts(plc, 2)


@pytest.mark.parametrize("handshake, is_written", [("counter", False), ("level", False), ("level", True), ("reset", False), ("reset", True), ("self", True)])
def test_after_a_crash_a_repeat_has_the_same_id_and_the_next_part_another(handshake: str, is_written: bool) -> None:
    """The broker is killed while it waits for the answer to the third acknowledgement, which has reached the PLC or not."""
    def is_acknowledgement(request: Request) -> bool:
        return bool(request.function > 4 and (request.count or handshake == "reset"))

    def acknowledgements() -> int:
        return sum(map(is_acknowledgement, relay.writes()))

    with ModbusStation(handshake) as plc, Relay(plc.port) as relay, \
            Broker(STREAMS + plc.device("press", "plant/press", KEYED if handshake == "level" else PATIENT, relay.port)) as broker:
        ok(broker, "streams", "create", "parts", "plant/+/records/#")
        plc.make(2)
        await_parts(plc, 2)
        eventually(lambda: acknowledgements() == 2 and (handshake != "level" or not relay.writes()[-1].count))
        relay.drops = lambda request: is_acknowledgement(request) and not is_written
        relay.mutes = lambda request: is_acknowledgement(request) and acknowledgements() > 2
        plc.make(2)
        eventually(lambda: acknowledgements() > 2)
        broker.kill9()
        relay.mutes = relay.drops = lambda request: False
        if handshake in ("counter", "level"):
            plc.set(temperature=21)
        broker.start()
        await_parts(plc, 4)
        records = stored(broker)
    assert [r["values"]["serial"] - FIRST_SERIAL for r in records] == ([0, 1, 2, 3] if is_written else [0, 1, 2, 2, 3])
    assert len({r["id"] for r in records}) == len({(r["id"], r["values"]["serial"]) for r in records}) == 4


def test_a_first_part_whose_acknowledgement_gets_no_answer_does_not_share_its_id(gateway: Station) -> None:
    """The broker does not know yet that this PLC clears the acknowledgement itself."""
    with ModbusStation("self") as plc, Relay(plc.port) as relay:
        relay.mutes = lambda request: request.function > 4 and len(relay.writes()) == 1
        with reading(gateway, plc, "timeout = 3s", relay.port) as device:
            plc.make(2)
            await_parts(plc, 2)
    records = stored(gateway, device.topic)
    assert len({r["id"] for r in records}) == len({r["values"]["serial"] for r in records}) == 2


def test_parts_after_a_restore_get_no_id_of_those_after_the_backup(tmp_path: Path) -> None:
    def run_part(count: int) -> str:
        plc.make(1)
        eventually(lambda: plc.writes("done_ack") == [1, 0] * count)
        record = stored(broker)[-1]
        broker.stop()
        return str(record["id"])

    with ModbusStation("level") as plc, Broker(STREAMS + plc.device("press", "plant/press", PATIENT)) as broker:
        ok(broker, "streams", "create", "parts", "plant/+/records/#")
        ids = [run_part(1)]
        shutil.copytree(broker.data_dir / "store", tmp_path / "store")
        broker.start()
        ids.append(run_part(2))
        shutil.rmtree(broker.data_dir / "store")
        shutil.copytree(tmp_path / "store", broker.data_dir / "store")
        (broker.data_dir / "store/restored").touch()    # as a restore leaves it
        broker.start()
        assert len({*ids, run_part(3)}) == 3


@pytest.mark.slow
def test_the_next_owner_in_a_cluster_repeats_a_part_with_the_same_id() -> None:
    with ModbusStation("level") as plc, Relay(plc.port) as relay, \
            Cluster(3, STREAMS + plc.device("press", "plant/press", KEYED, relay.port), timeout_scale=1) as nodes:
        ok(nodes[0], "streams", "create", "parts", "plant/+/records/#")
        plc.make(1)
        eventually(lambda: [request.count for request in relay.writes()][-1:] == [0])
        relay.drops = lambda request: request.function > 4
        plc.make(2)
        eventually(lambda: relay.writes()[-1].count)
        owner = next(node for node in nodes if driver_pids(node))
        owner.kill9()
        relay.drops = lambda request: False
        plc.set(temperature=21)
        await_parts(plc, 3)
        records = stored(next(node for node in nodes if node is not owner))
    parts = Counter((r["id"], r["values"]["serial"]) for r in records)
    assert [serial for _, serial in parts] == plc.made() and len(dict(parts.keys())) == 3 and list(parts.values())[1] >= 2


def test_a_gateway_with_a_nanomq_conf_keeps_records_for_a_session() -> None:
    with ModbusStation() as plc, Gateway(f'listeners.tcp.bind = "127.0.0.1:0"\nmainspring {{ {plc.device("press", "plant/press", PATIENT)} }}') as broker:
        client(broker, "mes", TOPIC, durable=True).close()
        plc.make(2)
        await_parts(plc, 2)
        broker.kill9()
        with client(broker.start(), "mes", durable=True) as mes:
            assert [json.loads(mes.message().payload)["values"]["serial"] for _ in range(2)] == plc.made()


def test_check_names_each_wrong_setting(tmp_path: Path) -> None:
    cases = {
        "a": ("tags = [t]", "a.trigger: is required"),
        "b": ("trigger = t", "b.tags: is required"),
        "c": ("trigger = t, tags = []", "c.tags: must name 1 to 1000 tags"),
        "d": ("trigger = nowhere, tags = [t]", "d.trigger: the device has no valid tag nowhere"),
        "e": ("trigger = t, tags = [t, t]", "e.tags: names t twice"),
        "f": ("trigger = w, tags = [t], acknowledge = t", "f.acknowledge: the tag t lacks writable = true"),
        "g": ("trigger = w, tags = [t], acknowledge = w, edge = change", "g.edge: must be rising"),
        "h": ("trigger = t, tags = [t], acknowledge = w", None),
        "i": ("trigger = t, tags = [t], acknowledge = w", "i.acknowledge: the record h shares a tag"),
        "j": ("trigger = t, tags = [t], edge = falling", "j.edge: must be one of: auto rising change"),
        "k": ("trigger = t, tags = [t], ack = w", "k.ack: unknown key"),
        "l": ("trigger = t, tags = t", "l.tags: must be a list"),
        '"m/n"': ("trigger = t, tags = [t]", "m/n: a record's name"),
        "o": ("trigger = t, tags = [t], acknowledge = alias", "o.acknowledge: the tag alias has the address of the trigger"),
        "p": ("trigger = t, tags = [t], acknowledge = coil", None),
        "s": ("trigger = t, tags = [t], key = w", "s.key: must be one of the record's tags, and w is not"),
        "q": ("trigger = bit0, tags = [t], acknowledge = bit1", None),
    }
    records = "\n".join(f"records.{name} {{ {keys} }}" for name, (keys, _) in cases.items())
    (tmp_path / "f").write_text(f"""devices.p {{ driver = modbus, topic = p, tcp = "127.0.0.1:1"
            tags {{ t.address = 0, w {{ address = 1, writable = true }}, alias {{ address = 0, writable = true }}
                coil {{ table = coil, address = 0, writable = true }}, bit0 {{ address = 2, bit = 0 }}, bit1 {{ address = 2, bit = 1, writable = true }} }}\n{records} }}
        devices.r {{ driver = modbus, topic = r, tcp = "127.0.0.1:1", tags.w {{ address = 1, writable = true }}
            records.z {{ trigger = w, tags = [w], acknowledge = w }} }}
        devices.q {{ driver = thingspro, topic = q, source_topic = moxa, records.a {{ trigger = t, tags = [t] }} }}""")
    report = run("check", "-c", "f", cwd=tmp_path).stdout
    assert [message for _, message in cases.values() if message and f"devices.p.records.{message}" not in report] == []
    assert "devices.q.records: unknown key" in report and not any(f"records.{name}." in report for name in "hpq")
    assert "devices.r." not in report    # an acknowledgement needs no writers
