/*
 * ws_first_frame.c - is what a client sends masked?
 *
 * RFC 6455 5.1 wants the connection closed if it is not. libwebsockets 4.1 takes frames either way and does not tell, so
 * its reading is stopped once the WebSocket is there, until the header of the first frame has been seen where it lies:
 *
 *   upgraded ──► lws reads nothing ──► readable: peek ──► lws reads on; what was not masked is refused with its bytes
 *
 * Who sends frames without waiting for the answer to his request is let through: they have left the socket with it.
 * A client masks all of its frames or none, and looking at each would cost a system call more for every message.
 */
#include <errno.h>
#include <libwebsockets.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <poll.h>

#include "broker/core/transport/ws_parts.h"

enum look { NOTHING_YET, MASKED, UNMASKED };

static enum look look_at(const unsigned char header[2], ssize_t n)
{
    return n < 2 || header[1] & 0x80 ? MASKED : UNMASKED;
}

/* Half a header alone in a record is let through: SSL_peek() does not look into the next one. */
static enum look peek_tls(SSL *ssl)
{
    unsigned char header[2];
    int           n;

    ERR_clear_error();
    n = SSL_peek(ssl, header, sizeof(header));
    if (n <= 0 && SSL_get_error(ssl, n) == SSL_ERROR_WANT_READ)
        return NOTHING_YET;
    return look_at(header, n);
}

/* Whoever has sent his last byte will not send the other half of a header. */
static bool has_more_to_come(int fd)
{
    struct pollfd end = { .fd = fd, .events = POLLRDHUP };

    return poll(&end, 1, 0) == 0;
}

static enum look peek(const struct ws_session *s, int fd)
{
    SSL          *ssl = lws_get_ssl(s->wsi);
    unsigned char header[2];
    ssize_t       n;

    if (ssl)
        return peek_tls(ssl);
    n = recv(fd, header, sizeof(header), MSG_PEEK);
    if ((n == 1 && has_more_to_come(fd)) || (n < 0 && (errno == EAGAIN || errno == EINTR)))
        return NOTHING_YET;
    return look_at(header, n);    /* an end or an error is for lws to find */
}

static void read_on(struct ws_session *s)
{
    ws_unwatch(s->connection);
    connection_opened(s->connection);
    (void)lws_rx_flow_control(s->wsi, 1);
    s->connection->worker->ws_dirty = true;
}

static void on_event(struct connection *c, short events)
{
    struct ws_session *s = c->transport.handle;
    struct lws_pollfd  readable = { .fd = c->transport.fd, .events = LWS_POLLIN, .revents = LWS_POLLIN };
    enum look          seen = peek(s, c->transport.fd);

    (void)events;
    if (seen == NOTHING_YET) {
        (void)lws_rx_flow_control(s->wsi, 0);    /* said again, lws calls ws_first_frame_is_held() if that is so */
        c->worker->ws_dirty = true;
        return;
    }
    s->unmasked = seen == UNMASKED;
    read_on(s);
    (void)lws_service_fd(s->door->context,
                         &readable); /* of wss the bytes have left the socket: nothing else tells lws */
}

void ws_first_frame_is_held(struct ws_session *s)
{
    read_on(s);
}

void ws_await_first_frame(struct ws_session *s)
{
    struct connection *c = s->connection;

    (void)lws_rx_flow_control(s->wsi, 0);
    connection_set_opening(c, on_event);
    connection_watch(c);
    connection_try_again(c);    /* it may have come with the handshake, and raises no edge */
}
