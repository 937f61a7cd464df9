#pragma once
/*
 * offline_drops.h - finds, counts and reports what offline sessions lose to the limits of the log.
 *
 *   a filter is trimmed, or the log grows ──► the leader of each client shard walks its offline sessions, 500 a second
 *   while a zone has a queue limit                 │ cursors pass the lost messages, and the oldest beyond the limit
 *                                                  ▼
 *                                             PROG with the session's counters ── applied ──► metrics, warning, events
 *
 * A new leader walks too.
 * The PROG is refused if the client has come back meanwhile, so the walk or the resumed session reports a drop, but not both.
 * What the walk cannot see is reported when the client returns: shards that the leader lacks, sessions that stay in memory, and
 * subscriptions beyond a session's first 64.
 *
 * Ownership  the node's durable side.
 * Threads    as the functions say.
 */
struct durable;
struct offline_drops;
struct worker;

struct offline_drops *offline_drops_new(struct durable *d);
/* After the state thread and the workers have ended. */
void                  offline_drops_free(struct offline_drops *o);
/* A limit has removed messages from the log. Thread: any. */
void                  offline_drops_wake(struct offline_drops *o);
/* Once a second, on the first worker. */
void                  offline_drops_tick(struct offline_drops *o, struct worker *w);
