"""A port in front of a server: closed, it is as if the server were not there; slow, what passes waits; and what nobody can
bear ends the connection it comes over."""
import socket
import threading
import time

from support.nodes.ports import free_port


class Gate:
    def __init__(self, target, host="127.0.0.1"):
        self.host = host
        self.port, self.target, self.delay, self.unbearable = free_port(), target, 0.0, None
        self._listener, self._passing, self._lock = None, set(), threading.Lock()
        self._flows = threading.Event()
        self.slow_answers = None    # (bytes, seconds): the answer to a request of at least that size waits so long
        self.thaw()

    def open(self):
        self._listener = socket.create_server((self.host, self.port), backlog=64)
        threading.Thread(target=self._accept, args=(self._listener,), daemon=True).start()
        return self

    def close(self):
        """All connections end at once."""
        self.thaw()
        if self._listener:
            self._listener.shutdown(socket.SHUT_RDWR)    # or accept() goes on with the old one
            self._listener.close()
        self._listener = None
        with self._lock:
            passing, self._passing = self._passing, set()
        for s in passing:
            self._end(s)

    def freeze(self):
        """Connections stay open, but nothing passes until thaw()."""
        self._flows.clear()

    def thaw(self):
        self._flows.set()

    @staticmethod
    def _end(s):
        try:
            s.shutdown(socket.SHUT_RDWR)
        except OSError:
            pass

    def _accept(self, listener):
        while True:
            try:
                here = listener.accept()[0]
            except OSError:
                return
            try:
                there = socket.create_connection(("127.0.0.1", self.target))
            except OSError:
                here.close()
                continue
            with self._lock:
                self._passing |= {here, there}
                gone = self._listener is not listener
            if gone:
                self._end(here)
                self._end(there)
            request = {"bytes": 0}
            for ends in ((here, there, request, True), (there, here, request, False)):
                threading.Thread(target=self._pass, args=ends, daemon=True).start()

    def _delay_answer(self, request, data, is_request):
        size, request["bytes"] = request["bytes"], request["bytes"] + len(data) if is_request else 0
        if not is_request and size >= self.slow_answers[0]:
            time.sleep(self.slow_answers[1])

    def rewrite(self, data, is_request):
        """For subclasses: the bytes that pass."""
        return data

    def _pass(self, source, sink, request, is_request):
        before = b""
        try:
            while data := source.recv(65536):
                data = self.rewrite(data, is_request)
                if self.slow_answers:
                    self._delay_answer(request, data, is_request)
                if self.unbearable and self.unbearable in before + data:
                    break
                before = data[-64:]
                if self.delay:
                    time.sleep(self.delay)
                self._flows.wait()
                sink.sendall(data)
        except OSError:
            pass
        self._end(source)
        self._end(sink)

    __enter__ = open

    def __exit__(self, *_):
        self.close()
