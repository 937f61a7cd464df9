/* log_pressure.c - see log_pressure.h. */
#include "cluster/consensus/log_pressure.h"

#include "broker/lib/base/clock.h"

enum { STEP_BYTES = 128 * KIB, PAUSE_MAX_MS = 2000, REPORT_EVERY_MS = 50, REPORT_VALID_MS = 300 };

typedef void report_fn(void *context, uint16_t ms);

static atomic_uint          step_ms, reported_step_ms;
static _Atomic uint64_t     reported_until_ms, next_report_ms;
static _Atomic(report_fn *) reporter;
static void                *reporter_context;

void log_pressure_set_reporter(report_fn *report, void *context)
{
    reporter_context = context;
    atomic_store(&reporter, report);
}

static void report_if_due(unsigned ms)
{
    report_fn *report = atomic_load(&reporter);
    uint64_t   now_ms = clock_monotonic_ms();

    if (!report || now_ms < atomic_load(&next_report_ms))
        return;
    atomic_store(&next_report_ms, now_ms + REPORT_EVERY_MS);
    report(reporter_context, (uint16_t)ms);
}

static unsigned reported_ms(uint64_t now_ms)
{
    return now_ms < atomic_load(&reported_until_ms) ? atomic_load(&reported_step_ms) : 0;
}

void log_pressure_note_report(uint16_t ms, uint64_t now_ms)
{
    if (ms < reported_ms(now_ms))
        return;
    atomic_store(&reported_step_ms, ms);
    atomic_store(&reported_until_ms, now_ms + REPORT_VALID_MS);
}

static uint64_t begin_of(size_t limit_bytes)
{
    return (uint64_t)limit_bytes / 8 * 3;
}

bool log_pressure_applies(size_t bytes, size_t limit_bytes)
{
    return bytes > begin_of(limit_bytes);
}

void log_pressure_set(size_t bytes, size_t limit_bytes, bool leads)
{
    uint64_t begin = begin_of(limit_bytes), range = limit_bytes - begin;
    uint64_t percent;
    unsigned ms;

    assert(range > 0);
    percent = bytes > begin ? min_u64(bytes - begin, range) * 100 / range : 0;
    ms = (unsigned)(PAUSE_MAX_MS * percent * percent / 10000);
    if (ms != atomic_load_explicit(&step_ms, memory_order_relaxed))
        atomic_store_explicit(&step_ms, ms, memory_order_relaxed);
    if (ms > 0 && leads)
        report_if_due(ms);
}

/* The message that completes a step pays for it, so a publisher's share of the pauses is its share of the bytes. */
unsigned log_pressure_pause_ms(size_t bytes, uint64_t now_ms)
{
    static _Thread_local size_t counted_bytes;
    uint64_t                    ms = max_u32(atomic_load(&step_ms), reported_ms(now_ms)), steps;

    if (LIKELY(ms == 0))
        return 0;
    steps = (counted_bytes + bytes) / STEP_BYTES;
    counted_bytes = (counted_bytes + bytes) % STEP_BYTES;
    return (unsigned)min_u64(steps * ms, PAUSE_MAX_MS);
}
