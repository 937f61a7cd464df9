/*
 * connect_session.c - the client may come in: its session, and CONNACK. See pending_connect.h.
 *
 *   claim of the client id -> session made, resumed or taken over -> CONNACK -> delivery
 */
#include <poll.h>
#include <stdlib.h>
#include <sys/socket.h>

#include "auth/client_info.h"
#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/session/durable_session.h"
#include "broker/core/durable/session/durable_will.h"
#include "broker/core/hook.h"
#include "broker/core/node/deletion_guard.h"
#include "broker/core/node/health.h"
#include "broker/core/peers/nodes.h"
#include "broker/core/peers/session_query.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/connection_extra.h"
#include "broker/core/protocol/handle.h"
#include "broker/core/protocol/pending_connect.h"
#include "broker/core/session/registry.h"
#include "broker/core/session/session.h"
#include "broker/core/session/session_restore.h"
#include "broker/core/session/will.h"
#include "broker/core/transport/listener.h"
#include "broker/core/worker.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/state_memory.h"
#include "broker/lib/mqtt/topic.h"

/* ---- CONNACK ---- */

/* How much a CONNACK says, so that it fits the client's Maximum Packet Size. */
enum connack_form {
    CONNACK_FULL,
    CONNACK_NO_DEFAULTS, /* without properties that state their default */
    CONNACK_NO_OFFERS,   /* also without what the client can do without: topic aliases, Response Information */
};

static void put_available(struct buffer *b, enum property_id id, bool available, enum connack_form form)
{
    if (!available || form == CONNACK_FULL)
        props_put_u8(b, id, available);
}

static void put_capabilities(struct buffer *b, const struct conf_mqtt *m, enum connack_form form)
{
    if (m->max_qos_allowed < 2)
        props_put_u8(b, PROP_MAXIMUM_QOS, (uint8_t)m->max_qos_allowed);
    put_available(b, PROP_RETAIN_AVAILABLE, m->retain_available, form);
    if (form == CONNACK_FULL || m->max_packet_size < PACKET_REMAINING_MAX)
        props_put_u32(b, PROP_MAXIMUM_PACKET_SIZE, (uint32_t)min_u64(m->max_packet_size, PACKET_REMAINING_MAX));
    if (form == CONNACK_FULL || (form == CONNACK_NO_DEFAULTS && m->max_topic_alias > 0))
        props_put_u16(b, PROP_TOPIC_ALIAS_MAXIMUM, (uint16_t)m->max_topic_alias);
    put_available(b, PROP_WILDCARD_AVAILABLE, m->wildcard_subscription, form);
    put_available(b, PROP_SUBSCRIPTION_ID_AVAILABLE, true, form);
    put_available(b, PROP_SHARED_AVAILABLE, m->shared_subscription, form);
}

static void put_connack_props(struct buffer *props, const struct connection *c, uint32_t expiry_s,
                              enum connack_form form)
{
    const struct conf_mqtt       *m = &c->zone->mqtt;
    const struct pending_connect *pending = c->extra->connect;
    const struct connect         *p = &pending->packet;

    put_capabilities(props, m, form);
    if (form == CONNACK_FULL || c->extra->receive_maximum != UINT16_MAX)
        props_put_u16(props, PROP_RECEIVE_MAXIMUM, c->extra->receive_maximum);
    if (m->server_keepalive)
        props_put_u16(props, PROP_SERVER_KEEP_ALIVE, c->keep_alive_s);    /* [MQTT-3.1.2-21] */
    if (pending->assigned)
        props_put_view(props, PROP_ASSIGNED_CLIENT_ID, c->client->client_id);
    if (p->props.request_response_info && m->response_information[0] && form != CONNACK_NO_OFFERS)
        props_put_view(props, PROP_RESPONSE_INFO, view_of(m->response_information));
    if (expiry_s != c->extra->expiry_s)
        props_put_u32(props, PROP_SESSION_EXPIRY, expiry_s);
    if (props_has(&p->props, PROP_AUTH_METHOD)) {
        props_put_view(props, PROP_AUTH_METHOD, p->props.auth_method);
        if (buffer_len(&pending->auth_data))
            props_put_view(props, PROP_AUTH_DATA, buffer_view(&pending->auth_data));
    }
}

/* The fullest form that fits [MQTT-3.1.2-24]. False: none does. */
static bool write_connack(struct buffer *out, const struct connection *c, bool session_present, uint32_t expiry_s)
{
    struct buffer props;
    bool          fits = false;

    buffer_init(&props);
    for (enum connack_form form = CONNACK_FULL; form <= CONNACK_NO_OFFERS && !fits; form++) {
        buffer_clear(&props);
        buffer_clear(out);
        if (c->version == MQTT_5_0)
            put_connack_props(&props, c, expiry_s, form);
        encode_connack(out, c->version, session_present, RC_SUCCESS, buffer_view(&props));
        fits = buffer_len(out) <= c->peer_max_packet;
    }
    buffer_fini(&props);
    return fits;
}

static bool connack_fits(const struct connection *c, uint32_t expiry_s)
{
    struct buffer b;
    bool          fits;

    if (LIKELY(c->peer_max_packet >= PACKET_REMAINING_MAX))
        return true;
    buffer_init(&b);
    fits = write_connack(&b, c, false, expiry_s);
    buffer_fini(&b);
    return fits;
}

/* connect_claim() has made sure that it fits. */
static void send_connack(struct connection *c, bool session_present, uint32_t expiry_s)
{
    struct buffer b;

    buffer_init(&b);
    (void)write_connack(&b, c, session_present, expiry_s);
    connection_send_raw(c, buffer_view(&b), PACKET_CONNACK);
    buffer_fini(&b);
}

/* ---- the session ---- */

/* MQTT 3 has no property for it, so the importer puts it into the password, behind the owner. */
static uint32_t restored_expiry_s(const struct connect *p)
{
    struct cursor password = cursor_of(view_skip(p->password, sizeof(uint64_t)));

    return p->version == MQTT_5_0 ? p->props.session_expiry_s : (uint32_t)read_le(&password, 4);
}

static uint32_t mqtt3_expiry_s(const struct conf_zone *zone)
{
    uint64_t expiry_ms = deletion_limit("mqtt.session_expiry_interval", zone->name, zone->mqtt.session_expiry_interval);

    return (uint32_t)min_u64(expiry_ms / 1000, SESSION_NEVER_EXPIRES);
}

static uint32_t granted_expiry_s(const struct connection *c, const struct connect *p)
{
    const struct conf_mqtt *m = &c->zone->mqtt;
    uint32_t                asked;

    if (connection_restores_session(c))
        return restored_expiry_s(p);
    if (p->version != MQTT_5_0)
        return p->clean_start ? 0 : mqtt3_expiry_s(c->zone);
    asked = props_has(&p->props, PROP_SESSION_EXPIRY) ? p->props.session_expiry_s : 0;
    if (m->max_session_expiry_interval == CONF_INFINITY)
        return asked;
    return (uint32_t)min_u64(
        asked,
        deletion_limit("mqtt.max_session_expiry_interval", c->zone->name, m->max_session_expiry_interval) / 1000);
}

uint32_t connect_expiry_at_close_s(const struct connection *c, uint32_t granted_s)
{
    if (granted_s == 0 || c->version == MQTT_5_0 || connection_restores_session(c))
        return granted_s;
    return max_u32(granted_s, mqtt3_expiry_s(conf_zone_find(c->worker->conf, c->zone->name)));
}

static void replace_will(struct session *s, const struct connect *p)
{
    will_free(s->will);    /* a delay that was running is over: the client is back [MQTT-3.1.3-9] */
    s->will = p->will.present ? will_new(s, &p->will) : NULL;
}

static void set_session(struct session *s, struct connection *c, const struct pending_connect *pending)
{
    const struct connect *p = &pending->packet;
    uint32_t              window = c->zone->mqtt.max_inflight;

    if (p->version == MQTT_5_0)
        window = min_u32(window, p->props.receive_maximum);    /* [MQTT-3.3.4-9] */
    s->send_quota = listener_is_inside(c->listener) ? 0 : (uint16_t)window;    /* an import takes no messages */
    s->expiry_s = granted_expiry_s(c, p);
    s->clean_start = p->clean_start;
    if (!view_eq(session_mountpoint(s), client_info_mountpoint(c->client))) {
        free(s->mountpoint);
        s->mountpoint = client_info_mountpoint(c->client).len ? mem_strndup(client_info_mountpoint(c->client)) : NULL;
    }
    session_attach(s, c);
    replace_will(s, p);
    if (s->will)
        will_note_connect(s->will, c);
}

/* Nobody is there to take it: it waits for its expiry like any detached session. */
static void settle_unclaimed(struct claim *claim)
{
    struct session *s = claim->session;

    if (s) {
        session_park(s);
        if (s->will && !timer_running(&s->will->timer))    /* stopped when the session moved */
            will_start(s, s->expiry_s);
    }
    registry_settle(claim->worker->broker->registry, claim, s);
}

/* Sparkplug demands QoS 1 for it, but some libraries use 0. Without it, hosts take the node's last values for current ones. */
static bool is_sparkplug_death(struct view topic)
{
    return topic_matches(VIEW("spBv1.0/+/NDEATH/+"), topic);
}

/* A will that was accepted at QoS 1 or 2, or is to be retained, survives the node (sessions.md §7.10). Its CONNACK and its delivery
 * wait for the disk, which other clients are spared. In a cluster, wants_row() stores the others. */
static bool keeps_will(const struct connection *c, const struct connect_will *will)
{
    const struct broker *b = c->worker->broker;

    if (!will->present || !b->durable || !c->zone->durable_sessions.enable || !c->conf->durable.keep_wills)
        return false;
    if (will->qos > 0 || will->retain)
        return true;
    return !b->durable->membership && is_sparkplug_death(will->topic) && !durable_is_full(c->worker) &&
           !health_disk_hangs();
}

/* In a cluster, a row lets the node of the client's next connection check the owner, and put the will first. */
static bool wants_row(const struct connection *c, const struct claim *claim, const struct connect_will *will)
{
    bool may_be_contested = claim->identity.owner && !c->extra->connect->assigned;

    return (may_be_contested || (will->present && c->conf->durable.keep_wills)) && c->zone->durable_sessions.enable &&
           durable_hands_over(c->worker->broker->durable);
}

void connect_refuse_other_owner(struct claim *claim)
{
    struct connection *c = claim->connection;

    if (!c)
        return;
    connect_refuse(c, RC_NOT_AUTHORIZED, "session_owner_differs");
    assert(!claim->connection);
}

void connect_abandoned(struct claim *claim)
{
    metric_inc(METRIC_CLIENT_CONNECT_ABANDONED);
    if (claim->connection)    /* else it has noticed by itself */
        connection_close_silently(claim->connection, RC_UNSPECIFIED_ERROR, "abandoned");
    assert(!claim->connection);
}

/* The client asks for a new session that would stay in memory without it. */
static bool adds_offline_session(const struct claim *claim)
{
    const struct connection *c = claim->connection;
    uint32_t                 expiry_s = granted_expiry_s(c, &c->extra->connect->packet);

    return !claim->session && expiry_s > 0 && !durable_wanted(claim->worker, c->zone, expiry_s);
}

static void claim_in_store(struct claim *claim)
{
    struct connection *c;

    if (claim->connection && adds_offline_session(claim) && !state_memory_admits(STATE_OFFLINE_SESSIONS, 0))
        connect_refuse(claim->connection, RC_QUOTA_EXCEEDED, "state_memory");
    c = claim->connection;
    if (c) {
        const struct connect *p = &c->extra->connect->packet;

        claim->expiry_s = granted_expiry_s(c, p);
        claim->stays = durable_wanted(claim->worker, c->zone, claim->expiry_s);
        claim->keeps_will = keeps_will(c, &p->will);
        claim->wants_row = wants_row(c, claim, &p->will);
    }
    if (claim->worker->broker->durable && (c || claim->kick)) {
        if (claim->session)
            session_stop_timers(claim->session);
        if (!c || !will_order_defers(claim->worker->broker->durable, claim))
            durable_claim(claim);    /* ‖ before CONNACK */
    } else if (!c || !will_order_defers(NULL, claim)) {
        connect_claimed(claim);
    } else if (claim->session) {
        session_stop_timers(claim->session);
    }
}

void connect_granted(struct claim *claim)
{
    struct connection *c;

    assert_on_worker(claim->worker);
    claim->connect_stamp = nodes_stamp_connection(claim->worker);
    if (UNLIKELY(claim->abandoned) && claim->connection && !claim->connection->partial)
        connect_abandoned(claim);
    c = claim->connection;
    if (!c || c->extra->connect->assigned || !session_query_start(claim, claim_in_store))
        claim_in_store(claim);
    else if (claim->session)
        session_stop_timers(claim->session);
}

/* In memory it was there, but not on disk any more: entry time says that it has expired. */
static struct session *drop_expired(struct claim *claim)
{
    struct session *s = claim->session;

    if (!s || !s->durable || !claim->durable_ok || claim->present)
        return s;
    claim->session = NULL;
    session_end(s, SESSION_EXPIRED);
    return NULL;
}

void connect_claimed(struct claim *claim)
{
    struct connection      *c = claim->connection;
    struct worker          *w = claim->worker;
    struct session         *s;
    struct pending_connect *pending;
    uint64_t                owner = session_owner_to_announce(&claim->identity);
    uint64_t                stamp = claim->connect_stamp;
    bool                    present;

    if (!c) {
        durable_unclaimed(claim);
        settle_unclaimed(claim);
        return;
    }
    pending = c->extra->connect;
    if (claim->durable_failed) {
        connect_refuse(c, RC_SERVER_UNAVAILABLE, "store_unavailable");
        settle_unclaimed(claim);
        return;
    }
    s = drop_expired(claim);
    present = s != NULL;
    if (!s)
        s = session_new(w, claim->entry, c->conf, c->zone);
    else
        metric_inc(METRIC_SESSION_RESUMED);
    pending->has_new_owner = claim->has_new_owner;
    c->claim = NULL;
    connection_move(c, CONN_CONNECTED);
    set_session(s, c, pending);
    if (claim->durable_ok && claim->stays)
        durable_attach(s, claim);
    registry_note_connected(claim);
    if (w->broker->nodes && !s->durable)
        receipts_mark_inherited(s->receipts);
    if (claim->durable_ok && !claim->stays && !s->will)
        s->will = will_new_placeholder(s);
    if (claim->durable_ok && s->will) {
        s->will->sid = claim->sid;
        s->will->epoch = claim->epoch;
        s->will->alone = !claim->stays;
    }
    hook_session_opened(c, present);
    send_connack(c, present, s->expiry_s);
    if (!connection_restores_session(c))
        hook_connect_answered(c, RC_SUCCESS);
    metric_inc(METRIC_CLIENT_CONNACK);
    metric_inc(METRIC_CLIENT_CONNECTED);
    metric_inc(METRIC_LIVE_CONNECTIONS_COUNT);
    registry_settle(w->broker->registry, claim, s);
    connection_start_keep_alive(c);
    if (!connection_restores_session(c))
        hook_client_connected(c);    /* may read the packet */
    nodes_client_connected(w, c->client, stamp, owner);
    connect_pending_free(c);
    connection_extra_trim(c);
    if (present) {
        session_resume_delivery(s);
        durable_resume_retained(s);
    }
    connection_try_again(c);    /* what it sent ahead */
}

bool connect_peer_has_closed(const struct connection *c)
{
    struct pollfd p = { .fd = c->transport.fd, .events = POLLRDHUP };

    return p.fd >= 0 && poll(&p, 1, 0) == 1 && (p.revents & (POLLRDHUP | POLLHUP | POLLERR));
}

/* The client has closed its end, and nothing but the CONNECT came from it. What follows one that is encrypted cannot be
 * seen from here. */
static bool is_abandoned(const struct connection *c)
{
    char next;

    if (!connect_peer_has_closed(c))
        return false;
    return c->kind != CONF_TCP || recv(c->transport.fd, &next, 1, MSG_PEEK | MSG_DONTWAIT) <= 0;
}

void connect_claim(struct connection *c)
{
    struct claim *claim;

    if (!connack_fits(c, granted_expiry_s(c, &c->extra->connect->packet))) {    /* before a session is taken over */
        connect_refuse(c, RC_IMPLEMENTATION_SPECIFIC_ERROR, "connack_exceeds_maximum_packet_size");
        return;
    }
    c->client->is_partial = listener_is_inside(c->listener);    /* an import does not bring the login */
    if (!will_sender_fits(c)) {
        connect_refuse(c, RC_IMPLEMENTATION_SPECIFIC_ERROR, "will_sender_too_large");
        return;
    }
    claim = mem_zalloc(sizeof(*claim));
    claim->worker = c->worker;
    claim->connection = c;
    claim->clean_start = c->extra->connect->packet.clean_start;
    claim->abandoned = is_abandoned(c);
    claim->identity = session_identity_of(c);
    connection_move(c, CONN_CLAIMING);
    c->claim = claim;
    registry_claim(c->worker->broker->registry, c->client->client_id, claim);
}
