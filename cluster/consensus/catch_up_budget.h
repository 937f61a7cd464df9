#pragma once
/*
 * catch_up_budget.h - how much log a node keeps for the absent members of the groups that it leads.
 *
 * A member that the log no longer reaches needs a snapshot, which costs as much as the whole shard. Kept entries take memory, so
 * they are worth keeping only beside a large store.
 *
 * Threads    any.
 */
#include "broker/lib/base/base.h"

void catch_up_budget_note_store(uint64_t bytes);
/* For all groups together. */
size_t catch_up_budget_bytes(void);
