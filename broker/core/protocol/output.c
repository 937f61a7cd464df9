/* output.c - entries to bytes: the last step of a PUBLISH. */
#include "broker/core/protocol/output.h"

#include <stdlib.h>

#include "auth/client_info.h"
#include "broker/core/hook.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/connection_extra.h"
#include "broker/core/session/session.h"
#include "broker/core/worker.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/mqtt/message.h"

/* Fixed header, topic length, packet id, property length and our own properties:
 * expiry 5, subscription id 5, topic alias 3. */
#define PUBLISH_OVERHEAD (5u + 2u + 2u + 4u + 13u)

struct output *output_new(void)
{
    struct output *o = mem_alloc(sizeof(*o));

    memset(o, 0, offsetof(struct output, first));
    o->ring = o->first;
    o->capacity = ARRAY_LEN(o->first);
    return o;
}

void output_free(struct output *o)
{
    if (!o)
        return;
    for (uint32_t i = 0; i < o->count; i++) {
        struct output_entry *e = &o->ring[(o->head + i) & (o->capacity - 1)];

        if (e->kind == OUTPUT_PUBLISH)
            message_unref(e->message);
        else if (e->kind == OUTPUT_RAW)
            free(e->raw);
    }
    message_unref(o->large);
    buffer_fini(&o->rest);
    if (o->ring != o->first)
        free(o->ring);
    free(o);
}

static void grow(struct output *o)
{
    struct output_entry *ring = mem_alloc(o->capacity * 2 * sizeof(*ring));

    for (uint32_t i = 0; i < o->count; i++)
        ring[i] = o->ring[(o->head + i) & (o->capacity - 1)];
    if (o->ring != o->first)
        free(o->ring);
    o->ring = ring;
    o->capacity *= 2;
    o->head = 0;
}

/* About what it will encode to. */
static size_t entry_bytes(const struct output_entry *e)
{
    switch ((enum output_kind)e->kind) {
    case OUTPUT_PUBLISH: return e->message->topic_len + (size_t)e->message->payload_len + 8;
    case OUTPUT_ACK:     return 5;
    case OUTPUT_RAW:     return e->raw->len;
    }
    return 0;
}

static inline void append_entry(struct output *o, struct output_entry e)
{
    size_t bytes = entry_bytes(&e);

    assert(o->count < o->capacity);
    o->ring[(o->head + o->count) & (o->capacity - 1)] = e;
    o->count++;
    o->publishes += e.kind == OUTPUT_PUBLISH;
    o->bytes += bytes;
    if (e.kind == OUTPUT_RAW)
        o->raw_bytes += bytes;
}

/* Not inlined, so that output_push() saves no registers. */
__attribute__((noinline)) static void grow_and_append(struct output *o, struct output_entry e)
{
    grow(o);
    append_entry(o, e);
}

void output_push(struct output *o, struct output_entry e)
{
    if (UNLIKELY(o->count == o->capacity))
        grow_and_append(o, e);
    else
        append_entry(o, e);
}

static char *put_u16(char *p, uint16_t v)
{
    p[0] = (char)(v >> 8);
    p[1] = (char)v;
    return p + 2;
}

static char *put_u32(char *p, uint32_t v)
{
    p = put_u16(p, (uint16_t)(v >> 16));
    return put_u16(p, (uint16_t)v);
}

static char *put_varint(char *p, uint32_t v)
{
    assert(v <= PACKET_REMAINING_MAX);
    for (; v > 0x7f; v >>= 7)
        *p++ = (char)(v | 0x80);
    *p = (char)v;
    return p + 1;
}

static char *put_view(char *p, struct view v)
{
    if (v.len)
        memcpy(p, v.p, v.len);
    return p + v.len;
}

/* The listener's mountpoint is put before what its clients publish and taken off what they get. */
static struct view delivered_topic(const struct connection *c, const struct message *m)
{
    struct view topic = message_topic(m);
    struct view mountpoint = client_info_mountpoint(c->client);

    if (mountpoint.len && view_starts_with(topic, mountpoint))
        return view_skip(topic, mountpoint.len);
    return topic;
}

/* MQTT 5.0: everything up to the payload. */
static char *encode_publish_v5(struct connection *c, const struct output_entry *e, const struct message *m, char *p)
{
    struct view topic = delivered_topic(c, m);
    struct view props = message_props(m);
    uint32_t    left_s = 0;
    bool        expires = (m->flags & MESSAGE_EXPIRES) != 0;
    bool        known = false;
    uint16_t    alias = 0;
    uint32_t    props_len;
    uint32_t    remaining;

    if (c->extra && c->extra->alias_out_max > 0)
        alias = connection_alias_out(c, topic, m->topic_hash, &known);
    if (known)
        topic.len = 0;    /* [MQTT-3.3.2-8] lets a known alias stand for the topic */
    if (expires && !message_remaining(m, c->worker->now_ms, &left_s))
        left_s = 1;       /* it expired between the queue and the socket: delivery has begun */
    props_len = (uint32_t)props.len + (expires ? 5u : 0u) + (alias ? 3u : 0u) +
                (e->subscription_id ? 1u + varint_size(e->subscription_id) : 0u);
    remaining =
        2u + (uint32_t)topic.len + (e->flags & 0x06u ? 2u : 0u) + varint_size(props_len) + props_len + m->payload_len;

    *p++ = (char)(PACKET_PUBLISH << 4 | e->flags);
    p = put_varint(p, remaining);
    p = put_u16(p, (uint16_t)topic.len);
    p = put_view(p, topic);
    if (e->flags & 0x06u)
        p = put_u16(p, e->packet_id);
    p = put_varint(p, props_len);
    if (expires) {
        *p++ = PROP_MESSAGE_EXPIRY;
        p = put_u32(p, left_s);    /* [MQTT-3.3.2-6] */
    }
    if (e->subscription_id) {
        *p++ = PROP_SUBSCRIPTION_ID;
        p = put_varint(p, e->subscription_id);
    }
    if (alias) {
        *p++ = PROP_TOPIC_ALIAS;
        p = put_u16(p, alias);
    }
    return put_view(p, props);
}

/* MQTT 3.x: everything up to the payload. */
static char *encode_publish_v3(struct connection *c, const struct output_entry *e, const struct message *m, char *p)
{
    struct view topic = delivered_topic(c, m);
    uint32_t    remaining = 2u + (uint32_t)topic.len + (e->flags & 0x06u ? 2u : 0u) + m->payload_len;

    *p++ = (char)(PACKET_PUBLISH << 4 | e->flags);
    p = put_varint(p, remaining);
    p = put_u16(p, (uint16_t)topic.len);
    p = put_view(p, topic);
    if (e->flags & 0x06u)
        p = put_u16(p, e->packet_id);
    return p;
}

static size_t publish_room(const struct message *m)
{
    size_t payload = m->payload_len > OUTPUT_LARGE ? 0 : m->payload_len;

    return PUBLISH_OVERHEAD + m->topic_len + m->props_len + payload;
}

static char *encode_publish_entry(struct connection *c, struct output *o, const struct output_entry *e, char *p)
{
    struct message *m = e->message;
    uint8_t         qos = (e->flags >> 1) & 3u;

    if (LIKELY(!c->client->is_site)) {    /* a federation link counts the messages inside its frames */
        metric_inc(METRIC_MESSAGES_SENT);
        metric_inc(qos == 0   ? METRIC_MESSAGES_QOS0_SENT
                   : qos == 1 ? METRIC_MESSAGES_QOS1_SENT
                              : METRIC_MESSAGES_QOS2_SENT);
    }
    metric_inc(METRIC_PACKETS_PUBLISH_SENT);
    if (c->version != MQTT_5_0 && e->flags == 0 && m->payload_len <= OUTPUT_LARGE &&
        client_info_mountpoint(c->client).len == 0) {
        p = put_view(p, message_frame_v3(m));
        worker_release(c->worker, m);
        return p;
    }
    p = c->version == MQTT_5_0 ? encode_publish_v5(c, e, m, p) : encode_publish_v3(c, e, m, p);
    if (m->payload_len > OUTPUT_LARGE) {
        o->large = m;    /* keeps the reference */
        o->large_sent = 0;
        return p;
    }
    p = put_view(p, message_payload(m));
    worker_release(c->worker, m);
    return p;
}

static char *encode_ack_entry(struct connection *c, const struct output_entry *e, char *p)
{
    bool with_reason = c->version == MQTT_5_0 && e->flags != RC_SUCCESS;

    if (e->type == PACKET_PINGRESP) {
        *p++ = (char)(PACKET_PINGRESP << 4);
        *p++ = 0;
        return p;
    }
    *p++ = (char)(e->type << 4 | (e->type == PACKET_PUBREL ? 0x02 : 0x00));
    *p++ = with_reason ? 3 : 2;
    p = put_u16(p, e->packet_id);
    if (with_reason)
        *p++ = (char)e->flags;
    return p;
}

static void count_sent(uint8_t type)
{
    static const enum metric sent[16] = {
        [PACKET_CONNACK] = METRIC_PACKETS_CONNACK_SENT,   [PACKET_PUBACK] = METRIC_PACKETS_PUBACK_SENT,
        [PACKET_PUBREC] = METRIC_PACKETS_PUBREC_SENT,     [PACKET_PUBREL] = METRIC_PACKETS_PUBREL_SENT,
        [PACKET_PUBCOMP] = METRIC_PACKETS_PUBCOMP_SENT,   [PACKET_SUBACK] = METRIC_PACKETS_SUBACK_SENT,
        [PACKET_UNSUBACK] = METRIC_PACKETS_UNSUBACK_SENT, [PACKET_PINGRESP] = METRIC_PACKETS_PINGRESP_SENT,
        [PACKET_DISCONNECT] = METRIC_PACKETS_DISCONNECT_SENT, [PACKET_AUTH] = METRIC_PACKETS_AUTH_SENT,
    };

    if (sent[type])
        metric_inc(sent[type]);
}

static struct output_entry take_first(struct output *o)
{
    struct output_entry e = o->ring[o->head];

    o->head = (o->head + 1) & (o->capacity - 1);
    o->count--;
    o->bytes -= entry_bytes(&e);
    return e;
}

static size_t entry_room(const struct output_entry *e)
{
    switch ((enum output_kind)e->kind) {
    case OUTPUT_PUBLISH: return publish_room(e->message);
    case OUTPUT_ACK:     return 5;
    case OUTPUT_RAW:     return e->raw->len;
    }
    return 0;
}

static char *encode_entry(struct connection *c, struct output *o, const struct output_entry *e, char *p)
{
    metric_inc(METRIC_PACKETS_SENT);
    hook_packet_sent(c, e);
    switch ((enum output_kind)e->kind) {
    case OUTPUT_PUBLISH:
        o->publishes--;
        return encode_publish_entry(c, o, e, p);
    case OUTPUT_ACK:
        count_sent(e->type);
        return encode_ack_entry(c, e, p);
    case OUTPUT_RAW:
        count_sent(e->type);
        p = put_view(p, *e->raw);
        free(e->raw);
        return p;
    }
    return p;
}

__attribute__((flatten)) size_t output_encode(struct connection *c, struct output *o, char *to, size_t size)
{
    char *p = to;

    while (o->count > 0 && !o->large) {
        struct output_entry e;
        size_t              room = entry_room(&o->ring[o->head]);

        if (room > size - (size_t)(p - to)) {
            if (p > to)
                break;
            /* A topic or user properties of many kilobytes: by way of `rest`. */
            char *big = buffer_reserve(&o->rest, room);

            e = take_first(o);
            buffer_commit(&o->rest, (size_t)(encode_entry(c, o, &e, big) - big));
            return 0;
        }
        e = take_first(o);
        p = encode_entry(c, o, &e, p);
    }
    if (o->count == 0)
        o->raw_bytes = 0;
    return (size_t)(p - to);
}
