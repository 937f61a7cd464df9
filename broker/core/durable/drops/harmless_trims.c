/* harmless_trims.c - see harmless_trims.h. */
#include "broker/core/durable/drops/harmless_trims.h"

#include <pthread.h>
#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/disk_failure.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/base/table.h"
#include "broker/lib/mqtt/message.h"
#include "storage/shard/limits.h"
#include "storage/shard/placement.h"
#include "storage/shard/shard.h"

enum { READ_BYTES_MAX = 4 * MIB, READ_PAUSE_MS = 1000 };

struct range {
    struct table_item item;
    uint64_t          fid;
    uint16_t          shard;
    bool is_collection; /* its trims are reported at once, so the range is not saved */
    uint64_t          after, to;
    uint64_t          next_read_ms; /* a queue that keeps losing messages must not read the disk for each publish */
};

static pthread_mutex_t lock =
    PTHREAD_MUTEX_INITIALIZER; /* the state thread changes ranges under it, and reads without it */
static struct table    ranges;                           /* lives as long as the process */

static bool is_same_filter(const struct table_item *item, const void *key)
{
    const struct range *a = (const void *)item, *b = key;

    return a->fid == b->fid && a->shard == b->shard;
}

static struct range *find_range(uint16_t shard, uint64_t fid)
{
    return (void *)table_find(&ranges, filter_key_hash(shard, fid), is_same_filter, &(struct range){ .fid = fid, .shard = shard });
}

static struct range *add_range(struct range range)
{
    struct range *r = mem_alloc(sizeof(*r));

    *r = range;
    table_add(&ranges, &r->item, filter_key_hash(r->shard, r->fid));
    return r;
}

bool harmless_to_drop(const struct message *m)
{
    uint32_t left_s;

    return m->qos == 0 || (!message_remaining(m, clock_monotonic_ms(), &left_s) && !m->has_default_expiry);
}

static bool pass_harmless(void *to, uint64_t n, struct message *m, uint64_t deadline_ms)
{
    bool has_expired = deadline_ms != 0 && deadline_ms <= store_clock_ms();

    return n <= *(const uint64_t *)to && (m->qos == 0 || (has_expired && !m->has_default_expiry));
}

bool harmless_range(struct shard *s, uint64_t fid, uint64_t from, uint64_t to)
{
    return !disk_has_failed() && shard_read(s, fid, from, READ_BYTES_MAX, pass_harmless, &to) > to;
}

bool harmless_trims_note(struct shard *s, uint64_t fid, uint64_t from, uint64_t to)
{
    struct range *r = find_range(shard_group(s), fid);
    uint64_t      now_ms = clock_monotonic_ms(), floor, head;
    bool          may_read = !r || now_ms >= r->next_read_ms, is_harmless;

    if (!shard_bounds(s, fid, &floor, &head))
        return false;
    to = min_u64(to, head);
    is_harmless = limits_drop_only_qos0(s, fid, from, to) || (may_read && harmless_range(s, fid, from, to));
    (void)pthread_mutex_lock(&lock);
    if (!r)
        r = add_range((struct range){ .fid = fid, .shard = shard_group(s), .is_collection = limits_is_collection(s, fid) });
    if (!is_harmless || floor > r->to) /* a snapshot may have brought trims that were not judged here */
        r->after = is_harmless ? floor : to;
    if (!is_harmless && may_read)
        r->next_read_ms = now_ms + READ_PAUSE_MS;
    r->to = max_u64(r->to, to);
    (void)pthread_mutex_unlock(&lock);
    return is_harmless;
}

void harmless_trims_replay(struct shard *s, uint64_t fid, uint64_t from, uint64_t to)
{
    const struct range *r = find_range(shard_group(s), fid);

    if (!r || to > r->to)
        (void)harmless_trims_note(s, fid, from, to);
}

void harmless_trims_forget(uint16_t shard, uint64_t fid)
{
    struct range *r = find_range(shard, fid);

    if (!r)
        return;
    (void)pthread_mutex_lock(&lock);
    table_remove(&ranges, &r->item);
    (void)pthread_mutex_unlock(&lock);
    free(r);
}

bool harmless_trims_cover(uint16_t shard, uint64_t fid, uint64_t from, uint64_t to)
{
    const struct range *r;
    bool                covers;

    (void)pthread_mutex_lock(&lock);
    r = find_range(shard, fid);
    covers = r && from > r->after && to <= r->to;
    (void)pthread_mutex_unlock(&lock);
    return covers;
}

json_t *harmless_trims_export(void)
{
    json_t *rows = json_array();

    (void)pthread_mutex_lock(&lock);
    for (size_t i = 0; i < ranges.bucket_count; i++) {
        for (const struct table_item *item = ranges.buckets[i]; item; item = item->next) {
            const struct range *r = (const void *)item;

            if (r->after < r->to && !r->is_collection)
                (void)json_array_append_new(rows, json_pack("[iIII]", (int)r->shard, (json_int_t)r->fid,
                                                            (json_int_t)r->after, (json_int_t)r->to));
        }
    }
    (void)pthread_mutex_unlock(&lock);
    return rows;
}

void harmless_trims_import(const json_t *rows)
{
    json_int_t shard, fid, after, to;

    (void)pthread_mutex_lock(&lock);
    for (size_t i = 0; i < json_array_size(rows); i++) {
        if (json_unpack(json_array_get(rows, i), "[IIII]", &shard, &fid, &after, &to) == 0)
            (void)add_range((struct range){ .shard = (uint16_t)shard, .fid = (uint64_t)fid, .after = (uint64_t)after, .to = (uint64_t)to });
    }
    (void)pthread_mutex_unlock(&lock);
}
