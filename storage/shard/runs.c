/* runs.c - where bodies lie. */
#include "storage/shard/runs.h"

#include <stdlib.h>

#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "storage/shard/bodies.h"
#include "storage/shard/copies.h"
#include "storage/shard/shard_state.h"
#include "storage/state/state_store.h"

enum { RUN_SHARES = 1 << 0 };    /* I.flags */
enum { STEPS_BEFORE_SEEK = 32, SEEK_FACTOR = 16 };

/* ---- generations ---- */

static int by_number(const void *a, const void *b)
{
    uint32_t x = ((const struct generation *)a)->number;
    uint32_t y = ((const struct generation *)b)->number;

    return (x > y) - (x < y);
}

struct generation *runs_find_generation(const struct runs *r, uint32_t number)
{
    struct generation key = { .number = number };

    return r->count ? bsearch(&key, r->generations, r->count, sizeof(key), by_number) : NULL;
}

static struct generation *add_generation(struct runs *r, uint32_t number, uint64_t total_bytes)
{
    if (r->count == r->room) {
        r->room = r->room ? r->room * 2 : 16;
        r->generations = mem_realloc(r->generations, r->room * sizeof(*r->generations));
    }
    r->generations[r->count] = (struct generation){ .number = number, .total_bytes = total_bytes };
    r->small_count += total_bytes < SMALL_GENERATION_BYTES;
    return &r->generations[r->count++];
}

uint64_t runs_count(const struct runs *r)
{
    uint64_t rows = 0;

    for (size_t i = 0; i < r->count; i++)
        rows += r->generations[i].runs;
    return rows;
}

void runs_begin_generation(struct runs *r, uint32_t number, uint64_t total_bytes)
{
    recent_runs_resize(&r->recent, number, runs_count(r));
    (void)add_generation(r, number, total_bytes);
}

uint32_t *runs_take_dead(struct runs *r, size_t *count)
{
    uint32_t *dead = mem_alloc((r->count + 1) * sizeof(*dead));
    size_t    kept = 0;

    *count = 0;
    for (size_t i = 0; i < r->count; i++) {
        if (r->generations[i].runs > 0) {
            r->generations[kept++] = r->generations[i];
            continue;
        }
        dead[(*count)++] = r->generations[i].number;
        r->small_count -= r->generations[i].total_bytes < SMALL_GENERATION_BYTES;
    }
    r->count = kept;
    return dead;
}

void runs_fini(struct runs *r)
{
    free(r->generations);
    recent_runs_fini(&r->recent);
    *r = (struct runs){ 0 };
}

/* ---- rows ---- */

bool runs_parse(struct view key, struct view value, struct run *run, uint32_t *generation)
{
    struct cursor c = cursor_of(value);
    uint8_t       layout = read_u8(&c);

    *generation = (uint32_t)read_le(&c, 4);
    run->n_first = key_i_n(key);
    run->n_last = read_le(&c, 8);
    run->bytes = read_le(&c, 4);
    run->shares = read_le(&c, 1) & RUN_SHARES;
    run->newest_ms = read_le(&c, 6);
    run->total_bytes = read_le(&c, 4) * KIB;
    return !cursor_failed(&c) && layout == STATE_LAYOUT && run->n_first > 0 && run->n_first <= run->n_last;
}

static void put_run(struct shard *s, const struct filter *f, uint32_t generation, const struct run *run)
{
    struct state_key key = key_i(s->t, f->fid, run->n_first);
    struct buffer   *v = shard_value(s);

    put_le(v, generation, 4);
    put_le(v, run->n_last, 8);
    put_le(v, min_u64(run->bytes, UINT32_MAX), 4);
    put_le(v, run->shares ? RUN_SHARES : 0, 1);
    put_le(v, run->newest_ms, 6);
    put_le(v, min_u64(run->total_bytes / KIB, UINT32_MAX), 4);
    shard_put(s, state_key_view(&key));
}

static void count_run(struct generation *g, const struct run *run)
{
    g->runs++;
    g->live_bytes += run->bytes;
}

static void delete_run(struct shard *s, const struct filter *f, uint32_t generation, const struct run *run)
{
    struct state_key   key = key_i(s->t, f->fid, run->n_first);
    struct generation *g = runs_find_generation(&s->index.runs, generation);

    rows_delete(s->rows, state_key_view(&key));
    g->runs--;
    g->live_bytes -= min_u64(run->bytes, g->live_bytes);
}

static void note_if_oldest(struct filter *f, uint32_t generation, const struct run *run)
{
    if (f->run_last && f->run_last != run->n_last)
        return;
    f->run_last = run->n_last;
    f->run_generation = generation;
}

void runs_add(struct shard *s, struct filter *f, uint32_t generation, const struct run *run)
{
    struct generation *g = runs_find_generation(&s->index.runs, generation);
    struct run         row = *run;

    row.total_bytes = g->total_bytes;
    put_run(s, f, generation, &row);
    count_run(g, run);
    note_if_oldest(f, generation, run);
    recent_runs_add(&s->index.runs.recent, (struct run_range){ f->fid, run->n_first, run->n_last, generation });
}

void runs_move(struct shard *s, struct filter *f, struct run *run, uint32_t from, uint32_t into)
{
    uint64_t floor = filter_dense_floor(&s->filters, f);

    delete_run(s, f, from, run);
    if (floor >= run->n_first) { /* what the floor has passed stays behind */
        run->bytes = run->bytes * (run->n_last - floor) / (run->n_last + 1 - run->n_first);
        run->n_first = floor + 1;
    }
    runs_add(s, f, into, run);
}

struct runs_cursor runs_cursor_open(struct shard *s, const struct filter *f)
{
    struct state_key prefix = key_filter(TABLE_I, s->t, f->fid);

    return (struct runs_cursor){ rows_iter_open(s->rows, state_key_view(&prefix)) };
}

bool runs_cursor_next(struct runs_cursor *c, struct run *run, uint32_t *generation)
{
    struct view key;
    struct view value;

    if (!rows_iter_next(c->rows, &key, &value))
        return false;
    if (!runs_parse(key, value, run, generation))
        state_db_fatal("read a run", ST_CORRUPT);
    return true;
}

void runs_cursor_close(struct runs_cursor *c)
{
    rows_iter_close(c->rows);
}

void runs_reclaim(struct shard *s, struct filter *f)
{
    struct runs_cursor c = runs_cursor_open(s, f);
    struct run         run;
    uint32_t           generation;

    f->run_last = 0;
    while (runs_cursor_next(&c, &run, &generation)) {
        if (run.n_last > filter_dense_floor(&s->filters, f)) {
            note_if_oldest(f, generation, &run);
            break;
        }
        delete_run(s, f, generation, &run);
    }
    runs_cursor_close(&c);
}

static bool load_run(struct shard *s, struct view key, struct view value)
{
    struct runs       *r = &s->index.runs;
    struct filter     *f = filters_find(&s->filters, key_id_of(key));
    struct generation *g;
    struct run         run;
    uint32_t           number;

    if (!f || !runs_parse(key, value, &run, &number) || run.n_last > f->head)
        return shard_damaged(s, "I", key_id_of(key));
    note_if_oldest(f, number, &run);
    g = runs_find_generation(r, number);
    if (g) {
        count_run(g, &run);
        return true;
    }
    g = add_generation(r, number, run.total_bytes);
    count_run(g, &run);
    qsort(r->generations, r->count, sizeof(*g), by_number);    /* rows come by filter; generations are few */
    return true;
}

/* Rows had the generation in their key, and the first ordinal behind it, before generations were merged. */
static bool convert_run(struct shard *s, struct view key, struct view value)
{
    enum { OLD_KEY_LEN = 15, OLD_GENERATION = 11 };
    struct filter   *f = filters_find(&s->filters, key_id_of(key));
    struct cursor    c = cursor_of(value);
    uint32_t         generation = (uint32_t)state_key_get(key, OLD_GENERATION, 4);
    struct state_key old = key_table_u64(TABLE_I, s->t, key_id_of(key));
    struct run       run = { 0 };

    if (key.len != OLD_KEY_LEN || !f)
        return true;
    state_key_add(&old, generation, 4);
    (void)read_u8(&c);
    run.n_first = read_le(&c, 8);
    run.n_last = read_le(&c, 8);
    run.bytes = read_le(&c, 4);
    rows_delete(s->rows, state_key_view(&old));
    put_run(s, f, generation, &run);
    return !cursor_failed(&c);
}

/* A crash came between the removal of its last row and that of its bodies. One above the newest was an orphan: it is gone,
 * and its number will be used again. */
static void note_generation(void *arg, uint32_t number, uint16_t t)
{
    struct shard *s = arg;

    if (t == s->t && number <= state_store_newest_generation(s->store) &&
        !runs_find_generation(&s->index.runs, number)) {
        (void)add_generation(&s->index.runs, number, 0);
        qsort(s->index.runs.generations, s->index.runs.count, sizeof(struct generation), by_number);
    }
}

bool runs_load(struct shard *s)
{
    return shard_each(s, TABLE_I, convert_run) && shard_each(s, TABLE_I, load_run) &&
           body_generations(state_store_db(s->store), note_generation, s) == ST_OK;
}

/* ---- reading ---- */

static void cursor_seek(struct shard *s, const struct filter *f, struct runs_cursor *c, uint64_t n_first)
{
    struct state_key key = key_i(s->t, f->fid, n_first);

    rows_iter_seek(c->rows, state_key_view(&key));
}

struct runs_cursor runs_cursor_from(struct shard *s, const struct filter *f, uint64_t n_first)
{
    struct runs_cursor c = runs_cursor_open(s, f);

    cursor_seek(s, f, &c, n_first);
    return c;
}

/* At or before the run that has n, and if possible behind the tombstones of deleted runs. */
static struct runs_cursor cursor_before(struct shard *s, const struct filter *f, uint64_t n)
{
    return runs_cursor_from(s, f, n > f->run_last ? f->run_last + 1 : 0);
}

/* Replaces *run with a later one that begins shortly before n, if it finds one. Rows can only be walked forwards. */
static void skip_towards(struct shard *s, const struct filter *f, struct runs_cursor *c, uint64_t n, struct run *run,
                         uint32_t *generation)
{
    const struct run passed = *run;

    for (uint64_t back = 2 * (passed.n_last + 1 - passed.n_first); back < n - passed.n_last; back *= SEEK_FACTOR) {
        cursor_seek(s, f, c, n - back);
        if (runs_cursor_next(c, run, generation) && run->n_first <= n)
            return;
    }
    *run = passed;
    cursor_seek(s, f, c, passed.n_last + 1);
}

/* The next run that ends at n or later. A stream, or a filter with an offline reader, has the runs of many days before it. */
static bool next_run_from(struct shard *s, const struct filter *f, struct runs_cursor *c, uint64_t n, struct run *run,
                          uint32_t *generation)
{
    for (unsigned steps = 1; runs_cursor_next(c, run, generation); steps++) {
        if (run->n_last < n && steps % STEPS_BEFORE_SEEK == 0)
            skip_towards(s, f, c, n, run, generation);
        if (run->n_last >= n)
            return true;
    }
    return false;
}

bool runs_find_ordinal(struct shard *s, const struct filter *f, uint64_t n, struct run_range *out)
{
    struct runs_cursor c = cursor_before(s, f, n);
    struct run         run;
    uint32_t           generation;
    bool               has_run = next_run_from(s, f, &c, n, &run, &generation);

    runs_cursor_close(&c);
    if (has_run)
        *out = (struct run_range){ f->fid, run.n_first, run.n_last, generation };
    return has_run;
}

bool runs_find_time(struct shard *s, const struct filter *f, uint64_t from, uint64_t to, uint64_t time_ms,
                    struct body_span *out)
{
    uint64_t low = max_u64(from, filter_dense_floor(&s->filters, f) + 1), high = to;
    bool     found = false;

    while (low <= high) {
        uint64_t           middle = low + (high - low) / 2;
        struct runs_cursor c = cursor_before(s, f, middle);
        struct run         run;
        uint32_t           generation;
        bool               has_run = next_run_from(s, f, &c, middle, &run, &generation);

        runs_cursor_close(&c);
        if (!has_run || run.n_first > middle)
            break;
        if (run.newest_ms < time_ms) {
            low = run.n_last + 1;
            continue;
        }
        *out = (struct body_span){ max_u64(from, run.n_first), min_u64(to, run.n_last), merge_source(s, f, run.n_first, generation) };
        found = true;
        high = run.n_first - 1;
    }
    return found;
}

/* What the next run has of from..to; false: no run is left. */
static bool next_span(struct shard *s, const struct filter *f, struct runs_cursor *c, uint64_t from, uint64_t to,
                      struct body_span *out)
{
    struct run run;
    uint32_t   generation;

    if (!next_run_from(s, f, c, from, &run, &generation) || run.n_first > to)
        return false;
    *out = (struct body_span){ max_u64(from, run.n_first), min_u64(to, run.n_last),
                               merge_source(s, f, run.n_first, generation) };
    return true;
}

size_t runs_find(struct shard *s, const struct filter *f, uint64_t from, uint64_t to, struct body_span *out,
                 size_t room)
{
    struct runs_cursor c;
    size_t             count = 0;

    assert(from > f->floor && from <= to && room > 0);
    if (from <= f->run_last && f->run_generation != s->merge.into) {
        out[count++] = (struct body_span){ from, min_u64(to, f->run_last), f->run_generation };
        if (to <= f->run_last)
            return count;
        from = f->run_last + 1;
    }
    c = cursor_before(s, f, from);
    while (count < room && next_span(s, f, &c, from, to, &out[count]))
        count++;
    runs_cursor_close(&c);
    return count;
}

bool runs_read(struct shard *s, const struct filter *f, uint64_t from, uint64_t to,
               bool (*fn)(void *arg, uint64_t n, struct stored *m), void *arg)
{
    struct runs_cursor c = cursor_before(s, f, from);
    struct body_span   span;
    bool               more = true;

    while (more && next_span(s, f, &c, from, to, &span))
        more = bodies_read(state_store_db(s->store), s->t, f->fid, &span, true, fn, arg);
    runs_cursor_close(&c);
    return more;
}
