"""Boots a root that conf/deploy/debian/make-root has made, with systemd installed in it. Needs root."""
import signal
import subprocess
from contextlib import contextmanager
from pathlib import Path

from support.waiting import eventually


@contextmanager
def booted(root, options=("--private-network",)):
    """Debian with systemd as process 1, by default with a network of its own. Yields the words that enter it."""
    def init():
        children = Path(f"/proc/{machine.pid}/task/{machine.pid}/children").read_text().split()
        return next((pid for pid in children if Path(f"/proc/{pid}/root/run/systemd/private").exists()), None)
    with open(root.parent / "console", "w") as console, subprocess.Popen(
            ["systemd-nspawn", "--boot", "--register=no", "--keep-unit", *options, "--console=pipe", "-D", root],
            stdin=subprocess.DEVNULL, stdout=console, stderr=console) as machine:
        try:
            yield "nsenter", "--target", eventually(init), "--mount", "--pid", "--net", "--uts", "--ipc"
        finally:
            machine.send_signal(signal.SIGTERM)
            machine.wait(300)
