/* stats.c - reads the gauges of stats.def and remembers the most there were. */
#include "broker/core/stats.h"

#include <string.h>

#include "broker/lib/base/metrics.h"

struct row {
    const char *name;
    enum metric gauge;
    const char *whole;
};

static const struct row rows[] = {
#define STAT(name, gauge)             { name, METRIC_##gauge, NULL },
#define NODE_STAT(name, gauge, whole) { name, METRIC_##gauge, whole },
#include "broker/core/stats.def"
#undef STAT
#undef NODE_STAT
};

static atomic_llong marks[ARRAY_LEN(rows)];
static atomic_llong durable_sessions_here, durable_subscriptions_here;
static atomic_bool  is_clustered;

void stats_set_clustered(void)
{
    atomic_store(&is_clustered, true);
}

void stats_add_durable_session(int by)
{
    atomic_fetch_add_explicit(&durable_sessions_here, by, memory_order_relaxed);
}

void stats_add_durable_subscription(int by)
{
    atomic_fetch_add_explicit(&durable_subscriptions_here, by, memory_order_relaxed);
}

/* The two gauges are read one after the other, so their difference can be off for a moment. */
static long long own_part(enum metric all, enum metric durable, const atomic_llong *durable_here)
{
    long long count = metric_get(all);

    if (atomic_load(&is_clustered))
        count += atomic_load_explicit(durable_here, memory_order_relaxed) - metric_get(durable);
    return count > 0 ? count : 0;
}

long long stats_node_sessions(void)
{
    return own_part(METRIC_SESSIONS_COUNT, METRIC_DURABLE_SESSIONS_COUNT, &durable_sessions_here);
}

static long long now(const struct row *r)
{
    if (!r->whole)
        return metric_get(r->gauge);
    if (r->gauge == METRIC_SESSIONS_COUNT)
        return stats_node_sessions();
    return own_part(METRIC_SUBSCRIPTIONS_COUNT, METRIC_DURABLE_SUBSCRIPTIONS_COUNT, &durable_subscriptions_here);
}

size_t stats_count(void)
{
    return ARRAY_LEN(rows);
}

struct stat_value stats_get(size_t i)
{
    struct stat_value v = { rows[i].name, now(&rows[i]), atomic_load_explicit(&marks[i], memory_order_relaxed), rows[i].whole };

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

bool stats_has_gauge(const char *gauge)
{
    for (size_t i = 0; i < stats_count(); i++) {
        size_t len = strlen(stats_get(i).name);

        if (strncmp(gauge, stats_get(i).name, len) == 0 && strcmp(gauge + len, ".count") == 0)
            return true;
    }
    return false;
}
