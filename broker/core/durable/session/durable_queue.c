/* durable_queue.c - see durable_queue.h. */
#include "broker/core/durable/session/durable_queue.h"

#include <stdlib.h>

#include "broker/core/durable/drops/harmless_trims.h"
#include "broker/core/durable/durable_limits.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/hook.h"
#include "broker/core/session/session.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/log_refusals.h"
#include "broker/lib/mqtt/message.h"
#include "broker/loss/message_loss.h"
#include "conf/settings/conf.h"
#include "storage/shard/client/skip_ranges.h"

enum { PRIORITIES = 256 };

#define NOT_QOS0 (UINT64_C(1) << 63) /* QoS 0 is dropped first, as in EMQX */

/* The cursors that have a message of one priority. */
struct level {
    struct level   *lower;
    struct min_heap entries; /* of level_entry.place, by the rank of the cursor's first such message */
    unsigned        credits; /* as in mqueue.c: how many may still go before lower priorities have their turn */
    uint8_t         priority;
};

struct level_entry {
    struct level_entry    *next; /* of the same cursor */
    struct durable_cursor *cursor;
    struct level          *level;
    uint32_t               place;
};

struct cursor_summary {
    struct durable_cursor *cursor;
    struct level_entry    *entries;
    uint64_t               length;
    uint32_t               place; /* in durable_queue.to_drop */
};

struct durable_queue {
    struct level   *levels;  /* the highest first */
    struct min_heap to_drop; /* by the message that each cursor would lose first */
    uint64_t        length;
    bool            has_limit, has_priorities;
    bool            has_fitted; /* it has been within its limit since the client connected */
};

static const struct feed_message *held_at(const struct durable_cursor *c, uint32_t at)
{
    assert(at < c->held_count);
    return &c->held[c->held_first + at];
}

/* ---- length ---- */

/* Without those that were acknowledged, or dropped, out of order. */
static uint64_t waiting(const struct durable_cursor *c)
{
    uint64_t count = c->head >= c->next ? c->head + 1 - c->next : 0;

    for (uint64_t n = c->next; c->done && n <= c->head && cursor_in_reach(c, n); n++)
        count -= cursor_is_done(c, n);
    return count - min_u64(count, c->gaps + skip_ranges_count(buffer_view(&c->sub->skips), c->shard, c->next, c->head));
}

static void add_waiting(struct durable_cursor *c, void *sum)
{
    *(uint64_t *)sum += waiting(c);
}

uint64_t durable_queue_len(const struct session *s)
{
    uint64_t sum = 0;

    if (s->durable && s->connection)
        cursors_each_waiting(s->durable, add_waiting, &sum);
    return sum;
}

/* The place of its oldest QoS 0 message, else of its oldest. */
static uint32_t first_to_drop(const struct durable_cursor *c, uint64_t *order)
{
    uint8_t granted = subscription_options(c->sub->sub).qos;

    for (uint32_t i = 0; i < c->held_count && cursor_in_reach(c, held_at(c, i)->n); i++) {
        const struct feed_message *fm = held_at(c, i);

        if (cursor_qos(c->sub->owner->session, fm->message, granted) == 0 && !cursor_is_done(c, fm->n)) {
            *order = cursor_rank(c, fm) & ~NOT_QOS0;
            return i;
        }
    }
    *order = NOT_QOS0 | cursor_rank(c, held_at(c, 0));
    return 0;
}

/* ---- levels ---- */

static void renew_credits(struct level *level)
{
    level->credits = (level->priority + 1u) * 2;
}

static struct level *level_of(struct durable_queue *q, uint8_t priority)
{
    struct level **at = &q->levels, *level;

    while (*at && (*at)->priority > priority)
        at = &(*at)->lower;
    if (*at && (*at)->priority == priority)
        return *at;
    level = mem_alloc(sizeof(*level));
    *level = (struct level){ .lower = *at, .priority = priority };
    renew_credits(level);
    *at = level;
    return level;
}

static void enter_level(struct durable_queue *q, struct cursor_summary *s, uint8_t priority, uint64_t rank)
{
    struct level_entry *e = s->entries;

    while (e && e->level->priority != priority)
        e = e->next;
    if (!e) {
        e = mem_alloc(sizeof(*e));
        *e = (struct level_entry){ .next = s->entries, .cursor = s->cursor, .level = level_of(q, priority) };
        s->entries = e;
    }
    min_heap_set(&e->level->entries, &e->place, rank);
}

/* `stays` is indexed by priority; NULL leaves all levels. */
static void leave_levels(struct cursor_summary *s, const bool *stays)
{
    for (struct level_entry **at = &s->entries, *e; (e = *at) != NULL;) {
        if (stays && stays[e->level->priority]) {
            at = &e->next;
            continue;
        }
        *at = e->next;
        min_heap_remove(&e->level->entries, &e->place);
        free(e);
    }
}

static void update_levels(struct durable_queue *q, struct cursor_summary *s)
{
    const struct durable_cursor *c = s->cursor;
    bool                         has[PRIORITIES] = { false };

    for (uint32_t i = 0; i < c->held_count && cursor_in_reach(c, held_at(c, i)->n); i++) {
        uint8_t priority = session_priority(c->sub->owner->session, held_at(c, i)->message);

        if (!has[priority])
            enter_level(q, s, priority, cursor_rank(c, held_at(c, i)));
        has[priority] = true;
    }
    leave_levels(s, has);
}

/* ---- summaries ---- */

static void set_length(struct durable_queue *q, struct cursor_summary *s, uint64_t length)
{
    q->length += length - s->length;
    s->length = length;
}

static void forget_messages(struct durable_queue *q, struct cursor_summary *s)
{
    min_heap_remove(&q->to_drop, &s->place);
    leave_levels(s, NULL);
}

static void summarize_messages(struct durable_queue *q, struct cursor_summary *s)
{
    uint64_t order;

    if (q->has_priorities)
        update_levels(q, s);
    if (q->has_limit) {
        (void)first_to_drop(s->cursor, &order);
        min_heap_set(&q->to_drop, &s->place, order);
    }
}

static void end_summary(struct durable_cursor *c, void *queue)
{
    if (!c->summary)
        return;
    forget_messages(queue, c->summary);
    set_length(queue, c->summary, 0);
    free(c->summary);
    c->summary = NULL;
}

static void update_summary(struct durable_cursor *c, void *queue)
{
    struct durable_queue *q = queue;

    if (!c->summary) {
        c->summary = mem_alloc(sizeof(*c->summary));
        *c->summary = (struct cursor_summary){ .cursor = c };
    }
    if (c->held_count > 0)
        cursor_skip_to(c, held_at(c, 0)->n);
    if (c->held_count > 0 && cursor_in_reach(c, c->next))
        summarize_messages(q, c->summary);
    else if (!c->is_released)
        forget_messages(q, c->summary);
    set_length(q, c->summary, q->has_limit ? waiting(c) : 0);
}

void durable_queue_update(struct durable_cursor *c)
{
    struct durable_session *ds = c->sub->owner;

    if (c->filter && ds->session && (c->held_count > 0 || c->next <= c->head))
        update_summary(c, ds->queue);
    else
        end_summary(c, ds->queue);
}

/* ---- dropping ---- */

/* It was sent out of order or before a restart, and has been read again. */
static bool was_sent(const struct durable_cursor *c, uint64_t n)
{
    return n < c->next || cursor_is_done(c, n) || origins_name(&c->sub->owner->origins, c, n);
}

static void report_drop(const struct durable_cursor *c, struct message *m)
{
    struct session *s = c->sub->owner->session;

    hook_delivery_dropped(s, m, "queue_full");
    session_add_drops(s, DROP_QUEUE_FULL, 1);
    log_drop(!harmless_to_drop(m) && (!c->sub->sub || subscription_options(c->sub->sub).qos > 0),
             REFUSAL_AT(DELIVERY, METRIC_DELIVERY_DROPPED_QUEUE_FULL, .reason = "queue_full",
                        .client_id = session_client_id(s), .topic = message_topic(m)),
             "message_dropped reason=queue_full clientid=\"%.*s\" topic=\"%.*s\"", VIEW_ARG(session_client_id(s)),
             VIEW_ARG(message_topic(m)));
}

static void drop_one(struct durable_cursor *c)
{
    uint64_t                   order;
    uint32_t                   at = first_to_drop(c, &order);
    const struct feed_message *fm = held_at(c, at);

    if (!was_sent(c, fm->n)) {
        report_drop(c, fm->message);
        cursor_mark(c, fm->n);
    }
    cursor_discard_at(c, at);
    cursor_reschedule(c);
}

static bool keep_length(struct durable_session *ds, uint32_t limit)
{
    struct durable_queue *q = ds->queue;

    while (q->length > limit) {
        struct durable_cursor *c;

        if (!cursors_are_known(ds))
            return false;
        if (q->to_drop.count == 0) /* no cursor can go on */
            return true;
        c = CONTAINER_OF(q->to_drop.slots[0].place, struct cursor_summary, place)->cursor;
        if (!cursor_provide(c, NEEDED_TO_DROP))
            return q->has_fitted; /* a steady overflow must not stop the delivery */
        drop_one(c);
    }
    q->has_fitted = true;
    return true;
}

/* ---- sending ---- */

/* The highest with a message and credits, else the highest with a message. */
static struct level *next_level(const struct durable_queue *q)
{
    struct level *highest = NULL;

    for (struct level *level = q->levels; level; level = level->lower) {
        if (level->entries.count == 0)
            continue;
        if (level->credits > 0)
            return level;
        if (!highest)
            highest = level;
    }
    return highest;
}

static void take_credit(struct durable_queue *q, struct level *taker)
{
    if (taker->credits == 0) {
        for (struct level *level = q->levels; level; level = level->lower)
            renew_credits(level);
    }
    taker->credits--;
}

/* False: the client has no room. */
static bool send_first_of_level(struct durable_cursor *c, struct level *level)
{
    struct durable_session *ds = c->sub->owner;

    for (uint32_t i = 0; i < c->held_count && cursor_in_reach(c, held_at(c, i)->n); i++) {
        if (session_priority(ds->session, held_at(c, i)->message) != level->priority)
            continue;
        if (was_sent(c, held_at(c, i)->n))
            cursor_discard_at(c, i);
        else if (cursor_send_at(c, i))
            take_credit(ds->queue, level);
        else
            return false;
        break;
    }
    cursor_reschedule(c);
    return true;
}

bool durable_queue_send_by_priority(struct durable_session *ds)
{
    assert(ds->queue && ds->queue->has_priorities);
    while (cursors_are_known(ds)) {
        struct level          *level = next_level(ds->queue);
        uint64_t               rank = level ? min_heap_key(&level->entries, 1) : 0;
        struct durable_cursor *c;

        if (!level || rank > cursors_last_rank(ds, rank))
            return true;
        c = CONTAINER_OF(level->entries.slots[0].place, struct level_entry, place)->cursor;
        if (!cursor_provide(c, NEEDED_TO_SEND))
            return false;
        if (!send_first_of_level(c, level))
            return true;
    }
    return false;
}

/* ---- settings ---- */

void durable_queue_free(struct durable_queue *q)
{
    if (!q)
        return;
    assert(q->length == 0);
    for (struct level *level = q->levels, *lower; level; level = lower) {
        lower = level->lower;
        min_heap_fini(&level->entries);
        free(level);
    }
    min_heap_fini(&q->to_drop);
    free(q);
}

static void apply_settings(struct durable_session *ds, bool has_limit, bool has_priorities)
{
    if (ds->queue && (ds->queue->has_limit != has_limit || ds->queue->has_priorities != has_priorities)) {
        cursors_each_waiting(ds, end_summary, ds->queue);
        durable_queue_free(ds->queue);
        ds->queue = NULL;
    }
    if (ds->queue || !(has_limit || has_priorities))
        return;
    ds->queue = mem_alloc(sizeof(*ds->queue));
    *ds->queue = (struct durable_queue){ .has_limit = has_limit, .has_priorities = has_priorities };
    cursors_each_waiting(ds, update_summary, ds->queue);
    cursors_forget_released(ds);
}

bool durable_queue_awaits_limit(const struct durable_session *ds)
{
    uint32_t own = ds->session->zone->durable_sessions.max_queue_len;

    return UNLIKELY(own != CONF_INFINITY_U32) && durable_enforced_queue_len(ds->session) != own;
}

bool durable_queue_prepare(struct durable_session *ds)
{
    const struct conf_zone *zone = ds->session->zone;
    uint32_t                limit = durable_enforced_queue_len(ds->session);

    apply_settings(ds, limit > 0, zone->mqtt.mqueue_priorities.count > 0);
    if (LIKELY(!ds->queue))
        return true;
    ds->queue->has_fitted &= ds->heads_known;
    return ds->heads_known && (limit == 0 || keep_length(ds, limit));
}
