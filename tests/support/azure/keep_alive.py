"""Azure's load balancers drop a connection after four idle minutes, so the broker has the kernel probe it after one."""
import contextlib
import os
from pathlib import Path

from support.waiting import eventually


def _timers(broker, port):
    """For each of the broker's established connections to the port: the seconds until its keep-alive probe, or None."""
    own = set()
    for fd in Path(f"/proc/{broker.pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):    # closed since it was listed
            own.add(os.readlink(fd).rpartition("[")[2][:-1])
    rows = [line.split() for line in Path(f"/proc/{broker.pid}/net/tcp").read_text().splitlines()[1:]]
    timers = [row[5].split(":") for row in rows if row[9] in own and row[3] == "01" and row[2].endswith(f":{port:04X}")]
    return [int(left, 16) / os.sysconf("SC_CLK_TCK") if kind == "02" else None for kind, left in timers]


def assert_kept_alive(broker, port):
    eventually(lambda: (timers := _timers(broker, port)) and all(t is not None and t <= 60 for t in timers))
