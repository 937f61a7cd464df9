#pragma once
/* disk_watch.h - gauges and alarms about the store's volume, and when it counts as filling. */
#include "storage/db/disk_reserve.h"

struct broker;

/* Once a second. Thread: node_tick. */
void disk_watch_tick(struct broker *b);

struct disk_sample {
    uint64_t at_ms; /* monotonic */
    uint64_t held_bytes;
};

/* All zero at first. */
struct disk_trend {
    struct disk_sample older, newer;
};

/* Takes a sample, and returns the time until the reserve is reached; UINT64_MAX: the store does not grow. */
uint64_t disk_trend_seconds_left(struct disk_trend *t, struct disk_account account, uint64_t now_ms);
/* The store has a tenth of its space and six hours left, or half of it and a week. A small store counts only if backlogs or
 * transferred files, the `waiting_bytes`, make it grow. */
bool disk_is_filling(struct disk_account account, uint64_t waiting_bytes, uint64_t seconds_left, bool was_filling);
/* In this run, or in an earlier one whose damaged parts were still kept at the start. Thread: any. */
bool disk_watch_has_seen_damage(void);
