/* session_copy.c - see session_copy.h. */
#include "broker/core/durable/session/session_copy.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/feed/log_feed.h"
#include "broker/core/durable/feed/retained_reader.h"
#include "broker/core/durable/group/group_place.h"
#include "broker/core/durable/session/durable_import.h"
#include "broker/core/durable/session/row_query.h"
#include "broker/core/durable/session/session_far.h"
#include "broker/core/durable/session/session_rows.h"
#include "broker/core/node_state.h"
#include "broker/core/routing/filter_entry.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/core/session/registry.h"
#include "broker/core/session/will.h"
#include "broker/core/worker.h"
#include "broker/lib/base/awaited.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/shutdown.h"
#include "cluster/link/links.h"
#include "storage/shard/client/client_shard.h"
#include "storage/shard/shard.h"

enum {
    READ_AT_ONCE = 1024 * 1024,    /* bytes, */
    READ_MESSAGES = 1024,          /*   or so many */
    MERGED_AT_ONCE = 64,           /* messages of each index, for a list */
    LISTED_AT_ONCE = 45,           /* sessions: FAR_ANSWER_MAX has room for the longest client identifiers */
    TRIES_MAX = 30,                /* seconds */
};

/* One subscription in one shard: what lies at or behind `from` and is not done. */
struct copied_cursor {
    uint64_t           fid;
    uint64_t           base;
    uint64_t           from;
    uint16_t           shard;
    uint8_t           *done;          /* bit i: base + 1 + i; owned */
    size_t             done_bits;
    uint64_t           hash;          /* of its subscription, as in cursor_name */
    struct sub_options options;
    struct view        conditions;    /* in the text of the copied subscription */
};

/* The packet identifier of a message that is still in an index. */
struct copied_window {
    uint64_t           n;
    struct cursor_name cursor;
    uint16_t           packet_id;
};

static struct view copy(struct view v)
{
    return (struct view){ mem_strndup(v), v.len };
}

/* Room for one more, twice as much when a power of two is full. */
static void *grown(void *list, size_t count, size_t size)
{
    return (count & (count - 1)) == 0 ? mem_realloc(list, (count ? 2 * count : 1) * size) : list;
}

/* As a client asks for it; owned by the caller. */
static struct view asked_for(const char *prefix, struct view filter, struct view conditions)
{
    char *text = NULL;
    int   len =
        asprintf(&text, "%s%.*s%s%.*s", prefix, VIEW_ARG(filter), conditions.len ? "?" : "", VIEW_ARG(conditions));

    if (len < 0)
        abort();
    return (struct view){ text, (size_t)len };
}

/* Takes the text over. */
static void add_subscription(struct session_copy *c, struct view filter, struct sub_options options)
{
    c->subscriptions = grown(c->subscriptions, c->subscription_count, sizeof(*c->subscriptions));
    c->subscriptions[c->subscription_count++] = (struct copied_subscription){ .filter = filter, .options = options };
}

/* Takes over the reference. */
static void add_message(struct session_copy *c, struct copied_message m)
{
    c->messages = grown(c->messages, c->message_count, sizeof(*c->messages));
    c->messages[c->message_count++] = m;
}

/* ---- in memory; on the worker ---- */

static void copy_plain(struct session *s, struct subscription *sub, void *arg)
{
    struct sub_options o = subscription_options(sub);
    struct view        filter = filter_entry_filter(sub->member.entry);

    (void)s;
    if (!durable_is_import(filter))    /* its messages are carried, and get another */
        add_subscription(arg, asked_for(o.exclusive ? "$exclusive/" : "", filter, subscription_conditions(sub)), o);
}

static void copy_shared(struct session_copy *c, const struct shared_member *m)
{
    const struct shared_group *g = m->group;
    char                      *text = NULL;
    int                        len = g->queue ? asprintf(&text, "$queue/%.*s", VIEW_ARG(g->filter))
                                              : asprintf(&text, "$share/%.*s/%.*s", VIEW_ARG(g->name), VIEW_ARG(g->filter));

    if (len < 0)
        abort();
    add_subscription(c, (struct view){ text, (size_t)len }, m->options);
}

static void copy_queued(const struct queued *q, void *arg)
{
    if (q->message)
        add_message(arg, (struct copied_message){ message_ref(q->message), q->qos, q->retain, q->subscription_id, 0 });
}

static void copy_inflight(struct session_copy *c, struct session *s)
{
    for (uint32_t i = 0; i < s->inflight.span; i++) {
        uint16_t                    packet_id;
        const struct inflight_slot *slot = inflight_at(&s->inflight, i, &packet_id);

        if (slot->state == INFLIGHT_QOS2_RELEASED)
            put_le(&c->released, packet_id, 2);
        else if (slot->state != INFLIGHT_FREE && slot->message)
            add_message(c,
                        (struct copied_message){ message_ref(slot->message), slot->state == INFLIGHT_QOS1_SENT ? 1 : 2,
                                                 slot->retain, slot->subscription_id, packet_id });
    }
}

/* parts->topic is without the mountpoint. */
static void set_will(struct session_copy *c, struct view mountpoint, struct message_parts *parts, uint64_t delay_ms)
{
    struct buffer topic;

    buffer_init(&topic);
    buffer_append_view(&topic, mountpoint);
    buffer_append_view(&topic, parts->topic);
    parts->topic = buffer_view(&topic);
    parts->now_ms = clock_monotonic_ms();
    if (topic_name_valid(parts->topic))    /* else it could never be published */
        c->will = message_new(parts);
    c->will_delay_s = (uint32_t)min_u64((delay_ms + 999) / 1000, UINT32_MAX);
    buffer_fini(&topic);
}

static void copy_will(struct session_copy *c, const struct session *s)
{
    const struct will *w = s->will;
    uint64_t           delay_ms = w ? (uint64_t)w->delay_s * 1000 : 0;

    c->has_live_will = w && w->topic.len && s->connection;
    if (!w || s->connection)
        return;
    set_will(c, session_mountpoint(s),
             &(struct message_parts){
                 .topic = w->topic,
                 .payload = w->payload,
                 .props = w->props,
                 .qos = w->qos,
                 .flags = (uint8_t)((w->retain ? MESSAGE_RETAIN : 0) | (w->expires ? MESSAGE_EXPIRES : 0)),
                 .expiry_s = w->expiry_s },
             delay_ms - min_u64(c->away_ms, delay_ms));
}

struct session_copy *session_copy_new(struct session *s)
{
    struct session_copy *c = mem_zalloc(sizeof(*c));

    assert_on_worker(s->worker);
    c->client_id = copy(session_client_id(s));
    c->version = s->version;
    c->expiry_s = s->expiry_s;
    c->away_ms = s->connection ? 0 : s->worker->now_ms - s->detached_ms;
    c->owner = s->entry->session_owner;
    c->unreleased = s->receipts ? s->receipts->count : 0;
    copy_will(c, s);
    session_each_subscription(s, copy_plain, c);
    for (const struct shared_member *m = s->shared; m; m = m->next)
        copy_shared(c, m);
    copy_inflight(c, s);
    if (s->mqueue)
        mqueue_each(s->mqueue, copy_queued, c);
    return c;
}

/* ---- on disk, here or on another node ---- */

struct awaited_answer {
    struct far_question question;
    struct awaited      awaited;
};

static void on_answer(struct far_question *q, struct worker *w)
{
    (void)w;
    (void)awaited_answer(&CONTAINER_OF(q, struct awaited_answer, question)->awaited);    /* who asked waits for it */
}

static void ask_begin(struct awaited_answer *a, uint16_t shard, enum session_ask what)
{
    *a = (struct awaited_answer){ 0 };
    awaited_init(&a->awaited, "stored session");
    session_ask_begin(&a->question, shard, what, on_answer);
}

/* Good until ask_end(). */
static struct cursor ask_and_wait(struct awaited_answer *a, struct durable *d)
{
    far_ask_from_state(d, &a->question);
    if (!awaited_in_time(&a->awaited)) {
        far_give_up(d->far, &a->question);
        awaited_wait(&a->awaited);
    }
    return cursor_of(far_answered(&a->question));
}

static void ask_end(struct awaited_answer *a)
{
    buffer_fini(&a->question.bytes);
}

/* more1 len2 place | sid8 version1 expiry4 away8 len2 client id ...; a question is a place. */
static void put_session(void *arg, struct view client_id, const struct session_row *row)
{
    struct buffer *b = arg;
    uint64_t       now_ms = clock_unix_ms();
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
    struct awaited_answer a;
    struct cursor         c;
    enum status           st;

    ask_begin(&a, shard, ASK_COPIES);
    buffer_append_view(&a.question.bytes, buffer_view(place));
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

/* Takes over cursor.done. */
static void add_cursor(struct session_copy *c, struct copied_cursor cursor)
{
    cursor.from = cursor.base + 1;
    c->_cursors = grown(c->_cursors, c->_cursor_count, sizeof(*c->_cursors));
    c->_cursors[c->_cursor_count++] = cursor;
}

static uint8_t *bitmap_of(struct view bits, size_t size)
{
    uint8_t *done = mem_zalloc(size);

    if (bits.len)
        memcpy(done, bits.p, min_size(bits.len, size));
    return done;
}

static bool is_shared(struct view filter)
{
    struct topic_filter f;

    return topic_filter_parse(filter, &f) && (f.kind == FILTER_SHARED || f.kind == FILTER_QUEUE);
}

static void open_subscription(struct session_copy *c, struct subscription_row *row)
{
    struct sub_options o = sub_options_unpack(row->options);
    struct view        text = VIEW_NONE;

    o.id = row->subscription_id;
    if (!durable_is_import(row->filter)) {
        text = asked_for("", row->filter, row->conditions);
        add_subscription(c, text, o);
    }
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
                                              .conditions = view_skip(text, text.len - row->conditions.len) });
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

    if (!d->retained_reader)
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
                                                row->packet_id });
    }
}

static void open_will(struct session_copy *c, const struct session_row *row, struct view mountpoint)
{
    struct cursor         bytes = cursor_of(row->will);
    struct stored_message m;
    uint64_t              now_ms = clock_unix_ms();
    uint64_t              due_ms = row->will_due_ms ? row->will_due_ms : now_ms + (uint64_t)row->will_delay_s * 1000;

    c->has_live_will = row->will.len && row->state == SESSION_ROW_ATTACHED;
    if (c->has_live_will || row->will.len == 0 || !stored_message_get(&bytes, &m))
        return;
    set_will(c, mountpoint,
             &(struct message_parts){ .topic = m.topic,
                                      .payload = m.payload,
                                      .props = m.props,
                                      .qos = m.flags & STORED_QOS,
                                      .flags = (uint8_t)((m.flags & STORED_RETAIN ? MESSAGE_RETAIN : 0) |
                                                         (m.deadline_ms ? MESSAGE_EXPIRES : 0)),
                                      .expiry_s = m.deadline_ms ? (uint32_t)(m.deadline_ms - 1) : 0 },
             due_ms - min_u64(now_ms, due_ms));
}

/* The answer is good until ask_end(). */
static bool ask_for_row(struct awaited_answer *a, struct durable *d, struct view client_id, struct row_answer *out)
{
    ask_begin(a, placement_client(&d->placement, client_id), ASK_IS_THERE);
    row_query_put(&a->question.bytes, client_id, true);
    (void)ask_and_wait(a, d);
    return row_query_read(far_answered(&a->question), out);
}

static bool open_row(struct session_copy *c, struct durable *d)
{
    struct awaited_answer a;
    struct row_answer     answer;
    bool                  answered = ask_for_row(&a, d, c->client_id, &answer);

    if (answered && answer.found && answer.row.sid == c->_sid) {
        struct session_attributes attributes = session_attributes_get(answer.row.attributes);

        c->owner = attributes.owner;
        open_will(c, &answer.row, attributes.mountpoint);
    }
    ask_end(&a);
    return answered;
}

enum status session_is_stored(struct durable *d, struct view client_id)
{
    struct awaited_answer a;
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
    struct awaited_answer a;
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
    struct awaited_answer a;
    struct cursor         state;
    uint64_t              token;
    bool                  is_empty, answered;

    ask_begin(&a, t, ASK_ROWS);
    a.question.kind = FAR_GROUP_STATE;
    buffer_clear(&a.question.bytes);
    put_le(&a.question.bytes, fid, 8);
    state = ask_and_wait(&a, d);
    answered = a.question.status == ST_OK;
    if (group_place_read_head(&state, &token, &is_empty)) {
        uint64_t base = read_le(&state, 8);

        add_cursor(c, (struct copied_cursor){ .fid = fid,
                                              .base = base,
                                              .shard = t,
                                              .done = bitmap_of(read_bytes(&state, GROUP_AHEAD / 8), GROUP_AHEAD / 8),
                                              .done_bits = GROUP_AHEAD,
                                              .options = { .qos = 2, .retain_as_published = true } });
    }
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
static bool open_rows(struct session_copy *c, struct durable *d, struct cursor *rows, struct session_rows_item *item)
{
    while (session_rows_next(rows, item)) {
        if (item->kind == SESSION_HAS_SUBSCRIPTION)
            open_subscription(c, &item->subscription);
        else if (item->kind == SESSION_HAS_WINDOW)
            open_window(c, d, &item->window);
        else
            return true;
    }
    return false;
}

bool session_copy_open(struct session_copy *c, struct durable *d)
{
    struct session_rows_item item = { 0 };
    bool                     good;

    do {
        struct awaited_answer a;
        struct cursor         rows;

        ask_begin(&a, c->_shard, ASK_ROWS);
        session_rows_ask(&a.question.bytes, c->_sid, &item.next);
        rows = ask_and_wait(&a, d);
        good = open_rows(c, d, &rows, &item);
        ask_end(&a);
    } while (good && item.kind == SESSION_GOES_ON);
    return good && !c->_lacks_some && open_row(c, d);
}

/* ---- what it is owed ---- */

struct awaited_read {
    struct feed_read read;
    struct awaited   awaited;
};

static void on_read(struct feed_read *r, struct worker *w)
{
    struct awaited_read *a = CONTAINER_OF(r, struct awaited_read, read);

    (void)w;
    if (!awaited_answer(&a->awaited))
        return;
    for (unsigned i = 0; i < r->count; i++)
        message_unref(r->messages[i].message);
    free(r->messages);
    free(a);
}

static bool is_window_of(const struct copied_window *w, const struct copied_cursor *c)
{
    return w->cursor.fid == c->fid && w->cursor.t == c->shard && w->cursor.hash == c->hash;
}

static uint16_t packet_id_of(const struct session_copy *c, const struct copied_cursor *from, uint64_t n)
{
    for (size_t i = 0; n - from->base <= LOOK_AHEAD * 2 && i < c->_window_count; i++) {
        const struct copied_window *w = &c->_windows[i];

        if (w->n == n && is_window_of(w, from))
            return w->packet_id;
    }
    return 0;
}

/* Takes over the reference. */
static void take(struct session_copy *c, const struct copied_cursor *from, uint64_t n, struct message *m)
{
    uint64_t i = n - from->base - 1;
    bool     is_done = i < from->done_bits && (from->done[i / 8] & 1u << (i % 8));

    if (!is_done && durable_is_import(message_topic(m)))
        m = durable_import_unwrap(m);
    if (is_done || !m || !message_filter_passes(from->conditions, message_props(m))) {
        message_unref(m);
        return;
    }
    add_message(c, (struct copied_message){ m, m->qos < from->options.qos ? m->qos : from->options.qos,
                                            from->options.retain_as_published && (m->flags & MESSAGE_RETAIN),
                                            from->options.id, packet_id_of(c, from, n) });
}

/* What was read behind `from`; how far it is by then. */
static enum status take_read(struct session_copy *c, struct copied_cursor *from, const struct feed_read *r)
{
    enum status st = feed_read_end(r) > from->from                      ? ST_OK
                     : r->big == FEED_BIG_LATER && from->from <= r->head ? ST_BUSY
                                                                         : ST_NOT_FOUND;

    for (unsigned i = 0; i < r->count; i++)
        take(c, from, r->messages[i].n, r->messages[i].message);
    from->from = feed_read_end(r);
    return st;
}

/* NULL: there was no answer in time. */
static struct awaited_read *read_and_wait(const struct copied_cursor *from, struct durable *d, unsigned max_count)
{
    struct awaited_read *a = mem_zalloc(sizeof(*a));

    a->read = (struct feed_read){ .feed = d->feed,
                                  .worker = d->broker->workers[0],
                                  .shard = from->shard,
                                  .fid = from->fid,
                                  .from = from->from,
                                  .max_bytes = READ_AT_ONCE,
                                  .max_count = max_count,
                                  .no_big = max_count == 1,
                                  .done = on_read };
    awaited_init(&a->awaited, "messages of a session");
    log_feed_read(&a->read);
    if (!awaited_in_time(&a->awaited) && awaited_leave(&a->awaited))
        return NULL;    /* a is the answer's now */
    return a;
}

/* ST_BUSY: a disk, or a node, may recover; ST_AGAIN: there was no answer in time. */
static enum status read_some(struct session_copy *c, struct copied_cursor *from, struct durable *d, unsigned max_count)
{
    struct awaited_read *a = read_and_wait(from, d, max_count);
    enum status          st;

    if (!a)
        return ST_AGAIN;
    st = take_read(c, from, &a->read);
    free(a->read.messages);
    free(a);
    return st;
}

enum status session_copy_read(struct session_copy *c, struct durable *d)
{
    while (c->_cursor_count > 0) {
        struct copied_cursor *from = &c->_cursors[c->_cursor_count - 1];
        enum status           st = read_some(c, from, d, READ_MESSAGES);

        for (unsigned tries = 0; st == ST_BUSY && tries < TRIES_MAX && !shutdown_is_asked(); tries++) {
            (void)sleep(1);
            st = read_some(c, from, d, READ_MESSAGES);
        }
        if (st != ST_NOT_FOUND)
            return st == ST_BUSY ? ST_AGAIN : st;
        free(from->done);
        c->_cursor_count--;
    }
    return ST_NOT_FOUND;
}

/* ---- for operators ---- */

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

/* Ordinals in [from, until) that the cursor has not marked as done. */
static uint64_t count_open(const struct copied_cursor *c, uint64_t from, uint64_t until)
{
    uint64_t open = until > from ? until - from : 0;

    for (uint64_t n = from; n < until && n - c->base - 1 < c->done_bits; n++)
        open -= (c->done[(n - c->base - 1) / 8] >> (n - c->base - 1) % 8) & 1u;
    return open;
}

static uint64_t count_inflight(const struct session_copy *c, const struct copied_cursor *from, uint64_t first)
{
    uint64_t count = 0;

    for (size_t i = 0; i < c->_window_count; i++)
        count += is_window_of(&c->_windows[i], from) && c->_windows[i].n >= first;
    return count;
}

bool session_copy_backlog(const struct session_copy *c, struct durable *d, struct session_backlog *out)
{
    *out = (struct session_backlog){ .inflight = c->message_count + buffer_len(&c->released) / 2 };
    for (size_t i = 0; i < c->_cursor_count; i++) {
        const struct copied_cursor *from = &c->_cursors[i];
        struct awaited_read        *a = read_and_wait(from, d, 1);
        uint64_t                    first, kept, inflight, gaps;

        if (!a)
            return false;
        first = max_u64(from->from, a->read.first);
        kept = count_open(from, first, a->read.head + 1);
        inflight = min_u64(kept, count_inflight(c, from, first));
        gaps = min_u64(kept - inflight, a->read.dropped);
        out->dropped += count_open(from, from->from, first) + gaps;
        out->inflight += inflight;
        out->waiting += kept - inflight - gaps;
        for (unsigned k = 0; k < a->read.count; k++)
            message_unref(a->read.messages[k].message);
        free(a->read.messages);
        free(a);
    }
    return true;
}

static void copy_cursors(struct session_copy *c, const struct durable_sub *sub)
{
    struct sub_options o = subscription_options(sub->sub);
    struct view        conditions = copy(subscription_conditions(sub->sub));

    add_subscription(c, conditions, o);    /* owns the text */
    for (unsigned i = 0; i < sub->cursor_count; i++) {
        const struct durable_cursor *k = &sub->cursors[i];

        add_cursor(c, (struct copied_cursor){ .fid = k->fid,
                                              .base = k->base,
                                              .shard = k->shard,
                                              .done = bitmap_of(cursor_state_of(k).bitmap, CURSOR_BITMAP_MAX),
                                              .done_bits = LOOK_AHEAD,
                                              .hash = sub->name.hash,
                                              .options = o,
                                              .conditions = conditions });
    }
}

struct session_copy *session_copy_of_cursors(const struct session *s)
{
    const struct durable_session *ds = s->durable;
    struct session_copy          *c = mem_zalloc(sizeof(*c));

    for (size_t i = 0; i < ds->subs.bucket_count; i++) {
        for (struct table_item *it = ds->subs.buckets[i]; it; it = it->next) {
            const struct durable_sub *sub = CONTAINER_OF(it, struct durable_sub, item);

            if (sub->sub)
                copy_cursors(c, sub);
        }
    }
    for (uint32_t i = 0; i < ds->origins.capacity; i++) {
        const struct origin *o = &ds->origins.slots[i];

        if (o->packet_id == 0 || !o->cursor)
            continue;
        c->_windows = grown(c->_windows, c->_window_count, sizeof(*c->_windows));
        c->_windows[c->_window_count++] = (struct copied_window){
            o->n, { .hash = o->cursor->sub->name.hash, .t = o->cursor->shard, .fid = o->cursor->fid }, o->packet_id
        };
    }
    return c;
}

/* What has been read of one index and is not listed yet. */
struct front {
    struct copied_message *messages;
    size_t                 count, next;
    uint64_t               last;    /* no ordinal behind this one is of interest */
};

static void front_clear(struct front *f)
{
    for (size_t i = 0; i < f->count; i++)
        message_unref(f->messages[i].message);
    free(f->messages);
    *f = (struct front){ .last = f->last };
}

/* Reads until the front has a message or the index has ended. False: there was no answer in time. */
static bool front_fill(struct front *f, struct session_copy *c, struct copied_cursor *from, struct durable *d)
{
    while (f->next == f->count && from->from <= f->last) {
        enum status st = read_some(c, from, d, MERGED_AT_ONCE);

        front_clear(f);
        f->messages = c->messages;
        f->count = c->message_count;
        c->messages = NULL;
        c->message_count = 0;
        if (st == ST_NOT_FOUND)
            f->last = 0;
        else if (st != ST_OK)
            return false;
    }
    return true;
}

static uint64_t last_in_flight(const struct session_copy *c, const struct copied_cursor *from)
{
    uint64_t last = 0;

    for (size_t i = 0; i < c->_window_count; i++)
        if (is_window_of(&c->_windows[i], from))
            last = max_u64(last, c->_windows[i].n);
    return last;
}

static uint64_t front_time_ms(const struct front *f)
{
    return message_published_unix_ms(f->messages[f->next].message);
}

bool session_copy_list(struct session_copy *c, struct durable *d, bool inflight, session_copy_list_fn *fn, void *arg)
{
    size_t        count = c->_cursor_count;
    struct front *fronts = mem_zalloc((count + 1) * sizeof(*fronts));    /* the last has those stored in its rows */
    bool          ok = true, wants_more = true;

    fronts[count] = (struct front){ .messages = c->messages, .count = c->message_count };
    c->messages = NULL;
    c->message_count = 0;
    for (size_t i = 0; i < count; i++)
        fronts[i].last = inflight ? last_in_flight(c, &c->_cursors[i]) : UINT64_MAX;
    while (wants_more) {
        struct front *oldest = NULL;

        for (size_t i = 0; ok && i <= count; i++) {
            ok = i == count || front_fill(&fronts[i], c, &c->_cursors[i], d);
            if (fronts[i].next < fronts[i].count && (!oldest || front_time_ms(&fronts[i]) < front_time_ms(oldest)))
                oldest = &fronts[i];
        }
        if (!ok || !oldest)
            break;
        if ((oldest->messages[oldest->next].packet_id != 0) == inflight)
            wants_more = fn(arg, &oldest->messages[oldest->next]);
        oldest->next++;
    }
    for (size_t i = 0; i <= count; i++)
        front_clear(&fronts[i]);
    free(fronts);
    return ok;
}

/* ---- life ---- */

void session_copy_free_messages(struct session_copy *c)
{
    for (size_t i = 0; i < c->message_count; i++)
        message_unref(c->messages[i].message);
    free(c->messages);
    c->messages = NULL;
    c->message_count = 0;
}

void session_copy_free(struct session_copy *c)
{
    if (!c)
        return;
    for (size_t i = 0; i < c->subscription_count; i++) {
        free((char *)(uintptr_t)c->subscriptions[i].filter.p);
        buffer_fini(&c->subscriptions[i]._group);
    }
    for (size_t i = 0; i < c->_cursor_count; i++)
        free(c->_cursors[i].done);
    buffer_fini(&c->released);
    message_unref(c->will);
    free(c->_windows);
    session_copy_free_messages(c);
    free(c->subscriptions);
    free(c->_cursors);
    free((char *)(uintptr_t)c->client_id.p);
    free(c);
}

bool session_copy_can_import_groups(const struct broker *b)
{
    return node_state_all_know(b->state, LINK_FEATURE_COPIES);
}
