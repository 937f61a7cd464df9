#pragma once
/*
 * topic_table.h - the hash table under the topic index. Internal to
 * topic_index.c (which changes it) and topic_match.c (which reads it).
 *
 * A key is 61 bits of a path hash and 3 bits of what is stored there:
 *
 *      63    56 55              24 23        3 2    0
 *      | shard | place in shard    |          | kind |        word
 *                                   KEY_EXACT            ->   entry of a filter without wildcards; hash of its bytes
 *                                   KEY_FILTER           ->   entry of a wildcard filter that ends at this path
 *                                   KEY_MULTI            ->   entry of <this path>/#
 *                                   KEY_PREFIX           ->   how many wildcard filters go on from here,
 *                                                             by a literal level (low half), by '+' (high half)
 *
 * What belongs to one path hash lies in one run of slots, whatever its kind,
 * and is found with one probe. `sport/+/player` and `sport/#` make
 *
 *      ""       PREFIX  literal 2
 *      sport    PREFIX  '+' 1           MULTI -> sport/#
 *      sport/+  PREFIX  literal 1
 *      sport/+/player                   FILTER -> sport/+/player
 *
 * Two filters may share a key, by accident: both have a slot then, and
 * whoever reads compares the filter. Two prefixes with one key share their
 * counts; a walk then looks at more than it need.
 *
 * Readers take no lock, write nothing and never wait. A slot's key is written
 * once, after its word; a word of 0 is a slot whose owner has left and may only
 * be used again by the same key. Tables that fill up, or empty, are replaced
 * and freed by qsbr. Bytes of a table: a size class of jemalloc, so that none
 * is lost, with the head in the place of the first slot:
 *
 *      | capacity | 0 | key word | key word | 0 0 | key word | ...
 */
#include <pthread.h>

#include "broker/core/routing/filter_entry.h"
#include "broker/lib/mqtt/topic_path.h"

#define SHARDS      256u
#define EPOCH_CELLS 4096u

/* Never 0: that is a free slot. */
enum key_kind {
    KEY_PREFIX = 4,
    KEY_FILTER = 5,
    KEY_MULTI = 6,
    KEY_EXACT = 7,
};
#define KEY_KIND ((uint64_t)7)

#define PREFIX_LITERAL    ((uint64_t)1)
#define PREFIX_PLUS       ((uint64_t)1 << 32)
#define PREFIX_LITERALS(w) ((uint32_t)(w))
#define PREFIX_PLUSSES(w) ((uint32_t)((w) >> 32))

struct topic_slot {
    _Atomic uint64_t key;
    _Atomic uint64_t word;
};

struct topic_table {
    uint32_t          capacity;
    uint32_t          unused[3];
    struct topic_slot slots[];
};

struct topic_shard {
    alignas(64) pthread_mutex_t lock;    /* guards the rest, and every change of the shard's table */
    uint32_t    used;                    /* slots with a key */
    uint32_t    live;                    /* of these, with a word */
    atomic_uint filters;
};

struct topic_index {
    uint64_t                     serial;    /* of all indexes ever made: a cache knows its routes by it */
    unsigned                     workers;
    _Atomic(struct topic_table *) tables[SHARDS];    /* NULL while empty */
    /* When an entry comes or goes: of all topics, and of those with the same first two levels. */
    alignas(64) _Atomic uint64_t epoch_all;
    _Atomic uint64_t             removals;    /* entries that went, ever */
    _Atomic uint64_t             epochs[EPOCH_CELLS];
    struct topic_shard           shards[SHARDS];
};

static inline uint64_t key_of(uint64_t hash, enum key_kind kind)
{
    return (hash & TOPIC_HASH_BITS & ~KEY_KIND) | kind;
}

static inline unsigned key_shard(uint64_t key)
{
    return (unsigned)(key >> 56);
}

static inline uint32_t key_home(uint64_t key, uint32_t capacity)
{
    return (uint32_t)((key >> 24 & UINT32_MAX) * capacity >> 32);
}

static inline uint32_t slot_after(uint32_t i, uint32_t capacity)
{
    return i + 1 == capacity ? 0 : i + 1;
}

/* The slots of one path hash, whatever their kind. */
struct run {
    const struct topic_table *table;    /* NULL: none */
    uint64_t                  base;     /* the key without its kind */
    uint32_t                  next;
};

static inline struct run run_of(const struct topic_index *ix, uint64_t hash)
{
    struct run r = { .base = hash & TOPIC_HASH_BITS & ~KEY_KIND };

    r.table = atomic_load_explicit(&ix->tables[key_shard(r.base)], memory_order_acquire);
    r.next = r.table ? key_home(r.base, r.table->capacity) : 0;
    return r;
}

/* The next slot of the run that holds something. */
static inline bool run_next(struct run *r, enum key_kind *kind, uint64_t *word)
{
    uint64_t key;

    if (!r->table)
        return false;
    while ((key = atomic_load_explicit(&r->table->slots[r->next].key, memory_order_acquire))) {
        const struct topic_slot *s = &r->table->slots[r->next];

        r->next = slot_after(r->next, r->table->capacity);
        if ((key & ~KEY_KIND) != r->base)
            continue;
        *kind = (enum key_kind)(key & KEY_KIND);
        *word = atomic_load_explicit(&s->word, memory_order_acquire);
        if (*word)
            return true;
    }
    return false;
}

static inline struct filter_entry *word_entry(uint64_t word)
{
    return (struct filter_entry *)(uintptr_t)word;
}

static inline unsigned epoch_cell(struct view head)
{
    return (unsigned)(hash_view(head) % EPOCH_CELLS);
}
