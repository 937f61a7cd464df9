#pragma once
/*
 * index.h - what filters get: ordinals, the tails that hold the newest messages, and the way to older ones.
 *
 *      floor        I runs (bodies in the database)     frozen tail        tail      head
 *        |  f+1 ........................... | .................. | ......... h         |
 *           runs.h                            being written by     since the last
 *                                             the checkpoint       checkpoint
 *
 * Ordinals of a filter are dense: a gap is only below the floor, or among the copies of copies.h (I3).
 *
 * Threads  the state thread; the checkpoint thread reads frozen tails.
 */
#include "storage/shard/runs.h"
#include "storage/shard/shard.h"
#include "storage/shard/stored.h"

struct filter;

/* A ring of the newest messages of one filter. */
struct tail {
    uint64_t       bytes;     /* stored forms */
    uint32_t       first;     /* place of the oldest */
    uint32_t       count;
    uint32_t       room;      /* a power of two */
    bool           shares;    /* other filters may have some of them, too */
    struct stored *ring[];
};

/* The i-th from the oldest. */
static inline struct stored *tail_get(const struct tail *tail, uint32_t i)
{
    return tail->ring[(tail->first + i) & (tail->room - 1)];
}

struct frozen_tail {
    uint64_t     fid;
    uint64_t     n_first;
    struct tail *tail;
    bool         packs; /* its references are written many to a body (bodies.h) */
};

struct index {
    size_t              tail_bytes;     /* memory of tails, without frozen ones */
    uint64_t            stored_bytes;   /* of stored forms in them, once for each filter */
    struct frozen_tail *frozen;         /* by ascending fid */
    size_t              frozen_count;
    struct runs         runs;
};

/* ---- commands ---- */

void index_pub(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out);

void index_pad(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out);

/* Match, index, retain: what FIRE does with a message that is due, as PUB does with others. `served`: shared
 * groups that have it already, as in struct pub_item. */
enum pub_result index_message(struct shard *s, const struct apply_context *at, const struct stored_message *m,
                              struct view served);
/* The number of the next message of this entry: index << 16 | number. */
uint64_t index_next_seq(struct shard *s, const struct apply_context *at);

/* ---- upkeep ---- */

/* The filter's floor has risen: forgets what lies below. */
void index_reclaim(struct shard *s, struct filter *f);
/* The filter goes, with all it has. */
void index_drop_filter(struct shard *s, struct filter *f);

/* Rows of touched filters are put, their tails become frozen and their I rows are put, too, for `generation`. Before
 * rows_freeze(). */
void index_freeze(struct shard *s, uint32_t generation);
/* Has any touched filter messages to be written? */
bool index_has_tails(const struct shard *s);
void index_drop_frozen(struct shard *s);
/* Puts a message back where it was when rows were saved; a filter's ordinals come in order. The caller keeps one reference
 * until the last filter has the message. */
void index_put_back(struct shard *s, struct filter *f, uint64_t n, struct stored *m);
void index_fini(struct shard *s);

/* ---- reading ---- */

/* With what the stored form has besides the message. `m` of what comes from the database lives as long as the call. */
typedef bool index_read_fn(void *arg, uint64_t n, struct stored *m);
uint64_t index_read(struct shard *s, struct filter *f, uint64_t from, size_t max_bytes, index_read_fn *fn, void *arg);
/* The oldest ordinal that need not be read from disk. */
uint64_t index_first_in_memory(const struct shard *s, const struct filter *f);
/* See shard_reading_begin(). */
struct shard_reading;
MUST_USE bool index_find(struct shard *s, struct filter *f, uint64_t from, struct shard_reading *out);
uint64_t      index_read_found(const struct shard_reading *found, size_t max_bytes, index_read_fn *fn, void *arg);
