"""PLCs that make parts and wait for each acknowledgement: one program on pymodbus, node-opcua or Snap7.

    with ModbusStation() as plc:
        conf = plc.device("press", "plant/press")    # with the record `part`, on plant/press/records/part
        plc.make(10)                                 # without a number, until halt()
        eventually(lambda: len(plc.acknowledged()) == 10)

| handshake | the PLC | the broker |
|---|---|---|
| counter | raises `count`, and waits for that value in `count_ack` | echoes it |
| level | sets `done`, waits for `done_ack`, clears `done`, and waits until `done_ack` is clear | echoes both edges |
| self | sets `done`, waits for `done_ack`, and clears both | sets `done_ack` |
| reset | sets `done`, and waits until it is clear | clears it |

A part has a `serial` from 4711 on, and the `torque` of torque_of(). `temperature` is in the record too, and `setpoint` takes commands.
With a counter, `gives_up_s` limits the wait, and `resets_at` makes the PLC clear that count when its part has ended.
With `recipe_size`, the PLC also has so many writable `parameters` at adjacent addresses, and the writable bits `valid` and `alive`.
"""
import json
import queue
import select
import socket
import struct
import subprocess
import sys
import threading
import time
from contextlib import ExitStack
from typing import Any, NamedTuple, TypeVar

from support.devices import snap7
from support.nodes.broker import _die_with_parent
from support.nodes.ports import free_port
from support.opcua.plc import Plc, address
from support.servers.modbus import PYMODBUS
from support.waiting import eventually

FIRST_SERIAL = 4711
NUMBERS = ("serial", "torque", "temperature", "setpoint", "count", "count_ack")    # of 16 bits
BITS = ("done", "done_ack")
HANDSHAKES = {"counter": ("count", "count_ack"), "level": ("done", "done_ack"), "self": ("done", "done_ack"), "reset": ("done", "done")}
KEYS = {"torque": "scale = 0.1, unit = Nm", **dict.fromkeys(("setpoint", "count_ack", *BITS), "writable = true")}
SCAN_S = 0.02
Self = TypeVar("Self", bound="PartStation")


class Write(NamedTuple):
    tag: str
    value: int
    unix_s: float


def torque_of(serial: int) -> float:
    """Two neighbours have the same, so that a record must have the values that did not change."""
    return (500 + serial // 2 % 7 * 5) / 10


class PartStation:
    """The program. A subclass has the memory and the protocol."""

    def __init__(self, handshake: str = "counter", recipe_size: int = 0) -> None:
        self.handshake = handshake
        self.parameters = tuple(f"p{n}" for n in range(recipe_size))
        self.numbers, self.bits = NUMBERS + self.parameters, BITS + ("valid", "alive") * (recipe_size > 0)
        self.tags = self.numbers + self.bits
        self.trigger, self.acknowledge = HANDSHAKES[handshake]
        self.port = 0
        self.waits_s: list[float] = []    # from each trigger to its acknowledgement
        self.gives_up_s = self.resets_at = float("inf")
        self.given_up: list[int] = []
        self._count = 0
        self._writes: list[Write] = []
        self._made: list[int] = []
        self._limit: float = 0
        self._pause_s, self._due_s, self._raised_s = 0.0, 0.0, 0.0
        self._awaited: int | None = None    # the value of the acknowledgement
        self._is_running = True
        self._stack = ExitStack()

    def set(self, **values: int) -> None:
        """Raw values, in this order."""
        raise NotImplementedError

    def _open(self) -> None:
        raise NotImplementedError

    def _take_writes(self, timeout_s: float) -> list[Write]:
        raise NotImplementedError

    def _connection(self, port: int) -> str:
        raise NotImplementedError

    def _place(self, tag: str) -> str:
        raise NotImplementedError

    def device(self, name: str, topic: str, settings: str = "", port: int | None = None) -> str:
        """`settings` override the others. port: of a relay before the PLC."""
        tags = "\n".join(f"tags.{tag} {{ {self._place(tag)}\n{KEYS.get(tag, '' if tag in NUMBERS else 'writable = true')} }}" for tag in self.tags)
        return (f'devices.{name} {{ topic = "{topic}", period = 50ms, {self._connection(port or self.port)}\n{tags}\n'
                f"records.part {{ trigger = {self.trigger}, acknowledge = {self.acknowledge}, tags = [serial, torque, temperature] }}\n"
                f"{settings}\n}}\n")

    def make(self, parts: int | None = None, pause_s: float = 0) -> None:
        """So many more parts, each `pause_s` after the last one's acknowledgement."""
        self._pause_s = pause_s
        self._limit = float("inf") if parts is None else len(self._made) + parts

    def halt(self) -> None:
        """The part that waits goes on waiting."""
        self._limit = 0

    def made(self) -> list[int]:
        return list(self._made)

    def acknowledged(self) -> list[int]:
        return [serial for serial in self.made() if serial not in self.given_up][:len(self.waits_s)]

    def is_waiting(self) -> bool:
        return len(self.waits_s) + len(self.given_up) < len(self._made)

    def writes(self, tag: str = "setpoint") -> list[int]:
        return [write.value for write in list(self._writes) if write.tag == tag]

    def all_writes(self) -> list[Write]:
        return list(self._writes)

    def recipe(self, value: int) -> list[tuple[str, int]]:
        """Writes that give every parameter this value."""
        return [("valid", False), *((tag, value) for tag in self.parameters), ("valid", True)]

    def _begin_part(self) -> None:
        serial, is_counted = FIRST_SERIAL + len(self._made), self.handshake == "counter"
        self._count = (self._count + 1) % 65536
        signal = self._count if is_counted else 1
        self.set(serial=serial % 65536, torque=round(10 * torque_of(serial)))
        self._awaited, self._raised_s = 0 if self.handshake == "reset" else signal, time.time()
        self.set(**{self.trigger: signal})
        self._made.append(serial)

    def _end_part(self, write: Write) -> None:
        is_waiting = self.is_waiting()
        self._awaited = 0 if is_waiting and self.handshake == "level" else None
        self._due_s = time.monotonic() + self._pause_s
        if is_waiting:
            self.set(**{"level": {"done": 0}, "self": {"done": 0, "done_ack": 0}}.get(self.handshake, {}), serial=0, torque=0)
            self.waits_s.append(write.unix_s - self._raised_s)
        if self._count >= self.resets_at:
            self._count = 0
            self.set(count=0)

    def _give_up(self) -> None:
        self.set(count_ack=self._count, serial=0, torque=0)
        self.given_up.append(self._made[-1])
        self._awaited, self._due_s = None, time.monotonic() + self._pause_s

    def _run(self) -> None:
        while self._is_running:
            if self.is_waiting() and time.time() > self._raised_s + self.gives_up_s:
                self._give_up()
            may_begin = self._awaited is None and len(self._made) < self._limit
            if may_begin and time.monotonic() >= self._due_s:
                self._begin_part()
            for write in self._take_writes(min(SCAN_S, max(0, self._due_s - time.monotonic())) if may_begin else SCAN_S):
                self._writes.append(write)
                if (write.tag, write.value) == (self.acknowledge, self._awaited):
                    self._end_part(write)

    def __enter__(self: Self) -> Self:
        with ExitStack() as failure:
            failure.push(self._stack)
            self._open()
            failure.pop_all()
        self._program = threading.Thread(target=self._run, daemon=True)
        self._program.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_running = False
        self._program.join()
        self._stack.close()


# Each line of its input sets values. It prints each write of a master.
MODBUS_SERVER = PYMODBUS + """
import threading, time
class Table(Block):
    def __init__(self, names):
        super().__init__(1, [0] * len(names))
        self.names = names
    def setValues(self, address, values):
        super().setValues(address, values)
        for name, value in zip(self.names[address - 1:], values):
            print(json.dumps([name, int(value), time.time()]), flush=True)
registers, coils = map(Table, json.loads(sys.argv[3]))
def follow():
    for line in sys.stdin:
        for name, value in json.loads(line).items():
            table = coils if name in coils.names else registers
            table.values[table.names.index(name)] = value
threading.Thread(target=follow, daemon=True).start()
StartTcpServer(context=context_of(hr=registers, ir=Block(1, [0]), co=coils), address=(sys.argv[1], int(sys.argv[2])), **REUSE)
"""


class ModbusStation(PartStation):
    def __init__(self, handshake: str = "counter", host: str = "127.0.0.1", port: int | None = None, recipe_size: int = 0) -> None:
        super().__init__(handshake, recipe_size)
        self.host, self.port = host, port or free_port()

    def _open(self) -> None:
        self._server: Any = self._stack.enter_context(subprocess.Popen(
            [sys.executable, "-c", MODBUS_SERVER, self.host, str(self.port), json.dumps([self.numbers, self.bits])],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, bufsize=0, preexec_fn=_die_with_parent))
        self._stack.callback(self._server.kill)
        eventually(self._listens)

    def _listens(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((self.host, self.port)) == 0

    def set(self, **values: int) -> None:
        self._server.stdin.write(json.dumps(values).encode() + b"\n")

    def _take_writes(self, timeout_s: float) -> list[Write]:
        is_ready = select.select([self._server.stdout], [], [], timeout_s)[0]
        return [Write(*json.loads(self._server.stdout.readline()))] if is_ready else []

    def _connection(self, port: int) -> str:
        return f'driver = modbus, tcp = "{self.host}:{port}"'

    def _place(self, tag: str) -> str:
        return f"table = coil, address = {self.bits.index(tag)}" if tag in self.bits else f"address = {self.numbers.index(tag)}"


class OpcUaStation(PartStation):
    """plc: a running server to share, in which this station has the folder `name`. By default it starts its own."""

    def __init__(self, handshake: str = "counter", plc: Any = None, name: str = "Station", recipe_size: int = 0) -> None:
        super().__init__(handshake, recipe_size)
        self.plc, self.name = plc, name

    def _open(self) -> None:
        self.plc = self.plc or self._stack.enter_context(Plc())
        self.port = self.plc.port
        for tag in self.tags:
            self.plc.add(f"{self.name}.{tag}", *(("Boolean", False) if tag in self.bits else ("UInt16", 0)))
        self.plc.watchWrites(self.name, self.tags)

    def set(self, **values: int) -> None:
        self.plc.setEach({f"{self.name}.{tag}": bool(value) if tag in self.bits else value for tag, value in values.items()})

    def _take_writes(self, timeout_s: float) -> list[Write]:
        return [Write(*write) for write in self.plc.takeWrites(self.name, 1000 * timeout_s)]

    def _connection(self, port: int) -> str:
        return f'driver = opcua, endpoint = "opc.tcp://127.0.0.1:{port}", server_certfile = "{self.plc.certfile}"'

    def _place(self, tag: str) -> str:
        return f"address = {json.dumps(address(f'{self.name}.{tag}'))}"


class S7Station(PartStation):
    """Each tag has a word of DB1, and a boolean is the first bit of its word."""

    FUNCTION, WRITE, BIT_ADDRESS, DATA = 17, 5, slice(28, 31), 35    # in the packet of a request with one item

    def _open(self) -> None:
        self._seen: queue.SimpleQueue[Write] = queue.SimpleQueue()
        self.cpu = self._stack.enter_context(snap7.Snap7({1: 2 * len(self.tags)}))
        self._tap = self._stack.enter_context(snap7.Tap(self.cpu))
        self._tap.change, self.port = self._watch, self._tap.port

    def _watch(self, request: bytes, answer: bytes) -> bytes:
        self._tap.conversation.clear()
        if len(request) > self.DATA and request[snap7.KIND] != snap7.USER_DATA and request[self.FUNCTION] == self.WRITE:
            first = int.from_bytes(request[self.BIT_ADDRESS], "big") // 16
            for tag, at in zip(self.tags[first:], range(self.DATA, len(request), 2)):
                self._seen.put(Write(tag, int.from_bytes(request[at:][:1 if tag in self.bits else 2], "big"), time.time()))
        return answer

    def set(self, **values: int) -> None:
        for tag, value in values.items():
            self.cpu.write(1, 2 * self.tags.index(tag), struct.pack("B" if tag in self.bits else ">H", value))

    def _take_writes(self, timeout_s: float) -> list[Write]:
        try:
            return [self._seen.get(timeout=timeout_s)]
        except queue.Empty:
            return []

    def _connection(self, port: int) -> str:
        return f'driver = s7, endpoint = "127.0.0.1:{port}"'

    def _place(self, tag: str) -> str:
        offset = 2 * self.tags.index(tag)
        return f'address = "DB1.DBX{offset}.0", type = Bool' if tag in self.bits else f'address = "DB1.DBW{offset}", type = UInt'
