"""Shared-subscription scenarios that run on several cluster shapes."""
import os
import random
import time
import pytest
from support.mqtt.groups import PATIENCE, Member, Writer, judge, send, take_all
from support.mqtt.mqtt_raw import PUBLISH


@pytest.fixture(name="group")
def group_of_this_test(topic):
    return f"$share/work/{topic}/#"


def test_members_on_all_nodes_take_turns(cluster, topic, group):
    """Whoever dispatches hears of a member a moment after its SUBACK; in a cluster that has just begun, another one does soon."""
    members = [Member(node, f"{topic}-{i}", group=group).come() for i, node in enumerate(cluster.nodes)]
    sent, at_qos1 = 0, []
    deadline = time.monotonic() + PATIENCE
    while sent == 0 or not all(m.got for m in members):
        assert time.monotonic() < deadline, [len(m.got) for m in members]
        for i, node in enumerate(cluster.nodes):
            send(node, range(sent, sent + 30), qos=1 + i % 2, topic=f"{topic}/a")
            at_qos1 += range(sent, sent + 30) if i % 2 == 0 else ()
            sent += 30
        take_all(*members, numbers=range(sent))
    judge(members, sent, may_repeat=at_qos1)


def numbers(member, qos):
    """At QoS 1 some may come again: nodes that this machine has no time for take each other for gone, and another one dispatches."""
    return sorted(member.got if qos == 2 else set(member.got))


def holds_some(member):
    """It has been sent a message, and answers none. There were more than another one's window takes."""
    assert member.client.expect(PUBLISH).qos == 1
    return member


def test_group_mixed_members_redispatch_p(cluster, topic, group):
    """What a member had that went, or whose node did, others get."""
    one, two, three = cluster.nodes
    taker = Member(one, f"{topic}-taker", qos=1, group=group).come()
    for durable in (False, True):
        holder = Member(two, f"{topic}-holder{durable}", durable=durable, qos=1, group=group).come()
        taker.got.clear()
        send(three, range(40), 1, f"{topic}/a")
        holds_some(holder).leave()
        take_all(taker, count=40)
        assert numbers(taker, qos=1) == list(range(40))
    holder = Member(three, f"{topic}-doomed", qos=1, group=group).come()
    taker.got.clear()
    send(two, range(40), 1, f"{topic}/a")
    holds_some(holder)
    three.kill9()
    while not set(taker.got) >= set(range(40)):    # some perhaps twice: that node may have been the one that dispatched
        assert taker.take(PATIENCE)
    cluster.start(three)


def test_group_qos2_once_over_dispatcher_kill_b(cluster, topic, group):
    """Each node dies once, and one of them dispatched; clients go elsewhere, with messages on their way in and out."""
    seed = 1
    rng = random.Random(seed)
    members = [Member(None, f"{topic}-{i}", group=group) for i in range(3)]
    writer = Writer(None, f"{topic}/a")
    for victim in cluster.nodes * int(os.environ.get("ROUNDS", "1")):
        for i, c in enumerate((*members, writer)):
            c.come(cluster.nodes[i % 3])
        until = time.monotonic() + rng.uniform(0.1, 0.5)
        while time.monotonic() < until:
            writer.write()
            for c in (writer, *members):
                c.take(0.001)
        victim.kill9()
        alive = [node for node in cluster.nodes if node is not victim]
        for i, c in enumerate((*members, writer)):
            c.client.close()
            c.come(alive[i % 2])
        while writer.open:
            assert writer.take(PATIENCE), f"seed {seed}"
            for m in members:
                m.take(0.001)
        cluster.start(victim)
        for c in (*members, writer):
            c.client.close()
    for m in members:
        m.come(rng.choice(cluster.nodes))
    take_all(*members, count=writer.sent)
    judge(members, writer.sent)
