/* tcp.c - see tcp.h. */
#include "broker/lib/client/tcp.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "broker/lib/client/server.h"

void tcp_keep_alive(int fd)
{
    (void)setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &(int){ 1 }, sizeof(int));
    (void)setsockopt(fd, IPPROTO_TCP, TCP_KEEPIDLE, &(int){ TCP_PROBE_AFTER_S }, sizeof(int));
    (void)setsockopt(fd, IPPROTO_TCP, TCP_KEEPINTVL, &(int){ TCP_PROBE_EVERY_S }, sizeof(int));
    (void)setsockopt(fd, IPPROTO_TCP, TCP_KEEPCNT, &(int){ TCP_PROBES }, sizeof(int));
}

bool tcp_connect_socket(int fd, const struct sockaddr *address, socklen_t len, uint64_t deadline_ms)
{
    int       problem = ETIMEDOUT;
    socklen_t size = sizeof(problem);

    if (connect(fd, address, len) == 0)
        return true;
    if (errno != EINPROGRESS)
        return false;
    if (server_wait(fd, POLLOUT, deadline_ms) && getsockopt(fd, SOL_SOCKET, SO_ERROR, &problem, &size) != 0)
        return false;
    errno = problem;
    return problem == 0;
}

static bool bind_interface(int fd, const struct tcp_options *o)
{
    return !o->interface ||
           setsockopt(fd, SOL_SOCKET, SO_BINDTODEVICE, o->interface, (socklen_t)strlen(o->interface)) == 0 ||
           o->interface_optional;
}

static void override_option(int fd, int option, uint32_t value, uint32_t most)
{
    if (value > 0)
        (void)setsockopt(fd, IPPROTO_TCP, option, &(int){ (int)min_u32(value, most) }, sizeof(int));
}

static int connect_address(const struct addrinfo *a, const struct tcp_options *o, uint64_t deadline_ms)
{
    int fd = socket(a->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0), problem;

    if (fd < 0)
        return -1;
    if (bind_interface(fd, o) && tcp_connect_socket(fd, a->ai_addr, a->ai_addrlen, deadline_ms)) {
        (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){ 1 }, sizeof(int));
        tcp_keep_alive(fd);
        override_option(fd, TCP_KEEPIDLE, o->probe_after_s, INT16_MAX);
        override_option(fd, TCP_KEEPINTVL, o->probe_every_s, INT16_MAX);
        override_option(fd, TCP_KEEPCNT, o->probes, INT8_MAX);
        return fd;
    }
    problem = errno;
    (void)close(fd);
    errno = problem;
    return -1;
}

int tcp_connect(const char *host, uint16_t port, uint64_t deadline_ms, char *error, size_t error_size)
{
    return tcp_connect_with(host, port, &(struct tcp_options){ .interface = NULL }, deadline_ms, error, error_size);
}

int tcp_connect_with(const char *host, uint16_t port, const struct tcp_options *o, uint64_t deadline_ms, char *error,
                     size_t error_size)
{
    const struct addrinfo hints = { .ai_socktype = SOCK_STREAM };
    struct addrinfo      *all = NULL;
    char                  service[8];
    int                   fd = -1, problem;

    (void)snprintf(service, sizeof(service), "%u", port);
    problem = getaddrinfo(host, service, &hints, &all);
    if (problem != 0) {
        (void)snprintf(error, error_size, "%s", gai_strerror(problem));
        return -1;
    }
    for (const struct addrinfo *a = all; a && fd < 0; a = a->ai_next)
        fd = connect_address(a, o, deadline_ms);
    if (fd < 0)
        (void)snprintf(error, error_size, "%s%s%s", strerror(errno), o->interface ? " on interface " : "",
                       o->interface ? o->interface : "");
    freeaddrinfo(all);
    return fd;
}
