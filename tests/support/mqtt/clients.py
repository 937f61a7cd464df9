"""Client libraries that people use, behind one small interface, so that a scenario is written once.

    c = client("mqtt.js", server, "wss", version=5, client_id="me")
    c.connect()
    c.subscribe("a/#", qos=1)
    c.publish("a/b", "hello", qos=1)
    assert c.message().payload == "hello"

A client is one process (or, for Paho Python, one object with its own thread);
close() ends it whatever state it is in. Payloads are text.
"""
import atexit
import itertools
import json
import queue
import signal
import subprocess
import tempfile
import threading
import time
from dataclasses import dataclass, field
from pathlib import Path

import paho.mqtt.client as paho
import pytest
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

from support.nodes.broker import certificates, tools_folder

JS = Path(__file__).resolve().parents[1] / "js"
TIMEOUT = 60.0    # seconds anything awaited may take; sanitizer builds are slow, and Node takes long to start
V31, V311, V5 = 3, 4, 5
DEFAULTS = 0    # as a version: Paho and MQTT.js choose it, and keep their other defaults too


@dataclass
class Message:
    topic: str
    payload: str
    qos: int
    retain: bool
    user_properties: list = field(default_factory=list)
    expiry: int = None


class Client:
    """What is common: settings, and a queue of what came. session_present is None where the library does not tell."""

    def __init__(self, server, transport, *, client_id, version=V5, clean=True, expiry=0, will=None, cert=False,
                 username=None, password=None, keepalive=60):
        """will = dict(topic=, payload=, qos=0, retain=False); cert: present the client certificate."""
        self.server, self.transport = server, transport
        self.client_id, self.version, self.clean, self.expiry = client_id, version, clean, expiry
        self.will, self.cert, self.keepalive = will, cert, keepalive
        self.username, self.password = username, password
        self.session_present = None
        self._messages = queue.Queue()
        self._ended = queue.Queue()

    @property
    def port(self):
        return self.server.port(f"{self.transport}:default")

    @property
    def is_tls(self):
        return self.transport in ("ssl", "wss")

    @property
    def certificates(self):
        """Those of all brokers of the tests, unless the server has its own."""
        return getattr(self.server, "certificates", None) or certificates()

    def message(self, timeout=TIMEOUT):
        try:
            return self._messages.get(timeout=timeout)
        except queue.Empty:
            raise AssertionError(f"{self.client_id}: no message within {timeout} s") from None

    def messages(self, count):
        return [self.message() for _ in range(count)]

    def nothing(self, seconds=0.3):
        try:
            m = self._messages.get(timeout=seconds)
        except queue.Empty:
            return
        raise AssertionError(f"{self.client_id}: awaited nothing, came {m}")

    def waiting(self):
        """How many messages have come and were not read."""
        return self._messages.qsize()

    def ended(self, timeout=TIMEOUT):
        """Waits until the broker has closed the connection; the reason code, where the library tells it."""
        try:
            return self._ended.get(timeout=timeout)
        except queue.Empty:
            raise AssertionError(f"{self.client_id}: the connection stays open") from None

    def is_connected(self):
        return self._ended.empty()


# --- processes that speak JSON lines: Paho C, MQTT.js -----------------------


class _ProcessClient(Client):
    def _command(self):
        raise NotImplementedError

    def _start(self):
        self._replies = queue.Queue()
        self._process = subprocess.Popen(self._command(), stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                         text=True, bufsize=1)
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self):
        for line in self._process.stdout:
            self._hear(json.loads(line))
        self._replies.put({"error": "the client process ended"})

    def _hear(self, said):
        event = said.pop("event", None)
        if event == "message":
            said["user_properties"] = [tuple(p) for p in said.get("user_properties", [])]
            self._messages.put(Message(**said))
        elif event == "ended":
            self._ended.put(said["code"])
        else:
            self._replies.put(said)

    def _ask(self, op, **what):
        self._process.stdin.write(json.dumps({"op": op, **what}) + "\n")
        self._process.stdin.flush()
        try:
            reply = self._replies.get(timeout=TIMEOUT)
        except queue.Empty:
            raise AssertionError(f"{self.client_id}: {op} is not done after {TIMEOUT} s") from None
        if "error" in reply:
            raise ConnectionError(f"{self.client_id}: {op}: {reply['error']}")
        return reply

    def connect(self):
        self._start()
        tls = {}
        if self.is_tls:
            certs = self.certificates
            tls["ca"] = str(certs.ca)
            if self.cert:
                tls.update(cert=str(certs.client_cert), key=str(certs.client_key))
        will = {"qos": 0, "retain": False, **self.will} if self.will else None
        reply = self._ask("connect", transport=self.transport, port=self.port, version=self.version, will=will,
                          client_id=self.client_id, clean=self.clean, expiry=self.expiry, keepalive=self.keepalive,
                          username=self.username, password=self.password, **tls)
        self.session_present = reply["session_present"]
        return self

    def subscribe(self, topic_filter, qos=0):
        return self._ask("subscribe", filter=topic_filter, qos=qos)["code"]

    def publish(self, topic, payload, qos=0, *, retain=False, user_properties=(), expiry=0):
        self._ask("publish", topic=topic, payload=payload, qos=qos, retain=retain, expiry=expiry,
                  user_properties=list(map(list, user_properties)))

    def disconnect(self):
        self._ask("disconnect")
        self.close()

    def drop(self):
        """Gone without a DISCONNECT."""
        self.close()

    def close(self):
        if hasattr(self, "_process"):
            self._process.kill()
            self._process.wait()
            self._reader.join()
            self._process.stdin.close()
            self._process.stdout.close()
            del self._process


class PahoC(_ProcessClient):
    @property
    def port(self):
        """Over WebSocket the listener that puts one packet in a frame, if there is one; see conftest.py."""
        single = f"{self.transport}:single"
        has_it = single in (self.server.data_dir / "listeners").read_text()
        return self.server.port(single) if has_it else super().port

    def _command(self):
        program = tools_folder() / "tests" / "paho_c_client"
        if not program.exists():
            pytest.skip(f"{program} is not built")
        return [program]


class MqttJs(_ProcessClient):
    """All of them live in one process, which is there until the tests end."""
    _node = None
    _by_number = {}
    _numbers = itertools.count(1)

    def _start(self):
        if MqttJs._node is None or MqttJs._node.poll() is not None:
            MqttJs._start_node()
        self._process = MqttJs._node
        self._replies = queue.Queue()
        self._number = next(self._numbers)
        self._by_number[self._number] = self

    @staticmethod
    def _start_node():
        if not (JS / "node_modules").is_dir():
            pytest.skip("MQTT.js is not installed: npm ci in tests/support/js")
        node = subprocess.Popen(["node", JS / "client.js"], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                text=True, bufsize=1)
        atexit.register(node.kill)
        MqttJs._node = node
        threading.Thread(target=MqttJs._read_all, args=(node.stdout,), daemon=True).start()

    @staticmethod
    def _read_all(output):
        for line in output:
            said = json.loads(line)
            client = MqttJs._by_number.get(said.pop("client"))
            if client:
                client._hear(said)
        for client in list(MqttJs._by_number.values()):
            client._replies.put({"error": "the client process ended"})

    def _ask(self, op, **what):
        return super()._ask(op, client=self._number, **what)

    def close(self):
        if hasattr(self, "_process"):
            try:
                self._ask("close")
            except (AssertionError, OSError):
                self._process.kill()    # the next client starts another
            self._by_number.pop(self._number)
            del self._process


# --- Paho Python -------------------------------------------------------------


class PahoPython(Client):
    PROTOCOL = {V31: paho.MQTTv31, V311: paho.MQTTv311, V5: paho.MQTTv5}

    def connect(self):
        kind = "websockets" if self.transport in ("ws", "wss") else "tcp"
        clean = {} if self.version == V5 else {"clean_session": self.clean}
        self._client = c = paho.Client() if self.version == DEFAULTS else paho.Client(
            client_id=self.client_id, protocol=self.PROTOCOL[self.version], transport=kind,
            reconnect_on_failure=False, **clean)    # else it takes its session back a second later
        self._answers = queue.Queue()
        c.on_connect = lambda _c, _u, flags, code, *_p: self._answers.put((code, bool(flags["session present"])))
        c.on_subscribe = lambda _c, _u, _m, granted, *_p: self._answers.put(granted[0])
        c.on_publish = lambda _c, _u, mid: self._answers.put(mid)
        c.on_disconnect = lambda _c, _u, code, *_p: self._end(code if isinstance(code, int) else code.value)
        c.on_message = lambda _c, _u, m: self._messages.put(self._seen(m))
        if kind == "websockets":
            c.ws_set_options(path="/mqtt")
        if self.is_tls:
            certs = self.certificates
            c.tls_set(str(certs.ca), *((str(certs.client_cert), str(certs.client_key)) if self.cert else ()))
        if self.will:
            c.will_set(self.will["topic"], self.will["payload"], self.will.get("qos", 0), self.will.get("retain", False))
        if self.username:
            c.username_pw_set(self.username, self.password)
        if self.version == V5:
            properties = Properties(PacketTypes.CONNECT)
            properties.SessionExpiryInterval = self.expiry
            c.connect("localhost", self.port, self.keepalive, clean_start=self.clean, properties=properties)
        else:
            c.connect("localhost", self.port, self.keepalive)
        c.loop_start()
        code, self.session_present = self._answer("connect")
        code = code if isinstance(code, int) else code.value
        if code != 0:
            raise ConnectionError(f"{self.client_id}: connect: reason code {code}")
        return self

    def _end(self, code):
        self._ended.put(code)
        self._answers.put(None)    # whoever waits for one waits in vain

    def _answer(self, what):
        deadline = time.monotonic() + TIMEOUT
        while True:
            try:
                answer = self._answers.get(timeout=0.1)
            except queue.Empty:
                if not self._client._thread.is_alive():    # an error of TLS ends it without a word
                    raise ConnectionError(f"{self.client_id}: {what}: the client's thread ended") from None
                if time.monotonic() > deadline:
                    raise ConnectionError(f"{self.client_id}: {what} is not done after {TIMEOUT} s") from None
                continue
            if answer is None:
                raise ConnectionError(f"{self.client_id}: {what}: the connection ended")
            return answer

    @staticmethod
    def _seen(m):
        properties = getattr(m, "properties", None)
        return Message(m.topic, m.payload.decode(), m.qos, bool(m.retain),
                       list(getattr(properties, "UserProperty", ())),
                       getattr(properties, "MessageExpiryInterval", None))

    def subscribe(self, topic_filter, qos=0):
        self._client.subscribe(topic_filter, qos)
        granted = self._answer("subscribe")
        return granted if isinstance(granted, int) else granted.value

    def publish(self, topic, payload, qos=0, *, retain=False, user_properties=(), expiry=0):
        properties = None
        if self.version == V5:
            properties = Properties(PacketTypes.PUBLISH)
            if user_properties:
                properties.UserProperty = list(user_properties)
            if expiry:
                properties.MessageExpiryInterval = expiry
        self._client.publish(topic, payload, qos, retain, properties)
        self._answer("publish")

    def disconnect(self):
        self._client.disconnect()
        self.ended()
        self.close()

    def drop(self):
        """Gone without a DISCONNECT."""
        self.close()

    def close(self):
        if hasattr(self, "_client"):
            sock, thread = self._client.socket(), self._client._thread
            self._client.on_disconnect = None
            self._client.disconnect = lambda *a, **k: None    # __del__ must not say goodbye either
            self._client._thread_terminate = True    # and wake the thread, which else looks once a second
            if self._client._sockpairW:
                self._client._sockpairW.send(b"0")
            if thread:    # loop_stop() of paho 2 fails if the thread ends during the call
                thread.join()
            if sock:
                sock.close()
            del self._client


# --- mosquitto_sub and mosquitto_pub ------------------------------------------


class Mosquitto(Client):
    """mosquitto_sub runs from the subscribe on; each publish is one mosquitto_pub."""

    def connect(self):
        return self

    def _arguments(self, client_id):
        args = ["-h", "localhost", "-p", str(self.port), "-i", client_id, "-k", str(self.keepalive),
                "-V", {V31: "mqttv31", V311: "mqttv311", V5: "mqttv5"}[self.version]]
        if self.is_tls:
            certs = self.certificates
            args += ["--cafile", certs.ca]
            if self.cert:
                args += ["--cert", certs.client_cert, "--key", certs.client_key]
        if self.username:
            args += ["-u", self.username, "-P", self.password]
        return args

    def _will(self):
        if not self.will:
            return []
        return ["--will-topic", self.will["topic"], "--will-payload", self.will["payload"],
                "--will-qos", str(self.will.get("qos", 0)), *(["--will-retain"] if self.will.get("retain") else [])]

    def subscribe(self, topic_filter, qos=0):
        """-d also prints what is exchanged; messages are the lines that are JSON. stdbuf: it would keep them to itself."""
        granted = queue.Queue()
        self._printed = []
        args = ["stdbuf", "-oL", "mosquitto_sub", *self._arguments(self.client_id), *self._will(), "-d", "-F", "%j",
                "-t", topic_filter, "-q", str(qos)]
        if not self.clean:
            args.append("-c")
        if self.version == V5 and self.expiry:
            args += ["-x", str(self.expiry)]
        self._process = subprocess.Popen(args, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                                         stderr=subprocess.STDOUT, text=True)
        self._reader = threading.Thread(target=self._read, args=(self._process.stdout, granted), daemon=True)
        self._reader.start()
        try:
            code = granted.get(timeout=TIMEOUT)
        except queue.Empty:
            code = None
        if code is None:
            raise ConnectionError(f"{self.client_id}: mosquitto_sub did not subscribe: {''.join(self._printed)}")
        return code

    def _read(self, output, granted):
        for line in output:
            self._printed.append(line[:200])
            if line.startswith("{"):
                said = json.loads(line)
                properties = said.get("properties", {})
                pairs = properties.get("user-properties", {})
                pairs = [tuple(p.items())[0] for p in pairs] if isinstance(pairs, list) else list(pairs.items())
                self._messages.put(Message(said["topic"], said["payload"], said["qos"], bool(said["retain"]), pairs,
                                           properties.get("message-expiry-interval")))
            elif line.startswith("Subscribed (mid:"):
                granted.put(int(line.rsplit(":", 1)[1]))
            elif "received DISCONNECT" in line:
                self._ended.put(int(line.rsplit("(", 1)[1].rstrip(")\n")))
        granted.put(None)
        self._ended.put(None)

    def publish(self, topic, payload, qos=0, *, retain=False, user_properties=(), expiry=0):
        args = ["mosquitto_pub", *self._arguments(f"{self.client_id}-pub"), "-t", topic, "-q", str(qos)]
        if retain:
            args.append("-r")
        for name, value in user_properties:
            args += ["-D", "publish", "user-property", name, value]
        if expiry:
            args += ["-D", "publish", "message-expiry-interval", str(expiry)]
        with tempfile.NamedTemporaryFile("w") as file:    # the command line has no room for a megabyte
            file.write(payload)
            file.flush()
            args += ["-f", file.name] if payload else ["-n"]
            done = subprocess.run(args, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT)
        if done.returncode != 0:
            raise ConnectionError(f"{self.client_id}: mosquitto_pub: {done.returncode} {done.stderr.strip()}")

    def _end(self, how):
        if hasattr(self, "_process"):
            self._process.send_signal(how)
            self._process.wait(TIMEOUT)
            self._reader.join()
            self._process.stdout.close()
            del self._process

    def disconnect(self):
        """mosquitto_sub says DISCONNECT on SIGTERM; over 5.0 it then asks for its will to be published."""
        self._end(signal.SIGTERM)

    def drop(self):
        """Gone without a DISCONNECT."""
        self._end(signal.SIGKILL)

    close = drop


KINDS = {"mosquitto": Mosquitto, "paho-python": PahoPython, "paho-c": PahoC, "mqtt.js": MqttJs}
TRANSPORTS = {
    "mosquitto": ("tcp", "ssl"),    # Debian 12's, 2.0.11, do not speak WebSocket
    "paho-python": ("tcp", "ssl", "ws", "wss"),
    "paho-c": ("tcp", "ssl", "ws", "wss"),
    "mqtt.js": ("tcp", "ssl", "ws", "wss"),
}
EVERY_WAY = [(kind, transport) for kind, transports in TRANSPORTS.items() for transport in transports]
