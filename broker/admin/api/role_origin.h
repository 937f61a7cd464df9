#pragma once
/*
 * role_origin.h - the conditions of a role that any login can meet by the way it connects: listener, zone, address and client ID.
 *
 * A login's rights differ by these, so it is judged once for each origin that a role spells out. A pattern with * gets one example.
 *
 * Ownership  an origin borrows from the role.
 * Threads    any.
 */
#include "broker/lib/base/buffer.h"
#include "conf/settings/conf.h"

constexpr size_t ROLE_ORIGINS_MAX = 8;

/* The conditions as written; NULL: anything. A client ID is its own example, because * matches *. */
struct role_origin {
    const char *listener, *zone, *client_id, *network;
    const char *example_zone;
    char        example_listener[200], example_address[48];
};

struct role_origins {
    struct role_origin items[ROLE_ORIGINS_MAX];
    size_t             count;
};

/* At least one, and so many that each value of a list is in one, up to the limit. */
struct role_origins role_origins_of(const struct conf *conf, const struct conf_role *role);
bool                role_origin_is_any(const struct role_origin *origin);
/* Appends words such as " on the listener tcp:line from 10.0.0.0/8". */
void role_origin_describe(const struct role_origin *origin, struct buffer *out);
/* It has no condition, or only those that every client meets. */
bool role_is_for_everybody(const struct conf_role *role);
