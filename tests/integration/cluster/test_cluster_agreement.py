"""Every node checks a change before it is committed, and the nodes compare what is in force."""
import json
import shutil
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.nodes.api import Api
from support.nodes.broker import certificates
from support.nodes.cluster import Cluster, Node
from support.nodes.ctl import ctl, ok, refused
from support.nodes.login import code, may_publish
from support.nodes.ports import free_port
from support.servers.authority import Authority
from support.servers.targets import HttpServer
from support.waiting import eventually

pytestmark = pytest.mark.xdist_group("cluster_agreement")

ALLOW = "{allow, all}.\n"
DENY_SECRET = '{deny, all, all, ["secret"]}.\n' + ALLOW
PASSWORDS = {"mechanism": "password_based", "backend": "built_in_database"}
SERVER_UNAVAILABLE = 0x88
N3 = "n3@127.0.0.1"


def acl_setting(path):
    return f'authorization.sources = [{{ type = file, path = "{path}" }}]'


def write_file(nodes, name, text):
    for node in nodes:
        (node.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (node.folder / name).write_text(text)


def load(node, text):
    write_file([node], "change.hocon", text)
    return ctl(node, "conf", "load", node.folder / "change.hocon")


def alarms(node, name):
    return [a["message"] for a in json.loads(ok(node, "alarms", "list", "--json"))["data"] if a["name"] == name]


def drift(api):
    return {row["section"]: row["nodes"] for row in api.get("/cluster/settings").json["drift"]}


@pytest.fixture(scope="module")
def nodes():
    """Only the first node brings a cluster.hocon."""
    cluster = Cluster(3, "cluster.link.ssl_options.cacertfile = link-ca.pem")
    write_file(cluster.nodes, "acl.conf", ALLOW)
    write_file(cluster.nodes[:1], "data/configs/cluster.hocon", acl_setting("acl.conf") + "\nmqtt.max_inflight = 7")
    with cluster:
        yield cluster.nodes


@pytest.fixture(scope="module")
def api(nodes):
    return Api(nodes[0]).login()


def test_the_stored_settings_of_one_bootstrapping_node_become_those_of_all(nodes):
    assert load(nodes[1], "mqtt.max_topic_levels = 99").returncode == 0
    assert [ok(node, "conf", "show", "mqtt.max_inflight") for node in nodes] == ["7\n"] * 3


def test_settings_of_several_parts_stay_equal_while_they_grow_and_shrink(nodes, api):
    """Only the parts that differ are replicated."""
    def change(method, name):
        rule = {"id": name, "sql": 'SELECT * FROM "t"', "description": name * 20_000}
        assert (api.post("/rules", rule) if method == "add" else api.delete(f"/rules/{name}")).status < 300
        files = [node.data_dir / "configs/cluster.hocon" for node in nodes]
        eventually(lambda: len({path.read_text() for path in files}) == 1)
        assert (name * 20_000 in files[2].read_text()) == (method == "add")

    for step in "add a", "add b", "add c", "remove a", "remove c", "add c", "remove b", "remove c":
        change(*step.split())


def test_a_half_finished_edit_on_one_node_refuses_a_change(nodes, api):
    whole = nodes[2].conf_file.read_text()
    nodes[2].write_conf(whole + "\nmqtt { max_")
    answer = api.post("/authentication", PASSWORDS)
    nodes[2].write_conf(whole)
    assert answer.status == 400 and f"on node {N3}: {nodes[2].conf_file}:" in answer.json["message"]
    assert api.get("/authentication").json == []


def test_a_load_warns_of_a_node_that_overrides_it(nodes):
    whole = nodes[2].conf_file.read_text()
    nodes[2].write_conf(whole + "\nmqtt.max_topic_alias = 5")
    result = load(nodes[0], "mqtt.max_topic_alias = 20")
    nodes[2].write_conf(whole)
    ok(nodes[2], "conf", "reload")
    assert result.returncode == 0 and result.stdout.count("Warning") == 1
    assert f"node {N3} keeps mqtt.max_topic_alias = 5" in result.stdout


def test_a_file_that_only_one_node_has_is_refused(nodes):
    write_file(nodes[:1], "only-here.conf", DENY_SECRET)
    result = load(nodes[0], acl_setting("only-here.conf"))
    assert result.returncode == 1
    assert all(part in result.stdout for part in ("on node n2@", f"on node {N3}", "only-here.conf", "nothing was changed"))
    assert may_publish(nodes[0], "secret")


def test_a_listener_that_another_node_cannot_bind_is_refused(nodes, api):
    whole = nodes[2].conf_file.read_text()
    with socket.create_server(("127.0.0.1", 0)) as taken:
        nodes[2].write_conf(f'{whole}\nlisteners.tcp.extra.bind = "127.0.0.1:{taken.getsockname()[1]}"')
        answer = api.post("/listeners", {"type": "tcp", "name": "extra", "bind": "127.0.0.1:0"})
    nodes[2].write_conf(whole)
    assert answer.status == 400 and f"on node {N3}: tcp:extra cannot listen" in answer.json["message"]
    assert api.get("/listeners/tcp:extra").status == 404


def test_every_node_checks_the_start_of_a_listener_and_a_missed_stop_is_a_difference():
    def make(number, conf):
        node = Node(f"""{conf}
            listeners.tcp.plant.bind = "127.0.0.1:{ports[number]}"
            listeners.ssl.secure {{ bind = "127.0.0.1:0", ssl_options {{ certfile = own.pem, keyfile = own.key }} }}""")
        shutil.copy(certificates().client_cert, node.folder / "own.pem")
        shutil.copy(certificates().client_key, node.folder / "own.key")
        return node

    def running(listener):
        return [row["running"] for node in nodes for row in json.loads(ok(node, "listeners", "--here", "--json"))["data"] if row["id"] == listener]

    ports = [free_port() for _ in range(3)]
    cluster = Cluster(3, make=make)
    with cluster as nodes:
        api = Api(nodes[0]).login()
        ok(nodes[0], "listeners", "stop", "tcp:plant")
        nodes[2].barrier()    # its workers have closed the port
        with socket.create_server(("127.0.0.1", ports[2])):
            answer = api.post("/listeners/tcp:plant/start")
            assert answer.status == 500 and f"on node {N3}: tcp:plant cannot listen" in answer.json["message"]
            assert f"on node {N3}: tcp:plant cannot listen" in refused(nodes[1], "listeners", "start", "tcp:plant")
            assert running("tcp:plant") == [False] * 3
            eventually(lambda: drift(api) == {})
            ok(nodes[1], "listeners", "start", "tcp:plant", "--here")
            assert running("tcp:plant") == [False, True, False]
        assert api.post("/listeners/tcp:plant/start").status == 200
        assert running("tcp:plant") == [True] * 3

        write_file(nodes[1:2], "own.key", "half a key")
        assert "on node n2@127.0.0.1: certificate, key" in refused(nodes[0], "listeners", "restart", "ssl:secure")
        assert running("ssl:secure") == [True] * 3

        nodes[2].stop()
        assert f"Not on node {N3}" in refused(nodes[0], "listeners", "stop", "tcp:plant")
        cluster.start(nodes[2])
        ok(nodes[0], "listeners", "stop", "ssl:secure", "--here")    # that is no difference
        eventually(lambda: drift(api) == {"the state of listener tcp:plant": [N3]})
        ok(nodes[2], "listeners", "stop", "tcp:plant", "--here")
        eventually(lambda: drift(api) == {})


def test_simultaneous_changes_check_each_other(nodes):
    for number, node in enumerate(nodes):
        write_file([node], f"own-{number}.conf", ALLOW)
    with ThreadPoolExecutor(3) as pool:
        results = pool.map(lambda number: load(nodes[number], acl_setting(f"own-{number}.conf")), range(3))
    assert [result.stdout.count("on node") for result in results] == [2] * 3


def test_files_count_by_the_lines_that_are_in_force(nodes, api, tmp_path):
    write_file(nodes[:2], "acl.conf", DENY_SECRET)
    assert drift(api) == {}
    for node in nodes[:2]:
        ok(node, "conf", "reload")
    assert drift(api) == {"authorization.sources.1.path": [N3]}
    assert "synchronized" not in ok(nodes[0], "conf", "cluster_sync", "status")
    write_file(nodes[2:], "acl.conf", "\ufeff" + DENY_SECRET.replace("\n", "\r\n"))
    ok(nodes[2], "conf", "reload")
    assert "All configuration synchronized" in ok(nodes[0], "conf", "cluster_sync", "status")

    new_ca = Authority(tmp_path, "new").pem.read_text()    # it needs no reload
    write_file(nodes[:2], "link-ca.pem", new_ca)
    eventually(lambda: drift(api) == {"cluster.link.ssl_options.cacertfile": [N3]})
    write_file(nodes, "link-ca.pem", new_ca)
    write_file(nodes, "acl.conf", ALLOW)
    for node in nodes:
        ok(node, "conf", "reload")
    assert drift(api) == {}


def test_a_lasting_difference_raises_one_alarm_but_a_rollout_none():
    def alarms_a_little_later():
        if nodes[0].has_test_controls:    # a shipped build waits for the two minutes in real time
            nodes[0].advance_clock(5)
        return alarms(nodes[0], "cluster_nodes_differ")

    cluster = Cluster(3, acl_setting("acl.conf"))
    write_file(cluster.nodes[:2], "acl.conf", DENY_SECRET)
    write_file(cluster.nodes[2:], "acl.conf", ALLOW)
    with cluster as nodes:
        assert alarms_a_little_later() == []
        [message] = eventually(alarms_a_little_later, 120 if nodes[0].has_test_controls else 240, pause=0.2)
        assert message.startswith(f"{N3} differs from n") and message.endswith("in authorization.sources.1.path, file acl.conf")

        nodes[2].stop()
        nodes[2].env["POD_REVISION"] = "next"
        cluster.start(nodes[2])
        assert drift(Api(nodes[2]).login()) == {}
        eventually(lambda: not alarms_a_little_later())


def test_a_silent_node_blocks_no_change_and_admits_nobody_until_it_has_the_access_rules():
    with Cluster(3, timeout_scale=1) as nodes:
        late = nodes[2]
        write_file(nodes[:2], "strict.conf", DENY_SECRET)
        late.stand_still()
        try:
            eventually(lambda: load(nodes[0], acl_setting("strict.conf")).returncode == 0)    # it may have been the leader
        finally:
            late.go_on()
        [message] = eventually(lambda: alarms(late, "cluster_settings_not_applied"))
        assert "refuses new clients" in message and "strict.conf" in message
        eventually(lambda: code(late) == SERVER_UNAVAILABLE)    # it may have withdrawn first
        assert "latest access settings" in Api(late, base="").get("/readyz").text

        write_file([late], "strict.conf", DENY_SECRET)
        eventually(lambda: code(late) == 0)
        assert not may_publish(late, "secret") and not alarms(late, "cluster_settings_not_applied")


@pytest.mark.slow
def test_a_restarted_survivor_recovers_while_the_others_wait_with_empty_volumes():
    def empty_nodes():
        result = ctl(survivor, "cluster", "nodes", "--json")
        return result.returncode == 0 and json.loads(result.stdout).get("empty_nodes")

    cluster = Cluster(3, timeout_scale=1)
    with cluster as (survivor, *lost):
        ok(survivor, "banned", "add", "clientid", "kept")
        for node in cluster.nodes:
            node.kill9()
        for node in lost:
            shutil.rmtree(node.data_dir)
        starts = [cluster.threads.submit(node.start) for node in cluster.nodes]
        eventually(lambda: empty_nodes() == 2)
        assert "1 of 3 members are connected" in refused(survivor, "cluster", "recover")
        ok(survivor, "cluster", "recover", "--yes", "--lose-what-others-have")
        for start in starts:
            start.result()
        assert all("kept" in ok(node, "banned", "list") for node in lost)


def test_nodes_that_followed_single_rules_and_actions_agree_with_one_that_loaded_all_files():
    with Cluster(2) as (first, second), HttpServer() as server:
        api = Api(first).login()
        assert api.post("/connectors", {"type": "http", "name": "c", "url": f"http://127.0.0.1:{server.port}"}).status == 201
        for name in "abcd":
            assert api.post("/actions", {"type": "http", "name": name, "connector": "c"}).status == 201
            assert api.post("/rules", {"id": name, "sql": f'SELECT * FROM "{name}"', "actions": [f"http:{name}"]}).status == 201
            drift(api)    # each node computes its digests
        assert api.put("/actions/http:a", {"connector": "c", "parameters": {"path": "/changed"}}).status == 200
        assert api.put("/rules/b", {"sql": 'SELECT 1 FROM "t"', "actions": []}).status == 200
        assert api.delete("/rules/c").status == 204 and api.delete("/actions/http:c").status == 204
        ok(first, "conf", "reload")
        eventually(lambda: Api(second).login().get("/actions/http:c").status == 404)
        assert drift(api) == {}
