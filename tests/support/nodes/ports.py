"""A port for a server that cannot take port 0, or that comes back on the port it had."""
import os
import random
import socket
from pathlib import Path

RANGE = Path("/proc/sys/net/ipv4/ip_local_port_range")
WORKERS = max(8, int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", 1)))    # of pytest-xdist, "gw0" and so on: each has ports of its own

given = set(range(18083, 18090))    # by this process, and the API ports of ./dev run


def free_port():
    """Free now, and none of those the kernel gives to whoever asks for any: tests beside this one do not get it while its
    server is away."""
    low, high = map(int, RANGE.read_text().split())
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0")[2:]) % WORKERS
    others = [port for port in range(10000, 65536) if not low <= port <= high and port % WORKERS == worker] or range(low, high)
    while True:
        port = random.choice(others)
        if port in given:
            continue
        try:
            socket.create_server(("127.0.0.1", port)).close()
            given.add(port)
            return port
        except OSError:
            continue
