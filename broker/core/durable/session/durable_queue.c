/* durable_queue.c - see durable_queue.h. */
#include "broker/core/durable/session/durable_queue.h"

#include <stdlib.h>

#include "broker/core/durable/drops/harmless_trims.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/queue_limit.h"
#include "broker/core/hook.h"
#include "broker/core/session/session.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/message_loss.h"
#include "broker/lib/base/text/log_refusals.h"
#include "broker/lib/mqtt/message.h"
#include "conf/settings/conf.h"

enum { PRIORITIES = 256 };

#define NOT_IN_HEAP UINT32_MAX
#define NOT_QOS0    (UINT64_C(1) << 63) /* QoS 0 is dropped first, as in EMQX */

/* The cursors that have a message of one priority. */
struct level {
    struct level *lower;
    struct list   entries;
    unsigned      credits; /* as in mqueue.c: how many may still go before lower priorities have their turn */
    uint8_t       priority;
};

struct level_entry {
    struct node            link; /* level.entries */
    struct level_entry    *next; /* of the same cursor */
    struct durable_cursor *cursor;
    uint8_t                priority;
};

struct cursor_summary {
    struct node            to_read; /* durable_queue.to_read */
    struct durable_cursor *cursor;
    struct level_entry    *entries;
    uint64_t               length;
    uint64_t               made_at;    /* the cursor's `next` then; 0: it describes no messages */
    uint64_t               drop_order; /* of the message that the cursor would lose first */
    uint32_t               heap_index;
    bool                   is_unknown; /* the cursor has to read first */
};

struct durable_queue {
    struct list             to_read; /* unknown summaries without a read under way */
    struct level           *levels;  /* the highest first */
    struct cursor_summary **heap;    /* the lowest drop_order first */
    uint32_t                heap_count, heap_capacity;
    uint32_t                unknown;
    uint64_t                length;
    bool                    has_limit, has_priorities;
    bool                    has_fitted; /* it has been within its limit since the client connected */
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
    return count - min_u64(count, c->gaps);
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
            *order = cursor_stored_ms(fm);
            return i;
        }
    }
    *order = NOT_QOS0 | cursor_stored_ms(held_at(c, 0));
    return 0;
}

/* ---- the heap ---- */

static void heap_put(struct durable_queue *q, uint32_t at, struct cursor_summary *s)
{
    q->heap[at] = s;
    s->heap_index = at;
}

/* Fills the hole at `at` with s, and restores the order. */
static void heap_sift(struct durable_queue *q, uint32_t at, struct cursor_summary *s)
{
    for (; at > 0 && s->drop_order < q->heap[(at - 1) / 2]->drop_order; at = (at - 1) / 2)
        heap_put(q, at, q->heap[(at - 1) / 2]);
    for (uint32_t child; (child = 2 * at + 1) < q->heap_count; at = child) {
        if (child + 1 < q->heap_count && q->heap[child + 1]->drop_order < q->heap[child]->drop_order)
            child++;
        if (q->heap[child]->drop_order >= s->drop_order)
            break;
        heap_put(q, at, q->heap[child]);
    }
    heap_put(q, at, s);
}

static void heap_update(struct durable_queue *q, struct cursor_summary *s)
{
    if (q->heap_count == q->heap_capacity) {
        q->heap_capacity = max_u32(2 * q->heap_capacity, 4);
        q->heap = mem_realloc(q->heap, q->heap_capacity * sizeof(struct cursor_summary *));
    }
    if (s->heap_index == NOT_IN_HEAP)
        s->heap_index = q->heap_count++;
    heap_sift(q, s->heap_index, s);
}

static void heap_remove(struct durable_queue *q, struct cursor_summary *s)
{
    if (s->heap_index == NOT_IN_HEAP)
        return;
    q->heap_count--;
    if (s->heap_index < q->heap_count)
        heap_sift(q, s->heap_index, q->heap[q->heap_count]);
    s->heap_index = NOT_IN_HEAP;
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
    list_init(&level->entries);
    renew_credits(level);
    *at = level;
    return level;
}

static void enter_level(struct durable_queue *q, struct cursor_summary *s, uint8_t priority)
{
    struct level_entry *e;

    for (e = s->entries; e; e = e->next) {
        if (e->priority == priority)
            return;
    }
    e = mem_alloc(sizeof(*e));
    *e = (struct level_entry){ .next = s->entries, .cursor = s->cursor, .priority = priority };
    s->entries = e;
    list_push_back(&level_of(q, priority)->entries, &e->link);
}

/* `stays` is indexed by priority; NULL leaves all levels. */
static void leave_levels(struct cursor_summary *s, const bool *stays)
{
    for (struct level_entry **at = &s->entries, *e; (e = *at) != NULL;) {
        if (stays && stays[e->priority]) {
            at = &e->next;
            continue;
        }
        *at = e->next;
        list_remove(&e->link);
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
            enter_level(q, s, priority);
        has[priority] = true;
    }
    leave_levels(s, has);
}

/* ---- summaries ---- */

static void set_unknown(struct durable_queue *q, struct cursor_summary *s, bool is_unknown)
{
    q->unknown += (uint32_t)is_unknown - (uint32_t)s->is_unknown;
    s->is_unknown = is_unknown;
    if (!is_unknown || s->cursor->reading)
        list_remove(&s->to_read);
    else if (!node_linked(&s->to_read))
        list_push_back(&q->to_read, &s->to_read);
}

static void set_length(struct durable_queue *q, struct cursor_summary *s, uint64_t length)
{
    q->length += length - s->length;
    s->length = length;
}

static void forget_messages(struct durable_queue *q, struct cursor_summary *s)
{
    heap_remove(q, s);
    leave_levels(s, NULL);
    s->made_at = 0;
}

static void summarize_messages(struct durable_queue *q, struct cursor_summary *s)
{
    s->made_at = s->cursor->next;
    if (q->has_priorities)
        update_levels(q, s);
    if (q->has_limit) {
        (void)first_to_drop(s->cursor, &s->drop_order);
        heap_update(q, s);
    }
}

static struct cursor_summary *summary_of(struct durable_cursor *c)
{
    if (!c->summary) {
        c->summary = mem_alloc(sizeof(*c->summary));
        *c->summary = (struct cursor_summary){ .cursor = c, .heap_index = NOT_IN_HEAP };
        node_init(&c->summary->to_read);
    }
    return c->summary;
}

static void end_summary(struct durable_cursor *c, void *queue)
{
    if (!c->summary)
        return;
    forget_messages(queue, c->summary);
    set_unknown(queue, c->summary, false);
    set_length(queue, c->summary, 0);
    free(c->summary);
    c->summary = NULL;
}

static void update_summary(struct durable_cursor *c, void *queue)
{
    struct durable_queue  *q = queue;
    struct cursor_summary *s = summary_of(c);
    bool                   is_in_reach;

    if (c->held_count > 0)
        cursor_skip_to(c, held_at(c, 0)->n);
    is_in_reach = cursor_in_reach(c, c->next);
    if (is_in_reach && c->held_count > 0)
        summarize_messages(q, s);
    else if (!is_in_reach || s->made_at != c->next)
        forget_messages(q, s);
    set_unknown(q, s, is_in_reach && s->made_at == 0);
    set_length(q, s, q->has_limit ? waiting(c) : 0);
}

void durable_queue_update(struct durable_cursor *c)
{
    struct durable_session *ds = c->sub->owner;

    if (c->filter && ds->session && (c->held_count > 0 || c->next <= c->head))
        update_summary(c, ds->queue);
    else
        end_summary(c, ds->queue);
}

/* False: some cursor's next messages are not known yet. */
static bool read_unknown(struct durable_session *ds)
{
    struct node *n;

    while ((n = list_first(&ds->queue->to_read)) != NULL) {
        struct durable_cursor *c = NODE_OWNER(n, struct cursor_summary, to_read)->cursor;

        if (!cursor_may_read(c) || !cursors_may_start_read(ds))
            break;
        cursor_read_more(c);
    }
    return ds->queue->unknown == 0;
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
        if (!read_unknown(ds))
            return false;
        if (q->heap_count == 0) /* every cursor waits for acknowledgements */
            return true;
        if (q->heap[0]->cursor->held_count == 0) {
            cursor_read_needed(q->heap[0]->cursor, NEEDED_TO_DROP);
            return q->has_fitted; /* a steady overflow must not stop the delivery */
        }
        drop_one(q->heap[0]->cursor);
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
        if (list_empty(&level->entries))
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

void durable_queue_send_by_priority(struct durable_session *ds)
{
    struct level *level;

    assert(ds->queue && ds->queue->has_priorities);
    while (read_unknown(ds) && (level = next_level(ds->queue)) != NULL) {
        struct durable_cursor *c = NODE_OWNER(level->entries.head.next, struct level_entry, link)->cursor;

        if (c->held_count == 0) {
            cursor_read_needed(c, NEEDED_TO_SEND);
            return;
        }
        if (!send_first_of_level(c, level))
            return;
    }
}

/* ---- settings ---- */

void durable_queue_free(struct durable_queue *q)
{
    if (!q)
        return;
    assert(q->heap_count == 0 && q->unknown == 0 && q->length == 0);
    for (struct level *level = q->levels, *lower; level; level = lower) {
        lower = level->lower;
        free(level);
    }
    free(q->heap);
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
    list_init(&ds->queue->to_read);
    cursors_each_waiting(ds, update_summary, ds->queue);
}

bool durable_queue_prepare(struct durable_session *ds)
{
    const struct conf_zone *zone = ds->session->zone;
    uint32_t                limit = queue_limit_enforced(zone);

    apply_settings(ds, limit > 0, zone->mqtt.mqueue_priorities.count > 0);
    if (LIKELY(!ds->queue))
        return true;
    if (!ds->heads_known) {
        bool are_all_fed = !ds->settling || ds->settled >= ds->subs.bucket_count;

        ds->heads_known = are_all_fed && ds->unknown_heads == 0;
        ds->queue->has_fitted = false;
    }
    return ds->heads_known && (limit == 0 || keep_length(ds, limit));
}
