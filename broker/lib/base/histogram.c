/* histogram.c - see histogram.h. */
#include "broker/lib/base/histogram.h"

#define US 1000u
#define MS (1000u * US)

const struct histogram_info histogram_table[HISTOGRAM_COUNT] = {
#define HISTOGRAM(name, dotted, text) [HISTOGRAM_##name] = { dotted, text },
#include "broker/lib/base/histogram.def"
#undef HISTOGRAM
};

const uint64_t histogram_bounds[HISTOGRAM_BUCKETS] = {
    50 * US, 100 * US, 250 * US, 500 * US, 1 * MS,   2500 * US, 5 * MS,   10 * MS,
    25 * MS, 50 * MS,  100 * MS, 250 * MS, 500 * MS, 1000 * MS, 2500 * MS,
};

static struct {
    atomic_ullong bucket[HISTOGRAM_BUCKETS + 1];    /* the last: above all bounds */
    atomic_ullong sum_ns;
} counted[HISTOGRAM_COUNT];

void histogram_add(enum histogram h, uint64_t took_ns)
{
    unsigned i = 0;

    while (i < HISTOGRAM_BUCKETS && took_ns > histogram_bounds[i])
        i++;
    (void)atomic_fetch_add_explicit(&counted[h].bucket[i], 1, memory_order_relaxed);
    (void)atomic_fetch_add_explicit(&counted[h].sum_ns, took_ns, memory_order_relaxed);
}

void histogram_get(enum histogram h, struct histogram_values *out)
{
    uint64_t n = 0;

    for (unsigned i = 0; i < HISTOGRAM_BUCKETS; i++) {
        n += atomic_load_explicit(&counted[h].bucket[i], memory_order_relaxed);
        out->bucket[i] = n;
    }
    out->count = n + atomic_load_explicit(&counted[h].bucket[HISTOGRAM_BUCKETS], memory_order_relaxed);
    out->sum_ns = atomic_load_explicit(&counted[h].sum_ns, memory_order_relaxed);
}
