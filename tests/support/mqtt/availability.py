"""A device that has the will "offline" and publishes "online" after each CONNACK."""
from support.mqtt.durable_steps import KEPT, come
from support.mqtt.mqtt_raw import Client, connect, publish

# QoS of the will, QoS of "online", whether both are retained, whether the session is durable
DEVICES = [(0, 0, True, False), (1, 0, True, False), (1, 1, True, False), (0, 0, False, False), (2, 0, True, True)]


def check_will_comes_first(nodes, will_qos, online_qos, retain, durable, rounds):
    """The device connects to the nodes in turn, while its previous connection is still open."""
    topic = f"state/{will_qos}{online_qos}{retain}{durable}"
    will = {"topic": topic, "payload": b"offline", "qos": will_qos, "retain": retain}
    how = {"clean": not durable, "properties": KEPT if durable else (), "will": will}
    with come(nodes[0], "watcher", clean=True, properties=()) as watcher:
        watcher.subscribe(topic, 0)
        nodes[0].barrier()
        devices = []
        for n in range(rounds):
            devices.append(Client(nodes[n % len(nodes)].port()))
            devices[-1].send_bytes(connect(topic, 5, **how),
                                   publish(topic, b"online", online_qos, 1 if online_qos else None, 5, retain=retain))
            expected = [b"offline", b"online"] if n else [b"online"]
            assert [watcher.message().payload for _ in expected] == expected, f"connection {n}"
        if retain:
            nodes[0].barrier()
            watcher.subscribe(topic, 0)
            assert watcher.message().payload == b"online"
        devices[-1].disconnect()
        for device in devices:
            device.close()
