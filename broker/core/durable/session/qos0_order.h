#pragma once
/*
 * qos0_order.h - keeps the QoS 0 messages of one publisher and topic in order for a durable session [MQTT-4.6.0-5].
 *
 * QoS 0 reaches a durable session through the log while a reader of its filter is away or still has a backlog
 * (durable_cursor.catching_up), and from memory otherwise. Memory is faster, so at the change a live message could pass a
 * stored one. The session remembers the topics of recent stored messages, and a live message on such a topic waits:
 *
 *   live message ──► queue ──► barrier: commits in the topic's shard ──► cursors have sent up to there ──► sent
 *
 * The barrier lasts until the shard has the messages that were on their way to it (pending_qos0.h), and has pushed them.
 * A session cannot know the topics of messages from before its return. If some are still on their way to a shard, the first live
 * message of that shard therefore waits, whatever its topic is.
 *
 * A full queue, and a node without a lease, send at once. In a cluster, what they overtake is then dropped (qos0_late.h).
 *
 * Ownership  the durable session's; allocated at the first stored QoS 0 message, freed when the client leaves.
 * Threads    the session's worker.
 */
#include "broker/core/durable/session/durable_session.h"    /* declares what the router calls */

struct durable_cursor;

/* The session begins to read this shard. The router already finds its subscription. */
void qos0_order_note_pending(struct durable_session *ds, uint16_t shard);
/* A cursor is about to send `d` with QoS 0. Sends the waiting live messages that its publisher sent just before it. */
void qos0_order_send_predecessors(struct durable_session *ds, const struct delivery *d, uint64_t stored_ms);
/* Sends the messages that need not wait any longer. */
void qos0_order_pump(struct durable_session *ds);
/* The client has left: waiting messages are dropped and counted. */
void qos0_order_clear(struct durable_session *ds);
/* A cursor with a qos0_until has moved, or is not fed any more. */
void qos0_order_cursor_moved(struct durable_cursor *c);
/* Of the live messages that wait. */
size_t qos0_order_bytes(const struct durable_session *ds);
