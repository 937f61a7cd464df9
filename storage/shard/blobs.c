/* blobs.c - big payloads: their parts, and when they go. */
#include "storage/shard/blobs.h"

#include <stdlib.h>

#include "broker/lib/base/hash.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "storage/shard/shard_state.h"
#include "storage/state/state_store.h"

enum { OPEN_MS = 600 * 1000 };    /* between two parts, and before the message */

/* ---- table B ---- */

struct blob_row {
    uint32_t parts;
    uint64_t bytes;
    uint64_t time_ms;
    uint32_t refs;    /* who names it; 0: it is being sent */
};

static bool parse_row(struct cursor *c, struct blob_row *row)
{
    row->parts = (uint32_t)read_le(c, 4);
    row->bytes = read_le(c, 8);
    row->time_ms = read_le(c, 6);
    row->refs = (uint32_t)read_le(c, 4);
    return !cursor_failed(c) && row->parts > 0;
}

static bool get_row(struct shard *s, uint64_t blob, struct blob_row *row)
{
    struct state_key key = key_b(s->t, blob);
    struct cursor    c;

    if (!shard_get(s, state_key_view(&key), &c))
        return false;
    if (!parse_row(&c, row))
        state_db_fatal("read a blob's row", ST_CORRUPT);
    return true;
}

static void put_row(struct shard *s, uint64_t blob, const struct blob_row *row)
{
    struct state_key key = key_b(s->t, blob);
    struct buffer   *v = shard_value(s);

    put_le(v, row->parts, 4);
    put_le(v, row->bytes, 8);
    put_le(v, row->time_ms, 6);
    put_le(v, row->refs, 4);
    shard_put(s, state_key_view(&key));
}

bool blobs_parse_parts(struct view value, uint32_t *parts)
{
    struct cursor   c = cursor_of(value);
    uint8_t         layout = read_u8(&c);
    struct blob_row row;

    if (layout != STATE_LAYOUT || !parse_row(&c, &row))
        return false;
    *parts = row.parts;
    return true;
}

/* ---- parts in memory ---- */

static void free_bytes(struct view bytes)
{
    free((char *)(uintptr_t)bytes.p);
}

static void add_part(struct kept_parts *k, struct blob_place place, struct view bytes)
{
    if (k->count == k->room) {
        k->room = k->room ? k->room * 2 : 16;
        k->all = mem_realloc(k->all, k->room * sizeof(*k->all));
    }
    k->all[k->count++] = (struct kept_part){ place, { mem_strndup(bytes), bytes.len } };
    k->bytes += bytes.len;
}

static void free_parts(struct kept_parts *k)
{
    for (size_t i = 0; i < k->count; i++)
        free_bytes(k->all[i].bytes);
    free(k->all);
    *k = (struct kept_parts){ 0 };
}

static void forget_parts(struct kept_parts *k, uint64_t blob)
{
    size_t kept = 0;

    for (size_t i = 0; i < k->count; i++) {
        if (k->all[i].place.blob == blob) {
            k->bytes -= k->all[i].bytes.len;
            free_bytes(k->all[i].bytes);
        } else {
            k->all[kept++] = k->all[i];
        }
    }
    k->count = kept;
}

static const struct kept_part *find_part(const struct kept_parts *k, struct blob_place place)
{
    for (size_t i = 0; i < k->count; i++)    /* a log budget's worth of half megabytes */
        if (k->all[i].place.blob == place.blob && k->all[i].place.part == place.part)
            return &k->all[i];
    return NULL;
}

bool blobs_find(const struct shard *s, struct blob_place place, struct buffer *room)
{
    const struct kept_part *p = find_part(&s->blobs.fresh, place);

    if (!p)
        p = find_part(&s->blobs.frozen, place);
    if (!p)
        return false;
    buffer_clear(room);
    buffer_append_view(room, p->bytes);
    return true;
}

enum status blobs_read(const struct shard *s, struct blob_place place, struct buffer *room)
{
    return blobs_find(s, place, room) ? ST_OK : body_get_blob(state_store_db(s->store), s->t, place, room);
}

void blobs_put_back(struct shard *s, struct blob_place place, struct view bytes)
{
    add_part(&s->blobs.fresh, place, bytes);
}

/* ---- those being sent ---- */

static struct open_blob *find_open(struct blobs *b, uint64_t blob)
{
    for (size_t i = 0; i < b->open_count; i++)
        if (b->open[i].blob == blob)
            return &b->open[i];
    return NULL;
}

static void note_open(struct blobs *b, uint64_t blob, uint64_t time_ms)
{
    struct open_blob *o = find_open(b, blob);

    if (!o) {
        b->open = mem_realloc(b->open, (b->open_count + 1) * sizeof(*b->open));
        o = &b->open[b->open_count++];
    }
    *o = (struct open_blob){ blob, time_ms };
}

static void remove_open(struct blobs *b, uint64_t blob)
{
    struct open_blob *o = find_open(b, blob);

    if (o)
        *o = b->open[--b->open_count];
}

static void add_dead(struct blobs *b, uint64_t blob)
{
    b->dead = mem_realloc(b->dead, (b->dead_count + 1) * sizeof(*b->dead));
    b->dead[b->dead_count++] = blob;
}

static void drop(struct shard *s, uint64_t blob)
{
    struct state_key key = key_b(s->t, blob);

    rows_delete(s->rows, state_key_view(&key));
    remove_open(&s->blobs, blob);
    forget_parts(&s->blobs.fresh, blob);
    add_dead(&s->blobs, blob);
}

void blobs_forget_open(struct shard *s, uint64_t time_ms)
{
    for (size_t i = s->blobs.open_count; i-- > 0;)
        if (s->blobs.open[i].time_ms + OPEN_MS <= time_ms)
            drop(s, s->blobs.open[i].blob);
}

void blobs_part(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct blob_part p;
    struct blob_row  row = { 0 };

    if (!blob_part_get(body, &p)) {
        out->status = ST_INVALID;
        return;
    }
    if (p.blob == 0) {
        p.blob = at->index << 16 | at->position;
    } else if (!get_row(s, p.blob, &row)) {
        out->status = ST_NOT_FOUND;
        return;
    }
    out->value = p.blob;
    if (p.part < row.parts)    /* sent again: nobody knew whether it had been applied */
        return;
    if (p.part > row.parts || row.refs > 0) {
        out->status = ST_INVALID;
        return;
    }
    add_part(&s->blobs.fresh, (struct blob_place){ p.blob, p.part }, p.bytes);
    row.parts++;
    row.bytes += p.bytes.len;
    row.time_ms = at->time_ms;
    put_row(s, p.blob, &row);
    note_open(&s->blobs, p.blob, at->time_ms);
}

/* ---- who names it ---- */

bool blobs_hold(struct shard *s, const struct stored_message *m)
{
    struct blob_ref ref = blob_ref_of(m->payload);
    struct blob_row row;

    if (!get_row(s, ref.blob, &row) || row.bytes != ref.size)
        return false;
    remove_open(&s->blobs, ref.blob);
    row.refs++;
    put_row(s, ref.blob, &row);
    return true;
}

static void one_less(struct shard *s, uint64_t blob)
{
    struct blob_row row;

    if (!get_row(s, blob, &row) || row.refs == 0)
        state_db_fatal("let go of a blob", ST_CORRUPT);
    if (--row.refs == 0)
        drop(s, blob);
    else
        put_row(s, blob, &row);
}

void blobs_let_go(struct shard *s, const struct stored_message *m)
{
    one_less(s, blob_ref_of(m->payload).blob);
}

void blobs_link(struct shard *s, struct filter *f, const struct stored *m)
{
    struct stored_message form = stored_form(m);
    struct state_key      key = key_l(s->t, f->fid, f->head);
    struct buffer        *v;

    if (!blobs_hold(s, &form))    /* whoever indexes it holds it, too */
        state_db_fatal("hold a blob", ST_CORRUPT);
    v = shard_value(s);
    put_le(v, blob_ref_of(form.payload).blob, 8);
    shard_put(s, state_key_view(&key));
    f->has_blobs = true;
}

void blobs_unlink(struct shard *s, struct filter *f)
{
    struct state_key  prefix = key_filter(TABLE_L, s->t, f->fid);
    struct rows_iter *it;
    struct view       key;
    struct view       value;

    if (!f->has_blobs)
        return;
    f->has_blobs = false;
    it = rows_iter_open(s->rows, state_key_view(&prefix));
    while (rows_iter_next(it, &key, &value)) {
        struct cursor    c = cursor_of(view_skip(value, 1));
        uint64_t         blob = read_le(&c, 8);
        struct state_key link = key_l(s->t, f->fid, key_l_n(key));

        if (key_l_n(key) > f->floor) {
            f->has_blobs = true;
            break;
        }
        rows_delete(s->rows, state_key_view(&link));
        one_less(s, blob);
    }
    rows_iter_close(it);
}

void blobs_unlink_one(struct shard *s, const struct filter *f, uint64_t n)
{
    struct state_key key = key_l(s->t, f->fid, n);
    struct cursor    row;
    uint64_t         blob;

    if (!f->has_blobs || !shard_get(s, state_key_view(&key), &row))
        return;
    blob = read_le(&row, 8);
    rows_delete(s->rows, state_key_view(&key));
    one_less(s, blob);
}

void blobs_unlink_range(struct shard *s, const struct filter *f, uint64_t first, uint64_t last)
{
    struct state_key  prefix = key_filter(TABLE_L, s->t, f->fid), from = key_l(s->t, f->fid, first);
    struct rows_iter *it;
    struct view       key, value;

    if (!f->has_blobs || first > last)
        return;
    it = rows_iter_open(s->rows, state_key_view(&prefix));
    rows_iter_seek(it, state_key_view(&from));
    while (rows_iter_next(it, &key, &value) && key_l_n(key) <= last)
        blobs_unlink_one(s, f, key_l_n(key));
    rows_iter_close(it);
}

/* ---- retained ones ---- */

struct retained_blob {
    struct table_item item;
    uint64_t          blob;
    size_t            topic_len;
    char              topic[];
};

static bool is_topic(const struct table_item *item, const void *topic)
{
    const struct retained_blob *r = CONTAINER_OF(item, const struct retained_blob, item);

    return view_eq((struct view){ r->topic, r->topic_len }, *(const struct view *)topic);
}

static void add_retained(struct blobs *b, struct view topic, uint64_t blob)
{
    struct retained_blob *r = mem_zalloc(sizeof(*r) + topic.len);

    r->blob = blob;
    r->topic_len = topic.len;
    memcpy(r->topic, topic.p, topic.len);
    table_add(&b->retained, &r->item, stable_hash(topic));
}

/* What the topic had names its blob no longer. */
static void let_go_retained(struct shard *s, struct retained_blob *r)
{
    struct state_key key = key_l(s->t, 0, r->blob);

    rows_delete(s->rows, state_key_view(&key));
    table_remove(&s->blobs.retained, &r->item);
    one_less(s, r->blob);
    free(r);
}

void blobs_retain(struct shard *s, struct view topic, const struct stored_message *m)
{
    bool               big = m && (m->flags & STORED_BLOB);
    struct table_item *old;
    struct state_key   key;
    struct buffer     *v;

    if (LIKELY(!big && s->blobs.retained.count == 0))
        return;
    old = table_find(&s->blobs.retained, stable_hash(topic), is_topic, &topic);
    if (old)
        let_go_retained(s, CONTAINER_OF(old, struct retained_blob, item));
    if (!big)
        return;
    if (!blobs_hold(s, m))
        state_db_fatal("hold a blob", ST_CORRUPT);
    key = key_l(s->t, 0, blob_ref_of(m->payload).blob);
    v = shard_value(s);
    put_le(v, blob_ref_of(m->payload).blob, 8);
    buffer_append_view(v, topic);
    shard_put(s, state_key_view(&key));
    add_retained(&s->blobs, topic, blob_ref_of(m->payload).blob);
}

/* ---- checkpoint ---- */

static int by_place(const void *a, const void *b)
{
    const struct blob_place *x = &((const struct kept_part *)a)->place;
    const struct blob_place *y = &((const struct kept_part *)b)->place;

    if (x->blob != y->blob)
        return x->blob > y->blob ? 1 : -1;
    return (x->part > y->part) - (x->part < y->part);
}

void blobs_freeze(struct shard *s)
{
    struct blobs *b = &s->blobs;

    assert(b->frozen.count == 0);
    b->frozen = b->fresh;
    b->fresh = (struct kept_parts){ 0 };
    if (b->frozen.count)
        qsort(b->frozen.all, b->frozen.count, sizeof(*b->frozen.all), by_place);
}

static void put_ended(struct shard *s, uint64_t blob)
{
    struct state_key key = key_e(s->t, blob);

    (void)shard_value(s);
    shard_put(s, state_key_view(&key));
}

void blobs_drop_frozen(struct shard *s)
{
    free_parts(&s->blobs.frozen);
}

uint64_t *blobs_take_dead(struct shard *s, size_t *count)
{
    struct blobs *b = &s->blobs;
    uint64_t     *dead = b->dead;

    for (size_t i = 0; i < b->deleting_count; i++) {    /* the checkpoint before has deleted them */
        struct state_key key = key_e(s->t, b->deleting[i]);

        rows_delete(s->rows, state_key_view(&key));
    }
    free(b->deleting);
    b->deleting = NULL;
    b->deleting_count = *count = b->dead_count;
    if (b->dead_count) {
        b->deleting = mem_alloc(b->dead_count * sizeof(*dead));
        memcpy(b->deleting, dead, b->dead_count * sizeof(*dead));
    }
    for (size_t i = 0; i < b->dead_count; i++)
        put_ended(s, dead[i]);
    b->dead = NULL;
    b->dead_count = 0;
    return dead;
}

void blobs_end_all(struct shard *s)
{
    struct state_key  prefix = key_table(TABLE_B, s->t);
    struct rows_iter *it = rows_iter_open(s->rows, state_key_view(&prefix));
    struct view       key;
    struct view       value;

    while (rows_iter_next(it, &key, &value))
        put_ended(s, key_id_of(key));
    rows_iter_close(it);
    for (size_t i = 0; i < s->blobs.dead_count; i++)
        put_ended(s, s->blobs.dead[i]);
}

/* ---- open, close ---- */

static bool load_blob(struct shard *s, struct view key, struct view value)
{
    struct cursor   c = cursor_of(value);
    uint8_t         layout = read_u8(&c);
    struct blob_row row;

    if (layout != STATE_LAYOUT || !parse_row(&c, &row))
        return shard_damaged(s, "B", key_id_of(key));
    if (row.refs == 0)
        note_open(&s->blobs, key_id_of(key), row.time_ms);
    return true;
}

static bool load_link(struct shard *s, struct view key, struct view value)
{
    struct filter *f = filters_find(&s->filters, key_id_of(key));

    if (value.len < 9 || (key_id_of(key) && !f))
        return shard_damaged(s, "L", key_id_of(key));
    if (f)
        f->has_blobs = true;
    else
        add_retained(&s->blobs, view_skip(value, 9), key_l_n(key));
    return true;
}

/* Its parts may still be there. One that another replica's rows name goes on. */
static bool load_ended(struct shard *s, struct view key, struct view value)
{
    uint64_t         blob = key_id_of(key);
    struct state_key ended = key_e(s->t, blob);
    struct blob_row  row;
    (void)value;

    if (get_row(s, blob, &row))
        rows_delete(s->rows, state_key_view(&ended));
    else
        add_dead(&s->blobs, blob);
    return true;
}

bool blobs_load(struct shard *s)
{
    return shard_each(s, TABLE_B, load_blob) && shard_each(s, TABLE_L, load_link) && shard_each(s, TABLE_E, load_ended);
}

static void free_retained(struct table_item *item)
{
    free(CONTAINER_OF(item, struct retained_blob, item));
}

void blobs_fini(struct blobs *b)
{
    free_parts(&b->fresh);
    free_parts(&b->frozen);
    table_drain(&b->retained, free_retained);
    free(b->open);
    free(b->dead);
    free(b->deleting);
    *b = (struct blobs){ 0 };
}
