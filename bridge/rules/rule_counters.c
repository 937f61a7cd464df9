/* rule_counters.c - see rule_counters.h. */
#include "bridge/rules/rule_counters.h"

#include <stdlib.h>

#include "bridge/sql/sql.h"
#include "broker/lib/base/mem.h"

_Thread_local unsigned rule_own_slot;

unsigned rule_take_slot(void)
{
    static atomic_uint taken;

    rule_own_slot = min_u32(atomic_fetch_add(&taken, 1) + 1, RULE_SLOTS);
    return rule_own_slot;
}

uint64_t rule_counters_total(const struct rule_counters *c, enum rule_counter which)
{
    uint64_t all = 0;

    for (unsigned i = 0; i < RULE_SLOTS; i++)
        all += atomic_load_explicit(&c->slots[i].value[which], memory_order_relaxed);
    return all;
}

static uint64_t sum(const struct rule_counters *c, enum rule_counter which)
{
    uint64_t forgotten =
        atomic_load_explicit(&c->forgotten[which], memory_order_acquire); /* first: the slots only grow */

    return rule_counters_total(c, which) - forgotten;
}

struct rule_counters *rule_counters_new(void)
{
    struct rule_counters *c = aligned_alloc(64, sizeof(*c));

    if (!c)
        abort();    /* as mem_alloc() does */
    memset(c, 0, sizeof(*c));
    atomic_init(&c->refs, 1);
    rule_failures_init(&c->failures);
    rule_failures_init(&c->drops);
    rule_failures_init(&c->mismatches);
    return c;
}

struct rule_counters *rule_counters_ref(struct rule_counters *c)
{
    (void)atomic_fetch_add_explicit(&c->refs, 1, memory_order_relaxed);
    return c;
}

void rule_counters_unref(struct rule_counters *c)
{
    if (atomic_fetch_sub_explicit(&c->refs, 1, memory_order_acq_rel) != 1)
        return;
    rule_failures_fini(&c->failures);
    rule_failures_fini(&c->drops);
    rule_failures_fini(&c->mismatches);
    free(c);
}

void rule_count_skipped(struct rule_counters *c, const char *reason)
{
    rule_count(c, RULE_MATCHED);
    rule_count(c, RULE_FAILED_EXCEPTION);
    (void)rule_failures_count(&c->failures, reason);
}

static void count_mismatch(void *counters, struct view value)
{
    static const char     reason[] = "a value that is no number was compared with one";
    struct rule_counters *c = counters;

    rule_count(c, RULE_MISMATCHES);
    (void)rule_failures_count(&c->mismatches, reason);
    rule_failures_show(&c->mismatches, reason, value);
}

static void release_counters(void *counters)
{
    rule_counters_unref(counters);
}

void rule_counters_observe(struct rule_counters *c, struct sql *s)
{
    sql_observe(s, (struct sql_observer){ count_mismatch, release_counters, rule_counters_ref(c) });
}

void rule_counters_sample(struct rule_counters *c)
{
    pace_sample(&c->matched, sum(c, RULE_MATCHED));
}

void rule_counters_reset(struct rule_counters *c)
{
    for (unsigned k = 0; k < RULE_COUNTERS; k++)
        atomic_store_explicit(&c->forgotten[k], rule_counters_total(c, (enum rule_counter)k), memory_order_release);
    pace_reset(&c->matched);
    rule_failures_reset(&c->failures);
    rule_failures_reset(&c->drops);
    rule_failures_reset(&c->mismatches);
}

json_t *rule_counters_json(const struct rule_counters *c)
{
    uint64_t exception = sum(c, RULE_FAILED_EXCEPTION), no_result = sum(c, RULE_FAILED_NO_RESULT);
    uint64_t success = sum(c, RULE_ACTIONS_SUCCESS),
             unknown = sum(c, RULE_ACTIONS_FAILED) + sum(c, RULE_ACTIONS_NO_ROOM);
    uint64_t absent = sum(c, RULE_ACTIONS_OUT_OF_SERVICE);
    const struct { const char *name; uint64_t value; } counts[] = {
        { "matched", sum(c, RULE_MATCHED) },
        { "passed", sum(c, RULE_PASSED) },
        { "failed", exception + no_result },
        { "failed.exception", exception },
        { "failed.no_result", no_result },
        { "actions.total", success + unknown + absent },
        { "actions.success", success },
        { "actions.failed", unknown + absent },
        { "actions.failed.out_of_service", absent },
        { "actions.failed.unknown", unknown },
        { "actions.discarded", sum(c, RULE_ACTIONS_DISCARDED) },
        { "windows.dropped.late", sum(c, RULE_WINDOWS_LATE) },
        { "windows.dropped.full", sum(c, RULE_WINDOWS_FULL) },
        { "results.incomplete", sum(c, RULE_RESULTS_INCOMPLETE) },
        { "mismatches", sum(c, RULE_MISMATCHES) },
        { "state.bytes", atomic_load(&c->state_bytes) },
        { "state.max_bytes", atomic_load(&c->state_max_bytes) },
        { "state.clock_bytes", atomic_load(&c->clock_bytes) },
    };
    json_t *o = json_object();

    for (size_t i = 0; i < ARRAY_LEN(counts); i++)
        (void)json_object_set_new(o, counts[i].name, json_integer((json_int_t)counts[i].value));
    (void)json_object_set_new(o, "matched.rate", json_real(atomic_load(&c->matched.now)));
    (void)json_object_set_new(o, "matched.rate.max", json_real(atomic_load(&c->matched.most)));
    (void)json_object_set_new(o, "matched.rate.last5m", json_real(atomic_load(&c->matched.last5m)));
    return o;
}
