/* aggregate.c - see aggregate.h. */
#include "bridge/sql/aggregate.h"

#include <math.h>
#include <stdlib.h>
#include <strings.h>

#include "broker/lib/base/mem.h"

/* ---- percentiles: numbers in order, and of how many each is the mean ---- */

struct centroid {
    double mean, weight;
};

struct digest {
    double          total;
    uint32_t        count;
    struct centroid all[DIGEST_SIZE];
};

/* Merges neighbours: few at the ends, many in the middle. The smaller `parts`, the fewer remain. */
static void compress(struct digest *d, double parts)
{
    double   before = 0;    /* weight of those that are done */
    uint32_t to = 0;

    for (uint32_t i = 1; i < d->count; i++) {
        struct centroid *last = &d->all[to], next = d->all[i];
        double           weight = last->weight + next.weight, q = (before + weight / 2) / d->total;

        if (weight <= 4 * d->total * q * (1 - q) / parts) {
            last->mean += (next.mean - last->mean) * next.weight / weight;
            last->weight = weight;
            continue;
        }
        before += last->weight;
        d->all[++to] = next;
    }
    d->count = to + 1;
}

static void digest_add(struct digest *d, double mean, double weight)
{
    uint32_t low = 0, high;

    for (double parts = DIGEST_SIZE; d->count == DIGEST_SIZE; parts /= 2)
        compress(d, parts);
    for (high = d->count; low < high;) {
        uint32_t middle = (low + high) / 2;

        if (d->all[middle].mean < mean)
            low = middle + 1;
        else
            high = middle;
    }
    memmove(&d->all[low + 1], &d->all[low], (d->count - low) * sizeof(d->all[0]));
    d->all[low] = (struct centroid){ mean, weight };
    d->count++;
    d->total += weight;
}

/* Between the two that stand around it. A centroid stands in the middle of what it was made of. */
static double digest_at(const struct digest *d, double percent)
{
    double rank = percent / 100 * (d->total - 1), before = 0, place = 0, last_place = 0;

    for (uint32_t i = 0; i < d->count; i++) {
        place = before + (d->all[i].weight - 1) / 2;
        if (place >= rank)
            return i == 0 || place == last_place ? d->all[i].mean
                                                 : d->all[i - 1].mean + (d->all[i].mean - d->all[i - 1].mean) *
                                                                            (rank - last_place) / (place - last_place);
        last_place = place;
        before += d->all[i].weight;
    }
    return d->all[d->count - 1].mean;
}

/* ---- accumulators ---- */

enum aggregate aggregate_find(struct view name)
{
    static const char *const names[] = {
        [AGGREGATE_COUNT] = "count",
        [AGGREGATE_SUM] = "sum",
        [AGGREGATE_AVG] = "avg",
        [AGGREGATE_MIN] = "min",
        [AGGREGATE_MAX] = "max",
        [AGGREGATE_STDDEV] = "stddev",
        [AGGREGATE_PERCENTILE] = "percentile",
        [AGGREGATE_CHANGE] = "change",
        [AGGREGATE_RATE] = "rate",
    };
    int i = 0;

    while (i < AGGREGATES && !(strlen(names[i]) == name.len && strncasecmp(names[i], name.p, name.len) == 0))
        i++;
    return (enum aggregate)i;
}

size_t accumulator_size(enum aggregate kind)
{
    return sizeof(struct accumulator) + (kind == AGGREGATE_PERCENTILE ? sizeof(struct digest) : 0);
}

void accumulator_fini(struct accumulator *a)
{
    free(a->digest);
    a->digest = NULL;
}

static struct digest *digest_of(struct accumulator *a)
{
    if (!a->digest)
        a->digest = mem_zalloc(sizeof(*a->digest));
    return a->digest;
}

void accumulator_add(struct accumulator *a, enum aggregate kind, double x, int64_t time_ms)
{
    struct accumulator one = { .count = 1,
                               .sum = x,
                               .mean = x,
                               .min = x,
                               .max = x,
                               .first = x,
                               .last = x,
                               .first_ms = time_ms,
                               .last_ms = time_ms,
                               .fractions = x != floor(x) };

    accumulator_merge(a, kind, &one);
    if (kind == AGGREGATE_PERCENTILE)
        digest_add(digest_of(a), x, 1);
}

/* Mean and squares as Chan has them: no two large sums are subtracted. */
void accumulator_merge(struct accumulator *a, enum aggregate kind, const struct accumulator *other)
{
    double n = (double)a->count, m = (double)other->count, apart = other->mean - a->mean;

    if (other->count == 0)
        return;
    a->squares += other->squares + (a->count ? apart * apart * n * m / (n + m) : 0);
    a->mean = a->count ? a->mean + apart * m / (n + m) : other->mean;
    a->min = a->count && a->min < other->min ? a->min : other->min;
    a->max = a->count && a->max > other->max ? a->max : other->max;
    if (a->count == 0 || other->first_ms < a->first_ms) {
        a->first = other->first;
        a->first_ms = other->first_ms;
    }
    if (a->count == 0 || other->last_ms >= a->last_ms) {
        a->last = other->last;
        a->last_ms = other->last_ms;
    }
    a->sum += other->sum;
    a->fractions |= other->fractions;
    a->count += other->count;
    for (uint32_t i = 0; kind == AGGREGATE_PERCENTILE && other->digest && i < other->digest->count; i++)
        digest_add(digest_of(a), other->digest->all[i].mean, other->digest->all[i].weight);
}

/* Whole where all that was counted was. */
static struct value number(const struct accumulator *a, double x)
{
    if (!a->fractions && fabs(x) < 9e15)
        return value_int((int64_t)x);
    return isfinite(x) ? value_float(x) : (struct value){ .type = VALUE_NULL };
}

struct value accumulator_result(const struct accumulator *a, enum aggregate kind, double percent)
{
    static const struct value null = { .type = VALUE_NULL };

    if (kind == AGGREGATE_COUNT)
        return value_int((int64_t)a->count);
    if (a->count == 0)
        return null;
    switch (kind) {
    case AGGREGATE_SUM:        return number(a, a->sum);
    case AGGREGATE_MIN:        return number(a, a->min);
    case AGGREGATE_MAX:        return number(a, a->max);
    case AGGREGATE_AVG:        return value_float(a->mean);
    case AGGREGATE_STDDEV:     return a->count > 1 ? value_float(sqrt(a->squares / (double)(a->count - 1))) : null;
    case AGGREGATE_PERCENTILE: return value_float(digest_at(a->digest, percent));
    case AGGREGATE_CHANGE:     return number(a, a->last - a->first);
    default:                   break;
    }
    if (a->last_ms == a->first_ms)
        return null;
    return value_float((a->last - a->first) * 1000 / (double)(a->last_ms - a->first_ms));
}
