"""A pytest plugin that starts the longest tests first. `--part=K/N` runs one of N parts that take about equally long.

It works on batches: an xdist group, the other tests of a file that share a fixture, or else a single test. A batch keeps its order
and stays in one part, so that its fixtures are not set up more often than without the plugin.
"""
import argparse
import os
import re
from typing import Any

import pytest
from xdist.scheduler import LoadGroupScheduling

from tests import durations

Batch = tuple[float, list[pytest.Function]]    # its seconds, and its tests


def parse_part(text: str) -> tuple[int, int]:
    match = re.fullmatch(r"(\d+)/(\d+)", text)
    if not match or not 1 <= int(match[1]) <= int(match[2]):
        raise argparse.ArgumentTypeError(f"expected a part such as 2/3, got {text!r}")
    return int(match[1]), int(match[2])


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--part", type=parse_part, metavar="K/N", help="run the K-th of N parts of the tests")


def batch_key(item: pytest.Function) -> object:
    if group := item.get_closest_marker("xdist_group"):
        return group.args[0]
    fixtures = [definitions[-1] for definitions in item._fixtureinfo.name2fixturedefs.values()]
    # A worker keeps a session's fixture, unless it has to replace it for another parameter.
    if any(fixture.scope not in ("function", "session") or (fixture.scope == "session" and fixture.params) for fixture in fixtures):
        return item.path
    return item


def longest_first(items: list[pytest.Function]) -> list[Batch]:
    table = durations.read_table(durations.TABLE)
    batches: dict[object, list[pytest.Function]] = {}
    for item in items:
        batches.setdefault(batch_key(item), []).append(item)

    def seconds_of(item: pytest.Function) -> float:
        return durations.seconds_of(table, os.path.relpath(item.path, durations.ROOT), item.originalname)

    return sorted(((sum(map(seconds_of, tests)), tests) for tests in batches.values()), key=lambda batch: -batch[0])


def tests_of_part(batches: list[Batch], number: int, count: int) -> set[pytest.Function]:
    """Gives each batch to the part that is shortest so far. Every run on the same tests and durations divides them alike."""
    totals = [0.0] * count
    chosen = set()
    for seconds, tests in batches:
        shortest = totals.index(min(totals))
        totals[shortest] += seconds
        if shortest == number - 1:
            chosen.update(tests)
    return chosen


@pytest.hookimpl(trylast=True)    # after -k and -m, and after conftest.py has made its groups
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Function]) -> None:
    batches = longest_first(items)
    if hasattr(config, "workerinput"):    # without workers, the order saves nothing
        items[:] = [item for _, tests in batches for item in tests]
    if config.option.part:
        chosen = tests_of_part(batches, *config.option.part)
        config.hook.pytest_deselected(items=[item for item in items if item not in chosen])
        items[:] = [item for item in items if item in chosen]


class OrderedGroupScheduling(LoadGroupScheduling):
    """Hands out groups in the order of the collection. From version 3.5 on, xdist sorts them by their number of tests."""

    is_ordered = False

    def _assign_work_unit(self, node: Any) -> None:
        if not self.is_ordered:
            for scope in dict.fromkeys(map(self._split_scope, self.collection)):
                self.workqueue.move_to_end(scope)
            self.is_ordered = True
        super()._assign_work_unit(node)


def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> OrderedGroupScheduling | None:
    return OrderedGroupScheduling(config, log) if config.option.dist == "loadgroup" else None
