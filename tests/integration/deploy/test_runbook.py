"""alarms.def, and so the manual, has an entry for every alarm that the broker raises."""
import re

import yaml

from support.nodes.broker import ROOT

RUNBOOK = (ROOT / "docs/reference/alarms.md").read_text().partition("|---|\n")[2]
ENTRIES = {name for row in re.findall(r"^\| (.*?) \|", RUNBOOK, re.M) for name in re.findall(r"`(\w+)", row)}
# In files without alarm_names.h, an alarm's name is a literal argument, a macro, the format of a variable, or a row of a table.
NAMES = re.compile(r'(?:alarm_activate\(\s*|alarm_update\(\s*|set_alarm\(|update_alarm\(b, |raise_alarm\(\s*r, |[_ ]ALARM +)"(\w+)["/]|printf\([^"\n]*(?:name|alarm)[^"\n]*"(\w+)/%|\[QUEUE_\w+\] = \{ "(\w+)"')
NAMED_ELSEWHERE = {"conduit.c": {"connector", "action", "source"}, "chain.c": {"authenticator_unavailable"},
                   "invalid_settings.c": {"invalid_setting", "hidden_setting", "crl_unused"},
                   "collection_upkeep.c": {"queue_dropping", "stream_truncated"}, "loss_alarm.c": {"messages_lost", "session_expired"},
                   "device_alarms.c": set(re.findall(r'"(\w+)/"', (ROOT / "bridge/devices/service/device_alarms.c").read_text()))}


def test_every_alarm_has_an_entry_and_every_entry_an_alarm():
    alarms = set()
    for folder in ("auth", "bridge", "broker", "cluster", "storage"):
        for file in (ROOT / folder).rglob("*.c"):
            text = file.read_text()
            declared = {name.lower() for name in re.findall(r"\bALARM_(\w+)", text)} & ENTRIES if "alarm_names.h" in text else set()
            if re.search(r"alarm_(activate|update)\(", text) and file.name != "alarm.c":
                names = NAMED_ELSEWHERE.get(file.name) or {"".join(groups) for groups in NAMES.findall(text)}
                assert names or declared, f"take the names of the alarms of {file} from alarm_names.h"
                alarms |= names
            alarms |= declared
    assert alarms == ENTRIES


def test_every_prometheus_alert_says_what_to_do():
    for group in yaml.safe_load((ROOT / "conf/deploy/prometheus/mainspring.rules.yml").read_text())["groups"]:
        assert [rule["alert"] for rule in group["rules"] if not rule["annotations"].get("action")] == []
