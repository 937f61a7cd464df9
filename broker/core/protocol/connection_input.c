/*
 * connection_input.c - events to bytes to packets to handlers, and when not to read.
 *
 * Whole packets are handled where they were read, in the worker's buffer; only
 * the beginning of a packet is kept (c->partial). A connection is not read while
 * it is paused, held (it does not take our answers), too many of its packets
 * wait for room, or some worker is behind; what then lies in the socket raises no new edge, so that it must be
 * put on the `again` list when that ends.
 */
#include "broker/core/protocol/connection.h"

#include <stdlib.h>

#include "broker/core/hook.h"
#include "broker/core/limits/read_throttle.h"
#include "broker/core/protocol/connection_extra.h"
#include "broker/core/protocol/handle.h"
#include "broker/core/protocol/output.h"
#include "broker/core/protocol/subscribe_job.h"
#include "broker/core/protocol/traffic.h"
#include "broker/core/protocol/waiting_publish.h"
#include "broker/core/routing/publish.h"
#include "broker/core/session/session.h"
#include "broker/core/session/session_restore.h"
#include "broker/core/transport/listener.h"
#include "broker/core/transport/transport_ws.h"
#include "broker/core/worker.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/text/log_refusals.h"
#include "broker/lib/mqtt/strict_fault.h"
#include "broker/lib/mqtt/topic.h"
#include "broker/lib/mqtt/utf8.h"

#define ANSWERS_MAX       4096u    /* waiting to be written, beside the send window: what we stop reading at */
#define ANSWERS_MAX_BYTES (1024u * KIB)

/* ---- packets ---- */

static uint32_t max_remaining(const struct connection *c)
{
    if (UNLIKELY(c->state == CONN_AWAIT_CONNECT) && connection_restores_session(c))
        return PACKET_REMAINING_MAX;
    return (uint32_t)min_u64(c->zone->mqtt.max_packet_size, PACKET_REMAINING_MAX);
}

/* May the next packet be looked at? Between CONNECT and CONNACK only AUTH may;
 * what a client sends ahead waits [MQTT-3.1.4-5]. */
static bool may_parse(const struct connection *c, uint8_t type)
{
    if (c->flags & (CONN_PAUSED | CONN_GONE | CONN_AWAITS_DISK))
        return false;
    switch (c->state) {
    case CONN_AWAIT_CONNECT:
    case CONN_CONNECTED:      return true;
    case CONN_AUTHENTICATING: return type == PACKET_AUTH || type == PACKET_DISCONNECT;
    default:                  return false;
    }
}

/* A CONNECT that is too large is told so if its protocol level can be seen: [name length][name][level]. */
static bool refuse_connect(struct connection *c, const struct frame *f, struct view rest, enum mqtt_reason reason)
{
    static const char head[] = "\x00\x04MQTT\x05";
    size_t            at = f->header_len;

    if (c->state != CONN_AWAIT_CONNECT || f->type != PACKET_CONNECT || rest.len < at + sizeof(head) - 1 ||
        memcmp(rest.p + at, head, sizeof(head) - 1) != 0)
        return false;
    c->version = MQTT_5_0;
    connect_refuse(c, reason, "frame_too_large");
    return true;
}

/* The topic of a PUBLISH that is not decoded, unchecked; empty if `body` ends before it does. */
static struct view raw_topic(struct view body)
{
    size_t len = body.len >= 2 ? (size_t)((uint8_t)body.p[0] << 8 | (uint8_t)body.p[1]) : 0;

    return body.len >= 2 + len ? (struct view){ body.p + 2, len } : VIEW("");
}

static void note_if_publish(struct connection *c, const struct frame *f, struct view body, enum mqtt_reason reason)
{
    if (f->type == PACKET_PUBLISH && c->state == CONN_CONNECTED)
        connection_note_fatal_publish(c, raw_topic(body), reason_name((uint8_t)reason));
}

/* The packet is never read. The event has its topic if that came with the first bytes, and no payload. */
static void report_large_publish(struct connection *c, const struct frame *f, struct view rest)
{
    struct view            topic = raw_topic(view_skip(rest, f->header_len));
    struct publish_request r = { .client = c->client, .mountpoint = client_info_mountpoint(c->client) };

    r.parts = (struct message_parts){ .topic = topic_name_valid(topic) && utf8_valid(topic, false) ? topic : VIEW(""),
                                      .qos = (uint8_t)min_u32(f->flags >> 1 & 3u, 2),
                                      .flags = f->flags & 1u ? MESSAGE_RETAIN : 0,
                                      .now_ms = c->worker->now_ms };
    drop_request(c->worker, &r, DROPPED_TOO_LARGE);
}

static void frame_refused(struct connection *c, enum frame_status st, const struct frame *f, struct view rest)
{
    enum mqtt_reason   reason = st == FRAME_TOO_LARGE ? RC_PACKET_TOO_LARGE : RC_MALFORMED_PACKET;
    struct log_context ctx = connection_log(c);

    log_refusal(REFUSAL_AT(POLICY, st == FRAME_TOO_LARGE ? METRIC_PACKETS_TOO_LARGE : METRIC_PACKETS_MALFORMED,
                           .ctx = &ctx, .reason = reason_name((uint8_t)reason)),
                "packet_refused type=%s reason=%s remaining=%u limit=%u", packet_name(f->type),
                reason_name((uint8_t)reason), f->remaining, max_remaining(c));
    if (st == FRAME_TOO_LARGE && f->type == PACKET_PUBLISH && c->state == CONN_CONNECTED)
        report_large_publish(c, f, rest);
    note_if_publish(c, f, st == FRAME_TOO_LARGE ? view_skip(rest, f->header_len) : VIEW(""), reason);
    if (st == FRAME_TOO_LARGE && refuse_connect(c, f, rest, reason))
        return;
    connection_close(c, reason, st == FRAME_TOO_LARGE ? "frame_too_large" : "malformed_packet");
}

/* A CONNECT is told when it is known whose it is, everything else before anything follows from it. */
static enum mqtt_reason handle_watched(struct connection *c, const struct frame *f, struct view body)
{
    enum mqtt_reason reason;

    if (f->type != PACKET_CONNECT)
        hook_packet_received(c, f, body);
    reason = handle_packet(c, f, body);
    if (f->type == PACKET_CONNECT)
        hook_packet_received(c, f, body);
    return reason;
}

static void log_strict_fault(struct connection *c, const struct frame *f, const char *fault)
{
    struct log_context ctx = connection_log(c);

    if (fault && c->zone->mqtt.strict_mode)
        log_refusal(REFUSAL_AT(POLICY, NO_COUNTER, .ctx = &ctx),
                    "packet_refused_by_strict_mode type=%s listener=%s field=\"%s\" hint=\"mqtt.strict_mode = false "
                    "accepts it\"",
                    packet_name(f->type), listener_id(c->listener), fault);
}

void connection_log_strict_fault(struct connection *c, const struct frame *f, struct view body)
{
    log_strict_fault(c, f, packet_strict_fault(f, body, c->version));
}

void connection_log_refused(struct connection *c, uint8_t type, enum mqtt_reason reason)
{
    struct log_context ctx = connection_log(c);

    log_refusal(REFUSAL_AT(POLICY,
                           reason == RC_MALFORMED_PACKET ? METRIC_PACKETS_MALFORMED : METRIC_PACKETS_PROTOCOL_ERROR,
                           .ctx = &ctx, .reason = reason_name((uint8_t)reason)),
                "packet_refused type=%s reason=%s", packet_name(type), reason_name((uint8_t)reason));
}

/* Of a packet that is not whole yet. True: it can never be valid, and the connection is closed. */
static bool refuse_first_byte(struct connection *c, uint8_t byte)
{
    const struct frame f = { .type = byte >> 4, .flags = byte & 0x0f };
    enum mqtt_reason   reason = handle_first_byte(c, &f);

    if (LIKELY(reason == RC_SUCCESS))
        return false;
    connection_log_refused(c, f.type, reason);
    if (reason == RC_MALFORMED_PACKET)
        log_strict_fault(c, &f, packet_strict_flags_fault(&f, c->version));
    note_if_publish(c, &f, VIEW(""), reason);
    connection_close(c, reason, reason_name((uint8_t)reason));
    return true;
}

/* How other protocols begin. No valid CONNECT begins like one of them. */
static const struct {
    const char *start;
    const char *name;
    const char *hint;
} other_protocols[] = {
    { "PROXY ", "PROXY", "PROXY header received; set proxy_protocol = true on the listener" },
    { "\r\n\r\n", "PROXY", "PROXY header received; set proxy_protocol = true on the listener" },
    { "\x16\x03", "TLS", "TLS handshake received; connect to an ssl listener" },
    { "GET /", "HTTP", "HTTP request received; connect WebSocket clients to a ws or wss listener" },
};

/* True: the first bytes of the connection belong to another protocol, and the connection is closed. */
static bool refuse_other_protocol(struct connection *c, struct view in)
{
    for (size_t i = 0; i < ARRAY_LEN(other_protocols); i++) {
        if (!view_starts_with(in, view_of(other_protocols[i].start)))
            continue;
        struct log_context ctx = connection_log(c);
        bool               looks_like_connect = (uint8_t)in.p[0] >> 4 == PACKET_CONNECT;
        enum mqtt_reason   reason = looks_like_connect ? RC_MALFORMED_PACKET : RC_PROTOCOL_ERROR;

        log_refusal(REFUSAL_AT(POLICY, looks_like_connect ? METRIC_PACKETS_MALFORMED : METRIC_PACKETS_PROTOCOL_ERROR,
                               .ctx = &ctx, .reason = reason_name((uint8_t)reason)),
                    "packet_refused type=%s reason=%s listener=%s hint=\"%s\"", other_protocols[i].name,
                    reason_name((uint8_t)reason), listener_id(c->listener), other_protocols[i].hint);
        connection_close(c, reason, reason_name((uint8_t)reason));
        return true;
    }
    return false;
}

static void run_packet(struct connection *c, const struct frame *f, struct view body)
{
    enum mqtt_reason reason;

    metric_inc(METRIC_PACKETS_RECEIVED);
    c->last_rx_s = c->worker->now_s;
    if (c->state == CONN_CONNECTED)
        traffic_received(c->session, f);
    reason = hook_packet_received_is_watched() ? handle_watched(c, f, body) : handle_packet(c, f, body);
    arena_reset(&c->worker->arena);
    c->worker->packet_props = VIEW_NONE;
    if (LIKELY(reason == RC_SUCCESS))
        return;
    connection_log_refused(c, f->type, reason);
    if (f->type == PACKET_CONNECT || c->state != CONN_AWAIT_CONNECT)
        connection_log_strict_fault(c, f, body);
    note_if_publish(c, f, body, reason);
    connection_close(c, reason, reason_name((uint8_t)reason));
}

/* Handles whole packets at the front of `in`; returns the bytes consumed. *need:
 * the length of the packet that is not yet whole, 0 when unknown. */
static size_t parse(struct connection *c, struct view in, size_t *need)
{
    size_t used = 0;

    *need = 0;
    if (c->state == CONN_AWAIT_CONNECT && refuse_other_protocol(c, in))
        return in.len;
    while (used < in.len) {
        struct frame      f;
        struct view       rest = view_skip(in, used);
        enum frame_status st;

        if (!may_parse(c, (uint8_t)rest.p[0] >> 4))
            break;
        if (UNLIKELY((uint8_t)rest.p[0] >> 4 == PACKET_DISCONNECT) && waiting_publishes_delay_end(c))
            break;
        st = packet_frame_padded(rest, max_remaining(c), &f);
        if (st == FRAME_PARTIAL) {
            if (refuse_first_byte(c, (uint8_t)rest.p[0]))
                return in.len;
            if (f.header_len)
                *need = (size_t)f.header_len + f.remaining;
            break;
        }
        if (st != FRAME_OK) {
            frame_refused(c, st, &f, rest);
            return in.len;
        }
        run_packet(c, &f, (struct view){ rest.p + f.header_len, f.remaining });
        used += (size_t)f.header_len + f.remaining;
    }
    return c->state == CONN_CLOSING ? in.len : used;
}

/* What c->partial lies in. */
struct partial {
    struct buffer buffer;
    uint32_t      since_s;    /* its first packet began, or the client was last kept from sending */
};

static struct partial *partial_of(const struct connection *c)
{
    return CONTAINER_OF(c->partial, struct partial, buffer);
}

static bool is_held_back(const struct connection *c)
{
    return (c->flags & (CONN_PAUSED | CONN_HELD | CONN_AWAITS_DISK)) != 0 || worker_held(c->worker);
}

uint32_t connection_packet_left_s(struct connection *c)
{
    struct partial *p;
    uint64_t        allowed_s = (c->zone->mqtt.packet_timeout + 999) / 1000;
    uint32_t        passed_s;

    if (LIKELY(!c->partial) || c->zone->mqtt.packet_timeout == CONF_INFINITY)
        return UINT32_MAX;
    p = partial_of(c);
    if (is_held_back(c))    /* by us: nobody can tell how it would go on */
        p->since_s = c->worker->now_s;
    passed_s = c->worker->now_s - p->since_s;
    allowed_s += buffer_len(&p->buffer) / KIB;
    return passed_s > allowed_s ? 0 : (uint32_t)min_u64(allowed_s - passed_s + 1, UINT32_MAX / 2);
}

/* since_s: when the packet at its front began; 0: now. */
static void keep_partial(struct connection *c, struct view rest, size_t need, uint32_t since_s)
{
    if (rest.len == 0)
        return;
    if (!c->partial) {
        struct partial *p = mem_alloc(sizeof(*p));

        buffer_init(&p->buffer);
        p->since_s = since_s ? since_s : c->worker->now_s;
        c->partial = &p->buffer;
        if (c->state == CONN_CONNECTED)
            connection_hurry_timer(c, connection_packet_left_s(c));
    }
    /* The size is known: one allocation, the rest is received straight into it. */
    (void)buffer_reserve(c->partial, max_size(rest.len, need));
    buffer_append_view(c->partial, rest);
}

void connection_drop_partial(struct connection *c)
{
    if (!c->partial)
        return;
    buffer_fini(c->partial);
    free(partial_of(c));
    c->partial = NULL;
}

/* Parses what is kept; true when nothing is left of it. */
static bool parse_partial(struct connection *c, size_t *need)
{
    size_t used = parse(c, buffer_view(c->partial), need);

    if (c->flags & CONN_GONE)
        return false;
    buffer_consume(c->partial, used);
    if (used > 0)
        partial_of(c)->since_s = c->worker->now_s;
    if (buffer_len(c->partial) > 0)
        return false;
    connection_drop_partial(c);
    return true;
}

/* Each packet is answered: who sends without reading the answers is not read until it does. */
static void hold_if_flooded(struct connection *c)
{
    const struct output *o = c->out;

    if (!o || (o->count <= ANSWERS_MAX && o->raw_bytes <= ANSWERS_MAX_BYTES))
        return;    /* the session is not looked at: of an idle client it lies in cold memory */
    if (o->raw_bytes > ANSWERS_MAX_BYTES ||
        o->count > ANSWERS_MAX + (c->state == CONN_CONNECTED ? c->session->inflight.count : 0u))
        c->flags |= CONN_HELD;
}

/* ---- reading ---- */

/* A client cannot send PINGREQ in the middle of a packet, so its bytes count for Keep Alive. mqtt.packet_timeout ends a trickle. */
static void note_received(struct connection *c, size_t bytes)
{
    metric_add(METRIC_BYTES_RECEIVED, (long long)bytes);
    if (bytes > 0)
        c->last_rx_s = c->worker->now_s;
}

void connection_input(struct connection *c, struct view bytes)
{
    size_t need;

    note_received(c, bytes.len);
    if (mailbox_pending(&c->worker->mailbox))
        (void)mailbox_drain(&c->worker->mailbox, c->worker);
    if (c->flags & CONN_GONE || c->state == CONN_CLOSING)
        return;
    if (c->partial) {
        buffer_append_view(c->partial, bytes);
        (void)parse_partial(c, &need);
        hold_if_flooded(c);
        return;
    }
    size_t used = parse(c, bytes, &need);

    if (!(c->flags & CONN_GONE))
        keep_partial(c, view_skip(bytes, used), need, 0);
    hold_if_flooded(c);
}

/* One read into the place the bytes are wanted. Returns what read() said. */
static ssize_t read_once(struct connection *c)
{
    struct worker *w = c->worker;
    size_t         kept = c->partial ? buffer_len(c->partial) : 0;
    size_t         need = 0;
    ssize_t        n;

    if (kept >= WORKER_READ_BYTES / 4) {
        /* A large packet grows where it lies. */
        size_t room = max_size(c->partial->capacity - c->partial->end, WORKER_FAIR_BYTES);

        n = c->transport.ops->read(&c->transport, buffer_reserve(c->partial, room),
                                   min_size(room, 16u * WORKER_FAIR_BYTES));
        if (n > 0) {
            buffer_commit(c->partial, (size_t)n);
            note_received(c, (size_t)n);
        }
        (void)parse_partial(c, &need);
        return n;
    }
    n = c->transport.ops->read(&c->transport, w->read_buffer + kept, WORKER_FAIR_BYTES);
    if (n > 0)
        note_received(c, (size_t)n);
    else if (!kept)
        return n;
    if (kept && n <= 0) {
        (void)parse_partial(c, &need);    /* packets held back while the client was not to be served */
        return n;
    }
    size_t   total = kept + (size_t)n;
    uint32_t since_s = kept ? partial_of(c)->since_s : 0;

    if (kept) {
        memcpy(w->read_buffer, buffer_view(c->partial).p, kept);
        connection_drop_partial(c);
    }
    size_t used = parse(c, (struct view){ w->read_buffer, total }, &need);

    if (!(c->flags & CONN_GONE))
        keep_partial(c, (struct view){ w->read_buffer + used, total - used }, need, used ? 0 : since_s);
    return n;
}

static bool reads_now(const struct connection *c)
{
    if (c->flags & (CONN_PAUSED | CONN_GONE | CONN_HELD | CONN_AWAITS_DISK))
        return false;
    switch (c->state) {
    case CONN_AWAIT_CONNECT:
    case CONN_CONNECTED:      return true;
    case CONN_AUTHENTICATING: return !c->partial || may_parse(c, (uint8_t)buffer_view(c->partial).p[0] >> 4);
    default:                  return false;
    }
}

/* A short read of a plain socket means it is empty: no second call to hear EAGAIN. But a reset that came together with
 * the bytes is told by no event of its own. If there is an answer to write, the write will fail; else only a read tells. */
static bool empties_by_short_read(const struct connection *c)
{
    return !c->transport.handle && c->out && !(c->flags & CONN_EOF);
}

static void connection_read(struct connection *c)
{
    size_t  total = 0;
    ssize_t n;

    if (mailbox_pending(&c->worker->mailbox))
        (void)mailbox_drain(&c->worker->mailbox, c->worker);    /* what came before these bytes */
    if (worker_held(c->worker)) {
        connection_try_again(c);
        return;
    }
    if (c->partial && reads_now(c)) { /* what a pause has left comes before more bytes, and before the end */
        (void)parse_partial(c, &(size_t){ 0 });
        if (!(c->flags & CONN_GONE))
            hold_if_flooded(c);
    }
    while (reads_now(c)) {
        n = read_once(c);
        if (n == TRANSPORT_AGAIN || c->flags & CONN_GONE)
            return;
        if (n == TRANSPORT_CLOSED || n == TRANSPORT_ERROR) {
            if ((c->state == CONN_CONNECTED && c->extra && c->extra->held) || waiting_publishes_delay_end(c))
                return;    /* what it sent before its end is handled first; the next read sees the end again */
            connection_lost(c, n == TRANSPORT_CLOSED ? "tcp_closed" : "socket_error");
            return;
        }
        total += (size_t)n;
        read_throttle_count((size_t)n);
        hold_if_flooded(c);
        if ((size_t)n < WORKER_FAIR_BYTES && empties_by_short_read(c))
            return;
        if (total >= WORKER_FAIR_BYTES) {
            connection_try_again(c);
            return;
        }
    }
    /* Not to be read now, but data may lie in the socket and no edge will come: look again on resume. */
}

/* ---- events ---- */

static void open_further(struct connection *c, short events)
{
    if (c->extra && c->extra->opening && c->extra->opening->act)
        c->extra->opening->act(c, events);
}

static void on_event(evutil_socket_t fd, short events, void *arg)
{
    struct connection *c = arg;

    (void)fd;
    worker_awake(c->worker);
    if (c->flags & CONN_GONE)
        return;
    if (c->state == CONN_OPENING) {
        open_further(c, events);
        return;
    }
    if ((events & EV_WRITE) && (c->flags & CONN_BLOCKED)) {
        c->flags &= (uint16_t)~CONN_BLOCKED;
        connection_mark_dirty(c);
    }
    if (events & EV_CLOSED)
        c->flags |= CONN_EOF;
    if (events & (EV_READ | EV_CLOSED)) {
        if (c->state == CONN_CLOSING)
            return;
        connection_read(c);
        if (UNLIKELY(subscribe_jobs_end_turn()))
            (void)event_base_loopbreak(c->worker->base);    /* the other events stay active for the next turn */
    }
}

void connection_watch(struct connection *c)
{
    if (c->flags & CONN_EVENT_ADDED)
        return;
    (void)event_assign(&c->event, c->worker->base, c->transport.fd, EV_READ | EV_WRITE | EV_CLOSED | EV_ET | EV_PERSIST,
                       on_event, c);
    (void)event_add(&c->event, NULL);
    c->flags |= CONN_EVENT_ADDED;
}

void connection_try_again(struct connection *c)
{
    if (c->flags & (CONN_AGAIN | CONN_GONE))
        return;
    c->flags |= CONN_AGAIN;
    list_push_back(c->state == CONN_OPENING ? &c->worker->openings : &c->worker->again, &c->more);
}

void connection_continue(struct connection *c)
{
    c->flags &= (uint16_t)~CONN_AGAIN;
    if (c->flags & CONN_FAILED) {
        connection_lost(c, c->close_text ? c->close_text : "socket_error");
        return;
    }
    if (c->state == CONN_OPENING) {
        open_further(c, 0);
        return;
    }
    if (c->extra && c->extra->waits && c->extra->waits->subscribing)    /* its next turn */
        subscribe_job_go_on(c->extra->waits->subscribing);
    if (c->transport.ops->read)
        connection_read(c);
    else if (c->partial)
        (void)parse_partial(c, &(size_t){ 0 });
    if ((c->kind == CONF_WS || c->kind == CONF_WSS) && !(c->flags & CONN_GONE) && !c->transport.ops->read)
        transport_ws_resume(c);
}

void connection_pause(struct connection *c)
{
    c->flags |= CONN_PAUSED;
}

void connection_resume(struct connection *c)
{
    if (c->extra &&
        (c->extra->held || (c->extra->waits && (c->extra->waits->subscribing || c->extra->waits->uploading))))
        return;    /* its answer waits for somebody, or for the disk, and resumes */
    c->flags &= (uint16_t)~CONN_PAUSED;
    connection_try_again(c);
}

void connection_await_disk(struct connection *c)
{
    c->flags |= CONN_AWAITS_DISK;
}

void connection_disk_has_room(struct connection *c)
{
    if (!(c->flags & CONN_AWAITS_DISK))
        return;
    c->flags &= (uint16_t)~CONN_AWAITS_DISK;
    c->last_rx_s = c->worker->now_s;
    connection_try_again(c);
}
