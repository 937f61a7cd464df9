#pragma once
/*
 * access_check.h - the access that is in force, found by dry runs of the authenticators and access rules.
 *
 * Threads    a handler.
 */
#include "broker/admin/routing/route.h"

/* The access that a client is meant to have. */
struct intended_access {
    const char *name;
    const char *password; /* NULL: its login is not tried */
    const char *listener; /* of a client with a certificate; NULL: it has a password, for any listener */
    const char *action;   /* all, publish or subscribe */
    json_t     *topics;
};

/* Returns { warnings: [text], notes: [], cannot_work, listener }. Each warning names the setting in the way. `listener` is one that accepts
 * the client, and may be absent. */
MUST_USE json_t *access_check(struct call *c, const struct intended_access *intended);
/* Returns { ID: true } of the running listeners that accept a client without credentials. */
MUST_USE json_t *access_check_open_listeners(struct call *c);
