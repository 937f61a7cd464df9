"""Sessions that were stored or exported at the level of release 0.6.0 are checked, and their clients notice nothing."""
import pytest

from support.nodes.broker import Broker
from support.nodes.ctl import ok
from support.nodes.login import NOT_AUTHORIZED
from support.nodes.plant_access import CONF, expect_only_marker, login, prepared, send, set_rules, subscribed, take
from support.nodes.releases import use_old_writer, use_this_build

REWRITE = 'rewrite = [{ action = all, source_topic = "old/#", re = "^old/(.*)$", dest_topic = "plant/$1" }]\n'
OPEN = '{allow, all, subscribe, ["open"]}. '
RULES = OPEN + '{allow, {user, "scada"}, subscribe, ["old/#"]}. {allow, {user, "spare"}, subscribe, ["plant/#"]}.'


@pytest.mark.parametrize("is_exported", [False, True])
def test_rewritten_and_direct_subscriptions(is_exported, tmp_path):
    def check(b):
        for user in ("scada", "spare"):
            login(b, user, "vendor", code=NOT_AUTHORIZED).close()
        with login(b, "scada") as rewritten, login(b, "spare", "spare") as direct:
            assert take(rewritten, 3) == take(direct, 3) == [0, 1, 2]
            set_rules(OPEN, b)
            send(b, "plant/a", [3])
            expect_only_marker(b, rewritten)
            assert take(direct, 1) == [-1]

    archive, b = str(tmp_path / "export.tar.gz"), prepared(Broker(CONF + REWRITE), RULES)
    with use_old_writer(b, 15):
        subscribed(login(b, "scada"), "old/#", "open").disconnect()
        subscribed(login(b, "spare", "spare"), "plant/#", "open").disconnect()
        send(b, "plant/a", range(3))
        if is_exported:
            ok(b, "data", "export", archive)
            with prepared(Broker(CONF + REWRITE), RULES) as new:
                ok(new, "data", "import", archive)
                check(new)
        else:
            b.stop()
            check(use_this_build(b).start())


def test_an_old_row_that_a_rule_which_discards_a_level_may_have_made_stays():
    conf = CONF + 'rewrite = [{ action = subscribe, source_topic = "old/#", re = "^old/[^/]+/(.*)$", dest_topic = "plant/$1" }]'
    rules = OPEN + '{allow, {user, "scada"}, subscribe, ["old/hall/a"]}.'
    with use_old_writer(prepared(Broker(conf), rules), 15) as b:
        subscribed(login(b, "c"), "old/hall/a").disconnect()
        use_this_build(b).restart()
        send(b, "plant/a", [0])
        login(b, "c", "vendor", code=NOT_AUTHORIZED).close()
        with login(b, "c") as c:
            assert take(c, 1) == [0]
