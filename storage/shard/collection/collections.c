/* collections.c - creation, limits and removal of the indexes of streams and queues, and the failed deliveries of queues. */
#include "storage/shard/collection/collections.h"

#include "broker/lib/base/little_endian.h"
#include "broker/lib/mqtt/topic.h"
#include "storage/shard/collection/annex.h"
#include "storage/shard/collection/last_values.h"
#include "storage/shard/copies.h"
#include "storage/shard/groups.h"
#include "storage/shard/owed.h"
#include "storage/shard/shard_state.h"

enum { CLOCK_LEAD_MAX_MS = 1000 }; /* of a publisher's node over the entry: one wrong clock must not move all later stamps */

static bool is_dead_letters(struct filter *f)
{
    return collection_index_of(f)->rules.flags & COLLECTION_DEAD_LETTERS;
}

struct filter *collection_index_find(const struct shard *s, uint64_t id)
{
    for (size_t i = 0; i < s->filters.collection_count; i++) {
        struct filter *f = s->filters.collections[i];

        if (collection_index_of(f)->rules.id == id && !is_dead_letters(f))
            return f;
    }
    return NULL;
}

/* ---- rows ---- */

void collection_index_put(struct filter *f, struct buffer *row)
{
    const struct collection_index *x = collection_index_of(f);

    collection_rules_put(row, &x->rules);
    put_le(row, x->last_us, 8);
    put_le(row, x->values, 8);
    put_le(row, x->news, 8);
    put_le(row, x->failures, 8);
    put_le(row, x->dropped, 8);
}

bool collection_index_get(struct filter *f, struct cursor *row)
{
    struct collection_index *x = collection_index_of(f);

    if (!collection_rules_get(row, &x->rules))
        return false;
    x->last_us = read_le(row, 8);
    x->values = read_le(row, 8);
    x->news = read_le(row, 8);
    x->failures = read_le(row, 8);
    x->dropped = read_le(row, 8);
    return !cursor_failed(row);
}

void collection_delete_rows(struct shard *s, struct filter *f)
{
    static const enum state_table tables[] = { TABLE_VALUE, TABLE_KEY, TABLE_NEWS };

    for (size_t i = 0; filter_is_last_value(f) && i < ARRAY_LEN(tables); i++) {
        struct state_key prefix = key_table_u64(tables[i], s->t, f->fid);

        rows_delete_prefix(s->rows, state_key_view(&prefix));
    }
    if (collection_index_of(f)->failures > 0) {
        struct state_key prefix = key_table_u64(TABLE_FAILURE, s->t, f->fid);

        rows_delete_prefix(s->rows, state_key_view(&prefix));
    }
}

/* ---- limits ---- */

void collection_trim(struct shard *s, struct filter *f, uint64_t n, enum trim_reason why)
{
    bool     is_queue = f->kind == KIND_SHARED || is_dead_letters(f);
    uint64_t before = owed_message_count(s, f);
    uint64_t lost;

    if ((is_queue || why == TRIM_QUOTA) && n > f->floor && s->events.dropping)
        s->events.dropping(s->owner, s, f->fid, f->floor + 1, n, why);
    if (filter_is_last_value(f))
        last_values_trim(s, f, n);
    else
        (void)filter_raise_floor(s, f, n);
    lost = before - owed_message_count(s, f);
    if (lost == 0)
        return;
    f->trimmed_by = (uint8_t)why;
    if (!is_queue && why != TRIM_QUOTA) /* a stream is meant to end there */
        return;
    collection_index_of(f)->dropped += lost;
    if (s->events.collection_dropped)
        s->events.collection_dropped(s->owner, s, filter_text(f), is_queue, why, lost);
}

/* How many of the oldest ordinals have to go. The newest message stays, whatever its size. */
static uint64_t excess(struct shard *s, struct filter *f)
{
    const struct collection_rules *r = &collection_index_of(f)->rules;
    uint64_t                       count, over = 0;

    if (LIKELY(f->head - f->floor <= r->max_count && f->kept_bytes <= r->max_bytes))
        return 0;
    count = owed_message_count(s, f);
    if (count <= 1)
        return 0;
    if (f->kept_bytes > r->max_bytes) {
        uint64_t each = f->kept_bytes / (filter_is_last_value(f) ? count : filter_held_count(&s->filters, f)) + 1;

        over = (f->kept_bytes - r->max_bytes + each - 1) / each;
    }
    return min_u64(max_u64(over, count > r->max_count ? count - r->max_count : 0), count - 1);
}

static void keep_limits(struct shard *s, struct filter *f)
{
    uint64_t over = excess(s, f);

    if (over > 0)
        collection_trim(s, f, filter_is_last_value(f) ? last_values_nth(s, f, over) : f->floor + over, TRIM_QUEUE_FULL);
}

/* ---- appending ---- */

void collection_stamp(struct shard *s, const struct apply_context *at, struct stored_message *m, uint64_t last_us,
                      bool is_due)
{
    struct annex a = annex_of(m->sender);

    if (is_due || a.origin_us == 0)
        a.origin_us = (is_due ? at->time_ms : m->time_ms) * 1000;
    a.origin_us = min_u64(a.origin_us, (at->time_ms + CLOCK_LEAD_MAX_MS) * 1000);
    a.ts_us = s->stamp_us = max_u64(a.origin_us, last_us + 1);
    annex_write(&s->annex, &a);
    m->sender = buffer_view(&s->annex);
}

void collection_appended(struct shard *s, struct filter *f)
{
    collection_index_of(f)->last_us = s->stamp_us;
    keep_limits(s, f);
}

/* ---- COLLECT, UNCOLLECT ---- */

static void create(struct shard *s, uint64_t fid, uint8_t kind, const struct collect *k)
{
    struct filter *f = filters_add_collection(&s->filters, fid, kind, k->wide, k->text);
    struct want   *own = filter_add_want(f, CLIENT_SHARD_GROUP);

    collection_index_of(f)->rules = k->rules;
    own->token = fid;
    own->wants = WANTS_QOS12 | WANTS_QOS0;
    own->dirty = true;
    filters_touch(&s->filters, f);
    filter_tell_added(s, f);
}

static void revise(struct shard *s, struct filter *f, const struct collection_rules *rules)
{
    struct collection_rules *r = &collection_index_of(f)->rules;
    uint8_t                  fixed = COLLECTION_LAST_VALUE | COLLECTION_DEAD_LETTERS;
    uint8_t                  flags = (uint8_t)((r->flags & fixed) | (rules->flags & ~fixed));

    if (rules->revision < r->revision)
        return;
    *r = *rules;
    r->flags = flags;
    filters_touch(&s->filters, f);
    keep_limits(s, f);
}

/* Their fid is the queue's with the highest bit of the position set, which no command has. */
static void collect_dead_letters(struct shard *s, const struct filter *queue, const struct collect *k)
{
    struct collect dead = *k;
    struct buffer  text;
    struct filter *f;

    buffer_init(&text);
    collection_dead_text(&text, k->text);
    dead.text = buffer_view(&text);
    dead.rules.flags = COLLECTION_DEAD_LETTERS;
    f = match_find(&s->filters.match, KIND_STREAM, dead.text);
    if (f)
        revise(s, f, &dead.rules);
    else
        create(s, queue->fid | 0x8000, KIND_STREAM, &dead);
    buffer_fini(&text);
}

static bool is_index_text(struct view text, bool is_queue)
{
    struct topic_filter parsed;

    if (text.len >= TOPIC_MAX_BYTES || !topic_filter_valid(collection_text_filter(text)))
        return false;
    if (is_queue)
        return topic_filter_parse(text, &parsed);
    return view_starts_with(text, VIEW(STREAM_PREFIX)) &&
           !view_starts_with(text, VIEW(STREAM_PREFIX QUEUE_GROUP_PREFIX));
}

void collections_collect(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct collect k;
    struct filter *f;
    bool           is_whole = collect_get(body, &k);
    bool           is_queue = is_whole && view_starts_with(k.text, VIEW(QUEUE_INDEX_PREFIX));
    uint8_t        kind = is_queue ? KIND_SHARED : KIND_STREAM;

    if (!is_whole || !is_index_text(k.text, is_queue)) {
        out->status = ST_INVALID;
        return;
    }
    f = match_find(&s->filters.match, kind, k.text);
    if (f ? !f->is_collection || collection_index_of(f)->rules.id != k.rules.id
          : collection_index_find(s, k.rules.id) != NULL) {
        out->status = ST_EXISTS;
        return;
    }
    if (at->position >= 0x8000) { /* see collect_dead_letters() */
        out->status = ST_AGAIN;
        return;
    }
    if (f) {
        revise(s, f, &k.rules);
        filter_tell_wants(s, f); /* the proposer waits until all nodes know of this command */
    } else {
        create(s, at->index << 16 | at->position, kind, &k);
        f = match_find(&s->filters.match, kind, k.text);
    }
    if (is_queue)
        collect_dead_letters(s, f, &k);
    out->value = f->fid;
}

void collections_uncollect(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    uint64_t id;

    (void)at;
    if (!uncollect_get(body, &id)) {
        out->status = ST_INVALID;
        return;
    }
    for (size_t i = s->filters.collection_count; i-- > 0;) { /* a removal moves only the last one */
        if (collection_index_of(s->filters.collections[i])->rules.id == id)
            filter_remove(s, s->filters.collections[i]);
    }
}

/* ---- failed deliveries ---- */

void collection_reclaim(struct shard *s, struct filter *f)
{
    struct collection_index *x = collection_index_of(f);
    struct state_key         prefix;
    struct rows_iter        *it;
    struct view              key, value;

    if (LIKELY(x->failures == 0))
        return;
    prefix = key_table_u64(TABLE_FAILURE, s->t, f->fid);
    it = rows_iter_open(s->rows, state_key_view(&prefix));
    while (rows_iter_next(it, &key, &value) && key_ordinal_of(key) <= f->floor) {
        struct state_key row = key_ordinal(TABLE_FAILURE, s->t, f->fid, key_ordinal_of(key));

        rows_delete(s->rows, state_key_view(&row));
        x->failures--;
    }
    rows_iter_close(it);
}

static bool is_open(struct shard *s, struct filter *f, uint64_t n)
{
    if (n <= f->floor || n > f->head)
        return false;
    return filter_is_last_value(f) ? last_values_has(s, f, n) : !group_is_done(s, f, n);
}

void collections_qfail(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct qfail     q;
    struct filter   *f;
    struct state_key key;
    struct cursor    row;
    struct buffer   *v;

    (void)at;
    if (!qfail_get(body, &q)) {
        out->status = ST_INVALID;
        return;
    }
    f = filters_find(&s->filters, q.fid);
    if (!f || !f->is_collection || f->kind != KIND_SHARED || !is_open(s, f, q.n))
        return;
    key = key_ordinal(TABLE_FAILURE, s->t, q.fid, q.n);
    if (shard_get(s, state_key_view(&key), &row)) {
        out->value = read_le(&row, 8);
        if (read_le(&row, 8) == q.nonce)
            return;
    } else {
        collection_index_of(f)->failures++;
        filters_touch(&s->filters, f);
    }
    v = shard_value(s);
    put_le(v, ++out->value, 8);
    put_le(v, q.nonce, 8);
    shard_put(s, state_key_view(&key));
}
