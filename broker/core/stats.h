#pragma once
/*
 * stats.h - gauges under EMQX's names, with their high-water marks.
 *
 * Marks are taken once a second and at each reading, so a shorter peak may be missed. A mark never falls.
 * Thread: any.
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
