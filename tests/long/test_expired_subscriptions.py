"""Release 0.7.0 has ended the storing of subscriptions that were denied for its grace period."""
from support.nodes.broker import Broker
from support.nodes.login import metrics
from support.nodes.plant_access import ALLOW, CONF, DENY, alarms, login, prepared, send, set_rules, subscribed, take
from support.nodes.releases import use_old_writer, use_this_build
from support.waiting import eventually


def test_such_a_subscription_stores_again_when_access_returns_after_the_upgrade():
    b = use_old_writer(prepared(Broker(CONF + "durable.deletion_grace_period = 0s")))
    with b:
        subscribed(login(b, "c"), "plant/#").disconnect()
        set_rules(DENY, b)
        eventually(lambda: metrics(b).get("authorization.subscriptions_ended"))
        b.stop()
        use_this_build(b)
        b.start()
        eventually(lambda: "subscriptions_suspended" in alarms(b))
        set_rules(ALLOW, b)
        eventually(lambda: "subscriptions_suspended" not in alarms(b))
        subscribed(login(b, "later"), "#").disconnect()    # its commits follow those of the restored subscription
        send(b, "plant/a", [1])
        with login(b, "c") as c:
            assert take(c, 1) == [1]
