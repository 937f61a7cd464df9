/*
 * api_bridges.c - /bridges of EMQX 5.0 to 5.8. Changes need compat = "5.8".
 *
 * A bridge is an action or source together with its connector. Writes go through conf/settings/compat/old_bridges.c; all else is a request to
 * the routes of connectors, actions and sources.
 */
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/admin/api/api.h"
#include "broker/admin/settings/settings.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/compat/old_forms.h"
#include "conf/settings/hocon/edit.h"
#include "conf/settings/hocon/hocon.h"

#define NAME_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-"
#define ANSWER_ONLY     "type name status status_reason node_status error rules actions sources created_at last_modified_at"

static const char *const channel_roots[] = { "actions", "sources" };

/* Returns the status. `answer` may be NULL. */
static int ask(struct call *c, const char *method, json_t **answer, const char *format, ...) PRINTF_LIKE(4, 5);

static int ask(struct call *c, const char *method, json_t **answer, const char *format, ...)
{
    char          path[700];
    struct buffer text;
    va_list       args;
    int           status;

    va_start(args, format);
    (void)vsnprintf(path, sizeof(path), format, args);
    va_end(args);
    buffer_init(&text);
    status = admin_request(c->admin, method, path, NULL, &text);
    if (answer)
        *answer = json_text_read(buffer_view(&text), 0, NULL);
    buffer_fini(&text);
    return status;
}

static void remove_keys(json_t *object, const char *keys)
{
    const char *key;
    void       *next;
    json_t     *value;

    json_object_foreach_safe(object, next, key, value)
    {
        if (conf_key_is_listed(keys, key))
            (void)json_object_del(object, key);
    }
}

/* False after an answer. */
static bool is_served(struct call *c)
{
    if (c->route->method == HTTP_GET || c->conf->compat == CONF_COMPAT_5_8)
        return true;
    reply_error(c, 501, "NOT_IMPLEMENTED",
                "EMQX 6 has no /bridges: use /connectors, /actions and /sources, or set compat = \"5.8\"");
    return false;
}

/* ---- showing ---- */

static void add_mqtt_direction(json_t *bridge, const json_t *channel, bool is_source)
{
    json_t *remote = json_copy(json_object_get(channel, "parameters"));
    json_t *local = json_incref(json_object_get(remote, "local"));

    if (!is_source && json_object_get(channel, "local_topic")) {
        json_decref(local);
        local = json_pack("{s:O}", "topic", json_object_get(channel, "local_topic"));
    }
    (void)json_object_del(remote, "local");
    (void)json_object_del(bridge, "local_topic");
    (void)json_object_set_new(bridge, is_source ? "ingress" : "egress", json_pack("{s:o*, s:o*}", "remote", remote, "local", local));
}

static void add_consumer_options(json_t *bridge, json_t *parameters)
{
    static const char *const top[] = { "topic_mapping", "key_encoding_mode", "value_encoding_mode" };
    json_t                  *kafka = json_copy(parameters);

    for (size_t i = 0; i < ARRAY_LEN(top); i++) {
        (void)json_object_set(bridge, top[i], json_object_get(parameters, top[i]));
        (void)json_object_del(kafka, top[i]);
    }
    (void)json_object_del(kafka, "topic");
    (void)json_object_set_new(bridge, "kafka", kafka);
}

static void name_bridge_type(json_t *bridge)
{
    const char *type = json_text_at(bridge, "type");

    if (strcmp(type, "http") == 0) {
        (void)json_object_set_new(bridge, "url",
                                  json_sprintf("%s%s", json_text_at(bridge, "url"), json_text_at(bridge, "path")));
        (void)json_object_del(bridge, "path");
        (void)json_object_set_new(bridge, "type", json_string("webhook"));
    } else if (strcmp(type, "redis") == 0) {
        (void)json_object_set_new(bridge, "type", json_sprintf("redis_%s", json_text_at(bridge, "redis_type")));
    } else if (strcmp(type, "mongodb") == 0) {
        const char *kind = json_text_at(bridge, "mongo_type");

        (void)json_object_set_new(bridge, "type", json_sprintf("mongodb_%s", *kind ? kind : "single"));
    } else if (strcmp(type, "influxdb") == 0) {
        (void)json_object_set_new(bridge, "type", json_string(json_text_at(bridge, "influxdb_type")));
    } else if (strcmp(type, "kafka_producer") == 0) {
        (void)json_object_set_new(bridge, "type", json_string("kafka"));
    }
}

static bool has_one_user(const json_t *connector)
{
    return json_array_size(json_object_get(connector, "actions")) +
               json_array_size(json_object_get(connector, "sources")) ==
           1;
}

/* NULL: the action or source shares a connector of another name, so it is no bridge. */
static json_t *bridge_of(struct call *c, json_t *channel, bool is_source)
{
    const char *type = json_text_at(channel, "type"), *name = json_text_at(channel, "name");
    json_t     *bridge = NULL, *server;
    const char *connector = json_text_at(channel, "connector");

    if (ask(c, "GET", &bridge, "/connectors/%s:%s", type, connector) != 200 ||
        (strcmp(name, connector) != 0 && !has_one_user(bridge))) {
        json_decref(bridge);
        return NULL;
    }
    server = json_incref(json_object_get(bridge, "parameters"));
    (void)json_object_del(bridge, "parameters");
    (void)json_object_update_new(bridge, server);
    (void)json_object_update_recursive(bridge, channel);
    if (strcmp(type, "mqtt") == 0)
        add_mqtt_direction(bridge, channel, is_source);
    else if (conf_key_is_listed("kafka_producer azure_event_hub_producer", type))
        (void)json_object_set(bridge, "kafka", json_object_get(channel, "parameters"));
    else if (strcmp(type, "kafka_consumer") == 0)
        add_consumer_options(bridge, json_object_get(channel, "parameters"));
    else
        (void)json_object_update_recursive(bridge, json_object_get(channel, "parameters"));
    remove_keys(bridge, "parameters connector actions sources rules created_at last_modified_at");
    name_bridge_type(bridge);
    if (strcmp(name, connector) == 0 || conf_bridge_connector_type(view_of(json_text_at(bridge, "type"))))
        return bridge;
    json_decref(bridge); /* EMQX 5 has no bridge of this type */
    return NULL;
}

/* { "type:name": bridge }; an MQTT bridge may have both directions. */
static json_t *all_bridges(struct call *c)
{
    json_t *all = json_object();

    for (size_t root = 0; root < ARRAY_LEN(channel_roots); root++) {
        json_t *list = NULL, *channel;
        size_t  i;

        (void)ask(c, "GET", &list, "/%s", channel_roots[root]);
        json_array_foreach(list, i, channel) {
            json_t *bridge = bridge_of(c, channel, root == 1);
            char    id[600];

            (void)snprintf(id, sizeof(id), "%s:%s", json_text_at(channel, "type"), json_text_at(channel, "name"));
            if (bridge && json_object_update_missing(json_object_get(all, id), bridge) != 0)
                (void)json_object_set(all, id, bridge);
            json_decref(bridge);
        }
        json_decref(list);
    }
    return all;
}

struct bridge_id {
    char type[64], name[256];
    char of_channel[330]; /* "http:store" for "webhook:store" */
    char of_connector[330]; /* set by find_bridge() */
};

static bool read_id(const char *type, const char *name, struct bridge_id *out)
{
    const char *connector_type = conf_bridge_connector_type(view_of(type));

    if (!connector_type || !*name || strlen(name) >= sizeof(out->name) || name[strspn(name, NAME_CHARACTERS)])
        return false;
    (void)snprintf(out->type, sizeof(out->type), "%.63s", type);
    (void)snprintf(out->name, sizeof(out->name), "%.255s", name);
    (void)snprintf(out->of_channel, sizeof(out->of_channel), "%.63s:%.255s", connector_type, name);
    return true;
}

static json_t *lookup(struct call *c, const struct bridge_id *id)
{
    json_t *all = all_bridges(c), *bridge = json_incref(json_object_get(all, id->of_channel));

    json_decref(all);
    return bridge;
}

static void find_connector(struct call *c, struct bridge_id *id)
{
    (void)snprintf(id->of_connector, sizeof(id->of_connector), "%s", id->of_channel);
    for (size_t root = 0; root < ARRAY_LEN(channel_roots); root++) {
        json_t *channel = NULL;
        bool    exists = ask(c, "GET", &channel, "/%s/%s", channel_roots[root], id->of_channel) == 200;

        if (exists)
            (void)snprintf(id->of_connector, sizeof(id->of_connector), "%.63s:%.255s", json_text_at(channel, "type"),
                           json_text_at(channel, "connector"));
        json_decref(channel);
        if (exists)
            return;
    }
}

/* The bridge of the path. False after an answer. */
static bool find_bridge(struct call *c, struct bridge_id *id)
{
    size_t  colon = view_find(c->path[0], ':');
    char    type[64];
    json_t *bridge = NULL;

    (void)snprintf(type, sizeof(type), "%.*s", (int)colon, c->path[0].p);
    if (colon < c->path[0].len && read_id(type, c->path[0].p + colon + 1, id))
        bridge = lookup(c, id);
    json_decref(bridge);
    if (bridge)
        find_connector(c, id);
    else
        reply_error(c, 404, "NOT_FOUND", "Bridge not found: %s", c->path[0].p);
    return bridge && is_served(c);
}

void api_bridges(struct call *c)
{
    json_t     *all, *list, *bridge;
    const char *id;

    all = all_bridges(c);
    list = json_array();
    json_object_foreach(all, id, bridge)
        (void)json_array_append(list, bridge);
    json_decref(all);
    reply_json(c, 200, list);
}

void api_bridge(struct call *c)
{
    struct bridge_id id;

    if (find_bridge(c, &id))
        reply_json(c, 200, lookup(c, &id));
}

/* ---- changing ---- */

/* On main. The handler has put type and name into the body. */
static void write_bridge(struct call *c)
{
    const struct view place[] = { VIEW("bridges"), view_of(call_string(c, "type", "")), view_of(call_string(c, "name", "")) };
    json_t           *settings = json_copy(c->body);

    remove_keys(settings, ANSWER_ONLY);
    if (settings_merge(c, place, ARRAY_LEN(place), settings))
        reply_nothing(c);
}

/* Answers, and returns true, if the body has the settings that are shown. */
static bool reply_if_written_back(struct call *c, const struct bridge_id *id)
{
    json_t *bridge = lookup(c, id), *shown = json_copy(bridge), *sent = json_copy(c->body);
    bool    is_same;

    remove_keys(shown, ANSWER_ONLY);
    remove_keys(sent, ANSWER_ONLY);
    is_same = json_equal(shown, sent);
    if (is_same)
        reply_json(c, 200, json_incref(bridge));
    json_decref(sent);
    json_decref(shown);
    json_decref(bridge);
    return is_same;
}

static void write_and_show(struct call *c, const struct bridge_id *id, int status)
{
    const char *needed = strncmp(id->of_channel, "http:", 5) == 0 ? "url"
                         : strcmp(id->type, "mqtt") == 0          ? "server"
                                                                  : NULL;

    if (status == 200 && reply_if_written_back(c, id))
        return;
    if (needed && !json_object_get(c->body, needed)) {
        reply_error(c, 400, "BAD_REQUEST", "%s: expected a value: it is required", needed);
        return;
    }
    if (strcmp(id->type, "mqtt") == 0 && !json_object_size(json_object_get(c->body, "egress")) &&
        !json_object_size(json_object_get(c->body, "ingress"))) {
        reply_error(c, 400, "BAD_REQUEST", "an MQTT bridge needs egress or ingress");
        return;
    }
    (void)json_object_set_new(c->body, "type", json_string(id->type));
    (void)json_object_set_new(c->body, "name", json_string(id->name));
    settings_change(c, write_bridge);
    if (c->response->status != 204)
        return;
    api_await_first_attempt(c, id->of_channel);
    reply_json(c, status, lookup(c, id));
}

void api_bridges_add(struct call *c)
{
    struct bridge_id id;

    if (!is_served(c))
        return;
    if (!read_id(call_string(c, "type", ""), call_string(c, "name", ""), &id))
        reply_error(c, 400, "BAD_REQUEST",
                    "unknown type of bridge, or a name with other characters than letters, digits, _ and -");
    else if (ask(c, "GET", NULL, "/connectors/%s", id.of_channel) == 200 ||
             ask(c, "GET", NULL, "/actions/%s", id.of_channel) == 200)
        reply_error(c, 400, "ALREADY_EXISTS", "bridge already exists");
    else
        write_and_show(c, &id, 201);
}

/* The connector that the bridge in the body would get, with its type and name. */
static json_t *connector_of_bridge(const struct call *c, const struct bridge_id *id)
{
    const char        *type = conf_bridge_connector_type(view_of(id->type));
    json_t            *settings = json_copy(c->body), *root, *connector = NULL;
    struct conf_report report;
    struct hocon       h;
    struct conf_value *tree = NULL;
    char              *text;

    remove_keys(settings, ANSWER_ONLY);
    root = json_pack("{s:{s:{s:o}}}", "bridges", id->type, id->name, settings);
    text = json_dumps(root, JSON_COMPACT);
    conf_report_init(&report);
    hocon_init(&h, &report);
    if (text && hocon_add_text(&h, "request", view_of(text)) == ST_OK)
        tree = hocon_resolve(&h);
    if (tree) {
        tree = conf_member(conf_upgrade_bridges(&h.arena, tree), "connectors");
        connector = settings_json(conf_member(conf_member(tree, type), id->name), false);
        (void)json_object_update_new(connector, json_pack("{s:s, s:s}", "type", type, "name", id->name));
    }
    hocon_fini(&h);
    conf_report_fini(&report);
    free(text);
    json_decref(root);
    return connector;
}

void api_bridges_probe(struct call *c)
{
    struct bridge_id id;
    json_t          *connector = NULL;

    if (!is_served(c))
        return;
    if (read_id(call_string(c, "type", ""), call_string(c, "name", ""), &id))
        connector = connector_of_bridge(c, &id);
    if (connector)
        c->response->status = admin_request(c->admin, "POST", "/connectors_probe", connector, &c->response->body);
    else
        reply_error(c, 400, "BAD_REQUEST", "unknown type of bridge, or an invalid name or setting");
    json_decref(connector);
}

void api_bridge_change(struct call *c)
{
    struct bridge_id id;

    if (!find_bridge(c, &id))
        return;
    if (strcmp(id.of_connector, id.of_channel) == 0)
        write_and_show(c, &id, 200);
    else
        reply_error(c, 400, "BAD_REQUEST",
                    "this bridge uses the connector %s; change it with /connectors, /actions or /sources",
                    id.of_connector);
}

/* Sends the request to the action and to the source, of which one may be missing. False after the answer of one that refused. */
static bool ask_channels(struct call *c, const char *method, const struct bridge_id *id, const char *suffix)
{
    for (size_t root = 0; root < ARRAY_LEN(channel_roots); root++) {
        json_t *answer = NULL;
        int     status = ask(c, method, &answer, "/%s/%s%s", channel_roots[root], id->of_channel, suffix);

        if (status >= 400 && status != 404) {
            reply_json(c, status, answer);
            return false;
        }
        json_decref(answer);
    }
    reply_nothing(c);
    return true;
}

void api_bridge_delete(struct call *c)
{
    struct bridge_id id;
    bool             with_rules = view_eq_str(call_query(c, "also_delete_dep_actions"), "true");

    if (find_bridge(c, &id) && ask_channels(c, "DELETE", &id, with_rules ? "?also_delete_dep_actions=true" : ""))
        (void)ask(c, "DELETE", NULL, "/connectors/%s", id.of_connector); /* it stays if another action uses it */
}

void api_bridge_enable(struct call *c)
{
    struct bridge_id id;
    const char      *suffix = view_eq_str(c->path[1], "true") ? "/enable/true" : "/enable/false";

    if (!find_bridge(c, &id))
        return;
    if (!conf_key_is_listed("true false", c->path[1].p))
        reply_error(c, 400, "BAD_REQUEST", "enable: expected true or false");
    else if (ask_channels(c, "PUT", &id, suffix))
        (void)ask(c, "PUT", NULL, "/connectors/%s%s", id.of_connector, suffix);
}

void api_bridge_start(struct call *c)
{
    struct bridge_id id;

    if (find_bridge(c, &id))
        (void)ask_channels(c, "POST", &id, "/start");
}

void api_bridge_metrics_reset(struct call *c)
{
    struct bridge_id id;

    if (find_bridge(c, &id))
        (void)ask_channels(c, "PUT", &id, "/metrics/reset");
}

void api_bridge_metrics(struct call *c)
{
    struct bridge_id id;
    json_t          *answer = NULL;
    int              status = 404;

    if (!find_bridge(c, &id))
        return;
    for (size_t root = 0; root < ARRAY_LEN(channel_roots) && status == 404; root++) {
        json_decref(answer);
        status = ask(c, "GET", &answer, "/%s/%s/metrics", channel_roots[root], id.of_channel);
    }
    reply_json(c, status, answer);
}
