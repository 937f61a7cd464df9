#!/usr/bin/python3
"""Layout of the C source: clang-format decides lines, indentation and braces; alignment inside a line is the author's.

clang-format does not align tables and comments as the authors do, so two lines that differ only in the amount of
blank space after their indentation count as the same. What fits on one line may stay there. Lines that OLD_LAYOUT has
may stay too, because clang-format 14 laid them out.

    format.py [--write] [FILE...]        without files: all of them
"""
import difflib
import pathlib
import re
import subprocess
import sys
import tempfile
from concurrent.futures import ProcessPoolExecutor

ROOT = pathlib.Path(__file__).resolve().parent.parent
FOLDERS = ("broker", "conf", "storage", "auth", "cluster", "bridge", "loadtest", "tests")
OLD_LAYOUT = "2ccc243a5"


def essence(line):
    """The line with every run of blanks after the indentation made one."""
    body = line.lstrip(" ")
    return line[: len(line) - len(body)] + re.sub(r" +", " ", body.rstrip())


def is_one_liner(have, want):
    """A short case, function or row type that its author kept on one line, and a macro."""
    return (re.match(r" *(case .*|default *):.*;|.*\{.*\}|#define ", have[0]) is not None
            and re.sub(r"[\s\\]", "", "".join(have)) == re.sub(r"[\s\\]", "", "".join(want)))


def old_text(path):
    """Empty for a file that OLD_LAYOUT does not have."""
    return subprocess.run(["git", "show", f"{OLD_LAYOUT}:./{path.name}"], cwd=path.parent, capture_output=True, text=True).stdout


def laid_out_together(paths):
    """laid_out() of each file. One clang-format rewrites copies of them all, because its start costs more than a file."""
    with tempfile.TemporaryDirectory() as folder:
        copies = [pathlib.Path(folder, str(number), path.name) for number, path in enumerate(paths)]
        for path, copy in zip(paths, copies):
            copy.parent.mkdir()
            copy.write_bytes(path.read_bytes())
        subprocess.run(["clang-format-22", f"--style=file:{ROOT / '.clang-format'}", "-i", *copies], check=True)
        return [laid_out(path, copy.read_text().splitlines()) for path, copy in zip(paths, copies)]


def laid_out(path, want):
    """(what the file is, what it should be), both as lists of lines; `want` is clang-format's output."""
    have = path.read_text().splitlines()
    if list(map(essence, have)) == list(map(essence, want)):
        return have, [l.rstrip() for l in have]
    result, old = [], old_text(path)
    matcher = difflib.SequenceMatcher(None, [essence(l) for l in have], [essence(l) for l in want], autojunk=False)
    for op, h1, h2, w1, w2 in matcher.get_opcodes():
        with_neighbours = "\n".join(have[max(h1 - 1, 0):h2 + 1])
        keep = op == "equal" or with_neighbours in old or (op == "replace" and is_one_liner(have[h1:h2], want[w1:w2]))
        result += [l.rstrip() for l in have[h1:h2]] if keep else want[w1:w2]
    return have, result


def main():
    args = sys.argv[1:]
    write = "--write" in args
    files = [pathlib.Path(a) for a in args if a != "--write"]
    if others := [str(path) for path in files if path.suffix not in (".c", ".h")]:
        sys.exit(f"only .c and .h files can be laid out, got {', '.join(others)}")
    if not files:
        files = sorted(p for f in FOLDERS for p in (ROOT / f).rglob("*.[ch]") if "node_modules" not in p.parts)
    wrong = 0
    with ProcessPoolExecutor() as pool:
        batches = pool.map(laid_out_together, [files[i:i + 50] for i in range(0, len(files), 50)])
        results = [result for batch in batches for result in batch]
    for path, (have, want) in zip(files, results):
        if have == want:
            continue
        wrong += 1
        if write:
            path.write_text("\n".join(want) + "\n")
            print(f"laid out {path}")
        else:
            sys.stdout.writelines(l + "\n" for l in difflib.unified_diff(have, want, str(path), str(path), lineterm="", n=1))
    return 0 if write or not wrong else 1


if __name__ == "__main__":
    sys.exit(main())
