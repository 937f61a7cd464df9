"""A broker whose devices come and go by reload, and a client that records what one device publishes.

    with Station() as station, station.reading(lambda name, topic: plc.device(name, topic, {"speed": "Line.Speed"})) as device:
        device.until("speed", value=12.5)
"""
import itertools
import json
import signal
import time
from collections import defaultdict
from contextlib import contextmanager

from support.mqtt.mqtt_raw import Client
from support.nodes.broker import Broker
from support.nodes.devices import driver_pids
from support.waiting import eventually


class Recorder:
    """`seen` has the messages by the last level of their topic, and the readings of batches by their tag."""

    def __init__(self, client, name, topic):
        self.client, self.name, self.topic = client, name, topic
        self.seen, self._looked_at, self._ids = defaultdict(list), defaultdict(int), itertools.count()
        assert client.subscribe(f"{topic}/#", qos=2).codes == [2]

    def _receive(self):
        m = self.client.message()
        if m.topic.endswith("/block"):    # binary, and kept as TAG/block
            return self.seen[m.topic.removeprefix(f"{self.topic}/")].append(m.payload)
        level, payload = m.topic.rpartition("/")[2], json.loads(m.payload)
        assert m.qos == 2 or level not in ("alarm", "cmd_resp"), m.topic
        for reading in payload["readings"] if level == "data" else ():
            self.seen[reading["tag"]].append(reading)
        self.seen[level].append(payload)

    def until(self, level, test=lambda _: True, **fields):
        """The first message on that level, after the one that the last call returned, which has these fields and passes the test.

        A repeat without a gap may come at any time, so it counts only if `repeat` is one of the fields."""
        deadline = time.monotonic() + 90
        while True:
            while self._looked_at[level] < len(self.seen[level]):
                message = self.seen[level][self._looked_at[level]]
                self._looked_at[level] += 1
                if isinstance(message, dict) and message.get("repeat") and "gap" not in message and "repeat" not in fields:
                    continue
                if all(key in message and message[key] == value for key, value in fields.items()) and test(message):
                    return message
            try:
                assert time.monotonic() < deadline
                self._receive()
            except (AssertionError, TimeoutError) as error:
                raise AssertionError(f"no {fields} on {level}: {self.seen[level][-5:]}, state {self.seen['state']}") from error

    def command(self, tag, *value):
        """Returns the answer."""
        key = f"{self.name}-{next(self._ids)}"
        command = {"id": key, "tag": tag, "exp": int(time.time() * 1000) + 600_000} | ({"value": value[0]} if value else {})
        self.client.publish(f"{self.topic}/cmd", json.dumps(command).encode())
        return self.until("cmd_resp", id=key)


def new_values(readings):
    """Without bad readings and repeats."""
    return [r for r in readings if r["quality"] != "bad" and not r.get("repeat")]


class Station(Broker):
    def __init__(self, conf=""):
        super().__init__("node.workers = 1\ndurable.shards = 1\nlog.console.level = info\n" + conf)
        users = self.folder / "users.csv"
        users.write_text("user_id,password,is_superuser\nscada,secret,false\n")
        self._base = self.conf_file.read_text() + f"""authentication = [{{ mechanism = password_based, backend = built_in_database
            bootstrap_file = "{users}", bootstrap_type = plain }}]\n"""
        self.write_conf(self._base)
        self._numbers = itertools.count()

    def configure(self, devices):
        self.write_conf(self._base + devices)
        self.process.send_signal(signal.SIGHUP)

    @contextmanager
    def reading(self, conf_of):
        """conf_of(name, topic) gives the configuration."""
        name = f"plc{next(self._numbers)}"
        with Client(self.port(), 5, timeout=60) as client:
            assert client.connect(name, username="scada", password=b"secret", keepalive=0).code == 0
            recorder = Recorder(client, name, f"plant/{name}")
            self.configure(conf_of(name, recorder.topic))
            try:
                yield recorder
            finally:
                self.configure("")
                eventually(lambda: not driver_pids(self))    # or the next test would see this device's sessions and requests
