#pragma once
/*
 * message_limits.h - checks a message against the limits of a zone. The function is pure, and inline for the path of a PUBLISH.
 */
#include "broker/core/routing/drop.h"
#include "broker/lib/mqtt/reason_code.h"
#include "broker/lib/mqtt/topic.h"
#include "conf/settings/conf.h"

/* A field that the caller leaves zero passes every limit, and costs nothing. */
struct message_facts {
    uint64_t    size_bytes;
    struct view topic;
    uint8_t     qos;
    bool        retain;
};

struct limit_verdict {
    enum mqtt_reason code; /* RC_SUCCESS: the message is within the limits */
    enum drop_reason drop;
};

/* The first limit that the message exceeds, in the order of its facts. */
static inline struct limit_verdict message_limits_check(const struct conf_mqtt *zone, struct message_facts m)
{
    if (m.size_bytes > zone->max_packet_size)
        return (struct limit_verdict){ RC_QUOTA_EXCEEDED, DROPPED_TOO_LARGE };
    /* A topic of n bytes has at most n + 1 levels. */
    if (m.topic.len > 0 && m.topic.len >= zone->max_topic_levels && topic_levels(m.topic) > zone->max_topic_levels)
        return (struct limit_verdict){ RC_TOPIC_NAME_INVALID, DROPPED_TOO_MANY_LEVELS };
    if (m.qos > zone->max_qos_allowed) /* [MQTT-3.2.2-11], [MQTT-3.2.2-12] */
        return (struct limit_verdict){ RC_QOS_NOT_SUPPORTED, DROPPED_QOS_NOT_SUPPORTED };
    if (m.retain && !zone->retain_available) /* [MQTT-3.2.2-13], [MQTT-3.2.2-14] */
        return (struct limit_verdict){ RC_RETAIN_NOT_SUPPORTED, DROPPED_RETAIN_NOT_SUPPORTED };
    return (struct limit_verdict){ RC_SUCCESS, DROPPED_UNSPECIFIED };
}
