#!/usr/bin/env python3
"""What sessions cost whose clients are away: a store of them is made, then the broker is started on it.

    tests/support/nodes/away_store.py [--sessions 100000] [--megabytes 0] [--one-topic] [--keep DIR]

Each session has one subscription of QoS 1, to a topic of its own or all to the same, and its share of the messages. Says
the memory of the broker before and after, and how long a start takes until CONNACK. Reads $MAINSPRING_BIN.
"""
import argparse
import os
import pathlib
import selectors
import shutil
import socket
import subprocess
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2]))
from support.mqtt.mqtt_raw import PUBACK, connect, disconnect, publish, subscribe  # noqa: E402

AT_ONCE = 400     # clients
WINDOW = 256      # messages
FOREVER = [("session_expiry_interval", 0xFFFFFFFF)]


class Node:
    def __init__(self, folder):
        self.folder = folder
        self.process = None

    def start(self):
        """Seconds until a client has its CONNACK."""
        (self.folder / "listeners").unlink(missing_ok=True)
        since = time.monotonic()
        self.process = subprocess.Popen(
            [os.environ["MAINSPRING_BIN"], "--data", self.folder, "--set", "listeners.tcp.default.bind=127.0.0.1:0",
             "--set", "listeners.ssl.default.enable=false", "--set", "listeners.ws.default.enable=false",
             "--set", "listeners.wss.default.enable=false", "--set", "durable.disk_reserve_percent=0"],
            stdout=open(self.folder / "out", "ab"), stderr=subprocess.STDOUT)
        while True:
            try:
                text = (self.folder / "listeners").read_text()
                self.port = int(text.split("127.0.0.1:")[1].split()[0])
                with socket.create_connection(("127.0.0.1", self.port), timeout=60) as s:
                    s.sendall(connect("first", 5))
                    assert s.recv(4)[0] == 0x20
                return time.monotonic() - since
            except (OSError, IndexError):
                assert self.process.poll() is None, (self.folder / "out").read_text()[-2000:]
                time.sleep(0.002)

    def stop(self, how="terminate"):
        getattr(self.process, how)()
        self.process.wait()

    def memory(self):
        """Bytes of its own, when it has come to rest."""
        last = None
        while True:
            status = pathlib.Path(f"/proc/{self.process.pid}/status").read_text()
            now = next(int(line.split()[1]) for line in status.splitlines() if line.startswith("RssAnon")) * 1024
            if last is not None and abs(now - last) < 1 << 18:
                return now
            last = now
            time.sleep(3)


def make_sessions(port, count, topic):
    """Each says all it has to say at once, and closes when SUBACK is there."""
    selector = selectors.DefaultSelector()
    begun = done = 0
    while done < count:
        while begun < count and begun - done < AT_ONCE:
            s = socket.create_connection(("127.0.0.1", port))
            s.sendall(connect(f"client-{begun:08}", 5, clean=False, properties=FOREVER) +
                      subscribe(1, [(topic(begun), 1)], 5))
            selector.register(s, selectors.EVENT_READ, bytearray())
            begun += 1
        for key, _ in selector.select():
            key.data.extend(key.fileobj.recv(4096))
            if b"\x90\x04" in key.data or not key.data:
                selector.unregister(key.fileobj)
                key.fileobj.sendall(disconnect())
                key.fileobj.close()
                done += 1


def make_backlog(port, messages, size, topic):
    with socket.create_connection(("127.0.0.1", port)) as s:
        s.sendall(connect("writer", 5))
        s.recv(4096)
        waiting, text = 0, os.urandom(size)
        for i in range(messages):
            s.sendall(publish(topic(i), text, 1, i % 60000 + 1, 5))
            waiting += 1
            while waiting >= WINDOW:
                waiting -= s.recv(65536).count(bytes([PUBACK << 4]))


def main():
    p = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    p.add_argument("--sessions", type=int, default=100000)
    p.add_argument("--megabytes", type=int, default=0)
    p.add_argument("--one-topic", action="store_true")
    p.add_argument("--keep", type=pathlib.Path, help="where the store is made, and left")
    a = p.parse_args()
    folder = a.keep or pathlib.Path(tempfile.mkdtemp(prefix="away-"))
    folder.mkdir(exist_ok=True)
    topic = (lambda _: "plant/all") if a.one_topic else (lambda i: f"plant/{i % a.sessions:08}/state")
    node = Node(folder)
    try:
        print(f"start on an empty store: {node.start():.2f} s")
        idle = node.memory()
        since = time.monotonic()
        make_sessions(node.port, a.sessions, topic)
        print(f"{a.sessions} sessions made in {time.monotonic() - since:.0f} s")
        node.stop("kill")
        print(f"start after kill -9: {node.start():.2f} s")
        since = time.monotonic()
        node.stop()
        print(f"orderly stop: {time.monotonic() - since:.2f} s")
        print(f"start after it: {node.start():.2f} s")
        print(f"memory of each: {(node.memory() - idle) / a.sessions:.0f} bytes")
        if a.megabytes:
            messages = max(a.sessions, a.megabytes * 16)
            make_backlog(node.port, messages, a.megabytes * 1000000 // messages, topic)
            node.stop("kill")
            print(f"start after kill -9 with {a.megabytes} MB of messages: {node.start():.2f} s")
            print(f"memory of each: {(node.memory() - idle) / a.sessions:.0f} bytes")
        node.stop()
    finally:
        if node.process and node.process.poll() is None:
            node.process.kill()
        if not a.keep:
            shutil.rmtree(folder, ignore_errors=True)


if __name__ == "__main__":
    main()
