#pragma once
/*
 * impact.h - compares what the old and the new settings decide about all that is in use (survey.h), before the new ones apply.
 *
 * What the settings alone do not decide goes on the trial's watch list (watch_list.h). What the operator has consented to
 * is left out of both.
 *
 * Threads    the fleet thread. It waits for password hashes, and for the servers of access rules.
 */
#include "auth/dry_run.h"
#include "bridge/fleet/message.h"

struct fleet_change {
    struct conf       *before, *after; /* the same for an update */
    struct acl_policy *rules;          /* of `after`; NULL for an update */
    const char        *closes;
};

enum fleet_impact {
    FLEET_HARMLESS,
    FLEET_CUTS_LINK_TOPICS, /* a link would no longer carry a topic */
    FLEET_REFUSES_USES,
};

/* Gives the plant (trial.h) its watch list, and leaves it only the devices that the change concerns.
 * Writes the reason unless the result is FLEET_HARMLESS. */
enum fleet_impact fleet_impact_of(const struct fleet_change *change, json_t *plant,
                                  char reason[static FLEET_REASON_SIZE]);
