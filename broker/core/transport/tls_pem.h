#pragma once
/*
 * tls_pem.h - certificates and keys as ssl_options give them: the path of a
 * PEM file, or PEM text.
 *
 * Failure    false; what was wrong is OpenSSL's last error, and the SSL_CTX is
 *            left half-changed: throw it away.
 * Threads    any.
 */
#include <openssl/ssl.h>

#include "broker/lib/base/key_pair.h"

/* For the log: the path, or "(PEM text)", which may hold a key. */
const char *tls_pem_shown(const char *path_or_text);

/* Uses the pair of the key ring. If the files cannot be loaded, that is an error unless `may_keep_previous`. */
MUST_USE struct key_pair_error tls_pem_use_pair(SSL_CTX *ctx, const struct key_pair_files *files,
                                                bool may_keep_previous);
/* All certificates become trusted, and their names are sent to clients that are asked for a certificate. */
MUST_USE bool tls_pem_use_authorities(SSL_CTX *ctx, const char *source);
/* What is missing between certificate and authority is taken from the authorities, as EMQX users are used to; once,
 * here, and not at every handshake, which is what OpenSSL would do (SSL_MODE_NO_AUTO_CHAIN). */
void tls_pem_complete_chain(SSL_CTX *ctx);

/* Why the last of these functions failed on this thread, as a constant text. */
const char *tls_pem_failure(void);
