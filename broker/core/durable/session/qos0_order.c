/* qos0_order.c - see qos0_order.h. */
#include "broker/core/durable/session/qos0_order.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/feed/log_channel.h"
#include "broker/core/durable/feed/pending_qos0.h"
#include "broker/core/durable/session/qos0_late.h"
#include "broker/core/durable/stored.h"
#include "broker/core/hook.h"
#include "broker/core/session/suspension.h"
#include "broker/core/worker.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/text/log_refusals.h"

enum {
    TOPICS = 128,
    QUEUE_MAX = 4096,
    CLOCK_SLACK_MS = 20,    /* between the time of a live message and that of a stored one */
    BARRIER_COMMITS = 2,    /* the state thread posts answers before pushes, so the first answer may still pass a push */
};

enum live_state { LIVE_READY, LIVE_NEEDS_BARRIER, LIVE_IN_BARRIER, LIVE_AWAITS_CURSORS };

struct live_message {
    struct node     link;
    struct delivery delivery;
    enum live_state state;
    uint16_t        shard;
    bool            is_sent;     /* ahead of its successor; it stays, because the messages behind it rely on its barrier */
    uint64_t        successor;   /* digest of the next stored message of its publisher and topic; 0: none */
};

struct shard_order {
    uint32_t cursors_behind;        /* those with a qos0_until */
    bool     has_unknown_topics;    /* messages were on their way to the shard before the session could note their topics */
};

struct qos0_order {
    uint32_t           stored_topics[TOPICS];    /* direct-mapped by topic hash; 0: free */
    struct list        queue;                    /* struct live_message, oldest first */
    unsigned           count;
    unsigned           with_successor;           /* of those that are not sent */
    unsigned           unknown_shards;           /* those with has_unknown_topics */
    size_t             bytes;
    struct shard_order shards[];
};

struct barrier {
    struct durable_request  request;
    struct durable_session *ds;
    unsigned                commits_left;    /* after the shard has answered the pending messages */
    uint32_t                pending[];       /* pending_qos0_snapshot() */
};

static struct qos0_order *order_of(struct durable_session *ds)
{
    if (!ds->qos0) {
        size_t shards = ds->worker->broker->durable->placement.shards;

        ds->qos0 = mem_zalloc(sizeof(*ds->qos0) + shards * sizeof(ds->qos0->shards[0]));
        list_init(&ds->qos0->queue);
    }
    return ds->qos0;
}

static uint32_t topic_tag(const struct message *m)
{
    return (uint32_t)(m->topic_hash >> 32) | 1u;
}

static bool is_same_flow(const struct live_message *live, const struct message *m)
{
    return live->delivery.message->topic_hash == m->topic_hash && live->delivery.message->publisher == m->publisher;
}

static uint64_t digest_of(const struct message *m)
{
    return (hash_view((struct view){ message_payload(m).p, min_size(m->payload_len, 256) }) + 2 * m->payload_len) | 1;
}

void qos0_order_note_stored(struct session *s, const struct message *m)
{
    if (!s->durable || !s->durable->attached)
        return;
    order_of(s->durable)->stored_topics[m->topic_hash % TOPICS] = topic_tag(m);
    if (m->has_store_time)
        return;
    LIST_FOREACH(n, &s->durable->qos0->queue) {
        struct live_message *live = NODE_OWNER(n, struct live_message, link);

        if (live->successor == 0 && !live->is_sent && is_same_flow(live, m)) {
            live->successor = digest_of(m);
            s->durable->qos0->with_successor++;
        }
    }
}

/* True once for each topic that was noted. */
static bool take_stored_topic(struct qos0_order *o, const struct message *m)
{
    uint32_t *tag = &o->stored_topics[m->topic_hash % TOPICS];

    if (*tag != topic_tag(m))
        return false;
    *tag = 0;
    return true;
}

void qos0_order_note_pending(struct durable_session *ds, uint16_t shard)
{
    struct qos0_order *o;

    if (!pending_qos0_any(ds->worker->broker->durable->pending_qos0, shard))
        return;
    o = order_of(ds);
    o->unknown_shards += !o->shards[shard].has_unknown_topics;
    o->shards[shard].has_unknown_topics = true;
}

static uint16_t shard_of_message(const struct durable_session *ds, const struct message *m)
{
    return placement_topic(&ds->worker->broker->durable->placement, message_topic(m));
}

/* True once for each shard that was noted. */
static bool take_unknown_topics(const struct durable_session *ds, const struct message *m)
{
    struct qos0_order  *o = ds->qos0;
    struct shard_order *shard = o->unknown_shards > 0 ? &o->shards[shard_of_message(ds, m)] : NULL;

    if (!shard || !shard->has_unknown_topics)
        return false;
    shard->has_unknown_topics = false;
    o->unknown_shards--;
    return true;
}

static bool may_follow_stored(const struct durable_session *ds, const struct message *m)
{
    bool has_stored_topic = ds->qos0 && take_stored_topic(ds->qos0, m);
    bool has_unknown_topic = ds->qos0 && take_unknown_topics(ds, m);

    return has_stored_topic || has_unknown_topic || ds->catching_up > 0;
}

static void move_states(struct qos0_order *o, uint16_t shard, enum live_state from, enum live_state to)
{
    LIST_FOREACH(n, &o->queue) {
        struct live_message *live = NODE_OWNER(n, struct live_message, link);

        if (live->shard == shard && live->state == from)
            live->state = to;
    }
}

/* ---- the barrier ---- */

static void await_cursor(struct durable_cursor *c, void *shard)
{
    if (c->shard != *(const uint16_t *)shard || c->next > c->head)
        return;
    c->sub->owner->qos0->shards[c->shard].cursors_behind += c->qos0_until == 0;
    c->qos0_until = c->head;
}

static void stop_awaiting_cursor(struct durable_cursor *c, void *order)
{
    ((struct qos0_order *)order)->shards[c->shard].cursors_behind -= c->qos0_until != 0;
    c->qos0_until = 0;
}

void qos0_order_cursor_moved(struct durable_cursor *c)
{
    assert(c->qos0_until != 0 && c->sub->owner->qos0);
    if (!c->filter || c->next > c->qos0_until)
        stop_awaiting_cursor(c, c->sub->owner->qos0);
}

static void end_barrier(struct durable_session *ds, uint16_t shard)
{
    ds->qos0_barrier = false;
    if (!ds->qos0)
        return;
    cursors_each_waiting(ds, await_cursor, &shard);
    move_states(ds->qos0, shard, LIVE_IN_BARRIER, LIVE_AWAITS_CURSORS);
    qos0_order_pump(ds);
}

static void propose_barrier_commit(struct barrier *b, struct worker *w)
{
    if (pending_qos0_has_passed(w->broker->durable->pending_qos0, b->request.proposal.group, b->pending))
        b->commits_left--;
    else
        log_channels_release_delayed(w);
    durable_propose(w, &b->request);
}

static void on_barrier_commit(struct durable_request *request, struct worker *w)
{
    struct barrier         *b = CONTAINER_OF(request, struct barrier, request);
    struct durable_session *ds = b->ds;

    if (request->proposal.status == ST_OK && ds->qos0 && b->commits_left > 0) {
        propose_barrier_commit(b, w);
        return;
    }
    end_barrier(ds, request->proposal.group);
    durable_request_fini(request);
    free(b);
    durable_pending_done(ds);
}

static void begin_barrier(struct durable_session *ds, uint16_t shard)
{
    const struct broker *broker = ds->worker->broker;
    struct barrier      *b = mem_zalloc(sizeof(*b) + broker->worker_count * sizeof(b->pending[0]));

    pending_qos0_snapshot(broker->durable->pending_qos0, shard, b->pending);
    move_states(ds->qos0, shard, LIVE_NEEDS_BARRIER, LIVE_IN_BARRIER);
    b->ds = ds;
    b->commits_left = BARRIER_COMMITS;
    ds->qos0_barrier = true;
    ds->pending++;
    durable_request_init(&b->request, shard, on_barrier_commit);
    clock_put(durable_command(&b->request));
    propose_barrier_commit(b, ds->worker);
}

/* ---- the queue ---- */

size_t qos0_order_bytes(const struct durable_session *ds)
{
    return ds->qos0 ? ds->qos0->bytes : 0;
}

static bool must_wait(const struct durable_session *ds, const struct live_message *live)
{
    if (live->state == LIVE_READY || ds->qos0->count > QUEUE_MAX ||
        durable_certainty(ds->worker, live->shard) != CERTAIN)
        return false;
    return live->state != LIVE_AWAITS_CURSORS || ds->qos0->shards[live->shard].cursors_behind > 0;
}

static void send_live(struct durable_session *ds, struct live_message *live)
{
    assert(!live->is_sent);
    live->is_sent = true;
    ds->qos0->with_successor -= live->successor != 0;
    live->delivery.message = message_ref(live->delivery.message);
    qos0_late_note_live(ds, live->delivery.message);
    if (UNLIKELY(ds->session->has_suspension) && suspension_denies(ds->session, live->delivery.message, NULL))
        suspension_hold(ds->session, &live->delivery);
    else
        session_deliver(ds->session, live->delivery);
}

void qos0_order_send_predecessors(struct durable_session *ds, const struct delivery *d, uint64_t stored_ms)
{
    assert(ds->qos0);
    if (ds->qos0->with_successor == 0)
        return;
    LIST_FOREACH(n, &ds->qos0->queue) {
        struct live_message *live = NODE_OWNER(n, struct live_message, link);
        bool                 is_candidate = live->successor != 0 && !live->is_sent &&
                            live->delivery.message->topic_hash == d->message->topic_hash &&
                            live->delivery.subscription_id == d->subscription_id;

        if (is_candidate && live->successor == digest_of(d->message) &&
            instant_of(stored_ms) + CLOCK_SLACK_MS >= live->delivery.message->received_ms)
            send_live(ds, live);
    }
}

void qos0_order_pump(struct durable_session *ds)
{
    struct qos0_order *o = ds->qos0;

    while (o && o->count > 0) {
        struct live_message *live = NODE_OWNER(list_first(&o->queue), struct live_message, link);

        if (must_wait(ds, live)) {
            if (live->state == LIVE_NEEDS_BARRIER && !ds->qos0_barrier)
                begin_barrier(ds, live->shard);
            return;
        }
        list_remove(&live->link);
        o->count--;
        o->bytes -= message_size(live->delivery.message);
        if (!live->is_sent)
            send_live(ds, live);
        message_unref(live->delivery.message);
        free(live);
    }
}

bool qos0_order_defers(struct session *s, const struct delivery *d)
{
    struct durable_session *ds = s->durable;
    struct live_message    *live;
    bool                    follows_stored;

    if (!ds || !ds->attached)
        return false;
    follows_stored = may_follow_stored(ds, d->message);
    if (LIKELY(!follows_stored && (!ds->qos0 || ds->qos0->count == 0))) {
        qos0_late_note_live(ds, d->message);
        return false;
    }
    live = mem_zalloc(sizeof(*live));
    live->delivery = *d;
    live->state = follows_stored ? LIVE_NEEDS_BARRIER : LIVE_READY;
    live->shard = shard_of_message(ds, d->message);
    list_push_back(&order_of(ds)->queue, &live->link);
    ds->qos0->count++;
    ds->qos0->bytes += message_size(d->message);
    qos0_order_pump(ds);
    return true;
}

void qos0_order_clear(struct durable_session *ds)
{
    struct node *n;

    while (ds->qos0 && (n = list_pop_front(&ds->qos0->queue)) != NULL) {
        struct live_message *live = NODE_OWNER(n, struct live_message, link);

        if (!live->is_sent) {
            hook_delivery_dropped(ds->session, live->delivery.message, "qos0_msg");
            log_refusal(
                REFUSAL_AT(DELIVERY, METRIC_DELIVERY_DROPPED_QOS0_MSG, .reason = "qos0_msg",
                           .client_id = session_client_id(ds->session), .topic = message_topic(live->delivery.message)),
                "message_dropped reason=qos0_msg topic=\"%.*s\"", VIEW_ARG(message_topic(live->delivery.message)));
        }
        message_unref(live->delivery.message);
        free(live);
    }
    if (ds->qos0)
        cursors_each_waiting(ds, stop_awaiting_cursor, ds->qos0);
    free(ds->qos0);
    ds->qos0 = NULL;
}
