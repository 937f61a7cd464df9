/* overlap_budget.c - see overlap_budget.h. */
#include "broker/core/routing/overlap_budget.h"

enum {
    BUDGET_MATCHES = 16384, /* a few milliseconds of work */
    MATCHES_LAG_MAX = 45,   /* a pause of two seconds */
    BUDGET_MESSAGES = 16,   /* half of the default inflight window */
    MESSAGES_LAG_MAX = 5,   /* 25 ms: many publishers exceed this budget with one message each */
    TIGHT_MS = 1000,
    SURPLUS_MS = 100,
};

static _Thread_local size_t turn_matches, turn_messages;
static atomic_size_t        waiting_matches, waiting_messages;
static _Atomic uint64_t     tight_until_ms, surplus_until_ms, paced_until_ms;

static size_t current_matches(void)
{
    return max_size(turn_matches, atomic_load_explicit(&waiting_matches, memory_order_relaxed));
}

static size_t current_messages(void)
{
    return max_size(turn_messages, atomic_load_explicit(&waiting_messages, memory_order_relaxed));
}

/* Matches do not show how many clients share those filters. A subscriber beside them gets one window of messages in each turn, and its
 * queue would overflow if a turn had more. */
static size_t lag_of_messages(uint64_t now_ms)
{
    bool has_surplus = now_ms < atomic_load_explicit(&surplus_until_ms, memory_order_relaxed);

    return has_surplus ? min_size(current_messages() / BUDGET_MESSAGES, MESSAGES_LAG_MAX) : 0;
}

void overlap_budget_spend(unsigned matches, uint64_t now_ms)
{
    assert(matches >= OVERLAP_MIN_FILTERS);
    turn_matches += matches;
    turn_messages++;
    if (current_matches() >= BUDGET_MATCHES / 2)
        atomic_store_explicit(&tight_until_ms, now_ms + TIGHT_MS, memory_order_relaxed);
    if (lag_of_messages(now_ms) > 0)
        atomic_store_explicit(&paced_until_ms, now_ms + SURPLUS_MS, memory_order_relaxed);
}

void overlap_budget_posted(unsigned matches)
{
    atomic_fetch_add_explicit(&waiting_matches, matches, memory_order_relaxed);
    atomic_fetch_add_explicit(&waiting_messages, 1, memory_order_relaxed);
}

void overlap_budget_delivered(unsigned matches)
{
    atomic_fetch_sub_explicit(&waiting_matches, matches, memory_order_relaxed);
    atomic_fetch_sub_explicit(&waiting_messages, 1, memory_order_relaxed);
}

/* Pauses keep the matches of a turn low, although the overload goes on. */
bool overlap_budget_is_tight(uint64_t now_ms)
{
    bool is_paced = now_ms < atomic_load_explicit(&paced_until_ms, memory_order_relaxed);

    return is_paced || now_ms < atomic_load_explicit(&tight_until_ms, memory_order_relaxed);
}

void overlap_budget_note_surplus(unsigned surplus, unsigned copies, uint64_t now_ms)
{
    assert(surplus <= copies);
    if (surplus > copies / 2)
        atomic_store_explicit(&surplus_until_ms, now_ms + SURPLUS_MS, memory_order_relaxed);
}

/* Each source still sends one message per pause, so the pause must grow faster than the backlog. */
unsigned overlap_budget_pause_ms(uint64_t now_ms)
{
    size_t   lag_of_matches = min_size(current_matches() / BUDGET_MATCHES, MATCHES_LAG_MAX);
    unsigned lag = (unsigned)max_size(lag_of_matches, lag_of_messages(now_ms));

    return lag * lag;
}

void overlap_budget_turn_end(void)
{
    turn_matches = turn_messages = 0;
}
