/*
 * encode.c - structs to packet bytes.
 *
 * Each encoder knows its size first, so the buffer grows once and the bytes
 * are then written straight through a pen.
 */
#include "broker/lib/mqtt/packet.h"

unsigned write_varint(uint8_t *out, uint32_t v)
{
    unsigned n = 0;

    assert(v <= PACKET_REMAINING_MAX);
    do {
        uint8_t byte = v & 0x7f;

        v >>= 7;
        out[n++] = v ? byte | 0x80 : byte;
    } while (v);
    return n;
}

/* ---- the pen ---- */

struct pen {
    uint8_t *p;
};

static void pen_u8(struct pen *pen, uint8_t v) { *pen->p++ = v; }

static void pen_u16(struct pen *pen, uint16_t v)
{
    pen_u8(pen, (uint8_t)(v >> 8));
    pen_u8(pen, (uint8_t)v);
}

static void pen_varint(struct pen *pen, size_t v) { pen->p += write_varint(pen->p, (uint32_t)v); }

static void pen_view(struct pen *pen, struct view v)
{
    if (v.len)
        memcpy(pen->p, v.p, v.len);
    pen->p += v.len;
}

static void pen_lv(struct pen *pen, struct view v)
{
    assert(v.len <= UINT16_MAX);
    pen_u16(pen, (uint16_t)v.len);
    pen_view(pen, v);
}

/* The list behind its length; nothing before v5. */
static void pen_props(struct pen *pen, uint8_t version, struct view props)
{
    if (version < MQTT_5_0)
        return;
    pen_varint(pen, props.len);
    pen_view(pen, props);
}

static size_t props_size(uint8_t version, struct view props)
{
    return version < MQTT_5_0 ? 0 : varint_size((uint32_t)props.len) + props.len;
}

static size_t lv_size(struct view v) { return 2 + v.len; }

/* Reserves the whole packet and writes its fixed header. */
static struct pen packet_begin(struct buffer *b, uint8_t type, uint8_t flags, size_t remaining)
{
    struct pen pen;

    assert(remaining <= PACKET_REMAINING_MAX);
    pen.p = (uint8_t *)buffer_reserve(b, PACKET_HEADER_MAX + remaining);
    pen_u8(&pen, (uint8_t)(type << 4 | flags));
    pen_varint(&pen, remaining);
    return pen;
}

static void packet_end(struct buffer *b, struct pen *pen)
{
    buffer_commit(b, (size_t)((char *)pen->p - (b->data + b->end)));
}

static void encode_empty(struct buffer *b, uint8_t type)
{
    struct pen pen = packet_begin(b, type, 0, 0);

    packet_end(b, &pen);
}

/* ---- what a server sends ---- */

void encode_connack(struct buffer *b, uint8_t version, bool session_present, uint8_t code, struct view props)
{
    struct pen pen = packet_begin(b, PACKET_CONNACK, 0, 2 + props_size(version, props));

    pen_u8(&pen, session_present);    /* [MQTT-3.2.2-1] */
    pen_u8(&pen, code);
    pen_props(&pen, version, props);
    packet_end(b, &pen);
}

void encode_ack(struct buffer *b, uint8_t type, uint8_t version, uint16_t packet_id, uint8_t reason, struct view props)
{
    bool       short_form = version < MQTT_5_0 || (reason == RC_SUCCESS && props.len == 0);    /* 3.4.2.1 */
    bool       no_props = props.len == 0;                                                       /* 3.4.2.2.1 */
    size_t     remaining = short_form ? 2 : no_props ? 3 : 3 + props_size(version, props);
    struct pen pen = packet_begin(b, type, type == PACKET_PUBREL ? 2 : 0, remaining);    /* [MQTT-3.6.1-1] */

    pen_u16(&pen, packet_id);
    if (!short_form)
        pen_u8(&pen, reason);
    if (!short_form && !no_props)
        pen_props(&pen, version, props);
    packet_end(b, &pen);
}

static void encode_codes(struct buffer *b, uint8_t type, uint8_t version, uint16_t packet_id, struct view codes,
                         struct view props)
{
    struct pen pen = packet_begin(b, type, 0, 2 + props_size(version, props) + codes.len);

    pen_u16(&pen, packet_id);
    pen_props(&pen, version, props);
    pen_view(&pen, codes);
    packet_end(b, &pen);
}

void encode_suback(struct buffer *b, uint8_t version, uint16_t packet_id, struct view codes, struct view props)
{
    encode_codes(b, PACKET_SUBACK, version, packet_id, codes, props);
}

void encode_unsuback(struct buffer *b, uint8_t version, uint16_t packet_id, struct view codes, struct view props)
{
    if (version < MQTT_5_0)    /* has no payload (MQTT 3.1.1 section 3.11.3) */
        codes = VIEW("");
    encode_codes(b, PACKET_UNSUBACK, version, packet_id, codes, props);
}

static void encode_reason(struct buffer *b, uint8_t type, uint8_t reason, struct view props)
{
    bool       empty = reason == RC_SUCCESS && props.len == 0;    /* 3.14.2.1, 3.15.2.1 */
    struct pen pen = packet_begin(b, type, 0, empty ? 0 : 1 + props_size(MQTT_5_0, props));

    if (!empty) {
        pen_u8(&pen, reason);
        pen_props(&pen, MQTT_5_0, props);
    }
    packet_end(b, &pen);
}

void encode_disconnect(struct buffer *b, uint8_t version, uint8_t reason, struct view props)
{
    if (version < MQTT_5_0)
        encode_empty(b, PACKET_DISCONNECT);
    else
        encode_reason(b, PACKET_DISCONNECT, reason, props);
}

void encode_auth(struct buffer *b, uint8_t reason, struct view props)
{
    encode_reason(b, PACKET_AUTH, reason, props);
}

void encode_pingresp(struct buffer *b)
{
    encode_empty(b, PACKET_PINGRESP);
}

/* ---- what a client sends ---- */

static uint8_t connect_flags(const struct connect *c)
{
    unsigned flags = (unsigned)c->clean_start << 1 | (unsigned)c->has_password << 6 | (unsigned)c->has_username << 7;

    if (c->will.present)
        flags |= 1u << 2 | (unsigned)c->will.qos << 3 | (unsigned)c->will.retain << 5;
    return (uint8_t)flags;
}

void encode_connect(struct buffer *b, const struct connect *c, struct view props, struct view will_props)
{
    struct view name = c->version == MQTT_3_1 ? VIEW("MQIsdp") : VIEW("MQTT");
    size_t      remaining = lv_size(name) + 4 + props_size(c->version, props) + lv_size(c->client_id);
    struct pen  pen;

    if (c->will.present)
        remaining += props_size(c->version, will_props) + lv_size(c->will.topic) + lv_size(c->will.payload);
    if (c->has_username)
        remaining += lv_size(c->username);
    if (c->has_password)
        remaining += lv_size(c->password);

    pen = packet_begin(b, PACKET_CONNECT, 0, remaining);
    pen_lv(&pen, name);
    pen_u8(&pen, (uint8_t)(c->version | (c->bridge ? 0x80 : 0)));
    pen_u8(&pen, connect_flags(c));
    pen_u16(&pen, c->keep_alive_s);
    pen_props(&pen, c->version, props);
    pen_lv(&pen, c->client_id);
    if (c->will.present) {
        pen_props(&pen, c->version, will_props);
        pen_lv(&pen, c->will.topic);
        pen_lv(&pen, c->will.payload);
    }
    if (c->has_username)
        pen_lv(&pen, c->username);
    if (c->has_password)
        pen_lv(&pen, c->password);
    packet_end(b, &pen);
}

void encode_publish(struct buffer *b, uint8_t version, const struct publish *p, struct view props)
{
    uint8_t    flags = (uint8_t)(p->dup << 3 | p->qos << 1 | p->retain);
    size_t     remaining = lv_size(p->topic) + (p->qos ? 2 : 0) + props_size(version, props) + p->payload.len;
    struct pen pen = packet_begin(b, PACKET_PUBLISH, flags, remaining);

    pen_lv(&pen, p->topic);
    if (p->qos)    /* [MQTT-2.2.1-2] */
        pen_u16(&pen, p->packet_id);
    pen_props(&pen, version, props);
    pen_view(&pen, p->payload);
    packet_end(b, &pen);
}

static uint8_t subscribe_options(const struct subscription_request *s, uint8_t version)
{
    if (version < MQTT_5_0)
        return s->qos;
    return (uint8_t)(s->qos | s->no_local << 2 | s->retain_as_published << 3 | s->retain_handling << 4);
}

void encode_subscribe(struct buffer *b, uint8_t version, uint16_t packet_id, const struct subscription_request *subs,
                      size_t count, struct view props)
{
    size_t     remaining = 2 + props_size(version, props);
    struct pen pen;

    for (size_t i = 0; i < count; i++)
        remaining += lv_size(subs[i].filter) + 1;
    pen = packet_begin(b, PACKET_SUBSCRIBE, 2, remaining);    /* [MQTT-3.8.1-1] */
    pen_u16(&pen, packet_id);
    pen_props(&pen, version, props);
    for (size_t i = 0; i < count; i++) {
        pen_lv(&pen, subs[i].filter);
        pen_u8(&pen, subscribe_options(&subs[i], version));
    }
    packet_end(b, &pen);
}

void encode_unsubscribe(struct buffer *b, uint8_t version, uint16_t packet_id, const struct view *filters, size_t count,
                        struct view props)
{
    size_t     remaining = 2 + props_size(version, props);
    struct pen pen;

    for (size_t i = 0; i < count; i++)
        remaining += lv_size(filters[i]);
    pen = packet_begin(b, PACKET_UNSUBSCRIBE, 2, remaining);    /* [MQTT-3.10.1-1] */
    pen_u16(&pen, packet_id);
    pen_props(&pen, version, props);
    for (size_t i = 0; i < count; i++)
        pen_lv(&pen, filters[i]);
    packet_end(b, &pen);
}

void encode_pingreq(struct buffer *b)
{
    encode_empty(b, PACKET_PINGREQ);
}
