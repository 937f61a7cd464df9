"""A change of the access rules that begins to deny a publisher raises a warning."""
import pytest

from support.nodes.broker import Broker
from support.nodes.ctl import ok
from support.nodes.plant_access import ALLOW, CONF, DENY, alarms, login, prepared, set_rules

pytestmark = pytest.mark.controls

ALARM = "publishes_denied"
HOUR, DAY = 3600, 86400


def publish(b, client_id, user, qos=1, topic="plant/oven"):
    with login(b, client_id, user, "clean", 4) as c:
        c.publish(topic, b"m", qos)
        assert c.is_open()


def alarm_after_ticks(b):
    for _ in range(2):
        b.advance_clock(1)
    return alarms(b).get(ALARM)


def test_a_typo_names_its_clients_but_none_that_was_always_denied():
    with prepared(Broker(CONF)) as b:
        publish(b, "laptop", "vendor")
        publish(b, "plc1", "scada")
        assert not alarm_after_ticks(b)
        set_rules(DENY, b)
        publish(b, "laptop", "vendor")
        publish(b, "casual", "scada", qos=0)
        assert not alarm_after_ticks(b)
        for name, qos in ("plc1", 1), ("plc1", 1), ("plc2", 2):
            publish(b, name, "scada", qos)
        assert alarm_after_ticks(b).endswith(": 2 of client plc1 to plant/oven, 1 of client plc2 to plant/oven")

        set_rules(ALLOW, b)
        b.advance_clock(HOUR - 300)
        assert alarm_after_ticks(b)
        b.advance_clock(300)
        assert not alarm_after_ticks(b)
        set_rules(DENY, b)
        publish(b, "plc1", "scada")
        assert "1 of client plc1" in alarm_after_ticks(b)


def test_a_denial_that_was_meant_can_be_cleared_and_a_change_counts_for_a_day():
    with prepared(Broker(CONF)) as b:
        set_rules(DENY, b)
        publish(b, "plc1", "scada")
        assert alarm_after_ticks(b)
        ok(b, "alarms", "deactivate", ALARM)
        publish(b, "plc1", "scada")
        assert not alarm_after_ticks(b)
        b.advance_clock(DAY - HOUR)
        publish(b, "daily", "scada")
        assert "client daily" in alarm_after_ticks(b)
        b.advance_clock(2 * HOUR)
        publish(b, "late", "scada")
        assert not alarm_after_ticks(b)


def test_a_typo_that_comes_with_a_restart_is_seen():
    with prepared(Broker(CONF)) as b:
        prepared(b, DENY).restart()
        publish(b, "plc1", "scada")
        assert "client plc1" in alarm_after_ticks(b)
