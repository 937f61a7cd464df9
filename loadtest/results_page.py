"""Writes the figures of a benchmark run into the results page, with the commit and the machine that they are from.

The page is its own store. A run replaces the lines of the rows that it has measured, and leaves the others as they are.
The rows that the manual shows are left out, so that each figure stands in one place.
"""
import argparse
import fcntl
import os
import platform
import re
import shlex
import subprocess
from collections.abc import Iterable
from dataclasses import astuple, dataclass, replace
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
PAGE = ROOT / "loadtest" / "RESULTS.md"
TRIALS_PAGE = ROOT / "build" / "RESULTS.md"
MANUAL_PAGE = ROOT / "docs" / "evaluate" / "performance.md"

INTRODUCTION = """# Benchmark results

`./dev bench` writes this page; do not edit it. It has the rows that [Performance](../docs/evaluate/performance.md) does not show.
Each line names the release that was measured and its run; [Runs](#runs) has that run's commit, machine and options.
**Bold** marks a missed target, and a ratio is Mainspring's figure divided by the peer's. `METHODS.md` in `loadtest/` describes the workloads
and explains the misses.
"""
COLUMNS = ("row", "workload", "Mainspring", "peer", "target", "release and run")
RUN_COLUMNS = ("run", "program", "machine", "options")

# The sections in their order, with the beginnings of their rows' names. The first one takes all other rows.
SECTIONS = {
    "Compared with other brokers": (),
    "Durable sessions on one node": ("durable-",),
    "Three nodes": ("cluster-",),
    "Cloud disks and light load": ("cloud-",),
    "Scale": ("million", "scale-", "factory-"),
    "Rules and connectors": ("rules-", "bridge-"),
    "Streams": ("streams-",),
    "Overload": ("overload-", "cliffs-"),
    "File transfer": ("azure-files",),
    "Devices": ("devices-",),
    "Azure's simulators": ("azure-",),
    "Logins, ACLs and management": ("auth-", "admin"),
    "The edge": ("edge-",),
    "Flash wear": ("flash-",),
    "Federation": ("federation-",),
    "From the gateways to the lake": ("road-",),
    "Standby": ("standby",),
}


@dataclass(frozen=True)
class Run:
    program: str
    machine: str
    options: str

    @property
    def release(self) -> str:
        return " or ".join(re.findall(r"\d+\.\d+\.\d+", self.program))


@dataclass(frozen=True)
class Result:
    """One line of the page."""

    row: str
    workload: str
    measured: str
    peer: str = ""    # "NAME: figure"
    target: str = ""
    run: Run | None = None

    @property
    def peer_name(self) -> str:
        return self.peer.partition(":")[0]


def result(row: str, workload: str, measured: str, peer: str = "", target: str = "", met: bool | None = None) -> Result:
    return Result(row, workload, f"**{measured}**" if met is False else measured, peer, target)


def section_of(row: str) -> str:
    return next((title for title, beginnings in SECTIONS.items() if row.startswith(beginnings)), next(iter(SECTIONS)))


def cells_of(line: str) -> list[str]:
    return [cell.strip().replace("\\|", "|") for cell in re.split(r"(?<!\\)\|", line)[1:-1]]


def line_of(cells: Iterable[str]) -> str:
    return "| " + " | ".join(" ".join(cell.split()).replace("|", "\\|") for cell in cells) + " |"


def parse(text: str) -> list[Result]:
    """ValueError names a line that this module did not write, which would otherwise be lost."""
    lines = [cells_of(line) for line in text.splitlines() if line.startswith("| ")]
    lines = [cells for cells in lines if cells[:1] not in ([COLUMNS[0]], [RUN_COLUMNS[0]])]
    runs = {cells[0]: Run(*cells[1:]) for cells in lines if len(cells) == len(RUN_COLUMNS)}
    results = []
    for cells in (cells for cells in lines if len(cells) != len(RUN_COLUMNS)):
        run = runs.get(cells[-1].rpartition(" ")[2]) if len(cells) == len(COLUMNS) else None
        if not run:
            raise ValueError(f"expected {len(COLUMNS)} columns that end with the number of a run: {line_of(cells)}")
        results.append(Result(cells[0].strip("`"), cells[1], cells[2], cells[3], cells[4], run))
    return results


def table(columns: tuple[str, ...], lines: Iterable[Iterable[str]]) -> str:
    return "\n".join([line_of(columns), "|---" * len(columns) + "|", *map(line_of, lines)]) + "\n"


def render(results: list[Result]) -> str:
    results = sorted(results, key=lambda r: list(SECTIONS).index(section_of(r.row)))
    numbers = {run: str(number) for number, run in enumerate(dict.fromkeys(r.run for r in results), 1)}
    labels = {run: f"{run.release}, run {number}" if run else number for run, number in numbers.items()}
    parts = [INTRODUCTION]
    for title in dict.fromkeys(section_of(r.row) for r in results):
        parts += [f"## {title}\n", table(COLUMNS, ((f"`{r.row}`", r.workload, r.measured, r.peer, r.target, labels[r.run])
                                                   for r in results if section_of(r.row) == title))]
    parts += ["## Runs\n", table(RUN_COLUMNS, ((number, *astuple(run)) for run, number in numbers.items() if run))]
    return "\n".join(parts)


def merge(old: list[Result], new: list[Result]) -> list[Result]:
    """New lines take the place of their row's. A comparison with a peer stays until that peer is measured again."""
    merged = list(old)
    for row in dict.fromkeys(r.row for r in new):
        lines = [r for r in new if r.row == row]
        replaced = {""} | {r.peer_name for r in lines}
        place = next((i for i, r in enumerate(merged) if r.row == row), len(merged))
        merged[place:] = lines + [r for r in merged[place:] if r.row != row or r.peer_name not in replaced]
    return merged


def machine() -> str:
    model = re.search(r"^model name\s*: (.+)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    memory_gb = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 1e9
    return (f"{len(os.sched_getaffinity(0))} cores of {model[1] if model else platform.machine()}, {memory_gb:.0f} GB, "
            f"{platform.freedesktop_os_release()['PRETTY_NAME']}, load average {os.getloadavg()[0]:.1f} at the end")


def version_of(program: str | Path) -> str:
    """It has the commit that the program was built from."""
    return subprocess.run([program, "--version"], capture_output=True, text=True, timeout=60).stdout.partition("\n")[0]


def without_paths(words: list[str]) -> str:
    """Only the last part of a path means something on another machine."""
    return shlex.join(re.sub(r"[^\s='\"]*/", "", word) for word in words)


def add_option(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--results", type=Path, metavar="FILE",
                        help="the results page [loadtest/RESULTS.md; build/RESULTS.md if options change the workload, "
                             "and for the rows of docs/evaluate/performance.md]")


def rows_of_manual() -> set[str]:
    """The last column of the manual's tables names them."""
    return set(re.findall(r"\| `([\w-]+)` \|$", MANUAL_PAGE.read_text(encoding="utf-8"), re.MULTILINE))


def update(page: Path, results: list[Result]) -> None:
    page.parent.mkdir(parents=True, exist_ok=True)
    with open(page, "a+", encoding="utf-8") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.seek(0)
        try:
            text = render(merge(parse(file.read()), results))
        except ValueError as e:
            raise SystemExit(f"{page} is left as it is: {e}") from None
        file.truncate(0)
        file.write(text)
    print(f"The figures are in {os.path.relpath(page)}.")


def record(results: list[Result], program: str | Path, options: list[str], page: Path | None, is_trial: bool) -> None:
    """is_trial: the figures are not those of the row as it is defined, and go to a page of their own."""
    if not results:
        return
    run = Run(version_of(program), machine(), f"`{without_paths(options)}`" if options else "")
    in_manual = set() if page or is_trial else rows_of_manual()
    by_page: dict[Path, list[Result]] = {}
    for r in results:
        by_page.setdefault(page or (TRIALS_PAGE if is_trial or r.row in in_manual else PAGE), []).append(replace(r, run=run))
    for path, lines in by_page.items():
        update(path, lines)
