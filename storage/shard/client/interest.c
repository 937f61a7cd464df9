/* interest.c - table X: what this client shard wants of each filter, and how far all its sessions have read. */
#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "storage/shard/client/client_tables.h"
#include "storage/shard/placement.h"

/*
 * X  24 c2 t2 fid8    layout1 nsubs4 token8 reported8 wants1 mode1 count4 | entries
 *
 *   mode 0: count x { sid8 base8 }                  up to 16 subscribers: the floor is exact
 *   mode 1: count x { bucket varint  subscribers4 } bucket = base >> 10: up to 1,023 too low, never too high
 *
 * Mode 0 turns to 1 at the 17th subscriber and back only with the row.
 */
enum { EXACT_MAX = 16, BUCKET_SHIFT = 10 };

struct interest_entry {
    uint64_t key;      /* sid, or bucket */
    uint64_t value;    /* base, or subscribers */
};

struct interest {
    uint32_t               nsubs;
    uint64_t               token;
    uint64_t               reported;
    uint8_t                wants;
    bool                   buckets;
    uint32_t               count;
    uint32_t               capacity;
    struct interest_entry *entries;
};

static void interest_free(struct interest *x)
{
    free(x->entries);
}

static struct interest_entry *entry_find(struct interest *x, uint64_t key)
{
    for (uint32_t i = 0; i < x->count; i++) {
        if (x->entries[i].key == key)
            return &x->entries[i];
    }
    return NULL;
}

static struct interest_entry *entry_add(struct interest *x, uint64_t key, uint64_t value)
{
    if (x->count == x->capacity) {
        x->capacity = x->capacity ? x->capacity * 2 : 4;
        x->entries = mem_realloc(x->entries, x->capacity * sizeof(*x->entries));
    }
    x->entries[x->count] = (struct interest_entry){ key, value };
    return &x->entries[x->count++];
}

static void entry_remove(struct interest *x, struct interest_entry *e)
{
    *e = x->entries[--x->count];
}

static bool interest_load(struct client_shard *cs, const struct state_key *key, struct interest *x)
{
    struct buffer room;
    struct view   value;
    struct cursor c;
    uint32_t      count;
    bool          found;

    *x = (struct interest){ 0 };
    buffer_init(&room);
    found = rows_get(cs->rows, state_key_view(key), &room, &value);
    if (found) {
        c = row_open(value);
        x->nsubs = (uint32_t)read_le(&c, 4);
        x->token = read_le(&c, 8);
        x->reported = read_le(&c, 8);
        x->wants = (uint8_t)read_le(&c, 1);
        x->buckets = read_le(&c, 1) != 0;
        count = (uint32_t)read_le(&c, 4);
        for (uint32_t i = 0; i < count && !cursor_failed(&c); i++) {
            uint64_t k = x->buckets ? read_le_varint(&c) : read_le(&c, 8);

            entry_add(x, k, read_le(&c, x->buckets ? 4 : 8));
        }
        row_check(&c);
    }
    buffer_fini(&room);
    return found;
}

static int by_key(const void *a, const void *b)
{
    uint64_t x = ((const struct interest_entry *)a)->key, y = ((const struct interest_entry *)b)->key;

    return (x > y) - (x < y);
}

static void interest_store(struct client_shard *cs, const struct state_key *key, struct interest *x)
{
    struct buffer b;

    if (x->count)
        qsort(x->entries, x->count, sizeof(*x->entries), by_key);    /* equal states have equal rows (I13) */
    buffer_init(&b);
    row_begin(&b);
    put_le(&b, x->nsubs, 4);
    put_le(&b, x->token, 8);
    put_le(&b, x->reported, 8);
    put_le(&b, x->wants, 1);
    put_le(&b, x->buckets, 1);
    put_le(&b, x->count, 4);
    for (uint32_t i = 0; i < x->count; i++) {
        if (x->buckets) {
            put_le_varint(&b, x->entries[i].key);
            put_le(&b, x->entries[i].value, 4);
        } else {
            put_le(&b, x->entries[i].key, 8);
            put_le(&b, x->entries[i].value, 8);
        }
    }
    row_put(cs, key, &b);
    buffer_fini(&b);
}

static void bucket_count(struct interest *x, uint64_t base, int by)
{
    struct interest_entry *e = entry_find(x, base >> BUCKET_SHIFT);

    assert(e || by > 0);
    if (!e)
        e = entry_add(x, base >> BUCKET_SHIFT, 0);
    e->value = (uint64_t)((int64_t)e->value + by);
    if (e->value == 0)
        entry_remove(x, e);
}

static void turn_to_buckets(struct interest *x)
{
    struct interest_entry *exact = x->entries;
    uint32_t               count = x->count;

    x->entries = NULL;
    x->count = x->capacity = 0;
    x->buckets = true;
    for (uint32_t i = 0; i < count; i++)
        bucket_count(x, exact[i].value, 1);
    free(exact);
}

/* The lowest base, or a little below it. */
static uint64_t lowest(const struct interest *x)
{
    uint64_t min = UINT64_MAX;

    for (uint32_t i = 0; i < x->count; i++)
        min = min_u64(min, x->buckets ? x->entries[i].key << BUCKET_SHIFT : x->entries[i].value);
    return x->count ? min : 0;
}

/* ---- what has moved: to be told the topic shard some time ---- */

struct moved_interest {
    struct table_item item;
    uint16_t          t;
    uint64_t          fid;
};

static bool moved_equal(const struct table_item *item, const void *key)
{
    const struct moved_interest *a = CONTAINER_OF(item, const struct moved_interest, item), *b = key;

    return a->t == b->t && a->fid == b->fid;
}

static void note_moved(struct client_shard *cs, uint16_t t, uint64_t fid)
{
    struct moved_interest key = { .t = t, .fid = fid }, *m;

    if (table_find(&cs->moved, filter_key_hash(t, fid), moved_equal, &key))
        return;
    m = mem_alloc(sizeof(*m));
    *m = key;
    table_add(&cs->moved, &m->item, filter_key_hash(t, fid));
}

static void free_moved(struct table_item *item)
{
    free(CONTAINER_OF(item, struct moved_interest, item));
}

void interest_close(struct client_shard *cs)
{
    table_drain(&cs->moved, free_moved);
}

size_t client_take_moved(struct client_shard *cs, size_t max, void (*fn)(void *arg, uint16_t t, uint64_t fid),
                         void *arg)
{
    size_t taken = 0;

    for (size_t i = 0; i < cs->moved.bucket_count && taken < max; i++) {
        struct table_item *next;

        for (struct table_item *it = cs->moved.buckets[i]; it && taken < max; it = next) {
            struct moved_interest *m = CONTAINER_OF(it, struct moved_interest, item);

            next = it->next;
            fn(arg, m->t, m->fid);
            table_remove(&cs->moved, it);
            free(m);
            taken++;
            if (cs->moved.count == 0)
                return taken;    /* the buckets have gone */
        }
    }
    return taken;
}

/* ---- changes ---- */

static void tell_reads(const struct client_shard *cs, uint16_t t, uint64_t fid, int by)
{
    if (cs->events->reads)
        cs->events->reads(cs->owner, t, fid, by);
}

static void entry_enter(struct interest *x, uint64_t sid, uint64_t base)
{
    if (!x->buckets && x->count == EXACT_MAX)
        turn_to_buckets(x);
    if (x->buckets)
        bucket_count(x, base, 1);
    else
        entry_add(x, sid, base);
    x->nsubs++;
}

static void entry_leave(struct interest *x, uint64_t sid, uint64_t base)
{
    if (x->buckets)
        bucket_count(x, base, -1);
    else
        entry_remove(x, entry_find(x, sid));
    x->nsubs--;
}

uint64_t interest_add(struct client_shard *cs, const struct interest_change *change)
{
    struct state_key key = key_x(cs->shard, change->t, change->fid);
    struct interest  x;
    uint64_t         base;

    (void)interest_load(cs, &key, &x);
    base = max_u64(change->base, x.reported);
    x.token = max_u64(x.token, change->token);
    x.wants |= change->wants;
    entry_enter(&x, change->sid, base);
    interest_store(cs, &key, &x);
    note_moved(cs, change->t, change->fid);
    tell_reads(cs, change->t, change->fid, 1);
    interest_free(&x);
    return base;
}

void interest_renew(struct client_shard *cs, const struct interest_change *change)
{
    struct state_key key = key_x(cs->shard, change->t, change->fid);
    struct interest  x;

    if (interest_load(cs, &key, &x)) {
        x.token = max_u64(x.token, change->token);
        x.wants |= change->wants;
        interest_store(cs, &key, &x);
    }
    interest_free(&x);
}

void interest_move(struct client_shard *cs, uint16_t t, uint64_t fid, uint64_t sid, uint64_t from, uint64_t to)
{
    struct state_key key = key_x(cs->shard, t, fid);
    struct interest  x;

    if (interest_load(cs, &key, &x)) {
        if (!x.buckets) {
            entry_find(&x, sid)->value = to;
        } else if (from >> BUCKET_SHIFT != to >> BUCKET_SHIFT) {
            bucket_count(&x, from, -1);
            bucket_count(&x, to, 1);
        }
        interest_store(cs, &key, &x);
        note_moved(cs, t, fid);
    }
    interest_free(&x);
}

void interest_remove(struct client_shard *cs, uint16_t t, uint64_t fid, uint64_t sid, uint64_t base,
                     struct buffer *freed)
{
    struct state_key key = key_x(cs->shard, t, fid);
    struct interest  x;

    if (interest_load(cs, &key, &x)) {
        entry_leave(&x, sid, base);
        tell_reads(cs, t, fid, -1);
        if (x.nsubs > 0) {
            interest_store(cs, &key, &x);
            note_moved(cs, t, fid);
        } else {
            rows_delete(cs->rows, state_key_view(&key));
            if (freed)
                freed_put(freed, &(struct freed_interest){ .t = t, .fid = fid, .token = x.token });
        }
    }
    interest_free(&x);
}

bool client_reads(struct client_shard *cs, uint16_t t, uint64_t fid, uint64_t *reported)
{
    struct state_key key = key_x(cs->shard, t, fid);
    struct interest  x;
    bool             reads = interest_load(cs, &key, &x);

    if (reads)
        *reported = x.reported;
    interest_free(&x);
    return reads;
}

bool client_has_reader_below(struct client_shard *cs, uint16_t t, uint64_t fid, uint64_t n)
{
    struct state_key key = key_x(cs->shard, t, fid);
    struct interest  x;
    bool is_below = interest_load(cs, &key, &x) && lowest(&x) < (x.buckets ? n >> BUCKET_SHIFT << BUCKET_SHIFT : n);

    interest_free(&x);
    return is_below;
}

static void tick(struct client_shard *cs, uint16_t t, uint64_t fid, struct buffer *more)
{
    struct state_key key = key_x(cs->shard, t, fid);
    struct interest  x;
    uint64_t         floor;

    if (interest_load(cs, &key, &x) && (floor = lowest(&x)) > x.reported) {
        x.reported = floor;    /* I2: never above a base */
        interest_store(cs, &key, &x);
        if (more) {
            put_le(more, t, 2);
            put_le(more, fid, 8);
            put_le(more, floor, 8);
        }
    }
    interest_free(&x);
}

static bool floortick_is_whole(struct cursor body)
{
    uint16_t t;
    uint64_t fid;

    while (floortick_next(&body, &t, &fid)) {}
    return !cursor_failed(&body);
}

void apply_floortick(struct client_shard *cs, struct cursor *body, struct answer *out)
{
    uint16_t t;
    uint64_t fid;

    if (!floortick_is_whole(*body)) {
        out->status = ST_CORRUPT;
        return;
    }
    while (floortick_next(body, &t, &fid))
        tick(cs, t, fid, out->more);
}

static void each_interest(struct client_shard *cs, struct state_key prefix, client_interest_fn *fn, void *arg)
{
    struct rows_iter *it = rows_iter_open(cs->rows, state_key_view(&prefix));
    struct view       key, value;

    while (rows_iter_next(it, &key, &value)) {
        struct cursor         c = row_open(value);
        struct freed_interest x = { .t = key_x_topic_shard(key), .fid = key_x_fid(key) };
        uint32_t              readers = (uint32_t)read_le(&c, 4);

        x.token = read_le(&c, 8);
        row_check(&c);
        fn(arg, &x, readers);
    }
    rows_iter_close(it);
}

void client_each_interest(struct client_shard *cs, client_interest_fn *fn, void *arg)
{
    each_interest(cs, key_table(TABLE_X, cs->shard), fn, arg);
}

void client_each_interest_in(struct client_shard *cs, uint16_t t, client_interest_fn *fn, void *arg)
{
    each_interest(cs, key_x_all(cs->shard, t), fn, arg);
}

static void tell_all_read(void *arg, const struct freed_interest *x, uint32_t readers)
{
    tell_reads(arg, x->t, x->fid, (int)readers);
}

static void tell_none_reads(void *arg, const struct freed_interest *x, uint32_t readers)
{
    tell_reads(arg, x->t, x->fid, -(int)readers);
}

void client_tell_readers(struct client_shard *cs, bool there)
{
    if (cs->events->reads)
        client_each_interest(cs, there ? tell_all_read : tell_none_reads, cs);
}
