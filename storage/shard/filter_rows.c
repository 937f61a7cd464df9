/* filter_rows.c - rows F and N: filters on disk, and who wants them. */
#include "broker/lib/base/little_endian.h"
#include "storage/shard/collection/collections.h"
#include "storage/shard/copies.h"
#include "storage/shard/filters.h"
#include "storage/shard/qos0.h"
#include "storage/shard/shard_state.h"

enum { FLAG_WIDE = 1 << 0, TRIMMED_BY_SHIFT = 1, TRIMMED_BY = 3, FLAG_COLLECTION = 1 << 3, FLAG_COPIES = 1 << 4 };    /* F.flags */

/* ---- written ---- */

static void write_filter_row(struct shard *s, struct filter *f)
{
    struct state_key key = key_filter(TABLE_F, s->t, f->fid);
    struct buffer   *v = shard_value(s);

    put_le(v, f->kind, 1);
    put_le(v,
           (f->wide ? FLAG_WIDE : 0u) | (f->is_collection ? FLAG_COLLECTION : 0u) | (f->has_copies ? FLAG_COPIES : 0u) |
               (unsigned)f->trimmed_by << TRIMMED_BY_SHIFT,
           1);
    put_le(v, f->head, 8);
    put_le(v, f->kept_bytes, 8);
    put_le(v, f->floor, 8);
    put_le(v, 0, 8);
    put_le_view(v, filter_text(f), 2);
    if (f->is_collection)
        collection_index_put(f, v);
    if (f->has_copies)
        copies_put(&s->filters, f, v);
    qos0_put(&s->filters, f, v);
    shard_put(s, state_key_view(&key));
}

static void write_want_rows(struct shard *s, struct filter *f)
{
    struct want *w = filter_wants_of(f);

    for (uint16_t i = 0; i < f->want_count; i++) {
        struct state_key key = key_n(s->t, f->fid, w[i].client_shard);
        struct buffer   *v;

        if (!w[i].dirty)
            continue;
        v = shard_value(s);
        put_le(v, w[i].token, 8);
        put_le(v, w[i].floor, 8);
        put_le(v, w[i].max_len, 4);
        put_le(v, w[i].wants, 1);
        shard_put(s, state_key_view(&key));
        w[i].dirty = false;
    }
}

void filter_write_rows(struct shard *s, struct filter *f)
{
    write_filter_row(s, f);
    write_want_rows(s, f);
}

void filters_write_rows(struct shard *s)
{
    struct filters *fs = &s->filters;

    for (size_t i = 0; i < fs->touched_count; i++) {
        struct filter *f = filters_find(fs, fs->touched[i]);

        if (f)
            filter_write_rows(s, f);
    }
}

/* ---- read ---- */

/* The value behind its version; a row of another layout reads as one that is too short. */
static struct cursor value_of(struct view value)
{
    struct cursor c = cursor_of(value);

    if (read_u8(&c) != STATE_LAYOUT)
        c.failed = true;
    return c;
}

static bool load_filter(struct shard *s, struct view key, struct view value)
{
    struct cursor  c = value_of(value);
    uint8_t        kind = read_u8(&c);
    uint8_t        flags = read_u8(&c);
    uint64_t       head = read_le(&c, 8);
    uint64_t       bytes = read_le(&c, 8);
    uint64_t       floor = read_le(&c, 8);
    uint64_t       less = read_le(&c, 8);
    struct view    text = read_le_view(&c, 2);
    struct filter *f;

    if (cursor_failed(&c) || text.len == 0 || kind > (flags & FLAG_COLLECTION ? KIND_STREAM : KIND_QUEUE) ||
        floor > head || less > bytes)
        return shard_damaged(s, "F", key_id_of(key));
    f = (flags & FLAG_COLLECTION ? filters_add_collection : filters_add)(&s->filters, key_id_of(key), kind,
                                                                         flags & FLAG_WIDE, text);
    f->head = head;
    f->floor = floor;
    f->kept_bytes = bytes - less;
    f->trimmed_by = flags >> TRIMMED_BY_SHIFT & TRIMMED_BY;
    s->filters.kept_bytes += f->kept_bytes;
    if ((f->is_collection && !collection_index_get(f, &c)) || (flags & FLAG_COPIES && !copies_get(&s->filters, f, &c)))
        return shard_damaged(s, "F", f->fid);
    return qos0_get(&s->filters, f, &c) || shard_damaged(s, "F", f->fid);
}

static bool load_want(struct shard *s, struct view key, struct view value)
{
    struct cursor  c = value_of(value);
    struct filter *f = filters_find(&s->filters, key_id_of(key));
    struct want    row = { .client_shard = key_n_client_shard(key) };

    row.token = read_le(&c, 8);
    row.floor = read_le(&c, 8);
    row.max_len = (uint32_t)read_le(&c, 4);
    row.wants = read_u8(&c);
    if (cursor_failed(&c) || !f || f->want_count == UINT16_MAX)
        return shard_damaged(s, "N", key_id_of(key));
    *filter_add_want(f, row.client_shard) = row;
    return true;
}

bool filters_load(struct shard *s)
{
    if (!shard_each(s, TABLE_F, load_filter) || !shard_each(s, TABLE_N, load_want))
        return false;
    filters_tell_all(s);
    return true;
}
