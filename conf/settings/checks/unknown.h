#pragma once
/* unknown.h - what to say about a key no row declares. */
#include "conf/settings/checks/report.h"
#include "conf/settings/hocon/tree.h"
#include "conf/settings/schema.h"

/* Nothing when section `s` (at `path`, "" for the root) has the key; a notice when it is not used yet; else a warning
 * with its successor or the nearest known key. */
void conf_unknown_check(struct conf_report *r, const struct conf_schema *s, const char *path, const char *key,
                        const struct conf_value *v);
/* Whether the issue is one of those warnings. */
bool conf_issue_is_unknown_key(const struct conf_issue *issue);
/* Whether neither section `s` nor EMQX has this name. `key` is the name with the section's path. */
bool conf_key_may_be_misspelt(const struct conf_schema *s, const char *name, const char *key);
/* Whether the issue is about a key that may be misspelt, and that the tree `after` has more often than `before`. */
bool conf_issue_is_new_key(const struct conf_issue *issue, const struct conf_value *before,
                           const struct conf_value *after);
