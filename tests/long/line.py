"""Three gateways read two PLCs, and send their records to a cloud, while one node after the other is killed, stopped, frozen or cut off.

The PLCs are pymodbus and node-opcua. They count each write, and make the next part only when the last is acknowledged. Commands come
through every node and the cloud, and are sent again through the others. The run fails if:

- a command is written twice, or its answer does not tell the truth;
- a recipe's flag is set before all its values are written, or another write comes between them;
- an acknowledged part does not reach the cloud with its values, or two copies have different IDs;
- the stream _parts of the cloud or of the gateways lacks a part;
- the cloud's "complete until" passes a part that has not arrived;
- the line stands still although two nodes run, or a life bit does.

With --impatient, Snap7 is a third PLC. All give up a part after 2 s and reset their counters, and pymodbus sometimes answers "busy".
Each part must then have a record with its own values, or a marked one, or be reported by the next record.
"""
from __future__ import annotations

import argparse
import base64
import itertools
import json
import os
import random
import statistics
import sys
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from support.devices.station import FIRST_SERIAL, ModbusStation, OpcUaStation, PartStation, S7Station, torque_of
from support.faults.partition import SplittableCluster
from support.mqtt.mqtt_raw import Client, Closed, Silence
from support.nodes.broker import BrokerFailed
from support.nodes.ctl import ask, ok
from support.nodes.devices import command, recipe
from support.nodes.edge import mqtt
from support.nodes.fleet import Fleet, GatewayNode, join, passwords
from support.servers.modbus import Relay
from support.waiting import eventually

KINDS = ("kill", "partition", "stop", "freeze")
SITE = "plant/basel"
PATIENCE_S = 120
PAUSE_S = 0.1    # between the parts of a PLC, and the commands of a sender
RECIPE_SIZE = 12


class Commands:
    """Each has a value of its own, which is also its ID. A quarter are recipes, which give that value to every parameter."""

    def __init__(self, plcs: dict[str, PartStation], seed: int) -> None:
        self.plcs, self.random = plcs, random.Random(seed)
        self.recipes: set[int] = set()
        self.sent: dict[int, tuple[str, bytes]] = {}
        self.acknowledged: set[int] = set()
        self._values, self._ends = itertools.count(1), threading.Event()

    def _choose(self) -> int:
        if self.sent and self.random.random() < 0.5:
            return self.random.choice(list(self.sent)[-8:])
        value, device = next(self._values), self.random.choice(list(self.plcs))
        if value % 4 == 0:
            self.recipes.add(value)
        self.sent[value] = device, recipe(str(value), self.plcs[device].recipe(value)) if value in self.recipes else command(str(value), "setpoint", value)
        return value

    def _send(self, broker: Any) -> None:
        """A command without a PUBACK is sent again on the next connection."""
        value = self._choose()
        while not self._ends.wait(PAUSE_S):
            with suppress(Closed, Silence, OSError, BrokerFailed), Client(broker.port(), timeout=5) as client:
                is_connected = client.connect("", username="scada", password="pw").code == 0
                while is_connected and not self._ends.wait(PAUSE_S):
                    device, payload = self.sent[value]
                    if client.publish(f"{SITE}/{device}/cmd", payload, 1).code < 0x80:
                        self.acknowledged.add(value)
                        value = self._choose()

    @contextmanager
    def flowing_through(self, brokers: list[Any]) -> Iterator[None]:
        senders = [threading.Thread(target=self._send, args=(broker,)) for broker in brokers]
        for sender in senders:
            sender.start()
        try:
            yield
        finally:
            self._ends.set()
            for sender in senders:
                sender.join()


def kept_parts(broker: Any, device: str) -> set[tuple[str, int]]:
    """The IDs and serials in the stream _parts."""
    parts, cursor = set(), []
    while True:
        page = json.loads(ok(broker, "streams", "read", "_parts", "--topic", f"{SITE}/{device}/records/part", "--limit", "1000", "--json", *cursor))
        records = [json.loads(base64.b64decode(row["payload"])) for row in page["data"]]
        parts |= {(record["id"], record["values"]["serial"]) for record in records}
        if not page["meta"]["hasnext"]:
            return parts
        cursor = ["--cursor", page["meta"]["cursor"]]


def written_recipes(plc: PartStation) -> dict[int, int]:
    """For each recipe that has reached a parameter, the number of its writes."""
    runs: list[list[tuple[str, int]]] = [[]]
    for tag, value, _ in plc.all_writes():
        if (tag, value) == ("valid", False) or tag not in ("valid", *plc.parameters):
            runs.append([])
        if tag in ("valid", *plc.parameters):
            runs[-1].append((tag, value))
    lengths: dict[int, int] = {}
    for run in (run for run in runs if run not in ([], [("valid", False)])):
        value = run[min(1, len(run) - 1)][1]
        assert run == plc.recipe(value)[:len(run)], f"these writes are not the beginning of one recipe: {run}"
        assert value not in lengths, f"recipe {value} was written twice"
        lengths[value] = len(run)
    return lengths


class Ledger:
    """What has reached the cloud, against what the PLCs have seen."""

    def __init__(self, fleet: Fleet, plcs: dict[str, PartStation]) -> None:
        self.fleet, self.plcs = fleet, plcs
        self.records: dict[str, dict[int, list[dict[str, Any]]]] = {name: defaultdict(list) for name in plcs}
        self.arrivals: dict[str, list[dict[str, Any]]] = {name: [] for name in plcs}
        self.results: dict[int, set[str]] = defaultdict(set)
        self.written: dict[int, set[int | None]] = defaultdict(set)    # as the answers to a recipe have it
        self.complete_until_ms = 0
        self._counts: list[tuple[float, dict[str, int]]] = []    # of acknowledged parts, and when they were taken
        self._reader = mqtt(fleet.cloud.port(), "ledger", keepalive=0)
        for topic in (f"{SITE}/+/records/part", f"{SITE}/+/cmd_resp", "marker"):
            self._reader.subscribe(topic, qos=1)

    def counts(self) -> dict[str, int]:
        return {name: len(plc.acknowledged()) for name, plc in self.plcs.items()}

    def _read_cloud(self) -> None:
        self._reader.publish("marker", b"", 1)
        while (m := self._reader.message()).topic != "marker":
            payload = json.loads(m.payload)
            if m.topic.endswith("/cmd_resp"):
                self.results[int(payload["id"])].add(payload["result"])
                self.written[int(payload["id"])].add(payload.get("written"))
            else:
                self.records[m.topic.split("/")[2]][payload["values"]["serial"]].append(payload)
                self.arrivals[m.topic.split("/")[2]].append(payload)

    def update(self) -> None:
        counts = self.counts()
        self._counts.append((time.time() * 1000, counts))
        self.complete_until_ms = self.fleet.site("basel")["complete_until_ms"]
        self._read_cloud()
        due = next((counts for at_ms, counts in reversed(self._counts) if at_ms < self.complete_until_ms), {})
        for name, count in due.items():
            missing = [serial for serial in self.plcs[name].acknowledged()[:count] if serial not in self.records[name]]
            assert not missing, f"the cloud is complete until {self.complete_until_ms}, but lacks the parts {missing} of {name}"

    def wait(self, condition: Callable[[], object]) -> None:
        def look() -> object:
            self.update()
            return condition()

        eventually(look, PATIENCE_S, pause=0.2)

    def await_parts(self) -> None:
        """The acknowledgement of the first may have been on its way."""
        before, beats = self.counts(), {name: len(plc.writes("alive")) for name, plc in self.plcs.items()}
        self.wait(lambda: all(count >= before[name] + 3 for name, count in self.counts().items()))
        self.wait(lambda: all(set(plc.writes("alive")[beats[name]:]) == {0, 1} for name, plc in self.plcs.items()))

    def await_complete(self) -> None:
        now_ms = time.time() * 1000
        self.wait(lambda: self.complete_until_ms > now_ms + 500)

    def check_parts(self) -> None:
        for name, plc in self.plcs.items():
            assert sorted(self.records[name]) == plc.acknowledged(), name
            for serial, copies in self.records[name].items():
                assert len({copy["id"] for copy in copies}) == 1, copies
                assert all((copy["values"]["torque"], copy["quality"]) == (torque_of(serial), "good") for copy in copies), copies
            assert len({copies[0]["id"] for copies in self.records[name].values()}) == len(self.records[name]), f"parts of {name} share an ID"

    def check_impatient_parts(self) -> None:
        for name, plc in self.plcs.items():
            records = sorted(self.arrivals[name], key=lambda record: record["ts"])
            good = [(r["id"], r["values"]["serial"], r["values"]["torque"]) for r in records if r["quality"] == "good"]
            assert [row for row in good if row[1] not in plc.made() or row[2] != torque_of(row[1])] == [], name
            assert len(set(good)) == len({row[0] for row in good}) == len({row[1] for row in good}), f"{name}: IDs and parts do not match"
            last, missed, has_gap = FIRST_SERIAL - 1, 0, False
            for record in records:
                serial = record["values"]["serial"]    # 0 after a reset, and None if it is bad
                missed, has_gap = missed + record.get("missed", 0) + (serial is None), has_gap or "gap" in record
                if serial and serial > last:
                    assert has_gap or missed >= serial - last - 1, f"{name}: nothing reports the parts between {last} and {record}"
                    last, missed, has_gap = serial, 0, False
            assert last == plc.made()[-1], name
            marks = Counter(mark for r in records for mark in (r["quality"], *r.keys() & {"gap"}, *["missed"] * r.get("missed", 0)))
            print(f"{name}: {len(plc.made())} parts, {len(plc.given_up)} given up; records {dict(marks)}")

    def check_streams(self, gateway: Any, is_patient: bool) -> None:
        """The record of a part that was given up may be in the stream of the gateways alone."""
        for name, plc in self.plcs.items():
            arrived = {(record["id"], record["values"]["serial"]) for record in self.arrivals[name]}
            assert kept_parts(self.fleet.cloud, name) == arrived, name
            if is_patient:
                assert kept_parts(gateway, name) == arrived, name
            assert {serial for _, serial in kept_parts(gateway, name)} >= set(plc.acknowledged()) & set(self.records[name]), name

    def check_commands(self, commands: Commands) -> None:
        writes = Counter((name, value) for name, plc in self.plcs.items() for value in plc.writes())
        assert [write for write, count in writes.items() if count > 1] == [], "commands were written twice"
        assert set(writes) <= {(device, value) for value, (device, _) in commands.sent.items()}
        for value, results in ((value, results) for value, results in self.results.items() if value not in commands.recipes):
            is_written = (commands.sent[value][0], value) in writes
            truthful = [{"unknown"}, {"ok"}] if is_written else [{"unknown"}, {"offline"}, {"expired"}]
            assert results in truthful, f"command {value} has the results {results}; written: {is_written}"
        assert all({"ok"} in (self.results.get(value) for value in plc.writes()) for plc in self.plcs.values())

    def check_recipes(self, commands: Commands) -> None:
        whole = RECIPE_SIZE + 2
        for name, plc in self.plcs.items():
            lengths, sent = written_recipes(plc), {value for value in commands.recipes if commands.sent[value][0] == name}
            assert set(lengths) <= sent, name
            assert whole in lengths.values(), name
            for value in sent & set(self.results):
                story = f"recipe {value} has {self.results[value]} with written {self.written[value]}, and {lengths.get(value, 0)} writes"
                assert len(self.results[value]) == len(self.written[value]) == 1, story
                (result,), (written,) = self.results[value], self.written[value]
                most = lengths.get(value, 1)    # a flag that was cleared does not show its recipe
                if result == "unknown":
                    assert (written or 0) <= most, story
                else:
                    assert written in ({most} if value in lengths else {0, 1}), story
                    assert result in (("ok",) if written == whole else ("offline", "expired")), story
            beats_s = [write.unix_s for write in plc.all_writes() if write.tag == "alive"]
            print(f"{name}: {len(lengths)} recipes, {sum(n < whole for n in lengths.values())} cut short; "
                  f"the life bit paused for at most {max(b - a for a, b in itertools.pairwise(beats_s)):.1f} s")

    def summary(self) -> str:
        repeats = sum(len(copies) - 1 for parts in self.records.values() for copies in parts.values())
        return f"parts {self.counts()}, repeated {repeats}; commands {dict(Counter(min(results) for results in self.results.values()))}"


def make_node(conf: str) -> GatewayNode:
    node = GatewayNode(conf)
    node.program = os.environ.get("STATIC_FILE")
    return node


def owner_of(plant: SplittableCluster, device: str) -> Any:
    """None while the device has no owner."""
    listed = json.loads(ask(plant.nodes[0], "devices", "list", "--json").stdout or "[]")
    return next((plant.nodes[int(row["node"][1]) - 1] for row in listed if row["name"] == device and row.get("node")), None)


@contextmanager
def fault(kind: str, plant: SplittableCluster, node: Any) -> Iterator[None]:
    begin, end = {"kill": (node.kill9, lambda: plant.start(node)), "stop": (node.stop, lambda: plant.start(node)),
                  "freeze": (node.stand_still, node.go_on), "partition": (lambda: plant.isolate(node), plant.heal)}[kind]
    begin()
    try:
        yield
    finally:
        end()


def await_recipe(plc: PartStation) -> None:
    """Returns as soon as the next one begins, so that a fault may cut it short."""
    before = len(plc.writes("valid"))
    eventually(lambda: 0 in plc.writes("valid")[before:], PATIENCE_S, pause=0.002)


def inflict_faults(count: int, seed: int, plant: SplittableCluster, ledger: Ledger) -> None:
    """The first of each kind lasts until the line runs again. Of the rest, a third end at some moment of the failover."""
    dice, pauses_s = random.Random(seed), defaultdict(list)
    for number, kind in zip(range(count), itertools.cycle(KINDS)):
        device = dice.choice(list(ledger.plcs))
        lasts_s = dice.uniform(0, 8) if number >= len(KINDS) and dice.random() < 1 / 3 else None
        node = eventually(lambda device=device: owner_of(plant, device), PATIENCE_S, pause=0.2)
        parts_before = ledger.counts()[device]
        print(f"{time.strftime('%T')} {number + 1}: {kind} n{plant.nodes.index(node) + 1}, which reads {device}", flush=True)
        await_recipe(ledger.plcs[device])
        with fault(kind, plant, node):
            if lasts_s is None:
                ledger.await_parts()
            else:
                until = time.monotonic() + lasts_s
                ledger.wait(lambda until=until: time.monotonic() > until)
        ledger.await_parts()
        pauses_s[kind].append(max(ledger.plcs[device].waits_s[parts_before:]))
    for kind, pauses in pauses_s.items():
        print(f"{kind}: the PLC waited {statistics.median(pauses):.1f} s at the median, and at most {max(pauses):.1f} s")


def answer_busy(relay: Relay, seed: int) -> None:
    """To 3 % of the reads that are no polls, which read all registers. A value whose poll was bad is not read again."""
    dice = random.Random(seed)
    relay.refuses = lambda request: 6 * (request.function == 3 and request.count < 6 and dice.random() < 0.03)


def run(faults: int, seed: int, impatient: bool = False) -> None:
    with ExitStack() as stack:
        plcs: dict[str, PartStation] = {"press": stack.enter_context(ModbusStation(recipe_size=RECIPE_SIZE)),
                                        "lathe": stack.enter_context(OpcUaStation(recipe_size=RECIPE_SIZE))}
        ports = {}
        if impatient:
            plcs["saw"] = stack.enter_context(S7Station(recipe_size=RECIPE_SIZE))
            relay = stack.enter_context(Relay(plcs["press"].port))
            answer_busy(relay, seed)
            ports["press"] = relay.port
        fleet = stack.enter_context(Fleet('federation.accept.down = ["plant/${site}/+/cmd"]\nmqtt.max_mqueue_len = 100000\n'))
        settings = 'writers = [scada, "link:cloud"], life_bit = alive, life_bit_period = 200ms'
        conf = "".join(plc.device(name, f"{SITE}/{name}", settings, ports.get(name)) for name, plc in plcs.items())
        conf += passwords(scada="pw") + fleet.own_link("basel", "2s") + f'federation.links.cloud.down = [{{ topic = "{SITE}/+/cmd" }}]\n'
        plant = stack.enter_context(SplittableCluster(3, conf, make=make_node))
        ledger, commands = Ledger(fleet, plcs), Commands(plcs, seed)
        join(plant.nodes[0], fleet.invite("basel")).check_returncode()
        fleet.await_connected("basel")
        for plc in plcs.values():
            plc.make(pause_s=PAUSE_S)
        ledger.await_parts()
        for plc in plcs.values() if impatient else ():
            plc.gives_up_s, plc.resets_at = 2, 40
        with commands.flowing_through([*plant.nodes, fleet.cloud]):
            inflict_faults(faults, seed, plant, ledger)
        for plc in plcs.values():
            plc.gives_up_s = float("inf")
        ledger.await_parts()    # so that a record follows each part that was given up
        for plc in plcs.values():
            plc.halt()
        ledger.wait(lambda: all(not plc.is_waiting() for plc in plcs.values()) and commands.acknowledged <= set(ledger.results))
        ledger.await_complete()
        ledger.wait(lambda: [row["state"] for row in fleet.api.get("/federation/sites/basel/devices").json] == ["online"] * len(plcs))
        print(ledger.summary())
        (ledger.check_impatient_parts if impatient else ledger.check_parts)()
        ledger.check_streams(plant.nodes[0], not impatient)
        ledger.check_commands(commands)
        ledger.check_recipes(commands)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--faults", type=int, default=100)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--impatient", action="store_true")
    run(**vars(parser.parse_args()))
