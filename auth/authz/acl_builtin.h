#pragma once
/*
 * acl_builtin.h - the source built_in_database: rules of a client id, of a user name, and of all.
 *
 * An operator changes them while the node runs (REST, /authorization/sources/built_in_database/rules). They are asked
 * in that order; what none of them is about goes on to the next source.
 *
 * Rows of AUTH_TABLE_RULES: "clientid" NUL id, "username" NUL name or "all" → rules as JSON (acl_raw.h).
 *
 * Threads    put, remove: any that may wait, no worker. get, each: any.
 */
#include <jansson.h>

#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"

struct acl_source_ops;

enum acl_for { ACL_FOR_CLIENTID, ACL_FOR_USERNAME, ACL_FOR_ALL };
enum { ACL_BUILTIN_RULES_MAX = 10000 };    /* of one list: the largest value of the setting max_rules */

/* ST_INVALID: `error` names a wrong value in the rules. acl_builtin_put() stores those that fail closed, and raises an alarm. */
MUST_USE enum status acl_builtin_check(const json_t *rules, char *error, size_t error_size);
/* Takes the place of what was there. `who` is empty for all. At most max_rules of the source's settings. ST_INVALID, ST_LIMIT: `error` says why; ST_UNSUPPORTED and
 * more: as auth_tables_put(). */
MUST_USE enum status acl_builtin_put(enum acl_for whom, struct view who, const json_t *rules, char *error,
                                     size_t error_size);
/* Stores [{ NAME_KEY: who, "rules": [...] }] in a few commits. The rules have passed acl_builtin_check() and max_rules. After an error,
 * which is one of auth_tables_put_many(), the first *stored rows are stored. */
MUST_USE enum status acl_builtin_put_many(enum acl_for whom, const json_t *rows, const char *name_key, size_t *stored);
MUST_USE enum status acl_builtin_remove(enum acl_for whom, struct view who);    /* ST_NOT_FOUND */
MUST_USE enum status acl_builtin_remove_all(void);
/* The rules as they were put, or NULL. */
MUST_USE json_t *acl_builtin_get(enum acl_for whom, struct view who);
/* fn copies what it wants and calls nothing here. */
void acl_builtin_each(enum acl_for whom, void (*fn)(void *arg, struct view who, const json_t *rules), void *arg);

/* Changes whenever a rule does: what clients remember is older then. */
uint64_t acl_builtin_version(void);

extern const struct acl_source_ops acl_builtin_source;
/* Frees the rules. Thread: main, at the end. */
void acl_builtin_stop(void);
