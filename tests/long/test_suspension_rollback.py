"""Release 0.5.0 reads the subscriptions that this build has stored as suspended at its feature level."""
import pytest

from support.nodes.broker import Broker
from support.nodes.plant_access import ALLOW, CONF, DENY, expect_only_marker, login, prepared, send, set_rules, subscribed, take
from support.nodes.releases import LEVELS, program_of


@pytest.mark.parametrize("topic_filter", ["plant/#", "$share/g/plant/#"])
def test_the_backlog_outlasts_a_rollback(topic_filter):
    with prepared(Broker(CONF + f"cluster.link.feature_level = {LEVELS['0.5.0']}")) as b:
        with subscribed(login(b, "c"), topic_filter, "open") as c:
            set_rules(DENY, b)
            send(b, "plant/a", range(5))
            expect_only_marker(b, c)
            b.barrier()
            b.kill9()    # the earlier release then applies the commands itself
        b.program = program_of("0.5.0")
        prepared(b, ALLOW).start()
        with login(b, "c") as c:
            assert take(c, 5) == list(range(5))
