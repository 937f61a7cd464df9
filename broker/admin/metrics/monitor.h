#pragma once
/*
 * monitor.h - the node's figures of the last week, and the rates of now.
 *
 *      a thread of its own, once a second ──► rates
 *                           every 10 s ─────► │ 360 samples │ 1440 of a minute │ 1008 of ten minutes │   <data>/monitor
 *                                              an hour        a day              a week
 *
 * The file has a fixed size, about 600 kB, and one sample is written at a time; a node that starts goes on with it. A
 * sample that was not written whole is left out.
 *
 * Threads    start, stop: main. The rest: any.
 */
#include <jansson.h>

#include "broker/lib/base/base.h"

enum monitor_figure {
#define FIGURE(field, kind, metric)      MONITOR_##field,
#define OWN_FIGURE(field, kind, reading) MONITOR_##field,
#include "broker/admin/metrics/monitor.def"
#undef FIGURE
#undef OWN_FIGURE
    MONITOR_FIGURES
};

/* sample_s: dashboard.sample_interval. */
void monitor_start(const char *data_dir, unsigned sample_s);
void monitor_stop(void);

/* Samples of the last so many seconds, oldest first; 0: all. A list. */
json_t *monitor_history(uint64_t latest_s);
void    monitor_clear(void);
/* As it is now: the amount, or for what is counted how much a second, over the last seconds. */
long long monitor_now(enum monitor_figure f);

/* The field is a number of events in the sample's time, not of what there was. */
bool monitor_is_counted(const char *field);

/* Inbound messages dropped since the start, for any reason but the lack of a subscriber. */
long long monitor_rejected_messages(void);

/* Bytes of memory this process uses. */
long long monitor_memory_bytes(void);
