/* give_way.c - see give_way.h. */
#include "storage/db/give_way.h"

constexpr uint64_t EARLY_MAX_BYTES = (uint64_t)32 * MIB; /* what a gateway may write while room is being made */
constexpr unsigned DISCARDABLE_VOLUME_PARTS = 10;

static uint64_t less(uint64_t bytes, uint64_t by)
{
    return bytes - min_u64(bytes, by);
}

uint64_t give_way_early_bytes(uint64_t headroom)
{
    return min_u64(headroom, EARLY_MAX_BYTES);
}

struct give_way give_way_decide(const struct disk_facts *disk)
{
    /* Each mark is the free space below which its step begins. */
    uint64_t early = give_way_early_bytes(disk->headroom);
    uint64_t queue_mark = disk->reserve + disk->headroom + early;
    uint64_t optional_mark = queue_mark + disk->headroom / 2;
    uint64_t discardable_mark = optional_mark + disk->headroom + disk->awaited;
    uint64_t short_mark = disk->frees_early ? queue_mark : queue_mark - early;
    uint64_t relieved_mark = short_mark + (disk->frees_early ? early : disk->headroom) / 2; /* where step 4 ends */

    uint64_t        usable = disk->free, allowed;
    struct give_way answer = { .optional_bytes = less(disk->free, optional_mark),
                               .presses_discardable = disk->free < discardable_mark };

    assert(relieved_mark <= optional_mark);
    for (unsigned kind = 0; kind < DISCARDABLE_KINDS; kind++)
        usable += disk->discardable[kind];
    allowed = min_u64(disk->total / DISCARDABLE_VOLUME_PARTS, less(usable, discardable_mark));
    for (unsigned kind = 0; kind < DISCARDABLE_KINDS; kind++) {
        answer.discardable_max_bytes[kind] = allowed;
        allowed = less(allowed, disk->discardable[kind]);
    }
    answer.limits_queues = usable < queue_mark;
    answer.is_short = usable < short_mark;
    answer.drop_bytes = less(relieved_mark, usable + disk->queue_excess);
    return answer;
}
