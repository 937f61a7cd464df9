#pragma once
/*
 * session_rows.h - the rows of one session as bytes: on their way from the state thread that has them, here or on another
 * node, to the worker that makes the session.
 *
 *   worker ── sid, place ─────────────► session_rows_read()
 *      ▲                                     │ some of them: about a megabyte
 *      │                                     ▼
 *      └── the next place, if any ◄── session_rows_next() for each
 *
 * First come subscriptions with their cursors, then what is in flight. Nobody changes them meanwhile: the client identifier is
 * being claimed.
 *
 * Ownership  writing appends, reading yields views.
 * Threads    session_rows_read(): state. The rest: any.
 */
#include "storage/shard/client/client_shard.h"

/* Where a portion begins; all zero: with the first. */
struct session_place {
    bool                     windows;         /* subscriptions are through, */
    uint16_t                 packet_id;       /* ... and these are next */
    uint16_t                 part;            /* of that identifier */
    struct subscription_mark subscription;
};

void session_rows_ask(struct buffer *b, uint64_t sid, const struct session_place *from);
MUST_USE bool session_rows_asked(struct cursor *c, uint64_t *sid, struct session_place *from);

/* Appends what lies there. */
void session_rows_read(struct client_shard *cs, uint64_t sid, struct session_place from, struct buffer *out);

/* GOES_ON or ENDS ends a portion: without one it is not whole. The parts of a window come before it (cursor_stragglers.h). */
enum session_row_kind { SESSION_HAS_SUBSCRIPTION = 1, SESSION_HAS_WINDOW, SESSION_GOES_ON, SESSION_ENDS, SESSION_HAS_PART };
struct session_rows_item {
    uint8_t                 kind;            /* enum session_row_kind: which of these is meant */
    struct subscription_row subscription;
    struct window_row       window;
    struct window_part      part;
    struct session_place    next;
};
/* False: there is no other, or it is damaged. */
MUST_USE bool session_rows_next(struct cursor *c, struct session_rows_item *item);
