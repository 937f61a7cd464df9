"""The Event Hubs source: properties of AMQP senders, and partitions that are added later."""
import json
import socket
import struct
import subprocess

import pytest

from support.nodes.ctl import ok
from support.nodes.data_path import DataPath, rule
from support.nodes.edge import mqtt
from support.waiting import eventually

pytestmark = pytest.mark.xdist_group("azure_services")

CONSUMER = "azure_event_hub_consumer"
OFFSET_COMMIT, OFFSET_FETCH = 8, 9


def republishing(name):
    return rule(name, f'SELECT value, headers FROM "$bridges/{CONSUMER}:{name}"',
                {"function": "republish", "args": {"topic": "event", "qos": 1, "payload": "${.}"}})


def source(hubs, name, enable="true"):
    login = f'authentication.password = "{hubs.connection_string(name)}"'
    return DataPath(f"profile = secure, dashboard.default_password = public\nconnectors.{CONSUMER}.{name} {{ {hubs.connector(login)} }}\n"
                    f"sources.{CONSUMER}.{name} {{ enable = {enable}, connector = {name}, parameters.topic = {name} }}\n" + republishing(name))


def test_amqp_properties_are_decoded_and_the_text_of_kafka_senders_is_not(hubs):
    encoded = {b"\xa1\x05alarm": "alarm", b"A": True, b"T\xfe": -2, b"q\x01\x02\x03\x04": 0x01020304, b"r\x4b\x01\x01\x01": 8454401.0, b"@": None,
               b"\x98" + bytes(range(1, 17)): "01020304-0506-0708-090a-0b0c0d0e0f10"}
    texts = {text.encode(): text for text in ("A", "T1", "ready", "plant")}
    hubs.create("typed")
    with source(hubs, "typed") as b, mqtt(b.port(), "reader", "event") as reader:
        b.await_connected(f"{CONSUMER}:typed", "sources")
        for headers in (encoded, texts, {**texts, b"": "", b"q\x01": "q\x01", b"\xa1\x02ok": "ok"}):
            subprocess.run(hubs.kcat("-P", "-t", "typed", *(b"-Hh%d=%s" % pair for pair in enumerate(headers))), input=b"1\n", check=True, timeout=60)
            assert json.loads(reader.message().payload)["headers"] == {f"h{n}": value for n, value in enumerate(headers.values())}


@pytest.mark.slow
@pytest.mark.parametrize("name", ["stopped", "running"])
def test_an_added_partition_is_read_from_its_beginning(hubs, name):
    """A running source notices it after 90 seconds."""
    hubs.create(name, 2)
    hubs.front.addHub(name, 1)
    hubs.write(name, "before the group", partition=0)
    with source(hubs, name) as b:
        mqtt(b.port(), "reader", "event", version=4, clean=False).disconnect()
        b.await_connected(f"{CONSUMER}:{name}", "sources")
        if name == "stopped":
            b.stop()
        hubs.front.addHub(name, 2)
        hubs.write(name, "early", partition=1)
        if name == "stopped":
            b.start()
        eventually(lambda: b.api.get(f"/sources/{CONSUMER}:{name}/metrics").json["metrics"]["received"], 180, pause=1)
        with mqtt(b.port(), "reader", version=4, clean=False) as reader:
            assert json.loads(reader.message().payload)["value"] == "early"


@pytest.mark.slow
@pytest.mark.parametrize("name, expected", [("grown", ["early", "last", "last"]), ("fresh", ["last", "last"])])
def test_a_member_with_one_partition_applies_latest_only_in_a_new_group(hubs, name, expected):
    """Two sources share a group. In the new group, one of them sees the first offset of the other before it chooses its own."""
    def add_member():
        b.write_conf(b.conf_file.read_text() + republishing("second") +
                     f"\nsources.{CONSUMER}.second {{ connector = {name}, parameters {{ topic = {name}, group_id = {group} }} }}\n"
                     f"sources.{CONSUMER}.{name}.parameters.group_id = {group}\n")

    group = f"mainspring-{name}" if name == "grown" else "another"
    hubs.create(name, 2)
    hubs.front.addHub(name, 1)
    with source(hubs, name) as b:
        mqtt(b.port(), "reader", "event", version=4, clean=False).disconnect()
        b.await_connected(f"{CONSUMER}:{name}", "sources")
        b.stop()
        hubs.front.addHub(name, 2)
        hubs.write(name, "early", partition=1)
        if name == "fresh":
            hubs.front.inject({"request": OFFSET_FETCH, "times": 2}, {"request": OFFSET_FETCH, "delay_ms": 2000})
        add_member()
        b.start()
        for member in (name, "second"):
            b.await_connected(f"{CONSUMER}:{member}", "sources")
        for partition in (0, 1):
            hubs.write(name, "last", partition=partition)
        values = []
        with mqtt(b.port(), "reader", version=4, clean=False) as reader:
            while values.count("last") < 2:
                values.append(json.loads(reader.message().payload)["value"])
        assert sorted(values) == expected


def commit_offset(hubs, topic, partition, offset, metadata):
    """OffsetCommit, version 2, for the default group of the source that is named like the topic."""
    def string(text):
        return struct.pack(">h", len(text)) + text.encode()

    request = (struct.pack(">hhi", OFFSET_COMMIT, 2, 1) + string("test") + string(f"mainspring-{topic}") + struct.pack(">i", -1) + string("") +
               struct.pack(">qi", -1, 1) + string(topic) + struct.pack(">iiq", 1, partition, offset) + string(metadata))
    with socket.create_connection(tuple(hubs.cluster.address.split(":")), 60) as server, server.makefile("rb") as answer:
        server.sendall(struct.pack(">i", len(request)) + request)
        assert answer.read(int.from_bytes(answer.read(4), "big")).endswith(b"\0\0")


@pytest.mark.slow
@pytest.mark.parametrize("committed, metadata, expected", [(0, "partitions=2", ["2"]), (1, "partitions=2", ["2"]), (0, "", ["1", "2"])])
def test_a_group_with_some_first_offsets_reads_the_history_only_of_added_partitions(hubs, committed, metadata, expected):
    """A rebalance has come after the first commit of only one member."""
    name = f"partly-{committed}-{len(metadata)}"
    hubs.create(name, 3)
    for partition in range(3):
        hubs.write(name, str(partition), partition=partition)
    commit_offset(hubs, name, committed, 1, metadata)
    with source(hubs, name, enable="false") as b, mqtt(b.port(), "reader", "event") as reader:
        b.conf_file.write_text(b.conf_file.read_text().replace("enable = false, connector", "connector"))
        ok(b, "conf", "reload")
        b.await_connected(f"{CONSUMER}:{name}", "sources")
        for partition in range(3):
            hubs.write(name, "last", partition=partition)
        values = []
        while values.count("last") < 3:
            values.append(json.loads(reader.message().payload)["value"])
        assert sorted(values) == expected + ["last"] * 3
