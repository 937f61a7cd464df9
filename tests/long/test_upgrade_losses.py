"""Recorded losses outlast an upgrade from the last release, a rollback and the next upgrade."""
import json

from support.mqtt.durable_steps import come, numbered, send
from support.nodes.broker import SECURE, Broker
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok
from support.nodes.releases import KEEP_ROLLBACK, LAST_LEVEL, previous_program, use_last_release, use_this_build
from support.waiting import eventually

SMALL = SECURE + "node.workers = 1\ndurable.shards = 1\n"
WARNING, CRITICAL = "session_expired", "messages_lost"


def listed(b, name):
    alarms = json.loads(b._ask_locally(b"GET /api/v5/alarms?activated=true")[1])["data"]
    return sorted((loss["receiver"], loss.get("messages")) for row in alarms if row["name"] == name for loss in row["details"]["losses"])


def await_losses(b, name, receivers):
    eventually(lambda: listed(b, name) == [(receiver, 3) for receiver in receivers], 60)


def expire(b, receivers):
    """Each session ends with three messages that it has not acknowledged."""
    for receiver in receivers:
        with come(b, receiver, properties=[("session_expiry_interval", 1)]) as c:
            assert c.subscribe(receiver, 1).codes == [1]
            send(b, receiver, numbered(3))
    eventually(lambda: {(receiver, 3) for receiver in receivers} <= set(listed(b, WARNING)), 60)


def visit(b, receiver):
    come(b, receiver, present=False).disconnect()


def test_a_single_broker_keeps_its_losses():
    def restart_as(program):
        b.stop()
        b.program = program
        b.start()

    b = Broker(SMALL + KEEP_ROLLBACK)
    b.program = previous_program()
    with b:
        expire(b, "abc")
        visit(b, "a")
        await_losses(b, CRITICAL, "a")
        restart_as(None)
        assert (listed(b, WARNING), listed(b, CRITICAL)) == ([("a", 3), ("b", 3), ("c", 3)], [("a", 3)])
        visit(b, "b")
        await_losses(b, CRITICAL, "ab")

        restart_as(previous_program())
        assert listed(b, CRITICAL) == [("a", 3), ("b", 3)]
        ok(b, "alarms", "deactivate", CRITICAL)
        restart_as(None)
        assert len(listed(b, WARNING)) == 3 and not listed(b, CRITICAL)

        b.write_conf(b.conf_file.read_text().replace(KEEP_ROLLBACK, ""))
        b.restart()
        visit(b, "c")
        await_losses(b, CRITICAL, "c")
        b.stop()
        assert [file.name for file in b.data_dir.glob("*.jsonl")] == ["losses.jsonl"]
        (b.data_dir / "alarms.json").unlink()
        b.start()
        assert (len(listed(b, WARNING)), listed(b, CRITICAL)) == (3, [("c", 3)])


def test_losses_that_were_recorded_below_the_oldest_level_are_kept():
    with use_last_release(Broker(SMALL), LAST_LEVEL - 1) as b:
        expire(b, "ab")
        visit(b, "a")
        await_losses(b, CRITICAL, "a")
        b.stop()
        assert [file.name for file in b.data_dir.glob("*.jsonl")] == ["unsaved_losses.jsonl"]
        use_this_build(b).start()
        visit(b, "b")
        await_losses(b, CRITICAL, "ab")
        b.restart()
        assert [file.name for file in b.data_dir.glob("*.jsonl")] == ["losses.jsonl"]
        assert listed(b, WARNING) == listed(b, CRITICAL) == [("a", 3), ("b", 3)]


def test_old_and_new_nodes_read_the_losses_of_each_other():
    def replace(program, *replaced):
        for node in replaced:
            node.stop()
            node.program = program
            cluster.start(node)

    cluster = Cluster(3, SMALL, timeout_scale=1)
    for node in cluster.nodes:
        node.program = previous_program()
    with cluster as nodes:
        new, old, _ = nodes
        expire(old, "ab")
        expire(old, "z")    # a later tick, so the table has the first two
        replace(None, new)
        visit(new, "a")
        await_losses(old, CRITICAL, "a")
        expire(new, "c")
        visit(old, "c")
        await_losses(old, CRITICAL, "ac")
        new.stop()
        await_losses(old, CRITICAL, "ac")    # an old leader has taken the alarm over
        cluster.start(new)

        replace(None, *nodes[1:])
        await_losses(old, CRITICAL, "ac")
        replace(previous_program(), *nodes)
        visit(old, "b")
        await_losses(old, CRITICAL, "abc")


def test_an_upgraded_leader_keeps_the_losses_that_it_took_over():
    def lists():
        alarms = json.loads(staying[0]._ask_locally(b"GET /api/v5/alarms?activated=true")[1])["data"]
        return {nodes[int(row["node"][1]) - 1]: len(row["details"]["losses"]) for row in alarms if row["name"] == CRITICAL}

    cluster = Cluster(3, SMALL, timeout_scale=1)
    for node in cluster.nodes:
        node.program = previous_program()
    with cluster as nodes:
        leaving, *staying = nodes
        expire(leaving, "abc")
        expire(leaving, "y")    # a later tick, so the table has the first three
        for node, receiver in zip(nodes, "abc"):
            visit(node, receiver)
        await_losses(leaving, CRITICAL, "abc")
        expire(leaving, "z")    # and now the lists
        leaving.stop()
        (leader,) = eventually(lambda: [node for node, length in lists().items() if length == 2])
        cluster.start(leaving)
        eventually(lambda: leaving not in lists())

        leader.stop()
        leader.program = None
        cluster.start(leader)
        await_losses(leaving, CRITICAL, "abc")
