/* waiting_publish.c - see waiting_publish.h. */
#include "broker/core/protocol/waiting_publish.h"

#include <event2/event.h>
#include <stdlib.h>

#include "broker/core/limits/memory_budget.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/connection_extra.h"
#include "broker/core/protocol/handle.h"
#include "broker/core/routing/screening.h"
#include "broker/core/worker.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/random.h"

enum {
    WAITING_MAX_BYTES = 256 * KIB, /* of one connection; above it the connection is not read */
    WAITING_TIGHT_BYTES = 4 * KIB, /* the same while memory is tight */
    OWN_RATE_RETRY_MS = 10,        /* at least */
    POLL_MIN_MS = 50,              /* of shared rates; at most twice that */
    POLLED_PER_MS = 10,            /* so many waiting connections make the interval 1 ms longer */
};

struct waiting_publishes {
    struct node             link; /* in `connections` */
    struct connection      *connection;
    struct waiting_publish *first, **end;
    struct event           *rate_timer; /* NULL until needed */
    size_t                  bytes;
    unsigned                qos0_count;
    uint32_t                pinged_s;
    bool                    awaits_shared_rate;
};

static _Thread_local struct list connections; /* in the order of their turns; all zero before the first use */
static _Thread_local unsigned connection_count;
static _Thread_local struct event *poll_timer; /* NULL until needed, and while nobody waits */

static void retry_connection(struct waiting_publishes *all);
static void take_turns(struct worker *w, bool only_at_shared_rates);

static size_t size_of(const struct waiting_publish *p)
{
    return sizeof(*p) + p->topic.len + p->body.len;
}

static bool holds_too_much(const struct waiting_publishes *all)
{
    return all->bytes > (memory_pressure() == MEMORY_PLENTIFUL ? WAITING_MAX_BYTES : WAITING_TIGHT_BYTES);
}

static struct waiting_publishes *find_waiting(const struct connection *c)
{
    return c->extra && c->extra->waits ? c->extra->waits->publishes : NULL;
}

static struct waiting_publishes *waiting_publishes_of(struct connection *c)
{
    struct disk_waits *waits = connection_waits(c);

    if (waits->publishes)
        return waits->publishes;
    if (!connections.head.next)
        list_init(&connections);
    waits->publishes = mem_zalloc(sizeof(*waits->publishes));
    waits->publishes->connection = c;
    waits->publishes->pinged_s = c->worker->now_s;
    waits->publishes->end = &waits->publishes->first;
    node_init(&waits->publishes->link);
    list_push_back(&connections, &waits->publishes->link);
    connection_count++;
    return waits->publishes;
}

static void on_rate_timer(evutil_socket_t fd UNUSED, short events UNUSED, void *arg)
{
    struct waiting_publishes *all = arg;

    worker_awake(all->connection->worker);
    if (!all->connection->worker->stopping)
        retry_connection(all);
}

static void start_timer(struct event *timer, uint64_t ms)
{
    (void)event_add(timer, &(struct timeval){ (time_t)(ms / 1000), (suseconds_t)(ms % 1000 * 1000) });
}

static void on_poll_timer(evutil_socket_t fd UNUSED, short events UNUSED, void *worker)
{
    worker_awake(worker);
    take_turns(worker, true);
}

/* The interval is random: with a fixed one, a worker that polls just after another would never find a token. */
static void plan_poll(struct worker *w)
{
    if (!poll_timer)
        poll_timer = evtimer_new(w->base, on_poll_timer, w);
    if (!evtimer_pending(poll_timer, NULL))
        start_timer(poll_timer, POLL_MIN_MS + random_below(POLL_MIN_MS) + connection_count / POLLED_PER_MS);
}

/* A rate can have a period below a second. The client's own buckets tell when to try again, and a shared rate is polled. */
static void plan_retry(struct waiting_publishes *all)
{
    struct connection          *c = all->connection;
    const struct client_limits *own = c->extra->limits;
    uint64_t                    ms = 0;

    all->awaits_shared_rate = false;
    if (all->first->cause != DROPPED_QUOTA_EXCEEDED || c->state != CONN_CONNECTED)
        return;
    if (own)
        ms = max_u64(bucket_wait_ms(&own->messages, 1), bucket_wait_ms(&own->bytes, (double)all->first->body.len));
    if (ms == 0) {
        all->awaits_shared_rate = true;
        plan_poll(c->worker);
        return;
    }
    if (!all->rate_timer)
        all->rate_timer = evtimer_new(c->worker->base, on_rate_timer, all);
    start_timer(all->rate_timer, max_u64(ms, OWN_RATE_RETRY_MS));
}

void waiting_publish_add(struct connection *c, const struct waiting_publish *w, uint8_t qos)
{
    struct waiting_publishes *all = waiting_publishes_of(c);
    struct waiting_publish   *copy = mem_alloc(size_of(w));
    char                     *data = (char *)(copy + 1);

    *copy = *w;
    copy->_ack = qos > 0 ? ack_reserve(c) : NULL;
    copy->topic.p = memcpy(data, w->topic.p, w->topic.len);
    copy->body.p = memcpy(data + w->topic.len, w->body.p, w->body.len);
    *all->end = copy;
    all->end = &copy->_next;
    all->bytes += size_of(copy);
    all->qos0_count += qos == 0;
    metric_inc(METRIC_PUBLISHES_WAITING);
    if (holds_too_much(all))
        connection_await_disk(c);
    if (all->first == copy)
        plan_retry(all);
}

/* Some MQTT 3 clients send an unacknowledged packet again on the same connection. One acknowledgement answers all copies. That
 * includes a packet that does not wait itself, but whose PUBACK is still queued. */
bool waiting_publishes_include(const struct connection *c, const struct publish *p)
{
    const struct disk_waits *waits = c->extra->waits;

    if (!p->dup || p->qos == 0)
        return false;
    for (const struct waiting_publish *w = waits->publishes->first; w; w = w->_next) {
        if (w->packet_id == p->packet_id && view_eq(w->topic, p->topic))
            return true;
    }
    for (const struct pending_ack *a = waits->acks.head; a && p->qos == 1; a = a->next) {
        if (a->packet_id == p->packet_id && a->type == PACKET_PUBACK)
            return true;
    }
    return false;
}

/* A later message may depend on an earlier one of another topic, as "apply" does on a recipe. */
enum drop_reason waiting_publishes_block(const struct connection *c, const struct publish *p)
{
    for (const struct waiting_publish *w = c->extra->waits->publishes->first; w; w = w->_next) {
        if (p->qos > 0 || w->cause == DROPPED_QUOTA_EXCEEDED)
            return w->cause;
    }
    return DROPPED_UNSPECIFIED;
}

bool waiting_publishes_delay_end(struct connection *c)
{
    const struct waiting_publishes *all = find_waiting(c);

    if (!all || all->qos0_count == 0 || c->state != CONN_CONNECTED)
        return false;
    connection_await_disk(c);
    return true;
}

size_t waiting_publishes_bytes(const struct connection *c)
{
    const struct waiting_publishes *all = find_waiting(c);

    return all ? all->bytes : 0;
}

static void remove_first(struct waiting_publishes *all)
{
    struct waiting_publish *w = all->first;

    all->first = w->_next;
    if (!all->first)
        all->end = &all->first;
    all->bytes -= size_of(w);
    all->qos0_count -= !w->_ack;
    metric_dec(METRIC_PUBLISHES_WAITING);
    screening_free(w->screening);
    free(w);
}

void waiting_publishes_free(struct waiting_publishes *all)
{
    if (!all)
        return;
    while (all->first) {
        drop_count(all->first->cause);
        remove_first(all);
    }
    if (all->rate_timer)
        event_free(all->rate_timer);
    list_remove(&all->link);
    free(all);
    if (--connection_count == 0 && poll_timer) {
        event_free(poll_timer);
        poll_timer = NULL;
    }
}

/* A paused connection has a packet under way, which must not be overtaken. */
static bool may_publish(const struct connection *c)
{
    return c->state == CONN_CONNECTED && !(c->flags & (CONN_PAUSED | CONN_GONE));
}

/* True: it has been answered, or will be. */
static bool retry_first(struct waiting_publishes *all)
{
    struct connection      *c = all->connection;
    struct waiting_publish *w = all->first;

    if (w->screening && w->screening->verdict == SCREENING_PENDING)
        return false;
    if (w->_ack)
        ack_use_reserved(c, w->_ack);
    w->must_wait = false;
    handle_waiting_publish(c, w);
    arena_reset(&c->worker->arena);
    return w->_ack ? ack_reserved_was_used(c) : !w->must_wait;
}

/* Its PINGREQ packets lie unread. The answer keeps the client from giving up, and the write finds a peer that is gone. */
static void answer_unread_pings(struct waiting_publishes *all)
{
    struct connection *c = all->connection;

    if (!may_publish(c) || c->keep_alive_s == 0 || c->worker->now_s - all->pinged_s < max_u32(c->keep_alive_s / 2u, 1))
        return;
    all->pinged_s = c->worker->now_s;
    connection_send_pingresp(c);
}

/* Tries one message. True: it has gone, and another one waits. Frees `all` with the last. */
static bool take_turn(struct waiting_publishes *all)
{
    struct connection *c = all->connection;
    bool               has_progressed;

    if (holds_too_much(all))
        answer_unread_pings(all);
    has_progressed = may_publish(c) && retry_first(all);
    if (has_progressed)
        remove_first(all);
    if (!holds_too_much(all))
        connection_disk_has_room(c);
    if (!all->first) {
        c->extra->waits->publishes = NULL;
        waiting_publishes_free(all);
        connection_waits_trim(c);
        return false;
    }
    if (!has_progressed)
        plan_retry(all);
    return has_progressed;
}

static void retry_connection(struct waiting_publishes *all)
{
    while (take_turn(all)) {}
}

static void on_screened(void *all)
{
    retry_connection(all);
}

void waiting_publish_await(struct connection *c, struct screening *s)
{
    s->done = on_screened;
    s->arg = c->extra->waits->publishes;
    c->extra->waits->publishes->first->screening = s;
    c->extra->waits->publishes->first->must_wait = true;
}

/* A denial is acted on at once or asked for again, because its cause is known only now (auth_provider_has_failed()). */
void waiting_publish_resume(struct connection *c, bool is_allowed, uint64_t access_version)
{
    struct waiting_publishes *all = find_waiting(c);

    assert(all && all->first);
    if (is_allowed)
        all->first->access_version = access_version;
    all->first->is_denied = !is_allowed && may_publish(c);
    retry_connection(all);
}

/* Round robin, one message a turn, until nobody gets any further. Whoever was served last is the last in the next call. */
static void take_turns(struct worker *w, bool only_at_shared_rates)
{
    struct list due;

    if (!connections.head.next || w->stopping)
        return;
    list_init(&due);
    list_splice_back(&due, &connections);
    while (!list_empty(&due)) {
        struct node *n = list_pop_front(&due);
        struct waiting_publishes *all = NODE_OWNER(n, struct waiting_publishes, link);

        list_push_back(&connections, n);
        if ((all->awaits_shared_rate || !only_at_shared_rates) && take_turn(all)) {
            list_remove(n);
            list_push_back(&due, n);
        }
    }
}

void waiting_publishes_retry(struct worker *w)
{
    take_turns(w, false);
}
