/* interest.c - table X: what this client shard wants of each filter, and how far all its sessions have read. */
#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "storage/shard/client/client_tables.h"
#include "storage/shard/client/skip_ranges.h"
#include "storage/shard/placement.h"

/*
 * X  24 c2 t2 fid8    layout1 nsubs4 token8 reported8 wants1 | list [left4 list list]
 *
 * The first list has the bases of the subscribed readers. While `left` of the nsubs readers have unsubscribed, their bases and their last
 * owed ordinals follow. A list is mode1 count4 and
 *
 *   mode 0: count x { sid8 ordinal8 }               up to 16 readers: the floor is exact
 *   mode 1: count x { bucket varint  readers4 }     bucket = ordinal >> 10: up to 1,023 too low, never too high
 *
 * Mode 0 turns to 1 at the 17th reader, and back only when the list leaves the row.
 */
enum { EXACT_MAX = 16, BUCKET_SHIFT = 10 };

struct interest_entry {
    uint64_t key;      /* sid, or bucket */
    uint64_t value;    /* ordinal, or readers */
};

/* One ordinal for each reader. */
struct ordinal_list {
    bool                   buckets;
    uint32_t               count;
    uint32_t               capacity;
    struct interest_entry *entries;
};

struct interest {
    uint32_t            nsubs;
    uint32_t            left;
    uint64_t            token;
    uint64_t            reported;
    uint8_t             wants;
    struct ordinal_list bases, left_bases, left_ends;
};

static void interest_free(struct interest *x)
{
    free(x->bases.entries);
    free(x->left_bases.entries);
    free(x->left_ends.entries);
}

/* A session can read a stream through two subscriptions, so an entry that also has this value is preferred. */
static struct interest_entry *entry_find(struct ordinal_list *list, uint64_t key, uint64_t value)
{
    struct interest_entry *found = nullptr;

    for (uint32_t i = 0; i < list->count; i++) {
        if (list->entries[i].key == key && (!found || list->entries[i].value == value))
            found = &list->entries[i];
    }
    return found;
}

static struct interest_entry *entry_add(struct ordinal_list *list, uint64_t key, uint64_t value)
{
    if (list->count == list->capacity) {
        list->capacity = list->capacity ? list->capacity * 2 : 4;
        list->entries = mem_realloc(list->entries, list->capacity * sizeof(*list->entries));
    }
    list->entries[list->count] = (struct interest_entry){ key, value };
    return &list->entries[list->count++];
}

static void entry_remove(struct ordinal_list *list, struct interest_entry *e)
{
    *e = list->entries[--list->count];
}

static void ordinals_read(struct cursor *c, struct ordinal_list *list)
{
    uint32_t count;

    list->buckets = read_le(c, 1) != 0;
    count = (uint32_t)read_le(c, 4);
    for (uint32_t i = 0; i < count && !cursor_failed(c); i++) {
        uint64_t key = list->buckets ? read_le_varint(c) : read_le(c, 8);

        entry_add(list, key, read_le(c, list->buckets ? 4 : 8));
    }
}

static bool interest_load(struct client_shard *cs, const struct state_key *key, struct interest *x)
{
    struct buffer room;
    struct view   value;
    struct cursor c;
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
        ordinals_read(&c, &x->bases);
        if (cursor_left(&c) > 0) {
            x->left = (uint32_t)read_le(&c, 4);
            ordinals_read(&c, &x->left_bases);
            ordinals_read(&c, &x->left_ends);
        }
        row_check(&c);
    }
    buffer_fini(&room);
    return found;
}

static int by_key(const void *a, const void *b)
{
    const struct interest_entry *x = a, *y = b;

    return x->key != y->key ? (x->key > y->key ? 1 : -1) : (x->value > y->value) - (x->value < y->value);
}

static void ordinals_write(struct buffer *b, struct ordinal_list *list)
{
    if (list->count)
        qsort(list->entries, list->count, sizeof(*list->entries), by_key);    /* equal states have equal rows (I13) */
    put_le(b, list->buckets, 1);
    put_le(b, list->count, 4);
    for (uint32_t i = 0; i < list->count; i++) {
        if (list->buckets) {
            put_le_varint(b, list->entries[i].key);
            put_le(b, list->entries[i].value, 4);
        } else {
            put_le(b, list->entries[i].key, 8);
            put_le(b, list->entries[i].value, 8);
        }
    }
}

static void interest_store(struct client_shard *cs, const struct state_key *key, struct interest *x)
{
    struct buffer b;

    buffer_init(&b);
    row_begin(&b);
    put_le(&b, x->nsubs, 4);
    put_le(&b, x->token, 8);
    put_le(&b, x->reported, 8);
    put_le(&b, x->wants, 1);
    ordinals_write(&b, &x->bases);
    if (x->left > 0) {
        put_le(&b, x->left, 4);
        ordinals_write(&b, &x->left_bases);
        ordinals_write(&b, &x->left_ends);
    }
    row_put(cs, key, &b);
    buffer_fini(&b);
}

static void bucket_count(struct ordinal_list *list, uint64_t n, int by)
{
    struct interest_entry *e = entry_find(list, n >> BUCKET_SHIFT, 0);

    assert(e || by > 0);
    if (!e)
        e = entry_add(list, n >> BUCKET_SHIFT, 0);
    e->value = (uint64_t)((int64_t)e->value + by);
    if (e->value == 0)
        entry_remove(list, e);
}

static void turn_to_buckets(struct ordinal_list *list)
{
    struct ordinal_list exact = *list;

    *list = (struct ordinal_list){ .buckets = true };
    for (uint32_t i = 0; i < exact.count; i++)
        bucket_count(list, exact.entries[i].value, 1);
    free(exact.entries);
}

static void ordinals_add(struct ordinal_list *list, uint64_t sid, uint64_t n)
{
    if (!list->buckets && list->count == EXACT_MAX)
        turn_to_buckets(list);
    if (list->buckets)
        bucket_count(list, n, 1);
    else
        entry_add(list, sid, n);
}

static void ordinals_remove(struct ordinal_list *list, uint64_t sid, uint64_t n)
{
    if (list->buckets)
        bucket_count(list, n, -1);
    else
        entry_remove(list, entry_find(list, sid, n));
}

/* Or a little below it. UINT64_MAX: the list is empty. */
static uint64_t ordinals_lowest(const struct ordinal_list *list)
{
    uint64_t min = UINT64_MAX;

    for (uint32_t i = 0; i < list->count; i++)
        min = min_u64(min, list->buckets ? list->entries[i].key << BUCKET_SHIFT : list->entries[i].value);
    return min;
}

/* Or a little above it. 0: the list is empty. */
static uint64_t ordinals_highest(const struct ordinal_list *list)
{
    uint64_t max = 0;

    for (uint32_t i = 0; i < list->count; i++)
        max = max_u64(max, list->buckets ? ((list->entries[i].key + 1) << BUCKET_SHIFT) - 1 : list->entries[i].value);
    return max;
}

/* The lowest base, or a little below it. A row has at least one. */
static uint64_t lowest(const struct interest *x)
{
    return min_u64(ordinals_lowest(&x->bases), ordinals_lowest(&x->left_bases));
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

static struct ordinal_list *bases_of(struct interest *x, const struct index_reader *r)
{
    return r->last_owed == SKIP_OPEN ? &x->bases : &x->left_bases;
}

/* The floor of a stream does not follow its readers. */
static void store_moved(struct client_shard *cs, const struct index_reader *r, struct interest *x)
{
    struct state_key key = key_x(cs->shard, r->t, r->fid);

    interest_store(cs, &key, x);
    if (!(r->wants & WANTS_STREAM))
        note_moved(cs, r->t, r->fid);
}

uint64_t interest_add(struct client_shard *cs, const struct index_reader *r, uint64_t token)
{
    struct state_key key = key_x(cs->shard, r->t, r->fid);
    struct interest  x;
    uint64_t         base;

    if (!interest_counts(r))
        return r->base;
    (void)interest_load(cs, &key, &x);
    base = max_u64(r->base, x.reported);
    x.token = max_u64(x.token, token);
    x.wants |= r->wants;
    x.nsubs++;
    ordinals_add(bases_of(&x, r), r->sid, base);
    if (r->last_owed != SKIP_OPEN) {
        x.left++;
        ordinals_add(&x.left_ends, r->sid, r->last_owed);
    }
    store_moved(cs, r, &x);
    tell_reads(cs, r->t, r->fid, 1);
    interest_free(&x);
    return base;
}

void interest_renew(struct client_shard *cs, const struct index_reader *r, uint64_t token)
{
    struct state_key key = key_x(cs->shard, r->t, r->fid);
    struct interest  x;

    if (!interest_counts(r) || !interest_load(cs, &key, &x))
        return;
    x.token = max_u64(x.token, token);
    x.wants |= r->wants;
    interest_store(cs, &key, &x);
    interest_free(&x);
}

void interest_move(struct client_shard *cs, const struct index_reader *r, uint64_t new_base)
{
    struct state_key key = key_x(cs->shard, r->t, r->fid);
    struct interest  x;

    if (!interest_counts(r) || !interest_load(cs, &key, &x))
        return;
    ordinals_remove(bases_of(&x, r), r->sid, r->base);
    ordinals_add(bases_of(&x, r), r->sid, new_base);
    store_moved(cs, r, &x);
    interest_free(&x);
}

void interest_remove(struct client_shard *cs, const struct index_reader *r, struct buffer *freed)
{
    struct state_key key = key_x(cs->shard, r->t, r->fid);
    struct interest  x;

    if (!interest_counts(r) || !interest_load(cs, &key, &x))
        return;
    x.nsubs--;
    ordinals_remove(bases_of(&x, r), r->sid, r->base);
    if (r->last_owed != SKIP_OPEN) {
        x.left--;
        ordinals_remove(&x.left_ends, r->sid, r->last_owed);
    }
    tell_reads(cs, r->t, r->fid, -1);
    if (x.nsubs > 0) {
        store_moved(cs, r, &x);
    } else {
        rows_delete(cs->rows, state_key_view(&key));
        if (freed && !(r->wants & WANTS_STREAM))
            freed_put(freed, &(struct freed_interest){ .t = r->t, .fid = r->fid, .token = x.token });
    }
    interest_free(&x);
}

struct index_readers client_readers(struct client_shard *cs, uint16_t t, uint64_t fid)
{
    struct state_key     key = key_x(cs->shard, t, fid);
    struct interest      x;
    struct index_readers readers = { .state = READERS_NONE };

    if (!interest_load(cs, &key, &x))
        return readers;
    readers.state = x.left < x.nsubs ? READERS_SUBSCRIBED : READERS_LEFT;
    readers.has_left = x.left > 0;
    readers.token = x.token;
    readers.reported = x.wants & WANTS_STREAM ? lowest(&x) : x.reported;
    readers.left_until = ordinals_highest(&x.left_ends);
    readers.read_until = x.left < x.nsubs ? ordinals_lowest(&x.bases) : 0;
    interest_free(&x);
    return readers;
}

static bool has_ordinal_below(const struct ordinal_list *list, uint64_t n)
{
    return ordinals_lowest(list) < (list->buckets ? n >> BUCKET_SHIFT << BUCKET_SHIFT : n);
}

bool client_has_reader_below(struct client_shard *cs, uint16_t t, uint64_t fid, uint64_t n)
{
    struct state_key key = key_x(cs->shard, t, fid);
    struct interest  x;
    bool             is_below =
        interest_load(cs, &key, &x) && (has_ordinal_below(&x.bases, n) || has_ordinal_below(&x.left_bases, n));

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
