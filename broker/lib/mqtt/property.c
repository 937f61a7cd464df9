/*
 * property.c - the property table and the loops over it (section 2.2.2).
 *
 * Decoder, writers and the fuzz target read the same rows. A value goes to its
 * field of struct props through `fields`, which has a row for each property
 * that may stand once.
 */
#include "broker/lib/mqtt/property.h"

#include "broker/lib/base/cursor.h"
#include "broker/lib/mqtt/packet.h"
#include "broker/lib/mqtt/utf8.h"

#define IN(packet)  (1u << PACKET_##packet)
#define IN_WILL     (1u << PROPS_IN_WILL)
#define IN_ACKS     (IN(PUBACK) | IN(PUBREC) | IN(PUBREL) | IN(PUBCOMP))
#define IN_MESSAGE  (IN(PUBLISH) | IN_WILL)
#define IN_AUTHS    (IN(CONNECT) | IN(CONNACK) | IN(AUTH))
#define IN_REPLIES  (IN(CONNACK) | IN_ACKS | IN(SUBACK) | IN(UNSUBACK) | IN(DISCONNECT) | IN(AUTH))
#define IN_ALL      (IN_REPLIES | IN(CONNECT) | IN_MESSAGE | IN(SUBSCRIBE) | IN(UNSUBSCRIBE))

/* clang-format off: one row a line */
const struct property_info property_table[PROP_MAX + 1] = {
    /* id      name                                 type         allowed in                                   repeats      min max */
    [0x01] = { "Payload-Format-Indicator",          PROP_BYTE,   IN_MESSAGE,                                  0,           0,  1 },
    [0x02] = { "Message-Expiry-Interval",           PROP_U32,    IN_MESSAGE,                                  0,           0,  0 },
    [0x03] = { "Content-Type",                      PROP_STRING, IN_MESSAGE,                                  0,           0,  0 },
    [0x08] = { "Response-Topic",                    PROP_STRING, IN_MESSAGE,                                  0,           0,  0 },
    [0x09] = { "Correlation-Data",                  PROP_BINARY, IN_MESSAGE,                                  0,           0,  0 },
    [0x0B] = { "Subscription-Identifier",           PROP_VARINT, IN(PUBLISH) | IN(SUBSCRIBE),                 IN(PUBLISH), 1,  0 },
    [0x11] = { "Session-Expiry-Interval",           PROP_U32,    IN(CONNECT) | IN(CONNACK) | IN(DISCONNECT),  0,           0,  0 },
    [0x12] = { "Assigned-Client-Identifier",        PROP_STRING, IN(CONNACK),                                 0,           0,  0 },
    [0x13] = { "Server-Keep-Alive",                 PROP_U16,    IN(CONNACK),                                 0,           0,  0 },
    [0x15] = { "Authentication-Method",             PROP_STRING, IN_AUTHS,                                    0,           0,  0 },
    [0x16] = { "Authentication-Data",               PROP_BINARY, IN_AUTHS,                                    0,           0,  0 },
    [0x17] = { "Request-Problem-Information",       PROP_BYTE,   IN(CONNECT),                                 0,           0,  1 },
    [0x18] = { "Will-Delay-Interval",               PROP_U32,    IN_WILL,                                     0,           0,  0 },
    [0x19] = { "Request-Response-Information",      PROP_BYTE,   IN(CONNECT),                                 0,           0,  1 },
    [0x1A] = { "Response-Information",              PROP_STRING, IN(CONNACK),                                 0,           0,  0 },
    [0x1C] = { "Server-Reference",                  PROP_STRING, IN(CONNACK) | IN(DISCONNECT),                0,           0,  0 },
    [0x1F] = { "Reason-String",                     PROP_STRING, IN_REPLIES,                                  0,           0,  0 },
    [0x21] = { "Receive-Maximum",                   PROP_U16,    IN(CONNECT) | IN(CONNACK),                   0,           1,  0 },
    [0x22] = { "Topic-Alias-Maximum",               PROP_U16,    IN(CONNECT) | IN(CONNACK),                   0,           0,  0 },
    [0x23] = { "Topic-Alias",                       PROP_U16,    IN(PUBLISH),                                 0,           0,  0 },    /* 0: decode_publish() */
    [0x24] = { "Maximum-QoS",                       PROP_BYTE,   IN(CONNACK),                                 0,           0,  1 },
    [0x25] = { "Retain-Available",                  PROP_BYTE,   IN(CONNACK),                                 0,           0,  1 },
    [0x26] = { "User-Property",                     PROP_PAIR,   IN_ALL,                                      IN_ALL,      0,  0 },
    [0x27] = { "Maximum-Packet-Size",               PROP_U32,    IN(CONNECT) | IN(CONNACK),                   0,           1,  0 },
    [0x28] = { "Wildcard-Subscription-Available",   PROP_BYTE,   IN(CONNACK),                                 0,           0,  1 },
    [0x29] = { "Subscription-Identifier-Available", PROP_BYTE,   IN(CONNACK),                                 0,           0,  1 },
    [0x2A] = { "Shared-Subscription-Available",     PROP_BYTE,   IN(CONNACK),                                 0,           0,  1 },
};
/* clang-format on */

#define FIELD(member) { offsetof(struct props, member), sizeof(((struct props *)NULL)->member) }

static const struct {
    uint16_t offset;
    uint16_t size;    /* of the number; sizeof(struct view) for the rest; 0: found through props_next() only */
} fields[PROP_MAX + 1] = {
    [PROP_PAYLOAD_FORMAT] = FIELD(payload_format),
    [PROP_MESSAGE_EXPIRY] = FIELD(message_expiry_s),
    [PROP_CONTENT_TYPE] = FIELD(content_type),
    [PROP_RESPONSE_TOPIC] = FIELD(response_topic),
    [PROP_CORRELATION_DATA] = FIELD(correlation_data),
    [PROP_SUBSCRIPTION_ID] = FIELD(subscription_id),
    [PROP_SESSION_EXPIRY] = FIELD(session_expiry_s),
    [PROP_ASSIGNED_CLIENT_ID] = FIELD(assigned_client_id),
    [PROP_SERVER_KEEP_ALIVE] = FIELD(server_keep_alive_s),
    [PROP_AUTH_METHOD] = FIELD(auth_method),
    [PROP_AUTH_DATA] = FIELD(auth_data),
    [PROP_REQUEST_PROBLEM_INFO] = FIELD(request_problem_info),
    [PROP_WILL_DELAY] = FIELD(will_delay_s),
    [PROP_REQUEST_RESPONSE_INFO] = FIELD(request_response_info),
    [PROP_RESPONSE_INFO] = FIELD(response_info),
    [PROP_SERVER_REFERENCE] = FIELD(server_reference),
    [PROP_REASON_STRING] = FIELD(reason_string),
    [PROP_RECEIVE_MAXIMUM] = FIELD(receive_maximum),
    [PROP_TOPIC_ALIAS_MAXIMUM] = FIELD(topic_alias_maximum),
    [PROP_TOPIC_ALIAS] = FIELD(topic_alias),
    [PROP_MAXIMUM_QOS] = FIELD(maximum_qos),
    [PROP_RETAIN_AVAILABLE] = FIELD(retain_available),
    [PROP_MAXIMUM_PACKET_SIZE] = FIELD(maximum_packet_size),
    [PROP_WILDCARD_AVAILABLE] = FIELD(wildcard_available),
    [PROP_SUBSCRIPTION_ID_AVAILABLE] = FIELD(subscription_id_available),
    [PROP_SHARED_AVAILABLE] = FIELD(shared_available),
};

/* What an absent property means (3.1.2.11, 3.2.2.3). */
static const struct props absent = {
    .receive_maximum = 65535,
    .request_problem_info = 1,
    .maximum_qos = 2,
    .retain_available = 1,
    .wildcard_available = 1,
    .subscription_id_available = 1,
    .shared_available = 1,
};

#define BIT(id) (UINT64_C(1) << (id))

/* [MQTT-3.3.2-4], [MQTT-3.3.2-15..18], [MQTT-3.3.2-20]: on to the subscriber unaltered. */
#define FORWARDABLE                                                                               \
    (BIT(PROP_PAYLOAD_FORMAT) | BIT(PROP_CONTENT_TYPE) | BIT(PROP_RESPONSE_TOPIC) | BIT(PROP_CORRELATION_DATA) | \
     BIT(PROP_USER_PROPERTY))

/* ---- reading ---- */

static void read_value(struct cursor *c, enum property_type type, struct property *out)
{
    out->number = 0;
    out->value = out->second = VIEW("");
    switch (type) {
    case PROP_BYTE:
        out->number = read_u8(c);
        break;
    case PROP_U16:
        out->number = read_u16(c);
        break;
    case PROP_U32:
        out->number = read_u32(c);
        break;
    case PROP_VARINT:
        out->number = read_varint(c);
        break;
    case PROP_STRING:
    case PROP_BINARY:
        out->value = read_lv(c);
        break;
    case PROP_PAIR:
        out->value = read_lv(c);
        out->second = read_lv(c);
        break;
    case PROP_NONE:
        c->failed = true;
        c->p = c->end;
        break;
    }
}

/* Unknown identifiers have type PROP_NONE and fail the cursor. */
static void read_property(struct cursor *c, struct property *out)
{
    const uint8_t *start = c->p;
    uint32_t       id = read_varint(c);

    out->id = (uint8_t)(id <= PROP_MAX ? id : 0);
    read_value(c, property_table[out->id].type, out);
    out->encoded = (struct view){ (const char *)start, (size_t)(c->p - start) };
}

static bool strings_valid(const struct property_info *info, const struct property *p, bool strict)
{
    if (info->type == PROP_STRING)
        return utf8_valid(p->value, strict);
    if (info->type == PROP_PAIR)
        return utf8_valid(p->value, strict) && utf8_valid(p->second, strict);
    return true;
}

static bool number_in_range(const struct property_info *info, uint32_t number)
{
    return number >= info->min && (info->max == 0 || number <= info->max);
}

static bool is_number(enum property_type type)
{
    return type >= PROP_BYTE && type <= PROP_VARINT;
}

static void store(struct props *out, const struct property *p)
{
    char    *field = (char *)out + fields[p->id].offset;
    uint8_t  n8 = (uint8_t)p->number;
    uint16_t n16 = (uint16_t)p->number;

    switch (fields[p->id].size) {
    case sizeof(uint8_t):
        memcpy(field, &n8, sizeof(n8));
        break;
    case sizeof(uint16_t):
        memcpy(field, &n16, sizeof(n16));
        break;
    case sizeof(uint32_t):
        memcpy(field, &p->number, sizeof(p->number));
        break;
    case sizeof(struct view):
        memcpy(field, &p->value, sizeof(p->value));
        break;
    default:
        break;
    }
}

static enum mqtt_reason take(struct cursor *list, uint32_t place, bool strict, struct props *out)
{
    const struct property_info *info;
    struct property             p;

    read_property(list, &p);
    info = &property_table[p.id];
    if (cursor_failed(list) || !(info->in & place))    /* unknown, cut off, or not for this packet: 2.2.2.2 */
        return RC_MALFORMED_PACKET;
    if (!strings_valid(info, &p, strict))    /* [MQTT-1.5.4-1], [MQTT-1.5.4-2], [MQTT-1.5.7-1] */
        return RC_MALFORMED_PACKET;
    if (is_number(info->type) && !number_in_range(info, p.number))
        return RC_PROTOCOL_ERROR;
    if (props_has(out, (enum property_id)p.id)) {
        if (!(info->repeats & place))
            return RC_PROTOCOL_ERROR;
        return RC_SUCCESS;    /* the field keeps the first */
    }
    out->seen |= BIT(p.id);
    store(out, &p);
    return RC_SUCCESS;
}

enum mqtt_reason props_decode(struct view *rest, unsigned where, bool strict, struct props *out)
{
    struct cursor c = cursor_of(*rest);
    uint32_t      len = read_varint(&c);
    struct view   raw = read_bytes(&c, len);
    struct cursor list;

    assert(where <= PROPS_IN_WILL);
    *out = absent;
    if (cursor_failed(&c))
        return RC_MALFORMED_PACKET;
    out->raw = raw;
    for (list = cursor_of(raw); cursor_left(&list) > 0;) {
        enum mqtt_reason rc = take(&list, 1u << where, strict, out);

        if (rc != RC_SUCCESS)
            return rc;
    }
    *rest = (struct view){ (const char *)c.p, cursor_left(&c) };
    return RC_SUCCESS;
}

bool props_next(struct view *raw, struct property *out)
{
    struct cursor c;

    if (raw->len == 0)
        return false;
    c = cursor_of(*raw);
    read_property(&c, out);
    if (cursor_failed(&c))    /* not a checked list */
        return false;
    *raw = (struct view){ (const char *)c.p, cursor_left(&c) };
    return true;
}

/* ---- forwarding ---- */

bool props_all_forwardable(const struct props *p)
{
    return (p->seen & ~FORWARDABLE) == 0;
}

void props_forwardable(struct view raw, struct buffer *b)
{
    struct property p;

    while (props_next(&raw, &p))
        if (FORWARDABLE & BIT(p.id))
            buffer_append_view(b, p.encoded);    /* in their order [MQTT-3.3.2-18] */
}

/* ---- writing ---- */

static uint8_t *reserve(struct buffer *b, size_t n)
{
    return (uint8_t *)buffer_reserve(b, n);
}

void props_put_u8(struct buffer *b, enum property_id id, uint8_t v)
{
    uint8_t *p = reserve(b, 2);

    assert(property_table[id].type == PROP_BYTE);
    p[0] = (uint8_t)id;
    p[1] = v;
    buffer_commit(b, 2);
}

void props_put_u16(struct buffer *b, enum property_id id, uint16_t v)
{
    uint8_t *p = reserve(b, 3);

    assert(property_table[id].type == PROP_U16);
    p[0] = (uint8_t)id;
    p[1] = (uint8_t)(v >> 8);
    p[2] = (uint8_t)v;
    buffer_commit(b, 3);
}

void props_put_u32(struct buffer *b, enum property_id id, uint32_t v)
{
    uint8_t *p = reserve(b, 5);

    assert(property_table[id].type == PROP_U32);
    p[0] = (uint8_t)id;
    p[1] = (uint8_t)(v >> 24);
    p[2] = (uint8_t)(v >> 16);
    p[3] = (uint8_t)(v >> 8);
    p[4] = (uint8_t)v;
    buffer_commit(b, 5);
}

void props_put_varint(struct buffer *b, enum property_id id, uint32_t v)
{
    uint8_t *p = reserve(b, 5);

    assert(property_table[id].type == PROP_VARINT);
    p[0] = (uint8_t)id;
    buffer_commit(b, 1 + write_varint(p + 1, v));
}

static void put_lv(struct buffer *b, struct view v)
{
    uint8_t *p = reserve(b, 2 + v.len);

    assert(v.len <= UINT16_MAX);
    p[0] = (uint8_t)(v.len >> 8);
    p[1] = (uint8_t)v.len;
    if (v.len)
        memcpy(p + 2, v.p, v.len);
    buffer_commit(b, 2 + v.len);
}

void props_put_view(struct buffer *b, enum property_id id, struct view v)
{
    uint8_t byte = (uint8_t)id;

    assert(property_table[id].type == PROP_STRING || property_table[id].type == PROP_BINARY);
    buffer_append(b, &byte, 1);
    put_lv(b, v);
}

void props_put_pair(struct buffer *b, struct view name, struct view value)
{
    uint8_t byte = PROP_USER_PROPERTY;

    buffer_append(b, &byte, 1);
    put_lv(b, name);
    put_lv(b, value);
}
