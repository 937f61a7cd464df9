"""Rule results as Parquet, and a transferred file, into Azurite: the lake's rows of `./dev bench --only azure`.

The time runs from the first publish until the last object exists, so it includes the queue. DuckDB then counts the rows.

"azure-files" sends one large file from a client through a site and three nodes. The site is the program in $MAINSPRING_EDGE, or else the
one under test. Its link is cut until it has the whole file, so each hop is timed alone. The client does not wait for acknowledgements.
"""
import hashlib
import json
import os
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from rows.bridge import EACH, RULE, per_second, publish
from brokers import DurableMainspring, RunFailed
from rows.streams import written_bytes
from table import Line

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from support.azure.cloud import Cloud  # noqa: E402
from support.azure.lake import Lake, parquet  # noqa: E402
from support.mqtt.file_sender import exporter, listed  # noqa: E402
from support.mqtt.mqtt_raw import PUBACK, Client, publish as publish_packet  # noqa: E402
from support.nodes.api import Api  # noqa: E402
from support.nodes.broker import Broker  # noqa: E402
from support.nodes.cluster import Cluster, Node  # noqa: E402
from support.nodes.federation_peers import Site, accepting  # noqa: E402
from support.nodes.memory import peak_memory  # noqa: E402
from support.servers.authority import Authority  # noqa: E402
from support.waiting import eventually  # noqa: E402

EDGE_PROGRAM = os.environ.pop("MAINSPRING_EDGE", None)    # a broker that inherited it would read it as the setting `edge`
OBJECTS = 3
MEMORY_MIB_MAX = 64
SECONDS_MAX = 600
MIB = 1 << 20
SEGMENT_BYTES = MIB // 2
FILE_MEMORY_MIB_MAX = 32
FILE_SECONDS_MAX = 1800


def status_mib(pid: int, field: str) -> float:
    return next(int(line.split()[1]) for line in Path(f"/proc/{pid}/status").read_text().splitlines() if line.startswith(field)) / 1024


def measure(lake: Lake, object_records: int) -> list[Line]:
    records = OBJECTS * object_records
    schema = {"machine": "string", "seq": "long", "t": "double"}
    conf = lake.action("bench", parquet(schema, f"max_records = {object_records}")) + RULE.format("azure_data_lake:bench")
    with DurableMainspring(None, "tcp", conf) as broker:
        idle = status_mib(broker.process.pid, "VmRSS:")
        began = time.monotonic()
        publish(broker.port, records // EACH)
        while (objects := len(lake.blobs("bench"))) < OBJECTS:
            if time.monotonic() > began + SECONDS_MAX:
                raise RunFailed(f"{objects} of {OBJECTS} objects arrived")
            time.sleep(0.05)
        rate = records / (time.monotonic() - began)
        above_idle = status_mib(broker.process.pid, "VmHWM:") - idle
    rows = lake.readers.duckdb(f"SELECT count(seq) AS n FROM read_parquet({lake.download('bench')})")[0]["n"]
    if rows != records:
        raise RunFailed(f"the Parquet files hold {rows} of {records} records")
    return [per_second(f"{records:,} records to the lake as Parquet, from the first publish on", rate, 100000),
            Line("the same, peak memory above idle", f"{above_idle:.0f} MiB", f"≤ {MEMORY_MIB_MAX}", above_idle <= MEMORY_MIB_MAX)]


def lake_as_parquet(options: Any) -> list[Line]:
    with Cloud() as cloud, cloud.inside():
        return measure(Lake.of(cloud), options.of(1_000_000, 100_000))


def send_file(port: int, size: int) -> str:
    """Returns the SHA-256. The bytes are random, so the link cannot compress them."""
    checksum, offsets = hashlib.sha256(), range(0, size, SEGMENT_BYTES)
    with Client(port, timeout=FILE_SECONDS_MAX) as c:
        c.connect("bench")
        c.publish("$file/large/init", json.dumps({"name": "large.bin"}), 1)
        for offset in offsets:
            segment = os.urandom(SEGMENT_BYTES)
            checksum.update(segment)
            c.send_bytes(publish_packet(f"$file/large/{offset}", segment, 1, c.next_id(), 5))
        if any([c.wait_for(PUBACK).code for _ in offsets]) or c.publish(f"$file/large/fin/{size}/{checksum.hexdigest()}", b"", 1).code:
            raise RunFailed("the site refused the file")
    return checksum.hexdigest()


def seconds_until(check: Callable[[], object]) -> float:
    began = time.monotonic()
    eventually(check, FILE_SECONDS_MAX, 0.25)
    return time.monotonic() - began


def measure_file(lake: Any, nodes: Any, site: Any, size: int) -> list[Line]:
    brokers, api = [site.broker, *nodes], Api(nodes[0]).login()
    idle, written = [peak_memory(b, reset=True) for b in brokers], [written_bytes(b.pid) for b in brokers]
    began = time.monotonic()
    checksum = send_file(site.broker.port(), size)
    times = [time.monotonic() - began]
    site.connect()
    times += [seconds_until(lambda: listed(api)), seconds_until(lambda: listed(api, status="exported"))]
    growth = [(peak_memory(b) - before) / MIB for b, before in zip(brokers, idle)]
    writes = [(written_bytes(b.pid) - before) / size for b, before in zip(brokers, written)]
    with open(lake.download("files")[0], "rb") as blob:
        if hashlib.file_digest(blob, "sha256").hexdigest() != checksum:
            raise RunFailed("the blob differs from the file")
    target = f"≤ {FILE_MEMORY_MIB_MAX}"
    return [Line(f"a file of {size // MIB:,} MiB: peak memory above idle at the site", f"{growth[0]:.0f} MiB", target, growth[0] <= FILE_MEMORY_MIB_MAX),
            Line("the site's whole resident memory at that peak", f"{idle[0] / MIB + growth[0]:.0f} MiB"),
            Line("peak memory above idle at each cloud node", " / ".join(f"{mib:.0f}" for mib in growth[1:]) + " MiB", target, max(growth[1:]) <= FILE_MEMORY_MIB_MAX),
            Line("bytes written per byte of the file: the site / the most of a cloud node", f"{writes[0]:.2f} / {max(writes[1:]):.2f}"),
            Line("client to site / site to cloud / cloud to Azurite", " / ".join(f"{size / MIB / s:.0f}" for s in times) + " MiB/s")]


def make_site(link: str, disk: Path) -> Any:
    broker = Broker(f"log.console.level = info\n{link}{exporter('federation.link = cloud')}", disk=disk)
    broker.program = EDGE_PROGRAM
    return broker


def file_to_the_lake(options: Any) -> list[Line]:
    disk = options.disk.folder
    with Cloud() as cloud, cloud.inside(), tempfile.TemporaryDirectory() as folder:
        lake, authority = Lake.of(cloud), Authority(Path(folder), "sites")
        lake.azurite.createContainer("files")
        conf = (f"{accepting(authority)}connectors.azure_blob_storage.lake {{ {lake.connector()} }}\n" +
                exporter("azure_blob { connector = lake, container = files }"))
        with Cluster(3, conf, make=lambda _, text: Node(text, disk=disk)) as nodes, \
                Site(authority, "basel", nodes[0], 'up = [{ topic = "plant/basel/#" }]', make=lambda link: make_site(link, disk)) as site:
            return measure_file(lake, nodes, site, options.of(1024, 64) * MIB)


RUNS = {"azure-lake": lake_as_parquet, "azure-files": file_to_the_lake}
