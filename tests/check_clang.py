"""clang accepts the source too: its warnings as errors and its thread-safety analysis, without building anything.

usage: check_clang.py BUILD_DIR [FILE...]    the flags are those of BUILD_DIR/compile_commands.json
       check_clang.py --self-test            that it can fail
"""
import json
import os
import shlex
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

DROPPED = ("-c", "-g", "-g1", "-fsanitize", "-fno-sanitize", "-fzero-init-padding-bits", "-O", "--coverage")
CLANG_CHECK = "clang-check-22"    # Debian installs it with clang-tidy-22
BATCH = 25    # files for each process: starting clang costs as much as checking a file


def flags_of(entry):
    """The flags of an entry for clang's syntax check: no compiler, no input, no output, no code generation."""
    words = shlex.split(entry["command"])
    while words and not words[0].endswith(("gcc", "cc", "clang-22")):
        words.pop(0)
    kept = ["-Wthread-safety"]
    skip = False
    for word in words[1:]:
        if skip:
            skip = False
        elif word == "-o":
            skip = True
        elif word != entry["file"] and not word.startswith(DROPPED):
            kept.append(word)
    return [*kept, "-Wno-enum-float-conversion"]    # as in CMakeLists.txt


def batches(entries):
    """(directory, flags, files) for files that are compiled alike."""
    alike = {}
    for entry in entries:
        alike.setdefault((entry["directory"], tuple(flags_of(entry))), []).append(entry["file"])
    return [(*how, files[i:i + BATCH]) for how, files in alike.items() for i in range(0, len(files), BATCH)]


def check(batch):
    """clang-check is clang's syntax check, with a new compiler instance for each file. `clang -cc1` would carry pragmas over."""
    directory, flags, files = batch
    done = subprocess.run([CLANG_CHECK, *files, "--", *flags], cwd=directory, capture_output=True, text=True)
    return f"{done.stderr}clang ended with status {done.returncode}" if done.returncode else ""


def run(entries):
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        complaints = [text for text in pool.map(check, batches(entries)) if text]
    print("\n".join(complaints) or f"clang has nothing to say about {len(entries)} files")
    return bool(complaints)


def self_test():
    """A fault is found at each place in a batch, and no file inherits the macros, declarations or pragmas of another."""
    good = '#pragma GCC diagnostic ignored "-Wunused-variable"\n#include "one.h"\nint one(void) { int i; return ONE; }\n'
    faults = ("int one(void) { int i; return i = i; }\n", "int one(void) { int i; return 1; }\n", "int two = ONE;\n",
              "int two(void) { return one(); }\n",
              'struct __attribute__((capability("mutex"))) lock { int i; } lock;\n'
              "int n __attribute__((guarded_by(lock)));\nint one(void) { return n; }\n")
    with tempfile.TemporaryDirectory() as folder:
        def is_refused(*texts):
            files = [Path(folder, f"{number}.c") for number in range(len(texts))]
            for file, text in zip(files, texts):
                file.write_text(text)
            return run([{"directory": folder, "file": str(file), "command": f"ccache gcc -Wall -Wextra -Werror -O1 -o one.o -c {file}"}
                        for file in files])

        Path(folder, "one.h").write_text("#pragma once\n#define ONE 1\nint one(void);\n")
        wrong = [(faults[0], good), (*[good] * BATCH, faults[0]), *((good, fault, good) for fault in faults)]
        return is_refused(good, good) or not all(is_refused(*texts) for texts in wrong)


def main(arguments):
    if arguments == ["--self-test"]:
        return self_test()
    with open(os.path.join(arguments[0], "compile_commands.json"), encoding="utf-8") as file:
        entries = json.load(file)
    wanted = {os.path.abspath(name) for name in arguments[1:]}
    return run([e for e in entries if not wanted or os.path.abspath(e["file"]) in wanted])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
