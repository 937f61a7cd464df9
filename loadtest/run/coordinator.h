#pragma once
/*
 * coordinator.h - the parent: forks the workers, leads them through the phases, collects what they measured.
 *
 *      BEFORE  connect  CONNECTED  subscribe  SUBSCRIBED  run: warm-up | MEASURE_START ... MEASURE_END  drain  DRAINED
 *
 * --rest waits between SUBSCRIBED and RESTED, and --final-storm strikes between DRAINED and RECOVERED.
 * With --failover, MEASURE_END is the failure of the node, and the traffic continues until FAILED_OVER.
 * At each of the points in capitals it notes all counters and the broker's
 * use of CPU and memory; figures are differences between two points.
 */
#include "loadtest/report/procstat.h"
#include "loadtest/report/timeline.h"
#include "loadtest/run/plan.h"
#include "loadtest/run/shared.h"

enum point {
    POINT_BEFORE,
    POINT_CONNECTED,
    POINT_SUBSCRIBED,
    POINT_RESTED,
    POINT_MEASURE_START,
    POINT_MEASURE_END,
    POINT_FAILED_OVER,
    POINT_DRAINED,
    POINT_RECOVERED,
    POINTS,
};

struct sample {
    uint64_t           time_ns;
    struct counters    counters;
    struct process_use broker;
    uint64_t           kernel_bytes;    /* kernel_slab_bytes() */
};

struct result {
    struct sample   points[POINTS];
    struct counters total;
    struct histogram latency;
    struct histogram ack;
    struct histogram connect;
    struct histogram late;
    struct histogram reconnect;
    struct histogram stayed;
    struct failures failures;
    struct timeline timeline;       /* only for --json and --report */
    uint64_t        expected;       /* deliveries that should have come; 0 when unknown */
    uint64_t        lost;
    double          receiving_s;    /* from the first PUBLISH received to the last */
    double          generator_cpu_s;
    bool            broker_died;
    bool            worker_died;
    bool            worker_stuck;    /* killed at the end, because it did not close its connections */
    bool            interrupted;
};

/* False when processes or memory could not be had (a line on stderr). */
MUST_USE bool coordinator_run(const struct plan *p, struct result *out);
/* Whether everything asked for happened; what did not is named in `why`. */
bool result_ok(const struct plan *p, const struct result *r, const char **why);
