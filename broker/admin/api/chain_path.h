#pragma once
/* chain_path.h - which chain of authenticators a path is about: /authentication/... or /listeners/{id}/authentication/... */
#include "broker/admin/routing/route.h"

struct chain {
    const char *name;        /* "mqtt:global", "tcp:default": as auth/authn/users.h has it */
    struct view place[4];    /* of its setting */
    unsigned    depth;
    unsigned    next;        /* the path parameter behind the listener's */
};

/* DELETE of an authenticator or, with `is_user`, of one of its users, where the settings lack the authenticator or its listener
 * but its users are still stored. True after an answer. */
MUST_USE bool chain_delete_unused(struct call *c, bool is_user);

/* False after an answer: there is no such listener. */
MUST_USE bool chain_of(struct call *c, struct chain *out);
