#pragma once
/*
 * feed_chunks.h - what was read from disk last, for the other sessions that stand there.
 *
 *   1,000 sessions of one filter come back      the first reads 1 ... 128     ──► disk
 *                                               the others ask for them, too  ──► the same messages, not copies
 *
 * So neither reads nor memory grow with the number of sessions that lag (sessions.md §7.6).
 *
 * Ownership  the node's feed (log_feed.h). A chunk holds references until newer ones take its place: there are few, of
 *            READ_BYTES and a message at most.
 * Threads    the reader's (feed_reader.h); free: when it has ended.
 */
#include "broker/core/durable/feed/log_feed.h"

struct feed_chunks;

struct feed_chunks *feed_chunks_new(void);
void                feed_chunks_free(struct feed_chunks *c);    /* NULL does nothing */

/* After a read from disk: what it brought. */
void feed_chunks_keep(struct feed_chunks *c, const struct feed_read *r);
/* Calls fn as shard_reading_go() does, and returns the ordinal to go on with. r->first: there is none. */
uint64_t feed_chunks_go(const struct feed_chunks *c, const struct feed_read *r, shard_read_fn *fn, void *arg);
