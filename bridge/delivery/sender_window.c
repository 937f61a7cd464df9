/* sender_window.c - records from the queue into the sender's window, and out of the queue when they are settled. */
#include <stdlib.h>

#include "bridge/delivery/sender_parts.h"
#include "bridge/queue/piggyback.h"
#include "bridge/queue/sink_loss.h"
#include "bridge/sql/record.h"
#include "broker/core/broker.h"
#include "broker/core/node/deletion_guard.h"
#include "broker/core/node/edge_disk.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/store_clock.h"
#include "cluster/consensus/cluster.h"

enum {
    READ_BYTES = 1024 * 1024,
    LINGER_STEP_MS = 20,
    FAILURES_MAX = 200,    /* in one command */
    REMOVALS_MAX = 4000,   /* the same */
    COPIED_BYTES_MAX =
        16 * MIB, /* the same, of shared members: a dead letter has its own, and so has each half of a split run */
    DEPOSED_RETRIES = 10,  /* of a commit after another node has taken over */
    DEFERRED_COMMIT_MS = 900, /* an idle sender wakes once a second */
    DEFERRED_LOOK_MS = 10000, /* of the limits, while everything is delivered */
};

/* ---- the window ---- */

static void open_read(struct letter *l, void *owner)
{
    struct sender *s = CONTAINER_OF(l, struct sender, read.letter);

    (void)owner;
    s->reading = false;
    s->has_read = true;
}

/* On the state thread. */
static void on_read(struct queue_read *r)
{
    struct sender *s = CONTAINER_OF(r, struct sender, read);

    atomic_store_explicit(&s->has_markers, r->queue->_sources != NULL, memory_order_relaxed);
    r->letter.open = open_read;
    mailbox_post(s->link->mailbox, &r->letter);
}

static void start_reading(struct sender *s)
{
    if (s->read.runs.capacity > 8 * READ_BYTES)    /* of a very large record */
        buffer_fini(&s->read.runs);
    s->reading = true;
    s->read.queues = s->queue->owner;
    s->read.queue = s->queue;
    s->read.from = s->next;
    s->read.max_bytes = (size_t)max_u64(READ_BYTES, conduit_options(s->link)->batch_bytes);
    s->read.wait = true;
    s->read.done = on_read;
    queue_read_init(&s->read);
    cluster_post_state(sinks_cluster(), &s->read.letter);
}

static void add_item(struct sender *s, const struct pending *p)
{
    if (s->count == s->room) {
        s->room = max_size(256, 2 * s->room);
        s->items = mem_realloc(s->items, s->room * sizeof(*s->items));
    }
    s->items[s->count++] = *p;
}

void sender_release_runs(struct sender *s, uint64_t n)
{
    size_t gone = 0;

    for (; gone < s->held_count && s->held[gone].last_n < n; gone++) {
        s->held_bytes -= buffer_len(&s->held[gone].runs);
        buffer_fini(&s->held[gone].runs);
    }
    s->held_count -= gone;
    if (gone > 0)
        memmove(s->held, s->held + gone, s->held_count * sizeof(*s->held));
}

/* The next read must not overwrite what the window points into. */
static void hold_runs(struct sender *s)
{
    s->held = mem_realloc(s->held, (s->held_count + 1) * sizeof(*s->held));
    s->held[s->held_count++] = (struct held_runs){ s->read.runs, s->items[s->count - 1].n };
    s->held_bytes += buffer_len(&s->read.runs);
    buffer_init(&s->read.runs);
}

/* No batch is under way, so the evaluation is free. */
static uint64_t hash_of_key(struct sender *s, const struct queue_record *record)
{
    const struct conduit *l = s->link;
    struct delivery_item  item = { .record = record->own };
    uint64_t              hash;

    if (!l->type->order_key || !l->handle)
        return hash_view(record_key(record->own));
    sender_begin_eval(s);
    hash = hash_view(sender_read_record(&s->eval, record, &item.key, &item.selected)
                         ? l->type->order_key(l->handle, &s->delivery, &item)
                         : record_key(record->own));
    return hash;
}

/* Appends what was read to the part of the window that is still in the queue. */
static void take_runs(struct sender *s)
{
    struct queue_cursor c = { .runs = cursor_of(buffer_view(&s->read.runs)) };

    s->has_read = false;
    s->count -= s->at;
    if (s->count > 0)
        memmove(s->items, s->items + s->at, s->count * sizeof(*s->items));
    s->at = 0;
    sender_release_runs(s, s->count > 0 ? s->items[0].n : UINT64_MAX);
    s->done = max_u64(s->done, s->read.head);
    while (queue_next(&c)) {
        struct pending p = { .n = c.n, .run_n = c.run_n, .time_ms = c.time_ms, .record = c.record };

        if (c.n < s->done)
            continue;
        p.key_hash = hash_of_key(s, &c.record);
        if (sender_admit_record(s, &p))
            add_item(s, &p);
    }
}

/* ---- to the disk ---- */

static void propose(struct sender *s)
{
    cluster_propose(sinks_cluster(), &s->proposal);
}

static void open_answered(struct letter *l, void *owner)
{
    struct sender *s = CONTAINER_OF(proposal_of(l), struct sender, proposal);

    (void)owner;
    s->deferred_until_ms = 0;
    if (s->proposal.status == ST_OK || s->proposal.status == ST_CLOSED || s->proposal.status == ST_LIMIT)
        s->committing = false;
    else
        s->refused = true;
}

static void release_commit(struct sender *s)
{
    if (s->deferred_until_ms)
        piggyback_release(sinks_cluster(), &s->proposal);
    s->deferred_until_ms = 0;
}

/* Not within a backlog, where the commit overlaps with the next batch. */
static bool may_defer_commit(const struct sender *s)
{
    struct conf *conf;
    bool         spares_flash;

    if (!s->delivery.may_defer_commit || s->at < s->count)
        return false;
    conf = broker_conf(sinks_broker());
    spares_flash = conf->durable.sync_delay > 0 && edge_disk_is_gateway(sinks_broker(), conf);
    conf_unref(conf);
    return spares_flash;
}

/* To say it twice does no harm, but for a failure that is noted twice. */
void sender_commit_again(struct sender *s)
{
    if (s->deferred_until_ms && clock_monotonic_ms() >= s->deferred_until_ms)
        release_commit(s);
    if (!s->refused)
        return;
    s->refused = false;
    if (s->queue->replicated && (sender_is_deposed(s) || is_stopping(s)) && ++s->retries > DEPOSED_RETRIES) {
        s->committing = false;    /* the next leader sends these records again */
        s->abandoned = true;
        return;
    }
    propose(s);
}

void sender_propose(struct sender *s)
{
    assert(!s->committing);
    s->proposal = (struct proposal){ .group = s->queue->group,
                                     .count = 1,
                                     .commands = buffer_view(&s->commands),
                                     .reply_to = s->link->mailbox,
                                     .answered = open_answered };
    s->committing = true;
    s->retries = 0;
    if (may_defer_commit(s)) {
        s->deferred_until_ms = clock_monotonic_ms() + DEFERRED_COMMIT_MS;
        piggyback_defer(&s->proposal);
    } else {
        propose(s);
    }
}

void sender_await_commit(struct sender *s)
{
    release_commit(s);
    while (s->committing) {
        bool pauses = s->refused;

        conduit_wait(s->link, clock_monotonic_ms() + (pauses ? 50 : 1000));
        if (pauses)
            sender_commit_again(s);
    }
}

static size_t begin_command(struct sender *s)
{
    size_t at = buffer_len(&s->commands);

    put_le(&s->commands, 0, COMMAND_HEAD);
    return at;
}

static void end_command(struct sender *s, size_t at)
{
    char *head = s->commands.data + s->commands.start + at;

    (void)le_put((uint8_t *)head, buffer_len(&s->commands) - at - COMMAND_HEAD, COMMAND_HEAD);
}

void sender_settle(struct pending *p, enum loss_reason loss)
{
    p->loss = loss;
    p->outcome = loss == LOSS_DEAD_LETTER ? DELIVERY_REFUSED : DELIVERY_DONE;
}

/* A marker must not pass a record that may still be lost, so the loss is decided before the record leaves the queue. */
void sender_confirm(struct sender *s)
{
    char error[200] = "";
    bool is_confirmed;

    if (!s->has_unconfirmed)
        return;
    assert(s->link->type->confirm);
    is_confirmed = s->link->handle && s->link->type->confirm(s->link->handle, error, sizeof(error));
    if (!is_confirmed && s->link->handle && !is_stopping(s))
        conduit_failed(s->link, true, 0, error);
    for (struct pending *p = s->items + s->at; p < s->items + s->count; p++) {
        if (p->is_unconfirmed && !is_confirmed)
            sender_settle(p, LOSS_UNCONFIRMED);
        p->is_unconfirmed = false;
    }
    s->has_unconfirmed = false;
}

/* A command names each such record. Those that a limit drops are one range for each limit. */
static bool is_failure(const struct pending *p)
{
    return p->loss == LOSS_DEAD_LETTER || p->loss == LOSS_FALLBACK || p->loss == LOSS_UNCONFIRMED;
}

/* Before the command with which the settled records of [from, to) leave. */
static void put_losses(struct sender *s, size_t from, size_t to)
{
    for (size_t i = from; i < to; i++) {
        const struct pending *p = &s->items[i];

        if (p->loss == LOSS_FALLBACK || p->loss == LOSS_UNCONFIRMED)
            queue_add_loss(&s->losses, (struct queue_loss){ p->run_n, p->n, p->n + 1, p->loss });
    }
    markers_put_losses(&s->commands, s->queue, buffer_view(&s->losses));
    buffer_clear(&s->losses);
}

/* Of [from, to): those that the server refused lie aside, or go to the fallbacks. */
static void add_failures(struct sender *s, size_t from, size_t to, bool with_places)
{
    size_t fallback_count = s->queue->replicated ? 0 : s->fallback_count;    /* sender_refuse() has tried them */

    for (size_t i = from; i < to; i++) {
        struct pending      *p = &s->items[i];
        struct queue_failure f = { .n = p->n,
                                   .first_ms = p->first_ms,
                                   .last_ms = clock_unix_ms(),
                                   .attempts = p->attempts,
                                   .reason = view_of(p->why ? p->why : "") };

        if (p->outcome != DELIVERY_REFUSED)
            continue;
        if (with_places)
            queue_add_place(&s->commands, p->run_n, p->n);
        queue_add_failure(&s->commands, &f, s->fallbacks, fallback_count);
        for (size_t k = 0; k < fallback_count; k++) {
            struct sink *sink = sink_of(view_of(s->fallbacks[k]->name));

            sink_count(&sink->matched, 1);
            sink_count(&sink->received, 1);
        }
    }
}

void sender_forget_reasons(struct sender *s, size_t from, size_t to)
{
    for (size_t i = from; i < to; i++) {
        free(s->items[i].why);
        s->items[i].why = NULL;
    }
}

static bool may_leave_queue(const struct pending *p)
{
    return is_settled(p) && !p->is_unconfirmed;
}

/* How far the window is settled from its front, as much as one proposal takes. */
static size_t settled_to(const struct sender *s)
{
    size_t   i = s->at, failures = 0, copied = 0;
    uint64_t end_n = s->parking.from_n ? s->parking.from_n : UINT64_MAX;

    for (; i < s->count && may_leave_queue(&s->items[i]) && s->items[i].n < end_n && failures < FAILURES_MAX &&
           copied < COPIED_BYTES_MAX;
         i++) {
        failures += is_failure(&s->items[i]);
        copied += is_failure(&s->items[i]) ? s->items[i].record.shared.len : 0;
    }
    return i;
}

/* Everything below `upto` leaves the queue, with the window's items before `to`. False: nothing more may be committed. */
static bool commit_below(struct sender *s, uint64_t upto, size_t to)
{
    size_t at;

    sender_await_commit(s);    /* of the batch before: while this one was sent, that was on its way */
    if (s->abandoned)          /* a later commit would also delete the dead letters of that one */
        return false;
    buffer_clear(&s->commands);
    at = begin_command(s);
    put_losses(s, s->at, to);
    queue_put_done(&s->commands, s->queue, upto);
    add_failures(s, s->at, to, false);
    end_command(s, at);
    sender_forget_reasons(s, s->at, to);
    s->done = upto;
    s->at = to;
    sender_propose(s);
    return true;
}

void sender_commit(struct sender *s)
{
    size_t to;

    while ((to = settled_to(s)) > s->at && commit_below(s, max_u64(s->done, s->items[to - 1].n + 1), to)) {}
}

size_t sender_propose_removal(struct sender *s, size_t from)
{
    struct buffer places = { 0 };
    size_t        to = from, count = 0, failures = 0, copied = 0, at;

    for (; to < s->count && count < REMOVALS_MAX && failures < FAILURES_MAX && copied < COPIED_BYTES_MAX; to++) {
        if (!is_settled(&s->items[to]))
            continue;
        queue_add_place(&places, s->items[to].run_n, s->items[to].n);
        count++;
        failures += is_failure(&s->items[to]);
        if (is_failure(&s->items[to]) || (to > from && !is_settled(&s->items[to - 1])))
            copied += s->items[to].record.shared.len;
    }
    if (count > 0)
        sender_await_commit(s);
    if (count > 0 && !s->abandoned) {
        buffer_clear(&s->commands);
        at = begin_command(s);
        put_losses(s, from, to);
        queue_put_remove(&s->commands, s->queue, buffer_view(&places));
        add_failures(s, from, to, true);
        end_command(s, at);
        sender_propose(s);
    }
    buffer_fini(&places);
    return to;
}

/* ---- more to send ---- */

/* The first record waits for others, but not for ever: then all are read again, with what has come. */
static bool lingers(struct sender *s)
{
    const struct conduit_options *o = conduit_options(s->link);
    uint64_t                      now_ms = clock_monotonic_ms(), until_ms = now_ms + o->batch_time;

    if (s->lingered || s->count == 0 || s->count >= o->batch_size || o->batch_time == 0)
        return false;
    if (sender_is_rereading(s))    /* a second read would not restore the records' history */
        return false;
    sender_await_commit(s);    /* so that none is counted that has gone */
    while (now_ms < until_ms && !is_stopping(s) && !sender_is_deposed(s) &&
           atomic_load(&s->queue->waiting) < o->batch_size) {
        conduit_wait(s->link, min_u64(until_ms, now_ms + LINGER_STEP_MS));
        now_ms = clock_monotonic_ms();
    }
    s->count = 0;
    return s->lingered = true;
}

bool sender_fill(struct sender *s)
{
    if (!s->reading && !s->has_read)
        start_reading(s);
    if (!s->has_read)
        return false;
    take_runs(s);
    if (lingers(s))
        return false;
    s->lingered = false;
    s->next = s->read.next;
    return s->count > 0;
}

bool sender_window_is_full(const struct sender *s)
{
    return s->count - s->at >= WINDOW_RECORDS || s->held_bytes >= WINDOW_BYTES;
}

bool sender_read_ahead(struct sender *s, uint64_t until_ms)
{
    size_t before = s->count - s->at;

    if (before == 0)
        return false;
    sender_release_runs(s, s->items[s->at].n);
    if (!s->reading && !s->has_read && !sender_window_is_full(s)) {
        hold_runs(s);
        start_reading(s);
    }
    if (!s->has_read)
        conduit_wait(s->link, until_ms);
    if (!s->has_read)
        return false;
    take_runs(s);
    s->next = s->read.next;
    return s->count > before;
}

/* ---- limits ---- */

/* Waiting for the end of a segment's interval is no delay. As in EMQX, request_ttl does not apply to aggregated records. */
static uint64_t age_limit_ms(const struct conduit *l)
{
    const struct conduit_options *o = conduit_options(l);

    if (!l->writes_segments)
        return min_u64(o->max_buffer_age, o->request_ttl);
    return max_u64(o->max_buffer_age, o->max_buffer_age + l->segment_limits.interval_ms);
}

static void open_looked(struct letter *l, void *owner)
{
    (void)owner;
    CONTAINER_OF(l, struct sender, look.letter)->look.under_way = false;
}

static void open_look(struct letter *l, void *owner)
{
    struct sender *s = CONTAINER_OF(l, struct sender, look.letter);
    struct queue  *q = s->queue;

    (void)owner;
    s->look.head = q->_head;
    s->look.expired = queue_excess(q->owner, q, &(struct queue_limits){ .since_ms = s->look.since_ms });
    s->look.excess =
        queue_excess(q->owner, q, &(struct queue_limits){ .records = s->look.records, .bytes = s->look.bytes });
    s->look.expired_count = queue_count_below(q->owner, q, s->look.expired);
    s->look.excess_count = queue_count_below(q->owner, q, s->look.excess);
    l->open = open_looked;
    mailbox_post(s->link->mailbox, l);
}

/* Of the `queued` records below `upto`, those that have not been settled. */
static uint64_t count_unsettled(const struct sender *s, uint64_t upto, uint64_t queued)
{
    for (size_t i = s->at; i < s->count && s->items[i].n < upto && queued > 0; i++)
        queued -= s->items[i].n >= s->look.head && is_settled(&s->items[i]);
    return queued;
}

/* Records below `upto` are given up, also those that are parked or have not been read. */
static void give_up(struct sender *s, uint64_t upto, enum loss_reason reason)
{
    sender_commit(s);
    if (upto <= s->done)
        return;
    queue_add_loss(&s->losses, (struct queue_loss){ .end = upto, .reason = reason });
    sender_cancel_flights(s, upto);
    for (size_t i = s->at; i < s->count && s->items[i].n < upto; i++) {
        if (!is_settled(&s->items[i]))
            sender_settle(&s->items[i], reason);
        s->items[i].is_unconfirmed = false; /* the loss covers it */
    }
    if (s->parking.from_n)
        s->parking.from_n = max_u64(s->parking.from_n, upto);
    sender_commit(s);
    if (s->done < upto)
        (void)commit_below(s, upto, s->at);
}

void sender_obey_limits(struct sender *s)
{
    const struct conduit_options *o = conduit_options(s->link);
    uint64_t                   age_ms = age_limit_ms(s->link), now_ms = clock_monotonic_ms();
    bool                       drops = atomic_load(&s->sink->overflow) == SINK_DROP_OLDEST;
    uint64_t                   expired, excess;

    sink_weigh(s->sink);
    if (now_ms < s->look.next_ms || (age_ms == CONF_INFINITY && !drops))
        return;
    if (s->deferred_until_ms && s->at == s->count && now_ms < s->look.next_ms + DEFERRED_LOOK_MS)
        return;
    /* The age limit needs no agreement, because a record that stays is sent, and it may be an outdated command. */
    drops = drops && (!s->queue->replicated || deletion_limits_apply(QUEUES_OF_ACTIONS));
    s->look.next_ms = now_ms + 1000;
    sender_await_commit(s);    /* so that the queue counts no record that has left the window */
    s->look.since_ms = age_ms == CONF_INFINITY ? 0 : max_u64(store_clock_ms(), age_ms) - age_ms;
    s->look.records = drops && o->max_buffer_records != CONF_INFINITY_U32 ? o->max_buffer_records : 0;
    s->look.bytes = drops ? sink_byte_limit(s->sink) : 0;
    s->look.under_way = true;
    s->look.letter.open = open_look;
    cluster_post_state(sinks_cluster(), &s->look.letter);
    while (s->look.under_way)
        conduit_wait(s->link, now_ms + 1000);
    s->done = max_u64(s->done, s->look.head);
    if (max_u64(s->look.expired, s->look.excess) > s->done && !s->abandoned) {
        expired = count_unsettled(s, s->look.expired, s->look.expired_count);
        excess = count_unsettled(s, s->look.excess, s->look.excess_count);
        sink_report_loss(s->sink, SINK_LOSS_EXPIRED, expired);
        sink_report_loss(s->sink, SINK_LOSS_OLDEST, excess - min_u64(excess, expired));
        give_up(s, s->look.expired, LOSS_EXPIRED);
        give_up(s, s->look.excess, LOSS_QUEUE_FULL);
    }
    sender_commit(s);
}
