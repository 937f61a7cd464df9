"""TLS and SASL in front of librdkafka's mock cluster, which has neither.

    with KafkaServer() as kafka, KafkaFront(kafka.address, {"plant": "secret"}) as front:
        ... front.address, front.known: who has logged in, and how

It ends TLS, asks for a name and a password (PLAIN, SCRAM-SHA-256, SCRAM-SHA-512), and passes on what comes then. Where the
cluster says where it is, the front's address stands in its place: both are as long.
"""
import base64
import hashlib
import hmac
import os
import select
import socket
import ssl
import struct
import threading

from support.nodes.broker import certificates

HANDSHAKE, API_VERSIONS, AUTHENTICATE = 17, 18, 36
PRODUCE, PRODUCE_VERSION = 0, 7    # inspect() does not read the compact encoding of later versions
UNSUPPORTED_MECHANISM, UNSUPPORTED_VERSION, REFUSED = 33, 35, 58
HASHES = {"SCRAM-SHA-256": "sha256", "SCRAM-SHA-512": "sha512"}
ROUNDS = 4096


class Scram:
    """The server's side of RFC 5802: answer() to each message; `user` when it is over. ValueError: wrong."""

    def __init__(self, mechanism, users):
        self.hash, self.users, self.user, self.first = HASHES[mechanism], users, None, None

    def _mac(self, key, text):
        return hmac.new(key, text, self.hash).digest()

    def answer(self, message):
        if self.first is None:
            self.bare = message.split(b",", 2)[2]
            fields = dict(part.split(b"=", 1) for part in self.bare.split(b","))
            self.name, self.salt = fields[b"n"].decode(), os.urandom(12)
            nonce = fields[b"r"] + base64.b64encode(os.urandom(12))
            self.first = b"r=%s,s=%s,i=%d" % (nonce, base64.b64encode(self.salt), ROUNDS)
            return self.first
        start, proof = message.rsplit(b",p=", 1)
        said = b",".join((self.bare, self.first, start))
        salted = hashlib.pbkdf2_hmac(self.hash, self.users.get(self.name, "").encode(), self.salt, ROUNDS)
        stored = hashlib.new(self.hash, self._mac(salted, b"Client Key")).digest()
        key = bytes(a ^ b for a, b in zip(base64.b64decode(proof), self._mac(stored, said)))
        if self.name not in self.users or hashlib.new(self.hash, key).digest() != stored:
            raise ValueError("wrong proof")
        self.user = self.name
        return b"v=" + base64.b64encode(self._mac(self._mac(salted, b"Server Key"), said))


class Plain:
    def __init__(self, _, users):
        self.users, self.user = users, None

    def answer(self, message):
        _, name, password = message.decode().split("\0")
        if self.users.get(name) != password:
            raise ValueError("wrong password")
        self.user = name
        return b""


def text(value):
    return struct.pack(">h", len(value)) + value.encode()


class Connection:
    def __init__(self, front, client):
        self.front, self.client, self.login = front, client, None
        self.cluster = socket.create_connection(front.cluster)
        self.asked_versions = set()    # numbers of the questions what the cluster can do

    def reply(self, number, body):
        self.client.sendall(struct.pack(">ii", 4 + len(body), number) + body)

    def from_client(self, frame):
        """False: this one is not to be spoken to."""
        key, version, number, name = struct.unpack_from(">hhih", frame, 4)
        body = frame[14 + max(name, 0):]
        if key == API_VERSIONS and version > 0:
            self.reply(number, struct.pack(">hihhh", UNSUPPORTED_VERSION, 1, API_VERSIONS, 0, 0))
            return True
        if key == HANDSHAKE:
            mechanism = body[2:].decode()
            good = mechanism == "PLAIN" or mechanism in HASHES
            self.login = (Scram if mechanism in HASHES else Plain)(mechanism, self.front.users)
            self.mechanism = mechanism
            self.reply(number, struct.pack(">hi", 0 if good else UNSUPPORTED_MECHANISM, 1) + text("PLAIN"))
            return good
        if key == AUTHENTICATE:
            return self.authenticate(number, version, body[4:])
        if key == API_VERSIONS:
            self.asked_versions.add(number)
        elif not self.login or not self.login.user:
            return False
        self.front.inspect(key, frame)
        self.cluster.sendall(frame)
        return True

    def authenticate(self, number, version, message):
        more = struct.pack(">q", 0) if version else b""    # how long it is good for
        try:
            answer = self.login.answer(message)
        except ValueError as wrong:
            self.front.refused += 1
            self.reply(number, struct.pack(">h", REFUSED) + text(str(wrong)) + struct.pack(">i", 0) + more)
            return False
        if self.login.user:
            self.front.known.add((self.login.user, self.mechanism))
        self.reply(number, struct.pack(">hhi", 0, -1, len(answer)) + answer + more)
        return True

    def from_cluster(self, frame):
        number, = struct.unpack_from(">i", frame, 4)
        if number in self.asked_versions:
            self.asked_versions.discard(number)
            problem, count = struct.unpack_from(">hi", frame, 8)
            can = struct.pack(">hhhhhh", HANDSHAKE, 0, 1, AUTHENTICATE, 0, 1)
            offered = b"".join(struct.pack(">hhh", key, oldest, min(newest, PRODUCE_VERSION) if key == PRODUCE else newest)
                               for key, oldest, newest in struct.iter_unpack(">hhh", frame[14:14 + 6 * count]))
            self.reply(number, struct.pack(">hi", problem, count + 2) + offered + can + frame[14 + 6 * count:])
            return True
        self.client.sendall(frame.replace(*self.front.places))
        return True

    def run(self):
        ends = {self.client: (self.from_client, bytearray()), self.cluster: (self.from_cluster, bytearray())}
        try:
            while True:
                ready = [self.client] if self.client.pending() else select.select(list(ends), [], [])[0]
                for end in ready:
                    take, waiting = ends[end]
                    data = end.recv(65536)
                    if not data:
                        return
                    waiting += data
                    while len(waiting) >= 4 and len(waiting) >= (size := 4 + int.from_bytes(waiting[:4], "big")):
                        frame = bytes(waiting[:size])
                        del waiting[:size]
                        if not take(frame):
                            return
        except OSError:
            pass
        finally:
            self.client.close()
            self.cluster.close()


class KafkaFront:
    def __init__(self, cluster, users, client_ca=None):
        """With client_ca, clients need a certificate, and `presented` has its common name for each open connection."""
        host, port = cluster.split(":")
        self.cluster, self.users, self.known, self.refused = (host, int(port)), users, set(), 0
        self.inspect = lambda key, frame: None    # sees each request before the cluster does
        certs = certificates()
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._tls.load_cert_chain(certs.server_cert, certs.server_key)
        self.presented = {}
        if client_ca:
            self._tls.load_verify_locations(client_ca)
            self._tls.verify_mode = ssl.CERT_REQUIRED
        self._listener = socket.create_server(("127.0.0.1", 0), backlog=64)
        own = self._listener.getsockname()[1]
        self.address = f"localhost:{own}"
        self.places = host.encode() + struct.pack(">i", int(port)), b"localhost" + struct.pack(">i", own)
        assert len(self.places[0]) == len(self.places[1])
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        while True:
            try:
                client = self._listener.accept()[0]
            except OSError:
                return
            threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client):
        try:
            secured = self._tls.wrap_socket(client, server_side=True)
            if certificate := secured.getpeercert():
                self.presented[client] = certificate["subject"][0][0][1]
            Connection(self, secured).run()
        except OSError:    # no TLS, or somebody who does not trust us
            client.close()
        finally:
            self.presented.pop(client, None)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._listener.shutdown(socket.SHUT_RDWR)    # or accept() goes on
        self._listener.close()
