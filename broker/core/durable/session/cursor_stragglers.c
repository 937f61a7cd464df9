/* cursor_stragglers.c - see cursor_stragglers.h. */
#include "broker/core/durable/session/cursor_stragglers.h"

#include "broker/core/broker.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/session/session_rows.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/output.h"
#include "broker/core/session/session.h"
#include "broker/core/worker.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/os/disk_failure.h"
#include "broker/lib/mqtt/message.h"

#define STRAGGLER_MARK (UINT64_C(1) << 31) /* in the number of an inline row */

enum {
    OVERTAKEN_BY = LOOK_AHEAD / 4,
    PASSING_MAX_BYTES = 4 * MIB,
    STRAGGLER_AGE_S = 3, /* a retry resets the age, at most every 5 s */
    COMMAND_OVERHEAD_MAX = 512,
};

static bool fits_row(const struct durable_session *ds, const struct message *m)
{
    return !m || message_size(m) + session_client_id(ds->session).len + COMMAND_OVERHEAD_MAX <= PROPOSAL_MAX;
}

static bool is_sending_large_message(const struct connection *c)
{
    const struct output *o = c ? c->out : NULL;

    return o && o->bytes + (o->large ? o->large->payload_len - o->large_sent : 0) > BLOB_PART_MAX;
}

/* A large message may still be on its way to a slow client, and a second one would overrun the connection. */
bool slot_is_straggler(const struct durable_session *ds, const struct inflight_slot *slot)
{
    return ds->worker->now_s >= slot->sent_s + STRAGGLER_AGE_S &&
           (fits_row(ds, slot->message) || !is_sending_large_message(ds->session->connection));
}

/* False for a client that has a large window and acknowledges in order. */
static bool is_overtaken(const struct durable_cursor *c)
{
    int done = 0;

    for (size_t i = 0; c->done && i < CURSOR_BITMAP_MAX; i++)
        done += __builtin_popcount(c->done[i]);
    return done >= OVERTAKEN_BY || c->passing_bytes > PASSING_MAX_BYTES;
}

static bool has_to_pass(const struct durable_cursor *c, uint64_t n)
{
    return n > c->base + LOOK_AHEAD || c->passing_bytes > PASSING_MAX_BYTES;
}

/* NULL: the oldest open message is no straggler, or is being copied. Age counts where few messages can overtake it: in
 * a stream, whose ordinals have gaps, and among many open ones. */
static struct origin *oldest_straggler(const struct durable_cursor *c)
{
    const struct durable_session *ds = c->sub->owner;
    struct origin *o = c->done || c->sub->is_stream ? origins_find_ordinal(&ds->origins, c, c->base + 1) : NULL;
    const struct inflight_slot *slot = o ? inflight_find(&ds->session->inflight, o->packet_id) : NULL;

    if (!slot || slot->state == INFLIGHT_QOS2_PREPARED || o->parts_sent > 0)
        return NULL;
    return slot_is_straggler(ds, slot) || is_overtaken(c) ? o : NULL;
}

/* A session's commands are applied in order, so no later progress of the cursor can be stored without this row. */
static void move_into_row(struct durable_cursor *c, struct origin *o)
{
    struct session_request *r = durable_progress_begin(c->sub->owner);
    struct progress_item    item = { .kind = PROGRESS_WINDOW_PUT };
    struct buffer           message = { 0 };
    uint64_t                ordinal = o->n;
    UNUSED bool             has_row = durable_straggler_row(c->sub->owner, o, &item.window, &message);

    assert(has_row);
    item.window.n |= STRAGGLER_MARK;
    *o = (struct origin){ .packet_id = o->packet_id, .noted = true, .n = item.window.n };
    cursor_mark(c, ordinal);
    durable_put_cursor(&r->request.commands, c);
    progress_add(&r->request.commands, &item);
    session_request_send(r);
    buffer_fini(&message);
}

static bool may_store_rows(const struct durable_session *ds)
{
    return ds->session && ds->session->connection && ds->attached && !ds->worker->stopping && !disk_has_failed();
}

/* NULL: the client has received it. */
static const struct message *open_message(const struct durable_session *ds, const struct origin *o)
{
    const struct inflight_slot *slot = inflight_find(&ds->session->inflight, o->packet_id);

    return slot ? slot->message : NULL;
}

/* Empty after the last part. The properties follow the payload, as they do in a message. */
static struct view part_bytes(const struct message *m, uint16_t number)
{
    size_t size = (size_t)m->payload_len + m->props_len, at = min_size((size_t)number * BLOB_PART_MAX, size);

    return (struct view){ message_payload(m).p + at, min_size(size - at, BLOB_PART_MAX) };
}

static void on_part_stored(struct session_request *r, struct worker *w);

static void store_next_part(struct durable_session *ds, struct origin *o)
{
    struct session_request *r = durable_progress_begin(ds);
    struct window_row       row = cursor_window_row(o->cursor, o->packet_id, WINDOW_QOS1, 1, o->n);
    struct window_part      part = { o->packet_id, o->parts_sent, part_bytes(open_message(ds, o), o->parts_sent) };

    if (inflight_find(&ds->session->inflight, o->packet_id)->state == INFLIGHT_QOS1_SENT) /* QoS 2 has its row */
        progress_add(&r->request.commands, &(struct progress_item){ .kind = PROGRESS_WINDOW_PUT, .window = row });
    progress_add(&r->request.commands, &(struct progress_item){ .kind = PROGRESS_WINDOW_PART, .part = part });
    o->noted = true;
    o->parts_sent++;
    r->packet_id = o->packet_id;
    r->done = on_part_stored;
    session_request_send(r);
}

static void on_part_stored(struct session_request *r, UNUSED struct worker *w)
{
    struct durable_session *ds = r->ds;
    struct origin          *o = ds->session ? origins_find(&ds->origins, r->packet_id) : NULL;
    struct durable_cursor  *c = o ? o->cursor : NULL;
    const struct message   *m;

    if (!c || o->parts_sent == 0)
        return;
    m = open_message(ds, o);
    if (!durable_applied(&r->request) || !may_store_rows(ds)) {
        o->parts_sent = 0; /* the next attempt begins again */
    } else if (m && part_bytes(m, o->parts_sent).len > 0) {
        store_next_part(ds, o);
    } else {
        move_into_row(c, o);
        cursor_reschedule(c);
        session_pump(ds->session);
    }
}

bool cursor_pass_stragglers(struct durable_cursor *c, uint64_t n)
{
    struct durable_session *ds = c->sub->owner;
    uint64_t                base = c->base;
    struct origin          *o;

    if (LIKELY(!has_to_pass(c, n)) || !may_store_rows(ds))
        return false;
    while (has_to_pass(c, n) && (o = oldest_straggler(c)) != NULL) {
        if (fits_row(ds, open_message(ds, o)))
            move_into_row(c, o);
        else
            store_next_part(ds, o);
    }
    return c->base != base;
}

/* With a part missing, the row stays as it is, and its message counts as gone. */
static void join_parts(struct buffer *parts, struct window_row *row)
{
    struct cursor         stored = cursor_of(row->message);
    struct buffer         whole = { 0 };
    struct stored_message m;
    struct blob_ref       ref;

    if (!stored_message_get(&stored, &m) || !(m.flags & STORED_BLOB))
        return;
    ref = blob_ref_of(m.payload);
    if (ref.size > buffer_len(parts) || ref.props_len > ref.size) {
        log_error(NULL, "big_message_unreadable topic=\"%.*s\" reason=\"a part is missing\"", VIEW_ARG(m.topic));
        return;
    }
    m.flags &= (uint8_t)~STORED_BLOB;
    m.payload = (struct view){ buffer_view(parts).p, ref.size - ref.props_len };
    m.props = (struct view){ m.payload.p + m.payload.len, ref.props_len };
    stored_message_put(&whole, &m);
    buffer_fini(parts);
    *parts = whole;
    row->message = buffer_view(parts);
}

void straggler_reassemble(struct straggler_parts *parts, struct session_rows_item *item)
{
    uint16_t packet_id = item->kind == SESSION_HAS_PART ? item->part.packet_id : item->window.packet_id;

    if (item->kind != SESSION_GOES_ON && packet_id != parts->packet_id) {
        buffer_fini(&parts->bytes);
        *parts = (struct straggler_parts){ .packet_id = packet_id };
    }
    if (item->kind == SESSION_HAS_PART && buffer_len(&parts->bytes) == (size_t)item->part.number * BLOB_PART_MAX)
        buffer_append_view(&parts->bytes, item->part.bytes);
    else if (item->kind == SESSION_HAS_WINDOW && window_row_is_straggler(&item->window))
        join_parts(&parts->bytes, &item->window);
}

bool window_row_is_straggler(const struct window_row *row)
{
    return row->is_inline && row->cursor.fid == 0 && row->n & STRAGGLER_MARK;
}

bool cursors_await_straggler(const struct session *s)
{
    const struct cursor_schedule *schedule = &s->durable->schedule;

    LIST_FOREACH(n, &schedule->waiting[CURSOR_STALLED]) {
        const struct durable_cursor *c = NODE_OWNER(n, struct durable_cursor, scheduled);

        if (c->next > c->base + LOOK_AHEAD && origins_name(&s->durable->origins, c, c->base + 1))
            return true;
    }
    return !list_empty(&schedule->waiting[CURSOR_FOR_BIG_ACK]);
}
