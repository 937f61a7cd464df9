/* merge.c - which generations, and their bodies one by one. */
#include "storage/shard/merge.h"

#include <stdlib.h>

#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "storage/shard/bodies.h"
#include "storage/shard/copies.h"
#include "storage/shard/shard_state.h"
#include "storage/state/state_store.h"

enum {
    GENERATIONS_MAX = 64,        /* up to so many, small generations are left alone */
    MOVED_BYTES_MAX = 16 * MIB,  /* by one checkpoint, but for the first generation it takes */
    MOVED_RUNS_MAX = 50000,
    ROWS_PER_SEEK = 128,         /* of table I: about one block, which a seek to a body also reads */
    TRIES = 3,                   /* of a read that fails, before its messages are given up */
};

/* ---- which ---- */

bool merge_wants(const struct runs *r, const struct generation *g)
{
    bool is_mostly_dead = g->live_bytes < g->total_bytes / 2;

    if (g->runs == 0)
        return false;    /* it goes by itself */
    if (g->total_bytes >= SMALL_GENERATION_BYTES)
        return is_mostly_dead;
    return (is_mostly_dead ? r->count : r->small_count) > GENERATIONS_MAX;
}

bool merge_is_due(const struct shard *s)
{
    const struct runs *r = &s->index.runs;

    for (size_t i = 0; i < r->count; i++)
        if (merge_wants(r, &r->generations[i]))
            return true;
    return false;
}

/* The oldest first. Returns what of them is alive. */
static uint64_t choose(struct runs *r)
{
    uint64_t bytes = 0;
    uint64_t runs = 0;

    for (size_t i = 0; i < r->count; i++) {
        struct generation *g = &r->generations[i];

        g->merges = merge_wants(r, g) &&
                    (runs == 0 || (bytes + g->live_bytes <= MOVED_BYTES_MAX && runs + g->runs <= MOVED_RUNS_MAX));
        if (!g->merges)
            continue;
        bytes += g->live_bytes;
        runs += g->runs;
    }
    return bytes;
}

static void add_moved(struct merge *m, struct moved_run run)
{
    if (m->count == m->room) {
        m->room = m->room ? m->room * 2 : 64;
        m->runs = mem_realloc(m->runs, m->room * sizeof(*m->runs));
    }
    m->runs[m->count++] = run;
}

static bool is_chosen(const struct shard *s, uint32_t generation)
{
    const struct generation *g = runs_find_generation(&s->index.runs, generation);

    return g && g->merges;
}

static void move_if_chosen(struct shard *s, uint64_t fid, struct run *run, uint32_t generation)
{
    struct filter *f = is_chosen(s, generation) ? filters_find(&s->filters, fid) : NULL;

    if (!f)
        return;
    runs_move(s, f, run, generation, s->merge.into);
    add_moved(&s->merge, (struct moved_run){ fid, run->n_first, run->n_last, generation, run->shares });
}

static bool move_row_if_chosen(struct shard *s, struct view key, struct view value)
{
    struct run run;
    uint32_t   generation;

    if (!runs_parse(key, value, &run, &generation))
        state_db_fatal("read a run", ST_CORRUPT);
    move_if_chosen(s, key_id_of(key), &run, generation);
    return true;
}

static void move_range(struct shard *s, const struct run_range *range)
{
    const struct filter *f = filters_find(&s->filters, range->fid);
    struct runs_cursor   c;
    struct run           run = { 0 };
    uint32_t             generation;

    if (!f || range->n_last <= filter_dense_floor(&s->filters, f))
        return;
    c = runs_cursor_from(s, f, range->n_first);
    while (run.n_last < range->n_last && runs_cursor_next(&c, &run, &generation))
        move_if_chosen(s, f->fid, &run, generation);
    runs_cursor_close(&c);
}

static int compare_ranges(const void *a, const void *b)
{
    const struct run_range *x = a, *y = b;

    if (x->fid != y->fid)
        return x->fid > y->fid ? 1 : -1;
    return (x->n_first > y->n_first) - (x->n_first < y->n_first);
}

static void move_ranges(struct shard *s, struct run_range *ranges, size_t count)
{
    qsort(ranges, count, sizeof(*ranges), compare_ranges);
    for (size_t i = 0; i < count; i++)
        move_range(s, &ranges[i]);
}

static void move_recent_runs(struct shard *s)
{
    const struct recent_runs *recent = &s->index.runs.recent;
    struct run_range         *chosen = mem_alloc(recent->capacity * sizeof(*chosen));
    size_t                    count = 0;

    for (size_t i = 0; i < recent->capacity; i++)
        if (is_chosen(s, recent->ranges[i].generation))
            chosen[count++] = recent->ranges[i];
    move_ranges(s, chosen, count);
    free(chosen);
}

/* A search for the runs of generations by the keys of their bodies. */
struct run_search {
    struct run_range *found;
    size_t            count;
    uint64_t          seeks_left;
};

/* False: the seeks are used up, or a body is missing. */
static bool search_generation(struct shard *s, const struct generation *g, struct run_search *search)
{
    struct body_place place = { .fid = SHARED_FID + 1 };

    for (size_t end = search->count + g->runs; search->count < end; search->seeks_left--) {
        const struct filter *f;
        struct run_range     run;

        if (search->seeks_left == 0 || !body_seek_place(state_store_db(s->store), s->t, g->number, &place))
            return false;
        f = filters_find(&s->filters, place.fid);
        if (!f || !f->run_last || !runs_find_ordinal(s, f, place.n, &run)) {
            place = (struct body_place){ .fid = place.fid + 1 };
            continue;
        }
        if (run.generation == g->number)
            search->found[search->count++] = run;
        place.n = run.n_last + 1;
    }
    return true;
}

/* False: nothing was moved, because a scan of table I is cheaper or the search has failed. */
static bool move_searched_runs(struct shard *s)
{
    const struct runs *r = &s->index.runs;
    struct run_search  search = { .seeks_left = runs_count(r) / ROWS_PER_SEEK };
    size_t             wanted = 0;
    bool               has_all = true;

    for (size_t i = 0; i < r->count; i++)
        wanted += r->generations[i].merges ? r->generations[i].runs : 0;
    assert(wanted > 0);
    if (wanted > search.seeks_left)
        return false;
    search.found = mem_alloc(wanted * sizeof(*search.found));
    for (size_t i = 0; has_all && i < r->count; i++)
        has_all = !r->generations[i].merges || search_generation(s, &r->generations[i], &search);
    if (has_all)
        move_ranges(s, search.found, search.count);
    free(search.found);
    return has_all;
}

/* By ascending filter and ordinal. */
static void move_chosen_runs(struct shard *s)
{
    const struct runs *r = &s->index.runs;
    size_t             oldest = 0;

    while (oldest < r->count && !r->generations[oldest].merges)
        oldest++;
    if (oldest == r->count)
        return;
    if (recent_runs_cover(&r->recent, r->generations[oldest].number))
        move_recent_runs(s);
    else if (!move_searched_runs(s))
        (void)!shard_each(s, TABLE_I, move_row_if_chosen);
    assert(r->generations[oldest].runs == 0);
}

void merge_plan(struct shard *s, uint32_t into)
{
    struct merge *m = &s->merge;
    uint64_t      moved = choose(&s->index.runs);

    assert(m->into == 0);
    runs_begin_generation(&s->index.runs, into, s->index.stored_bytes + moved);
    m->into = into;
    move_chosen_runs(s);
    if (m->count)
        log_debug(NULL, "generations_merged shard=%u into=%u runs=%zu bytes=%llu", s->t, into, m->count,
                  (unsigned long long)moved);
}

void merge_done(struct shard *s)
{
    if (s->merge.reader)
        body_reader_close(s->merge.reader);
    free(s->merge.runs);
    s->merge = (struct merge){ 0 };
}

/* ---- reading meanwhile ---- */

static int compare_moved(const void *a, const void *b)
{
    const struct moved_run *x = a;
    const struct moved_run *y = b;

    if (x->fid != y->fid)
        return x->fid > y->fid ? 1 : -1;
    return (x->n_first > y->n_first) - (x->n_first < y->n_first);
}

uint32_t merge_source(const struct shard *s, const struct filter *f, uint64_t n_first, uint32_t generation)
{
    const struct merge     *m = &s->merge;
    struct moved_run        key = { .fid = f->fid, .n_first = n_first };
    const struct moved_run *found;

    if (LIKELY(m->into == 0 || generation != m->into))
        return generation;
    found = bsearch(&key, m->runs, m->count, sizeof(key), compare_moved);
    return found ? found->from : generation;
}

/* ---- writing ---- */

static void stop_reading(struct merge *m)
{
    body_reader_close(m->reader);
    m->reader = NULL;
}

/* The disk may come to itself; what cannot be read then is not in the new generation, either. */
static void read_failed(struct shard *s, struct moved_run *run)
{
    struct merge *m = &s->merge;

    stop_reading(m);
    if (++m->failures < TRIES)
        return;
    log_error(NULL, "messages_unreadable shard=%u generation=%u filter=%llu from=%llu to=%llu", s->t, run->from,
              (unsigned long long)run->fid, (unsigned long long)m->next_n, (unsigned long long)run->n_last);
    run->n_last = m->next_n - 1;    /* for merge_next_body() as for merge_each_reference() */
    m->failures = 0;
    m->next_n = 0;
    m->at++;
}

/* Whether the reader has reached the next run, which then needs no seek. */
static bool is_in_next_run(const struct merge *m, uint64_t n)
{
    const struct moved_run *run = &m->runs[m->at], *next = run + 1;

    return m->at + 1 < m->count && next->fid == run->fid && next->from == run->from && n >= next->n_first &&
           n <= next->n_last && (next->shares || !m->only_shares);
}

bool merge_next_body(struct shard *s, uint64_t max_fid, struct body_place *place, struct view *body)
{
    struct merge *m = &s->merge;

    while (m->at < m->count && m->runs[m->at].fid <= max_fid) {
        struct moved_run *run = &m->runs[m->at];
        enum status       st;

        if (m->only_shares && !run->shares) {
            m->at++;
            continue;
        }
        m->next_n = max_u64(m->next_n, run->n_first);
        if (!m->reader)
            m->reader = body_reader_open(state_store_db(s->store), s->t, run->fid, run->from, m->next_n);
        st = body_reader_next(m->reader, &place->n, body);
        if (st == ST_OK && is_in_next_run(m, place->n))
            run = &m->runs[++m->at];
        if (st == ST_OK && place->n <= run->n_last) {
            place->fid = run->fid;
            m->next_n = place->n + 1;
            return true;
        }
        if (st == ST_CORRUPT || st == ST_DENIED)    /* logged; nobody could read it there, either */
            continue;
        if (st == ST_IO) {
            read_failed(s, run);
            continue;
        }
        stop_reading(m);
        m->next_n = 0;
        m->at++;
    }
    return false;
}

void merge_each_reference(struct shard *s, void (*fn)(void *arg, uint32_t generation, uint64_t seq), void *arg)
{
    struct merge     *m = &s->merge;
    struct body_place place;
    struct view       body;

    m->only_shares = true;
    while (merge_next_body(s, UINT64_MAX, &place, &body)) {
        uint64_t seqs[PACKED_MAX];
        unsigned count = body_references(body, seqs);

        for (unsigned i = 0; i < count; i++)
            fn(arg, m->runs[m->at].from, seqs[i]);
    }
    m->only_shares = false;
    m->at = 0;
}
