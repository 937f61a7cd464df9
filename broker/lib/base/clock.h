#pragma once
/* clock.h - the clocks. Thread: any. */
#include <time.h>

#include "broker/lib/base/base.h"

/* Never goes back; for intervals. */
static inline uint64_t clock_monotonic_ns(void)
{
    struct timespec ts;

    (void)clock_gettime(CLOCK_MONOTONIC, &ts);
    return (uint64_t)ts.tv_sec * 1000000000u + (uint64_t)ts.tv_nsec;
}

static inline uint64_t clock_monotonic_ms(void) { return clock_monotonic_ns() / 1000000u; }

/* The same, and it runs on while the machine sleeps: for what other nodes count, too. */
static inline uint64_t clock_boottime_ms(void)
{
    struct timespec ts;

    (void)clock_gettime(CLOCK_BOOTTIME, &ts);
    return (uint64_t)ts.tv_sec * 1000u + (uint64_t)ts.tv_nsec / 1000000u;
}

/* Processor time of this thread. Costs a call of the system. */
static inline uint64_t clock_thread_ms(void)
{
    struct timespec ts;

    (void)clock_gettime(CLOCK_THREAD_CPUTIME_ID, &ts);
    return (uint64_t)ts.tv_sec * 1000u + (uint64_t)ts.tv_nsec / 1000000u;
}

/* Since 1970 UTC; may jump. For what people and protocols read. */
static inline uint64_t clock_unix_us(void)
{
    struct timespec ts;

    (void)clock_gettime(CLOCK_REALTIME, &ts);
    return (uint64_t)ts.tv_sec * 1000000u + (uint64_t)ts.tv_nsec / 1000u;
}

static inline uint64_t clock_unix_ms(void) { return clock_unix_us() / 1000u; }
