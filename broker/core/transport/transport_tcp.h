#pragma once
/*
 * transport_tcp.h - plain TCP under a connection.
 *
 * Threads    the owning worker.
 */
#include "broker/core/transport/transport.h"

struct proxied;

/* Fills t for an accepted, non-blocking socket; the transport owns both. `proxied` may be NULL. */
void transport_tcp_init(struct transport *t, int fd, struct proxied *proxied);

/* The addresses the kernel knows, an IPv4 client as IPv4. The rest of *out is emptied. */
void transport_socket_describe(int fd, struct transport_peer *out);
/* Closes without destroying, by a reset, what was just written: input nobody read is thrown away first. */
void transport_socket_close(int fd);
