/* route_keys.c - see route_keys.h. */
#include "broker/core/peers/route_keys.h"

#include <stdlib.h>

#include "broker/core/routing/filter_entry.h"
#include "broker/lib/base/mem.h"
#include "storage/shard/placement.h"

enum { FREE = 0, GONE = 1, FIRST_KEY = 2, FIRST_CAPACITY = 64, DEPTH_MAX = KEY_EXACT - 1 };

#define SHAPE_CLOSED (UINT32_C(1) << SHAPE_LEVELS)

static uint32_t key_of_hash(uint64_t hash)
{
    uint32_t key = (uint32_t)(hash * 0x9e3779b97f4a7c15u >> 32);

    return key < FIRST_KEY ? key + FIRST_KEY : key;
}

static uint32_t key_from(struct view text, unsigned depth, bool durable)
{
    return key_of_hash(stable_hash(text) + depth * 2u + durable);
}

/* The first `depth` levels; all when there are not so many. */
static struct view beginning(struct view text, unsigned depth)
{
    size_t len = 0;

    if (depth == 0)
        return VIEW("");
    for (; len < text.len; len++) {
        if (text.p[len] == '/' && --depth == 0)
            break;
    }
    return (struct view){ text.p, len };
}

uint32_t route_key_of(struct view filter, bool durable, unsigned *depth)
{
    unsigned levels = 0;
    size_t   wildcard = 0;

    while (wildcard < filter.len && filter.p[wildcard] != '+' && filter.p[wildcard] != '#')
        levels += filter.p[wildcard++] == '/';
    *depth = wildcard == filter.len ? KEY_EXACT : levels < DEPTH_MAX ? levels : DEPTH_MAX;
    return key_from(*depth == KEY_EXACT ? filter : beginning(filter, *depth), *depth, durable);
}

/* ---- shapes ---- */

static struct view level_at(struct view text, size_t start)
{
    size_t end = start;

    while (end < text.len && text.p[end] != '/')
        end++;
    return (struct view){ text.p + start, end - start };
}

uint32_t route_shape_of(struct view filter)
{
    uint32_t shape = SHAPE_CLOSED;
    bool     has_plus = false, needs_shape = false;
    unsigned number = 0;

    for (size_t at = 0; at <= filter.len; number++) {
        struct view level = level_at(filter, at);

        if (view_eq(level, VIEW("#"))) {
            shape &= ~SHAPE_CLOSED;
        } else if (view_eq(level, VIEW("+"))) {
            has_plus = true;
            needs_shape |= number == 0;
        } else if (number < SHAPE_LEVELS) {
            shape |= UINT32_C(1) << number;
            needs_shape |= has_plus;
        }
        at += level.len + 1;
    }
    return needs_shape ? shape : 0;
}

static void hash_levels(struct view text, struct level_hashes *out)
{
    out->count = 0;
    for (size_t at = 0; at <= text.len; out->count++) {
        struct view level = level_at(text, at);

        if (out->count < SHAPE_LEVELS)
            out->hashes[out->count] = stable_hash(level);
        at += level.len + 1;
    }
}

/* The same on every node. False: there are too few levels for the shape. */
static bool hash_in_shape(const struct level_hashes *levels, uint32_t shape, uint64_t *out)
{
    uint64_t hash = (uint64_t)shape << 32 | (shape & SHAPE_CLOSED ? levels->count * 2u : 0);

    for (uint32_t left = shape & ~SHAPE_CLOSED; left; left &= left - 1) {
        unsigned number = (unsigned)__builtin_ctz(left);

        if (number >= levels->count)
            return false;
        hash = (hash ^ levels->hashes[number]) * 0xe7037ed1a0b428dbu;
        hash ^= hash >> 32;
    }
    *out = hash;
    return true;
}

uint32_t route_shaped_key_of(struct view filter, uint32_t shape, bool durable)
{
    struct level_hashes levels;
    uint64_t            hash = 0;

    hash_levels(filter, &levels);
    (void)hash_in_shape(&levels, shape, &hash);
    return key_of_hash(hash + durable);
}

bool shape_list_add(struct shape_list *l, uint32_t shape)
{
    uint32_t count = atomic_load_explicit(&l->count, memory_order_relaxed);

    for (uint32_t i = 0; i < count; i++) {
        if (atomic_load_explicit(&l->shapes[i], memory_order_relaxed) == shape)
            return true;
    }
    if (count == SHAPES_MAX)
        return false;
    atomic_store_explicit(&l->shapes[count], shape, memory_order_relaxed);
    atomic_store_explicit(&l->count, count + 1, memory_order_release);
    return true;
}

/* ---- counts ---- */

static struct key_count *count_of(const struct key_counts *c, uint32_t key)
{
    uint32_t i = key & (c->capacity - 1);

    while (c->slots[i].key != key && c->slots[i].key != FREE)
        i = (i + 1) & (c->capacity - 1);
    return &c->slots[i];
}

static void counts_grow(struct key_counts *c)
{
    struct key_counts old = *c;
    uint32_t          live = 0;

    for (uint32_t i = 0; i < old.capacity; i++)
        live += old.slots[i].count > 0;
    c->capacity = FIRST_CAPACITY;
    while (c->capacity / 2 < live + 1)
        c->capacity *= 2;
    c->slots = mem_zalloc(c->capacity * sizeof(c->slots[0]));
    c->used = live;
    for (uint32_t i = 0; i < old.capacity; i++) {
        if (old.slots[i].count > 0)
            *count_of(c, old.slots[i].key) = old.slots[i];
    }
    free(old.slots);
}

bool key_counts_add(struct key_counts *c, uint32_t key)
{
    struct key_count *at;

    if (c->used >= c->capacity / 4 * 3)
        counts_grow(c);
    at = count_of(c, key);
    c->used += at->key == FREE;
    at->key = key;
    return at->count++ == 0;
}

bool key_counts_remove(struct key_counts *c, uint32_t key)
{
    struct key_count *at = c->capacity ? count_of(c, key) : NULL;

    assert(at && at->key == key && at->count > 0);
    return --at->count == 0;
}

void key_counts_free(struct key_counts *c)
{
    free(c->slots);
    *c = (struct key_counts){ 0 };
}

/* ---- sets ---- */

struct key_table {
    uint32_t         capacity;
    _Atomic uint32_t slots[];
};

static void table_put(struct key_table *t, uint32_t key)
{
    uint32_t i = key & (t->capacity - 1);

    while (atomic_load_explicit(&t->slots[i], memory_order_relaxed) != FREE)
        i = (i + 1) & (t->capacity - 1);
    atomic_store_explicit(&t->slots[i], key, memory_order_relaxed);
}

static struct key_table *set_table(const struct key_set *s)
{
    return atomic_load_explicit(&s->table, memory_order_acquire);
}

static void set_rebuild(struct key_set *s)
{
    struct key_table *old = set_table(s), *t;
    uint32_t          capacity = FIRST_CAPACITY;

    while (capacity / 2 < s->live + 1)
        capacity *= 2;
    t = mem_zalloc(sizeof(*t) + capacity * sizeof(t->slots[0]));
    t->capacity = capacity;
    for (uint32_t i = 0; old && i < old->capacity; i++) {
        uint32_t key = atomic_load_explicit(&old->slots[i], memory_order_relaxed);

        if (key >= FIRST_KEY)
            table_put(t, key);
    }
    s->used = s->live;
    atomic_store_explicit(&s->table, t, memory_order_release);
    free_later(old);
}

/* NULL: not there. */
static _Atomic uint32_t *slot_of(struct key_table *t, uint32_t key)
{
    for (uint32_t i = t ? key & (t->capacity - 1) : 0; t; i = (i + 1) & (t->capacity - 1)) {
        uint32_t there = atomic_load_explicit(&t->slots[i], memory_order_relaxed);

        if (there == key)
            return &t->slots[i];
        if (there == FREE)
            return NULL;
    }
    return NULL;
}

void key_set_look_at(struct key_set *s, uint64_t depths)
{
    atomic_fetch_or_explicit(&s->depths, depths, memory_order_release);
}

void key_set_add(struct key_set *s, uint32_t key)
{
    struct key_table *t = set_table(s);

    if (slot_of(t, key))
        return;
    if (!t || s->used + 1 > t->capacity / 4 * 3)
        set_rebuild(s);
    table_put(set_table(s), key);
    s->used++;
    s->live++;
}

/* Its place is used again when the table is made anew: readers that pass it go on. */
void key_set_remove(struct key_set *s, uint32_t key)
{
    _Atomic uint32_t *at = slot_of(set_table(s), key);

    if (!at)
        return;
    atomic_store_explicit(at, GONE, memory_order_relaxed);
    s->live--;
}

void key_set_clear(struct key_set *s)
{
    struct key_table *old = set_table(s);

    atomic_store_explicit(&s->table, NULL, memory_order_release);
    atomic_store_explicit(&s->depths, 0, memory_order_relaxed);
    atomic_store_explicit(&s->shapes.count, 0, memory_order_relaxed);
    s->used = s->live = 0;
    if (old)
        free_later(old);
}

static void make_keys(struct topic_keys *t, unsigned depth)
{
    struct view text = depth == KEY_EXACT ? t->topic : beginning(t->topic, depth);

    t->keys[0][depth] = key_from(text, depth, false);
    t->keys[1][depth] = key_from(text, depth, true);
    t->known |= UINT64_C(1) << depth;
}

/* Those at which the set may have a key of the topic. */
static uint64_t depths_to_ask(const struct key_set *s, const struct topic_keys *t)
{
    uint64_t depths = atomic_load_explicit(&s->depths, memory_order_acquire);

    /* No wildcard at the start stands for a $ [MQTT-4.7.2-1]. */
    return t->topic.len && t->topic.p[0] == '$' ? depths & ~UINT64_C(1) : depths;
}

void key_set_fetch(const struct key_set *s, struct topic_keys *t)
{
    const struct key_table *table = set_table(s);

    for (uint64_t depths = table ? depths_to_ask(s, t) : 0; depths; depths &= depths - 1) {
        unsigned depth = (unsigned)__builtin_ctzll(depths);

        if (!(t->known & UINT64_C(1) << depth))
            make_keys(t, depth);
        __builtin_prefetch((const void *)&table->slots[t->keys[0][depth] & (table->capacity - 1)]);
        if (t->qos0)
            __builtin_prefetch((const void *)&table->slots[t->keys[1][depth] & (table->capacity - 1)]);
    }
}

/* Whose keys a lookup asks for. */
enum { PLAIN_KEYS = 1, DURABLE_KEYS = 2 };

static bool wants_in_shape(const struct key_set *s, struct key_table *table, struct topic_keys *t, unsigned kinds)
{
    uint32_t count = atomic_load_explicit(&s->shapes.count, memory_order_acquire);
    bool     is_hidden = t->topic.len && t->topic.p[0] == '$';    /* from a wildcard at the start [MQTT-4.7.2-1] */

    if (count > 0 && t->levels.count == 0)
        hash_levels(t->topic, &t->levels);
    for (uint32_t i = 0; i < count; i++) {
        uint32_t shape = atomic_load_explicit(&s->shapes.shapes[i], memory_order_relaxed);
        uint64_t hash;

        if ((shape & 1 || !is_hidden) && hash_in_shape(&t->levels, shape, &hash) &&
            ((kinds & PLAIN_KEYS && slot_of(table, key_of_hash(hash))) ||
             (kinds & DURABLE_KEYS && slot_of(table, key_of_hash(hash + 1)))))
            return true;
    }
    return false;
}

static bool wants(const struct key_set *s, struct topic_keys *t, unsigned kinds)
{
    struct key_table *table = set_table(s);

    for (uint64_t depths = table ? depths_to_ask(s, t) : 0; depths; depths &= depths - 1) {
        unsigned depth = (unsigned)__builtin_ctzll(depths);

        if (!(t->known & UINT64_C(1) << depth))
            make_keys(t, depth);
        if ((kinds & PLAIN_KEYS && slot_of(table, t->keys[0][depth])) ||
            (kinds & DURABLE_KEYS && slot_of(table, t->keys[1][depth])))
            return true;
    }
    return table && wants_in_shape(s, table, t, kinds);
}

bool key_set_wants(const struct key_set *s, struct topic_keys *t)
{
    return wants(s, t, t->qos0 ? PLAIN_KEYS | DURABLE_KEYS : PLAIN_KEYS);
}

bool key_set_has_durable(const struct key_set *s, struct topic_keys *t)
{
    return wants(s, t, DURABLE_KEYS);
}
