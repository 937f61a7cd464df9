"""A cluster that reads a device: commands are written at most once through a failover, and every node shows the device."""
import json
import shutil
import subprocess
import time

import pytest

from support.nodes.api import Api
from support.nodes.broker import ROOT, Broker
from support.nodes.cluster import Cluster, Node
from support.nodes.ctl import ctl, ok, run
from support.nodes.devices import USERS, Watcher, command, login, resend, send_and_hang_up
from support.nodes.federation_peers import accepting, client, linking
from support.servers.authority import Authority
from support.servers.modbus import Relay, tcp_server
from support.waiting import eventually

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("cluster_device_commands")]

TOPIC = "plant/basel/press"
CMD, ANSWERS = f"{TOPIC}/cmd", f"{TOPIC}/cmd_resp"
WITHOUT_DEVICES = USERS + "durable.shards = 1, node.workers = 1\n"
LASTING = {"clean": False, "properties": {"session_expiry_interval": 600}}


@pytest.fixture(scope="module")
def port():
    with tcp_server([0] * 4) as port:
        yield port


@pytest.fixture
def plc(port):
    with Relay(port) as relay:
        yield relay


def settings(plc):
    return WITHOUT_DEVICES + f"""
        devices.press {{
          driver = modbus, topic = "{TOPIC}", tcp = "127.0.0.1:{plc.port}", timeout = 30s, period = 1h, writers = [scada, "link:cloud"]
          tags.speed {{ address = 0, writable = true, max = 3000 }}
          tags.absent.address = 999
        }}\n"""


def written(plc):
    return [request.count for request in plc.writes()]    # of a single register, that is the value


def name_of(node):
    return f"n{node.cluster.index(node) + 1}@127.0.0.1"


def listed(node):
    return json.loads(ok(node, "devices", "list", "--json"))[0]


def split_by_role(nodes):
    """The owner and the others, once the device is online."""
    def find():
        device = listed(nodes[0])
        return device["state"] == "online" and [node for node in nodes if name_of(node) == device["node"]]

    eventually(find)
    owner, = find()
    return owner, [node for node in nodes if node is not owner]


def test_every_node_takes_commands_and_shows_the_device(plc, tmp_path):
    authority = Authority(tmp_path, "sites")
    topics = f'up = [{{ topic = "{ANSWERS}" }}], down = [{{ topic = "{CMD}" }}]'
    with Broker(accepting(authority)) as cloud, \
            Cluster(3, settings(plc) + linking(authority, "basel", f"127.0.0.1:{cloud.port('ssl:sites')}", topics)) as nodes:
        owner, others = split_by_role(nodes)
        answers = Watcher(login(others[0], "answers", ANSWERS))
        ways = [(node, version, qos) for node in nodes for version, qos in ((4, 0), (4, 2), (5, 1))]
        for n, (node, version, qos) in enumerate(ways):
            login(node, f"sender{n}", version=version).publish(CMD, command(f"c{n}", "speed", n), qos)
            assert answers.next(ANSWERS) == {"id": f"c{n}", "result": "ok"}

        senders = [login(node, f"same{n}") for n, node in enumerate(nodes)]
        for sender in senders:
            sender.publish(CMD, command("same", "speed", 50))
        assert [answers.next(ANSWERS) for _ in nodes] == [{"id": "same", "result": "ok"}] * 3
        for n in range(100, 130):
            senders[nodes.index(others[0])].publish(CMD, command(f"c{n}", "speed", n))
        assert [answers.next(ANSWERS)["result"] for _ in range(30)] == ["ok"] * 30

        asker = login(others[1], "asker", "replies")
        asker.publish(CMD, command("high", "speed", 3001), 1, properties=[("response_topic", "replies"), ("correlation_data", b"c")])
        assert dict(asker.message().properties)["correlation_data"] == b"c"
        assert answers.next(ANSWERS) == {"id": "high", "result": "out_of_range"}
        asker.publish(CMD, json.dumps({"tag": "speed", "value": 9, "exp": (time.time() + 60) * 1000}), 1)
        assert answers.next(ANSWERS) == {"id": None, "result": "invalid"}
        login(others[1], "guest", username="guest").publish(CMD, command("guest", "speed", 9), 1)
        assert answers.next(ANSWERS) == {"id": "guest", "result": "denied"}
        api = Api(others[1]).login()
        assert api.post("/publish", {"topic": CMD, "payload": command("rest", "speed", 9).decode()}).status == 200
        assert answers.next(ANSWERS) == {"id": "rest", "result": "denied"}

        mes = client(cloud, "mes", ANSWERS)
        eventually(lambda: "federation_connected" in cloud.log_text())
        mes.publish(CMD, command("cloud", "speed", 200), 2)
        assert Watcher(mes).until(ANSWERS, id="cloud")["result"] == "ok"
        assert written(plc) == [*range(len(ways)), 50, *range(100, 130), 200]

        for node in nodes:
            assert f"state=online, node={name_of(owner)}," in ok(node, "devices", "list")
            assert "Tag(absent, value=null, quality=bad" in ok(node, "devices", "list", "press")
            assert "value=200," in ok(node, "devices", "read", "press", "speed")
        eventually(lambda: [alarm["node"] for alarm in api.get("/alarms").json["data"] if alarm["name"] == "device_bad_tags/press"] == [name_of(owner)])


@pytest.mark.parametrize("fault", ["kill9", "stand_still"])
def test_a_failover_answers_every_command_and_repeats_no_write(plc, fault):
    cluster = Cluster(3, settings(plc), timeout_scale=1)
    with cluster as nodes:
        owner, others = split_by_role(nodes)
        answers, scada = Watcher(login(others[0], "answers", ANSWERS, **LASTING)), login(others[1], "scada")
        scada.publish(CMD, command("done", "speed", 1), 1)
        assert answers.next(ANSWERS) == {"id": "done", "result": "ok"}
        plc.mutes = lambda request: request.function > 4 and request.count == 2
        scada.publish(CMD, command("cut", "speed", 2), 1)
        eventually(lambda: written(plc) == [1, 2])

        getattr(owner, fault)()
        for payload in (command("late", "speed", 9, 0.2), command("waits", "speed", 3), command("cut", "speed", 2)):
            assert not scada.publish(CMD, payload, 1).code
        results = {}
        while len(results) < 3:
            answer = answers.next(ANSWERS)
            assert results.setdefault(answer["id"], answer["result"]) == answer["result"]
            results.pop("done", None)
        assert results == {"cut": "unknown", "late": "expired", "waits": "ok"}
        assert listed(others[0])["node"] in map(name_of, others)

        owner.go_on() if fault == "stand_still" else cluster.start(owner)
        split_by_role([owner, *others])
        scada = login(owner, "again")
        for name, value in (("done", 1), ("cut", 2), ("waits", 3), ("last", 4)):
            scada.publish(CMD, command(name, "speed", value), 1)
        results["done"] = "ok"
        while (answer := answers.next(ANSWERS))["id"] != "last":
            assert answer["result"] == results[answer["id"]]
        assert (answer["result"], written(plc)) == ("ok", [1, 2, 3, 4])


def test_a_planned_stop_loses_no_command_and_a_silent_owner_makes_the_state_unknown(plc):
    cluster = Cluster(3, settings(plc), timeout_scale=1)
    with cluster as nodes:
        owner, others = split_by_role(nodes)
        answers, scada = Watcher(login(others[0], "answers", ANSWERS, **LASTING)), login(others[1], "scada")
        plc.delay = 0.05
        stopping, sent = cluster.threads.submit(owner.stop), 0
        while sent < 20 or not stopping.done():
            scada.publish(CMD, command(f"c{sent}", "speed", sent), 1)
            sent += 1
            eventually(lambda: len(plc.writes()) > sent - 10)
        stopping.result()
        results = {}
        while len(results) < sent:
            answer = answers.next(ANSWERS)
            results[answer["id"]] = answer["result"]
        assert (set(results.values()), written(plc)) == ({"ok"}, list(range(sent)))

        owner, (alone,) = split_by_role(others)
        api = Api(alone).login()
        owner.kill9()
        for device in (api.get("/devices").json[0], api.get("/devices/press").json):
            assert (device["state"], device["tag_count"], "bad_tags" in device) == ("unknown", 2, False)
        assert api.get("/devices/press/read", address="speed").status == 503


def test_a_resent_qos_2_command_is_not_executed_after_its_first_copy_was_denied(plc):
    with Cluster(3, settings(plc)) as nodes:
        _, (node, _) = split_by_role(nodes)
        answers, first = Watcher(login(node, "answers", ANSWERS)), command("a", "speed", 1)
        send_and_hang_up(node, "guest", CMD, first)
        assert answers.next(ANSWERS) == {"id": "a", "result": "denied"}
        for each in nodes:
            each.change("writers = [scada,", "writers = [guest, scada,")
        eventually(lambda: all(" reloaded " in each.log_text() for each in nodes))
        node.barrier()
        resend(node, "guest", CMD, first)
        assert answers.next(ANSWERS) == {"id": "a", "result": "failed"}

        last = command("b", "speed", 3)
        send_and_hang_up(node, "guest", CMD, last)
        resend(node, "guest", CMD, last)
        assert (answers.next(ANSWERS), written(plc)) == ({"id": "b", "result": "ok"}, [3])


def test_a_command_whose_id_cannot_be_recorded_fails(plc):
    with Cluster(3, settings(plc) + "mqtt.strict_mode = false") as nodes:
        node, _ = split_by_role(nodes)
        answers = Watcher(login(node, "answers", ANSWERS))
        escaped = "\1" * 50_000    # six times as long in the row of the id
        login(node, escaped).publish(CMD, command("large", "speed", 2, 20), 1, properties=[("response_topic", escaped)])
        assert answers.next(ANSWERS) == {"id": "large", "result": "failed"}
        assert not written(plc)


def test_nodes_without_the_device_take_its_commands_also_while_its_node_is_down(plc, tmp_path):
    """The first node alone has the device. The leader of the tables has the link, and answers what has expired."""
    authority = Authority(tmp_path, "sites")
    topics = f'up = [{{ topic = "{ANSWERS}" }}], down = [{{ topic = "{CMD}" }}]'
    with Broker(accepting(authority)) as cloud:
        link = linking(authority, "basel", f"127.0.0.1:{cloud.port('ssl:sites')}", topics)
        cluster = Cluster(3, link, make=lambda number, conf: Node(conf + (WITHOUT_DEVICES if number else settings(plc))), timeout_scale=1)
        with cluster as nodes:
            owner, others = split_by_role(nodes)
            for node in others:    # until it has read the topic
                with login(node, "guest", ANSWERS, username="guest") as guest:
                    eventually(lambda guest=guest: guest.publish(CMD, b"", 1) and guest.has_packet())
            answers, copies = Watcher(login(others[0], "answers", ANSWERS, **LASTING)), login(others[0], "copies", CMD, **LASTING)
            login(others[1], "guest", username="guest").publish(CMD, command("guest", "speed", 9), 1)
            assert answers.until(ANSWERS, id="guest")["result"] == "denied"
            for n, node in enumerate(others):
                login(node, f"sender{n}").publish(CMD, command(f"c{n}", "speed", n), 1)
                assert answers.until(ANSWERS, id=f"c{n}")["result"] == "ok"
            assert json.loads(copies.message().payload)["id"] == "c0"

            mes = Watcher(client(cloud, "mes", ANSWERS))
            eventually(lambda: "federation_connected" in cloud.log_text())
            owner.kill9()
            mes.client.publish(CMD, command("late", "speed", 9, 1), 1)
            assert mes.until(ANSWERS, id="late")["result"] == "expired"
            mes.client.publish(CMD, command("waits", "speed", 2), 1)
            cluster.start(owner)
            assert (mes.until(ANSWERS, id="waits")["result"], written(plc)) == ("ok", [0, 1, 2])

            owner.stop()
            owner.write_conf(owner.conf_file.read_text().replace(settings(plc), WITHOUT_DEVICES))
            cluster.start(owner)
            guest = login(others[0], "guest", CMD, username="guest")
            eventually(lambda: guest.publish(CMD, b"ordinary again", 1) and guest.has_packet())


def test_the_devices_of_a_removed_node_have_no_topics_for_commands(plc):
    with Cluster(3, make=lambda number, conf: Node(conf + (WITHOUT_DEVICES if number else settings(plc)))) as (removed, node, _):
        with login(node, "guest", ANSWERS, username="guest") as guest:    # until it has read the topic
            eventually(lambda: guest.publish(CMD, b"", 1) and guest.has_packet())
        removed.kill9()
        ok(node, "cluster", "force-leave", name_of(removed))
        guest = login(node, "guest", CMD, username="guest")
        eventually(lambda: guest.publish(CMD, b"ordinary again", 1) and guest.has_packet())


@pytest.mark.parametrize("together", [False, True])
def test_a_stop_of_all_nodes_leaves_the_state_stopped_and_a_rolling_restart_does_not(plc, tmp_path, together):
    authority, state = Authority(tmp_path, "sites"), f"{TOPIC}/state"
    with Broker(accepting(authority)) as cloud:
        link = linking(authority, "basel", f"127.0.0.1:{cloud.port('ssl:sites')}", f'up = [{{ topic = "{state}" }}]')
        states = Watcher(client(cloud, "mes", state))
        cluster = Cluster(3, settings(plc) + link, timeout_scale=1)
        with cluster as nodes:
            states.until(state, state="online")
            if together:
                list(cluster.threads.map(lambda node: node.stop(), nodes))
            else:
                for node in nodes:
                    node.stop()
                    cluster.start(node)
                owner, others = split_by_role(nodes)
                login(owner, "marker").publish(state, b'{"state":"marker"}', 1)
                assert {seen["state"] for seen in iter(lambda: states.next(state), {"state": "marker"})} <= {"online"}
                for node in (*others, owner):
                    node.stop()
            assert states.until(state, state="offline") == {"state": "offline", "reason": "stopped"}
            cloud.barrier()
            assert Watcher(client(cloud, "late", state)).next(state) == {"state": "offline", "reason": "stopped"}
            cluster.start(*nodes)
            states.until(state, state="online")


def test_no_node_of_a_restored_cluster_repeats_a_command(plc, tmp_path):
    cluster = Cluster(3, settings(plc), timeout_scale=1)
    with cluster as nodes:
        split_by_role(nodes)
        ok(nodes[0], "data", "backup", str(tmp_path / "backup"))
        first, scada = command("a", "speed", 1), login(nodes[0], "scada", ANSWERS)
        scada.publish(CMD, first, 1)
        assert Watcher(scada).next(ANSWERS)["result"] == "ok"
        list(cluster.threads.map(lambda node: node.stop(), nodes))
        for node in nodes:
            shutil.rmtree(node.data_dir / "store")
        assert run("restore", tmp_path / "backup", "--data", nodes[0].data_dir).returncode == 0
        cluster.start(nodes[0])
        cluster.start(*nodes[1:])
        eventually(lambda: ctl(nodes[0], "cluster", "can-stop").returncode == 0)
        nodes[0].stop()

        scada = login(split_by_role(nodes[1:])[0], "scada", ANSWERS)
        answers = Watcher(scada)
        for payload, result in ((first, "unknown"), (command("b", "speed", 2, 900), "ok")):
            scada.publish(CMD, payload, 1)
            assert answers.next(ANSWERS)["result"] == result
        assert written(plc) == [1, 2]


@pytest.mark.bulk
def test_the_dashboard_adds_a_device_to_a_cluster_and_shows_its_owner(plc):
    forms = {"modbus": {"Device address": f"127.0.0.1:{plc.port}", "Tag address": "0"}}
    with Cluster(3) as nodes:
        findings = subprocess.check_output(["node", ROOT / "tests/support/js/dashboard_new_devices.js", f"http://127.0.0.1:{nodes[0].api_port()}/",
                                            json.dumps(forms), "", "^n[123]@"], stdin=subprocess.DEVNULL, timeout=300)
        assert json.loads(findings) == []
