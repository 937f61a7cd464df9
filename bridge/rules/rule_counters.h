#pragma once
/*
 * rule_counters.h - what EMQX counts for a rule, and how often it matched each second.
 *
 * Ownership  by references: the counters of an identifier outlive a reload of the rules.
 * Threads    counting: any. rule_counters_sample(): worker 0.
 */
#include <jansson.h>

#include "bridge/rules/rule_failures.h"
#include "broker/lib/base/pace.h"

enum rule_counter {
    RULE_MATCHED,
    RULE_PASSED,
    RULE_FAILED_EXCEPTION,
    RULE_FAILED_NO_RESULT,
    RULE_ACTIONS_SUCCESS,
    RULE_ACTIONS_FAILED,
    RULE_ACTIONS_NO_ROOM,
    RULE_ACTIONS_OUT_OF_SERVICE,
    RULE_ACTIONS_DISCARDED,
    RULE_WINDOWS_LATE,    /* messages that a rule with state left out */
    RULE_WINDOWS_FULL,
    RULE_RESULTS_INCOMPLETE,
    RULE_MISMATCHES,    /* comparisons of a number with something that is none */
    RULE_COUNTERS
};

#define RULE_SLOTS 8u    /* workers do not count in each other's cache lines; the last is for all that came too late */

struct rule_slot {
    _Alignas(64) atomic_ullong value[RULE_COUNTERS];
};

enum rule_alarm { RULE_ALARM_FAILING, RULE_ALARM_DROPPING, RULE_ALARMS };

/* Thread: worker 0. */
struct rule_alarm_watch {
    uint64_t losses;      /* at the last sample */
    uint64_t until_ms;    /* monotonic; the alarm is active until then */
    uint64_t text_hash;   /* of the statement at the last sample */
};

struct rule_counters {
    struct rule_slot slots[RULE_SLOTS];
    atomic_ullong    forgotten[RULE_COUNTERS];       /* what the slots had at the last reset: only their thread writes there */
    atomic_uint      refs;
    struct pace      matched;
    struct rule_failures failures;
    struct rule_failures drops;    /* of a rule with state: one reason for each topic */
    struct rule_failures mismatches;    /* one reason, with the last value */
    atomic_ullong        state_bytes, state_max_bytes, clock_bytes;    /* 0 but on the rule's owner */
    atomic_ullong        advances; /* likewise: rows that have moved its time forward */
    atomic_ullong        computed_results, failed_results; /* of a rule with state, as in struct engine_output */
    struct rule_alarm_watch alarms[RULE_ALARMS];
    struct rule_alarm_watch columns;    /* `matched` at the last look at its lookup tables, and the time of the next */
};

struct rule_counters *rule_counters_new(void);
struct rule_counters *rule_counters_ref(struct rule_counters *c);
void                  rule_counters_unref(struct rule_counters *c);

/* This thread's slot, counted from 1; 0: it has none yet. */
extern _Thread_local unsigned rule_own_slot;
unsigned rule_take_slot(void);

static inline void rule_count(struct rule_counters *c, enum rule_counter which)
{
    unsigned       slot = LIKELY(rule_own_slot) ? rule_own_slot : rule_take_slot();
    atomic_ullong *value = &c->slots[slot - 1].value[which];

    if (LIKELY(slot < RULE_SLOTS))    /* nobody else writes there */
        atomic_store_explicit(value, atomic_load_explicit(value, memory_order_relaxed) + 1, memory_order_relaxed);
    else
        (void)atomic_fetch_add_explicit(value, 1, memory_order_relaxed);
}

/* Counts a failure of a rule that selected an event and could not run. */
void rule_count_skipped(struct rule_counters *c, const char *reason);
/* Makes the statement count its mismatches here. It keeps a reference. */
struct sql;
void rule_counters_observe(struct rule_counters *c, struct sql *s);
/* Since the rule was made, whatever was reset. */
uint64_t rule_counters_total(const struct rule_counters *c, enum rule_counter which);

/* Once a second. */
void rule_counters_sample(struct rule_counters *c);
void rule_counters_reset(struct rule_counters *c);
/* By EMQX's names. */
MUST_USE json_t *rule_counters_json(const struct rule_counters *c);
