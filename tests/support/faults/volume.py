"""A small volume for a broker's data: a tmpfs in a mount namespace that ends with the test."""
import contextlib
import subprocess
import tempfile
from pathlib import Path

from support.faults.mounts import UNSHARE, need_mount_namespace


@contextlib.contextmanager
def small_volume(mib):
    """Yields a path to the volume that works from outside the namespace."""
    need_mount_namespace()
    with tempfile.TemporaryDirectory(prefix="mainspring-volume-") as folder:
        script = f'mount -t tmpfs -o size={mib}M volume "$0" && echo mounted && read -r _'
        with subprocess.Popen([*UNSHARE, "sh", "-c", script, folder],
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as holder:
            assert holder.stdout.readline() == "mounted\n", "this machine does not allow a mount namespace"
            yield Path(f"/proc/{holder.pid}/root{folder}")
