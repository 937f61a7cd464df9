/* table.c - chains in buckets. */
#include "broker/lib/base/table.h"

#include <stdlib.h>

#include "broker/lib/base/mem.h"

#define BUCKETS_MIN 64u

static struct table_item **bucket_of(const struct table *t, uint64_t hash)
{
    return &t->buckets[hash & (t->bucket_count - 1)];
}

static void link_in(struct table *t, struct table_item *item)
{
    struct table_item **bucket = bucket_of(t, item->hash);

    item->next = *bucket;
    *bucket = item;
}

static void grow(struct table *t)
{
    struct table_item **old = t->buckets;
    size_t              old_count = t->bucket_count;

    t->bucket_count = old_count ? old_count * 2 : BUCKETS_MIN;
    t->buckets = mem_zalloc(t->bucket_count * sizeof(struct table_item *));
    for (size_t i = 0; i < old_count; i++) {
        while (old[i]) {
            struct table_item *item = old[i];

            old[i] = item->next;
            link_in(t, item);
        }
    }
    free(old);
}

void table_add(struct table *t, struct table_item *item, uint64_t hash)
{
    if (t->count >= t->bucket_count)
        grow(t);
    item->hash = hash;
    link_in(t, item);
    t->count++;
}

static void free_buckets(struct table *t)
{
    free(t->buckets);
    *t = (struct table){ 0 };
}

void table_remove(struct table *t, struct table_item *item)
{
    struct table_item **at = bucket_of(t, item->hash);

    while (*at != item)
        at = &(*at)->next;
    *at = item->next;
    if (--t->count == 0)
        free_buckets(t);
}

struct table_item *table_find(const struct table *t, uint64_t hash, table_equal_fn *equal, const void *key)
{
    if (t->count == 0)
        return NULL;
    for (struct table_item *item = *bucket_of(t, hash); item; item = item->next) {
        if (item->hash == hash && equal(item, key))
            return item;
    }
    return NULL;
}

void table_drain(struct table *t, void (*fn)(struct table_item *item))
{
    for (size_t i = 0; i < t->bucket_count; i++) {
        while (t->buckets[i]) {
            struct table_item *item = t->buckets[i];

            t->buckets[i] = item->next;
            fn(item);
        }
    }
    free_buckets(t);
}
