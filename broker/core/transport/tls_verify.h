#pragma once
/*
 * tls_verify.h - the certificates clients show in the handshake: what is wanted of them, and why one is refused.
 *
 * OpenSSL checks chain, dates and purpose; each refusal has a counter, certificate.refused.*, and a line in the log that
 * names the certificate. So is one refused that is on a list we have (CRL); who has to be asked first is asked after the
 * handshake: client_certificate.h.
 *
 * Ownership  the SSL_CTX owns what is attached to it.
 * Threads    any.
 */
#include <openssl/ssl.h>

#include "broker/lib/base/base.h"
#include "conf/settings/conf.h"

/* `listener` is for the log. False: there is no memory for it. */
MUST_USE bool tls_verify_attach(SSL_CTX *ctx, const struct conf_ssl_options *o, const char *listener);

/* Counts, records and logs a handshake that failed, by this thread's last error of OpenSSL. */
void tls_verify_report_failure(const char *listener, const char *peer);

/* Whether `before` trusts an authority that `after` does not. */
MUST_USE bool tls_verify_drops_authority(const SSL_CTX *before, const SSL_CTX *after);
/* Whether a client's certificate, which an earlier handshake has verified, leads to an authority of `ctx`. */
MUST_USE bool tls_verify_trusts(SSL_CTX *ctx, X509 *cert);

/* Whether no client's chain can end at a trusted certificate. */
bool tls_verify_lacks_root(SSL_CTX *ctx);
#define TLS_VERIFY_NO_ROOT \
    "cacertfile has an issuing CA without its root; set ssl_options.partial_chain = true to trust only that CA, or " \
    "add the root"
