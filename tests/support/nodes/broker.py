"""Starts and stops the real broker for tests.

    with Broker("mqtt.max_qos_allowed = 1") as b:
        Client(b.port("tcp:default"))...

Every broker gets its own temporary folder and ports chosen by the kernel, so
any number of them run side by side. The binary is $MAINSPRING_BIN, else the
dev build, else the release build. A broker that dies, leaves with a non-zero
status, does not stop in time or prints a sanitizer report raises
BrokerFailed, with the end of its log.
"""
import atexit
import contextlib
import ctypes
import json
import mmap
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
from functools import lru_cache
from pathlib import Path
from types import SimpleNamespace

from support.waiting import eventually

ROOT = Path(__file__).resolve().parents[3]
SECURE = "profile = secure\ndashboard.default_password = public\n"    # the shipped profile, with the password of Api.login()
START_TIMEOUT = 120.0    # sanitizer builds on a busy machine are slow
STOP_TIMEOUT = 60.0
PROGRESS_SECONDS = 2.5    # two ticks of the broker, which commits session progress once a second
TIMER_SECONDS = 3.5    # three ticks: one finds what is due, the next proposes, the third reclaims
INPUT_SECONDS = 0.3    # for what has arrived to be handled
LONGEST_REAL_WAIT = 35    # seconds that a test waits for the static file, whose clocks cannot be moved
CLOCK_OFFSET = "MAINSPRING_TEST_CLOCK_OFFSET_MS"
REPORTS = ("AddressSanitizer", "LeakSanitizer", "ThreadSanitizer", "runtime error:", "Assertion `")
SANITIZERS = {
    # Recording where each block was allocated costs a sixth of a start. For whole stacks, set ASAN_OPTIONS=malloc_context_size=30.
    # An earlier release with a preloaded clock may start this program as its update, so the order of libraries is not checked.
    # Smaller stacks for finding a use after return save a tenth of a start's page faults.
    "ASAN_OPTIONS": "detect_leaks=1:abort_on_error=0:malloc_context_size=4:verify_asan_link_order=0:max_uar_stack_size_log=16",
    "UBSAN_OPTIONS": "print_stacktrace=1:halt_on_error=1",
    "TSAN_OPTIONS": "halt_on_error=0",
}


class BrokerFailed(AssertionError):
    pass


def binary():
    named = os.environ.get("MAINSPRING_BIN")
    candidates = [Path(named)] if named else [ROOT / "build" / kind / "mainspring" for kind in ("dev", "release")]
    for path in candidates:
        if path.is_file():
            return path.resolve()
    raise BrokerFailed("no broker to test: " + ", ".join(map(str, candidates)))


def tools_folder():
    """Where the other programs of the build are. The static file is built alone, so $MAINSPRING_BUILD names another folder."""
    return Path(os.environ.get("MAINSPRING_BUILD") or binary().parent)


@lru_cache(maxsize=None)
def _contains(path, text):
    return text in Path(path).read_bytes()


def has_test_controls(program=None):
    """The dev and tsan builds have them. docs/testing.md says what replaces them in other builds."""
    return _contains(program or binary(), b"MAINSPRING_TEST_TIMEOUT_SCALE")


def is_static(program=None):
    """True for the static edge file, which names no dynamic loader."""
    with open(program or binary(), "rb") as file:
        return b"/ld-linux" not in file.read(4096)


def not_in_static_file(what):
    """Skips the test if it runs against the static edge file."""
    if is_static():
        import pytest    # scripts that do without pytest use this module too

        pytest.skip(f"the static file has no {what}")


_compiling = threading.Lock()


def shim(name="power_cut"):
    """The preloaded library support/faults/NAME.c as CMake built it beside the broker, else what `cc` makes of it now."""
    not_in_static_file("preloaded libraries")
    built = binary().parent / "tests" / "support" / f"lib{name}.so"
    if built.exists():
        return built
    made = Path(tempfile.gettempdir()) / f"lib{name}-{os.getpid()}.so"
    with _compiling:
        if not made.exists():
            subprocess.run(["cc", "-std=c17", "-D_GNU_SOURCE", "-O1", "-shared", "-fPIC", "-o", made,
                            ROOT / "tests/support/faults" / f"{name}.c"], check=True, timeout=120)
            atexit.register(made.unlink, missing_ok=True)
    return made


@contextlib.contextmanager
def ctl_socket(data_dir, timeout):
    """A connection to the node's ctl.sock. The address goes through /proc, because a socket's path may have only 107 bytes."""
    with socket.socket(socket.AF_UNIX) as s:
        s.settimeout(timeout)
        folder = os.open(data_dir, os.O_PATH)
        try:
            s.connect(f"/proc/self/fd/{folder}/ctl.sock")
        finally:
            os.close(folder)
        yield s


def let_run(brokers, seconds):
    """Returns when these brokers have run for so long. Each step of the wait ends with an answer of all their workers, so a stall
    of a broker or of the machine counts as one step."""
    for _ in range(round(seconds / 0.1)):
        time.sleep(0.1)
        for b in brokers:
            b._ask_locally(b"GET /api/v5/prometheus/stats")


def advance_without_controls(brokers, seconds):
    """Broker.advance_clock() for shipped builds: the preloaded library moves the clocks, and the timers run in real time."""
    running = [b for b in brokers if b.running]
    if any(is_static(b.program) for b in brokers):
        if seconds > LONGEST_REAL_WAIT:
            not_in_static_file("preloaded libraries")
        time.sleep(seconds)
    else:
        let_run(running, INPUT_SECONDS)    # what clients sent before counts from the old time
        for b in brokers:
            b._add_clock_offset(seconds)
    if running:
        let_run(running, TIMER_SECONDS)


@lru_cache(maxsize=None)
def certificates():
    """A CA with a server and a client certificate, made once per process:
    .ca .server_cert .server_key .client_cert .client_key (paths)."""
    folder = Path(tempfile.mkdtemp(prefix="mainspring-certs-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)

    def openssl(*args):
        subprocess.run(["openssl", *map(str, args)], cwd=folder, check=True, timeout=60,
                       stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)

    days = os.environ.get("MAINSPRING_CERTIFICATE_DAYS", "2")    # the demo must raise no alarm of an expiry
    new_key = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")
    openssl("req", "-x509", *new_key, "-keyout", "ca.key", "-out", "ca.pem", "-days", days, "-subj", "/CN=Test CA",
            "-addext", "keyUsage=critical,keyCertSign,cRLSign")    # Python 3.13 trusts no CA without it
    (folder / "server.ext").write_text("subjectAltName=DNS:localhost,DNS:plant.region.invalid,IP:127.0.0.1,IP:::1\nextendedKeyUsage=serverAuth\n")
    (folder / "client.ext").write_text("extendedKeyUsage=clientAuth\n")
    for who, subject in (("server", "/CN=localhost"), ("client", "/CN=test-client")):
        openssl("req", *new_key, "-keyout", f"{who}.key", "-out", f"{who}.csr", "-subj", subject)
        openssl("x509", "-req", "-in", f"{who}.csr", "-CA", "ca.pem", "-CAkey", "ca.key", "-CAcreateserial",
                "-days", days, "-out", f"{who}.pem", "-extfile", f"{who}.ext")
    return SimpleNamespace(ca=folder / "ca.pem", server_cert=folder / "server.pem", server_key=folder / "server.key",
                           client_cert=folder / "client.pem", client_key=folder / "client.key")


def _listener_conf(kind, enabled):
    lines = [f"listeners.{kind}.default.enable = {str(enabled).lower()}"]
    if enabled:
        lines.append(f'listeners.{kind}.default.bind = "127.0.0.1:0"')
    if enabled and kind in ("ssl", "wss"):
        certs = certificates()
        lines += [f'listeners.{kind}.default.ssl_options.cacertfile = "{certs.ca}"',
                  f'listeners.{kind}.default.ssl_options.certfile = "{certs.server_cert}"',
                  f'listeners.{kind}.default.ssl_options.keyfile = "{certs.server_key}"']
    return lines


def _die_with_parent():
    """In the child: a test run that is killed takes its brokers with it."""
    ctypes.CDLL(None).prctl(1, signal.SIGKILL)    # PR_SET_PDEATHSIG


def _launcher(preload):
    """Does what _die_with_parent() does. A preexec_fn would make Python copy its own large process for each start."""
    return ["/usr/bin/setpriv", "--pdeathsig=KILL", *(["/usr/bin/env", f"LD_PRELOAD={preload}"] if preload else [])]


class Broker:
    """conf is appended to the generated file, so it wins. listeners: any of tcp ssl ws wss, each named "default".
    disk: where its folder is made; None: where temporary files are."""

    start_timeout, stop_timeout = START_TIMEOUT, STOP_TIMEOUT
    program = None    # another build than the one under test

    def __init__(self, conf="", *, listeners=("tcp",), disk=None):
        self.folder = Path(tempfile.mkdtemp(prefix="mainspring-test-", dir=disk))
        self.data_dir = self.folder / "data"
        self.data_dir.mkdir()
        self.conf_file = self.folder / "mainspring.conf"
        self.log_file = self.folder / "broker.log"
        self.clock_file = self.folder / "clock-advance"
        self.clock_file.write_bytes(bytes(8))
        self.process = None
        self.env = {}    # added to the broker's environment
        lines = ["profile = legacy", 'dashboard.listeners.http.bind = "127.0.0.1:0"']
        for kind in ("tcp", "ssl", "ws", "wss"):
            lines += _listener_conf(kind, kind in listeners)
        self.conf_file.write_text("\n".join(lines) + "\n" + conf + "\n")

    def __enter__(self):
        try:
            return self.start()
        except BaseException:
            self._discard()
            raise

    def __exit__(self, kind, *_):
        try:
            self.stop(check=kind is None)
        finally:
            self._discard()

    @property
    def pid(self):
        return self.process.pid

    @property
    def running(self):
        return self.process is not None and self.process.poll() is None

    def cpu_seconds(self):
        """The CPU time of the process so far; others on the machine do not count."""
        words = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(words[11]) + int(words[12])) / os.sysconf("SC_CLK_TCK")

    def command(self):
        return [self.program or binary(), "-c", self.conf_file, "--data", self.data_dir]

    def start(self):
        """Until clients, `ctl` and the API are served."""
        signs = [self.data_dir / "listeners", self.data_dir / "dashboard"]
        for sign in signs:
            sign.unlink(missing_ok=True)    # left by a broker that was killed
        env = dict(os.environ)
        for name, options in SANITIZERS.items():
            env[name] = ":".join(filter(None, (options, env.get(name))))
        env.update(self.env)
        if not self.has_test_controls and not is_static(self.program) and not is_static():
            env["LD_PRELOAD"] = ":".join(filter(None, (str(shim("clock_advance")), env.get("LD_PRELOAD"))))
            env["CLOCK_ADVANCE_FILE"] = str(self.clock_file)
            self._write_clock_offset()
        with open(self.log_file, "ab") as log:
            self.process = subprocess.Popen([*_launcher(env.pop("LD_PRELOAD", "")), *self.command()], cwd=self.folder, env=env,
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
        deadline = time.monotonic() + self.start_timeout
        while not all(sign.exists() for sign in signs):
            if not self.running:
                raise self._failed(f"ended with status {self.process.returncode} while starting")
            if time.monotonic() > deadline:
                self.kill9()
                raise self._failed(f"not ready after {self.start_timeout:.0f} s")
            time.sleep(0.01)
        if is_static() and "is not in this build" in self.log_text():
            not_in_static_file("library for this configuration")
        return self

    def port(self, name="tcp:default"):
        for line in (self.data_dir / "listeners").read_text().splitlines():
            listener, _, address = line.partition(" ")
            if listener == name:
                return int(address.strip().rpartition(":")[2])
        raise BrokerFailed(f"no listener {name}")

    def api_port(self, name="http"):
        """Of the REST API."""
        deadline = time.monotonic() + START_TIMEOUT
        while time.monotonic() < deadline:
            file = self.data_dir / "dashboard"
            for line in file.read_text().splitlines() if file.exists() else ():
                if line.startswith(name + " "):
                    return int(line.rpartition(":")[2])
            time.sleep(0.01)
        raise BrokerFailed(f"no API at {name}")

    def _ask_locally(self, request, body=b""):
        """(head, text) of the answer to an HTTP request on ctl.sock."""
        with ctl_socket(self.data_dir, START_TIMEOUT) as s:
            s.sendall(b"%s HTTP/1.1\r\nContent-Length: %d\r\nConnection: close\r\n\r\n" % (request, len(body)) + body)
            head, _, text = s.makefile("rb").read().partition(b"\r\n\r\n")
        return head, text

    @property
    def has_test_controls(self):
        return has_test_controls(self.program)

    def control(self, *words):
        """The answer of a test control (broker/admin/test_controls.h); None if this build has no test controls."""
        if not self.has_test_controls:
            return None
        head, text = self._ask_locally(b"POST /api/v5/ctl", json.dumps(["test", *map(str, words)]).encode())
        if b"X-Exit-Code: 0" not in head:
            raise self._failed(f"failed `test {words[0]}`: {text.decode()}")
        return text.decode()

    def barrier(self):
        """Returns when the broker has handled all that clients sent before, and the log has their progress."""
        if self.control("barrier") is None:
            let_run([self], PROGRESS_SECONDS)

    def advance_clock(self, seconds):
        """Moves the broker's clocks forward and runs the timers that are due. Timers have a resolution of one second."""
        if self.has_test_controls:
            ms = self._add_clock_offset(seconds)
            if self.running:
                self.control("advance-clock", ms)
        else:
            advance_without_controls([self], seconds)

    def hurry_until(self, check, step=1):
        """As eventually(check), while the clocks jump by `step` seconds after each look. It skips back-offs and periods,
        and works when the broker is stuck or about to end. Timeouts come early too, so it suits only tests that await none."""
        def look():
            if not (result := check()):
                ms = self._add_clock_offset(step)
                with contextlib.suppress(OSError, BrokerFailed):
                    self.control("jump-clock", ms)
            return result

        return eventually(look, pause=0.1)

    def _add_clock_offset(self, seconds):
        """A test build reads the offset at its next start, and the preloaded library at once. Returns the step in milliseconds."""
        ms = round(seconds * 1000)
        self.env[CLOCK_OFFSET] = str(int(self.env.get(CLOCK_OFFSET, 0)) + ms)
        self._write_clock_offset()
        return ms

    def _write_clock_offset(self):
        with open(self.clock_file, "r+b") as file, mmap.mmap(file.fileno(), 8) as mapped, memoryview(mapped) as view:
            view.cast("q")[0] = int(self.env.get(CLOCK_OFFSET, 0)) * 1_000_000    # one store: the broker may be reading

    def log_text(self):
        return self.log_file.read_text(errors="replace") if self.log_file.exists() else ""

    def write_conf(self, text):
        """Replaces the configuration file in one step, because a reload may be reading it."""
        new = self.conf_file.with_suffix(".new")
        new.write_text(text)
        new.replace(self.conf_file)

    def change(self, before, after):
        """Replaces a piece of the configuration file and tells the broker to read it again."""
        text = self.conf_file.read_text()
        assert before in text
        self.write_conf(text.replace(before, after))
        self.process.send_signal(signal.SIGHUP)

    def stop(self, check=True):
        """SIGTERM, a bounded wait, then SIGKILL. check: anything but a clean end raises BrokerFailed."""
        if self.process is None:
            return
        late = False
        if self.running:
            self.process.send_signal(signal.SIGTERM)
            try:
                self.process.wait(self.stop_timeout)
            except subprocess.TimeoutExpired:
                late = True
                self.process.kill()
                self.process.wait()
        status, self.process = self.process.returncode, None
        if not check:
            return
        if late:
            raise self._failed(f"still running {self.stop_timeout:.0f} s after SIGTERM")
        if status != 0:
            raise self._failed(f"ended with status {status}")
        if any(report in self.log_text() for report in REPORTS):
            raise self._failed("printed a sanitizer report")

    def stand_still(self):
        """Until go_on(): none of its threads does anything more when this returns."""
        self.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WNOWAIT)

    def go_on(self):
        self.process.send_signal(signal.SIGCONT)

    def kill9(self):
        """Ends it as a power cut would; start() or restart() may follow."""
        if self.running:
            self.process.kill()
        if self.process is not None:
            self.process.wait()
        self.process = None

    def restart(self):
        """Stops it if it runs and starts it again on the same data; the ports are new ones."""
        self.stop()
        return self.start()

    def _failed(self, what):
        tail = "\n".join(self.log_text().splitlines()[-60:])
        return BrokerFailed(f"broker {what}; end of its log:\n{tail}")

    def _discard(self):
        self.kill9()
        if "MAINSPRING_KEEP" not in os.environ:    # set it to look at data and log afterwards
            shutil.rmtree(self.folder, ignore_errors=True)
