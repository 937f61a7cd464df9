/* known_gaps.c - see known_gaps.h. */
#include "bridge/federation/status/known_gaps.h"

#include <string.h>

#include "storage/shard/lane/lanes.h"

enum { JOIN_MS = 1000 };

static struct known_gap join_gaps(struct known_gap a, struct known_gap b)
{
    return (struct known_gap){ min_u64(a.from_ms, b.from_ms), max_u64(a.to_ms, b.to_ms), a.reasons | b.reasons };
}

void known_gaps_add(struct known_gaps *gaps, uint64_t from_ms, uint64_t to_ms, unsigned reason)
{
    struct known_gap added = { min_u64(from_ms, to_ms), max_u64(from_ms, to_ms), UINT64_C(1) << reason };
    struct known_gap kept[KNOWN_GAPS_MAX + 1] = { { 0 } };
    size_t           count = 0, at = 0;

    for (size_t i = 0; i < KNOWN_GAPS_MAX && gaps->items[i].reasons; i++) {
        struct known_gap gap = gaps->items[i];

        if (gap.from_ms <= added.to_ms + JOIN_MS && added.from_ms <= gap.to_ms + JOIN_MS) {
            added = join_gaps(added, gap);
            continue;
        }
        kept[count++] = gap;
        at += gap.from_ms < added.from_ms;
    }
    memmove(&kept[at + 1], &kept[at], (count - at) * sizeof(*kept));
    kept[at] = added;
    if (count == KNOWN_GAPS_MAX)
        kept[1] = join_gaps(kept[0], kept[1]);
    memcpy(gaps->items, &kept[count == KNOWN_GAPS_MAX], sizeof(gaps->items));
}

static json_t *reasons_json(uint64_t reasons)
{
    json_t *names = json_array();

    for (unsigned reason = 0; reason < GAP_REASONS; reason++) {
        if (reasons >> reason & 1)
            (void)json_array_append_new(names, json_string(gap_reason_name((enum gap_reason)reason)));
    }
    if (reasons >> KNOWN_GAP_RULE_DISABLED & 1)
        (void)json_array_append_new(names, json_string("rule_disabled"));
    if (reasons >> KNOWN_GAP_NEW_DISK & 1)
        (void)json_array_append_new(names, json_string("new_incarnation"));
    return names;
}

json_t *known_gaps_json(const struct known_gaps *gaps)
{
    json_t *list = json_array();

    for (size_t i = 0; i < KNOWN_GAPS_MAX && gaps->items[i].reasons; i++)
        (void)json_array_append_new(list, json_pack("{s:I, s:I, s:o}", "from_ms", (json_int_t)gaps->items[i].from_ms, "to_ms",
                                                    (json_int_t)gaps->items[i].to_ms, "reasons",
                                                    reasons_json(gaps->items[i].reasons)));
    return list;
}
