#pragma once
/*
 * managed.h - the settings that a gateway has from the cloud. Every local setting wins over them.
 *
 *   built-in defaults < what a nanomq.conf implies < <data>/fleet/link.conf < <data>/fleet/bundle.conf < all other layers
 *
 * `join` writes link.conf. During a bundle's trial, trial.conf takes the place of bundle.conf, but only in the process that runs
 * the trial. A start after a crash therefore has the previous bundle.
 *
 * Threads    as conf_load().
 */
#include <jansson.h>

#include "conf/settings/conf.h"

struct hocon;

#define CONF_FLEET_FOLDER "fleet"
#define CONF_LINK_FILE    "link.conf"
#define CONF_BUNDLE_FILE  "bundle.conf"
#define CONF_TRIAL_FILE   "trial.conf"
/* In the environment of a `check` that is to read trial.conf. */
#define CONF_TRIAL_VARIABLE "MAINSPRING_BUNDLE_TRIAL=1"

/* Thread: any. */
void conf_managed_use_trial(bool is_on);
bool conf_managed_uses_trial(void);

/* For conf_load(): `local` with the managed settings under it. NULL: see h's report. */
MUST_USE struct conf_value *conf_managed_add(struct hocon *h, const struct conf_source *src, struct conf_value *local);
/* The same for the tree of a snapshot, which has an earlier link.conf or none. The result does not point into `running`. */
MUST_USE struct conf_value *conf_managed_renew_link(struct hocon *h, const struct conf_source *src,
                                                    const struct conf_value *running);
/* `running` with the present link.conf, although its other files can no longer be loaded. Otherwise as conf_load(). In conf.c. */
MUST_USE enum status conf_load_link(const struct conf_source *src, const struct conf *running, struct conf **out,
                                    struct conf_report *report);
/* The keys of the bundle for which a local setting has another value: [{ key, where }]. */
json_t *conf_managed_overridden(const struct conf_source *src);
/* A guard is a setting whose row says "Controls access." Returns the length of the guard's key that `key` begins with, or 0. */
size_t conf_guard_prefix(const char *key);

/* Whether this file of the folder can be parsed. */
bool conf_managed_file_is_intact(const char *data_dir, const char *name);

/* The first issue of a load that is about a key of trial.conf which has no effect; NULL: there is none. */
const struct conf_issue *conf_trial_unknown_key(const struct conf_report *report);

/* Reads the file of a bundle with its includes, checks its keys and values, and appends it as JSON. False: see the report. */
MUST_USE bool conf_bundle_read(const char *path, struct buffer *json, struct conf_report *report);

/* The data folder, without loading a snapshot. To be freed. */
char *conf_find_data_dir(const struct conf_source *src);
