#pragma once
/*
 * stack.h - a gateway's layers (fleet/layers.h) on its disk, and the change to them that the cloud asks for.
 *
 * bundle.conf and trial.conf have the merged settings, after a comment line with the state that gives them:
 *
 *   { version, site, layers, variables, whole }      `whole` is the highest version of a whole bundle that the site has had
 *
 * It may also have `closed` and `predecessor` (closure.h).
 * So one rename commits all of it, and a backup has all of it. Release 0.3.0 wrote only `version` and `site`.
 *
 * Ownership  the caller owns the JSON that is returned.
 * Threads    the fleet thread, or main before there is one.
 */
#include "bridge/fleet/gateway/files.h"

/* Never NULL. A bundle of 0.3.0 becomes a layer of the site, with the flag `guessed`. *settings may be NULL. */
json_t *fleet_stack_read(const char *data_dir, json_t **settings);
/* Writes bundle.conf or trial.conf, and the files of the layers. */
MUST_USE bool fleet_stack_write(const char *data_dir, const char *name, const json_t *state, const json_t *settings);
/* Writes the files of the layers that are damaged, or missing as they are after a restore. */
MUST_USE bool fleet_stack_unpack_files(const char *data_dir, const json_t *state);
/* Deletes all other carried files. */
void fleet_stack_prune_files(const char *data_dir, const json_t *state);

/* Sets `is_stale` in the state if its layers no longer give the `settings`, because an older release has composed those. */
void fleet_stack_check_settings(json_t *state, const json_t *settings);
/* What `desired` asks for beyond the state: { offers, reverts, origin?, labels?, variables?, consent? }. It has the operator's
 * `consent` if other labels or variables are a cause. NULL: nothing. No side effect. */
json_t *fleet_stack_change(const json_t *state, const json_t *desired, const struct conf_strings *signing_keys);
/* A copy of the state after the change's reverts, labels and variables. Its offers are still to be put. NULL: see the reason. */
json_t *fleet_stack_begin(const json_t *state, const json_t *change, char reason[static FLEET_REASON_SIZE]);
/* The version that a release must exceed. */
const char *fleet_stack_floor(const json_t *state, const struct fleet_release *r);
