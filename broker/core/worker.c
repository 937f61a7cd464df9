/* worker.c - the turn of a worker's loop. */
#include "broker/core/worker.h"

#include <sched.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/hook.h"
#include "broker/core/limits/read_throttle.h"
#include "broker/core/node/health.h"
#include "broker/core/peers/nodes.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/connection_extra.h"
#include "broker/core/protocol/subscribe_job.h"
#include "broker/core/protocol/waiting_publish.h"
#include "broker/core/routing/exclusive_rows.h"
#include "broker/core/routing/overlap_budget.h"
#include "broker/core/routing/router.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/core/routing/topic_index.h"
#include "broker/core/session/session.h"
#include "broker/core/session/will.h"
#include "broker/core/transport/ws_loop.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/footprint.h"
#include "broker/lib/base/os/thread.h"
#include "broker/lib/base/os/timed_wait.h"
#include "broker/lib/base/qsbr.h"
#include "broker/lib/mqtt/message.h"

#define MATCH_CACHE_LOG2 14u    /* 16 k topics per worker */
#define VISIT_SUBSCRIBERS 2u    /* a message for more of them is worth a wake-up */
#define OPENING_NS       1000000u    /* for handshakes, of each turn; one step at least */
#define PREFETCH_AHEAD   4u          /* messages of a batch */
#define CACHE_LINE_BYTES 64u

_Thread_local struct worker *this_worker;

/* ---- references given back together ---- */

static size_t release_slot(const struct message *m)
{
    return ((uintptr_t)m >> 6) % ARRAY_LEN(((struct release_cache *)0)->slot);
}

void worker_release(struct worker *w, struct message *m)
{
    size_t i = release_slot(m);

    if (w->releases.slot[i].message != m) {
        if (w->releases.slot[i].message)
            message_unref_many(w->releases.slot[i].message, w->releases.slot[i].count);
        __builtin_prefetch(m, 1);    /* an acknowledged message has left the cache; it is back when it is released */
        w->releases.slot[i].message = m;
        w->releases.slot[i].count = 0;
        w->releases.used = true;
    }
    w->releases.slot[i].count++;
}

static void release_all(struct worker *w)
{
    if (!w->releases.used)
        return;
    w->releases.used = false;
    for (size_t i = 0; i < ARRAY_LEN(w->releases.slot); i++) {
        if (w->releases.slot[i].message)
            message_unref_many(w->releases.slot[i].message, w->releases.slot[i].count);
        w->releases.slot[i].message = NULL;
    }
}

/* ---- what a turn consists of ---- */

static void read_clock(struct worker *w)
{
    w->now_ms = clock_monotonic_ms();
    w->now_s = (uint32_t)(w->now_ms / 1000);
}

static void continue_reading(struct worker *w)
{
    struct list  turn;
    struct node *n;

    /* Only those that were waiting when the turn began: they may come back for the next. */
    list_init(&turn);
    list_splice_back(&turn, &w->again);
    while (read_throttle_pause_ms() == 0 && (n = list_pop_front(&turn)) != NULL) {
        connection_continue(NODE_OWNER(n, struct connection, more));
        if (UNLIKELY(subscribe_jobs_end_turn()))
            break;
    }
    list_splice_back(&turn, &w->again);    /* those that were left out are first the next time */
    list_splice_back(&w->again, &turn);
}

/* A step of a handshake costs up to a millisecond. Those who are connected are served before, and a storm goes on from turn to
 * turn. */
static void continue_opening(struct worker *w)
{
    uint64_t end_ns;

    if (LIKELY(list_empty(&w->openings)))
        return;
    end_ns = clock_monotonic_ns() + OPENING_NS;
    do {
        connection_continue(NODE_OWNER(list_pop_front(&w->openings), struct connection, more));
    } while (!list_empty(&w->openings) && clock_monotonic_ns() < end_ns);
    if (!list_empty(&w->openings))
        metric_inc(METRIC_CONNECTIONS_TLS_DEFERRED);
}

static void flush_dirty(struct worker *w)
{
    struct list  turn;
    struct node *n;

    list_init(&turn);
    list_splice_back(&turn, &w->dirty);
    while ((n = list_pop_front(&turn)) != NULL) {
        struct connection *c = NODE_OWNER(n, struct connection, turn);

        c->flags &= (uint16_t)~CONN_DIRTY;
        connection_flush(c);
    }
    release_all(w);
}

static void bury_doomed(struct worker *w)
{
    struct node *n;

    while ((n = list_pop_front(&w->doomed)) != NULL)
        connection_free(NODE_OWNER(n, struct connection, more));
}

/* While the disk is behind nobody is read, and its answer wakes us. */
static bool idle(const struct worker *w, bool is_paused)
{
    return (list_empty(&w->again) || is_paused || durable_is_behind(w)) && list_empty(&w->openings) &&
           list_empty(&w->dirty) && list_empty(&w->doomed) && !durable_has_unproposed(w);
}

/* ---- a visit to a worker that sleeps: worker_keeper ---- */

static bool take_over(struct worker *w, enum worker_keeper from, enum worker_keeper to)
{
    int expected = (int)from;

    return atomic_compare_exchange_strong_explicit(&w->keeper, &expected, (int)to, memory_order_acquire,
                                                   memory_order_relaxed);
}

/* It only has to be written. Nothing on the way touches the event loop of its worker, which is not ours: a rate's timer
 * would, and libwebsockets, whose transport cannot be read. */
static bool just_writes(const struct topic_member *m)
{
    const struct session    *s = CONTAINER_OF(m, const struct subscription, member)->session;
    const struct connection *c = s->connection;

    return c && c->state == CONN_CONNECTED && c->transport.ops->read && !(c->extra && c->extra->limits) &&
           !s->durable && !s->transit;
}

/* For one or two subscribers; and nothing waits in the mailbox that it would overtake. */
static bool is_quickly_done(struct worker *to, const struct route_item *it)
{
    struct topic_member *const *members;
    uint32_t                    count;

    if (mailbox_pending(&to->mailbox) || it->number != topic_index_removals(to->broker->index))
        return false;
    members = filter_entry_members(it->entry, to->index, &count);
    for (uint32_t i = 0; i < count; i++) {
        if (count > VISIT_SUBSCRIBERS || !just_writes(members[i]))
            return false;
    }
    return true;
}

/* As much of its turn as a message needs. */
static void visit(struct worker *to, const struct route_item *it)
{
    struct worker *own = this_worker;

    this_worker = to;
    read_clock(to);
    router_deliver_item(to, it);
    message_unref(it->message);
    flush_dirty(to);
    this_worker = own;
    if (!idle(to, false))
        mailbox_wake(&to->mailbox);
}

/* Deliveries make events, of which rules make more messages. */
static bool somebody_watches(void)
{
    return hook_message_delivered_is_watched() || hook_delivery_dropped_is_watched() || hook_packet_sent_is_watched();
}

/* True: the batch was one message, and its subscribers have it. */
static bool deliver_to_sleeper(const struct worker *from, struct worker *to, const struct route_batch *batch)
{
    const struct route_item *it = &batch->items[0];
    bool                     done;

    if (batch->count > 1 || !it->entry || from->conf->node.private_fd_tables || somebody_watches() ||
        !take_over(to, KEEPER_NOBODY, KEEPER_NEIGHBOUR))
        return false;
    done = is_quickly_done(to, it);
    if (done)
        visit(to, it);
    atomic_store_explicit(&to->keeper, KEEPER_NOBODY, memory_order_release);
    return done;
}

/* ---- messages for other workers ---- */

/* Another core wrote it. Delivery changes its reference count and reads its topic. */
static void prefetch_message(const struct message *m)
{
    __builtin_prefetch(m, 1);
    __builtin_prefetch((const char *)m + CACHE_LINE_BYTES);
}

static void open_route_batch(struct letter *l, void *owner)
{
    struct route_batch *batch = CONTAINER_OF(l, struct route_batch, letter);
    struct worker      *w = owner;

    for (unsigned i = 0; i < batch->count; i++) {
        struct route_item *it = &batch->items[i];

        if (i + PREFETCH_AHEAD < batch->count)
            prefetch_message(batch->items[i + PREFETCH_AHEAD].message);
        if (UNLIKELY(w->ending)) {
            shared_group_unref(it->group);
            message_unref(it->message);
        } else if (it->group) {
            shared_deliver(w, it->group, it->number, it->message);
        } else {
            router_deliver_item(w, it);
            message_unref(it->message);
        }
    }
    atomic_fetch_sub_explicit(&w->backlog, batch->count, memory_order_relaxed);
    free(batch);
}

static void post_batch(struct worker *from, struct worker *to)
{
    struct route_batch *batch = from->outgoing[to->index];

    if (!batch)
        return;
    from->outgoing[to->index] = NULL;
    if (deliver_to_sleeper(from, to, batch)) {
        free(batch);
        return;
    }
    atomic_fetch_add_explicit(&to->backlog, batch->count, memory_order_relaxed);
    mailbox_post(&to->mailbox, &batch->letter);
}

void worker_route(struct worker *from, struct worker *to, struct route_item item)
{
    struct route_batch *batch = from->outgoing[to->index];

    if (!batch) {
        batch = mem_alloc(sizeof(*batch));
        batch->letter.open = open_route_batch;
        batch->count = 0;
        from->outgoing[to->index] = batch;
    }
    batch->items[batch->count++] = item;
    if (batch->count == ROUTE_BATCH)
        post_batch(from, to);
}

void worker_post_batches(struct worker *w)
{
    for (unsigned i = 0; i < w->broker->worker_count; i++)
        post_batch(w, w->broker->workers[i]);
}

static bool others_are_behind(const struct worker *w)
{
    for (unsigned i = 0; i < w->broker->worker_count; i++) {
        if (i != w->index &&
            atomic_load_explicit(&w->broker->workers[i]->backlog, memory_order_relaxed) > WORKER_BACKLOG_MAX)
            return true;
    }
    return false;
}

bool worker_held(const struct worker *w)
{
    return durable_is_behind(w) || others_are_behind(w) || nodes_are_behind(w) || read_throttle_pause_ms() > 0;
}

/* ---- the turn ---- */

void worker_awake(struct worker *w)
{
    if (!w->asleep)
        return;
    while (!take_over(w, KEEPER_NOBODY, KEEPER_OWN))
        (void)sched_yield();
    w->asleep = false;
    qsbr_online();
    mailbox_woken(&w->mailbox);
    read_clock(w);
}

static void on_pause_ended(evutil_socket_t fd, short events, void *arg)
{
    (void)fd;
    (void)events;
    (void)arg;
}

static void wake_after(struct worker *w, uint64_t ms)
{
    struct timeval after = { .tv_sec = (time_t)(ms / 1000), .tv_usec = (suseconds_t)(ms % 1000 * 1000) };

    (void)event_base_once(w->base, -1, EV_TIMEOUT, on_pause_ended, NULL, &after);
}

static void wait_for_events(struct worker *w)
{
    uint64_t pause_ms = list_empty(&w->again) ? 0 : read_throttle_pause_ms();

    if (idle(w, pause_ms > 0) && mailbox_may_sleep(&w->mailbox)) {
        if (pause_ms > 0)
            wake_after(w, pause_ms);
        w->asleep = true;
        qsbr_offline();
        atomic_store_explicit(&w->keeper, KEEPER_NOBODY, memory_order_release);
        (void)event_base_loop(w->base, EVLOOP_ONCE);
        worker_awake(w);
    } else {
        read_clock(w);
        (void)event_base_loop(w->base, EVLOOP_ONCE | EVLOOP_NONBLOCK);
    }
}

/* What was published goes to other workers, to the log, into rules' queues and to other nodes. */
static void send_on(struct worker *w)
{
    worker_post_batches(w);
    durable_turn_end(w);
    hook_worker_turn_ended(w);
    nodes_turn_end(w);
}

static void turn(struct worker *w)
{
    wait_for_events(w);
    (void)mailbox_drain(&w->mailbox, w);
    continue_reading(w);
    send_on(w);    /* before the flush: an acknowledgement means that every worker has the message */
    flush_dirty(w);
    continue_opening(w);
    worker_post_batches(w);    /* wills of connections that failed */
    arena_reset(&w->arena);    /* messages that came without a packet use it too */
    if (w->ws_dirty) {
        ws_loop_turn(w);
        send_on(w);    /* what it read: we may sleep now */
    }
    bury_doomed(w);
    overlap_budget_turn_end();
    qsbr_quiescent();
    if (!list_empty(&w->again) && (others_are_behind(w) || nodes_are_behind(w)))
        (void)sched_yield();    /* let them run */
}

static void on_mailbox(evutil_socket_t fd, short events, void *arg)
{
    struct worker *w = arg;

    (void)fd;
    (void)events;
    worker_awake(w);
}

void worker_tick(struct worker *w)
{
    read_clock(w);
    wheel_advance(&w->wheel, w->now_s, w);
    match_cache_tick(w->matches);
    durable_tick(w);
    exclusive_rows_tick(w);
    nodes_tick(w);
    hook_worker_tick(w);
    waiting_publishes_retry(w);
    health_note_tick(w->index);
    footprint_thread_tick();
}

static void on_tick(evutil_socket_t fd, short events, void *arg)
{
    struct worker *w = arg;

    (void)fd;
    (void)events;
    worker_awake(w);
    worker_tick(w);
}

static void *worker_main(void *arg)
{
    struct worker *w = arg;

    this_worker = w;
    if (w->conf->node.private_fd_tables && unshare(CLONE_FILES) != 0)
        log_error(NULL, "private_fd_tables_failed worker=%u", w->index);
    metrics_thread_start();
    qsbr_register();
    read_clock(w);
    durable_worker_start(w);
    hook_worker_started(w);
    while (!w->ending)
        turn(w);
    if (MEM_FREED_AT_EXIT)
        worker_end_sessions(w);
    (void)mailbox_drain(&w->mailbox, w);
    bury_doomed(w);
    hook_worker_stopped(w);
    exclusive_rows_stop(w);
    durable_worker_stop(w);
    release_all(w);
    ws_loop_free(w);
    qsbr_unregister();
    this_worker = NULL;
    return NULL;
}

/* ---- life ---- */

struct worker *worker_new(struct broker *b, unsigned index)
{
    struct worker       *w = mem_zalloc(sizeof(*w));
    struct event_config *config = event_config_new();
    struct timeval       second = { 1, 0 };

    w->broker = b;
    w->index = index;
    w->conf = conf_ref(b->conf);
    (void)event_config_set_flag(config, EVENT_BASE_FLAG_NOLOCK);
    (void)event_config_require_features(config, EV_FEATURE_ET);
    w->base = event_base_new_with_config(config);
    event_config_free(config);
    if (!w->base || !mailbox_init(&w->mailbox)) {
        log_error(NULL, "worker_failed index=%u reason=\"no event loop\"", index);
        free(w);
        return NULL;
    }
    read_clock(w);
    wheel_init(&w->wheel, w->now_s);
    wheel_handle(&w->wheel, TIMER_CONNECTION, connection_on_timer);
    wheel_handle(&w->wheel, TIMER_SESSION, session_on_timer);
    wheel_handle(&w->wheel, TIMER_WILL, will_on_timer);
    list_init(&w->connections);
    list_init(&w->dirty);
    list_init(&w->again);
    list_init(&w->openings);
    list_init(&w->doomed);
    session_table_init(&w->sessions);
    arena_init(&w->arena);
    w->read_buffer = mem_alloc(WORKER_READ_BYTES);
    w->scratch = mem_alloc(WORKER_SCRATCH_BYTES);
    w->matches = match_cache_new(MATCH_CACHE_LOG2);
    w->uncached = match_cache_new(0);
    w->outgoing = mem_zalloc(b->worker_count * sizeof(struct route_batch *));
    w->next_serial = ((uint64_t)(index + 1) << 48) | 1;
    (void)event_assign(&w->mailbox_event, w->base, w->mailbox.event_fd, EV_READ | EV_ET | EV_PERSIST, on_mailbox, w);
    (void)event_add(&w->mailbox_event, NULL);
    (void)event_assign(&w->tick_event, w->base, -1, EV_PERSIST, on_tick, w);
    (void)event_add(&w->tick_event, &second);
    return w;
}

bool worker_start(struct worker *w)
{
    char name[16];

    (void)snprintf(name, sizeof(name), "worker-%u", (unsigned)w->index);
    return thread_start(&w->thread, name, worker_main, w);
}

struct call {
    struct letter letter;
    void (*fn)(struct worker *w, void *arg);
    void *arg;
};

static void open_call(struct letter *l, void *owner)
{
    struct call *call = CONTAINER_OF(l, struct call, letter);

    call->fn(owner, call->arg);
    free(call);
}

void worker_call(struct worker *w, void (*fn)(struct worker *w, void *arg), void *arg)
{
    struct call *call = mem_alloc(sizeof(*call));

    *call = (struct call){ .letter.open = open_call, .fn = fn, .arg = arg };
    mailbox_post(&w->mailbox, &call->letter);
}

/* Every client is told; those that do not take it in time are cut off by the timer of CLOSING. */
static void stop_here(struct worker *w, void *arg)
{
    (void)arg;
    w->stopping = true;
    nodes_turn_end(w);    /* forwarded messages that wait for the end of a pause */
    LIST_FOREACH(n, &w->connections) {
        struct connection *c = NODE_OWNER(n, struct connection, link);

        if (c->state == CONN_OPENING)
            connection_lost(c, "server_shutdown");
        else
            connection_close(c, RC_SERVER_SHUTTING_DOWN, "server_shutdown");
    }
}

static void cut_here(struct worker *w, void *arg)
{
    (void)arg;
    LIST_FOREACH(n, &w->connections) {
        connection_lost(NODE_OWNER(n, struct connection, link), "server_shutdown");
    }
}

void worker_stop(struct worker *w)
{
    worker_call(w, stop_here, NULL);
}

void worker_cut(struct worker *w)
{
    worker_call(w, cut_here, NULL);
}

static void wake(struct worker *w, void *arg)
{
    (void)w;
    (void)arg;
}

void worker_end(struct worker *w)
{
    w->ending = true;    /* not by letter: it would wait behind all that is in the mailbox */
    worker_call(w, wake, NULL);
}

void worker_sweep(struct worker *w)
{
    this_worker = w;
    qsbr_register();
    while (mailbox_drain(&w->mailbox, w) > 0)
        continue;
    release_all(w);
    qsbr_unregister();
    this_worker = NULL;
}

bool worker_join(struct worker *w, uint64_t deadline_ms)
{
    struct timespec at = clock_deadline_at(CLOCK_MONOTONIC, deadline_ms);

    return wait_for_thread(w->thread, &at);
}

void worker_free(struct worker *w)
{
    if (!w)
        return;
    (void)event_del(&w->mailbox_event);
    (void)event_del(&w->tick_event);
    event_base_free(w->base);
    mailbox_fini(&w->mailbox);
    session_table_fini(&w->sessions);
    match_cache_free(w->matches);
    match_cache_free(w->uncached);
    arena_fini(&w->arena);
    conf_unref(w->conf);
    free(w->outgoing);
    free(w->read_buffer);
    free(w->scratch);
    free(w);
}
