#pragma once
/*
 * watch_list.h - what a trial observes while the new settings are in force. It is a part of the attempt, so it outlasts a restart.
 *
 *   uses          [{ kind, client, name, routed }] that must not be refused; silence is no refusal
 *   reconnects    { client ID: { user, listener, host } } that the trial disconnects, and that must come back
 *   rules         { ID: { inputs, results, interval_ms, errors, is_silent, is_removed } } that have changed, and must give a result while their
 *                 input flows; with `is_reported`, a running rule's silence without errors is only a finding (findings.h)
 *   edited_rules  { ID: { may_fail, metrics, matched, exceptions, successes, error, quiet_since_ms, works } } that are added or changed,
 *                 and must not fail on every message; the counts begin with the trial
 *   has_traffic   messages flow, so the trial gives them time to be refused
 *
 * Threads    the fleet thread.
 */
#include "bridge/fleet/gateway/trial.h"
#include "bridge/fleet/gateway/usage.h"

void fleet_watch_list_add(json_t *list, struct fleet_use_key key, const char *routed);
void fleet_watch_list_add_reconnect(json_t *list, const struct client_info *client);
/* Takes over `inputs`, which are the topic filters of the rule. */
void fleet_watch_list_add_result(json_t *list, const char *rule, json_t *inputs, const char *topic,
                                 uint64_t interval_ms, bool is_removed);
/* A rule that has failed within the last `period_ms` may fail too. */
void fleet_watch_list_add_edited_rule(json_t *list, const char *id, const json_t *metrics, uint64_t period_ms,
                                      bool may_fail);

/* Before the new settings apply; fleet_usage_unwatch() ends it. */
void fleet_watch_list_start(const json_t *list);
/* Disconnects the clients of `reconnects`: after the new settings apply, and again after a rollback. */
void fleet_watch_list_disconnect(json_t *list);
/* Logins count from `logins_ms` on, and messages from `messages_ms` on. Writes the reason unless the result is FLEET_USES_WORK. */
enum fleet_uses_state fleet_watch_list_check(const json_t *list, uint64_t logins_ms, uint64_t messages_ms,
                                             char reason[static FLEET_REASON_SIZE]);
/* `rule` is an entry of `rules`. */
bool fleet_rule_has_result(const json_t *rule, uint64_t since_ms);
/* Updates the entries of `edited_rules`, and removes those of rules that do not run. */
void fleet_edited_rules_update(json_t *rules);
/* Whether such a rule must work, and has only failed so far. */
bool fleet_edited_rule_only_fails(const json_t *rule);

/* The uses that a change ends, for its reason. All zero is none. */
struct fleet_losses {
    size_t count;
    char   first[180], consent[100];
    bool   is_consent_cut;
};
void fleet_losses_add(struct fleet_losses *losses, struct fleet_use_key key, const char *cause);
void fleet_losses_explain(const struct fleet_losses *losses, char reason[static FLEET_REASON_SIZE]);
