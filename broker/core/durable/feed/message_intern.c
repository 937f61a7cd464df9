/* message_intern.c - see message_intern.h. */
#include "broker/core/durable/feed/message_intern.h"

#include <pthread.h>
#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "broker/lib/base/table.h"
#include "broker/lib/mqtt/message.h"

enum { SMALLEST_BYTES = 512, GROWTH_MIN_BYTES = MIB, GROWTH_PARTS = 4 };

struct interned {
    struct table_item item;
    struct interned  *next;
    struct message   *message;
};

static pthread_mutex_t  lock = PTHREAD_MUTEX_INITIALIZER;
static struct table     by_topic GUARDED_BY(lock);
static struct interned *entries GUARDED_BY(lock);
static size_t           surviving_bytes GUARDED_BY(lock); /* of the last collection */
static size_t           added_bytes GUARDED_BY(lock);     /* since then */

/* Topic, payload, properties and sender. */
static struct view content_of(const struct message *m)
{
    return (struct view){ message_topic(m).p, (size_t)m->topic_len + m->payload_len + m->props_len + m->sender_len };
}

/* Two reads of one row can round its expiry interval differently. */
static bool is_equal(const struct table_item *item, const void *message)
{
    const struct message *a = CONTAINER_OF(item, const struct interned, item)->message, *b = message;

    return message_stored_ms(a) == message_stored_ms(b) && a->qos == b->qos && a->flags == b->flags &&
           a->has_default_expiry == b->has_default_expiry && a->publisher == b->publisher &&
           llabs((long long)a->expiry_s - b->expiry_s) <= 1 && a->topic_len == b->topic_len &&
           a->payload_len == b->payload_len && a->props_len == b->props_len && view_eq(content_of(a), content_of(b));
}

void message_intern_collect(void)
{
    (void)pthread_mutex_lock(&lock);
    surviving_bytes = added_bytes = 0;
    for (struct interned **at = &entries; *at;) {
        struct interned *e = *at;

        if (atomic_load_explicit(&e->message->refs, memory_order_relaxed) > 1) {
            surviving_bytes += message_size(e->message);
            at = &e->next;
            continue;
        }
        *at = e->next;
        table_remove(&by_topic, &e->item);
        message_unref(e->message);
        free(e);
    }
    (void)pthread_mutex_unlock(&lock);
}

struct message *message_intern(struct message *m)
{
    struct table_item *found;
    struct message    *shared;
    bool               has_grown;

    if (!m || !m->has_store_time || message_size(m) < SMALLEST_BYTES)
        return m;
    (void)pthread_mutex_lock(&lock);
    found = table_find(&by_topic, m->topic_hash, is_equal, m);
    if (!found) {
        struct interned *e = mem_alloc(sizeof(*e));

        *e = (struct interned){ .next = entries, .message = message_ref(m) };
        entries = e;
        found = &e->item;
        table_add(&by_topic, found, m->topic_hash);
        added_bytes += message_size(m);
    }
    shared = message_ref(CONTAINER_OF(found, struct interned, item)->message);
    has_grown = added_bytes > GROWTH_MIN_BYTES + surviving_bytes / GROWTH_PARTS;
    (void)pthread_mutex_unlock(&lock);
    message_unref(m);
    if (has_grown)
        message_intern_collect();
    return shared;
}
