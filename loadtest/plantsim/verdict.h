#pragma once
/* verdict.h - compares what the ledgers say was acknowledged with what they say was received. */
#include "loadtest/plantsim/plant.h"

enum tally {
    TALLY_OFFERED,
    TALLY_ACKED,
    TALLY_REFUSED,
    TALLY_MISSED,
    TALLY_DELIVERED,
    TALLY_REPEATED, /* received again at QoS 1, which MQTT allows */
    TALLY_EXPIRED,  /* commands that were rightly not delivered */
    /* Any of the following fails the run. */
    TALLY_LOST,
    TALLY_DOUBLED,
    TALLY_REORDERED,
    TALLY_CHANGED,
    TALLY_LATE, /* commands delivered after their expiry */
    TALLY_COUNT,
};

struct class_verdict {
    uint64_t tallies[TALLY_COUNT];
    uint64_t bytes;         /* of the payloads offered */
    double   latency_ms[4]; /* p50, p99, p99.9, max */
};

struct verdict {
    struct class_verdict classes[CLASS_COUNT];
    struct class_verdict total;
    uint64_t             unknown;                  /* received, but offered in no ledger */
    char                 example[MAX_TOPIC + 100]; /* of a failure */
};

/* Reads every boot-N.csv of the folder. False, with a message, if there is none or one is damaged. */
MUST_USE bool verdict_judge(struct verdict *v, const char *folder);
/* Prints the table, and writes JSON if `json_path` is set. `is_consumed`: false if no consumer ran, so that nothing can
 * be said of delivery. Returns whether the run passed. */
MUST_USE bool verdict_report(const struct verdict *v, bool is_consumed, const char *json_path);
