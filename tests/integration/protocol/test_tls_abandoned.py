"""A TLS client that gave up in the accept queue costs no handshake."""
import socket
import ssl
import time
from contextlib import suppress

from support.nodes.broker import SECURE, Broker
from support.waiting import eventually

HANDSHAKE_RECORD = b"\x16"


def send_client_hello(port):
    hello = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), hello, server_hostname="localhost").do_handshake()
    connection = socket.create_connection(("127.0.0.1", port), 30)
    connection.sendall(hello.read())
    return connection


def is_answered(connection):
    with suppress(ConnectionResetError):
        return connection.recv(1) == HANDSHAKE_RECORD
    return False


def test_only_a_client_that_waited_and_left_gets_no_server_hello():
    with Broker(SECURE, listeners=("ssl",)) as broker:
        port, began = broker.port("ssl:default"), time.monotonic()
        broker.stand_still()
        with send_client_hello(port) as probe:
            probe.shutdown(socket.SHUT_WR)
            broker.go_on()
            assert is_answered(probe) or time.monotonic() - began > 0.9

        broker.stand_still()
        with send_client_hello(port) as gone, send_client_hello(port) as waiting:
            gone.shutdown(socket.SHUT_WR)
            refusal = f'peer=127.0.0.1:{gone.getsockname()[1]} reason="the peer closed the connection"'
            time.sleep(1.2)    # the kernel measures the wait, so the clock control cannot shorten it
            broker.go_on()
            assert is_answered(waiting) and not is_answered(gone)
        eventually(lambda: refusal in broker.log_text())
