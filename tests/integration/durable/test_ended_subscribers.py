"""What an UNSUBSCRIBE with a backlog, or the disconnection of a frozen client, means for limits and loss reports."""
from contextlib import ExitStack

import pytest

from support.mqtt.durable_steps import all_messages, come, numbered, payloads, send, subscribed
from support.mqtt.mqtt_raw import DISCONNECT
from support.nodes.broker import SECURE, Broker
from support.nodes.login import metrics

SMALL = SECURE + "node.workers = 1\ndurable.shards = 1\n"
QUOTA_EXCEEDED = 0x97


def test_a_filter_that_was_unsubscribed_does_not_count_towards_max_subscriptions():
    with Broker(SMALL + "mqtt.max_subscriptions = 1") as b:
        subscribed(b, "flow", "a", 1)
        send(b, "a", numbered(3))
        with come(b, "flow", present=True) as c:
            assert c.unsubscribe("a").codes == [0]
            assert c.subscribe("b", 1).codes == [1]
            assert c.subscribe("c", 1).codes == [QUOTA_EXCEEDED]
            assert c.subscribe("a", 1).codes == [QUOTA_EXCEEDED]
            assert payloads(all_messages(c, 3)) == numbered(3)


@pytest.mark.parametrize("has_other_member", [True, False])
def test_the_queue_of_a_frozen_member_is_lost_only_without_another_member(has_other_member):
    texts = [text.ljust(100_000) for text in numbered(400)]    # beyond an eighth of the limit
    with Broker(SMALL + "memory_guard.limit = 256MB") as b, ExitStack() as stack:
        frozen, other = (stack.enter_context(come(b, name, clean=True, properties=[("receive_maximum", 1)], keepalive=0))
                         for name in ("frozen", "other"))
        frozen.subscribe("$share/g/t", 1)
        send(b, "t", texts[:300])
        if has_other_member:
            other.subscribe("$share/g/t", 1)
        frozen.subscribe("own", 1)
        send(b, "own", texts[300:])
        b.advance_clock(1)
        b.advance_clock(3)
        assert frozen.expect_close()[-1].type == DISCONNECT
        if has_other_member:
            assert sorted(payloads(all_messages(other, 300))) == sorted(texts[:300])
        assert 0 < metrics(b)["delivery.lost"] - (0 if has_other_member else 299) <= 100


@pytest.mark.controls    # without them, a step of the clock is a longer pause than the heir may make
def test_a_member_that_inherits_more_than_the_bound_stays_while_it_reads():
    texts = [text.ljust(100_000) for text in numbered(330)]
    with Broker(SMALL + "memory_guard.limit = 256MB") as b, ExitStack() as stack:
        frozen, heir = (stack.enter_context(come(b, name, clean=True, properties=[("receive_maximum", 1)], keepalive=0))
                        for name in ("frozen", "heir"))
        frozen.subscribe("$share/g/t", 1)
        send(b, "t", texts)
        heir.subscribe("$share/g/t", 1)
        send(b, "t", texts[:200])
        for _ in range(10):
            for _ in range(3):
                heir.message()
            b.advance_clock(1)
        assert frozen.expect_close()[-1].type == DISCONNECT
        assert len(all_messages(heir, 500)) == 500 and metrics(b)["delivery.lost"] == 0
