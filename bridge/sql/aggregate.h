#pragma once
/*
 * aggregate.h - many numbers as a few: count, sum, average, ... of a window.
 *
 * An accumulator takes numbers one by one, or all of another one, so that windows that overlap share their parts. Percentiles
 * are exact up to DIGEST_SIZE numbers; beyond, neighbours are merged (a t-digest): the tails stay sharp, and the middle is
 * off by about one in a hundred.
 *
 * Ownership  accumulator_fini() frees the digest. Threads: none of its own.
 */
#include "broker/lib/expr/expression.h"

enum aggregate {
    AGGREGATE_COUNT,
    AGGREGATE_SUM,
    AGGREGATE_AVG,
    AGGREGATE_MIN,
    AGGREGATE_MAX,
    AGGREGATE_STDDEV,        /* of a sample: divided by n - 1 */
    AGGREGATE_PERCENTILE,
    AGGREGATE_CHANGE,        /* from the first to the last, by their times */
    AGGREGATE_RATE,          /* the same, each second */
    AGGREGATES
};

#define DIGEST_SIZE 128u

struct digest;

struct accumulator {
    uint64_t       count;
    double         sum, mean, squares;    /* squares: of the distances from the mean */
    double         min, max, first, last;
    int64_t        first_ms, last_ms;
    bool           fractions;             /* not all were whole */
    struct digest *digest;                /* only for percentiles */
};

/* By name, whatever its case; AGGREGATES: it is none. */
enum aggregate aggregate_find(struct view name);
/* Memory of one accumulator, its digest included. */
size_t accumulator_size(enum aggregate kind);

void accumulator_fini(struct accumulator *a);
void accumulator_add(struct accumulator *a, enum aggregate kind, double x, int64_t time_ms);
void accumulator_merge(struct accumulator *a, enum aggregate kind, const struct accumulator *other);
/* percent: of a percentile. Null where there is nothing to tell. */
struct value accumulator_result(const struct accumulator *a, enum aggregate kind, double percent);
