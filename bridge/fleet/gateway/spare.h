#pragma once
/*
 * spare.h - a gateway that replaces another installs what its predecessor ran (cloud/installed.h).
 *
 * The spare first tries exactly the predecessor's bundles and variables. If that fails, it tries them amended by what the cloud
 * asks for beyond them, so that an operator can repair it with a new bundle or variable. Both must keep the predecessor's guards.
 *
 * Such a change (stack.h) begins with an empty stack, and has
 *
 *   restores: { count, layers, whole, guards?, missing?, has_other_layers }      the first `count` offers are the predecessor's
 *
 * Ownership  the caller owns the JSON that is returned.
 * Threads    any. Nothing here has a side effect.
 */
#include "bridge/fleet/release.h"
#include "conf/settings/conf.h"

/* The gateway is closed (closure.h), or has never had a bundle. */
bool fleet_spare_awaits_bundles(const json_t *state);
/* Whether the gateway lacks one of the `recorded` layers, and has none that is newer. */
bool fleet_spare_is_behind(const json_t *state, const json_t *recorded);
/* NULL: the gateway is no spare, or the cloud knows no predecessor. */
json_t *fleet_spare_change(const json_t *state, const json_t *desired, const struct conf_strings *signing_keys,
                           bool is_amended);
/* Gives the restored `state` the predecessor's `whole`, and removes each step back that the predecessor did not have. */
void fleet_spare_copy_history(json_t *state, const json_t *change);
/* Compares `conf` with the field `guards` of `predecessor`. `bundles` are the merged settings of the bundles in `conf`; the other
 * arguments are as in guards.h. */
MUST_USE bool fleet_spare_keeps_guards(const json_t *predecessor, const struct conf *conf, const json_t *bundles,
                                       const json_t *overridden, const char *opens,
                                       char reason[static FLEET_REASON_SIZE]);
/* The report for the site's record, with the `digests` of access_digests.h.
 * NULL: the gateway is closed, or does not know what its bundle is for. */
json_t *fleet_spare_describe(const json_t *state, const struct conf *conf, const json_t *overridden, json_t *digests);
