/* tcp.c - see tcp.h. */
#include "broker/lib/client/tcp.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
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

static int connect_address(const struct addrinfo *a, uint64_t deadline_ms)
{
    int fd = socket(a->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0), problem;

    if (fd < 0)
        return -1;
    if (tcp_connect_socket(fd, a->ai_addr, a->ai_addrlen, deadline_ms)) {
        (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){ 1 }, sizeof(int));
        tcp_keep_alive(fd);
        return fd;
    }
    problem = errno;
    (void)close(fd);
    errno = problem;
    return -1;
}

int tcp_connect(const char *host, uint16_t port, uint64_t deadline_ms, char *error, size_t error_size)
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
        fd = connect_address(a, deadline_ms);
    if (fd < 0)
        (void)snprintf(error, error_size, "%s", strerror(errno));
    freeaddrinfo(all);
    return fd;
}
