#pragma once
/*
 * attempt.h - the files bundle.state and update.state: how the latest release has fared.
 *
 *   offer, version, sha256      the release; `offer` is the digest of its manifest, or of a larger change
 *   offers                      the digests of the change's manifests, and the names of what it reverts
 *   state                       trial, rolled_back or refused; absent after a commit
 *   reason, may_retry
 *   count                       of its trials
 *   listeners, devices, watch_list, closes      what the trial must keep working (trial.h)
 *   links                       what the links carried before (federation/routing/policy.h)
 *   pid                         the process that restarts in place for the trial; removed when it has done so
 *   period_ms                   of the trial
 *   feature_level, replaces     the level and the version of the old program, for an update
 *   previous                    { sha256, version } of the old program's slot
 *   active                      { sha256, version, previous, finished } of the update that has passed; for bundles, see findings.h
 *
 * An update's file is shared by the old and the new program, so fields are only ever added.
 *
 * Threads    the fleet thread, or main before there is one.
 */
#include "bridge/fleet/gateway/files.h"

const char *fleet_attempt_file(enum fleet_kind kind);
/* Never NULL. */
json_t       *fleet_attempt_read(const char *data_dir, enum fleet_kind kind);
MUST_USE bool fleet_attempt_write(const char *data_dir, enum fleet_kind kind, const json_t *attempt);
/* Forgets all but `active`. */
void fleet_attempt_clear(json_t *attempt);
/* Ends its trial as failed. `may_be_chance`: the release gets a second trial, but no third. */
void fleet_attempt_fail(json_t *attempt, const char *reason, bool may_be_chance);
bool fleet_attempt_has_failed(const json_t *attempt);

#define FLEET_CUT_OFF "its trial was cut off by a stop, a crash or a power cut"
