/* collection_reading.c - figures, old messages and the search by time. */
#include "storage/shard/collection/collection_reading.h"

#include "storage/shard/bodies.h"
#include "storage/shard/collection/annex.h"
#include "storage/shard/collection/last_values.h"
#include "storage/shard/owed.h"
#include "storage/shard/shard_state.h"
#include "storage/state/state_store.h"

enum {
    LOOKED_AT_ONCE = 64,    /* collections of a shard, for their age */
    LOOK_BYTES = 256 * KIB, /* read of one of them at a time */
    SEEK_FAILURES_MAX = 3,  /* a generation may move while it is searched */
};

static uint64_t read_any(struct shard *s, struct filter *f, uint64_t from, size_t max_bytes, index_read_fn *fn,
                         void *arg)
{
    return filter_is_last_value(f) ? last_values_read(s, f, from, max_bytes, fn, arg)
                                   : index_read(s, f, from, max_bytes, fn, arg);
}

/* The first message that a read comes upon; n 0: there was none. */
struct probe {
    uint64_t n;
    uint64_t ts_us;
};

static bool take_first(void *arg, uint64_t n, struct stored *m)
{
    *(struct probe *)arg = (struct probe){ n, annex_of_message(m->message).ts_us };
    return false;
}

static struct probe probe_at(struct shard *s, struct filter *f, uint64_t from)
{
    struct probe p = { 0 };

    (void)read_any(s, f, from, 1, take_first, &p);
    return p;
}

/* ---- figures ---- */

static uint64_t oldest_stamp(struct shard *s, struct filter *f)
{
    struct collection_index *x = collection_index_of(f);

    if (f->head == f->floor)
        return 0;
    if (x->oldest_n != f->floor + 1 || filter_is_last_value(f)) {
        struct probe p = probe_at(s, f, 0);

        x->oldest_n = p.n;
        x->oldest_us = p.ts_us;
    }
    return x->oldest_us;
}

bool shard_collection_figures(struct shard *s, uint64_t id, bool dead_letters, struct collection_figures *out)
{
    for (size_t i = 0; i < s->filters.collection_count; i++) {
        struct filter                 *f = s->filters.collections[i];
        const struct collection_index *x = collection_index_of(f);
        uint64_t                       count;

        if (x->rules.id != id || dead_letters != ((x->rules.flags & COLLECTION_DEAD_LETTERS) != 0))
            continue;
        count = owed_message_count(s, f);
        *out = (struct collection_figures){ .fid = f->fid,
                                            .floor = f->floor,
                                            .head = f->head,
                                            .count = count,
                                            .bytes = f->kept_bytes,
                                            .oldest_us = count ? oldest_stamp(s, f) : 0,
                                            .newest_us = count ? x->last_us : 0,
                                            .dropped = x->dropped,
                                            .done_ms = x->done_ms,
                                            .has_news = x->news > 0 };
        return true;
    }
    return false;
}

void shard_each_collection(const struct shard *s, void (*fn)(void *arg, const struct collection_rules *rules),
                           void               *arg)
{
    for (size_t i = 0; i < s->filters.collection_count; i++) {
        const struct collection_rules *rules = &collection_index_of(s->filters.collections[i])->rules;

        if (!(rules->flags & COLLECTION_DEAD_LETTERS))
            fn(arg, rules);
    }
}

bool shard_collection_news(struct shard *s, struct buffer *command)
{
    size_t count = s->filters.collection_count;

    for (size_t i = 0; i < count; i++) { /* in turn, so that a busy one does not starve the others */
        struct filter *f = s->filters.collections[s->news_at++ % count];

        if (collection_index_of(f)->news > 0) {
            last_values_put_news(s, f, command);
            return true;
        }
    }
    return false;
}

/* ---- age ---- */

static bool is_old(void *before_us, uint64_t n, struct stored *m)
{
    (void)n;
    return annex_of_message(m->message).ts_us < *(const uint64_t *)before_us;
}

static uint64_t retention_of(struct filter *f, const struct retention_caps *caps)
{
    const struct collection_rules *r = &collection_index_of(f)->rules;

    if (r->flags & (COLLECTION_LAST_VALUE | COLLECTION_PARTS))
        return r->retention_ms;
    if (r->flags & COLLECTION_KEEPS_UNREAD) /* its own retention needs the cursors of its readers */
        return caps->stream_ms;
    return min_u64(r->retention_ms,
                   f->kind == KIND_SHARED || r->flags & COLLECTION_DEAD_LETTERS ? caps->queue_ms : caps->stream_ms);
}

/* The floor of a last-value index also passes the ordinals of replaced messages in this way. */
static void look_at(struct shard *s, struct filter *f, uint64_t before_ms, limits_trim_fn *fn, void *arg)
{
    uint64_t         before_us = before_ms * 1000;
    uint64_t         next = f->floor + 1;
    struct body_span young;

    if (f->head == f->floor || (!filter_is_last_value(f) && oldest_stamp(s, f) >= before_us))
        return;
    if (collection_index_of(f)->last_us < before_us) {
        next = f->head + 1;
    } else {
        uint64_t in_memory = index_first_in_memory(s, f);

        if (!filter_is_last_value(f) && !f->has_copies &&
            next < in_memory) /* runs that are old as a whole are not read */
            next = runs_find_time(s, f, next, in_memory - 1, before_ms, &young) ? young.from : in_memory;
        next = read_any(s, f, next, LOOK_BYTES, is_old, &before_us);
    }
    if (next > f->floor + 1)
        fn(arg, &(struct trim_item){ .fid = f->fid, .n = next - 1, .reason = TRIM_RETENTION });
}

void shard_collections_find_old(struct shard *s, uint64_t now_ms, const struct retention_caps *caps, limits_trim_fn *fn,
                                void *arg)
{
    size_t count = s->filters.collection_count;

    for (size_t i = 0; i < min_size(count, LOOKED_AT_ONCE); i++) {
        struct filter *f = s->filters.collections[s->collections_at++ % count];

        look_at(s, f, now_ms - min_u64(retention_of(f, caps), now_ms), fn, arg);
    }
}

/* ---- the search by time ---- */

/* Among rows, or messages in memory. */
static uint64_t bisect_here(struct shard *s, struct filter *f, uint64_t low, uint64_t ts_us)
{
    uint64_t high = f->head + 1;

    while (low < high) {
        uint64_t     middle = low + (high - low) / 2;
        struct probe p = probe_at(s, f, middle);

        if (p.n && p.ts_us < ts_us)
            low = p.n + 1;
        else
            high = middle;
    }
    return low;
}

bool collection_seek_begin(struct shard *s, struct collection_seek *k)
{
    struct filter *f = filters_find(&s->filters, k->fid);
    uint64_t       in_memory;

    if (!f || !f->is_collection || k->_is_done)
        return false;
    k->found = max_u64(k->found, f->floor + 1);
    if (k->ts_us == 0)
        return false;
    if (k->ts_us > collection_index_of(f)->last_us) {
        k->found = f->head + 1;
        return false;
    }
    in_memory = filter_is_last_value(f) ? 0 : index_first_in_memory(s, f);
    if (k->found < in_memory && runs_find_time(s, f, k->found, in_memory - 1, k->ts_us / 1000, &k->_span)) {
        k->found = k->_span.from;
        k->_db = state_store_db(s->store);
        k->_t = s->t;
        return true;
    }
    k->found = bisect_here(s, f, max_u64(k->found, in_memory), k->ts_us);
    return false;
}

void collection_seek_go(struct collection_seek *k)
{
    uint64_t high = k->_span.to + 1;

    while (k->found < high) {
        uint64_t         middle = k->found + (high - k->found) / 2;
        struct body_span one = { middle, middle, k->_span.generation };
        struct probe     p = { 0 };

        (void)bodies_read(k->_db, k->_t, k->fid, &one, false, take_first, &p);
        if (p.n == 0) {
            k->_is_done = ++k->_failures == SEEK_FAILURES_MAX;
            return;
        }
        if (p.ts_us < k->ts_us)
            k->found = middle + 1;
        else
            high = middle;
    }
    k->_is_done = k->found <= k->_span.to; /* else the next run began in the same millisecond */
}
