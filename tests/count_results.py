#!/usr/bin/python3
"""Adds up the JUnit files the runners left in a folder: one line each, then "N passed, N failed".

Exits non-zero when something failed, when a file cannot be read (the runner died), and when nothing ran. A skipped
test counts as failed unless allowed_skips.txt lists it with its reason.
"""
import fnmatch
import pathlib
import sys
import xml.etree.ElementTree as ET

ALLOWED_SKIPS = pathlib.Path(__file__).with_name("allowed_skips.txt")


def is_allowed_skip(case):
    name = f"{case.get('classname')}.{case.get('name')}"
    rows = [line.split(" | ") for line in ALLOWED_SKIPS.read_text().splitlines() if line and not line.startswith("#")]
    return any(fnmatch.fnmatchcase(name, pattern) and reason == case.find("skipped").get("message") for pattern, reason in rows)


def is_allowed_failure(path, case):
    """released_plugin.py marks these among the tests of the last release."""
    return path.name.startswith("released-") and case.find("skipped").get("type") == "pytest.xfail"


def count(path):
    """(passed, failed, skipped) of one file; a file that cannot be read is one failure."""
    try:
        cases = list(ET.parse(path).getroot().iter("testcase"))
    except (ET.ParseError, OSError) as problem:
        print(f"{path.name}: {problem}")
        return 0, 1, 0
    failed = [c for c in cases if c.find("failure") is not None or c.find("error") is not None]
    skipped = [c for c in cases if c.find("skipped") is not None and c not in failed]
    for case in skipped:
        print(f"SKIPPED {path.stem}: {case.get('classname')}.{case.get('name')}: {case.find('skipped').get('message')}")
    failed += [c for c in skipped if not is_allowed_skip(c) and not is_allowed_failure(path, c)]
    skipped = [c for c in skipped if c not in failed]
    for case in failed:
        print(f"FAILED {path.stem}: {case.get('classname')}.{case.get('name')}")
    return len(cases) - len(failed) - len(skipped), len(failed), len(skipped)


def main():
    passed = failed = skipped = 0
    for path in sorted(pathlib.Path(sys.argv[1]).glob("*.xml")):
        p, f, s = count(path)
        print(f"{path.stem:24} {p:5} passed {f:5} failed {s:5} skipped")
        passed, failed, skipped = passed + p, failed + f, skipped + s
    if skipped:
        print(f"{skipped} skipped")
    print(f"{passed} passed, {failed} failed")
    return 0 if passed and not failed else 1


if __name__ == "__main__":
    sys.exit(main())
