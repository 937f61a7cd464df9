/* groups.c - what members of shared groups have completed. */
#include "storage/shard/groups.h"

#include <stdlib.h>

#include "broker/lib/base/little_endian.h"
#include "storage/shard/assignments.h"
#include "storage/shard/collection/last_values.h"
#include "storage/shard/copies.h"
#include "storage/shard/shard_state.h"
#include "storage/state/state_db.h"

/* base8 blen2 bits [count8 oldest8 newest8]. The base is a multiple of 8, so that it moves over whole bytes. */
struct group_row {
    uint64_t base;
    uint16_t len;                       /* bytes in use; the last is not zero */
    uint8_t  bits[GROUP_AHEAD / 8];     /* zero behind len */
    struct {
        uint64_t count, oldest;
        uint64_t newest; /* none is above it */
    } stragglers;
};

/* ---- a row in memory ---- */

static void load(struct shard *s, uint64_t fid, struct group_row *g)
{
    struct state_key key = key_filter(TABLE_G, s->t, fid);
    struct cursor    c;
    struct view      bits;

    memset(g, 0, sizeof(*g));
    if (!shard_get(s, state_key_view(&key), &c))
        return;
    g->base = read_le(&c, 8);
    bits = read_le_view(&c, 2);
    if (cursor_left(&c) > 0) {
        g->stragglers.count = read_le(&c, 8);
        g->stragglers.oldest = read_le(&c, 8);
        g->stragglers.newest = read_le(&c, 8);
    }
    if (cursor_failed(&c) || bits.len > sizeof(g->bits) || g->base % 8)
        state_db_fatal("read a damaged row", ST_CORRUPT);
    g->len = (uint16_t)bits.len;
    if (bits.len)
        memcpy(g->bits, bits.p, bits.len);
}

static void store(struct shard *s, uint64_t fid, const struct group_row *g)
{
    struct state_key key = key_filter(TABLE_G, s->t, fid);
    struct buffer   *v = shard_value(s);

    put_le(v, g->base, 8);
    put_le_view(v, (struct view){ (const char *)g->bits, g->len }, 2);
    if (g->stragglers.count > 0) {
        put_le(v, g->stragglers.count, 8);
        put_le(v, g->stragglers.oldest, 8);
        put_le(v, g->stragglers.newest, 8);
    }
    shard_put(s, state_key_view(&key));
}

static bool is_marked(const struct group_row *g, uint64_t n)
{
    uint64_t i = n - g->base - 1;

    return n <= g->base || (i < GROUP_AHEAD && (g->bits[i / 8] >> i % 8 & 1));
}

/* What lies beyond the bits is not marked: nobody may be given it before the base has moved. */
static void mark(struct group_row *g, uint64_t first, uint64_t last)
{
    first = max_u64(first, g->base + 1);
    last = min_u64(last, g->base + GROUP_AHEAD);
    for (uint64_t n = first; n <= last; n++) {
        uint64_t i = n - g->base - 1;

        g->bits[i / 8] |= (uint8_t)(1u << i % 8);
        g->len = (uint16_t)max_u64(g->len, i / 8 + 1);
    }
}

static void settle(struct group_row *g)
{
    uint16_t full = 0;

    while (full < g->len && g->bits[full] == 0xff)
        full++;
    if (full == 0)
        return;
    memmove(g->bits, g->bits + full, g->len - full);
    memset(g->bits + g->len - full, 0, full);
    g->len = (uint16_t)(g->len - full);
    g->base += full * 8u;
}

/* Everything up to n is: completed, or dropped by a limit. */
static void skip_to(struct group_row *g, uint64_t n)
{
    if (n > g->base + GROUP_AHEAD)
        *g = (struct group_row){ .base = n / 8 * 8, .stragglers = g->stragglers };
    mark(g, 0, n);
    settle(g);
}

/* Up to here without a gap. */
static uint64_t done_until(const struct group_row *g)
{
    uint64_t n = g->base;

    while (is_marked(g, n + 1))
        n++;
    return g->stragglers.count > 0 ? min_u64(n, g->stragglers.oldest - 1) : n;
}

static void keep(struct shard *s, struct filter *f, struct group_row *g)
{
    settle(g);
    store(s, f->fid, g);
    filters_raise_want(s, &(struct floor_item){ f->fid, CLIENT_SHARD_GROUP, done_until(g) });
}

/* ---- stragglers ---- */

enum { STRAGGLERS_AT_ONCE = 256 };

size_t shard_group_stragglers(struct shard *s, uint64_t fid, uint64_t first, uint64_t last, uint64_t *out, size_t most)
{
    struct state_key  prefix = key_filter(TABLE_G, s->t, fid), from = key_ordinal(TABLE_G, s->t, fid, first);
    struct rows_iter *it;
    struct view       key, value;
    size_t            count = 0;

    if (first > last)
        return 0;
    it = rows_iter_open(s->rows, state_key_view(&prefix));
    rows_iter_seek(it, state_key_view(&from));
    for (; count < most && rows_iter_next(it, &key, &value) && key_ordinal_of(key) <= last; count++) {
        if (out)
            out[count] = key_ordinal_of(key);
    }
    rows_iter_close(it);
    return count;
}

/* At most STRAGGLERS_AT_ONCE. It reads no row for a range that cannot have any. */
static size_t find_stragglers(struct shard *s, uint64_t fid, const struct group_row *g, uint64_t first, uint64_t last,
                              uint64_t *out)
{
    if (g->stragglers.count == 0)
        return 0;
    return shard_group_stragglers(s, fid, max_u64(first, g->stragglers.oldest), min_u64(last, g->stragglers.newest),
                                  out, STRAGGLERS_AT_ONCE);
}

/* False: n lies beyond the bits. */
static bool add_straggler(struct shard *s, uint64_t fid, struct group_row *g, uint64_t n)
{
    struct state_key key = key_ordinal(TABLE_G, s->t, fid, n);

    if (is_marked(g, n))
        return true;
    if (n > g->base + GROUP_AHEAD)
        return false;
    mark(g, n, n);
    (void)shard_value(s);
    shard_put(s, state_key_view(&key));
    g->stragglers.oldest = g->stragglers.count > 0 ? min_u64(g->stragglers.oldest, n) : n;
    g->stragglers.newest = max_u64(g->stragglers.newest, n);
    g->stragglers.count++;
    return true;
}

static void remove_stragglers(struct shard *s, uint64_t fid, struct group_row *g, uint64_t first, uint64_t last)
{
    uint64_t found[STRAGGLERS_AT_ONCE];
    bool     has_oldest = first <= g->stragglers.oldest && g->stragglers.oldest <= last;

    for (size_t count; (count = find_stragglers(s, fid, g, first, last, found)) > 0; first = found[count - 1] + 1) {
        for (size_t i = 0; i < count; i++) {
            struct state_key key = key_ordinal(TABLE_G, s->t, fid, found[i]);

            rows_delete(s->rows, state_key_view(&key));
        }
        g->stragglers.count -= min_u64(count, g->stragglers.count);
    }
    if (has_oldest && g->stragglers.count > 0 &&
        shard_group_stragglers(s, fid, last + 1, UINT64_MAX, &g->stragglers.oldest, 1) == 0)
        g->stragglers.count = 0; /* their rows were lost in a damaged block */
}

void group_floor_rose(struct shard *s, const struct filter *f)
{
    struct group_row g;

    load(s, f->fid, &g);
    if (g.stragglers.count == 0 || g.stragglers.oldest > f->floor)
        return;
    remove_stragglers(s, f->fid, &g, 1, f->floor);
    store(s, f->fid, &g);
}

/* ---- one message ---- */

void group_begin(struct shard *s, struct filter *f)
{
    struct group_row g;

    load(s, f->fid, &g);
    skip_to(&g, f->head);
    store(s, f->fid, &g);
    (void)filter_raise_floor(s, f, f->head);
}

bool group_is_done(struct shard *s, const struct filter *f, uint64_t n)
{
    struct group_row g;

    load(s, f->fid, &g);
    return n <= f->floor || (is_marked(&g, n) && find_stragglers(s, f->fid, &g, n, n, NULL) == 0);
}

void group_mark_done(struct shard *s, struct filter *f, uint64_t n)
{
    struct group_row g;

    load(s, f->fid, &g);
    mark(&g, n, n);
    remove_stragglers(s, f->fid, &g, n, n);
    copies_remove(s, f, n, n);
    keep(s, f, &g);
}

uint64_t group_done_above_floor(struct shard *s, const struct filter *f)
{
    struct group_row g;
    uint64_t         marked = 0;

    load(s, f->fid, &g);
    skip_to(&g, f->floor);
    for (uint16_t i = 0; i < g.len; i++)
        marked += (unsigned)__builtin_popcount(g.bits[i]);
    return g.base + marked - g.stragglers.count - f->floor;
}

/* ---- GDONE ---- */

static bool gdone_is_whole(struct cursor body)
{
    struct gdone_item item;
    uint64_t          assigned = 0;

    while (gdone_next(&body, &item))
        assigned += item.assigned ? item.last - item.first + 1 : 0;
    return !cursor_failed(&body) && assigned <= GDONE_ASSIGNED_MAX;
}

static struct filter *group_of(struct shard *s, uint64_t fid)
{
    struct filter *f = filters_find(&s->filters, fid);

    return f && f->kind == KIND_SHARED ? f : NULL;    /* it may have gone meanwhile */
}

void groups_gdone(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct gdone_item item;
    struct group_row  g;
    struct filter    *f = NULL;

    if (!gdone_is_whole(*body)) {
        out->status = ST_INVALID;
        return;
    }
    while (gdone_next(body, &item)) {
        if (f && f->fid != item.fid)
            keep(s, f, &g);
        if (!f || f->fid != item.fid) {
            f = group_of(s, item.fid);
            if (f && f->is_collection)
                collection_index_of(f)->done_ms = at->time_ms;
            if (f && filter_is_last_value(f)) { /* what is done is no longer there */
                if (!item.is_straggler)
                    last_values_remove(s, f, item.first, item.last);
                f = NULL;
            }
            if (!f)
                continue;
            load(s, item.fid, &g);
            skip_to(&g, f->floor);
        }
        if (item.is_straggler) {
            if (item.first <= f->head && !add_straggler(s, f->fid, &g, item.first))
                out->status = ST_AGAIN;
            continue;
        }
        item.last = min_u64(item.last, f->head);
        mark(&g, item.first, item.last);
        remove_stragglers(s, f->fid, &g, item.first, item.last);
        copies_remove(s, f, item.first, min_u64(item.last, g.base + GROUP_AHEAD));
        if (item.last > g.base + GROUP_AHEAD)
            out->status = ST_AGAIN;
        if (item.assigned)
            assignments_forget(s, f, item.first, item.last);
    }
    if (f)
        keep(s, f, &g);
}

/* ---- for a dispatcher that begins ---- */

/* A straggler above the base is shown as an ordinary open message. */
static void unmark_stragglers(struct shard *s, uint64_t fid, struct group_row *g)
{
    uint64_t found[STRAGGLERS_AT_ONCE], first = g->base + 1, last = g->base + GROUP_AHEAD;

    for (size_t count; (count = find_stragglers(s, fid, g, first, last, found)) > 0; first = found[count - 1] + 1) {
        for (size_t i = 0; i < count; i++) {
            uint64_t bit = found[i] - g->base - 1;

            g->bits[bit / 8] &= (uint8_t) ~(1u << bit % 8);
        }
    }
}

uint64_t group_newest_passed(struct shard *s, const struct filter *f)
{
    struct group_row g;
    uint64_t         n;

    load(s, f->fid, &g);
    for (n = g.base + g.len * 8u; !is_marked(&g, n); n--) {}
    return n;
}

size_t group_list_open(struct shard *s, const struct filter *f, uint64_t first, uint64_t last, uint64_t *out,
                       size_t most)
{
    struct group_row g;
    size_t           count;

    load(s, f->fid, &g);
    skip_to(&g, f->floor);
    count = shard_group_stragglers(s, f->fid, first, min_u64(last, g.base), out, most);
    unmark_stragglers(s, f->fid, &g);
    for (uint64_t n = max_u64(first, g.base + 1); n <= last && count < most; n++) {
        if (!is_marked(&g, n))
            out[count++] = n;
    }
    return count;
}

bool shard_group_state(struct shard *s, uint64_t fid, struct group_state *out)
{
    struct filter     *f = group_of(s, fid);
    const struct want *own = f ? filter_find_want(f, CLIENT_SHARD_GROUP) : NULL;
    struct group_row   g;

    if (!own)
        return false;
    load(s, fid, &g);
    skip_to(&g, f->floor);
    unmark_stragglers(s, fid, &g);
    out->token = own->token;
    out->is_empty = f->want_count == 1 && !f->is_collection;
    out->base = g.base;
    memcpy(out->bits, g.bits, sizeof(out->bits));
    return true;
}

bool group_state_has_passed(const struct group_state *g, uint64_t n)
{
    uint64_t i = n - g->base - 1;

    return n <= g->base || (i < GROUP_AHEAD && (g->bits[i / 8] >> i % 8 & 1));
}

void shard_each_group(struct shard *s, void (*fn)(void *arg, uint64_t fid, struct view text), void *arg)
{
    const struct filter_table *t = &s->filters.by_fid;

    for (size_t i = 0; s->filters.shared_count > 0 && i < t->capacity; i++) {
        const struct filter *f = filter_table_at(t, i);

        if (f && f->kind == KIND_SHARED)
            fn(arg, f->fid, filter_text(f));
    }
}

void shard_each_empty_group(struct shard *s, void (*fn)(void *arg, uint64_t fid, uint64_t token), void *arg)
{
    size_t    count;
    uint64_t *fids = filters_sorted(&s->filters, &count);

    for (size_t i = 0; i < count; i++) {
        struct filter     *f = group_of(s, fids[i]);
        const struct want *own =
            f && f->want_count == 1 && !f->is_collection ? filter_find_want(f, CLIENT_SHARD_GROUP) : NULL;

        if (own)
            fn(arg, f->fid, own->token);
    }
    free(fids);
}
