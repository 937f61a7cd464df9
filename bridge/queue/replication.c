/* replication.c - see replication.h. */
#include "bridge/queue/replication.h"

#include <pthread.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/os/store_clock.h"
#include "cluster/consensus/cluster.h"

enum {
    CAUGHT_UP_MS = 1000,           /* a local queue without an older record will soon be empty */
    PAUSE_MS = 2000,               /* how long new records wait for that, at most */
    PAUSE_EVERY_MS = 30000,
    UNCONFIRMED_MAX =
        2 * MIB, /* without a leader; well below the amount at which a worker stops reading all its clients */
};

/* Makes "the local queue is empty" and "nothing is on its way there" one decision. It is not taken once a sink replicates. */
static pthread_mutex_t switch_lock = PTHREAD_MUTEX_INITIALIZER;

static struct durable *shards(void)
{
    return sinks_broker() ? sinks_broker()->durable : NULL;
}

static bool is_in_cluster(void)
{
    return sinks_broker() && sinks_broker()->record_asks;
}

/* ---- the route of new records ---- */

static bool should_replicate(const struct sink *s)
{
    return atomic_load(&s->may_replicate) && shards();
}

bool sink_wants_replication(const struct sink *s)
{
    return is_in_cluster() && should_replicate(s);
}

/* With switch_lock held. */
static enum sink_route update_route(struct sink *s)
{
    bool is_local_empty = atomic_load(&s->local_in_flight) == 0 && atomic_load(&s->queue->waiting) == 0;
    bool replicates =
        should_replicate(s) && (atomic_load(&s->replicates) || is_local_empty || atomic_load(&s->has_own_records));

    if (atomic_exchange(&s->replicates, replicates) != replicates)
        log_info(NULL, "action_queue_changed action=%s replicated=%s shard=%u", s->id, replicates ? "true" : "false",
                 s->address.group);
    if (replicates)
        return ROUTE_REPLICATED;
    return clock_monotonic_ms() < atomic_load(&s->paused_until_ms) ? ROUTE_WAIT : ROUTE_LOCAL;
}

static void count_unconfirmed(struct sink *s, size_t bytes)
{
    sink_count(&s->unconfirmed_bytes, bytes);
    sink_count(&shards()->outstanding, 1);    /* a node that stops waits for it */
}

enum sink_route sink_choose_route(struct sink *s, size_t bytes)
{
    enum sink_route route = ROUTE_REPLICATED;

    if (s->is_rule_input) {
        route = shards() ? ROUTE_REPLICATED : ROUTE_LOCAL;
    } else if (!is_in_cluster()) {
        route = ROUTE_LOCAL;
    } else if (!atomic_load(&s->replicates) || !atomic_load(&s->may_replicate)) {
        (void)pthread_mutex_lock(&switch_lock);
        route = update_route(s);
        if (route == ROUTE_LOCAL)
            sink_count(&s->local_in_flight, 1);
        (void)pthread_mutex_unlock(&switch_lock);
    }
    if (route == ROUTE_REPLICATED)
        count_unconfirmed(s, bytes);
    return route;
}

enum sink_route sink_route_markers(struct sink *s, size_t bytes)
{
    if (!is_in_cluster())
        return ROUTE_LOCAL;
    count_unconfirmed(s, bytes);
    return ROUTE_REPLICATED;
}

/* An action that is out of service has no settings to ask, and its losses count. */
bool sink_has_markers(const struct sink *s)
{
    return !s->is_rule_input && (!is_in_cluster() || atomic_load(&s->may_replicate) || !atomic_load(&s->in_service));
}

bool sink_bypasses_markers(struct sink *s)
{
    bool bypasses;

    if (LIKELY(atomic_load(&s->replicates)) || !sink_wants_replication(s))
        return false;
    (void)pthread_mutex_lock(&switch_lock);
    bypasses = update_route(s) != ROUTE_REPLICATED;
    (void)pthread_mutex_unlock(&switch_lock);
    return bypasses;
}

struct queue *sink_marked_queue(struct sink *s)
{
    return is_in_cluster() ? sink_replica(s) : s->queue;
}

void sink_route_done(struct sink *s, enum sink_route route, size_t bytes)
{
    if (route == ROUTE_REPLICATED) {
        (void)atomic_fetch_sub(&s->unconfirmed_bytes, bytes);
        (void)atomic_fetch_sub(&shards()->outstanding, 1);
    } else if (route == ROUTE_LOCAL && is_in_cluster() && !s->is_rule_input) {
        (void)atomic_fetch_sub(&s->local_in_flight, 1);
    }
}

/* Under steady load the local queue is never empty, although its sender keeps up. New records then pause for a moment. */
static void pause_if_caught_up(struct sink *s)
{
    uint64_t now_ms = clock_monotonic_ms(), paused_ms = atomic_load(&s->paused_until_ms);
    uint64_t oldest_ms = atomic_load(&s->queue->oldest_ms);

    if ((paused_ms == 0 || now_ms > paused_ms + PAUSE_EVERY_MS) &&
        (oldest_ms == 0 || oldest_ms + CAUGHT_UP_MS > store_clock_ms()))
        atomic_store(&s->paused_until_ms, now_ms + PAUSE_MS);
}

void replication_sample(struct sink *s)
{
    if (s->is_rule_input)
        atomic_store(&s->replicates, shards() != NULL);
    if (!is_in_cluster() || s->is_rule_input)
        return;
    if (!shards() && atomic_load(&s->may_replicate) && !s->warned_unreplicated) {
        s->warned_unreplicated = true;
        log_warn(NULL, "action_queue_not_replicated action=%s reason=\"durable_sessions.enable is false\"", s->id);
    }
    (void)pthread_mutex_lock(&switch_lock);
    if (update_route(s) == ROUTE_LOCAL && should_replicate(s))
        pause_if_caught_up(s);
    (void)pthread_mutex_unlock(&switch_lock);
}

/* ---- the replicated queue ---- */

struct queue *sink_replica(struct sink *s)
{
    struct queue  *replica = atomic_load_explicit(&s->replica, memory_order_acquire);
    struct queues *all = shards() ? durable_queues(shards(), s->address.group) : NULL;

    if (!all)
        return NULL;
    if (!replica) {    /* the same queue again when a shard that was given up comes back */
        replica = queues_get(all, view_of(s->id));
        atomic_store_explicit(&s->replica, replica, memory_order_release);
    }
    return replica;
}

struct queue *sink_led_queue(struct sink *s)
{
    if (s->is_rule_input && !shards())
        return s->queue;
    return shards() && cluster_leads(sinks_cluster(), s->address.group) ? sink_replica(s) : NULL;
}

bool replication_is_led_elsewhere(const char *id)
{
    return is_in_cluster() && shards() && !cluster_leads(sinks_cluster(), sinks_shard_of(id));
}

const struct queue *sink_filling_queue(struct sink *s)
{
    const struct queue *replica;

    if (!atomic_load_explicit(&s->replicates, memory_order_relaxed))
        return s->queue;
    replica = sink_replica(s);
    return replica ? replica : &s->address;
}

bool sink_replicas_lack_disk(struct sink *s)
{
    return atomic_load_explicit(&s->replicates, memory_order_relaxed) &&
           atomic_load_explicit(&shards()->counts[s->address.group].volume_full, memory_order_relaxed);
}

bool sink_replicas_are_blocked(struct sink *s)
{
    if (!atomic_load_explicit(&s->replicates, memory_order_relaxed))
        return false;
    return sink_replicas_lack_disk(s) || (atomic_load(&s->unconfirmed_bytes) > UNCONFIRMED_MAX &&
                                          cluster_leader(sinks_cluster(), s->address.group) == 0);
}

static void add_to_backlog(struct sink_backlog *b, const struct queue *q)
{
    uint64_t waiting = atomic_load(&q->waiting), oldest_ms = atomic_load(&q->oldest_ms);

    b->waiting += waiting;
    b->bytes += atomic_load(&q->bytes);
    b->failed += atomic_load(&q->failed);
    if (waiting > 0 && oldest_ms > 0 && (b->oldest_ms == 0 || oldest_ms < b->oldest_ms))
        b->oldest_ms = oldest_ms;
}

struct sink_backlog sink_backlog(struct sink *s)
{
    const struct queue *led = sink_led_queue(s);
    struct sink_backlog b = { .waiting = 0 };

    add_to_backlog(&b, s->queue);
    b.unreplicated = b.waiting;
    if (led)
        add_to_backlog(&b, led);
    return b;
}

bool sink_is_orphaned(struct sink *s)
{
    struct sink_backlog b;

    if (!s->queue || atomic_load(&s->is_known) || queue_is_of_failed_inputs(view_of(s->id)))
        return false;
    b = sink_backlog(s);
    return b.waiting + b.failed > 0;
}

static void note_if_filled(void *names, struct queue *q)
{
    if (atomic_load(&q->waiting) + atomic_load(&q->failed) > 0 && !queue_is_of_rule(view_of(q->name)))
        put_le_view(names, view_of(q->name), 2);
}

void replication_find_queues(void)
{
    struct buffer names = { 0 };

    for (uint16_t shard = 0; shards() && shard < shards()->placement.shards; shard++) {
        struct queues *all = cluster_leads(sinks_cluster(), shard) ? durable_queues(shards(), shard) : NULL;

        if (all)
            queues_each(all, note_if_filled, &names);
    }
    for (struct cursor c = cursor_of(buffer_view(&names)); cursor_left(&c) > 0;)
        (void)sink_of(read_le_view(&c, 2));    /* not under the lock of the queues, which it takes */
    buffer_fini(&names);
}
