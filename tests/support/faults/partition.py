"""A cluster on loopback whose nodes can be cut off from each other, without namespaces or privileges.

    with SplittableCluster(3) as cluster:
        cluster.isolate(cluster.nodes[0])    # it still reaches its clients, devices and cloud
        cluster.heal()

As on a cut cable, connections stay open and silent, and what was sent meanwhile arrives when the cut ends.
"""
from __future__ import annotations

import re
import socket
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import Any

from support.nodes.cluster import Cluster, Node
from support.nodes.ports import free_port
from support.servers.gate import Gate


class _NodeGate(Gate):
    """Stands before a node's port for the others. The first message of each direction names its sender."""

    def __init__(self, number: int, await_path: Callable[[int, int], None]) -> None:
        super().__init__(free_port())
        self.number, self.await_path = number, await_path

    def _pass(self, source: socket.socket, sink: socket.socket, connection: dict[str, int], is_request: bool) -> None:
        with suppress(OSError):
            while data := source.recv(65536):
                if is_request and "caller" not in connection and (name := re.search(rb"n(\d)@127\.0\.0\.1", data)):
                    connection["caller"] = int(name[1]) - 1
                self.await_path(connection.get("caller", self.number), self.number)
                sink.sendall(data)
        self.await_path(connection.get("caller", self.number), self.number)
        self._end(source)
        self._end(sink)


class SplittableCluster(ExitStack):
    """`make(conf)` gives a node. The failure detectors run in real time."""

    def __init__(self, count: int, conf: str = "", make: Callable[[str], Any] = Node) -> None:
        super().__init__()
        self._isolated: int | None = None
        self._changed = threading.Condition()
        self._gates = gates = [_NodeGate(number, self._await_path) for number in range(count)]
        self._cluster = Cluster(count, conf, timeout_scale=1, addresses=[f"127.0.0.1:{gate.port}" for gate in gates], make=lambda number, text: make(
            f'{text}\ncluster.link {{ bind = "127.0.0.1:{gates[number].target}", advertise = "127.0.0.1:{gates[number].port}" }}\n'))
        self.nodes, self.start = self._cluster.nodes, self._cluster.start

    def __enter__(self) -> SplittableCluster:
        with ExitStack() as stack:
            for gate in self._gates:
                stack.enter_context(gate)
            stack.enter_context(self._cluster)
            stack.callback(self.heal)
            self.push(stack.pop_all())
        return self

    def _await_path(self, caller: int, called: int) -> None:
        with self._changed:
            self._changed.wait_for(lambda: caller == called or self._isolated not in (caller, called))

    def isolate(self, node: Node | None) -> None:
        with self._changed:
            self._isolated = self.nodes.index(node) if node else None
            self._changed.notify_all()

    def heal(self) -> None:
        self.isolate(None)
