/* stream_worker.c - see stream_worker.h. */
#include "broker/core/durable/stream/stream_worker.h"

#include <event2/event.h>
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/stream/collection_append.h"
#include "broker/core/durable/stream/collection_upkeep.h"
#include "broker/core/durable/stream/stream_subscription.h"
#include "broker/core/durable/stream/unread_retention.h"
#include "broker/core/receipts/parts_stream.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/store_clock.h"

struct stream_worker *stream_worker_of(const struct worker *w)
{
    return w->durable && !w->durable->streams->stops ? w->durable->streams : NULL;
}

struct stream_worker *stream_worker_new(struct worker *w)
{
    struct stream_worker *sw = mem_zalloc(sizeof(*sw));

    list_init(&sw->timers);
    if (w->index == 0)
        sw->upkeep = w->broker->durable->upkeep;
    return sw;
}

void stream_worker_tick(struct worker *w)
{
    struct stream_worker *sw = stream_worker_of(w);

    if (!sw)
        return;
    stream_subscriptions_tick(w);
    if (!sw->upkeep)
        return;
    collection_upkeep_tick(sw->upkeep, w);
    unread_retention_tick(w);
    parts_stream_tick(w);
}

void stream_worker_stop(struct worker *w)
{
    struct stream_worker *sw = w->durable->streams;

    sw->stops = true;
    while (!list_empty(&sw->timers)) {
        struct stream_timer *t = NODE_OWNER(list_first(&sw->timers), struct stream_timer, _link);

        stream_timer_stop(t);
        t->_fire(t, w);
    }
}

static void forget(struct table_item *item)
{
    (void)item; /* its owner frees it */
}

void stream_worker_free(struct stream_worker *sw)
{
    annex_writer_free(sw->annexes);
    table_drain(&sw->places, forget);
    table_drain(&sw->sessions, forget);
    free(sw);
}

/* ---- timers ---- */

static void on_timer(evutil_socket_t fd, short events, void *arg)
{
    struct stream_timer *t = arg;
    struct worker       *w = t->_worker;

    (void)fd, (void)events;
    worker_awake(w);
    stream_timer_stop(t);
    t->_fire(t, w);
}

void stream_timer_start(struct stream_timer *t, struct worker *w, uint64_t ms,
                        void (*fire)(struct stream_timer *t, struct worker *w))
{
    if (t->_worker)
        return;
    t->_worker = w;
    t->_fire = fire;
    node_init(&t->_link);
    list_push_back(&w->durable->streams->timers, &t->_link);
    (void)evtimer_assign(&t->_event, w->base, on_timer, t);
    (void)evtimer_add(&t->_event, &((struct timeval){ .tv_sec = (time_t)(ms / 1000), .tv_usec = (suseconds_t)(ms % 1000 * 1000) }));
}

void stream_timer_stop(struct stream_timer *t)
{
    if (!t->_worker)
        return;
    (void)evtimer_del(&t->_event);
    list_remove(&t->_link);
    t->_worker = NULL;
}

/* ---- stamps ---- */

/* The store clock counts milliseconds. While the system clock agrees with it, that one gives the microseconds, so that a client on
 * this machine finds exactly the messages after a time that it has read. */
uint64_t stream_stamp_now(void)
{
    enum { AGREES_MS = 20 };
    uint64_t store_ms = store_clock_ms();
    uint64_t system_us = clock_unix_us() - (store_clock_to_unix_ms(store_ms) - store_ms) * 1000;

    return system_us / 1000 + AGREES_MS - store_ms <= UINT64_C(2) * AGREES_MS ? system_us : store_ms * 1000;
}

uint64_t stream_stamp_to_unix(uint64_t stamp_us)
{
    return store_clock_to_unix_ms(stamp_us / 1000) * 1000 + stamp_us % 1000;
}

/* By bisection, because the system clock may have been set since. */
uint64_t stream_stamp_of_unix(uint64_t unix_us)
{
    uint64_t low = 1, high = UINT64_C(1) << 47, unix_ms = unix_us / 1000;

    while (low < high) {
        uint64_t middle = low + (high - low) / 2;

        if (store_clock_to_unix_ms(middle) < unix_ms)
            low = middle + 1;
        else
            high = middle;
    }
    return unix_ms ? low * 1000 + unix_us % 1000 : 0;
}
