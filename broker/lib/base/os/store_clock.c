/* store_clock.c - see store_clock.h. */
#include "broker/lib/base/os/store_clock.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>

#include "broker/lib/base/clock.h"

#define EARLIEST_CLOCK_MS UINT64_C(1735689600000) /* 2025: an earlier system clock has not been set */
#define EARLIEST_STAMP_MS UINT64_C(1546300800000) /* 2019: the same for the stamps of a store without a history */

enum {
    BEHIND_MAX_MS = 5000,
    BELIEVE_AFTER_MS =
        3600 * 1000, /* a possible date that stays behind the store: the earlier time was the wrong one */
};

/* ---- the rules ---- */

static struct clock_period *last_period(struct clock_history *h)
{
    return &h->periods[h->count - 1];
}

static void add_period(struct clock_history *h, uint64_t from_ms, int64_t offset_ms, bool is_unknown)
{
    if (h->count == CLOCK_PERIODS_MAX) {
        memmove(h->periods, h->periods + 1, --h->count * sizeof(h->periods[0]));
        h->periods[0].downtime_ms = 0;
    }
    h->periods[h->count++] = (struct clock_period){
        .from_ms = from_ms, .offset_ms = offset_ms, .first_offset_ms = offset_ms, .is_unknown = is_unknown
    };
}

/* A clock that returns to the store time, or to the last known offset, gets exactly that offset. */
static int64_t offset_between(const struct clock_history *h, uint64_t store_ms, uint64_t system_ms)
{
    int64_t offset_ms = (int64_t)(system_ms - store_ms);

    if (h->has_known_offset && llabs(offset_ms - h->known_offset_ms) <= CLOCK_STEP_MIN_MS)
        return h->known_offset_ms;
    return llabs(offset_ms) <= CLOCK_STEP_MIN_MS ? 0 : offset_ms;
}

static void begin_unknown_period(struct clock_history *h, uint64_t store_ms, uint64_t system_ms)
{
    if (!last_period(h)->is_unknown) {
        h->has_known_offset = true;
        h->known_offset_ms = last_period(h)->offset_ms;
    }
    add_period(h, store_ms, (int64_t)(system_ms - store_ms), true);
}

static bool clock_is_believed(const struct clock_history *h, uint64_t store_ms, int64_t offset_ms)
{
    return h->plausible_from_ms && (!h->has_known_offset || offset_ms + BEHIND_MAX_MS >= h->known_offset_ms ||
                                    store_ms >= h->plausible_from_ms + BELIEVE_AFTER_MS);
}

/* Only the sum of several downtimes is known. The first start gets it, so that no message expires early. */
static void correct_unknown_periods(struct clock_history *h, int64_t offset_ms)
{
    for (unsigned i = 0; i < h->count; i++) {
        struct clock_period *p = &h->periods[i];

        if (p->is_unknown)
            p->offset_ms = offset_ms;
        p->is_unknown = false;
        if (h->has_known_offset && h->first_start_ms && p->from_ms == h->first_start_ms &&
            offset_ms > h->known_offset_ms) {
            p->downtime_ms = (uint64_t)(offset_ms - h->known_offset_ms);
            h->first_start_ms = 0;
        }
    }
    h->has_known_offset = false;
    h->known_offset_ms = 0;
    h->first_start_ms = h->last_start_ms = h->plausible_from_ms = 0;
}

bool clock_history_observe(struct clock_history *h, uint64_t store_ms, uint64_t system_ms)
{
    int64_t offset_ms = offset_between(h, store_ms, system_ms);
    bool    is_plausible = system_ms >= EARLIEST_CLOCK_MS;
    bool    has_stepped = llabs((int64_t)(system_ms - store_ms) - last_period(h)->offset_ms) > CLOCK_STEP_MIN_MS;

    if (last_period(h)->is_unknown) {
        if (!is_plausible || !h->plausible_from_ms)
            h->plausible_from_ms = is_plausible ? store_ms : 0;
        if (clock_is_believed(h, store_ms, offset_ms)) {
            correct_unknown_periods(h, offset_ms);
            return true;
        }
    }
    if (has_stepped && (last_period(h)->is_unknown || !is_plausible))
        begin_unknown_period(h, store_ms, system_ms);
    else if (has_stepped)
        add_period(h, store_ms, offset_ms, false);
    return has_stepped;
}

void clock_history_init(struct clock_history *h, uint64_t latest_ms)
{
    *h = (struct clock_history){ .count = 1 };
    h->periods[0].is_unknown = latest_ms < EARLIEST_STAMP_MS;
}

static uint64_t start_empty_store(struct clock_history *h, uint64_t system_ms)
{
    uint64_t store_ms = max_u64(system_ms, EARLIEST_CLOCK_MS);

    *h = (struct clock_history){ .count = 0 };
    add_period(h, 0, (int64_t)(system_ms - store_ms), system_ms < EARLIEST_CLOCK_MS);
    return store_ms;
}

uint64_t clock_history_start(struct clock_history *h, uint64_t latest_ms, bool is_same_boot, uint64_t system_ms)
{
    int64_t  by_system_ms = (int64_t)system_ms - last_period(h)->offset_ms;
    uint64_t store_ms = latest_ms + 1;

    if (latest_ms == 0)
        return start_empty_store(h, system_ms);
    if (!last_period(h)->is_unknown && by_system_ms + BEHIND_MAX_MS >= (int64_t)latest_ms) {
        store_ms = is_same_boot ? latest_ms : (uint64_t)by_system_ms;
        (void)clock_history_observe(h, store_ms, system_ms);
        return store_ms;
    }
    begin_unknown_period(h, store_ms, system_ms);
    /* Nothing can tell when an earlier boot without a time took place, so its stamps keep their evidently wrong date. */
    for (unsigned i = 0; !is_same_boot && i + 1 < h->count; i++)
        h->periods[i].is_unknown = false;
    h->first_start_ms = h->first_start_ms ? h->first_start_ms : store_ms;
    h->last_start_ms = store_ms;
    h->plausible_from_ms = 0;
    (void)clock_history_observe(h, store_ms, system_ms);
    return store_ms;
}

/* ---- the clock of this process ---- */

static struct {
    atomic_bool          is_set;
    atomic_llong         base_us;
    atomic_bool          has_periods; /* else there is nothing to convert, and nobody takes the lock */
    pthread_rwlock_t     lock;
    struct clock_history history;
} shared = { .lock = PTHREAD_RWLOCK_INITIALIZER };

void store_clock_set(const struct clock_history *h, int64_t base_us)
{
    (void)pthread_rwlock_wrlock(&shared.lock);
    shared.history = *h;
    (void)pthread_rwlock_unlock(&shared.lock);
    atomic_store(&shared.has_periods, h->count > 1 || h->periods[0].offset_ms || h->periods[0].first_offset_ms);
    atomic_store(&shared.base_us, base_us);
    atomic_store(&shared.is_set, true);
}

uint64_t store_clock_us(void)
{
    if (!atomic_load_explicit(&shared.is_set, memory_order_acquire))
        return clock_unix_us();
    return clock_monotonic_ns() / 1000 + (uint64_t)atomic_load_explicit(&shared.base_us, memory_order_relaxed);
}

uint64_t store_clock_ms(void)
{
    return store_clock_us() / 1000;
}

struct stamp_facts {
    int64_t  offset_ms, first_offset_ms;
    uint64_t downtime_ms;
    bool     age_is_unknown;
};

static struct stamp_facts facts_of(uint64_t stored_ms)
{
    const struct clock_history *h = &shared.history;
    struct stamp_facts          facts = { 0 };
    unsigned                    i;

    if (LIKELY(!atomic_load_explicit(&shared.has_periods, memory_order_relaxed)) || stored_ms == 0)
        return facts;
    (void)pthread_rwlock_rdlock(&shared.lock);
    for (i = h->count - 1; i > 0 && stored_ms < h->periods[i].from_ms; i--)
        facts.downtime_ms += h->periods[i].downtime_ms;
    facts.offset_ms = h->periods[i].offset_ms;
    facts.first_offset_ms = h->periods[i].first_offset_ms;
    facts.age_is_unknown = stored_ms < h->last_start_ms;
    (void)pthread_rwlock_unlock(&shared.lock);
    return facts;
}

/* The system clock is read as well, because the history learns of a step up to a second late. */
int64_t store_clock_offset_ms(void)
{
    int64_t recorded_ms, measured_ms;

    if (!atomic_load_explicit(&shared.is_set, memory_order_acquire))
        return 0;
    recorded_ms = facts_of(UINT64_MAX).offset_ms;
    for (;;) {
        uint64_t store_ms = store_clock_ms();

        measured_ms = (int64_t)(clock_unix_ms() - store_ms);
        if (store_clock_ms() - store_ms < CLOCK_STEP_MIN_MS / 2) /* else this thread was preempted */
            return llabs(measured_ms - recorded_ms) <= CLOCK_STEP_MIN_MS ? recorded_ms : measured_ms;
    }
}

static uint64_t shifted(uint64_t stored_ms, int64_t offset_ms)
{
    return offset_ms < 0 && stored_ms <= (uint64_t)-offset_ms ? 1 : stored_ms + (uint64_t)offset_ms;
}

uint64_t store_clock_to_unix_ms(uint64_t stored_ms)
{
    return shifted(stored_ms, facts_of(stored_ms).offset_ms);
}

uint64_t store_clock_to_uncorrected_ms(uint64_t stored_ms)
{
    return shifted(stored_ms, facts_of(stored_ms).first_offset_ms);
}

uint64_t store_clock_downtime_ms(uint64_t stored_ms)
{
    return facts_of(stored_ms).downtime_ms;
}

bool store_clock_age_is_unknown(uint64_t stored_ms)
{
    return facts_of(stored_ms).age_is_unknown;
}
