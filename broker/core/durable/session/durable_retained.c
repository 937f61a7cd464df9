/*
 * durable_retained.c - retained messages on their way to a new subscription survive the process (sessions.md §7.9).
 *
 *   SUBACK ──► a feature walks through them, by order of their topics ──► durable_walk_send() ──► the session's window
 *                                                                              │
 *   U row:  owed since ..., has got to ... ◄── with a W row for each that is in flight and lies behind ◄──┘
 *
 * Who comes back goes on from there, and has in its window what it had not
 * acknowledged. QoS 2: place and identifier are one command ‖ before PUBLISH, so
 * none comes twice. QoS 1: the place follows with the progress, once a second.
 *
 * A payload no row has room for is named there by its hash. When the topic has
 * another one by then, what was in flight is taken for delivered, as an entry of
 * the log is that a limit took (§7.6): the new one comes by itself.
 *
 * A large QoS 1 payload is named, too, while its client is connected, or a burst of
 * downloads would store a copy for each client. The copy is stored when the client
 * disconnects without having acknowledged it.
 */
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/session/cursor_stragglers.h"
#include "broker/core/durable/stored.h"
#include "broker/core/hook.h"
#include "broker/core/session/session.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/mqtt/message.h"
#include "broker/lib/mqtt/topic.h"
#include "storage/shard/stored.h"

enum { NAMED_MIN_BYTES = 64 * KIB };

uint64_t durable_retained_order(struct view topic)
{
    return max_u64(stable_hash(topic), 1);    /* above "none yet" */
}

bool durable_is_publisher(const struct session *s, const struct message *m)
{
    return m->publisher == session_publisher(s) || m->publisher == stable_hash(session_client_id(s));
}

/* ---- rows with their message ---- */

/* A retained one: it came from no index. */
static bool is_retained(const struct origin *o)
{
    return o->packet_id && !o->cursor && !o->fid;
}

static struct blob_ref name_of(const struct message *m)
{
    return (struct blob_ref){ .blob = stable_hash(message_payload(m)), .size = m->payload_len };
}

bool durable_is_named(const struct message *stub, const struct message *m)
{
    struct blob_ref name = blob_ref_of(message_payload(stub));

    return m->payload_len == name.size && name_of(m).blob == name.blob;
}

struct message *durable_retained_named(const struct message *stub)
{
    struct message *m = NULL;

    hook_retained_sought(message_topic(stub), &m);
    if (m && durable_is_named(stub, m))
        return m;
    message_unref(m);
    return NULL;
}

struct message *durable_row_message(const struct window_row *row)
{
    struct cursor         c = cursor_of(row->message);
    struct stored_message stored;

    if (!stored_message_get(&c, &stored))
        return NULL;
    if (stored.flags & STORED_BLOB)
        return stored_message_new(&stored);
    return message_of_stored(store_clock_ms(), clock_monotonic_ms(), &stored);
}

/* No earlier row of this session has that number: a late deletion of one means no other (§5.2, PROG). */
static uint64_t next_row_number(struct durable_session *ds)
{
    return (uint64_t)ds->epoch << 32 | ++ds->inline_rows;
}

enum row_payload { PAYLOAD_IF_SMALL, PAYLOAD_BY_NAME, PAYLOAD_WHOLE, PAYLOAD_IN_PARTS };

static bool make_row(struct durable_session *ds, const struct origin *at, enum row_payload payload,
                     struct window_row *row, struct buffer *room)
{
    const struct inflight_slot *slot = inflight_find(&ds->session->inflight, at->packet_id);
    const struct message       *m = slot ? slot->message : NULL;
    uint8_t                     qos = slot && slot->state == INFLIGHT_QOS1_SENT ? 1 : 2;
    bool is_too_large = m && payload != PAYLOAD_WHOLE && payload != PAYLOAD_IN_PARTS && log_channel_splits(m);

    if (!slot || (is_too_large && !is_retained(at)))
        return false;
    *row = (struct window_row){ .packet_id = at->packet_id, .kind = qos == 1 ? WINDOW_QOS1 : WINDOW_QOS2_RELEASED, .qos = qos, .n = at->n };
    if (m) {
        struct stored_message stored = stored_of(ds->worker, m);
        char                  name[BLOB_REF_MAX];

        stored.flags = (uint8_t)((stored.flags & ~STORED_RETAIN) | (slot->retain ? STORED_RETAIN : 0));
        if (payload == PAYLOAD_BY_NAME || payload == PAYLOAD_IN_PARTS || is_too_large) {
            struct blob_ref parts = { .size = m->payload_len + m->props_len, .props_len = m->props_len };

            stored.flags |= STORED_BLOB;
            stored.props = VIEW_NONE;
            stored.payload = blob_ref_put(payload == PAYLOAD_IN_PARTS ? parts : name_of(m), name);
        }
        stored_message_put(room, &stored);
        row->kind = qos == 1 ? WINDOW_QOS1 : WINDOW_QOS2_SENT;
        row->is_inline = true;
        row->subscription_id = slot->subscription_id;
        row->message = buffer_view(room);
    }
    return true;
}

bool durable_inline_row(struct durable_session *ds, struct origin *at, struct window_row *row, struct buffer *room)
{
    at->n = next_row_number(ds);
    return make_row(ds, at, PAYLOAD_IF_SMALL, row, room);
}

bool durable_straggler_row(struct durable_session *ds, struct origin *at, struct window_row *row, struct buffer *room)
{
    at->n = next_row_number(ds);
    return make_row(ds, at, at->parts_sent > 0 ? PAYLOAD_IN_PARTS : PAYLOAD_WHOLE, row, room);
}

/* A name is enough only if the retained message itself survives a crash. */
static bool is_named_while_attached(struct durable_session *ds, const struct origin *o)
{
    const struct inflight_slot *slot = inflight_find(&ds->session->inflight, o->packet_id);

    return ds->worker->broker->durable->retains && slot && slot->state == INFLIGHT_QOS1_SENT && slot->retain &&
           slot->message && slot->message->payload_len >= NAMED_MIN_BYTES && !log_channel_splits(slot->message);
}

/* True: the connection that has just ended may have left only a name in the row. */
static bool needs_copy(struct durable_session *ds, const struct origin *o)
{
    return !ds->attached && o->n >> 32 == ds->epoch && is_named_while_attached(ds, o);
}

/* Rows for those in flight that have none, behind what r has; r may be NULL, and stays so when there are none. */
static struct session_request *put_rows(struct durable_session *ds, struct session_request *r)
{
    for (uint32_t i = 0; i < ds->origins.capacity; i++) {
        struct origin       *o = &ds->origins.slots[i];
        struct progress_item item = { .kind = PROGRESS_WINDOW_PUT };
        struct buffer        room;

        if (!is_retained(o) || (o->noted && !needs_copy(ds, o)))
            continue;
        buffer_init(&room);
        if (!o->noted) /* a copy keeps the number, which is its place in the window */
            o->n = next_row_number(ds);
        o->noted = make_row(ds, o, ds->attached && is_named_while_attached(ds, o) ? PAYLOAD_BY_NAME : PAYLOAD_IF_SMALL,
                            &item.window, &room);
        if (o->noted) {
            r = r ? durable_progress_next(r) : durable_progress_begin(ds);
            progress_add(&r->request.commands, &item);
        }
        buffer_fini(&room);
    }
    return r;
}

/* ---- progress ---- */

void durable_owe_retained(struct durable_sub *sub, uint8_t wants)
{
    struct durable_session *ds = sub->owner;
    bool                    owed = (wants & WANTS_RETAINED) != 0;

    ds->retained += (unsigned)owed - (unsigned)sub->retained;
    sub->retained = owed;
    sub->retained_over = false;
    sub->retained_at = sub->retained_told = 0;
    sub->retained_since_ms = ds->worker->now_ms;
}

bool durable_retained_untold(const struct durable_sub *sub)
{
    return sub->retained && (sub->retained_over || sub->retained_at != sub->retained_told);
}

static struct session_request *put_place(struct session_request *r, struct durable_sub *sub)
{
    struct progress_item item = { .kind = PROGRESS_RETAINED_AT, .name = sub->name, .at = sub->retained_at };

    if (!durable_retained_untold(sub))
        return r;
    sub->retained_told = sub->retained_at;
    if (sub->retained_over) {
        item.kind = PROGRESS_RETAINED;
        durable_owe_retained(sub, 0);
    }
    progress_add(&r->request.commands, &item);
    return durable_progress_next(r);
}

struct session_request *durable_put_retained(struct durable_session *ds, struct session_request *r)
{
    if (ds->retained == 0 && ds->attached)
        return r;
    r = put_rows(ds, durable_progress_next(r));
    LIST_FOREACH(n, &ds->changed) {
        r = put_place(r, NODE_OWNER(n, struct durable_sub, changed));
    }
    return r;
}

/* ---- walks ---- */

bool durable_keeps_retained(const struct session *s, const struct sub_options *o)
{
    return s->durable && o->qos > 0;
}

static bool is_owed(const struct durable_sub *sub)
{
    return sub->retained && !sub->retained_over && sub->sub && sub->owner->session->connection;
}

void durable_walk_leave(struct retained_walk *walk)
{
    if (!durable_walk_goes_on(walk))
        return;
    walk->sub->walk = NULL;
    list_remove(&walk->link);
}

void durable_stop_walk_of(const struct durable_sub *sub)
{
    if (sub->walk)
        durable_walk_leave(sub->walk);
}

bool durable_walk_begin(struct session *s, const struct topic_filter *f, struct retained_walk *walk)
{
    struct durable_sub *sub;
    struct buffer       text;

    buffer_init(&text);
    topic_filter_print(&text, f);
    sub = durable_sub_find(s->durable, buffer_view(&text));
    buffer_fini(&text);
    if (!sub || !is_owed(sub))
        return false;
    durable_stop_walk_of(sub);
    sub->walk = walk;
    walk->sub = sub;
    walk->after = sub->retained_at;
    walk->since_ms = sub->retained_since_ms;
    list_push_back(&s->durable->walks, &walk->link);
    return true;
}

void durable_stop_walks(struct durable_session *ds)
{
    while (!list_empty(&ds->walks))
        durable_walk_leave(NODE_OWNER(list_first(&ds->walks), struct retained_walk, link));
}

void durable_walk_over(struct retained_walk *walk)
{
    struct durable_sub *sub = walk->sub;

    durable_walk_leave(walk);
    sub->retained_over = true;
    durable_sub_changed(sub);
}

/* ‖ before PUBLISH: identifier, message and place. */
static void commit(struct durable_session *ds, struct durable_sub *sub, struct origin *o)
{
    struct session_request *r;
    struct session_ref      ref = durable_ref(ds);
    struct window_row       row;
    struct buffer           room;

    o->noted = true;
    r = put_rows(ds, NULL);
    if (r)    /* the place passes those of QoS 1 before it, too */
        session_request_send(r);
    buffer_init(&room);
    if (!durable_inline_row(ds, o, &row, &room))
        abort();    /* it is in the window, and retained */
    r = session_request_new(ds, durable_identifier_stored);
    r->packet_id = o->packet_id;
    wput_put(durable_command(&r->request), &ref, &row);
    progress_add(&r->request.commands, &(struct progress_item){ .kind = PROGRESS_RETAINED_AT, .name = sub->name, .at = sub->retained_at });
    sub->retained_told = sub->retained_at;
    session_request_send(r);
    buffer_fini(&room);
}

bool durable_walk_send(struct retained_walk *walk, const struct delivery *d)
{
    struct durable_sub     *sub = walk->sub;
    struct durable_session *ds = sub->owner;
    uint64_t                at = durable_retained_order(message_topic(d->message));
    uint16_t                packet_id = 0;
    struct origin          *o;

    switch (session_send_logged(ds->session, d, false, &packet_id)) {
    case LOG_NO_ROOM: return false;
    case LOG_DROPPED: packet_id = 0; break;
    case LOG_SENT:    break;
    }
    sub->retained_at = max_u64(sub->retained_at, at); /* a correction lies behind the place */
    durable_sub_changed(sub);
    if (packet_id == 0)
        return true;
    o = origins_add(&ds->origins, packet_id);
    if (d->qos == 2)
        commit(ds, sub, o);
    return true;
}

void durable_resume_retained(struct session *s)
{
    struct durable_session *ds = s->durable;

    if (!ds || ds->retained == 0)
        return;
    for (size_t i = 0; i < ds->subs.bucket_count; i++) {
        for (struct table_item *it = ds->subs.buckets[i]; it; it = it->next) {
            const struct durable_sub *sub = CONTAINER_OF(it, const struct durable_sub, item);
            struct topic_filter       f;
            struct sub_options        o;

            if (!is_owed(sub) || sub->walk || !topic_filter_parse((struct view){ sub->filter, sub->filter_len }, &f))
                continue;
            o = subscription_options(sub->sub);
            hook_session_owed_retained(s, &f, &o);
        }
    }
}
