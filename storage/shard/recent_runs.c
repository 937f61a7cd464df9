/* recent_runs.c - see recent_runs.h. */
#include "storage/shard/recent_runs.h"

#include <stdlib.h>

#include "broker/lib/base/mem.h"

enum {
    ROWS_PER_RANGE = 16, /* seeking to more ranges would cost more than reading the table */
    RANGES_MIN = 64,
    RANGES_MAX = 32768,
};

void recent_runs_resize(struct recent_runs *r, uint32_t generation, uint64_t table_rows)
{
    size_t wanted = (size_t)min_u64(table_rows / ROWS_PER_RANGE, RANGES_MAX);

    if (wanted >= r->capacity / 2 && wanted <= r->capacity * 2)
        return;
    recent_runs_fini(r);
    if (wanted < RANGES_MIN)
        return;
    r->ranges = mem_zalloc(wanted * sizeof(*r->ranges));
    r->capacity = wanted;
    r->complete_from = generation;
}

void recent_runs_add(struct recent_runs *r, struct run_range range)
{
    struct run_range *last;

    if (r->capacity == 0)
        return;
    last = &r->ranges[r->newest];
    assert(range.generation >= last->generation);
    if (last->generation == range.generation && last->fid == range.fid && last->n_last + 1 == range.n_first) {
        last->n_last = range.n_last;
        return;
    }
    r->newest = (r->newest + 1) % r->capacity;
    r->complete_from = max_u32(r->complete_from, r->ranges[r->newest].generation + 1);
    r->ranges[r->newest] = range;
}

bool recent_runs_cover(const struct recent_runs *r, uint32_t generation)
{
    return r->capacity > 0 && generation >= r->complete_from;
}

void recent_runs_fini(struct recent_runs *r)
{
    free(r->ranges);
    *r = (struct recent_runs){ 0 };
}
