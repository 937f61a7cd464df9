/* repair_limits.c - see repair_limits.h. */
#include "broker/admin/streams/repair_limits.h"

#include "broker/core/durable/stream/stream_worker.h"

enum {
    HEADROOM_PARTS = 16,       /* the last of so many parts of the limit is kept free for bursts */
    TRIM_PARTS = 64,           /* one step drops the oldest of so many parts of the stream's time span */
    TOLERANCE_PARTS = 32,      /* a smaller change is not worth a revision */
    RETENTION_MIN_MS = 600000, /* a shorter period would drop much more than one step until the next survey */
};

static uint64_t bytes_under_limit(const struct survey *s, uint64_t shard_bytes)
{
    uint64_t sum = 0;

    for (unsigned i = 0; i < s->count; i++)
        sum += min_u64(s->places[i].figures.bytes, shard_bytes);
    return sum;
}

uint64_t repair_limits_used_bytes(const struct survey *s)
{
    return bytes_under_limit(s, UINT64_MAX);
}

static uint64_t highest_limit_that_fits(const struct survey *s, uint64_t allowed_bytes)
{
    uint64_t low = 0, high = allowed_bytes;

    while (low < high) {
        uint64_t middle = high - (high - low) / 2;

        if (bytes_under_limit(s, middle) <= allowed_bytes)
            low = middle;
        else
            high = middle - 1;
    }
    return low;
}

/* The free bytes go to the shards that are at least half as large as the largest. */
static uint64_t limit_with_free_bytes(const struct survey *s, uint64_t free_bytes)
{
    uint64_t largest = 0, large_count = 0;

    for (unsigned i = 0; i < s->count; i++)
        largest = max_u64(largest, s->places[i].figures.bytes);
    for (unsigned i = 0; i < s->count; i++)
        large_count += s->places[i].figures.bytes >= largest / 2;
    return largest + free_bytes / max_u64(large_count, 1);
}

uint64_t repair_limits_shard_bytes(const struct survey *s, uint64_t allowed_bytes, uint64_t disk_bytes,
                                   uint64_t current_bytes)
{
    uint64_t used = repair_limits_used_bytes(s), wanted;

    assert(allowed_bytes <= INT64_MAX && allowed_bytes <= disk_bytes);
    if (used > allowed_bytes)
        return max_u64(highest_limit_that_fits(s, allowed_bytes), 1);
    wanted = min_u64(allowed_bytes, limit_with_free_bytes(s, disk_bytes - used));
    if (max_u64(wanted, current_bytes) - min_u64(wanted, current_bytes) < wanted / TOLERANCE_PARTS)
        return current_bytes;
    return wanted < current_bytes ? max_u64(wanted, 1) : min_u64(wanted, current_bytes + current_bytes / 2 + KIB);
}

uint64_t repair_limits_next_cut_ms(const struct survey *s, uint64_t allowed_bytes, uint64_t now_ms)
{
    uint64_t oldest_ms = now_ms;

    if (repair_limits_used_bytes(s) <= allowed_bytes - allowed_bytes / HEADROOM_PARTS)
        return 0;
    for (unsigned i = 0; i < s->count; i++) {
        if (s->places[i].figures.oldest_us)
            oldest_ms = min_u64(oldest_ms, stream_stamp_to_unix(s->places[i].figures.oldest_us) / 1000);
    }
    return now_ms - oldest_ms < RETENTION_MIN_MS ? 0 : oldest_ms + (now_ms - oldest_ms) / TRIM_PARTS;
}

/* The messages of a shard count with their average size. */
bool repair_limits_cut_is_small(const struct survey *s, uint64_t allowed_bytes)
{
    uint64_t kept_bytes = 0;

    for (unsigned i = 0; i < s->count; i++) {
        const struct collection_figures *f = &s->places[i].figures;
        uint64_t kept_count = f->head + 1 - min_u64(f->head + 1, s->places[i].start);

        kept_bytes += f->bytes / max_u64(f->count, 1) * min_u64(kept_count, f->count);
    }
    return kept_bytes >= allowed_bytes - 2 * (allowed_bytes / HEADROOM_PARTS);
}
