"""The longest real sync of some brokers. Beside a tail latency, it tells a stalled disk from a stalled broker."""
import os
import sys
import tempfile
from typing import Any

from brokers import ROOT, RunFailed

sys.path.append(str(ROOT / "tests"))

from support.nodes.broker import shim  # noqa: E402


class SyncTimer:
    def __init__(self) -> None:
        self.record = tempfile.NamedTemporaryFile(prefix="mainspring-syncs-", dir="/dev/shm")    # not on the measured disk
        self.reset()

    def attach(self, broker: Any) -> Any:
        """Call it before the broker starts, and after adding a library that delays syncs."""
        libraries = filter(None, (broker.env.get("LD_PRELOAD"), str(shim("sync_timer"))))
        broker.env |= {"LD_PRELOAD": ":".join(libraries), "SYNC_TIMER_FILE": self.record.name}
        return broker

    def reset(self) -> None:
        os.pwrite(self.record.fileno(), bytes(8), 0)

    def longest_ms(self) -> float:
        nanoseconds = int.from_bytes(os.pread(self.record.fileno(), 8, 0), sys.byteorder)
        if not nanoseconds:
            raise RunFailed("no sync was timed")
        return nanoseconds / 1e6
