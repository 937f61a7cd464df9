"""./dev demo: from the plant to Azure on one machine, with no account.

  plant simulator -> edge broker -> federation -> three nodes -> rules -> Event Hubs, IoT Hub and the lake

The plant's link is cut and a cloud node is killed on the way. At the end, DuckDB compares the Parquet files with the devices'
ledger. The Azure services are Azurite and the simulators of tests/support/azure, all on loopback.
"""
import argparse
import json
import os
import signal
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from support.azure import iot  # noqa: E402
from support.azure.cloud import Cloud  # noqa: E402
from support.azure.event_hubs import EventHubs  # noqa: E402
from support.azure.lake import Lake, avro_record  # noqa: E402
from support.faults.wan import Wan  # noqa: E402
from support.nodes.cluster import Cluster, Node  # noqa: E402
from support.nodes.data_path import rule  # noqa: E402
from support.nodes.plant_and_cloud import Site, cloud_conf, federation_of, link_conf  # noqa: E402
from support.nodes.plantsim import Plant, plantsim  # noqa: E402
from support.nodes.ports import free_port  # noqa: E402
from support.servers.authority import Authority  # noqa: E402
from support.waiting import eventually  # noqa: E402

PATIENCE = 180
DEVICES = "renata/basel/+/+/+/+"
READINGS = ("process", "pressure/+", "temperature/+", "flow/+", "level/+", "conductivity/+", "vibration/+", "tags")
SCHEMA = avro_record({"topic": "string", "seq": "long", "body": "string"})
QUERY = """\
WITH acked AS (SELECT topic, seq, class FROM read_csv('{ledger}') WHERE event = 'acked' AND class IN ('process', 'loop', 'feature', 'tags')),
     lake AS (SELECT topic, seq, count(*) AS copies FROM read_parquet('{files}') GROUP BY ALL)
SELECT class, count(*) AS acknowledged, count(*) FILTER (copies = 1) AS exactly_once,
       count(*) FILTER (copies IS NULL) AS missing, count(*) FILTER (copies > 1) AS doubled
FROM acked LEFT JOIN lake USING (topic, seq) GROUP BY class ORDER BY class"""


def say(text):
    print(f"\n{time.strftime('%H:%M:%S')}  {text}", flush=True)


class Azure:
    """Readings go to the lake, the PLCs' process data to Event Hubs, and alarms to IoT Hub under each PLC's identity."""

    def __init__(self, cloud):
        self.cloud, self.lake, self.hub = cloud, Lake.of(cloud), iot.iot_hub(cloud)
        self.lake.azurite.createContainer("plant")
        self.hub.setIdentities([f"plc{n:02}" for n in range(1, 21)], {})
        self.event_hubs = EventHubs(cloud)
        self.event_hubs.create("process", partitions=32)

    def conf(self):
        readings = ", ".join(f'"{DEVICES}/{kind}"' for kind in READINGS)
        return f'''
connectors.azure_data_lake.lake {{ {self.lake.connector()} }}
actions.azure_data_lake.readings {{
  connector = lake
  parameters {{ container = plant, aggregation {{ time_interval = 10s
    container {{ type = parquet, schema {{ type = avro_inline, def = """{json.dumps(SCHEMA)} """ }} }} }} }}
}}
{rule("readings", f"SELECT topic, payload.seq AS seq, payload AS body FROM {readings}", "azure_data_lake:readings")}
connectors.azure_event_hub_producer.hubs {{ {self.event_hubs.connector(self.cloud.identity("broker", "workload_identity"))} }}
actions.azure_event_hub_producer.process {{
  connector = hubs
  parameters {{ topic = process, partition_strategy = key_dispatch, message {{ key = "${{device}}", value = "${{payload}}" }} }}
}}
{rule("process", f'SELECT payload, topic(6) AS device FROM "{DEVICES}/process"', "azure_event_hub_producer:process")}
connectors.azure_iot_hub.hub {{ {iot.by_policy(self.hub)} }}
actions.azure_iot_hub.alarms {{ connector = hub, parameters.device_id = "${{device}}" }}
{rule("alarms", f'SELECT payload, topic(6) AS device FROM "{DEVICES}/alarm"', "azure_iot_hub:alarms")}
'''

    def alarms(self):
        """As (device, sequence number)."""
        return {(device, json.loads(payload)["seq"]) for device, messages in self.hub.allMessages("plc").items()
                for payload in iot.payloads(messages)}

    def process_data(self):
        return {(event["key"], json.loads(event["payload"])["seq"]) for event in self.event_hubs.read("process")}

    def lake_query(self, ledger):
        """The query over a fresh download of the Parquet files, and its rows."""
        files = self.lake.download("plant")
        if not files:
            return "", []
        sql = QUERY.format(ledger=ledger, files=os.path.commonpath([Path(file).parent for file in files]) + "/**/*.parquet")
        return sql, self.lake.readers.duckdb(sql)


def edge_conf(certs, port):
    return (f'listeners.ssl {{ bind = "127.0.0.1:{port}", cacertfile = "{certs}/ca.pem", certfile = "{certs}/server.pem"\n'
            f'keyfile = "{certs}/server.key", verify_peer = true, fail_if_no_peer_cert = true }}\n')


def watch(edge, node, seconds):
    end = time.monotonic() + seconds
    while (left := end - time.monotonic()) > 0:
        time.sleep(min(left, 5))
        up, site = edge.link()["up"], federation_of(node)["sites"][0]
        print(f"          edge: {up['backlog_messages']:,} messages wait ({up['backlog_bytes'] / 1e6:.1f} MB); "
              f"cloud: basel is {site['state']}, {site['up']['messages']:,} delivered", flush=True)


def disturb(edge, nodes, cluster, wan, tls_ports, seconds):
    watch(edge, nodes[0], seconds)
    say("The plant's link is cut. The edge goes on acknowledging, and 500 alarms are raised meanwhile.")
    wan.cut()
    watch(edge, nodes[0], seconds)
    say("The link is back. The alarms go first.")
    wan.restore()
    eventually(lambda: edge.link()["state"] == "connected", PATIENCE)
    victim = nodes[tls_ports.index(wan.target)]
    say(f"Node {nodes.index(victim) + 1} has just taken the link, and is killed.")
    victim.kill9()
    watch(edge, next(node for node in nodes if node.running), seconds)
    say(f"Node {nodes.index(victim) + 1} starts again.")
    cluster.start(victim)


def settled(read, is_complete):
    """What read() returns once it is complete, or when the patience has run out."""
    deadline = time.monotonic() + PATIENCE
    while not is_complete(result := read()) and time.monotonic() < deadline:
        time.sleep(2)
    return result


def check_targets(azure, plant):
    """Returns whether every target has all that was acknowledged."""
    acked, passes = plant.lines("acked"), True
    for name, kind, read in (("IoT Hub", "alarm", azure.alarms), ("Event Hubs", "process", azure.process_data)):
        owed = {(fields[2].split("/")[5], int(fields[4])) for fields in acked if fields[1] == kind}
        arrived = settled(read, owed.issubset) & owed
        say(f"{name} has {len(arrived):,} of the {len(owed):,} acknowledged {kind} messages.")
        passes &= bool(owed) and arrived == owed
    sql, rows = settled(lambda: azure.lake_query(plant.ledgers / "boot-1.csv"),
                        lambda result: result[1] and not any(row["missing"] for row in result[1]))
    say(f"DuckDB compares the devices' ledger with the lake's Parquet files:\n\n{sql}\n")
    for values in [rows[0].keys(), *(row.values() for row in rows)] if rows else ():
        print("".join(f"{value:>14}" for value in values))
    return passes and bool(rows) and all(row["exactly_once"] == row["acknowledged"] for row in rows)


def demonstrate(o, stack):
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="mainspring-demo-")))
    say("Starting the Azure simulators. Microsoft's SDKs check each of them first.")
    azure = Azure(stack.enter_context(Cloud(isolated=False)))
    say("Starting three cloud nodes and the edge broker.")
    authority = Authority(folder, "sites")
    tls_ports, tcp_ports, api_ports = ([free_port() for _ in range(3)] for _ in range(3))
    cluster = Cluster(3, azure.conf(), timeout_scale=1, make=lambda i, text: Node(
        f'{text}{cloud_conf(authority, tls_ports[i], tcp_ports[i])}dashboard.listeners.http.bind = "127.0.0.1:{api_ports[i]}"'))
    nodes, wan, device_port = stack.enter_context(cluster), stack.enter_context(Wan(tls_ports)), free_port()
    plantsim("certs", "--size", o.size, "--certs", folder / "certs")
    edge = stack.enter_context(Site(edge_conf(folder / "certs", device_port) + link_conf(authority, wan.port), program=o.edge))
    eventually(lambda: all(federation_of(node)["sites"] for node in nodes), PATIENCE)
    say("Dashboard, with the user admin and the password public, on any node:\n" +
        "\n".join(f"          http://127.0.0.1:{port}/#/federation" for port in api_ports))
    plant = stack.enter_context(Plant(
        folder / "ledgers", device_port, "--size", o.size, "--certs", folder / "certs", "--exactly-once", "--seconds", 0, "--patience", PATIENCE,
        "--flood", o.seconds + 1, "--consumer", ",".join(f"mqtt://127.0.0.1:{port}" for port in tcp_ports), scheme="mqtts"))
    say(f"Running {plant.headline}. Each device has its own certificate.")
    disturb(edge, nodes, cluster, wan, tls_ports, o.seconds)
    verdict = plant.stop()
    say(f"The plant has stopped. A subscriber in the cloud received:\n\n{plant.table}")
    passes = check_targets(azure, plant) and verdict["verdict"] == "pass"
    say("Every acknowledged reading is in the lake exactly once." if passes else "FAILED: see the counts above.")
    if o.stay:
        input("\nThe brokers are still running. Press Enter to stop them.")
    return passes


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--edge", type=lambda path: Path(path).resolve(), help="the static file; else the full program is the edge")
    parser.add_argument("--size", choices="SM", default="M", help="of the plant: 56 or 563 messages a second")
    parser.add_argument("--seconds", type=float, default=20, help="of each phase: normal, link cut, node dead; 8 to 120")
    parser.add_argument("--stay", action="store_true", help="keep the brokers running at the end, until Enter is pressed")
    o = parser.parse_args()
    if not 8 <= o.seconds <= 120:
        parser.error("--seconds must be from 8 to 120: the alarm flood takes 5, and the Event Hubs simulator keeps only a few minutes")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    try:
        with ExitStack() as stack:
            return 0 if demonstrate(o, stack) else 1
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    sys.exit(main())
