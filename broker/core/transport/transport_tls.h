#pragma once
/*
 * transport_tls.h - TLS under a connection: OpenSSL on the socket itself.
 *
 * Threads    the owning worker.
 */
#include <openssl/ssl.h>

#include "broker/core/protocol/connection.h"

struct proxied;

/* Starts the handshake of a new connection on an accepted socket; the connection
 * owns socket and `proxied` (may be NULL). Calls connection_opened() or
 * connection_lost() later. */
void transport_tls_start(struct connection *c, int fd, struct proxied *proxied);

/* A connection that is not done with what it does now in that time is lost. */
void transport_tls_give_time(struct connection *c, uint64_t ms);

/* The TLS half of a description. What it points to lives until this thread describes another connection; cert_der is
 * told the first time only. */
void transport_tls_describe(SSL *ssl, struct transport_peer *out);

/* What is to be done once after each handshake: counts it, answers the client's last flight without delay, gives back
 * what was only needed to verify. */
void transport_tls_established(SSL *ssl);
