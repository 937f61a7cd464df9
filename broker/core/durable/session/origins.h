#pragma once
/*
 * origins.h - packet identifier -> the place in the log its message came from.
 *
 * Open addressing over 16-bit identifiers; a session has as many as its window.
 * Threads: the session's worker.
 */
#include "broker/lib/base/base.h"

struct durable_cursor;

struct origin {
    uint16_t               packet_id;    /* 0: free */
    bool                   noted;        /* a W row names it */
    bool                   assigned;     /* of a shared group: an A row says that it is this session's */
    uint16_t               parts_sent;   /* not 0: its payload is being copied (cursor_stragglers.h) */
    uint16_t               shard;        /* of a shared group: the index it came from, */
    uint64_t               fid;          /* else 0 */
    struct durable_cursor *cursor;       /* NULL: its subscription has gone, it is a group's, or it never was in the log */
    uint64_t               n;
};

struct origins {
    struct origin *slots;
    uint32_t       capacity;    /* a power of two, or 0 */
    uint32_t       count;
};

void           origins_free(struct origins *o);
struct origin *origins_add(struct origins *o, uint16_t packet_id);    /* it is not there */
struct origin *origins_find(const struct origins *o, uint16_t packet_id);
/* Does an identifier stand for this place? Looks at all of them. */
bool           origins_name(const struct origins *o, const struct durable_cursor *c, uint64_t n);
struct origin *origins_find_ordinal(const struct origins *o, const struct durable_cursor *c,
                                    uint64_t n); /* that one, or NULL */
void           origins_remove(struct origins *o, struct origin *at);
