#pragma once
/*
 * packet.h - MQTT Control Packets as structs; bytes to structs and back.
 *
 * No I/O, no threads, no memory of its own: decoded packets hold views into
 * the input; encoders append to a buffer. One set of functions serves 3.1,
 * 3.1.1 and 5.0 through a `version` argument.
 *
 *      packet_frame()      is there a whole packet, and may it be this large?
 *      decode_*()          its body -> struct; RC_SUCCESS or what to answer
 *      encode_*()          struct -> bytes
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/view.h"
#include "broker/lib/mqtt/property.h"
#include "broker/lib/mqtt/reason_code.h"

enum packet_type {
    PACKET_NONE = 0,
    PACKET_CONNECT = 1,
    PACKET_CONNACK = 2,
    PACKET_PUBLISH = 3,
    PACKET_PUBACK = 4,
    PACKET_PUBREC = 5,
    PACKET_PUBREL = 6,
    PACKET_PUBCOMP = 7,
    PACKET_SUBSCRIBE = 8,
    PACKET_SUBACK = 9,
    PACKET_UNSUBSCRIBE = 10,
    PACKET_UNSUBACK = 11,
    PACKET_PINGREQ = 12,
    PACKET_PINGRESP = 13,
    PACKET_DISCONNECT = 14,
    PACKET_AUTH = 15,
};

enum mqtt_version { MQTT_3_1 = 3, MQTT_3_1_1 = 4, MQTT_5_0 = 5 };

#define PACKET_REMAINING_MAX 268435455u
#define PACKET_HEADER_MAX    5u

const char *packet_name(uint8_t type);    /* "PUBLISH" */

/* ---- framing ---- */

enum frame_status {
    FRAME_OK,
    FRAME_PARTIAL,      /* more bytes are needed */
    FRAME_MALFORMED,    /* the remaining length has five bytes, or is padded [MQTT-1.5.5-1]; *out is zero */
    FRAME_TOO_LARGE,    /* over max_remaining; the length is in out->remaining */
};

struct frame {
    uint8_t  type;         /* enum packet_type, 0 is reserved */
    uint8_t  flags;        /* low nibble of the first byte */
    uint32_t header_len;   /* 2 to 5 */
    uint32_t remaining;    /* bytes of body */
};

/* Looks at the front of `in`. FRAME_PARTIAL with out->header_len > 0 when the
 * fixed header is there and only the body is not: then `remaining` is known.
 * Takes a Remaining Length that is not in its shortest form, which only 5.0 forbids. */
static inline enum frame_status packet_frame_padded(struct view in, uint32_t max_remaining, struct frame *out)
{
    const uint8_t *p = (const uint8_t *)in.p;
    uint32_t       remaining = 0;
    uint32_t       n = 1;

    *out = (struct frame){ 0 };
    if (in.len < 2)
        return FRAME_PARTIAL;
    for (unsigned shift = 0;; shift += 7, n++) {
        if (UNLIKELY(n > 4))    /* at most four bytes (1.5.5) */
            return FRAME_MALFORMED;
        if (UNLIKELY(n == in.len))
            return FRAME_PARTIAL;
        remaining |= (uint32_t)(p[n] & 0x7f) << shift;
        if (!(p[n] & 0x80))
            break;
    }
    *out = (struct frame){ p[0] >> 4, p[0] & 0x0f, n + 1, remaining };
    if (UNLIKELY(remaining > max_remaining))
        return FRAME_TOO_LARGE;
    return in.len - out->header_len >= remaining ? FRAME_OK : FRAME_PARTIAL;
}

static inline bool packet_length_is_padded(const struct frame *f)
{
    return f->header_len > 2 && f->remaining < 1u << (7 * (f->header_len - 2));
}

/* The same, but a padded Remaining Length is malformed [MQTT-1.5.5-1]. */
static inline enum frame_status packet_frame(struct view in, uint32_t max_remaining, struct frame *out)
{
    enum frame_status st = packet_frame_padded(in, max_remaining, out);

    if (LIKELY(!packet_length_is_padded(out)))
        return st;
    *out = (struct frame){ 0 };
    return FRAME_MALFORMED;
}

#define PACKET_FLAG_DUP 0x08u

/* Are the four flag bits legal for the type [MQTT-2.1.3-1]? PUBLISH: QoS 3 is not. */
bool packet_flags_valid(uint8_t type, uint8_t flags);
/* The same by the rules of one version: 3.1 sets DUP on a repeated PUBREL, SUBSCRIBE or UNSUBSCRIBE, and does not use the
 * other flags outside PUBLISH. */
bool packet_flags_allowed(uint8_t type, uint8_t flags, uint8_t version);

/* ---- decoding; `body` is the packet without its fixed header ---- */

struct connect_will {
    bool         present;
    bool         retain;
    uint8_t      qos;
    struct view  topic;
    struct view  payload;
    struct props props;
};

struct connect {
    struct view         protocol_name;
    uint8_t             version;         /* enum mqtt_version, bridge bit removed */
    bool                bridge;          /* 0x80 was set in the protocol level (mosquitto's convention) */
    bool                clean_start;
    bool                has_username;
    bool                has_password;
    uint16_t            keep_alive_s;
    struct view         client_id;
    struct view         username;
    struct view         password;
    struct connect_will will;
    struct props        props;
};

/*
 * Fills out->version as soon as it is known, so that a refusal can be written
 * in the client's dialect; out->version is 0 when not even that was readable.
 *   RC_UNSUPPORTED_PROTOCOL_VERSION  name known, level not [MQTT-3.1.2-2];
 *                                    out->version is the nearest one spoken
 *   RC_MALFORMED_PACKET, RC_PROTOCOL_ERROR
 *   RC_TOPIC_NAME_INVALID            will topic empty or with wildcards
 * An unknown protocol name gives RC_UNSUPPORTED_PROTOCOL_VERSION with version 0
 * [MQTT-3.1.2-1]. Not checked here: anything that needs configuration
 * (client id rules, will QoS allowed ...). Lax mode (strict false) accepts
 * control characters in strings and, for 3.x, a password without a user name.
 */
MUST_USE enum mqtt_reason decode_connect(struct view body, bool strict, struct connect *out);

struct publish {
    bool        dup;
    bool        retain;
    uint8_t     qos;
    uint16_t    packet_id;    /* 0 at QoS 0 */
    struct view topic;        /* may be empty in v5 when an alias is given */
    struct view payload;
    struct props props;       /* v5 only; .seen == 0 otherwise, and then the rest is not initialised but .raw */
};

/* Checks QoS bits, strict: DUP with QoS 0 [MQTT-3.3.1-2] and packet id 0; topic
 * UTF-8, wildcard characters in the topic (RC_TOPIC_NAME_INVALID), an empty
 * topic without an alias (RC_PROTOCOL_ERROR; v3: RC_TOPIC_NAME_INVALID), alias
 * 0 (RC_TOPIC_ALIAS_INVALID), a Subscription Identifier (RC_PROTOCOL_ERROR),
 * a Response Topic with wildcards (RC_PROTOCOL_ERROR). The hot path: no
 * property in the packet costs nothing. */
MUST_USE enum mqtt_reason decode_publish(struct view body, uint8_t flags, uint8_t version, bool strict,
                                         struct publish *out);
/* The same decoder for what a server sends to clients (Subscription Identifiers allowed); for loadtest and bridges. */
MUST_USE enum mqtt_reason decode_publish_from_server(struct view body, uint8_t flags, uint8_t version, bool strict,
                                                     struct publish *out);

/* PUBACK, PUBREC, PUBREL, PUBCOMP. Without properties only .seen and .raw of
 * props are set. strict: packet id 0 is malformed, a reason code not meant for
 * the type is RC_PROTOCOL_ERROR. */
struct ack {
    uint16_t     packet_id;
    uint8_t      reason;    /* v5; RC_SUCCESS when left out */
    struct props props;
};
MUST_USE enum mqtt_reason decode_ack(uint8_t type, struct view body, uint8_t version, bool strict, struct ack *out);

struct subscribe {
    uint16_t     packet_id;
    struct props props;
    struct view  filters;    /* checked; walk with subscribe_next() */
    unsigned     count;      /* at least 1 [MQTT-3.8.3-2] */
};
struct subscription_request {
    struct view filter;      /* UTF-8 checked, structure not: topic_filter_parse() */
    uint8_t     qos;
    bool        no_local;
    bool        retain_as_published;
    uint8_t     retain_handling;
};
/* Reserved bits: RC_MALFORMED_PACKET [MQTT-3.8.3-5]. QoS 3, retain handling 3, Subscription Identifier 0, no filter:
 * RC_PROTOCOL_ERROR. v3: whatever is not 0, 1 or 2 is malformed [MQTT311-3.8.3-4]. */
MUST_USE enum mqtt_reason decode_subscribe(struct view body, uint8_t version, bool strict, struct subscribe *out);
bool subscribe_next(struct view *filters, struct subscription_request *out);

struct unsubscribe {
    uint16_t     packet_id;
    struct props props;
    struct view  filters;    /* walk with unsubscribe_next() */
    unsigned     count;
};
MUST_USE enum mqtt_reason decode_unsubscribe(struct view body, uint8_t version, bool strict, struct unsubscribe *out);
bool unsubscribe_next(struct view *filters, struct view *filter);

/* DISCONNECT and AUTH (v5); a 3.x DISCONNECT has an empty body. strict: a reason
 * that only servers give is RC_PROTOCOL_ERROR, so a client reading what its
 * server sent asks with strict false. */
struct disconnect {
    uint8_t      reason;
    struct props props;
};
MUST_USE enum mqtt_reason decode_disconnect(struct view body, uint8_t version, bool strict, struct disconnect *out);
MUST_USE enum mqtt_reason decode_auth(struct view body, bool strict, struct disconnect *out);

/* For clients: loadtest, bridges, tests. */
struct connack {
    bool         session_present;
    uint8_t      reason;    /* v3: the return code as it is */
    struct props props;
};
MUST_USE enum mqtt_reason decode_connack(struct view body, uint8_t version, struct connack *out);
struct suback {    /* SUBACK and UNSUBACK */
    uint16_t     packet_id;
    struct props props;
    struct view  codes;
};
MUST_USE enum mqtt_reason decode_suback(struct view body, uint8_t version, struct suback *out);

/* ---- encoding ---- */

/* Writes a variable byte integer; returns 1 to 4. out has room for 4. */
unsigned write_varint(uint8_t *out, uint32_t v);
static inline unsigned varint_size(uint32_t v)
{
    return v < 128u ? 1 : v < 16384u ? 2 : v < 2097152u ? 3 : 4;
}

/* `props` is the encoded list without its length; ignored for 3.x. */
void encode_connack(struct buffer *b, uint8_t version, bool session_present, uint8_t code, struct view props);
/* PUBACK, PUBREC, PUBREL, PUBCOMP; reason 0 without props takes the short form. */
void encode_ack(struct buffer *b, uint8_t type, uint8_t version, uint16_t packet_id, uint8_t reason, struct view props);
void encode_suback(struct buffer *b, uint8_t version, uint16_t packet_id, struct view codes, struct view props);
void encode_unsuback(struct buffer *b, uint8_t version, uint16_t packet_id, struct view codes, struct view props);
void encode_disconnect(struct buffer *b, uint8_t version, uint8_t reason, struct view props);
void encode_auth(struct buffer *b, uint8_t reason, struct view props);
void encode_pingresp(struct buffer *b);

/* For clients. */
void encode_connect(struct buffer *b, const struct connect *c, struct view props, struct view will_props);
void encode_publish(struct buffer *b, uint8_t version, const struct publish *p, struct view props);
void encode_subscribe(struct buffer *b, uint8_t version, uint16_t packet_id, const struct subscription_request *subs,
                      size_t count, struct view props);
void encode_unsubscribe(struct buffer *b, uint8_t version, uint16_t packet_id, const struct view *filters, size_t count,
                        struct view props);
void encode_pingreq(struct buffer *b);

/* ---- words ---- */

/* A packet as one log line, no payload: "PUBLISH qos=1 retain=0 id=7 topic=a/b size=12". For traces; returns length written. */
size_t packet_describe(const struct frame *f, struct view body, uint8_t version, char *out, size_t size);
