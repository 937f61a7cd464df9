#pragma once
/*
 * server.h - how to reach a server, as the settings of those who use one say it.
 *
 * Threads    any.
 */
#include "broker/lib/client/http_client.h"

struct server {
    const char            *host;
    uint16_t               port;
    const char            *database, *username, *password;    /* "" where there is none */
    const char            *application_name;
    const struct http_tls *tls;                               /* NULL: no TLS */
    uint64_t               connect_timeout_ms, query_timeout_ms;
};

/* "host", "host:port", "[::1]:port"; *host is to be freed. False, and nothing written: none of these. */
MUST_USE bool server_split_address(const char *text, uint16_t default_port, char **host, uint16_t *port);
/* Until the descriptor is ready for `events`; false: the deadline came first. */
MUST_USE bool server_wait(int fd, short events, uint64_t deadline_ms);
/* Until one of them is, as poll() has it. */
struct pollfd;
MUST_USE bool server_wait_any(struct pollfd *fds, size_t count, uint64_t deadline_ms);
/* From now on this thread's waits end early once *given_up is true. NULL: they do not. */
void server_wait_unless(const atomic_bool *given_up);
/* What that was told last, for what waits elsewhere; and whether it is true. */
const atomic_bool *server_given_up(void);
bool               server_is_given_up(void);
