/* otel_metrics.c - counters, gauges and histograms under the names GET /metrics and /stats have. */
#include <stdio.h>
#include <string.h>

#include "broker/core/stats.h"
#include "broker/feature/monitoring/otel.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/histogram.h"
#include "broker/lib/base/metrics.h"

enum { CUMULATIVE = 2 };    /* aggregationTemporality */

/* Where EMQX calls it otherwise. */
static const char *name_of(enum metric m)
{
    return m == METRIC_MESSAGES_DROPPED_AWAIT_PUBREL_TIMEOUT ? "messages.dropped.expired"
           : m == METRIC_PACKETS_CONNECT_RECEIVED            ? "packets.connect"
                                                             : metric_table[m].name;
}

static json_t *point(long long value, uint64_t from_us, uint64_t now_us)
{
    return json_pack("{s:o, s:o, s:o}", "startTimeUnixNano", otel_time(from_us), "timeUnixNano", otel_time(now_us),
                     "asInt", json_sprintf("%lld", value));
}

static json_t *gauge(const char *name, const char *text, long long value, uint64_t from_us, uint64_t now_us)
{
    return json_pack("{s:s, s:s, s:{s:[o]}}", "name", name, "description", text, "gauge", "dataPoints",
                     point(value, from_us, now_us));
}

static json_t *counter(enum metric m, uint64_t from_us, uint64_t now_us)
{
    return json_pack("{s:s, s:s, s:{s:[o], s:i, s:b}}", "name", name_of(m), "description", metric_table[m].text, "sum",
                     "dataPoints", point(metric_get(m), from_us, now_us), "aggregationTemporality", (int)CUMULATIVE,
                     "isMonotonic", 1);
}

/* Its buckets are not summed up, and have one more than there are bounds. */
static json_t *histogram(enum histogram h, uint64_t from_us, uint64_t now_us)
{
    struct histogram_values v;
    json_t                 *counts = json_array();
    json_t                 *bounds = json_array();
    uint64_t                before = 0;

    histogram_get(h, &v);
    for (unsigned i = 0; i < HISTOGRAM_BUCKETS; i++) {
        (void)json_array_append_new(bounds, json_real((double)histogram_bounds[i] / 1e9));
        (void)json_array_append_new(counts, json_sprintf("%llu", (unsigned long long)(v.bucket[i] - before)));
        before = v.bucket[i];
    }
    (void)json_array_append_new(counts, json_sprintf("%llu", (unsigned long long)(v.count - before)));
    return json_pack("{s:s, s:s, s:s, s:{s:[{s:o, s:o, s:o, s:f, s:o, s:o}], s:i}}", "name", histogram_table[h].name,
                     "description", histogram_table[h].text, "unit", "s", "histogram", "dataPoints",
                     "startTimeUnixNano", otel_time(from_us), "timeUnixNano", otel_time(now_us), "count",
                     json_sprintf("%llu", (unsigned long long)v.count), "sum", (double)v.sum_ns / 1e9, "bucketCounts",
                     counts, "explicitBounds", bounds, "aggregationTemporality", (int)CUMULATIVE);
}

json_t *otel_metrics(uint64_t started_unix_us)
{
    uint64_t now_us = clock_unix_us();
    json_t  *all = json_array();
    char     name[96];

    for (size_t i = 0; i < stats_count(); i++) {
        struct stat_value v = stats_get(i);

        (void)snprintf(name, sizeof(name), "%s.count", v.name);
        (void)json_array_append_new(all, gauge(name, "Current number.", v.count, started_unix_us, now_us));
        (void)snprintf(name, sizeof(name), "%s.max", v.name);
        (void)json_array_append_new(all,
                                    gauge(name, "Highest number since the start.", v.max, started_unix_us, now_us));
    }
    for (unsigned i = 0; i < METRIC_COUNT; i++) {
        enum metric m = (enum metric)i;

        if (!metric_table[i].gauge)
            (void)json_array_append_new(all, counter(m, started_unix_us, now_us));
        else if (!stats_has_gauge(metric_table[i].name))
            (void)json_array_append_new(
                all, gauge(metric_table[i].name, metric_table[i].text, metric_get(m), started_unix_us, now_us));
    }
    for (unsigned i = 0; i < HISTOGRAM_COUNT; i++)
        (void)json_array_append_new(all, histogram((enum histogram)i, started_unix_us, now_us));
    return all;
}
