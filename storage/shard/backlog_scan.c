/* backlog_scan.c - see backlog_scan.h. */
#include "storage/shard/backlog_scan.h"

#include "storage/shard/collection/collections.h"
#include "storage/shard/collection/last_values.h"
#include "storage/shard/owed.h"
#include "storage/shard/shard_state.h"
#include "storage/shard/stored.h"

enum { SLOTS_AT_ONCE = 4096 };

/* Higher ranks first; 0: it has no backlog. */
typedef uint64_t rank_fn(const struct filter *f);

static uint64_t rank_by_size(const struct filter *f)
{
    return f && f->head > f->floor ? f->kept_bytes + 1 : 0;
}

static uint64_t rank_by_age(const struct filter *f)
{
    return f && f->head > f->floor && !f->is_collection ? (uint64_t)UINT32_MAX + 1 - f->oldest_s : 0;
}

/* The best filters so far, with their ranks as of now. */
struct ranking {
    uint64_t *fids;
    uint64_t  ranks[BACKLOG_SCAN_KEPT];
};

static struct ranking ranking_of(const struct shard *s, uint64_t *fids, rank_fn *rank)
{
    struct ranking r = { .fids = fids };

    for (unsigned i = 0; i < BACKLOG_SCAN_KEPT; i++)
        r.ranks[i] = fids[i] ? rank(filters_find(&s->filters, fids[i])) : 0;
    return r;
}

static void consider(struct ranking *r, uint64_t fid, uint64_t rank)
{
    unsigned lowest = 0;

    for (unsigned i = 0; i < BACKLOG_SCAN_KEPT; i++) {
        if (r->fids[i] == fid)
            return;
        if (r->ranks[i] < r->ranks[lowest])
            lowest = i;
    }
    if (rank <= r->ranks[lowest])
        return;
    r->fids[lowest] = fid;
    r->ranks[lowest] = rank;
}

void backlog_scan_step(struct shard *s, struct backlog_scan *scan)
{
    const struct filter_table *t = &s->filters.by_fid;
    size_t                     end = min_size(scan->_at + SLOTS_AT_ONCE, t->capacity);
    struct ranking             largest = ranking_of(s, scan->largest, rank_by_size);
    struct ranking             oldest = ranking_of(s, scan->oldest, rank_by_age);

    if (s->filters.kept_bytes == 0) {
        *scan = (struct backlog_scan){ 0 };
        return;
    }
    for (; scan->_at < end; scan->_at++) {
        struct filter *f = filter_table_at(t, scan->_at);

        if (!f || f->head == f->floor)
            continue;
        consider(&largest, f->fid, rank_by_size(f));
        consider(&oldest, f->fid, rank_by_age(f));
        scan->_counted += f->is_collection ? 0 : owed_message_count(s, f);
    }
    if (end < t->capacity)
        return;
    scan->messages = scan->_counted;
    scan->_counted = scan->_at = 0;
}

static bool note_time(void *time_ms, uint64_t n, struct stored *m)
{
    (void)n;
    *(uint64_t *)time_ms = m->time_ms;
    return false;
}

/* No message is read from disk for it. */
static uint64_t oldest_ms_of(struct shard *s, struct filter *f)
{
    struct run run = { .newest_ms = 0 };
    uint32_t   generation;

    if (f->run_last && !f->has_copies) {
        struct runs_cursor c = runs_cursor_open(s, f);

        (void)!runs_cursor_next(&c, &run, &generation);
        runs_cursor_close(&c);
    } else if (!filter_is_last_value(f)) {
        (void)index_read(s, f, f->floor + 1, 1, note_time, &run.newest_ms);
    }
    return run.newest_ms ? run.newest_ms : f->oldest_s * UINT64_C(1000);
}

uint64_t backlog_filter_id(struct shard *s, struct view filter)
{
    uint8_t              kind = view_starts_with(filter, VIEW("$share/")) ? KIND_SHARED : KIND_PLAIN;
    const struct filter *f = match_find(&s->filters.match, kind, filter);

    return f ? f->fid : 0;
}

bool backlog_of_filter(struct shard *s, uint64_t fid, struct filter_backlog *out)
{
    struct filter *f = fid ? filters_find(&s->filters, fid) : NULL;
    uint64_t       count = f && f->head > f->floor ? owed_message_count(s, f) : 0;

    if (count == 0)
        return false;
    *out = (struct filter_backlog){ .name = filter_name(f),
                                    .bytes = f->kept_bytes,
                                    .messages = count,
                                    .oldest_ms = oldest_ms_of(s, f),
                                    .job_done_ms = f->is_collection ? collection_index_of(f)->done_ms : 0,
                                    .is_collection = f->is_collection,
                                    .is_read_here = f->watchers > 0,
                                    .is_qos0 = !(filter_wants(f) & (WANTS_QOS12 | WANTS_LEFT)) };
    return true;
}

uint64_t backlog_read_oldest_ms(struct shard *s, uint64_t fid)
{
    struct filter *f = filters_find(&s->filters, fid);
    uint64_t       time_ms = 0;

    if (f && !filter_is_last_value(f))
        (void)index_read(s, f, f->floor + 1, 1, note_time, &time_ms);
    return time_ms;
}

bool backlog_reader_shard(struct shard *s, uint64_t fid, unsigned i, uint16_t *out)
{
    struct filter *f = filters_find(&s->filters, fid);

    if (!f || i >= f->want_count)
        return false;
    *out = filter_wants_of(f)[i].client_shard;
    return true;
}
