/* queue_size.c - see queue_size.h. */
#include "bridge/federation/lanes/queue_size.h"

#include "bridge/queue/disk_share.h"
#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/routing/publish.h"
#include "broker/store/durable_store.h"
#include "broker/store/node_state.h"

static const struct disk_reserve *reserve(void)
{
    return &fed.broker->state->disk->reserve;
}

static uint64_t lane_bytes(struct fed_peer *p, enum lane lane)
{
    return atomic_load_explicit(&p->bytes[lane], memory_order_relaxed);
}

uint64_t fed_lane_max_bytes(const struct fed_peer *p, enum lane lane)
{
    const struct fed_policy *policy = fed_policy(p);

    return policy->is_elastic[lane] && !disk_share_limits_elastic(reserve()) ? UINT64_MAX
                                                                             : policy->limits[lane].max_bytes;
}

void fed_lanes_note_excess(void)
{
    uint64_t excess = 0;

    FED_EACH_PEER(p)
    {
        for (unsigned lane = 0; lane < LANES; lane++) {
            uint64_t bytes = lane_bytes(p, (enum lane)lane);

            if (fed_policy(p)->is_elastic[lane] && !p->has_no_excess[lane] &&
                durable_has(fed.broker->durable, fed_peer_shard(p)))
                excess += bytes - min_u64(bytes, fed_policy(p)->limits[lane].max_bytes);
        }
    }
    disk_reserve_note_excess(&fed.broker->state->disk->reserve, ELASTIC_SITES, excess);
}

enum fed_room fed_lane_room(struct worker *w, struct fed_peer *p, enum lane lane)
{
    uint64_t bytes = lane_bytes(p, lane);

    if (fed_policy(p)->limits[lane].overflow == LANE_REJECT_NEW && bytes >= fed_lane_max_bytes(p, lane))
        return FED_AT_LIMIT;
    if (disk_reserve_stops_backlog(reserve(), bytes) && disk_share_stops(disk_share_of(reserve(), false), bytes, false))
        return FED_AT_HEADROOM;
    return publish_disk_is_full(w) ? FED_AT_RESERVE : FED_HAS_ROOM;
}

bool fed_lanes_may_be_full(struct worker *w)
{
    return atomic_load_explicit(&fed.may_be_full, memory_order_relaxed) ||
           disk_reserve_stops_backlog(reserve(), UINT64_MAX) || publish_disk_is_full(w);
}

bool fed_disk_is_exhausted(void)
{
    return disk_reserve_is_half_used(reserve());
}

/* What a lane has, and what the disk would still take. */
static uint64_t disk_capacity(uint64_t bytes)
{
    return bytes + min_u64(disk_reserve_backlog_room(reserve()), UINT64_MAX - bytes);
}

static bool is_ring_on_free_disk(const struct fed_peer *p, enum lane lane)
{
    return fed_policy(p)->uses_free_disk[lane] && fed_policy(p)->limits[lane].overflow != LANE_REJECT_NEW;
}

uint64_t fed_lane_capacity(struct fed_peer *p, enum lane lane)
{
    uint64_t ring_bytes = atomic_load(&p->ring_bytes[lane]);

    return min_u64(ring_bytes ? ring_bytes : fed_lane_max_bytes(p, lane), disk_capacity(lane_bytes(p, lane)));
}

/* A full lane passes its size a little, because some senders cannot be refused. That is no excess. */
static void limit_elastic_lane(struct fed_peer *p, enum lane lane, uint64_t bytes, struct lane_limits *limits)
{
    uint64_t max_bytes = fed_lane_max_bytes(p, lane);

    p->has_no_excess[lane] = bytes <= limits->max_bytes || (p->has_no_excess[lane] && max_bytes != UINT64_MAX);
    limits->max_bytes = max_bytes;
    if (!p->has_no_excess[lane] && max_bytes != UINT64_MAX && limits->overflow == LANE_REJECT_NEW)
        limits->overflow = LANE_DROP_OLDEST;
}

/* Dropped messages leave the disk only at a later compaction. A lane that drops old messages therefore gets half of the space,
 * and its limit never shrinks: dropping would free nothing, and go on until the lane is empty. */
void fed_lane_limits(struct fed_peer *p, const struct lanes_state *state, struct lane_limits out[LANES])
{
    for (unsigned i = 0; i < LANES; i++) {
        enum lane lane = (enum lane)i;
        uint64_t  capacity = disk_capacity(state->out[lane].bytes);

        out[lane] = fed_policy(p)->limits[lane];
        if (fed_policy(p)->is_elastic[lane])
            limit_elastic_lane(p, lane, state->out[lane].bytes, &out[lane]);
        if (!is_ring_on_free_disk(p, lane) || capacity == UINT64_MAX)
            continue;
        out[lane].max_bytes = atomic_load(&p->ring_bytes[lane]);
        if (out[lane].max_bytes == 0)    /* a restart drops nothing */
            out[lane].max_bytes = max_u64(state->out[lane].bytes, MIB);
        out[lane].max_bytes = max_u64(out[lane].max_bytes, capacity / 2);
        atomic_store(&p->ring_bytes[lane], out[lane].max_bytes);
    }
}
