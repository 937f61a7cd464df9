#pragma once
/*
 * preview.h - what a bundle would change at a site. The cloud does not know the gateway's own file, which wins over bundles.
 *
 * Ownership  the caller owns what is returned.
 * Threads    any.
 */
#include "bridge/fleet/cloud/snapshot.h"

/* [{ key, before?, after? }] of the single values that differ. Secrets are hidden. */
json_t *fleet_settings_changes(json_t *before, json_t *after);
/* The options, such as "--opens authentication", that the change needs and the release lacks. */
json_t *fleet_settings_missing_consent(json_t *before, json_t *after, const struct fleet_release *r);
/* Whether its bundle has a setting that controls access. Only r->release is used. */
bool fleet_rollout_has_guard(const struct fleet_rollout *r);
/* Whether a bundle that a new site may get has one. */
bool fleet_site_gets_guards(const char *site, const json_t *labels);
/* [{ name, changes, needs, problem }] for the sites that `r` is for. */
json_t *fleet_preview(const struct fleet_snapshot *s, const struct fleet_rollout *r);
