#pragma once
/*
 * shard_release.h - turns a shard that this node reads locally into one that it reads on other nodes. shard_moves.h says when.
 *
 * Why there is no gap. The shard's filters never leave the topic index: the mirror adopts them as they are, and replaces them only
 * with a stream that is at least as new. Watched filters are announced to the leader, which answers with their newest ordinals, so
 * a cursor reads what it was not pushed. A read that has begun on the replica finishes there; one that is still queued goes to
 * another node.
 *
 * Threads    state.
 */
#include "broker/lib/base/mailbox.h"

struct durable;
struct shard;

/* Makes the node one that may lack shards, which it stays until it stops. False: not finished; call again later. */
bool shard_release_prepare(struct durable *d);
/* durable_has() is false from now on. Returns the replica, which has no listeners any more; now the caller's. */
struct shard *shard_release(struct durable *d, uint16_t shard);

/* Waits for the reads that were on the disk readers' threads. */
struct read_fence {
    struct letter   letter;
    struct durable *durable;
    void (*passed)(struct read_fence *fence);    /* on the state thread, after the last step of those reads */
};
void shard_release_fence(struct read_fence *fence);
