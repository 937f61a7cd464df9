"""GET /federation/completeness against a ledger, under a seeded sequence of operations.

Every answer is judged: no acknowledged message within the stated period is missing, unless a gap covers it. After each operation the
times must catch up, and what the operation has not disturbed must have no new gap. COMPLETENESS_SEEDS="2 3" chooses other sequences,
and COMPLETENESS_ONLY=dmz the operations with that word in their name.
tests/long/test_completeness_lake.py does the same for windows and the views of the lake.
"""
import json
import os
import random
import shutil
import time
from collections import namedtuple
from contextlib import ExitStack, contextmanager

import pytest

from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.cluster import Cluster
from support.nodes.completeness import Clock, await_backlog_at
from support.nodes.ctl import ok
from support.nodes.data_path import rule
from support.nodes.federation_peers import Site, accepting, await_log, client, linking
from support.servers.authority import Authority
from support.servers.gate import Gate
from support.servers.targets import HttpServer
from support.waiting import eventually

PATIENCE = 180
KEPT_GAPS = 8
DIRECT, STANDBY, DMZ, BEHIND = "$direct", "standby", "dmz", "dmz:c"
SOURCES = ("a", "b", STANDBY, DIRECT, DMZ, BEHIND)
GRANT = 'federation.accept { up = ["plant/${site}/#", "plant/${site}:c/#"], down = ["plant/${site}/#"] }'
BEHIND_LINK = f'up = [{{ topic = "plant/{BEHIND}/#" }}], heartbeat = 1s'
SEEDS = [int(seed) for seed in os.environ.get("COMPLETENESS_SEEDS", "1").split()]
SQL = 'SELECT payload.n AS n, 1 div payload.divisor AS checked FROM "plant/+/%s"'
RULE = {"id": "main", "sql": SQL % "main", "actions": ["http:lake"]}
ACTION = "actions.http.lake { connector = c, parameters.path = lake, resource_opts { health_check_interval = 1s, max_reconnect_interval = 1s } }\n"
MORE = "# more settings\n"
LAKE_RULES = rule("filed", SQL % "filed", "http:lake") + rule("second", 'SELECT payload.n AS n FROM "chain"', "http:lake")
SETTINGS = (ACTION + LAKE_RULES + "actions.http.spare { connector = c, parameters.path = spare }\n" +
            rule("first", SQL % "chain", {"function": "republish", "args": {"topic": "chain", "payload": "${.}", "qos": 1}}) + MORE)
Sent = namedtuple("Sent", "site n before_ms after_ms")


def now_ms():
    return time.time_ns() // 10**6


class World:
    """The operations disturb the victim: the site a, the site c behind a DMZ broker, or the direct publishers. The site b only goes on publishing, and the standby
    is idle unless a site uses it."""

    def __init__(self, stack, folder, node_count, dice):
        self.dice, self.ledger, self.unselected, self.refused, self.is_down = dice, [], set(), set(), False
        self.victim = "a"
        self.server, authority = HttpServer(), Authority(folder, "sites")
        self.server.answer = lambda request: 503 if self.is_down else 400 if json.loads(request[3])["n"] in self.refused else 200
        self.server.start()
        stack.callback(self.server.stop)
        self.standby = stack.enter_context(Broker(f"{accepting(authority, GRANT)}federation.fleet.primary = west\nnode.workers = 1\ndurable.shards = 1"))
        self.between = stack.enter_context(Gate(self.standby.port("ssl:sites")))
        link = linking(authority, "west", f"127.0.0.1:{self.between.port}", 'up = [{ topic = "#" }], down = [{ topic = "#" }], heartbeat = 1s', STANDBY)
        conf = f'{accepting(authority, GRANT)}{link}federation.fleet.standby = {STANDBY}\nconnectors.http.c.url = "{self.server.url}"\n{SETTINGS}'
        self.cluster = Cluster(3, conf, timeout_scale=1) if node_count > 1 else None
        self.nodes = self.cluster.nodes if self.cluster else [Broker(conf + "durable.shards = 2")]
        self.cloud_clock = Clock(folder / "cloud-clock", *self.nodes)
        stack.enter_context(self.cluster or self.nodes[0])
        self.apis = {node: Api(node).login() for node in self.nodes}
        self.request("POST", "/rules", RULE)
        self.sites = {name: Site(authority, name, dice.choice(self.nodes), f'up = [{{ topic = "plant/{name}/#" }}], heartbeat = 1s') for name in "ab"}
        self.site_clock = Clock(folder / "site-clock", self.sites["a"].broker)
        self.sites[DMZ] = Site(authority, DMZ, dice.choice(self.nodes), BEHIND_LINK, accepting(authority, 'federation.accept.up = ["plant/dmz:${site}/#"]'))
        self.dmz_clock = Clock(folder / "dmz-clock", self.sites[DMZ].broker)
        for site in self.sites.values():
            stack.enter_context(site).connect()
        self.sites[BEHIND] = stack.enter_context(Site(authority, "c", self.sites[DMZ].broker, BEHIND_LINK))
        self.sites[BEHIND].connect()

    def any_node(self):
        return self.dice.choice([node for node in self.nodes if node.running])

    def request(self, method, path, body=None):
        answer = self.apis[self.any_node()].request(method, path, body)
        assert answer.status < 300, answer.text
        self.any_node().barrier()

    def metric(self, name):
        return self.apis[self.nodes[0]].get("/actions/http:lake/metrics").json["metrics"][name]

    @contextmanager
    def file_changed(self, before, after):
        def change(old, new):
            for node in self.nodes:
                node.write_conf(node.conf_file.read_text().replace(old, new))
                ok(node, "conf", "reload")

        change(before, after)
        yield
        change(after, before)

    def setting(self, text):
        return self.file_changed(MORE, text + "\n")

    @contextmanager
    def target_down(self):
        self.is_down = True
        yield
        self.is_down = False

    @contextmanager
    def standby_unreachable(self):
        self.between.close()
        yield
        self.between.open()

    @contextmanager
    def failed_over(self, name="a"):
        """The site sends to the standby meanwhile, and has no backlog when it returns."""
        site = self.sites[name]
        site.gate.close()
        site.gate.target = self.standby.port("ssl:sites")
        site.connect()
        yield
        await_backlog_at(self.standby, name)
        site.cut()
        self.balance()
        site.connect()

    def publish(self, topic="main", site=None, divisor=1, among=None, count=None, padding=0, node=None):
        """`among` is a set that gets the messages' numbers."""
        site = site or self.victim
        with client(self.sites[site].broker if site in self.sites else node or self.any_node(), "") as plc:
            for _ in range(count or self.dice.randint(1, 4)):
                n, before_ms = len(self.ledger), now_ms()
                if among is not None:
                    among.add(n)
                payload = {"n": n, "divisor": divisor, "padding": self.dice.randbytes(padding).hex()}
                assert (plc.publish(f"plant/{site}/{topic}", json.dumps(payload), 1).code or 0) < 0x80
                self.ledger.append(Sent(site, n, before_ms, now_ms()))

    def missing(self):
        accepted = {json.loads(body)["n"] for _, path, _, body, status in list(self.server.requests) if status == 200 and "lake" in path}
        return [sent for sent in self.ledger if sent.n not in accepted]

    def judged_answer(self, node):
        """{site: (its row, its entry for the action)}"""
        rows = {row["site"]: (row, next((action for action in row["actions"] if action["id"] == "http:lake"), {}))
                for row in self.apis[node].get("/federation/completeness").json}
        for sent in self.missing():
            entry = rows.get(sent.site, ({}, {}))[1]
            if "complete_until" not in entry or sent.n in self.unselected:
                continue
            if entry["complete_from_ms"] <= sent.before_ms and sent.after_ms < entry["complete_until_ms"] - self.cloud_clock.ahead_ms:
                assert any(gap["from_ms"] <= sent.after_ms and sent.before_ms <= gap["to_ms"] for gap in entry["known_gaps"]), (sent, entry)
        return rows

    def await_times(self, part):
        moment_ms = now_ms() + self.cloud_clock.ahead_ms
        for node in (node for node in self.nodes if node.running):
            eventually(lambda node=node: sum(pair[part].get("complete_until_ms", 0) > moment_ms for pair in self.judged_answer(node).values()) == len(SOURCES),
                       PATIENCE, pause=0.3)

    def let_heartbeats_pass(self):
        """Judges the answers of some seconds."""
        moment_ms = now_ms() + 1000
        eventually(lambda: self.judged_answer(self.any_node())["b"][1].get("complete_until_ms", 0) > moment_ms, PATIENCE, pause=0.3)

    def await_arrival(self):
        self.await_times(0)

    def settle(self):
        """Returns {site: (start of its period, its gaps)} once the action has caught up."""
        self.await_times(1)
        return {site: (entry.get("complete_from_ms"), entry["known_gaps"]) for site, (_, entry) in self.judged_answer(self.any_node()).items()}

    def set_cloud_clock(self, ahead_s):
        """A cluster's time follows once its nodes have compared their clocks."""
        trial = {"sql": 'SELECT now_timestamp() AS now FROM "t"', "context": {"event_type": "message_publish", "topic": "t"}}
        self.cloud_clock.set(ahead_s)
        for api in self.apis.values():
            eventually(lambda api=api: abs(api.post("/rule_test", trial).json["now"] - time.time() - ahead_s) < 300, PATIENCE, pause=0.1)

    def start(self, *nodes):
        if self.cluster:
            self.cluster.start(*nodes)
        else:
            nodes[0].start()
        self.apis.update({node: Api(node).login() for node in nodes})
        self.balance()

    def balance(self):
        for name, site in self.sites.items():
            site.gate.target = (self.sites[DMZ].broker if name == BEHIND else self.any_node()).port("ssl:sites")

    def kill_and_start(self, name, loses_disk=False):
        broker = self.sites[name].broker
        broker.kill9()
        if loses_disk:
            shutil.rmtree(broker.data_dir)
        broker.start()
        self.balance()


OPERATIONS = []


def operation(disturbs="", reason=None, victims=("a", DIRECT, BEHIND)):
    """disturbs: "a" if the victim may get a gap or a new period, "as" or "ad" if the standby or the DMZ broker may too, "ab" if all may.
    reason: of the gap that the victim must get."""
    def register(run):
        OPERATIONS.append((run, disturbs, reason, victims))
        return run
    return register


@operation("ab", victims=[DIRECT])
def mistype_a_rule_on_one_node_that_is_then_killed(w):
    node = w.any_node()
    node.change(SQL % "filed", SQL % "field")
    w.publish("filed", among=w.unselected, node=node)
    w.await_arrival()
    node.kill9()
    node.write_conf(node.conf_file.read_text().replace(SQL % "field", SQL % "filed"))
    w.unselected.clear()
    w.start(node)


@operation(victims="a")
def kill_a_node_with_a_backlog(w):
    with w.target_down():
        w.publish(site=DIRECT)
        w.publish()
        (node := w.any_node()).kill9()
        w.publish("chain")
    if w.cluster:
        w.balance()
        w.settle()    # two nodes suffice
    w.start(node)


@operation(victims="a")
def restart_a_node_and_the_gateway(w):
    (node := w.any_node()).stop()
    w.publish()
    w.sites["a"].broker.restart()
    w.start(node)


@operation(victims="a")
def drain_a_backlog_slowly_with_a_clock_that_is_ahead(w):
    site = w.sites["a"]
    site.cut()
    w.site_clock.set(120)
    w.publish(count=40, padding=8000)
    site.gate.delay = 0.2
    site.connect()
    w.await_arrival()
    site.gate.delay = 0
    w.site_clock.set(0)


@operation()
def retry_dead_letters_while_the_target_is_down(w):
    w.settle()    # or their gap would be joined with that of the operation before
    w.publish(among=w.refused)
    w.settle()
    with w.target_down():
        w.refused.clear()
        w.request("POST", "/actions/http:lake/failed/retry")
        w.await_arrival()


@operation("a", "discarded")
def delete_dead_letters(w):
    w.publish(among=w.refused, count=1)
    eventually(lambda: w.metric("failed_records") == 1, PATIENCE, pause=0.2)
    w.request("DELETE", "/actions/http:lake/failed")


@operation("a", "fallback")
def fall_back(w):
    with w.setting("actions.http.lake.fallback_actions = [{ kind = reference, type = http, name = spare }]"):
        w.publish(among=w.refused)
        w.settle()


@operation("a", "rule_failed")
def fail_in_a_rule_with_a_clock_that_is_behind(w):
    w.site_clock.set(-3600)
    w.publish(divisor=0)
    w.site_clock.set(0)


@operation("a", "rule_failed")
def fail_in_the_first_rule_of_a_chain(w):
    w.publish("chain", divisor=0)


@operation("a", "record_expired")
def let_records_expire(w):
    with w.target_down(), w.setting("actions.http.lake.resource_opts.request_ttl = 1s"):
        w.publish()
        w.await_arrival()
        eventually(lambda: w.metric("queuing") == 0, PATIENCE, pause=0.2)


@operation("a", "action_queue_full")
def overflow(w):
    with w.target_down(), w.setting(f"actions.http.lake.resource_opts {{ max_buffer_records = 1, overflow = {w.dice.choice(['drop_oldest', 'drop_new'])} }}"):
        dropped = w.metric("dropped")
        eventually(lambda: w.publish(count=1) or w.metric("dropped") > dropped, PATIENCE, pause=0.5)
        w.await_arrival()
    w.settle()


@operation("a", "action_disabled")
def disable_the_action(w):
    with w.setting("actions.http.lake.enable = false"):
        w.publish()
        w.await_arrival()


@operation("ab", "rule_disabled")
def disable_a_rule_in_the_file(w):
    name, topic = w.dice.choice([("filed", "filed"), ("first", "chain")])
    with w.setting(f"rule_engine.rules.{name}.enable = false"):
        w.publish(topic)
        w.await_arrival()


@operation("ab", "discarded")
def remove_the_action_with_a_backlog(w):
    with w.target_down():
        w.publish()
        w.await_arrival()
        w.request("PUT", "/rules/main", RULE | {"actions": []})    # an action that a rule names cannot be removed
        with w.file_changed(ACTION + LAKE_RULES, "# no action\n"):
            w.request(*w.dice.choice([("DELETE", "/orphaned_queues/http:lake"), ("POST", "/orphaned_queues/http:lake/move", {"action": "http:spare"})]))
        w.request("PUT", "/rules/main", RULE)


@operation("ab")
def mistype_or_delete_a_rule(w):
    w.request(*w.dice.choice([("PUT", "/rules/main", {"sql": SQL % "mian"}), ("DELETE", "/rules/main")]))
    w.publish(among=w.unselected)
    w.await_arrival()
    w.request("PUT", "/rules/main", RULE)
    w.unselected.clear()


@operation("a", victims="a")
def narrow_the_gateways_filter(w):
    def change(before, after):
        connections = edge.log_text().count("federation_connected")
        edge.change(before, after)
        await_log(edge, "federation_connected", connections + 1)

    edge = w.sites["a"].broker
    change("plant/a/#", "plant/a/filed")
    w.publish(among=w.unselected)
    w.await_arrival()
    change("plant/a/filed", "plant/a/#")
    w.await_arrival()
    w.unselected.clear()


@operation("ab")
def step_the_clouds_clock_ahead_and_back(w):
    w.set_cloud_clock(600)
    w.settle()
    with w.target_down():
        w.set_cloud_clock(0)
        w.publish()
        w.await_arrival()


@operation(victims="a")
def fail_over_and_back(w):
    for node in w.nodes:
        node.kill9()
    with w.failed_over():
        w.publish()
        w.start(*w.nodes)
        w.publish("chain")


@operation(victims="a")
def lose_an_idle_standby(w):
    with w.standby_unreachable():
        w.publish()
        w.settle()


@operation(victims="a")
def fail_back_before_the_standby_is_reachable(w):
    with w.standby_unreachable():
        with w.failed_over():
            w.publish()
        w.let_heartbeats_pass()


@operation("as", "queue_full", victims="a")
def overflow_the_standbys_queue(w):
    ok(w.standby, "sites", "set", "west", "--max-bytes", "200KB")
    with w.standby_unreachable(), w.failed_over():
        eventually(lambda: w.publish(count=20, padding=8000) or "federation_dropping/west" in ok(w.standby, "alarms", "list"), PATIENCE, pause=0.5)
    assert w.settle()[STANDBY][1] and w.missing()


@operation(victims=[BEHIND])
def cut_both_sides_of_the_dmz_and_kill_each_broker(w):
    """The lines return in either order, each with a backlog."""
    lines = w.dice.sample([DMZ, BEHIND], 2)
    for name in lines:
        w.sites[name].gate.close()
        w.publish()
        w.let_heartbeats_pass()
    for name in w.dice.sample(lines, 2):
        w.kill_and_start(name)
        w.publish()
    (node := w.any_node()).kill9()
    w.start(node)
    for name in w.dice.sample(lines, 2):
        w.sites[name].connect()
        w.let_heartbeats_pass()


@operation(victims=[BEHIND])
def cut_the_gateway_off_from_a_dmz_whose_clock_steps(w):
    w.sites[BEHIND].cut()
    w.publish()
    for ahead_s in (600, 0):
        w.dmz_clock.set(ahead_s)
        w.let_heartbeats_pass()
    w.sites[BEHIND].connect()


@operation(victims=[BEHIND])
def fail_the_dmz_over_and_back(w):
    with w.standby_unreachable():
        with w.failed_over(DMZ):
            w.publish()
            w.let_heartbeats_pass()
        w.let_heartbeats_pass()


def overflow_the_link_of(w, name):
    site, limit = w.sites[name], ", queues.normal { max_bytes = 200KB, overflow = drop_oldest }"
    site.cut()
    site.broker.change(BEHIND_LINK, BEHIND_LINK + limit)
    eventually(lambda: w.publish(count=20, padding=8000) or "federation_dropping/cloud" in ok(site.broker, "alarms", "list"), PATIENCE, pause=0.5)
    site.broker.change(BEHIND_LINK + limit, BEHIND_LINK)
    site.connect()


@operation("a", "queue_full", victims=[BEHIND])
def overflow_the_link_to_the_dmz(w):
    overflow_the_link_of(w, BEHIND)


@operation("ad", "queue_full", victims=[BEHIND])
def overflow_the_link_from_the_dmz(w):
    overflow_the_link_of(w, DMZ)


@operation("ad", "new_incarnation", victims=[BEHIND])
def lose_the_disk_of_the_dmz_with_a_backlog(w):
    w.sites[DMZ].cut()
    w.publish()
    await_backlog_at(w.sites[DMZ].broker, "c")
    w.kill_and_start(DMZ, loses_disk=True)
    w.sites[DMZ].connect()


def spans(period):
    start_ms, gaps = period
    return start_ms, sorted((gap["from_ms"], gap["to_ms"], sorted(gap["reasons"])) for gap in gaps)


def spans_after_a_closed_gap(period):
    """An action keeps eight gaps of a site, besides those of the link. A ninth joins the two oldest, also if it is closed later."""
    start_ms, gaps = spans(period)
    of_action = [gap for gap in gaps if not {"queue_full", "new_incarnation"} & set(gap[2])]
    if len(of_action) >= KEPT_GAPS:
        first, second = of_action[:2]
        gaps = sorted([gap for gap in gaps if gap not in (first, second)] + [(first[0], second[1], sorted({*first[2], *second[2]}))])
    return start_ms, gaps


@pytest.mark.slow
# The operations mostly wait, so those with three nodes, which CI runs, are dealt to two cases that run at once.
@pytest.mark.parametrize("node_count, share", [(1, slice(None)), (3, slice(0, None, 2)), (3, slice(1, None, 2))], ids=["1", "3-even", "3-odd"])
@pytest.mark.parametrize("seed", SEEDS)
def test_no_answer_hides_a_missing_message_and_what_is_undisturbed_becomes_complete(tmp_path, node_count, share, seed):
    dice = random.Random(f"{seed} {node_count}")
    with ExitStack() as stack:
        w = World(stack, tmp_path, node_count, dice)
        w.publish(site=DIRECT)
        before = w.settle()
        assert before == {source: (0, []) for source in SOURCES}
        chosen = [each for each in OPERATIONS if os.environ.get("COMPLETENESS_ONLY", "") in each[0].__name__]
        for run, disturbs, reason, victims in dice.sample(chosen, len(chosen))[share]:
            w.victim = dice.choice(victims)
            disturbed = {"": set(), "a": {w.victim}, "as": {w.victim, STANDBY}, "ad": {w.victim, DMZ}, "ab": set(before)}[disturbs]
            print(now_ms(), run.__name__, w.victim)
            first, began_ms = len(w.ledger), now_ms()
            run(w)
            w.publish(site="b")
            after = w.settle()
            assert {sent.site for sent in w.missing() if sent.n >= first} <= disturbed
            for site in set(before) - disturbed:
                had_a_gap = run is retry_dead_letters_while_the_target_is_down and site == w.victim
                assert after[site] == before[site] or (had_a_gap and spans(after[site]) == spans_after_a_closed_gap(before[site]))
            assert not reason or any(reason in gap["reasons"] and gap["to_ms"] >= began_ms for gap in after[w.victim][1]), after
            before = after
