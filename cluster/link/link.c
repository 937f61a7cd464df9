/* link.c - pieces of messages over one socket. */
#include "cluster/link/link.h"

#include <errno.h>
#include <event2/event.h>
#include <openssl/err.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#include "broker/lib/base/cursor.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"

enum {
    MORE = 0x80,
    READ_BYTES = 64 * KIB,
    READS_MAX = 16,                  /* in one turn: others want to be heard, too */
    STAGED_MAX = 64 * KIB,           /* cut into pieces ahead of the socket: what is urgent waits for it */
    BULK_WINDOW = 1024 * KIB,
    BULK_REPORT = 256 * KIB,
    STRANGER_MAX = 4 * KIB,
    SLOW_TURN = 16,                  /* of so many pieces one is the slowest lane's */
    CREDIT = 0xff,                   /* lane of a piece without bytes: what a report of credit is */
};

struct link_message *link_message_new(enum link_lane lane, enum link_kind kind, struct view bytes)
{
    struct link_message *m = mem_alloc(sizeof(*m) + bytes.len);

    *m = (struct link_message){ .lane = lane, .kind = kind, .len = bytes.len };
    if (bytes.len)
        memcpy(m->bytes, bytes.p, bytes.len);
    return m;
}

/* ---- the end ---- */

void link_fail(struct link *l, const char *reason)
{
    if (l->failed)
        return;
    l->failed = reason;
    event_active(&l->writable, EV_TIMEOUT, 0);
}

/* At the end of every event: whoever is told may free the link. */
static void settle(struct link *l)
{
    if (l->failed)
        l->ops->lost(l, l->failed);
}

static void drop(struct link *l, struct link_message *m)
{
    l->ops->gone(l, m);
    free(m);
}

void link_free(struct link *l)
{
    if (!l)
        return;
    (void)event_del(&l->readable);
    (void)event_del(&l->writable);
    (void)event_del(&l->read_more);
    for (unsigned i = 0; i < LINK_LANES; i++) {
        while (l->lanes[i].first) {
            struct link_message *m = l->lanes[i].first;

            l->lanes[i].first = m->next;
            drop(l, m);
        }
        buffer_fini(&l->partial[i]);
    }
    if (l->ssl) {
        if (l->open)
            (void)SSL_shutdown(l->ssl);
        SSL_free(l->ssl);
        ERR_clear_error();
    }
    buffer_fini(&l->in);
    buffer_fini(&l->out);
    (void)close(l->fd);
    free(l);
}

/* ---- out ---- */

static void put_head(struct buffer *out, size_t len, uint8_t kind, uint8_t lane)
{
    uint8_t head[LINK_HEAD] = { (uint8_t)(len >> 24), (uint8_t)(len >> 16), (uint8_t)(len >> 8), (uint8_t)len, kind, lane };

    buffer_append(out, head, sizeof(head));
}

/* The lane whose turn it is; LINK_LANES: none has anything it may send. */
static enum link_lane next_lane(const struct link *l)
{
    bool bulk = l->lanes[LANE_BULK].first && l->credit > 0;

    if (bulk && l->pieces % SLOW_TURN == SLOW_TURN - 1)
        return LANE_BULK;
    for (enum link_lane i = 0; i < LANE_BULK; i++) {
        if (l->lanes[i].first)
            return i;
    }
    return bulk ? LANE_BULK : LINK_LANES;
}

static void stage_piece(struct link *l, enum link_lane lane)
{
    struct link_queue   *q = &l->lanes[lane];
    struct link_message *m = q->first;
    size_t               n = min_size(m->len - m->sent, LINK_PIECE_MAX);
    bool                 more;

    if (lane == LANE_BULK) {
        n = min_size(n, l->credit);
        l->credit -= n;
    }
    more = m->sent + n < m->len;
    put_head(&l->out, n, (uint8_t)m->kind, (uint8_t)(lane | (more ? MORE : 0)));
    buffer_append(&l->out, m->bytes + m->sent, n);
    m->sent += n;
    l->pieces++;
    if (more)
        return;
    q->first = m->next;
    if (!q->first)
        q->last = NULL;
    drop(l, m);
}

static void stage(struct link *l)
{
    while (buffer_len(&l->out) < STAGED_MAX) {
        enum link_lane lane = next_lane(l);

        if (lane == LINK_LANES)
            return;
        stage_piece(l, lane);
    }
}

/* Bytes; 0: not now; below 0: the connection is over. */
static ssize_t write_some(struct link *l, struct view v)
{
    ssize_t n;

    if (l->ssl) {
        ERR_clear_error();
        n = SSL_write(l->ssl, v.p, (int)v.len);
        if (n > 0)
            return n;
        n = SSL_get_error(l->ssl, (int)n);
        return n == SSL_ERROR_WANT_WRITE || n == SSL_ERROR_WANT_READ ? 0 : -1;
    }
    n = send(l->fd, v.p, v.len, MSG_NOSIGNAL | MSG_DONTWAIT);
    return n >= 0 ? n : errno == EAGAIN || errno == EINTR ? 0 : -1;
}

/* As write_some(). */
static ssize_t write_staged(struct link *l)
{
    ssize_t n = write_some(l, buffer_view(&l->out));

    if (n > 0) {
        metric_add(METRIC_CLUSTER_LINKS_BYTES_SENT, n);
        buffer_consume(&l->out, (size_t)n);
    }
    return n;
}

void link_flush(struct link *l)
{
    if (!l->open || l->failed)
        return;
    for (;;) {
        ssize_t n;

        stage(l);
        if (buffer_len(&l->out) == 0) {
            buffer_release_if_empty(&l->out);
            return;
        }
        n = write_staged(l);
        if (n < 0) {
            link_fail(l, "the connection broke while writing");
            return;
        }
        if (n == 0) {
            (void)event_add(&l->writable, NULL);
            return;
        }
    }
}

bool link_try_flush(struct link *l)
{
    if (!l->open || l->failed || buffer_len(&l->out) > 0)    /* an event or a flush is due already */
        return true;
    stage(l);
    while (buffer_len(&l->out) > 0) {
        if (write_staged(l) <= 0)
            return false;
    }
    buffer_release_if_empty(&l->out);
    return next_lane(l) == LINK_LANES;
}

void link_queue(struct link *l, struct link_message *m)
{
    struct link_queue *q = &l->lanes[m->lane];

    m->next = NULL;
    if (q->last)
        q->last->next = m;
    else
        q->first = m;
    q->last = m;
}

/* ---- in ---- */

static void take_credit(struct link *l, struct view bytes)
{
    struct cursor c = cursor_of(bytes);

    l->credit = min_size(l->credit + read_u32(&c), BULK_WINDOW);
    if (cursor_failed(&c))
        link_fail(l, "a malformed report of credit");
    link_flush(l);
}

static void give_credit(struct link *l, size_t n)
{
    uint8_t bytes[4];

    l->taken += n;
    if (l->taken < BULK_REPORT)
        return;
    for (unsigned i = 0; i < 4; i++)
        bytes[i] = (uint8_t)(l->taken >> (24 - 8 * i));
    l->taken = 0;
    put_head(&l->out, sizeof(bytes), LINK_CONTROL, CREDIT);
    buffer_append(&l->out, bytes, sizeof(bytes));
    link_flush(l);
}

static size_t largest(const struct link *l, uint8_t lane)
{
    return !l->known ? STRANGER_MAX : lane == LANE_BULK ? LINK_BULK_MAX : LINK_MESSAGE_MAX;
}

/* One that is whole in its only piece is not copied. */
static void take_piece(struct link *l, uint8_t kind, uint8_t lane, struct view bytes)
{
    struct buffer *partial;
    bool           more = lane & MORE;

    lane &= (uint8_t)~MORE;
    if (lane >= LINK_LANES || kind >= LINK_KINDS) {
        link_fail(l, "a piece of a kind or lane that does not exist");
        return;
    }
    partial = &l->partial[lane];
    if (buffer_len(partial) + bytes.len > largest(l, lane) ||
        (buffer_len(partial) > 0 && l->partial_kind[lane] != kind) || (more && bytes.len == 0)) {
        link_fail(l, "a message that is too large, or mixed with another");
        return;
    }
    if (!more && buffer_len(partial) == 0) {
        l->ops->received(l, kind, lane, bytes);
    } else {
        buffer_append_view(partial, bytes);
        l->partial_kind[lane] = kind;
        if (!more) {
            l->ops->received(l, kind, lane, buffer_view(partial));
            buffer_clear(partial);
            buffer_release_if_empty(partial);
        }
    }
    if (lane == LANE_BULK && !l->failed)
        give_credit(l, bytes.len);
}

static void take_pieces(struct link *l)
{
    while (!l->failed && buffer_len(&l->in) >= LINK_HEAD) {
        struct cursor c = cursor_of(buffer_view(&l->in));
        uint32_t      len = read_u32(&c);
        uint8_t       kind = read_u8(&c);
        uint8_t       lane = read_u8(&c);

        if (len > LINK_PIECE_MAX || read_u16(&c) != 0) {
            link_fail(l, "not the protocol of a node");
            return;
        }
        if (cursor_left(&c) < len)
            return;
        if (lane == CREDIT)
            take_credit(l, read_bytes(&c, len));
        else
            take_piece(l, kind, lane, read_bytes(&c, len));
        buffer_consume(&l->in, LINK_HEAD + len);
    }
}

/* As write_some(). */
static ssize_t read_some(struct link *l, char *to, size_t size)
{
    ssize_t n;

    if (l->ssl) {
        ERR_clear_error();
        n = SSL_read(l->ssl, to, (int)size);
        if (n > 0)
            return n;
        n = SSL_get_error(l->ssl, (int)n);
        return n == SSL_ERROR_WANT_READ || n == SSL_ERROR_WANT_WRITE ? 0 : -1;
    }
    n = recv(l->fd, to, size, MSG_DONTWAIT);
    return n > 0 ? n : n < 0 && (errno == EAGAIN || errno == EINTR) ? 0 : -1;
}

/* After a read of n bytes. If a short read has left something in the socket, its event comes again. */
static bool may_have_more(const struct link *l, size_t n)
{
    return l->ssl ? n == SSL3_RT_MAX_PLAIN_LENGTH || SSL_has_pending(l->ssl) : n == READ_BYTES;
}

static void read_all(struct link *l)
{
    bool more = true;

    for (unsigned i = 0; i < READS_MAX && more && !l->failed; i++) {
        ssize_t n = read_some(l, buffer_reserve(&l->in, READ_BYTES), READ_BYTES);

        if (n < 0) {
            link_fail(l, "the other node closed the connection");
            return;
        }
        more = n > 0 && may_have_more(l, (size_t)n);
        metric_add(METRIC_CLUSTER_LINKS_BYTES_RECEIVED, n);
        buffer_commit(&l->in, (size_t)n);
        take_pieces(l);
    }
    if (more && l->ssl && !l->failed)    /* OpenSSL may have it, and then no event of the socket will tell */
        (void)event_add(&l->read_more, &(struct timeval){ 0 });
    if (!l->known) /* a node keeps its buffer: the allocator does not cache blocks of this size */
        buffer_release_if_empty(&l->in);
}

/* ---- opening ---- */

static const char *tls_failure(const struct link *l)
{
    long        verify = SSL_get_verify_result(l->ssl);
    const char *reason = ERR_reason_error_string(ERR_peek_last_error());    /* static text; it names the peer's alert */

    if (verify == X509_V_ERR_UNSPECIFIED &&
        !SSL_get_certificate(l->ssl)) /* the session of an accepted cookie has this */
        return "the peer has the right cookie, but did not finish the TLS handshake";
    if (verify != X509_V_OK)
        return X509_verify_cert_error_string(verify);
    if (!SSL_get_certificate(l->ssl))
        return "the TLS handshake failed: node.cookie and cluster.name must be the same on all nodes, and either all "
               "or none of them must have link certificates";
    return reason ? reason : "the TLS handshake failed";
}

static bool connected(struct link *l)
{
    int       error = 0;
    socklen_t size = sizeof(error);

    if (!l->connecting)
        return true;
    (void)getsockopt(l->fd, SOL_SOCKET, SO_ERROR, &error, &size);
    if (error) {
        link_fail(l, error == ECONNREFUSED ? "nobody listens there" : "the address cannot be reached");
        return false;
    }
    l->connecting = false;
    return true;
}

static void open_further(struct link *l)
{
    int rv = 1;

    if (!connected(l))
        return;
    if (l->ssl) {
        ERR_clear_error();
        rv = SSL_do_handshake(l->ssl);
    }
    if (rv != 1) {
        int error = SSL_get_error(l->ssl, rv);

        if (error == SSL_ERROR_WANT_WRITE)
            (void)event_add(&l->writable, NULL);
        else if (error != SSL_ERROR_WANT_READ)
            link_fail(l, tls_failure(l));
        return;
    }
    l->open = true;
    if (l->ssl)
        SSL_set_read_ahead(l->ssl, 1);    /* one system call for a record, instead of two */
    l->ops->opened(l);
    link_flush(l);
}

static void on_event(evutil_socket_t fd, short events, void *arg)
{
    struct link *l = arg;

    (void)fd;
    l->ops->woken(l);
    if (!l->failed && !l->open)
        open_further(l);
    if (!l->failed && l->open && (events & EV_READ))
        read_all(l);
    link_flush(l);
    settle(l);
}

/* A timer, so that other links, heartbeats and mail have their turn first. */
static void on_read_more(evutil_socket_t fd, short events, void *arg)
{
    (void)events;
    on_event(fd, EV_READ, arg);
}

struct link *link_new(struct event_base *base, int fd, SSL *ssl, bool dialled, const struct link_ops *ops, void *owner)
{
    struct link *l = mem_zalloc(sizeof(*l));

    l->ops = ops;
    l->owner = owner;
    l->base = base;
    l->fd = fd;
    l->ssl = ssl;
    l->connecting = dialled;
    l->credit = BULK_WINDOW;
    buffer_init(&l->in);
    buffer_init(&l->out);
    for (unsigned i = 0; i < LINK_LANES; i++)
        buffer_init(&l->partial[i]);
    if (ssl) {
        (void)SSL_set_fd(ssl, fd);
        if (dialled)
            SSL_set_connect_state(ssl);
        else
            SSL_set_accept_state(ssl);
    }
    (void)event_assign(&l->readable, base, fd, EV_READ | EV_PERSIST, on_event, l);
    (void)event_assign(&l->writable, base, fd, EV_WRITE, on_event, l);
    (void)event_assign(&l->read_more, base, -1, 0, on_read_more, l);
    (void)event_add(&l->readable, NULL);
    (void)event_add(&l->writable, NULL);    /* connected, or the first step of the handshake */
    return l;
}
