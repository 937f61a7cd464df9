"""A durable session delivers like one queue. tests/model compares whole histories; these are the cases that need load or a fault."""
import threading

import pytest
from support.mqtt import mqtt_raw as mqtt
from support.mqtt.mqtt_raw import Client
from support.nodes.broker import Broker, let_run
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok
from support.waiting import eventually

SEVERAL_WORKERS = "node.workers = 4\n"
LINES = [f"plant/line{n}/cmd" for n in range(24)]    # in many shards
ONE_SHARD = [f"plant/press/cmd{n}" for n in range(6)]


def come(node, filters=(), window=None):
    c = Client(node.port(), 5)
    c.connect("press", clean=False, properties={"session_expiry_interval": 3600} | ({"receive_maximum": window} if window else {}))
    for topic_filter in filters:
        assert c.subscribe(topic_filter, 2).codes == [2]
    return c


def resumed(node):
    """None while the node refuses clients."""
    c = come(node)
    return c if c.connack.code == 0 else c.close()


def burst(node, name, topics, count, padding=lambda n: 0):
    """Sends all messages before it reads an acknowledgement. Returns their names."""
    names = [f"{name} {n}".encode() for n in range(count)]
    with Client(node.port(), 4, timeout=120) as c:
        c.connect(name)
        c.send_bytes(*(mqtt.publish(topics[n * n % 101 % len(topics)], names[n] + b"." * padding(n), 1, n + 1) for n in range(count)))
        for _ in names:
            c.expect(mqtt.PUBACK)
    return names


def bursts(nodes, topics, count, padding=lambda n: 0):
    threads = [threading.Thread(target=burst, args=(nodes[n % len(nodes)], f"p{n}", topics, count, padding)) for n in range(4)]
    for thread in threads:
        thread.start()
    return threads


def take(c, count):
    return [c.message().payload.rstrip(b".") for _ in range(count)]


def check_each_publishers_order(names, count):
    for publisher in (b"p0", b"p1", b"p2", b"p3"):
        assert [int(name.split()[1]) for name in names if name.startswith(publisher)] == list(range(count))


def test_a_press_gets_start_and_stop_as_they_were_published():
    with Broker() as b:
        come(b, ["plant/press7/start", "plant/press7/stop"]).disconnect()
        with Client(b.port(), 4) as operator:
            operator.connect("operator")
            for command in ("start", "stop", "start", "stop"):
                operator.publish(f"plant/press7/{command}", command, 1)
        with come(b) as press:
            assert take(press, 4) == [b"start", b"stop", b"start", b"stop"]


@pytest.mark.parametrize("filters", [LINES, ["plant/+/cmd"]], ids=["many filters", "one filter"])
@pytest.mark.parametrize("client", ["live", "behind", "offline", "after a crash"])
def test_publishers_on_several_workers_keep_their_order_across_shards(filters, client):
    with Broker(SEVERAL_WORKERS) as b:
        c = come(b, filters, window=3 if client == "behind" else None)
        if client in ("offline", "after a crash"):
            c.disconnect()
        publishers = bursts([b], LINES, 600)
        names = take(c, 2400) if client in ("live", "behind") else []
        for thread in publishers:
            thread.join()
        if client == "after a crash":
            b.kill9()
            b.start()
        if not names:
            c = come(b)
            names = take(c, 2400)
        c.close()
        check_each_publishers_order(names, 600)


def test_a_small_message_does_not_pass_large_ones_of_another_shard():
    """The large ones take several entries of their shard's log, and one of them goes there in parts. Other subscriptions
    may pass such a message while an earlier one is unacknowledged, so each round has only one."""
    sizes = [200_000] * 13 + [700_000]
    with Broker() as b, come(b, LINES[:2]) as c, Client(b.port(), 4) as publisher:
        publisher.connect("firmware")
        for _ in range(3):
            publisher.send_bytes(*(mqtt.publish(LINES[0], b"." * size, 1, n + 1) for n, size in enumerate(sizes[:12])),
                                 mqtt.publish(LINES[1], b"check", 1, 99),
                                 *(mqtt.publish(LINES[0], b"." * size, 1, n + 50) for n, size in enumerate(sizes[12:])),
                                 mqtt.publish(LINES[1], b"apply", 1, 100))
            assert [len(c.message().payload) for _ in range(16)] == [*sizes[:12], 5, *sizes[12:], 5]
            b.barrier()


def test_a_window_of_more_than_a_cursors_reach_keeps_the_order():
    with Broker("mqtt.max_inflight = 5000") as b:
        come(b, LINES[:2]).disconnect()
        names = burst(b, "p", [LINES[0]] * 9 + [LINES[1]], 2500)
        with come(b) as c:
            assert take(c, 2500) == names


def test_cursors_that_exceed_the_budget_keep_the_order():
    topics = [f"dev/{n}/cmd" for n in range(101)]
    with Broker("memory_guard.limit = 256MB") as b:
        come(b, topics).disconnect()
        names = burst(b, "p", topics, 250, padding=lambda n: 120_000)
        with come(b, window=2) as c:
            assert take(c, 250) == names


def test_an_export_and_import_keeps_the_order(tmp_path):
    with Broker() as old, Broker() as new:
        come(old, LINES).disconnect()
        names = burst(old, "p", LINES, 300)
        ok(old, "data", "export", str(tmp_path / "export.jsonl"))
        ok(new, "data", "import", str(tmp_path / "export.jsonl"))
        names += burst(new, "later", LINES, 20)
        with come(new) as c:
            assert take(c, 320) == names


def test_open_qos1_messages_stay_ahead_of_a_qos2_message_of_another_filter_over_a_crash():
    with Broker() as b, come(b, LINES[:2]) as c, Client(b.port(), 4) as publisher:
        publisher.connect("operator")
        publisher.publish(LINES[0], b"start", 1)
        publisher.publish(LINES[1], b"stop", 2)
        assert [c.message(acknowledge=False).payload for _ in range(2)] == [b"start", b"stop"]
        b.kill9()
        b.start()
        with come(b) as again:
            assert [again.message(acknowledge=False).payload for _ in range(2)] == [b"start", b"stop"]


def test_publishers_on_three_nodes_keep_their_order_within_a_shard():
    with Cluster(3) as nodes, come(nodes[0], ONE_SHARD, window=3) as c:
        publishers = bursts(nodes, ONE_SHARD, 300)
        check_each_publishers_order(take(c, 1200), 300)
        for thread in publishers:
            thread.join()


def test_a_node_that_wakes_from_a_stall_sends_the_backlog_in_order():
    with Cluster(3, timeout_scale=1) as nodes:
        come(nodes[0], LINES).disconnect()
        nodes[2].stand_still()
        let_run(nodes[:2], 1.5)    # its leases lapse
        with Client(nodes[0].port(), 4) as operator:
            operator.connect("operator")
            for n in range(200):
                operator.publish(LINES[n % len(LINES)], b"%d" % n, 1)
        nodes[2].go_on()
        with eventually(lambda: resumed(nodes[2])) as press:
            assert take(press, 200) == [b"%d" % n for n in range(200)]


def test_newer_qos_0_does_not_pass_imported_qos_0_at_a_full_window(tmp_path):
    def publish(node, *messages):
        with Client(node.port(), 4) as operator:
            operator.connect("operator")
            for topic, payload, qos in messages:
                operator.publish(topic, payload, qos)

    with Broker() as old, Broker() as new:
        come(old, ["plant/#"]).disconnect()
        publish(old, ("plant/a", "1", 1), ("plant/a", "2", 1), ("plant/b", "old", 0), ("plant/b", "3", 1))
        ok(old, "data", "export", tmp_path / "export.jsonl")
        ok(new, "data", "import", tmp_path / "export.jsonl")
        publish(new, ("plant/b", "new", 0), ("plant/b", "4", 1))
        with come(new, window=1) as press:
            assert take(press, 6) == [b"1", b"2", b"old", b"3", b"new", b"4"]


def test_an_upgraded_message_waits_although_qos_0_is_not_stored():
    with Broker("mqtt { upgrade_qos = true, mqueue_store_qos0 = false }") as b, Client(b.port(), 4) as operator:
        come(b, ["plant/#"]).disconnect()
        b.barrier()
        operator.connect("operator")
        operator.publish("plant/a", "upgraded", 0)
        operator.publish("plant/a", "last", 1)
        with come(b) as press:
            assert take(press, 2) == [b"upgraded", b"last"]
