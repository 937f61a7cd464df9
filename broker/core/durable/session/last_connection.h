#pragma once
/*
 * last_connection.h - what a stored session remembers of its client's latest connection, for operators.
 *
 * It is a trailer of the session's attributes, read from the end:
 *
 *   len1 host | port2 | len1 listener | keepalive2 | connected8 | authn1 | { len1 name | len2 value } ... | size2 | mark1
 *
 * Readers of the attributes before it ignore it. Attributes without it never end in the mark.
 *
 * Threads    any; the functions keep no state.
 */
#include "broker/lib/base/buffer.h"

struct connection;

/* Views into the attributes. */
struct last_connection {
    struct view host;
    struct view listener;
    struct view client_attrs;    /* read with last_connection_next_attr() */
    uint64_t    connected_ms;    /* UTC */
    uint16_t    port;
    uint16_t    keep_alive_s;
    bool        authenticated;
};

/* Appends the trailer, unless the attributes would grow beyond 64 KiB. Client attributes beyond 1 KiB are left out. */
void last_connection_put(struct buffer *attributes, const struct connection *c);
/* All zero if the session was stored without it. */
struct last_connection last_connection_get(struct view attributes);
MUST_USE bool          last_connection_next_attr(struct view *client_attrs, struct view *name, struct view *value);
