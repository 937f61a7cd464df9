/* retained_expiring.c - see retained_expiring.h. */
#include "broker/feature/retainer/retained_expiring.h"

#include <pthread.h>
#include <stdlib.h>

#include "broker/lib/base/hash.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/table.h"

enum { BYTES_MAX = 1 * MIB };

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
    size_t bytes;
    uint64_t earliest_ms;
} all GUARDED_BY(lock);

static bool has_topic(const struct table_item *item, const void *topic)
{
    const struct expiring *e = CONTAINER_OF(item, const struct expiring, item);

    return view_eq((struct view){ e->topic, e->topic_len }, *(const struct view *)topic);
}

bool retained_expiring_add(struct view topic, uint64_t at_ms)
{
    uint64_t hash = hash_view(topic);
    struct table_item *item;
    struct expiring *e = NULL;

    assert(topic.len > 0 && topic.len <= UINT16_MAX);
    (void)pthread_mutex_lock(&lock);
    item = table_find(&all.by_topic, hash, has_topic, &topic);
    if (item) {
        e = CONTAINER_OF(item, struct expiring, item);
        e->at_ms = min_u64(e->at_ms, at_ms);
    } else if (all.bytes < BYTES_MAX) {
        e = mem_alloc(sizeof(*e) + topic.len);
        *e = (struct expiring){ .next = all.first, .at_ms = at_ms, .topic_len = (uint16_t)topic.len };
        memcpy(e->topic, topic.p, topic.len);
        table_add(&all.by_topic, &e->item, hash);
        all.first = e;
        all.bytes += sizeof(*e) + topic.len;
    }
    all.earliest_ms = min_u64(all.earliest_ms, at_ms);
    (void)pthread_mutex_unlock(&lock);
    return e != NULL;
}

size_t retained_expiring_take(uint64_t now_ms, struct buffer *out)
{
    size_t count = 0;
    struct expiring *rest = NULL;

    (void)pthread_mutex_lock(&lock);
    if (now_ms >= all.earliest_ms) {
        rest = all.first;
        all.first = NULL;
        all.earliest_ms = UINT64_MAX;
    }
    while (rest) {
        struct expiring *e = rest;

        rest = e->next;
        if (e->at_ms > now_ms) {
            e->next = all.first;
            all.first = e;
            all.earliest_ms = min_u64(all.earliest_ms, e->at_ms);
            continue;
        }
        put_le_view(out, (struct view){ e->topic, e->topic_len }, 2);
        table_remove(&all.by_topic, &e->item);
        all.bytes -= sizeof(*e) + e->topic_len;
        free(e);
        count++;
    }
    (void)pthread_mutex_unlock(&lock);
    return count;
}
