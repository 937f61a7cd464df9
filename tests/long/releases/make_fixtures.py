"""Writes RELEASE.tar.xz beside this script, with the program of that release.

    PYTHONPATH=tests MAINSPRING_BIN=build/dev/mainspring python3 tests/long/releases/make_fixtures.py 0.8.0 PATH/TO/0.8.0/mainspring

    killed/  stopped/                  the data folder of a single broker; support/nodes/release_data.py has the content
    backup/  export/                   the same data
    cluster-killed/N  cluster-stopped/N    the same in three nodes
    gateway/                           killed with a backlog for its cloud; from 0.2.0 on

A fixture stands for data that users have, so it is never written again. The clocks are set to February 2025, so every stored deadline has passed
whenever the tests run. The commits of 0.1.0 to 0.8.0 are 07cd3ae, 91ce81cb, 1d7a23db, 241ed4f4, 15bc5700, a9922db1, cc445aa4 and 2ccc243a5.
"""
import shutil
import struct
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from support.faults.crash import shim
from support.mqtt.durable_steps import numbered, send
from support.nodes import release_data
from support.nodes.broker import Broker
from support.nodes.ctl import ok
from support.nodes.ports import free_port
from support.nodes.releases import FIXTURES, forget_the_boot
from support.servers.authority import Authority

CLOCK_STEP_NS = (1_738_368_000 - int(time.time())) * 10**9    # a broker takes a date before 2025 for a clock that is not set
CHECKPOINT_SECONDS = 65    # 0.1.0 writes a checkpoint after a minute, and none when it stops


def prepare(b: Broker, program: Path) -> Broker:
    (b.folder / "clock").write_bytes(struct.pack("=q", CLOCK_STEP_NS))
    b.env.update(LD_PRELOAD=str(shim("clock_step")), CLOCK_STEP_FILE=str(b.folder / "clock"))
    b.program = program
    return b


def keep(source: Path, target: Path) -> None:
    shutil.copytree(source, target, ignore=shutil.ignore_patterns("LOG*", "*.sock", "pid", "listeners", "dashboard"))    # logs name paths
    forget_the_boot(target)


def await_checkpoint(release: str) -> None:
    if release == "0.1.0":
        time.sleep(CHECKPOINT_SECONDS)


def make_single(release: str, program: Path, out: Path) -> None:
    with prepare(release_data.single(f"http://127.0.0.1:{free_port()}"), program) as b:
        release_data.write_first_part(b)
        await_checkpoint(release)
        b.restart()
        assert list((b.data_dir / "store" / "state").glob("*.sst")), "nothing was checkpointed"
        release_data.write_second_part(b)
        b.kill9()
        keep(b.data_dir, out / "killed")
        b.start()
        (out / "export").mkdir()
        ok(b, "data", "export", str(out / "export" / "export.jsonl"))
        ok(b, "data", "backup", str(out / "backup"))
        b.stop()
        keep(b.data_dir, out / "stopped")


def make_cluster(release: str, program: Path, out: Path) -> None:
    addresses = [f"127.99.{release.split('.')[1]}.{number}:14370" for number in (1, 2, 3)]    # stored, so they must be no test's
    cluster = release_data.cluster(f"http://127.0.0.1:{free_port()}", addresses)
    for node in cluster.nodes:
        prepare(node, program)

    def end_all(how: str) -> None:
        if how == "killed":
            for node in cluster.nodes:
                node.kill9()
        else:    # 0.1.0 may report an error when it stops without a majority
            list(cluster.threads.map(lambda node: node.stop(check=release != "0.1.0"), cluster.nodes))

    with cluster as nodes:
        release_data.write_first_part(nodes[0])
        await_checkpoint(release)
        if release != "0.1.0":
            end_all("stopped")
            cluster.start(*nodes)
        release_data.write_second_part(nodes[0])
        nodes[0].barrier()
        for how in ("killed", "stopped"):
            cluster.start(*(node for node in nodes if not node.running))
            end_all(how)
            for number, node in enumerate(nodes):
                keep(node.data_dir, out / f"cluster-{how}" / str(number))


def make_gateway(program: Path, out: Path) -> None:
    with tempfile.TemporaryDirectory() as folder, prepare(release_data.gateway(Authority(Path(folder), "sites"), free_port()), program) as b:
        b.barrier()
        send(b, "plant/bern/data", numbered(20))
        b.restart()
        send(b, "plant/bern/data", numbered(20, 20))
        b.kill9()
        keep(b.data_dir, out / "gateway")


def main(release: str, program: Path) -> None:
    with tempfile.TemporaryDirectory() as folder:
        out = Path(folder)
        make_single(release, program, out)
        make_cluster(release, program, out)
        if release != "0.1.0":
            make_gateway(program, out)
        subprocess.run(["tar", "-cJSf", FIXTURES / f"{release}.tar.xz", "--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mtime=2025-02-01",
                        "-C", out, *sorted(part.name for part in out.iterdir())], check=True, timeout=600)


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]).resolve())
