"""What tests of the section `devices` share: a subscriber that sorts readings by topic, commands, and the driver processes."""
import json
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path

from support.mqtt.mqtt_raw import disconnect, publish
from support.nodes.edge import mqtt
from support.waiting import eventually

# Writers need a user name that a password has proved.
USERS = """authentication = [{ mechanism = password_based, backend = static
  users = [{ username = scada, password = pw }, { username = guest, password = pw }, { username = "link:cloud", password = pw }] }]
listeners.tcp.open { bind = "127.0.0.1:0", enable_authn = false }
"""


def login(broker, client_id, topic=None, username="scada", **how):
    return mqtt(broker.port(), client_id, topic, username=username, password="pw", **how)


class Watcher:
    """Takes the JSON messages of a subscribed client, in order for each topic."""

    def __init__(self, client):
        self.client, self.waiting = client, defaultdict(list)

    def next(self, topic):
        deadline = time.monotonic() + 60
        while not self.waiting[topic]:
            assert time.monotonic() < deadline, f"nothing on {topic}"
            m = self.client.message()
            self.waiting[m.topic].append(json.loads(m.payload))
        return self.waiting[topic].pop(0)

    def until(self, topic, **wanted):
        """The next message with these members."""
        deadline = time.monotonic() + 60
        while not wanted.items() <= (message := self.next(topic)).items():
            assert time.monotonic() < deadline, f"no {wanted} on {topic}; the last was {message}"
        return message


def command(command_id, tag, value, in_seconds=600, **fields):
    return json.dumps({"id": command_id, "tag": tag, "value": value, "exp": int((time.time() + in_seconds) * 1000), **fields}).encode()


def recipe(command_id, writes, in_seconds=600, **fields):
    """writes: pairs of a tag and its value."""
    listed = [{"tag": tag, "value": value} for tag, value in writes]
    return json.dumps({"id": command_id, "writes": listed, "exp": int((time.time() + in_seconds) * 1000), **fields}).encode()


def send_and_hang_up(broker, username, topic, payload):
    """At QoS 2 in a durable session. The connection ends before PUBREC, which leaves an unconfirmed receipt."""
    sender = login(broker, "sender", username=username, version=4, clean=False)
    sender.send_bytes(publish(topic, payload, 2, 7) + disconnect())
    eventually(lambda: not sender.is_open())


def resend(broker, username, topic, payload):
    with login(broker, "sender", username=username, version=4, clean=False) as sender:
        sender.publish(topic, payload, 2, packet_id=7, dup=True)


def without_times(reading):
    return {key: value for key, value in reading.items() if key not in ("ts", "received")}


def thread_files(broker, name):
    """The text of that file in /proc for each thread."""
    texts = []
    for task in Path(f"/proc/{broker.pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):    # the thread has ended
            texts.append((task / name).read_text())
    return texts


def driver_pids(broker):
    return [int(pid) for text in thread_files(broker, "children") for pid in text.split()]


def add_devices(broker, text):
    """By a reload, so that a subscriber sees the first readings."""
    before = broker.log_text().count(" reloaded ")
    broker.change("profile = legacy", f"profile = legacy\n{text}\n")
    eventually(lambda: broker.log_text().count(" reloaded ") > before)
