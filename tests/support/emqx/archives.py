"""Archives of `emqx ctl data export`: the sample of EMQX 5.8.9, and a writer for others.

In a term, str is an atom, bytes a binary, tuple, list and dict what they are in Erlang.
"""
import hashlib
import io
import struct
import tarfile
from pathlib import Path

from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api, basic
from support.nodes.login import code

SAMPLE = Path(__file__).with_name("export-5.8.tar.gz")


def term(value):
    if isinstance(value, bool):
        return term(str(value).lower())
    if isinstance(value, str):
        return bytes([119, len(value)]) + value.encode()
    if isinstance(value, bytes):
        return struct.pack(">BI", 109, len(value)) + value
    if isinstance(value, int):
        return bytes([97, value]) if value < 256 else bytes([110, 8, 0]) + value.to_bytes(8, "little")
    if isinstance(value, tuple):
        return bytes([104, len(value)]) + b"".join(map(term, value))
    if isinstance(value, dict):
        return struct.pack(">BI", 116, len(value)) + b"".join(term(k) + term(v) for k, v in value.items())
    return struct.pack(">BI", 108, len(value)) + b"".join(map(term, value)) + b"j" if value else b"j"


def disk_log(table, rows):
    out = [b"\1\2\3\4cXM\x0b"]
    for row in [("log_header", "backup_log", 0, 0, 0, 0), ("schema", table, []), *((table, *row) for row in rows)]:
        body = b"\x83" + term(row)
        size = struct.pack(">I", len(body))
        out += [size, b"bWLA", hashlib.md5(size).digest() if len(body) >= 65528 else b"", body]
    return b"".join(out)


def write(path, settings="", *, version="5.8.9", files=None, **tables):
    """files: further entries by their whole name, as bytes or as a TarInfo."""
    entries = {"export/META.hocon": f'edition = ce\nversion = "{version}"\n'.encode(),
               "export/cluster.hocon": settings.encode(),
               **{f"export/mnesia/{name}": disk_log(name, rows) for name, rows in tables.items()}, **(files or {})}
    with tarfile.open(path, "w:gz", compresslevel=1) as tar:
        for name, content in entries.items():
            if isinstance(content, tarfile.TarInfo):
                tar.addfile(content)
                continue
            info = tarfile.TarInfo(name)
            info.size = len(content)
            tar.addfile(info, io.BytesIO(content))
    return str(path)


def retained(topic, payload, qos=1, properties=None, expiry_ms=0):
    headers = {"username": b"root", "properties": properties or {}}
    return (topic.split(b"/"), ("message", b"id", qos, b"seed", {}, headers, topic, payload, 0, {}), expiry_ms)


def check_sample(broker):
    """What an empty EMQX did after it had imported the sample, but for the webhook."""
    assert [code(broker, "oven1", "oven1-pw"), code(broker, "oven1", "wrong"),
            code(broker, "oven2", "oven2-pw", "stolen-7")] == [0, 0x86, 0x8A]
    bans = Api(broker).login("operator", "Operator-pw-1").get("/banned").json["data"]
    assert {(b["as"], b["who"], b["until"][:10]) for b in bans} == {("clientid", "stolen-7", "2040-01-01"),
                                                                    ("peerhost_net", "192.0.2.0/24", "infinity")}
    assert Api(broker, basic("4273f78c328c1c61", "mxWPswbuLtnimk9BiH1dvg9C8LxbMtuKsw9CejNsG76W9CF")).get("/rules/hot").status == 200
    assert Api(broker, basic("4273f78c328c1c61", "wrong")).get("/rules").status == 401
    with Client(broker.port("tcp:default")) as oven:
        oven.connect("", username="oven1", password="oven1-pw")
        topics = ("plant/oven1/temp", "status/oven1", "plant/oven1/secret", "plant/oven2/temp")
        assert [oven.publish(t, b"{}", 1).code == 0x87 for t in topics] == [False, False, True, True]
    with Client(broker.port("tcp:default")) as panel:
        panel.connect("panel", username="oven2", password="oven2-pw")
        assert [panel.subscribe(f, qos).codes[0] for f, qos in (("$SYS/#", 0), ("plant/#", 2), ("plant/#", 1))] == [0x87, 0x87, 1]
        assert {(m.topic, m.payload, m.qos) for m in (panel.message(), panel.message())} == {
            ("plant/oven1/setpoint", b'{"t":180}', 1), ("plant/oven2/blob", b"\0\1\xfe\xff", 1)}
        panel.subscribe("news/#", 1)
        news = panel.message()
        assert (news.payload, news.qos, news.get("content_type"), news.all("user_property")) == (b"hello", 0, "text/plain", [("k", "v")])
