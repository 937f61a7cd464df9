/* metrics.c - the slots, and the sum over them. */
#include "broker/lib/base/metrics.h"

#include <stdlib.h>

#define SLOTS_MAX 256

const struct metric_info metric_table[METRIC_COUNT] = {
#define METRIC(name, dotted, text) [METRIC_##name] = { dotted, text, false },
#define GAUGE(name, dotted, text)  [METRIC_##name] = { dotted, text, true },
#include "broker/lib/base/metrics.def"
#undef METRIC
#undef GAUGE
};

struct metric_slot                metric_shared_slot;
_Thread_local struct metric_slot *metric_own_slot;

static struct metric_slot slots[SLOTS_MAX];
static atomic_uint        slots_used;

void metrics_thread_start(void)
{
    unsigned i = atomic_fetch_add_explicit(&slots_used, 1, memory_order_relaxed);

    if (i < SLOTS_MAX)
        metric_own_slot = &slots[i];
    else
        atomic_store_explicit(&slots_used, SLOTS_MAX, memory_order_relaxed);
}

long long metric_get(enum metric m)
{
    unsigned  used = atomic_load_explicit(&slots_used, memory_order_relaxed);
    long long sum = atomic_load_explicit(&metric_shared_slot.value[m], memory_order_relaxed);

    for (unsigned i = 0; i < used && i < SLOTS_MAX; i++)
        sum += atomic_load_explicit(&slots[i].value[m], memory_order_relaxed);
    return sum;
}
