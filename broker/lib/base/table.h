#pragma once
/*
 * table.h - intrusive hash table: chains in buckets, twice as many when full.
 *
 *   buckets   [0] [1] [2] ... [2^n - 1]
 *              |       |
 *             item    item ── item          an object embeds a table_item
 *
 * The caller hashes (hash.h) and compares: table_find() walks the items that
 * have the same hash. Adding does not look for an equal item.
 *
 * Ownership  items are the caller's. Buckets go with the last item: all zero
 *            is an empty table, and an empty table owns nothing.
 * Threads    none of its own: one thread, or a lock of the caller's.
 */
#include "broker/lib/base/base.h"

struct table_item {
    struct table_item *next;    /* in its bucket */
    uint64_t           hash;
};

struct table {
    struct table_item **buckets;
    size_t              bucket_count;    /* a power of two, or 0: empty */
    size_t              count;
};

void table_add(struct table *t, struct table_item *item, uint64_t hash);
/* It must be there. */
void table_remove(struct table *t, struct table_item *item);

typedef bool table_equal_fn(const struct table_item *item, const void *key);
/* The item of this hash for which equal(item, key) holds, or NULL. */
struct table_item *table_find(const struct table *t, uint64_t hash, table_equal_fn *equal, const void *key);
/* Takes all items out, in no order; fn may free them, and must leave the table alone. */
void table_drain(struct table *t, void (*fn)(struct table_item *item));
