#pragma once
/*
 * repair_limits.h - turns one size limit for the whole repair stream into the limits of its shards.
 *
 * Near the limit, the retention period is shortened step by step, so the oldest messages go first, whichever shard has them. The
 * size limit of a shard follows the largest one, and drops messages only if they arrive faster than that.
 *
 * Threads    any. Nothing here has state.
 */
#include "broker/core/durable/stream/collection_survey.h"

uint64_t repair_limits_used_bytes(const struct survey *s);
/* The next max_shard_message_bytes. It grows by about half at most, so a shard that was full still looks so to the next survey. */
uint64_t repair_limits_shard_bytes(const struct survey *s, uint64_t allowed_bytes, uint64_t current_bytes);
/* The longest retention period that the size allows now, or UINT64_MAX. `now_ms` is store time. */
uint64_t repair_limits_retention_ms(const struct survey *s, uint64_t allowed_bytes, uint64_t now_ms);
