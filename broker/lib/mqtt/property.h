#pragma once
/*
 * property.h - the MQTT 5.0 properties (section 2.2.2): one table, one loop.
 *
 * Decoding leaves a `struct props`: single values in fields, a bit per
 * property seen, and the raw run of bytes for walking user properties and
 * subscription identifiers in their order. Views point into the packet.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/view.h"
#include "broker/lib/mqtt/reason_code.h"

enum property_id {
    PROP_PAYLOAD_FORMAT = 0x01,
    PROP_MESSAGE_EXPIRY = 0x02,
    PROP_CONTENT_TYPE = 0x03,
    PROP_RESPONSE_TOPIC = 0x08,
    PROP_CORRELATION_DATA = 0x09,
    PROP_SUBSCRIPTION_ID = 0x0B,
    PROP_SESSION_EXPIRY = 0x11,
    PROP_ASSIGNED_CLIENT_ID = 0x12,
    PROP_SERVER_KEEP_ALIVE = 0x13,
    PROP_AUTH_METHOD = 0x15,
    PROP_AUTH_DATA = 0x16,
    PROP_REQUEST_PROBLEM_INFO = 0x17,
    PROP_WILL_DELAY = 0x18,
    PROP_REQUEST_RESPONSE_INFO = 0x19,
    PROP_RESPONSE_INFO = 0x1A,
    PROP_SERVER_REFERENCE = 0x1C,
    PROP_REASON_STRING = 0x1F,
    PROP_RECEIVE_MAXIMUM = 0x21,
    PROP_TOPIC_ALIAS_MAXIMUM = 0x22,
    PROP_TOPIC_ALIAS = 0x23,
    PROP_MAXIMUM_QOS = 0x24,
    PROP_RETAIN_AVAILABLE = 0x25,
    PROP_USER_PROPERTY = 0x26,
    PROP_MAXIMUM_PACKET_SIZE = 0x27,
    PROP_WILDCARD_AVAILABLE = 0x28,
    PROP_SUBSCRIPTION_ID_AVAILABLE = 0x29,
    PROP_SHARED_AVAILABLE = 0x2A,
    PROP_MAX = 0x2A,
};

enum property_type { PROP_NONE, PROP_BYTE, PROP_U16, PROP_U32, PROP_VARINT, PROP_STRING, PROP_BINARY, PROP_PAIR };

/* Where a property list stands: the packet types of packet.h, and the will's own list. */
#define PROPS_IN_WILL 16u

struct property_info {
    const char        *name;
    enum property_type type;
    uint32_t           in;         /* bit per packet type and PROPS_IN_WILL */
    uint32_t           repeats;    /* bit per packet type where it may stand more than once */
    uint32_t           min;
    uint32_t           max;        /* 0: whatever the type holds */
};

extern const struct property_info property_table[PROP_MAX + 1];

struct props {
    uint64_t    seen;    /* bit per enum property_id */
    struct view raw;     /* the list without its length */
    uint32_t    message_expiry_s;
    uint32_t    session_expiry_s;
    uint32_t    will_delay_s;
    uint32_t    maximum_packet_size;
    uint32_t    subscription_id;    /* the first; others by props_next() */
    uint16_t    receive_maximum;
    uint16_t    topic_alias_maximum;
    uint16_t    topic_alias;
    uint16_t    server_keep_alive_s;
    uint8_t     payload_format;
    uint8_t     request_problem_info;
    uint8_t     request_response_info;
    uint8_t     maximum_qos;
    uint8_t     retain_available;
    uint8_t     wildcard_available;
    uint8_t     subscription_id_available;
    uint8_t     shared_available;
    struct view content_type;
    struct view response_topic;
    struct view correlation_data;
    struct view auth_method;
    struct view auth_data;
    struct view reason_string;
    struct view assigned_client_id;
    struct view response_info;
    struct view server_reference;
};

static inline bool props_has(const struct props *p, enum property_id id)
{
    return (p->seen >> id) & 1u;
}

/* Decodes the property list at the front of *rest (length, then list) and moves
 * *rest behind it. `where` is a packet type or PROPS_IN_WILL. RC_SUCCESS,
 * RC_MALFORMED_PACKET (unknown id, wrong place, truncated, bad UTF-8) or
 * RC_PROTOCOL_ERROR (twice, value out of range) [MQTT-2.2.2.2]. Defaults of
 * absent properties are those of the standard (request_problem_info 1,
 * receive_maximum 65535, maximum_qos 2, availabilities 1).
 * strict: control characters in strings are malformed too. */
MUST_USE enum mqtt_reason props_decode(struct view *rest, unsigned where, bool strict, struct props *out);

/* One property of a decoded list, in its order. */
struct property {
    uint8_t     id;
    uint32_t    number;    /* BYTE, U16, U32, VARINT */
    struct view value;     /* STRING, BINARY, and the name of a PAIR */
    struct view second;    /* the value of a PAIR */
    struct view encoded;   /* the whole property as it lies on the wire */
};
/* Takes the next property off *raw (a checked list such as props.raw or
 * message_props()); false at the end. */
bool props_next(struct view *raw, struct property *out);

/* Writers append one encoded property to a buffer. */
void props_put_u8(struct buffer *b, enum property_id id, uint8_t v);
void props_put_u16(struct buffer *b, enum property_id id, uint16_t v);
void props_put_u32(struct buffer *b, enum property_id id, uint32_t v);
void props_put_varint(struct buffer *b, enum property_id id, uint32_t v);
void props_put_view(struct buffer *b, enum property_id id, struct view v);    /* strings and binary */
void props_put_pair(struct buffer *b, struct view name, struct view value);   /* User Property */

/* Appends to b those properties of a PUBLISH or will that travel on with the
 * message unaltered (payload format, content type, response topic,
 * correlation data, user properties) in their original order. */
void props_forwardable(struct view raw, struct buffer *b);
/* True when raw contains only forwardable properties, so that raw itself can be taken. */
bool props_all_forwardable(const struct props *p);
