"""A Modbus device for tests: Debian's pymodbus server, and a relay before it that records, delays and drops requests."""
import contextlib
import json
import os
import select
import socket
import struct
import subprocess
import sys
import threading
import time
import tty
from collections import namedtuple

from support.nodes.broker import _die_with_parent
from support.nodes.ports import free_port
from support.waiting import eventually

# For pymodbus 3.0 (Debian 12) and 3.8 (Debian 13). Both add 1 to the address of a request before they ask a block.
PYMODBUS = """
import json, sys, pymodbus
from pymodbus.datastore import ModbusSequentialDataBlock as Block, ModbusServerContext, ModbusSlaveContext
from pymodbus.server import StartSerialServer, StartTcpServer
if hasattr(pymodbus, "FramerType"):
    RTU, REUSE = pymodbus.FramerType.RTU, {}
else:
    from pymodbus.transaction import ModbusRtuFramer
    RTU, REUSE = ModbusRtuFramer, {"allow_reuse_address": True}
def context_of(**blocks):
    return ModbusServerContext(slaves=ModbusSlaveContext(**{"di": Block.create(), "co": Block.create(), **blocks}), single=True)
"""
SERVER = PYMODBUS + """
context = context_of(hr=Block(1, json.loads(sys.argv[2])), ir=Block(1, [7]), co=Block(1, [False, True]))
if sys.argv[1].isdigit():
    StartTcpServer(context=context, address=("127.0.0.1", int(sys.argv[1])), **REUSE, **({"framer": RTU} if sys.argv[3] == "rtu" else {}))
else:
    StartSerialServer(context=context, framer=RTU, port=sys.argv[1], baudrate=19200)
"""
Request = namedtuple("Request", "unit function address count")


@contextlib.contextmanager
def running(*command, **how):
    with subprocess.Popen(list(map(str, command)), stdin=subprocess.DEVNULL, preexec_fn=_die_with_parent, **how) as process:
        try:
            yield process
        finally:
            process.kill()


def server(where, registers, framing="tcp"):
    """On a port or a serial line. Every unit has these holding registers, the input register 7 and the coils false and true."""
    return running(sys.executable, "-c", SERVER, where, json.dumps(registers), framing, stderr=subprocess.DEVNULL)


@contextlib.contextmanager
def serial_cable(echoes=False):
    """Yields the paths of its ends. echoes: the first end also receives what it sends, as some RS-485 adapters do."""
    (a, a_line), (b, b_line), (stop, stopper) = os.openpty(), os.openpty(), os.pipe()
    for line in (a_line, b_line):
        tty.setraw(line)

    def carry():
        while stop not in (ready := select.select([a, b, stop], [], [])[0]):
            for end in ready:
                data = os.read(end, 256)
                if echoes and end == a:
                    os.write(a, data)
                os.write(a + b - end, data)
    thread = threading.Thread(target=carry)
    thread.start()
    try:
        yield os.ttyname(a_line), os.ttyname(b_line)
    finally:
        os.write(stopper, b"x")
        thread.join()
        for fd in (a, a_line, b, b_line, stop, stopper):
            os.close(fd)


def _listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextlib.contextmanager
def tcp_server(registers, framing="tcp"):
    """Yields its port."""
    port = free_port()
    with server(port, registers, framing):
        eventually(lambda: _listens(port))
        yield port


def mbpoll(port, address, *options, write=()):
    """The values that the independent master reads, as texts."""
    command = ["mbpoll", "-0", "-1", "-o", "10", "-p", port, "-r", address, *options, "127.0.0.1", *write]
    lines = subprocess.run(list(map(str, command)), capture_output=True, text=True, check=True, timeout=60).stdout.splitlines()
    return [line.split()[1] for line in lines if line.startswith("[")]


def _read_frame(stream):
    head = stream.read(6)
    return head + stream.read(head[5]) if len(head) == 6 else None


class Relay:
    """A gateway that handles one request at a time. Tests set these while it runs:

    drops(request)    true: the request is not passed on
    mutes(request)    true: it is passed on, and its answer is not
    refuses(request)  not 0: it is answered with this exception
    delay             seconds before each answer
    closes_after      a connection is closed after so many answers
    """

    def __init__(self, target):
        self.target, self.requests, self.connections = target, [], 0
        self.drops = self.mutes = lambda request: False
        self.refuses = lambda request: 0
        self.delay, self.closes_after = 0, None
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]

    def __enter__(self):
        threading.Thread(target=self._accept, daemon=True).start()
        return self

    def __exit__(self, *_):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def writes(self):
        return [request for request in self.requests if request.function > 4]

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                master = self._listener.accept()[0]
                self.connections += 1
                threading.Thread(target=self._serve, args=(master,), daemon=True).start()

    def _serve(self, master):
        answers = 0
        with contextlib.suppress(OSError), master, socket.create_connection(("127.0.0.1", self.target)) as device, \
                master.makefile("rb") as from_master, device.makefile("rb") as from_device:
            while answers != self.closes_after and (frame := _read_frame(from_master)):
                request = Request(*struct.unpack(">BBHH", frame[6:12]))
                if exception := self.refuses(request):
                    self.requests.append(request)
                    master.sendall(frame[:4] + struct.pack(">H3B", 3, request.unit, request.function | 0x80, exception))
                elif not self.drops(request):
                    device.sendall(frame)
                    answer = _read_frame(from_device)
                    self.requests.append(request)
                    time.sleep(self.delay)
                    if answer and not self.mutes(request):
                        master.sendall(answer)
                        answers += 1
                else:
                    self.requests.append(request)
