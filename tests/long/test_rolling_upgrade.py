"""Three nodes go from the last release to this build one at a time, and serve throughout."""
import re
import shutil

from support.mqtt.availability import check_will_comes_first
from support.mqtt.durable_steps import come, numbered, send, subscribed
from support.mqtt.groups import Member, take_all
from support.nodes.api import Api
from support.nodes.cluster import Cluster, Node
from support.nodes.copies import messages_until_marker
from support.nodes.ctl import ctl, ok, refused, run
from support.nodes.link_certificate import VERIFYING_LISTENER, with_default_files
from support.nodes.releases import LAST_FORMAT, LAST_LEVEL, THIS_FORMAT, THIS_LEVEL, check_store_is_refused_unchanged, previous_program, refusal, store_format
from support.servers.authority import Authority
from support.waiting import eventually


class Plant:
    """Numbered QoS 2 messages, which every reader must get once, and all but the group's member in order."""

    def __init__(self, node):
        self.count = self.read = 0
        subscribed(node, "roamer", "plant/#", 2)
        subscribed(node, "sleeper", "plant/#", 2)
        subscribed(node, "member", "$share/g/plant/#", 2)

    def publish(self, nodes):
        for node in nodes:
            send(node, "plant/a", numbered(5, self.count), 2, retain=True)
            self.count += 5

    def roam(self, node):
        with come(node, "roamer", present=True) as c:
            assert [c.message().payload for _ in range(self.read, self.count)] == numbered(self.count - self.read, self.read)
            self.read = self.count
            c.disconnect()


def replace(cluster, node, program):
    node.stop()
    node.program = program
    cluster.start(node)


def test_a_rolling_upgrade_loses_and_doubles_nothing():
    cluster = Cluster(3, timeout_scale=1)
    for node in cluster.nodes:
        node.program = previous_program()
    with cluster as nodes:
        assert Api(nodes[0]).login().put("/configs/mqtt", {"max_inflight": 11}).status == 200
        plant = Plant(nodes[0])
        for node in nodes:
            plant.publish(nodes)
            if node is nodes[-1]:
                assert "node n3@127.0.0.1 supports only level" in refused(nodes[0], "cluster", "raise-level")
            node.stop()
            plant.publish([other for other in nodes if other is not node])
            node.program = None
            cluster.start(node)
            assert "can stop" in ok(node, "cluster", "can-stop", "--wait")    # old nodes reply
            assert Api(node).login().get("/banned").status == 200    # an old leader confirms the tables
            for reader in nodes:    # old and new nodes hand the session to each other
                plant.publish([node])
                plant.roam(reader)

        assert "cluster raise-level" in ctl(nodes[0], "doctor").stdout
        for program in (previous_program(), None):    # all nodes go back, and forward again
            assert [store_format(node) for node in nodes] == [LAST_FORMAT] * 3
            for node in nodes:
                replace(cluster, node, program)
                plant.publish(nodes)
                plant.roam(node)

        assert ok(nodes[0], "cluster", "raise-level") == f"The feature level is {THIS_LEVEL}.\n"
        assert "feature level" not in ctl(nodes[0], "doctor").stdout
        for node in nodes:
            eventually(lambda: f"cluster_feature_level level={THIS_LEVEL}" in node.log_text())
            assert store_format(node) == THIS_FORMAT
            assert Api(node).login().get("/configs/mqtt").json["max_inflight"] == 11
        send(nodes[0], "plant/a", [b"marker"], 2)
        with come(nodes[1], "sleeper", present=True) as c:
            assert messages_until_marker(c) == numbered(plant.count)
        with come(nodes[2], "member", present=True) as c:    # a shared subscription has no order once the window is full
            assert sorted(c.message().payload for _ in range(plant.count + 1)) == sorted([*numbered(plant.count), b"marker"])
        with come(nodes[2], "late", clean=True, properties=()) as c:
            c.subscribe("plant/a")
            assert c.message().payload == b"%d" % (plant.count - 1)
        check_will_comes_first(nodes, 1, 0, retain=True, durable=False, rounds=4)
        nodes[0].stop()
        check_store_is_refused_unchanged(nodes[0], previous_program())


def test_clean_sessions_replace_each_other_and_keys_find_their_members_on_both_releases():
    def owners(node):
        with come(node, "device", clean=True, properties=()) as device:
            for key in range(30):
                device.publish(f"plant/{key}", b"%d" % key, 1)
        take_all(*members, count=30)
        return [{member.got.pop() for _ in range(len(member.got))} for member in members]

    cluster = Cluster(3, "mqtt.shared_subscription_strategy = hash_topic")
    cluster.nodes[0].program = previous_program()
    with cluster as nodes:
        for earlier_node, later_node in (nodes[:2], nodes[1::-1]):
            with come(earlier_node, "twin", clean=True, properties=()) as earlier:
                nodes[1].barrier()
                with come(later_node, "twin", clean=True, properties=()) as later:
                    earlier.expect_close()
                    assert later.is_open()
        members = [Member(nodes[1], name, durable=False, qos=1, group="$share/g/plant/#").come() for name in ("one", "two")]
        on_one_node = owners(nodes[1])
        members[1].say_goodbye()
        members[1].come(nodes[2])
        for node in nodes:
            eventually(lambda: owners(node) == on_one_node)


def test_nodes_with_new_volumes_keep_the_level_until_the_file_of_the_chart_raises_it(tmp_path):
    level_file = tmp_path / "feature-level"
    level_file.write_text("0")
    cluster = Cluster(3, timeout_scale=1)
    for node in cluster.nodes:
        node.program = previous_program()
        node.env["MAINSPRING_RAISE_LEVEL_FILE"] = str(level_file)
    with cluster as nodes:
        for node in nodes:
            ok(node, "cluster", "can-stop", "--wait")
            node.stop()
            shutil.rmtree(node.data_dir)
            replace(cluster, node, None)
        ok(nodes[1], "cluster", "can-stop", "--wait")
        nodes[1].stop()
        assert "node n2@127.0.0.1 is not connected" in refused(nodes[0], "cluster", "raise-level")
        cluster.start(nodes[1])
        assert [Api(node).login().get("/cluster/feature_level").json["level"] for node in nodes] == [LAST_LEVEL] * 3

        level_file.write_text(str(THIS_LEVEL))
        eventually(lambda: all(store_format(node) == THIS_FORMAT for node in nodes))


def test_a_new_cluster_begins_at_the_level_of_its_oldest_founder():
    for old in range(3):    # any node may be the first to register
        cluster = Cluster(3)
        cluster.nodes[old].program = previous_program()
        with cluster as nodes:
            subscribed(nodes[old - 1], "historian", "plant/#", 1)
            send(nodes[old - 1], "plant/oven", [b"1"])
            assert [store_format(node) for node in nodes] == [LAST_FORMAT] * 3


def test_a_cluster_on_the_default_files_of_the_listeners_rolls_with_the_lines_from_check(tmp_path):
    authority = Authority(tmp_path, "plant")
    for number in range(3):
        authority.issue(f"n{number}", extensions="subjectAltName=IP:127.0.0.1,DNS:mqtt.example\n")
    conf = 'cluster.link.ssl_options.enable = true, node.cookie = "a secret that the links ignore"' + VERIFYING_LISTENER
    cluster = Cluster(3, conf, timeout_scale=1, make=lambda number, text: with_default_files(Node(text), authority, f"n{number}"))
    for node in cluster.nodes:
        node.program = previous_program()
    with cluster as nodes:
        plant = Plant(nodes[0])
        for node in nodes:
            checked = run("check", "-c", node.conf_file, "--data", node.data_dir)
            name = re.search(r'names_of_this_node="(.*?)"', checked.stdout)[1]
            lines = [line.replace("NAME", name) for line in re.findall(r"write `(.*?)`", checked.stdout)]
            assert checked.returncode == 1 and len(lines) == 2, checked.stdout
            node.stop()
            plant.publish([other for other in nodes if other is not node])
            node.program = None
            if node is nodes[0]:
                assert "cluster_link_files_not_written" in refusal(node)
            node.conf_file.write_text("\n".join([node.conf_file.read_text(), *lines]))
            assert run("check", "-c", node.conf_file, "--data", node.data_dir).returncode == 0
            cluster.start(node)
            assert "can stop" in ok(node, "cluster", "can-stop", "--wait")
            plant.publish(nodes)
            plant.roam(node)
        replace(cluster, nodes[0], previous_program())    # a rollback keeps the lines
        plant.publish(nodes)
        plant.roam(nodes[0])
