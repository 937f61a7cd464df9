"""A mistake in any setting can be undone. CLUMSY_SEEDS=FIRST-LAST selects other histories.

A wrong setting can open a port or name a server, so the brokers run in a network namespace.
"""
import os

import pytest

from support.clumsy.operator import play

FIRST, LAST = map(int, os.environ.get("CLUMSY_SEEDS", "1-2").split("-"))


@pytest.mark.parametrize("node_count, steps", [(1, 20), (3, 8)])
@pytest.mark.parametrize("seed", [FIRST, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(FIRST + 1, LAST + 1))])
def test_every_item_is_kept_and_every_flow_resumes(own_network, seed, node_count, steps):
    play(seed, node_count, steps)
