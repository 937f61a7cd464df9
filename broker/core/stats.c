/* stats.c - reads the gauges of stats.def and remembers the most there were. */
#include "broker/core/stats.h"

#include "broker/lib/base/metrics.h"

struct row {
    const char *name;
    enum metric gauge;
};

static const struct row rows[] = {
#define STAT(name, gauge) { name, METRIC_##gauge },
#include "broker/core/stats.def"
#undef STAT
};

static atomic_llong marks[ARRAY_LEN(rows)];

static long long now(const struct row *r)
{
    return metric_get(r->gauge);
}

size_t stats_count(void)
{
    return ARRAY_LEN(rows);
}

struct stat_value stats_get(size_t i)
{
    struct stat_value v = { rows[i].name, now(&rows[i]), atomic_load_explicit(&marks[i], memory_order_relaxed) };

    while (v.count > v.max && !atomic_compare_exchange_weak(&marks[i], &v.max, v.count)) {}
    if (v.count > v.max)
        v.max = v.count;
    return v;
}

void stats_sample(void)
{
    for (size_t i = 0; i < ARRAY_LEN(rows); i++)
        (void)stats_get(i);
}
