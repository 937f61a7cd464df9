#pragma once
/*
 * rest.h - NanoMQ's REST API v4, on a server of its own.
 *
 * Threads    rest_start: main. rest_stop: any, while main serves admin_on_main(). Handlers: the server's.
 */
#include <jansson.h>

#include "broker/admin/http/http.h"
#include "conf/settings/conf.h"

struct admin;

/* A port that cannot be opened is logged. The address goes to <data>/rest_v4. */
void rest_start(struct admin *a, const struct conf_edge_rest *conf);
bool rest_is_started(void);
void rest_stop(void);

/* ---- for the handlers ---- */

enum rest_code {
    REST_OK = 0,
    REST_RPC_ERROR = 101,
    REST_UNKNOWN = 102,
    REST_WRONG_PASSWORD = 103,
    REST_EMPTY_PASSWORD = 104,
    REST_MISSING_PARAMETER = 107,
    REST_BAD_PARAMETER = 108,
    REST_BAD_JSON = 109,
    REST_PLUGIN_CLOSED = 111,
    REST_CLIENT_OFFLINE = 112,
    REST_NO_SUCH_SUBJECT = 115,
    REST_TOKEN_EXPIRED = 116,
    REST_BAD_HOCON = 117,
    REST_CANNOT_WRITE = 118,
};

struct rest_call {
    struct admin              *admin;
    struct broker             *broker;
    const struct conf         *conf;
    const struct http_request *request;
    struct http_response      *response;
    const char                *name;    /* what * stands for in the route, decoded; "" without one */
    json_t                    *body;    /* of the routes that take JSON */
};

/* { code: 0, data }. Takes over `data`, which may be NULL. */
void rest_reply(struct rest_call *c, json_t *data);
void rest_reply_document(struct rest_call *c, int status, json_t *document);    /* takes it over */
void rest_refuse(struct rest_call *c, int status, enum rest_code code, const char *message);

typedef void rest_handler(struct rest_call *c);
/* rest_state.c */
rest_handler rest_brokers, rest_nodes, rest_metrics, rest_prometheus, rest_clients, rest_clients_of_user,
    rest_client_disconnect, rest_subscriptions, rest_topic_tree;
/* rest_publish.c */
rest_handler rest_publish, rest_publish_batch;
/* rest_settings.c */
rest_handler rest_reload_get, rest_reload_set, rest_configuration, rest_config_update, rest_ctrl;
/* rest_bridges.c */
rest_handler rest_bridges, rest_bridge_put, rest_bridge_switch, rest_bridge_subscribe, rest_bridge_unsubscribe,
    rest_rules, rest_rule_put, rest_rule_delete;

/* rest_settings.c: NanoMQ's settings as a document. NULL after an answer. */
json_t *rest_settings(struct rest_call *c);
/* Puts changed settings in force, and takes them over. False after an answer: nothing has changed. */
MUST_USE bool rest_apply_settings(struct rest_call *c, json_t *settings);
/* The object at "a.b", which is made where it is missing. */
json_t *rest_section(json_t *object, const char *path);
void    rest_hide_secrets(json_t *v);
/* rest_bridges.c: { nodes, sqlite }, or only the bridge of that name. */
json_t *rest_describe_bridges(struct rest_call *c, json_t *settings, const char *name);
