"""The queues of a site and of the Sparkplug edge node outgrow their default limits, and give that space back before a session loses any."""
import base64
import json
import random
import shutil

import pytest

from support.faults.volume import leave_free, small_volume
from support.mqtt.durable_steps import come
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.ctl import ok
from support.nodes.federation_peers import Site, accepting, client, gap_counts, send_all
from support.nodes.login import metrics
from support.nodes.plant_and_cloud import federation_of
from support.servers.authority import Authority
from support.waiting import eventually

pytestmark = pytest.mark.xdist_group("elastic-queues")

MIB = 1 << 20
MONTH = [("session_expiry_interval", 30 * 86400)]
# The headroom is 128 MiB. Queues go back to their default limits, and old backlogs give way, below 416 MiB of free space.
DISK = "node.workers = 1\ndurable_sessions.message_retention_period = auto\ndurable { shards = 1, disk_reserve = 256MB }\n"
NOISE = random.Random(1).randbytes(1_000_000)
RECORD = b"\1\0\0\5\xc0\x84\x3d" + NOISE    # no key, and a string with its length: bridge/sql/record.h


def forget_a_session(b):
    with come(b, "laptop", properties=MONTH) as c:
        c.subscribe("old", 1)
        c.disconnect()
    assert send_all(client(b, ""), [("old", b"owed")]) == [0]
    b.advance_clock(2 * 86400)


def assert_session_is_whole(b):
    assert metrics(b)["durable.trimmed.quota"] == 0 and "disk_reserve_reached" not in b.log_text()
    with come(b, "laptop", properties=MONTH, present=True) as c:
        assert c.message().payload == b"owed"


def fill_until(volume, check):
    """Checkpoints free the log's space meanwhile."""
    def look():
        if not (result := check()) and shutil.disk_usage(volume).free > 410 * MIB:
            leave_free(volume, 405)
        return result

    eventually(look, pause=0.5)


def await_free(volume, mib):
    eventually(lambda: shutil.disk_usage(volume).free > mib * MIB, 120)


def test_a_dead_site_has_the_free_disk_and_then_1_gb(tmp_path):
    def queue():
        return federation_of(cloud)["sites"][0]["down"]["priorities"]["normal"]

    authority, count = Authority(tmp_path, "sites"), 1300
    accept = 'federation.accept { down = ["all/#"], sites = [gone] }'
    with small_volume(2560) as volume, Broker(accepting(authority, accept) + DISK, disk=volume) as cloud:
        forget_a_session(cloud)
        with Site(authority, "gone", cloud, 'down = [{ topic = "all/#" }]') as site:
            site.connect()
            site.cut()
            with client(cloud, "mes", keepalive=0) as mes:
                for start in range(0, count, 20):
                    assert max(send_all(mes, (("all/t", b"%04d" % n + NOISE) for n in range(start, start + 20)))) < 0x80
            eventually(lambda: queue()["backlog_messages"] == count)
            assert queue()["max_bytes"] == 0
            fill_until(volume, lambda: queue()["backlog_bytes"] < count * len(NOISE))
            eventually(lambda: queue()["backlog_bytes"] <= 1024 * MIB)
            await_free(volume, 500)
            assert_session_is_whole(cloud)

            reader = client(site.broker, "", "all/t", keepalive=0)
            reader.subscribe("$SYS/links/cloud/gap", 1)
            site.connect()
            gap, first = reader.message(), reader.message()
            assert gap_counts([gap]) == {"queue_full": int(first.payload[:4])} and 200 < int(first.payload[:4]) < 250


def test_the_edge_node_has_the_free_disk_and_then_256_mb(tmp_path):
    """Imports fill the queue, which is much faster than a device. The absent host keeps the records from being read."""
    def counts():
        counters = api.get("/actions/sparkplug:edge_node/metrics").json["metrics"]
        return counters["queuing"], counters["dropped.queue_full"]

    def import_records(number, count):
        record = {"action": "sparkplug:edge_node", "record": base64.b64encode(RECORD).decode()}
        lines = [{"archive": "mainspring", "format": 7, "node": "old", "created_at": number},
                 *[{"action_record": record}] * count, {"end": {"action_records": count}}]
        (tmp_path / "archive").write_text("".join(json.dumps(line) + "\n" for line in lines))
        ok(b, "data", "import", tmp_path / "archive")

    conf = DISK + "sparkplug.edge_node { group = plant, node = line1, primary_host = scada }"
    with small_volume(1536) as volume, Broker(conf, disk=volume) as b:
        forget_a_session(b)
        api = Api(b).login()
        for number in range(1, 9):
            import_records(number, 42)
        for _ in range(3):
            b.advance_clock(1)
        assert counts() == (336, 0)
        fill_until(volume, lambda: counts()[1])
        eventually(lambda: counts() == (268, 68))
        await_free(volume, 440)
        assert_session_is_whole(b)
