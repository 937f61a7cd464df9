#pragma once
/*
 * known_gaps.h - the times from which a site's messages are missing for good, as a part of its report (peer.h).
 *
 * The list has a fixed size. When it is full, its two oldest gaps become one, so it covers too much rather than too little.
 *
 * Units      ms since 1970, by the site's clock.
 * Threads    the owner of the list.
 */
#include <jansson.h>

#include "broker/lib/base/base.h"

enum { KNOWN_GAPS_MAX = 8, KNOWN_GAP_RULE_DISABLED = 62, KNOWN_GAP_NEW_DISK = 63 };

/* Stored as it is. */
struct known_gaps {
    struct known_gap {
        uint64_t from_ms, to_ms;
        uint64_t
            reasons; /* a bit for each enum gap_reason, and each KNOWN_GAP_…; 0: this one and the next are unused */
    } items[KNOWN_GAPS_MAX];
};

/* Adding a gap again changes nothing. */
void known_gaps_add(struct known_gaps *gaps, uint64_t from_ms, uint64_t to_ms, unsigned reason);
/* [{ from_ms, to_ms, reasons: [text] }], the oldest first. */
MUST_USE json_t *known_gaps_json(const struct known_gaps *gaps);
