#pragma once
/*
 * runs.h - table I: which ordinals of a filter lie in which generation of bodies.
 *
 * Rows lie in the order of ordinals, whatever their generations: merge.h moves old ones into new.
 * A row is put when its tail freezes, so it is in the image together with the
 * bodies it names; until those are written readers find them in the frozen tail.
 * It goes when the floor has passed its last ordinal. A generation none of
 * whose rows are left is dead, and dropped by the checkpoint that makes the
 * removal of its last row durable.
 *
 * Placement is this replica's own: I rows are not part of the logical state.
 *
 * Threads: the state thread, where nothing else is said.
 */
#include "broker/lib/base/view.h"
#include "storage/shard/recent_runs.h"

struct body_span;
struct filter;
struct rows_iter;
struct shard;
struct stored;

struct run {
    uint64_t n_first;
    uint64_t n_last;
    uint64_t bytes;     /* of stored forms */
    uint64_t newest_ms; /* when its last message came, UTC; 0: not known */
    uint64_t total_bytes;    /* of its generation, about; runs_add() knows */
    bool     shares;    /* there may be references in it (bodies.h) */
};

enum { SMALL_GENERATION_BYTES = MIB };

struct generation {
    uint32_t number;
    uint32_t runs;          /* I rows that name it */
    uint64_t live_bytes;    /* of these runs */
    uint64_t total_bytes;   /* as it was written */
    bool     merges;        /* merge.c's */
};

struct runs {
    struct generation *generations;    /* ascending */
    size_t             count;
    size_t             room;
    size_t             small_count;    /* those below SMALL_GENERATION_BYTES */
    struct recent_runs recent;
};

/* The runs of a filter, oldest first. Rows may be changed meanwhile; runs_cursor_close() at the end. */
struct runs_cursor {
    struct rows_iter *rows;
};
struct runs_cursor runs_cursor_open(struct shard *s, const struct filter *f);
/* Only those that begin at n_first or later. */
struct runs_cursor runs_cursor_from(struct shard *s, const struct filter *f, uint64_t n_first);
MUST_USE bool      runs_cursor_next(struct runs_cursor *c, struct run *run, uint32_t *generation);
void               runs_cursor_close(struct runs_cursor *c);

/* False: not a row. */
MUST_USE bool      runs_parse(struct view key, struct view value, struct run *run, uint32_t *generation);
/* NULL: none of its runs is left. */
struct generation *runs_find_generation(const struct runs *r, uint32_t number);

/* The rows of table I. */
uint64_t runs_count(const struct runs *r);
/* The filter's first run that ends at ordinal n or later. False: it has none. */
MUST_USE bool runs_find_ordinal(struct shard *s, const struct filter *f, uint64_t n, struct run_range *out);

/* Reads table I, after the filters. False: damaged; logged. */
MUST_USE bool runs_load(struct shard *s);
void          runs_fini(struct runs *r);
/* A generation is above all before; total_bytes: of all its runs. */
void          runs_begin_generation(struct runs *r, uint32_t number, uint64_t total_bytes);
void          runs_add(struct shard *s, struct filter *f, uint32_t generation, const struct run *run);
/* Moves the part of the run above the floor to another generation, and updates *run. */
void runs_move(struct shard *s, struct filter *f, struct run *run, uint32_t from, uint32_t into);
/* Deletes the rows that lie wholly below the filter's floor. */
void runs_reclaim(struct shard *s, struct filter *f);
/* Takes out the generations that are dead; *count of them, to be freed. */
uint32_t *runs_take_dead(struct runs *r, size_t *count);

/* Ordinals from `from` to `to` that lie in runs, ascending, until fn answers false. A body that is damaged is logged and
 * left out. False: it stopped before the end, by fn or by an error that may pass. */
bool runs_read(struct shard *s, const struct filter *f, uint64_t from, uint64_t to,
               bool (*fn)(void *arg, uint64_t n, struct stored *m), void *arg);
/* For bodies_read(): where the first of these ordinals lie, at most `room` spans, oldest first. */
size_t runs_find(struct shard *s, const struct filter *f, uint64_t from, uint64_t to, struct body_span *out,
                 size_t room);
/* Of a collection: the part within from..to of the first run whose newest message is not older than time_ms. False: none is. */
MUST_USE bool runs_find_time(struct shard *s, const struct filter *f, uint64_t from, uint64_t to, uint64_t time_ms,
                             struct body_span *out);
