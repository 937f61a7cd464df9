"""Every target at once through a small outage; ./dev outage has the large one."""
from contextlib import ExitStack

from long.outage import TARGETS, run, started


def test_all_that_was_accepted_arrives_through_outages_and_a_crash():
    with ExitStack() as stack:
        run(started(TARGETS, stack), 600, patience=180)
