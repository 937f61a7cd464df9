#pragma once
/*
 * state_memory.h - the account of state that must be in memory and can outlive a connection.
 *
 * All kinds together get half of the node's memory limit. Beyond that, a kind may only grow to a 32nd of the limit, so the
 * kind that fills the share does not block the others. The bytes are estimates from counts and sizes. They do not depend
 * on the traffic, and are the same after a restart.
 *
 * Ask state_memory_admits() before a change is acknowledged. What a log or a snapshot brings is only counted.
 *
 * Threads    any.
 */
#include "broker/lib/base/base.h"
#include "broker/lib/base/status.h"

enum state_kind {
    STATE_RETAINED,
    STATE_DELAYED,
    STATE_OFFLINE_SESSIONS,
    STATE_SUBSCRIPTIONS,
    STATE_DURABLE_FILTERS,
    STATE_USERS,
    STATE_ACL_RULES,
    STATE_BANS,
    STATE_LOOKUP_TABLES,
    STATE_OTHER_TABLES, /* never refused: the node needs them to run, and their features limit them */
    STATE_KINDS,
};

/* Until the first call, everything is admitted. */
void state_memory_set_limit(uint64_t limit_bytes);
void state_memory_add(enum state_kind kind, size_t bytes);
void state_memory_remove(enum state_kind kind, size_t bytes);
/* For a kind whose owner keeps the sum. */
void state_memory_set(enum state_kind kind, size_t bytes);

bool state_memory_has_room(enum state_kind kind, size_t more_bytes);
/* The same, and false is recorded as a refusal. */
MUST_USE bool state_memory_admits(enum state_kind kind, size_t more_bytes);
/* Whether the kind has been refused since the last call. */
bool state_memory_take_refusal(enum state_kind kind);
/* status_text(), or the cause if `st` is the ST_LIMIT of this thread's last refusal. */
const char *state_memory_explain(enum status st);

/* Counts the durable filters that lie in every shard only because the placement is spread (storage/shard/placement.h): their
 * copies on this node, and the shards that have any. */
void state_memory_count_spread_filters(int copies, int shards);
/* How many such filters there are, once they are enough to suggest a fleet; otherwise 0. */
size_t state_memory_costly_filters(void);
#define STATE_COSTLY_FILTERS_ADVICE "a new cluster with durable.shard_levels = 2 stores each of them once"

size_t      state_memory_bytes(enum state_kind kind);
size_t      state_memory_total_bytes(void);
size_t      state_memory_share_bytes(void);
const char *state_kind_name(enum state_kind kind);
