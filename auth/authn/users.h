#pragma once
/*
 * users.h - authenticators and their users, for whoever manages them.
 *
 * A chain is "mqtt:global" or a listener ("tcp:default"), an authenticator has
 * EMQX's id in it: "password_based:built_in_database", "scram:built_in_database".
 * Users live in the replicated table AUTH_TABLE_USERS; every node has them in memory.
 *
 * Errors     ST_NOT_FOUND: no such authenticator with users, or no such user; ST_EXISTS; else of the table.
 * Threads    auth_users_watch: main. set, delete: any that may wait, no worker. The rest: any.
 */
#include <jansson.h>

#include "broker/lib/base/pace.h"
#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"

/* Once, when the tables are there and before clients are. */
void auth_users_watch(void);

struct auth_user_change {
    bool        create;          /* it must not be there; else it must */
    const char *password;        /* NULL: as it was */
    const bool *is_superuser;    /* NULL: as it was */
};
MUST_USE enum status auth_user_set(const char *chain, const char *id, struct view user,
                                   const struct auth_user_change *c);
MUST_USE enum status auth_user_delete(const char *chain, const char *id, struct view user);
MUST_USE enum status auth_user_get(const char *chain, const char *id, struct view user, bool *is_superuser);

/* If a user store has users but no record of an algorithm (user_hashes.h), records this one. Thread: as auth_user_set(). */
struct conf_password_hash;
void auth_users_assume_hash(const char *store, const struct conf_password_hash *how);

/* In no order; a lock is held: fn copies what it wants. */
typedef void auth_user_fn(void *arg, struct view user, bool is_superuser);
MUST_USE enum status auth_users_each(const char *chain, const char *id, auth_user_fn *fn, void *arg);

/* The outcome of an import. The counts have EMQX's names. */
struct auth_import {
    size_t  total, success, override, failed;
    json_t *errors;      /* [{ line, reason }] of the first 100 rows that failed; the caller's, also after a failure */
    json_t *warnings;    /* the same for warnings */
};
/* Adds the users of an uploaded file (user_file.h), and replaces those that exist. ST_INVALID: the file as a whole cannot
 * be used, `error` says why, and nothing was changed. Thread: any that may wait, no worker. */
MUST_USE enum status auth_users_import(const char *chain, const char *id, struct view content, bool hashed,
                                       struct auth_import *out, char *error, size_t error_size);

/* One authenticator since it was set up. */
struct auth_counts {
    bool     available;    /* it was set up, and its server can be reached */
    uint64_t total, success, failed, nomatch;
    struct pace_seen pace;    /* of `total` */
};
/* Once a second, by one thread. */
void auth_counts_sample(void);
/* ST_NOT_FOUND also for one that is not enabled. */
MUST_USE enum status auth_counts_get(const char *chain, const char *id, struct auth_counts *out);
/* Begins at 0 again; errors as above. */
MUST_USE enum status auth_counts_reset(const char *chain, const char *id);

/* Answers of back ends that the node remembers (authentication_settings.node_cache). All 0: it does not. */
struct auth_cache_counts {
    size_t   count, bytes;
    uint64_t hits, misses, inserts;    /* since the start */
};
struct auth_cache_counts auth_cache_counts(void);
void                     auth_cache_forget(void);
