"""TLS in front of a server that has none. By default, it demands a client certificate of the test CA."""
import select
import socket
import ssl
import threading

from support.nodes.broker import certificates


class TlsFront:
    def __init__(self, target, verify_mode=ssl.CERT_REQUIRED, protocols=()):
        certs = certificates()
        self.target = target
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._tls.load_cert_chain(certs.server_cert, certs.server_key)
        self._tls.load_verify_locations(certs.ca)
        self._tls.verify_mode = verify_mode
        if protocols:
            self._tls.set_alpn_protocols(protocols)
        self._listener = socket.create_server(("127.0.0.1", 0), backlog=64)
        self.port = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        while True:
            try:
                threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()
            except OSError:
                return

    def _serve(self, plain):
        try:
            with self._tls.wrap_socket(plain, server_side=True) as client, socket.create_connection(("127.0.0.1", self.target)) as server:
                while True:
                    for source in [client] if client.pending() else select.select([client, server], [], [])[0]:
                        if not (data := source.recv(65536)):
                            return
                        (server if source is client else client).sendall(data)
        except OSError:
            plain.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._listener.shutdown(socket.SHUT_RDWR)    # ends accept()
        self._listener.close()
