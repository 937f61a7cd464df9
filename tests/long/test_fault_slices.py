"""The full slices of ./dev chaos and ./dev outage."""
from contextlib import ExitStack

from long import chaos, outage


def test_a_cluster_keeps_its_word_under_three_minutes_of_faults(tmp_path):
    chaos.run_slice(tmp_path, seconds=180)


def test_all_that_was_accepted_arrives_at_every_target_through_outages_and_a_crash():
    with ExitStack() as stack:
        outage.run(outage.started(outage.TARGETS, stack), 600, patience=180)
