#pragma once
/*
 * queue_size.h - how much a lane may hold: its max_bytes, and the free disk above the reserve and its headroom
 * (storage/db/disk_reserve.h).
 *
 * A site's lane without a written size is *elastic*: its default size applies only from step 3 of storage/db/give_way.h on. If it
 * has outgrown that size by then, it drops its oldest messages once, and follows its own overflow rule afterwards.
 *
 * Threads    any, unless a function says otherwise.
 */
#include "bridge/federation/peer.h"

enum fed_room {
    FED_HAS_ROOM,
    FED_AT_LIMIT,    /* it has max_bytes, and drops no old messages */
    FED_AT_HEADROOM, /* its backlog may not take the rest of the disk */
    FED_AT_RESERVE,
};

/* Thread: w. */
enum fed_room fed_lane_room(struct worker *w, struct fed_peer *p, enum lane lane);
/* False: all lanes have room. Thread: w. */
bool fed_lanes_may_be_full(struct worker *w);
/* The size at which its overflow rule applies now. UINT64_MAX: none. */
uint64_t fed_lane_max_bytes(const struct fed_peer *p, enum lane lane);
/* Tells the disk's account what elastic lanes can give back. Thread: worker 0, once a second. */
void fed_lanes_note_excess(void);
/* The size at which the lane is full, or drops old messages. UINT64_MAX: unknown. */
uint64_t fed_lane_capacity(struct fed_peer *p, enum lane lane);
/* The limits for the shard to apply to lanes in this state. Thread: worker 0. */
void fed_lane_limits(struct fed_peer *p, const struct lanes_state *state, struct lane_limits out[LANES]);
/* Less than half of the reserve is left. */
bool fed_disk_is_exhausted(void);
