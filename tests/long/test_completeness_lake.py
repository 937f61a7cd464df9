"""The shipped rules and views, and windows by event time, under a seeded sequence of outages, restarts and wrong clocks.

The sites a and b and the direct publishers get the same readings. Only a is cut off, and the site c is retired.
COMPLETENESS_SEEDS="2 3" chooses other sequences.
"""
import os
import random
from datetime import datetime, timezone

import pytest

from support.azure.cloud import Cloud as Azure
from support.azure.deployment import Deployment
from support.azure.lake import parquet
from support.nodes.completeness import Cloud
from support.nodes.ctl import ok
from support.nodes.data_path import rule
from support.nodes.federation_peers import await_log
from support.nodes.ports import free_port
from support.waiting import eventually

PATIENCE = 180
SEEDS = [int(seed) for seed in os.environ.get("COMPLETENESS_SEEDS", "1").split()]
SOURCES = ("a", "b", "$direct")
VIEWS = ("messages", "measurements", "events", "readings", "vibration", "alarms")
WINDOWS = ("TumblingWindow(second, 10)", "TumblingWindow(minute, 5)", "HoppingWindow(minute, 3, 1)", "SlidingWindow(minute, 2)")
CLOCK_ERRORS_S = {"right": 0, "slow": -120, "yesterday": -86400, "unset": -14 * 365 * 86400}
COLUMNS = {"kind": "string", "site": "string", "device": "string", "start_ms": "long", "n": "long", "total": "double", "is_marked": "boolean"}
SETTINGS = f"""
    listeners.tcp.default.enable = true, authorization.no_match = allow, federation.accept.sites = [a, b, c]
    actions.azure_data_lake.windows {{ connector = lake, parameters {{ container = windows, {parquet(COLUMNS, "time_interval = 2s")} }} }}
"""


def window_rule(number, window):
    return rule(f"window{number}", f"""
        SELECT '{window}' AS kind, topic(2) AS site, topic(6) AS device, window.start AS start_ms, count(*) AS n,
               float(sum(payload.value)) AS total, NOT window.complete AS is_marked
        FROM "renata/+/+/+/+/+/speed" TIMESTAMP BY payload.ts GROUP BY topic(2), topic(6), {window}""", "azure_data_lake:windows")


class Run:
    def __init__(self, cloud, dice):
        self.cloud, self.dice, self.readings = cloud, dice, 0

    def produce(self, sites=("a", "b", "own")):
        """Some minutes of readings. A batch has several values of one tag and time."""
        for _ in range(self.dice.randint(2, 3)):
            for device, error_s in CLOCK_ERRORS_S.items():
                ts, path = self.cloud.now_ms() + error_s * 1000, f"hall/line/io/{device}"
                readings = [{"ts": ts, "value": self.dice.randrange(100), "quality": "good"} for _ in range(self.dice.randint(2, 4))]
                self.readings += len(readings)
                for site in sites:
                    self.cloud.publish(site, *readings, topic=f"{path}/speed")
                    self.cloud.publish(site, {"readings": [{"tag": "load", **reading} for reading in readings]}, topic=f"{path}/data")
                    self.cloud.publish(site, {"state": "online"}, topic=f"{path}/state")
            self.cloud.skip(self.dice.randint(40, 200))

    def produce_own_json(self):
        """Three measurements and an alarm of each device, which also fill the tables of release 0.3.0."""
        for device, error_s in CLOCK_ERRORS_S.items():
            ts = self.cloud.now_ms() + error_s * 1000
            payloads = {"tags": {"tags": [{"n": "count", "t": ts * 1000, "v": self.dice.randrange(100), "q": 0}] * 2},
                        "vibration/x": {"ts": ts * 1000, "rms": 1.5, "peak": 2.5, "f1": 50.0},
                        "alarm": {"ts": datetime.fromtimestamp(ts // 1000, timezone.utc).isoformat(), "id": 7, "severity": 500, "state": "active", "text": "hot"}}
            for site in ("a", "b", "own"):
                for name, payload in payloads.items():
                    self.cloud.publish(site, payload, topic=f"hall/line/plc/{device}/{name}")

    def outage(self, restarts=False):
        self.produce()
        self.cloud.await_arrival("a")
        self.cloud.sites["a"].cut()
        self.produce()
        if restarts:
            self.produce_own_json()
            self.cloud.restart()
            self.produce()
        self.cloud.skip(self.dice.randint(1, 4) * 3600)
        assert self.settle(("b", "$direct")) == []
        self.produce()
        self.cloud.await_arrival("b")
        self.cloud.sites["a"].connect()

    def outage_with_a_restart(self):
        self.outage(restarts=True)

    def retirement(self):
        self.produce(("a", "b", "c", "own"))
        self.cloud.await_arrival("c")
        assert self.cloud.api.delete("/federation/sites/c").status < 300

    def settle(self, sources=SOURCES):
        """Waits until the lake has everything of these sources, and returns the gaps."""
        def entries():
            return [entry for site, row in self.cloud.rows().items() if site in sources
                    for entry in row["actions"] if entry["id"].startswith("azure_data_lake:")]

        moment_ms = self.cloud.now_ms()
        eventually(lambda: min(entry.get("complete_until_ms", 0) for entry in entries()) > moment_ms, PATIENCE, pause=1)
        return [(entry["id"], gap) for entry in entries() for gap in entry["known_gaps"]]


@pytest.mark.parametrize("seed", SEEDS)
def test_outages_change_no_window_and_a_repair_with_the_same_rules_changes_no_view(tmp_path, seed):
    def windows_of(site):
        return azure.lake.readers.duckdb(f"SELECT * EXCLUDE (site) FROM read_parquet({files}, hive_partitioning = false) WHERE site = '{site}' ORDER BY ALL")

    def views():
        return {view: azure.query(f"SELECT * FROM {view} ORDER BY ALL") for view in (*VIEWS, "unprocessed")}

    dice = random.Random(seed)
    with Azure() as services, services.inside():
        azure, chosen = Deployment(services, lakeFileSeconds=2), [dice.choice(WINDOWS[:2]), dice.choice(WINDOWS[2:])]
        azure.lake.azurite.createContainer("windows")
        azure.lake.azurite.setRoles("deployed-broker", [{"role": "contributor", "scope": scope} for scope in ("plant", "windows")])
        conf = azure.settings(free_port()) + SETTINGS + "".join(window_rule(*each) for each in enumerate(chosen)) + "log.console.level = info\n"
        with Cloud(tmp_path, conf, "abc", root="renata") as cloud:
            await_log(cloud.broker, "repair_stream_ready")
            run = Run(cloud, dice)
            for step in dice.sample([run.outage, run.outage_with_a_restart, run.retirement], 3):
                step()
            cloud.skip(3600)
            assert run.settle() == [] and tuple(cloud.rows()) == SOURCES

            files = azure.lake.download("windows")
            assert windows_of("a") == windows_of("b") == windows_of("own")
            assert sum(row["n"] for row in windows_of("a") if row["kind"] == chosen[0]) == run.readings

            before = views()
            assert sum(row["site"] != "c" for row in before["measurements"]) == len(SOURCES) * (2 * run.readings + 3 * len(CLOCK_ERRORS_S))
            for source in SOURCES:
                for view in VIEWS:
                    ok(cloud.broker, "federation", "repair", source, f"azure_data_lake:{view}", "earliest")
            eventually(lambda: {row["status"] for row in cloud.api.get("/stream_replays").json["data"]} == {"done"}, PATIENCE, pause=1)
            assert run.settle() == []
            for view in VIEWS:
                repaired = azure.query(f"SELECT count(*) AS n FROM {view}_stored WHERE repair IS NOT NULL")
                assert repaired == [{"n": sum(row["site"] != "c" for row in before[view])}]
            assert views() == before

            # The nightly query names c if that has reported since midnight.
            now_s = cloud.now_ms() // 1000
            cloud.skip(60)
            eventually(lambda: azure.incomplete_sites(now_s - 86400, now_s) in ([], ["c"]), PATIENCE, pause=5)
            [entry] = (entry for entry in cloud.rows()["$direct"]["actions"] if entry["id"] == "azure_data_lake:measurements")
            recorded = azure.query(f"SELECT DISTINCT site, epoch_ms(recorded_from) AS ms FROM completeness WHERE action = '{entry['id']}' AND ms IS NOT NULL")
            assert recorded == [{"site": "$direct", "ms": entry["recorded_from_ms"]}]
