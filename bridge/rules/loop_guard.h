#pragma once
/*
 * loop_guard.h - limits the results that a rule sends back over the bridge that brought their cause.
 *
 * Rules on two brokers can trigger each other for ever. A hop count cannot stop them: MQTT 3.1.1 has no properties, and a
 * republish drops them by default. So two token buckets limit each pair of input topic and result topic:
 *
 *      with the same payloads      500 at once, then 10 a second
 *      with any payloads        20,000 at once, then 200 a second
 *
 * A loop ends with the first result that is withheld. A slower loop goes on below these rates.
 *
 * Threads    any.
 */
#include "broker/lib/base/view.h"

struct loop_step {
    struct view rule_id, input_topic, input_payload, result_topic, result_payload;
};

/* Counts the step. False: it exceeds a limit. `now_ms` is monotonic. */
MUST_USE bool loop_guard_allows(const struct loop_step *step, uint64_t now_ms);
