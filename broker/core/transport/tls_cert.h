#pragma once
/*
 * tls_cert.h - what a certificate says of whom it belongs to.
 *
 * Threads    any.
 */
#include <openssl/x509.h>

#include "auth/client_info.h"
#include "broker/lib/base/view.h"

/* NUL-terminated into out; false when there is none or it does not fit. */
MUST_USE bool tls_cert_common_name(const X509 *cert, char *out, size_t size);
/* RFC 2253 with attribute types in capitals, as EMQX writes it: "EMAILADDRESS=a@example.org,CN=device-7,O=Example". */
MUST_USE bool tls_cert_subject(const X509 *cert, char *out, size_t size);
/* The subject of who issued it, written the same way. */
MUST_USE bool tls_cert_issuer(const X509 *cert, char *out, size_t size);
/* Upper-case hex, as openssl writes it. */
MUST_USE bool tls_cert_serial(const X509 *cert, char *out, size_t size);

/* Into buf as many as it holds; *out points into it. A name with a NUL inside is left out. */
void tls_cert_alternative_names(const X509 *cert, char *buf, size_t size, struct client_san *out);

/* From DER, as struct transport_peer carries it: */
enum tls_digest { TLS_DIGEST_MD5, TLS_DIGEST_SHA256 };
/* Lower-case hex of the digest of the DER; *out holds 65 bytes. */
MUST_USE bool tls_der_fingerprint(struct view der, enum tls_digest digest, char *out);

/* Whether `text` is the name as tls_cert_subject() and tls_cert_issuer() write it. */
MUST_USE bool tls_name_equals(const X509_NAME *name, struct view text);
