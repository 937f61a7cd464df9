#!/usr/bin/python3
"""Writes the hand-made seeds of tests/fuzz/corpus/{packet,topic_filter,command}: one file per type, version and form.

What fuzzing found is kept beside them under a name of its own; this script does not touch it.
"""
import pathlib

CORPUS = pathlib.Path(__file__).resolve().parent / "corpus"


def lv(data):
    data = data.encode() if isinstance(data, str) else data
    return len(data).to_bytes(2, "big") + data


def varint(n):
    out = b""
    while True:
        n, byte = n >> 7, n & 0x7F
        out += bytes([byte | (0x80 if n else 0)])
        if not n:
            return out


def props(*parts):
    body = b"".join(parts)
    return varint(len(body)) + body


def packet(first, *parts):
    body = b"".join(parts)
    return bytes([first]) + varint(len(body)) + body


PAIR = b"\x26" + lv("key") + lv("value")
MESSAGE_PROPS = (b"\x01\x01", b"\x02\x00\x00\x00\x0a", b"\x03" + lv("text/plain"), b"\x08" + lv("reply/to"),
                 b"\x09" + lv(b"\x00\xff"), PAIR)
CONNECT_PROPS = (b"\x11\x00\x00\x00\x0a", b"\x21\x00\x20", b"\x27\x00\x01\x00\x00", b"\x22\x00\x0a", b"\x19\x01",
                 b"\x17\x01", b"\x15" + lv("SCRAM-SHA-256"), b"\x16" + lv(b"\x00\x01"), PAIR)
CONNACK_PROPS = (b"\x11\x00\x00\x00\x0a", b"\x21\x00\x20", b"\x24\x01", b"\x25\x01", b"\x27\x00\x01\x00\x00",
                 b"\x12" + lv("assigned"), b"\x22\x00\x0a", b"\x1f" + lv("because"), b"\x28\x01", b"\x29\x01",
                 b"\x2a\x01", b"\x13\x00\x3c", b"\x1a" + lv("info"), b"\x1c" + lv("other:1883"), PAIR)
REASON = b"\x1f" + lv("because")
WILL = lv("will/topic") + lv("gone")

PACKETS = {
    "connect_v31": packet(0x10, lv("MQIsdp"), b"\x03\x02\x00\x3c", lv("client")),
    "connect_v311": packet(0x10, lv("MQTT"), b"\x04\x02\x00\x3c", lv("client")),
    "connect_v311_all": packet(0x10, lv("MQTT"), b"\x04\xf6\x00\x3c", lv("client"), WILL, lv("user"), lv("pass")),
    "connect_v311_bridge": packet(0x10, lv("MQTT"), b"\x84\x02\x00\x3c", lv("client")),
    "connect_v5": packet(0x10, lv("MQTT"), b"\x05\x02\x00\x3c", props(), lv("client")),
    "connect_v5_all": packet(0x10, lv("MQTT"), b"\x05\xee\x00\x3c", props(*CONNECT_PROPS), lv("client"),
                             props(b"\x18\x00\x00\x00\x05", *MESSAGE_PROPS), WILL, lv("user"), lv(b"\xff\x00")),
    "connack_v311": packet(0x20, b"\x01\x00"),
    "connack_v5": packet(0x20, b"\x00\x87", props()),
    "connack_v5_all": packet(0x20, b"\x01\x00", props(*CONNACK_PROPS)),
    "publish_qos0": packet(0x30, lv("a/b"), b"payload"),
    "publish_qos1": packet(0x3B, lv("a/b"), b"\x00\x07", b"payload"),
    "publish_qos2_v5": packet(0x34, lv("a/b"), b"\x00\x07", props(), b"payload"),
    "publish_v5_all": packet(0x31, lv("a/b"), props(*MESSAGE_PROPS, b"\x23\x00\x01", b"\x0b\x07", b"\x0b\xff\x7f"),
                             b"payload"),
    "publish_v5_alias": packet(0x30, lv(""), props(b"\x23\x00\x01"), b"payload"),
    "publish_utf8": packet(0x30, lv("температура/中文/😀"), b""),
    "publish_long": packet(0x30, lv("a/" * 100 + "b"), b"x" * 200),
    "puback": packet(0x40, b"\x00\x07"),
    "puback_v5": packet(0x40, b"\x00\x07\x10"),
    "pubrec_v5": packet(0x50, b"\x00\x07\x97", props(REASON, PAIR)),
    "pubrel": packet(0x62, b"\x00\x07"),
    "pubrel_v5": packet(0x62, b"\x00\x07\x92", props()),
    "pubcomp": packet(0x70, b"\x00\x07"),
    "subscribe": packet(0x82, b"\x00\x07", lv("a/+/b"), b"\x01", lv("#"), b"\x02"),
    "subscribe_v5": packet(0x82, b"\x00\x07", props(b"\x0b\x81\x01", PAIR), lv("$share/g/a/#"), b"\x2a"),
    "suback": packet(0x90, b"\x00\x07", b"\x00\x01\x02\x80"),
    "suback_v5": packet(0x90, b"\x00\x07", props(REASON), b"\x00\x87"),
    "unsubscribe": packet(0xA2, b"\x00\x07", lv("a/+/b"), lv("#")),
    "unsubscribe_v5": packet(0xA2, b"\x00\x07", props(PAIR), lv("a")),
    "unsuback": packet(0xB0, b"\x00\x07"),
    "unsuback_v5": packet(0xB0, b"\x00\x07", props(), b"\x11"),
    "pingreq": packet(0xC0),
    "pingresp": packet(0xD0),
    "disconnect": packet(0xE0),
    "disconnect_v5": packet(0xE0, b"\x04", props(b"\x11\x00\x00\x00\x00", REASON, PAIR)),
    "disconnect_v5_moved": packet(0xE0, b"\x9d", props(b"\x1c" + lv("other:1883"))),
    "auth": packet(0xF0, b"\x18", props(b"\x15" + lv("SCRAM-SHA-256"), b"\x16" + lv(b"\x00\xff"), REASON)),
    "padded_length": b"\xc0\x80\x00",
    "length_of_five": b"\x30\xff\xff\xff\xff\x01",
    "reserved_type": packet(0x00, b"x"),
}
PACKETS["several"] = b"".join(PACKETS[n] for n in ("connect_v311", "subscribe", "publish_qos1", "pingreq", "disconnect"))

TOPICS = {
    "exact": ("a/b/c", "a/b/c", "#"),
    "plus": ("a/+/c", "a/b/c", "a/#"),
    "hash": ("a/#", "a", "+/#"),
    "hash_alone": ("#", "/", "+/#"),
    "dollar": ("$SYS/#", "$SYS/broker/uptime", "#"),
    "empty_levels": ("//+/", "///", "+/+/+/+"),
    "share": ("$share/group/a/+", "a/b", "$share/g/#"),
    "queue": ("$queue/a/#", "a", "$queue/"),
    "exclusive": ("$exclusive/a", "a", "$exclusive/$share/g/a"),
    "bad": ("a/#/b", "a+b", "a#"),
    "utf8": ("+/中文/#", "😀/中文", "+/+/#"),
    "slash_hash": ("/#", "/a/b", "/+/#"),
}


def le(*fields):
    """(value, width) ..., lowest byte first."""
    return b"".join(value.to_bytes(width, "little") for value, width in fields)


def stored(flags=1, deadline=0, topic=b"a/b", properties=b"", payload=b"payload"):
    return le((flags, 1), (deadline, 6), (1000, 6), (7, 8), (len(topic), 2), (len(properties), 4),
              (len(payload), 4)) + topic + properties + payload


def iadd(text, kind=0):
    return le((2, 1), (kind, 1), (3, 1), (1, 1), (5, 2), (1000, 4), (len(text), 2)) + text


PUB = le((1, 1), (1, 8), (2, 4), (3, 4), (1, 8))
RECEIPT = le((1 << 48 | 9, 8), (1, 4), (77, 2))
COMMANDS = {
    "pub_empty": PUB,
    "pub": PUB + b"\0" + stored() + b"\0" + stored(flags=0, topic=b"$SYS/x", payload=b""),
    "pub_receipt": PUB + b"\1" + RECEIPT + stored(flags=2) + b"\3" + RECEIPT + stored(flags=2),
    "pub_due": PUB + b"\4" + le((2500, 6)) + stored() + b"\5" + RECEIPT + le((99, 6)) + stored(flags=6),
    "pub_retained": PUB + b"\0" + stored(flags=5, properties=b"\x01\x01") + b"\0" + stored(flags=5, payload=b""),
    "pub_expires": PUB + b"\0" + stored(deadline=2500),
    "pub_bad_qos": PUB + b"\0" + stored(flags=3),
    "iadd": iadd(b"a/+"),
    "iadd_shared": iadd(b"$share/g/a/#", kind=1),
    "iadd_queue": iadd(b"rule-7", kind=2),
    "iadd_bad": iadd(b"a/#/b"),
    "idel": le((3, 1), (1 << 16, 8), (0, 2), (1 << 16, 8)),
    "floors": le((4, 1), (1 << 16, 8), (0, 2), (5, 8), (9, 8), (1, 2), (1, 8)),
    "trim": le((5, 1), (1 << 16, 8), (1, 8), (0, 1), (1 << 16, 8), (9, 8), (2, 1)),
    "rrel": le((6, 1)) + RECEIPT,
    "rdrop": le((7, 1), (1 << 48 | 9, 8)),
    "fire": le((9, 1), (1 << 47, 6)),
    "clock": le((12, 1)),
}


def stable_hash(data):
    h = 0xCBF29CE484222325
    for byte in data:
        h = (h ^ byte) * 0x100000001B3 % 2**64
    for factor in (0xFF51AFD7ED558CCD, 0xC4CEB9FE1A85EC53):
        h = (h ^ h >> 33) * factor % 2**64
    return h ^ h >> 33


def of_session(kind, sid=1, epoch=1, client_id=b"c"):
    """As fuzz_command.c has claimed it."""
    return le((kind, 1), (sid, 8), (epoch, 4), (len(client_id), 2)) + client_id


def claim(client_id=b"c", clean=0):
    return (le((64, 1), (len(client_id), 2)) + client_id +
            le((1, 8), (2, 4), (clean, 1), (5, 1), (60, 4), (100, 2), (5, 4), (4, 4)) + b"will" + le((4, 2)) + b"zone")


def cursor_item(base, bitmap=b"", text=b"a", fid=7):
    name = le((stable_hash(text), 8), (0, 1), (0, 2), (1, 2), (fid, 8))
    return b"\1" + name + varint(base) + le((len(bitmap), 1)) + bitmap


def window(packet_id, kind, n, fid=7, message=None):
    head = le((packet_id, 2), (kind, 1), (1 if kind == 1 else 2, 1), (message is not None, 1), (n, 8))
    if message is not None:
        return head + le((0, 21), (7, 4), (len(message), 4)) + message
    return head + le((stable_hash(b"a"), 8), (0, 1), (0, 2), (1, 2), (fid, 8))


def subscription(text, *places):
    return le((1, 1), (1, 1), (7, 4), (len(text), 2)) + text + le((len(places), 2)) + b"".join(
        le((t, 2), (fid, 8), (start, 8), (token, 8)) for t, fid, start, token in places)


ITEMS = (cursor_item(4, b"\x06") + b"\2" + window(2, 1, 6) + b"\2" + window(1, 2, 0, message=b"message") +
         b"\3" + window(1, 0, 5))
COMMANDS |= {
    "claim": claim(),
    "claim_clean": claim(clean=1),
    "claim_new": claim(b"d"),
    "detach": of_session(65) + le((30, 4), (1, 1)) + ITEMS,
    "subc": of_session(66) + subscription(b"b", (0, 9, 1, 2), (3, 4, 5, 6)) + subscription(b"$share/g/a"),
    "subc_again": of_session(66) + subscription(b"a", (1, 7, 90, 91)) + subscription(b"a", (2, 8, 9, 10)),
    "subc_disorder": of_session(66) + subscription(b"b", (3, 9, 1, 2), (1, 4, 5, 6)),
    "unsub": of_session(67) + le((1, 2)) + b"a" + ITEMS,
    "prog": of_session(68) + ITEMS,
    "prog_far": of_session(68) + cursor_item(2**64 - 1, b"\xff" * 128) + cursor_item(3, b"\xff" * 128),
    "prog_fenced": of_session(68, epoch=0) + ITEMS,
    "wput": of_session(69) + window(3, 2, 9),
    "wput_used": of_session(69) + window(1, 2, 9),
    "wrel": of_session(70) + le((1, 2)),
    "wrel_progress": of_session(70) + le((1, 2)) + ITEMS,
    "floortick": le((71, 1), (1, 2), (7, 8), (9, 2), (9, 8)),
    "expire": of_session(72) + b"\0",
    "expire_force": of_session(72, sid=0, epoch=0) + b"\1",
    "sweep": le((73, 1), (1, 8)),
    "sweep_zero": le((73, 1), (0, 8)),
    "wdone": of_session(76),
}


def link_frame(kind, body):
    return le((len(body) + 1, 4), (kind, 1)) + body


def link_batch(first, data, raw_length=0):
    return link_frame(3, le((1, 1), (raw_length > 0, 1), (first, 6), (900, 6), (8000, 6), (raw_length or len(data), 4)) + data)


LINK_RULES = le((6, 4), (0x81, 1), (3, 2)) + b"a/#"
LINK_HELLO = link_frame(1, le((1, 1), (2, 8), (3, 8), (7, 8), (1000, 4), (800, 6), (2, 6), (9, 8)) + bytes(28) + b"\1v" + LINK_RULES * 2)
LINK_RECORDS = (le((0x01, 1), (7000, 6)) + b"\3a/b\2c\0\0\2hi" + le((0x81, 1), (3, 1), (90, 1), (1, 6), (2, 6)) +
                le((0x36, 1), (7000, 6), (7500, 6), (5, 8), (8, 1), (4, 8), (0, 1)) + b"\1t\0\2\1\1\0")
# A zstd frame with one raw block.
LINK_ZSTD = bytes.fromhex("28b52ffd20") + le((len(LINK_RECORDS), 1), (len(LINK_RECORDS) << 3 | 1, 3)) + LINK_RECORDS
FEDERATION = {
    "batches": LINK_HELLO + link_batch(1, LINK_RECORDS) + link_batch(6, LINK_RECORDS),
    "compressed": LINK_HELLO + link_batch(1, LINK_ZSTD, len(LINK_RECORDS)),
    "control": LINK_HELLO + link_frame(4, le((1, 6), (0, 6), (0, 6))) + link_frame(5, bytes(216)) + link_frame(6, LINK_RULES[4:]),
    "refuse": link_frame(2, b"no"),
}
COMMANDS |= {
    "pub_lanes": PUB + le((0x80, 1), (9, 8), (1, 8), (9, 2), (5, 8), (5, 1), (len(LINK_RECORDS), 4)) + LINK_RECORDS,
    "lanes_open": le((40, 1), (1, 1), (5, 8), (3, 8)) + le((1, 8), (1, 8), (2, 1)) * 3,
}


def main():
    for folder, files in (("packet", PACKETS), ("topic_filter", TOPICS), ("command", COMMANDS), ("federation", FEDERATION)):
        (CORPUS / folder).mkdir(parents=True, exist_ok=True)
        for name, content in files.items():
            data = content if isinstance(content, bytes) else "\n".join(content).encode()
            (CORPUS / folder / name).write_bytes(data)


if __name__ == "__main__":
    main()
