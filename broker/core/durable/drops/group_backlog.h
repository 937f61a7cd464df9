#pragma once
/*
 * group_backlog.h - counts and reports the stored backlog of a shared group whose last member has left.
 *
 * The leader of each shard reports its index when that is removed. Every message is counted as "no_member"; the first 1,000, or
 * 1 MiB, of an index also raise an event.
 *
 * Threads    state.
 */
#include <stdint.h>

struct durable;
struct shard;

void group_backlog_report(struct durable *d, struct shard *s, uint64_t fid);
