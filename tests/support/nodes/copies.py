"""State that a backup or an export has to carry, and the check that a copy has it."""
from support.mqtt.durable_steps import KEPT, come, numbered, send, subscribed
from support.mqtt.mqtt_raw import PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, ack

MEMBERS = ["member-a", "member-b", "member-c"]
JOBS = numbered(10)


def until_marker(c):
    """The packets before the message "marker", all of them acknowledged."""
    got = []
    while True:
        p = c.recv_packet()
        if p.type == PUBREL or p.qos:
            c.send_bytes(ack(PUBCOMP if p.type == PUBREL else PUBACK if p.qos == 1 else PUBREC, p.packet_id))
        if p.payload == b"marker":
            return got
        got.append(p)


def messages_until_marker(c):
    return [p.payload for p in until_marker(c) if p.type == PUBLISH]


def leave_pending_work(b, settle):
    """settle() returns when the node has stored what it was sent."""
    for name in MEMBERS:
        subscribed(b, name, "$share/g/job", 2)
    subscribed(b, "auditor", "job", 1)
    subscribed(b, "watcher", "later/#", 1)
    send(b, "job", JOBS, 2)
    send(b, "$delayed/3600/later/delayed", [b"delayed"], 1)
    come(b, "device", will={"topic": "later/will", "payload": b"will", "qos": 1,
                            "properties": [("will_delay_interval", 1800)]}, properties=[("session_expiry_interval", 86400)]).close()
    with come(b, "watcher", properties=[("session_expiry_interval", 86400)]) as c:
        c.disconnect()
    with come(b, "halfway", properties=KEPT + [("receive_maximum", 3)]) as c:
        c.subscribe("half", 2)
        send(b, "half", [b"done"], 2)
        c.message()
        send(b, "half", [b"released", b"sent"], 2)
        send(b, "half", [b"sent at 1", b"waiting"], 1)
        released, sent, sent_at_1 = (c.message(acknowledge=False) for _ in range(3))
        c.send_bytes(ack(PUBREC, released.packet_id))
        c.wait_for(PUBREL)
        c.disconnect()
    settle()
    return released.packet_id, sent.packet_id, sent_at_1.packet_id


def check_pending_work(b, packet_ids):
    """Moves the clock of b an hour forward."""
    send(b, "half", [b"marker"])
    with come(b, "halfway", present=True) as c:
        got = [(p.packet_id, p.payload) for p in until_marker(c)]
    assert got[:3] == list(zip(packet_ids, (None, b"sent", b"sent at 1")))
    assert [payload for _, payload in got[3:] if payload] == [b"waiting"]

    send(b, "job", [b"marker"], 2)
    with come(b, MEMBERS[1], present=True) as c:    # the backlog is the group's: one member gets all of it
        assert messages_until_marker(c) == JOBS
        b.barrier()
    with come(b, MEMBERS[0], present=True) as c:
        b.barrier()
        send(b, "job", [b"marker"], 2)
        assert messages_until_marker(c) == []
    with come(b, "auditor", present=True) as c:
        assert messages_until_marker(c) == JOBS

    with come(b, "watcher", present=True, keepalive=0) as c:
        send(b, "later/will", [b"marker"])
        assert messages_until_marker(c) == []
        b.advance_clock(3601)
        assert sorted(c.message().payload for _ in range(2)) == [b"delayed", b"will"]
        send(b, "later/delayed", [b"marker"])
        assert messages_until_marker(c) == []
