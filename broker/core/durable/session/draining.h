#pragma once
/*
 * draining.h - UNSUBSCRIBE ends a durable subscription's new messages, not those that wait.
 *
 *   IADD in each shard: its head ‖ ─► SUBC with open skip ranges ‖ ─► ILEAVE ─► UNSUBACK ... all below them is acknowledged ─► UNSUB
 *
 * Until then the subscription stays in the session with `is_draining`, so the access rules go on judging it. A filter that
 * has no other subscription stores nothing new (durable_audit.h). If nothing waits, the
 * UNSUB precedes the UNSUBACK. A SUBSCRIBE to the same filter takes the cursors over and closes the ranges (skip_ranges.h).
 *
 * Threads    the session's worker.
 */
#include "broker/core/durable/session/durable_session.h"

struct durable_sub;

/* Whether the session has unsubscribed from the mounted filter, and still has messages for it. */
bool draining_is_on(struct session *s, const struct topic_filter *f);
/* Whether messages may wait in the log for this subscription alone. If not, durable_unsubscribe() ends it. */
bool draining_applies(struct session *s, const struct topic_filter *f);
/* done() follows in a later turn, when the end is stored. */
void draining_begin(struct session *s, struct view filter, durable_subscribed_fn *done, void *arg);
/* A cursor has moved, or is fed again. A subscription that has drained is removed in a later turn. */
void draining_check(struct durable_sub *sub);

/* ---- for a SUBSCRIBE. `sub` is the subscription that it replaces; NULL does nothing ---- */

/* The cursors stop, because the end of their ranges is not known yet. */
void draining_pause(struct durable_sub *sub);
/* Appends the ranges that the new subscription needs if it starts at `places`. */
void draining_close_ranges(const struct durable_sub *sub, const struct sub_place *places, unsigned count,
                           struct buffer *out);
/* The SUBSCRIBE has ended. If it has failed, the subscription drains again. */
void draining_resume(struct durable_sub *sub);
