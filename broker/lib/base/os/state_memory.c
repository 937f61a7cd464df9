/* state_memory.c - see state_memory.h. */
#include "broker/lib/base/os/state_memory.h"

enum { SHARE_PARTS = 2, RESERVE_PARTS = 32, SET_STEP_BYTES = 4 * KIB, COSTLY_FILTERS_MIN = 1000 };

static atomic_size_t      limit = SIZE_MAX;
static atomic_size_t      used[STATE_KINDS];
static atomic_bool        is_refused[STATE_KINDS];
static atomic_long        spread_copies, spread_shards;
static _Thread_local bool thread_was_refused;

void state_memory_set_limit(uint64_t limit_bytes)
{
    atomic_store_explicit(&limit, clamp_to_size(limit_bytes), memory_order_relaxed);
}

void state_memory_add(enum state_kind kind, size_t bytes)
{
    atomic_fetch_add_explicit(&used[kind], bytes, memory_order_relaxed);
}

void state_memory_remove(enum state_kind kind, size_t bytes)
{
    assert(state_memory_bytes(kind) >= bytes);
    atomic_fetch_sub_explicit(&used[kind], bytes, memory_order_relaxed);
}

/* Small changes are not written, because all workers read this cache line. */
void state_memory_set(enum state_kind kind, size_t bytes)
{
    if (bytes / SET_STEP_BYTES != state_memory_bytes(kind) / SET_STEP_BYTES)
        atomic_store_explicit(&used[kind], bytes, memory_order_relaxed);
}

void state_memory_count_spread_filters(int copies, int shards)
{
    atomic_fetch_add_explicit(&spread_copies, copies, memory_order_relaxed);
    atomic_fetch_add_explicit(&spread_shards, shards, memory_order_relaxed);
}

size_t state_memory_costly_filters(void)
{
    long shards = atomic_load_explicit(&spread_shards, memory_order_relaxed);
    long count = shards > 0 ? atomic_load_explicit(&spread_copies, memory_order_relaxed) / shards : 0;

    return count >= COSTLY_FILTERS_MIN ? (size_t)count : 0;
}

size_t state_memory_bytes(enum state_kind kind)
{
    assert(kind < STATE_KINDS);
    return atomic_load_explicit(&used[kind], memory_order_relaxed);
}

size_t state_memory_total_bytes(void)
{
    size_t total = 0;

    for (enum state_kind kind = 0; kind < STATE_KINDS; kind++)
        total += state_memory_bytes(kind);
    return total;
}

size_t state_memory_share_bytes(void)
{
    return atomic_load_explicit(&limit, memory_order_relaxed) / SHARE_PARTS;
}

bool state_memory_has_room(enum state_kind kind, size_t more_bytes)
{
    size_t reserve = atomic_load_explicit(&limit, memory_order_relaxed) / RESERVE_PARTS;

    return kind == STATE_OTHER_TABLES || state_memory_bytes(kind) + more_bytes <= reserve ||
           state_memory_total_bytes() + more_bytes <= state_memory_share_bytes();
}

bool state_memory_admits(enum state_kind kind, size_t more_bytes)
{
    thread_was_refused = !state_memory_has_room(kind, more_bytes);
    if (thread_was_refused)
        atomic_store_explicit(&is_refused[kind], true, memory_order_relaxed);
    return !thread_was_refused;
}

bool state_memory_take_refusal(enum state_kind kind)
{
    return atomic_exchange_explicit(&is_refused[kind], false, memory_order_relaxed);
}

const char *state_memory_explain(enum status st)
{
    bool is_cause = st == ST_LIMIT && thread_was_refused;

    thread_was_refused = false;
    return is_cause ? "stored state has filled its half of memory_guard.limit" : status_text(st);
}

const char *state_kind_name(enum state_kind kind)
{
    static const char *const names[STATE_KINDS] = {
        [STATE_RETAINED] = "retained",
        [STATE_DELAYED] = "delayed",
        [STATE_OFFLINE_SESSIONS] = "offline_sessions",
        [STATE_SUBSCRIPTIONS] = "subscriptions",
        [STATE_DURABLE_FILTERS] = "durable_filters",
        [STATE_USERS] = "users",
        [STATE_ACL_RULES] = "acl_rules",
        [STATE_BANS] = "bans",
        [STATE_LOOKUP_TABLES] = "lookup_tables",
        [STATE_OTHER_TABLES] = "other_tables",
    };

    assert(kind < STATE_KINDS);
    return names[kind];
}
