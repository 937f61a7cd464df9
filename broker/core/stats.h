#pragma once
/*
 * stats.h - gauges under EMQX's names, with their high-water marks.
 *
 * Marks are taken once a second, so a peak of less than that may be missed.
 * Thread: stats_get any; stats_sample one.
 */
#include <stddef.h>

struct stat_value {
    const char *name;    /* "connections"; static */
    long long   count;
    long long   max;
};

size_t stats_count(void);
struct stat_value stats_get(size_t i);
void stats_sample(void);
