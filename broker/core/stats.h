#pragma once
/*
 * stats.h - gauges under EMQX's names, with their high-water marks.
 *
 * Marks are taken once a second and at each reading, so a shorter peak may be missed. A mark never falls.
 * Thread: any.
 */
#include <stdbool.h>
#include <stddef.h>

struct stat_value {
    const char *name;    /* "connections"; static */
    long long   count;
    long long   max;
    const char *whole;   /* NULL, or the name of the number whose sum over the nodes is this one's for the cluster */
};

size_t stats_count(void);
struct stat_value stats_get(size_t i);
void stats_sample(void);

/* There are other nodes: durable sessions count for this one only while it has them in memory. */
void stats_set_clustered(void);
/* A durable session, or one of its subscriptions, comes into this node's memory (1) or leaves it (-1). */
void stats_add_durable_session(int by);
void stats_add_durable_subscription(int by);
/* The count of "connections". */
long long stats_node_sessions(void);
/* Whether a gauge of metrics.h, such as "topics.count", is one of these. */
bool stats_has_gauge(const char *gauge);
