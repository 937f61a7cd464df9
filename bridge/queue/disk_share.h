#pragma once
/*
 * disk_share.h - in which order the queues of actions and links become full when they share a disk.
 *
 *   free space falls ──────────────► headroom ──────────────► half of it ──────────────► reserve
 *                                    the largest queue stops,  then the others by size;   small queues stop last
 *
 * A queue that stops meets its own overflow rule. The lower half of the headroom (storage/db/disk_reserve.h) stays for small
 * queues, sessions and retained messages.
 *
 * Threads    any.
 */
#include "broker/lib/base/base.h"

struct disk_reserve;
struct membership;

/* A disk as the queues see it, in bytes. */
struct disk_share {
    uint64_t room_bytes; /* above the reserve */
    uint64_t headroom_bytes;
    uint64_t small_bytes;   /* a smaller queue goes on until the reserve */
    uint64_t largest_bytes; /* of all queues */
    bool     is_at_headroom;
};

/* This node's disk. A replicated queue must also fit on most cores. */
struct disk_share disk_share_of(const struct disk_reserve *reserve, bool is_replicated);
/* Whether a queue of this size is full. One that was full needs a little more room, so that the answer does not flap. */
MUST_USE bool disk_share_stops(struct disk_share disk, uint64_t queue_bytes, bool was_full);
/* The headroom is near or reached. */
MUST_USE bool disk_share_is_tight(struct disk_share disk);

/* The size at which a queue with drop_oldest keeps itself; 0: the disk sets none. `ring_bytes` is the previous answer. It never
 * falls, because dropped records free their space late, and the queue would drop all of them meanwhile. */
MUST_USE uint64_t disk_share_ring_bytes(struct disk_share disk, uint64_t queue_bytes, uint64_t ring_bytes);

/* Step 3 of storage/db/give_way.h has begun here, or another core is at its headroom. That one cannot cut a replicated queue itself. */
MUST_USE bool disk_share_limits_elastic(const struct disk_reserve *reserve);

/* Each queue reports its size once a second. */
void disk_share_note_queue(uint64_t bytes);
/* Once a second, on one thread. `membership` is NULL on a single node. */
void disk_share_sample(struct membership *membership);
