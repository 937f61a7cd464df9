/*
 * retained_delivery.c - which subscriptions get retained messages [MQTT-3.3.1-9].
 *
 *   session_subscribed ──► a topic without wildcards is answered from memory at once
 *        │
 *        ▼
 *   one job for each subscription (retained_job.h), in turns with the others (retained_scheduler.h)
 *
 * Threads    the session's worker.
 */
#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/peers/retained_fence.h"
#include "broker/core/worker.h"
#include "broker/feature/retainer/retained_owed.h"
#include "broker/feature/retainer/retained_scheduler.h"
#include "broker/feature/retainer/retainer.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/mqtt/message.h"

/* False: it needs a job. */
static bool serve_from_memory(struct session *s, const struct topic_filter *f, const struct sub_options *o)
{
    struct message *m;
    bool            has_expired;

    if (retainer_is_empty())
        return true;
    if (f->has_wildcard)
        return false;
    if (retainer_topics() || s->durable)
        return !retainer_may_match(f->filter);
    m = retained_get(retainer_store(), f->filter);
    if (!m)
        return !retainer_topics(); /* the cache may just have been dropped */
    has_expired = retainer_drop_expired(m, s->worker->now_ms);
    if (!has_expired && retained_send_at_once(s, o, m))
        return true;
    message_unref(m);
    return has_expired;
}

static void on_room(struct retained_walk *walk)
{
    retained_scheduler_run(CONTAINER_OF(walk, struct job, walk));
}

/* The job of an earlier SUBSCRIBE ends, and the new one starts from the beginning. */
static struct job *job_for(struct session *s, const struct topic_filter *f, struct job *earlier)
{
    struct job *j;

    if (earlier && earlier->phase == PHASE_SUBSCRIBING)
        return earlier;
    j = retained_scheduler_add(s, f);
    if (earlier) {
        retained_job_update_hold(j); /* live messages go on waiting */
        retained_scheduler_end(earlier);
        durable_pump(s); /* what has waited in cursors is now a backlog */
    }
    return j;
}

/* If the subscription is owed nothing, the job ends in its first step. */
static void serve_in_order(struct session *s, const struct topic_filter *f, const struct sub_options *o)
{
    struct job *j = job_for(s, f, retained_scheduler_find(s, f->full));

    retained_job_begin(j, o, retained_fence_request(s->worker));
    j->is_ordered = true;
    j->walk.room = on_room;
    if (durable_walk_begin(s, f, &j->walk) || !j->is_asleep)
        retained_scheduler_run(j);
    else
        retained_scheduler_end(j);
}

/* Of a job for one topic: only a correction can follow. */
static bool has_answered(const struct job *j)
{
    return j->phase == PHASE_WAITING || j->phase >= PHASE_CORRECTING || retained_sent_count(&j->sent) > 0;
}

/* The same subscription again, while the job of the last time goes on. True: that one does it. */
static bool ask_once_more(struct job *j, const struct topic_filter *f, const struct sub_options *o)
{
    if (f->has_wildcard || has_answered(j) || j->is_ordered || j->phase == PHASE_SUBSCRIBING)
        return false;
    j->options = *o;
    j->is_old = true;
    j->began_ms = clock_monotonic_ms();
    j->times++;
    return true;
}

static void on_subscribing(struct session *s, const struct topic_filter *f, UNUSED const struct sub_options *o)
{
    if (retainer_may_match(f->filter) && !retained_scheduler_find(s, f->full))
        retained_scheduler_run(retained_scheduler_add(s, f));
}

static void on_subscribed(struct session *s, const struct topic_filter *f, const struct sub_options *o, bool is_new)
{
    struct job *j;
    uint64_t    fence;

    if (f->kind == FILTER_SHARED || f->kind == FILTER_QUEUE)
        return;    /* [MQTT-4.8.2] sends none */
    if (o->retain_handling == 2 || (o->retain_handling == 1 && !is_new))
        return;    /* [MQTT-3.3.1-10], [MQTT-3.3.1-11] */
    if (durable_keeps_retained(s, o)) {
        serve_in_order(s, f, o);
        return;
    }
    j = retained_scheduler_find(s, f->full);
    if (j && ask_once_more(j, f, o))
        return;
    fence = s->connection ? retained_fence_request(s->worker) : 0;
    if (!j && !fence && !retained_needs_late_shard(s->worker, f->filter) && serve_from_memory(s, f, o))
        return;
    j = job_for(s, f, j);
    retained_job_begin(j, o, fence);
    retained_scheduler_run(j);
}

static void on_unsubscribed(struct session *s, struct view filter)
{
    struct job *j = retained_scheduler_find(s, filter);

    if (j)
        retained_scheduler_end(j);
}

void retained_delivery_start(void)
{
    hook_add_session_subscribing(on_subscribing);
    hook_add_session_subscribed(on_subscribed);
    hook_add_session_owed_retained(serve_in_order);
    hook_add_session_unsubscribed(on_unsubscribed);
    retained_scheduler_start();
    retained_owed_start();
    retained_hold_start();
}
