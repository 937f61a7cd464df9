"""The shortest ./dev demo. It needs the programs that ship, so ./dev test-long runs it in the factory stage."""
import os
import re
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from support.faults import network
from support.nodes.guide import DOCS, missing_lines

TIME_OR_NODE = re.compile(r"\d\d:\d\d:\d\d|Node \d")


def test_the_demo_passes_without_a_network_and_takes_commands():
    command = [sys.executable, "-B", Path(__file__).with_name("demo.py"), "--edge", os.environ["STATIC_FILE"], "--size", "S", "--seconds", "8", "--stay"]
    with ExitStack() as stack:
        if network.possible():
            stack.enter_context(stack.enter_context(network.Network(1)).hosts[0])
        demo = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        stack.callback(demo.terminate)    # after a timeout; the demo then stops what it has started
        said, _ = demo.communicate("cut\nrestore\nstop 2\nstop 3\nstart 2\nquit\n", timeout=900)
    assert demo.returncode == 0, said
    steps = ["The dashboard is on each node", "Starting", "enrols", "PASSED", "DuckDB", "A wrong rule", "the day is whole", "The link is cut", "Node 2 is killed", "A node is stopped already", "Node 2 is running"]
    assert re.search(r"measurements has ([\d,]+) of the \1 readings of line 9", said) and "has the result ok" in said, said
    assert sorted(steps, key=said.index) == steps
    shown = re.search(r"```text\n(.*?)```", (DOCS / "start/demo.md").read_text(), re.S)[1]
    assert missing_lines(TIME_OR_NODE.sub("", shown).splitlines(), TIME_OR_NODE.sub("", said)) == []
