"""Tables of rows that are runs of their own: durable.py, login.py, bridge.py, rules.py, admin.py and cluster.py have such rows, as functions
from Options to Lines by the rows' names."""
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from brokers import Mainspring, RunFailed


@dataclass
class Line:
    work: str
    measured: str
    target: str = ""
    met: bool = None


@dataclass
class Options:
    disk: object         # durable.Disk
    certs: Path
    quick: bool
    backlog_gb: float    # None: what a row has by itself
    is_baseline: bool = False
    clients: int = 0     # of the factory rows; 0: what they have by themselves

    def of(self, full, quick):
        return quick if self.quick else full


def print_lines(about, lines):
    verdicts = {True: "met", False: "MISSED", None: ""}
    rows = [(about, "measured", "target", "")]
    rows += [(line.work, line.measured, line.target, verdicts[line.met]) for line in lines]
    widths = [max(len(row[i]) for row in rows) for i in range(4)]
    for i, row in enumerate(rows):
        print("| " + " | ".join(text.ljust(width) for text, width in zip(row, widths)) + " |")
        if i == 0:
            print("|" + "|".join("-" * (width + 2) for width in widths) + "|")


def beside_baseline(row: Callable[[Options], list[Line]], options: Options, baseline: str, rounds: int) -> list[Line]:
    """Each line of the row for both programs and every round. The programs take turns in going first."""
    ours = Mainspring.binary
    results: dict[str, list[list[Line]]] = {"baseline": [], "mainspring": []}
    programs = [("baseline", baseline), ("mainspring", ours)]
    try:
        for _ in range(rounds):
            for name, program in programs:
                Mainspring.binary = program
                results[name].append(row(replace(options, is_baseline=name == "baseline")))
            programs.reverse()
    except RunFailed as e:
        raise RunFailed(f"{name}: {e}") from e
    finally:
        Mainspring.binary = ours
    return [line for old, new in zip(zip(*results["baseline"]), zip(*results["mainspring"]))
            for line in (*new, *(replace(line, work="baseline: " + line.work, target="", met=None) for line in old))]


def run(about, rows, names, options, baseline=None, rounds=1):
    """Prints the table of the rows whose names begin so; their lines, and whether all of them count."""
    lines, invalid = [], {}
    for name in (n for n in rows if n.startswith(tuple(names))):
        began = time.monotonic()
        try:
            lines += beside_baseline(rows[name], options, baseline, rounds) if baseline else rows[name](options)
        except RunFailed as e:
            invalid[name] = str(e)
        print(f"  {name:<16} {time.monotonic() - began:4.0f} s  {invalid.get(name, '')}", file=sys.stderr, flush=True)
    print()
    print_lines(about, lines)
    for name, why in invalid.items():
        print(f"invalid: {name}: {why}")
    return [vars(line) for line in lines], not invalid
