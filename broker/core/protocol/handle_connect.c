/*
 * handle_connect.c - may this client come in? See pending_connect.h for what follows.
 *
 *   decode -> checks -> who is it? -> its certificate -> authentication -> its Will
 */
#include <stdlib.h>

#include "auth/auth.h"
#include "auth/client_info.h"
#include "auth/refusal.h"
#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/limits/limiter.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/connection_extra.h"
#include "broker/core/protocol/handle.h"
#include "broker/core/protocol/identity.h"
#include "broker/core/protocol/login_guard.h"
#include "broker/core/protocol/pending_connect.h"
#include "broker/core/protocol/redirect.h"
#include "broker/core/protocol/topic_prefix.h"
#include "broker/core/routing/admission.h"
#include "broker/core/routing/message_limits.h"
#include "broker/core/session/session_restore.h"
#include "broker/core/transport/client_certificate.h"
#include "broker/core/transport/listener.h"
#include "broker/core/transport/tls_sites.h"
#include "broker/core/worker.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/text/log_refusals.h"

void connect_pending_free(struct connection *c)
{
    if (!c->extra || !c->extra->connect)
        return;
    buffer_fini(&c->extra->connect->auth_data);
    buffer_fini(&c->extra->connect->certificate);
    auth_question_cancel(c->extra->connect->will);
    explicit_bzero(c->extra->connect->body, c->extra->connect->body_len); /* it has the password */
    free(c->extra->connect);
    c->extra->connect = NULL;
}

const struct connect *connect_packet(const struct connection *c)
{
    return c->extra && c->extra->connect ? &c->extra->connect->packet : NULL;
}

/* ---- refusing ---- */

static const char *refusal_hint(const struct connection *c, const char *why)
{
    if (strcmp(why, "no_credentials") != 0)
        return "";
    if (c->extra && c->extra->connect && buffer_len(&c->extra->connect->certificate) > 0)
        return " hint=\"the client has a valid certificate; set the listener's enable_authn = false to rely on it\"";
    return " hint=\"the client needs a user name, and the listener an authenticator\"";
}

static void send_refusal(struct connection *c, enum mqtt_reason reason, const char *why)
{
    struct buffer b;
    struct buffer props;

    metric_inc(METRIC_CLIENT_CONNACK);
    if (reason == RC_BAD_USERNAME_OR_PASSWORD || reason == RC_NOT_AUTHORIZED)
        metric_inc(METRIC_PACKETS_CONNACK_AUTH_ERROR);
    metric_inc(METRIC_PACKETS_CONNACK_ERROR);
    buffer_init(&b);
    buffer_init(&props);
    redirect_put(&props, reason);
    if (buffer_len(&props) + 16 > c->peer_max_packet)    /* [MQTT-3.1.2-24] */
        buffer_clear(&props);
    if (c->peer_max_packet > 128 + buffer_len(&props)) {    /* [MQTT-3.2.2-19] */
        /* What exactly was wrong with its credentials is for the log, not for whoever guesses them. */
        bool guessing = reason == RC_BAD_USERNAME_OR_PASSWORD || reason == RC_NOT_AUTHORIZED;

        props_put_view(&props, PROP_REASON_STRING, view_of(guessing ? reason_name((uint8_t)reason) : why));
    }
    hook_connect_answered(c, reason);
    encode_connack(&b, c->version, false, c->version == MQTT_5_0 ? (uint8_t)reason : reason_v3_connack(reason),
                   buffer_view(&props));
    if (buffer_len(&b) <= c->peer_max_packet)    /* [MQTT-3.1.2-24] */
        connection_send_raw(c, buffer_view(&b), PACKET_CONNACK);
    buffer_fini(&props);
    buffer_fini(&b);
    connection_close_silently(c, reason, why);
}

/* The report comes before the login guard's delay, because a client may leave without waiting for the answer. */
void connect_refuse_counted(struct connection *c, enum mqtt_reason reason, const char *why, unsigned counter)
{
    struct log_context ctx = connection_log(c);
    bool               was_delayed = c->extra && c->extra->refusal;

    if (!was_delayed)
        log_refusal(REFUSAL_AT(LOGIN, (enum metric)counter, .ctx = &ctx, .reason = why),
                    "connect_refused reason=%s listener=%s%s", why, listener_id(c->listener), refusal_hint(c, why));
    if (!login_guard_delays(c, reason, why))
        send_refusal(c, reason, why);
}

void connect_refuse(struct connection *c, enum mqtt_reason reason, const char *why)
{
    connect_refuse_counted(c, reason, why, NO_COUNTER);
}

/* What cannot be read is answered in the client's dialect, if that could be read. */
static enum mqtt_reason refuse_undecoded(struct connection *c, const struct connect *p, enum mqtt_reason reason)
{
    c->version = p->version;
    if (p->version == MQTT_5_0 && props_has(&p->props, PROP_MAXIMUM_PACKET_SIZE))
        c->peer_max_packet = p->props.maximum_packet_size;
    if (reason == RC_UNSUPPORTED_PROTOCOL_VERSION && p->version != 0) {
        /* [MQTT311-3.1.2-2] code 1; a level above 5 gets the v5 form [MQTT-3.1.2-2]. */
        c->version = p->version > MQTT_5_0 ? MQTT_5_0 : MQTT_3_1_1;
        connect_refuse(c, reason, "unsupported_protocol_version");
    } else if (p->version == MQTT_5_0 ||
               (p->version != 0 && reason != RC_MALFORMED_PACKET && reason != RC_PROTOCOL_ERROR)) {
        connect_refuse(c, reason, reason_name((uint8_t)reason));
    } else {
        connection_close_silently(c, reason, reason_name((uint8_t)reason));
    }
    return RC_SUCCESS;
}

/* ---- checks that need the configuration ---- */

static enum mqtt_reason check_client_id(const struct connection *c, const struct connect *p)
{
    if (p->client_id.len > c->zone->mqtt.max_clientid_len)
        return RC_CLIENT_IDENTIFIER_NOT_VALID;
    if (p->client_id.len > 0)
        return RC_SUCCESS;
    if (p->version == MQTT_3_1)
        return RC_CLIENT_IDENTIFIER_NOT_VALID;
    /* [MQTT311-3.1.3-8]. 5.0 lets the server assign one [MQTT-3.1.3-6]; EMQX refuses, and so does lax mode. */
    if (!p->clean_start && (p->version == MQTT_3_1_1 || !c->zone->mqtt.strict_mode))
        return RC_CLIENT_IDENTIFIER_NOT_VALID;
    return RC_SUCCESS;
}

/* The code for RETAIN wins over that for the QoS, and that over the topic's. */
static enum mqtt_reason check_will(const struct connection *c, const struct connect_will *w)
{
    const struct message_facts facts[] = { { .retain = w->retain }, { .qos = w->qos }, { .topic = w->topic } };
    enum mqtt_reason           code = RC_SUCCESS;

    if (!w->present)
        return RC_SUCCESS;
    for (size_t i = 0; i < ARRAY_LEN(facts) && code == RC_SUCCESS; i++)
        code = message_limits_check(&c->zone->mqtt, facts[i]).code;
    return code != RC_SUCCESS || topic_name_valid(w->topic) ? code : RC_TOPIC_NAME_INVALID;
}

/* The listener has not verified such a client, so no name that it claims may be acted on. */
static bool misuses_site_handshake(struct connection *c, const struct connect *p)
{
    return c->transport.ops->tls && tls_is_site_handshake(c->transport.ops->tls(&c->transport)) &&
           (p->has_username || !view_starts_with(p->client_id, VIEW("$federation/")));
}

/* ---- what it may have ---- */

static void set_limits(struct connection *c)
{
    const struct conf_listener *l = listener_conf(c->listener);
    uint64_t                    now = c->worker->now_ms;

    if (l->messages_rate.amount == 0 && l->bytes_rate.amount == 0 && l->subscribes_rate.amount == 0 &&
        l->delivery_messages_rate.amount == 0 && l->delivery_bytes_rate.amount == 0)
        return;
    struct client_limits *limits = mem_zalloc(sizeof(*limits));

    bucket_init(&limits->messages, l->messages_rate, l->messages_burst, now);
    bucket_init(&limits->bytes, l->bytes_rate, l->bytes_burst, now);
    bucket_init(&limits->subscribes, l->subscribes_rate, l->subscribes_burst, now);
    bucket_init(&limits->delivery_messages, l->delivery_messages_rate, l->delivery_messages_burst, now);
    bucket_init(&limits->delivery_bytes, l->delivery_bytes_rate, l->delivery_bytes_burst, now);
    connection_extra(c)->limits = limits;
}

/* What the client said of itself that outlives CONNECT, within what its zone allows. */
static void set_connection(struct connection *c, const struct connect *p)
{
    const struct conf_mqtt  *m = &c->zone->mqtt;
    struct connection_extra *x = connection_extra(c);

    c->keep_alive_s = p->keep_alive_s;
    if (p->bridge)
        c->flags |= CONN_BRIDGE;
    /* Ours, not the client's: only QoS 2 messages stay with the session after their acknowledgement. */
    x->receive_maximum = (uint16_t)min_u32(m->max_awaiting_rel, UINT16_MAX);
    if (p->version == MQTT_5_0) {
        if (m->server_keepalive)
            c->keep_alive_s = (uint16_t)m->server_keepalive;
        if (props_has(&p->props, PROP_MAXIMUM_PACKET_SIZE))
            c->peer_max_packet = p->props.maximum_packet_size;
        x->alias_out_max = p->props.topic_alias_maximum;
        x->problem_info = p->props.request_problem_info;
        x->expiry_s = props_has(&p->props, PROP_SESSION_EXPIRY) ? p->props.session_expiry_s : 0;
    }
}

/* ---- the Will: whether it may be published is decided while its client can be asked about ---- */

static struct publish_request will_request(const struct connection *c)
{
    const struct connect_will *will = &c->extra->connect->packet.will;

    return (struct publish_request){ .client = c->client,
                                     .mountpoint = client_info_mountpoint(c->client),
                                     .parts = { .topic = will->topic,
                                                .payload = will->payload,
                                                .qos = will->qos,
                                                .flags = (uint8_t)(MESSAGE_WILL | (will->retain ? MESSAGE_RETAIN : 0)),
                                                .now_ms = c->worker->now_ms } };
}

static bool will_topic_is_usable(const struct connection *c)
{
    struct publish_request will = will_request(c);

    return !c->worker->conf->topic_rules.any || admit_will(c->worker, &will);
}

static void refuse_will(struct connection *c)
{
    struct connect_will *will = &c->extra->connect->packet.will;
    struct publish_request request = will_request(c);

    metric_inc(METRIC_PACKETS_PUBLISH_AUTH_ERROR);
    request.note = drop_note("not_authorized", will->topic, "will_refused reason=not_authorized topic=\"%.*s\"",
                             VIEW_ARG(will->topic));
    drop_request(c->worker, &request, DROPPED_NOT_AUTHORIZED);
    will->present = false;    /* as in EMQX: the client comes in without it */
}

static void claim_after_will_verdict(struct connection *c, bool allowed)
{
    if (!allowed && auth_provider_has_failed()) {    /* it would come in without its will, and not know */
        connect_refuse(c, RC_SERVER_UNAVAILABLE, auth_failure_name());
        return;
    }
    if (!allowed)
        refuse_will(c);
    connect_claim(c);
}

static void on_will_verdict(void *arg, bool allowed)
{
    struct connection *c = arg;

    c->extra->connect->will = NULL;
    if (c->state == CONN_AUTHENTICATING)
        claim_after_will_verdict(c, allowed);
}

/* Who it is, is known. */
static void admit(struct connection *c)
{
    struct pending_connect    *pending = c->extra->connect;
    const struct connect_will *will = &pending->packet.will;
    struct auth_access         a = { AUTH_PUBLISH, will->topic, will->qos, will->retain, c->worker->now_ms, &c->worker->mailbox };
    enum mqtt_reason           reason = RC_SUCCESS;

    if (identity_follow_login(c)) {
        set_connection(c, &pending->packet);    /* its zone may be another */
        if (!hook_client_renamed(c, &reason)) {
            connect_refuse(c, reason, reason_name((uint8_t)reason));
            return;
        }
    }
    a.topic = topic_to_authorize(c->conf, a.topic);
    if (!identity_mount(c, &pending->packet)) {
        connect_refuse(c, RC_NOT_AUTHORIZED, "mountpoint_invalid");
        return;
    }
    if (will->present) {
        if (!will_topic_is_usable(c)) {
            connect_refuse(c, RC_TOPIC_NAME_INVALID, "will_topic_reserved");
            return;
        }
        switch (auth_authorize(c->client, &a, on_will_verdict, c, &pending->will)) {
        case AUTH_ASKING:  return;
        case AUTH_DENIED:  claim_after_will_verdict(c, false); return;
        case AUTH_ALLOWED: break;
        }
    }
    connect_claim(c);
}

/* ---- authentication ---- */

static void authenticated(void *arg, enum mqtt_reason reason, const char *why)
{
    struct connection *c = arg;

    c->extra->login = NULL;
    if (c->state != CONN_AUTHENTICATING)
        return;
    hook_client_authenticated(c, reason);
    if (reason != RC_SUCCESS) {
        connect_refuse_counted(c, reason, why, auth_refusal_counter(why));
        return;
    }
    admit(c);
}

static void authenticate(struct connection *c)
{
    const struct connect       *p = &c->extra->connect->packet;
    const struct conf_listener *l = listener_conf(c->listener);
    struct auth_request         r = { .client = c->client,
                                      .password = p->password,
                                      .has_password = p->has_password,
                                      .certificate = buffer_view(&c->extra->connect->certificate),
                                      .listener_authn = c->client->is_site ? CONF_AUTHN_OFF : l->enable_authn,
                                      .home = &c->worker->mailbox };
    struct auth_login          *login = auth_authenticate(&r, authenticated, c);

    if (login)    /* else all is said, and c->extra may be gone */
        c->extra->login = login;
}

/* ---- enhanced authentication [MQTT-4.12] ---- */

static void send_auth(struct connection *c, uint8_t reason, struct view data)
{
    struct buffer props;
    struct buffer b;

    buffer_init(&props);
    buffer_init(&b);
    props_put_view(&props, PROP_AUTH_METHOD, auth_exchange_method(c->extra->exchange));    /* [MQTT-4.12.0-5] */
    if (data.len)
        props_put_view(&props, PROP_AUTH_DATA, data);
    encode_auth(&b, reason, buffer_view(&props));
    connection_send_raw(c, buffer_view(&b), PACKET_AUTH);
    buffer_fini(&b);
    buffer_fini(&props);
}

/* One step of the exchange; RC_SUCCESS also while it goes on. */
static enum mqtt_reason exchange_step(struct connection *c, struct view data)
{
    struct buffer    reply;
    enum mqtt_reason reason = RC_NOT_AUTHORIZED;
    enum auth_step   step;

    buffer_init(&reply);
    step = auth_exchange_step(c->extra->exchange, data, &reply, &reason);
    if (step == AUTH_STEP_SUCCESS || step == AUTH_STEP_REFUSED)
        hook_client_authenticated(c, step == AUTH_STEP_SUCCESS ? RC_SUCCESS : reason);
    if (step == AUTH_STEP_WAIT) {
        reason = RC_SUCCESS;    /* exchange_again() */
    } else if (step == AUTH_STEP_CONTINUE) {
        send_auth(c, RC_CONTINUE_AUTHENTICATION, buffer_view(&reply));    /* [MQTT-4.12.0-2] */
        reason = RC_SUCCESS;
    } else if (step == AUTH_STEP_SUCCESS) {
        reason = RC_SUCCESS;
        if (c->state == CONN_CONNECTED) {
            send_auth(c, RC_SUCCESS, buffer_view(&reply));
        } else {
            buffer_append_view(&c->extra->connect->auth_data, buffer_view(&reply));
            admit(c);
        }
    }
    buffer_fini(&reply);
    return reason;
}

/* What the authenticator waited for has come. */
static void exchange_again(void *arg)
{
    struct connection *c = arg;
    enum mqtt_reason   reason = RC_SUCCESS;

    if (c->state == CONN_AUTHENTICATING || c->state == CONN_CONNECTED)
        reason = exchange_step(c, VIEW_NONE);
    if (reason != RC_SUCCESS)
        connection_close(c, reason, reason_name((uint8_t)reason));
}

static void begin_exchange(struct connection *c)
{
    const struct connect    *p = &c->extra->connect->packet;
    const struct auth_waiter waiter = { &c->worker->mailbox, exchange_again, c };
    enum mqtt_reason         reason;

    c->extra->exchange = auth_exchange_new(p->props.auth_method, c->client, &waiter);
    if (!c->extra->exchange) {
        connect_refuse(c, RC_BAD_AUTHENTICATION_METHOD, "bad_authentication_method");    /* [MQTT-4.12.0-1] */
        return;
    }
    reason = exchange_step(c, p->props.auth_data);
    if (reason != RC_SUCCESS)
        connect_refuse(c, reason, reason_name((uint8_t)reason));
}

enum mqtt_reason handle_auth(struct connection *c, const struct frame *f, struct view body)
{
    struct disconnect    a;
    enum mqtt_reason     reason = decode_auth(body, c->zone->mqtt.strict_mode, &a);
    struct auth_exchange *x = c->extra ? c->extra->exchange : NULL;

    (void)f;
    metric_inc(METRIC_PACKETS_AUTH_RECEIVED);
    if (reason != RC_SUCCESS)
        return reason;
    if (!x)
        return RC_PROTOCOL_ERROR;    /* CONNECT named no method [MQTT-4.12.0-6] */
    if (!view_eq(a.props.auth_method, auth_exchange_method(x)))
        return RC_BAD_AUTHENTICATION_METHOD;    /* [MQTT-4.12.0-5] */
    if (c->state == CONN_CONNECTED && a.reason == RC_RE_AUTHENTICATE)
        auth_exchange_restart(x);    /* [MQTT-4.12.1-1] */
    else if (a.reason != RC_CONTINUE_AUTHENTICATION)
        return RC_PROTOCOL_ERROR;    /* [MQTT-4.12.0-3] */
    return exchange_step(c, a.props.auth_data);
}

/* ---- CONNECT ---- */

void connect_prove(struct connection *c)
{
    const struct connect *p = &c->extra->connect->packet;

    if (!client_certificate_admits(c))
        return;
    if (props_has(&p->props, PROP_AUTH_METHOD) && p->version == MQTT_5_0)
        begin_exchange(c);
    else
        authenticate(c);
}

static struct pending_connect *keep_packet(struct connection *c, struct view body)
{
    struct pending_connect *pending = mem_zalloc(sizeof(*pending) + body.len);

    memcpy(pending->body, body.p, body.len);
    pending->body_len = body.len;
    connection_extra(c)->connect = pending;
    return pending;
}

enum mqtt_reason handle_connect(struct connection *c, const struct frame *f, struct view body)
{
    struct pending_connect *pending;
    struct connect         *p;
    struct view             certificate = VIEW_NONE;
    enum mqtt_reason        reason;

    metric_inc(METRIC_PACKETS_CONNECT_RECEIVED);
    metric_inc(METRIC_CLIENT_CONNECT);
    if (c->state != CONN_AWAIT_CONNECT)
        return RC_PROTOCOL_ERROR;    /* a second CONNECT [MQTT-3.1.0-2] */
    pending = keep_packet(c, body);
    p = &pending->packet;
    reason = decode_connect((struct view){ pending->body, pending->body_len },
                            c->zone->mqtt.strict_mode && !connection_restores_session(c), p);
    if (reason == RC_SUCCESS && p->version == MQTT_5_0 && c->zone->mqtt.strict_mode && packet_length_is_padded(f))
        reason = RC_MALFORMED_PACKET;    /* [MQTT-1.5.5-1] */
    if (reason != RC_SUCCESS) {
        connection_log_refused(c, PACKET_CONNECT, reason);
        connection_log_strict_fault(c, f, body);
        return refuse_undecoded(c, p, reason);
    }
    c->version = p->version;
    connection_move(c, CONN_AUTHENTICATING);
    set_connection(c, p);
    set_limits(c);
    if (misuses_site_handshake(c, p)) {
        connect_refuse(c, RC_NOT_AUTHORIZED, "not_a_link");
        return RC_SUCCESS;
    }
    reason = identity_establish(c, p, &pending->assigned, &certificate);
    if (connection_restores_session(c)) {
        connect_claim(c);
        return RC_SUCCESS;
    }
    buffer_append_view(&pending->certificate, certificate);
    if (reason == RC_SUCCESS && !pending->assigned)
        reason = check_client_id(c, p);
    if (reason == RC_SUCCESS)
        reason = check_will(c, &p->will);
    if (reason == RC_SUCCESS && !zone_limits_connect(c->worker->broker->zone_limits, c->zone->name, c->worker->now_ms))
        reason = RC_CONNECTION_RATE_EXCEEDED;
    if (reason != RC_SUCCESS || !hook_client_arriving(c, &reason)) {
        connect_refuse(c, reason, reason_name((uint8_t)reason));
        return RC_SUCCESS;
    }
    connect_prove(c);
    return RC_SUCCESS;
}
