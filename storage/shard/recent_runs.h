#pragma once
/*
 * recent_runs.h - an index from the newest generations to their rows in table I (runs.h).
 *
 * The table is sorted by filter, so a merge would have to read all of it to find the runs of one generation. Most generations are
 * merged soon after they are written. This ring remembers their ordinals, in about two bytes for each row of the table.
 *
 * Ownership  embedded; all zero is empty.
 * Threads    the state thread.
 */
#include "broker/lib/base/base.h"

/* Consecutive runs of one filter in one generation. They may have been deleted since. */
struct run_range {
    uint64_t fid;
    uint64_t n_first;
    uint64_t n_last;
    uint32_t generation;
};

struct recent_runs {
    struct run_range *ranges;        /* [capacity]; an unused one has generation 0 */
    size_t            capacity;
    size_t            newest;
    uint32_t          complete_from; /* a generation */
};

/* Call it before the first run of each generation. A change of size empties the ring; a small table gets none. */
void recent_runs_resize(struct recent_runs *r, uint32_t generation, uint64_t table_rows);
/* Replaces the oldest range if the ring is full. */
void recent_runs_add(struct recent_runs *r, struct run_range range);
/* Whether the ring has every run of the generation. */
bool recent_runs_cover(const struct recent_runs *r, uint32_t generation);
void recent_runs_fini(struct recent_runs *r);
