#pragma once
/*
 * durable_queue.h - the length (durable_sessions.max_queue_len) and the priorities (mqtt.mqueue_priorities) of a queue that lies in
 * the log. A session without these settings has no struct durable_queue.
 *
 * Both choose among the messages that each cursor has read ahead. Each cursor with waiting messages has a summary of them, which
 * stays valid when the budget makes the cursor release the messages themselves.
 *
 * Ownership  the session's; a summary ends when its cursor has sent everything or is not fed.
 * Threads    the session's worker.
 */
#include "broker/lib/base/base.h"

struct durable_cursor;
struct durable_queue;
struct durable_session;

/* Applies the settings of the session's zone, and drops the oldest messages beyond the length. False: it waits for a cursor,
 * and nothing may be sent yet. */
MUST_USE bool durable_queue_prepare(struct durable_session *ds);
/* The zone has a length that this node does not apply yet: in a cluster, all nodes must be known to agree. */
bool durable_queue_awaits_limit(const struct durable_session *ds);
/* After durable_queue_prepare(), in a zone with priorities. False: it waits for a cursor. */
MUST_USE bool durable_queue_send_by_priority(struct durable_session *ds);
/* For cursor_reschedule(). It may move the cursor past messages that a limit has removed from the log. */
void durable_queue_update(struct durable_cursor *c);
/* No cursor is fed any more. NULL does nothing. */
void durable_queue_free(struct durable_queue *q);
