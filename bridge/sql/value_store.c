/* value_store.c - see value_store.h. */
#include "bridge/sql/value_store.h"

#include <pthread.h>
#include <stdlib.h>

#include "broker/lib/base/hash.h"
#include "broker/lib/base/list.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/table.h"

struct stored {
    struct table_item item;
    struct node       link;      /* of `used` */
    enum value_owner  owner;
    size_t            key_len, record_len;
    char              data[];    /* key, record */
};

static struct {
    pthread_mutex_t lock;
    struct table    all;      /* GUARDED_BY(lock), and the rest */
    struct list     used;     /* the last used stands last */
    size_t          bytes;
    bool            ready;
    atomic_size_t   count;    /* as all.count, for those without the lock */
} store = { .lock = PTHREAD_MUTEX_INITIALIZER };

struct wanted {
    enum value_owner owner;
    struct view      key;
};

static bool is_wanted(const struct table_item *item, const void *key)
{
    const struct stored *s = CONTAINER_OF(item, const struct stored, item);
    const struct wanted *w = key;

    return s->owner == w->owner && view_eq((struct view){ s->data, s->key_len }, w->key);
}

static struct stored *find(enum value_owner owner, struct view key)
{
    struct table_item *item = table_find(&store.all, hash_view(key), is_wanted, &(struct wanted){ owner, key });

    return item ? CONTAINER_OF(item, struct stored, item) : NULL;
}

static size_t size_of(const struct stored *s)
{
    return sizeof(*s) + s->key_len + s->record_len;
}

static void forget(struct stored *s)
{
    if (!s)
        return;
    store.bytes -= size_of(s);
    table_remove(&store.all, &s->item);
    list_remove(&s->link);
    free(s);
}

static void make_room(void)
{
    while (store.bytes > STORE_BYTES) {
        forget(NODE_OWNER(list_first(&store.used), struct stored, link));
        metric_inc(METRIC_RULES_STORE_EVICTED);
        log_limited(LOG_WARN, NULL, "rule_value_forgotten reason=\"values of rules take more than %llu MB\"",
                    (unsigned long long)(STORE_BYTES / MIB));
    }
}

static void lock(void)
{
    (void)pthread_mutex_lock(&store.lock);
    if (!store.ready)
        list_init(&store.used);
    store.ready = true;
}

static void unlock(void)
{
    atomic_store_explicit(&store.count, store.all.count, memory_order_relaxed);
    (void)pthread_mutex_unlock(&store.lock);
}

void value_store_put(enum value_owner owner, struct view key, struct view record)
{
    struct stored *s = mem_alloc(sizeof(*s) + key.len + record.len);

    *s = (struct stored){ .owner = owner, .key_len = key.len, .record_len = record.len };
    memcpy(s->data, key.p, key.len);
    memcpy(s->data + key.len, record.p, record.len);
    lock();
    forget(find(owner, key));
    table_add(&store.all, &s->item, hash_view(key));
    list_push_back(&store.used, &s->link);
    store.bytes += size_of(s);
    make_room();
    unlock();
}

bool value_store_get(enum value_owner owner, struct view key, struct buffer *record)
{
    struct stored *s;

    lock();
    s = find(owner, key);
    if (s) {
        buffer_append(record, s->data + s->key_len, s->record_len);
        list_remove(&s->link);
        list_push_back(&store.used, &s->link);
    }
    unlock();
    return s != NULL;
}

void value_store_delete(enum value_owner owner, struct view key)
{
    if (atomic_load_explicit(&store.count, memory_order_relaxed) == 0)    /* most nodes: every client that goes asks */
        return;
    lock();
    forget(find(owner, key));
    unlock();
}

void value_store_clear(void)
{
    lock();
    while (store.all.count > 0)
        forget(NODE_OWNER(list_first(&store.used), struct stored, link));
    unlock();
}
