#pragma once
/*
 * filter_table.h - filters of a shard by a hash of theirs: of the fid, or of the text.
 *
 *      slot  | 16 bits of the hash | 48 of the address |      0: free
 *
 * There is a filter for each session that is away, so they pay for no links and
 * no empty buckets: an open table, whose bits of the hash keep a search from
 * looking into filters that are not meant.
 *
 * Ownership  filters are the caller's; all zero is an empty table.
 * Threads    the state thread.
 */
#include "broker/lib/base/base.h"

struct filter;

struct filter_table {
    uint64_t *slots;
    uint32_t  capacity;
    uint32_t  count;
};

/* What a table is ordered by: always the same one, and the same answer as long as the filter is there. */
typedef uint64_t filter_hash_fn(const struct filter *f);

/* It is not there yet / is there. */
void filter_table_add(struct filter_table *t, filter_hash_fn *hash_of, struct filter *f);
void filter_table_remove(struct filter_table *t, filter_hash_fn *hash_of, const struct filter *f);
void filter_table_fini(struct filter_table *t);

/* For i below t->capacity: a filter, or NULL. Adding and removing moves them. */
static inline struct filter *filter_table_at(const struct filter_table *t, size_t i)
{
    return (struct filter *)(uintptr_t)(t->slots[i] & UINT64_C(0xffffffffffff));
}

/* Those that may have a hash; the caller looks whether they are meant. */
struct filter_search {
    const struct filter_table *table;
    uint64_t                   hash;
    uint32_t                   next;
};

static inline struct filter_search filter_table_search(const struct filter_table *t, uint64_t hash)
{
    return (struct filter_search){ t, hash, (uint32_t)((hash >> 32) * t->capacity >> 32) };
}

/* NULL: there are no more. */
static inline struct filter *filter_search_next(struct filter_search *s)
{
    const struct filter_table *t = s->table;

    while (t->count > 0 && t->slots[s->next]) {
        uint32_t i = s->next;

        s->next = i + 1 == t->capacity ? 0 : i + 1;
        if (t->slots[i] >> 48 == (s->hash & UINT16_MAX))
            return filter_table_at(t, i);
    }
    return NULL;
}
