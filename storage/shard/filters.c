/* filters.c - who wants what. */
#include "storage/shard/filters.h"

#include <stdlib.h>

#include "broker/lib/base/hash.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/state_memory.h"
#include "broker/lib/base/wide.h"
#include "broker/lib/mqtt/topic.h"
#include "storage/shard/collection/collections.h"
#include "storage/shard/copies.h"
#include "storage/shard/groups.h"
#include "storage/shard/qos0.h"
#include "storage/shard/shard_state.h"

/* ---- in memory ---- */

static uint64_t fid_hash(uint64_t fid)
{
    return hash_mix(fid ^ 0x9e3779b97f4a7c15u, 0xe7037ed1a0b428dbu);
}

static uint64_t hash_by_fid(const struct filter *f)
{
    return fid_hash(f->fid);
}

struct filter *filters_find(const struct filters *fs, uint64_t fid)
{
    struct filter_search s = filter_table_search(&fs->by_fid, fid_hash(fid));
    struct filter       *f;

    do
        f = filter_search_next(&s);
    while (f && f->fid != fid);
    return f;
}

void filters_touch(struct filters *fs, struct filter *f)
{
    if (f->touched)
        return;
    f->touched = true;
    if (fs->touched_count == fs->touched_room) {
        fs->touched_room = fs->touched_room ? fs->touched_room * 2 : 64;
        fs->touched = mem_realloc(fs->touched, fs->touched_room * sizeof(*fs->touched));
    }
    fs->touched[fs->touched_count++] = f->fid;
}

void filters_take_touched(struct shard *s, void (*fn)(struct shard *s, struct filter *f, void *arg), void *arg)
{
    struct filters *fs = &s->filters;

    for (size_t i = 0; i < fs->touched_count; i++) {
        struct filter *f = filters_find(fs, fs->touched[i]);

        if (!f)    /* it went meanwhile */
            continue;
        f->touched = false;
        fn(s, f, arg);
    }
    free(fs->touched);
    fs->touched = NULL;
    fs->touched_count = fs->touched_room = 0;
}

struct view filter_pattern(const struct filter *f)
{
    struct topic_filter parsed;

    if (f->kind == KIND_STREAM)
        return collection_text_filter(filter_text(f));
    return f->kind == KIND_SHARED && topic_filter_parse(filter_text(f), &parsed) ? parsed.filter : filter_text(f);
}

/* With its slots in the shard's tables. */
static size_t filter_bytes(const struct filter *f)
{
    enum { SLOT_BYTES = 64 };

    return sizeof(*f) + f->text_len + SLOT_BYTES;
}

static bool is_wide_by_spreading(const struct filters *fs, const struct filter *f)
{
    struct placement unspread = CONTAINER_OF(fs, const struct shard, filters)->placement;
    uint16_t         shard;

    if (!f->wide || unspread.shards == 1)
        return false;
    unspread.is_spread = false;
    return placement_filter(&unspread, filter_pattern(f), &shard);
}

static struct filter *add_sized(struct filters *fs, uint64_t fid, uint8_t kind, bool wide, struct view text,
                                size_t size)
{
    struct filter *f = mem_zalloc(size);

    f->fid = fid;
    f->kind = kind;
    f->wide = wide;
    f->text_len = (uint16_t)text.len;
    memcpy(f->text, text.p, text.len);
    state_memory_add(STATE_DURABLE_FILTERS, filter_bytes(f));
    f->is_spread = is_wide_by_spreading(fs, f);
    if (f->is_spread)
        state_memory_count_spread_filters(1, fs->spread_count++ == 0 ? 1 : 0);
    fs->shared_count += kind == KIND_SHARED;
    filter_table_add(&fs->by_fid, hash_by_fid, f);
    match_add(&fs->match, f);
    return f;
}

struct filter *filters_add(struct filters *fs, uint64_t fid, uint8_t kind, bool wide, struct view text)
{
    return add_sized(fs, fid, kind, wide, text,
                     max_size(sizeof(struct filter), offsetof(struct filter, text) + text.len));
}

struct filter *filters_add_collection(struct filters *fs, uint64_t fid, uint8_t kind, bool wide, struct view text)
{
    struct filter *f =
        add_sized(fs, fid, kind, wide, text, collection_index_offset(text.len) + sizeof(struct collection_index));

    f->is_collection = true;
    fs->collections = mem_realloc(fs->collections, (fs->collection_count + 1) * sizeof(struct filter *));
    fs->collections[fs->collection_count++] = f;
    return f;
}

static void forget_collection(struct filters *fs, const struct filter *f)
{
    size_t i = 0;

    while (fs->collections[i] != f)
        i++;
    fs->collections[i] = fs->collections[--fs->collection_count];
}

static void free_filter(struct filters *fs, struct filter *f)
{
    if (f->is_spread)
        state_memory_count_spread_filters(-1, --fs->spread_count == 0 ? -1 : 0);
    state_memory_remove(STATE_DURABLE_FILTERS, filter_bytes(f));
    if (f->want_count > 1)
        free(f->many);
    free(f);
}

struct want *filter_find_want(struct filter *f, uint16_t client_shard)
{
    struct want *w = filter_wants_of(f);

    for (uint16_t i = 0; i < f->want_count; i++)
        if (w[i].client_shard == client_shard)
            return &w[i];
    return NULL;
}

struct want *filter_add_want(struct filter *f, uint16_t client_shard)
{
    struct want *w = &f->one;

    if (f->want_count > 0) {
        w = mem_realloc(f->want_count > 1 ? f->many : NULL, (f->want_count + 1u) * sizeof(*w));
        if (f->want_count == 1)
            w[0] = f->one;
        f->many = w;
        w += f->want_count;
    }
    f->want_count++;
    *w = (struct want){ .client_shard = client_shard };
    return w;
}

static void remove_want(struct filter *f, struct want *w)
{
    struct want *all = filter_wants_of(f);
    struct want  last = all[--f->want_count];

    *w = last;
    if (f->want_count == 1) {
        struct want only = all[0];

        free(all);
        f->one = only;
    }
}

bool filter_is_left(struct filter *f)
{
    const struct want *w = filter_wants_of(f);

    for (uint16_t i = 0; i < f->want_count; i++) {
        if (LIKELY(!(w[i].wants & WANTS_LEFT)))
            return false;
    }
    return f->kind == KIND_PLAIN && f->want_count > 0;
}

uint8_t filter_wants(struct filter *f)
{
    const struct want *w = filter_wants_of(f);
    uint8_t            wants = 0;

    for (uint16_t i = 0; i < f->want_count; i++)
        wants |= w[i].wants;
    return filter_is_left(f) ? WANTS_LEFT : (uint8_t)(wants & ~WANTS_LEFT);
}

uint64_t filter_lowest_floor(struct filter *f)
{
    const struct want *w = filter_wants_of(f);
    const struct want *group = f->kind == KIND_SHARED ? filter_find_want(f, CLIENT_SHARD_GROUP) : NULL;
    uint64_t           lowest = UINT64_MAX;

    if (group)    /* its members share one way through the index (groups.h) */
        return group->floor;
    for (uint16_t i = 0; i < f->want_count; i++)
        lowest = min_u64(lowest, w[i].floor);
    return lowest;
}

uint32_t filter_max_len(struct filter *f)
{
    const struct want *w = filter_wants_of(f);
    uint32_t           max_len = 0;

    for (uint16_t i = 0; i < f->want_count; i++) {
        if (w[i].client_shard == CLIENT_SHARD_GROUP && f->want_count > 1)    /* its members' limits hold */
            continue;
        if (w[i].max_len == 0)
            return 0;
        max_len = max_u32(max_len, w[i].max_len);
    }
    return max_len;
}

/*
 * What the entries up to the floor weigh is known only of those in memory; so
 * that replicas agree wherever their bodies lie, the rest is shared out evenly.
 * Exact when nothing is left, or nothing has gone.
 */
void filter_uncharge(struct shard *s, struct filter *f, uint64_t last)
{
    struct copies copies = copies_of(&s->filters, f);
    uint64_t      bytes;

    if (last <= copies.last)
        return;
    bytes =
        wide_divide(wide_multiply(f->kept_bytes - copies.bytes, last - copies.last), f->head - copies.last).quotient;
    f->kept_bytes -= bytes;
    s->filters.kept_bytes -= bytes;
}

static void remove_copies(struct shard *s, struct filter *f, uint64_t floor)
{
    if (LIKELY(!f->has_copies))
        return;
    copies_remove(s, f, f->floor + 1, floor);
    if (floor >= filter_dense_floor(&s->filters, f))
        copies_forget(&s->filters, f);
}

uint64_t filter_raise_floor(struct shard *s, struct filter *f, uint64_t floor)
{
    uint64_t old = f->floor;
    uint64_t dropped;

    floor = min_u64(floor, f->head);
    if (floor <= f->floor)    /* I1 */
        return 0;
    filter_uncharge(s, f, floor);
    remove_copies(s, f, floor);
    f->floor = floor;
    dropped = qos0_floor_rose(&s->filters, f, old);
    filters_touch(&s->filters, f);
    index_reclaim(s, f);
    if (f->kind == KIND_SHARED)
        group_floor_rose(s, f);
    return floor - old - dropped;
}

/* ---- events ---- */

void filter_tell_added(struct shard *s, struct filter *f)
{
    if (s->events.filter_added)
        s->events.filter_added(s->owner, s, f->fid, filter_wants(f), filter_name(f));
}

void filter_tell_wants(struct shard *s, struct filter *f)
{
    if (s->events.filter_changed)
        s->events.filter_changed(s->owner, s, f->fid, filter_wants(f), filter_name(f));
}

static void tell_removed(struct shard *s, struct filter *f)
{
    if (s->events.filter_removed)
        s->events.filter_removed(s->owner, s, f->fid, filter_name(f));
}

void filters_tell_all(struct shard *s)
{
    struct filters *fs = &s->filters;

    for (size_t i = 0; i < fs->by_fid.capacity; i++)
        if (fs->by_fid.slots[i])
            filter_tell_added(s, filter_table_at(&fs->by_fid, i));
}

void filters_tell_gone(struct shard *s)
{
    struct filters *fs = &s->filters;

    for (size_t i = 0; i < fs->by_fid.capacity; i++)
        if (fs->by_fid.slots[i])
            tell_removed(s, filter_table_at(&fs->by_fid, i));
}

/* ---- IADD, IDEL ---- */

static bool may_be_added(const struct iadd *a)
{
    struct topic_filter parsed;

    switch (a->kind) {
    case KIND_PLAIN:
        return topic_filter_valid(a->filter);
    case KIND_SHARED:
        return topic_filter_parse(a->filter, &parsed) && (parsed.kind == FILTER_SHARED || parsed.kind == FILTER_QUEUE);
    default:
        return true;
    }
}

/* Unique in the group and never used again: the place of the command in the log. */
static uint64_t place_of(const struct apply_context *at)
{
    return at->index << 16 | at->position;
}

/* 0 is no limit. */
static uint32_t longer(uint32_t a, uint32_t b)
{
    return a && b ? max_u32(a, b) : 0;
}

/* Whether the row is new or not, its floor stays where it was: only its head is news to a new reader. Others of the
 * client shard may want more than who asks now, of messages as of their number. */
static void want_put(struct filter *f, const struct iadd *a, uint64_t token)
{
    struct want *w = filter_find_want(f, a->client_shard);

    if (!w) {
        w = filter_add_want(f, a->client_shard);
        w->floor = f->head;
        w->max_len = a->max_len;
    }
    w->token = token;
    w->max_len = longer(w->max_len, a->max_len);
    w->wants = (uint8_t)((w->wants & ~WANTS_LEFT) | a->wants);
    w->dirty = true;
}

void filters_iadd(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct iadd    a;
    struct filter *f;
    bool           is_new, begins;

    if (!iadd_get(body, &a) || !may_be_added(&a)) {
        out->status = ST_INVALID;
        return;
    }
    f = match_find(&s->filters.match, a.kind, a.filter);
    if (f && f->is_collection) {
        out->status = ST_INVALID;
        return;
    }
    is_new = !f;
    if (is_new)
        f = filters_add(&s->filters, place_of(at), a.kind, a.wide, a.filter);
    begins = a.kind == KIND_SHARED && a.client_shard == CLIENT_SHARD_GROUP && !filter_find_want(f, CLIENT_SHARD_GROUP);
    want_put(f, &a, place_of(at));
    filters_touch(&s->filters, f);
    if (begins)
        group_begin(s, f);
    if (is_new)
        filter_tell_added(s, f);
    else
        filter_tell_wants(s, f);    /* whoever asks waits until all nodes know that he did */

    out->value = f->fid;
    if (out->more) {
        put_le(out->more, place_of(at), 8);
        put_le(out->more, f->head, 8);
    }
}

static void delete_row(struct shard *s, struct state_key key)
{
    rows_delete(s->rows, state_key_view(&key));
}

/* One by one where they are known: a checkpoint looks into the database for each prefix that was deleted. The I rows have
 * gone with the index. */
static void delete_rows(struct shard *s, struct filter *f)
{
    const struct want *w = filter_wants_of(f);

    for (uint16_t i = 0; i < f->want_count; i++)
        delete_row(s, key_n(s->t, f->fid, w[i].client_shard));
    delete_row(s, key_filter(TABLE_F, s->t, f->fid));
    if (f->kind == KIND_SHARED) {
        struct state_key g = key_filter(TABLE_G, s->t, f->fid);
        struct state_key a = key_filter(TABLE_A, s->t, f->fid);

        rows_delete_prefix(s->rows, state_key_view(&g));
        rows_delete_prefix(s->rows, state_key_view(&a));
    }
}

/* Nobody wants it: its index is dead. */
void filter_remove(struct shard *s, struct filter *f)
{
    if (f->is_collection) {
        collection_delete_rows(s, f);
        forget_collection(&s->filters, f);
    } else if (f->kind == KIND_SHARED && s->events.group_ending)
        s->events.group_ending(s->owner, s, f->fid);
    remove_copies(s, f, f->head);
    s->filters.kept_bytes -= f->kept_bytes;
    s->filters.shared_count -= f->kind == KIND_SHARED;
    qos0_forget(&s->filters, f);
    index_drop_filter(s, f);
    delete_rows(s, f);
    match_remove(&s->filters.match, f);
    filter_table_remove(&s->filters.by_fid, hash_by_fid, f);
    tell_removed(s, f);
    free_filter(&s->filters, f);
}

/* Without w there is only the group's own row, and its dispatcher has gone before. */
static bool is_left_with(struct filter *f, const struct want *w)
{
    const struct want *group = f->kind == KIND_SHARED ? filter_find_want(f, CLIENT_SHARD_GROUP) : NULL;

    return group && group != w && group->wants == WANTS_LEFT;
}

void filters_idel(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct idel      d;
    struct filter   *f;
    struct want     *w;
    struct state_key key;
    uint8_t          wanted_before;
    (void)at;

    if (!idel_get(body, &d)) {
        out->status = ST_INVALID;
        return;
    }
    f = filters_find(&s->filters, d.fid);
    w = f ? filter_find_want(f, d.client_shard) : NULL;
    if (!w || w->token != d.token || f->is_collection)    /* §4: a removal never overtakes a newer add */
        return;
    if (f->kind == KIND_SHARED && d.client_shard == CLIENT_SHARD_GROUP && f->want_count > 1) {
        w->wants = WANTS_LEFT;
        w->dirty = true;
        filters_touch(&s->filters, f);
        return;
    }
    if (f->want_count == 1 || (f->want_count == 2 && is_left_with(f, w))) {
        filter_remove(s, f);
        return;
    }
    wanted_before = filter_wants(f);
    remove_want(f, w);
    key = key_n(s->t, f->fid, d.client_shard);
    rows_delete(s->rows, state_key_view(&key));
    filters_touch(&s->filters, f);
    (void)filter_raise_floor(s, f, filter_lowest_floor(f));    /* I2 */
    if (filter_wants(f) != wanted_before)
        filter_tell_wants(s, f);
}

void filters_ileave(struct shard *s, UNUSED const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct idel    row;
    struct filter *f;
    struct want   *w;
    bool           has_left;
    uint8_t        wanted_before;

    if (!ileave_get(body, &row, &has_left)) {
        out->status = ST_INVALID;
        return;
    }
    f = filters_find(&s->filters, row.fid);
    w = f && f->kind == KIND_PLAIN ? filter_find_want(f, row.client_shard) : nullptr;
    if (!w || w->token != row.token)
        return;
    wanted_before = filter_wants(f);
    w->wants = (uint8_t)((w->wants & ~WANTS_LEFT) | (has_left ? WANTS_LEFT : 0));
    w->dirty = true;
    filters_touch(&s->filters, f);
    if (filter_wants(f) != wanted_before)
        filter_tell_wants(s, f);
}

/* ---- FLOORS, TRIM ---- */

void filters_raise_want(struct shard *s, const struct floor_item *item)
{
    struct filter *f = filters_find(&s->filters, item->fid);
    struct want   *w = f ? filter_find_want(f, item->client_shard) : NULL;
    uint64_t       n = w ? min_u64(item->n, f->head) : 0;

    if (!w || n <= w->floor || filter_is_last_value(f))    /* an unknown fid is one that went meanwhile; I1 */
        return;
    w->floor = n;
    w->dirty = true;
    filters_touch(&s->filters, f);
    (void)filter_raise_floor(s, f, filter_lowest_floor(f));    /* I2 */
}

void filters_floors(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct cursor     check = *body;
    struct floor_item item;
    (void)at;

    while (floors_next(&check, &item)) {}
    if (cursor_failed(&check)) {
        out->status = ST_INVALID;
        return;
    }
    while (floors_next(body, &item))
        filters_raise_want(s, &item);
}

void filters_trim(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct cursor    check = *body;
    struct trim_item item;
    (void)at;

    while (trim_next(&check, &item)) {}
    if (cursor_failed(&check)) {
        out->status = ST_INVALID;
        return;
    }
    while (trim_next(body, &item)) {
        struct filter *f = filters_find(&s->filters, item.fid);
        uint64_t       dropped;

        if (f && f->is_collection) {
            collection_trim(s, f, item.n, (enum trim_reason)item.reason);
            continue;
        }
        if (f && item.n > f->floor && s->events.dropping)
            s->events.dropping(s->owner, s, f->fid, f->floor + 1, item.n, (enum trim_reason)item.reason);
        dropped = f ? filter_raise_floor(s, f, item.n) : 0;
        if (dropped == 0)
            continue;
        f->trimmed_by = item.reason;
        if (s->events.dropped)
            s->events.dropped(s->owner, s, (enum trim_reason)item.reason, dropped);
    }
}

/* ---- all of them ---- */

static int compare_fids(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a;
    uint64_t y = *(const uint64_t *)b;

    return (x > y) - (x < y);
}

uint64_t *filters_fids(const struct filters *fs, size_t *count)
{
    uint64_t *fids = mem_alloc((fs->by_fid.count + 1) * sizeof(*fids));

    *count = 0;
    for (size_t i = 0; i < fs->by_fid.capacity; i++)
        if (fs->by_fid.slots[i])
            fids[(*count)++] = filter_table_at(&fs->by_fid, i)->fid;
    return fids;
}

uint64_t *filters_sorted(const struct filters *fs, size_t *count)
{
    uint64_t *fids = filters_fids(fs, count);

    qsort(fids, *count, sizeof(*fids), compare_fids);
    return fids;
}

void filters_fini(struct filters *fs)
{
    match_fini(&fs->match);
    qos0_fini(fs);
    copies_fini(fs);
    for (size_t i = 0; i < fs->by_fid.capacity; i++)
        if (fs->by_fid.slots[i])
            free_filter(fs, filter_table_at(&fs->by_fid, i));
    filter_table_fini(&fs->by_fid);
    free(fs->touched);
    free(fs->collections);
    *fs = (struct filters){ 0 };
}
