"""Generated histories on every target. README.md has the variables that choose other seeds."""
import itertools
import os
import random
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from model.history import Restart, generate, shrink
from model.player import Player
from model.targets import TARGETS

AT_ONCE = 16
RESTART_EVERY = 40    # a history whose seed is a multiple of this has a restart, and runs alone
SHRINK_SECONDS, SHRINK_TIMEOUT = 60, 5


def rounds(size):
    if "MODEL_SEEDS" in os.environ:
        yield [int(seed) for seed in os.environ["MODEL_SEEDS"].split(",")]
    elif "MODEL_SECONDS" in os.environ:
        end = time.monotonic() + float(os.environ["MODEL_SECONDS"])
        for first in itertools.count(random.SystemRandom().randrange(10**9), size):
            yield range(first, first + size)
            if time.monotonic() > end:
                return
    else:
        yield range(size)


def has_restart(player):
    return any(isinstance(step, Restart) for step in player.steps)


def first_failure(players, counts=lambda player: True, deadline=float("inf")):
    """Plays until a history fails in a way that counts, and returns its player or None."""
    failed = []

    def play(player):
        if not failed and time.monotonic() < deadline and player.play().violation and counts(player):
            failed.append(player)

    with ThreadPoolExecutor(AT_ONCE) as threads:
        list(threads.map(play, itertools.filterfalse(has_restart, players)))
    for player in filter(has_restart, players):
        play(player)
    return failed[0] if failed else None


def smallest(failed):
    """A failure often depends on timing, so each candidate gets two tries."""
    best, deadline = failed, time.monotonic() + SHRINK_SECONDS

    def first_failing(histories):
        nonlocal best
        players = [Player(failed.target, steps, SHRINK_TIMEOUT) for steps in histories * 2]
        found = first_failure(players, lambda player: player.violation.rule == failed.violation.rule, deadline)
        best = found or best
        return found and found.steps

    shrink(failed.steps, first_failing)
    return best


@pytest.mark.parametrize("name", TARGETS)
def test_clients_see_what_the_model_allows(name):
    for seeds in rounds(TARGETS[name].histories):
        with TARGETS[name]() as target:
            players = {Player(target, generate(seed, restart=seed % RESTART_EVERY == 0)): seed for seed in seeds}
            if failed := first_failure(players):
                print(f"seed {players[failed]} as generated: {failed.violation}", *failed.trace, target.logs(), sep="\n")
                small = smallest(failed)
                pytest.fail("\n".join([f"MODEL_SEEDS={players[failed]}: {small.violation}", *small.trace]), pytrace=False)
            target.verify()
        deliveries = sum(len(player.record.deliveries) for player in players)
        print(f"{name}: {len(seeds)} histories from seed {seeds[0]}, {deliveries} deliveries")
