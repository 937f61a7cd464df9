/*
 * connection_output.c - what is queued for a connection, and the flush that ends the turn.
 *
 * Handlers queue; only when very much is queued is some of it written before the
 * turn ends. A write that fails, or a client that does not take what it must,
 * only marks the connection: it is lost at the next turn, when nobody is in the
 * middle of a fan-out.
 */
#include "broker/core/protocol/connection.h"

#include "broker/core/hook.h"
#include "broker/core/limits/socket_backlog.h"
#include "broker/core/protocol/connection_extra.h"
#include "broker/core/protocol/output.h"
#include "broker/core/protocol/traffic.h"
#include "broker/core/session/session.h"
#include "broker/core/transport/listener.h"
#include "broker/core/worker.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/mqtt/message.h"

#define FLUSH_TURN_BYTES  (1024u * KIB)   /* written to one connection per turn */
#define EARLY_FLUSH_BYTES (256u * KIB)    /* queued before the turn ends: write at once, the caches are warm */

/* ---- what is queued ---- */

void connection_mark_dirty(struct connection *c)
{
    if (c->flags & (CONN_DIRTY | CONN_GONE))
        return;
    c->flags |= CONN_DIRTY;
    list_push_back(&c->worker->dirty, &c->turn);
}

/* A client that does not take what we must send it: too much waits, or for too long. What is dropped
 * deliberately (QoS 0, the message queue) waits elsewhere and is not counted here. */
static const char *overrun(const struct connection *c)
{
    const struct conf_force_shutdown *f = &c->zone->force_shutdown;
    const struct conf_tcp_options    *tcp = &listener_conf(c->listener)->tcp_options;
    const struct output *o = c->out;

    if (tcp->send_timeout_close && tcp->send_timeout != CONF_INFINITY && tcp->send_timeout > 0 && o->blocked_since_ms &&
        c->worker->now_ms - o->blocked_since_ms > tcp->send_timeout)
        return "send_timeout";
    if (!f->enable)
        return NULL;
    if (f->max_mailbox_size && o->count - o->publishes > f->max_mailbox_size)
        return "message_queue_too_long";
    if (f->max_heap_size && o->bytes + buffer_len(&o->rest) > f->max_heap_size)
        return "proc_heap_too_large";
    return NULL;
}

/* Lost at the next turn: somebody may be in the middle of a fan-out. */
static void check_overrun(struct connection *c)
{
    const char *why = overrun(c);

    if (!why || c->flags & CONN_FAILED)
        return;
    struct log_context ctx = connection_log(c);

    log_limited(LOG_WARN, &ctx, "connection_overrun reason=%s queued=%u bytes=%llu", why, c->out->count,
                (unsigned long long)c->out->bytes);
    metric_inc(METRIC_CONNECTIONS_FORCE_SHUTDOWN);    /* who sees it looks into the log */
    c->flags |= CONN_FAILED;
    c->close_text = why;
    connection_try_again(c);
}

static inline struct output *output_of(struct connection *c)
{
    if (!c->out)
        c->out = output_new();
    else if (UNLIKELY(c->flags & CONN_BLOCKED))
        check_overrun(c);
    connection_mark_dirty(c);
    return c->out;
}

void connection_send_publish(struct connection *c, struct message *m, uint16_t packet_id, uint8_t flags,
                             uint32_t subscription_id)
{
    struct output *o = output_of(c);

    if (LIKELY(c->session != NULL))
        traffic_sent(c->session, m, flags >> 1 & 3);
    output_push(o, (struct output_entry){ .message = m,
                                          .subscription_id = subscription_id,
                                          .packet_id = packet_id,
                                          .flags = flags,
                                          .kind = OUTPUT_PUBLISH });
    if (UNLIKELY(o->bytes > EARLY_FLUSH_BYTES) && !(c->flags & (CONN_BLOCKED | CONN_FLUSHING)))
        connection_flush(c);
}

void connection_send_ack(struct connection *c, enum packet_type type, uint16_t packet_id, uint8_t reason)
{
    if (UNLIKELY(reason >= RC_UNSPECIFIED_ERROR) && (type == PACKET_PUBACK || type == PACKET_PUBREC))
        metric_inc(METRIC_PACKETS_PUBLISH_ERROR);
    traffic_sent_other(c, type == PACKET_PINGRESP ? 2 : c->version == MQTT_5_0 && reason != RC_SUCCESS ? 5 : 4);
    output_push(output_of(c), (struct output_entry){
                                  .packet_id = packet_id, .flags = reason, .kind = OUTPUT_ACK, .type = type & 0xfu });
}

void connection_send_raw(struct connection *c, struct view bytes, enum packet_type type)
{
    struct view *raw = mem_alloc(sizeof(*raw) + bytes.len);

    if (type != PACKET_CONNACK)
        traffic_sent_other(c, bytes.len);
    *raw = (struct view){ (char *)(raw + 1), bytes.len };
    memcpy(raw + 1, bytes.p, bytes.len);
    output_push(output_of(c), (struct output_entry){ .raw = raw, .kind = OUTPUT_RAW, .type = type & 0xfu });
}

void connection_send_pingresp(struct connection *c)
{
    connection_send_ack(c, PACKET_PINGRESP, 0, RC_SUCCESS);
}

/* Takes the tokens of one delivery, or arranges to go on when they are there. */
bool connection_take_delivery(struct connection *c, size_t bytes)
{
    struct client_limits *l = c->extra ? c->extra->limits : NULL;
    uint64_t              wait_ms;

    if (LIKELY(!l))
        return true;
    if (bucket_take(&l->delivery_messages, 1, c->worker->now_ms) &&
        bucket_take(&l->delivery_bytes, (double)bytes, c->worker->now_ms))
        return true;
    wait_ms = max_u64(bucket_wait_ms(&l->delivery_messages, 1), bucket_wait_ms(&l->delivery_bytes, (double)bytes));
    connection_resume_later(c, max_u64(wait_ms, 1));
    return false;
}

bool connection_congested(const struct connection *c)
{
    return (c->flags & CONN_BLOCKED) != 0;
}

/* ---- the flush ---- */

enum flush { FLUSH_EMPTY, FLUSH_BLOCKED, FLUSH_MORE, FLUSH_FAILED };

static enum flush blocked(struct connection *c)
{
    c->flags |= CONN_BLOCKED;
    if (c->out->blocked_since_ms == 0) {
        c->out->blocked_since_ms = c->worker->now_ms;
        hook_connection_blocked(c);
    }
    return FLUSH_BLOCKED;
}

static void count_written(struct connection *c, ssize_t n)
{
    metric_add(METRIC_BYTES_SENT, n);
    socket_backlog_count_write(c, (size_t)n);
}

/* Writes `len` bytes; what the transport did not take is kept in rest. */
static enum flush write_scratch(struct connection *c, const char *p, size_t len)
{
    ssize_t n = c->transport.ops->write(&c->transport, p, len);

    if (n == TRANSPORT_ERROR)
        return FLUSH_FAILED;
    if (n > 0)
        count_written(c, n);
    if (n < 0)
        n = 0;
    if ((size_t)n == len)
        return FLUSH_MORE;
    buffer_append(&c->out->rest, p + n, len - (size_t)n);
    return blocked(c);
}

static enum flush write_rest(struct connection *c)
{
    struct output *o = c->out;
    struct view    v = buffer_view(&o->rest);
    ssize_t        n = c->transport.ops->write(&c->transport, v.p, v.len);

    if (n == TRANSPORT_ERROR)
        return FLUSH_FAILED;
    if (n > 0) {
        count_written(c, n);
        buffer_consume(&o->rest, (size_t)n);
    }
    if (buffer_len(&o->rest) > 0)
        return blocked(c);
    buffer_release_if_empty(&o->rest);
    return FLUSH_MORE;
}

static enum flush write_large(struct connection *c)
{
    struct output *o = c->out;
    struct view    left = view_skip(message_payload(o->large), o->large_sent);
    ssize_t        n = c->transport.ops->write(&c->transport, left.p, min_size(left.len, FLUSH_TURN_BYTES));

    if (n == TRANSPORT_ERROR)
        return FLUSH_FAILED;
    if (n <= 0)
        return blocked(c);
    count_written(c, n);
    o->large_sent += (uint32_t)n;
    if ((size_t)n == left.len) {
        worker_release(c->worker, o->large);
        o->large = NULL;
    }
    return FLUSH_MORE;
}

static enum flush flush_some(struct connection *c)
{
    struct output *o = c->out;

    if (buffer_len(&o->rest) > 0)
        return write_rest(c);
    if (o->large)
        return write_large(c);
    if (o->count == 0)
        return FLUSH_EMPTY;
    size_t len = output_encode(c, o, c->worker->scratch, WORKER_SCRATCH_BYTES);

    return len > 0 ? write_scratch(c, c->worker->scratch, len) : FLUSH_MORE;
}

/* Nothing is left to write: an idle connection owns no output. */
static void flushed(struct connection *c)
{
    if (c->flags & CONN_HELD) {
        c->flags &= (uint16_t)~CONN_HELD;
        connection_try_again(c);
    }
    bool waited = c->out->blocked_since_ms != 0 || (c->flags & CONN_WANTED);

    c->flags &= (uint16_t)~CONN_WANTED;
    output_free(c->out);
    c->out = NULL;
    if (c->flags & CONN_CLOSE_AFTER_FLUSH) {
        connection_retire(c);
    } else if (waited && c->state == CONN_CONNECTED) {
        hook_session_has_room(c->session);
        session_pump(c->session);    /* what waited for the socket */
    }
}

static void flush_loop(struct connection *c)
{
    unsigned turns = 0;

    while (c->out && !(c->flags & (CONN_GONE | CONN_BLOCKED | CONN_FAILED))) {
        if (!c->transport.ops->ready_to_write(&c->transport))
            return;
        switch (flush_some(c)) {
        case FLUSH_EMPTY:
            flushed(c);
            break;
        case FLUSH_BLOCKED:
            return;
        case FLUSH_FAILED:
            c->flags |= CONN_FAILED;
            connection_try_again(c);
            return;
        case FLUSH_MORE:
            if (++turns * WORKER_SCRATCH_BYTES >= FLUSH_TURN_BYTES) {
                connection_mark_dirty(c);
                return;
            }
            break;
        }
    }
}

void connection_flush(struct connection *c)
{
    c->flags |= CONN_FLUSHING;
    flush_loop(c);
    c->flags &= (uint16_t)~CONN_FLUSHING;
}
