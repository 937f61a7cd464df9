#pragma once
/*
 * mqtt_client.h - a small blocking MQTT client, for command-line tools. One exchange is under way at a time.
 *
 * Ownership  the caller's struct; mqtt_client_close() frees what it holds, also after a failure.
 * Threads    one.
 * Failure    false, with the cause in `error`. Only `refused` leaves the connection usable.
 */
#include "broker/lib/client/stream.h"
#include "broker/lib/mqtt/packet.h"

struct mqtt_client {
    struct stream *stream;
    uint8_t        version;
    uint16_t       keep_alive_s, last_id;
    uint64_t       spoken_ms;
    bool           pinged;     /* a PINGRESP is due */
    bool           refused;    /* the last failure was a reason code about one message or subscription */
    struct buffer  in, out;
    size_t         handled;    /* bytes of `in` that the last packet had */
    char           error[200];
};

struct mqtt_client_options {
    const char            *host;
    uint16_t               port;
    const struct http_tls *tls;    /* NULL: none */
    struct connect         connect;
    struct view            props, will_props;
};

MUST_USE bool mqtt_client_connect(struct mqtt_client *c, const struct mqtt_client_options *o);
/* `orderly`: with a DISCONNECT, which discards the will. */
void mqtt_client_close(struct mqtt_client *c, bool orderly);
/* Returns when the broker has acknowledged the message. */
MUST_USE bool mqtt_client_publish(struct mqtt_client *c, struct publish message, struct view props);
/* A refusal is reported by mqtt_client_receive(). */
MUST_USE bool mqtt_client_subscribe(struct mqtt_client *c, const struct subscription_request *wanted, size_t count,
                                    struct view props);
/* Waits for the answer to that instead. Messages that arrive meanwhile stay unacknowledged. */
MUST_USE bool mqtt_client_await_suback(struct mqtt_client *c);
/* Keeps the connection alive until a message arrives, or until `until_ms`, when out->topic.p is NULL. The message is
 * acknowledged, and valid until the next call. */
MUST_USE bool mqtt_client_receive(struct mqtt_client *c, uint64_t until_ms, struct publish *out);
