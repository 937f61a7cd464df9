"""QoS 0 while a durable session leaves or returns: a live message passes no stored one, and each missing message is counted."""
import os
import signal
import struct

import pytest

from support.faults.power_cut import preload
from support.mqtt.durable_steps import KEPT, come, numbered, subscribed
from support.mqtt.mqtt_raw import CONNACK, PUBLISH, Client, connect, disconnect, publish
from support.nodes.broker import Broker, binary, shim
from support.nodes.cluster import Cluster
from support.nodes.federation_peers import until
from support.nodes.login import metrics
from support.waiting import eventually

SYNC_MS, HUNG_MS = 100, 60_000
ONE_WORKER = "node.workers = 1\ndurable.shards = 1\n"


def set_sync_ms(file, ms):
    with open(file, "r+b") as opened:
        opened.write(struct.pack("q", ms))


def slow_disk_broker(sync_file, workers):
    sync_file.write_bytes(bytes(8))
    b = Broker(f"node.workers = {workers}\ndurable.shards = 1")
    b.env.update(LD_PRELOAD=preload(shim("slow_sync"), binary()), SLOW_SYNC_FILE=str(sync_file))
    return b


@pytest.mark.parametrize("version", (4, 5))
@pytest.mark.parametrize("published_qos, granted_qos", [(0, 1), (1, 0)])
@pytest.mark.parametrize("workers", (1, 2))
def test_a_live_message_follows_those_that_were_on_their_way_to_the_log(tmp_path, workers, published_qos, granted_qos, version):
    sync_file, readings = tmp_path / "sync-ms", numbered(20)
    with slow_disk_broker(sync_file, workers) as b, come(b, "plc", clean=True, properties=()) as plc, Client(b.port(), version) as laptop:
        def send(topic, payload):
            plc.send_bytes(publish(topic, payload, published_qos, plc.next_id() if published_qos else None, 5))
            assert plc.wait_for(PUBLISH).payload == payload

        plc.subscribe("plant/#", 0)
        subscribed(b, "laptop", "plant/#", granted_qos)
        b.barrier()
        set_sync_ms(sync_file, HUNG_MS)
        send("plant/state", b"first")    # its write hangs, so the CONNECT reaches the log before the readings
        for payload in readings:
            send("plant/t", payload)
        laptop.send_bytes(connect("laptop", version, clean=False, properties=KEPT if version == 5 else ()))
        set_sync_ms(sync_file, SYNC_MS)
        assert laptop.expect(CONNACK).session_present
        assert laptop.message().payload == b"first"
        send("plant/t", b"live")
        assert [laptop.message().payload for _ in range(len(readings) + 1)] == [*readings, b"live"]
        set_sync_ms(sync_file, 0)


def test_a_large_message_that_was_given_up_holds_nothing_back(tmp_path):
    """Its publisher is taken over while the parts of the payload wait for the disk."""
    sync_file = tmp_path / "sync-ms"
    with slow_disk_broker(sync_file, 1) as b, come(b, "camera", clean=True, properties=()) as camera, \
            come(b, "viewer", clean=True, properties=()) as viewer:
        viewer.subscribe("plant/image", 0)
        subscribed(b, "laptop", "plant/#", 0)
        b.barrier()
        set_sync_ms(sync_file, HUNG_MS)
        camera.send_bytes(publish("plant/image", bytes(1_000_000), 1, 1, 5))
        viewer.message()
        with come(b, "camera", clean=True, properties=()) as successor:
            set_sync_ms(sync_file, 0)
            with come(b, "laptop") as laptop:
                b.barrier()
                successor.publish("plant/t", b"live", 0)
                assert laptop.message().payload == b"live"


def assert_delivered_or_counted(nodes, topic, published_qos, granted_qos, publisher_node=0):
    """The subscriber's node is stopped meanwhile, so that it reads the DISCONNECT and the messages in one turn."""
    b, rounds, readings, received = nodes[0], 10, numbered(10), 0
    with come(nodes[publisher_node], "plc", clean=True, properties=()) as plc:
        def send(payloads):
            plc.send_bytes(*(publish(topic, payload, published_qos, plc.next_id() if published_qos else None, 5) for payload in payloads))

        subscribed(b, "laptop", "plant/#", granted_qos)
        for _ in range(rounds):
            with come(b, "laptop") as laptop:
                b.barrier()
                os.kill(b.pid, signal.SIGSTOP)
                laptop.send_bytes(disconnect())
                send(readings)
                os.kill(b.pid, signal.SIGCONT)
                received += len(laptop.expect_close())
            b.barrier()
            with come(b, "laptop") as laptop:
                send([b"end"])
                received += len(until(laptop, b"end"))
                laptop.disconnect()
        assert received + sum(metrics(node)["delivery.dropped.qos0_msg"] for node in nodes) == rounds * len(readings)


@pytest.mark.parametrize("published_qos, granted_qos", [(0, 1), (1, 0)])
def test_a_message_that_meets_the_disconnect_is_delivered_or_counted(published_qos, granted_qos):
    with Broker(ONE_WORKER) as b:
        assert_delivered_or_counted([b], "plant/t", published_qos, granted_qos)


def test_so_is_the_message_of_another_node():
    with Cluster(3, ONE_WORKER) as nodes:
        assert_delivered_or_counted(nodes, "plant/t", 0, 1, publisher_node=2)


def test_so_is_the_message_of_a_rule_in_a_cluster():
    rule = """rule_engine.rules.copy { sql = "SELECT payload FROM \\"raw\\""
              actions = [{ function = republish, args { topic = "plant/t", payload = "${payload}", qos = 0 } }] }"""
    with Cluster(1, ONE_WORKER + rule) as nodes:
        assert_delivered_or_counted(nodes, "raw", 0, 1)


@pytest.mark.parametrize("published_qos, granted_qos", [(0, 1), (1, 0)])
def test_an_unstored_message_reaches_another_node_and_is_not_reported_as_dropped(published_qos, granted_qos):
    """The publisher's node knows only whether some durable session on another node has a subscription. The dashboard has none."""
    def counts():
        return [sum(metrics(node)[name] for node in nodes) for name in ("delivery.dropped.qos0_msg", "durable.qos0_unknown")]

    def count_of_one_message():
        before = counts()
        plc.publish("plant/t", b"probe", published_qos)
        assert plc.is_open()
        return [now - earlier for now, earlier in zip(counts(), before)]

    with Cluster(3, "mqtt.mqueue_store_qos0 = false") as nodes, come(nodes[2], "plc", clean=True, properties=()) as plc, \
            come(nodes[1], "dashboard", clean=True, properties=()) as dashboard:
        dashboard.subscribe("#", 0)
        eventually(lambda: plc.publish("routed", b"", 1).code == 0)
        # A session that is still owed retained messages keeps its route while it is offline.
        subscribed(nodes[0], "laptop", "plant/#", granted_qos, retain_handling=2)
        eventually(lambda: count_of_one_message() == [1, 0])
        with come(nodes[0], "laptop") as laptop:
            eventually(lambda: count_of_one_message() == [0, 1])    # the subscription reaches the publisher's node after CONNACK
            dropped, unknown = counts()
            for payload in [*numbered(10), b"end"]:
                plc.publish("plant/t", payload, published_qos)
            assert [message.payload for message in until(laptop, b"end") if message.payload != b"probe"] == numbered(10)
            assert counts() == [dropped, unknown + 11]


def test_a_waiting_live_message_precedes_later_stored_ones(tmp_path):
    """While the laptop is away, the panel gets its messages through the log too."""
    sync_file = tmp_path / "sync-ms"
    sync_file.write_bytes(bytes(8))
    b = Broker("node.workers = 1\ndurable.shards = 1")
    b.env.update(LD_PRELOAD=preload(shim("slow_sync"), binary()), SLOW_SYNC_FILE=str(sync_file))
    with b, come(b, "plc", clean=True, properties=()) as plc, come(b, "panel") as panel:
        def send(payload):
            plc.send_bytes(publish("plant/t", payload, 0, None, 5))
            assert plc.wait_for(PUBLISH).payload == payload

        plc.subscribe("plant/#", 0)
        panel.subscribe("plant/#", 1)
        subscribed(b, "laptop", "plant/#", 1)
        b.barrier()
        send(b"stored")
        with come(b, "laptop") as laptop:
            assert laptop.message().payload == panel.message().payload == b"stored"
            b.barrier()
            set_sync_ms(sync_file, 5 * SYNC_MS)
            send(b"live")
            laptop.disconnect()
        send(b"later")
        set_sync_ms(sync_file, 0)
        assert [panel.message().payload for _ in range(2)] == [b"live", b"later"]
