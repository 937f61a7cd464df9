/*
 * decode.c - packet bodies to structs.
 *
 * Each decoder reads its packet from front to back with a cursor, asks once
 * whether the bytes sufficed, and then checks what was read, in the order in
 * which the standard would have it reported.
 */
#include "broker/lib/base/cursor.h"
#include "broker/lib/mqtt/packet.h"
#include "broker/lib/mqtt/topic.h"
#include "broker/lib/mqtt/utf8.h"

#define BIT(type) (1u << PACKET_##type)

/* The low nibble each type must have [MQTT-2.1.3-1]; PUBLISH has flags of its own. */
static const uint8_t flag_nibbles[16] = {
    [PACKET_PUBREL] = 2,         /* [MQTT-3.6.1-1] */
    [PACKET_SUBSCRIBE] = 2,      /* [MQTT-3.8.1-1] */
    [PACKET_UNSUBSCRIBE] = 2,    /* [MQTT-3.10.1-1] */
};

bool packet_flags_valid(uint8_t type, uint8_t flags)
{
    if (type == PACKET_PUBLISH)
        return (flags & 0x06) != 0x06;    /* [MQTT-3.3.1-4] */
    return type > PACKET_NONE && type <= PACKET_AUTH && flags == flag_nibbles[type];
}

bool packet_flags_allowed(uint8_t type, uint8_t flags, uint8_t version)
{
    if (version == MQTT_3_1 && type != PACKET_PUBLISH && type <= PACKET_AUTH)
        flags &= flag_nibbles[type] ? 0x06 : 0;
    return packet_flags_valid(type, flags);
}

/* ---- reason codes a peer may send, by packet type ---- */

static const struct reason_place {
    uint8_t  code;
    uint32_t in;    /* bit per packet type; DISCONNECT: from a client */
} reason_places[] = {
    { RC_SUCCESS, BIT(PUBACK) | BIT(PUBREC) | BIT(PUBREL) | BIT(PUBCOMP) | BIT(DISCONNECT) | BIT(AUTH) },
    { RC_DISCONNECT_WITH_WILL, BIT(DISCONNECT) },
    { RC_NO_MATCHING_SUBSCRIBERS, BIT(PUBACK) | BIT(PUBREC) },
    { RC_CONTINUE_AUTHENTICATION, BIT(AUTH) },
    { RC_RE_AUTHENTICATE, BIT(AUTH) },
    { RC_UNSPECIFIED_ERROR, BIT(PUBACK) | BIT(PUBREC) | BIT(DISCONNECT) },
    { RC_MALFORMED_PACKET, BIT(DISCONNECT) },
    { RC_PROTOCOL_ERROR, BIT(DISCONNECT) },
    { RC_IMPLEMENTATION_SPECIFIC_ERROR, BIT(PUBACK) | BIT(PUBREC) | BIT(DISCONNECT) },
    { RC_NOT_AUTHORIZED, BIT(PUBACK) | BIT(PUBREC) },
    { RC_TOPIC_NAME_INVALID, BIT(PUBACK) | BIT(PUBREC) | BIT(DISCONNECT) },
    { RC_PACKET_IDENTIFIER_INUSE, BIT(PUBACK) | BIT(PUBREC) },
    { RC_PACKET_IDENTIFIER_NOT_FOUND, BIT(PUBREL) | BIT(PUBCOMP) },
    { RC_RECEIVE_MAXIMUM_EXCEEDED, BIT(DISCONNECT) },
    { RC_TOPIC_ALIAS_INVALID, BIT(DISCONNECT) },
    { RC_PACKET_TOO_LARGE, BIT(DISCONNECT) },
    { RC_MESSAGE_RATE_TOO_HIGH, BIT(DISCONNECT) },
    { RC_QUOTA_EXCEEDED, BIT(PUBACK) | BIT(PUBREC) | BIT(DISCONNECT) },
    { RC_ADMINISTRATIVE_ACTION, BIT(DISCONNECT) },
    { RC_PAYLOAD_FORMAT_INVALID, BIT(PUBACK) | BIT(PUBREC) | BIT(DISCONNECT) },
};

static bool reason_allowed(uint8_t type, uint8_t code)
{
    if (code == RC_SUCCESS)
        return true;
    for (size_t i = 0; i < ARRAY_LEN(reason_places); i++)
        if (reason_places[i].code == code)
            return (reason_places[i].in >> type) & 1u;
    return false;
}

/* ---- pieces ---- */

static inline struct view rest_of(const struct cursor *c)
{
    return (struct view){ (const char *)c->p, cursor_left(c) };
}

/* The property list where the cursor stands; the cursor moves behind it. */
static enum mqtt_reason read_props(struct cursor *c, unsigned where, bool strict, struct props *out)
{
    struct view      rest = rest_of(c);
    enum mqtt_reason rc;

    if (cursor_failed(c))
        return RC_MALFORMED_PACKET;
    rc = props_decode(&rest, where, strict, out);
    if (rc == RC_SUCCESS)
        c->p = c->end - rest.len;
    return rc;
}

/* For a packet that has no list: what props_decode() leaves for an empty one. */
static void props_none(struct props *out)
{
    struct view      empty = { "", 1 };    /* a length of zero */
    enum mqtt_reason rc = props_decode(&empty, PACKET_PUBLISH, false, out);

    assert(rc == RC_SUCCESS);
    (void)rc;
}

/* Response Topic: a Topic Name without wildcards [MQTT-3.3.2-14]. */
static bool response_topic_valid(const struct props *p)
{
    return !props_has(p, PROP_RESPONSE_TOPIC) || topic_name_valid(p->response_topic);
}

/* Authentication Data without a method is a Protocol Error (3.1.2.11.10, 3.2.2.3.18). */
static bool auth_props_valid(const struct props *p)
{
    return !props_has(p, PROP_AUTH_DATA) || props_has(p, PROP_AUTH_METHOD);
}

/* ---- CONNECT ---- */

enum connect_flags {
    CONNECT_RESERVED = 0x01,
    CONNECT_CLEAN_START = 0x02,
    CONNECT_WILL = 0x04,
    CONNECT_WILL_QOS = 0x18,
    CONNECT_WILL_RETAIN = 0x20,
    CONNECT_PASSWORD = 0x40,
    CONNECT_USERNAME = 0x80,
};

static enum mqtt_reason read_protocol(struct cursor *c, struct connect *out)
{
    uint8_t level;

    out->protocol_name = read_lv(c);
    level = read_u8(c);
    if (cursor_failed(c))
        return RC_MALFORMED_PACKET;
    out->bridge = level & 0x80;
    level &= 0x7f;

    if (view_eq(out->protocol_name, VIEW("MQTT"))) {
        out->version = level < MQTT_5_0 ? MQTT_3_1_1 : MQTT_5_0;
        return level == out->version ? RC_SUCCESS : RC_UNSUPPORTED_PROTOCOL_VERSION;    /* [MQTT-3.1.2-2] */
    }
    if (view_eq(out->protocol_name, VIEW("MQIsdp"))) {
        out->version = MQTT_3_1;
        return level == MQTT_3_1 ? RC_SUCCESS : RC_UNSUPPORTED_PROTOCOL_VERSION;
    }
    return RC_UNSUPPORTED_PROTOCOL_VERSION;    /* [MQTT-3.1.2-1] */
}

static enum mqtt_reason check_connect_flags(uint8_t flags, uint8_t version, bool strict)
{
    if (version == MQTT_3_1) /* it does not use these bits, and sets no value for them */
        flags &= (uint8_t) ~(CONNECT_RESERVED | (flags & CONNECT_WILL ? 0 : CONNECT_WILL_QOS | CONNECT_WILL_RETAIN));
    if (flags & CONNECT_RESERVED)    /* [MQTT-3.1.2-3] */
        return RC_MALFORMED_PACKET;
    if (!(flags & CONNECT_WILL) && (flags & (CONNECT_WILL_QOS | CONNECT_WILL_RETAIN)))
        return RC_MALFORMED_PACKET;    /* [MQTT-3.1.2-11], [MQTT-3.1.2-13] */
    if ((flags & CONNECT_WILL_QOS) == CONNECT_WILL_QOS)    /* [MQTT-3.1.2-12] */
        return RC_MALFORMED_PACKET;
    if (strict && version < MQTT_5_0 && (flags & CONNECT_PASSWORD) && !(flags & CONNECT_USERNAME))
        return RC_MALFORMED_PACKET;    /* [MQTT311-3.1.2-22] */
    return RC_SUCCESS;
}

static enum mqtt_reason read_will(struct cursor *c, uint8_t flags, uint8_t version, bool strict,
                                  struct connect_will *will)
{
    will->present = flags & CONNECT_WILL;
    if (!will->present)
        return RC_SUCCESS;
    will->qos = (uint8_t)((flags & CONNECT_WILL_QOS) >> 3);
    will->retain = flags & CONNECT_WILL_RETAIN;
    if (version == MQTT_5_0) {
        enum mqtt_reason rc = read_props(c, PROPS_IN_WILL, strict, &will->props);

        if (rc != RC_SUCCESS)
            return rc;
        if (!response_topic_valid(&will->props))
            return RC_PROTOCOL_ERROR;
    }
    will->topic = read_lv(c);
    will->payload = read_lv(c);
    return RC_SUCCESS;
}

static enum mqtt_reason check_connect_strings(const struct connect *out, bool strict)
{
    if (!utf8_valid(out->client_id, strict))    /* [MQTT-3.1.3-4] */
        return RC_MALFORMED_PACKET;
    if (!utf8_valid(out->username, strict))    /* [MQTT-3.1.3-12] */
        return RC_MALFORMED_PACKET;
    if (!out->will.present)
        return RC_SUCCESS;
    switch (utf8_check_topic(out->will.topic, strict)) {
    case UTF8_ILL_FORMED:    /* [MQTT-3.1.3-11] */
        return RC_MALFORMED_PACKET;
    case UTF8_WILDCARD:
        return RC_TOPIC_NAME_INVALID;
    case UTF8_TOPIC_OK:
        break;
    }
    return out->will.topic.len ? RC_SUCCESS : RC_TOPIC_NAME_INVALID;    /* [MQTT-4.7.3-1] */
}

enum mqtt_reason decode_connect(struct view body, bool strict, struct connect *out)
{
    struct cursor    c = cursor_of(body);
    uint8_t          flags;
    enum mqtt_reason rc;

    *out = (struct connect){ 0 };
    props_none(&out->props);
    props_none(&out->will.props);
    rc = read_protocol(&c, out);
    if (rc != RC_SUCCESS)
        return rc;

    flags = read_u8(&c);
    rc = check_connect_flags(flags, out->version, strict);
    if (rc != RC_SUCCESS)
        return rc;
    out->clean_start = flags & CONNECT_CLEAN_START;
    out->keep_alive_s = read_u16(&c);
    if (out->version == MQTT_5_0) {
        rc = read_props(&c, PACKET_CONNECT, strict, &out->props);
        if (rc != RC_SUCCESS)
            return rc;
        if (!auth_props_valid(&out->props))
            return RC_PROTOCOL_ERROR;
    }

    out->client_id = read_lv(&c);    /* [MQTT-3.1.3-1], [MQTT-3.1.3-3] */
    rc = read_will(&c, flags, out->version, strict, &out->will);
    if (rc != RC_SUCCESS)
        return rc;
    /* In 3.1 the Remaining Length takes precedence over these two flags. */
    out->has_username = (flags & CONNECT_USERNAME) && (out->version != MQTT_3_1 || cursor_left(&c) > 0);
    if (out->has_username)    /* [MQTT-3.1.2-16], [MQTT-3.1.2-17] */
        out->username = read_lv(&c);
    out->has_password = (flags & CONNECT_PASSWORD) && (out->version != MQTT_3_1 || cursor_left(&c) > 0);
    if (out->has_password)    /* [MQTT-3.1.2-18], [MQTT-3.1.2-19] */
        out->password = read_lv(&c);
    if (cursor_failed(&c) || cursor_left(&c) > 0)
        return RC_MALFORMED_PACKET;
    return check_connect_strings(out, strict);
}

/* ---- PUBLISH ---- */

/* The v5 part behind the packet id; an empty list is one byte and one comparison. */
static enum mqtt_reason read_publish_props(struct cursor *c, bool strict, bool from_server, struct props *props)
{
    enum mqtt_reason rc;

    if (LIKELY(cursor_left(c) > 0 && *c->p == 0)) {
        c->p++;
        return RC_SUCCESS;
    }
    rc = read_props(c, PACKET_PUBLISH, strict, props);
    if (rc != RC_SUCCESS)
        return rc;
    if (props_has(props, PROP_TOPIC_ALIAS) && props->topic_alias == 0)    /* [MQTT-3.3.2-8] */
        return RC_TOPIC_ALIAS_INVALID;
    if (props_has(props, PROP_SUBSCRIPTION_ID) && !from_server)    /* [MQTT-3.3.4-6] */
        return RC_PROTOCOL_ERROR;
    if (!response_topic_valid(props))
        return RC_PROTOCOL_ERROR;
    return RC_SUCCESS;
}

static enum mqtt_reason no_topic(uint8_t version, const struct props *props)
{
    if (version < MQTT_5_0)
        return RC_TOPIC_NAME_INVALID;    /* [MQTT-4.7.3-1] */
    return props_has(props, PROP_TOPIC_ALIAS) ? RC_SUCCESS : RC_PROTOCOL_ERROR;
}

static inline __attribute__((always_inline)) enum mqtt_reason read_publish(struct view body, uint8_t flags,
                                                                           uint8_t version, bool strict,
                                                                           bool from_server, struct publish *out)
{
    struct cursor c = cursor_of(body);
    uint8_t       qos = (flags >> 1) & 3;

    if (UNLIKELY(qos == 3))    /* [MQTT-3.3.1-4] */
        return RC_MALFORMED_PACKET;
    out->dup = flags & 8;
    out->qos = qos;
    out->retain = flags & 1;
    if (UNLIKELY(qos == 0 && out->dup)) {    /* [MQTT-3.3.1-2] */
        if (strict && version != MQTT_3_1)
            return RC_MALFORMED_PACKET;
        out->dup = false;
    }

    out->topic = read_lv(&c);    /* [MQTT-3.3.2-1] */
    out->packet_id = qos ? read_u16(&c) : 0;    /* [MQTT-2.2.1-2] */
    if (UNLIKELY(cursor_failed(&c)))
        return RC_MALFORMED_PACKET;
    if (UNLIKELY(strict && qos && out->packet_id == 0))    /* [MQTT-2.2.1-3] */
        return RC_MALFORMED_PACKET;
    out->props.seen = 0;
    out->props.raw = (struct view){ (const char *)c.p, 0 };
    if (version == MQTT_5_0) {
        enum mqtt_reason rc = read_publish_props(&c, strict, from_server, &out->props);

        if (UNLIKELY(rc != RC_SUCCESS))
            return rc;
    }
    out->payload = rest_of(&c);
    if (UNLIKELY(out->topic.len == 0))
        return no_topic(version, &out->props);
    switch (utf8_check_topic(out->topic, strict)) {
    case UTF8_TOPIC_OK:
        return RC_SUCCESS;
    case UTF8_WILDCARD:    /* [MQTT-3.3.2-2] */
        return RC_TOPIC_NAME_INVALID;
    case UTF8_ILL_FORMED:
        break;
    }
    return RC_MALFORMED_PACKET;
}

enum mqtt_reason decode_publish(struct view body, uint8_t flags, uint8_t version, bool strict, struct publish *out)
{
    return read_publish(body, flags, version, strict, false, out);
}

enum mqtt_reason decode_publish_from_server(struct view body, uint8_t flags, uint8_t version, bool strict,
                                            struct publish *out)
{
    return read_publish(body, flags, version, strict, true, out);
}

/* ---- acknowledgements ---- */

enum mqtt_reason decode_ack(uint8_t type, struct view body, uint8_t version, bool strict, struct ack *out)
{
    struct cursor c = cursor_of(body);

    assert(type >= PACKET_PUBACK && type <= PACKET_PUBCOMP);
    out->packet_id = read_u16(&c);
    out->reason = RC_SUCCESS;    /* may be left out (3.4.2.1) */
    if (UNLIKELY(cursor_failed(&c) || (strict && out->packet_id == 0)))    /* [MQTT-2.2.1-3] */
        return RC_MALFORMED_PACKET;
    if (LIKELY(cursor_left(&c) == 0)) {
        out->props.seen = 0;
        out->props.raw = rest_of(&c);
        return RC_SUCCESS;
    }
    if (version < MQTT_5_0)
        return RC_MALFORMED_PACKET;

    out->reason = read_u8(&c);
    if (cursor_left(&c) > 0) {
        enum mqtt_reason rc = read_props(&c, type, strict, &out->props);

        if (rc != RC_SUCCESS)
            return rc;
    } else {
        out->props.seen = 0;
        out->props.raw = rest_of(&c);
    }
    if (cursor_left(&c) > 0)
        return RC_MALFORMED_PACKET;
    /* [MQTT-3.4.2-1], [MQTT-3.5.2-1], [MQTT-3.6.2-1], [MQTT-3.7.2-1]; EMQX takes any code. */
    if (strict && !reason_allowed(type, out->reason))
        return RC_PROTOCOL_ERROR;
    return RC_SUCCESS;
}

/* ---- SUBSCRIBE, UNSUBSCRIBE ---- */

enum subscribe_options {
    SUBSCRIBE_QOS = 0x03,
    SUBSCRIBE_NO_LOCAL = 0x04,
    SUBSCRIBE_AS_PUBLISHED = 0x08,
    SUBSCRIBE_RETAIN_HANDLING = 0x30,
    SUBSCRIBE_RESERVED = 0xc0,
};

static enum mqtt_reason check_subscribe_options(uint8_t options, uint8_t version)
{
    if (version < MQTT_5_0)    /* only the QoS, and that no more than 2 [MQTT311-3.8.3-4] */
        return options <= 2 ? RC_SUCCESS : RC_MALFORMED_PACKET;
    if (options & SUBSCRIBE_RESERVED)    /* [MQTT-3.8.3-5] */
        return RC_MALFORMED_PACKET;
    if ((options & SUBSCRIBE_QOS) == 3 || (options & SUBSCRIBE_RETAIN_HANDLING) == SUBSCRIBE_RETAIN_HANDLING)
        return RC_PROTOCOL_ERROR;    /* 3.8.3.1 */
    return RC_SUCCESS;
}

/* Packet id, and in v5 the properties: how SUBSCRIBE, UNSUBSCRIBE and their answers begin. */
static enum mqtt_reason read_id_and_props(struct cursor *c, uint8_t type, uint8_t version, bool strict,
                                          uint16_t *packet_id, struct props *props)
{
    *packet_id = read_u16(c);
    if (cursor_failed(c) || (strict && *packet_id == 0))    /* [MQTT-2.2.1-3] */
        return RC_MALFORMED_PACKET;
    if (version == MQTT_5_0)
        return read_props(c, type, strict, props);
    props_none(props);
    return RC_SUCCESS;
}

enum mqtt_reason decode_subscribe(struct view body, uint8_t version, bool strict, struct subscribe *out)
{
    struct cursor    c = cursor_of(body);
    enum mqtt_reason rc = read_id_and_props(&c, PACKET_SUBSCRIBE, version, strict, &out->packet_id, &out->props);

    if (rc != RC_SUCCESS)
        return rc;
    out->filters = rest_of(&c);
    for (out->count = 0; cursor_left(&c) > 0; out->count++) {
        struct view filter = read_lv(&c);
        uint8_t     options = read_u8(&c);

        if (cursor_failed(&c) || !utf8_valid(filter, strict))    /* [MQTT-3.8.3-1] */
            return RC_MALFORMED_PACKET;
        rc = check_subscribe_options(options, version);
        if (rc != RC_SUCCESS)
            return rc;
    }
    return out->count ? RC_SUCCESS : RC_PROTOCOL_ERROR;    /* [MQTT-3.8.3-2] */
}

bool subscribe_next(struct view *filters, struct subscription_request *out)
{
    struct cursor c;
    uint8_t       options;

    if (filters->len == 0)
        return false;
    c = cursor_of(*filters);
    out->filter = read_lv(&c);
    options = read_u8(&c);
    if (cursor_failed(&c))    /* not a checked list */
        return false;
    out->qos = options & SUBSCRIBE_QOS;
    out->no_local = options & SUBSCRIBE_NO_LOCAL;
    out->retain_as_published = options & SUBSCRIBE_AS_PUBLISHED;
    out->retain_handling = (uint8_t)((options & SUBSCRIBE_RETAIN_HANDLING) >> 4);
    *filters = rest_of(&c);
    return true;
}

enum mqtt_reason decode_unsubscribe(struct view body, uint8_t version, bool strict, struct unsubscribe *out)
{
    struct cursor    c = cursor_of(body);
    enum mqtt_reason rc = read_id_and_props(&c, PACKET_UNSUBSCRIBE, version, strict, &out->packet_id, &out->props);

    if (rc != RC_SUCCESS)
        return rc;
    out->filters = rest_of(&c);
    for (out->count = 0; cursor_left(&c) > 0; out->count++) {
        struct view filter = read_lv(&c);

        if (cursor_failed(&c) || !utf8_valid(filter, strict))    /* [MQTT-3.10.3-1] */
            return RC_MALFORMED_PACKET;
    }
    return out->count ? RC_SUCCESS : RC_PROTOCOL_ERROR;    /* [MQTT-3.10.3-2] */
}

bool unsubscribe_next(struct view *filters, struct view *filter)
{
    struct cursor c;
    struct view   v;

    if (filters->len == 0)
        return false;
    c = cursor_of(*filters);
    v = read_lv(&c);
    if (cursor_failed(&c))    /* not a checked list */
        return false;
    *filter = v;
    *filters = rest_of(&c);
    return true;
}

/* ---- DISCONNECT, AUTH ---- */

static enum mqtt_reason read_reason_and_props(uint8_t type, struct view body, bool strict, struct disconnect *out)
{
    struct cursor c = cursor_of(body);

    out->reason = RC_SUCCESS;
    props_none(&out->props);
    if (cursor_left(&c) > 0)
        out->reason = read_u8(&c);
    if (cursor_left(&c) > 0) {
        enum mqtt_reason rc = read_props(&c, type, strict, &out->props);

        if (rc != RC_SUCCESS)
            return rc;
    }
    return cursor_left(&c) ? RC_MALFORMED_PACKET : RC_SUCCESS;
}

enum mqtt_reason decode_disconnect(struct view body, uint8_t version, bool strict, struct disconnect *out)
{
    enum mqtt_reason rc;

    if (version < MQTT_5_0 && body.len > 0)
        return RC_MALFORMED_PACKET;
    rc = read_reason_and_props(PACKET_DISCONNECT, body, strict, out);
    if (rc != RC_SUCCESS)
        return rc;
    if (strict && !reason_allowed(PACKET_DISCONNECT, out->reason))    /* [MQTT-3.14.2-1]; EMQX takes any code */
        return RC_PROTOCOL_ERROR;
    return RC_SUCCESS;
}

enum mqtt_reason decode_auth(struct view body, bool strict, struct disconnect *out)
{
    enum mqtt_reason rc = read_reason_and_props(PACKET_AUTH, body, strict, out);

    if (rc != RC_SUCCESS)
        return rc;
    if (!reason_allowed(PACKET_AUTH, out->reason))    /* [MQTT-3.15.2-1] */
        return RC_PROTOCOL_ERROR;
    if (body.len > 0 && !props_has(&out->props, PROP_AUTH_METHOD))    /* 3.15.2.2.2 */
        return RC_PROTOCOL_ERROR;
    return RC_SUCCESS;
}

/* ---- what a server answers ---- */

enum mqtt_reason decode_connack(struct view body, uint8_t version, struct connack *out)
{
    struct cursor    c = cursor_of(body);
    uint8_t          flags = read_u8(&c);
    enum mqtt_reason rc;

    out->reason = read_u8(&c);
    out->session_present = flags & 1;
    props_none(&out->props);
    if (cursor_failed(&c) || (flags & ~1u))    /* [MQTT-3.2.2-1] */
        return RC_MALFORMED_PACKET;
    if (version == MQTT_5_0 && cursor_left(&c) > 0) {
        rc = read_props(&c, PACKET_CONNACK, false, &out->props);
        if (rc != RC_SUCCESS)
            return rc;
        if (!auth_props_valid(&out->props))
            return RC_PROTOCOL_ERROR;
    }
    if (cursor_left(&c) > 0)
        return RC_MALFORMED_PACKET;
    if (out->session_present && out->reason != 0)    /* [MQTT-3.2.2-6] */
        return RC_PROTOCOL_ERROR;
    return RC_SUCCESS;
}

enum mqtt_reason decode_suback(struct view body, uint8_t version, struct suback *out)
{
    struct cursor    c = cursor_of(body);
    enum mqtt_reason rc = read_id_and_props(&c, PACKET_SUBACK, version, false, &out->packet_id, &out->props);

    if (rc != RC_SUCCESS)
        return rc;
    out->codes = rest_of(&c);
    if (out->codes.len == 0 && version == MQTT_5_0)    /* an UNSUBACK of 3.x has none */
        return RC_PROTOCOL_ERROR;
    return RC_SUCCESS;
}
