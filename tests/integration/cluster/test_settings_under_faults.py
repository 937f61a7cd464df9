"""Seeded changes of settings and files by every way in, while nodes are stopped and killed.

Afterwards every node starts, and all behave alike or an alarm names the difference. A value in force is the last one that was
acknowledged, or a later one whose answer was lost.
"""
import http.client
import json
import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.nodes.api import Api
from support.nodes.cluster import Cluster
from support.nodes.ctl import ask, ok
from support.nodes.devices import USERS
from support.nodes.plant_settings import access_rules, devices, is_denied, rule_source, tag_list, upload, write_result
from support.servers.modbus import tcp_server
from support.waiting import eventually

OWN_DEVICE = 'devices.own { driver = modbus, topic = "plant/own", tcp = "127.0.0.1:%d", unit_id = 9, tags_file = "own.csv" }\n'
DEVICES = ("d1", "d2", "d3")
DEFAULT_INFLIGHT = 32


class Site:
    """Each way in takes a node and a number that no earlier step had. It returns the values that it sets, and a function that
    sends the change and says whether it was acknowledged."""

    def __init__(self, cluster, port, folder, rng):
        self.cluster, self.nodes, self.port, self.folder, self.rng = cluster, cluster.nodes, port, folder, rng
        self.possible = {}    # { what: the values that it may have }
        self.token = Api(self.nodes[0]).login().authorization
        self.acknowledged = 0

    def written(self, name, text):
        (self.folder / name).write_text(text)
        return self.folder / name

    def by_ctl(self, node, *words):
        return lambda: ask(node, *words).returncode == 0

    def by_rest(self, node, send):
        api = Api(node, self.token)

        def is_acknowledged():
            try:
                return send(api).status < 300
            except (OSError, http.client.HTTPException):    # the node was killed
                return False
        return is_acknowledged

    def apply(self, node, n):
        self.written("tags.csv", tag_list(n))
        self.written("rules.conf", access_rules(n))
        file = self.written("plant.conf", f"mqtt.max_inflight = {n}\n{devices(self.port)}{rule_source()}")
        return dict.fromkeys(("inflight", "denied", *DEVICES), n), self.by_ctl(node, "conf", "apply", *self.rng.choice(([], ["--prune"])), file)

    def upload(self, node, n):
        device = self.rng.choice(DEVICES)
        return {device: n}, self.by_rest(node, lambda api: upload(api, device, tag_list(n)))

    def load(self, node, n):
        return {"inflight": n}, self.by_ctl(node, "conf", "load", self.written("load.conf", f"mqtt.max_inflight = {n}"))

    def remove(self, node, _):
        return {"inflight": DEFAULT_INFLIGHT}, self.by_ctl(node, "conf", "remove", "mqtt.max_inflight")

    def put_text(self, node, n):
        return {"inflight": n}, self.by_rest(node, lambda api: api.put("/configs", f"mqtt.max_inflight = {n}", mode="merge"))

    def put_section(self, node, n):
        return {"inflight": n}, self.by_rest(node, lambda api: api.put("/configs/global_zone", {"mqtt": {"max_inflight": n}}))

    def put_access_rules(self, node, n):
        return {"denied": n}, self.by_rest(node, lambda api: api.put("/authorization/sources/file", {"type": "file", "rules": access_rules(n)}))

    def add_rule(self, node, n):
        """It edits one line of cluster.hocon, which must keep its files."""
        return {}, self.by_rest(node, lambda api: api.post("/rules", {"id": f"r{n}", "sql": 'SELECT * FROM "t"'}))

    def import_first(self, node, _):
        return self.first, self.by_ctl(node, "data", "import", "--overwrite", self.folder / "export")

    def edit_own_file(self, node, n):
        (node.folder / "own.new").write_text(tag_list(n))
        (node.folder / "own.new").rename(node.folder / "own.csv")
        return {}, self.by_ctl(node, "conf", "reload")

    def apply_wrong_file(self, node, n):
        _, send = self.apply(node, n)
        self.written(*self.rng.choice((("tags.csv", "name,address\nspeed,nowhere\n"), ("rules.conf", "{deny, all"))))

        def is_never_acknowledged():
            assert not send()
            return False
        return {}, is_never_acknowledged

    WAYS = (apply, upload, load, remove, put_text, put_section, put_access_rules, add_rule, import_first, edit_own_file, apply_wrong_file)

    def note(self, values, is_acknowledged):
        print("acknowledged" if is_acknowledged else "not acknowledged")
        self.acknowledged += is_acknowledged
        for what, value in values.items():
            self.possible[what] = {value} if is_acknowledged else self.possible[what] | {value}

    def begin(self):
        self.first, send = self.apply(self.nodes[0], 100)
        assert send()
        self.note(self.first, True)
        ok(self.nodes[0], "data", "export", self.folder / "export")

    def running(self):
        return [node for node in self.nodes if node.running]

    def start_all(self):
        self.cluster.start(*(node for node in self.nodes if not node.running))

    def step(self, way, n, fault):
        if fault:
            self.start_all()
        victim = self.rng.choice(self.nodes)
        if fault == "stop":
            victim.stop()
        elif fault == "kill":
            victim.kill9()
        node = self.rng.choice(self.running())
        values, send = way(self, node, n)
        print(f"step {n}: {way.__name__} on n{self.nodes.index(node) + 1}, {fault} n{self.nodes.index(victim) + 1}")
        if fault in ("kill during", "kill all during"):
            self.note(values, self.kill_during(send, node, [victim] if fault == "kill during" else self.nodes))
        else:
            self.note(values, send())
        if len(self.running()) < 2:
            self.start_all()

    def kill_during(self, send, node, victims):
        """As soon as the node has written the next cluster.hocon beside the present one."""
        with ThreadPoolExecutor(1) as thread:
            answer = thread.submit(send)
            eventually(lambda: answer.done() or (node.data_dir / "configs/cluster.hocon.part").exists(), pause=0.001)
            for victim in victims:
                victim.kill9()
            return answer.result()

    def has_limit(self, device, limit):
        return [write_result(self.nodes[0], device, value) for value in (limit + 1, limit)] == ["out_of_range", "ok"]

    def behaviour(self, node):
        return int(ok(node, "conf", "show", "mqtt.max_inflight")), tuple(n for n in sorted(self.possible["denied"]) if is_denied(node, n))

    def check_alike(self):
        eventually(lambda: len({(node.data_dir / "configs/cluster.hocon").read_text() for node in self.nodes}) == 1)
        eventually(lambda: len({self.behaviour(node) for node in self.nodes}) == 1)
        inflight, denied = self.behaviour(self.nodes[0])
        assert inflight in self.possible["inflight"] and len(denied) == 1
        for device in DEVICES:
            eventually(lambda device=device: any(self.has_limit(device, limit) for limit in self.possible[device]))

    def check_differences_are_named(self, awaits_alarm):
        def alarms():
            if self.nodes[0].has_test_controls:    # a shipped build waits for the two minutes in real time
                self.nodes[0].advance_clock(5)
            return [a["message"] for a in json.loads(ok(self.nodes[0], "alarms", "list", "--json"))["data"] if a["name"] == "cluster_nodes_differ"]

        differ = len({(node.folder / "own.csv").read_text() for node in self.nodes}) > 1
        api = Api(self.nodes[0], self.token)
        eventually(lambda: [row["section"] for row in api.get("/cluster/settings").json["drift"]] == ["devices.own.tags_file"] * differ)
        if differ and awaits_alarm:
            assert "devices.own.tags_file" in eventually(alarms, 240, pause=0.2)[0]


def run_site(seed, rounds, faults_in_a_round, folder):
    rng = random.Random(seed)
    with tcp_server([1, 0]) as port:
        cluster = Cluster(3, USERS + OWN_DEVICE % port, timeout_scale=1)
        for node in cluster.nodes:
            (node.folder / "own.csv").write_text(tag_list(1))
        with cluster as nodes:
            site = Site(cluster, port, folder, rng)
            site.begin()
            for number in range(rounds):
                ways = rng.sample(Site.WAYS, len(Site.WAYS))
                faults = [*faults_in_a_round, *[None] * (len(ways) - len(faults_in_a_round))]
                for i, (way, fault) in enumerate(zip(ways, rng.sample(faults, len(faults)), strict=True)):
                    site.step(way, 101 + number * len(ways) + i, fault)
                if number + 1 < rounds:
                    site.start_all()
                    site.check_alike()
            assert site.acknowledged > rounds
            for node in nodes:
                node.kill9()
            site.start_all()
            site.check_alike()
            site.check_differences_are_named(awaits_alarm=rounds > 1)


def test_each_way_in_once(tmp_path):
    run_site(1, 1, ["kill during"], tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [2, 3, 4])
def test_many_changes_and_faults(seed, tmp_path):
    run_site(seed, 4, ["stop", "kill", "kill during", "kill during", "kill all during"], tmp_path)
