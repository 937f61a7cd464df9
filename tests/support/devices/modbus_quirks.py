"""A Modbus device with the habits of real ones. Holding register n has the value n until it is written."""
import os
import struct
import time
from collections import namedtuple

try:
    from pymodbus.utilities import computeCRC
except ImportError:    # pymodbus 3.8
    from pymodbus.framer import FramerRTU

    computeCRC = FramerRTU.compute_CRC

from support.devices.tcp_server import TcpServer, receive_exactly

Request = namedtuple("Request", "function address count idle_s")    # idle_s: since the last answer
ILLEGAL_FUNCTION, ILLEGAL_ADDRESS = 1, 2


class QuirkyDevice(TcpServer):
    """framing: "tcp" or "rtu". serve_line(descriptor) serves a serial line too.

    functions    those that it has; with ignores_functions, the others get no answer
    closes       it ends a connection after one answer
    refused      addresses whose read gets an exception
    ignored      addresses whose read gets no answer
    before_read  gets the first address of each read that is answered
    deaf_s       it ignores requests for so long after a connection has opened
    damage       functions of an RTU frame, each of which changes one of the next answers
    """

    def __init__(self, framing="tcp", functions=(3, 5, 6, 15, 16), refused=(), ignored=(), deaf_s=0, ignores_functions=False, closes=False,
                 before_read=lambda address: None):
        self.before_read = before_read
        self.ignores_functions, self.closes = ignores_functions, closes
        self.framing, self.functions, self.refused, self.ignored, self.deaf_s = framing, functions, set(refused), set(ignored), deaf_s
        self.requests, self.written, self.damage = [], {}, []
        super().__init__(lambda connection: self._serve_stream(connection.recv, connection.sendall))

    def serve_line(self, descriptor):
        try:
            self._serve_stream(lambda size: os.read(descriptor, size), lambda data: os.write(descriptor, data))
        except (OSError, EOFError):
            pass

    def _answer(self, pdu):
        function, address, count = struct.unpack(">BHH", pdu[:5])
        addresses = range(address, address + count)
        if function not in self.functions:
            return None if self.ignores_functions else bytes([function | 0x80, ILLEGAL_FUNCTION])
        if function != 3:
            self.written[address] = int.from_bytes(pdu[6:], "big") if function >= 15 else count
            return pdu[:5]
        if self.ignored.intersection(addresses):
            return None
        if self.refused.intersection(addresses):
            return bytes([function | 0x80, ILLEGAL_ADDRESS])
        self.before_read(address)
        return struct.pack(f">BB{count}H", 3, 2 * count, *(self.written.get(n, n) for n in addresses))

    def _serve_stream(self, read, write):
        opened = answered = time.monotonic()
        while True:
            head, pdu = receive_exactly(read, 1 if self.framing == "rtu" else 7), receive_exactly(read, 5)
            if pdu[0] >= 15:
                size = receive_exactly(read, 1)
                pdu += size + receive_exactly(read, size[0])
            if self.framing == "rtu":
                assert receive_exactly(read, 2) == struct.pack(">H", computeCRC(head + pdu))
            self.requests.append(Request(*struct.unpack(">BHH", pdu[:5]), time.monotonic() - answered))
            if time.monotonic() < opened + self.deaf_s or not (answer := self._answer(pdu)):
                continue
            answered = time.monotonic()
            if self.framing == "rtu":
                frame = head + answer + struct.pack(">H", computeCRC(head + answer))
                write(self.damage.pop(0)(frame) if self.damage else frame)
            else:
                write(head[:4] + struct.pack(">H", len(answer) + 1) + head[6:] + answer)
            if self.closes:
                return
