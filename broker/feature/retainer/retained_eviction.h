#pragma once
/*
 * retained_eviction.h - empties a node's memory of retained messages that the log has.
 *
 * That happens when the cache is dropped (retained_cache.h), and before the node gives up its first shard. Nothing would keep the
 * copies of that shard's messages up to date, and a copy hides what the disk has.
 *
 * Threads    state, but for what says otherwise.
 */
#include "broker/feature/retainer/retained_pending.h"

struct broker;
struct retained_store;

/* The retainer has just begun to read from disk. Eviction waits until every worker has seen that. */
void retained_eviction_begin(struct broker *b, struct retained_store *store);
/* Calls evict() for some more messages, except those of $SYS. True: none is left, or no eviction has begun. */
bool retained_eviction_step(retained_change_fn *evict);
/* Searches have begun to read the disk. A copy that is missed stays up to date. Thread: any. */
void retained_eviction_drop_cache(void);
bool retained_eviction_is_dropping(void);
/* Drops up to 256 of those copies in each step, unless another thread is doing so. Thread: any, without a lock. */
void retained_eviction_drop_some(const struct broker *b, struct retained_store *store, unsigned steps);
/* Before the store is freed. Thread: main. */
void retained_eviction_stop(void);
