/* session_copy_stored.c - copies a durable session from its rows, on this node or on another one. See session_copy.h. */
#include <stdlib.h>

#include "auth/client_info.h"
#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/feed/retained_reader.h"
#include "broker/core/durable/group/group_place.h"
#include "broker/core/durable/session/cursor_stragglers.h"
#include "broker/core/durable/session/durable_import.h"
#include "broker/core/durable/session/durable_will.h"
#include "broker/core/durable/session/last_connection.h"
#include "broker/core/durable/session/row_query.h"
#include "broker/core/durable/session/session_copy_builder.h"
#include "broker/core/durable/session/session_far.h"
#include "broker/core/durable/session/session_rows.h"
#include "broker/core/durable/session/stored_suspension.h"
#include "broker/core/durable/shard_far_wait.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/store/node_state.h"
#include "storage/shard/client/client_shard.h"
#include "storage/shard/shard.h"

enum { LISTED_AT_ONCE = 45 };    /* sessions: FAR_ANSWER_MAX has room for the longest client identifiers */
enum { AHEAD_SESSIONS = 15, AHEAD_ROWS_BYTES = 16 * KIB };

static void ask_begin(struct far_question *q, uint16_t shard, enum session_ask what)
{
    *q = (struct far_question){ 0 };
    session_ask_begin(q, shard, what, NULL);
}

/* Good until ask_end(). */
static struct cursor ask_and_wait(struct far_question *q, struct durable *d)
{
    q->status = far_ask_and_wait(d, q->shard, (enum far_kind)q->kind, &q->bytes);
    return cursor_of(far_answered(q));
}

static void ask_end(struct far_question *q)
{
    buffer_fini(&q->bytes);
}

/* more1 len2 place | sid8 version1 expiry4 away8 len2 client id ...; a question is a place. */
static void put_session(void *arg, struct view client_id, const struct session_row *row)
{
    struct buffer *b = arg;
    uint64_t       now_ms = store_clock_ms();
    bool           is_away = session_row_is_away(row) && now_ms > row->detached_ms;

    if (row->expiry_s == 0 && row->will.len == 0)    /* about to end, or there for its owner alone */
        return;
    put_le(b, row->sid, 8);
    put_le(b, row->version, 1);
    put_le(b, row->expiry_s, 4);
    put_le(b, is_away ? now_ms - row->detached_ms : 0, 8);
    put_le_view(b, client_id, 2);
}

void session_answer_copies(struct far_asked *a, struct cursor *c)
{
    struct session_mark at;
    struct buffer       found;
    bool                more;

    buffer_init(&found);
    buffer_init(&at.client_id);
    buffer_append_view(&at.client_id, read_bytes(c, cursor_left(c)));
    more = client_some_sessions(shard_client(a->durable->shards[a->shard]), &at, LISTED_AT_ONCE, put_session, &found);
    put_le(&a->answer, more, 1);
    put_le_view(&a->answer, buffer_view(&at.client_id), 2);
    buffer_append_view(&a->answer, buffer_view(&found));
    buffer_fini(&at.client_id);
    buffer_fini(&found);
}

static struct session_copy *read_listed(struct cursor *c, uint16_t shard)
{
    struct session_copy *copied = mem_zalloc(sizeof(*copied));

    copied->_shard = shard;
    copied->_sid = read_le(c, 8);
    copied->version = (uint8_t)read_le(c, 1);
    copied->expiry_s = (uint32_t)read_le(c, 4);
    copied->away_ms = read_le(c, 8);
    copied->client_id = copy(read_le_view(c, 2));
    return copied;
}

enum status session_copies_stored(struct durable *d, uint16_t shard, struct buffer *place, struct session_copy **out)
{
    struct far_question   a;
    struct cursor         c;
    enum status           st;

    ask_begin(&a, shard, ASK_COPIES);
    buffer_append_view(&a.bytes, buffer_view(place));
    c = ask_and_wait(&a, d);
    st = read_le(&c, 1) ? ST_OK : cursor_failed(&c) ? ST_CLOSED : ST_NOT_FOUND;
    buffer_clear(place);
    buffer_append_view(place, read_le_view(&c, 2));
    *out = NULL;
    while (cursor_left(&c) > 0) {
        struct session_copy *next = read_listed(&c, shard);

        next->next = *out;
        *out = next;
    }
    ask_end(&a);
    return st;
}

static bool is_shared(struct view filter)
{
    struct topic_filter f;

    return topic_filter_parse(filter, &f) && (f.kind == FILTER_SHARED || f.kind == FILTER_QUEUE);
}

static void open_subscription(struct session_copy *c, struct subscription_row *row)
{
    struct sub_options o = stored_subscription_options(row);
    struct view        text = VIEW_NONE;

    if (!durable_is_import(row->filter) && !o.is_draining) {
        text = asked_for(o.exclusive ? "$exclusive/" : "", row->filter, row->conditions);
        add_subscription(c, text, o);
    }
    if (row->wants & WANTS_STREAM) /* its messages are the stream's, not the session's */
        return;
    if (is_shared(row->filter)) {
        for (unsigned i = 0; i < row->place_count; i++) {
            struct buffer *group = &c->subscriptions[c->subscription_count - 1]._group;
            uint16_t       t;
            uint64_t       fid;

            place_get(&row->places, &t, &fid);
            put_le(group, t, 2);
            put_le(group, fid, 8);
        }
        return;
    }
    for (unsigned i = 0; i < row->place_count; i++) {
        struct cursor_state state = { 0 };
        uint16_t            t;
        uint64_t            fid;

        place_get(&row->places, &t, &fid);
        if (!cursor_state_get(&row->cursors, &state))
            continue;
        add_cursor(c, (struct copied_cursor){ .fid = fid,
                                              .base = state.base,
                                              .shard = t,
                                              .done = bitmap_of(state.bitmap, CURSOR_BITMAP_MAX),
                                              .done_bits = LOOK_AHEAD,
                                              .hash = row->hash,
                                              .options = o,
                                              .conditions = o.is_draining
                                                                ? row->conditions
                                                                : view_skip(text, text.len - row->conditions.len),
                                              .skips = row->skips });
    }
}

/* The client has said PUBREC: to send it again would be once too often. */
static void leave_out(struct session_copy *c, const struct window_row *row)
{
    for (size_t i = 0; i < c->_cursor_count; i++) {
        struct copied_cursor *k = &c->_cursors[i];
        uint64_t              at = row->n - k->base - 1;

        if (k->fid == row->cursor.fid && k->shard == row->cursor.t && row->n > k->base && at < CURSOR_BITMAP_MAX * 8)
            k->done[at / 8] |= (uint8_t)(1u << (at % 8));
    }
}

/* The retained message that a row names; its topic may have another one by now. */
static struct message *find_named(struct session_copy *c, struct durable *d, const struct message *stub)
{
    struct retained_read *r;
    struct message       *m, *found = NULL;

    if (!d->retained_reader && !(d->retains && d->broker->state->partial))
        return durable_retained_named(stub);    /* all are in memory */
    r = retained_read_new(d, message_topic(stub), 1);
    do {
        if (!retained_read_wait(r)) {
            c->_lacks_some = true;
            break;
        }
        while ((m = retained_read_take(r)) != NULL) {
            if (!found && durable_is_named(stub, m))
                found = m;
            else
                message_unref(m);
        }
    } while (!retained_read_has_ended(r));
    retained_read_free(r);
    return found;
}

static struct message *whole_message(struct session_copy *c, struct durable *d, const struct window_row *row)
{
    struct message *m = durable_row_message(row), *whole;

    if (!m || !(m->flags & MESSAGE_IN_PARTS))
        return m;
    whole = find_named(c, d, m);
    message_unref(m);
    return whole;
}

static void open_window(struct session_copy *c, struct durable *d, const struct window_row *row)
{
    struct message *m;

    if (row->kind == WINDOW_QOS2_RELEASED) {
        put_le(&c->released, row->packet_id, 2);
        if (!row->is_inline)
            leave_out(c, row);
    } else if (!row->is_inline) {
        c->_windows = grown(c->_windows, c->_window_count, sizeof(*c->_windows));
        c->_windows[c->_window_count++] = (struct copied_window){ row->n, row->cursor, row->packet_id };
    } else if ((m = whole_message(c, d, row)) != NULL) {
        add_message(c, (struct copied_message){ m, row->kind == WINDOW_QOS1 ? 1 : 2,
                                                !row->cursor.fid && (m->flags & MESSAGE_RETAIN), row->subscription_id,
                                                row->packet_id, 0 });
    }
}

static void open_will(struct session_copy *c, const struct session_row *row, struct view mountpoint)
{
    struct cursor         bytes = cursor_of(row->will);
    struct buffer         sender = { 0 };
    struct stored_message m;
    uint64_t              now_ms = store_clock_ms();
    uint64_t              due_ms = row->will_due_ms ? row->will_due_ms : now_ms + (uint64_t)row->will_delay_s * 1000;

    c->has_live_will = row->will.len && row->state == SESSION_ROW_ATTACHED;
    if (c->has_live_will || row->will.len == 0 || !stored_message_get(&bytes, &m))
        return;
    row_will_put_sender(&sender, NULL, c->client_id, row->attributes, &m);
    set_will(c, mountpoint,
             &(struct message_parts){ .topic = m.topic,
                                      .sender = buffer_view(&sender),
                                      .payload = m.payload,
                                      .props = m.props,
                                      .qos = m.flags & STORED_QOS,
                                      .flags = (uint8_t)((m.flags & STORED_RETAIN ? MESSAGE_RETAIN : 0) |
                                                         (m.deadline_ms ? MESSAGE_EXPIRES : 0)),
                                      .expiry_s = m.deadline_ms ? (uint32_t)(m.deadline_ms - 1) : 0 },
             due_ms - min_u64(now_ms, due_ms));
    buffer_fini(&sender);
}

static void put_row_question(struct far_question *a, struct durable *d, struct view client_id)
{
    ask_begin(a, placement_client(&d->placement, client_id), ASK_IS_THERE);
    row_query_put(&a->bytes, client_id, true);
}

/* The answer is good until ask_end(). */
static bool ask_for_row(struct far_question *a, struct durable *d, struct view client_id, struct row_answer *out)
{
    put_row_question(a, d, client_id);
    (void)ask_and_wait(a, d);
    return row_query_read(far_answered(a), out);
}

static void take_row(struct session_copy *c, const struct far_question *a)
{
    struct row_answer answer;

    c->_has_row = row_query_read(far_answered(a), &answer);
    if (c->_has_row && answer.found && answer.row.sid == c->_sid) {
        struct session_attributes attributes = session_attributes_get(answer.row.attributes);
        struct client_info       *client = last_connection_client(c->client_id, answer.row.attributes);

        c->owner = attributes.owner;
        if (!client_info_name_is_unproved(client))
            c->username = copy(attributes.username);
        client_info_free(client);
        open_will(c, &answer.row, attributes.mountpoint);
    }
}

bool session_copy_open_row(struct session_copy *c, struct durable *d)
{
    struct far_question a;

    if (c->_has_row)
        return true;
    put_row_question(&a, d, c->client_id);
    (void)ask_and_wait(&a, d);
    take_row(c, &a);
    ask_end(&a);
    return c->_has_row;
}

enum status session_is_stored(struct durable *d, struct view client_id)
{
    struct far_question   a;
    struct row_answer     answer;
    bool                  answered = ask_for_row(&a, d, client_id, &answer);

    ask_end(&a);
    return !answered ? ST_AGAIN : answer.found && !answer.is_over ? ST_OK : ST_NOT_FOUND;
}

void session_answer_unreleased(struct far_asked *a, struct cursor *c)
{
    (void)c;
    put_le(&a->answer, shard_unreleased(a->durable->shards[a->shard]), 8);
}

uint64_t session_unreleased_in(struct durable *d, uint16_t shard)
{
    struct far_question   a;
    struct cursor         c;
    uint64_t              count;

    ask_begin(&a, shard, ASK_UNRELEASED);
    c = ask_and_wait(&a, d);
    count = read_le(&c, 8);
    ask_end(&a);
    return count;
}

/* False: no answer. A group that has gone has no backlog. */
static bool open_group_index(struct session_copy *c, struct durable *d, uint16_t t, uint64_t fid)
{
    struct far_question    a = { .shard = t, .kind = FAR_GROUP_STATE };
    struct group_snapshot *g = NULL;
    bool                   answered;

    do {
        group_snapshot_ask(&a.bytes, fid, g);
        (void)ask_and_wait(&a, d);
    } while (group_snapshot_add(&g, far_answered(&a)));
    answered = a.status == ST_OK;
    if (g) {
        struct sub_options options = { .qos = 2, .retain_as_published = true };
        struct view        bits = { (const char *)g->state.bits, sizeof(g->state.bits) };

        add_cursor(c, (struct copied_cursor){ .fid = fid,
                                              .base = g->state.base,
                                              .shard = t,
                                              .done = bitmap_of(bits, bits.len),
                                              .done_bits = GROUP_AHEAD,
                                              .options = options });
        for (size_t i = g->straggler_count; i-- > 0;) /* the last cursor is read first */
            add_cursor(c, (struct copied_cursor){ .fid = fid, .base = g->stragglers[i] - 1, .is_single = true, .shard = t, .options = options });
    }
    free(g);
    ask_end(&a);
    return answered;
}

struct session_copy *session_copy_of_group(const struct copied_subscription *member, struct durable *d)
{
    struct session_copy *c = mem_zalloc(sizeof(*c));
    struct cursor        places = cursor_of(buffer_view(&member->_group));

    c->client_id = copy(member->filter);
    while (cursor_left(&places) > 0) {
        uint16_t t = (uint16_t)read_le(&places, 2);

        if (!open_group_index(c, d, t, read_le(&places, 8))) {
            session_copy_free(c);
            return NULL;
        }
    }
    return c;
}

/* A portion of its rows. False: it is damaged, or the node stops. */
static bool open_rows(struct session_copy *c, struct durable *d, struct cursor *rows, struct session_rows_item *item,
                      struct straggler_parts *parts)
{
    while (session_rows_next(rows, item)) {
        straggler_reassemble(parts, item);
        if (item->kind == SESSION_HAS_SUBSCRIPTION)
            open_subscription(c, &item->subscription);
        else if (item->kind == SESSION_HAS_WINDOW)
            open_window(c, d, &item->window);
        else if (item->kind != SESSION_HAS_PART)
            return true;
    }
    return false;
}

static void put_rows_question(struct far_question *a, const struct session_copy *c, const struct session_place *from)
{
    ask_begin(a, c->_shard, ASK_ROWS);
    session_rows_ask(&a->bytes, c->_sid, from);
}

/* Takes the answer to the first question, and asks for the remaining portions. */
static void take_rows(struct session_copy *c, struct durable *d, struct far_question *a)
{
    struct session_rows_item item = { 0 };
    struct straggler_parts   parts = { 0 };
    struct cursor            rows = cursor_of(far_answered(a));
    bool                     good;

    while ((good = open_rows(c, d, &rows, &item, &parts)) && item.kind == SESSION_GOES_ON) {
        ask_end(a);
        put_rows_question(a, c, &item.next);
        rows = ask_and_wait(a, d);
    }
    buffer_fini(&parts.bytes);
    c->_has_subscriptions = true;
    c->_lacks_some |= !good;
}

bool session_copy_open(struct session_copy *c, struct durable *d)
{
    if (!c->_has_subscriptions) {
        struct far_question a;

        put_rows_question(&a, c, &(struct session_place){ 0 });
        (void)ask_and_wait(&a, d);
        take_rows(c, d, &a);
        ask_end(&a);
    }
    return !c->_lacks_some && session_copy_open_row(c, d);
}

struct read_ahead {
    size_t count;
    bool   is_whole;
    struct asked_session {
        struct session_copy    *copy;
        struct awaited_question rows, row;
    } sessions[AHEAD_SESSIONS];
};

static void ask_ahead(struct durable *d, void *arg)
{
    struct read_ahead *r = arg;

    for (struct asked_session *s = r->sessions; s < r->sessions + r->count; s++) {
        if (r->is_whole) {
            put_rows_question(&s->rows.question, s->copy, &(struct session_place){ 0 });
            far_ask_ahead(d, &s->rows);
        }
        put_row_question(&s->row.question, d, s->copy->client_id);
        far_ask_ahead(d, &s->row);
    }
}

static void take_answers(struct asked_session *s, struct durable *d, bool is_whole)
{
    far_await(d, &s->row);
    take_row(s->copy, &s->row.question);
    ask_end(&s->row.question);
    if (!is_whole)
        return;
    far_await(d, &s->rows);
    if (buffer_len(&s->rows.question.bytes) < AHEAD_ROWS_BYTES)
        take_rows(s->copy, d, &s->rows.question);
    ask_end(&s->rows.question);
}

struct session_copy *session_copies_read_ahead(struct session_copy *list, struct durable *d, bool whole)
{
    struct read_ahead    r = { .is_whole = whole };
    struct session_copy *end = list;

    if (!durable_has(d, list->_shard))    /* each question could wait for an absent node */
        return NULL;
    for (; end && r.count < AHEAD_SESSIONS; end = end->next)
        r.sessions[r.count++].copy = end;
    far_ask_together(d, ask_ahead, &r);
    while (r.count-- > 0)
        take_answers(&r.sessions[r.count], d, whole);
    copied_cursors_read_ahead(list, end, d);
    return end;
}

struct session_copy *session_copy_of(struct durable *d, struct view client_id, uint64_t sid)
{
    struct session_copy *c = mem_zalloc(sizeof(*c));

    c->client_id = copy(client_id);
    c->_shard = placement_client(&d->placement, client_id);
    c->_sid = sid;
    if (session_copy_open(c, d))
        return c;
    session_copy_free(c);
    return NULL;
}
