"""What an absent receiver loses is a lasting warning. It becomes the critical messages_lost when that receiver returns."""
import json
import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from support.mqtt.durable_steps import come, crash, numbered, send
from support.nodes.broker import SECURE, Broker
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok
from support.nodes.login import metrics
from support.waiting import eventually

pytestmark = pytest.mark.controls

SMALL = SECURE + "node.workers = 1\ndurable.shards = 1\nmqtt.session_expiry_interval = 1h\ndurable_sessions.message_retention_period = 1d\n"
WARNING, CRITICAL = "session_expired", "messages_lost"
HOUR, DAY = 3600, 86400


def rows(b, name, activated="true"):
    return [row for row in json.loads(b._ask_locally(f"GET /api/v5/alarms?activated={activated}".encode())[1])["data"] if row["name"] == name]


def listed(b, name):
    return sorted(((loss["receiver"], loss.get("messages")) for row in rows(b, name) for loss in row["details"]["losses"]), key=str)


def leave(b, name, topic_filter="t", version=4, expiry_s=HOUR):
    with come(b, name, version, properties=[("session_expiry_interval", expiry_s)]) as c:
        assert c.subscribe(topic_filter, 1).codes == [1]
        c.disconnect()


def tick(b, count=3):
    for _ in range(count):
        b.advance_clock(1)


def lose(b, *names):
    for name in names:
        leave(b, name)
    send(b, "t", numbered(3))
    b.advance_clock(HOUR + 1)
    b.hurry_until(lambda: len(listed(b, WARNING)) == len(names))


@pytest.mark.parametrize("name, topic_filter, version, expiry_s, counted", [
    ("historian", "t", 4, HOUR, 3), ("historian", "t", 5, HOUR, 0), ("historian", "t", 5, 9 * DAY, 3),
    ("$share/g/t", "$share/g/t", 4, HOUR, 3), ("$share/g/t", "$share/g/t", 5, HOUR, 0)])
def test_a_loss_is_a_warning_until_its_receiver_returns(name, topic_filter, version, expiry_s, counted):
    with Broker(SMALL) as b:
        leave(b, "historian", topic_filter, version, expiry_s)
        send(b, "t", numbered(3))
        b.advance_clock(min(expiry_s, DAY + HOUR) + 1)
        assert b.hurry_until(lambda: listed(b, WARNING)) == [(name, 3)]
        assert metrics(b)["delivery.lost"] == counted
        b.advance_clock(2 * HOUR)
        b.restart()
        leave(b, "another", "$share/other/t")
        tick(b)
        assert listed(b, WARNING) == [(name, 3)] and not rows(b, CRITICAL)

        leave(b, "historian" if name == "historian" else "new member", topic_filter, version)
        assert b.hurry_until(lambda: listed(b, CRITICAL)) == [(name, 3)]
        ok(b, "alarms", "deactivate", CRITICAL)
        tick(b)
        b.restart()
        leave(b, "historian", topic_filter, version)
        tick(b)
        assert not rows(b, CRITICAL) and metrics(b)["delivery.lost"] == 0


def test_a_return_with_clean_start_is_critical_and_a_ban_is_not():
    with Broker(SMALL) as b:
        lose(b, "fresh", "stolen")
        ok(b, "banned", "add", "clientid", "stolen")
        come(b, "healthy", 4, clean=True).disconnect()
        tick(b)
        assert not rows(b, CRITICAL)
        come(b, "fresh", 4, clean=True).disconnect()
        assert b.hurry_until(lambda: listed(b, CRITICAL)) == [("fresh", 3)]


@pytest.mark.slow
def test_only_the_last_10000_absent_receivers_are_remembered():
    with Broker(SMALL) as b:
        lose(b, "oldest")
        leave(b, "second")
        send(b, "t", [b"x"])
        b.advance_clock(HOUR + 1)
        b.hurry_until(lambda: len(listed(b, WARNING)) == 2)
        with ThreadPoolExecutor(8) as threads:
            list(threads.map(lambda n: leave(b, f"app{n}"), range(9999)))
        send(b, "t", [b"x"])
        b.advance_clock(HOUR + 1)
        b.hurry_until(lambda: [row["details"]["sessions"] for row in rows(b, WARNING)] == [10001])
        leave(b, "oldest")
        leave(b, "second")
        assert b.hurry_until(lambda: listed(b, CRITICAL)) == [("second", 1)]


def test_a_crash_does_not_forget_who_has_lost_messages():
    with Broker(SMALL) as b:
        leave(b, "historian")
        send(b, "t", numbered(3))
        b.control("jump-clock", b._add_clock_offset(HOUR + 1))
        eventually(lambda: metrics(b)["delivery.lost"], pause=0.01)
        crash(b)
        b.hurry_until(lambda: rows(b, WARNING))
        leave(b, "historian")
        assert [name for name, _ in b.hurry_until(lambda: listed(b, CRITICAL))] == ["historian"]


def test_a_further_receiver_activates_the_alarm_anew_at_most_once_a_minute():
    def activations():
        return len(rows(b, CRITICAL)) + len(rows(b, CRITICAL, "false"))

    with Broker(SMALL) as b:
        lose(b, "first", "second", "third")
        digests = set()
        for count, name in enumerate(("first", "second"), 1):
            leave(b, name)
            b.hurry_until(lambda: len(listed(b, CRITICAL)) == count)
            assert activations() == count
            assert rows(b, CRITICAL)[0]["details"]["raised_for"] == name
            [digest] = re.findall(rb'^emqx_messages_lost_receiver{digest="(\w+)"} 1$', b._ask_locally(b"GET /api/v5/prometheus/stats")[1], re.M)
            digests.add(digest)
        assert len(digests) == 2
        leave(b, "third")
        eventually(lambda: len(listed(b, CRITICAL)) == 3)
        assert activations() == 2
        b.advance_clock(60)
        b.hurry_until(lambda: activations() == 3)
        assert b.hurry_until(lambda: rows(b, CRITICAL))[0]["details"]["raised_for"] == "third"

        send(b, "t", numbered(2))
        b.advance_clock(HOUR + 1)
        b.hurry_until(lambda: ("first", 5) in listed(b, WARNING))
        leave(b, "first")
        b.hurry_until(lambda: ("first", 5) in listed(b, CRITICAL))
        assert activations() == 3


@pytest.mark.parametrize("fate", ["stops", "loses its volume"])
def test_the_alarm_outlasts_its_node_in_a_cluster(fate):
    def await_alarm(node):
        eventually(lambda: node.advance_clock(1) or listed(node, CRITICAL) == [("historian", 3)], 90)

    cluster = Cluster(3, SMALL, timeout_scale=3)
    with cluster as nodes:
        lose(nodes[0], "historian")
        owner, other = sorted(nodes, key=lambda node: f'name="{WARNING}"' in node.log_text())[:2]
        tick(owner)
        leave(owner, "historian")
        await_alarm(other)
        assert "taken_over" not in rows(other, CRITICAL)[0]["details"]
        tick(owner)
        owner.stop()
        if fate == "stops":
            await_alarm(other)
        else:
            shutil.rmtree(owner.data_dir)
        cluster.start(owner)
        tick(owner, 8)
        await_alarm(other)
        assert rows(other, CRITICAL)[0]["details"]["taken_over"]    # so it opens no second incident
        ok(other, "alarms", "deactivate", CRITICAL)
        tick(other, 8)
        assert not rows(other, CRITICAL) and listed(other, WARNING) == [("historian", 3)]


def node_of(nodes, row):
    return nodes[int(row["node"][1]) - 1]


def test_a_leader_that_is_killed_keeps_the_losses_that_it_took_over():
    cluster = Cluster(3, SMALL, timeout_scale=1)
    with cluster as nodes:
        leaving, other, _ = nodes
        lose(leaving, *"abc")
        tick(leaving)
        for node, name in zip(nodes, "abc"):
            leave(node, name)
        tick(leaving)
        assert len(rows(other, CRITICAL)) == 3
        leaving.stop()
        (longer,) = eventually(lambda: tick(other, 1) or [row for row in rows(other, CRITICAL) if len(row["details"]["losses"]) == 2])
        leader = node_of(nodes, longer)
        saved = next(line for line in (leader.data_dir / "losses.jsonl").read_text().splitlines() if CRITICAL in line)
        cluster.start(leaving)
        tick(leaving)

        leader.kill9()
        cluster.start(leader)
        tick(leader)
        assert listed(other, CRITICAL) == [("a", 3), ("b", 3), ("c", 3)]
        assert '"receiver":"a"' in saved    # also without the table


@pytest.mark.parametrize("absence", ["short", pytest.param("until the leader has its list", marks=pytest.mark.slow)])
def test_a_node_that_is_killed_before_it_saves_its_list_leaves_each_count_once(absence):
    cluster = Cluster(3, SMALL, timeout_scale=1)
    with cluster as nodes:
        lose(nodes[0], "saved")
        leave(nodes[0], "unsaved")
        send(nodes[0], "t", numbered(3))
        nodes[0].advance_clock(HOUR + 1)
        eventually(lambda: tick(nodes[0], 1) or len(listed(nodes[0], WARNING)) == 2)
        tick(nodes[0])
        owner = node_of(nodes, rows(nodes[0], WARNING)[0])
        other = nodes[nodes.index(owner) - 1]
        owner.kill9()
        if absence != "short":
            eventually(lambda: tick(other, 1) or len(listed(other, WARNING)) == 2)
        cluster.start(owner)
        tick(owner)
        assert [loss for loss in listed(other, WARNING) if loss[1]] == [("saved", 3), ("unsaved", 3)]


@pytest.mark.parametrize("count", [1, pytest.param(3, marks=pytest.mark.slow)])
def test_a_group_whose_members_are_offline_is_absent_until_one_connects(count):
    with Cluster(3, SMALL) if count > 1 else Broker(SMALL) as started:
        nodes = started if count > 1 else [started]
        for number, node in enumerate(nodes):    # some return on a node that does not dispatch their group
            leave(node, f"member{number}", f"$share/g{number}/t", 5, 9 * DAY)
        send(nodes[0], "t", numbered(3))
        nodes[0].advance_clock(DAY + HOUR)
        lost = [(f"$share/g{number}/t", 3) for number in range(count)]
        eventually(lambda: tick(nodes[0], 1) or listed(nodes[0], WARNING) == lost)
        tick(nodes[0], 6)
        assert not rows(nodes[0], CRITICAL)
        with ExitStack() as members:
            for number, node in enumerate(nodes):
                members.enter_context(come(node, f"member{number}", clean=False, present=True))
            eventually(lambda: tick(nodes[0], 1) or listed(nodes[0], CRITICAL) == lost)
            tick(nodes[0], 6)
            assert listed(nodes[0], CRITICAL) == lost
