#pragma once
/* tcp.h - outgoing TCP connections. Threads: any; the connect calls wait, with server_wait(). */
#include <sys/socket.h>

#include "broker/lib/base/base.h"

/* Load balancers, NAT gateways and firewalls drop idle connections silently; Azure's do so after four minutes. */
enum { TCP_PROBE_AFTER_S = 60, TCP_PROBE_EVERY_S = 15, TCP_PROBES = 4 };

struct tcp_options {
    const char *interface;             /* the only network interface to use; NULL: any */
    bool        interface_optional;    /* while it does not exist, any other is used */
    uint32_t    probe_after_s, probe_every_s, probes;    /* 0: the values above */
};

/* Turns on keep-alive probes with the values above. */
void tcp_keep_alive(int fd);
/* Connects a non-blocking socket. False: errno has the cause. */
MUST_USE bool tcp_connect_socket(int fd, const struct sockaddr *address, socklen_t len, uint64_t deadline_ms);
/* Tries each address of `host`. Returns a non-blocking socket with keep-alive and without Nagle's delay, or -1. */
MUST_USE int tcp_connect(const char *host, uint16_t port, uint64_t deadline_ms, char *error, size_t error_size);
MUST_USE int tcp_connect_with(const char *host, uint16_t port, const struct tcp_options *o, uint64_t deadline_ms,
                              char *error, size_t error_size);
