#pragma once
/*
 * ignored.h - settings that are accepted and do nothing. None of them passes without a warning. Private to conf/.
 *
 * A row whose text begins with "No effect" is such a setting. Its default value is not reported, because EMQX's dashboard
 * writes out every default. Where the missing effect would let somebody in, the setting also becomes a
 * struct conf_missing_guard of the snapshot (conf.h), and what it should have guarded refuses everybody.
 */
#include "conf/settings/apply.h"

/* Whether `field`, which was read from `v`, asks a row without effect for something other than its default. */
bool conf_value_is_ignored(const struct conf_apply *a, const struct conf_schema *s, const struct conf_row *row,
                           const struct conf_value *v, const void *field);

/* Reports a section at the top of the file, or a type of listener, that this build does not have. */
void conf_report_missing_feature(struct conf_report *r, const char *key, const struct conf_value *v);

/* Returns the key of a restriction in `tls` that the client library cannot enforce, or NULL. `client` is the type of a back end,
 * or the tag of the connector's section. */
const char *conf_tls_unenforced_key(const struct conf_tls_client *tls, const char *client);

/* Warns of values that do nothing where they stand, and fills c->missing_guards. */
void conf_check_ignored(struct conf *c, struct conf_arena *a, struct conf_report *r);

/* Whether an object or list is empty or switched off, or so is everything in it. */
bool conf_value_asks_for_nothing(const struct conf_value *v);
/* Adds one to c->missing_guards. `key` is copied; `message` is static. */
void conf_guard_add(struct conf *c, struct conf_arena *a, struct conf_report *r, enum conf_guard_scope scope,
                    const void *owner, const char *key, const char *message);

/* ---- types/exhook_check.c ---- */

void conf_check_exhook(struct conf *c, struct conf_arena *a, struct conf_report *r);

/* ---- guards.c ---- */

/* Adds the guards of features that this build lacks to c->missing_guards. */
void conf_find_feature_guards(struct conf *c, struct conf_arena *a, struct conf_report *r);
/* Whether a value of signature_algs, which may be NULL, leaves out EMQX's default schemes. */
bool conf_restricts_signatures(const struct conf_value *v);
/* EMQX_SECURITY_PROFILE=hardened; `environment` is as environ, or NULL. */
void conf_follow_hardened_profile(struct conf *c, char *const *environment, struct conf_arena *a,
                                  struct conf_report *r);
