"""WebSocket (RFC 6455) as bytes, for tests of what is carried in it.

    ws = WebSocket(port, path="/mqtt", protocols=["mqtt"])
    assert ws.status == 101 and ws.header("sec-websocket-protocol") == "mqtt"
    ws.send(frame(BINARY, mqtt_raw.connect("me")))
    opcode, payload = ws.recv_frame()

frame() checks nothing, so that a test can build what no client would send.
`Stream` puts the MQTT client of mqtt_raw on top: every send is one frame.
"""
import base64
import collections
import hashlib
import os
import socket
import struct
import time

from support.mqtt.mqtt_raw import TIMEOUT, Client, Closed, Silence, parse

CONTINUATION, TEXT, BINARY, CLOSE, PING, PONG = 0, 1, 2, 8, 9, 10
GUID = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"


def frame(opcode, payload=b"", *, fin=True, masked=True, rsv=0):
    """One frame, masked as a client must."""
    head = bytes([(0x80 if fin else 0) | rsv << 4 | opcode])
    mask_bit = 0x80 if masked else 0
    size = len(payload)
    if size < 126:
        head += bytes([mask_bit | size])
    elif size < 65536:
        head += bytes([mask_bit | 126]) + struct.pack(">H", size)
    else:
        head += bytes([mask_bit | 127]) + struct.pack(">Q", size)
    if not masked:
        return head + payload
    key = os.urandom(4)
    pad = (key * (size // 4 + 1))[:size]
    return head + key + (int.from_bytes(payload, "big") ^ int.from_bytes(pad, "big")).to_bytes(size, "big")


class WebSocket:
    """One connection, with the upgrade done; `status` is the answer's, whatever it is."""

    def __init__(self, port, *, path="/mqtt", protocols=("mqtt",), host="127.0.0.1", tls=None, timeout=TIMEOUT,
                 headers=(), behind=b""):
        self.timeout = timeout
        self.sock = socket.create_connection((host, port), timeout=timeout)
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls is not None:
            self.sock = tls.wrap_socket(self.sock, server_hostname="localhost")
        self._buffer = b""
        self.key = base64.b64encode(os.urandom(16))
        lines = [f"GET {path} HTTP/1.1", f"Host: localhost:{port}", "Upgrade: websocket", "Connection: Upgrade",
                 f"Sec-WebSocket-Key: {self.key.decode()}", "Sec-WebSocket-Version: 13"]
        if protocols:
            lines.append("Sec-WebSocket-Protocol: " + ", ".join(protocols))
        lines += [f"{name}: {value}" for name, value in headers]
        self.sock.sendall(("\r\n".join(lines) + "\r\n\r\n").encode() + behind)
        self._read_answer()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def _fill(self, deadline):
        left = deadline - time.monotonic()
        if left <= 0:
            raise Silence("nothing came")
        self.sock.settimeout(left)
        try:
            data = self.sock.recv(65536)
        except TimeoutError:
            raise Silence("nothing came") from None
        except (ConnectionResetError, BrokenPipeError):
            data = b""
        if not data:
            raise Closed("the broker closed the connection")
        self._buffer += data

    def _read_answer(self):
        deadline = time.monotonic() + self.timeout
        try:
            while b"\r\n\r\n" not in self._buffer:
                self._fill(deadline)
        except Closed:
            self.status, self.headers = None, {}    # refused by closing
            return
        head, self._buffer = self._buffer.split(b"\r\n\r\n", 1)
        first, *rest = head.decode("latin-1").split("\r\n")
        self.status = int(first.split()[1])
        self.headers = {name.strip().lower(): value.strip() for name, _, value in (l.partition(":") for l in rest)}
        if self.status == 101:
            accept = base64.b64encode(hashlib.sha1(self.key + GUID).digest()).decode()
            assert self.header("sec-websocket-accept") == accept, self.headers

    def header(self, name):
        return self.headers.get(name.lower())

    def send(self, *chunks):
        self.sock.settimeout(self.timeout)    # not what is left of the last one's patience who read
        try:
            self.sock.sendall(b"".join(chunks))
        except (BrokenPipeError, ConnectionResetError):
            pass

    def _take(self, count, deadline):
        while len(self._buffer) < count:
            self._fill(deadline)
        taken, self._buffer = self._buffer[:count], self._buffer[count:]
        return taken

    def recv_frame(self, timeout=None):
        """(opcode, payload) of the next frame. A server does not mask and here does not fragment control frames."""
        deadline = time.monotonic() + (self.timeout if timeout is None else timeout)
        first, second = self._take(2, deadline)
        assert not second & 0x80, "a server must not mask"
        assert not first & 0x70, f"reserved bits in {first:#x}"
        size = second & 0x7F
        if size == 126:
            size = struct.unpack(">H", self._take(2, deadline))[0]
        elif size == 127:
            size = struct.unpack(">Q", self._take(8, deadline))[0]
        opcode = first & 0x0F
        assert opcode < 8 or (first & 0x80 and size < 126), "a fragmented or long control frame"
        return opcode, self._take(size, deadline)

    def expect_close(self, timeout=None):
        """Reads until the connection is closed; the status of the close frame, None if there was none."""
        status = None
        while True:
            try:
                opcode, payload = self.recv_frame(timeout)
            except Closed:
                return status
            if opcode == CLOSE and len(payload) >= 2:
                status = struct.unpack(">H", payload[:2])[0]

    def close(self):
        self.sock.close()


class Stream(Client):
    """The MQTT client of mqtt_raw over a WebSocket: each send_bytes() is one binary frame."""

    def __init__(self, port, version=5, *, timeout=TIMEOUT, tls=None, **how):
        self.ws = WebSocket(port, tls=tls, timeout=timeout, **how)
        assert self.ws.status == 101, f"upgrade refused: {self.ws.status}"
        self._adopt(version, timeout)

    def _adopt(self, version, timeout):
        self.version, self.timeout, self.sock = version, timeout, self.ws.sock
        self.inbox = collections.deque()
        self.client_id = self.connack = None
        self._buffer, self._last_id = b"", 0

    def send_bytes(self, *chunks):
        self.ws.send(frame(BINARY, b"".join(chunks)))

    def send_frames(self, *frames):
        self.ws.send(*frames)

    def _recv(self, timeout):
        deadline = time.monotonic() + (self.timeout if timeout is None else timeout)
        while not (size := self._whole_packet()):
            opcode, payload = self.ws.recv_frame(max(deadline - time.monotonic(), 0.001))
            if opcode == CLOSE:
                raise Closed("the broker sent a close frame")
            if opcode == PING:
                self.ws.send(frame(PONG, payload))
            elif opcode in (BINARY, CONTINUATION):
                self._buffer += payload
        raw, self._buffer = self._buffer[:size], self._buffer[size:]
        return parse(raw, self.version)
