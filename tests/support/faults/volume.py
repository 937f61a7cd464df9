"""A small volume for a broker's data: a tmpfs in a mount namespace that ends with the test."""
import contextlib
import ctypes
import os
import subprocess
import tempfile
from pathlib import Path

from support.faults.mounts import UNSHARE, need_mount_namespace

NEW_MOUNTS = 0x20000


@contextlib.contextmanager
def small_volume(mib, second_mount=None):
    """Yields a path to the volume that works from outside the namespace. `second_mount` names a folder of the volume that is
    mounted again, like a subPath in Kubernetes, so that no hard link leads into it."""
    need_mount_namespace()
    with tempfile.TemporaryDirectory(prefix="mainspring-volume-") as folder:
        again = 'mkdir "$0/$1" && mount --bind "$0/$1" "$0/$1" && ' if second_mount else ""
        script = f'mount -t tmpfs -o size={mib}M volume "$0" && {again}echo mounted && read -r _'
        with subprocess.Popen([*UNSHARE, "sh", "-c", script, folder, second_mount or ""],
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as holder:
            assert holder.stdout.readline() == "mounted\n", "this machine does not allow a mount namespace"
            yield Path(f"/proc/{holder.pid}/root{folder}")


def leave_free(volume, mib):
    """Grows another file on the volume until so much is free. Returns its path."""
    space, path = os.statvfs(volume), volume / "neighbour"
    with path.open("ab") as filler:
        os.posix_fallocate(filler.fileno(), filler.tell(), space.f_bavail * space.f_frsize - (mib << 20))
    return path


def enter_mount_namespace():
    """For this thread, and for the threads and processes that it starts from now on. False: that is not possible here."""
    return (ctypes.CDLL(None).unshare(NEW_MOUNTS) == 0
            and subprocess.run(["mount", "--make-rprivate", "/"], stderr=subprocess.DEVNULL).returncode == 0)


@contextlib.contextmanager
def small_volume_at(folder, mib):
    """After enter_mount_namespace(). The folder keeps its path, which the preloaded libraries compare."""
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={mib}M,mode=0700", "volume", folder], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", folder], check=True)
