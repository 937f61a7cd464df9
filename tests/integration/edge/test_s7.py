"""The driver s7 against Snap7's server."""
import struct

import pytest

from support.devices import snap7, wireshark
from support.nodes.ctl import ok
from support.opcua.station import Station
from support.waiting import eventually

pytestmark = pytest.mark.xdist_group("s7")
READ, WRITE, FUNCTION = 4, 5, 17    # FUNCTION: its place in a request's packet
HEADERS = 7    # bytes of a packet before its PDU


@pytest.fixture(scope="module")
def station():
    if not snap7.library():
        pytest.skip("Snap7 is not installed")
    with Station() as broker:
        yield broker


def device(port, tags, settings=""):
    """tags: (address, type) or (address, type, further keys) by name."""
    lines = "\n".join(f'tags.{tag} {{ address = "{address}", type = "{kind}"\n{"".join(more)} }}' for tag, (address, kind, *more) in tags.items())
    return lambda name, topic: (f'devices.{name} {{ driver = s7, topic = "{topic}", endpoint = "127.0.0.1:{port}", period = 100ms\n'
                                f"timeout = 30s, writers = [scada]\n{settings}\n{lines} }}\n")


VARIABLES = {    # name: address, type, area, offset, bytes, value
    "real": ("DB10.DBD4", "Real", 10, 4, struct.pack(">f", 0.1), 0.1),
    "int": ("%DB10.DBW8", "Int", 10, 8, b"\xff\xfe", -2),
    "ulint": ("DB10.DBX10.0", "ULInt", 10, 10, b"\xff" * 8, 2**64 - 1),
    "lreal": ("DB10.DBB18", "f64", 10, 18, struct.pack(">d", -1e300), -1e300),
    "text": ("DB10.DBX26.0", "String[9]", 10, 26, b"\x09\x05Gr\xfc\xdfe", "Grüße"),
    "wide": ("DB10.DBX38.0", "WString[3]", 10, 38, b"\0\3\0\3" + "€😀".encode("utf-16-be"), "€😀"),
    "ints": ("DB10.DBX48.0", "Array[1..3] of Int", 10, 48, struct.pack(">3h", 1, -2, 3), [1, -2, 3]),
    "bits": ("DB10.DBX54.0", "Array[0..7] of Bool", 10, 54, b"\x81", [True, *[False] * 6, True]),
    "dtl": ("DB10.DBX56.0", "DTL", 10, 56, struct.pack(">H6BI", 2024, 2, 29, 5, 23, 59, 58, 5000), "2024-02-29T23:59:58.000005Z"),
    "dt": ("DB10.DBX68.0", "Date_And_Time", 10, 68, bytes.fromhex("9912312359581236"), "1999-12-31T23:59:58.123Z"),
    "day": ("DB10.DBW76", "Date", 10, 76, struct.pack(">H", 365), "1991-01-01"),
    "tod": ("DB10.DBD78", "TOD", 10, 78, struct.pack(">I", 3723004), "01:02:03.004"),
    "s5": ("DB10.DBW82", "S5Time", 10, 82, b"\x11\x27", 12700),
    "flag": ("M0.1", "Bool", "M", 0, b"\x02", True),
    "input": ("IW2", "Word", "I", 2, b"\x12\x34", 0x1234),
    "output": ("QB1", "SInt", "Q", 1, b"\x80", -128),
}
AREAS = {10: 100, "M": 16, "I": 16, "Q": 16}


def test_every_type_is_read_and_a_wrong_address_affects_no_neighbour(station):
    tags = {name: row[:2] for name, row in VARIABLES.items()}
    tags |= {"beyond": ("DB10.DBD98", "DInt"), "missing": ("DB11.DBW0", "Int"), "last": ("DB10.DBW96", "Int")}
    with snap7.Snap7(AREAS) as cpu:
        for _, _, area, offset, data, _ in VARIABLES.values():
            cpu.write(area, offset, data)
        with station.reading(device(cpu.port, tags)) as plc:
            for name, row in VARIABLES.items():
                reading = plc.until(name)
                assert (name, reading["value"], reading["quality"], reading["gap"]) == (name, row[-1], "good", True)
            plc.until("beyond", value=None, quality="bad", reason="wrong_address")
            plc.until("missing", value=None, quality="bad", reason="missing_block")
            cpu.write(10, 96, b"\0\7")
            plc.until("last", value=7)
            assert {reading["quality"] for reading in plc.seen["last"]} == {"good"}


@pytest.mark.slow
def test_every_type_is_written_and_nothing_beside_it(station):
    tags = {name: (*row[:2], "writable = true") for name, row in VARIABLES.items()}
    tags |= {"beyond": ("DB10.DBD98", "DInt", "writable = true"), "too_long": ("DB10.DBX26.0", "String[20]", "writable = true")}
    expected = {area: bytearray(size) for area, size in AREAS.items()}
    with snap7.Snap7(AREAS) as cpu, station.reading(device(cpu.port, tags)) as plc:
        cpu.write("M", 0, b"\xf0")
        plc.until("state", state="online")
        for name, (_, _, area, offset, data, value) in VARIABLES.items():
            assert (name, plc.command(name, value)["result"]) == (name, "ok")
            expected[area][offset:offset + len(data)] = data
        expected["M"][0] |= 0xF0
        for name, value, result in (("int", 40000, "out_of_range"), ("int", "1", "invalid"), ("text", "€", "invalid"), ("ints", [1], "invalid"),
                                    ("text", "0123456789", "out_of_range"), ("too_long", "0123456789", "out_of_range"), ("beyond", 1, "failed")):
            assert (name, plc.command(name, value)["result"]) == (name, result)
        assert {area: cpu.read(area, 0, size) for area, size in AREAS.items()} == expected


@pytest.mark.slow
@pytest.mark.parametrize("pdu_size", [240, 960])
def test_many_scattered_tags_fit_the_negotiated_pdu(station, pdu_size):
    """Twenty items make a request of 252 bytes, which a CPU with a PDU of 240 refuses."""
    tags = {f"t{block}_{offset}": (f"DB{block}.DBD{offset}", "DInt") for block in range(1, 16) for offset in (0, 4, 100, 200)}
    tags |= {"long": ("DB20.DBX0.0", "String[254]"), "wave": ("DB20.DBX256.0", "Array[0..599] of Real")}
    with snap7.Snap7({block: 3000 for block in range(1, 21)}, pdu_size) as cpu, snap7.Tap(cpu) as tap:
        for block in range(1, 16):
            for offset in (0, 4, 100, 200):
                cpu.write(block, offset, struct.pack(">i", block * 1000 + offset))
        cpu.write(20, 0, b"\xfe\xfe" + b"ab" * 127 + struct.pack(">600f", *range(600)))
        with station.reading(device(tap.port, tags, "period = 1h")) as plc:
            plc.until("long", value="ab" * 127)
            plc.until("wave", value=list(range(600)))
            for block in range(1, 16):
                for offset in (0, 4, 100, 200):
                    plc.until(f"t{block}_{offset}", value=block * 1000 + offset)
            conversation = list(tap.conversation)
    assert max(len(packet) for _, packet in conversation) - HEADERS <= pdu_size
    connect, _, _, negotiated, *reads = wireshark.decode(conversation, 102, "cotp.dst-tsap", "s7comm.param.pdu_length", "s7comm.param.itemcount")
    assert connect["cotp.dst-tsap"] == ["0x0201"] and negotiated["s7comm.param.pdu_length"] == [str(pdu_size)]
    assert max(int(read["s7comm.param.itemcount"][0]) for read in reads if "s7comm.param.itemcount" in read) == (19 if pdu_size == 240 else 20)


@pytest.mark.slow
def test_a_cpu_that_is_off_or_refuses_is_explained_and_retried(station):
    def refuse_reads(request, answer):
        return b"\3\0\0\x13\2\xf0\x80\x32\2\0\0" + request[11:13] + b"\0\0\0\0\x81\4" if request[5] == 0xF0 and request[FUNCTION] == READ else answer

    with snap7.Snap7(AREAS) as cpu, snap7.Tap(cpu) as tap:
        tap.is_off = True
        with station.reading(device(tap.port, {"count": ("MW2", "Int", "writable = true")})) as plc:
            plc.until("state", state="offline")
            assert plc.command("count", 5)["result"] == "offline"
            tap.change, tap.is_off = refuse_reads, False
            plc.until("state", state="offline", reason="put_get_disabled")
            plc.until("count", quality="bad", reason="put_get_disabled")
            assert "Permit access with PUT/GET" in station.log_text()
            tap.change = lambda request, answer: answer
            plc.until("count", value=0, gap=True)
            assert [state["state"] for state in plc.seen["state"]].count("online") == 1


@pytest.mark.slow
def test_a_write_without_an_answer_is_unknown_and_not_repeated(station):
    def lose_write(request, answer):
        if request[5] == 0xF0 and request[FUNCTION] == WRITE:
            raise EOFError
        return answer

    with snap7.Snap7(AREAS) as cpu, snap7.Tap(cpu) as tap, station.reading(device(tap.port, {"count": ("MW2", "Int", "writable = true")})) as plc:
        tap.change = lose_write
        plc.until("count", value=0)
        assert plc.command("count", 5)["result"] == "unknown"
        plc.until("count", value=5, gap=True)
        assert sum(not from_cpu and packet[5] == 0xF0 and packet[FUNCTION] == WRITE for from_cpu, packet in tap.conversation) == 1


def test_a_cpu_in_stop_is_offline_and_takes_no_command(station):
    with snap7.Snap7(AREAS) as cpu, station.reading(device(cpu.port, {"running": ("M0.0", "Bool", "writable = true")}, "period = 1h")) as plc:
        plc.until("running", value=False, quality="good")
        cpu.set_mode(snap7.STOP)
        assert plc.command("running", True)["result"] == "offline" and cpu.read("M", 0, 1) == b"\0"
        plc.until("state", state="offline", reason="cpu_stop")
        plc.until("running", value=None, quality="bad", reason="cpu_stop")
        assert "quality=uncertain, reason=cpu_stop" in ok(station, "devices", "read", plc.name, "running")
        eventually(lambda: "is in STOP" in ok(station, "alarms", "list"))
        cpu.write("M", 0, b"\1")
        cpu.set_mode(snap7.RUN)
        plc.until("state", state="online")
        assert plc.until("running", quality="good")["value"] is True


@pytest.mark.parametrize("habit", ["refuses", "closes"])
def test_a_cpu_that_does_not_tell_its_mode_is_read(station, habit):
    def withhold_mode(request, answer):
        if request[5] != 0xF0 or request[snap7.KIND] != snap7.USER_DATA:
            return answer
        if habit == "closes":
            raise EOFError
        return b"\3\0\0\x13\2\xf0\x80\x32\2\0\0" + request[11:13] + b"\0\0\0\0\x81\4"

    with snap7.Snap7(AREAS) as cpu, snap7.Tap(cpu) as tap:
        tap.change = withhold_mode
        with station.reading(device(tap.port, {"count": ("MW2", "Int", "writable = true")})) as plc:
            plc.until("count", value=0)
            assert plc.command("count", 5)["result"] == "ok"
            assert plc.seen["state"] == [{"state": "online"}]


def test_times_are_in_the_zone_that_the_device_names(station):
    tags = {"dtl": ("DB10.DBX0.0", "DTL", "writable = true")}
    with snap7.Snap7(AREAS) as cpu, station.reading(device(cpu.port, tags, 'time_zone = "Europe/Berlin"')) as plc:
        cpu.write(10, 0, struct.pack(">H6BI", 2027, 1, 15, 6, 8, 0, 0, 0))
        plc.until("dtl", value="2027-01-15T07:00:00Z")
        assert plc.command("dtl", "2027-07-15T08:00:00+02:00")["result"] == "ok"
        plc.until("dtl", value="2027-07-15T06:00:00Z")
