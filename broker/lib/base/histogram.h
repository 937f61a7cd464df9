#pragma once
/*
 * histogram.h - how long things take, counted in buckets.
 *
 * For what happens some thousand times a second at most: a count is three atomic additions.
 *
 * Threads    any.
 */
#include "broker/lib/base/base.h"

enum histogram {
#define HISTOGRAM(name, dotted, text) HISTOGRAM_##name,
#include "broker/lib/base/histogram.def"
#undef HISTOGRAM
    HISTOGRAM_COUNT
};

struct histogram_info {
    const char *name;    /* "durable.sync" */
    const char *text;
};

#define HISTOGRAM_BUCKETS 15

extern const struct histogram_info histogram_table[HISTOGRAM_COUNT];
/* What the buckets hold at most, in ns; ascending. */
extern const uint64_t histogram_bounds[HISTOGRAM_BUCKETS];

struct histogram_values {
    uint64_t bucket[HISTOGRAM_BUCKETS];    /* so many up to its bound, those of smaller buckets included */
    uint64_t count;
    uint64_t sum_ns;
};

void histogram_add(enum histogram h, uint64_t took_ns);
void histogram_get(enum histogram h, struct histogram_values *out);
