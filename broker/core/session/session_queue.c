/* session_queue.c - see session_queue.h. */
#include "broker/core/session/session_queue.h"

#include "broker/core/hook.h"
#include "broker/core/limits/burst_room.h"
#include "broker/core/limits/memory_budget.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/core/session/session_drops.h"
#include "broker/core/worker.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/text/log_refusals.h"
#include "broker/loss/message_loss.h"

uint8_t session_priority(const struct session *s, const struct message *m)
{
    const struct conf_uint_map *map = &s->zone->mqtt.mqueue_priorities;

    if (map->count == 0)
        return 0;
    for (size_t i = 0; i < map->count; i++) {
        if (view_eq_str(message_topic(m), map->items[i].key))
            return (uint8_t)map->items[i].value;
    }
    return s->zone->mqtt.mqueue_default_priority == CONF_MQUEUE_HIGHEST ? 255 : 0;
}

/* Sparkplug demands QoS 0, but a host that misses one message must ask for all births again. So a connected client's count limit
 * gives way to such messages, up to this size of its queue. */
constexpr unsigned SPARKPLUG_MEMORY_PARTS = 8;
constexpr uint64_t SPARKPLUG_MAX_BYTES = 256 * MIB;

/* A mountpoint may come first. */
static bool is_sparkplug(struct view topic)
{
    const char *at = memmem(topic.p, topic.len, "spBv1.0/", strlen("spBv1.0/"));

    return at && (at == topic.p || at[-1] == '/');
}

static void make_room_for_burst(struct session *s, const struct message *m)
{
    uint64_t room = burst_room_for(m);
    uint32_t configured = mqueue_count_limit(s->zone->mqtt.max_mqueue_len);

    if (m->qos == 0 && s->mqueue->is_auto && UNLIKELY(is_sparkplug(message_topic(m))) &&
        s->mqueue->bytes < memory_share(SPARKPLUG_MEMORY_PARTS, SPARKPLUG_MAX_BYTES))
        s->mqueue->limit = max_u32(s->mqueue->limit, s->mqueue->count + configured);
    if (UNLIKELY(burst_room_is_delayed(m)))
        s->mqueue->limit = burst_room_limit_with_delayed(m, s->mqueue->limit, configured);
    if (room > 0)
        s->mqueue->limit = max_u32(s->mqueue->limit, (uint32_t)min_u64(configured + room, UINT32_MAX));
}

void session_drop_beyond_bound(struct session *s, struct mqueue *q)
{
    enum { DROPS_MAX = 64 }; /* the next messages take the rest */
    struct queued item;

    for (unsigned i = 0; i < DROPS_MAX && mqueue_exceeds_bound(q) && mqueue_pop_least_valued(q, &item); i++) {
        metric_dec(METRIC_MQUEUE_MESSAGES);
        session_report_drop(s, item.message, METRIC_DELIVERY_DROPPED_QUEUE_FULL);
        if (item.qos > 0) {
            message_loss_warn(session_client_id(s), "queue_full", 1);
            metric_inc(METRIC_DELIVERY_LOST);
        }
        shared_group_unref(item.group);
        message_unref(item.message);
    }
}

/* A member of a shared group may have inherited the whole queue of one that was disconnected. It stays while its queue shrinks. */
bool session_queue_overflows(struct session *s)
{
    enum { WATCH_S = 3 };
    struct mqueue *q = s->mqueue;

    if (!q)
        return false;
    q->is_watched &= mqueue_exceeds_bound(q);
    if (!q->is_watched || !s->shared || q->qos12_bytes >= q->watched_bytes)
        return q->is_watched;
    q->watched_bytes = q->qos12_bytes;
    timer_start(&s->worker->wheel, &s->timer, s->worker->now_s + WATCH_S);
    return false;
}

/* A connected client has until the next tick: this may be the middle of a fan-out, or a burst that it is about to take. */
static void keep_bound(struct session *s)
{
    if (!s->connection) {
        session_drop_beyond_bound(s, s->mqueue);
    } else if (!s->mqueue->is_watched) {
        s->mqueue->is_watched = true;
        s->mqueue->watched_bytes = UINT64_MAX;
        timer_start(&s->worker->wheel, &s->timer, s->worker->now_s + 1);
    }
}

void session_enqueue(struct session *s, const struct delivery *d, struct shared_group *group)
{
    struct queued dropped;

    if (d->qos == 0 && !s->zone->mqtt.mqueue_store_qos0) {
        session_report_drop(s, d->message, METRIC_DELIVERY_DROPPED_QOS0_MSG);
        shared_group_unref(group);
        message_unref(d->message);
        return;
    }
    if (!s->mqueue)
        s->mqueue = mqueue_new(s->zone->mqtt.max_mqueue_len);
    if (s->connection)
        make_room_for_burst(s, d->message);
    metric_inc(METRIC_MQUEUE_MESSAGES);
    if (mqueue_push(&s->mqueue, session_priority(s, d->message),
                    (struct queued){ .message = d->message,
                                     .group = group,
                                     .subscription_id = d->subscription_id,
                                     .qos = d->qos,
                                     .retain = d->retain,
                                     .from_store = d->from_store },
                    &dropped)) {
        metric_dec(METRIC_MQUEUE_MESSAGES);
        hook_delivery_dropped(s, dropped.message, "queue_full");
        session_add_drops(s, DROP_QUEUE_FULL, 1);
        log_refusal(REFUSAL_AT(DELIVERY, METRIC_DELIVERY_DROPPED_QUEUE_FULL, .ctx = session_log_context(s),
                               .reason = "queue_full", .topic = message_topic(dropped.message)),
                    "message_dropped reason=queue_full limit=%u topic=\"%.*s\"", s->mqueue->limit,
                    VIEW_ARG(message_topic(dropped.message)));
        shared_group_unref(dropped.group);
        message_unref(dropped.message);
    }
    if (UNLIKELY(mqueue_exceeds_bound(s->mqueue)) && !s->transit)
        keep_bound(s);
}
