"""Exclusive topics have one holder; shared groups give each message to one member, by their strategy."""
import pytest

from support.waiting import eventually
from support.nodes.featured import client, messages, silent, started, sys_value
from support.mqtt.mqtt_raw import PUBLISH, Client


def test_an_exclusive_topic_has_one_holder_until_it_goes():
    with started("mqtt.exclusive_subscription = true") as b, client(b, "pub") as pub, client(b, "2") as second:
        with client(b, "1") as first:
            assert first.subscribe("$exclusive/a", qos=1).codes == [1]
            assert second.subscribe("$exclusive/a", qos=1).codes == [0x97]
            pub.publish("a", b"x", qos=1)
            assert first.message().topic == "a"
            silent(second)
        assert eventually(lambda: second.subscribe("$exclusive/a", qos=1).codes == [1])


def test_unsubscribing_gives_an_exclusive_topic_up():
    with started("mqtt.exclusive_subscription = true") as b, client(b, "1") as first, client(b, "2") as second:
        first.subscribe("$exclusive/a")
        assert first.unsubscribe("$exclusive/a").codes == [0]
        assert second.subscribe("$exclusive/a").codes == [0]


def test_an_exclusive_topic_is_given_up_by_its_plain_name_too():
    with started("mqtt.exclusive_subscription = true") as b, client(b, "1") as first, client(b, "2") as second:
        first.subscribe("$exclusive/a")
        first.subscribe("a", qos=1)    # other options, the same subscription
        assert second.subscribe("$exclusive/a").codes == [0x97]
        assert first.unsubscribe("a").codes == [0]
        assert second.subscribe("$exclusive/a").codes == [0]


def test_a_subscription_that_was_refused_holds_nothing():
    conf = "mqtt { exclusive_subscription = true, max_subscriptions = 1 }"
    with started(conf) as b, client(b, "1") as first, client(b, "2") as second:
        assert [first.subscribe(f).codes[0] for f in ("x", "$exclusive/a")] == [0, 0x97]
        assert second.subscribe("$exclusive/a").codes == [0]


def test_an_exclusive_topic_stays_held_while_its_session_changes_workers():
    stay = {"session_expiry_interval": 60}
    with started("node.workers = 4\nmqtt.exclusive_subscription = true") as b, client(b, "2") as second:
        with client(b, "1", properties=stay) as first:
            assert first.subscribe("$exclusive/a").codes == [0]
        for _ in range(8):
            with client(b, "1", clean=False, properties=stay) as first:
                assert first.connack.session_present
                assert second.subscribe("$exclusive/a").codes == [0x97]
        with client(b, "1", clean=True):
            pass
        assert second.subscribe("$exclusive/a").codes == [0]


def test_exclusive_is_off_unless_configured():
    with started() as b, client(b) as c:
        assert c.subscribe("$exclusive/a").codes == [0x8F]


def test_queue_is_one_group():
    with started() as b, client(b, "1") as first, client(b, "2") as second, client(b, "pub") as pub:
        first.subscribe("$queue/a", qos=1)
        second.subscribe("$queue/a", qos=1)
        for n in range(10):
            pub.publish("a", b"%d" % n, qos=1)
        got = [m.payload for c in (first, second) for m in messages(c, 5)]    # round_robin
        assert sorted(got) == [b"%d" % n for n in range(10)]


def shares(b, count, topics, publishers=1, members=3, group="g"):
    """Publishes count messages and returns what each member got, in order: (topic, payload)."""
    subs = [Client(b.port()) for _ in range(members)]
    pubs = [Client(b.port()) for _ in range(publishers)]
    try:
        for i, c in enumerate(subs):
            c.connect(f"sub{i}")
            c.subscribe(f"$share/{group}/t/#")
        for i, c in enumerate(pubs):
            c.connect(f"pub{i}")
        for n in range(count):
            assert pubs[n % publishers].publish(f"t/{n % topics}", b"%d %d" % (n % publishers, n), qos=1).code == 0
        got = [[] for _ in subs]

        def all_came():
            for c, mine in zip(subs, got):
                mine += [(m.topic, m.payload) for m in c.drain() if m.type == PUBLISH]
            return sum(map(len, got)) >= count

        eventually(all_came)
        return got
    finally:
        for c in subs + pubs:
            c.close()


def each_once(got, count):
    return sorted(int(p.split()[1]) for member in got for _, p in member) == list(range(count))


STRATEGY = "mqtt.shared_subscription_strategy = {}"


@pytest.mark.parametrize("strategy", ["random", "round_robin", "round_robin_per_group", "sticky", "local", "hash_topic",
                                      "hash_clientid"])
def test_every_strategy_gives_each_message_to_one_member(strategy):
    with started(STRATEGY.format(strategy)) as b:
        assert each_once(shares(b, 60, topics=5, publishers=2), 60)


def test_round_robin_takes_turns_for_each_publisher():
    with started(STRATEGY.format("round_robin")) as b:
        got = shares(b, 60, topics=1, publishers=2)
        for publisher in (b"0", b"1"):
            assert [sum(p.startswith(publisher) for _, p in member) for member in got] == [10, 10, 10]


def test_round_robin_per_group_takes_turns_whoever_publishes():
    with started(STRATEGY.format("round_robin_per_group")) as b:
        got = shares(b, 30, topics=1, publishers=5)
        assert [len(member) for member in got] == [10, 10, 10]


def test_sticky_stays_with_one_member():
    with started(STRATEGY.format("sticky")) as b:
        assert sorted(len(member) for member in shares(b, 20, topics=4)) == [0, 0, 20]


def test_hash_topic_keeps_a_topic_with_one_member():
    with started(STRATEGY.format("hash_topic")) as b:
        got = shares(b, 200, topics=40, publishers=2)
        topics = [{t for t, _ in member} for member in got]
        assert not (topics[0] & topics[1] | topics[1] & topics[2] | topics[0] & topics[2])
        assert all(topics)


def test_hash_clientid_keeps_a_publisher_with_one_member():
    with started(STRATEGY.format("hash_clientid")) as b:
        got = shares(b, 80, topics=4, publishers=20)
        publishers = [{p.split()[0] for _, p in member} for member in got]
        assert sum(map(len, publishers)) == 20


def test_a_group_has_a_strategy_of_its_own():
    conf = STRATEGY.format("round_robin") + "\nbroker.shared_subscription_group.mine.strategy = sticky"
    with started(conf) as b:
        assert sorted(len(member) for member in shares(b, 21, topics=1, group="mine")) == [0, 0, 21]
        assert [len(member) for member in shares(b, 21, topics=1, group="yours")] == [7, 7, 7]


def test_what_a_member_did_not_acknowledge_goes_to_another_when_its_session_ends():
    with started(STRATEGY.format("round_robin")) as b, client(b, "pub") as pub, client(b, "stays") as stays:
        stays.subscribe("$share/g/a", qos=1)
        with client(b, "goes", properties={"receive_maximum": 2}) as goes:
            goes.subscribe("$share/g/a", qos=1)
            for n in range(10):    # five each: two in flight, three queued
                pub.publish("a", b"%d" % n, qos=1)
            mine = [m.payload for m in messages(stays, 5)]
        mine += [m.payload for m in messages(stays, 5)]
        assert sorted(mine) == [b"%d" % n for n in range(10)]
        silent(stays)
        assert sys_value(b, "metrics/shared/redispatched") == 5


def test_a_connected_member_is_preferred_to_one_that_is_away():
    with started(STRATEGY.format("round_robin")) as b, client(b, "pub") as pub, client(b, "here") as here:
        here.subscribe("$share/g/a", qos=1)
        with client(b, "away", properties={"session_expiry_interval": 100}) as away:
            away.subscribe("$share/g/a", qos=1)
            away.disconnect()
        for n in range(6):
            pub.publish("a", b"%d" % n, qos=1)
        assert len(messages(here, 6)) == 6
