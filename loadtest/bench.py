#!/usr/bin/python3
"""Mainspring against Debian's mosquitto and any other broker, by turns, on this machine.

    bench.py [--quick] [--only ROW ...] [--peer NAME=COMMAND ...] [--without-mosquitto] [--baseline BINARY] [--together] [--list]

Every row starts a fresh broker of each kind in turn (A B, B A, A B ...), lets
mainspring-bench load it, and reads the broker's CPU time (user and system, all
threads) and anonymous memory. Printed are medians over the rounds with the
lowest and the highest, and the median of the rounds' ratios. A run in which a
message was lost or a connection failed does not count; the row says so.

A peer's command starts one broker in the foreground. {port}, {transport} (tcp, tls,
mtls or ws), {folder} and {certs} in it are replaced, and are also in the environment
as BENCH_PORT, BENCH_TRANSPORT, BENCH_FOLDER and BENCH_CERTS. The rows cluster-ack,
-light, -saturated and -idle start it three times, with {node} and {cluster_ports}. "--only flashmq" selects
the rows with a target relative to the peer of that name, and memory per filter;
"--only cpu" selects the other rows that measure CPU at saturation, and "--only headline"
those of the first two tables in docs/evaluate/performance.md.

Rows that begin with "durable" measure what is on disk, in a table of their own
(durable.py); "--only durable" is all of them, in twenty minutes. So do
those that begin with "auth" what logins cost (login.py), in seven, and with
"bridge" how fast records leave for other servers (bridge.py), in one, with "rules" what rules do (rules.py), in four, and with
"cluster" what three nodes do together (cluster.py), in seven. Those with "azure" measure the Azure connectors (bench_azure.py).
Those with "cloud" measure three nodes on slow disks, and the cost of a quiet cluster (cloud.py), in nine.
Those with "devices" measure devices and commands (bench_devices.py); their targets are for the static file, named by MAINSPRING_BIN.
Those with "streams" measure writing into streams and reading them (streams.py), in eight.
Those with "p2p" measure many persistent clients that each send little (p2p.py), in eight.
Those with "overload" measure slow clients and large stores on a small machine (overload.py), in about five.
Those with "road" send readings from gateways through three nodes to the lake (road.py), in five.
The rows of DIAGNOSTIC, "cliffs" (cliffs.py), "million" (million.py), "scale" (scale.py), "flash" (flash.py) and "factory" (plantsim/bench_factory.py) run only when --only names them.

The figures replace those of the same rows in the results page; see --results.

Needs build/release/mainspring and build/release/mainspring-bench ("./dev build"),
or their paths in $MAINSPRING_BIN and $MAINSPRING_BENCH.
"""
import argparse
import json
import os
import shutil
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from rows import admin
from rows import bench_azure
from rows import bench_devices
from rows import bench_quantumx
from rows import bench_recipes
from rows import bench_records
from rows import bridge
from rows import cliffs
from rows import cloud
from rows import cluster
from rows import durable
from rows import flash
from rows import login
from rows import million
from rows import overload
from rows import p2p
from rows import road
from rows import rules
from rows import streams
from rows import scale
import results_page
import table
from brokers import (MAX_INFLIGHT, MAX_QUEUED, MOSQUITTO, ROOT, Baseline, Broker, Mainspring, Mosquitto, Peer, RunFailed, load,
                     make_certificates)
from rows import subscribing
from plantsim import bench_factory


def cpu_per_delivery(r):
    if not r["measured_received"]:
        raise RunFailed("nothing was received")
    return r["broker_cpu_s"] * 1e6 / r["measured_received"]


def cpu_per_store(r):
    return r["broker_cpu_s"] * 1e6 / r["measured_acked"]


# ---- rows ----------------------------------------------------------------------------------------------------------

class Row:
    """One line of the table. command(quick) -> arguments of mainspring-bench; value(result) -> the figure.

    at_most: the target as a ratio to mosquitto; flashmq: as a ratio to the peer of that name; limit: as an absolute figure
    of ours. paired: the target is the last release, which --baseline names.
    prepare(broker, quick) runs before the measured load. check(broker, result, quick) raises RunFailed when
    the broker did not do what the figure is about. on_disk: Mainspring is durable. whole: see load().
    drive(broker, quick) -> result is a load that replaces mainspring-bench and `command`.
    Rows with the same `run` share one run of the load and read different figures from it.
    """

    def __init__(self, key, title, unit, command, value, *, kind="tcp", at_most=None, flashmq=None, limit=None, run=None,
                 timeout=180, extra="", only_ours=False, quick=True, prepare=None, check=None, on_disk=False, whole=True, drive=None,
                 paired=False):
        self.key, self.title, self.unit, self.command, self.value = key, title, unit, command, value
        self.kind, self.at_most, self.flashmq, self.limit = kind, at_most, flashmq, limit
        self.prepare, self.on_disk, self.whole, self.paired = prepare, on_disk, whole, paired
        self.drive = drive or (lambda broker, quick: load(broker, command(quick), timeout, whole))
        self.run = run or key
        self.timeout, self.extra, self.only_ours, self.quick, self.check = timeout, extra, only_ours, quick, check


PAYLOAD = 256
RETAINED_PAYLOAD = 64
RETAINED_TOPIC = len("r/retained/00000000/value")


OVERRIDES = {}    # "window" and "seconds", if the options of these names are given


def timing(quick, full_s, quick_s):
    """The options for a warm-up and so many measured seconds after it."""
    seconds = OVERRIDES.get("seconds") or (quick_s if quick else full_s)
    warmup = min(1, seconds / 3)
    return ["--duration", f"{warmup + seconds:g}", "--warmup", f"{warmup:g}"]


def saturated(scenario, qos, window, *more):
    def command(quick):
        return ["scenario", scenario, *more, "-q", str(qos), "-s", str(PAYLOAD), "--window", str(OVERRIDES.get("window") or window),
                "-R", "2000", *timing(quick, 5, 1.5), "-k", "60"]
    return command


def pairs(qos, window=64):
    return saturated("p2p", qos, window, "--pubs", "100", "--subs", "100")


# Counts that --quick makes smaller: (full, quick).
COUNTS = {"filters": (1000000, 50000), "retained": (1000000, 50000), "idle": (100000, 5000), "memory": (10000, 1000),
          "handshakes": (3000, 500), "queued": (300000, 20000)}


def count(name, quick):
    return COUNTS[name][quick]


def filters(subscribers):
    """Each message is for one subscriber, at random: the more there are, the more of the cost is one write for each."""
    def command(quick):
        return ["scenario", "filters", "--filters", str(count("filters", quick)), "--subs", str(subscribers), "--pubs",
                "10", "-q", "0", "-s", str(PAYLOAD), "--window", "64", "-R", "2000", "--prefix", "f", *timing(quick, 5, 1.5)]
    return command


def filter_bytes(r):
    return r["broker_bytes_subscribe"] / r["counters"]["subscribed"]


def subscribe_at_once(broker, quick):
    return {"bytes": subscribing.peak_bytes_per_filter(broker, count("filters", quick))}


def retained(quick):
    return ["scenario", "retained", "-L", str(count("retained", quick)), "--pubs", "10", "-q", "1", "-s",
            str(RETAINED_PAYLOAD), "--window", "64", "--prefix", "r"]


def retained_bytes(r):
    return r["broker_bytes_run"] / r["counters"]["acked"] - RETAINED_TOPIC - RETAINED_PAYLOAD


def check_retained(broker, _, quick):
    """An acknowledgement alone does not say that a message is kept: fifty of them are asked for."""
    last = count("retained", quick) - 1
    topics = [arg for i in range(50) for arg in ("-t", f"r/retained/{i * last // 49:08}/value")]
    found = load(broker, ["sub", "-c", "1", "-V", "4", "--duration", "1", *topics], whole=False)["counters"]["received"]
    if found != 50:
        raise RunFailed(f"of 50 retained messages asked for, {found} came")


def retained_by_many(quick):
    """The topics have 100 different second levels, and so lie in all shards."""
    return ["pub", "-c", "100", "-t", "site/%i/%m", "-r", "-q", "1", "-s", str(RETAINED_PAYLOAD), "-V", "4", "--window", "64", "-R", "5000",
            "-L", str(count("retained", quick))]


def check_one_site(broker, _, quick):
    expected = count("retained", quick) // 100
    found = load(broker, ["sub", "-c", "1", "-t", "site/100/+", "-V", "4", "-L", str(expected)], whole=False)["counters"]["received"]
    if found != expected:
        raise RunFailed(f"of the {expected} retained messages of one publisher, {found} came")


MATCHES = 1000    # retained messages for each wildcard subscription
EIGHT_DIGITS = ("-n", "9999999")    # %i then begins at 10000000, and is as long as a publisher's %m


def store_retained_by_site(broker, quick):
    total = count("retained", quick)
    load(broker, ["pub", "-c", str(total // MATCHES), "-t", "site/%i/%m/value", "-r", "-q", "1", "-s", str(RETAINED_PAYLOAD), "-V", "4",
                  *EIGHT_DIGITS, "--window", "64", "-R", "5000", "-L", str(total)], 400)


def read_retained(quick):
    """Each subscriber reads one site, so every message is read once."""
    total = count("retained", quick)
    return ["sub", "-c", str(total // MATCHES), "-t", "site/%i/+/value", *EIGHT_DIGITS, "-q", "0", "-V", "4", "-R", "5000", "-L", str(total)]


def subscribe_site_by_site(broker, quick):
    sites = [f"site/{10000000 + i}/+/value" for i in range(min(count("retained", quick) // MATCHES, 200))]
    return {"ms": subscribing.ms_until_retained(broker, sites, MATCHES)}


def check_all_read(_, result, quick):
    if result["counters"]["received"] != count("retained", quick):
        raise RunFailed(f"of {count('retained', quick)} retained messages, {result['counters']['received']} came")


def cpu_per_retained_read(r):
    """From the first SUBSCRIBE to the last message."""
    cpu_s = r["points"]["measure_end"]["broker_cpu_s"] - r["points"]["connected"]["broker_cpu_s"]
    return cpu_s * 1e6 / r["counters"]["received"]


OFFLINE_SESSIONS = 1000


def offline_sessions(clients, *more):
    return ["sub", "-c", str(clients), "-t", "queue/%i", *EIGHT_DIGITS, "--prefix", "offline", "-R", "5000", *durable.KEPT, *more]


def leave_offline_sessions(broker, _):
    load(broker, offline_sessions(OFFLINE_SESSIONS, "-q", "1", "--duration", "0.1"))


def queue_offline(quick):
    """Each message is for one session, and the sessions take turns."""
    return ["pub", "-c", "4", "-t", "queue/%m", "--cycle", str(OFFLINE_SESSIONS), *EIGHT_DIGITS, "-q", "1", "-s", str(PAYLOAD),
            "--window", "16", "-L", str(count("queued", quick))]


def check_queued(broker, _, quick):
    """Twenty sessions return for their messages. Each sees gaps in the publishers' numbering, which -q 0 tolerates."""
    expected = 20 * count("queued", quick) // OFFLINE_SESSIONS
    found = load(broker, offline_sessions(20, "-q", "0", "-L", str(expected)), whole=False)["counters"]["received"]
    if found != expected:
        raise RunFailed(f"of {expected} queued messages, {found} came")


def check_pings(_, result, quick):
    c = result["counters"]
    if c["pings"] < 0.9 * c["connected"] or c["pongs"] < 0.99 * c["pings"]:
        raise RunFailed(f"{c['connected']} connections, {c['pings']} pings, {c['pongs']} answers")


def handshakes(quick):
    return ["conn", "-c", str(count("handshakes", quick)), "-R", "100000", "-V", "4", "--duration", "0.2"]


def handshake_us(r):
    return r["broker_cpu_connect_s"] * 1e6 / r["counters"]["connected"]


def subscribed(rate):
    def command(quick):
        return ["sub", "-c", str(count("memory", quick)), "-t", "memory/%i", "-q", "1", "-V", "4", "-R", str(rate),
                "--duration", "3" if quick else "12", "-k", "300"]
    return command


def secure_clients(quick: bool) -> list[str]:
    """As a factory has them: each has a certificate, and a persistent session with one subscription."""
    return ["sub", "-c", str(count("handshakes", quick)), "-t", "cmd/%i", "-q", "1", "-R", "1000", "--duration", "3" if quick else "12",
            "-k", "300", *durable.KEPT]


def connect_us(r: dict) -> float:
    """From the first connection to the last SUBACK."""
    points = r["points"]
    return (points["subscribed"]["broker_cpu_s"] - points["before"]["broker_cpu_s"]) * 1e6 / r["counters"]["connected"]


def finish_start(*_):
    """A broker listens before its periodic jobs have first run. What they allocate is no cost of a connection."""
    time.sleep(3)


def connection_bytes(r):
    """At the end, after seconds of silence: by then a broker has given back what only traffic needs."""
    points = r["points"]
    growth = points["measure_end"]["broker_anon_bytes"] - points["before"]["broker_anon_bytes"]
    return growth / r["counters"]["connected"]


def idle(quick):
    return ["conn", "-c", str(count("idle", quick)), "-R", "5000", "-V", "4", "-k", "60", "--duration", "60"]


def idle_percent(r):
    return 100 * r["broker_cpu_s"] / r["measured_s"]


def paced(qos):
    def command(quick):
        return ["scenario", "p2p", "--pubs", "100", "--subs", "100", "-q", str(qos), "-s", str(PAYLOAD), "-I", "10",
                "-R", "2000", *timing(quick, 9, 2)]
    return command


def percentile(name):
    return lambda r: r["latency_us"][name]


SHARED = saturated("shared", 1, 64, "--pubs", "100", "--subs", "4")
# FlashMQ drops what exceeds a subscriber's window, so it can run a shared group only with a window for the whole load.
OPEN_WINDOW = "mqtt.max_inflight = 65535"
# The members' windows together are as large as the publishers'.
SHARED_FITTING = saturated("shared", 1, 4, "--pubs", "100", "--subs", "4")
# The publishers have twice as much in flight as the members can take, so the group has a backlog.
SHARED_WAITING = saturated("shared", 1, 8, "--pubs", "100", "--subs", "4")

US = "us/msg"
ROWS = [
    Row("pairs-qos0", "100→100 QoS 0, saturated", US, pairs(0), cpu_per_delivery, at_most=0.11),
    Row("pairs-qos1", "100→100 QoS 1", US, pairs(1), cpu_per_delivery, at_most=0.09, flashmq=0.55),
    Row("pairs-qos2", "100→100 QoS 2", US, pairs(2), cpu_per_delivery, at_most=0.09),
    Row("fanout-qos0", "fan-out 1→1000 QoS 0", US, saturated("fan-out", 0, 64, "--pubs", "1", "--subs", "1000"),
        cpu_per_delivery, at_most=0.33),
    Row("fanout-qos1", "fan-out 1→1000 QoS 1", US, saturated("fan-out", 1, 64, "--pubs", "1", "--subs", "1000"),
        cpu_per_delivery, at_most=0.35),
    Row("fanin-qos0", "fan-in 1000→1 QoS 0", US, saturated("fan-in", 0, 16, "--pubs", "1000", "--subs", "1"),
        cpu_per_delivery, at_most=0.42),
    Row("fanin-qos1", "fan-in 1000→1 QoS 1", US, saturated("fan-in", 1, 16, "--pubs", "1000", "--subs", "1"),
        cpu_per_delivery, at_most=0.22),
    Row("shared-qos1", "shared group 100→4 QoS 1", US, SHARED, cpu_per_delivery, at_most=0.20),
    Row("shared-open", "the same with 65,535 in flight to each member: CPU", US, SHARED, cpu_per_delivery, flashmq=0.8, extra=OPEN_WINDOW),
    Row("shared-open-p99", "the same: p99", "us", SHARED, percentile("p99"), flashmq=1.0, extra=OPEN_WINDOW, run="shared-open"),
    Row("shared-100", "shared group 100→4 QoS 1, 100 in flight to each member and 4 from each publisher: CPU", US, SHARED_FITTING,
        cpu_per_delivery, flashmq=0.8, extra="mqtt.max_inflight = 100"),
    Row("shared-100-p99", "the same: p99", "us", SHARED_FITTING, percentile("p99"), flashmq=1.0, extra="mqtt.max_inflight = 100",
        run="shared-100"),
    Row("shared-waiting-p99", "the same with 8 in flight from each publisher: p99", "us", SHARED_WAITING, percentile("p99"), flashmq=1.0,
        extra="mqtt.max_inflight = 100", run="shared-waiting"),
    Row("shared-waiting-time", "the same: time per message, the inverse of the rate", US, SHARED_WAITING,
        lambda r: 1e6 * r["measured_s"] / r["measured_received"], flashmq=1.0, extra="mqtt.max_inflight = 100", run="shared-waiting"),
    Row("filters-cpu", "{filters:,} filters of 100 subscribers: CPU", US, filters(100), cpu_per_delivery, at_most=0.30, run="filters",
        timeout=300),
    Row("filters-bytes", "{filters:,} filters: memory", "B/filter", filters(100),
        filter_bytes, limit=150, run="filters",
        timeout=300),
    Row("filters-spread", "{filters:,} filters of 1000 subscribers: CPU", US, filters(1000), cpu_per_delivery,
        timeout=300),
    Row("filters-peak", "{filters:,} filters, 1000 from each client, all at once: peak memory", "B/filter", None, lambda r: r["bytes"],
        limit=150, drive=subscribe_at_once),
    Row("retained-cpu", "{retained:,} retained: CPU", "us/store", retained, cpu_per_store, at_most=0.15,
        run="retained", timeout=400, check=check_retained),
    Row("retained-bytes", "{retained:,} retained: memory beyond topic and payload", "B/message", retained, retained_bytes,
        limit=150, run="retained", timeout=400),
    Row("retained-disk", "{retained:,} retained, Mainspring's on disk: CPU", "us/store", retained, cpu_per_store, flashmq=1.2,
        timeout=400, check=check_retained, on_disk=True),
    Row("retained-spread", "the same from 100 publishers with a subtree each: CPU", "us/store", retained_by_many, cpu_per_store,
        flashmq=1.2, timeout=400, check=check_one_site, on_disk=True),
    Row("retained-first", "until a new subscriber has 1,000 of {retained:,} retained, QoS 1", "ms", None, lambda r: r["ms"], flashmq=1.0,
        prepare=store_retained_by_site, drive=subscribe_site_by_site),
    Row("retained-wildcard", "wildcard that matches 1,000 of {retained:,} retained: CPU", US, read_retained, cpu_per_retained_read,
        flashmq=0.9, prepare=store_retained_by_site, check=check_all_read, whole=False),
    Row("offline", "4→1000 offline sessions, Mainspring's on disk: CPU", US, queue_offline, cpu_per_store, paired=True,
        prepare=leave_offline_sessions, check=check_queued, on_disk=True),
    Row("handshake", "TLS 1.3 handshake with client certificate", "us/conn", handshakes, handshake_us, kind="mtls",
        at_most=0.95),
    Row("ws-qos1", "100→100 QoS 1 over WebSocket", US, pairs(1), cpu_per_delivery, kind="ws", at_most=0.25, flashmq=0.9),
    Row("tls-qos1", "100→100 QoS 1 over TLS 1.3", US, pairs(1), cpu_per_delivery, kind="tls", at_most=0.06),
    Row("memory-tcp", "connection with one subscription, TCP (of {memory:,})", "B", subscribed(5000), connection_bytes, limit=1024,
        prepare=finish_start),
    Row("memory-tls", "connection with one subscription, TLS 1.3", "B", subscribed(1000), connection_bytes, kind="tls",
        limit=16384, prepare=finish_start),
    Row("memory-mtls", "the same with client certificate", "B", subscribed(1000), connection_bytes, kind="mtls",
        limit=20480, prepare=finish_start),
    Row("secure-memory", "client with a certificate and a persistent session, Mainspring's on disk: memory", "B", secure_clients,
        connection_bytes, kind="mtls", on_disk=True, prepare=finish_start, run="secure-clients"),
    Row("secure-connect", "the same: CPU to connect and subscribe", "us/conn", secure_clients, connect_us, kind="mtls", on_disk=True,
        run="secure-clients"),
    Row("secure-qos1", "the same: CPU for 100→100 QoS 1, saturated", US, saturated("p2p", 1, 64, "--pubs", "100", "--subs", "100", *durable.KEPT),
        cpu_per_delivery, kind="mtls", on_disk=True),
    Row("secure-paced", "the same at 10,000 msg/s", US, lambda quick: [*paced(1)(quick), *durable.KEPT], cpu_per_delivery, kind="mtls",
        on_disk=True),
    Row("memory-ws", "connection with one subscription, WebSocket", "B", subscribed(2000), connection_bytes, kind="ws",
        limit=4096, prepare=finish_start),
    Row("idle", "{idle:,} idle connections, keep-alive 60 s", "% of a core", idle, idle_percent, paired=True, timeout=240,
        extra="node.private_fd_tables = true\nnode.workers = 6", only_ours=True, quick=False,
        check=check_pings),
] + [
    Row(f"tail-qos{qos}-{name}", f"100→100 QoS {qos}, saturated, {window} in flight: {name}", "us", pairs(qos, window), percentile(name),
        flashmq=1.0 if name == "p99" else None, run=f"tail-qos{qos}") for qos, window in ((0, 32), (1, 1)) for name in ("p50", "p99")
] + [
    Row(f"latency-qos{qos}-{name}", f"10,000 msg/s QoS {qos}: {name}", "us", paced(qos), percentile(name), at_most=1.0,
        run=f"latency-qos{qos}") for qos in (0, 1, 2) for name in ("p50", "p99")
] + [
    Row(f"paced-qos{qos}", f"10,000 msg/s QoS {qos}: CPU", US, paced(qos), cpu_per_delivery, run=f"latency-qos{qos}")
    for qos in (0, 1, 2)
] + [
    Row(f"late-qos{qos}", f"10,000 msg/s QoS {qos}: load generator behind its schedule, p99", "us", paced(qos),
        lambda r: r["late_us"]["p99"], run=f"latency-qos{qos}") for qos in (0, 1, 2)
]

# Names for --only that select several rows, by their keys.
GROUPS = {"flashmq": [r.key for r in ROWS if r.flashmq] + ["tail-qos0-p50", "tail-qos1-p50", "filters-spread", "filters-peak", "offline"],
          "cpu": ["pairs-qos0", "pairs-qos2", "fanout-qos0", "fanout-qos1", "fanin-qos0", "fanin-qos1", "shared-qos1", "filters-cpu",
                  "filters-bytes", "retained-cpu", "retained-bytes", "handshake", "tls-qos1"],
          "headline": [*(key for qos in (0, 1, 2) for key in (f"pairs-qos{qos}", f"latency-qos{qos}-p50", f"paced-qos{qos}")),
                       "tls-qos1", "fanout-qos1", "memory-tcp", "secure-memory", "secure-connect", "secure-qos1", "secure-paced"]}

# Rows in tables of their own: how their names begin -> what the table is about, and they.
TABLES = {"durable": ("durable work", durable.RUNS), "auth": ("logins", login.RUNS), "bridge": ("bridges", bridge.RUNS),
          "rules": ("rules", rules.RUNS), "admin": ("operator's work", admin.RUNS), "cluster": ("three nodes", cluster.RUNS),
          "azure": ("Azure's simulators", bench_azure.RUNS)}
TABLES["devices"] = ("devices", bench_devices.RUNS | bench_quantumx.RUNS | bench_records.RUNS | bench_recipes.RUNS)
TABLES["cloud"] = ("three nodes, cloud disks and light load", cloud.RUNS)
TABLES["p2p"] = ("many persistent clients that send little", p2p.RUNS)
TABLES["streams"] = ("streams", streams.RUNS)
TABLES["overload"] = ("overload", overload.RUNS)
TABLES["road"] = ("from the gateways to the lake", road.RUNS)
# Tables that run only when --only names them.
ON_REQUEST = {"million": ("a million connections", million.RUNS), "scale": ("3, 6 and 9 nodes", scale.RUNS),
              "factory": ("the factory's profile on three nodes", bench_factory.RUNS), "flash": ("a gateway's flash memory", flash.RUNS)}
ON_REQUEST["cliffs"] = ("jobs beside large stores", cliffs.RUNS)
TABLES |= ON_REQUEST
# So do the rows that begin like this. No page of the manual uses them; they help to explain or to tune the others.
DIAGNOSTIC = ("fanout-qos0", "fanin-", "filters-spread", "tail-", "idle", "durable-windows", "durable-lone", "durable-fanout",
              "durable-subscriptions", "durable-clean-start", "auth-", "admin", "bridge-", "rules-", "streams-", "cluster-transient",
              "cluster-directory", "cloud-quiet-")


def rows_of_tables():
    return [name for _, runs in TABLES.values() for name in runs]


def title(row, quick):
    return row.title.format(**{name: counts[quick] for name, counts in COUNTS.items()})


def is_named(row, name):
    """By its key, its run, its group, or how its key begins."""
    return row.run == name or row.key.startswith(name) or row.key in GROUPS.get(name, ())


def chosen_rows(names, quick):
    if not names:
        return [r for r in ROWS if (r.quick or not quick) and not r.key.startswith(DIAGNOSTIC)]
    return [r for r in ROWS if any(is_named(r, n) for n in names)]


def refuse_unknown(names):
    """Nothing is measured when one of them is no row: what was meant would be missing at the end."""
    unknown = [n for n in names if not any(is_named(r, n) for r in ROWS) and
               not any(row.startswith(n) for row in rows_of_tables())]
    if unknown:
        sys.exit(f"bench.py: no such row: {' '.join(unknown)}; rows are: " +
                 " ".join([r.key for r in ROWS] + rows_of_tables()))


# ---- measuring -----------------------------------------------------------------------------------------------------

def say(text):
    print(text, file=sys.stderr, flush=True)


def run_once(row: Row, quick: bool, certs: Path, disk: Path, broker_class: type[Broker]) -> tuple[dict | None, str]:
    """The result of one run with a fresh broker, or why it does not count."""
    try:
        with broker_class(certs, row.kind, row.extra, disk if row.on_disk else None, row.on_disk) as broker:
            if row.prepare:
                row.prepare(broker, quick)
            result = row.drive(broker, quick)
            if row.check:
                row.check(broker, result, quick)
            return result, ""
    except RunFailed as e:
        return None, str(e)


def map_together(run: Callable, brokers: list[type[Broker]]) -> list:
    """All at the same time on one core, so that a change of the machine's speed affects them alike."""
    with ThreadPoolExecutor(len(brokers) or 1, initializer=os.sched_setaffinity, initargs=(0, {min(os.sched_getaffinity(0))})) as pool:
        return list(pool.map(run, brokers))


def measure(runs, brokers, rounds, quick, certs, disk, together):
    """runs: {run: [rows]} -> {row key: {broker: [figure or None per round]}}, {(row key, broker): why not}"""
    figures = {row.key: {b.name: [] for b in brokers} for rows in runs.values() for row in rows}
    reasons = {}
    for run, rows in runs.items():
        first = rows[0]
        for number in range(1 if first.value is connection_bytes else rounds):    # slow, and the same each time
            turn = number % len(brokers)    # a place in the order can favour a broker
            order = [b for b in brokers[turn:] + brokers[:turn] if not first.only_ours or issubclass(b, Mainspring)]
            results = (map_together if together else map)(partial(run_once, first, quick, certs, disk), order)
            for broker_class, (result, why) in zip(order, results):
                shown = []
                for row in rows:
                    figure = None
                    if result:
                        try:
                            figure = row.value(result)
                        except RunFailed as e:
                            why = str(e)
                    if figure is None:
                        reasons[row.key, broker_class.name] = why
                    else:
                        shown.append(f"{figure:.2f} {row.unit}")
                    figures[row.key][broker_class.name].append(figure)
                say(f"  round {number + 1}  {run:<17} {broker_class.name:<11} " + (", ".join(shown) or f"INVALID: {why}"))
    return figures, reasons


def summary(values):
    valid = [v for v in values if v is not None]
    if not valid:
        return None
    return {"median": statistics.median(valid), "min": min(valid), "max": max(valid), "n": len(valid)}


def ratios(ours, theirs):
    """Round by round: what disturbed both does not show."""
    return summary([a / b for a, b in zip(ours, theirs) if a is not None and b])


def number(v):
    if abs(v) >= 1000:
        return f"{v:.0f}"
    return f"{v:.1f}" if abs(v) >= 100 else f"{v:.2f}"


def cell(s, written=number):
    if not s:
        return "–"
    return written(s["median"]) + (f" [{written(s['min'])}–{written(s['max'])}]" if s["n"] > 1 else "")


def verdict(row, ours, against):
    """The row's targets, and whether they are met. A ratio is a target only if its broker took part."""
    bounds = {"mosquitto": row.at_most, "flashmq": row.flashmq, "baseline": row.paired and table.BASELINE_FACTOR}
    targets = [(f"≤ {bound} × {name}", bound, against[name]) for name, bound in bounds.items() if bound and name in against]
    if row.limit is not None:
        targets.append((f"≤ {row.limit} {row.unit}", row.limit, ours))
    met = [got["median"] <= bound for _, bound, got in targets if got]
    return ", ".join(text for text, _, _ in targets), "MISSED" if not all(met) else "met" if met and len(met) == len(targets) else ""


def print_table(rows, figures, reasons, brokers, quick):
    names = [b.name for b in brokers]
    head = ["work", "unit", *names]
    others = [n for n in names if n != "mainspring"] if "mainspring" in names else []
    head += [f"ours/{n}" for n in others] + ["target", ""]
    lines = [head]
    for row in rows:
        sums = {n: summary(figures[row.key][n]) for n in names}
        against = {n: ratios(figures[row.key]["mainspring"], figures[row.key][n]) for n in others}
        target, met = verdict(row, sums.get("mainspring"), against)
        line = [title(row, quick), row.unit]
        line += [cell(sums[n]) if sums[n] or (row.key, n) not in reasons else "INVALID" for n in names]
        line += [cell(against[n], "{:.3f}".format) for n in others]
        lines.append(line + [target, met])
    widths = [max(len(line[i]) for line in lines) for i in range(len(head))]
    for i, line in enumerate(lines):
        print("| " + " | ".join(text.ljust(width) for text, width in zip(line, widths)) + " |")
        if i == 0:
            print("|" + "|".join("-" * (width + 2) for width in widths) + "|")
    for (key, name), why in reasons.items():
        print(f"invalid: {key}, {name}: {why}")


def results_of(row, figures, quick):
    """A line of the results page for each peer that has figures, or one without a peer. None if Mainspring has no figure."""
    ours = summary(figures.get("mainspring", []))
    against = {name: ratio for name in figures if ours and name != "mainspring" and (ratio := ratios(figures["mainspring"], figures[name]))}
    results = []
    for name in against or [None] * bool(ours):
        target, met = verdict(row, ours, {name: against[name]} if name else {})
        peer = f"{name}: {cell(summary(figures[name]))}; ratio {against[name]['median']:.3g}" if name else ""
        results.append(results_page.result(row.key, title(row, quick), f"{cell(ours)} {row.unit}", peer, target, met != "MISSED"))
    return results


def print_footer(args, began):
    window = args.window or "64 (fan-in: 16)"
    print(f"""
Medians [lowest–highest] of {args.rounds} rounds {"together on one core" if args.together else "by turns"}, a fresh broker each (memory per connection: one round); \
ratios are medians of the rounds' ratios.
CPU is user+system of the broker, all threads. {os.cpu_count()} cores shared by broker and load generator; load average now \
{os.getloadavg()[0]:.1f}; {time.monotonic() - began:.0f} s in all{"; --quick: small counts, not to be quoted" if args.quick else ""}.
Mainspring and mosquitto: max_inflight {MAX_INFLIGHT}, queue {MAX_QUEUED} messages, TCP_NODELAY, no persistence unless the row says so.
Anonymous clients, MQTT 3.1.1 (shared and offline: 5.0), payload {PAYLOAD} bytes (retained: {RETAINED_PAYLOAD}). Closed loops: a publisher has at most {window} messages on their way to its
subscribers and unacknowledged; a small window costs every broker more, for it has less to batch. Nothing may be dropped.""")


@contextmanager
def certificates():
    certs = Path(tempfile.mkdtemp(prefix="mainspring-bench-certs-"))
    try:
        certs.chmod(0o755)
        make_certificates(certs)
        yield certs
    finally:
        shutil.rmtree(certs, ignore_errors=True)


def record(args, results):
    is_trial = args.quick or args.baseline or args.together or args.set or args.window or args.backlog or args.clients
    results_page.record(results, Mainspring.binary, sys.argv[1:], args.results, bool(is_trial))


def compare(args, names, began):
    """Mainspring and the other brokers by turns. Whether a run did not count, and the figures for --json."""
    OVERRIDES.update(window=args.window, seconds=args.seconds)
    args.rounds = args.rounds or (1 if args.quick else 3)
    if not args.only_ours and not MOSQUITTO:
        sys.exit("bench.py: no mosquitto here; --without-mosquitto does without")
    brokers = ([] if args.only_ours else [Mosquitto]) + args.peer
    if args.baseline:
        Baseline.binary = args.baseline
        brokers.append(Baseline)
    if not args.only_mosquitto:
        brokers.append(Mainspring)
    if len({b.name for b in brokers}) < len(brokers):
        sys.exit("bench.py: each broker needs a name of its own: " + " ".join(b.name for b in brokers))
    rows = chosen_rows(names, args.quick)
    runs = {}
    for row in rows:
        runs.setdefault(row.run, []).append(row)
    with certificates() as certs, durable.Disk(Path(args.disk or ROOT / "build").resolve()) as disk:
        figures, reasons = measure(runs, brokers, args.rounds, args.quick, certs, disk.folder, args.together)
    print()
    print_table(rows, figures, reasons, brokers, args.quick)
    print_footer(args, began)
    record(args, [result for row in rows for result in results_of(row, figures[row.key], args.quick)])
    return bool(reasons), {row.key: {"title": title(row, args.quick), "unit": row.unit, "at_most": row.at_most,
                                     "flashmq": row.flashmq, "limit": row.limit, "figures": figures[row.key]} for row in rows}


def peer_option(text):
    try:
        return Peer.from_option(text)
    except ValueError as e:
        raise argparse.ArgumentTypeError(f"{text}: {e}") from None


def seconds_option(text):
    if not 0 < float(text) <= 120:
        raise argparse.ArgumentTypeError("expected more than 0 and at most 120")
    return float(text)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="small counts, one round, about three minutes")
    parser.add_argument("--only", action="append", default=[], metavar="ROW", help="a row, or how some begin; repeatable")
    parser.add_argument("--rounds", type=int, help="rounds [3; quick: 1]")
    parser.add_argument("--json", metavar="FILE", help="write the figures here as well")
    parser.add_argument("--peer", action="append", default=[], type=peer_option, metavar="NAME=COMMAND",
                        help="another broker, measured by turns with this one; repeatable")
    parser.add_argument("--without-mosquitto", "--only-ours", dest="only_ours", action="store_true", help="leave mosquitto out")
    parser.add_argument("--seconds", type=seconds_option, help="measured seconds of the saturated and paced rows [5 and 9; quick: 1.5 and 2], "
                        "and of the steady loads of cloud, cluster and devices")
    parser.add_argument("--only-mosquitto", action="store_true", help="without Mainspring")
    parser.add_argument("--baseline", type=os.path.abspath, metavar="BINARY", help="another mainspring, measured by turns with this one")
    parser.add_argument("--together", action="store_true", help="run the compared brokers at the same time on one core, not by turns")
    parser.add_argument("--window", type=int, help="messages of a publisher on their way in the saturated rows [64; fan-in 16]")
    parser.add_argument("--disk", metavar="DIR", help="where the durable rows keep their data [build]")
    parser.add_argument("--backlog", type=float, metavar="GB", help="size of durable-backlog [5; quick: 0.2] and durable-restart [10; 0.1]")
    parser.add_argument("--clients", type=int, default=0, metavar="N", help="size of the factory rows [20,000; quick: 1,000]")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of Mainspring; repeatable")
    results_page.add_option(parser)
    parser.add_argument("--list", action="store_true", help="print the rows' keys")
    args = parser.parse_args()
    began = time.monotonic()
    Mainspring.more_settings = args.set
    table_rounds = args.rounds or 1
    if args.list:
        print("\n".join([f"{r.key:<20} {title(r, args.quick)}" for r in ROWS] + rows_of_tables()))
        return 0
    refuse_unknown(args.only)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))    # so that brokers are stopped
    others = [n for n in args.only if any(is_named(r, n) for r in ROWS)]
    failed, figures = compare(args, others, began) if others or not args.only else (False, {})
    everything = not (args.only or args.only_mosquitto or args.baseline or args.peer)
    with certificates() as certs, durable.Disk(args.disk or ROOT / "build") as disk:
        options = table.Options(disk, certs, args.quick, args.backlog, clients=args.clients, peers=tuple(args.peer), seconds=args.seconds)
        for name, (about, runs) in TABLES.items():
            names = [n for n in args.only if any(run.startswith(n) for run in runs)]
            if everything and name not in ON_REQUEST:
                names = [run for run in runs if not run.startswith(DIAGNOSTIC)]
            if names:
                print()
                measured, valid = table.run(about, runs, names, options, args.baseline, table_rounds)
                figures[name] = [vars(line) for lines in measured.values() for line in lines]
                record(args, [result for row, lines in measured.items() for result in table.results_of(row, lines)])
                failed |= not valid
                if name == "durable" and disk.times:
                    print(disk)
    if args.json:
        Path(args.json).write_text(json.dumps(figures, indent=2) + "\n")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
