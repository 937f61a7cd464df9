/* disk_share.c - see disk_share.h. */
#include "bridge/queue/disk_share.h"

#include "cluster/membership/membership.h"
#include "storage/db/disk_reserve.h"

enum { SMALL_PARTS = 8 }; /* disk_account.small_bytes is one of so many parts of the headroom */
enum { RING_SLACK_PARTS = 4, RING_SLACK_MAX = 128 * MIB }; /* for dropped records, which leave the disk in whole files */

static atomic_ullong largest_now, largest_before; /* noted in this second and in the previous one */
static atomic_ullong majority_room =
    UINT64_MAX; /* above their reserve, while no majority of the cores is above its headroom */

static atomic_bool is_peer_at_headroom;

bool disk_share_limits_elastic(const struct disk_reserve *reserve)
{
    return disk_reserve_limits_queues(reserve) || atomic_load_explicit(&is_peer_at_headroom, memory_order_relaxed);
}

void disk_share_note_queue(uint64_t bytes)
{
    unsigned long long largest = atomic_load(&largest_now);

    while (bytes > largest && !atomic_compare_exchange_weak(&largest_now, &largest, bytes)) {}
}

struct core_survey {
    unsigned cores, at_headroom;
    uint64_t most_room_bytes; /* of those at their headroom */
};

static void survey_core(void *survey, const struct member_node *node)
{
    struct core_survey *s = survey;

    if (node->replicant || node->leaves || !node->up)
        return;
    s->cores++;
    if (node->is_self || node->health.space.level < SPACE_AT_HEADROOM)
        return;
    s->at_headroom++;
    s->most_room_bytes = max_u64(s->most_room_bytes, node->health.space.room_bytes);
}

void disk_share_sample(struct membership *membership)
{
    struct core_survey s = { 0 };

    atomic_store(&largest_before, atomic_load(&largest_now));
    atomic_store(&largest_now, 0);
    if (membership)
        membership_each(membership, survey_core, &s);
    atomic_store(&is_peer_at_headroom, s.at_headroom > 0);
    atomic_store(&majority_room, s.at_headroom > 0 && 2 * s.at_headroom >= s.cores ? s.most_room_bytes : UINT64_MAX);
}

struct disk_share disk_share_of(const struct disk_reserve *reserve, bool is_replicated)
{
    struct disk_account account = disk_reserve_account(reserve);
    uint64_t            others_room = is_replicated ? atomic_load(&majority_room) : UINT64_MAX;

    return (struct disk_share){
        .room_bytes = min_u64(account.room_bytes, others_room),
        .headroom_bytes = account.small_bytes * SMALL_PARTS,
        .small_bytes = account.small_bytes,
        .largest_bytes = max_u64(atomic_load(&largest_now), atomic_load(&largest_before)),
        .is_at_headroom = account.small_bytes > 0 && (account.level >= DISK_AT_HEADROOM || others_room != UINT64_MAX),
    };
}

bool disk_share_stops(struct disk_share disk, uint64_t queue_bytes, bool was_full)
{
    uint64_t half = disk.headroom_bytes / 2, percent, wanted_room;

    if (LIKELY(!disk.is_at_headroom) || queue_bytes < disk.small_bytes)
        return false;
    if (queue_bytes >= disk.largest_bytes)
        return true;
    percent = queue_bytes * 100 / disk.largest_bytes;
    wanted_room = half + half / 100 * percent + (was_full ? disk.small_bytes : 0);
    return disk.room_bytes < wanted_room;
}

bool disk_share_is_tight(struct disk_share disk)
{
    return disk.is_at_headroom || disk.room_bytes < disk.headroom_bytes + disk.headroom_bytes / 2;
}

uint64_t disk_share_ring_bytes(struct disk_share disk, uint64_t queue_bytes, uint64_t ring_bytes)
{
    uint64_t wanted_room = disk.headroom_bytes + min_u64(queue_bytes / RING_SLACK_PARTS, RING_SLACK_MAX);
    bool     is_largest = queue_bytes >= max_u64(disk.largest_bytes, disk.small_bytes);
    bool     has_room_again = !disk.is_at_headroom && disk.room_bytes >= 2 * wanted_room;

    if (disk.headroom_bytes == 0)
        return 0;
    if (ring_bytes > 0)
        return has_room_again || queue_bytes < ring_bytes / 2 ? 0 : ring_bytes;
    return is_largest && disk.room_bytes < wanted_room ? queue_bytes : 0;
}
