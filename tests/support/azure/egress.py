"""Debian's tinyproxy (HTTP CONNECT) and microsocks (SOCKS5) as outgoing proxies that require a login.

    with EgressProxy("socks5") as proxy:
        conf = f'proxy = "{proxy.url}"'
        proxy.stop(); proxy.start()         # it comes back on the same port
        proxy.tunnels(port)                 # how many tunnels it has opened to that port
"""
import re
import socket
import subprocess
import tempfile
from pathlib import Path

from support.nodes.broker import _die_with_parent
from support.nodes.ports import free_port
from support.waiting import eventually

USER, PASSWORD = "plant", "egress-pw-7c1"
KINDS = ("http", "socks5")


class EgressProxy:
    def __init__(self, kind):
        self.kind, self.port, self.process = kind, free_port(), None
        self.url = f"{kind}://{USER}:{PASSWORD}@127.0.0.1:{self.port}"
        self._folder = tempfile.TemporaryDirectory(prefix="mainspring-proxy-")
        self._log = Path(self._folder.name) / "log"

    def _command(self):
        if self.kind == "socks5":
            # microsocks tries only one address of a name. With -b that is the IPv4 address, on which the simulators listen.
            return ["microsocks", "-i", "127.0.0.1", "-b", "127.0.0.1", "-p", str(self.port), "-u", USER, "-P", PASSWORD]
        conf = self._log.with_name("tinyproxy.conf")
        conf.write_text(f"Port {self.port}\nListen 127.0.0.1\nTimeout 600\nMaxClients 200\nLogLevel Connect\nBasicAuth {USER} {PASSWORD}\n")
        return ["tinyproxy", "-d", "-c", conf]

    def _listens(self):
        assert self.process.poll() is None, self._log.read_text()
        with socket.socket() as s:
            return s.connect_ex(("127.0.0.1", self.port)) == 0

    def start(self):
        with open(self._log, "ab") as log:
            self.process = subprocess.Popen(self._command(), stdin=subprocess.DEVNULL, stdout=log, stderr=log, preexec_fn=_die_with_parent)
        eventually(self._listens)
        return self

    def stop(self):
        if self.process:
            self.process.kill()
            self.process.wait()
        self.process = None

    def tunnels(self, port):
        return len(re.findall(rf"(?:CONNECT|connected to) \S+:{port}\b", self._log.read_text()))

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        self.stop()
        self._folder.cleanup()
