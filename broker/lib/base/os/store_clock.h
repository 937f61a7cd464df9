#pragma once
/*
 * store_clock.h - the store time, in which all stored time stamps and deadlines are written.
 *
 * On a single node the store time runs on the monotonic clock, so a step of the system clock changes no age. It equals the
 * time of day until the first step. From then on it is converted wherever a person or another program reads it. In a cluster,
 * and in programs without a store, it is clock_unix_ms().
 *
 * A step begins a new period with its own offset from the time of day. A start whose system clock is behind the store begins
 * a period of unknown time. When the clock is set, such a period gets the right offset, and the downtime before it becomes
 * known. The store time does not jump then, because that would also age what was stored since the start.
 *
 *      store time   ──────────────┬─────────────────────────────┬──────────►
 *      periods       known        │ unknown, corrected later    │ after a step
 *                                 └ downtime: counts only for the Message Expiry of earlier messages
 *
 * Units      ms. Store times and times of day count from 1970.
 * Threads    store_clock_*(): any. clock_history_*() read no clock and no shared state.
 */
#include "broker/lib/base/base.h"

enum {
    CLOCK_PERIODS_MAX = 64,    /* older ones are merged */
    CLOCK_STEP_MIN_MS = 500,   /* the store time follows smaller corrections */
};

struct clock_period {
    uint64_t from_ms;            /* store time; the first period also covers all earlier times */
    int64_t  offset_ms;          /* time of day less store time */
    int64_t  first_offset_ms;    /* before the correction */
    uint64_t downtime_ms;        /* passed just before from_ms without being counted by the store time */
    bool     is_unknown;         /* offset_ms awaits its correction */
};

struct clock_history {
    struct clock_period periods[CLOCK_PERIODS_MAX];
    unsigned            count;    /* at least 1 */

    /* Only while the last period is unknown. */
    bool     has_known_offset;
    int64_t  known_offset_ms;     /* of the last known period: a right clock has at least this offset */
    uint64_t first_start_ms;      /* of the first start with unknown time; 0: none */
    uint64_t last_start_ms;       /* of the latest one */
    uint64_t plausible_from_ms;   /* since when the system clock has shown a possible date; 0: it does not */
};

/* ---- the clock of this process ---- */

uint64_t store_clock_ms(void);
uint64_t store_clock_us(void);
/* The time of day less the store time, now. For deadlines, and for times that a reader compares with the present. */
int64_t store_clock_offset_ms(void);

/* When something with this stamp happened. 0 stays 0. */
uint64_t store_clock_to_unix_ms(uint64_t stored_ms);
/* What store_clock_to_unix_ms() returned while the time was unknown. */
uint64_t store_clock_to_uncorrected_ms(uint64_t stored_ms);
/* The time that has passed since this stamp in addition to what the store time shows. */
uint64_t store_clock_downtime_ms(uint64_t stored_ms);
/* The stamp is from before a start, and the downtime is not known yet. */
bool store_clock_age_is_unknown(uint64_t stored_ms);

/* From now on the store time is clock_monotonic_ns() / 1000 + base_us. Copies the history. */
void store_clock_set(const struct clock_history *h, int64_t base_us);

/* ---- the rules ---- */

/* For a store without a history, whose newest stamp is latest_ms; 0: it is empty. */
void clock_history_init(struct clock_history *h, uint64_t latest_ms);
/* Returns the store time at a start. latest_ms is the latest store time that is certain to have been reached. With
 * is_same_boot it is the present one, because the monotonic clock has measured the downtime. */
uint64_t clock_history_start(struct clock_history *h, uint64_t latest_ms, bool is_same_boot, uint64_t system_ms);
/* Compares the two clocks. True: the history has changed. */
bool clock_history_observe(struct clock_history *h, uint64_t store_ms, uint64_t system_ms);

static inline const struct clock_period *clock_history_last(const struct clock_history *h)
{
    return &h->periods[h->count - 1];
}
