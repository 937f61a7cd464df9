/* placement.c - topics, filters and client ids to shards. */
#include "storage/shard/placement.h"

#include "broker/lib/mqtt/topic.h"

/* FNV-1a, and the finalizer of MurmurHash3, for FNV's low bits are weak. Both are public domain and written anew here. */
uint64_t stable_hash(struct view v)
{
    uint64_t h = 0xcbf29ce484222325u;

    for (size_t i = 0; i < v.len; i++)
        h = (h ^ (uint8_t)v.p[i]) * 0x100000001b3u;
    h = (h ^ h >> 33) * 0xff51afd7ed558ccdu;
    h = (h ^ h >> 33) * 0xc4ceb9fe1a85ec53u;
    return h ^ h >> 33;
}

static uint16_t shard_of(const struct placement *p, struct view v)
{
    return (uint16_t)(stable_hash(v) % p->shards);
}

/* The first `levels` levels, without the slash behind them; all of it if it has fewer. */
static struct view first_levels(struct view topic, unsigned levels)
{
    size_t end = view_find(topic, '/');

    while (--levels > 0 && end < topic.len)
        end += 1 + view_find(view_skip(topic, end + 1), '/');
    return (struct view){ topic.p, end };
}

uint16_t placement_topic(const struct placement *p, struct view topic)
{
    return shard_of(p, first_levels(topic, p->levels));
}

bool placement_filter(const struct placement *p, struct view filter, uint16_t *shard)
{
    struct view head = first_levels(filter, p->levels);

    /* A wildcard behind k literal levels leaves them alone; one among them does not, and `a/#` matches `a`, too. */
    if (topic_has_wildcard(head))
        return false;
    *shard = shard_of(p, head);
    return true;
}

uint16_t placement_client(const struct placement *p, struct view client_id)
{
    return shard_of(p, client_id);
}
