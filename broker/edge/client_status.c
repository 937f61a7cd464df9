/* client_status.c - see client_status.h. */
#include "broker/edge/client_status.h"

#include <stdlib.h>

#include "auth/client_info.h"
#include "bridge/bridge.h"
#include "broker/admin/admin.h"
#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/routing/publish.h"
#include "broker/core/routing/topic_index.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"

#define STATUS_PREFIX "$SYS/brokers/client_status/"

enum { TOPIC_ID_MAX = 60000 };

struct status_message {
    char       *topic, *payload;
    const char *old_topic;    /* of older NanoMQ versions; NULL: it is about a bridge, and is retained */
};

static void publish_status(struct worker *w, void *arg)
{
    struct status_message *m = arg;
    struct message_parts   parts = { .topic = view_of(m->topic),
                                     .payload = view_of(m->payload),
                                     .flags = (uint8_t)(MESSAGE_SYS | (m->old_topic ? 0 : MESSAGE_RETAIN)),
                                     .now_ms = w->now_ms };

    if (m->payload && !w->stopping) {
        (void)publish_parts(w, &parts);
        parts.topic = view_of(m->old_topic);
        if (m->old_topic)
            (void)publish_parts(w, &parts);
    }
    free(m->topic);
    free(m->payload);
    free(m);
}

/* A topic name cannot have the wildcards that a client ID may have, so they become _. */
static char *status_topic(struct view client_id)
{
    char *topic;

    if (asprintf(&topic, STATUS_PREFIX "%.*s", VIEW_ARG(client_id.len <= TOPIC_ID_MAX ? client_id : VIEW("_"))) < 0)
        abort();
    for (char *p = topic; (p = strpbrk(p, "+#"));)
        *p = '_';
    return topic;
}

/* Takes over the document. */
static void tell(struct worker *w, json_t *document, const char *old_topic)
{
    struct status_message *m = mem_zalloc(sizeof(*m));

    m->topic = status_topic(view_of(json_string_value(json_object_get(document, "client_id"))));
    m->payload = json_dumps(document, JSON_COMPACT);
    m->old_topic = old_topic;
    json_decref(document);
    worker_call(w, publish_status, m);
}

/* ---- clients ---- */

static bool is_subscribed(struct worker *w, struct view topic)
{
    return topic_match(w->broker->index, w->uncached, topic, hash_view(topic))->count > 0;
}

static bool is_wanted(const struct connection *c, const char *old_topic)
{
    char *topic = status_topic(c->client->client_id);
    bool  wanted = is_subscribed(c->worker, view_of(topic)) || is_subscribed(c->worker, view_of(old_topic));

    free(topic);
    return wanted;
}

/* NULL: nobody wants it. */
static json_t *about_client(struct connection *c, const char *status, const char *old_topic)
{
    struct view username;
    char        host[64];

    if (!c->worker->conf->edge.client_status || !c->client || !is_wanted(c, old_topic))
        return NULL;
    username = c->client->has_username ? client_info_shown_name(c->client) : VIEW("");
    (void)client_info_peer_host(c->client, host, sizeof(host));
    return json_pack("{s:s, s:s%, s:I, s:s%, s:s}", "status", status, "username", username.len ? username.p : "", username.len,
                     "ts", (json_int_t)clock_unix_ms(), "client_id", c->client->client_id.p, c->client->client_id.len, "IPv4", host);
}

static void on_connected(struct connection *c)
{
    json_t *o = about_client(c, "online", "$SYS/brokers/connected");

    if (!o)
        return;
    (void)json_object_update_new(o, json_pack("{s:s, s:i, s:s, s:i, s:i}", "proto_name", c->client->version == 3 ? "MQIsdp" : "MQTT",
                                              "keepalive", (int)c->keep_alive_s, "return_code", "0", "proto_ver",
                                              (int)c->client->version, "clean_start", (int)c->session->clean_start));
    tell(c->worker, o, "$SYS/brokers/connected");
}

static const char *reason_code_of(const char *reason)
{
    static const char *const codes[][2] = { { "normal", "0" },     { "keepalive_timeout", "8d" }, { "takenover", "8e" },
                                            { "discarded", "8e" }, { "kicked", "98" } };

    for (size_t i = 0; reason && i < ARRAY_LEN(codes); i++) {
        if (strcmp(reason, codes[i][0]) == 0)
            return codes[i][1];
    }
    return reason ? "80" : "0";
}

static void on_disconnected(struct connection *c, UNUSED struct session *s, const char *reason)
{
    json_t *o = about_client(c, "offline", "$SYS/brokers/disconnected");

    if (!o)
        return;
    (void)json_object_set_new(o, "reason_code", json_string(reason_code_of(reason)));
    tell(c->worker, o, "$SYS/brokers/disconnected");
}

void client_status_start(void)
{
    hook_add_client_connected(on_connected);
    hook_add_client_disconnected(on_disconnected);
}

/* ---- bridges ---- */

struct survey {
    struct broker *broker;
    json_t        *rows;
};

static bool is_connected(const json_t *part)
{
    return view_eq(view_of(json_string_value(json_object_get(part, "status"))), VIEW("connected"));
}

/* A bridge is an action and a source of one name. An idle action notices a loss late, and the source at once. */
static void add_bridge(const struct survey *s, const json_t *action)
{
    const char *name = json_string_value(json_object_get(action, "name"));
    const char *connector = json_string_value(json_object_get(action, "connector"));
    char        id[300];
    json_t     *sources, *connectors, *source;

    (void)snprintf(id, sizeof(id), "mqtt:%s", name);
    sources = bridge_parts(s->broker, BRIDGE_SOURCES, view_of(id));
    source = json_array_get(sources, 0);
    (void)snprintf(id, sizeof(id), "mqtt:%s", connector ? connector : "");
    connectors = bridge_parts(s->broker, BRIDGE_CONNECTORS, view_of(id));
    if (source)
        (void)json_array_append_new(s->rows, json_pack("{s:s, s:b, s:O?}", "name", name, "connected",
                                                   is_connected(json_is_true(json_object_get(source, "enable")) ? source : action),
                                                   "connector", json_array_get(connectors, 0)));
    json_decref(sources);
    json_decref(connectors);
}

static void survey_bridges(void *arg)
{
    struct survey *s = arg;
    json_t        *actions = bridge_parts(s->broker, BRIDGE_ACTIONS, VIEW_NONE), *action;
    size_t         i;

    s->rows = json_array();
    json_array_foreach(actions, i, action) {
        if (view_eq(view_of(json_string_value(json_object_get(action, "type"))), VIEW("mqtt")))
            add_bridge(s, action);
    }
    json_decref(actions);
}

json_t *bridge_states(struct admin *a)
{
    struct survey s = { .broker = admin_broker(a) };

    return admin_on_main(a, survey_bridges, &s) ? s.rows : NULL;
}

void client_status_tell_bridges(struct admin *a, json_t *told)
{
    json_t *rows = bridge_states(a), *row;
    size_t  i;

    json_array_foreach(rows, i, row) {
        const char *name = json_string_value(json_object_get(row, "name"));
        json_t     *connector = json_object_get(row, "connector");
        json_t     *ids = json_object_get(json_array_get(json_object_get(connector, "static_clientids"), 0), "ids");
        bool        up = json_is_true(json_object_get(row, "connected"));

        if (json_equal(json_object_get(told, name), json_boolean(up)))
            continue;
        (void)json_object_set_new(told, name, json_boolean(up));
        tell(admin_broker(a)->workers[0],
             json_pack("{s:s, s:O?, s:I, s:s, s:O?, s:s}", "status", up ? "online" : "offline", "username",
                       json_object_get(connector, "username"), "ts", (json_int_t)clock_unix_ms(),
                       up ? "return_code" : "reason_code", up ? "0" : "80", "client_id", json_array_get(ids, 0),
                       "bridge", name),
             NULL);
    }
    json_decref(rows);
}
