#pragma once
/* walk.h - every setting of a snapshot with its dotted key. For conf/ itself, `ctl doctor` and the keys that wait for a restart. */
#include "broker/lib/base/buffer.h"
#include "conf/settings/conf.h"
#include "conf/settings/schema.h"

/* field is NULL for the beginning of an element of a list, map or of the listeners. Return false to stop. */
typedef bool conf_walk_fn(void *arg, const char *key, const struct conf_row *row, const void *field);

void conf_walk(const struct conf *c, conf_walk_fn *fn, void *arg);
/* Leaves out settings that `other` is known to have too. With the two exchanged, it leaves out the same ones. */
void conf_walk_unshared(const struct conf *c, const struct conf *other, conf_walk_fn *fn, void *arg);

/* The same as texts: `shown` is for people, `real` has the secrets, too. An element's own text is "{...}". */
typedef void conf_text_fn(void *arg, const char *key, const char *shown, const char *real);
void conf_each_text(const struct conf *c, conf_text_fn *fn, void *arg);

/* Whether both come from one loading of all files, so that they differ only in rules and actions. */
bool conf_is_same_load(const struct conf *a, const struct conf *b);
/* As conf_diff(), but the text of a large free-form setting, such as `actions`, is "{...}". */
size_t conf_diff_brief(const struct conf *before, const struct conf *after, conf_change_fn *fn, void *arg);
/* The same without the rules, of which there may be thousands. */
void conf_diff_but_rules(const struct conf *before, const struct conf *after, conf_change_fn *fn, void *arg);

/* What stands behind "zones.NAME.", which is the key for all zones, too. NULL: it is no key of a zone. */
const char *conf_key_in_zone(const char *key);

/* Appends one name to a dotted key, in quotes if it has a dot. Returns the length that the key had. */
size_t conf_key_append(struct buffer *key, const char *name);
