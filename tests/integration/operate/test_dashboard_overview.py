"""The overview shows slow flows, all devices and a pending restart, and does not show No Local as a loss."""
import json
import shutil
import struct
import subprocess
import time

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.broker import ROOT, Broker
from support.nodes.ctl import ok
from support.nodes.data_path import DataPath, rule
from support.nodes.ports import free_port

RATES = """
import { growthOf, perSecond, rateOf } from "./rates.mjs";
const last = (key, samples) => samples.map(([s, reported, count]) => perSecond(rateOf(key, reported, count, s * 1000))).at(-1);
console.log(last("slow", [[0, 0, 7], [30, 0, 7], [60, 0, 8]]), last("idle", [[0, 0, 7], [30, 0, 8], [90, 0, 8]]),
    last("stopped", [[0, 0, 0], [2, 50, 100], [4, 0, 150], [20, 0, 150]]), last("restarted", [[0, 0, 900], [2, 0, 0], [22, 0, 4]]),
    last("node is back", [[0, 0, 0], [20, 0, 9000], [22, 0, 9000]]), last("fast", [[0, 1200, 5]]));
console.log(...[[0, 50], [2, 450], [4, 0], [24, 4]].map(([s, count]) => perSecond(growthOf("device", count, s * 1000))));
"""


def test_a_slow_rate_comes_from_its_counter(tmp_path):
    shutil.copy(ROOT / "broker/admin/dashboard/rates.js", tmp_path / "rates.mjs")
    said = subprocess.check_output(["node", "--input-type=module", "-e", RATES], cwd=tmp_path, text=True, timeout=60)
    assert said.split() == ["0.02/s", "0/s", "0/s", "0.2/s", "0/s", "1,200/s", "0/s", "200/s", "0/s", "0.2/s"]


def test_a_restart_is_pending_until_it_happens_or_the_change_is_undone():
    def pending_with(backlog):
        b.write_conf(f"{conf}\ndashboard.listeners.http.backlog = {backlog}\nmqtt.max_inflight = {backlog}\n")
        ok(b, "conf", "reload")
        return Api(b).login().get("/nodes").json[0]["pending_restart"]

    with Broker() as b:
        conf, key = b.conf_file.read_text(), "dashboard.listeners.http.backlog"
        assert [pending_with(n) for n in (77, 1024, 78, 78)] == [[key], [], [key], [key]]
        b.restart()
        assert pending_with(78) == []


def test_the_graphs_of_release_0_2_are_kept():
    figures, at_ms = range(100, 124), int(time.time() - 60) * 1000
    check = at_ms
    for value in figures:
        check = ((check ^ value) * 0x9e3779b97f4a7c15 + (check >> 29)) % 2**64
    sample = struct.pack("<26Q", at_ms, check, *figures)
    with Broker() as b:
        b.stop()
        (b.data_dir / "monitor").write_bytes(struct.pack("<8sII", b"mnitor01", len(figures), 10) + sample.rjust(2808 * len(sample), b"\0"))
        for start in (b.start, b.restart):
            start()
            oldest = Api(b).login().get("/monitor").json[0]
            assert [oldest[key] for key in ("time_stamp", "dropped", "rejected", "durable_sync_us")] == [at_ms, 109, 109, 123]


@pytest.mark.bulk
def test_the_overview_of_a_quiet_broker():
    devices = "".join(f'devices.d{n} {{ driver = modbus, tcp = "127.0.0.1:{free_port()}", topic = "d/{n}" }}\n' for n in range(6))
    with DataPath(devices + "topic_policy { enable = true, min_levels = 2 }\n" + rule("slow", 'SELECT * FROM "a/t"')) as b, Client(b.port()) as c:
        b.write_conf(b.conf_file.read_text() + "\ndashboard.listeners.http.backlog = 77\n")
        ok(b, "conf", "reload")
        c.connect("c", keepalive=0)
        c.subscribe("a/t", no_local=True)
        with subprocess.Popen(["node", ROOT / "tests/support/js/dashboard_overview.js", f"http://127.0.0.1:{b.api_port()}/"],
                              stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as browser:
            assert browser.stdout.readline() == "open\n"
            c.publish("a/t", "m", 1)
            seen = json.loads(browser.stdout.read())
        c.publish("short", "m", 1)
        assert b.api.get("/monitor_current").json["rejected_msg_count"] == 1
    assert seen["findings"] == [] and seen["devices"] == seen["devicesWithRate"] == 7
    assert seen["dropped"].split() == ["dropped", "0", "peak", "0"] and seen["noLocal"] == "Messages that no subscriber asked for"
    assert "needs a restart to apply dashboard.listeners.http.backlog" in seen["attention"] and "restart needed" in seen["nodes"]
