"""The edge values of every type, along every path: what is read back equals what was sent, or a refusal or a dead letter names it.

    drivers, JSON, Sparkplug ──► rule ──► each connector's server          JSON command, DCMD ──► Modbus, S7, OPC UA
    drivers ──► edge node ──► Eclipse Tahu

A store gets every value from JSON, and a share that the seed draws from each other source. VALUE_SEEDS=2-9 runs further seeds, with all paths.
"""
import itertools
import json
import os
import random
import time
from collections import defaultdict
from contextlib import ExitStack

import pytest

from support.devices import snap7
from support.mqtt.sparkplug import Host
from support.nodes.data_path import DataPath, rule
from support.nodes.devices import USERS, Watcher, command, login
from support.nodes.edge import mqtt
from support.opcua.plc import address, has_driver
from support.values.edges import EPOCH, FLOATS, INTEGERS, MS, Value, edge_values, single, values_beyond
from support.values.sources import CLIENTS, DRIVERS, PLCS, S7, VALUE, Hbm, JsonClient, OpcUa
from support.values.stores import STORES
from support.waiting import eventually

FIRST, _, LAST = os.environ.get("VALUE_SEEDS", "1").partition("-")
SEEDS = range(int(FIRST), int(LAST or FIRST) + 1)
HAS_ALL_PATHS = "VALUE_SEEDS" in os.environ
SHARE = 4    # values of each source for a store, without VALUE_SEEDS
STANDARD = "rule_engine.sql_dialect = standard\n"
EDGE_NODE = "sparkplug.edge_node { group = plant, node = line1, primary_host = scada }\n"
TYPE = "CASE WHEN is_num(v) THEN 'number' WHEN is_bool(v) THEN 'bool' ELSE 'text' END"


def is_available(source):
    return {S7: snap7.library, OpcUa: has_driver}.get(source, lambda: True)()


class Plant:
    """A broker to which all sources have sent their values. `sent` has each (source, value) by its number."""

    def __init__(self, stack, targets, seed):
        numbers, draw = itertools.count(1), random.Random(seed)
        self.sources = [source(stack, {next(numbers): value for value in edge_values(seed) if source.has(value)})
                        for source in DRIVERS + CLIENTS if is_available(source)]
        self.sent = {n: (source.name, value) for source in self.sources for n, value in source.values.items()}
        self.routes = {store: [n for source in self.sources for n in self.choose(draw, source, store)] for store in STORES}
        conf = "".join(self.action(targets[store.label], store) for store in STORES)
        self.broker = stack.enter_context(DataPath(STANDARD + EDGE_NODE + conf + "".join(source.conf("retain = true") for source in self.sources)))
        eventually(lambda: self.broker.api.get("/devices").json)
        for source in self.sources:
            source.send(self.broker)
        self.deadline = time.monotonic() + 300    # of all stores together

    @staticmethod
    def choose(draw, source, store):
        numbers = [n for n, value in source.values.items() if store.takes(value)]
        return numbers if HAS_ALL_PATHS or type(source) is JsonClient else draw.sample(numbers, min(SHARE, len(numbers)))

    def action(self, target, store):
        topics = ", ".join(f'"in/{self.sent[n][0]}/{n}"' for n in self.routes[store])
        return (f"connectors.{target.type}.{store.name} {{ {target.connector(store.name, target.server.port, False)} }}\n"
                f"actions.{target.type}.{store.name} {{ connector = {store.name}, parameters {{ {store.parameters(target)} }} }}\n" +
                rule(store.name, f"SELECT 'ok' AS place, int(topic(3)) AS n, {VALUE} AS v, {TYPE} AS type FROM {topics}", store.id))


@pytest.fixture(scope="module", params=SEEDS)
def plant(request, targets):
    with ExitStack() as stack:
        yield Plant(stack, targets, request.param)


@pytest.mark.slow
@pytest.mark.parametrize("store", STORES, ids=lambda store: store.name.removeprefix("values_"))
def test_a_store_has_each_value_or_a_dead_letter_that_it_cannot_hold(plant, targets, store):
    stored, refused = defaultdict(list), {}

    def missing():
        letters = plant.broker.api.get(f"/actions/{store.id}/failed", limit=1000).json["data"]
        refused.update((letter["record"]["n"], letter["reason"]) for letter in letters)
        stored.clear()
        for n, got in store.read(targets[store.label]):
            stored[n].append(got)
        return [plant.sent[n] for n in plant.routes[store] if n not in stored and n not in refused]

    try:
        eventually(lambda: not missing(), max(plant.deadline - time.monotonic(), 5), pause=0.2)
    except AssertionError:
        pytest.fail(f"missing: {missing()}; {plant.broker.status(store.id)}; {plant.broker.alarms()}")
    assert [(*plant.sent[n], got) for n, rows in stored.items() for got in rows if not store.matches(plant.sent[n][1], got)] == []
    assert [(*plant.sent[n], reason) for n, reason in refused.items() if store.holds(plant.sent[n][1])] == []


@pytest.mark.slow
def test_a_sparkplug_host_gets_each_value_of_a_device(plant):
    sources = [source for source in plant.sources if type(source) in DRIVERS and type(source) is not Hbm]    # its window is JSON text
    waiting = {f"in/{source.name}/{n}" for source in sources for n in source.values}
    with mqtt(plant.broker.port(), "reader", "in/#") as reader:
        while waiting:
            waiting.discard(reader.message().topic)
    with Host(plant.broker.port()) as host:
        host.send(online=True, timestamp=1)
        while len(births := {m["device"]: m["metrics"] for m in host.seen if m["verb"] == "DBIRTH"}) < len(sources) + 1:
            host.next()

    def value_of(metric):
        if metric["value"] is None or metric["type"] not in ("Int64", "UInt64", "DateTime"):
            return metric["value"]
        return EPOCH + metric["value"] * MS if metric["type"] == "DateTime" else int(metric["value"])

    got = {metric["name"]: value_of(metric) for metrics in births.values() for metric in metrics}
    assert [(source.name, value, got[f"t{n}"]) for source in sources for n, value in source.values.items() if not value.matches(got[f"t{n}"])] == []


def is_written(value, kind, got):
    """A float tag takes the nearest value."""
    if kind in FLOATS and (value.kind in FLOATS or value.kind in INTEGERS):
        return got == (single(value.value) if kind == "f32" else value.value)
    return got == value.value and isinstance(got, bool) == (value.kind == "bool")


class Commanded:
    """A PLC with a writable tag of each type, and `scaled`, which is the i16 in tenths."""

    def __init__(self, stack, plc_type, values):
        self.tags = {value.kind: n for n, value in enumerate(values) if plc_type.has(value) and value.kind != "null"}
        self.plc = plc_type(stack, {n: values[n] for n in self.tags.values()})
        self.topic, self.ids = f"plant/{plc_type.name}", itertools.count()
        conf = self.plc.conf("retain = true, writers = [scada]", "writable = true")
        more = {"scaled": self.plc.tag(self.tags["i16"], Value("i16", 0)) + ", scale = 0.1"}
        if plc_type is OpcUa:
            self.plc.plc.addMethod("Line.Order")
            more["method"] = "address = " + json.dumps(address("Line.Order"))
        conf += "".join(f'devices.{plc_type.name}.tags.{tag} {{ topic = "in/{tag}", writable = true, {keys} }}\n' for tag, keys in more.items())
        self.broker = stack.enter_context(DataPath(USERS + EDGE_NODE + conf))
        self.scada = stack.enter_context(login(self.broker, "scada", f"{self.topic}/cmd_resp"))
        self.answers, readings = Watcher(self.scada), Watcher(stack.enter_context(login(self.broker, "reader", "in/#")))
        for level in [*(f"{plc_type.name}/{n}" for n in self.tags.values()), *more]:
            readings.until(f"in/{level}", quality="good")

    def send(self, how, tag, value):
        if how == "json":
            self.scada.publish(f"{self.topic}/cmd", command(str(next(self.ids)), tag, value.as_json()), 1)
        else:
            self.scada.publish(f"spBv1.0/plant/DCMD/line1/{self.plc.name}", value.as_sparkplug(tag, has_datatype=how == "typed DCMD"))

    def result(self, how, tag, value):
        self.send(how, tag, value)
        return self.answers.next(f"{self.topic}/cmd_resp")["result"]


@pytest.fixture(scope="module", params=itertools.product(PLCS, SEEDS), ids=lambda param: f"{param[0].name}-{param[1]}")
def commanded(request):
    plc_type, seed = request.param
    if not is_available(plc_type):
        pytest.skip("Snap7 is not installed" if plc_type is S7 else "OPC UA is not in this build")
    with ExitStack() as stack:
        yield Commanded(stack, plc_type, edge_values(seed)), edge_values(seed)


def test_a_command_writes_its_value_or_nothing(commanded):
    (c, values), faults = commanded, []
    for kind, n in c.tags.items():
        fitting = [value for value in values if value.kind == kind or kind == "f32" and value.value == 3.4028235e38]
        for value in fitting + values_beyond(kind):
            # Without a type, the bits of an integer are the tag's, so they say nothing about a value beyond it.
            for how in ["json", "typed DCMD"] + ["DCMD"] * (value in fitting):
                before, answer, after = c.plc.read(n), c.result(how, f"t{n}", value), c.plc.read(n)
                if not (is_written(value, kind, after) if answer == "ok" else value not in fitting and after == before):
                    faults.append((kind, how, value, answer, after))
    assert faults == [], "\n".join(map(str, faults))


def test_a_scaled_command_writes_the_nearest_value_or_nothing(commanded):
    c, _ = commanded
    for how in ("json", "typed DCMD", "DCMD"):
        for number, raw in ((3276.7, 32767), (-3276.8, -32768), (5e-324, 0), (0.26, 3), (3276.8, None), (-3276.9, None), (6553.7, None), (1e300, None)):
            assert (how, number, c.result(how, "scaled", Value("f64", number)), c.plc.read(c.tags["i16"])) == (
                how, number, *(("out_of_range", 3) if raw is None else ("ok", raw)))


def test_a_dcmd_with_more_bits_than_its_field_is_not_cut(commanded):
    c, _ = commanded
    n = c.tags["i32"]
    assert c.result("json", f"t{n}", Value("i32", 1)) == "ok"
    c.send("typed DCMD", f"t{n}", Value("i32", 2**32 + 5))
    assert c.result("typed DCMD", "scaled", Value("null", None)) == "invalid"    # the next answer
    assert c.plc.read(n) == 1
    eventually(lambda: "has a number of more than 32 bits" in c.broker.log_text())


def test_a_method_gets_its_arguments_or_no_call(commanded):
    c, values = commanded
    if type(c.plc) is OpcUa:
        fitting = [[value.value, count] for value in values if value.kind == "text" for count in (0, 32767)]
        results = [c.result("json", "method", Value("list", arguments)) for arguments in [*fitting, ["a", 32768], ["a", 65541], ["a", 1.5], [None, 1]]]
        assert [result == "ok" for result in results] == [True] * len(fitting) + [False] * 4
        assert c.plc.plc.calls("Line.Order") == fitting
    else:
        assert c.result("json", f"t{c.tags['i16']}", Value("list", ["a", 1])) == "invalid"


def test_jq_refuses_a_large_integer_that_it_has_computed():
    payload = '{"s":1700000000,"ns":123456789,"serial":"340434161094042557","flow":1.2345678901234567e18,"count":6.02e23}'
    with DataPath(STANDARD) as b:
        def result(program):
            return b.api.post("/rule_test", {"sql": f"SELECT jq('{program}', payload) AS r FROM t", "context": {"topic": "t", "payload": payload}})

        for program in (".s * 1000000000 + .ns", ".serial | tonumber", "{id: [9007199254740993]}", "0 - .s * .s"):
            assert "may be rounded" in result(program).text
        numbers = result(".s * 1000000 + 1, .flow, .count * 1.2345678").json["r"]
        assert [(type(n), n) for n in numbers] == [(int, 1700000000000001), (float, 1.2345678901234567e18), (float, 6.02e23 * 1.2345678)]
