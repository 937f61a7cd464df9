"""Runs mainspring-plantsim, which is built beside the broker."""
import json
import os
import signal
import subprocess
from pathlib import Path

from support.nodes.broker import _die_with_parent, binary


def command(*words):
    return [Path(os.environ.get("MAINSPRING_BUILD") or binary().parent) / "mainspring-plantsim", *map(str, words)]


def plantsim(*words, status=0):
    done = subprocess.run(command(*words), stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300)
    assert done.returncode == status, done.stdout + done.stderr
    return done


class Plant:
    """`mainspring-plantsim run` in the background. Its devices are connected when the `with` block begins."""

    def __init__(self, ledgers, port, *words, scheme="mqtt"):
        self.ledgers = Path(ledgers)
        self.result, self.errors = self.ledgers.with_suffix(".json"), self.ledgers.with_suffix(".log")
        self.words = ("run", "--broker", f"{scheme}://127.0.0.1:{port}", "--ledgers", ledgers, "--json", self.result, *words)
        self.table = ""

    def __enter__(self):
        self.result.unlink(missing_ok=True)
        with open(self.errors, "w") as errors:
            self.process = subprocess.Popen(command(*self.words), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=errors,
                                            text=True, start_new_session=True, preexec_fn=_die_with_parent)
        self.headline = self.process.stdout.readline().strip()
        if not self.headline:
            self.__exit__()
            raise AssertionError(f"mainspring-plantsim did not start: {self.errors.read_text()}")
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        self.process.stdout.close()

    def lines(self, event, boot=1):
        """The ledger's lines of that event so far, as lists of fields."""
        text = (self.ledgers / f"boot-{boot}.csv").read_text()
        return [line.split(",") for line in text.split("\n")[:-1] if line.startswith(event + ",")]

    def stop(self):
        """Ends a run of --seconds 0, and returns the verdict."""
        self.process.send_signal(signal.SIGTERM)
        return self.verdict()

    def verdict(self, timeout=3600):
        self.table = self.process.communicate(timeout=timeout)[0]
        assert self.result.exists(), self.errors.read_text()
        verdict = json.loads(self.result.read_text())
        assert self.process.returncode == (verdict["verdict"] == "fail"), self.table + self.errors.read_text()
        return verdict
