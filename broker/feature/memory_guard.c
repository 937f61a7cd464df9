/*
 * memory_guard.c - measures the node's memory, and acts on the stages of memory_budget.h.
 *
 * It measures once a second, and more often while workers are busy and little room is left. When memory is tight the largest
 * clients give way (memory_shedding.h). If that is not enough, read_throttle.h slows publishers down. If memory is still above the
 * limit after shedding, the node refuses new clients, and raises the alarm memory_exhausted.
 */
#include <stdio.h>

#include "auth/client_info.h"
#include "broker/core/broker.h"
#include "broker/core/durable/feed/message_intern.h"
#include "broker/core/hook.h"
#include "broker/core/limits/memory_budget.h"
#include "broker/core/limits/read_throttle.h"
#include "broker/core/limits/socket_backlog.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/worker.h"
#include "broker/feature/feature.h"
#include "broker/feature/memory_shedding.h"
#include "broker/feature/retainer/retained_cache.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/text/log_refusals.h"

enum {
    GROWTH_BYTES_PER_MS = MIB, /* the fastest growth that is expected */
    INTERVAL_MIN_MS = 10,
    INTERVAL_MAX_MS = 2000, /* longer than a tick */
    GROWTH_PARTS = 32, /* of the limit: growth that is worth a measurement, and another round of shedding */
    THROTTLE_GRACE_S = 5,   /* a throttled publisher is in the middle of a packet through no fault of its own */
    SHEDDING_GRACE_S = 3, /* above the limit, while clients still give way */
    CONTAINER_TICKS = 10,   /* between two looks at the container's limit */
    ALARM_CALM_TICKS = 3,   /* below the limit, before the alarm ends */
    FAR_FROM_LIMIT_MIB = 1024,
};

static atomic_ullong next_measurement_ms;
static atomic_ullong lowest_since_round; /* of the measurements since shedding last began */
static atomic_ullong usage_above_limit;  /* the latest such measurement */
static atomic_bool   is_refusing;
static atomic_bool   was_refusing; /* since the last tick */
static atomic_uint   seconds_above;

/* The allocator may have to walk its lists, so it is asked only when the kernel's figure is high. */
static uint64_t heap_bytes(void)
{
    uint64_t resident = memory_resident_bytes();

    if (memory_pressure() != MEMORY_PLENTIFUL)
        message_intern_collect(); /* or what a client has given up would still count */
    return resident > 0 && resident < memory_limit_bytes() / 4 ? resident : mem_in_use();
}

static void plan_next_measurement(uint64_t in_use)
{
    uint64_t room = memory_tight_bytes() - min_u64(in_use, memory_tight_bytes());
    uint64_t ms = max_u64(room, memory_limit_bytes() / GROWTH_PARTS) / GROWTH_BYTES_PER_MS;

    atomic_store(&next_measurement_ms, clock_monotonic_ms() + min_u64(max_u64(ms, INTERVAL_MIN_MS), INTERVAL_MAX_MS));
}

static uint64_t measure_usage(void)
{
    uint64_t limit = memory_limit_bytes(), sockets = socket_backlogs_total(), in_use = heap_bytes() + sockets;
    bool     is_far_below = in_use < limit / 4 && (limit - in_use) / MIB > FAR_FROM_LIMIT_MIB;

    memory_set_usage(in_use);
    read_throttle_set_limit(is_far_below ? 0 : limit); /* it measures for itself, which is not free */
    plan_next_measurement(in_use);
    if (in_use < atomic_load(&lowest_since_round))
        atomic_store(&lowest_since_round, in_use);
    if (in_use > limit)
        atomic_store(&usage_above_limit, in_use);
    else
        atomic_store(&is_refusing, false);
    return in_use;
}

/* A burst from another node can pass the limit before the largest clients have given way. Nobody is refused for that. */
static void refuse_if_exhausted(void)
{
    if (memory_pressure() != MEMORY_EXHAUSTED)
        return;
    atomic_store(&is_refusing, true);
    atomic_store(&was_refusing, true);
}

/* A round visits every client, so between two ticks only growth starts one. */
static void check_memory(struct worker *w, bool is_tick)
{
    uint64_t in_use = measure_usage();
    bool     has_grown = in_use > atomic_load(&lowest_since_round) + memory_limit_bytes() / GROWTH_PARTS;

    if (retained_cache_yields(in_use) && in_use <= memory_limit_bytes())
        return;
    if (in_use <= memory_tight_bytes() || !(is_tick || has_grown))
        return;
    atomic_store(&lowest_since_round, in_use);
    memory_shedding_start(w, measure_usage, refuse_if_exhausted, atomic_load(&seconds_above) > THROTTLE_GRACE_S);
}

static void on_turn_ended(struct worker *w)
{
    unsigned long long due_ms = atomic_load_explicit(&next_measurement_ms, memory_order_relaxed);

    if (UNLIKELY(w->now_ms >= due_ms) &&
        atomic_compare_exchange_strong(&next_measurement_ms, &due_ms, w->now_ms + INTERVAL_MIN_MS))
        check_memory(w, false);
}

/* Thread: worker 0, as the next one. */
static void follow_limit(uint64_t setting)
{
    static uint64_t previous;
    static unsigned ticks;

    if (++ticks % CONTAINER_TICKS == 0 || setting != 0 || previous != 0)
        memory_set_limit(setting);
    previous = setting;
}

static void report_exhaustion(uint64_t setting)
{
    static unsigned    ticks_left;
    char               message[200];
    unsigned long long in_use = atomic_load(&usage_above_limit), limit = memory_limit_bytes();

    if (!atomic_exchange(&was_refusing, false) && !atomic_load(&is_refusing)) {
        if (ticks_left > 0 && --ticks_left == 0)
            (void)alarm_deactivate("memory_exhausted");
        return;
    }
    ticks_left = ALARM_CALM_TICKS;
    log_limited(LOG_ERROR, NULL, "memory_above_limit in_use=%llu limit=%llu", in_use, limit);
    (void)snprintf(message, sizeof(message),
                   "New clients are refused: memory use is %llu MiB, and the limit is %llu MiB (%s)", in_use / MIB,
                   limit / MIB, setting ? "memory_guard.limit" : "75% of the container's or the machine's memory");
    alarm_update("memory_exhausted", json_pack("{s:I,s:I}", "in_use", (json_int_t)in_use, "limit", (json_int_t)limit),
                 message);
}

static void on_tick(struct worker *w)
{
    socket_backlogs_refresh(w);
    if (w->index != 0)
        return;
    follow_limit(w->conf->memory_guard.limit);
    check_memory(w, true);
    atomic_store(&seconds_above, memory_pressure() == MEMORY_EXHAUSTED ? atomic_load(&seconds_above) + 1 : 0);
    if (atomic_load(&seconds_above) > SHEDDING_GRACE_S)
        refuse_if_exhausted();
    report_exhaustion(w->conf->memory_guard.limit);
}

static bool on_arriving(struct connection *c, enum mqtt_reason *reason)
{
    if (LIKELY(!atomic_load_explicit(&is_refusing, memory_order_relaxed)))
        return true;
    log_refusal(
        REFUSAL_AT(LOGIN, METRIC_CONNECTIONS_REFUSED_MEMORY, .ctx = client_info_log(c->client), .reason = "memory"),
        "connection_refused reason=memory setting=memory_guard.limit");
    *reason = RC_SERVER_BUSY;
    return false;
}

void memory_guard_start(struct broker *b)
{
    (void)b;
    (void)measure_usage();
    hook_add_worker_turn_ended(on_turn_ended);
    hook_add_client_arriving(on_arriving);
    hook_add_worker_tick(on_tick);
}

void memory_guard_stop(struct broker *b)
{
    (void)b;
    memory_set_usage(0);
    atomic_store(&is_refusing, false);
}
