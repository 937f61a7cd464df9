"""A slice of ./dev test-federation."""
import random

from long import federation_faults as campaign

STEPS = (("link cut", "edge kill -9"), ("link blackholed",), ("edge power cut", "node power cut"), ("node kill -9",))


def test_nothing_is_lost_doubled_or_reordered_when_the_link_and_both_sides_fail(tmp_path):
    rng = random.Random(1)
    r = campaign.Round(1, tmp_path, [campaign.make_step(rng, names) for names in STEPS], rate=20, topics=10)
    verdict = r.run()
    assert verdict.clean and not r.wrong, "\n".join([*r.wrong, str(verdict)])
    assert sum(r.struck.values()) == 6
