#pragma once
/*
 * launch.h - which program a gateway's process runs. fleet.h has the functions for main().
 *
 *   installed file ── exec ──► active slot ── restarts in place ──► forks the new slot, and waits
 *                                                  the child passes its trial: exec the new slot, which is active from now on
 *                                                  it fails or takes too long: this program goes on
 *
 * The process ID stays the same, so a supervisor notices nothing. The child is held at the old feature level, so its store stays
 * readable for the old program. The new program stays at that level until an operator finishes the update.
 * The environment variables and exit codes in launch.c are a protocol between releases.
 *
 * Threads    any, after fleet_launch().
 */
#include "bridge/fleet/message.h"

#define FLEET_LEVEL_VARIABLE "MAINSPRING_CLUSTER__LINK__FEATURE_LEVEL"

/* Of the slot that runs, or else of this program. */
const char *fleet_running_version(void);
/* This process has restarted in place for the trial of a bundle. */
bool fleet_is_bundle_trial(void);
/* Ends this process, and tells its parent that the update has passed. */
void fleet_pass_update_trial(void);
/* The same if it has failed. The parent reads the reason from the attempt's file. */
void fleet_fail_update_trial(json_t *attempt, const char *reason);
/* Whether federation.gateway.updates = auto installs. */
bool fleet_program_is_unmanaged(void);

/* Runs `check` of a program with this process's options. `variable` is added to its environment, unless it is NULL. False: the
 * reason has its first error. In the trial of a bundle (CONF_TRIAL_VARIABLE), errors that exist without it do not count. */
MUST_USE bool fleet_run_check(const char *program, const char *variable, char reason[static FLEET_REASON_SIZE]);
