/* inspect.c - see inspect.h. */
#include "broker/core/inspect/inspect.h"

#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "auth/auth.h"
#include "broker/core/broker.h"
#include "broker/core/durable/session/durable_import.h"
#include "broker/core/durable/session/durable_session.h"
#include "broker/core/durable/session/session_copy.h"
#include "broker/core/inspect/explain.h"
#include "broker/core/inspect/session_seek.h"
#include "broker/core/inspect/share.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/routing/exclusive.h"
#include "broker/core/routing/exclusive_rows.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/core/session/registry.h"
#include "broker/core/session/suspension.h"
#include "broker/core/stats.h"
#include "broker/core/transport/departures.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/base/os/timed_wait.h"
#include "broker/lib/base/qsbr.h"

/* The rows one thread has found. */
struct rows {
    json_t                   *list;
    size_t                    left_off;
    const struct auth_access *access;    /* inspect_access(): what is asked about */
};

struct inquiry;

/* What one worker has found so far. It looks at few sessions a turn: its clients wait meanwhile. */
struct portion {
    struct inquiry *inquiry;
    uint32_t        at;    /* in its session_table */
    struct rows     rows;
};

/* One question to all workers. The asker and each worker hold a reference:
 * whoever is last frees it, also when the asker has stopped waiting. */
struct inquiry {
    void (*look)(struct session *s, struct rows *rows);
    struct view     client_id;    /* p NULL: everybody */
    struct auth_access access;    /* its topic is the inquiry's */
    struct client_info *described; /* owned; the first worker explains `access` for it, and looks at no session */
    pthread_mutex_t lock;
    pthread_cond_t  answered;
    /* under lock */
    unsigned        refs;
    unsigned        waiting;
    struct rows     found;
    struct portion  portions[];    /* one for each worker */
};

static json_t *text(struct view v)
{
    json_t *j = json_stringn(v.len ? v.p : "", v.len);

    return j ? j : json_string("");    /* not UTF-8: cannot come from a client */
}

static void add_row(struct rows *rows, json_t *row)
{
    assert(row);
    (void)json_array_append_new(rows->list, row);
}

static bool is_full(struct rows *rows)
{
    if (json_array_size(rows->list) < INSPECT_ROWS_MAX)
        return false;
    rows->left_off++;
    return true;
}

static json_t *document(struct rows *rows)
{
    return json_pack("{s:o, s:I}", "data", rows->list, "left_off", (json_int_t)rows->left_off);
}

/* ---- asking the workers ---- */

static void inquiry_unref(struct inquiry *q)
{
    bool last;

    pthread_mutex_lock(&q->lock);
    last = --q->refs == 0;
    pthread_mutex_unlock(&q->lock);
    if (!last)
        return;
    json_decref(q->found.list);
    pthread_cond_destroy(&q->answered);
    pthread_mutex_destroy(&q->lock);
    free((char *)(uintptr_t)q->client_id.p);
    free((char *)(uintptr_t)q->access.topic.p);
    client_info_free(q->described);
    free(q);
}

/* True: there may be more. */
static bool look_at_some(struct worker *w, struct portion *here)
{
    struct share share = share_begin();

    while (!share_is_over(&share)) {
        struct session *s = session_table_next(&w->sessions, &here->at);

        if (!s)
            return false;
        if (!s->dead)
            here->inquiry->look(s, &here->rows);
    }
    return true;
}

static void look_here(struct worker *w, void *arg)
{
    struct portion *here = arg;
    struct inquiry *q = here->inquiry;

    if (!here->rows.list)
        here->rows = (struct rows){ .list = json_array(), .access = &q->access };
    if (q->described) {
        if (w->index == 0)
            add_row(&here->rows, explain_without_session(w, q->described, &q->access));
    } else if (q->client_id.p) {
        struct session *s = registry_session_on(w->broker->registry, q->client_id, w);

        if (s)
            q->look(s, &here->rows);
    } else if (look_at_some(w, here)) {
        worker_call(w, look_here, here);
        return;
    }
    pthread_mutex_lock(&q->lock);
    (void)json_array_extend(q->found.list, here->rows.list);
    q->found.left_off += here->rows.left_off;
    q->waiting--;
    json_decref(here->rows.list);    /* the rows have one owner when the lock is given back */
    pthread_cond_signal(&q->answered);
    pthread_mutex_unlock(&q->lock);
    inquiry_unref(q);
}

static json_t *ask_about(struct broker *b, struct view client_id, const struct auth_access *access,
                         const struct client_info *described, void (*look)(struct session *s, struct rows *rows))
{
    struct inquiry    *q = mem_zalloc(sizeof(*q) + b->worker_count * sizeof(q->portions[0]));
    json_t            *answer = NULL;
    struct timespec    until;
    bool               late = false;

    assert(!this_worker);    /* it would wait for itself */
    q->look = look;
    q->described = described ? client_info_copy(described) : NULL;
    q->client_id = (struct view){ client_id.p ? mem_strndup(client_id) : NULL, client_id.len };
    if (access) {
        q->access = *access;
        q->access.topic.p = mem_strndup(access->topic);
    }
    q->refs = 1 + b->worker_count;
    q->waiting = b->worker_count;
    q->found.list = json_array();
    pthread_mutex_init(&q->lock, NULL);
    pthread_cond_init(&q->answered, NULL);

    for (unsigned i = 0; i < b->worker_count; i++) {
        q->portions[i].inquiry = q;
        worker_call(b->workers[i], look_here, &q->portions[i]);
    }
    until = clock_deadline(CLOCK_MONOTONIC, INSPECT_WAIT_S * UINT64_C(1000));
    pthread_mutex_lock(&q->lock);
    while (q->waiting > 0 && !late)
        late = !wait_for_condition(&q->answered, &q->lock, &until);
    if (q->waiting == 0) {
        answer = document(&q->found);
        q->found.list = NULL;    /* now the document's */
    }
    pthread_mutex_unlock(&q->lock);
    inquiry_unref(q);
    return answer;
}

static json_t *ask(struct broker *b, struct view client_id, void (*look)(struct session *s, struct rows *rows))
{
    return ask_about(b, client_id, NULL, NULL, look);
}

/* ---- clients ---- */

static void set(json_t *row, const char *key, json_t *value) { (void)json_object_set_new(row, key, value); }
static void set_number(json_t *row, const char *key, uint64_t n) { set(row, key, json_integer((json_int_t)n)); }

/* EMQX's names where it has them. */
static const char *const drop_names[SESSION_DROPS] = {
    [DROP_EXPIRED] = "send_msg.dropped.expired",     [DROP_QUEUE_FULL] = "send_msg.dropped.queue_full",
    [DROP_TOO_LARGE] = "send_msg.dropped.too_large", [DROP_RETENTION] = "send_msg.dropped.retention",
    [DROP_QUOTA] = "send_msg.dropped.quota",
};

static void client_row(struct session *s, struct rows *rows)
{
    const struct connection  *c = s->connection;
    const struct client_info *ci = c ? c->client : NULL;
    const uint32_t           *drops = durable_drops(s);
    json_t                   *row;

    if (is_full(rows))
        return;
    row = json_object();
    set(row, "clientid", text(session_client_id(s)));
    set(row, "username", ci && ci->has_username ? text(client_info_shown_name(ci)) : json_string("undefined"));
    if (ci) {
        char peer[80];

        (void)client_info_peer(ci, peer, sizeof(peer));
        set(row, "peername", json_string(peer));
    }
    set(row, "clean_start", json_boolean(s->clean_start));
    if (c)
        set_number(row, "keepalive", c->keep_alive_s);
    set_number(row, "session_expiry_interval", s->expiry_s);
    set_number(row, "subscriptions", session_subscription_count(s));
    set_number(row, "inflight", s->inflight.count);
    set_number(row, "awaiting_rel", s->receipts ? s->receipts->count : 0);
    set_number(row, "delivered_msgs", s->delivered);
    set_number(row, "enqueued_msgs",
               (s->mqueue ? s->mqueue->count : 0) + durable_queue_len(s) + suspension_queue_len(s));
    set_number(row, "dropped_msgs", s->dropped);
    for (unsigned i = 0; drops && i < SESSION_DROPS; i++) {
        if (drops[i])
            set_number(row, drop_names[i], drops[i]);
    }
    set(row, "connected", json_boolean(ci != NULL));
    set_number(row, "created_at", s->created_unix_ms);
    if (ci)
        set_number(row, "connected_at", ci->connected_unix_ms);
    else
        set_number(row, "disconnected_at", clock_unix_ms() - (clock_monotonic_ms() - s->detached_ms));
    add_row(rows, row);
}

/* list_one() replaces the "sid" of an offline durable session by its stored backlog. */
static void single_client_row(struct session *s, struct rows *rows)
{
    client_row(s, rows);
    if (s->durable && !s->connection)
        set_number(json_array_get(rows->list, 0), "sid", durable_sid(s));
}

/* ---- ... who are rows on disk ---- */

/* What the workers answered, to be completed. Those who left memory meanwhile are in it already. */
struct completion {
    json_t     *rows;
    json_t     *seen;         /* ids of those without a connection */
};

static struct completion complete_begin(json_t *document)
{
    struct completion c = { .rows = json_object_get(document, "data"), .seen = json_object() };
    size_t            i;
    json_t           *row;

    json_array_foreach(c.rows, i, row) {
        if (!json_is_true(json_object_get(row, "connected")))
            (void)json_object_set_new(c.seen, json_string_value(json_object_get(row, "clientid")), json_true());
    }
    return c;
}

static void complete_end(struct completion *c, json_t *document, const struct session_list *list)
{
    json_int_t left_off = json_integer_value(json_object_get(document, "left_off"));
    json_int_t rest = (json_int_t)metric_get(METRIC_SESSIONS_COUNT) - (json_int_t)json_array_size(c->rows);

    if (list && list->more)
        left_off += rest > 1 ? rest : 1;
    (void)json_object_set_new(document, "left_off", json_integer(left_off));
    json_decref(c->seen);
}

static bool was_seen(const struct completion *c, const struct listed_session *s)
{
    char *id = mem_strndup((struct view){ s->text, s->client_id_len });
    bool  seen = json_object_get(c->seen, id) != NULL;

    free(id);
    return seen;
}

static unsigned room_in(const json_t *document)
{
    size_t n = json_array_size(json_object_get(document, "data"));

    return n < INSPECT_ROWS_MAX ? (unsigned)(INSPECT_ROWS_MAX - n) : 0;
}

/* How a list is made of sessions. */
struct listing {
    void (*in_memory)(struct session *s, struct rows *rows);
    void (*away)(struct rows *rows, const struct listed_session *s);
    bool subscriptions;    /* a row for each of them, not for each session */
};

static void complete(json_t *document, const struct listing *how, const struct session_list *away)
{
    struct completion c = complete_begin(document);

    for (const struct listed_session *s = away ? away->first : NULL; s; s = s->next) {
        if (!was_seen(&c, s))
            how->away(&(struct rows){ .list = c.rows }, s);
    }
    complete_end(&c, document, away);
}

static json_t *list_all(struct broker *b, const struct listing *how)
{
    json_t              *document = ask(b, VIEW_NONE, how->in_memory);
    struct session_list *away;

    if (!document || !b->durable)
        return document;
    away = durable_list(b->durable,
                        &(struct session_wish){ .subscriptions = how->subscriptions, .max = room_in(document) },
                        INSPECT_WAIT_S);
    complete(document, how, away);
    session_list_free(away);
    return document;
}

struct search {
    struct broker        *broker;
    struct view           client_id;
    const struct listing *how;
    json_t               *document;    /* of the last look */
};

static enum session_place look_in_memory(void *arg)
{
    struct search *q = arg;

    json_decref(q->document);
    q->document = ask(q->broker, q->client_id, q->how->in_memory);
    if (!q->document)
        return PLACE_UNKNOWN;
    return json_array_size(json_object_get(q->document, "data")) ? PLACE_MEMORY : PLACE_NOWHERE;
}

static uint64_t number_at(const json_t *row, const char *key)
{
    return (uint64_t)json_integer_value(json_object_get(row, key));
}

/* It takes a request to each shard, so only the row of a single client has it. */
static void add_stored_backlog(struct durable *d, struct view client_id, uint64_t sid, json_t *row)
{
    struct session_copy   *copy = sid ? session_copy_of(d, client_id, sid) : NULL;
    struct session_backlog backlog;

    if (copy && row && session_copy_backlog(copy, d, &backlog)) {
        set_number(row, "enqueued_msgs", number_at(row, "enqueued_msgs") + backlog.waiting);
        set_number(row, "inflight", max_u64(number_at(row, "inflight"), backlog.inflight));
    }
    session_copy_free(copy);
}

static json_t *list_one(struct broker *b, struct view client_id, const struct listing *how)
{
    struct search        q = { .broker = b, .client_id = client_id, .how = how };
    struct session_wish  wish = { .client_id = client_id, .subscriptions = how->subscriptions, .max = INSPECT_ROWS_MAX };
    struct session_list *away;
    enum session_place   place = session_seek(b, &wish, INSPECT_WAIT_S, look_in_memory, &q, &away);
    json_t *row;

    if (place == PLACE_DISK)
        complete(q.document, how, away);
    row = json_array_get(json_object_get(q.document, "data"), 0);
    if (number_at(row, "subscriptions") > 0)
        add_stored_backlog(b->durable, client_id,
                           place == PLACE_DISK && away && away->first ? away->first->sid : number_at(row, "sid"), row);
    (void)json_object_del(row, "sid");
    session_list_free(away);
    if (place != PLACE_UNKNOWN)
        return q.document;
    json_decref(q.document);
    return NULL;
}

static json_t *list_sessions(struct broker *b, struct view client_id, const struct listing *how)
{
    return client_id.p ? list_one(b, client_id, how) : list_all(b, how);
}

static void away_client(struct rows *rows, const struct listed_session *s)
{
    static const char *const in_memory_only[] = { "inflight", "awaiting_rel", "delivered_msgs", "enqueued_msgs",
                                                  "dropped_msgs" };
    json_t                  *row = json_object();

    set(row, "clientid", text((struct view){ s->text, s->client_id_len }));
    set(row, "username",
        s->username_len ? text((struct view){ s->text + s->client_id_len, s->username_len }) : json_string("undefined"));
    set(row, "clean_start", json_boolean(s->clean_start));
    set_number(row, "session_expiry_interval", s->expiry_s);
    set_number(row, "subscriptions", s->subscriptions);
    for (size_t i = 0; i < ARRAY_LEN(in_memory_only); i++)
        set_number(row, in_memory_only[i], 0);
    set(row, "connected", json_false());
    set_number(row, "created_at", s->created_ms);
    set_number(row, "disconnected_at", store_clock_to_unix_ms(s->detached_ms));
    add_row(rows, row);
}

json_t *inspect_clients(struct broker *b, struct view client_id)
{
    return list_sessions(b, client_id, &(struct listing){ .in_memory = client_id.p ? single_client_row : client_row, .away = away_client });
}

/* ---- subscriptions ---- */

static void subscription_row(struct rows *rows, const struct session *s, json_t *topic, struct sub_options o)
{
    add_row(rows, json_pack("{s:o, s:o, s:i, s:i, s:i, s:i, s:o*}", "clientid", text(session_client_id(s)), "topic", topic,
                            "qos", (int)o.qos, "nl", (int)o.no_local, "rh", (int)o.retain_handling, "rap",
                            (int)o.retain_as_published, "suspended", o.state == SUBSCRIPTION_ACTIVE ? NULL : json_true()));
}

static void plain_subscription(struct session *s, struct subscription *sub, void *arg)
{
    struct view filter = filter_entry_filter(sub->member.entry);

    if (!is_full(arg) && !durable_is_import(filter))    /* nobody asked for those */
        subscription_row(arg, s, text(filter), subscription_options(sub));
}

static void subscription_rows(struct session *s, struct rows *rows)
{
    session_each_subscription(s, plain_subscription, rows);
    for (const struct shared_member *m = s->shared; m; m = m->next) {
        const struct shared_group *g = m->group;

        if (is_full(rows))
            continue;
        subscription_row(rows, s,
                         g->queue ? json_sprintf("$queue/%.*s", VIEW_ARG(g->filter))
                                  : json_sprintf("$share/%.*s/%.*s", VIEW_ARG(g->name), VIEW_ARG(g->filter)),
                         m->options);
    }
}

static void away_subscriptions(struct rows *rows, const struct listed_session *s)
{
    for (const struct listed_subscription *sub = s->subs; sub; sub = sub->next) {
        struct sub_options o = sub_options_unpack(sub->options);

        add_row(rows, json_pack("{s:o, s:o, s:i, s:i, s:i, s:i, s:o*}", "clientid",
                                text((struct view){ s->text, s->client_id_len }), "topic",
                                text((struct view){ sub->filter, sub->filter_len }), "qos", (int)o.qos, "nl",
                                (int)o.no_local, "rh", (int)o.retain_handling, "rap", (int)o.retain_as_published,
                                "suspended", sub->is_suspended ? json_true() : NULL));
    }
}

json_t *inspect_subscriptions(struct broker *b, struct view client_id)
{
    return list_sessions(
        b, client_id,
        &(struct listing){ .in_memory = subscription_rows, .away = away_subscriptions, .subscriptions = true });
}

/* ---- access ---- */

static void access_row(struct session *s, struct rows *rows)
{
    if (s->connection && s->connection->state == CONN_CONNECTED)
        add_row(rows, explain_on_worker(s, s->connection->client, rows->access));
}

json_t *inspect_access(struct broker *b, struct view client_id, const struct client_info *described,
                       const struct auth_access *access)
{
    return ask_about(b, client_id, access, described, access_row);
}

/* ---- topics ---- */

struct topic_walk {
    struct rows rows;
    const char *node;
};

static bool topic_row(const struct filter_entry *e, void *arg)
{
    struct topic_walk *walk = arg;

    if (!is_full(&walk->rows))
        add_row(&walk->rows, json_pack("{s:o, s:s}", "topic", text(filter_entry_filter(e)), "node", walk->node));
    return true;
}

json_t *inspect_topics(struct broker *b)
{
    struct topic_walk walk = { .rows.list = json_array(), .node = b->node_name };

    assert(!this_worker);
    qsbr_register();
    topic_index_each(b->index, topic_row, &walk);
    qsbr_unregister();
    return document(&walk.rows);
}

static void exclusive_row(void *arg, struct view filter, struct view client_id)
{
    struct rows *rows = arg;

    if (!is_full(rows))
        add_row(rows, json_pack("{s:o, s:o}", "topic", text(filter), "clientid", text(client_id)));
}

json_t *inspect_exclusive(void)
{
    struct rows rows = { .list = json_array() };

    exclusive_each(exclusive_row, &rows);
    exclusive_rows_each_left(exclusive_row, &rows);
    return document(&rows);
}

/* ---- numbers ---- */

json_t *inspect_stats(void)
{
    json_t *numbers = json_object();
    char    name[64];

    for (size_t i = 0; i < stats_count(); i++) {
        struct stat_value v = stats_get(i);

        (void)snprintf(name, sizeof(name), "%s.count", v.name);
        set(numbers, name, json_integer(v.count));
        (void)snprintf(name, sizeof(name), "%s.max", v.name);
        set(numbers, name, json_integer(v.max));
    }
    for (unsigned i = 0; i < METRIC_COUNT; i++) {    /* gauges of our own, without a peak */
        if (metric_table[i].gauge && !json_object_get(numbers, metric_table[i].name))
            set(numbers, metric_table[i].name, json_integer(metric_get((enum metric)i)));
    }
    return numbers;
}

/* ---- listeners ---- */

static json_t *departures_json(const struct listener *l)
{
    json_t     *counts = json_object();
    const char *reason;
    uint64_t    count;

    for (size_t i = 0; l && (reason = departures_at(listener_departures(l), i, &count)) != NULL; i++)
        (void)json_object_set_new(counts, reason, json_integer((json_int_t)count));
    return counts;
}

/* `l` is NULL for a listener that does not run. */
static json_t *listener_row(const char *id, const char *address, const struct conf_listener *conf,
                            const struct listener *l)
{
    uint32_t max = conf->max_connections;

    return json_pack("{s:s, s:s, s:I, s:b, s:b, s:b, s:I, s:o, s:o}", "id", id, "listen_on", address, "acceptors",
                     (json_int_t)conf->acceptors, "proxy_protocol", (int)conf->proxy_protocol, "enable",
                     (int)conf->enable, "running", l != NULL, "current_conn", (json_int_t)listener_connections_of(id),
                     "max_conns", max == CONF_INFINITY_U32 ? json_string("infinity") : json_integer((json_int_t)max),
                     "shutdown_count", departures_json(l));
}

static const struct listener *running_as(const struct broker *b, const char *id)
{
    for (size_t i = 0; i < b->listener_count; i++) {
        if (strcmp(listener_id(b->listeners[i]), id) == 0)
            return b->listeners[i];
    }
    return NULL;
}

json_t *inspect_listeners(struct broker *b)
{
    struct rows rows = { .list = json_array() };

    for (size_t i = 0; i < b->listener_count; i++) {
        const struct listener *l = b->listeners[i];
        char                   address[128];

        listener_address(l, address, sizeof(address));
        add_row(&rows, listener_row(listener_id(l), address, listener_conf(l), l));
    }
    for (size_t i = 0; i < b->conf->listeners_count; i++) {
        const struct conf_listener *conf = &b->conf->listeners[i];
        char                        id[256];
        char                        address[128];

        (void)snprintf(id, sizeof(id), "%s:%s", conf_listener_type_name(conf->type), conf->name);
        if (running_as(b, id))
            continue;
        (void)snprintf(address, sizeof(address), strchr(conf->bind.host, ':') ? "[%s]:%u" : "%s:%u", conf->bind.host,
                       conf->bind.port);
        add_row(&rows, listener_row(id, address, conf, NULL));
    }
    return document(&rows);
}
