#pragma once
/*
 * cursor_stragglers.h - lets a cursor go on past a straggler: a message that stays unacknowledged while later ones complete.
 *
 * A cursor records only LOOK_AHEAD ordinals beyond its oldest open one. At that limit, one command copies the straggler into its
 * W row and marks it as done in the cursor. It stays in the window, and is sent again on every connection until it is acknowledged.
 * The same happens once 4 MiB have passed it, because the index keeps everything above the cursor's base.
 *
 * A payload that is too large for one command is first stored in parts, one command at a time. The W row then
 * has only its size. Until that row is stored, the index keeps the message, so a copy may end at any point. Parts need cluster level 15.
 *
 * Threads    the session's worker.
 */
#include "broker/lib/base/buffer.h"

struct durable_cursor;
struct durable_session;
struct inflight_slot;
struct origin;
struct session;
struct session_rows_item;
struct window_row;

/* Begins as all zero. Its owner frees `bytes`. */
struct straggler_parts {
    struct buffer bytes;
    uint16_t      packet_id;
};

/* For a cursor that is to send ordinal `n`. True: its base has risen. Leaves cursor_reschedule() to the caller. */
bool cursor_pass_stragglers(struct durable_cursor *c, uint64_t n);
/* The message has been open for some seconds. */
bool slot_is_straggler(const struct durable_session *ds, const struct inflight_slot *slot);
/* As durable_inline_row(), for a row that has a command to itself. It is in durable_retained.c. */
MUST_USE bool durable_straggler_row(struct durable_session *ds, struct origin *at, struct window_row *row,
                                    struct buffer *room);
/* Call it for each item of a session's rows. It collects parts, and gives their window the whole
 * message, which is valid until the next call. */
void straggler_reassemble(struct straggler_parts *parts, struct session_rows_item *item);
/* The rows of stragglers are older than the others of their cursor, and their `n` gives their order. */
bool window_row_is_straggler(const struct window_row *row);
/* Of a durable session: a cursor has messages, and can send none before the client acknowledges a certain earlier one. */
bool cursors_await_straggler(const struct session *s);
