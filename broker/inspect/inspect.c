/* inspect.c - see inspect.h. */
#include "broker/inspect/inspect.h"

#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "auth/auth.h"
#include "broker/core/broker.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/routing/exclusive.h"
#include "broker/core/routing/exclusive_rows.h"
#include "broker/core/session/registry.h"
#include "broker/core/stats.h"
#include "broker/core/transport/departures.h"
#include "broker/core/worker.h"
#include "broker/inspect/explain.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/timed_wait.h"
#include "broker/lib/base/qsbr.h"
#include "broker/lib/expr/json_text.h"

/* The rows one thread has found. */
struct rows {
    json_t *list;
    size_t  left_off;
};

/* One question to all workers. The asker and each worker hold a reference:
 * whoever is last frees it, also when the asker has stopped waiting. */
struct inquiry {
    struct view     client_id;
    struct auth_access access;    /* its topic is the inquiry's */
    struct client_info *described; /* owned; the first worker explains `access` for it, and looks at no session */
    pthread_mutex_t lock;
    pthread_cond_t  answered;
    /* under lock */
    unsigned        refs;
    unsigned        waiting;
    struct rows     found;
};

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

/* NULL: the question is for another worker, or the client is not connected. */
static json_t *explain_here(struct worker *w, const struct inquiry *q)
{
    struct session *s;

    if (q->described)
        return w->index == 0 ? explain_without_session(w, q->described, &q->access) : NULL;
    s = registry_session_on(w->broker->registry, q->client_id, w);
    if (!s || !s->connection || s->connection->state != CONN_CONNECTED)
        return NULL;
    return explain_on_worker(s, s->connection->client, &q->access);
}

static void look_here(struct worker *w, void *inquiry)
{
    struct inquiry *q = inquiry;
    json_t         *row = explain_here(w, q);

    pthread_mutex_lock(&q->lock);
    if (row)
        add_row(&q->found, row);
    q->waiting--;
    pthread_cond_signal(&q->answered);
    pthread_mutex_unlock(&q->lock);
    inquiry_unref(q);
}

json_t *inspect_access(struct broker *b, struct view client_id, const struct client_info *described,
                       const struct auth_access *access)
{
    struct inquiry    *q = mem_zalloc(sizeof(*q));
    json_t            *answer = NULL;
    struct timespec    until;
    bool               late = false;

    assert(!this_worker);    /* it would wait for itself */
    assert(client_id.p || described);
    q->described = described ? client_info_copy(described) : NULL;
    q->client_id = (struct view){ client_id.p ? mem_strndup(client_id) : NULL, client_id.len };
    q->access = *access;
    q->access.topic.p = mem_strndup(access->topic);
    q->refs = 1 + b->worker_count;
    q->waiting = b->worker_count;
    q->found.list = json_array();
    pthread_mutex_init(&q->lock, NULL);
    pthread_cond_init(&q->answered, NULL);

    for (unsigned i = 0; i < b->worker_count; i++)
        worker_call(b->workers[i], look_here, q);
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

/* ---- topics ---- */

struct topic_walk {
    struct rows rows;
    const char *node;
};

static bool topic_row(const struct filter_entry *e, void *arg)
{
    struct topic_walk *walk = arg;

    if (!is_full(&walk->rows))
        add_row(&walk->rows, json_pack("{s:o, s:s}", "topic", json_text(filter_entry_filter(e)), "node", walk->node));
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
        add_row(rows, json_pack("{s:o, s:o}", "topic", json_text(filter), "clientid", json_text(client_id)));
}

json_t *inspect_exclusive(void)
{
    struct rows rows = { .list = json_array() };

    exclusive_each(exclusive_row, &rows);
    exclusive_rows_each_left(exclusive_row, &rows);
    return document(&rows);
}

/* ---- numbers ---- */

static void set(json_t *row, const char *key, json_t *value) { (void)json_object_set_new(row, key, value); }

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
