"""Real databases for tests, each in a folder of its own, on a free port of loopback, as an unprivileged user.

    with Postgres(["CREATE TABLE ...", "INSERT ..."]) as db:
        ... db.port, db.user, db.password, db.database

They speak TLS with the certificates of support.nodes.broker. stop() and start() take the server away and bring it back with
what it knew; freeze() and thaw() let it hang.
"""
import glob
import json
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import urllib.parse
import urllib.request
from pathlib import Path

from support.nodes.broker import _die_with_parent, certificates, not_in_static_file
from support.nodes.ports import free_port

NOBODY = {"user": "nobody", "group": "nogroup", "extra_groups": []} if os.getuid() == 0 else {}
WAIT = 120.0


class Database:
    user, password, database = "mainspring", "geheim-db", "mqtt"
    environment = {}
    account = NOBODY    # that the server runs under
    patience = 3 * WAIT    # to start, perhaps beside others

    def __init__(self, setup=()):
        not_in_static_file("database clients")
        self.folder = Path(tempfile.mkdtemp(prefix="mainspring-db-"))
        self.data, self.port, self.process, self.setup = self.folder / "data", free_port(), None, list(setup)
        certs = certificates()
        for name, path in (("ca.pem", certs.ca), ("server.pem", certs.server_cert), ("server.key", certs.server_key)):
            shutil.copy(path, self.folder / name)
            os.chmod(self.folder / name, 0o600)
        self._own()

    def _own(self):
        if NOBODY:
            for path in [self.folder, *self.folder.rglob("*")]:
                shutil.chown(path, "nobody", "nogroup")

    def run(self, *command, **more):
        subprocess.run([str(word) for word in command], check=True, timeout=5 * WAIT, cwd=self.folder, stdin=subprocess.DEVNULL,
                       capture_output=True, env={"PATH": os.environ["PATH"], "HOME": str(self.folder), "LC_ALL": "C", **more},
                       **NOBODY)

    def __enter__(self):
        try:
            self.prepare()
            return self.start()
        except BaseException:
            self.__exit__()
            raise

    def __exit__(self, *_):
        self.stop()
        shutil.rmtree(self.folder, ignore_errors=True)

    def start(self):
        with open(self.folder.parent / (self.folder.name + ".log"), "ab") as log:
            os.unlink(log.name)
            self.process = subprocess.Popen([str(word) for word in self.command()], cwd=self.folder, stdin=subprocess.DEVNULL,
                                            stdout=log, stderr=log, preexec_fn=_die_with_parent,
                                            env={"PATH": os.environ["PATH"], "LC_ALL": "C", **self.environment}, **self.account)
        deadline = time.monotonic() + self.patience
        while not self.answers():
            assert self.process.poll() is None, f"{type(self).__name__} ended with {self.process.returncode}"
            assert time.monotonic() < deadline, f"{type(self).__name__} does not answer"
            time.sleep(0.05)
        return self

    def answers(self):
        try:
            socket.create_connection(("127.0.0.1", self.port), 1).close()
            return True
        except OSError:
            return False

    def stop(self):
        if self.process and self.process.poll() is None:
            self.thaw()
            self.process.send_signal(signal.SIGINT if isinstance(self, Postgres) else signal.SIGTERM)
            try:
                self.process.wait(20)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()

    def freeze(self):
        self.process.send_signal(signal.SIGSTOP)

    def thaw(self):
        self.process.send_signal(signal.SIGCONT)


class Postgres(Database):
    bin = next(iter(sorted(glob.glob("/usr/lib/postgresql/*/bin"))), "")

    def prepare(self):
        (self.folder / "password").write_text(self.password)
        (self.folder / "setup.sql").write_text(";\n".join(self.setup) + ";\n")
        self._own()
        self.run(f"{self.bin}/initdb", "-D", self.data, "-U", self.user, "-A", "scram-sha-256", "--pwfile", "password",
                 "-E", "UTF8", "--no-sync", "--no-instructions")

    def start(self):
        super().start()
        if self.setup:
            self.run(f"{self.bin}/psql", "-h", "127.0.0.1", "-p", self.port, "-U", self.user, "-d", "postgres", "-c",
                     f"CREATE DATABASE {self.database}", PGPASSWORD=self.password)
            self.run(f"{self.bin}/psql", "-h", "127.0.0.1", "-p", self.port, "-U", self.user, "-d", self.database, "-v",
                     "ON_ERROR_STOP=1", "-f", "setup.sql", PGPASSWORD=self.password)
            self.setup = []
        return self

    def command(self):
        options = {"listen_addresses": "127.0.0.1", "port": self.port, "unix_socket_directories": "", "fsync": "off",
                   "shared_buffers": "4MB", "max_connections": 60, "ssl": "on", "ssl_cert_file": self.folder / "server.pem",
                   "ssl_key_file": self.folder / "server.key"}
        return [f"{self.bin}/postgres", "-D", self.data, *(f"--{k}={v}" for k, v in options.items())]

    def query(self, sql):
        """Rows as lists of texts."""
        done = subprocess.run([f"{self.bin}/psql", "-h", "127.0.0.1", "-p", str(self.port), "-U", self.user, "-d", self.database, "-At", "-F",
                               "\t", "-c", sql], check=True, timeout=WAIT, capture_output=True, text=True,
                              env={"PATH": os.environ["PATH"], "PGPASSWORD": self.password})
        return [line.split("\t") for line in done.stdout.splitlines()]

    def answers(self):
        return subprocess.run([f"{self.bin}/pg_isready", "-q", "-h", "127.0.0.1", "-p", str(self.port)],
                              timeout=WAIT).returncode == 0


class MariaDB(Database):
    def prepare(self):
        self.environment = {"TMPDIR": str(self.folder)}    # a starting server deletes the temporary tables there, also those of others
        first = [f"CREATE DATABASE {self.database}", f"CREATE USER {self.user} IDENTIFIED BY '{self.password}'",
                 f"GRANT ALL ON {self.database}.* TO {self.user}", f"USE {self.database}"]
        (self.folder / "setup.sql").write_text(";\n".join(" ".join(s.split()) for s in first + self.setup) + ";\n")
        self._own()
        self.run("mariadb-install-db", "--no-defaults", f"--datadir={self.data}", "--auth-root-authentication-method=normal",
                 "--skip-test-db", "--innodb-log-file-size=4M", **self.environment)

    def query(self, sql):
        done = subprocess.run(["mariadb", "--no-defaults", "-h", "127.0.0.1", "-P", str(self.port), "-u", self.user,
                               f"-p{self.password}", "-N", "-B", "-e", sql, self.database], check=True, timeout=WAIT,
                              capture_output=True, text=True)
        return [line.split("\t") for line in done.stdout.splitlines()]

    def command(self):
        first, self.setup = self.setup, None
        return ["mariadbd", "--no-defaults", f"--datadir={self.data}", f"--port={self.port}", "--bind-address=127.0.0.1",
                f"--socket={self.folder}/socket", f"--pid-file={self.folder}/pid", "--innodb-log-file-size=4M",
                "--innodb-buffer-pool-size=8M", "--innodb-flush-log-at-trx-commit=0", f"--ssl-cert={self.folder}/server.pem",
                f"--ssl-key={self.folder}/server.key", f"--ssl-ca={self.folder}/ca.pem",
                *([f"--init-file={self.folder}/setup.sql"] if first is not None else [])]


class Redis(Database):
    database = "3"

    def prepare(self):
        self.tls_port = free_port()

    def start(self):
        super().start()
        for words in self.setup:
            self.call(*words)
        return self

    def command(self):
        return ["redis-server", "--port", self.port, "--bind", "127.0.0.1", "--save", "", "--requirepass", self.password,
                "--tls-port", self.tls_port, "--tls-cert-file", self.folder / "server.pem", "--tls-key-file",
                self.folder / "server.key", "--tls-ca-cert-file", self.folder / "ca.pem", "--tls-auth-clients", "no"]

    def call(self, *words):
        with socket.create_connection(("127.0.0.1", self.port), WAIT) as s:
            for command in (("AUTH", self.password), ("SELECT", self.database), words):
                parts = [str(word).encode() for word in command]
                s.sendall(b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(p), p) for p in parts))
                answer = s.recv(65536)
                assert not answer.startswith(b"-"), answer
        return answer

    def list(self, name):
        return subprocess.run(["redis-cli", "-p", str(self.port), "-n", self.database, "--no-auth-warning", "LRANGE", name, "0", "-1"],
                              check=True, timeout=WAIT, capture_output=True, text=True,
                              env={"PATH": os.environ["PATH"], "REDISCLI_AUTH": self.password}).stdout.splitlines()


class RedisCluster:
    """Three masters."""

    def __enter__(self):
        self.nodes = [RedisMaster() for _ in range(3)]
        try:
            for node in self.nodes:
                node.__enter__()
            self.cli("--cluster", "create", *(f"127.0.0.1:{node.port}" for node in self.nodes), "--cluster-yes")
            deadline = time.monotonic() + WAIT
            while any("cluster_state:ok" not in self.cli("-p", str(node.port), "cluster", "info") for node in self.nodes):
                assert time.monotonic() < deadline, "the cluster does not come to be"
                time.sleep(0.1)
            return self
        except BaseException:
            self.__exit__()
            raise

    def __exit__(self, *_):
        for node in self.nodes:
            node.__exit__()

    def cli(self, *words):
        return subprocess.run(["redis-cli", *words], check=True, timeout=WAIT, capture_output=True, text=True).stdout

    def get(self, *words):
        """Whoever has the key."""
        return self.cli("-c", "-p", str(self.nodes[0].port), *words).splitlines()

    def move(self, key):
        """To the next node, all of them agreeing; the key must not be there yet."""
        slot = self.cli("-p", str(self.nodes[0].port), "cluster", "keyslot", key).strip()
        names = [self.cli("-p", str(node.port), "cluster", "myid").strip() for node in self.nodes]
        owner = next(i for i, node in enumerate(self.nodes) if "MOVED" not in self.cli("-p", str(node.port), "exists", key))
        for node in self.nodes:
            self.cli("-p", str(node.port), "cluster", "setslot", slot, "node", names[(owner + 1) % 3])


class RedisMaster(Redis):
    password = ""

    def prepare(self):
        super().prepare()
        self._own()

    def command(self):
        return ["redis-server", "--port", self.port, "--bind", "127.0.0.1", "--save", "", "--dir", self.folder, "--cluster-enabled",
                "yes", "--cluster-port", self.tls_port, "--cluster-node-timeout", "20000"]


class Sentinel(RedisMaster):
    """Watches a Redis under the name "plant"; its own password is "watching"."""

    def __init__(self, master):
        super().__init__()
        (self.folder / "sentinel.conf").write_text(f"sentinel monitor plant 127.0.0.1 {master.port} 1\nrequirepass watching\n"
                                                   f"sentinel auth-pass plant {master.password}\n")

    def command(self):
        return ["redis-server", self.folder / "sentinel.conf", "--sentinel", "--port", self.port, "--bind", "127.0.0.1"]


class Influx(Database):
    def prepare(self):
        self._own()

    def command(self):
        return ["influxd", "-config", self.folder / "influxdb.conf"]

    def start(self):
        (self.folder / "influxdb.conf").write_text(f"""reporting-disabled = true
bind-address = "127.0.0.1:{free_port()}"
[meta]
dir = "{self.folder}/meta"
[data]
dir = "{self.folder}/data"
wal-dir = "{self.folder}/wal"
[monitor]
store-enabled = false
[http]
bind-address = "127.0.0.1:{self.port}"
log-enabled = false
""")
        return super().start()

    def query(self, question, **more):
        text = urllib.parse.urlencode({"q": question, "db": self.database, **more})
        with urllib.request.urlopen(f"http://127.0.0.1:{self.port}/query", text.encode(), WAIT) as answer:
            return json.load(answer)["results"][0].get("series", [])


class Ldap(Database):
    """setup: entries as LDIF, below dc=test."""
    user, base = "cn=admin,dc=test", "dc=test"
    definitions = ""    # further lines of slapd.conf: attributetype, objectclass
    overlays = ""       # and those that follow the database

    def prepare(self):
        self.tls_port = free_port()
        self.data.mkdir()
        schemas = "".join(f"include /etc/ldap/schema/{name}.schema\n" for name in ("core", "cosine", "inetorgperson"))
        (self.folder / "slapd.conf").write_text(f"""{schemas}{self.definitions}modulepath /usr/lib/ldap
moduleload back_mdb
TLSCertificateFile {self.folder}/server.pem
TLSCertificateKeyFile {self.folder}/server.key
TLSCACertificateFile {self.folder}/ca.pem
database mdb
maxsize 10485760
suffix "{self.base}"
rootdn "{self.user}"
rootpw {self.password}
directory {self.data}
{self.overlays}""")
        (self.folder / "setup.ldif").write_text("\n\n".join(
            [f"dn: {self.base}\nobjectClass: organization\nobjectClass: dcObject\no: test\ndc: test", *self.setup]) + "\n")
        self._own()
        self.run("slapadd", "-f", "slapd.conf", "-l", "setup.ldif")

    def command(self):
        return ["slapd", "-d", "0", "-f", self.folder / "slapd.conf", "-h",
                f"ldap://127.0.0.1:{self.port} ldaps://127.0.0.1:{self.tls_port}"]
