#pragma once
/*
 * cursor_stragglers.h - lets a cursor go on past a straggler: a message that stays unacknowledged while later ones complete.
 *
 * A cursor records only LOOK_AHEAD ordinals beyond its oldest open one. At that limit, one command copies the straggler into its
 * W row and marks it as done in the cursor. It stays in the window, and is sent again on every connection until it is acknowledged.
 * A message that is too large for a row still stops its cursor.
 *
 * Threads    the session's worker.
 */
#include "broker/lib/base/base.h"

struct durable_cursor;
struct session;
struct window_row;

/* For a cursor that is to send ordinal `n`. True: its base has risen. Leaves cursor_reschedule() to the caller. */
bool cursor_pass_stragglers(struct durable_cursor *c, uint64_t n);
/* Such rows are older than the others of their cursor, and their `n` gives their order. */
bool window_row_is_straggler(const struct window_row *row);
/* Of a durable session: a cursor has messages, and can send none before the client acknowledges a certain earlier one. */
bool cursors_await_straggler(const struct session *s);
