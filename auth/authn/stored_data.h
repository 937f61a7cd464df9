#pragma once
/*
 * stored_data.h - the owners of stored users and access rules: built-in authenticators, and the built-in source.
 *
 * An owner is named by its user store, such as "mqtt:global/scram:built_in_database", or "authorization/built_in_database".
 * A disabled one still owns its data.
 *
 * Threads    auth_owner_delete_data: any that may wait. The rest: any.
 */
#include "conf/settings/conf.h"

#define AUTH_RULES_OWNER "authorization/built_in_database"

enum { AUTH_OWNER_BYTES = 400 };

/* `authenticator` is NULL for the source. */
typedef void auth_owner_fn(void *arg, const char *owner, const struct conf_authenticator *authenticator);
void         auth_owners_each(const struct conf *conf, auth_owner_fn *fn, void *arg);
/* Whether the settings have this owner. `authenticator` may be NULL. */
MUST_USE bool auth_owner_find(const struct conf *conf, const char *owner,
                              const struct conf_authenticator **authenticator);
/* The section of the settings that would have it: "authentication", "authorization" or "listeners.tcp.default". */
void auth_owner_section(const char *owner, char section[static AUTH_OWNER_BYTES]);
/* Deletes its rows for the whole cluster, and waits for it. An error is one of the tables, and has been logged. */
MUST_USE enum status auth_owner_delete_data(const char *owner);
