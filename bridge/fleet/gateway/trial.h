#pragma once
/*
 * trial.h - whether a bundle or an update is kept: only when what worked before it still works. Nothing here has a side effect.
 *
 * A plant is { listeners: { "tcp:default": is open }, devices: [{ name, state, reason, bad_tags }] }. Before the trial, it has only
 * the devices that the change concerns, and also its `watch_list` (watch_list.h).
 *
 * Threads    any.
 */
#include "bridge/fleet/message.h"

enum fleet_link_state {
    FLEET_LINK_DOWN,
    FLEET_LINK_REFUSED, /* the cloud grants nothing of one of its filters */
    FLEET_LINK_UP,
};

enum fleet_uses_state {
    FLEET_USES_WORK,
    FLEET_USES_AWAITED, /* a client has yet to come back, or a rule to give a result */
    FLEET_USES_REFUSED,
};

struct fleet_trial {
    json_t               *before, *now;
    const char           *closes; /* what the signer allows it to end: TYPE:NAME, device:NAME */
    enum fleet_link_state link;
    const char           *link_problem;
    uint64_t              elapsed_ms, period_ms;
    enum fleet_uses_state uses;
    const char           *uses_problem;
};

enum fleet_verdict {
    FLEET_UNDECIDED,
    FLEET_PASSED,
    FLEET_FAILED,
    FLEET_FAILED_MAYBE_BY_CHANCE, /* the line may have been the cause */
};

/* Writes the reason of a failure. */
enum fleet_verdict fleet_trial_judge(const struct fleet_trial *t, char reason[static FLEET_REASON_SIZE]);
/* Each that was open is open, unless `closes` names it, and each new one is. In `after`, any value but false means open. */
MUST_USE bool fleet_listeners_are_kept(json_t *before, json_t *after, const char *closes,
                                       char reason[static FLEET_REASON_SIZE]);
/* How long a trial with devices or readings lasts at least. */
uint64_t fleet_trial_settle_ms(uint64_t period_ms);
