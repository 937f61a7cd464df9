/* invariants.c - the walk. */
#include "storage/shard/invariants.h"

#include <stdlib.h>

#include "storage/shard/collection/collections.h"
#include "storage/shard/copies.h"
#include "storage/shard/shard_state.h"

static bool floors_hold(struct filter *f)
{
    const struct want *w = filter_wants_of(f);

    if (f->floor > f->head || (f->floor == f->head && f->kept_bytes > 0) || f->want_count == 0)
        return false;
    for (uint16_t i = 0; i < f->want_count; i++)
        if (w[i].floor > f->head)
            return false;
    return true;
}

/* What runs cover; a frozen tail has its run already. */
struct coverage {
    uint64_t next;           /* the ordinal that must come next */
    uint64_t rows;
    uint64_t oldest_last;    /* n_last of the oldest run */
};

static bool add_run(struct coverage *c, const struct run *run)
{
    if (c->rows++ == 0)
        c->oldest_last = run->n_last;
    else if (run->n_first != c->next)
        return false;
    c->next = run->n_last + 1;
    return true;
}

/* Ordinals of runs, one behind the other. */
static bool cover_runs(struct shard *s, const struct filter *f, struct coverage *c)
{
    struct runs_cursor cursor = runs_cursor_open(s, f);
    struct run         run;
    uint32_t           generation;
    bool               good = true;

    while (good && runs_cursor_next(&cursor, &run, &generation))
        good = add_run(c, &run) && (c->rows > 1 || generation == f->run_generation);
    runs_cursor_close(&cursor);
    return good;
}

static bool ordinals_hold(struct shard *s, struct filter *f, uint64_t *rows)
{
    struct coverage c = { 0 };
    uint64_t        in_tail = f->tail ? f->tail->count : 0, floor = filter_dense_floor(&s->filters, f);

    if (!cover_runs(s, f, &c))
        return false;
    *rows += c.rows;
    if (c.oldest_last != f->run_last || (c.rows && c.oldest_last <= floor))
        return false;
    if (filter_is_last_value(f))
        return c.rows == 0 && in_tail == 0 && collection_index_of(f)->values <= f->head - f->floor &&
               (collection_index_of(f)->values == 0) == (f->kept_bytes == 0);
    if (c.rows == 0)
        return in_tail == f->head - floor;
    return c.next + in_tail == f->head + 1;
}

static uint64_t counted_rows(const struct runs *r)
{
    uint64_t rows = 0;

    for (size_t i = 0; i < r->count; i++)
        rows += r->generations[i].runs;
    return rows;
}

const char *shard_broken(struct shard *s, uint64_t *fid)
{
    size_t      count;
    uint64_t   *fids = filters_sorted(&s->filters, &count);
    uint64_t    rows = 0;
    const char *broken = NULL;

    for (size_t i = 0; i < count && !broken; i++) {
        struct filter *f = filters_find(&s->filters, fids[i]);

        *fid = fids[i];
        if (!floors_hold(f))
            broken = "I2";
        else if (!ordinals_hold(s, f, &rows))
            broken = "I3";
    }
    free(fids);
    return !broken && rows != counted_rows(&s->index.runs) ? "generations" : broken;
}

bool shard_is_wanted(const struct shard *s, uint64_t fid, uint16_t client_shard)
{
    struct filter *f = filters_find(&s->filters, fid);

    for (uint16_t i = 0; f && i < f->want_count; i++)
        if (filter_wants_of(f)[i].client_shard == client_shard)
            return true;
    return false;
}
