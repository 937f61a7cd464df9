/*
 * sender_queue.c - chooses the queue that a sender reads: the node's local one, or the replicated one while the node leads its
 * shard. A sender has one connection, so it serves two queues in turns.
 */
#include "bridge/delivery/sender_parts.h"
#include "bridge/queue/handover.h"
#include "bridge/queue/replication.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "cluster/consensus/cluster.h"

enum {
    TURN_MS = 5000,           /* of a queue while the other one has records, too; it ends with an empty window */
    STUCK_TURN_MS = 30000,    /* ... or after so long in any case */
    TAKEOVER_MS = 300,        /* for the previous leader to finish and commit the batch that it is sending */
};

static bool has_records(const struct queue *q)
{
    return atomic_load(&q->waiting) > 0;
}

/* A planned segment is finished here first: the other node would write its records again. */
static bool hands_over_local_queue(const struct sender *s)
{
    return handover_is_on() && !atomic_load(&s->sink->queue->has_open_plan);
}

static bool turn_is_over(const struct sender *s)
{
    return clock_monotonic_ms() - s->turn_began_ms > (s->at == s->count ? TURN_MS : STUCK_TURN_MS);
}

/* Either may be NULL. */
static struct queue *better_queue(const struct sender *s, struct queue *local, struct queue *led)
{
    if (!local || !led)
        return local ? local : led;
    if (has_records(local) != has_records(led))
        return has_records(local) ? local : led;
    if (!has_records(local))
        return atomic_load(&s->sink->replicates) ? led : local;
    if (s->queue != local && s->queue != led)
        return led;
    if (!turn_is_over(s))
        return s->queue;
    return s->queue == local ? led : local;
}

bool sender_is_deposed(const struct sender *s)
{
    return s->queue->replicated && cluster_led_term(sinks_cluster(), s->queue->group) != s->term;
}

static void take_over(struct sender *s)
{
    uint64_t term = cluster_led_term(sinks_cluster(), s->queue->group);
    uint64_t until_ms = clock_monotonic_ms() + TAKEOVER_MS;

    if (term == s->term)
        return;
    s->term = term;
    log_info(NULL, "action_queue_taken_over action=%s waiting=%llu", s->sink->id, atomic_load(&s->queue->waiting));
    while (!is_stopping(s) && clock_monotonic_ms() < until_ms)
        conduit_wait(s->link, until_ms);
    if (!s->link->handle)
        conduit_hurry(s->link);    /* its back-off may be long, and the server may be back */
}

static void change_queue(struct sender *s, struct queue *q)
{
    if (s->queue)
        sender_leave_queue(s);
    atomic_store(&s->sink->sending, q == s->sink->queue);
    if (q == s->sink->queue && hands_over_local_queue(s)) {    /* it began before it could see `sending` */
        atomic_store(&s->sink->sending, false);
        q = NULL;
    }
    s->queue = q;
    s->queue_node = q && q->replicated ? REPLICATED_QUEUE_NODE : s->link->place.node;
    s->turn_began_ms = clock_monotonic_ms();
    if (q && q->replicated)
        take_over(s);
}

bool sender_choose_queue(struct sender *s)
{
    struct queue *q = better_queue(s, hands_over_local_queue(s) ? NULL : s->sink->queue, sink_led_queue(s->sink));

    if (q != s->queue || (q && (s->abandoned || sender_is_deposed(s))))
        change_queue(s, q);
    return s->queue && !sender_is_deposed(s) && (s->term != 0 || !s->queue->replicated);
}
