/*
 * handle_publish.c - PUBLISH from a client: may it be published, and what its sender is told.
 *
 *   handle_publish() ─► take_if_authorized() ─► take() ─► publish() ─► publish.c ─► answer(), or the log answers later
 *                        └─ somebody has to be asked: on_verdict() goes on with take()
 *
 * Every refusal goes through refuse(), because a QoS 2 PUBLISH may repeat a message that was taken before.
 */
#include <event2/event.h>

#include "auth/auth.h"
#include "auth/changes.h"
#include "auth/client_info.h"
#include "broker/core/broker.h"
#include "broker/core/durable/session/durable_receipts.h"
#include "broker/core/hook.h"
#include "broker/core/limits/limiter.h"
#include "broker/core/peers/forward_throttle.h"
#include "broker/core/protocol/ack_queue.h"
#include "broker/core/protocol/close_after_acks.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/connection_extra.h"
#include "broker/core/protocol/handle.h"
#include "broker/core/protocol/held_packet.h"
#include "broker/core/protocol/topic_prefix.h"
#include "broker/core/protocol/waiting_publish.h"
#include "broker/core/receipts/id_request.h"
#include "broker/core/routing/message_limits.h"
#include "broker/core/routing/publish.h"
#include "broker/core/routing/screening.h"
#include "broker/core/session/first_copy.h"
#include "broker/core/session/session.h"
#include "broker/core/transport/listener.h"
#include "broker/core/worker.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/text/log_refusals.h"

enum { FIRST_COPY_POLL_US = 10000, AWAITING_REL_DEFAULT = 100 };

/* A PUBLISH that is being handled. */
struct incoming {
    struct publish p;
    uint8_t        flags;    /* of the fixed header */
    struct view    body;
    bool           taken;    /* as in publish_request */
    struct waiting_publish *retried; /* its copy, if it has waited; or NULL */
    struct screening *screening; /* its finished screening; or NULL */
    uint64_t          access_version; /* as in struct waiting_publish */
};

static void hold_incoming(struct connection *c, const struct incoming *in, struct auth_question *question)
{
    packet_hold(c, question, in->flags, in->body, in->p.topic);
    c->extra->held->access_version = in->access_version;
}

static bool follows_waiting(const struct connection *c, const struct incoming *in)
{
    return !in->retried && c->extra && c->extra->waits && c->extra->waits->publishes;
}

/* MQTT 3 has no reason codes, so its PUBACK and PUBREC always promise the message. */
static bool cannot_be_refused(const struct connection *c, const struct publish *p)
{
    return p->qos > 0 && c->version != MQTT_5_0;
}

/* Before MQTT 5.0 nothing can tell a client that an identifier is in use, so DUP does not count. */
static bool may_be_repetition(const struct connection *c, const struct publish *p)
{
    return p->qos == 2 && (p->dup || c->version != MQTT_5_0);
}

static bool may_have_receipt(const struct session *s, const struct publish *p)
{
    return receipts_has(s->receipts, p->packet_id) || durable_stored_receipt(s, p->packet_id) == STORED_RECEIPT_YES ||
           (s->durable && p->dup);    /* the first copy's results can have receipts although it has none */
}

/* PUBACK [MQTT-4.3.2-4], PUBREC [MQTT-4.3.3-8]: the message is ours, or why not. */
static inline void answer(struct connection *c, const struct publish *p, enum mqtt_reason reason)
{
    if (p->qos == 0)
        return;
    if (p->qos == 1)
        ack_now(c, PACKET_PUBACK, p->packet_id, reason);
    else if (UNLIKELY(reason >= RC_UNSPECIFIED_ERROR) && c->version == MQTT_5_0 && may_have_receipt(c->session, p))
        ack_free_packet_id(c, p->packet_id, reason);
    else
        ack_now(c, PACKET_PUBREC, p->packet_id, reason);
}

static void report_drop(struct connection *c, const struct publish *p, enum drop_reason why,
                        const struct drop_note *note)
{
    struct publish_request r = { .client = c->client,
                                 .note = note,
                                 .mountpoint = session_mountpoint(c->session),
                                 .parts = { .topic = p->topic,
                                            .payload = p->payload,
                                            .qos = p->qos,
                                            .flags = p->retain ? MESSAGE_RETAIN : 0,
                                            .publisher = session_publisher(c->session),
                                            .now_ms = c->worker->now_ms } };
    struct buffer          props = { 0 };

    if (hook_message_dropped_is_watched() && p->props.seen)
        props_forwardable(p->props.raw, &props);
    r.parts.props = buffer_view(&props);
    drop_request(c->worker, &r, why);
    buffer_fini(&props);
}

/* ---- rates ---- */

/* EMQX 5.8 slows a client down at its own rates, in every protocol version and at every QoS. */
static bool may_wait_for_rate(const struct connection *c, const struct publish *p)
{
    return cannot_be_refused(c, p) || (c->conf->compat == CONF_COMPAT_5_8 && c->extra && c->extra->limits);
}

static struct refusal refusal_at_own_rate(const struct connection *c, const struct publish *p, const char *rate)
{
    const char *reason = drop_reason_name(DROPPED_QUOTA_EXCEEDED);

    return (struct refusal){ .cause = may_wait_for_rate(c, p) ? REFUSED_SLOWED : REFUSED_RATE,
                             .reason = RC_QUOTA_EXCEEDED,
                             .drop = DROPPED_QUOTA_EXCEEDED,
                             .note = drop_note(reason, p->topic,
                                               "publish_refused reason=%s topic=\"%.*s\" limit=%s listener=%s", reason,
                                               VIEW_ARG(p->topic), rate, listener_id(c->listener)) };
}

static struct refusal refusal_at_zone_rate(const struct connection *c, const struct publish *p)
{
    const char *reason = drop_reason_name(DROPPED_QUOTA_EXCEEDED);

    return (struct refusal){ .cause = cannot_be_refused(c, p) ? REFUSED_NO_ROOM : REFUSED_RATE,
                             .reason = RC_QUOTA_EXCEEDED,
                             .drop = DROPPED_QUOTA_EXCEEDED,
                             .note = drop_note(reason, p->topic,
                                               "publish_refused reason=%s topic=\"%.*s\" limit=mqtt.limiter zone=%s",
                                               reason, VIEW_ARG(p->topic), c->zone->name) };
}

/* The client's own rates and its zone's: all are asked before any is charged. False: *out says which one is reached. */
__attribute__((noinline)) static bool pay_all_rates(struct connection *c, const struct incoming *in,
                                                    struct refusal *out)
{
    struct client_limits *own = c->extra->limits;
    uint64_t              now_ms = c->worker->now_ms;
    double                bytes = (double)in->body.len;

    if (!bucket_allows(&own->messages, 1, now_ms)) {
        *out = refusal_at_own_rate(c, &in->p, "messages_rate");
        return false;
    }
    if (!bucket_allows(&own->bytes, bytes, now_ms)) {
        *out = refusal_at_own_rate(c, &in->p, "bytes_rate");
        return false;
    }
    if (UNLIKELY(!zone_limits_publish(c->worker->broker->zone_limits, c->zone->name, in->body.len, now_ms))) {
        *out = refusal_at_zone_rate(c, &in->p);
        return false;
    }
    bucket_charge(&own->messages, 1, now_ms);
    bucket_charge(&own->bytes, bytes, now_ms);
    return true;
}

/* Most clients have no rates of their own. */
static inline bool pay_rates(struct connection *c, const struct incoming *in, struct refusal *out)
{
    if (UNLIKELY(c->extra && c->extra->limits))
        return pay_all_rates(c, in, out);
    if (LIKELY(zone_limits_publish(c->worker->broker->zone_limits, c->zone->name, in->body.len, c->worker->now_ms)))
        return true;
    *out = refusal_at_zone_rate(c, &in->p);
    return false;
}

/* A packet that may wait pays when its turn has come, and once. The others pay before their authorization. */
static bool pays_at_its_turn(const struct connection *c, const struct incoming *in)
{
    if (in->taken || in->screening)
        return false;
    return in->retried ? !in->retried->has_paid : may_wait_for_rate(c, &in->p);
}

static void refuse_quota(struct connection *c, const struct publish *p, const struct drop_note *note)
{
    report_drop(c, p, DROPPED_QUOTA_EXCEEDED, note);
    metric_inc(METRIC_PACKETS_PUBLISH_QUOTA_EXCEEDED);
    answer(c, p, RC_QUOTA_EXCEEDED);
}

/* ---- checks; RC_SUCCESS or why the connection is closed ---- */

static enum mqtt_reason resolve_alias(struct connection *c, struct publish *p)
{
    if (!props_has(&p->props, PROP_TOPIC_ALIAS))
        return RC_SUCCESS;
    if (p->props.topic_alias > c->zone->mqtt.max_topic_alias)
        return RC_TOPIC_ALIAS_INVALID;    /* [MQTT-3.3.2-9] */
    return connection_alias_in(c, p->props.topic_alias, &p->topic) ? RC_SUCCESS : RC_PROTOCOL_ERROR;
}

static void close_for_publish(struct connection *c, const struct publish *p, enum mqtt_reason reason, const char *why)
{
    connection_note_fatal_publish(c, p->topic, why);
    connection_close_after_acks(c, reason, why);
}

/* Peers publish their own status below $SYS/ unasked, as mosquitto's bridge does at every connection. That is no data to keep. */
static bool must_keep_denied(const struct connection *c, const struct publish *p)
{
    return cannot_be_refused(c, p) && !view_starts_with(p->topic, VIEW("$SYS/"));
}

static enum mqtt_reason refuse_unauthorized(struct connection *c, const struct publish *p)
{
    metric_inc(METRIC_PACKETS_PUBLISH_AUTH_ERROR);
    if (p->qos == 0)
        metric_inc(METRIC_PACKETS_PUBLISH_DROPPED);
    hook_client_authorized(c, "publish", p->topic, false);
    report_drop(c, p, DROPPED_NOT_AUTHORIZED, NULL);
    if (c->worker->conf->authorization.deny_action == CONF_DENY_DISCONNECT) {
        connection_note_fatal_publish(c, p->topic, reason_name(RC_NOT_AUTHORIZED));
        return RC_NOT_AUTHORIZED;
    }
    if (c->worker->conf->authorization.deny_action == CONF_DENY_AUTO && must_keep_denied(c, p))
        close_for_publish(c, p, RC_NOT_AUTHORIZED, reason_name(RC_NOT_AUTHORIZED));
    else
        answer(c, p, RC_NOT_AUTHORIZED);
    return RC_SUCCESS;
}

/* ---- the message ---- */

static struct view forwarded_props(struct connection *c, const struct publish *p)
{
    struct buffer b;
    struct view   kept;

    if (p->props.seen == 0)
        return VIEW_NONE;
    if (props_all_forwardable(&p->props))
        return p->props.raw;
    buffer_init(&b);
    props_forwardable(p->props.raw, &b);
    kept = arena_copy(&c->worker->arena, buffer_view(&b));
    buffer_fini(&b);
    return kept;
}

static void on_screened(void *arg);

static void await_screening(struct connection *c, const struct incoming *in, struct screening *s)
{
    if (in->retried) {
        waiting_publish_await(c, s);
        return;
    }
    hold_incoming(c, in, NULL);
    c->extra->held->screening = s;
    s->done = on_screened;
    s->arg = c;
}

static struct publish_outcome publish(struct connection *c, const struct incoming *in, bool again)
{
    const struct publish  *p = &in->p;
    struct session        *s = c->session;
    bool                   expires = props_has(&p->props, PROP_MESSAGE_EXPIRY);
    struct publish_request r = {
        .client = c->client,
        .session = s,
        .mountpoint = session_mountpoint(s),
        .again = again,
        .taken = in->taken,
        .is_retry = in->retried != NULL,
        .screening = in->screening,
        .dup = p->dup,
        .packet_id = p->qos ? p->packet_id : 0,
        .client_qos = p->qos,
        .parts = { .topic = p->topic,
                   .payload = p->payload,
                   .props = forwarded_props(c, p),
                   .qos = p->qos,
                   .flags = (uint8_t)((p->retain ? MESSAGE_RETAIN : 0) | (expires ? MESSAGE_EXPIRES : 0)),
                   .expiry_s = expires ? p->props.message_expiry_s : 0,
                   .publisher = session_publisher(s),
                   .now_ms = c->worker->now_ms },
    };
    struct publish_outcome outcome = publish_request(c->worker, &r);

    if (UNLIKELY(outcome.is_pending))
        await_screening(c, in, r.screening);
    return outcome;
}

/* ---- refusals ---- */

/* False: it only waits behind another message that has reached a rate. It is logged if it reaches one itself. */
static bool log_wait(const struct connection *c, const struct publish *p, struct refusal r)
{
    struct log_context ctx = connection_log(c);
    const char        *reason = drop_reason_name(r.drop);

    if (r.drop != DROPPED_QUOTA_EXCEEDED)
        log_refusal(REFUSAL_AT(POLICY, NO_COUNTER, .ctx = &ctx, .reason = reason, .topic = p->topic),
                    "publish_refused reason=%s topic=\"%.*s\" outcome=waits", reason, VIEW_ARG(p->topic));
    else if (r.note)
        log_refusal(REFUSAL_AT(POLICY, NO_COUNTER, .ctx = &ctx, .reason = reason, .topic = p->topic),
                    "%.*s outcome=waits", VIEW_ARG(r.note->line));
    return r.drop != DROPPED_QUOTA_EXCEEDED || r.note;
}

static enum mqtt_reason let_wait(struct connection *c, const struct incoming *in, struct refusal r)
{
    const struct publish   *p = &in->p;
    struct waiting_publish  first_try = { .packet_id = p->packet_id, .flags = in->flags, .topic = p->topic, .body = in->body };
    struct waiting_publish *w = in->retried ? in->retried : &first_try;

    w->is_logged = (w->is_logged && w->cause == r.drop) || log_wait(c, p, r);
    w->cause = r.drop;
    w->access_version = in->access_version;
    w->has_paid |= r.has_paid;
    w->must_wait = true;
    if (!in->retried)
        waiting_publish_add(c, w, p->qos);
    return RC_SUCCESS;
}

/* The disk, a queue or a shared rate has no room for it. 5.0 is told so; 3.x has no word for that, so the packet waits,
 * unanswered. */
static enum mqtt_reason refuse_full(struct connection *c, const struct incoming *in, struct refusal r)
{
    if (cannot_be_refused(c, &in->p))
        return let_wait(c, in, r);
    report_drop(c, &in->p, r.drop, NULL);
    answer(c, &in->p, RC_QUOTA_EXCEEDED);
    return RC_SUCCESS;
}

/* Returns `reason`, with which the connection is closed. */
static enum mqtt_reason refuse_over_limit(struct connection *c, const struct publish *p, enum drop_reason why,
                                          enum mqtt_reason reason)
{
    report_drop(c, p, why, NULL);
    connection_note_fatal_publish(c, p->topic, drop_reason_name(why));
    return reason;
}

static enum mqtt_reason carry_out_refusal(struct connection *c, const struct incoming *in, struct refusal r)
{
    const struct publish *p = &in->p;

    switch (r.cause) {
    case REFUSED_RATE:
        refuse_quota(c, p, r.note);
        return RC_SUCCESS;
    case REFUSED_UNAUTHORIZED:
        return refuse_unauthorized(c, p);
    case REFUSED_NO_ROOM:
        return refuse_full(c, in, r);
    case REFUSED_SLOWED:
        return let_wait(c, in, r);
    case REFUSED_TOO_MANY:
        metric_inc(METRIC_PACKETS_PUBLISH_DROPPED);
        return refuse_over_limit(c, p, DROPPED_RECEIVE_MAXIMUM, r.reason);
    case REFUSED_LIMIT:
        metric_add(METRIC_PACKETS_PUBLISH_ERROR, r.drop != DROPPED_TOO_MANY_LEVELS);
        return refuse_over_limit(c, p, r.drop, r.reason);
    case REFUSED_REPORTED:
        break;
    }
    report_drop(c, p, r.drop, r.note);
    if (r.disconnect)
        close_for_publish(c, p, r.reason, r.disconnect);
    else
        answer(c, p, r.reason);
    return RC_SUCCESS;
}

/* [MQTT-4.3.3-10]: acknowledged, not routed again. */
static enum mqtt_reason acknowledge_repetition(struct connection *c, const struct publish *p)
{
    metric_inc(METRIC_PACKETS_PUBLISH_INUSE);
    answer(c, p, RC_SUCCESS);
    return RC_SUCCESS;
}

static void on_receipts_loaded(struct connection *c, bool is_loaded);

/* A repetition of a message that was taken is answered with success instead. */
static enum mqtt_reason refuse(struct connection *c, const struct incoming *in, struct refusal r)
{
    const struct publish *p = &in->p;
    enum stored_receipt   stored;

    if (!c->session)    /* a hook has closed the connection */
        return RC_SUCCESS;
    stored = p->qos == 2 ? durable_stored_receipt(c->session, p->packet_id) : STORED_RECEIPT_NO;
    if (stored == STORED_RECEIPT_NOT_LOADED && !in->retried) {
        hold_incoming(c, in, NULL);
        c->extra->held->refusal = r;
        c->extra->held->refusal.note = NULL;
        durable_load_receipts(c->session, on_receipts_loaded);
        return RC_SUCCESS;
    }
    if (stored == STORED_RECEIPT_YES && may_be_repetition(c, p))
        return acknowledge_repetition(c, p);
    return carry_out_refusal(c, in, r);
}

static enum mqtt_reason refuse_for(struct connection *c, const struct incoming *in, enum refusal_cause cause,
                                   enum mqtt_reason reason)
{
    return refuse(c, in, (struct refusal){ .cause = cause, .reason = reason });
}

/* If the denial only stands for a missing answer, MQTT 3 gets no acknowledgement, so that the client sends the message again. */
static enum mqtt_reason refuse_denied(struct connection *c, const struct incoming *in)
{
    enum drop_reason drop = strcmp(auth_decided_by(), "exhook") == 0 ? DROPPED_EXHOOK_FAILED : DROPPED_NOT_AUTHORIZED;

    if (auth_provider_has_failed() && cannot_be_refused(c, &in->p))
        return refuse(c, in, (struct refusal){ REFUSED_REPORTED, RC_NOT_AUTHORIZED, auth_failure_name(), drop, NULL, false });
    return refuse_for(c, in, REFUSED_UNAUTHORIZED, RC_NOT_AUTHORIZED);
}

/* ---- taking it ---- */

static uint32_t digest_of(const struct publish *p)
{
    return (uint32_t)hash_bytes_seeded(p->payload.p, p->payload.len, hash_view(p->topic));
}

static void add_receipt(struct session *s, const struct publish *p, uint16_t shard)
{
    session_await_release(s, p->packet_id, shard);
    if (s->worker->broker->nodes && !s->durable && session_is_persistent(s))
        receipts_find(s->receipts, p->packet_id)->digest = digest_of(p);
}

/* Between two connections the client may have had a new session on a node that this one could not reach, and may use the
 * identifier again. A real repetition has DUP set [MQTT-3.3.1-1] and the same content. */
static void remove_stale_receipt(struct session *s, const struct publish *p)
{
    const struct receipt *receipt = receipts_find(s->receipts, p->packet_id);

    if (receipt && receipt->is_inherited && (!p->dup || receipt->digest != digest_of(p)))
        (void)receipts_remove(s->receipts, p->packet_id);
}

/* MQTT 3 waits for a passing shortage, and is disconnected for a message that can never be taken. What remains is acknowledged:
 * the drops that the operator has asked for, which docs/evaluate/guarantees.md lists. */
static struct refusal refusal_of(const struct connection *c, const struct publish *p, struct publish_outcome outcome)
{
    struct refusal r = { REFUSED_REPORTED, outcome.reason, outcome.disconnect, outcome.cause, outcome.note, true };

    if (!cannot_be_refused(c, p) || r.disconnect)
        return r;
    if (r.drop == DROPPED_QUOTA_EXCEEDED || r.drop == DROPPED_DELAYED_FULL || r.drop == DROPPED_DISK_RESERVE)
        r.cause = REFUSED_NO_ROOM;
    else if (r.drop == DROPPED_TOPIC_TOO_LONG || r.drop == DROPPED_TOO_MANY_LEVELS || r.drop == DROPPED_MALFORMED)
        r.disconnect = drop_reason_name(r.drop);
    return r;
}

static enum mqtt_reason publish_and_answer(struct connection *c, const struct incoming *in, bool again)
{
    struct publish_outcome outcome;
    struct refusal         at_rate;

    if (pays_at_its_turn(c, in) && !pay_rates(c, in, &at_rate))
        return refuse(c, in, at_rate);
    outcome = publish(c, in, again);
    if (UNLIKELY(outcome.is_pending))
        return RC_SUCCESS;
    if (UNLIKELY(outcome.disk_full))
        return refuse(c, in, (struct refusal){ REFUSED_NO_ROOM, RC_QUOTA_EXCEEDED, NULL, outcome.cause, NULL, true });
    if (UNLIKELY(outcome.reason >= RC_UNSPECIFIED_ERROR))
        return refuse(c, in, refusal_of(c, &in->p, outcome));
    if (in->p.qos == 2 && c->session) /* the first copy of a resent message may have taken another path */
        add_receipt(c->session, &in->p, again || in->p.dup ? PUBLISH_ANY_SHARD : outcome.shard);
    if (!outcome.deferred)
        answer(c, &in->p, outcome.reason);
    forward_throttle_apply(c);
    return RC_SUCCESS;
}

static void note_bridge_options(struct session *s, struct subscription *sub, void *arg UNUSED)
{
    if (subscription_options(sub).no_local && subscription_options(sub).retain_as_published)
        s->connection->flags |= CONN_LIKE_BRIDGE;
}

/* mosquitto 2.0.11 sends the whole backlog of a bridge before its first PUBREL, whatever we announce. Disconnected for that, it
 * starts over, for ever. The packet identifiers bound what a bridge can hold; a limit that was lowered binds it too. */
static bool may_exceed_awaiting_rel(struct connection *c)
{
    if (c->zone->mqtt.max_awaiting_rel < AWAITING_REL_DEFAULT)
        return false;
    if (!(c->flags & (CONN_BRIDGE | CONN_LIKE_BRIDGE)))
        session_each_subscription(c->session, note_bridge_options, NULL);
    return (c->flags & (CONN_BRIDGE | CONN_LIKE_BRIDGE)) != 0;
}

uint32_t publish_awaiting_rel_max(struct connection *c)
{
    return may_exceed_awaiting_rel(c) ? max_u32(c->zone->mqtt.max_awaiting_rel, UINT16_MAX)
                                      : c->zone->mqtt.max_awaiting_rel;
}

static bool awaits_too_many(struct connection *c)
{
    uint32_t waiting = c->session->receipts ? c->session->receipts->count : 0;

    return waiting >= c->zone->mqtt.max_awaiting_rel && !may_exceed_awaiting_rel(c);    /* [MQTT-3.3.4-7] */
}

static enum mqtt_reason publish_exactly_once(struct connection *c, const struct incoming *in)
{
    const struct publish *p = &in->p;
    enum receipt_state    state = receipts_state(c->session->receipts, p->packet_id);

    if (state == RECEIPT_NONE && !in->taken && awaits_too_many(c))
        return refuse_for(c, in, REFUSED_TOO_MANY, RC_RECEIVE_MAXIMUM_EXCEEDED);
    if (state != RECEIPT_HELD && state != RECEIPT_UNCONFIRMED)
        return publish_and_answer(c, in, false);
    metric_inc(METRIC_PACKETS_PUBLISH_INUSE);
    if (may_be_repetition(c, p))
        return publish_and_answer(c, in, true);    /* the first copy may not be on disk */
    report_drop(c, p, DROPPED_PACKET_ID_IN_USE, NULL);
    answer(c, p, RC_PACKET_IDENTIFIER_INUSE);
    return RC_SUCCESS;
}

static inline enum mqtt_reason publish_by_qos(struct connection *c, const struct incoming *in)
{
    return in->p.qos == 2 ? publish_exactly_once(c, in) : publish_and_answer(c, in, false);
}

/* DROPPED_UNSPECIFIED: it need not wait behind earlier messages of its connection. */
static enum drop_reason blocked_by_waiting(const struct connection *c, const struct incoming *in)
{
    if (LIKELY(!follows_waiting(c, in)) || in->taken)
        return DROPPED_UNSPECIFIED;
    return waiting_publishes_block(c, &in->p);
}

/* It may be published. */
static inline enum mqtt_reason take(struct connection *c, struct incoming *in)
{
    struct limit_verdict limit =
        message_limits_check(&c->zone->mqtt, (struct message_facts){ .qos = in->p.qos, .retain = in->p.retain });
    enum drop_reason     blocker = blocked_by_waiting(c, in);

    hook_client_authorized(c, "publish", in->p.topic, true);
    if (UNLIKELY(limit.code != RC_SUCCESS))
        return refuse(c, in, (struct refusal){ .cause = REFUSED_LIMIT, .reason = limit.code, .drop = limit.drop });
    if (UNLIKELY(blocker != DROPPED_UNSPECIFIED) && may_wait_for_rate(c, &in->p))
        return refuse(c, in, (struct refusal){ .cause = REFUSED_SLOWED, .reason = RC_QUOTA_EXCEEDED, .drop = blocker });
    return publish_by_qos(c, in);
}

/* ---- a packet that waited ---- */

static inline bool repeats_stored_message(const struct connection *c, const struct publish *p)
{
    return may_be_repetition(c, p) && durable_stored_receipt(c->session, p->packet_id) == STORED_RECEIPT_YES;
}

/* It still passes authorization and the hooks, because the queues of actions and links may lack the first copy. */
static bool repeats_taken_message(const struct connection *c, const struct publish *p)
{
    return (may_be_repetition(c, p) && receipts_state(c->session->receipts, p->packet_id) == RECEIPT_UNCONFIRMED) ||
           repeats_stored_message(c, p);
}

/* It goes on as if it had just been read. */
static struct incoming incoming_of_held(struct connection *c, const struct held_packet *h)
{
    struct incoming  in = { .flags = h->flags, .body = h->body, .access_version = h->access_version };
    enum mqtt_reason reason = decode_publish(h->body, h->flags, c->version, c->zone->mqtt.strict_mode, &in.p);

    assert(reason == RC_SUCCESS);    /* it was, before */
    (void)reason;
    in.p.topic = h->topic;
    in.taken = repeats_taken_message(c, &in.p);
    return in;
}

static void end_held(struct connection *c, struct held_packet *h, enum mqtt_reason reason)
{
    held_packet_free(h);
    if (reason != RC_SUCCESS)
        connection_close(c, reason, reason_name((uint8_t)reason));
}

static bool access_has_changed(const struct connection *c, const struct incoming *in)
{
    return auth_changes_concern(c->client->client_id, c->client->username, in->access_version);
}

/* With AUTH_ASKING the packet is held until done() is called. */
static inline enum auth_verdict authorize(struct connection *c, struct incoming *in, auth_verdict_fn *done)
{
    const struct publish *p = &in->p;
    struct view           topic = topic_to_authorize(c->conf, p->topic);
    struct auth_access    a = { AUTH_PUBLISH, topic, p->qos, p->retain, c->worker->now_ms, &c->worker->mailbox };
    struct auth_question *question;
    enum auth_verdict     verdict;

    in->access_version = auth_changes_latest();
    verdict = auth_authorize(c->client, &a, done, c, &question);
    if (UNLIKELY(verdict == AUTH_ASKING))
        hold_incoming(c, in, question);
    return verdict;
}

static enum mqtt_reason take_if_authorized(struct connection *c, struct incoming *in);

static void on_verdict(void *arg, bool allowed)
{
    struct connection  *c = arg;
    struct held_packet *h = packet_release(c);
    struct incoming     in;

    if (!h)
        return;
    in = incoming_of_held(c, h);
    if (allowed && access_has_changed(c, &in))
        end_held(c, h, take_if_authorized(c, &in));
    else
        end_held(c, h, allowed ? take(c, &in) : refuse_denied(c, &in));
}

static void on_verdict_after_screening(void *arg, bool allowed);

/* Frees h, or passes its screening on to the packet that is held next. */
static void publish_screened(struct connection *c, struct held_packet *h, enum auth_verdict verdict)
{
    struct incoming in = incoming_of_held(c, h);

    in.screening = h->screening;
    if (verdict == AUTH_ALLOWED && access_has_changed(c, &in))
        verdict = authorize(c, &in, on_verdict_after_screening);
    if (verdict == AUTH_ASKING) {
        c->extra->held->screening = h->screening;
        h->screening = NULL;
        held_packet_free(h);
        return;
    }
    end_held(c, h, verdict == AUTH_ALLOWED ? publish_by_qos(c, &in) : refuse_denied(c, &in));
}

static void on_verdict_after_screening(void *arg, bool allowed)
{
    struct held_packet *h = packet_release(arg);

    if (h)
        publish_screened(arg, h, allowed ? AUTH_ALLOWED : AUTH_DENIED);
}

static void on_screened(void *arg)
{
    on_verdict_after_screening(arg, true);
}

static inline enum mqtt_reason take_if_authorized(struct connection *c, struct incoming *in)
{
    switch (authorize(c, in, on_verdict)) {
    case AUTH_ALLOWED:
        return take(c, in);
    case AUTH_ASKING:
        return RC_SUCCESS;
    case AUTH_DENIED:
    default:
        return refuse_denied(c, in);
    }
}

static bool is_for_a_limit(struct refusal r)
{
    return r.reason == RC_QUOTA_EXCEEDED || r.reason == RC_RECEIVE_MAXIMUM_EXCEEDED;
}

static void on_receipts_loaded(struct connection *c, bool is_loaded)
{
    struct held_packet *h = packet_release(c);
    struct incoming     in;

    if (!h)
        return;
    in = incoming_of_held(c, h);
    if (!is_loaded)
        end_held(c, h, RC_SERVER_UNAVAILABLE);
    else if (h->refusal.reason == RC_SUCCESS || (in.taken && is_for_a_limit(h->refusal)))
        end_held(c, h, take_if_authorized(c, &in));
    else
        end_held(c, h, refuse(c, &in, h->refusal));
}

static void on_verdict_for_waiting(void *arg, bool allowed)
{
    struct held_packet *h = packet_release(arg);

    if (h)
        waiting_publish_resume(arg, allowed, h->access_version);
    held_packet_free(h);
}

static enum mqtt_reason publish_waiting(struct connection *c, struct incoming *in)
{
    enum auth_verdict verdict = in->retried->is_denied ? AUTH_DENIED : AUTH_ALLOWED;

    if (verdict == AUTH_ALLOWED && access_has_changed(c, in))
        verdict = authorize(c, in, on_verdict_for_waiting);
    if (verdict == AUTH_ASKING) {
        in->retried->must_wait = true;
        return RC_SUCCESS;
    }
    if (verdict == AUTH_DENIED)
        return refuse_denied(c, in);
    in->retried->access_version = in->access_version;
    return publish_by_qos(c, in);
}

void handle_waiting_publish(struct connection *c, struct waiting_publish *w)
{
    struct incoming  in = { .flags = w->flags, .body = w->body, .retried = w, .screening = w->screening, .access_version = w->access_version };
    enum mqtt_reason reason = decode_publish(w->body, w->flags, c->version, c->zone->mqtt.strict_mode, &in.p);

    if (reason == RC_SUCCESS) {
        in.p.topic = w->topic;
        in.taken = repeats_taken_message(c, &in.p);
        reason = publish_waiting(c, &in);
    }
    if (reason != RC_SUCCESS)
        connection_close(c, reason, reason_name((uint8_t)reason));
}

/* ---- a packet that was just read ---- */

static inline enum mqtt_reason admit(struct connection *c, struct incoming *in)
{
    const struct publish *p = &in->p;
    struct limit_verdict  limit = message_limits_check(&c->zone->mqtt, (struct message_facts){ .topic = p->topic });
    struct refusal        at_rate;

    if (UNLIKELY(limit.code != RC_SUCCESS))
        return refuse(c, in, (struct refusal){ .cause = REFUSED_LIMIT, .reason = limit.code, .drop = limit.drop });
    if (!in->taken && !may_wait_for_rate(c, p)) {
        if (blocked_by_waiting(c, in) != DROPPED_UNSPECIFIED) /* QoS 0 would take what its earlier messages wait for */
            return refuse_for(c, in, REFUSED_RATE, RC_QUOTA_EXCEEDED);
        if (!pay_rates(c, in, &at_rate))
            return refuse(c, in, at_rate);
    }
    return take_if_authorized(c, in);
}

static enum mqtt_reason admit_with_used_id(struct connection *c, struct incoming *in)
{
    const struct publish *p = &in->p;

    if (may_be_repetition(c, p) && receipts_state(c->session->receipts, p->packet_id) == RECEIPT_HELD)
        return acknowledge_repetition(c, p);    /* behind the PUBREC of its first copy */
    in->taken = repeats_taken_message(c, p);
    return admit(c, in);
}

/* Confirms the receipt if the first copy has been stored meanwhile. */
static bool first_copy_is_pending(const struct connection *c, const struct publish *p)
{
    struct receipt         *receipt = may_be_repetition(c, p) ? receipts_find(c->session->receipts, p->packet_id) : NULL;
    enum first_copy_outcome outcome;

    if (!receipt || receipt->state != RECEIPT_FORGOTTEN)
        return false;
    outcome = first_copy_outcome(receipt->first_copy);
    if (outcome == FIRST_COPY_STORED)
        receipt->state = RECEIPT_HELD;
    return outcome == FIRST_COPY_PENDING;
}

/* The first copy can belong to another worker, and the wait is rare and short, so it is polled. */
static void on_first_copy_poll(evutil_socket_t fd, short what, void *arg)
{
    struct connection  *c = arg;
    struct held_packet *h = c->extra->held;
    struct incoming     in;

    (void)fd;
    (void)what;
    if (c->state != CONN_CONNECTED)
        return;
    in = incoming_of_held(c, h);
    if (!first_copy_is_pending(c, &in.p)) {
        h = packet_release(c);
        end_held(c, h, admit_with_used_id(c, &in));
    } else if (c->worker->now_ms - h->since_ms > c->zone->durable_sessions.ack_timeout) {
        metric_inc(METRIC_CONNECTIONS_ACK_TIMEOUT);
        connection_close(c, RC_SERVER_BUSY, "ack_timeout");
    }
}

static void await_first_copy(struct connection *c, const struct incoming *in)
{
    struct held_packet *h;

    hold_incoming(c, in, NULL);
    h = c->extra->held;
    h->since_ms = c->worker->now_ms;
    h->poll = event_new(c->worker->base, -1, EV_PERSIST, on_first_copy_poll, c);
    (void)event_add(h->poll, &(struct timeval){ .tv_usec = FIRST_COPY_POLL_US });
}

enum mqtt_reason handle_publish(struct connection *c, const struct frame *f, struct view body)
{
    struct incoming  in;
    struct publish  *p = &in.p;
    enum mqtt_reason reason;

    metric_inc(METRIC_PACKETS_PUBLISH_RECEIVED);
    reason = decode_publish(body, f->flags, c->version, c->zone->mqtt.strict_mode, p);
    if (UNLIKELY(reason != RC_SUCCESS))
        return reason;
    if (UNLIKELY(c->client->is_site)) {
        hook_site_sent(c, p->payload);
        return RC_SUCCESS;
    }
    publish_count_received(p->qos);
    if (p->props.seen && (reason = resolve_alias(c, p)) != RC_SUCCESS)
        return reason;
    in.flags = f->flags;
    in.body = body;
    in.retried = NULL;
    in.taken = false;
    in.screening = NULL;
    in.access_version = 0;
    if (UNLIKELY(p->dup))
        durable_note_resend(c->session);
    if (UNLIKELY(follows_waiting(c, &in)) && waiting_publishes_include(c, p))
        return RC_SUCCESS;
    if (LIKELY(p->qos != 2 || !receipts_has(c->session->receipts, p->packet_id))) {
        in.taken = repeats_stored_message(c, p);
        return admit(c, &in);
    }
    remove_stale_receipt(c->session, p);
    if (!first_copy_is_pending(c, p))
        return admit_with_used_id(c, &in);
    await_first_copy(c, &in);
    return RC_SUCCESS;
}
