#pragma once
/*
 * tls_trust.h - trusted CA certificates, read once and shared by the connections that name the same file.
 *
 * A system's bundle takes tens of milliseconds and most of a megabyte to load, which a thousand connections cannot each
 * pay. A file that has changed is read again.
 *
 * Threads    any.
 */
#include <openssl/ssl.h>

#include "broker/lib/base/base.h"

/* Makes `ctx` trust the certificates of `ca_file`, or with "" the system's. False: the file cannot be used. */
MUST_USE bool tls_trust_apply(SSL_CTX *ctx, const char *ca_file);
