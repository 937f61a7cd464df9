#pragma once
/* mqtt_settings.h - the settings of the MQTT connector and of its sources. */
#include "bridge/delivery/connector.h"

/* clang-format off */
#define MQTT_EMQX_ROWS(F) \
    F(RAW, tcp_opts, NULL, NULL, "Accepted; see tcp.") \
    F(STRING, mode, "cluster_shareload", IS(.one_of = "cluster_shareload"), "No effect.") \
    F(DURATION, reconnect_interval, "15s", NULL, "No effect: see resource_opts.max_reconnect_interval.")

#define MQTT_SERVER(F)                                                                                                 \
    F(STRING,     server, "127.0.0.1:1883", NULL, "HOST[:PORT], mqtt[s]://HOST[:PORT], or ws[s]://HOST[:PORT][/PATH] for WebSocket. A scheme decides about TLS. The default PATH is /mqtt.") \
    F(STRINGS,    failover_servers, "",     NULL, "Further servers, tried in order when server cannot be used.")       \
    F(STRING,     clientid_prefix, "",      IS(.scope = CONF_PER_NODE), "Prefix of generated client IDs.")                                   \
    F(RAW,        static_clientids, NULL,   NULL, "[{ node, ids }]: the client IDs of each node, in place of pool_size. An entry without node is for every node. The IDs are dealt out to the connector's actions and sources; if there are too few, they share connections.") \
    F(STRING,     proto_ver, "v4",          IS(.one_of = "v3 v4 v5", .means = "3=v3 4=v4 5=v5 3.1.1=v4 v3.1.1=v4 5.0=v5 v5.0=v5"), "v3, v4 or v5.")                                                     \
    F(BOOL,       bridge_mode, "false",     NULL, "Sets the bridge bit in CONNECT, if the server accepts it.")         \
    F(STRING,     username, "",             NULL, "User name.")                                                        \
    F(SECRET,     password, "",             NULL, "Password; file://PATH reads it from a file.")                       \
    F(BOOL,       clean_start, "true",      NULL, "false: sources and QoS 2 actions resume their session. Not set: false for sources, except $share/ in a cluster; in the legacy profile only for a two-way bridge.") \
    F(DURATION_S, keepalive, "160s",        NULL, "Keep alive. A PINGREQ must be answered within half of it.")         \
    F(DURATION,   connect_timeout, "10s",   NULL, "How long connecting to one server may take.")                       \
    F(DURATION,   retry_interval, "15s",    NULL, "No effect: a message that is not acknowledged in time is sent over a new connection.") \
    F(UINT,       max_inflight, "32",       NULL, "Unacknowledged messages per connection.")                           \
    F(UINT,       max_send_rate, "0",       NULL, "Messages per second of each action. 0: no limit until the server reports its quota.") \
    F(UINT,       pool_size, "8",           NULL, "Connections of an action, and of a source whose topic begins with $share/; at most 64, opened on demand. Records with the same key use the same connection.") \
    F(RAW,        connect_properties, NULL, NULL, "v5: { session_expiry_interval, receive_maximum, maximum_packet_size, request_problem_information, request_response_information, user_properties }.") \
    F(RAW,        will, NULL,               NULL, "{ topic, payload, qos, retain, properties }: the will of each connection.") \
    F(RAW,        tcp, NULL,                NULL, "{ bind_interface, bind_optional, keepidle, keepintvl, keepcnt }: the network interface to use, whether another may be used while it does not exist, and the TCP keep-alive probes, with times in seconds.") \
    PROXY_ROW(F) \
    MQTT_EMQX_ROWS(F) \
    F(TLS,        ssl, NULL,                NULL, "TLS settings.")

#define MQTT_ACTION(F)                                                                         \
    F(STRING, topic, "${topic}",           IS(.syntax = CONF_TOPIC_NAME), "Topic on the remote server.")                \
    F(STRING, qos, "1",                    IS(.one_of = "0 1 2", .or_placeholder = true), "0, 1, 2, or a placeholder.")                 \
    F(STRING, retain, "false",             IS(.one_of = "true false", .or_placeholder = true, .means = "1=true 0=false on=true off=false"), "true, false, or a placeholder.")             \
    F(STRING, payload, "${.}",             NULL, "Payload template; ${.} is the whole result as JSON.")

#define MQTT_SOURCE(F)                                                                                                 \
    F(STRING, topic, "",                   IS(.syntax = CONF_TOPIC_FILTER), "Topic filter on the server.")                                        \
    F(UINT,   qos, "1",                    IS(.at_most = 2), "QoS of the subscription.")                                           \
    F(BOOL,   no_local, "false",           NULL, "v5: leaves out what the connector's actions published.")                \
    F(BOOL,   retain_as_published, "true", NULL, "v5: keeps the retain flag.")                                         \
    F(RAW,    subscriptions, NULL,         NULL, "Further subscriptions, as [{ topic, qos, no_local, retain_as_published, retain_handling }].") \
    F(RAW,    subscribe_properties, NULL,  NULL, "v5: { subscription_identifier, user_properties }.")                  \
    F(BOOL,   transparent, "false",        NULL, "Also subscribes to every filter that a local client subscribes to.")
/* clang-format on */

struct mqtt_server {
    MQTT_SERVER(CONF_SECTION_FIELD)
};
conf_schema_fn mqtt_server_schema;

struct mqtt_action {
    MQTT_ACTION(CONF_SECTION_FIELD)
};
conf_schema_fn mqtt_action_schema;

struct mqtt_source {
    MQTT_SOURCE(CONF_SECTION_FIELD)
};
conf_schema_fn mqtt_source_schema;

/* The client ID of an item of `ids` in static_clientids, which is a text or an object; NULL: it has none. */
const char *mqtt_static_id(const struct conf_value *item);
/* The item with that client ID, or NULL. */
const struct conf_value *mqtt_static_id_find(const struct mqtt_server *s, const char *client_id);

/* Members of a RAW setting; `otherwise` where the member is absent. */
const char *mqtt_setting_text(const struct conf_value *object, const char *name, const char *otherwise);
uint32_t    mqtt_setting_number(const struct conf_value *object, const char *name, uint32_t otherwise);
bool        mqtt_setting_flag(const struct conf_value *object, const char *name, bool otherwise);
