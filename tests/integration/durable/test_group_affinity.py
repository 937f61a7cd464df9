"""hash_clientid, hash_topic and sticky keep their member, and its order, when the group's messages come from the log."""
from contextlib import ExitStack

import pytest

from support.mqtt.groups import Member, all_of, take_all
from support.mqtt.mqtt_raw import PUBACK, PUBCOMP, PUBREC, PUBREL, ack, publish
from support.nodes.api import Api
from support.nodes.broker import Broker, not_in_static_file
from support.nodes.cluster import Cluster
from support.nodes.featured import client
from support.nodes.login import metrics
from support.overload.site import publish_all
from support.waiting import eventually

STRATEGIES = ("hash_clientid", "hash_topic", "sticky")
CONF = "\n".join(f"broker.shared_subscription_group.{s}.strategy = {s}" for s in STRATEGIES)
DEVICES, BURST, EACH = 6, 25, 100
SMALL_WINDOW = [("receive_maximum", 4)]


@pytest.fixture(scope="module", params=[1, pytest.param(3, marks=[pytest.mark.slow, pytest.mark.feature])])
def nodes(request):
    with Cluster(3, CONF) if request.param > 1 else Broker(CONF) as target:
        yield target if request.param > 1 else [target] * 3


def send_burst(device, topic, numbers, qos):
    device.send_bytes(*(publish(topic, b"%d" % n, qos, i + 1, 5) for i, n in enumerate(numbers)))
    answers = [device.wait_for(PUBACK if qos == 1 else PUBREC) for _ in numbers]
    assert {p.code for p in answers} == {0}
    for p in answers if qos == 2 else ():
        device.send_bytes(ack(PUBREL, p.packet_id))
        device.wait_for(PUBCOMP)


def join(nodes, topic, strategy, durable=True):
    return [Member(node, f"{topic}-{i}", durable=durable, group=f"$share/{strategy}/{topic}/#").come(properties=SMALL_WINDOW)
            for i, node in enumerate(nodes)]


def find_a_publisher_for_each(members, topic):
    """Also shows that the dispatcher has heard of all members. A publisher's client ID is its topic."""
    found = {}
    for n in range(1000):
        with client(members[0].b, f"{topic}/probe{n}") as device:
            send_burst(device, device.client_id, [-n], 2)
        while not (takers := [m for m in members if -n in m.got]):
            for m in members:
                m.take(0.001)
        found[takers[0]] = device.client_id
        if len(found) == len(members):
            break
    take_all(*members)
    for m in members:
        m.got.clear()
    return [found[m] for m in members]


@pytest.mark.parametrize("strategy, qos", [("hash_clientid", 1), ("hash_topic", 2), ("sticky", 1)])
def test_a_burst_stays_with_its_member_and_in_order(nodes, topic, strategy, qos):
    members = join(nodes, topic, strategy)
    find_a_publisher_for_each(members, topic)
    with ExitStack() as stack:
        devices = [stack.enter_context(client(nodes[d % 3], f"{topic}-device{d}")) for d in range(DEVICES)]
        for first in range(0, EACH, BURST):
            for d, device in enumerate(devices):
                send_burst(device, f"{topic}/{d}", range(d * EACH + first, d * EACH + first + BURST), qos)
    take_all(*members, numbers=range(DEVICES * EACH))
    for d in range(DEVICES):
        shares = [[n for n in dict.fromkeys(m.got) if n // EACH == d] for m in members]
        assert sorted(shares) == [[], [], list(range(d * EACH, (d + 1) * EACH))]


def test_others_pass_a_full_member_and_get_its_messages_when_it_leaves(nodes, topic):
    members = join(nodes, topic, "hash_topic")
    for_silent, for_healthy, _ = find_a_publisher_for_each(members, topic)
    silent, healthy, third = members
    with client(nodes[0]) as device:
        for first in range(0, 200, BURST):
            send_burst(device, for_silent, range(first, first + BURST), 2)
        for first in range(1000, 1400, BURST):
            send_burst(device, for_healthy, range(first, first + BURST), 2)
    take_all(healthy, count=400)
    assert (healthy.got, third.client.drain()) == (list(range(1000, 1400)), [])
    healthy.got.clear()
    silent.leave()
    take_all(healthy, third, count=196)    # the first four are in its window
    assert all_of(healthy, third) == list(range(4, 200))


@pytest.mark.parametrize("group", ["hash_clientid", "default"])
def test_a_backlog_keeps_a_publishers_order_across_topics(group):
    with Broker(CONF) as b:
        member = Member(b, "member", group=f"$share/{group}/#").come()
        member.say_goodbye()
        with client(b, "device") as device:
            for n in range(24):
                send_burst(device, f"plant{n % 6}/command{n % 6}", [n], 1)
                b.advance_clock(1)
        take_all(member.come(), count=24)
        assert member.got == list(range(24))


@pytest.mark.parametrize("durable", [True, False])
def test_a_reconnect_moves_no_key(nodes, topic, durable):
    def owners(first):
        with client(nodes[0]) as device:
            publish_all(device, ((f"{topic}/{key}", b"%d" % (first + key)) for key in range(60)))
        take_all(*members, numbers=range(first, first + 60))
        return [{n - first for n in m.got if n >= first} for m in members]

    members = join(nodes, topic, "hash_topic", durable)
    find_a_publisher_for_each(members, topic)
    before = owners(100)
    members[0].say_goodbye()
    absent, members = members[0], members[1:]
    assert all(kept <= now for kept, now in zip(before[1:], owners(200)))
    members.insert(0, absent.come(nodes[1]))
    find_a_publisher_for_each(members, f"{topic}/again")
    assert owners(300) == before


def publish_numbers(b, topics, numbers, size=0):
    with client(b) as device:
        assert max(publish_all(device, ((topics[n % len(topics)], (b"%d" % n).ljust(size)) for n in numbers))) == 0


def test_a_stuck_member_raises_an_alarm_and_the_others_run_on():
    def alarms():
        return [alarm["name"] for alarm in api.get("/alarms", activated="true").json["data"]]

    not_in_static_file("preloaded libraries")
    with Broker(CONF) as b:
        api = Api(b).login()
        stuck, healthy = members = join([b, b], "t", "hash_topic")
        publish_numbers(b, find_a_publisher_for_each(members, "t"), range(3000))
        take_all(healthy, count=1500)
        assert healthy.got == list(range(1, 3000, 2))
        for _ in range(3):
            stuck.client.inbox.extend(stuck.client.drain())
            assert healthy.client.drain() == []
            b.advance_clock(30)
        eventually(lambda: "consumer_stuck/t-0" in alarms())
        take_all(stuck, count=1500)
        assert stuck.got == list(range(0, 3000, 2))


def test_a_share_on_disk_goes_to_the_heirs_of_its_keys_and_back_in_order(nodes, topic):
    members = join(nodes[:2], topic, "hash_topic")
    for_stuck, for_heir = find_a_publisher_for_each(members, topic)
    stuck, heir = members
    publish_numbers(nodes[0], [for_stuck] * 399 + [for_heir], range(400), 5000)
    take_all(heir, count=1)
    stuck.say_goodbye()
    inherited = [int(heir.client.message(acknowledge=False).payload) for _ in range(4)]
    assert inherited in ([0, 1, 2, 3], [4, 5, 6, 7])    # on a single node, the session keeps its window
    take_all(stuck.come(), count=395)
    assert stuck.got == [n for n in range(399) if n not in inherited]


def test_the_window_of_a_kicked_member_goes_to_the_heir_before_its_share():
    with Broker(CONF + "\nnode.workers = 1") as b:
        members = join([b, b], "t", "hash_topic")
        for_stuck, for_heir = find_a_publisher_for_each(members, "t")
        stuck, heir = members
        publish_numbers(b, [for_stuck] * 19 + [for_heir], range(20))
        take_all(heir, count=1)
        assert Api(b).login().delete(f"/clients/{stuck.name}").status == 204
        take_all(heir, count=20)
        assert heir.got == [19, *range(19)]


def test_a_member_that_returns_does_not_search_the_share_of_a_stuck_one():
    def reads():
        return sum(count for name, count in metrics(b).items() if name.startswith("durable.read"))

    with Broker(CONF) as b:
        stuck, healthy = members = join([b, b], "t", "hash_topic")
        for_stuck, for_healthy = find_a_publisher_for_each(members, "t")
        publish_numbers(b, [for_stuck], range(2999), 1000)
        b.restart()    # only reads behind a checkpoint are counted
        stuck.come(properties=SMALL_WINDOW)
        publish_numbers(b, [for_healthy], [2999])
        take_all(healthy.come(), count=1)
        healthy.say_goodbye()
        publish_numbers(b, [for_stuck, for_healthy], range(3000, 3010), 1000)
        read_before = reads()
        healthy.come()
        publish_numbers(b, [for_healthy], [4000])
        take_all(healthy, count=7)
        assert healthy.got == [2999, *range(3001, 3010, 2), 4000]
        assert read_before > 2000 and reads() - read_before < 100


@pytest.mark.slow
@pytest.mark.feature
def test_sticky_publishers_stay_with_their_member_when_another_node_dispatches(topic):
    def publish_once_each(first):
        for n in range(first, first + 20):
            with client(home, f"device{n - first}") as device:
                send_burst(device, f"{topic}/a", [n], 2)

    def last_dispatcher():
        starts = [(line, i) for i, node in enumerate(nodes) for line in node.log_text().splitlines() if "shared_group_dispatched_here" in line]
        return starts and nodes[max(starts)[1]]

    with Cluster(3, CONF + "\nlog.console.level = debug") as nodes:
        early, late = (Member(nodes[0], name, group=f"$share/sticky/{topic}/#") for name in ("early", "late"))
        early.come().say_goodbye()
        dispatcher = eventually(last_dispatcher)
        home = next(node for node in nodes if node is not dispatcher)
        early.come(home)
        publish_once_each(0)
        take_all(early, count=20)
        late.come(home)
        dispatcher.stop()
        publish_once_each(20)
        take_all(early, late, count=40)
        assert (sorted(early.got), late.got) == (list(range(40)), [])


def test_another_strategy_gives_a_stuck_members_share_to_the_others():
    with Broker() as b:
        api = Api(b).login()
        assert api.put("/configs/mqtt", {"shared_subscription_strategy": "hash_topic"}).status == 200
        _, healthy = members = join([b, b], "t", "g")
        for_stuck, for_healthy = find_a_publisher_for_each(members, "t")
        publish_numbers(b, [for_stuck] * 399 + [for_healthy], range(400), 5000)
        take_all(healthy, count=1)
        assert api.put("/configs/mqtt", {"shared_subscription_strategy": "round_robin"}).status == 200
        b.advance_clock(1)
        take_all(healthy, count=396)
        assert healthy.got == [399, *range(4, 399)]


@pytest.mark.slow
@pytest.mark.feature
def test_the_others_run_on_beyond_what_a_group_records_and_a_crash_loses_nothing():
    def receive(member, count):
        return [int(member.client.message().payload) for _ in range(count)]

    total = 70_000
    with Broker(CONF + "\ndurable.shards = 1\nmqtt.max_inflight = 500") as b:
        stuck, healthy = members = [Member(b, f"m{i}", qos=1, group="$share/hash_topic/t/#").come() for i in range(2)]
        for_stuck, for_healthy = find_a_publisher_for_each(members, "t")
        publish_numbers(b, [for_healthy] + [for_stuck] * 9, range(total))
        assert receive(healthy, total // 10) == list(range(0, total, 10))
        assert healthy.client.drain() == []
        b.barrier()
        b.kill9()
        b.start()
        assert receive(stuck.come(), total - total // 10) == [n for n in range(total) if n % 10]
        assert stuck.client.drain() == []
