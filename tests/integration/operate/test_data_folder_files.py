"""Scripts wait for the files in which a broker names its process and its ports, and read them at once."""
import ctypes
import os
import struct
from contextlib import ExitStack

from support.nodes.edge import LOOPBACK, REST, Edge

IN_MODIFY, IN_MOVED_TO, IN_CREATE = 0x2, 0x80, 0x100
EVENT = struct.Struct("iIII")


def changes(events):
    """{file: the kinds of its inotify events}"""
    kinds, at = {}, 0
    while at < len(events):
        _, mask, _, length = EVENT.unpack_from(events, at)
        at += EVENT.size + length
        kinds.setdefault(events[at - length:at].rstrip(b"\0").decode(), set()).add(mask)
    return kinds


def test_each_file_has_its_content_when_it_appears():
    libc, edge = ctypes.CDLL(None), Edge(LOOPBACK + REST)
    with ExitStack() as stack:
        watcher = libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        stack.callback(os.close, watcher)
        assert libc.inotify_add_watch(watcher, bytes(edge.data_dir), IN_MODIFY | IN_MOVED_TO | IN_CREATE) > 0
        stack.enter_context(edge)
        seen = changes(os.read(watcher, 1 << 20))
    names = ("pid", "listeners", "dashboard", "rest_v4")
    assert {name: seen[name] for name in names} == {name: {IN_MOVED_TO} for name in names}
