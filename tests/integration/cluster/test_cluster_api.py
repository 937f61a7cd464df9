"""Whichever node of a cluster is asked, over REST or on the command line, the whole of it answers."""
import contextlib
import itertools
import json
import os
import shutil
import signal
import subprocess
import time
from pathlib import Path

import pytest

from support.waiting import eventually
from support.nodes.api import Api
from support.nodes.broker import binary
from support.nodes.cluster import Cluster, Node
from support.mqtt.mqtt_raw import DISCONNECT, Client, Silence
from support.nodes.cluster_steps import ctl as ctl_once
from support.nodes.ctl import run as run_program

pytestmark = pytest.mark.xdist_group("cluster_api")    # one cluster for all of them
PATIENCE = 60.0    # a loaded machine elects slowly
EACH = 5           # clients on each node
AWAY = 4           # sessions on disk
NAMES = [f"n{i + 1}@127.0.0.1" for i in range(3)]
OF_ITS_OWN = ("node.cookie = cookie-of-most", "node.cookie = cookie-of-most",
              """node.cookie = cookie-of-n3
                 mqtt.max_awaiting_rel = 77
                 mqtt.subscription_max_qos_rules.1.topic.equals = "own/x" """)
KICKED = 0x98
BANNED = 0x8A
QUOTA_EXCEEDED = 0x97


class Whole(Api):
    """Asks again while a node is missing: one that the machine has no time for is silent, too."""

    def request(self, method, *args, **query):
        deadline = time.monotonic() + PATIENCE
        while True:
            answer = super().request(method, *args, **query)
            if "X-Missing-Nodes" not in answer.headers:
                return answer
            assert time.monotonic() < deadline, answer.headers["X-Missing-Nodes"]


@pytest.fixture(scope="module")
def cluster():
    """Clients on every node, and sessions whose clients are away, which every node has on its disk."""
    with Cluster(3, "log.audit.enable = true\nmqtt.exclusive_subscription = true\nretainer.max_payload_size = 1KB\n"
                    "sys_topics.sys_heartbeat_interval = 1s\n"
                    'quotas.press { by = username, messages_rate = "30/1h", cluster_wide_rates = true }',
                 make=lambda number, text: Node(f"{text}\n{OF_ITS_OWN[number]}"), timeout_scale=1) as nodes:
        clients = {}
        for n, node in enumerate(nodes):
            for i in range(EACH):
                c = clients[f"c{n}{i}"] = Client(node.port(), timeout=PATIENCE)
                assert c.connect(f"c{n}{i}", keepalive=0).code == 0
                c.subscribe(f"own/{n}/{i}")
        for i in range(AWAY):
            c = Client(nodes[i % 3].port(), timeout=PATIENCE)
            assert c.connect(f"away{i}", clean=False, properties=[("session_expiry_interval", 3600)]).code == 0
            c.subscribe(f"away/{i}", qos=1)
            c.disconnect()
        c = clients["durable"] = Client(nodes[1].port(), timeout=PATIENCE)
        assert c.connect("durable", keepalive=0, clean=False, properties=[("session_expiry_interval", 3600)]).code == 0
        yield nodes, clients
        for c in clients.values():
            c.close()


@pytest.fixture(scope="module")
def apis(cluster):
    found = [Whole(node).login() for node in cluster[0]]
    soon(lambda: all(sum(n["node_status"] == "running" for n in api.get("/nodes").json) == len(found) for api in found))
    return found


EVERYBODY = sorted([f"c{n}{i}" for n in range(3) for i in range(EACH)] + [f"away{i}" for i in range(AWAY)] + ["durable"])


def ids(answer):
    return sorted(row["clientid"] for row in answer.json["data"])


def soon(question):
    """What one node wrote another applies a little later."""
    assert eventually(question, PATIENCE)


def agree(ask, done, already):
    """Once more while there is no leader, or it is in doubt: then it may have been done `already`."""
    answers = [ask()]
    while answers[-1].status >= 500 and len(answers) < 10:    # each has waited for a leader
        answers.append(ask())
    assert answers[-1].status == done or (len(answers) > 1 and answers[-1].status == already), answers[-1].text


def ctl(node, *words, code=0, without=False):
    """without: also an answer that lacks a node."""
    deadline = time.monotonic() + PATIENCE
    while True:
        done = subprocess.run([binary(), "ctl", "--data", node.data_dir, *words], capture_output=True, text=True, timeout=PATIENCE)
        if without or not any(word in done.stdout for word in ("missing_nodes", "Without node", "Not on node")):
            break
        assert time.monotonic() < deadline, done.stdout
    assert done.returncode == (1 if "not every node" in done.stdout and "Not on node" in done.stdout else code), (words, done.stdout)
    return done.stdout


def test_lists_have_everybody_once(apis):
    for api in apis:
        soon(lambda: ids(api.get("/clients", limit=1000)) == EVERYBODY)
        soon(lambda: api.get("/clients", limit=1).json["meta"]["count"] == len(EVERYBODY))
        pages = [api.get("/clients", limit=7, page=p).json for p in (1, 2, 3)]
        assert sorted(row["clientid"] for page in pages for row in page["data"]) == EVERYBODY
        assert [page["meta"]["hasnext"] for page in pages] == [True, True, False]
        assert ids(api.get("/clients", like_clientid="c2")) == [f"c2{i}" for i in range(EACH)]
        soon(lambda: api.get("/subscriptions", limit=1).json["meta"]["count"] == 3 * EACH + AWAY)
        soon(lambda: {row["node"] for row in api.get("/topics", topic="own/2/1").json["data"]} == {NAMES[2]})
        for name in NAMES:
            soon(lambda: len(api.get("/clients", node=name, like_clientid="c").json.get("data", ())) == EACH)
    rows, cursor = [], {}
    while cursor is not None:    # one by one, over all nodes
        answer = apis[1].get("/clients_v2", limit=1, **cursor).json
        rows += [row["clientid"] for row in answer["data"]]
        cursor = {"cursor": answer["meta"]["cursor"]} if answer["meta"]["hasnext"] else None
    assert sorted(rows) == EVERYBODY


def test_figures_are_added_and_what_all_have_counts_once(apis):
    for api in apis:
        soon(lambda: sorted((node["node"], node["node_status"]) for node in api.get("/nodes").json) == [(n, "running") for n in NAMES])
        soon(lambda: sum(node["live_connections"] for node in api.get("/nodes").json) == 3 * EACH + 1)

        def stats(name):
            return api.get("/stats", aggregate="true").json[f"{name}.count"]

        soon(lambda: (stats("live_connections"), stats("sessions")) == (3 * EACH + 1, len(EVERYBODY)))
        soon(lambda: stats("subscriptions") == 3 * EACH + AWAY)
        soon(lambda: sorted(one["node"] for one in api.get("/stats").json) == NAMES)

        def now(*figures):
            answer = api.get("/monitor_current").json
            return tuple(answer[figure] for figure in figures)

        soon(lambda: now("connections", "live_connections") == (len(EVERYBODY), 3 * EACH + 1))
        for name in NAMES:
            soon(lambda: api.get(f"/monitor_current/nodes/{name}").json.get("live_connections") in (EACH, EACH + 1))
            soon(lambda: api.get(f"/nodes/{name}").json.get("node") == name)
        soon(lambda: {f"emqx_live_connections_count {3 * EACH + 1}", f"emqx_sessions_count {len(EVERYBODY)}"}
             <= set(api.get("/prometheus/stats", mode="all_nodes_aggregated").text.splitlines()))
        text = api.get("/prometheus/stats", mode="all_nodes_unaggregated").text
        assert text.count("emqx_live_connections_count{") == 3 and text.count("# TYPE emqx_live_connections_count") == 1
        soon(lambda: sorted(s["node"] for s in api.get("/listeners/tcp:default").json["node_status"]) == NAMES)
        soon(lambda: api.get("/listeners/tcp:default").json["status"]["current_connections"] == 3 * EACH + 1)
    assert apis[0].get("/nodes/nobody").status == 404 and apis[0].get("/clients", node="nobody").code == "NODE_DOWN"


def test_acl_explain_asks_the_node_of_the_client(cluster):
    nodes, _ = cluster
    words = ("acl", "explain", "publish", "a", "--retain", "--client")
    at_its_node = ctl(nodes[2], *words, "c21")
    assert "not connected" not in at_its_node and ctl(nodes[0], *words, "c21") == at_its_node
    assert json.loads(ctl(nodes[1], *words, "c21", "--json")) == {"ok": True, "text": at_its_node.rstrip()}
    assert ctl(nodes[0], *words, "c21", "--here").startswith("c21 is not connected: ")
    assert ctl(nodes[0], *words, "nobody") == ctl(nodes[0], *words, "nobody", "--here")


def test_a_client_is_found_changed_and_kicked_from_any_node(cluster, apis):
    nodes, clients = cluster
    one, two, three = apis
    assert one.get("/clients/c21").json["node"] == NAMES[2]
    assert [s["topic"] for s in one.get("/clients/c21/subscriptions").json] == ["own/2/1"]
    assert one.post("/clients/c21/subscribe", {"topic": "new", "qos": 1}).json["node"] == NAMES[2]
    assert {s["topic"] for s in two.get("/clients/c21/subscriptions").json} == {"own/2/1", "new"}
    assert one.get("/clients/c21/mqueue_messages").json["data"] == []
    assert "not connected" not in one.post("/authorization/explain", {"clientid": "c21", "action": "publish", "topic": "a"}).json["reason"]
    assert one.get("/clients/nobody").status == 404 and one.delete("/clients/nobody").status == 404
    one.delete("/clients/c24")    # 404 when it was asked again
    assert clients["c24"].wait_for(DISCONNECT).code == KICKED
    assert three.post("/clients/kickout/bulk", ["c03", "c13"]).status == 204
    assert clients["c03"].wait_for(DISCONNECT).code == clients["c13"].wait_for(DISCONNECT).code == KICKED
    assert ctl(nodes[0], "clients", "show", "c22").startswith("Client(c22, ")
    soon(lambda: ctl_once(nodes[0], "clients", "kick", "c22") == "Not Found.\n")    # the first one kicks it
    assert clients["c22"].wait_for(DISCONNECT).code == KICKED
    soon(lambda: sorted(row["clientid"] for row in json.loads(ctl(nodes[1], "clients", "list", "--json"))["data"])
         == sorted(set(EVERYBODY) - {"c24", "c03", "c13", "c22"}))    # DISCONNECT comes first


def test_what_nodes_do_not_have_alike_is_shown(cluster, apis):
    """A setting and a secret that the file of one node has, and a change which that file forbids."""
    def compared(api):
        answer = api.get("/cluster/settings")
        assert "cookie-of" not in answer.text
        return answer.json

    def statuses():
        return [node["status"] for node in compared(apis[0])["nodes"]]

    def limit(*rules):
        soon(lambda: apis[0].put("/configs/mqtt", {"subscription_max_qos_rules": list(rules)}).status == 200)

    soon(lambda: statuses() == ["in_sync"] * 3)
    for api in apis:
        found = compared(api)
        differences = {row["key"]: row["values"] for row in found["differences"]}
        assert differences["mqtt.max_awaiting_rel"] == dict(zip(NAMES, ("100", "100", "77")))
        assert differences["node.cookie"] == dict(zip(NAMES, ("******", "******", "****** (another one)")))
        assert "mqtt.max_inflight" not in differences and "node.name" not in differences
        assert len({(node["version"], node["build"], node["feature_level"]) for node in found["nodes"]}) == 1
        listed = (*api.get("/nodes").json, *json.loads(ctl_once(cluster[0][0], "cluster", "nodes", "--json"))["data"])
        assert [f"mainspring {row['version']} (commit {row['commit']})\n" for row in listed] == [run_program("--version").stdout] * 6
        soon(lambda: api.get("/configs", node=NAMES[2], key="mqtt.max_awaiting_rel").text.strip() == "77")
    clashing = {"topic": {"matches": "limited/#"}, "qos": 1}    # that node's own rule has topic.equals: it cannot have both
    assert f"on node {NAMES[2]}" in apis[0].put("/configs/mqtt", {"subscription_max_qos_rules": [clashing]}).json["message"]
    limit({"topic": {"equals": "limited"}, "qos": 1})

    def told():    # by those that answer in time
        text = ctl(cluster[0][1], "conf", "cluster_sync", "status")
        assert "cookie-of" not in text
        return f"Warning: {NAMES[2]} differs from" in text and f"mqtt.max_awaiting_rel\n  {NAMES[0]}" in text

    soon(told)
    change = json.loads(ctl(cluster[0][1], "conf", "cluster_sync", "inspect", str(compared(apis[1])["tnx_id"])))
    assert change["node"] == NAMES[0] and "mqtt.subscription_max_qos_rules.1" in change["changed"]
    limit()
    soon(lambda: statuses() == ["in_sync"] * 3)


def test_traces_and_changes_are_everybodys(cluster, apis):
    def made():
        """Where a node was silent, it is made again: traces do not come later."""
        made = Api(cluster[0][0], apis[0].authorization).post("/trace", {"name": "t", "type": "topic", "topic": "own/#"})
        if "X-Missing-Nodes" in made.headers:
            apis[0].delete("/trace/t")
        return "X-Missing-Nodes" not in made.headers and made.status == 200

    soon(made)
    assert sorted(apis[2].get("/trace").json[0]["log_size"]) == NAMES
    assert sorted(f["node"] for f in apis[1].get("/trace/t/log_detail").json) == NAMES
    soon(lambda: apis[1].delete("/trace/t") and [api.get("/trace").json for api in apis] == [[], [], []])
    ctl(cluster[0][1], "traces", "start", "u", "topic", "own/#", without=True)
    assert [trace["name"] for trace in json.loads(ctl(cluster[0][2], "traces", "list", "--json"))["data"]] == ["u"]
    file = cluster[0][0].data_dir / "of-a-topic"    # one machine: all write the same

    def started():
        has_all = "Not on node" not in ctl_once(cluster[0][0], "trace", "start", "topic", "own/+", str(file))
        if not has_all:    # one was silent: from the beginning
            for node in cluster[0]:
                ctl_once(node, "trace", "stop", "topic", "own/+", "--here")
        return has_all

    soon(started)
    traced = json.loads(ctl(cluster[0][1], "trace", "list", "--json"))["data"]
    assert sorted(t["node"] for t in traced if t["topic"] == "own/+") == NAMES
    was_silent = "Not on node" in ctl_once(cluster[0][2], "trace", "stop", "topic", "own/+")
    assert was_silent or "own/+" not in ctl(cluster[0][0], "trace", "list")
    for api in apis:    # each was noted where it was asked for
        soon(lambda: {a["node"] for a in api.get("/audit", operation_id="/trace").json["data"]} == {NAMES[0]})


def test_listeners_and_the_log_are_those_of_all_nodes(cluster):
    one, two, three = cluster[0]
    listeners = json.loads(ctl(one, "listeners", "--json"))["data"]
    assert sorted(row["node"] for row in listeners if row["id"] == "tcp:default") == NAMES

    def all_have_it():    # one that the machine has no time for is left out
        ctl(two, "log", "components", "bridge", "debug")
        levels = json.loads(ctl(three, "log", "components", "--json"))["data"]
        return sorted((row["node"], row["level"]) for row in levels if row["component"] == "bridge") == [(n, "debug") for n in NAMES]

    soon(all_have_it)
    assert f"bridge debug, node={NAMES[0]}" in ctl(three, "log", "components")
    ctl(one, "log", "components", "bridge", "default")
    outputs = json.loads(ctl(one, "log", "handlers", "list", "--json"))["data"]
    assert {row["node"] for row in outputs} == set(NAMES)
    assert "node" not in ctl(one, "listeners", "--here")


def test_a_change_that_fails_on_another_node_fails_and_names_the_node(cluster):
    one, two, _ = cluster[0]
    ctl(two, "traces", "start", "taken", "topic", "a/#", "--here")

    def start_everywhere():
        ctl_once(one, "traces", "delete", "taken", "--here")
        return f"On node {NAMES[1]}: [error] trace" in ctl(one, "traces", "start", "taken", "topic", "b/#", code=1, without=True)

    soon(start_everywhere)
    ctl(two, "traces", "delete", "taken", "--here")
    assert "On node" not in ctl(one, "traces", "delete", "taken", without=True)    # a node that lacks it has not failed


def partial_changes(node):
    alarms = json.loads(ctl_once(node, "alarms", "list", "--here", "--json"))["data"]
    return {a["name"].split("/", 1)[1]: a["message"] for a in alarms if a["name"].startswith("cluster_change_incomplete/")}


@pytest.mark.slow
def test_a_change_that_fails_on_another_node_has_an_alarm_until_the_nodes_agree(cluster, apis):
    one, two, three = cluster[0]
    for name in ("first", "second"):
        ctl(two, "traces", "start", name, "topic", f"other/{name}", "--here")
    answer = Api.request(apis[0], "POST", "/trace", {"name": "first", "type": "topic", "topic": "wanted/first"})
    assert answer.status == 500 and f"On node {NAMES[1]}: Trace already exists: first" in answer.json["message"]
    ctl(one, "traces", "start", "second", "topic", "wanted/second", code=1, without=True)
    for name in ("first", "second"):
        assert f"node {NAMES[1]}" in partial_changes(one)[f"trace/{name}"]
    ctl(two, "traces", "delete", "second", "--here")
    for node in (two, three):
        ctl_once(node, "traces", "start", "second", "topic", "wanted/second", "--here")
    soon(lambda: "trace/second" not in partial_changes(one))
    assert "trace/first" in partial_changes(one)
    for node, name in itertools.product(cluster[0], ("first", "second")):
        ctl_once(node, "traces", "delete", name, "--here")
    soon(lambda: "trace/first" not in partial_changes(one))


@pytest.mark.slow
def test_changes_that_a_node_has_missed_have_alarms_until_it_makes_them(tmp_path):
    changes = {"trace_of/plc": ("trace", "start", "client", "plc", str(tmp_path / "plc.log")),
               "log_output/console": ("log", "handlers", "set-level", "console", "notice"),
               "log_level": ("log", "set-level", "info"),
               "log_component/auth": ("log", "components", "auth", "debug")}
    with Cluster(3, timeout_scale=1) as (one, _, three):
        three.kill9()
        for words in changes.values():
            assert f"Not on node {NAMES[2]}" in ctl(one, *words, without=True)
        three.start()
        assert set(partial_changes(one)) == set(changes)
        for subject in ("trace_of/plc", "log_output/console"):
            ctl(three, *changes.pop(subject), "--here")
            soon(lambda: subject not in partial_changes(one))
            assert set(partial_changes(one)) == set(changes)
        for words in changes.values():
            ctl(three, *words, "--here")
        soon(lambda: not partial_changes(one))


def test_an_exclusive_topic_is_taken_from_its_holder_on_another_node(cluster):
    nodes, clients = cluster
    holder, other = clients["c10"], clients["c11"]
    soon(lambda: holder.subscribe("$exclusive/press", 1).codes == [1])    # 0x83 while most nodes are silent
    soon(lambda: other.subscribe("$exclusive/press", 1).codes == [0x97])

    def taken():    # once more when that node is silent
        ctl_once(nodes[0], "exclusive", "delete", "press")
        return other.subscribe("$exclusive/press", 1).codes == [1]

    soon(taken)
    for c in (holder, other):
        c.unsubscribe("$exclusive/press")
    soon(lambda: "Not Found." in ctl_once(nodes[0], "exclusive", "delete", "press"))


def test_what_one_node_does_not_retain_no_node_does(cluster, apis):
    """Subscribers of other nodes have the message, with its RETAIN."""
    nodes, _ = cluster
    with Client(nodes[0].port(), timeout=PATIENCE) as writer, Client(nodes[1].port(), timeout=PATIENCE) as reader:
        writer.connect("writer")
        reader.connect("reader")
        reader.subscribe("sizes/#")

        def heard():    # that somebody wants it follows its SUBACK
            writer.publish("sizes/large", bytes(2000), 1, retain=True)
            with contextlib.suppress(Silence):
                return reader.message(timeout=1)
        soon(heard)
    assert apis[1].get("/mqtt/retainer/message/sizes%2Flarge").status == 404


def test_who_is_banned_by_one_node_is_refused_by_all(cluster, apis):
    agree(lambda: apis[0].post("/banned", {"as": "clientid", "who": "outlaw"}), 200, 400)

    def refused(node):
        with Client(node.port(), timeout=PATIENCE) as c:
            return c.connect("outlaw").code == BANNED

    for node in cluster[0]:
        soon(lambda: refused(node))
    agree(lambda: apis[1].delete("/banned/clientid/outlaw"), 204, 404)
    for node in cluster[0]:
        soon(lambda: not refused(node))


def test_a_delayed_message_comes_once_on_all_nodes(cluster, apis):
    nodes = cluster[0]
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(Client(node.port(), timeout=PATIENCE)) for node in nodes]
        for i, c in enumerate(clients):
            assert c.connect(f"late{i}").code == 0
            c.subscribe("late/#", qos=1)

        def is_known():    # that somebody wants it follows its SUBACK
            clients[0].publish("late/known", b"", qos=1)
            with contextlib.suppress(Silence):
                return all(c.message(timeout=1) for c in clients)
        soon(is_known)
        clients[1].publish("$delayed/1/late/one", b"", qos=1)
        clients[1].publish("$delayed/2/late/last", b"", qos=1)
        heard = [[] for _ in clients]

        def hear(topics, count):
            for c, topics_heard in zip(clients, heard):
                while sum(topic in topics for topic in topics_heard) < count:
                    topics_heard.append(c.message(timeout=PATIENCE).topic)

        hear({"late/one", "late/last"}, 2)
        soon(lambda: apis[0].get("/mqtt/delayed/messages").json["data"] == [])
        for c in clients:    # a second copy, by any node, would come before these
            c.publish("late/end", b"", qos=1)
        hear({"late/end"}, 3)
        for topics in heard:
            assert topics.count("late/one") == topics.count("late/last") == 1


def test_what_a_node_says_of_itself_is_heard_on_all(cluster):
    with Client(cluster[0][0].port(), timeout=PATIENCE) as c:
        c.connect("listener")
        c.subscribe("$SYS/brokers/+/uptime")
        wanted = set(NAMES)
        while wanted:
            wanted.discard(c.message(timeout=PATIENCE).topic.split("/")[2])


def test_a_changed_password_ends_logins_on_all_nodes(cluster, apis):
    agree(lambda: apis[0].post("/users", {"username": "joe", "password": "secret-123", "role": "viewer"}), 200, 400)
    soon(lambda: "joe" in {user["username"] for user in apis[1].get("/users").json})
    joe = Api(cluster[0][1]).login("joe", "secret-123")
    assert joe.get("/users").status == 200
    agree(lambda: apis[0].post("/users/joe/change_pwd", {"old_pwd": "secret-123", "new_pwd": "other-123"}), 204, 400)
    soon(lambda: joe.get("/users").status == 401)


def test_a_rate_of_all_nodes_is_shared_among_them(cluster):
    """In equal parts, among three nodes or, should one of them be out of sight, among two."""
    taken = []
    for node in cluster[0]:
        with Client(node.port(), timeout=PATIENCE) as c:
            assert c.connect("press", username="press").code == 0
            taken.append([c.publish("press", b"", 1).code for _ in range(31)].index(QUOTA_EXCEEDED))
    assert all(10 <= n <= 15 for n in taken), taken


def is_stopped(node):
    """All threads: the signal takes its time."""
    return all(stat.read_text().rpartition(") ")[2].startswith("T") for stat in Path(f"/proc/{node.pid}/task").glob("*/stat"))


def test_a_node_that_hangs_is_named_and_holds_nobody_up(cluster):
    nodes, _ = cluster
    api = Api(nodes[0]).login()
    os.kill(nodes[2].pid, signal.SIGSTOP)
    try:
        soon(lambda: is_stopped(nodes[2]))

        def rest():
            answer = api.get("/clients", limit=1000)
            return answer.headers["X-Missing-Nodes"] == NAMES[2] and answer

        answer = eventually(rest, PATIENCE)
        assert "c10" in ids(answer) and "c20" not in ids(answer) and answer.json["meta"]["missing_nodes"] == [NAMES[2]]
        soon(lambda: {n["node"]: n["node_status"] for n in api.get("/nodes").json}.get(NAMES[2]) == "stopped")
        soon(lambda: f"Without node {NAMES[2]}" in ctl(nodes[0], "clients", "list", without=True))
    finally:
        os.kill(nodes[2].pid, signal.SIGCONT)
    soon(lambda: "X-Missing-Nodes" not in api.get("/clients").headers)


@pytest.mark.skipif(not shutil.which("chromium"), reason="no Chromium")
def test_the_dashboard_of_one_node_shows_and_changes_all(cluster, apis):
    """Last of all: the third node stops."""
    nodes, clients = cluster
    soon(lambda: apis[0].get("/clients/c14").status == 200)
    with subprocess.Popen(["node", Path(__file__).parents[2] / "support/js/dashboard_cluster.js", f"http://127.0.0.1:{nodes[0].api_port()}/", "c14",
                           NAMES[1], NAMES[2]], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as walk:
        try:
            if walk.stdout.readline() == f"{NAMES[2]} may go\n":
                nodes[2].stop()
            told, wrong = walk.communicate()
        finally:
            walk.kill()
    assert walk.returncode == 0, wrong
    assert clients["c14"].wait_for(DISCONNECT).code == KICKED
    seen = json.loads(told)
    assert seen["errors"] == [] and seen["node"] == NAMES[1] and seen["connected"] > 0
    assert seen["differs"] == ["mqtt.max_awaiting_rel", "100", "100", "77"] and "77" not in seen["still"]
