"""A Sparkplug B host on Eclipse Tahu's sparkplug-payload, which checks every message, and a writer of payloads that checks nothing."""
import json
import queue
import signal
import struct
import subprocess
import threading
from pathlib import Path

from support.nodes.broker import _die_with_parent

HOST = Path(__file__).resolve().parents[1] / "js/sparkplug_host.js"
INT_VALUE, LONG_VALUE, FLOAT_VALUE, DOUBLE_VALUE, BOOLEAN_VALUE, STRING_VALUE = range(10, 16)    # fields of a metric
IS_NULL = 7


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def field(number, value):
    if isinstance(value, bytes):
        return varint(number << 3 | 2) + varint(len(value)) + value
    return varint(number << 3) + varint(value)


def one_metric(name, datatype, value_field, value):
    """A payload. datatype 0: it has none. An integer is as on the wire, so it is not negative."""
    if value_field in (FLOAT_VALUE, DOUBLE_VALUE):
        wire, form = (5, "<f") if value_field == FLOAT_VALUE else (1, "<d")
        data = varint(value_field << 3 | wire) + struct.pack(form, value)
    else:
        data = field(value_field, value.encode() if value_field == STRING_VALUE else value)
    return field(2, field(1, name.encode()) + (field(4, datatype) if datatype else b"") + data)


class Host:
    def __init__(self, port, *credentials):
        self._process = subprocess.Popen(["node", HOST, str(port), *credentials], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                         text=True, preexec_fn=_die_with_parent)
        self._lines, self.seen = queue.SimpleQueue(), []
        threading.Thread(target=lambda: [self._lines.put(line) for line in self._process.stdout], daemon=True).start()

    def __enter__(self):
        assert self._lines.get(timeout=60) == "{}\n"
        return self

    def __exit__(self, *_):
        self._process.kill()
        self._process.wait()

    def send(self, **message):
        print(json.dumps(message), file=self._process.stdin, flush=True)

    def go_on(self):
        self._process.send_signal(signal.SIGCONT)

    def ask_for_rebirth(self):
        self.send(topic="spBv1.0/plant/NCMD/line1", metrics=[{"name": "Node Control/Rebirth", "type": "Boolean", "value": True}])

    def next(self):
        message = json.loads(self._lines.get(timeout=60))
        self.seen.append(message)
        assert not message["faults"], self.seen[-5:]
        return message

    def until(self, verb, device=None, **values):
        """The metrics, by name, of the next such message that has these values."""
        while True:
            message = self.next()
            metrics = {m["name"]: m for m in message["metrics"]}
            if (message["verb"] in verb.split() and device in (None, message.get("device"))
                    and values.items() <= {name: m["value"] for name, m in metrics.items()}.items()):
                return metrics

    def history(self, tag="speed"):
        return [m["value"] for message in self.seen for m in message["metrics"] if m["historical"] and m["name"] == tag]
