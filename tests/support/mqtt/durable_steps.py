"""Steps that tests of durable sessions share."""
from support.mqtt.mqtt_raw import PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, Client, Silence, ack
from support.nodes.broker import has_test_controls

KEPT = [("session_expiry_interval", 3600)]


def come(b, name, version=5, *, clean=False, properties=KEPT, present=None, **how):
    """If the broker has the attribute `default_login`, that gives the user name and password."""
    c = Client(b.port(), version)
    c.broker = b
    answer = c.connect(name, clean=clean, properties=properties if version == 5 else (), **getattr(b, "default_login", {}) | how)
    assert answer.code == 0 and present in (None, answer.session_present), answer
    return c


def crash(b, *clients):
    b.kill9()
    for c in clients:
        c.close()
    b.start()


def all_messages(c, awaited=0, quiet=None):
    """Takes and acknowledges everything: what is awaited however long it takes, then what else comes. awaited: how many, or
    who says of those that came whether they are all. The end is a barrier and a PINGRESP with nothing before it; for a client
    that come() did not make, or with `quiet`, it is so many seconds of silence."""
    got = []
    by_barrier = quiet is None and hasattr(c, "broker") and has_test_controls()
    while True:
        is_all = awaited(got) if callable(awaited) else len(got) >= awaited
        if is_all and by_barrier and not c.inbox:
            c.broker.barrier()
            c.inbox.extend(c.drain())
            if not c.inbox:
                return got
        try:
            p = c.recv_packet((quiet or 0.5) if is_all else None)
        except Silence:
            return got
        if p.type == PUBLISH:
            got.append(p)
            if p.qos:
                c.send_bytes(ack(PUBACK if p.qos == 1 else PUBREC, p.packet_id))
        elif p.type == PUBREL:
            c.send_bytes(ack(PUBCOMP, p.packet_id))


def payloads(messages):
    return [m.payload for m in messages]


def subscribed(b, name, topic_filter, qos, **how):
    """A session that is away, and the broker knows it."""
    with come(b, name) as c:
        assert c.subscribe(topic_filter, qos, **how).codes == [qos]
        c.disconnect()


def numbered(count, start=0):
    return [b"%d" % i for i in range(start, start + count)]


def send(b, topic, texts, qos=1, name="writer", **how):
    with come(b, name, clean=True, properties=()) as c:
        for text in texts:
            assert c.publish(topic, text, qos, **how).code in (0, 0x10)
