/* together.c - see together.h. */
#include "broker/admin/queries/together.h"

#include <stdio.h>
#include <stdlib.h>

#include "broker/admin/metrics/monitor.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/core/broker.h"
#include "broker/core/stats.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"

/* ---- rows ---- */

#define ALL_ROWS "all_rows"    /* in the query of a request from another node: it wants no page */

json_t *together_rows(struct call *c, json_t *rows)
{
    json_t *others = elsewhere_documents(c, NULL, "&" ALL_ROWS "=true");
    size_t  i;
    json_t *one;

    json_array_foreach(others, i, one)
        (void)json_array_extend(rows, json_object_get(one, "document"));
    json_decref(others);
    return rows;
}

void together_reply_by_node(struct call *c, json_t *own)
{
    json_t *others = elsewhere_documents(c, NULL, NULL), *rows = json_object_get(own, "data"), *one;
    size_t  i;

    json_array_foreach(rows, i, one)
        (void)json_object_set_new(one, "node", json_string(c->broker->node_name));
    json_array_foreach(others, i, one) {
        json_t    *theirs = json_object_get(one, "document");
        json_int_t left_off = json_integer_value(json_object_get(own, "left_off")) +
                              json_integer_value(json_object_get(theirs, "left_off"));

        (void)json_array_extend(rows, json_object_get(theirs, "data"));
        (void)json_object_set_new(own, "left_off", json_integer(left_off));
    }
    if (c->missing_nodes)
        (void)json_object_set(own, "missing_nodes", c->missing_nodes);
    json_decref(others);
    reply_json(c, 200, own);
}

struct keyed {
    const json_t *key;
    json_t       *row;
};

/* Highest first; times are texts that sort as they are. */
static int by_key(const void *a, const void *b)
{
    const json_t *l = ((const struct keyed *)a)->key;
    const json_t *r = ((const struct keyed *)b)->key;

    if (json_is_string(l) && json_is_string(r))
        return strcmp(json_string_value(r), json_string_value(l));
    return (json_number_value(r) > json_number_value(l)) - (json_number_value(r) < json_number_value(l));
}

static json_t *sorted(json_t *rows, const char *field)
{
    size_t        n = json_array_size(rows);
    struct keyed *keyed = mem_alloc((n + 1) * sizeof(*keyed));
    json_t       *list = json_array();
    size_t        i;
    json_t       *row;

    json_array_foreach(rows, i, row)
        keyed[i] = (struct keyed){ json_object_get(row, field), row };
    qsort(keyed, n, sizeof(keyed[0]), by_key);
    for (i = 0; i < n; i++)
        (void)json_array_append(list, keyed[i].row);
    free(keyed);
    json_decref(rows);
    return list;
}

void together_reply_page(struct call *c, json_t *rows, const char *order)
{
    if (c->request->relayed && call_query(c, ALL_ROWS).p) {
        reply_json(c, 200, rows);
        return;
    }
    if (elsewhere_is_some(c) && !call_query(c, "node").p) {
        rows = together_rows(c, rows);
        rows = order ? sorted(rows, order) : rows;
    }
    reply_page_of(c, rows);
}

/* ---- parts ---- */

/* The members that identify a row, as far as it has them, as one text. The caller frees it. */
static char *row_identity(const json_t *row)
{
    json_t *members = json_pack("[O?O?O?O?]", json_object_get(row, "id"), json_object_get(row, "type"),
                                json_object_get(row, "name"), json_object_get(row, "topic"));
    char   *text = json_text_write(members, JSON_COMPACT);

    json_decref(members);
    return text;
}

void together_add_figures(json_t *to, const json_t *figures)
{
    const char *field;
    json_t     *value;

    json_object_foreach((json_t *)(uintptr_t)figures, field, value) {
        json_t *sum = json_object_get(to, field);

        if (json_is_object(value))
            together_add_figures(sum, value);
        else if (json_is_integer(value))
            (void)json_object_set_new(to, field, json_integer(json_integer_value(sum) + json_integer_value(value)));
        else if (json_is_real(value))
            (void)json_object_set_new(to, field, json_real(json_number_value(sum) + json_real_value(value)));
    }
}

/* A word, or of a listener { running, current_connections }. */
static void add_status(json_t *to, const json_t *from)
{
    json_t       *own = json_object_get(to, "status");
    const json_t *theirs = json_object_get(from, "status");

    if (json_is_string(own)) {
        if (!json_equal(own, theirs))
            (void)json_object_set_new(to, "status", json_string("inconsistent"));
        if (*json_text_at(from, "status_reason") && !*json_text_at(to, "status_reason"))
            (void)json_object_set(to, "status_reason", json_object_get(from, "status_reason"));
        return;
    }
    if (!json_is_object(own) || !json_is_object(theirs))
        return;
    (void)json_object_set_new(own, "current_connections",
                              json_integer(json_integer_value(json_object_get(own, "current_connections")) +
                                           json_integer_value(json_object_get(theirs, "current_connections"))));
    if (!json_is_true(json_object_get(theirs, "running")))
        (void)json_object_set_new(own, "running", json_false());
}

static void add_part(json_t *to, const json_t *from)
{
    (void)json_array_extend(json_object_get(to, "node_status"), json_object_get(from, "node_status"));
    (void)json_array_extend(json_object_get(to, "node_metrics"), json_object_get(from, "node_metrics"));
    (void)json_array_extend(json_object_get(to, "node_resource_metrics"),
                            json_object_get(from, "node_resource_metrics"));
    together_add_figures(json_object_get(to, "metrics"), json_object_get(from, "metrics"));
    together_add_figures(json_object_get(to, "resource_metrics"), json_object_get(from, "resource_metrics"));
    add_status(to, from);
    if (json_object_get(to, "current_connections"))    /* of a listener */
        (void)json_object_set(to, "current_connections",
                              json_object_get(json_object_get(to, "status"), "current_connections"));
}

static void add_parts(json_t *to, const json_t *from)
{
    json_t *by_identity = json_object(), *row;
    size_t  i;

    if (json_is_object(to) && json_is_object(from))
        add_part(to, from);
    json_array_foreach((json_t *)(uintptr_t)from, i, row) {
        char *identity = row_identity(row);

        (void)json_object_set_nocheck(by_identity, identity, row);
        free(identity);
    }
    json_array_foreach(to, i, row) {
        char         *identity = row_identity(row);
        const json_t *theirs = json_object_get(by_identity, identity);

        if (theirs)
            add_part(row, theirs);
        free(identity);
    }
    json_decref(by_identity);
}

void together_parts(struct call *c)
{
    struct view body = buffer_view(&c->response->body);
    json_t     *own;
    json_t     *others;
    size_t      i;
    json_t     *one;

    if (!elsewhere_is_some(c) || c->response->status != 200)
        return;
    own = json_text_read(body, JSON_DECODE_ANY | JSON_TEXT_KEEP_NUMBERS, NULL);
    others = elsewhere_documents(c, NULL, NULL);
    json_array_foreach(others, i, one)
        add_parts(own, json_object_get(one, "document"));
    json_decref(others);
    buffer_clear(&c->response->body);
    reply_json(c, 200, own);
}

/* ---- numbers ---- */

/*
 * What every node counts alike goes into the sum once. `alike`: the field that says how much of the number that is; the
 * field itself: all of it. The first row holds whose two fields are there. Those of GET /stats have an ending, too.
 */
static const struct {
    const char *field;
    const char *alike;
} shares[] = {
    { "connections", "durable_sessions" },
    { "cluster_sessions", "durable_sessions" },
    { "durable_sessions", "durable_sessions" },
    { "subscriptions", "durable_subscriptions" },
    { "subscriptions", "subscriptions_durable" },
    { "durable_subscriptions", "durable_subscriptions" },
    { "subscriptions_durable", "subscriptions_durable" },
    { "topics", "topics_replicated" },
    { "routes", "topics_replicated" },
    { "topics_replicated", "topics_replicated" },
    { "cluster_nodes_running", "cluster_nodes_running" },
    { "cluster_nodes_stopped", "cluster_nodes_stopped" },
    { "retained", "retained" },
    { "delayed", "delayed" },
    { "retained_msg_count", "retained_msg_count" },
    { "durable_kept_bytes", "durable_kept_bytes" },
    { "durable_sync_us", "durable_sync_us" },
    { "node_uptime", "node_uptime" },
};

double together_alike(const json_t *numbers, const char *field)
{
    size_t      len = strcspn(field, ".");
    const char *dot = strrchr(field, '.');
    char        name[64];

    if (dot && strcmp(dot, ".count") != 0 && strcmp(dot, ".max") != 0)
        return 0;
    for (size_t i = 0; i < ARRAY_LEN(shares); i++) {
        const json_t *alike;

        if (strlen(shares[i].field) != len || strncmp(shares[i].field, field, len) != 0 || (dot && dot != field + len))
            continue;
        (void)snprintf(name, sizeof(name), "%s%s", shares[i].alike, dot ? dot : "");
        alike = json_object_get(numbers, name);
        if (alike)
            return json_number_value(alike);
    }
    return 0;
}

/* Into `to`, which holds what each has alike already. */
static void add_numbers(json_t *to, const json_t *numbers)
{
    const char *field;
    json_t     *value;

    json_object_foreach((json_t *)(uintptr_t)numbers, field, value) {
        const json_t *sum = json_object_get(to, field);
        double        more = json_number_value(value) - together_alike(numbers, field);

        if (!json_is_number(value) || more <= 0)
            continue;
        if (json_is_integer(value))
            (void)json_object_set_new(to, field, json_integer(json_integer_value(sum) + (json_int_t)more));
        else
            (void)json_object_set_new(to, field, json_real(json_number_value(sum) + more));
    }
}

/* Sessions on disk whose client is on another node are none of those that are away. */
static void count_away(json_t *numbers)
{
    json_int_t away = json_integer_value(json_object_get(numbers, "connections")) -
                      json_integer_value(json_object_get(numbers, "live_connections"));

    if (json_object_get(numbers, "disconnected_durable_sessions"))
        (void)json_object_set_new(numbers, "disconnected_durable_sessions", json_integer(away > 0 ? away : 0));
}

/* A durable session whose client is away is in no node's own number, but is one of the cluster's. */
static void take_whole_stats(json_t *numbers)
{
    static const char *const endings[] = { "count", "max" };
    char                     own[64], whole[64];

    for (size_t i = 0; i < stats_count(); i++) {
        struct stat_value v = stats_get(i);

        for (size_t k = 0; v.whole && k < ARRAY_LEN(endings); k++) {
            (void)snprintf(own, sizeof(own), "%s.%s", v.name, endings[k]);
            (void)snprintf(whole, sizeof(whole), "%s.%s", v.whole, endings[k]);
            if (json_object_get(numbers, whole))
                (void)json_object_set(numbers, own, json_object_get(numbers, whole));
        }
    }
}

json_t *together_numbers(struct call *c, json_t *own)
{
    json_t *others = elsewhere_documents(c, NULL, NULL);
    size_t  i;
    json_t *one;

    json_array_foreach(others, i, one)
        add_numbers(own, json_object_get(one, "document"));
    if (json_array_size(others) > 0)
        count_away(own);
    take_whole_stats(own);
    json_decref(others);
    return own;
}

/* ---- samples ---- */

static json_int_t time_of(const json_t *sample)
{
    return json_integer_value(json_object_get(sample, "time_stamp"));
}

/* What another node says of the time of one of our samples: counts added, the rest as it was last. Where its sample came a
 * little late, the one before still says what there was. */
static json_t *take_until(const json_t *samples, size_t *next, json_int_t since, json_int_t until)
{
    json_t     *all = json_object();
    const json_t *last = *next ? json_array_get(samples, *next - 1) : NULL;
    const char *field;
    json_t     *value;

    for (; *next < json_array_size(samples) && time_of(json_array_get(samples, *next)) <= until; ++*next) {
        json_object_foreach(json_array_get(samples, *next), field, value) {
            json_int_t before = monitor_is_counted(field) ? json_integer_value(json_object_get(all, field)) : 0;

            (void)json_object_set_new(all, field, json_integer(before + json_integer_value(value)));
        }
    }
    if (json_object_size(all) == 0 && last && until - time_of(last) < 2 * (until - since)) {
        json_object_foreach((json_t *)(uintptr_t)last, field, value) {
            if (!monitor_is_counted(field))
                (void)json_object_set(all, field, value);
        }
    }
    (void)json_object_del(all, "time_stamp");
    return all;
}

static void add_samples(json_t *own, const json_t *samples)
{
    json_int_t since = 0;
    size_t     next = 0;
    size_t     i;
    json_t    *sample;

    json_array_foreach(own, i, sample) {
        json_t *theirs = take_until(samples, &next, since, time_of(sample));

        add_numbers(sample, theirs);
        json_decref(theirs);
        since = time_of(sample);
    }
}

json_t *together_samples(struct call *c, json_t *own)
{
    json_t *others = elsewhere_documents(c, NULL, NULL);
    size_t  i;
    json_t *one;

    json_array_foreach(others, i, one)
        add_samples(own, json_object_get(one, "document"));
    if (json_array_size(others) > 0) {
        json_array_foreach(own, i, one)
            count_away(one);
    }
    json_decref(others);
    return own;
}
