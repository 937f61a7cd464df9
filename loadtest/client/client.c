/* client.c - the client's side of MQTT, no more of it than load needs: its connection, and what it receives. */
#include "loadtest/client/client.h"

#include <errno.h>
#include <math.h>
#include <stdlib.h>
#include <sys/epoll.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/packet.h"
#include "broker/lib/mqtt/reason_code.h"
#include "loadtest/client/client_parts.h"

#define SUBSCRIBE_BATCH 500u    /* filters in one SUBSCRIBE */
#define READ_ROUNDS     8u      /* before others get their turn */
#define SLOW_READ_BYTES 4096u
#define SLOW_CATCH_UP_NS 20000000u    /* a slow consumer gets its turn every 10 ms, and reads what was due meanwhile */

/* --failover: the defaults of Eclipse Paho C. The back-off doubles with each failed attempt. */
#define CONNECT_TIMEOUT_NS (30 * 1000000000ull)
#define BACKOFF_MIN_NS     1000000000ull
#define BACKOFF_MAX_NS     (60 * 1000000000ull)

/* ---- life ------------------------------------------------------------------------------------------------------- */

void client_init(struct client *c, struct worker *w, enum role role, uint32_t index)
{
    *c = (struct client){ .worker = w, .role = role, .index = index, .state = CLIENT_GONE, .transport.fd = -1 };
    node_init(&c->dirty);
    node_init(&c->again);
    node_init(&c->refill);
    node_init(&c->ping);
}

static void close_transport(struct client *c)
{
    transport_close(&c->transport);
    list_remove(&c->dirty);
    list_remove(&c->again);
    list_remove(&c->refill);
    list_remove(&c->ping);
    free(c->rest);
    c->rest = NULL;
    c->rest_len = 0;
    c->state = CLIENT_GONE;
}

/* The index for plan_port() and plan_target(). After a failover, the client tries the remaining nodes in turn. */
static uint32_t target_index(const struct client *c)
{
    uint32_t nodes = plan_node_count(c->worker->plan);

    return c->attempts == 0 ? c->index : c->index + 1 + (c->index / nodes + c->attempts) % (nodes - 1);
}

static void begin_failover(struct client *c)
{
    struct worker *w = c->worker;

    (void)atomic_compare_exchange_strong(&w->shared->failure_ns, &(uint64_t){ 0 }, w->now_ns);
    w->storm_ns = atomic_load(&w->shared->failure_ns);
    COUNT(c, dropped);
    c->is_in_storm = true;
    c->attempts = 1;
    close_transport(c);
}

static void schedule_retry(struct client *c)
{
    COUNT(c, retried);
    c->began_ns = clock_monotonic_ns() + min_u64(BACKOFF_MIN_NS << min_u32(c->attempts - 1u, 16), BACKOFF_MAX_NS);
    c->attempts++;
}

/* The connection could not be made, was refused, or is lost. */
static void fail(struct client *c, const char *reason)
{
    const struct plan *p = c->worker->plan;

    if (c->state == CLIENT_UP && c->attempts == 0 && plan_fails_over(p, c->role, c->index)) {
        begin_failover(c);
        return;
    }
    failures_note(&c->worker->stats->failures, 1, "%s %s port %u: %s",
                  c->state != CLIENT_UP  ? "cannot connect to"
                  : c->role == ROLE_SLOW ? "a slow consumer lost"
                                         : "lost",
                  plan_target(p, c->role, target_index(c))->host, plan_port(p, c->role, target_index(c)), reason);
    if (c->state == CLIENT_UP && c->role == ROLE_SLOW)
        COUNT(c, slow_disconnected);
    else if (c->state == CLIENT_UP)
        COUNT(c, disconnected);
    else if (c->attempts > 0)
        schedule_retry(c);
    else
        COUNT(c, connect_failed);
    if (c->state != CLIENT_UP)
        c->worker->opening--;
    close_transport(c);
}

static uint32_t ordinal(const struct client *c)
{
    const struct plan *p = c->worker->plan;

    return c->index + (c->role == ROLE_PUB ? p->clients[ROLE_SUB] : 0);
}

static bool load_own_certificate(struct client *c)
{
    const struct plan *p = c->worker->plan;
    struct buffer      certfile = { 0 }, keyfile = { 0 };
    bool               is_loaded = true;

    if (c->transport.ssl && plan_own_file(p, c->role, c->index, CREDENTIAL_CERTFILE, &certfile) &&
        plan_own_file(p, c->role, c->index, CREDENTIAL_KEYFILE, &keyfile))
        is_loaded = transport_use_certificate(&c->transport, buffer_view(&certfile).p, buffer_view(&keyfile).p);
    buffer_fini(&certfile);
    buffer_fini(&keyfile);
    return is_loaded;
}

void client_open(struct client *c)
{
    struct worker     *w = c->worker;
    struct epoll_event ev = { .events = EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET, .data.ptr = c };

    c->began_ns = clock_monotonic_ns();
    c->state = CLIENT_OPENING;
    w->opening++;
    if (!transport_open(&c->transport, w->plan, plan_target(w->plan, c->role, target_index(c)), w->tls,
                        plan_port(w->plan, c->role, target_index(c)), ordinal(c)) ||
        !load_own_certificate(c))
        fail(c, transport_failure());
    else if (epoll_ctl(w->epoll, EPOLL_CTL_ADD, c->transport.fd, &ev) < 0)
        fail(c, strerror(errno));
}

void client_drop(struct client *c)
{
    assert((c->role == ROLE_IDLE || c->role == ROLE_SUB) && c->state == CLIENT_UP);
    COUNT(c, dropped);
    if (c->role == ROLE_SUB)
        COUNT(c, resubscribing);
    c->is_in_storm = true;
    /* A reset: a million sockets in TIME_WAIT would hold the ports that are needed next. */
    if (c->worker->phase == PHASE_STORM)
        (void)setsockopt(c->transport.fd, SOL_SOCKET, SO_LINGER, &(struct linger){ .l_onoff = 1 }, sizeof(struct linger));
    close_transport(c);
}

void client_give_up(struct client *c) { fail(c, "no answer within a minute"); }

void client_continue_failover(struct client *c)
{
    if (!c->is_in_storm || c->worker->now_ns < c->began_ns)
        return;
    if (c->state == CLIENT_GONE)
        client_open(c);
    else if (c->worker->now_ns > c->began_ns + CONNECT_TIMEOUT_NS)
        fail(c, "no CONNACK within 30 s");
}

void client_end(struct client *c)
{
    if (c->state == CLIENT_UP) {
        encode_disconnect(&c->transport.out, c->worker->plan->version, 0, VIEW_NONE);
        uint64_t written = 0;

        (void)transport_flush(&c->transport, &written);
    }
    if (c->state == CLIENT_OPENING || c->state == CLIENT_CONNECTING)
        c->worker->opening--;
    close_transport(c);
}

void client_flush(struct client *c)
{
    uint64_t              written = 0;
    enum transport_status st;

    list_remove(&c->dirty);
    st = transport_flush(&c->transport, &written);
    counter_add(&c->worker->stats->counters.bytes_sent, written);
    if (st == TRANSPORT_FAILED)
        fail(c, transport_failure());
    else if (st == TRANSPORT_OK && c->role != ROLE_PUB)
        buffer_release_if_empty(&c->transport.out);
}

/* ---- CONNECT ---------------------------------------------------------------------------------------------------- */

static void send_connect(struct client *c)
{
    const struct plan *p = c->worker->plan;
    struct buffer      id = { 0 };
    struct buffer      user = { 0 };
    struct buffer      props = { 0 };
    const char        *own_password = plan_credential(p, c->role, c->index, CREDENTIAL_PASSWORD);
    struct connect     connect = {
            .version = p->version,
            .clean_start = p->o->clean,
            .keep_alive_s = (uint16_t)p->keepalive_s,
            .has_password = own_password || p->o->password,
            .password = view_of(own_password ? own_password : p->o->password),
    };

    plan_client_id(p, c->role, c->index, &id);
    connect.client_id = buffer_view(&id);
    connect.has_username = plan_username(p, c->role, c->index, &user);
    connect.username = buffer_view(&user);
    if (p->version == MQTT_5_0 && p->o->expiry_s)
        props_put_u32(&props, PROP_SESSION_EXPIRY, p->o->expiry_s);
    encode_connect(&c->transport.out, &connect, buffer_view(&props), VIEW_NONE);
    buffer_fini(&id);
    buffer_fini(&user);
    buffer_fini(&props);
    c->state = CLIENT_CONNECTING;
    mark_dirty(c);
}

static void make_subscriber(struct client *c, bool resumed);

static bool on_connack(struct client *c, struct view body)
{
    struct worker *w = c->worker;
    struct connack ack;

    if (c->state != CLIENT_CONNECTING || decode_connack(body, w->plan->version, &ack) != RC_SUCCESS || ack.reason != 0)
        return false;
    c->state = CLIENT_UP;
    w->opening--;
    if (c->is_in_storm) {
        COUNT(c, reconnected);
        histogram_record(&w->stats->reconnect, clock_monotonic_ns() - w->storm_ns);
    } else {
        COUNT(c, connected);
        histogram_record(&w->stats->connect, clock_monotonic_ns() - c->began_ns);
    }
    if (w->plan->version == MQTT_5_0 && props_has(&ack.props, PROP_SERVER_KEEP_ALIVE))
        w->keepalive_s = ack.props.server_keep_alive_s;
    if (w->keepalive_s > 0) {
        c->ping_ns = w->now_ns + w->keepalive_s * 1000000000ull;
        list_push_back(&w->pings, &c->ping);
    }
    if (c->attempts > 0 && !w->plan->o->clean && !ack.session_present)
        COUNT(c, sessions_lost);
    if (c->role == ROLE_PUB && c->pub)
        client_resume_publisher(c);
    else if (c->role == ROLE_PUB)
        client_make_publisher(c, w->plan->version == MQTT_5_0 ? ack.props.receive_maximum : 65535);
    else if (c->role != ROLE_IDLE)
        make_subscriber(c, ack.session_present);    /* what waited for it may follow in the same read */
    c->is_in_storm = false;
    return true;
}

void client_ping(struct client *c)
{
    struct worker *w = c->worker;

    encode_pingreq(&c->transport.out);
    COUNT(c, pings);
    mark_dirty(c);
    c->ping_ns += max_u32(w->keepalive_s, 1) * 1000000000ull;
    list_remove(&c->ping);
    list_push_back(&w->pings, &c->ping);
}

/* ---- subscribing ------------------------------------------------------------------------------------------------ */

static void make_subscriber(struct client *c, bool resumed)
{
    if (!c->sub)
        c->sub = mem_zalloc(sizeof(*c->sub));
    c->sub->next_filter = c->sub->acked_filters = 0;
    c->sub->sequence = c->worker->plan->pattern == PATTERN_SHARED ? &c->worker->group : &c->sub->own;
    c->sub->resumed = resumed;
    if (c->is_in_storm)
        client_subscribe(c);
}

static uint32_t filter_count(const struct client *c)
{
    return c->role == ROLE_SLOW ? plan_slow_filter_count(c->worker->plan)
                                : plan_filter_count(c->worker->plan, c->index);
}

void client_subscribe(struct client *c)
{
    struct worker              *w = c->worker;
    struct subscriber          *s = c->sub;
    struct subscription_request requests[SUBSCRIBE_BATCH];
    size_t                      ends[SUBSCRIBE_BATCH];
    struct buffer               text = { 0 };
    uint32_t                    total = filter_count(c);
    uint32_t                    n = 0;
    size_t                      start = 0;

    if (s->resumed) {
        COUNT(c, subscribers_ready);
        return;
    }
    for (; n < SUBSCRIBE_BATCH && s->next_filter < total; n++, s->next_filter++) {
        (c->role == ROLE_SLOW ? plan_slow_filter : plan_filter)(w->plan, c->index, s->next_filter, &text);
        ends[n] = buffer_len(&text);
    }
    for (uint32_t i = 0; i < n; i++) {    /* now that the text does not move any more */
        requests[i] = (struct subscription_request){
            .filter = { buffer_view(&text).p + start, ends[i] - start },
            .qos = w->plan->qos,
        };
        start = ends[i];
    }
    s->packet_id = (uint16_t)(s->packet_id % 65535 + 1);
    encode_subscribe(&c->transport.out, w->plan->version, s->packet_id, requests, n, VIEW_NONE);
    buffer_fini(&text);
    mark_dirty(c);
}

static bool on_suback(struct client *c, struct view body)
{
    struct worker *w = c->worker;
    struct suback  ack;

    if (!client_is_subscriber(c) || !c->sub || decode_suback(body, w->plan->version, &ack) != RC_SUCCESS)
        return false;
    for (size_t i = 0; i < ack.codes.len; i++) {
        if ((uint8_t)ack.codes.p[i] <= 2) {
            COUNT(c, subscribed);
        } else {
            COUNT(c, subscribe_failed);
            failures_note(&w->stats->failures, 1, "subscription refused: %s", reason_name((uint8_t)ack.codes.p[i]));
        }
    }
    c->sub->acked_filters += (uint32_t)ack.codes.len;
    if (c->sub->next_filter < filter_count(c))
        client_subscribe(c);
    else if (c->sub->acked_filters == c->sub->next_filter)
        COUNT(c, subscribers_ready);
    return true;
}

/* ---- receiving -------------------------------------------------------------------------------------------------- */

static void note_delivery(struct client *c, uint32_t publisher)
{
    struct worker *w = c->worker;

    if (w->plan->fanout == 0 || publisher >= w->plan->clients[ROLE_PUB])
        return;
    atomic_fetch_add_explicit(&w->shared->publishers[publisher].delivered, 1, memory_order_relaxed);
    if (w->plan->window && publisher % w->plan->processes == w->id) {
        struct client *pub = w->publishers[publisher / w->plan->processes];

        if (pub->state == CLIENT_UP)
            want_refill(pub);
    }
}

static void account(struct client *c, struct view payload)
{
    struct worker *w = c->worker;
    uint64_t       head[2];
    uint32_t       publisher;
    uint64_t       time_ns;

    if (payload.len < PAYLOAD_HEADER || (uint8_t)payload.p[8] != PAYLOAD_MARK) {
        COUNT(c, untracked);
        return;
    }
    memcpy(head, payload.p, sizeof(head));
    publisher = (uint32_t)(__builtin_bswap64(head[0]) >> 32);
    time_ns = __builtin_bswap64(head[1]) & 0x00FFFFFFFFFFFFFFull;
    if (!plan_routes(w->plan, c->index, publisher))
        COUNT(c, misrouted);

    switch (sequence_note(c->sub->sequence, publisher, (uint32_t)__builtin_bswap64(head[0]), w->plan->fanout > 0)) {
    case SEQUENCE_NEW:
        break;
    case SEQUENCE_REORDERED:
        COUNT(c, reordered);
        break;
    case SEQUENCE_DUPLICATE:
        COUNT(c, duplicates);
        return;
    case SEQUENCE_STALE:
        COUNT(c, stale);
        break;
    }
    note_delivery(c, publisher);
    if (time_ns < w->measure_ns || w->now_ns <= time_ns)
        return;
    histogram_record(&w->stats->latency, w->now_ns - time_ns);
    if (w->plan->o->failover && atomic_load(&w->shared->failure_ns) && c->attempts == 0 &&
        !plan_fails_over(w->plan, ROLE_PUB, publisher))
        histogram_record(&w->stats->stayed, w->now_ns - time_ns);
}

/* Topic and properties are stepped over: only what follows them is ours. */
static bool on_publish(struct client *c, uint8_t flags, struct view body)
{
    uint8_t        qos = (uint8_t)(flags >> 1 & 3);
    const uint8_t *p = (const uint8_t *)body.p;
    size_t         at;

    if (body.len < 2 || !client_is_subscriber(c) || !c->sub)
        return false;
    at = 2 + ((size_t)p[0] << 8 | p[1]);
    if (qos > 0) {
        if (at + 2 > body.len)
            return false;
        char ack[4] = { qos == 1 ? PACKET_PUBACK << 4 : PACKET_PUBREC << 4, 2, (char)p[at], (char)p[at + 1] };

        buffer_append(&c->transport.out, ack, sizeof(ack));
        mark_dirty(c);
        at += 2;
    }
    if (c->worker->plan->version == MQTT_5_0) {
        uint32_t length = 0;

        for (unsigned shift = 0; shift < 28 && at < body.len; shift += 7) {
            length |= (uint32_t)(p[at] & 0x7F) << shift;
            if (!(p[at++] & 0x80))
                break;
        }
        at += length;
    }
    if (at > body.len)
        return false;
    if (c->role == ROLE_SLOW) {
        uint64_t earliest_ns = c->worker->now_ns - SLOW_CATCH_UP_NS;

        COUNT(c, slow_received);
        c->sub->read_at_ns =
            max_u64(c->sub->read_at_ns, earliest_ns) + (uint64_t)(1e9 / fmax(c->worker->plan->o->slow_rate, 1e-9));
        return true;
    }
    COUNT(c, received);
    atomic_store_explicit(&c->worker->stats->last_ns, c->worker->now_ns, memory_order_relaxed);
    if (atomic_load_explicit(&c->worker->stats->first_ns, memory_order_relaxed) == 0)
        atomic_store_explicit(&c->worker->stats->first_ns, c->worker->now_ns, memory_order_relaxed);
    at += c->worker->plan->payload.header_count * PAYLOAD_HEADER_BYTES;
    account(c, view_skip(body, min_size(at, body.len)));
    return true;
}

static bool on_packet(struct client *c, const struct frame *f, struct view body)
{
    switch (f->type) {
    case PACKET_CONNACK: return on_connack(c, body);
    case PACKET_PUBLISH: return on_publish(c, f->flags, body);
    case PACKET_PUBACK:
    case PACKET_PUBREC:
    case PACKET_PUBREL:
    case PACKET_PUBCOMP: return c->state == CLIENT_UP && client_on_ack(c, f->type, body);
    case PACKET_SUBACK: return on_suback(c, body);
    case PACKET_PINGRESP: COUNT(c, pongs); return true;
    default: break;    /* DISCONNECT among them: the connection is lost */
    }
    return false;
}

/* Why that packet ends the connection. */
static const char *refusal(const struct client *c, const struct frame *f, struct view body)
{
    static const char *const old_codes[] = { "an unexpected CONNACK",     "unacceptable protocol version",
                                             "identifier rejected",       "server unavailable",
                                             "bad user name or password", "not authorized" };
    uint8_t                  code = body.len > 1 ? (uint8_t)body.p[1] : 0;

    if (f->type == PACKET_DISCONNECT)
        return reason_name(body.len > 0 ? (uint8_t)body.p[0] : 0);
    if (f->type == PACKET_CONNACK)
        return code < ARRAY_LEN(old_codes) ? old_codes[code] : reason_name(code);
    COUNT(c, protocol_errors);
    return "an unexpected packet";
}

/* A slow consumer that may not take a message yet. Before the run it reads freely, to get to its SUBACK. */
static bool must_pause(const struct client *c)
{
    return UNLIKELY(c->role == ROLE_SLOW) && c->sub && c->worker->phase >= PHASE_RUN &&
           c->sub->read_at_ns > c->worker->now_ns;
}

/* Takes whole packets off the front; NULL, or why the connection is of no use any more. */
static const char *consume(struct client *c, struct view *in)
{
    struct frame f;

    for (;;) {
        enum frame_status st = packet_frame(*in, PACKET_REMAINING_MAX, &f);

        if (st == FRAME_PARTIAL || must_pause(c))
            return NULL;
        if (st != FRAME_OK) {
            COUNT(c, protocol_errors);
            return "the answer is not MQTT; check -p, -S and --ws";
        }
        if (!on_packet(c, &f, (struct view){ in->p + f.header_len, f.remaining }))
            return refusal(c, &f, (struct view){ in->p + f.header_len, f.remaining });
        *in = view_skip(*in, f.header_len + f.remaining);
    }
}

static void keep_rest(struct client *c, struct view left)
{
    char *rest = NULL;

    if (left.len > 0) {
        rest = mem_alloc(left.len);
        memcpy(rest, left.p, left.len);
    }
    free(c->rest);
    c->rest = rest;
    c->rest_len = (uint32_t)left.len;
}

/* NULL, or why the connection failed. */
static const char *read_once(struct client *c, bool *more)
{
    struct worker        *w = c->worker;
    enum transport_status st;
    struct view           in;
    size_t                got;
    const char           *reason;

    if (c->rest_len > w->input_size / 2) {
        w->input_size *= 2;
        w->input = mem_realloc(w->input, w->input_size);
    }
    if (c->rest_len)
        memcpy(w->input, c->rest, c->rest_len);
    st = transport_read(&c->transport, w->input + c->rest_len,
                        c->role == ROLE_SLOW ? SLOW_READ_BYTES : w->input_size - c->rest_len, &got, more);
    if (st != TRANSPORT_OK)
        return st == TRANSPORT_WAIT ? NULL : transport_failure();
    counter_add(&w->stats->counters.bytes_received, got);
    w->now_ns = clock_monotonic_ns();
    in = (struct view){ w->input, c->rest_len + got };
    if ((reason = consume(c, &in)))
        return reason;
    if (in.len > 0 || c->rest)
        keep_rest(c, in);
    if (c->transport.ws && buffer_len(&c->transport.ws->wire) > 0)
        mark_dirty(c);    /* a pong is owed */
    return NULL;
}

/* A slow consumer takes what it has read already before it reads more. */
static const char *consume_rest(struct client *c)
{
    struct view in = { c->rest, c->rest_len };
    const char *reason = consume(c, &in);

    if (!reason && in.len < c->rest_len)
        keep_rest(c, in);
    return reason;
}

void client_ready(struct client *c)
{
    bool        more = true;
    const char *reason = NULL;

    list_remove(&c->again);
    if (c->state == CLIENT_GONE)
        return;
    if (c->state == CLIENT_OPENING) {
        enum transport_status st = transport_handshake(&c->transport);

        if (st == TRANSPORT_FAILED)
            fail(c, transport_failure());
        if (st != TRANSPORT_OK)
            return;
        send_connect(c);
        return;
    }
    if (c->role == ROLE_SLOW && c->rest)
        reason = consume_rest(c);
    for (unsigned i = 0; !reason && more && i < READ_ROUNDS && !must_pause(c); i++)
        reason = read_once(c, &more);
    if (reason) {
        fail(c, reason);
        return;
    }
    if (must_pause(c))
        list_push_back(&c->worker->paused, &c->again);
    else if (more)
        list_push_back(&c->worker->again, &c->again);
    if (buffer_len(&c->transport.out) > 0 || (c->transport.ws && buffer_len(&c->transport.ws->wire) > 0))
        mark_dirty(c);    /* it may have been blocked */
}
