#pragma once
/*
 * key_pair.h - a certificate chain with its private key, as listeners, node links and outgoing connections present it.
 *
 * Ownership  a pair owns references to its certificates and its key. A zeroed pair is empty.
 * Threads    any that may wait for a file. OpenSSL's error queue is left empty, except by key_pair_use().
 */
#include <openssl/ssl.h>

#include "broker/lib/base/base.h"
#include "broker/lib/base/status.h"

enum key_purpose { KEY_FOR_SERVER, KEY_FOR_CLIENT, KEY_FOR_NODE, KEY_FOR_SIGNING };

/* Sources as in pem.h. Only `certfile` must not be NULL. */
struct key_pair_files {
    enum key_purpose purpose;
    const char      *certfile;
    const char      *keyfile;    /* empty: certfile. Ignored if certfile is PKCS #12 */
    const char      *password;
    const char      *cacertfile; /* completes a server's chain, and verifies a node's */
    const char      *node_name;  /* the host name or address that other nodes expect */
};

struct key_pair {
    STACK_OF(X509) *chain; /* the key's certificate first */
    EVP_PKEY       *key;
};

/* Constant texts. */
struct key_pair_error {
    const char *setting; /* "certfile", "keyfile" or "cacertfile" */
    const char *reason;  /* NULL: there is no error */
};

/* Reads every form of pem.h, with the chain in any order. After an error, *out is empty. */
MUST_USE struct key_pair_error key_pair_load(const struct key_pair_files *files, struct key_pair *out);
/* The cause and remedy for a failure of pem_load_pkcs12() or pem_parse_pkcs12(), other than ST_NOT_FOUND. */
const char *key_pair_pkcs12_reason(enum status st);
struct key_pair key_pair_copy(const struct key_pair *pair);
void            key_pair_fini(struct key_pair *pair);
MUST_USE bool   key_pair_use(const struct key_pair *pair, SSL_CTX *ctx);
/* Adds the certificates of `cacertfile` to `store`. */
MUST_USE bool key_pair_trust(X509_STORE *store, const char *cacertfile);

/* Why peers will refuse the pair, apart from its dates; or NULL. */
const char *key_pair_fault(const struct key_pair_files *files, const struct key_pair *pair);
/* Why `renewal` must not replace `working` now; or NULL. */
const char *key_pair_renewal_fault(const struct key_pair_files *files, const struct key_pair *working,
                                   const struct key_pair *renewal);
