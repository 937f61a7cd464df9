#pragma once
/*
 * rule_failures.h - why a rule failed: how often for each reason, and with what the last time.
 *
 * The latest reasons are kept, each with one example that is renewed at most once a second. A rule takes no more than
 * FAILURES_KEPT examples in a second, whatever its reasons quote: one that fails for every message costs little more than one
 * that works.
 *
 * Ownership  embedded in the rule's counters; takes memory when the first fails.
 * Threads    any.
 */
#include <jansson.h>
#include <pthread.h>

#include "broker/lib/base/view.h"

enum { FAILURES_KEPT = 5, FAILURE_REASON = 160, FAILURE_EXAMPLE = 2000 };

struct rule_failure {
    char     reason[FAILURE_REASON];
    uint64_t count;          /* 0: free */
    uint64_t last_ms;        /* unix time */
    uint64_t shown_ms;       /* when the example was taken; 0: there is none */
    char     example[FAILURE_EXAMPLE];
};

struct rule_failures {
    pthread_mutex_t      lock;
    struct rule_failure *all;    /* [FAILURES_KEPT], GUARDED_BY(lock) as the rest; NULL: none failed yet */
    uint64_t             second_ms;    /* when the present one began */
    unsigned             shown;        /* examples asked for in it */
};

void rule_failures_init(struct rule_failures *f);
void rule_failures_fini(struct rule_failures *f);
/* True: an example is wanted. */
bool rule_failures_count(struct rule_failures *f, const char *reason);
/* As JSON; what is longer than FAILURE_EXAMPLE is cut. */
void rule_failures_show(struct rule_failures *f, const char *reason, struct view example);
void rule_failures_reset(struct rule_failures *f);
/* [{ reason, count, last_at, example }], the latest first. */
MUST_USE json_t *rule_failures_json(struct rule_failures *f);
