#pragma once
/*
 * metrics.h - counters and gauges, one slot of them per thread.
 *
 * Only its own thread writes a slot, so counting is a plain add; a reader sums
 * the slots and may see a sum a few events old. A gauge is counted up in one
 * slot and down in another: only its sum means something.
 *
 * Threads    metric_add: any thread that called metrics_thread_start(), or any
 *            other thread (they share the one slot of "everybody else", whose
 *            adds are atomic).
 */
#include "broker/lib/base/base.h"

enum metric {
#define METRIC(name, dotted, text) METRIC_##name,
#define GAUGE(name, dotted, text)  METRIC_##name,
#include "broker/lib/base/metrics.def"
#undef METRIC
#undef GAUGE
    METRIC_COUNT
};

struct metric_slot {
    _Alignas(64) atomic_llong value[METRIC_COUNT];
};

struct metric_info {
    const char *name;    /* EMQX's dotted name: "messages.received" */
    const char *text;
    bool        gauge;
};

extern const struct metric_info metric_table[METRIC_COUNT];
extern struct metric_slot       metric_shared_slot;
extern _Thread_local struct metric_slot *metric_own_slot;

/* Gives the calling thread a slot of its own (up to 256; later threads share). */
void metrics_thread_start(void);

static inline void metric_add(enum metric m, long long n)
{
    struct metric_slot *s = metric_own_slot;

    if (LIKELY(s != NULL))
        atomic_store_explicit(&s->value[m], atomic_load_explicit(&s->value[m], memory_order_relaxed) + n,
                              memory_order_relaxed);
    else
        atomic_fetch_add_explicit(&metric_shared_slot.value[m], n, memory_order_relaxed);
}

static inline void metric_inc(enum metric m) { metric_add(m, 1); }
static inline void metric_dec(enum metric m) { metric_add(m, -1); }

/* Sum over all slots. */
long long metric_get(enum metric m);
