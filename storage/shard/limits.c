/* limits.c - who has too much. */
#include "storage/shard/limits.h"

#include "storage/shard/collection/last_values.h"
#include "storage/shard/copies.h"
#include "storage/shard/owed.h"
#include "storage/shard/qos0.h"
#include "storage/shard/relimit.h"
#include "storage/shard/shard_state.h"

enum {
    ROUND_CALLS = 4,           /* calls until all filters have been looked at, */
    SLOTS_MAX = 16384,         /* or more of them: others wait for this thread */
    LOOK_BYTES = 64 * KIB,     /* read of one filter at a time, where a run is old in part */
};

/* ---- age ---- */

struct look {
    uint64_t before_ms;
    uint64_t kept_ms;    /* when the first that stays came; 0: none was seen */
};

static bool is_old(void *arg, uint64_t n, struct stored *m)
{
    struct look *look = arg;
    (void)n;

    if (m->time_ms < look->before_ms)
        return true;
    look->kept_ms = m->time_ms;
    return false;
}

/* Behind the runs that are old as a whole: nothing is read for them. */
static uint64_t first_of_young_run(struct shard *s, const struct filter *f, uint64_t before_ms)
{
    struct runs_cursor c = runs_cursor_open(s, f);
    struct run         run;
    uint32_t           generation;
    uint64_t           first = f->floor + 1;

    while (runs_cursor_next(&c, &run, &generation) && run.newest_ms && run.newest_ms < before_ms)
        first = run.n_last + 1;
    runs_cursor_close(&c);
    return first;
}

static void look_at(struct shard *s, struct filter *f, uint64_t before_ms, limits_trim_fn *fn, void *arg)
{
    struct look look = { .before_ms = before_ms };
    uint64_t    next = f->run_last ? first_of_young_run(s, f, before_ms) : f->floor + 1;

    next = index_read(s, f, next, LOOK_BYTES, is_old, &look);
    if (look.kept_ms && next == f->floor + 1) /* else the caller may keep some of the old ones */
        f->oldest_s = (uint32_t)(look.kept_ms / 1000);
    if (next > f->floor + 1)
        fn(arg, &(struct trim_item){ .fid = f->fid, .n = next - 1, .reason = TRIM_RETENTION });
}

static size_t next_slots(const struct shard *s, size_t *to)
{
    size_t capacity = s->filters.by_fid.capacity, from = s->limits_at < capacity ? s->limits_at : 0;

    *to = min_size(from + min_size(capacity / ROUND_CALLS + 1, SLOTS_MAX), capacity);
    return from;
}

void limits_find_short(struct shard *s, uint32_t max_len, struct buffer *fids)
{
    for (size_t to, i = next_slots(s, &to); i < to; i++) {
        struct filter *f = filter_table_at(&s->filters.by_fid, i);

        if (f)
            relimit_add_if_short(fids, f, max_len);
    }
}

uint64_t limits_lowest_cursor(struct shard *s, uint64_t fid)
{
    struct filter *f = filters_find(&s->filters, fid);

    return f ? filter_lowest_floor(f) : UINT64_MAX;
}

bool limits_drop_only_qos0(struct shard *s, uint64_t fid, uint64_t from, uint64_t to)
{
    const struct filter *f = filters_find(&s->filters, fid);

    return f && f->has_qos0 &&
           ((from == to && to == qos0_oldest(&s->filters, f)) || to <= qos0_floor_behind(&s->filters, f, 0));
}

bool limits_is_collection(struct shard *s, uint64_t fid)
{
    const struct filter *f = filters_find(&s->filters, fid);

    return f && f->is_collection;
}

uint64_t limits_longest_pause_ms(const struct shard *s, uint64_t now_ms)
{
    return max_u64(s->longest_pause_ms, s->time_ms ? now_ms - min_u64(now_ms, s->time_ms) : 0);
}

static bool has_old(const struct filter *f, uint64_t before_ms)
{
    return f && !f->is_collection && f->head > f->floor && f->oldest_s * UINT64_C(1000) < before_ms;
}

void limits_find_old(struct shard *s, uint64_t before_ms, limits_trim_fn *fn, void *arg)
{
    const struct filter_table *t = &s->filters.by_fid;
    size_t                     to, from = next_slots(s, &to);

    for (size_t i = from; i < to; i++) {
        struct filter *f = filter_table_at(t, i);

        if (has_old(f, before_ms))
            look_at(s, f, before_ms, fn, arg);
    }
    s->limits_at = to;
}

void limits_find_old_of(struct shard *s, uint64_t fid, uint64_t before_ms, limits_trim_fn *fn, void *arg)
{
    struct filter *f = filters_find(&s->filters, fid);

    if (f && f->head > f->floor && !filter_is_last_value(f))
        look_at(s, f, before_ms, fn, arg);
}

void limits_find_old_unwatched(struct shard *s, size_t *at, uint64_t before_ms, limits_trim_fn *fn, void *arg)
{
    const struct filter_table *t = &s->filters.by_fid;
    size_t                     from = *at < t->capacity ? *at : 0;

    *at = min_size(from + SLOTS_MAX, t->capacity);
    for (size_t i = from; i < *at; i++) {
        struct filter *f = filter_table_at(t, i);

        if (has_old(f, before_ms) && f->watchers == 0)
            look_at(s, f, before_ms, fn, arg);
    }
}

/* ---- bytes ---- */

uint64_t shard_kept_bytes(const struct shard *s)
{
    return s->filters.kept_bytes;
}

void shard_add_sharing(const struct shard *s, struct sharing *sum)
{
    sum->charged += s->index.stored_bytes;
    sum->taken += s->index.tail_bytes;
    for (size_t i = 0; i < s->index.runs.count; i++)
        sum->charged += s->index.runs.generations[i].total_bytes;
}

void limits_find_share(struct shard *s, uint64_t fid, double share, limits_trim_fn *fn, void *arg)
{
    struct filter *f = filters_find(&s->filters, fid);
    struct copies  rows; /* the messages that are rows, with gaps between their ordinals */
    uint64_t       count;

    if (!f)
        return;
    rows = filter_is_last_value(f) ? (struct copies){ .last = f->head, .count = owed_message_count(s, f) } : copies_of(&s->filters, f);
    count = 1 + (uint64_t)((double)(rows.count + f->head - rows.last) * share);
    fn(arg,
       &(struct trim_item){ .fid = fid,
                            .n = count <= rows.count ? last_values_nth(s, f, count) : rows.last + count - rows.count,
                            .reason = TRIM_QUOTA });
}

void limits_find_largest(struct shard *s, uint64_t bytes, limits_trim_fn *fn, void *arg)
{
    const struct filter_table *t = &s->filters.by_fid;
    struct filter             *largest = NULL;
    uint64_t                   most = 0;

    for (size_t i = 0; i < t->capacity; i++) {
        struct filter *f = filter_table_at(t, i);

        if (f && f->kept_bytes > most) {
            largest = f;
            most = f->kept_bytes;
        }
    }
    if (largest)
        limits_find_share(s, largest->fid, (double)min_u64(bytes, most / 2) / (double)most, fn, arg);
}

uint64_t shard_dead_bytes(const struct shard *s)
{
    uint64_t bytes = 0;

    for (size_t i = 0; i < s->index.runs.count; i++) {
        const struct generation *g = &s->index.runs.generations[i];

        if (g->runs == 0 || merge_wants(&s->index.runs, g))
            bytes += max_u64(g->total_bytes - min_u64(g->total_bytes, g->live_bytes), 1);
    }
    return bytes;
}

bool shard_has_garbage(const struct shard *s)
{
    return s->blobs.dead_count > 0 || rows_delete_messages(s->rows) || shard_dead_bytes(s) > 0;
}

bool shard_waits_for_time(const struct shard *s)
{
    return s->blobs.open_count > 0;
}
