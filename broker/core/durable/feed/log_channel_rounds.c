/* log_channel_rounds.c - a worker's part in the commit rounds of a single node (commit_rounds.h). */
#include <event2/event.h>
#include <stdlib.h>
#include <sys/timerfd.h>
#include <unistd.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/feed/arrival_order.h"
#include "broker/core/durable/feed/commit_rounds.h"
#include "broker/core/durable/feed/log_channel_parts.h"
#include "broker/core/node/edge_disk.h"
#include "broker/core/receipts/sync_pace.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/os/store_clock.h"

void log_channels_withdraw_offer(struct log_channels *all)
{
    struct worker   *w = all->in_rounds;
    struct proposal *offered;

    if (!all->has_offered)
        return;
    all->has_offered = false;
    offered = commit_rounds_withdraw(w->broker->durable->rounds, w->index);
    if (!offered)
        all->last_arrival = 0;
    for (; offered; offered = offered->next)
        log_channel_take_back(CONTAINER_OF(offered, struct batch, request.proposal)->channel);
}

/* All batches go as soon as one is due, because they share its sync. A full batch is due. */
static void delay_unless_due(struct log_channels *all)
{
    uint64_t due_ms = UINT64_MAX;
    size_t   bytes = 0;

    list_splice_back(&all->filled, &all->delayed);
    LIST_FOREACH(n, &all->filled) {
        const struct batch *b = NODE_OWNER(n, struct log_channel, filled)->waiting;

        if (b) {
            due_ms = min_u64(due_ms, b->next ? 0 : b->due_ms);
            bytes += b->bytes;
        }
    }
    if (due_ms != UINT64_MAX && sync_pace_holds(all->in_rounds, due_ms, bytes))
        list_splice_back(&all->delayed, &all->filled);
}

static struct round_offer make_offer(struct log_channels *all)
{
    uint64_t           now_ns = clock_monotonic_ns();
    struct round_offer offer = { .is_unanswered = all->under_way > 0, .made_ns = now_ns };
    struct proposal  **end = &offer.proposals;
    struct node       *n;

    while ((n = list_pop_front(&all->filled)) != NULL) {
        struct log_channel *ch = NODE_OWNER(n, struct log_channel, filled);

        while (ch->waiting) {
            struct batch *b = log_channel_take_next(ch);

            log_channel_set_under_way(ch, b, now_ns);
            durable_prepare(ch->worker, &b->request);
            *end = &b->request.proposal;
            end = &b->request.proposal.next;
            offer.bytes += b->bytes;
            offer.messages += b->count;
        }
    }
    *end = NULL;
    return offer;
}

static void propose_round(struct log_channels *all, struct proposal *round)
{
    struct durable *d = all->in_rounds->broker->durable;

    if (list_empty(&all->delayed))
        all->last_arrival = 0;
    arrival_order_stamp(d->arrivals, round, store_clock_us() * 1000);
    durable_propose_prepared(d, round);
    commit_rounds_proposed(d->rounds);
}

/* So that durable_drained() is false while a batch waits for a round. */
static void count_as_outstanding(struct log_channels *all, bool is_counted)
{
    atomic_ullong *outstanding = &all->in_rounds->broker->durable->outstanding;

    if (is_counted && !all->is_counted)
        atomic_fetch_add_explicit(outstanding, 1, memory_order_relaxed);
    else if (!is_counted && all->is_counted)
        atomic_fetch_sub_explicit(outstanding, 1, memory_order_relaxed);
    all->is_counted = is_counted;
}

/* Without the timer, the delay lasts until the round is overdue, and then counts as a wait in vain. */
static void start_delay_timer(const struct log_channels *all, uint64_t delay_ns)
{
    struct itimerspec after = { .it_value.tv_nsec = (long)delay_ns };

    if (all->delay_timer)
        (void)timerfd_settime(event_get_fd(all->delay_timer), 0, &after, NULL);
}

void log_channels_offer(struct log_channels *all)
{
    struct worker     *w = all->in_rounds;
    struct round_offer offer;
    struct round_start round;

    if (list_empty(&all->filled) && list_empty(&all->delayed) && !all->has_offered && !all->delay_is_over)
        return;
    all->delay_is_over = false;
    log_channels_withdraw_offer(all);
    delay_unless_due(all);
    offer = make_offer(all);
    count_as_outstanding(all, all->under_way > 0 || !list_empty(&all->delayed));
    round = commit_rounds_offer(w->broker->durable->rounds, w->index, offer, w->now_ms);
    all->has_offered = offer.proposals && !round.proposals;
    if (round.proposals)
        propose_round(all, round.proposals);
    if (round.delay_ns)
        start_delay_timer(all, round.delay_ns);
    if (all->has_offered && !evtimer_pending(all->overdue, NULL))
        (void)evtimer_add(all->overdue, &((struct timeval){ .tv_usec = (suseconds_t)ROUND_OVERDUE_MS * 1000 }));
}

static void offer_without_delay(struct worker *w, UNUSED void *arg)
{
    if (!w->durable)
        return;
    sync_pace_suspend();
    log_channels_flush(&w->durable->all_channels);
    sync_pace_resume();
}

void log_channels_release_delayed(struct worker *w)
{
    if (!edge_disk_is_gateway(w->broker, w->conf))
        return;
    offer_without_delay(w, NULL);
    for (unsigned i = 0; i < w->broker->worker_count; i++) {
        if (i != w->index)
            worker_call(w->broker->workers[i], offer_without_delay, NULL);
    }
}

/* The end of this turn makes the offer again. */
static void on_overdue(evutil_socket_t fd, short events, void *worker)
{
    (void)fd;
    (void)events;
    worker_awake(worker);
}

static void on_delay_over(evutil_socket_t fd, short events, void *arg)
{
    struct log_channels *all = arg;

    (void)fd;
    (void)events;
    worker_awake(all->in_rounds);
    all->delay_is_over = true;
}

/* libevent's own timers are too coarse. The event is edge-triggered, so the descriptor is never read. */
static struct event *delay_timer_new(struct log_channels *all)
{
    int           fd = timerfd_create(CLOCK_MONOTONIC, TFD_NONBLOCK | TFD_CLOEXEC);
    struct event *timer;

    if (fd < 0)
        return NULL;
    timer = event_new(all->in_rounds->base, fd, EV_READ | EV_ET | EV_PERSIST, on_delay_over, all);
    if (!timer)
        abort();    /* out of memory */
    (void)event_add(timer, NULL);
    return timer;
}

static void delay_timer_free(struct event *timer)
{
    int fd;

    if (!timer)
        return;
    fd = event_get_fd(timer);
    event_free(timer);
    (void)close(fd);
}

void log_channels_join_rounds(struct log_channels *all, struct worker *w)
{
    all->in_rounds = w;
    all->delay_timer = delay_timer_new(all);
    all->overdue = evtimer_new(w->base, on_overdue, w);
    if (!all->overdue)
        abort();    /* out of memory */
}

void log_channels_leave_rounds(struct log_channels *all)
{
    if (!all->in_rounds)
        return;
    log_channels_withdraw_offer(all);
    count_as_outstanding(all, false);
    event_free(all->overdue);
    delay_timer_free(all->delay_timer);
    all->in_rounds = NULL;
}
