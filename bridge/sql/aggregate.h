#pragma once
/*
 * aggregate.h - many numbers as a few: count, sum, average, ... of a window.
 *
 * An accumulator takes numbers one by one, or all of another one, so that windows that overlap share their parts. Percentiles
 * are exact up to DIGEST_SIZE numbers; beyond, neighbours are merged (a t-digest): the tails stay sharp, and the middle is
 * off by about one in a hundred.
 *
 * Ownership  accumulator_fini() frees what it holds. Threads: none of its own.
 */
#include "broker/lib/base/cursor.h"
#include "broker/lib/expr/expression.h"

/* New kinds go to the end, because sql_shape.c hashes the numbers. */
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
    AGGREGATE_FIRST_VALUE,   /* of any type, by time */
    AGGREGATE_LAST_VALUE,
    AGGREGATE_INCREASE,      /* these two are sums of amounts that the caller derives from consecutive messages */
    AGGREGATE_TIME_IN_STATE,
    AGGREGATE_COUNT_DISTINCT,
    AGGREGATE_COLLECT,       /* the values themselves, by time */
    AGGREGATES
};

#define DIGEST_SIZE 128u

/* The bounds of collect(). Beyond them it keeps the earliest values. */
enum { COLLECT_DEFAULT_COUNT = 10000, COLLECT_MAX_COUNT = 100000, COLLECT_MAX_BYTES = 4 * 1024 * 1024 };

struct accumulator {
    uint64_t       count;
    double         sum, mean, squares;    /* squares: of the distances from the mean */
    double         min, max, first, last;
    int64_t        first_ms, last_ms;
    bool           fractions;             /* not all were whole and below 2^53 */
    bool           is_heap;               /* collected values wait for accumulator_sort_collected() */
    uint32_t       extra_len;             /* bytes */
    void *
        extra; /* a digest; the sorted IDs of distinct values; a text; the first or last value as a record; or the collected values */
};

/* By name, whatever its case; AGGREGATES: it is none. */
enum aggregate aggregate_find(struct view name);

static inline bool aggregate_keeps_value(enum aggregate kind)
{
    return kind == AGGREGATE_FIRST_VALUE || kind == AGGREGATE_LAST_VALUE;
}

static inline bool aggregate_carries_value(enum aggregate kind)
{
    return kind == AGGREGATE_INCREASE || kind == AGGREGATE_TIME_IN_STATE;
}

static inline bool aggregate_takes_number(enum aggregate kind)
{
    return kind != AGGREGATE_COUNT && kind != AGGREGATE_COUNT_DISTINCT && kind != AGGREGATE_TIME_IN_STATE &&
           kind != AGGREGATE_COLLECT && !aggregate_keeps_value(kind);
}

/* Its result is an integer, or depends on the last digits of one. */
static inline bool aggregate_needs_all_digits(enum aggregate kind)
{
    return kind == AGGREGATE_SUM || kind == AGGREGATE_MIN || kind == AGGREGATE_MAX || kind == AGGREGATE_CHANGE ||
           kind == AGGREGATE_RATE || kind == AGGREGATE_INCREASE;
}

/* The text counts only while there is no number. */
static inline bool aggregate_takes_text(enum aggregate kind)
{
    return kind == AGGREGATE_MIN || kind == AGGREGATE_MAX;
}

void accumulator_fini(struct accumulator *a);
void accumulator_add(struct accumulator *a, enum aggregate kind, double x, int64_t time_ms);
/* For the kinds that keep a value. `record` is as record.h has it. */
void accumulator_add_value(struct accumulator *a, enum aggregate kind, struct view record, int64_t time_ms);
/* For min() and max(); `text` is not empty. */
void accumulator_add_text(struct accumulator *a, enum aggregate kind, struct view text);
void accumulator_add_distinct(struct accumulator *a, int64_t id);
/* For collect(). Values of equal time stay in the order of these calls. */
void accumulator_collect(struct accumulator *a, struct view record, int64_t time_ms, size_t max_count);
/* Whether accumulator_collect() has left out values. They are later than all that it has. */
static inline bool accumulator_is_cut(const struct accumulator *a)
{
    return a->sum > 0;
}
/* Puts the collected values into `extra` in the order of their times. It must precede any reading of them. */
void accumulator_sort_collected(struct accumulator *a);
/* Removes the last collected value from *rest, which begins as `extra`, and returns its record. */
struct view collected_take_last(struct view *rest, int64_t *time_ms);
/* Of two values with the same time, `other` has the later one. */
void accumulator_merge(struct accumulator *a, enum aggregate kind, const struct accumulator *other);
/* percent: of a percentile. Null where there is nothing to tell. Not for the kinds that keep values. A text lies in `a`. */
struct value accumulator_result(const struct accumulator *a, enum aggregate kind, double percent);
/* Whether the result is an integer that has lost digits, or a sum beyond the range of a float. */
bool accumulator_has_overflowed(const struct accumulator *a, enum aggregate kind);

void accumulator_save(struct accumulator *a, struct buffer *out);
/* Into one that is all zero. False: damaged. */
MUST_USE bool accumulator_load(struct accumulator *a, enum aggregate kind, struct cursor *c);
