#pragma once
/*
 * accepted_gaps.h - an operator's decisions that gaps of an action will not be repaired. The gaps themselves stay as they are.
 *
 * Each decision is a row of TABLES_FEDERATION with the key "a:SITE/ACTION/TIME", and holds a span in which every gap is accepted.
 * The span ends before the action's "complete until", so a later loss is never within it.
 *
 * `entry` is an element of `actions` in GET /federation/completeness.
 *
 * Threads    any that may wait.
 */
#include <jansson.h>

#include "broker/lib/base/status.h"

struct tables;

struct gap_acceptance {
    uint64_t    from_ms, until_ms;
    const char *by, *note;
};

/* Adds accepted_at, accepted_by and note to the entry's accepted gaps. */
void accepted_gaps_mark(struct tables *t, const char *site, json_t *entry);
/* Accepts the gaps of a marked entry that lie within the span, and appends them to `accepted`. ST_NOT_FOUND: there is none. Else as
 * tables_put_wait(). */
MUST_USE enum status accepted_gaps_add(struct tables *t, const char *site, json_t *entry, struct gap_acceptance a,
                                       json_t *accepted);
