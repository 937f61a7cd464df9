#pragma once
/*
 * repair_limits.h - turns one size limit for the whole repair stream into the limits of its shards.
 *
 * Near the limit, the retention period is shortened step by step, so the oldest messages go first, whichever shard has them. Any
 * shard may grow to the whole limit if the disk has room. The largest shards are cut once all together are above it, which happens
 * if messages arrive faster than the steps drop them, or if one step would drop too many.
 *
 * Threads    any. Nothing here has state.
 */
#include "broker/core/durable/stream/collection_survey.h"

uint64_t repair_limits_used_bytes(const struct survey *s);
/* The next max_shard_message_bytes. It grows by about half at most, so a shard that was full still looks so to the next survey. */
uint64_t repair_limits_shard_bytes(const struct survey *s, uint64_t allowed_bytes, uint64_t disk_bytes,
                                   uint64_t current_bytes);
/* The Unix time before which the next step would drop the messages; 0: the stream is not near its limit. */
uint64_t repair_limits_next_cut_ms(const struct survey *s, uint64_t allowed_bytes, uint64_t now_ms);
/* Whether the stream is still nearly full without the messages before the survey's `from_us`. */
bool repair_limits_cut_is_small(const struct survey *s, uint64_t allowed_bytes);
