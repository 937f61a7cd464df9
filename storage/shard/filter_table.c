/* filter_table.c - linear probing; what is removed leaves no tombstone. */
#include "storage/shard/filter_table.h"

#include <stdlib.h>

#include "broker/lib/base/mem.h"

enum { CAPACITY_MIN = 64, FILL_MOST = 85, TAG_SHIFT = 48 };

static uint32_t home_of(const struct filter_table *t, uint64_t hash)
{
    return filter_table_search(t, hash).next;
}

static uint32_t next_slot(const struct filter_table *t, uint32_t i)
{
    return i + 1 == t->capacity ? 0 : i + 1;
}

static uint64_t slot_of(const struct filter *f, uint64_t hash)
{
    return hash << TAG_SHIFT | (uint64_t)(uintptr_t)f;
}

static void put(struct filter_table *t, const struct filter *f, uint64_t hash)
{
    uint32_t i = home_of(t, hash);

    while (t->slots[i])
        i = next_slot(t, i);
    t->slots[i] = slot_of(f, hash);
}

static void grow(struct filter_table *t, filter_hash_fn *hash_of)
{
    struct filter_table old = *t;

    t->capacity = old.capacity ? old.capacity + old.capacity / 8 : CAPACITY_MIN;
    t->slots = mem_zalloc(t->capacity * sizeof(*t->slots));
    for (uint32_t i = 0; i < old.capacity; i++)
        if (old.slots[i])
            put(t, filter_table_at(&old, i), hash_of(filter_table_at(&old, i)));
    free(old.slots);
}

void filter_table_add(struct filter_table *t, filter_hash_fn *hash_of, struct filter *f)
{
    if ((uint64_t)t->count * 100 >= (uint64_t)t->capacity * FILL_MOST)
        grow(t, hash_of);
    put(t, f, hash_of(f));
    t->count++;
}

/* May what is at home in `home` and lies in `at` stay there when the slot `hole` before it is empty? */
static bool may_stay(uint32_t home, uint32_t hole, uint32_t at)
{
    return hole <= at ? hole < home && home <= at : hole < home || home <= at;
}

void filter_table_remove(struct filter_table *t, filter_hash_fn *hash_of, const struct filter *f)
{
    uint64_t hash = hash_of(f);
    uint32_t hole = home_of(t, hash);

    while (t->slots[hole] != slot_of(f, hash))
        hole = next_slot(t, hole);
    for (uint32_t i = next_slot(t, hole); t->slots[i]; i = next_slot(t, i)) {
        if (may_stay(home_of(t, hash_of(filter_table_at(t, i))), hole, i))
            continue;
        t->slots[hole] = t->slots[i];
        hole = i;
    }
    t->slots[hole] = 0;
    t->count--;
}

void filter_table_fini(struct filter_table *t)
{
    free(t->slots);
    *t = (struct filter_table){ 0 };
}
