#pragma once
/*
 * known_gaps.h - the spans of time in which messages of a site are missing: on its link, or at the target of an action.
 *
 * The list has a fixed size. When it is full, its two oldest gaps become one, so it covers too much rather than too little.
 *
 * Units      ms since 1970, by this broker's clock.
 * Threads    the owner of the list.
 */
#include "broker/lib/base/base.h"

enum { KNOWN_GAPS_MAX = 8 };

/* The numbers are on disk. Those below 32 are a link's (enum gap_reason). */
enum loss_reason {
    LOSS_NONE,
    LOSS_RULE_FAILED = 32,
    LOSS_ACTION_DISABLED,
    LOSS_QUEUE_FULL,
    LOSS_EXPIRED,
    LOSS_DEAD_LETTER,    /* until the target has accepted all dead letters */
    LOSS_FALLBACK,
    LOSS_DISCARDED,      /* an operator has deleted the records, or moved them to another action */
    LOSS_UNRECORDED,     /* the records went to another queue of the action, which has no markers */
    LOSS_UNCONFIRMED,    /* a connection ended before the target had confirmed records of QoS 0 */
    LOSS_READING_DROPPED,    /* a rule with state has left a reading out of its result */
    LOSS_RULE_DISABLED = 62,
    LOSS_NEW_DISK,
    LOSS_REASONS
};

/* Stored as it is. */
struct known_gaps {
    struct known_gap {
        uint64_t from_ms, to_ms;
        uint64_t reasons;    /* a bit for each; 0: this gap and the next are unused */
    } items[KNOWN_GAPS_MAX];
};

/* Adding a gap again changes nothing. */
void known_gaps_add(struct known_gaps *gaps, uint64_t from_ms, uint64_t to_ms, unsigned reason);
/* The same with any reasons. A gap without one is left out. */
void known_gaps_insert(struct known_gaps *gaps, struct known_gap added);
