/* rest_state.c - REST v4: the node, its metrics, clients and subscriptions. */
#include <stdlib.h>
#include <sys/resource.h>
#include <unistd.h>

#include "bridge/bridge.h"
#include "bridge/connectors/mqtt_traffic.h"
#include "broker/admin/admin.h"
#include "broker/core/broker.h"
#include "broker/core/stats.h"
#include "broker/edge/client_status.h"
#include "broker/edge/rest.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/text/url.h"
#include "broker/lib/base/version.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/topic.h"

enum { PAGE = 1000 };

/* ---- the node ---- */

static json_t *uptime(const struct broker *b)
{
    unsigned long long s = (clock_monotonic_ms() - b->started_ms) / 1000;

    return json_sprintf("%llu Hours, %llu minutes, %llu seconds", s / 3600, s / 60 % 60, s % 60);
}

void rest_brokers(struct rest_call *c)
{
    time_t    now = (time_t)(clock_unix_ms() / 1000);
    struct tm parts;
    char      datetime[32];

    (void)strftime(datetime, sizeof(datetime), "%Y-%m-%d %H:%M:%S", localtime_r(&now, &parts));
    rest_reply(c, json_pack("[{s:s, s:s, s:s, s:o, s:s}]", "datetime", datetime, "node_status", "Running", "sysdescr",
                            "NanoMQ Broker", "uptime", uptime(c->broker), "version", broker_version));
}

void rest_nodes(struct rest_call *c)
{
    rest_reply(c, json_pack("[{s:I, s:s, s:o, s:s}]", "connections", (json_int_t)metric_get(METRIC_LIVE_CONNECTIONS_COUNT),
                            "node_status", "Running", "uptime", uptime(c->broker), "version", broker_version));
}

static unsigned long long resident_bytes(void)
{
    FILE *f = fopen("/proc/self/statm", "re");
    char  line[128] = "";
    char *second = f && fgets(line, sizeof(line), f) ? strchr(line, ' ') : NULL;

    if (f)
        (void)fclose(f);
    return second ? strtoull(second, NULL, 10) * (unsigned long long)sysconf(_SC_PAGESIZE) : 0;
}

/* Hundredths of a percent of one core, since the last call. */
static unsigned long long cpu_usage(const struct broker *b)
{
    static atomic_ullong last_cpu_us, last_ms;
    struct rusage        usage = { .ru_maxrss = 0 };
    uint64_t             now_ms = clock_monotonic_ms(), since_ms = max_u64(atomic_exchange(&last_ms, now_ms), b->started_ms);
    uint64_t             cpu_us;

    (void)getrusage(RUSAGE_SELF, &usage);
    cpu_us = (uint64_t)(usage.ru_utime.tv_sec + usage.ru_stime.tv_sec) * 1000000 +
             (uint64_t)(usage.ru_utime.tv_usec + usage.ru_stime.tv_usec);
    return (cpu_us - min_u64(cpu_us, atomic_exchange(&last_cpu_us, cpu_us))) * 10 /
           (now_ms > since_ms ? now_ms - since_ms : 1);
}

static unsigned long long highest(atomic_ullong *mark, unsigned long long now)
{
    if (now > atomic_load(mark))
        atomic_store(mark, now);
    return atomic_load(mark);
}

static void put_number(json_t *object, const char *key, json_int_t n)
{
    (void)json_object_set_new(object, key, json_integer(n));
}

/* The keys with blanks are NanoMQ's. */
static json_t *bridge_row(const json_t *state, const json_t *rules)
{
    const char          *name = json_string_value(json_object_get(state, "name"));
    const char          *connector = json_string_value(json_object_get(json_object_get(state, "connector"), "name"));
    struct mqtt_traffic *traffic = mqtt_traffic_of(view_of(connector ? connector : name));
    json_t              *row = json_pack("{s:s, s:O}", "bridge name", name, "connected", json_object_get(state, "connected")), *action;
    char                 id[300];

    (void)snprintf(id, sizeof(id), "mqtt:%s", name);
    action = bridge_action_metrics(view_of(id));
    (void)snprintf(id, sizeof(id), "%s_receive", name);
    put_number(row, "sent messages", json_integer_at(action, "success"));
    put_number(row, "received messages", json_integer_at(json_object_get(rules, id), "matched"));
    put_number(row, "sent bytes", atomic_load(&traffic->sent_bytes));
    put_number(row, "received bytes", atomic_load(&traffic->received_bytes));
    put_number(row, "MQTT reconnect times", atomic_load(&traffic->connections));    /* with the first, as in NanoMQ */
    put_number(row, "uplink msg dropped", json_integer_at(action, "dropped") + json_integer_at(action, "failed"));
    put_number(row, "downlink msg dropped", json_integer_at(json_object_get(rules, id), "actions.failed"));
    put_number(row, "queued_msgs", json_integer_at(action, "queuing"));
    put_number(row, "queued_bytes", json_integer_at(action, "queuing_bytes"));
    json_decref(action);
    return row;
}

static json_t *bridge_metrics(struct rest_call *c)
{
    json_t *states = bridge_states(c->admin), *rules = bridge_rule_metrics(), *list = json_array(), *state;
    size_t  i;

    json_array_foreach(states, i, state) {
        (void)json_array_append_new(list, bridge_row(state, rules));
    }
    json_decref(states);
    json_decref(rules);
    return list;
}

void rest_metrics(struct rest_call *c)
{
    rest_reply_document(c, 200,
                        json_pack("{s:o, s:o, s:o, s:I}", "metrics", bridge_metrics(c), "cpuinfo",
                                  json_sprintf("%.2f%%", (double)cpu_usage(c->broker) / 100), "memory",
                                  json_sprintf("%llu", resident_bytes()), "connections",
                                  (json_int_t)metric_get(METRIC_LIVE_CONNECTIONS_COUNT)));
}

static void put_series(struct buffer *out, const char *name, const char *suffix, const char *type, double value)
{
    buffer_printf(out, "# TYPE nanomq_%s%s %s\nnanomq_%s%s %.15g\n", name, suffix, type, name, suffix, value);
}

static void put_bridge_series(struct rest_call *c, struct buffer *out)
{
    static const char *const series[][2] = { { "connected", "connected" }, { "queued_messages", "queued_msgs" }, { "queued_bytes", "queued_bytes" } };
    json_t                  *bridges = bridge_metrics(c), *row;
    size_t                   i;

    for (size_t k = 0; k < ARRAY_LEN(series) && json_array_size(bridges) > 0; k++) {
        buffer_printf(out, "# TYPE mainspring_bridge_%s gauge\n", series[k][0]);
        json_array_foreach(bridges, i, row) {
            const char *name = json_string_value(json_object_get(row, "bridge name"));

            if (!strpbrk(name, "\"\\\n"))
                buffer_printf(out, "mainspring_bridge_%s{bridge=\"%s\"} %lld\n", series[k][0], name,
                              json_integer_at(row, series[k][1]) + json_is_true(json_object_get(row, series[k][1])));
        }
    }
    json_decref(bridges);
}

void rest_prometheus(struct rest_call *c)
{
    static const char *const gauges[][2] = { { "live_connections", "connections" }, { "sessions", "sessions" },
                                             { "topics", "topics" }, { "subscribers", "subscribers" } };
    static atomic_ullong     memory_max, cpu_max;
    struct buffer           *out = &c->response->body;
    unsigned long long       memory = resident_bytes(), cpu = cpu_usage(c->broker);

    c->response->content_type = "text/plain; version=0.0.4";
    for (size_t i = 0; i < stats_count(); i++) {
        struct stat_value v = stats_get(i);

        for (size_t k = 0; k < ARRAY_LEN(gauges); k++) {
            if (strcmp(v.name, gauges[k][0]) != 0)
                continue;
            put_series(out, gauges[k][1], "_count", "gauge", (double)v.count);
            put_series(out, gauges[k][1], "_max", "gauge", (double)v.max);
        }
    }
    put_series(out, "messages_received", "", "counter", (double)metric_get(METRIC_MESSAGES_RECEIVED));
    put_series(out, "messages_sent", "", "counter", (double)metric_get(METRIC_MESSAGES_SENT));
    put_series(out, "messages_dropped", "", "counter", (double)metric_get(METRIC_MESSAGES_DROPPED));
    put_series(out, "memory_usage", "", "gauge", (double)memory);
    put_series(out, "memory_usage", "_max", "gauge", (double)highest(&memory_max, memory));
    put_series(out, "cpu_usage", "", "gauge", (double)cpu / 100);
    put_series(out, "cpu_usage", "_max", "gauge", (double)highest(&cpu_max, cpu) / 100);
    put_bridge_series(c, out);
}

/* ---- clients and subscriptions ---- */

/* Every page of a list of the v5 API. NULL after an answer. */
static json_t *whole_list(struct rest_call *c, const char *path)
{
    json_t *all = json_array();

    for (size_t page = 1; all && json_array_size(all) == (page - 1) * PAGE; page++) {
        struct buffer text;
        char          url[100];
        json_t       *answer = NULL;

        buffer_init(&text);
        (void)snprintf(url, sizeof(url), "%s?limit=%d&page=%zu", path, PAGE, page);
        if (admin_request(c->admin, "GET", url, NULL, &text) == 200)
            answer = json_text_read(buffer_view(&text), 0, NULL);
        if (json_array_extend(all, json_object_get(answer, "data")) != 0) {
            rest_refuse(c, 500, REST_RPC_ERROR, "the broker did not answer in time");
            json_decref(all);
            all = NULL;
        }
        json_decref(answer);
        buffer_fini(&text);
    }
    return all;
}

static bool field_is(const json_t *row, const char *key, const char *wanted)
{
    const json_t *v = json_object_get(row, key);
    char          number[32];

    (void)snprintf(number, sizeof(number), "%lld", json_integer_value(v));
    return strcmp(wanted, json_is_string(v)    ? json_string_value(v)
                          : json_is_integer(v) ? number
                          : json_is_true(v)    ? "true"
                                               : "false") == 0;
}

/* { field: text }. NULL after an answer. */
static json_t *client_conditions(struct rest_call *c)
{
    static const char *const fields[] = { "clientid", "username", "conn_state", "clean_start", "proto_name", "proto_ver" };
    json_t                  *conditions = json_object();

    for (struct view left = c->request->head.query; conditions && left.len > 0;) {
        struct view   pair = { left.p, view_find(left, '&') }, name = { pair.p, view_find(pair, '=') };
        size_t        k = 0;
        struct buffer value;

        left = view_skip(left, min_size(pair.len + 1, left.len));
        while (k < ARRAY_LEN(fields) && !view_eq_str(name, fields[k]))
            k++;
        buffer_init(&value);
        if (k == ARRAY_LEN(fields) || !http_decode(view_skip(pair, min_size(name.len + 1, pair.len)), true, &value) ||
            json_object_set_new(conditions, k == 0 ? "client_id" : fields[k],
                                json_stringn(buffer_view(&value).p, buffer_len(&value))) != 0) {
            rest_refuse(c, 400, REST_BAD_PARAMETER, "unknown query parameter, or a value that is not UTF-8");
            json_decref(conditions);
            conditions = NULL;
        }
        buffer_fini(&value);
    }
    return conditions;
}

static json_t *client_row(const json_t *client)
{
    const char *username = json_string_value(json_object_get(client, "username"));

    return json_pack("{s:O, s:s, s:I, s:s, s:b, s:O?, s:I, s:O*, s:O*}", "client_id", json_object_get(client, "clientid"), "username",
                     username ? username : "", "keepalive", json_integer_at(client, "keepalive"), "conn_state",
                     json_is_true(json_object_get(client, "connected")) ? "connected" : "disconnected", "clean_start",
                     json_is_true(json_object_get(client, "clean_start")), "proto_name",
                     json_object_get(client, "proto_name"), "proto_ver", json_integer_at(client, "proto_ver"), "will_topic",
                     json_object_get(client, "will_topic"), "will_msg", json_object_get(client, "will_msg"));
}

static void list_clients(struct rest_call *c, const char *named_field)
{
    json_t *conditions = client_conditions(c), *all = conditions ? whole_list(c, "/clients") : NULL,
           *list = json_array(), *client;
    size_t  i;

    json_array_foreach(all, i, client) {
        json_t     *row = client_row(client), *wanted;
        bool        matches = !*c->name || field_is(row, named_field, c->name);
        const char *key;

        json_object_foreach(conditions, key, wanted) {
            matches &= field_is(row, key, json_string_value(wanted));
        }
        if (matches)
            (void)json_array_append(list, row);
        json_decref(row);
    }
    if (all)
        rest_reply(c, json_incref(list));
    json_decref(list);
    json_decref(all);
    json_decref(conditions);
}

void rest_clients(struct rest_call *c)
{
    list_clients(c, "client_id");
}

void rest_clients_of_user(struct rest_call *c)
{
    list_clients(c, "username");
}

/* Asks the v5 API about the client that the call names. Returns the status; *answer may become NULL. */
static int ask_about_client(struct rest_call *c, const char *method, const char *suffix, json_t **answer)
{
    struct buffer path = {}, text = {};
    int           status;

    buffer_printf(&path, "/clients/");
    http_escape(view_of(c->name), &path);
    buffer_append(&path, suffix, strlen(suffix) + 1);
    status = admin_request(c->admin, method, buffer_view(&path).p, nullptr, &text);
    *answer = buffer_len(&text) > 0 ? json_text_read(buffer_view(&text), 0, nullptr) : nullptr;
    buffer_fini(&path);
    buffer_fini(&text);
    return status;
}

/* A persistent session stays, unlike with the same request in v5. */
void rest_client_disconnect(struct rest_call *c)
{
    json_t *client, *answer = nullptr;
    int     status = ask_about_client(c, "GET", "", &client);

    if (status == 200)
        status = json_is_true(json_object_get(client, "connected"))
                     ? ask_about_client(c, "POST", "/disconnect", &answer)
                     : 404;
    if (status == 204)
        rest_reply(c, nullptr);
    else if (status == 404)
        rest_refuse(c, 404, REST_CLIENT_OFFLINE, "the client is not connected");
    else
        rest_refuse(c, 500, REST_RPC_ERROR, "the broker did not answer in time");
    json_decref(client);
    json_decref(answer);
}

void rest_subscriptions(struct rest_call *c)
{
    json_t *all = whole_list(c, "/subscriptions"), *list = all ? json_array() : NULL, *row;
    size_t  i;

    json_array_foreach(all, i, row) {
        if (!*c->name || field_is(row, "clientid", c->name))
            (void)json_array_append_new(list, json_pack("{s:O, s:O, s:I}", "clientid", json_object_get(row, "clientid"), "topic",
                                                        json_object_get(row, "topic"), "qos", json_integer_at(row, "qos")));
    }
    if (all)
        rest_reply(c, list);
    json_decref(all);
}

static json_t *add_tree_node(json_t *levels, size_t depth, struct view name)
{
    json_t *node = json_pack("{s:s%, s:i}", "topic", name.p, name.len, "cld_cnt", 0);

    if (depth == json_array_size(levels))
        (void)json_array_append_new(levels, json_array());
    (void)json_array_append_new(json_array_get(levels, depth), node);
    return node;
}

/* One list for each depth, beginning with the root. */
void rest_topic_tree(struct rest_call *c)
{
    json_t *all = whole_list(c, "/subscriptions"), *levels = json_array(), *by_path = json_object(), *row;
    json_t *root = add_tree_node(levels, 0, VIEW(""));
    size_t  i;

    json_array_foreach(all, i, row) {
        struct view filter = view_of(json_string_value(json_object_get(row, "topic"))), rest = filter, level;
        json_t     *node = root;

        for (size_t depth = 1; topic_next_level(&rest, &level); depth++) {
            size_t  path_len = (size_t)(level.p - filter.p) + level.len;
            json_t *child = json_object_getn(by_path, filter.p, path_len);

            if (!child) {
                child = add_tree_node(levels, depth, level);
                (void)json_object_setn(by_path, filter.p, path_len, child);
                (void)json_integer_set(json_object_get(node, "cld_cnt"), json_integer_at(node, "cld_cnt") + 1);
            }
            node = child;
        }
        if (!json_object_get(node, "clientid"))
            (void)json_object_set_new(node, "clientid", json_array());
        (void)json_array_append(json_object_get(node, "clientid"), json_object_get(row, "clientid"));
    }
    if (all)
        rest_reply(c, json_incref(levels));
    json_decref(levels);
    json_decref(by_path);
    json_decref(all);
}
