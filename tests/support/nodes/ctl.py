"""Runs `mainspring ctl` against a test broker."""
import contextlib
import json
import os
import re
import socket
import subprocess
from support.waiting import eventually
from support.nodes.broker import binary, ctl_socket

QUERY = re.compile(r"broker (metrics|stats)|cluster (status|nodes|shards)|(alarms|clients|subscriptions|topics) (list|show)|retainer (info|topics)")
# The search for leaks and the red zones of global variables are half the cost of a sanitized `ctl`. It only passes its words to the
# node, so each process of a test run has these checks once for each command. `doctor` also works without a node, and always has them.
FAST_START = {"ASAN_OPTIONS": "detect_leaks=0:report_globals=0"}
_fully_checked = set()


def run(*args, cwd=None, argv0=None, env=None):
    return subprocess.run([argv0 or binary(), *args], executable=binary(), capture_output=True, text=True,
                          stdin=subprocess.DEVNULL, timeout=60, cwd=cwd, env=env)


def answers(b):
    """The socket is made right after the listeners are up, which is what Broker.start() waits for."""
    try:
        return b"X-Exit-Code: 0" in talk(b, request("status"))
    except OSError:
        return False


def ask(b, *words):
    """A query that the program has already run for this broker goes straight to the socket: tests poll, and a start of the
    sanitized program costs a hundred times as much as the query."""
    asked = vars(b).setdefault("_ctl_queries", set())
    if words in asked:
        with contextlib.suppress(OSError):
            head, _, text = talk(b, request(*map(str, words))).partition(b"\r\n\r\n")
            if b"X-Exit-Code: 0" in head:
                return subprocess.CompletedProcess(words, 0, text.decode(), "")
    if QUERY.match(" ".join(map(str, words))):
        asked.add(words)
    is_repeated = words[:2] in _fully_checked and "doctor" not in words
    _fully_checked.add(words[:2])
    return run("ctl", "--data", b.data_dir, *words, env=os.environ | FAST_START if is_repeated else None)


def ctl(b, *words):
    assert not b.running or eventually(lambda: answers(b))
    return ask(b, *words)


def ok(b, *words):
    result = ctl(b, *words)
    assert result.returncode == 0, (words, result.stdout, result.stderr)
    return result.stdout


def refused(b, *words):
    result = ctl(b, *words)
    assert result.returncode == 1, (words, result.stdout, result.stderr)
    return result.stdout


def talk(b, data, finish=True):
    with ctl_socket(b.data_dir, 30) as s:
        try:
            s.sendall(data)
            if finish:
                s.shutdown(socket.SHUT_WR)
        except OSError:
            pass    # it has heard enough
        answer = b""
        try:
            while chunk := s.recv(65536):
                answer += chunk
        except ConnectionResetError:
            pass    # closed with our bytes unread
        return answer


def request(*words, body=None):
    body = json.dumps(words).encode() if body is None else body
    return b"POST /api/v5/ctl HTTP/1.1\r\nContent-Length: %d\r\nConnection: close\r\n\r\n" % len(body) + body
