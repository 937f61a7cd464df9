"""Writes the fixtures of this folder with a build of release 0.1.0 (commit 07cd3ae).

    PYTHONPATH=tests MAINSPRING_BIN=PATH/TO/0.1.0/mainspring python3 tests/integration/durable/release_0_1/make_fixtures.py

The fixtures stand for data that users have, so they are never written again with a later build. The broker's clock is set
to 2020, so that every stored deadline has passed whenever the tests run.
"""
import struct
import tarfile
import time
from pathlib import Path

from support.faults.crash import shim
from support.nodes import release_data
from support.nodes.broker import Broker
from support.nodes.ctl import ok
from support.nodes.ports import free_port

HERE = Path(__file__).resolve().parent
JANUARY_2020 = 1_577_836_800
CHECKPOINT_SECONDS = 65    # that release checkpoints a group after a minute


def anonymous(member):
    """Without owner and time, and without RocksDB's own log, which names paths."""
    member.uid = member.gid = member.mtime = 0
    member.uname = member.gname = ""
    return None if Path(member.name).name.startswith("LOG") else member


def pack(name, folder, *entries):
    with tarfile.open(HERE / name, "w:xz") as archive:
        for entry in entries:
            archive.add(folder / entry, entry, filter=anonymous)


def main():
    b = Broker(release_data.configuration(f"http://127.0.0.1:{free_port()}") + '\nnode.name = "old@127.0.0.1"')
    (b.folder / "clock").write_bytes(struct.pack("=q", (JANUARY_2020 - int(time.time())) * 10**9))
    b.env.update(LD_PRELOAD=str(shim("clock_step")), CLOCK_STEP_FILE=str(b.folder / "clock"))
    with b:
        release_data.write_first_part(b)
        time.sleep(CHECKPOINT_SECONDS)
        assert list((b.data_dir / "store" / "state").glob("*.sst")), "nothing was checkpointed"
        release_data.write_second_part(b)
        b.kill9()
        pack("data.tar.xz", b.data_dir, "store", "configs")
        b.start()
        ok(b, "data", "backup", str(b.folder / "backup"))
        ok(b, "data", "export", str(b.folder / "export.jsonl"))
        pack("backup.tar.xz", b.folder, "backup")
        pack("export.tar.xz", b.folder, "export.jsonl")


if __name__ == "__main__":
    main()
