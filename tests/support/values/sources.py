"""A device for each driver, with a tag `tN` on the topic in/SOURCE/N for each value. The three PLCs also show what a command has written."""
import json
import math
import socket
import struct
from datetime import datetime, timezone

from support.devices import snap7, thingspro
from support.devices.hart_ip import Gateway, HartIp, Instrument
from support.devices.quantumx import QuantumX, Signal
from support.devices.tcp_server import receive_exactly
from support.opcua.plc import Plc, address
from support.servers.modbus import tcp_server
from support.values.edges import FLOATS, FORMATS, INTEGERS, TEXT_BYTES, as_time

SLOT = 128    # bytes of a PLC's memory for each tag


class Source:
    name = None
    kinds = ()

    def __init__(self, stack, values):
        """values: by their number."""
        self.stack, self.values = stack, values
        self.slots = {n: slot for slot, n in enumerate(values)}

    @classmethod
    def has(cls, value):
        return value.kind in cls.kinds

    def start(self):
        """Returns the keys of the device."""
        raise NotImplementedError

    def tag(self, n, value):
        raise NotImplementedError

    def conf(self, keys="", tag_keys=""):
        device = self.start()
        tags = "".join(f'tags.t{n} {{ topic = "in/{self.name}/{n}", {self.tag(n, value)}\n{tag_keys} }}\n' for n, value in self.values.items())
        return f'devices.{self.name} {{ topic = "plant/{self.name}", timeout = 60s, heartbeat = 1h, {device}\n{keys}\n{tags} }}\n'

    def send(self, broker):
        """For a source that is not polled."""


def pack(value):
    """A PLC has NaN for null."""
    return struct.pack(">f", math.nan) if value.kind == "null" else struct.pack(">" + FORMATS[value.kind], value.value)


class Modbus(Source):
    name, kinds = "modbus", {*FORMATS, "text", "null"} - {"u8", "i8"}

    def start(self):
        memory = b"".join((v.value.encode() if v.kind == "text" else b"\0" + pack(v) if v.kind == "bool" else pack(v)).ljust(SLOT, b"\0")
                          for v in self.values.values())
        self.port = self.stack.enter_context(tcp_server(struct.unpack(f">{len(memory) // 2}H", memory)))
        return f'driver = modbus, tcp = "127.0.0.1:{self.port}"'

    def tag(self, n, value):
        kind = {"text": f"string, length = {TEXT_BYTES}", "bool": "bool, bit = 0", "null": "f32"}.get(value.kind, value.kind)
        return f"address = {self.slots[n] * SLOT // 2}, type = {kind}"

    def read(self, n):
        with socket.create_connection(("127.0.0.1", self.port), 60) as master:
            master.sendall(struct.pack(">3H2B2H", 1, 0, 6, 1, 3, self.slots[n] * SLOT // 2, SLOT // 2))
            data, kind = receive_exactly(master.recv, 9 + SLOT)[9:], self.values[n].kind
        return data.rstrip(b"\0").decode() if kind == "text" else struct.unpack_from(">" + FORMATS[kind], data, kind == "bool")[0]


class S7(Source):
    name, kinds = "s7", {*FORMATS, "text", "time", "null"}
    DTL = struct.Struct(">H6BI")

    def bytes_of(self, value):
        kind, v = value
        if kind == "text":
            return struct.pack(">2H", TEXT_BYTES, len(v.encode("utf-16-be")) // 2) + v.encode("utf-16-be")
        if kind == "time":
            return self.DTL.pack(v.year, v.month, v.day, v.isoweekday() % 7 + 1, v.hour, v.minute, v.second, v.microsecond * 1000)
        return pack(value)

    def start(self):
        self.cpu = self.stack.enter_context(snap7.Snap7({1: SLOT * len(self.values)}))
        self.cpu.write(1, 0, b"".join(self.bytes_of(value).ljust(SLOT, b"\0") for value in self.values.values()))
        return f'driver = s7, endpoint = "127.0.0.1:{self.cpu.port}"'

    def tag(self, n, value):
        kind = {"text": f"WString[{TEXT_BYTES}]", "time": "DTL", "null": "f32"}.get(value.kind, value.kind)
        return f'address = "DB1.DBX{self.slots[n] * SLOT}.0", type = "{kind}"'

    def read(self, n):
        data, kind = self.cpu.read(1, self.slots[n] * SLOT, SLOT), self.values[n].kind
        if kind == "text":
            return data[4:4 + 2 * data[3]].decode("utf-16-be")
        if kind == "time":
            year, month, day, _, *clock, ns = self.DTL.unpack_from(data)
            return datetime(year, month, day, *clock, ns // 1000, timezone.utc)
        return struct.unpack_from(">" + FORMATS[kind], data)[0]


class OpcUa(Source):
    TYPES = {"u8": "Byte", "i8": "SByte", "u16": "UInt16", "i16": "Int16", "u32": "UInt32", "i32": "Int32", "u64": "UInt64", "i64": "Int64",
             "f32": "Float", "f64": "Double", "bool": "Boolean", "text": "String", "time": "DateTime", "null": "Double"}
    name, kinds = "opcua", set(TYPES)

    def start(self):
        self.plc = self.stack.enter_context(Plc())
        for n, value in self.values.items():
            self.plc.add(f"Line.t{n}", self.TYPES[value.kind], "NaN" if value.kind == "null" else
                         str(value.value) if value.kind in ("u64", "i64") else value.as_json())
        return (f'driver = opcua, endpoint = "opc.tcp://127.0.0.1:{self.plc.port}", server_certfile = "{self.plc.certfile}", '
                'username = edge, password = s3cret')

    def tag(self, n, value):
        return "address = " + json.dumps(address(f"Line.t{n}"))

    def read(self, n):
        got, kind = self.plc.get(f"Line.t{n}"), self.values[n].kind
        if kind in ("u64", "i64"):
            return int.from_bytes(struct.pack(">2I", *got), "big", signed=kind == "i64")
        return as_time(got) if kind == "time" else float(got) if kind in FLOATS else got


class Hart(Source):
    name, kinds = "hart", {"f32", "null"}

    def start(self):
        instruments = [Instrument(2 + n, f"t{n}", values={"pv": (7, math.nan if value.kind == "null" else value.value), "current": (39, 12)})
                       for n, value in self.values.items()]
        server = self.stack.enter_context(HartIp(Gateway(1, sub_devices=instruments)))
        return f'driver = hart_ip, endpoint = "127.0.0.1:{server.port}"'

    def tag(self, n, value):
        return f"address = pv, sub_device = t{n}"


class Hbm(Source):
    """A signal is constant, and the reading's `max` is its value."""
    TYPES = {"f32": "real32", "f64": "real64", "i32": "s32", "u32": "u32"}
    name, kinds = "hbm", set(TYPES)

    @classmethod
    def has(cls, value):
        """A larger sample marks an overload."""
        return super().has(value) and abs(value.value) < 1e19

    def start(self):
        signals = {f"t{n}": Signal([value.value], 20, self.TYPES[value.kind]) for n, value in self.values.items()}
        return f'driver = hbm_stream, window = 200ms, endpoint = "127.0.0.1:{self.stack.enter_context(QuantumX(signals, block_ms=100)).port}"'

    def tag(self, n, value):
        return f"address = t{n}"


class ThingsPro(Source):
    name, kinds = "thingspro", {*INTEGERS, *FLOATS, "bool", "text"}
    TYPES = {"f32": "float", "f64": "double", "bool": "boolean", "text": "string"} | {
        kind: ("uint" if kind[0] == "u" else "int") + kind[1:] for kind in INTEGERS}

    def start(self):
        return "driver = thingspro, source_topic = moxa, period = 1h"    # it sends once, and must not count as silent

    def tag(self, n, value):
        return f'address = "meter/t{n}"'

    def send(self, broker):
        broker.publish("moxa", ("moxa", thingspro.message(
            [thingspro.sample("meter", f"t{n}", value.value, 10**15, self.TYPES[value.kind]) for n, value in self.values.items()])))


class JsonClient(Source):
    name, kinds = "json", OpcUa.kinds

    def conf(self, keys="", tag_keys=""):
        return ""

    def payload(self, value):
        return {"value": value.as_json()}

    def send(self, broker):
        broker.publish(self.name, *((f"in/{self.name}/{n}", self.payload(value)) for n, value in self.values.items()))


class SparkplugClient(JsonClient):
    name, kinds = "sparkplug", OpcUa.kinds - {"time"}    # which is an integer to a rule

    def payload(self, value):
        return value.as_sparkplug("m")


PLCS = [Modbus, S7, OpcUa]
DRIVERS = [*PLCS, Hart, Hbm, ThingsPro]
CLIENTS = [JsonClient, SparkplugClient]
# The value of a message of any source, in SQL.
VALUE = ("CASE topic(2) WHEN 'sparkplug' THEN map_get('value', nth(1, map_get('metrics', spb_decode(payload)))) "
         "WHEN 'hbm' THEN payload.value.max ELSE payload.value END")
