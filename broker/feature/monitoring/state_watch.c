/* state_watch.c - keeps the account of state_memory.h up to date, and raises its alarms. Thread: worker 0. */
#include <stdio.h>

#include "broker/core/hook.h"
#include "broker/core/limits/memory_budget.h"
#include "broker/core/worker.h"
#include "broker/feature/feature.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/state_memory.h"

enum { SESSION_BYTES = 640, ALARM_AFTER_REFUSAL_MS = 60000, NEARLY_FULL_PARTS = 256 };

static uint64_t alarm_until_ms[STATE_KINDS];

/* Durable sessions leave memory when their clients do. */
static void count_offline_sessions(void)
{
    long long offline = metric_get(METRIC_SESSIONS_COUNT) - metric_get(METRIC_DURABLE_SESSIONS_COUNT) -
                        metric_get(METRIC_LIVE_CONNECTIONS_COUNT);

    state_memory_set(STATE_OFFLINE_SESSIONS, offline > 0 ? (size_t)offline * SESSION_BYTES : 0);
}

static void update_alarm(enum state_kind kind, uint64_t now_ms)
{
    size_t bytes = state_memory_bytes(kind), total = state_memory_total_bytes(), share = state_memory_share_bytes();
    char   name[64], message[400], cause[200] = "";
    size_t costly = kind == STATE_DURABLE_FILTERS ? state_memory_costly_filters() : 0;

    (void)snprintf(name, sizeof(name), "state_memory_full/%s", state_kind_name(kind));
    if (state_memory_take_refusal(kind))
        alarm_until_ms[kind] = now_ms + ALARM_AFTER_REFUSAL_MS;
    if (now_ms >= alarm_until_ms[kind] && state_memory_has_room(kind, share / NEARLY_FULL_PARTS)) {
        (void)alarm_deactivate(name);
        return;
    }
    if (costly > 0)
        (void)snprintf(cause, sizeof(cause),
                       " %zu filters such as dev/ID/# are stored in every shard; " STATE_COSTLY_FILTERS_ADVICE ".",
                       costly);
    (void)snprintf(
        message, sizeof(message),
        "Memory has no room for more state of the kind %s, which takes %zu MiB. All state takes %zu of %zu MiB.%s",
        state_kind_name(kind), bytes / MIB, total / MIB, share / MIB, cause);
    alarm_update(name,
                 json_pack("{s:I, s:I, s:I}", "bytes", (json_int_t)bytes, "total_bytes", (json_int_t)total, "share_bytes",
                           (json_int_t)share),
                 message);
}

static void on_tick(struct worker *w)
{
    if (w->index != 0)
        return;
    state_memory_set_limit(memory_limit_bytes());
    count_offline_sessions();
    for (enum state_kind kind = 0; kind < STATE_KINDS; kind++)
        update_alarm(kind, w->now_ms);
}

void state_watch_start(UNUSED struct broker *b)
{
    state_memory_set_limit(memory_limit_bytes());
    hook_add_worker_tick(on_tick);
}

void state_watch_stop(UNUSED struct broker *b) {}
