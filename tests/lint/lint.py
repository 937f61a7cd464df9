#!/usr/bin/python3
"""Lints every source file that tests/lint/exempt.txt does not list.

    lint.py --build BUILD_DIR [FILE...]    without files: the whole tree, and the list of exempt files
    lint.py --build BUILD_DIR --since COMMIT   the files that differ from COMMIT, and those that include such a header
    lint.py --build BUILD_DIR --self-test  proves that each linter reports a finding

C gets clang-tidy with the flags of BUILD_DIR/compile_commands.json, and the layout check. Python gets pyflakes, and outside
tests/ also mypy. Shell scripts get shellcheck, and JavaScript gets ESLint. Every C file, exempt or not, is searched for assertions
with side effects (assertions.py).
"""
import argparse
import os
import re
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import assertions

ROOT = Path(__file__).resolve().parents[2]
EXEMPT = "tests/lint/exempt.txt"
ESLINT_CONFIG = "tests/support/js/eslint.config.js"
TOP = ("auth", "bridge", "broker", "cluster", "conf", "docs", "loadtest", "storage", "tests", ".ci")
KINDS = {".c": "c", ".h": "header", ".py": "python", ".js": "javascript", ".mjs": "javascript", ".sh": "shell"}
# These analyzer packages model C++ and the APIs of other systems. They cost time at every call, although C for Linux cannot trigger them.
FOREIGN_CHECKERS = ("cplusplus", "optin.cplusplus", "webkit", "osx", "optin.osx", "fuchsia", "optin.mpi")


def kind_of(path):
    """The language of a file; None if no linter applies."""
    if {"node_modules", "corpus"} & set(path.parts) or not path.is_file():
        return None
    if path.suffix in KINDS:
        return KINDS[path.suffix]
    with path.open("rb") as file:
        first_line = file.readline(100)
    if re.match(rb"#!.*\bpython3\b", first_line):
        return "python"
    return "shell" if re.match(rb"#!.*\b(ba)?sh\b", first_line) else None


def entries(text):
    return {line for line in text.splitlines() if line and not line.startswith("#")}


def first_exempt_list():
    """The list as it was first committed; None where there is no history."""
    try:
        added = subprocess.run(["git", "log", "--diff-filter=A", "--format=%H", "--", EXEMPT], capture_output=True, text=True).stdout
    except FileNotFoundError:
        return None
    return entries(subprocess.check_output(["git", "show", f"{added.split()[-1]}:{EXEMPT}"], text=True)) if added else None


def exempt_list_findings(exempt, first):
    """A file that has moved keeps its name, and with it its place in the list."""
    if first:
        moved = {Path(name).name for name in first - exempt if not Path(name).exists()}
        first = first | {name for name in exempt if Path(name).name in moved}
    return ([f"{EXEMPT}: {name} does not exist; remove the line" for name in sorted(exempt) if not Path(name).is_file()] +
            [f"{EXEMPT}: {name} was added, but the list may only shrink" for name in sorted(exempt - (first or exempt))])


def changed_since(commit):
    """The paths whose text differs from the commit's by more than includes; None where there is no such history."""
    def git(*words):
        return subprocess.run(["git", *words], capture_output=True, text=True, errors="replace", check=True).stdout

    try:
        difference = git("diff", "--no-color", "--no-prefix", "-M", "-U0", "-I", '^#include "', commit)
        return {*re.findall(r"^\+\+\+ (\S+)$", difference, re.MULTILINE), *git("ls-files", "--others", "--exclude-standard").split()}
    except (FileNotFoundError, subprocess.CalledProcessError):
        return None


def affected(files, changed):
    """Those of the files that have changed or include a changed header. All, if a linter's settings have changed."""
    if changed is None or {".clang-tidy", ".clang-format", ESLINT_CONFIG} & changed:
        return files
    return [path for path in files if str(path) in changed or
            (path.suffix == ".c" and changed & set(re.findall(r'^#include "(.+)"', path.read_text(), re.MULTILINE)))]


def database_for_clang(build):
    """A folder with the build's compile commands, without the option of GCC that clang refuses."""
    folder = build / "clang"
    folder.mkdir(exist_ok=True)
    with tempfile.NamedTemporaryFile("w", dir=folder, delete=False) as copy:    # two checks may run at once
        copy.write((build / "compile_commands.json").read_text().replace(" -fzero-init-padding-bits=unions", ""))
    os.replace(copy.name, folder / "compile_commands.json")
    return folder


def commands(files, build, headers):
    """The linters' command lines. clang-tidy also reports what it finds in `headers`."""
    def of(*kinds):
        return [str(path) for path in files if kind_of(path) in kinds]

    header_filter = "|".join(re.escape(str(header)) + "$" for header in headers) or "^$"
    tidy = ["clang-tidy-22", "--quiet", "-p", str(database_for_clang(build)), f"--config-file={ROOT / '.clang-tidy'}", f"--header-filter={header_filter}",
            "--checks=" + ",".join(f"-clang-analyzer-{package}.*" for package in FOREIGN_CHECKERS),
            *(f"--extra-arg={word}" for word in ("-Wno-unknown-warning-option", "-Xclang", "-analyzer-config", "-Xclang", "mode=shallow"))]
    typed = [name for name in of("python") if not name.startswith("tests/")]
    batches = [
        ([sys.executable, "-B", "tests/format.py"], of("c", "header")),
        ([sys.executable, "-m", "pyflakes"], of("python")),
        ([sys.executable, "-m", "mypy", "--strict", "--follow-imports=silent", "--ignore-missing-imports", "--allow-untyped-calls",
          "--scripts-are-modules", "--explicit-package-bases", f"--cache-dir={build}/mypy"], typed),
        (["shellcheck", "--external-sources"], of("shell")),
        (["node", "tests/support/js/node_modules/eslint/bin/eslint.js", "--config", ESLINT_CONFIG], of("javascript")),
    ]
    return [command + names for command, names in batches if names] + [tidy + [name] for name in of("c")]


def findings(command_lines):
    def run(command):
        done = subprocess.run(command, capture_output=True, text=True, stdin=subprocess.DEVNULL,
                              env={**os.environ, "MYPYPATH": "loadtest"})
        return done.stdout + done.stderr if done.returncode else None

    with ThreadPoolExecutor(os.cpu_count()) as pool:
        return [text for text in pool.map(run, command_lines) if text is not None]


SELF_TEST = (
    # file, text, a part of the finding (None: clean)
    ("clean.c", "int twice(int n);\n\nint twice(int n)\n{\n    return 2 * n;\n}\n", None),
    ("tidy.c", "int same(int n);\n\nint same(int n)\n{\n    return n > 0 && n > 0;\n}\n", "misc-redundant-expression"),
    ("null.c", "int get(const int *p);\n\nint get(const int *p)\n{\n    return p ? 0 : *p;\n}\n", "core.NullDereference"),
    ("twice.c", "#include <stdlib.h>\n\nvoid end(void *p);\n\nvoid end(void *p)\n{\n    free(p);\n    free(p);\n}\n", "unix.Malloc"),
    ("clean.py", "def twice(n: int) -> int:\n    return 2 * n\n", None),
    ("unused.py", "import os\n", "imported but unused"),
    ("untyped.py", "def twice(n):\n    return 2 * n\n", "no-untyped-def"),
    ("unquoted.sh", "#!/bin/sh\nls $1\n", "SC2086"),
    ("undefined.js", "missing();\n", "no-undef"),
)

ASSERTIONS_SELF_TEST = (
    # text, a part of the finding (None: clean)
    ('assert(n <= buffer_len(b) && (size_t)(a - b) != sizeof(*b) && "i++ = f()");    /* assert(g()) */', None),
    ("static_assert(f(1), \"\"); assert_true(f(n++)); assert(n == 1); f(n++);", None),
    ("assert(!connection_extra(c)->held);", "a call of connection_extra()"),
    ("assert(n > 0 &&\n       list_empty(take (l)));", "a call of take()"),
    ("assert(n++ < 3);", "the operator ++"),
    ("assert((n = 1));", "the operator ="),
    ("assert(n <<= 1);", "the operator <<="),
    ("assert(ops->strlen(s));", "through a pointer"),
    ("assert((*check)(s));", "through a pointer"),
    ("assert(checks[0](s));", "through a pointer"),
    ("#define MUST(x) \\\n    assert((x) == 0)\n#define ALSO(y) MUST(y)\nALSO(close(fd));", "a call of close()"),
)


def self_test(build):
    wrong = []
    for text, expected in ASSERTIONS_SELF_TEST:
        with tempfile.TemporaryDirectory(dir=build) as folder:
            path = Path(folder, "asserts.c")
            path.write_text(text)
            found = "".join(assertions.findings([path], []))
        if found if expected is None else expected not in found:
            wrong.append(f"{text}: expected {expected}, found {found!r}")
    for name, text, expected in SELF_TEST:
        with tempfile.TemporaryDirectory(dir=build) as folder:
            path = Path(folder, name)
            path.write_text(text)
            found = "".join(findings(commands([path], build, [])))
        if found if expected is None else expected not in found:
            wrong.append(f"{name}: expected {expected}, found {found!r}")
    if not exempt_list_findings({"dev", ".ci/run"}, {"dev"}) or not exempt_list_findings({"gone.c"}, None):
        wrong.append("a longer or stale list of exempt files was accepted")
    user, other = Path("broker/lib/base/file.c"), Path("broker/lib/base/hash.c")
    for changed, expected in (({"broker/lib/base/file.h"}, [user]), ({str(other)}, [other]), (set(), []), (None, [user, other]),
                              ({".clang-tidy"}, [user, other])):
        if affected([user, other], changed) != expected:
            wrong.append(f"a change of {changed} must lint {expected}")
    return wrong


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--build", type=Path, required=True)
    parser.add_argument("--self-test", action="store_true")
    parser.add_argument("--since", metavar="COMMIT")
    parser.add_argument("files", nargs="*", type=Path)
    options = parser.parse_args()
    os.chdir(ROOT)
    if options.self_test:
        found = self_test(options.build)
    else:
        exempt = entries(Path(EXEMPT).read_text())
        tree = [*Path().glob("*"), *(path for top in TOP for path in Path(top).rglob("*"))]
        new = sorted(path for path in tree if str(path) not in exempt and kind_of(path))
        files = [path for path in new if not options.files or path in options.files]
        if options.since:
            files = affected(files, changed_since(options.since))
        found = exempt_list_findings(exempt, first_exempt_list())
        c_files = sorted(path for path in tree if path.suffix in (".c", ".h", ".def") and "node_modules" not in path.parts)
        found += assertions.findings([path for path in c_files if not options.files or path in options.files], c_files)
        found += findings(commands(files, options.build, [path for path in new if path.suffix == ".h"]))
    print("\n".join(found) or "no lint findings")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
