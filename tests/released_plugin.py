"""A pytest plugin for the tests of the last release on the new programs: those in released_failures.txt may fail."""
from pathlib import Path

import pytest

LIST = Path(__file__).with_name("released_failures.txt")


def allowed_failures():
    rows = (line for line in LIST.read_text().splitlines() if line and not line.startswith("#"))
    return dict(row.split(" | ") for row in rows)


def pytest_collection_modifyitems(items):
    reasons = allowed_failures()
    for item in items:
        for name in {item.name, item.originalname}:
            if reason := reasons.get(f"{item.path.parent.name}/{item.path.name}::{name}"):
                item.add_marker(pytest.mark.xfail(reason=reason))
