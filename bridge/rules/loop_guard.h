#pragma once
/*
 * loop_guard.h - limits the results that a rule sends back over the bridge that brought their cause.
 *
 * Rules on two brokers can trigger each other for ever. A hop count cannot stop them: MQTT 3.1.1 has no properties, and a
 * republish drops them by default. So a token bucket limits each rule and pair of input topic and result topic to
 * 20,000 results at once, and then 200 a second.
 *
 * A loop ends with the first result that is withheld. A slower loop goes on below this rate.
 *
 * Threads    any.
 */
#include "broker/lib/base/view.h"

struct loop_step {
    struct view rule_id, input_topic, result_topic;
};

/* Counts the step. False: it exceeds the limit. `now_ms` is monotonic. */
MUST_USE bool loop_guard_allows(const struct loop_step *step, uint64_t now_ms);
