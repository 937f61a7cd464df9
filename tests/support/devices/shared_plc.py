"""One pymodbus server that each node of a cluster reaches through a relay of its own, so that a test sees who reads which unit."""
from __future__ import annotations

import itertools
import socket
import struct
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

from support.servers.modbus import Relay, Request, tcp_server
from support.waiting import eventually


class Seen(NamedTuple):
    at: float
    node: int
    request: Request


class SharedPlc(ExitStack):
    """`is_cut(node, request)` says which requests are lost."""

    def __init__(self) -> None:
        super().__init__()
        self.seen: list[Seen] = []
        self.is_cut: Callable[[int, Request], bool] = lambda node, request: False

    def __enter__(self) -> SharedPlc:
        self.port = self.enter_context(tcp_server([1, 0]))
        self.relays = [self.enter_context(Relay(self.port)) for _ in range(3)]
        for node, relay in enumerate(self.relays):
            relay.drops = partial(self._note, node)
        return self

    def _note(self, node: int, request: Request) -> bool:
        self.seen.append(Seen(time.monotonic(), node, request))
        return self.is_cut(node, request)

    def device(self, node: int, unit: int, settings: str = "") -> str:
        """The device dUNIT on the topic plant/dUNIT, as that node's configuration has it."""
        return (f'devices.d{unit} {{ driver = modbus, topic = "plant/d{unit}", tcp = "127.0.0.1:{self.relays[node].port}", unit_id = {unit}\n'
                f"period = 200ms, retain = true, tags.speed {{ address = 0, writable = true }}, writers = [scada]\n{settings} }}\n")

    def set_speed(self, value: int) -> None:
        with socket.create_connection(("127.0.0.1", self.port), timeout=60) as master:
            master.sendall(struct.pack(">3H2B2H", 1, 0, 6, 1, 6, 0, value))
            assert master.recv(12, socket.MSG_WAITALL)

    def reader(self, unit: int) -> int:
        """The node that sends the unit's next request."""
        first = len(self.seen)
        return eventually(lambda: [seen for seen in self.seen[first:] if seen.request.unit == unit])[0].node

    def readers(self, unit: int) -> list[int]:
        """All so far, in their order. Two that read at the same time alternate in it."""
        return [node for node, _ in itertools.groupby(seen.node for seen in self.seen[:] if seen.request.unit == unit)]
