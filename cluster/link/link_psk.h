#pragma once
/*
 * link_psk.h - TLS 1.3 between nodes with a pre-shared key that is derived from node.cookie. Private to link_tls.c.
 *
 * The key is PBKDF2-HMAC-SHA256 of the cookie, salted with the cluster's name, which makes guessing a cookie from a
 * recorded handshake slow. The handshake adds an ephemeral key exchange, so recorded traffic stays secret.
 *
 * Ownership  the result outlives every handshake of the context.
 * Threads    as the context.
 */
#include <openssl/ssl.h>

struct link_psk;

/* Makes `ctx` offer and accept the key. NULL: OpenSSL failed. */
struct link_psk *link_psk_new(SSL_CTX *ctx, const char *cookie, const char *cluster_name);
void             link_psk_free(struct link_psk *psk); /* NULL does nothing */
