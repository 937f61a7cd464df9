/* stream_subscription.c - from a stream's reader into a session's window. */
#include "broker/core/durable/stream/stream_subscription.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_limits.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/session/cursor_stragglers.h"
#include "broker/core/durable/session/durable_cursor.h"
#include "broker/core/durable/stream/stream_reader.h"
#include "broker/core/durable/stream/stream_worker.h"
#include "broker/core/hook.h"
#include "broker/core/session/session.h"
#include "broker/core/session/suspension.h"
#include "broker/core/worker.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/text/log_refusals.h"
#include "broker/lib/mqtt/property.h"
#include "broker/lib/mqtt/utf8.h"
#include "storage/shard/collection/annex.h"

enum { BLOCKED_VISITS_MAX = 8 }; /* in one pump: then the session has no room for the others either */

struct binding;

struct stream_subscription {
    struct node                  link;
    struct node                  due; /* stream_subscriptions.due */
    struct stream_subscriptions *all;
    struct stream_reader        *reader;    /* while the client is connected and the stream exists */
    struct binding              *binding;   /* ... or on the way there */
    struct stream_position      *positions; /* NULL: it has never been bound */
    unsigned                     count;
    uint64_t                     from_us; /* where it begins if `positions` are not those of the stream */
    uint64_t                     max_unacked;
    bool                         waits; /* for the next tick */
    struct view                  text;
    char                         bytes[];
};

struct stream_subscriptions {
    struct stream_account account;
    struct table_item item; /* stream_worker.sessions */
    struct session   *session;
    struct list       list;
    struct list       due; /* those that may have work, in turn; once a second all */
    bool              is_pumping;
};

/* A survey, and for a durable session a SUBC, between a subscription and its reader. */
struct binding {
    struct stream_subscription *sub; /* NULL: it has gone, or its client has */
    struct collection          *collection;
    bool                        stores; /* the row is written even if it has the right cursors */
    durable_subscribed_fn      *done;
    void                       *arg;
};

static atomic_uint reader_count; /* of all workers */

bool stream_subscriptions_have_readers(void)
{
    return atomic_load(&reader_count) > 0;
}

/* ---- finding ---- */

static uint64_t hash_of(const struct session *s)
{
    return hash_mix((uintptr_t)s, UINT64_C(0x9e3779b97f4a7c15));
}

static bool is_of_session(const struct table_item *item, const void *session)
{
    return CONTAINER_OF(item, const struct stream_subscriptions, item)->session == session;
}

static struct stream_subscriptions *all_of(const struct session *s)
{
    struct table_item *found =
        s->reads_streams ? table_find(&s->worker->durable->streams->sessions, hash_of(s), is_of_session, s) : NULL;

    return found ? CONTAINER_OF(found, struct stream_subscriptions, item) : NULL;
}

static struct stream_subscription *find(const struct session *s, struct view text, bool is_prefix)
{
    struct stream_subscriptions *all = all_of(s);

    if (!all)
        return NULL;
    LIST_FOREACH(it, &all->list) {
        struct stream_subscription *sub = NODE_OWNER(it, struct stream_subscription, link);

        if (is_prefix ? view_starts_with(sub->text, text) : view_eq(sub->text, text))
            return sub;
    }
    return NULL;
}

struct view stream_subscription_named(const struct session *s, struct view prefix)
{
    const struct stream_subscription *sub = find(s, prefix, true);

    return sub ? sub->text : VIEW_NONE;
}

static struct collection *stream_of(const struct broker *b, struct view text)
{
    struct view filter = collection_text_filter(text);

    if (view_starts_with(text, VIEW(STREAM_PREFIX)))
        return collection_find_text(b, text);
    return collection_find(b, COLLECTION_STREAM, (struct view){ filter.p - 1, filter.len + 1 });
}

/* NULL: the session is not durable, or its row is not there. */
static struct durable_sub *cursors_of(const struct stream_subscription *sub)
{
    struct durable_session *ds = sub->all->session->durable;
    struct durable_sub     *found = ds ? durable_sub_find(ds, sub->text) : NULL;

    return found && found->is_stream && found->sub ? found : NULL;
}

/* ---- sending ---- */

static bool is_own_property(const struct property *p)
{
    return p->id == PROP_USER_PROPERTY && (view_eq_str(p->value, "ts") || view_eq_str(p->value, "key"));
}

static struct view decimal(uint64_t n, char *room, size_t size)
{
    char *p = room + size;

    do
        *--p = (char)('0' + n % 10);
    while ((n /= 10) > 0);
    return (struct view){ p, (size_t)(room + size - p) };
}

/* A copy with the User Properties `key` and `ts`, which replace the publisher's. A key that is no valid string is left out. */
static struct message *with_properties(const struct message *m, struct view key, uint64_t ts_us)
{
    struct message_parts parts = { .topic = message_topic(m),
                                   .payload = message_payload(m),
                                   .sender = message_sender_bytes(m),
                                   .qos = m->qos,
                                   .flags = m->flags,
                                   .expiry_s = m->expiry_s,
                                   .has_default_expiry = m->has_default_expiry,
                                   .publisher = m->publisher,
                                   .now_ms = m->received_ms };
    struct view          rest = message_props(m);
    struct buffer        props = { 0 };
    struct property      p;
    struct message      *copy;
    char                 digits[20];

    while (props_next(&rest, &p)) {
        if (!is_own_property(&p))
            buffer_append_view(&props, p.encoded);
    }
    if (key.p && utf8_valid(key, true))
        props_put_pair(&props, VIEW("key"), key);
    props_put_pair(&props, VIEW("ts"), decimal(ts_us, digits, sizeof(digits)));
    parts.props = buffer_view(&props);
    message_copy_time(m, &parts);
    copy = message_new(&parts);
    buffer_fini(&props);
    return copy;
}

struct message *stream_subscription_as_sent(const struct session *s, struct view text, struct message *m)
{
    struct collection *c = stream_of(s->worker->broker, text);
    struct annex       a = annex_of_message(m);
    struct message    *copy =
        with_properties(m, c ? annex_key(&a, c->rules.id, c->key != NULL) : VIEW_NONE, stream_stamp_to_unix(a.ts_us));

    collection_unref(c);
    message_unref(m);
    return copy;
}

/* Takes over the reference, unless it returns false: there is no room. */
static bool send_from_memory(struct session *s, const struct subscription *plain, struct message *m)
{
    struct sub_options o = subscription_options(plain);
    struct delivery    d = { .message = m,
                             .subscription_id = o.id,
                             .qos = cursor_qos(s, m, o.qos),
                             .retain = o.retain_as_published && (m->flags & MESSAGE_RETAIN) };
    bool               is_own = o.no_local && m->publisher == stable_hash(session_client_id(s)); /* [MQTT-3.8.3-3] */
    uint16_t           packet_id = 0;
    enum log_send      sent;

    if (is_own || !subscription_takes(plain, m)) {
        hook_delivery_dropped(s, m, is_own ? "no_local" : "subscription_filter");
        metric_inc(METRIC_DELIVERY_DROPPED);
        metric_inc(is_own ? METRIC_DELIVERY_DROPPED_NO_LOCAL : METRIC_DELIVERY_DROPPED_FILTER);
        message_unref(m);
        return true;
    }
    sent = session_send_logged(s, &d, false, &packet_id);
    if (sent == LOG_SENT && d.qos == 2)
        session_send_prepared(s, packet_id, false);
    return sent != LOG_NO_ROOM;
}

/* Messages that the stream no longer has are never acknowledged; the cursor has to pass them all the same. */
static void pass_gaps(struct stream_subscription *sub, struct durable_cursor *c)
{
    if (stream_reader_last_gap(sub->reader, c->place) > c->base)
        cursor_pass_unsent(c, stream_reader_position(sub->reader, c->place).done);
}

/* False: there is no room. `c` is NULL for a session that is not durable. */
static bool send_item(struct stream_subscription *sub, const struct subscription *plain, struct durable_cursor *c,
                      const struct stream_item *item)
{
    struct session *s = sub->all->session;
    uint32_t        delivered = s->delivered, inflight = s->inflight.count;
    struct message *m;

    if (c && (cursor_is_done(c, item->n) ||
              cursor_is_in_window(c, item->n))) /* acknowledged, or sent, on an earlier connection */
        return true;
    if (c && !cursor_in_reach(c, item->n)) {
        do
            pass_gaps(sub, c);
        while (cursor_pass_stragglers(c, item->n));
    }
    if ((c && !cursor_in_reach(c, item->n)) || inflight - suspension_withheld(s) >= sub->max_unacked ||
        message_expiry_is_unknown(item->message, s->worker->now_ms))
        return false;
    if (cursor_qos(s, item->message, subscription_options(plain).qos) > 0 && !session_window_is_open(s))
        return false; /* before the payload is copied */
    m = s->version == MQTT_5_0 ? with_properties(item->message, item->key, item->ts_us) : message_ref(item->message);
    if (c ? !cursor_send(c, &(struct feed_message){ .n = item->n, .message = m }) : !send_from_memory(s, plain, m)) {
        message_unref(m);
        return false;
    }
    if (c)
        c->next = max_u64(c->next, item->n + 1);
    metric_add(METRIC_STREAMS_DELIVERED, s->delivered != delivered || s->inflight.count != inflight);
    return true;
}

static void report_missed(struct stream_subscription *sub)
{
    struct session  *s = sub->all->session;
    enum trim_reason why;
    uint64_t         missed = stream_reader_take_missed(sub->reader, &why);

    if (LIKELY(missed == 0))
        return;
    session_add_drops(s, durable_drop_of_trim(why), (uint32_t)min_u64(missed, UINT32_MAX));
    log_refusal(REFUSAL_AT(DELIVERY, session_drop_counter(durable_drop_of_trim(why)), .count = missed,
                           .reason = session_drop_name(durable_drop_of_trim(why)), .client_id = session_client_id(s)),
                "stream_reader_fell_behind clientid=\"%.*s\" filter=\"%.*s\" reason=%s missed=%llu",
                VIEW_ARG(session_client_id(s)), VIEW_ARG(sub->text), session_drop_name(durable_drop_of_trim(why)),
                (unsigned long long)missed);
}

/* True: it can go on after an acknowledgement, or when the socket has room. */
static bool send_some(struct stream_subscription *sub)
{
    struct session            *s = sub->all->session;
    struct durable_sub        *cursors = cursors_of(sub);
    const struct subscription *plain = session_find_subscription(s, sub->text);
    struct stream_item         item;
    bool                       is_blocked;

    if (!plain || (s->durable && !cursors)) /* it is being unsubscribed */
        return false;
    while ((is_blocked = stream_reader_peek(sub->reader, &item)) &&
           send_item(sub, plain, cursors ? &cursors->cursors[item.place] : NULL, &item))
        stream_reader_pop(sub->reader);
    for (unsigned i = 0; cursors && i < sub->count; i++) {
        pass_gaps(sub, &cursors->cursors[i]);
        is_blocked |= s->inflight.count > 0 && stream_reader_last_gap(sub->reader, i) > cursors->cursors[i].base;
    }
    report_missed(sub);
    return is_blocked;
}

/* ---- binding a subscription to its stream ---- */

static void set_due(struct stream_subscription *sub)
{
    if (!node_linked(&sub->due))
        list_push_back(&sub->all->due, &sub->due);
}

static void on_ready(void *subscription)
{
    struct stream_subscription *sub = subscription;

    set_due(sub);
    stream_subscriptions_pump(sub->all->session);
}

static void unbind(struct stream_subscription *sub)
{
    if (sub->binding)
        sub->binding->sub = NULL;
    sub->binding = NULL;
    for (unsigned i = 0; sub->reader && i < sub->count; i++)
        sub->positions[i] = stream_reader_position(sub->reader, i);
    if (sub->reader)
        atomic_fetch_sub(&reader_count, 1);
    stream_reader_close(sub->reader);
    sub->reader = NULL;
}

static void start_reader(struct stream_subscription *sub, struct collection *c)
{
    struct durable_sub *cursors = cursors_of(sub);

    for (unsigned i = 0; cursors && i < sub->count; i++) {
        struct durable_cursor *k = &cursors->cursors[i];

        sub->positions[i].done = k->base;
        k->noted_until = max_u64(k->noted_until, k->next - 1); /* what is in flight is not sent twice */
    }
    sub->max_unacked = c->read_max_unacked;
    sub->from_us = STREAM_EARLIEST; /* of a stream that takes this one's place */
    sub->reader = stream_reader_resume(sub->all->session->worker, c, sub->positions, sub->count, on_ready, sub);
    stream_reader_charge_to(sub->reader, &sub->all->account);
    atomic_fetch_add(&reader_count, 1);
}

static void end_binding(void *binding, struct worker *w, bool ok)
{
    struct binding             *b = binding;
    struct stream_subscription *sub = b->sub;

    ok = ok && sub && stream_worker_of(w);
    if (sub) {
        sub->binding = NULL;
        sub->waits = !ok;
        set_due(sub);
    }
    if (ok)
        start_reader(sub, b->collection);
    if (b->done) /* last, because it may close the connection */
        b->done(b->arg, w, ok);
    collection_unref(b->collection);
    free(b);
}

static bool has_indexes_of(const struct stream_subscription *sub, const struct durable_sub *cursors,
                           const struct survey *s)
{
    bool is_same = cursors ? cursors->cursor_count == s->count : sub->count == s->count;

    for (unsigned i = 0; is_same && i < s->count; i++)
        is_same = (cursors ? cursors->cursors[i].fid : sub->positions[i].fid) == s->places[i].figures.fid;
    return is_same;
}

static void store_row(struct binding *b, const struct subscription *plain)
{
    struct stream_subscription *sub = b->sub;
    struct sub_options          o = subscription_options(plain);
    struct topic_filter         f = { .full = sub->text, .filter = sub->text, .conditions = subscription_conditions(plain) };
    struct sub_place           *places = mem_zalloc(sub->count * sizeof(*places));

    for (unsigned i = 0; i < sub->count; i++)
        places[i] = (struct sub_place){ .t = sub->positions[i].shard, .fid = sub->positions[i].fid, .start = sub->positions[i].done };
    durable_subscribe(sub->all->session, &(struct durable_wish){ .filter = &f, .options = &o, .stream = places, .stream_count = sub->count }, 1,
                      end_binding, b);
    free(places);
}

static void on_surveyed(void *binding, struct worker *w, const struct survey *s)
{
    struct binding             *b = binding;
    struct stream_subscription *sub = b->sub;
    const struct subscription  *plain =
        sub && s->is_whole ? session_find_subscription(sub->all->session, sub->text) : NULL;
    struct durable_sub         *cursors = plain ? cursors_of(sub) : NULL;

    if (!plain) {
        end_binding(b, w, false);
        return;
    }
    if (!has_indexes_of(sub, NULL, s)) {
        free(sub->positions);
        sub->positions = stream_positions_of(s, false);
        sub->count = s->count;
    }
    if (sub->all->session->durable && (b->stores || !cursors || !has_indexes_of(sub, cursors, s)))
        store_row(b, plain);
    else
        end_binding(b, w, true);
}

static void begin_binding(struct stream_subscription *sub, bool stores, durable_subscribed_fn *done, void *arg)
{
    struct worker  *w = sub->all->session->worker;
    struct binding *b = mem_zalloc(sizeof(*b));

    *b = (struct binding){ sub, stream_of(w->broker, sub->text), stores, done, arg };
    sub->binding = b;
    if (b->collection)
        collection_survey(w, b->collection, (struct survey_wish){ .from_us = sub->from_us, .ensures = stores }, on_surveyed, b);
    else
        end_binding(b, w, false);
}

/* ---- a session's subscriptions ---- */

/* Returns as send_some(). */
static bool bind_and_send(struct stream_subscription *sub)
{
    struct session *s = sub->all->session;
    bool            is_denied = UNLIKELY(s->has_suspension) &&
                     suspension_state(s, &(struct topic_filter){ .filter = sub->text }) != SUBSCRIPTION_ACTIVE;

    if (sub->reader && (is_denied || stream_reader_is_gone(sub->reader)))
        unbind(sub);
    if (!is_denied && !sub->reader && !sub->binding && !sub->waits)
        begin_binding(sub, false, NULL, NULL);
    return sub->reader && send_some(sub);
}

/* A subscription that has sent something goes behind the others, which get the next room. */
static void pump_due(struct stream_subscriptions *all, uint32_t blocked_max)
{
    struct session *s = all->session;
    struct list     first, last;

    if (all->is_pumping || !s->connection || s->dead || s->send_quota == 0)
        return;
    all->is_pumping = true;
    list_init(&first);
    list_init(&last);
    for (uint32_t blocked = 0; blocked < blocked_max && !list_empty(&all->due);) {
        struct node *n = list_pop_front(&all->due);
        uint32_t     delivered = s->delivered, inflight = s->inflight.count;

        if (!bind_and_send(NODE_OWNER(n, struct stream_subscription, due)))
            continue;
        list_remove(n);
        list_push_back(s->delivered == delivered && s->inflight.count == inflight ? &first : &last, n);
        blocked++;
    }
    if (list_empty(&last) && session_window_is_open(s)) /* they wait for something else, which the next ones may not */
        list_splice_back(&last, &first);
    list_splice_back(&first, &all->due);
    list_splice_back(&all->due, &first);
    list_splice_back(&all->due, &last);
    all->is_pumping = false;
}

void stream_subscriptions_pump(struct session *s)
{
    struct stream_subscriptions *all = all_of(s);

    if (all)
        pump_due(all, BLOCKED_VISITS_MAX);
}

void stream_subscriptions_detached(struct session *s)
{
    struct stream_subscriptions *all = all_of(s);

    if (!all)
        return;
    LIST_FOREACH(it, &all->list) {
        struct stream_subscription *sub = NODE_OWNER(it, struct stream_subscription, link);

        unbind(sub);
        sub->waits = false;
        set_due(sub);
    }
}

void stream_subscriptions_tick(struct worker *w)
{
    const struct table *t = &w->durable->streams->sessions;

    for (size_t i = 0; i < t->bucket_count; i++) {
        for (struct table_item *item = t->buckets[i]; item; item = item->next) {
            struct stream_subscriptions *all = CONTAINER_OF(item, struct stream_subscriptions, item);

            LIST_FOREACH(it, &all->list) {
                struct stream_subscription *sub = NODE_OWNER(it, struct stream_subscription, link);

                sub->waits = false;
                set_due(sub);
            }
            pump_due(all, UINT32_MAX);
        }
    }
}

void stream_subscriptions_give(struct session *s, struct stream_subscriptions *all)
{
    if (!all)
        return;
    if (!s->worker->durable) { /* the node stops */
        stream_subscriptions_free(all);
        return;
    }
    all->session = s;
    s->reads_streams = true;
    table_add(&s->worker->durable->streams->sessions, &all->item, hash_of(s));
}

struct stream_subscriptions *stream_subscriptions_take(struct session *s)
{
    struct stream_subscriptions *all = all_of(s);

    if (!all)
        return NULL;
    stream_subscriptions_detached(s);
    table_remove(&s->worker->durable->streams->sessions, &all->item);
    s->reads_streams = false;
    return all;
}

static void subscription_free(struct stream_subscription *sub)
{
    list_remove(&sub->link);
    list_remove(&sub->due);
    free(sub->positions);
    free(sub);
}

void stream_subscriptions_free(struct stream_subscriptions *all)
{
    if (!all)
        return;
    LIST_FOREACH(it, &all->list)
        subscription_free(NODE_OWNER(it, struct stream_subscription, link));
    free(all);
}

static struct stream_subscription *add(struct session *s, struct view text, uint64_t from_us)
{
    struct stream_subscriptions *all = all_of(s);
    struct stream_subscription  *sub = mem_zalloc(sizeof(*sub) + text.len);

    if (!all) {
        all = mem_zalloc(sizeof(*all));
        list_init(&all->list);
        list_init(&all->due);
        stream_subscriptions_give(s, all);
    }
    memcpy(sub->bytes, text.p, text.len);
    sub->text = (struct view){ sub->bytes, text.len };
    sub->all = all;
    sub->from_us = from_us;
    node_init(&sub->link);
    list_push_back(&all->list, &sub->link);
    list_push_back(&all->due, &sub->due);
    return sub;
}

void stream_subscribe(struct session *s, const struct topic_filter *f, uint64_t from_us, durable_subscribed_fn *done,
                      void *arg)
{
    struct stream_subscription *sub = find(s, f->filter, false);

    if (!s->worker->durable) { /* the node stops */
        if (done)
            done(arg, s->worker, false);
        return;
    }
    if (sub && sub->binding && sub->binding->done) { /* the same SUBSCRIBE has the filter twice */
        if (done)
            done(arg, s->worker, true);
        return;
    }
    if (sub)
        unbind(sub);
    else
        sub = add(s, f->filter, from_us);
    begin_binding(sub, true, done, arg);
}

void stream_subscription_restore(struct session *s, struct view text)
{
    if (s->worker->durable)
        (void)add(s, text, STREAM_EARLIEST);
}

void stream_unsubscribe(struct session *s, struct view text)
{
    struct stream_subscription  *sub = find(s, text, false);
    struct stream_subscriptions *all = sub ? sub->all : NULL;

    if (!sub)
        return;
    unbind(sub);
    subscription_free(sub);
    if (list_empty(&all->list))
        stream_subscriptions_free(stream_subscriptions_take(s));
}
