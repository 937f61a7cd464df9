/* mqtt_settings.c - see mqtt_settings.h. */
#include "bridge/connectors/mqtt_settings.h"

#include <stdlib.h>

CONF_SECTION_SCHEMA(mqtt_server, MQTT_SERVER)
CONF_SECTION_SCHEMA(mqtt_action, MQTT_ACTION)
CONF_SECTION_SCHEMA(mqtt_source, MQTT_SOURCE)

/* clang-format off */
#define STATIC_IDS(F) \
    F(STRING, node, "", NULL, "The node that uses these IDs. Not set: every node.") \
    F(RAW, ids, NULL, IS(.scope = CONF_PER_NODE, .required = true, .is_collection = true), "Client IDs: texts, or objects with clientid and optionally their own username and password.")
CONF_SECTION(mqtt_static_ids, STATIC_IDS)
CONF_RAW_FIELDS(any, static_clientids[], mqtt_static_ids)

#define CONNECT(F) \
    F(NUMBER, session_expiry_interval, "0", NULL, "In seconds. Not set: without end if clean_start is set to false, and 7 days for a source without clean_start.") \
    F(UINT, receive_maximum, "65535", "65535", "Unacknowledged messages that the server may send.") \
    F(NUMBER, maximum_packet_size, "0", NULL, "Largest packet that the server may send, in bytes.") \
    F(STRING, request_problem_information, "", IS(.one_of = "true false 1 0"), "Whether the server may send reason strings.") \
    F(STRING, request_response_information, "", IS(.one_of = "true false 1 0"), "Whether the server is asked for Response Information.") \
    F(RAW, user_properties, NULL, IS(.is_collection = true), "User Properties by name.")
CONF_SECTION(mqtt_connect_properties, CONNECT)
CONF_RAW_FIELDS(mqtt_server, connect_properties, mqtt_connect_properties)

#define WILL(F) \
    F(STRING, topic, "", IS(.syntax = CONF_TOPIC_NAME), "Topic. Empty: there is no will.") \
    F(STRING, payload, "", NULL, "Payload.") \
    F(UINT, qos, "0", "2", "QoS.") \
    F(STRING, retain, "false", IS(.one_of = "true false 1 0"), "Whether it is retained.") \
    F(RAW, properties, NULL, IS(.keys = "payload_format_indicator message_expiry_interval content_type response_topic correlation_data will_delay_interval user_properties"), "v5: its properties by name.")
CONF_SECTION(mqtt_will, WILL)
CONF_RAW_FIELDS(any, will, mqtt_will)

#define TCP(F) \
    F(STRING, bind_interface, "", NULL, "Network interface to use.") \
    F(STRING, bind_optional, "false", IS(.one_of = "true false 1 0"), "Whether another may be used while it does not exist.") \
    F(UINT, keepidle, "0", NULL, "Seconds of silence before the first keep-alive probe.") \
    F(UINT, keepintvl, "0", NULL, "Seconds between probes.") \
    F(UINT, keepcnt, "0", NULL, "Unanswered probes that end the connection.")
CONF_SECTION(mqtt_tcp, TCP)
CONF_RAW_FIELDS(mqtt_server, tcp, mqtt_tcp)

#define TCP_OPTS(F) \
    F(UINT, active_n, "10", NULL, "No effect.") \
    F(BOOL, nodelay, "true", NULL, "No effect.") \
    F(BYTES, sndbuf, "0", NULL, "No effect.") \
    F(BYTES, recbuf, "0", NULL, "No effect.") \
    F(BYTES, buffer, "0", NULL, "No effect.") \
    F(BOOL, keepalive, "false", NULL, "No effect: see tcp.keepidle.") \
    F(BOOL, delay_send, "false", NULL, "No effect.")
CONF_SECTION(mqtt_tcp_opts, TCP_OPTS)
CONF_RAW_FIELDS(any, tcp_opts, mqtt_tcp_opts)

#define SUBSCRIPTION(F) \
    F(STRING, topic, "", IS(.required = true, .syntax = CONF_TOPIC_FILTER), "Topic filter on the server.") \
    F(UINT, qos, "1", "2", "QoS of the subscription.") \
    F(STRING, no_local, "false", IS(.one_of = "true false 1 0"), "v5: leaves out what the connector's actions published.") \
    F(STRING, retain_as_published, "true", IS(.one_of = "true false 1 0"), "v5: keeps the retain flag.") \
    F(UINT, retain_handling, "0", "2", "v5: when retained messages are sent.")
CONF_SECTION(mqtt_subscription, SUBSCRIPTION)
CONF_RAW_FIELDS(mqtt_source, subscriptions[], mqtt_subscription)

#define SUBSCRIBE(F) \
    F(UINT, subscription_identifier, "0", "268435455", "Subscription Identifier.") \
    F(RAW, user_properties, NULL, IS(.is_collection = true), "User Properties by name.")
CONF_SECTION(mqtt_subscribe_properties, SUBSCRIBE)
CONF_RAW_FIELDS(mqtt_source, subscribe_properties, mqtt_subscribe_properties)
/* clang-format on */

const char *mqtt_setting_text(const struct conf_value *object, const char *name, const char *otherwise)
{
    const struct conf_value *v = conf_value_get(object, view_of(name));

    return conf_value_is_scalar(v) ? v->text : otherwise;
}

uint32_t mqtt_setting_number(const struct conf_value *object, const char *name, uint32_t otherwise)
{
    const char *text = mqtt_setting_text(object, name, NULL);

    return text ? (uint32_t)min_u64(strtoull(text, NULL, 10), UINT32_MAX) : otherwise;
}

bool mqtt_setting_flag(const struct conf_value *object, const char *name, bool otherwise)
{
    const char *text = mqtt_setting_text(object, name, NULL);

    return text ? strcmp(text, "true") == 0 || strcmp(text, "1") == 0 : otherwise;
}

const char *mqtt_static_id(const struct conf_value *item)
{
    return conf_value_is_scalar(item) ? item->text : mqtt_setting_text(item, "clientid", NULL);
}

const struct conf_value *mqtt_static_id_find(const struct mqtt_server *s, const char *client_id)
{
    for (uint32_t i = 0; s->static_clientids && i < s->static_clientids->count; i++) {
        const struct conf_value *ids = conf_value_get(s->static_clientids->items[i], VIEW("ids"));

        for (uint32_t k = 0; ids && k < ids->count; k++) {
            const char *id = mqtt_static_id(ids->items[k]);

            if (id && strcmp(id, client_id) == 0)
                return ids->items[k];
        }
    }
    return NULL;
}
