#pragma once
/*
 * give_way.h - who gives way as the store's volume fills. A limit that the user wrote applies as written, and is not decided here.
 *
 *   free space falls ──► 1 ─────────► 2 ─────────► 3 ─────────► 4 ─────────► headroom ─────────► reserve
 *
 *   1  Discardable data shrinks. It never has more than a tenth of the volume, and counts as free for steps 3 and 4.
 *   2  Exports, uploads and other optional copies are refused, so that they cause no drop.
 *   3  The queues of sites and of the Sparkplug edge node go back to their default limits.
 *   4  The volume is short: backlogs of absent readers lose their oldest messages, if steps 1 and 3 do not free enough.
 *
 * disk_reserve.h gathers the facts, and hands the answer to those who act on it.
 *
 * Threads    any: it is a pure function.
 */
#include "broker/lib/base/base.h"

/* Copies that are kept as a safety net. An earlier kind pushes out a later one. */
enum discardable : uint8_t { DISCARDABLE_PARTS, DISCARDABLE_RULE_INPUTS, DISCARDABLE_KINDS };

/* In bytes. */
struct disk_facts {
    uint64_t total;
    uint64_t free; /* and not promised to a copy */
    uint64_t reserve;
    uint64_t headroom;
    uint64_t discardable[DISCARDABLE_KINDS];
    uint64_t awaited;      /* by optional copies that wait for discardable data to go */
    uint64_t queue_excess; /* what the queues of step 3 hold beyond their default limits */
    bool     frees_early;  /* step 4 begins above the headroom, so that links and actions need not stop */
};

struct give_way {
    uint64_t discardable_max_bytes[DISCARDABLE_KINDS];
    bool     presses_discardable; /* the free space sets these limits, and not the size of the volume */
    uint64_t optional_bytes;      /* what optional copies may still write */
    bool     limits_queues;
    bool     is_short;
    uint64_t drop_bytes; /* what step 4 has to free while the volume is short, or was a moment ago */
};

struct give_way give_way_decide(const struct disk_facts *disk);
/* How far above the headroom steps 3 and, with `frees_early`, 4 begin. */
uint64_t give_way_early_bytes(uint64_t headroom);
