/* mqtt_client.c - see mqtt_client.h. */
#include "broker/lib/client/mqtt_client.h"

#include <stdio.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/client/server.h"

enum { TIMEOUT_MS = 30000, READ_BYTES = 16 * 1024 };

static bool failed(struct mqtt_client *c, const char *why, int code)
{
    c->refused = false;
    if (code < 0)
        (void)snprintf(c->error, sizeof(c->error), "%s", why);
    else
        (void)snprintf(c->error, sizeof(c->error), "%s: code 0x%02x", why, (unsigned)code);
    return false;
}

static bool refused(struct mqtt_client *c, const char *why, uint8_t code)
{
    (void)failed(c, why, code);
    c->refused = true;
    return false;
}

static bool flush(struct mqtt_client *c)
{
    enum status st = stream_write(c->stream, buffer_view(&c->out), clock_monotonic_ms() + TIMEOUT_MS);

    buffer_clear(&c->out);
    c->spoken_ms = clock_monotonic_ms();
    return st == ST_OK || failed(c, "the broker ended the connection, or does not read", -1);
}

/* f->type is PACKET_NONE when the time is up. */
static bool read_packet(struct mqtt_client *c, uint64_t until_ms, struct frame *f, struct view *body)
{
    enum frame_status whole;
    struct disconnect bye;

    buffer_consume(&c->in, c->handled);
    c->handled = 0;
    while ((whole = packet_frame(buffer_view(&c->in), PACKET_REMAINING_MAX, f)) == FRAME_PARTIAL) {
        size_t      n;
        enum status st = stream_read(c->stream, buffer_reserve(&c->in, READ_BYTES), READ_BYTES, &n, until_ms);

        f->type = PACKET_NONE;
        if (st != ST_OK)
            return st == ST_AGAIN || failed(c, "the broker ended the connection", -1);
        buffer_commit(&c->in, n);
    }
    if (whole != FRAME_OK)
        return failed(c, "the answer is not MQTT", -1);
    *body = (struct view){ buffer_view(&c->in).p + f->header_len, f->remaining };
    c->handled = f->header_len + f->remaining;
    c->pinged = false;
    if (f->type == PACKET_DISCONNECT)
        return failed(c, "the broker ended the connection",
                      decode_disconnect(*body, c->version, false, &bye) == RC_SUCCESS ? bye.reason : -1);
    return true;
}

static bool exchange(struct mqtt_client *c, enum packet_type answer, struct view *body)
{
    uint64_t     until_ms = clock_monotonic_ms() + TIMEOUT_MS;
    struct frame f = { .type = PACKET_NONE };
    bool         ok = flush(c);

    while (ok && f.type != answer)
        ok = read_packet(c, until_ms, &f, body) &&
             (f.type != PACKET_NONE || failed(c, "the broker does not answer", -1));
    return ok;
}

bool mqtt_client_connect(struct mqtt_client *c, const struct mqtt_client_options *o)
{
    struct connect packet = o->connect;
    struct connack answer;
    struct view    body = VIEW("");

    *c = (struct mqtt_client){ .version = packet.version, .keep_alive_s = packet.keep_alive_s };
    c->stream = stream_connect(o->host, o->port, o->tls, clock_monotonic_ms() + TIMEOUT_MS, c->error, sizeof(c->error));
    if (!c->stream)
        return false;
    packet.protocol_name = packet.version == MQTT_3_1 ? VIEW("MQIsdp") : VIEW("MQTT");
    encode_connect(&c->out, &packet, o->props, o->will_props);
    if (!exchange(c, PACKET_CONNACK, &body))
        return false;
    if (decode_connack(body, c->version, &answer) != RC_SUCCESS)
        return failed(c, "the answer is not MQTT", -1);
    if (c->version == MQTT_5_0 && props_has(&answer.props, PROP_SERVER_KEEP_ALIVE))
        c->keep_alive_s = answer.props.server_keep_alive_s;
    return answer.reason == 0 || failed(c, "the broker refuses the connection", answer.reason);
}

void mqtt_client_close(struct mqtt_client *c, bool orderly)
{
    if (c->stream && orderly) {
        encode_disconnect(&c->out, c->version, 0, VIEW(""));
        (void)flush(c);
    }
    if (c->stream)
        stream_close(c->stream);
    c->stream = NULL;
    buffer_fini(&c->in);
    buffer_fini(&c->out);
}

static uint16_t next_id(struct mqtt_client *c)
{
    c->last_id = (uint16_t)(c->last_id % UINT16_MAX + 1);
    return c->last_id;
}

bool mqtt_client_publish(struct mqtt_client *c, struct publish message, struct view props)
{
    enum packet_type type = message.qos == 1 ? PACKET_PUBACK : PACKET_PUBREC;
    struct view      body = VIEW("");
    struct ack       a;

    message.packet_id = message.qos ? next_id(c) : 0;
    encode_publish(&c->out, c->version, &message, props);
    if (message.qos == 0)
        return flush(c);
    if (!exchange(c, type, &body))
        return false;
    if (decode_ack((uint8_t)type, body, c->version, false, &a) != RC_SUCCESS || a.packet_id != message.packet_id)
        return failed(c, "the answer is not MQTT", -1);
    if (a.reason >= RC_UNSPECIFIED_ERROR)
        return refused(c, "the broker refuses the message", a.reason);
    if (message.qos == 2)
        encode_ack(&c->out, PACKET_PUBREL, c->version, a.packet_id, 0, VIEW(""));
    return message.qos == 1 || exchange(c, PACKET_PUBCOMP, &body);
}

bool mqtt_client_subscribe(struct mqtt_client *c, const struct subscription_request *wanted, size_t count,
                           struct view props)
{
    encode_subscribe(&c->out, c->version, next_id(c), wanted, count, props);
    return flush(c);
}

static bool handle_packet(struct mqtt_client *c, const struct frame *f, struct view body, struct publish *out)
{
    struct suback granted;
    struct ack    a;

    if (f->type == PACKET_PUBLISH) {
        if (decode_publish_from_server(body, f->flags, c->version, false, out) != RC_SUCCESS)
            return failed(c, "the answer is not MQTT", -1);
        if (out->qos > 0)
            encode_ack(&c->out, out->qos == 1 ? PACKET_PUBACK : PACKET_PUBREC, c->version, out->packet_id, 0, VIEW(""));
    } else if (f->type == PACKET_PUBREL && decode_ack(f->type, body, c->version, false, &a) == RC_SUCCESS) {
        encode_ack(&c->out, PACKET_PUBCOMP, c->version, a.packet_id, 0, VIEW(""));
    } else if (f->type == PACKET_SUBACK && decode_suback(body, c->version, &granted) == RC_SUCCESS) {
        for (size_t i = 0; i < granted.codes.len; i++) {
            if ((uint8_t)granted.codes.p[i] >= RC_UNSPECIFIED_ERROR)
                return refused(c, "the broker refuses a subscription", (uint8_t)granted.codes.p[i]);
        }
    }
    return buffer_len(&c->out) == 0 || flush(c);
}

bool mqtt_client_await_suback(struct mqtt_client *c)
{
    struct view    body = VIEW("");
    struct publish unused;

    return exchange(c, PACKET_SUBACK, &body) && handle_packet(c, &(struct frame){ .type = PACKET_SUBACK }, body, &unused);
}

bool mqtt_client_receive(struct mqtt_client *c, uint64_t until_ms, struct publish *out)
{
    out->topic = VIEW_NONE;
    do {
        uint64_t     ping_ms = c->keep_alive_s ? c->spoken_ms + (uint64_t)c->keep_alive_s * 500 : UINT64_MAX;
        struct frame f;
        struct view  body = VIEW("");

        if (!read_packet(c, min_u64(until_ms, ping_ms), &f, &body) || !handle_packet(c, &f, body, out))
            return false;
        if (clock_monotonic_ms() < ping_ms)
            continue;
        if (c->pinged)
            return failed(c, "the broker does not answer", -1);
        encode_pingreq(&c->out);
        c->pinged = true;
        if (!flush(c))
            return false;
    } while (!out->topic.p && clock_monotonic_ms() < until_ms && !server_is_given_up());
    return true;
}
