/*
 * transport_tcp.c - see transport_tcp.h.
 *
 * A connection's whole state here is its descriptor, and `handle` what a PROXY
 * header told, if there was one.
 */
#include "broker/core/transport/transport_tcp.h"

#include <errno.h>
#include <unistd.h>

#include "broker/core/transport/peer.h"
#include "broker/core/transport/proxy_protocol.h"

static ssize_t tcp_read(struct transport *t, char *buf, size_t size)
{
    ssize_t n;

    do
        n = recv(t->fd, buf, size, 0);
    while (n < 0 && errno == EINTR);
    if (n > 0)
        return n;
    if (n == 0 || errno == ECONNRESET)
        return TRANSPORT_CLOSED;
    return errno == EAGAIN ? TRANSPORT_AGAIN : TRANSPORT_ERROR;
}

static ssize_t tcp_write(struct transport *t, const char *buf, size_t size)
{
    ssize_t n;

    do
        n = send(t->fd, buf, size, MSG_NOSIGNAL);
    while (n < 0 && errno == EINTR);
    if (n >= 0)
        return n;
    return errno == EAGAIN ? TRANSPORT_AGAIN : TRANSPORT_ERROR;
}

static bool tcp_ready_to_write(struct transport *t)
{
    (void)t;
    return true;
}

static void tcp_describe(struct transport *t, struct transport_peer *out)
{
    transport_socket_describe(t->fd, out);
    proxied_describe(t->handle, out);
}

static void tcp_close(struct transport *t)
{
    proxied_free(t->handle);
    t->handle = NULL;
    transport_socket_close(t->fd);
    t->fd = -1;
}

static const struct transport_ops tcp_ops = {
    .name = "tcp",
    .read = tcp_read,
    .write = tcp_write,
    .ready_to_write = tcp_ready_to_write,
    .describe = tcp_describe,
    .close = tcp_close,
};

void transport_tcp_init(struct transport *t, int fd, struct proxied *proxied)
{
    *t = (struct transport){ .ops = &tcp_ops, .handle = proxied, .fd = fd };
}

void transport_socket_describe(int fd, struct transport_peer *out)
{
    socklen_t address_len = sizeof(out->address);
    socklen_t local_len = sizeof(out->local);

    memset(out, 0, sizeof(*out));
    if (getpeername(fd, (struct sockaddr *)&out->address, &address_len) != 0)
        out->address.ss_family = AF_UNSPEC;    /* already reset by the peer */
    if (getsockname(fd, (struct sockaddr *)&out->local, &local_len) != 0)
        out->local.ss_family = AF_UNSPEC;
    peer_unmap(&out->address);
    peer_unmap(&out->local);
}

void transport_socket_close(int fd)
{
    /* A socket closed with unread input resets the connection, and the reset can overtake the CONNACK or DISCONNECT
     * that says why. MSG_TRUNC discards without copying; a peer that keeps sending gets its reset after four rounds. */
    for (int round = 0; round < 4 && recv(fd, NULL, 1u << 20, MSG_DONTWAIT | MSG_TRUNC) > 0; round++)
        continue;
    (void)close(fd);
}
