/*
 * describe.c - packets as words, for traces.
 *
 * One short function per packet type. What a peer chose is escaped, so that no
 * topic can forge a second line; passwords and payloads never appear.
 */
#include <stdarg.h>
#include <stdio.h>

#include "broker/lib/mqtt/packet.h"

static const char *const names[16] = {
    "RESERVED",  "CONNECT",     "CONNACK",  "PUBLISH", "PUBACK",   "PUBREC",     "PUBREL", "PUBCOMP",
    "SUBSCRIBE", "SUBACK",      "UNSUBSCRIBE", "UNSUBACK", "PINGREQ", "PINGRESP", "DISCONNECT", "AUTH",
};

const char *packet_name(uint8_t type)
{
    return names[type < ARRAY_LEN(names) ? type : 0];
}

/* A line in the caller's memory; what does not fit is cut off. */
struct words {
    char  *out;
    size_t size;
    size_t len;
};

static void PRINTF_LIKE(2, 3) say(struct words *w, const char *fmt, ...)
{
    size_t  room = w->size - w->len;
    va_list args;
    int     n;

    va_start(args, fmt);
    n = vsnprintf(w->out + w->len, room, fmt, args);
    va_end(args);
    if (n > 0)
        w->len += min_size((size_t)n, room - 1);
}

static void say_text(struct words *w, const char *key, struct view v)
{
    say(w, " %s=", key);
    for (size_t i = 0; i < v.len && w->size - w->len > 5; i++) {
        unsigned char c = (unsigned char)v.p[i];

        if (c <= ' ' || c == 0x7f || c == '"' || c == '\\')
            say(w, "\\x%02x", c);
        else
            w->out[w->len++] = (char)c;
    }
    w->out[w->len] = '\0';
}

static void say_reason(struct words *w, uint8_t code, const struct props *props)
{
    say(w, " reason=%s", reason_name(code));
    if (props_has(props, PROP_REASON_STRING))
        say_text(w, "text", props->reason_string);
}

static void say_props(struct words *w, const struct props *props)
{
    struct view     raw = props->raw;
    struct property p;

    if (!props->seen)
        return;
    say(w, " properties=");
    for (const char *comma = ""; props_next(&raw, &p); comma = ",")
        say(w, "%s%s", comma, property_table[p.id].name);
}

static bool describe_connect(struct words *w, struct view body)
{
    struct connect c;

    if (decode_connect(body, false, &c) != RC_SUCCESS)
        return false;
    say(w, " version=%u%s clean_start=%d keepalive=%u", c.version, c.bridge ? " bridge=1" : "", c.clean_start,
        c.keep_alive_s);
    say_text(w, "clientid", c.client_id);
    if (c.has_username)
        say_text(w, "username", c.username);
    if (c.will.present) {
        say_text(w, "will_topic", c.will.topic);
        say(w, " will_qos=%u will_retain=%d", c.will.qos, c.will.retain);
    }
    say_props(w, &c.props);
    return true;
}

static bool describe_connack(struct words *w, struct view body, uint8_t version)
{
    struct connack c;

    if (decode_connack(body, version, &c) != RC_SUCCESS)
        return false;
    say(w, " session_present=%d", c.session_present);
    if (version < MQTT_5_0)
        say(w, " code=%u", c.reason);
    else
        say_reason(w, c.reason, &c.props);
    say_props(w, &c.props);
    return true;
}

static bool describe_publish(struct words *w, uint8_t flags, struct view body, uint8_t version)
{
    struct publish p;

    if (decode_publish_from_server(body, flags, version, false, &p) != RC_SUCCESS)
        return false;
    say(w, " qos=%u retain=%d", p.qos, p.retain);
    if (p.dup)
        say(w, " dup=1");
    if (p.qos)
        say(w, " id=%u", p.packet_id);
    if (props_has(&p.props, PROP_TOPIC_ALIAS))
        say(w, " alias=%u", p.props.topic_alias);
    say_text(w, "topic", p.topic);
    say(w, " size=%zu", p.payload.len);
    say_props(w, &p.props);
    return true;
}

static bool describe_ack(struct words *w, uint8_t type, struct view body, uint8_t version)
{
    struct ack a;

    if (decode_ack(type, body, version, false, &a) != RC_SUCCESS)
        return false;
    say(w, " id=%u", a.packet_id);
    if (version == MQTT_5_0)
        say_reason(w, a.reason, &a.props);
    return true;
}

static bool describe_subscribe(struct words *w, struct view body, uint8_t version)
{
    struct subscribe            s;
    struct subscription_request r;

    if (decode_subscribe(body, version, false, &s) != RC_SUCCESS)
        return false;
    say(w, " id=%u count=%u", s.packet_id, s.count);
    while (subscribe_next(&s.filters, &r)) {
        say_text(w, "filter", r.filter);
        say(w, " qos=%u", r.qos);
        if (r.no_local || r.retain_as_published || r.retain_handling)
            say(w, " nl=%d rap=%d rh=%u", r.no_local, r.retain_as_published, r.retain_handling);
    }
    say_props(w, &s.props);
    return true;
}

static bool describe_unsubscribe(struct words *w, struct view body, uint8_t version)
{
    struct unsubscribe u;
    struct view        filter;

    if (decode_unsubscribe(body, version, false, &u) != RC_SUCCESS)
        return false;
    say(w, " id=%u count=%u", u.packet_id, u.count);
    while (unsubscribe_next(&u.filters, &filter))
        say_text(w, "filter", filter);
    return true;
}

static bool describe_suback(struct words *w, struct view body, uint8_t version)
{
    struct suback s;

    if (decode_suback(body, version, &s) != RC_SUCCESS)
        return false;
    say(w, " id=%u codes=", s.packet_id);
    for (size_t i = 0; i < s.codes.len; i++)
        say(w, "%s%02x", i ? "," : "", (uint8_t)s.codes.p[i]);
    return true;
}

static bool describe_reason(struct words *w, uint8_t type, struct view body, uint8_t version)
{
    struct disconnect d;
    enum mqtt_reason  rc =
        type == PACKET_AUTH ? decode_auth(body, false, &d) : decode_disconnect(body, version, false, &d);

    if (rc != RC_SUCCESS)
        return false;
    if (version == MQTT_5_0)
        say_reason(w, d.reason, &d.props);
    return true;
}

static bool describe_body(struct words *w, const struct frame *f, struct view body, uint8_t version)
{
    switch (f->type) {
    case PACKET_CONNECT:
        return describe_connect(w, body);
    case PACKET_CONNACK:
        return describe_connack(w, body, version);
    case PACKET_PUBLISH:
        return describe_publish(w, f->flags, body, version);
    case PACKET_PUBACK:
    case PACKET_PUBREC:
    case PACKET_PUBREL:
    case PACKET_PUBCOMP:
        return describe_ack(w, f->type, body, version);
    case PACKET_SUBSCRIBE:
        return describe_subscribe(w, body, version);
    case PACKET_UNSUBSCRIBE:
        return describe_unsubscribe(w, body, version);
    case PACKET_SUBACK:
    case PACKET_UNSUBACK:
        return describe_suback(w, body, version);
    case PACKET_PINGREQ:
    case PACKET_PINGRESP:
        return body.len == 0;
    case PACKET_DISCONNECT:
    case PACKET_AUTH:
        return describe_reason(w, f->type, body, version);
    default:
        return false;
    }
}

size_t packet_describe(const struct frame *f, struct view body, uint8_t version, char *out, size_t size)
{
    struct words w = { .out = out, .size = size };

    assert(size > 0);
    out[0] = '\0';
    say(&w, "%s", packet_name(f->type));
    if (!describe_body(&w, f, body, version))
        say(&w, " malformed flags=%x size=%u", f->flags, f->remaining);
    return w.len;
}
