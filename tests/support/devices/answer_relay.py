"""A relay before a device that delays, drops, repeats and splits its answers, and keeps their order."""
import contextlib
import os
import socket
import threading
import time
import tty
from collections import deque

from support.devices.tcp_server import TcpServer, receive_exactly

FAULTS = ("late", "very_late", "drop", "repeat", "repeat_later", "split", "split_late", "lose_request")


def sized_frames(head_size, size_of):
    """A reader of frames whose whole size is size_of(head)."""
    def read_frame(read):
        head = receive_exactly(read, head_size)
        return head + receive_exactly(read, size_of(head) - head_size)
    return read_frame


def _rtu_size(head):
    if head[1] & 0x80:
        return 5
    return 5 + head[2] if head[1] <= 4 else 8


def hbm_frame(read):
    head = receive_exactly(read, 4)
    if not (size := int.from_bytes(head, "big") >> 20 & 0xFF):
        head += receive_exactly(read, 4)
        size = int.from_bytes(head[4:], "big")
    return head + receive_exactly(read, size)


def http_response(read):
    return receive_exactly(read, 1) + b"".join(iter(lambda: read(4096), b""))


rtu_frame = sized_frames(3, _rtu_size)
modbus_tcp_frame = sized_frames(6, lambda head: 6 + head[5])
s7_frame = sized_frames(4, lambda head: int.from_bytes(head[2:], "big"))
hart_ip_frame = sized_frames(8, lambda head: int.from_bytes(head[6:], "big"))
opcua_frame = sized_frames(8, lambda head: int.from_bytes(head[4:], "little"))


class AnswerRelay(TcpServer):
    """Each answer for which is_answer(frame) holds takes the next of `faults`; None is no fault. timeout_s: the driver's.

    one_line: like a serial server, it has one line to the device, and gives what comes from there to its newest client."""

    def __init__(self, target, read_frame, timeout_s, one_line=False, is_answer=lambda frame: True):
        self.faults, self._target, self._read_frame, self._timeout_s, self._is_answer = deque(), target, read_frame, timeout_s, is_answer
        self._loses_request, self._to_client, self._stack = False, None, contextlib.ExitStack()
        self._line = self._stack.enter_context(self._connected(lambda data: self._to_client(data))) if one_line else None
        super().__init__(lambda client: self._relay(client.recv, client.sendall))

    def close(self):
        super().close()
        self._stack.close()

    def serial_line(self):
        """Returns the path of a pseudo-terminal that leads to the device."""
        def serve():
            with contextlib.suppress(OSError), open(ours, "r+b", buffering=0) as line:
                self._relay(line.read, line.write)

        ours, theirs = os.openpty()
        tty.setraw(theirs)
        self._stack.callback(os.close, theirs)
        threading.Thread(target=serve, daemon=True).start()
        return os.ttyname(theirs)

    @contextlib.contextmanager
    def _connected(self, to_client):
        with socket.create_connection(("127.0.0.1", self._target)) as device:
            threading.Thread(target=self._pass_answers, args=(device, to_client), daemon=True).start()
            try:
                yield device
            finally:
                with contextlib.suppress(OSError):
                    device.shutdown(socket.SHUT_RDWR)

    def _relay(self, read, write):
        self._to_client = write
        with contextlib.nullcontext(self._line) if self._line else self._connected(write) as device:
            while request := read(65536):
                if self._loses_request:
                    self._loses_request = False
                else:
                    device.sendall(request)

    def _pass_answers(self, device, write):
        with contextlib.suppress(OSError, EOFError):
            while frame := self._read_frame(device.recv):
                fault = self.faults.popleft() if self._is_answer(frame) and self.faults else None
                self._loses_request |= fault == "lose_request"
                for pause_s, data in self._pieces(fault, frame):
                    time.sleep(pause_s)
                    with contextlib.suppress(OSError, ValueError):    # the client has left
                        write(data)

    def _pieces(self, fault, frame):
        """(seconds before it, bytes)"""
        cut = 1 + len(self.faults) % (len(frame) - 1)
        return {"late": [(2.4 * self._timeout_s, frame)],
                "very_late": [(5.2 * self._timeout_s, frame)],
                "drop": [],
                "repeat": [(0, frame + frame)],
                "repeat_later": [(0, frame), (0.02, frame), (0.01, b"")],
                "split": [(0, frame[:cut]), (0.02, frame[cut:])],
                "split_late": [(0, frame[:cut]), (2.4 * self._timeout_s, frame[cut:])]}.get(fault, [(0.005, frame)])
