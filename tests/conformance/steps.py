"""What many tests do: refusals, and proofs that something did not come."""
import os
import time

from support.mqtt.mqtt_raw import CONNACK, DISCONNECT, Client

MALFORMED, PROTOCOL_ERROR = 0x81, 0x82


# The standard asks for the close and leaves the reason to the server; of a foreign broker nothing more is asked.
CLOSE_IS_ENOUGH = "MAINSPRING_TEST_TARGET" in os.environ


def assert_dropped(c, *codes):
    """The broker closes. Over 5.0 it says why first, in a DISCONNECT with one of these codes; 3.x has no such packet."""
    packets = c.expect_close()
    if CLOSE_IS_ENOUGH:
        return
    if c.version < 5:
        assert not packets, f"sent before closing: {packets}"
        return
    assert [p.type for p in packets] == [DISCONNECT], f"awaited DISCONNECT and close, came {packets}"
    assert packets[0].code in codes, f"{packets[0]}, expected one of {[hex(code) for code in codes]}"


def assert_refused(c, *codes):
    """The answer to a CONNECT is a CONNACK with one of these codes, then the end."""
    packets = c.expect_close()
    if CLOSE_IS_ENOUGH and not packets:
        return
    assert [p.type for p in packets] == [CONNACK], f"awaited CONNACK and close, came {packets}"
    assert packets[0].code != 0, packets
    assert CLOSE_IS_ENOUGH or packets[0].code in codes, f"{packets[0]}, expected one of {[hex(code) for code in codes]}"


def assert_closed_silently(c):
    assert c.expect_close() == []


def assert_not_accepted(c):
    """Closed, with or without a CONNACK that says why."""
    packets = c.expect_close()
    assert all(p.type == CONNACK and p.code != 0 for p in packets) and len(packets) <= 1, packets


def heard(sub, pub, settle=0.0, awaited=0):
    """The messages that reach `sub` before a marker which `pub` publishes now; each is acknowledged.

    Messages of one publisher keep their order, so what has not come before the
    marker does not come. Where something else than a publish by `pub` is on its
    way, `awaited` messages are received before the marker is published, and
    `settle` seconds pass so that what must not come has its chance.
    """
    messages = [sub.message() for _ in range(awaited)]
    marker = f"marker/{sub.client_id}/{time.monotonic_ns()}"
    assert sub.subscribe(marker).codes == [0]
    time.sleep(settle)
    pub.publish(marker)
    while (m := sub.message()).topic != marker:
        messages.append(m)
    sub.unsubscribe(marker)
    return messages


def payloads(messages):
    return [m.payload for m in messages]


def without_acks(c, count):
    """The next `count` messages, not acknowledged."""
    return [c.message(acknowledge=False) for _ in range(count)]


def retained(connect, topic_filter, awaited, version=5):
    """Payloads of the retained messages a new subscriber gets, of which `awaited` are waited for."""
    c = connect(version=version)
    c.subscribe(topic_filter, qos=2)
    return sorted(payloads(heard(c, c, settle=0.05, awaited=awaited)))


def session_present(broker, client_id, version=5, **how):
    """Asks by connecting with Clean Start 0; the connection is closed by a DISCONNECT that keeps the session."""
    with Client(broker.port(), version) as c:
        if version == 5:
            how.setdefault("properties", {"session_expiry_interval": 60})
        connack = c.connect(client_id, clean=False, **how)
        assert connack.code == 0
        c.disconnect()
        return connack.session_present
