"""Runs mainspring-bench against a test broker."""
import json
import os
import subprocess
from pathlib import Path
from support.nodes.broker import binary, certificates


def run(tmp_path, *args, status=0):
    """Runs mainspring-bench; its JSON result, with what it printed as "table" and "progress". Another exit status than
    expected fails."""
    folder = os.environ.get("MAINSPRING_BUILD") or binary().parent
    out = tmp_path / "result.json"
    done = subprocess.run([Path(folder) / "mainspring-bench", *map(str, args), "--json", out],
                          stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120)
    assert done.returncode == status, done.stdout + done.stderr
    return {**json.loads(out.read_text()), "table": done.stdout, "progress": done.stderr}


def transport(broker, kind):
    args = ["-p", broker.port(f"{kind}:default")]
    if kind in ("ws", "wss"):
        args.append("--ws")
    if kind in ("ssl", "wss"):
        args += ["-S", "--cafile", certificates().ca]
    return args
