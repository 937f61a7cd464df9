/*
 * http_server.c - see http_server.h.
 *
 *   READING ──► WORKING ──► WRITING ──► READING (keep-alive), or LEAVING ──► closed
 *      └── refused ────────────┘
 *
 * A streamed answer returns from WRITING to WORKING for each piece.
 *
 * Each state has its deadline, so a client that trickles bytes holds a place for as long as an honest one may.
 */
#include "broker/admin/http/http_server.h"

#include <errno.h>
#include <event2/buffer.h>
#include <event2/bufferevent_ssl.h>
#include <event2/event.h>
#include <event2/listener.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/admin/http/chunked.h"
#include "broker/core/transport/peer.h"
#include "broker/core/transport/tls_context.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/list.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mailbox.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/container.h"
#include "broker/lib/base/os/thread.h"
#include "broker/lib/base/thread_pool.h"

enum {
    LISTENERS_MAX = 4,
    IDLE_S = 60,                       /* between two requests */
    TRANSFER_S = 20,                   /* for a request or an answer, and besides: */
    SLOWEST_BYTES_S = 32 * 1024,       /* a second for each so many bytes */
    LEAVING_S = 2,
    BODIES_MAX = 128 * 1024 * 1024,    /* bytes of all requests being read */
};

static const struct {
    const char *name;
    unsigned    handlers;
    unsigned    wait_s;    /* the longest wait for a handler; 0: no limit */
} lanes[LANES] = {
    [LANE_ORDINARY] = { "admin-handler", 4, 0 },
    [LANE_CHANGES] = { "admin-changes", 4, 10 },
    [LANE_LOGIN] = { "admin-login", 2, 0 },    /* so many slow hashes at once */
    [LANE_PROVIDER] = { "admin-provider", 4, 10 },    /* a silent provider of sign-on must not delay passwords */
    [LANE_FIGURES] = { "admin-figures", 2, 0 },
    [LANE_PROBES] = { "admin-probes", 1, 0 },    /* other handlers may all be waiting for a quorum */
};

enum http_state { HTTP_READING, HTTP_WORKING, HTTP_WRITING, HTTP_LEAVING };

struct http_listener {
    struct http_listen     options;
    struct http_server    *server;
    struct evconnlistener *socket;
    unsigned               connections;
};

struct http_connection {
    struct node           link;
    struct http_listener *listener;
    struct bufferevent   *bev;
    struct event         *deadline;
    enum http_state       state;
    size_t                wanted;          /* bytes of the request being read, head and body; 0: not known yet */
    size_t                head_len;
    size_t                max_body;        /* of this request */
    struct buffer         decoded;         /* of a chunked request: its head and the content so far; else empty */
    struct chunked        chunks;
    uint64_t              admitted_ms;
    bool                  is_refused;
    bool                  begun;           /* some of it has come */
    bool                  keep_alive;
    bool                  lost;          /* while WORKING: it goes when its answer comes */
    struct http_stream   *stream;          /* its length counts what is left to read */
    char                  peer[64];
};

struct http_server {
    http_handle_fn      *handle;
    void                *arg;
    struct event_base   *base;
    struct event        *mail;
    struct event        *tick;
    struct mailbox       mailbox;
    struct thread_pool         *pools[LANES];
    enum http_lane     (*lane_of)(const struct http_head *h);    /* NULL: all are ordinary */
    pthread_t            thread;
    struct list          connections;
    struct http_listener listeners[LISTENERS_MAX];
    unsigned             listener_count;
    _Atomic(struct tls_context *) next_tls;    /* from any thread; the next TLS connection puts it in force */
    size_t               reading_bytes;    /* sum of `wanted` */
    unsigned             working;          /* requests with the pools */
    struct job     *(*due)(void *arg);
    struct letter        stop;
    bool                 started;
    bool                 stopping;
};

/* One request with its answer, from the admin thread to a handler and back. */
struct http_job {
    struct job         job;
    struct letter           letter;
    struct http_connection *connection;    /* stays while its request is WORKING */
    struct http_request     request;
    struct http_response    response;
    enum http_lane          lane;
    uint64_t                queued_ms;
};

static void on_read(struct bufferevent *bev, void *arg);

static void limit_state(struct http_connection *c, enum http_state state, size_t seconds)
{
    struct timeval tv = { (time_t)seconds, 0 };

    c->state = state;
    if (state == HTTP_WORKING)
        (void)event_del(c->deadline);
    else
        (void)event_add(c->deadline, &tv);
}

static size_t transfer_s(size_t bytes)
{
    return TRANSFER_S + bytes / SLOWEST_BYTES_S;
}

/* ---- end of a connection ---- */

static void forget_request(struct http_connection *c)
{
    c->listener->server->reading_bytes -= c->wanted;
    c->wanted = 0;
    buffer_fini(&c->decoded);
    buffer_init(&c->decoded);
    c->begun = false;
}

static void close_stream(struct http_connection *c)
{
    if (c->stream)
        c->stream->close(c->stream);
    c->stream = NULL;
}

static void connection_drop(struct http_connection *c)
{
    struct http_listener *l = c->listener;

    forget_request(c);
    list_remove(&c->link);
    close_stream(c);
    bufferevent_free(c->bev);
    event_free(c->deadline);
    free(c);
    l->connections--;
    if (!l->server->stopping)
        (void)evconnlistener_enable(l->socket);
}

/* To close with bytes unread would take the answer from the client: it hears the end, and we read on for a moment.
 * With TLS there is no such half close, so only a refused request, whose body may still be coming, is read on. */
static void leave(struct http_connection *c)
{
    if (c->listener->options.tls ? !c->is_refused : shutdown(bufferevent_getfd(c->bev), SHUT_WR) != 0) {
        connection_drop(c);
        return;
    }
    limit_state(c, HTTP_LEAVING, LEAVING_S);
    bufferevent_setwatermark(c->bev, EV_READ, 0, 0);
    (void)bufferevent_enable(c->bev, EV_READ);
}

/* A body earns its time by the bytes that have come. A length that is only declared would hold its share of BODIES_MAX for long. */
static bool extend_reading(struct http_connection *c)
{
    size_t   earned_s = transfer_s(buffer_len(&c->decoded) + evbuffer_get_length(bufferevent_get_input(c->bev)));
    uint64_t elapsed_s = (clock_monotonic_ms() - c->admitted_ms) / 1000;

    if (c->state != HTTP_READING || c->wanted == 0 || earned_s <= elapsed_s)
        return false;
    limit_state(c, HTTP_READING, earned_s - (size_t)elapsed_s);
    return true;
}

static void on_deadline(evutil_socket_t fd, short events, void *arg)
{
    struct http_connection *c = arg;

    (void)fd, (void)events;
    if (extend_reading(c))
        return;
    if (c->state == HTTP_WRITING || c->begun)
        log_limited(LOG_WARN, NULL, "http_client_too_slow peer=%s state=%s", c->peer,
                    c->state == HTTP_WRITING ? "writing" : "reading");
    connection_drop(c);
}

/* While a request is handled nothing is read, but a "100 Continue" may still be on its way out, and fail. */
static void on_event(struct bufferevent *bev, short events, void *arg)
{
    struct http_connection *c = arg;

    (void)bev;
    if (!(events & (BEV_EVENT_EOF | BEV_EVENT_ERROR)))
        return;
    if (c->state == HTTP_WORKING)
        c->lost = true;
    else
        connection_drop(c);
}

/* ---- answers ---- */

static void next_request(struct http_connection *c)
{
    limit_state(c, HTTP_READING, IDLE_S);
    bufferevent_setwatermark(c->bev, EV_READ, 0, HTTP_HEAD_MAX);
    (void)bufferevent_enable(c->bev, EV_READ);
    if (evbuffer_get_length(bufferevent_get_input(c->bev)) > 0)
        on_read(c->bev, c);
}

static void free_bytes(const void *data, size_t len, void *extra)
{
    (void)data, (void)len;
    free(extra);
}

static void open_piece(struct letter *l, void *owner)
{
    struct http_job        *j = CONTAINER_OF(l, struct http_job, letter);
    struct http_connection *c = j->connection;
    struct view             piece = buffer_view(&j->response.body);

    ((struct http_server *)owner)->working--;
    if (c->lost || piece.len == 0 || piece.len > c->stream->length ||
        evbuffer_add_reference(bufferevent_get_output(c->bev), piece.p, piece.len, free_bytes, j->response.body.data) !=
            0) {
        buffer_fini(&j->response.body);
        connection_drop(c);
    } else {
        c->stream->length -= piece.len;
        limit_state(c, HTTP_WRITING, transfer_s(piece.len));
    }
    free(j);
}

static void read_piece(struct job *job)
{
    struct http_job    *j = CONTAINER_OF(job, struct http_job, job);
    struct http_stream *stream = j->connection->stream;

    if (!stream->read(stream, &j->response.body))
        buffer_clear(&j->response.body);
    mailbox_post(&j->connection->listener->server->mailbox, &j->letter);
}

static void request_piece(struct http_connection *c)
{
    struct http_server *s = c->listener->server;
    struct http_job    *j = mem_zalloc(sizeof(*j));

    j->connection = c;
    j->letter.open = open_piece;
    j->job.run = read_piece;
    limit_state(c, HTTP_WORKING, 0);
    s->working++;
    thread_pool_add(s->pools[LANE_ORDINARY], &j->job);
}

static void on_written(struct bufferevent *bev, void *arg)
{
    struct http_connection *c = arg;

    if (c->state != HTTP_WRITING || evbuffer_get_length(bufferevent_get_output(bev)) > 0)
        return;
    if (c->stream && c->stream->length > 0 && !c->listener->server->stopping) {
        request_piece(c);
        return;
    }
    close_stream(c);
    if (c->keep_alive && !c->listener->server->stopping)
        next_request(c);
    else
        leave(c);
}

/* Takes over the body's memory. */
static void write_response(struct http_connection *c, struct http_response *r, bool with_body)
{
    struct evbuffer *out = bufferevent_get_output(c->bev);
    size_t           len = buffer_len(&r->body);
    uint64_t         announced = r->stream ? r->stream->length : len;

    (void)evbuffer_add_printf(out, "HTTP/1.1 %d %s\r\n", r->status, http_status_text(r->status));
    if (announced > 0)
        (void)evbuffer_add_printf(out, "Content-Type: %s\r\n", r->content_type ? r->content_type : "application/json");
    if (r->status != 204)
        (void)evbuffer_add_printf(out, "Content-Length: %llu\r\n", (unsigned long long)announced);
    (void)evbuffer_add(out, buffer_view(&r->headers).p, buffer_len(&r->headers));
    (void)evbuffer_add_printf(out,
                              "Cache-Control: no-store\r\nX-Content-Type-Options: nosniff\r\nConnection: %s\r\n\r\n",
                              c->keep_alive ? "keep-alive" : "close");
    limit_state(c, HTTP_WRITING, transfer_s(len));
    c->stream = r->stream;
    if (!with_body)
        close_stream(c);
    if (with_body && len > 0 &&
        evbuffer_add_reference(out, buffer_view(&r->body).p, len, free_bytes, r->body.data) == 0)
        buffer_init(&r->body);    /* now the output's */
    buffer_fini(&r->body);
    buffer_fini(&r->headers);
}

static size_t bodies_max_bytes(const struct http_connection *c)
{
    const struct http_listen *options = &c->listener->options;

    return options->max_bodies ? min_size(options->max_bodies(), BODIES_MAX) : BODIES_MAX;
}

static void explain_refusal(const struct http_connection *c, int status, struct buffer *out)
{
    buffer_printf(out, "{\"code\":\"BAD_REQUEST\",\"message\":\"%s", http_status_text(status));
    if (status == 413)
        buffer_printf(out, ": the body of this request may have %zu bytes", c->max_body);
    else if (status == 431)
        buffer_printf(out, ": a request may have %d header fields, with %d bytes in all", HTTP_HEADERS_MAX,
                      HTTP_HEAD_MAX);
    else if (status == 503 && !c->listener->server->stopping)
        buffer_printf(out, ": the bodies of all requests that are being read may have %zu bytes", bodies_max_bytes(c));
    buffer_printf(out, "\"}");
}

static void refuse(struct http_connection *c, int status)
{
    struct http_response r = { .status = status };

    log_limited(LOG_WARN, NULL, "http_request_refused peer=%s status=%d", c->peer, status);
    forget_request(c);
    c->keep_alive = false;
    c->is_refused = true;
    (void)bufferevent_disable(c->bev, EV_READ);
    buffer_init(&r.headers);
    buffer_init(&r.body);
    if (status == 413 && c->listener->options.probes_only) { /* no probe has a body */
        r.status = 404;
        buffer_printf(&r.body, "{\"code\":\"NOT_FOUND\",\"message\":\"" HTTP_PROBES_ONLY_TEXT "\"}");
    } else {
        explain_refusal(c, status, &r.body);
    }
    write_response(c, &r, true);
}

static void open_answered(struct letter *l, void *owner)
{
    struct http_job        *j = CONTAINER_OF(l, struct http_job, letter);
    struct http_connection *c = j->connection;

    ((struct http_server *)owner)->working--;
    write_response(c, &j->response, j->request.head.method != HTTP_HEAD);
    buffer_fini(&j->request._bytes);
    free(j);
    if (c->lost)
        connection_drop(c);
}

/* ---- requests ---- */

/* Its client may have given up, and would not expect the change to happen this late. */
static void refuse_late_job(struct http_job *j)
{
    log_limited(LOG_WARN, NULL, "http_request_expired peer=%s limit_s=%u", j->request.peer, lanes[j->lane].wait_s);
    j->response.status = 503;
    buffer_printf(&j->response.body,
                  "{\"code\":\"SERVICE_UNAVAILABLE\",\"message\":\"The request was not carried out: it waited %u s "
                  "behind earlier changes, which may be waiting for a quorum or for the disk\"}",
                  lanes[j->lane].wait_s);
}

static void run_job(struct job *job)
{
    struct http_job    *j = CONTAINER_OF(job, struct http_job, job);
    struct http_server *s = j->connection->listener->server;
    uint64_t            limit_ms = lanes[j->lane].wait_s * UINT64_C(1000);

    if (limit_ms && clock_monotonic_ms() - j->queued_ms > limit_ms)
        refuse_late_job(j);
    else
        s->handle(s->arg, &j->request, &j->response);
    mailbox_post(&s->mailbox, &j->letter);
}

static enum http_lane lane_for(const struct http_server *s, const struct http_request *q)
{
    return s->lane_of && !q->local ? s->lane_of(&q->head) : LANE_ORDINARY;
}

static void name_peer(const struct http_connection *c, struct http_request *q)
{
    struct sockaddr_storage client;

    if (c->listener->options.behind_proxy &&
        peer_parse_last_hop(http_header_last(&q->head, "x-forwarded-for"), &client))
        peer_host_to_text(&client, q->peer, sizeof(q->peer));
    else
        memcpy(q->peer, c->peer, sizeof(c->peer));
}

/* Moves the whole request into `out`, which is empty. */
static void take_request_bytes(struct http_connection *c, struct buffer *out)
{
    if (buffer_len(&c->decoded) > 0) {
        *out = c->decoded;
        buffer_init(&c->decoded);
        return;
    }
    (void)evbuffer_remove(bufferevent_get_input(c->bev), buffer_reserve(out, c->wanted), c->wanted);
    buffer_commit(out, c->wanted);
}

static void hand_over(struct http_connection *c)
{
    struct http_server *s = c->listener->server;
    struct http_job    *j = mem_zalloc(sizeof(*j));
    struct view         bytes;
    int                 refused;

    buffer_init(&j->request._bytes);
    buffer_init(&j->response.headers);
    buffer_init(&j->response.body);
    take_request_bytes(c, &j->request._bytes);
    bytes = buffer_view(&j->request._bytes);
    refused = http_head_parse((struct view){ bytes.p, c->head_len }, &j->request.head);
    assert(refused == 0);    /* it was parsed before */
    (void)refused;
    j->request.body = view_skip(bytes, c->head_len);
    j->request.local = c->listener->options.local;
    j->request.probes_only = c->listener->options.probes_only;
    name_peer(c, &j->request);
    j->response.status = 200;
    j->connection = c;
    j->letter.open = open_answered;
    j->job.run = run_job;
    j->lane = lane_for(s, &j->request);
    j->queued_ms = clock_monotonic_ms();
    c->keep_alive = j->request.head.keep_alive;
    forget_request(c);
    (void)bufferevent_disable(c->bev, EV_READ);
    limit_state(c, HTTP_WORKING, 0);
    s->working++;
    thread_pool_add(s->pools[j->lane], &j->job);
}

/* The request has, or will have, so many bytes. */
static int reserve_bytes(struct http_connection *c, size_t bytes)
{
    struct http_server *s = c->listener->server;

    if (bytes > c->head_len && s->reading_bytes - c->wanted + bytes > bodies_max_bytes(c) + c->head_len)
        return 503;
    s->reading_bytes += bytes - c->wanted;
    c->wanted = bytes;
    return 0;
}

/* The head is whole: how much is to come, and may it? */
static int admit(struct http_connection *c, struct view head_bytes)
{
    const struct http_listen *options = &c->listener->options;
    struct http_head          head;
    int                       refused = http_head_parse(head_bytes, &head);

    if (refused != 0)
        return refused;
    c->max_body = options->max_body_of ? options->max_body_of(c->listener->server->arg, &head) : options->max_body;
    c->max_body = min_size(c->max_body, bodies_max_bytes(c));
    c->head_len = head_bytes.len;
    c->admitted_ms = clock_monotonic_ms();
    limit_state(c, HTTP_READING, TRANSFER_S);
    refused = head.content_length > c->max_body ? 413 : reserve_bytes(c, c->head_len + (size_t)head.content_length);
    if (refused != 0)
        return refused;
    if (head.expects_continue && (head.content_length > 0 || head.is_chunked))
        (void)bufferevent_write(c->bev, "HTTP/1.1 100 Continue\r\n\r\n", 25);
    if (head.is_chunked) {
        c->chunks = (struct chunked){ .room = c->max_body };
        buffer_append_view(&c->decoded, head_bytes);
        (void)evbuffer_drain(bufferevent_get_input(c->bev), c->head_len);
    } else {
        bufferevent_setwatermark(c->bev, EV_READ, c->wanted, c->wanted);
    }
    return 0;
}

static struct view peek_input(struct evbuffer *in)
{
    size_t len = min_size(evbuffer_get_length(in), HTTP_HEAD_MAX);

    return (struct view){ len > 0 ? (const char *)evbuffer_pullup(in, (ev_ssize_t)len) : "", len };
}

/* c->wanted stays 0 until the head is whole. Some clients send an empty line behind a body (RFC 9112, 2.2). */
static int read_head(struct http_connection *c, struct evbuffer *in)
{
    struct view bytes;
    size_t      head_len;

    while (view_starts_with(bytes = peek_input(in), VIEW("\r\n")))
        (void)evbuffer_drain(in, 2);
    if (!c->begun && bytes.len > 0 && !view_eq_str(bytes, "\r")) {
        c->begun = true;
        limit_state(c, HTTP_READING, TRANSFER_S);
    }
    head_len = http_head_end(bytes);
    if (head_len > 0)
        return admit(c, (struct view){ bytes.p, head_len });
    if (memmem(bytes.p, bytes.len, "\n\n", 2))    /* its lines lack the CR, so its end would never come */
        return 400;
    return bytes.len == HTTP_HEAD_MAX ? 431 : 0;
}

static int read_chunks(struct http_connection *c, struct evbuffer *in)
{
    int refused = 0;

    while (refused == 0 && !c->chunks.has_ended && evbuffer_get_length(in) > 0) {
        struct view bytes = peek_input(in), rest = bytes;

        refused = chunked_decode(&c->chunks, &rest, &c->decoded);
        (void)evbuffer_drain(in, bytes.len - rest.len);
    }
    return refused != 0 ? refused : reserve_bytes(c, buffer_len(&c->decoded));
}

static void read_request(struct http_connection *c)
{
    struct evbuffer *in = bufferevent_get_input(c->bev);
    int              refused = c->wanted == 0 ? read_head(c, in) : 0;
    bool             is_chunked = buffer_len(&c->decoded) > 0;

    if (refused == 0 && c->wanted == 0)
        return;
    if (refused == 0 && is_chunked)
        refused = read_chunks(c, in);
    if (refused == 0 && c->listener->server->stopping)
        refused = 503;
    if (refused != 0)
        refuse(c, refused);
    else if (is_chunked ? c->chunks.has_ended : evbuffer_get_length(in) >= c->wanted)
        hand_over(c);
}

static void on_read(struct bufferevent *bev, void *arg)
{
    struct http_connection *c = arg;

    if (c->state == HTTP_READING)
        read_request(c);
    else if (c->state == HTTP_LEAVING)
        (void)evbuffer_drain(bufferevent_get_input(bev), SIZE_MAX);
}

/* ---- connections ---- */

static struct bufferevent *make_bev(struct http_listener *l, evutil_socket_t fd)
{
    struct bufferevent *bev;
    SSL                *ssl;

    if (!l->options.tls)
        return bufferevent_socket_new(l->server->base, fd, BEV_OPT_CLOSE_ON_FREE);
    if (atomic_load(&l->server->next_tls)) {
        tls_context_unref(l->options.tls);    /* open connections hold their SSL_CTX */
        l->options.tls = atomic_exchange(&l->server->next_tls, NULL);
    }
    ssl = SSL_new(tls_context_ssl(l->options.tls));
    bev =
        ssl ? bufferevent_openssl_socket_new(l->server->base, fd, ssl, BUFFEREVENT_SSL_ACCEPTING, BEV_OPT_CLOSE_ON_FREE)
            : NULL;
    if (bev)
        bufferevent_openssl_set_allow_dirty_shutdown(bev, 1);
    else if (ssl)
        SSL_free(ssl);
    return bev;
}

/* Out of descriptors: the socket would stay readable and the thread spin. The tick lets it try again. */
static void on_accept_failed(struct evconnlistener *socket, void *arg)
{
    const struct http_listener *l = arg;

    log_limited(LOG_ERROR, NULL, "http_accept_failed name=%s reason=\"%s\"", l->options.name, strerror(errno));
    (void)evconnlistener_disable(socket);
}

static void on_accept(struct evconnlistener *socket, evutil_socket_t fd, struct sockaddr *address, int len, void *arg)
{
    struct http_listener   *l = arg;
    struct bufferevent     *bev;
    struct http_connection *c;
    struct sockaddr_storage peer = { 0 };
    int                     one = 1;

    if (!l->options.local && container_descriptor_is_reserved(fd, FOR_HTTP_CLIENT)) {
        (void)close(fd);
        errno = EMFILE;
        on_accept_failed(socket, l);
        return;
    }
    bev = make_bev(l, fd);
    if (!bev) {
        (void)close(fd);
        return;
    }
    c = mem_zalloc(sizeof(*c));
    c->listener = l;
    c->bev = bev;
    c->deadline = event_new(l->server->base, -1, 0, on_deadline, c);
    if (!l->options.local) {
        memcpy(&peer, address, min_size((size_t)len, sizeof(peer)));
        peer_unmap(&peer);
        peer_host_to_text(&peer, c->peer, sizeof(c->peer));
        (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof(one));
    }
    list_push_back(&l->server->connections, &c->link);
    if (++l->connections >= l->options.max_connections)
        (void)evconnlistener_disable(socket);
    bufferevent_setcb(bev, on_read, on_written, on_event, c);
    next_request(c);
}

static void on_tick(evutil_socket_t fd, short events, void *arg)
{
    struct http_server *s = arg;
    struct job    *job = s->due && !s->stopping ? s->due(s->arg) : NULL;

    (void)fd, (void)events;
    for (unsigned i = 0; i < s->listener_count && !s->stopping; i++) {
        if (s->listeners[i].connections < s->listeners[i].options.max_connections)
            (void)evconnlistener_enable(s->listeners[i].socket);
    }
    if (job)
        thread_pool_add(s->pools[LANE_ORDINARY], job);
}

/* ---- the thread ---- */

static void on_mail(evutil_socket_t fd, short events, void *arg)
{
    struct http_server *s = arg;

    (void)fd, (void)events;
    mailbox_clear_event(&s->mailbox);
}

static void *http_main(void *arg)
{
    struct http_server *s = arg;

    while (!s->stopping || s->working > 0) {
        bool sleep = mailbox_may_sleep(&s->mailbox);

        (void)event_base_loop(s->base, sleep ? EVLOOP_ONCE : EVLOOP_ONCE | EVLOOP_NONBLOCK);
        if (sleep)
            mailbox_woken(&s->mailbox);
        (void)mailbox_drain(&s->mailbox, s);
    }
    (void)event_base_loop(s->base, EVLOOP_NONBLOCK);    /* last answers, as far as sockets take them */
    return NULL;
}

static void open_stop(struct letter *l, void *owner)
{
    struct http_server *s = owner;

    (void)l;
    s->stopping = true;
    for (unsigned i = 0; i < s->listener_count; i++)
        (void)evconnlistener_disable(s->listeners[i].socket);
}

/* ---- life ---- */

struct thread_pool *http_handler_pool_new(const char *name, unsigned threads)
{
    return thread_pool_new_lazy(
        &(struct thread_pool_options){ .name = name, .threads = threads, .yield = thread_stand_back });
}

struct http_server *http_server_new(http_handle_fn *handle, void *arg)
{
    struct http_server *s = mem_zalloc(sizeof(*s));

    s->handle = handle;
    s->arg = arg;
    list_init(&s->connections);
    s->base = event_base_new();
    if (!s->base || !mailbox_init(&s->mailbox)) {
        if (s->base)
            event_base_free(s->base);
        free(s);
        return NULL;
    }
    s->mail = event_new(s->base, s->mailbox.event_fd, EV_READ | EV_PERSIST, on_mail, s);
    s->tick = event_new(s->base, -1, EV_PERSIST, on_tick, s);
    for (unsigned i = 0; i < LANES; i++)
        s->pools[i] = http_handler_pool_new(lanes[i].name, lanes[i].handlers);
    return s;
}

bool http_server_listen(struct http_server *s, const struct http_listen *options)
{
    struct http_listener *l;

    assert(!s->started);
    if (s->listener_count == LISTENERS_MAX || evutil_make_socket_nonblocking(options->fd) != 0) {
        (void)close(options->fd);
        return false;
    }
    l = &s->listeners[s->listener_count];
    l->socket =
        evconnlistener_new(s->base, on_accept, l, LEV_OPT_CLOSE_ON_FREE | LEV_OPT_CLOSE_ON_EXEC, 0, options->fd);
    if (!l->socket) {
        (void)close(options->fd);
        return false;
    }
    l->server = s;
    l->options = *options;
    if (options->tls)
        (void)tls_context_ref(options->tls);
    evconnlistener_set_error_cb(l->socket, on_accept_failed);
    s->listener_count++;
    return true;
}

void http_server_replace_tls(struct http_server *s, struct tls_context *tls)
{
    tls_context_unref(atomic_exchange(&s->next_tls, tls));
}

void http_server_lanes(struct http_server *s, enum http_lane (*lane_of)(const struct http_head *h))
{
    s->lane_of = lane_of;
}

void http_server_every_second(struct http_server *s, struct job *(*due)(void *arg))
{
    s->due = due;
}

bool http_server_start(struct http_server *s)
{
    struct timeval second = { 1, 0 };

    (void)event_add(s->mail, NULL);
    (void)event_add(s->tick, &second);
    s->started = thread_start(&s->thread, "admin", http_main, s);
    return s->started;
}

void http_server_stop(struct http_server *s)
{
    if (!s)
        return;
    if (s->started) {
        s->stop.open = open_stop;
        mailbox_post(&s->mailbox, &s->stop);
        (void)pthread_join(s->thread, NULL);
    }
    for (unsigned i = 0; i < LANES; i++)
        thread_pool_free(s->pools[i]);
    s->stopping = true;
    while (!list_empty(&s->connections))
        connection_drop(NODE_OWNER(list_first(&s->connections), struct http_connection, link));
    for (unsigned i = 0; i < s->listener_count; i++) {
        evconnlistener_free(s->listeners[i].socket);
        tls_context_unref(s->listeners[i].options.tls);
    }
    http_server_replace_tls(s, NULL);
    event_free(s->mail);
    event_free(s->tick);
    event_base_free(s->base);
    mailbox_fini(&s->mailbox);
    free(s);
}
