/*
 * listener_accept.c - from a connection in the kernel's queue to a transport: who may come in, and how many.
 *
 *   on_accept ──► rate gate ──► accept ──► access rules ──► max_connections ──┬────────────────────► transport
 *   (16 a turn)                                                               └► PROXY header, peeked at ┘
 */
#include "broker/core/transport/listener_parts.h"

#include <errno.h>
#include <unistd.h>

#include "broker/core/limits/limiter.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/connection_extra.h"
#include "broker/core/transport/address_limit.h"
#include "broker/core/transport/proxy_protocol.h"
#include "broker/core/transport/transport_tcp.h"
#include "broker/core/transport/transport_tls.h"
#include "broker/core/transport/transport_ws.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/container.h"
#include "broker/lib/base/text/log_refusals.h"

#define ACCEPTS_PER_TURN   16    /* with their CONNECTs a millisecond; those who are connected come in between */
#define PAUSE_NO_FD_MS     1000
#define PAUSE_RATE_MIN_MS  5
#define PAUSE_RATE_MAX_MS  1000    /* the rate may be raised meanwhile */

/* ---- max_conn_rate ---- */

void rate_gate_set(struct rate_gate *g, const struct conf_listener *conf)
{
    struct conf_rate rate = conf->max_conn_rate;
    uint64_t         step = rate.amount ? rate.period_ms * 1000000u / rate.amount : 0;

    if (step !=
        atomic_load_explicit(&g->step_ns, memory_order_relaxed)) /* what others used up by the old rate is forgiven */
        atomic_store_explicit(&g->empty_at_ns, 0, memory_order_relaxed);
    atomic_store_explicit(&g->depth_ns, step * (rate.amount + conf->max_conn_burst.amount), memory_order_relaxed);
    atomic_store_explicit(&g->cluster_wide, conf->cluster_wide_rates, memory_order_relaxed);
    atomic_store_explicit(&g->step_ns, step, memory_order_relaxed);
}

static unsigned long long rate_gate_step(const struct rate_gate *g)
{
    return atomic_load_explicit(&g->step_ns, memory_order_relaxed) *
           limiter_cost(atomic_load_explicit(&g->cluster_wide, memory_order_relaxed));
}

/* True and one connection charged, or false and how long to wait. */
static bool rate_gate_pass(struct rate_gate *g, uint64_t *wait_ms)
{
    unsigned long long step = rate_gate_step(g);
    unsigned long long depth = max_u64(atomic_load_explicit(&g->depth_ns, memory_order_relaxed), step);
    unsigned long long was = atomic_load_explicit(&g->empty_at_ns, memory_order_relaxed);
    uint64_t           now;

    if (step == 0)
        return true;
    now = clock_monotonic_ns();
    for (;;) {
        unsigned long long next = max_u64(was, now) + step;

        if (next > now + depth) {
            *wait_ms = min_u64(max_u64((next - now - depth) / 1000000u + 1, PAUSE_RATE_MIN_MS), PAUSE_RATE_MAX_MS);
            return false;
        }
        if (atomic_compare_exchange_weak_explicit(&g->empty_at_ns, &was, next, memory_order_relaxed,
                                                  memory_order_relaxed))
            return true;
    }
}

/* The connection that was charged for did not come. */
static void rate_gate_return(struct rate_gate *g)
{
    atomic_fetch_sub_explicit(&g->empty_at_ns, rate_gate_step(g), memory_order_relaxed);
}

/* ---- coming in ---- */

static void start_transport(struct connection *c, int fd, struct proxied *proxied)
{
    struct listener *l = c->listener;

    switch (l->type) {
    case CONF_SSL:
        transport_tls_start(c, fd, proxied);
        break;
    case CONF_WS:
    case CONF_WSS:
        ws_adopt(c, fd, proxied);
        break;
    case CONF_TCP:
    default:
        transport_tcp_init(&c->transport, fd, proxied);
        connection_opened(c);
        break;
    }
}

static void shorten_timer(struct connection *c, uint64_t timeout_ms)
{
    struct worker *w = c->worker;
    uint32_t       deadline_s = w->now_s + 1 + (uint32_t)min_u64((timeout_ms + 999) / 1000, 86400);

    if (!timer_running(&c->timer) || deadline_s < c->timer.deadline_s)
        timer_start(&w->wheel, &c->timer, deadline_s);
}

/* After the first act of an opening the next one gets its own time. */
static void lengthen_timer(struct connection *c, uint64_t timeout_ms)
{
    timer_stop(&c->worker->wheel, &c->timer);
    shorten_timer(c, timeout_ms);
}

/* The header is looked at in the socket until it is whole, then taken out exactly: a connection waiting for its
 * balancer needs no buffer. */
static void on_proxy_header(struct connection *c, short events)
{
    int                 fd = c->transport.fd;
    struct proxy_header header;
    ssize_t             n = recv(fd, c->worker->read_buffer, PROXY_HEADER_MAX, MSG_PEEK);

    (void)events;
    if (n < 0 && (errno == EAGAIN || errno == EINTR))
        return;
    if (n <= 0) {
        connection_lost(c, "tcp_closed");
        return;
    }
    switch (proxy_header_parse((struct view){ c->worker->read_buffer, (size_t)n }, &header)) {
    case PROXY_MORE:
        return;
    case PROXY_BAD:
        log_refusal(REFUSAL_AT(LOGIN, METRIC_CONNECTIONS_REFUSED_PROXY, .reason = "proxy_header_invalid"),
                    "proxy_header_invalid listener=%s", c->listener->id);
        connection_lost(c, "proxy_header_invalid");
        return;
    case PROXY_DONE:
    default: {
        struct proxied *proxied = proxied_new(&header);

        if (recv(fd, c->worker->read_buffer, header.length, 0) != (ssize_t)header.length) {
            proxied_free(proxied);
            connection_lost(c, "tcp_closed");
            return;
        }
        connection_set_opening(c, NULL);
        lengthen_timer(c, conf_idle_timeout_ms(c->zone));
        start_transport(c, fd, proxied);
        /* What follows the header may have come with it, and then raises no new edge. */
        if (!(c->flags & CONN_GONE) && !uses_websocket(c->listener->type))
            connection_try_again(c);
        return;
    }
    }
}

static void await_proxy_header(struct connection *c, int fd)
{
    transport_tcp_init(&c->transport, fd, NULL);
    shorten_timer(c, listener_conf(c->listener)->proxy_protocol_timeout);
    connection_set_opening(c, on_proxy_header);
    connection_watch(c);
}

/* ---- admission ---- */

/* First match decides; nothing matches: come in (esockd does the same). */
static bool access_allowed(const struct settings *s, const struct sockaddr_storage *peer)
{
    for (size_t i = 0; i < s->rule_count; i++) {
        if (peer_network_contains(&s->rules[i].network, peer))
            return s->rules[i].allow;
    }
    return true;
}

/* Counts the connection in; false when there are enough. */
static bool reserve_place(struct listener *l, uint32_t max)
{
    if (atomic_fetch_add_explicit(&l->connections, 1, memory_order_relaxed) < max || max == CONF_INFINITY_U32)
        return true;
    atomic_fetch_sub_explicit(&l->connections, 1, memory_order_relaxed);
    return false;
}

void listener_connection_gone(struct listener *l)
{
    unsigned before = atomic_fetch_sub_explicit(&l->connections, 1, memory_order_relaxed);

    assert(before > 0);
    (void)before;
}

static void admit(struct listening_socket *s, int fd, const struct sockaddr_storage *peer)
{
    struct listener       *l = s->listener;
    const struct settings *set = settings_of(l);
    struct address_place  *place = NULL;
    struct connection     *c;

    if (!access_allowed(set, peer)) {
        char text[PEER_TEXT_MAX];

        peer_to_text(peer, text, sizeof(text));
        log_refusal(
            REFUSAL_AT(LOGIN, METRIC_CONNECTIONS_REFUSED_ACCESS_RULES, .reason = "access_rules", .peer = view_of(text)),
            "connection_refused listener=%s peer=%s reason=access_rules", l->id, text);
        (void)close(fd);
        return;
    }
    if (!reserve_place(l, set->conf->max_connections)) {
        log_refusal(REFUSAL_AT(LOGIN, METRIC_CONNECTIONS_REFUSED_MAX_CONNECTIONS, .reason = "max_connections"),
                    "connection_refused listener=%s reason=max_connections max=%u", l->id, set->conf->max_connections);
        (void)close(fd);
        return;
    }
    if (!address_limit_enter(l, peer, &place)) {
        listener_connection_gone(l);
        (void)close(fd);
        return;
    }
    c = connection_new(s->worker, l);
    if (UNLIKELY(place != NULL))
        connection_extra(c)->place = place;
    if (l->type == CONF_SSL) {
        connection_set_opening(c, NULL);
        peer_to_text(peer, c->extra->opening->from, sizeof(c->extra->opening->from));
    }
    if (set->conf->proxy_protocol)
        await_proxy_header(c, fd);
    else
        start_transport(c, fd, NULL);
}

void listener_adopt(struct listener *l, struct worker *w, int fd)
{
    (void)atomic_fetch_add_explicit(&l->connections, 1, memory_order_relaxed);
    start_transport(connection_new(w, l), fd, NULL);
}

/* ---- accepting ---- */

static void pause_accepting(struct listening_socket *s, uint64_t ms)
{
    struct timeval tv = { .tv_sec = (time_t)(ms / 1000), .tv_usec = (suseconds_t)(ms % 1000 * 1000) };

    (void)event_del(&s->accept_event);
    (void)event_add(&s->resume_event, &tv);
}

static void on_resume(evutil_socket_t fd, short events, void *arg)
{
    struct listening_socket *s = arg;

    (void)fd;
    (void)events;
    worker_awake(s->worker);
    (void)event_add(&s->accept_event, NULL);
}

/* True: go on with the next one. */
static bool accept_failed(struct listening_socket *s, int error)
{
    switch (error) {
    case EAGAIN:
        return false;
    case EMFILE:
    case ENFILE:
    case ENOBUFS:
    case ENOMEM:
        metric_inc(METRIC_CONNECTIONS_ACCEPT_FAILED);
        log_limited(LOG_ERROR, NULL, "listener_out_of_descriptors name=%s worker=%u reason=\"%s\" pause_ms=%u",
                    s->listener->id, s->worker->index, strerror(error), PAUSE_NO_FD_MS);
        pause_accepting(s, PAUSE_NO_FD_MS);
        return false;
    default:    /* an error of that one connection: it went before we came (accept(2)) */
        metric_inc(METRIC_CONNECTIONS_ACCEPT_FAILED);
        return true;
    }
}

static void on_accept(evutil_socket_t listening, short events, void *arg)
{
    struct listening_socket *s = arg;
    struct listener       *l = s->listener;

    (void)events;
    worker_awake(s->worker);
    for (unsigned i = 0; i < ACCEPTS_PER_TURN; i++) {
        struct sockaddr_storage peer = { .ss_family = AF_UNSPEC };
        socklen_t               peer_len = sizeof(peer);
        uint64_t                wait_ms = 0;
        int                     fd;

        /* A storm of TLS clients waits in the kernel's queue, where it costs us nothing. */
        if (uses_tls(l->type) && !list_empty(&s->worker->openings))
            return;
        if (!rate_gate_pass(&l->rate, &wait_ms)) {
            pause_accepting(s, wait_ms);
            return;
        }
        fd = accept4(listening, (struct sockaddr *)&peer, &peer_len, SOCK_NONBLOCK | SOCK_CLOEXEC);
        if (fd >= 0 && container_descriptor_is_reserved(fd, FOR_MQTT_CLIENT)) {
            (void)close(fd);
            fd = -1;
            errno = EMFILE;
        }
        if (fd >= 0) {
            admit(s, fd, &peer);
            continue;
        }
        rate_gate_return(&l->rate);
        if (!accept_failed(s, errno))
            return;
    }
}

void listener_begin_accepting(struct listening_socket *s)
{
    (void)event_assign(&s->accept_event, s->worker->base, s->fd, EV_READ | EV_PERSIST, on_accept, s);
    (void)event_assign(&s->resume_event, s->worker->base, -1, 0, on_resume, s);
    (void)event_add(&s->accept_event, NULL);
}
