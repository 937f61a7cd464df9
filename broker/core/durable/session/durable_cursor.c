/* durable_cursor.c - from a filter's index to a session's window. */
#include "broker/core/durable/session/durable_cursor.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/drops/harmless_trims.h"
#include "broker/core/durable/drops/trimmed.h"
#include "broker/core/durable/durable_limits.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/group/log_group.h"
#include "broker/core/durable/interest/log_interest.h"
#include "broker/core/durable/session/cursor_stragglers.h"
#include "broker/core/durable/session/durable_import.h"
#include "broker/core/durable/session/qos0_cutoff.h"
#include "broker/core/durable/session/qos0_late.h"
#include "broker/core/durable/session/qos0_order.h"
#include "broker/core/durable/session/retained_gate.h"
#include "broker/core/durable/stream/stream_reader.h"
#include "broker/core/hook.h"
#include "broker/core/node/disk_watch.h"
#include "broker/core/session/restored_commands.h"
#include "broker/core/session/session.h"
#include "broker/core/worker.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/disk_failure.h"
#include "broker/lib/base/text/log_refusals.h"
#include "broker/lib/mqtt/message.h"
#include "broker/loss/message_loss.h"
#include "storage/shard/client/skip_ranges.h"
#include "storage/shard/command.h"
#include "storage/shard/placement.h"

enum { HELD_FIRST_CAPACITY = 4 };

/* ---- what is done ---- */

void cursor_init(struct durable_cursor *c, struct durable_sub *sub, uint16_t place, uint16_t shard, uint64_t fid,
                 uint64_t base)
{
    *c = (struct durable_cursor){
        .sub = sub, .place = place, .shard = shard, .fid = fid, .base = base, .next = base + 1, .head = base
    };
    node_init(&c->of_filter);
    node_init(&c->scheduled);
    c->wait = CURSOR_IDLE;
}

/* May n be sent? What was done before a restart may reach far beyond `next`: the base is above it then. */
bool cursor_in_reach(const struct durable_cursor *c, uint64_t n)
{
    return n <= c->base + LOOK_AHEAD && !cursor_waits_for_retained(c, n);
}

bool cursor_is_done(const struct durable_cursor *c, uint64_t n)
{
    uint64_t i = n - c->base - 1;

    if (n <= c->base)
        return true;
    return c->done && i < LOOK_AHEAD && (c->done[i / 8] >> i % 8 & 1);
}

/* The base goes up by `by`; a bit's place is its distance from the base. */
static void shift_done(struct durable_cursor *c, uint64_t by)
{
    uint8_t old[CURSOR_BITMAP_MAX];
    bool    any = false;

    if (!c->done)
        return;
    c->passing_bytes = 0;
    memcpy(old, c->done, sizeof(old));
    memset(c->done, 0, sizeof(old));
    for (uint64_t i = by; i < LOOK_AHEAD; i++) {
        if (!(old[i / 8] >> i % 8 & 1))
            continue;
        c->done[(i - by) / 8] |= (uint8_t)(1u << (i - by) % 8);
        any = true;
    }
    if (any)
        return;
    free(c->done);
    c->done = NULL;
}

static void settle(struct durable_cursor *c)
{
    uint64_t done = 0;

    while (c->done && cursor_is_done(c, c->base + done + 1))
        done++;
    if (done == 0)
        return;
    c->base += done;
    shift_done(c, done);
}

void cursor_set_done(struct durable_cursor *c, const uint8_t *bitmap, size_t len)
{
    if (len == 0)
        return;
    c->done = mem_zalloc(CURSOR_BITMAP_MAX);
    memcpy(c->done, bitmap, min_size(len, CURSOR_BITMAP_MAX));
    settle(c);
    c->next = c->base + 1;
}

void cursor_mark(struct durable_cursor *c, uint64_t n)
{
    uint64_t i = n - c->base - 1;

    if (n <= c->base || i >= LOOK_AHEAD)
        return;
    if (i == 0) {
        c->base++;
        shift_done(c, 1);
        settle(c);
    } else {
        if (!c->done)
            c->done = mem_zalloc(CURSOR_BITMAP_MAX);
        c->done[i / 8] |= (uint8_t)(1u << i % 8);
    }
    c->dirty = true;
    durable_sub_changed(c->sub);
}

void cursor_pass_unsent(struct durable_cursor *c, uint64_t n)
{
    const struct origins *o = &c->sub->owner->origins;

    for (uint32_t i = 0; i < o->capacity; i++) {
        if (o->slots[i].packet_id && o->slots[i].cursor == c && o->slots[i].n > c->base)
            n = min_u64(n, o->slots[i].n - 1);
    }
    if (n <= c->base)
        return;
    shift_done(c, n - c->base);
    c->base = n;
    settle(c);
    c->dirty = true;
    durable_sub_changed(c->sub);
}

struct cursor_state cursor_state_of(const struct durable_cursor *c)
{
    size_t len = c->done ? CURSOR_BITMAP_MAX : 0;

    while (len && c->done[len - 1] == 0)
        len--;
    return (struct cursor_state){ c->base, { (const char *)c->done, len } };
}

/* ---- being fed ---- */

struct filter_key {
    uint16_t shard;
    uint64_t fid;
};

static bool filter_equal(const struct table_item *item, const void *key)
{
    const struct feed_filter *f = CONTAINER_OF(item, const struct feed_filter, item);
    const struct filter_key  *k = key;

    return f->shard == k->shard && f->fid == k->fid;
}

static struct feed_filter *filter_find(struct worker *w, uint16_t shard, uint64_t fid)
{
    struct filter_key  key = { shard, fid };
    struct table_item *found = table_find(&w->durable->filters, filter_key_hash(shard, fid), filter_equal, &key);

    return found ? CONTAINER_OF(found, struct feed_filter, item) : NULL;
}

static void set_awaits_head(struct durable_cursor *c, bool on)
{
    c->sub->owner->unknown_heads += (unsigned)on - (unsigned)c->awaits_head;
    c->awaits_head = on;
}

static void count_here(struct worker *w, const struct durable_cursor *c)
{
    if (!c->catching_up)
        log_interest_here(w->broker->index, c->shard, (struct view){ c->sub->filter, c->sub->filter_len });
}

/* Once for each cursor. count_here() is repeated when the filter's interest is replaced. */
static void count_arrival(struct worker *w, const struct durable_cursor *c)
{
    count_here(w, c);
    if (!c->catching_up)
        log_feed_come(w->broker->durable->feed, c->shard, c->fid);
}

static void set_catching_up(struct durable_cursor *c, bool on)
{
    c->sub->owner->catching_up += (unsigned)on - (unsigned)c->catching_up;
    c->catching_up = on;
}

void cursor_check_caught_up(struct durable_cursor *c)
{
    if (LIKELY(!c->catching_up) || !c->filter || !c->filter->known || c->next <= c->head)
        return;
    set_catching_up(c, false);
    count_arrival(c->sub->owner->worker, c);
}

void durable_count_here(struct worker *w, uint16_t shard, uint64_t fid)
{
    struct feed_filter *f = w->durable ? filter_find(w, shard, fid) : NULL;

    if (!f)    /* a group's, or nobody is here any more */
        return;
    LIST_FOREACH(it, &f->cursors)
        count_here(w, NODE_OWNER(it, struct durable_cursor, of_filter));
}

void cursor_feed(struct durable_cursor *c)
{
    struct worker      *w = c->sub->owner->worker;
    struct feed_filter *f = c->filter ? c->filter : filter_find(w, c->shard, c->fid);

    qos0_order_note_pending(c->sub->owner, c->shard);
    if (c->filter) {    /* its client came back before it was not fed any more */
        c->head = max_u64(c->head, f->head);
        cursor_reschedule(c);
        return;
    }
    if (!f) {
        f = mem_zalloc(sizeof(*f));
        f->shard = c->shard;
        f->fid = c->fid;
        list_init(&f->cursors);
        table_add(&w->durable->filters, &f->item, filter_key_hash(c->shard, c->fid));
        log_feed_watch(w->broker->durable->feed, w, c->shard, c->fid, true);
    }
    c->filter = f;
    c->head = max_u64(c->head, f->head);
    c->away_until = f->known ? f->head : UINT64_MAX;
    set_awaits_head(c, !f->known);
    count_arrival(w, c);
    list_push_back(&f->cursors, &c->of_filter);
    cursor_reschedule(c);
}

void cursor_resume(struct durable_cursor *c)
{
    if (!c->filter && c->sub->owner->session->zone->mqtt.mqueue_store_qos0)
        set_catching_up(c, true);
    cursor_await_lease(c);
    cursor_feed(c);
}

size_t cursor_held_bytes(const struct durable_cursor *c)
{
    size_t bytes = 0;

    for (uint32_t i = 0; i < c->held_count; i++)
        bytes += message_size(c->held[c->held_first + i].message);
    return bytes;
}

static void drop_held(struct durable_cursor *c)
{
    c->sub->owner->schedule.held_bytes -= cursor_held_bytes(c);
    for (uint32_t i = 0; i < c->held_count; i++)
        message_unref(c->held[c->held_first + i].message);
    free(c->held);
    c->held = NULL;
    c->held_first = c->held_count = c->held_capacity = 0;
}

void cursor_release_held(struct durable_cursor *c)
{
    c->is_released |= c->wait == CURSOR_HOLDING;
    drop_held(c);
    cursor_reschedule(c);
}

void cursor_rewind(struct durable_cursor *c)
{
    drop_held(c);
    c->noted_until = max_u64(c->noted_until, c->head); /* what is in flight is not sent twice */
    c->next = c->base + 1;
    c->is_released = false;
    c->gaps = 0;
    c->big = FEED_BIG_NONE;
    cursor_reschedule(c);
}

void cursor_unfeed(struct durable_cursor *c)
{
    struct worker      *w = c->sub->owner->worker;
    struct feed_filter *f = c->filter;

    cursor_end_withholding(c);
    drop_held(c);
    if (!f)
        return;
    c->filter = NULL;
    c->big = FEED_BIG_NONE;
    set_awaits_head(c, false);
    cursor_reschedule(c);
    list_remove(&c->of_filter);
    if (!c->catching_up)
        log_feed_leave(w->broker->durable->feed, w, f->shard, f->fid, list_empty(&f->cursors));
    else if (list_empty(&f->cursors))
        log_feed_watch(w->broker->durable->feed, w, f->shard, f->fid, false);
    set_catching_up(c, false);
    if (!list_empty(&f->cursors))
        return;
    table_remove(&w->durable->filters, &f->item);
    free(f);
}

void cursor_fini(struct durable_cursor *c)
{
    cursor_unfeed(c);
    free(c->done);
    c->done = NULL;
}

static void hold(struct durable_cursor *c, struct feed_message fm)
{
    if (UNLIKELY(c->sub->is_import))
        fm.message = durable_import_unwrap(fm.message);
    fm.arrival = fm.message->has_arrival ? message_arrival(fm.message) : cursor_stored_ms(&fm) * STAMPS_PER_MS;
    fm.qos = fm.message->qos;
    if (c->held_count == 0)
        c->held_first = 0;
    if (c->held_first + c->held_count == c->held_capacity) {
        if (c->held_first > 0) {
            memmove(c->held, c->held + c->held_first, c->held_count * sizeof(*c->held));
            c->held_first = 0;
        } else {
            c->held_capacity = c->held_capacity ? c->held_capacity * 2 : HELD_FIRST_CAPACITY;
            c->held = mem_realloc(c->held, c->held_capacity * sizeof(*c->held));
        }
    }
    c->held[c->held_first + c->held_count++] = fm;
    c->sub->owner->schedule.held_bytes += message_size(fm.message);
}

/* The ordinal a push must have to fit. */
static uint64_t expected(const struct durable_cursor *c)
{
    return c->held_count ? c->held[c->held_first + c->held_count - 1].n + 1 : c->next;
}

/* Without room in the budget, an idle cursor takes the message only to send it at once or to get its rank. */
static void take_push(struct durable_cursor *c, uint64_t n, struct message *m)
{
    const struct durable_session *ds = c->sub->owner;
    bool                          is_next = m && !c->reading && n == expected(c) && c->held_count < HELD_MAX;
    bool                          has_room = is_next && cursors_may_hold_more(ds);
    bool                          is_passing = is_next && !has_room && c->held_count == 0;

    if (has_room || is_passing)
        hold(c, (struct feed_message){ .n = n, .message = message_ref(m) });
    cursor_reschedule(c);
    durable_pump_cursors(ds->session);
    if (is_passing && c->held_count > 0) {
        cursor_release_held(c);
        durable_pump_cursors(ds->session);
    }
}

void durable_pushed(struct worker *w, uint16_t shard, uint64_t fid, uint64_t n, struct message *m)
{
    struct feed_filter *f = w->durable ? filter_find(w, shard, fid) : NULL;

    if (!w->durable)    /* the node stops */
        return;
    if (!f) {
        log_group_pushed(w, shard, fid, n, m);
        stream_readers_pushed(w, shard, fid, n, m);
        return;
    }
    f->head = max_u64(f->head, n);
    f->known = true;
    w->durable->fed_bytes += m ? m->payload_len : 0;
    LIST_FOREACH(it, &f->cursors) {
        struct durable_cursor        *c = NODE_OWNER(it, struct durable_cursor, of_filter);
        const struct durable_session *ds = c->sub->owner;

        set_awaits_head(c, false);
        if (!ds->session || !ds->attached)    /* it is about not to be fed any more: durable_subs_settle() */
            continue;
        c->head = max_u64(c->head, n);
        c->away_until = min_u64(c->away_until, n);    /* the first that is told is the newest there was */
        take_push(c, n, m);
    }
}

/* ---- sending ---- */

uint8_t cursor_qos(const struct session *s, const struct message *m, uint8_t granted)
{
    if (s->zone->mqtt.upgrade_qos)
        return granted;
    return m->qos < granted ? m->qos : granted;
}

bool durable_has_identifier(const struct durable_request *wput, const struct worker *w)
{
    bool told_twice = wput->answer.status == ST_EXISTS && w->broker->durable->membership;

    return wput->proposal.status == ST_OK && (wput->answer.status == ST_OK || told_twice) && !disk_has_failed();
}

void durable_identifier_stored(struct session_request *r, struct worker *w)
{
    if (r->ds->session && durable_has_identifier(&r->request, w))
        session_send_prepared(r->ds->session, r->packet_id, false);
}

struct window_row cursor_window_row(const struct durable_cursor *c, uint16_t packet_id, uint8_t kind, uint8_t qos,
                                    uint64_t n)
{
    struct window_row row = { .packet_id = packet_id, .kind = kind, .qos = qos, .n = n, .cursor = c->sub->name };

    row.cursor.place = c->place;
    row.cursor.t = c->shard;
    row.cursor.fid = c->fid;
    return row;
}

/* ‖ before PUBLISH: the identifier stands for this message whatever happens to us (H3). After a crash the window is sent again
 * before the cursors go on. So the QoS 1 messages ahead of this one must be in the window or done, or they would come after it. */
static void commit_identifier(struct durable_cursor *c, struct origin *o)
{
    struct durable_session *ds = c->sub->owner;
    struct session_ref      ref = durable_ref(ds);
    struct window_row       row = cursor_window_row(c, o->packet_id, WINDOW_QOS2_SENT, 2, o->n);
    struct session_request *r;

    o->noted = true;
    if (ds->has_unnoted)
        durable_note_window(ds);
    r = session_request_new(ds, durable_identifier_stored);
    r->packet_id = o->packet_id;
    wput_put(durable_command(&r->request), &ref, &row);
    session_request_send(r);
}

static void drop(struct durable_cursor *c, const struct feed_message *fm, enum metric why)
{
    struct session *s = c->sub->owner->session;

    if (why == METRIC_DELIVERY_DROPPED_QOS0_MSG) {
        session_report_drop(s, fm->message, why);
    } else {    /* the subscription does not want it */
        hook_delivery_dropped(s, fm->message, metric_table[why].name + sizeof("delivery.dropped.") - 1);
        s->dropped += why != METRIC_DELIVERY_DROPPED_NO_LOCAL;
        metric_inc(METRIC_DELIVERY_DROPPED);
        metric_inc(why);
    }
    message_unref(fm->message);
    cursor_mark(c, fm->n);
}

uint64_t cursor_stored_ms(const struct feed_message *fm)
{
    return fm->time_ms ? fm->time_ms : message_stored_ms(fm->message);
}

static bool is_skipped(const struct durable_cursor *c, uint64_t n)
{
    return skip_ranges_cover(buffer_view(&c->sub->skips), c->shard, n);
}

/* False: no room now. */
bool cursor_send(struct durable_cursor *c, const struct feed_message *fm)
{
    struct durable_session *ds = c->sub->owner;
    struct session         *s = ds->session;
    struct sub_options      o = subscription_options(c->sub->sub);
    struct message         *m = fm->message;
    struct delivery         d = { .message = m,
                                  .subscription_id = o.id,
                                  .qos = cursor_qos(s, m, o.qos),
                                  .retain = o.retain_as_published && (m->flags & MESSAGE_RETAIN) };
    struct origin          *origin;
    uint16_t                packet_id = 0;

    if (is_skipped(c, fm->n)) {
        message_unref(m);
        cursor_mark(c, fm->n);
        return true;
    }
    if (o.no_local && m->publisher == stable_hash(session_client_id(s))) {    /* [MQTT-3.8.3-3] */
        drop(c, fm, METRIC_DELIVERY_DROPPED_NO_LOCAL);
        return true;
    }
    if (UNLIKELY(!subscription_takes(c->sub->sub, m))) {
        drop(c, fm, METRIC_DELIVERY_DROPPED_FILTER);
        return true;
    }
    /* Without mqueue_store_qos0 the log has it for others. */
    if (d.qos == 0 && !c->sub->is_stream &&
        ((fm->n <= c->away_until && !s->zone->mqtt.mqueue_store_qos0) ||
         (UNLIKELY(ds->unrecorded_ms != 0) && qos0_cutoff_drops_stored(c, fm->n, cursor_stored_ms(fm))) ||
         qos0_late_check_stored(c->sub, m, cursor_stored_ms(fm)))) {
        drop(c, fm, METRIC_DELIVERY_DROPPED_QOS0_MSG);
        return true;
    }
    if (d.qos == 2 && !c->sub->is_stream && restored_commands_withhold(s, m, 0)) {
        message_unref(m);
        cursor_mark(c, fm->n);
        return true;
    }
    if (UNLIKELY(c->sub->is_import) && durable_import_denies(c, fm))
        return true;
    if (UNLIKELY(c->withheld || (m->flags & MESSAGE_EXPIRES)) && cursor_withholds(c, m)) {
        message_unref(m);
        return true;
    }
    if (UNLIKELY(c->catching_up) && m->qos == 0)
        qos0_order_note_stored(s, m);
    if (UNLIKELY(ds->qos0 != NULL) && d.qos == 0 && !c->sub->is_stream)
        qos0_order_send_predecessors(ds, &d, cursor_stored_ms(fm));
    switch (session_send_logged(s, &d, fm->n <= c->again_until, &packet_id)) {
    case LOG_NO_ROOM:
        return false;
    case LOG_DROPPED:
        cursor_mark(c, fm->n);
        return true;
    case LOG_SENT:
        break;
    }
    if (d.qos == 0) {
        cursor_mark(c, fm->n);
        return true;
    }
    origin = origins_add(&ds->origins, packet_id);
    origin->cursor = c;
    origin->n = fm->n;
    if (UNLIKELY(c->done != NULL) && !c->sub->is_stream) /* a stream keeps its messages anyway */
        c->passing_bytes += message_size(m);
    if (m->payload_len > BLOB_PART_MAX)
        ds->big_id = packet_id;
    if (d.qos == 2)
        commit_identifier(c, origin);
    else
        ds->has_unnoted = true;
    return true;
}

/* A limit has removed the cursor's next message from the log, or it was in a damaged block. */
static void report_skipped(const struct durable_cursor *c)
{
    struct session   *s = c->sub->owner->session;
    enum session_drop why = durable_drop_of_trim((enum trim_reason)c->trimmed_by);
    bool              is_damaged = c->is_untrimmed && disk_watch_has_seen_damage();    /* else a limit overtook the read */
    const char       *reason = is_damaged ? "damaged" : session_drop_name(why);
    struct message   *m;

    if (is_damaged)
        s->dropped++;
    else
        session_add_drops(s, why, 1);
    log_drop((!c->sub->sub || subscription_options(c->sub->sub).qos > 0) &&
                 !harmless_trims_cover(c->shard, c->fid, c->next, c->next),
             REFUSAL_AT(DELIVERY, is_damaged ? METRIC_DELIVERY_DROPPED_DAMAGED : session_drop_counter(why),
                        .reason = reason, .client_id = session_client_id(s)),
             "message_dropped reason=%s clientid=\"%.*s\"", reason, VIEW_ARG(session_client_id(s)));
    if (!hook_delivery_dropped_is_watched())
        return;
    m = trimmed_message(s->worker->broker->durable->trimmed, c->shard, c->fid, c->next,
                        (struct view){ c->sub->filter, c->sub->filter_len });
    hook_delivery_dropped(s, m, reason);
    message_unref(m);
}

/* Ordinals between were dropped by a limit. Ends early where what is not acknowledged bounds the way ahead. */
void cursor_skip_to(struct durable_cursor *c, uint64_t n)
{
    for (; c->next < n && cursor_in_reach(c, c->next); c->next++) {
        if (cursor_is_done(c, c->next) || origins_name(&c->sub->owner->origins, c, c->next))
            continue;
        c->gaps -= c->gaps > 0;
        if (c->is_outdated)
            metric_inc(METRIC_DURABLE_SKIPPED_OUTDATED);
        else if (!is_skipped(c, c->next))
            report_skipped(c);
        cursor_mark(c, c->next);
    }
}

/* It was sent before the restart under an identifier of table W: the window sends it again, not the cursor (H3). */
bool cursor_is_in_window(const struct durable_cursor *c, uint64_t n)
{
    return n <= c->noted_until && origins_name(&c->sub->owner->origins, c, n);
}

/* The caller has given up the message's reference. */
static void remove_held(struct durable_cursor *c, uint32_t at, size_t bytes)
{
    struct feed_message *first = c->held + c->held_first;

    assert(at < c->held_count && bytes <= c->sub->owner->schedule.held_bytes);
    c->sub->owner->schedule.held_bytes -= bytes;
    if (at == 0)
        c->next = max_u64(c->next, first->n + 1);
    else
        memmove(first + 1, first, at * sizeof(*first));
    c->held_first++;
    c->held_count--;
    if (c->held_count == 0 && c->held_capacity > HELD_FIRST_CAPACITY)
        drop_held(c);
}

bool cursor_send_at(struct durable_cursor *c, uint32_t at)
{
    struct feed_message fm = c->held[c->held_first + at];
    size_t              bytes = message_size(fm.message);

    if (!cursor_send(c, &fm))
        return false;
    remove_held(c, at, bytes);
    return true;
}

void cursor_discard_at(struct durable_cursor *c, uint32_t at)
{
    struct message *m = c->held[c->held_first + at].message;

    remove_held(c, at, message_size(m));
    message_unref(m);
}

bool cursor_send_held(struct durable_cursor *c, uint64_t until)
{
    while (c->held_count && (until == UINT64_MAX || cursor_rank(c, &c->held[c->held_first]) <= until)) {
        uint64_t n = c->held[c->held_first].n;

        cursor_skip_to(c, n);
        if (n < c->next || cursor_is_done(c, n) ||
            cursor_is_in_window(c, n)) /* acknowledged, or sent, before a restart */
            cursor_discard_at(c, 0);
        else if (!cursor_in_reach(c, n))
            break;
        else if (!cursor_send_at(c, 0))
            return false;
    }
    return true;
}

static void read_done(struct feed_read *read, struct worker *w);

struct cursor_read {
    struct feed_read        read;
    struct durable_session *ds;
    struct cursor_name      name;
    uint16_t                generation;
};

/* The client has a big message and has not acknowledged it: the next one waits on disk, not in memory. A straggler
 * holds up nothing. */
static bool has_big(const struct durable_session *ds)
{
    const struct inflight_slot *slot = ds->big_id ? inflight_find(&ds->session->inflight, ds->big_id) : NULL;

    return slot && !slot->withheld && origins_find(&ds->origins, ds->big_id) &&
           !(slot_is_straggler(ds, slot) && session_window_is_open(ds->session));
}

bool cursor_may_read(const struct durable_cursor *c)
{
    const struct durable_session *ds = c->sub->owner;

    if (c->reading || !cursor_in_reach(c, c->next))
        return false;
    return c->big == FEED_BIG_NONE || (c->big == FEED_BIG_NEXT && !has_big(ds));
}

void cursor_read_more(struct durable_cursor *c)
{
    struct durable_session *ds = c->sub->owner;
    struct log_feed        *feed = ds->worker->broker->durable->feed;
    struct cursor_read     *r = mem_zalloc(sizeof(*r));

    c->next = max_u64(c->next, c->base + 1);
    r->ds = ds;
    r->name = c->sub->name;
    r->name.place = c->place;
    r->read = (struct feed_read){ .feed = feed,
                                  .worker = ds->worker,
                                  .shard = c->shard,
                                  .fid = c->fid,
                                  .from = c->next,
                                  .max_bytes = cursors_read_size(ds),
                                  .max_count = READ_COUNT,
                                  .no_big = has_big(ds),
                                  .done = read_done };
    c->reading = true;
    r->generation = cursors_read_began(ds);
    ds->pending++;
    cursor_reschedule(c);
    log_feed_read(&r->read);
}

void cursor_read_done(struct durable_cursor *c, struct feed_read *r)
{
    c->reading = c->is_released = false;
    c->big = (uint8_t)r->big;
    c->trimmed_by = (uint8_t)r->trimmed_by;
    c->is_outdated = r->is_outdated;
    c->is_untrimmed = r->first <= r->from && r->dropped == 0;
    c->head = max_u64(c->head, r->head);
    c->gaps = 0;
    cursor_skip_to(c, r->first);
    c->gaps = r->dropped;
    for (unsigned i = 0; i < r->count; i++)
        hold(c, r->messages[i]);
    r->count = 0;    /* the references are the cursor's now */
    if (c->held_count == 0)
        cursor_skip_to(c, r->next);
    cursor_reschedule(c);
    cursor_keep_budget(c);
}

/* The cursor that asked, if it is still there. */
static struct durable_cursor *cursor_named(struct durable_session *ds, const struct cursor_read *r)
{
    struct durable_sub    *sub = durable_sub_named(ds, &r->name);
    struct durable_cursor *c = sub && r->name.place < sub->cursor_count ? &sub->cursors[r->name.place] : NULL;

    return c && c->fid == r->read.fid && c->reading ? c : NULL;
}

static void read_done(struct feed_read *read, struct worker *w)
{
    struct cursor_read     *r = CONTAINER_OF(read, struct cursor_read, read);
    struct durable_session *ds = r->ds;
    struct durable_cursor  *c = ds->session ? cursor_named(ds, r) : NULL;
    size_t                  bytes = 0;

    (void)w;
    for (unsigned i = 0; i < read->count; i++)
        bytes += message_size(read->messages[i].message);
    cursors_read_ended(ds, r->generation, bytes);
    if (c && c->filter && read->from <= c->next) { /* else it was rewound meanwhile */
        cursor_read_done(c, read);
    } else if (c) {
        c->reading = false;
        cursor_reschedule(c);
    }
    for (unsigned i = 0; i < read->count; i++)
        message_unref(read->messages[i].message);
    free(read->messages);
    free(r);
    if (ds->session)
        durable_pump(ds->session);
    durable_pending_done(ds);
}
