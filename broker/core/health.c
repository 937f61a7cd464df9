/* health.c - see health.h. */
#include "broker/core/health.h"

#include <pthread.h>
#include <stdio.h>

#include "broker/core/broker.h"
#include "broker/core/node_state.h"
#include "broker/core/routing/topic_index.h"
#include "broker/lib/base/clock.h"
#include "cluster/membership/membership.h"

enum { STUCK_MS = 60000 };

static pthread_mutex_t waiting_lock = PTHREAD_MUTEX_INITIALIZER;
static char            waiting[1024] = "opening its store";
static atomic_bool     has_started, is_stopping;
static atomic_ullong   ticked_ms[TOPIC_WORKERS_MAX]; /* 0: not yet */

void health_set_waiting(const char *text)
{
    (void)pthread_mutex_lock(&waiting_lock);
    (void)snprintf(waiting, sizeof(waiting), "%s", text);
    (void)pthread_mutex_unlock(&waiting_lock);
}

void health_set_started(void)
{
    atomic_store(&has_started, true);
}

void health_set_stopping(void)
{
    atomic_store(&is_stopping, true);
}

void health_note_tick(unsigned worker)
{
    atomic_store_explicit(&ticked_ms[worker], clock_monotonic_ms(), memory_order_relaxed);
}

bool health_is_starting(struct buffer *why)
{
    if (atomic_load(&has_started))
        return false;
    (void)pthread_mutex_lock(&waiting_lock);
    if (why)
        buffer_printf(why, "%s", waiting);
    (void)pthread_mutex_unlock(&waiting_lock);
    return true;
}

bool health_is_alive(const struct broker *b, struct buffer *why)
{
    for (unsigned i = 0; i < b->worker_count; i++) {
        uint64_t last_ms = atomic_load_explicit(&ticked_ms[i], memory_order_relaxed);

        if (last_ms && clock_monotonic_ms() > last_ms + STUCK_MS) {
            buffer_printf(why, "the event loop of worker %u has not run for %d s", i, STUCK_MS / 1000);
            return false;
        }
    }
    return true;
}

bool health_is_ready(const struct broker *b, struct buffer *why)
{
    if (health_is_starting(why))
        return false;
    if (atomic_load(&is_stopping)) {
        buffer_printf(why, "this node is stopping");
        return false;
    }
    return !b->state->membership || membership_is_ready(b->state->membership, why);
}
