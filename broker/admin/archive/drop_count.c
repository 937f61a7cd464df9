/* drop_count.c - see drop_count.h. */
#include "broker/admin/archive/drop_count.h"

#include "bridge/queue/sink.h"
#include "broker/lib/base/metrics.h"

static void add_dropped_records(void *count, struct sink *s)
{
    *(uint64_t *)count += atomic_load(&s->dropped_queue_full) + atomic_load(&s->dropped_expired);
}

uint64_t drop_count_total(void)
{
    static const enum metric counters[] = { METRIC_DURABLE_TRIMMED_RETENTION, METRIC_DURABLE_TRIMMED_QUOTA,
                                            METRIC_DURABLE_TRIMMED_QUEUE_FULL, METRIC_STREAMS_DROPPED_QUOTA,
                                            METRIC_MQ_DROPPED };
    uint64_t                 count = 0;

    for (size_t i = 0; i < ARRAY_LEN(counters); i++)
        count += (uint64_t)metric_get(counters[i]);
    sinks_each(add_dropped_records, &count);
    return count;
}
