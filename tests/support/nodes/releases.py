"""The program of the last release, the stored data of all releases, and the format of a store.

$MAINSPRING_RELEASES is a folder with the programs mainspring-COMMIT, which `./dev test-long` builds.
"""
import hashlib
import os
import re
import subprocess
from pathlib import Path

from support.nodes.broker import ROOT
from support.nodes.ctl import ctl
from support.waiting import eventually

LAST_RELEASE, LAST_COMMIT, LAST_LEVEL, LAST_FORMAT = "0.8.0", "2ccc243a5", 17, 7
THIS_FORMAT = 8
THIS_LEVEL = 18
OLD_WRITER_COMMIT = "cc445aa4"    # 0.7.0, the last release that can write the forms of levels 10 to 15
KEEP_ROLLBACK = f"cluster.link.feature_level = {LAST_LEVEL}\n"
LEVEL_VARIABLE = "MAINSPRING_CLUSTER__LINK__FEATURE_LEVEL"
FIXTURES = ROOT / "tests/long/releases"


def previous_program():
    return (Path(os.environ["MAINSPRING_RELEASES"]) / f"mainspring-{LAST_COMMIT}").resolve()


def old_writer():
    """It makes old data for the tests of readers, and cannot run beside this build."""
    return previous_program().with_name(f"mainspring-{OLD_WRITER_COMMIT}")


def use_last_release(node, level=0):
    """From the next start on. It can be held one level below its own."""
    node.program, node.env[LEVEL_VARIABLE] = previous_program(), str(level)
    return node


def use_old_writer(node, level=0):
    """From the next start on. At a lower level, that program stores the forms of an earlier release."""
    node.program, node.env[LEVEL_VARIABLE] = old_writer(), str(level)
    return node


def use_this_build(node):
    node.program = None
    node.env.pop(LEVEL_VARIABLE, None)
    return node


def unpack(release, name, folder):
    """Fills the folder with a part of the release's fixture; make_fixtures.py names the parts."""
    subprocess.run(["tar", "-xf", FIXTURES / f"{release}.tar.xz", "-C", folder, f"--strip-components={name.count('/') + 1}", name], check=True, timeout=60)


def forget_the_boot(data_dir):
    history = data_dir / "store" / "clock"
    if history.exists():    # within one boot, a later clock is a step and not downtime
        history.write_text(re.sub(r"boot=\S+", "boot=earlier", history.read_text()))
        history.with_suffix(".spare").unlink(missing_ok=True)


def store_format(node):
    return int((node.data_dir / "store" / "node").read_text().split()[1])


def raise_level(nodes):
    """Finishes an upgrade. The command refuses until the first node is connected to all others."""
    eventually(lambda: ctl(nodes[0], "cluster", "raise-level").returncode == 0)
    eventually(lambda: all(store_format(node) == THIS_FORMAT for node in nodes))


def digests(folder):
    return {path: hashlib.sha256(path.read_bytes()).digest() for path in folder.rglob("*") if path.is_file()}


def refusal(node, program=None):
    """Starts a program on the data of a stopped node. It must fail; returns its log."""
    command = node.command()
    result = subprocess.run([program or command[0], *command[1:]], cwd=node.folder, stdin=subprocess.DEVNULL,
                            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=node.start_timeout)
    assert result.returncode == 1, result.stdout
    return result.stdout


def check_store_is_refused_unchanged(node, program=None):
    before = digests(node.data_dir / "store")
    assert "made by a newer version" in refusal(node, program)
    assert digests(node.data_dir / "store") == before
