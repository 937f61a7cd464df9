/* handle_disconnect.c - DISCONNECT and PINGREQ, and the table of packets. */
#include "broker/core/node/deletion_guard.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/connection_extra.h"
#include "broker/core/protocol/handle.h"
#include "broker/core/session/session.h"
#include "broker/core/worker.h"
#include "broker/lib/base/metrics.h"
#include "conf/settings/conf.h"

/* The interval may be changed, but not from zero [MQTT-3.14.2-2]. */
static enum mqtt_reason change_expiry(struct connection *c, const struct disconnect *d)
{
    struct session *s = c->session;

    if (!s || !props_has(&d->props, PROP_SESSION_EXPIRY))
        return RC_SUCCESS;
    if (s->expiry_s == 0 && d->props.session_expiry_s > 0)
        return RC_PROTOCOL_ERROR;
    s->expiry_s = d->props.session_expiry_s;
    if (c->zone->mqtt.max_session_expiry_interval != CONF_INFINITY)
        s->expiry_s = (uint32_t)min_u64(s->expiry_s, deletion_limit("mqtt.max_session_expiry_interval", c->zone->name,
                                                                    c->zone->mqtt.max_session_expiry_interval) /
                                                         1000);
    return RC_SUCCESS;
}

/* The packet at hand: parting with the session happens while it is handled. */
static _Thread_local struct {
    const struct connection *connection;
    const struct disconnect *packet;
} at_hand;

const struct disconnect *disconnect_packet(const struct connection *c)
{
    return at_hand.connection == c ? at_hand.packet : NULL;
}

enum mqtt_reason handle_disconnect(struct connection *c, const struct frame *f, struct view body)
{
    struct disconnect d;
    enum mqtt_reason  reason = decode_disconnect(body, c->version, c->zone->mqtt.strict_mode, &d);

    (void)f;
    metric_inc(METRIC_PACKETS_DISCONNECT_RECEIVED);
    if (reason != RC_SUCCESS)
        return reason;
    if (c->state == CONN_CONNECTED && (reason = change_expiry(c, &d)) != RC_SUCCESS)
        return reason;
    at_hand.connection = c;
    at_hand.packet = &d;
    connection_peer_left(c, d.reason);
    at_hand.connection = NULL;
    return RC_SUCCESS;
}

enum mqtt_reason handle_pingreq(struct connection *c, const struct frame *f, struct view body)
{
    (void)f;
    metric_inc(METRIC_PACKETS_PINGREQ_RECEIVED);
    if (body.len != 0)
        return RC_MALFORMED_PACKET;
    connection_send_pingresp(c);    /* [MQTT-3.12.4-1] */
    return RC_SUCCESS;
}

#define IN_STATE(s) (1u << (s))
#define CONNECTED   IN_STATE(CONN_CONNECTED)

static const struct {
    handle_fn *run;
    unsigned   states;    /* in which it is legal */
} handlers[16] = {
    [PACKET_CONNECT] = { handle_connect, IN_STATE(CONN_AWAIT_CONNECT) | CONNECTED },    /* the second is answered 0x82 */
    [PACKET_PUBLISH] = { handle_publish, CONNECTED },
    [PACKET_PUBACK] = { handle_puback, CONNECTED },
    [PACKET_PUBREC] = { handle_pubrec, CONNECTED },
    [PACKET_PUBREL] = { handle_pubrel, CONNECTED },
    [PACKET_PUBCOMP] = { handle_pubcomp, CONNECTED },
    [PACKET_SUBSCRIBE] = { handle_subscribe, CONNECTED },
    [PACKET_UNSUBSCRIBE] = { handle_unsubscribe, CONNECTED },
    [PACKET_PINGREQ] = { handle_pingreq, CONNECTED },
    [PACKET_DISCONNECT] = { handle_disconnect, IN_STATE(CONN_AUTHENTICATING) | CONNECTED },
    [PACKET_AUTH] = { handle_auth, IN_STATE(CONN_AUTHENTICATING) | CONNECTED },
};

static inline enum mqtt_reason check_first_byte(const struct connection *c, const struct frame *f)
{
    if (UNLIKELY(!handlers[f->type].run))
        return c->state == CONN_AWAIT_CONNECT ? RC_PROTOCOL_ERROR : RC_MALFORMED_PACKET;
    if (UNLIKELY(!(handlers[f->type].states & IN_STATE(c->state))))
        return RC_PROTOCOL_ERROR;    /* [MQTT-3.1.0-1] */
    if (f->type == PACKET_AUTH && c->version != MQTT_5_0)
        return RC_MALFORMED_PACKET;
    if (UNLIKELY(!packet_flags_valid(f->type, f->flags)) && !packet_flags_allowed(f->type, f->flags, c->version) &&
        (c->zone->mqtt.strict_mode || f->type == PACKET_PUBLISH))
        return RC_MALFORMED_PACKET;    /* [MQTT-2.1.3-1] */
    return RC_SUCCESS;
}

enum mqtt_reason handle_first_byte(const struct connection *c, const struct frame *f)
{
    return check_first_byte(c, f);
}

enum mqtt_reason handle_packet(struct connection *c, const struct frame *f, struct view body)
{
    enum mqtt_reason reason = check_first_byte(c, f);

    if (UNLIKELY(reason != RC_SUCCESS))
        return reason;
    if (UNLIKELY(packet_length_is_padded(f)) && c->version == MQTT_5_0 && c->zone->mqtt.strict_mode)
        return RC_MALFORMED_PACKET;    /* [MQTT-1.5.5-1] */
    return handlers[f->type].run(c, f, body);
}
