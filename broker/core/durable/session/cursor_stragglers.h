#pragma once
/*
 * cursor_stragglers.h - lets a cursor go on past a straggler: a message that stays unacknowledged while later ones complete.
 *
 * A cursor records only LOOK_AHEAD ordinals beyond its oldest open one. At that limit, one command copies the straggler into its
 * W row and marks it as done in the cursor. It stays in the window, and is sent again on every connection until it is acknowledged.
 * A message that is too large for one entry of the log, which has 1 MiB, still stops its cursor.
 *
 * Threads    the session's worker.
 */
#include "broker/lib/base/base.h"

struct buffer;
struct durable_cursor;
struct durable_session;
struct inflight_slot;
struct origin;
struct session;
struct window_row;

/* For a cursor that is to send ordinal `n`. True: its base has risen. Leaves cursor_reschedule() to the caller. */
bool cursor_pass_stragglers(struct durable_cursor *c, uint64_t n);
/* The message has been open for some seconds, and fits into a row. */
bool slot_is_straggler(const struct durable_session *ds, const struct inflight_slot *slot);
/* As durable_inline_row(), for a row that has a command to itself. It is in durable_retained.c. */
MUST_USE bool durable_straggler_row(struct durable_session *ds, struct origin *at, struct window_row *row,
                                    struct buffer *room);
/* Such rows are older than the others of their cursor, and their `n` gives their order. */
bool window_row_is_straggler(const struct window_row *row);
/* Of a durable session: a cursor has messages, and can send none before the client acknowledges a certain earlier one. */
bool cursors_await_straggler(const struct session *s);
