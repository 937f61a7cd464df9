"""Several hosts on this machine: network namespaces, and between them a switch of ours that loses, delays and cuts.

    with Network(3) as network:
        one, two, three = network.hosts
        with one:                                       # this thread, and what it starts, is on that host
            socket.create_connection((two.address, 4370))
        network.link(one, two, drop=1)                  # what the first sends to the second vanishes; not what comes back
        network.heal()

A namespace has no name and goes with its last process and descriptor, the switch with our end of its pipe: whatever ends us,
nothing is left behind. It takes root, or the right to make user namespaces (become_root()); possible() says which it is.
"""
import ctypes
import fcntl
import os
import socket
import struct
import subprocess
import sys
from functools import lru_cache
from pathlib import Path

NEW_USER, NEW_NET = 0x10000000, 0x40000000
TUN_SET, TUN_NO_INFO = 0x400454CA, 0x1001
SET_ADDRESS, SET_MASK, SET_MTU, GET_FLAGS, SET_FLAGS = 0x8916, 0x891C, 0x8922, 0x8913, 0x8914
UP = 1
MTU = 9000    # fewer packets for the switch

libc = ctypes.CDLL(None, use_errno=True)


def _check(result):
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def become_root():
    """For who is not: in a user namespace of its own. The process must have one thread."""
    uid, gid = os.geteuid(), os.getegid()
    if uid == 0:
        return
    _check(libc.unshare(NEW_USER))
    Path("/proc/self/setgroups").write_text("deny")
    Path("/proc/self/uid_map").write_text(f"0 {uid} 1")
    Path("/proc/self/gid_map").write_text(f"0 {gid} 1")


@lru_cache(maxsize=None)
def possible(hosts=1):
    """Several hosts need TUN devices, too."""
    try:
        with Network(hosts):
            return True
    except OSError:
        return False


def _here():
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)


class Host:
    """Its loopback is its own; the others are reached by the device lan."""

    def __init__(self, number, alone=False):
        """alone: it reaches no other host, so its address is an alias of its loopback."""
        self.number, self.address = number, f"10.77.0.{number + 1}"
        self.home = _here()
        _check(libc.unshare(NEW_NET))
        try:
            self.namespace = _here()
            self.lan = None if alone else os.open("/dev/net/tun", os.O_RDWR | os.O_CLOEXEC)
            if not alone:
                fcntl.ioctl(self.lan, TUN_SET, struct.pack("16sH22x", b"lan", TUN_NO_INFO))
            self._set_up(b"lo:1" if alone else b"lan")
        finally:
            _check(libc.setns(self.home, NEW_NET))

    def _set_up(self, lan):
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as s:
            for call, address in ((SET_ADDRESS, self.address), (SET_MASK, "255.255.255.0")):
                fcntl.ioctl(s, call, struct.pack("16sHH4s16x", lan, socket.AF_INET, 0, socket.inet_aton(address)))
            if self.lan is not None:
                fcntl.ioctl(s, SET_MTU, struct.pack("16si20x", lan, MTU))
            for device in (b"lo", lan):
                name, flags = struct.unpack("16sH22x", fcntl.ioctl(s, GET_FLAGS, struct.pack("16s24x", device)))
                fcntl.ioctl(s, SET_FLAGS, struct.pack("16sH22x", name, flags | UP))

    def __enter__(self):
        _check(libc.setns(self.namespace, NEW_NET))
        return self

    def __exit__(self, *_):
        _check(libc.setns(self.home, NEW_NET))

    def close(self):
        for fd in (self.home, self.namespace, self.lan):
            if fd is not None:
                os.close(fd)


class Network:
    def __init__(self, count):
        self.hosts, self.switch = [], None
        try:
            for number in range(count):
                self.hosts.append(Host(number, alone=count == 1))
            if count == 1:
                return
            lans = [host.lan for host in self.hosts]
            self.switch = subprocess.Popen([sys.executable, Path(__file__).with_name("switch.py"), *map(str, lans)],
                                           stdin=subprocess.PIPE, text=True, pass_fds=lans, start_new_session=True)
        except BaseException:
            self.close()
            raise

    def link(self, sender, receiver, *, drop=0.0, delay_s=0.0):
        """Of packets from one host to another: the part that is lost, and how long the others take."""
        self.switch.stdin.write(f"{sender.number} {receiver.number} {drop} {delay_s}\n")
        self.switch.stdin.flush()

    def heal(self):
        for a in self.hosts:
            for b in self.hosts:
                self.link(a, b)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        if self.switch:
            self.switch.stdin.close()
            self.switch.wait()
        for host in self.hosts:
            host.close()
        self.hosts = []
