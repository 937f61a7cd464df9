/* retained_expiring.c - see retained_expiring.h. */
#include "broker/feature/retainer/retained_expiring.h"

#include <pthread.h>
#include <stdlib.h>

#include "broker/lib/base/hash.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/table.h"

enum { BASE_BYTES = 1 * MIB, BYTES_PER_STORED = 2, SAMPLES = 31 };

struct expiring {
    struct table_item item;
    struct expiring *next;
    uint64_t at_ms;
    uint16_t topic_len;
    char topic[];
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct {
    struct table by_topic;
    struct expiring *first;
    size_t count, bytes;
    uint64_t earliest_ms;
} all GUARDED_BY(lock);

static bool has_topic(const struct table_item *item, const void *topic)
{
    const struct expiring *e = CONTAINER_OF(item, const struct expiring, item);

    return view_eq((struct view){ e->topic, e->topic_len }, *(const struct view *)topic);
}

/* Removes the topics with a time in that closed range. The caller holds the lock. */
static size_t remove_range(uint64_t from_ms, uint64_t to_ms, struct buffer *out)
{
    size_t before = all.count;

    all.earliest_ms = UINT64_MAX;
    for (struct expiring **at = &all.first; *at;) {
        struct expiring *e = *at;

        if (e->at_ms < from_ms || e->at_ms > to_ms) {
            all.earliest_ms = min_u64(all.earliest_ms, e->at_ms);
            at = &e->next;
            continue;
        }
        if (out)
            put_le_view(out, (struct view){ e->topic, e->topic_len }, 2);
        *at = e->next;
        table_remove(&all.by_topic, &e->item);
        all.count--;
        all.bytes -= sizeof(*e) + e->topic_len;
        free(e);
    }
    return before - all.count;
}

static int compare_times(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;

    return (x > y) - (x < y);
}

static uint64_t sampled_median_ms(void)
{
    uint64_t times[SAMPLES] = { 0 };
    size_t stride = all.count / SAMPLES + 1, seen = 0, taken = 0;

    for (const struct expiring *e = all.first; e; e = e->next) {
        if (seen++ % stride == 0)
            times[taken++] = e->at_ms;
    }
    assert(taken > 0 && taken <= SAMPLES);
    qsort(times, taken, sizeof(*times), compare_times);
    return times[taken / 2];
}

uint64_t retained_expiring_add(struct view topic, uint64_t at_ms, size_t stored_count)
{
    uint64_t hash = hash_view(topic), dropped_ms = UINT64_MAX;
    struct table_item *item;
    struct expiring *e;

    assert(topic.len > 0 && topic.len <= UINT16_MAX);
    (void)pthread_mutex_lock(&lock);
    item = table_find(&all.by_topic, hash, has_topic, &topic);
    if (item) {
        e = CONTAINER_OF(item, struct expiring, item);
        e->at_ms = min_u64(e->at_ms, at_ms);
    } else {
        e = mem_alloc(sizeof(*e) + topic.len);
        *e = (struct expiring){ .next = all.first, .at_ms = at_ms, .topic_len = (uint16_t)topic.len };
        memcpy(e->topic, topic.p, topic.len);
        table_add(&all.by_topic, &e->item, hash);
        all.first = e;
        all.count++;
        all.bytes += sizeof(*e) + topic.len;
    }
    all.earliest_ms = min_u64(all.earliest_ms, at_ms);
    if (all.bytes > BASE_BYTES + (uint64_t)stored_count * BYTES_PER_STORED) {
        dropped_ms = sampled_median_ms();
        (void)remove_range(dropped_ms, UINT64_MAX, NULL);
    }
    (void)pthread_mutex_unlock(&lock);
    return dropped_ms;
}

size_t retained_expiring_take(uint64_t now_ms, struct buffer *out)
{
    size_t count;

    (void)pthread_mutex_lock(&lock);
    count = now_ms >= all.earliest_ms ? remove_range(0, now_ms, out) : 0;
    (void)pthread_mutex_unlock(&lock);
    return count;
}
