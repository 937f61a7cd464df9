#pragma once
/*
 * layers.h - a site's settings as a function of its bundles and its variables. Nothing here has a side effect.
 *
 *   all sites  <  the site's labels, by name  <  the site
 *
 * A stack is a JSON array of layers in this order, at most one for each target:
 *
 *   { target, version, digest?, format, opens?, settings, files: { name: Base64 }, replaced: [layer] }
 *
 * Objects merge, and any other value of a later layer replaces the earlier one. `replaced` is where a revert returns to.
 *
 * Ownership  the caller owns the JSON that is returned.
 * Threads    any.
 */
#include "bridge/fleet/release.h"

/* Below the folder `fleet` of a gateway. */
#define FLEET_CARRIED_FOLDER "carried"

/* NULL: the content is not of the release's format. */
json_t *fleet_layer_new(const struct fleet_release *r, struct view content);
/* NULL: the stack has none. */
json_t *fleet_layers_find(const json_t *stack, const char *target);
/* Takes over `layer`. It replaces the one of its target. A whole bundle also replaces the other whole bundle. */
void fleet_layers_put(json_t *stack, json_t *layer);
/* Puts back what the layer of this target has replaced. False: that is not known. */
MUST_USE bool fleet_layers_revert(json_t *stack, const char *target);
/* Removes the layers of other labels than these, and returns how many. */
size_t fleet_layers_drop(json_t *stack, const json_t *labels, bool spares_whole);
/* The highest; "" for an empty stack. */
const char *fleet_layers_version(const json_t *stack);

/* The merged settings, with ${site}, ${site.VARIABLE} and ${bundle.FILE} replaced. NULL: see the reason. */
json_t *fleet_layers_compose(const json_t *stack, const char *site, const json_t *variables,
                             char reason[static FLEET_REASON_SIZE]);
/* The value of a key such as "mqtt.max_inflight", borrowed; NULL if there is none. */
const json_t *fleet_setting_at(const json_t *settings, const char *key);
/* The name in FLEET_CARRIED_FOLDER of a layer's file. It changes with the content, so a trial leaves the old file alone. */
struct fleet_label fleet_carried_name(const char *name, const json_t *content);
/* A value cannot end the string that it stands in, or bring a placeholder of its own. */
MUST_USE bool fleet_variables_check(const json_t *variables, char reason[static FLEET_REASON_SIZE]);
