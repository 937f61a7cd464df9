/* gap_report.c - see gap_report.h. */
#include "bridge/queue/gap_report.h"

#include "storage/shard/lane/lanes.h"

static const char *const loss_names[LOSS_REASONS] = {
    [LOSS_RULE_FAILED] = "rule_failed",      [LOSS_ACTION_DISABLED] = "action_disabled",
    [LOSS_QUEUE_FULL] = "action_queue_full", [LOSS_EXPIRED] = "record_expired",
    [LOSS_DEAD_LETTER] = "dead_letter",      [LOSS_FALLBACK] = "fallback",
    [LOSS_DISCARDED] = "discarded",          [LOSS_UNRECORDED] = "unrecorded",
    [LOSS_RULE_DISABLED] = "rule_disabled",  [LOSS_NEW_DISK] = "new_incarnation",
    [LOSS_UNCONFIRMED] = "unconfirmed", [LOSS_READING_DROPPED] = "reading_dropped",
};

static json_t *reasons_json(uint64_t reasons)
{
    json_t *names = json_array();

    for (unsigned reason = 0; reason < LOSS_REASONS; reason++) {
        const char *name = reason < GAP_REASONS ? gap_reason_name((enum gap_reason)reason) : loss_names[reason];

        if (name && reasons >> reason & 1)
            (void)json_array_append_new(names, json_string(name));
    }
    return names;
}

json_t *known_gaps_json(const struct known_gaps *gaps)
{
    json_t *list = json_array();

    for (const struct known_gap *gap = gaps->items; gap < gaps->items + KNOWN_GAPS_MAX && gap->reasons; gap++)
        (void)json_array_append_new(list, json_pack("{s:I, s:I, s:o}", "from_ms", (json_int_t)gap->from_ms, "to_ms",
                                                    (json_int_t)gap->to_ms, "reasons", reasons_json(gap->reasons)));
    return list;
}
