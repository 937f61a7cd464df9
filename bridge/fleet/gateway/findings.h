#pragma once
/*
 * findings.h - what the bundles in force have not achieved at this gateway. The cloud shows it, and holds a wave by it.
 *
 *   kind       name     reported while
 *   device     its name a bundle has added or changed it, and it is not online or has bad tags
 *   rule       its ID   a change has silenced it, and its layer has not been replaced since
 *   rule       its ID   a bundle has added or changed it, it has failed, and it has not worked for a trial period since
 *   setting    its key  a local file overrides it
 *
 * A finding is { kind, name, detail, target }. `target` is that of the only layer which it can come from, or "".
 * The devices and rules are in `active` of the bundle's attempt (attempt.h), so they outlast a restart. A device that works a trial
 * period after its change is forgotten, because a later outage is not the bundle's.
 *
 * Threads    the fleet thread.
 */
#include "bridge/fleet/gateway/installer.h"

/* Whether a changed device has yet to show if it works. That ends with the settling time of the trial.
 * A rule that has only failed so far, or whose first window is open, gets the whole trial period. */
bool fleet_findings_are_pending(const struct fleet_installer *i);
/* Keeps the subjects of a trial that has passed. The caller stores the attempt. */
void fleet_findings_commit(json_t *attempt, const json_t *layers);
/* Call it when the previous settings are back. A rule keeps its metrics, which include the failures of the trial. */
void fleet_findings_note_rollback(void);
/* Whether the rule with these metrics (fleet.h) has failed since that time, and since the latest rollback. */
bool fleet_rule_has_failed_since(const json_t *metrics, uint64_t unix_ms);
/* Forgets the devices and rules that work. True: the attempt is to be stored. */
bool fleet_findings_forget_resolved(json_t *attempt, uint64_t trial_period_ms);
/* `overridden` is from conf_managed_overridden(), or NULL. The caller owns the list. */
json_t *fleet_findings_list(const struct fleet_installer *i, const json_t *overridden);
