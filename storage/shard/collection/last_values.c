/* last_values.c - the newest message of each key, as rows. */
#include "storage/shard/collection/last_values.h"

#include "broker/lib/base/little_endian.h"
#include "storage/shard/collection/annex.h"
#include "storage/shard/shard_state.h"
#include "storage/state/state_db.h"

enum { TRIMMED_MAX = 2000 }; /* messages that one command removes */

static struct state_key key_of_digest(const struct shard *s, enum state_table table, const struct filter *f,
                                      struct key_digest d)
{
    struct state_key key = key_ordinal(table, s->t, f->fid, d.high);

    state_key_add(&key, d.low, 8);
    return key;
}

/* ---- rows ---- */

struct value_row {
    struct key_digest     key;
    uint64_t              weight;
    uint64_t              seq;
    struct stored_message message;
};

static struct value_row parse_value(struct view value)
{
    struct cursor    c = cursor_of(value);
    uint8_t          layout = read_u8(&c);
    struct value_row row;

    row.key.high = read_le(&c, 8);
    row.key.low = read_le(&c, 8);
    row.weight = read_le(&c, 8);
    row.seq = read_le(&c, 8);
    if (!stored_message_get(&c, &row.message) || layout != STATE_LAYOUT)
        state_db_fatal("read a last value", ST_CORRUPT);
    return row;
}

void last_values_put_row(struct shard *s, const struct filter *f, uint64_t n, struct key_digest key,
                         const struct stored *m)
{
    struct stored_message form = stored_form(m);
    struct state_key      row = key_ordinal(TABLE_VALUE, s->t, f->fid, n);
    struct buffer        *v = shard_value(s);

    put_le(v, key.high, 8);
    put_le(v, key.low, 8);
    put_le(v, stored_weight(m), 8);
    put_le(v, m->seq, 8);
    stored_message_put(v, &form);
    rows_insert(s->rows, state_key_view(&row), buffer_view(v));
}

struct key_row {
    uint64_t n;
    uint64_t origin_us;
    uint64_t weight;
};

static bool find_key(struct shard *s, const struct filter *f, struct key_digest d, struct key_row *out)
{
    struct state_key key = key_of_digest(s, TABLE_KEY, f, d);
    struct cursor    c;

    if (!shard_get(s, state_key_view(&key), &c))
        return false;
    out->n = read_le(&c, 8);
    out->origin_us = read_le(&c, 8);
    out->weight = read_le(&c, 8);
    return true;
}

static void put_key(struct shard *s, const struct filter *f, struct key_digest d, const struct key_row *row)
{
    struct state_key key = key_of_digest(s, TABLE_KEY, f, d);
    struct buffer   *v = shard_value(s);

    put_le(v, row->n, 8);
    put_le(v, row->origin_us, 8);
    put_le(v, row->weight, 8);
    shard_put(s, state_key_view(&key));
}

static void remove_value(struct shard *s, struct filter *f, uint64_t n, uint64_t weight)
{
    struct state_key key = key_ordinal(TABLE_VALUE, s->t, f->fid, n);

    rows_delete(s->rows, state_key_view(&key));
    blobs_unlink_one(s, f, n);
    collection_index_of(f)->values--;
    f->kept_bytes -= weight;
    s->filters.kept_bytes -= weight;
    filters_touch(&s->filters, f);
}

static void remove_with_key(struct shard *s, struct filter *f, uint64_t n, uint64_t weight, struct key_digest d)
{
    struct state_key key = key_of_digest(s, TABLE_KEY, f, d);

    if (d.low)
        rows_delete(s->rows, state_key_view(&key));
    remove_value(s, f, n, weight);
}

static struct rows_iter *values_from(struct shard *s, const struct filter *f, uint64_t from)
{
    struct state_key  prefix = key_table_u64(TABLE_VALUE, s->t, f->fid);
    struct state_key  first = key_ordinal(TABLE_VALUE, s->t, f->fid, max_u64(from, f->floor + 1));
    struct rows_iter *it = rows_iter_open(s->rows, state_key_view(&prefix));

    rows_iter_seek(it, state_key_view(&first));
    return it;
}

/* ---- keys that move between shards ---- */

static void add_news(struct shard *s, struct filter *f, struct key_digest d, uint64_t origin_us)
{
    struct state_key key = key_of_digest(s, TABLE_NEWS, f, d);
    struct cursor    c;
    bool             exists = shard_get(s, state_key_view(&key), &c);
    struct buffer   *v = shard_value(s);

    put_le(v, origin_us, 8);
    if (exists) {
        shard_put(s, state_key_view(&key));
    } else {
        rows_insert(s->rows, state_key_view(&key), buffer_view(v));
        collection_index_of(f)->news++;
    }
    filters_touch(&s->filters, f);
    if (s->events.collection_has_news)
        s->events.collection_has_news(s->owner, s);
}

static void forget_news(struct shard *s, struct filter *f, const struct key_news *told)
{
    struct state_key key = key_of_digest(s, TABLE_NEWS, f, told->key);
    struct cursor    c;

    if (!shard_get(s, state_key_view(&key), &c) || read_le(&c, 8) > told->origin_us)
        return;
    rows_delete(s->rows, state_key_view(&key));
    collection_index_of(f)->news--;
    filters_touch(&s->filters, f);
}

static void compare_with_other(struct shard *s, struct filter *f, const struct key_news *other, uint16_t from)
{
    struct key_row own;

    if (!find_key(s, f, other->key, &own))
        return;
    if (own.origin_us < other->origin_us || (own.origin_us == other->origin_us && s->t < from))
        remove_with_key(s, f, own.n, own.weight, other->key);
    else
        add_news(s, f, other->key, own.origin_us);
}

void last_values_supersede(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct key_news news;
    struct filter  *f;
    uint64_t        id;
    uint16_t        from;

    (void)at;
    if (!supersede_get(body, &id, &from)) {
        out->status = ST_INVALID;
        return;
    }
    f = collection_index_find(s, id);
    while (f && filter_is_last_value(f) && supersede_next(body, &news)) {
        if (from == s->t)
            forget_news(s, f, &news);
        else
            compare_with_other(s, f, &news, from);
    }
}

struct news_batch {
    struct key_news items[SUPERSEDE_KEYS_MAX];
    size_t          count;
    size_t          wanted;
};

static void read_news(struct rows_iter *it, struct state_key from, struct news_batch *batch)
{
    struct view key, value;

    rows_iter_seek(it, state_key_view(&from));
    for (batch->count = 0; batch->count < batch->wanted && rows_iter_next(it, &key, &value);) {
        struct cursor c;

        if (!value.p) /* deleted, and not yet written */
            continue;
        c = cursor_of(view_skip(value, 1));
        batch->items[batch->count++] =
            (struct key_news){ { key_ordinal_of(key), state_key_get(key, key.len - 8, 8) }, read_le(&c, 8) };
    }
}

/* The database has the tombstones of earlier news, in random places. So it is read only if memory lacks some news, and then in
 * rounds that pass each tombstone once. */
void last_values_put_news(struct shard *s, struct filter *f, struct buffer *command)
{
    struct collection_index *x = collection_index_of(f);
    struct state_key         prefix = key_table_u64(TABLE_NEWS, s->t, f->fid);
    struct news_batch        batch = { .wanted = (size_t)min_u64(x->news, SUPERSEDE_KEYS_MAX) };
    struct rows_iter        *it;

    if (x->news <= SUPERSEDE_KEYS_MAX) {
        it = rows_iter_open_unwritten(s->rows, state_key_view(&prefix));
        read_news(it, prefix, &batch);
        rows_iter_close(it);
    }
    if (batch.count < x->news) {
        it = rows_iter_open(s->rows, state_key_view(&prefix));
        read_news(it, key_ordinal(TABLE_NEWS, s->t, f->fid, x->news_from), &batch);
        if (batch.count == 0)
            read_news(it, prefix, &batch);
        rows_iter_close(it);
        x->news_from = batch.count == SUPERSEDE_KEYS_MAX ? batch.items[batch.count - 1].key.high : 0;
    }
    supersede_begin(command, x->rules.id, s->t);
    for (size_t i = 0; i < batch.count; i++)
        supersede_add(command, &batch.items[i]);
}

/* ---- appending ---- */

static void replace_key(struct shard *s, struct filter *f, struct key_digest d, struct key_row row)
{
    struct key_row old;

    if (find_key(s, f, d, &old)) {
        remove_value(s, f, old.n, old.weight);
        row.origin_us = max_u64(row.origin_us, old.origin_us);
    } else if (f->wide && s->placement.shards > 1) {
        add_news(s, f, d, row.origin_us);
    }
    put_key(s, f, d, &row);
}

bool last_values_has_newer(struct shard *s, struct filter *f, const struct stored_message *m)
{
    const struct collection_rules *rules = &collection_index_of(f)->rules;
    struct annex                   a = annex_of(m->sender);
    struct view                    text = annex_key(&a, rules->id, rules->flags & COLLECTION_COMPUTED_KEY);
    struct key_row                 own;

    return text.p && find_key(s, f, key_digest_of(text), &own) && own.origin_us > a.origin_us;
}

void last_values_append(struct shard *s, struct filter *f, const struct stored *m)
{
    struct collection_index *x = collection_index_of(f);
    struct stored_message    form = stored_form(m);
    struct annex             a = annex_of(form.sender);
    struct view              text = annex_key(&a, x->rules.id, x->rules.flags & COLLECTION_COMPUTED_KEY);
    struct key_digest        d = text.p ? key_digest_of(text) : (struct key_digest){ 0 };

    last_values_put_row(s, f, f->head, d, m);
    x->values++;
    if (text.p)
        replace_key(s, f, d, (struct key_row){ f->head, a.origin_us, stored_weight(m) });
}

/* ---- removing ---- */

bool last_values_has(struct shard *s, const struct filter *f, uint64_t n)
{
    struct state_key key = key_ordinal(TABLE_VALUE, s->t, f->fid, n);
    struct cursor    c;

    return shard_get(s, state_key_view(&key), &c);
}

/* Returns the ordinal up to which none is left. */
static uint64_t remove_some(struct shard *s, struct filter *f, uint64_t first, uint64_t last, uint64_t max)
{
    struct rows_iter *it = values_from(s, f, first);
    struct view       key, value;

    while (rows_iter_next(it, &key, &value) && key_ordinal_of(key) <= last) {
        uint64_t         n = key_ordinal_of(key);
        struct value_row row = parse_value(value);

        remove_with_key(s, f, n, row.weight, row.key);
        if (--max == 0) {
            last = n;
            break;
        }
    }
    rows_iter_close(it);
    return last;
}

void last_values_remove(struct shard *s, struct filter *f, uint64_t first, uint64_t last)
{
    (void)remove_some(s, f, first, last, UINT64_MAX);
}

void last_values_trim(struct shard *s, struct filter *f, uint64_t n)
{
    n = min_u64(n, f->head);
    if (n <= f->floor)
        return;
    f->floor = remove_some(s, f, 0, n, TRIMMED_MAX);
    filters_touch(&s->filters, f);
    index_reclaim(s, f);
}

uint64_t last_values_nth(struct shard *s, const struct filter *f, uint64_t count)
{
    struct rows_iter *it = values_from(s, f, 0);
    struct view       key, value;
    uint64_t          n = f->floor;

    for (count = min_u64(count, TRIMMED_MAX); count > 0 && rows_iter_next(it, &key, &value); count--)
        n = key_ordinal_of(key);
    rows_iter_close(it);
    return n;
}

/* ---- reading ---- */

uint64_t last_values_read(struct shard *s, const struct filter *f, uint64_t from, size_t max_bytes, index_read_fn *fn,
                          void *arg)
{
    struct rows_iter *it = values_from(s, f, from);
    struct view       key, value;
    uint64_t          next = max_u64(from, f->head + 1);
    size_t            bytes = 0;

    while (rows_iter_next(it, &key, &value)) {
        uint64_t         n = key_ordinal_of(key);
        struct value_row row = parse_value(value);
        struct stored   *m = stored_new(&row.message, row.seq);
        bool             wants_more = fn(arg, n, m);

        bytes += m->size;
        (void)stored_unref(m);
        if (!wants_more || bytes >= max_bytes) {
            next = wants_more ? n + 1 : n;
            break;
        }
    }
    rows_iter_close(it);
    return next;
}
