"""Sparkplug B: spb_decode() and spb_encode(), aliases and types from births, and the aware server."""
import gzip
import json
import re
import subprocess
import time
import zlib
from pathlib import Path

import pytest

from support.faults.crash import DurableBroker
from support.mqtt.mqtt_raw import PUBACK, publish
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok
from support.nodes.data_path import DataPath
from support.nodes.federation_peers import Site, accepting, await_log, client, retained
from support.servers.authority import Authority
from support.waiting import eventually

NODE = Path(__file__).resolve().parents[2] / "support/js/sparkplug_node.js"
BIRTH, DATA = "spBv1.0/plant/DBIRTH/gateway/press", "spBv1.0/plant/DDATA/gateway/press"
INT8, INT16, UINT16 = 1, 2, 6


def rule(name, sql, topic):
    return (f'rule_engine.rules.{name} {{ sql = """{sql} """, '
            f'actions = [{{ function = republish, args {{ topic = "{topic}", qos = 1, payload = "${{out}}" }} }}] }}\n')


DECODING = rule("decode", "SELECT 'hidden' AS topic, spb_decode(payload) AS out FROM \"spBv1.0/+/NDATA/+\", \"spBv1.0/+/DDATA/#\"", "decoded")
WITH_JQ = rule("jq", f"SELECT first(jq('.', spb_decode(payload))) AS out FROM \"{DATA}\"", "by_jq")


def varint(n):
    return bytes([n]) if n < 128 else bytes([n & 127 | 128]) + varint(n >> 7)


def payload(*metrics):
    """Of metrics given as (name, alias, datatype, int_value), each of which may be None."""
    def metric(name, alias, datatype, value):
        body = b"" if name is None else b"\x0a" + varint(len(name)) + name.encode()
        body += b"".join(key + varint(n) for key, n in ((b"\x10", alias), (b"\x20", datatype), (b"\x50", value)) if n is not None)
        return b"\x12" + varint(len(body)) + body

    return b"".join(metric(*m) for m in metrics)


def decoded(node, *metrics):
    with client(node, "reader", "decoded") as c:
        c.publish(DATA, payload(*metrics), 0)
        return json.loads(c.message().payload)["metrics"]


def name_of_alias(node, alias):
    return decoded(node, (None, alias, None, 1))[0].get("name")


def announce(node, *metrics):
    with client(node, "gateway") as c:
        c.publish(BIRTH, payload(*metrics), 1)


def next_names(reader, count):
    return [json.loads(reader.message().payload)["metrics"][0].get("name") for _ in range(count)]


def test_the_example_of_the_manual_runs():
    example = re.search(r"```hocon\n(.*?)```", (Path(__file__).parents[3] / "docs/connect/sparkplug.md").read_text(), re.S)[1]
    with Broker(example) as b, client(b, "reader", "plant/press/Speed") as c:
        announce(b, ("Speed", 2, INT16, 0))
        c.publish(DATA, payload((None, 2, None, 65529)), 0)
        assert c.message().payload == b"-7"


def test_a_rule_that_waits_does_not_see_a_later_birth():
    names = [f"name{i}" for i in range(10)]
    with Broker(WITH_JQ) as b, client(b, "reader", "by_jq") as c:
        c.send_bytes(*(publish(topic, payload(metric), 0, None, c.version)
                       for name in names for topic, metric in ((BIRTH, (name, 2, INT16, 0)), (DATA, (None, 2, None, 1)))))
        assert next_names(c, 10) == names


@pytest.mark.slow
def test_a_replay_uses_the_births_of_that_time():
    def between_messages():
        """A time that is clear of the messages before and after it."""
        time.sleep(0.01)
        now_ms = int(time.time() * 1000)
        time.sleep(0.01)
        return now_ms

    def replayed(stream, rule_id, start, count):
        started = b.api.post(f"/stream/{stream}/replays", {"rule": rule_id, "from": start})
        assert started.status == 200, started.text
        return next_names(reader, count)

    conf = "streams.enable = true\n" + DECODING + WITH_JQ.replace("by_jq", "decoded")
    with DataPath(conf) as b, client(b, "reader", "decoded") as reader, client(b, "gateway") as gateway:
        for name, topics in (("all", "spBv1.0/#"), ("data", DATA)):
            assert b.api.post("/streams", {"name": name, "topic_filter": topics, "is_lastvalue": False}).status == 200
        names, after_births = ["Speed", "Torque", "Torque"], []
        for name in names:
            gateway.publish(BIRTH, payload((name, 2, INT16, 0)), 1)
            after_births.append(between_messages())
            gateway.publish(DATA, payload((None, 2, None, 1)), 1)
            assert next_names(reader, 2) == [name, name]
            between_messages()
        assert replayed("all", "decode", "earliest", 3) == names
        assert replayed("all", "jq", after_births[0], 3) == names
        assert replayed("data", "decode", "earliest", 3) == [None, "Torque", "Torque"]
        await_log(b, "replay_birth_unknown")


def test_the_official_client_is_decoded_and_reads_what_rules_encode():
    echo = rule("echo", f'SELECT spb_encode(spb_decode(payload)) AS out FROM "{DATA}"', "spBv1.0/plant/DCMD/gateway/press")
    with Broker(DECODING + echo + "sparkplug.aware = true") as b, client(b, "reader", "decoded") as reader:
        said = subprocess.run(["node", NODE, str(b.port())], capture_output=True, text=True, timeout=60, check=True).stdout
        assert json.loads(said.splitlines()[-1]) == [["Speed", "-7"], ["Curve", "00ff80"], ["Force", "NaN"]]
        assert json.loads(reader.message().payload)["metrics"] == [{"alias": 1, "datatype": 4, "long_value": 5, "name": "Uptime", "value": 5}]
        speed, curve, force = json.loads(reader.message().payload)["metrics"]
        assert (speed["name"], speed["value"], speed["int_value"] & 0xFFFF) == ("Speed", -7, 0xFFF9)
        assert (curve["bytes_value"], curve["value"], force["float_value"]) == ("AP+A", "AP+A", "nan")

        certificates = retained(b, "$sparkplug/certificates/#")
        assert set(certificates) == {"$sparkplug/certificates/spBv1.0/plant/NBIRTH/gateway", f"$sparkplug/certificates/{BIRTH}"}
        assert reader.publish(f"$sparkplug/certificates/{BIRTH}", "forged", 1, retain=True).code == 0x87
        assert reader.publish(f"$delayed/1/$sparkplug/certificates/{BIRTH}", "forged", 1, retain=True).code == 0x87
        assert retained(b, "$sparkplug/certificates/#") == certificates


def test_names_and_types_come_from_the_newest_birth_also_after_a_kill():
    with DurableBroker(DECODING) as b:
        assert name_of_alias(b, 2) is None
        announce(b, ("Speed", 2, INT16, 0), ("Offset", None, INT8, 0))
        expected = [{"alias": 2, "int_value": 65529, "name": "Speed", "datatype": INT16, "value": -7},
                    {"name": "Offset", "int_value": 255, "datatype": INT8, "value": -1}, {"alias": 9, "name": None, "int_value": 1, "value": 1}]
        data = (None, 2, None, 65529), ("Offset", None, None, 255), (None, 9, None, 1)
        assert decoded(b, *data) == expected
        assert not retained(b, "$sparkplug/certificates/#")
        b.kill9()
        b.start()
        assert decoded(b, *data) == expected
        announce(b, ("Count", 2, UINT16, 0))
        assert [(m["name"], m["value"]) for m in decoded(b, *data[:2])] == [("Count", 65529), ("Offset", 255)]
        announce(b)
        assert name_of_alias(b, 2) is None

        announce(b, *((f"metric {i:040}", i, INT16, 0) for i in range(9000)))
        assert name_of_alias(b, 8999) == f"metric {8999:040}"
        assert len(decoded(b, *((None, i, None, 1) for i in range(1000)))) == 1000
        assert "sparkplug_birth_not_stored" in ok(b, "alarms", "list")
        b.change(DECODING, DECODING + "schema_registry.sparkplugb.enable_alias_mapping = false\n")
        eventually(lambda: name_of_alias(b, 8999) is None)


@pytest.mark.parametrize("field", ("value", "int_value"))
def test_a_rule_may_change_either_form_of_a_value(field):
    sql = f"SELECT spb_encode(first(jq('.metrics[0].{field} = 5', spb_decode(payload)))) AS out FROM \"{DATA}\""
    with Broker(rule("change", sql, "changed")) as b, client(b, "reader", "changed") as c:
        c.publish(DATA, payload(("Speed", 2, INT16, 65529), ("Other", 3, INT16, 8)), 0)
        assert c.message().payload == payload(("Speed", 2, INT16, 5), ("Other", 3, INT16, 8))


def template(name, *members):
    """A metric whose template has these members, which are as in payload()."""
    body = b"\x0a" + varint(len(name)) + name.encode() + b"\x92\x01" + varint(len(payload(*members))) + payload(*members)
    return b"\x12" + varint(len(body)) + body


def test_members_of_templates_get_their_types_from_the_birth():
    with Broker(DECODING) as b, client(b, "reader", "decoded") as c:
        c.publish(BIRTH, template("Axis", ("Offset", None, INT16, 0)) + template("Counter", ("Offset", None, UINT16, 0)), 1)
        c.publish(DATA, b"".join(template(name, ("Offset", None, None, 65524)) for name in ("Counter", "Axis")), 0)
        assert [m["value"]["metrics"][0]["value"] for m in json.loads(c.message().payload)["metrics"]] == [65524, -12]


@pytest.mark.parametrize("path", ("value.metrics[0].value", "template_value.metrics[0].int_value"))
def test_a_rule_may_change_either_form_of_a_member(path):
    sql = f"SELECT spb_encode(first(jq('.metrics[0].{path} = 5', spb_decode(payload)))) AS out FROM \"{DATA}\""
    with Broker(rule("change", sql, "changed")) as b, client(b, "reader", "changed") as c:
        c.publish(DATA, template("Axis", ("Offset", None, INT16, 65529), ("Other", None, INT16, 8)), 0)
        assert c.message().payload == template("Axis", ("Offset", None, INT16, 5), ("Other", None, INT16, 8))


@pytest.mark.slow
def test_a_birth_is_known_on_every_node():
    with Cluster(3, DECODING) as nodes:
        with client(nodes[0], "gateway") as c:
            for other in nodes[1], nodes[2]:
                other.stand_still()
            c.send_bytes(publish(BIRTH, payload(("Speed", 2, INT16, 0)), 1, c.next_id(), c.version))
            early = c.drain()
            for other in nodes[1], nodes[2]:
                other.go_on()
            assert early == [], "the birth was acknowledged before a majority had it"
            c.wait_for(PUBACK)
        nodes[0].kill9()
        eventually(lambda: name_of_alias(nodes[1], 2) == "Speed")
        announce(nodes[2], ("Torque", 2, INT16, 0))
        assert name_of_alias(nodes[2], 2) == "Torque"
        eventually(lambda: name_of_alias(nodes[1], 2) == "Torque")


@pytest.mark.slow
@pytest.mark.feature
def test_a_birth_that_meets_an_election_is_acknowledged_only_when_it_is_stored():
    with Cluster(3, DECODING, timeout_scale=1) as (node, *others), client(node, "gateway") as c:
        api = Api(node).login()
        for other in others:
            other.stand_still()
        eventually(lambda: [n["node_status"] for n in api.get("/nodes").json].count("running") == 1)
        c.send_bytes(publish(BIRTH, payload(("Speed", 2, INT16, 0)), 1, c.next_id(), c.version))
        early = c.drain()
        for other in others:
            other.go_on()
        assert early == [], "the birth was acknowledged before a majority had it"
        c.wait_for(PUBACK)
        node.kill9()
        eventually(lambda: name_of_alias(others[0], 2) == "Speed")


@pytest.mark.slow
def test_a_backlog_applies_each_birth_to_the_data_behind_it(tmp_path):
    authority = Authority(tmp_path, "sites")
    grant = 'federation.accept { listeners = ["ssl:sites"], up = ["spBv1.0/#"], sites = [basel], expect_sites = false }'
    with (Broker(accepting(authority, grant) + DECODING) as cloud, client(cloud, "reader", "decoded") as reader,
          Site(authority, "basel", cloud, 'up = [{ topic = "spBv1.0/#" }]') as site):
        with client(site.broker, "gateway") as c:
            for i in range(50):
                c.publish(BIRTH, payload((f"name{i}", 2, INT16, 0)), 0)
                c.publish(DATA, payload((None, 2, None, i)), i // 49)
        site.connect()
        got = [json.loads(reader.message().payload)["metrics"][0] for _ in range(50)]
        assert [(m["name"], m["value"]) for m in got] == [(f"name{i}", i) for i in range(50)]


def test_compressed_payloads_unknown_births_and_null_metrics():
    def compressed(inner, compress):
        return b"\x22\x12SPBV1.0_COMPRESSED\x2a" + varint(len(compress(inner))) + compress(inner)

    with DataPath(DECODING) as b, client(b, "gateway", "decoded") as c:
        def metrics(data):
            c.publish(DATA, data, 0)
            return [(m["name"], m["value"]) for m in json.loads(c.message().payload)["metrics"]]

        data = payload((None, 2, None, 2 ** 32 - 13))
        assert metrics(data) == [(None, None)]
        assert DATA in b.alarms()["sparkplug_birth_unknown"]
        c.publish(BIRTH, compressed(payload(("Speed", 2, INT16, 0)), gzip.compress), 1)
        assert metrics(compressed(data, gzip.compress)) == metrics(compressed(data, zlib.compress)) == [("Speed", -13)]
        assert metrics(b"\x12\x04\x10\x02\x38\x01") == [("Speed", None)]    # alias 2, is_null
