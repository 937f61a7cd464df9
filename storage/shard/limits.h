#pragma once
/*
 * limits.h - what a leader proposes to drop: messages kept for too long, and more bytes than the node has for them
 * (sessions.md §10).
 *
 * Nothing here changes a filter: TRIM does. How long an index may be is kept
 * by PUB itself (index.c).
 *
 * Threads    the state thread.
 */
#include "storage/shard/command.h"

struct filter;
struct shard;

typedef void limits_trim_fn(void *arg, const struct trim_item *item);

/* Looks at some of the filters, all of them within a few calls, or more where there are many, and names those with messages
 * that came before before_ms (UTC). */
void limits_find_old(struct shard *s, uint64_t before_ms, limits_trim_fn *fn, void *arg);
/* The same for one filter, which may also be that of a regular stream or queue. */
void limits_find_old_of(struct shard *s, uint64_t fid, uint64_t before_ms, limits_trim_fn *fn, void *arg);
/* The same for the filters that no worker of this node reads. *at is where the last call has stopped; 0 at first. */
void limits_find_old_unwatched(struct shard *s, size_t *at, uint64_t before_ms, limits_trim_fn *fn, void *arg);
/* Stored forms above the floors, each counted once for each filter that has it. */
uint64_t shard_kept_bytes(const struct shard *s);
/* A message that several filters want is there once. Of all that was indexed and is not reclaimed yet: what filters were
 * charged for it, and what it takes; here without files, which shards have in common. */
struct sharing {
    uint64_t charged;
    uint64_t taken;
};
void shard_add_sharing(const struct shard *s, struct sharing *sum);
/* The oldest messages of the filter that has most, about so many bytes of them, but no more than half of what it has. */
void limits_find_largest(struct shard *s, uint64_t bytes, limits_trim_fn *fn, void *arg);
/* That share, at most 1, of the filter's oldest messages; at least one. Nothing if there is no such filter. */
void limits_find_share(struct shard *s, uint64_t fid, double share, limits_trim_fn *fn, void *arg);
/* Bytes of message files that checkpoints would give back. */
uint64_t shard_dead_bytes(const struct shard *s);
/* A checkpoint would give back disk space: those bytes, blobs, or rows of queues. */
bool shard_has_garbage(const struct shard *s);
/* Something waits for entry time to go on, which it does not by itself: an upload that nobody finished. */
bool shard_waits_for_time(const struct shard *s);
/* Every reader of the filter is known to have passed this ordinal. UINT64_MAX: there is no such filter. */
uint64_t limits_lowest_cursor(struct shard *s, uint64_t fid);
/* The length limit drops these ordinals as QoS 0 messages, or has done so. Nothing is read. */
bool limits_drop_only_qos0(struct shard *s, uint64_t fid, uint64_t from, uint64_t to);
bool limits_is_collection(struct shard *s, uint64_t fid);
/* The longest time without an entry, from the last checkpoint before this process began until now. */
uint64_t limits_longest_pause_ms(const struct shard *s, uint64_t now_ms);
/* Of the filters that the next limits_find_old() looks at, adds those to `fids` whose length is limited below `max_len`: relimit.h. */
void limits_find_short(struct shard *s, uint32_t max_len, struct buffer *fids);
