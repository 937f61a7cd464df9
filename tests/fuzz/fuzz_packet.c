/*
 * fuzz_packet.c - a stream of bytes through the framing and every decoder.
 *
 * The input is what a connection might receive. Each frame in it is decoded as
 * 3.1, 3.1.1 and 5.0, strict and lax, and what is accepted must
 *   - hold no view that leaves the body,
 *   - give back its property list exactly through props_next(),
 *   - encode to a packet that decodes and encodes to the same bytes again; and,
 *     where a packet has only one form, to the bytes it came from.
 */
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/mqtt/packet.h"
#include "tests/fuzz/check.h"

static void check_inside(struct view part, struct view whole)
{
    CHECK(part.len == 0 || (part.p >= whole.p && part.p + part.len <= whole.p + whole.len));
}

static void check_props(const struct props *props, struct view whole)
{
    const struct view singles[] = {
        props->content_type,       props->response_topic, props->correlation_data,
        props->auth_method,        props->auth_data,      props->reason_string,
        props->assigned_client_id, props->response_info,  props->server_reference,
    };
    struct view     raw = props->raw;
    const char     *at = raw.p;
    uint64_t        seen = 0;
    struct property p;

    check_inside(props->raw, whole);
    while (props_next(&raw, &p)) {
        CHECK(p.encoded.p == at && p.encoded.len > 0);
        at += p.encoded.len;
        seen |= UINT64_C(1) << p.id;
        check_inside(p.value, props->raw);
        check_inside(p.second, props->raw);
    }
    CHECK(raw.len == 0 && at == props->raw.p + props->raw.len);
    CHECK(seen == props->seen);
    if (seen)    /* without any, the fields need not be set */
        for (size_t i = 0; i < ARRAY_LEN(singles); i++)
            check_inside(singles[i], props->raw);
}

static enum mqtt_reason again_connect(struct view body, bool strict, struct buffer *out)
{
    struct connect   c;
    enum mqtt_reason rc = decode_connect(body, strict, &c);

    if (rc != RC_SUCCESS)
        return rc;
    check_inside(c.client_id, body);
    check_inside(c.username, body);
    check_inside(c.password, body);
    check_inside(c.will.topic, body);
    check_inside(c.will.payload, body);
    if (c.version == MQTT_5_0) {
        check_props(&c.props, body);
        if (c.will.present)
            check_props(&c.will.props, body);
    }
    encode_connect(out, &c, c.props.raw, c.will.props.raw);
    return rc;
}

static enum mqtt_reason again_publish(struct view body, uint8_t flags, uint8_t version, bool strict, struct buffer *out)
{
    struct publish   p;
    struct publish   from_client;
    enum mqtt_reason rc = decode_publish_from_server(body, flags, version, strict, &p);

    if (decode_publish(body, flags, version, strict, &from_client) == RC_SUCCESS)
        CHECK(rc == RC_SUCCESS);
    else
        CHECK(rc != RC_SUCCESS || props_has(&p.props, PROP_SUBSCRIPTION_ID));
    if (rc != RC_SUCCESS)
        return rc;
    check_inside(p.topic, body);
    check_inside(p.payload, body);
    check_props(&p.props, body);
    encode_publish(out, version, &p, p.props.raw);
    return rc;
}

static enum mqtt_reason again_ack(uint8_t type, struct view body, uint8_t version, bool strict, struct buffer *out)
{
    struct ack       a;
    enum mqtt_reason rc = decode_ack(type, body, version, strict, &a);

    if (rc != RC_SUCCESS)
        return rc;
    check_props(&a.props, body);
    encode_ack(out, type, version, a.packet_id, a.reason, a.props.raw);
    return rc;
}

static enum mqtt_reason again_subscribe(struct view body, uint8_t version, bool strict, struct buffer *out)
{
    struct subscribe             s;
    struct subscription_request *requests;
    struct view                  rest;
    unsigned                     n = 0;
    enum mqtt_reason             rc = decode_subscribe(body, version, strict, &s);

    if (rc != RC_SUCCESS)
        return rc;
    check_inside(s.filters, body);
    if (version == MQTT_5_0)
        check_props(&s.props, body);
    requests = calloc(s.count, sizeof(*requests));
    CHECK(requests && s.count > 0);
    rest = s.filters;
    while (n < s.count && subscribe_next(&rest, &requests[n])) {
        check_inside(requests[n].filter, s.filters);
        CHECK(requests[n].qos <= 2 && requests[n].retain_handling <= 2);
        n++;
    }
    CHECK(n == s.count && rest.len == 0);
    encode_subscribe(out, version, s.packet_id, requests, n, s.props.raw);
    free(requests);
    return rc;
}

static enum mqtt_reason again_unsubscribe(struct view body, uint8_t version, bool strict, struct buffer *out)
{
    struct unsubscribe u;
    struct view       *filters;
    struct view        rest;
    unsigned           n = 0;
    enum mqtt_reason   rc = decode_unsubscribe(body, version, strict, &u);

    if (rc != RC_SUCCESS)
        return rc;
    check_inside(u.filters, body);
    if (version == MQTT_5_0)
        check_props(&u.props, body);
    filters = calloc(u.count, sizeof(*filters));
    CHECK(filters && u.count > 0);
    rest = u.filters;
    while (n < u.count && unsubscribe_next(&rest, &filters[n]))
        check_inside(filters[n++], u.filters);
    CHECK(n == u.count && rest.len == 0);
    encode_unsubscribe(out, version, u.packet_id, filters, n, u.props.raw);
    free(filters);
    return rc;
}

static enum mqtt_reason again_connack(struct view body, uint8_t version, struct buffer *out)
{
    struct connack   c;
    enum mqtt_reason rc = decode_connack(body, version, &c);

    if (rc != RC_SUCCESS)
        return rc;
    if (version == MQTT_5_0)
        check_props(&c.props, body);
    encode_connack(out, version, c.session_present, c.reason, c.props.raw);
    return rc;
}

static enum mqtt_reason again_suback(uint8_t type, struct view body, uint8_t version, struct buffer *out)
{
    struct suback    s;
    enum mqtt_reason rc = decode_suback(body, version, &s);

    if (rc != RC_SUCCESS)
        return rc;
    check_inside(s.codes, body);
    if (version == MQTT_5_0)
        check_props(&s.props, body);
    if (type == PACKET_SUBACK)
        encode_suback(out, version, s.packet_id, s.codes, s.props.raw);
    else
        encode_unsuback(out, version, s.packet_id, s.codes, s.props.raw);
    return rc;
}

static enum mqtt_reason again_reason(uint8_t type, struct view body, uint8_t version, bool strict, struct buffer *out)
{
    struct disconnect d;
    enum mqtt_reason  rc =
        type == PACKET_AUTH ? decode_auth(body, strict, &d) : decode_disconnect(body, version, strict, &d);

    if (rc != RC_SUCCESS)
        return rc;
    if (d.props.seen)
        check_props(&d.props, body);
    if (type == PACKET_AUTH)
        encode_auth(out, d.reason, d.props.raw);
    else
        encode_disconnect(out, version, d.reason, d.props.raw);
    return rc;
}

/* Decodes, looks at what came out, and appends it encoded to `out`. */
static enum mqtt_reason again(const struct frame *f, struct view body, uint8_t version, bool strict, struct buffer *out)
{
    switch (f->type) {
    case PACKET_CONNECT:
        return again_connect(body, strict, out);
    case PACKET_CONNACK:
        return again_connack(body, version, out);
    case PACKET_PUBLISH:
        return again_publish(body, f->flags, version, strict, out);
    case PACKET_PUBACK:
    case PACKET_PUBREC:
    case PACKET_PUBREL:
    case PACKET_PUBCOMP:
        return again_ack(f->type, body, version, strict, out);
    case PACKET_SUBSCRIBE:
        return again_subscribe(body, version, strict, out);
    case PACKET_SUBACK:
    case PACKET_UNSUBACK:
        return again_suback(f->type, body, version, out);
    case PACKET_UNSUBSCRIBE:
        return again_unsubscribe(body, version, strict, out);
    case PACKET_DISCONNECT:
    case PACKET_AUTH:
        return again_reason(f->type, body, version, strict, out);
    default:
        return RC_PROTOCOL_ERROR;
    }
}

/* Does the packet have one encoding only? Acknowledgements and the like may be written short or long. */
static bool has_one_form(uint8_t type)
{
    return type == PACKET_CONNECT || type == PACKET_PUBLISH || type == PACKET_SUBSCRIBE || type == PACKET_UNSUBSCRIBE ||
           type == PACKET_SUBACK;
}

static void check_describe(const struct frame *f, struct view body, uint8_t version)
{
    static const size_t sizes[] = { 1, 2, 20, 200 };

    for (size_t i = 0; i < ARRAY_LEN(sizes); i++) {
        char  *out = malloc(sizes[i]);
        size_t len = packet_describe(f, body, version, out, sizes[i]);

        CHECK(len < sizes[i] && out[len] == '\0' && strlen(out) == len);
        for (size_t k = 0; k < len; k++)
            CHECK((unsigned char)out[k] >= ' ');
        free(out);
    }
}

static void check_packet(const struct frame *f, struct view body, uint8_t version, bool strict)
{
    struct buffer    first = { 0 };
    struct buffer    second = { 0 };
    struct frame     g;
    enum mqtt_reason rc = again(f, body, version, strict, &first);
    struct view      encoded = buffer_view(&first);

    check_describe(f, body, version);
    if (rc != RC_SUCCESS) {
        CHECK(encoded.len == 0);
        return;
    }
    CHECK(packet_frame(encoded, PACKET_REMAINING_MAX, &g) == FRAME_OK);
    CHECK(g.type == f->type && g.header_len + g.remaining == encoded.len);
    CHECK(packet_flags_valid(g.type, g.flags));
    CHECK(again(&g, view_skip(encoded, g.header_len), version, strict, &second) == RC_SUCCESS);
    CHECK(view_eq(encoded, buffer_view(&second)));
    if (has_one_form(f->type))
        CHECK(view_eq(view_skip(encoded, g.header_len), body));
    buffer_fini(&first);
    buffer_fini(&second);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct view  in = { (const char *)data, size };
    struct frame f;

    while (packet_frame(in, 1u << 20, &f) == FRAME_OK) {
        struct view body = { in.p + f.header_len, f.remaining };

        CHECK(f.header_len >= 2 && f.header_len <= 5 && f.header_len + f.remaining <= in.len);
        for (uint8_t version = MQTT_3_1; version <= MQTT_5_0; version++) {
            check_packet(&f, body, version, false);
            check_packet(&f, body, version, true);
        }
        in = view_skip(in, f.header_len + f.remaining);
    }
    return 0;
}
