#pragma once
/*
 * mqtt_pool.h - the connections that an action or a source has to another broker, for connector_mqtt.c and mqtt_receive.c; nobody
 * else includes it.
 */
#include "bridge/connectors/mqtt_link.h"
#include "bridge/connectors/mqtt_names.h"

#define MQTT_SOURCE(F)                                                                         \
    F(STRING, topic, "",                   NULL, "Topic filter there.")                        \
    F(UINT,   qos, "1",                    NULL, "Of the subscription.")                       \
    F(BOOL,   no_local, "false",           NULL, "v5: not what this client published itself.") \
    F(BOOL,   retain_as_published, "true", NULL, "v5: keeps the retain flag.")
struct mqtt_source {
    MQTT_SOURCE(CONF_SECTION_FIELD)
};
conf_schema_fn mqtt_source_schema;

struct lane {
    struct mqtt_link *link;         /* NULL: nobody has needed it yet */
    /* an action's */
    uint32_t          under_way;
    uint64_t          until_ms;     /* the next answer comes by then */
    /* a source's */
    bool              asked;        /* to subscribe: the answer is due */
    uint8_t          *received;     /* a bit for each QoS 2 message that is not released */
    struct buffer     acks;         /* due when the rules have the messages */
};

struct pool {
    const struct connector_place *place;
    const struct mqtt_server     *server;
    struct tls_files              tls;
    struct mqtt_names             names;
    struct text_template         *topic, *qos, *retain, *payload;
    struct lane                  *lanes;
    size_t                        count;
    bool                          careful;    /* the other broker has refused some: one of each key at a time, for their order */
    /* a source's, since it settled last */
    unsigned                      gathered;
    size_t                        gathered_bytes;
};

/* Until one of those that wait for something has heard something. */
bool mqtt_pool_wait(const struct pool *p, uint64_t until_ms);

/* ---- mqtt_receive.c ---- */

/* The answer comes among the messages that the session has kept: mqtt_pool_receive() sees it. */
MUST_USE enum status mqtt_pool_subscribe(const struct pool *p, struct lane *x);
MUST_USE enum status mqtt_pool_subscribed(struct lane *x, struct view body);
/* struct connector_type.is_ready: every subscription was acknowledged. */
bool mqtt_pool_is_ready(const void *link);
/* struct connector_type.receive; back as soon as that is so. */
bool mqtt_pool_receive(void *link, struct inflow *to, char *error, size_t error_size);
