#pragma once
/*
 * topic_metrics.h - messages of single topics, counted apart: those that the setting topic_metrics names.
 *
 * Threads    any.
 */
#include "broker/lib/base/view.h"

#define TOPIC_METRICS_MAX 512

enum topic_metric {
    TOPIC_IN,
    TOPIC_OUT,
    TOPIC_QOS0_IN,
    TOPIC_QOS0_OUT,
    TOPIC_QOS1_IN,
    TOPIC_QOS1_OUT,
    TOPIC_QOS2_IN,
    TOPIC_QOS2_OUT,
    TOPIC_DROPPED,
    TOPIC_METRIC_KINDS
};
extern const char *const topic_metric_names[TOPIC_METRIC_KINDS];    /* "messages.in", "messages.qos0.in" ... */

struct topic_figures {
    const char *topic;
    uint64_t    created_unix_ms;
    uint64_t    reset_unix_ms;                   /* 0: never */
    uint64_t    count[TOPIC_METRIC_KINDS];
    double      rate[TOPIC_METRIC_KINDS];        /* per second, over the last five */
};

/* Calls fn for each topic; the figures are good during the call. */
void topic_metrics_each(void (*fn)(const struct topic_figures *f, void *arg), void *arg);
/* Counts from zero again: one topic, or all (NULL). False: no such topic. */
MUST_USE bool topic_metrics_reset(const char *topic);
