"""Generates the Prometheus alerts for alarms from alarms.def; reference_docs.py writes them.

Each row of the table gets a rule for nodes and one for sites, with the row's severity and remedy. Severities are constant,
because Azure's managed Prometheus takes no template there.
"""
import json
import re

RULES_FILE = "conf/deploy/prometheus/mainspring.rules.yml"
GENERATED = "  # `./dev docs` generates the rest of this file from broker/lib/base/alarms.def.\n"
# Alarms that have an alert name of their own: name, kinds, delay and summary.
NAMED = (
    ("MainspringQuorumLost", "cluster_no_quorum", "30s",
     "{{ $labels.instance }}: Raft groups have no leader, so durable messages and sessions wait"),
    ("MainspringTooFewVoters", "cluster_too_few_voters", "1m",
     "{{ $labels.instance }}: Raft groups have too few up-to-date voters"),
    ("MainspringConnectorDown", "connector action source", "1m",
     "{{ $labels.name }} on {{ $labels.instance }} is down"),
    ("MainspringAlarm", "messages_lost", "0m", "{{ $labels.instance }} has the alarm {{ $labels.name }}"),
    ("MainspringActionStalled", "action_stalled", "0m",
     "{{ $labels.instance }}: an action delivers none of its waiting records"),
    ("MainspringActionQueueOld", "action_queue_old", "0m",
     "{{ $labels.instance }}: records have waited too long in an action's queue"),
    ("MainspringActionQueueFull", "action_queue_full", "30s",
     "{{ $labels.instance }}: an action's queue is full"),
    ("MainspringActionDropsRecords", "action_dropping", "30s",
     "{{ $labels.instance }}: an action drops records"),
    ("MainspringDeadLetters", "action_dead_letters", "0m",
     "{{ $labels.instance }}: an action has dead letters"),
    ("MainspringQueueDeadLetters", "queue_dead_letters", "0m",
     "{{ $labels.instance }}: a message queue has dead letters"),
    ("MainspringStreamOrQueueLoss", "queue_dropping stream_truncated collections_disabled", "0m",
     "{{ $labels.instance }}: a stream or queue may lose messages ({{ $labels.name }})"),
    ("MainspringFileTransfer", "file_export_failing file_transfer_full file_copies_missing", "5m",
     "{{ $labels.instance }}: files are not exported, accepted or replicated ({{ $labels.name }})"),
    ("MainspringOrphanedQueue", "action_queue_orphaned", "0m",
     "{{ $labels.instance }}: a queue has records and no action"),
    ("MainspringActionMissing", "action_missing", "0m",
     "{{ $labels.instance }}: a rule or fallback names an action that does not exist"),
    ("MainspringRuleFails", "rule_failing", "0m",
     "{{ $labels.instance }}: a rule fails, so messages do not reach its actions"),
    ("MainspringRuleDropsInput", "rule_dropping", "0m",
     "{{ $labels.instance }}: a rule leaves messages out of its windows"),
    ("MainspringFederationQueueFilling", "federation_queue_filling", "0m",
     "{{ $labels.instance }}: the queue of a link or a site is filling"),
    ("MainspringFederationQueueFull", "federation_queue_full federation_dropping", "30s",
     "{{ $labels.instance }} has the alarm {{ $labels.name }}"),
)
OTHER = ("MainspringAlarm", "", "1m", "{{ $labels.instance }} has the alarm {{ $labels.name }}")
OF_SITE = ("MainspringSiteAlarm", "", "1m", "site {{ $labels.site }} has the alarm {{ $labels.alarm }}")
# One concerns single clients. The others have alerts that fire once, and not for each node.
WITHOUT_NODE_ALERT = ("conn_congestion", "federation_site_down", "federation_link_down", "federation_site_alarms")
# This equals [^/]+. A class that has both cases of every letter costs Debian 13's Prometheus milliseconds in each evaluation of a rule.
SITE_NAME = "([^/A]|(A))+"
BEHIND_LINKS = f"(federation_site_alarms/{SITE_NAME}/)*"
# Critical alarms whose alerts do not fire while a cause is active. bridge/azure/incidents.c does the same for PagerDuty.
NO_QUORUM, NO_QUORUM_OR_DISK = "cluster_no_quorum", "cluster_no_quorum|disk_reserve"
CAUSES = {"action_stalled": NO_QUORUM, "disk_dropping": "disk_reserve",
          **dict.fromkeys(("cluster_node_down", "action_queue_full", "federation_queue_full", "file_transfer_full", "action_dropping",
                           "federation_dropping", "cluster_tables_stale"), NO_QUORUM_OR_DISK)}
OUTLAST_THEIR_CAUSE = {"action_dropping", "federation_dropping", "disk_dropping"}    # by up to five minutes
FOLLOW_A_DEAD_TARGET = {"action", "action_stalled"}
# The node knows which connector an action uses. A target that comes and goes may never page, so it excuses only two minutes.
# After them, the target must have been down at every scrape of two minutes, which makes its own alert fire.
STAYED_DEAD = "max_over_time((sum_over_time(emqx_alarms_of_dead_targets[2m]) == sum_over_time(emqx_alarms_active[2m]))[1m:10s])"
UNLESS_DEAD_TARGET = (" unless (emqx_alarms_active <= max_over_time(emqx_alarms_of_dead_targets[1m]) unless (emqx_alarms_active offset 2m > 0"
                      f" unless {STAYED_DEAD}))")


def kinds_of(names):
    return [re.split("[/:]", name)[0] for name in names.split()]


def plain_text(markdown):
    return re.sub(r"\[(.*?)\]\((\.\./)?(.*?)\)", lambda m: f"{m[1]} (manual: {'' if m[2] else 'reference/'}{m[3]})", markdown)


def unless_caused(kinds: list[str], is_of_site: bool) -> str:
    if kinds[0] not in CAUSES:
        return ""
    causes = f'emqx_federation_site_alarm{{alarm=~"{CAUSES[kinds[0]]}"}}' if is_of_site else f'emqx_alarms_active{{name=~"{CAUSES[kinds[0]]}"}}'
    if OUTLAST_THEIR_CAUSE & set(kinds):
        causes = f"max_over_time({causes}[6m])"
    return f" unless on ({'site' if is_of_site else 'job, cluster, namespace'}) {causes} > 0"


def rule(alert, operator, kinds, severity, action):
    """The label `kind` keeps the rules of one alert name apart."""
    name, _, delay, summary = alert
    pattern = f"({'|'.join(kinds)})([/:].*)?"
    expression = f'emqx_alarms_active{{name{operator}"{pattern}"}} > 0'
    if alert is OF_SITE:
        expression = f'max by (site, alarm) (emqx_federation_site_alarm{{alarm{operator}"{BEHIND_LINKS}{pattern}"}}) > 0'
    if operator == "=~":
        expression += unless_caused(kinds, alert is OF_SITE)
    is_of_node = operator == "=~" and alert is not OF_SITE
    if is_of_node and FOLLOW_A_DEAD_TARGET & set(kinds):
        expression += UNLESS_DEAD_TARGET
    if is_of_node and kinds == ["messages_lost"]:    # a further receiver changes the label, which makes a new page
        expression = f"emqx_messages_lost_receiver * ignoring (name, digest) group_left (name) ({expression}) or ignoring (digest) {expression}"
    labels = f"{{ severity: {severity}, kind: {kinds[0] if operator == '=~' else 'unknown'} }}"
    return (f"      - {{ alert: {name}, for: {delay}, labels: {labels}, expr: '{expression}',\n"
            f"          annotations: {{ summary: {json.dumps(summary)}, action: {json.dumps(action)} }} }}\n")


def rules_file(text, rows):
    """`rows` are (names, severity, advice)."""
    alerts = {kind: alert for alert in NAMED for kind in alert[1].split()}
    known = [kind for names, _, _ in rows for kind in kinds_of(names)]
    assert set(alerts) <= set(known), "NAMED has an alarm that alarms.def lacks"
    of_nodes = of_sites = ""
    for names, severity, advice in rows:
        by_alert = {}
        for kind in kinds_of(names):
            if kind not in WITHOUT_NODE_ALERT:
                by_alert.setdefault(alerts.get(kind, OTHER), []).append(kind)
        of_nodes += "".join(rule(alert, "=~", kinds, severity, plain_text(advice)) for alert, kinds in by_alert.items())
        if kinds_of(names) != ["federation_site_alarms"]:
            of_sites += rule(OF_SITE, "=~", kinds_of(names), severity, "At the site: " + plain_text(advice))
    newer = "This alarm is newer than these rules. `mainspring ctl alarms list` has its message."
    of_nodes += rule(OTHER, "!~", known, "warning", newer)
    of_sites += rule(OF_SITE, "!~", [kind for kind in known if kind != "federation_site_alarms"], "warning", newer)
    return (f"{text.partition(GENERATED)[0]}{GENERATED}  - name: mainspring-alarms\n    rules:\n{of_nodes}"
            f"  - name: mainspring-site-alarms\n    rules:\n{of_sites}")
