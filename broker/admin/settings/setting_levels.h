#pragma once
/*
 * setting_levels.h - refuses settings and SQL that the release of the present feature level does not know (levels.def).
 *
 * Threads    any.
 */
#include "conf/settings/cluster_file.h"

struct conf_report;
struct node_state;

/* For `mainspring check`: a level that this release cannot keep, and what the next start does to an older store. */
void setting_levels_report(const struct conf *conf, struct conf_report *report);
/* Calls `error` for each such value of `candidate` that `running` does not have already. */
void setting_levels_check(const struct node_state *state, const struct conf *running, const struct conf *candidate,
                          conf_error_fn *error, void *arg);
/* Whether it is such a value, and the default of its key. Scripts send defaults back, so those are left out and not refused. */
bool setting_levels_is_new_default(const struct node_state *state, const struct conf *running, const char *key,
                                   const struct conf_value *value);
