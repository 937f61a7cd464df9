#pragma once
/*
 * window_memory.h - how much memory the state of one rule may use.
 *
 * Threads    any.
 */
#include "broker/lib/base/base.h"

struct engine_status;

/* `setting` is rule_engine.max_window_memory. With auto, states grow until half of memory_guard.limit is in use, which is before
 * clients have to give way. The answer changes seldom, because each change is a record in the rule's input. */
uint64_t window_memory_limit(uint64_t setting, const struct engine_status *state);
