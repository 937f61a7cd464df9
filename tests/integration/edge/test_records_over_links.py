"""No limit of a link drops the record of a part, on the gateway or on a broker that passes it on."""
import json

import pytest

from support.devices.station import ModbusStation
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.federation_peers import Site, accepting, await_log, client, send_all
from support.nodes.plant_and_cloud import federation_of
from support.servers.authority import Authority
from support.waiting import eventually

PRESS, RECORDS = "plant/basel/press", "plant/basel/press/records/part"
SMALL = "node.workers = 1, durable.shards = 2\n"
GRANT = 'federation.accept { up = ["plant/#"], sites = [basel, full], expect_sites = false }'
FILLER = [("plant/basel/filler", bytes(1000))] * 20


def up(overflow):
    return f'up = [{{ topic = "plant/#" }}], queues.normal {{ max_bytes = 4KB, overflow = {overflow} }}'


def serials(historian, last):
    found = set()
    while last not in found:
        found.add(json.loads(historian.message().payload)["values"]["serial"])
    return sorted(found)


@pytest.mark.parametrize("overflow", ["isolate", "reject_new", "drop_oldest"])
@pytest.mark.parametrize("has_relay", [False, True], ids=["gateway", "relay"])
def test_records_pass_the_limit_of_a_full_link(tmp_path, overflow, has_relay):
    authority = Authority(tmp_path, "sites")
    with ModbusStation() as plc, Broker(SMALL + accepting(authority, GRANT)) as cloud, \
            Site(authority, "full", cloud, up(overflow), accepting(authority, GRANT) + ("" if has_relay else plc.device("press", PRESS))) as full, \
            client(cloud, "historian", RECORDS, durable=True) as historian, client(full.broker, "hmi", RECORDS) as hmi, \
            client(full.broker, "filler") as filler:
        if has_relay:
            full.enter_context(Site(authority, "basel", full.broker, 'up = [{ topic = "plant/#" }]', plc.device("press", PRESS))).connect()
        send_all(filler, FILLER)
        plc.make(30)
        eventually(lambda: len(plc.acknowledged()) == 30)
        assert serials(hmi, plc.made()[-1]) == plc.made()
        if overflow == "drop_oldest":
            send_all(filler, FILLER)
            eventually(lambda: 30 <= federation_of(full.broker)["links"][0]["up"]["backlog_messages"] <= 31)    # and the retained state
        full.connect()
        assert serials(historian, plc.made()[-1]) == plc.made()


def test_at_the_disk_reserve_a_part_waits_for_its_link(tmp_path):
    def set_reserve(size):
        assert api.put("/configs/durable", {"disk_reserve": size, "disk_reserve_percent": 0}).status == 200
        eventually(lambda: ("disk_reserve" in [a["name"] for a in api.get("/alarms", activated="true").json["data"]]) == (size != "1MB"))

    authority = Authority(tmp_path, "sites")
    with ModbusStation() as plc, Broker(SMALL + accepting(authority, GRANT)) as cloud, \
            Site(authority, "basel", cloud, up("isolate"), plc.device("press", PRESS)) as site, \
            client(cloud, "historian", RECORDS, durable=True) as historian, client(site.broker, "hmi", RECORDS):
        api = Api(site.broker).login()
        set_reserve("1000000GB")
        plc.make(1)
        await_log(site.broker, "device_record_failed")
        assert plc.acknowledged() == []
        set_reserve("1MB")
        site.connect()
        assert serials(historian, plc.made()[-1]) == plc.made()
        eventually(lambda: plc.acknowledged() == plc.made())
