"""The section `devices` with Modbus and ThingsPro: readings, faults of devices and drivers, reloads, and the operator's views."""
import json
import os
import re
import signal
import struct
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from support.devices import thingspro
from support.nodes.api import Api
from support.nodes.broker import ROOT, Broker, binary, not_in_static_file
from support.nodes.ctl import ctl, ok, refused, run
from support.nodes.devices import Watcher, add_devices, driver_pids, thread_files, without_times
from support.nodes.edge import Edge, mqtt
from support.nodes.federation_peers import linking
from support.nodes.login import metrics
from support.nodes.ports import free_port
from support.opcua.plc import has_driver
from support.servers.authority import Authority
from support.servers.modbus import Relay, mbpoll, tcp_server
from support.waiting import eventually

pytestmark = pytest.mark.xdist_group("devices")


def words(form, value):
    data = struct.pack(">" + form, value)
    return list(struct.unpack(f">{len(data) // 2}H", data))


# name: registers, settings, value
TAGS = {
    "u64": (words("Q", 2**64 - 1), "type = u64", 2**64 - 1),
    "i64": (words("q", -2**63 + 1)[::-1], "type = i64, byte_order = CDAB", -2**63 + 1),
    "f32": (words("f", 10.000005), "type = f32", 10.000005),
    "f64": (words("d", 1700000000123.456), "type = f64", 1700000000123.456),
    "text": (words("8s", 'Öl "1"'.encode()), "type = string, length = 8", 'Öl "1"'),
    "bit": ([0x0100], "bit = 8", True),
    "scaled": ([0xFF9C], "type = i16, scale = 0.1, offset = 0.5", -9.5),
}
REGISTERS = [*range(200), *(word for registers, _, _ in TAGS.values() for word in registers)]


@pytest.fixture(scope="module")
def plant():
    with tcp_server(REGISTERS) as port, Broker("log.console.level = info") as broker:
        yield SimpleNamespace(port=port, broker=broker, api=Api(broker).login(), conf=broker.conf_file.read_text())


@pytest.fixture
def case(plant, request):
    """A relay, a subscriber, and add() for devices that are removed afterwards. Their topics begin with case.root."""
    root = re.sub(r"\W", "_", request.node.name)
    with Relay(plant.port) as relay, mqtt(plant.broker.port(), "watcher", f"{root}/#") as client:
        def add(**devices):
            add_devices(plant.broker, "\n".join(
                f'devices.{name} {{ driver = modbus, topic = "{root}/{name}", tcp = "127.0.0.1:{relay.port}", period = 50ms\n{text} }}'
                for name, text in devices.items()))
        watcher = Watcher(client)
        yield SimpleNamespace(**vars(plant), root=root, relay=relay, add=add, client=client, watcher=watcher,
                              next=lambda topic: watcher.next(f"{root}/{topic}"),
                              until=lambda topic, **wanted: watcher.until(f"{root}/{topic}", **wanted))
        plant.broker.write_conf(plant.conf)
        ok(plant.broker, "conf", "reload")
        eventually(lambda: driver_pids(plant.broker) == [])


def alarms(case):
    return {alarm["name"] for alarm in case.api.get("/alarms", activated="true").json["data"]}


def test_a_broker_without_devices_has_nothing_for_them():
    """An answer from the devices' worker shows that its start is over."""
    with Broker() as broker:
        assert ok(broker, "devices", "list") == "No device is configured.\n"
        threads = thread_files(broker, "comm")
        assert threads and [name for name in threads if "device" in name or "driver" in name] == []
        assert driver_pids(broker) == [] and not (broker.data_dir / "devices").exists()


def test_values_of_every_type_arrive_exactly_from_one_request(case):
    assert driver_pids(case.broker) == []
    address, tags = 200, ""
    for name, (registers, settings, _) in TAGS.items():
        tags += f"tags.{name} {{ address = {address}, {settings} }}\n"
        address += len(registers)
    case.add(d=tags + "timeout = 30s, tags.f32.unit = bar")
    assert case.next("d/state") == {"state": "online"}
    for name, (_, _, value) in TAGS.items():
        reading = case.next(f"d/{name}")
        assert 1e12 < reading["ts"] <= reading["received"]
        assert without_times(reading) == {"value": value, "quality": "good", "gap": True, **({"unit": "bar"} if name == "f32" else {})}
    assert set(case.relay.requests) == {(1, 3, 200, address - 200)}
    assert len(driver_pids(case.broker)) == 1


@pytest.mark.slow
def test_a_driver_releases_the_pages_that_only_its_start_has_used(case):
    def released_kb():
        status = dict(line.split(":") for line in Path(f"/proc/{pid}/status").read_text().splitlines())
        return int(status["VmHWM"].split()[0]) - int(status["VmRSS"].split()[0])

    not_in_static_file("shared libraries")
    case.add(d="timeout = 30s, tags.t.address = 1")
    case.next("d/t")
    pid, = driver_pids(case.broker)
    eventually(lambda: released_kb() > 2048)


@pytest.mark.slow
def test_deadband_heartbeat_and_batch(case):
    case.add(d="timeout = 30s, period = 200ms, tags.level { address = 100, deadband = 5 }",
             b="timeout = 30s, period = 1h, heartbeat = 100ms, batch = true, tags.x.address = 1, tags.y.address = 9")
    assert case.next("d/level")["value"] == 100
    for level in (104, 106, 120):
        mbpoll(case.port, 100, write=[level])
        polls = len(case.relay.requests)
        eventually(lambda: len(case.relay.requests) > polls + 3)
    readings = [case.next("d/level")]
    while readings[-1]["value"] != 120:
        readings.append(case.next("d/level"))
    assert [r["value"] for r in readings] == [106, 120] or any(r.get("gap") for r in readings)    # a stall costs a poll
    first = case.next("b/data")["readings"]
    assert [without_times(r) for r in first] == [{"tag": tag, "value": value, "quality": "good", "gap": True} for tag, value in (("x", 1), ("y", 9))]
    repeated = case.next("b/data")["readings"]
    assert [(r["value"], r["ts"], r["repeat"], "gap" in r) for r in repeated] == [(r["value"], r["ts"], True, False) for r in first]


@pytest.mark.slow
def test_a_failing_address_affects_only_its_tag(case):
    case.relay.drops = lambda r: r.address <= 50 < r.address + r.count
    last = len(REGISTERS) - 1
    case.add(d="timeout = 400ms\n" + "".join(f"tags.t{n}.address = {n}\n" for n in (1, 2, 49, 50, 51, last, last + 1)))
    assert case.until("d/t50", quality="bad")["reason"] == "no_answer"
    assert case.until(f"d/t{last + 1}", reason="illegal_address")["value"] is None
    for n in (1, 2, 49, 51, last):
        assert case.until(f"d/t{n}", quality="good")["value"] == REGISTERS[n]
    eventually(lambda: "device_bad_tags/d" in alarms(case))
    case.relay.drops = lambda r: False
    assert case.until("d/t50", quality="good")["gap"]


@pytest.mark.slow
def test_silent_units_do_not_starve_another_or_cost_the_connection(case):
    case.relay.drops = lambda r: r.unit > 1
    case.add(**{f"u{unit}": f"unit_id = {unit}, timeout = {'30s' if unit == 1 else '3s'}, tags.t.address = 5" for unit in (4, 3, 2, 1)})
    assert case.next("u1/t")["value"] == 5
    for unit in (2, 3, 4):
        assert case.next(f"u{unit}/state") == {"state": "offline", "reason": "no_answer"}
    start = len(case.relay.requests)
    eventually(lambda: len(case.relay.requests) > start + 40)
    assert sum(r.unit == 1 for r in case.relay.requests[start:start + 40]) >= 25
    assert case.relay.connections == 1
    eventually(lambda: "device_offline/u2" in alarms(case))
    case.relay.drops = lambda r: False
    for unit in (2, 3, 4):
        assert case.until(f"u{unit}/t", quality="good")["gap"]
    eventually(lambda: not any(name.startswith("device_offline") for name in alarms(case)))


@pytest.mark.slow
def test_a_device_that_closes_its_connections_is_not_bad(case):
    case.relay.closes_after = 1
    case.add(d="timeout = 30s, tags.t.address = 5, tags.u.address = 9")
    eventually(lambda: case.relay.connections > 10)
    device = case.api.get("/devices/d").json
    assert (device["state"], [tag["value"] for tag in device["tags"]]) == ("online", [5, 9])
    assert "device_offline device=d" not in case.broker.log_text().rpartition("setting_changed key=devices")[2]


@pytest.mark.slow
def test_a_missed_period_is_a_gap_and_an_alarm(case):
    case.relay.delay = 0.12
    case.add(d="timeout = 30s, tags.t.address = 5")
    assert [case.next("d/t").get("gap") for _ in range(3)] == [True] * 3
    eventually(lambda: "device_periods_missed/d" in alarms(case))
    assert metrics(case.broker)["devices.periods.missed"] > 0


@pytest.mark.slow
@pytest.mark.parametrize("blow", [signal.SIGKILL, signal.SIGSTOP])
def test_a_driver_that_ends_or_hangs_is_replaced(case, blow):
    case.add(d="timeout = 30s, period = 1h, tags.t.address = 5")
    case.next("d/t")
    os.kill(driver_pids(case.broker)[0], blow)
    assert without_times(case.next("d/t")) == {"value": None, "quality": "bad", "reason": "driver_restarted"}
    assert without_times(case.next("d/t")) == {"value": 5, "quality": "good", "repeat": True, "gap": True}
    assert [case.next("d/state") for _ in range(3)] == [{"state": "online"}, {"state": "offline", "reason": "driver_restarted"}, {"state": "online"}]


@pytest.mark.slow
def test_a_reload_disturbs_only_the_changed_device(case):
    file = case.broker.folder / "tags.csv"
    file.write_text("name;address;loop.raw_4ma;loop.raw_20ma\nold;3;;\nloop;120;40;200\n")
    case.add(same="timeout = 30s, period = 1h, tags.t.address = 5", changed='timeout = 30s, period = 1h, tags_file = "tags.csv"')
    assert (case.next("same/t")["value"], case.next("changed/old")["value"], case.next("changed/loop")["ma"]) == (5, 3, 12)
    file.write_text("name,address\nnew,4\nwrong,x\n")
    assert "devices.changed.tags_file" in refused(case.broker, "conf", "reload")
    file.write_text("name,address\nnew,4\n")
    ok(case.broker, "conf", "reload")
    assert (case.next("changed/old")["reason"], case.next("changed/new")["value"]) == ("removed", 4)
    assert case.watcher.waiting[f"{case.root}/same/t"] == [] and case.relay.requests.count((1, 3, 5, 1)) == 1
    assert not any(name.startswith("invalid_setting") for name in alarms(case))


def test_thingspro_takes_times_in_any_unit_and_marks_a_text_that_cannot_be_scaled(case):
    add_devices(case.broker, f'devices.g {{ driver = thingspro, topic = "{case.root}/g", source_topic = "moxa/+", tags.t {{ address = "m/t", scale = 2 }} }}')
    eventually(lambda: case.api.get("/devices").json)

    def send(value, ts):
        case.client.publish("moxa/1", thingspro.message([thingspro.sample("m", "t", value, ts)]), 1)
        return case.next("g/t")
    for n, ts in enumerate((1700000000.125, 1700000000125, 1700000000125456, 1700000000125456789, "2023-11-14T23:13:20.125+01:00")):
        reading = send(n, ts)
        assert (reading["value"], reading["quality"], reading["ts"]) == (2 * n, "good", 1700000000125)
    for n, ts in enumerate(("yesterday", -1700000000125, 1e30, {"seconds": 1700000000}), 9):
        assert without_times(send(n, ts)) == {"value": 2 * n, "quality": "uncertain", "reason": "invalid_time"}
    assert without_times(send("120", 1700000000123456)) == {"value": None, "quality": "bad", "reason": "not_a_number"}


@pytest.mark.parametrize("payload_filter", [thingspro.default_filter, thingspro.manual_filter])
def test_every_value_survives_the_merging_of_a_thingspro_gateway(case, payload_filter):
    add_devices(case.broker, f'devices.g {{ driver = thingspro, topic = "{case.root}/g", source_topic = "moxa/+"\n'
                             'tags.volts.address = "meter/volts", tags.values.address = "meter/values", tags.on.address = "pump/on" }')
    eventually(lambda: case.api.get("/devices").json)
    sent = [("meter", "volts", 230, 1709251200), ("meter", "values", 7.5, 1709251200), ("pump", "on", True, 1709251201), ("meter", "volts", 231, 1709251202)]
    case.client.publish("moxa/1", thingspro.message([thingspro.sample(*row[:3], row[3] * 10**6) for row in sent], payload_filter), 1)
    for _, tag, value, seconds in sent:
        reading = case.next(f"g/{tag}")
        assert (reading["value"], reading["ts"], reading["quality"]) == (value, seconds * 1000, "good")


def test_check_refuses_tags_that_would_mislead(tmp_path):
    (tmp_path / "f").write_text("""devices.a { driver = modbus, topic = a, tcp = "127.0.0.1:1"
        tags.t { address = 1, topic = "a/cmd" }, tags.u.address = 2, tags.v { address = 3, topic = "a/u" }
        tags.w { address = 4, topic = "$SYS/x" }, tags.x { address = 5, scale = 0 }, tags.y.address = 400001 }
        devices.b { driver = modbus, topic = b, tcp = "127.0.0.1:1", batch = true, tags.t { address = 1, topic = c } }
        devices.c { driver = modbus, topic = c, tcp = "127.0.0.1:1", tags.r { address = 40003, writable = true } }
        devices.d { driver = modbus, topic = d, tcp = "127.0.0.1:1", writers = [scada], tags.r.address = "0x9C43" }""")
    report = run("check", "-c", "f", cwd=tmp_path).stdout
    for line in ("a.tags.t.topic: the device uses this topic itself", "a.tags.v.topic: the tag u has the same topic", "a.tags.w.topic: must not begin",
                 "a.tags.x.scale: 0 would", "400001 is the address 0 of the table holding", "b.tags.t.topic: has no effect with batch",
                 "c.tags: r has the address 40003 on the wire", "table = holding, address = 2;", "c.writers: names nobody",
                 "d.writers: commands of these users are denied"):
        assert line in report
    assert "d.tags" not in report


def test_readings_that_no_link_carries_raise_an_alarm_and_a_warning(tmp_path):
    def reported():
        return set(re.findall(r"device_not_forwarded/(\w+)", str(api.get("/alarms", activated="true").json["data"])))

    devices = {"inside": 'topic = "plant/north/a"', "outside": 'topic = "plant/nord/b"', "batch": 'topic = "plant/north/c", batch = true',
               "one_tag": 'topic = "plant/north/d", tags.u { address = "m/u", topic = elsewhere }', "local_device": "topic = e, local = true",
               "local_tag": 'topic = "plant/north/f", tags.u { address = "m/u", local = true }'}
    conf = linking(Authority(tmp_path, "sites"), "north", f"127.0.0.1:{free_port()}", 'up = [{ topic = "plant/north/+/t" }]') + "".join(
        f'devices.{name} {{ driver = thingspro, source_topic = moxa, tags.t.address = "m/t", {keys} }}\n' for name, keys in devices.items())
    with Broker(conf) as broker:
        api = Api(broker).login()
        eventually(lambda: reported() == {"outside", "batch", "one_tag"})
        checked = run("check", "-c", broker.conf_file, cwd=tmp_path)
        assert checked.returncode == 0 and re.findall(r"carries, such as (\S+);", checked.stdout) == ["plant/nord/b/t", "plant/north/c/data", "elsewhere"]
        broker.change("plant/north/+/t", "plant/#")
        eventually(lambda: reported() == {"one_tag"})
        broker.change("topic = elsewhere", "topic = elsewhere, local = true")
        eventually(lambda: reported() == set())


def test_an_unknown_column_is_an_error_only_beside_writable(tmp_path):
    (tmp_path / "f").write_text('devices.a { driver = modbus, topic = a, tcp = "127.0.0.1:1", tags_file = t.csv }')
    for columns, is_refused in (("unit,Owner", False), ("writable,Comment", False), ("writable,maximum", True)):
        (tmp_path / "t.csv").write_text(f"name,address,{columns}\na,0,,x\n")
        report = run("check", "-c", "f", cwd=tmp_path).stdout
        assert ("misspelt limit" in report, "unknown and ignored" in report) == (is_refused, not is_refused)


def test_an_empty_tags_file_does_not_remove_the_tags(case, tmp_path):
    (tmp_path / "t.csv").write_text("name,address\nt,5\n")
    case.add(d=f'timeout = 30s, tags_file = "{tmp_path}/t.csv"')
    for text, count in (("", 1), ("name,address\n", 0)):
        (tmp_path / "t.csv").write_text(text)
        assert ("the file is empty" in (ok if text else refused)(case.broker, "conf", "reload")) == (text == "")
        assert len(case.api.get("/devices/d").json["tags"]) == count


def test_a_section_outside_mainspring_in_a_nanomq_conf_gets_a_hint(tmp_path):
    (tmp_path / "f").write_text('devices.a { driver = modbus, topic = a, tcp = "127.0.0.1:1" }')
    assert "move the section into mainspring { }" in run("edge", "check", "--conf", "f", cwd=tmp_path).stdout


def test_a_reload_and_the_list_name_wrong_settings(case):
    def devices(**settings):
        return "".join(f'\ndevices.{name} {{ driver = modbus, topic = "{case.root}/{name}", tcp = "127.0.0.1:{case.port}", {keys} }}'
                       for name, keys in settings.items())

    wrong = {"new": "unit_id = 999", "part": "tags.t.address = x"}
    case.broker.write_conf(case.conf + devices(old="tags.t.address = 1"))
    assert ok(case.broker, "conf", "reload") == "ok\n"
    case.broker.write_conf(case.conf + devices(old="period = 200"))
    assert "devices.old.period: must be a duration" in refused(case.broker, "conf", "reload")
    assert [device["name"] for device in case.api.get("/devices").json] == ["old"] and "problem" not in ok(case.broker, "devices", "list")

    with Broker(devices(**wrong)) as b:
        problems = {device["name"]: device["problem"] for device in Api(b).login().get("/devices").json}
        assert "not started" in problems["new"] and "left out. devices.part.tags.t.address" in problems["part"]
        assert "reason=invalid_setting" in ok(b, "devices", "list", "new")
        assert "devices.new.unit_id" in refused(b, "devices", "read", "new", "1")
        b.write_conf(b.conf_file.read_text().replace("999", "1").replace("address = x", "address = 1"))
        assert ok(b, "conf", "reload") == "ok\n" and "problem" not in ok(b, "devices", "list")


def test_the_login_page_gets_its_answer_without_a_login(plant):
    """Also from the static file, which has no single sign-on. A 401 would open the browser's own password prompt over the form."""
    answer = Api(plant.broker).get("/sso/running")
    assert (answer.status, answer.json) == (200, [])


@pytest.mark.slow
def test_a_tags_file_may_come_from_a_german_spreadsheet(case, tmp_path):
    rows = "name;address;scale;max;writable;unit;description\r\nFüllstand;15;0,1;;WAHR;‰;'=A1+B2\r\n"
    (tmp_path / "tags.csv").write_bytes(rows.encode("utf-8-sig"))
    case.add(d=f'timeout = 30s, tags_file = "{tmp_path}/tags.csv"')
    assert case.until("d/Füllstand", value=1.5)["unit"] == "‰"
    assert [(tag["writable"], tag["description"]) for tag in case.api.get("/devices/d").json["tags"]] == [(True, "=A1+B2")]
    (tmp_path / "tags.csv").write_bytes(f"{rows}limit;16;;3.000;FALSCH;;\r\n".encode("utf-8-sig"))
    report = run("check", "-c", case.broker.conf_file).stdout
    assert 'limit.max: "3.000" is ambiguous' in report


@pytest.mark.slow
def test_thingspro_reports_a_tag_that_the_gateway_never_sends():
    conf = 'devices.g { driver = thingspro, topic = g, source_topic = moxa, retain = true, tags.t.address = "m/t", tags.typo.address = "m/x" }'
    with Broker(conf) as broker:
        def send(value):
            with mqtt(broker.port(), "moxa") as gateway:
                gateway.publish("moxa", json.dumps({"srcName": "m", "tagName": "t", "dataValue": value}).encode(), 1)
        send(1)
        broker.advance_clock(301)
        send(2)
        eventually(lambda: "Tag(typo, value=null, quality=bad, reason=not_seen" in ok(broker, "devices", "list", "g"))
        assert "Tag(t, value=2, quality=good" in ok(broker, "devices", "list", "g")


@pytest.mark.parametrize("value", [1, "x" * 300], ids=["number", "long_text"])
def test_a_silent_source_behind_thingspro_is_uncertain(value):
    conf = 'devices.g { driver = thingspro, topic = g, source_topic = moxa, tags.dead.address = "a/t", tags.live.address = "b/t" }'
    with Broker(conf) as broker, mqtt(broker.port(), "c", "g/+", keepalive=0) as client:
        def send(dead_ts, live):
            client.publish("moxa", thingspro.message([thingspro.sample("a", "t", value, dead_ts), thingspro.sample("b", "t", live, 10**15 + live)]), 1)
            return watcher.until("g/live", value=live)
        watcher = Watcher(client)
        send(10**15, 1)
        broker.advance_clock(200)
        send(10**15, 2)    # the gateway repeats what it has
        broker.advance_clock(101)
        silent = watcher.until("g/dead", value=value, quality="uncertain", reason="source_silent")
        assert send(10**15, 3)["quality"] == "good" and silent["ts"] > 10**12
        assert f"Tag(dead, value={json.dumps(value)}, quality=uncertain" in ok(broker, "devices", "list", "g")
        send(10**15 + 1000, 4)
        watcher.until("g/dead", value=value, quality="good")


def test_thingspro_keeps_the_source_time_and_can_be_browsed(case):
    add_devices(case.broker, f'devices.g {{ driver = thingspro, topic = "{case.root}/g", source_topic = "moxa/+"\n'
                             'tags.t { address = "meter/volts", unit = V }, tags.n.address = "meter/count" }')
    def tag(name, value, kind, ts):
        return {"prvdName": "modbus_tcp_master", "srcName": "meter", "tagName": name, "dataValue": value, "dataType": kind, "ts": ts}
    eventually(lambda: case.api.get("/devices").json)
    payload = {"a": [{"b": tag("volts", 20.100000381469727, "float", 1600000000123456)}, tag("count", 2**64 - 1, "uint64", 5000)],
               "c": tag("other", True, "boolean", 1)}
    with mqtt(case.broker.port(), "moxa", version=4) as gateway:
        gateway.publish("moxa/1", b"not json", 1)
        gateway.publish("moxa/1", json.dumps(payload).encode(), 1)
    reading = case.next("g/t")
    assert (reading["value"], reading["unit"], reading["ts"], case.next("g/n")["value"]) == (20.1, "V", 1600000000123, 2**64 - 1)
    assert driver_pids(case.broker) == [] and "device_message_ignored device=g" in case.broker.log_text()
    assert ok(case.broker, "devices", "browse", "g") == "name,address\nmeter_volts,meter/volts\nmeter_count,meter/count\nmeter_other,meter/other\n"
    assert "Tag(meter/other, value=true" in ok(case.broker, "devices", "read", "g", "meter/other")


@pytest.mark.slow
def test_ctl_lists_and_reads(case):
    case.add(d="timeout = 30s, tags.big { address = 200, type = u64, unit = J }")
    case.next("d/big")
    assert "Device(d, driver=modbus, state=online" in ok(case.broker, "devices", "list")
    for words_ in (("list", "d"), ("read", "d"), ("read", "d", "big")):
        assert "Tag(big, value=18446744073709551615, unit=J, quality=good" in ok(case.broker, "devices", *words_)
    assert "Tag(208, value=10.000005," in ok(case.broker, "devices", "read", "d", "208", "--type", "f32")
    assert "reason=illegal_address" in ok(case.broker, "devices", "read", "d", "9999")
    assert "nope is no tag of the device" in refused(case.broker, "devices", "read", "d", "nope")
    assert "cannot list" in refused(case.broker, "devices", "browse", "d")
    assert "no certificates" in refused(case.broker, "devices", "trust", "d")
    assert case.api.get("/devices/absent").status == 404


@pytest.mark.slow
def test_an_imported_list_is_a_tags_file(case, tmp_path):
    (tmp_path / "k.csv").write_text('Tag Name,Address,Data Type,Client Access\n"Level","40008",Word,R/W\n"Odd","nowhere",Word,RO\n')
    result = ctl(case.broker, "devices", "import", tmp_path / "k.csv", "--driver", "modbus")
    assert result.returncode == 0 and "k.csv:3: Odd: left out" in result.stderr
    (tmp_path / "tags.csv").write_text(result.stdout)
    case.add(imported=f'timeout = 30s, tags_file = "{tmp_path}/tags.csv"')
    assert case.next("imported/Level")["value"] == 7


@pytest.mark.slow
def test_the_dashboard_shows_tags_a_tree_with_live_values_and_an_import(case, tmp_path):
    add_devices(case.broker, f'devices.gateway {{ driver = thingspro, topic = "{case.root}/g", source_topic = "moxa/+", tags.volts.address = "meter/volts" }}')
    eventually(lambda: case.api.get("/devices").json)
    case.client.publish("moxa/1", json.dumps([{"srcName": "meter", "tagName": name, "dataValue": value} for name, value in (("volts", 230), ("amps", 7.5))]).encode(), 1)
    (tmp_path / "k.csv").write_text('Tag Name,Address,Data Type\n"Level","40008",Word\n"Odd","nowhere",Word\n')
    seen = json.loads(subprocess.check_output(
        ["node", ROOT / "tests/support/js/dashboard_devices.js", f"http://127.0.0.1:{case.broker.api_port()}/", tmp_path / "k.csv",
         os.environ.get("MAINSPRING_SCREENSHOTS", "")], stdin=subprocess.DEVNULL, timeout=500))
    assert seen == {"findings": [], "ticked": 2, "imported": "1 tags for driver = modbus, 1 rows left out.", "csv": 'name,address\n"meter_amps","meter/amps"\n'}


@pytest.mark.slow
def test_nanomq_conf_has_the_section_and_a_stop_marks_the_tags(plant):
    conf = ('listeners.tcp.bind = "127.0.0.1:0"\nlog { to = [console] }\nmainspring.devices.d { driver = modbus, topic = "p/d", retain = true, writers = [scada, "link:cloud"]\n'
            f'tcp = "localhost:{plant.port}", timeout = 30s, period = 100ms, tags.t {{ address = 5, unit = "\\"" }} }}')
    with Edge(conf) as edge:
        with mqtt(edge.port(), "c", "p/d/t") as client:
            assert Watcher(client).until("p/d/t", value=5)["unit"] == '"'
        pids = driver_pids(edge)
        edge.stop()
        assert not os.path.exists(f"/proc/{pids[0]}")
        edge.write_conf(conf.partition("mainspring.")[0] + "sqlite { }")
        edge.start()
        with mqtt(edge.port(), "c", "p/d/state") as client:
            assert Watcher(client).next("p/d/state") == {"state": "offline", "reason": "stopped"}


def test_check_names_each_wrong_key_and_what_a_cluster_needs(tmp_path):
    (tmp_path / "f").write_text('devices.a { driver = modbus, topic = "a", tcp = "h"\n tags.state.address = 1\n tags.t { address = 1, maks = 5 }\n'
                                ' tags.u { address = 1, table = input, writable = true }\n}\ndevices.b { driver = modbus, topic = "a", tcp = "h", rack = 1 }\n'
                                'devices.c { driver = profibus }\ndevices.d { driver = thingspro, topic = d, tags_file = absent.csv }')
    result = run("check", "-c", "f", cwd=tmp_path)
    assert result.returncode == 1
    for line in ("f:2 devices.a.tags.state: the names state", "f:3 devices.a.tags.t.maks: unknown key", "f:4 devices.a.tags.u.writable: the tables input",
                 "devices.b.rack: unknown key", "devices.b.topic: the device a has the same topic", "devices.c.driver: must be one of",
                 "devices.d.source_topic: is required", "devices.d.tags_file: absent.csv"):
        assert line in result.stdout
    (tmp_path / "f").write_text('cluster { discovery_strategy = static, static.seeds = ["emqx@127.0.0.1"] }\ndevices.a { driver = modbus, topic = a, tcp = h }\n'
                                + "".join(f'devices.{name} {{ driver = modbus, topic = {name}, rtu.device = "/dev/ttyS9", nodes = [{nodes}] }}\n'
                                          for name, nodes in (("b", ""), ("c", '"n1@h", "n2@h"'), ("d", '"n1@h"'), ("e", '"n2@h", "n1@h"'), ("f", '"n3@h"'))))
    problems = [line.partition("devices.")[2] for line in run("check", "-c", "f", cwd=tmp_path).stdout.splitlines() if " devices." in line]
    assert problems == ["b.nodes: in a cluster, a device on a serial line must name the nodes that are wired to it",
                        "d.nodes: the device c uses this line with other nodes"]
    for nodes, warns in (("", True), ('"n1@h"', False)) if has_driver(binary()) else ():
        (tmp_path / "f").write_text('cluster { discovery_strategy = static, static.seeds = ["emqx@127.0.0.1"] }\n'
                                    f'devices.a {{ driver = opcua, topic = a, endpoint = "opc.tcp://h", nodes = [{nodes}] }}')
        assert ("each node has its own pins" in run("check", "-c", "f", cwd=tmp_path).stdout) == warns


def test_the_manual_names_every_key_of_the_model_and_of_its_two_drivers():
    manual = "".join((ROOT / "docs/connect" / page).read_text() for page in ("devices.md", "records.md"))
    rows = [row for row in (ROOT / "bridge/devices/rows.h").read_text().splitlines() if not re.search(r'"driver=(?!modbus|thingspro)', row)]
    keys = re.findall(r"^ +F\(\w+, (\w+),", "\n".join(rows), re.MULTILINE)
    assert len(keys) > 30 and [key for key in keys if f"`{key}`" not in manual] == []
