"""The built-in stream _parts keeps every record of a part, on the gateway and in the cloud."""
import csv
import io
import json
import re
import subprocess
import time

import pytest

from support.devices.station import ModbusStation
from support.nodes.api import Api
from support.nodes.broker import ROOT
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok
from support.nodes.data_path import DataPath, rule
from support.nodes.federation_peers import Site, accepting, client
from support.servers.authority import Authority
from support.waiting import eventually

PRESS, RECORDS, ALARM = "plant/basel/press", "plant/basel/press/records/part", "device_records_unreceived"
SMALL = "node.workers = 2, durable.shards = 2\n"
MES = """connectors.http.mes.url = "http://127.0.0.1:1"
actions.http.mes { connector = mes, parameters.path = "/parts" }
""" + rule("mes", f'SELECT payload FROM "{RECORDS}"', "http:mes")


def press(plc):
    return plc.device("press", PRESS, "timeout = 60s, records.part.key = serial")


def make(plc, parts):
    total = len(plc.made()) + parts
    plc.make(parts)
    eventually(lambda: len(plc.acknowledged()) == total)


def keys(api, **query):
    return [int(row["key"]) for row in api.get("/stream/_parts/messages", **query).json["data"]]


def discards(api):
    return api.get("/stream/_parts/metrics").json["discards"]


def reload(broker, before, after):
    broker.write_conf(broker.conf_file.read_text().replace(before, after))
    ok(broker, "conf", "reload")


def alarms(api):
    return {alarm["name"]: alarm for alarm in api.get("/alarms", activated="true").json["data"]}


def test_the_cloud_keeps_parts_that_nothing_receives_and_finds_them_by_key_and_by_their_own_time(tmp_path):
    authority = Authority(tmp_path, "sites")
    with ModbusStation() as plc, DataPath(SMALL + accepting(authority)) as cloud, \
            Site(authority, "basel", cloud, 'up = [{ topic = "plant/basel/#" }]', press(plc)) as site:
        gateway = Api(site.broker).login()
        make(plc, 3)
        made_before_ms = int(time.time() * 1000) + 1
        site.connect()
        assert RECORDS in eventually(lambda: alarms(cloud.api).get(ALARM))["message"]
        eventually(lambda: keys(cloud.api) == plc.made())
        assert keys(gateway) == plc.made() and ALARM not in alarms(gateway)
        assert keys(cloud.api, start=made_before_ms - 600_000, end=made_before_ms) == plc.made()
        assert keys(cloud.api, start=made_before_ms) == []

        [row] = cloud.api.get("/stream/_parts/messages", key=4712, topic=RECORDS).json["data"]
        shown_time, topic, payload = ok(cloud, "streams", "read", "_parts", "--key", "4712").split()
        assert (shown_time, topic, json.loads(payload)["key"]) == (row["made_at"], RECORDS, 4712) and row["made_at"] < row["stored_at"]
        oldest_at = cloud.api.get("/stream/_parts/metrics").json["oldest_at"]
        assert f"reaches back to what it stored at {oldest_at}" in ok(cloud, "streams", "read", "_parts", "--key", "1")

        with client(cloud, "other", "#") as other:
            for topic in RECORDS, "$parts":
                other.publish(topic, payload, 1)
        assert cloud.api.delete("/stream/_parts").status == cloud.api.delete("/stream/_parts?dry_run=true").status == 400
        eventually(lambda: "freed by: PUT /api/v5/stream/_parts with a shorter" in ok(cloud, "data", "backlogs"))
        assert keys(cloud.api) == plc.made()

        reload(cloud, SMALL, SMALL + MES)
        ok(cloud, "streams", "replay", "_parts", "mes", "earliest")
        eventually(lambda: cloud.metric("http:mes", "queuing") == 3)

        reload(cloud, SMALL, SMALL + "streams.enable = true\n")
        with client(cloud, "reader") as reader:
            assert reader.subscribe("$stream/_parts/$parts", qos=1).codes[0] >= 0x80


def test_the_stream_discards_only_without_the_alarm_and_without_a_written_retention():
    def set_reserve(size):
        assert b.api.put("/configs/durable", {"disk_reserve": size, "disk_reserve_percent": 0}).status == 200
        eventually(lambda: ("disk_reserve" in b.alarms()) == (size != "1MB"))

    def assert_kept_on_a_full_disk():
        set_reserve("1000000GB")
        for _ in range(5):
            b.advance_clock(30)
            b.barrier()
        assert keys(b.api) == plc.made()

    with ModbusStation() as plc, DataPath(SMALL + press(plc)) as b:
        make(plc, 3)
        b.kill9()
        b.start()
        eventually(lambda: ALARM in b.alarms())
        ok(b, "alarms", "deactivate", ALARM)
        make(plc, 1)    # usually before the broker has noticed that
        eventually(lambda: ALARM in b.alarms())
        assert_kept_on_a_full_disk()
        set_reserve("1MB")

        fields = b.api.get("/stream/_parts").json
        assert (fields["discardable"], fields["data_retention_period"]) == (True, "infinity")
        assert not b.api.put("/stream/_parts", {"data_retention_period": "3650d"}).json["discardable"]
        assert keys(b.api, key=4712) == [4712]
        assert "key_expression: cannot be changed" in b.api.put("/stream/_parts", {"key_expression": "message.topic"}).text
        eventually(lambda: ALARM not in b.alarms())
        assert_kept_on_a_full_disk()

        assert b.api.put("/stream/_parts", fields).json["discardable"]
        b.hurry_until(lambda: keys(b.api) == [])
        assert ALARM not in b.alarms() and "messages_lost" not in b.alarms()
        plc.make(1)
        eventually(lambda: "device_record_failed" in b.log_text())
        assert len(plc.acknowledged()) == 4
        set_reserve("1MB")
        eventually(lambda: len(plc.acknowledged()) == 5 and ALARM in b.alarms())


def test_only_a_drop_by_an_action_that_takes_parts_raises_the_alarm_also_after_a_restart():
    def clear_alarm():
        ok(b, "alarms", "deactivate", ALARM)
        eventually(lambda: discards(b.api))

    notes = """actions.http.notes { connector = mes, parameters.path = "/notes", resource_opts { max_buffer_records = 1, overflow = drop_oldest } }
        """ + rule("notes", 'SELECT payload FROM "notes"', "http:notes")
    limit = "actions.http.mes.resource_opts { max_buffer_records = 100, overflow = drop_oldest }\n"
    with ModbusStation() as plc, DataPath(SMALL + MES + notes + limit + press(plc)) as b:
        make(plc, 3)
        b.publish("writer", *[("notes", "x")] * 3)
        b.hurry_until(lambda: "action_dropping/http:notes" in b.alarms())
        assert discards(b.api)
        b.kill9()
        b.start()
        reload(b, "max_buffer_records = 100,", "max_buffer_records = 1,")
        b.hurry_until(lambda: ALARM in b.alarms())
        assert "http:mes, which has taken records of parts, has dropped" in b.alarms()[ALARM]
        eventually(lambda: b.metric("http:mes", "queuing") == 1)
        clear_alarm()

        reload(b, "overflow = drop_oldest", "overflow = drop_new")
        eventually(lambda: "action_queue_full/http:mes" in b.alarms())
        make(plc, 1)
        assert not discards(b.api)
        assert "http:mes has dropped the record" in eventually(lambda: b.alarms().get(ALARM))
        assert sorted(set(keys(b.api))) == plc.made()


def test_a_record_that_no_plc_waits_for_needs_only_a_subscriber_and_reaches_it_at_a_full_disk():
    def record(count):
        plc.set(serial=count, count=count)
        assert json.loads(hmi.message().payload)["key"] == count

    with ModbusStation() as plc, DataPath(SMALL + press(plc) + 'devices.press.records.part.acknowledge = ""') as b, client(b, "hmi", RECORDS) as hmi:
        eventually(lambda: re.search(r"\bcount\b.*good", ok(b, "devices", "read", "press")))
        record(1)
        record(2)
        eventually(lambda: keys(b.api) == [1, 2])
        assert discards(b.api)
        assert b.api.put("/configs/durable", {"disk_reserve": "1000000GB"}).status == 200
        eventually(lambda: "disk_reserve" in b.alarms())
        record(3)


@pytest.mark.slow
def test_in_a_cluster_the_alarm_outlives_its_node_and_every_node_finds_the_parts():
    def alarm():
        return alarms(Api(alive[0]).login()).get(ALARM)

    with ModbusStation() as plc, Cluster(3, SMALL + press(plc), timeout_scale=1) as nodes:
        alive = list(nodes)
        make(plc, 2)
        lost = nodes[int(eventually(alarm)["node"][1]) - 1]
        lost.kill9()
        alive.remove(lost)
        make(plc, 2)
        eventually(alarm)
        assert [sorted(set(keys(Api(node).login()))) for node in alive] == [plc.made()] * 2
        ok(alive[0], "alarms", "deactivate", ALARM)
        eventually(lambda: all(discards(Api(node).login()) for node in alive))


@pytest.mark.bulk
def test_the_dashboard_finds_a_part_and_downloads_it_with_its_own_time():
    with ModbusStation() as plc, DataPath(SMALL + press(plc)) as b:
        make(plc, 2)
        seen = json.loads(subprocess.check_output(["node", ROOT / "tests/support/js/dashboard_parts_stream.js", f"http://127.0.0.1:{b.api_port()}/"],
                                                  stdin=subprocess.DEVNULL, timeout=500))
        [part] = b.api.get("/stream/_parts/messages", key=4711).json["data"]
    [row] = csv.DictReader(io.StringIO(seen["csv"].removeprefix("\ufeff")))
    assert (seen["errors"], row["made_at"], row["payload.values.serial"]) == ([], part["made_at"], "4711")
    assert "The stream reaches back to" in seen["empty"]


@pytest.mark.slow
def test_an_import_adds_the_parts_of_an_export_to_those_of_the_broker(tmp_path):
    archive = str(tmp_path / "export")
    with ModbusStation() as plc:
        with DataPath(SMALL + press(plc)) as old:
            make(plc, 2)
            ok(old, "data", "export", archive)
        with DataPath(SMALL + press(plc)) as new:
            make(plc, 1)
            ok(new, "data", "import", archive)
            new.api.login()
            assert sorted(keys(new.api)) == plc.made() and keys(new.api, key=4711) == [4711]
            assert not new.api.get("/stream/_parts").json["discardable"]
